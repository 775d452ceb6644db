//! The requests of a scenario, and their responses.

use super::Replay;
use super::values::{
    as_slices, str_of, task_list, tasks_value, topics_value, topology_of, without_empty_fields,
};
use crate::fields::{Fields, integer};
use crate::group_deviations::{OutputPair, array_items};
use bytes::Bytes;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, OffsetToCommit, OffsetsAnswer, Producer,
};
use kafka_coordination::group::streams::{
    EndpointPartitions, StreamsHeartbeat, StreamsHeartbeatResponse, TaskOffset,
};
use kafka_coordination::group::{ClassicGroupError, GroupProtocol, GroupResponse, JoinGroup};
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use serde_json::{Map, Value, json};

/// Reads a nullable list, converting each element with `read`.
fn list_of<'a, T>(
    value: Option<&'a Value>,
    read: impl Fn(&'a Value) -> Result<T, String>,
) -> Result<Option<Vec<T>>, String> {
    value.map(|list| array_items(list).map(read).collect()).transpose()
}

pub(super) fn offset_of(entry: &Value) -> Result<TaskOffset<'_>, String> {
    let (partition, offset) = (integer(&entry[1])?, integer(&entry[2])?);
    Ok(TaskOffset { subtopology: str_of(&entry[0])?, partition, offset })
}

impl Replay {
    pub(super) fn heartbeat(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let request = step.object("request")?;
        let find = |key| request.find(key).filter(|value| !value.is_null());
        let string = |key| find(key).map(str_of).transpose();
        let topology = string("topology")?.map(|name| topology_of(&self.topologies[name]));
        let topology = topology.transpose()?;
        let tasks = |role| find(role).map(task_list).transpose();
        let tasks = [tasks("active")?, tasks("standby")?, tasks("warmup")?];
        let [active, standby, warmup] = tasks.each_ref().map(|list| list.as_deref().map(as_slices));
        let tags = list_of(find("tags"), |pair| Ok((str_of(&pair[0])?, str_of(&pair[1])?)))?;
        let offsets = list_of(find("offsets"), offset_of)?;
        let end_offsets = list_of(find("end_offsets"), offset_of)?;
        let endpoint =
            find("endpoint").map(|it| Ok::<_, String>((str_of(&it[0])?, integer(&it[1])?)));
        let heartbeat = StreamsHeartbeat {
            group_id: request.string("group_id")?,
            member_id: request.string("member_id")?,
            member_epoch: request.integer("member_epoch")?,
            endpoint_epoch: find("endpoint_epoch").map_or(Ok(0), integer)?,
            instance_id: string("instance_id")?,
            rack_id: string("rack_id")?,
            rebalance_timeout_ms: find("rebalance_timeout_ms").map_or(Ok(-1), integer)?,
            topology: topology.as_ref(),
            active_tasks: active.as_deref(),
            standby_tasks: standby.as_deref(),
            warmup_tasks: warmup.as_deref(),
            process_id: string("process_id")?,
            user_endpoint: endpoint.transpose()?,
            client_tags: tags.as_deref(),
            task_offsets: offsets.as_deref(),
            task_end_offsets: end_offsets.as_deref(),
            shutdown_application: find("shutdown").is_some_and(|it| it == true),
            client_id: step.find("client_id").map_or(Ok("c"), str_of)?,
            client_host: "/10.0.0.1",
            version: step.find("version").map_or(Ok(1), integer)?,
        };
        let id = self.request;
        self.with_coordinator(|coordinator, env| {
            coordinator.streams_heartbeat(id, &heartbeat, env);
        });
        request.check_all_read()
    }

    pub(super) fn classic_join(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let join = JoinGroup {
            version: 9,
            group_id: step.string("group_id")?,
            member_id: "",
            instance_id: None,
            client_id: "c",
            client_host: "/10.0.0.1",
            session_timeout_ms: 1_800_000,
            rebalance_timeout_ms: 1_800_000,
            protocol_type: "consumer",
            protocols: &[GroupProtocol { name: "range", metadata: &Bytes::new() }],
        };
        let request = self.request;
        self.with_coordinator(|coordinator, env| coordinator.join(request, &join, env));
        Ok(())
    }

    /// Commits, fetches or deletes an offset. The scenario only checks whether the request is
    /// permitted, so call this on a copy.
    pub(super) fn try_offset_request(
        mut self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<Vec<OutputPair>, String> {
        let (request, group_id) = (self.request, step.string("group_id")?);
        if op == "reads_topic" {
            let partitions = [(step.string("topic")?, 0)];
            self.with_coordinator(|groups, env| {
                groups.delete_offsets(request, group_id, &partitions, env);
            });
        } else if op == "may_fetch" {
            let (member_id, epoch) = (step.find("member_id"), step.integer("member_epoch")?);
            let member_id = member_id.and_then(Value::as_str);
            let fetch = FetchOffsets {
                group_id,
                member_id,
                epoch,
                require_stable: false,
                partitions: None,
            };
            self.with_coordinator(|groups, env| groups.fetch_offsets(request, &fetch, env));
        } else {
            let caller = Caller {
                version: step.integer("version")?,
                member_id: step.string("member_id")?,
                instance_id: None,
                epoch: step.integer("member_epoch")?,
            };
            let offsets = &[OffsetToCommit {
                topic: step.string("topic")?,
                topic_id: TopicId::ZERO,
                partition: step.integer("partition")?,
                offset: 0,
                leader_epoch: None,
                metadata: "",
            }];
            let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
            if step.find("transactional").is_some_and(|it| it == true) {
                let producer = Producer { id: 1, epoch: 0 };
                self.with_coordinator(|groups, env| {
                    groups.stage_offsets(request, producer, &commit, env);
                });
            } else {
                self.with_coordinator(|groups, env| groups.commit_offsets(request, &commit, env));
            }
        }
        compare(&self.take_outputs().1.ok_or("no response")?, expect)
    }
}

/// Pairs a response with the step's expected response.
pub(super) fn compare(
    response: &GroupResponse,
    expect: &Fields<'_>,
) -> Result<Vec<OutputPair>, String> {
    let code = match response {
        GroupResponse::StreamsGroupHeartbeat(Ok(response)) => {
            return compare_heartbeat(response, expect);
        }
        GroupResponse::StreamsGroupHeartbeat(Err(error)) => {
            let mut expected = expect.value("response")?.clone();
            expected["error_message"] = json!(!expected["error_message"].is_null());
            let has_message = error.code() != ErrorCode::UnknownServerError;
            let actual = json!({"error": error.code().code(), "error_message": has_message});
            return Ok(vec![("response", expected, actual)]);
        }
        GroupResponse::Offsets(OffsetsAnswer::Delete(result)) => {
            let is_subscribed = result.as_ref().is_ok_and(|errors| !errors.places().is_empty());
            return Ok(vec![("reads", expect.value("reads")?.clone(), is_subscribed.into())]);
        }
        GroupResponse::Offsets(
            OffsetsAnswer::Commit(Err(error)) | OffsetsAnswer::Fetch(Err(error)),
        ) => Some(error.code()),
        GroupResponse::Offsets(_) => None,
        GroupResponse::DeleteGroups(groups) => groups[0].1.err().map(|error| error.code()),
        GroupResponse::JoinGroup(join) => join.result.as_ref().err().map(ClassicGroupError::code),
        response => return Err(format!("unexpected {response:?}")),
    };
    Ok(vec![("error", expect.value("error")?.clone(), json!(code.map_or(0, ErrorCode::code)))])
}

fn compare_heartbeat(
    response: &StreamsHeartbeatResponse,
    expect: &Fields<'_>,
) -> Result<Vec<OutputPair>, String> {
    let mut expected = json!({
        "settings": [5_000, 60_000, 10_000],
        "status": [],
        "tasks": null,
        "endpoint_epoch": 0,
        "endpoints": null,
    });
    for (key, value) in expect.object("response")?.entries() {
        expected[key] = value.clone();
    }
    let mut actual = json!({
        "member_epoch": response.member_epoch,
        "settings": [
            response.heartbeat_interval_ms,
            response.task_offset_interval_ms,
            response.acceptable_recovery_lag,
        ],
        "status": response.status.iter().map(|it| it.code.number()).collect::<Value>(),
        "tasks": response.tasks.as_ref().map(tasks_value),
        "endpoint_epoch": response.endpoint_epoch,
        "endpoints": response.endpoints.as_ref().map(|it| it.iter().map(endpoint_value).collect::<Value>()),
    });
    for endpoints in
        [&mut expected, &mut actual].map(|it| it["endpoints"].as_array_mut()).into_iter().flatten()
    {
        endpoints.sort_by_cached_key(|entry| {
            ["endpoint", "active", "standby"].map(|it| entry[it].to_string())
        });
    }
    let field = |key, default| expect.find(key).cloned().unwrap_or(default);
    let epochs = response.topology_epochs;
    let topology_epochs =
        json!([epochs.current, epochs.description.stored, epochs.description.failed]);
    Ok(vec![
        ("response", expected, actual),
        ("create", field("create", json!([])), topics_value(&response.topics_to_create)),
        // `gate` is the current, stored and failed topology epochs.
        ("gate", field("gate", json!([0, -1, -1])), topology_epochs),
    ])
}

fn endpoint_value(entry: &EndpointPartitions) -> Value {
    let topics = |topics: &[(TopicName, Vec<i32>)]| -> Map<_, _> {
        topics.iter().map(|(topic, partitions)| (topic.to_string(), json!(partitions))).collect()
    };
    without_empty_fields(json!({
        "endpoint": [entry.endpoint.host, entry.endpoint.port],
        "active": topics(&entry.active),
        "standby": topics(&entry.standby),
    }))
}
