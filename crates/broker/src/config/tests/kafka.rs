//! Compares the broker configs with the definitions of Apache Kafka 4.4.0, from `Definitions.java`.

use super::overrides;
use crate::args::Args;
use crate::broker::Broker;
use crate::config::bounds::KAFKA_REFUSES;
use crate::config::{BrokerDefaults, dynamic_broker, group, static_config};
use kafka_coordination::log::ConfigType;
use kafka_coordination::wire::dispatch::SharePartitionConfig;
use std::collections::{BTreeMap, BTreeSet};

/// A listener with SASL, which makes the broker read `SASL_NUMBERS`.
const SASL: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=PLAIN\n\
    listener.name.sasl_plaintext.plain.sasl.jaas.config=\
    org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;";
const SASL_NUMBERS: [&str; 3] =
    [FAILURE_DELAY, "connections.max.reauth.ms", "sasl.server.max.receive.size"];
const FAILURE_DELAY: &str = "connection.failed.authentication.delay.ms";

/// The type, the default and the other columns of each config.
fn kafkas() -> BTreeMap<&'static str, Vec<&'static str>> {
    let rows = include_str!("definitions.txt").lines().map(|it| it.split_once('\t').unwrap());
    rows.map(|(name, columns)| (name, columns.split('\t').collect())).collect()
}

/// Loads `KEY=VALUE` pairs that are separated by spaces.
fn load(configs: &str) -> Result<Args, clap::Error> {
    Args::with_properties(format!("{SASL}\n{}", configs.replace(' ', "\n")), "")
}

fn says_kafka_refuses(args: &Args) -> bool {
    args.warnings.iter().any(|it| it.contains(KAFKA_REFUSES))
}

#[test]
fn each_config_has_kafkas_type_default_and_range() {
    const TYPES: [&str; 7] = ["BOOLEAN", "STRING", "INT", "SHORT", "LONG", "DOUBLE", "LIST"];
    let kafkas = kafkas();
    for (name, definition) in dynamic_broker::definitions() {
        let Some(kind) = static_config::config_type(name) else { continue };
        let column = |index| kafkas[name].get(index).copied().unwrap_or_default();
        assert_eq!(TYPES[usize::try_from(kind.id()).unwrap() - 1], column(0), "{name}");
        let default = definition.default_synonym.filter(|it| it.0 == name);
        assert_eq!(default.map_or("", |it| it.1), column(1), "{name}");
        let range: [i64; 2] = match kind {
            // Kafka checks these after its definitions, which the next test covers.
            _ if ["log.retention.ms", "log.roll.ms"].contains(&name) => continue,
            // Its range is that of `flush.ms`, to which a negative value is raised.
            _ if name == "log.flush.interval.ms" => continue,
            // Only the one class that Kafka has.
            _ if name == "replica.selector.class" => continue,
            ConfigType::Short(min) => [min.into(), i16::MAX.into()],
            ConfigType::Int(min, max) => [min.into(), max.into()],
            ConfigType::Long(min) => [min, i64::MAX],
            ConfigType::OneOf(ours)
            | ConfigType::OneOfIgnoreCase(ours)
            | ConfigType::ListOf(ours) => {
                let listed = column(2).split(['[', ']']).nth(1).unwrap_or_default();
                let listed: BTreeSet<_> =
                    ConfigType::list_items(listed).map(|it| kind.canonical(it)).collect();
                assert_eq!(listed, ours.iter().map(ToString::to_string).collect(), "{name}");
                continue;
            }
            _ => {
                assert_eq!(
                    column(2),
                    if kind == ConfigType::Ratio { "[0,...,1]" } else { "" },
                    "{name}"
                );
                continue;
            }
        };
        assert_eq!(range.map(|it| it.to_string()), [column(2), column(3)], "{name}");
    }
}

#[tokio::test]
async fn the_broker_starts_with_what_kafka_accepts_and_names_what_it_refuses() {
    let mut differences = Vec::new();
    for (name, columns) in kafkas() {
        let is_read = static_config::is_supported(name) || SASL_NUMBERS.contains(&name);
        let is_bound =
            name.starts_with("group.") && matches!(name.split('.').nth(2), Some("min" | "max"));
        assert!(is_read || !is_bound, "{name} has no effect");
        let numbers: Vec<i128> = columns.iter().skip(2).filter_map(|it| it.parse().ok()).collect();
        let (true, &[min, max, lowest, highest]) = (is_read, &*numbers) else { continue };
        // Kafka compares it with `connections.max.idle.ms`, which has no effect here.
        let highest = if name == FAILURE_DELAY { max } else { highest };
        for value in BTreeSet::from([min - 1, lowest - 1, lowest, highest, highest + 1, max + 1]) {
            let args = load(&format!("{name}={value}")).ok();
            let is_accepted = args.as_ref().is_some_and(|it| !says_kafka_refuses(it));
            let fails = args.is_some_and(|it| Broker::new(it).is_err());
            if fails || is_accepted != (lowest..=highest).contains(&value) {
                differences.push(format!("{name}={value}"));
            }
        }
    }
    // The file cannot block connections.
    differences.retain(|it| it != "max.connections=0");
    assert_eq!(differences, [""; 0]);
}

#[tokio::test]
async fn a_raised_bound_admits_a_default() {
    for (config, bound) in [
        ("group.streams.num.standby.replicas=3", "group.streams.max.standby.replicas=3"),
        (
            "group.share.record.lock.duration.ms=120000",
            "group.share.max.record.lock.duration.ms=600000",
        ),
        (
            "group.share.partition.max.record.locks=8000",
            "group.share.max.partition.max.record.locks=8000",
        ),
        (
            "group.consumer.assignment.interval.ms=20000",
            "group.consumer.max.assignment.interval.ms=20000",
        ),
        (
            "group.share.assignment.interval.ms=20000",
            "group.share.max.assignment.interval.ms=20000",
        ),
        (
            "group.streams.assignment.interval.ms=20000",
            "group.streams.max.assignment.interval.ms=20000",
        ),
        (
            "replica.fetch.wait.max.ms=45000 replica.lag.time.max.ms=60000",
            "replica.socket.timeout.ms=50000",
        ),
    ] {
        let error = load(config).unwrap_err().to_string();
        assert!(error.contains(bound.split('=').next().unwrap()), "{error}");
        let args = load(&format!("{config} {bound}")).unwrap();
        assert_eq!(args.warnings, [""; 0]);
        Broker::new(args).unwrap();
    }
}

#[tokio::test]
async fn what_a_release_accepted_starts_with_a_warning() {
    for config in [
        "log.retention.ms=0",
        "log.retention.hours=0",
        "group.consumer.heartbeat.interval.ms=500",
        "group.streams.session.timeout.ms=90000",
        "group.share.record.lock.duration.ms=1000",
        "group.share.delivery.count.limit=10 group.share.max.delivery.count.limit=5",
        "group.share.max.share.sessions=1",
        "group.share.max.record.lock.duration.ms=hunter2",
        "replica.socket.timeout.ms=1",
        "sasl.server.max.receive.size=4294967296",
    ] {
        let args = load(config).unwrap();
        assert!(says_kafka_refuses(&args) && !format!("{args:?}").contains("hunter2"), "{config}");
        Broker::new(args).unwrap();
    }
    assert_eq!(load("log.retention.hours=0 log.retention.ms=1").unwrap().warnings, [""; 0]);
    assert_eq!(Args::load(["b", "--in-memory", "--heartbeat", "500"]).unwrap().warnings, [""; 0]);
}

#[test]
fn a_value_that_cannot_work_is_replaced() {
    let args = load("group.initial.rebalance.delay.ms=-1").unwrap();
    assert!(args.rebalance_delay_ms == 0 && args.warnings[0].contains("0 is used"));
    for (configured, seconds) in [("50000", 50), ("499", 30), ("x", 30)] {
        let args = load(&format!("replica.socket.timeout.ms={configured}")).unwrap();
        assert_eq!(args.static_config().replica_socket_timeout().as_secs(), seconds);
    }
}

#[test]
fn each_bound_of_kafka_limits_its_group_config() {
    let mut count = 0;
    for (bound, columns) in kafkas() {
        let parts: Vec<_> = bound.splitn(4, '.').collect();
        let ["group", group_type, side @ ("min" | "max"), rest] = *parts else { continue };
        let mut names =
            group::DEFINITIONS.iter().chain(group::INTERNAL_DEFINITIONS).map(|it| it.name);
        let Some(name) = names.find(|it| it.starts_with(group_type) && it.ends_with(rest)) else {
            continue;
        };
        // Beside the default: outwards, if the definition allows that.
        let (default, step) =
            (columns[1].parse::<i32>().unwrap(), if side == "min" { -1 } else { 1 });
        let limit = if columns[1] == columns[2] { default - step } else { default + step };
        let defaults = BrokerDefaults::of(&load(&format!("{bound}={limit}")).unwrap());
        let is_valid =
            |it: i32| group::validate(&defaults, &overrides(&[(name, &it.to_string())])).is_ok();
        assert!(is_valid(limit) && !is_valid(limit + step), "{bound}");
        count += 1;
    }
    assert_eq!(count, 27);
    let defaults = BrokerDefaults::of(&load("group.share.min.session.timeout.ms=1").unwrap());
    let error = group::validate(&defaults, &overrides(&[("share.session.timeout.ms", "5000")]));
    assert!(error.unwrap_err().ends_with("must be greater than share.heartbeat.interval.ms"));
}

#[test]
fn a_stored_config_of_a_share_group_is_capped_by_the_brokers_bounds() {
    let stored = [("share.record.lock.duration.ms", "300000"), ("share.delivery.count.limit", "2")];
    let bounds =
        "group.share.max.record.lock.duration.ms=600000 group.share.min.delivery.count.limit=3";
    for (bounds, expected) in [("", (60_000, 2)), (bounds, (300_000, 3))] {
        let (bounds, defaults) =
            (load(bounds).unwrap().static_config(), SharePartitionConfig::default());
        let config = group::share_partition_config(defaults, &bounds, stored.into_iter());
        assert_eq!((config.lock_duration_ms, config.delivery_count_limit), expected);
    }
}
