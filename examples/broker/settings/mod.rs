//! The settings of topics: what a topic was given, what is in force, and what that means to its logs.
//!
//! All settings of Apache Kafka's topics are known ([`definitions`]). Those that make a difference on one broker are obeyed:
//! by [`LogValidator`] when records come, and by [`LogConfig`] when they go. [`group`] has the configs of groups.

pub(crate) mod alter;
pub(crate) mod definitions;
pub(crate) mod group;
pub(crate) mod statics;
#[cfg(test)]
mod tests;
pub(crate) mod value;

use crate::args::Args;
use crate::log::{Compaction, LogConfig};
use definitions::{Definition, find};
use kafka_coordination::broker::LogValidator;
use kafka_coordination::metadata::{ClusterImage, ConfigResourceType};
use kafka_coordination::producer::{self, TimestampType};
use statics::Statics;
use std::collections::BTreeMap;
use std::sync::Arc;
use value::parts;

/// A topic's config overrides, by name.
pub(crate) type ConfigOverrides = BTreeMap<String, String>;

/// What the broker was started with, in place of Kafka's own defaults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Defaults {
    statics: Arc<Statics>,
    /// The image with the dynamic configs of brokers, and this broker's id.
    dynamic: Option<(ClusterImage, i32)>,
    /// Whether the retention time is Kafka's, as in a cluster. A single node keeps its records.
    expires_records: bool,
    retention_bytes: Option<usize>,
    segment_bytes: u64,
    heartbeat_ms: i32,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The topic was given it.
    Topic,
    /// The group was given it.
    Group,
    /// The cluster has it as a dynamic config of this broker, or of all brokers.
    DynamicBroker,
    DynamicDefault,
    /// The broker was started with it.
    Broker,
    Default,
}

/// The settings of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    given: ConfigOverrides,
    pub(crate) validator: LogValidator,
    pub(crate) log: LogConfig,
}

impl Defaults {
    pub(crate) fn of(args: &Args) -> Self {
        Self {
            statics: Arc::new(args.statics()),
            dynamic: None,
            expires_records: args.is_member(),
            retention_bytes: args.retention_bytes,
            segment_bytes: args.segment_bytes,
            heartbeat_ms: args.heartbeat_ms,
        }
    }

    /// These defaults, overridden by the dynamic configs that the image has for this broker.
    pub(crate) fn at(&self, image: &ClusterImage, broker_id: i32) -> Self {
        Self { dynamic: Some((image.clone(), broker_id)), ..self.clone() }
    }

    /// The value of a config that a topic or a group lacks, and its source.
    pub(crate) fn value(&self, definition: &Definition) -> (String, Source) {
        let first = self.overrides(definition).next();
        first.unwrap_or_else(|| (definition.default.to_owned(), Source::Default))
    }

    /// The broker's values that override Kafka's default, by precedence. The controller does not
    /// validate the dynamic ones, so those that are invalid are skipped.
    pub(crate) fn overrides(
        &self,
        definition: &Definition,
    ) -> impl Iterator<Item = (String, Source)> + use<> {
        let dynamic = |source| {
            let (image, id) = self.dynamic.as_ref()?;
            let resource =
                if source == Source::DynamicBroker { id.to_string() } else { String::new() };
            let value =
                image.config(ConfigResourceType::BROKER, &resource, definition.of_broker?)?;
            definition.kind.check(definition.name, value).ok()?;
            Some((definition.kind.canonical(value), source))
        };
        let own = self.configured(definition).or_else(|| match definition.name {
            "retention.bytes" => self.retention_bytes.map(|bytes| bytes.to_string()),
            "retention.ms" if !self.expires_records => Some("-1".to_owned()),
            "segment.bytes" => Some(self.segment_bytes.to_string()),
            group::HEARTBEAT_INTERVAL if self.heartbeat_ms != group::DEFAULT_HEARTBEAT_MS => {
                Some(self.heartbeat_ms.to_string())
            }
            _ => None,
        });
        let own = own.map(|value| (value, Source::Broker));
        [dynamic(Source::DynamicBroker), dynamic(Source::DynamicDefault), own].into_iter().flatten()
    }

    /// The static config that is the default of this one, if it is set.
    fn configured(&self, definition: &Definition) -> Option<String> {
        self.statics.default_of(definition.of_broker?)
    }

    /// The value in force for a topic or a group, and where it is from: `source` if it was given.
    pub(crate) fn resolve(
        &self,
        given: &ConfigOverrides,
        source: Source,
        definition: &Definition,
    ) -> (String, Source) {
        match given.get(definition.name) {
            Some(value) => (definition.kind.canonical(value), source),
            None => self.value(definition),
        }
    }
}

/// The dynamic configs of a topic, a group or a broker.
pub(crate) fn given_in(
    image: &ClusterImage,
    kind: ConfigResourceType,
    name: &str,
) -> ConfigOverrides {
    image.configs(kind, name).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// What a topic of this name is given that the broker makes for itself.
pub(crate) fn of_internal(name: &str) -> ConfigOverrides {
    let given: &[(&str, &str)] = match name {
        "__consumer_offsets" => &[("cleanup.policy", "compact"), ("compression.type", "producer")],
        "__transaction_state" => &[
            ("cleanup.policy", "compact"),
            ("compression.type", "uncompressed"),
            ("min.insync.replicas", "1"),
            ("unclean.leader.election.enable", "false"),
        ],
        _ => &[],
    };
    given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl Settings {
    /// The settings of a topic that was given these; in Kafka's words why it cannot have them.
    pub(crate) fn new(defaults: &Defaults, given: ConfigOverrides) -> Result<Self, String> {
        for (name, value) in &given {
            let definition =
                find(name).ok_or_else(|| format!("Unknown topic config name: {name}"))?;
            definition.kind.check(name, value)?;
        }
        let values = Values { defaults, given: &given };
        let (least, most) =
            (values.number("min.compaction.lag.ms"), values.number("max.compaction.lag.ms"));
        if least > most {
            return Err(format!(
                "conflict topic config setting min.compaction.lag.ms ({least}) > \
                 max.compaction.lag.ms ({most})"
            ));
        }
        if values.is_on("remote.storage.enable") {
            return Err("Tiered Storage functionality is disabled in the broker. \
                        Topic cannot be configured with remote log storage."
                .to_owned());
        }
        Ok(Self::restore(defaults, given))
    }

    /// The settings of a topic of the data directory. They are not validated again: an earlier
    /// release accepted values that this one refuses.
    pub(crate) fn restore(defaults: &Defaults, given: ConfigOverrides) -> Self {
        let values = Values { defaults, given: &given };
        let (validator, log) = (values.validator(), values.log());
        Self { given, validator, log }
    }

    /// What the topic was given.
    pub(crate) fn given(&self) -> &ConfigOverrides {
        &self.given
    }

    /// The value in force, and where it is from.
    pub(crate) fn value(&self, defaults: &Defaults, definition: &Definition) -> (String, Source) {
        defaults.resolve(&self.given, Source::Topic, definition)
    }
}

/// Values that were checked.
struct Values<'a> {
    defaults: &'a Defaults,
    given: &'a ConfigOverrides,
}

impl Values<'_> {
    fn text(&self, name: &str) -> String {
        let given = self.given.get(name).map(|value| value.trim().to_owned());
        given.or_else(|| Some(self.defaults.value(find(name)?).0)).unwrap_or_default()
    }

    fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or(0)
    }

    fn is_on(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }

    fn validator(&self) -> LogValidator {
        let size = |name| usize::try_from(self.number(name)).unwrap_or(0);
        let mut validator = LogValidator::default();
        validator.max_message_bytes = size("max.message.bytes");
        validator.max_decompressed_message_bytes = size("max.decompressed.message.bytes");
        validator.is_compacted = self.has_policy("compact");
        if self.text("message.timestamp.type") == "LogAppendTime" {
            validator.timestamp_type = TimestampType::LogAppendTime;
        }
        validator.timestamp_before_max_ms = self.number("message.timestamp.before.max.ms");
        validator.timestamp_after_max_ms = self.number("message.timestamp.after.max.ms");
        validator.compression = match self.text("compression.type").as_str() {
            "uncompressed" => Some(producer::Compression::None),
            "gzip" => Some(producer::Compression::Gzip),
            "snappy" => Some(producer::Compression::Snappy),
            "lz4" => Some(producer::Compression::Lz4),
            "zstd" => Some(producer::Compression::Zstd),
            _ => None,
        };
        validator
    }

    fn log(&self) -> LogConfig {
        let deletes = self.has_policy("delete");
        let segment_bytes = self.number("segment.bytes").unsigned_abs();
        let compaction = self.has_policy("compact").then(|| Compaction {
            min_dirty_ratio: self.text("min.cleanable.dirty.ratio").parse().unwrap_or(0.5),
            min_lag_ms: self.number("min.compaction.lag.ms"),
            max_lag_ms: self.number("max.compaction.lag.ms"),
            delete_retention_ms: self.number("delete.retention.ms"),
        });
        let segment_ms = self.number("segment.ms");
        LogConfig {
            retention_bytes: self.retention_bytes(segment_bytes).filter(|_| deletes),
            retention_ms: Some(self.number("retention.ms")).filter(|ms| deletes && *ms >= 0),
            may_delete: deletes || compaction.is_none(),
            segment_bytes,
            // The last segment is not compacted, so none may be the last one for longer than records may wait.
            segment_ms: compaction.map_or(segment_ms, |it| segment_ms.min(it.max_lag_ms)),
            compaction,
        }
    }

    /// The broker's own limit holds to the batch. As in Kafka, that of a topic is a least: what is over it stays until it
    /// fills a segment.
    fn retention_bytes(&self, segment_bytes: u64) -> Option<usize> {
        let is_option = |it: &Definition| {
            self.defaults.value(it).1 == Source::Broker && self.defaults.configured(it).is_none()
        };
        if !self.given.contains_key("retention.bytes")
            && find("retention.bytes").is_some_and(is_option)
        {
            return self.defaults.retention_bytes;
        }
        let least = u64::try_from(self.number("retention.bytes")).ok()?;
        Some(usize::try_from(least.saturating_add(segment_bytes)).unwrap_or(usize::MAX))
    }

    fn has_policy(&self, policy: &str) -> bool {
        parts(&self.text("cleanup.policy")).any(|part| part == policy)
    }
}
