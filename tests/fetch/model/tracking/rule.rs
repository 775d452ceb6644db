//! The rules by which a fetch with change tracking visits (reads) a partition.

/// An event that marks a partition as changed or, from `RecordsReturned` on, a reason to retain the
/// mark after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Records are appended.
    E1,
    /// The high watermark moves.
    E2,
    /// The last stable offset moves.
    E3,
    /// The log start offset moves.
    E4,
    /// The log is truncated.
    E5,
    /// Leader, leader epoch, replicas or directory change.
    E6,
    /// A topic is created, deleted or recreated.
    E7,
    /// ACLs change.
    E8,
    /// A request lists the partition.
    E9,
    /// The profile of the session's requests changes.
    E10,
    /// The follower enters or leaves the ISR.
    E11,
    /// The inputs of the replica selector change.
    E12,
    /// A throttle is lifted.
    E13,
    /// Records were returned, and the fetcher has not advanced its fetch offset.
    R1Returned,
    /// Data was withheld.
    R1Withheld,
    /// The response was an error.
    R2,
    /// The response had a preferred read replica or a diverging epoch.
    R3,
    /// The partition was marked between visit and response.
    R5,
    /// The follower is not in sync.
    R6,
    /// No rule is disabled, but the cache is still exported and re-imported, as it is to disable a
    /// rule that the cache implements.
    Nothing,
}

impl Rule {
    /// Whether the cache implements the rule, and not its host. To disable such a rule, its marks
    /// are removed from the exported state, which is then re-imported.
    pub(crate) const fn is_implemented_by_cache(self) -> bool {
        matches!(self, Self::E9 | Self::R1Returned | Self::R2 | Self::R3 | Self::R5 | Self::Nothing)
    }
}
