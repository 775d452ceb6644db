//! The batches without records that compaction keeps for a producer. kafka-go's reader panics at two of
//! them in a row, and goes back to offset 1 after a response that has nothing else.

use crate::client::{FETCH, batch_with, batches, fetch};
use crate::compaction::{EAGER, keyed, read, update};
use crate::coordinator_client::Producer;
use crate::copies::{CHECK_INTERVAL_MS, REST_MS, quick_config};
use crate::host::{Host, START_MS};
use crate::stored_log::{OwnedRecord, encode_batch, encode_records};
use crate::topic_client::{ALTER_CONFIGS, set_configs};
use kafka_coordination::Clock as _;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::kafka_protocol::messages::FetchRequest;

/// A compacted topic with a record at offset 0, empty batches from 4 to 7, and this value at 8.
fn with_empty_batches(last_value: &str) -> (Host, Producer) {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &EAGER);
    let producer = host.start_producer(None);
    host.produce("orders", 0, keyed(producer.header(0), &["other=v"])).unwrap();
    for sequence in 1..8 {
        host.produce_as(producer, sequence, "v").unwrap();
    }
    host.produce("orders", 0, batch_with(producer.header(8), &[last_value])).unwrap();
    host.advance(REST_MS);
    (host, producer)
}

/// The base offset and the number of records of each batch in the response.
fn headers(host: &mut Host, request: FetchRequest) -> Vec<(i64, i32)> {
    let data = host.request(FETCH, request).responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, 0);
    batches(&data.records.unwrap()).map(|it| (it.header().base_offset, it.header().count)).collect()
}

#[test]
fn a_consumer_gets_none_of_the_empty_batches_that_detect_retries() {
    let (mut host, producer) = with_empty_batches("v");
    for _ in 0..2 {
        assert_eq!(host.broker.stats().indexed_batches, 6);
        assert_eq!(headers(&mut host, fetch("orders", &[(0, 0)])), [(0, 1), (8, 1)]);
        assert_eq!(host.produce_as(producer, 4, "v"), Ok(4));
        host.reload();
    }
}

#[test]
fn empty_batches_do_not_take_the_place_of_the_batch_that_may_exceed_the_limit() {
    let (mut host, _) = with_empty_batches(&"v".repeat(1_000));
    for offset in 1..=8 {
        for max_bytes in [0, 61, 200, 1_100] {
            let request = fetch("orders", &[(0, offset)]).with_max_bytes(max_bytes);
            assert_eq!(headers(&mut host, request), [(8, 1)], "{offset} {max_bytes}");
        }
    }
}

/// A topic with two values of one key, and then a record without a key under this header.
/// It has no policy yet.
fn with_last_record_without_key(header: impl FnOnce(&mut Host) -> BatchHeader) -> Host {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &EAGER[1..]);
    update(&mut host, &["a=1", "a=2"]);
    let value = Some("no key".into());
    let record = OwnedRecord { offset: 0, timestamp: START_MS, key: None, value, headers: vec![] };
    let records = [record];
    let header = BatchHeader { count: 1, ..header(&mut host) };
    let batch = encode_batch(&header, &encode_records(&header, &records));
    host.produce("orders", 0, batch.into()).unwrap();
    host
}

/// Sets the policy, and waits for a round. No transaction times out in that time.
fn compact(host: &mut Host) {
    let request = set_configs("orders", &EAGER[..1]);
    assert_eq!(host.request(ALTER_CONFIGS, request).responses[0].error_code, 0);
    host.advance(3 * CHECK_INTERVAL_MS);
}

#[test]
fn the_last_batch_keeps_its_records_without_a_key_until_another_follows() {
    for is_idempotent in [false, true] {
        let mut host = with_last_record_without_key(|host| {
            let producer = host.start_producer(None);
            if is_idempotent {
                producer.header(0)
            } else {
                BatchHeader::new(host.clock.timestamp())
            }
        });
        compact(&mut host);
        for _ in 0..2 {
            assert_eq!(headers(&mut host, fetch("orders", &[(0, 0)])), [(1, 1), (2, 1)]);
            assert_eq!(read(&mut host), ["1 a=2", "2 no key"]);
            host.reload();
        }
        update(&mut host, &["b=1"]);
        host.advance(REST_MS);
        assert_eq!(read(&mut host), ["1 a=2", "3 b=1"]);
    }
}

#[test]
fn the_last_batch_before_an_open_transaction_keeps_its_records_without_a_key() {
    let mut host = with_last_record_without_key(|host| BatchHeader::new(host.clock.timestamp()));
    let open = host.start_producer(Some("open"));
    host.produce_as(open, 0, "v").unwrap();
    compact(&mut host);
    assert_eq!(read(&mut host), ["1 a=2", "2 no key"]);
}

#[test]
fn an_aborted_batch_before_an_open_transaction_stays_whole_and_hidden_until_that_ends() {
    for aborted_batches in [1, 2] {
        let mut host = Host::new(quick_config());
        host.add_topic("orders", 1, &EAGER);
        update(&mut host, &["a=1", "a=2"]);
        let [mut aborted, mut open] = ["aborted", "open"].map(|id| host.start_producer(Some(id)));
        for sequence in 0..aborted_batches {
            host.produce_as(aborted, sequence, "aborted").unwrap();
        }
        let last_stable_offset = host.produce_as(open, 0, "open").unwrap();
        host.end_transaction(&mut aborted, false);
        host.advance(3 * CHECK_INTERVAL_MS);
        let whole = (last_stable_offset - 1, 1);
        for _ in 0..2 {
            assert_eq!(read(&mut host), ["1 a=2"]);
            let request = fetch("orders", &[(0, 0)]).with_isolation_level(1);
            assert_eq!(headers(&mut host, request), [(1, 1), whole]);
            host.reload();
        }

        host.end_transaction(&mut open, true);
        host.advance(REST_MS);
        assert_eq!(host.read_committed("orders", 0), ["2", "open"]);
        let stored = headers(&mut host, fetch("orders", &[(0, 0)]));
        assert!(!stored.contains(&whole), "{stored:?}");
    }
}
