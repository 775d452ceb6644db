//! The `tracing` events of the group coordinator.

use super::host::{GROUP, Host, SESSION_TIMEOUT_MS, join_heartbeat};
use super::requests::offset;
use crate::events::events;
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig};

/// Asserts that the expected events occur in this order. `*` matches any string.
fn assert_events(events: &[String], expected: &[&str]) {
    let mut remaining_events = events.iter();
    for pattern in expected {
        let (start, end) = pattern.split_once('*').unwrap_or((pattern, ""));
        let is_found =
            remaining_events.any(|event| event.starts_with(start) && event.ends_with(end));
        assert!(is_found, "{pattern} is not in {events:#?}");
    }
}

#[test]
fn a_classic_rebalance_is_logged_with_its_reason() {
    let mut host = Host::new(GroupConfig::default());
    let events = events(|| {
        host.join("i", &["a"], &[]);
        host.advance(3_000);
        host.sync("i", &[("a", &[0, 1])]);
        host.advance(SESSION_TIMEOUT_MS);
    });
    let expected = [
        r#"INFO preparing a rebalance group="g" generation=0 reason="a new member has joined""#,
        r#"INFO a generation begins group="g" generation=1 members=1"#,
        r#"INFO removed a member group="g" member="i-*" reason="its session has timed out""#,
        r#"INFO preparing a rebalance group="g" generation=1 reason="the session of a member"#,
        r#"INFO a generation begins group="g" generation=2 members=0"#,
    ];
    assert_events(&events, &expected);
    assert_eq!(events.len(), expected.len(), "{events:#?}");
}

#[test]
fn rejected_commits_and_deleted_offsets_are_logged_but_successful_commits_are_not() {
    let config = GroupConfig::default().with_groups_max(1).with_offsets_retention_ms(1);
    let mut host = Host::new(config);
    let offsets = [offset("a", 0), offset("a", 1), offset("b", 0)];
    assert_eq!(events(|| _ = host.commit_offsets(GROUP, None, &offsets)), [""; 0]);
    let events = events(|| {
        host.commit_offsets("other", None, &offsets);
        host.delete_topic("b");
        host.advance(600_000);
    });
    let expected = [
        r#"DEBUG refused a commit group="other" *limit of 1 groups"#,
        "INFO deleting offsets of deleted topics topics=1 offsets=1",
        "INFO offsets have expired group=g offsets=2",
        "INFO deleted a group that is empty and has no offsets group=g",
    ];
    assert_events(&events, &expected);
}

#[test]
fn a_failed_write_and_a_skipped_record_are_warnings() {
    let mut host = Host::new(GroupConfig::default());
    host.writes_until_failure = 0;
    host.log.push((vec![0, 99], None));
    let events = events(|| {
        host.commit_offsets(GROUP, None, &[offset("a", 0)]);
        host.reload();
    });
    let expected = [
        "WARN the log has refused a write",
        "WARN skipped a record of __consumer_offsets offset=1 error=key type 99",
    ];
    assert_events(&events, &expected);
}

#[test]
fn a_consumer_group_logs_its_rebalances_fenced_members_and_migrations() {
    let mut host = Host::new(GroupConfig::default());
    let events = events(|| {
        host.join("i", &["a"], &[]);
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        host.consumer_heartbeat(&ConsumerHeartbeat {
            member_epoch: 9,
            ..join_heartbeat("m", &["a"])
        });
        host.add_partition();
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        host.advance(SESSION_TIMEOUT_MS);
        host.join("i", &["a"], &[]);
        host.consumer_heartbeat(&ConsumerHeartbeat {
            member_epoch: -1,
            ..join_heartbeat("m", &["a"])
        });
    });
    let expected = [
        r#"INFO upgrade to a consumer group group="g" epoch=1 members=1"#,
        r#"INFO rebalance group="g" epoch=2 reason="member joined""#,
        r#"INFO member fenced group="g" member="m" reason="#,
        r#"INFO rebalance group="g" epoch=3 reason="topic metadata changed""#,
        r#"INFO member fenced group="g" member="i-*" reason="session timeout""#,
        r#"INFO rebalance group="g" epoch=4 reason="session timeout""#,
        r#"INFO member left group="g" member="m""#,
        r#"INFO downgrade to a classic group group="g" generation=5"#,
        r#"INFO preparing a rebalance group="g" generation=5 reason="the group was downgraded""#,
    ];
    assert_events(&events, &expected);
}
