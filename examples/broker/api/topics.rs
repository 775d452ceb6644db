//! `CreateTopics` and `DeleteTopics`.

use super::configs::{source_id, text};
use super::each_once::each_once;
use crate::broker::Broker;
use crate::refusal::Refusal;
use crate::settings::definitions::DEFINITIONS;
use crate::settings::{ConfigOverrides, Settings};
use crate::topics::check_name;
use kafka_coordination::{ErrorCode, TopicId};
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

pub(super) fn create(broker: &Broker, request: &CreateTopicsRequest) -> CreateTopicsResponse {
    let count = |wanted: &CreatableTopic| match wanted.assignments.len() {
        0 if wanted.num_partitions == DEFAULT => i64::from(broker.args.partitions),
        0 => wanted.num_partitions.max(0).into(),
        assigned => i64::try_from(assigned).unwrap_or(i64::MAX),
    };
    let partitions = request.topics.iter().map(count).fold(0, i64::saturating_add);
    let wanted = each_once(request.topics.iter().collect(), |wanted| wanted.name.clone());
    let results = wanted.map(|(wanted, is_repeated)| {
        let created = if partitions > MAX_NEW_PARTITIONS {
            let text = "Excessively large number of partitions per request.";
            Err(Refusal::new(ErrorCode::PolicyViolation, text))
        } else if is_repeated {
            Err(Refusal::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else {
            create_one(broker, wanted, request.validate_only)
        };
        created.unwrap_or_else(|Refusal { code, text: why, .. }| {
            CreatableTopicResult::default()
                .with_name(wanted.name.clone())
                .with_error_code(code.code())
                .with_error_message(Some(text(why)))
        })
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

fn create_one(
    broker: &Broker,
    wanted: &CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, Refusal> {
    let name = &wanted.name;
    check_name(name).map_err(|why| Refusal::of(ErrorCode::InvalidTopicException, &why))?;
    let exists = || {
        let text = format!("Topic '{}' already exists.", &**name);
        Refusal::of(ErrorCode::TopicAlreadyExists, &text)
    };
    let topics = broker.topics();
    if topics.by_name(name).is_some() {
        return Err(exists());
    }
    if let Some(other) = topics.find_similar(name) {
        let text = format!("Topic '{}' collides with existing topic: {other}", &**name);
        return Err(Refusal::of(ErrorCode::InvalidTopicException, &text));
    }
    let given = given(wanted)?;
    let settings = Settings::new(&broker.defaults, given.clone());
    let settings = settings.map_err(|why| Refusal::of(ErrorCode::InvalidConfig, &why))?;
    let partitions = partitions(broker, wanted)?;
    let refused = |error| match error {
        // Another client has been faster.
        ErrorCode::TopicAlreadyExists => exists(),
        other => Refusal::of(other, &other.name()),
    };
    let id = if validate_only {
        broker.topics().check_new(name, partitions).map_err(refused)?;
        TopicId::ZERO
    } else {
        broker.create_topic_with(name, partitions, given).map_err(refused)?
    };
    Ok(CreatableTopicResult::default()
        .with_name(name.clone())
        .with_topic_id(id.into())
        .with_error_message(None)
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(Some(configs(broker, &settings))))
}

fn given(wanted: &CreatableTopic) -> Result<ConfigOverrides, Refusal> {
    let without_value = wanted.configs.iter().filter(|config| config.value.is_none());
    let without_value: Vec<_> = without_value.map(|config| &*config.name).collect();
    if !without_value.is_empty() {
        let names = without_value.join(",");
        let text = format_args!("Null value not supported for topic configs: {names}");
        return Err(Refusal::of(ErrorCode::InvalidConfig, &text));
    }
    let given = wanted
        .configs
        .iter()
        .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())));
    Ok(given.collect())
}

/// All settings of a topic, as the response to its creation has them.
fn configs(broker: &Broker, settings: &Settings) -> Vec<CreatableTopicConfigs> {
    let config = |definition| {
        let (value, source) = settings.value(&broker.defaults, definition);
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(definition.name))
            .with_value(Some(text(value)))
            .with_config_source(source_id(source))
    };
    DEFINITIONS.iter().map(config).collect()
}

fn partitions(broker: &Broker, wanted: &CreatableTopic) -> Result<i32, Refusal> {
    if !wanted.assignments.is_empty() {
        return assigned(broker, wanted);
    }
    let refuse = |code, text| Err(Refusal::new(code, text));
    match wanted.replication_factor {
        1 | -1 => {}
        2.. => {
            let factor = wanted.replication_factor;
            let text = format_args!(
                "Unable to replicate the partition {factor} time(s): The target replication factor of \
                 {factor} cannot be reached because only 1 broker(s) are registered or some \
                 brokers have all their log directories cordoned."
            );
            return Err(Refusal::of(ErrorCode::InvalidReplicationFactor, &text));
        }
        _ => {
            let text = "Replication factor must be larger than 0, or -1 to use the default value.";
            return refuse(ErrorCode::InvalidReplicationFactor, text);
        }
    }
    match wanted.num_partitions {
        DEFAULT => Ok(broker.args.partitions),
        partitions @ 1.. => Ok(partitions),
        _ => {
            let text = "Number of partitions was set to an invalid non-positive value.";
            refuse(ErrorCode::InvalidPartitions, text)
        }
    }
}

/// The number of partitions of a topic that comes with its assignments: partitions 0, 1, … on this broker.
fn assigned(broker: &Broker, wanted: &CreatableTopic) -> Result<i32, Refusal> {
    let refuse = |code, text| Err(Refusal::new(code, text));
    if wanted.replication_factor != -1 {
        let text = "A manual partition assignment was specified, but replication factor was not set to -1.";
        return refuse(ErrorCode::InvalidRequest, text);
    }
    if wanted.num_partitions != DEFAULT {
        let text =
            "A manual partition assignment was specified, but numPartitions was not set to -1.";
        return refuse(ErrorCode::InvalidRequest, text);
    }
    let mut indexes: Vec<i32> = wanted.assignments.iter().map(|one| one.partition_index).collect();
    indexes.sort_unstable();
    if !indexes.iter().copied().eq(0..indexes.len().try_into().unwrap_or(i32::MAX)) {
        let text = "partitions should be a consecutive 0-based integer sequence";
        return refuse(ErrorCode::InvalidReplicaAssignment, text);
    }
    if !wanted.assignments.iter().all(|one| one.broker_ids == [broker.node.id]) {
        let text = "The manual partition assignment names brokers that are not there.";
        return refuse(ErrorCode::InvalidReplicaAssignment, text);
    }
    let too_many = |_| Refusal::new(ErrorCode::InvalidPartitions, "too many partitions");
    indexes.len().try_into().map_err(too_many)
}

pub(super) fn delete(
    broker: &Broker,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let wanted: Vec<_> = if version < FIRST_WITH_IDS {
        let by_name = |name| DeleteTopicState::default().with_name(Some(name));
        request.topic_names.into_iter().map(by_name).collect()
    } else {
        request.topics
    };
    // A topic that is named once by its name and once by its id is repeated too.
    let topics = broker.topics();
    let wanted = each_once(wanted, |wanted| {
        let name = wanted.name.as_ref().filter(|_| wanted.topic_id.is_nil());
        match name.and_then(|name| topics.by_name(name)) {
            Some(topic) => (None, topic.id),
            None => (wanted.name.clone(), wanted.topic_id.into()),
        }
    });
    let responses = wanted.map(|(wanted, is_repeated)| delete_one(broker, wanted, is_repeated));
    DeleteTopicsResponse::default().with_responses(responses.collect())
}

fn delete_one(
    broker: &Broker,
    wanted: DeleteTopicState,
    is_repeated: bool,
) -> DeletableTopicResult {
    let id = TopicId::from(wanted.topic_id);
    let found = match &wanted.name {
        _ if is_repeated => Err(ErrorCode::InvalidRequest),
        Some(_) if !id.is_zero() => Err(ErrorCode::InvalidRequest),
        Some(name) => {
            let topics = broker.topics();
            topics.by_name(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
        }
        None if id.is_zero() => Err(ErrorCode::InvalidRequest),
        None => Ok(id),
    };
    let deleted = found.and_then(|id| broker.delete_topic(id));
    match deleted {
        Ok(topic) => DeletableTopicResult::default()
            .with_name(Some(text(topic.name.to_string()).into()))
            .with_topic_id(topic.id.into())
            .with_error_message(None),
        Err(error) => DeletableTopicResult::default()
            .with_name(wanted.name)
            .with_topic_id(wanted.topic_id)
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(error.name()))),
    }
}
