//! `CreateTopics`, `CreatePartitions` and `DeleteTopics`, without replicas, configs and dry runs.
//!
//! Such requests are rare, so the groups wait while a change is stored.

use super::host::Host;
use super::store::Store;
use super::topics::{Change, Topics};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::wire::kafka_protocol::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteTopicsResponse, RequestKind,
    ResponseKind, create_partitions_response::CreatePartitionsTopicResult,
    create_topics_response::CreatableTopicResult, delete_topics_response::DeletableTopicResult,
};
use kafka_coordination::{ErrorCode, TopicId};
use std::io;

/// Returns `None` for a request of another API.
pub(crate) fn respond(
    request: &RequestKind,
    topics: &mut Topics<impl Store>,
    host: &mut Host<ClusterImage>,
) -> io::Result<Option<ResponseKind>> {
    let mut apply = |name: &str, change, validate_only: bool| -> io::Result<i16> {
        if validate_only {
            return Ok(ErrorCode::InvalidRequest.code());
        }
        let result = topics.change(name, change)?;
        let result = result.map(|changes| host.image_changed(topics.image(), &changes));
        Ok(result.err().unwrap_or(ErrorCode::None).code())
    };
    Ok(Some(match request {
        RequestKind::CreateTopics(request) => {
            let mut response = CreateTopicsResponse::default();
            for topic in &request.topics {
                let id = TopicId::from_u128(rand::random());
                // -1 asks for the broker's default.
                let partitions = if topic.num_partitions == -1 { 1 } else { topic.num_partitions };
                let change = Change::Create { id, partitions };
                let code = apply(&topic.name, change, request.validate_only)?;
                let result = CreatableTopicResult::default().with_name(topic.name.clone());
                response.topics.push(result.with_error_code(code).with_error_message(None));
            }
            response.into()
        }
        RequestKind::CreatePartitions(request) => {
            let mut response = CreatePartitionsResponse::default();
            for topic in &request.topics {
                let change = Change::Grow { partitions: topic.count };
                let code = apply(&topic.name, change, request.validate_only)?;
                let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
                response.results.push(result.with_error_code(code));
            }
            response.into()
        }
        RequestKind::DeleteTopics(request) => {
            let mut response = DeleteTopicsResponse::default();
            for name in &request.topic_names {
                let result = DeletableTopicResult::default().with_name(Some(name.clone()));
                response.responses.push(result.with_error_code(apply(
                    name,
                    Change::Delete,
                    false,
                )?));
            }
            response.into()
        }
        _ => return Ok(None),
    }))
}
