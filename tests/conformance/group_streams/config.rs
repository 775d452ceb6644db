//! The configs of a scenario, and the assignors that the vectors were recorded with.

use super::values::str_of;
use crate::fields::{Fields, integer};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::assignor::AssignorError;
use kafka_coordination::group::streams::assignor::{
    StickyTaskAssignor, TaskAssignment, TaskAssignor, TaskGroupSpec, TaskId,
};
use kafka_coordination::group::streams::{StreamsConfig, StreamsSettings};
use serde_json::Value;
use std::sync::{Arc, Mutex};

/// The names of the assignors that have computed a target assignment.
pub(super) type AssignorCalls = Arc<Mutex<Vec<&'static str>>>;

struct RecordingAssignor {
    name: &'static str,
    assignor_calls: AssignorCalls,
}

impl TaskAssignor for RecordingAssignor {
    fn name(&self) -> &str {
        self.name
    }

    fn assign(&self, group: &TaskGroupSpec<'_>) -> Result<TaskAssignment, AssignorError> {
        let assignment = match self.name {
            "sticky" => StickyTaskAssignor.assign(group)?,
            "rota" => round_robin(group),
            _ => return Err(AssignorError::Failed { reason: "it always does".into() }),
        };
        self.assignor_calls.lock().expect("no assignor panics").push(self.name);
        Ok(assignment)
    }
}

/// Assigns active tasks round-robin, and each task's standbys to the following members in other
/// processes.
fn round_robin(group: &TaskGroupSpec<'_>) -> TaskAssignment {
    let members = group.members.len();
    let mut targets = vec![(Vec::new(), Vec::new()); members];
    let tasks = (0..).zip(group.subtopologies).flat_map(|(subtopology, spec)| {
        (0..spec.tasks as i32).map(move |partition| (TaskId { subtopology, partition }, spec))
    });
    for (task_index, (task, subtopology)) in tasks.enumerate() {
        targets[task_index % members].0.push(task);
        let mut processes = vec![group.members[task_index % members].process_id];
        for member in (1..members).map(|step| (task_index + step) % members) {
            let process = group.members[member].process_id;
            let needs_standby = processes.len() <= group.standby_replicas as usize;
            if subtopology.is_stateful && needs_standby && !processes.contains(&process) {
                processes.push(process);
                targets[member].1.push(task);
            }
        }
    }
    TaskAssignment::new(targets)
}

fn tags(list: &Value) -> Result<Vec<String>, String> {
    Ok(str_of(list)?
        .split(',')
        .filter(|tag| !tag.is_empty())
        .map(|tag| tag.trim().into())
        .collect())
}

pub(super) fn config_of(
    configs: &Fields<'_>,
    assignor_calls: &AssignorCalls,
) -> Result<GroupConfig, String> {
    let find = |name: &str| configs.find(&format!("group.streams.{name}"));
    let integer_config = |name: &str, default: i32| find(name).map_or(Ok(default), integer);
    let with_bounds = |name: &str, value, min, max| -> Result<_, String> {
        let bounds = (
            integer_config(&format!("min.{name}"), min)?,
            integer_config(&format!("max.{name}"), max)?,
        );
        Ok((integer_config(name, value)?, bounds))
    };
    let session = with_bounds("session.timeout.ms", 45_000, 45_000, 60_000)?;
    let heartbeat = with_bounds("heartbeat.interval.ms", 5_000, 5_000, 15_000)?;
    let assignment = with_bounds("assignment.interval.ms", 1_000, 0, 15_000)?;
    let task_offset = with_bounds("task.offset.interval.ms", 60_000, 15_000, i32::MAX)?;
    let assignor = |name| -> Arc<dyn TaskAssignor + Send + Sync> {
        Arc::new(RecordingAssignor { name, assignor_calls: assignor_calls.clone() })
    };
    let streams = StreamsConfig::default()
        .with_session_timeout_ms(session.0, session.1)
        .with_heartbeat_interval_ms(heartbeat.0, heartbeat.1)
        .with_assignment_interval_ms(assignment.0, assignment.1)
        .with_task_offset_interval_ms(task_offset.0, task_offset.1.0)
        .with_initial_rebalance_delay_ms(integer_config("initial.rebalance.delay.ms", 3_000)?)
        .with_standby_replicas(
            integer_config("num.standby.replicas", 0)?,
            integer_config("max.standby.replicas", 2)?,
        )
        .with_acceptable_recovery_lag(find("acceptable.recovery.lag").map_or(Ok(10_000), integer)?)
        .with_rack_aware_tags(find("rack.aware.assignment.tags").map_or(Ok(Vec::new()), tags)?)
        .with_max_size(integer_config("max.size", i32::MAX)? as usize)
        .with_description_plugin(find("topology.description.plugin.class").is_some())
        .with_assignors(["sticky", "rota", "failing"].map(assignor).into());
    // This config has no effect.
    find("num.warmup.replicas");
    configs.check_all_read()?;
    Ok(GroupConfig::default()
        // The vectors trigger offset expiration with an explicit step.
        .with_retention_check_interval_ms(i64::MAX)
        .with_batch_max_bytes(usize::MAX)
        .with_commit_timeout_ms(i32::MAX)
        .with_streams_groups(streams))
}

pub(super) fn overrides_of(configs: &Fields<'_>) -> Result<StreamsSettings, String> {
    let find = |name: &str| configs.find(&format!("streams.{name}"));
    let integer_config = |name| find(name).map(integer).transpose();
    let mut overrides = StreamsSettings::default();
    overrides.session_timeout_ms = integer_config("session.timeout.ms")?;
    overrides.heartbeat_interval_ms = integer_config("heartbeat.interval.ms")?;
    overrides.assignment_interval_ms = integer_config("assignment.interval.ms")?;
    overrides.initial_rebalance_delay_ms = integer_config("initial.rebalance.delay.ms")?;
    overrides.standby_replicas = integer_config("num.standby.replicas")?;
    overrides.task_offset_interval_ms = integer_config("task.offset.interval.ms")?;
    overrides.acceptable_recovery_lag = find("acceptable.recovery.lag").map(integer).transpose()?;
    overrides.rack_aware_tags = find("rack.aware.assignment.tags").map(tags).transpose()?;
    overrides.assignor = find("assignor.name").and_then(Value::as_str).map(String::from);
    // This config has no effect.
    find("num.warmup.replicas");
    configs.check_all_read().map(|()| overrides)
}
