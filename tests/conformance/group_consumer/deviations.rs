//! Recognises, from the test vector alone, the steps in which the crate fixes a Kafka defect that
//! the vector does not label.

use super::Replay;
use crate::fields::{Fields, check_eq};
use crate::group_deviations::{INHERITED_SETTING, array_items, expected, inherits_setting};
use crate::pins;
use serde_json::Value;

const UNRELEASED_INSTANCE_ID: i16 = 111;

impl Replay {
    /// Whether Kafka rejects a static member's join with `UNRELEASED_INSTANCE_ID` although that
    /// same member owns the instance id.
    pub(super) fn is_own_instance_id_unreleased(&self, step: &Value) -> bool {
        let request = &step["request"];
        let expect = step.get("expect_fixed").unwrap_or_else(|| &step["expect"]);
        let sender = || {
            let group = self.groups.get(request["group_id"].as_str()?)?;
            group["members"].get(request["member_id"].as_str()?)
        };
        expect["response"]["error"] == UNRELEASED_INSTANCE_ID
            && sender().is_some_and(|member| member["instance_id"] == request["instance_id"])
    }

    /// Runs a static member's join that Kafka wrongly rejects, pins its outputs (stores them for
    /// comparison with later runs) and restores the coordinator. The rejected join changed nothing
    /// in Kafka, so the comparison continues from the state before the request.
    pub(super) fn step_on_copy(
        &mut self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<(), String> {
        pins::report_deviation("static_member_refused_for_itself");
        let before =
            (self.coordinator.clone(), self.write_in_flight.clone(), self.compared_records);
        for (what, expected, actual) in self.step(op, step, expect)? {
            if what == "response" && !pins::has_diverged() {
                check_eq("rejected as in Kafka", &false, &(expected == actual))?;
            }
            pins::record_output(what, actual);
        }
        (self.coordinator, self.write_in_flight, self.compared_records) = before;
        Ok(())
    }

    /// Returns the name of the deviation (an intended difference from Kafka) that may affect a
    /// step. Call it before running the step.
    pub(super) fn possible_deviation(&self, step: &Value) -> Option<&'static str> {
        if inherits_setting(&step["request"], expected(step)) {
            return Some(INHERITED_SETTING);
        }
        let group = self.groups.get(step["group_id"].as_str()?)?;
        let members = group["members"].as_object()?;
        let target_has_unsubscribed_topic = |member: &Value| {
            let regex = member["subscribed_topic_regex"].as_str().unwrap_or_default();
            let Some(matched_topics) = step["topics"].get(regex) else { return false };
            let mut assigned = member["target_assignment"].as_object().into_iter().flatten();
            assigned.any(|(topic, _)| {
                array_items(matched_topics)
                    .chain(array_items(&member["subscribed_topic_names"]))
                    .all(|it| it != topic)
            })
        };
        let is_target_stale = step["op"] == "resolved"
            && group["group_epoch"] == group["assignment_epoch"]
            && members.values().any(target_has_unsubscribed_topic);
        is_target_stale.then_some("regex_matches_nothing")
    }
}
