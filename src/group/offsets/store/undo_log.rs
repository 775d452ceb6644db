//! The undo log of offset changes that are not replicated yet.
//!
//! Each change has an undo entry until its record is replicated. A slot points to the last undo
//! entry of its partition, and each entry points to the previous entry, so that the replicated
//! offset can be read at any time.

use super::{Key, NEXT_EXPIRATION, OffsetStore};
use crate::group::heap;
use crate::group::offsets::pages::Slot;
use crate::group::runtime::{Store, UndoLog, Usage};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Stored,
    Removed,
    /// The pending offset of this producer.
    Pending(i64),
    /// The previous value of the group's `is_created`: whether it exists even without offsets.
    Created(bool),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct UndoEntry {
    pub(super) key: Key,
    pub(super) kind: ChangeKind,
    pub(super) before: Slot,
}

impl Store for OffsetStore {
    fn usage(&self) -> Usage {
        Self::usage(self)
    }
}

impl UndoLog for OffsetStore {
    fn position(&self) -> u32 {
        // Memory runs out long before there are 2^32 changes.
        self.undo_start.wrapping_add(u32::try_from(self.undo_log.len()).unwrap_or(u32::MAX))
    }

    fn commit_to(&mut self, position: u32) {
        let kept_entries = self.undo_log.len() - self.entries_before(position);
        while self.undo_log.len() > kept_entries
            && let Some(UndoEntry { key, kind, before }) = self.undo_log.pop_front()
        {
            self.offset_metadata.release(before.metadata);
            match kind {
                ChangeKind::Stored => {}
                ChangeKind::Removed => self.remove_deleted_slot(key, self.undo_start),
                ChangeKind::Pending(_) => self.release_topic_and_group(key),
                ChangeKind::Created(_) => self.release_group(key.group),
            }
            self.undo_start = self.undo_start.wrapping_add(1);
        }
        heap::trim(&mut self.undo_log);
    }

    fn roll_back_to(&mut self, position: u32) {
        let kept_entries = self.entries_before(position);
        while self.undo_log.len() > kept_entries
            && let Some(UndoEntry { key, kind, before }) = self.undo_log.pop_back()
        {
            match kind {
                ChangeKind::Stored | ChangeKind::Removed => self.restore_slot(key, before),
                ChangeKind::Pending(producer_id) => {
                    let after = self.put_pending(producer_id, key, before);
                    self.offset_metadata.release(after.metadata);
                    self.release_topic_and_group(key);
                }
                ChangeKind::Created(was_created) => {
                    if let Some(group) = self.groups.existing_mut(key.group) {
                        group.is_created = was_created;
                        if was_created && group.offsets == 0 {
                            self.schedule_expiration(key.group, NEXT_EXPIRATION);
                        }
                    }
                    self.release_group(key.group);
                }
            }
        }
    }

    fn undo_bytes(&self) -> usize {
        heap::queue::<UndoEntry>(self.undo_log.len())
    }
}

impl OffsetStore {
    /// Counts the undo entries before `position`: 0 if a replay has already committed beyond it.
    fn entries_before(&self, position: u32) -> usize {
        let entries = position.wrapping_sub(self.undo_start) as usize;
        if entries <= self.undo_log.len() { entries } else { 0 }
    }

    fn restore_slot(&mut self, key: Key, before: Slot) {
        let keeps_slot =
            !before.is_vacant() || self.undo_index(&before, key, self.undo_log.len()).is_some();
        let Some(group) = self.groups.existing_mut(key.group) else { return };
        let entry = group.pages.entry(key.topic, key.partition, || 1, &mut self.bytes);
        let Some((current, _)) = entry else { return };
        let after = core::mem::replace(current, before);
        self.offset_metadata.release(after.metadata);
        if after.is_vacant() != before.is_vacant() {
            self.update_offset_counts(key, before.is_vacant());
        }
        self.schedule_expiration(key.group, self.slot_due_time(&before));
        if !keeps_slot {
            self.remove_slot(key);
        }
    }

    /// Removes the slot of a deleted offset, if the deletion at `position` is its last change.
    fn remove_deleted_slot(&mut self, key: Key, position: u32) {
        let Some(group) = self.groups.existing_mut(key.group) else { return };
        let slot = group.pages.get(key.topic, key.partition);
        if slot.is_some_and(|slot| slot.is_vacant() && slot.change == position) {
            self.remove_slot(key);
        }
    }

    fn remove_slot(&mut self, key: Key) {
        let Some(group) = self.groups.existing_mut(key.group) else { return };
        if group.pages.remove(key.topic, key.partition, &mut self.bytes) {
            self.release_topic(key);
            self.remove_if_unused(key.group);
        }
    }

    /// Returns the index of the undo entry that wrote `slot`, if it is less than `end_index`.
    fn undo_index(&self, slot: &Slot, key: Key, end_index: usize) -> Option<usize> {
        let index = slot.change.wrapping_sub(self.undo_start) as usize;
        let entry = self.undo_log.get(index).filter(|_| index < end_index)?;
        let is_same_slot =
            entry.key == key && matches!(entry.kind, ChangeKind::Stored | ChangeKind::Removed);
        is_same_slot.then_some(index)
    }

    /// Returns the replicated version of a slot. O(unreplicated changes of the partition).
    pub(in crate::group::offsets) fn replicated<'a>(
        &'a self,
        key: Key,
        mut slot: &'a Slot,
    ) -> Option<&'a Slot> {
        let mut end_index = self.undo_log.len();
        while let Some(index) = self.undo_index(slot, key, end_index) {
            slot = &self.undo_log.get(index)?.before;
            end_index = index;
        }
        (!slot.is_vacant()).then_some(slot)
    }

    /// Drops all undo entries: every change is in the log, and cannot be rolled back any more.
    pub(in crate::group) fn clear_undo_log(&mut self) {
        self.commit_to(self.position());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::offsets::OffsetsConfig;
    use crate::group_record::OffsetCommitValue;
    use crate::time::Timestamp;
    use crate::topic::TopicId;

    #[test]
    fn replicated_offsets_are_found_after_the_positions_have_wrapped_around() {
        let write = |store: &mut OffsetStore, offset, partitions: &[i32]| {
            let value = OffsetCommitValue {
                offset,
                leader_epoch: None,
                metadata: "".into(),
                commit_time: Timestamp::default(),
                expire_time: None,
                topic_id: TopicId::ZERO,
            };
            let group = store.intern_group("g".into());
            let fields = partitions.iter().map(|&it| value.partition_fields(it));
            store.apply_offsets(group, "t".into(), &value, fields, None);
            group
        };
        for partitions in [[0, 1], [1, 0]] {
            let mut store = OffsetStore::new(&OffsetsConfig::default());
            store.undo_start = u32::MAX;
            write(&mut store, 5, &[0]);
            store.clear_undo_log();
            let group = write(&mut store, 6, &partitions);
            let slots = store.slots(group, None).map(|(key, slot)| store.replicated(key, slot));
            assert!(slots.map(|slot| slot.map(|it| it.offset)).eq([Some(5), None]));
        }
    }
}
