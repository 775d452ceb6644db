//! The copies that move live batches out of writes which are mostly dead.

use crate::client::{FETCH, PRODUCE, batch, fetch, fetched, produce, produced};
use crate::compaction::EAGER;
use crate::growth::read_cost;
use crate::host::{Host, Store, config, execute};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::ProduceRequest;
use kafka_coordination::wire::standalone::{
    BrokerConfig, BrokerError, StorageRequest, StorageResponse,
};
use std::collections::BTreeSet;
use std::ops::Range;

pub(crate) const CHECK_INTERVAL_MS: i64 = 1_000;
/// Enough for the checkpoints of an idle broker, and the deletions that wait for them.
pub(crate) const REST_MS: i64 = 120 * CHECK_INTERVAL_MS;
const RECORDS: usize = 40;

/// One request for these topics and partitions, which thus share a write.
pub(crate) fn produce_all<'a>(
    batches: impl IntoIterator<Item = (&'a str, i32, Bytes)>,
) -> ProduceRequest {
    let topics = batches
        .into_iter()
        .flat_map(|(topic, index, batch)| produce(topic, index, batch).topic_data);
    produce("", 0, Bytes::new()).with_topic_data(topics.collect())
}

/// The objects that have these bytes.
pub(crate) fn objects_with(store: &Store, value: &str) -> Vec<String> {
    let has_value = |object: &Bytes| object.windows(value.len()).any(|it| it == value.as_bytes());
    store.iter().filter(|it| has_value(it.1)).map(|it| it.0.clone()).collect()
}

/// Flips a bit of a value in the one object that has it. Returns that object as it was.
pub(crate) fn damage_value(store: &mut Store, value: &str) -> (String, Bytes) {
    let [name] = objects_with(store, value).try_into().unwrap();
    let mut bytes = store[&name].to_vec();
    let at = bytes.windows(value.len()).position(|it| it == value.as_bytes()).unwrap();
    bytes[at] ^= 1;
    (name.clone(), store.insert(name, bytes.into()).unwrap())
}

/// Lets time pass. Returns the store after each request that has changed it, and the same without its newest
/// checkpoint if it has two.
pub(crate) fn stores_during(host: &mut Host, ms: i64) -> Vec<Store> {
    let mut store = host.store.clone();
    let mut stores = Vec::new();
    host.requests.clear();
    host.advance(ms);
    for request in &host.requests {
        let count = store.len();
        execute(&mut store, request);
        if store.len() != count {
            stores.push(store.clone());
            let checkpoints: Vec<_> =
                store.keys().filter(|it| it.starts_with("checkpoints/")).collect();
            if let [.., _, newest] = checkpoints[..] {
                let mut store = store.clone();
                store.insert(newest.clone(), Bytes::new());
                stores.push(store);
            }
        }
    }
    stores
}

pub(crate) fn quick_config() -> BrokerConfig {
    let mut config = config();
    config.retention_check_interval_ms = CHECK_INTERVAL_MS;
    config.checkpoint_writes = 2;
    config
}

pub(crate) fn kept(offsets: Range<usize>) -> Vec<String> {
    offsets.map(|offset| format!("kept {offset:03}")).collect()
}

/// Each write has a large batch of `busy`, and a small one for both partitions of `kept`.
pub(crate) fn write_mixed(host: &mut Host, offsets: Range<usize>) {
    let large = batch(&[&"expired".repeat(300)]);
    for value in kept(offsets) {
        let other = batch(&[&value.replace("kept", "other")]);
        host.request(
            PRODUCE,
            produce_all([
                ("busy", 0, large.clone()),
                ("kept", 0, batch(&[&value])),
                ("kept", 1, other),
            ]),
        );
    }
}

/// A broker whose next check finds writes that are almost dead.
fn with_dead_writes(config: BrokerConfig) -> Host {
    let mut host = Host::new(config);
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    write_mixed(&mut host, 0..RECORDS);
    host.remove_topic("busy");
    host.requests.clear();
    host
}

pub(crate) fn is_get(request: &StorageRequest) -> bool {
    matches!(request, StorageRequest::ReadRange { .. })
}

fn is_put(request: &StorageRequest) -> bool {
    matches!(request, StorageRequest::Create { name, .. } if name.starts_with("journal/"))
}

#[test]
fn live_batches_move_unchanged_and_side_by_side_and_the_old_writes_go() {
    let mut host = with_dead_writes(quick_config());
    let before =
        host.request(FETCH, fetch("kept", &[(0, 0), (1, 0)])).responses.remove(0).partitions;
    host.advance(REST_MS);
    assert_eq!(objects_with(&host.store, "expired"), [""; 0]);
    for _ in 0..2 {
        for (index, partition) in (0..).zip(&before) {
            host.requests.clear();
            let after = host
                .request(FETCH, fetch("kept", &[(index, 0)]))
                .responses
                .remove(0)
                .partitions
                .remove(0);
            assert_eq!(after.records, partition.records);
            let [StorageRequest::ReadRange { range, .. }] = &host.requests[..] else { panic!() };
            assert_eq!(range.len(), after.records.unwrap().len());
        }
        host.reload();
    }
    host.advance(REST_MS);
    host.requests.clear();
    host.advance(REST_MS);
    assert_eq!(host.requests, [], "an idle broker costs nothing");
}

#[test]
fn a_copy_keeps_partitions_apart_whose_offsets_follow_each_other() {
    let mut host = Host::new(quick_config());
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    host.produce("kept", 1, batch(&["a", "b"])).unwrap();
    host.remove_records("kept", 1, 2);
    write_mixed(&mut host, 0..2);
    host.remove_topic("busy");
    host.advance(REST_MS);
    assert_eq!(objects_with(&host.store, "expired"), [""; 0]);
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..2));
    assert_eq!(host.fetch("kept", 1, 2).unwrap(), ["other 000", "other 001"]);
}

#[test]
fn a_crash_at_any_request_of_the_copies_loses_nothing() {
    let mut config = quick_config();
    config.write_bytes_max = 5_000;
    let mut host = with_dead_writes(config.clone());
    let stores = stores_during(&mut host, REST_MS);
    assert!(stores.len() > RECORDS);
    for store in stores {
        let mut host = Host::open(config.clone(), store).unwrap();
        assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..RECORDS));
        host.advance(REST_MS);
        assert_eq!(objects_with(&host.store, "expired"), [""; 0]);
        assert_eq!(objects_with(&host.store, "other 007").len(), 1);
    }
}

#[test]
fn a_fetch_gets_the_batches_that_are_moved_while_it_reads_them() {
    let mut host = with_dead_writes(quick_config());
    let client = host.connect();
    host.holds = is_get;
    let pending = host.send(client, FETCH, fetch("kept", &[(0, 0)]));
    host.holds = |_| false;
    host.advance(5 * CHECK_INTERVAL_MS);
    assert_eq!(objects_with(&host.store, "kept 000").len(), 2, "the old write stays for the fetch");
    host.release();
    assert_eq!(fetched(&host.response(pending)).unwrap(), kept(0..RECORDS));
}

#[test]
fn what_is_deleted_during_a_copy_does_not_return() {
    for deletes_topic in [false, true] {
        let mut host = with_dead_writes(quick_config());
        host.holds = is_get;
        host.advance(CHECK_INTERVAL_MS);
        // The copy has the first batches, and is reading the next ones.
        for _ in 0..host.held.len() {
            host.release_one(0);
        }
        assert!(!host.held.is_empty());
        if deletes_topic {
            host.remove_topic("kept");
            host.add_topic("kept", 2, &[]);
        } else {
            // The copy has read the last deleted batch of the first partition, but not that of the second.
            host.remove_records("kept", 0, 10);
            host.remove_records("kept", 1, 20);
        }
        host.release();
        for _ in 0..2 {
            let (offsets, batches) = if deletes_topic { (0..0, 0) } else { (10..RECORDS, 50) };
            let start_offset = host.log_range("kept", 0).start;
            assert_eq!(host.fetch("kept", 0, start_offset).unwrap(), kept(offsets));
            assert_eq!(host.broker.stats().indexed_batches, batches);
            host.reload();
        }
        host.advance(REST_MS);
        assert_eq!(objects_with(&host.store, "kept 000").is_empty(), deletes_topic);
    }
}

#[test]
fn the_copy_of_a_fenced_broker_is_never_read_and_deletes_nothing() {
    let mut config = quick_config();
    config.writes_in_flight_max = 2;
    let mut old = with_dead_writes(config.clone());
    old.holds = is_put;
    let client = old.connect();
    old.send(client, PRODUCE, produce("kept", 1, batch(&["lost"])));
    old.advance(CHECK_INTERVAL_MS);
    // The copy is stored, but the write before it is not.
    old.release_one(1);
    let [_, copy] = objects_with(&old.store, "kept 000").try_into().unwrap();

    let mut new = Host::open(config, old.store.clone()).unwrap();
    assert_eq!(new.fetch("kept", 0, 0).unwrap(), kept(0..RECORDS));
    let is_read = |it: &_| matches!(it, StorageRequest::ReadRange { name, .. } if *name == copy);
    assert!(!new.requests.iter().any(is_read));

    old.store = new.store.clone();
    old.holds = |_| false;
    old.fail_held().unwrap();
    assert_eq!(old.try_advance(REST_MS), Err(BrokerError::Fenced));
    assert_eq!(old.store, new.store);
    new.advance(REST_MS);
    assert!(!new.store.contains_key(&copy));
}

#[test]
fn a_damaged_batch_stays_where_it_is_until_it_is_repaired() {
    let mut host = with_dead_writes(quick_config());
    let (name, intact) = damage_value(&mut host.store, "kept 003");
    host.advance(REST_MS);
    assert_eq!(objects_with(&host.store, "expired"), [name.as_str()]);
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..3));
    assert_eq!(host.fetch("kept", 0, 3), Err(ErrorCode::CorruptMessage));
    host.requests.clear();
    host.advance(REST_MS);
    assert_eq!(host.requests, [], "it is not read at each check");

    // A load finds two rows for the batch of the other partition, which has moved.
    host.reload();
    assert_eq!(host.broker.stats().indexed_batches, 2 * RECORDS);
    host.store.insert(name, intact);
    host.advance(10 * REST_MS);
    assert_eq!(objects_with(&host.store, "expired"), [""; 0]);
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..RECORDS));
}

#[test]
fn a_copy_has_few_gets_in_flight_and_a_write_waits_for_one_step() {
    let mut config = quick_config();
    config.write_bytes_max = 12_000;
    let mut host = with_dead_writes(config);
    host.holds = is_get;
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.held.len(), 16);
    host.holds = is_put;
    while host.held.front().is_some_and(|it| is_get(&it.1)) {
        host.release_one(0);
    }
    let client = host.connect();
    let pending = host.send(client, PRODUCE, produce("kept", 0, batch(&["new"])));
    assert_eq!(host.fetch("kept", 0, 0).unwrap(), kept(0..RECORDS));
    host.release_one(0);
    host.release_one(0);
    assert_eq!(produced(&host.response(pending)), Ok(40));
    assert_eq!(objects_with(&host.store, "kept 039").len(), 1, "further steps are left");
}

#[test]
fn a_moved_batch_keeps_the_time_of_its_first_write() {
    let mut config = quick_config();
    config.topic_defaults.insert("retention.ms".into(), "10000".into());
    let mut host = Host::new(config);
    host.add_topic("busy", 1, &[("retention.ms", "5000")]);
    host.add_topic("kept", 2, &[]);
    // The timestamps of the records are older than their writes.
    host.advance(60_000);
    write_mixed(&mut host, 0..RECORDS);
    host.requests.clear();
    host.advance(9_000);
    assert!(host.requests.iter().any(is_get));
    host.reload();
    host.advance(1_000);
    assert_eq!(host.log_range("kept", 0), 0..40);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("kept", 0), 40..40);
}

#[test]
fn writes_that_die_during_a_pass_wait_for_the_next_so_that_compaction_gets_its_turn() {
    let mut host = Host::new(quick_config());
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    host.add_topic("table", 1, &EAGER);
    for value in ["old", "new"] {
        host.produce("table", 0, batch(&[value])).unwrap();
    }
    host.holds = is_get;
    for offset in 0..RECORDS {
        write_mixed(&mut host, offset..offset + 1);
        host.remove_records("busy", 0, (offset + 1).try_into().unwrap());
        if offset == 0 {
            host.advance(CHECK_INTERVAL_MS);
        } else if !host.held.is_empty() {
            // So each copy finds that a further write is almost dead.
            host.release_one(0);
        }
    }
    assert_eq!(host.broker.stats().indexed_batches, 2 * RECORDS + 1);
    host.release();
    host.advance(REST_MS);
    assert_eq!(host.fetch("table", 0, 0).unwrap(), ["new"]);
    assert_eq!(objects_with(&host.store, "expired"), [""; 0]);
}

#[test]
fn missing_writes_do_not_hold_up_the_copy_of_another() {
    let mut host = with_dead_writes(quick_config());
    for value in kept(0..RECORDS - 1) {
        let [name] = objects_with(&host.store, &value).try_into().unwrap();
        host.store.remove(&name);
    }
    let before = objects_with(&host.store, "kept 039");
    host.advance(CHECK_INTERVAL_MS);
    assert_ne!(objects_with(&host.store, "kept 039"), before);
}

#[test]
fn a_failure_of_the_storage_ends_the_pass_unless_other_reads_succeed() {
    for (failing, expected) in [(RECORDS, 16), (1, RECORDS)] {
        let mut host = with_dead_writes(quick_config());
        let names = kept(0..failing).into_iter().flat_map(|it| objects_with(&host.store, &it));
        let failing: Vec<_> = names.collect();
        let mut read = BTreeSet::new();
        host.holds = is_get;
        host.advance(CHECK_INTERVAL_MS);
        // The reads are repeated, and fail for good before the next check.
        for _ in 0..9 {
            while let Some((_, StorageRequest::ReadRange { name, .. })) = host.held.front() {
                read.insert(name.clone());
                if failing.contains(name) {
                    let (id, _) = host.held.pop_front().unwrap();
                    host.broker.complete(id, StorageResponse::Failed).unwrap();
                    host.poll();
                } else {
                    host.release_one(0);
                }
            }
            host.advance(CHECK_INTERVAL_MS / 10);
        }
        assert_eq!(read.len(), expected);
        host.release();
        host.advance(10 * REST_MS);
        assert_eq!(objects_with(&host.store, "expired"), [""; 0]);
    }
}

#[test]
fn the_dead_bytes_between_batches_count_towards_what_a_copy_reads_at_a_time() {
    let mut config = quick_config();
    config.write_bytes_max = 12_000;
    let mut host = Host::new(config);
    host.add_topic("kept", 3, &[]);
    let [small, large] = [1, 3_000].map(|bytes| batch(&[&"v".repeat(bytes)]));
    for _ in 0..RECORDS {
        let batches = (0..).zip([&small, &large, &small]);
        host.request(PRODUCE, produce_all(batches.map(|(index, it)| ("kept", index, it.clone()))));
    }
    host.remove_records("kept", 1, RECORDS.try_into().unwrap());
    host.holds = is_get;
    host.requests.clear();
    host.advance(CHECK_INTERVAL_MS);
    let (_, bytes) = read_cost(&host, &host.store);
    assert!((large.len()..=12_000).contains(&bytes), "{bytes}");
    host.release();
    host.advance(REST_MS);
    assert_eq!(objects_with(&host.store, "vvvvvvvv"), [""; 0]);
}

/// The parts of a copy with one row that a test changes.
struct Forgery {
    rows: u8,
    /// The seven varints of the row, its write time, and the rest of the header.
    numbers: Vec<Vec<u8>>,
    body: Vec<u8>,
}

impl Forgery {
    const SIZE: usize = 3;
    const BASE_OFFSET: usize = 4;
    const OFFSET_COUNT: usize = 5;
    const WRITE_TIME: usize = 7;

    /// Changes a copy, under a valid checksum.
    fn apply(copy: &[u8], change: fn(&mut Self)) -> Bytes {
        let length = u32::from_be_bytes(copy[10..14].try_into().unwrap());
        let (header, body) = copy[14..].split_at(length as usize);
        let is_last_byte = |byte: &u8| *byte < 0x80;
        let count_at = header.split_inclusive(is_last_byte).take(5).map(<[u8]>::len).sum();
        let (start, rest) = header.split_at(count_at);
        assert_eq!(header[count_at - 1..=count_at], [2, 2], "it is a copy with one row");
        let (topic, numbers) = rest[1..].split_at(17);
        let numbers = numbers.split_inclusive(is_last_byte).map(Vec::from).collect();
        let mut forgery = Self { rows: 1, numbers, body: body.into() };
        change(&mut forgery);
        let header = [start, &[forgery.rows + 1], topic, &forgery.numbers.concat()].concat();
        let checked = [&u32::try_from(header.len()).unwrap().to_be_bytes()[..], &header].concat();
        let checksum = crc32c::crc32c(&checked).to_be_bytes();
        [&copy[..6], &checksum, &checked, &forgery.body].concat().into()
    }

    fn set(&mut self, field: usize, value: u8) {
        self.numbers[field] = vec![2 * value];
    }
}

/// A store whose last write is a changed copy of the only batch of `kept`, and the name of that write.
fn with_forged_copy(change: fn(&mut Forgery)) -> (Store, String) {
    let mut host = Host::new(quick_config());
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 1, &[]);
    let large = batch(&[&"expired".repeat(300)]);
    host.request(PRODUCE, produce_all([("busy", 0, large), ("kept", 0, batch(&["kept 000"]))]));
    host.remove_topic("busy");
    let has_copy = |store: &Store| objects_with(store, "kept 000").len() == 2;
    let mut store = stores_during(&mut host, CHECK_INTERVAL_MS).into_iter().find(has_copy).unwrap();
    let [_, copy] = objects_with(&store, "kept 000").try_into().unwrap();
    store.insert(copy.clone(), Forgery::apply(&store[&copy], change));
    (store, copy)
}

/// Why a load refuses a changed copy.
fn refusal_of(change: fn(&mut Forgery)) -> String {
    let (store, copy) = with_forged_copy(change);
    let Err(BrokerError::Damaged { name, reason, .. }) = Host::open(quick_config(), store) else {
        panic!("the load does not find the damage")
    };
    assert_eq!(name, copy);
    reason.as_str().into()
}

#[test]
fn a_load_refuses_a_copy_that_has_a_batch_twice() {
    let reason = refusal_of(|copy| {
        // A row and its time are stored as differences from those before.
        copy.rows = 2;
        copy.numbers.insert(Forgery::WRITE_TIME + 1, vec![0]);
        copy.numbers.insert(Forgery::WRITE_TIME, vec![0; 8]);
        copy.body.extend_from_within(..);
    });
    assert_eq!(reason, "it has an offset twice");
}

#[test]
fn a_load_refuses_a_copy_with_a_batch_beyond_the_log_end_or_without_offsets() {
    let beyond = refusal_of(|copy| copy.set(Forgery::BASE_OFFSET, 1));
    let empty = refusal_of(|copy| {
        copy.set(Forgery::BASE_OFFSET, 1);
        copy.set(Forgery::OFFSET_COUNT, 0);
    });
    assert_eq!([beyond, empty], ["it has offsets that its log lacks"; 2]);
}

#[test]
fn a_gap_in_a_partition_that_was_never_compacted_is_not_skipped() {
    let (store, _) = with_forged_copy(|copy| {
        copy.set(Forgery::SIZE, 0);
        copy.body.clear();
    });
    let mut host = Host::open(quick_config(), store).unwrap();
    host.produce("kept", 0, batch(&["later"])).unwrap();
    assert_eq!(host.fetch("kept", 0, 0), Err(ErrorCode::KafkaStorageError));
}
