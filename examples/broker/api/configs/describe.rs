//! `DescribeConfigs`.

use super::{source_id, str_bytes};
use crate::access::Requester;
use crate::api_error::ApiError;
use crate::config::definitions::{CLIENT_METRICS_DEFINITIONS, DEFINITIONS};
use crate::config::resource::{BROKER, CLIENT_METRICS, GROUP, TOPIC, check_broker, group_configs};
use crate::config::static_config::is_ignored_topic_config;
use crate::config::{
    BrokerDefaults, ConfigOverrides, ConfigSource, dynamic_broker, group, overrides_in,
};
use crate::net::{self, Listener, protocol_name};
use crate::topics::{MetadataCache, Node, Topics};
use kafka_coordination::access::{Operation, Resource};
use kafka_coordination::log::{ConfigDefinition, ConfigType};
use kafka_coordination::metadata::ConfigResourceType;
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashSet;

/// What the response includes in addition to the values.
#[derive(Clone, Copy)]
struct DescribeOptions {
    include_synonyms: bool,
    include_documentation: bool,
}

pub(in crate::api) fn handle(
    cache: &MetadataCache,
    defaults: &BrokerDefaults,
    is_clustered: bool,
    requester: Requester<'_>,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let options = DescribeOptions {
        include_synonyms: request.include_synonyms,
        include_documentation: request.include_documentation,
    };
    // Duplicates are removed, or a small request could produce a huge response.
    let mut seen = HashSet::new();
    let is_new = |resource: &DescribeConfigsResource| {
        seen.insert((resource.resource_type, resource.resource_name.clone()))
    };
    let results = request.resources.into_iter().filter(is_new).map(|resource| {
        let secured = match resource.resource_type {
            TOPIC => Resource::Topic(&resource.resource_name),
            GROUP => Resource::Group(&resource.resource_name),
            _ => Resource::Cluster,
        };
        let allowed =
            requester.authorize(Operation::DescribeConfigs, secured).map_err(ApiError::from);
        let described =
            allowed.and_then(|()| describe(cache, defaults, is_clustered, &resource, options));
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        match described {
            Ok(configs) => result.with_configs(configs),
            Err(ApiError { code, message, .. }) => {
                result.with_error_code(code.code()).with_error_message(Some(str_bytes(message)))
            }
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn describe(
    cache: &MetadataCache,
    defaults: &BrokerDefaults,
    is_clustered: bool,
    resource: &DescribeConfigsResource,
    options: DescribeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let (name, topics) = (&*resource.resource_name, cache.topics());
    let defaults = &defaults.with_dynamic_configs(topics.image(), cache.node.id);
    let mut configs = match resource.resource_type {
        TOPIC => topic_configs(&topics, defaults, name, options)?,
        GROUP if name.is_empty() => {
            return Err(ApiError::new(ErrorCode::InvalidRequest, "Group name must not be empty"));
        }
        GROUP => {
            let overrides = group_configs(topics.image(), name);
            let describe = |definitions| {
                resource_configs(defaults, definitions, &overrides, ConfigSource::Group, options)
            };
            let internal = describe(group::INTERNAL_DEFINITIONS).into_iter();
            let set = internal.filter(|it| overrides.contains_key(it.name.as_str()));
            describe(group::DEFINITIONS).into_iter().chain(set).collect()
        }
        CLIENT_METRICS if name.is_empty() => {
            let message = "Client metrics subscription name must not be empty";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        CLIENT_METRICS => {
            let overrides = overrides_in(topics.image(), ConfigResourceType::CLIENT_METRICS, name);
            let source = ConfigSource::ClientMetrics;
            resource_configs(defaults, CLIENT_METRICS_DEFINITIONS, &overrides, source, options)
        }
        BROKER => {
            check_broker(cache.node.id, name)?;
            let mut configs = broker_configs(defaults, is_clustered, options);
            let source = if name.is_empty() {
                ConfigSource::DynamicDefault
            } else {
                ConfigSource::DynamicBroker
            };
            if name.is_empty() {
                configs.clear();
            } else {
                configs.extend(node_configs(&cache.node, &topics, defaults, options));
            }
            for (key, value) in topics.image().configs(ConfigResourceType::BROKER, name) {
                if !configs.iter().any(|config| *config.name == *key) {
                    configs.push(describe_dynamic_config(key, value, source, options));
                }
            }
            configs
        }
        other => {
            let message = format_args!("Unsupported resource type: {other}");
            return Err(ApiError::of(ErrorCode::InvalidRequest, &message));
        }
    };
    if let Some(keys) = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty()) {
        configs.retain(|config| keys.contains(&config.name));
    }
    Ok(configs)
}

fn topic_configs(
    topics: &Topics,
    defaults: &BrokerDefaults,
    name: &str,
    options: DescribeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    TopicName::validate(name).map_err(|error| ApiError::of(error.code(), &error))?;
    let unknown = || ApiError::new(ErrorCode::UnknownTopicOrPartition, "");
    let config = &topics.by_name(name).ok_or_else(unknown)?.config;
    Ok(resource_configs(defaults, DEFINITIONS, config.overrides(), ConfigSource::Topic, options))
}

/// Describes the configs of a topic or a group. Overrides are reported with `override_source`.
fn resource_configs(
    defaults: &BrokerDefaults,
    definitions: &[ConfigDefinition],
    overrides: &ConfigOverrides,
    override_source: ConfigSource,
    options: DescribeOptions,
) -> Vec<DescribeConfigsResourceResult> {
    let describe_one = |definition: &ConfigDefinition| {
        let (value, source) = defaults.resolve(overrides, override_source, definition);
        let mut synonyms = Vec::new();
        if source == override_source {
            synonyms.push(synonym(definition.name, value.clone(), source));
        }
        synonyms.extend(broker_synonyms(defaults, definition));
        config_entry(definition, definition.name, value, source, options)
            .with_synonyms(if options.include_synonyms { synonyms } else { Vec::new() })
    };
    definitions.iter().map(describe_one).collect()
}

/// Describes the broker configs that have an effect, and the defaults of topic and group configs.
fn broker_configs(
    defaults: &BrokerDefaults,
    is_clustered: bool,
    options: DescribeOptions,
) -> Vec<DescribeConfigsResourceResult> {
    let describe_one = |(name, definition): (&'static str, &ConfigDefinition)| {
        let (value, source) = defaults.value(definition);
        let synonyms = broker_synonyms(defaults, definition).filter(|_| options.include_synonyms);
        let has_value = !value.is_empty() || definition.default_synonym.is_some();
        let mut config = config_entry(definition, name, value, source, options);
        config.value = config.value.filter(|_| has_value);
        let is_dynamic = is_clustered && dynamic_broker::dynamic_type(name).is_some();
        config.with_read_only(!is_dynamic).with_synonyms(synonyms.collect())
    };
    dynamic_broker::definitions().map(describe_one).collect()
}

/// Describes the broker's id, listeners and directories, whether they are from options or a file.
fn node_configs(
    node: &Node,
    topics: &Topics,
    defaults: &BrokerDefaults,
    options: DescribeOptions,
) -> impl Iterator<Item = DescribeConfigsResourceResult> {
    const INT: ConfigType = ConfigType::Int(0, i32::MAX);
    const LIST: ConfigType = ConfigType::ListOf(&[]);
    let list = |entry: fn(&Listener) -> Option<String>| {
        node.listeners.all.iter().filter_map(|it| entry(it)).collect::<Vec<_>>().join(",")
    };
    let advertised =
        list(|it| Some(format!("{}://{}", it.name, net::address(it.advertised.as_ref()?))));
    let protocols = list(|it| Some(format!("{}:{}", it.name, protocol_name(it.protocol.id()))));
    let log_dirs: Vec<_> = defaults.log_dirs.iter().map(|it| it.to_string_lossy()).collect();
    let configs = [
        ("node.id", INT, node.id.to_string()),
        ("broker.id", INT, node.id.to_string()),
        ("listeners", LIST, list(|it| Some(format!("{}://{}", it.name, it.address)))),
        ("advertised.listeners", LIST, advertised),
        ("listener.security.protocol.map", ConfigType::AnyString, protocols),
        (
            "inter.broker.listener.name",
            ConfigType::AnyString,
            node.listeners.inter_broker.listener.clone(),
        ),
        ("log.dirs", LIST, log_dirs.join(",")),
    ];
    // A dynamic value has no effect, but tools must see it to delete it.
    let mut dynamic =
        overrides_in(topics.image(), ConfigResourceType::BROKER, &node.id.to_string());
    configs.into_iter().map(move |(name, kind, value)| {
        let dynamic = dynamic.remove(name).map(|it| synonym(name, it, ConfigSource::DynamicBroker));
        let fixed = (!value.is_empty()).then(|| synonym(name, value, ConfigSource::StaticBroker));
        let synonyms: Vec<_> = dynamic.into_iter().chain(fixed).collect();
        let source = synonyms.first().map_or(source_id(ConfigSource::Default), |it| it.source);
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_static_str(name))
            .with_value(synonyms.first().and_then(|it| it.value.clone()))
            .with_read_only(true)
            .with_config_source(source)
            .with_config_type(kind.id())
            .with_synonyms(if options.include_synonyms { synonyms } else { Vec::new() })
            .with_documentation(None)
    })
}

/// Describes a dynamic broker config. As in Kafka, a config of unknown type counts as sensitive, so
/// its value is omitted.
fn describe_dynamic_config(
    key: &str,
    value: &str,
    source: ConfigSource,
    options: DescribeOptions,
) -> DescribeConfigsResourceResult {
    let known_type = dynamic_broker::known_type(key);
    let (name, value) =
        (str_bytes(key.to_owned()), known_type.map(|_| str_bytes(value.to_owned())));
    let synonym = DescribeConfigsSynonym::default()
        .with_name(name.clone())
        .with_value(value.clone())
        .with_source(source_id(source));
    DescribeConfigsResourceResult::default()
        .with_name(name)
        .with_value(value)
        .with_synonyms(options.include_synonyms.then_some(synonym).into_iter().collect())
        .with_is_sensitive(known_type.is_none())
        .with_config_source(source_id(source))
        .with_config_type(known_type.map_or(0, ConfigType::id))
        .with_documentation(None)
}

fn config_entry(
    definition: &ConfigDefinition,
    name: &'static str,
    value: String,
    source: ConfigSource,
    options: DescribeOptions,
) -> DescribeConfigsResourceResult {
    let documentation = Some(definition.documentation)
        .filter(|it| options.include_documentation && !it.is_empty())
        .map(|it| {
            let is_ignored = is_ignored_topic_config(definition.name);
            str_bytes([it, if is_ignored { " This broker ignores it." } else { "" }].concat())
        });
    DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(str_bytes(value)))
        .with_config_source(source_id(source))
        .with_config_type(definition.kind.id())
        .with_documentation(documentation)
}

/// The broker synonyms of a config, by precedence: dynamic configs, static config, default.
fn broker_synonyms(
    defaults: &BrokerDefaults,
    definition: &ConfigDefinition,
) -> impl Iterator<Item = DescribeConfigsSynonym> + use<> {
    let name = definition.broker_synonym;
    let overrides = defaults.overrides(definition);
    let overrides =
        overrides.filter_map(move |(value, source)| Some(synonym(name?, value, source)));
    // Kafka's list starts at the config's own broker synonym, so it is empty if that synonym has no
    // value.
    let has_override = defaults.overrides(definition).next().is_some();
    let is_listed =
        |(other, _): &(&str, &str)| has_override || name.is_none_or(|name| name == *other);
    let default_synonym = definition.default_synonym.filter(is_listed);
    let default_synonym =
        default_synonym.map(|(name, value)| synonym(name, value.to_owned(), ConfigSource::Default));
    overrides.chain(default_synonym)
}

fn synonym(name: &'static str, value: String, source: ConfigSource) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(str_bytes(value)))
        .with_source(source_id(source))
}
