//! The encoding and decoding of a [`LogBatch`], and the values of its records.

use super::batch::{
    BatchError, MetadataBatch, MetadataBatches, encode_control_batch, encode_data_batch,
};
use super::control_record::{ControlMessage, ControlRecord};
use super::record_error::EncodeError;
use crate::codec::RecordBatch;
use crate::kraft::message::{BatchContent, LogBatch};
use crate::time::Timestamp;
use alloc::vec::Vec;
use bytes::Bytes;

/// Appends a batch of the metadata log to `out`. Data and control records are encoded as a Kafka
/// leader encodes them, with this timestamp and without compression. A batch that was fetched from
/// the leader is copied unchanged. O(bytes).
///
/// # Errors
/// [`EncodeError`] if the batch is too large or empty, or its record count does not match its
/// offset range. Nothing is appended then.
pub fn encode_log_batch(
    batch: &LogBatch,
    timestamp: Timestamp,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let &LogBatch { base_offset, epoch, .. } = batch;
    match &batch.content {
        BatchContent::Encoded { bytes, .. } => {
            out.extend_from_slice(bytes);
            Ok(())
        }
        BatchContent::Control(records) => {
            check_offsets(batch, records.len())?;
            encode_control_batch(base_offset, epoch, timestamp, records, out)
        }
        BatchContent::Records(values) => {
            check_offsets(batch, values.len())?;
            encode_data_batch(base_offset, epoch, timestamp, values, out)
        }
    }
}

fn check_offsets(batch: &LogBatch, count: usize) -> Result<(), EncodeError> {
    let &LogBatch { base_offset, last_offset, .. } = batch;
    let offset_count = last_offset.checked_sub(base_offset).and_then(|delta| delta.checked_add(1));
    if i64::try_from(count).ok() == offset_count {
        return Ok(());
    }
    Err(EncodeError::Offsets { base_offset, count })
}

/// Splits bytes of a log or of a snapshot into batches, and verifies their checksums. It is the
/// inverse of [`encode_log_batch`].
///
/// Each batch is [`BatchContent::Encoded`]. Its `bytes` give its length, and share the buffer of the
/// input. The checksum covers neither the base offset nor the epoch.
///
/// A last batch that is cut short is left out without an error, as at the end of a fetch response.
/// A damaged length field can look the same, so this function does not show that a log is complete:
/// store the end offset that you have synced, and compare the log's end with it.
/// [`SnapshotReader`](super::SnapshotReader) checks a snapshot. O(bytes).
///
/// ```
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::kraft::log::{decode_log_batches, encode_data_batch};
///
/// let mut stored = Vec::new();
/// encode_data_batch(7, 2, Timestamp::from_millis(0), ["a", "b"], &mut stored)?;
/// for batch in decode_log_batches(&stored.into()) {
///     let batch = batch?;
///     assert_eq!((batch.base_offset, batch.last_offset, batch.epoch), (7, 8, 2));
///     assert_eq!(batch.values()?, ["a", "b"]);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn decode_log_batches(bytes: &Bytes) -> impl Iterator<Item = Result<LogBatch, BatchError>> {
    MetadataBatches::new(bytes).map(|batch| log_batch(bytes, batch?))
}

fn log_batch(buffer: &Bytes, batch: MetadataBatch<'_>) -> Result<LogBatch, BatchError> {
    let MetadataBatch { base_offset, last_offset, epoch, control_records, bytes, .. } = batch;
    let control = control_records
        .map(|messages| messages.iter().map(ControlMessage::to_record).collect())
        .transpose()
        .map_err(BatchError::ControlRecord)?;
    let content = BatchContent::Encoded { bytes: buffer.slice_ref(bytes), control };
    Ok(LogBatch { base_offset, last_offset, epoch, content })
}

impl LogBatch {
    /// The values that the leader has passed to `Replica::prepare_append`, in order, whether the
    /// batch is encoded or not. The first has the batch's base offset. A control batch has none.
    ///
    /// The values share the buffer of the batch, so copy a value that you keep for long. O(records).
    ///
    /// # Errors
    /// [`BatchError::Values`] if the records are compressed or malformed, and
    /// [`BatchError::RecordSize`] if a value is null. No replica writes such a batch.
    pub fn values(&self) -> Result<Vec<Bytes>, BatchError> {
        let bytes = match &self.content {
            BatchContent::Records(values) => return Ok(values.clone()),
            BatchContent::Encoded { bytes, control: None } => bytes,
            BatchContent::Encoded { .. } | BatchContent::Control(_) => return Ok(Vec::new()),
        };
        let records = RecordBatch::read(bytes).and_then(|batch| batch.records());
        let values = records.map_err(BatchError::Values)?.map(|record| {
            let value = record.map_err(BatchError::Values)?.value;
            Ok(bytes.slice_ref(value.ok_or(BatchError::RecordSize { size: -1 })?))
        });
        values.collect()
    }

    /// The control records; `None` for a data batch.
    pub(in crate::kraft) fn control_records(&self) -> Option<&[ControlRecord]> {
        match &self.content {
            BatchContent::Control(records) => Some(records),
            BatchContent::Encoded { control, .. } => control.as_deref(),
            BatchContent::Records(_) => None,
        }
    }
}
