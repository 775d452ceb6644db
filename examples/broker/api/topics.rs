//! `CreateTopics` and `DeleteTopics`.

use super::configs::{source_id, string};
use super::dedup::dedup;
use crate::api_error::ApiError;
use crate::config::definitions::DEFINITIONS;
use crate::config::{ConfigOverrides, TopicConfig};
use crate::metadata::{LocalController, NODE_ID};
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
};
use kafka_protocol::protocol::StrBytes;

/// The first version that deletes by id too.
const FIRST_WITH_IDS: i16 = 6;
/// The most partitions that a request may create.
const MAX_NEW_PARTITIONS: i64 = 10_000;
/// Stands for the broker's default, in every version: kafkajs sends it in version 3.
const DEFAULT: i32 = -1;

pub(super) fn create(
    local: &LocalController,
    request: &CreateTopicsRequest,
) -> CreateTopicsResponse {
    let count = |requested: &CreatableTopic| match requested.assignments.len() {
        0 if requested.num_partitions == DEFAULT => i64::from(local.default_partitions),
        0 => requested.num_partitions.max(0).into(),
        assigned => i64::try_from(assigned).unwrap_or(i64::MAX),
    };
    let partitions = request.topics.iter().map(count).fold(0, i64::saturating_add);
    let requested = dedup(request.topics.iter().collect(), |requested| requested.name.clone());
    let results = requested.map(|(requested, is_repeated)| {
        let created = if partitions > MAX_NEW_PARTITIONS {
            let message = "Excessively large number of partitions per request.";
            Err(ApiError::new(ErrorCode::PolicyViolation, message))
        } else if is_repeated {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else {
            create_one(local, requested, request.validate_only)
        };
        created.unwrap_or_else(|ApiError { code, message, .. }| {
            CreatableTopicResult::default()
                .with_name(requested.name.clone())
                .with_error_code(code.code())
                .with_error_message(Some(string(message)))
        })
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

fn create_one(
    local: &LocalController,
    requested: &CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, ApiError> {
    let name = &requested.name;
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
    let refused = |error| match error {
        // Another client has created the topic concurrently.
        ErrorCode::TopicAlreadyExists => exists(),
        other => ApiError::of(other, &other.name()),
    };
    let id = if validate_only {
        local.topics().check_new(name, partitions).map_err(refused)?;
        TopicId::ZERO
    } else {
        local.create_topic_with(name, partitions, overrides).map_err(refused)?
    };
    Ok(CreatableTopicResult::default()
        .with_name(name.clone())
        .with_topic_id(id.into())
        .with_error_message(None)
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(Some(configs(local, &topic_config))))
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

/// All configs of a topic, for the `CreateTopics` response.
fn configs(local: &LocalController, topic_config: &TopicConfig) -> Vec<CreatableTopicConfigs> {
    let config = |definition| {
        let (value, source) = topic_config.value(local.defaults(), definition);
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(definition.name))
            .with_value(Some(string(value)))
            .with_config_source(source_id(source))
    };
    DEFINITIONS.iter().map(config).collect()
}

fn partitions(local: &LocalController, requested: &CreatableTopic) -> Result<i32, ApiError> {
    if !requested.assignments.is_empty() {
        return assigned(requested);
    }
    let refuse = |code, message| Err(ApiError::new(code, message));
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
            return refuse(ErrorCode::InvalidReplicationFactor, message);
        }
    }
    match requested.num_partitions {
        DEFAULT => Ok(local.default_partitions),
        partitions @ 1.. => Ok(partitions),
        _ => {
            let message = "Number of partitions was set to an invalid non-positive value.";
            refuse(ErrorCode::InvalidPartitions, message)
        }
    }
}

/// Validates a manual replica assignment, and returns its partition count. It must place partitions
/// 0, 1, … on this broker.
fn assigned(requested: &CreatableTopic) -> Result<i32, ApiError> {
    let refuse = |code, message| Err(ApiError::new(code, message));
    if requested.replication_factor != -1 {
        let message = "A manual partition assignment was specified, but replication factor was not set to -1.";
        return refuse(ErrorCode::InvalidRequest, message);
    }
    if requested.num_partitions != DEFAULT {
        let message =
            "A manual partition assignment was specified, but numPartitions was not set to -1.";
        return refuse(ErrorCode::InvalidRequest, message);
    }
    let mut indexes: Vec<i32> =
        requested.assignments.iter().map(|one| one.partition_index).collect();
    indexes.sort_unstable();
    if !indexes.iter().copied().eq(0..indexes.len().try_into().unwrap_or(i32::MAX)) {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return refuse(ErrorCode::InvalidReplicaAssignment, message);
    }
    if !requested.assignments.iter().all(|one| one.broker_ids == [NODE_ID]) {
        let message = "The manual partition assignment names brokers that are not there.";
        return refuse(ErrorCode::InvalidReplicaAssignment, message);
    }
    let too_many = |_| ApiError::new(ErrorCode::InvalidPartitions, "too many partitions");
    indexes.len().try_into().map_err(too_many)
}

pub(super) fn delete(
    local: &LocalController,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let requested: Vec<_> = if version < FIRST_WITH_IDS {
        let by_name = |name| DeleteTopicState::default().with_name(Some(name));
        request.topic_names.into_iter().map(by_name).collect()
    } else {
        request.topics
    };
    // A topic that is named once by its name and once by its id is repeated too.
    let topics = local.topics();
    let requested = dedup(requested, |requested| {
        let name = requested.name.as_ref().filter(|_| requested.topic_id.is_nil());
        match name.and_then(|name| topics.by_name(name)) {
            Some(topic) => (None, topic.id),
            None => (requested.name.clone(), requested.topic_id.into()),
        }
    });
    let responses =
        requested.map(|(requested, is_repeated)| delete_one(local, requested, is_repeated));
    DeleteTopicsResponse::default().with_responses(responses.collect())
}

fn delete_one(
    local: &LocalController,
    requested: DeleteTopicState,
    is_repeated: bool,
) -> DeletableTopicResult {
    let id = TopicId::from(requested.topic_id);
    let found = match &requested.name {
        _ if is_repeated => Err(ErrorCode::InvalidRequest),
        Some(_) if !id.is_zero() => Err(ErrorCode::InvalidRequest),
        Some(name) => {
            let topics = local.topics();
            topics.by_name(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
        }
        None if id.is_zero() => Err(ErrorCode::InvalidRequest),
        None => Ok(id),
    };
    let deleted = found.and_then(|id| local.delete_topic(id));
    match deleted {
        Ok(topic) => DeletableTopicResult::default()
            .with_name(Some(string(topic.name.to_string()).into()))
            .with_topic_id(topic.id.into())
            .with_error_message(None),
        Err(error) => DeletableTopicResult::default()
            .with_name(requested.name)
            .with_topic_id(requested.topic_id)
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(error.name()))),
    }
}
