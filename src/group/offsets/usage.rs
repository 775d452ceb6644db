//! How many offsets there are, how much memory they take, and what a commit would add.

use super::metadata::MetadataTable;
use super::pages::{PAGE_BYTES, Slot};
use super::request::{CommitOffsets, OffsetToCommit, is_same};
use super::store::{Key, OffsetStore, PENDING_OFFSET_BYTES};
use crate::group::heap::HeapSize;
use crate::group::runtime::Journal;
use crate::group::runtime::{GroupLimit, Quota, Usage};

/// How many offsets a partition has, committed to the log or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetsStats {
    /// Groups that have offsets, or that wait for their expiration.
    pub groups: u64,
    /// Committed offsets.
    pub offsets: u64,
    /// Offsets of open transactions.
    pub pending_offsets: u64,
    /// An upper estimate of the heap memory in use, with `pending_bytes`.
    pub bytes: u64,
    /// The memory of writes that are not committed, with their undo entries.
    pub pending_bytes: u64,
}

impl<U: HeapSize, T> Journal<U, T, OffsetStore> {
    /// O(1).
    pub(in crate::group) fn stats(&self) -> OffsetsStats {
        let (usage, pending_offsets) = (self.store.usage(), self.store.pending.len());
        let pending_bytes = self.pending_bytes();
        let spare_bytes = self.spare_bytes() + self.store.spare_bytes();
        OffsetsStats {
            groups: usage.groups as u64,
            offsets: (usage.offsets - pending_offsets) as u64,
            pending_offsets: pending_offsets as u64,
            bytes: (usage.bytes + pending_bytes + spare_bytes) as u64,
            pending_bytes: pending_bytes as u64,
        }
    }
}

impl OffsetStore {
    /// Checks a commit against the limits. `group` is the key of its group in the store, and
    /// `new_group` what the group adds if the commit creates it. O(partitions).
    pub(super) fn check_commit(
        &self,
        commit: &CommitOffsets<'_>,
        group: Option<u32>,
        is_transactional: bool,
        new_group: Usage,
        quota: &Quota,
    ) -> Result<(), GroupLimit> {
        let check = |group| {
            let mut added = self.growth(commit, group, is_transactional);
            added += new_group;
            quota.check(added)
        };
        // Far from the limits all offsets may count as new, which saves their lookups.
        check(None).or_else(|_| check(group))
    }

    /// What a commit adds to the offsets of a group.
    fn growth(
        &self,
        commit: &CommitOffsets<'_>,
        group: Option<u32>,
        is_transactional: bool,
    ) -> Usage {
        let expires = commit.retention_ms.is_some_and(|ms| ms != -1);
        let same_page = |one: &OffsetToCommit<'_>, next: &OffsetToCommit<'_>| {
            is_same(one.topic, next.topic) && Slot::share_page(one.partition, next.partition)
        };
        let (mut added, mut freed) = (Usage::NONE, 0);
        for run in commit.offsets.chunk_by(same_page) {
            let name = run.first().map_or("", |first| first.topic);
            let keys = group.and_then(|group| Some((group, self.find_topic(name.into())?)));
            let before = added.offsets;
            for offset in run {
                let partition = offset.partition;
                let own = MetadataTable::own_bytes(offset.metadata.len(), expires);
                added.bytes += own;
                match keys.and_then(|(group, topic)| self.live(Key { group, topic, partition })) {
                    None => added.offsets += 1,
                    Some(_) if is_transactional => {}
                    // A partition may come twice, so none frees more than it adds.
                    Some(slot) => freed += self.offset_metadata.own_bytes_of(slot.detail).min(own),
                }
            }
            if added.offsets > before {
                added.bytes += PAGE_BYTES + name.len();
            }
        }
        added.bytes += added.offsets * size_of::<Slot>();
        added.bytes -= freed;
        if is_transactional {
            added.bytes += commit.offsets.len() * PENDING_OFFSET_BYTES;
        }
        added
    }
}
