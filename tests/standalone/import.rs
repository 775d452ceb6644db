//! The conversion of logs in Kafka's format.

use crate::client::{batch_with, metadata};
use crate::coordinator_client::{Producer, TRANSACTION_TIMEOUT_MS};
use crate::copies::{damage_value, kept};
use crate::host::{Host, START_MS, Store, config};
use crate::rebuilds::without_index;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::standalone::{BrokerError, Import};
use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicPartition};

const NOW: Timestamp = Timestamp::from_millis(START_MS);
const ORDERS_ID: TopicId = TopicId::from_u128(7);
const NEXT_PRODUCER_ID: i64 = 5 << 32;
const PLAIN: BatchHeader = BatchHeader::new(NOW);

fn begin() -> Import {
    let mut import = Import::new("my-cluster", NEXT_PRODUCER_ID, NOW);
    import.add_topic("orders", ORDERS_ID, 2, []).unwrap();
    import
}

fn add(import: &mut Import, topic: &str, batches: &[Vec<u8>]) {
    let bytes = batches.concat();
    assert!(import.add_batches(&TopicPartition::new(topic, 0), &bytes).unwrap().is_empty());
}

fn finish(import: Import) -> Store {
    import.finish().unwrap().into_iter().collect()
}

fn stored(base_offset: i64, header: BatchHeader, value: &str) -> Vec<u8> {
    batch_with(BatchHeader { base_offset, partition_leader_epoch: 9, ..header }, &[value]).into()
}

fn string(text: &str) -> Vec<u8> {
    [&i16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

/// The commit of an offset for the partition 0 of `orders`, or its tombstone.
fn offset_batch(
    base_offset: i64,
    header: BatchHeader,
    group: &str,
    offset: Option<i64>,
) -> Vec<u8> {
    let key = [&[0, 1][..], &string(group), &string("orders"), &[0; 4]].concat();
    // Version 3, the offset, no leader epoch, no metadata, and the time.
    let value = offset.map(|it| {
        [&[0, 3][..], &it.to_be_bytes(), &[0xff; 4], &string(""), &START_MS.to_be_bytes()].concat()
    });
    encode_records(BatchHeader { base_offset, ..header }, [(&key[..], value.as_deref())]).unwrap()
}

/// The state of an ongoing transaction with the partitions 0 of `orders` and `__consumer_offsets`.
fn ongoing_batch(base_offset: i64, producer: Producer) -> Vec<u8> {
    let key = [&[0, 0][..], &string(producer.transactional_id.unwrap())].concat();
    let partition_0 = |topic| [&string(topic)[..], &[0, 0, 0, 1], &[0; 4]].concat();
    let value = [
        &[0, 0][..],
        &producer.id.to_be_bytes(),
        &producer.epoch.to_be_bytes(),
        &TRANSACTION_TIMEOUT_MS.to_be_bytes(),
        &[1],
        &2_i32.to_be_bytes(),
        &partition_0("__consumer_offsets"),
        &partition_0("orders"),
        &START_MS.to_be_bytes(),
        &START_MS.to_be_bytes(),
    ];
    let header = BatchHeader { base_offset, ..PLAIN };
    encode_records(header, [(&key[..], Some(&value.concat()[..]))]).unwrap()
}

#[test]
fn a_broker_goes_on_with_the_ids_records_and_producers() {
    let producer = Producer { transactional_id: None, id: NEXT_PRODUCER_ID - 1, epoch: 0 };
    // These take several objects.
    let large = "v".repeat(600_000);
    let mut import = begin();
    add(&mut import, "orders", &[0, 1, 2].map(|offset| stored(offset, PLAIN, &large)));
    add(&mut import, "orders", &[stored(3, producer.header(0), "a")]);
    let mut host = Host::open(config(), finish(import)).unwrap();

    let described = host.request(12, metadata("orders"));
    assert_eq!(described.cluster_id.as_deref(), Some("my-cluster"));
    assert_eq!(TopicId::from(described.topics[0].topic_id), ORDERS_ID);
    assert!(described.topics[0].partitions[1].leader_epoch > 9);
    assert!(host.start_producer(None).id >= NEXT_PRODUCER_ID);
    assert_eq!(host.produce_as(producer, 0, "a"), Ok(3));
    assert_eq!(host.produce_as(producer, 1, "b"), Ok(4));
    host.reload();
    assert!(host.read_committed("orders", 0) == [&large, &large, &large, "a", "b"]);
    assert_eq!(host.look_up("orders", 0, START_MS), (0, START_MS));
}

#[test]
fn a_producer_of_old_records_can_retry_after_the_import() {
    let producer = Producer { transactional_id: None, id: 3, epoch: 0 };
    let mut import = Import::new("my-cluster", NEXT_PRODUCER_ID, NOW);
    import.add_topic("orders", ORDERS_ID, 1, []).unwrap();
    let last_year = Timestamp::from_millis(START_MS - 365 * 86_400_000);
    let header =
        BatchHeader { base_timestamp: last_year, max_timestamp: last_year, ..producer.header(0) };
    add(&mut import, "orders", &[stored(0, header, "a")]);
    let mut host = Host::open(config(), finish(import)).unwrap();
    assert_eq!(host.produce_as(producer, 0, "a"), Ok(0));
}

#[test]
fn new_producer_ids_are_above_the_issued_ones() {
    for next_id in [0, 1, (1 << 32) - 1, 1 << 32, (1 << 40) + 5] {
        let store = finish(Import::new("my-cluster", next_id, NOW));
        assert!(Host::open(config(), store).unwrap().start_producer(None).id >= next_id);
    }
}

#[test]
fn a_rebuild_lists_the_writes_after_one_with_a_damaged_batch() {
    let mut import = begin();
    for (offset, value) in (0..).zip(kept(0..10)) {
        add(&mut import, "orders", &[stored(offset, PLAIN, &value)]);
    }
    let mut store = without_index(&finish(import));
    damage_value(&mut store, "kept 001");
    let mut host = Host::open(config(), store).unwrap();
    assert_eq!(host.fetch("orders", 0, 1), Err(ErrorCode::CorruptMessage));
    assert_eq!(host.fetch("orders", 0, 2), Ok(kept(2..10)));
}

#[test]
fn the_configs_of_a_topic_apply() {
    let mut import = begin();
    import.add_topic("brief", TopicId::from_u128(8), 1, [("retention.ms", "1")]).unwrap();
    add(&mut import, "brief", &[stored(0, PLAIN, "a")]);
    let mut host = Host::open(config(), finish(import)).unwrap();
    host.advance(host.config.retention_check_interval_ms);
    assert_eq!(host.log_range("brief", 0), 1..1);
}

#[test]
fn the_log_of_the_groups_may_be_compacted() {
    let mut import = begin();
    let commits = [(4, "g", Some(1)), (9, "h", Some(2)), (10, "g", Some(3)), (70, "h", None)];
    let batches = commits.map(|(at, group, offset)| offset_batch(at, PLAIN, group, offset));
    add(&mut import, "__consumer_offsets", &batches);
    let mut host = Host::open(config(), finish(import)).unwrap();
    host.store_offset("i", "orders", 4);
    host.reload();
    assert_eq!(["g", "h", "i"].map(|group| host.stored_offset(group, "orders", 0)), [3, -1, 4]);
}

#[test]
fn an_open_transaction_can_commit_or_time_out() {
    let producer = Producer { transactional_id: Some("t"), id: 3, epoch: 2 };
    let mut import = begin();
    add(&mut import, "orders", &[stored(0, producer.header(0), "open"), stored(1, PLAIN, "plain")]);
    add(&mut import, "__consumer_offsets", &[offset_batch(8, producer.header(0), "g", Some(5))]);
    add(&mut import, "__transaction_state", &[ongoing_batch(12, producer)]);
    let store = finish(import);
    for (commits, values, offset) in [(true, &["open", "plain"][..], 5), (false, &["plain"], -1)] {
        let mut host = Host::open(config(), store.clone()).unwrap();
        assert!(host.read_committed("orders", 0).is_empty());
        if commits {
            assert_eq!(host.request(3, producer.end(true)).error_code, 0);
        }
        host.advance(2 * i64::from(TRANSACTION_TIMEOUT_MS));
        assert_eq!(host.read_committed("orders", 0), values);
        assert_eq!(host.stored_offset("g", "orders", 0), offset);
    }
}

#[test]
fn a_torn_tail_is_returned_and_left_out() {
    let torn = stored(1, PLAIN, "torn");
    for len in [1, 11, 12, 60, torn.len() - 1] {
        let mut import = begin();
        let file = [&stored(0, PLAIN, "whole"), &torn[..len]].concat();
        let rest = import.add_batches(&TopicPartition::new("orders", 0), &file);
        assert_eq!(rest, Ok(&torn[..len]));
        let mut host = Host::open(config(), finish(import)).unwrap();
        assert_eq!(host.read_committed("orders", 0), ["whole"]);
    }
}

#[track_caller]
fn assert_fails(import: Import, error: BrokerError, expected: &str) {
    assert!(matches!(&error, BrokerError::Damaged { name, .. } if name == expected), "{error}");
    assert_eq!(import.finish(), Err(error));
}

#[test]
fn an_invalid_topic_is_named_and_gives_no_objects() {
    for (name, id, partitions, config) in [
        ("orders", 8, 1, None),
        ("same-id", 7, 1, None),
        ("no-id", 0, 1, None),
        ("a b", 8, 1, None),
        ("__consumer_offsets", 8, 1, None),
        ("empty", 8, 0, None),
        ("negative", 8, -1, None),
        ("huge", 8, i32::MAX, None),
        ("config", 8, 1, Some(("retention.ms", "soon"))),
    ] {
        let mut import = begin();
        let result = import.add_topic(name, TopicId::from_u128(id), partitions, config);
        assert!(result.is_err(), "{name}");
        assert_fails(import, result.unwrap_err(), name);
    }
}

#[test]
fn an_invalid_log_is_named_and_gives_no_objects() {
    let at = |offset| stored(offset, PLAIN, "a");
    let commit = |offset| offset_batch(offset, PLAIN, "g", Some(1));
    let corrupt = |mut batch: Vec<u8>| {
        *batch.last_mut().unwrap() ^= 1;
        batch
    };
    for (index, (topic, partition, batches)) in [
        ("missing", 0, vec![at(0)]),
        ("orders", 2, vec![at(0)]),
        ("orders", 0, vec![at(1)]),
        ("orders", 0, vec![at(-1)]),
        ("orders", 0, vec![at(0), at(2)]),
        ("orders", 0, vec![at(0), at(0)]),
        ("orders", 0, vec![corrupt(at(0))]),
        ("orders", 0, vec![at(0), vec![0; 100]]),
        ("__consumer_offsets", 1, vec![commit(0)]),
        ("__consumer_offsets", 0, vec![commit(5), commit(3)]),
        ("__consumer_offsets", 0, vec![corrupt(commit(0))]),
    ]
    .into_iter()
    .enumerate()
    {
        let mut import = begin();
        let partition = TopicPartition::new(topic, partition);
        let result = import.add_batches(&partition, &batches.concat()).map(drop);
        assert!(result.is_err(), "case {index}");
        assert_fails(import, result.unwrap_err(), &partition.to_string());
    }
}

#[test]
fn an_import_that_lacks_its_checkpoint_does_not_load() {
    let mut import = begin();
    add(&mut import, "orders", &[stored(0, PLAIN, "a")]);
    let mut objects = import.finish().unwrap();
    objects.pop();
    let loaded = Host::open(config(), objects.into_iter().collect());
    assert!(matches!(loaded, Err(BrokerError::Damaged { .. })));
}

#[test]
fn retention_counts_from_the_import() {
    let mut import = Import::new("my-cluster", NEXT_PRODUCER_ID, NOW);
    import.add_topic("orders", ORDERS_ID, 1, [("retention.ms", "10000")]).unwrap();
    add(&mut import, "orders", &[stored(0, BatchHeader::new(Timestamp::from_millis(0)), "old")]);
    let mut config = config();
    config.retention_check_interval_ms = 1_000;
    let mut host = Host::open(config, finish(import)).unwrap();
    host.advance(10_000);
    assert_eq!(host.log_range("orders", 0), 0..1);
    host.advance(1_000);
    assert_eq!(host.log_range("orders", 0), 1..1);
}
