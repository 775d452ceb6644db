//! The limit on connections, idle ones, and the memory of their responses.

use crate::client::{FETCH, LIST_OFFSETS, batch, fetch, fetched, list_offsets, metadata};
use crate::host::{Host, config};
use kafka_coordination::wire::standalone::{CallError, ConnectionId};

const RESPONSE_BYTES_MAX: usize = 10_000;

fn with_two_places() -> Host {
    let mut config = config();
    config.connections_max = 2;
    Host::with_orders(config)
}

fn try_connect(host: &mut Host) -> Result<ConnectionId, CallError> {
    let result = host.broker.connect([127, 0, 0, 1].into());
    host.poll();
    result
}

/// A broker with ten batches of a little over this size.
fn with_batches(value_bytes: usize) -> Host {
    let mut config = config();
    config.connections_max = 10;
    config.response_bytes_max = RESPONSE_BYTES_MAX;
    let mut host = Host::with_orders(config);
    for _ in 0..10 {
        host.produce("orders", 0, batch(&[&"v".repeat(value_bytes)])).unwrap();
    }
    host
}

/// Sends a fetch, and does not take its response.
fn slow_reader(host: &mut Host) -> ConnectionId {
    let client = host.connect();
    host.send(client, FETCH, fetch("orders", &[(0, 0)]));
    client
}

#[test]
fn an_idle_connection_is_closed() {
    let mut config = config();
    config.connection_idle_ms = 1_000;
    let mut host = Host::with_orders(config);
    let [silent, active] = [host.connect(), host.connect()];
    host.advance(999);
    host.call(active, 12, metadata("orders"));
    assert!(!host.is_closed(silent));
    host.advance(1);
    assert!(host.is_closed(silent));
    host.advance(998);
    assert!(!host.is_closed(active));
    host.advance(1);
    assert!(host.is_closed(active));
    assert_eq!(host.broker.stats().connections, 0);
}

#[test]
fn at_the_limit_the_connection_that_is_idle_longest_gives_way() {
    let mut host = with_two_places();
    let [recent, idle] = [host.connect(), host.connect()];
    host.call(idle, 12, metadata("orders"));
    host.advance(1_000);
    host.call(recent, 12, metadata("orders"));
    host.advance(28_000);
    assert_eq!(try_connect(&mut host), Err(CallError::TooManyConnections));
    host.advance(10_000);
    try_connect(&mut host).unwrap();
    assert_eq!([recent, idle].map(|it| host.is_closed(it)), [false, true]);
}

#[test]
fn a_connection_that_has_ended_frees_only_one_place() {
    let mut host = with_two_places();
    let [leaving, idle] = [host.connect(), host.connect()];
    host.advance(30_000);
    host.broker.disconnect(leaving);
    host.broker.connect([127, 0, 0, 1].into()).unwrap();
    try_connect(&mut host).unwrap();
    assert!(host.is_closed(idle));
    assert_eq!(host.broker.stats().connections, 2);
}

#[test]
fn at_the_limit_a_silent_connection_gives_way_and_a_waiting_one_does_not() {
    let mut host = with_two_places();
    let [waiting, silent] = [host.connect(), host.connect()];
    let long_poll = fetch("orders", &[(0, 0)]).with_max_wait_ms(100_000);
    host.send(waiting, FETCH, long_poll.clone());
    assert_eq!(try_connect(&mut host), Err(CallError::TooManyConnections));
    host.advance(2_000);
    let newcomer = try_connect(&mut host).unwrap();
    assert!(host.is_closed(silent));
    host.send(newcomer, FETCH, long_poll);
    // After five seconds of a fetch, its connection gives way too.
    host.advance(2_000);
    assert_eq!(try_connect(&mut host), Err(CallError::TooManyConnections));
    host.disconnect(waiting);
    try_connect(&mut host).unwrap();
}

#[test]
fn a_fetch_gets_a_quarter_of_the_memory_and_at_least_one_batch() {
    for (value_bytes, batches) in [(1_000, 2), (5 * RESPONSE_BYTES_MAX, 1)] {
        let mut host = with_batches(value_bytes);
        assert_eq!(host.fetch("orders", 0, 0).unwrap().len(), batches);
        assert_eq!(host.broker.stats().response_bytes, 0);
    }
}

#[test]
fn reads_wait_until_a_response_is_sent() {
    let mut host = with_batches(4_000);
    let holders = [(); 3].map(|()| slow_reader(&mut host));
    let [fetching, searching, leaving] = [(); 3].map(|()| host.connect());
    host.requests.clear();
    host.send(leaving, FETCH, fetch("orders", &[(0, 0)]));
    let records = host.send(fetching, FETCH, fetch("orders", &[(0, 0)]));
    let offset = host.send(searching, LIST_OFFSETS, list_offsets("orders", 0, 0));
    host.disconnect(leaving);
    assert_eq!(host.log_range("orders", 0), 0..10, "a request without a read goes on");
    assert_eq!(host.requests, []);
    host.take_frame(holders[0]).unwrap();
    assert!(!host.has_response(searching));
    assert_eq!(fetched(&host.response(records)).unwrap().len(), 1);
    assert_eq!(host.response(offset).topics[0].partitions[0].offset, 0);
    assert!(!holders.iter().any(|it| host.is_closed(*it)));
}

#[test]
fn a_slow_reader_is_closed_only_if_others_wait_for_its_memory() {
    let mut host = with_batches(6_000);
    let small = host.connect();
    host.send(small, 12, metadata("orders"));
    let oldest = slow_reader(&mut host);
    host.advance(1_000);
    let newer = slow_reader(&mut host);
    host.advance(60_000);
    assert!(!host.is_closed(oldest));
    let waiting = slow_reader(&mut host);
    host.advance(1_000);
    assert_eq!([small, oldest, newer].map(|it| host.is_closed(it)), [false, true, false]);
    assert!(host.has_response(waiting));
}

#[test]
fn a_reader_has_five_seconds() {
    let mut host = with_batches(RESPONSE_BYTES_MAX);
    let [holder, waiting] = [slow_reader(&mut host), slow_reader(&mut host)];
    host.advance(4_999);
    assert!(!host.is_closed(holder) && !host.has_response(waiting));
    host.advance(1_001);
    assert!(host.is_closed(holder) && host.has_response(waiting));
}

#[test]
fn at_twice_the_limit_older_responses_are_dropped_at_once() {
    let mut host = with_batches(0);
    host.add_topic("large", 1_000, &[]);
    let [older, newer] = [host.connect(), host.connect()];
    host.send(older, 12, metadata("large"));
    assert!(host.broker.stats().response_bytes >= 2 * RESPONSE_BYTES_MAX && !host.is_closed(older));
    // Another `Metadata` would wait for memory, and a fetch without records does not.
    let partitions: Vec<_> = (0..1_000).map(|index| (index, 0)).collect();
    let pending = host.send(newer, FETCH, fetch("large", &partitions).with_max_wait_ms(0));
    assert!(host.is_closed(older));
    assert_eq!(host.response(pending).responses[0].partitions.len(), 1_000);
    assert_eq!(host.broker.stats().response_bytes, 0);
}
