//! The responses to admin requests that the host has refused.

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    ApiKey, CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse, RequestKind,
    ResponseKind,
};

use super::{Closed, NOT_SERVED};
use crate::error_code::ErrorCode;

/// The admin APIs to which Kafka's quota on mutations applies.
pub(in crate::wire::standalone) const REFUSABLE_APIS: [ApiKey; 3] =
    [ApiKey::CreateTopics, ApiKey::CreatePartitions, ApiKey::DeleteTopics];

pub(in crate::wire::standalone) fn error_response(
    request: RequestKind,
    error: ErrorCode,
) -> Result<ResponseKind, Closed> {
    let code = error.code();
    Ok(match request {
        RequestKind::CreateTopics(request) => {
            let result = CreatableTopicResult::default().with_error_code(code);
            let result = result.with_error_message(None);
            let topics = request.topics.into_iter().map(|it| result.clone().with_name(it.name));
            CreateTopicsResponse::default().with_topics(topics.collect()).into()
        }
        RequestKind::CreatePartitions(request) => {
            let result = CreatePartitionsTopicResult::default().with_error_code(code);
            let topics = request.topics.into_iter().map(|it| result.clone().with_name(it.name));
            CreatePartitionsResponse::default().with_results(topics.collect()).into()
        }
        RequestKind::DeleteTopics(request) => {
            let result = DeletableTopicResult::default().with_error_code(code);
            let by_name =
                request.topic_names.into_iter().map(|it| result.clone().with_name(Some(it)));
            let by_either = request
                .topics
                .into_iter()
                .map(|it| result.clone().with_name(it.name).with_topic_id(it.topic_id));
            DeleteTopicsResponse::default()
                .with_responses(by_name.chain(by_either).collect())
                .into()
        }
        _ => return Err(NOT_SERVED),
    })
}
