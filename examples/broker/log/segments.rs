//! The segments of a log, with their offset and time indexes, which are only in memory. An
//! in-memory log has segments too, so that it deletes the same records as a log with files.

use super::LocalLog;
use kafka_coordination::Timestamp;
use kafka_coordination::log::{BatchSummary, LogConfig, Segment};
use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

/// A segment and the bytes of its indexes.
#[derive(Debug)]
pub(super) struct IndexedSegment {
    pub(super) segment: Segment,
    pub(super) offset_index: Vec<u8>,
    pub(super) time_index: Vec<u8>,
}

impl IndexedSegment {
    pub(super) fn new(base: i64, now: Timestamp) -> Self {
        Self { segment: Segment::new(base, now), offset_index: Vec::new(), time_index: Vec::new() }
    }

    pub(super) fn append(&mut self, batch: &BatchSummary, config: &LogConfig, now: Timestamp) {
        let entries = self.segment.append(batch, config, now);
        self.offset_index.extend(entries.offset.iter().flatten());
        self.time_index.extend(entries.time.iter().flatten());
    }

    const fn base(&self) -> i64 {
        self.segment.base_offset
    }

    const fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.offset_index.capacity() + self.time_index.capacity()
    }
}

/// The segments of a log.
#[derive(Debug, Default)]
pub(super) struct Segments {
    /// Ascending. The last is the active segment.
    list: VecDeque<IndexedSegment>,
    pub(super) memory_bytes: usize,
    /// Counts the truncations and compactions, which move batches to other positions.
    pub(super) generation: u64,
    /// The number of entries in the active segment's transaction index.
    pub(super) txn_index_entries: usize,
}

impl Segments {
    pub(super) fn base_offsets(&self) -> Vec<i64> {
        self.list.iter().map(IndexedSegment::base).collect()
    }

    pub(super) fn active(&self) -> Option<&Segment> {
        self.list.back().map(|it| &it.segment)
    }

    pub(super) fn active_base(&self) -> Option<i64> {
        self.active().map(|it| it.base_offset)
    }

    pub(super) fn active_bytes(&self) -> u64 {
        self.active().map_or(0, |it| it.size_bytes)
    }

    /// The segment that contains `offset`.
    pub(super) fn containing(&self, offset: i64) -> Option<&IndexedSegment> {
        self.list.get(self.list.partition_point(|it| it.base() <= offset).checked_sub(1)?)
    }

    pub(super) fn base_containing(&self, offset: i64) -> Option<i64> {
        self.containing(offset).map(IndexedSegment::base)
    }

    /// The base offset of the first segment, if it is inactive and entirely below `offset`.
    pub(super) fn first_below(&self, offset: i64) -> Option<i64> {
        self.list.get(1).filter(|next| next.base() <= offset)?;
        self.list.front().map(IndexedSegment::base)
    }

    /// Adds an empty active segment.
    pub(super) fn begin(&mut self, base: i64, now: Timestamp) {
        self.replace(base..base, Some(IndexedSegment::new(base, now)));
        self.txn_index_entries = 0;
    }

    /// Records an append to the active segment.
    pub(super) fn append(&mut self, batch: &BatchSummary, config: &LogConfig, now: Timestamp) {
        if let Some(active) = self.list.back_mut() {
            self.memory_bytes -= active.memory_bytes();
            active.append(batch, config, now);
            self.memory_bytes += active.memory_bytes();
        }
    }

    /// Replaces the segments whose base offsets are in `offsets`, or removes them.
    pub(super) fn replace(&mut self, offsets: Range<i64>, new: Option<IndexedSegment>) {
        let index = |offset| self.list.partition_point(|it| it.base() < offset);
        let (first, end) = (index(offsets.start), index(offsets.end));
        self.memory_bytes -= self.list.drain(first..end).map(|it| it.memory_bytes()).sum::<usize>();
        if let Some(new) = new {
            self.memory_bytes += new.memory_bytes();
            self.list.insert(first, new);
        }
    }

    /// Frees the indexes of the segments that begin below `start`, which no search uses.
    pub(super) fn drop_indexes_below(&mut self, start: i64) {
        for it in self.list.iter_mut().take_while(|it| it.base() < start) {
            self.memory_bytes -= mem::take(&mut it.offset_index).capacity()
                + mem::take(&mut it.time_index).capacity();
        }
    }
}

impl LocalLog {
    /// The size of the batches of a segment that are in memory: those from the log start offset on.
    pub(super) fn live_bytes(&self, segment: &Segment) -> u64 {
        self.batches.size_within(segment.base_offset..segment.next_offset()) as u64
    }

    /// The segments as they are in memory, from the one that contains the log start offset on. If
    /// that has lost batches, it consists of the remaining ones, and has no indexes.
    pub(super) fn live_segments(&self) -> Vec<Segment> {
        let first = self.segments.base_containing(self.start()).unwrap_or(i64::MIN);
        let live = self.segments.list.iter().skip_while(|it| it.base() < first);
        let mut segments: Vec<_> = live.map(|it| it.segment.clone()).collect();
        if let Some(first) = segments.first_mut().filter(|it| it.base_offset < self.start()) {
            (first.size_bytes, first.offset_entries, first.time_entries) =
                (self.live_bytes(first), 0, 0);
        }
        segments
    }
}
