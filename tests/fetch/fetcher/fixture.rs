//! Test helpers for a fetcher's partitions, plans (Kafka's `FetchRequestData`) and responses.

use kafka_coordination::fetch::{
    AnsweredTopic, FetchMetadata, FetchParams, FetchPlan, FetcherSession, ForgottenPartition,
    PartitionRequest, ResponseHead, ResponseVerdict,
};
use kafka_coordination::{ErrorCode, TopicId};

/// Two topic ids, and the zero id for a topic without an id.
pub(crate) const X: TopicId = TopicId::from_u128(0x1111);
pub(crate) const Y: TopicId = TopicId::from_u128(0x2222);
pub(crate) const NO_ID: TopicId = TopicId::ZERO;

/// A partition: topic id, topic name, index.
pub(crate) type Key = (TopicId, String, i32);

/// A requested partition: topic id, topic name, index, fetch parameters.
pub(crate) type RequestedPartition<'a> = (TopicId, &'a str, i32, FetchParams);

pub(crate) fn key(id: TopicId, topic: &str, partition: i32) -> Key {
    (id, topic.to_owned(), partition)
}

pub(crate) fn at(fetch_offset: i64) -> FetchParams {
    FetchParams { log_start_offset: 0, ..FetchParams::new(fetch_offset, 200) }
}

/// Builds the plan of a request for these partitions.
pub(crate) fn plan<'a>(
    session: &'a mut FetcherSession,
    requested_partitions: &[RequestedPartition<'_>],
) -> FetchPlan<'a> {
    let mut list = session.wish();
    for &(id, topic, partition, params) in requested_partitions {
        list.add(id, topic, &PartitionRequest { partition, params });
    }
    list.build()
}

pub(crate) fn keys<'a>(dropped: impl Iterator<Item = ForgottenPartition<'a>>) -> Vec<Key> {
    dropped.map(|dropped| (dropped.id, dropped.topic.to_string(), dropped.partition)).collect()
}

pub(crate) fn metadata(session_id: i32, epoch: i32) -> FetchMetadata {
    FetchMetadata { session_id, epoch }
}

/// Handles a successful response that contains these partitions.
pub(crate) fn handle(
    session: &mut FetcherSession,
    version: i16,
    session_id: i32,
    partitions: &[Key],
) -> ResponseVerdict {
    let head = ResponseHead { version, error: ErrorCode::None, session_id, throttle_time_ms: 0 };
    handle_head(session, head, partitions)
}

/// Handles a response. It has topic names below version 13, and topic ids from version 13 on.
pub(crate) fn handle_head(
    session: &mut FetcherSession,
    head: ResponseHead,
    partitions: &[Key],
) -> ResponseVerdict {
    let by_id = head.version >= 13;
    let topics = partitions.iter().map(|(id, name, partition)| AnsweredTopic {
        id: if by_id { *id } else { NO_ID },
        name: if by_id { "" } else { name.as_str() },
        partitions: [*partition],
    });
    session.handle_response(head, topics)
}
