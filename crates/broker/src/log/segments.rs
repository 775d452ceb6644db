//! The segments of a log, and where the bytes of their batches and indexes are.
//!
//! The end of a file may be in memory, as a [`Tail`]. On disk these are the newest entries of the
//! active segment's indexes. Without a folder the tails are the whole files.

use super::files::{Files, extension, file_path};
use crate::memory::budget::{Allocation, Budget};
use crate::storage::Priority;
use crate::storage::disk::{self, with_path};
use kafka_coordination::Timestamp;
use kafka_coordination::log::{BatchSummary, LogConfig, Segment, SegmentFile};
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const INDEXES: [SegmentFile; 2] = [SegmentFile::OffsetIndex, SegmentFile::TimeIndex];
const FILES: [SegmentFile; 3] =
    [SegmentFile::Log, SegmentFile::OffsetIndex, SegmentFile::TimeIndex];

/// Index entries are written in blocks of this size. The last block stays in memory, so that a read
/// near the end of the log needs no index file.
const INDEX_BLOCK_BYTES: usize = 256 * Segment::OFFSET_ENTRY_BYTES;

/// The bytes of a file from `start` on.
#[derive(Clone, Debug, Default)]
pub(super) struct Tail {
    pub(super) start: u64,
    pub(super) bytes: Vec<u8>,
    /// How many of `bytes` are in the file too.
    written: usize,
}

/// A segment that is built in memory: by a scan, or by the cleaner.
#[derive(Debug)]
pub(super) struct NewSegment {
    pub(super) segment: Segment,
    /// The batches that are not in a file.
    pub(super) batches: Vec<u8>,
    pub(super) offset_index: Vec<u8>,
    pub(super) time_index: Vec<u8>,
}

impl NewSegment {
    pub(super) const fn new(base: i64, now: Timestamp) -> Self {
        let segment = Segment::new(base, now);
        Self { segment, batches: Vec::new(), offset_index: Vec::new(), time_index: Vec::new() }
    }

    pub(super) fn index(&mut self, batch: &BatchSummary, config: &LogConfig) {
        let entries = self.segment.append(batch, config, self.segment.modified);
        self.offset_index.extend(entries.offset.iter().flatten());
        self.time_index.extend(entries.time.iter().flatten());
    }

    pub(super) fn close(&mut self, modified: Timestamp) {
        self.time_index.extend(self.segment.close().iter().flatten());
        self.segment.modified = modified;
    }
}

/// The segments of a log.
#[derive(Debug, Default)]
pub(super) struct Segments {
    /// Ascending. The last is the active segment.
    list: Vec<Segment>,
    size_bytes: u64,
    folder: Option<Arc<Path>>,
    /// A [view](Self::view) shares these, and an append meanwhile copies the one that it changes.
    tails: HashMap<(i64, SegmentFile), Arc<Tail>>,
    tail_bytes: usize,
    /// The active `.log` file, and its share of the limit on open files.
    active_file: Option<(Arc<File>, Allocation)>,
    /// Until a log is recovered, the segments whose `.log` file has another extension, with that.
    pub(super) unrenamed: Vec<(i64, &'static str)>,
    /// The segments whose [rebuilt indexes](super::indexes) are only in memory.
    pub(super) rebuilt: BTreeSet<i64>,
    /// Counts the truncations and compactions, which move batches to other positions.
    pub(super) generation: u64,
}

impl Segments {
    pub(super) fn new(folder: Option<&Path>) -> Self {
        Self { folder: folder.map(Arc::from), ..Self::default() }
    }

    /// A copy of the segments that overlap `offsets`, to be read without the log's lock.
    pub(super) fn view(&self, offsets: Range<i64>) -> Self {
        let from = self.containing(offsets.start).map_or(i64::MIN, |it| it.base_offset);
        let list = self.within(from..offsets.end).to_vec();
        let keys = list.iter().flat_map(|it| FILES.map(|file| (it.base_offset, file)));
        let tails = keys.filter_map(|key| Some((key, Arc::clone(self.tails.get(&key)?)))).collect();
        let (folder, generation) = (self.folder.clone(), self.generation);
        Self { list, folder, tails, generation, ..Self::default() }
    }

    pub(super) fn list(&self) -> &[Segment] {
        &self.list
    }

    /// The segments whose base offsets are in `offsets`.
    pub(super) fn within(&self, offsets: Range<i64>) -> &[Segment] {
        self.list.get(self.indexes(offsets)).unwrap_or_default()
    }

    fn indexes(&self, offsets: Range<i64>) -> Range<usize> {
        let index = |offset| self.list.partition_point(|it| it.base_offset < offset);
        index(offsets.start)..index(offsets.end.max(offsets.start))
    }

    pub(super) fn containing(&self, offset: i64) -> Option<&Segment> {
        self.list.get(self.list.partition_point(|it| it.base_offset <= offset).checked_sub(1)?)
    }

    pub(super) fn active(&self) -> Option<&Segment> {
        self.list.last()
    }

    pub(super) fn active_base(&self) -> i64 {
        self.active().map_or(0, |it| it.base_offset)
    }

    pub(super) fn first_base(&self) -> i64 {
        self.list.first().map_or(0, |it| it.base_offset)
    }

    pub(super) const fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub(super) const fn memory_bytes(&self) -> usize {
        self.tail_bytes + self.list.len() * (size_of::<Segment>() + 2 * size_of::<Tail>())
    }

    /// The path of a segment's file; `None` in memory.
    pub(super) fn path(&self, base: i64, file: SegmentFile) -> Option<PathBuf> {
        let unrenamed = self.unrenamed.iter().find(|it| (it.0, SegmentFile::Log) == (base, file));
        let extension = unrenamed.map_or_else(|| extension(file), |it| it.1);
        Some(file_path(self.folder.as_deref()?, base, extension))
    }

    pub(super) fn tail(&self, base: i64, file: SegmentFile) -> Option<&Tail> {
        self.tails.get(&(base, file)).map(AsRef::as_ref)
    }

    pub(super) fn open_file(&self, base: i64, file: SegmentFile) -> Option<&Arc<File>> {
        let is_active = file == SegmentFile::Log && base == self.active_base();
        self.active_file.as_ref().filter(|_| is_active).map(|(file, _)| file)
    }

    /// Adds a segment whose files are complete.
    pub(super) fn insert(&mut self, segment: Segment) {
        let index = self.list.partition_point(|it| it.base_offset < segment.base_offset);
        if index == self.list.len() {
            self.active_file = None;
        }
        self.size_bytes += segment.size_bytes;
        self.list.insert(index, segment);
    }

    /// Adds a segment, and keeps its bytes as tails.
    pub(super) fn insert_in_memory(&mut self, new: NewSegment) {
        let base = new.segment.base_offset;
        for (file, mut bytes) in
            FILES.into_iter().zip([new.batches, new.offset_index, new.time_index])
        {
            bytes.shrink_to_fit();
            if !bytes.is_empty() {
                self.change_tail(base, file, 0, |tail| tail.bytes = bytes);
            }
        }
        self.insert(new.segment);
    }

    /// Removes the segments whose base offsets are in `offsets`, and returns those base offsets.
    pub(super) fn remove(&mut self, offsets: Range<i64>) -> Vec<i64> {
        let indexes = self.indexes(offsets);
        if indexes.end == self.list.len() {
            self.active_file = None;
        }
        let removed: Vec<_> = self.list.drain(indexes).collect();
        for segment in &removed {
            self.size_bytes -= segment.size_bytes;
            self.rebuilt.remove(&segment.base_offset);
            for file in FILES {
                self.take_tail(segment.base_offset, file);
            }
        }
        removed.iter().map(|it| it.base_offset).collect()
    }

    pub(super) fn clear(&mut self) {
        *self = Self { generation: self.generation + 1, ..Self::default() };
    }

    pub(super) fn take_tail(&mut self, base: i64, file: SegmentFile) -> Vec<u8> {
        let Some(tail) = self.tails.remove(&(base, file)) else { return Vec::new() };
        self.tail_bytes -= tail.bytes.capacity();
        Arc::unwrap_or_clone(tail).bytes
    }

    /// Changes the tail of a file, which has `len` bytes if it has no tail yet.
    fn change_tail<T>(
        &mut self,
        base: i64,
        file: SegmentFile,
        len: u64,
        change: impl FnOnce(&mut Tail) -> T,
    ) -> T {
        let new = || Arc::new(Tail { start: len, ..Tail::default() });
        let tail = self.tails.entry((base, file)).or_insert_with(new);
        self.tail_bytes -= tail.bytes.capacity();
        let result = change(Arc::make_mut(tail));
        self.tail_bytes += tail.bytes.capacity();
        result
    }

    /// Appends to a file of `before`, which is the active segment without these bytes.
    fn extend(&mut self, before: &Segment, file: SegmentFile, bytes: &[u8]) {
        self.change_tail(before.base_offset, file, file_len(before, file), |tail| {
            // Doubling would leave half of the memory for records unused.
            if tail.bytes.capacity() - tail.bytes.len() < bytes.len() {
                tail.bytes.reserve_exact(bytes.len() + tail.bytes.len() / 16);
            }
            tail.bytes.extend_from_slice(bytes);
        });
    }

    /// Writes a batch to the end of the active `.log` file. The file stays open if `open_files` has
    /// room. On error nothing is appended.
    pub(super) fn write(&mut self, parts: [&[u8]; 2], open_files: &Arc<Budget>) -> io::Result<()> {
        let Some(active) = self.active().cloned() else { return Ok(()) };
        let Some(folder) = &self.folder else {
            for part in parts {
                self.extend(&active, SegmentFile::Log, part);
            }
            return Ok(());
        };
        let path = || file_path(folder, active.base_offset, extension(SegmentFile::Log));
        let named = |error| with_path(&path())(error);
        let (file, share) = if let Some(open) = self.active_file.take() {
            open
        } else {
            let mut share = Allocation::of(open_files);
            share.set(1);
            (disk::open_at_end(&path(), active.size_bytes).map_err(named)?.into(), share)
        };
        disk::append_to(&file, active.size_bytes, parts).map_err(named)?;
        self.active_file = Some((file, share)).filter(|_| open_files.used() <= open_files.max());
        Ok(())
    }

    /// Removes the batch that was just [written](Self::write). It needs no further file descriptor if
    /// the file is open. After an error, the next write removes the batch.
    pub(super) fn undo_write(&mut self) -> io::Result<()> {
        let path = self.path(self.active_base(), SegmentFile::Log);
        match (self.active_file.take(), self.active().zip(path)) {
            (Some((file, _)), Some((active, path))) => {
                disk::set_len(&file, active.size_bytes).map_err(with_path(&path))
            }
            _ => self.cut_partial_write(),
        }
    }

    /// Removes what an append has left in the active `.log` file if its rollback has failed too. The
    /// next [write](Self::write) to that file would do the same.
    pub(super) fn cut_partial_write(&self) -> io::Result<()> {
        let path = self.path(self.active_base(), SegmentFile::Log);
        let Some((active, path)) = self.active().zip(path) else { return Ok(()) };
        disk::open_at_end(&path, active.size_bytes).map(drop).map_err(with_path(&path))
    }

    /// Adds the batch that was just written to the active segment and its indexes.
    pub(super) fn index(&mut self, batch: &BatchSummary, config: &LogConfig, now: Timestamp) {
        let Some(active) = self.list.last_mut() else { return };
        let (before, entries) = (active.clone(), active.append(batch, config, now));
        self.size_bytes += u64::from(batch.size_bytes);
        if let Some(entry) = entries.offset {
            self.extend(&before, SegmentFile::OffsetIndex, &entry);
        }
        if let Some(entry) = entries.time {
            self.extend(&before, SegmentFile::TimeIndex, &entry);
        }
    }

    /// Adds the closing entry to the active segment's time index.
    pub(super) fn close_time_index(&mut self) {
        let Some(active) = self.list.last_mut() else { return };
        if let (before, Some(entry)) = (active.clone(), active.close()) {
            self.extend(&before, SegmentFile::TimeIndex, &entry);
        }
    }

    pub(super) fn has_full_index_block(&self) -> bool {
        let tail = self.tail(self.active_base(), SegmentFile::OffsetIndex);
        tail.is_some_and(|it| it.bytes.len() - it.written >= INDEX_BLOCK_BYTES)
    }

    /// Writes the index entries of the active segment that are only in memory.
    pub(super) fn write_entries(&mut self, files: &Files, priority: Priority) -> io::Result<()> {
        let base = self.active_base();
        for file in INDEXES {
            let Some(tail) = self.tail(base, file).filter(|it| it.written < it.bytes.len()) else {
                continue;
            };
            let (path, len) = (files.path(base, extension(file)), tail.start + tail.written as u64);
            let entries = tail.bytes.split_at(tail.written).1;
            files.write(priority, entries.len(), || disk::append(&path, len, entries))?;
            self.change_tail(base, file, 0, |tail| {
                tail.start +=
                    tail.bytes.drain(..tail.bytes.len().saturating_sub(INDEX_BLOCK_BYTES)).len()
                        as u64;
                tail.written = tail.bytes.len();
            });
        }
        Ok(())
    }

    pub(super) fn has_unwritten_entries(&self) -> bool {
        let mut tails = INDEXES.into_iter().filter_map(|file| self.tail(self.active_base(), file));
        tails.any(|it| it.written < it.bytes.len())
    }

    pub(super) fn close_active_file(&mut self) {
        self.active_file = None;
    }

    /// Writes the active segment's index entries, frees their memory, and closes its file.
    pub(super) fn release_active(&mut self, files: &Files, priority: Priority) -> io::Result<()> {
        self.close_active_file();
        self.write_entries(files, priority)?;
        for file in INDEXES {
            self.take_tail(self.active_base(), file);
        }
        Ok(())
    }

    /// Replaces the active segment with a prefix of it. Returns the lengths of its files.
    pub(super) fn truncate_active(&mut self, truncated: Segment) -> [(SegmentFile, u64); 3] {
        let base = truncated.base_offset;
        let lengths = FILES.map(|file| {
            let len = file_len(&truncated, file);
            if self.tail(base, file).is_none() {
                return (file, len);
            }
            self.change_tail(base, file, len, |tail| {
                tail.start = tail.start.min(len);
                tail.bytes.truncate(usize::try_from(len - tail.start).unwrap_or(usize::MAX));
                tail.written = tail.written.min(tail.bytes.len());
                (file, tail.start + tail.written as u64)
            })
        });
        self.size_bytes -= self.list.pop().map_or(0, |it| it.size_bytes);
        self.insert(truncated);
        lengths
    }
}

pub(super) const fn file_len(segment: &Segment, file: SegmentFile) -> u64 {
    match file {
        SegmentFile::Log => segment.size_bytes,
        SegmentFile::OffsetIndex => {
            segment.offset_entries as u64 * Segment::OFFSET_ENTRY_BYTES as u64
        }
        SegmentFile::TimeIndex => segment.time_entries as u64 * Segment::TIME_ENTRY_BYTES as u64,
    }
}
