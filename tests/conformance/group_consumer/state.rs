//! Compares the groups and timers that the scenario expects with the coordinator's.

use super::{Replay, group_value};
use crate::fields::{Fields, integer};
use crate::group_deviations::OutputPair;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

impl Replay {
    /// Returns the deadlines of the members' session and rebalance timeouts, by timer name.
    pub(super) fn actual_deadlines(&mut self) -> BTreeMap<String, i64> {
        let mut deadlines = BTreeMap::new();
        for group in self.groups.keys() {
            for member in self.coordinator.inspect().consumer_members(group) {
                let timers = [("session", member.session), ("rebalance", member.rebalance)];
                for (name, at) in timers {
                    if let Some(at) = at {
                        let id = self
                            .generated_ids
                            .get(&*member.member_id)
                            .map_or(&*member.member_id, String::as_str);
                        let name = format!("{name}/{group}/{id}");
                        deadlines.insert(name, at.as_millis());
                    }
                }
            }
        }
        deadlines
    }

    pub(super) fn timers(&mut self, expect: &Fields<'_>) -> Result<OutputPair, String> {
        if expect.find("timers").is_some() {
            for (name, deadline) in expect.object("timers")?.entries() {
                if deadline.is_null() {
                    self.deadlines.remove(name);
                } else {
                    self.deadlines.insert(name.to_owned(), integer(deadline)?);
                }
            }
        }
        let mut ignored = BTreeSet::new();
        let mut member_timers = BTreeSet::new();
        for (group, description) in &self.groups {
            for (member, value) in description["members"].as_object().into_iter().flatten() {
                member_timers.insert(format!("session/{group}/{member}"));
                member_timers.insert(format!("rebalance/{group}/{member}"));
                if value["member_epoch"] == -2 {
                    ignored.insert(format!("rebalance/{group}/{member}"));
                }
            }
        }
        let is_compared = |name: &String| member_timers.contains(name) && !ignored.contains(name);
        let mut expected = self.deadlines.clone();
        expected.retain(|name, _| is_compared(name));
        let mut actual = self.actual_deadlines();
        actual.retain(|name, _| !ignored.contains(name));
        Ok(("timers", json!(expected), json!(actual)))
    }

    pub(super) fn described_groups(&mut self, expect: &Fields<'_>) -> Result<OutputPair, String> {
        let changed = expect.find("groups").and_then(Value::as_array).into_iter().flatten();
        for change in changed {
            let id = change["group_id"].as_str().ok_or("a group without id")?;
            if change.get("error").is_some() {
                self.groups.insert(id.to_owned(), Value::Null);
                continue;
            }
            let group = self.groups.entry(id.to_owned()).or_insert(Value::Null);
            let mut members = group["members"].as_object().cloned().unwrap_or_default();
            *group = change.clone();
            for (member, value) in change["members"].as_object().into_iter().flatten() {
                if value.is_null() {
                    members.remove(member);
                } else {
                    members.insert(member.clone(), value.clone());
                }
            }
            group["members"] = members.into();
        }
        let mut actual = Map::new();
        for id in self.groups.keys() {
            let group = self.coordinator.inspect().consumer_group(id, &self.image);
            let group = group.map_or(Value::Null, |group| group_value(id, &group, &self.image));
            actual.insert(id.clone(), self.with_scenario_ids(&group));
        }
        Ok(("groups", json!(self.groups), actual.into()))
    }
}
