//! How many offsets there are, how much memory they take, and what a commit would add.

use super::metadata::OffsetMetadata;
use super::pages::{PAGE_BYTES, Slot};
use super::request::{CommitOffsets, OffsetToCommit, is_same};
use super::store::{Key, OffsetStore, PENDING_OFFSET_BYTES};
use crate::group::runtime::{GroupLimit, Quota, Usage};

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
                let own = OffsetMetadata::bytes(offset.metadata.len(), expires);
                added.bytes += own;
                match keys.and_then(|(group, topic)| self.live(Key { group, topic, partition })) {
                    None => added.offsets += 1,
                    Some(_) if is_transactional => {}
                    // A partition may come twice, so none frees more than it adds.
                    Some(slot) => {
                        let entry = self.offset_metadata.get(slot.metadata);
                        freed += entry.map_or(0, OffsetMetadata::own_bytes).min(own);
                    }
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
