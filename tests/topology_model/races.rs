//! Race conditions in Kafka's logic: concurrent operations lose or leak the topology description
//! that the plugin stores.
//!
//! A *push* is a member's upload of a description, and a *set* is the plugin call that stores it.
//! A *barrier* is the record that marks the stored topology epoch as uncertain before a call.

use crate::coordinator::{CallResult, Group};
use crate::invariants::safety_invariants;
use crate::kafka::KafkaCoordinator;
use crate::model::Action::{
    self, ApplyCall, ClassicJoin, Cleanup, Commit, DeleteGroups, Expire, Join, Leave, Push,
    ReportResult, RunScheduled,
};
use crate::model::{ActionBudget, Fault, ModelState};
use crate::search::explore;
use kafka_coordination::topology::{StoredEpoch, TopologyEpoch};

const DONE: CallResult = CallResult::Done;

/// Kafka's plugins have no fencing tokens.
const NO_FENCING: Option<Fault> = Some(Fault::TokensIgnored);

/// An inconsistency that remains when no call is outstanding.
#[derive(Debug, PartialEq, Eq)]
enum Violation {
    /// The plugin holds a description of a streams group that no longer exists.
    LeakAfterRemoval,
    /// The plugin holds a description of a group whose record has no stored epoch.
    LeakWithoutStoredEpoch,
    /// The group's record has a stored epoch that the plugin does not hold.
    LostDescription,
}

fn violation(state: &ModelState<KafkaCoordinator>) -> Option<Violation> {
    assert_eq!(state.outstanding_calls().count(), 0, "a call may still take effect");
    let stored = state.latest.streams().map(|group| group.belief.stored);
    match (stored, state.plugin_epoch) {
        (None, Some(_)) => Some(Violation::LeakAfterRemoval),
        (Some(StoredEpoch::None), Some(_)) => Some(Violation::LeakWithoutStoredEpoch),
        (Some(StoredEpoch::Held(epoch)), plugin_epoch) if plugin_epoch != Some(epoch) => {
            Some(Violation::LostDescription)
        }
        _ => None,
    }
}

/// Executes these steps, and returns the violation, if any.
fn run_steps(state: &mut ModelState<KafkaCoordinator>, steps: &[Action]) -> Option<Violation> {
    apply_steps(state, steps);
    violation(state)
}

/// Executes these steps, each of which must be enabled.
fn apply_steps(state: &mut ModelState<KafkaCoordinator>, steps: &[Action]) {
    for step in steps {
        let mut possible = Vec::new();
        state.actions(&mut possible);
        assert!(possible.contains(step), "{step:?} is not possible, but {possible:?}");
        state.apply(*step);
    }
}

/// Returns a state in which operation 0 is the push of a non-empty group, and its set call is in
/// progress.
fn push_in_progress() -> ModelState<KafkaCoordinator> {
    let budget = ActionBudget {
        pushes: 3,
        cleanups: 1,
        delete_groups_requests: 1,
        classic_joins: 1,
        joins: 2,
        leaves: 2,
        failed_calls: 1,
        ..ActionBudget::NONE
    };
    let mut state = ModelState::new(budget, NO_FENCING);
    apply_steps(&mut state, &[Join, Commit, Push, RunScheduled(0), Commit]);
    state
}

/// Like `push_in_progress`, but the push has completed.
fn push_completed() -> ModelState<KafkaCoordinator> {
    let mut state = push_in_progress();
    assert_eq!(
        run_steps(&mut state, &[ApplyCall(0), ReportResult(0, DONE), RunScheduled(0), Commit]),
        None
    );
    assert_eq!(state.plugin_epoch, TopologyEpoch::new(1));
    state
}

#[test]
fn a_set_that_took_effect_reports_a_transient_failure_after_a_delete() {
    let mut state = push_in_progress();
    let steps = [
        Leave,
        Commit,
        Cleanup,
        RunScheduled(1),
        ApplyCall(1),
        ApplyCall(0),
        ReportResult(0, CallResult::Failed),
    ];
    apply_steps(&mut state, &steps);
    let found = run_steps(&mut state, &[ReportResult(0, DONE), RunScheduled(1), Commit]);
    assert_eq!(found, Some(Violation::LeakWithoutStoredEpoch));
    assert_eq!(run_steps(&mut state, &[Expire, Commit]), Some(Violation::LeakAfterRemoval));
}

#[test]
fn a_set_takes_effect_after_the_group_expired() {
    let mut state = push_in_progress();
    apply_steps(
        &mut state,
        &[
            Leave,
            Commit,
            Cleanup,
            RunScheduled(1),
            ApplyCall(1),
            ReportResult(1, DONE),
            RunScheduled(1),
            Commit,
        ],
    );
    apply_steps(&mut state, &[Expire, Commit]);
    assert_eq!(
        run_steps(&mut state, &[ApplyCall(0), ReportResult(0, DONE), RunScheduled(0)]),
        Some(Violation::LeakAfterRemoval)
    );
}

#[test]
fn a_push_is_stored_between_the_check_of_delete_groups_and_its_tombstone() {
    let mut state = ModelState::new(
        ActionBudget {
            pushes: 1,
            delete_groups_requests: 1,
            joins: 1,
            leaves: 1,
            ..ActionBudget::NONE
        },
        NO_FENCING,
    );
    apply_steps(&mut state, &[Join, Commit, DeleteGroups, Push, RunScheduled(1), Commit]);
    let found =
        run_steps(&mut state, &[ApplyCall(0), ReportResult(0, DONE), RunScheduled(1), Commit]);
    assert_eq!(found, None);
    assert_eq!(
        run_steps(&mut state, &[Leave, Commit, RunScheduled(0), Commit]),
        Some(Violation::LeakAfterRemoval)
    );
}

#[test]
fn the_member_leaves_after_delete_groups_skipped_the_barrier() {
    let mut state = push_completed();
    assert_eq!(run_steps(&mut state, &[DeleteGroups, RunScheduled(1)]), None);
    assert_eq!(
        run_steps(&mut state, &[Leave, Commit, RunScheduled(1), Commit]),
        Some(Violation::LeakAfterRemoval)
    );
}

#[test]
fn delete_groups_ignores_that_a_push_was_stored_meanwhile() {
    let mut state = push_in_progress();
    apply_steps(&mut state, &[Leave, Commit, DeleteGroups, RunScheduled(1), ApplyCall(1)]);
    assert_eq!(
        run_steps(&mut state, &[ApplyCall(0), ReportResult(0, DONE), RunScheduled(0), Commit]),
        None
    );
    assert_eq!(
        run_steps(&mut state, &[ReportResult(0, DONE), RunScheduled(1), Commit]),
        None,
        "uncertain again"
    );
    assert_eq!(
        run_steps(&mut state, &[RunScheduled(1), Commit]),
        Some(Violation::LeakAfterRemoval)
    );
}

#[test]
fn a_classic_join_ignores_that_a_push_was_stored_meanwhile() {
    let mut state = push_in_progress();
    apply_steps(&mut state, &[Leave, Commit, ClassicJoin, RunScheduled(1), ApplyCall(1)]);
    assert_eq!(
        run_steps(&mut state, &[ApplyCall(0), ReportResult(0, DONE), RunScheduled(0), Commit]),
        None
    );
    let found = run_steps(&mut state, &[ReportResult(0, DONE), RunScheduled(1), Commit]);
    assert_eq!((found, state.latest), (Some(Violation::LeakAfterRemoval), Group::Classic));
}

#[test]
fn the_second_of_two_pushes_clears_the_uncertain_epoch_that_a_delete_left() {
    let mut state = push_in_progress();
    apply_steps(
        &mut state,
        &[
            Push,
            RunScheduled(1),
            ApplyCall(0),
            ApplyCall(1),
            Leave,
            Commit,
            Cleanup,
            RunScheduled(2),
        ],
    );
    apply_steps(
        &mut state,
        &[
            ReportResult(0, DONE),
            RunScheduled(0),
            Commit,
            ApplyCall(1),
            ReportResult(1, DONE),
            RunScheduled(2),
            Commit,
        ],
    );
    assert_eq!(violation(&state), None, "the final write of the cleanup detected the first push");
    assert_eq!(
        run_steps(&mut state, &[ReportResult(0, DONE), RunScheduled(1), Commit]),
        Some(Violation::LostDescription)
    );
}

#[test]
fn a_delete_that_took_effect_reports_a_failure() {
    let mut state = push_in_progress();
    apply_steps(&mut state, &[ApplyCall(0), Leave, Commit, Cleanup, RunScheduled(1)]);
    apply_steps(&mut state, &[ReportResult(0, DONE), RunScheduled(0), Commit]);
    assert_eq!(
        run_steps(&mut state, &[ApplyCall(0), ReportResult(0, CallResult::Failed)]),
        Some(Violation::LostDescription)
    );
}

/// Even without failures, Kafka's rules violate both safety invariants, which the manager keeps.
#[test]
fn the_search_finds_leaks_and_losses() {
    let base = ActionBudget { joins: 1, leaves: 1, ..ActionBudget::NONE };
    let [lost, leaked] = safety_invariants::<KafkaCoordinator>();
    for budget in [
        ActionBudget { pushes: 1, cleanups: 1, ..base },
        ActionBudget { pushes: 1, delete_groups_requests: 1, ..base },
        ActionBudget { pushes: 1, classic_joins: 1, ..base },
    ] {
        let found = explore::<KafkaCoordinator>(budget, NO_FENCING, &[leaked]);
        assert!(found.violation.is_some(), "{} states of {budget:?}", found.states);
        let found = explore::<KafkaCoordinator>(budget, NO_FENCING, &[lost]);
        assert_eq!(found.violation, None, "one push alone is not lost");
    }
    let two_pushes = ActionBudget { pushes: 2, cleanups: 1, ..base };
    let found = explore::<KafkaCoordinator>(two_pushes, NO_FENCING, &[lost]);
    assert!(found.violation.is_some(), "{} states", found.states);
}
