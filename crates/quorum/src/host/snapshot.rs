//! The bytes of a snapshot: a header with the voters, the state as data batches, and a footer. They
//! are written and read one batch at a time.

use super::error::BoxError;
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    ControlRecord, SnapshotHeader, decode_log_batches, encode_data_batch, encode_snapshot_footer,
    encode_snapshot_header,
};
use kafka_coordination::kraft::message::{BatchContent, LogBatch};
use std::mem::take;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io, vec};

/// A batch of a snapshot ends at this many records, or at `BATCH_BYTES`.
const BATCH_RECORDS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
/// The base offset and the length, with which a batch begins.
const BATCH_PREFIX_BYTES: usize = 12;
/// The control records are kept in memory. A snapshot has four.
const MAX_CONTROL_RECORDS: usize = 1_000;

/// The file of a snapshot. Its bounds keep the auto traits of the reader and the writer.
pub(crate) trait SnapshotFile: Send + Sync + RefUnwindSafe {
    fn size(&self) -> io::Result<u64>;
    /// `length` bytes from `position` on, or fewer if the file ends before.
    fn read_at(&self, position: u64, length: usize) -> io::Result<Vec<u8>>;
    fn append(&self, bytes: &[u8]) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
}

#[derive(Default)]
pub(crate) struct MemoryFile(Mutex<Vec<u8>>);

impl MemoryFile {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SnapshotFile for MemoryFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes().len() as u64)
    }

    fn read_at(&self, position: u64, length: usize) -> io::Result<Vec<u8>> {
        let bytes = self.bytes();
        let rest = bytes.get(position.try_into().unwrap_or(usize::MAX)..).unwrap_or_default();
        Ok(rest.get(..length).unwrap_or(rest).to_vec())
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.bytes().extend_from_slice(bytes);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Takes the records of a snapshot.
pub struct SnapshotWriter {
    file: Arc<dyn SnapshotFile>,
    epoch: i32,
    now: Timestamp,
    /// The offset of the first record of `batch`.
    offset: i64,
    batch: Vec<Vec<u8>>,
    batch_bytes: usize,
    /// Why a write has failed. It may have stored a part of its bytes, so none follows.
    pub(crate) failure: Option<String>,
}

impl SnapshotWriter {
    /// Adds a record, which [`StateMachine::restore`](super::machine::StateMachine::restore) gets
    /// back unchanged and in this order.
    ///
    /// # Errors
    /// If the record cannot be stored. The snapshot then fails, whatever the state machine returns.
    pub fn write(&mut self, record: impl AsRef<[u8]>) -> io::Result<()> {
        self.check_no_failure()?;
        let record = record.as_ref();
        self.batch.push(record.to_vec());
        self.batch_bytes += record.len();
        if self.batch.len() >= BATCH_RECORDS || self.batch_bytes >= BATCH_BYTES {
            self.end_batch().inspect_err(|error| self.failure = Some(error.to_string()))?;
        }
        Ok(())
    }

    /// Writes the header to an empty file.
    pub(crate) fn new(
        file: Arc<dyn SnapshotFile>,
        header: &SnapshotHeader,
        epoch: i32,
        now: Timestamp,
    ) -> io::Result<Self> {
        let mut bytes = Vec::new();
        let offset =
            encode_snapshot_header(header, epoch, now, &mut bytes).map_err(io::Error::other)?;
        file.append(&bytes)?;
        Ok(Self { file, epoch, now, offset, batch: Vec::new(), batch_bytes: 0, failure: None })
    }

    /// Writes the footer, and returns the file, which is not synced yet.
    pub(crate) fn finish(mut self) -> io::Result<Arc<dyn SnapshotFile>> {
        self.check_no_failure()?;
        self.end_batch()?;
        let mut bytes = Vec::new();
        encode_snapshot_footer(self.offset, self.epoch, self.now, &mut bytes)
            .map_err(io::Error::other)?;
        self.file.append(&bytes)?;
        Ok(self.file)
    }

    fn check_no_failure(&self) -> io::Result<()> {
        self.failure.as_deref().map_or(Ok(()), |failure| Err(io::Error::other(failure)))
    }

    fn end_batch(&mut self) -> io::Result<()> {
        let batch = take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }
        let mut bytes = Vec::new();
        encode_data_batch(self.offset, self.epoch, self.now, &batch, &mut bytes)
            .map_err(io::Error::other)?;
        self.offset += i64::try_from(batch.len()).map_err(io::Error::other)?;
        self.batch_bytes = 0;
        self.file.append(&bytes)
    }
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").finish_non_exhaustive()
    }
}

/// The records of a snapshot, in the order in which they were written.
///
/// They are read from a file that the node has checked whole. If a read fails all the same, that
/// error is the last item, and the node stops whatever `restore` returns.
pub struct SnapshotReader {
    /// `None` after the footer or an error.
    batches: Option<Batches>,
    /// The rest of the current batch.
    records: vec::IntoIter<Bytes>,
    pub(crate) failure: Option<String>,
}

impl SnapshotReader {
    /// Without a file, there are no records.
    pub(crate) fn new(file: Option<Arc<dyn SnapshotFile>>) -> io::Result<Self> {
        let batches = file.map(|file| Batches::new(file, Bytes::new())).transpose()?;
        Ok(Self { batches, records: Vec::new().into_iter(), failure: None })
    }
}

impl Iterator for SnapshotReader {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.records.next() {
                return Some(Ok(record.to_vec()));
            }
            let mut batches = self.batches.take()?;
            match batches.next_batch().transpose()? {
                Ok(batch) => self.records = batch.into_iter(),
                Err(error) => {
                    self.failure = Some(error.to_string());
                    return Some(Err(io::Error::other(error)));
                }
            }
            self.batches = Some(batches);
        }
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").finish_non_exhaustive()
    }
}

/// Checks a whole snapshot, which is `file` and then `tail`, and returns its control records.
pub(crate) fn check(
    file: Arc<dyn SnapshotFile>,
    tail: Bytes,
) -> Result<Vec<ControlRecord>, BoxError> {
    let mut batches = Batches::new(file, tail)?;
    while batches.next_batch()?.is_some() {}
    Ok(batches.control_records)
}

/// Reads the batches of a file, and of the bytes that are still to be appended to it.
struct Batches {
    file: Arc<dyn SnapshotFile>,
    file_size: u64,
    tail: Bytes,
    position: u64,
    control_records: Vec<ControlRecord>,
    is_after_footer: bool,
}

impl Batches {
    fn new(file: Arc<dyn SnapshotFile>, tail: Bytes) -> io::Result<Self> {
        let file_size = file.size()?;
        let control_records = Vec::new();
        Ok(Self { file, file_size, tail, position: 0, control_records, is_after_footer: false })
    }

    /// The data records of the next batch, or `None` after the footer.
    fn next_batch(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        if self.remaining() == 0 && self.is_after_footer {
            return Ok(None);
        }
        let batch = self.read_batch()?;
        let values = batch.values()?;
        self.is_after_footer = false;
        if let BatchContent::Encoded { control: Some(records), .. } = batch.content {
            self.is_after_footer = records.last() == Some(&ControlRecord::SnapshotFooter);
            self.control_records.extend(records);
        }
        if !matches!(self.control_records.first(), Some(ControlRecord::SnapshotHeader { .. })) {
            return Err("the snapshot does not start with its header".into());
        }
        if self.control_records.len() > MAX_CONTROL_RECORDS {
            return Err("the snapshot has too many control records".into());
        }
        Ok(Some(values))
    }

    fn read_batch(&mut self) -> Result<LogBatch, BoxError> {
        let prefix = self.peek(BATCH_PREFIX_BYTES)?;
        let length = prefix.last_chunk().copied().map_or(0, u32::from_be_bytes);
        let bytes = self.peek(BATCH_PREFIX_BYTES.saturating_add(length.try_into()?))?;
        self.position += bytes.len() as u64;
        let batch = decode_log_batches(&bytes).next();
        Ok(batch.ok_or("a batch of the snapshot is too short")??)
    }

    fn peek(&self, length: usize) -> Result<Bytes, BoxError> {
        const CUT_SHORT: &str = "the snapshot is cut short, and does not end with its footer";
        // No checksum covers the length of a batch, so a damaged one must not be allocated.
        if length as u64 > self.remaining() {
            return Err(CUT_SHORT.into());
        }
        let in_file = self.file_size.saturating_sub(self.position).min(length as u64).try_into()?;
        let mut bytes = self.file.read_at(self.position, in_file)?;
        let tail = self.tail.get(self.position.saturating_sub(self.file_size).try_into()?..);
        bytes.extend(tail.and_then(|tail| tail.get(..length - in_file)).unwrap_or_default());
        if bytes.len() == length { Ok(bytes.into()) } else { Err(CUT_SHORT.into()) }
    }

    fn remaining(&self) -> u64 {
        self.file_size + self.tail.len() as u64 - self.position
    }
}
