//! Validating and applying `CreateTopics` and `CreatePartitions`, with Kafka's error messages.

use super::{LocalController, NODE_ID};
use crate::api_error::ApiError;
use crate::args::Args;
use crate::config::{ConfigOverrides, TopicConfig};
use crate::internal::METADATA_TOPIC;
use crate::metadata::{Journal, Publisher};
use crate::topics::{Topics, names_collide, topic_memory};
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use std::io;

/// The partition count that selects the broker's default. It is accepted in every version, since
/// kafkajs sends it in version 3.
pub(crate) const USE_DEFAULT_PARTITIONS: i32 = -1;

const PROHIBITED: &str = "Creation of internal topic __cluster_metadata is prohibited.";

/// Checks that the topics of `--topic` can be created, before the start changes any file.
pub(crate) fn check_options(
    args: &Args,
    journal: &Journal,
    publisher: &Publisher,
) -> io::Result<()> {
    // All topics together are checked as the first one of an empty broker.
    let (mut names, mut total, mut memory, empty) = (Vec::new(), 0, 0, Topics::default());
    if let Some((metadata, _)) = journal.lock_metadata().filter(|_| !args.topics.is_empty()) {
        for (_, topic) in metadata.topics() {
            names.push(topic.name.clone());
            total = i32::try_from(topic.partitions).unwrap_or(i32::MAX).saturating_add(total);
            memory += topic_memory(topic.partitions, &topic.configs);
        }
    }
    for (name, partitions) in &args.topics {
        if names.contains(name) {
            continue;
        }
        let partitions = partitions.unwrap_or(args.partitions);
        total = total.saturating_add(partitions);
        memory += topic_memory(partitions.try_into().unwrap_or(0), &ConfigOverrides::new());
        let reason = if let Some(other) = names.iter().find(|it| names_collide(it, name)) {
            format!("it differs from {other} only in dots and underscores")
        } else {
            match empty.check_new_topic(name, total) {
                Ok(_) if publisher.has_capacity(&empty, name, memory) => {
                    names.push(name.clone());
                    continue;
                }
                Ok(_) | Err(ErrorCode::PolicyViolation) => "too many partitions".to_owned(),
                Err(ErrorCode::InvalidRequest) => PROHIBITED.to_owned(),
                Err(error) => error.to_string(),
            }
        };
        return Err(io::Error::other(format!("cannot create --topic {name}: {reason}")));
    }
    Ok(())
}

/// Creates a topic. Returns its id, its partition count and its configs.
pub(crate) fn create(
    local: &LocalController,
    requested: &CreatableTopic,
    validate_only: bool,
) -> Result<(TopicId, i32, TopicConfig), ApiError> {
    let name = &requested.name;
    if name.as_str() == METADATA_TOPIC {
        return Err(ApiError::new(ErrorCode::InvalidRequest, PROHIBITED));
    }
    TopicName::validate(name).map_err(|error| ApiError::of(error.code(), &error))?;
    let exists = || {
        let message = format!("Topic '{}' already exists.", &**name);
        ApiError::of(ErrorCode::TopicAlreadyExists, &message)
    };
    let topics = local.topics();
    if topics.by_name(name).is_some() {
        return Err(exists());
    }
    if let Some(other) = topics.find_collision(name) {
        let message = format!("Topic '{}' collides with existing topic: {other}", &**name);
        return Err(ApiError::of(ErrorCode::InvalidTopicException, &message));
    }
    let overrides = config_overrides(requested)?;
    let topic_config = TopicConfig::new(local.defaults(), overrides.clone());
    let topic_config =
        topic_config.map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))?;
    let partitions = partitions(local, requested)?;
    let to_api_error = |error| match error {
        // Another client has created the topic concurrently.
        ErrorCode::TopicAlreadyExists => exists(),
        other => ApiError::of(other, &other.name()),
    };
    let id = if validate_only {
        local.topics().check_new_topic(name, partitions).map_err(to_api_error)?;
        TopicId::ZERO
    } else {
        local.create_topic_with_configs(name, partitions, overrides).map_err(to_api_error)?
    };
    Ok((id, partitions, topic_config))
}

fn config_overrides(requested: &CreatableTopic) -> Result<ConfigOverrides, ApiError> {
    let without_value = requested.configs.iter().filter(|config| config.value.is_none());
    let without_value: Vec<_> = without_value.map(|config| &*config.name).collect();
    if !without_value.is_empty() {
        let names = without_value.join(",");
        let message = format_args!("Null value not supported for topic configs: {names}");
        return Err(ApiError::of(ErrorCode::InvalidConfig, &message));
    }
    let overrides = requested
        .configs
        .iter()
        .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())));
    Ok(overrides.collect())
}

fn partitions(local: &LocalController, requested: &CreatableTopic) -> Result<i32, ApiError> {
    if !requested.assignments.is_empty() {
        return validate_assignment(requested);
    }
    let reject = |code, message| Err(ApiError::new(code, message));
    match requested.replication_factor {
        1 | -1 => {}
        2.. => {
            let factor = requested.replication_factor;
            let message = format_args!(
                "Unable to replicate the partition {factor} time(s): The target replication factor of \
                 {factor} cannot be reached because only 1 broker(s) are registered or some \
                 brokers have all their log directories cordoned."
            );
            return Err(ApiError::of(ErrorCode::InvalidReplicationFactor, &message));
        }
        _ => {
            let message =
                "Replication factor must be larger than 0, or -1 to use the default value.";
            return reject(ErrorCode::InvalidReplicationFactor, message);
        }
    }
    match requested.num_partitions {
        USE_DEFAULT_PARTITIONS => Ok(local.default_partitions),
        partitions @ 1.. => Ok(partitions),
        _ => {
            let message = "Number of partitions was set to an invalid non-positive value.";
            reject(ErrorCode::InvalidPartitions, message)
        }
    }
}

/// Validates a manual replica assignment, and returns its partition count. The assignment must
/// place partitions 0, 1, … on this broker.
fn validate_assignment(requested: &CreatableTopic) -> Result<i32, ApiError> {
    let reject = |code, message| Err(ApiError::new(code, message));
    if requested.replication_factor != -1 {
        let message = "A manual partition assignment was specified, but replication factor was not set to -1.";
        return reject(ErrorCode::InvalidRequest, message);
    }
    if requested.num_partitions != USE_DEFAULT_PARTITIONS {
        let message =
            "A manual partition assignment was specified, but numPartitions was not set to -1.";
        return reject(ErrorCode::InvalidRequest, message);
    }
    let mut indexes: Vec<i32> =
        requested.assignments.iter().map(|one| one.partition_index).collect();
    indexes.sort_unstable();
    if !indexes.iter().copied().eq(0..indexes.len().try_into().unwrap_or(i32::MAX)) {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return reject(ErrorCode::InvalidReplicaAssignment, message);
    }
    if !requested.assignments.iter().all(|one| one.broker_ids == [NODE_ID]) {
        let message = "The manual partition assignment names brokers that are not there.";
        return reject(ErrorCode::InvalidReplicaAssignment, message);
    }
    let too_many = |_| ApiError::new(ErrorCode::InvalidPartitions, "too many partitions");
    indexes.len().try_into().map_err(too_many)
}

/// Adds partitions to a topic.
pub(crate) fn create_partitions(
    local: &LocalController,
    requested: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), ApiError> {
    let to_api_error = |code: ErrorCode| ApiError::of(code, &code.name());
    let topics = local.topics();
    let topic = topics.by_name(&requested.name);
    let topic = topic.ok_or_else(|| to_api_error(ErrorCode::UnknownTopicOrPartition))?;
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
    let added_partitions =
        topics.check_added_partitions(topic, count).map_err(to_api_error)? - before;
    if let Some(assignments) = &requested.assignments {
        let assigned = assignments.len();
        if assigned != added_partitions {
            let message = format_args!(
                "Attempted to add {added_partitions} additional partition(s), but only {assigned} assignment(s) were specified."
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
    local.add_partitions(&requested.name, count).map_err(to_api_error)
}
