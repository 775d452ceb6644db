//! A request is late if its sender has used the same API on a newer connection.

use super::host::{Host, PARTITIONS};
use super::requests::{
    add_offsets, add_partitions, end_txn, error_codes, init_producer_id, join_group, offset_commit,
    str_bytes, txn_offset_commit, write_txn_markers,
};
use super::{OK, committed_offsets, start_producer};
use core::sync::atomic::{AtomicUsize, Ordering};
use kafka_coordination::broker::{GroupShard, Shard as _};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::dispatch::{
    ConnectionOrder, Context, Exchange, Operation, RequestOrder, Resource,
};
use kafka_coordination::{ErrorCode, TopicPartition};
use kafka_protocol::messages::{RequestHeader, RequestKind, ResponseKind, WriteTxnMarkersRequest};

const LATE: ErrorCode = ErrorCode::CoordinatorLoadInProgress;
const LATE_MARKER: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// A broker with connections, of which a higher index is newer.
struct Server {
    host: Host,
    order: RequestOrder,
    connections: [ConnectionOrder; 4],
}

impl Server {
    fn new() -> Self {
        let mut order = RequestOrder::new(7);
        Self { host: Host::new(), connections: [(); 4].map(|()| order.accept()), order }
    }

    fn begin(
        &mut self,
        connection: usize,
        version: i16,
        request: impl Into<RequestKind>,
    ) -> Exchange {
        let (connection, order) = (&self.connections[connection], &mut self.order);
        self.host
            .with_context(version, |it| connection.begin(request.into(), it, || order))
            .unwrap()
    }

    fn send(
        &mut self,
        connection: usize,
        version: i16,
        request: impl Into<RequestKind>,
    ) -> Vec<ErrorCode> {
        let exchange = self.begin(connection, version, request);
        self.complete(version, exchange)
    }

    fn complete(&mut self, version: i16, exchange: Exchange) -> Vec<ErrorCode> {
        match self.host.complete(version, exchange) {
            ResponseKind::WriteTxnMarkers(response) => {
                let topics = response.markers.iter().flat_map(|it| &it.topics);
                let codes = topics.flat_map(|it| &it.partitions).map(|it| it.error_code);
                codes.map(|it| ErrorCode::from_code(it).unwrap()).collect()
            }
            response => error_codes(&response),
        }
    }

    fn commit(&mut self, connection: usize, offset: i64) -> ErrorCode {
        self.send(connection, 9, offset_commit("g", "orders", offset))[0]
    }

    fn offset(&mut self) -> i64 {
        committed_offsets(&mut self.host, "g")[0]
    }
}

/// A marker of each producer for a partition of the topic.
fn markers(topic: &str, partitions: &[(i64, i32)]) -> WriteTxnMarkersRequest {
    let marker = |&(producer_id, partition): &(i64, i32)| {
        let marker = write_txn_markers(topic, &[partition]).markers.remove(0);
        marker.with_producer_id(producer_id.into())
    };
    WriteTxnMarkersRequest::default().with_markers(partitions.iter().map(marker).collect())
}

/// A request of each API that is late whatever it would change, with a version and its error.
fn covered_requests() -> [(i16, RequestKind, ErrorCode); 7] {
    let producer = ProducerKey::new(1, 0);
    // It is invalid, so that it does not wait for a rebalance.
    let join = join_group("g").with_session_timeout_ms(0);
    [
        (5, init_producer_id(Some("t")).into(), LATE),
        (3, add_partitions(producer, &["orders"]).into(), LATE),
        (4, add_offsets("g", producer).into(), LATE),
        (4, end_txn(producer, false).into(), LATE),
        (4, txn_offset_commit("g", producer, 1).into(), LATE),
        (1, markers("orders", &[(1, 0)]).into(), LATE_MARKER),
        (9, join.with_group_instance_id(Some(str_bytes("instance"))).into(), LATE),
    ]
}

#[test]
fn a_late_request_is_refused_once_for_each_newer_connection() {
    for (version, request, late) in covered_requests() {
        let mut server = Server::new();
        let refusals = [1, 0, 0, 0, 1, 2, 0, 1, 0, 1, 2]
            .map(|connection| server.send(connection, version, request.clone()) == [late]);
        let refused: Vec<_> = (0..refusals.len()).filter(|&it| refusals[it]).collect();
        assert_eq!(refused, [1, 6, 7], "{request:?}");
    }
}

#[test]
fn a_request_is_late_only_for_its_own_api() {
    let mut server = Server::new();
    for (index, (version, request, late)) in covered_requests().into_iter().enumerate() {
        // The requests before it have all used a newer connection.
        assert_ne!(server.send(0, version, request.clone()), [late], "{index}");
        server.send(1, version, request);
    }
}

#[test]
fn other_senders_and_requests_with_a_fence_of_their_own_are_never_late() {
    let (producer, next_epoch) = (ProducerKey::new(1, 0), ProducerKey::new(1, 1));
    let same = |version, request: RequestKind| (version, request.clone(), request);
    let join = join_group("g").with_session_timeout_ms(0);
    let instance = |id| join.clone().with_group_instance_id(Some(str_bytes(id)));
    let mut next_coordinator = markers("orders", &[(1, 0)]);
    next_coordinator.markers[0].coordinator_epoch += 1;
    for (version, newer, older) in [
        (4, end_txn(next_epoch, true).into(), end_txn(producer, true).into()),
        (4, end_txn(ProducerKey::new(2, 0), true).into(), end_txn(producer, true).into()),
        (5, init_producer_id(Some("other")).into(), init_producer_id(Some("t")).into()),
        (1, markers("orders", &[(2, 0)]).into(), markers("orders", &[(1, 0)]).into()),
        (1, next_coordinator.into(), markers("orders", &[(1, 0)]).into()),
        (9, instance("other").into(), instance("instance").into()),
        same(9, join.clone().into()),
        same(9, instance("instance").with_member_id(str_bytes("member")).into()),
        same(5, init_producer_id(None).into()),
        same(4, add_partitions(producer, &["orders"]).into()),
        same(5, end_txn(producer, true).into()),
        same(5, txn_offset_commit("g", producer, 1).into()),
    ] {
        let mut server = Server::new();
        server.send(1, version, newer);
        let codes = server.send(0, version, older.clone());
        assert!(codes != [LATE] && codes != [LATE_MARKER], "{older:?}");
    }
}

#[test]
fn a_commit_is_late_only_if_it_lowers_an_offset() {
    let mut server = Server::new();
    // A pool uses its connections in turn.
    for offset in 0..12 {
        assert_eq!(server.commit(3 - offset % 4, offset.try_into().unwrap()), OK);
    }
    assert_eq!(server.commit(0, 11), OK);
    assert_eq!((server.commit(0, 10), server.offset()), (LATE, 11));
    // A client that wants to go back repeats its commit.
    assert_eq!((server.commit(0, 10), server.offset()), (OK, 10));
    assert_eq!((server.commit(3, 5), server.offset()), (OK, 5));
}

#[test]
fn a_late_commit_that_lowers_one_of_its_offsets_stores_none() {
    let mut server = Server::new();
    assert_eq!(server.commit(1, 20), OK);
    let mut request = offset_commit("g", "in", 30);
    request.topics.extend(offset_commit("g", "orders", 10).topics);
    assert_eq!(server.send(0, 9, request), [LATE; 2]);
    assert_eq!(committed_offsets(&mut server.host, "g"), [20]);
}

#[test]
fn a_tool_that_sets_an_offset_makes_no_commit_of_a_consumer_late() {
    // `Host` has the client id "client" and the address 10.0.0.1.
    for (client_id, host, member_id, expected) in [
        ("tool", 1, "", OK),
        ("client", 2, "", OK),
        ("client", 1, "m", OK),
        ("client", 1, "", LATE),
    ] {
        let mut server = Server::new();
        assert_eq!(server.commit(0, 20), OK);
        let header = RequestHeader::default().with_client_id(Some(client_id.into()));
        let image = &server.host.image;
        let context = Context::new(&header, [10, 0, 0, host].into(), image, PARTITIONS, PARTITIONS);
        let request = offset_commit("g", "orders", 20).with_member_id(str_bytes(member_id));
        drop(server.connections[1].begin(request.into(), &context, || &mut server.order));
        assert_eq!(server.commit(0, 10), expected, "{client_id} {host} {member_id}");
    }
}

#[test]
fn a_call_that_waits_for_its_shard_can_be_overtaken() {
    let mut server = Server::new();
    let mut waiting = server.begin(0, 9, offset_commit("g", "orders", 10));
    let (id, call) = waiting.next_call().unwrap();
    assert_eq!([server.commit(1, 10), server.commit(1, 20)], [OK; 2]);

    waiting.complete(id, server.host.run(call));

    assert_eq!((server.complete(9, waiting), server.offset()), (vec![LATE], 20));
    assert_eq!(server.commit(0, 10), OK, "it is refused only once");
}

#[test]
fn a_retry_between_two_calls_of_a_request_stops_the_later_one() {
    for calls_in_time in 0..3 {
        let mut server = Server::new();
        let producer = start_producer(&mut server.host, "t");
        assert_eq!(server.send(0, 3, add_offsets("g", producer)), [OK]);
        let mut first = server.begin(0, 3, txn_offset_commit("g", producer, 10));
        for _ in 0..calls_in_time {
            let (id, call) = first.next_call().unwrap();
            first.complete(id, server.host.run(call));
        }
        assert_eq!(server.send(1, 3, txn_offset_commit("g", producer, 10)), [OK]);
        assert_eq!(server.send(1, 3, txn_offset_commit("g", producer, 20)), [OK]);

        assert_eq!(server.complete(3, first), [LATE]);

        assert_eq!(server.send(1, 3, end_txn(producer, true)), [OK]);
        assert_eq!(server.offset(), 20);
    }
}

#[test]
fn a_marker_behind_a_write_that_hangs_is_not_written_after_its_retry() {
    let mut server = Server::new();
    let mut first = server.begin(0, 1, markers("orders", &[(1, 0), (2, 1), (2, 0), (3, 1)]));
    let (id, hanging) = first.next_call().unwrap();
    assert_eq!(server.send(1, 1, markers("orders", &[(2, 1)])), [OK]);

    first.complete(id, server.host.run(hanging));

    assert!(first.next_call().is_none() && first.is_complete());
    assert_eq!(server.complete(1, first), [OK, LATE_MARKER, LATE_MARKER, LATE_MARKER]);
    assert_eq!(server.host.markers, [1, 0].map(|it| TopicPartition::new("orders", it)));
}

#[test]
fn a_marker_that_waits_for_a_group_shard_can_be_overtaken() {
    let mut server = Server::new();
    let request = markers(GroupShard::TOPIC, &[(1, 0)]);
    let mut first = server.begin(0, 1, request.clone());
    let (id, call) = first.next_call().unwrap();
    assert_eq!(server.send(1, 1, request), [OK]);

    first.complete(id, server.host.run(call));

    assert_eq!(server.complete(1, first), [LATE_MARKER]);
    assert_eq!(server.host.offset_batches.len(), 1);
}

#[test]
fn the_markers_of_many_producers_are_refused_together_and_only_once() {
    let mut server = Server::new();
    let all: Vec<_> = (0..20_000).map(|producer_id| (producer_id, 0)).collect();
    server.send(1, 1, markers("orders", &all[10_000..]));
    for expected in [LATE_MARKER, OK] {
        assert!(server.send(0, 1, markers("orders", &all)) == vec![expected; all.len()]);
    }
}

#[test]
fn a_denied_request_makes_no_other_late() {
    let commit = (9, offset_commit("g", "orders", 10).into(), LATE);
    for (version, request, late) in covered_requests().into_iter().chain([commit]) {
        let mut server = Server::new();
        assert_eq!(server.commit(0, 20), OK);
        server.host.authorizer = |_, _| false;
        server.send(1, version, request.clone());
        server.host.authorizer = |_, _| true;
        assert_ne!(server.send(0, version, request.clone()), [late], "{request:?}");
    }
}

#[test]
fn the_authorizer_is_asked_once_and_before_the_order_is_locked() {
    let mut server = Server::new();
    let (asked, header) = (AtomicUsize::new(0), RequestHeader::default());
    let authorizer = |_: Operation, _: Resource<'_>| asked.fetch_add(1, Ordering::Relaxed) == 0;
    let context = Context::new(&header, [10, 0, 0, 1].into(), &server.host.image, 1, 1);
    let context = context.with_authorizer(&authorizer);
    for request in [end_txn(ProducerKey::new(1, 0), true).into(), markers("in", &[(1, 0)]).into()] {
        let mut before_lock = None;
        drop(server.connections[0].begin(request, &context, || {
            before_lock = Some(asked.load(Ordering::Relaxed));
            &mut server.order
        }));
        assert_eq!((before_lock, asked.swap(0, Ordering::Relaxed)), (Some(1), 1));
    }
}
