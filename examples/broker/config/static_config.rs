//! Kafka's static broker configs, from `--config KEY=VALUE` and `--config-file`.
//!
//! A config that this broker supports is validated. Any other config is ignored with a warning, so
//! that the lines of a `server.properties` can be passed unchanged.

use super::definitions::{DEFINITIONS, find};
use super::dynamic_broker::CORDONED_LOG_DIRS;
use super::group::heartbeat_bounds;
use kafka_coordination::group::share::ShareGroupConfig;
use kafka_coordination::group::streams::StreamsConfig;
use kafka_coordination::group::{GroupConfig, MigrationPolicy};
use kafka_coordination::log::ConfigType::{
    self, Boolean, Int, Long, OneOf, OneOfIgnoreCase, Short,
};
use kafka_coordination::log::{ConfigDefinition, ConfigError};
use kafka_coordination::partition::{ReplicaSelector, ReplicationConfig};
use kafka_coordination::producer::{ProducerConfig, ProducerConfigError};
use kafka_coordination::transaction::TransactionConfig;
use std::collections::BTreeMap;
use std::str::FromStr;

const POSITIVE_INT: ConfigType = Int(1, i32::MAX);
const NON_NEGATIVE_INT: ConfigType = Int(0, i32::MAX);
const REPLICATION_FACTOR: ConfigType = Short(1);
const SEGMENT_BYTES: ConfigType = Int(1 << 20, i32::MAX);
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const MIGRATION_POLICIES: &[&str] = &["bidirectional", "upgrade", "downgrade", "disabled"];
const MINUTE_MS: i64 = 60_000;
/// Kafka's `replica.socket.timeout.ms`, which is fixed in this broker.
pub(crate) const REPLICA_SOCKET_TIMEOUT_MS: u16 = 30_000;

/// Defines a broker config, which is its own synonym. An empty default is no value.
const fn broker_config(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
) -> ConfigDefinition {
    let definition = ConfigDefinition::new(name, kind, default).with_broker_synonym(name);
    if default.is_empty() { definition.with_default_synonym(None) } else { definition }
}

/// The supported broker configs, other than the synonyms of topic configs.
pub(crate) const BROKER_CONFIGS: &[ConfigDefinition] = &[
    broker_config("auto.create.topics.enable", Boolean, "true"),
    broker_config("broker.heartbeat.interval.ms", POSITIVE_INT, "2000"),
    broker_config("broker.rack", ConfigType::AnyString, ""),
    broker_config("default.replication.factor", Int(1, i16::MAX as i32), "1"),
    broker_config("errors.deadletterqueue.topic.name.prefix", ConfigType::AnyString, "dlq."),
    broker_config("group.consumer.assignment.interval.ms", Int(0, 15_000), "1000"),
    broker_config("group.consumer.heartbeat.interval.ms", POSITIVE_INT, "5000"),
    broker_config("group.consumer.max.size", POSITIVE_INT, "2147483647"),
    broker_config(
        "group.consumer.migration.policy",
        OneOfIgnoreCase(MIGRATION_POLICIES),
        "bidirectional",
    ),
    broker_config("group.consumer.session.timeout.ms", POSITIVE_INT, "45000"),
    broker_config("group.initial.rebalance.delay.ms", NON_NEGATIVE_INT, "3000"),
    broker_config("group.max.session.timeout.ms", POSITIVE_INT, "1800000"),
    broker_config("group.max.size", POSITIVE_INT, "2147483647"),
    broker_config("group.min.session.timeout.ms", POSITIVE_INT, "6000"),
    broker_config("group.share.assignment.interval.ms", Int(0, 15_000), "1000"),
    broker_config("group.share.delivery.count.limit", Int(2, 10), "5"),
    broker_config("group.share.heartbeat.interval.ms", POSITIVE_INT, "5000"),
    broker_config("group.share.max.share.sessions", POSITIVE_INT, "2000"),
    broker_config("group.share.max.size", Int(1, 1_000), "200"),
    broker_config("group.share.min.record.lock.duration.ms", Int(1_000, 30_000), "15000"),
    broker_config("group.share.partition.max.record.locks", Int(100, 4_000), "2000"),
    broker_config("group.share.record.lock.duration.ms", Int(1_000, 60_000), "30000"),
    broker_config("group.share.session.timeout.ms", POSITIVE_INT, "45000"),
    broker_config("initial.broker.registration.timeout.ms", POSITIVE_INT, "60000"),
    broker_config("group.streams.assignment.interval.ms", Int(0, 15_000), "1000"),
    broker_config("group.streams.heartbeat.interval.ms", POSITIVE_INT, "5000"),
    broker_config("group.streams.initial.rebalance.delay.ms", NON_NEGATIVE_INT, "3000"),
    broker_config("group.streams.max.size", POSITIVE_INT, "2147483647"),
    broker_config("group.streams.num.standby.replicas", Int(0, 2), "0"),
    broker_config("group.streams.session.timeout.ms", POSITIVE_INT, "45000"),
    broker_config("log.cleaner.backoff.ms", Long(0), "15000"),
    broker_config("log.retention.check.interval.ms", Long(1), "300000"),
    broker_config("log.retention.hours", Int(i32::MIN, i32::MAX), "168"),
    broker_config("log.retention.minutes", Int(i32::MIN, i32::MAX), ""),
    broker_config("log.roll.hours", POSITIVE_INT, "168"),
    broker_config("max.connections", NON_NEGATIVE_INT, "2147483647"),
    broker_config("max.incremental.fetch.session.cache.slots", NON_NEGATIVE_INT, "1000"),
    broker_config("num.partitions", POSITIVE_INT, "1"),
    broker_config("offset.metadata.max.bytes", NON_NEGATIVE_INT, "4096"),
    broker_config("offsets.commit.timeout.ms", POSITIVE_INT, "5000"),
    broker_config("offsets.retention.check.interval.ms", Long(1), "600000"),
    broker_config("offsets.retention.minutes", POSITIVE_INT, "10080"),
    broker_config("offsets.topic.num.partitions", POSITIVE_INT, "50"),
    broker_config("offsets.topic.replication.factor", REPLICATION_FACTOR, "3"),
    broker_config("offsets.topic.segment.bytes", SEGMENT_BYTES, "104857600"),
    broker_config("producer.id.expiration.ms", POSITIVE_INT, "86400000"),
    broker_config("quota.window.num", Int(1, 10_000), "11"),
    broker_config("quota.window.size.seconds", POSITIVE_INT, "1"),
    broker_config("replica.fetch.backoff.ms", NON_NEGATIVE_INT, "1000"),
    broker_config("replica.fetch.max.bytes", POSITIVE_INT, "1048576"),
    broker_config("replica.fetch.min.bytes", NON_NEGATIVE_INT, "1"),
    broker_config("replica.fetch.response.max.bytes", POSITIVE_INT, "10485760"),
    broker_config("replica.fetch.wait.max.ms", NON_NEGATIVE_INT, "500"),
    broker_config("replica.lag.time.max.ms", Long(2), "30000"),
    broker_config("replica.selector.class", OneOf(&[RACK_AWARE_SELECTOR]), ""),
    broker_config("share.coordinator.cold.partition.snapshot.interval.ms", POSITIVE_INT, "300000"),
    broker_config("share.coordinator.snapshot.update.records.per.snapshot", Int(0, 500), "500"),
    broker_config("share.coordinator.state.topic.min.isr", REPLICATION_FACTOR, "2"),
    broker_config("share.coordinator.state.topic.num.partitions", POSITIVE_INT, "50"),
    broker_config("share.coordinator.state.topic.prune.interval.ms", POSITIVE_INT, "300000"),
    broker_config("share.coordinator.state.topic.replication.factor", REPLICATION_FACTOR, "3"),
    broker_config("share.coordinator.state.topic.segment.bytes", SEGMENT_BYTES, "104857600"),
    broker_config("share.coordinator.write.timeout.ms", POSITIVE_INT, "5000"),
    broker_config("transaction.max.timeout.ms", POSITIVE_INT, "900000"),
    broker_config(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        POSITIVE_INT,
        "3600000",
    ),
    broker_config("transaction.state.log.min.isr", POSITIVE_INT, "2"),
    broker_config("transaction.state.log.num.partitions", POSITIVE_INT, "50"),
    broker_config("transaction.state.log.replication.factor", REPLICATION_FACTOR, "3"),
    broker_config("transaction.state.log.segment.bytes", SEGMENT_BYTES, "104857600"),
    broker_config("transactional.id.expiration.ms", POSITIVE_INT, "604800000"),
];

/// The supported topic configs. Their broker synonyms are supported too.
const SUPPORTED_TOPIC_CONFIGS: &[&str] = &[
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "index.interval.bytes",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.ms",
];

/// Whether this is a topic config that has no effect on this broker.
pub(crate) fn is_ignored_topic_config(name: &str) -> bool {
    // The controller applies `unclean.leader.election.enable`, and `Replication` the throttles.
    !SUPPORTED_TOPIC_CONFIGS.contains(&name)
        && name != "unclean.leader.election.enable"
        && !name.ends_with(".replication.throttled.replicas")
        && find(DEFINITIONS, name).is_some()
}

/// The type of a broker config, or `None` if the broker ignores the config.
fn config_type(name: &str) -> Option<ConfigType> {
    let mut broker_configs = BROKER_CONFIGS.iter().chain([&CORDONED_LOG_DIRS]);
    let broker_config_type = broker_configs.find(|it| it.name == name).map(|it| it.kind);
    let mut topic_configs =
        DEFINITIONS.iter().filter(|it| SUPPORTED_TOPIC_CONFIGS.contains(&it.name));
    broker_config_type
        .or_else(|| Some(topic_configs.find(|it| it.broker_synonym == Some(name))?.kind))
}

/// Parses and validates `KEY=VALUE`.
pub(crate) fn parse(argument: &str) -> Result<(String, String), String> {
    let (name, value) = split(argument)?;
    validate(&name, &value).map_err(|error| error.to_string())
}

/// Splits `KEY=VALUE`.
pub(crate) fn split(argument: &str) -> Result<(String, String), &'static str> {
    let pair = argument.split_once('=').filter(|(name, _)| !name.trim().is_empty());
    let (name, value) = pair.ok_or("expected KEY=VALUE, such as log.retention.hours=24")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

/// Whether the config has an effect.
pub(crate) fn is_supported(name: &str) -> bool {
    config_type(name).is_some()
}

/// Validates a config, and returns it with its canonical value.
pub(crate) fn validate(name: &str, value: &str) -> Result<(String, String), ConfigError> {
    // The value of an ignored config is discarded, since it may be a password.
    let Some(kind) = config_type(name) else { return Ok((name.to_owned(), String::new())) };
    // For a broker, unlike for a topic, Kafka takes any negative retention as no limit.
    let is_unlimited =
        name == "log.retention.ms" && value.trim().parse().is_ok_and(i64::is_negative);
    let value = if is_unlimited { "-1" } else { value };
    kind.check(name, value)?;
    Ok((name.to_owned(), kind.canonical(value)))
}

/// The configs that the broker was started with. The last value of a repeated key wins.
#[derive(Clone, Debug, Default)]
pub(crate) struct StaticConfig(BTreeMap<String, String>);

impl FromIterator<(String, String)> for StaticConfig {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(configs: I) -> Self {
        Self(configs.into_iter().collect())
    }
}

impl StaticConfig {
    /// The names of the configs that are set, but that the broker ignores.
    pub(crate) fn ignored(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|name| config_type(name).is_none())
    }

    /// Checks that an idle follower neither leaves the ISR nor times out.
    pub(crate) fn check(&self) -> Result<(), String> {
        let config = self.replication();
        let wait_ms = i64::from(config.replica_fetch_wait_max_ms);
        let limits = [
            ("replica.lag.time.max.ms", config.replica_lag_time_max_ms),
            ("the socket timeout of followers", REPLICA_SOCKET_TIMEOUT_MS.into()),
        ];
        limits.iter().find(|(_, limit_ms)| wait_ms > *limit_ms).map_or(
            Ok(()),
            |(name, limit_ms)| {
                Err(format!(
                    "replica.fetch.wait.max.ms ({wait_ms}) must not exceed {name} ({limit_ms})"
                ))
            },
        )
    }

    /// The value of a config, if it is set.
    pub(crate) fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        debug_assert!(
            config_type(name).is_some(),
            "{name} is not among the configs that have an effect"
        );
        self.0.get(name)?.parse().ok()
    }

    /// Overwrites `value` if the config is set.
    pub(crate) fn read_into<T: FromStr>(&self, name: &str, value: &mut T) {
        if let Some(configured) = self.get(name) {
            *value = configured;
        }
    }

    /// Returns `with(config, value)` if the broker config `name` is set, otherwise `config`.
    pub(crate) fn with<C, T: FromStr>(&self, config: C, name: &str, with: fn(C, T) -> C) -> C {
        match self.get(name) {
            Some(value) => with(config, value),
            None => config,
        }
    }

    /// The value that a supported broker synonym gives a config, if one is set.
    pub(super) fn synonym_value(&self, definition: &ConfigDefinition) -> Option<String> {
        definition.broker_value(|name| {
            self.0.get(name).filter(|_| config_type(name).is_some()).map(String::as_str)
        })
    }

    pub(crate) fn groups(&self, mut config: GroupConfig) -> GroupConfig {
        type C = GroupConfig;
        config = self.with(config, "group.max.size", C::with_group_max_size);
        config = self.with(config, "group.consumer.max.size", C::with_consumer_group_max_size);
        config = self.with(config, "offset.metadata.max.bytes", C::with_offset_metadata_max);
        config = self.with(config, "offsets.commit.timeout.ms", C::with_commit_timeout_ms);
        let name = "offsets.retention.check.interval.ms";
        config = self.with(config, name, C::with_retention_check_interval_ms);
        config = self.with(config, "offsets.retention.minutes", |config, minutes: i64| {
            config.with_offsets_retention_ms(minutes * MINUTE_MS)
        });
        config = self.with(config, "group.consumer.assignment.interval.ms", |config, ms| {
            config.with_consumer_assignment_interval_ms(ms, (0, 15_000))
        });
        // The bounds for group-level overrides are Kafka's, widened to include the broker's value.
        config = self.with(config, "group.consumer.session.timeout.ms", |config, ms: i32| {
            config.with_consumer_session_timeout_ms(ms, (ms.min(45_000), ms.max(60_000)))
        });
        config = self.with(config, "group.consumer.migration.policy", |config, policy: String| {
            config.with_consumer_migration_policy(match policy.as_str() {
                "upgrade" => MigrationPolicy::Upgrade,
                "downgrade" => MigrationPolicy::Downgrade,
                "disabled" => MigrationPolicy::Disabled,
                _ => MigrationPolicy::Bidirectional,
            })
        });
        config = config.with_share_groups(self.share_groups());
        config.with_streams_groups(self.streams()).with_session_timeouts_ms(
            self.get("group.min.session.timeout.ms").unwrap_or(6_000),
            self.get("group.max.session.timeout.ms").unwrap_or(1_800_000),
        )
    }

    fn share_groups(&self) -> ShareGroupConfig {
        let mut config = ShareGroupConfig::default();
        config = self.with(config, "group.share.assignment.interval.ms", |config, ms| {
            config.with_assignment_interval_ms(ms, (0, 15_000))
        });
        config = self.with(config, "group.share.heartbeat.interval.ms", |config, ms| {
            config.with_heartbeat_interval_ms(ms, heartbeat_bounds(ms))
        });
        config = self.with(config, "group.share.session.timeout.ms", |config, ms: i32| {
            config.with_session_timeout_ms(ms, (ms.min(45_000), ms.max(60_000)))
        });
        self.with(config, "group.share.max.size", ShareGroupConfig::with_max_size)
    }

    fn streams(&self) -> StreamsConfig {
        type C = StreamsConfig;
        let mut config = self.with(C::default(), "group.streams.max.size", C::with_max_size);
        let name = "group.streams.initial.rebalance.delay.ms";
        config = self.with(config, name, C::with_initial_rebalance_delay_ms);
        config = self.with(config, "group.streams.assignment.interval.ms", |config, ms| {
            config.with_assignment_interval_ms(ms, (0, 15_000))
        });
        config = self.with(config, "group.streams.num.standby.replicas", |config, replicas| {
            config.with_standby_replicas(replicas, 2)
        });
        config = self.with(config, "group.streams.heartbeat.interval.ms", |config, ms| {
            config.with_heartbeat_interval_ms(ms, heartbeat_bounds(ms))
        });
        self.with(config, "group.streams.session.timeout.ms", |config, ms: i32| {
            config.with_session_timeout_ms(ms, (ms.min(45_000), ms.max(60_000)))
        })
    }

    pub(crate) fn transactions(&self, mut config: TransactionConfig) -> TransactionConfig {
        type C = TransactionConfig;
        config = self.with(config, "transaction.max.timeout.ms", C::with_timeout_max_ms);
        config = self.with(config, "transactional.id.expiration.ms", C::with_expiration_ms);
        let name = "transaction.remove.expired.transaction.cleanup.interval.ms";
        self.with(config, name, C::with_expiry_interval_ms)
    }

    pub(crate) fn replication(&self) -> ReplicationConfig {
        let mut config = ReplicationConfig::default();
        self.read_into("log.segment.bytes", &mut config.log_segment_bytes);
        self.read_into("min.insync.replicas", &mut config.min_insync_replicas);
        self.read_into("replica.fetch.backoff.ms", &mut config.replica_fetch_backoff_ms);
        self.read_into("replica.fetch.max.bytes", &mut config.replica_fetch_max_bytes);
        self.read_into("replica.fetch.min.bytes", &mut config.replica_fetch_min_bytes);
        self.read_into(
            "replica.fetch.response.max.bytes",
            &mut config.replica_fetch_response_max_bytes,
        );
        self.read_into("replica.fetch.wait.max.ms", &mut config.replica_fetch_wait_max_ms);
        self.read_into("replica.lag.time.max.ms", &mut config.replica_lag_time_max_ms);
        if self.get::<String>("replica.selector.class").is_some() {
            config.replica_selector = ReplicaSelector::RackAware;
        }
        config
    }

    pub(crate) fn producers(&self) -> Result<ProducerConfig, ProducerConfigError> {
        let mut config = ProducerConfig::default();
        if let Some(ms) = self.get("producer.id.expiration.ms") {
            config = config.with_expiration_ms(ms)?;
        }
        match self.get("transaction.max.timeout.ms") {
            Some(ms) => config.with_transaction_timeout_max_ms(ms),
            None => Ok(config),
        }
    }
}
