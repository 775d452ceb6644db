//! The validation of a produced batch that does not depend on the log's state: Kafka's
//! `LogValidator`.

use alloc::vec::Vec;
use core::hint::cold_path;

use super::log_error::{LogError, RecordError};
use super::record_codec::{RecordCodec, RecordSummary};
use crate::codec::{
    BATCH_HEADER_SIZE, BatchHeader, Compression, RecordBatch, RecordBatchError, TimestampType,
    checksums, split_first_batch,
};
use crate::error_code::ErrorCode;
use crate::time::Timestamp;

/// The first version of `Produce` that may carry Zstandard (KIP-110).
const FIRST_VERSION_WITH_ZSTD: i16 = 7;

/// The maximum number of record errors in a response.
///
/// Deviation: Kafka lists every invalid record, and a small compressed batch can have millions.
pub(crate) const MAX_RECORD_ERRORS: usize = 10_000;

const NO_TIMESTAMP: Timestamp = Timestamp::from_millis(-1);

/// Checks that the records of one partition of a request are one batch. `first` is the result of
/// [`RecordBatch::read_first`] for them.
#[inline]
pub(crate) fn only_batch<'a>(
    records: &[u8],
    first: Result<(RecordBatch<'a>, &[u8]), RecordBatchError>,
) -> Result<RecordBatch<'a>, LogError> {
    if !records.is_empty()
        && let (batch, []) = first.map_err(|error| blame_checksum(records, error))?
    {
        return Ok(batch);
    }
    Err(LogError::invalid("a partition's records must be one batch"))
}

/// A header that cannot be read may be damaged, and clients retry only after `CORRUPT_MESSAGE`.
#[cold]
fn blame_checksum(records: &[u8], error: RecordBatchError) -> RecordBatchError {
    match split_first_batch(records).map(|it| checksums(it.0)) {
        Ok((expected, actual)) if expected != actual => {
            RecordBatchError::Checksum { expected, actual }
        }
        _ => error,
    }
}

/// Whether the records that have this error may have been damaged on their way, so that their producer id
/// and sequence are unknown. A header that cannot be read counts too, whatever its error's code is.
#[cold]
pub(crate) fn is_damaged(records: &[u8], error: &LogError) -> bool {
    error.code() == ErrorCode::CorruptMessage
        || (!records.is_empty() && RecordBatch::read_first(records).is_err())
}

/// Checks that a batch with these encoded records is no larger than `segment.bytes`.
pub(crate) const fn check_fits_segment(
    records: &[u8],
    segment_bytes: usize,
) -> Result<(), LogError> {
    if BATCH_HEADER_SIZE.saturating_add(records.len()) > segment_bytes {
        let reason = "the batch is larger than segment.bytes";
        return Err(LogError::Invalid { code: ErrorCode::RecordListTooLarge, reason });
    }
    Ok(())
}

/// The topic configs against which produced batches are validated. The defaults are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogValidator {
    /// `max.message.bytes`.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: the maximum uncompressed size of one record of a
    /// compressed batch.
    pub max_decompressed_message_bytes: usize,
    /// Whether `cleanup.policy` has `compact`, so that each record needs a key.
    pub is_compacted: bool,
    /// The largest record that the host's cleaner holds, as `log::StreamCodec::record_bytes_max`. A
    /// compacted topic responds with `MESSAGE_TOO_LARGE` to a larger one that it would store
    /// compressed. By default there is no such limit, as in Kafka.
    pub max_compacted_record_bytes: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` for `producer`. Any other value needs a [`RecordCodec`].
    pub compression: Option<Compression>,
    /// `segment.bytes`: a batch that is larger, as it would be stored, gets
    /// `RECORD_LIST_TOO_LARGE`. Kafka's followers cannot append it. Use the topic's config, even if
    /// the host's segments have another size.
    pub segment_bytes: usize,
}

impl Default for LogValidator {
    fn default() -> Self {
        Self {
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: 2_147_483_639,
            is_compacted: false,
            max_compacted_record_bytes: usize::MAX,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: None,
            segment_bytes: 1 << 30,
        }
    }
}

/// The state of validating the records of one batch.
#[derive(Debug)]
#[allow(unnameable_types, reason = "used by a hidden method of `RecordCodec`")]
pub struct RecordValidator<'a> {
    max_compressed_record_bytes: usize,
    needs_key: bool,
    earliest_timestamp: Timestamp,
    latest_timestamp: Timestamp,
    index: i32,
    totals: Totals,
    /// Borrowed, so that the other fields can stay in registers.
    rejected: &'a mut RejectedRecords,
}

/// What all records of a batch add up to.
#[derive(Clone, Copy, Debug)]
#[allow(unnameable_types, reason = "used by a hidden method of `RecordCodec`")]
pub struct Totals {
    max_timestamp: Timestamp,
    max_record_bytes: usize,
    has_consecutive_offsets: bool,
}

#[derive(Debug, Default)]
struct RejectedRecords {
    /// The error code and the reason for the whole batch, if a record is invalid.
    batch_error: Option<(ErrorCode, &'static str)>,
    errors: Vec<RecordError>,
}

impl<'a> RecordValidator<'a> {
    fn new(validator: &LogValidator, now: Timestamp, rejected: &'a mut RejectedRecords) -> Self {
        let uses_create_time = validator.timestamp_type == TimestampType::CreateTime;
        // No difference exceeds `i64::MAX`, so that is no limit.
        let limit = |ms: i64| (uses_create_time && ms < i64::MAX).then_some(ms);
        let earliest =
            limit(validator.timestamp_before_max_ms).map(|it| now.as_millis().saturating_sub(it));
        let latest =
            limit(validator.timestamp_after_max_ms).map(|it| now.as_millis().saturating_add(it));
        Self {
            max_compressed_record_bytes: validator.max_decompressed_message_bytes,
            needs_key: validator.is_compacted,
            earliest_timestamp: Timestamp::from_millis(earliest.unwrap_or(i64::MIN)),
            latest_timestamp: Timestamp::from_millis(latest.unwrap_or(i64::MAX)),
            index: 0,
            totals: Totals {
                max_timestamp: NO_TIMESTAMP,
                max_record_bytes: 0,
                has_consecutive_offsets: true,
            },
            rejected,
        }
    }

    #[inline(always)]
    pub(super) fn validate_compressed(
        mut self,
        batch: &RecordBatch<'_>,
        codec: &mut (impl RecordCodec + ?Sized),
    ) -> Result<Totals, LogError> {
        codec.scan(batch, &mut |record| {
            if record.size_bytes > self.max_compressed_record_bytes {
                let reason = "a record is larger than max.decompressed.message.bytes";
                return Err(LogError::invalid(reason));
            }
            self.validate_record(record);
            Ok(())
        })?;
        Ok(self.totals)
    }

    #[inline(always)]
    fn validate_record(&mut self, record: RecordSummary) {
        let RecordSummary { timestamp, .. } = record;
        if self.needs_key && !record.has_key {
            let reason = "Compacted topic cannot accept message without key";
            self.rejected.add(self.index, ErrorCode::InvalidRecord, reason);
        } else if timestamp < self.earliest_timestamp || timestamp > self.latest_timestamp {
            cold_path();
            if timestamp != NO_TIMESTAMP {
                let reason = "Timestamp of message is out of range of the topic's timestamp limits";
                self.rejected.add(self.index, ErrorCode::InvalidTimestamp, reason);
            }
        }
        let totals = &mut self.totals;
        totals.max_timestamp = totals.max_timestamp.max(timestamp);
        totals.max_record_bytes = totals.max_record_bytes.max(record.size_bytes);
        if record.offset_delta != self.index {
            cold_path();
            totals.has_consecutive_offsets = false;
        }
        self.index = self.index.wrapping_add(1);
    }
}

impl RejectedRecords {
    /// As in Kafka, an invalid timestamp in any record determines the batch's error code.
    #[cold]
    fn add(&mut self, index: i32, code: ErrorCode, reason: &'static str) {
        if self.batch_error.is_none() || code == ErrorCode::InvalidTimestamp {
            self.batch_error = Some((code, reason));
        }
        if self.errors.len() < MAX_RECORD_ERRORS {
            self.errors.push(RecordError { index, reason });
        }
    }
}

impl LogValidator {
    /// Validates a batch whose checksum is right. Returns the header that is stored, and the records if
    /// they are re-encoded.
    pub(crate) fn validate_intact(
        &self,
        produced_batch: &RecordBatch<'_>,
        now: Timestamp,
        codec: &mut dyn RecordCodec,
    ) -> Result<(BatchHeader, Option<Vec<u8>>), LogError> {
        self.check_header(produced_batch)?;
        let totals = self.check_records(produced_batch, now, codec)?;
        let max_timestamp = match self.timestamp_type {
            TimestampType::CreateTime => totals.max_timestamp,
            TimestampType::LogAppendTime => now,
        };
        let produced_compression = produced_batch.header().compression;
        // Renumbered, a few hundred bytes of equal records would grow to `max.message.bytes`.
        if produced_compression != Compression::None && !totals.has_consecutive_offsets {
            return Err(LogError::invalid("compressed records need consecutive offsets"));
        }
        let compression = self.compression.unwrap_or(produced_compression);
        if self.is_compacted
            && compression != Compression::None
            && totals.max_record_bytes > self.max_compacted_record_bytes
        {
            let reason = "a compressed record is larger than the broker's limit for compaction";
            return Err(LogError::Invalid { code: ErrorCode::MessageTooLarge, reason });
        }
        let timestamp_type = self.timestamp_type;
        let fields =
            BatchHeader { compression, timestamp_type, max_timestamp, ..*produced_batch.header() };

        if compression == produced_compression && totals.has_consecutive_offsets {
            let records = produced_batch.bytes().get(BATCH_HEADER_SIZE..).unwrap_or_default();
            return check_fits_segment(records, self.segment_bytes).map(|()| (fields, None));
        }
        let records = codec.encode(&produced_batch.with_create_time(), compression)?;
        self.check_size(BATCH_HEADER_SIZE.saturating_add(records.len()))?;
        check_fits_segment(&records, self.segment_bytes)?;
        Ok((fields, Some(records)))
    }

    fn check_size(&self, bytes: usize) -> Result<(), LogError> {
        if bytes > self.max_message_bytes.min(i32::MAX as usize) {
            let reason = "the batch is larger than max.message.bytes";
            return Err(LogError::Invalid { code: ErrorCode::MessageTooLarge, reason });
        }
        Ok(())
    }

    /// The checks that Kafka makes before that of the checksum.
    pub(crate) fn check_request_limits(
        &self,
        batch: &RecordBatch<'_>,
        version: i16,
    ) -> Result<(), LogError> {
        if batch.header().compression == Compression::Zstd && version < FIRST_VERSION_WITH_ZSTD {
            let reason = "zstd needs version 7 of Produce";
            return Err(LogError::Invalid { code: ErrorCode::UnsupportedCompressionType, reason });
        }
        self.check_size(batch.bytes().len())
    }

    fn check_header(&self, batch: &RecordBatch<'_>) -> Result<(), LogError> {
        let header = batch.header();
        batch.check_from_client()?;
        if header.is_control {
            return Err(LogError::invalid("clients may not write control batches"));
        }
        if header.is_transactional && header.producer_id < 0 {
            return Err(LogError::invalid("a transactional batch needs a producer id"));
        }
        // Kafka clears the `LogAppendTime` flag only if the topic uses `CreateTime` and the batch
        // has a timestamp.
        let has_create_time = self.timestamp_type == TimestampType::CreateTime
            && header.max_timestamp != NO_TIMESTAMP;
        if header.timestamp_type == TimestampType::LogAppendTime && !has_create_time {
            let reason = "producers may not set the append time";
            return Err(LogError::Invalid { code: ErrorCode::InvalidTimestamp, reason });
        }
        Ok(())
    }

    // Inlined into a host's large function, its loop would keep its state on the stack.
    #[inline(never)]
    fn check_records(
        &self,
        batch: &RecordBatch<'_>,
        now: Timestamp,
        codec: &mut dyn RecordCodec,
    ) -> Result<Totals, LogError> {
        // Validate the producer's record timestamps, even if the header has the `LogAppendTime`
        // flag.
        let batch = batch.with_create_time();
        let mut rejected = RejectedRecords::default();
        // Each branch has its own validator, since one that the codec borrows cannot stay in registers.
        let totals = if batch.header().compression == Compression::None {
            let mut validator = RecordValidator::new(self, now, &mut rejected);
            for record in batch.records()? {
                validator.validate_record(record?.into());
            }
            validator.totals
        } else {
            codec.scan_into(&batch, RecordValidator::new(self, now, &mut rejected))?
        };
        match rejected.batch_error {
            Some((code, reason)) => {
                Err(LogError::Records { code, reason, errors: rejected.errors })
            }
            None => Ok(totals),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode_records;
    use crate::producer::StoreUnread;
    use proptest::prelude::*;

    fn millis() -> impl Strategy<Value = i64> {
        prop_oneof![-3..=3_i64, i64::MIN..i64::MIN + 3, i64::MAX - 3..=i64::MAX]
    }

    proptest! {
        #[test]
        fn a_timestamp_is_valid_within_both_limits(
            now in millis(), timestamp in millis(), before in millis(), after in millis(),
        ) {
            // A negative limit moves the range past `now`, which needs room.
            let min_limit = if now.unsigned_abs() <= 3 { -3 } else { 0 };
            let (before, after) = (before.max(min_limit), after.max(min_limit));
            let is_within =
                now.saturating_sub(timestamp) <= before && timestamp.saturating_sub(now) <= after;
            let (now, timestamp) = (Timestamp::from_millis(now), Timestamp::from_millis(timestamp));
            let validator = LogValidator {
                timestamp_before_max_ms: before,
                timestamp_after_max_ms: after,
                ..LogValidator::default()
            };
            let bytes = encode_records(BatchHeader::new(timestamp), [(&b"key"[..], None)]).unwrap();
            let batch = RecordBatch::read(&bytes).unwrap();
            prop_assert_eq!(
                validator.validate_intact(&batch, now, &mut StoreUnread).is_ok(),
                is_within || timestamp == NO_TIMESTAMP
            );
        }
    }
}
