//! Limits on what clients can create in a partition of `__consumer_offsets`, and the current usage.

use core::ops::Add;
use thiserror::Error;

use super::totals::{LISTED_STATES, StateCounts};
use crate::error_code::ErrorCode;

/// The limit that a request would exceed. The request has changed nothing.
///
/// Deviation: Kafka has none of these limits, so clients can exhaust a broker's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum GroupLimit {
    /// [`with_groups_max`](crate::group::GroupConfig::with_groups_max).
    #[error("the coordinator has reached its limit of {max} groups")]
    Groups {
        /// The limit.
        max: usize,
    },
    /// [`with_members_max`](crate::group::GroupConfig::with_members_max).
    #[error("the coordinator has reached its limit of {max} members in all groups")]
    Members {
        /// The limit.
        max: usize,
    },
    /// [`with_offsets_max`](crate::group::GroupConfig::with_offsets_max).
    #[error("the coordinator has reached its limit of {max} offsets")]
    Offsets {
        /// The limit.
        max: usize,
    },
    /// [`with_bytes_max`](crate::group::GroupConfig::with_bytes_max).
    #[error("the coordinator has reached its limit of {max} bytes for groups and offsets")]
    Bytes {
        /// The limit.
        max: usize,
    },
    /// [`with_pending_bytes_max`](crate::group::GroupConfig::with_pending_bytes_max). The client
    /// retries.
    #[error("more than {max} bytes wait to be committed to the coordinator's log")]
    PendingBytes {
        /// The limit.
        max: usize,
    },
    /// [`with_batch_max_bytes`](crate::group::GroupConfig::with_batch_max_bytes), for a classic
    /// group whose record the log has rejected. A member whose `SyncGroup` gets this error has been
    /// removed.
    #[error("the record of the group would exceed a batch of {max} bytes")]
    RecordBytes {
        /// The limit.
        max: usize,
    },
    /// [`with_log_bytes_max`](crate::group::GroupConfig::with_log_bytes_max).
    #[error("the coordinator has reached its limit of {max} bytes for the records of its log")]
    LogBytes {
        /// The limit.
        max: usize,
    },
}

impl GroupLimit {
    /// The error code: `COORDINATOR_NOT_AVAILABLE` for a backlog of writes, else `default_code`.
    pub(in crate::group) const fn code(self, default_code: ErrorCode) -> ErrorCode {
        match self {
            Self::PendingBytes { .. } => ErrorCode::CoordinatorNotAvailable,
            _ => default_code,
        }
    }
}

/// Amounts of the limited resources: the current usage, what a request adds, or the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Usage {
    pub(in crate::group) groups: usize,
    /// Including pending member ids.
    pub(in crate::group) members: usize,
    /// Including pending transactional offsets.
    pub(in crate::group) offsets: usize,
    /// Excluding uncommitted writes.
    pub(in crate::group) bytes: usize,
    /// The estimated size of the records that compaction keeps.
    pub(in crate::group) log_bytes: usize,
}

impl Usage {
    pub(in crate::group) const NONE: Self =
        Self { groups: 0, members: 0, offsets: 0, bytes: 0, log_bytes: 0 };

    /// Memory of a group or its members, whose records are no larger than that memory.
    pub(in crate::group) const fn bytes(bytes: usize) -> Self {
        Self { bytes, log_bytes: bytes, ..Self::NONE }
    }

    /// The usage of a coordinator, from that of its groups and of its offset store, and the memory
    /// of its timers and subscriptions.
    pub(in crate::group) const fn total(groups: Self, store: Self, other_bytes: usize) -> Self {
        let bytes = groups.bytes + store.bytes + other_bytes;
        Self { offsets: store.offsets, bytes, log_bytes: groups.bytes + store.log_bytes, ..groups }
    }

    /// One member of this size.
    pub(in crate::group) const fn member(bytes: usize) -> Self {
        Self { members: 1, ..Self::bytes(bytes) }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            groups: self.groups + other.groups,
            members: self.members + other.members,
            offsets: self.offsets + other.offsets,
            bytes: self.bytes + other.bytes,
            log_bytes: self.log_bytes + other.log_bytes,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct Limits {
    pub(in crate::group) max: Usage,
    pub(in crate::group) pending_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max: Usage {
                groups: 1_000_000,
                members: 1_000_000,
                offsets: 20_000_000,
                bytes: 1 << 30,
                log_bytes: usize::MAX,
            },
            pending_bytes_max: 64 << 20,
        }
    }
}

/// The resource limits of a coordinator and its current usage. Unrelated to Kafka's client quotas.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Quota {
    pub(in crate::group) limits: Limits,
    pub(in crate::group) used: Usage,
    pub(in crate::group) pending_bytes: usize,
    /// The usage when the partition was loaded, which may be above the limits.
    pub(in crate::group) loaded: Usage,
}

/// The bytes by which existing groups may exceed a limit of `bytes`.
const fn headroom(bytes: usize) -> usize {
    bytes / 8
}

impl Quota {
    /// The bytes to charge for memory that an operation frees before it ends. The headroom is not
    /// charged, so that a coordinator at its memory limit can still compute target assignments.
    pub(in crate::group) const fn charge_for_temporary(&self, bytes: usize) -> usize {
        bytes.saturating_sub(headroom(self.limits.max.bytes))
    }

    /// Checks that the usage added by a request is within the limits. A request that adds no group,
    /// member or offset may exceed the byte limits by an eighth, so that existing groups can still
    /// rebalance and commit when new groups are rejected.
    pub(in crate::group) fn check(&self, added: Usage) -> Result<(), GroupLimit> {
        let Limits { max, pending_bytes_max } = self.limits;
        let exceeds =
            |used: usize, added: usize, max| added > 0 && used.saturating_add(added) > max;
        let only_grows = (added.groups, added.members, added.offsets) == (0, 0, 0);
        let with_headroom = |max: usize, loaded: usize| {
            let base = max.max(loaded);
            if only_grows { base.saturating_add(headroom(base)) } else { max }
        };
        let bytes_max = with_headroom(max.bytes, self.loaded.bytes);
        let log_bytes_max = with_headroom(max.log_bytes, self.loaded.log_bytes);
        if exceeds(self.used.groups, added.groups, max.groups) {
            Err(GroupLimit::Groups { max: max.groups })
        } else if exceeds(self.used.members, added.members, max.members) {
            Err(GroupLimit::Members { max: max.members })
        } else if exceeds(self.used.offsets, added.offsets, max.offsets) {
            Err(GroupLimit::Offsets { max: max.offsets })
        } else if exceeds(self.used.bytes, added.bytes, bytes_max) {
            Err(GroupLimit::Bytes { max: max.bytes })
        } else if exceeds(self.used.log_bytes, added.log_bytes, log_bytes_max) {
            Err(GroupLimit::LogBytes { max: max.log_bytes })
        } else if self.pending_bytes > pending_bytes_max {
            Err(GroupLimit::PendingBytes { max: pending_bytes_max })
        } else {
            Ok(())
        }
    }
}

/// The metrics of a partition's groups: current sizes, including uncommitted changes, and event
/// counts since the coordinator was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStats {
    /// Classic, consumer and streams groups that have members.
    pub groups: u64,
    /// All groups, including empty groups and groups that have only offsets.
    pub all_groups: u64,
    /// The members of all groups, without pending member ids.
    pub members: u64,
    /// Pending member ids (KIP-394): issued by a classic group, and not yet used to join.
    pub pending_members: u64,
    /// Committed offsets of all groups.
    pub offsets: u64,
    /// Pending transactional offsets.
    pub pending_offsets: u64,
    /// An upper estimate of the coordinator's heap memory, including `pending_bytes`. Tables keep
    /// their capacity when groups are deleted, and new groups reuse it. Such spare capacity counts
    /// here, but not towards the [limit](crate::group::GroupConfig::with_bytes_max).
    ///
    /// It leaves out the buffer for topic hashes, responses that the host has not polled, and
    /// requests that wait for a share coordinator.
    pub bytes: u64,
    /// The memory of uncommitted writes, including their undo entries.
    pub pending_bytes: u64,
    /// Completed rebalances of classic groups: generations whose assignments were committed.
    pub generations: u64,
    /// Rebalances of consumer and streams groups: group epoch bumps.
    pub epochs: u64,
    /// Metadata refreshes: how often the topics of a consumer or streams group were compared with
    /// the metadata image.
    pub comparisons: u64,
    /// Records of the log that could not be decoded, and were skipped.
    pub skipped_records: u64,
    pub(in crate::group) by_state: StateCounts,
}

impl GroupStats {
    /// The number of groups in each state, as the group type, the state and the count. The names
    /// are those of `ListGroups`. States without a group are included, and the order is always the
    /// same. The counts add up to [`all_groups`](Self::all_groups).
    pub fn groups_by_state(
        &self,
    ) -> impl Iterator<Item = (&'static str, &'static str, u64)> + use<> {
        let counts = LISTED_STATES.into_iter().zip(self.by_state);
        counts.map(|((group_type, state), count)| (group_type, state, count as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_of_the_usage_together_may_reach_each_limit() {
        let part = Usage { groups: 3, members: 3, offsets: 3, ..Usage::bytes(3) };
        let max = Usage { groups: 9, members: 9, offsets: 9, bytes: 13, log_bytes: 12 };
        let (limits, used) = (Limits { max, pending_bytes_max: 5 }, Usage::total(part, part, 1));
        assert_eq!(used + part + part, max);
        let quota = Quota { limits, used, pending_bytes: 5, loaded: Usage::NONE };
        assert_eq!(quota.check(part + part), Ok(()));
    }
}
