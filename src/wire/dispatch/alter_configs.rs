//! `IncrementalAlterConfigs`, and `AlterConfigs`, which replaces all configs of a resource.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterConfigsResponse, IncrementalAlterConfigsResponse, RequestKind, ResponseKind,
    alter_configs_request, alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;

use super::api_error::{ApiError, denied, message_field};
use super::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, secured_resource};
use super::{Context, Operation};
use crate::error_code::ErrorCode;
use crate::log::ConfigDefinition;
use crate::topic::TopicName;

/// The ids of Kafka's `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

const MAX_VALUE_BYTES: usize = 32_767;

type Configs = BTreeMap<String, String>;
/// Returns the configs of a resource after its changes.
pub(in crate::wire) type ApplyChanges<'a> =
    &'a dyn Fn(&Configs, &[ConfigDefinition]) -> Result<Configs, ApiError>;

/// The response to `IncrementalAlterConfigs` in versions 0 and 1, or to `AlterConfigs` in versions 0 to 2.
/// `None` for any other request. O(n log n) in the request, plus the host's calls.
///
/// `alter` gets each resource that is well-formed and authorized, whether the request only validates, and
/// a function that applies the resource's changes. A resource of `AlterConfigs` arrives with the operation
/// `SET` for each config. `alter` then has three steps, under one lock if requests run concurrently:
///
/// 1. It calls that function with the configs that are set now, and with the definitions for this type of
///    resource. The result has all configs that are set afterwards. The function also checks the name of a
///    topic or a group.
/// 2. It validates the result, for a topic with [`TopicConfig::new`](crate::log::TopicConfig::new). Kafka
///    does these two steps even for a topic that does not exist, and only then reports that.
/// 3. It stores the result, unless the request only validates. Send the response once that is done.
///
/// As in Kafka, `APPEND` and `SUBTRACT` of a config that is not set begin with the default of its
/// definition, whatever the broker's default is.
///
/// Deviation: an unknown operation fails only its resource, with `INVALID_REQUEST`.
///
/// ```
/// use kafka_coordination::ErrorCode;
/// use kafka_coordination::log::TopicConfig;
/// use kafka_coordination::metadata::ClusterImage;
/// use kafka_coordination::wire::dispatch::{Context, alter_configs};
/// use kafka_coordination::wire::kafka_protocol::messages::incremental_alter_configs_request::{
///     AlterConfigsResource, AlterableConfig,
/// };
/// use kafka_coordination::wire::kafka_protocol::messages::{
///     IncrementalAlterConfigsRequest, RequestHeader,
/// };
/// use std::collections::BTreeMap;
///
/// let (header, image) = (RequestHeader::default(), ClusterImage::new());
/// let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
/// let append = AlterableConfig::default()
///     .with_name("cleanup.policy".into())
///     .with_config_operation(2)
///     .with_value(Some("compact".into()));
/// let resource = AlterConfigsResource::default()
///     .with_resource_type(2)
///     .with_resource_name("orders".into())
///     .with_configs(vec![append]);
/// let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
///
/// let mut orders = BTreeMap::new();
/// let response = alter_configs(&request.into(), &context, |resource, validate_only, apply| {
///     if (resource.resource_type, resource.resource_name.as_str()) != (2, "orders") {
///         return Err((ErrorCode::InvalidRequest, "Only orders has configs.".into()));
///     }
///     let configs = apply(&orders, TopicConfig::DEFINITIONS)?;
///     let pairs = configs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
///     TopicConfig::new(pairs, |_| None).map_err(|error| (error.code(), error.to_string()))?;
///     if !validate_only {
///         orders = configs;
///     }
///     Ok(())
/// });
/// assert!(response.is_some());
/// assert_eq!(orders["cleanup.policy"], "delete,compact");
/// ```
pub fn alter_configs(
    request: &RequestKind,
    context: &Context<'_>,
    mut alter: impl FnMut(
        &AlterConfigsResource,
        bool,
        ApplyChanges<'_>,
    ) -> Result<(), (ErrorCode, String)>,
) -> Option<ResponseKind> {
    match request {
        RequestKind::IncrementalAlterConfigs(request) => {
            let results = results(&request.resources, context, Api::Incremental, |it, apply| {
                alter(it, request.validate_only, apply)
            });
            let responses = results.map(|(resource, code, message)| {
                incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone())
                    .with_error_code(code.code())
                    .with_error_message(message)
            });
            let response = IncrementalAlterConfigsResponse::default();
            Some(response.with_responses(responses.collect()).into())
        }
        RequestKind::AlterConfigs(request) => {
            let resources: Vec<_> = request.resources.iter().map(with_operations).collect();
            let results = results(&resources, context, Api::Legacy, |it, apply| {
                alter(it, request.validate_only, apply)
            });
            let responses = results.map(|(resource, code, message)| {
                alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone())
                    .with_error_code(code.code())
                    .with_error_message(message)
            });
            Some(AlterConfigsResponse::default().with_responses(responses.collect()).into())
        }
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Api {
    Incremental,
    /// The configs that the request omits are deleted.
    Legacy,
}

fn with_operations(resource: &alter_configs_request::AlterConfigsResource) -> AlterConfigsResource {
    let configs = resource.configs.iter().map(|config| {
        let set = AlterableConfig::default().with_config_operation(SET);
        set.with_name(config.name.clone()).with_value(config.value.clone())
    });
    AlterConfigsResource::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_configs(configs.collect())
}

/// Each resource with its error code and message, in the order of the request.
fn results<'a>(
    resources: &'a [AlterConfigsResource],
    context: &Context<'_>,
    api: Api,
    mut alter: impl FnMut(&AlterConfigsResource, ApplyChanges<'_>) -> Result<(), ApiError>,
) -> impl Iterator<Item = (&'a AlterConfigsResource, ErrorCode, Option<StrBytes>)> {
    let key = |it: &'a AlterConfigsResource| (it.resource_type, &it.resource_name);
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    repeated.extend(resources.iter().map(key).filter(|it| !seen.insert(*it)));
    let mut result = move |resource: &'a AlterConfigsResource| {
        if repeated.contains(&key(resource)) {
            return Err(invalid_request("Each resource must appear at most once."));
        }
        check_resource(resource, api)?;
        let secured = secured_resource(resource.resource_type, &resource.resource_name);
        context.authorize(Operation::AlterConfigs, secured).map_err(denied)?;
        alter(resource, &|current, definitions| {
            let configs = if api == Api::Legacy { Configs::new() } else { current.clone() };
            apply_changes(resource, configs, definitions)
        })
    };
    resources.iter().map(move |resource| match result(resource) {
        Ok(()) => (resource, ErrorCode::None, None),
        Err((code, message)) => (resource, code, message_field(message)),
    })
}

fn invalid_request(message: impl Into<String>) -> ApiError {
    (ErrorCode::InvalidRequest, message.into())
}

/// Kafka: `ConfigAdminManager.preprocess`.
fn check_resource(resource: &AlterConfigsResource, api: Api) -> Result<(), ApiError> {
    let mut names = BTreeSet::new();
    if !resource.configs.iter().all(|config| names.insert(config.name.as_str())) {
        return Err(invalid_request("Error due to duplicate config keys"));
    }
    let lacks_value = |it: &&AlterableConfig| it.config_operation != DELETE && it.value.is_none();
    let without_value = resource.configs.iter().filter(lacks_value);
    let without_value: Vec<_> = without_value.map(|config| config.name.as_str()).collect();
    if !without_value.is_empty() {
        let names = without_value.join(", ");
        return Err(invalid_request(format!("Null value not supported for : {names}")));
    }
    match resource.resource_type {
        TOPIC | BROKER | CLIENT_METRICS | GROUP => Ok(()),
        BROKER_LOGGER if api == Api::Incremental => Ok(()),
        kind => Err(invalid_request(format!("Unknown resource type {kind}"))),
    }
}

/// Kafka: `ConfigurationControlManager`, whose validator checks the resource's name after the changes.
fn apply_changes(
    resource: &AlterConfigsResource,
    mut configs: Configs,
    definitions: &[ConfigDefinition],
) -> Result<Configs, ApiError> {
    for config in &resource.configs {
        let name = config.name.as_str();
        let operand = config.value.as_deref().unwrap_or_default();
        let items = |operation| current_items(name, &configs, definitions, operation);
        let value = match config.config_operation {
            SET => operand.into(),
            DELETE => {
                configs.remove(name);
                continue;
            }
            APPEND => append(items("APPEND")?, operand),
            SUBTRACT => subtract(items("SUBTRACT")?, operand),
            other => return Err(invalid_request(format!("Unknown operations type {other}"))),
        };
        if value.len() > MAX_VALUE_BYTES {
            let message = format!(
                "The configuration value cannot be added because it exceeds the maximum value size of \
                 {MAX_VALUE_BYTES} bytes."
            );
            return Err((ErrorCode::InvalidConfig, message));
        }
        configs.insert(name.into(), value);
    }
    match (resource.resource_type, resource.resource_name.as_str()) {
        (TOPIC, "") => Err(invalid_request("Default topic resources are not allowed.")),
        (GROUP, "") => Err(invalid_request("Default group resources are not allowed.")),
        (TOPIC, name) => {
            TopicName::validate(name).map_err(|error| (error.code(), error.to_string()))?;
            Ok(configs)
        }
        _ => Ok(configs),
    }
}

/// The items of a list. As in Kafka, the spaces around an item are a part of it.
fn current_items<'a>(
    name: &str,
    configs: &'a Configs,
    definitions: &[ConfigDefinition],
    operation: &str,
) -> Result<Vec<&'a str>, ApiError> {
    let Some(definition) = definitions.iter().find(|it| it.name == name && it.kind.is_list())
    else {
        let message = format!("Can't {operation} to key {name} because its type is not LIST.");
        return Err((ErrorCode::InvalidConfig, message));
    };
    let value = configs.get(name).map_or(definition.default, String::as_str);
    Ok(value.split(',').filter(|item| !item.is_empty()).collect())
}

/// Splits as Java does, which drops the empty items at the end unless there is no comma.
fn operand_items(operand: &str) -> impl Iterator<Item = &str> {
    let trimmed = operand.trim_end_matches(',');
    let has_items = operand.is_empty() || !trimmed.is_empty();
    trimmed.split(',').filter(move |_| has_items)
}

fn append<'a>(mut items: Vec<&'a str>, operand: &'a str) -> String {
    let mut known: BTreeSet<_> = items.iter().copied().collect();
    items.extend(operand_items(operand).filter(|item| known.insert(item)));
    items.join(",")
}

/// Each item of the operand removes the first that equals it.
fn subtract(mut items: Vec<&str>, operand: &str) -> String {
    let mut removals: BTreeMap<_, usize> = BTreeMap::new();
    removals.extend(items.iter().map(|item| (*item, 0)));
    for item in operand_items(operand) {
        if let Some(count) = removals.get_mut(item) {
            *count += 1;
        }
    }
    items.retain(|item| {
        let Some(count) = removals.get_mut(item).filter(|count| **count > 0) else { return true };
        *count -= 1;
        false
    });
    items.join(",")
}
