//! The control batches at both ends of a snapshot file.

use super::batch::{BatchError, MetadataBatch, MetadataBatches, encode_control_batch};
use super::control_record::{ControlMessage, ControlRecord, InvalidControlRecord, SnapshotHeader};
use super::record_error::EncodeError;
use crate::time::Timestamp;
use alloc::vec::Vec;
use thiserror::Error;

/// Appends to `out` the header batch of a snapshot whose id has this epoch. Returns the base offset
/// of the next batch: offsets in a snapshot count from 0, and are not log offsets.
///
/// # Errors
/// [`EncodeError`]. Nothing is appended then.
pub fn encode_snapshot_header(
    header: &SnapshotHeader,
    epoch: i32,
    now: Timestamp,
    out: &mut Vec<u8>,
) -> Result<i64, EncodeError> {
    let records = header.to_records()?;
    encode_control_batch(0, epoch, now, &records, out)?;
    i64::try_from(records.len()).map_err(|_| EncodeError::TooLarge { length: records.len() })
}

/// Appends to `out` the footer batch of a snapshot whose id has this epoch; `base_offset` is the
/// end offset of the previous batch.
///
/// # Errors
/// Never fails for a non-negative offset.
pub fn encode_snapshot_footer(
    base_offset: i64,
    epoch: i32,
    now: Timestamp,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    encode_control_batch(base_offset, epoch, now, &[ControlRecord::SnapshotFooter], out)
}

/// Reads the batches of a snapshot file, including the header and the footer. Kafka:
/// `RecordsSnapshotReader`.
///
/// `Deviation:` if the file does not end with its footer, the last item is
/// [`BatchError::NoFooter`]. Kafka reads a truncated snapshot as if it were complete.
#[derive(Clone, Debug)]
pub struct SnapshotReader<'a> {
    last_contained_log_timestamp: Timestamp,
    batches: MetadataBatches<'a>,
    /// Whether the file's last item was returned: the footer, or an error.
    is_finished: bool,
}

impl<'a> SnapshotReader<'a> {
    /// Checks that a snapshot starts with its header.
    ///
    /// # Errors
    /// [`MetadataSnapshotError`].
    pub fn open(bytes: &'a [u8]) -> Result<Self, MetadataSnapshotError> {
        let batches = MetadataBatches::new(bytes);
        let first = batches.clone().next().ok_or(MetadataSnapshotError::Empty)??;
        match first.control_records.as_deref() {
            Some([ControlMessage::SnapshotHeader(header), ..]) => {
                let last_contained_log_timestamp = header.last_contained_log_timestamp;
                Ok(Self { last_contained_log_timestamp, batches, is_finished: false })
            }
            _ => Err(MetadataSnapshotError::NoHeader),
        }
    }

    /// The timestamp of the last log record that the snapshot contains.
    pub const fn last_contained_log_timestamp(&self) -> Timestamp {
        self.last_contained_log_timestamp
    }

    /// Reads to the end, and returns all control records. For data batches only the checksums are
    /// verified.
    ///
    /// # Errors
    /// [`MetadataSnapshotError`], also if the snapshot does not end with its footer.
    pub fn control_records(self) -> Result<Vec<ControlRecord>, MetadataSnapshotError> {
        let mut records = Vec::new();
        for batch in self {
            for message in batch?.control_records.iter().flatten() {
                records.push(message.to_record()?);
            }
        }
        Ok(records)
    }
}

impl<'a> Iterator for SnapshotReader<'a> {
    type Item = Result<MetadataBatch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_finished {
            return None;
        }
        let item = self.batches.next().unwrap_or(Err(BatchError::NoFooter));
        self.is_finished = item.as_ref().ok().is_none_or(|batch| {
            let last = batch.control_records.as_ref().and_then(|records| records.last());
            matches!(last, Some(ControlMessage::SnapshotFooter(_))) && self.batches.is_at_end()
        });
        Some(item)
    }
}

/// Why bytes are not a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MetadataSnapshotError {
    /// There is no whole batch.
    #[error("a snapshot without a batch")]
    Empty,
    /// The first record is not a `SnapshotHeaderRecord`.
    #[error("a snapshot that does not start with its header")]
    NoHeader,
    /// A batch cannot be read.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A control record is invalid.
    #[error(transparent)]
    Record(#[from] InvalidControlRecord),
}
