//! The log: v2 record batches in a single segment file, named by its base offset as in Kafka.
//!
//! The position of each batch is kept in memory, 40 bytes per batch. When a prefix is deleted, the
//! remaining batches are copied into a new file, which is renamed once it is complete.

use super::METADATA_LOG_DIR;
use super::disk::{self, ReadMode};
use super::recovery_point::RecoveryPoint;
use crate::torn_write::is_torn;
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{MetadataBatch, MetadataBatches, decode_log_batches};
use kafka_coordination::kraft::message::LogBatch;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// The size of a batch's offset and length fields.
const LOG_OVERHEAD: u64 = 12;

/// How many bytes after the last valid batch are examined. A batch has at most 8 MiB, so this
/// covers a corrupt batch and the next one.
const MAX_TAIL_SCAN_BYTES: u64 = 17 << 20;

/// The size of a disk's sector is a multiple of this.
const SECTOR_DIVISOR: u8 = 64;

/// How many bytes recovery writes again at a time.
const REWRITE_BYTES: u64 = 1 << 20;

/// The suffix of a file while it is written.
const TEMP_SUFFIX: &str = ".log.new";

/// The index entry of a batch in the file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchEntry {
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) epoch: i32,
    pub(crate) timestamp: Timestamp,
    position: u64,
}

impl BatchEntry {
    pub(crate) const fn end_offset(&self) -> i64 {
        self.last_offset.saturating_add(1)
    }
}

/// The log's file and its index of batches.
#[derive(Debug)]
pub(crate) struct Log {
    directory: PathBuf,
    file: File,
    recovery_point: RecoveryPoint,
    start_offset: i64,
    batches: Vec<BatchEntry>,
    /// The length of the batches in the file.
    size_bytes: u64,
}

impl Log {
    /// Whether the directory has a log segment.
    pub(super) fn exists(directory: &Path) -> io::Result<bool> {
        Ok(disk::names(directory)?.iter().any(|name| segment_offset(name).is_some()))
    }

    /// Reads the log of a data directory, if it has one, and changes no file. [`Self::repair`] must
    /// precede any write. `may_start_at` returns whether an offset is a valid log start offset. A
    /// batch with an epoch above `max_epoch` is invalid. `on_batch` gets each valid batch.
    ///
    /// # Errors
    /// The log starts at an invalid offset; the file has corruption other than a torn write; or a
    /// file cannot be read.
    pub(super) fn open(
        root: &Path,
        may_start_at: impl Fn(i64) -> bool,
        max_epoch: i32,
        on_batch: impl FnMut(&LogBatch) -> io::Result<()>,
    ) -> io::Result<Option<Self>> {
        let directory = &root.join(METADATA_LOG_DIR);
        let names = disk::names(directory)?;
        let segments = names.iter().filter_map(|name| segment_offset(name));
        let Some(start_offset) = segments.max() else { return Ok(None) };
        if !may_start_at(start_offset) {
            let reason = format!(
                "the last segment starts at {start_offset}, where no snapshot ends. Either files \
                 are lost, or Kafka has rolled this log and only Kafka can run on it. Keep this \
                 directory. If the other voters have a leader, let this node join the quorum with \
                 an empty directory, and remove its former self from the voters"
            );
            return Err(disk::corrupt_file_error(directory, reason));
        }
        let mut log = Self::create(root, start_offset)?;
        let length = log.file.metadata()?.len();
        log.read_index(length, max_epoch, on_batch)?;
        log.check_tail(length)?;
        Ok(Some(log))
    }

    /// Opens or creates a segment, without reading it.
    pub(super) fn create(root: &Path, start_offset: i64) -> io::Result<Self> {
        let (directory, recovery_point) = (root.join(METADATA_LOG_DIR), RecoveryPoint::new(root));
        let file = open_segment(&directory, start_offset)?;
        Ok(Self {
            directory,
            file,
            recovery_point,
            start_offset,
            batches: Vec::new(),
            size_bytes: 0,
        })
    }

    /// Removes what a crash has left, and makes all batches durable. Returns the number of bytes that
    /// it has truncated.
    pub(super) fn repair(&self) -> io::Result<u64> {
        for name in disk::names(&self.directory)? {
            // The live records of an older segment are in this one, or in a snapshot.
            let is_older = segment_offset(&name).is_some_and(|it| it < self.start_offset);
            if is_older || name.ends_with(TEMP_SUFFIX) {
                disk::remove(&self.directory.join(name))?;
            }
        }
        let truncated_bytes = self.file.metadata()?.len().saturating_sub(self.size_bytes);
        disk::set_len(&self.file, self.size_bytes)?;
        self.rewrite_unflushed()?;
        self.sync()?;
        self.recovery_point.store(self.end_offset())?;
        Ok(truncated_bytes)
    }

    /// A failed fsync leaves its bytes in the page cache, but no later one writes them to the disk,
    /// unless they are written again.
    fn rewrite_unflushed(&self) -> io::Result<()> {
        let mut position = self.position_of(self.recovery_point.read()?.unwrap_or(0));
        while position < self.size_bytes {
            let bytes = self.read_at(position, REWRITE_BYTES.min(self.size_bytes - position))?;
            disk::overwrite(&self.path(), position, &bytes)?;
            position += REWRITE_BYTES;
        }
        Ok(())
    }

    /// Indexes the file up to the first batch that is incomplete, invalid or out of sequence.
    fn read_index(
        &mut self,
        length: u64,
        max_epoch: i32,
        mut on_batch: impl FnMut(&LogBatch) -> io::Result<()>,
    ) -> io::Result<()> {
        while let Some(buffer) = self.read_next_batch(length)?.map(Bytes::from) {
            let Some(Ok(batch)) = MetadataBatches::new(&buffer).next() else { break };
            // The checksum covers neither the base offset nor the epoch.
            let epochs = self.batches.last().map_or(0, |last| last.epoch)..=max_epoch;
            if batch.base_offset != self.end_offset() || !epochs.contains(&batch.epoch) {
                break;
            }
            self.index_batch(&batch);
            for batch in decode_log_batches(&buffer) {
                on_batch(&batch.map_err(|error| disk::corrupt_file_error(&self.path(), error))?)?;
            }
        }
        Ok(())
    }

    /// Reads the batch after the indexed ones according to its length field, if it is complete.
    fn read_next_batch(&self, file_length: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(rest) = file_length.checked_sub(self.size_bytes + LOG_OVERHEAD) else {
            return Ok(None);
        };
        let prefix = self.read_at(self.size_bytes, LOG_OVERHEAD)?;
        let length = batch_length(&prefix).filter(|length| *length <= rest);
        length.map(|length| self.read_at(self.size_bytes, LOG_OVERHEAD + length)).transpose()
    }

    fn read_at(&self, position: u64, length: u64) -> io::Result<Vec<u8>> {
        let length = usize::try_from(length).map_err(io::Error::other)?;
        let read = match disk::read_at(&self.file, position, length, ReadMode::Blocking) {
            Ok(bytes) if bytes.len() < length => Err(io::ErrorKind::UnexpectedEof.into()),
            read => read,
        };
        read.map_err(|error| disk::with_path(&self.path())(error))
    }

    /// Checks that what follows the last valid batch is a torn write, or was not flushed and has
    /// reached the disk in part.
    fn check_tail(&self, file_length: u64) -> io::Result<()> {
        let length = MAX_TAIL_SCAN_BYTES.min(file_length - self.size_bytes);
        let (tail, end_offset) = (self.read_at(self.size_bytes, length)?, self.end_offset());
        let is_unflushed = self.recovery_point.read()?.is_some_and(|it| it <= end_offset);
        let is_partly_lost = is_unflushed && has_lost_sector(&tail, self.size_bytes, end_offset);
        if !is_partly_lost && !is_torn(&tail, end_offset) {
            let reason = format!(
                "damaged at byte {}, offset {end_offset}: the records from there on may be committed",
                self.size_bytes
            );
            return Err(disk::corrupt_file_error(&self.path(), reason));
        }
        Ok(())
    }

    fn index_batch(&mut self, batch: &MetadataBatch<'_>) {
        self.batches.push(BatchEntry {
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
            epoch: batch.epoch,
            timestamp: batch.append_timestamp,
            position: self.size_bytes,
        });
        self.size_bytes += batch.bytes.len() as u64;
    }

    #[cfg(test)]
    pub(crate) const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.batches.last().map_or(self.start_offset, BatchEntry::end_offset)
    }

    /// The batch that holds an offset.
    pub(crate) fn batch_at(&self, offset: i64) -> Option<&BatchEntry> {
        let index = self.batch_index(offset);
        self.batches.get(index).filter(|batch| batch.base_offset <= offset)
    }

    /// The batch that ends at an offset, exclusive.
    pub(crate) fn batch_before(&self, end_offset: i64) -> Option<&BatchEntry> {
        let index = self.batch_index(end_offset).checked_sub(1)?;
        self.batches.get(index).filter(|batch| batch.end_offset() == end_offset)
    }

    /// The index of the first batch that ends after an offset.
    fn batch_index(&self, offset: i64) -> usize {
        self.batches.partition_point(|batch| batch.last_offset < offset)
    }

    /// The position of the first batch that ends after an offset, or the end of the file.
    fn position_of(&self, offset: i64) -> u64 {
        self.batches.get(self.batch_index(offset)).map_or(self.size_bytes, |batch| batch.position)
    }

    fn end_position(&self, index: usize) -> u64 {
        self.batches.get(index + 1).map_or(self.size_bytes, |next| next.position)
    }

    /// Appends a batch, which is durable after [`flush`](Self::flush).
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut batches = MetadataBatches::new(bytes);
        let batch = match (batches.next(), batches.next()) {
            (Some(Ok(batch)), None) if batch.bytes.len() == bytes.len() => batch,
            _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "not one batch")),
        };
        if batch.base_offset != self.end_offset() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not the next batch"));
        }
        self.file.seek(SeekFrom::Start(self.size_bytes))?;
        disk::write_all(&self.file, [bytes]).map_err(disk::with_path(&self.path()))?;
        self.index_batch(&batch);
        Ok(())
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        self.sync()?;
        self.recovery_point.overwrite(self.end_offset())
    }

    fn sync(&self) -> io::Result<()> {
        disk::sync_file(&self.file, &self.path())
    }

    fn path(&self) -> PathBuf {
        segment_path(&self.directory, self.start_offset)
    }

    /// Reads whole batches, starting with the batch that contains `from`: up to `max_bytes`, but at
    /// least one.
    pub(crate) fn read(&self, from: i64, max_bytes: usize) -> io::Result<Bytes> {
        let first = self.batch_index(from);
        let Some(start) = self.batches.get(first).map(|batch| batch.position) else {
            return Ok(Bytes::new());
        };
        let limit = start.saturating_add(max_bytes as u64);
        let rest = self.batches.get(first + 1..).unwrap_or_default();
        // Count the batches that end within the limit. Each ends where the next one starts.
        let more = rest.partition_point(|batch| batch.position <= limit);
        let mut last = first + more;
        if last > first && self.end_position(last) > limit {
            last -= 1;
        }
        self.read_at(start, self.end_position(last) - start).map(Bytes::from)
    }

    /// Truncates the log to an offset, or to the start of the batch that contains it. Returns the
    /// new end offset.
    pub(crate) fn truncate(&mut self, end_offset: i64) -> io::Result<i64> {
        let kept = self.batch_index(end_offset);
        if let Some(first) = self.batches.get(kept) {
            self.size_bytes = first.position;
            self.batches.truncate(kept);
            disk::set_len(&self.file, self.size_bytes)?;
            self.sync()?;
            self.recovery_point.store(self.end_offset())?;
        }
        Ok(self.end_offset())
    }

    /// Empties the log and starts it at the end offset of a snapshot.
    pub(crate) fn truncate_fully_and_start_at(&mut self, start_offset: i64) -> io::Result<()> {
        self.replace_segment(start_offset, self.size_bytes)?;
        self.recovery_point.store(start_offset)
    }

    /// Deletes the records before `start_offset`, which must be a batch's base offset or the log
    /// end offset.
    pub(crate) fn delete_before(&mut self, start_offset: i64) -> io::Result<()> {
        self.replace_segment(start_offset, self.position_of(start_offset))
    }

    /// Continues in a new file, which has the batches from `position` on.
    fn replace_segment(&mut self, start_offset: i64, position: u64) -> io::Result<()> {
        disk::copy_tail(&self.path(), position, &segment_path(&self.directory, start_offset))?;
        disk::sync(&self.directory)?;
        self.file = open_segment(&self.directory, start_offset)?;
        self.size_bytes -= position;
        self.batches.retain(|batch| batch.position >= position);
        for batch in &mut self.batches {
            batch.position -= position;
        }
        let old = std::mem::replace(&mut self.start_offset, start_offset);
        self.delete_segment(old)
    }

    fn delete_segment(&self, old: i64) -> io::Result<()> {
        if old == self.start_offset {
            return Ok(());
        }
        disk::remove(&segment_path(&self.directory, old))?;
        disk::sync(&self.directory)
    }
}

/// Whether the first batch of `tail`, at this position of the file, reaches into a sector that has
/// lost its bytes. Zeros after that batch do not explain its damage, nor do those of its base offset.
fn has_lost_sector(tail: &[u8], position: u64, base_offset: i64) -> bool {
    let is_zeroed = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let to_boundary = position.next_multiple_of(SECTOR_DIVISOR.into()) - position;
    let (first, rest) = tail.split_at(tail.len().min(to_boundary.try_into().unwrap_or(0)));
    let size = LOG_OVERHEAD + batch_length(tail).unwrap_or(0);
    let starts = (to_boundary..size).step_by(SECTOR_DIVISOR.into());
    is_zeroed(first) && !base_offset.to_be_bytes().starts_with(first)
        || rest.chunks(SECTOR_DIVISOR.into()).zip(starts).any(|(sector, _)| is_zeroed(sector))
}

/// The length field of the batch with which these bytes start, unless it is cut or negative.
fn batch_length(bytes: &[u8]) -> Option<u64> {
    let field = bytes.get(size_of::<i64>()..)?.first_chunk()?;
    i32::from_be_bytes(*field).try_into().ok()
}

fn open_segment(directory: &Path, start_offset: i64) -> io::Result<File> {
    let path = segment_path(directory, start_offset);
    disk::open(&path, OpenOptions::new().create(true).truncate(false).read(true).write(true))
        .map_err(disk::with_path(&path))
}

fn segment_path(directory: &Path, start_offset: i64) -> PathBuf {
    directory.join(format!("{start_offset:020}.log"))
}

/// Parses the base offset from a segment's file name.
fn segment_offset(name: &str) -> Option<i64> {
    let offset = name.strip_suffix(".log")?.parse().ok().filter(|offset| *offset >= 0)?;
    (name == format!("{offset:020}.log")).then_some(offset)
}
