//! `Vote`, versions 0 to 2.

use alloc::vec;
use alloc::vec::Vec;
use kafka_protocol::messages::vote_response::{self, NodeEndpoint};
use kafka_protocol::messages::{VoteRequest as WireRequest, VoteResponse, vote_request};
use uuid::Uuid;

use super::partition::{self, RequestOrigin, metadata_topic_name, node_endpoints, single_element};
use crate::kraft::log::OffsetAndEpoch;
use crate::kraft::message::{Answer, Node, RequestHeader, VoteRequest};
use crate::kraft::voters::{Host, ReplicaKey};
use crate::wire::str_bytes;

/// The first version that can express a pre-vote.
pub(super) const PRE_VOTE_VERSION: i16 = 2;

node_endpoints!(NodeEndpoint);

pub(super) fn parse_request<'m>(
    message: &'m WireRequest,
    origin: &RequestOrigin<'_>,
) -> (RequestHeader<'m>, VoteRequest) {
    let metadata_partition = single_element(&message.topics).and_then(|topic| {
        let partition = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.topic_name, partition.partition_index).then_some(partition)
    });
    let header = origin.header(message.cluster_id.as_ref(), metadata_partition.is_some());
    let empty = vote_request::PartitionData::default();
    let partition_data = metadata_partition.unwrap_or(&empty);
    let voter =
        ReplicaKey::from_wire(message.voter_id.0, partition_data.voter_directory_id.as_u128());
    let request = VoteRequest {
        voter: (voter.id >= 0).then_some(voter),
        candidate: ReplicaKey::from_wire(
            partition_data.replica_id.0,
            partition_data.replica_directory_id.as_u128(),
        ),
        epoch: partition_data.replica_epoch,
        log_end: OffsetAndEpoch::new(partition_data.last_offset, partition_data.last_offset_epoch),
        is_pre_vote: partition_data.pre_vote,
    };
    (header, request)
}

pub(super) fn response(reply: &Answer<bool>, version: i16) -> VoteResponse {
    let topic = reply.partition.as_ref().map(|it| {
        let partition = vote_response::PartitionData::default()
            .with_error_code(it.error.code())
            .with_leader_id(partition::leader_id(it.leader_id).into())
            .with_leader_epoch(it.epoch)
            .with_vote_granted(it.body);
        vote_response::TopicData::default()
            .with_topic_name(metadata_topic_name())
            .with_partitions(vec![partition])
    });
    VoteResponse::default()
        .with_error_code(reply.error.code())
        .with_topics(topic.into_iter().collect())
        .with_node_endpoints(endpoints(&reply.nodes, version))
}

pub(super) fn request(vote: &VoteRequest, cluster_id: &str) -> WireRequest {
    let directory = |key: ReplicaKey| Uuid::from_u128(key.directory_bits());
    let partition = vote_request::PartitionData::default()
        .with_replica_epoch(vote.epoch)
        .with_replica_id(vote.candidate.id.into())
        .with_replica_directory_id(directory(vote.candidate))
        .with_voter_directory_id(vote.voter.map(directory).unwrap_or_default())
        .with_last_offset_epoch(vote.log_end.epoch)
        .with_last_offset(vote.log_end.offset)
        .with_pre_vote(vote.is_pre_vote);
    let topic = vote_request::TopicData::default()
        .with_topic_name(metadata_topic_name())
        .with_partitions(vec![partition]);
    WireRequest::default()
        .with_cluster_id(Some(str_bytes(cluster_id)))
        .with_voter_id(vote.voter.map_or(-1, |voter| voter.id).into())
        .with_topics(vec![topic])
}

pub(super) fn parse_response(message: &VoteResponse) -> Answer<bool> {
    let partition = single_element(&message.topics).and_then(|topic| {
        let it = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.topic_name, it.partition_index).then(|| {
            partition::partition_response(
                it.error_code,
                it.leader_id.0,
                it.leader_epoch,
                it.vote_granted,
            )
        })
    });
    partition::quorum_response(message.error_code, partition, nodes(&message.node_endpoints))
}
