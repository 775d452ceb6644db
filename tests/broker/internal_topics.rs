//! The backoff between attempts to create a streams group's internal topics, and how creation
//! errors are reported.

use kafka_coordination::Monotonic;
use kafka_coordination::broker::InternalTopics;
use kafka_coordination::group::streams::{Status, StatusCode, StreamsHeartbeatResponse};
use kafka_coordination::group_record::InternalTopic;

/// Returns the topics to create and the status detail, for a heartbeat with a 5-second interval.
fn heartbeat(topics: &mut InternalTopics, missing: &[&str], now_ms: i64) -> (Vec<String>, String) {
    let topic = |name: &&str| InternalTopic { name: (*name).into(), ..InternalTopic::default() };
    let mut response = StreamsHeartbeatResponse::default();
    response.heartbeat_interval_ms = 5_000;
    response.topics_to_create = missing.iter().map(topic).collect();
    response
        .status
        .push(Status { code: StatusCode::MissingInternalTopics, detail: "Missing".into() });
    let to_create_now = topics.to_create(&mut response, Monotonic::from_millis(now_ms));
    (to_create_now.into_iter().map(|topic| topic.name).collect(), response.status.remove(0).detail)
}

#[test]
fn topic_creation_is_attempted_once_in_two_heartbeat_intervals() {
    let topics = &mut InternalTopics::default();
    assert_eq!(heartbeat(topics, &["a"], 0).0, ["a"]);
    assert_eq!(heartbeat(topics, &["a", "b"], 9_999), (vec!["b".into()], "Missing".into()));
    assert_eq!(heartbeat(topics, &["a", "b"], 10_000).0, ["a"]);
}

#[test]
fn errors_are_reported_until_the_next_attempt() {
    let (topics, names) = (&mut InternalTopics::default(), ["a", "b", "c", "d", "e"]);
    heartbeat(topics, &names, 0);
    for name in names {
        topics.failed(name, "no brokers", Monotonic::from_millis(8_000));
    }
    assert_eq!(heartbeat(topics, &["b"], 8_000).1, "Missing; Creation failed: b (no brokers).");
    let all_errors =
        "Missing; Creation failed: a (no brokers), b (no brokers), c (no brokers) and 2 more.";
    assert_eq!(heartbeat(topics, &names, 17_999), (vec![], all_errors.into()));
    assert_eq!(heartbeat(topics, &["b"], 18_000), (vec!["b".into()], "Missing".into()));
}

#[test]
fn a_group_with_many_missing_topics_does_not_block_another_group() {
    let topics = &mut InternalTopics::default();
    let many_topics: Vec<String> = (0..1_500).map(|number| number.to_string()).collect();
    let many_topics: Vec<&str> = many_topics.iter().map(String::as_str).collect();
    assert_eq!(heartbeat(topics, &many_topics, 0).0.len(), 1_500);
    assert_eq!(heartbeat(topics, &["other"], 1).0, ["other"]);
    assert_eq!(heartbeat(topics, &many_topics, 2).0.len(), 500, "only 1,000 are remembered");
}
