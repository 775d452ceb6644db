//! `CreatePartitions`: more partitions for topics that exist.

use super::configs::string;
use super::dedup::dedup;
use crate::api_error::ApiError;
use crate::metadata::{LocalController, NODE_ID};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

pub(super) fn handle(
    local: &LocalController,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let requested = dedup(request.topics, |requested| requested.name.clone());
    let results = requested.map(|(requested, is_repeated)| {
        let grown = if is_repeated {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else {
            grow(local, &requested, request.validate_only)
        };
        let result = CreatePartitionsTopicResult::default().with_name(requested.name);
        match grown {
            Ok(()) => result.with_error_message(None),
            Err(ApiError { code, message, .. }) => {
                result.with_error_code(code.code()).with_error_message(Some(string(message)))
            }
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

fn grow(
    local: &LocalController,
    requested: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), ApiError> {
    let refused = |code: ErrorCode| ApiError::of(code, &code.name());
    let topics = local.topics();
    let topic = topics.by_name(&requested.name);
    let topic = topic.ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
    let (name, before, count) = (&topic.name, topic.partition_count(), requested.count);
    match usize::try_from(count) {
        Ok(count) if count > before => {}
        Ok(count) if count == before => {
            let message = format_args!("Topic already has {before} partition(s).");
            return Err(ApiError::of(ErrorCode::InvalidPartitions, &message));
        }
        _ => {
            let message = format_args!(
                "The topic {name} currently has {before} partition(s); {count} would not be an increase."
            );
            return Err(ApiError::of(ErrorCode::InvalidPartitions, &message));
        }
    }
    let more = topics.check_growth(topic, count).map_err(refused)? - before;
    if let Some(assignments) = &requested.assignments {
        let assigned = assignments.len();
        if assigned != more {
            let message = format_args!(
                "Attempted to add {more} additional partition(s), but only {assigned} assignment(s) were specified."
            );
            return Err(ApiError::of(ErrorCode::InvalidReplicaAssignment, &message));
        }
        if !assignments.iter().all(|assignment| assignment.broker_ids == [NODE_ID]) {
            let message = "The manual partition assignment names brokers that are not there.";
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        }
    }
    if validate_only {
        return Ok(());
    }
    local.grow_topic(&requested.name, count).map_err(refused)
}
