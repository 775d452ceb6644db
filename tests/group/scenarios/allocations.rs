//! A heartbeat that writes no record does not allocate, and neither does replaying an invalid
//! record.

use super::host::{GROUP, Host, REQUEST, commit, join_heartbeat};
use kafka_coordination::group::{
    ConsumerGroupError, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput,
    GroupResponse, ResolvedExpressions, TopicExpression,
};
use kafka_coordination::{ErrorCode, TopicId};

const TOPIC_A: TopicId = TopicId::from_u128(1);

/// Sends a heartbeat twice, after which repeating it writes no record. Asserts that a third send
/// allocates nothing and returns `error`.
#[track_caller]
fn assert_no_allocations(
    host: &mut Host,
    heartbeat: &ConsumerHeartbeat<'_>,
    error: Option<ErrorCode>,
) {
    host.consumer_heartbeat(heartbeat);
    host.consumer_heartbeat(heartbeat);
    let (mut effect, mut allocations) = (None, 0);
    let mut send = |it: &mut GroupCoordinator, env: &mut GroupEnv<'_>| {
        it.consumer_heartbeat(REQUEST, heartbeat, env);
        effect = it.poll();
    };
    host.call(|it, env| allocations = allocation_counter::measure(|| send(it, env)).count_total);
    let Some(GroupOutput::Respond {
        response: GroupResponse::ConsumerGroupHeartbeat(response),
        ..
    }) = effect
    else {
        panic!("{effect:?}")
    };
    assert_eq!((response.err().map(ConsumerGroupError::code), allocations), (error, 0));
}

#[test]
fn a_full_heartbeat_with_many_unsorted_topics_does_not_allocate() {
    let mut host = Host::new(GroupConfig::default());
    let names: Vec<_> = (0..5_000).map(|topic| topic.to_string()).collect();
    let names: Vec<_> = names.iter().map(String::as_str).chain(["a", "7"]).collect();
    let join_request = join_heartbeat("m", &names);
    host.consumer_heartbeat(&join_request);
    let full =
        ConsumerHeartbeat { member_epoch: 2, owned: Some(&[(TOPIC_A, &[1, 0])]), ..join_request };
    assert_no_allocations(&mut host, &full, None);
    assert_no_allocations(&mut host, &join_request, None);
}

#[test]
fn removing_one_of_many_subscribed_topics_is_detected() {
    for topics in [64, 65, 16_384, 16_385] {
        let mut host = Host::new(GroupConfig::default());
        let names: Vec<_> = (0..topics).rev().map(|topic| format!("{topic:05}")).collect();
        let mut names: Vec<_> = names.iter().map(String::as_str).collect();
        host.consumer_heartbeat(&join_heartbeat("m", &names));
        host.consumer_heartbeat(&join_heartbeat("m", &names));
        assert_eq!(host.group().epoch, 2);
        names[0] = names[1];
        host.consumer_heartbeat(&join_heartbeat("m", &names));
        assert_eq!(host.group().members[0].topics.len(), topics - 1);
    }
}

#[test]
fn heartbeats_during_a_reconciliation_do_not_allocate() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.consumer_heartbeat(&join_heartbeat("n", &["a"]));
    let owned: &[(_, &[i32])] = &[(TOPIC_A, &[0, 1])];
    let still_owns_both =
        ConsumerHeartbeat { member_epoch: 2, owned: Some(owned), ..join_heartbeat("m", &["a"]) };
    assert_no_allocations(&mut host, &still_owns_both, None);
    assert_no_allocations(
        &mut host,
        &ConsumerHeartbeat { member_epoch: 3, ..join_heartbeat("n", &["a"]) },
        None,
    );
}

#[test]
fn heartbeats_of_a_group_with_a_regex_do_not_allocate() {
    let mut host = Host::new(GroupConfig::default());
    let regex = Some(TopicExpression { text: "a.*", compiles: true });
    let join_request = ConsumerHeartbeat { expression: regex, ..join_heartbeat("m", &[]) };
    assert_no_allocations(&mut host, &join_request, None);
    host.call(|it, env| {
        let topics: &[(_, &[_])] = &[("a.*", &["a"])];
        let resolved = ResolvedExpressions { image_offset: 1, started: env.time, topics };
        it.resolved(GROUP, Some(&resolved), env);
    });
    host.advance(20_000);
    assert_no_allocations(&mut host, &join_request, None);
    let minimal = ConsumerHeartbeat {
        member_epoch: 2,
        topics: None,
        expression: None,
        owned: None,
        ..join_request
    };
    assert_no_allocations(&mut host, &minimal, None);
}

#[test]
fn rejected_heartbeats_do_not_allocate() {
    use ErrorCode as E;
    let mut host = Host::new(GroupConfig::default().with_consumer_group_max_size(2));
    let join_request = ConsumerHeartbeat { instance_id: Some("i"), ..join_heartbeat("m", &["a"]) };
    host.consumer_heartbeat(&join_request);
    let (steady_state, other) =
        (ConsumerHeartbeat { member_epoch: 2, ..join_request }, join_heartbeat("n", &["b"]));
    let regex = Some(TopicExpression { text: "(", compiles: false });
    for (heartbeat, code) in [
        (ConsumerHeartbeat { rack_id: Some(" "), ..steady_state }, E::InvalidRequest),
        (ConsumerHeartbeat { assignor: Some("none"), ..steady_state }, E::UnsupportedAssignor),
        (ConsumerHeartbeat { group_id: "h", ..steady_state }, E::GroupIdNotFound),
        (ConsumerHeartbeat { member_epoch: 2, ..other }, E::UnknownMemberId),
        (ConsumerHeartbeat { member_epoch: -1, ..other }, E::UnknownMemberId),
        (ConsumerHeartbeat { member_id: "n", ..steady_state }, E::FencedInstanceId),
        (
            ConsumerHeartbeat { member_epoch: 3, expression: regex, ..steady_state },
            E::FencedMemberEpoch,
        ),
        (ConsumerHeartbeat { member_id: "n", ..join_request }, E::UnreleasedInstanceId),
        (ConsumerHeartbeat { expression: regex, ..steady_state }, E::InvalidRegularExpression),
        (ConsumerHeartbeat { expression: regex, ..other }, E::InvalidRegularExpression),
        (
            ConsumerHeartbeat { expression: regex, group_id: "h", ..other },
            E::InvalidRegularExpression,
        ),
    ] {
        assert_no_allocations(&mut host, &heartbeat, Some(code));
    }
    host.consumer_heartbeat(&other);
    assert_no_allocations(&mut host, &join_heartbeat("o", &["a"]), Some(E::GroupMaxSizeReached));
}

#[test]
fn rejected_records_do_not_allocate() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", &["b"], &[]);
    host.advance(7_000);
    host.sync("i", &[("b", &[0])]);
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.call(commit("other", 0..1));
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    let mut rejected = 0;
    let mut replay = |key: &[u8], value: &[u8]| {
        let mut result = Ok(());
        let memory = allocation_counter::measure(|| result = groups.replay(key, Some(value)));
        assert!(result.is_ok() || memory.count_total == 0, "{key:?} {value:?}");
        rejected += usize::from(result.is_err());
    };
    for (key, value) in host.log.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))) {
        for byte in [0, 0x7f, 0xff] {
            let corrupted =
                |bytes: &[u8], at: usize| [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
            (0..key.len()).for_each(|at| replay(&corrupted(key, at), value));
            (0..value.len()).for_each(|at| replay(key, &corrupted(value, at)));
        }
        (0..value.len()).for_each(|end| replay(key, &value[..end]));
    }
    assert!(rejected > 500, "{rejected}");
}
