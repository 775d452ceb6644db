//! The definitions of the group configs of Apache Kafka 4.4.0.
//!
//! The configs of consumer groups and streams groups are passed to the group coordinator. Share
//! group configs are validated and described, but have no effect: the broker has no share groups.

use super::definitions::find;
use super::{BrokerDefaults, ConfigOverrides};
use kafka_coordination::group::GroupSettings;
use kafka_coordination::group::streams::StreamsSettings;
use kafka_coordination::log::ConfigDefinition;
use kafka_coordination::log::ConfigType::{AnyString, Boolean, Int, ListOf, OneOf};

pub(super) const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const REBALANCE_DELAY: &str = "streams.initial.rebalance.delay.ms";
const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Kafka's `group.consumer.heartbeat.interval.ms`.
pub(crate) const DEFAULT_HEARTBEAT_MS: i32 = 5_000;
/// Kafka's `group.consumer.min.heartbeat.interval.ms` and
/// `group.consumer.max.heartbeat.interval.ms`.
const HEARTBEAT_BOUNDS: (i32, i32) = (5_000, 15_000);

const SHARE_GROUP_DOC: &str = "For share groups, which this broker does not have.";

/// A config whose default is the broker's config of the same name with the prefix `group.`.
macro_rules! with_group_synonym {
    ($name:literal, $kind:expr, $default:literal, $documentation:expr) => {
        ConfigDefinition::new($name, $kind, $default)
            .with_broker_synonym(concat!("group.", $name))
            .with_documentation($documentation)
    };
}

/// A config without a broker synonym.
macro_rules! without_broker_synonym {
    ($name:expr, $kind:expr, $default:literal) => {
        ConfigDefinition::new($name, $kind, $default)
            .with_default_synonym(Some(($name, $default)))
            .with_documentation(SHARE_GROUP_DOC)
    };
}

/// All group configs, sorted by name.
pub(crate) const DEFINITIONS: &[ConfigDefinition] = &[
    with_group_synonym!(
        "consumer.assignment.interval.ms",
        Int(0, 15_000),
        "1000",
        "The minimum time between two assignments of a consumer group."
    ),
    with_group_synonym!(
        "consumer.heartbeat.interval.ms",
        Int(HEARTBEAT_BOUNDS.0, HEARTBEAT_BOUNDS.1),
        "5000",
        "How often the members of a consumer group send heartbeats."
    ),
    with_group_synonym!(
        "consumer.session.timeout.ms",
        Int(45_000, 60_000),
        "45000",
        "The time without a heartbeat after which a member of a consumer group is fenced."
    ),
    without_broker_synonym!("errors.deadletterqueue.copy.record.enable", Boolean, "false"),
    without_broker_synonym!(DEAD_LETTER_TOPIC, AnyString, ""),
    with_group_synonym!("share.assignment.interval.ms", Int(0, 15_000), "1000", SHARE_GROUP_DOC),
    without_broker_synonym!(OFFSET_RESET, AnyString, "latest"),
    with_group_synonym!("share.delivery.count.limit", Int(2, 10), "5", SHARE_GROUP_DOC),
    with_group_synonym!("share.heartbeat.interval.ms", Int(5_000, 15_000), "5000", SHARE_GROUP_DOC),
    without_broker_synonym!("share.isolation.level", OneOf(ISOLATION_LEVELS), "read_uncommitted"),
    with_group_synonym!(
        "share.partition.max.record.locks",
        Int(100, 4_000),
        "2000",
        SHARE_GROUP_DOC
    ),
    with_group_synonym!(
        "share.record.lock.duration.ms",
        Int(15_000, 60_000),
        "30000",
        SHARE_GROUP_DOC
    ),
    without_broker_synonym!("share.renew.acknowledge.enable", Boolean, "true"),
    with_group_synonym!("share.session.timeout.ms", Int(45_000, 60_000), "45000", SHARE_GROUP_DOC),
    with_group_synonym!(
        "streams.assignment.interval.ms",
        Int(0, 15_000),
        "1000",
        "The minimum time between two assignments of a streams group."
    ),
    ConfigDefinition::new("streams.assignor.name", OneOf(&["sticky"]), "sticky")
        .with_broker_synonym("group.streams.assignors")
        .with_documentation("The assignor of a streams group's tasks."),
    with_group_synonym!(
        "streams.heartbeat.interval.ms",
        Int(5_000, 15_000),
        "5000",
        "How often the members of a streams group send heartbeats."
    ),
    with_group_synonym!(
        "streams.initial.rebalance.delay.ms",
        Int(0, i32::MAX),
        "3000",
        "How long the first assignment of a streams group waits for more members."
    ),
    with_group_synonym!(
        "streams.num.standby.replicas",
        Int(0, 2),
        "0",
        "The number of standby replicas of each stateful task."
    ),
    with_group_synonym!(
        "streams.rack.aware.assignment.tags",
        ListOf(&[]),
        "",
        "The client tags that each member should have. The sticky assignor ignores them."
    ),
    with_group_synonym!(
        "streams.session.timeout.ms",
        Int(45_000, 60_000),
        "45000",
        "The time without a heartbeat after which a member of a streams group is fenced."
    ),
];

const ISOLATION_LEVELS: &[&str] = &["read_committed", "read_uncommitted"];

/// The bounds of a group's heartbeat interval: Kafka's range, widened to include `heartbeat_ms`.
pub(crate) fn heartbeat_bounds(heartbeat_ms: i32) -> (i32, i32) {
    (HEARTBEAT_BOUNDS.0.min(heartbeat_ms), HEARTBEAT_BOUNDS.1.max(heartbeat_ms))
}

/// Validates the configs of a group. The error is Kafka's message.
pub(crate) fn validate(
    defaults: &BrokerDefaults,
    overrides: &ConfigOverrides,
) -> Result<(), String> {
    for (name, value) in overrides {
        let definition =
            find(DEFINITIONS, name).ok_or_else(|| format!("Unknown group config name: {name}"))?;
        let (min, max) = heartbeat_bounds(defaults.heartbeat_ms);
        let kind = if name == HEARTBEAT_INTERVAL { Int(min, max) } else { definition.kind };
        kind.check(name, value).map_err(|error| match (kind, int_override(overrides, name)) {
            // Kafka has this message for the bounds that it takes from broker configs.
            (Int(min, max), Some(_)) if name != REBALANCE_DELAY && name != STANDBY_REPLICAS => {
                format!("{name} must be in the range {min} to {max} inclusive.")
            }
            _ => error.to_string(),
        })?;
    }
    // Of a duration only the leading `P` is checked.
    let is_reset =
        |it: &str| matches!(it, "earliest" | "latest") || it.starts_with("by_duration:P");
    if let Some(reset) = overrides.get(OFFSET_RESET).map(|it| it.trim()).filter(|it| !is_reset(it))
    {
        return Err(format!(
            "Invalid value {reset} for configuration {OFFSET_RESET}: The value must be either \
             'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'."
        ));
    }
    if overrides.get(DEAD_LETTER_TOPIC).is_some_and(|topic| topic.trim().starts_with("__")) {
        return Err(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"));
    }
    Ok(())
}

fn int_override(overrides: &ConfigOverrides, name: &str) -> Option<i32> {
    overrides.get(name)?.trim().parse().ok()
}

/// The configs of a consumer or share group that the coordinator applies.
pub(crate) fn consumer_settings(overrides: &ConfigOverrides) -> GroupSettings {
    let mut configs = GroupSettings::default();
    configs.consumer_assignment_interval_ms = int_override(overrides, ASSIGNMENT_INTERVAL);
    configs.consumer_heartbeat_interval_ms = int_override(overrides, HEARTBEAT_INTERVAL);
    configs.consumer_session_timeout_ms = int_override(overrides, SESSION_TIMEOUT);
    configs.share_assignment_interval_ms = int_override(overrides, "share.assignment.interval.ms");
    configs.share_heartbeat_interval_ms = int_override(overrides, "share.heartbeat.interval.ms");
    configs.share_session_timeout_ms = int_override(overrides, "share.session.timeout.ms");
    configs
}

/// The configs of a streams group that the coordinator applies.
pub(crate) fn streams_settings(overrides: &ConfigOverrides) -> StreamsSettings {
    let tags = |list: &String| {
        list.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(Into::into).collect()
    };
    let mut configs = StreamsSettings::default();
    configs.assignment_interval_ms = int_override(overrides, "streams.assignment.interval.ms");
    configs.assignor = overrides.get("streams.assignor.name").map(|name| name.trim().into());
    configs.heartbeat_interval_ms = int_override(overrides, "streams.heartbeat.interval.ms");
    configs.initial_rebalance_delay_ms = int_override(overrides, REBALANCE_DELAY);
    configs.rack_aware_tags = overrides.get("streams.rack.aware.assignment.tags").map(tags);
    configs.session_timeout_ms = int_override(overrides, "streams.session.timeout.ms");
    configs.standby_replicas = int_override(overrides, STANDBY_REPLICAS);
    configs
}
