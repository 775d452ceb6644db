//! Arbitrary sequences of heartbeats, to a coordinator whose assignors and writes may fail.
//!
//! `mixed_protocols/mod.rs` defines the invariant labels GN-n.

use super::consumers::{SESSION_TIMEOUT_MS, host};
use super::host::{GROUP, Host, join_heartbeat};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupResponse, InspectedConsumerMember,
    MemberState, TopicExpression,
};
use kafka_coordination::{Monotonic, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeSet;

const TOPICS: [Option<&[&str]>; 5] =
    [None, Some(&[]), Some(&["a"]), Some(&["b", "a"]), Some(&["a", "b", "a"])];

#[derive(Clone, Debug)]
struct Step {
    /// A positive `member_epoch` is relative to the member's current epoch: 2 means equal.
    heartbeat: ConsumerHeartbeat<'static>,
    /// Whether the client reports its last assignment as owned.
    reports_owned: bool,
    write_succeeds: bool,
    pause_ms: i32,
}

prop_compose! {
    fn step()(
        member_id in select(&["m", "n", "o"][..]),
        member_epoch in select(&[-2, -2, -1, 0, 0, 0, 0, 1, 2, 2, 2, 2, 3][..]),
        instance_id in select(&[None, None, Some("i"), Some("i"), Some("j")][..]),
        topics in select(&TOPICS[..]),
        regex in select(&[None, None, None, Some(""), Some("x"), Some("(")][..]),
        assignor in select(&[None, None, None, Some("uniform"), Some("sloppy"), Some("failing")][..]),
        reports_owned: bool,
        write_succeeds in prop::bool::weighted(0.85),
        pause_ms in select(&[0, 0, 0, 1, 100, 15_000][..]),
    ) -> Step {
        let heartbeat = ConsumerHeartbeat {
            member_epoch,
            instance_id,
            rebalance_timeout_ms: 20_000,
            topics,
            expression: regex.map(|text| TopicExpression { text, compiles: text != "(" }),
            assignor,
            ..join_heartbeat(member_id, &[])
        };
        Step { heartbeat, reports_owned, write_succeeds, pause_ms }
    }
}

fn members(groups: &mut GroupCoordinator) -> Vec<InspectedConsumerMember> {
    groups.inspect().consumer_members(GROUP)
}

fn without_timers(mut members: Vec<InspectedConsumerMember>) -> Vec<InspectedConsumerMember> {
    for member in &mut members {
        (member.session, member.rebalance) = (None, None);
    }
    members
}

fn now(host: &mut Host) -> Monotonic {
    let mut now = None;
    host.call(|_, env| now = Some(env.now));
    now.unwrap()
}

/// Sends the heartbeat of a step, and checks that a failed write (GN-4) or a rejected request
/// (GN-5) changes no member, that only the sender's session is renewed (GN-10, GN-11), and that a
/// static member inherits no subscription when it restarts (GN-21).
fn send(host: &mut Host, step: &Step) {
    let before = members(&mut host.coordinator);
    let sender = before.iter().find(|member| *member.member_id == *step.heartbeat.member_id);
    let assigned = sender.iter().flat_map(|member| &member.assignment.assigned);
    let owned: Vec<(TopicId, &[i32])> = assigned
        .map(|owned| (owned.partition.topic_id, std::slice::from_ref(&owned.partition.partition)))
        .collect();
    let mut heartbeat = step.heartbeat;
    if heartbeat.member_epoch > 0 {
        heartbeat.member_epoch += sender.map_or(2, |member| member.assignment.epoch.max(2)) - 2;
        heartbeat.owned = step.reports_owned.then_some(&owned);
    }
    let log_len = host.log.len();
    host.log_max_batch_bytes = if step.write_succeeds { usize::MAX } else { 0 };
    let responses = host.consumer_heartbeat(&heartbeat);
    host.log_max_batch_bytes = usize::MAX;
    let [GroupResponse::ConsumerGroupHeartbeat(response)] = &*responses else {
        panic!("{responses:?}")
    };
    let after = members(&mut host.coordinator);
    if !step.write_succeeds {
        assert_eq!(without_timers(after), without_timers(before), "GN-4");
    } else if response.is_err() {
        assert_eq!((after, host.log.len()), (before, log_len), "GN-5");
    } else {
        let deadline = now(host).saturating_add(SESSION_TIMEOUT_MS.into());
        for member in &after {
            let is_renewed =
                heartbeat.member_epoch >= 0 && *member.member_id == *heartbeat.member_id;
            let previous = before.iter().find(|it| it.member_id == member.member_id);
            let expected = if is_renewed { Some(deadline) } else { previous.unwrap().session };
            assert_eq!(member.session, expected, "GN-10, GN-11: {member:?}");
        }
        let is_own_instance = |it: &&InspectedConsumerMember| {
            it.instance_id.as_deref().is_some_and(|id| heartbeat.instance_id == Some(id))
        };
        let has_left =
            before.iter().find(is_own_instance).is_some_and(|it| it.assignment.epoch == -2);
        if heartbeat.member_epoch == 0 && has_left {
            let member = after.iter().find(is_own_instance).unwrap();
            let topics: BTreeSet<&str> = member.topics.iter().map(|it| &**it).collect();
            let sent_topics = heartbeat.topics.unwrap_or_default().iter().copied().collect();
            let regex = member.expression.as_deref().unwrap_or_default();
            let sent_regex = heartbeat.expression.map_or("", |it| it.text);
            assert_eq!((topics, regex), (sent_topics, sent_regex), "GN-21");
        }
    }
}

fn check(host: &mut Host, replayed: &mut GroupCoordinator) {
    let live = members(&mut host.coordinator);
    let (now, mut owned, mut instances) = (now(host), BTreeSet::new(), BTreeSet::new());
    for member in &live {
        let assignment = &member.assignment;
        assert!(assignment.owned().all(|it| owned.insert(it.partition)), "GN-1: {live:?}");
        assert!(member.instance_id.iter().all(|id| instances.insert(id)), "GN-16: {live:?}");
        assert!(member.session > Some(now), "GN-10: {member:?}");
        if assignment.epoch != -2 {
            let is_unrevoked = assignment.state == MemberState::Unrevoked;
            assert_eq!(is_unrevoked, !assignment.pending.is_empty(), "GN-9: {member:?}");
            assert_eq!(is_unrevoked, member.rebalance > Some(now), "GN-10: {member:?}");
        }
    }
    for (key, value) in host.log.drain(..) {
        replayed.replay(&key, value.as_deref()).unwrap();
    }
    assert_eq!(without_timers(live), members(replayed), "GN-3");
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn the_invariants_hold_for_any_heartbeats(steps in vec(step(), 1..60)) {
        let (mut host, mut replayed) = (host(), GroupCoordinator::new(GroupConfig::default()));
        for step in &steps {
            send(&mut host, step);
            check(&mut host, &mut replayed);
            let mut surviving_members = members(&mut host.coordinator);
            host.advance(step.pause_ms);
            let now = Some(now(&mut host));
            surviving_members.retain(|it| {
                let is_revocation_overdue = it.rebalance.is_some() && it.rebalance <= now;
                it.session > now && (it.assignment.epoch == -2 || !is_revocation_overdue)
            });
            let sessions = |members: Vec<InspectedConsumerMember>| -> Vec<_> {
                members.into_iter().map(|it| (it.member_id, it.session)).collect()
            };
            prop_assert_eq!(sessions(members(&mut host.coordinator)), sessions(surviving_members), "GN-10");
            check(&mut host, &mut replayed);
        }
    }
}
