//! Coverage of rare states: situations that the random faults must produce in at least one run.

use std::fmt;

macro_rules! rare_states {
    ($($state:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum RareState {
            $($state,)*
        }

        const ALL: &[RareState] = &[$(RareState::$state,)*];
    };
}

rare_states! {
    IsrExpanded,
    IsrShrunk,
    IneligibleReplica,
    InvalidUpdateVersion,
    AlterPartitionFromStaleLeader,
    AlterPartitionMovedLeadership,
    ElectionFromElr,
    UncleanElection,
    NoLeader,
    ReassignmentCompleted,
    ControlledShutdownCompleted,
    CommittedRecordsLostInCrash,
    StrayLogDeleted,
    TopicDeletedDuringDelayedWrite,
    LeaderSkippedAnEpoch,
    MetadataOlderThanAlterPartitionResponse,
    SameEpochDuringPendingIsrChange,
    Truncation,
    TruncationToLogEndOffset,
    TruncationFromCheckpoint,
    FullTruncationToLeaderStartOffset,
    FullTruncationInsideBatch,
    OvertakenLogReplaced,
    OvertakenLogElected,
    FetchedBatchAppended,
    FollowerDiskFull,
    FetchOfEarlierIncarnation,
    FetchSessionError,
    FetchWithoutSession,
    IdlePartitionSkipped,
    ConsumerReadFromFollower,
    ConsumerOutOfRange,
    LogChangedDuringRead,
    FirstBatchAboveLimit,
    RecordsOfSeveralPartitions,
    RecordsWithEndpoint,
    OffsetGapFetched,
    BatchOfSegmentSizeFetched,
    BatchAboveSegmentSizeRejected,
    OffsetFoundByTimestamp,
    OffsetNotAvailable,
    LeaderHintFollowed,
    ProduceFailedInPart,
    NotEnoughReplicas,
    FiveRequestsInFlight,
    PipelineMetFailedWrite,
    PipelineMetSizeLimit,
    PipelineMetTooFewReplicas,
    PipelineMetOtherLeader,
    PipelineMetUnknownTopic,
    PipelineDisconnected,
    ProducerStartedEpoch,
    WriteTimedOut,
    WriteFailedByNewLeader,
    UncommittedDuplicate,
    DuplicateOnNewLeader,
    DeleteRecordsCompleted,
    GroupLoadAboveHighWatermark,
    TransactionLoadAboveHighWatermark,
    MarkerRetried,
    TransactionVerificationFailed,
    VerificationRetried,
    UnstableOffset,
    MemberFenced,
    CommitOfFencedMemberRejected,
    PartitionMovedBetweenConsumers,
    AbortedRecordSkipped,
    ShareLoadAboveHighWatermark,
    ShareLoadOfPrunedLog,
    ShareStateLoadedWithGap,
    ShareLeaderFenced,
    ShareSessionLost,
    AcknowledgementRefused,
    DeliveryLimitReached,
    RecordDeadLettered,
}

/// For each rare state, the count of runs that reached it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Coverage([u64; ALL.len()]);

impl Coverage {
    pub(crate) const fn new() -> Self {
        Self([0; ALL.len()])
    }

    /// Records that this run has reached `state`.
    pub(crate) const fn reach(&mut self, state: RareState) {
        self.0[state as usize] = 1;
    }

    pub(crate) const fn reach_if(&mut self, condition: bool, state: RareState) {
        if condition {
            self.reach(state);
        }
    }

    pub(crate) fn add(&mut self, run: &Self) {
        for (total, count) in self.0.iter_mut().zip(run.0) {
            *total += count;
        }
    }

    pub(crate) fn missing(&self) -> Vec<RareState> {
        ALL.iter().copied().filter(|state| self.0[*state as usize] == 0).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ALL.iter().zip(self.0).try_for_each(|(state, runs)| writeln!(f, "{runs:9} {state:?}"))
    }
}
