//! The definitions of the topic configs of Apache Kafka 4.4.0.

use super::value::ConfigType::{
    self, Boolean, GzipLevel, Int, ListOf, Long, OneOf, Ratio, Replicas,
};

/// The definition of a topic, group or broker config. Kafka: `ConfigDef.ConfigKey`.
#[derive(Debug)]
pub(crate) struct ConfigDefinition {
    pub(crate) name: &'static str,
    pub(crate) kind: ConfigType,
    /// The default value. It applies unless the topic, the group or the broker overrides it.
    pub(crate) default: &'static str,
    /// The broker config that supplies the default value.
    pub(crate) broker_synonym: Option<&'static str>,
    /// The name and value of the `DEFAULT_CONFIG` synonym in `DescribeConfigs`, if there is one.
    pub(crate) default_synonym: Option<(&'static str, &'static str)>,
    pub(crate) documentation: &'static str,
}

const INT_MAX: i32 = i32::MAX;
const DAY_MS: &str = "86400000";
const WEEK_MS: &str = "604800000";
const LONG_MAX: &str = "9223372036854775807";

/// All topic configs, sorted by name.
pub(crate) const DEFINITIONS: &[ConfigDefinition] = &[
    with_synonym("cleanup.policy", ListOf(&["compact", "delete"]), "delete", "log.cleanup.policy")
        .documentation(
            "Whether old segments are deleted, compacted to the latest record per key, or both.",
        ),
    with_synonym("compression.gzip.level", GzipLevel, "-1", "compression.gzip.level")
        .documentation("The gzip compression level. This broker uses a fixed level."),
    with_synonym("compression.lz4.level", Int(1, 17), "9", "compression.lz4.level")
        .documentation("The LZ4 compression level. This broker uses a fixed level."),
    with_synonym("compression.type", OneOf(COMPRESSION_TYPES), "producer", "compression.type")
        .documentation("The compression codec of the log; 'producer' keeps the producer's codec."),
    with_synonym("compression.zstd.level", Int(-131_072, 22), "3", "compression.zstd.level")
        .documentation("The Zstandard compression level. This broker uses a fixed level."),
    with_synonym("delete.retention.ms", Long(0), DAY_MS, "log.cleaner.delete.retention.ms")
        .documentation("How long compaction retains tombstones."),
    new("errors.deadletterqueue.group.enable", Boolean, "false")
        .documentation("Whether share groups may use this topic as a dead-letter queue."),
    with_synonym("file.delete.delay.ms", Long(0), "60000", "log.segment.delete.delay.ms")
        .documentation("The delay before a segment's files are deleted. This broker has no delay."),
    with_synonym("flush.messages", Long(1), LONG_MAX, "log.flush.interval.messages")
        .documentation("The number of records between fsyncs. This broker ignores it."),
    with_synonym("flush.ms", Long(0), LONG_MAX, "log.flush.interval.ms")
        .with_default_synonym(None)
        .documentation("The time between fsyncs. This broker ignores it."),
    new("follower.replication.throttled.replicas", Replicas, "")
        .documentation("The replicas to throttle on the follower side. This broker ignores it."),
    with_synonym("index.interval.bytes", Int(0, INT_MAX), "4096", "log.index.interval.bytes")
        .documentation("The bytes between offset index entries. This broker indexes every batch."),
    new("leader.replication.throttled.replicas", Replicas, "")
        .documentation("The replicas to throttle on the leader side. This broker ignores it."),
    with_synonym("local.retention.bytes", Long(-2), "-2", "log.local.retention.bytes")
        .documentation("With tiered storage, the bytes of each partition to retain locally."),
    with_synonym("local.retention.ms", Long(-2), "-2", "log.local.retention.ms")
        .documentation("With tiered storage, how long records are retained locally."),
    with_synonym("max.compaction.lag.ms", Long(1), LONG_MAX, "log.cleaner.max.compaction.lag.ms")
        .documentation("The age at which records are compacted regardless of the dirty ratio."),
    with_synonym(
        "max.decompressed.message.bytes",
        Int(1, 2_147_483_639),
        "2147483639",
        "max.decompressed.message.bytes",
    )
    .documentation("The maximum size of a record after decompression."),
    with_synonym("max.message.bytes", Int(0, INT_MAX), "1048588", "message.max.bytes")
        .documentation("The maximum size of a record batch, after compression."),
    with_synonym(
        "message.timestamp.after.max.ms",
        Long(0),
        "3600000",
        "log.message.timestamp.after.max.ms",
    )
    .documentation("How far a producer's timestamp may be ahead of the broker's time."),
    with_synonym(
        "message.timestamp.before.max.ms",
        Long(0),
        LONG_MAX,
        "log.message.timestamp.before.max.ms",
    )
    .documentation("How far a producer's timestamp may be behind the broker's time."),
    with_synonym(
        "message.timestamp.type",
        OneOf(TIMESTAMP_TYPES),
        "CreateTime",
        "log.message.timestamp.type",
    )
    .documentation("Whether a record's timestamp is its create time or the log append time."),
    with_synonym("min.cleanable.dirty.ratio", Ratio, "0.5", "log.cleaner.min.cleanable.ratio")
        .documentation("The minimum uncompacted fraction of a log at which it is compacted."),
    with_synonym("min.compaction.lag.ms", Long(0), "0", "log.cleaner.min.compaction.lag.ms")
        .documentation("The minimum age of a record before it is compacted."),
    with_synonym("min.insync.replicas", Int(1, INT_MAX), "1", "min.insync.replicas")
        .documentation("The minimum ISR size for acks=all, capped at the replication factor."),
    with_synonym("preallocate", Boolean, "false", "log.preallocate")
        .documentation("Whether segment files are preallocated. This broker ignores it."),
    with_synonym("remote.copy.lag.bytes", Long(-1), "-1", "log.remote.copy.lag.bytes")
        .documentation(
            "The bytes that must follow a segment before it is copied to tiered storage.",
        ),
    with_synonym("remote.copy.lag.ms", Long(-1), "0", "log.remote.copy.lag.ms")
        .documentation("The age at which a segment is copied to tiered storage."),
    new("remote.log.copy.disable", Boolean, "false")
        .documentation("Whether copying segments to tiered storage is disabled."),
    new("remote.log.delete.on.disable", Boolean, "false")
        .documentation("Whether remote segments are deleted when tiered storage is disabled."),
    new("remote.storage.enable", Boolean, "false").documentation(
        "Whether the topic uses tiered storage, which this broker does not support.",
    ),
    with_synonym("retention.bytes", Long(i64::MIN), "-1", "log.retention.bytes")
        .documentation("The bytes to retain per partition; -1 means no limit."),
    with_synonym("retention.ms", Long(-1), WEEK_MS, "log.retention.ms")
        .with_default_synonym(Some(("log.retention.hours", "168")))
        .documentation("The age at which records are deleted; -1 means no limit."),
    with_synonym("segment.bytes", Int(1 << 20, INT_MAX), "1073741824", "log.segment.bytes")
        .documentation("The size of a log segment, the unit of retention and compaction."),
    with_synonym("segment.index.bytes", Int(4, INT_MAX), "10485760", "log.index.size.max.bytes")
        .documentation("The maximum size of an offset index. This broker keeps indexes in memory."),
    with_synonym("segment.jitter.ms", Long(0), "0", "log.roll.jitter.ms")
        .with_default_synonym(None)
        .documentation("The maximum jitter subtracted from segment.ms. This broker ignores it."),
    with_synonym("segment.ms", Long(1), WEEK_MS, "log.roll.ms")
        .with_default_synonym(None)
        .documentation("The maximum time span of a segment, after which a new segment is rolled."),
    with_synonym(
        "unclean.leader.election.enable",
        Boolean,
        "false",
        "unclean.leader.election.enable",
    )
    .documentation("Whether a replica outside the ISR may be elected leader, risking data loss."),
];

/// The configs of a subscription to client metrics (KIP-714), which only Kafka's brokers act on.
pub(crate) const CLIENT_METRICS_DEFINITIONS: &[ConfigDefinition] = &[
    new("interval.ms", Int(100, 3_600_000), "300000").documentation("How often clients push."),
    new("match", ListOf(&[]), "").documentation("The patterns that select the clients."),
    new("metrics", ListOf(&[]), "").documentation("The prefixes of the names of the metrics."),
];

const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];

/// Finds a topic config by name.
pub(crate) fn find(name: &str) -> Option<&'static ConfigDefinition> {
    ConfigDefinition::find(DEFINITIONS, name)
}

pub(super) const fn new(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
) -> ConfigDefinition {
    ConfigDefinition {
        name,
        kind,
        default,
        broker_synonym: None,
        default_synonym: None,
        documentation: "",
    }
}

/// Defines a config whose default comes from a broker config.
pub(super) const fn with_synonym(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    broker_synonym: &'static str,
) -> ConfigDefinition {
    let default_synonym = Some((broker_synonym, default));
    ConfigDefinition {
        broker_synonym: Some(broker_synonym),
        default_synonym,
        ..new(name, kind, default)
    }
}

/// Defines a broker config, which is its own synonym. An empty default is no value.
pub(super) const fn broker_config(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
) -> ConfigDefinition {
    let definition = with_synonym(name, kind, default, name);
    if default.is_empty() { definition.with_default_synonym(None) } else { definition }
}

impl ConfigDefinition {
    /// Finds a config by name. `definitions` must be sorted by name.
    pub(crate) fn find(definitions: &'static [Self], name: &str) -> Option<&'static Self> {
        definitions.get(definitions.binary_search_by_key(&name, |definition| definition.name).ok()?)
    }

    pub(super) const fn with_default_synonym(
        self,
        default_synonym: Option<(&'static str, &'static str)>,
    ) -> Self {
        Self { default_synonym, ..self }
    }

    pub(super) const fn documentation(self, documentation: &'static str) -> Self {
        Self { documentation, ..self }
    }
}
