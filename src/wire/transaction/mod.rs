//! The messages of the transaction coordinator, for [`crate::transaction`].
//!
//! Producers send the first four APIs in the table, and admin clients the next two. Brokers send
//! the remaining APIs to other brokers and to the controller.
//!
//! | API | versions | request | response |
//! | --- | --- | --- | --- |
//! | `InitProducerId` | 0 to 5 | [`init_producer_id`] | [`init_producer_id_response`] |
//! | `AddPartitionsToTxn` | 0 to 5 | [`added_partitions`] | [`AddPartitionsReply`] |
//! | `AddOffsetsToTxn` | 0 to 4 | [`with_add_offsets`] | [`add_offsets_response`] |
//! | `EndTxn` | 0 to 5 | [`end_transaction`] | [`end_transaction_response`] |
//! | `DescribeTransactions` | 0 | its `transactional_ids` field | [`transaction_state`], for each transactional id |
//! | `ListTransactions` | 0 to 2 | [`ListFilters`] | [`ListFilters::response`] |
//! | `AddPartitionsToTxn`, from a partition's leader | 4 and 5 | [`AdmissionBatch`], or [`add_partitions_request`] | [`AdmissionBatch::outcomes`], or [`add_partitions_results`] |
//! | `WriteTxnMarkers`, from a coordinator | 1 and 2 | [`MarkerBatch`] | [`MarkerBatch::outcomes`] |
//! | `WriteTxnMarkers`, at a partition's leader | 1 and 2 | [`markers()`] | [`markers_response`] |
//! | `AllocateProducerIds` | 0 | [`allocate_producer_ids`] | [`allocated_producer_ids`] |
//!
//! Old clients do not know `PRODUCER_FENCED`. The functions that build responses take the request
//! version, and replace that error with `INVALID_PRODUCER_EPOCH` where Kafka does.
//!
//! # Example: from request bytes to response bytes
//!
//! ```
//! use kafka_coordination::transaction::{
//!     TransactionAnswer, TransactionConfig, TransactionCoordinator, TransactionEffect,
//!     TransactionEnv,
//! };
//! use kafka_coordination::wire::bytes::{Bytes, BytesMut};
//! use kafka_coordination::wire::kafka_protocol::messages::{RequestKind, ResponseKind};
//! use kafka_coordination::wire::transaction::{init_producer_id, init_producer_id_response};
//! use kafka_coordination::wire::{Preamble, decode_request, encode_response};
//! use kafka_coordination::{Monotonic, RequestId, Timestamp, TransactionVersion};
//! use std::collections::HashMap;
//!
//! // In-flight requests, by the request id passed to the coordinator.
//! let mut waiting: HashMap<RequestId, Preamble> = HashMap::new();
//! let mut producer_id = Some(Ok(4_000));
//! let env = &mut TransactionEnv {
//!     now: Monotonic::from_millis(0),
//!     time: Timestamp::from_millis(1_700_000_000_000),
//!     transaction_version: TransactionVersion::V2,
//!     producer_id: &mut producer_id,
//! };
//! let mut coordinator = TransactionCoordinator::new(TransactionConfig::default(), 1);
//! coordinator.loaded_at(0, 0, env);
//!
//! // InitProducerId (22) version 0: transactional id "payments", transaction timeout 60000 ms.
//! let request = b"\0\x16\0\0\0\0\0\x07\xff\xff\0\x08payments\0\0\xea\x60";
//! let preamble = Preamble::read(request)?;
//! let (_header, body) = decode_request(Bytes::from_static(request))?;
//! if let RequestKind::InitProducerId(request) = &body {
//!     match init_producer_id(request)? {
//!         Some(init) => {
//!             waiting.insert(RequestId(1), preamble);
//!             coordinator.init_producer_id(RequestId(1), &init, env);
//!         }
//!         None => { /* Respond with a new producer id with epoch 0. */ }
//!     }
//! }
//!
//! let mut response = BytesMut::new();
//! while let Some(effect) = coordinator.poll_effect() {
//!     match effect {
//!         TransactionEffect::Append { write, .. } => {
//!             coordinator.appended_at(write, Ok(0), env);
//!             coordinator.committed(1, env);
//!         }
//!         TransactionEffect::Answer { request, answer } => {
//!             let preamble = waiting.remove(&request).ok_or("answered once")?;
//!             if let TransactionAnswer::InitProducerId(result) = answer {
//!                 let result = result.map_err(|error| error.code());
//!                 let body = init_producer_id_response(result, preamble.api_version);
//!                 encode_response(preamble, &ResponseKind::InitProducerId(body), &mut response)?;
//!             }
//!         }
//!         TransactionEffect::Mark { .. } => {}
//!     }
//! }
//! // No throttling, no error, producer 4000 with epoch 0.
//! assert_eq!(&response[..], b"\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0f\xa0\0\0");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod admin;
mod admissions;
mod client;
mod markers;
mod partitions;

pub use admin::{ListFilters, transaction_state};
pub use admissions::AdmissionBatch;
pub use client::{
    add_offsets_response, allocate_producer_ids, allocate_producer_ids_response,
    allocated_producer_ids, end_transaction, end_transaction_response, init_producer_id,
    init_producer_id_response, with_add_offsets,
};
pub use markers::{MarkerBatch, markers, markers_response};
pub(super) use partitions::BATCHED_VERSION;
pub use partitions::{
    AddPartitionsReply, AddedPartitions, add_partitions_request, add_partitions_results,
    added_partitions,
};

use alloc::vec::Vec;
use kafka_protocol::messages::TopicName;

use super::str_bytes;
use crate::error_code::ErrorCode;
use crate::topic::TopicPartition;

/// Groups a sorted list of partitions by topic.
fn by_topic(partitions: &[TopicPartition]) -> impl Iterator<Item = (TopicName, Vec<i32>)> {
    let topics = partitions.chunk_by(|one, other| one.topic == other.topic);
    topics.map(|partitions| {
        let name = partitions.first().map_or_else(Default::default, |it| str_bytes(&it.topic));
        (TopicName(name), partitions.iter().map(|it| it.partition).collect())
    })
}

/// The error with this code. An unknown code becomes `UNKNOWN_SERVER_ERROR`.
fn error_from_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// The error code for a request of this version. Below `fenced_version`, `PRODUCER_FENCED` becomes
/// `INVALID_PRODUCER_EPOCH`.
fn error_code_for_version(error: ErrorCode, version: i16, fenced_version: i16) -> i16 {
    let is_supported = version >= fenced_version || error != ErrorCode::ProducerFenced;
    let error = if is_supported { error } else { ErrorCode::InvalidProducerEpoch };
    error.code()
}
