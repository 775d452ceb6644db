//! `DescribeConfigs`.

use super::{BROKER, GROUP, TOPIC, check_broker, source_id, text};
use crate::batch::Refusal;
use crate::broker::Broker;
use crate::settings::definitions::{DEFINITIONS, Definition};
use crate::settings::{Given, Source, group};
use crate::topics::check_name;
use kafka_coordination::ErrorCode;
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

pub(in crate::api) fn answer(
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
    let name = &*resource.resource_name;
    let mut configs = match resource.resource_type {
        TOPIC => of_topic(broker, name, extent)?,
        GROUP if name.is_empty() => {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "Group name must not be empty"));
        }
        GROUP => {
            let given = broker.groups.configs(name);
            of_resource(broker, group::DEFINITIONS, &given, Source::Group, extent)
        }
        BROKER => {
            check_broker(name)?;
            // Defaults for all brokers can be set, and are not.
            if name.is_empty() { Vec::new() } else { of_broker(broker, extent) }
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
    broker: &Broker,
    name: &str,
    extent: Extent,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_name(name).map_err(|why| Refusal::of(ErrorCode::InvalidTopicException, &why))?;
    let topics = broker.topics();
    let unknown = || Refusal::new(ErrorCode::UnknownTopicOrPartition, "");
    let settings = &topics.by_name(name).ok_or_else(unknown)?.settings;
    Ok(of_resource(broker, DEFINITIONS, settings.given(), Source::Topic, extent))
}

/// The configs of a topic or a group. Those that it was given have the source `own`.
fn of_resource(
    broker: &Broker,
    definitions: &[Definition],
    given: &Given,
    own: Source,
    extent: Extent,
) -> Vec<DescribeConfigsResourceResult> {
    let config = |definition: &Definition| {
        let (value, source) = broker.defaults.resolve(given, own, definition);
        let mut synonyms = Vec::new();
        if source == own {
            synonyms.push(synonym(definition.name, value.clone(), source));
        }
        synonyms.extend(own_synonyms(broker, definition));
        config(definition, definition.name, value, source, extent)
            .with_synonyms(if extent.has_synonyms { synonyms } else { Vec::new() })
    };
    definitions.iter().map(config).collect()
}

/// The settings of the broker that are the defaults of its topics and groups.
fn of_broker(broker: &Broker, extent: Extent) -> Vec<DescribeConfigsResourceResult> {
    let config = |definition: &'static Definition| {
        let (value, source) = broker.defaults.value(definition);
        let synonyms = own_synonyms(broker, definition).filter(|_| extent.has_synonyms);
        let config = config(definition, definition.of_broker?, value, source, extent);
        Some(config.with_read_only(true).with_synonyms(synonyms.collect()))
    };
    DEFINITIONS.iter().chain(group::DEFINITIONS).filter_map(config).collect()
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
    broker: &Broker,
    definition: &Definition,
) -> impl Iterator<Item = DescribeConfigsSynonym> + use<> {
    let (value, source) = broker.defaults.value(definition);
    let given = definition.of_broker.filter(|_| source == Source::Broker);
    let given = given.map(|name| synonym(name, value, source));
    let inherited = definition.inherited;
    let inherited = inherited.map(|(name, value)| synonym(name, value.to_owned(), Source::Default));
    given.into_iter().chain(inherited)
}

fn synonym(name: &'static str, value: String, source: Source) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(text(value)))
        .with_source(source_id(source))
}
