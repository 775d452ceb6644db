//! Consumer groups: the consumer part of Kafka's `GroupMetadataManager`, driven step by step.

mod config;
mod deviations;
mod reconciliation;
mod state;
mod values;

use crate::fields::{Fields, integer};
use crate::group_deviations::{
    OutputPair, clear_empty_times, compare_or_pin, expect_rejoin, rack_change,
};
use crate::group_driver::FixedUuidRandom;
use crate::group_records;
use crate::image::topic_id;
use crate::pins::{self, check_eq};
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::group::{
    ClassicGroupState, ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, GroupConfig,
    GroupCoordinator, GroupEnv, GroupOutput, GroupResponse, GroupSettings, GroupWrite, LeaveGroup,
    LeavingMember, OwnedPartition, ResolvedExpressions, TopicExpression, may_commit,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage, TopicView};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId, TopicIdPartition};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(crate) use config::StubAssignor;
use config::{AssignorCalls, config_of};
use reconciliation::reconcile_one_member;
pub(crate) use values::{by_topic, group_value, partitions_of};

/// Vectors of one shard of consumer groups, and of the reconciliation of one member.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_consumer", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    if scenario.find("member").is_some() {
        return reconcile_one_member(scenario);
    }
    Replay::run(scenario)
}

/// A coordinator with its log, and the state that the scenario expects.
struct Replay {
    config: GroupConfig,
    assignor_calls: AssignorCalls,
    coordinator: GroupCoordinator,
    image: ClusterImage,
    log: Vec<Record>,
    /// The write in flight.
    write_in_flight: Option<GroupWrite>,
    /// The number of records in the next batch that were already compared.
    compared_records: usize,
    now: i64,
    request_count: u64,
    /// The groups and timeouts that the scenario has described so far.
    groups: BTreeMap<String, Value>,
    deadlines: BTreeMap<String, i64>,
    overrides: BTreeMap<String, GroupSettings>,
    /// The expected error codes of the current `DeleteGroups` or `LeaveGroup` step.
    expected_codes: Option<Vec<i16>>,
    /// The member ids that the coordinator has generated, each with its counterpart in the
    /// scenario.
    generated_ids: BTreeMap<String, String>,
}

/// The UUID bits that encode to `drawn-me` in base64, the prefix that the vectors use for
/// coordinator-generated member ids. With the same prefix, the crate's ids sort in the same order.
const GENERATED_ID_PREFIX: u128 = 0x76b6_b09f_e99e << 80;

/// The outputs of a step.
#[derive(Default)]
struct StepOutputs {
    responses: BTreeMap<u64, GroupResponse>,
    regex_resolutions: Vec<Value>,
}

impl Replay {
    fn run(scenario: &Fields<'_>) -> Result<Outcome, String> {
        let assignor_calls = AssignorCalls::default();
        let config = config_of(&scenario.object("config")?, &assignor_calls)?;
        // `known_windows` names the Kafka defects that the scenario triggers.
        for field in ["note", "known_windows", "deviation_from_step"] {
            scenario.find(field);
        }
        let mut replay = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            assignor_calls,
            image: ClusterImage::new(),
            log: Vec::new(),
            write_in_flight: None,
            compared_records: 0,
            now: 0,
            request_count: 0,
            groups: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            overrides: BTreeMap::new(),
            expected_codes: None,
            generated_ids: BTreeMap::new(),
        };
        replay.with_coordinator(|it, env| it.loaded_at(0, 0, env));
        let mut outcome = Outcome::MatchesKafka;
        group_records::check(scenario.value("steps")?, false)?;
        let steps = scenario.list("steps")?;
        for (number, step) in steps.iter().enumerate() {
            let deviation = replay.possible_deviation(step);
            let deviation = || deviation.or_else(|| rack_change(&steps[..=number]));
            let is_wrongly_rejected = replay.is_own_instance_id_unreleased(step);
            let step = Fields::of(step)?;
            let nothing = Value::Object(Map::new());
            let expect_kafka = step.find("expect");
            let expect_fixed = step.find("expect_fixed");
            if expect_fixed.is_some() {
                outcome = Outcome::Deviated;
            }
            let expect = Fields::of(expect_fixed.or(expect_kafka).unwrap_or(&nothing))?;
            let op = step.string("op")?;
            let result = if is_wrongly_rejected {
                replay.step_on_copy(op, &step, &expect)
            } else {
                replay.step(op, &step, &expect).and_then(|it| compare_or_pin(&it, deviation))
            };
            let result =
                result.and_then(|()| step.check_all_read()).and_then(|()| expect.check_all_read());
            result.map_err(|error| format!("step {number} ({op}): {error}"))?;
        }
        Ok(outcome)
    }

    fn with_coordinator<T>(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let mut env = GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut FixedUuidRandom(
                GENERATED_ID_PREFIX | u128::from(self.request_count) << 16,
            ),
        };
        call(&mut self.coordinator, &mut env)
    }

    fn step(
        &mut self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<Vec<OutputPair>, String> {
        self.now = step.integer("now_ms")?;
        self.request_count += 1;
        expect.find("internal_error");
        self.run_operation(op, step, expect)?;
        let (records, step_outputs) = self.new_outputs();

        let mut outputs = Vec::new();
        let response = step_outputs.responses.get(&self.request_count);
        if let Some(expected) = self.expected_codes.take() {
            check_eq("errors", &expected, &error_codes_of(response.ok_or("no response")?))?;
        }
        if let Some(GroupResponse::ConsumerGroupHeartbeat(response)) = response {
            let mut expected = expect.value("response")?.clone();
            let generated =
                response.as_ref().ok().and_then(|response| response.new_member_id.as_deref());
            if let Some((generated, scenario_id)) = generated.zip(expected["member_id"].as_str()) {
                self.generated_ids.insert(generated.to_owned(), scenario_id.to_owned());
            }
            let response = response_value(step, response)?;
            if let Some(message) = expected.get_mut("error_message") {
                *message = Value::from(!message.is_null());
            }
            outputs.push(("response", expected, self.with_scenario_ids(&response)));
            expect_rejoin(
                step.value("request")?,
                self.coordinator.inspect().classic(),
                |it| it.state == ClassicGroupState::Empty || it.protocol_type == Some("consumer"),
                &mut outputs,
            );
        }
        let expected = expect.find("records").and_then(Value::as_array);
        let expected = expected.into_iter().flatten();
        let expected: Vec<Value> =
            expected.map(|record| json!([record["key"], record["value"]])).collect();
        outputs.push(("records", expected.into(), self.with_scenario_ids(&records.into())));
        let assignor_calls =
            std::mem::take(&mut *self.assignor_calls.lock().expect("the lock is not poisoned"));
        let assignor = expect.find("assignor").cloned().into_iter().collect();
        outputs.push(("assignor", assignor, assignor_calls.into()));
        let regex_resolutions = expect.find("resolve").cloned().unwrap_or_else(|| json!([]));
        outputs.push(("resolve", regex_resolutions, step_outputs.regex_resolutions.into()));
        outputs.push(self.described_groups(expect)?);
        outputs.push(self.timers(expect)?);
        Ok(outputs)
    }

    /// Returns the records and effects since the last call.
    fn new_outputs(&mut self) -> (Vec<Value>, StepOutputs) {
        let mut records = self.coordinator.inspect().gathered_records();
        records.drain(
            ..std::mem::replace(&mut self.compared_records, records.len()).min(records.len()),
        );
        clear_empty_times(&mut records, self.now);
        let records =
            records.iter().map(|(key, value)| json!([hex(key), value.as_deref().map(hex)]));
        let records = records.collect();
        let mut step_outputs = StepOutputs::default();
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                GroupOutput::Append(write) => {
                    self.write_in_flight = Some(write);
                    self.compared_records = 0;
                }
                GroupOutput::Respond { request, response } => {
                    step_outputs.responses.insert(request.0, response);
                }
                GroupOutput::ResolveRegexes { request, group_id: group, regexes } => {
                    assert_eq!(request.0, self.request_count);
                    step_outputs
                        .regex_resolutions
                        .push(json!({"group_id": group, "expressions": regexes}));
                }
                other => panic!("{other:?}"),
            }
        }
        let inspect = self.coordinator.inspect();
        let waiting = inspect.waiting_responses();
        step_outputs
            .responses
            .extend(waiting.map(|(request, response)| (request.0, response.clone())));
        (records, step_outputs)
    }

    fn run_operation(
        &mut self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<(), String> {
        match op {
            "image" => self.change_image(step),
            "heartbeat" => self.heartbeat(step),
            "timer" => {
                let timer = step.string("timer")?;
                let deadline = self.actual_deadlines().get(timer).copied();
                if deadline.is_some_and(|deadline| deadline <= self.now) {
                    self.with_coordinator(GroupCoordinator::handle_timeout);
                    let after = self.actual_deadlines().get(timer).copied();
                    if after == deadline {
                        return pins::step_error(format!("another timer than {timer} has ended"));
                    }
                }
                Ok(())
            }
            "resolved" => self.complete_regex_resolution(step),
            "group_config" => {
                let config = step.object("config")?;
                let mut configs = GroupSettings::default();
                let config_value = |key| config.find(key).map(integer).transpose();
                configs.consumer_session_timeout_ms = config_value("consumer.session.timeout.ms")?;
                configs.consumer_heartbeat_interval_ms =
                    config_value("consumer.heartbeat.interval.ms")?;
                configs.consumer_assignment_interval_ms =
                    config_value("consumer.assignment.interval.ms")?;
                config.check_all_read()?;
                let group = step.string("group_id")?;
                self.overrides.insert(group.to_owned(), configs);
                self.coordinator.configure(group, configs);
                Ok(())
            }
            "commit" => {
                self.commit();
                Ok(())
            }
            "rollback" => {
                if let Some(write) = self.write_in_flight.take() {
                    self.with_coordinator(|coordinator, env| {
                        coordinator.appended(write.id(), Err(ErrorCode::NotEnoughReplicas), env);
                    });
                }
                self.compared_records = 0;
                Ok(())
            }
            "describe" => {
                let id = step.string("group_id")?;
                let group = match self.coordinator.describe_consumer_group(id, &self.image) {
                    Ok(group) => group_value(id, &group, &self.image),
                    Err(error) => json!({"group_id": id, "error": error.code().code()}),
                };
                check_eq("description", expect.value("group")?, &group)
            }
            "delete_group" => {
                let id = step.string("group_id")?;
                let request = RequestId(self.request_count);
                self.with_coordinator(|coordinator, env| {
                    coordinator.delete_groups(request, &[id], env);
                });
                self.expected_codes = Some(vec![expect.integer("error")?]);
                Ok(())
            }
            "remove_members" => {
                let id = step.string("group_id")?;
                let members = step.list("members")?.iter().map(|member| {
                    let member_id = member["member_id"].as_str().unwrap_or_default();
                    LeavingMember { member_id, instance_id: member["instance_id"].as_str() }
                });
                let members: Vec<_> = members.collect();
                let leave = LeaveGroup { group_id: id, members: &members };
                let request = RequestId(self.request_count);
                self.with_coordinator(|coordinator, env| coordinator.leave(request, &leave, env));
                let codes = expect.list("errors")?.iter().map(integer);
                self.expected_codes = Some(codes.collect::<Result<_, _>>()?);
                Ok(())
            }
            // The periodic expiration of offsets and empty groups.
            "sweep" => {
                self.with_coordinator(|coordinator, env| coordinator.inspect().sweep(env));
                Ok(())
            }
            "may_commit" => self.may_commit(step, expect),
            "replay" => {
                for record in step.list("records")? {
                    let key = from_hex(record["key"].as_str().ok_or("no key")?)?;
                    let value = record["value"].as_str().map(from_hex).transpose()?;
                    let result = self.coordinator.inspect().replay(&key, value.as_deref());
                    result.map_err(|error| error.to_string())?;
                    self.log.push((key, value));
                }
                Ok(())
            }
            "reload" => self.reload(step),
            op => Err(format!("unknown operation {op}")),
        }
    }

    fn commit(&mut self) {
        while let Some(write) = self.write_in_flight.take() {
            let first = i64::try_from(self.log.len()).expect("few records");
            self.log
                .extend(write.records().map(|(key, value)| (key.into(), value.map(Into::into))));
            let end = i64::try_from(self.log.len()).expect("few records");
            self.with_coordinator(|coordinator, env| {
                coordinator.appended(write.id(), Ok(first), env);
                coordinator.committed(end, env);
            });
            while let Some(effect) = self.coordinator.poll() {
                if let GroupOutput::Append(write) = effect {
                    self.write_in_flight = Some(write);
                }
            }
        }
        self.compared_records = 0;
    }

    fn reload(&mut self, step: &Fields<'_>) -> Result<(), String> {
        self.commit();
        compact_log(&mut self.log, step.string("log")?);
        self.coordinator = GroupCoordinator::new(self.config.clone());
        for (key, value) in &self.log {
            let result = self.coordinator.replay(key, value.as_deref());
            result.map_err(|error| error.to_string())?;
        }
        for (group, configs) in &self.overrides {
            self.coordinator.configure(group, *configs);
        }
        self.with_coordinator(|it, env| it.loaded_at(0, 0, env));
        Ok(())
    }

    fn change_image(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let delta = image_delta(step, &self.image)?;
        let changes = self.image.apply(&delta).map_err(|error| error.to_string())?;
        self.with_coordinator(|coordinator, env| coordinator.image_changed(&changes, env));
        Ok(())
    }

    fn heartbeat(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let request = step.object("request")?;
        let string = |key| request.find(key).and_then(Value::as_str);
        let names = request.find("subscribed_topic_names").and_then(Value::as_array);
        let names = names.map(|names| names.iter().filter_map(Value::as_str).collect::<Vec<_>>());
        let owned = request.find("topic_partitions").map(partitions_of).transpose()?;
        let owned = owned.as_ref().map(|owned| {
            owned.iter().map(|(topic, partitions)| (*topic, &**partitions)).collect::<Vec<_>>()
        });
        let compiles = step.find("expression_compiles").is_none_or(|it| it == true);
        let regex = string("subscribed_topic_regex").map(|text| TopicExpression { text, compiles });
        let timeout = request.find("rebalance_timeout_ms").map(integer).transpose()?;
        let member_id = request.string("member_id")?;
        let generated =
            self.generated_ids.iter().find(|(_, id)| *id == member_id).map(|it| it.0.clone());
        let heartbeat = ConsumerHeartbeat {
            group_id: request.string("group_id")?,
            member_id: generated.as_deref().unwrap_or(member_id),
            member_epoch: request.integer("member_epoch")?,
            instance_id: string("instance_id"),
            rack_id: string("rack_id"),
            rebalance_timeout_ms: timeout.unwrap_or(-1),
            topics: names.as_deref(),
            expression: regex,
            assignor: string("server_assignor"),
            owned: owned.as_deref(),
            client_id: step.string("client_id")?,
            client_host: "/10.0.0.1",
            version: step.integer("version")?,
        };
        request.check_all_read()?;
        let id = RequestId(self.request_count);
        self.with_coordinator(|coordinator, env| {
            // Kafka retries a failed regex resolution immediately. Skip the crate's backoff, so
            // that the remaining steps can be compared.
            if coordinator.inspect().end_resolution_backoff(heartbeat.group_id, env) {
                pins::report_deviation("resolution_backoff");
            }
            coordinator.consumer_heartbeat(id, &heartbeat, env);
        });
        Ok(())
    }

    fn complete_regex_resolution(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let group = step.string("group_id")?;
        if step.find("failed").is_some() {
            self.with_coordinator(|coordinator, env| coordinator.resolved(group, None, env));
            return Ok(());
        }
        let mut topics = Vec::new();
        for (regex, names) in step.object("topics")?.entries() {
            let names = names.as_array().ok_or("no list of topics")?;
            let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
            topics.push((regex, names));
        }
        let topics: Vec<_> = topics.iter().map(|(regex, names)| (*regex, &**names)).collect();
        let resolved = ResolvedExpressions {
            image_offset: step.integer("version")?,
            started: Timestamp::from_millis(step.integer("timestamp_ms")?),
            topics: &topics,
        };
        self.with_coordinator(|coordinator, env| coordinator.resolved(group, Some(&resolved), env));
        Ok(())
    }

    fn may_commit(&mut self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        let (group, member) = (step.string("group_id")?, step.string("member_id")?);
        let epoch: i32 = step.integer("member_epoch")?;
        let topic =
            self.image.topic_by_name(step.string("topic")?).map_or(TopicId::ZERO, TopicView::id);
        let partition = TopicIdPartition::new(topic, step.integer("partition")?);
        let inspect = self.coordinator.inspect();
        let is_empty = { inspect.consumer_group(group, &self.image) }
            .is_some_and(|group| group.members.is_empty());
        let members = inspect.consumer_members(group);
        let code = match members.iter().find(|it| *it.member_id == *member) {
            _ if is_empty && epoch < 0 => 0,
            None => 25,
            Some(member) if may_commit(&member.assignment, epoch, partition) => 0,
            Some(_) => 113,
        };
        check_eq("error", &expect.integer("error")?, &code)
    }

    /// Replaces the generated member ids with the scenario's, in strings and in records. Both ids
    /// have the same length.
    fn with_scenario_ids(&self, value: &Value) -> Value {
        let string = self.generated_ids.iter().fold(
            value.to_string(),
            |string, (generated, scenario_id)| {
                string
                    .replace(generated, scenario_id)
                    .replace(&hex(generated.as_bytes()), &hex(scenario_id.as_bytes()))
            },
        );
        serde_json::from_str(&string).expect("names do not matter")
    }
}

fn response_value(
    step: &Fields<'_>,
    response: &Result<ConsumerHeartbeatAnswer, ConsumerGroupError>,
) -> Result<Value, String> {
    let response = match response {
        Ok(response) => response,
        Err(error) => {
            let code = error.code();
            let has_message = code != ErrorCode::UnknownServerError;
            return Ok(json!({"error": code.code(), "error_message": has_message}));
        }
    };
    let request = step.object("request")?;
    let member_id = response.new_member_id.as_deref().unwrap_or(request.string("member_id")?);
    let partitions = |owned: &[OwnedPartition]| {
        by_topic(owned.iter().map(|owned| owned.partition), |id| {
            Some(format!("{:032x}", id.as_u128()))
        })
    };
    Ok(json!({
        "member_id": member_id,
        "member_epoch": response.member_epoch,
        "heartbeat_interval_ms": response.heartbeat_interval_ms,
        "assignment": response.assignment.as_deref().map(partitions),
    }))
}

fn error_codes_of(response: &GroupResponse) -> Vec<i16> {
    let code = |error: ErrorCode| error.code();
    match response {
        GroupResponse::DeleteGroups(groups) => {
            let codes = groups.iter().map(|(_, it)| it.map_or_else(|it| code(it.code()), |()| 0));
            codes.collect()
        }
        GroupResponse::LeaveGroup(Ok(members)) => {
            let codes =
                members.iter().map(|it| it.result.map_or_else(|it| code(it.code()), |()| 0));
            codes.collect()
        }
        response => panic!("unexpected {response:?}"),
    }
}

/// A key and a value; a tombstone has no value.
pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);

/// Compacts the log for a `reload` step. `full` keeps all records, `compacted` keeps the last
/// record of each key, and any other mode also drops tombstones.
pub(crate) fn compact_log(log: &mut Vec<Record>, mode: &str) {
    if mode != "full" {
        let mut last = BTreeMap::new();
        for (index, (key, _)) in log.iter().enumerate() {
            last.insert(key.clone(), index);
        }
        let mut index = 0;
        log.retain(|(key, value)| {
            index += 1;
            last[key] == index - 1 && (value.is_some() || mode == "compacted")
        });
    }
}

/// Builds the metadata delta of an `image` step.
pub(crate) fn image_delta(step: &Fields<'_>, image: &ClusterImage) -> Result<ImageDelta, String> {
    let mut delta = ImageDelta::new(step.integer("version")?);
    let mut partitions = BTreeMap::new();
    for change in step.list("changes")? {
        let change = Fields::of(change)?;
        match change.string("change")? {
            "register_broker" => {
                delta.register_broker(change.integer("id")?, change.value("rack")?.as_str());
            }
            "delete_topic" => {
                change.string("name")?;
                delta.delete_topic(topic_id(change.string("id")?)?);
            }
            kind => {
                let (id, name) = (topic_id(change.string("id")?)?, change.string("name")?);
                if kind == "create_topic" {
                    delta.create_topic(id, name);
                }
                let existing_count = image.topic_by_id(id).map_or(0, TopicView::partition_count);
                let count: &mut i32 = partitions.entry(id).or_insert(existing_count);
                for _ in 0..change.integer::<i32>("partitions")? {
                    delta.add_partition(id, *count, &[1]);
                    *count += 1;
                }
            }
        }
        change.check_all_read()?;
    }
    Ok(delta)
}
