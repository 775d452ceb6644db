//! Bugs that are deliberately injected into one node, to verify that the simulation detects them.
//!
//! The crate has no hooks for them. A bug in the crate's logic is emulated between the replica and
//! its host, the code that does its I/O: a message, an effect or an input is rewritten to what a
//! buggy replica would have sent, requested or accepted.

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InjectedBug {
    // Bugs in the host.
    /// Election states are not made durable.
    VoteNotPersisted,
    /// The log is reported as flushed when it is not.
    SkipsFlush,
    /// A requested log truncation is not performed.
    SkipsTruncation,
    /// The latest `VotersRecord` in the log is skipped at startup.
    StaleVoters,
    /// The last batch of the log is lost in a restart, although it was flushed.
    LosesLastBatch,
    /// A fetched snapshot is installed, but the old log is kept.
    SnapshotKeepsLog,

    // Bugs in voting.
    /// Every rejected vote is reported as granted.
    AlwaysGrantsVotes,
    /// Votes are granted to candidates with shorter logs.
    GrantsToShorterLogs,
    /// A vote counts for another voter as well.
    CountsVotesTwice,
    /// A vote from an earlier epoch is counted in the current election.
    CountsOldVotes,
    /// A leader that restarts is a candidate in the epoch that it led.
    ReusesEpochAfterRestart,

    // Bugs in committing records.
    /// Followers receive the leader's log end offset as the high watermark.
    InflatesHighWatermark,
    /// A fetch is counted as if its fetch offset were the leader's log end offset.
    InflatesFetchOffset,
    /// An observer's fetch counts towards the high watermark.
    CountsObserverFetches,
    /// A fetch from a voter's replacement disk, which has another directory id, counts for that
    /// voter.
    IgnoresDirectoryId,
    /// A leader commits records of earlier epochs before it has committed a record of its own
    /// epoch.
    CommitsEarlierEpochs,
    /// A log is truncated below the high watermark.
    TruncatesCommitted,
    /// Uncommitted records are delivered to the state machine.
    DeliversUncommitted,

    // Other bugs.
    /// A stale fetch response is accepted.
    AcceptsStaleRecords,
    /// After a truncation, control records at the truncated offsets are not re-read (as in Kafka).
    SkipsReplacedControlRecords,
    /// A voter change also adds a voter that was not requested.
    TwoVotersAtOnce,
    /// A leader that removed itself keeps leading.
    RemovedLeaderKeepsLeading,
}

impl InjectedBug {
    /// Whether the bug makes the replica's log index differ from the disk. `check_log_matches_disk`
    /// is then skipped, so that the other invariants have to detect the bug.
    pub(crate) const fn makes_log_differ_from_disk(self) -> bool {
        matches!(
            self,
            Self::SkipsTruncation
                | Self::StaleVoters
                | Self::SnapshotKeepsLog
                | Self::TwoVotersAtOnce
        )
    }
}
