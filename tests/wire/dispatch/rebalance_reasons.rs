//! The reason in a `JoinGroup` or `LeaveGroup` request (KIP-800) is logged with the rebalance.

use super::host::Host;
use super::requests::{consumer_join, join_group, str_bytes};
use crate::events::events;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{JoinGroupRequest, LeaveGroupRequest};

fn static_join(reason: &str) -> JoinGroupRequest {
    let join = join_group("g").with_group_instance_id(Some(str_bytes("i")));
    join.with_reason(Some(str_bytes(reason)))
}

fn leave(member: MemberIdentity) -> LeaveGroupRequest {
    let members = vec![member.with_reason(Some(str_bytes("closed")))];
    LeaveGroupRequest::default().with_group_id(str_bytes("g")).with_members(members)
}

/// The fields of each rebalance event, from the client id on.
fn clients(events: &[String]) -> Vec<&str> {
    let rebalances = events.iter().filter(|event| event.contains(" rebalance group="));
    rebalances.filter_map(|event| Some(event.split_once(" client_id=")?.1)).collect()
}

fn client_with(reason: &str) -> String {
    format!(r#""client" client_host="/10.0.0.1" client_reason="{reason}""#)
}

#[test]
fn a_classic_group_logs_up_to_255_characters_of_a_reason() {
    let mut host = Host::new();
    let events = events(|| {
        host.serve(9, static_join(&"é".repeat(300)));
        host.serve(
            5,
            leave(MemberIdentity::default().with_group_instance_id(Some(str_bytes("i")))),
        );
    });
    assert_eq!(clients(&events), [client_with(&"é".repeat(255)), client_with("closed")]);
}

#[test]
fn a_consumer_group_logs_the_reason_of_a_classic_request() {
    let mut host = Host::new();
    let join = consumer_join("g", "orders");
    let member = MemberIdentity::default().with_member_id(join.member_id.clone());
    host.serve(1, join);
    let events = events(|| _ = host.serve(5, leave(member)));
    assert_eq!(clients(&events), [client_with("closed")]);
}
