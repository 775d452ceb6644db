//! Task reconciliation of one member, and topology configuration, without a coordinator.

use super::deviations::{ORDER_RULE, depends_on_order};
use super::values::{
    ROLES, as_slices, task_list, tasks_of, topics_value, topology_of, without_empty_fields,
};
use crate::fields::{Fields, check_eq, integer};
use crate::group_deviations::compare_or_pin;
use crate::runner::Outcome;
use kafka_coordination::group::MemberState;
use kafka_coordination::group::streams::{
    CurrentTasks, Holder, OwnedTasks, Task, TaskReport, TaskRole, TaskTarget, configure, reconcile,
};
use serde_json::{Map, Value, json};

fn owned_of(value: Option<&Value>) -> Result<OwnedTasks, String> {
    let Some(mut value) = value.cloned() else { return Ok(OwnedTasks::EMPTY) };
    let epochs = value["active"].take();
    let mut tasks = tasks_of(&value)?;
    let mut active = Vec::new();
    for (id, partitions) in epochs.as_object().into_iter().flatten() {
        for (partition, epoch) in partitions.as_object().ok_or("no epochs")? {
            let partition = partition.parse().map_err(|_| "no partition")?;
            active.push((Task::new(&**id, partition), integer::<i32>(epoch)?));
        }
    }
    active.sort();
    tasks.active = active.iter().map(|(task, _)| task.clone()).collect();
    Ok(OwnedTasks { tasks, active_epochs: active.iter().map(|(_, epoch)| *epoch).collect() })
}

fn member_of(fields: &Fields<'_>) -> Result<CurrentTasks, String> {
    let member = CurrentTasks {
        state: MemberState::from_number(fields.integer::<i8>("state")? - 1),
        epoch: fields.integer("epoch")?,
        previous_epoch: fields.integer("former_epoch")?,
        assigned: owned_of(fields.find("assigned"))?,
        pending: owned_of(fields.find("pending"))?,
    };
    fields.check_all_read().map(|()| member)
}

pub(super) fn reconcile_one_member(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let field = |key| scenario.find(key).unwrap_or(&Value::Null);
    let member = member_of(&scenario.object("member")?)?;
    let lists = ROLES.iter().map(|(_, name)| task_list(&field("owned")[name]));
    let lists = lists.collect::<Result<Vec<_>, _>>()?;
    let lists: Vec<_> = lists.iter().map(|list| as_slices(list)).collect();
    let report = TaskReport { active: &lists[0], standby: &lists[1], warmup: &lists[2] };
    let target = TaskTarget {
        epoch: scenario.integer("target_epoch")?,
        tasks: &tasks_of(field("target"))?,
        owned: (!field("owned").is_null()).then_some(report),
    };
    let (same_process, other_process) =
        (tasks_of(field("same_process"))?, tasks_of(field("other_process"))?);
    let owner = |role: TaskRole, task: &Task| {
        if same_process.contains(role, task) {
            Holder::SameProcess
        } else if other_process.contains(role, task) {
            Holder::OtherProcess
        } else {
            Holder::None
        }
    };
    let expect = scenario.object("expect")?;
    match reconcile(&member, &target, owner) {
        Err(_) => check_eq("error", &expect.integer("error")?, &110)?,
        Ok(next) => check_eq("member", &member_of(&expect)?, &next.unwrap_or(member))?,
    }
    Ok(Outcome::MatchesKafka)
}

pub(crate) fn configure_topology(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let topology = topology_of(scenario.value("topology")?)?;
    let topics = scenario.value("topics")?;
    let count = |topic: &str| integer(&topics[topic]).ok();
    let actual = match configure(&topology, count) {
        Err(error) => json!({"error": error.code().code()}),
        Ok(configured) => {
            let tasks =
                configured.subtopologies.iter().map(|it| (it.id.to_string(), json!(it.tasks)));
            let partitions =
                configured.internal_topics.iter().map(|it| (it.0.clone(), json!(it.1)));
            json!({
                "status": configured.status.as_ref().map(|status| status.code.number()),
                "tasks": tasks.collect::<Map<_, _>>(),
                "partitions": partitions.collect::<Map<_, _>>(),
                "create": topics_value(&configured.topics_to_create),
            })
        }
    };
    // `known_windows` names the Kafka defects that the scenario triggers.
    scenario.find("known_windows");
    let (kafka_value, expect_fixed) = (scenario.value("expect")?, scenario.find("expect_fixed"));
    let mut expected = expect_fixed.unwrap_or(kafka_value).clone();
    expected["detail"].take();
    let outputs = [("configuration", without_empty_fields(expected), without_empty_fields(actual))];
    compare_or_pin(&outputs, || depends_on_order(&topology, count).then_some(ORDER_RULE))?;
    Ok(if expect_fixed.is_some() { Outcome::Deviated } else { Outcome::MatchesKafka })
}
