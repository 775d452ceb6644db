//! Tests the broker's defaults, and the effect of each config on a topic.

mod kafka;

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
fn every_group_default_is_valid() {
    for heartbeat_ms in [100, 5_000, 20_000] {
        let defaults = BrokerDefaults::of(&Args { heartbeat_ms, ..Args::default() });
        for definition in group::DEFINITIONS {
            let (value, _) = defaults.value(definition);
            group::validate(&defaults, &overrides(&[(definition.name, &value)])).unwrap();
        }
    }
}

#[test]
fn invalid_group_configs_get_kafkas_messages() {
    for (name, value, expected) in [
        ("consumer.session.timeout.ms", "1", "must be in the range 45000 to 60000 inclusive."),
        ("consumer.session.timeout.ms", "x", ": Not a number of type INT"),
        ("streams.num.standby.replicas", "3", "must be less than or equal to 2"),
        ("share.auto.offset.reset", "none", "or of the format 'by_duration:<PnDTnHnMn.nS>'."),
    ] {
        let error = group::validate(&defaults(), &overrides(&[(name, value)])).unwrap_err();
        assert!(error.ends_with(expected), "{error}");
    }
}

#[test]
fn each_topic_config_has_its_source() {
    let args = Args { retention_bytes: Some(5_000), ..Args::default() };
    let defaults = BrokerDefaults::of(&args);
    let config = TopicConfig::new(&defaults, overrides(&[("retention.ms", "7")])).unwrap();
    let value = |name| {
        defaults.resolve(config.overrides(), ConfigSource::Topic, find(DEFINITIONS, name).unwrap())
    };
    assert_eq!(value("retention.ms"), ("7".to_owned(), ConfigSource::Topic));
    assert_eq!(value("retention.bytes"), ("5000".to_owned(), ConfigSource::StaticBroker));
    assert_eq!(value("max.message.bytes"), ("1048588".to_owned(), ConfigSource::Default));
}

#[test]
fn retention_bytes_is_a_minimum_and_the_option_a_maximum() {
    let log = topic_config(&[]).log;
    assert_eq!(
        (log.topic.retention_ms, log.topic.retention_bytes, log.has_max_size),
        (None, None, false)
    );

    let defaults = BrokerDefaults::of(&Args { retention_bytes: Some(800), ..Args::default() });
    let limits = |pairs| {
        let log = TopicConfig::new(&defaults, overrides(pairs)).unwrap().log;
        (log.topic.retention_bytes, log.has_max_size)
    };
    assert_eq!(limits(&[]), (Some(700), true));
    assert_eq!(limits(&[("retention.bytes", "100")]), (Some(100), false));
    assert_eq!(limits(&[("retention.bytes", "-1")]), (None, false));
}

#[test]
fn internal_topics_are_compacted_regardless_of_broker_retention() {
    let defaults = BrokerDefaults::of(&Args { retention_bytes: Some(1), ..Args::default() });
    for name in [OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC] {
        let log = TopicConfig::new(&defaults, internal_topic_overrides(name)).unwrap().log;
        assert!(log.topic.compact && !log.topic.delete && !log.has_max_size, "{name}");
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
fn static_configs_are_the_defaults_of_topics() {
    let value = |configs: &[&str], name: &str| {
        let config = configs.iter().map(|it| super::static_config::parse(it).unwrap()).collect();
        let defaults = BrokerDefaults::of(&Args { config, ..Args::default() });
        defaults.value(find(DEFINITIONS, name).unwrap())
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
        ("file.delete.delay.ms", "1"),
        ("flush.messages", "1"),
        ("of.a.later.version", "1"),
        ("preallocate", "false"),
        ("remote.storage.enable", "true"),
        ("retention.ms", "5"),
        ("unclean.leader.election.enable", "true"),
    ]);
    let config = TopicConfig::restore(&defaults(), overrides);
    assert!(config.ignored().eq([
        "file.delete.delay.ms",
        "of.a.later.version",
        "remote.storage.enable"
    ]));
}
