//! The state of Kafka's shard, rebuilt from the steps of a scenario.

use super::values::patched_group;
use crate::group_classic::apply_patch;
use serde_json::{Map, Value};

/// Timers by name and groups by id.
#[derive(Clone, Default)]
pub(super) struct KafkaState {
    pub(super) timers: Map<String, Value>,
    pub(super) groups: Map<String, Value>,
    /// The timers that groups had when they changed their type. Kafka does not cancel them.
    pub(super) stale_timers: Map<String, Value>,
}

impl KafkaState {
    /// The shard after a step.
    pub(super) fn after(&self, step: &Value) -> Self {
        let mut next = self.clone();
        for field in ["expect", "expect_fixed"] {
            apply_patch(&mut next.timers, &step[field]["timers"], |_, new| new.clone());
        }
        apply_patch(&mut next.groups, &step["expect"]["groups"], patched_group);
        let has_migrated = |name: &String| {
            let id = split_timer_name(name).1;
            next.group(id)["type"] != self.group(id)["type"]
        };
        let migrated_timers = self.timers.iter().filter(|(name, _)| has_migrated(name));
        let migrated_timers: Vec<_> =
            migrated_timers.map(|(name, at)| (name.clone(), at.clone())).collect();
        next.stale_timers.extend(migrated_timers);
        next.stale_timers.retain(|name, at| {
            let is_replaced = next.timers.get(name).is_some_and(|now| now != at);
            step["op"] != "unload" && at.as_i64() > step["now_ms"].as_i64() && !is_replaced
        });
        next
    }

    /// Returns the group, or `Null` if it does not exist.
    pub(super) fn group(&self, id: &str) -> &Value {
        self.groups.get(id).unwrap_or(&Value::Null)
    }

    /// Whether the crate must have this Kafka timer. The crate keeps no timers of the group's
    /// previous type, and only the session timer of a static member that has left temporarily.
    pub(super) fn is_required_timer(&self, timer: &str) -> bool {
        let (kind, group, member) = split_timer_name(timer);
        let has_left_temporarily = self.group(group)["members"][member]["epoch"] == -2;
        let is_stale = self.stale_timers.contains_key(timer) && self.timers.contains_key(timer);
        !(is_stale || kind == "rebalance" && has_left_temporarily)
    }
}

/// Splits a timer name into its kind, group id and member id. The member id may be empty.
fn split_timer_name(timer: &str) -> (&str, &str, &str) {
    let mut parts = timer.splitn(3, '/');
    let mut next = || parts.next().unwrap_or_default();
    (next(), next(), next())
}
