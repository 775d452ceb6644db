//! What wakes a fetch, what a session sees, and what a fetch reads.

use crate::client::{
    FETCH, PRODUCE, batch, committed_records, error, fetch, fetched, next_offset, produce,
};
use crate::coordinator_client::join_group;
use crate::host::{Host, Pending, config};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_coordination::wire::standalone::{ConnectionId, StorageRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const MAX_WAIT_MS: i32 = 500;

/// A consumer with `read_committed`, whose requests name no partition after the first.
struct Session {
    connection: ConnectionId,
    id: i32,
    epoch: i32,
}

impl Session {
    fn open(host: &mut Host, connection: ConnectionId, offsets: &[(i32, i64)]) -> Self {
        let request = fetch("orders", offsets).with_session_epoch(0).with_isolation_level(1);
        let id = host.call(connection, FETCH, request).session_id;
        assert_ne!(id, 0);
        Self { connection, id, epoch: 0 }
    }

    fn send(&mut self, host: &mut Host) -> Pending<FetchResponse> {
        self.epoch += 1;
        let request = FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_isolation_level(1)
            .with_min_bytes(1)
            .with_max_wait_ms(MAX_WAIT_MS);
        host.send(self.connection, FETCH, request)
    }

    /// The next response, after the longest wait.
    fn poll(&mut self, host: &mut Host) -> FetchResponse {
        let pending = self.send(host);
        host.advance(MAX_WAIT_MS.into());
        host.response(pending)
    }
}

fn open_session(host: &mut Host, offsets: &[(i32, i64)]) -> Session {
    let connection = host.connect();
    Session::open(host, connection, offsets)
}

fn hold_reads(host: &mut Host) {
    host.holds = |request| matches!(request, StorageRequest::ReadRange { .. });
}

#[test]
fn a_write_wakes_only_the_fetches_of_its_partitions() {
    for has_session in [false, true] {
        let mut host = Host::with_orders(config());
        // Each pass of a fetch asks the authorizer.
        let checks = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&checks);
        let client = host.broker.connect_with_authorizer([127, 0, 0, 1].into(), move |_, _| {
            counter.fetch_add(1, Ordering::Relaxed);
            true
        });
        let client = client.unwrap();
        let pending = if has_session {
            Session::open(&mut host, client, &[(1, 0)]).send(&mut host)
        } else {
            host.send(client, FETCH, fetch("orders", &[(1, 0)]).with_max_wait_ms(MAX_WAIT_MS))
        };
        checks.store(0, Ordering::Relaxed);
        host.produce("orders", 0, batch(&["other"])).unwrap();
        host.add_topic("other", 1, &[]);
        assert_eq!(checks.load(Ordering::Relaxed), 0);
        host.produce("orders", 1, batch(&["a"])).unwrap();
        assert_ne!(checks.load(Ordering::Relaxed), 0);
        assert_eq!(fetched(&host.response(pending)).unwrap(), ["a"]);
    }
}

#[test]
fn a_fetch_reads_nothing_until_it_has_min_bytes_or_has_waited() {
    let mut host = Host::with_orders(config());
    hold_reads(&mut host);
    let min_bytes = i32::try_from(3 * batch(&["a"]).len()).unwrap();
    let request = fetch("orders", &[(0, 0)]).with_min_bytes(min_bytes);
    let [hasty, patient] = [host.connect(), host.connect()];
    let first = host.send(hasty, FETCH, request.clone().with_max_wait_ms(100));
    let second = host.send(patient, FETCH, request.with_max_wait_ms(MAX_WAIT_MS));
    for value in ["a", "b"] {
        host.produce("orders", 0, batch(&[value])).unwrap();
    }
    host.advance(99);
    assert!(host.held.is_empty());
    host.advance(1);
    host.release();
    assert_eq!(fetched(&host.response(first)).unwrap(), ["a", "b"]);
    assert!(!host.has_response(patient));
    host.produce("orders", 0, batch(&["c"])).unwrap();
    assert_eq!(fetched(&host.response(second)).unwrap(), ["a", "b", "c"]);
}

#[test]
fn a_session_sees_an_append_between_its_requests() {
    let mut host = Host::with_orders(config());
    let mut session = open_session(&mut host, &[(0, 0), (1, 0)]);
    assert!(session.poll(&mut host).responses.is_empty());
    host.produce("orders", 1, batch(&["a"])).unwrap();
    let pending = session.send(&mut host);
    let response = host.response(pending);
    assert_eq!(response.responses[0].partitions.len(), 1);
    assert_eq!(fetched(&response).unwrap(), ["a"]);
}

#[test]
fn a_marker_wakes_a_session() {
    for commits in [false, true] {
        let mut host = Host::with_orders(config());
        let mut producer = host.start_producer(Some("t"));
        host.produce_as(producer, 0, "a").unwrap();
        let mut session = open_session(&mut host, &[(0, 0)]);
        let pending = session.send(&mut host);
        assert!(!host.has_response(session.connection));
        host.end_transaction(&mut producer, commits);
        let partition = &host.response(pending).responses[0].partitions[0];
        assert_eq!((partition.last_stable_offset, next_offset(partition)), (2, Some(2)));
        assert_eq!(committed_records(partition).len(), usize::from(commits));
    }
}

#[test]
fn a_session_sees_a_new_start_offset() {
    let mut host = Host::with_orders(config());
    host.produce("orders", 0, batch(&["a", "b"])).unwrap();
    let mut session = open_session(&mut host, &[(0, 2)]);
    assert!(session.poll(&mut host).responses.is_empty());
    host.remove_records("orders", 0, 1);
    assert_eq!(session.poll(&mut host).responses[0].partitions[0].log_start_offset, 1);
}

#[test]
fn a_session_sees_its_topic_deleted_and_created_again() {
    let mut host = Host::with_orders(config());
    let mut session = open_session(&mut host, &[(0, 0)]);
    let pending = session.send(&mut host);
    host.remove_topic("orders");
    assert!(fetched(&host.response(pending)).unwrap_err().is_retriable());
    assert_eq!(fetched(&session.poll(&mut host)), Err(ErrorCode::UnknownTopicOrPartition));
    host.add_topic("orders", 1, &[]);
    session.poll(&mut host);
    let pending = session.send(&mut host);
    host.produce("orders", 0, batch(&["new"])).unwrap();
    assert_eq!(fetched(&host.response(pending)).unwrap(), ["new"]);
}

#[test]
fn an_idle_session_sees_that_its_topic_was_replaced() {
    let mut host = Host::with_orders(config());
    host.produce("orders", 0, batch(&["old"])).unwrap();
    let mut session = open_session(&mut host, &[(0, 1)]);
    assert!(session.poll(&mut host).responses.is_empty());
    host.remove_topic("orders");
    host.add_topic("orders", 1, &[]);
    assert_eq!(fetched(&session.poll(&mut host)), Err(ErrorCode::OffsetOutOfRange));
}

#[test]
fn a_session_sees_a_partition_that_is_added() {
    let mut host = Host::with_orders(config());
    let mut session = open_session(&mut host, &[(0, 0), (2, 0)]);
    let pending = session.send(&mut host);
    host.grow_topic("orders", 3);
    host.produce("orders", 2, batch(&["a"])).unwrap();
    assert_eq!(fetched(&host.response(pending)).unwrap(), ["a"]);
}

#[test]
fn the_partitions_of_one_write_are_read_with_one_request() {
    let mut host = Host::with_orders(config());
    let client = host.connect();
    for partition in [0, 1, 0, 1] {
        host.receive(client, PRODUCE, produce("orders", partition, batch(&["a"])));
    }
    host.poll();
    host.requests.clear();
    let response = host.request(FETCH, fetch("orders", &[(0, 0), (1, 0)]));
    assert!(response.responses[0].partitions.iter().all(|it| next_offset(it) == Some(2)));
    assert_eq!(host.requests.len(), 1);
}

#[test]
fn a_fetch_of_many_writes_reads_some_and_the_next_goes_on() {
    const PARTITIONS: i32 = 300;
    let mut host = Host::new(config());
    host.add_topic("orders", PARTITIONS, &[]);
    // The first partition of the request is in the last write.
    for partition in (0..PARTITIONS).rev() {
        host.produce("orders", partition, batch(&[&partition.to_string()])).unwrap();
    }
    let mut unread: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
    for _ in 0..2 {
        let response = host.request(FETCH, fetch("orders", &unread));
        for partition in &response.responses[0].partitions {
            assert_eq!(error(partition.error_code), ErrorCode::None);
            for (_, value) in committed_records(partition) {
                assert_eq!(value, partition.partition_index.to_string());
                unread.retain(|it| it.0 != partition.partition_index);
            }
        }
    }
    assert_eq!(unread, []);
}

#[test]
fn a_read_that_fails_leaves_out_only_its_partition() {
    let mut host = Host::with_orders(config());
    for partition in [0, 1] {
        host.produce("orders", partition, batch(&["a"])).unwrap();
    }
    hold_reads(&mut host);
    let client = host.connect();
    let pending = host.send(client, FETCH, fetch("orders", &[(0, 0), (1, 0)]));
    host.release_one(1);
    for _ in 0..3 {
        assert!(!host.has_response(client));
        host.fail_held().unwrap();
        host.advance(100);
    }
    let partitions = &host.response(pending).responses[0].partitions;
    assert_eq!(error(partitions[0].error_code), ErrorCode::None);
    assert_eq!(committed_records(&partitions[0]), []);
    assert_eq!(committed_records(&partitions[1]), [(0, "a".into())]);
    assert_eq!(host.broker.stats().response_bytes, 0);
}

#[test]
fn a_read_does_not_return_the_records_of_a_topic_that_was_replaced_meanwhile() {
    let mut host = Host::with_orders(config());
    host.produce("orders", 0, batch(&["old"])).unwrap();
    hold_reads(&mut host);
    let client = host.connect();
    let pending = host.send(client, FETCH, fetch("orders", &[(0, 0)]));
    host.remove_topic("orders");
    host.add_topic("orders", 1, &[]);
    host.produce("orders", 0, batch(&["new"])).unwrap();
    host.release();
    assert_eq!(fetched(&host.response(pending)), Err(ErrorCode::UnknownTopicOrPartition));
}

#[test]
fn a_disconnect_ends_each_kind_of_wait() {
    let mut host = Host::with_orders(config());
    host.produce("orders", 0, batch(&["a"])).unwrap();
    host.request(3, join_group("g"));
    let mut session = open_session(&mut host, &[(1, 0)]);
    let [unsent, reading, waiting, producing, joining] = [(); 5].map(|()| host.connect());
    host.send(unsent, FETCH, fetch("orders", &[(0, 0)]));
    host.holds = |_| true;
    session.send(&mut host);
    host.send(reading, FETCH, fetch("orders", &[(0, 0)]));
    host.send(waiting, FETCH, fetch("orders", &[(1, 0)]).with_max_wait_ms(i32::MAX));
    host.send(producing, PRODUCE, produce("orders", 1, batch(&["b"])));
    host.send(joining, 3, join_group("g"));
    let stats = host.broker.stats();
    assert!(stats.connections == 6 && stats.response_bytes > 0 && stats.queued_bytes > 0);

    let clients = [session.connection, unsent, reading, waiting, producing, joining];
    for client in clients {
        host.disconnect(client);
    }
    assert_eq!(host.broker.stats().connections, 0);
    host.release();
    host.advance(60_000);
    let stats = host.broker.stats();
    assert_eq!((stats.response_bytes, stats.queued_bytes), (0, 0));
    assert!(!clients.iter().any(|it| host.has_response(*it) || host.is_closed(*it)));
}
