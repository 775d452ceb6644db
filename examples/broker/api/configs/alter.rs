//! `IncrementalAlterConfigs`, and `AlterConfigs`, which replaces all configs of a resource.

use super::str_bytes;
use crate::api_error::ApiError;
use crate::config::resource::BROKER;
use crate::config::static_config;
use crate::metadata::LocalController;
use crate::metadata::local::configs::{ResourceConfigChanges, SET, alter};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, RequestKind, ResponseKind, alter_configs_response,
    incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashMap;

/// The maximum length, in characters, of the error message of [`reject_invalid`].
const MAX_ERROR_MESSAGE_CHARS: usize = 200;

pub(in crate::api) fn incremental(
    controller: &LocalController,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter();
        let changes = configs.map(|config| (config.name, config.config_operation, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        ResourceConfigChanges { kind, name, changes: changes.collect(), is_incremental: true }
    });
    let respond = |resource: ResourceConfigChanges, (code, message)| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.kind)
            .with_resource_name(resource.name)
            .with_error_code(code)
            .with_error_message(message)
    };
    let responses = alter_all(controller, resources.collect(), request.validate_only, respond);
    IncrementalAlterConfigsResponse::default().with_responses(responses)
}

pub(in crate::api) fn legacy(
    controller: &LocalController,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let changes = resource.configs.into_iter().map(|config| (config.name, SET, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        ResourceConfigChanges { kind, name, changes: changes.collect(), is_incremental: false }
    });
    let respond = |resource: ResourceConfigChanges, (code, message)| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.kind)
            .with_resource_name(resource.name)
            .with_error_code(code)
            .with_error_message(message)
    };
    let responses = alter_all(controller, resources.collect(), request.validate_only, respond);
    AlterConfigsResponse::default().with_responses(responses)
}

/// Returns an error response if the request sets a broker config to an invalid value. A broker in a
/// cluster rejects the whole request instead of forwarding it, since the controller would store the
/// value.
pub(in crate::api) fn reject_invalid(request: RequestKind) -> Option<ResponseKind> {
    let check = |kind: i8, name: &str, value: Option<&str>| {
        let value = value.filter(|_| kind == BROKER)?;
        let reason = static_config::parse(&format!("{name}={value}")).err()?;
        // Truncated, because the message is repeated for each resource.
        Some(str_bytes(reason.chars().take(MAX_ERROR_MESSAGE_CHARS).collect::<String>()))
    };
    let code = ErrorCode::InvalidRequest.code();
    match request {
        RequestKind::IncrementalAlterConfigs(request) => {
            let reason = request.resources.iter().find_map(|resource| {
                let mut configs = resource.configs.iter().filter(|it| it.config_operation == SET);
                configs.find_map(|it| check(resource.resource_type, &it.name, it.value.as_deref()))
            })?;
            let responses = request.resources.into_iter().map(|resource| {
                incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(Some(reason.clone()))
            });
            Some(
                IncrementalAlterConfigsResponse::default()
                    .with_responses(responses.collect())
                    .into(),
            )
        }
        RequestKind::AlterConfigs(request) => {
            let reason = request.resources.iter().find_map(|resource| {
                let mut configs = resource.configs.iter();
                configs.find_map(|it| check(resource.resource_type, &it.name, it.value.as_deref()))
            })?;
            let responses = request.resources.into_iter().map(|resource| {
                alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(Some(reason.clone()))
            });
            Some(AlterConfigsResponse::default().with_responses(responses.collect()).into())
        }
        _ => None,
    }
}

fn alter_all<T>(
    controller: &LocalController,
    resources: Vec<ResourceConfigChanges>,
    validate_only: bool,
    respond: impl Fn(ResourceConfigChanges, (i16, Option<StrBytes>)) -> T,
) -> Vec<T> {
    let mut counts: HashMap<(i8, StrBytes), usize> = HashMap::new();
    for resource in &resources {
        *counts.entry((resource.kind, resource.name.clone())).or_default() += 1;
    }
    let alter = |resource: ResourceConfigChanges| {
        let count = counts.get(&(resource.kind, resource.name.clone())).copied();
        let result = if count == Some(1) {
            alter(controller, &resource, validate_only)
        } else {
            let message = "Each resource must appear at most once.";
            Err(ApiError::new(ErrorCode::InvalidRequest, message))
        };
        let error = result
            .err()
            .map(|ApiError { code, message, .. }| (code.code(), Some(str_bytes(message))));
        respond(resource, error.unwrap_or((ErrorCode::None.code(), None)))
    };
    resources.into_iter().map(alter).collect()
}
