//! `DescribeProducers` and `DescribeLogDirs`, which describe the broker's own replicas.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString as _;
use alloc::vec::Vec;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeProducersRequest,
    DescribeProducersResponse,
};

use super::api_error::{ApiError, denied, message_field};
use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::metadata::TopicView;
use crate::producer::ProducerEntry;
use crate::topic::TopicName;
use crate::wire::repeats::Repeats;
use crate::wire::str_bytes;

/// The response to `DescribeProducers`, in version 0. O(n log n) in the request, plus the producers.
///
/// `producers` gets the topic and the index of each requested partition, if the context's image has the
/// topic and the client may read it. It returns a copy of the replica's
/// [producers](crate::producer::ProducerStates::producers), on a leader or a follower. Without a replica
/// it returns `NOT_LEADER_OR_FOLLOWER`, or `UNKNOWN_TOPIC_OR_PARTITION` if there is no such partition.
///
/// Deviation: Kafka describes a repeated partition each time. Here it is described once. Of a topic
/// with an invalid name, only the first partition has an error message.
pub fn describe_producers(
    request: DescribeProducersRequest,
    context: &Context<'_>,
    mut producers: impl FnMut(&str, i32) -> Result<Vec<(i64, ProducerEntry)>, ErrorCode>,
) -> DescribeProducersResponse {
    // With repeats, a small request could have a huge response.
    let mut topics = request.topics;
    Repeats::new().merge(
        &mut topics,
        |one, other| one.name.cmp(&other.name),
        |first, later| first.partition_indexes.append(&mut later.partition_indexes),
    );
    let mut repeats = Repeats::new();
    let topics = topics.into_iter().map(|TopicRequest { name, mut partition_indexes, .. }| {
        repeats.merge(&mut partition_indexes, i32::cmp, |_, _| {});
        let mut checked =
            check_topic(&name, context).map_err(|(code, it)| (code, message_field(it)));
        let partitions = partition_indexes.into_iter().map(|index| {
            let response = PartitionResponse::default().with_partition_index(index);
            let described =
                checked.clone().and_then(|()| producers(&name, index).map_err(|code| (code, None)));
            // This message quotes the name, which may be long.
            if let Err((ErrorCode::InvalidTopicException, message)) = &mut checked {
                *message = None;
            }
            match described {
                Ok(producers) => {
                    response.with_active_producers(producers.iter().map(producer_state).collect())
                }
                Err((code, message)) => {
                    response.with_error_code(code.code()).with_error_message(message)
                }
            }
        });
        TopicResponse::default().with_partitions(partitions.collect()).with_name(name)
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

/// As in Kafka, the name is validated before it is authorized.
fn check_topic(name: &str, context: &Context<'_>) -> Result<(), ApiError> {
    TopicName::validate(name).map_err(|error| (error.code(), error.to_string()))?;
    context.authorize(Operation::Read, Resource::Topic(name)).map_err(denied)?;
    let message = "This server does not host this topic-partition.";
    context.check_partition(name, 0).map_err(|code| (code, message.into()))
}

fn producer_state((id, entry): &(i64, ProducerEntry)) -> ProducerState {
    ProducerState::default()
        .with_producer_id((*id).into())
        .with_producer_epoch(entry.epoch().into())
        .with_last_sequence(entry.window().newest().map_or(-1, |batch| batch.last_sequence))
        .with_last_timestamp(entry.last_timestamp().as_millis())
        .with_coordinator_epoch(entry.coordinator_epoch())
        .with_current_txn_start_offset(entry.current_transaction().unwrap_or(-1))
}

/// The response to `DescribeLogDirs`, in versions 1 to 5. O(n log n) in the requested partitions.
///
/// `topics` are all those of the context's image, and `directories` are the broker's log directories,
/// without their topics. `replica` gets the topic and the index of each requested partition that the image
/// has. If the broker has a replica, it returns the position of its directory in `directories`, and the size
/// of its log in bytes. None of the three is used if the client is denied.
pub fn describe_log_dirs<'a>(
    request: &DescribeLogDirsRequest,
    context: &Context<'_>,
    topics: impl IntoIterator<Item = TopicView<'a>>,
    directories: impl IntoIterator<Item = DescribeLogDirsResult>,
    mut replica: impl FnMut(&str, i32) -> Option<(usize, u64)>,
) -> DescribeLogDirsResponse {
    if let Err(code) = context.authorize(Operation::Describe, Resource::Cluster) {
        return DescribeLogDirsResponse::default().with_error_code(code.code());
    }
    let mut requested = BTreeMap::<&str, BTreeSet<i32>>::new();
    if let Some(named) = &request.topics {
        for topic in named {
            let exists = |index: &&i32| context.check_partition(&topic.topic, **index).is_ok();
            let indexes = topic.partitions.iter().filter(exists);
            requested.entry(topic.topic.as_str()).or_default().extend(indexes);
        }
    } else {
        let topics = topics.into_iter();
        requested.extend(topics.map(|it| (it.name(), (0..it.partition_count()).collect())));
    }
    let mut results: Vec<_> = directories.into_iter().collect();
    for (name, indexes) in requested {
        for index in indexes {
            let Some((position, bytes)) = replica(name, index) else { continue };
            let Some(directory) = results.get_mut(position) else { continue };
            let partition = DescribeLogDirsPartition::default()
                .with_partition_index(index)
                .with_partition_size(bytes.try_into().unwrap_or(i64::MAX));
            add_partition(&mut directory.topics, name, partition);
        }
    }
    DescribeLogDirsResponse::default().with_results(results)
}

fn add_partition(
    topics: &mut Vec<DescribeLogDirsTopic>,
    name: &str,
    partition: DescribeLogDirsPartition,
) {
    if let Some(topic) = topics.last_mut().filter(|topic| topic.name.as_str() == name) {
        topic.partitions.push(partition);
    } else {
        let topic = DescribeLogDirsTopic::default().with_name(str_bytes(name).into());
        topics.push(topic.with_partitions([partition].into()));
    }
}
