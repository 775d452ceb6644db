//! Recognises, from the vector alone, the sweeps in which Kafka deletes an offset that the crate
//! keeps.

use super::Replay;
use crate::fields::{Fields, check_eq};
use crate::group_deviations::{FRESH_COMMIT, array_items, expected};
use crate::pins::{self, Recording};
use crate::runner::named_scenario;
use kafka_coordination::{Monotonic, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl Replay<'_> {
    /// Whether Kafka deletes offsets of an empty classic group in this step, less than `retention_ms`
    /// after their commit. If so, this runs the step, and checks that the crate deletes exactly
    /// Kafka's other offsets. The later steps depend on Kafka's log, and cannot be replayed.
    pub(super) fn keeps_fresh_commits(
        &mut self,
        step: &Value,
        retention_ms: i64,
    ) -> Result<bool, String> {
        let now_ms = step["now_ms"].as_i64().ok_or("no time")?;
        let key_of = |change: &Value| json!([change[0], change[1], change[2]]).to_string();
        let is_fresh = |change: &&Value| {
            let group = change[0].as_str().and_then(|id| self.groups.get(id));
            let view = group.map_or(&Value::Null, |group| group.view);
            let offset = self.committed.get(&key_of(change)).copied().unwrap_or(&Value::Null);
            let (commit_time, expire_time) = (offset[3].as_i64(), &offset[4]);
            view["type"] == "classic"
                && view["state"] == "Empty"
                && expire_time.is_null()
                && commit_time.is_some_and(|time| now_ms.saturating_sub(time) < retention_ms)
        };
        let (fresh, others): (Vec<_>, Vec<_>) =
            array_items(&expected(step)["offsets"]).partition(is_fresh);
        if step["op"] != "sweep" || fresh.is_empty() {
            return Ok(false);
        }
        pins::report_divergence(FRESH_COMMIT);
        for change in others {
            self.committed.remove(&key_of(change));
        }
        self.expire_offsets(Monotonic::from_millis(now_ms), Timestamp::from_millis(now_ms));
        let kept = self.state_machine.inspect().committed.into_iter();
        let kept = kept.map(|it| json!([*it.group_id, *it.topic, it.partition]).to_string());
        let expected: BTreeSet<_> = self.committed.keys().cloned().collect();
        check_eq("kept offsets", &expected, &kept.collect()).map(|()| true)
    }
}

/// No vector of the repository has this case, so one is changed: its group is empty before the commit.
#[test]
fn the_sweep_of_a_fresh_commit_is_recognised() {
    let mut scenario =
        named_scenario("group_offsets/rules.jsonl", "expiry_classic_waits_from_empty").unwrap();
    let steps = scenario["steps"].as_array_mut().unwrap();
    steps.retain(|step| step["op"] != "sweep" || step["expect"]["records"] != json!([]));
    let [_, commit, emptied, sweep] = &mut **steps else { panic!("{steps:?}") };
    let emptied_at = commit["now_ms"].as_i64().unwrap() - 1;
    emptied["now_ms"] = commit["now_ms"].clone();
    emptied["view"]["state_timestamp_ms"] = emptied_at.into();
    sweep["now_ms"] = (emptied_at + 7 * 24 * 3_600_000).into();
    assert_eq!(Replay::run(&Fields::of(&scenario).unwrap()).err(), None);
    assert!(!Recording::take().is_empty());
}
