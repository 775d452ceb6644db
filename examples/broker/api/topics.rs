//! `CreateTopics` and `DeleteTopics`.

use super::configs::{source_id, str_bytes};
use super::dedup::dedup;
use crate::api_error::ApiError;
use crate::config::TopicConfig;
use crate::config::definitions::DEFINITIONS;
use crate::metadata::LocalController;
use crate::metadata::local::topics::{self, USE_DEFAULT_PARTITIONS};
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

/// The first version of `DeleteTopics` that accepts topic ids.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 6;
/// The maximum number of partitions that one request may create.
const MAX_NEW_PARTITIONS: i64 = 10_000;

pub(super) fn create(
    controller: &LocalController,
    request: &CreateTopicsRequest,
) -> CreateTopicsResponse {
    let partition_count = |requested: &CreatableTopic| match requested.assignments.len() {
        0 if requested.num_partitions == USE_DEFAULT_PARTITIONS => {
            i64::from(controller.default_partitions)
        }
        0 => requested.num_partitions.max(0).into(),
        assigned => i64::try_from(assigned).unwrap_or(i64::MAX),
    };
    let partitions = request.topics.iter().map(partition_count).fold(0, i64::saturating_add);
    let requested = dedup(request.topics.iter().collect(), |requested| requested.name.clone());
    let results = requested.map(|(requested, is_duplicate)| {
        let created = if partitions > MAX_NEW_PARTITIONS {
            let message = "Excessively large number of partitions per request.";
            Err(ApiError::new(ErrorCode::PolicyViolation, message))
        } else if is_duplicate {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else {
            create_one(controller, requested, request.validate_only)
        };
        created.unwrap_or_else(|ApiError { code, message, .. }| {
            CreatableTopicResult::default()
                .with_name(requested.name.clone())
                .with_error_code(code.code())
                .with_error_message(Some(str_bytes(message)))
        })
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

fn create_one(
    controller: &LocalController,
    requested: &CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, ApiError> {
    let (id, partitions, topic_config) = topics::create(controller, requested, validate_only)?;
    Ok(CreatableTopicResult::default()
        .with_name(requested.name.clone())
        .with_topic_id(id.into())
        .with_error_message(None)
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(Some(configs(controller, &topic_config))))
}

/// All configs of a topic, for the `CreateTopics` response.
fn configs(controller: &LocalController, topic_config: &TopicConfig) -> Vec<CreatableTopicConfigs> {
    let config = |definition| {
        let (value, source) = topic_config.value(controller.defaults(), definition);
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(definition.name))
            .with_value(Some(str_bytes(value)))
            .with_config_source(source_id(source))
    };
    DEFINITIONS.iter().map(config).collect()
}

pub(super) fn delete(
    controller: &LocalController,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let requested: Vec<_> = if version < FIRST_VERSION_WITH_TOPIC_IDS {
        let by_name = |name| DeleteTopicState::default().with_name(Some(name));
        request.topic_names.into_iter().map(by_name).collect()
    } else {
        request.topics
    };
    // A topic that is given once by name and once by id also counts as a duplicate.
    let topics = controller.topics();
    let requested = dedup(requested, |requested| {
        let name = requested.name.as_ref().filter(|_| requested.topic_id.is_nil());
        match name.and_then(|name| topics.by_name(name)) {
            Some(topic) => (None, topic.id),
            None => (requested.name.clone(), requested.topic_id.into()),
        }
    });
    let responses =
        requested.map(|(requested, is_duplicate)| delete_one(controller, requested, is_duplicate));
    DeleteTopicsResponse::default().with_responses(responses.collect())
}

fn delete_one(
    controller: &LocalController,
    requested: DeleteTopicState,
    is_duplicate: bool,
) -> DeletableTopicResult {
    let id = TopicId::from(requested.topic_id);
    let found = match &requested.name {
        _ if is_duplicate => Err(ErrorCode::InvalidRequest),
        Some(_) if !id.is_zero() => Err(ErrorCode::InvalidRequest),
        Some(name) => {
            let topics = controller.topics();
            topics.by_name(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
        }
        None if id.is_zero() => Err(ErrorCode::InvalidRequest),
        None => Ok(id),
    };
    let deleted = found.and_then(|id| controller.delete_topic(id));
    match deleted {
        Ok(topic) => DeletableTopicResult::default()
            .with_name(Some(str_bytes(topic.name.to_string()).into()))
            .with_topic_id(topic.id.into())
            .with_error_message(None),
        Err(error) => DeletableTopicResult::default()
            .with_name(requested.name)
            .with_topic_id(requested.topic_id)
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(error.name()))),
    }
}
