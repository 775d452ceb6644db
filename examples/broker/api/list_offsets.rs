//! `ListOffsets` and `OffsetForLeaderEpoch`: offsets by timestamp and by leader epoch, and the
//! earliest and latest offsets.

use super::dedup::dedup_partitions;
use crate::partition::Partition;
use crate::topics::Topics;
use kafka_coordination::broker::{IsolationLevel, ListOffsetsQuery};
use kafka_coordination::partition::OffsetSpec;
use kafka_coordination::wire::partition::offset_for_leader_epoch_response;
use kafka_coordination::{ErrorCode, OffsetAndEpoch};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};

const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_TIMESTAMP: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
const LATEST_TIERED_TIMESTAMP: i64 = -5;
const EARLIEST_PENDING_UPLOAD_TIMESTAMP: i64 = -6;

/// The sentinel for an unknown timestamp, offset or leader epoch.
const UNKNOWN: i32 = -1;

pub(super) fn handle(
    topics: &Topics,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let isolation = IsolationLevel::from_id(request.isolation_level);
    let replica_id = request.replica_id.0;
    let requested = request.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let results = dedup_partitions(requested, |it| it.partition_index).map(|(name, partitions)| {
        let partitions = partitions.map(|(requested, is_repeated)| {
            let current_leader_epoch =
                Some(requested.current_leader_epoch).filter(|it| *it != UNKNOWN);
            let query = |spec| ListOffsetsQuery {
                version,
                replica_id,
                current_leader_epoch,
                isolation,
                spec,
            };
            let found = if is_repeated {
                Err(ErrorCode::InvalidRequest)
            } else if is_supported(requested.timestamp, version) {
                let partition = topics.partition(&name, requested.partition_index);
                partition.and_then(|partition| find_offset(partition, requested.timestamp, query))
            } else {
                Err(ErrorCode::UnsupportedVersion)
            };
            let not_found = (UNKNOWN.into(), OffsetAndEpoch::new(UNKNOWN.into(), UNKNOWN));
            let (timestamp, offset_and_epoch) = found.ok().flatten().unwrap_or(not_found);
            ListOffsetsPartitionResponse::default()
                .with_partition_index(requested.partition_index)
                .with_error_code(found.err().unwrap_or(ErrorCode::None).code())
                .with_timestamp(timestamp)
                .with_offset(offset_and_epoch.offset)
                .with_leader_epoch(offset_and_epoch.epoch)
        });
        ListOffsetsTopicResponse::default().with_partitions(partitions.collect()).with_name(name)
    });
    ListOffsetsResponse::default().with_topics(results.collect())
}

pub(super) fn for_leader_epoch(
    topics: &Topics,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    offset_for_leader_epoch_response(request, |query| {
        let partition = topics.partition(query.topic, query.partition)?;
        partition.offset_for_leader_epoch(query.current_leader_epoch, query.leader_epoch)
    })
}

/// Whether this version of `ListOffsets` supports the timestamp, which may be a special value.
const fn is_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        EARLIEST_TIMESTAMP.. => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL_TIMESTAMP => version >= 8,
        LATEST_TIERED_TIMESTAMP => version >= 9,
        EARLIEST_PENDING_UPLOAD_TIMESTAMP => version >= 11,
        _ => false,
    }
}

/// Looks up `timestamp`, and returns the timestamp, offset and leader epoch for the response.
fn find_offset(
    partition: &Partition,
    timestamp: i64,
    query: impl Fn(OffsetSpec) -> ListOffsetsQuery,
) -> Result<Option<(i64, OffsetAndEpoch)>, ErrorCode> {
    let search = match timestamp {
        MAX_TIMESTAMP => Some(partition.log().find_max_timestamp()),
        0.. => Some(partition.log().find_timestamp(timestamp)),
        _ => None,
    };
    let record = search.and_then(|search| search.run());
    let spec = match timestamp {
        LATEST_TIMESTAMP => OffsetSpec::Latest,
        EARLIEST_TIMESTAMP | EARLIEST_LOCAL_TIMESTAMP => OffsetSpec::Earliest,
        // Nothing is in tiered storage.
        _ => OffsetSpec::Found(record.map(|(_, offset_and_epoch)| offset_and_epoch)),
    };
    let timestamp = record.map_or(-1, |(timestamp, _)| timestamp);
    Ok(partition.list_offsets(query(spec))?.map(|offset_and_epoch| (timestamp, offset_and_epoch)))
}
