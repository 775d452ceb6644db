//! `DescribeConfigs`.

use super::{source_id, str_bytes};
use crate::access::Requester;
use crate::api_error::ApiError;
use crate::config::definitions::{CLIENT_METRICS_DEFINITIONS, DEFINITIONS, INTERNAL_DEFINITIONS};
use crate::config::resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, group_configs};
use crate::config::static_config::is_ignored_topic_config;
use crate::config::{
    BrokerDefaults, ConfigOverrides, ConfigSource, dynamic_broker, group, overrides_in,
};
use crate::net::{self, Listener, protocol_name};
use crate::topics::{MetadataCache, Node, Topics};
use kafka_coordination::ErrorCode;
use kafka_coordination::log::{ConfigDefinition, ConfigType};
use kafka_coordination::metadata::ConfigResourceType;
use kafka_coordination::wire::dispatch::describe_configs;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse, RequestHeader};
use kafka_protocol::protocol::StrBytes;

pub(in crate::api) fn handle(
    cache: &MetadataCache,
    defaults: &BrokerDefaults,
    is_clustered: bool,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let topics = cache.topics();
    let context = requester.context(&topics, header);
    let defaults = &defaults.with_dynamic_configs(topics.image(), cache.node.id);
    describe_configs(request, &context, cache.node.id, |kind, name| {
        describe(&cache.node, &topics, defaults, is_clustered, kind, name)
            .map_err(|error| (error.code, error.message.into_owned()))
    })
}

fn describe(
    node: &Node,
    topics: &Topics,
    defaults: &BrokerDefaults,
    is_clustered: bool,
    kind: i8,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    Ok(match kind {
        TOPIC => {
            let unknown = || ApiError::new(ErrorCode::UnknownTopicOrPartition, "");
            let config = &topics.by_name(name).ok_or_else(unknown)?.config;
            let definitions = [DEFINITIONS, INTERNAL_DEFINITIONS];
            resource_configs(defaults, definitions, config.overrides(), ConfigSource::Topic)
        }
        GROUP => {
            let overrides = group_configs(topics.image(), name);
            let definitions = [group::DEFINITIONS, group::INTERNAL_DEFINITIONS];
            resource_configs(defaults, definitions, &overrides, ConfigSource::Group)
        }
        BROKER_LOGGER => Vec::new(),
        CLIENT_METRICS => {
            let overrides = overrides_in(topics.image(), ConfigResourceType::CLIENT_METRICS, name);
            let source = ConfigSource::ClientMetrics;
            resource_configs(defaults, [CLIENT_METRICS_DEFINITIONS, &[]], &overrides, source)
        }
        BROKER => {
            let mut configs = broker_configs(defaults, is_clustered);
            let source = if name.is_empty() {
                ConfigSource::DynamicDefault
            } else {
                ConfigSource::DynamicBroker
            };
            if name.is_empty() {
                configs.clear();
            } else {
                configs.extend(node_configs(node, topics, defaults));
            }
            for (key, value) in topics.image().configs(ConfigResourceType::BROKER, name) {
                if !configs.iter().any(|config| *config.name == *key) {
                    configs.push(describe_dynamic_config(key, value, source));
                }
            }
            configs
        }
        other => {
            let message = format_args!("Unsupported resource type: {other}");
            return Err(ApiError::of(ErrorCode::InvalidRequest, &message));
        }
    })
}

/// Describes the configs of a topic or a group, and its internal configs that are set. Overrides are
/// reported with `override_source`.
fn resource_configs(
    defaults: &BrokerDefaults,
    [public, internal]: [&[ConfigDefinition]; 2],
    overrides: &ConfigOverrides,
    override_source: ConfigSource,
) -> Vec<DescribeConfigsResourceResult> {
    let describe_one = |definition: &ConfigDefinition| {
        let own = overrides.get(definition.name);
        config_entry(defaults, definition, own.map(|it| (it.as_str(), source_id(override_source))))
    };
    let internal = internal.iter().filter(|it| overrides.contains_key(it.name));
    public.iter().chain(internal).map(describe_one).collect()
}

/// Describes the broker configs that have an effect, and the defaults of topic and group configs.
fn broker_configs(
    defaults: &BrokerDefaults,
    is_clustered: bool,
) -> Vec<DescribeConfigsResourceResult> {
    let describe_one = |(name, definition): (&'static str, &ConfigDefinition)| {
        let mut config = config_entry(defaults, definition, None);
        config.value.take_if(|value| value.is_empty() && definition.default_synonym.is_none());
        let is_dynamic = is_clustered && dynamic_broker::dynamic_type(name).is_some();
        config.with_name(StrBytes::from_static_str(name)).with_read_only(!is_dynamic)
    };
    dynamic_broker::definitions().map(describe_one).collect()
}

/// Describes the broker's id, listeners and directories, whether they are from options or a file.
fn node_configs(
    node: &Node,
    topics: &Topics,
    defaults: &BrokerDefaults,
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
            .with_synonyms(synonyms)
            .with_documentation(None)
    })
}

/// Describes a dynamic broker config. As in Kafka, a config of unknown type counts as sensitive, so
/// its value is omitted.
fn describe_dynamic_config(
    key: &str,
    value: &str,
    source: ConfigSource,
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
        .with_synonyms(vec![synonym])
        .with_is_sensitive(known_type.is_none())
        .with_config_source(source_id(source))
        .with_config_type(known_type.map_or(0, ConfigType::id))
        .with_documentation(None)
}

fn config_entry(
    defaults: &BrokerDefaults,
    definition: &ConfigDefinition,
    own: Option<(&str, i8)>,
) -> DescribeConfigsResourceResult {
    let of_broker =
        defaults.overrides(definition).map(|(value, source)| (value, source_id(source)));
    let mut config = definition.describe(own, of_broker);
    if is_ignored_topic_config(definition.name) {
        let note = |it: StrBytes| str_bytes([&it, " This broker ignores it."].concat());
        config.documentation = config.documentation.map(note);
    }
    config
}

fn synonym(name: &'static str, value: String, source: ConfigSource) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(str_bytes(value)))
        .with_source(source_id(source))
}
