//! The batches without records that compaction keeps for a producer. kafka-go's reader panics at two of
//! them in a row, and goes back to offset 1 after a response that has nothing else.

use crate::client::{FETCH, batch_with, batches, fetch};
use crate::compaction::{EAGER, compacting_config, keyed};
use crate::coordinator_client::Producer;
use crate::copies::REST_MS;
use crate::host::Host;
use kafka_coordination::wire::kafka_protocol::messages::FetchRequest;

/// A compacted topic with a record at offset 0, empty batches from 4 to 7, and this value at 8.
fn with_empty_batches(last_value: &str) -> (Host, Producer) {
    let mut host = Host::new(compacting_config());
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
