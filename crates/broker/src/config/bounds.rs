//! The broker configs that bound other configs, and the rules between static configs.
//!
//! What Kafka starts with, this broker starts with. What Kafka refuses is an error, or a warning if
//! this broker can run with it.

use super::file::{ConfigError, Problems};
use super::static_config::{
    ANY_INT, NON_NEGATIVE_INT, POSITIVE_INT, StaticConfig, broker_config, default_of,
};
use kafka_coordination::log::ConfigDefinition;
use kafka_coordination::log::ConfigType::Int;
use std::ops::RangeInclusive;
use std::time::Duration;

pub(crate) const KAFKA_REFUSES: &str = "Kafka does not start with this";
const FETCH_WAIT: &str = "replica.fetch.wait.max.ms";
const SOCKET_TIMEOUT: &str = "replica.socket.timeout.ms";
const MIN_CLASSIC_SESSION: &str = "group.min.session.timeout.ms";
const MAX_CLASSIC_SESSION: &str = "group.max.session.timeout.ms";

/// An invalid value of these configs only gets a warning, since an error would stop a broker that can run.
pub(super) const LENIENT_CONFIGS: &[ConfigDefinition] = &[
    broker_config("fetch.max.bytes", Int(1_024, i32::MAX), "57671680"),
    broker_config("group.consumer.max.assignment.interval.ms", NON_NEGATIVE_INT, "15000"),
    broker_config("group.consumer.max.heartbeat.interval.ms", POSITIVE_INT, "15000"),
    broker_config("group.consumer.max.session.timeout.ms", POSITIVE_INT, "60000"),
    broker_config("group.consumer.min.assignment.interval.ms", NON_NEGATIVE_INT, "0"),
    broker_config("group.consumer.min.heartbeat.interval.ms", POSITIVE_INT, "5000"),
    broker_config("group.consumer.min.session.timeout.ms", POSITIVE_INT, "45000"),
    broker_config("group.share.max.assignment.interval.ms", NON_NEGATIVE_INT, "15000"),
    broker_config("group.share.max.delivery.count.limit", Int(5, 25), "10"),
    broker_config("group.share.max.heartbeat.interval.ms", POSITIVE_INT, "15000"),
    broker_config("group.share.max.partition.max.record.locks", Int(2_000, 10_000), "4000"),
    broker_config("group.share.max.record.lock.duration.ms", Int(30_000, 3_600_000), "60000"),
    broker_config("group.share.max.session.timeout.ms", POSITIVE_INT, "60000"),
    broker_config("group.share.min.assignment.interval.ms", NON_NEGATIVE_INT, "0"),
    broker_config("group.share.min.delivery.count.limit", Int(2, 5), "2"),
    broker_config("group.share.min.heartbeat.interval.ms", POSITIVE_INT, "5000"),
    broker_config("group.share.min.partition.max.record.locks", Int(100, 2_000), "100"),
    broker_config("group.share.min.session.timeout.ms", POSITIVE_INT, "45000"),
    broker_config("group.streams.max.assignment.interval.ms", NON_NEGATIVE_INT, "15000"),
    broker_config("group.streams.max.heartbeat.interval.ms", POSITIVE_INT, "15000"),
    broker_config("group.streams.max.session.timeout.ms", POSITIVE_INT, "60000"),
    broker_config("group.streams.max.standby.replicas", NON_NEGATIVE_INT, "2"),
    broker_config("group.streams.max.warmup.replicas", NON_NEGATIVE_INT, "20"),
    broker_config("group.streams.min.assignment.interval.ms", NON_NEGATIVE_INT, "0"),
    broker_config("group.streams.min.heartbeat.interval.ms", POSITIVE_INT, "5000"),
    broker_config("group.streams.min.session.timeout.ms", POSITIVE_INT, "45000"),
    broker_config("group.streams.min.task.offset.interval.ms", POSITIVE_INT, "15000"),
    broker_config("group.streams.num.warmup.replicas", NON_NEGATIVE_INT, "2"),
    broker_config("group.streams.task.offset.interval.ms", POSITIVE_INT, "60000"),
    broker_config("replica.socket.timeout.ms", ANY_INT, "30000"),
];

/// A group config, by the broker configs that are its default and its bounds.
struct Bounded {
    default: &'static str,
    min: Option<&'static str>,
    max: Option<&'static str>,
}

macro_rules! bounded {
    ($group_type:literal, $name:literal) => {
        Bounded {
            default: concat!("group.", $group_type, ".", $name),
            min: Some(concat!("group.", $group_type, ".min.", $name)),
            max: Some(concat!("group.", $group_type, ".max.", $name)),
        }
    };
}

/// A default above the default of its maximum can be an error for these configs.
const CAPPED: &[Bounded] = &[
    bounded!("consumer", "assignment.interval.ms"),
    bounded!("share", "assignment.interval.ms"),
    bounded!("share", "delivery.count.limit"),
    bounded!("share", "partition.max.record.locks"),
    bounded!("share", "record.lock.duration.ms"),
    bounded!("streams", "assignment.interval.ms"),
    Bounded {
        default: "group.streams.num.standby.replicas",
        min: None,
        ..bounded!("streams", "standby.replicas")
    },
];

/// A default outside its bounds only gets a warning for these configs.
const UNCAPPED: &[Bounded] = &[
    bounded!("consumer", "heartbeat.interval.ms"),
    bounded!("consumer", "session.timeout.ms"),
    bounded!("share", "heartbeat.interval.ms"),
    bounded!("share", "session.timeout.ms"),
    bounded!("streams", "heartbeat.interval.ms"),
    bounded!("streams", "session.timeout.ms"),
    Bounded { max: None, ..bounded!("streams", "task.offset.interval.ms") },
    Bounded {
        default: "group.streams.num.warmup.replicas",
        min: None,
        ..bounded!("streams", "warmup.replicas")
    },
];

/// The values that the broker can work with, where Kafka's definition has more. It takes the nearest.
const USABLE: &[(&str, RangeInclusive<i64>)] = &[
    ("broker.heartbeat.interval.ms", 1..=i64::MAX),
    ("default.replication.factor", -1..=i16::MAX as i64),
    ("group.initial.rebalance.delay.ms", 0..=i64::MAX),
    (MAX_CLASSIC_SESSION, 0..=i64::MAX),
    (MIN_CLASSIC_SESSION, 0..=i64::MAX),
    ("initial.broker.registration.timeout.ms", 1..=i64::MAX),
    ("offset.metadata.max.bytes", 0..=i64::MAX),
    ("offsets.topic.segment.bytes", SEGMENT_BYTES),
    ("quota.window.num", 1..=10_000),
    ("replica.fetch.max.bytes", 1..=i64::MAX),
    ("replica.fetch.min.bytes", 0..=i64::MAX),
    ("replica.fetch.response.max.bytes", 1..=i64::MAX),
    (FETCH_WAIT, 0..=i64::MAX),
    ("replica.lag.time.max.ms", 2..=i64::MAX),
    (SOCKET_TIMEOUT, 1..=i64::MAX),
    ("share.coordinator.state.topic.segment.bytes", SEGMENT_BYTES),
    ("transaction.state.log.segment.bytes", SEGMENT_BYTES),
];
/// The controller creates no topic with smaller segments.
const SEGMENT_BYTES: RangeInclusive<i64> = 1 << 20..=i64::MAX;

/// The value that the broker takes instead of one that it cannot work with.
pub(super) fn nearest_usable(name: &str, value: &str) -> Option<i64> {
    let (_, range) = USABLE.iter().find(|(it, _)| *it == name)?;
    let value: i64 = value.parse().ok().filter(|it| !range.contains(it))?;
    Some(value.clamp(*range.start(), *range.end()))
}

impl StaticConfig {
    /// The bounds of a group config, which may be named by its broker synonym. They are widened to
    /// include the broker's own value, and are those of `i32` where Kafka has none.
    pub(crate) fn bounds(&self, name: &str) -> (i32, i32) {
        let is_named = |it: &&Bounded| matches!(it.default.strip_suffix(name), Some("" | "group."));
        CAPPED.iter().chain(UNCAPPED).find(is_named).map_or((i32::MIN, i32::MAX), |it| {
            let own: i32 = self.value(it.default);
            let min = it.min.map_or(i32::MIN, |min| own.min(self.value(min)));
            (min, it.max.map_or(i32::MAX, |max| own.max(self.value(max))))
        })
    }

    /// The bounds of the session timeouts of classic groups.
    pub(super) fn classic_session_bounds(&self) -> (i32, i32) {
        let max: i32 = self.value(MAX_CLASSIC_SESSION);
        (max.min(self.value(MIN_CLASSIC_SESSION)), max)
    }

    /// How long a follower waits for a response.
    pub(crate) fn replica_socket_timeout(&self) -> Duration {
        let configured = self.get(SOCKET_TIMEOUT).filter(|ms: &u64| *ms >= self.value(FETCH_WAIT));
        Duration::from_millis(configured.unwrap_or_else(|| default_of(SOCKET_TIMEOUT)))
    }

    /// Checks the rules between configs, and adds the warnings.
    pub(crate) fn check(&self, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        let mut problems = Problems::default();
        let number = |name: &str| self.value::<i64>(name);
        let mut at_most = |name: &str, max: &str, was_accepted: bool| {
            let (value, limit) = (number(name), number(max));
            let message = format!("{value} exceeds {max} ({limit}). Change one of them");
            if value > limit && was_accepted {
                warnings.push(format!("{name}: {message}. {KAFKA_REFUSES}"));
            } else if value > limit {
                problems.add(ConfigError::new(name, message));
            }
        };
        for (configs, is_capped) in [(CAPPED, true), (UNCAPPED, false)] {
            for &Bounded { default, min, max } in configs {
                if let Some(min) = min {
                    at_most(min, default, true);
                }
                if let Some(max) = max {
                    at_most(default, max, !is_capped || number(default) <= default_of(max));
                }
            }
        }
        at_most("group.share.max.size", "group.share.max.share.sessions", true);
        // An idle follower must neither leave the ISR nor time out.
        at_most(FETCH_WAIT, "replica.lag.time.max.ms", false);
        at_most(FETCH_WAIT, SOCKET_TIMEOUT, number(FETCH_WAIT) <= default_of(SOCKET_TIMEOUT));
        for group_type in ["consumer", "share", "streams"] {
            let heartbeat = format!("group.{group_type}.heartbeat.interval.ms");
            let session = format!("group.{group_type}.session.timeout.ms");
            if !(1..number(&session)).contains(&number(&heartbeat)) {
                let message =
                    format!("expected a positive value below {session} ({})", number(&session));
                problems.add(ConfigError::new(&heartbeat, message));
            }
        }
        self.warn_of_values(warnings);
        problems.finish()
    }

    fn warn_of_values(&self, warnings: &mut Vec<String>) {
        for (name, value) in self.iter() {
            if let Some(nearest) = nearest_usable(name, value) {
                warnings.push(format!("{name}: {nearest} is used, the nearest value that works"));
            } else if let Some(ConfigDefinition { kind: Int(min, max), .. }) =
                LENIENT_CONFIGS.iter().find(|it| it.name == name && value.is_empty())
            {
                warnings.push(format!(
                    "{name}: expected a number from {min} to {max}, so the default is used. \
                     {KAFKA_REFUSES}"
                ));
            }
        }
        if self.value::<i32>(MIN_CLASSIC_SESSION) > self.value(MAX_CLASSIC_SESSION) {
            warnings.push(format!(
                "{MIN_CLASSIC_SESSION}: {MAX_CLASSIC_SESSION} is lower, and is used"
            ));
        }
        let retentions = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];
        if let Some((name, 0_i64)) = retentions.iter().find_map(|it| Some((it, self.get(it)?))) {
            warnings.push(format!(
                "{name}: 0 deletes records at once, and -1 keeps them. {KAFKA_REFUSES}"
            ));
        }
    }
}
