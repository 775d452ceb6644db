//! The in-memory batches of a log, in offset order, and their index.
//!
//! Reads share the bytes instead of copying them. Small batches are concatenated into chunks
//! (contiguous buffers), so that a read returns few buffers.

use crate::memory::budget::{Allocation, Budget};
use crate::records::batch_fields;
use bytes::Bytes;
use kafka_coordination::producer::{BatchHeader, RecordBatch};
use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

/// The size at which batches are concatenated.
const CHUNK_BYTES: usize = 64 << 10;
/// A batch of at least this size is a chunk by itself, and is never copied again.
const LARGE_BATCH_BYTES: usize = 8 << 10;
/// The allocation overhead of a chunk, in bytes.
const CHUNK_OVERHEAD_BYTES: usize = 64;

/// The index entry of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexEntry {
    /// The last offset plus one. The base offset is in the batch itself: compaction leaves gaps.
    end_offset: i64,
    /// The byte position: the total size of all earlier batches, including deleted batches.
    position: usize,
}

/// Consecutive batches of one segment, in one contiguous buffer.
#[derive(Debug)]
struct Chunk {
    position: usize,
    bytes: Bytes,
}

/// All batches of a log.
#[derive(Debug)]
pub(super) struct Batches {
    index: VecDeque<IndexEntry>,
    chunks: VecDeque<Chunk>,
    start_offset: i64,
    end_offset: i64,
    end_position: usize,
    /// The byte position up to which batches are concatenated. Each later chunk holds one batch.
    concatenated_until: usize,
    memory: Allocation,
}

/// Whole batches read from a log.
#[derive(Debug, Default)]
pub(crate) struct LogSlice {
    /// The batches, in chunks that are shared with the log.
    pub(crate) chunks: Vec<Bytes>,
    pub(crate) size: usize,
    /// The offset after the last batch.
    pub(crate) end: i64,
}

/// Parses the batches in a chunk.
pub(super) fn parse(chunk: &Bytes) -> impl Iterator<Item = RecordBatch<'_>> {
    let mut rest = &chunk[..];
    std::iter::from_fn(move || {
        let (batch, remaining) = RecordBatch::read_first(rest).ok()?;
        rest = remaining;
        Some(batch)
    })
}

impl Batches {
    /// Creates an empty log that starts at offset `start`.
    pub(super) fn new(start: i64, memory: &Arc<Budget>) -> Self {
        Self {
            index: VecDeque::new(),
            chunks: VecDeque::new(),
            start_offset: start,
            end_offset: start,
            end_position: 0,
            concatenated_until: 0,
            memory: Allocation::of(memory),
        }
    }

    /// Drops all batches. The log then starts at offset `start`.
    pub(super) fn reset(&mut self, start: i64) {
        (self.index, self.chunks) = (VecDeque::new(), VecDeque::new());
        (self.start_offset, self.end_offset, self.concatenated_until) =
            (start, start, self.end_position);
        self.update_usage();
    }

    /// The first offset that can be read.
    pub(super) fn start(&self) -> i64 {
        self.start_offset
    }

    /// The offset of the next record.
    pub(super) fn end(&self) -> i64 {
        self.end_offset
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// The total size of all batches, in bytes.
    pub(super) fn size(&self) -> usize {
        self.end_position - self.position(0)
    }

    /// The size in bytes of the batches in an offset range.
    pub(super) fn size_within(&self, offsets: Range<i64>) -> usize {
        let first = self.index_of(offsets.start);
        self.position(self.index_of(offsets.end).max(first)) - self.position(first)
    }

    /// Appends a batch.
    pub(super) fn push(&mut self, bytes: Bytes, header: &BatchHeader) {
        let is_large = bytes.len() >= LARGE_BATCH_BYTES;
        if is_large {
            self.concatenate_tail();
        }
        let position = self.end_position;
        self.end_offset = header.last_offset() + 1;
        self.end_position += bytes.len();
        self.index.push_back(IndexEntry { end_offset: self.end_offset, position });
        self.chunks.push_back(Chunk { position, bytes });
        if is_large || self.end_position - self.concatenated_until >= CHUNK_BYTES {
            self.concatenate_tail();
        }
        self.update_usage();
    }

    /// Updates the memory accounting, which includes deleted batches in the first chunk.
    fn update_usage(&mut self) {
        let bytes = self.end_position
            - self.chunks.front().map_or(self.end_position, |chunk| chunk.position);
        let chunks =
            self.chunks.capacity() * size_of::<Chunk>() + self.chunks.len() * CHUNK_OVERHEAD_BYTES;
        self.memory.set(bytes + chunks + self.index.capacity() * size_of::<IndexEntry>());
    }

    /// Concatenates the single-batch chunks at the end into one chunk, if there are at least two.
    pub(super) fn concatenate_tail(&mut self) {
        // The chunks to merge are the last few, so a scan touches less memory than a search.
        let last_concatenated =
            self.chunks.iter().rposition(|chunk| chunk.position < self.concatenated_until);
        let first = last_concatenated.map_or(0, |last| last + 1);
        self.concatenated_until = self.end_position;
        if self.chunks.len() - first < 2 {
            return;
        }
        let single_batches: Vec<_> = self.chunks.drain(first..).collect();
        let bytes: Vec<_> = single_batches.iter().map(|chunk| &*chunk.bytes).collect();
        self.chunks.push_back(Chunk {
            position: single_batches.first().map_or(0, |chunk| chunk.position),
            bytes: bytes.concat().into(),
        });
    }

    /// Replaces the batches of whole inactive segments. O(batches after those segments).
    pub(super) fn splice(&mut self, offsets: Range<i64>, mut new: Self) {
        if self.start_offset >= offsets.end {
            return;
        }
        new.advance_start_offset(self.start_offset);
        let entries = self.index_of(offsets.start)..self.index_of(offsets.end);
        let until = self.position(entries.end);
        let chunk_at = |position: usize| {
            self.chunks.partition_point(|it| it.position + it.bytes.len() <= position)
        };
        let chunks = chunk_at(self.position(entries.start))..chunk_at(until);
        let from = self.chunks.get(chunks.start).map_or(until, |chunk| chunk.position);
        let new_from = new.chunks.front().map_or(new.end_position, |chunk| chunk.position);
        let relocate_new = |position: usize| position - new_from + from;
        let shift_later = |position: usize| position - until + relocate_new(new.end_position);

        let mut index = Vec::from(mem::take(&mut self.index));
        index
            .iter_mut()
            .skip(entries.end)
            .for_each(|entry| entry.position = shift_later(entry.position));
        index.splice(
            entries,
            new.index.iter().map(|it| IndexEntry { position: relocate_new(it.position), ..*it }),
        );
        let mut all = Vec::from(mem::take(&mut self.chunks));
        all.iter_mut()
            .skip(chunks.end)
            .for_each(|chunk| chunk.position = shift_later(chunk.position));
        let moved =
            |it: &Chunk| Chunk { position: relocate_new(it.position), bytes: it.bytes.clone() };
        all.splice(chunks, new.chunks.iter().map(moved));
        (self.index, self.chunks) = (index.into(), all.into());
        (self.end_position, self.concatenated_until) =
            (shift_later(self.end_position), shift_later(self.concatenated_until));
        self.shrink();
    }

    /// The lowest start offset that retains at most `max_bytes`. The last batch is always retained.
    pub(super) fn start_for_size(&self, max_bytes: usize) -> i64 {
        let excess_batches =
            self.index.partition_point(|batch| self.end_position - batch.position > max_bytes);
        let dropped = excess_batches.min(self.len().saturating_sub(1));
        dropped.checked_sub(1).map_or(self.start_offset, |last| self.end_of(last))
    }

    /// The end offset of the last batch that is entirely below `offset`. If there is no such batch,
    /// returns the lower of the first batch's base offset and the log start offset.
    pub(super) fn end_below(&self, offset: i64) -> i64 {
        if let Some(last) = self.index_of(offset).checked_sub(1) {
            return self.end_of(last);
        }
        self.offsets_of(0).map_or(self.start_offset, |first| first.start.min(self.start_offset))
    }

    /// Drops the batches that have a record at or above `end`, which becomes the end offset.
    pub(super) fn truncate(&mut self, end: i64) {
        let kept = self.index_of(end);
        (self.end_offset, self.end_position) = (end, self.position(kept));
        self.concatenated_until = self.concatenated_until.min(self.end_position);
        self.index.truncate(kept);
        self.chunks
            .truncate(self.chunks.partition_point(|chunk| chunk.position < self.end_position));
        if let Some(mut last) = self.chunks.pop_back() {
            if last.position + last.bytes.len() > self.end_position {
                last.bytes =
                    Bytes::copy_from_slice(&last.bytes.slice(..self.end_position - last.position));
            }
            self.chunks.push_back(last);
        }
        self.shrink();
    }

    /// Advances the start offset to `start`, and drops the batches below it.
    pub(super) fn advance_start_offset(&mut self, start: i64) {
        if start <= self.start_offset {
            return;
        }
        self.start_offset = start;
        self.index.drain(..self.index_of(start));
        let position = self.position(0);
        while self
            .chunks
            .front()
            .is_some_and(|chunk| chunk.position + chunk.bytes.len() <= position)
        {
            self.chunks.pop_front();
        }
        if let Some(first) = self.chunks.front_mut() {
            let rest = first.bytes.slice(position - first.position..);
            if rest.len() < first.bytes.len() / 2 {
                (first.position, first.bytes) = (position, Bytes::copy_from_slice(&rest));
            }
        }
        self.shrink();
    }

    /// Frees the capacity of deleted batches.
    fn shrink(&mut self) {
        if self.index.capacity() / 4 > self.index.len() {
            self.index.shrink_to_fit();
        }
        if self.chunks.capacity() / 4 > self.chunks.len() {
            self.chunks.shrink_to_fit();
        }
        self.update_usage();
    }

    /// Reads the batches whose end offset is above `offset` and at most `until`, within
    /// `max_bytes`. With `min_one_batch` the first batch may exceed `max_bytes`.
    pub(super) fn read(
        &self,
        offset: i64,
        until: i64,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> LogSlice {
        let first = self.index_of(offset);
        let readable_end = self.index_of(until).max(first);
        let limit = self.position(first).saturating_add(max_bytes);
        let within_limit = if self.end_position <= limit {
            self.len()
        } else {
            self.index.partition_point(|batch| batch.position <= limit).saturating_sub(1)
        };
        let minimum = if min_one_batch { first + 1 } else { first };
        let end = within_limit.max(minimum).min(readable_end);
        // A reader keeps a chunk alive after the log has dropped it, so a slice that is less than
        // half of its chunk is copied.
        let copy_if_small = |(chunk, part): (&Chunk, Bytes)| {
            if part.len() < chunk.bytes.len() / 2 { Bytes::copy_from_slice(&part) } else { part }
        };
        LogSlice {
            chunks: self
                .chunks(self.position(first), self.position(end))
                .map(copy_if_small)
                .collect(),
            size: self.position(end) - self.position(first),
            end: if end > first { self.end_of(end - 1) } else { offset },
        }
    }

    /// The bytes of a batch.
    pub(super) fn get(&self, index: usize) -> Option<Bytes> {
        let entry = self.index.get(index)?;
        self.chunks(entry.position, self.position(index + 1)).next().map(|(_, batch)| batch)
    }

    /// The offsets of a batch.
    pub(super) fn offsets_of(&self, index: usize) -> Option<Range<i64>> {
        let base_offset = i64::from_be_bytes(batch_fields::BASE_OFFSET.get(&self.get(index)?));
        Some(base_offset..self.end_of(index))
    }

    /// The index of the batch that contains `offset`, or of the next batch if `offset` is in a gap.
    pub(super) fn index_of(&self, offset: i64) -> usize {
        self.index.partition_point(|batch| batch.end_offset <= offset)
    }

    /// The rest of the chunk from `skip` bytes after the start of the batch that contains `offset`.
    pub(super) fn chunk_at(&self, offset: i64, skip: u64) -> Option<Bytes> {
        let from = self.position(self.index_of(offset)) + usize::try_from(skip).ok()?;
        self.chunks(from, self.end_position).next().map(|(_, bytes)| bytes)
    }

    /// The byte position of a batch, or the end position if `index` is past the last batch.
    fn position(&self, index: usize) -> usize {
        self.index.get(index).map_or(self.end_position, |batch| batch.position)
    }

    /// The offset at which a batch ends.
    fn end_of(&self, index: usize) -> i64 {
        self.index.get(index).map_or(self.end_offset, |batch| batch.end_offset)
    }

    /// The bytes between two byte positions, as one slice per chunk, each paired with that chunk.
    fn chunks(&self, from: usize, until: usize) -> impl Iterator<Item = (&Chunk, Bytes)> {
        let first = self.chunks.partition_point(|chunk| chunk.position + chunk.bytes.len() <= from);
        let chunks = self.chunks.range(first..).take_while(move |it| it.position.max(from) < until);
        chunks.map(move |chunk| {
            let end = chunk.bytes.len().min(until - chunk.position);
            (chunk, chunk.bytes.slice(from.saturating_sub(chunk.position)..end))
        })
    }
}
