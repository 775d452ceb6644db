//! The config of a scenario, and the assignors that the vectors were recorded with.

use crate::fields::{Fields, integer};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::assignor::{
    Assignor, AssignorError, GroupAssignment, GroupSpec, MemberSpec, Subscriptions,
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// An assignor whose result does not depend on the order of Kafka's hash tables. `block` gives each
/// subscriber a contiguous range of partitions, `rota` assigns round-robin, and `failing` returns
/// an error.
pub(crate) struct StubAssignor {
    name: &'static str,
    /// The calls of all stub assignors of a coordinator.
    assignor_calls: AssignorCalls,
}

pub(super) type AssignorCalls = Arc<Mutex<Vec<Value>>>;

impl StubAssignor {
    /// The default assignor. Its calls are not compared.
    pub(crate) fn default_assignor() -> Arc<dyn Assignor + Send + Sync> {
        Arc::new(Self { name: "block", assignor_calls: AssignorCalls::default() })
    }
}

impl Assignor for StubAssignor {
    fn name(&self) -> &str {
        self.name
    }

    fn assign(&self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        if self.name == "failing" {
            return Err(AssignorError::Failed { reason: "it always does".into() });
        }
        let homogeneous = group.subscriptions == Subscriptions::Same;
        let call = json!({"assignor": self.name, "homogeneous": homogeneous});
        self.assignor_calls.lock().expect("the lock is not poisoned").push(call);
        let mut member_partitions = vec![Vec::new(); group.members.len()];
        let mut assigned = 0;
        for (index, topic) in (0..).zip(group.topics) {
            let has_topic = |(_, member): &(usize, &MemberSpec<'_>)| member.topics.contains(&index);
            let subscribers = group.members.iter().enumerate().filter(has_topic);
            let subscribers: Vec<usize> = subscribers.map(|(member, _)| member).collect();
            let count = topic.partitions.unwrap_or_default() as usize;
            for partition in 0..count {
                if subscribers.is_empty() {
                    continue;
                }
                let member = match self.name {
                    "block" => subscribers[partition * subscribers.len() / count],
                    _ => subscribers[assigned % subscribers.len()],
                };
                assigned += 1;
                member_partitions[member]
                    .push((index, i32::try_from(partition).expect("few partitions")));
            }
        }
        Ok(GroupAssignment::new(member_partitions))
    }
}

pub(super) fn config_of(
    configs: &Fields<'_>,
    assignor_calls: &AssignorCalls,
) -> Result<GroupConfig, String> {
    let config_value = |name: &str| configs.find(&format!("group.consumer.{name}")).map(integer);
    let with_bounds = |name: &str, value: i32, min: i32, max: i32| -> Result<_, String> {
        let min = config_value(&format!("min.{name}")).transpose()?.unwrap_or(min);
        let max = config_value(&format!("max.{name}")).transpose()?.unwrap_or(max);
        Ok((config_value(name).transpose()?.unwrap_or(value), (min, max)))
    };
    let (session, session_bounds) = with_bounds("session.timeout.ms", 45_000, 45_000, 60_000)?;
    let (interval, interval_bounds) = with_bounds("heartbeat.interval.ms", 5_000, 5_000, 15_000)?;
    let (assignment, assignment_bounds) = with_bounds("assignment.interval.ms", 1_000, 0, 15_000)?;
    let max_size: Option<i32> = config_value("max.size").transpose()?;
    configs.check_all_read()?;
    let stub = |name| {
        let stub: Arc<dyn Assignor + Send + Sync> =
            Arc::new(StubAssignor { name, assignor_calls: assignor_calls.clone() });
        stub
    };
    Ok(GroupConfig::default()
        .with_hash_seed(3)
        // The vectors trigger offset expiration with an explicit step.
        .with_retention_check_interval_ms(i64::MAX)
        .with_batch_max_bytes(usize::MAX)
        .with_commit_timeout_ms(i32::MAX)
        .with_consumer_session_timeout_ms(session, session_bounds)
        .with_consumer_heartbeat_interval_ms(interval, interval_bounds)
        .with_consumer_assignment_interval_ms(assignment, assignment_bounds)
        .with_consumer_group_max_size(max_size.map_or(usize::MAX, |size| size as usize))
        .with_consumer_assignors(["block", "rota", "failing"].map(stub).into()))
}
