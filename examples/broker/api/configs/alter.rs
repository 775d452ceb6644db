//! `IncrementalAlterConfigs`, and `AlterConfigs`, which puts the settings that it brings in the place of all.

use super::{BROKER, GROUP, TOPIC, check_broker, group_configs, text};
use crate::broker::Broker;
use crate::refusal::Refusal;
use crate::settings::alter::Change;
use crate::settings::definitions::{DEFINITIONS, Definition};
use crate::settings::{ConfigOverrides, Settings, group, statics};
use crate::topics::check_name;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, RequestKind, ResponseKind, alter_configs_response,
    incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{HashMap, HashSet};

/// What a request does to one resource.
struct Altered {
    kind: i8,
    name: StrBytes,
    /// The settings that it names, with the operation and the value of each.
    changes: Vec<(StrBytes, i8, Option<StrBytes>)>,
    /// Whether settings stay that it does not name.
    keeps_others: bool,
}

/// The operations, by the numbers that stand for them.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The most characters of the message in a [`refusal`].
const MAX_MESSAGE: usize = 200;

pub(in crate::api) fn incrementally(
    broker: &Broker,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter();
        let changes = configs.map(|config| (config.name, config.config_operation, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        Altered { kind, name, changes: changes.collect(), keeps_others: true }
    });
    let respond = |altered: Altered, (code, text)| {
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(altered.kind)
            .with_resource_name(altered.name)
            .with_error_code(code)
            .with_error_message(text)
    };
    let responses = alter_all(broker, resources.collect(), request.validate_only, respond);
    IncrementalAlterConfigsResponse::default().with_responses(responses)
}

pub(in crate::api) fn entirely(
    broker: &Broker,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let changes = resource.configs.into_iter().map(|config| (config.name, SET, config.value));
        let (kind, name) = (resource.resource_type, resource.resource_name);
        Altered { kind, name, changes: changes.collect(), keeps_others: false }
    });
    let respond = |altered: Altered, (code, text)| {
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_resource_type(altered.kind)
            .with_resource_name(altered.name)
            .with_error_code(code)
            .with_error_message(text)
    };
    let responses = alter_all(broker, resources.collect(), request.validate_only, respond);
    AlterConfigsResponse::default().with_responses(responses)
}

/// The response to a request that sets a broker config to an invalid value. A member of a cluster
/// refuses such a request as a whole, since the controller would store the value.
pub(in crate::api) fn refusal(request: RequestKind) -> Option<ResponseKind> {
    let check = |kind: i8, name: &str, value: Option<&str>| {
        let value = value.filter(|_| kind == BROKER)?;
        let why = statics::parse(&format!("{name}={value}")).err()?;
        // It is repeated for each resource.
        Some(text(why.chars().take(MAX_MESSAGE).collect::<String>()))
    };
    let code = ErrorCode::InvalidRequest.code();
    match request {
        RequestKind::IncrementalAlterConfigs(request) => {
            let why = request.resources.iter().find_map(|resource| {
                let mut set = resource.configs.iter().filter(|it| it.config_operation == SET);
                set.find_map(|it| check(resource.resource_type, &it.name, it.value.as_deref()))
            })?;
            let refused = request.resources.into_iter().map(|resource| {
                incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(Some(why.clone()))
            });
            Some(
                IncrementalAlterConfigsResponse::default().with_responses(refused.collect()).into(),
            )
        }
        RequestKind::AlterConfigs(request) => {
            let why = request.resources.iter().find_map(|resource| {
                let mut set = resource.configs.iter();
                set.find_map(|it| check(resource.resource_type, &it.name, it.value.as_deref()))
            })?;
            let refused = request.resources.into_iter().map(|resource| {
                alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_code(code)
                    .with_error_message(Some(why.clone()))
            });
            Some(AlterConfigsResponse::default().with_responses(refused.collect()).into())
        }
        _ => None,
    }
}

fn alter_all<T>(
    broker: &Broker,
    resources: Vec<Altered>,
    validate_only: bool,
    respond: impl Fn(Altered, (i16, Option<StrBytes>)) -> T,
) -> Vec<T> {
    let mut named: HashMap<(i8, StrBytes), usize> = HashMap::new();
    for resource in &resources {
        *named.entry((resource.kind, resource.name.clone())).or_default() += 1;
    }
    let alter = |resource: Altered| {
        let times = named.get(&(resource.kind, resource.name.clone())).copied();
        let altered = if times == Some(1) {
            alter(broker, &resource, validate_only)
        } else {
            let text = "Each resource must appear at most once.";
            Err(Refusal::new(ErrorCode::InvalidRequest, text))
        };
        let told =
            altered.err().map(|Refusal { code, text: why, .. }| (code.code(), Some(text(why))));
        respond(resource, told.unwrap_or((ErrorCode::None.code(), None)))
    };
    resources.into_iter().map(alter).collect()
}

fn alter(broker: &Broker, resource: &Altered, validate_only: bool) -> Result<(), Refusal> {
    let invalid = |why: String| Refusal::of(ErrorCode::InvalidRequest, &why);
    check_changes(resource).map_err(invalid)?;
    let name = &*resource.name;
    match resource.kind {
        TOPIC => {}
        GROUP if name.is_empty() => {
            return Err(invalid("Default group resources are not allowed.".to_owned()));
        }
        GROUP if validate_only => {
            return of_group(broker, resource, &group_configs(broker, name)).map(drop);
        }
        GROUP => {
            let alter = |given: &ConfigOverrides| of_group(broker, resource, given);
            return broker.alter_group_configs(name, alter);
        }
        BROKER => {
            check_broker(broker, name)?;
            let names: Vec<_> = resource.changes.iter().map(|(name, ..)| &**name).collect();
            let names = names.join(", ");
            return Err(invalid(format!("Cannot update these configs dynamically: Set({names})")));
        }
        other => return Err(invalid(format!("Unknown resource type {other}"))),
    }
    if name.is_empty() {
        return Err(invalid("Default topic resources are not allowed.".to_owned()));
    }
    check_name(name).map_err(|why| Refusal::of(ErrorCode::InvalidTopicException, &why))?;
    let topics = broker.topics();
    let topic = topics.by_name(name);
    if validate_only || topic.is_none() {
        let none = ConfigOverrides::new();
        of_topic(broker, resource, topic.map_or(&none, |topic| topic.settings.given()))?;
        return topic.map(drop).ok_or_else(|| {
            let text = format_args!("The topic '{name}' does not exist.");
            Refusal::of(ErrorCode::UnknownTopicOrPartition, &text)
        });
    }
    broker.change_settings(name, |given| of_topic(broker, resource, given))
}

/// What no resource takes.
fn check_changes(resource: &Altered) -> Result<(), String> {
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

/// The settings of a topic after the changes.
fn of_topic(
    broker: &Broker,
    resource: &Altered,
    given: &ConfigOverrides,
) -> Result<Settings, Refusal> {
    let given = changed(broker, DEFINITIONS, resource, given)?;
    Settings::new(&broker.defaults, given)
        .map_err(|why| Refusal::of(ErrorCode::InvalidConfig, &why))
}

/// The configs of a group after the changes.
fn of_group(
    broker: &Broker,
    resource: &Altered,
    given: &ConfigOverrides,
) -> Result<ConfigOverrides, Refusal> {
    let given = changed(broker, group::DEFINITIONS, resource, given)?;
    let validated = group::validate(&broker.defaults, &given);
    validated.map(|()| given).map_err(|why| Refusal::of(ErrorCode::InvalidConfig, &why))
}

/// Makes the changes, without validating the values.
fn changed(
    broker: &Broker,
    definitions: &'static [Definition],
    resource: &Altered,
    given: &ConfigOverrides,
) -> Result<ConfigOverrides, Refusal> {
    let invalid = |why: String| Refusal::of(ErrorCode::InvalidConfig, &why);
    let mut given = if resource.keeps_others { given.clone() } else { ConfigOverrides::new() };
    for (name, operation, value) in &resource.changes {
        let value = value.as_deref().unwrap_or_default().to_owned();
        let change = match *operation {
            SET => Change::Set(value),
            DELETE => Change::Delete,
            APPEND => Change::Append(value),
            SUBTRACT => Change::Subtract(value),
            other => {
                let text = format_args!("Unknown operations type {other}");
                return Err(Refusal::of(ErrorCode::InvalidRequest, &text));
            }
        };
        change.apply(definitions, &broker.defaults, &mut given, name).map_err(invalid)?;
    }
    Ok(given)
}
