//! The settings of topics: what a topic was given, what is in force, and what that means to its logs.
//!
//! All settings of Apache Kafka's topics are known ([`definitions`]). Those that make a difference on one broker are obeyed:
//! by [`Intake`] when records come, and by [`Rules`] when they go. [`group`] has the configs of groups.

pub(crate) mod alter;
pub(crate) mod definitions;
pub(crate) mod group;
#[cfg(test)]
mod tests;
pub(crate) mod value;

use crate::args::Args;
use crate::intake::Intake;
use crate::log::{Compaction, Rules};
use crate::memory::Limits;
use definitions::{Definition, find};
use kafka_coordination::producer::{self, TimestampType};
use std::collections::BTreeMap;
use value::parts;

/// What a topic was given, by name.
pub(crate) type Given = BTreeMap<String, String>;

/// What the broker was started with, in place of Kafka's own defaults.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Defaults {
    retention_bytes: Option<usize>,
    segment_bytes: u64,
    heartbeat_ms: i32,
    codec_bytes: usize,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The topic was given it.
    Topic,
    /// The group was given it.
    Group,
    /// The broker was started with it.
    Broker,
    Default,
}

/// The settings of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    given: Given,
    pub(crate) intake: Intake,
    pub(crate) rules: Rules,
}

impl Defaults {
    pub(crate) fn of(args: &Args) -> Self {
        Self {
            retention_bytes: args.retention_bytes,
            segment_bytes: args.segment_bytes,
            heartbeat_ms: args.heartbeat_ms,
            codec_bytes: Limits::of(args).codec,
        }
    }

    /// The value of a setting that a topic was not given, and where it is from.
    pub(crate) fn value(&self, definition: &Definition) -> (String, Source) {
        let own = match definition.name {
            "retention.bytes" => self.retention_bytes.map(|bytes| bytes.to_string()),
            // Records stay until somebody says otherwise.
            "retention.ms" => Some("-1".to_owned()),
            "segment.bytes" => Some(self.segment_bytes.to_string()),
            group::HEARTBEAT_INTERVAL if self.heartbeat_ms != group::DEFAULT_HEARTBEAT_MS => {
                Some(self.heartbeat_ms.to_string())
            }
            _ => None,
        };
        match own {
            Some(value) => (value, Source::Broker),
            None => (definition.default.to_owned(), Source::Default),
        }
    }

    /// The value in force for a topic or a group, and where it is from: `source` if it was given.
    pub(crate) fn resolve(
        &self,
        given: &Given,
        source: Source,
        definition: &Definition,
    ) -> (String, Source) {
        match given.get(definition.name) {
            Some(value) => (definition.kind.canonical(value), source),
            None => self.value(definition),
        }
    }
}

/// What a topic of this name is given that the broker makes for itself.
pub(crate) fn of_internal(name: &str) -> Given {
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
    pub(crate) fn new(defaults: &Defaults, given: Given) -> Result<Self, String> {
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
    pub(crate) fn restore(defaults: &Defaults, given: Given) -> Self {
        let values = Values { defaults, given: &given };
        let (intake, rules) = (values.intake(), values.rules());
        Self { given, intake, rules }
    }

    /// What the topic was given.
    pub(crate) fn given(&self) -> &Given {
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
    given: &'a Given,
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

    fn intake(&self) -> Intake {
        Intake {
            max_bytes: usize::try_from(self.number("max.message.bytes")).unwrap_or(0),
            max_record_bytes: usize::try_from(self.number("max.decompressed.message.bytes"))
                .unwrap_or(0),
            codec_bytes: self.defaults.codec_bytes,
            needs_keys: self.has_policy("compact"),
            timestamps: match self.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            max_behind_ms: self.number("message.timestamp.before.max.ms"),
            max_ahead_ms: self.number("message.timestamp.after.max.ms"),
            compression: match self.text("compression.type").as_str() {
                "uncompressed" => Some(producer::Compression::None),
                "gzip" => Some(producer::Compression::Gzip),
                "snappy" => Some(producer::Compression::Snappy),
                "lz4" => Some(producer::Compression::Lz4),
                "zstd" => Some(producer::Compression::Zstd),
                _ => None,
            },
        }
    }

    fn rules(&self) -> Rules {
        let deletes = self.has_policy("delete");
        let segment_bytes = self.number("segment.bytes").unsigned_abs();
        let compaction = self.has_policy("compact").then(|| Compaction {
            min_dirty_ratio: self.text("min.cleanable.dirty.ratio").parse().unwrap_or(0.5),
            min_lag_ms: self.number("min.compaction.lag.ms"),
            max_lag_ms: self.number("max.compaction.lag.ms"),
            delete_retention_ms: self.number("delete.retention.ms"),
        });
        let segment_ms = self.number("segment.ms");
        Rules {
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
        if !self.given.contains_key("retention.bytes") {
            return self.defaults.retention_bytes;
        }
        let least = u64::try_from(self.number("retention.bytes")).ok()?;
        Some(usize::try_from(least.saturating_add(segment_bytes)).unwrap_or(usize::MAX))
    }

    fn has_policy(&self, policy: &str) -> bool {
        parts(&self.text("cleanup.policy")).any(|part| part == policy)
    }
}
