//! The pure functions of streams groups: Kafka's `StickyTaskAssignor` and `InternalTopicManager`.

use crate::fields::{Fields, integer};
use crate::group_streams::{QUOTA_RULE, configure_topology};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::group::streams::assignor::{
    StickyTaskAssignor, SubtopologySpec, TaskAssignment, TaskAssignor, TaskGroupSpec, TaskId,
    TaskMemberSpec,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "streams_assignor", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    if scenario.find("topology").is_some() {
        configure_topology(scenario)
    } else {
        replay_sticky_assignor(scenario)
    }
}

/// The data that a `TaskMemberSpec` borrows.
struct Member<'a> {
    id: &'a str,
    process_id: &'a str,
    /// The active, standby and warm-up tasks.
    by_role: [Vec<TaskId>; 3],
    offsets: Vec<(TaskId, i64)>,
}

fn replay_sticky_assignor(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let mut subtopologies = Vec::new();
    for (id, subtopology) in by_id(scenario, "subtopologies")? {
        let (tasks, is_stateful) =
            (subtopology.integer("tasks")?, subtopology.boolean("stateful")?);
        subtopologies.push(SubtopologySpec::new(id, tasks, is_stateful));
        subtopology.check_all_read()?;
    }
    // A subtopology that is not in the topology gets the index one past the last.
    let task = |id: &str, partition: &Value| -> Result<TaskId, String> {
        let subtopology = subtopologies.iter().take_while(|it| it.id != id).count() as u32;
        Ok(TaskId { subtopology, partition: integer(partition)? })
    };
    let tasks = |member: &Fields<'_>, role: &str| -> Result<Vec<TaskId>, String> {
        let by_subtopology = member.find(role).map_or_else(|| Ok(Fields::empty()), Fields::of)?;
        let mut tasks = Vec::new();
        for (id, _) in by_subtopology.entries() {
            for partition in by_subtopology.list(id)? {
                tasks.push(task(id, partition)?);
            }
        }
        Ok(tasks)
    };

    let mut members = Vec::new();
    for (id, member) in by_id(scenario, "members")? {
        let by_role =
            [tasks(&member, "active")?, tasks(&member, "standby")?, tasks(&member, "warmup")?];
        let offsets = member.find("offsets").and_then(Value::as_array).into_iter().flatten();
        let offsets = offsets.map(|entry| {
            let id = entry[0].as_str().ok_or_else(|| format!("not a task offset: {entry}"))?;
            Ok((task(id, &entry[1])?, integer(&entry[2])?))
        });
        let offsets = offsets.collect::<Result<_, String>>()?;
        members.push(Member { id, process_id: member.string("process_id")?, by_role, offsets });
        member.check_all_read()?;
    }
    let specs = members.iter().map(|member| {
        let mut spec = TaskMemberSpec::new(member.id, member.process_id);
        [spec.active, spec.standby, spec.warmup] = member.by_role.each_ref().map(Vec::as_slice);
        spec.task_offsets = &member.offsets;
        spec
    });
    let specs: Vec<_> = specs.collect();
    let mut group = TaskGroupSpec::new(&subtopologies, &specs);
    group.standby_replicas = scenario.integer("standby_replicas")?;

    let expect = scenario.object("expect")?;
    let mut targets = Vec::new();
    for member in &members {
        let target = expect.object(member.id)?;
        targets.push((tasks(&target, "active")?, tasks(&target, "standby")?));
        target.check_all_read()?;
    }
    expect.check_all_read()?;
    let (expected, actual) = (Ok(TaskAssignment::new(targets)), StickyTaskAssignor.assign(&group));
    if expected != actual && has_task_with_two_candidates(&specs) {
        pins::report_divergence(QUOTA_RULE);
    }
    pins::check_eq("targets", &expected, &actual)?;
    Ok(Outcome::MatchesKafka)
}

fn has_task_with_two_candidates(members: &[TaskMemberSpec<'_>]) -> bool {
    let mut seen = BTreeSet::new();
    members.iter().any(|member| {
        let offsets = member.task_offsets.iter().map(|(task, _)| task);
        let own: BTreeSet<_> = member.standby.iter().chain(offsets).collect();
        own.into_iter().any(|task| !seen.insert(task))
    })
}

fn by_id<'a>(scenario: &Fields<'a>, key: &str) -> Result<BTreeMap<&'a str, Fields<'a>>, String> {
    scenario.object(key)?.entries().map(|(id, value)| Ok((id, Fields::of(value)?))).collect()
}
