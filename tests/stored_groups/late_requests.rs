//! The first copy of a request arrives after its retry. The tests of `dispatch` have the whole rule.

use crate::consumer::join_group;
use crate::fixture::{BILLING, Fixture, commit, encode, error, orders};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::wire::dispatch::RequestOrder;
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, HeartbeatRequest, ResponseKind};
use std::mem;

#[test]
fn a_late_commit_does_not_move_an_offset_back() {
    // A connection can outlive the groups, as when their lease is lost and taken again.
    for replaces_groups in [false, true] {
        let (mut host, mut order) = (Fixture::serving(), RequestOrder::new(1));
        let first = order.accept();
        if replaces_groups {
            host.restart(orders());
        }
        host.connection = order.accept();
        host.commit(BILLING, 5);
        host.commit(BILLING, 10);
        host.connection = first;
        assert_eq!(error(&host.call(commit(BILLING, 5))), ErrorCode::CoordinatorLoadInProgress);
        assert_eq!(host.offset(BILLING), 10);

        // A client that still uses that connection gets through with its retry.
        host.commit(BILLING, 5);
        assert_eq!(host.offset(BILLING), 5);
    }
}

#[test]
fn a_commit_in_time_lowers_an_offset_and_one_on_an_older_connection_raises_it() {
    let (mut host, mut order) = (Fixture::serving(), RequestOrder::new(1));
    host.connection = order.accept();
    host.commit(BILLING, 10);
    host.commit(BILLING, 7);
    let first = mem::replace(&mut host.connection, order.accept());
    host.commit(BILLING, 5);
    assert_eq!(host.offset(BILLING), 5);
    host.connection = first;
    host.commit(BILLING, 6);
    assert_eq!(host.offset(BILLING), 6);
}

#[test]
fn a_late_join_does_not_fence_a_static_member() {
    let config = GroupConfig::default().with_initial_rebalance_delay_ms(0);
    let (mut host, mut order) = (Fixture::new(config, orders()), RequestOrder::new(1));
    let request = join_group().with_group_instance_id(Some("instance".into()));
    let join = |host: &mut Fixture| match host.call(encode(ApiKey::JoinGroup, request.clone())) {
        ResponseKind::JoinGroup(response) => response,
        other => panic!("{other:?}"),
    };
    let first = order.accept();
    host.connection = order.accept();
    let member = join(&mut host);
    assert_eq!(member.error_code, 0);

    let second = mem::replace(&mut host.connection, first);
    assert_eq!(join(&mut host).error_code, ErrorCode::CoordinatorLoadInProgress.code());
    host.connection = second;
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(request.group_id.clone())
        .with_group_instance_id(request.group_instance_id.clone())
        .with_member_id(member.member_id)
        .with_generation_id(member.generation_id);
    let response = host.call(encode(ApiKey::Heartbeat, heartbeat));
    assert!(matches!(&response, ResponseKind::Heartbeat(it) if it.error_code == 0), "{response:?}");
}
