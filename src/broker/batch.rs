//! Record batches that are being appended to a log, and the errors of an append.

use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use thiserror::Error;

use super::log::PartitionLog;
use crate::codec::{
    BATCH_HEADER_SIZE, BatchHeader, RecordBatch, RecordBatchError, put_record,
    set_header_length_and_crc, set_offset_and_epoch, stored_checksum,
};
use crate::error_code::ErrorCode;
use crate::producer::{Content, ProducerAppendError, VerificationError};
use crate::topic::TopicPartition;

/// Why a batch is not appended to a [`PartitionLog`]. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LogError {
    /// The bytes are not one valid record batch.
    #[error(transparent)]
    Batch(#[from] RecordBatchError),
    /// A batch-level check failed: the batch violates the protocol or the topic config. With
    /// `UNKNOWN_SERVER_ERROR`, the host has made a call that the log's state does not allow.
    #[error("{reason}")]
    Invalid {
        /// The error for the client.
        code: ErrorCode,
        /// The check that failed.
        reason: &'static str,
    },
    /// Some records are invalid for the topic config. The client may retry the valid records.
    #[error("{reason}")]
    Records {
        /// The error for the client.
        code: ErrorCode,
        /// The failed check that determines `code`.
        reason: &'static str,
        /// The `record_errors` of the response.
        errors: Vec<RecordError>,
    },
    /// The host's [`RecordCodec`](super::RecordCodec) cannot decode or encode the records.
    #[error("{message}")]
    Codec {
        /// `INVALID_RECORD`, or `MESSAGE_TOO_LARGE` if the batch exceeds a limit of the host.
        /// Producers split the batch after `MESSAGE_TOO_LARGE`.
        code: ErrorCode,
        /// The cause.
        message: String,
    },
    /// The producer's epoch, sequence or transaction does not allow the batch.
    #[error(transparent)]
    Producer(#[from] ProducerAppendError),
    /// The producer may not start a transaction in this partition.
    #[error(transparent)]
    Verification(#[from] VerificationError),
    /// Transaction verification failed: the coordinator has not verified or added the partition.
    #[error("the partition is not admitted to the transaction: {code}")]
    NotAdmitted {
        /// The coordinator's error, translated for the client's request.
        code: ErrorCode,
    },
    /// This broker is not the partition's leader, or its leader epoch differs from the request's.
    #[error("this broker is not the leader")]
    NotLeader,
    /// The host's storage failed to store the batch.
    #[error("the batch was not stored: {code}")]
    Storage {
        /// The host's error.
        code: ErrorCode,
    },
}

/// An invalid record of a produced batch (KIP-467).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordError {
    /// The index of the record in its batch.
    pub index: i32,
    /// The check that the record failed.
    pub reason: &'static str,
}

impl LogError {
    /// Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Batch(error) => error.code(),
            Self::Producer(error) => error.code(),
            Self::Verification(error) => error.code(),
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::Invalid { code, .. }
            | Self::Records { code, .. }
            | Self::Codec { code, .. }
            | Self::NotAdmitted { code }
            | Self::Storage { code } => *code,
        }
    }

    pub(super) const fn invalid(reason: &'static str) -> Self {
        Self::Invalid { code: ErrorCode::InvalidRecord, reason }
    }

    pub(super) const fn misuse(reason: &'static str) -> Self {
        Self::Invalid { code: ErrorCode::UnknownServerError, reason }
    }
}

impl From<LogError> for ErrorCode {
    fn from(error: LogError) -> Self {
        error.code()
    }
}

/// A batch header, both as decoded fields and as encoded bytes with the checksum.
#[derive(Clone, Copy, Debug)]
pub(super) struct EncodedHeader {
    pub(super) fields: BatchHeader,
    bytes: [u8; BATCH_HEADER_SIZE],
}

impl EncodedHeader {
    /// Encodes the header for these encoded records. O(bytes), for the checksum.
    pub(super) fn new(fields: BatchHeader, records: &[u8]) -> Self {
        let mut bytes = fields.to_bytes();
        set_header_length_and_crc(&mut bytes, records);
        Self { fields, bytes }
    }

    /// Splits a batch with a valid checksum into its header and its encoded records. O(1).
    pub(super) fn split<'a>(batch: &RecordBatch<'a>) -> EncodedBatch<'a> {
        let fields = *batch.header();
        match batch.bytes().split_first_chunk() {
            Some((&bytes, records)) => (Self { fields, bytes }, records),
            None => (Self::new(fields, &[]), &[]),
        }
    }

    pub(super) fn checksum(&self) -> u32 {
        stored_checksum(&self.bytes)
    }

    const fn offsets(&self) -> Range<i64> {
        self.fields.base_offset..self.fields.last_offset().saturating_add(1)
    }

    /// Sets the base offset and the partition leader epoch, which the checksum does not cover.
    pub(super) fn set_offset_and_epoch(&mut self, base_offset: i64, leader_epoch: i32) {
        (self.fields.base_offset, self.fields.partition_leader_epoch) = (base_offset, leader_epoch);
        set_offset_and_epoch(&mut self.bytes, base_offset, leader_epoch);
    }
}

/// A batch that has no offsets yet: its header, and its encoded records.
pub(super) type EncodedBatch<'a> = (EncodedHeader, &'a [u8]);

/// A batch with its offsets and leader epoch, for the host to store.
#[derive(Clone, Copy, Debug)]
pub struct LogBatch<'a> {
    pub(super) header: &'a EncodedHeader,
    pub(super) records: &'a [u8],
    /// A buffer that may contain `records`.
    pub(super) buffer: Option<&'a Bytes>,
    pub(super) content: Content,
    /// Whether a client has written the batch, and not a coordinator.
    pub(super) is_produced: bool,
    pub(super) log: &'a PartitionLog,
}

impl<'a> LogBatch<'a> {
    /// The header.
    pub const fn header(&self) -> &'a BatchHeader {
        &self.header.fields
    }

    /// The offsets of the records.
    pub const fn offsets(&self) -> Range<i64> {
        self.header.offsets()
    }

    /// The bytes to store, in two parts for a vectored write: `concat()` joins them.
    pub const fn parts(&self) -> [&'a [u8]; 2] {
        [&self.header.bytes, self.records]
    }

    /// The log's state before this batch is appended. If the batch starts a segment, take the
    /// segment's producer snapshot from this state.
    pub const fn log(&self) -> &'a PartitionLog {
        self.log
    }
}

/// A [`LogBatch`] that the host can keep while it awaits its storage.
#[derive(Clone, Debug)]
pub struct OwnedBatch {
    partition: TopicPartition,
    header: EncodedHeader,
    records: Bytes,
    pub(super) is_produced: bool,
}

impl OwnedBatch {
    /// Copies the records, unless the batch has their buffer.
    pub(super) fn new(batch: &LogBatch<'_>) -> Self {
        let &LogBatch { header, records, buffer, is_produced, log, .. } = batch;
        let Range { start, end } = records.as_ptr_range();
        let records = match buffer.map(|it| (it, it.as_ptr_range())) {
            Some((buffer, range)) if range.start <= start && end <= range.end => {
                buffer.slice_ref(records)
            }
            _ => Bytes::copy_from_slice(records),
        };
        Self { partition: log.partition().clone(), header: *header, records, is_produced }
    }

    /// The [parts](Self::parts), without a copy.
    #[cfg(feature = "wire")]
    pub(crate) const fn borrowed_parts(&self) -> (&[u8; BATCH_HEADER_SIZE], &Bytes) {
        (&self.header.bytes, &self.records)
    }

    /// The same batch at another offset.
    pub(super) fn at(&self, base_offset: i64) -> Self {
        let mut batch = self.clone();
        batch.header.set_offset_and_epoch(base_offset, self.header().partition_leader_epoch);
        batch
    }

    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The header.
    pub const fn header(&self) -> &BatchHeader {
        &self.header.fields
    }

    /// The offsets of the records.
    pub const fn offsets(&self) -> Range<i64> {
        self.header.offsets()
    }

    /// The size of the [parts](Self::parts) together.
    pub const fn size_bytes(&self) -> usize {
        BATCH_HEADER_SIZE + self.records.len()
    }

    /// The bytes to store, in two parts. Only the header is copied.
    pub fn parts(&self) -> [Bytes; 2] {
        [Bytes::copy_from_slice(&self.header.bytes), self.records.clone()]
    }
}

/// Encodes the records of a coordinator's writes, into one reused buffer.
#[derive(Clone, Debug, Default)]
pub(super) struct BatchEncoder {
    records: Vec<u8>,
    count: i32,
    is_too_large: bool,
}

impl BatchEncoder {
    pub(super) fn clear(&mut self) {
        /// Limits the capacity that the buffer retains after a rare large write.
        const MAX_RETAINED_CAPACITY: usize = 64 << 10;
        self.records.clear();
        self.records.shrink_to(MAX_RETAINED_CAPACITY);
        (self.count, self.is_too_large) = (0, false);
    }

    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.is_too_large |= put_record(self.count, Some(key), value, &mut self.records).is_none();
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn finish(&self, header: BatchHeader) -> Result<EncodedBatch<'_>, LogError> {
        let (bytes, count) = (BATCH_HEADER_SIZE + self.records.len(), self.count);
        if self.is_too_large || i32::try_from(bytes).is_err() {
            return Err(RecordBatchError::TooLarge { bytes }.into());
        }
        let header = BatchHeader { count, last_offset_delta: count - 1, ..header };
        Ok((EncodedHeader::new(header, &self.records), &self.records))
    }
}
