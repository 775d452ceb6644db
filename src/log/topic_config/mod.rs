//! The configs of a topic: their definitions, their validation and their effective values.

mod definitions;
mod value;

use alloc::string::String;
use alloc::vec::Vec;

use super::LogConfig;
use crate::sort::SortedMap;

pub use definitions::ConfigDefinition;
pub use value::{ConfigError, ConfigType};

/// The effective values of all configs of a topic. Kafka: `LogConfig`.
///
/// A value is the topic's override, or else the broker's default, or else Kafka's.
/// [`log_config`](Self::log_config) has those for rolling, retention and the cleaner, and
/// `LogValidator::from` those for produced batches.
///
/// ```
/// use kafka_coordination::broker::LogValidator;
/// use kafka_coordination::log::{ConfigDefinition, ConfigError, TopicConfig};
///
/// // The broker's `server.properties`.
/// let properties = |name: &str| (name == "log.retention.hours").then_some("2");
/// let defaults = |definition: &ConfigDefinition| definition.broker_value(properties);
///
/// // `CreateTopics`.
/// let config = TopicConfig::new([("cleanup.policy", "compact, delete")], defaults)?;
/// assert_eq!(config.log_config().retention_ms, Some(7_200_000));
/// assert!(LogValidator::from(&config).is_compacted);
///
/// let error = TopicConfig::new([("retention.ms", "soon")], defaults).unwrap_err();
/// assert!(error.to_string().ends_with("retention.ms: Not a number of type LONG"));
///
/// // `DescribeConfigs`.
/// let first = &TopicConfig::DEFINITIONS[0];
/// assert_eq!((first.name, first.kind.id()), ("cleanup.policy", 7));
/// assert_eq!(config.get(first.name), Some("compact,delete"));
/// # Ok::<(), ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// The canonical value for each of the definitions.
    values: Vec<String>,
}

impl TopicConfig {
    /// The topic configs of Apache Kafka 4.4.0, sorted by name.
    pub const DEFINITIONS: &'static [ConfigDefinition] = definitions::DEFINITIONS;

    /// The only internal config. Kafka describes it only for a topic that sets it.
    pub(crate) const INTERNAL_SEGMENT_BYTES: ConfigDefinition =
        ConfigDefinition::new("internal.segment.bytes", ConfigType::Int(i32::MIN, i32::MAX), "");

    /// Validates the overrides of a request that creates or alters a topic, as a broker without
    /// tiered storage does. `broker_default` returns the value for a config that the topic does not
    /// override, or `None` for Kafka's. O(definitions + overrides).
    ///
    /// Deviation: `internal.segment.bytes`, which is for Kafka's own tests, is accepted and has no
    /// effect.
    ///
    /// # Errors
    /// The first unknown name, or else the first invalid value, or else a conflict of values.
    pub fn new<'a>(
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
        broker_default: impl FnMut(&ConfigDefinition) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let overrides = SortedMap::from_iter(overrides);
        let internal = &Self::INTERNAL_SEGMENT_BYTES;
        let is_unknown = |name: &str| index_of(name).is_none() && name != internal.name;
        if let Some(&(name, _)) = overrides.entries().iter().find(|(name, _)| is_unknown(name)) {
            return Err(ConfigError::UnknownName { name: name.into() });
        }
        for ConfigDefinition { name, kind, .. } in Self::DEFINITIONS.iter().chain([internal]) {
            overrides.get(name).map_or(Ok(()), |value| kind.check(name, value))?;
        }
        let config = Self::restore(overrides.into_entries(), broker_default);
        let (min_ms, max_ms) =
            (config.long("min.compaction.lag.ms"), config.long("max.compaction.lag.ms"));
        if min_ms > max_ms {
            return Err(ConfigError::CompactionLag { min_ms, max_ms });
        }
        if config.get("remote.storage.enable") == Some("true") {
            return Err(ConfigError::TieredStorage);
        }
        Ok(config)
    }

    /// Like [`new`](Self::new), for overrides that are stored already, such as those of the
    /// metadata image. Another version may have accepted them, so nothing is rejected: a number
    /// applies even if it is out of range, and an unknown name or a malformed number is ignored.
    pub fn restore<'a>(
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
        mut broker_default: impl FnMut(&ConfigDefinition) -> Option<String>,
    ) -> Self {
        let overrides = SortedMap::from_iter(overrides);
        let value = |definition: &ConfigDefinition| {
            let parsed = |value: &str| definition.kind.parsed(value.trim());
            let value = overrides.get(definition.name).copied().and_then(parsed);
            value
                .or_else(|| parsed(&broker_default(definition)?))
                .unwrap_or_else(|| definition.default.into())
        };
        Self { values: Self::DEFINITIONS.iter().map(value).collect() }
    }

    /// The value of a config, as `DescribeConfigs` returns it; `None` for an unknown name.
    /// O(log definitions).
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(index_of(name)?).map(String::as_str)
    }

    /// The configs for rolling, indexes, retention and the cleaner. It parses a dozen values, so
    /// keep the result.
    pub fn log_config(&self) -> LogConfig {
        let int = |name| u32::try_from(self.long(name).max(0)).unwrap_or(u32::MAX);
        let ratio = self.get("min.cleanable.dirty.ratio").and_then(|it| it.parse().ok());
        LogConfig {
            delete: self.has_policy("delete"),
            compact: self.has_policy("compact"),
            segment_bytes: self.long("segment.bytes").max(0).unsigned_abs(),
            segment_ms: self.long("segment.ms"),
            segment_index_bytes: int("segment.index.bytes"),
            index_interval_bytes: int("index.interval.bytes"),
            retention_bytes: self.long("retention.bytes").try_into().ok(),
            retention_ms: Some(self.long("retention.ms")).filter(|ms| *ms >= 0),
            min_cleanable_dirty_ratio: ratio.unwrap_or_default(),
            min_compaction_lag_ms: self.long("min.compaction.lag.ms"),
            max_compaction_lag_ms: self.long("max.compaction.lag.ms"),
            delete_retention_ms: self.long("delete.retention.ms"),
        }
    }

    /// The value of a config whose type is an integer.
    pub(crate) fn long(&self, name: &str) -> i64 {
        let value = self.get(name).and_then(|it| it.parse().ok());
        debug_assert!(value.is_some(), "{name} is no integer config");
        value.unwrap_or_default()
    }

    pub(crate) fn has_policy(&self, policy: &str) -> bool {
        ConfigType::list_items(self.get("cleanup.policy").unwrap_or_default())
            .any(|it| it == policy)
    }
}

fn index_of(name: &str) -> Option<usize> {
    TopicConfig::DEFINITIONS.binary_search_by_key(&name, |definition| definition.name).ok()
}
