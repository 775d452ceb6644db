//! `CreatePartitions`: more partitions for topics that exist.

use super::configs::text;
use super::each_once::each_once;
use crate::broker::Broker;
use crate::refusal::Refusal;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

pub(super) fn handle(
    broker: &Broker,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let wanted = each_once(request.topics, |wanted| wanted.name.clone());
    let results = wanted.map(|(wanted, is_repeated)| {
        let grown = if is_repeated {
            Err(Refusal::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else {
            grow(broker, &wanted, request.validate_only)
        };
        let result = CreatePartitionsTopicResult::default().with_name(wanted.name);
        match grown {
            Ok(()) => result.with_error_message(None),
            Err(Refusal { code, text: why, .. }) => {
                result.with_error_code(code.code()).with_error_message(Some(text(why)))
            }
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

fn grow(
    broker: &Broker,
    wanted: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), Refusal> {
    let refused = |code: ErrorCode| Refusal::of(code, &code.name());
    let topics = broker.topics();
    let topic = topics.by_name(&wanted.name);
    let topic = topic.ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
    let (name, before, count) = (&topic.name, topic.partition_count(), wanted.count);
    match usize::try_from(count) {
        Ok(count) if count > before => {}
        Ok(count) if count == before => {
            let text = format_args!("Topic already has {before} partition(s).");
            return Err(Refusal::of(ErrorCode::InvalidPartitions, &text));
        }
        _ => {
            let text = format_args!(
                "The topic {name} currently has {before} partition(s); {count} would not be an increase."
            );
            return Err(Refusal::of(ErrorCode::InvalidPartitions, &text));
        }
    }
    let more = topics.check_growth(topic, count).map_err(refused)? - before;
    if let Some(assignments) = &wanted.assignments {
        let assigned = assignments.len();
        if assigned != more {
            let text = format_args!(
                "Attempted to add {more} additional partition(s), but only {assigned} assignment(s) were specified."
            );
            return Err(Refusal::of(ErrorCode::InvalidReplicaAssignment, &text));
        }
        if !assignments.iter().all(|assignment| assignment.broker_ids == [broker.node.id]) {
            let text = "The manual partition assignment names brokers that are not there.";
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text));
        }
    }
    if validate_only {
        return Ok(());
    }
    broker.grow_topic(&wanted.name, count).map_err(refused)
}
