//! The first copy of a request arrives after its retry, which has come on a newer connection.
//!
//! Each `Host::request` opens a new connection. `tests/wire/dispatch/request_order.rs` has the
//! details of the rule.

use crate::client::{error, produced, text};
use crate::coordinator_client::{OFFSET_COMMIT, Producer, join_group, offset_commit};
use crate::host::{Host, config};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{
    HeartbeatRequest, WriteTxnMarkersRequest,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};

/// With these versions, all transactions of a producer have the same epoch.
const END_TXN: i16 = 3;
const PRODUCE: i16 = 11;

fn start() -> Host {
    let mut config = config();
    config.groups = config.groups.with_initial_rebalance_delay_ms(0);
    let mut host = Host::new(config);
    host.add_topic("orders", 1, &[]);
    host
}

fn send_in_transaction(host: &mut Host, producer: Producer, sequence: i32, value: &str) {
    host.request(3, producer.add_partitions(&["orders"]));
    produced(&host.request(PRODUCE, producer.produce("orders", 0, sequence, value))).unwrap();
}

#[test]
fn a_late_abort_loses_no_record_of_the_next_transaction() {
    for arrives_with_close in [false, true] {
        let mut host = start();
        let (producer, given_up) = (host.start_producer(Some("copier")), host.connect());
        send_in_transaction(&mut host, producer, 0, "aborted");
        assert_eq!(host.request(END_TXN, producer.end(false)).error_code, 0);
        send_in_transaction(&mut host, producer, 1, "first");

        host.receive(given_up, END_TXN, producer.end(false));
        if !arrives_with_close {
            host.poll();
        }
        host.disconnect(given_up);

        send_in_transaction(&mut host, producer, 2, "second");
        assert_eq!(host.request(END_TXN, producer.end(true)).error_code, 0);
        assert_eq!(host.read_committed("orders", 0), ["first", "second"]);
    }
}

#[test]
fn a_late_abort_marker_loses_no_record_of_the_next_transaction() {
    let mut host = start();
    let (producer, given_up) = (host.start_producer(Some("copier")), host.connect());
    let marker = |commits| {
        let topic = WritableTxnMarkerTopic::default().with_name(text("orders"));
        let marker = WritableTxnMarker::default()
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_transaction_result(commits)
            .with_topics(vec![topic.with_partition_indexes(vec![0])]);
        WriteTxnMarkersRequest::default().with_markers(vec![marker])
    };
    send_in_transaction(&mut host, producer, 0, "aborted");
    host.request(1, marker(false));
    send_in_transaction(&mut host, producer, 1, "committed");

    let late = host.call(given_up, 1, marker(false));

    host.request(1, marker(true));
    assert_eq!(host.read_committed("orders", 0), ["committed"]);
    let code = late.markers[0].topics[0].partitions[0].error_code;
    assert_eq!(error(code), ErrorCode::NotLeaderOrFollower);
}

#[test]
fn a_late_commit_moves_no_offset_back() {
    let mut host = start();
    let given_up = host.connect();
    host.store_offset("billing", "orders", 10);
    host.store_offset("billing", "orders", 20);

    host.call(given_up, OFFSET_COMMIT, offset_commit("billing", "orders", 0, 10));

    assert_eq!(host.stored_offset("billing", "orders", 0), 20);
}

#[test]
fn the_last_commit_of_a_client_that_exits_is_stored() {
    let mut host = start();
    let connection = host.connect();
    host.receive(connection, OFFSET_COMMIT, offset_commit("billing", "orders", 0, 10));
    host.disconnect(connection);
    assert_eq!(host.stored_offset("billing", "orders", 0), 10);
}

#[test]
fn a_late_join_does_not_fence_a_static_member() {
    let mut host = start();
    let given_up = host.connect();
    let join = join_group("billing").with_group_instance_id(Some(text("instance")));
    let joined = host.request(5, join.clone());
    assert_eq!(joined.error_code, 0);

    host.send(given_up, 5, join);

    let heartbeat = HeartbeatRequest::default()
        .with_group_id(text("billing"))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
        .with_group_instance_id(Some(text("instance")));
    assert_eq!(error(host.request(3, heartbeat).error_code), ErrorCode::None);
}
