//! The definitions of the topic configs of Apache Kafka 4.4.0.

use super::value::Kind::{self, Boolean, GzipLevel, Int, ListOf, Long, OneOf, Ratio, Replicas};

/// The definition of a topic or group config. Kafka: `ConfigDef.ConfigKey`.
#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The default value. It applies unless the topic, the group or the broker overrides it.
    pub(crate) default: &'static str,
    /// The broker config that supplies the default value.
    pub(crate) broker_synonym: Option<&'static str>,
    /// The name and value of the `DEFAULT_CONFIG` synonym in `DescribeConfigs`, if there is one.
    pub(crate) default_synonym: Option<(&'static str, &'static str)>,
    pub(crate) documentation: &'static str,
}

const INT_MAX: i32 = i32::MAX;
const DAY: &str = "86400000";
const WEEK: &str = "604800000";
const LONG_MAX: &str = "9223372036854775807";

/// All topic configs, sorted by name.
pub(crate) const DEFINITIONS: &[Definition] = &[
    with_synonym("cleanup.policy", ListOf(&["compact", "delete"]), "delete", "log.cleanup.policy")
        .documentation(
            "Whether old records are deleted, or of each key the last one is kept, or both.",
        ),
    with_synonym("compression.gzip.level", GzipLevel, "-1", "compression.gzip.level")
        .documentation("How hard gzip tries. This broker has one level."),
    with_synonym("compression.lz4.level", Int(1, 17), "9", "compression.lz4.level")
        .documentation("How hard LZ4 tries. This broker has one level."),
    with_synonym("compression.type", OneOf(COMPRESSIONS), "producer", "compression.type")
        .documentation("How records are compressed; producer leaves them as they come."),
    with_synonym("compression.zstd.level", Int(-131_072, 22), "3", "compression.zstd.level")
        .documentation("How hard Zstandard tries. This broker has one level."),
    with_synonym("delete.retention.ms", Long(0), DAY, "log.cleaner.delete.retention.ms")
        .documentation("How long compaction keeps a key without a value."),
    new("errors.deadletterqueue.group.enable", Boolean, "false")
        .documentation("Whether share groups may put records here that they cannot deliver."),
    with_synonym("file.delete.delay.ms", Long(0), "60000", "log.segment.delete.delay.ms")
        .documentation("How long files stay whose records are deleted. Here they go at once."),
    with_synonym("flush.messages", Long(1), LONG_MAX, "log.flush.interval.messages")
        .documentation("After how many records the disk is forced to write. Here it never is."),
    with_synonym("flush.ms", Long(0), LONG_MAX, "log.flush.interval.ms")
        .with_default_synonym(None)
        .documentation("After what time the disk is forced to write. Here it never is."),
    new("follower.replication.throttled.replicas", Replicas, "")
        .documentation("The followers that replicate slowly. One broker has none."),
    with_synonym("index.interval.bytes", Int(0, INT_MAX), "4096", "log.index.interval.bytes")
        .documentation(
            "How many bytes an entry of the offset index covers. Here it covers a batch.",
        ),
    new("leader.replication.throttled.replicas", Replicas, "")
        .documentation("The leaders that replicate slowly. One broker has no followers."),
    with_synonym("local.retention.bytes", Long(-2), "-2", "log.local.retention.bytes")
        .documentation("The bytes that stay here of a topic in tiered storage."),
    with_synonym("local.retention.ms", Long(-2), "-2", "log.local.retention.ms")
        .documentation("The time for which records of a topic in tiered storage stay here."),
    with_synonym("max.compaction.lag.ms", Long(1), LONG_MAX, "log.cleaner.max.compaction.lag.ms")
        .documentation("The age at which records are compacted however few there are."),
    with_synonym(
        "max.decompressed.message.bytes",
        Int(1, 2_147_483_639),
        "2147483639",
        "max.decompressed.message.bytes",
    )
    .documentation("The most bytes of a record once it is not compressed any more."),
    with_synonym("max.message.bytes", Int(0, INT_MAX), "1048588", "message.max.bytes")
        .documentation("The most bytes of a record batch, as it is stored."),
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
        OneOf(TIMESTAMPS),
        "CreateTime",
        "log.message.timestamp.type",
    )
    .documentation("Whether records have the producer's time or that of their arrival."),
    with_synonym("min.cleanable.dirty.ratio", Ratio, "0.5", "log.cleaner.min.cleanable.ratio")
        .documentation("The share of a log that must be new for it to be compacted."),
    with_synonym("min.compaction.lag.ms", Long(0), "0", "log.cleaner.min.compaction.lag.ms")
        .documentation("The age that records reach before they are compacted."),
    with_synonym("min.insync.replicas", Int(1, INT_MAX), "1", "min.insync.replicas")
        .documentation("How many replicas must have a record, but no more than there are."),
    with_synonym("preallocate", Boolean, "false", "log.preallocate")
        .documentation("Whether files have their full size from the start. Here they grow."),
    with_synonym("remote.copy.lag.bytes", Long(-1), "-1", "log.remote.copy.lag.bytes")
        .documentation("How many bytes are newer than what tiered storage gets."),
    with_synonym("remote.copy.lag.ms", Long(-1), "0", "log.remote.copy.lag.ms")
        .documentation("How old records are that tiered storage gets."),
    new("remote.log.copy.disable", Boolean, "false")
        .documentation("Whether tiered storage gets no more records."),
    new("remote.log.delete.on.disable", Boolean, "false")
        .documentation("Whether records in tiered storage are deleted when the topic leaves it."),
    new("remote.storage.enable", Boolean, "false")
        .documentation("Whether the topic is in tiered storage, which this broker does not have."),
    with_synonym("retention.bytes", Long(i64::MIN), "-1", "log.retention.bytes")
        .documentation("The bytes to keep of each partition; -1 keeps all."),
    with_synonym("retention.ms", Long(-1), WEEK, "log.retention.ms")
        .with_default_synonym(Some(("log.retention.hours", "168")))
        .documentation("The age at which records are deleted; -1 keeps them for ever."),
    with_synonym("segment.bytes", Int(1 << 20, INT_MAX), "1073741824", "log.segment.bytes")
        .documentation(
            "The bytes of a segment, the unit in which records are deleted and compacted.",
        ),
    with_synonym("segment.index.bytes", Int(4, INT_MAX), "10485760", "log.index.size.max.bytes")
        .documentation("The most bytes of a segment's offset index. Here it is in memory."),
    with_synonym("segment.jitter.ms", Long(0), "0", "log.roll.jitter.ms")
        .with_default_synonym(None)
        .documentation("By how much the time of a segment varies. Here it does not."),
    with_synonym("segment.ms", Long(1), WEEK, "log.roll.ms")
        .with_default_synonym(None)
        .documentation("The time that the records of a segment span at most."),
    with_synonym(
        "unclean.leader.election.enable",
        Boolean,
        "false",
        "unclean.leader.election.enable",
    )
    .documentation("Whether a replica that lacks records may lead. One broker has none."),
];

const COMPRESSIONS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const TIMESTAMPS: &[&str] = &["CreateTime", "LogAppendTime"];

/// Finds a topic config by name.
pub(crate) fn find(name: &str) -> Option<&'static Definition> {
    Definition::find(DEFINITIONS, name)
}

pub(super) const fn new(name: &'static str, kind: Kind, default: &'static str) -> Definition {
    Definition {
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
    kind: Kind,
    default: &'static str,
    broker_synonym: &'static str,
) -> Definition {
    let default_synonym = Some((broker_synonym, default));
    Definition { broker_synonym: Some(broker_synonym), default_synonym, ..new(name, kind, default) }
}

impl Definition {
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
