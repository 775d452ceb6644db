//! The definitions of the configs of topics and of client metrics.

use kafka_coordination::log::ConfigType::{Int, ListOf};
use kafka_coordination::log::{ConfigDefinition, TopicConfig};

pub(crate) const DEFINITIONS: &[ConfigDefinition] = TopicConfig::DEFINITIONS;

/// The topic configs that are internal in Kafka. They have no effect.
pub(crate) const INTERNAL_DEFINITIONS: &[ConfigDefinition] =
    &[ConfigDefinition::new("internal.segment.bytes", Int(i32::MIN, i32::MAX), "")];

/// The configs of a subscription to client metrics (KIP-714), which only Kafka's brokers act on.
pub(crate) const CLIENT_METRICS_DEFINITIONS: &[ConfigDefinition] = &[
    ConfigDefinition::new("interval.ms", Int(100, 3_600_000), "300000")
        .with_documentation("How often clients push."),
    ConfigDefinition::new("match", ListOf(&[]), "")
        .with_documentation("The patterns that select the clients."),
    ConfigDefinition::new("metrics", ListOf(&[]), "")
        .with_documentation("The prefixes of the names of the metrics."),
];

/// Finds a config by name.
pub(crate) fn find<'a>(
    definitions: &'a [ConfigDefinition],
    name: &str,
) -> Option<&'a ConfigDefinition> {
    definitions.iter().find(|definition| definition.name == name)
}
