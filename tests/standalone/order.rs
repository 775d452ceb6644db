//! The order of a connection's requests and responses, and of the writes.

use crate::client::{FETCH, PRODUCE, batch, fetch, fetched, metadata, produce, produced};
use crate::copies::{CHECK_INTERVAL_MS, objects_with, quick_config, write_mixed};
use crate::host::{Host, Store, config, frame};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::ProduceRequest;
use kafka_coordination::wire::standalone::{Broker, BrokerConfig};

fn order(value: &str) -> ProduceRequest {
    produce("orders", 0, batch(&[value]))
}

#[test]
fn a_broker_can_be_shared_between_threads() {
    fn assert_send_and_sync<T: Send + Sync + 'static>() {}
    assert_send_and_sync::<Broker>();
}

#[test]
fn a_produce_is_answered_and_visible_only_once_it_is_stored() {
    let mut host = Host::new(config());
    host.auto_create("orders");
    host.hold_writes();
    let client = host.connect();
    let pending = host.send(client, PRODUCE, order("a").with_acks(1));
    host.advance(1_000);
    assert!(!host.has_response(client));
    assert!(host.fetch("orders", 0, 0).unwrap().is_empty());
    host.release();
    assert_eq!(produced(&host.response(pending)), Ok(0));
    host.reload();
    assert_eq!(host.produce("orders", 0, batch(&["b"])), Ok(1));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b"]);
}

#[test]
fn requests_wait_for_the_load() {
    let mut host = Host::unloaded(config(), Store::new());
    host.hold_writes();
    let client = host.connect();
    let created = host.send(client, 12, metadata("orders"));
    let sent = host.send(client, PRODUCE, order("a"));
    assert!(!host.is_ready && !host.has_response(client));
    host.release();
    assert_eq!(host.response(created).topics[0].error_code, 0);
    assert_eq!(produced(&host.response(sent)), Ok(0));
}

#[test]
fn a_produce_does_not_overtake_the_addition_of_its_partition() {
    let mut host = Host::with_orders(config());
    let producer = host.start_producer(Some("t"));
    host.hold_writes();
    let client = host.connect();
    let added = host.receive(client, 3, producer.add_partitions(&["orders"]));
    let sent = host.send(client, 9, producer.produce("orders", 0, 0, "a"));
    host.release();
    let added = host.response(added).results_by_topic_v3_and_below;
    assert_eq!(added[0].results_by_partition[0].partition_error_code, 0);
    assert_eq!(produced(&host.response(sent)), Ok(0));
}

#[test]
fn a_produce_does_not_overtake_one_that_is_being_verified() {
    let mut host = Host::with_orders(config());
    let producer = host.start_producer(Some("t"));
    host.hold_writes();
    let client = host.connect();
    let first = host.send(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    let second = host.send(client, PRODUCE, order("b"));
    host.release();
    assert_eq!([first, second].map(|it| produced(&host.response(it))), [Ok(0), Ok(1)]);
}

#[test]
fn produces_behind_a_write_in_flight_share_the_next() {
    let mut host = Host::with_orders(config());
    host.hold_writes();
    let client = host.connect();
    let sent = ["a", "b", "c", "d"].map(|value| host.send(client, PRODUCE, order(value)));
    host.release();
    assert_eq!(sent.map(|it| produced(&host.response(it))), [0, 1, 2, 3].map(Ok));
    assert_eq!(host.created("journal/").len(), 2);
}

#[test]
fn a_fetch_sees_the_produces_before_it_and_none_after_it() {
    let mut host = Host::with_orders(config());
    host.hold_writes();
    let client = host.connect();
    let before = host.send(client, PRODUCE, order("a"));
    let request = fetch("orders", &[(0, 0)]).with_min_bytes(10_000).with_max_wait_ms(500);
    let waiting = host.send(client, FETCH, request);
    let after = host.send(client, PRODUCE, order("b"));
    host.release();
    assert_eq!(produced(&host.response(before)), Ok(0));
    host.advance(500);
    assert_eq!(fetched(&host.response(waiting)).unwrap(), ["a"]);
    assert_eq!(produced(&host.response(after)), Ok(1));
    assert!(!host.has_response(client));
}

#[test]
fn a_response_that_needs_no_write_waits_for_its_turn() {
    let mut host = Host::with_orders(config());
    host.hold_writes();
    let client = host.connect();
    let first = host.send(client, PRODUCE, order("a"));
    let refused = host.send(client, PRODUCE, produce("missing", 0, batch(&["b"])));
    host.send(client, PRODUCE, order("c").with_acks(0));
    let last = host.send(client, 12, metadata("orders"));
    assert!(!host.has_response(client));
    host.release();
    assert_eq!(produced(&host.response(first)), Ok(0));
    assert_eq!(produced(&host.response(refused)), Err(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(host.take_frame(client), Some(Bytes::new()));
    assert_eq!(host.response(last).topics[0].error_code, 0);
    assert_eq!(host.take_frame(client), None);
}

#[test]
fn a_producer_with_acks_0_may_disconnect_at_once() {
    for polls in [false, true] {
        let mut host = Host::with_orders(config());
        host.hold_writes();
        let client = host.connect();
        for value in ["a", "b", "c"] {
            host.receive(client, PRODUCE, order(value).with_acks(0));
            host.receive(client, 12, metadata("orders"));
            if polls {
                host.poll();
            }
        }
        host.disconnect(client);
        assert_eq!(host.broker.stats().connections, 0);
        host.release();
        assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b", "c"], "{polls}");
    }
}

#[test]
fn a_disconnect_drops_the_requests_behind_a_wait() {
    let mut host = Host::with_orders(config());
    let client = host.connect();
    host.receive(client, FETCH, fetch("orders", &[(0, 0)]).with_max_wait_ms(500));
    host.receive(client, PRODUCE, order("a").with_acks(0));
    host.disconnect(client);
    host.advance(1_000);
    assert_eq!(host.log_range("orders", 0), 0..0);
}

#[test]
fn no_request_starts_after_one_that_closes_the_connection() {
    let unreportable = produce("missing", 0, batch(&["a"])).with_acks(0);
    let unreportable = frame(PRODUCE, 0, unreportable);
    let cut = unreportable.slice(..unreportable.len() - 2);
    let unknown_api = Bytes::from_static(b"\x7f\0\0\0\0\0\0\0\xff\xff");
    for frame in [unreportable, cut, unknown_api, Bytes::new()] {
        let mut host = Host::with_orders(config());
        let client = host.connect();
        host.broker.receive(client, frame.clone()).unwrap();
        host.send(client, PRODUCE, order("b"));
        assert!(host.is_closed(client), "{frame:?}");
        assert_eq!(host.log_range("orders", 0), 0..0, "{frame:?}");
    }
}

#[test]
fn a_write_counts_only_once_all_earlier_ones_are_stored() {
    for crashes in [false, true] {
        let mut config = config();
        config.writes_in_flight_max = 2;
        let mut host = Host::with_orders(config);
        host.hold_writes();
        let [first, second] = [host.connect(), host.connect()];
        host.send(first, PRODUCE, order("a"));
        let pending = host.send(second, PRODUCE, produce("orders", 1, batch(&["b"])));
        host.release_one(1);
        assert!(!host.has_response(second));
        if crashes {
            host.reload();
        } else {
            host.release();
            assert_eq!(produced(&host.response(pending)), Ok(0));
        }
        host.reload();
        assert_eq!(host.log_range("orders", 1).end, i64::from(!crashes));
    }
}

/// A broker whose next check finds enough for several copies.
fn with_copies_due(mut config: BrokerConfig) -> Host {
    config.write_bytes_max = 500;
    config.checkpoint_writes = 1_000;
    let mut host = Host::with_orders(quick_config());
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    write_mixed(&mut host, 0..20);
    host.config = config;
    host.reload();
    host.remove_topic("busy");
    host.requests.clear();
    host
}

#[test]
fn a_copy_counts_towards_the_writes_in_flight() {
    let mut host = with_copies_due(quick_config());
    host.hold_writes();
    let client = host.connect();
    host.send(client, PRODUCE, order("a"));
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.created("journal/").len(), 1);
    host.release();
    assert_eq!(objects_with(&host.store, "kept 000").len(), 2);
}

#[test]
fn only_one_copy_overtakes_a_write_that_waits_for_the_interval() {
    let mut config = quick_config();
    config.write_interval_ms = 2 * CHECK_INTERVAL_MS;
    let mut host = with_copies_due(config);
    let client = host.connect();
    host.send(client, PRODUCE, order("a"));
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!((host.created("journal/").len(), host.has_response(client)), (1, false));
    host.advance(CHECK_INTERVAL_MS);
    assert!(host.has_response(client) && host.created("journal/").len() > 2);
}
