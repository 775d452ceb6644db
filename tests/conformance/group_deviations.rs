//! Recognises the steps of `group_classic` and `group_moves` in which the crate fixes a defect of
//! Kafka's classic groups that the vectors do not label. Each check reads the vector and the
//! crate's state before the step, which still equals Kafka's.

use crate::group_consumer::Record;
use crate::group_driver::Driver;
use crate::pins;
use crate::value::from_hex;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::protocol::{
    Assignment, Subscription, TopicPartitions, subscribed_topics,
};
use kafka_coordination::group::{ClassicGroupState, InspectedClassicGroup, InspectedClassicMember};
use kafka_coordination::group_record::{GroupRecord, List};
use kafka_coordination::metadata::{ClusterImage, MetadataImage as _, TopicView};
use serde_json::Value;
use std::collections::BTreeSet;

/// The rule for a sweep in which Kafka deletes an offset of an empty classic group, less than one
/// retention after its commit.
pub(crate) const FRESH_COMMIT: &str = "fresh_commit_to_empty_classic_group";

/// The rule for a heartbeat that replaces a static member, and leaves one of its settings out.
pub(crate) const INHERITED_SETTING: &str = "static_member_inherits_setting";

impl Driver {
    /// Returns the name of the deviation that may affect the last of `steps`. Call it before
    /// running that step.
    pub(crate) fn possible_deviation(
        &mut self,
        steps: &[Value],
        timeout_ms: i64,
    ) -> Option<&'static str> {
        let step = steps.last()?;
        if rolls_back_received_member_id(steps, self.now, timeout_ms) {
            return Some("received_member_id_rolled_back");
        }
        let inspect = self.coordinator.inspect();
        let is_empty = |group: &InspectedClassicGroup<'_>| {
            group.state == ClassicGroupState::Empty && group.protocol_type.is_some()
        };
        if step["op"] == "sweep" {
            let mut groups = inspect.classic().filter(is_empty);
            let now_ms = self.now;
            return groups.any(|it| has_fresh_commit(&it, steps, now_ms)).then_some(FRESH_COMMIT);
        }
        let group = inspect.classic().find(|group| step["group_id"] == group.group_id)?;
        let sender = group.members.iter().find(|member| step["member_id"] == member.member_id);
        if step["op"] == "sync"
            && step["protocol_name"].as_str().is_some_and(|name| Some(name) != group.protocol)
            && sender.is_some_and(|member| may_have_lost_generation(member, steps))
        {
            return Some("sync_for_a_lost_generation");
        }
        if group.protocol_type != Some("consumer") {
            return None;
        }
        if step["op"] == "consumer_heartbeat" && step["member_epoch"] == 0 {
            let has_revoking_member = group.members.iter().any(is_revoking);
            if has_revoking_member {
                return Some("upgrade_frees_partitions_being_revoked");
            }
            let has_gone = group.members.iter().any(|it| has_gone_partition(it, &self.image));
            return has_gone.then_some("upgrade_assigns_partitions_that_are_gone");
        }
        if !is_static_rejoin(step) || group.state != ClassicGroupState::Stable {
            return None;
        }
        let instance_id = step["group_instance_id"].as_str();
        let member = group.members.iter().find(|member| member.instance_id == instance_id)?;
        let protocol =
            array_items(&step["protocols"]).find(|it| it["name"].as_str() == group.protocol)?;
        let subscription = from_hex(protocol["metadata"].as_str()?).ok()?;
        let topics = |bytes| Some(subscribed_topics(bytes).ok()?.iter().collect::<BTreeSet<_>>());
        if topics(member.subscription)? != topics(&subscription)? {
            return Some("static_member_changes_topics");
        }
        is_revoking(member).then_some("static_member_restarts_while_revoking")
    }
}

/// Whether an empty group has been so for the default retention, and got a commit in that time.
fn has_fresh_commit(group: &InspectedClassicGroup<'_>, steps: &[Value], now_ms: i64) -> bool {
    let is_old = |time_ms: i64| now_ms - time_ms >= 7 * 24 * 3_600_000;
    let mut commits =
        steps.iter().filter(|it| it["op"] == "commit_offset" && it["group_id"] == group.group_id);
    group.changed.is_some_and(|time| is_old(time.as_millis()))
        && commits.any(|commit| !commit["now_ms"].as_i64().is_some_and(is_old))
}

/// Whether the sender of the last step, a `SyncGroup`, may have received its protocol name from an
/// earlier coordinator: this one has not sent it the generation, and the group was loaded or a
/// `JoinGroup` has listed the name.
fn may_have_lost_generation(member: &InspectedClassicMember<'_>, steps: &[Value]) -> bool {
    let Some(sync) = steps.last() else { return false };
    let since_load = steps.rsplit(|step| step["op"] == "load").next().unwrap_or_default();
    let mut responses = since_load.iter().flat_map(|step| array_items(&expected(step)["answers"]));
    let was_sent_generation = responses.any(|response| {
        response["error"] == "NONE"
            && response["member_id"] == member.member_id
            && response["generation_id"] == sync["generation_id"]
    });
    let mut protocols = since_load.iter().flat_map(|join| array_items(&join["protocols"]));
    let is_loaded = since_load.len() < steps.len();
    !was_sent_generation && (is_loaded || protocols.any(|it| it["name"] == sync["protocol_name"]))
}

/// Whether a member has joined with an owned partition that is not in its assignment.
fn is_revoking(member: &InspectedClassicMember<'_>) -> bool {
    let partitions = |topics: List<'_, TopicPartitions<'_>>| {
        let mut all = BTreeSet::new();
        for topic in &topics {
            all.extend(topic.partitions.iter().map(|index| (topic.topic.to_string(), index)));
        }
        all
    };
    let owned = Subscription::decode(member.subscription).map(|it| partitions(it.owned));
    let assigned = Assignment::decode(member.assignment).map(|it| partitions(it.partitions));
    !owned.unwrap_or_default().is_subset(&assigned.unwrap_or_default())
}

/// Whether a member's assignment has a partition that its topic lacks.
fn has_gone_partition(member: &InspectedClassicMember<'_>, image: &ClusterImage) -> bool {
    let Ok(assignment) = Assignment::decode(member.assignment) else { return false };
    assignment.partitions.iter().any(|it| {
        let topic = it.topic.as_str().and_then(|name| image.topic_by_name(name));
        let count = topic.map(TopicView::partition_count);
        count.is_some_and(|count| it.partitions.iter().any(|index| !(0..count).contains(&index)))
    })
}

/// Whether Kafka's records for this `ConsumerGroupHeartbeat` replace a member by one with a setting
/// that the request does not have.
pub(crate) fn inherits_setting(request: &Value, expect: &Value) -> bool {
    let inherits = |record: &Value| {
        let key = from_hex(record["key"].as_str()?).ok()?;
        let value = from_hex(record["value"].as_str()?).ok()?;
        let record = GroupRecord::decode(&key, Some(&value)).ok()?;
        let GroupRecord::ConsumerGroupMemberMetadata { value: Some(member), .. } = record else {
            return None;
        };
        let settings = [
            ("subscribed_topic_names", !member.topics.is_empty()),
            ("subscribed_topic_regex", member.regex.is_some_and(|regex| !regex.is_empty())),
            ("server_assignor", member.assignor.is_some()),
            ("rack_id", member.rack_id.is_some()),
        ];
        Some(settings.iter().any(|&(field, is_set)| is_set && request[field].is_null()))
    };
    let deletes_member = |record: &Value| {
        record["value"].is_null() && record["key"].as_str().is_some_and(|it| it.starts_with("0005"))
    };
    let records = array_items(&expect["records"]).chain(array_items(&expect["refused_records"]));
    request["member_epoch"] == 0
        && records.skip_while(|it| !deletes_member(it)).find_map(inherits) == Some(true)
}

/// The rule for the last of `steps`, if Kafka's records give a static member of a consumer group
/// another rack than an earlier step.
pub(crate) fn rack_change(steps: &[Value]) -> Option<&'static str> {
    let rack = |record: &Value| {
        let key = from_hex(record["key"].as_str()?).ok()?;
        let value = from_hex(record["value"].as_str()?).ok()?;
        let record = GroupRecord::decode(&key, Some(&value)).ok()?;
        let GroupRecord::ConsumerGroupMemberMetadata { value: Some(member), .. } = record else {
            return None;
        };
        Some((member.instance_id?.to_string(), member.rack_id.map(|it| it.to_string())))
    };
    let racks = |step| {
        let records = ["records", "refused_records"].map(|it| array_items(&expected(step)[it]));
        records.into_iter().flatten().filter_map(rack)
    };
    let (step, earlier) = steps.split_last()?;
    let is_changed = |(instance_id, new)| {
        earlier.iter().flat_map(racks).any(|(id, old)| id == instance_id && old != new)
    };
    racks(step).any(is_changed).then_some("static_member_changes_rack")
}

pub(crate) fn is_static_rejoin(step: &Value) -> bool {
    step["op"] == "join" && step["member_id"] == "" && step["group_instance_id"].is_string()
}

/// Returns the steps since the last `commit` or `unload`.
pub(crate) fn uncommitted(steps: &[Value]) -> &[Value] {
    let is_commit_or_unload = |step: &Value| step["op"] == "commit" || step["op"] == "unload";
    steps.rsplit(is_commit_or_unload).next().unwrap_or_default()
}

/// Whether the write of a static member's rejoin times out in the last step, which begins at
/// `start_ms`, although the member has already received a different response to that request.
fn rolls_back_received_member_id(steps: &[Value], start_ms: i64, timeout_ms: i64) -> bool {
    let end_ms = steps.last().and_then(|step| step["now_ms"].as_i64()).unwrap_or(start_ms);
    let uncommitted_steps = uncommitted(steps);
    let responses =
        || uncommitted_steps.iter().flat_map(|step| array_items(&expected(step)["answers"]));
    uncommitted_steps.iter().filter(|join| is_static_rejoin(join) && join["write"] == "held").any(
        |join| {
            let deadline = join["now_ms"].as_i64().unwrap_or_default() + timeout_ms;
            let mut join_responses =
                responses().filter(|response| response["request"] == join["request"]);
            array_items(&expected(join)["records"]).next().is_some()
                && (start_ms + 1..=end_ms).contains(&deadline)
                && join_responses.any(|response| response["error"] != "COORDINATOR_NOT_AVAILABLE")
        },
    )
}

/// Clears the assignments that Kafka 4.4.0 returns in `DescribeGroups` for a rebalancing classic
/// group.
pub(crate) fn clear_stale_assignments(response: &mut Value) {
    let groups = response.get_mut("groups").and_then(Value::as_array_mut).into_iter().flatten();
    let is_rebalancing =
        |state: &Value| state == "PreparingRebalance" || state == "CompletingRebalance";
    for group in groups.filter(|group| is_rebalancing(&group["state"])) {
        let members = group.get_mut("members").and_then(Value::as_array_mut).into_iter().flatten();
        for assignment in members.filter_map(|member| member.get_mut("assignment")) {
            if *assignment != "" {
                pins::report_deviation("describe_shows_last_generation");
                *assignment = "".into();
            }
        }
    }
}

/// Replaces the time in which the crate stores that a consumer or streams group has become empty at
/// `now_ms` with Kafka's 0. Any other time stays, and so differs from the vector.
pub(crate) fn clear_empty_times(records: &mut [Record], now_ms: i64) {
    const MEMBER_METADATA: [i16; 2] = [5, 19];
    const TARGET_ASSIGNMENT_METADATA: [i16; 2] = [6, 20];
    // Both values end with the time, as their only tagged field.
    let tagged_time = [&[1, 0, 8][..], &(now_ms - 60_000).to_be_bytes()].concat();
    let mut has_removed_member = false;
    for (key, value) in records {
        let record_type = i16::from_be_bytes([key[0], key[1]]);
        if MEMBER_METADATA.contains(&record_type) {
            has_removed_member = value.is_none();
        } else if TARGET_ASSIGNMENT_METADATA.contains(&record_type)
            && has_removed_member
            && let Some(untagged) = value.as_ref().and_then(|it| it.strip_suffix(&*tagged_time))
        {
            pins::report_deviation("empty_group_stores_its_time");
            *value = Some([untagged, &[0]].concat());
        }
    }
}

/// Returns the expected outputs of a step once the labelled defects are fixed.
pub(crate) fn expected(step: &Value) -> &Value {
    step.get("expect_fixed").unwrap_or_else(|| &step["expect"])
}

pub(crate) fn array_items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// One output of a step: its name, the expected value and the actual value.
pub(crate) type OutputPair = (&'static str, Value, Value);

/// Expects `UNKNOWN_MEMBER_ID` in place of Kafka's `GROUP_ID_NOT_FOUND` for a heartbeat with a member
/// epoch, if `may_join` the classic group that has the request's group id.
pub(crate) fn expect_rejoin<'a>(
    request: &Value,
    mut groups: impl Iterator<Item = InspectedClassicGroup<'a>>,
    may_join: impl Fn(&InspectedClassicGroup<'a>) -> bool,
    outputs: &mut [OutputPair],
) {
    if let Some((_, expected, _)) = outputs.iter_mut().find(|it| it.0 == "response")
        && expected["error"] == ErrorCode::GroupIdNotFound.code()
        && request["member_epoch"].as_i64() > Some(0)
        && groups.any(|group| request["group_id"] == group.group_id && may_join(&group))
    {
        pins::report_deviation("removed_member_of_classic_group");
        expected["error"] = ErrorCode::UnknownMemberId.code().into();
    }
}

/// Expects `REBALANCE_IN_PROGRESS` in place of Kafka's response to a `SyncGroup` during a load.
pub(crate) fn expect_rejoin_during_load(step: &Value, outputs: &mut [OutputPair]) {
    let responses = outputs.iter_mut().filter(|it| it.0 == "answers" && step["op"] == "sync");
    for response in responses.filter_map(|it| it.1.as_array_mut()).flatten() {
        if response["error"] == "COORDINATOR_LOAD_IN_PROGRESS" {
            pins::report_deviation("sync_during_load");
            response["error"] = "REBALANCE_IN_PROGRESS".into();
        }
    }
}

/// Compares the outputs of a step. If they differ and `deviation` returns a name that explains the
/// difference, the comparison with Kafka stops. From this step on, the crate's outputs are compared
/// with a stored copy of its earlier outputs (a pin).
pub(crate) fn compare_or_pin<'a>(
    outputs: &[OutputPair],
    deviation: impl FnOnce() -> Option<&'a str>,
) -> Result<(), String> {
    if !pins::has_diverged()
        && outputs.iter().any(|(_, expected, actual)| expected != actual)
        && let Some(deviation) = deviation()
    {
        pins::report_divergence(deviation);
    }
    for (what, expected, actual) in outputs {
        if pins::has_diverged() {
            pins::record_output(what, actual);
        } else if expected != actual {
            return Err(format!("{what}\n  expected {expected}\n  actual   {actual}"));
        }
    }
    Ok(())
}
