//! KIP-890 by request version: whether the leader adds a partition to the transaction or only
//! verifies it, and which errors the client can handle.

use super::verification::EpochBump;
use crate::error_code::ErrorCode;

/// Which parts of KIP-890 a client supports, derived from the version of its request.
///
/// Before the first transactional batch of a partition, the partition's leader sends
/// `AddPartitionsToTxn` to the transaction coordinator. This type decides that request's
/// `verifyOnly` flag, and maps the coordinator's error to the error for the client. Pass
/// `NETWORK_EXCEPTION` if there was no response.
///
/// | coordinator's error | `Produce` | `TxnOffsetCommit` |
/// | --- | --- | --- |
/// | no response | `NOT_ENOUGH_REPLICAS` | `COORDINATOR_LOAD_IN_PROGRESS` |
/// | `COORDINATOR_LOAD_IN_PROGRESS`, `COORDINATOR_NOT_AVAILABLE`, `NOT_COORDINATOR` | `NOT_ENOUGH_REPLICAS` | unchanged |
/// | `CONCURRENT_TRANSACTIONS` | `NOT_ENOUGH_REPLICAS` up to version 11 | unchanged |
/// | `PRODUCER_FENCED` | `INVALID_PRODUCER_EPOCH` | same as `Produce` |
/// | `TRANSACTION_ABORTABLE` | `INVALID_TXN_STATE` up to version 10 | `INVALID_TXN_STATE` up to version 3 |
/// | `CLUSTER_AUTHORIZATION_FAILED` | `INVALID_TXN_STATE` | same as `Produce` |
///
/// From `Produce` 12 on, Kafka's leader retries `CONCURRENT_TRANSACTIONS` every 20 ms, for 100 ms,
/// before it returns that error. Without that, franz-go can wait five seconds for each transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[doc(alias = "TransactionSupportedOperation")]
#[non_exhaustive]
pub enum TransactionSupport {
    /// The client adds partitions itself, and the leader verifies.
    Legacy,
    /// Like `Legacy`, and the client also handles `TRANSACTION_ABORTABLE`.
    AbortableError,
    /// Transaction version 2: the leader adds partitions, and each transaction has a new epoch.
    AddPartitions,
}

impl TransactionSupport {
    /// Kafka's `add.partitions.to.txn.retry.backoff.ms`.
    pub(crate) const RETRY_BACKOFF_MS: u32 = 20;

    /// The number of backoffs within Kafka's `add.partitions.to.txn.retry.backoff.max.ms`.
    ///
    /// Deviation: Kafka retries for 100 ms, including the time that the attempts take, and does not
    /// retry for `TxnOffsetCommit`.
    pub(crate) const MAX_RETRIES: u8 = 5;

    /// The support level of a `Produce` request at this version.
    pub const fn of_produce(version: i16) -> Self {
        match version {
            ..=10 => Self::Legacy,
            11 => Self::AbortableError,
            _ => Self::AddPartitions,
        }
    }

    /// The support level of a `TxnOffsetCommit` request at this version.
    pub const fn of_txn_offset_commit(version: i16) -> Self {
        match version {
            ..=3 => Self::Legacy,
            4 => Self::AbortableError,
            _ => Self::AddPartitions,
        }
    }

    /// Whether the leader adds the partition to the transaction. Otherwise it only verifies.
    pub const fn adds_partitions(self) -> bool {
        matches!(self, Self::AddPartitions)
    }

    /// Whether the client bumps its epoch at the end of each transaction.
    pub const fn epoch_bump(self) -> EpochBump {
        if self.adds_partitions() { EpochBump::Supported } else { EpochBump::Unsupported }
    }

    /// The result of one partition in the coordinator's response. `OPERATION_NOT_ATTEMPTED` only says that
    /// another partition has failed, and clients would not retry it. So it counts as no response.
    pub(crate) const fn result_of_partition(code: ErrorCode) -> ErrorCode {
        match code {
            ErrorCode::OperationNotAttempted => ErrorCode::NetworkException,
            code => code,
        }
    }

    /// The error in the `Produce` response for this error of the coordinator.
    pub const fn produce_error(self, error: ErrorCode) -> ErrorCode {
        match error {
            // Clients retry `NOT_ENOUGH_REPLICAS` without a metadata refresh.
            ErrorCode::NetworkException
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
            ErrorCode::ConcurrentTransactions if !self.adds_partitions() => {
                ErrorCode::NotEnoughReplicas
            }
            other => self.supported_error(other),
        }
    }

    /// The error in the `TxnOffsetCommit` response for this error of the coordinator.
    pub const fn offset_commit_error(self, error: ErrorCode) -> ErrorCode {
        match error {
            // Clients retry `COORDINATOR_LOAD_IN_PROGRESS` without another `FindCoordinator`
            // request.
            ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
            other => self.supported_error(other),
        }
    }

    const fn supported_error(self, error: ErrorCode) -> ErrorCode {
        match (error, self) {
            (ErrorCode::ProducerFenced, _) => ErrorCode::InvalidProducerEpoch,
            (ErrorCode::ClusterAuthorizationFailed, _)
            | (ErrorCode::TransactionAbortable, Self::Legacy) => ErrorCode::InvalidTxnState,
            _ => error,
        }
    }
}
