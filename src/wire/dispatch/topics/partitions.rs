//! `CreatePartitions`, and the check of a manual assignment.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, CreatePartitionsResponse};

use super::{TopicAdmin, distinct, duplicate_name};
use crate::error_code::ErrorCode;
use crate::sort::sort;
use crate::wire::dispatch::api_error::{ApiError, message_field};
use crate::wire::dispatch::{Context, Operation, Resource};

pub(super) fn respond(
    host: &mut (impl TopicAdmin + ?Sized),
    request: &CreatePartitionsRequest,
    context: &Context<'_>,
) -> CreatePartitionsResponse {
    let topics = distinct(&request.topics, |&topic| &topic.name);
    let results = topics.into_iter().map(|(topic, is_repeated)| {
        let added = if is_repeated {
            Err(duplicate_name())
        } else {
            add(host, topic, request.validate_only, context)
        };
        let (code, message) = added.err().unwrap_or((ErrorCode::None, String::new()));
        CreatePartitionsTopicResult::default()
            .with_name(topic.name.clone())
            .with_error_code(code.code())
            .with_error_message(message_field(message))
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

fn add(
    host: &mut (impl TopicAdmin + ?Sized),
    topic: &CreatePartitionsTopic,
    validate_only: bool,
    context: &Context<'_>,
) -> Result<(), ApiError> {
    let (name, count) = (topic.name.as_str(), topic.count);
    let found = context
        .authorize(Operation::Alter, Resource::Topic(name))
        .and_then(|()| host.find_topic(name).ok_or(ErrorCode::UnknownTopicOrPartition));
    let (id, before) = found.map_err(|code| (code, String::new()))?;
    if count == before {
        let message = format!("Topic already has {before} partition(s).");
        return Err((ErrorCode::InvalidPartitions, message));
    } else if count < before {
        let message = format!(
            "The topic {name} currently has {before} partition(s); {count} would not be an increase."
        );
        return Err((ErrorCode::InvalidPartitions, message));
    }
    if let Some(assignments) = &topic.assignments {
        let (added, assigned) = (count.abs_diff(before) as usize, assignments.len());
        if assigned != added {
            let message = format!(
                "Attempted to add {added} additional partition(s), but only {assigned} \
                 assignment(s) were specified."
            );
            return Err((ErrorCode::InvalidReplicaAssignment, message));
        }
        assignments.iter().try_for_each(|it| check_replicas(&it.broker_ids, host.node_id()))?;
    }
    host.add_partitions(id, count, validate_only)
}

/// Checks that a partition is assigned to this broker alone.
pub(super) fn check_replicas(replicas: &[BrokerId], node_id: i32) -> Result<(), ApiError> {
    // Kafka reports the problem with the lowest id.
    let mut ids: Vec<_> = replicas.iter().map(|id| id.0).collect();
    sort(&mut ids);
    let unknown = |id| format!("broker {id}, but no such broker is registered");
    let problem = match *ids {
        [] => "an empty replica list".into(),
        [first, ..] if first != node_id => unknown(first),
        [_] => return Ok(()),
        [_, second, ..] if second != node_id => unknown(second),
        _ => format!("the broker {node_id} more than once"),
    };
    let message = format!("The manual partition assignment includes {problem}.");
    Err((ErrorCode::InvalidReplicaAssignment, message))
}
