//! The invariants that the model checker verifies. The plugin stores a streams group's topology
//! description (KIP-1331), which a member pushes. A call to the plugin sets the description of the
//! topology epoch `set_epoch`, or deletes the description if that is `None`.

use crate::coordinator::{CallResult, Coordinator, Group};
use crate::model::{Action, ModelState};
use kafka_coordination::topology::{Life, StoredEpoch};

/// The name of an invariant, and the function that checks it in a state.
pub(crate) type Invariant<C> = (&'static str, fn(&ModelState<C>) -> bool);

/// The invariants that Kafka also promises: once all operations have ended, the plugin holds the
/// description of the group's stored epoch, and no description that the group has no record of.
pub(crate) fn safety_invariants<C: Coordinator>() -> [Invariant<C>; 2] {
    [("nothing is lost", no_description_is_lost), ("nothing is leaked", no_description_is_leaked)]
}

/// The invariants that hold in every state, for both the latest and the committed group state.
pub(crate) fn per_state_invariants<C: Coordinator>() -> [Invariant<C>; 6] {
    [
        (
            "TB-1: the stored epoch is uncertain or matches each pending call",
            stored_epoch_matches_pending_calls,
        ),
        ("TB-2: the plugin holds the stored epoch", plugin_holds_stored_epoch),
        ("TB-3: the plugin is empty without a stored epoch", plugin_is_empty_without_stored_epoch),
        ("TB-4: the plugin is empty without a streams group", plugin_is_empty_without_group),
        ("no operation is stuck", no_operation_is_stuck),
        ("every idle state recovers", recovers_when_idle),
    ]
}

/// Whether all operations and calls have ended.
fn all_completed<C: Coordinator>(state: &ModelState<C>) -> bool {
    state.is_idle() && state.zombie_calls.is_empty() && state.coordinator.operation_count() == 0
}

fn no_description_is_lost<C: Coordinator>(state: &ModelState<C>) -> bool {
    let stored = state.latest.streams().map(|group| group.belief.stored);
    match stored {
        Some(StoredEpoch::Held(epoch)) if all_completed(state) => state.plugin_epoch == Some(epoch),
        _ => true,
    }
}

fn no_description_is_leaked<C: Coordinator>(state: &ModelState<C>) -> bool {
    !all_completed(state)
        || state.plugin_epoch.is_none()
        || state.latest.streams().is_some_and(|group| group.belief.stored.wants_delete())
}

fn group_states<C>(state: &ModelState<C>) -> [Group; 2] {
    [state.latest, state.committed]
}

fn stored_epoch_matches_pending_calls<C: Coordinator>(state: &ModelState<C>) -> bool {
    group_states(state).iter().all(|group| {
        let stored = group.streams().map(|it| it.belief.stored);
        state.outstanding_calls().all(|call| match stored {
            Some(StoredEpoch::Uncertain) => true,
            Some(StoredEpoch::Held(epoch)) => call.set_epoch == Some(epoch),
            Some(StoredEpoch::None) => call.set_epoch.is_none(),
            None => false,
        })
    })
}

fn plugin_holds_stored_epoch<C: Coordinator>(state: &ModelState<C>) -> bool {
    group_states(state).iter().all(|group| match group.streams().map(|it| it.belief.stored) {
        Some(StoredEpoch::Held(epoch)) => {
            state.plugin_epoch == Some(epoch)
                && state.outstanding_calls().all(|call| call.set_epoch.is_some())
        }
        _ => true,
    })
}

fn plugin_is_empty_without_stored_epoch<C: Coordinator>(state: &ModelState<C>) -> bool {
    group_states(state).iter().all(|group| match group.streams().map(|it| it.belief.stored) {
        Some(StoredEpoch::None) => {
            state.plugin_epoch.is_none()
                && state.outstanding_calls().all(|call| call.set_epoch.is_none())
        }
        _ => true,
    })
}

fn plugin_is_empty_without_group<C: Coordinator>(state: &ModelState<C>) -> bool {
    group_states(state).iter().all(|group| {
        group.streams().is_some()
            || (state.plugin_epoch.is_none() && state.outstanding_calls().next().is_none())
    })
}

fn no_operation_is_stuck<C: Coordinator>(state: &ModelState<C>) -> bool {
    !state.is_idle() || state.coordinator.operation_count() == 0
}

/// Whether the system recovers from an idle state: a member's push is stored, and an empty group is
/// cleaned up and expires, after which the plugin holds nothing.
fn recovers_when_idle<C: Coordinator>(state: &ModelState<C>) -> bool {
    if !state.is_idle() || !state.zombie_calls.is_empty() {
        return true;
    }
    let mut state = state.clone();
    state.refill_budget();
    run_until_idle(&mut state, Action::WaitForOldCalls);
    if let Some(group) = state.latest.streams()
        && group.life == Life::Live
    {
        run_until_idle(&mut state, Action::Push);
        let Some(group) = state.latest.streams() else { return false };
        let is_stored = group.current.is_some_and(|current| {
            group.belief.stored == StoredEpoch::Held(current) && state.plugin_epoch == Some(current)
        });
        if !is_stored {
            return false;
        }
        run_until_idle(&mut state, Action::Leave);
    }
    if state.latest.is_empty_streams() {
        run_until_idle(&mut state, Action::Cleanup);
        run_until_idle(&mut state, Action::Expire);
        if state.latest != Group::Absent {
            return false;
        }
    }
    state.plugin_epoch.is_none()
}

/// Executes `first` if it is enabled, and then runs without failures until nothing is in progress.
fn run_until_idle<C: Coordinator>(state: &mut ModelState<C>, first: Action) {
    let mut actions = Vec::new();
    state.actions(&mut actions);
    if !actions.contains(&first) {
        return;
    }
    state.apply(first);
    while !state.is_idle() {
        if let Some(&operation) = state.coordinator.scheduled().first() {
            state.apply(Action::RunScheduled(operation));
        } else if !state.uncommitted_batches.is_empty() {
            state.apply(Action::Commit);
        } else {
            state.apply(Action::ApplyCall(0));
            state.apply(Action::ReportResult(0, CallResult::Done));
        }
    }
}
