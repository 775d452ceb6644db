//! Which objects are still needed, and the deletion of the others.
//!
//! An object is deleted only once a start from either of the two newest checkpoints can do without it.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::ops::Range;

use super::format::{Kind, Object};
use super::index::StoredBatch;
use super::live_writes::LiveWrites;
use super::logs::Logs;
use super::parts::Parts;
use super::rows::{Row, WriteSize};
use super::storage::{Purpose, Storage, StorageRequest};

const MAX_DELETIONS: usize = 16;
/// Up to how many partitions and batches together a debug build recounts the rows.
const MAX_RECOUNTED: usize = 3_000;

#[derive(Debug, Default)]
pub(super) struct Objects {
    pub(super) writes: LiveWrites,
    batch_count: usize,
    /// How many rows are [unlisted](StoredBatch::is_unlisted).
    unlisted_rows: usize,
    pub(super) parts: Parts,
    /// The objects that are no longer needed, each after the least checkpoint that does without it.
    obsolete: BTreeSet<(u64, Object)>,
    /// The obsolete writes that may have the batches of unlisted rows, in the same form.
    kept: Vec<(u64, Object)>,
    deleting: BTreeSet<Object>,
    /// The objects of the index that this broker no longer lists, though a successor may. Each follows the
    /// value of `stored_checkpoints` from which on two checkpoints are without it.
    unlisted_parts: Vec<(u64, u64)>,
    /// How many checkpoints this broker has stored.
    stored_checkpoints: u64,
    /// How many reads of each write are in progress.
    readers: BTreeMap<u64, usize>,
    /// The two newest checkpoints that are known to be whole, or 0.
    older_checkpoint: u64,
    pub(super) newest_checkpoint: u64,
    /// The least checkpoint that does without all obsolete writes that had records, and their index.
    records_checkpoint: u64,
}

impl Objects {
    pub(super) const fn batch_count(&self) -> usize {
        self.batch_count
    }

    pub(super) fn obsolete_count(&self) -> usize {
        self.obsolete.len() + self.kept.len() + self.deleting.len()
    }

    pub(super) fn add_batch(&mut self, row: &Row) {
        if row.1.is_unlisted() {
            self.unlisted_rows += 1;
            return;
        }
        self.batch_count += usize::from(!row.1.is_gap());
        self.writes.add_batch(row);
        if let Some((_, part)) = self.parts.of_write(row.1.write) {
            part.live_rows += 1;
        }
    }

    /// `next_write` is the write that removes the batch.
    pub(super) fn remove_batch(&mut self, batch: &StoredBatch, next_write: u64) {
        if batch.is_unlisted() {
            self.unlisted_rows -= 1;
            return self.release_kept_objects();
        }
        self.batch_count -= usize::from(!batch.is_gap());
        if !self.writes.remove_batch(batch) {
            self.add_obsolete_records(batch.write);
        }
        if let Some((end, part)) = self.parts.of_write(batch.write) {
            part.live_rows -= 1;
            self.remove_part_if_dead(end, next_write);
        }
    }

    /// Ends a load. No broker stores a checkpoint that calls a write with a row obsolete, but one that does must
    /// not cost that batch.
    pub(super) fn spare_live_writes(&mut self) {
        let is_live = |it: &Object| it.0 == Kind::Write && self.writes.get(it.1).is_some();
        self.obsolete.retain(|(_, object)| !is_live(object));
    }

    /// Defers the deletion of the writes that are obsolete now. One may be the source of a lost copy.
    pub(super) fn keep_obsolete_writes(&mut self) {
        self.kept.extend(self.obsolete.iter().filter(|(_, object)| object.0 == Kind::Write));
        self.obsolete.retain(|(_, object)| object.0 != Kind::Write);
    }

    /// Lets the damaged parts and the kept writes go, unless rows that they may have are still missing.
    pub(super) fn release_kept_objects(&mut self) {
        if self.unlisted_rows > 0 {
            return;
        }
        self.obsolete.extend(core::mem::take(&mut self.kept));
        for part in self.parts.0.values_mut().filter(|part| part.is_damaged) {
            part.is_damaged = false;
            part.is_outdated = true;
        }
    }

    pub(super) fn remove_dead_parts(&mut self, next_write: u64) {
        let ends: Vec<_> = self.parts.0.keys().copied().collect();
        for end in ends {
            self.remove_part_if_dead(end, next_write);
        }
    }

    fn remove_part_if_dead(&mut self, end: u64, next_write: u64) {
        if self.parts.0.get(&end).is_some_and(|part| part.live_rows == 0 && !part.is_damaged)
            && let Some(part) = self.parts.0.remove(&end)
        {
            // The checkpoints that have begun before this write list the part.
            self.add_obsolete_part(part.number, next_write + 1);
        }
    }

    /// Takes the parts of these writes out of the checkpoint that begins now.
    pub(super) fn retire_parts(&mut self, writes: &Range<u64>) {
        while let Some((end, part)) =
            self.parts.of_write(writes.start).filter(|it| it.0 <= writes.end)
        {
            let number = part.number;
            self.parts.0.remove(&end);
            self.add_unlisted_part(number);
        }
    }

    /// Notes a part that the next checkpoint does not list. No write says so, and a successor may keep it.
    pub(super) fn add_unlisted_part(&mut self, number: u64) {
        self.unlisted_parts.push((self.stored_checkpoints + 2, number));
    }

    /// Notes that the stored rows of a write are outdated.
    pub(super) fn rows_changed(&mut self, write: u64) {
        if let Some((_, part)) = self.parts.of_write(write) {
            part.is_outdated = true;
        }
    }

    /// Notes the size of a write whose rows are added. It is obsolete if it has none.
    pub(super) fn end_write(&mut self, write: u64, size: WriteSize) {
        if !self.writes.set_size(write, size) {
            self.add_obsolete(Object(Kind::Write, write), write + 1);
        }
    }

    pub(super) fn add_obsolete(&mut self, object: Object, least_checkpoint: u64) {
        self.obsolete.insert((least_checkpoint, object));
    }

    /// Notes an obsolete write that may have had records, for which an idle broker takes checkpoints.
    pub(super) fn add_obsolete_records(&mut self, write: u64) {
        self.add_obsolete(Object(Kind::Write, write), write + 1);
        self.records_checkpoint = self.records_checkpoint.max(write + 1);
    }

    /// Notes an obsolete object of the index, for which an idle broker takes checkpoints too.
    fn add_obsolete_part(&mut self, part: u64, least_checkpoint: u64) {
        self.add_obsolete(Object(Kind::Index, part), least_checkpoint);
        self.records_checkpoint = self.records_checkpoint.max(least_checkpoint);
    }

    /// Whether deleted records or their rows wait for further checkpoints. O(parts).
    pub(super) fn needs_checkpoint(&self) -> bool {
        self.records_checkpoint > self.older_checkpoint
            || !self.unlisted_parts.is_empty()
            || self.parts.needs_rewrite()
    }

    /// The numbers of the objects of a kind that are to be deleted.
    fn obsolete_numbers(&self, kind: Kind) -> impl Iterator<Item = u64> {
        let waiting = self.obsolete.iter().chain(&self.kept).map(|(_, object)| object);
        waiting.chain(&self.deleting).filter(move |it| it.0 == kind).map(|it| it.1)
    }

    /// The writes that a later broker has to delete, in order. It finds other objects in its lists.
    pub(super) fn obsolete_writes(&self) -> Vec<u64> {
        let mut writes: Vec<_> = self.obsolete_numbers(Kind::Write).collect();
        writes.sort_unstable();
        writes
    }

    /// `unstarted_write` is the first write that has not begun.
    pub(super) fn checkpoint_stored(&mut self, number: u64, unstarted_write: u64) {
        self.older_checkpoint = self.newest_checkpoint;
        self.newest_checkpoint = number;
        self.add_obsolete_checkpoint(self.older_checkpoint);
        self.stored_checkpoints += 1;
        // This broker may be fenced already, by one that has loaded these parts and keeps listing them.
        // Once a further write is stored, each successor finds both checkpoints, and loads no older one.
        let count =
            self.unlisted_parts.partition_point(|(from, _)| *from <= self.stored_checkpoints);
        for (_, part) in self.unlisted_parts.drain(..count).collect::<Vec<_>>() {
            self.add_obsolete_part(part, unstarted_write + 1);
        }
    }

    /// Notes a checkpoint that can go once two newer ones are stored.
    pub(super) fn add_obsolete_checkpoint(&mut self, number: u64) {
        if number > 0 {
            self.add_obsolete(Object(Kind::Checkpoint, number), number + 1);
        }
    }

    pub(super) fn begin_read(&mut self, write: u64) {
        *self.readers.entry(write).or_default() += 1;
    }

    pub(super) fn end_read(&mut self, write: u64) {
        if let Entry::Occupied(mut readers) = self.readers.entry(write) {
            *readers.get_mut() -= 1;
            if *readers.get() == 0 {
                readers.remove();
            }
        }
    }

    pub(super) fn start_deletions(&mut self, storage: &mut Storage) {
        while self.deleting.len() < MAX_DELETIONS
            && let Some(&(least_checkpoint, object)) = self.obsolete.first()
            && least_checkpoint <= self.older_checkpoint
            // No new read of it can begin, so this wait ends.
            && !(object.0 == Kind::Write && self.readers.contains_key(&object.1))
        {
            debug_assert!(
                object.0 != Kind::Write || self.writes.get(object.1).is_none(),
                "{object} is deleted with a live batch"
            );
            self.obsolete.pop_first();
            self.deleting.insert(object);
            let request = StorageRequest::Delete { name: object.to_string() };
            storage.submit(request, Purpose::Delete(object));
        }
    }

    pub(super) fn deleted(&mut self, object: Object) {
        self.deleting.remove(&object);
    }
}

impl Logs {
    /// Recounts from the partitions' indexes what decides the deletion of an object. Panics if a count has
    /// drifted, which would delete a live batch or keep an object for good. It allocates nothing.
    pub(super) fn check_invariants(&self) {
        let objects = &self.objects;
        if self.partition_count + objects.batch_count > MAX_RECOUNTED {
            return;
        }
        let partitions = self.topics.0.values().flat_map(|topic| &topic.partitions);
        let mut listed_rows = 0;
        let mut unlisted_rows = 0;
        let mut batches = 0;
        for row in partitions.flat_map(|it| it.index.rows_from(i64::MIN)) {
            unlisted_rows += usize::from(row.is_unlisted());
            listed_rows += usize::from(!row.is_unlisted());
            batches += usize::from(!row.is_unlisted() && !row.is_gap());
        }
        assert_eq!(objects.unlisted_rows, unlisted_rows);
        assert_eq!(objects.batch_count, batches);
        assert_eq!(self.row_count(0..u64::MAX), listed_rows, "a row has no live write");
        objects.writes.check_invariants(|write| self.rows_of(write));
        let mut start = 0;
        for (&end, part) in &objects.parts.0 {
            assert_eq!(part.live_rows, self.row_count(start..end), "{part:?}");
            start = end;
        }
        for write in objects.obsolete_numbers(Kind::Write) {
            assert!(objects.writes.get(write).is_none(), "the obsolete write {write} has a row");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::{TopicId, TopicIdPartition};

    #[test]
    fn a_load_spares_an_obsolete_write_that_has_a_row() {
        let batch = StoredBatch {
            base_offset: 0,
            offset_count: 1,
            max_timestamp: 0,
            write_time: 0,
            write: 7,
            position: 100,
            size: 70,
        };
        let mut objects = Objects::default();
        objects.add_batch(&(
            TopicIdPartition { topic_id: TopicId::from_u128(1), partition: 0 },
            batch,
        ));
        objects.add_obsolete_records(6);
        objects.add_obsolete_records(7);
        objects.add_obsolete_part(7, 8);
        objects.spare_live_writes();
        assert_eq!(objects.obsolete_writes(), [6]);
        assert!(objects.obsolete_numbers(Kind::Index).eq([7]));
    }
}
