//! Which records a consumer gets.

use crate::client::{Client, all_topics, wait_until};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::{Clock as _, SystemClock};
use kafka_coordination_test_broker::kafka_protocol::messages::{
    FetchRequest, FetchResponse, ProduceRequest, TopicName,
    fetch_request::{FetchPartition, FetchTopic},
    produce_request::{PartitionProduceData, TopicProduceData},
};
use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
use std::time::Duration;

const TOPIC: &str = "orders";
const FAILED: ErrorCode = ErrorCode::NotLeaderOrFollower;
const DAY: Duration = Duration::from_hours(24);

/// Writes a batch of one record.
fn produce(client: &mut Client, key: u8) {
    let header = BatchHeader::new(SystemClock::new().timestamp());
    let batch = encode_records(header, [(&[key][..], Some(&b"value"[..]))]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(batch.into()));
    let topic = TopicProduceData::default().with_name(TopicName(TOPIC.into()));
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000);
    let request = request.with_topic_data(vec![topic.with_partition_data(vec![data])]);
    assert_eq!(client.call(9, &request).unwrap().responses[0].partition_responses[0].error_code, 0);
}

/// Begins a session at offset 0, and waits for a record.
fn fetch(client: &mut Client, version: i16) -> FetchRequest {
    let topic = if version < 13 {
        FetchTopic::default().with_topic(TopicName(TOPIC.into()))
    } else {
        let id = client.call(12, &all_topics()).unwrap().topics[0].topic_id;
        FetchTopic::default().with_topic_id(id)
    };
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let request = FetchRequest::default().with_min_bytes(1).with_max_wait_ms(i32::MAX);
    let request = if version < 7 { request } else { request.with_session_epoch(0) };
    request.with_topics(vec![topic.with_partitions(vec![partition])])
}

/// The error of the only partition, and the offsets of its batches.
fn fetched(response: Option<FetchResponse>) -> (i16, Vec<i64>) {
    let data = response.unwrap().responses.remove(0).partitions.remove(0);
    let mut rest = data.records.as_deref().unwrap_or_default();
    let mut offsets = Vec::new();
    while !rest.is_empty() {
        let (batch, later) = RecordBatch::read_first(rest).unwrap();
        offsets.push(batch.header().base_offset);
        rest = later;
    }
    (data.error_code, offsets)
}

/// Injects the fault while a fetch waits, and then writes a record. Returns the consumer, and that fetch's response.
fn interrupt_fetch(broker: &TestBroker, version: i16, fault: Fault) -> (Client, FetchResponse) {
    broker.create_topic(TOPIC, 1);
    let mut consumer = Client::new(broker.address());
    let request = fetch(&mut consumer, version);
    consumer.send(version, &request);
    wait_until(|| broker.request_count(ApiKey::Fetch) == 1);
    broker.inject(fault);
    produce(&mut Client::new(broker.address()), 0);
    let response = consumer.receive::<FetchRequest>(version).unwrap();
    (consumer, response)
}

#[test]
fn a_waiting_fetch_lets_no_record_past_a_new_fault_and_does_not_use_it_up() {
    for version in 4..=18 {
        let broker = TestBroker::start();
        let (mut consumer, response) =
            interrupt_fetch(&broker, version, Fault::fail(ApiKey::Fetch, FAILED));
        assert_eq!(fetched(Some(response)), (0, vec![]), "{version}");
        let request = fetch(&mut consumer, version);
        assert_eq!(fetched(consumer.call(version, &request)), (FAILED.code(), vec![]));
        assert_eq!(fetched(consumer.call(version, &request)), (0, vec![0]));
    }
}

#[test]
fn a_session_gets_the_withheld_record_after_its_fault() {
    let broker = TestBroker::start();
    let (mut consumer, response) = interrupt_fetch(&broker, 12, Fault::delay(ApiKey::Fetch, DAY));
    let next = FetchRequest::default().with_session_id(response.session_id).with_session_epoch(1);
    assert_eq!(fetched(Some(response)), (0, vec![]));
    consumer.send(12, &next);
    wait_until(|| broker.request_count(ApiKey::Fetch) == 2);
    broker.clear_faults();
    assert_eq!(fetched(consumer.receive::<FetchRequest>(12)), (0, vec![0]));
}

#[test]
fn a_waiting_fetch_gets_its_record_if_the_fault_is_for_a_later_request() {
    let fault = || Fault::fail(ApiKey::Fetch, FAILED);
    for (fault, client_id, skips) in
        [(fault().client_id("other"), "other", 0), (fault().skip(1), "test", 1)]
    {
        let broker = TestBroker::start();
        let (mut consumer, response) = interrupt_fetch(&broker, 12, fault);
        assert_eq!(fetched(Some(response)), (0, vec![0]));
        consumer.id = client_id;
        let request = fetch(&mut consumer, 12);
        for _ in 0..skips {
            assert_eq!(fetched(consumer.call(12, &request)), (0, vec![0]));
        }
        assert_eq!(fetched(consumer.call(12, &request)), (FAILED.code(), vec![]));
    }
}

#[test]
fn a_compacted_topic_keeps_its_records_until_they_are_a_minute_old() {
    let broker = TestBroker::start();
    broker.create_topic_with_configs(TOPIC, 1, &[("cleanup.policy", "compact")]);
    let mut client = Client::new(broker.address());
    (0..100).for_each(|number| produce(&mut client, number % 5));
    let request = fetch(&mut client, 12);
    // This runs the checks that are due, without a race with the broker's timer.
    broker.advance_clock(Duration::from_secs(1));
    assert_eq!(fetched(client.call(12, &request)).1, (0..100).collect::<Vec<_>>());

    broker.advance_clock(Duration::from_secs(60));
    wait_until(|| fetched(client.call(12, &request)).1 == [95, 96, 97, 98, 99]);
}
