//! A `Produce` waits for room while the queue is full, or a write is overdue.

use crate::client::{PRODUCE, batch, error, metadata, produce, produced, text};
use crate::coordinator_client::{OFFSET_COMMIT, TRANSACTIONS, consumer_join, offset_commit};
use crate::host::{Host, config, execute};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::ProduceRequest;
use kafka_coordination::wire::standalone::{BrokerConfig, CallError};

fn order(value: &str) -> ProduceRequest {
    produce("orders", 0, batch(&[value]))
}

/// A broker whose queue is full with any batch.
fn with_small_queue(mut config: BrokerConfig) -> Host {
    config.queued_bytes_max = 1;
    Host::with_orders(config)
}

/// Holds the writes, of which the first has a batch for the partition 1.
fn fill(host: &mut Host) {
    host.hold_writes();
    let client = host.connect();
    host.send(client, PRODUCE, produce("orders", 1, batch(&["filler"])).with_acks(0));
    host.disconnect(client);
    assert_eq!(host.broker.stats().queued_bytes, batch(&["filler"]).len());
}

#[test]
fn a_produce_waits_for_room_whatever_its_acks() {
    let mut exactly_full = config();
    exactly_full.queued_bytes_max = batch(&["filler"]).len();
    for acks in [-1, 0, 1] {
        let mut host = Host::with_orders(exactly_full.clone());
        fill(&mut host);
        let client = host.connect();
        let sent = ["a", "b", "c"].map(|it| host.send(client, PRODUCE, order(it).with_acks(acks)));
        let last = host.send(client, 12, metadata("orders"));
        assert!(!host.has_response(client) && !host.is_closed(client), "{acks}");
        assert_eq!(host.broker.stats().queued_bytes, batch(&["filler"]).len());
        host.release();
        for (offset, pending) in (0..).zip(sent) {
            if acks == 0 {
                assert!(host.take_frame(client).unwrap().is_empty());
            } else {
                assert_eq!(produced(&host.response(pending)), Ok(offset));
            }
        }
        assert_eq!(host.response(last).topics[0].error_code, 0);
        assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b", "c"]);
    }
}

#[test]
fn room_is_given_in_the_order_of_arrival() {
    let mut host = with_small_queue(config());
    fill(&mut host);
    let clients = [(); 3].map(|()| host.connect());
    for (index, value) in [(2, "a"), (2, "b"), (0, "c"), (1, "d"), (2, "e"), (0, "f")] {
        host.send(clients[index], PRODUCE, order(value));
    }
    // This request arrives as room becomes free, and must not take it.
    let (id, request) = host.held.pop_front().unwrap();
    host.broker.complete(id, execute(&mut host.store, &request)).unwrap();
    let late = host.broker.connect([127, 0, 0, 1].into()).unwrap();
    host.send(late, PRODUCE, order("g"));
    host.release();
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b", "c", "d", "e", "f", "g"]);
}

#[test]
fn a_request_that_is_larger_than_the_queue_goes_through_it_in_parts() {
    const PARTITIONS: i32 = 5;
    let mut host = with_small_queue(config());
    host.add_topic("wide", PARTITIONS, &[]);
    let mut request = produce("wide", 0, batch(&["a"]));
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = (0..PARTITIONS).map(|it| partitions[0].clone().with_index(it)).collect();
    host.hold_writes();
    let [first, second] = [host.connect(), host.connect()];
    let large = host.send(first, PRODUCE, request);
    let small = host.send(second, PRODUCE, produce("wide", PARTITIONS - 1, batch(&["b"])));
    while !host.held.is_empty() {
        assert_eq!(host.broker.stats().queued_bytes, batch(&["a"]).len());
        host.release_one(0);
    }
    let results = host.response(large).responses.remove(0).partition_responses;
    let results = results.iter().map(|it| (it.index, it.error_code, it.base_offset));
    assert!(results.eq((0..PARTITIONS).map(|it| (it, 0, 0))));
    assert_eq!(produced(&host.response(small)), Ok(1));
}

#[test]
fn the_wait_counts_neither_towards_the_timeout_nor_as_idle() {
    let mut host = with_small_queue(config());
    let producer = host.start_producer(None);
    fill(&mut host);
    let client = host.connect();
    let request = producer.produce("orders", 0, 0, "a").with_timeout_ms(1_000);
    let first = host.send(client, PRODUCE, request);
    host.advance(3 * host.config.connection_idle_ms - 1);
    host.release_one(0);
    host.advance(999);
    assert!(!host.has_response(client) && !host.is_closed(client));
    host.advance(1);
    assert_eq!(produced(&host.response(first)), Err(ErrorCode::RequestTimedOut));
    host.release();
    // No refusal holds the next batch back.
    assert_eq!(host.produce_as(producer, 1, "b"), Ok(1));
}

#[test]
fn requests_keep_waiting_after_a_disconnect_only_if_one_has_no_acks() {
    // The versions differ in the fields before `acks`.
    for version in [3, 8, 9, PRODUCE] {
        for acks in [[-1, -1, -1], [1, -1, 1], [0, 0, 0], [0, 1, 1], [-1, 0, -1], [1, 1, 0]] {
            let mut host = with_small_queue(config());
            host.hold_writes();
            let [gone, next] = [host.connect(), host.connect()];
            // The first has started, and fills the queue.
            host.send(gone, version, order("a").with_acks(acks[0]));
            host.send(gone, version, order("b").with_acks(acks[1]));
            let named = order("c").with_transactional_id(Some(text("\0\0")));
            host.receive(gone, version, named.with_acks(acks[2]));
            host.disconnect(gone);
            host.send(next, PRODUCE, order("d"));
            host.advance(2 * host.config.connection_idle_ms);
            host.release();
            let expected = if acks.contains(&0) { &["a", "b", "c", "d"][..] } else { &["a", "d"] };
            assert_eq!(host.fetch("orders", 0, 0).unwrap(), expected, "{version} {acks:?}");
            assert_eq!(host.broker.stats().connections, 1);
        }
    }
}

#[test]
fn while_nothing_is_stored_the_retries_of_a_producer_are_not_queued() {
    for fails in [false, true] {
        let mut host = Host::with_orders(config());
        host.hold_writes();
        let wait = |host: &mut Host, ms| {
            if fails {
                host.fail_held().unwrap();
            }
            host.advance(ms);
        };
        let mut client = host.connect();
        host.send(client, PRODUCE, order("first"));
        wait(&mut host, 4_999);
        host.send(client, PRODUCE, order("early"));
        wait(&mut host, 1);
        for _ in 0..3 {
            host.disconnect(client);
            client = host.connect();
            host.send(client, PRODUCE, order("retried"));
            wait(&mut host, 60_000);
            assert!(!host.has_response(client) && !host.is_closed(client));
        }
        let last = host.send(client, PRODUCE, order("last"));
        host.release();
        host.take_frame(client).unwrap();
        assert_eq!(produced(&host.response(last)), Ok(3));
        assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["first", "early", "retried", "last"]);
    }
}

#[test]
fn disconnected_producers_that_wait_have_as_many_places_again_as_connections() {
    let mut config = config();
    config.connections_max = 2;
    let mut host = with_small_queue(config);
    fill(&mut host);
    for value in ["a", "b", "c", "d"] {
        let client = host.connect();
        host.send(client, PRODUCE, order(value).with_acks(0));
        host.disconnect(client);
    }
    assert_eq!(host.broker.connect([127, 0, 0, 1].into()), Err(CallError::TooManyConnections));
    host.release();
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b", "c", "d"]);
}

#[test]
fn waiting_producers_hold_up_no_heartbeat_commit_or_marker() {
    const QUEUE_BYTES: usize = 1_000;
    let mut config = config();
    config.queued_bytes_max = QUEUE_BYTES;
    let mut host = Host::with_orders(config);
    let heartbeat = consumer_join("group", &["orders"]);
    let epoch = host.request(1, heartbeat.clone()).member_epoch;
    let producer = host.start_producer(Some("t"));
    host.produce_as(producer, 0, "a").unwrap();
    host.request(TRANSACTIONS, producer.commit_offset("h", "orders", 0, 1));
    host.hold_writes();
    let [busy, committer, pipeline, transactor] = [(); 4].map(|()| host.connect());
    let backlog = produce("orders", 1, batch(&[&"v".repeat(QUEUE_BYTES)])).with_acks(0);
    for _ in 0..10 {
        host.send(busy, PRODUCE, backlog.clone());
    }
    let response = host.request(1, heartbeat.with_member_epoch(epoch));
    assert_eq!(error(response.error_code), ErrorCode::None);
    let commit = host.send(committer, OFFSET_COMMIT, offset_commit("g", "orders", 0, 5));
    let staged = host.send(pipeline, TRANSACTIONS, producer.commit_offset("h", "orders", 0, 2));
    let end = host.send(transactor, TRANSACTIONS, producer.end(true));
    // The writes of the first batch, of the commits, and of the markers.
    for _ in 0..3 {
        host.release_one(0);
    }
    assert_eq!(host.response(commit).topics[0].partitions[0].error_code, 0);
    assert_eq!(host.response(staged).topics[0].partitions[0].error_code, 0);
    assert_eq!(host.response(end).error_code, 0);
    assert_eq!(host.read_committed("orders", 0), ["a"]);
    assert_eq!(host.log_range("orders", 1), 0..3);
}

#[test]
fn a_batch_that_waits_beyond_its_verification_leaves_no_transaction_open() {
    let mut host = with_small_queue(config());
    let producer = host.start_producer(Some("t"));
    host.hold_writes();
    let [client, busy, control] = [(); 3].map(|()| host.connect());
    // The queue fills while the coordinator adds the partition.
    let late = host.send(client, PRODUCE, producer.produce("orders", 0, 0, "late"));
    host.send(busy, PRODUCE, produce("orders", 1, batch(&["filler"])));
    host.release_one(0);
    assert!(!host.has_response(client));
    let aborted = host.send(control, TRANSACTIONS, producer.end(false));
    host.release();
    assert_eq!(host.response(aborted).error_code, 0);
    // The batch is either before the marker, or rejected.
    let result = produced(&host.response(late));
    assert!(matches!(result, Ok(0) | Err(ErrorCode::InvalidProducerEpoch)), "{result:?}");
    host.produce("orders", 0, batch(&["next"])).unwrap();
    assert_eq!(host.read_committed("orders", 0), ["next"]);
}

#[test]
fn many_small_batches_make_producers_wait_and_close_no_connection() {
    const ELEMENTS_MAX: i32 = 500_000;
    let mut host = Host::with_orders(config());
    // Most of these partitions do not exist, which is quicker and takes as many elements.
    let mut request = order("a");
    let partitions = &mut request.topic_data[0].partition_data;
    let empty = partitions[0].clone().with_records(None);
    partitions.extend((2..ELEMENTS_MAX * 3 / 5).map(|it| empty.clone().with_index(it)));
    host.hold_writes();
    let clients = [(); 3].map(|()| host.connect());
    for client in clients {
        host.send(client, PRODUCE, request.clone());
    }
    assert_eq!(clients.map(|it| host.is_closed(it)), [false; 3]);
    assert_eq!(host.broker.stats().queued_bytes, 2 * batch(&["a"]).len());
    host.release();
    assert_eq!(host.log_range("orders", 0), 0..3);
}
