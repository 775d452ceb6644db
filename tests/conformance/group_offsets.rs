//! Committed offsets: the offset parts of Kafka's `GroupCoordinatorShard`. The replay drives the
//! state machine [`Offsets`] as its host (the embedding coordinator), which owns the groups.

mod deviations;
mod responses;
mod state;

use crate::fields::{Fields, check_eq};
use crate::group_views::with_view;
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, OffsetToCommit, OffsetToFetch, Offsets, OffsetsConfig,
    OffsetsEffect, Producer, TransactionEnd,
};
use kafka_coordination::group::{GroupWriteId, GroupWriteKind};
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_offsets", excluded_files: &[], replay: Replay::run };

/// The error of writes that are rolled back. A request that is the only one in its write gets a
/// different error code.
const WRITE_ERROR: ErrorCode = ErrorCode::MessageTooLarge;

/// A record or marker in the log of the vectors.
#[derive(Clone, Debug)]
enum LogEntry {
    Record { producer_id: Option<i64>, key: String, value: Option<String> },
    Marker { producer_id: i64, commit: bool },
}

/// A request that waits for its response.
struct PendingRequest<'a> {
    op: &'a str,
    topics: &'a Value,
    expected: Value,
}

struct Group<'a> {
    id: &'a str,
    view: &'a Value,
    /// Whether the host owns the group. Otherwise the state machine does.
    is_host_owned: bool,
}

/// Returns the view of a simple group: the empty classic group that the state machine creates for
/// offsets that are committed without group membership.
fn simple_group() -> &'static Value {
    static SIMPLE: std::sync::LazyLock<Value> = std::sync::LazyLock::new(|| {
        json!({
            "type": "classic", "state": "Empty", "protocol_type": null, "generation": 0,
            "state_timestamp_ms": null, "members": {}, "subscribed_topics": null,
        })
    });
    &SIMPLE
}

struct Replay<'a> {
    config: OffsetsConfig,
    state_machine: Offsets,
    groups: BTreeMap<&'a str, Group<'a>>,
    /// The view of each group as of the high watermark.
    committed_views: BTreeMap<&'a str, &'a Value>,
    log: BTreeMap<i64, LogEntry>,
    /// The write in flight, with the entries that it has appended.
    write_in_flight: Option<(GroupWriteId, Vec<(i64, LogEntry)>)>,
    /// The records that steps are expected to write, by offset, until they are polled.
    expected_writes: VecDeque<BTreeMap<i64, LogEntry>>,
    /// The log end offset that is reported to the state machine.
    log_end_offset: i64,
    pending_requests: BTreeMap<u64, PendingRequest<'a>>,
    request_count: u64,
    /// The member id of each offset commit, by request id.
    member_ids_by_request: BTreeMap<u64, &'a str>,
    /// The member whose session the current step has renewed.
    renewed_member: Option<String>,
    /// The expected committed offsets, by group, topic and partition.
    committed: BTreeMap<String, &'a Value>,
    /// The expected pending transactional offsets, by producer id, group, topic and partition.
    pending_offsets: BTreeMap<String, &'a Value>,
}

impl<'a> Replay<'a> {
    fn run(scenario: &Fields<'_>) -> Result<Outcome, String> {
        let configs = scenario.object("config")?;
        let retention_ms = configs.integer::<i64>("offsets.retention.minutes")? * 60_000;
        let config = OffsetsConfig::default()
            .with_retention_ms(retention_ms)
            .with_metadata_max(configs.integer("offset.metadata.max.bytes")?);
        configs.check_all_read()?;
        // `known_windows` names the Kafka defects that the scenario triggers.
        let known_defects = scenario.list("known_windows")?;
        known_defects.iter().filter_map(Value::as_str).for_each(pins::report_deviation);
        let has_defects = !known_defects.is_empty();
        scenario.find("deviation_from_step");
        let mut state_machine = Offsets::new(config.clone());
        state_machine.loaded_at(0, 0);
        let mut replay = Replay {
            config,
            state_machine,
            groups: BTreeMap::new(),
            committed_views: BTreeMap::new(),
            log: BTreeMap::new(),
            write_in_flight: None,
            expected_writes: VecDeque::new(),
            log_end_offset: 0,
            pending_requests: BTreeMap::new(),
            request_count: 0,
            member_ids_by_request: BTreeMap::new(),
            renewed_member: None,
            committed: BTreeMap::new(),
            pending_offsets: BTreeMap::new(),
        };
        for (number, step) in scenario.list("steps")?.iter().enumerate() {
            let add_step_context = |error| format!("step {} ({}): {error}", number + 1, step["op"]);
            if replay.keeps_fresh_commits(step, retention_ms).map_err(add_step_context)? {
                return Ok(Outcome::Deviated);
            }
            replay.step(step).map_err(add_step_context)?;
        }
        Ok(if has_defects { Outcome::Deviated } else { Outcome::MatchesKafka })
    }

    fn step(&mut self, step: &'a Value) -> Result<(), String> {
        let fields = Fields::of(step)?;
        let (expect_fixed, kafka_value) = (fields.find("expect_fixed"), fields.find("expect"));
        let expected = expect_fixed.or(kafka_value).unwrap_or(&Value::Null);
        let inputs = fields.find("inputs_fixed").unwrap_or(&Value::Null);
        let input = |name: &str| {
            let kafka_value = fields.find(name);
            inputs.get(name).or(kafka_value).unwrap_or(&Value::Null)
        };
        fields.find("windows");
        let op = fields.string("op")?;
        let ms = fields.integer("now_ms")?;
        let (now, time) = (Monotonic::from_millis(ms), Timestamp::from_millis(ms));
        let is_pending = fields.find("pending").is_some();
        let mut deleted = BTreeSet::new();

        self.expect_records(&fields, op, expected, input("log_end"))?;
        match op {
            "commit" | "txn_commit" => self.commit(&fields, expected, now, time)?,
            "end_txn" => {
                let is_committed = fields.boolean("commit")?;
                let producer = producer(&fields)?;
                let end = TransactionEnd { producer, is_committed, coordinator_epoch: 0 };
                let request = self.new_request(op, &Value::Null, json!(null));
                self.state_machine.end_transaction(request, &end, now, time);
            }
            "fetch" => self.fetch(&fields, expected, now, time)?,
            "delete_offsets" => {
                let group_id = fields.string("group")?;
                let topics = fields.value("topics")?;
                let partitions: Vec<(&str, i32)> = each_partition(topics)
                    .map(|(topic, partition)| (topic_name(topic), as_i32(partition)))
                    .collect();
                let request = self.new_request(op, topics, expected.clone());
                let Self { state_machine, groups, .. } = self;
                with_view(view_of(groups, group_id), "", None, |view| {
                    state_machine.delete(request, group_id, &partitions, view, now, time);
                });
            }
            "delete_groups" => {
                for (index, group) in fields.list("groups")?.iter().enumerate() {
                    let group_id = group.as_str().unwrap_or_default();
                    let result = json!({"result": expected["results"][index]});
                    let request = self.new_request(op, group, result);
                    let keys = metadata_record_keys(self.groups.get(group_id));
                    let keys: Option<Vec<&[u8]>> =
                        keys.as_ref().map(|keys| keys.iter().map(Vec::as_slice).collect());
                    let Self { state_machine, groups, .. } = self;
                    let is_deleted = with_view(view_of(groups, group_id), "", None, |view| {
                        let group = view.zip(keys.as_deref());
                        state_machine.delete_group(request, group_id, group, now, time)
                    });
                    if is_deleted {
                        deleted.insert(group_id.to_owned());
                        self.groups.remove(group_id);
                    }
                }
            }
            // The periodic expiration of offsets and empty groups.
            "sweep" => deleted = self.expire_offsets(now, time),
            "topics_deleted" => {
                let topics: Vec<(&str, TopicId)> = { fields.list("topics")?.iter() }
                    .map(|topic| Ok((topic_name(topic), topic_id(&topic["id"])?)))
                    .collect::<Result<_, String>>()?;
                self.state_machine.delete_topics(&topics, now, time);
            }
            "group" => {
                let group_id = fields.string("group")?;
                let view = input("view");
                // The record offsets refer to Kafka's log, which may be shorter or longer by now.
                let shift = input("log_end").as_i64().ok_or("no log end offset")?
                    - fields.integer::<i64>("log_end")?;
                for record in fields.list("records")? {
                    let (offset, entry) = record_of(record, None)?;
                    self.log.insert(offset + shift, entry);
                }
                self.groups.insert(group_id, Group { id: group_id, view, is_host_owned: true });
                self.report_if_empty(group_id);
            }
            "committed" => {}
            "revert" => self.roll_back(input("groups"))?,
            "reload" => self.reload(&fields, input)?,
            _ => return Err(format!("unknown operation {op}")),
        }

        self.compare_groups(op, expected, &deleted)?;
        self.compare_offsets(expected)?;
        self.execute_effects(is_pending)?;
        let renewed_member =
            expected.get("renews_session").and_then(Value::as_str).map(str::to_owned);
        check_eq("session", &renewed_member, &self.renewed_member.take())?;
        if !is_pending {
            check_eq(
                "records that are missing",
                &0,
                &self.expected_writes.iter().map(BTreeMap::len).sum(),
            )?;
            check_eq("requests without a response", &0, &self.pending_requests.len())?;
            self.expected_writes.clear();
            self.committed_views =
                self.groups.iter().map(|(id, group)| (*id, group.view)).collect();
        }
        fields.check_all_read()
    }

    /// Compares the created and deleted groups, and records the groups that the state machine has
    /// created.
    fn compare_groups(
        &mut self,
        op: &str,
        expected: &'a Value,
        deleted: &BTreeSet<String>,
    ) -> Result<(), String> {
        let known: BTreeSet<String> =
            self.state_machine.inspect().groups.iter().map(ToString::to_string).collect();
        if !["group", "revert", "reload"].contains(&op) {
            for group in expected["groups_created"].as_array().into_iter().flatten() {
                let group = group.as_str().unwrap_or_default();
                self.groups
                    .insert(group, Group { id: group, view: simple_group(), is_host_owned: false });
            }
            let expected: BTreeSet<String> = strings(&expected["groups_deleted"]);
            check_eq("deleted groups", &expected, deleted)?;
        }
        // The state machine also knows the host's groups that have had offsets.
        let simple_groups =
            self.groups.iter().filter(|(_, group)| !group.is_host_owned).map(|(id, _)| *id);
        let simple_groups: BTreeSet<String> = simple_groups.map(str::to_owned).collect();
        let unknown_groups =
            known.iter().filter(|id| !self.groups.contains_key(id.as_str())).count();
        check_eq("unknown groups", &(true, 0), &(simple_groups.is_subset(&known), unknown_groups))?;
        Ok(())
    }

    fn expect_records(
        &mut self,
        fields: &Fields<'_>,
        op: &str,
        expected: &Value,
        log_end: &Value,
    ) -> Result<(), String> {
        let producer_id =
            if op == "txn_commit" { Some(fields.integer("producer_id")?) } else { None };
        let mut entries = BTreeMap::new();
        if op == "end_txn" {
            let (producer_id, commit) = (fields.integer("producer_id")?, fields.boolean("commit")?);
            let offset = log_end.as_i64().ok_or("no log end offset")?;
            entries.insert(offset, LogEntry::Marker { producer_id, commit });
        }
        for record in expected["records"].as_array().into_iter().flatten() {
            let (offset, entry) = record_of(record, producer_id)?;
            entries.insert(offset, entry);
        }
        self.expected_writes.push_back(entries);
        Ok(())
    }

    fn new_request(&mut self, op: &'a str, topics: &'a Value, expected: Value) -> RequestId {
        self.request_count += 1;
        self.pending_requests.insert(self.request_count, PendingRequest { op, topics, expected });
        RequestId(self.request_count)
    }

    fn commit(
        &mut self,
        fields: &Fields<'a>,
        expected: &Value,
        now: Monotonic,
        time: Timestamp,
    ) -> Result<(), String> {
        let topics = fields.value("topics")?;
        let mut offsets = Vec::new();
        for (topic, partition) in each_partition(topics) {
            offsets.push(OffsetToCommit {
                topic: topic_name(topic),
                topic_id: topic_id(&topic["id"])?,
                partition: as_i32(&partition[0]),
                offset: partition[1].as_i64().ok_or("no offset")?,
                leader_epoch: Some(as_i32(&partition[2])).filter(|&epoch| epoch != -1),
                metadata: partition[3].as_str().unwrap_or_default(),
            });
        }
        let member_id = fields.find("member").and_then(Value::as_str).unwrap_or_default();
        let instance_id = fields.find("instance").and_then(Value::as_str);
        let (version, epoch) = (fields.integer("version")?, fields.integer("epoch")?);
        let group_id = fields.string("group")?;
        let commit = CommitOffsets {
            group_id,
            caller: Caller { version, member_id, instance_id, epoch },
            retention_ms: fields.find("retention_ms").and_then(Value::as_i64),
            offsets: &offsets,
        };
        let is_transactional = fields.string("op")? == "txn_commit";
        let producer = if is_transactional { Some(producer(fields)?) } else { None };
        let request = self.new_request("commit", topics, expected.clone());
        self.member_ids_by_request.insert(request.0, member_id);
        let Self { state_machine, groups, .. } = self;
        with_view(view_of(groups, group_id), member_id, instance_id, |view| match producer {
            None => state_machine.commit(request, &commit, view, now, time),
            Some(producer) => state_machine.stage(request, producer, &commit, view, now, time),
        });
        Ok(())
    }

    fn fetch(
        &mut self,
        fields: &Fields<'a>,
        expected: &Value,
        now: Monotonic,
        time: Timestamp,
    ) -> Result<(), String> {
        let topics = fields.value("topics")?;
        let mut partitions = Vec::new();
        for (topic, partition) in each_partition(topics) {
            let (name, partition) = (topic_name(topic), as_i32(partition));
            let topic_id = topic_id(&topic["id"])?;
            partitions.push(OffsetToFetch { topic: name, topic_id, partition });
        }
        let member_id = fields.find("member").and_then(Value::as_str);
        let group_id = fields.string("group")?;
        let fetch = FetchOffsets {
            group_id,
            member_id,
            epoch: fields.integer("epoch")?,
            require_stable: fields.boolean("require_stable")?,
            partitions: topics.is_array().then_some(&partitions),
        };
        let request = self.new_request("fetch", topics, expected.clone());
        let Self { state_machine, groups, committed_views, .. } = self;
        let view = if fetch.require_stable {
            view_of(groups, group_id)
        } else {
            committed_views.get(group_id).copied().filter(|view| *view != simple_group())
        };
        with_view(view, member_id.unwrap_or_default(), None, |view| {
            state_machine.fetch_with_image(request, &fetch, view, &ClusterImage::new(), now, time);
        });
        Ok(())
    }

    fn expire_offsets(&mut self, now: Monotonic, time: Timestamp) -> BTreeSet<String> {
        let due: Vec<String> =
            self.state_machine.due_groups(time).map(|id| id.to_string()).collect();
        let mut deleted = BTreeSet::new();
        for group_id in due {
            let keys = metadata_record_keys(self.groups.get(group_id.as_str()));
            let keys: Option<Vec<&[u8]>> =
                keys.as_ref().map(|keys| keys.iter().map(Vec::as_slice).collect());
            let Self { state_machine, groups, .. } = self;
            let is_deleted = with_view(view_of(groups, &group_id), "", None, |view| {
                state_machine.expire(&group_id, view.zip(keys.as_deref()), now, time)
            });
            if is_deleted {
                self.groups.remove(group_id.as_str());
                deleted.insert(group_id);
            }
        }
        deleted
    }

    fn roll_back(&mut self, groups: &'a Value) -> Result<(), String> {
        let (write, _) = self.write_in_flight.take().ok_or("no write is in flight")?;
        self.state_machine.appended(write, Err(WRITE_ERROR));
        self.expected_writes.clear();
        for pending in self.pending_requests.values_mut() {
            pending.expected = json!("an error");
        }
        self.replace_groups(groups);
        Ok(())
    }

    fn reload(
        &mut self,
        fields: &Fields<'a>,
        input: impl Fn(&str) -> &'a Value,
    ) -> Result<(), String> {
        // The log has all records, committed or not.
        self.execute_effects(false)?;
        for offset in input("dropped").as_array().into_iter().flatten() {
            self.log.remove(&offset.as_i64().ok_or("not an offset")?);
        }
        if let Some(log) = fields.find("log") {
            self.log.clear();
            for entry in log.as_array().into_iter().flatten() {
                let offset = entry["offset"].as_i64().ok_or("no offset")?;
                let producer_id = entry["producer_id"].as_i64().ok_or("no producer")?;
                let entry = if let Some(marker) = entry["marker"].as_str() {
                    LogEntry::Marker { producer_id, commit: marker == "commit" }
                } else {
                    let producer_id = Some(producer_id).filter(|&id| id >= 0);
                    record_of(&json!([offset, entry["key"], entry["value"]]), producer_id)?.1
                };
                self.log.insert(offset, entry);
            }
        }
        self.state_machine = Offsets::new(self.config.clone());
        for entry in self.log.values() {
            match entry {
                LogEntry::Marker { producer_id, commit } => {
                    self.state_machine.replay_end(*producer_id, *commit);
                }
                LogEntry::Record { producer_id, key, value } => {
                    let key = from_hex(key)?;
                    let value = value.as_deref().map(from_hex).transpose()?;
                    let record = GroupRecord::decode(&key, value.as_deref());
                    let record = record.map_err(|error| error.to_string())?;
                    self.state_machine.replay(&record, *producer_id);
                }
            }
        }
        self.state_machine.loaded_at(0, 0);
        self.replace_groups(input("groups"));
        Ok(())
    }

    fn replace_groups(&mut self, groups: &'a Value) {
        let known = self.state_machine.inspect().groups;
        self.groups.clear();
        for (group_id, view) in groups.as_object().into_iter().flatten() {
            let is_known = known.iter().any(|known| **known == **group_id);
            let is_host_owned = view != simple_group() || !is_known;
            self.groups.insert(group_id, Group { id: group_id, view, is_host_owned });
            self.report_if_empty(group_id);
        }
    }

    fn report_if_empty(&mut self, group_id: &str) {
        let Self { state_machine, groups, .. } = self;
        with_view(view_of(groups, group_id), "", None, |view| {
            if let Some(view) = view {
                state_machine.group_is_empty(group_id, view);
            }
        });
    }

    /// Executes the effects, and completes the write unless the step leaves it in flight.
    fn execute_effects(&mut self, is_pending: bool) -> Result<(), String> {
        loop {
            while let Some(effect) = self.state_machine.poll_effect() {
                match effect {
                    OffsetsEffect::Append(write) => {
                        let mut entries = Vec::new();
                        let producer_id = match write.kind() {
                            GroupWriteKind::Plain => None,
                            GroupWriteKind::Transactional { producer_id, .. } => Some(producer_id),
                            GroupWriteKind::Marker { producer_id, commit, .. } => {
                                entries.push(self.take_expected_entry(&LogEntry::Marker {
                                    producer_id,
                                    commit,
                                })?);
                                None
                            }
                        };
                        for (key, value) in write.records() {
                            let (key, value) = (hex(key), value.map(hex));
                            entries.push(self.take_expected_entry(&LogEntry::Record {
                                producer_id,
                                key,
                                value,
                            })?);
                        }
                        check_eq(
                            "a second write in flight",
                            &false,
                            &self.write_in_flight.is_some(),
                        )?;
                        self.write_in_flight = Some((write.id(), entries));
                    }
                    OffsetsEffect::Answer { request, answer: response } => {
                        self.check_response(request, response)?;
                    }
                    OffsetsEffect::RenewSession { request } => {
                        self.renewed_member =
                            self.member_ids_by_request.get(&request.0).map(ToString::to_string);
                    }
                    OffsetsEffect::RestoreGroup { .. } => {}
                }
            }
            if is_pending {
                return Ok(());
            }
            let Some((write, entries)) = self.write_in_flight.take() else { break };
            self.state_machine.appended(write, Ok(self.log_end_offset));
            self.log_end_offset +=
                i64::try_from(entries.len()).map_err(|error| error.to_string())?;
            self.log.extend(entries);
        }
        self.state_machine.committed(self.log_end_offset);
        while let Some(effect) = self.state_machine.poll_effect() {
            let OffsetsEffect::Answer { request, answer: response } = effect else {
                return Err(format!("unexpected {effect:?}"));
            };
            self.check_response(request, response)?;
        }
        Ok(())
    }

    /// Removes a polled record from the expected records of its step. Returns it with its offset.
    fn take_expected_entry(&mut self, entry: &LogEntry) -> Result<(i64, LogEntry), String> {
        while self.expected_writes.front().is_some_and(BTreeMap::is_empty) {
            self.expected_writes.pop_front();
        }
        let expected =
            self.expected_writes.front_mut().ok_or_else(|| format!("unexpected {entry:?}"))?;
        let actual = format!("{entry:?}");
        let found = expected.iter().find(|(_, other)| format!("{other:?}") == actual);
        let Some((&offset, _)) = found else {
            return Err(format!("record\n  expected {expected:?}\n  actual   {actual}"));
        };
        expected.remove(&offset).map(|entry| (offset, entry)).ok_or_else(String::new)
    }
}

/// Returns the host's view of a group, or `None` for a simple group, which the state machine owns.
fn view_of<'a>(groups: &BTreeMap<&str, Group<'a>>, group_id: &str) -> Option<&'a Value> {
    groups.get(group_id).filter(|group| group.is_host_owned).map(|group| group.view)
}

/// Returns the keys of a group's metadata records, or `None` if the host does not own the group.
fn metadata_record_keys(group: Option<&Group<'_>>) -> Option<Vec<Vec<u8>>> {
    let group = group.filter(|group| group.is_host_owned)?;
    let id = group.id.as_bytes();
    let types: &[u8] = if group.view["type"] == "consumer" { &[6, 4, 3] } else { &[2] };
    let length = u8::try_from(id.len()).expect("short ids");
    Some(types.iter().map(|&kind| [&[0, kind, 0, length], id].concat()).collect())
}

fn strings(list: &Value) -> BTreeSet<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn topic_name(topic: &Value) -> &str {
    topic["name"].as_str().unwrap_or_default()
}

fn as_i32(value: &Value) -> i32 {
    value.as_i64().and_then(|number| i32::try_from(number).ok()).expect("a number of 32 bits")
}

fn topic_id(value: &Value) -> Result<TopicId, String> {
    let bits = value.as_str().and_then(|digits| u128::from_str_radix(digits, 16).ok());
    bits.map(TopicId::from_u128).ok_or_else(|| format!("not a topic id: {value}"))
}

fn producer(fields: &Fields<'_>) -> Result<Producer, String> {
    Ok(Producer { id: fields.integer("producer_id")?, epoch: fields.integer("producer_epoch")? })
}

/// Each partition with its topic.
fn each_partition(topics: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    let topics = topics.as_array().into_iter().flatten();
    topics.flat_map(|topic| {
        topic["partitions"]
            .as_array()
            .into_iter()
            .flatten()
            .map(move |partition| (topic, partition))
    })
}

fn record_of(record: &Value, producer_id: Option<i64>) -> Result<(i64, LogEntry), String> {
    let offset = record[0].as_i64().ok_or("a record without offset")?;
    let key = record[1].as_str().ok_or("a record without key")?.to_owned();
    let value = record[2].as_str().map(str::to_owned);
    Ok((offset, LogEntry::Record { producer_id, key, value }))
}
