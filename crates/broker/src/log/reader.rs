//! Reading segments: for fetches, for timestamp searches, and batch by batch.
//!
//! A read that may wait for the disk uses a [view](Segments::view), and holds no lock. It starts
//! over if a truncation, the cleaner or retention has changed the files meanwhile.

use super::segments::Segments;
use super::{LocalLog, Log};
use crate::console::RateLimitedWarning;
use crate::records::Streams;
use crate::storage::disk::{self, ReadMode, corrupt_file_error, with_path};
use crate::sync::lock;
use crate::tasks::block;
use bytes::Bytes;
use kafka_coordination::log::{
    self, BatchSummary, Segment, SegmentError, SegmentFile, SegmentReader, TimestampAndOffset,
};
use kafka_coordination::producer::{RecordBatch, RecordBatchError};
use kafka_coordination::{ErrorCode, Timestamp};
use std::fmt::Display;
use std::fs::File;
use std::io;
use std::ops::{ControlFlow, Range};
use std::slice;
use std::sync::{Arc, Mutex};

/// How many bytes of empty batches a read passes at most. It may hold the lock of the log.
const MAX_EMPTY_BYTES: usize = 64 << 10;
/// How many bytes of a `.log` file are read at least: for a lookup, and to pass over all batches.
const LOOKUP_BYTES: usize = 8 << 10;
pub(super) const SEQUENTIAL_BYTES: usize = 256 << 10;
/// Where the system cannot tell, the page cache is assumed to have this much of the end of a log
/// that is being written.
const RECENT_BYTES: u64 = 4 << 20;
/// How often a read starts over before it fails.
const MAX_ATTEMPTS: usize = 16;

static READ_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// Reads the files of segments. It keeps the last file open, and its last bytes buffered.
pub(super) struct Reader<'a> {
    segments: &'a Segments,
    min_bytes: usize,
    can_block: bool,
    open: Option<((i64, SegmentFile), File)>,
    buffer: Vec<u8>,
    /// The file of `buffer`, and its position there.
    buffered: Option<((i64, SegmentFile), u64)>,
}

fn from_position(bytes: &[u8], start: u64, position: u64) -> Option<&[u8]> {
    bytes.get(usize::try_from(position.checked_sub(start)?).ok()?..)
}

impl SegmentReader for Reader<'_> {
    type Error = io::Error;

    fn read(&mut self, base: i64, file: SegmentFile, at: u64, len: usize) -> io::Result<&[u8]> {
        let tail = self.segments.tail(base, file);
        if let Some(tail) = tail.filter(|it| it.start <= at) {
            return Ok(from_position(&tail.bytes, tail.start, at).unwrap_or_default());
        }
        let buffered = self.buffered.filter(|(key, _)| *key == (base, file)).map(|it| it.1);
        let is_enough =
            |start: &u64| from_position(&self.buffer, *start, at).is_some_and(|it| it.len() >= len);
        if let Some(start) = buffered.filter(is_enough) {
            return Ok(from_position(&self.buffer, start, at).unwrap_or_default());
        }
        let len = if file == SegmentFile::Log { len.max(self.min_bytes) } else { len };
        let before_tail = tail.and_then(|it| usize::try_from(it.start - at).ok());
        self.buffer = self.read_file(base, file, at, len.min(before_tail.unwrap_or(len)))?;
        if let Some(tail) = tail.filter(|_| before_tail == Some(self.buffer.len())) {
            self.buffer.extend_from_slice(&tail.bytes);
        }
        self.buffered = Some(((base, file), at));
        Ok(&self.buffer)
    }
}

impl Reader<'_> {
    /// Makes reads fail with `WouldBlock` if they might wait for the disk.
    pub(super) const fn without_blocking(mut self) -> Self {
        self.can_block = false;
        self
    }

    fn read_file(
        &mut self,
        base: i64,
        file: SegmentFile,
        at: u64,
        len: usize,
    ) -> io::Result<Vec<u8>> {
        let (segments, key) = (self.segments, (base, file));
        let named = |error| with_path(&segments.path(base, file).unwrap_or_default())(error);
        let active = segments.open_file(base, file);
        let is_near_end = segments.active().is_some_and(|it| it.size_bytes <= at + RECENT_BYTES);
        let mode = match active {
            _ if self.can_block => ReadMode::Blocking,
            Some(_) if is_near_end => ReadMode::Recent,
            _ => ReadMode::Cached,
        };
        let handle = match (active, &mut self.open) {
            (Some(active), _) => &**active,
            (None, Some((open_key, open))) if *open_key == key => open,
            (None, open) => {
                let Some(path) = segments.path(base, file) else { return Ok(Vec::new()) };
                &open.insert((key, disk::open_for(&path, mode).map_err(named)?)).1
            }
        };
        disk::read_at(handle, at, len, mode).map_err(named)
    }

    /// The batch at a position of a `.log` file of `size` bytes. Its CRC is not verified.
    pub(super) fn batch_at(
        &mut self,
        base: i64,
        position: u64,
        size: u64,
    ) -> io::Result<Result<(BatchSummary, &[u8]), RecordBatchError>> {
        let available = usize::try_from(size - position).unwrap_or(usize::MAX);
        let header_bytes = available.min(BatchSummary::HEADER_BYTES);
        let header = self.read(base, SegmentFile::Log, position, header_bytes)?;
        let batch = match BatchSummary::read(header) {
            Ok(batch) => batch,
            Err(error) => return Ok(Err(error)),
        };
        let needed = batch.size_bytes as usize;
        let bytes = if needed > available {
            &[]
        } else {
            self.read(base, SegmentFile::Log, position, needed)?
        };
        let incomplete = RecordBatchError::Incomplete { needed, available };
        Ok(bytes.get(..needed).map(|bytes| (batch, bytes)).ok_or(incomplete))
    }
}

impl Segments {
    pub(super) const fn reader(&self, min_bytes: usize) -> Reader<'_> {
        let buffer = Vec::new();
        Reader { segments: self, min_bytes, can_block: true, open: None, buffer, buffered: None }
    }

    pub(super) const fn lookup_reader(&self) -> Reader<'_> {
        self.reader(LOOKUP_BYTES)
    }

    /// The error for damage in the `.log` file of a segment.
    pub(super) fn damage(&self, base: i64, position: u64, reason: impl Display) -> io::Error {
        let path = self.path(base, SegmentFile::Log).unwrap_or_default();
        corrupt_file_error(&path, format_args!("damaged at byte {position}: {reason}"))
    }

    /// A lookup starts at a position from the offset index, so the `.log` file may be intact. An
    /// operator who truncates it there would lose records.
    fn log_or_index_damage(&self, base: i64, position: u64, reason: impl Display) -> io::Error {
        let [log, index] = [SegmentFile::Log, SegmentFile::OffsetIndex]
            .map(|file| self.path(base, file).unwrap_or_default());
        let reason = format_args!(
            "at byte {position}: {reason}. Either this file is damaged, or {} is. Deleting the \
             index of a stopped broker is harmless: the next start verifies the segment, and \
             rebuilds the index or names the damage",
            index.display()
        );
        corrupt_file_error(&log, reason)
    }

    /// The error for `bytes` that start with an intact message of the format 0 or 1. Only the CRC
    /// tells such a message from a batch whose magic byte is damaged.
    fn old_format_error(&self, bytes: &[u8]) -> Option<io::Error> {
        let Err(RecordBatchError::Magic { magic }) = RecordBatch::read_first(bytes) else {
            return None;
        };
        let message = BatchSummary::read(bytes).ok()?;
        message.check_checksum(bytes).ok()?;
        let offset = message.last_offset;
        let path = self.path(self.containing(offset)?.base_offset, SegmentFile::Log);
        let reason = format_args!(
            "offset {offset} has a message of the old format {magic}, which this broker cannot decode"
        );
        Some(corrupt_file_error(&path.unwrap_or_default(), reason))
    }

    /// Names the file in an error of a lookup.
    pub(super) fn io_error(&self, error: SegmentError<io::Error>) -> io::Error {
        match error {
            SegmentError::Storage(error) => error,
            SegmentError::Batch { base_offset, position, error } => {
                self.log_or_index_damage(base_offset, position, error)
            }
            SegmentError::Corrupt { base_offset, file: SegmentFile::Log, position } => {
                self.log_or_index_damage(base_offset, position, "the expected batch is not there")
            }
            SegmentError::Codec { base_offset, position, message } => {
                self.damage(base_offset, position, message)
            }
            SegmentError::Corrupt { base_offset, file, .. } => {
                corrupt_file_error(&self.path(base_offset, file).unwrap_or_default(), error)
            }
            error => io::Error::other(error),
        }
    }

    /// Where the batches from `offset` on begin: a segment's index, and a position in it.
    fn locate(&self, offset: i64) -> io::Result<(usize, u64)> {
        let index = self.list().partition_point(|it| it.next_offset() <= offset);
        if self.list().get(index).is_none_or(|it| offset <= it.base_offset) {
            return Ok((index, 0));
        }
        let found = log::find_offset(self.list(), offset, &mut self.lookup_reader());
        let found = found.map_err(|error| self.io_error(error))?;
        Ok(found.map_or_else(|| (self.list().len(), 0), |it| (it.segment, it.position)))
    }

    /// The size of the batches from `offset` on.
    pub(super) fn bytes_from(&self, offset: i64) -> io::Result<u64> {
        let (index, position) = self.locate(offset)?;
        Ok(self.list().iter().skip(index).map(|it| it.size_bytes).sum::<u64>() - position)
    }

    /// Passes the batches from `offset` on to `each`, until it breaks. An `InvalidData` error of
    /// `each` gets the name of the file and the position.
    pub(super) fn for_each_batch(
        &self,
        offset: i64,
        mut each: impl FnMut(&BatchSummary, &[u8]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let (index, mut position) = self.locate(offset)?;
        let mut reader = self.reader(SEQUENTIAL_BYTES);
        for segment in self.list().iter().skip(index) {
            let (base, mut next_offset) = (segment.base_offset, segment.base_offset);
            while position < segment.size_bytes {
                let (batch, bytes) = reader
                    .batch_at(base, position, segment.size_bytes)?
                    .map_err(|error| self.damage(base, position, error))?;
                self.check_order(segment, position, &batch, &mut next_offset)?;
                match each(&batch, bytes) {
                    Ok(ControlFlow::Continue(())) => position += u64::from(batch.size_bytes),
                    Ok(ControlFlow::Break(())) => return Ok(()),
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                        let damage = || self.damage(base, position, error);
                        return Err(self.old_format_error(bytes).unwrap_or_else(damage));
                    }
                    Err(error) => return Err(error),
                }
            }
            position = 0;
        }
        Ok(())
    }

    /// No CRC covers the offset of a batch, and a reader would skip records after one that is too
    /// high.
    fn check_order(
        &self,
        segment: &Segment,
        position: u64,
        batch: &BatchSummary,
        next_offset: &mut i64,
    ) -> io::Result<()> {
        let first = batch.base_offset.unwrap_or(batch.last_offset);
        if first < *next_offset || batch.last_offset >= segment.next_offset() {
            let reason = format_args!("a batch at offset {first} is out of order");
            return Err(self.damage(segment.base_offset, position, reason));
        }
        *next_offset = batch.last_offset + 1;
        Ok(())
    }

    /// kafka-go does not get past a response with only empty batches, so the read of a required batch
    /// goes on to one with records, also beyond the limit or the segment.
    fn read(
        &self,
        mut offsets: Range<i64>,
        max_bytes: usize,
        min_one_batch: bool,
        can_block: bool,
    ) -> io::Result<Bytes> {
        let mut empty = Vec::new();
        loop {
            let bytes = self.read_segment(offsets.clone(), max_bytes, min_one_batch, can_block)?;
            let may_go_on = min_one_batch && empty.len() + bytes.len() <= MAX_EMPTY_BYTES;
            match end_of_empty_batches(&bytes).filter(|end| may_go_on && *end < offsets.end) {
                Some(end) => offsets.start = end,
                None if empty.is_empty() => return Ok(bytes),
                None => return Ok([&empty, &*bytes].concat().into()),
            }
            empty.extend_from_slice(&bytes);
        }
    }

    fn read_segment(
        &self,
        offsets: Range<i64>,
        max_bytes: usize,
        min_one_batch: bool,
        can_block: bool,
    ) -> io::Result<Bytes> {
        let reader = &mut Reader { can_block, ..self.lookup_reader() };
        let mut find = |segments, offset| {
            log::find_offset(segments, offset, reader).map_err(|error| self.io_error(error))
        };
        let first = find(self.list(), offsets.start)?.filter(|it| {
            it.batch.last_offset < offsets.end
                && (min_one_batch || it.batch.size_bytes as usize <= max_bytes)
        });
        let Some((first, segment)) = first.and_then(|it| Some((it, self.list().get(it.segment)?)))
        else {
            return Ok(Bytes::new());
        };
        let is_partial = offsets.end < segment.next_offset();
        let beyond = if is_partial { find(slice::from_ref(segment), offsets.end)? } else { None };
        let end = beyond.map_or(segment.size_bytes, |it| it.position);
        let len = usize::try_from(end.saturating_sub(first.position)).unwrap_or(usize::MAX);
        let len = len.min(max_bytes).max(first.batch.size_bytes as usize);
        let (base, at) = (segment.base_offset, first.position);
        let mut bytes = if len > LOOKUP_BYTES && self.tail(base, SegmentFile::Log).is_none() {
            reader.read_file(base, SegmentFile::Log, at, len)?
        } else {
            let bytes = reader.read(base, SegmentFile::Log, at, len)?;
            bytes.get(..len).unwrap_or(bytes).to_vec()
        };
        let (mut whole, mut next_offset) = (0, base);
        while let Ok(batch) = BatchSummary::read(bytes.split_at(whole).1)
            && batch.size_bytes as usize <= bytes.len() - whole
        {
            self.check_order(segment, at + whole as u64, &batch, &mut next_offset)?;
            whole += batch.size_bytes as usize;
        }
        if whole == 0 {
            return Err(self.damage(base, at, "the file is shorter than its segment"));
        }
        bytes.truncate(whole);
        Ok(bytes.into_boxed_slice().into())
    }
}

/// The offset after these whole batches, if there are some, and all are only headers.
fn end_of_empty_batches(bytes: &[u8]) -> Option<i64> {
    let mut end = None;
    for header in bytes.chunks(BatchSummary::HEADER_BYTES) {
        let batch = BatchSummary::read(header).ok()?;
        let is_empty = batch.base_offset.is_some() && batch.size_bytes as usize == header.len();
        end = Some(is_empty.then_some(batch.last_offset + 1)?);
    }
    end
}

impl LocalLog {
    /// The segments, unless their files have other names because a rename has failed.
    pub(super) fn readable(&self) -> io::Result<&Segments> {
        self.check_open()?;
        if self.files.as_ref().is_some_and(|files| files.is_swapping) {
            return Err(io::Error::other("a compacted segment is not in place yet"));
        }
        Ok(&self.segments)
    }
}

impl Log {
    /// Reads whole batches of one segment, from the batch that contains `offsets.start` to the last
    /// batch that ends within `offsets`. With `min_one_batch` the first batch with records may exceed
    /// `max_bytes`, or be in a later segment. Fails with `WouldBlock` if it might wait for the disk: use [`read_blocking`].
    pub(crate) fn read(
        &self,
        offsets: Range<i64>,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> io::Result<Bytes> {
        self.local.readable()?.read(offsets, max_bytes, min_one_batch, false)
    }

    /// The error for a batch that cannot be used.
    pub(super) fn corruption_error_at(&self, offset: i64, reason: impl Display) -> io::Error {
        let segments = &self.local.segments;
        let base = segments.containing(offset).map_or(0, |it| it.base_offset);
        let path = segments.path(base, SegmentFile::Log).unwrap_or_default();
        corrupt_file_error(&path, format_args!("damaged at offset {offset}: {reason}"))
    }

    /// The error for the batch at `offset`, with which `bytes` start, if it cannot be replayed.
    pub(crate) fn replay_error(
        &self,
        offset: i64,
        bytes: &[u8],
        reason: impl Display,
    ) -> io::Error {
        let old_format = self.local.segments.old_format_error(bytes);
        old_format.unwrap_or_else(|| self.corruption_error_at(offset, reason))
    }

    /// Logs the error of a read, and returns the code for the client.
    pub(crate) fn read_error(error: &io::Error) -> ErrorCode {
        if error.kind() == io::ErrorKind::NotConnected {
            return ErrorCode::NotLeaderOrFollower;
        }
        READ_WARNING.warn(format_args!("records cannot be read: {error}"));
        match error.kind() {
            // Damage lasts, and Java's consumer would retry the other code in silence.
            io::ErrorKind::InvalidData => ErrorCode::CorruptMessage,
            _ => ErrorCode::KafkaStorageError,
        }
    }
}

/// Calls `read` with the segments that overlap `offsets`, and with the log start offset.
pub(super) fn read_unlocked<T>(
    log: &Mutex<Log>,
    offsets: &Range<i64>,
    read: impl Fn(&Segments, i64) -> io::Result<T>,
) -> io::Result<T> {
    for _ in 0..MAX_ATTEMPTS {
        let locked = lock(log);
        let (view, start) =
            (locked.local.readable()?.view(offsets.clone()), locked.state.start_offset());
        drop(locked);
        let result = block(|| read(&view, start));
        let current = &lock(log).local.segments;
        let has_lost_file = result.is_err() && current.first_base() > view.first_base();
        if current.generation == view.generation && !has_lost_file {
            return result;
        }
    }
    Err(io::Error::other("the segments keep changing"))
}

/// Like [`Log::read`], but waits for the disk. Meanwhile it holds no lock and no async worker.
pub(crate) fn read_blocking(
    log: &Mutex<Log>,
    offsets: Range<i64>,
    max_bytes: usize,
    min_one_batch: bool,
) -> io::Result<Bytes> {
    read_unlocked(log, &offsets, |view, _| {
        view.read(offsets.clone(), max_bytes, min_one_batch, true)
    })
}

/// Finds the first record with this timestamp or a later one, or with `None` the first of the
/// records with the largest timestamp. Meanwhile it holds no lock and no async worker.
pub(crate) fn find_timestamp(
    log: &Mutex<Log>,
    timestamp: Option<Timestamp>,
) -> Result<Option<TimestampAndOffset>, ErrorCode> {
    let resources = Arc::clone(&lock(log).local.resources);
    let memory = Some(&*resources.codec_memory);
    let codec = Streams { limit: resources.decompression_bytes, memory, batch_bytes: 0 };
    let found = read_unlocked(log, &(0..i64::MAX), |view, start| {
        let (segments, reader) = (view.list(), &mut view.lookup_reader());
        let found = match timestamp {
            Some(at_least) => log::find_timestamp(segments, start, at_least, reader, Some(&codec)),
            None => log::find_max_timestamp(segments, start, reader, Some(&codec)),
        };
        match found {
            Err(error) if error.code() == ErrorCode::KafkaStorageError => Err(view.io_error(error)),
            found => Ok(found.map_err(|error| error.code())),
        }
    });
    found.map_err(|error| Log::read_error(&error))?
}
