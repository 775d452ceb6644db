//! The store of `diskless` and the directory of `exactly_once` that commit `4efabbd0` wrote open whole.
//! The objects have the format version 3, and the file of `exactly_once` has checksums for its lengths.
//!
//! Both programs got the same two rounds of requests, with a restart between them. In each, `orders` got
//! two batches beside large ones of a topic that was then deleted. The compacted topic `prices` got the
//! records of [`round`]. `diskless` moved the batches of `orders` into copies, and compacted `prices`
//! after each round. The copies of the first round are in the checkpoints, and their sources are deleted.
//! Those of the second are only in the journal. Then a config of `orders` was altered, `prices` got one
//! more record, and the programs were killed.
//!
//! Their clock was set to the year 2100, so nothing expires or times out.

use crate::coordinators::{name, topic_configs, transaction};
use crate::directories::{fetch, values};
use crate::program::{Client, Directory, Program};
use crate::standalone::batches;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{MetadataRequest, ProduceRequest};
use std::fs;

const ROUND_OFFSETS: i64 = 14;
/// The id of each round's idempotent producer.
const DISKLESS_PRODUCERS: [i64; 2] = [1, (1 << 32) + 1];
const EXACTLY_ONCE_PRODUCERS: [i64; 2] = [(1 << 32) + 1, (2 << 32) + 1];
/// A retry is known by its sequences. It cannot have its original timestamp, which is in the future.
const TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// An offset, a key and a value.
type Record = (i64, String, Option<String>);

/// The records of a round in `prices`. The idempotent producer wrote the first seven, each in its own batch.
/// The last two were in transactions, whose markers follow them.
fn round(number: i64, is_compacted: bool) -> Vec<Record> {
    let old = (0..7).map(|it| (it, "tea", Some(format!("old-{it}"))));
    let others = [
        (7, "tea", Some("new")),
        (8, "milk", Some("old")),
        (9, "milk", None),
        (10, "rice", Some("committed")),
        (12, "rice", Some("aborted")),
    ];
    let others = others.map(|(offset, key, value)| (offset, key, value.map(String::from)));
    old.chain(others)
        .filter(|(offset, ..)| !is_compacted || [7, 9, 10].contains(offset))
        .map(|(at, key, value)| (number * ROUND_OFFSETS + at, format!("{key}-{number}"), value))
        .collect()
}

fn check_prices(client: &mut Client, is_compacted: bool) {
    let fetched = fetch(client, "prices", 0);
    let last = 2 * ROUND_OFFSETS;
    assert_eq!((fetched.log_start_offset, fetched.last_stable_offset), (0, last + 1));
    let text = |bytes: &[u8]| String::from_utf8(bytes.into()).unwrap();
    let mut records = Vec::new();
    for batch in batches(fetched.records.as_ref().unwrap()) {
        batch.check_checksum().unwrap();
        let header = batch.header();
        for record in batch.records().unwrap().map(Result::unwrap).filter(|_| !header.is_control) {
            records.push((header.base_offset, text(record.key.unwrap()), record.value.map(text)));
        }
    }
    let newest = (last, "tea-0".into(), Some("newest".into()));
    assert_eq!(records, [round(0, is_compacted), round(1, is_compacted), vec![newest]].concat());
    if !is_compacted {
        let aborted = fetched.aborted_transactions.unwrap();
        assert!(aborted.iter().map(|it| it.first_offset).eq([12, ROUND_OFFSETS + 12]));
    }
}

/// A retry of each of a producer's last five batches gets its offset, also if compaction has emptied it.
fn check_retries(client: &mut Client, producers: [i64; 2]) {
    for (number, producer_id) in (0..).zip(producers) {
        for (base_sequence, (offset, key, value)) in (0..7).zip(round(number, false)).skip(2) {
            let header = BatchHeader {
                producer_id,
                producer_epoch: 0,
                base_sequence,
                ..BatchHeader::new(TIME)
            };
            let record = (key.as_bytes(), value.as_deref().map(str::as_bytes));
            let retry = encode_records(header, [record]).unwrap();
            let data = PartitionProduceData::default().with_records(Some(retry.into()));
            let topic = TopicProduceData::default()
                .with_name(name("prices"))
                .with_partition_data(vec![data]);
            let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
            let response = client.call(12, &request.with_topic_data(vec![topic]));
            let result = &response.responses[0].partition_responses[0];
            assert_eq!((result.error_code, result.base_offset), (0, offset));
        }
    }
}

/// What today's program makes of the data must be whole too.
fn check_before_and_after_a_restart(
    producers: [i64; 2],
    is_compacted: bool,
    start: impl Fn() -> Program,
) {
    for _ in 0..2 {
        let mut program = start();
        let client = &mut program.connect();
        let topics = client.call(12, &MetadataRequest::default().with_topics(None)).topics;
        let mut topics: Vec<_> = topics
            .into_iter()
            .filter(|it| !it.is_internal)
            .map(|it| it.name.unwrap().to_string())
            .collect();
        topics.sort_unstable();
        assert_eq!(topics, ["orders", "prices"]);
        assert_eq!(topic_configs(client, "orders"), ["max.message.bytes=50000"]);
        assert!(topic_configs(client, "prices").contains(&"cleanup.policy=compact".into()));
        assert_eq!(
            values(&fetch(client, "orders", 0)),
            ["order-0", "order-1", "order-2", "order-3"]
        );
        check_retries(client, producers);
        check_prices(client, is_compacted);
        for (id, state) in [("committer", "CompleteCommit"), ("aborter", "CompleteAbort")] {
            assert_eq!(transaction(client, id).transaction_state.as_str(), state, "{id}");
        }
    }
}

#[test]
fn diskless_has_everything_with_and_without_compaction() {
    for flags in [&["--compact"][..], &[]] {
        let store = Directory::copy("compaction/diskless");
        let arguments = ["--store", store.path().to_str().unwrap(), "--listen", "127.0.0.1:0"];
        let arguments = [&arguments, flags].concat();
        let start = || Program::with_arguments("diskless", &arguments);
        check_before_and_after_a_restart(DISKLESS_PRODUCERS, true, start);
    }
}

#[test]
fn exactly_once_has_everything() {
    let directory = Directory::copy("compaction/exactly_once");
    let option = format!("--data-dir={}", directory.path().display());
    let start = || Program::with_arguments("exactly_once", &[&option, "0"]);
    check_before_and_after_a_restart(EXACTLY_ONCE_PRODUCERS, false, start);
}

/// The batches of an object of the journal, if it is a copy.
fn body_of_copy(object: &[u8]) -> Option<&[u8]> {
    const HEADER_POSITION: usize = 14;
    const COPY: u8 = 2;
    let (prefix, rest) = object.split_at(HEADER_POSITION);
    let length = u32::from_be_bytes(*prefix.last_chunk().unwrap());
    let (header, body) = rest.split_at(length.try_into().unwrap());
    // The kind, the number, the epoch and the first write that was not stored come before the type.
    let mut numbers = header.split_inclusive(|byte| *byte < 0x80);
    (numbers.nth(4).unwrap() == [COPY]).then_some(body)
}

/// Without this, the test of the store could pass and read no copy.
#[test]
fn the_store_has_copies_with_moved_batches_and_with_emptied_ones() {
    let store = Directory::copy("compaction/diskless");
    let journal = fs::read_dir(store.path().join("journal")).unwrap();
    let objects: Vec<_> = journal.map(|it| fs::read(it.unwrap().path()).unwrap()).collect();
    let copied: Vec<_> =
        objects.iter().filter_map(|it| body_of_copy(it)).flat_map(batches).collect();
    for value in ["order-0", "order-1", "order-2", "order-3"] {
        assert!(
            copied.iter().any(|it| String::from_utf8_lossy(it.bytes()).contains(value)),
            "{value}"
        );
    }
    for producer_id in DISKLESS_PRODUCERS {
        let own = || copied.iter().filter(|it| it.header().producer_id == producer_id);
        assert!(own().all(|it| it.records().unwrap().next().is_none()));
        assert!((2..7).all(|sequence| own().any(|it| it.header().base_sequence == sequence)));
    }
}
