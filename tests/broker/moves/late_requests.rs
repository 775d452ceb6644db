//! The requests that must have no effect once their connection is closed.
//!
//! A sender that gives a request up closes its connection, repeats the request, and goes on. Below
//! `transaction.version` 2, the first copy could then change the producer's next transaction. With any
//! version, it could undo a later commit of offsets.

use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, RequestHeader};

/// Other requests still count, since a client need not wait for its last `Produce` or `LeaveGroup`.
const DROPPED_AFTER_CLOSE: [ApiKey; 9] = [
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::TxnOffsetCommit,
    ApiKey::OffsetCommit,
    ApiKey::OffsetDelete,
    ApiKey::DeleteGroups,
];

pub(super) fn is_dropped_after_close(header: &RequestHeader) -> bool {
    DROPPED_AFTER_CLOSE.iter().any(|&api| api as i16 == header.request_api_key)
}
