//! The settings that a topic of Apache Kafka 4.4.0 may have.

use super::value::Kind::{self, Boolean, GzipLevel, Int, Long, Ratio, Replicas, Word, Words};

/// A config of a topic or a group.
#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The value of a topic that was not given one, unless the broker has another.
    pub(crate) default: &'static str,
    /// The broker's setting that is the default of its topics.
    pub(crate) of_broker: Option<&'static str>,
    /// The broker's setting that it comes from if the broker was not started with that one, and the value there.
    pub(crate) inherited: Option<(&'static str, &'static str)>,
    pub(crate) about: &'static str,
}

const ANY: i32 = i32::MAX;
const DAY: &str = "86400000";
const WEEK: &str = "604800000";
const EVER: &str = "9223372036854775807";

/// All of them, by name.
pub(crate) const DEFINITIONS: &[Definition] = &[
    own("cleanup.policy", Words(&["compact", "delete"]), "delete", "log.cleanup.policy")
        .about("Whether old records are deleted, or of each key the last one is kept, or both."),
    own("compression.gzip.level", GzipLevel, "-1", "compression.gzip.level")
        .about("How hard gzip tries. This broker has one level."),
    own("compression.lz4.level", Int(1, 17), "9", "compression.lz4.level")
        .about("How hard LZ4 tries. This broker has one level."),
    own("compression.type", Word(COMPRESSIONS), "producer", "compression.type")
        .about("How records are compressed; producer leaves them as they come."),
    own("compression.zstd.level", Int(-131_072, 22), "3", "compression.zstd.level")
        .about("How hard Zstandard tries. This broker has one level."),
    own("delete.retention.ms", Long(0), DAY, "log.cleaner.delete.retention.ms")
        .about("How long compaction keeps a key without a value."),
    new("errors.deadletterqueue.group.enable", Boolean, "false")
        .about("Whether share groups may put records here that they cannot deliver."),
    own("file.delete.delay.ms", Long(0), "60000", "log.segment.delete.delay.ms")
        .about("How long files stay whose records are deleted. Here they go at once."),
    own("flush.messages", Long(1), EVER, "log.flush.interval.messages")
        .about("After how many records the disk is forced to write. Here it never is."),
    own("flush.ms", Long(0), EVER, "log.flush.interval.ms")
        .inherits(None)
        .about("After what time the disk is forced to write. Here it never is."),
    new("follower.replication.throttled.replicas", Replicas, "")
        .about("The followers that replicate slowly. One broker has none."),
    own("index.interval.bytes", Int(0, ANY), "4096", "log.index.interval.bytes")
        .about("How many bytes an entry of the offset index covers. Here it covers a batch."),
    new("leader.replication.throttled.replicas", Replicas, "")
        .about("The leaders that replicate slowly. One broker has no followers."),
    own("local.retention.bytes", Long(-2), "-2", "log.local.retention.bytes")
        .about("The bytes that stay here of a topic in tiered storage."),
    own("local.retention.ms", Long(-2), "-2", "log.local.retention.ms")
        .about("The time for which records of a topic in tiered storage stay here."),
    own("max.compaction.lag.ms", Long(1), EVER, "log.cleaner.max.compaction.lag.ms")
        .about("The age at which records are compacted however few there are."),
    own(
        "max.decompressed.message.bytes",
        Int(1, 2_147_483_639),
        "2147483639",
        "max.decompressed.message.bytes",
    )
    .about("The most bytes of a record once it is not compressed any more."),
    own("max.message.bytes", Int(0, ANY), "1048588", "message.max.bytes")
        .about("The most bytes of a record batch, as it is stored."),
    own("message.timestamp.after.max.ms", Long(0), "3600000", "log.message.timestamp.after.max.ms")
        .about("How far a producer's timestamp may be ahead of the broker's time."),
    own("message.timestamp.before.max.ms", Long(0), EVER, "log.message.timestamp.before.max.ms")
        .about("How far a producer's timestamp may be behind the broker's time."),
    own("message.timestamp.type", Word(TIMESTAMPS), "CreateTime", "log.message.timestamp.type")
        .about("Whether records have the producer's time or that of their arrival."),
    own("min.cleanable.dirty.ratio", Ratio, "0.5", "log.cleaner.min.cleanable.ratio")
        .about("The share of a log that must be new for it to be compacted."),
    own("min.compaction.lag.ms", Long(0), "0", "log.cleaner.min.compaction.lag.ms")
        .about("The age that records reach before they are compacted."),
    own("min.insync.replicas", Int(1, ANY), "1", "min.insync.replicas")
        .about("How many replicas must have a record, but no more than there are."),
    own("preallocate", Boolean, "false", "log.preallocate")
        .about("Whether files have their full size from the start. Here they grow."),
    own("remote.copy.lag.bytes", Long(-1), "-1", "log.remote.copy.lag.bytes")
        .about("How many bytes are newer than what tiered storage gets."),
    own("remote.copy.lag.ms", Long(-1), "0", "log.remote.copy.lag.ms")
        .about("How old records are that tiered storage gets."),
    new("remote.log.copy.disable", Boolean, "false")
        .about("Whether tiered storage gets no more records."),
    new("remote.log.delete.on.disable", Boolean, "false")
        .about("Whether records in tiered storage are deleted when the topic leaves it."),
    new("remote.storage.enable", Boolean, "false")
        .about("Whether the topic is in tiered storage, which this broker does not have."),
    own("retention.bytes", Long(i64::MIN), "-1", "log.retention.bytes")
        .about("The bytes to keep of each partition; -1 keeps all."),
    own("retention.ms", Long(-1), WEEK, "log.retention.ms")
        .inherits(Some(("log.retention.hours", "168")))
        .about("The age at which records are deleted; -1 keeps them for ever."),
    own("segment.bytes", Int(1 << 20, ANY), "1073741824", "log.segment.bytes")
        .about("The bytes of a segment, the unit in which records are deleted and compacted."),
    own("segment.index.bytes", Int(4, ANY), "10485760", "log.index.size.max.bytes")
        .about("The most bytes of a segment's offset index. Here it is in memory."),
    own("segment.jitter.ms", Long(0), "0", "log.roll.jitter.ms")
        .inherits(None)
        .about("By how much the time of a segment varies. Here it does not."),
    own("segment.ms", Long(1), WEEK, "log.roll.ms")
        .inherits(None)
        .about("The time that the records of a segment span at most."),
    own("unclean.leader.election.enable", Boolean, "false", "unclean.leader.election.enable")
        .about("Whether a replica that lacks records may lead. One broker has none."),
];

const COMPRESSIONS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const TIMESTAMPS: &[&str] = &["CreateTime", "LogAppendTime"];

/// The setting of this name.
pub(crate) fn find(name: &str) -> Option<&'static Definition> {
    Definition::find(DEFINITIONS, name)
}

pub(super) const fn new(name: &'static str, kind: Kind, default: &'static str) -> Definition {
    Definition { name, kind, default, of_broker: None, inherited: None, about: "" }
}

/// One that the broker has too.
pub(super) const fn own(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    of_broker: &'static str,
) -> Definition {
    let inherited = Some((of_broker, default));
    Definition { of_broker: Some(of_broker), inherited, ..new(name, kind, default) }
}

impl Definition {
    /// The config of this name among definitions that are sorted by name.
    pub(crate) fn find(among: &'static [Self], name: &str) -> Option<&'static Self> {
        among.get(among.binary_search_by_key(&name, |definition| definition.name).ok()?)
    }

    pub(super) const fn inherits(self, inherited: Option<(&'static str, &'static str)>) -> Self {
        Self { inherited, ..self }
    }

    pub(super) const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }
}
