//! Validating and applying changes of topic and group configs, with Kafka's error messages.

use super::{LocalController, NODE_ID};
use crate::api_error::ApiError;
use crate::config::alter::AlterConfigOp;
use crate::config::definitions::DEFINITIONS;
use crate::config::resource::{BROKER, GROUP, TOPIC, check_broker, group_configs};
use crate::config::{ConfigOverrides, TopicConfig, group};
use kafka_coordination::log::ConfigDefinition;
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashSet;

/// The changes that a request makes to one resource.
pub(crate) struct ResourceConfigChanges {
    pub(crate) kind: i8,
    pub(crate) name: StrBytes,
    /// The name, operation and value of each altered config.
    pub(crate) changes: Vec<(StrBytes, i8, Option<StrBytes>)>,
    /// Whether the configs that the request omits are kept, as in `IncrementalAlterConfigs`.
    pub(crate) is_incremental: bool,
}

/// The ids of Kafka's `AlterConfigOp.OpType`.
pub(crate) const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Changes the configs of one resource.
pub(crate) fn alter(
    local: &LocalController,
    resource: &ResourceConfigChanges,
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
            return altered_group_configs(
                local,
                resource,
                &group_configs(local.topics().image(), name),
            )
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
pub(crate) fn check_changes(resource: &ResourceConfigChanges) -> Result<(), String> {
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
    resource: &ResourceConfigChanges,
    overrides: &ConfigOverrides,
) -> Result<TopicConfig, ApiError> {
    let overrides = apply_changes(local, DEFINITIONS, resource, overrides)?;
    TopicConfig::new(local.defaults(), overrides)
        .map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))
}

/// The configs of a group after the changes.
fn altered_group_configs(
    local: &LocalController,
    resource: &ResourceConfigChanges,
    overrides: &ConfigOverrides,
) -> Result<ConfigOverrides, ApiError> {
    let overrides = apply_changes(local, group::DEFINITIONS, resource, overrides)?;
    let validated = group::validate(local.defaults(), &overrides);
    validated.map(|()| overrides).map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))
}

/// Returns the overrides with the changes applied, without validating the values.
fn apply_changes(
    local: &LocalController,
    definitions: &'static [ConfigDefinition],
    resource: &ResourceConfigChanges,
    overrides: &ConfigOverrides,
) -> Result<ConfigOverrides, ApiError> {
    let invalid = |reason: String| ApiError::of(ErrorCode::InvalidConfig, &reason);
    let mut overrides =
        if resource.is_incremental { overrides.clone() } else { ConfigOverrides::new() };
    for (name, operation, value) in &resource.changes {
        let change = parse_change(*operation, value.as_deref())?;
        change.apply(definitions, local.defaults(), &mut overrides, name).map_err(invalid)?;
    }
    Ok(overrides)
}

/// Converts the operation and the value that a request has for one config.
pub(crate) fn parse_change(operation: i8, value: Option<&str>) -> Result<AlterConfigOp, ApiError> {
    let value = value.unwrap_or_default().to_owned();
    Ok(match operation {
        SET => AlterConfigOp::Set(value),
        DELETE => AlterConfigOp::Delete,
        APPEND => AlterConfigOp::Append(value),
        SUBTRACT => AlterConfigOp::Subtract(value),
        other => {
            let message = format_args!("Unknown operations type {other}");
            return Err(ApiError::of(ErrorCode::InvalidRequest, &message));
        }
    })
}
