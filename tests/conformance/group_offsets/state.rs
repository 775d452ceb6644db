//! Compares committed and pending transactional offsets with those that the scenario expects.

use super::Replay;
use crate::fields::check_eq;
use kafka_coordination::Timestamp;
use kafka_coordination::group::offsets::InspectedOffset;
use kafka_coordination::group_record::{GroupRecord, OffsetCommitValue};
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl<'a> Replay<'a> {
    pub(super) fn compare_offsets(&mut self, expected: &'a Value) -> Result<(), String> {
        for (name, key_length) in [("offsets", 3), ("staged", 4)] {
            let expected_offsets =
                if key_length == 3 { &mut self.committed } else { &mut self.pending_offsets };
            for change in expected[name].as_array().into_iter().flatten() {
                let change = change.as_array().ok_or("not a list")?;
                let key = json!(change[..key_length]).to_string();
                if change[key_length].is_null() {
                    expected_offsets.remove(&key);
                } else {
                    expected_offsets.insert(key, &change[key_length]);
                }
            }
        }
        let offsets = self.state_machine.inspect();
        let mut log_offsets_by_sequence = BTreeMap::new();
        let mut to_entry =
            |key: String, offset: &InspectedOffset, expected_offsets: &BTreeMap<String, &Value>| {
                let log_offset = expected_offsets.get(&key).map_or(&Value::Null, |value| &value[6]);
                log_offsets_by_sequence.insert(offset.sequence, log_offset.as_i64());
                (key, offset_value(offset, log_offset))
            };
        let key =
            |offset: &InspectedOffset| json!([*offset.group_id, *offset.topic, offset.partition]);
        let committed: BTreeMap<_, _> = { offsets.committed.iter() }
            .map(|offset| to_entry(key(offset).to_string(), offset, &self.committed))
            .collect();
        let pending_offsets: BTreeMap<_, _> = { offsets.staged.iter() }
            .map(|(producer_id, offset)| {
                let mut key = key(offset);
                key.as_array_mut().expect("a list").insert(0, json!(producer_id));
                to_entry(key.to_string(), offset, &self.pending_offsets)
            })
            .collect();
        let values = |expected_offsets: &BTreeMap<String, &Value>| {
            expected_offsets.iter().map(|(key, value)| (key.clone(), (*value).clone())).collect()
        };
        check_eq("committed offsets", &values(&self.committed), &committed)?;
        check_eq(
            "pending transactional offsets",
            &values(&self.pending_offsets),
            &pending_offsets,
        )?;
        check_eq("order of records", &true, &log_offsets_by_sequence.values().is_sorted())
    }
}

fn offset_value(offset: &InspectedOffset, log_offset: &Value) -> Value {
    let key = [0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    let Ok(GroupRecord::OffsetCommit { value: Some(value), .. }) =
        GroupRecord::decode(&key, Some(&offset.value))
    else {
        return Value::Null;
    };
    let OffsetCommitValue { leader_epoch, metadata, commit_time, topic_id, .. } = value;
    json!([
        value.offset,
        leader_epoch.unwrap_or(-1),
        metadata.to_string(),
        commit_time.as_millis(),
        offset.expires.map(Timestamp::as_millis),
        format!("{:032x}", topic_id.as_u128()),
        log_offset,
    ])
}
