//! The timers of produces, transactions, producers and groups. The host polls only at the deadlines.

use crate::client::{FETCH, PRODUCE, batch, committed_records, error, fetch, produce, produced};
use crate::coordinator_client::{TRANSACTION_TIMEOUT_MS, TRANSACTIONS, join_group};
use crate::host::{Host, config};
use kafka_coordination::wire::standalone::BrokerStats;
use kafka_coordination::{Clock, ErrorCode};
use std::time::Duration;

const MINUTE_MS: i64 = 60_000;

#[test]
fn a_produce_times_out_and_its_retry_waits_for_the_same_write() {
    let mut host = Host::with_orders(config());
    let producer = host.start_producer(None);
    let request = producer.produce("orders", 0, 0, "a").with_timeout_ms(1_000);
    host.hold_writes();
    let client = host.connect();
    let first = host.send(client, PRODUCE, request.clone());
    host.advance(999);
    assert!(!host.has_response(client));
    host.advance(1);
    assert_eq!(produced(&host.response(first)), Err(ErrorCode::RequestTimedOut));
    let retry = host.send(client, PRODUCE, request);
    assert!(!host.has_response(client));
    host.release();
    assert_eq!(produced(&host.response(retry)), Ok(0));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a"]);
}

#[test]
fn the_timeout_of_a_produce_does_not_apply_to_acks_1() {
    for timeout_ms in [-1, 0, 1_000] {
        let mut host = Host::with_orders(config());
        let request = produce("orders", 0, batch(&["a"])).with_acks(1).with_timeout_ms(timeout_ms);
        assert_eq!(produced(&host.request(PRODUCE, request.clone())), Ok(0));
        host.hold_writes();
        let client = host.connect();
        let pending = host.send(client, PRODUCE, request);
        host.advance(MINUTE_MS);
        assert!(!host.has_response(client));
        host.release();
        assert_eq!(produced(&host.response(pending)), Ok(1));
    }
}

#[test]
fn a_transaction_that_times_out_is_aborted() {
    for reloads in [false, true] {
        let mut host = Host::with_orders(config());
        let producer = host.start_producer(Some("t"));
        host.produce_as(producer, 0, "late").unwrap();
        host.request(TRANSACTIONS, producer.commit_offset("g", "orders", 0, 5));
        host.produce("orders", 0, batch(&["behind it"])).unwrap();
        host.advance(1_000);
        if reloads {
            host.reload();
        }
        let client = host.connect();
        let request = fetch("orders", &[(0, 0)]).with_isolation_level(1).with_max_wait_ms(100_000);
        let pending = host.send(client, FETCH, request);
        host.advance(i64::from(TRANSACTION_TIMEOUT_MS) - 1_001);
        assert!(!host.has_response(client));
        host.advance(2);
        let partition = &host.response(pending).responses[0].partitions[0];
        assert_eq!(committed_records(partition), [(1, "behind it".into())]);
        assert_ne!(
            error(host.request(TRANSACTIONS, producer.end(true)).error_code),
            ErrorCode::None
        );
        assert_eq!(host.stored_offset("g", "orders", 0), -1);
    }
}

#[test]
fn the_next_transaction_waits_for_the_markers_of_the_last() {
    let mut host = Host::with_orders(config());
    let mut producer = host.start_producer(Some("t"));
    host.produce_as(producer, 0, "a").unwrap();
    host.hold_writes();
    let client = host.connect();
    let ended = host.send(client, TRANSACTIONS, producer.end(true));
    assert!(!host.has_response(client));
    host.release_one(0);
    producer.epoch = host.response(ended).producer_epoch;
    let pending = host.send(client, PRODUCE, producer.produce("orders", 0, 0, "b"));
    host.advance(30);
    host.release();
    host.advance(30);
    assert_eq!(produced(&host.response(pending)), Ok(2));
}

#[test]
fn a_load_writes_the_markers_of_a_commit_that_was_acknowledged() {
    let mut host = Host::with_orders(config());
    let producer = host.start_producer(Some("t"));
    host.produce_as(producer, 0, "a").unwrap();
    host.request(TRANSACTIONS, producer.commit_offset("g", "orders", 0, 5));
    host.hold_writes();
    let client = host.connect();
    let ended = host.send(client, TRANSACTIONS, producer.end(true));
    host.release_one(0);
    assert_eq!(host.response(ended).error_code, 0);
    assert!(host.read_committed("orders", 0).is_empty());
    host.reload();
    assert_eq!(host.read_committed("orders", 0), ["a"]);
    assert_eq!(host.stored_offset("g", "orders", 0), 5);
}

#[test]
fn a_producer_expires_some_time_after_its_last_append() {
    let mut config = config();
    config.producers = config.producers.with_expiration(Duration::from_mins(30));
    let mut host = Host::with_orders(config);
    let producer = host.start_producer(None);
    // Its records are an hour old.
    host.advance(60 * MINUTE_MS);
    assert_eq!(host.produce_as(producer, 0, "a"), Ok(0));
    host.advance(29 * MINUTE_MS);
    assert_eq!(host.produce_as(producer, 5, "gap"), Err(ErrorCode::OutOfOrderSequenceNumber));
    host.advance(12 * MINUTE_MS);
    assert_eq!(host.produce_as(producer, 5, "gap"), Ok(1));
}

#[test]
fn a_rebalance_ends_without_a_silent_member_and_the_other_expires() {
    let mut host = Host::new(config());
    assert_eq!(host.request(3, join_group("g")).generation_id, 1);
    let client = host.connect();
    let pending = host.send(client, 3, join_group("g"));
    host.advance(29_999);
    assert!(!host.has_response(client));
    host.advance(2);
    let joined = host.response(pending);
    assert_eq!((joined.generation_id, joined.members.len()), (2, 1));
    host.advance(MINUTE_MS);
    assert_eq!(host.broker.stats().groups.members, 0);
}

/// Asserts that a step ends at most 16 of what `count` counts, and that the next steps end the rest.
#[track_caller]
fn assert_times_out_in_steps(host: &mut Host, count: fn(BrokerStats) -> u64) {
    assert_eq!(count(host.broker.stats()), 40);
    host.clock.advance(MINUTE_MS);
    host.poll_once().unwrap();
    let ended = 40 - count(host.broker.stats());
    assert!((1..=16).contains(&ended), "{ended}");
    assert!(host.broker.next_deadline().is_some_and(|it| it <= host.clock.monotonic()));
    host.poll();
    assert_eq!(count(host.broker.stats()), 0);
}

#[test]
fn many_members_expire_in_steps() {
    let mut host = Host::new(config());
    for index in 0..40 {
        assert_eq!(host.request(3, join_group(&format!("g-{index}"))).error_code, 0);
    }
    assert_times_out_in_steps(&mut host, |stats| stats.groups.members);
}

#[test]
fn many_transactions_time_out_in_steps() {
    let mut host = Host::with_orders(config());
    for index in 0..40 {
        let producer = host.start_producer(Some(format!("t-{index}").leak()));
        host.produce_as(producer, 0, "late").unwrap();
    }
    // A transaction counts as ongoing until its abort is stored.
    assert_times_out_in_steps(&mut host, |BrokerStats { transactions, .. }| {
        (transactions.ongoing - transactions.pending_writes) as u64
    });
}
