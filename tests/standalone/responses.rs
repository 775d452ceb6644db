//! The responses to single requests. The expected values are Kafka's.

use crate::client::{
    LATEST, LIST_OFFSETS, PRODUCE, batch_with, error, list_offsets, produce, text,
};
use crate::coordinator_client::{consumer_join, join_group};
use crate::events::events;
use crate::host::{Host, START_MS, config};
use kafka_coordination::ErrorCode::{self, InvalidRequest, UnknownTopicOrPartition};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::kafka_protocol::messages::{
    DescribeGroupsRequest, LeaveGroupRequest, leave_group_request::MemberIdentity,
};

#[test]
fn a_response_lists_at_most_ten_thousand_invalid_records() {
    let future = BatchHeader::new(Timestamp::from_millis(2 * START_MS));
    let records = batch_with(future, &vec![""; 6_000]);
    let mut request = produce("orders", 0, records.clone());
    request.topic_data.extend(produce("orders", 1, records).topic_data);
    let response = Host::with_orders(config()).request(PRODUCE, request);
    let listed = &response.responses[0].partition_responses;
    assert_eq!([0, 1].map(|it| listed[it].record_errors.len()), [6_000, 4_000]);
    assert_eq!(listed[1].record_errors[3_999].batch_index, 3_999);
}

#[test]
fn a_fenced_producer_gets_invalid_producer_epoch() {
    let mut host = Host::with_orders(config());
    let fenced = host.start_producer(Some("t"));
    host.start_producer(Some("t"));
    assert_eq!(host.produce_as(fenced, 0, "a"), Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!(host.log_range("orders", 0), 0..0);
}

#[test]
fn in_list_offsets_a_repeated_or_unknown_partition_fails_alone() {
    let mut request = list_offsets("orders", 0, LATEST);
    for (topic, partition) in [("none", 0), ("orders", 2), ("orders", 1), ("orders", 0)] {
        request.topics.extend(list_offsets(topic, partition, LATEST).topics);
    }
    let response = Host::with_orders(config()).request(LIST_OFFSETS, request);
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let listed: Vec<_> = partitions.map(|it| (error(it.error_code), it.offset)).collect();
    let unknown = (UnknownTopicOrPartition, -1);
    assert_eq!(listed, [(InvalidRequest, -1), unknown, (ErrorCode::None, 0), unknown]);
}

#[test]
fn members_join_with_their_client_id_and_address() {
    let mut host = Host::new(config());
    let client = host.broker.connect([10, 0, 0, 1].into()).unwrap();
    assert_eq!(host.call(client, 3, join_group("g")).generation_id, 1);
    let describe = DescribeGroupsRequest::default().with_groups(vec![text("g")]);
    let group = &host.request(6, describe.with_include_authorized_operations(true)).groups[0];
    let member = &group.members[0];
    assert_eq!((&*member.client_id, &*member.client_host), ("client", "/10.0.0.1"));
    assert_eq!(group.authorized_operations, 3400);
}

#[test]
fn the_host_of_a_member_is_written_as_in_java() {
    for (address, expected) in [
        ("::1", "/0:0:0:0:0:0:0:1"),
        ("2001:DB8::0a:1", "/2001:db8:0:0:0:0:a:1"),
        ("::ffff:127.0.0.1", "/127.0.0.1"),
    ] {
        let mut host = Host::new(config());
        let client = host.broker.connect(address.parse().unwrap()).unwrap();
        assert_eq!(host.call(client, 3, join_group("g")).generation_id, 1);
        let describe = DescribeGroupsRequest::default().with_groups(vec![text("g")]);
        assert_eq!(&*host.request(6, describe).groups[0].members[0].client_host, expected);
    }
}

fn leave(member: MemberIdentity) -> LeaveGroupRequest {
    let members = vec![member.with_reason(Some(text("closed")))];
    LeaveGroupRequest::default().with_group_id(text("g")).with_members(members)
}

/// The fields of each rebalance event, from the client id on.
fn clients(events: &[String]) -> Vec<&str> {
    let rebalances = events.iter().filter(|event| event.contains(" rebalance group="));
    rebalances.filter_map(|event| Some(event.split_once(" client_id=")?.1)).collect()
}

fn client_with(reason: &str) -> String {
    format!(r#""client" client_host="/127.0.0.1" client_reason="{reason}""#)
}

/// The reason in a `JoinGroup` or `LeaveGroup` request is that of KIP-800.
#[test]
fn a_classic_group_logs_up_to_255_characters_of_a_reason() {
    let mut host = Host::new(config());
    let join = join_group("g").with_group_instance_id(Some(text("i")));
    let member = MemberIdentity::default().with_group_instance_id(Some(text("i")));
    let events = events(|| {
        host.request(9, join.with_reason(Some(text(&"é".repeat(300)))));
        host.request(5, leave(member));
    });
    assert_eq!(clients(&events), [client_with(&"é".repeat(255)), client_with("closed")]);
}

#[test]
fn a_consumer_group_logs_the_reason_of_a_classic_request() {
    let mut host = Host::with_orders(config());
    let join = consumer_join("g", &["orders"]);
    let member = MemberIdentity::default().with_member_id(join.member_id.clone());
    host.request(1, join);
    let events = events(|| _ = host.request(5, leave(member)));
    assert_eq!(clients(&events), [client_with("closed")]);
}
