//! Which objects are still needed, and the deletion of the others.
//!
//! An object is deleted only once a start from either of the two newest checkpoints can do without it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString as _;
use alloc::vec::Vec;

use super::format::{Kind, Object, Row};
use super::storage::{Purpose, Storage, StorageRequest};

const MAX_DELETIONS: usize = 16;
/// An object of the index ends with the first write that takes it beyond this many rows.
const MAX_PART_ROWS: usize = 1 << 16;

#[derive(Debug, Default)]
pub(super) struct Objects {
    /// How many batches of each write are in the partitions' indexes.
    live_writes: BTreeMap<u64, usize>,
    batch_count: usize,
    /// The objects of the index, by the write after their last one.
    pub(super) parts: BTreeMap<u64, u64>,
    /// The rows that are in no such object, in the order of their writes. Each checkpoint has them.
    pub(super) tail: Vec<Row>,
    /// The objects that are no longer needed, each after the least checkpoint that does without it.
    obsolete: BTreeSet<(u64, Object)>,
    deleting: BTreeSet<Object>,
    /// The objects of the index that the load has found and its checkpoint does not list. A checkpoint of an
    /// earlier broker may list them.
    pub(super) unlisted_parts: Vec<u64>,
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
        self.obsolete.len() + self.deleting.len()
    }

    pub(super) fn add_batch(&mut self, write: u64) {
        *self.live_writes.entry(write).or_default() += 1;
        self.batch_count += 1;
    }

    /// `next_write` is the write whose change removes the batch.
    pub(super) fn remove_batch(&mut self, write: u64, next_write: u64) {
        self.batch_count -= 1;
        if !decrement(&mut self.live_writes, write) {
            return;
        }
        self.add_obsolete_records(write);
        if let Some((&end, _)) = self.parts.range(write + 1..).next() {
            self.remove_part_if_obsolete(end, next_write);
        }
    }

    pub(super) fn remove_part_if_obsolete(&mut self, end: u64, next_write: u64) {
        let start = self.parts.range(..end).next_back().map_or(0, |(end, _)| *end);
        if self.live_writes.range(start..end).next().is_none()
            && let Some(part) = self.parts.remove(&end)
        {
            // The checkpoints that have begun before this write list the part.
            self.add_obsolete_part(part, next_write + 1);
        }
    }

    /// Notes that a write has no batch that can be fetched, unless it has one.
    pub(super) fn end_write(&mut self, write: u64) {
        if !self.live_writes.contains_key(&write) {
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

    /// Whether deleted records wait for further checkpoints.
    pub(super) const fn needs_checkpoint(&self) -> bool {
        self.records_checkpoint > self.older_checkpoint || !self.unlisted_parts.is_empty()
    }

    /// The writes that a later broker has to delete, in order. It finds other objects in its lists.
    pub(super) fn obsolete_writes(&self) -> Vec<u64> {
        let objects = self.obsolete.iter().map(|(_, object)| object).chain(&self.deleting);
        let mut writes: Vec<_> = objects.filter(|it| it.0 == Kind::Write).map(|it| it.1).collect();
        writes.sort_unstable();
        writes
    }

    /// Takes the rows for new objects of the index, if there are at least `min_rows`. `next_part` returns
    /// the number of each.
    pub(super) fn take_parts(
        &mut self,
        min_rows: usize,
        mut next_part: impl FnMut() -> u64,
    ) -> Vec<(u64, Vec<Row>)> {
        self.tail.retain(|(_, batch)| self.live_writes.contains_key(&batch.write));
        let mut parts = Vec::new();
        if self.tail.len() < min_rows {
            return parts;
        }
        let tail = core::mem::take(&mut self.tail);
        let mut writes = tail.chunk_by(|a, b| a.1.write == b.1.write).peekable();
        while writes.peek().is_some() {
            let mut rows = Vec::new();
            while let Some(write) = writes.next_if(|_| rows.len() < MAX_PART_ROWS) {
                rows.extend_from_slice(write);
            }
            let part = next_part();
            self.parts.extend(rows.last().map(|(_, batch)| (batch.write + 1, part)));
            parts.push((part, rows));
        }
        parts
    }

    /// `unstarted_write` is the first write that has not begun.
    pub(super) fn checkpoint_stored(&mut self, number: u64, unstarted_write: u64) {
        self.older_checkpoint = self.newest_checkpoint;
        self.newest_checkpoint = number;
        self.add_obsolete_checkpoint(self.older_checkpoint);
        self.stored_checkpoints += 1;
        if self.stored_checkpoints == 2 {
            // This broker may be fenced already, by one that has loaded these parts and keeps listing them.
            // Once a further write is stored, each successor finds both checkpoints, and loads no older one.
            for part in core::mem::take(&mut self.unlisted_parts) {
                self.add_obsolete_part(part, unstarted_write + 1);
            }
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
        decrement(&mut self.readers, write);
    }

    pub(super) fn start_deletions(&mut self, storage: &mut Storage) {
        while self.deleting.len() < MAX_DELETIONS
            && let Some(&(least_checkpoint, object)) = self.obsolete.first()
            && least_checkpoint <= self.older_checkpoint
            // No new read of it can begin, so this wait ends.
            && !(object.0 == Kind::Write && self.readers.contains_key(&object.1))
        {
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

/// Lowers a count, and returns whether that has removed it.
fn decrement(counts: &mut BTreeMap<u64, usize>, key: u64) -> bool {
    let Some(count) = counts.get_mut(&key) else { return false };
    *count -= 1;
    *count == 0 && counts.remove(&key).is_some()
}
