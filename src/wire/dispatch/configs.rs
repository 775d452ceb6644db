//! `DescribeConfigs`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;

use super::api_error::{ApiError, denied, message_field};
use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::log::{ConfigDefinition, TopicConfig};
use crate::topic::TopicName;

/// The ids of Kafka's `ConfigResource.Type`.
pub(in crate::wire) const TOPIC: i8 = 2;
pub(in crate::wire) const BROKER: i8 = 4;
pub(in crate::wire) const BROKER_LOGGER: i8 = 8;
pub(in crate::wire) const CLIENT_METRICS: i8 = 16;
pub(in crate::wire) const GROUP: i8 = 32;

/// The ids of Kafka's `ConfigSource`.
const TOPIC_CONFIG: i8 = 1;
pub(in crate::wire) const STATIC_BROKER_CONFIG: i8 = 4;
const DEFAULT_CONFIG: i8 = 5;

/// The response to `DescribeConfigs`, in versions 1 to 4, from the broker `node_id`. O(n log n) in the
/// request, plus its keys times the configs of their resource.
///
/// `describe` gets the type and the name of each authorized resource. A topic's name is valid, and a
/// broker's is this one's id, or empty for the defaults of the cluster. Loggers have this broker's id,
/// and a group or a subscription to client metrics has a name that is not empty. It returns all configs,
/// for example from [`ConfigDefinition::describe`]. The response has those that the request asks for,
/// with synonyms and documentation only on request.
///
/// Deviation: Kafka describes a repeated resource each time, and fails the whole request for an unknown
/// type. Here a resource is described once, and `describe` refuses a type.
///
/// ```
/// use kafka_coordination::ErrorCode;
/// use kafka_coordination::log::TopicConfig;
/// use kafka_coordination::metadata::ClusterImage;
/// use kafka_coordination::wire::dispatch::{Context, describe_configs};
/// use kafka_coordination::wire::kafka_protocol::messages::{
///     DescribeConfigsRequest, RequestHeader, describe_configs_request::DescribeConfigsResource,
/// };
///
/// let (header, image) = (RequestHeader::default(), ClusterImage::new());
/// let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
/// let resource = DescribeConfigsResource::default()
///     .with_resource_type(2)
///     .with_resource_name("orders".into())
///     .with_configuration_keys(Some(vec!["cleanup.policy".into()]));
/// let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
///
/// let definitions = TopicConfig::DEFINITIONS;
/// let response = describe_configs(&request, &context, 1, |kind, name| match (kind, name) {
///     (2, "orders") => Ok(definitions.iter().map(|it| it.describe(None, [])).collect()),
///     (2, _) => Err((ErrorCode::UnknownTopicOrPartition, String::new())),
///     _ => Err((ErrorCode::InvalidRequest, format!("Unsupported resource type: {kind}"))),
/// });
/// assert_eq!(response.results[0].configs[0].value.as_deref(), Some("delete"));
/// ```
pub fn describe_configs(
    request: &DescribeConfigsRequest,
    context: &Context<'_>,
    node_id: i32,
    mut describe: impl FnMut(
        i8,
        &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, String)>,
) -> DescribeConfigsResponse {
    // With repeats, a small request could have a huge response.
    let mut seen = BTreeSet::new();
    let resources =
        request.resources.iter().filter(|it| seen.insert((it.resource_type, &it.resource_name)));
    let results = resources.map(|resource| {
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let result = DescribeConfigsResult::default().with_resource_type(kind);
        let result = result.with_resource_name(name.clone());
        match check_resource(kind, name, context, node_id).and_then(|()| describe(kind, name)) {
            Ok(configs) => result.with_configs(requested_parts(configs, resource, request)),
            Err((code, message)) => result
                .with_error_code(code.code())
                .with_error_message(Some(message_field(message).unwrap_or_default())),
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

/// The resource whose ACLs apply to a config resource.
pub(super) const fn secured_resource(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

fn check_resource(
    kind: i8,
    name: &str,
    context: &Context<'_>,
    node_id: i32,
) -> Result<(), ApiError> {
    context.authorize(Operation::DescribeConfigs, secured_resource(kind, name)).map_err(denied)?;
    let message = match (kind, name) {
        (TOPIC, _) => {
            return TopicName::validate(name).map_err(|error| (error.code(), error.to_string()));
        }
        (BROKER, "") => return Ok(()),
        (BROKER_LOGGER, "") => "Broker id must not be empty".into(),
        (CLIENT_METRICS, "") => "Client metrics subscription name must not be empty".into(),
        (GROUP, "") => "Group name must not be empty".into(),
        (BROKER | BROKER_LOGGER, _) => match name.parse::<i32>() {
            Ok(id) if id == node_id => return Ok(()),
            Ok(_) => {
                let or_empty = if kind == BROKER { " or empty string," } else { "" };
                format!("Unexpected broker id, expected {node_id}{or_empty} but received {name}")
            }
            Err(_) => format!("Broker id must be an integer, but it is: {name}"),
        },
        _ => return Ok(()),
    };
    Err((ErrorCode::InvalidRequest, message))
}

fn requested_parts(
    mut configs: Vec<DescribeConfigsResourceResult>,
    resource: &DescribeConfigsResource,
    request: &DescribeConfigsRequest,
) -> Vec<DescribeConfigsResourceResult> {
    if let Some(keys) = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty()) {
        configs.retain(|config| keys.contains(&config.name));
        configs.shrink_to_fit();
    }
    for config in &mut configs {
        if !request.include_synonyms {
            config.synonyms = Vec::new();
        }
        if !request.include_documentation {
            config.documentation = None;
        }
    }
    configs
}

#[cfg_attr(docsrs, doc(cfg(feature = "wire")))]
impl ConfigDefinition {
    /// The entry of this config for [`describe_configs`], with its synonyms and its documentation.
    ///
    /// `own` is the value that the resource has set, and `of_broker` are those of the broker's configs,
    /// by precedence. Each comes with the id of its `ConfigSource`, such as 1 for `TOPIC_CONFIG` and 4
    /// for `STATIC_BROKER_CONFIG`. The first applies, or else the default.
    pub fn describe(
        &self,
        own: Option<(&str, i8)>,
        of_broker: impl IntoIterator<Item = (String, i8)>,
    ) -> DescribeConfigsResourceResult {
        let text = StrBytes::from_static_str;
        let synonym = |name, (value, source)| {
            let synonym = DescribeConfigsSynonym::default().with_name(text(name));
            synonym.with_value(Some(value)).with_source(source)
        };
        let own = own.map(|(value, source)| (self.kind.canonical(value).into(), source));
        let of_broker: Vec<(StrBytes, i8)> =
            of_broker.into_iter().map(|(value, source)| (value.into(), source)).collect();
        let first = own.as_ref().or_else(|| of_broker.first()).cloned();
        let (value, source) = first.unwrap_or_else(|| (text(self.default), DEFAULT_CONFIG));
        // Kafka's list starts at the config's own broker synonym, so it is empty if that has no value.
        let default = self.default_synonym.filter(|(name, _)| {
            !of_broker.is_empty() || self.broker_synonym.is_none_or(|it| it == *name)
        });

        let mut synonyms = Vec::from_iter(own.map(|it| synonym(self.name, it)));
        if let Some(name) = self.broker_synonym {
            synonyms.extend(of_broker.into_iter().map(|it| synonym(name, it)));
        }
        synonyms.extend(default.map(|(name, value)| synonym(name, (text(value), DEFAULT_CONFIG))));
        DescribeConfigsResourceResult::default()
            .with_name(text(self.name))
            .with_value(Some(value))
            .with_config_source(source)
            .with_synonyms(synonyms)
            .with_config_type(self.kind.id())
            .with_documentation(Some(text(self.documentation)).filter(|it| !it.is_empty()))
    }
}

/// Describes the configs of a topic with these overrides, by name, on a broker without dynamic configs.
pub(in crate::wire) fn describe_topic_configs(
    overrides: &BTreeMap<String, String>,
    static_default: impl Fn(&ConfigDefinition) -> Option<String>,
) -> Vec<DescribeConfigsResourceResult> {
    let describe = |definition: &ConfigDefinition| {
        let own = overrides.get(definition.name).map(|value| (value.as_str(), TOPIC_CONFIG));
        definition.describe(own, static_default(definition).map(|it| (it, STATIC_BROKER_CONFIG)))
    };
    let mut configs: Vec<_> = TopicConfig::DEFINITIONS.iter().map(describe).collect();
    let internal = &TopicConfig::INTERNAL_SEGMENT_BYTES;
    if overrides.contains_key(internal.name) {
        let index = configs.partition_point(|it| it.name.as_str() < internal.name);
        configs.insert(index, describe(internal));
    }
    configs
}
