//! The errors of a produced batch, from its arrival to its append.

use alloc::string::String;
use alloc::vec::Vec;
use thiserror::Error;

use crate::codec::RecordBatchError;
use crate::error_code::ErrorCode;
use crate::producer::rules::judge::ProducerAppendError;
use crate::producer::rules::verification::VerificationError;

/// Why a batch gets no successful response. A call of this crate that returns it has not changed the log.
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
    /// The host's [`RecordCodec`](crate::producer::RecordCodec) cannot decode or encode the records.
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
    /// The host has refused the batch, or its storage has failed.
    #[error("the batch was not stored: {code}")]
    Storage {
        /// The host's error.
        code: ErrorCode,
    },
    /// An error that has only its code, such as `UNKNOWN_TOPIC_ID`. With `REQUEST_TIMED_OUT`, the batch may
    /// be stored.
    #[error("{0}")]
    Code(ErrorCode),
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
            | Self::Storage { code }
            | Self::Code(code) => *code,
        }
    }

    /// The `record_errors` of the response.
    pub fn record_errors(&self) -> &[RecordError] {
        if let Self::Records { errors, .. } = self { errors } else { &[] }
    }

    pub(crate) const fn invalid(reason: &'static str) -> Self {
        Self::Invalid { code: ErrorCode::InvalidRecord, reason }
    }

    #[cfg(feature = "coordinators")]
    pub(crate) const fn misuse(reason: &'static str) -> Self {
        Self::Invalid { code: ErrorCode::UnknownServerError, reason }
    }
}

impl From<ErrorCode> for LogError {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

impl From<LogError> for ErrorCode {
    fn from(error: LogError) -> Self {
        error.code()
    }
}
