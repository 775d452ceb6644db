//! `IncrementalAlterConfigs`, and `AlterConfigs`, which replaces all configs of a resource.

use super::{BROKER, GROUP, TOPIC, check_broker, group_configs, string};
use crate::api_error::ApiError;
use crate::config::alter::Change;
use crate::config::definitions::{DEFINITIONS, Definition};
use crate::config::{ConfigOverrides, TopicConfig, group, static_config};
use crate::metadata::{LocalController, NODE_ID};
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, RequestKind, ResponseKind, alter_configs_response,
    incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{HashMap, HashSet};

/// What a request does to one resource.
struct Alteration {
    kind: i8,
    name: StrBytes,
    /// The name, operation and value of each altered config.
    changes: Vec<(StrBytes, i8, Option<StrBytes>)>,
    /// Whether the configs that the request omits are kept, as in `IncrementalAlterConfigs`.
    is_incremental: bool,
}

/// The ids of Kafka's `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The maximum length, in characters, of the error message of [`reject_invalid`].
const MAX_MESSAGE: usize = 200;

pub(in crate::api) fn incremental(
    local: &LocalController,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter();
        let changes = configs.map(|config| (config.name, config.config_operation, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        Alteration { kind, name, changes: changes.collect(), is_incremental: true }
    });
    let respond = |altered: Alteration, (code, message)| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(altered.kind)
            .with_resource_name(altered.name)
            .with_error_code(code)
            .with_error_message(message)
    };
    let responses = alter_all(local, resources.collect(), request.validate_only, respond);
    IncrementalAlterConfigsResponse::default().with_responses(responses)
}

pub(in crate::api) fn legacy(
    local: &LocalController,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let changes = resource.configs.into_iter().map(|config| (config.name, SET, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        Alteration { kind, name, changes: changes.collect(), is_incremental: false }
    });
    let respond = |altered: Alteration, (code, message)| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(altered.kind)
            .with_resource_name(altered.name)
            .with_error_code(code)
            .with_error_message(message)
    };
    let responses = alter_all(local, resources.collect(), request.validate_only, respond);
    AlterConfigsResponse::default().with_responses(responses)
}

/// The response to a request that sets a broker config to an invalid value. A member of a cluster
/// refuses such a request as a whole, since the controller would store the value.
pub(in crate::api) fn reject_invalid(request: RequestKind) -> Option<ResponseKind> {
    let check = |kind: i8, name: &str, value: Option<&str>| {
        let value = value.filter(|_| kind == BROKER)?;
        let reason = static_config::parse(&format!("{name}={value}")).err()?;
        // Truncated, because the message is repeated for each resource.
        Some(string(reason.chars().take(MAX_MESSAGE).collect::<String>()))
    };
    let code = ErrorCode::InvalidRequest.code();
    match request {
        RequestKind::IncrementalAlterConfigs(request) => {
            let reason = request.resources.iter().find_map(|resource| {
                let mut set = resource.configs.iter().filter(|it| it.config_operation == SET);
                set.find_map(|it| check(resource.resource_type, &it.name, it.value.as_deref()))
            })?;
            let refused = request.resources.into_iter().map(|resource| {
                incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(Some(reason.clone()))
            });
            Some(
                IncrementalAlterConfigsResponse::default().with_responses(refused.collect()).into(),
            )
        }
        RequestKind::AlterConfigs(request) => {
            let reason = request.resources.iter().find_map(|resource| {
                let mut set = resource.configs.iter();
                set.find_map(|it| check(resource.resource_type, &it.name, it.value.as_deref()))
            })?;
            let refused = request.resources.into_iter().map(|resource| {
                alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(Some(reason.clone()))
            });
            Some(AlterConfigsResponse::default().with_responses(refused.collect()).into())
        }
        _ => None,
    }
}

fn alter_all<T>(
    local: &LocalController,
    resources: Vec<Alteration>,
    validate_only: bool,
    respond: impl Fn(Alteration, (i16, Option<StrBytes>)) -> T,
) -> Vec<T> {
    let mut counts: HashMap<(i8, StrBytes), usize> = HashMap::new();
    for resource in &resources {
        *counts.entry((resource.kind, resource.name.clone())).or_default() += 1;
    }
    let alter = |resource: Alteration| {
        let count = counts.get(&(resource.kind, resource.name.clone())).copied();
        let altered = if count == Some(1) {
            alter(local, &resource, validate_only)
        } else {
            let message = "Each resource must appear at most once.";
            Err(ApiError::new(ErrorCode::InvalidRequest, message))
        };
        let error = altered
            .err()
            .map(|ApiError { code, message, .. }| (code.code(), Some(string(message))));
        respond(resource, error.unwrap_or((ErrorCode::None.code(), None)))
    };
    resources.into_iter().map(alter).collect()
}

fn alter(
    local: &LocalController,
    resource: &Alteration,
    validate_only: bool,
) -> Result<(), ApiError> {
    let invalid = |reason: String| ApiError::of(ErrorCode::InvalidRequest, &reason);
    check_changes(resource).map_err(invalid)?;
    let name = &*resource.name;
    match resource.kind {
        TOPIC => {}
        GROUP if name.is_empty() => {
            return Err(invalid("Default group resources are not allowed.".to_owned()));
        }
        GROUP if validate_only => {
            return altered_group_configs(local, resource, &group_configs(&local.topics(), name))
                .map(drop);
        }
        GROUP => {
            let alter =
                |overrides: &ConfigOverrides| altered_group_configs(local, resource, overrides);
            return local.alter_group_configs(name, alter);
        }
        BROKER => {
            check_broker(NODE_ID, name)?;
            let names: Vec<_> = resource.changes.iter().map(|(name, ..)| &**name).collect();
            let names = names.join(", ");
            return Err(invalid(format!("Cannot update these configs dynamically: Set({names})")));
        }
        other => return Err(invalid(format!("Unknown resource type {other}"))),
    }
    if name.is_empty() {
        return Err(invalid("Default topic resources are not allowed.".to_owned()));
    }
    TopicName::validate(name).map_err(|error| ApiError::of(error.code(), &error))?;
    let topics = local.topics();
    let topic = topics.by_name(name);
    if validate_only || topic.is_none() {
        let none = ConfigOverrides::new();
        altered_topic_config(
            local,
            resource,
            topic.map_or(&none, |topic| topic.config.overrides()),
        )?;
        return topic.map(drop).ok_or_else(|| {
            let message = format_args!("The topic '{name}' does not exist.");
            ApiError::of(ErrorCode::UnknownTopicOrPartition, &message)
        });
    }
    local.alter_topic_config(name, |overrides| altered_topic_config(local, resource, overrides))
}

/// Rejects duplicate keys and missing values, for any type of resource.
fn check_changes(resource: &Alteration) -> Result<(), String> {
    let mut names = HashSet::new();
    if !resource.changes.iter().all(|(name, ..)| names.insert(name)) {
        return Err("Error due to duplicate config keys".to_owned());
    }
    let lacks_value = |(_, operation, value): &&(StrBytes, i8, Option<StrBytes>)| {
        *operation != DELETE && value.is_none()
    };
    let names: Vec<_> =
        resource.changes.iter().filter(lacks_value).map(|(name, ..)| &**name).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(format!("Null value not supported for : {}", names.join(", ")))
}

/// The configs of a topic after the changes.
fn altered_topic_config(
    local: &LocalController,
    resource: &Alteration,
    overrides: &ConfigOverrides,
) -> Result<TopicConfig, ApiError> {
    let overrides = changed(local, DEFINITIONS, resource, overrides)?;
    TopicConfig::new(local.defaults(), overrides)
        .map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))
}

/// The configs of a group after the changes.
fn altered_group_configs(
    local: &LocalController,
    resource: &Alteration,
    overrides: &ConfigOverrides,
) -> Result<ConfigOverrides, ApiError> {
    let overrides = changed(local, group::DEFINITIONS, resource, overrides)?;
    let validated = group::validate(local.defaults(), &overrides);
    validated.map(|()| overrides).map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))
}

/// Makes the changes, without validating the values.
fn changed(
    local: &LocalController,
    definitions: &'static [Definition],
    resource: &Alteration,
    overrides: &ConfigOverrides,
) -> Result<ConfigOverrides, ApiError> {
    let invalid = |reason: String| ApiError::of(ErrorCode::InvalidConfig, &reason);
    let mut overrides =
        if resource.is_incremental { overrides.clone() } else { ConfigOverrides::new() };
    for (name, operation, value) in &resource.changes {
        let value = value.as_deref().unwrap_or_default().to_owned();
        let change = match *operation {
            SET => Change::Set(value),
            DELETE => Change::Delete,
            APPEND => Change::Append(value),
            SUBTRACT => Change::Subtract(value),
            other => {
                let message = format_args!("Unknown operations type {other}");
                return Err(ApiError::of(ErrorCode::InvalidRequest, &message));
            }
        };
        change.apply(definitions, local.defaults(), &mut overrides, name).map_err(invalid)?;
    }
    Ok(overrides)
}
