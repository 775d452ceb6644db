//! A record batch on its way into a log, and the error of an append.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use thiserror::Error;

use super::log::PartitionLog;
use crate::codec::{BatchHeader, HEADER, RecordBatch, RecordBatchError, put_record, seal_header};
use crate::error_code::ErrorCode;
use crate::producer::{ProducerAppendError, VerificationError};

/// Why a batch is not appended to a [`PartitionLog`]. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LogError {
    /// The bytes are not one valid record batch.
    #[error(transparent)]
    Batch(#[from] RecordBatchError),
    /// The batch as a whole breaks a rule of the protocol or of the topic.
    #[error("{reason}")]
    Invalid {
        /// The error for the client.
        code: ErrorCode,
        /// The rule.
        reason: &'static str,
    },
    /// Some records break a rule of the topic. The client may send the others again.
    #[error("{reason}")]
    Records {
        /// The error for the client.
        code: ErrorCode,
        /// The rule that decides the code.
        reason: &'static str,
        /// The `record_errors` of the response.
        errors: Vec<RecordError>,
    },
    /// The host's [`RecordCodec`](super::RecordCodec) cannot decode or encode the records.
    #[error("{message}")]
    Codec {
        /// `INVALID_RECORD`, or `MESSAGE_TOO_LARGE` at a limit of the host: producers then split
        /// the batch.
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
    /// The transaction coordinator has not admitted the partition to the transaction.
    #[error("the partition is not admitted to the transaction: {code}")]
    NotAdmitted {
        /// The coordinator's error, translated for the client's request.
        code: ErrorCode,
    },
    /// This broker does not lead the partition, or not in the epoch of the request.
    #[error("this broker is not the leader")]
    NotLeader,
    /// The host's storage has refused the batch.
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
    /// The rule that it breaks.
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
}

impl From<LogError> for ErrorCode {
    fn from(error: LogError) -> Self {
        error.code()
    }
}

/// The header of a batch, decoded and as bytes with the checksum.
#[derive(Clone, Copy, Debug)]
pub(super) struct SealedHeader {
    pub(super) fields: BatchHeader,
    bytes: [u8; HEADER],
}

impl SealedHeader {
    /// The header of these encoded records. O(bytes), for the checksum.
    pub(super) fn new(fields: BatchHeader, records: &[u8]) -> Self {
        let mut bytes = fields.to_bytes();
        seal_header(&mut bytes, records);
        Self { fields, bytes }
    }

    /// The header and the encoded records of a batch with a valid checksum. O(1).
    pub(super) fn split<'a>(batch: &RecordBatch<'a>) -> EncodedBatch<'a> {
        let fields = *batch.header();
        match batch.bytes().split_first_chunk() {
            Some((&bytes, records)) => (Self { fields, bytes }, records),
            None => (Self::new(fields, &[]), &[]),
        }
    }

    /// Sets the two fields that the checksum does not cover.
    pub(super) fn set_offset_and_epoch(&mut self, base_offset: i64, leader_epoch: i32) {
        (self.fields.base_offset, self.fields.partition_leader_epoch) = (base_offset, leader_epoch);
        self.bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        self.bytes[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
    }
}

/// A batch that has no offsets yet: its header, and its encoded records.
pub(super) type EncodedBatch<'a> = (SealedHeader, &'a [u8]);

/// A batch with its offsets and leader epoch, for the host to store.
#[derive(Clone, Copy, Debug)]
pub struct LogBatch<'a> {
    pub(super) header: &'a SealedHeader,
    pub(super) records: &'a [u8],
    pub(super) log: &'a PartitionLog,
}

impl<'a> LogBatch<'a> {
    /// The header.
    pub const fn header(&self) -> &'a BatchHeader {
        &self.header.fields
    }

    /// The offsets of the records.
    pub const fn offsets(&self) -> Range<i64> {
        self.header().base_offset..self.header().last_offset().saturating_add(1)
    }

    /// The bytes to store, in two parts for a vectored write: `concat()` joins them.
    pub const fn parts(&self) -> [&'a [u8]; 2] {
        [&self.header.bytes, self.records]
    }

    /// The log without this batch. If the batch starts a segment, take the segment's producer
    /// snapshot from it.
    pub const fn log(&self) -> &'a PartitionLog {
        self.log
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
        /// A rare large write does not keep its memory.
        const KEPT: usize = 64 << 10;
        self.records.clear();
        self.records.shrink_to(KEPT);
        (self.count, self.is_too_large) = (0, false);
    }

    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.is_too_large |= put_record(self.count, Some(key), value, &mut self.records).is_none();
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn finish(&self, header: BatchHeader) -> Result<EncodedBatch<'_>, LogError> {
        let (bytes, count) = (HEADER + self.records.len(), self.count);
        if self.is_too_large || i32::try_from(bytes).is_err() {
            return Err(RecordBatchError::TooLarge { bytes }.into());
        }
        let header = BatchHeader { count, last_offset_delta: count - 1, ..header };
        Ok((SealedHeader::new(header, &self.records), &self.records))
    }
}
