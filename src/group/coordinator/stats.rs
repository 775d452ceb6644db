//! How large the groups are, and how much more they may grow.

use super::{Group, GroupCoordinator, Undo};
use crate::group::heap::{self, HeapSize};
use crate::group::limits::{Quota, Usage};

/// How large the groups of a partition are, committed or not, and what has happened in them since
/// the coordinator was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStats {
    /// Classic and consumer groups that have members.
    pub groups: u64,
    /// All groups, also those that are empty or have nothing but offsets.
    pub all_groups: u64,
    /// The members of classic and consumer groups.
    pub members: u64,
    /// Member ids that classic groups have given out, and that no client has joined with yet.
    pub pending_members: u64,
    /// Committed offsets of all groups.
    pub offsets: u64,
    /// Offsets of open transactions.
    pub pending_offsets: u64,
    /// An upper estimate of the coordinator's heap memory, with `pending_bytes`. Tables keep their
    /// capacity when groups are deleted, and new groups use it again. Such spare capacity
    /// counts here, and not for the [limit](super::GroupConfig::with_bytes_max).
    pub bytes: u64,
    /// The memory of writes that are not committed, with their undo entries.
    pub pending_bytes: u64,
    /// Generations that leaders of classic groups have assigned.
    pub generations: u64,
    /// How often the epoch of a consumer group was raised.
    pub epochs: u64,
    /// How often the topics of a consumer group were compared with those that it was assigned.
    pub comparisons: u64,
    /// Records of the log that could not be read, and were left out.
    pub skipped_records: u64,
}

impl HeapSize for Undo {
    fn heap_size(&self) -> usize {
        match self {
            Self::Group { before: None, .. } => 0,
            Self::Group { before: Some(group), .. } => heap::array::<Group>(1) + group.heap_size(),
            Self::Consumer(undo) => undo.former.heap_size(),
        }
    }
}

impl GroupCoordinator {
    /// How large the groups are, and what has happened in them. O(1).
    pub fn stats(&self) -> GroupStats {
        let (totals, offsets) = (self.groups.totals(), self.journal.stats());
        let bytes = self.bytes_of_groups(totals.usage)
            + heap::spare(&self.effects)
            + self.groups.spare_bytes()
            + self.subscriptions.spare_bytes();
        GroupStats {
            groups: totals.non_empty_groups as u64,
            all_groups: totals.usage.groups as u64,
            members: (totals.usage.members - totals.pending_members) as u64,
            pending_members: totals.pending_members as u64,
            offsets: offsets.offsets,
            pending_offsets: offsets.pending_offsets,
            bytes: bytes as u64 + offsets.bytes,
            pending_bytes: offsets.pending_bytes,
            ..self.stats
        }
    }

    fn bytes_of_groups(&self, groups: Usage) -> usize {
        groups.bytes + self.timers.heap_size() + self.subscriptions.used_bytes()
    }

    /// The limits, and how much of them is in use. O(1).
    pub(in crate::group) fn quota(&self) -> Quota {
        let groups = self.groups.totals().usage;
        let offsets = self.journal.store.usage();
        let bytes = self.bytes_of_groups(groups) + offsets.bytes;
        Quota {
            limits: self.config.offsets.limits,
            used: Usage { offsets: offsets.offsets, bytes, ..groups },
            pending_bytes: self.journal.pending_bytes(),
            loaded_bytes: self.loaded_bytes,
        }
    }
}
