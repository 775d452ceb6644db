//! The log: v2 record batches in a single segment file, named by its base offset as in Kafka.
//!
//! The position of each batch is kept in memory, 40 bytes per batch. When a prefix is deleted, the
//! remaining batches are copied into a new file, which is renamed once it is complete.

use super::files;
use crate::torn_write::is_torn;
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{MetadataBatch, MetadataBatches};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// The size of a batch's offset and length fields.
const LOG_OVERHEAD: usize = 12;

/// How many bytes after the last valid batch are examined. A batch has at most 8 MiB, so this
/// covers a corrupt batch and the next one.
const MAX_TAIL_SCAN_BYTES: u64 = 17 << 20;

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
    start_offset: i64,
    batches: Vec<BatchEntry>,
    /// The length of the file.
    size_bytes: u64,
}

impl Log {
    /// Whether the directory has a log segment.
    pub(super) fn exists(directory: &Path) -> io::Result<bool> {
        Ok(files::names(directory)?.iter().any(|name| segment_offset(name).is_some()))
    }

    /// Opens or creates the log, and truncates an incomplete batch at its end. Also returns the
    /// number of truncated bytes. `may_start_at` returns whether an offset is a valid log start
    /// offset. A batch with an epoch above `max_epoch` is invalid.
    ///
    /// # Errors
    /// The log starts at an invalid offset; the file has corruption other than a torn write; or a
    /// file cannot be read.
    pub(super) fn open(
        directory: &Path,
        may_start_at: impl Fn(i64) -> bool,
        max_epoch: i32,
    ) -> io::Result<(Self, u64)> {
        let names = files::names(directory)?;
        for name in names.iter().filter(|name| name.ends_with(TEMP_SUFFIX)) {
            files::remove(&directory.join(name))?;
        }
        let mut segments: Vec<_> = names.iter().filter_map(|name| segment_offset(name)).collect();
        segments.sort_unstable();
        let start_offset = segments.pop().unwrap_or(0);
        if !may_start_at(start_offset) {
            let reason = if segments.is_empty() {
                format!("nothing has the records before {start_offset}")
            } else {
                format!("a log of several segments, which is not understood: {start_offset} is one")
            };
            return Err(files::invalid(directory, reason));
        }
        let mut log = Self::create(directory, start_offset)?;
        let length = log.file.metadata()?.len();
        log.read_index(length, max_epoch)?;
        let truncated_bytes = length - log.size_bytes;
        if truncated_bytes > 0 {
            log.check_tail()?;
            log.file.set_len(log.size_bytes)?;
        }
        log.file.sync_all()?;
        for older in segments {
            // A crash prevented this segment's deletion. Its live records are in the newer segment,
            // or in a snapshot.
            files::remove(&segment_path(directory, older))?;
        }
        Ok((log, truncated_bytes))
    }

    fn create(directory: &Path, start_offset: i64) -> io::Result<Self> {
        let path = segment_path(directory, start_offset);
        let is_new = !path.exists();
        let mut options = OpenOptions::new();
        let file = options.create(true).truncate(false).read(true).write(true).open(&path);
        let file = file.map_err(files::with_path(&path))?;
        if is_new {
            files::sync_directory(directory)?;
        }
        let directory = directory.to_owned();
        Ok(Self { directory, file, start_offset, batches: Vec::new(), size_bytes: 0 })
    }

    /// Indexes the file up to the first batch that is incomplete, invalid or out of sequence.
    fn read_index(&mut self, length: u64, max_epoch: i32) -> io::Result<()> {
        let mut buffer = Vec::new();
        while read_batch(&mut self.file, self.size_bytes, length, &mut buffer)? {
            let Some(Ok(batch)) = MetadataBatches::new(&buffer).next() else { break };
            // The checksum covers neither the base offset nor the epoch.
            let epochs = self.batches.last().map_or(0, |last| last.epoch)..=max_epoch;
            if batch.base_offset != self.end_offset() || !epochs.contains(&batch.epoch) {
                break;
            }
            self.index_batch(&batch);
        }
        Ok(())
    }

    /// Checks that what follows the last valid batch is a torn write.
    fn check_tail(&mut self) -> io::Result<()> {
        let mut tail = Vec::new();
        self.file.seek(SeekFrom::Start(self.size_bytes))?;
        (&self.file).take(MAX_TAIL_SCAN_BYTES).read_to_end(&mut tail)?;
        let end_offset = self.end_offset();
        if !is_torn(&tail, end_offset) {
            let reason = format!(
                "damaged at byte {}, offset {end_offset}: the records from there on may be committed",
                self.size_bytes
            );
            return Err(files::invalid(&self.path(), reason));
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

    pub(crate) const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.batches.last().map_or(self.start_offset, BatchEntry::end_offset)
    }

    pub(crate) fn batches(&self) -> &[BatchEntry] {
        &self.batches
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
        self.file.write_all(bytes).map_err(files::with_path(&self.path()))?;
        self.index_batch(&batch);
        Ok(())
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        self.file.sync_data().map_err(files::with_path(&self.path()))
    }

    fn path(&self) -> PathBuf {
        segment_path(&self.directory, self.start_offset)
    }

    /// Reads whole batches, starting with the batch that contains `from`: up to `max_bytes`, but at
    /// least one.
    pub(crate) fn read(&mut self, from: i64, max_bytes: usize) -> io::Result<Bytes> {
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
        let length = self.end_position(last) - start;
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.file.seek(SeekFrom::Start(start))?;
        self.file.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }

    /// Truncates the log to an offset, or to the start of the batch that contains it. Returns the
    /// new end offset.
    pub(crate) fn truncate(&mut self, end_offset: i64) -> io::Result<i64> {
        let kept = self.batch_index(end_offset);
        if let Some(first) = self.batches.get(kept) {
            self.size_bytes = first.position;
            self.batches.truncate(kept);
            self.file.set_len(self.size_bytes)?;
            self.file.sync_all()?;
        }
        Ok(self.end_offset())
    }

    /// Empties the log and starts it at the end offset of a snapshot.
    pub(crate) fn truncate_fully_and_start_at(&mut self, start_offset: i64) -> io::Result<()> {
        let old = self.start_offset;
        *self = Self::create(&self.directory, start_offset)?;
        self.file.set_len(0)?;
        self.file.sync_all()?;
        self.delete_segment(old)
    }

    /// Deletes the records before `start_offset`, which must be a batch's base offset or the log
    /// end offset.
    pub(crate) fn delete_before(&mut self, start_offset: i64) -> io::Result<()> {
        let first = self.batch_index(start_offset);
        let position = self.batches.get(first).map_or(self.size_bytes, |batch| batch.position);
        let path = segment_path(&self.directory, start_offset);
        let new = self.directory.join(format!("{start_offset:020}{TEMP_SUFFIX}"));
        let mut file =
            OpenOptions::new().create(true).truncate(true).read(true).write(true).open(&new)?;
        self.file.seek(SeekFrom::Start(position))?;
        io::copy(&mut self.file, &mut file)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        files::sync_directory(&self.directory)?;
        self.file = file;
        self.size_bytes -= position;
        self.batches.drain(..first);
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
        files::remove(&segment_path(&self.directory, old))?;
        files::sync_directory(&self.directory)
    }
}

/// Reads the bytes of a batch according to its length field. Returns whether they are complete.
fn read_batch(file: &mut File, position: u64, end: u64, buffer: &mut Vec<u8>) -> io::Result<bool> {
    let mut prefix = [0; LOG_OVERHEAD];
    let rest = end.saturating_sub(position);
    if rest < prefix.len() as u64 {
        return Ok(false);
    }
    file.seek(SeekFrom::Start(position))?;
    file.read_exact(&mut prefix)?;
    let length = prefix.last_chunk().map_or(0, |length| i32::from_be_bytes(*length));
    let Ok(length) = usize::try_from(length) else { return Ok(false) };
    if rest < (LOG_OVERHEAD + length) as u64 {
        return Ok(false);
    }
    buffer.clear();
    buffer.extend_from_slice(&prefix);
    buffer.resize(LOG_OVERHEAD + length, 0);
    file.read_exact(buffer.get_mut(LOG_OVERHEAD..).unwrap_or_default())?;
    Ok(true)
}

fn segment_path(directory: &Path, start_offset: i64) -> PathBuf {
    directory.join(format!("{start_offset:020}.log"))
}

/// Parses the base offset from a segment's file name.
fn segment_offset(name: &str) -> Option<i64> {
    let offset = name.strip_suffix(".log")?.parse().ok().filter(|offset| *offset >= 0)?;
    (name == format!("{offset:020}.log")).then_some(offset)
}
