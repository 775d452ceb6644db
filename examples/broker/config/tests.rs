//! Tests the effect of each config on a topic, and Kafka's error messages for invalid values.

use super::alter::AlterConfigOp;
use super::definitions::{DEFINITIONS, find};
use super::{
    BrokerDefaults, ConfigOverrides, ConfigSource, TopicConfig, group, internal_topic_overrides,
};
use crate::args::Args;
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::records::batch_fields;
use crate::records::tests::{NOW, header, one_record, validate_and_append};
use crate::self_test::client;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{Compression, TimestampType};

fn defaults() -> BrokerDefaults {
    BrokerDefaults::of(&Args::default())
}

fn overrides(pairs: &[(&str, &str)]) -> ConfigOverrides {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn topic_config(pairs: &[(&str, &str)]) -> TopicConfig {
    TopicConfig::new(&defaults(), overrides(pairs)).unwrap()
}

/// A batch of one record, whose timestamp is `delta_ms` after `NOW`.
fn batch(value: &[u8], delta_ms: i64) -> Vec<u8> {
    one_record(NOW.saturating_add(delta_ms), value)
}

#[test]
fn every_topic_default_is_valid() {
    let names: Vec<_> = DEFINITIONS.iter().map(|definition| definition.name).collect();
    assert!(names.is_sorted(), "they are searched by name");
    for definition in DEFINITIONS {
        let (value, _) = defaults().value(definition);
        TopicConfig::new(&defaults(), overrides(&[(definition.name, &value)])).unwrap();
        assert!(!definition.documentation.is_empty(), "{}", definition.name);
    }
}

#[test]
fn invalid_values_get_kafkas_messages() {
    for (name, value, expected) in [
        ("no.such", "1", "Unknown topic config name: no.such"),
        (
            "segment.bytes",
            "1",
            "Invalid value 1 for configuration segment.bytes: Value must be at least 1048576",
        ),
        (
            "max.message.bytes",
            "2147483648",
            "Invalid value 2147483648 for configuration max.message.bytes: Not a number of type INT",
        ),
        (
            "retention.ms",
            "-2",
            "Invalid value -2 for configuration retention.ms: Value must be at least -1",
        ),
        (
            "retention.ms",
            "a week",
            "Invalid value a week for configuration retention.ms: Not a number of type LONG",
        ),
        (
            "compression.gzip.level",
            "0",
            "Invalid value 0 for configuration compression.gzip.level: \
             Value must be between 1 and 9 or equal to -1",
        ),
        (
            "max.decompressed.message.bytes",
            "0",
            "Invalid value 0 for configuration max.decompressed.message.bytes: Value must be at least 1",
        ),
        (
            "max.decompressed.message.bytes",
            "2147483640",
            "Invalid value 2147483640 for configuration max.decompressed.message.bytes: \
             Value must be no more than 2147483639",
        ),
        (
            "min.cleanable.dirty.ratio",
            "1.5",
            "Invalid value 1.5 for configuration min.cleanable.dirty.ratio: Value must be no more than 1",
        ),
        (
            "preallocate",
            "yes",
            "Invalid value yes for configuration preallocate: Expected value to be either true or false",
        ),
        (
            "message.timestamp.type",
            "createtime",
            "Invalid value createtime for configuration message.timestamp.type: \
             String must be one of: CreateTime, LogAppendTime",
        ),
        (
            "cleanup.policy",
            "compact,keep",
            "Invalid value keep for configuration cleanup.policy: String must be one of: compact, delete",
        ),
        (
            "remote.storage.enable",
            "true",
            "Tiered Storage functionality is disabled in the broker. \
             Topic cannot be configured with remote log storage.",
        ),
    ] {
        let rejected = TopicConfig::new(&defaults(), overrides(&[(name, value)]));
        assert_eq!(rejected.unwrap_err(), expected);
    }
    let lags = overrides(&[("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "1")]);
    assert_eq!(
        TopicConfig::new(&defaults(), lags).unwrap_err(),
        "conflict topic config setting min.compaction.lag.ms (2) > max.compaction.lag.ms (1)"
    );
}

#[test]
fn unusual_valid_values_are_normalized_as_in_kafka() {
    for (name, value, described) in [
        ("remote.copy.lag.ms", "-1", "-1"),
        ("cleanup.policy", "compact, compact", "compact"),
        ("leader.replication.throttled.replicas", "1:2, ", "1:2,"),
        ("preallocate", " TRUE", "true"),
        ("retention.ms", "+05", "5"),
        ("min.cleanable.dirty.ratio", "1", "1.0"),
    ] {
        let (found, _) = topic_config(&[(name, value)]).value(&defaults(), find(name).unwrap());
        assert_eq!(found, described);
    }
}

#[test]
fn every_group_default_is_valid() {
    assert!(group::DEFINITIONS.is_sorted_by_key(|definition| definition.name));
    for heartbeat_ms in [100, 5_000, 20_000] {
        let defaults = BrokerDefaults::of(&Args { heartbeat_ms, ..Args::default() });
        for definition in group::DEFINITIONS {
            let (value, _) = defaults.value(definition);
            group::validate(&defaults, &overrides(&[(definition.name, &value)])).unwrap();
        }
    }
}

#[test]
fn each_topic_config_has_its_source() {
    let args = Args { retention_bytes: Some(5_000), ..Args::default() };
    let defaults = BrokerDefaults::of(&args);
    let config = TopicConfig::new(&defaults, overrides(&[("retention.ms", "7")])).unwrap();
    let value = |name| config.value(&defaults, find(name).unwrap());
    assert_eq!(value("retention.ms"), ("7".to_owned(), ConfigSource::Topic));
    assert_eq!(value("retention.bytes"), ("5000".to_owned(), ConfigSource::StaticBroker));
    assert_eq!(value("max.message.bytes"), ("1048588".to_owned(), ConfigSource::Default));
}

#[test]
fn retention_follows_the_cleanup_policy() {
    let log = topic_config(&[]).log;
    assert!(log.retention_ms.is_none() && log.retention_bytes.is_none() && log.may_delete_records);
    assert!(log.compaction.is_none());

    let limits = [("retention.ms", "10"), ("retention.bytes", "100")];
    let log = topic_config(&limits).log;
    assert_eq!((log.retention_ms, log.retention_bytes), (Some(10), Some(100 + (1 << 20))));

    let compact = [limits[0], limits[1], ("cleanup.policy", "compact")];
    let log = topic_config(&compact).log;
    assert!(log.retention_ms.is_none() && log.retention_bytes.is_none() && !log.may_delete_records);
    assert!(log.compaction.is_some());

    let both = [
        limits[0],
        ("cleanup.policy", " compact , delete "),
        ("min.compaction.lag.ms", "3"),
        ("max.compaction.lag.ms", "4"),
        ("delete.retention.ms", "5"),
        ("min.cleanable.dirty.ratio", "0.25"),
        ("segment.ms", "1000"),
        ("segment.bytes", "2097152"),
    ];
    let log = topic_config(&both).log;
    let compaction = log.compaction.unwrap();
    assert!(log.retention_ms == Some(10) && log.may_delete_records);
    assert_eq!((compaction.min_lag_ms, compaction.max_lag_ms), (3, 4));
    assert_eq!((compaction.delete_retention_ms, compaction.min_dirty_ratio), (5, 0.25));
    // The active segment is never compacted, so it rolls within `max.compaction.lag.ms`.
    assert_eq!((log.segment_ms, log.segment_bytes), (4, 2 << 20));
}

#[test]
fn internal_topics_are_compacted_regardless_of_broker_retention() {
    let defaults = BrokerDefaults::of(&Args { retention_bytes: Some(1), ..Args::default() });
    for name in [OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC] {
        let log = TopicConfig::new(&defaults, internal_topic_overrides(name)).unwrap().log;
        assert!(log.compaction.is_some() && log.retention_bytes.is_none(), "{name}");
    }
    assert!(internal_topic_overrides("other").is_empty());
}

#[test]
fn a_batch_is_limited_by_max_message_bytes() {
    let batch = batch(&[0; 100], 0);
    let size = batch.len();
    let append_with_limit = |bytes: usize| {
        validate_and_append(&[("max.message.bytes", &bytes.to_string())], batch.clone())
    };
    assert!(append_with_limit(size).is_ok());
    assert_eq!(append_with_limit(size - 1).unwrap_err(), ErrorCode::MessageTooLarge);
}

#[test]
fn compressed_records_are_limited_by_max_decompressed_message_bytes() {
    let large = batch(&[0; 10_000], 0);
    let compressed = validate_and_append(&[("compression.type", "gzip")], large.clone()).unwrap();
    assert!(compressed.len() < 1_000);
    let limit = [("max.decompressed.message.bytes", "9999")];
    assert_eq!(validate_and_append(&limit, compressed).unwrap_err(), ErrorCode::InvalidRecord);
    assert!(validate_and_append(&limit, large).is_ok());
}

#[test]
fn timestamps_are_create_time_or_log_append_time() {
    let limits =
        [("message.timestamp.before.max.ms", "10"), ("message.timestamp.after.max.ms", "20")];
    for (delta_ms, is_accepted) in [(-11, false), (-10, true), (20, true), (21, false)] {
        let stored = validate_and_append(&limits, batch(b"v", delta_ms));
        assert_eq!(stored.is_ok(), is_accepted, "{delta_ms}");
        assert!(
            stored.is_ok_and(|it| header(&it).timestamp_type == TimestampType::CreateTime)
                == is_accepted
        );
    }
    let append_time = [limits[0], limits[1], ("message.timestamp.type", "LogAppendTime")];
    let stored = validate_and_append(&append_time, batch(b"v", 1_000)).unwrap();
    assert_eq!(header(&stored).max_timestamp, NOW);
    assert_eq!(header(&stored).timestamp_type, TimestampType::LogAppendTime);
}

#[test]
fn a_compacted_topic_rejects_records_without_a_key() {
    let compacted = [("cleanup.policy", "compact")];
    assert!(validate_and_append(&compacted, batch(b"v", 0)).is_ok());
    let without_key = client::batch(&[NOW.as_millis()], 1).unwrap();
    assert!(validate_and_append(&[], without_key.clone()).is_ok());
    assert_eq!(validate_and_append(&compacted, without_key).unwrap_err(), ErrorCode::InvalidRecord);
}

/// Lookups by timestamp rely on the max timestamp of a batch.
#[test]
fn a_wrong_max_timestamp_is_corrected() {
    let mut sent = batch(b"v", 0);
    batch_fields::MAX_TIMESTAMP.set(&mut sent, (NOW.as_millis() + 5).to_be_bytes());
    batch_fields::set_length_and_crc(&mut sent);
    assert_eq!(header(&validate_and_append(&[], sent).unwrap()).max_timestamp, NOW);
}

#[test]
fn records_get_the_compression_type_of_the_topic() {
    for (name, expected) in [
        ("uncompressed", Compression::None),
        ("gzip", Compression::Gzip),
        ("snappy", Compression::Snappy),
        ("lz4", Compression::Lz4),
        ("zstd", Compression::Zstd),
    ] {
        let sent = batch(&[7; 5_000], 0);
        let stored = validate_and_append(&[("compression.type", name)], sent.clone()).unwrap();
        assert_eq!(header(&stored).compression, expected);
        // A topic with `compression.type=uncompressed` restores the original bytes.
        let uncompressed =
            validate_and_append(&[("compression.type", "uncompressed")], stored.clone()).unwrap();
        assert_eq!(uncompressed, sent, "{name}");
        let kept = validate_and_append(&[("compression.type", "producer")], stored).unwrap();
        assert_eq!(header(&kept).compression, expected);
    }
}

#[test]
fn configs_are_altered_incrementally() {
    let defaults = defaults();
    let mut topic = overrides(&[("retention.ms", "5")]);
    let mut apply = |change: AlterConfigOp, name: &str| {
        change.apply(DEFINITIONS, &defaults, &mut topic, name).map(|()| topic.get(name).cloned())
    };
    let some = |value: &str| Ok(Some(value.to_owned()));
    let policy = "cleanup.policy";
    assert_eq!(
        apply(AlterConfigOp::Append("compact,delete".to_owned()), policy),
        some("delete,compact")
    );
    assert_eq!(apply(AlterConfigOp::Subtract("delete".to_owned()), policy), some("compact"));
    assert_eq!(apply(AlterConfigOp::Set("6".to_owned()), "retention.ms"), some("6"));
    assert_eq!(apply(AlterConfigOp::Delete, "retention.ms"), Ok(None));
    for (change, operation) in [
        (AlterConfigOp::Append("1".to_owned()), "APPEND"),
        (AlterConfigOp::Subtract("1".to_owned()), "SUBTRACT"),
    ] {
        let expected =
            format!("Can't {operation} to key retention.ms because its type is not LIST.");
        assert_eq!(apply(change, "retention.ms"), Err(expected));
    }
}

#[test]
fn static_configs_are_the_defaults_of_topics() {
    let value = |configs: &[&str], name: &str| {
        let config = configs.iter().map(|it| super::static_config::parse(it).unwrap()).collect();
        let defaults = BrokerDefaults::of(&Args { config, ..Args::default() });
        defaults.value(find(name).unwrap())
    };
    let from_broker = |value: &str| (value.to_owned(), ConfigSource::StaticBroker);
    let (hours, ms) = ("log.retention.hours=2", "log.retention.ms= 5");
    assert_eq!(value(&[hours], "retention.ms"), from_broker("7200000"));
    assert_eq!(value(&[ms, hours], "retention.ms"), from_broker("5"));
    assert_eq!(value(&["log.retention.minutes=-1", hours], "retention.ms"), from_broker("-1"));
    assert_eq!(value(&["message.max.bytes=9"], "max.message.bytes"), from_broker("9"));
    let ignored = value(&["log.preallocate=true"], "preallocate");
    assert_eq!(ignored, ("false".to_owned(), ConfigSource::Default));
}

#[test]
fn ignored_overrides_are_listed() {
    let overrides = overrides(&[
        ("flush.messages", "1"),
        ("of.a.later.version", "1"),
        ("preallocate", "false"),
        ("remote.storage.enable", "true"),
        ("retention.ms", "5"),
        ("unclean.leader.election.enable", "true"),
    ]);
    let config = TopicConfig::restore(&defaults(), overrides);
    assert!(config.ignored().eq(["flush.messages", "of.a.later.version", "remote.storage.enable"]));
}
