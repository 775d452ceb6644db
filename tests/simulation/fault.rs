//! Faults that are planted in one node, to see that the simulation finds them.
//!
//! The crate has no hooks for them. A fault in a rule of the crate is injected between replica and
//! host: a message, an effect or an input is rewritten to what a replica without that rule would
//! have sent, requested or accepted.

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
    /// The last voters in the log are overlooked at the start.
    StaleVoters,
    /// The last batch of the log is gone after a restart, though it was durable.
    LosesLastBatch,
    /// A snapshot is taken, and the log before it kept.
    SnapshotKeepsLog,

    // Faults of votes.
    /// Every vote that is refused is granted.
    AlwaysGrants,
    /// Votes are granted to shorter logs.
    GrantsToShorterLogs,
    /// A vote counts for another voter as well.
    CountsVotesTwice,
    /// A vote of an earlier epoch counts.
    CountsOldVotes,
    /// A leader that restarts is a candidate in the epoch that it led.
    LeadsAgain,

    // Faults of commits.
    /// Followers receive too high a high watermark.
    HighWatermarkAhead,
    /// A fetch is counted with a later offset.
    FetchCountsForMore,
    /// What an observer has fetched counts.
    ObserversCount,
    /// What a voter has fetched counts, though it has lost its disk since.
    OtherDirectoryCounts,
    /// A leader commits records of earlier epochs before one of its own.
    CommitsByCount,
    /// A log is truncated below the high watermark.
    TruncatesCommitted,
    /// The state machine is given more than what is committed.
    DeliversUncommitted,

    // Other faults.
    /// A response to an earlier request counts.
    TakesLateRecords,
    /// After a truncation control records are not read where the log was read before (as Kafka
    /// does).
    OverlooksVoters,
    /// A change adds a second voter that was not requested.
    TwoVotersAtOnce,
    /// A leader that removed itself keeps leading.
    RemovedLeaderStays,
}

impl Fault {
    /// Whether the fault makes the replica's log index differ from the disk. It has to be found by
    /// its consequences.
    pub(crate) const fn affects_log_view(self) -> bool {
        matches!(
            self,
            Self::NotTruncated | Self::StaleVoters | Self::SnapshotKeepsLog | Self::TwoVotersAtOnce
        )
    }
}
