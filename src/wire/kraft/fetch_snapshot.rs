//! `FetchSnapshot`, versions 0 and 1.

use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use kafka_protocol::messages::fetch_snapshot_request::{
    self, PartitionSnapshot as RequestedPartition,
};
use kafka_protocol::messages::fetch_snapshot_response::{
    self, LeaderIdAndEpoch, NodeEndpoint, PartitionSnapshot, TopicSnapshot,
};
use kafka_protocol::messages::{
    FetchSnapshotRequest as WireRequest, FetchSnapshotResponse, TopicName,
};
use uuid::Uuid;

use super::partition::{self, RequestOrigin, metadata_topic_name, node_endpoints, single_element};
use crate::error_code::ErrorCode;
use crate::kraft::ReadSnapshot;
use crate::kraft::log::OffsetAndEpoch;
use crate::kraft::message::{Answer, FetchSnapshotRequest, FetchedSnapshot, Node, RequestHeader};
use crate::kraft::voters::{Host, ReplicaKey};
use crate::wire::str_bytes;

/// The first version with the replica's directory id (KIP-853).
const DIRECTORY_ID_VERSION: i16 = 1;

node_endpoints!(NodeEndpoint);

pub(super) fn parse_request<'m>(
    message: &'m WireRequest,
    origin: &RequestOrigin<'_>,
) -> (RequestHeader<'m>, FetchSnapshotRequest) {
    let metadata_partition =
        single_partition(message).filter(|(topic, it)| partition::is_metadata(topic, it.partition));
    let header = origin.header(message.cluster_id.as_ref(), metadata_partition.is_some());
    let empty = RequestedPartition::default();
    let partition_data = metadata_partition.map_or(&empty, |(_, partition)| partition);
    let request = FetchSnapshotRequest {
        replica: ReplicaKey::from_wire(
            message.replica_id.0,
            partition_data.replica_directory_id.as_u128(),
        ),
        leader_epoch: partition_data.current_leader_epoch,
        snapshot: OffsetAndEpoch::new(
            partition_data.snapshot_id.end_offset,
            partition_data.snapshot_id.epoch,
        ),
        position: partition_data.position,
        max_bytes: message.max_bytes,
    };
    (header, request)
}

/// Returns the request's partition, if the request has exactly one partition.
fn single_partition(message: &WireRequest) -> Option<(&TopicName, &RequestedPartition)> {
    let topic = single_element(&message.topics)?;
    single_element(&topic.partitions).map(|partition| (&topic.name, partition))
}

/// The single partition of a request, if it is not the metadata partition.
pub(super) fn other_partition(message: &WireRequest) -> Option<(TopicName, i32)> {
    let (topic, it) = single_partition(message)?;
    (!partition::is_metadata(topic, it.partition)).then(|| (topic.clone(), it.partition))
}

/// Reports `UNKNOWN_TOPIC_OR_PARTITION` at the partition level. Only a request with no or several
/// partitions gets a top-level error.
pub(super) fn unknown_partition(topic: TopicName, index: i32) -> FetchSnapshotResponse {
    let partition = PartitionSnapshot::default()
        .with_index(index)
        .with_error_code(ErrorCode::UnknownTopicOrPartition.code());
    let topic = TopicSnapshot::default().with_name(topic).with_partitions(vec![partition]);
    FetchSnapshotResponse::default().with_topics(vec![topic])
}

pub(super) fn response(
    reply: &Answer<FetchedSnapshot<Option<ReadSnapshot>>>,
    bytes: Bytes,
    version: i16,
) -> FetchSnapshotResponse {
    let topic = reply.partition.as_ref().map(|it| {
        let leader = LeaderIdAndEpoch::default()
            .with_leader_id(partition::leader_id(it.leader_id).into())
            .with_leader_epoch(it.epoch);
        let mut partition = PartitionSnapshot::default()
            .with_error_code(it.error.code())
            .with_current_leader(leader);
        // An error response has no snapshot chunk.
        if it.error.is_none() {
            let FetchedSnapshot {
                snapshot: OffsetAndEpoch { offset, epoch }, size, position, ..
            } = it.body;
            partition.snapshot_id = fetch_snapshot_response::SnapshotId::default()
                .with_end_offset(offset)
                .with_epoch(epoch);
            partition.size = size;
            partition.position = position;
            partition.unaligned_records = bytes;
        }
        TopicSnapshot::default().with_name(metadata_topic_name()).with_partitions(vec![partition])
    });
    FetchSnapshotResponse::default()
        .with_error_code(reply.error.code())
        .with_topics(topic.into_iter().collect())
        .with_node_endpoints(endpoints(&reply.nodes, version))
}

pub(super) fn request(fetch: &FetchSnapshotRequest, cluster_id: &str, version: i16) -> WireRequest {
    let OffsetAndEpoch { offset, epoch } = fetch.snapshot;
    let snapshot =
        fetch_snapshot_request::SnapshotId::default().with_end_offset(offset).with_epoch(epoch);
    let mut partition = RequestedPartition::default()
        .with_current_leader_epoch(fetch.leader_epoch)
        .with_snapshot_id(snapshot)
        .with_position(fetch.position);
    if version >= DIRECTORY_ID_VERSION {
        partition.replica_directory_id = Uuid::from_u128(fetch.replica.directory_bits());
    }
    let topic = fetch_snapshot_request::TopicSnapshot::default()
        .with_name(metadata_topic_name())
        .with_partitions(vec![partition]);
    WireRequest::default()
        .with_cluster_id(Some(str_bytes(cluster_id)))
        .with_replica_id(fetch.replica.id.into())
        .with_max_bytes(fetch.max_bytes)
        .with_topics(vec![topic])
}

pub(super) fn parse_response(message: &FetchSnapshotResponse) -> Answer<FetchedSnapshot<Bytes>> {
    let partition = single_element(&message.topics).and_then(|topic| {
        let it = single_element(&topic.partitions)?;
        partition::is_metadata(&topic.name, it.index).then(|| {
            let (id, leader) = (&it.snapshot_id, &it.current_leader);
            let body = FetchedSnapshot {
                snapshot: OffsetAndEpoch::new(id.end_offset, id.epoch),
                size: it.size,
                position: it.position,
                bytes: it.unaligned_records.clone(),
            };
            partition::partition_response(
                it.error_code,
                leader.leader_id.0,
                leader.leader_epoch,
                body,
            )
        })
    });
    partition::quorum_response(message.error_code, partition, nodes(&message.node_endpoints))
}
