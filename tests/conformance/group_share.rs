//! Replays `group_share` on a `GroupShard`: records, calls, responses and session timers.

mod deviations;

use crate::fields::{Fields, integer};
use crate::image::topic_id;
use crate::pins::{self, check_eq};
use crate::runner::{Outcome, VectorSuite};
use crate::share_group_host::{Host, Record, compacted};
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::broker::{ShareState, ShareStateCall, ShareStateOperation};
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat, ShareTopicOffsets};
use kafka_coordination::group::{GroupConfig, GroupFilter, GroupResponse, GroupSettings};
use kafka_coordination::metadata::{ImageDelta, MetadataImage as _, TopicView};
use kafka_coordination::{
    ErrorCode, RequestId, TopicId, TopicIdPartition, TopicName, TopicPartition,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_share", excluded_files: &[], replay };

enum Call {
    State(ShareStateCall),
    EndOffsets(RequestId, Vec<TopicPartition>),
}

struct Replay {
    host: Host,
    /// The operation of each step so far.
    operations: Vec<String>,
    calls: BTreeMap<i64, Call>,
    overrides: BTreeMap<String, GroupSettings>,
    timers: BTreeMap<String, i64>,
    /// The group and the state epoch of each reset of offsets whose call is not emitted yet.
    resets: Vec<(String, i32)>,
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    for key in ["note", "machine", "deviation_from_step"] {
        scenario.find(key);
    }
    let labels = scenario.find("known_windows").and_then(Value::as_array);
    labels.into_iter().flatten().filter_map(Value::as_str).for_each(pins::report_deviation);
    let mut replay = Replay {
        host: Host::new(config(&scenario.object("config")?)?),
        operations: Vec::new(),
        calls: BTreeMap::new(),
        overrides: BTreeMap::new(),
        timers: BTreeMap::new(),
        resets: Vec::new(),
    };
    let steps = scenario.list("steps")?;
    for (index, step) in steps.iter().enumerate() {
        let expect = deviations::expected_outputs(&steps[..=index]);
        let result = replay.step(&Fields::of(step)?, &expect).or_else(pins::step_error);
        result.map_err(|error| format!("step {index} ({}): {error}", step["op"]))?;
    }
    Ok(Outcome::MatchesKafka)
}

fn config(fields: &Fields<'_>) -> Result<GroupConfig, String> {
    let get = |name: &str, default: i32| {
        fields.find(&format!("group.share.{name}")).map_or(Ok(default), integer)
    };
    let bounded = |name: &str, [min, value, max]: [i32; 3]| -> Result<_, String> {
        let bounds = (get(&format!("min.{name}"), min)?, get(&format!("max.{name}"), max)?);
        Ok((get(name, value)?, bounds))
    };
    let session = bounded("session.timeout.ms", [45_000, 45_000, 60_000])?;
    let heartbeat = bounded("heartbeat.interval.ms", [5_000, 5_000, 15_000])?;
    let assignment = bounded("assignment.interval.ms", [0, 1_000, 15_000])?;
    let share = ShareGroupConfig::default()
        .with_session_timeout_ms(session.0, session.1)
        .with_heartbeat_interval_ms(heartbeat.0, heartbeat.1)
        .with_assignment_interval_ms(assignment.0, assignment.1)
        .with_max_size(get("max.size", 200)? as usize)
        .with_initialize_retry_interval_ms(get("initialize.retry.interval.ms", 30_000)?);
    let timeout_ms = fields.find("offsets.commit.timeout.ms").map_or(Ok(5_000), integer)?;
    fields.check_all_read()?;
    Ok(GroupConfig::default().with_commit_timeout_ms(timeout_ms).with_share_groups(share))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn strings(value: &Value) -> Vec<&str> {
    list(value).iter().filter_map(Value::as_str).collect()
}

pub(crate) fn id_hex(id: TopicId) -> String {
    hex(id.as_bytes())
}

/// An object with a list for each key.
fn grouped(entries: impl IntoIterator<Item = (String, Value)>) -> Value {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for (key, value) in entries {
        lists.entry(key).or_default().push(value);
    }
    json!(lists)
}

pub(crate) fn by_topic_id(partitions: &[TopicIdPartition]) -> Value {
    grouped(partitions.iter().map(|it| (id_hex(it.topic_id), json!(it.partition))))
}

/// The elements of a request's object of topics, each converted by `element`.
fn by_name<T>(
    topics: &Value,
    element: impl Fn(&Value) -> Result<T, String>,
) -> Result<Vec<(&str, Vec<T>)>, String> {
    let topics = topics.as_object().into_iter().flatten();
    topics
        .map(|(name, it)| Ok((&**name, list(it).iter().map(&element).collect::<Result<_, _>>()?)))
        .collect()
}

fn borrowed<'a, T>(topics: &'a [(&str, Vec<T>)]) -> Vec<(&'a str, &'a [T])> {
    topics.iter().map(|(name, elements)| (*name, &**elements)).collect()
}

impl Replay {
    fn step(&mut self, step: &Fields<'_>, expect: &Value) -> Result<(), String> {
        let (request, operation) = (RequestId(self.operations.len() as u64), step.string("op")?);
        self.operations.push(operation.into());
        self.host.now = step.integer("now_ms")?;
        self.host.holds = step.find("hold") == Some(&json!(true));
        self.host.refuses = step.find("refuse") == Some(&json!(true));
        if operation == "reload" {
            self.reload(step)?;
        }
        let first_record = self.host.records.len();
        let mut responses = Vec::from_iter(self.operate(operation, request, step)?);
        self.host.run(|_, _| {});
        if operation == "alter_offsets" {
            self.undo_epoch_bump(step.string("group_id")?, first_record);
        }
        let deferred = std::mem::take(&mut self.host.responses);
        responses.extend(deferred.into_iter().map(|(to, it)| self.response(to, it)));
        responses.sort_by_key(|it| it["to"].as_u64());

        step.find("expect");
        step.find("expect_fixed");
        let mut records: Vec<&Record> = self.host.records[first_record..].iter().collect();
        records.sort_by_key(|(key, _)| &key[4..][..usize::from(key[2]) << 8 | usize::from(key[3])]);
        let records = records.into_iter();
        let records =
            records.map(|it| json!({"key": hex(&it.0), "value": it.1.as_deref().map(hex)}));
        check_eq("records", &list(&expect["records"]), &&*records.collect::<Vec<_>>())?;
        check_eq("responses", &list(&expect["responses"]), &&*responses)?;
        self.check_calls(list(&expect["calls"]))?;
        self.check_timers(&expect["timers"])?;
        step.check_all_read()
    }

    /// Undoes the group epoch that a reset of offsets has in the crate and not in Kafka, so that
    /// the comparison goes on. An epoch that was not bumped by exactly 1 then differs from Kafka's.
    fn undo_epoch_bump(&mut self, group_id: &str, first_record: usize) {
        const GROUP_EPOCH_KEY: [u8; 2] = [0, 11];
        let Some((key, Some(value))) = self.host.records.get(first_record) else { return };
        if key.starts_with(&GROUP_EPOCH_KEY) {
            pins::report_deviation("alter_keeps_epoch");
            let epoch = i32::from_be_bytes(*value[2..].first_chunk().expect("an epoch"));
            self.host.records.remove(first_record);
            self.host.shard.coordinator().inspect().set_share_group_epoch(group_id, epoch - 1);
            self.resets.push((group_id.into(), epoch));
        }
    }

    /// Runs an operation. Returns the response if it is a query.
    fn operate(
        &mut self,
        operation: &str,
        request: RequestId,
        step: &Fields<'_>,
    ) -> Result<Option<Value>, String> {
        let group_id = step.find("group_id").and_then(Value::as_str).unwrap_or_default();
        let topics = step.find("topics").unwrap_or(&Value::Null);
        match operation {
            "commit" | "reload" => {}
            "image" => self.host.apply(&self.delta(step.value("changes")?)?),
            "heartbeat" => {
                let names = topics.is_array().then(|| strings(topics));
                let heartbeat = ShareHeartbeat {
                    group_id,
                    member_id: step.string("member_id")?,
                    member_epoch: step.integer("member_epoch")?,
                    rack_id: step.find("rack_id").and_then(Value::as_str),
                    topics: names.as_deref(),
                    client_id: step.find("client_id").and_then(Value::as_str).unwrap_or("c"),
                    client_host: "/10.0.0.1",
                };
                self.host.run(|shard, env| shard.share_heartbeat(request, &heartbeat, env));
            }
            "timer" => {
                step.string("timer")?;
                self.host.run(|shard, env| shard.coordinator().inspect().fire_timer(env));
            }
            "group_config" => {
                let (config, mut settings) = (step.object("config")?, GroupSettings::default());
                let get = |name| config.find(name).map(integer).transpose();
                settings.share_session_timeout_ms = get("share.session.timeout.ms")?;
                settings.share_heartbeat_interval_ms = get("share.heartbeat.interval.ms")?;
                settings.share_assignment_interval_ms = get("share.assignment.interval.ms")?;
                config.check_all_read()?;
                self.host.shard.coordinator().configure(group_id, settings);
                self.overrides.insert(group_id.into(), settings);
            }
            "describe" => return Ok(Some(self.describe(request, group_id))),
            "list" => {
                let states = strings(step.value("states")?);
                let filter = GroupFilter { states: &states, types: &["share"] };
                let groups = self.host.shard.as_ref().list(&filter).map_err(|it| it.to_string())?;
                let groups =
                    groups.map(|it| (it.group_id, [it.protocol_type, it.state, it.group_type]));
                return Ok(Some(
                    json!({"to": request.0, "groups": groups.collect::<BTreeMap<_, _>>()}),
                ));
            }
            "delete_groups" => {
                let ids = strings(step.value("group_ids")?);
                self.host.run(|shard, env| shard.coordinator().delete_groups(request, &ids, env));
            }
            "alter_offsets" => {
                let topics = by_name(topics, |it| Ok((integer(&it[0])?, integer(&it[1])?)))?;
                let topics = borrowed(&topics);
                self.host.run(|it, env| it.alter_share_offsets(request, group_id, &topics, env));
            }
            "delete_offsets" => {
                let topics = strings(topics);
                self.host.run(|it, env| it.delete_share_offsets(request, group_id, &topics, env));
            }
            "describe_offsets" => {
                let named = by_name(topics, integer)?;
                let named = borrowed(&named);
                let topics = topics.is_object().then_some(&*named);
                self.host.run(|it, env| it.describe_share_offsets(request, group_id, topics, env));
            }
            "result" => self.complete(step)?,
            other => return Err(format!("unknown operation {other}")),
        }
        Ok(None)
    }

    fn delta(&self, changes: &Value) -> Result<ImageDelta, String> {
        let (mut delta, mut counts) = (self.host.delta(), BTreeMap::new());
        for change in list(changes) {
            let id = topic_id(change["id"].as_str().unwrap_or_default())?;
            match change["change"].as_str() {
                Some("create_topic") => {
                    delta.create_topic(id, change["name"].as_str().ok_or("name")?)
                }
                Some("delete_topic") => delta.delete_topic(id),
                Some("add_partitions") => &mut delta,
                _ => return Err(format!("unknown change {change}")),
            };
            let existing = self.host.image.topic_by_id(id).map_or(0, TopicView::partition_count);
            let count = counts.entry(id).or_insert(existing);
            for _ in 0..change["partitions"].as_i64().unwrap_or(0) {
                delta.add_partition(id, *count, &[1]);
                *count += 1;
            }
        }
        Ok(delta)
    }

    fn reload(&mut self, step: &Fields<'_>) -> Result<(), String> {
        if let Some(changes) = step.find("changes") {
            let delta = self.delta(changes)?;
            self.host.image.apply(&delta).map_err(|error| error.to_string())?;
        }
        let mut log = self.host.records.clone();
        for record in step.find("records").map_or(&[][..], list) {
            let [key, value] = ["key", "value"].map(|it| record[it].as_str().map(from_hex));
            log.push((key.ok_or("no key")??, value.transpose()?));
        }
        let mut loaded = if step.string("log")? == "full" { log.clone() } else { compacted(&log) };
        if step.string("log")? == "without_tombstones" {
            loaded.retain(|(_, value)| value.is_some());
        }
        self.host.reload(loaded);
        self.host.records = log;
        for (group_id, settings) in &self.overrides {
            self.host.shard.coordinator().configure(group_id, *settings);
        }
        self.calls.clear();
        self.resets.clear();
        Ok(())
    }

    fn complete(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let [errors, values] = ["errors", "values"].map(|it| step.find(it).unwrap_or(&Value::Null));
        let result = |topic: &str, partition: i32| {
            let code = errors[topic][partition.to_string()].as_i64().filter(|&code| code != 0);
            let code = code.map(|code| ErrorCode::from_code(code as i16).expect("a known code"));
            code.map_or_else(|| Ok(&values[topic][partition.to_string()]), Err)
        };
        match self.calls.remove(&step.integer("call")?).ok_or("no such call")? {
            Call::State(call) => {
                let results = call.request().partitions.iter().map(|(it, _)| {
                    let mut state = ShareState::default();
                    if let [start, count, epoch] = list(result(&id_hex(it.topic_id), it.partition)?)
                    {
                        state.start_offset = integer(start).expect("an offset");
                        state.delivery_complete_count = integer(count).expect("a count");
                        state.leader_epoch = integer(epoch).expect("an epoch");
                    }
                    Ok(state)
                });
                let results: Vec<_> = results.collect();
                self.host
                    .run(|shard, env| shard.share_state_completed(call.complete(results), env));
            }
            Call::EndOffsets(request, partitions) => {
                let offsets = partitions.iter().map(|it| {
                    result(&it.topic, it.partition).map(|it| integer(it).expect("an offset"))
                });
                self.host.run(|shard, _| shard.end_offsets_found(request, offsets));
            }
        }
        Ok(())
    }

    fn describe(&self, request: RequestId, group_id: &str) -> Value {
        let image = &self.host.image;
        let group = match self.host.shard.describe_share_group(group_id, image) {
            Ok(group) => group,
            Err(error) => return json!({"to": request.0, "error": error.code().code()}),
        };
        let members = group.members.iter().map(|it| {
            let name = |id| image.topic_by_id(id).expect("it exists").name().to_owned();
            let member = json!({
                "member_epoch": it.epoch,
                "rack_id": it.rack_id.as_deref(),
                "client_id": &*it.client_id,
                "client_host": &*it.client_host,
                "topics": it.topics.iter().map(TopicName::as_str).collect::<Vec<_>>(),
                "assignment": grouped(it.assignment.iter().map(|it| (name(it.topic_id), json!(it.partition)))),
            });
            (it.member_id.to_string(), member)
        });
        json!({
            "to": request.0,
            "state": group.state,
            "group_epoch": group.epoch,
            "assignment_epoch": group.assignment_epoch,
            "assignor": "simple",
            "members": members.collect::<Map<_, _>>(),
        })
    }

    fn response(&self, RequestId(to): RequestId, response: GroupResponse) -> Value {
        match response {
            GroupResponse::ShareGroupHeartbeat(Err(error))
            | GroupResponse::ShareGroupOffsets(Err(error)) => {
                json!({"to": to, "error": error.code().code()})
            }
            GroupResponse::ShareGroupHeartbeat(Ok(it)) => json!({
                "to": to,
                "member_epoch": it.member_epoch,
                "heartbeat_interval_ms": it.heartbeat_interval_ms,
                "assignment": it.assignment.as_deref().map(by_topic_id),
            }),
            GroupResponse::ShareGroupOffsets(Ok(topics)) => {
                let operation = &self.operations[to as usize];
                let topics = topics.iter().map(|it| (it.name.to_string(), topic(operation, it)));
                json!({"to": to, "topics": topics.collect::<Map<_, _>>()})
            }
            GroupResponse::DeleteGroups(groups) => {
                let groups = groups.iter().map(|(id, result)| {
                    (id.to_string(), json!(result.err().map_or(0, |it| it.code().code())))
                });
                json!({"to": to, "groups": groups.collect::<Map<_, _>>()})
            }
            other => panic!("{other:?}"),
        }
    }

    /// Matches the emitted calls with the expected ones, and gives them their numbers.
    fn check_calls(&mut self, expected: &[Value]) -> Result<(), String> {
        let lookups = self.host.lookups.drain(..).map(|(id, it)| Call::EndOffsets(id, it));
        let calls = self.host.calls.drain(..).map(Call::State).chain(lookups);
        let mut calls: Vec<_> = calls.map(|call| (call.to_json(), call)).collect();
        for (call, _) in &mut calls {
            let is_reset =
                |it: &mut (String, i32)| call["group_id"] == it.0 && call["state_epoch"] == it.1;
            let reset = self.resets.extract_if(.., is_reset).next();
            if let Some((_, epoch)) = reset {
                call["state_epoch"] = json!(epoch - 1);
            }
        }
        let unmatched = |calls: &[(Value, Call)]| calls.iter().map(|it| it.0.clone()).collect();
        if pins::has_diverged() {
            pins::record_output("calls", Value::Array(unmatched(&calls)));
        }
        for call in expected {
            let mut fields = call.as_object().ok_or("not a call")?.clone();
            let number = integer(&fields.remove("call").unwrap_or_default())?;
            if call["type"] == "end_offsets" {
                fields.remove("group_id");
            }
            let Some(index) = calls.iter().position(|it| it.0.as_object() == Some(&fields)) else {
                return check_eq("call", &vec![call.clone()], &unmatched(&calls));
            };
            self.calls.insert(number, calls.remove(index).1);
        }
        check_eq("further calls", &Vec::new(), &unmatched(&calls))
    }

    fn check_timers(&mut self, changed: &Value) -> Result<(), String> {
        for (name, deadline) in changed.as_object().into_iter().flatten() {
            match deadline.as_i64() {
                Some(deadline) => self.timers.insert(name.clone(), deadline),
                None => self.timers.remove(name),
            };
        }
        let inspect = self.host.shard.coordinator().inspect();
        let sessions = inspect.share_sessions().map(|(group, member, deadline)| {
            (format!("session/{group}/{member}"), deadline.expect("a session").as_millis())
        });
        check_eq("timers", &self.timers, &sessions.collect())
    }
}

fn topic(operation: &str, topic: &ShareTopicOffsets) -> Value {
    let id = (topic.topic_id != TopicId::ZERO).then(|| id_hex(topic.topic_id));
    if operation == "delete_offsets" {
        return json!({"id": id, "error": topic.error.code()});
    }
    let partitions = topic.partitions.iter().map(|it| match operation {
        "alter_offsets" => json!([it.partition, it.error.code()]),
        _ => json!([it.partition, it.error.code(), it.start_offset, it.leader_epoch, it.lag]),
    });
    json!({"id": id, "partitions": partitions.collect::<Vec<_>>()})
}

impl Call {
    fn to_json(&self) -> Value {
        let request = match self {
            Self::State(call) => call.request(),
            Self::EndOffsets(_, partitions) => {
                let partitions =
                    partitions.iter().map(|it| (it.topic.to_string(), json!(it.partition)));
                return json!({"type": "end_offsets", "partitions": grouped(partitions)});
            }
        };
        let is_initialize = request.operation == ShareStateOperation::Initialize;
        let partitions = request.partitions.iter().map(|(it, state)| {
            let with_offset = is_initialize.then(|| json!([it.partition, state.start_offset]));
            (id_hex(it.topic_id), with_offset.unwrap_or_else(|| json!(it.partition)))
        });
        let mut call = json!({"group_id": &*request.group_id, "partitions": grouped(partitions)});
        call["type"] = json!(match request.operation {
            ShareStateOperation::Initialize => "initialize",
            ShareStateOperation::Delete => "delete",
            ShareStateOperation::ReadSummary => "summary",
            other => panic!("{other:?}"),
        });
        if is_initialize {
            call["state_epoch"] = json!(request.partitions[0].1.state_epoch);
        }
        call
    }
}
