//! Regular expressions in subscriptions and in `ListTransactions`: their results, and their cost.

use crate::client::{error, text};
use crate::coordinator_client::{consumer_join, init_producer_id};
use crate::host::{Host, config};
use kafka_coordination::wire::dispatch::Resource;
use kafka_coordination::wire::kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ListTransactionsRequest,
};
use kafka_coordination::wire::standalone::ConnectionId;
use kafka_coordination::{Clock, ErrorCode};

/// Few characters of a name lead to a state of the matcher that it has seen before, and each state is large.
const COSTLY: &str = "(?:(?:.*){1000}){3}a.{20}";

fn subscribe(group: &str, regex: &str) -> ConsumerGroupHeartbeatRequest {
    consumer_join(group, &[]).with_subscribed_topic_regex(Some(text(regex)))
}

fn host_with(topics: &[impl AsRef<str>]) -> Host {
    let mut host = Host::new(config());
    for topic in topics {
        host.add_topic(topic.as_ref(), 1, &[]);
    }
    host
}

/// A name of `a` and `b` without a short period.
fn irregular(number: usize, len: usize) -> String {
    let letter =
        |at: usize| if ((number + at).pow(3) % 1009).is_multiple_of(2) { 'a' } else { 'b' };
    (0..len).map(letter).collect()
}

/// Joins again once an assignment is due. Returns the member's topics.
fn assigned(host: &mut Host, group: &str, regex: &str) -> Vec<String> {
    host.advance(2_000);
    assert_eq!(error(host.request(1, subscribe(group, regex)).error_code), ErrorCode::None);
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text(group)]);
    let member = &host.request(1, describe).groups[0].members[0];
    let topics = member.assignment.topic_partitions.iter().map(|it| it.topic_name.to_string());
    let mut topics: Vec<_> = topics.collect();
    topics.sort();
    topics
}

fn listed(host: &mut Host, client: ConnectionId, regex: &str) -> Result<Vec<String>, ErrorCode> {
    let list = ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(regex)));
    let response = host.call(client, 2, list);
    let ids = response.transaction_states.iter().map(|it| it.transactional_id.to_string());
    (response.error_code == 0).then(|| ids.collect()).ok_or_else(|| error(response.error_code))
}

fn joined(count: usize, pattern: fn(usize) -> String) -> String {
    (0..count).map(pattern).collect::<Vec<_>>().join("|")
}

#[test]
fn a_subscription_gets_the_topics_that_it_gets_from_kafka() {
    let mut host = host_with(&["a", "orders", "orders.eu", "ordersXeu", "tenant-229.events"]);
    let from_librdkafka = joined(230, |it| format!(r"(^tenant-{it:03}\..*)"));
    let without_prefixes = joined(1_000, |it| format!(r".*-{it:03}\.events"));
    let cases: [(&str, &[&str]); 7] = [
        (r"\Qorders.eu\E", &["orders.eu"]),
        (r"o[\w-.]+u", &["orders.eu", "ordersXeu"]),
        (r"\p{Ll}+", &["a", "orders"]),
        ("[a-z[0-9]]+", &[]),
        ("[a-z&&b]", &["a"]),
        (&from_librdkafka, &["tenant-229.events"]),
        (&without_prefixes, &["tenant-229.events"]),
    ];
    for (index, (regex, topics)) in cases.into_iter().enumerate() {
        let group = format!("group-{index}");
        host.request(1, subscribe(&group, regex));
        assert_eq!(assigned(&mut host, &group, regex), topics, "{regex:.40}");
    }
}

#[test]
fn a_filter_matches_the_characters_of_an_id() {
    let mut host = Host::new(config());
    host.start_producer(Some("größe"));
    host.start_producer(Some("É"));
    let client = host.connect();
    assert_eq!(listed(&mut host, client, ".{5}").unwrap(), ["größe"]);
    assert_eq!(listed(&mut host, client, "(?i)é").unwrap(), ["É"]);
}

#[test]
fn an_invalid_or_oversized_pattern_is_refused_at_once() {
    let mut host = Host::new(config());
    let client = host.connect();
    for regex in ["(", "orders.*+", "(?x)a", "a{1001}", "(?:(?:.*){1000}){30}"] {
        let invalid = ErrorCode::InvalidRegularExpression;
        assert_eq!(error(host.request(1, subscribe("g", regex)).error_code), invalid, "{regex}");
        assert_eq!(listed(&mut host, client, regex), Err(invalid), "{regex}");
    }
}

#[test]
fn a_costly_subscription_is_resolved_in_later_polls_with_the_rights_of_its_client() {
    let mut topics: Vec<_> = (0..6).map(|it| irregular(it * 249, 249)).collect();
    let ending = format!("a{}", "b".repeat(20));
    topics.extend([format!("open-{ending}"), format!("secret-{ending}")]);
    let mut host = host_with(&topics);
    let no_secrets =
        |_, it: Resource<'_>| !matches!(it, Resource::Topic(it) if it.contains("secret"));
    let client = host.broker.connect_with_authorizer([127, 0, 0, 1].into(), no_secrets).unwrap();
    let other = host.connect();

    host.receive(client, 1, subscribe("costly", COSTLY));
    while host.poll_once().unwrap() {}
    assert!(host.has_response(client));
    host.broker.disconnect(client);
    host.receive(other, 1, subscribe("cheap", "open.*"));
    while host.poll_once().unwrap() {}
    assert!(host.has_response(other));
    let wait_ms = host.broker.next_deadline().unwrap().millis_since(host.clock.monotonic());
    assert_eq!(wait_ms, 5, "the resolution pauses");

    topics.retain(|it| it.as_bytes()[it.len() - 21] == b'a' && !it.contains("secret"));
    topics.sort();
    assert_eq!(assigned(&mut host, "costly", COSTLY), topics);
    assert_eq!(assigned(&mut host, "cheap", "open.*"), [format!("open-{ending}")]);
}

#[test]
fn a_filter_is_refused_if_the_ids_that_its_client_may_describe_make_it_costly() {
    let (mut host, id) = (Host::new(config()), irregular(0, 32_000));
    assert_eq!(host.request(4, init_producer_id(Some(&id))).error_code, 0);
    let client = host.connect();
    assert_eq!(listed(&mut host, client, COSTLY), Err(ErrorCode::InvalidRegularExpression));
    assert_eq!(listed(&mut host, client, "(?:(?:.*){1000}){4}x"), Ok(vec![]));
    assert_eq!(listed(&mut host, client, "[ab]+"), Ok(vec![id]));

    let stranger = host.broker.connect_with_authorizer([127, 0, 0, 1].into(), |_, _| false);
    assert_eq!(listed(&mut host, stranger.unwrap(), COSTLY), Ok(vec![]));
}
