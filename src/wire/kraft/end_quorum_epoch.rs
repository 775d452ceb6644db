//! `EndQuorumEpoch`, versions 0 and 1.

use alloc::vec;
use alloc::vec::Vec;
use kafka_protocol::messages::end_quorum_epoch_request::{self, LeaderEndpoint, ReplicaInfo};
use kafka_protocol::messages::end_quorum_epoch_response::{self, NodeEndpoint};
use kafka_protocol::messages::{EndQuorumEpochRequest as WireRequest, EndQuorumEpochResponse};
use uuid::Uuid;

use super::partition::{
    self, RequestOrigin, listeners, metadata_topic_name, node_endpoints, single_element,
};
use crate::kraft::message::{Answer, EndQuorumEpochRequest, Node, RequestHeader};
use crate::kraft::voters::{BlankListenerName, Endpoints, Host, ReplicaKey};
use crate::wire::str_bytes;

node_endpoints!(NodeEndpoint);

pub(super) fn parse_request<'m>(
    message: &'m WireRequest,
    origin: &RequestOrigin<'_>,
) -> Result<(RequestHeader<'m>, EndQuorumEpochRequest), BlankListenerName> {
    let metadata_partition = single_element(&message.topics).and_then(|topic| {
        let partition = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.topic_name, partition.partition_index).then_some(partition)
    });
    let header = origin.header(message.cluster_id.as_ref(), metadata_partition.is_some());
    let empty = end_quorum_epoch_request::PartitionData::default();
    let partition_data = metadata_partition.unwrap_or(&empty);
    let endpoints = message.leader_endpoints.iter();
    let endpoints = endpoints.map(|it| (it.name.as_str(), it.host.as_str(), it.port));
    let request = EndQuorumEpochRequest {
        leader_id: partition_data.leader_id.0,
        epoch: partition_data.leader_epoch,
        preferred_candidates: candidates(partition_data),
        leader_endpoints: Endpoints::from_request(endpoints)?,
    };
    Ok((header, request))
}

/// The preferred candidates. Version 0 has only their node ids, in `preferred_successors`.
fn candidates(partition: &end_quorum_epoch_request::PartitionData) -> Vec<ReplicaKey> {
    if partition.preferred_candidates.is_empty() {
        let successors = partition.preferred_successors.iter().copied();
        return successors.map(ReplicaKey::without_directory).collect();
    }
    let key = |it: &ReplicaInfo| {
        ReplicaKey::from_wire(it.candidate_id.0, it.candidate_directory_id.as_u128())
    };
    partition.preferred_candidates.iter().map(key).collect()
}

pub(super) fn response(reply: &Answer<()>, version: i16) -> EndQuorumEpochResponse {
    let topic = reply.partition.as_ref().map(|it| {
        let partition = end_quorum_epoch_response::PartitionData::default()
            .with_error_code(it.error.code())
            .with_leader_id(partition::leader_id(it.leader_id).into())
            .with_leader_epoch(it.epoch);
        end_quorum_epoch_response::TopicData::default()
            .with_topic_name(metadata_topic_name())
            .with_partitions(vec![partition])
    });
    EndQuorumEpochResponse::default()
        .with_error_code(reply.error.code())
        .with_topics(topic.into_iter().collect())
        .with_node_endpoints(endpoints(&reply.nodes, version))
}

/// Sets both `preferred_successors` and `preferred_candidates`. Each version encodes only one.
pub(super) fn request(end: &EndQuorumEpochRequest, cluster_id: &str) -> WireRequest {
    let candidate = |key: &ReplicaKey| {
        ReplicaInfo::default()
            .with_candidate_id(key.id.into())
            .with_candidate_directory_id(Uuid::from_u128(key.directory_bits()))
    };
    let candidates = end.preferred_candidates.iter();
    let partition = end_quorum_epoch_request::PartitionData::default()
        .with_leader_id(end.leader_id.into())
        .with_leader_epoch(end.epoch)
        .with_preferred_successors(candidates.clone().map(|key| key.id).collect())
        .with_preferred_candidates(candidates.map(candidate).collect());
    let topic = end_quorum_epoch_request::TopicData::default()
        .with_topic_name(metadata_topic_name())
        .with_partitions(vec![partition]);
    WireRequest::default()
        .with_cluster_id(Some(str_bytes(cluster_id)))
        .with_topics(vec![topic])
        .with_leader_endpoints(listeners!(LeaderEndpoint, end.leader_endpoints))
}

pub(super) fn parse_response(message: &EndQuorumEpochResponse) -> Answer<()> {
    let partition = single_element(&message.topics).and_then(|topic| {
        let it = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.topic_name, it.partition_index).then(|| {
            partition::partition_response(it.error_code, it.leader_id.0, it.leader_epoch, ())
        })
    });
    partition::quorum_response(message.error_code, partition, nodes(&message.node_endpoints))
}
