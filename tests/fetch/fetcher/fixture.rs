//! Test helpers for a fetcher's partitions, requests and responses.

use kafka_coordination::fetch::{
    AnsweredTopic, FetchMetadata, FetchParams, FetchPlan, FetcherSession, ForgottenPartition,
    PartitionRequest, ResponseHead, ResponseVerdict,
};
use kafka_coordination::{ErrorCode, TopicId};

/// Two topic ids, and the zero id for a topic without an id.
pub(crate) const TOPIC_ID_A: TopicId = TopicId::from_u128(0x1111);
pub(crate) const TOPIC_ID_B: TopicId = TopicId::from_u128(0x2222);
pub(crate) const NO_ID: TopicId = TopicId::ZERO;

/// A partition: topic id, topic name, index.
pub(crate) type PartitionKey = (TopicId, String, i32);

/// An element of a topic array: topic id, name, partitions.
pub(crate) type TopicEntry = (TopicId, String, Vec<i32>);

/// A requested partition: topic id, topic name, index, fetch parameters.
pub(crate) type RequestedPartition<'a> = (TopicId, &'a str, i32, FetchParams);

pub(crate) fn key(id: TopicId, topic: &str, partition: i32) -> PartitionKey {
    (id, topic.to_owned(), partition)
}

pub(crate) fn at_offset(fetch_offset: i64) -> FetchParams {
    FetchParams { log_start_offset: 0, ..FetchParams::new(fetch_offset, 200) }
}

/// Builds the request data (Kafka's `FetchRequestData`) for these partitions.
pub(crate) fn build_request<'a>(
    session: &'a mut FetcherSession,
    requested_partitions: &[RequestedPartition<'_>],
) -> FetchPlan<'a> {
    let mut builder = session.wish();
    for &(id, topic, partition, params) in requested_partitions {
        builder.add(id, topic, &PartitionRequest { partition, params });
    }
    builder.build()
}

pub(crate) fn keys<'a>(
    forgotten: impl Iterator<Item = ForgottenPartition<'a>>,
) -> Vec<PartitionKey> {
    forgotten
        .map(|forgotten| (forgotten.id, forgotten.topic.to_string(), forgotten.partition))
        .collect()
}

pub(crate) fn metadata(session_id: i32, epoch: i32) -> FetchMetadata {
    FetchMetadata { session_id, epoch }
}

/// Handles a successful response that contains these partitions.
pub(crate) fn handle_success(
    session: &mut FetcherSession,
    version: i16,
    session_id: i32,
    partitions: &[PartitionKey],
) -> ResponseVerdict {
    let header = ResponseHead { version, error: ErrorCode::None, session_id, throttle_time_ms: 0 };
    handle_with_header(session, header, partitions)
}

/// Handles a response. It has topic names below version 13, and topic ids from version 13 on.
pub(crate) fn handle_with_header(
    session: &mut FetcherSession,
    header: ResponseHead,
    partitions: &[PartitionKey],
) -> ResponseVerdict {
    let uses_topic_ids = header.version >= 13;
    let topics = partitions.iter().map(|(id, name, partition)| AnsweredTopic {
        id: if uses_topic_ids { *id } else { NO_ID },
        name: if uses_topic_ids { "" } else { name.as_str() },
        partitions: [*partition],
    });
    session.handle_response(header, topics)
}
