//! Helpers shared by the `KRaft` requests and responses that refer to the metadata partition.

use alloc::vec::Vec;
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::error_code::ErrorCode;
use crate::kraft::message::{Answer, Node, PartitionAnswer, RequestHeader};
use crate::kraft::voters::ListenerName;

/// The topic of the metadata log, which has one partition, 0.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// The topic id of the metadata log.
pub(super) const METADATA_TOPIC_ID: Uuid = Uuid::from_u128(1);

/// The sentinel for an unknown leader.
const NO_LEADER: i32 = -1;

/// The version of a request, and the listener on which it arrived.
pub(super) struct RequestOrigin<'a> {
    pub(super) version: i16,
    pub(super) listener: &'a ListenerName,
}

impl RequestOrigin<'_> {
    pub(super) fn header<'m>(
        &self,
        cluster_id: Option<&'m StrBytes>,
        is_metadata_partition: bool,
    ) -> RequestHeader<'m> {
        RequestHeader {
            cluster_id: cluster_id.map(StrBytes::as_str),
            is_metadata_partition,
            version: self.version,
            listener: self.listener.clone(),
        }
    }
}

/// Returns the only element, or `None` if the list does not have exactly one.
pub(super) const fn single_element<T>(list: &[T]) -> Option<&T> {
    match list {
        [element] => Some(element),
        _ => None,
    }
}

/// The name of the metadata topic, as messages carry it.
pub(super) fn metadata_topic_name() -> TopicName {
    StrBytes::from_static_str(METADATA_TOPIC).into()
}

/// Whether this is the metadata partition, `__cluster_metadata-0`.
pub(super) fn is_metadata(topic: &TopicName, partition: i32) -> bool {
    topic.as_str() == METADATA_TOPIC && partition == 0
}

/// An unknown error code becomes [`ErrorCode::UnknownServerError`].
pub(super) fn error_from_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

pub(super) fn leader_id(leader: Option<i32>) -> i32 {
    leader.unwrap_or(NO_LEADER)
}

/// Builds the result for the metadata partition from the fields of a response.
pub(super) fn partition_response<T>(
    code: i16,
    leader_id: i32,
    epoch: i32,
    body: T,
) -> PartitionAnswer<T> {
    let leader_id = (leader_id >= 0).then_some(leader_id);
    PartitionAnswer { error: error_from_code(code), leader_id, epoch, body }
}

pub(super) fn quorum_response<T>(
    code: i16,
    partition: Option<PartitionAnswer<T>>,
    nodes: Vec<Node>,
) -> Answer<T> {
    Answer { error: error_from_code(code), partition, nodes }
}

/// Defines conversions for node endpoints with a `u16` port. Every response has its own endpoint
/// type.
macro_rules! node_endpoints {
    ($endpoint:ty) => {
        /// The `node_endpoints` of a response; empty below version 1.
        fn endpoints(nodes: &[Node], version: i16) -> Vec<$endpoint> {
            let nodes = if version >= 1 { nodes } else { &[] };
            let endpoint = |node: &Node| {
                <$endpoint>::default()
                    .with_node_id(node.id.into())
                    .with_host(str_bytes(&node.host))
                    .with_port(node.port)
            };
            nodes.iter().map(endpoint).collect()
        }

        fn nodes(endpoints: &[$endpoint]) -> Vec<Node> {
            let node = |it: &$endpoint| Node {
                id: it.node_id.0,
                host: Host::from(it.host.as_str()),
                port: it.port,
            };
            endpoints.iter().map(node).collect()
        }
    };
}

pub(super) use node_endpoints;

/// Converts endpoints to the listeners of a message. Every message has its own listener type.
macro_rules! listeners {
    ($listener:ty, $endpoints:expr) => {{
        let listener = |endpoint: &$crate::kraft::voters::Endpoint| {
            <$listener>::default()
                .with_name($crate::wire::str_bytes(endpoint.listener.as_str()))
                .with_host($crate::wire::str_bytes(&endpoint.host))
                .with_port(endpoint.port)
        };
        $endpoints.iter().map(listener).collect()
    }};
}

pub(super) use listeners;
