//! How large the groups are, and how much more they may grow.

use super::GroupCoordinator;
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::{GroupStats, Quota, Usage};

impl GroupCoordinator {
    /// How large the groups are, and what has happened in them. O(1).
    pub fn stats(&self) -> GroupStats {
        let (totals, offsets) = (self.groups.totals(), self.runtime.journal.stats());
        let bytes = self.bytes_of_groups(totals.usage)
            + heap::spare(&self.runtime.effects)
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
        groups.bytes + self.runtime.timers.heap_size() + self.subscriptions.used_bytes()
    }

    /// The limits, and how much of them is in use. O(1).
    pub(super) fn quota(&self) -> Quota {
        let groups = self.groups.totals().usage;
        let offsets = self.runtime.journal.store.usage();
        let bytes = self.bytes_of_groups(groups) + offsets.bytes;
        self.runtime.quota(Usage { offsets: offsets.offsets, bytes, ..groups })
    }
}
