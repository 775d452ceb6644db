//! When objects are deleted, and when those of the index are written anew.

use crate::client::{FETCH, batch, fetch};
use crate::copies::{
    CHECK_INTERVAL_MS, REST_MS, is_get, objects_with, quick_config, stores_during,
};
use crate::damage::names;
use crate::events::events;
use crate::host::{Host, config};
use kafka_coordination::wire::standalone::StorageRequest;

/// How many rows make an object of the index with `quick_config`.
const ROWS: i64 = 16;

/// A write so large that each second one is followed by a checkpoint.
fn write(host: &mut Host, partition: i32) {
    host.produce("orders", partition, batch(&[&"record".repeat(500)])).unwrap();
}

/// A broker with an object of the index for each partition. It has just taken a checkpoint.
fn with_index(partitions: i32) -> Host {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &[]);
    host.grow_topic("orders", 4);
    for partition in 0..partitions {
        for _ in 0..ROWS {
            write(&mut host, partition);
        }
    }
    assert_eq!(Ok(names(&host.store, "index/").len()), partitions.try_into());
    host.requests.clear();
    host
}

/// Lets the broker rest. At no time may a load from either checkpoint miss an object.
fn rest(host: &mut Host) {
    for store in stores_during(host, REST_MS) {
        let events = events(|| _ = Host::open(config(), store).unwrap());
        assert!(!events.iter().any(|it| it.contains("is rebuilt")), "{events:?}");
    }
}

#[test]
fn an_object_of_the_index_goes_with_its_last_write() {
    let mut host = with_index(1);
    host.remove_topic("orders");
    rest(&mut host);
    assert_eq!(names(&host.store, "index/"), [""; 0]);
    assert_eq!(host.created("checkpoints/").len(), 2);
}

#[test]
fn the_first_write_after_a_checkpoint_goes_once_two_more_are_stored() {
    let mut host = with_index(1);
    host.produce("orders", 1, batch(&["secret"])).unwrap();
    host.remove_records("orders", 1, 1);
    rest(&mut host);
    assert_eq!(objects_with(&host.store, "secret"), [""; 0]);
}

#[test]
fn an_object_of_the_index_is_replaced_once_most_of_its_rows_are_dead() {
    for reloads in [false, true] {
        let mut host = with_index(2);
        if reloads {
            host.reload();
        }
        let before = names(&host.store, "index/");
        host.remove_records("orders", 0, ROWS / 2);
        host.advance(REST_MS);
        assert_eq!(names(&host.store, "index/"), before);
        host.remove_records("orders", 0, ROWS / 2 + 1);
        rest(&mut host);
        assert_eq!(names(&host.store, "index/"), [&before[1], host.created("index/")[0]]);
        assert!(host.created("checkpoints/").len() <= 4);
    }
}

#[test]
fn small_objects_of_the_index_are_joined_if_they_are_neighbours() {
    let mut host = with_index(4);
    let before = names(&host.store, "index/");
    for partition in [0, 1, 3] {
        host.remove_records("orders", partition, 1);
    }
    // This alone is no reason for a checkpoint.
    for _ in 0..2 {
        write(&mut host, 2);
    }
    host.advance(REST_MS);
    assert_eq!(names(&host.store, "index/"), [&before[2], &before[3], host.created("index/")[0]]);
}

#[test]
fn a_fenced_broker_deletes_no_object_of_the_index_that_its_successor_has_loaded() {
    for stored_during_load in [0, 1] {
        let mut old = with_index(1);
        let [part] = names(&old.store, "index/").try_into().unwrap();
        old.holds =
            |it| matches!(it, StorageRequest::Create { name, .. } if name.starts_with("check"));
        old.remove_records("orders", 0, ROWS - 1);
        // The first checkpoint without the object is held, so the load begins with the one before.
        old.advance(3 * CHECK_INTERVAL_MS);
        let mut new = Host::unloaded(config(), old.store.clone());
        new.hold_writes();
        new.poll();
        for _ in 0..stored_during_load {
            old.release_one(0);
        }
        // This makes a further checkpoint possible after the held one.
        write(&mut old, 1);
        old.advance(3 * CHECK_INTERVAL_MS);
        new.store = old.store;
        new.release();
        old.store = new.store;
        old.release();
        assert_eq!(old.created("checkpoints/").len(), stored_during_load + 2);
        assert!(old.store.contains_key(&part));
    }
}

#[test]
fn a_write_stays_until_the_last_of_its_reads_has_ended() {
    let mut host = Host::with_orders(quick_config());
    host.produce("orders", 0, batch(&["secret"])).unwrap();
    host.holds = is_get;
    for _ in 0..2 {
        let client = host.connect();
        host.send(client, FETCH, fetch("orders", &[(0, 0)]));
    }
    host.remove_records("orders", 0, 1);
    for _ in 0..2 {
        host.advance(5 * CHECK_INTERVAL_MS);
        assert_eq!(objects_with(&host.store, "secret").len(), 1);
        host.release_one(0);
    }
    assert_eq!(objects_with(&host.store, "secret"), [""; 0]);
}

#[test]
fn an_object_counts_as_obsolete_until_its_deletion_is_complete() {
    let mut host = Host::with_orders(quick_config());
    host.holds = |it| matches!(it, StorageRequest::Delete { .. });
    for _ in 0..2 * ROWS {
        write(&mut host, 0);
    }
    host.remove_topic("orders");
    host.advance(REST_MS);
    assert_eq!(host.held.len(), 16);
    let (obsolete, stored) = (host.broker.stats().obsolete_objects, host.store.len());
    host.release();
    assert_eq!(objects_with(&host.store, "record"), [""; 0]);
    assert_eq!(obsolete - host.broker.stats().obsolete_objects, stored - host.store.len());
}

#[test]
fn only_a_broker_without_new_records_takes_checkpoints_for_deletions() {
    let mut config = quick_config();
    config.checkpoint_writes = 200;
    let mut host = Host::with_orders(config);
    host.produce("orders", 0, batch(&["secret"])).unwrap();
    host.remove_records("orders", 0, 1);
    for _ in 0..10 {
        host.produce("orders", 1, batch(&["a"])).unwrap();
        host.advance(CHECK_INTERVAL_MS);
    }
    assert_eq!(host.created("checkpoints/"), [""; 0]);
    // A consumer that goes on committing does not keep the deleted records.
    for offset in 0..10 {
        host.store_offset("g", "orders", offset);
        host.advance(CHECK_INTERVAL_MS);
    }
    assert_eq!(objects_with(&host.store, "secret"), [""; 0]);
}

#[test]
fn an_object_of_the_index_has_the_times_of_its_writes() {
    const RETENTION_MS: i64 = 10 * CHECK_INTERVAL_MS;
    let mut config = quick_config();
    config.topic_defaults.insert("retention.ms".into(), RETENTION_MS.to_string());
    let mut host = Host::with_orders(config);
    // The timestamps of the records are older than the retention from the start.
    host.advance(2 * RETENTION_MS);
    for _ in 0..=ROWS {
        write(&mut host, 0);
    }
    assert_eq!(host.created("index/").len(), 1);
    host.reload();
    host.advance(RETENTION_MS - CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0).start, 0);
    host.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0).start, ROWS + 1);
}
