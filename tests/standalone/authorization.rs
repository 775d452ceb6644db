//! Connections with an authorizer, and regular expressions.

use crate::client::{
    FETCH, LIST_OFFSETS, PRODUCE, batch, error, fetch, fetched, list_offsets, produce, produced,
    text,
};
use crate::coordinator_client::{OFFSET_FETCH, consumer_join, offset_fetch};
use crate::events::warnings;
use crate::host::{Host, config};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::dispatch::{Operation, Resource};
use kafka_coordination::wire::kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DescribeTransactionsRequest,
    ListGroupsRequest, ListTransactionsRequest,
};
use kafka_coordination::wire::standalone::ConnectionId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

fn connect_with(
    host: &mut Host,
    authorizer: impl Fn(Operation, Resource<'_>) -> bool + Send + Sync + 'static,
) -> ConnectionId {
    host.broker.connect_with_authorizer([127, 0, 0, 1].into(), authorizer).unwrap()
}

/// The client may do all but touch what has `secret` in its name.
fn connect_without_secrets(host: &mut Host) -> ConnectionId {
    connect_with(host, |_, resource| match resource {
        Resource::Topic(it) | Resource::Group(it) | Resource::TransactionalId(it) => {
            !it.contains("secret")
        }
        _ => false,
    })
}

fn subscribe(regex: &str) -> ConsumerGroupHeartbeatRequest {
    consumer_join("g", &[]).with_subscribed_topic_regex(Some(text(regex)))
}

/// Sends heartbeats for half a minute. Returns the topics of the member's assignment.
fn assigned_topics(host: &mut Host, client: ConnectionId, epoch: &mut i32) -> Vec<String> {
    for _ in 0..6 {
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("g"))
            .with_member_id(text("member"))
            .with_member_epoch(*epoch);
        let response = host.call(client, 1, heartbeat);
        assert_eq!(error(response.error_code), ErrorCode::None);
        *epoch = response.member_epoch;
        host.advance(5_000);
    }
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("g")]);
    let member = &host.request(1, describe).groups[0].members[0];
    let topics = member.assignment.topic_partitions.iter().map(|it| it.topic_name.to_string());
    let mut topics: Vec<_> = topics.collect();
    topics.sort();
    topics
}

#[test]
fn each_connection_has_its_own_rights() {
    let denied = ErrorCode::TopicAuthorizationFailed;
    let mut host = Host::with_orders(config());
    let [writer, reader] = [Operation::Write, Operation::Read].map(|right| {
        connect_with(&mut host, move |it, on| (it, on) == (right, Resource::Topic("orders")))
    });
    let request = produce("orders", 0, batch(&["a"]));
    assert_eq!(produced(&host.call(reader, PRODUCE, request.clone())), Err(denied));
    assert_eq!(produced(&host.call(writer, PRODUCE, request)), Ok(0));
    assert_eq!(fetched(&host.call(writer, FETCH, fetch("orders", &[(0, 0)]))), Err(denied));
    assert_eq!(fetched(&host.call(reader, FETCH, fetch("orders", &[(0, 0)]))).unwrap(), ["a"]);
    let listed = host.call(writer, LIST_OFFSETS, list_offsets("orders", 0, 0));
    assert_eq!(error(listed.topics[0].partitions[0].error_code), denied);
}

#[test]
fn a_transactional_batch_needs_the_right_to_its_id() {
    let mut host = Host::with_orders(config());
    let producer = host.start_producer(Some("secret"));
    let client = connect_without_secrets(&mut host);
    let response = host.call(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    assert_eq!(produced(&response), Err(ErrorCode::TransactionalIdAuthorizationFailed));
    assert_eq!(host.broker.stats().transactions.ongoing, 0);
}

#[test]
fn a_waiting_fetch_gets_no_record_after_its_right_is_revoked() {
    let mut host = Host::with_orders(config());
    let is_allowed = Arc::new(AtomicBool::new(true));
    let right = Arc::clone(&is_allowed);
    let client = connect_with(&mut host, move |_, _| right.load(Ordering::Relaxed));
    let pending = host.send(client, FETCH, fetch("orders", &[(0, 0)]).with_max_wait_ms(500));
    is_allowed.store(false, Ordering::Relaxed);
    host.produce("orders", 0, batch(&["a"])).unwrap();
    assert_eq!(fetched(&host.response(pending)), Err(ErrorCode::TopicAuthorizationFailed));
}

#[test]
fn responses_hide_what_the_client_may_not_describe() {
    let mut host = Host::with_orders(config());
    host.add_topic("secret", 1, &[]);
    for (group, topic, offset) in [("g", "orders", 1), ("g", "secret", 2), ("secret", "orders", 3)]
    {
        host.store_offset(group, topic, offset);
    }
    assert_eq!(host.request(1, consumer_join("h", &["secret"])).error_code, 0);
    let producer = host.start_producer(Some("t"));
    host.request(3, producer.add_partitions(&["orders", "secret"]));
    host.start_producer(Some("secret"));
    let client = connect_without_secrets(&mut host);

    let offsets =
        host.call(client, OFFSET_FETCH, offset_fetch("g", "", 0).with_topics(None)).topics;
    let offsets = offsets.iter().flat_map(|topic| &topic.partitions);
    assert_eq!(offsets.map(|it| it.committed_offset).collect::<Vec<_>>(), [1]);
    let groups = host.call(client, 5, ListGroupsRequest::default()).groups;
    assert_eq!(groups.iter().map(|it| it.group_id.as_str()).collect::<Vec<_>>(), ["g", "h"]);
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("h")]);
    let code = host.call(client, 1, describe).groups[0].error_code;
    assert_eq!(error(code), ErrorCode::TopicAuthorizationFailed);
    let listed = host.call(client, 2, ListTransactionsRequest::default()).transaction_states;
    assert_eq!(listed.iter().map(|it| it.transactional_id.as_str()).collect::<Vec<_>>(), ["t"]);
    let describe =
        DescribeTransactionsRequest::default().with_transactional_ids(vec![text("t"); 2]);
    let described = host.call(client, 0, describe).transaction_states;
    let topics = described.iter().flat_map(|it| &it.topics);
    assert_eq!(topics.map(|it| it.topic.as_str()).collect::<Vec<_>>(), ["orders"]);
}

#[test]
fn add_partitions_to_txn_authorizes_a_topic_once_for_all_its_partitions() {
    static CHECKS: AtomicUsize = AtomicUsize::new(0);
    let mut host = Host::with_orders(config());
    host.add_topic("secret", 2, &[]);
    let producer = host.start_producer(Some("t"));
    let client = connect_with(&mut host, |_, resource| {
        let Resource::Topic(topic) = resource else { return true };
        CHECKS.fetch_add(1, Ordering::Relaxed);
        topic != "secret"
    });
    let mut request = producer.add_partitions(&["missing", "secret", "orders"]);
    for topic in &mut request.v3_and_below_topics {
        topic.partitions = vec![2, 1];
    }
    let topics = host.call(client, 3, request).results_by_topic_v3_and_below;
    let partitions = topics.iter().flat_map(|topic| &topic.results_by_partition);
    let codes: Vec<_> = partitions.map(|it| error(it.partition_error_code)).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let denied = ErrorCode::TopicAuthorizationFailed;
    assert_eq!(
        codes,
        [unknown, unknown, denied, denied, unknown, ErrorCode::OperationNotAttempted]
    );
    assert_eq!(CHECKS.load(Ordering::Relaxed), 3);
}

#[test]
fn a_regex_matches_the_topics_that_its_client_may_describe() {
    let mut host = Host::new(config());
    for topic in ["log-a", "log-secret", "other-log-a"] {
        host.add_topic(topic, 1, &[]);
    }
    let client = connect_without_secrets(&mut host);
    let mut epoch = host.call(client, 1, subscribe("log-.*")).member_epoch;
    assert_eq!(assigned_topics(&mut host, client, &mut epoch), ["log-a"]);
    host.add_topic("log-b", 1, &[]);
    assert_eq!(assigned_topics(&mut host, client, &mut epoch), ["log-a", "log-b"]);

    // No heartbeat sees this topic before the reload.
    host.add_topic("log-c", 1, &[]);
    host.reload();
    let client = connect_without_secrets(&mut host);
    assert_eq!(assigned_topics(&mut host, client, &mut epoch), ["log-a", "log-b", "log-c"]);
    host.add_topic("log-d", 1, &[]);
    assert_eq!(assigned_topics(&mut host, client, &mut epoch).len(), 4);
}

#[test]
fn an_empty_or_invalid_regex_logs_no_warning() {
    let mut host = Host::new(config());
    // librdkafka sends the empty regex with a subscription by name.
    for regex in ["", "("] {
        assert_eq!(warnings(|| host.request(1, subscribe(regex))).1, [""; 0]);
    }
}

#[test]
fn list_transactions_has_the_ids_that_match_and_may_be_described() {
    let mut host = Host::new(config());
    for id in ["pay-1", "pay-secret", "ship"] {
        host.start_producer(Some(id));
    }
    let client = connect_without_secrets(&mut host);
    let list =
        ListTransactionsRequest::default().with_transactional_id_pattern(Some(text("pay.*")));
    let listed = host.call(client, 2, list).transaction_states;
    assert_eq!(listed.iter().map(|it| it.transactional_id.as_str()).collect::<Vec<_>>(), ["pay-1"]);
}
