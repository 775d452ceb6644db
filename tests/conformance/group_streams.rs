//! Streams groups: the streams part of Kafka's `GroupMetadataManager`, driven step by step.

mod config;
mod deviations;
mod pure_functions;
mod requests;
mod state;
mod values;

use crate::fields::{Fields, check_eq};
use crate::group_consumer::{Record, compact_log, image_delta};
use crate::group_deviations::{
    OutputPair, array_items, clear_empty_times, compare_or_pin, expect_rejoin,
};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::from_hex;
use config::{AssignorCalls, config_of, overrides_of};
use deviations::Repetitions;
use kafka_coordination::group::streams::{DescriptionEpochs, StreamsSettings};
use kafka_coordination::group::{
    ClassicGroupState, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter, GroupOutput,
    GroupResponse, GroupWrite,
};
use kafka_coordination::group_record::{GroupRecordError, StreamsGroupRecord};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use values::{group_value, str_of};

pub(crate) use deviations::QUOTA_RULE;
pub(crate) use pure_functions::configure_topology;

/// Vectors of one shard of streams groups, and of the reconciliation of one member.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_streams", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    if scenario.find("member").is_some() {
        return pure_functions::reconcile_one_member(scenario);
    }
    Replay::new(scenario)?.run(scenario)
}

/// A coordinator with its log, and the state that the scenario expects.
#[derive(Clone)]
struct Replay {
    config: GroupConfig,
    overrides: BTreeMap<String, StreamsSettings>,
    topologies: Value,
    assignor_calls: AssignorCalls,
    coordinator: GroupCoordinator,
    image: ClusterImage,
    log: Vec<Record>,
    /// The write in flight.
    write_in_flight: Option<GroupWrite>,
    /// The number of records in the next batch that were already compared.
    compared_records: usize,
    now: i64,
    request: RequestId,
    /// The expected group states and timer deadlines, accumulated over the steps so far.
    groups: Map<String, Value>,
    deadlines: Map<String, Value>,
    repetitions: Repetitions,
}

impl Replay {
    fn new(scenario: &Fields<'_>) -> Result<Self, String> {
        let assignor_calls = AssignorCalls::default();
        let config = config_of(&scenario.object("config")?, &assignor_calls)?;
        let mut replay = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            overrides: BTreeMap::new(),
            topologies: scenario.value("topologies")?.clone(),
            assignor_calls,
            image: ClusterImage::new(),
            log: Vec::new(),
            write_in_flight: None,
            compared_records: 0,
            now: 0,
            request: RequestId(0),
            groups: Map::new(),
            deadlines: Map::new(),
            repetitions: Repetitions::default(),
        };
        replay.with_coordinator(|it, env| it.loaded_at(0, 0, env));
        Ok(replay)
    }

    fn run(mut self, scenario: &Fields<'_>) -> Result<Outcome, String> {
        // `find` marks a field as read: an unread field fails the scenario.
        scenario.find("note");
        scenario.find("deviation_from_step");
        for (number, step) in scenario.list("steps")?.iter().enumerate() {
            // `expect_fixed` is the result that Kafka would give without its defects.
            if step.get("expect_fixed").is_some() {
                // `known_windows` names the Kafka defects that the scenario triggers.
                array_items(scenario.value("known_windows")?)
                    .try_for_each(|it| str_of(it).map(pins::report_deviation))?;
            }
            let result = self.compare_step(step).or_else(pins::step_error);
            result.map_err(|error| format!("step {number} ({}): {error}", step["op"]))?;
        }
        scenario.find("known_windows");
        Ok(Outcome::MatchesKafka)
    }

    fn compare_step(&mut self, step: &Value) -> Result<(), String> {
        if !pins::has_diverged() {
            if self.is_own_instance_id_unreleased(step) {
                let is_accepted =
                    self.clone().pin_if_accepted(step, "static_member_refused_for_itself")?;
                return check_eq("the static member is accepted", &true, &is_accepted);
            }
            if self.is_fenced_retry(step)
                && self.clone().pin_if_accepted(step, "retry_without_task_lists_fenced")?
            {
                return Ok(());
            }
        }
        let deviation = self.possible_deviation(step);
        let mut outputs = self.step(step)?;
        self.repetitions.apply(step, &mut outputs);
        self.expect_topology_error(step, &mut outputs);
        deviations::expect_pending_tasks(&mut outputs);
        expect_rejoin(
            &step["request"],
            self.coordinator.inspect().classic(),
            |it| it.state == ClassicGroupState::Empty,
            &mut outputs,
        );
        compare_or_pin(&outputs, || deviation)
    }

    /// Whether Kafka rejects a static member's join with `UNRELEASED_INSTANCE_ID` although that
    /// same member owns the instance id.
    fn is_own_instance_id_unreleased(&mut self, step: &Value) -> bool {
        let request = &step["request"];
        let expect = step.get("expect_fixed").unwrap_or_else(|| &step["expect"]);
        let inspect = self.coordinator.inspect();
        let groups = inspect.streams_groups().filter(|(id, _)| request["group_id"] == *id);
        expect["response"]["error"] == ErrorCode::UnreleasedInstanceId.code()
            && groups.flat_map(|(_, group)| group.description.members).any(|member| {
                request["member_id"] == *member.member_id
                    && request["instance_id"] == json!(member.instance_id)
            })
    }

    /// Runs a request that Kafka may wrongly reject on a copy of the coordinator. If the response
    /// is not Kafka's, pins the outputs (stores them for comparison with later runs) and returns
    /// `true`. The rejected request changed nothing in Kafka, so the comparison continues with the
    /// original coordinator.
    fn pin_if_accepted(mut self, step: &Value, rule: &str) -> Result<bool, String> {
        let outputs = self.step(step)?;
        if outputs.iter().any(|(what, expected, actual)| *what == "response" && expected == actual)
        {
            return Ok(false);
        }
        pins::report_deviation(rule);
        for (what, _, actual) in outputs {
            pins::record_output(what, actual);
        }
        Ok(true)
    }

    fn with_coordinator<T>(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let mut env = GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut SeededRandom::new(self.request.0),
        };
        call(&mut self.coordinator, &mut env)
    }

    /// Runs a step. Returns its expected and actual outputs.
    fn step(&mut self, step: &Value) -> Result<Vec<OutputPair>, String> {
        let step = Fields::of(step)?;
        let kafka_expect = step.find("expect");
        let expect = step.find("expect_fixed").or(kafka_expect);
        let expect = expect.map_or_else(|| Ok(Fields::empty()), Fields::of)?;
        (self.now, self.request.0) = (step.integer("now_ms")?, self.request.0 + 1);
        expect.find("internal_error");
        let op = step.string("op")?;
        let mut outputs = self.run_operation(op, &step, &expect)?;

        let (mut records, response) = self.take_outputs();
        clear_empty_times(&mut records, self.now);
        if op == "classic_join" {
            records
                .retain(|(key, value)| StreamsGroupRecord::decode(key, value.as_deref()).is_ok());
        }
        if let Some(response) = response {
            outputs.extend(requests::compare(&response, &expect)?);
        }
        let expected = expect.find("records").into_iter().flat_map(array_items).map(record_of);
        let expected = expected.collect::<Result<Vec<_>, _>>()?;
        expected.iter().try_for_each(check_round_trip)?;
        let records_value = |records: &[Record]| {
            records
                .iter()
                .map(|(key, value)| json!([hex(key), value.as_deref().map(hex)]))
                .collect()
        };
        outputs.push(("records", records_value(&expected), records_value(&records)));
        let assignor_calls =
            std::mem::take(&mut *self.assignor_calls.lock().expect("no assignor panics"));
        let assignor = expect.find("assignor").cloned().into_iter().collect();
        outputs.push(("assignor", assignor, assignor_calls.into()));
        outputs.extend(self.compare_state(&expect)?);
        step.check_all_read()?;
        expect.check_all_read().map(|()| outputs)
    }

    /// Returns the records since the last call, and the response to the current request, even if it
    /// still waits for a commit.
    fn take_outputs(&mut self) -> (Vec<Record>, Option<GroupResponse>) {
        let inspect = self.coordinator.inspect();
        let mut records = inspect.gathered_records();
        let waiting = inspect.waiting_responses().find(|(request, _)| *request == self.request);
        let mut current_response = waiting.map(|(_, response)| response.clone());
        records.drain(..std::mem::replace(&mut self.compared_records, records.len()));
        while let Some(output) = self.coordinator.poll() {
            match output {
                GroupOutput::Append(write) => {
                    (self.write_in_flight, self.compared_records) = (Some(write), 0);
                }
                GroupOutput::Respond { request, response } if request == self.request => {
                    current_response = Some(response);
                }
                _ => {}
            }
        }
        (records, current_response)
    }

    /// Runs an operation. Returns its results, apart from a response.
    fn run_operation(
        &mut self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<Vec<OutputPair>, String> {
        let request = self.request;
        match op {
            "image" => {
                let delta = image_delta(step, &self.image)?;
                let changes = self.image.apply(&delta).map_err(|error| error.to_string())?;
                self.with_coordinator(|coordinator, env| coordinator.image_changed(&changes, env));
            }
            "heartbeat" => self.heartbeat(step)?,
            "classic_join" => self.classic_join(step)?,
            "may_commit" | "may_fetch" | "reads_topic" => {
                return self.clone().try_offset_request(op, step, expect);
            }
            "timer" => self.fire_timer(step.string("timer")?)?,
            "group_config" => {
                let (group, overrides) =
                    (step.string("group_id")?, overrides_of(&step.object("config")?)?);
                self.overrides.insert(group.to_owned(), overrides.clone());
                self.coordinator.configure_streams(group, overrides);
            }
            // Writes the stored and the failed topology description epoch.
            "belief" => {
                let (stored, failed) = (step.integer("stored")?, step.integer("failed")?);
                let epochs = [(step.string("group_id")?, DescriptionEpochs { stored, failed })];
                self.with_coordinator(|coordinator, env| {
                    coordinator.write_description_epochs(0, &epochs, env);
                });
            }
            "delete_group" => {
                let id = step.string("group_id")?;
                self.with_coordinator(|coordinator, env| {
                    coordinator.delete_groups(request, &[id], env);
                });
            }
            // The periodic expiration of offsets and empty groups.
            "sweep" => self.with_coordinator(|coordinator, env| coordinator.inspect().sweep(env)),
            "describe" => return self.describe(step.string("group_id")?, expect.value("group")?),
            "list" => return self.list(step, expect),
            "commit" => self.commit(),
            "rollback" => {
                if let Some(write) = self.write_in_flight.take() {
                    let error = Err(ErrorCode::NotEnoughReplicas);
                    self.with_coordinator(|coordinator, env| {
                        coordinator.appended(write.id(), error, env);
                    });
                }
                self.compared_records = 0;
                // Kafka recomputes a large assignment immediately. Skip the crate's backoff, so
                // that the remaining steps can be compared.
                let inspect = self.coordinator.inspect();
                let ids: Vec<_> = inspect.streams_groups().map(|(id, _)| id.to_owned()).collect();
                for id in &ids {
                    if self.with_coordinator(|coordinator, env| {
                        coordinator.inspect().end_rebalance_backoff(id, env)
                    }) {
                        pins::report_deviation("rebalance_backoff");
                    }
                }
            }
            "replay" => {
                for record in step.list("records")? {
                    let (key, value) = record_of(record)?;
                    let replayed = self.coordinator.inspect().replay(&key, value.as_deref());
                    replayed.map_err(|error| error.to_string())?;
                    self.log.push((key, value));
                }
            }
            "reload" => self.reload(step.string("log")?)?,
            op => return Err(format!("unknown operation {op}")),
        }
        Ok(Vec::new())
    }

    fn describe(&self, group_id: &str, expected: &Value) -> Result<Vec<OutputPair>, String> {
        let mut actual = match self.coordinator.describe_streams_group(group_id) {
            Ok(group) => group_value(&group),
            Err(error) => json!({"error": error.code().code()}),
        };
        if expected.get("topology").is_none() {
            // The topology that Kafka describes depends on when it last took a snapshot.
            actual.as_object_mut().ok_or("no group")?.remove("topology");
        }
        Ok(vec![("group", expected.clone(), actual)])
    }

    fn list(&self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<Vec<OutputPair>, String> {
        let states = step.find("states").into_iter().flat_map(array_items).map(str_of);
        let states = states.collect::<Result<Vec<_>, _>>()?;
        let filter = GroupFilter { states: &states, types: &["streams"] };
        let groups = self.coordinator.list(&filter).map_err(|code| code.to_string())?;
        let mut groups: Vec<_> =
            groups.map(|it| [it.group_id, it.protocol_type, it.state, it.group_type]).collect();
        groups.sort_unstable();
        Ok(vec![("listed", expect.value("listed")?.clone(), json!(groups))])
    }

    fn commit(&mut self) {
        while let Some(write) = self.write_in_flight.take() {
            let base_offset = self.log.len() as i64;
            self.log
                .extend(write.records().map(|(key, value)| (key.into(), value.map(Into::into))));
            let end_offset = self.log.len() as i64;
            self.with_coordinator(|coordinator, env| {
                coordinator.appended(write.id(), Ok(base_offset), env);
                coordinator.committed(end_offset, env);
            });
            self.take_outputs();
        }
        self.compared_records = 0;
    }

    fn reload(&mut self, mode: &str) -> Result<(), String> {
        self.commit();
        compact_log(&mut self.log, mode);
        self.coordinator = GroupCoordinator::new(self.config.clone());
        for (key, value) in &self.log {
            self.coordinator.replay(key, value.as_deref()).map_err(|error| error.to_string())?;
        }
        for (group, overrides) in &self.overrides {
            self.coordinator.configure_streams(group, overrides.clone());
        }
        self.with_coordinator(|it, env| it.loaded_at(0, 0, env));
        Ok(())
    }
}

fn record_of(record: &Value) -> Result<Record, String> {
    Ok((from_hex(str_of(&record["key"])?)?, record["value"].as_str().map(from_hex).transpose()?))
}

/// Checks that a record that Kafka wrote decodes and re-encodes to the same bytes.
fn check_round_trip(record: &Record) -> Result<(), String> {
    let decoded = match StreamsGroupRecord::decode(&record.0, record.1.as_deref()) {
        Err(GroupRecordError::KeyType { .. }) => return Ok(()),
        decoded => decoded.map_err(|error| error.to_string())?,
    };
    let (mut key, mut value) = (Vec::new(), Vec::new());
    decoded.encode_key(&mut key).map_err(|error| error.to_string())?;
    check_eq("record", record, &(key, decoded.encode_value(&mut value).then_some(value)))
}
