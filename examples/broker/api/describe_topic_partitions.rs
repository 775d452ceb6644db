//! `DescribeTopicPartitions`: topics by name, in pages of so many partitions.

use super::acls::TOPIC_OPERATIONS;
use crate::broker::{Broker, NODE_ID};
use crate::internal::is_internal;
use crate::log::LEADER_EPOCH;
use crate::topics::missing;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::TopicView;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;

/// The most partitions of a page (Kafka's `max.request.partition.size.limit`).
const MAX_PARTITIONS: i32 = 2_000;

pub(super) fn answer(
    broker: &Broker,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let topics = broker.topics();
    let wants_all = request.topics.is_empty();
    let mut names: BTreeSet<&str> = if wants_all {
        topics.views().map(TopicView::name).collect()
    } else {
        request.topics.iter().map(|topic| topic.name.as_str()).collect()
    };
    let mut first = 0;
    if let Some(cursor) = &request.cursor {
        let is_listed = wants_all || names.contains(cursor.topic_name.as_str());
        if !is_listed || cursor.partition_index < 0 {
            return invalid_cursor(request);
        }
        names = names.split_off(cursor.topic_name.as_str());
        if names.first() == Some(&cursor.topic_name.as_str()) {
            first = cursor.partition_index;
        }
    }
    let mut left = request.response_partition_limit.clamp(1, MAX_PARTITIONS);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        if left == 0 {
            response.next_cursor = Some(cursor(name, 0));
            break;
        }
        let Some(topic) = topics.view_by_name(name) else {
            response.topics.push(named(name).with_error_code(missing(name).code()));
            first = 0;
            continue;
        };
        let count = topic.partition_count();
        let end = first.saturating_add(left).min(count);
        left -= (end - first).max(0);
        response.topics.push(describe(topic, first..end));
        if end < count {
            response.next_cursor = Some(cursor(name, end));
            break;
        }
        first = 0;
    }
    response
}

fn invalid_cursor(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.iter().map(|topic| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(topic.name.clone()))
            .with_error_code(ErrorCode::InvalidRequest.code())
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

fn describe(
    topic: TopicView<'_>,
    partitions: impl Iterator<Item = i32>,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = partitions.map(|index| {
        let replicas = topic.replicas(index).unwrap_or_default();
        let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(BrokerId(NODE_ID))
            .with_leader_epoch(LEADER_EPOCH)
            .with_isr_nodes(replicas.clone())
            .with_replica_nodes(replicas)
            .with_eligible_leader_replicas(Some(Vec::new()))
            .with_last_known_elr(Some(Vec::new()))
    });
    named(topic.name()).with_topic_id(topic.id().into()).with_partitions(partitions.collect())
}

fn named(name: &str) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(StrBytes::from_string(name.to_owned()).into()))
        .with_is_internal(is_internal(name))
        .with_topic_authorized_operations(TOPIC_OPERATIONS)
}

fn cursor(name: &str, partition: i32) -> Cursor {
    Cursor::default()
        .with_topic_name(StrBytes::from_string(name.to_owned()).into())
        .with_partition_index(partition)
}
