//! The rules by which a fetch with change tracking visits (reads) a partition.

/// An event that marks a partition as changed or, from `RecordsReturned` on, a reason to retain the
/// mark after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VisitRule {
    /// Records are appended.
    Append,
    /// The high watermark moves.
    HighWatermark,
    /// The last stable offset moves.
    LastStableOffset,
    /// The log start offset moves.
    LogStartOffset,
    /// The log is truncated.
    Truncation,
    /// Leader, leader epoch, replicas or directory change.
    Leadership,
    /// A topic is created, deleted or recreated.
    TopicChange,
    /// ACLs change.
    AclChange,
    /// A request lists the partition.
    ListedInRequest,
    /// The request-level settings of the session (`Profile`), such as the isolation level, change.
    ProfileChange,
    /// The follower enters or leaves the ISR.
    FollowerState,
    /// The inputs of the replica selector change.
    ReplicaSelection,
    /// A throttle is lifted.
    ThrottleLifted,
    /// Records were returned, and the fetcher has not advanced its fetch offset.
    RecordsReturned,
    /// Data was withheld because of a byte limit, a throttle or a pending remote read.
    DataWithheld,
    /// The response was an error.
    ErrorResponse,
    /// The response had a preferred read replica or a diverging epoch.
    Redirect,
    /// The partition was marked between visit and response.
    MarkedAfterVisit,
    /// The follower is not in sync.
    OutOfSync,
    /// No rule is disabled, but the cache is still exported and re-imported, as it is to disable a
    /// rule that the cache implements.
    NoRule,
}

impl VisitRule {
    /// Whether the cache implements the rule, and not its host. To disable such a rule, its marks
    /// are removed from the exported state, which is then re-imported.
    pub(crate) const fn is_implemented_by_cache(self) -> bool {
        matches!(
            self,
            Self::ListedInRequest
                | Self::RecordsReturned
                | Self::ErrorResponse
                | Self::Redirect
                | Self::MarkedAfterVisit
                | Self::NoRule
        )
    }
}
