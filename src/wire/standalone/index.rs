//! Where the batches of a partition are stored, by offset and by time.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use super::format::{Damage, ensure};
use super::merges::MergedOffsets;
use crate::codec::BatchHeader;
use crate::log::LogConfig;
use crate::sort::sort_by_key;
use crate::time::Timestamp;
use crate::wire::dispatch::{AvailableBytes, RecordSearch};

/// The time of a batch that has to be read to find out. Each search has to consider it, and it is not old.
pub(super) const UNKNOWN_TIME: i64 = i64::MAX;
/// The write time of a batch that a broker with the format version 1 or 2 has stored.
pub(super) const NO_WRITE_TIME: i64 = i64::MIN;
/// The size of an unlisted row. No batch is that small, and a fetch does not take it for a gap.
const UNLISTED_SIZE: u32 = 1;
/// For how many batches a search looks at one time.
const BLOCK_LEN: usize = 1024;

fn known_time(time: Timestamp) -> i64 {
    time.as_millis().min(UNKNOWN_TIME - 1)
}

/// A row of the index: a batch, a [gap](Self::is_gap), or [unlisted](Self::is_unlisted) offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredBatch {
    pub(super) base_offset: i64,
    pub(super) offset_count: u64,
    pub(super) max_timestamp: i64,
    /// The wall time at which the write that first had it began.
    pub(super) write_time: i64,
    /// The number of its object in the journal.
    pub(super) write: u64,
    pub(super) position: u32,
    pub(super) size: u32,
}

impl StoredBatch {
    /// `bytes` are its place in the object, which is smaller than 4 GiB.
    pub(super) fn new(
        header: &BatchHeader,
        write: u64,
        write_time: i64,
        bytes: Range<usize>,
    ) -> Self {
        Self {
            base_offset: header.base_offset,
            offset_count: u64::from(header.last_offset_delta.unsigned_abs()) + 1,
            max_timestamp: known_time(header.max_timestamp),
            write_time,
            write,
            position: bytes.start.try_into().unwrap_or(u32::MAX),
            size: bytes.len().try_into().unwrap_or(u32::MAX),
        }
    }

    /// The row for offsets that the object `part` of the index has lost. Its `write` is that number.
    pub(super) const fn unlisted(offsets: Range<i64>, part: u64) -> Self {
        Self {
            base_offset: offsets.start,
            offset_count: offsets.end.abs_diff(offsets.start),
            max_timestamp: UNKNOWN_TIME,
            write_time: NO_WRITE_TIME,
            write: part,
            position: 0,
            size: UNLISTED_SIZE,
        }
    }

    /// Whether it is not known where its batches are. Each read of it fails. Such a row is never stored.
    pub(super) const fn is_unlisted(&self) -> bool {
        self.size == UNLISTED_SIZE
    }

    pub(super) fn with_timestamp(self, max_timestamp: Timestamp) -> Self {
        Self { max_timestamp: known_time(max_timestamp), ..self }
    }

    pub(super) const fn end_offset(&self) -> i64 {
        self.base_offset.saturating_add_unsigned(self.offset_count)
    }

    /// Whether compaction has removed all batches at its offsets.
    pub(super) const fn is_gap(&self) -> bool {
        self.size == 0
    }

    /// The time that a search goes by. None finds a gap.
    const fn search_time(&self) -> i64 {
        if self.is_gap() { i64::MIN } else { self.max_timestamp }
    }

    /// The time from which retention counts.
    ///
    /// Deviation: Kafka goes by the largest timestamp of a whole segment. A batch is much smaller, so by its
    /// timestamp alone, a new record with an old timestamp would be deleted at once.
    pub(super) fn retained_since(&self, upgrade_time: Timestamp) -> Timestamp {
        if self.write_time == NO_WRITE_TIME && self.max_timestamp < 0 {
            return upgrade_time;
        }
        Timestamp::from_millis(self.max_timestamp.max(self.write_time))
    }

    pub(super) const fn bytes(&self) -> Range<usize> {
        self.position as usize..(self.position as usize).saturating_add(self.size as usize)
    }
}

/// The committed batches from the log start offset on. Once the load has ended, each offset has a row.
#[derive(Debug, Default)]
pub(super) struct BatchIndex {
    /// Each with the size of all batches up to its end.
    batches: VecDeque<(StoredBatch, u64)>,
    /// The largest time in each block of batches.
    block_times: VecDeque<i64>,
    /// How many batches the first block has lost.
    removed: usize,
    /// No batch has a later write time.
    latest_write_time: i64,
    pub(super) merged: MergedOffsets,
}

impl BatchIndex {
    /// The offsets of all batches. `None` if there are none.
    pub(super) fn offsets(&self) -> Option<Range<i64>> {
        Some(self.batches.front()?.0.base_offset..self.batches.back()?.0.end_offset())
    }

    pub(super) fn push(&mut self, batch: StoredBatch) {
        let is_new_block = self.removed + self.batches.len() == self.block_times.len() * BLOCK_LEN;
        match self.block_times.back_mut() {
            Some(time) if !is_new_block => *time = batch.search_time().max(*time),
            _ => self.block_times.push_back(batch.search_time()),
        }
        self.latest_write_time = self.latest_write_time.max(batch.write_time);
        let before = self.batches.back().map_or(0, |(_, end)| *end);
        self.batches.push_back((batch, before + u64::from(batch.size)));
    }

    /// Removes the batches that end at or below `offset`, and passes each to `removed`.
    pub(super) fn remove_below(&mut self, offset: i64, removed: impl FnMut(StoredBatch)) {
        let count = self.position(offset);
        self.batches.drain(..count).map(|(batch, _)| batch).for_each(removed);
        if self.batches.is_empty() {
            *self = Self::default();
            return;
        }
        self.removed += count;
        self.block_times.drain(..self.removed / BLOCK_LEN);
        self.removed %= BLOCK_LEN;
        self.update_block(0);
        if self.batches.capacity() / 4 > self.batches.len() {
            self.batches.shrink_to_fit();
        }
    }

    /// Puts consecutive batches in the place of those at their offsets, and returns these. O(log n) and O(1)
    /// for each if they have the same sizes, and else O(n).
    pub(super) fn replace(&mut self, batches: &[StoredBatch]) -> Result<Vec<StoredBatch>, Damage> {
        let Some((first, last)) = batches.first().zip(batches.last()) else {
            return Ok(Vec::new());
        };
        let offsets = first.base_offset..last.end_offset();
        let positions = self.positions(&offsets);
        let replaced: Vec<_> = self.batches.range(positions.clone()).map(|it| it.0).collect();
        let is_within =
            |it: &StoredBatch| offsets.start <= it.base_offset && it.end_offset() <= offsets.end;
        ensure(replaced.iter().all(is_within), "it replaces a part of a batch")?;
        let shape = |it: &StoredBatch| (it.size, it.max_timestamp);
        if replaced.iter().map(shape).eq(batches.iter().map(shape)) {
            for ((old, _), new) in self.batches.range_mut(positions).zip(batches) {
                *old = *new;
                self.latest_write_time = self.latest_write_time.max(new.write_time);
            }
        } else {
            let old = core::mem::take(self).batches;
            let before = old.range(..positions.start).map(|it| &it.0);
            let after = old.range(positions.end..).map(|it| &it.0);
            before.chain(batches).chain(after).for_each(|batch| self.push(*batch));
        }
        Ok(replaced)
    }

    /// The positions of the batches that have any of these offsets.
    fn positions(&self, offsets: &Range<i64>) -> Range<usize> {
        let end = self.batches.partition_point(|(batch, _)| batch.base_offset < offsets.end);
        self.position(offsets.start).min(end)..end
    }

    /// The ranges among `offsets` that no batch has. O(n).
    pub(super) fn holes(&self, offsets: Range<i64>) -> impl Iterator<Item = Range<i64>> {
        let batches = || self.batches.iter().map(|(batch, _)| batch);
        let starts = core::iter::once(offsets.start).chain(batches().map(StoredBatch::end_offset));
        let ends = batches().map(|batch| batch.base_offset).chain([offsets.end]);
        starts.zip(ends).map(|(start, end)| start..end).filter(|hole| !hole.is_empty())
    }

    /// Adds a row for each of some [`holes`](Self::holes). O(n log n).
    pub(super) fn fill_holes(&mut self, rows: &[StoredBatch]) {
        let old = core::mem::take(self).batches.into_iter().map(|(row, _)| row);
        let mut all: Vec<_> = old.chain(rows.iter().copied()).collect();
        sort_by_key(&mut all, |row| row.base_offset);
        for row in all {
            self.push(row);
        }
    }

    /// The position of the batch that has `offset`, or of the first after it.
    fn position(&self, offset: i64) -> usize {
        self.batches.partition_point(|(batch, _)| batch.end_offset() <= offset)
    }

    /// Like [`rows_from`](Self::rows_from), without the gaps.
    pub(super) fn batches_from(&self, offset: i64) -> impl Iterator<Item = StoredBatch> {
        self.rows_from(offset).filter(|row| !row.is_gap())
    }

    /// The rows from the one that has `offset` on.
    pub(super) fn rows_from(&self, offset: i64) -> impl Iterator<Item = StoredBatch> {
        self.batches.range(self.position(offset)..).map(|(batch, _)| *batch)
    }

    /// The size of the batches that begin before the end of `offsets`. O(log n).
    pub(super) fn available(&self, offsets: &Range<i64>) -> AvailableBytes {
        let first = self.batches.range(self.positions(offsets)).find(|(row, _)| !row.is_gap());
        let first_batch = first.map_or(0, |(batch, _)| batch.size as usize);
        AvailableBytes {
            first_batch,
            total: self.measure(offsets).1.try_into().unwrap_or(usize::MAX),
        }
    }

    /// The number and the size of the rows that have any of these offsets. O(log n).
    pub(super) fn measure(&self, offsets: &Range<i64>) -> (usize, u64) {
        let rows = self.batches.range(self.positions(offsets));
        let ends = rows.clone().next().zip(rows.clone().next_back());
        let bytes =
            ends.map(|((first, first_end), (_, end))| end - first_end + u64::from(first.size));
        (rows.len(), bytes.unwrap_or(0))
    }

    /// The end of the first row at these offsets, or of the last one within both limits. O(log n).
    pub(super) fn end_of_step(
        &self,
        offsets: &Range<i64>,
        max_rows: usize,
        max_bytes: u64,
    ) -> Option<i64> {
        let positions = self.positions(offsets);
        let (first, first_end) = self.batches.range(positions.clone()).next()?;
        let limit = first_end + max_bytes.saturating_sub(first.size.into());
        let end = self.batches.partition_point(|(_, end)| *end <= limit);
        let last = end.min(positions.end).min(positions.start + max_rows) - 1;
        self.batches.get(last).map(|(row, _)| row.end_offset())
    }

    /// The first batch that may have the record. O(n / 1024 + 1024).
    pub(super) fn candidate(&self, search: RecordSearch) -> Option<StoredBatch> {
        let time = match search {
            RecordSearch::AtOrAfter(time) => time.as_millis(),
            RecordSearch::MaxTimestamp => *self.block_times.iter().max()?,
        };
        let block = self.block_times.iter().position(|it| *it >= time)?;
        self.block(block).find(|batch| !batch.is_gap() && batch.max_timestamp >= time)
    }

    /// Sets the time of a batch, once it is read, unless it is deleted or copied by now.
    pub(super) fn set_time(&mut self, read: &StoredBatch, max_timestamp: Timestamp) {
        let position = self.position(read.base_offset);
        let batch = self
            .batches
            .get_mut(position)
            .filter(|it| (it.0.base_offset, it.0.write) == (read.base_offset, read.write));
        let Some((batch, _)) = batch else { return };
        batch.max_timestamp = known_time(max_timestamp);
        self.update_block((self.removed + position) / BLOCK_LEN);
    }

    fn block(&self, block: usize) -> impl Iterator<Item = StoredBatch> {
        let start = (block * BLOCK_LEN).saturating_sub(self.removed);
        let end = ((block + 1) * BLOCK_LEN - self.removed).min(self.batches.len());
        self.batches.range(start..end).map(|(batch, _)| *batch)
    }

    fn update_block(&mut self, block: usize) {
        let largest = self.block(block).map(|batch| batch.search_time()).max();
        if let Some((time, largest)) = self.block_times.get_mut(block).zip(largest) {
            *time = largest;
        }
    }

    /// Lowers the write times that are in the future to `now`, and passes their batches to `changed`. A clock
    /// that was wrong would otherwise keep these batches, and all later ones. O(1) if there is none, and else O(n).
    ///
    /// The timestamps stay, since searches go by them. So a marker or a batch with `LogAppendTime` keeps the
    /// time of that clock: a row does not say who has set its timestamp.
    pub(super) fn limit_write_times(
        &mut self,
        now: Timestamp,
        mut changed: impl FnMut(&StoredBatch),
    ) {
        let now = now.as_millis();
        if self.latest_write_time <= now {
            return;
        }
        self.latest_write_time = now;
        for (batch, _) in self.batches.iter_mut().filter(|(batch, _)| batch.write_time > now) {
            batch.write_time = now;
            changed(batch);
        }
    }

    /// The log start offset after retention, if a batch has expired. It stops at the first batch that
    /// stays, as Kafka does at the first segment. O(expired batches).
    pub(super) fn expired_offset(
        &self,
        config: &LogConfig,
        now: Timestamp,
        upgrade_time: Timestamp,
    ) -> Option<i64> {
        let total_bytes = self.batches.back()?.1;
        let batches = self.batches.iter().filter(|(row, _)| !row.is_gap());
        let expired = batches.take_while(|(batch, end)| {
            let age_ms = now.millis_since(batch.retained_since(upgrade_time));
            config.is_beyond_retention(total_bytes - end, age_ms)
        });
        expired.last().map(|(batch, _)| batch.end_offset())
    }
}
