//! The numbered invariants of `TopologyManager`, checked over random operations.
//!
//! They hold in both the latest and the committed state, provided that only the manager calls the
//! plugin, and that plugin calls are fenced or end within their maximum lifetime. A "set" and a
//! "delete" are plugin calls. The stored epoch is the topology epoch of the plugin's description
//! according to the group's record. The failed epoch is the highest topology epoch that the plugin
//! rejected permanently.
//!
//! - TB-1: while a call may still take effect, the stored epoch is uncertain, or equals the result
//!   of the call.
//! - TB-2: if the group records a stored epoch, the plugin holds that epoch, and no delete may take
//!   effect.
//! - TB-3: if the group records no stored epoch, the plugin holds nothing, and no set may take
//!   effect.
//! - TB-4: for an id that is not a streams group, the plugin holds nothing, and no call may take
//!   effect.
//! - TB-5: when the plugin is called, the stored epoch is uncertain in both states (the barrier).
//! - TB-6: after a request has failed, the stored epoch is uncertain or unchanged, unless the write
//!   was durable after all.
//! - TB-7: a group records only epochs that the plugin has accepted.
//! - TB-8: a stored epoch changes only to uncertain; the failed epoch never decreases.
//! - TB-9: the description is requested from at most one member per backoff window.
//! - TB-10: the backoff windows of an epoch grow until they are cleared, and apply only to that
//!   epoch.
//! - TB-11: a failed delete clears no backoff window.
//! - TB-12: no delete is started for a group that has members, or that has nothing stored.
//! - TB-13: if the plugin works, the description of a group with a member is eventually stored, and
//!   an empty group is eventually removed, whichever writes have failed. Nothing is then left.
//! - TB-14: a group has one operation at a time.
//! - TB-15: no state is kept for removed groups or an unloaded shard, except for pending calls.
//! - TB-16: a manager that was exported and imported continues as before.
//! - TB-17: each operation gets one response, when its write or call ends or times out, or its
//!   shard is unloaded.
//!
//! `topology_model` also explores TB-1 to TB-4 and TB-13 exhaustively, for every order of steps of
//! a few operations on one group.

use crate::deviations::group;
use crate::driver::{
    GROUPS, Step, append_results, broker, broker_with_groups, complete_all, execute_step,
    pass_time, steps,
};
use crate::events::without_host_mistakes;
use crate::operations::run_input;
use crate::seed::cases;
use crate::streams_broker::{Behaviour, Broker, Event, Response};
use kafka_coordination::topology::{
    Backoff, BackoffConfig, BackoffWindow, Belief, Caller, Life, Mark, StoredEpoch, StreamsGroup,
    TopologyEpoch, TopologyManager, TopologyStats, mark,
};
use kafka_coordination::{ErrorCode, Monotonic, Random};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// A broker's state before and after a step.
struct Transition<'a> {
    step_index: u32,
    step: &'a Step,
    before: &'a Broker,
    after: &'a Broker,
    events: &'a [Event],
    responses: &'a BTreeMap<u32, Response>,
}

/// Runs the steps, and checks each.
fn run_checked(steps: &[Step], mut check: impl FnMut(&Transition<'_>)) -> Broker {
    let mut after = broker();
    for (step_index, step) in (0..).zip(steps) {
        let before = after.clone();
        without_host_mistakes(|| execute_step(&mut after, step_index, step));
        let events = std::mem::take(&mut after.events);
        let responses = std::mem::take(&mut after.responses);
        let (before, events, responses) = (&before, &*events, &responses);
        check(&Transition { step_index, step, before, after: &after, events, responses });
    }
    after
}

/// Returns the group's stored epoch in the latest and in the committed state; `None` where it is
/// not a streams group.
fn stored_epoch(broker: &Broker, group_id: &str) -> [Option<StoredEpoch>; 2] {
    [&broker.log.latest, &broker.log.committed]
        .map(|shard| shard.streams(group_id).map(|group| group.belief.stored))
}

/// Checks each group after each step.
fn check_each_group(steps: &[Step], check: impl Fn(&Broker, &str, Option<StoredEpoch>)) {
    run_checked(steps, |transition| {
        for group_id in GROUPS {
            for stored in stored_epoch(transition.after, group_id) {
                check(transition.after, group_id, stored);
            }
        }
    });
}

/// The test broker also checks the barrier at each plugin call of the random runs.
#[test]
fn tb_5_calls_come_after_a_committed_barrier() {
    let check = |description_epoch: i32, members: &[&str], request: fn(&mut Broker)| {
        let mut broker = broker_with_groups(&[("g", group(description_epoch, members))]);
        broker.log.commits_at_once = false;
        let [before, _] = stored_epoch(&broker, "g");
        let barrier = Some(StoredEpoch::Uncertain);
        request(&mut broker);
        assert_eq!(
            (stored_epoch(&broker, "g"), broker.plugin.pending().len()),
            ([barrier, before], 0)
        );
        broker.commit();
        assert_eq!((stored_epoch(&broker, "g"), broker.plugin.pending().len()), ([barrier; 2], 1));
    };
    check(-1, &["m"], |broker| broker.push(0, "g", "m", 3));
    check(3, &[], |broker| broker.cleanup(0));
}

#[test]
fn tb_5_the_commit_of_a_previous_managers_barrier_starts_no_call() {
    let mut broker = broker_with_groups(&[("g", group(-1, &["m"]))]);
    broker.log.commits_at_once = false;
    broker.push(0, "g", "m", 3);
    broker.restart(false);
    broker.push(1, "g", "m", 3);
    broker.report_old_results();
    assert_eq!(broker.plugin.pending().len(), 0);
    broker.commit();
    assert_eq!(broker.plugin.pending(), [0]);
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn tb_1_the_stored_epoch_is_uncertain_or_matches_each_pending_call(steps in steps()) {
        check_each_group(&steps, |broker, group_id, stored| {
            for set_epoch in broker.plugin.outstanding(group_id) {
                let is_consistent = match stored {
                    Some(StoredEpoch::Uncertain) => true,
                    Some(StoredEpoch::Held(epoch)) => set_epoch == Some(epoch.get()),
                    Some(StoredEpoch::None) => set_epoch.is_none(),
                    None => false,
                };
                assert!(is_consistent, "{group_id}: {stored:?}, a call sets {set_epoch:?}");
            }
        });
    }

    #[test]
    fn tb_2_the_plugin_holds_the_stored_epoch(steps in steps()) {
        check_each_group(&steps, |broker, group_id, stored| {
            if let Some(StoredEpoch::Held(epoch)) = stored {
                assert_eq!(broker.plugin.description_epoch(group_id), Some(epoch.get()));
                assert!(!broker.plugin.outstanding(group_id).contains(&None));
            }
        });
    }

    #[test]
    fn tb_3_without_a_stored_epoch_the_plugin_holds_nothing(steps in steps()) {
        check_each_group(&steps, |broker, group_id, stored| {
            if stored == Some(StoredEpoch::None) {
                assert_eq!(broker.plugin.description_epoch(group_id), None);
                assert!(broker.plugin.outstanding(group_id).iter().all(Option::is_none));
            }
        });
    }

    #[test]
    fn tb_4_the_plugin_holds_nothing_for_a_removed_group(steps in steps()) {
        check_each_group(&steps, |broker, group_id, stored| {
            if stored.is_none() {
                assert_eq!(broker.plugin.description_epoch(group_id), None);
                assert_eq!(broker.plugin.outstanding(group_id), []);
            }
        });
    }

    #[test]
    fn tb_6_a_group_reported_as_failed_is_uncertain_or_unchanged(steps in steps()) {
        let mut pushes = BTreeMap::new();
        run_checked(&steps, |transition| {
            if let Step::PushDescription((group, _), _) = transition.step {
                pushes.insert(transition.step_index, (GROUPS[*group], stored_epoch(transition.before, GROUPS[*group])[0]));
            }
            for (request, response) in transition.responses {
                if let (Response::Push { error, .. }, Some((group_id, before))) =
                    (response, pushes.get(request))
                    && !error.is_none()
                {
                    let after = stored_epoch(transition.after, group_id)[0];
                    let is_valid = match after {
                        Some(StoredEpoch::Uncertain) => true,
                        // A write that timed out, and was durable.
                        Some(StoredEpoch::Held(epoch)) => {
                            transition.after.plugin.description_epoch(group_id) == Some(epoch.get())
                        }
                        after => after == *before || !transition.after.is_loaded(),
                    };
                    assert!(is_valid, "{before:?} became {after:?} by {error}");
                }
            }
        });
    }

    #[test]
    fn tb_7_only_epochs_that_the_plugin_accepted_are_recorded(steps in steps()) {
        run_checked(&steps, |transition| {
            for event in transition.events {
                let Event::Append { error: ErrorCode::None, records } = event else { continue };
                for (group_id, record) in records {
                    if let Some((_, description_epoch @ 0.., _)) = record {
                        assert_eq!(transition.after.plugin.description_epoch(group_id), Some(*description_epoch));
                    }
                }
            }
        });
    }

    #[test]
    fn tb_8_a_stored_epoch_becomes_uncertain_first_and_failed_epochs_only_rise(steps in steps()) {
        run_checked(&steps, |transition| {
            if matches!(transition.step, Step::Restart(_) | Step::Load) {
                return;
            }
            let latest_belief = |id: &String| transition.before.log.latest.streams(id).map(|it| it.belief);
            let mut last: BTreeMap<_, _> = BTreeMap::new();
            for event in transition.events {
                let Event::Append { error: ErrorCode::None, records } = event else { continue };
                for (group_id, record) in records {
                    let before = last.remove(group_id).unwrap_or_else(|| {
                        latest_belief(group_id).map(Belief::to_record)
                    });
                    if let (Some((stored, failed)), Some((_, new_stored, new_failed))) = (before, record) {
                        assert!(*new_failed >= failed);
                        assert!(stored < 0 || [stored, -2].contains(new_stored));
                    }
                    last.insert(group_id.clone(), record.map(|(_, stored, failed)| (stored, failed)));
                }
            }
        });
    }

    #[test]
    fn tb_9_the_description_is_requested_from_one_member_per_backoff_window(steps in steps()) {
        let mut windows = BTreeMap::new();
        run_checked(&steps, |transition| {
            for group_id in GROUPS {
                let was_requested = transition.responses.values().any(|response| {
                    matches!(response, Response::Heartbeat { is_requested: true, .. })
                });
                let window = transition.after.manager.push_window(group_id).copied();
                let before: Option<BackoffWindow> =
                    windows.insert(group_id, window).flatten();
                let is_heartbeat_of_group = |step: &Step| match step {
                    Step::Join((group, _), _)
                    | Step::Heartbeat((group, _))
                    | Step::Leave((group, _)) => {
                        GROUPS[*group] == group_id
                    }
                    _ => false,
                };
                if was_requested && is_heartbeat_of_group(transition.step) && transition.responses.len() == 1 {
                    let window = window.expect("a request for the description opens a window");
                    assert!(!before.is_some_and(|it| it.is_active(window.epoch, transition.before.now)));
                    assert!(window.is_active(window.epoch, transition.after.now));
                }
            }
        });
    }

    #[test]
    fn tb_10_backoff_windows_grow_until_they_are_cleared(
        ops in prop::collection::vec((0..4_u8, -2..3_i32, 0..40_000_i64), 0..40),
    ) {
        let config = BackoffConfig::default().with_jitter_percent(0).unwrap();
        let (mut backoff, mut now) = (Backoff::new(config, 3), Monotonic::from_millis(0));
        for (op, epoch, wait) in ops {
            now = now.saturating_add(wait);
            let before = backoff.get("g").copied();
            match op {
                0 => {
                    let armed = backoff.arm_if_not_active("g", epoch, &mut NoRandom, now);
                    prop_assert_eq!(armed, !before.is_some_and(|it| it.is_active(epoch, now)));
                }
                1 => backoff.arm_or_extend("g", epoch, &mut NoRandom, now),
                2 => backoff.clear("g", epoch),
                _ => backoff.clear_group("other"),
            }
            let after = backoff.get("g").copied();
            match (before, after) {
                (Some(before), Some(after)) if after != before => {
                    let is_same_epoch = before.epoch == after.epoch;
                    prop_assert_eq!(after.attempts, if is_same_epoch { before.attempts + 1 } else { 0 });
                    prop_assert!(after.ends > now);
                    prop_assert!(op == 0 || before.epoch <= epoch, "a newer window was replaced");
                }
                (Some(before), None) => prop_assert_eq!((op, before.epoch), (2, epoch)),
                (None, Some(after)) => prop_assert_eq!((after.epoch, after.attempts), (epoch, 0)),
                _ => {}
            }
        }
    }

    #[test]
    fn tb_11_a_failed_delete_clears_no_backoff_window(steps in steps()) {
        run_checked(&steps, |transition| {
            if let Step::CompleteCall(_, call_result) = transition.step
                && call_result != &Behaviour::Success
                && transition.before.plugin.pending().len() == transition.after.plugin.pending().len() + 1
                && transition.events.is_empty()
            {
                for group_id in GROUPS {
                    let [before, after] = [transition.before, transition.after]
                        .map(|it| it.manager.push_window(group_id).is_some());
                    // Another group of the batch may have been deleted; then its record is written.
                    assert!(after || !before || !transition.after.is_loaded(), "{group_id}");
                }
            }
        });
    }

    #[test]
    fn tb_12_no_plugin_delete_is_started_for_a_group_with_members(steps in steps()) {
        run_checked(&steps, |transition| {
            let (Step::ClassicJoin(_) | Step::DeleteGroups(_) | Step::Cleanup | Step::HandleTimeouts) = transition.step
            else {
                return;
            };
            for group_id in GROUPS {
                let is_deleted = |it: &Event| matches!(it, Event::Delete { group_id: deleted, .. } if deleted == group_id);
                let starts_operation = transition.after.manager.is_busy(group_id) || transition.events.iter().any(is_deleted);
                if starts_operation && !transition.before.manager.is_busy(group_id) {
                    let group = transition.before.log.latest.streams(group_id);
                    assert!(group.is_some_and(|it| it.wants_cleanup()), "{group:?} is deleted");
                }
            }
        });
    }

    #[test]
    fn tb_12_the_barrier_of_a_delete_needs_an_empty_group_with_a_stored_epoch(stored in -2..4_i32, is_live in any::<bool>()) {
        let belief = Belief::from_record(stored, -1).unwrap();
        let life = if is_live { Life::Live } else { Life::Empty };
        let group = StreamsGroup { current: TopologyEpoch::new(1), belief, life };
        let is_rejected = mark(Some(&group), Caller::Delete) == Mark::Refused;
        prop_assert_eq!(is_rejected, is_live || stored == -1);
    }

    #[test]
    fn tb_13_descriptions_are_eventually_stored_and_deleted(
        steps in steps(),
        [while_live, while_leaving] in [append_results(), append_results()],
    ) {
        let mut broker = run_checked(&steps, |_| {});
        complete_all(&mut broker);
        pass_time(&mut broker, &while_live, 7);
        for (group_id, group) in broker.log.latest.0.clone() {
            let member = group.members.first().expect("an empty group has expired");
            let current = group.current.unwrap();
            // No member is asked for a description that the plugin has rejected permanently.
            if group.description_epochs.failed == Some(current) {
                broker.push(1_000, &group_id, member, current.get());
            }
            prop_assert_eq!(stored_epoch(&broker, &group_id), [Some(StoredEpoch::Held(current)); 2]);
        }
        pass_time(&mut broker, &while_leaving, -1);
        for group_id in GROUPS {
            prop_assert_eq!(stored_epoch(&broker, group_id), [None, None]);
            prop_assert_eq!(broker.plugin.description_epoch(group_id), None);
        }
        let TopologyStats { operations, plugin_calls, backoff_windows, cleanup_candidates, .. } =
            broker.manager.stats();
        prop_assert_eq!([operations, plugin_calls, backoff_windows, cleanup_candidates], [0; 4]);
    }

    #[test]
    fn tb_14_a_group_has_one_operation_at_a_time(steps in steps()) {
        run_checked(&steps, |transition| {
            let state = transition.after.manager.export().expect("all effects are polled");
            // The import fails if a group has two operations.
            TopologyManager::import(transition.after.manager.config().clone(), &state).unwrap();
        });
    }

    #[test]
    fn tb_15_no_state_is_kept_for_removed_groups(steps in steps()) {
        run_checked(&steps, |transition| {
            for group_id in GROUPS {
                if transition.after.log.latest.streams(group_id).is_none() || !transition.after.is_loaded() {
                    assert_eq!(transition.after.manager.push_window(group_id), None);
                    assert_eq!(transition.after.manager.conversion_window(group_id), None);
                    assert!(!transition.after.manager.is_busy(group_id));
                }
            }
            assert!(transition.after.manager.uncleaned_count() <= GROUPS.len());
        });
    }

    #[test]
    fn tb_16_an_imported_manager_continues_as_before(steps in steps(), import_step in 0..60_usize) {
        let mut original = broker();
        let mut imported = broker();
        for (step_index, step) in (0..).zip(&steps) {
            if step_index as usize == import_step {
                let state = imported.manager.export().expect("all effects are polled");
                let config = imported.manager.config().clone();
                imported.manager = TopologyManager::import(config, &state).unwrap();
            }
            execute_step(&mut original, step_index, step);
            execute_step(&mut imported, step_index, step);
            prop_assert_eq!(original.manager.export(), imported.manager.export());
        }
        prop_assert_eq!(&original.events, &imported.events);
        prop_assert_eq!(&original.responses, &imported.responses);
    }

    /// Also holds with a host that violates the manager's API contract, and from arbitrary imported
    /// states.
    #[test]
    fn tb_17_each_operation_gets_one_response(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        run_input(&bytes);
    }
}

/// Panics when used: without jitter, no random number is generated.
struct NoRandom;

impl Random for NoRandom {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        panic!("without jitter no random number is generated")
    }
}
