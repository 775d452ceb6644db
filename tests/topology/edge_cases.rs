//! Edge cases: topology description plugins that never return or do not check fencing tokens, and
//! clocks that go backwards or reach their maximum.

use crate::fixtures::{
    PUSH_REQUEST, SingleGroup, UniformGroups, ZeroRandom, at_ms, drain, heartbeat, manager,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    Belief, ClassicJoin, Cleanup, Description, Ending, Fencing, Heartbeat, InMemoryPlugin, Life,
    PushError, PushRequest, TopologyConfig, TopologyEffect, TopologyManager,
};

#[test]
fn a_call_that_never_returns_times_out_and_its_late_effect_is_fenced() {
    let mut manager = manager(Fencing::Tokens, Some(10_000));
    let mut group = SingleGroup::new(-1, Life::Live);
    manager.observe("g", group.0.as_ref());
    let push = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(500));
    let late = drain(&mut manager, &mut group, at_ms(500)).set_calls.remove(0);
    assert_eq!(manager.next_deadline(), Some(at_ms(10_500)));
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(10_499));
    assert!(drain(&mut manager, &mut group, at_ms(10_499)).push_responses.is_empty());
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(10_500));
    let (timed_out, result) =
        drain(&mut manager, &mut group, at_ms(10_500)).push_responses.remove(0);
    assert_eq!(
        (timed_out, result.unwrap_err().code()),
        (push, ErrorCode::StreamsTopologyDescriptionUpdateFailed)
    );
    assert!(!manager.is_busy("g"));
    assert!(manager.push_window("g").is_some(), "the description is requested again later");

    group.0.as_mut().unwrap().life = Life::Empty;
    manager.observe("g", group.0.as_ref());
    assert!(matches!(manager.start_cleanup(&group, at_ms(11_000)), Cleanup::Started(_)));
    let delete = drain(&mut manager, &mut group, at_ms(11_000)).delete_calls.remove(0);
    assert!(delete.token() > late.token());
    let mut plugin = InMemoryPlugin::new(0);
    assert!(plugin.set(&late, "first") && plugin.set(&late, "repeated"));
    assert_eq!(plugin.get("g", late.epoch()), Some(&"repeated"));
    assert!(plugin.delete(&delete));
    manager.delete_ended(&delete, Ending::Done, &group, &mut ZeroRandom, at_ms(11_001));
    drain(&mut manager, &mut group, at_ms(11_001));
    assert!(!plugin.set(&late, "late"), "the plugin has seen a higher token");
    assert_eq!(plugin.epoch("g"), None);
    plugin.forget("g");
    assert!(plugin.set(&late, "late"), "the token is removed too");
    assert_eq!(plugin.epoch("g"), Some(late.epoch()));
    manager.set_ended(&late, Ending::Done, &group, &mut ZeroRandom, at_ms(11_002));
    assert!(!manager.has_effects(), "no operation waits for the late call");
    assert_eq!(group.0.unwrap().belief, Belief::NEW);
}

#[test]
fn a_repeated_write_result_before_the_last_write_is_polled_leaves_no_lock() {
    let (mut manager, now) = (manager(Fencing::Tokens, None), at_ms(0));
    let mut group = SingleGroup::new(-1, Life::Live);
    let push = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, now);
    let call = drain(&mut manager, &mut group, now).set_calls.remove(0);
    manager.set_ended(&call, Ending::Done, &group, &mut ZeroRandom, now);
    manager.written(push, Ok(()), &group, &mut ZeroRandom, now);
    drain(&mut manager, &mut group, now);
    assert_eq!((manager.is_busy("g"), manager.operation_count()), (false, 0));
}

#[test]
fn without_fencing_no_call_is_made_until_old_calls_have_expired() {
    let mut manager = manager(Fencing::Lifetime { lifetime_ms: 5_000 }, None);
    let mut group = SingleGroup::new(-2, Life::Live);
    manager.observe("g", group.0.as_ref());
    let heartbeat = Heartbeat { belief: group.0.unwrap().belief, ..heartbeat() };
    assert!(
        !manager.heartbeat(&heartbeat, &group, &mut ZeroRandom, at_ms(4_999)),
        "the push would be rejected"
    );
    assert_eq!(manager.push_window("g"), None);
    assert!(manager.clone().heartbeat(&heartbeat, &group, &mut ZeroRandom, at_ms(5_000)));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(4_999));
    let drained = drain(&mut manager, &mut group, at_ms(4_999));
    assert_eq!(drained.push_responses[0].1, Err(PushError::Busy));
    assert_eq!(manager.push_window("g"), None, "a backoff would outlast the wait");
    group.0.as_mut().unwrap().life = Life::Empty;
    manager.observe("g", group.0.as_ref());
    assert_eq!(manager.start_cleanup(&group, at_ms(4_999)), Cleanup::Idle);
    assert_eq!(manager.classic_join("g", &group, at_ms(4_999)), ClassicJoin::Refused);
    let operation = manager.delete_groups(["g"], &group, at_ms(4_999));
    let remaining = vec!["g".into()];
    let expected = TopologyEffect::DeleteGroups { operation, failed: Vec::new(), remaining };
    assert_eq!(drain(&mut manager, &mut group, at_ms(4_999)).other_effects, [expected]);
    assert!(!manager.may_remove("g", group.0.as_ref()));

    let live = SingleGroup::new(-2, Life::Live);
    assert_eq!(
        manager.classic_join("g", &live, at_ms(4_999)),
        ClassicJoin::Admitted,
        "the group coordinator rejects the join"
    );

    assert!(matches!(manager.start_cleanup(&group, at_ms(5_000)), Cleanup::Started(_)));
    let call = drain(&mut manager, &mut group, at_ms(5_000)).delete_calls.remove(0);
    assert_eq!(manager.next_deadline(), Some(at_ms(10_000)), "the maximum lifetime of a call");
    manager.delete_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(5_001));
    drain(&mut manager, &mut group, at_ms(5_001));
    assert!(manager.may_remove("g", group.0.as_ref()));
}

#[test]
fn a_timeout_of_zero_does_not_time_out_a_call_at_once() {
    for fencing in [Fencing::Tokens, Fencing::Lifetime { lifetime_ms: 0 }] {
        let mut manager = manager(fencing, Some(0));
        let mut group = SingleGroup::new(-1, Life::Live);
        manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(7));
        let call = drain(&mut manager, &mut group, at_ms(7)).set_calls.remove(0);
        manager.handle_timeout(&group, &mut ZeroRandom, at_ms(7));
        manager.set_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(7));
        assert_eq!(
            drain(&mut manager, &mut group, at_ms(7)).push_responses[0].1,
            Ok(()),
            "{fencing:?}"
        );
    }
}

#[test]
fn cleanup_cycles_run_on_schedule_and_one_at_a_time() {
    let mut manager = manager(Fencing::Tokens, Some(u32::MAX));
    let mut group = SingleGroup::new(3, Life::Empty);
    manager.observe("g", group.0.as_ref());
    assert_eq!(manager.next_deadline(), Some(at_ms(600_000)));
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(599_999));
    assert!(!manager.has_effects());
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(600_000));
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(600_000));
    let call = drain(&mut manager, &mut group, at_ms(600_000)).delete_calls.remove(0);
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(1_200_000));
    assert!(!manager.has_effects(), "the previous cycle is still running");
    assert_eq!(manager.start_cleanup(&group, at_ms(1_200_000)), Cleanup::Skipped);
    manager.delete_ended(&call, Ending::NotCalled, &group, &mut ZeroRandom, at_ms(1_200_001));
    assert!(matches!(
        drain(&mut manager, &mut group, at_ms(0)).other_effects[..],
        [TopologyEffect::CleanupEnded { .. }]
    ));
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(1_800_000));
    assert_eq!(
        drain(&mut manager, &mut group, at_ms(1_800_000)).delete_calls.len(),
        1,
        "the delete is retried"
    );
    let counters = manager.stats().counters;
    assert_eq!((counters.cleanup_cycles, counters.cleanup_eligible), (2, 2));
    assert_eq!((counters.deletes, counters.failed_deletes), (0, 1));
}

#[test]
fn a_cleanup_whose_call_never_returns_does_not_block_later_cleanups() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(3, Life::Empty);
    manager.observe("g", group.0.as_ref());
    for tick in [600_000, 1_200_000, 1_800_000] {
        manager.handle_timeout(&group, &mut ZeroRandom, at_ms(tick));
        assert_eq!(drain(&mut manager, &mut group, at_ms(tick)).delete_calls.len(), 1, "at {tick}");
        assert_eq!(manager.next_deadline(), Some(at_ms(tick + 600_000)));
    }
    assert_eq!(manager.stats().counters.failed_deletes, 2);
}

#[test]
fn no_deadline_stays_in_the_past_when_the_clock_reaches_its_maximum() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(3, Life::Empty);
    manager.observe("g", group.0.as_ref());
    let mut now = at_ms(i64::MAX - 600_000);
    for _ in 0..9 {
        manager.handle_timeout(&group, &mut ZeroRandom, now);
        drain(&mut manager, &mut group, now);
        let Some(next) = manager.next_deadline() else { break };
        assert!(next > now, "a host would busy-loop");
        now = next;
    }
    assert_eq!((manager.next_deadline(), manager.operation_count()), (None, 0));
}

/// This happens if the clock went backwards, or if the state was exported with another config.
#[test]
fn the_first_call_to_time_out_need_not_be_the_first_that_was_made() {
    let mut manager = manager(Fencing::Tokens, Some(1_000));
    let groups = UniformGroups(SingleGroup::new(-2, Life::Live).0.unwrap());
    let [late, early] = [("late", 9_000), ("early", 5_000)].map(|(group_id, now)| {
        let request = PushRequest { group_id, ..PUSH_REQUEST };
        let operation = manager.push(&request, &groups, &mut ZeroRandom, at_ms(now));
        assert_eq!(manager.poll_effect(), Some(TopologyEffect::AwaitCommit { operation }));
        manager.written(operation, Ok(()), &groups, &mut ZeroRandom, at_ms(now));
        assert!(matches!(manager.poll_effect(), Some(TopologyEffect::Set { .. })));
        operation
    });
    let state = manager.export().unwrap();
    let mut manager = TopologyManager::import(manager.config().clone(), &state).unwrap();
    for (push, deadline) in [(early, 6_000), (late, 10_000)] {
        assert_eq!(manager.next_deadline(), Some(at_ms(deadline)));
        manager.handle_timeout(&groups, &mut ZeroRandom, at_ms(deadline));
        let response = manager.poll_effect();
        assert!(
            matches!(response, Some(TopologyEffect::AnswerPush { operation, .. }) if operation == push)
        );
        assert!(!manager.has_effects());
    }
}

/// Each shard has its own manager, and their first calls have the same token.
#[test]
fn the_result_of_a_call_of_another_shard_changes_nothing() {
    // Stored epoch -2 is `Uncertain`: the plugin may or may not hold a description.
    let uncertain = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let start_call = |group_id, is_push| {
        let mut manager = manager(Fencing::Tokens, None);
        if is_push {
            let request = PushRequest { group_id, ..PUSH_REQUEST };
            manager.push(&request, &uncertain, &mut ZeroRandom, at_ms(0));
        } else {
            manager.delete_groups([group_id], &uncertain, at_ms(0));
        }
        let Some(TopologyEffect::AwaitCommit { operation }) = manager.poll_effect() else {
            panic!("expected `AwaitCommit`")
        };
        manager.written(operation, Ok(()), &uncertain, &mut ZeroRandom, at_ms(0));
        let call = manager.poll_effect();
        (manager, call)
    };
    for (tested, is_push) in [("a", true), ("a", false)] {
        for (other, other_is_push) in [("a", !is_push), ("b", true), ("b", false)] {
            let (mut manager, _) = start_call(tested, is_push);
            let before = manager.export();
            match start_call(other, other_is_push).1 {
                Some(TopologyEffect::Set { call, .. }) => {
                    manager.set_ended(&call, Ending::Done, &uncertain, &mut ZeroRandom, at_ms(0));
                }
                Some(TopologyEffect::Delete(call)) => {
                    manager.delete_ended(
                        &call,
                        Ending::Done,
                        &uncertain,
                        &mut ZeroRandom,
                        at_ms(0),
                    );
                }
                effect => panic!("{effect:?}"),
            }
            assert!(before.is_some() && manager.export() == before, "{tested} {is_push} {other}");
        }
    }
}

#[test]
fn no_state_is_kept_for_groups_that_do_not_exist() {
    let mut manager = manager(Fencing::Tokens, None);
    let heartbeat = Heartbeat { group_id: "gone", ..heartbeat() };
    assert!(!manager.heartbeat(&heartbeat, &SingleGroup(None), &mut ZeroRandom, at_ms(0)));
    assert_eq!(manager.push_window("gone"), None);

    let mut group = SingleGroup::new(-1, Life::Live);
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    let call = drain(&mut manager, &mut group, at_ms(0)).set_calls.remove(0);
    // The host removed the group without calling `may_remove`.
    group.0 = None;
    manager.observe("g", None);
    manager.set_ended(&call, Ending::Failed(None), &group, &mut ZeroRandom, at_ms(0));
    drain(&mut manager, &mut group, at_ms(0));
    assert_eq!(manager.push_window("g"), None);
    assert_eq!(manager.operation_count(), 0);

    group = SingleGroup::new(-1, Life::Live);
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    let call = drain(&mut manager, &mut group, at_ms(0)).set_calls.remove(0);
    manager.set_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(0));
    let Some(TopologyEffect::Write { operation, .. }) = manager.poll_effect() else {
        panic!("no record")
    };
    group.0 = None;
    manager.observe("g", None);
    let error = Err(ErrorCode::NotEnoughReplicas);
    manager.written(operation, error, &group, &mut ZeroRandom, at_ms(0));
    drain(&mut manager, &mut group, at_ms(0));
    assert_eq!((manager.push_window("g"), manager.operation_count()), (None, 0));
}

#[test]
fn a_clock_that_goes_backwards_only_extends_backoff_windows() {
    let mut manager = manager(Fencing::Tokens, Some(1_000));
    let mut group = SingleGroup::new(-1, Life::Live);
    assert!(manager.heartbeat(&heartbeat(), &group, &mut ZeroRandom, at_ms(100_000)));
    assert!(!manager.heartbeat(&heartbeat(), &group, &mut ZeroRandom, at_ms(i64::MIN)));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(i64::MAX));
    assert_eq!(drain(&mut manager, &mut group, at_ms(i64::MIN)).set_calls.len(), 1);
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(i64::MAX));
    assert_eq!(manager.operation_count(), 0);
}

#[test]
fn requests_to_a_broker_without_plugin_have_no_effect() {
    let mut manager = TopologyManager::new(TopologyConfig::default());
    manager.loaded(0, at_ms(0)).unwrap();
    let mut group = SingleGroup::new(3, Life::Empty);
    manager.observe("g", group.0.as_ref());
    assert_eq!(manager.next_deadline(), None);
    assert_eq!(manager.start_cleanup(&group, at_ms(0)), Cleanup::Idle);
    assert_eq!(manager.classic_join("g", &group, at_ms(0)), ClassicJoin::Admitted);
    assert!(manager.may_remove("g", group.0.as_ref()));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    let error = drain(&mut manager, &mut group, at_ms(0)).push_responses.remove(0).1.unwrap_err();
    assert_eq!(error.code(), ErrorCode::UnsupportedVersion);
    let operation = manager.delete_groups(["g"], &group, at_ms(0));
    let remaining = vec!["g".into()];
    let expected = TopologyEffect::DeleteGroups { operation, failed: Vec::new(), remaining };
    assert_eq!(drain(&mut manager, &mut group, at_ms(0)).other_effects, [expected]);
}

#[test]
fn a_push_is_validated_before_the_plugin_is_called() {
    assert_eq!(Description::of([1, 2, 3], [(1, 2)]), Description::WellFormed);
    assert_eq!(Description::of([1, 4], []), Description::UnknownNodeType(4));
    assert_eq!(Description::of([0], [(2, 1)]), Description::UnknownNodeType(0));
    assert_eq!(Description::of([], [(2, 1)]), Description::MalformedGlobalStore);
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(-1, Life::Live);
    let invalid = Description::UnknownNodeType(9);
    for (request, code, message) in [
        (PushRequest { member_id: " \t\u{1}", ..PUSH_REQUEST }, 42, "MemberId can't be empty."),
        (PushRequest { group_id: "", ..PUSH_REQUEST }, 42, "GroupId can't be empty."),
        (
            PushRequest { description: Description::Missing, ..PUSH_REQUEST },
            42,
            "TopologyDescription can't be null.",
        ),
        (PushRequest { group_id: "h", ..PUSH_REQUEST }, 69, "Group h not found."),
        (
            PushRequest { topology_epoch: 4, description: invalid, ..PUSH_REQUEST },
            131,
            "Topology epoch 4 does not match the group's current topology epoch 3.",
        ),
        (PushRequest { description: invalid, ..PUSH_REQUEST }, 42, "Unknown topology node type: 9"),
    ] {
        manager.push(&request, &group, &mut ZeroRandom, at_ms(0));
        let error =
            drain(&mut manager, &mut group, at_ms(0)).push_responses.remove(0).1.unwrap_err();
        assert_eq!((error.code().code(), error.message().as_deref()), (code, Some(message)));
    }
    manager.push(
        &PushRequest { member_id: "\u{a0}", ..PUSH_REQUEST },
        &group,
        &mut ZeroRandom,
        at_ms(0),
    );
    assert_eq!(
        drain(&mut manager, &mut group, at_ms(0)).set_calls.len(),
        1,
        "Java does not trim a no-break space"
    );
}
