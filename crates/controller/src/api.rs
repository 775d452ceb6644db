//! The APIs that a node serves, and the routing of requests.

use crate::node::METADATA_TOPIC;
use bytes::Bytes;
use kafka_coordination::wire::kraft::{
    Received, ReplyTo, served_versions, unsupported_api_versions,
};
use kafka_coordination::wire::{Preamble, WireError, decode_request};
use kafka_protocol::messages::{ApiKey, FetchRequest, RequestKind};
use std::ops::RangeInclusive;

/// The first version of `Fetch` that names topics by id, as replicas do.
const FIRST_FETCH_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// The APIs that are served in addition to the Raft APIs.
const OTHER_APIS: [(ApiKey, RangeInclusive<i16>); 3] =
    [(ApiKey::Produce, 3..=13), (ApiKey::UpdateFeatures, 0..=2), (ApiKey::DescribeCluster, 0..=2)];

/// The APIs that Kafka's nodes send to the active controller. They are advertised in all versions, and
/// their requests close the connection. Kafka's nodes then look up the leader again, whereas they
/// stay with a former leader that lacks the API.
pub(crate) const REFUSED_APIS: [ApiKey; 8] = [
    ApiKey::CreateTopics,
    ApiKey::AlterPartition,
    ApiKey::Envelope,
    ApiKey::BrokerRegistration,
    ApiKey::BrokerHeartbeat,
    ApiKey::AllocateProducerIds,
    ApiKey::ControllerRegistration,
    ApiKey::AssignReplicasToDirs,
];

/// A decoded request, classified by its handler.
#[derive(Debug)]
pub(crate) enum RoutedRequest {
    /// A request of the Raft protocol.
    Quorum(Box<Received>),
    /// Another request, which the node handles without the replica.
    Other(ReplyTo, Box<RequestKind>),
}

/// The result of decoding a request.
#[derive(Debug)]
pub(crate) enum Decoded {
    /// A request that the node has to handle.
    Request(RoutedRequest),
    /// A response that was built without the node.
    Response(Bytes),
}

/// Returns the API keys and versions that are advertised.
pub(crate) fn versions() -> impl Iterator<Item = (i16, RangeInclusive<i16>)> {
    let others = OTHER_APIS.map(|(key, versions)| (key as i16, versions));
    let refused = REFUSED_APIS.map(|key| (key as i16, 0..=i16::MAX));
    served_versions().chain(others).chain(refused)
}

/// Decodes a request.
///
/// # Errors
/// Fails if the request is invalid or unsupported. The caller must close the connection.
pub(crate) fn decode(frame: Bytes) -> Result<Decoded, WireError> {
    let header = Preamble::read(&frame)?;
    let Preamble { api_key, api_version: version, .. } = header;
    let is_other = OTHER_APIS
        .iter()
        .any(|(key, versions)| *key as i16 == api_key && versions.contains(&version));
    // Replicas name the topic only by its id. A fetch by topic name is a client's read of this
    // node's state machine.
    let is_client_fetch =
        api_key == ApiKey::Fetch as i16 && version < FIRST_FETCH_VERSION_WITH_TOPIC_IDS;
    if is_other || is_client_fetch {
        let (_, request) = decode_request(frame)?;
        return Ok(Decoded::Request(RoutedRequest::Other(ReplyTo::new(header), request.into())));
    }
    match Received::decode(frame) {
        Ok(received) => Ok(Decoded::Request(RoutedRequest::Quorum(received.into()))),
        Err(WireError::UnsupportedVersion { api_key, .. })
            if api_key == ApiKey::ApiVersions as i16 =>
        {
            // The client retries with a supported version (KIP-35).
            Ok(Decoded::Response(unsupported_api_versions(header)?))
        }
        Err(error) => Err(error),
    }
}

/// Returns the offset at which a client reads the state machine, or `None` unless the request is
/// for the metadata partition alone.
pub(crate) fn metadata_fetch_offset(request: &FetchRequest) -> Option<i64> {
    let [topic] = request.topics.as_slice() else { return None };
    let [partition] = topic.partitions.as_slice() else { return None };
    let is_metadata = topic.topic.as_str() == METADATA_TOPIC && partition.partition == 0;
    is_metadata.then_some(partition.fetch_offset)
}
