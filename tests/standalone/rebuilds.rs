//! The rebuilding of the index from the journal.

use crate::client::{LIST_OFFSETS, PRODUCE, batch, error, list_offsets, produce};
use crate::compaction::{EAGER, abort_an_update, keyed, read_from};
use crate::copies::{
    CHECK_INTERVAL_MS, REST_MS, damage_value, kept, objects_with, produce_all, quick_config,
    stores_during, write_mixed,
};
use crate::events::events;
use crate::host::{Host, START_MS, Store, config, execute};
use crate::upgrades::{VERSION_2, contents, released_store, topics};
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::StorageRequest;
use kafka_coordination::{Clock as _, ErrorCode};

pub(crate) fn without_index(store: &Store) -> Store {
    store.clone().into_iter().filter(|(name, _)| !name.starts_with("index/")).collect()
}

fn warnings(work: impl FnOnce()) -> Vec<String> {
    events(work).into_iter().filter(|it| it.starts_with("WARN")).collect()
}

/// Loads a store, with at least one rebuild.
fn rebuild(store: Store) -> Host {
    let mut host = Host::unloaded(quick_config(), store);
    let warnings = warnings(|| host.poll());
    assert!(warnings.iter().any(|it| it.contains("is rebuilt")), "{warnings:?}");
    host
}

/// Writes that put the earlier rows into objects of the index.
fn fill_index(host: &mut Host) {
    host.add_topic("filler", 1, &[]);
    for _ in 0..60 {
        host.produce("filler", 0, batch(&[&"f".repeat(500)])).unwrap();
    }
}

fn with_kept(count: usize) -> Host {
    let mut host = Host::new(quick_config());
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    write_mixed(&mut host, 0..count);
    host
}

#[test]
fn a_rebuilt_object_is_stored_again() {
    let mut host = rebuild(without_index(&with_kept(30).store));
    host.advance(REST_MS);
    assert_eq!(warnings(|| host.reload()), [""; 0]);
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..30));
}

#[test]
fn a_rebuild_lists_nothing_that_was_deleted_moved_or_compacted() {
    let mut config = quick_config();
    config.write_bytes_max = 5_000;
    let mut host = Host::new(config);
    host.add_topic("orders", 1, &EAGER);
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    abort_an_update(&mut host);
    write_mixed(&mut host, 0..30);
    host.remove_records("kept", 0, 10);
    host.remove_topic("busy");
    host.add_topic("busy", 1, &[]);
    fill_index(&mut host);
    let view = |host: &mut Host| {
        let records = (read_from(host, 0), host.fetch("kept", 0, 10), host.fetch("busy", 0, 0));
        (records, host.broker.stats().indexed_batches)
    };
    for store in stores_during(&mut host, REST_MS) {
        let mut rebuilt = Host::open(quick_config(), without_index(&store)).unwrap();
        let intact = view(&mut Host::open(quick_config(), store).unwrap());
        assert_eq!(intact.0.1, Ok(kept(10..30)));
        assert_eq!(view(&mut rebuilt), intact);
    }
}

#[test]
fn a_rebuild_lists_no_write_of_a_fenced_broker() {
    let mut old = with_kept(5);
    old.config.writes_in_flight_max = 2;
    old.reload();
    old.hold_writes();
    for value in ["first", "second"] {
        let client = old.connect();
        old.send(client, PRODUCE, produce("kept", 0, batch(&[value])));
    }
    let mut new = Host::open(quick_config(), old.store.clone()).unwrap();
    fill_index(&mut new);
    // The second write arrives only now, when its name has been deleted.
    for (_, request) in &old.held {
        execute(&mut new.store, request);
    }
    assert_eq!(objects_with(&new.store, "second").len(), 1);
    let mut host = rebuild(without_index(&new.store));
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..5));
}

#[test]
fn only_the_batches_of_a_lost_write_fail_until_it_is_back() {
    let mut store = without_index(&with_kept(30).store);
    let (name, intact) = damage_value(&mut store, "kept 003");
    let mut host = rebuild(store);
    host.remove_topic("busy");
    for _ in 0..2 {
        assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..3));
        assert_eq!(host.fetch("kept", 0, 3), Err(ErrorCode::CorruptMessage));
        assert_eq!(host.fetch("kept", 0, 4).unwrap(), kept(4..30));
        let lookup = host.request(LIST_OFFSETS, list_offsets("kept", 0, START_MS + 1));
        assert_eq!(error(lookup.topics[0].partitions[0].error_code), ErrorCode::CorruptMessage);
        // The other writes are copied and deleted.
        host.advance(REST_MS);
        assert_eq!(objects_with(&host.store, "expired"), [name.as_str()]);
        host.reload();
    }
    host.store.insert(name, intact);
    host.reload();
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..30));
    host.advance(REST_MS);
    assert_eq!(warnings(|| host.reload()), [""; 0]);
}

#[test]
fn deleting_the_records_of_a_lost_write_ends_the_rebuilds() {
    let mut store = without_index(&with_kept(30).store);
    let (name, _) = damage_value(&mut store, "kept 003");
    store.remove(&name);
    let mut host = rebuild(store);
    for (topic, partition) in [("busy", 0), ("kept", 0), ("kept", 1)] {
        host.remove_records(topic, partition, 4);
    }
    host.advance(REST_MS);
    assert_eq!(warnings(|| host.reload()), [""; 0]);
    assert_eq!(host.fetch("kept", 0, 4).unwrap(), kept(4..30));
}

#[test]
fn an_intact_object_keeps_the_rows_of_missing_writes_until_the_damaged_one_is_back() {
    let mut store = with_kept(60).store;
    for value in kept(0..20) {
        let [name] = objects_with(&store, &value).try_into().unwrap();
        store.remove(&name);
    }
    let name = store.keys().rfind(|it| it.starts_with("index/")).unwrap().clone();
    let intact = store.remove(&name).unwrap();
    let mut host = rebuild(store);
    for _ in 0..2 {
        host.advance(REST_MS);
        // The damaged object may list their copies, so each load tries again.
        let warnings = warnings(|| host.reload());
        assert!(warnings.iter().any(|it| it.contains("cannot be rebuilt")), "{warnings:?}");
    }
    host.store.insert(name, intact);
    assert_eq!(warnings(|| host.reload()), [""; 0]);
    assert_eq!(host.fetch("kept", 0, 0), Err(ErrorCode::KafkaStorageError));
    assert_eq!(host.fetch("kept", 0, 20).unwrap(), kept(20..60));
}

#[test]
fn the_source_of_a_lost_copy_stays_until_its_records_are_deleted() {
    let mut host = with_kept(30);
    host.holds = |request| matches!(request, StorageRequest::Delete { .. });
    host.remove_topic("busy");
    host.advance(CHECK_INTERVAL_MS);
    fill_index(&mut host);
    let [source, copy] = objects_with(&host.store, "kept 003").try_into().unwrap();
    host.store.insert(copy, "damaged".into());

    let mut host = rebuild(without_index(&host.store));
    for _ in 0..2 {
        assert_eq!(host.fetch("kept", 0, 3), Err(ErrorCode::CorruptMessage));
        host.advance(REST_MS);
        assert!(host.store.contains_key(&source));
        assert!(host.broker.stats().obsolete_objects >= objects_with(&host.store, "expired").len());
        host.reload();
    }
    host.remove_topic("kept");
    host.advance(REST_MS);
    assert!(!host.store.contains_key(&source));
}

#[test]
fn a_compacted_batch_does_not_return_when_its_replacement_is_lost() {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &EAGER);
    host.add_topic("kept", 1, &[]);
    let header = BatchHeader::new(host.clock.timestamp());
    // The other topic keeps this write.
    let batches =
        [("orders", 0, keyed(header, &["a=deleted"])), ("kept", 0, batch(&[&"k".repeat(500)]))];
    host.request(PRODUCE, produce_all(batches));
    host.produce("orders", 0, keyed(header, &["a", "b=replacement"])).unwrap();
    host.advance(CHECK_INTERVAL_MS);
    fill_index(&mut host);
    assert_eq!(objects_with(&host.store, "deleted").len(), 1);
    let [copy] = objects_with(&host.store, "replacement").try_into().unwrap();
    host.store.remove(&copy);

    let mut host = rebuild(without_index(&host.store));
    assert_eq!(host.fetch("orders", 0, 0), Err(ErrorCode::CorruptMessage));
    // Compaction does not take the lost batches for a gap of its own.
    host.reload();
    host.produce("orders", 0, keyed(header, &["c=1"])).unwrap();
    host.advance(REST_MS);
    assert_eq!(host.fetch("orders", 0, 0), Err(ErrorCode::CorruptMessage));
    assert_eq!(read_from(&mut host, 3).unwrap(), ["3 c=1"]);
}

#[test]
fn the_index_of_a_store_of_0_1_3_is_rebuilt() {
    let store = released_store(VERSION_2);
    let mut intact = Host::unloaded(config(), store.clone());
    assert_eq!(warnings(|| intact.poll()), [""; 0]);
    let mut rebuilt = rebuild(without_index(&store));
    assert_eq!(rebuilt.broker.stats().indexed_batches, intact.broker.stats().indexed_batches);
    assert_eq!(rebuilt.fetch("orders", 0, 1).unwrap().len(), 6);
    assert_eq!(rebuilt.read_committed("payments", 0), intact.read_committed("payments", 0));
}

fn write_name(number: u8) -> String {
    format!("journal/{number:020}")
}

/// A write as it would be with another number, which must be below 64.
fn renumbered(write: &[u8], number: u8) -> Bytes {
    const NUMBER_POSITION: usize = 15;
    let old_len = write[NUMBER_POSITION..].iter().position(|it| *it < 0x80).unwrap() + 1;
    let header_len = u32::from_be_bytes(write[10..14].try_into().unwrap()) as usize - old_len + 1;
    let mut bytes = write.to_vec();
    bytes.splice(NUMBER_POSITION..NUMBER_POSITION + old_len, [2 * number]);
    bytes[10..14].copy_from_slice(&u32::try_from(header_len).unwrap().to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[10..14 + header_len]);
    bytes[6..10].copy_from_slice(&checksum.to_be_bytes());
    bytes.into()
}

#[test]
fn a_rebuild_lists_no_write_that_a_fence_of_0_1_3_has_stopped() {
    const FENCE: u8 = 1;
    for (number, counts) in [(FENCE + 1, false), (FENCE + 15, false), (FENCE + 16, true)] {
        let mut store = without_index(&released_store(VERSION_2));
        // No later write has the same offsets, and so takes its place.
        let write = store.remove(&write_name(24)).unwrap();
        let moved = write_name(number);
        store.insert(moved.clone(), renumbered(&write, number));
        let mut host = rebuild(store);
        let topics = topics(&mut host);
        contents(&mut host, &topics);
        let is_fetch =
            |it: &_| matches!(it, StorageRequest::ReadRange { name, .. } if *name == moved);
        assert_eq!(host.requests.iter().any(is_fetch), counts, "{moved}");
    }
}

#[test]
fn the_stray_fence_of_a_slow_load_hides_no_write_of_0_1_3_from_a_rebuild() {
    let store = released_store(VERSION_2);
    let mut intact = Host::open(config(), store.clone()).unwrap();
    let stray = renumbered(&intact.store[intact.created("journal/")[0]], 19);
    let mut store = without_index(&store);
    store.insert(write_name(19), stray);
    let topics = topics(&mut intact);
    assert_eq!(contents(&mut rebuild(store), &topics), contents(&mut intact, &topics));
}
