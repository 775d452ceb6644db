//! The races of Kafka's rules: concurrent operations lose or leak the plugin's description.

use crate::coordinator::{CallResult, Group};
use crate::invariants::safety;
use crate::kafka::Kafka;
use crate::search::explore;
use crate::world::Action::{
    self, ClassicJoin, Cleanup, Commit, DeleteGroups, Expire, Join, Land, Leave, Push, Report,
    RunScheduled,
};
use crate::world::{Budget, Fault, World};
use kafka_coordination::topology::{StoredEpoch, TopologyEpoch};

const DONE: CallResult = CallResult::Done;

/// Kafka's plugins have no fencing tokens.
const NO_FENCING: Option<Fault> = Some(Fault::TokensIgnored);

/// An inconsistency that remains when no call is outstanding.
#[derive(Debug, PartialEq, Eq)]
enum Violation {
    /// The plugin holds a description of a streams group that no longer exists.
    HardLeak,
    /// The plugin holds a description of a group whose record has no stored epoch.
    SoftLeak,
    /// The group's record has a stored epoch that the plugin does not hold.
    Loss,
}

fn violation(world: &World<Kafka>) -> Option<Violation> {
    assert_eq!(world.outstanding().count(), 0, "a call may still take effect");
    let stored = world.latest.streams().map(|group| group.belief.stored);
    match (stored, world.held) {
        (None, Some(_)) => Some(Violation::HardLeak),
        (Some(StoredEpoch::None), Some(_)) => Some(Violation::SoftLeak),
        (Some(StoredEpoch::Held(epoch)), held) if held != Some(epoch) => Some(Violation::Loss),
        _ => None,
    }
}

/// Executes these steps, and returns the violation, if any.
fn run_steps(world: &mut World<Kafka>, steps: &[Action]) -> Option<Violation> {
    apply_steps(world, steps);
    violation(world)
}

/// Executes these steps, each of which must be enabled.
fn apply_steps(world: &mut World<Kafka>, steps: &[Action]) {
    for step in steps {
        let mut possible = Vec::new();
        world.actions(&mut possible);
        assert!(possible.contains(step), "{step:?} is not possible, but {possible:?}");
        world.apply(*step);
    }
}

/// Returns a state in which operation 0 is the push of a live group, and its set is in progress.
fn pushing() -> World<Kafka> {
    let budget = Budget {
        pushes: 3,
        cleanups: 1,
        deletes: 1,
        classic_joins: 1,
        joins: 2,
        leaves: 2,
        failed_calls: 1,
        ..Budget::NONE
    };
    let mut world = World::new(budget, NO_FENCING);
    apply_steps(&mut world, &[Join, Commit, Push, RunScheduled(0), Commit]);
    world
}

/// Like `pushing`, but the push has completed.
fn pushed() -> World<Kafka> {
    let mut world = pushing();
    assert_eq!(run_steps(&mut world, &[Land(0), Report(0, DONE), RunScheduled(0), Commit]), None);
    assert_eq!(world.held, TopologyEpoch::new(1));
    world
}

#[test]
fn w1_a_set_that_took_effect_reports_a_transient_failure_after_a_delete() {
    let mut world = pushing();
    let steps =
        [Leave, Commit, Cleanup, RunScheduled(1), Land(1), Land(0), Report(0, CallResult::Failed)];
    apply_steps(&mut world, &steps);
    let finalized = run_steps(&mut world, &[Report(0, DONE), RunScheduled(1), Commit]);
    assert_eq!(finalized, Some(Violation::SoftLeak));
    assert_eq!(run_steps(&mut world, &[Expire, Commit]), Some(Violation::HardLeak));
}

#[test]
fn w2_a_set_lands_after_the_group_expired() {
    let mut world = pushing();
    apply_steps(
        &mut world,
        &[
            Leave,
            Commit,
            Cleanup,
            RunScheduled(1),
            Land(1),
            Report(1, DONE),
            RunScheduled(1),
            Commit,
        ],
    );
    apply_steps(&mut world, &[Expire, Commit]);
    assert_eq!(
        run_steps(&mut world, &[Land(0), Report(0, DONE), RunScheduled(0)]),
        Some(Violation::HardLeak)
    );
}

#[test]
fn w3_a_push_is_stored_between_the_check_of_delete_groups_and_its_tombstone() {
    let mut world = World::new(
        Budget { pushes: 1, deletes: 1, joins: 1, leaves: 1, ..Budget::NONE },
        NO_FENCING,
    );
    apply_steps(&mut world, &[Join, Commit, DeleteGroups, Push, RunScheduled(1), Commit]);
    let stored = run_steps(&mut world, &[Land(0), Report(0, DONE), RunScheduled(1), Commit]);
    assert_eq!(stored, None);
    assert_eq!(
        run_steps(&mut world, &[Leave, Commit, RunScheduled(0), Commit]),
        Some(Violation::HardLeak)
    );
}

#[test]
fn w4_the_member_leaves_after_delete_groups_skipped_the_barrier() {
    let mut world = pushed();
    assert_eq!(run_steps(&mut world, &[DeleteGroups, RunScheduled(1)]), None);
    assert_eq!(
        run_steps(&mut world, &[Leave, Commit, RunScheduled(1), Commit]),
        Some(Violation::HardLeak)
    );
}

#[test]
fn w5_delete_groups_ignores_that_a_push_was_stored_meanwhile() {
    let mut world = pushing();
    apply_steps(&mut world, &[Leave, Commit, DeleteGroups, RunScheduled(1), Land(1)]);
    assert_eq!(run_steps(&mut world, &[Land(0), Report(0, DONE), RunScheduled(0), Commit]), None);
    assert_eq!(
        run_steps(&mut world, &[Report(0, DONE), RunScheduled(1), Commit]),
        None,
        "uncertain again"
    );
    assert_eq!(run_steps(&mut world, &[RunScheduled(1), Commit]), Some(Violation::HardLeak));
}

#[test]
fn w6_a_conversion_ignores_that_a_push_was_stored_meanwhile() {
    let mut world = pushing();
    apply_steps(&mut world, &[Leave, Commit, ClassicJoin, RunScheduled(1), Land(1)]);
    assert_eq!(run_steps(&mut world, &[Land(0), Report(0, DONE), RunScheduled(0), Commit]), None);
    let converted = run_steps(&mut world, &[Report(0, DONE), RunScheduled(1), Commit]);
    assert_eq!((converted, world.latest), (Some(Violation::HardLeak), Group::Classic));
}

#[test]
fn w7_the_second_of_two_pushes_clears_the_uncertain_epoch_that_a_delete_left() {
    let mut world = pushing();
    apply_steps(
        &mut world,
        &[Push, RunScheduled(1), Land(0), Land(1), Leave, Commit, Cleanup, RunScheduled(2)],
    );
    apply_steps(
        &mut world,
        &[
            Report(0, DONE),
            RunScheduled(0),
            Commit,
            Land(1),
            Report(1, DONE),
            RunScheduled(2),
            Commit,
        ],
    );
    assert_eq!(violation(&world), None, "the finalize noticed the first push");
    assert_eq!(
        run_steps(&mut world, &[Report(0, DONE), RunScheduled(1), Commit]),
        Some(Violation::Loss)
    );
}

#[test]
fn w8_a_delete_that_took_effect_reports_a_failure() {
    let mut world = pushing();
    apply_steps(&mut world, &[Land(0), Leave, Commit, Cleanup, RunScheduled(1)]);
    apply_steps(&mut world, &[Report(0, DONE), RunScheduled(0), Commit]);
    assert_eq!(
        run_steps(&mut world, &[Land(0), Report(0, CallResult::Failed)]),
        Some(Violation::Loss)
    );
}

/// Even without failures, Kafka's rules violate both safety invariants, which the manager keeps.
#[test]
fn the_search_finds_leaks_and_losses() {
    let life = Budget { joins: 1, leaves: 1, ..Budget::NONE };
    let [lost, leaked] = safety::<Kafka>();
    for budget in [
        Budget { pushes: 1, cleanups: 1, ..life },
        Budget { pushes: 1, deletes: 1, ..life },
        Budget { pushes: 1, classic_joins: 1, ..life },
    ] {
        let found = explore::<Kafka>(budget, NO_FENCING, &[leaked]);
        assert!(found.broken.is_some(), "{} states of {budget:?}", found.states);
        let found = explore::<Kafka>(budget, NO_FENCING, &[lost]);
        assert_eq!(found.broken, None, "one push alone is not lost");
    }
    let two = Budget { pushes: 2, cleanups: 1, ..life };
    let found = explore::<Kafka>(two, NO_FENCING, &[lost]);
    assert!(found.broken.is_some(), "{} states", found.states);
}
