//! `DescribeConfigs`.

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
    BROKER, BROKER_LOGGER, CLIENT_METRICS, Context, GROUP, STATIC_BROKER_CONFIG, TOPIC,
    describe_configs, describe_topic_configs,
};
use crate::wire::standalone::client::Client;
use crate::wire::standalone::logs::Logs;
use crate::wire::standalone::{Broker, NODE_ID};

/// How many resources one request may describe. A few bytes of it ask for 1.4 kB, or for four times as
/// much with synonyms and documentation.
const MAX_RESOURCES: usize = 40_000;
const MAX_DETAILED_RESOURCES: usize = 10_000;

const INT: ConfigType = ConfigType::Int(0, i32::MAX);

/// What Kafka describes for a subscription to client metrics that does not exist, as none does here.
const CLIENT_METRICS_CONFIGS: [ConfigDefinition; 3] = [
    ConfigDefinition::new("interval.ms", INT, "300000"),
    ConfigDefinition::new("match", ConfigType::ListOf(&[]), ""),
    ConfigDefinition::new("metrics", ConfigType::ListOf(&[]), ""),
];

/// The default that the host has given a topic config.
pub(super) fn static_default(logs: &Logs, definition: &ConfigDefinition) -> Option<String> {
    logs.topic_defaults.get(definition.name).map(|value| definition.kind.canonical(value))
}

impl Broker {
    pub(super) fn describe_configs(
        &self,
        client: &Client,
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
                BROKER if !name.is_empty() => self.broker_configs(client),
                // The cluster's defaults are dynamic configs, and there are none. Nor are there loggers.
                BROKER | BROKER_LOGGER => Vec::new(),
                CLIENT_METRICS => CLIENT_METRICS_CONFIGS.map(|it| it.describe(None, [])).into(),
                GROUP => self.group_configs(),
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
        Some(describe_topic_configs(&topic.configs, |it| static_default(&self.logs, it)))
    }

    /// No request alters the configs of a group, so all groups have those of the broker.
    ///
    /// Deviation: Kafka also lists the configs of share groups and streams groups.
    fn group_configs(&self) -> Vec<DescribeConfigsResourceResult> {
        let definitions = [
            ConfigDefinition::new("consumer.assignment.interval.ms", INT, "1000")
                .with_broker_synonym("group.consumer.assignment.interval.ms"),
            ConfigDefinition::new("consumer.heartbeat.interval.ms", INT, "5000")
                .with_broker_synonym("group.consumer.heartbeat.interval.ms"),
            ConfigDefinition::new("consumer.session.timeout.ms", INT, "45000")
                .with_broker_synonym("group.consumer.session.timeout.ms"),
        ];
        let describe = |(definition, value): (&ConfigDefinition, i32)| {
            let value = Some(value.to_string()).filter(|it| it != definition.default);
            definition.describe(None, value.map(|it| (it, STATIC_BROKER_CONFIG)))
        };
        definitions.iter().zip(self.config.groups.consumer_times_ms()).map(describe).collect()
    }

    /// The defaults of the topic configs, and what Kafka has a name for among the broker's own.
    fn broker_configs(&self, client: &Client) -> Vec<DescribeConfigsResourceResult> {
        const LONG: ConfigType = ConfigType::Long(0);
        let config = &self.config;
        let (host, port) = client.advertised(config);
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
