//! Responses, records and groups in the JSON format of the vectors.

use crate::group_classic::apply_patch;
use crate::group_consumer::by_topic;
use crate::group_driver::response_value;
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::group::protocol::{Assignment, HIGHEST_VERSION};
use kafka_coordination::group::{
    GroupResponse, InspectedClassicGroup, InspectedClassicMember, InspectedConsumerMember,
    MemberState, OwnedPartition,
};
use kafka_coordination::{RequestId, Timestamp, TopicId, TopicIdPartition, TopicName};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(super) fn response_with_assignment_value(request: RequestId, response: GroupResponse) -> Value {
    let GroupResponse::ConsumerGroupHeartbeat(Ok(response)) = response else {
        return response_value(request, response);
    };
    let partitions = |owned: &[OwnedPartition]| {
        by_topic(owned.iter().map(|owned| owned.partition), |id| Some(topic_id_hex(id)))
    };
    json!({
        "request": format!("r{}", request.0), "error": "NONE", "member_epoch": response.member_epoch,
        "heartbeat_interval_ms": response.heartbeat_interval_ms,
        "assignment": response.assignment.as_deref().map(partitions),
    })
}

pub(super) fn topic_id_hex(id: TopicId) -> String {
    format!("{:032x}", id.as_u128())
}

/// Drops fields with default values, which the vectors omit. Also drops the member id of a
/// `ConsumerGroupHeartbeat` response, which the member already knows.
pub(super) fn without_defaults(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let is_heartbeat = fields.contains_key("heartbeat_interval_ms");
            let is_default = |key: &str, value: &Value| {
                value.is_null()
                    || value == ""
                    || value == false
                    || value.as_array().is_some_and(Vec::is_empty)
                    || (key == "generation_id" && value == -1)
                    || (key == "member_id" && is_heartbeat)
            };
            let fields = fields.iter().filter(|(key, value)| !is_default(key, value));
            let fields = fields.map(|(key, value)| {
                let value = match (key.as_str(), value) {
                    // The vectors sort the assignments in responses differently.
                    ("assignment", Value::String(bytes)) => assignment_value(bytes),
                    ("assignments", Value::Object(members)) => {
                        let members = members.iter().map(|(id, bytes)| {
                            (id.clone(), bytes.as_str().map_or(Value::Null, assignment_value))
                        });
                        Value::Object(members.collect())
                    }
                    _ => without_defaults(value),
                };
                (key.clone(), value)
            });
            Value::Object(fields.collect())
        }
        Value::Array(items) => items.iter().map(without_defaults).collect(),
        value => value.clone(),
    }
}

/// Decodes an assignment to JSON with sorted topics. Bytes that are not an assignment stay a
/// hexadecimal string.
fn assignment_value(bytes: &str) -> Value {
    let raw = from_hex(bytes).unwrap_or_default();
    let Ok(assignment) = Assignment::decode(&raw) else { return bytes.into() };
    let topics = assignment.partitions.iter().map(|topic| {
        let partitions: Vec<i32> = topic.partitions.iter().collect();
        (topic.topic.to_string(), partitions)
    });
    let topics: BTreeMap<String, Vec<i32>> = topics.collect();
    json!([assignment.version.min(HIGHEST_VERSION), topics, assignment.user_data])
}

/// Removes the duplicate groups, or consumer group members, that Kafka lists after the write of a
/// deletion has failed (`twice_after_failed_write`). Returns whether there were duplicates.
pub(super) fn remove_duplicates(response: &mut Value) -> bool {
    let before = response.clone();
    if let Some(Value::Array(groups)) = response.get_mut("groups") {
        groups.dedup_by(|one, other| one == other && one.get("type").is_some());
        let members = groups.iter_mut().filter_map(|it| it.get_mut("members")?.as_array_mut());
        members.for_each(Vec::dedup);
    }
    *response != before
}

/// Sorts runs of adjacent per-member records by key: records of the same type, and the tombstones
/// of members that are removed together. Kafka writes them in hash table order.
pub(super) fn sort_member_records(mut records: Vec<Value>) -> Vec<Value> {
    let key = |record: &Value| record["key"].as_str().unwrap_or_default().to_owned();
    let key_type = |record: &Value| key(record)[..4].to_owned();
    for run in records.chunk_by_mut(|one, next| key_type(one) == key_type(next)) {
        run.sort_by_key(key);
    }
    let is_member_tombstone = |record: &Value| {
        record["value"].is_null() && ["0005", "0007", "0008"].contains(&&*key_type(record))
    };
    for run in
        records.chunk_by_mut(|one, next| is_member_tombstone(one) && is_member_tombstone(next))
    {
        run.sort_by_key(|record| key(record)[4..].to_owned());
    }
    records
}

/// Applies a patch to a group. A change of type replaces the group.
pub(super) fn patched_group(old: &Value, new: &Value) -> Value {
    let mut group = old.as_object().cloned().unwrap_or_default();
    if new.get("type").is_some() {
        group = Map::new();
    }
    for (key, value) in new.as_object().into_iter().flatten() {
        if key == "members" || key == "assignments" {
            let mut entries =
                group.get(key).and_then(Value::as_object).cloned().unwrap_or_default();
            apply_patch(&mut entries, value, |_, new| new.clone());
            group.insert(key.clone(), entries.into());
        } else {
            group.insert(key.clone(), value.clone());
        }
    }
    group.into()
}

pub(super) fn classic_value(group: &InspectedClassicGroup<'_>) -> Value {
    let members = |predicate: fn(&&InspectedClassicMember<'_>) -> bool| {
        let members = group.members.iter().filter(predicate).map(|member| member.member_id);
        members.collect::<Vec<_>>()
    };
    let mut pending: Vec<_> = group.pending.iter().map(|(id, _)| *id).collect();
    pending.sort_unstable();
    let assignments = group.members.iter();
    let assignments: Map<String, Value> =
        assignments.map(|it| (it.member_id.to_owned(), hex(it.assignment).into())).collect();
    json!({
        "type": "classic", "state": group.state.name(), "generation": group.generation,
        "leader": group.leader.as_deref(), "protocol_type": group.protocol_type,
        "protocol": group.protocol,
        "state_timestamp_ms": group.changed.map_or(-1, Timestamp::as_millis),
        "order": members(|_| true),
        "awaiting_join": members(|member| member.awaits_join),
        "awaiting_sync": members(|member| member.awaits_sync),
        "pending_join": pending, "assignments": assignments,
    })
}

pub(super) fn consumer_member_value(member: &InspectedConsumerMember) -> Value {
    let assignment = &member.assignment;
    let owned = |owned: &[OwnedPartition]| {
        let mut topics: BTreeMap<String, BTreeMap<String, i32>> = BTreeMap::new();
        for OwnedPartition { partition, epoch } in owned {
            let topic = topics.entry(topic_id_hex(partition.topic_id)).or_default();
            topic.insert(partition.partition.to_string(), *epoch);
        }
        json!(topics)
    };
    let state = match assignment.state {
        MemberState::Stable => "STABLE",
        MemberState::Unrevoked => "UNREVOKED_PARTITIONS",
        MemberState::Unreleased => "UNRELEASED_PARTITIONS",
        MemberState::Unknown => "UNKNOWN",
    };
    let topics: Vec<&str> = member.topics.iter().map(TopicName::as_str).collect();
    let target = member.target.iter().copied();
    json!({
        "epoch": assignment.epoch, "former_epoch": assignment.former_epoch, "state": state,
        "instance_id": member.instance_id, "rack_id": member.rack_id, "topics": topics,
        "regex": member.expression, "assigned": owned(&assignment.assigned),
        "pending": owned(&assignment.pending),
        "target": by_topic(target.map(|it: TopicIdPartition| it), |id| Some(topic_id_hex(id))),
        "classic": member.classic.as_ref().map(|(session_timeout_ms, protocols)| {
            json!({"session_timeout_ms": session_timeout_ms, "protocols": protocols})
        }),
    })
}
