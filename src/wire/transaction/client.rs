//! `InitProducerId`, `AddOffsetsToTxn`, `EndTxn` and `AllocateProducerIds`.

use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AllocateProducerIdsRequest,
    AllocateProducerIdsResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, TransactionalId,
};

use super::{error_code_for_version, error_from_code};
use crate::coordinator::partition_of;
use crate::error_code::ErrorCode;
use crate::producer::ProducerIdBlock;
use crate::topic::TopicName;
use crate::transaction::{
    AddPartitions, EndTransaction, InitProducerId, ProducerKey, TopicPartitions, TransactionError,
};
use crate::transaction_version::TransactionVersion;

/// The first version of `EndTxn` that bumps the producer epoch (KIP-890).
const EPOCH_BUMP_VERSION: i16 = 5;

/// The first versions whose clients know `PRODUCER_FENCED`: 4 for `InitProducerId`, and 2 for the
/// other APIs.
pub(super) const PRODUCER_FENCED_VERSION: i16 = 2;
const INIT_PRODUCER_ID_FENCED_VERSION: i16 = 4;

/// Kafka's `NO_PRODUCER_ID` and `NO_PRODUCER_EPOCH`.
const NO_PRODUCER: ProducerKey = ProducerKey::new(-1, -1);

/// Converts an `InitProducerId` request for the coordinator. Returns `None` if the request has no
/// transactional id: respond with a new producer id and epoch 0.
///
/// # Errors
/// [`TransactionError::HalfProducer`] if only one of the producer id and epoch is set.
pub fn init_producer_id(
    request: &InitProducerIdRequest,
) -> Result<Option<InitProducerId<'_>>, TransactionError> {
    let received = ProducerKey::new(*request.producer_id, request.producer_epoch);
    let expected = (received != NO_PRODUCER).then_some(received);
    if expected.is_some() && (received.id == NO_PRODUCER.id || received.epoch == NO_PRODUCER.epoch)
    {
        return Err(TransactionError::HalfProducer { received });
    }
    Ok(request.transactional_id.as_ref().map(|transactional_id| InitProducerId {
        transactional_id,
        timeout_ms: request.transaction_timeout_ms,
        enable_two_phase_commit: request.enable_2_pc,
        keep_prepared: request.keep_prepared_txn,
        expected,
    }))
}

/// The response to an `InitProducerId` request of this version.
pub fn init_producer_id_response(
    result: Result<ProducerKey, ErrorCode>,
    version: i16,
) -> InitProducerIdResponse {
    let (error, producer) = split_result(result, NO_PRODUCER);
    InitProducerIdResponse::default()
        .with_error_code(error_code_for_version(error, version, INIT_PRODUCER_ID_FENCED_VERSION))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
}

fn split_result<T>(result: Result<T, ErrorCode>, fallback: T) -> (ErrorCode, T) {
    match result {
        Ok(value) => (ErrorCode::None, value),
        Err(error) => (error, fallback),
    }
}

/// Converts an `AddOffsetsToTxn` request for the coordinator, and passes the result to `call`. The
/// request adds the group's `__consumer_offsets` partition to the transaction.
///
/// `topic` is the name `__consumer_offsets`, and `partitions` is the partition count of that topic.
pub fn with_add_offsets<T>(
    request: &AddOffsetsToTxnRequest,
    topic: &TopicName,
    partitions: u32,
    call: impl FnOnce(&AddPartitions<'_>) -> T,
) -> T {
    // Partition counts are far below `i32::MAX`.
    let partition = i32::try_from(partition_of(&request.group_id, partitions)).unwrap_or(i32::MAX);
    call(&AddPartitions {
        transactional_id: &request.transactional_id,
        producer: ProducerKey::new(*request.producer_id, request.producer_epoch),
        partitions: &[TopicPartitions { topic, partitions: &[partition] }],
        client_version: TransactionVersion::V0,
    })
}

/// The response to an `AddOffsetsToTxn` request of this version.
pub fn add_offsets_response(
    result: Result<(), ErrorCode>,
    version: i16,
) -> AddOffsetsToTxnResponse {
    let (error, ()) = split_result(result, ());
    AddOffsetsToTxnResponse::default().with_error_code(error_code_for_version(
        error,
        version,
        PRODUCER_FENCED_VERSION,
    ))
}

/// Converts an `EndTxn` request of this version for the coordinator.
pub fn end_transaction(request: &EndTxnRequest, version: i16) -> EndTransaction<'_> {
    let bumps_epoch = version >= EPOCH_BUMP_VERSION;
    EndTransaction {
        transactional_id: &request.transactional_id,
        producer: ProducerKey::new(*request.producer_id, request.producer_epoch),
        commit: request.committed,
        client_version: if bumps_epoch { TransactionVersion::V2 } else { TransactionVersion::V0 },
    }
}

/// The response to an `EndTxn` request of this version.
pub fn end_transaction_response(
    result: Result<Option<ProducerKey>, ErrorCode>,
    version: i16,
) -> EndTxnResponse {
    let (error, producer) = split_result(result, None);
    let producer = producer.unwrap_or(NO_PRODUCER);
    EndTxnResponse::default()
        .with_error_code(error_code_for_version(error, version, PRODUCER_FENCED_VERSION))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
}

/// The `AllocateProducerIds` request for the next block of producer ids. A broker sends it to the
/// controller when [`ProducerIds`](crate::producer::ProducerIds) needs a block.
///
/// `broker_epoch` is the epoch that the broker got when it was registered.
pub fn allocate_producer_ids(broker_id: i32, broker_epoch: i64) -> AllocateProducerIdsRequest {
    AllocateProducerIdsRequest::default()
        .with_broker_id(broker_id.into())
        .with_broker_epoch(broker_epoch)
}

/// The block of producer ids in the controller's response.
///
/// # Errors
/// The controller's error, or `UNKNOWN_SERVER_ERROR` if a successful response has an invalid block.
pub fn allocated_producer_ids(
    response: &AllocateProducerIdsResponse,
) -> Result<ProducerIdBlock, ErrorCode> {
    match error_from_code(response.error_code) {
        ErrorCode::None => {
            ProducerIdBlock::new(*response.producer_id_start, response.producer_id_len)
                .map_err(|_| ErrorCode::UnknownServerError)
        }
        error => Err(error),
    }
}

/// The controller's response to `AllocateProducerIds`.
pub fn allocate_producer_ids_response(
    result: Result<ProducerIdBlock, ErrorCode>,
) -> AllocateProducerIdsResponse {
    match result {
        Ok(block) => AllocateProducerIdsResponse::default()
            .with_producer_id_start(block.first().into())
            .with_producer_id_len(i32::try_from(block.end() - block.first()).unwrap_or(i32::MAX)),
        Err(error) => AllocateProducerIdsResponse::default().with_error_code(error.code()),
    }
}

/// Converts a transactional id to its `kafka-protocol` type.
pub(super) fn to_wire_id(transactional_id: &str) -> TransactionalId {
    TransactionalId(super::str_bytes(transactional_id))
}
