//! Bugs injected into the broker and the plugin around the manager. The model checker must find
//! each. A leak is a topology description that stays in the plugin and is never deleted.

use crate::coordinator::Coordinator;
use crate::manager::{OneGroup, WithoutFencingTokens};
use crate::model::{Action, ActionBudget, Fault};
use crate::search::explore;
use crate::verification::invariants;

/// One push, in a group that may become empty and be recreated.
const BASE_BUDGET: ActionBudget =
    ActionBudget { pushes: 1, joins: 2, leaves: 2, ..ActionBudget::NONE };

fn find_violation(budget: ActionBudget, fault: Fault) -> (Vec<&'static str>, Vec<Action>) {
    find_violation_of::<OneGroup>(budget, fault)
}

fn find_violation_of<C: Coordinator + Send + Sync + 'static>(
    budget: ActionBudget,
    fault: Fault,
) -> (Vec<&'static str>, Vec<Action>) {
    let baseline = explore::<C>(budget, None, &invariants());
    assert_eq!(baseline.violation, None, "without the fault");
    explore::<C>(budget, Some(fault), &invariants()).violation.expect("with the fault")
}

#[test]
fn a_host_that_ignores_may_remove_leaks() {
    let fault = Fault::MayRemoveIgnored;
    let (violated_invariants, path) =
        find_violation(ActionBudget { delete_groups_requests: 1, ..BASE_BUDGET }, fault);
    assert!(
        violated_invariants.contains(&"TB-4: the plugin is empty without a streams group"),
        "{violated_invariants:?}"
    );
    assert!(path.contains(&Action::DeleteGroups), "{path:?}");
}

#[test]
fn a_host_that_does_not_wait_for_the_commit_leaks() {
    let fault = Fault::CommitNotAwaited;
    let (violated_invariants, path) =
        find_violation(ActionBudget { crashes: 1, allows_late_calls: true, ..BASE_BUDGET }, fault);
    assert!(
        violated_invariants
            .contains(&"TB-1: the stored epoch is uncertain or matches each pending call"),
        "{violated_invariants:?}"
    );
    assert!(path.contains(&Action::Push), "{path:?}");
}

#[test]
fn a_late_call_leaks_if_the_plugin_ignores_tokens() {
    let fault = Fault::TokensIgnored;
    let budget = ActionBudget { cleanups: 1, crashes: 1, allows_late_calls: true, ..BASE_BUDGET };
    let (violated_invariants, path) = find_violation(budget, fault);
    assert!(
        violated_invariants.contains(&"TB-3: the plugin is empty without a stored epoch"),
        "{violated_invariants:?}"
    );
    assert!(path.iter().any(|it| matches!(it, Action::Crash(_) | Action::ReloadShard)), "{path:?}");
}

#[test]
fn a_late_call_leaks_if_it_outlives_the_wait_of_the_new_coordinator() {
    let fault = Fault::CallsExceedMaxDuration;
    let budget = ActionBudget { cleanups: 1, crashes: 1, allows_late_calls: true, ..BASE_BUDGET };
    let (violated_invariants, path) = find_violation_of::<WithoutFencingTokens>(budget, fault);
    assert!(
        violated_invariants.contains(&"TB-3: the plugin is empty without a stored epoch"),
        "{violated_invariants:?}"
    );
    assert!(path.contains(&Action::WaitForOldCalls), "{path:?}");
}
