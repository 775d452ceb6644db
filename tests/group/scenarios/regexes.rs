//! A member's regex changes to one that matches fewer topics, and resolutions that are out of date
//! or lie in the future.

use super::classic_client::call_without_appending;
use super::host::{GROUP, Host, REQUEST, join_heartbeat};
use super::requests::error_code;
use kafka_coordination::group::{
    ConsumerGroupState, ConsumerHeartbeat, GroupConfig, GroupOutput, ResolvedExpressions,
    TopicExpression,
};
use kafka_coordination::metadata::ImageChanges;
use kafka_coordination::{ErrorCode, Timestamp, TopicId};

/// A member joins with a regex, and owns nothing.
fn subscribe(host: &mut Host, member_id: &str, topics: &[&str], pattern: &str) {
    let regex = Some(TopicExpression { text: pattern, compiles: true });
    host.consumer_heartbeat(&ConsumerHeartbeat {
        expression: regex,
        ..join_heartbeat(member_id, topics)
    });
}

pub(super) fn resolve(host: &mut Host) {
    host.call(|groups, env| {
        let topics = &[("a.*", &["a"][..]), ("nothing.*", &[])];
        let resolved = ResolvedExpressions { image_offset: 1, started: env.time, topics };
        groups.resolved(GROUP, Some(&resolved), env);
    });
}

/// Both members send heartbeats until the group is stable. Returns how many partitions each owns.
fn stabilize(host: &mut Host, topics: &[&str], regex: &str) -> Vec<usize> {
    for _ in 0..2 {
        subscribe(host, "m", topics, regex);
        subscribe(host, "n", &[], "a.*");
    }
    let group = host.group();
    assert_eq!(group.state, ConsumerGroupState::Stable);
    group.members.iter().map(|member| member.assignment.len()).collect()
}

/// Creates a group whose member "m" has changed from "a.*" to a regex that is not resolved yet.
fn group_after_the_change(topics: &[&str]) -> Host {
    let mut host = Host::new(GroupConfig::default());
    stabilize(&mut host, topics, "a.*");
    resolve(&mut host);
    assert!(stabilize(&mut host, topics, "a.*")[0] > 0);
    host.advance(10_001);
    subscribe(&mut host, "m", topics, "nothing.*");
    host
}

#[test]
fn the_partitions_of_a_member_whose_regex_matches_nothing_go_to_the_others() {
    for is_reloaded in [false, true] {
        let mut host = group_after_the_change(&[]);
        if is_reloaded {
            host.reload();
        }
        resolve(&mut host);
        assert_eq!(stabilize(&mut host, &[], "nothing.*"), [0, 2]);
        let epoch = host.group().epoch;
        resolve(&mut host);
        assert_eq!(host.group().epoch, epoch);
    }
}

#[test]
fn dropping_a_regex_whose_topics_are_also_subscribed_by_name_causes_no_rebalance() {
    let mut host = group_after_the_change(&["a"]);
    let epoch = host.group().epoch;
    resolve(&mut host);
    assert_eq!(
        (stabilize(&mut host, &["a"], "nothing.*"), host.group().epoch),
        (vec![1, 1], epoch)
    );
}

#[test]
fn a_stale_target_assignment_written_by_kafka_is_replaced_after_a_load() {
    let mut host = group_after_the_change(&[]);
    resolve(&mut host);
    // Kafka writes the resolution without the new epoch.
    let (key, _) = host.log.pop().unwrap();
    assert_eq!(key[..2], [0, 3]);
    host.reload();
    assert_eq!(stabilize(&mut host, &[], "nothing.*"), [0, 2]);
}

#[test]
fn the_partitions_of_a_member_whose_regex_cannot_be_resolved_go_to_the_others() {
    let mut host = group_after_the_change(&[]);
    let mut epochs = Vec::new();
    for _ in 0..3 {
        host.call(|groups, env| groups.resolved(GROUP, None, env));
        host.advance(10_001);
        assert_eq!(stabilize(&mut host, &[], "nothing.*"), [0, 2]);
        epochs.push(host.group().epoch);
    }
    assert_eq!(epochs, [epochs[0]; 3]);
}

#[test]
fn a_target_is_stale_if_only_its_last_partition_no_longer_matches() {
    let mut host = Host::new(GroupConfig::default());
    host.create_topic("a", 1);
    stabilize(&mut host, &["b"], "a.*");
    resolve(&mut host);
    let by_range = ConsumerHeartbeat { assignor: Some("range"), ..join_heartbeat("m", &["b"]) };
    host.consumer_heartbeat(&by_range);
    assert_eq!(stabilize(&mut host, &["b"], "a.*"), [3, 0]);
    subscribe(&mut host, "m", &["b"], "nothing.*");
    resolve(&mut host);
    assert_eq!(stabilize(&mut host, &["b"], "nothing.*"), [2, 1]);
}

#[test]
fn a_resolution_is_ignored_only_if_its_image_is_older_and_it_has_not_started_later() {
    for (image_offset, ms, is_ignored) in [(0, 0, true), (0, 1, false), (1, 0, false)] {
        let mut host = Host::new(GroupConfig::default());
        subscribe(&mut host, "m", &[], "a.*");
        host.resolve_regexes(GROUP, &[("a.*", &["a"])]);
        let (epoch, started) = (host.group().epoch, Timestamp::from_millis(ms));
        let resolved = ResolvedExpressions { image_offset, started, topics: &[("a.*", &[])] };
        host.call(|groups, env| groups.resolved(GROUP, Some(&resolved), env));
        assert_eq!(host.group().epoch == epoch, is_ignored, "{resolved:?}");
    }
}

#[test]
fn a_loaded_regex_without_subscribers_is_neither_resolved_nor_taken_as_valid() {
    let mut host = group_after_the_change(&[]);
    subscribe(&mut host, "n", &[], "nothing.*");
    host.log.retain(|(_, value)| value.is_some());
    host.reload();
    let join = |text, compiles| ConsumerHeartbeat {
        expression: Some(TopicExpression { text, compiles }),
        ..join_heartbeat("n", &[])
    };
    let responses = host.consumer_heartbeat(&join("a.*", false));
    assert_eq!(error_code(&responses), ErrorCode::InvalidRegularExpression);
    host.call(|groups, env| {
        groups.consumer_heartbeat(REQUEST, &join("b", true), env);
        let Some(GroupOutput::ResolveRegexes { regexes, .. }) = groups.poll() else { panic!() };
        assert_eq!(regexes.join(" "), "b nothing.*");
    });
    host.log.clear();
    resolve(&mut host);
    assert!(!host.log.iter().any(|(key, _)| key.ends_with(b"a.*")));
}

/// The image's offset stays, so only the count of created topics makes a resolution due.
#[test]
fn a_resolution_that_ends_during_a_rejected_downgrade_is_repeated() {
    let mut host = Host::new(GroupConfig::default());
    subscribe(&mut host, "m", &[], "a.*");
    resolve(&mut host);
    let created = ImageChanges::new([("a", None, Some(TopicId::from_u128(1)))], &[]);
    host.call(|groups, env| groups.image_changed(&created, env));
    host.advance(10_001);
    subscribe(&mut host, "m", &[], "a.*");
    assert_eq!(host.regex_resolutions, 2);

    host.join("classic", &["b"], &[]);
    let leave = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &[]) };
    let downgrade =
        call_without_appending(&mut host, |it, env| it.consumer_heartbeat(REQUEST, &leave, env));
    assert!(host.coordinator.inspect().classic().next().is_some());
    resolve(&mut host);
    host.call(|groups, env| groups.appended(downgrade, Err(ErrorCode::NotEnoughReplicas), env));
    subscribe(&mut host, "m", &[], "a.*");
    assert_eq!(host.regex_resolutions, 3);
}

const HOUR_MS: i64 = 3_600_000;

/// A group whose regex was resolved 10,001 ms ago. The wall clock has then gone back, so that this
/// resolution is `lead_ms` in the future.
fn group_with_a_future_resolution(lead_ms: i64) -> Host {
    let mut host = Host::new(GroupConfig::default());
    subscribe(&mut host, "m", &[], "a.*");
    resolve(&mut host);
    host.advance(10_001);
    host.wall_clock_lead_ms -= 10_001 + lead_ms;
    host
}

/// Reports that "a.*" matches nothing in an older image, and that this lookup began `lead_ms` in the
/// future. Returns whether the group has taken the result.
fn resolve_in_older_image(host: &mut Host, lead_ms: i64) -> bool {
    let records = host.log.len();
    host.call(|groups, env| {
        let (started, topics) = (env.time.saturating_add(lead_ms), &[("a.*", &[][..])]);
        groups.resolved(
            GROUP,
            Some(&ResolvedExpressions { image_offset: 0, started, topics }),
            env,
        );
    });
    host.log.len() > records
}

#[test]
fn a_resolution_that_is_over_ten_seconds_in_the_future_does_not_delay_a_new_regex() {
    for (lead_ms, is_delayed) in [(0, true), (10_000, true), (10_001, false), (HOUR_MS, false)] {
        for is_reloaded in [false, true] {
            let mut host = group_with_a_future_resolution(lead_ms);
            if is_reloaded {
                host.reload();
            }
            subscribe(&mut host, "n", &[], "b.*");
            assert_eq!(host.regex_resolutions == 1, is_delayed, "{lead_ms} {is_reloaded}");
        }
    }
}

#[test]
fn a_resolution_in_the_future_is_replaced_once_although_the_offset_has_gone_back() {
    // With the first lead, the resolution is less than ten seconds ahead when the result arrives.
    for lead_ms in [10_001, HOUR_MS] {
        let mut host = group_with_a_future_resolution(lead_ms);
        host.reload();
        subscribe(&mut host, "m", &[], "a.*");
        host.advance(5);
        assert!(resolve_in_older_image(&mut host, -5), "{lead_ms}");
        host.advance(10_000 - 5);
        subscribe(&mut host, "m", &[], "a.*");
        assert_eq!((host.regex_resolutions, host.group().members[0].target.len()), (2, 0));
    }
}

#[test]
fn a_late_result_does_not_replace_a_resolution_in_the_future() {
    let mut host = group_with_a_future_resolution(HOUR_MS);
    assert!(!resolve_in_older_image(&mut host, -60_000));
}

/// Each result lies in the future too, as if the clock went back during each lookup.
#[test]
fn a_group_begins_at_most_one_resolution_in_ten_seconds_while_the_clock_keeps_going_back() {
    let mut host = group_with_a_future_resolution(HOUR_MS);
    for resolutions in 2..5 {
        subscribe(&mut host, "m", &[], "a.*");
        assert!(resolve_in_older_image(&mut host, HOUR_MS));
        for ms in [0, 10_000] {
            host.advance(ms);
            subscribe(&mut host, "m", &[], "a.*");
            assert_eq!(host.regex_resolutions, resolutions);
        }
        host.advance(1);
    }
}
