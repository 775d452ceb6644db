//! `IncrementalAlterConfigs`, and `AlterConfigs`, which replaces all configs of a resource.

use super::str_bytes;
use crate::api_error::ApiError;
use crate::metadata::LocalController;
use crate::metadata::local::configs::{ResourceConfigChanges, SET, alter};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashMap;

/// A resource, with its error code and message.
pub(super) type ResourceResult = (ResourceConfigChanges, i16, Option<StrBytes>);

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

pub(super) fn incremental_changes(
    request: IncrementalAlterConfigsRequest,
) -> Vec<ResourceConfigChanges> {
    let resources = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter();
        let changes = configs.map(|config| (config.name, config.config_operation, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        ResourceConfigChanges { kind, name, changes: changes.collect(), is_incremental: true }
    });
    resources.collect()
}

pub(super) fn legacy_changes(request: AlterConfigsRequest) -> Vec<ResourceConfigChanges> {
    let resources = request.resources.into_iter().map(|resource| {
        let changes = resource.configs.into_iter().map(|config| (config.name, SET, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        ResourceConfigChanges { kind, name, changes: changes.collect(), is_incremental: false }
    });
    resources.collect()
}

pub(super) fn incremental_response(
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

pub(super) fn legacy_response(
    results: impl Iterator<Item = ResourceResult>,
) -> AlterConfigsResponse {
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
    with_uniqueness(resources).map(move |(resource, is_unique)| {
        let result = is_unique.and_then(|()| alter(controller, &resource, validate_only));
        result_of(resource, result)
    })
}

/// Each resource, with an error if the request has it more than once.
pub(super) fn with_uniqueness(
    resources: Vec<ResourceConfigChanges>,
) -> impl Iterator<Item = (ResourceConfigChanges, Result<(), ApiError>)> {
    let mut counts: HashMap<(i8, StrBytes), usize> = HashMap::new();
    for resource in &resources {
        *counts.entry((resource.kind, resource.name.clone())).or_default() += 1;
    }
    resources.into_iter().map(move |resource| {
        let count = counts.get(&(resource.kind, resource.name.clone())).copied();
        let error =
            ApiError::new(ErrorCode::InvalidRequest, "Each resource must appear at most once.");
        (resource, if count == Some(1) { Ok(()) } else { Err(error) })
    })
}

pub(super) fn result_of(
    resource: ResourceConfigChanges,
    result: Result<(), ApiError>,
) -> ResourceResult {
    match result {
        Ok(()) => (resource, ErrorCode::None.code(), None),
        Err(ApiError { code, message }) => (resource, code.code(), Some(str_bytes(message))),
    }
}
