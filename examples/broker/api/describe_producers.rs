//! `DescribeProducers`: the producers of partitions, on a leader or a follower.

use super::dedup::dedup_partitions;
use crate::topics::{Topics, unknown_topic_error};
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::ProducerEntry;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

pub(super) fn handle(
    topics: &Topics,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let requested = request.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    // Duplicates are removed, or a small request could produce a huge response.
    let responses = dedup_partitions(requested, |index| *index).map(|(name, partitions)| {
        let partitions = partitions.map(|(partition, _)| {
            let described = describe(topics, &name, partition);
            let response = PartitionResponse::default().with_partition_index(partition);
            match described {
                Ok(producers) => response.with_active_producers(producers),
                Err(error) => response.with_error_code(error.code()),
            }
        });
        TopicResponse::default().with_partitions(partitions.collect()).with_name(name)
    });
    DescribeProducersResponse::default().with_topics(responses.collect())
}

fn describe(topics: &Topics, name: &str, partition: i32) -> Result<Vec<ProducerState>, ErrorCode> {
    let partition = topics.partition(name, partition).map_err(|error| match error {
        ErrorCode::UnknownTopicOrPartition => unknown_topic_error(name),
        error => error,
    })?;
    let log = partition.log();
    Ok(log.state.producers().producers().map(|(id, entry)| producer_state(id, entry)).collect())
}

fn producer_state(producer_id: i64, entry: &ProducerEntry) -> ProducerState {
    let newest = entry.window().newest();
    ProducerState::default()
        .with_producer_id(producer_id.into())
        .with_producer_epoch(entry.epoch().into())
        .with_last_sequence(newest.map_or(-1, |batch| batch.last_sequence))
        .with_last_timestamp(entry.last_timestamp().as_millis())
        .with_coordinator_epoch(entry.coordinator_epoch())
        .with_current_txn_start_offset(entry.current_transaction().unwrap_or(-1))
}
