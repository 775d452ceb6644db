//! `DescribeConfigs`, for topics and for the broker.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::error_code::ErrorCode;
use crate::log::{ConfigDefinition, ConfigType, TopicConfig};
use crate::metadata::MetadataImage as _;
use crate::wire::dispatch::{
    BROKER, Context, STATIC_BROKER_CONFIG, TOPIC, describe_configs, describe_topic_config,
};
use crate::wire::standalone::logs::Logs;
use crate::wire::standalone::{Broker, NODE_ID};

/// How many resources one request may describe. A few bytes of it ask for 1.4 kB, or for four times as
/// much with synonyms and documentation.
const MAX_RESOURCES: usize = 40_000;
const MAX_DETAILED_RESOURCES: usize = 10_000;

/// The default that the host has given a topic config.
pub(super) fn static_default(logs: &Logs, definition: &ConfigDefinition) -> Option<String> {
    logs.topic_defaults.get(definition.name).map(|value| definition.kind.canonical(value))
}

impl Broker {
    pub(super) fn describe_configs(
        &self,
        request: &DescribeConfigsRequest,
        context: &Context<'_>,
    ) -> DescribeConfigsResponse {
        let is_detailed = request.include_synonyms || request.include_documentation;
        let max = if is_detailed { MAX_DETAILED_RESOURCES } else { MAX_RESOURCES };
        let mut described = 0;
        describe_configs(request, context, NODE_ID, |kind, name| {
            if described == max {
                let message = format!("One request may not describe more than {max} resources.");
                return Err((ErrorCode::PolicyViolation, message));
            }
            let configs = match kind {
                TOPIC => self
                    .topic_configs(name)
                    .ok_or((ErrorCode::UnknownTopicOrPartition, String::new()))?,
                // The cluster's defaults are dynamic configs, and there are none.
                BROKER if name.is_empty() => Vec::new(),
                BROKER => self.broker_configs(),
                _ => {
                    let message = format!("Unsupported resource type: {kind}");
                    return Err((ErrorCode::InvalidRequest, message));
                }
            };
            described += 1;
            Ok(configs)
        })
    }

    fn topic_configs(&self, name: &str) -> Option<Vec<DescribeConfigsResourceResult>> {
        let topic = self.logs.topics.0.get(&self.logs.image.topic_by_name(name)?.id())?;
        let describe =
            |it| describe_topic_config(it, &topic.configs, static_default(&self.logs, it));
        Some(TopicConfig::DEFINITIONS.iter().map(describe).collect())
    }

    /// The defaults of the topic configs, and what Kafka has a name for among the broker's own.
    fn broker_configs(&self) -> Vec<DescribeConfigsResourceResult> {
        const INT: ConfigType = ConfigType::Int(0, i32::MAX);
        const LONG: ConfigType = ConfigType::Long(0);
        let config = &self.config;
        let (host, port) = (&config.advertised_host, config.advertised_port);
        let listener = if host.contains(':') {
            format!("PLAINTEXT://[{host}]:{port}")
        } else {
            format!("PLAINTEXT://{host}:{port}")
        };
        let check_interval_ms = config.retention_check_interval_ms;
        let auto_create = config.auto_create_topics;
        // Each has its name, its type, Kafka's default, and its value here.
        let own = [
            ("advertised.listeners", ConfigType::ListOf(&[]), None, listener),
            (
                "auto.create.topics.enable",
                ConfigType::Boolean,
                Some("true"),
                auto_create.to_string(),
            ),
            ("broker.id", INT, Some("-1"), NODE_ID.to_string()),
            (
                "connections.max.idle.ms",
                LONG,
                Some("600000"),
                config.connection_idle_ms.to_string(),
            ),
            ("default.replication.factor", INT, Some("1"), "1".into()),
            ("delete.topic.enable", ConfigType::Boolean, Some("true"), "true".into()),
            (
                "log.retention.check.interval.ms",
                LONG,
                Some("300000"),
                check_interval_ms.to_string(),
            ),
            ("max.connections", INT, Some("2147483647"), config.connections_max.to_string()),
            ("node.id", INT, None, NODE_ID.to_string()),
            ("num.partitions", INT, Some("1"), config.default_partitions.to_string()),
        ];
        let own = own.into_iter().map(|(name, kind, default, value)| {
            let definition = ConfigDefinition::new(name, kind, default.unwrap_or_default())
                .with_broker_synonym(name)
                .with_default_synonym(default.map(|it| (name, it)));
            (definition, Some(value).filter(|it| Some(it.as_str()) != default))
        });
        let of_topics = TopicConfig::DEFINITIONS.iter();
        let of_topics = of_topics.map(|it| (*it, static_default(&self.logs, it)));
        let describe = |(definition, value): (ConfigDefinition, Option<String>)| {
            let name = StrBytes::from_static_str(definition.broker_synonym?);
            let mut config = definition.describe(None, value.map(|it| (it, STATIC_BROKER_CONFIG)));
            // Kafka has no default under this name, such as `log.roll.ms` beside `log.roll.hours`.
            if config.synonyms.is_empty() {
                config.value = None;
            }
            Some(config.with_name(name).with_read_only(true))
        };
        own.chain(of_topics).filter_map(describe).collect()
    }
}
