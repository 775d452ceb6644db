//! The merges, which put the small batches of a partition side by side. `growth` counts what they save.

use crate::client::{PRODUCE, batch};
use crate::copies::{
    CHECK_INTERVAL_MS, damage_value, is_get, kept, objects_with, produce_all, quick_config,
    stores_during,
};
use crate::host::Host;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::standalone::BrokerConfig;

const RECORDS: usize = 32;

/// Each write has a small batch of `kept`, and a large one of `large` that keeps it live.
fn with_scattered_batches(config: BrokerConfig) -> Host {
    let mut host = Host::new(config);
    for topic in ["busy", "kept", "large"] {
        host.add_topic(topic, 1, &[]);
    }
    let large = batch(&[&"v".repeat(5_000)]);
    for value in kept(0..RECORDS) {
        let batches = [("kept", 0, batch(&[&value])), ("large", 0, large.clone())];
        host.request(PRODUCE, produce_all(batches));
    }
    host
}

/// Deletes a batch that will be less than half as old as all others at the next check.
pub(crate) fn delete_later_batch(host: &mut Host) {
    host.advance(2 * host.config.retention_check_interval_ms);
    let offset = host.produce("busy", 0, batch(&["deleted"])).unwrap();
    host.remove_records("busy", 0, offset + 1);
    host.requests.clear();
}

pub(crate) fn gets_of_fetch(host: &mut Host, topic: &str, partition: i32, offset: i64) -> usize {
    host.requests.clear();
    host.fetch(topic, partition, offset).unwrap();
    host.requests.iter().filter(|it| is_get(it)).count()
}

#[test]
fn small_batches_are_merged_once_they_outlive_a_later_one_and_not_again_after_a_load() {
    let mut host = with_scattered_batches(quick_config());
    host.advance(3 * CHECK_INTERVAL_MS);
    assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), RECORDS);
    delete_later_batch(&mut host);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), 1);
    assert_eq!(gets_of_fetch(&mut host, "large", 0, 0), RECORDS);

    host.reload();
    delete_later_batch(&mut host);
    host.advance(3 * CHECK_INTERVAL_MS);
    assert!(!host.requests.iter().any(is_get));
    assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), 1);
}

#[test]
fn a_crash_at_any_request_of_a_merge_loses_nothing() {
    let mut config = quick_config();
    // A copy has room for one run.
    config.write_bytes_max = 6_000;
    let mut host = with_scattered_batches(config.clone());
    delete_later_batch(&mut host);
    let stores = stores_during(&mut host, 5 * CHECK_INTERVAL_MS);
    assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), 2);
    for store in stores {
        let mut host = Host::open(config.clone(), store).unwrap();
        assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..RECORDS));
        assert_eq!(host.fetch("large", 0, 0).unwrap().len(), RECORDS);
    }
}

#[test]
fn a_merge_leaves_a_damaged_batch_where_it_is() {
    let mut host = with_scattered_batches(quick_config());
    let (name, intact) = damage_value(&mut host.store, "kept 003");
    delete_later_batch(&mut host);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(gets_of_fetch(&mut host, "kept", 0, 4), 1);
    assert_eq!(host.fetch("kept", 0, 3), Err(ErrorCode::CorruptMessage));
    host.store.insert(name, intact);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..RECORDS));
}

#[test]
fn the_merges_of_a_pass_are_limited_and_take_the_smallest_batches_first() {
    let mut config = quick_config();
    // That allows 5 kB, and a run of the small batches counts as 4.5 kB.
    config.retention_check_interval_ms = 10;
    let mut host = Host::new(config);
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    for value in kept(0..2 * RECORDS) {
        let batches = [("kept", 0, batch(&[&"v".repeat(100)])), ("kept", 1, batch(&[&value]))];
        host.request(PRODUCE, produce_all(batches));
    }
    delete_later_batch(&mut host);
    host.advance(10);
    assert_eq!(objects_with(&host.store, "kept 031").len(), 2);
    assert_eq!(objects_with(&host.store, "kept 032").len(), 1);
    assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), 2 * RECORDS);
}
