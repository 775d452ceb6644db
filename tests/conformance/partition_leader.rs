//! The leader of a partition. The same code replays the follower's vectors.

use crate::fields::{Fields, check_eq, each_step_with_optional_expect, integer};
use crate::partition_follower::InFlight;
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::value::{columns, error_code};
use kafka_coordination::partition::{
    AcceptedIsr, Acks, BrokerState, Changes, ConsumerFetch, Effect, FetchData, FetchRead,
    FollowerFetch, ListOffsets, LogState, OffsetSpec, Partition, PartitionError, PartitionKey,
    Registration, RemovalReason, ReplicaManager, ReplicaSelector, ReplicationConfig,
};
use kafka_coordination::{
    ErrorCode, LeaderEpochs, Monotonic, OffsetAndEpoch, RequestId, TopicId, TopicIdPartition,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "partition_leader", excluded_files: &[], replay };

const RACKS: [Option<&str>; 5] = [Some("a"), Some("b"), Some("b"), Some("c"), None];

pub(crate) struct Replay<'a> {
    pub(crate) manager: ReplicaManager,
    pub(crate) now: Monotonic,
    pub(crate) in_flight: InFlight,
    logs: Fields<'a>,
    /// The partitions whose stored log has been opened. A partition that is reassigned back to this
    /// broker starts with an empty log.
    opened: Vec<i32>,
    min_isr: u32,
    alter_partition_in_flight: Option<RequestId>,
    /// The state of each partition after the previous step.
    states: BTreeMap<i32, Value>,
    /// The outputs of the current step.
    responses: Vec<Value>,
    sent_alter_partition: Option<Value>,
    changes: BTreeMap<PartitionKey, Vec<Changes>>,
}

pub(crate) fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let mut replay = Replay::new(scenario)?;
    let fixed_defects = optional_list(scenario, "repairs")?;
    fixed_defects.iter().filter_map(Value::as_str).for_each(pins::report_deviation);
    let mut outcome = Outcome::MatchesKafka;
    each_step_with_optional_expect(scenario, |op, step, expect| {
        let kafka_outputs = expect.entries().map(|(key, value)| (key.to_owned(), value.clone()));
        let mut expected = Value::Object(kafka_outputs.collect());
        if let Some(fixed) = step.find("expect_fixed") {
            (expected, outcome) = (fixed.clone(), Outcome::Deviated);
        }
        check_eq("outputs", &expected.to_string(), &replay.step(op, step)?.to_string())
    })?;
    Ok(outcome)
}

impl<'a> Replay<'a> {
    fn new(scenario: &Fields<'a>) -> Result<Self, String> {
        let fields = scenario.object("config")?;
        let mut config = ReplicationConfig::default();
        config.replica_lag_time_max_ms = fields.integer("lag_ms")?;
        config.replica_fetch_backoff_ms = fields.integer("backoff_ms")?;
        config.replica_selector = ReplicaSelector::RackAware;
        let now = Monotonic::from_millis(0);
        let mut manager =
            ReplicaManager::new(config, fields.integer("broker")?, now).map_err(error_string)?;
        manager.set_broker_epoch(fields.integer("broker_epoch")?);
        for (id, rack) in (1..).zip(RACKS) {
            let epoch = i64::from(id) * 100;
            let state = BrokerState { epoch, is_fenced: false, is_shutting_down: false, rack };
            manager.update_broker(id, Some(state), now);
        }
        let min_isr = fields.integer("min_isr")?;
        fields.check_all_read()?;
        Ok(Self {
            manager,
            now,
            in_flight: InFlight::default(),
            logs: scenario.find("logs").map_or_else(|| Ok(Fields::empty()), Fields::of)?,
            opened: Vec::new(),
            min_isr,
            alter_partition_in_flight: None,
            states: BTreeMap::new(),
            responses: Vec::new(),
            sent_alter_partition: None,
            changes: BTreeMap::new(),
        })
    }

    /// Runs a step. Returns its outputs in the form of `expect`.
    fn step(&mut self, op: &str, step: &Fields<'_>) -> Result<Value, String> {
        let result = match op {
            "follower_fetch" | "consumer_fetch" | "list_offsets" | "epoch_end" => Some(
                self.run_read(op, step)?.unwrap_or_else(|it| json!({"error": it.code().name()})),
            ),
            "fetch_request" | "fetch_response" | "fetch_failed" => {
                self.run_follower_operation(op, step)?
            }
            "append" | "duplicate" => self.run_produce(op, step).map(|()| None)?,
            _ => self.run_event(op, step).map(|()| None)?,
        };
        self.execute_effects(None)?;
        self.responses.sort_by_key(|response| response["request"].as_u64());
        let responses = std::mem::take(&mut self.responses);
        let patch = self.state_patch()?;
        let outputs = [
            ("result", result),
            ("answers", (!responses.is_empty()).then(|| responses.into())),
            ("alter", self.sent_alter_partition.take()),
            ("state", (!patch.is_empty()).then(|| patch.into())),
        ];
        Ok(outputs.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
    }

    fn run_event(&mut self, op: &str, step: &Fields<'_>) -> Result<(), String> {
        let now = self.now;
        let keys: Vec<_> = self.manager.partitions().map(Partition::key).collect();
        match op {
            "advance" => {
                let until = Monotonic::from_millis(step.integer("now_ms")?);
                while let Some(deadline) = self.manager.next_deadline().filter(|it| *it <= until) {
                    self.manager.handle_timeout(deadline);
                    self.execute_effects(Some(deadline))?;
                }
                self.now = until;
            }
            "registration" => self.apply_registration(step)?,
            "delete_topic" => {
                for key in keys {
                    self.manager.remove(key, RemovalReason::TopicDeleted);
                }
            }
            "broker" => {
                let id: i32 = step.integer("id")?;
                let state = BrokerState {
                    epoch: optional(step, "epoch")?.unwrap_or(-1),
                    is_fenced: flag(step, "fenced"),
                    is_shutting_down: flag(step, "shutting_down"),
                    rack: RACKS.get(id as usize - 1).copied().flatten(),
                };
                self.manager.update_broker(id, (!flag(step, "gone")).then_some(state), now);
            }
            "min_isr" => {
                self.min_isr = step.integer("value")?;
                for key in keys {
                    self.manager
                        .set_min_insync_replicas(key, self.min_isr, now)
                        .map_err(error_string)?;
                }
            }
            "controlled_shutdown" => self.manager.begin_controlled_shutdown(),
            "delete_records" => {
                let (request, key) = (RequestId(step.integer("request")?), self.key(step)?);
                let (offset, timeout_ms) = (step.integer("offset")?, step.integer("timeout_ms")?);
                if let Err(error) =
                    self.manager.delete_records(request, key, offset, timeout_ms, now)
                {
                    self.record_response(request, error.code(), Some(("low_watermark", -1)), None);
                }
            }
            "retention" => {
                let key = self.key(step)?;
                self.manager
                    .advance_log_start_offset(key, step.integer("offset")?)
                    .map_err(error_string)?;
            }
            // A follower's fetch request that lists no partition.
            "heard" => {
                let (replica, epoch) = (step.integer("replica")?, step.integer("broker_epoch")?);
                self.manager.record_fetch_request(replica, epoch, now);
            }
            "alter_response" => self.alter_partition_response(step)?,
            _ => return Err(format!("unknown op {op}")),
        }
        Ok(())
    }

    fn apply_registration(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let id = partition_id(step)?;
        if self.manager.find(id).is_none() {
            let stored = self.logs.find(&id.partition.to_string());
            let stored = stored.filter(|_| !self.opened.contains(&id.partition));
            let log = stored.map_or_else(|| Ok(LogState::default()), stored_log)?;
            self.opened.push(id.partition);
            self.manager.open(id, "topic".into(), log, self.min_isr).map_err(error_string)?;
        }
        for ignored_field in ["adding", "removing", "recovering"] {
            step.find(ignored_field);
        }
        let registration = Registration {
            leader_id: Some(step.integer("leader")?).filter(|id| *id != -1),
            leader_epoch: step.integer("leader_epoch")?,
            partition_epoch: step.integer("partition_epoch")?,
            replicas: &integers(step, "replicas")?,
            isr: &integers(step, "isr")?,
        };
        let key = self.key(step)?;
        self.manager
            .apply_registration(key, &registration, self.now)
            .map(drop)
            .map_err(error_string)
    }

    fn run_produce(&mut self, op: &str, step: &Fields<'_>) -> Result<(), String> {
        let (request, key) = (RequestId(step.integer("request")?), self.key(step)?);
        let timeout_ms = optional(step, "timeout_ms")?.unwrap_or(0);
        let acks = Acks::of_request(request, step.integer("acks")?, timeout_ms);
        let (base_offset, last_offset) = if op == "append" {
            let end = self.manager.partition(key).map_or(0, |it| it.log().end_offset());
            (end, end + step.integer::<i64>("records")? - 1)
        } else {
            (step.integer("base_offset")?, step.integer("last_offset")?)
        };
        match acks.and_then(|acks| self.manager.begin_append(key, acks, None)) {
            Err(error) => {
                self.record_response(request, error.code(), None, None);
                return Ok(());
            }
            Ok(append) if op == "append" => {
                check_eq("base offset", &base_offset, &append.base_offset())?;
                self.manager.appended(append, last_offset, self.now)
            }
            Ok(append) => self.manager.duplicate(append, base_offset, last_offset, self.now),
        }
        .map_err(error_string)?;
        if acks == Ok(Acks::Leader) {
            self.record_response(
                request,
                ErrorCode::None,
                Some(("base_offset", base_offset)),
                None,
            );
        }
        Ok(())
    }

    fn run_read(
        &mut self,
        op: &str,
        step: &Fields<'_>,
    ) -> Result<Result<Value, PartitionError>, String> {
        let key = self.key(step)?;
        let current_leader_epoch = optional(step, "leader_epoch")?;
        let offset_json = |found: Option<OffsetAndEpoch>| {
            let OffsetAndEpoch { offset, epoch } = found.unwrap_or(OffsetAndEpoch::new(-1, -1));
            json!({"offset": offset, "epoch": epoch})
        };
        Ok(match op {
            "follower_fetch" => {
                let fetch = FollowerFetch {
                    replica_id: step.integer("replica")?,
                    broker_epoch: step.integer("broker_epoch")?,
                    fetch_offset: step.integer("offset")?,
                    log_start_offset: step.integer("log_start")?,
                    current_leader_epoch,
                    last_fetched_epoch: optional(step, "last_epoch")?,
                };
                // `again` marks the retry of a delayed fetch.
                if flag(step, "again") {
                    self.manager.delayed_follower_fetch(key, &fetch).map(fetch_read_json)
                } else {
                    self.manager.follower_fetch(key, &fetch, self.now).map(fetch_read_json)
                }
            }
            "consumer_fetch" => {
                let fetch = ConsumerFetch {
                    fetch_offset: step.integer("offset")?,
                    current_leader_epoch,
                    last_fetched_epoch: optional(step, "last_epoch")?,
                    rack: step.find("rack").and_then(Value::as_str),
                    last_stable_offset: None,
                };
                self.manager.consumer_fetch(key, &fetch).map(fetch_read_json)
            }
            "list_offsets" => {
                let record = step.find("found").filter(|it| !it.is_null()).map(pair).transpose()?;
                let record =
                    record.map(|(offset, epoch)| OffsetAndEpoch::new(offset, epoch as i32));
                let request = ListOffsets {
                    version: step.integer("version")?,
                    replica_id: step.integer("replica")?,
                    current_leader_epoch,
                    last_stable_offset: None,
                    spec: match step.string("what")? {
                        "earliest" => OffsetSpec::Earliest,
                        "latest" => OffsetSpec::Latest,
                        "search" => OffsetSpec::Found(record),
                        other => return Err(format!("unknown lookup {other}")),
                    },
                };
                self.manager.list_offsets(key, &request).map(offset_json)
            }
            _ => {
                let epoch = step.integer("epoch")?;
                self.manager
                    .offset_for_leader_epoch(key, current_leader_epoch, epoch)
                    .map(offset_json)
            }
        })
    }

    fn alter_partition_response(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let request =
            self.alter_partition_in_flight.take().ok_or("no AlterPartition is in flight")?;
        let mut results = Vec::new();
        for entry in optional_list(step, "partitions")? {
            let entry = Fields::of(entry)?;
            let result = if entry.find("error").is_some() {
                Err(error_code(entry.string("error")?)?)
            } else {
                Ok(AcceptedIsr {
                    leader_epoch: entry.integer("leader_epoch")?,
                    partition_epoch: entry.integer("partition_epoch")?,
                    isr: integers(&entry, "isr")?,
                })
            };
            results.push((partition_id(&entry)?, result));
            entry.check_all_read()?;
        }
        if step.find("error").is_some() {
            self.manager.handle_alter_partition_error(request, self.now);
        } else {
            self.manager.handle_alter_partition_response(request, results, self.now);
        }
        Ok(())
    }

    /// Executes all effects. `at` is the deadline that caused them, if any.
    pub(crate) fn execute_effects(&mut self, at: Option<Monotonic>) -> Result<(), String> {
        while let Some(effect) = self.manager.poll_effect() {
            match effect {
                Effect::Changed { key, changes } => {
                    self.changes.entry(key).or_default().push(changes);
                }
                Effect::ProduceResponse { request, error, base_offset, .. } => {
                    self.record_response(request, error, Some(("base_offset", base_offset)), at);
                }
                Effect::DeleteRecordsResponse { request, error, low_watermark, .. } => {
                    self.record_response(
                        request,
                        error,
                        Some(("low_watermark", low_watermark)),
                        at,
                    );
                }
                Effect::AlterPartition(request) => {
                    check_eq(
                        "request in flight",
                        &None,
                        &self.alter_partition_in_flight.replace(request.id),
                    )?;
                    let partitions = request.partitions.iter().map(|it| {
                        let isr = it.isr.iter().map(|it| json!([it.broker_id, it.broker_epoch]));
                        json!({
                            "partition": it.partition.partition,
                            "leader_epoch": it.leader_epoch,
                            "partition_epoch": it.partition_epoch,
                            "isr": isr.collect::<Value>(),
                        })
                    });
                    self.sent_alter_partition = Some(with_deadline(
                        json!({"partitions": partitions.collect::<Value>()}),
                        at,
                    ));
                }
                Effect::UpdateLog(update) => {
                    self.manager.log_updated(update).map_err(error_string)?;
                }
                Effect::ListOffsets(request) => self.in_flight.list_offsets = Some(request),
                Effect::Fetch { .. } => {}
            }
        }
        Ok(())
    }

    fn record_response(
        &mut self,
        request: RequestId,
        error: ErrorCode,
        offset: Option<(&str, i64)>,
        at: Option<Monotonic>,
    ) {
        let mut response = json!({"request": request.0, "error": error.name()});
        if let Some((name, offset)) = offset {
            response[name] = offset.into();
        }
        self.responses.push(with_deadline(response, at));
    }

    /// Returns the fields that this step has changed. Fails if a change was not reported by an
    /// `Effect::Changed`.
    fn state_patch(&mut self) -> Result<Map<String, Value>, String> {
        let mut previous = std::mem::take(&mut self.states);
        let mut patch = Map::new();
        for partition in self.manager.partitions() {
            let (index, state) = (partition.id().partition, state_value(partition));
            let before = previous.remove(&index).unwrap_or_default();
            let mut fields = state.as_object().cloned().unwrap_or_default();
            fields.retain(|name, value| before[name] != *value);
            let changes = self.changes.remove(&partition.key()).unwrap_or_default();
            let is_reported = |name: &&String| {
                changes.iter().any(|changes| match name.as_str() {
                    "isr" => changes.isr || changes.leadership,
                    "log_start" => changes.log_start_offset,
                    "log_end" => changes.appended || changes.truncated,
                    "high_watermark" => changes.high_watermark,
                    "epochs" => changes.leader_epochs,
                    _ => changes.leadership,
                }) || before.is_null()
                    || ["partition_epoch", "failed"].contains(&name.as_str())
            };
            check_eq("unreported change", &None, &fields.keys().find(|name| !is_reported(name)))?;
            if !fields.is_empty() {
                patch.insert(index.to_string(), fields.into());
            }
            self.states.insert(index, state);
        }
        patch.extend(previous.keys().map(|index| (index.to_string(), Value::Null)));
        Ok(patch)
    }

    pub(crate) fn key(&self, fields: &Fields<'_>) -> Result<PartitionKey, String> {
        let partition = self.manager.find(partition_id(fields)?);
        Ok(partition.ok_or("the partition is not open")?.key())
    }
}

fn state_value(partition: &Partition) -> Value {
    let mut isr: Vec<_> = partition.isr().collect();
    isr.sort_unstable();
    json!({
        "leader": partition.leader_id().unwrap_or(-1),
        "leader_epoch": partition.leader_epoch(),
        "partition_epoch": partition.partition_epoch(),
        "isr": isr,
        "log_start": partition.log().start_offset(),
        "log_end": partition.log().end_offset(),
        "high_watermark": partition.log().high_watermark(),
        "epochs": epochs_value(partition.log().epochs()),
        "failed": partition.is_failed(),
    })
}

pub(crate) fn epochs_value(epochs: &LeaderEpochs) -> Value {
    epochs.entries().iter().map(|entry| json!([entry.epoch, entry.start_offset])).collect()
}

fn fetch_read_json(read: FetchRead) -> Value {
    let mut value =
        json!({"high_watermark": read.high_watermark, "log_start": read.log_start_offset});
    match read.data {
        FetchData::Records(offsets) if offsets.is_empty() => {}
        FetchData::Records(offsets) => value["until"] = offsets.end.into(),
        FetchData::DivergingEpoch(end) => value["diverging"] = json!([end.epoch, end.offset]),
        FetchData::PreferredReadReplica(id) => value["preferred"] = id.into(),
    }
    value
}

fn stored_log(value: &Value) -> Result<LogState, String> {
    let log = Fields::of(value)?;
    let mut epochs = LeaderEpochs::new();
    for entry in optional_list(&log, "epochs")? {
        let (epoch, offset) = pair(entry)?;
        epochs.assign(epoch as i32, offset).map_err(error_string)?;
    }
    let (start, end) = (log.integer("log_start")?, log.integer("log_end")?);
    LogState::recovered(start, end, epochs, optional(&log, "checkpoint")?).map_err(error_string)
}

fn with_deadline(mut value: Value, at: Option<Monotonic>) -> Value {
    if let Some(at) = at {
        value["at_ms"] = at.as_millis().into();
    }
    value
}

fn partition_id(fields: &Fields<'_>) -> Result<TopicIdPartition, String> {
    Ok(TopicIdPartition::new(TopicId::from_u128(7), optional(fields, "partition")?.unwrap_or(0)))
}

pub(crate) fn optional<T: TryFrom<i64>>(
    fields: &Fields<'_>,
    key: &str,
) -> Result<Option<T>, String> {
    fields.find(key).filter(|value| !value.is_null()).map(integer).transpose()
}

pub(crate) fn optional_list<'a>(fields: &Fields<'a>, key: &str) -> Result<&'a [Value], String> {
    if fields.find(key).is_some() { fields.list(key) } else { Ok(&[]) }
}

pub(crate) fn flag(fields: &Fields<'_>, key: &str) -> bool {
    fields.find(key).and_then(Value::as_bool).unwrap_or(false)
}

pub(crate) fn pair(value: &Value) -> Result<(i64, i64), String> {
    let [first, second] = columns(value)?;
    Ok((integer(first)?, integer(second)?))
}

fn integers(fields: &Fields<'_>, key: &str) -> Result<Vec<i32>, String> {
    optional_list(fields, key)?.iter().map(integer).collect()
}

#[allow(clippy::needless_pass_by_value, reason = "the shape that `map_err` needs")]
pub(crate) fn error_string(error: impl ToString) -> String {
    error.to_string()
}
