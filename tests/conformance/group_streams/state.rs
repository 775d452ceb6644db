//! Compares the groups and timers that the scenario expects with the coordinator's.

use super::Replay;
use crate::fields::{Fields, check_eq};
use crate::group_deviations::OutputPair;
use kafka_coordination::Monotonic;
use kafka_coordination::group::GroupCoordinator;
use kafka_coordination::group::streams::InspectedStreamsGroup;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

impl Replay {
    /// Returns each timer that a group or member can have, with its deadline and whether to
    /// compare it with the scenario: only if firing it changes anything.
    fn timers(&mut self) -> BTreeMap<String, (Option<i64>, bool)> {
        let mut timers = BTreeMap::new();
        let mut add = |name, at: Option<Monotonic>, is_compared| {
            timers.insert(name, (at.map(Monotonic::as_millis), is_compared));
        };
        for (id, group) in self.coordinator.inspect().streams_groups() {
            add(format!("delay/{id}"), group.delay, true);
            for (member, inspected) in group.description.members.iter().zip(&group.members) {
                let name = |kind| format!("{kind}/{id}/{}", member.member_id);
                add(name("session"), inspected.session, true);
                add(name("rebalance"), inspected.rebalance, member.epoch != -2);
            }
        }
        timers
    }

    /// Fires a timer if it is due. It must be the earliest timer.
    pub(super) fn fire_timer(&mut self, timer: &str) -> Result<(), String> {
        let deadline = |replay: &mut Self| replay.timers().get(timer).and_then(|(at, _)| *at);
        let before = deadline(self);
        if before.is_some_and(|at| at <= self.now) {
            self.with_coordinator(GroupCoordinator::handle_timeout);
            check_eq("another timer has fired", &false, &(deadline(self) == before))?;
        }
        Ok(())
    }

    pub(super) fn compare_state(&mut self, expect: &Fields<'_>) -> Result<[OutputPair; 2], String> {
        for (key, expected_state) in [("groups", &mut self.groups), ("timers", &mut self.deadlines)]
        {
            expected_state
                .extend(expect.find(key).and_then(Value::as_object).cloned().unwrap_or_default());
            expected_state.retain(|_, value| !value.is_null());
        }
        let mut timers = self.timers();
        timers.retain(|_, (_, is_compared)| *is_compared);
        let mut expected = self.deadlines.clone();
        expected.retain(|name, _| timers.contains_key(name));
        let actual = timers.into_iter().filter_map(|(name, (at, _))| Some((name, json!(at?))));
        let mut groups = Map::new();
        for (id, group) in self.coordinator.inspect().streams_groups() {
            check_task_owners(&group)?;
            groups.insert(id.into(), group.description.state.name().into());
        }
        Ok([
            ("groups", self.groups.clone().into(), groups.into()),
            ("timers", expected.into(), actual.collect::<Map<_, _>>().into()),
        ])
    }
}

/// Checks that an active task has at most one owner (invariant GS-1), and that a task has only one
/// role in a member's assignment (invariant GS-3).
fn check_task_owners(group: &InspectedStreamsGroup) -> Result<(), String> {
    let mut active = BTreeSet::new();
    for tasks in group.members.iter().map(|member| &member.tasks) {
        let mut owned = tasks.assigned.tasks.active.iter().chain(&tasks.pending.tasks.active);
        check_eq(
            "a task with two active owners",
            &None,
            &owned.find(|task| !active.insert(*task)),
        )?;
        let assigned: BTreeSet<_> = tasks.assigned.tasks.iter().map(|(_, task)| task).collect();
        check_eq("assigned tasks", &tasks.assigned.tasks.len(), &assigned.len())?;
    }
    Ok(())
}
