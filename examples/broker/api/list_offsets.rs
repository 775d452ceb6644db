//! `ListOffsets`: offsets by timestamp, and the ends of the log.

use super::each_once::each_partition_once;
use crate::broker::{Broker, lock};
use crate::log::{Isolation, LEADER_EPOCH, Log};
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use std::sync::MutexGuard;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The first version that carries leader epochs.
const FIRST_WITH_EPOCH: i16 = 4;

/// The replica id of a consumer, and the leader epoch of a client that knows none.
const CONSUMER: i32 = -1;
const NO_EPOCH: i32 = -1;

/// No such record: neither timestamp nor offset.
const NOTHING: (i64, i64) = (-1, -1);

pub(super) fn answer(
    broker: &Broker,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let topics = broker.topics();
    // Isolation is for consumers: replicas and debugging tools see the end of the log.
    let is_consumer = request.replica_id == CONSUMER;
    let isolation =
        if is_consumer { Isolation::from(request.isolation_level) } else { Isolation::Uncommitted };
    let wanted = request.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let answered =
        each_partition_once(wanted, |it| it.partition_index).map(|(name, partitions)| {
            let partitions = partitions.map(|(wanted, is_repeated)| {
                let found = if is_repeated {
                    Err(ErrorCode::InvalidRequest)
                } else if is_supported(wanted.timestamp, version) {
                    find(&topics, &name, &wanted, isolation)
                } else {
                    Err(ErrorCode::UnsupportedVersion)
                };
                answer_partition(version, wanted.partition_index, found)
            });
            ListOffsetsTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(name)
        });
    ListOffsetsResponse::default().with_topics(answered.collect())
}

/// Whether a request of this version may ask for the timestamp.
const fn is_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        EARLIEST.. => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

fn answer_partition(
    version: i16,
    index: i32,
    found: Result<(i64, i64), ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default().with_partition_index(index);
    match found {
        Ok((timestamp, offset)) => {
            response.with_timestamp(timestamp).with_offset(offset).with_leader_epoch(
                if offset < 0 || version < FIRST_WITH_EPOCH { -1 } else { LEADER_EPOCH },
            )
        }
        Err(error) => response
            .with_error_code(error.code())
            .with_timestamp(-1)
            .with_offset(-1)
            .with_leader_epoch(-1),
    }
}

fn find(
    topics: &Topics,
    name: &str,
    wanted: &ListOffsetsPartition,
    isolation: Isolation,
) -> Result<(i64, i64), ErrorCode> {
    let log = topics.by_name(name).and_then(|topic| topic.log(wanted.partition_index));
    let log = lock(log.ok_or(ErrorCode::UnknownTopicOrPartition)?);
    match wanted.current_leader_epoch {
        NO_EPOCH | LEADER_EPOCH => Ok(by_timestamp(log, wanted.timestamp, isolation)),
        ..LEADER_EPOCH => Err(ErrorCode::FencedLeaderEpoch),
        _ => Err(ErrorCode::UnknownLeaderEpoch),
    }
}

fn by_timestamp(log: MutexGuard<'_, Log>, timestamp: i64, isolation: Isolation) -> (i64, i64) {
    let until = log.readable_until(isolation);
    let search = match timestamp {
        LATEST => return (-1, until),
        EARLIEST | EARLIEST_LOCAL => return (-1, log.start()),
        MAX_TIMESTAMP => log.find_max_timestamp(),
        0.. => log.find_timestamp(timestamp),
        // Nothing is in tiered storage.
        _ => return NOTHING,
    };
    drop(log);
    let found = search.run();
    // What is not stable yet is not there for a reader of committed records.
    found.filter(|(_, offset)| *offset < until).unwrap_or(NOTHING)
}
