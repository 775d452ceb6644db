//! Operations of one coordinator shard. The rest of the group coordinator's state (members,
//! offsets, other records) is taken from the vectors.

use super::{error, optional_topology_epoch};
use crate::fields::{Fields, check_eq, each_step};
use crate::pins;
use crate::runner::Outcome;
use kafka_coordination::group_record::{
    AssignmentConfig, GroupRecordKey, GroupRecordType, StreamsGroupMetadataValue,
};
use kafka_coordination::topology::{
    Belief, Caller, ClassicJoin, Description, Fencing, Groups, Life, Mark, Plugin, PushError,
    PushRequest, StreamsGroup, TopologyConfig, TopologyEpoch, TopologyManager, after_delete,
    after_refusal, after_set, mark,
};
use kafka_coordination::{ErrorCode, Monotonic};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const NOW: Monotonic = Monotonic::from_millis(0);

/// A group of any type. `value` is only meaningful for streams groups.
#[derive(Clone, PartialEq)]
struct Group {
    kind: String,
    members: BTreeSet<String>,
    topology_epoch: Option<TopologyEpoch>,
    value: StreamsGroupMetadataValue,
    has_offsets: bool,
}

type Shard = BTreeMap<String, Group>;

impl Group {
    fn streams(&self) -> Option<StreamsGroup> {
        let stored_epochs = Belief::of_value(&self.value).ok()?;
        let life = if self.members.is_empty() { Life::Empty } else { Life::Live };
        (self.kind == "streams").then_some(StreamsGroup {
            current: self.topology_epoch,
            belief: stored_epochs,
            life,
        })
    }
}

fn streams(shard: &Shard, group_id: &str) -> Option<StreamsGroup> {
    shard.get(group_id)?.streams()
}

/// A `Groups` that reports one state as both latest and committed, for synchronous queries of a
/// `TopologyManager`.
struct ShardView<'a>(&'a Shard);

impl Groups for ShardView<'_> {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        streams(self.0, group_id)
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        streams(self.0, group_id)
    }

    fn has_member(&self, group_id: &str, member_id: &str) -> bool {
        self.0.get(group_id).is_some_and(|group| group.members.contains(member_id))
    }

    fn has_offsets(&self, group_id: &str) -> bool {
        self.0.get(group_id).is_some_and(|group| group.has_offsets)
    }
}

fn manager(has_plugin: bool) -> TopologyManager {
    let plugin = if has_plugin { Plugin::Present(Fencing::Tokens) } else { Plugin::Absent };
    let mut manager = TopologyManager::new(TopologyConfig::default().with_plugin(plugin));
    manager.loaded(0, NOW).expect("it was not loaded");
    manager
}

/// The result of an operation of this crate.
#[derive(Default)]
struct OperationResult {
    result: Value,
    error: Option<ErrorCode>,
    /// The groups whose record the operation writes.
    written: Vec<String>,
    /// Whether the records may be written non-atomically, in several batches.
    is_non_atomic: bool,
}

impl OperationResult {
    fn of(result: impl Into<Value>) -> Self {
        Self { result: result.into(), ..Self::default() }
    }

    fn rejected(error: ErrorCode) -> Self {
        Self { error: Some(error), ..Self::default() }
    }
}

struct Replay {
    has_plugin: bool,
    latest: Shard,
    committed: Shard,
}

pub(super) fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let mut latest = Shard::new();
    for group in scenario.list("groups")? {
        let fields = Fields::of(group)?;
        latest.insert(fields.string("group_id")?.to_owned(), initial_group(&fields)?);
        fields.check_all_read()?;
    }
    let has_plugin = scenario.boolean("plugin_configured")?;
    let is_committed_at_once = scenario.boolean("auto_commit")?;
    let committed = latest.clone();
    let mut replay = Replay { has_plugin, latest, committed };
    each_step(scenario, |op, step, expect| {
        let before = (replay.latest.clone(), replay.committed.clone());
        replay.step(op, step, expect)?;
        if is_committed_at_once {
            replay.committed = replay.latest.clone();
        } else {
            let changed = changes(&before.1, &replay.committed, committed_state);
            check_eq("committed", expect.value("changed_committed_groups")?, &changed)?;
        }
        let changed = changes(&before.0, &replay.latest, latest_state);
        check_eq("latest", expect.value("changed_groups")?, &changed)
    })?;
    Ok(Outcome::MatchesKafka)
}

impl Replay {
    fn step(&mut self, op: &str, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        match op {
            "commit" => self.committed = self.latest.clone(),
            "rollback" => self.latest = self.committed.clone(),
            "heartbeat" => return self.heartbeat(step, expect),
            "delete_groups" => {
                step.list("group_ids")?;
                expect.list("result")?;
                return self.apply_host_changes(expect);
            }
            "expiration_sweep" => {
                self.check_expiration(expect)?;
                return self.apply_host_changes(expect);
            }
            "classic_join" => {
                self.check_join(step, expect)?;
                return self.apply_host_changes(expect);
            }
            _ => {}
        }
        let outcome = match op {
            "commit" | "rollback" => OperationResult::default(),
            _ => self.operation(op, step)?,
        };
        let actual = outcome.error.unwrap_or(ErrorCode::None);
        check_eq("error", &error(expect.string("error")?)?, &actual)?;
        check_eq("result", expect.value("result")?, &outcome.result)?;
        if let Some(expected) = expect.find("records") {
            let records: Result<_, _> = outcome.written.iter().map(|id| self.record(id)).collect();
            check_eq("records", expected, &Value::Array(records?))?;
        }
        if let Some(is_atomic) = expect.find("atomic") {
            let expected = outcome.error.is_none().then_some(!outcome.is_non_atomic);
            check_eq("atomic", &is_atomic.as_bool(), &expected)?;
        }
        Ok(())
    }

    fn operation(&mut self, op: &str, step: &Fields<'_>) -> Result<OperationResult, String> {
        match op {
            "mark_uncertain" => {
                let is_push = step.boolean("mark_when_none")?;
                let caller = if is_push { Caller::Push } else { Caller::Delete };
                let (may_call, written) = self.mark_uncertain(step.string("group_id")?, caller);
                Ok(OperationResult { written, ..OperationResult::of(may_call) })
            }
            "mark_uncertain_batch" => {
                let (mut marked, mut written) = (BTreeSet::new(), Vec::new());
                for group_id in strings(step.list("group_ids")?)? {
                    let (may_call, write) = self.mark_uncertain(group_id, Caller::Delete);
                    written.extend(write);
                    marked.extend(may_call.then_some(group_id));
                }
                Ok(OperationResult {
                    written,
                    is_non_atomic: true,
                    ..OperationResult::of(marked.into_iter().collect::<Vec<_>>())
                })
            }
            "set_stored" | "set_failed" => self.write_push_result(op, step),
            "finalize_after_delete" => {
                let written = self.finalize_after_delete(step.string("group_id")?);
                Ok(OperationResult { written, ..OperationResult::default() })
            }
            "finalize_after_delete_batch" => {
                let group_ids = strings(step.list("group_ids")?)?;
                let written =
                    group_ids.into_iter().flat_map(|id| self.finalize_after_delete(id)).collect();
                Ok(OperationResult { written, is_non_atomic: true, ..OperationResult::default() })
            }
            "groups_with_stored_description" => {
                let ids = strings(step.list("group_ids")?)?.into_iter().filter(|id| {
                    let group = streams(&self.committed, id);
                    group.is_some_and(|it| it.belief.stored.wants_delete())
                });
                Ok(OperationResult::of(
                    ids.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>(),
                ))
            }
            "groups_needing_cleanup" => {
                let groups = self.committed.iter().filter(|(_, group)| {
                    let needs_cleanup = group.streams().is_some_and(|it| it.wants_cleanup());
                    needs_cleanup && !group.has_offsets
                });
                Ok(OperationResult::of(groups.map(|(id, _)| id.clone()).collect::<Vec<_>>()))
            }
            "should_expire" => Ok(match self.latest.get(step.string("group_id")?) {
                None => OperationResult::rejected(ErrorCode::GroupIdNotFound),
                Some(group) => OperationResult::of(self.may_expire(group)),
            }),
            "validate_push" => self.validate(step),
            op => Err(format!("unknown op {op}")),
        }
    }

    fn mark_uncertain(&mut self, group_id: &str, caller: Caller) -> (bool, Vec<String>) {
        match mark(streams(&self.latest, group_id).as_ref(), caller) {
            Mark::Refused => (false, Vec::new()),
            Mark::Covered => (true, Vec::new()),
            Mark::Write(stored_epochs) => (true, self.write(group_id, stored_epochs)),
        }
    }

    fn finalize_after_delete(&mut self, group_id: &str) -> Vec<String> {
        let stored_epochs =
            streams(&self.latest, group_id).and_then(|group| after_delete(group.belief));
        stored_epochs.map(|stored_epochs| self.write(group_id, stored_epochs)).unwrap_or_default()
    }

    fn write_push_result(
        &mut self,
        op: &str,
        step: &Fields<'_>,
    ) -> Result<OperationResult, String> {
        let group_id = step.string("group_id")?;
        let pushed = step.integer("pushed_epoch")?;
        let Some(group) = streams(&self.latest, group_id) else {
            return Ok(OperationResult::rejected(ErrorCode::GroupIdNotFound));
        };
        let stored_epochs = match (TopologyEpoch::new(pushed), op) {
            (Some(pushed), "set_stored") => after_set(group.belief, pushed),
            (Some(pushed), _) => after_refusal(group.belief, pushed),
            (None, _) => {
                // Kafka treats -1 as an epoch, takes the maximum of the two epochs, and so records
                // that nothing is stored. The crate cannot express such a push, see `validate`.
                pins::report_deviation("push of epoch -1 recorded");
                Belief::from_record(pushed, -1).map_err(|error| error.to_string())?
            }
        };
        Ok(OperationResult {
            written: self.write(group_id, stored_epochs),
            ..OperationResult::default()
        })
    }

    fn validate(&mut self, step: &Fields<'_>) -> Result<OperationResult, String> {
        let request = PushRequest {
            group_id: step.string("group_id")?,
            member_id: step.string("member_id")?,
            topology_epoch: step.integer("topology_epoch")?,
            description: Description::WellFormed,
        };
        // As in Kafka, use the latest topology epoch but the committed members.
        let latest = streams(&self.latest, request.group_id);
        let group = streams(&self.committed, request.group_id)
            .map(|it| StreamsGroup { current: latest.and_then(|it| it.current), ..it });
        let members = ShardView(&self.committed);
        let has_member = |member_id: &str| members.has_member(request.group_id, member_id);
        Ok(match request.validate(group.as_ref(), has_member) {
            Ok(_) => OperationResult::default(),
            Err(PushError::WrongEpoch { pushed: -1, current: None }) => {
                // Kafka accepts a push with epoch -1 for a group without a topology.
                pins::report_deviation("push of epoch -1 refused");
                OperationResult::default()
            }
            Err(error) if error.code() == ErrorCode::StreamsInvalidTopologyEpoch => {
                pins::report_deviation("code of a wrong epoch");
                OperationResult::rejected(ErrorCode::InvalidRequest)
            }
            Err(error) => OperationResult::rejected(error.code()),
        })
    }

    fn may_expire(&self, group: &Group) -> bool {
        let streams = group.streams();
        let is_blocked = streams.is_some_and(|it| it.belief.stored.blocks_expiry());
        let may_remove = manager(self.has_plugin).may_remove("g", streams.as_ref());
        assert_eq!(may_remove, !self.has_plugin || !is_blocked, "the manager agrees");
        // A share group never expires, which is not for the manager to decide.
        may_remove && group.kind != "share"
    }

    fn write(&mut self, group_id: &str, stored_epochs: Belief) -> Vec<String> {
        if let Some(group) = self.latest.get_mut(group_id) {
            stored_epochs.put_into(&mut group.value);
        }
        vec![group_id.to_owned()]
    }

    /// The record of a group as it was just written.
    fn record(&self, group_id: &str) -> Result<Value, String> {
        let value = &self.latest.get(group_id).ok_or("no such group")?.value;
        let (mut key_bytes, mut value_bytes) = (Vec::new(), Vec::new());
        let key = GroupRecordKey { record_type: GroupRecordType::StreamsGroupMetadata, group_id };
        key.encode(&mut key_bytes).map_err(|error| error.to_string())?;
        value.encode(&mut value_bytes);
        let configs = value.last_assignment_configs.iter().flatten();
        let configs: Vec<_> = configs.map(|it| json!({"key": it.key, "value": it.value})).collect();
        Ok(json!({
            "type": "STREAMS_GROUP_METADATA",
            "group_id": group_id,
            "value": {
                "epoch": value.epoch,
                "metadata_hash": value.metadata_hash.to_string(),
                "validated_topology_epoch": value.validated_topology_epoch,
                "last_assignment_configs": configs,
                "stored_description_topology_epoch": value.stored_description_topology_epoch,
                "failed_description_topology_epoch": value.failed_description_topology_epoch,
            },
            "key_bytes": hex(&key_bytes),
            "value_bytes": hex(&value_bytes),
        }))
    }

    /// Replays a heartbeat, whose record must preserve the stored and the failed topology epoch.
    fn heartbeat(&mut self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        let group_id = step.string("group_id")?;
        let (member_id, member_epoch) = (step.string("member_id")?, step.integer("member_epoch")?);
        let topology = optional_topology_epoch(step.value("topology_epoch")?)?;
        let existing = streams(&self.latest, group_id);
        let stored_epochs = existing.map_or(Belief::NEW, |group| group.belief);
        expect.value("atomic")?;
        if error(expect.string("error")?)? != ErrorCode::None {
            check_eq("result", &&Value::Null, &expect.value("result")?)?;
            return check_eq("records", &0, &expect.list("records")?.len());
        }
        for record in expect.list("records")? {
            let fields = Fields::of(record)?;
            check_eq("group", &group_id, &fields.string("group_id")?)?;
            let mut record_value = group_value(&fields.object("value")?, "epoch")?;
            if existing.is_none() {
                // The group is new, or replaces an empty group of another type.
                let group = Group {
                    kind: String::from("streams"),
                    members: BTreeSet::new(),
                    topology_epoch: topology,
                    value: record_value.clone(),
                    has_offsets: false,
                };
                self.latest.insert(group_id.to_owned(), group);
            }
            let group = self.latest.get_mut(group_id).ok_or("a heartbeat without group")?;
            stored_epochs.put_into(&mut record_value);
            group.value = record_value;
            check_eq("record", &record, &&self.record(group_id)?)?;
        }
        let Some(group) = self.latest.get_mut(group_id) else {
            return Err(String::from("a heartbeat without group"));
        };
        match member_epoch {
            0 => {
                // A joining member supplies the topology of a group that has none.
                group.topology_epoch = group.topology_epoch.or(topology);
                group.members.insert(member_id.to_owned());
            }
            // None of these members is static, so every leave is permanent.
            ..0 => drop(group.members.remove(member_id)),
            _ => {}
        }
        let result = expect.object("result")?;
        result.value("member_epoch")?;
        check_eq(
            "stored epochs in the heartbeat result",
            &super::description_epochs(&result)?,
            &stored_epochs,
        )?;
        check_eq(
            "topology epoch in the heartbeat result",
            &optional_topology_epoch(result.value("current_topology_epoch")?)?,
            &group.topology_epoch,
        )?;
        result.check_all_read()
    }

    /// Applies the expected deletions and conversions of groups, which are the host's job.
    fn apply_host_changes(&mut self, expect: &Fields<'_>) -> Result<(), String> {
        expect.string("error")?;
        for key in ["result", "records", "atomic"] {
            expect.find(key);
        }
        for change in expect.list("changed_groups")? {
            let group_id = change["group_id"].as_str().ok_or("a change without group")?;
            let Some(kind) = change["type"].as_str() else {
                self.latest.remove(group_id);
                continue;
            };
            let group = Group {
                kind: kind.to_owned(),
                members: (change["is_empty"] == false)
                    .then(|| String::from("?"))
                    .into_iter()
                    .collect(),
                topology_epoch: None,
                value: default_group_value(),
                has_offsets: false,
            };
            self.latest.insert(group_id.to_owned(), group);
        }
        Ok(())
    }

    /// Checks that streams groups expire if they have neither members nor offsets, and their stored
    /// topology epoch allows it.
    fn check_expiration(&self, expect: &Fields<'_>) -> Result<(), String> {
        let expired = self.latest.iter().filter(|(_, group)| {
            let is_streams = group.kind == "streams";
            is_streams && group.members.is_empty() && !group.has_offsets && self.may_expire(group)
        });
        let expired: BTreeSet<_> = expired.map(|(id, _)| id.as_str()).collect();
        let records = expect.list("records")?.iter();
        let tombstones = records.filter(|it| it["type"] == "STREAMS_GROUP_METADATA");
        let tombstones: BTreeSet<_> = tombstones.filter_map(|it| it["group_id"].as_str()).collect();
        check_eq("expired", &tombstones, &expired)
    }

    /// Checks that the manager defers a classic join exactly when Kafka does.
    fn check_join(&self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        let is_cleaned_up = step.boolean("topology_cleanup_handled")?;
        step.string("member_id")?;
        expect.value("response_error")?;
        let latest = ShardView(&self.latest);
        let join = manager(!is_cleaned_up).classic_join(step.string("group_id")?, &latest, NOW);
        let must_wait = matches!(join, ClassicJoin::Pending(_));
        check_eq("must wait", expect.value("result")?, &Value::Bool(must_wait))
    }
}

fn initial_group(fields: &Fields<'_>) -> Result<Group, String> {
    let kind = fields.string("type")?.to_owned();
    let is_streams = kind == "streams";
    if !is_streams {
        // The epochs of other groups are ignored.
        fields.entries().for_each(drop);
    }
    Ok(Group {
        members: strings(fields.list("members")?)?.into_iter().map(str::to_owned).collect(),
        topology_epoch: optional_topology_epoch(fields.value("topology_epoch")?)?,
        value: if is_streams { group_value(fields, "group_epoch")? } else { default_group_value() },
        has_offsets: fields.integer::<u32>("committed_offsets")?
            + fields.integer::<u32>("pending_transactional_offsets")?
            > 0,
        kind,
    })
}

/// Reads a `StreamsGroupMetadataValue`. `epoch` is the name of the field with the group epoch.
fn group_value(fields: &Fields<'_>, epoch: &str) -> Result<StreamsGroupMetadataValue, String> {
    let config = |config: &Value| {
        let config = Fields::of(config)?;
        let string = |key| config.string(key).map(str::to_owned);
        let read = AssignmentConfig { key: string("key")?, value: string("value")? };
        config.check_all_read()?;
        Ok(read)
    };
    let configs = fields.list("last_assignment_configs")?.iter().map(config);
    let configs = configs.collect::<Result<Vec<_>, String>>()?;
    Ok(StreamsGroupMetadataValue {
        epoch: fields.integer(epoch)?,
        metadata_hash: fields.integer("metadata_hash")?,
        validated_topology_epoch: fields.integer("validated_topology_epoch")?,
        // Kafka writes null for an empty list.
        last_assignment_configs: Some(configs).filter(|it| !it.is_empty()),
        stored_description_topology_epoch: fields.integer("stored_description_topology_epoch")?,
        failed_description_topology_epoch: fields.integer("failed_description_topology_epoch")?,
    })
}

fn default_group_value() -> StreamsGroupMetadataValue {
    StreamsGroupMetadataValue {
        epoch: 0,
        metadata_hash: 0,
        validated_topology_epoch: -1,
        last_assignment_configs: None,
        stored_description_topology_epoch: -1,
        failed_description_topology_epoch: -1,
    }
}

/// Returns the new state of each group that changed.
fn changes(before: &Shard, after: &Shard, state: impl Fn(&str, Option<&Group>) -> Value) -> Value {
    let ids: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changes = ids.into_iter().filter_map(|id| {
        let [before, after] = [before, after].map(|shard| state(id, shard.get(id)));
        (before != after).then_some(after)
    });
    changes.collect()
}

fn latest_state(group_id: &str, group: Option<&Group>) -> Value {
    let Some(group) = group else {
        return json!({"group_id": group_id, "type": null});
    };
    let mut state = json!({
        "group_id": group_id,
        "type": group.kind,
        "is_empty": group.members.is_empty(),
    });
    if let Some(streams) = group.streams() {
        let (stored, failed) = streams.belief.to_record();
        state["group_epoch"] = group.value.epoch.into();
        state["topology_epoch"] = group.topology_epoch.map_or(-1, TopologyEpoch::get).into();
        state["stored_description_topology_epoch"] = stored.into();
        state["failed_description_topology_epoch"] = failed.into();
    }
    state
}

fn committed_state(group_id: &str, group: Option<&Group>) -> Value {
    let streams = group.and_then(Group::streams);
    json!({
        "group_id": group_id,
        "stored_description_topology_epoch": streams.map(|it| it.belief.stored.to_record()),
        "is_empty": streams.map(|it| it.life == Life::Empty),
    })
}

fn strings(list: &[Value]) -> Result<Vec<&str>, String> {
    let string = |value| Value::as_str(value).ok_or_else(|| format!("not a string: {value}"));
    list.iter().map(string).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(hex_digit).collect()
}

fn hex_digit(number: u8) -> char {
    char::from_digit(number.into(), 16).unwrap_or_default()
}
