//! `CreateTopics`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

use super::partitions::check_replicas;
use super::{TopicAdmin, distinct, duplicate_name};
use crate::error_code::ErrorCode;
use crate::log::TopicConfig;
use crate::topic::TopicName;
use crate::wire::dispatch::api_error::{ApiError, message_field};
use crate::wire::dispatch::configs::describe_topic_configs;
use crate::wire::dispatch::{Context, Operation, Resource};
use crate::wire::str_bytes;

/// Kafka's metadata log. No topic may have its name.
pub(in crate::wire) const METADATA_TOPIC: &str = "__cluster_metadata";
/// How many partitions one request may create.
pub(in crate::wire) const MAX_NEW_PARTITIONS: usize = 10_000;
/// The partition count or replication factor that selects the broker's default. It is accepted in
/// every version, since kafkajs sends it in version 3.
const DEFAULT: i32 = -1;
/// The first version whose response has the configs (KIP-525).
const FIRST_VERSION_WITH_CONFIGS: i16 = 5;

pub(in crate::wire) fn excessive_partitions() -> ApiError {
    (ErrorCode::PolicyViolation, "Excessively large number of partitions per request.".into())
}

pub(in crate::wire) fn prohibited_topic(name: &str) -> ApiError {
    (ErrorCode::InvalidRequest, format!("Creation of internal topic {name} is prohibited."))
}

pub(super) fn respond(
    host: &mut (impl TopicAdmin + ?Sized),
    request: &CreateTopicsRequest,
    context: &Context<'_>,
) -> CreateTopicsResponse {
    let may_create_all = context.allows(Operation::Create, Resource::Cluster);
    let admit = |name: &str, is_repeated| match name {
        _ if is_repeated => Err(duplicate_name()),
        METADATA_TOPIC => Err(prohibited_topic(name)),
        _ if may_create_all => Ok(()),
        _ => context
            .authorize(Operation::Create, Resource::Topic(name))
            .map_err(|code| (code, "Authorization failed.".into())),
    };
    let topics = distinct(&request.topics, |&topic| &topic.name).into_iter();
    let topics: Vec<_> =
        topics.map(|(it, is_repeated)| (it, admit(&it.name, is_repeated))).collect();

    let partition_count = |topic: &CreatableTopic| match topic.num_partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        DEFAULT => host.default_partitions().try_into().unwrap_or(0),
        count => count.try_into().unwrap_or(0),
    };
    let admitted = topics.iter().filter(|(_, admission)| admission.is_ok());
    let total = admitted.map(|(topic, _)| partition_count(topic)).fold(0, usize::saturating_add);

    let results = topics.into_iter().map(|(topic, admission)| {
        let admission =
            if total > MAX_NEW_PARTITIONS { Err(excessive_partitions()) } else { admission };
        let created = admission.and_then(|()| create(host, topic, request.validate_only, context));
        let result = created.unwrap_or_else(|(code, message)| {
            let result = CreatableTopicResult::default().with_error_code(code.code());
            result.with_error_message(message_field(message))
        });
        result.with_name(topic.name.clone())
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

fn create(
    host: &mut (impl TopicAdmin + ?Sized),
    topic: &CreatableTopic,
    validate_only: bool,
    context: &Context<'_>,
) -> Result<CreatableTopicResult, ApiError> {
    let name = topic.name.as_str();
    let exists = || (ErrorCode::TopicAlreadyExists, format!("Topic '{name}' already exists."));
    TopicName::validate(name).map_err(|error| (error.code(), error.to_string()))?;
    if host.find_topic(name).is_some() {
        return Err(exists());
    }
    if let Some(other) = host.colliding_topic(name) {
        let message = format!("Topic '{name}' collides with existing topic: {other}");
        return Err((ErrorCode::InvalidTopicException, message));
    }
    let configs = valid_configs(host, topic)?;
    let partitions = if topic.assignments.is_empty() {
        placed_partitions(host, topic)?
    } else {
        assigned_partitions(topic, host.node_id())?
    };
    // A host with several threads may have got the topic since the lookup.
    let id = host
        .add_topic(name, partitions, &configs, validate_only)
        .map_err(|error| if error.0 == ErrorCode::TopicAlreadyExists { exists() } else { error })?;

    let result = CreatableTopicResult::default().with_topic_id(id.into()).with_error_message(None);
    if context.version() < FIRST_VERSION_WITH_CONFIGS {
        return Ok(result);
    }
    if !context.allows(Operation::DescribeConfigs, Resource::Topic(name)) {
        return Ok(result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code()));
    }
    let described = describe_topic_configs(&configs, |it| host.default_config(it));
    let configs = described.into_iter().map(|config| {
        // Unlike in `DescribeConfigs`, Kafka returns the topic's own values as they were sent.
        let sent = configs.get(config.name.as_str()).map(|value| str_bytes(value));
        CreatableTopicConfigs::default()
            .with_name(config.name)
            .with_value(sent.or(config.value))
            .with_config_source(config.config_source)
    });
    Ok(result
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(Some(configs.collect())))
}

fn valid_configs(
    host: &(impl TopicAdmin + ?Sized),
    topic: &CreatableTopic,
) -> Result<BTreeMap<String, String>, ApiError> {
    let without_value = topic.configs.iter().filter(|config| config.value.is_none());
    let without_value: Vec<_> = without_value.map(|config| config.name.as_str()).collect();
    if !without_value.is_empty() {
        let names = without_value.join(",");
        let message = format!("Null value not supported for topic configs: {names}");
        return Err((ErrorCode::InvalidConfig, message));
    }
    let pairs =
        topic.configs.iter().filter_map(|it| Some((it.name.as_str(), it.value.as_deref()?)));
    if !topic.configs.is_empty() {
        TopicConfig::new(pairs.clone(), |definition| host.default_config(definition))
            .map_err(|error| (error.code(), error.to_string()))?;
    }
    let mut configs = BTreeMap::new();
    configs.extend(pairs.map(|(name, value)| (name.into(), value.into())));
    Ok(configs)
}

/// The partition count of a topic without a manual assignment.
fn placed_partitions(
    host: &(impl TopicAdmin + ?Sized),
    topic: &CreatableTopic,
) -> Result<i32, ApiError> {
    let factor = i32::from(topic.replication_factor);
    if factor < 1 && factor != DEFAULT {
        let message = "Replication factor must be larger than 0, or -1 to use the default value.";
        return Err((ErrorCode::InvalidReplicationFactor, message.into()));
    }
    if topic.num_partitions < 1 && topic.num_partitions != DEFAULT {
        let message = "Number of partitions was set to an invalid non-positive value.";
        return Err((ErrorCode::InvalidPartitions, message.into()));
    }
    if factor > 1 && !host.ignores_replication_factor() {
        let message = format!(
            "Unable to replicate the partition {factor} time(s): The target replication factor of \
             {factor} cannot be reached because only 1 broker(s) are registered or some brokers \
             have all their log directories cordoned."
        );
        return Err((ErrorCode::InvalidReplicationFactor, message));
    }
    Ok(if topic.num_partitions == DEFAULT {
        host.default_partitions()
    } else {
        topic.num_partitions
    })
}

/// The partition count of a manual assignment, which must place the partitions 0, 1, … on this broker.
fn assigned_partitions(topic: &CreatableTopic, node_id: i32) -> Result<i32, ApiError> {
    let not_default = |field: &str| {
        let message =
            format!("A manual partition assignment was specified, but {field} was not set to -1.");
        Err((ErrorCode::InvalidRequest, message))
    };
    if i32::from(topic.replication_factor) != DEFAULT {
        return not_default("replication factor");
    }
    if topic.num_partitions != DEFAULT {
        return not_default("numPartitions");
    }
    let mut indexes = BTreeSet::new();
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        if !indexes.insert(index) {
            let message =
                format!("Found multiple manual partition assignments for partition {index}");
            return Err((ErrorCode::InvalidReplicaAssignment, message));
        }
        check_replicas(&assignment.broker_ids, node_id)?;
    }
    let count = i32::try_from(indexes.len()).unwrap_or(i32::MAX);
    if !indexes.into_iter().eq(0..count) {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return Err((ErrorCode::InvalidReplicaAssignment, message.into()));
    }
    Ok(count)
}
