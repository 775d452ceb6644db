//! `DescribeProducers`: the producers of partitions, on a leader or a follower.

use super::dedup::dedup_partitions;
use crate::access::Requester;
use crate::topics::Topics;
use kafka_coordination::access::{Operation, Resource};
use kafka_coordination::producer::ProducerEntry;
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

pub(super) fn handle(
    topics: &Topics,
    requester: Requester<'_>,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let by_topic = request.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    // Duplicates are removed, or a small request could produce a huge response.
    let responses = dedup_partitions(by_topic, |index| *index).map(|(name, partitions)| {
        // As in Kafka, the name is validated before it is authorized.
        let allowed = TopicName::validate(&name)
            .map_err(|error| error.code())
            .and_then(|()| requester.authorize(Operation::Read, Resource::Topic(&name)));
        let partitions = partitions.map(|(partition, _)| {
            let described = allowed.and_then(|()| describe(topics, &name, partition));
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
    let log = topics.partition(name, partition)?.log();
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
