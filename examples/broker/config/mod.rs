//! Topic configs: their overrides, their effective values, and the log config derived from them.
//!
//! [`definitions`] lists all topic configs of Apache Kafka. The configs that this broker supports
//! are enforced by [`LogValidator`] on append, and by [`LogConfig`] in retention and compaction.
//! [`group`] has the group configs, and [`static_config`] and [`dynamic_broker`] those of the broker.

pub(crate) mod alter;
pub(crate) mod definitions;
pub(crate) mod dynamic_broker;
pub(crate) mod group;
pub(crate) mod resource;
pub(crate) mod static_config;
#[cfg(test)]
mod tests;
pub(crate) mod value;

use crate::args::Args;
use crate::log::{CompactionConfig, LogConfig};
use definitions::{ConfigDefinition, find};
use kafka_coordination::broker::LogValidator;
use kafka_coordination::metadata::{ClusterImage, ConfigResourceType};
use kafka_coordination::producer::{self, TimestampType};
use static_config::{SUPPORTED_TOPIC_CONFIGS, StaticConfig};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use value::list_items;

/// A topic's config overrides, by name.
pub(crate) type ConfigOverrides = BTreeMap<String, String>;

/// The broker-level values that replace Kafka's defaults for topics and groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerDefaults {
    static_config: Arc<StaticConfig>,
    /// The broker configs that command-line options amount to.
    option_configs: Arc<[(&'static str, String)]>,
    /// The name of the broker's only log directory.
    pub(crate) log_dir: Arc<str>,
    /// The metadata image with the dynamic broker configs, and this broker's id.
    dynamic_configs: Option<(ClusterImage, i32)>,
    /// Whether Kafka's default `retention.ms` applies, as in a cluster. A single node defaults to
    /// -1.
    uses_default_retention: bool,
    retention_bytes: Option<usize>,
    segment_bytes: u64,
    heartbeat_ms: i32,
}

/// Where a config value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigSource {
    /// A topic-level override.
    Topic,
    /// A group-level override.
    Group,
    /// A config of a subscription to client metrics.
    ClientMetrics,
    /// A dynamic config of this broker. `DynamicDefault` is the cluster-wide dynamic default.
    DynamicBroker,
    DynamicDefault,
    /// A static config or a command-line option of the broker.
    StaticBroker,
    Default,
}

/// The configs of a topic.
#[derive(Clone, Debug)]
pub(crate) struct TopicConfig {
    overrides: ConfigOverrides,
    pub(crate) validator: LogValidator,
    pub(crate) log: LogConfig,
}

impl BrokerDefaults {
    pub(crate) fn of(args: &Args) -> Self {
        Self {
            static_config: Arc::new(args.static_config()),
            option_configs: args.option_configs().into(),
            log_dir: args.log_dir().into(),
            dynamic_configs: None,
            uses_default_retention: args.is_clustered(),
            retention_bytes: args.retention_bytes,
            segment_bytes: args.segment_bytes,
            heartbeat_ms: args.heartbeat_ms,
        }
    }

    /// Returns these defaults, overridden by the dynamic configs that the image has for this
    /// broker.
    pub(crate) fn with_dynamic_configs(&self, image: &ClusterImage, broker_id: i32) -> Self {
        Self { dynamic_configs: Some((image.clone(), broker_id)), ..self.clone() }
    }

    /// Whether `path` names the broker's log directory.
    pub(crate) fn is_log_dir(&self, path: &str) -> bool {
        Path::new(path) == Path::new(&*self.log_dir)
    }

    /// Whether the log directory is cordoned, so that the broker gets no new replicas (KIP-1066).
    pub(crate) fn is_cordoned(&self) -> bool {
        let (dirs, source) = self.value(&dynamic_broker::CORDONED_LOG_DIRS);
        source == ConfigSource::DynamicBroker
            && list_items(&dirs).any(|dir| dir == "*" || self.is_log_dir(dir))
    }

    /// The value and source of a config that a topic or a group does not override.
    pub(crate) fn value(&self, definition: &ConfigDefinition) -> (String, ConfigSource) {
        let first = self.overrides(definition).next();
        first.unwrap_or_else(|| (definition.default.to_owned(), ConfigSource::Default))
    }

    /// The broker's values that override Kafka's default, by precedence. The controller does not
    /// validate dynamic broker configs, so invalid values and static configs are skipped.
    pub(crate) fn overrides(
        &self,
        definition: &ConfigDefinition,
    ) -> impl Iterator<Item = (String, ConfigSource)> + use<> {
        let dynamic_value = |source| {
            let (image, id) = self.dynamic_configs.as_ref()?;
            let resource =
                if source == ConfigSource::DynamicBroker { id.to_string() } else { String::new() };
            let name = definition.broker_synonym?;
            let value = image.config(ConfigResourceType::BROKER, &resource, name)?;
            dynamic_broker::dynamic_type(name)?;
            definition.kind.check(definition.name, value).ok()?;
            Some((definition.kind.canonical(value), source))
        };
        let static_value =
            self.static_synonym_value(definition).or_else(|| match definition.name {
                "retention.bytes" => self.retention_bytes.map(|bytes| bytes.to_string()),
                "retention.ms" if !self.uses_default_retention => Some("-1".to_owned()),
                "segment.bytes" => Some(self.segment_bytes.to_string()),
                group::HEARTBEAT_INTERVAL if self.heartbeat_ms != group::DEFAULT_HEARTBEAT_MS => {
                    Some(self.heartbeat_ms.to_string())
                }
                name => {
                    let option = self.option_configs.iter().find(|(it, _)| *it == name);
                    option.map(|(_, value)| value).filter(|it| *it != definition.default).cloned()
                }
            });
        let static_value = static_value.map(|value| (value, ConfigSource::StaticBroker));
        [
            dynamic_value(ConfigSource::DynamicBroker),
            dynamic_value(ConfigSource::DynamicDefault),
            static_value,
        ]
        .into_iter()
        .flatten()
    }

    /// The static value of the config's broker synonym, if it is set.
    fn static_synonym_value(&self, definition: &ConfigDefinition) -> Option<String> {
        self.static_config.synonym_value(definition.broker_synonym?)
    }

    /// The effective value for a topic or a group, and its source. An override is reported with
    /// `source`.
    pub(crate) fn resolve(
        &self,
        overrides: &ConfigOverrides,
        source: ConfigSource,
        definition: &ConfigDefinition,
    ) -> (String, ConfigSource) {
        match overrides.get(definition.name) {
            Some(value) => (definition.kind.canonical(value), source),
            None => self.value(definition),
        }
    }
}

/// The dynamic configs of a topic, a group or a broker.
pub(crate) fn overrides_in(
    image: &ClusterImage,
    kind: ConfigResourceType,
    name: &str,
) -> ConfigOverrides {
    image.configs(kind, name).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The config overrides with which the broker creates an internal topic.
pub(crate) fn internal_topic_overrides(name: &str) -> ConfigOverrides {
    let overrides: &[(&str, &str)] = match name {
        "__consumer_offsets" => &[("cleanup.policy", "compact"), ("compression.type", "producer")],
        "__transaction_state" => &[
            ("cleanup.policy", "compact"),
            ("compression.type", "uncompressed"),
            ("min.insync.replicas", "1"),
            ("unclean.leader.election.enable", "false"),
        ],
        _ => &[],
    };
    overrides.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl TopicConfig {
    /// Validates a topic's overrides. The error is Kafka's message.
    pub(crate) fn new(
        defaults: &BrokerDefaults,
        overrides: ConfigOverrides,
    ) -> Result<Self, String> {
        for (name, value) in &overrides {
            let definition =
                find(name).ok_or_else(|| format!("Unknown topic config name: {name}"))?;
            definition.kind.check(name, value)?;
        }
        let values = EffectiveValues { defaults, overrides: &overrides };
        let (min, max) =
            (values.long("min.compaction.lag.ms"), values.long("max.compaction.lag.ms"));
        if min > max {
            return Err(format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > \
                 max.compaction.lag.ms ({max})"
            ));
        }
        if values.boolean("remote.storage.enable") {
            return Err("Tiered Storage functionality is disabled in the broker. \
                        Topic cannot be configured with remote log storage."
                .to_owned());
        }
        Ok(Self::restore(defaults, overrides))
    }

    /// Builds the config from stored overrides. They are not re-validated: an earlier release
    /// accepted values that this release rejects.
    pub(crate) fn restore(defaults: &BrokerDefaults, overrides: ConfigOverrides) -> Self {
        let values = EffectiveValues { defaults, overrides: &overrides };
        let (validator, log) = (values.validator(), values.log_config());
        Self { overrides, validator, log }
    }

    /// The configs that were set on the topic.
    pub(crate) fn overrides(&self) -> &ConfigOverrides {
        &self.overrides
    }

    /// The overrides that differ from Kafka's default, and have no effect on this broker.
    pub(crate) fn ignored(&self) -> impl Iterator<Item = &str> {
        let ignored = self.overrides.iter().filter(|(name, value)| {
            let is_default = find(name).is_some_and(|it| it.kind.canonical(value) == it.default);
            // The controller applies this config.
            let is_applied = *name == "unclean.leader.election.enable";
            !(is_default || is_applied || SUPPORTED_TOPIC_CONFIGS.contains(&name.as_str()))
        });
        ignored.map(|(name, _)| name.as_str())
    }

    /// The effective value, and its source.
    pub(crate) fn value(
        &self,
        defaults: &BrokerDefaults,
        definition: &ConfigDefinition,
    ) -> (String, ConfigSource) {
        defaults.resolve(&self.overrides, ConfigSource::Topic, definition)
    }
}

/// Typed access to the effective values of validated configs.
struct EffectiveValues<'a> {
    defaults: &'a BrokerDefaults,
    overrides: &'a ConfigOverrides,
}

impl EffectiveValues<'_> {
    fn string(&self, name: &str) -> String {
        let value = self.overrides.get(name).map(|value| value.trim().to_owned());
        value.or_else(|| Some(self.defaults.value(find(name)?).0)).unwrap_or_default()
    }

    fn long(&self, name: &str) -> i64 {
        self.string(name).parse().unwrap_or(0)
    }

    fn boolean(&self, name: &str) -> bool {
        self.string(name).eq_ignore_ascii_case("true")
    }

    fn validator(&self) -> LogValidator {
        let size = |name| usize::try_from(self.long(name)).unwrap_or(0);
        let mut validator = LogValidator::default();
        validator.max_message_bytes = size("max.message.bytes");
        validator.max_decompressed_message_bytes = size("max.decompressed.message.bytes");
        validator.is_compacted = self.has_policy("compact");
        if self.string("message.timestamp.type") == "LogAppendTime" {
            validator.timestamp_type = TimestampType::LogAppendTime;
        }
        validator.timestamp_before_max_ms = self.long("message.timestamp.before.max.ms");
        validator.timestamp_after_max_ms = self.long("message.timestamp.after.max.ms");
        validator.compression = match self.string("compression.type").as_str() {
            "uncompressed" => Some(producer::Compression::None),
            "gzip" => Some(producer::Compression::Gzip),
            "snappy" => Some(producer::Compression::Snappy),
            "lz4" => Some(producer::Compression::Lz4),
            "zstd" => Some(producer::Compression::Zstd),
            _ => None,
        };
        validator
    }

    fn log_config(&self) -> LogConfig {
        let deletes = self.has_policy("delete");
        let segment_bytes = self.long("segment.bytes").unsigned_abs();
        let compaction = self.has_policy("compact").then(|| CompactionConfig {
            min_dirty_ratio: self.string("min.cleanable.dirty.ratio").parse().unwrap_or(0.5),
            min_lag_ms: self.long("min.compaction.lag.ms"),
            max_lag_ms: self.long("max.compaction.lag.ms"),
            delete_retention_ms: self.long("delete.retention.ms"),
        });
        let segment_ms = self.long("segment.ms");
        LogConfig {
            retention_bytes: self.retention_bytes(segment_bytes).filter(|_| deletes),
            retention_ms: Some(self.long("retention.ms")).filter(|ms| deletes && *ms >= 0),
            may_delete_records: deletes || compaction.is_none(),
            segment_bytes,
            // The active segment is not compacted, so it rolls within `max.compaction.lag.ms`.
            segment_ms: compaction.map_or(segment_ms, |it| segment_ms.min(it.max_lag_ms)),
            compaction,
        }
    }

    /// The size limit of the log. `--retention-bytes` is enforced batch by batch. As in Kafka, a
    /// topic's `retention.bytes` is the minimum to retain: the log may exceed it by one segment.
    fn retention_bytes(&self, segment_bytes: u64) -> Option<usize> {
        let is_from_command_line = |it: &ConfigDefinition| {
            self.defaults.value(it).1 == ConfigSource::StaticBroker
                && self.defaults.static_synonym_value(it).is_none()
        };
        if !self.overrides.contains_key("retention.bytes")
            && find("retention.bytes").is_some_and(is_from_command_line)
        {
            return self.defaults.retention_bytes;
        }
        let min = u64::try_from(self.long("retention.bytes")).ok()?;
        Some(usize::try_from(min.saturating_add(segment_bytes)).unwrap_or(usize::MAX))
    }

    fn has_policy(&self, policy: &str) -> bool {
        list_items(&self.string("cleanup.policy")).any(|part| part == policy)
    }
}
