//! The checks of a produced batch that need no state of the log: Kafka's `LogValidator`.

use alloc::vec::Vec;

use super::batch::{LogBatch, LogError};
use crate::codec::{BatchHeader, Compression, HEADER, RecordBatch, Records, TimestampType};
use crate::error_code::ErrorCode;
use crate::producer::TransactionSupport;
use crate::time::Timestamp;

/// The first version of `Produce` that may carry Zstandard (KIP-110).
const ZSTD_VERSION: i16 = 7;

const NO_TIMESTAMP: Timestamp = Timestamp::from_millis(-1);

/// The host's decompression: the encoded records in these compressed bytes, or `None` if the bytes
/// are damaged or expand beyond the host's limit. `&mut |_, _| None` refuses compressed batches.
pub type Decompress<'a> = &'a mut dyn FnMut(Compression, &[u8]) -> Option<Vec<u8>>;

/// Calls `read` with the records of a batch, compressed or not.
pub(super) fn with_records<T>(
    batch: &RecordBatch<'_>,
    decompress: Decompress<'_>,
    read: impl FnOnce(Records<'_>) -> Result<T, LogError>,
) -> Result<T, LogError> {
    let compression = batch.header().compression;
    if compression == Compression::None {
        return read(batch.records()?);
    }
    let records = decompress(compression, batch.bytes().get(HEADER..).unwrap_or_default());
    read(batch.records_in(&records.ok_or(LogError::invalid("the records cannot be decompressed"))?))
}

/// A topic's rules for produced batches. The defaults are Kafka's. Batches keep the compression
/// that their producer chose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogValidator {
    /// `max.message.bytes`.
    pub max_message_bytes: usize,
    /// Whether `cleanup.policy` has `compact`, so that each record needs a key.
    pub is_compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
}

impl Default for LogValidator {
    fn default() -> Self {
        Self {
            max_message_bytes: 1_048_588,
            is_compacted: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
        }
    }
}

/// A produced batch that has passed its [`LogValidator`]: the only kind that a log appends.
#[derive(Clone, Copy, Debug)]
#[must_use = "a batch is not in the log until it is appended"]
pub struct ValidBatch<'a> {
    pub(super) batch: LogBatch<'a>,
    pub(super) support: TransactionSupport,
}

impl ValidBatch<'_> {
    /// The header, with the timestamp that will be stored.
    pub const fn header(&self) -> &BatchHeader {
        &self.batch.header
    }
}

impl LogValidator {
    /// Validates the records of one partition in a `Produce` request of this version. It needs no
    /// lock on the log, and allocates nothing but what `decompress` does. O(bytes).
    ///
    /// # Errors
    /// [`LogError`]. Of several invalid records it names the first.
    pub fn validate<'a>(
        &self,
        records: &'a [u8],
        version: i16,
        now: Timestamp,
        decompress: Decompress<'_>,
    ) -> Result<ValidBatch<'a>, LogError> {
        const ONE_BATCH: LogError = LogError::invalid("a partition's records must be one batch");
        if records.is_empty() {
            return Err(ONE_BATCH);
        }
        let (batch, []) = RecordBatch::read_first(records)? else { return Err(ONE_BATCH) };
        self.check_header(&batch, version)?;
        // The records have the producer's timestamps, whatever the header's flag claims.
        let batch = batch.with_create_time();
        let latest = with_records(&batch, decompress, |records| self.check_records(records, now))?;
        let max_timestamp = match self.timestamp_type {
            TimestampType::CreateTime => latest,
            TimestampType::LogAppendTime => now,
        };
        let sent = *RecordBatch::read(records)?.header();
        let header = BatchHeader { timestamp_type: self.timestamp_type, max_timestamp, ..sent };
        let batch = if header == sent {
            LogBatch::sealed(header, records)
        } else {
            LogBatch::new(header, records.get(HEADER..).unwrap_or_default())
        };
        Ok(ValidBatch { batch, support: TransactionSupport::of_produce(version) })
    }

    fn check_header(&self, batch: &RecordBatch<'_>, version: i16) -> Result<(), LogError> {
        let header = batch.header();
        if header.compression == Compression::Zstd && version < ZSTD_VERSION {
            let reason = "zstd needs version 7 of Produce";
            return Err(LogError::Invalid { code: ErrorCode::UnsupportedCompressionType, reason });
        }
        if batch.bytes().len() > self.max_message_bytes {
            let reason = "the batch is larger than max.message.bytes";
            return Err(LogError::Invalid { code: ErrorCode::MessageTooLarge, reason });
        }
        batch.check_checksum()?;
        batch.check_from_client()?;
        if header.is_control {
            return Err(LogError::invalid("clients may not write control batches"));
        }
        if header.is_transactional && header.producer_id < 0 {
            return Err(LogError::invalid("a transactional batch needs a producer id"));
        }
        Ok(())
    }

    /// Returns the highest timestamp.
    fn check_records(&self, records: Records<'_>, now: Timestamp) -> Result<Timestamp, LogError> {
        let mut latest = NO_TIMESTAMP;
        for (index, record) in (0..).zip(records) {
            let record = record?;
            let invalid = |code, reason| Err(LogError::Record { code, index, reason });
            if record.offset_delta != index {
                return invalid(ErrorCode::InvalidRecord, "its offset is out of sequence");
            }
            if self.is_compacted && record.key.is_none() {
                return invalid(ErrorCode::InvalidRecord, "a compacted topic needs a key");
            }
            let is_out_of_range = now.millis_since(record.timestamp) > self.timestamp_before_max_ms
                || record.timestamp.millis_since(now) > self.timestamp_after_max_ms;
            let is_kept = self.timestamp_type == TimestampType::CreateTime;
            if is_kept && record.timestamp != NO_TIMESTAMP && is_out_of_range {
                return invalid(ErrorCode::InvalidTimestamp, "its timestamp is out of range");
            }
            latest = latest.max(record.timestamp);
        }
        Ok(latest)
    }
}
