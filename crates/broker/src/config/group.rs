//! The definitions of the group configs of Apache Kafka 4.4.0.
//!
//! They are passed to the group coordinator, and to the share partitions that the broker leads.

use super::definitions::find;
use super::static_config::{NON_NEGATIVE_INT, POSITIVE_INT, StaticConfig};
use super::{BrokerDefaults, ConfigOverrides};
use kafka_coordination::group::GroupSettings;
use kafka_coordination::group::streams::StreamsSettings;
use kafka_coordination::log::ConfigDefinition;
use kafka_coordination::log::ConfigType::{AnyString, Boolean, Int, ListOf, Long, OneOf};
use kafka_coordination::wire::dispatch::{ShareOffsetReset, SharePartitionConfig};

const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const REBALANCE_DELAY: &str = "streams.initial.rebalance.delay.ms";
const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
const TASK_OFFSET_INTERVAL: &str = "streams.task.offset.interval.ms";
const RECOVERY_LAG: &str = "streams.acceptable.recovery.lag";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Kafka's `group.consumer.heartbeat.interval.ms`.
pub(crate) const DEFAULT_HEARTBEAT_MS: i32 = 5_000;

const SHARE_GROUP_DOC: &str = "For share groups.";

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

/// The public group configs, sorted by name. [`StaticConfig::bounds`] narrows their ranges.
pub(crate) const DEFINITIONS: &[ConfigDefinition] = &[
    with_group_synonym!(
        "consumer.assignment.interval.ms",
        NON_NEGATIVE_INT,
        "1000",
        "The minimum time between two assignments of a consumer group."
    ),
    with_group_synonym!(
        "consumer.heartbeat.interval.ms",
        POSITIVE_INT,
        "5000",
        "How often the members of a consumer group send heartbeats."
    ),
    with_group_synonym!(
        "consumer.session.timeout.ms",
        POSITIVE_INT,
        "45000",
        "The time without a heartbeat after which a member of a consumer group is fenced."
    ),
    without_broker_synonym!("errors.deadletterqueue.copy.record.enable", Boolean, "false"),
    without_broker_synonym!(DEAD_LETTER_TOPIC, AnyString, ""),
    with_group_synonym!("share.assignment.interval.ms", NON_NEGATIVE_INT, "1000", SHARE_GROUP_DOC),
    without_broker_synonym!(OFFSET_RESET, AnyString, "latest"),
    with_group_synonym!("share.delivery.count.limit", Int(2, i32::MAX), "5", SHARE_GROUP_DOC),
    with_group_synonym!("share.heartbeat.interval.ms", POSITIVE_INT, "5000", SHARE_GROUP_DOC),
    without_broker_synonym!("share.isolation.level", OneOf(ISOLATION_LEVELS), "read_uncommitted"),
    with_group_synonym!(
        "share.partition.max.record.locks",
        Int(100, i32::MAX),
        "2000",
        SHARE_GROUP_DOC
    ),
    with_group_synonym!(
        "share.record.lock.duration.ms",
        Int(1_000, i32::MAX),
        "30000",
        SHARE_GROUP_DOC
    ),
    without_broker_synonym!("share.renew.acknowledge.enable", Boolean, "true"),
    with_group_synonym!("share.session.timeout.ms", POSITIVE_INT, "45000", SHARE_GROUP_DOC),
    with_group_synonym!(
        "streams.assignment.interval.ms",
        NON_NEGATIVE_INT,
        "1000",
        "The minimum time between two assignments of a streams group."
    ),
    ConfigDefinition::new("streams.assignor.name", OneOf(&["sticky"]), "sticky")
        .with_broker_synonym("group.streams.assignors")
        .with_documentation("The assignor of a streams group's tasks."),
    with_group_synonym!(
        "streams.heartbeat.interval.ms",
        POSITIVE_INT,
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
        NON_NEGATIVE_INT,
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
        POSITIVE_INT,
        "45000",
        "The time without a heartbeat after which a member of a streams group is fenced."
    ),
];

/// The group configs that are internal in Kafka. The broker applies those that it passes to clients.
pub(crate) const INTERNAL_DEFINITIONS: &[ConfigDefinition] = &[
    ConfigDefinition::new("consumer.assignor.offload.enable", Boolean, "true"),
    ConfigDefinition::new("share.assignor.offload.enable", Boolean, "true"),
    ConfigDefinition::new(RECOVERY_LAG, Long(0), "10000"),
    ConfigDefinition::new("streams.assignor.offload.enable", Boolean, "true"),
    ConfigDefinition::new("streams.num.warmup.replicas", NON_NEGATIVE_INT, "2"),
    ConfigDefinition::new(TASK_OFFSET_INTERVAL, POSITIVE_INT, "60000"),
];

const ISOLATION_LEVELS: &[&str] = &["read_committed", "read_uncommitted"];

/// Checks a value of a group config, or of its broker synonym, against the broker's bounds. The
/// error is Kafka's message.
pub(super) fn check_bounds(
    defaults: &BrokerDefaults,
    name: &str,
    value: &str,
) -> Result<(), String> {
    match defaults.static_config.bounds(name) {
        (min, max) if value.trim().parse().ok().is_none_or(|it: i32| (min..=max).contains(&it)) => {
            Ok(())
        }
        (i32::MIN, max) => Err(format!("{name} must be less than or equal to {max}")),
        (min, i32::MAX) => Err(format!("{name} must be greater than or equal to {min}")),
        (min, max) => Err(format!("{name} must be in the range {min} to {max} inclusive.")),
    }
}

/// Validates the configs of a group. The error is Kafka's message.
pub(crate) fn validate(
    defaults: &BrokerDefaults,
    overrides: &ConfigOverrides,
) -> Result<(), String> {
    for (name, value) in overrides {
        let definition = find(DEFINITIONS, name)
            .or_else(|| find(INTERNAL_DEFINITIONS, name))
            .ok_or_else(|| format!("Unknown group config name: {name}"))?;
        definition.kind.check(name, value).map_err(|error| error.to_string())?;
        check_bounds(defaults, name, &definition.kind.canonical(value))?;
    }
    for group_type in ["consumer", "share", "streams"] {
        let effective = |name: &str| {
            int_override(overrides, name)
                .unwrap_or_else(|| defaults.static_config.value(&format!("group.{name}")))
        };
        let session = format!("{group_type}.session.timeout.ms");
        let heartbeat = format!("{group_type}.heartbeat.interval.ms");
        if effective(&session) <= effective(&heartbeat) {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
    }
    if let Some(reset) =
        overrides.get(OFFSET_RESET).map(|it| it.trim()).filter(|it| offset_reset(it).is_none())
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
    configs.acceptable_recovery_lag =
        overrides.get(RECOVERY_LAG).and_then(|it| it.trim().parse().ok());
    configs.assignment_interval_ms = int_override(overrides, "streams.assignment.interval.ms");
    configs.assignor = overrides.get("streams.assignor.name").map(|name| name.trim().into());
    configs.heartbeat_interval_ms = int_override(overrides, "streams.heartbeat.interval.ms");
    configs.initial_rebalance_delay_ms = int_override(overrides, REBALANCE_DELAY);
    configs.rack_aware_tags = overrides.get("streams.rack.aware.assignment.tags").map(tags);
    configs.session_timeout_ms = int_override(overrides, "streams.session.timeout.ms");
    configs.standby_replicas = int_override(overrides, STANDBY_REPLICAS);
    configs.task_offset_interval_ms = int_override(overrides, TASK_OFFSET_INTERVAL);
    configs
}

/// The configs of a share group that a partition leader applies, within its bounds.
pub(crate) fn share_partition_config<'a>(
    mut config: SharePartitionConfig,
    static_config: &StaticConfig,
    overrides: impl Iterator<Item = (&'a str, &'a str)>,
) -> SharePartitionConfig {
    fn set<T>(field: &mut T, value: Option<T>) {
        if let Some(value) = value {
            *field = value;
        }
    }
    for (name, value) in overrides {
        let value = value.trim();
        let is_true = value.eq_ignore_ascii_case("true");
        let bounded = || {
            let (min, max) = static_config.bounds(name);
            value.parse::<i32>().ok()?.clamp(min, max).try_into().ok()
        };
        match name {
            LOCK_DURATION => set(&mut config.lock_duration_ms, bounded()),
            "share.delivery.count.limit" => set(
                &mut config.delivery_count_limit,
                bounded().and_then(|it: u32| it.try_into().ok()),
            ),
            "share.partition.max.record.locks" => set(&mut config.max_record_locks, bounded()),
            OFFSET_RESET => set(&mut config.offset_reset, offset_reset(value)),
            "share.isolation.level" => {
                config.read_committed = value.eq_ignore_ascii_case("read_committed");
            }
            "share.renew.acknowledge.enable" => config.renew_acknowledge = is_true,
            DEAD_LETTER_TOPIC if !value.is_empty() => config.dead_letter_topic = Some(value.into()),
            "errors.deadletterqueue.copy.record.enable" => config.dead_letter_copy_record = is_true,
            _ => {}
        }
    }
    config
}

/// Parses `share.auto.offset.reset`.
fn offset_reset(value: &str) -> Option<ShareOffsetReset> {
    match value {
        "earliest" => Some(ShareOffsetReset::Earliest),
        "latest" => Some(ShareOffsetReset::Latest),
        _ => Some(ShareOffsetReset::ByDuration {
            millis: duration_ms(value.strip_prefix("by_duration:")?)?,
        }),
    }
}

/// Parses an ISO 8601 duration of the form `PnDTnHnMn.nS` that is not negative, as Java does.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('+').unwrap_or(&text).strip_prefix('P')?;
    let (mut days, mut time) = text.split_once('T').unwrap_or((text, ""));
    let mut total = 0_i64;
    for (unit, unit_ms) in [('D', 86_400_000), ('H', 3_600_000), ('M', 60_000), ('S', 1_000)] {
        let part = if unit == 'D' { &mut days } else { &mut time };
        let Some((number, rest)) = part.split_once(unit) else { continue };
        let with_fraction = number.split_once(['.', ',']).filter(|_| unit == 'S');
        let (whole, fraction) = with_fraction.unwrap_or((number, ""));
        let fraction = i64::from(format!("0{fraction:0<9}").parse::<u32>().ok()?) / 1_000_000;
        let fraction = if whole.starts_with('-') { -fraction } else { fraction };
        let ms = whole.parse::<i64>().ok()?.saturating_mul(unit_ms).saturating_add(fraction);
        (total, *part) = (total.saturating_add(ms), rest);
    }
    let is_whole = days.is_empty() && time.is_empty() && text.ends_with(['D', 'H', 'M', 'S']);
    (is_whole && total >= 0).then_some(total)
}

#[cfg(test)]
mod tests {
    use super::duration_ms;

    #[test]
    fn durations_of_share_groups_are_parsed_as_in_java() {
        for (text, ms) in [("P1DT2H3M4.5S", 93_784_500), ("pt1m", 60_000), ("PT1H-1M", 3_540_000)] {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        for text in ["", "P", "P1DT", "PT1D", "PT1.5H", "PT1M1H", "-PT1S", "PT-1S", "PT1.xS", "P1Y"]
        {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
