//! Topic configs: Kafka's defaults and messages, and the values that reach a log.

use kafka_coordination::ErrorCode;
use kafka_coordination::broker::LogValidator;
use kafka_coordination::log::{ConfigDefinition, ConfigError, ConfigType, LogConfig, TopicConfig};
use kafka_coordination::producer::{Compression, TimestampType};

fn config(overrides: &[(&str, &str)]) -> Result<TopicConfig, ConfigError> {
    TopicConfig::new(overrides.iter().copied(), |_| None)
}

fn broker(configs: &[(&str, &str)]) -> impl Fn(&ConfigDefinition) -> Option<String> {
    |definition| definition.broker_value(|name| Some(configs.iter().find(|it| it.0 == name)?.1))
}

#[test]
fn the_defaults_are_valid_and_those_of_the_log_and_the_validator() {
    let defaults = config(&[]).unwrap();
    for definition in TopicConfig::DEFINITIONS {
        assert_eq!(config(&[(definition.name, definition.default)]).as_ref(), Ok(&defaults));
        assert_eq!(defaults.get(definition.name), Some(definition.default));
        assert!(!definition.documentation.is_empty(), "{}", definition.name);
    }
    assert_eq!(defaults.log_config(), LogConfig::default());
    assert_eq!(LogValidator::from(&defaults), LogValidator::default());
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
        (
            "internal.segment.bytes",
            "x",
            "Invalid value x for configuration internal.segment.bytes: Not a number of type INT",
        ),
        ("cleanup.policy", "compact,", "Configuration 'cleanup.policy' values must not be empty."),
        (
            "segment.ms",
            " +00",
            "Invalid value 0 for configuration segment.ms: Value must be at least 1",
        ),
        (
            "segment.ms",
            "\u{a0}5",
            "Invalid value \u{a0}5 for configuration segment.ms: Not a number of type LONG",
        ),
        (
            "leader.replication.throttled.replicas",
            "1:2,*",
            "Invalid value [1:2, *] for configuration leader.replication.throttled.replicas: \
             leader.replication.throttled.replicas must be the literal '*' or a list of replicas in \
             the following format: [partitionId]:[brokerId],[partitionId]:[brokerId],...",
        ),
    ] {
        let error = config(&[(name, value)]).unwrap_err();
        assert_eq!((&*error.to_string(), error.code()), (expected, ErrorCode::InvalidConfig));
    }
    let error = config(&[("cleanup.policy", "x"), ("unknown", "1")]).unwrap_err();
    assert_eq!(error, ConfigError::UnknownName { name: "unknown".into() });
}

#[test]
fn numbers_are_parsed_and_printed_as_in_java() {
    let modes = ConfigType::OneOfIgnoreCase(&["on", "off"]);
    for (kind, value, printed, reason) in [
        (ConfigType::Ratio, "1e7", "1.0E7", "Value must be no more than 1"),
        (ConfigType::Ratio, "-Infinity", "-Infinity", "Value must be at least 0"),
        (ConfigType::Ratio, "inf", "inf", "Not a number of type DOUBLE"),
        (ConfigType::Ratio, "0x1p-1", "0x1p-1", "Not a number of type DOUBLE"),
        (ConfigType::Short(1), "32768", "32768", "Not a number of type SHORT"),
        (ConfigType::Short(1), "-0", "0", "Value must be at least 1"),
        (modes, "Auto", "Auto", "String must be one of (case insensitive): ON, OFF"),
    ] {
        let expected = format!("Invalid value {printed} for configuration c: {reason}");
        assert_eq!(kind.check("c", value).unwrap_err().to_string(), expected);
    }
    assert_eq!(modes.check("c", " Off"), Ok(()));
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
        ("min.cleanable.dirty.ratio", ".25f", "0.25"),
        ("min.cleanable.dirty.ratio", "0.0001", "1.0E-4"),
        ("min.cleanable.dirty.ratio", "0.00025", "2.5E-4"),
        ("min.cleanable.dirty.ratio", "NaN", "NaN"),
        ("follower.replication.throttled.replicas", "*,", "*,"),
        ("cleanup.policy", " ", ""),
    ] {
        assert_eq!(config(&[(name, value)]).unwrap().get(name), Some(described));
    }
}

#[test]
fn the_lags_must_agree_also_if_one_is_the_brokers() {
    let defaults = broker(&[("log.cleaner.max.compaction.lag.ms", "1")]);
    assert!(TopicConfig::new([("min.compaction.lag.ms", "1")], &defaults).is_ok());
    assert_eq!(
        TopicConfig::new([("min.compaction.lag.ms", "2")], &defaults).unwrap_err().to_string(),
        "conflict topic config setting min.compaction.lag.ms (2) > max.compaction.lag.ms (1)"
    );
}

#[test]
fn the_finest_unit_among_the_brokers_synonyms_applies() {
    let (hours, minutes) = (("log.retention.hours", "2"), ("log.retention.minutes", "3"));
    for (configs, name, expected) in [
        (&[hours][..], "retention.ms", "7200000"),
        (&[hours, minutes], "retention.ms", "180000"),
        (&[hours, minutes, ("log.retention.ms", " 5")], "retention.ms", "5"),
        (&[("log.retention.hours", "-2")], "retention.ms", "-1"),
        (&[("log.roll.hours", "1")], "segment.ms", "3600000"),
        (&[("log.roll.jitter.hours", "1")], "segment.jitter.ms", "3600000"),
        (&[("log.flush.scheduler.interval.ms", "9")], "flush.ms", "9"),
        (&[("message.max.bytes", "9")], "max.message.bytes", "9"),
        (&[("max.message.bytes", "9")], "max.message.bytes", "1048588"),
    ] {
        assert_eq!(TopicConfig::new([], broker(configs)).unwrap().get(name), Some(expected));
        let overridden = TopicConfig::new([(name, "77")], broker(configs)).unwrap();
        assert_eq!(overridden.get(name), Some("77"));
    }
}

#[test]
fn each_config_reaches_its_field() {
    let config = config(&[
        ("cleanup.policy", "compact"),
        ("segment.bytes", "2097152"),
        ("segment.ms", "1"),
        ("segment.index.bytes", "20"),
        ("index.interval.bytes", "3"),
        ("retention.bytes", "0"),
        ("retention.ms", "-1"),
        ("min.cleanable.dirty.ratio", "0.0001"),
        ("min.compaction.lag.ms", "4"),
        ("max.compaction.lag.ms", "5"),
        ("delete.retention.ms", "6"),
        ("max.message.bytes", "7"),
        ("max.decompressed.message.bytes", "8"),
        ("message.timestamp.type", "LogAppendTime"),
        ("message.timestamp.before.max.ms", "9"),
        ("message.timestamp.after.max.ms", "10"),
        ("compression.type", "lz4"),
    ]);
    let config = config.unwrap();
    let mut log = LogConfig::default();
    (log.delete, log.compact, log.segment_bytes, log.segment_ms) = (false, true, 2 << 20, 1);
    (log.segment_index_bytes, log.index_interval_bytes) = (20, 3);
    (log.retention_bytes, log.retention_ms, log.min_cleanable_dirty_ratio) = (Some(0), None, 1e-4);
    (log.min_compaction_lag_ms, log.max_compaction_lag_ms, log.delete_retention_ms) = (4, 5, 6);
    assert_eq!(config.log_config(), log);
    let mut validator = LogValidator::default();
    (validator.max_message_bytes, validator.max_decompressed_message_bytes) = (7, 8);
    (validator.timestamp_before_max_ms, validator.timestamp_after_max_ms) = (9, 10);
    (validator.is_compacted, validator.timestamp_type) = (true, TimestampType::LogAppendTime);
    (validator.compression, validator.segment_bytes) = (Some(Compression::Lz4), 2 << 20);
    assert_eq!(LogValidator::from(&config), validator);
}

/// A malformed retention that counted as 0 would delete all records.
#[test]
fn stored_overrides_are_never_rejected() {
    let stored = [("segment.bytes", "100"), ("retention.ms", "soon"), ("of.a.later.version", "1")];
    let log = TopicConfig::restore(stored, broker(&[("log.retention.ms", "-1")])).log_config();
    assert_eq!((log.segment_bytes, log.retention_ms), (100, None));
}
