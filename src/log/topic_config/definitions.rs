//! The definitions of the topic configs of Apache Kafka 4.4.0.

use alloc::string::{String, ToString};

use super::value::ConfigType::{
    self, Boolean, GzipLevel, Int, ListOf, Long, OneOf, Ratio, Replicas,
};
use super::value::trim;

/// The definition of a config. Kafka: `ConfigDef.ConfigKey`.
///
/// [`TopicConfig::DEFINITIONS`](super::TopicConfig::DEFINITIONS) has those of topics. A host can
/// define the configs of its other resources in the same way, to validate and describe all alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigDefinition {
    /// The name, such as `retention.ms`.
    pub name: &'static str,
    /// The valid values.
    pub kind: ConfigType,
    /// The value that applies unless the resource or the broker overrides it.
    pub default: &'static str,
    /// The broker config that overrides the default, such as `log.retention.ms`.
    pub broker_synonym: Option<&'static str>,
    /// The name and the value of the synonym that `DescribeConfigs` lists with the source
    /// `DEFAULT_CONFIG`, such as `log.retention.hours` and 168.
    pub default_synonym: Option<(&'static str, &'static str)>,
    /// A sentence for `DescribeConfigs`. It is not Kafka's text.
    pub documentation: &'static str,
}

impl ConfigDefinition {
    /// Defines a config without synonyms or documentation.
    pub const fn new(name: &'static str, kind: ConfigType, default: &'static str) -> Self {
        Self { name, kind, default, broker_synonym: None, default_synonym: None, documentation: "" }
    }

    /// Sets the broker synonym, and makes it the default synonym too.
    #[must_use]
    pub const fn with_broker_synonym(self, name: &'static str) -> Self {
        Self { broker_synonym: Some(name), default_synonym: Some((name, self.default)), ..self }
    }

    /// Sets the default synonym.
    #[must_use]
    pub const fn with_default_synonym(self, synonym: Option<(&'static str, &'static str)>) -> Self {
        Self { default_synonym: synonym, ..self }
    }

    /// Sets the documentation.
    #[must_use]
    pub const fn with_documentation(self, documentation: &'static str) -> Self {
        Self { documentation, ..self }
    }

    /// The default that a broker's configs give this config, if they have one of its synonyms.
    /// `broker_config` looks up a name, and is called three times at most.
    ///
    /// Milliseconds take precedence over minutes, and minutes over hours. Any negative retention
    /// time of a broker means no limit.
    pub fn broker_value<'a>(
        &self,
        broker_config: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<String> {
        const HOUR_MS: i64 = 3_600_000;
        let synonym = self.broker_synonym?;
        let in_units = |name, unit_ms: i64| {
            Some(trim(broker_config(name)?).parse::<i64>().ok()?.saturating_mul(unit_ms))
        };
        let ms = match synonym {
            "log.retention.ms" => in_units(synonym, 1)
                .or_else(|| in_units("log.retention.minutes", 60_000))
                .or_else(|| in_units("log.retention.hours", HOUR_MS))
                .map(|ms| ms.max(-1)),
            "log.roll.ms" => in_units(synonym, 1).or_else(|| in_units("log.roll.hours", HOUR_MS)),
            "log.roll.jitter.ms" => {
                in_units(synonym, 1).or_else(|| in_units("log.roll.jitter.hours", HOUR_MS))
            }
            "log.flush.interval.ms" => {
                in_units(synonym, 1).or_else(|| in_units("log.flush.scheduler.interval.ms", 1))
            }
            _ => return broker_config(synonym).map(|value| self.kind.canonical(value)),
        };
        ms.map(|ms| ms.to_string())
    }
}

const fn new(name: &'static str, kind: ConfigType, default: &'static str) -> ConfigDefinition {
    ConfigDefinition::new(name, kind, default)
}

const INT_MAX: i32 = i32::MAX;
const DAY_MS: &str = "86400000";
const WEEK_MS: &str = "604800000";
const LONG_MAX: &str = "9223372036854775807";
const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];

pub(super) const DEFINITIONS: &[ConfigDefinition] = &[
    new("cleanup.policy", ListOf(&["compact", "delete"]), "delete")
        .with_broker_synonym("log.cleanup.policy")
        .with_documentation(
            "Whether old segments are deleted, compacted to the latest record per key, or both.",
        ),
    new("compression.gzip.level", GzipLevel, "-1")
        .with_broker_synonym("compression.gzip.level")
        .with_documentation("The gzip compression level."),
    new("compression.lz4.level", Int(1, 17), "9")
        .with_broker_synonym("compression.lz4.level")
        .with_documentation("The LZ4 compression level."),
    new("compression.type", OneOf(COMPRESSION_TYPES), "producer")
        .with_broker_synonym("compression.type")
        .with_documentation(
            "The compression codec of the log; 'producer' keeps the producer's codec.",
        ),
    new("compression.zstd.level", Int(-131_072, 22), "3")
        .with_broker_synonym("compression.zstd.level")
        .with_documentation("The Zstandard compression level."),
    new("delete.retention.ms", Long(0), DAY_MS)
        .with_broker_synonym("log.cleaner.delete.retention.ms")
        .with_documentation("How long compaction retains tombstones."),
    new("errors.deadletterqueue.group.enable", Boolean, "false")
        .with_documentation("Whether share groups may use this topic as a dead-letter queue."),
    new("file.delete.delay.ms", Long(0), "60000")
        .with_broker_synonym("log.segment.delete.delay.ms")
        .with_documentation("The delay before a segment's files are deleted."),
    new("flush.messages", Long(1), LONG_MAX)
        .with_broker_synonym("log.flush.interval.messages")
        .with_documentation("The number of records between fsyncs."),
    new("flush.ms", Long(0), LONG_MAX)
        .with_broker_synonym("log.flush.interval.ms")
        .with_default_synonym(None)
        .with_documentation("The time between fsyncs."),
    new("follower.replication.throttled.replicas", Replicas, "")
        .with_documentation("The replicas to throttle on the follower side."),
    new("index.interval.bytes", Int(0, INT_MAX), "4096")
        .with_broker_synonym("log.index.interval.bytes")
        .with_documentation("The bytes between offset index entries."),
    new("leader.replication.throttled.replicas", Replicas, "")
        .with_documentation("The replicas to throttle on the leader side."),
    new("local.retention.bytes", Long(-2), "-2")
        .with_broker_synonym("log.local.retention.bytes")
        .with_documentation("With tiered storage, the bytes of each partition to retain locally."),
    new("local.retention.ms", Long(-2), "-2")
        .with_broker_synonym("log.local.retention.ms")
        .with_documentation("With tiered storage, how long records are retained locally."),
    new("max.compaction.lag.ms", Long(1), LONG_MAX)
        .with_broker_synonym("log.cleaner.max.compaction.lag.ms")
        .with_documentation(
            "The age at which records are compacted regardless of the dirty ratio.",
        ),
    new("max.decompressed.message.bytes", Int(1, 2_147_483_639), "2147483639")
        .with_broker_synonym("max.decompressed.message.bytes")
        .with_documentation("The maximum size of a record after decompression."),
    new("max.message.bytes", Int(0, INT_MAX), "1048588")
        .with_broker_synonym("message.max.bytes")
        .with_documentation("The maximum size of a record batch, after compression."),
    new("message.timestamp.after.max.ms", Long(0), "3600000")
        .with_broker_synonym("log.message.timestamp.after.max.ms")
        .with_documentation("How far a producer's timestamp may be ahead of the broker's time."),
    new("message.timestamp.before.max.ms", Long(0), LONG_MAX)
        .with_broker_synonym("log.message.timestamp.before.max.ms")
        .with_documentation("How far a producer's timestamp may be behind the broker's time."),
    new("message.timestamp.type", OneOf(TIMESTAMP_TYPES), "CreateTime")
        .with_broker_synonym("log.message.timestamp.type")
        .with_documentation(
            "Whether a record's timestamp is its create time or the log append time.",
        ),
    new("min.cleanable.dirty.ratio", Ratio, "0.5")
        .with_broker_synonym("log.cleaner.min.cleanable.ratio")
        .with_documentation("The minimum uncompacted fraction of a log at which it is compacted."),
    new("min.compaction.lag.ms", Long(0), "0")
        .with_broker_synonym("log.cleaner.min.compaction.lag.ms")
        .with_documentation("The minimum age of a record before it is compacted."),
    new("min.insync.replicas", Int(1, INT_MAX), "1")
        .with_broker_synonym("min.insync.replicas")
        .with_documentation("The minimum ISR size for acks=all, capped at the replication factor."),
    new("preallocate", Boolean, "false")
        .with_broker_synonym("log.preallocate")
        .with_documentation("Whether segment files are preallocated."),
    new("remote.copy.lag.bytes", Long(-1), "-1")
        .with_broker_synonym("log.remote.copy.lag.bytes")
        .with_documentation(
            "The bytes that must follow a segment before it is copied to tiered storage.",
        ),
    new("remote.copy.lag.ms", Long(-1), "0")
        .with_broker_synonym("log.remote.copy.lag.ms")
        .with_documentation("The age at which a segment is copied to tiered storage."),
    new("remote.log.copy.disable", Boolean, "false")
        .with_documentation("Whether copying segments to tiered storage is disabled."),
    new("remote.log.delete.on.disable", Boolean, "false")
        .with_documentation("Whether remote segments are deleted when tiered storage is disabled."),
    new("remote.storage.enable", Boolean, "false")
        .with_documentation("Whether the topic uses tiered storage."),
    new("retention.bytes", Long(i64::MIN), "-1")
        .with_broker_synonym("log.retention.bytes")
        .with_documentation("The bytes to retain per partition; -1 means no limit."),
    new("retention.ms", Long(-1), WEEK_MS)
        .with_broker_synonym("log.retention.ms")
        .with_default_synonym(Some(("log.retention.hours", "168")))
        .with_documentation("The age at which records are deleted; -1 means no limit."),
    new("segment.bytes", Int(1 << 20, INT_MAX), "1073741824")
        .with_broker_synonym("log.segment.bytes")
        .with_documentation("The size of a log segment, the unit of retention and compaction."),
    new("segment.index.bytes", Int(4, INT_MAX), "10485760")
        .with_broker_synonym("log.index.size.max.bytes")
        .with_documentation("The maximum size of each index of a segment."),
    new("segment.jitter.ms", Long(0), "0")
        .with_broker_synonym("log.roll.jitter.ms")
        .with_default_synonym(None)
        .with_documentation("The maximum jitter subtracted from segment.ms."),
    new("segment.ms", Long(1), WEEK_MS)
        .with_broker_synonym("log.roll.ms")
        .with_default_synonym(None)
        .with_documentation(
            "The maximum time span of a segment, after which a new segment is rolled.",
        ),
    new("unclean.leader.election.enable", Boolean, "false")
        .with_broker_synonym("unclean.leader.election.enable")
        .with_documentation(
            "Whether a replica outside the ISR may be elected leader, risking data loss.",
        ),
];
