//! The requests of a transaction coordinator, and their errors.

use thiserror::Error;

use super::entry::{NO_TIMEOUT, ProducerKey, TransactionState};
use crate::error_code::ErrorCode;
use crate::time::{Monotonic, Timestamp};
use crate::topic::TopicName;
use crate::transaction_version::TransactionVersion;

/// The next unassigned producer id, or the reason why there is none.
///
/// Before each call, the host refills the slot if it is empty or holds an error. Use a source that
/// never returns a producer id twice, such as [`ProducerIds`](crate::producer::ProducerIds). A call
/// takes at most one producer id, and most calls take none. If a call needs a producer id and the
/// slot is empty, the client gets `COORDINATOR_LOAD_IN_PROGRESS` and retries.
pub type ProducerIdSlot = Option<Result<i64, ErrorCode>>;

/// The environment passed to each call: clocks, the transaction version and the next producer id.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct TransactionEnv<'a> {
    /// The monotonic time, for deadlines.
    pub now: Monotonic,
    /// The wall-clock time, for timestamps in records.
    pub time: Timestamp,
    /// The cluster's finalized level of `transaction.version`.
    pub transaction_version: TransactionVersion,
    /// The next producer id.
    pub producer_id: &'a mut ProducerIdSlot,
}

impl TransactionEnv<'_> {
    pub(super) fn take_producer_id(&mut self) -> Result<i64, TransactionError> {
        let next = self.producer_id.take().unwrap_or(Err(ErrorCode::CoordinatorLoadInProgress));
        next.map_err(|code| TransactionError::NoProducerId { code })
    }
}

/// The fields of `InitProducerId`, from a client with a transactional id.
///
/// A client without a transactional id needs no coordinator. It gets a new producer id with epoch
/// 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of InitProducerIdRequest")]
#[doc(alias = "InitProducerIdRequest")]
pub struct InitProducerId<'a> {
    /// The transactional id.
    pub transactional_id: &'a str,
    /// The transaction timeout, in milliseconds.
    pub timeout_ms: i32,
    /// Whether the transactions belong to a two-phase commit and have no timeout. Kafka:
    /// `Enable2Pc`.
    pub enable_two_phase_commit: bool,
    /// Whether to keep a prepared transaction (`KeepPreparedTxn`). Such a request is rejected, as
    /// in Kafka 4.4.
    pub keep_prepared: bool,
    /// The producer id and epoch in the request. `None` if both are -1.
    #[doc(alias = "expectedProducerIdAndEpoch")]
    pub expected: Option<ProducerKey>,
}

impl InitProducerId<'_> {
    /// The timeout of the client's transactions, in milliseconds.
    pub(super) const fn timeout(&self) -> i32 {
        if self.enable_two_phase_commit { NO_TIMEOUT } else { self.timeout_ms }
    }
}

/// Partitions of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a topic and its partitions")]
pub struct TopicPartitions<'a> {
    /// The topic's name from the host's metadata. The coordinator shares the string instead of
    /// copying it.
    pub topic: &'a TopicName,
    /// The partition indexes.
    pub partitions: &'a [i32],
}

/// The fields of `AddPartitionsToTxn` for one transactional id.
///
/// `AddOffsetsToTxn` is the same request for one partition: the group's partition of
/// `__consumer_offsets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of AddPartitionsToTxnTransaction")]
#[doc(alias = "AddPartitionsToTxn")]
pub struct AddPartitions<'a> {
    /// The transactional id; empty if the request has none.
    pub transactional_id: &'a str,
    /// The producer that sends the request, or for which a broker sends it.
    pub producer: ProducerKey,
    /// The partitions that the producer is about to write to.
    pub partitions: &'a [TopicPartitions<'a>],
    /// `V2` for `AddPartitionsToTxn` from version 4 on, which brokers send; else `V0`.
    pub client_version: TransactionVersion,
}

/// The fields of `EndTxn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of EndTxnRequest")]
#[doc(alias = "EndTxn")]
pub struct EndTransaction<'a> {
    /// The transactional id; empty if the request has none.
    pub transactional_id: &'a str,
    /// The producer that sends the request.
    pub producer: ProducerKey,
    /// Whether to commit the transaction. `false` aborts it.
    pub commit: bool,
    /// `V2` for `EndTxn` from version 5 on, else `V0`.
    pub client_version: TransactionVersion,
}

/// Why a request is rejected.
///
/// A rejected request changes nothing, with one exception: below level 2 of `transaction.version` a
/// producer stays fenced if the abort of its transaction cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The request has no transactional id.
    #[error("a request without a transactional id")]
    NoId,
    /// The request has a producer id without an epoch, or an epoch without a producer id.
    #[error("producer id {} with epoch {}", received.id, received.epoch)]
    HalfProducer {
        /// The producer id and epoch in the request. The missing field is -1.
        received: ProducerKey,
    },
    /// The client asks for two-phase commit, which is disabled.
    #[error("two-phase commit is not enabled")]
    TwoPhaseCommit,
    /// The client wants to keep a prepared transaction, which Kafka 4.4 does not support (KIP-939).
    #[error("prepared transactions cannot be kept")]
    KeepPrepared,
    /// The client's transaction timeout is not positive, or exceeds the maximum.
    #[error("a transaction timeout of {timeout_ms} ms, not in 1..={max_ms}")]
    Timeout {
        /// The timeout in the request, in milliseconds.
        timeout_ms: i32,
        /// The maximum transaction timeout, in milliseconds.
        max_ms: i32,
    },
    /// The transactional id is unknown, or belongs to another producer id.
    #[error("producer {} is not that of the transactional id", received.id)]
    UnknownProducer {
        /// The producer in the request.
        received: ProducerKey,
    },
    /// A later producer with the same transactional id has fenced the producer in the request.
    #[error("epoch {} of producer {} is fenced by {}", received.epoch, received.id, current.epoch)]
    Fenced {
        /// The producer in the request.
        received: ProducerKey,
        /// The current producer id and epoch of the transactional id.
        current: ProducerKey,
    },
    /// The previous transaction is still being completed, or a state transition of the
    /// transactional id is being written. The client retries.
    #[error("a change of the transactional id is under way")]
    Concurrent,
    /// The state of the transaction does not allow the request.
    #[error("not possible in state {state}")]
    State {
        /// The state of the transaction.
        state: TransactionState,
    },
    /// The partition is not in the transaction. The client aborts the transaction and continues.
    #[error("the partition is not in the transaction")]
    NotInTransaction,
    /// The request needs a producer id, and none is available.
    #[error("no producer id: {code}")]
    NoProducerId {
        /// The error in the [`ProducerIdSlot`].
        code: ErrorCode,
    },
    /// The request would add a transactional id beyond the limit.
    #[error("{ids} transactional ids are known already")]
    TooManyIds {
        /// The number of transactional ids that the coordinator has.
        ids: usize,
    },
    /// The transactional id in `DescribeTransactions` is unknown.
    #[error("no such transactional id")]
    UnknownId,
    /// The coordinator is still being loaded.
    #[error("the coordinator is being loaded")]
    Loading,
    /// The write to the log failed, or the coordinator is closed.
    #[error("not written: {code}")]
    NotWritten {
        /// The error code of the response.
        code: ErrorCode,
    },
    /// The request would take the coordinator beyond its
    /// [limit on bytes](super::TransactionConfig::with_bytes_max).
    #[error("the coordinator holds {bytes} bytes, and has no room for more")]
    TooManyBytes {
        /// The bytes that the coordinator holds.
        bytes: usize,
    },
    /// Replication lags so far that the [limit on pending
    /// writes](super::TransactionConfig::with_pending_writes_max) is reached.
    #[error("{writes} writes are not committed yet")]
    TooManyPendingWrites {
        /// The number of pending writes.
        writes: usize,
    },
    /// With the new partitions, the records of the transaction would not fit into
    /// [a batch](super::TransactionConfig::with_batch_max_bytes).
    #[error("the transaction's record would take up to {bytes} bytes, more than {max}")]
    RecordTooLarge {
        /// An upper bound of the batch's size.
        bytes: usize,
        /// The size limit of a batch.
        max: usize,
    },
    /// The transactional id has more than 32,767 bytes, the limit of a request and of a record key.
    #[error("a transactional id of {bytes} bytes")]
    IdTooLong {
        /// The length of the transactional id, in bytes.
        bytes: usize,
    },
}

impl TransactionError {
    /// The error of a closed coordinator. Another broker may now coordinate the transactional id.
    pub(super) const CLOSED: Self = Self::NotWritten { code: ErrorCode::NotCoordinator };

    /// Returns the error code that Kafka sends for this error.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoId | Self::IdTooLong { .. } | Self::HalfProducer { .. } => {
                ErrorCode::InvalidRequest
            }
            Self::TwoPhaseCommit => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::KeepPrepared => ErrorCode::UnsupportedVersion,
            Self::Timeout { .. } => ErrorCode::InvalidTransactionTimeout,
            Self::UnknownProducer { .. } => ErrorCode::InvalidProducerIdMapping,
            Self::Fenced { .. } => ErrorCode::ProducerFenced,
            Self::Concurrent => ErrorCode::ConcurrentTransactions,
            Self::State { .. } => ErrorCode::InvalidTxnState,
            Self::NotInTransaction => ErrorCode::TransactionAbortable,
            Self::TooManyIds { .. } | Self::TooManyBytes { .. } | Self::RecordTooLarge { .. } => {
                ErrorCode::PolicyViolation
            }
            Self::TooManyPendingWrites { .. } => ErrorCode::CoordinatorNotAvailable,
            Self::UnknownId => ErrorCode::TransactionalIdNotFound,
            Self::Loading => ErrorCode::CoordinatorLoadInProgress,
            Self::NoProducerId { code } | Self::NotWritten { code } => *code,
        }
    }

    /// Maps the error code of a failed write to the error for the client.
    pub(super) const fn from_write_error(code: ErrorCode) -> Self {
        let code = match code {
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
            ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => {
                ErrorCode::NotCoordinator
            }
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                ErrorCode::UnknownServerError
            }
            code => code,
        };
        Self::NotWritten { code }
    }
}
