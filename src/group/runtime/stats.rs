//! The statistics of a coordinator.

/// How large the groups of a partition are, committed or not, and what has happened in them since
/// the coordinator was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStats {
    /// Classic, consumer and streams groups that have members.
    pub groups: u64,
    /// All groups, also those that are empty or have nothing but offsets.
    pub all_groups: u64,
    /// The members of those groups.
    pub members: u64,
    /// Member ids that classic groups have given out, and that no client has joined with yet.
    pub pending_members: u64,
    /// Committed offsets of all groups.
    pub offsets: u64,
    /// Offsets of open transactions.
    pub pending_offsets: u64,
    /// An upper estimate of the coordinator's heap memory, with `pending_bytes`. Tables keep their
    /// capacity when groups are deleted, and new groups use it again. Such spare capacity
    /// counts here, and not for the [limit](crate::group::GroupConfig::with_bytes_max).
    pub bytes: u64,
    /// The memory of writes that are not committed, with their undo entries.
    pub pending_bytes: u64,
    /// Generations that leaders of classic groups have assigned.
    pub generations: u64,
    /// How often the epoch of a consumer or streams group was raised.
    pub epochs: u64,
    /// How often the topics of a consumer or streams group were compared with the cluster's.
    pub comparisons: u64,
    /// Records of the log that could not be read, and were left out.
    pub skipped_records: u64,
}
