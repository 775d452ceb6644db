//! The validation of a produced batch that does not depend on the log's state: Kafka's
//! `LogValidator`.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use bytes::Bytes;

use super::batch::{EncodedBatch, EncodedHeader, LogError, RecordError};
use crate::codec::{
    BATCH_HEADER_SIZE, BatchHeader, Compression, Record, RecordBatch, Records, TimestampType,
};
use crate::error_code::ErrorCode;
use crate::producer::TransactionSupport;
use crate::time::Timestamp;

/// The first version of `Produce` that may carry Zstandard (KIP-110).
const FIRST_VERSION_WITH_ZSTD: i16 = 7;

/// The maximum number of record errors in a response.
///
/// Deviation: Kafka lists every invalid record, and a small compressed batch can have millions.
pub(crate) const MAX_RECORD_ERRORS: usize = 10_000;

const NO_TIMESTAMP: Timestamp = Timestamp::from_millis(-1);

/// The host's decompression function. It returns the encoded records in the compressed bytes, or
/// `None` if the bytes are corrupt or expand beyond the host's limit. `&mut |_, _| None` rejects
/// compressed batches.
///
/// The feature `codecs` has all four codecs: `&mut |compression, bytes|
/// codecs.decompress_to_vec(compression, bytes).ok()`, with a `codecs::Codecs`.
///
/// A few kilobytes can expand to gigabytes, so a function of your own must stop reading at the
/// limit. With the crate `flate2`:
///
/// ```
/// use flate2::read::{GzEncoder, MultiGzDecoder};
/// use kafka_coordination::broker::Decompress;
/// use kafka_coordination::producer::Compression;
/// use std::io::{Read, repeat};
///
/// const MAX_BYTES: u64 = 1 << 20;
///
/// let decompress: Decompress<'_> = &mut |compression, bytes| {
///     let decoder = match compression {
///         Compression::Gzip => MultiGzDecoder::new(bytes),
///         // The crates `snap`, `lz4_flex` and `zstd` have the others.
///         _ => return None,
///     };
///     let mut records = Vec::new();
///     let size = decoder.take(MAX_BYTES + 1).read_to_end(&mut records).ok()?;
///     (size as u64 <= MAX_BYTES).then_some(records)
/// };
///
/// for (size, is_accepted) in [(MAX_BYTES, true), (MAX_BYTES + 1, false)] {
///     let mut bytes = Vec::new();
///     GzEncoder::new(repeat(0).take(size), Default::default()).read_to_end(&mut bytes)?;
///     assert_eq!(decompress(Compression::Gzip, &bytes).is_some(), is_accepted);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub type Decompress<'a> = &'a mut dyn FnMut(Compression, &[u8]) -> Option<Vec<u8>>;

/// Calls `read` with the records of a batch, compressed or not.
pub(crate) fn with_records<T>(
    batch: &RecordBatch<'_>,
    decompress: Decompress<'_>,
    read: impl FnOnce(Records<'_>) -> Result<T, LogError>,
) -> Result<T, LogError> {
    let compression = batch.header().compression;
    if compression == Compression::None {
        return read(batch.records()?);
    }
    let records =
        decompress(compression, batch.bytes().get(BATCH_HEADER_SIZE..).unwrap_or_default());
    read(batch.records_in(&records.ok_or(LogError::invalid("the records cannot be decompressed"))?))
}

/// Checks that a batch with these encoded records is no larger than `segment.bytes`.
pub(super) const fn check_fits_segment(
    records: &[u8],
    segment_bytes: usize,
) -> Result<(), LogError> {
    if BATCH_HEADER_SIZE.saturating_add(records.len()) > segment_bytes {
        let reason = "the batch is larger than segment.bytes";
        return Err(LogError::Invalid { code: ErrorCode::RecordListTooLarge, reason });
    }
    Ok(())
}

/// A record without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct RecordSummary {
    /// The record's offset, relative to the base offset of its batch.
    pub offset_delta: i32,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// Whether the record has a non-null key.
    pub has_key: bool,
    /// The record's uncompressed size.
    pub size_bytes: usize,
}

impl From<Record<'_>> for RecordSummary {
    fn from(Record { offset_delta, timestamp, key, bytes, .. }: Record<'_>) -> Self {
        Self { offset_delta, timestamp, has_key: key.is_some(), size_bytes: bytes.len() }
    }
}

/// The compression codec of a host that decompresses batches as streams, or re-encodes them. Other
/// hosts need only a [`Decompress`]. With the feature `codecs`, `codecs::Codecs` is one.
pub trait RecordCodec {
    /// Checks the format of each record of a compressed batch, and passes it to `each`.
    ///
    /// # Errors
    /// [`LogError::Codec`], or the first error of `each`.
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        each: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError>;

    /// Re-encodes the batch's records with `compression` and with consecutive offset deltas from 0.
    /// Returns the bytes that follow the batch header.
    ///
    /// # Errors
    /// [`LogError::Codec`].
    fn encode(
        &mut self,
        batch: &RecordBatch<'_>,
        compression: Compression,
    ) -> Result<Vec<u8>, LogError>;
}

/// A [`RecordCodec`] that decompresses records, but cannot re-encode them.
struct DecompressOnlyCodec<'a>(Decompress<'a>);

impl RecordCodec for DecompressOnlyCodec<'_> {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        each: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        with_records(batch, self.0, |mut records| records.try_for_each(|it| each(it?.into())))
    }

    fn encode(&mut self, _: &RecordBatch<'_>, _: Compression) -> Result<Vec<u8>, LogError> {
        Err(LogError::invalid("the records need consecutive offsets, and the topic's compression"))
    }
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
    /// The [largest record that the cleaner holds](crate::log::StreamCodec::record_bytes_max). A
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

/// A produced batch that has passed its [`LogValidator`]: the only kind that a log appends.
#[derive(Clone, Debug)]
#[must_use = "a batch is not in the log until it is appended"]
pub struct ValidBatch<'a> {
    pub(super) header: EncodedHeader,
    pub(super) records: Cow<'a, [u8]>,
    /// A buffer that may contain `records`.
    pub(super) buffer: Option<&'a Bytes>,
    /// Kafka's `TransactionSupportedOperation` for the version of the `Produce` request.
    pub(super) support: TransactionSupport,
}

impl<'a> ValidBatch<'a> {
    /// Names the buffer that contains the validated bytes, so that an
    /// [`OwnedBatch`](super::OwnedBatch) shares it instead of copying them. Any other buffer is
    /// ignored.
    pub const fn with_buffer(mut self, buffer: &'a Bytes) -> Self {
        self.buffer = Some(buffer);
        self
    }

    /// The header, with the timestamp and the compression that will be stored. With `LogAppendTime`
    /// the [append](super::PartitionLog::append) sets the timestamp again.
    pub const fn header(&self) -> &BatchHeader {
        &self.header.fields
    }

    /// The size of the batch as it is stored.
    pub fn size_bytes(&self) -> usize {
        BATCH_HEADER_SIZE + self.records.len()
    }

    /// Whether the records were re-encoded, so that the batch owns them instead of borrowing them
    /// from the request.
    pub const fn is_reencoded(&self) -> bool {
        matches!(self.records, Cow::Owned(_))
    }

    /// The batch as it is appended at `now`. O(bytes) if that changes its append time.
    pub(super) fn appended_at(&self, now: Timestamp) -> EncodedBatch<'_> {
        let fields = self.header.fields;
        if fields.timestamp_type == TimestampType::CreateTime || fields.max_timestamp == now {
            return (self.header, &self.records);
        }
        let fields = BatchHeader { max_timestamp: now, ..fields };
        (EncodedHeader::new(fields, &self.records), &self.records)
    }
}

/// A [`ValidBatch`] that does not borrow the produced bytes, so that it can be kept beside them.
#[cfg(feature = "wire")]
#[derive(Debug)]
pub(crate) struct DetachedBatch {
    header: EncodedHeader,
    reencoded: Option<Bytes>,
    support: TransactionSupport,
}

#[cfg(feature = "wire")]
impl DetachedBatch {
    pub(crate) fn new(ValidBatch { header, records, support, .. }: ValidBatch<'_>) -> Self {
        let reencoded = if let Cow::Owned(records) = records { Some(records.into()) } else { None };
        Self { header, reencoded, support }
    }

    /// Returns the batch. `produced` must be the bytes that were validated.
    pub(crate) fn attach<'a>(&'a self, produced: &'a Bytes) -> ValidBatch<'a> {
        let records = self.reencoded.as_deref().or_else(|| produced.get(BATCH_HEADER_SIZE..));
        let records = Cow::Borrowed(records.unwrap_or_default());
        let buffer = self.reencoded.as_ref().or(Some(produced));
        ValidBatch { header: self.header, records, buffer, support: self.support }
    }

    pub(crate) const fn is_reencoded(&self) -> bool {
        self.reencoded.is_some()
    }

    pub(crate) fn has_append_time(&self) -> bool {
        self.header.fields.timestamp_type == TimestampType::LogAppendTime
    }
}

/// The state of validating the records of one batch.
struct RecordValidator<'a> {
    validator: &'a LogValidator,
    now: Timestamp,
    index: i32,
    max_timestamp: Timestamp,
    max_record_bytes: usize,
    has_consecutive_offsets: bool,
    /// The error code and the reason for the whole batch, if a record is invalid.
    batch_error: Option<(ErrorCode, &'static str)>,
    errors: Vec<RecordError>,
}

impl RecordValidator<'_> {
    #[inline]
    fn validate_record(&mut self, record: RecordSummary) {
        let RecordSummary { timestamp, .. } = record;
        let is_out_of_range = self.now.millis_since(timestamp)
            > self.validator.timestamp_before_max_ms
            || timestamp.millis_since(self.now) > self.validator.timestamp_after_max_ms;
        let uses_create_time = self.validator.timestamp_type == TimestampType::CreateTime;
        if self.validator.is_compacted && !record.has_key {
            self.reject_record(
                ErrorCode::InvalidRecord,
                "Compacted topic cannot accept message without key",
            );
        } else if is_out_of_range && uses_create_time && timestamp != NO_TIMESTAMP {
            let reason = "Timestamp of message is out of range of the topic's timestamp limits";
            self.reject_record(ErrorCode::InvalidTimestamp, reason);
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.max_record_bytes = self.max_record_bytes.max(record.size_bytes);
        self.has_consecutive_offsets &= record.offset_delta == self.index;
        self.index = self.index.saturating_add(1);
    }

    /// Adds an error for the current record. As in Kafka, an invalid timestamp in any record
    /// determines the batch's error code.
    #[cold]
    fn reject_record(&mut self, code: ErrorCode, reason: &'static str) {
        if self.batch_error.is_none() || code == ErrorCode::InvalidTimestamp {
            self.batch_error = Some((code, reason));
        }
        if self.errors.len() < MAX_RECORD_ERRORS {
            self.errors.push(RecordError { index: self.index, reason });
        }
    }
}

impl LogValidator {
    /// Validates the records of one partition in a `Produce` request of this version. It needs no
    /// lock on the log, and only `decompress` allocates. O(bytes).
    ///
    /// # Errors
    /// [`LogError`]. A batch that would have to be [re-encoded](Self::validate_with) is rejected.
    pub fn validate<'a>(
        &self,
        records: &'a [u8],
        version: i16,
        now: Timestamp,
        decompress: Decompress<'_>,
    ) -> Result<ValidBatch<'a>, LogError> {
        self.validate_with(records, version, now, &mut DecompressOnlyCodec(decompress))
    }

    /// Like [`validate`](Self::validate), but re-encodes the records if the topic has another
    /// compression type, or if their offsets are not consecutive.
    ///
    /// Deviation: Kafka stores an uncompressed batch with non-consecutive offset deltas, which make
    /// consumers repeat or skip records.
    ///
    /// # Errors
    /// [`LogError`].
    pub fn validate_with<'a>(
        &self,
        records: &'a [u8],
        version: i16,
        now: Timestamp,
        codec: &mut dyn RecordCodec,
    ) -> Result<ValidBatch<'a>, LogError> {
        const NOT_ONE_BATCH: LogError =
            LogError::invalid("a partition's records must be one batch");
        if records.is_empty() {
            return Err(NOT_ONE_BATCH);
        }
        let (produced_batch, []) = RecordBatch::read_first(records)? else {
            return Err(NOT_ONE_BATCH);
        };
        self.check_header(&produced_batch, version)?;
        // Validate the producer's record timestamps, even if the header has the `LogAppendTime`
        // flag.
        let batch = produced_batch.with_create_time();
        let record_validator = self.check_records(&batch, now, codec)?;
        let max_timestamp = match self.timestamp_type {
            TimestampType::CreateTime => record_validator.max_timestamp,
            TimestampType::LogAppendTime => now,
        };
        let produced_compression = produced_batch.header().compression;
        let compression = self.compression.unwrap_or(produced_compression);
        if self.is_compacted
            && compression != Compression::None
            && record_validator.max_record_bytes > self.max_compacted_record_bytes
        {
            let reason = "a compressed record is larger than the broker's limit for compaction";
            return Err(LogError::Invalid { code: ErrorCode::MessageTooLarge, reason });
        }
        let timestamp_type = self.timestamp_type;
        let fields =
            BatchHeader { compression, timestamp_type, max_timestamp, ..*produced_batch.header() };

        let (mut header, records) = EncodedHeader::split(&produced_batch);
        let mut records = Cow::Borrowed(records);
        if compression != produced_compression || !record_validator.has_consecutive_offsets {
            records = Cow::Owned(codec.encode(&batch, compression)?);
            self.check_size(BATCH_HEADER_SIZE.saturating_add(records.len()))?;
        }
        check_fits_segment(&records, self.segment_bytes)?;
        if fields != header.fields || matches!(records, Cow::Owned(_)) {
            header = EncodedHeader::new(fields, &records);
        }
        Ok(ValidBatch {
            header,
            records,
            buffer: None,
            support: TransactionSupport::of_produce(version),
        })
    }

    fn check_size(&self, bytes: usize) -> Result<(), LogError> {
        if bytes > self.max_message_bytes.min(i32::MAX as usize) {
            let reason = "the batch is larger than max.message.bytes";
            return Err(LogError::Invalid { code: ErrorCode::MessageTooLarge, reason });
        }
        Ok(())
    }

    fn check_header(&self, batch: &RecordBatch<'_>, version: i16) -> Result<(), LogError> {
        let header = batch.header();
        if header.compression == Compression::Zstd && version < FIRST_VERSION_WITH_ZSTD {
            let reason = "zstd needs version 7 of Produce";
            return Err(LogError::Invalid { code: ErrorCode::UnsupportedCompressionType, reason });
        }
        self.check_size(batch.bytes().len())?;
        batch.check_checksum()?;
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

    fn check_records(
        &self,
        batch: &RecordBatch<'_>,
        now: Timestamp,
        codec: &mut dyn RecordCodec,
    ) -> Result<RecordValidator<'_>, LogError> {
        let mut record_validator = RecordValidator {
            validator: self,
            now,
            index: 0,
            max_timestamp: NO_TIMESTAMP,
            max_record_bytes: 0,
            has_consecutive_offsets: true,
            batch_error: None,
            errors: Vec::new(),
        };
        if batch.header().compression == Compression::None {
            for record in batch.records()? {
                record_validator.validate_record(record?.into());
            }
        } else {
            codec.scan(batch, &mut |record| {
                if record.size_bytes > self.max_decompressed_message_bytes {
                    let reason = "a record is larger than max.decompressed.message.bytes";
                    return Err(LogError::invalid(reason));
                }
                record_validator.validate_record(record);
                Ok(())
            })?;
        }
        match record_validator.batch_error {
            Some((code, reason)) => {
                Err(LogError::Records { code, reason, errors: record_validator.errors })
            }
            None => Ok(record_validator),
        }
    }
}
