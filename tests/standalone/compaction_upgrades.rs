//! Which stores compact. The releases up to 0.1.15 have promised to keep all records unless their host
//! asked for compaction, so their stores do until it has.
//!
//! Each sample has the topic `orders` with the configs [`EAGER`], and the records of [`ALL`]. The first four
//! are in its checkpoints, and the others were written after a restart. No round has run.

use crate::client::batch;
use crate::compaction::{EAGER, read, update};
use crate::copies::{REST_MS, quick_config};
use crate::events::warnings;
use crate::host::{Host, START_MS, Store};
use crate::topic_client::{ALTER_CONFIGS, set_configs};
use crate::upgrades::{VERSION_1, VERSION_2, VERSION_3, released_store, topics};
use kafka_coordination::wire::standalone::{BrokerConfig, Import};
use kafka_coordination::{Timestamp, TopicId};

/// [`VERSION_3`], which has the default config of 0.1.15, after two starts of 0.2.0 with its default
/// config. Its checkpoints have the version 4.
const UPGRADED: &str = "policy/upgraded_to_4";
/// A store that 0.2.0 has created.
const VERSION_4: &str = "policy/version_4";

const ALL: [&str; 6] = ["0 a=1", "1 a=2", "2 b=1", "3 b", "4 a=3", "5 c=1"];
const COMPACTED: [&str; 3] = ["3 b", "4 a=3", "5 c=1"];

fn allowing_compaction() -> BrokerConfig {
    let mut config = quick_config();
    config.compacts_topics = true;
    config
}

fn checkpoints(store: &Store) -> Vec<String> {
    store.keys().filter(|name| name.starts_with("checkpoints/")).cloned().collect()
}

/// Writes to another topic until no load needs the checkpoints or the fences so far.
fn replace_checkpoints(host: &mut Host) {
    let before = checkpoints(&host.store);
    host.auto_create("filler");
    for _ in 0..12 {
        host.produce("filler", 0, batch(&[&"x".repeat(100_000)])).unwrap();
    }
    let after = checkpoints(&host.store);
    assert!(after.len() == 2 && !after.iter().any(|it| before.contains(it)), "{after:?}");
}

fn read_after_rest(host: &mut Host) -> Vec<String> {
    host.advance(REST_MS);
    read(host)
}

#[test]
fn a_store_of_an_earlier_release_keeps_each_record_across_starts_and_checkpoints() {
    for directory in [VERSION_3, UPGRADED] {
        let host = &mut Host::open(quick_config(), released_store(directory)).unwrap();
        assert_eq!(read_after_rest(host), ALL, "{directory}");
        host.reload();
        assert_eq!(read_after_rest(host), ALL, "{directory}, from the fence");
        replace_checkpoints(host);
        host.reload();
        assert_eq!(read_after_rest(host), ALL, "{directory}, from a checkpoint");
    }
}

#[test]
fn one_start_that_allows_compaction_is_enough() {
    for directory in [VERSION_3, UPGRADED] {
        for takes_checkpoints in [false, true] {
            let host = &mut Host::open(allowing_compaction(), released_store(directory)).unwrap();
            if takes_checkpoints {
                replace_checkpoints(host);
            }
            host.config = quick_config();
            host.reload();
            assert_eq!(read(host), ALL);
            assert_eq!(read_after_rest(host), COMPACTED, "{directory} {takes_checkpoints}");
        }
    }
}

#[test]
fn a_store_that_this_release_has_created_compacts_after_each_start() {
    let host = &mut Host::open(quick_config(), released_store(VERSION_4)).unwrap();
    assert_eq!(read(host), ALL);
    assert_eq!(read_after_rest(host), COMPACTED);

    for takes_checkpoints in [false, true] {
        let host = &mut Host::new(quick_config());
        if takes_checkpoints {
            replace_checkpoints(host);
        }
        host.reload();
        host.add_topic("orders", 1, &EAGER);
        update(host, &["a=1", "a=2"]);
        assert_eq!(read_after_rest(host), ["1 a=2"], "{takes_checkpoints}");
    }
}

#[test]
fn an_imported_store_compacts() {
    let mut import = Import::new("cluster", 0, Timestamp::from_millis(START_MS));
    import.add_topic("orders", TopicId::from_u128(7), 1, EAGER).unwrap();
    let store = import.finish().unwrap().into_iter().collect();
    let host = &mut Host::open(quick_config(), store).unwrap();
    update(host, &["a=1", "a=2"]);
    assert_eq!(read_after_rest(host), ["1 a=2"]);
}

fn warnings_of_load(config: BrokerConfig, store: Store) -> (Host, Vec<String>) {
    warnings(|| Host::open(config, store).unwrap())
}

#[test]
fn each_load_names_the_step_until_the_store_compacts() {
    let mut store = released_store(VERSION_3);
    let starts =
        [(quick_config(), 1), (quick_config(), 1), (allowing_compaction(), 0), (quick_config(), 0)];
    for (config, count) in starts {
        let (host, logged) = warnings_of_load(config, store);
        assert_eq!(logged.len(), count, "{logged:?}");
        let parts = ["compacts_topics", "--compact", "orders"];
        assert!(logged.iter().all(|it| parts.iter().all(|part| it.contains(part))), "{logged:?}");
        store = host.store;
    }
}

#[test]
fn an_older_store_gets_the_warning_only_once_a_topic_has_the_policy() {
    for directory in [VERSION_1, VERSION_2] {
        let mut host = Host::open(quick_config(), released_store(directory)).unwrap();
        for (topic, _) in topics(&mut host) {
            let request = set_configs(&topic, &[("cleanup.policy", "delete")]);
            assert_eq!(host.request(ALTER_CONFIGS, request).responses[0].error_code, 0);
        }
        let (mut host, logged) = warnings_of_load(quick_config(), host.store);
        assert_eq!(logged, [""; 0], "{directory}");
        host.add_topic("prices", 1, &EAGER);
        assert_eq!(warnings_of_load(quick_config(), host.store).1.len(), 1, "{directory}");
    }
}
