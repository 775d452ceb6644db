//! The `tracing` events of the group coordinator.

use super::classic_client::Client;
use super::host::{GROUP, Host, REQUEST, SESSION_TIMEOUT_MS, join_heartbeat};
use super::requests::offset;
use crate::events::events;
use crate::streams_host;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::protocol::Assignment;
use kafka_coordination::group::streams::StreamsHeartbeat;
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, MemberAssignment, MigrationPolicy,
    SharedList, SyncGroup,
};
use kafka_coordination::group_record::List;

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
        r#"INFO offsets have expired group="g" offsets=2"#,
        r#"INFO deleted a group that is empty and has no offsets group="g""#,
    ];
    assert_events(&events, &expected);
}

#[test]
fn a_refusal_at_a_limit_is_a_warning_at_most_once_in_ten_seconds() {
    let mut host = Host::new(GroupConfig::default().with_groups_max(1));
    host.commit_offsets(GROUP, None, &[offset("a", 0)]);
    let requests: [fn(&mut Host) -> ErrorCode; 3] = [
        |host| host.commit_offsets("other", None, &[offset("a", 0)]),
        |host| host.join_consumer("other", "m", &["a"]),
        |host| host.join_classic("other", None, &Bytes::new()),
    ];
    for request in requests {
        let mut events = events(|| {
            request(&mut host);
            host.advance(9_999);
            request(&mut host);
            host.advance(1);
        });
        events.retain(|event| event.starts_with("WARN"));
        let expected = r#"WARN request refused at a limit group="other" *limit of 1 groups"#;
        assert_events(&events, &[expected]);
        assert_eq!(events.len(), 1, "{events:#?}");
    }
}

#[test]
fn a_refused_upgrade_is_a_warning_with_its_cause_at_most_once_in_ten_seconds() {
    let config = GroupConfig::default().with_initial_rebalance_delay_ms(0);
    let mut with_user_data = Vec::new();
    let user_data = Some(&b"sticky"[..]);
    Assignment { version: 3, partitions: List::default(), user_data }
        .encode(&mut with_user_data)
        .unwrap();
    let disabled = config.clone().with_consumer_migration_policy(MigrationPolicy::Downgrade);
    let cases = [
        (disabled, "consumer", Vec::new(), "group.consumer.migration.policy"),
        (config.clone(), "connect", Vec::new(), "protocol type"),
        (config.clone().with_consumer_group_max_size(1), "consumer", Vec::new(), "max.size"),
        (config.clone(), "consumer", vec![0], "malformed"),
        (config, "consumer", with_user_data, "user data"),
    ];
    for (config, protocol_type, assignment, cause) in cases {
        let mut host = Host::new(config);
        let [mut leader, mut follower] = ["i", "j"].map(|id| Client::new(id, &["a"]));
        leader.protocol_type = protocol_type;
        follower.protocol_type = protocol_type;
        leader.join(&mut host);
        leader.handle_join_responses(&host.call(GroupCoordinator::handle_timeout));
        let sync = SyncGroup {
            group_id: GROUP,
            member_id: &leader.member_id,
            instance_id: None,
            generation: leader.generation,
            protocol_type: None,
            protocol: None,
            assignments: &[MemberAssignment {
                member_id: &leader.member_id,
                assignment: &assignment.into(),
            }],
        };
        host.call(|it, env| it.sync(REQUEST, &sync, env));
        follower.join(&mut host);
        let events = events(|| {
            for _ in 0..2 {
                assert_eq!(host.join_consumer(GROUP, "m", &["a"]), ErrorCode::GroupIdNotFound);
            }
        });
        let warnings: Vec<_> = events.iter().filter(|event| event.starts_with("WARN")).collect();
        let [warning] = *warnings else { panic!("{cause}: {events:#?}") };
        assert!(warning.contains(r#"group="g""#) && warning.contains(cause), "{warning}");
    }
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

#[test]
fn a_classic_rebalance_names_the_member_that_causes_it() {
    let mut host = Host::new(GroupConfig::default());
    let events = events(|| {
        host.join("i", &["a"], &[]);
        host.advance(3_000);
        host.sync("i", &[("a", &[0, 1])]);
        host.join("i", &["a", "b"], &[]);
        host.advance(SESSION_TIMEOUT_MS);
    });
    let reasons = [
        r#"0 reason="a new member has joined""#,
        r#"1 reason="the leader has rejoined""#,
        r#"2 reason="the session of a member has timed out""#,
    ];
    let expected = reasons.map(|reason| {
        let cause = r#"member="i-*" client_id="c" client_host="h""#;
        format!(r#"INFO preparing a rebalance group="g" generation={reason} {cause}"#)
    });
    assert_events(&events, &expected.each_ref().map(String::as_str));
}

#[test]
fn a_consumer_group_names_the_member_that_causes_a_rebalance_or_leaves_temporarily() {
    let mut host = Host::new(GroupConfig::default());
    let heartbeat = |member_epoch, topics| ConsumerHeartbeat {
        instance_id: Some("i"),
        member_epoch,
        ..join_heartbeat("m", topics)
    };
    let mut events = events(|| {
        host.consumer_heartbeat(&heartbeat(0, &["a"]));
        host.consumer_heartbeat(&heartbeat(2, &["a", "b"]));
        host.add_partition();
        host.consumer_heartbeat(&heartbeat(3, &["a", "b"]));
        host.consumer_heartbeat(&heartbeat(-2, &[]));
        host.advance(45_000);
    });
    events.retain(|event| event.starts_with("INFO"));
    let cause = r#"member="m" client_id="c" client_host="h""#;
    let expected = [
        format!(r#"INFO rebalance group="g" epoch=2 reason="member joined" {cause}"#),
        format!(r#"INFO rebalance group="g" epoch=3 reason="subscription changed" {cause}"#),
        r#"INFO rebalance group="g" epoch=4 reason="topic metadata changed""#.into(),
        format!(r#"INFO static member left temporarily group="g" instance="i" {cause}"#),
        r#"INFO member fenced group="g" member="m" reason="session timeout""#.into(),
        format!(r#"INFO rebalance group="g" epoch=5 reason="session timeout" {cause}"#),
    ];
    assert_eq!(events, expected);
}

#[test]
fn a_streams_group_names_the_member_that_causes_a_rebalance_or_leaves_temporarily() {
    let topology = streams_host::topology(1);
    let config = GroupConfig::default().with_streams_groups(streams_host::config_without_delays());
    let mut host = streams_host::Host::new(config, &topology, 1);
    let leave = |epoch| streams_host::minimal_heartbeat("m", epoch);
    let mut events = events(|| {
        for request in [streams_host::join("m", &topology), leave(-2), leave(-1)] {
            host.heartbeat(&StreamsHeartbeat { instance_id: Some("i"), ..request }).unwrap();
        }
    });
    events.retain(|event| event.starts_with("INFO"));
    let cause = r#"member="m" client_id="streams" client_host="/10.0.0.1""#;
    let expected = [
        format!(r#"INFO rebalance group="words" epoch=2 reason="member joined" {cause}"#),
        format!(r#"INFO static member left temporarily group="words" instance="i" {cause}"#),
        r#"INFO member left group="words" member="m" reason="member left""#.into(),
        format!(r#"INFO rebalance group="words" epoch=3 reason="member left" {cause}"#),
    ];
    assert_eq!(events, expected);
}

#[test]
fn debug_output_has_the_values_that_a_host_would_log() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&ConsumerHeartbeat {
        client_id: "billing",
        ..join_heartbeat("m", &["a"])
    });
    assert!(format!("{:?}", host.coordinator).contains("billing"));
    host.call(|_, env| assert!(format!("{env:?}").contains(&format!("{:?}", env.now))));
    assert_eq!(format!("{:?}", SharedList::from(vec![1, 2])), "[1, 2]");
}
