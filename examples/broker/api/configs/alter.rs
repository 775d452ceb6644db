//! `IncrementalAlterConfigs`, and `AlterConfigs`, which replaces all configs of a resource.

use super::str_bytes;
use crate::access::Requester;
use crate::api_error::ApiError;
use crate::config::dynamic_broker;
use crate::config::resource::BROKER;
use crate::metadata::local::configs::{
    ResourceConfigChanges, SET, alter, check_changes, parse_change,
};
use crate::metadata::{LocalController, Publisher};
use kafka_coordination::ErrorCode;
use kafka_coordination::access::{Operation, Resource};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, RequestKind, ResponseKind, alter_configs_response,
    incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashMap;

/// The maximum length, in characters, of the error message of [`reject_invalid`].
const MAX_ERROR_MESSAGE_CHARS: usize = 200;

/// A resource, with its error code and message.
type ResourceResult = (ResourceConfigChanges, i16, Option<StrBytes>);

pub(in crate::api) fn incremental(
    controller: &LocalController,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let validate_only = request.validate_only;
    incremental_response(alter_all(controller, incremental_changes(request), validate_only))
}

pub(in crate::api) fn legacy(
    controller: &LocalController,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let validate_only = request.validate_only;
    legacy_response(alter_all(controller, legacy_changes(request), validate_only))
}

/// Returns an error response if the request has a change of a broker config that is not
/// [valid](dynamic_broker::validate). A broker in a cluster rejects the whole request instead of
/// forwarding it, since the controller would store the value.
///
/// The reason can depend on the broker's configs, so only a client that may alter them gets it.
pub(in crate::api) fn reject_invalid(
    publisher: &Publisher,
    requester: Requester<'_>,
    request: RequestKind,
) -> Option<ResponseKind> {
    let reject_all = |resources: Vec<ResourceConfigChanges>| {
        let mut brokers = resources.iter().filter(|resource| resource.kind == BROKER);
        let invalid = brokers.find_map(|it| validate(publisher, it).err())?;
        let denied = requester.authorize(Operation::AlterConfigs, Resource::Cluster).err();
        let ApiError { code, message } = denied.map_or(invalid, ApiError::from);
        // Truncated, because the message is repeated for each resource.
        let message = str_bytes(message.chars().take(MAX_ERROR_MESSAGE_CHARS).collect::<String>());
        Some(resources.into_iter().map(move |it| (it, code.code(), Some(message.clone()))))
    };
    match request {
        RequestKind::IncrementalAlterConfigs(request) => {
            Some(incremental_response(reject_all(incremental_changes(request))?).into())
        }
        RequestKind::AlterConfigs(request) => {
            Some(legacy_response(reject_all(legacy_changes(request))?).into())
        }
        _ => None,
    }
}

/// Validates the changes of a `BROKER` resource. Only the broker that it names can do that.
fn validate(publisher: &Publisher, resource: &ResourceConfigChanges) -> Result<(), ApiError> {
    let invalid = |reason: String| ApiError::of(ErrorCode::InvalidRequest, &reason);
    check_changes(resource).map_err(invalid)?;
    let (name, own_id) = (&*resource.name, publisher.cache.node.id);
    if !name.is_empty() && name.parse() != Ok(own_id) {
        return Err(invalid(match name.parse::<i32>() {
            Ok(_) => format!("Unexpected broker id, expected {own_id}, but received {name}"),
            Err(_) => format!("Node id must be an integer, but it is: {name}"),
        }));
    }
    let changes = resource
        .changes
        .iter()
        .map(|(name, operation, value)| Ok((&**name, parse_change(*operation, value.as_deref())?)));
    let changes = changes.collect::<Result<Vec<_>, ApiError>>()?;
    dynamic_broker::validate(&publisher.defaults, publisher.cache.topics().image(), name, &changes)
}

fn incremental_changes(request: IncrementalAlterConfigsRequest) -> Vec<ResourceConfigChanges> {
    let resources = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter();
        let changes = configs.map(|config| (config.name, config.config_operation, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        ResourceConfigChanges { kind, name, changes: changes.collect(), is_incremental: true }
    });
    resources.collect()
}

fn legacy_changes(request: AlterConfigsRequest) -> Vec<ResourceConfigChanges> {
    let resources = request.resources.into_iter().map(|resource| {
        let changes = resource.configs.into_iter().map(|config| (config.name, SET, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        ResourceConfigChanges { kind, name, changes: changes.collect(), is_incremental: false }
    });
    resources.collect()
}

fn incremental_response(
    results: impl Iterator<Item = ResourceResult>,
) -> IncrementalAlterConfigsResponse {
    let responses = results.map(|(resource, code, message)| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.kind)
            .with_resource_name(resource.name)
            .with_error_code(code)
            .with_error_message(message)
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

fn legacy_response(results: impl Iterator<Item = ResourceResult>) -> AlterConfigsResponse {
    let responses = results.map(|(resource, code, message)| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(resource.kind)
            .with_resource_name(resource.name)
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

fn alter_all(
    controller: &LocalController,
    resources: Vec<ResourceConfigChanges>,
    validate_only: bool,
) -> impl Iterator<Item = ResourceResult> {
    let mut counts: HashMap<(i8, StrBytes), usize> = HashMap::new();
    for resource in &resources {
        *counts.entry((resource.kind, resource.name.clone())).or_default() += 1;
    }
    resources.into_iter().map(move |resource| {
        let count = counts.get(&(resource.kind, resource.name.clone())).copied();
        let result = if count == Some(1) {
            alter(controller, &resource, validate_only)
        } else {
            let message = "Each resource must appear at most once.";
            Err(ApiError::new(ErrorCode::InvalidRequest, message))
        };
        match result {
            Ok(()) => (resource, ErrorCode::None.code(), None),
            Err(ApiError { code, message }) => (resource, code.code(), Some(str_bytes(message))),
        }
    })
}
