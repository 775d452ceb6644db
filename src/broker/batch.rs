//! A record batch on its way into a log, and the error of an append.

use alloc::vec::Vec;
use core::ops::Range;
use thiserror::Error;

use crate::codec::{BatchHeader, HEADER, RecordBatchError, put_record, seal_header};
use crate::error_code::ErrorCode;
use crate::producer::{ProducerAppendError, VerificationError};

/// Why a batch is not appended to a [`PartitionLog`](super::PartitionLog). Nothing has changed.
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
    /// One record breaks a rule of the topic.
    #[error("record {index}: {reason}")]
    Record {
        /// The error for the client.
        code: ErrorCode,
        /// The index of the record in its batch, for `record_errors`.
        index: i32,
        /// The rule.
        reason: &'static str,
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

impl LogError {
    /// Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Batch(error) => error.code(),
            Self::Producer(error) => error.code(),
            Self::Verification(error) => error.code(),
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::Invalid { code, .. }
            | Self::Record { code, .. }
            | Self::NotAdmitted { code }
            | Self::Storage { code } => *code,
        }
    }

    pub(super) const fn invalid(reason: &'static str) -> Self {
        Self::Invalid { code: ErrorCode::InvalidRecord, reason }
    }
}

/// A batch with its offsets and leader epoch, for the host to store.
#[derive(Clone, Copy, Debug)]
pub struct LogBatch<'a> {
    pub(super) header: BatchHeader,
    header_bytes: [u8; HEADER],
    records: &'a [u8],
}

impl<'a> LogBatch<'a> {
    /// A batch of these encoded records. O(bytes), for the checksum.
    pub(super) fn new(header: BatchHeader, records: &'a [u8]) -> Self {
        let mut header_bytes = header.to_bytes();
        seal_header(&mut header_bytes, records);
        Self { header, header_bytes, records }
    }

    /// A batch whose bytes have this header and a valid checksum. O(1).
    pub(super) fn sealed(header: BatchHeader, bytes: &'a [u8]) -> Self {
        match bytes.split_first_chunk() {
            Some((&header_bytes, records)) => Self { header, header_bytes, records },
            None => Self::new(header, &[]),
        }
    }

    /// Sets the two fields that the checksum does not cover.
    pub(super) fn at(mut self, base_offset: i64, leader_epoch: i32) -> Self {
        (self.header.base_offset, self.header.partition_leader_epoch) = (base_offset, leader_epoch);
        self.header_bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        self.header_bytes[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
        self
    }

    /// The header.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The offsets of the records.
    pub const fn offsets(&self) -> Range<i64> {
        self.header.base_offset..self.header.last_offset().saturating_add(1)
    }

    /// The bytes to store, in two parts for a vectored write: `concat()` joins them.
    pub const fn parts(&self) -> [&[u8]; 2] {
        [&self.header_bytes, self.records]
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

    pub(super) fn finish(&self, header: BatchHeader) -> Result<LogBatch<'_>, LogError> {
        let (bytes, count) = (HEADER + self.records.len(), self.count);
        if self.is_too_large || i32::try_from(bytes).is_err() {
            return Err(RecordBatchError::TooLarge { bytes }.into());
        }
        let header = BatchHeader { count, last_offset_delta: count - 1, ..header };
        Ok(LogBatch::new(header, &self.records))
    }
}
