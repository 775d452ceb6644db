//! The messages of a broker that is a member of a cluster (feature `cluster`).
//!
//! | to the active controller | [`ControllerConnection`] |
//! | --- | --- |
//! | `ApiVersions`, first on each connection | [`api_versions`](ControllerConnection::api_versions) |
//! | `BrokerRegistration` 0–4, `BrokerHeartbeat` 0–2 | [`register`](ControllerConnection::register), [`heartbeat`](ControllerConnection::heartbeat) |
//! | `AssignReplicasToDirs` 0 | [`assign_replicas_to_dirs`](ControllerConnection::assign_replicas_to_dirs) |
//! | `Envelope` 0, for the APIs of [`forwarded_versions`] | [`forward`](ControllerConnection::forward) |
//! | `Envelope` 0, for the topics that are auto-created for a client | [`forward_create_topics`](ControllerConnection::forward_create_topics) |
//! | `CreateTopics` 2–7, `AllocateProducerIds` 0 | [`create_topics`](ControllerConnection::create_topics), [`allocate_producer_ids`](ControllerConnection::allocate_producer_ids) |
//!
//! The host (the broker that embeds this crate) owns the socket. After a disconnect or
//! `NOT_CONTROLLER` it looks up [`Replica::leader_node`](crate::kraft::Replica::leader_node),
//! connects, and retries the request. Registration and heartbeats need a separate connection, since
//! a forwarded request can take seconds.
//!
//! [`ClusterView`] builds the responses to `Metadata`, `DescribeCluster`, `DescribeTopicPartitions`
//! and `FindCoordinator` from a metadata image, for [one client](ClusterView::with_authorizer).

mod connection;
mod forward;
mod lifecycle;
mod responses;

pub use connection::{Call, ControllerConnection};
pub use forward::{Forwarded, Principal, forwarded_versions, internal_topic};
pub use responses::ClusterView;

use crate::error_code::ErrorCode;

/// Returns `value`, or the error if `error_code` is not `NONE`.
fn to_result<T>(error_code: i16, value: T) -> Result<T, ErrorCode> {
    match ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(value),
        error => Err(error),
    }
}
