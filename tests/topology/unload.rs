//! Shards that are unloaded while a topology description operation (KIP-1331) is in progress.

use crate::fixtures::{
    PUSH_REQUEST, SingleGroup, UniformGroups, ZeroRandom, at_ms, drain, manager,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    ClassicJoin, Cleanup, Ending, Fencing, Life, PushError, TopologyConfig, TopologyEffect,
    TopologyLoadError, TopologyManager,
};

#[test]
fn unloading_a_shard_fails_every_waiting_request() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(-1, Life::Live);
    let waits_for_the_log = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    manager.unloaded();
    let drained = drain(&mut manager, &mut group, at_ms(0));
    let not_coordinator = || Err(PushError::Write(ErrorCode::NotCoordinator));
    assert_eq!(drained.push_responses, [(waits_for_the_log, not_coordinator())]);
    let rejected = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    assert_eq!(
        drain(&mut manager, &mut group, at_ms(0)).push_responses,
        [(rejected, not_coordinator())]
    );

    manager.loaded(1, at_ms(0)).unwrap();
    let waits_for_the_plugin = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    let call = drain(&mut manager, &mut group, at_ms(0)).set_calls.remove(0);
    manager.unloaded();
    assert_eq!(manager.operation_count(), 1);
    manager.loaded(2, at_ms(0)).unwrap();
    let retry = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    let newer = drain(&mut manager, &mut group, at_ms(0)).set_calls.remove(0);
    assert!(newer.token() > call.token());
    manager.set_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(0));
    let drained = drain(&mut manager, &mut group, at_ms(0));
    assert_eq!(
        drained.push_responses,
        [(waits_for_the_plugin, not_coordinator())],
        "and nothing is written"
    );
    assert!(manager.is_busy("g"), "locked by the newer push");
    manager.set_ended(&newer, Ending::Done, &group, &mut ZeroRandom, at_ms(0));
    assert_eq!(drain(&mut manager, &mut group, at_ms(0)).push_responses, [(retry, Ok(()))]);
}

#[test]
fn a_load_with_an_older_leader_epoch_is_rejected() {
    let mut manager = manager(Fencing::Tokens, None);
    assert_eq!(manager.loaded(1, at_ms(0)), Err(TopologyLoadError::Loaded));
    manager.unloaded();
    manager.loaded(7, at_ms(0)).unwrap();
    manager.unloaded();
    assert_eq!(
        manager.loaded(6, at_ms(0)),
        Err(TopologyLoadError::LeaderEpoch { known: 7, given: 6 })
    );
    assert_eq!(manager.next_deadline(), None);
    assert_eq!(manager.loaded(7, at_ms(0)), Ok(()));
    let fresh = || TopologyManager::new(TopologyConfig::default());
    assert_eq!(
        fresh().loaded(-1, at_ms(0)),
        Err(TopologyLoadError::LeaderEpoch { known: -1, given: -1 })
    );
}

/// Returns a manager whose barrier (the write of the uncertain epoch) is committed, and whose
/// plugin calls are not polled yet.
fn with_unpolled_calls(
    begin: impl FnOnce(&mut TopologyManager, &UniformGroups),
) -> (TopologyManager, UniformGroups) {
    let groups = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let mut manager = manager(Fencing::Tokens, None);
    for group_id in ["a", "b"] {
        manager.observe(group_id, Some(&groups.0));
    }
    begin(&mut manager, &groups);
    let Some(TopologyEffect::AwaitCommit { operation }) = manager.poll_effect() else {
        panic!("expected `AwaitCommit`")
    };
    manager.written(operation, Ok(()), &groups, &mut ZeroRandom, at_ms(0));
    (manager, groups)
}

fn is_idle(manager: &TopologyManager) -> bool {
    manager.operation_count() == 0 && manager.next_deadline().is_none() && !manager.has_effects()
}

#[test]
fn an_unpolled_set_call_fails_its_push_when_the_shard_is_unloaded() {
    let mut push = None;
    let (mut manager, _) = with_unpolled_calls(|manager, groups| {
        push = Some(manager.push(&PUSH_REQUEST, groups, &mut ZeroRandom, at_ms(0)));
    });
    manager.unloaded();
    let result = Err(PushError::Write(ErrorCode::NotCoordinator));
    let expected = TopologyEffect::AnswerPush { operation: push.unwrap(), result };
    assert_eq!(manager.poll_effect(), Some(expected));
    assert!(is_idle(&manager));
}

#[test]
fn unpolled_deletes_are_not_awaited_when_the_shard_is_unloaded() {
    for polled in 0..=2 {
        let mut request = None;
        let (mut manager, groups) = with_unpolled_calls(|manager, groups| {
            request = Some(manager.delete_groups(["a", "b"], groups, at_ms(0)));
        });
        let calls: Vec<_> = (0..polled).filter_map(|_| manager.poll_effect()).collect();
        manager.unloaded();
        for call in calls {
            assert_eq!((manager.operation_count(), manager.has_effects()), (1, false));
            let TopologyEffect::Delete(call) = call else { panic!("{call:?}") };
            manager.delete_ended(&call, Ending::Done, &groups, &mut ZeroRandom, at_ms(1));
        }
        // No delete failed; the new coordinator decides whether the groups may be removed.
        let remaining = vec!["a".into(), "b".into()];
        let operation = request.unwrap();
        let expected = TopologyEffect::DeleteGroups { operation, failed: Vec::new(), remaining };
        assert_eq!(manager.poll_effect(), Some(expected));
        assert!(is_idle(&manager), "{polled}");
    }
}

#[test]
fn cleanups_and_classic_joins_end_with_the_shard_if_their_calls_were_not_polled() {
    let (mut manager, groups) = with_unpolled_calls(|manager, groups| {
        assert!(matches!(manager.start_cleanup(groups, at_ms(0)), Cleanup::Started(_)));
    });
    manager.unloaded();
    assert!(matches!(manager.poll_effect(), Some(TopologyEffect::CleanupEnded { .. })));
    assert!(is_idle(&manager));
    manager.loaded(1, at_ms(0)).unwrap();
    manager.observe("a", Some(&groups.0));
    assert!(matches!(manager.start_cleanup(&groups, at_ms(0)), Cleanup::Started(_)));

    let (mut manager, _) = with_unpolled_calls(|manager, groups| {
        assert!(matches!(manager.classic_join("a", groups, at_ms(0)), ClassicJoin::Pending(_)));
    });
    manager.unloaded();
    assert!(
        matches!(manager.poll_effect(), Some(TopologyEffect::Join { group_id, .. }) if &*group_id == "a")
    );
    assert!(is_idle(&manager));
}

#[test]
fn a_call_that_times_out_before_it_is_polled_is_not_made() {
    let mut manager = manager(Fencing::Tokens, Some(10));
    let group = SingleGroup::new(-2, Life::Live);
    let push = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    _ = manager.poll_effect();
    manager.written(push, Ok(()), &group, &mut ZeroRandom, at_ms(0));
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(10));
    assert!(matches!(manager.poll_effect(), Some(TopologyEffect::AnswerPush { .. })));
    assert!(!manager.has_effects());
}

/// The shard is unloaded and reloaded between the delete and the push.
#[test]
fn a_late_result_of_a_delete_does_not_affect_the_push_that_has_locked_the_group() {
    for call_result in [Ending::Done, Ending::Failed(None)] {
        let mut manager = manager(Fencing::Tokens, None);
        let mut group = SingleGroup::new(-2, Life::Empty);
        manager.observe("g", group.0.as_ref());
        let request = manager.delete_groups(["g"], &group, at_ms(0));
        let old_delete = drain(&mut manager, &mut group, at_ms(0)).delete_calls.remove(0);
        manager.unloaded();
        manager.loaded(1, at_ms(0)).unwrap();
        group.0.as_mut().unwrap().life = Life::Live;
        let push = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
        let set_call = drain(&mut manager, &mut group, at_ms(0)).set_calls.remove(0);
        manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
        assert_eq!(
            drain(&mut manager, &mut group, at_ms(0)).push_responses[0].1,
            Err(PushError::Busy)
        );
        let window = manager.push_window("g").copied();
        assert!(window.is_some());

        manager.delete_ended(&old_delete, call_result, &group, &mut ZeroRandom, at_ms(1));
        let responses = drain(&mut manager, &mut group, at_ms(1)).other_effects;
        assert!(
            matches!(responses[..], [TopologyEffect::DeleteGroups { operation, .. }] if operation == request)
        );
        assert!(manager.is_busy("g"));
        assert_eq!(manager.push_window("g").copied(), window);
        manager.set_ended(&set_call, Ending::Done, &group, &mut ZeroRandom, at_ms(2));
        assert_eq!(drain(&mut manager, &mut group, at_ms(2)).push_responses, [(push, Ok(()))]);
        assert_eq!((manager.operation_count(), manager.is_busy("g")), (0, false));
    }
}
