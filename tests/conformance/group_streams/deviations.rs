//! Recognises the steps in which the crate fixes a defect of Kafka's streams groups that the
//! vectors do not label.

use super::Replay;
use super::requests::offset_of;
use super::values::{ROLES, task_list, topology_of};
use crate::group_deviations::{OutputPair, array_items, expected};
use crate::pins;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::streams::{
    CurrentTasks, InspectedStreamsGroup, StatusCode, StreamsGroupError, StreamsMemberDescription,
    Task,
};
use kafka_coordination::group_record::{StreamsTopology, Subtopology};
use kafka_coordination::metadata::{MetadataImage, TopicView};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

impl Replay {
    /// Returns the name of the deviation after which this step and later steps may differ from
    /// Kafka's. Call it before running the step.
    pub(super) fn possible_deviation(&mut self, step: &Value) -> Option<&'static str> {
        self.deviation_of_heartbeat(step)
            .or_else(|| {
                let count =
                    |name: &str| self.image.topic_by_name(name).map(TopicView::partition_count);
                let topologies = self.topologies.as_object()?.values();
                let mut topologies = topologies.filter_map(|it| topology_of(it).ok());
                topologies.any(|it| depends_on_order(&it, count)).then_some(ORDER_RULE)
            })
            .or_else(|| {
                expected(step).get("assignor")?;
                let inspect = self.coordinator.inspect();
                let mut groups = inspect.streams_groups();
                groups
                    .any(|(_, it)| has_task_with_two_candidates(&it, &step["request"]))
                    .then_some(QUOTA_RULE)
            })
    }

    /// Expects the codes of Kafka 4.4.1 for a negative topology epoch, and for another topology of
    /// the group's epoch.
    pub(super) fn expect_topology_error(&mut self, step: &Value, outputs: &mut [OutputPair]) {
        let request = &step["request"];
        let Some(topology) = request["topology"].as_str() else { return };
        let Some((_, expected, _)) = outputs.iter_mut().find(|it| it.0 == "response") else {
            return;
        };
        let (epoch, kafka) =
            (self.topologies[topology]["epoch"].clone(), &self::expected(step)["response"]);
        let (rule, code) = if epoch.as_i64() < Some(0) && kafka["error"] == -1 {
            ("negative_topology_epoch", ErrorCode::StreamsInvalidTopology)
        } else if kafka["error_message"] == StreamsGroupError::TopologyUpdate.to_string()
            && self.group_of(request).is_some_and(|it| epoch == it.description.topology.epoch)
        {
            ("other_topology_of_same_epoch", ErrorCode::StreamsInvalidTopologyEpoch)
        } else {
            return;
        };
        pins::report_deviation(rule);
        *expected = json!({"error": code.code(), "error_message": true});
    }

    /// Whether Kafka fences a heartbeat without task lists that may have the member's previous
    /// epoch.
    pub(super) fn is_fenced_retry(&mut self, step: &Value) -> bool {
        let request = &step["request"];
        if expected(step)["response"]["error"] != ErrorCode::FencedMemberEpoch.code()
            || has_task_lists(request)
        {
            return false;
        }
        let group = self.group_of(request);
        group.as_ref().and_then(|group| tasks_of_sender(group, request)).is_some_and(|tasks| {
            // Kafka overwrites the previous epoch of a member that waits for tasks.
            request["member_epoch"] == tasks.previous_epoch || tasks.previous_epoch == tasks.epoch
        })
    }

    fn group_of(&mut self, request: &Value) -> Option<InspectedStreamsGroup> {
        let inspect = self.coordinator.inspect();
        inspect.streams_groups().find(|(id, _)| request["group_id"] == *id).map(|(_, group)| group)
    }

    fn deviation_of_heartbeat(&mut self, step: &Value) -> Option<&'static str> {
        let request = &step["request"];
        let (response, group) = (&expected(step)["response"], self.group_of(request)?);
        let members = &group.description.members;
        if array_items(&response["status"])
            .any(|it| *it == StatusCode::ShutdownApplication.number())
            && !members.is_empty()
            && members.iter().all(|member| member.epoch == -2)
        {
            return Some("shutdown_outlives_static_members");
        }
        let is_replaced = |member: &&StreamsMemberDescription| {
            request["member_id"] == *member.member_id
                || member.instance_id.as_deref().is_some_and(|it| request["instance_id"] == it)
        };
        if request["member_epoch"] == 0
            && request["rack_id"].is_null()
            && members.iter().filter(is_replaced).any(|member| member.rack_id.is_some())
        {
            return Some("rack_survives_join");
        }
        let tasks = tasks_of_sender(&group, request)?;
        let is_reported = |task: &Task| {
            let mut lists = ROLES.iter().flat_map(|(_, role)| task_list(&request[role])).flatten();
            lists.any(|(id, partitions)| {
                *id == *task.subtopology && partitions.contains(&task.partition)
            })
        };
        let is_gone = |task: &Task| {
            let subtopologies = group.description.topology.subtopologies.iter();
            let inputs = subtopologies.filter(|it| *it.id == *task.subtopology).flat_map(inputs);
            let mut topics = inputs.filter_map(|name| self.image.topic_by_name(name));
            topics.all(|topic| topic.partition_count() <= task.partition)
        };
        let mut held = tasks.assigned.tasks.iter().chain(tasks.pending.tasks.iter());
        (response["error"] == ErrorCode::InvalidRequest.code()
            && held.any(|(_, task)| is_reported(task) && is_gone(task)))
        .then_some("own_task_refused")
    }
}

/// The rule for a task whose state two members have: Kafka may try only one that is at its quota.
pub(crate) const QUOTA_RULE: &str = "candidate_at_quota";

/// The offsets in the step's own request count too, though the group does not have them yet.
fn has_task_with_two_candidates(group: &InspectedStreamsGroup, request: &Value) -> bool {
    let reported = array_items(&request["offsets"]).filter_map(|it| offset_of(it).ok());
    let reported =
        reported.map(|it| (request["member_id"].as_str(), Task::new(it.subtopology, it.partition)));
    let held = group.description.members.iter().flat_map(|member| {
        let offsets = member.task_offsets.iter().map(|(task, _)| task);
        member
            .assignment
            .standby
            .iter()
            .chain(offsets)
            .map(|it| (Some(&*member.member_id), it.clone()))
    });
    let mut candidates = BTreeMap::new();
    held.chain(reported).any(|(member, task)| *candidates.entry(task).or_insert(member) != member)
}

/// Pins the assignment of each described member that has Kafka's tasks and further ones, while its
/// group is not stable.
pub(super) fn expect_pending_tasks(outputs: &mut [OutputPair]) {
    let Some((_, expected, actual)) = outputs.iter_mut().find(|it| it.0 == "group") else { return };
    if pins::has_diverged() || expected["group_state"] == "Stable" {
        return;
    }
    let tasks = |member: &Value| {
        let mut tasks = BTreeSet::new();
        for (_, role) in ROLES {
            for (id, partitions) in task_list(&member["assignment"][role]).into_iter().flatten() {
                tasks.extend(partitions.into_iter().map(|it| (role, id.to_string(), it)));
            }
        }
        tasks
    };
    for (id, member) in
        expected.get_mut("members").and_then(Value::as_object_mut).into_iter().flatten()
    {
        let (of_kafka, own) = (tasks(member), tasks(&actual["members"][id]));
        if of_kafka != own && of_kafka.is_subset(&own) {
            pins::report_deviation("pending_tasks_not_described");
            pin("assignment", member, &actual["members"][id]);
        }
    }
}

fn tasks_of_sender<'g>(
    group: &'g InspectedStreamsGroup,
    request: &Value,
) -> Option<&'g CurrentTasks> {
    let mut members = group.description.members.iter().zip(&group.members);
    members.find(|(it, _)| request["member_id"] == *it.member_id).map(|(_, member)| &member.tasks)
}

fn has_task_lists(request: &Value) -> bool {
    ROLES.iter().any(|(_, role)| !request[role].is_null())
}

fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &String> {
    let repartitions = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartitions)
}

pub(super) const ORDER_RULE: &str = "repartition_count_depends_on_order";

/// Whether Kafka can fix the partition count of a repartition topic before it knows the largest
/// input: a writer has an input below the topic's largest upstream count, which the writer's source
/// topics and fixed topics do not have.
pub(super) fn depends_on_order(
    topology: &StreamsTopology,
    existing_count: impl Fn(&str) -> Option<i32>,
) -> bool {
    let mut given = BTreeMap::new();
    for subtopology in &topology.subtopologies {
        let sources = subtopology.source_topics.iter();
        given.extend(sources.filter_map(|name| Some((name, existing_count(name)?))));
        let fixed = subtopology.repartition_source_topics.iter().filter(|it| it.partitions != 0);
        given.extend(fixed.map(|topic| (&topic.name, topic.partitions)));
    }
    let writes = || {
        let sinks = topology.subtopologies.iter().flat_map(|writer| {
            writer.repartition_sink_topics.iter().map(move |sink| (writer, sink))
        });
        sinks.filter(|(_, sink)| !given.contains_key(sink))
    };
    let mut largest = given.clone();
    for (writer, sink) in topology.subtopologies.iter().flat_map(|_| writes()) {
        let count = inputs(writer).chain([sink]).filter_map(|it| largest.get(it)).max().copied();
        largest.extend(count.map(|count| (sink, count)));
    }
    writes().any(|(writer, sink)| {
        let is_below = |counts: &BTreeMap<_, _>, topic| counts.get(topic) < largest.get(sink);
        inputs(writer).all(|it| is_below(&given, it))
            && inputs(writer).any(|it| is_below(&largest, it))
    })
}

/// The tasks and endpoints that the crate sends although Kafka does not. They change nothing else,
/// so they are pinned, and the rest of the scenario is still compared.
#[derive(Clone, Default)]
pub(super) struct Repetitions {
    /// By group and member: the member epochs within which the member's tasks have changed, until
    /// it reports them.
    unconfirmed: BTreeMap<[String; 2], Vec<Value>>,
    /// By group: the last endpoint epoch and list, and the members that were sent both.
    informed: BTreeMap<String, (Value, BTreeSet<String>)>,
    /// The groups whose endpoint epoch the crate has bumped, and Kafka has not.
    renumbered: BTreeSet<String>,
}

impl Repetitions {
    /// Changes the expected response of a step where one of the two rules applies.
    pub(super) fn apply(&mut self, step: &Value, outputs: &mut [OutputPair]) {
        if step["op"] == "reload" {
            *self = Self::default();
        } else if step["op"] == "rollback" || step["op"] == "replay" {
            self.informed.clear();
        }
        if let Some((_, expected, actual)) = outputs.iter_mut().find(|it| it.0 == "response")
            && [&*expected, &*actual].iter().all(|it| it["member_epoch"].as_i64() >= Some(0))
            && !pins::has_diverged()
        {
            self.repeat_tasks(&step["request"], expected, actual);
            self.repeat_endpoints(&step["request"], expected, actual);
        }
    }

    fn repeat_tasks(&mut self, request: &Value, expected: &mut Value, actual: &Value) {
        let key = ["group_id", "member_id"].map(|field| request[field].to_string());
        let epoch = &request["member_epoch"];
        if !expected["tasks"].is_null() {
            if expected["member_epoch"] == *epoch {
                self.unconfirmed.entry(key).or_default().push(epoch.clone());
            }
        } else if has_task_lists(request) {
            self.unconfirmed.remove(&key);
        } else if self.unconfirmed.get(&key).is_some_and(|epochs| epochs.contains(epoch))
            && !actual["tasks"].is_null()
        {
            pins::report_deviation("unconfirmed_tasks_not_repeated");
            pin("tasks", expected, actual);
        }
    }

    fn repeat_endpoints(&mut self, request: &Value, expected: &mut Value, actual: &Value) {
        let [group, member] = ["group_id", "member_id"].map(|field| request[field].to_string());
        if !actual["endpoints"].is_null() {
            let sent = json!([expected["endpoint_epoch"], actual["endpoints"]]);
            let (last, members) = self.informed.entry(group.clone()).or_default();
            if std::mem::replace(last, sent) != *last {
                members.clear();
            }
            let may_be_stale = members.insert(member) || request["member_epoch"] == 0;
            if may_be_stale && expected["endpoints"].is_null() {
                pins::report_deviation("stale_endpoints");
                self.renumbered.insert(group.clone());
            }
        }
        if self.renumbered.contains(&group) {
            pin("endpoint_epoch", expected, actual);
            if expected["endpoints"].is_null() != actual["endpoints"].is_null() {
                pin("endpoints", expected, actual);
            }
        }
    }
}

/// Pins a field of the crate's response, in place of comparing it.
fn pin(field: &str, expected: &mut Value, actual: &Value) {
    pins::record_output(field, &actual[field]);
    expected[field] = actual[field].clone();
}
