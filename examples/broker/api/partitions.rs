//! `CreatePartitions`: adds partitions to existing topics.

use super::configs::str_bytes;
use super::dedup::dedup;
use crate::api_error::ApiError;
use crate::metadata::LocalController;
use crate::metadata::local::topics::create_partitions;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

pub(super) fn handle(
    local: &LocalController,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let requested = dedup(request.topics, |requested| requested.name.clone());
    let results = requested.map(|(requested, is_repeated)| {
        let created = if is_repeated {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else {
            create_partitions(local, &requested, request.validate_only)
        };
        let result = CreatePartitionsTopicResult::default().with_name(requested.name);
        match created {
            Ok(()) => result.with_error_message(None),
            Err(ApiError { code, message, .. }) => {
                result.with_error_code(code.code()).with_error_message(Some(str_bytes(message)))
            }
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}
