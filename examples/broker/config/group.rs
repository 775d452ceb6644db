//! The definitions of the group configs of Apache Kafka 4.4.0.
//!
//! The configs of consumer groups and streams groups are passed to the group coordinator. Share
//! group configs are validated and described, but have no effect: the broker has no share groups.

use super::definitions::{Definition, new, with_synonym};
use super::value::Kind::{AnyString, Boolean, Bounded, Int, ListOf, OffsetReset, OneOf};
use super::{ConfigOverrides, Defaults};
use kafka_coordination::group::GroupSettings;
use kafka_coordination::group::streams::StreamsSettings;

pub(super) const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Kafka's `group.consumer.heartbeat.interval.ms`.
pub(crate) const DEFAULT_HEARTBEAT_MS: i32 = 5_000;
/// Kafka's `group.consumer.min.heartbeat.interval.ms` and
/// `group.consumer.max.heartbeat.interval.ms`.
const HEARTBEAT_BOUNDS: (i32, i32) = (5_000, 15_000);

const NO_SHARE_GROUPS: &str = "For share groups, which this broker does not have.";

/// A config whose default is the broker's config of the same name with the prefix `group.`.
macro_rules! inherited {
    ($name:literal, $kind:expr, $default:literal, $documentation:expr) => {
        with_synonym($name, $kind, $default, concat!("group.", $name)).documentation($documentation)
    };
}

/// A config without a broker synonym.
macro_rules! without_broker_synonym {
    ($name:expr, $kind:expr, $default:literal) => {
        new($name, $kind, $default)
            .with_default_synonym(Some(($name, $default)))
            .documentation(NO_SHARE_GROUPS)
    };
}

/// All group configs, sorted by name.
pub(crate) const DEFINITIONS: &[Definition] = &[
    inherited!(
        "consumer.assignment.interval.ms",
        Bounded(0, 15_000),
        "1000",
        "The minimum time between two assignments of a consumer group."
    ),
    inherited!(
        "consumer.heartbeat.interval.ms",
        Bounded(HEARTBEAT_BOUNDS.0, HEARTBEAT_BOUNDS.1),
        "5000",
        "How often the members of a consumer group send heartbeats."
    ),
    inherited!(
        "consumer.session.timeout.ms",
        Bounded(45_000, 60_000),
        "45000",
        "The time without a heartbeat after which a member of a consumer group is fenced."
    ),
    without_broker_synonym!("errors.deadletterqueue.copy.record.enable", Boolean, "false"),
    without_broker_synonym!(DEAD_LETTER_TOPIC, AnyString, ""),
    inherited!("share.assignment.interval.ms", Bounded(0, 15_000), "1000", NO_SHARE_GROUPS),
    without_broker_synonym!("share.auto.offset.reset", OffsetReset, "latest"),
    inherited!("share.delivery.count.limit", Bounded(2, 10), "5", NO_SHARE_GROUPS),
    inherited!("share.heartbeat.interval.ms", Bounded(5_000, 15_000), "5000", NO_SHARE_GROUPS),
    without_broker_synonym!("share.isolation.level", OneOf(ISOLATION_LEVELS), "read_uncommitted"),
    inherited!("share.partition.max.record.locks", Bounded(100, 4_000), "2000", NO_SHARE_GROUPS),
    inherited!("share.record.lock.duration.ms", Bounded(15_000, 60_000), "30000", NO_SHARE_GROUPS),
    without_broker_synonym!("share.renew.acknowledge.enable", Boolean, "true"),
    inherited!("share.session.timeout.ms", Bounded(45_000, 60_000), "45000", NO_SHARE_GROUPS),
    inherited!(
        "streams.assignment.interval.ms",
        Bounded(0, 15_000),
        "1000",
        "The minimum time between two assignments of a streams group."
    ),
    with_synonym("streams.assignor.name", OneOf(&["sticky"]), "sticky", "group.streams.assignors")
        .documentation("The assignor of a streams group's tasks."),
    inherited!(
        "streams.heartbeat.interval.ms",
        Bounded(5_000, 15_000),
        "5000",
        "How often the members of a streams group send heartbeats."
    ),
    inherited!(
        "streams.initial.rebalance.delay.ms",
        Int(0, i32::MAX),
        "3000",
        "How long the first assignment of a streams group waits for more members."
    ),
    inherited!(
        "streams.num.standby.replicas",
        Int(0, 2),
        "0",
        "The number of standby replicas of each stateful task."
    ),
    inherited!(
        "streams.rack.aware.assignment.tags",
        ListOf(&[]),
        "",
        "The client tags that each member should have. The sticky assignor ignores them."
    ),
    inherited!(
        "streams.session.timeout.ms",
        Bounded(45_000, 60_000),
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
pub(crate) fn validate(defaults: &Defaults, overrides: &ConfigOverrides) -> Result<(), String> {
    for (name, value) in overrides {
        let definition = Definition::find(DEFINITIONS, name)
            .ok_or_else(|| format!("Unknown group config name: {name}"))?;
        let (min, max) = heartbeat_bounds(defaults.heartbeat_ms);
        let kind = if name == HEARTBEAT_INTERVAL { Bounded(min, max) } else { definition.kind };
        kind.check(name, value)?;
    }
    if overrides.get(DEAD_LETTER_TOPIC).is_some_and(|topic| topic.trim().starts_with("__")) {
        return Err(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"));
    }
    Ok(())
}

fn int(overrides: &ConfigOverrides, name: &str) -> Option<i32> {
    overrides.get(name)?.trim().parse().ok()
}

/// The configs of a consumer group that the coordinator applies.
pub(crate) fn for_coordinator(overrides: &ConfigOverrides) -> GroupSettings {
    let mut configs = GroupSettings::default();
    configs.consumer_assignment_interval_ms = int(overrides, ASSIGNMENT_INTERVAL);
    configs.consumer_heartbeat_interval_ms = int(overrides, HEARTBEAT_INTERVAL);
    configs.consumer_session_timeout_ms = int(overrides, SESSION_TIMEOUT);
    configs
}

/// The configs of a streams group that the coordinator applies.
pub(crate) fn for_streams(overrides: &ConfigOverrides) -> StreamsSettings {
    let tags = |list: &String| {
        list.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(Into::into).collect()
    };
    let mut configs = StreamsSettings::default();
    configs.assignment_interval_ms = int(overrides, "streams.assignment.interval.ms");
    configs.assignor = overrides.get("streams.assignor.name").map(|name| name.trim().into());
    configs.heartbeat_interval_ms = int(overrides, "streams.heartbeat.interval.ms");
    configs.initial_rebalance_delay_ms = int(overrides, "streams.initial.rebalance.delay.ms");
    configs.rack_aware_tags = overrides.get("streams.rack.aware.assignment.tags").map(tags);
    configs.session_timeout_ms = int(overrides, "streams.session.timeout.ms");
    configs.standby_replicas = int(overrides, "streams.num.standby.replicas");
    configs
}
