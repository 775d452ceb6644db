//! Export and import of a manager's state.

use crate::driver::broker_with_groups;
use crate::fixtures::{
    PUSH_REQUEST, SingleGroup, UniformGroups, ZeroRandom, at_ms, drain, manager,
};
use crate::streams_broker::{Behaviour, Group};
use kafka_coordination::Monotonic;
#[cfg(feature = "serde")]
use kafka_coordination::topology::Operation;
use kafka_coordination::topology::{
    BackoffWindow, Belief, CallState, Ending, Fencing, Life, Token, TopologyEffect, TopologyEpoch,
    TopologyManager, TopologyState, TopologyStateError,
};

fn group(stored_epoch: i32, members: &[&str]) -> Group {
    let mut group = Group { current: TopologyEpoch::new(3), ..Group::new("streams") };
    group.description_epochs = Belief::from_record(stored_epoch, -1).unwrap();
    group.members = members.iter().map(|it| (*it).to_owned()).collect();
    group
}

fn state() -> (TopologyManager, TopologyState) {
    let mut broker =
        broker_with_groups(&[("a", group(2, &["m"])), ("b", group(2, &[])), ("c", group(2, &[]))]);
    broker.heartbeat(0, "a", "n", 0, 1, None);
    broker.push(1, "a", "m", 3);
    broker.cleanup(2);
    let state = broker.manager.export().unwrap();
    (broker.manager, state)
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
    let (mut original, now) = (manager(Fencing::Tokens, None), at_ms(0));
    let groups = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let deletion = original.delete_groups(["g", "slow"], &groups, now);
    while let Some(effect) = original.poll_effect() {
        match effect {
            TopologyEffect::Delete(call) if &**call.group_id() == "slow" => {}
            TopologyEffect::Delete(call) => {
                original.delete_ended(&call, Ending::Done, &groups, &mut ZeroRandom, now);
            }
            _ => original.written(deletion, Ok(()), &groups, &mut ZeroRandom, now),
        }
    }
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

#[test]
fn a_state_is_not_exported_while_effects_are_unpolled() {
    let mut broker = broker_with_groups(&[]);
    broker.manager.delete_groups(["g"], &broker.log.groups(), Monotonic::from_millis(0));
    assert_eq!(broker.manager.export(), None);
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
    assert_eq!(import_error(|it| it.next_operation = 1), invalid_counter("operations"));
    assert_eq!(import_error(|it| it.next_token = Token::new(0, 1)), invalid_counter("calls"));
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
    let (_, mut state) = state();
    state.next_operation = u64::MAX / 2;
    state.next_token = Token::new(i32::MAX, u64::MAX / 2);
    state.counters.cleanup_cycles = u64::MAX;
    state.counters.deletes = u64::MAX;
    for (_, window) in &mut state.push_windows {
        (window.attempts, window.ends) = (i32::MAX, Monotonic::from_millis(i64::MIN));
    }
    let mut broker = broker_with_groups(&[("a", group(3, &["m"])), ("d", group(2, &[]))]);
    broker.manager = TopologyManager::import(broker.manager.config().clone(), &state).unwrap();
    broker.manager.unloaded();
    broker.manager.loaded(i32::MAX, Monotonic::from_millis(0)).unwrap();
    broker.plugin.on_delete = Behaviour::Success;
    broker.delete_groups(0, ["a", "d"].map(str::to_owned).into());
    assert_eq!(broker.log.latest.streams("d"), None, "deleted with the next id and token");
    broker.cleanup(1);
    let counters = broker.manager.stats().counters;
    assert_eq!((counters.deletes, counters.cleanup_cycles), (u64::MAX, u64::MAX));
    let after = broker.manager.export().unwrap();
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
