//! Bugs injected into the broker and the plugin around the manager. The model checker must find
//! each.

use crate::coordinator::Coordinator;
use crate::manager::{OneGroup, Unfenced};
use crate::proof::invariants;
use crate::search::explore;
use crate::world::{Action, Budget, Fault};

/// One push, in a group that may become empty and be recreated.
const RECREATION: Budget = Budget { pushes: 1, joins: 2, leaves: 2, ..Budget::NONE };

fn find_violation(budget: Budget, fault: Fault) -> (Vec<&'static str>, Vec<Action>) {
    find_violation_of::<OneGroup>(budget, fault)
}

fn find_violation_of<C: Coordinator + Send + Sync + 'static>(
    budget: Budget,
    fault: Fault,
) -> (Vec<&'static str>, Vec<Action>) {
    let baseline = explore::<C>(budget, None, &invariants());
    assert_eq!(baseline.broken, None, "without the fault");
    explore::<C>(budget, Some(fault), &invariants()).broken.expect("with the fault")
}

#[test]
fn a_host_that_ignores_may_remove_leaks() {
    let fault = Fault::MayRemoveIgnored;
    let (broken, path) = find_violation(Budget { deletes: 1, ..RECREATION }, fault);
    assert!(broken.contains(&"TB-4: the plugin is empty without a streams group"), "{broken:?}");
    assert!(path.contains(&Action::DeleteGroups), "{path:?}");
}

#[test]
fn a_host_that_does_not_wait_for_the_commit_leaks() {
    let fault = Fault::CommitNotAwaited;
    let (broken, path) =
        find_violation(Budget { crashes: 1, has_zombies: true, ..RECREATION }, fault);
    assert!(
        broken.contains(&"TB-1: the stored epoch is uncertain or matches each pending call"),
        "{broken:?}"
    );
    assert!(path.contains(&Action::Push), "{path:?}");
}

#[test]
fn a_late_call_leaks_if_the_plugin_ignores_tokens() {
    let fault = Fault::TokensIgnored;
    let budget = Budget { cleanups: 1, crashes: 1, has_zombies: true, ..RECREATION };
    let (broken, path) = find_violation(budget, fault);
    assert!(broken.contains(&"TB-3: the plugin is empty without a stored epoch"), "{broken:?}");
    assert!(path.iter().any(|it| matches!(it, Action::Crash(_) | Action::ReloadShard)), "{path:?}");
}

#[test]
fn a_late_call_leaks_if_it_outlives_the_wait_of_the_new_coordinator() {
    let fault = Fault::CallsLiveLonger;
    let budget = Budget { cleanups: 1, crashes: 1, has_zombies: true, ..RECREATION };
    let (broken, path) = find_violation_of::<Unfenced>(budget, fault);
    assert!(broken.contains(&"TB-3: the plugin is empty without a stored epoch"), "{broken:?}");
    assert!(path.contains(&Action::Wait), "{path:?}");
}
