//! Bugs that are planted in one node, to verify that the simulation detects them.
//!
//! The crate has no hooks for them. A bug in the crate's logic is emulated between the replica and
//! its host, the code that does its I/O: a message, an effect or an input is rewritten to what a
//! buggy replica would have sent, requested or accepted.

/// What a faulty node does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    // Faults of the host.
    /// Election states are not made durable.
    VoteNotPersisted,
    /// The log is reported as flushed when it is not.
    FalseFlush,
    /// The log is not truncated when it has to be.
    NotTruncated,
    /// The latest `VotersRecord` in the log is skipped at startup.
    StaleVoters,
    /// The last batch of the log is gone after a restart, though it was durable.
    LosesLastBatch,
    /// A fetched snapshot is installed, but the old log is kept.
    SnapshotKeepsLog,

    // Voting faults.
    /// Every rejected vote is reported as granted.
    AlwaysGrants,
    /// Votes are granted to shorter logs.
    GrantsToShorterLogs,
    /// A vote counts for another voter as well.
    CountsVotesTwice,
    /// A vote of an earlier epoch counts.
    CountsOldVotes,
    /// A leader that restarts is a candidate in the epoch that it led.
    LeadsAgain,

    // Commit faults.
    /// Followers receive too high a high watermark.
    HighWatermarkAhead,
    /// A fetch is counted with a later offset.
    InflatesFetchOffset,
    /// An observer's fetch counts towards the high watermark.
    ObserversCount,
    /// A fetch from a voter's replacement disk, which has another directory id, counts for that
    /// voter.
    OtherDirectoryCounts,
    /// A leader commits records of earlier epochs before one of its own.
    CommitsByCount,
    /// A log is truncated below the high watermark.
    TruncatesCommitted,
    /// Uncommitted records are delivered to the state machine.
    DeliversUncommitted,

    // Other faults.
    /// A stale fetch response is accepted.
    AcceptsStaleRecords,
    /// After a truncation, control records at the truncated offsets are not re-read (as in Kafka).
    SkipsReplacedControlRecords,
    /// A change adds a second voter that was not requested.
    TwoVotersAtOnce,
    /// A leader that removed itself keeps leading.
    RemovedLeaderStays,
}

impl Fault {
    /// Whether the fault makes the replica's log index differ from the disk. `check_log_view` is
    /// then skipped, so that the other invariants have to detect the fault.
    pub(crate) const fn affects_log_view(self) -> bool {
        matches!(
            self,
            Self::NotTruncated | Self::StaleVoters | Self::SnapshotKeepsLog | Self::TwoVotersAtOnce
        )
    }
}
