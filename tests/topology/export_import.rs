//! Export and import of a manager's state.

use crate::fixtures::{
    PUSH_REQUEST, SingleGroup, UniformGroups, ZeroRandom, at_ms, drain, heartbeat, manager,
};
use kafka_coordination::Monotonic;
#[cfg(feature = "serde")]
use kafka_coordination::topology::Operation;
use kafka_coordination::topology::{
    BackoffWindow, CallState, Ending, Fencing, Heartbeat, Life, OperationId, PushRequest, Token,
    TopologyEffect, TopologyManager, TopologyState, TopologyStateError,
};

/// Returns a manager that waits for the plugin, in a push of `a` and in a cleanup of `b` and `c`.
fn state() -> (TopologyManager, TopologyState) {
    // The stored sample has this timeout for all calls.
    let (mut manager, now) = (manager(Fencing::Tokens, Some(600_000)), at_ms(0));
    let [live, empty] =
        [Life::Live, Life::Empty].map(|life| UniformGroups(SingleGroup::new(-2, life).0.unwrap()));
    _ = manager.heartbeat(&Heartbeat { group_id: "a", ..heartbeat() }, &live, &mut ZeroRandom, now);
    manager.push(&PushRequest { group_id: "a", ..PUSH_REQUEST }, &live, &mut ZeroRandom, now);
    for group_id in ["b", "c"] {
        manager.observe(group_id, Some(&empty.0));
    }
    manager.start_cleanup(&empty, now);
    while let Some(effect) = manager.poll_effect() {
        if let TopologyEffect::AwaitCommit { operation } = effect {
            manager.written(operation, Ok(()), &empty, &mut ZeroRandom, now);
        }
    }
    let state = manager.export().unwrap();
    (manager, state)
}

/// Returns a manager whose deletion has deleted the description of `g`, and waits for `slow`.
fn with_unlocked_group() -> TopologyManager {
    let (mut manager, now) = (manager(Fencing::Tokens, None), at_ms(0));
    let groups = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let deletion = manager.delete_groups(["g", "slow"], &groups, now);
    while let Some(effect) = manager.poll_effect() {
        match effect {
            TopologyEffect::Delete(call) if &**call.group_id() == "slow" => {}
            TopologyEffect::Delete(call) => {
                manager.delete_ended(&call, Ending::Done, &groups, &mut ZeroRandom, now);
            }
            _ => manager.written(deletion, Ok(()), &groups, &mut ZeroRandom, now),
        }
    }
    manager
}

fn import_error(change: impl FnOnce(&mut TopologyState)) -> TopologyStateError {
    let (manager, mut state) = state();
    change(&mut state);
    TopologyManager::import(manager.config().clone(), &state).unwrap_err()
}

#[test]
fn a_state_with_every_field_in_use_round_trips() {
    let (manager, state) = state();
    assert_eq!((state.operations.len(), state.calls.len(), state.push_windows.len()), (2, 3, 1));
    let imported = TopologyManager::import(manager.config().clone(), &state).unwrap();
    assert_eq!(imported.export(), Some(state));
}

/// Otherwise the deletion's last record would mark the new description as absent.
#[test]
fn a_push_after_an_import_supersedes_a_deletion_that_waits_for_another_group() {
    let (original, now) = (with_unlocked_group(), at_ms(0));
    assert_eq!((original.is_busy("g"), original.is_busy("slow")), (false, true));
    let imported = TopologyManager::import(original.config().clone(), &original.export().unwrap());
    let [original, imported] = [original, imported.unwrap()].map(|mut manager| {
        let mut group = SingleGroup::new(-2, Life::Live);
        manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, now);
        assert_eq!(drain(&mut manager, &mut group, now).set_calls.len(), 1);
        manager.export().unwrap()
    });
    assert_eq!(imported, original);
}

/// Both operations would write a last record for the group.
#[test]
fn a_push_beside_a_deletion_that_it_has_not_superseded_is_not_imported() {
    let mut manager = with_unlocked_group();
    let deletion = manager.export().unwrap().operations.remove(0);
    let mut group = SingleGroup::new(-2, Life::Live);
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    drain(&mut manager, &mut group, at_ms(0));
    let mut state = manager.export().unwrap();
    state.operations[0] = deletion;
    let error = TopologyManager::import(manager.config().clone(), &state).unwrap_err();
    assert_eq!(error, TopologyStateError::TwoOperations("g".into()));
}

#[test]
fn a_state_is_not_exported_while_effects_are_unpolled() {
    let mut manager = manager(Fencing::Tokens, None);
    manager.delete_groups(["g"], &SingleGroup(None), at_ms(0));
    assert_eq!(manager.export(), None);
}

#[test]
fn each_invalid_state_fails_the_import_with_its_error() {
    type Error = TopologyStateError;
    let window = BackoffWindow { epoch: 3, attempts: -1, ends: Monotonic::from_millis(0) };
    let unsorted = |list| Error::Order { list };
    let not_loaded = |list| Error::NotLoaded { list };
    let invalid_counter = |list| Error::Numbers { list };

    let attempts = import_error(|it| it.conversion_windows = vec![("a".into(), window)]);
    assert_eq!(attempts, Error::Attempts { group_id: "a".into(), attempts: -1 });
    assert_eq!(
        import_error(|it| it.push_windows.push(it.push_windows[0].clone())),
        unsorted("push windows")
    );
    assert_eq!(import_error(|it| it.uncleaned.reverse()), unsorted("uncleaned groups"));
    assert_eq!(import_error(|it| it.operations.reverse()), unsorted("operations"));
    assert_eq!(import_error(|it| it.calls.reverse()), unsorted("calls"));
    assert_eq!(import_error(|it| it.shard = None), not_loaded("push windows"));
    let unload = |it: &mut TopologyState| {
        (it.shard, it.push_windows, it.uncleaned) = (None, Vec::new(), Vec::new());
    };
    assert_eq!(import_error(unload), not_loaded("operations"));
    let without_cycle = import_error(|it| {
        unload(it);
        it.cycle = None;
    });
    assert_eq!(without_cycle, not_loaded("operations"));
    assert_eq!(import_error(|it| it.next_operation = 1), invalid_counter("operations"));
    assert_eq!(import_error(|it| it.next_token = Token::new(0, 2)), invalid_counter("calls"));
    let above_limit = u64::MAX / 2 + 1;
    assert_eq!(import_error(|it| it.next_operation = above_limit), invalid_counter("operations"));
    assert_eq!(
        import_error(|it| it.next_token = Token::new(0, above_limit)),
        invalid_counter("calls")
    );
    assert_eq!(
        import_error(|it| (it.calls, it.next_token) = (Vec::new(), Token::new(-1, 0))),
        invalid_counter("calls")
    );
    let duplicate = import_error(|it| {
        let operation = it.operations[0].1.clone();
        it.operations[1].1 = operation;
    });
    assert_eq!(duplicate, Error::TwoOperations("a".into()));
    let (_, state) = state();
    let [push, cycle] = [state.operations[0].0, state.operations[1].0];
    assert_eq!(import_error(|it| it.cycle = None), Error::Cycle(cycle));
    assert_eq!(import_error(|it| it.cycle = Some(push)), Error::Cycle(push));
    let unknown = OperationId::from_number(7);
    let unknown_cycle = import_error(|it| {
        it.operations.pop();
        it.cycle = Some(unknown);
    });
    assert_eq!(unknown_cycle, Error::Cycle(unknown));
    assert_eq!(import_error(|it| it.calls.truncate(2)), Error::Calls(cycle));
    assert_eq!(import_error(|it| it.calls[2].index = 0), Error::Calls(cycle));
    let wrong_call_index = import_error(|it| {
        it.next_operation = 9;
        let call = CallState { operation: push, index: 1, ..it.calls[0] };
        it.calls[0] = call;
    });
    assert_eq!(wrong_call_index, Error::Calls(push));
}

#[test]
fn the_highest_importable_counters_can_still_grow() {
    let (original, mut state) = state();
    state.next_operation = u64::MAX / 2;
    state.next_token = Token::new(i32::MAX, u64::MAX / 2);
    state.counters.cleanup_cycles = u64::MAX;
    state.counters.deletes = u64::MAX;
    for (_, window) in &mut state.push_windows {
        (window.attempts, window.ends) = (i32::MAX, Monotonic::from_millis(i64::MIN));
    }
    let mut manager = TopologyManager::import(original.config().clone(), &state).unwrap();
    manager.unloaded();
    manager.loaded(i32::MAX, at_ms(0)).unwrap();
    let mut group = SingleGroup::new(2, Life::Empty);
    manager.delete_groups(["g"], &group, at_ms(0));
    let call = drain(&mut manager, &mut group, at_ms(0)).delete_calls.remove(0);
    manager.delete_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(0));
    drain(&mut manager, &mut group, at_ms(0));
    assert!(manager.may_remove("g", group.0.as_ref()), "deleted with the next id and token");
    manager.start_cleanup(&group, at_ms(0));
    let counters = manager.stats().counters;
    assert_eq!((counters.deletes, counters.cleanup_cycles), (u64::MAX, u64::MAX));
    let after = manager.export().unwrap();
    assert_eq!(after.next_token, Token::new(i32::MAX, u64::MAX / 2 + 1));
    assert_eq!(after.next_operation, u64::MAX / 2 + 1);
}

#[cfg(feature = "serde")]
#[test]
fn the_serde_format_of_a_state_is_stable() {
    let (_, state) = state();
    crate::serde_check::assert_serde_format(&state, include_str!("exported.json"));
}

/// An `Operation` has no public constructor, so the test starts from JSON that has every step.
#[cfg(feature = "serde")]
#[test]
fn the_serde_format_of_each_operation_step_is_stable() {
    let string = include_str!("operations.json");
    let operations: Vec<Operation> = serde_json::from_str(string).unwrap();
    crate::serde_check::assert_serde_format(&operations, string);
}

#[cfg(feature = "serde")]
#[test]
fn an_inconsistent_stored_operation_is_not_imported() {
    let (manager, state) = state();
    let operations: Vec<Operation> = serde_json::from_str(
        r#"[
            {"kind": {"Push": {"group_id": "a", "epoch": 3, "step": {"Marking": {"group_id": "b"}}}}, "is_lost": false},
            {"kind": {"Deletion": {"trigger": "Answered", "step": {"Calling": {"groups": [], "awaited": 0}}}},
             "is_lost": false},
            {"kind": {"Deletion": {"trigger": "Answered", "step": {"Calling": {"groups": [], "awaited": 1}}}},
             "is_lost": false}
        ]"#,
    )
    .unwrap();
    for operation in operations {
        let id = state.operations[0].0;
        let state = TopologyState {
            operations: vec![(id, operation)],
            calls: Vec::new(),
            cycle: None,
            ..state.clone()
        };
        let error = TopologyManager::import(manager.config().clone(), &state).unwrap_err();
        assert_eq!(error, TopologyStateError::Operation(id));
    }
    let negative_epoch = r#"{"kind": {"Push": {"group_id": "a", "epoch": -1, "step": "Calling"}}, "is_lost": false}"#;
    assert!(serde_json::from_str::<Operation>(negative_epoch).is_err());
}

/// Nothing would end the operation: an unloaded shard reports no write.
#[cfg(feature = "serde")]
#[test]
fn an_unloaded_operation_that_waits_for_no_call_is_not_imported() {
    let (manager, mut state) = state();
    let unloaded = r#"{"kind": {"Doubt": "a"}, "is_lost": true}"#;
    state.operations[0].1 = serde_json::from_str(unloaded).unwrap();
    state.calls.remove(0);
    let error = TopologyManager::import(manager.config().clone(), &state).unwrap_err();
    assert_eq!(error, TopologyStateError::Calls(state.operations[0].0));
}
