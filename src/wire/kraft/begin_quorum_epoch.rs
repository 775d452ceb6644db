//! `BeginQuorumEpoch`, versions 0 and 1.

use alloc::vec;
use alloc::vec::Vec;
use kafka_protocol::messages::begin_quorum_epoch_request::{self, LeaderEndpoint};
use kafka_protocol::messages::begin_quorum_epoch_response::{self, NodeEndpoint};
use kafka_protocol::messages::{BeginQuorumEpochRequest as WireRequest, BeginQuorumEpochResponse};
use uuid::Uuid;

use super::partition::{
    self, RequestOrigin, listeners, metadata_topic_name, node_endpoints, single_element,
};
use crate::kraft::message::{Answer, BeginQuorumEpochRequest, Node, RequestHeader};
use crate::kraft::voters::{BlankListenerName, Endpoints, Host, ReplicaKey};
use crate::wire::str_bytes;

// Defines `endpoints` and `nodes`, which convert nodes to and from `NodeEndpoint`.
node_endpoints!(NodeEndpoint);

pub(super) fn parse_request<'m>(
    message: &'m WireRequest,
    origin: &RequestOrigin<'_>,
) -> Result<(RequestHeader<'m>, BeginQuorumEpochRequest), BlankListenerName> {
    let metadata_partition = single_element(&message.topics).and_then(|topic| {
        let partition = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.topic_name, partition.partition_index).then_some(partition)
    });
    let header = origin.header(message.cluster_id.as_ref(), metadata_partition.is_some());
    let empty = begin_quorum_epoch_request::PartitionData::default();
    let partition_data = metadata_partition.unwrap_or(&empty);
    let voter =
        ReplicaKey::from_wire(message.voter_id.0, partition_data.voter_directory_id.as_u128());
    let endpoints = message.leader_endpoints.iter();
    let endpoints = endpoints.map(|it| (it.name.as_str(), it.host.as_str(), it.port));
    let request = BeginQuorumEpochRequest {
        voter: (voter.id >= 0).then_some(voter),
        leader_id: partition_data.leader_id.0,
        epoch: partition_data.leader_epoch,
        leader_endpoints: Endpoints::from_request(endpoints)?,
    };
    Ok((header, request))
}

pub(super) fn response(reply: &Answer<()>, version: i16) -> BeginQuorumEpochResponse {
    let topic = reply.partition.as_ref().map(|it| {
        let partition = begin_quorum_epoch_response::PartitionData::default()
            .with_error_code(it.error.code())
            .with_leader_id(partition::leader_id(it.leader_id).into())
            .with_leader_epoch(it.epoch);
        begin_quorum_epoch_response::TopicData::default()
            .with_topic_name(metadata_topic_name())
            .with_partitions(vec![partition])
    });
    BeginQuorumEpochResponse::default()
        .with_error_code(reply.error.code())
        .with_topics(topic.into_iter().collect())
        .with_node_endpoints(endpoints(&reply.nodes, version))
}

pub(super) fn request(begin: &BeginQuorumEpochRequest, cluster_id: &str) -> WireRequest {
    let directory = |key: ReplicaKey| Uuid::from_u128(key.directory_bits());
    let partition = begin_quorum_epoch_request::PartitionData::default()
        .with_voter_directory_id(begin.voter.map(directory).unwrap_or_default())
        .with_leader_id(begin.leader_id.into())
        .with_leader_epoch(begin.epoch);
    let topic = begin_quorum_epoch_request::TopicData::default()
        .with_topic_name(metadata_topic_name())
        .with_partitions(vec![partition]);
    WireRequest::default()
        .with_cluster_id(Some(str_bytes(cluster_id)))
        .with_voter_id(begin.voter.map_or(-1, |voter| voter.id).into())
        .with_topics(vec![topic])
        .with_leader_endpoints(listeners!(LeaderEndpoint, begin.leader_endpoints))
}

pub(super) fn parse_response(message: &BeginQuorumEpochResponse) -> Answer<()> {
    let partition = single_element(&message.topics).and_then(|topic| {
        let it = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.topic_name, it.partition_index).then(|| {
            partition::partition_response(it.error_code, it.leader_id.0, it.leader_epoch, ())
        })
    });
    partition::quorum_response(message.error_code, partition, nodes(&message.node_endpoints))
}
