//! Model checking of `TopologyManager`: it keeps the invariants in every interleaving.
//!
//! A push is a `StreamsGroupTopologyDescriptionUpdate` request. A cleanup is the periodic deletion
//! of the topology descriptions of empty groups.

use crate::coordinator::Coordinator;
use crate::invariants::{Invariant, per_state_invariants, safety_invariants};
use crate::manager::{OneGroup, TwoGroups, WithoutFencingTokens};
use crate::model::ActionBudget;
use crate::search::explore;

/// A group that is created, emptied and rejoined, with one failure of each kind.
const BASE_BUDGET: ActionBudget = ActionBudget {
    joins: 2,
    leaves: 2,
    failed_calls: 1,
    failed_writes: 1,
    crashes: 1,
    ..ActionBudget::NONE
};

/// Returns all invariants of the manager.
pub(crate) fn invariants<C: Coordinator>() -> Vec<Invariant<C>> {
    safety_invariants().into_iter().chain(per_state_invariants()).collect()
}

fn verify(budget: ActionBudget) {
    verify_with::<OneGroup>(budget);
}

fn verify_with<C: Coordinator + Send + Sync + 'static>(budget: ActionBudget) {
    let found = explore::<C>(budget, None, &invariants());
    assert_eq!(found.violation, None, "of {budget:?}");
    assert!(found.states > 1_000, "{} states of {budget:?}", found.states);
}

#[test]
fn two_pushes_and_a_cleanup() {
    verify(ActionBudget { pushes: 2, cleanups: 1, ..BASE_BUDGET });
}

#[test]
fn two_pushes_and_delete_groups() {
    verify(ActionBudget { pushes: 2, delete_groups_requests: 1, ..BASE_BUDGET });
}

#[test]
fn two_pushes_and_a_conversion_to_a_classic_group() {
    verify(ActionBudget { pushes: 2, classic_joins: 1, ..BASE_BUDGET });
}

#[test]
fn two_pushes_and_a_plugin_get_that_finds_no_description() {
    verify(ActionBudget { pushes: 2, cleanups: 1, empty_gets: 1, failed_calls: 0, ..BASE_BUDGET });
}

#[test]
fn two_pushes_of_two_epochs_and_two_deletions() {
    verify(ActionBudget {
        pushes: 2,
        cleanups: 1,
        delete_groups_requests: 1,
        epoch_bumps: 1,
        crashes: 0,
        ..BASE_BUDGET
    });
}

#[test]
fn calls_of_an_old_coordinator_that_take_effect_late() {
    for deletions in [
        ActionBudget { cleanups: 1, ..BASE_BUDGET },
        ActionBudget { delete_groups_requests: 1, ..BASE_BUDGET },
        ActionBudget { classic_joins: 1, ..BASE_BUDGET },
    ] {
        verify(ActionBudget { pushes: 2, failed_writes: 0, allows_late_calls: true, ..deletions });
    }
}

#[test]
fn all_kinds_of_operations_together() {
    let all = ActionBudget {
        pushes: 2,
        cleanups: 1,
        delete_groups_requests: 1,
        classic_joins: 1,
        ..BASE_BUDGET
    };
    verify(ActionBudget { failed_writes: 0, failed_calls: 0, allows_late_calls: true, ..all });
    verify(ActionBudget { crashes: 0, ..all });
}

#[test]
fn two_failovers() {
    verify(ActionBudget {
        pushes: 2,
        cleanups: 1,
        failed_calls: 0,
        failed_writes: 0,
        crashes: 2,
        allows_late_calls: true,
        ..BASE_BUDGET
    });
}

/// A batch of deletes waits for its slowest group, but a group whose delete call has completed is
/// unlocked.
#[test]
fn deletions_that_wait_for_another_group() {
    for deletion in [
        ActionBudget { cleanups: 1, ..BASE_BUDGET },
        ActionBudget { delete_groups_requests: 1, ..BASE_BUDGET },
    ] {
        let budget = ActionBudget { pushes: 2, failed_calls: 0, failed_writes: 0, ..deletion };
        verify_with::<TwoGroups>(budget);
    }
}

/// A plugin without fencing tokens is safe from late calls if every new coordinator waits for the
/// maximum time in which a call can take effect (`lifetime_ms`).
#[test]
fn calls_of_an_old_coordinator_that_are_not_fenced() {
    for deletions in [
        ActionBudget { cleanups: 1, ..BASE_BUDGET },
        ActionBudget { delete_groups_requests: 1, ..BASE_BUDGET },
        ActionBudget { classic_joins: 1, ..BASE_BUDGET },
    ] {
        let budget =
            ActionBudget { pushes: 2, failed_writes: 0, allows_late_calls: true, ..deletions };
        verify_with::<WithoutFencingTokens>(budget);
    }
}

#[test]
fn two_failovers_with_a_plugin_without_fencing_tokens() {
    verify_with::<WithoutFencingTokens>(ActionBudget {
        pushes: 2,
        cleanups: 1,
        failed_calls: 0,
        failed_writes: 0,
        crashes: 2,
        allows_late_calls: true,
        ..BASE_BUDGET
    });
}
