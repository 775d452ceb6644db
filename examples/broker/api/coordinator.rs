//! `FindCoordinator`: this broker coordinates every group and every transaction.
//!
//! Other key types get `INVALID_REQUEST`, which clients do not retry.

use super::advertised;
use crate::broker::{Broker, NODE_ID};
use crate::server::Peer;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

/// The first version that asks for several keys at once.
const FIRST_WITH_KEYS: i16 = 4;

/// Kinds of keys.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub(super) fn answer(
    broker: &Broker,
    peer: &Peer,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let coordinator = match request.key_type {
        GROUP => opened(broker, peer, broker.groups.open(broker)),
        TRANSACTION => opened(broker, peer, broker.transactions.start(broker)),
        _ => refused(ErrorCode::InvalidRequest, "this broker has no such coordinator"),
    };
    if version < FIRST_WITH_KEYS {
        // As in Kafka, these versions name the error even if there is none.
        let none = Some(StrBytes::from_static_str(ErrorCode::None.name()));
        let message = if coordinator.error_code == 0 { none } else { coordinator.error_message };
        return FindCoordinatorResponse::default()
            .with_error_code(coordinator.error_code)
            .with_error_message(message)
            .with_node_id(coordinator.node_id)
            .with_host(coordinator.host)
            .with_port(coordinator.port);
    }
    let keys = request.coordinator_keys.into_iter();
    let coordinators = keys.map(|key| coordinator.clone().with_key(key)).collect();
    FindCoordinatorResponse::default().with_coordinators(coordinators)
}

/// The answer once the log of a coordinator is there, or cannot be created.
fn opened(broker: &Broker, peer: &Peer, opened: Result<(), ErrorCode>) -> Coordinator {
    if opened.is_err() {
        return refused(ErrorCode::CoordinatorNotAvailable, "its log cannot be created");
    }
    let (host, port) = advertised(broker, peer);
    Coordinator::default().with_node_id(BrokerId(NODE_ID)).with_host(host).with_port(port)
}

fn refused(error: ErrorCode, text: &'static str) -> Coordinator {
    Coordinator::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_static_str(text)))
        .with_node_id(BrokerId(-1))
        .with_port(-1)
}
