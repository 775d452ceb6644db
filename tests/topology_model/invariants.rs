//! The invariants that the model checker verifies.

use crate::coordinator::{CallResult, Coordinator, Group};
use crate::world::{Action, World};
use kafka_coordination::topology::{Life, StoredEpoch};

/// The name of an invariant, and the function that checks it in a state.
pub(crate) type Invariant<C> = (&'static str, fn(&World<C>) -> bool);

/// The invariants that Kafka also promises: once all operations have ended, the plugin holds the
/// description of the group's stored epoch, and no description that the group has no record of.
pub(crate) fn safety<C: Coordinator>() -> [Invariant<C>; 2] {
    [("nothing is lost", nothing_is_lost), ("nothing is leaked", nothing_is_leaked)]
}

/// The invariants that hold in every state, for both the latest and the committed group state.
pub(crate) fn always<C: Coordinator>() -> [Invariant<C>; 6] {
    [
        ("TB-1: the stored epoch is uncertain or matches each pending call", calls_are_covered),
        ("TB-2: the plugin holds the stored epoch", plugin_holds_stored_epoch),
        ("TB-3: the plugin is empty without a stored epoch", plugin_is_empty_without_stored_epoch),
        ("TB-4: the plugin is empty without a streams group", plugin_is_empty_without_group),
        ("no operation is stuck", no_operation_is_stuck),
        ("every idle state recovers", recovers_when_idle),
    ]
}

/// Whether all operations and calls have ended.
fn all_ended<C: Coordinator>(world: &World<C>) -> bool {
    world.is_idle() && world.zombies.is_empty() && world.coordinator.operations() == 0
}

fn nothing_is_lost<C: Coordinator>(world: &World<C>) -> bool {
    let stored = world.latest.streams().map(|group| group.belief.stored);
    match stored {
        Some(StoredEpoch::Held(epoch)) if all_ended(world) => world.held == Some(epoch),
        _ => true,
    }
}

fn nothing_is_leaked<C: Coordinator>(world: &World<C>) -> bool {
    !all_ended(world)
        || world.held.is_none()
        || world.latest.streams().is_some_and(|group| group.belief.stored.wants_delete())
}

fn states<C>(world: &World<C>) -> [Group; 2] {
    [world.latest, world.committed]
}

fn calls_are_covered<C: Coordinator>(world: &World<C>) -> bool {
    states(world).iter().all(|group| {
        let stored = group.streams().map(|it| it.belief.stored);
        world.outstanding().all(|call| match stored {
            Some(StoredEpoch::Uncertain) => true,
            Some(StoredEpoch::Held(epoch)) => call.sets == Some(epoch),
            Some(StoredEpoch::None) => call.sets.is_none(),
            None => false,
        })
    })
}

fn plugin_holds_stored_epoch<C: Coordinator>(world: &World<C>) -> bool {
    states(world).iter().all(|group| match group.streams().map(|it| it.belief.stored) {
        Some(StoredEpoch::Held(epoch)) => {
            world.held == Some(epoch) && world.outstanding().all(|call| call.sets.is_some())
        }
        _ => true,
    })
}

fn plugin_is_empty_without_stored_epoch<C: Coordinator>(world: &World<C>) -> bool {
    states(world).iter().all(|group| match group.streams().map(|it| it.belief.stored) {
        Some(StoredEpoch::None) => {
            world.held.is_none() && world.outstanding().all(|call| call.sets.is_none())
        }
        _ => true,
    })
}

fn plugin_is_empty_without_group<C: Coordinator>(world: &World<C>) -> bool {
    states(world).iter().all(|group| {
        group.streams().is_some() || (world.held.is_none() && world.outstanding().next().is_none())
    })
}

fn no_operation_is_stuck<C: Coordinator>(world: &World<C>) -> bool {
    !world.is_idle() || world.coordinator.operations() == 0
}

/// Whether the system recovers from an idle state: a member's push is stored, and an empty group is
/// cleaned up and expires, after which the plugin holds nothing.
fn recovers_when_idle<C: Coordinator>(world: &World<C>) -> bool {
    if !world.is_idle() || !world.zombies.is_empty() {
        return true;
    }
    let mut world = world.clone();
    world.allow_all();
    run_until_idle(&mut world, Action::Wait);
    if let Some(group) = world.latest.streams()
        && group.life == Life::Live
    {
        run_until_idle(&mut world, Action::Push);
        let Some(group) = world.latest.streams() else { return false };
        let is_stored = group.current.is_some_and(|current| {
            group.belief.stored == StoredEpoch::Held(current) && world.held == Some(current)
        });
        if !is_stored {
            return false;
        }
        run_until_idle(&mut world, Action::Leave);
    }
    if world.latest.is_empty_streams() {
        run_until_idle(&mut world, Action::Cleanup);
        run_until_idle(&mut world, Action::Expire);
        if world.latest != Group::Absent {
            return false;
        }
    }
    world.held.is_none()
}

/// Executes `first` if it is enabled, and then runs without failures until nothing is in progress.
fn run_until_idle<C: Coordinator>(world: &mut World<C>, first: Action) {
    let mut actions = Vec::new();
    world.actions(&mut actions);
    if !actions.contains(&first) {
        return;
    }
    world.apply(first);
    while !world.is_idle() {
        if let Some(&operation) = world.coordinator.scheduled().first() {
            world.apply(Action::RunScheduled(operation));
        } else if !world.pending.is_empty() {
            world.apply(Action::Commit);
        } else {
            world.apply(Action::Land(0));
            world.apply(Action::Report(0, CallResult::Done));
        }
    }
}
