//! `Fetch` of the metadata partition, versions 13 to 18, and the batches that its response carries.
//!
//! The topic is identified only by its id. As on Kafka's controllers, a request below version 13 is
//! treated as a request for another topic.

use super::partition::{self, METADATA_TOPIC_ID, RequestOrigin, single_element};
use crate::kraft::ReadRecords;
use crate::kraft::log::{BatchError, OffsetAndEpoch, decode_log_batches};
use crate::kraft::message::{
    Answer, FetchRecordsRequest, FetchedRecords, KnownHighWatermark, LogBatch, Node, RequestHeader,
};
use crate::kraft::voters::{Host, ReplicaKey};
use crate::wire::WireError;
use crate::wire::str_bytes;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    SnapshotId,
};
use kafka_protocol::messages::{FetchRequest as WireRequest, FetchResponse};
use uuid::Uuid;

/// The first version of the response with a top-level error code.
const TOP_LEVEL_ERROR_VERSION: i16 = 7;

/// The first version with the replica id in `ReplicaState` (KIP-903).
const REPLICA_STATE_VERSION: i16 = 15;

/// The first version of the response with endpoints.
const NODE_ENDPOINTS_VERSION: i16 = 16;

/// The first version with the replica's directory id (KIP-853).
const DIRECTORY_ID_VERSION: i16 = 17;

/// The first version with the high watermark that the replica knows (KIP-1166).
const HIGH_WATERMARK_VERSION: i16 = 18;

/// The value of `high_watermark` if the sender omits the field.
const HIGH_WATERMARK_NOT_SUPPORTED: i64 = i64::MAX;

/// The sentinel for an unknown offset or epoch.
const UNKNOWN: i64 = -1;

pub(super) fn parse_request<'m>(
    message: &'m WireRequest,
    origin: &RequestOrigin<'_>,
) -> (RequestHeader<'m>, FetchRecordsRequest) {
    let metadata_partition = single_element(&message.topics).and_then(|topic| {
        let partition = single_element(&topic.partitions)?;
        let is_metadata = topic.topic_id == METADATA_TOPIC_ID && partition.partition == 0;
        is_metadata.then_some(partition)
    });
    let header = origin.header(message.cluster_id.as_ref(), metadata_partition.is_some());
    let empty = FetchPartition::default();
    let partition_data = metadata_partition.unwrap_or(&empty);
    let replica_id = if origin.version >= REPLICA_STATE_VERSION {
        message.replica_state.replica_id
    } else {
        message.replica_id
    };
    let request = FetchRecordsRequest {
        replica: ReplicaKey::from_wire(replica_id.0, partition_data.replica_directory_id.as_u128()),
        leader_epoch: partition_data.current_leader_epoch,
        log_end: OffsetAndEpoch::new(
            partition_data.fetch_offset,
            partition_data.last_fetched_epoch,
        ),
        max_wait_ms: message.max_wait_ms,
        max_bytes: message.max_bytes,
        high_watermark: match partition_data.high_watermark {
            HIGH_WATERMARK_NOT_SUPPORTED => KnownHighWatermark::Unsupported,
            offset @ 0.. => KnownHighWatermark::At(offset),
            _ => KnownHighWatermark::Unknown,
        },
    };
    (header, request)
}

pub(super) fn response(
    reply: &Answer<FetchedRecords<Option<ReadRecords>>>,
    records: Bytes,
    version: i16,
) -> FetchResponse {
    let mut response = FetchResponse::default();
    if version >= TOP_LEVEL_ERROR_VERSION {
        response.error_code = reply.error.code();
    }
    if version >= NODE_ENDPOINTS_VERSION {
        response.node_endpoints = reply.nodes.iter().map(endpoint).collect();
    }
    if let Some(it) = &reply.partition {
        let body = &it.body;
        let leader = LeaderIdAndEpoch::default()
            .with_leader_id(partition::leader_id(it.leader_id).into())
            .with_leader_epoch(it.epoch);
        let mut partition = PartitionData::default()
            .with_error_code(it.error.code())
            .with_high_watermark(body.high_watermark.unwrap_or(UNKNOWN))
            .with_log_start_offset(body.log_start_offset)
            .with_current_leader(leader)
            .with_records(Some(records));
        if let Some(OffsetAndEpoch { offset, epoch }) = body.diverging {
            partition.diverging_epoch =
                EpochEndOffset::default().with_epoch(epoch).with_end_offset(offset);
        }
        if let Some(OffsetAndEpoch { offset, epoch }) = body.snapshot {
            partition.snapshot_id = SnapshotId::default().with_end_offset(offset).with_epoch(epoch);
        }
        let topic = FetchableTopicResponse::default()
            .with_topic_id(METADATA_TOPIC_ID)
            .with_partitions(vec![partition]);
        response.responses = vec![topic];
    }
    response
}

pub(super) fn request(fetch: &FetchRecordsRequest, cluster_id: &str, version: i16) -> WireRequest {
    let mut partition = FetchPartition::default()
        .with_current_leader_epoch(fetch.leader_epoch)
        .with_fetch_offset(fetch.log_end.offset)
        .with_last_fetched_epoch(fetch.log_end.epoch);
    if version >= DIRECTORY_ID_VERSION {
        partition.replica_directory_id = Uuid::from_u128(fetch.replica.directory_bits());
    }
    if version >= HIGH_WATERMARK_VERSION {
        partition.high_watermark = match fetch.high_watermark {
            KnownHighWatermark::Unsupported => HIGH_WATERMARK_NOT_SUPPORTED,
            KnownHighWatermark::Unknown => UNKNOWN,
            KnownHighWatermark::At(offset) => offset,
        };
    }
    let topic =
        FetchTopic::default().with_topic_id(METADATA_TOPIC_ID).with_partitions(vec![partition]);
    let mut message = WireRequest::default()
        .with_cluster_id(Some(str_bytes(cluster_id)))
        .with_max_wait_ms(fetch.max_wait_ms)
        .with_max_bytes(fetch.max_bytes)
        .with_topics(vec![topic]);
    if version >= REPLICA_STATE_VERSION {
        let replica_id = fetch.replica.id.into();
        message.replica_state = ReplicaState::default().with_replica_id(replica_id);
    } else {
        message.replica_id = fetch.replica.id.into();
    }
    message
}

pub(super) fn parse_response(
    message: &FetchResponse,
) -> Result<Answer<FetchedRecords<Vec<LogBatch>>>, WireError> {
    let metadata_partition = single_element(&message.responses).and_then(|topic| {
        let partition = single_element(&topic.partitions)?;
        let is_metadata = topic.topic_id == METADATA_TOPIC_ID && partition.partition_index == 0;
        is_metadata.then_some(partition)
    });
    let partition = match metadata_partition {
        Some(it) => {
            let (leader, body) = (&it.current_leader, fetched_records(it)?);
            let (leader_id, epoch) = (leader.leader_id.0, leader.leader_epoch);
            Some(partition::partition_response(it.error_code, leader_id, epoch, body))
        }
        None => None,
    };
    let nodes = message.node_endpoints.iter().filter_map(node).collect();
    Ok(partition::quorum_response(message.error_code, partition, nodes))
}

fn fetched_records(partition: &PartitionData) -> Result<FetchedRecords<Vec<LogBatch>>, WireError> {
    let (diverging, snapshot) = (&partition.diverging_epoch, &partition.snapshot_id);
    let diverging = OffsetAndEpoch::new(diverging.end_offset, diverging.epoch);
    // A snapshot id with only one of its fields set is invalid. It is kept, so that the replica
    // rejects it.
    let has_snapshot_id = snapshot.end_offset >= 0 || snapshot.epoch >= 0;
    let snapshot = OffsetAndEpoch::new(snapshot.end_offset, snapshot.epoch);
    Ok(FetchedRecords {
        high_watermark: Some(partition.high_watermark).filter(|offset| *offset >= 0),
        log_start_offset: partition.log_start_offset,
        diverging: Some(diverging).filter(|end| end.epoch >= 0),
        snapshot: has_snapshot_id.then_some(snapshot),
        records: partition.records.as_ref().map(log_batches).transpose()?.unwrap_or_default(),
    })
}

fn endpoint(node: &Node) -> NodeEndpoint {
    NodeEndpoint::default()
        .with_node_id(node.id.into())
        .with_host(str_bytes(&node.host))
        .with_port(node.port.into())
}

/// Returns `None` if the port is out of range.
fn node(endpoint: &NodeEndpoint) -> Option<Node> {
    let port = u16::try_from(endpoint.port).ok()?;
    Some(Node { id: endpoint.node_id.0, host: Host::from(endpoint.host.as_str()), port })
}

/// Collects the batches of [`decode_log_batches`], as for a `Fetch` response. O(bytes).
///
/// # Errors
/// [`WireError::Batch`], [`WireError::ControlRecord`].
pub fn log_batches(records: &Bytes) -> Result<Vec<LogBatch>, WireError> {
    let batches = decode_log_batches(records).collect::<Result<_, _>>();
    batches.map_err(|error| match error {
        BatchError::ControlRecord(error) => WireError::ControlRecord(error),
        error => WireError::Batch(error),
    })
}
