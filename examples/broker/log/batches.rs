//! The batches of a log in memory, in the order of their offsets, and an index of them.
//!
//! Readers get the bytes as they lie here, shared instead of copied. So that these come in few pieces however small the
//! batches are, those that were appended one by one are copied together once there are enough of them.

use crate::budget::{Budget, Part};
use bytes::Bytes;
use kafka_coordination::producer::BatchHeader;
use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

/// The bytes from which on batches are put together.
const PIECE: usize = 64 << 10;
/// What the allocations of a piece take beside its bytes.
const OVERHEAD: usize = 64;

/// Where a batch is, and what is asked of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// The offset behind its last record. Where it begins is in its bytes: compaction leaves gaps.
    end: i64,
    /// That of its records; `i64::MIN` if compaction has removed them.
    max_timestamp: i64,
    /// The bytes of all batches before it, of those too that are gone.
    at: usize,
}

/// Batches of one segment that follow one another, in one run of bytes.
#[derive(Debug)]
struct Piece {
    at: usize,
    /// That of all its batches, of those too that are gone.
    max_timestamp: i64,
    bytes: Bytes,
}

/// All batches.
#[derive(Debug)]
pub(super) struct Batches {
    index: VecDeque<Entry>,
    pieces: VecDeque<Piece>,
    start: i64,
    end: i64,
    end_at: usize,
    /// From here on the pieces are of one batch each.
    packed_until: usize,
    memory: Part,
}

/// Whole batches out of a log.
#[derive(Debug, Default)]
pub(super) struct Slice {
    pub(super) pieces: Vec<Bytes>,
    pub(super) size: usize,
    /// The offset behind the last batch.
    pub(super) end: i64,
    /// Whether there are more batches than the limit let through.
    pub(super) has_more: bool,
}

impl Batches {
    /// No batches; the log begins at this offset.
    pub(super) fn new(start: i64, memory: &Arc<Budget>) -> Self {
        Self {
            index: VecDeque::new(),
            pieces: VecDeque::new(),
            start,
            end: start,
            end_at: 0,
            packed_until: 0,
            memory: Part::of(memory),
        }
    }

    /// The offset from which on the log can be read.
    pub(super) fn start(&self) -> i64 {
        self.start
    }

    /// The offset of the next record.
    pub(super) fn end(&self) -> i64 {
        self.end
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// The bytes of all batches together.
    pub(super) fn size(&self) -> usize {
        self.end_at - self.at(0)
    }

    /// The bytes of the batches between two offsets.
    pub(super) fn size_within(&self, offsets: Range<i64>) -> usize {
        let first = self.first_from(offsets.start);
        self.at(self.first_from(offsets.end).max(first)) - self.at(first)
    }

    /// Appends a batch.
    pub(super) fn push(&mut self, bytes: Bytes, header: &BatchHeader) {
        if bytes.len() >= PIECE {
            self.end_piece();
        }
        let max_timestamp =
            if header.count > 0 { header.max_timestamp.as_millis() } else { i64::MIN };
        let at = self.end_at;
        self.end = header.last_offset() + 1;
        self.end_at += bytes.len();
        self.index.push_back(Entry { end: self.end, max_timestamp, at });
        self.pieces.push_back(Piece { at, max_timestamp, bytes });
        if self.end_at - self.packed_until >= PIECE {
            self.end_piece();
        }
        self.account();
    }

    /// Counts the memory that is held, which includes dropped batches in the first piece.
    fn account(&mut self) {
        let bytes = self.end_at - self.pieces.front().map_or(self.end_at, |piece| piece.at);
        let pieces = self.pieces.capacity() * size_of::<Piece>() + self.pieces.len() * OVERHEAD;
        self.memory.set(bytes + pieces + self.index.capacity() * size_of::<Entry>());
    }

    /// Copies the pieces that were not copied before into one, unless there is one only.
    pub(super) fn end_piece(&mut self) {
        let first = self.pieces.partition_point(|piece| piece.at < self.packed_until);
        self.packed_until = self.end_at;
        if self.pieces.len() - first < 2 {
            return;
        }
        let loose: Vec<_> = self.pieces.drain(first..).collect();
        let bytes: Vec<_> = loose.iter().map(|piece| &*piece.bytes).collect();
        self.pieces.push_back(Piece {
            at: loose.first().map_or(0, |piece| piece.at),
            max_timestamp: loose.iter().map(|piece| piece.max_timestamp).max().unwrap_or(i64::MIN),
            bytes: bytes.concat().into(),
        });
    }

    /// Replaces the batches of whole segments, other than the last one. O(batches behind them).
    pub(super) fn splice(&mut self, offsets: Range<i64>, mut new: Self) {
        if self.start >= offsets.end {
            return;
        }
        new.begin_at(self.start);
        let entries = self.first_from(offsets.start)..self.first_from(offsets.end);
        let until = self.at(entries.end);
        let piece_at = |at: usize| self.pieces.partition_point(|it| it.at + it.bytes.len() <= at);
        let pieces = piece_at(self.at(entries.start))..piece_at(until);
        let from = self.pieces.get(pieces.start).map_or(until, |piece| piece.at);
        let new_from = new.pieces.front().map_or(new.end_at, |piece| piece.at);
        let placed = |at: usize| at - new_from + from;
        let shifted = |at: usize| at - until + placed(new.end_at);

        let mut index = Vec::from(mem::take(&mut self.index));
        index.iter_mut().skip(entries.end).for_each(|entry| entry.at = shifted(entry.at));
        index.splice(entries, new.index.iter().map(|it| Entry { at: placed(it.at), ..*it }));
        let mut all = Vec::from(mem::take(&mut self.pieces));
        all.iter_mut().skip(pieces.end).for_each(|piece| piece.at = shifted(piece.at));
        let moved = |it: &Piece| Piece { at: placed(it.at), bytes: it.bytes.clone(), ..*it };
        all.splice(pieces, new.pieces.iter().map(moved));
        (self.index, self.pieces) = (index.into(), all.into());
        (self.end_at, self.packed_until) = (shifted(self.end_at), shifted(self.packed_until));
        self.release();
    }

    /// Drops the oldest batches while all have more bytes than that, and leaves one.
    pub(super) fn retain(&mut self, max: usize) {
        let mut start = self.start;
        let mut size = self.size();
        for number in 1..self.len() {
            if size <= max {
                break;
            }
            size = self.end_at - self.at(number);
            start = self.end_of(number - 1);
        }
        self.begin_at(start);
    }

    /// Drops what is below an offset, at which the log begins then.
    pub(super) fn begin_at(&mut self, start: i64) {
        if start <= self.start {
            return;
        }
        self.start = start;
        self.index.drain(..self.first_from(start));
        let at = self.at(0);
        while self.pieces.front().is_some_and(|piece| piece.at + piece.bytes.len() <= at) {
            self.pieces.pop_front();
        }
        if let Some(first) = self.pieces.front_mut() {
            let rest = first.bytes.slice(at - first.at..);
            if rest.len() < first.bytes.len() / 2 {
                (first.at, first.bytes) = (at, Bytes::copy_from_slice(&rest));
            }
        }
        self.release();
    }

    /// Frees the room of batches that are gone.
    fn release(&mut self) {
        if self.index.capacity() / 4 > self.index.len() {
            self.index.shrink_to_fit();
        }
        if self.pieces.capacity() / 4 > self.pieces.len() {
            self.pieces.shrink_to_fit();
        }
        self.account();
    }

    /// The batches from the one on that holds an offset, or follows it, as long as they are below another offset and within
    /// so many bytes. With `at_least_one` the first may have more.
    pub(super) fn read(
        &self,
        offset: i64,
        until: i64,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Slice {
        let first = self.first_from(offset);
        let readable = self.first_from(until).max(first);
        let limit = self.at(first).saturating_add(max_bytes);
        let within = if self.end_at <= limit {
            self.len()
        } else {
            self.index.partition_point(|batch| batch.at <= limit).saturating_sub(1)
        };
        let minimum = if at_least_one { first + 1 } else { first };
        let last = within.max(minimum).min(readable);
        // A reader keeps a piece alive after the log has dropped it, so a small part is copied.
        let own = |(piece, part): (&Piece, Bytes)| {
            if part.len() < piece.bytes.len() / 2 { Bytes::copy_from_slice(&part) } else { part }
        };
        Slice {
            pieces: self.pieces(self.at(first), self.at(last)).map(own).collect(),
            size: self.at(last) - self.at(first),
            end: if last > first { self.end_of(last - 1) } else { offset },
            has_more: last < readable,
        }
    }

    /// The bytes of a batch.
    pub(super) fn get(&self, number: usize) -> Option<Bytes> {
        let entry = self.index.get(number)?;
        self.pieces(entry.at, self.at(number + 1)).next().map(|(_, batch)| batch)
    }

    /// The number of the first batch that ends behind an offset.
    pub(super) fn first_from(&self, offset: i64) -> usize {
        self.index.partition_point(|batch| batch.end <= offset)
    }

    /// The batches with a record of this timestamp or a later one.
    pub(super) fn find_timestamp(&self, timestamp: i64) -> impl Iterator<Item = usize> {
        let pieces = self.pieces.iter().filter(move |piece| piece.max_timestamp >= timestamp);
        pieces.flat_map(|piece| self.numbers(piece)).filter(move |number| {
            self.index.get(*number).is_some_and(|batch| batch.max_timestamp >= timestamp)
        })
    }

    /// The largest timestamp of all records.
    pub(super) fn max_timestamp(&self) -> Option<i64> {
        // Of the first piece batches may be gone.
        let first = self.largest(self.numbers(self.pieces.front()?));
        let all = self.pieces.iter().skip(1).map(|piece| piece.max_timestamp).chain([first]);
        all.max().filter(|timestamp| *timestamp > i64::MIN)
    }

    /// The largest timestamp between two offsets; `i64::MIN` if there are no records. O(batches there).
    pub(super) fn max_timestamp_within(&self, offsets: Range<i64>) -> i64 {
        let first = self.first_from(offsets.start);
        self.largest(first..self.first_from(offsets.end).max(first))
    }

    fn largest(&self, numbers: Range<usize>) -> i64 {
        self.index.range(numbers).map(|batch| batch.max_timestamp).max().unwrap_or(i64::MIN)
    }

    /// The largest timestamp of the first batch from an offset on.
    pub(super) fn timestamp_at(&self, offset: i64) -> Option<i64> {
        self.index.get(self.first_from(offset)).map(|batch| batch.max_timestamp)
    }

    /// The numbers of the batches in a piece.
    fn numbers(&self, piece: &Piece) -> Range<usize> {
        let number = |at: usize| self.index.partition_point(|batch| batch.at < at);
        number(piece.at)..number(piece.at + piece.bytes.len())
    }

    /// Where a batch begins, or the last one ends.
    fn at(&self, number: usize) -> usize {
        self.index.get(number).map_or(self.end_at, |batch| batch.at)
    }

    /// The offset at which a batch ends.
    fn end_of(&self, number: usize) -> i64 {
        self.index.get(number).map_or(self.end, |batch| batch.end)
    }

    /// The bytes between two places, each part with its piece.
    fn pieces(&self, from: usize, until: usize) -> impl Iterator<Item = (&Piece, Bytes)> {
        let first = self.pieces.partition_point(|piece| piece.at + piece.bytes.len() <= from);
        let pieces = self.pieces.range(first..).take_while(move |it| it.at.max(from) < until);
        pieces.map(move |piece| {
            let last = piece.bytes.len().min(until - piece.at);
            (piece, piece.bytes.slice(from.saturating_sub(piece.at)..last))
        })
    }
}
