//! The manager keeps the invariants in every interleaving.

use crate::coordinator::Coordinator;
use crate::invariants::{Invariant, always, safety};
use crate::manager::{OneGroup, TwoGroups, Unfenced};
use crate::search::explore;
use crate::world::Budget;

/// A group that is created, emptied and rejoined, with one failure of each kind.
const RECREATION: Budget =
    Budget { joins: 2, leaves: 2, failed_calls: 1, failed_writes: 1, crashes: 1, ..Budget::NONE };

/// Returns all invariants of the manager.
pub(crate) fn invariants<C: Coordinator>() -> Vec<Invariant<C>> {
    safety().into_iter().chain(always()).collect()
}

fn verify(budget: Budget) {
    verify_with::<OneGroup>(budget);
}

fn verify_with<C: Coordinator + Send + Sync + 'static>(budget: Budget) {
    let found = explore::<C>(budget, None, &invariants());
    assert_eq!(found.broken, None, "of {budget:?}");
    assert!(found.states > 1_000, "{} states of {budget:?}", found.states);
}

#[test]
fn two_pushes_and_a_cleanup() {
    verify(Budget { pushes: 2, cleanups: 1, ..RECREATION });
}

#[test]
fn two_pushes_and_delete_groups() {
    verify(Budget { pushes: 2, deletes: 1, ..RECREATION });
}

#[test]
fn two_pushes_and_a_conversion() {
    verify(Budget { pushes: 2, classic_joins: 1, ..RECREATION });
}

#[test]
fn two_pushes_and_a_get_that_finds_nothing() {
    verify(Budget { pushes: 2, cleanups: 1, empty_gets: 1, failed_calls: 0, ..RECREATION });
}

#[test]
fn two_pushes_of_two_epochs_and_two_deletions() {
    verify(Budget { pushes: 2, cleanups: 1, deletes: 1, epoch_bumps: 1, crashes: 0, ..RECREATION });
}

#[test]
fn calls_of_an_old_coordinator_that_land_late() {
    for deletions in [
        Budget { cleanups: 1, ..RECREATION },
        Budget { deletes: 1, ..RECREATION },
        Budget { classic_joins: 1, ..RECREATION },
    ] {
        verify(Budget { pushes: 2, failed_writes: 0, has_zombies: true, ..deletions });
    }
}

#[test]
fn all_kinds_of_operations_together() {
    let all = Budget { pushes: 2, cleanups: 1, deletes: 1, classic_joins: 1, ..RECREATION };
    verify(Budget { failed_writes: 0, failed_calls: 0, has_zombies: true, ..all });
    verify(Budget { crashes: 0, ..all });
}

#[test]
fn two_failovers() {
    verify(Budget {
        pushes: 2,
        cleanups: 1,
        failed_calls: 0,
        failed_writes: 0,
        crashes: 2,
        has_zombies: true,
        ..RECREATION
    });
}

/// A batch of deletes waits for its slowest group, but a group whose delete has ended is unlocked.
#[test]
fn deletions_that_wait_for_another_group() {
    for deletion in [Budget { cleanups: 1, ..RECREATION }, Budget { deletes: 1, ..RECREATION }] {
        let budget = Budget { pushes: 2, failed_calls: 0, failed_writes: 0, ..deletion };
        verify_with::<TwoGroups>(budget);
    }
}

/// A plugin that does not fence is safe from late calls if every new coordinator waits for the
/// maximum lifetime of a call.
#[test]
fn calls_of_an_old_coordinator_that_are_not_fenced() {
    for deletions in [
        Budget { cleanups: 1, ..RECREATION },
        Budget { deletes: 1, ..RECREATION },
        Budget { classic_joins: 1, ..RECREATION },
    ] {
        let budget = Budget { pushes: 2, failed_writes: 0, has_zombies: true, ..deletions };
        verify_with::<Unfenced>(budget);
    }
}

#[test]
fn two_failovers_with_a_plugin_that_does_not_fence() {
    verify_with::<Unfenced>(Budget {
        pushes: 2,
        cleanups: 1,
        failed_calls: 0,
        failed_writes: 0,
        crashes: 2,
        has_zombies: true,
        ..RECREATION
    });
}
