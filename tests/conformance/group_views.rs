//! Builds the `GroupView` of a group from its JSON form in the `group_offsets` vectors.

use kafka_coordination::Timestamp;
use kafka_coordination::group::offsets::{
    ClassicState, ClassicView, ConsumerView, GroupView, MemberView, OffsetToCommit, Topics,
};
use serde_json::Value;

/// Calls `callback` with the `GroupView` that a request of this member is validated against.
pub(crate) fn with_view<R>(
    view: Option<&Value>,
    member_id: &str,
    instance_id: Option<&str>,
    callback: impl FnOnce(Option<&GroupView<'_>>) -> R,
) -> R {
    let Some(view) = view else { return callback(None) };
    let subscribes = |topic: &str| {
        let topics = view["subscribed_topics"].as_array();
        topics.is_some_and(|topics| topics.iter().any(|other| other == topic))
    };
    let is_known = view["subscribed_topics"].is_array() && view["unresolved_expression"] != true;
    let topics = if is_known { Topics::Known(&subscribes) } else { Topics::Unknown };
    let time = |name: &str| view[name].as_i64().map(Timestamp::from_millis);
    let member = view["members"].get(member_id);
    match view["type"].as_str() {
        Some("classic") => {
            let instance_member = instance_id.and_then(|instance_id| {
                let mut members = view["members"].as_object()?.iter();
                let found = members.find(|(_, member)| member["instance"] == instance_id)?;
                Some(found.0.as_str())
            });
            callback(Some(&GroupView::Classic(ClassicView {
                state: match view["state"].as_str() {
                    Some("Empty") => ClassicState::Empty,
                    Some("PreparingRebalance") => ClassicState::PreparingRebalance,
                    Some("CompletingRebalance") => ClassicState::CompletingRebalance,
                    Some("Stable") => ClassicState::Stable,
                    Some("Dead") => ClassicState::Dead,
                    other => panic!("unknown state {other:?}"),
                },
                state_time: time("state_timestamp_ms"),
                protocol_type: view["protocol_type"].as_str(),
                generation: as_i32(&view["generation"]),
                topics,
                has_member: member.is_some(),
                instance_member,
                has_pending_members: view["pending_members"]
                    .as_i64()
                    .is_some_and(|count| count > 0),
            })))
        }
        Some("consumer") => {
            let assignment_epoch = |offset: &OffsetToCommit<'_>| {
                let id = format!("{:032x}", offset.topic_id.as_u128());
                let partition = offset.partition.to_string();
                let epoch = |name| member?.get(name)?.get(&id)?.get(&partition).map(as_i32);
                epoch("assigned").or_else(|| epoch("revoking"))
            };
            callback(Some(&GroupView::Consumer(ConsumerView {
                empty_since: time("empty_since_ms"),
                topics,
                member: member.map(|member| MemberView {
                    epoch: as_i32(&member["epoch"]),
                    is_classic: member["classic"] == true,
                    assignment_epoch: &assignment_epoch,
                }),
            })))
        }
        Some("share") => callback(Some(&GroupView::Share)),
        other => panic!("unknown type {other:?}"),
    }
}

fn as_i32(value: &Value) -> i32 {
    value.as_i64().and_then(|number| i32::try_from(number).ok()).expect("a number of 32 bits")
}
