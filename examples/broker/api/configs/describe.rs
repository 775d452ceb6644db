//! `DescribeConfigs`.

use super::{BROKER, GROUP, TOPIC, check_broker, group_configs, source_id, text};
use crate::broker::Broker;
use crate::refusal::Refusal;
use crate::settings::definitions::{DEFINITIONS, Definition};
use crate::settings::{ConfigOverrides, Defaults, Source, group};
use crate::topics::{Topics, check_name};
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::ConfigResourceType;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashSet;

/// What the client wants to read beside the values.
#[derive(Clone, Copy)]
struct Extent {
    has_synonyms: bool,
    has_documentation: bool,
}

pub(in crate::api) fn handle(
    broker: &Broker,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let extent = Extent {
        has_synonyms: request.include_synonyms,
        has_documentation: request.include_documentation,
    };
    // Once each: a description is longer than its mention.
    let mut seen = HashSet::new();
    let is_new = |resource: &DescribeConfigsResource| {
        seen.insert((resource.resource_type, resource.resource_name.clone()))
    };
    let results = request.resources.into_iter().filter(is_new).map(|resource| {
        let described = describe(broker, &resource, extent);
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name);
        match described {
            Ok(configs) => result.with_configs(configs),
            Err(Refusal { code, text: why, .. }) => {
                result.with_error_code(code.code()).with_error_message(Some(text(why)))
            }
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn describe(
    broker: &Broker,
    resource: &DescribeConfigsResource,
    extent: Extent,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let (name, topics) = (&*resource.resource_name, broker.topics());
    let defaults = &broker.defaults.at(topics.image(), broker.node.id);
    let mut configs = match resource.resource_type {
        TOPIC => of_topic(&topics, defaults, name, extent)?,
        GROUP if name.is_empty() => {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "Group name must not be empty"));
        }
        GROUP => {
            let given = group_configs(broker, name);
            of_resource(defaults, group::DEFINITIONS, &given, Source::Group, extent)
        }
        BROKER => {
            check_broker(broker, name)?;
            let mut configs = of_broker(defaults, broker.args.is_member(), extent);
            let source =
                if name.is_empty() { Source::DynamicDefault } else { Source::DynamicBroker };
            if name.is_empty() {
                configs.clear();
            }
            for (key, value) in topics.image().configs(ConfigResourceType::BROKER, name) {
                if !configs.iter().any(|config| *config.name == *key) {
                    configs.push(dynamic(key, value, source, extent));
                }
            }
            configs
        }
        other => {
            let text = format_args!("Unsupported resource type: {other}");
            return Err(Refusal::of(ErrorCode::InvalidRequest, &text));
        }
    };
    if let Some(wanted) = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty()) {
        configs.retain(|config| wanted.contains(&config.name));
    }
    Ok(configs)
}

fn of_topic(
    topics: &Topics,
    defaults: &Defaults,
    name: &str,
    extent: Extent,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_name(name).map_err(|why| Refusal::of(ErrorCode::InvalidTopicException, &why))?;
    let unknown = || Refusal::new(ErrorCode::UnknownTopicOrPartition, "");
    let settings = &topics.by_name(name).ok_or_else(unknown)?.settings;
    Ok(of_resource(defaults, DEFINITIONS, settings.given(), Source::Topic, extent))
}

/// The configs of a topic or a group. Those that it was given have the source `own`.
fn of_resource(
    defaults: &Defaults,
    definitions: &[Definition],
    given: &ConfigOverrides,
    own: Source,
    extent: Extent,
) -> Vec<DescribeConfigsResourceResult> {
    let config = |definition: &Definition| {
        let (value, source) = defaults.resolve(given, own, definition);
        let mut synonyms = Vec::new();
        if source == own {
            synonyms.push(synonym(definition.name, value.clone(), source));
        }
        synonyms.extend(own_synonyms(defaults, definition));
        config(definition, definition.name, value, source, extent)
            .with_synonyms(if extent.has_synonyms { synonyms } else { Vec::new() })
    };
    definitions.iter().map(config).collect()
}

/// The settings of the broker that are the defaults of its topics and groups.
fn of_broker(
    defaults: &Defaults,
    is_member: bool,
    extent: Extent,
) -> Vec<DescribeConfigsResourceResult> {
    let config = |definition: &'static Definition| {
        let (value, source) = defaults.value(definition);
        let synonyms = own_synonyms(defaults, definition).filter(|_| extent.has_synonyms);
        let config = config(definition, definition.of_broker?, value, source, extent);
        Some(config.with_read_only(!is_member).with_synonyms(synonyms.collect()))
    };
    DEFINITIONS.iter().chain(group::DEFINITIONS).filter_map(config).collect()
}

/// A dynamic config of a broker. As in Kafka, one of an unknown type counts as a password.
fn dynamic(
    key: &str,
    value: &str,
    source: Source,
    extent: Extent,
) -> DescribeConfigsResourceResult {
    let mut known = DEFINITIONS.iter().chain(group::DEFINITIONS);
    let known = known.find(|definition| definition.of_broker == Some(key));
    let (name, value) = (text(key.to_owned()), known.map(|_| text(value.to_owned())));
    let synonym = DescribeConfigsSynonym::default()
        .with_name(name.clone())
        .with_value(value.clone())
        .with_source(source_id(source));
    DescribeConfigsResourceResult::default()
        .with_name(name)
        .with_value(value)
        .with_synonyms(extent.has_synonyms.then_some(synonym).into_iter().collect())
        .with_is_sensitive(known.is_none())
        .with_config_source(source_id(source))
        .with_config_type(known.map_or(0, |definition| definition.kind.id()))
        .with_documentation(None)
}

fn config(
    definition: &Definition,
    name: &'static str,
    value: String,
    source: Source,
    extent: Extent,
) -> DescribeConfigsResourceResult {
    let about = extent.has_documentation.then(|| text(definition.about));
    DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(text(value)))
        .with_config_source(source_id(source))
        .with_config_type(definition.kind.id())
        .with_documentation(about)
}

/// The broker's settings that hold for topics without one: what it was started with, and what it has by itself.
fn own_synonyms(
    defaults: &Defaults,
    definition: &Definition,
) -> impl Iterator<Item = DescribeConfigsSynonym> + use<> {
    let name = definition.of_broker;
    let given = defaults.overrides(definition);
    let given = given.filter_map(move |(value, source)| Some(synonym(name?, value, source)));
    // Kafka's list starts at the config's own name, so without a value there it is empty.
    let is_set = defaults.overrides(definition).next().is_some();
    let is_listed = |(other, _): &(&str, &str)| is_set || name.is_none_or(|name| name == *other);
    let inherited = definition.inherited.filter(is_listed);
    let inherited = inherited.map(|(name, value)| synonym(name, value.to_owned(), Source::Default));
    given.chain(inherited)
}

fn synonym(name: &'static str, value: String, source: Source) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(text(value)))
        .with_source(source_id(source))
}
