//! The segments of a log: the parts that `retention.ms` deletes and compaction rewrites as a whole.
//! An in-memory log has segments too, so that it deletes the same records as a log with files.

use kafka_coordination::Timestamp;
use std::ops::Range;

/// The segments of a log.
#[derive(Debug, Default)]
pub(super) struct Segments {
    /// The base offsets, ascending. The last is the active segment's.
    bases: Vec<i64>,
    /// The time of each segment's last append.
    modified: Vec<Timestamp>,
    /// The valid size of each segment, in bytes.
    bytes: Vec<u64>,
    /// The number of entries in the active segment's transaction index.
    txn_index_entries: usize,
}

impl Segments {
    pub(super) fn base_offsets(&self) -> &[i64] {
        &self.bases
    }

    /// The base offset of the active segment.
    pub(super) fn active_base(&self) -> Option<i64> {
        self.bases.last().copied()
    }

    pub(super) fn active_bytes(&self) -> u64 {
        self.bytes.last().copied().unwrap_or(0)
    }

    pub(super) fn set_active_bytes(&mut self, bytes: u64) {
        if let Some(last) = self.bytes.last_mut() {
            *last = bytes;
        }
    }

    pub(super) fn modified(&self) -> &[Timestamp] {
        &self.modified
    }

    /// Adds an empty active segment.
    pub(super) fn begin(&mut self, base: i64, now: Timestamp) {
        self.bases.push(base);
        self.modified.push(now);
        self.bytes.push(0);
        self.txn_index_entries = 0;
    }

    /// Records an append to the active segment.
    pub(super) fn record_append(&mut self, bytes: usize, now: Timestamp) {
        self.set_active_bytes(self.active_bytes() + bytes as u64);
        if let Some(modified) = self.modified.last_mut() {
            *modified = now;
        }
    }

    /// Counts an aborted transaction in the active segment. Returns the previous count.
    pub(super) const fn count_txn_index_entry(&mut self) -> usize {
        self.txn_index_entries += 1;
        self.txn_index_entries - 1
    }

    pub(super) const fn set_txn_index_entries(&mut self, entries: usize) {
        self.txn_index_entries = entries;
    }

    /// The base offset of the first segment, if it is inactive and entirely below `offset`.
    pub(super) fn first_below(&self, offset: i64) -> Option<i64> {
        match *self.bases {
            [first, next, ..] if next <= offset => Some(first),
            _ => None,
        }
    }

    pub(super) fn remove_first(&mut self) {
        self.bases.remove(0);
        self.modified.remove(0);
        self.bytes.remove(0);
    }

    pub(super) fn remove_last(&mut self) {
        self.bases.pop();
        self.modified.pop();
        self.bytes.pop();
    }

    /// Merges the segments whose base offsets are in `offsets` into one of size `bytes`, with the
    /// modification time of the last of them.
    pub(super) fn merge(&mut self, offsets: Range<i64>, bytes: usize) {
        let index = |offset| self.bases.partition_point(|base| *base < offset);
        let (first, end) = (index(offsets.start), index(offsets.end));
        self.bases.drain(first + 1..end);
        self.modified.drain(first..end - 1);
        self.bytes.splice(first..end, [bytes as u64]);
    }

    /// The base and end offsets of the inactive segments that end at or below `until`.
    pub(super) fn inactive_until(&self, until: i64) -> impl Iterator<Item = (i64, i64)> {
        let ends = self.bases.iter().skip(1).copied();
        self.bases.iter().copied().zip(ends).take_while(move |(_, end)| *end <= until)
    }

    /// The base offset of the segment that contains `offset`.
    pub(super) fn base_containing(&self, offset: i64) -> Option<i64> {
        let next_index = self.bases.partition_point(|base| *base <= offset);
        self.bases.get(next_index.checked_sub(1)?).copied()
    }
}
