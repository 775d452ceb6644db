//! When the resolution of regular expressions is refreshed.

use kafka_coordination::Timestamp;
use kafka_coordination::topic_hash::{GroupRegexes, NewTopics, RegexRefresh, RegexRefreshError};

fn at_ms(ms: i64) -> Timestamp {
    Timestamp::from_millis(ms)
}

/// A group whose only regex was resolved at time 0 on the image at offset 10.
const RESOLVED_GROUP: GroupRegexes = GroupRegexes {
    subscribed: 1,
    resolved: 1,
    last_resolution: Some((10, Timestamp::from_millis(0))),
    has_new: false,
    is_running: false,
};

/// The state after these metadata images: the offset of each, and its number of created topics.
fn new_topics(images: &[(i64, usize)]) -> NewTopics {
    let mut topics = NewTopics::new();
    for &(offset, created) in images {
        topics.on_image(offset, created);
    }
    topics
}

fn is_due(group: GroupRegexes, topics: NewTopics, now: i64) -> bool {
    RegexRefresh::default().is_due(group, topics, at_ms(now))
}

#[test]
fn an_unresolved_regex_is_due_at_once() {
    let new = GroupRegexes { resolved: 0, last_resolution: None, has_new: true, ..RESOLVED_GROUP };
    assert!(is_due(new, NewTopics::new(), i64::MIN));
    assert!(!is_due(GroupRegexes { is_running: true, ..new }, NewTopics::new(), 0));
    assert!(!is_due(GroupRegexes { subscribed: 0, has_new: false, ..new }, NewTopics::new(), 0));
}

#[test]
fn new_topics_make_a_resolution_due_after_ten_seconds() {
    let no_new_topics = new_topics(&[(10, 2), (11, 0), (12, 0)]);
    assert!(
        !is_due(RESOLVED_GROUP, no_new_topics, 600_000),
        "deletions and changes create no topic"
    );
    let with_new_topic = new_topics(&[(10, 2), (20, 1), (30, 0)]);
    assert!(!is_due(RESOLVED_GROUP, with_new_topic, 10_000));
    assert!(is_due(RESOLVED_GROUP, with_new_topic, 10_001));
    assert!(!is_due(GroupRegexes { is_running: true, ..RESOLVED_GROUP }, with_new_topic, 10_001));
}

#[test]
fn changed_regexes_are_resolved_after_ten_seconds() {
    let no_new_topics = new_topics(&[(10, 1)]);
    for group in [
        GroupRegexes { subscribed: 2, ..RESOLVED_GROUP },
        GroupRegexes { resolved: 2, ..RESOLVED_GROUP },
        GroupRegexes { has_new: true, ..RESOLVED_GROUP },
    ] {
        assert!(!is_due(group, no_new_topics, 10_000) && is_due(group, no_new_topics, 10_001));
    }
}

#[test]
fn the_refresh_interval_elapses_after_ten_minutes() {
    let no_new_topics = new_topics(&[(10, 1)]);
    assert!(!is_due(RESOLVED_GROUP, no_new_topics, 600_000));
    assert!(is_due(RESOLVED_GROUP, no_new_topics, 600_001));
    let shortest_interval = RegexRefresh::default().with_interval_ms(10_000).unwrap();
    assert!(shortest_interval.is_due(RESOLVED_GROUP, no_new_topics, at_ms(10_001)));
    let rejected = RegexRefresh::default().with_interval_ms(9_999);
    assert!(matches!(rejected, Err(RegexRefreshError { interval_ms: 9_999, .. })));
    let resolved_at_max_time =
        GroupRegexes { last_resolution: Some((10, at_ms(i64::MAX))), ..RESOLVED_GROUP };
    assert!(!is_due(resolved_at_max_time, no_new_topics, i64::MAX), "and no overflow");
}

#[test]
fn a_loaded_shard_refreshes_regexes_resolved_on_an_older_image() {
    assert!(is_due(RESOLVED_GROUP, new_topics(&[(20, 0)]), 10_001));
    assert!(!is_due(RESOLVED_GROUP, new_topics(&[(10, 0), (20, 0)]), 10_001));
}
