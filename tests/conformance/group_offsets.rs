//! Committed offsets: the offset parts of Kafka's `GroupCoordinatorShard`. The replay drives the
//! state machine [`Offsets`] as its host (the embedding coordinator), which owns the groups.

mod responses;
mod state;

use crate::fields::{Fields, same};
use crate::group_views::with_view;
use crate::pins;
use crate::runner::{Outcome, Subject};
use crate::transaction_records::{bytes_of, hex};
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, OffsetToCommit, OffsetToFetch, Offsets, OffsetsConfig,
    OffsetsEffect, Producer, TransactionEnd,
};
use kafka_coordination::group::{GroupWriteId, GroupWriteKind};
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) const SUBJECT: Subject =
    Subject { folder: "group_offsets", documentation: &[], replay: Replay::run };

/// The error of writes that are rolled back. A request that is the only one in its write gets a
/// different error code.
const WRITE_ERROR: ErrorCode = ErrorCode::MessageTooLarge;

/// A record or marker in the log of the vectors.
#[derive(Clone, Debug)]
enum Entry {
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
    machine: Offsets,
    groups: BTreeMap<&'a str, Group<'a>>,
    /// The view of each group as of the high watermark.
    replicated: BTreeMap<&'a str, &'a Value>,
    log: BTreeMap<i64, Entry>,
    /// The write in flight, with the entries that it has appended.
    write_in_flight: Option<(GroupWriteId, Vec<(i64, Entry)>)>,
    /// The records that steps are expected to write, by offset, until they are polled.
    to_write: VecDeque<BTreeMap<i64, Entry>>,
    /// The log end offset that is reported to the state machine.
    end: i64,
    pending_requests: BTreeMap<u64, PendingRequest<'a>>,
    requests: u64,
    /// The member id of each offset commit, by request id.
    members: BTreeMap<u64, &'a str>,
    /// The member whose session the current step has renewed.
    renewed: Option<String>,
    /// The expected committed offsets, by group, topic and partition.
    committed: BTreeMap<String, &'a Value>,
    /// The expected pending transactional offsets, by producer id, group, topic and partition.
    staged: BTreeMap<String, &'a Value>,
}

impl<'a> Replay<'a> {
    fn run(scenario: &Fields<'_>) -> Result<Outcome, String> {
        let configs = scenario.object("config")?;
        let config = OffsetsConfig::default()
            .with_retention_ms(configs.integer::<i64>("offsets.retention.minutes")? * 60_000)
            .with_metadata_max(configs.integer("offset.metadata.max.bytes")?);
        configs.all_read()?;
        let windows = scenario.list("known_windows")?;
        windows.iter().filter_map(Value::as_str).for_each(pins::deviate);
        let has_windows = !windows.is_empty();
        scenario.find("deviation_from_step");
        let mut machine = Offsets::new(config.clone());
        machine.loaded();
        let mut replay = Replay {
            config,
            machine,
            groups: BTreeMap::new(),
            replicated: BTreeMap::new(),
            log: BTreeMap::new(),
            write_in_flight: None,
            to_write: VecDeque::new(),
            end: 0,
            pending_requests: BTreeMap::new(),
            requests: 0,
            members: BTreeMap::new(),
            renewed: None,
            committed: BTreeMap::new(),
            staged: BTreeMap::new(),
        };
        for (number, step) in scenario.list("steps")?.iter().enumerate() {
            replay
                .step(step)
                .map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
        }
        Ok(if has_windows { Outcome::Deviated } else { Outcome::AsKafka })
    }

    fn step(&mut self, step: &'a Value) -> Result<(), String> {
        let fields = Fields::of(step)?;
        let (fixed, as_kafka) = (fields.find("expect_fixed"), fields.find("expect"));
        let expected = fixed.or(as_kafka).unwrap_or(&Value::Null);
        let inputs = fields.find("inputs_fixed").unwrap_or(&Value::Null);
        let input = |name: &str| {
            let as_kafka = fields.find(name);
            inputs.get(name).or(as_kafka).unwrap_or(&Value::Null)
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
                self.machine.end_transaction(request, &end, now, time);
            }
            "fetch" => self.fetch(&fields, expected, now, time)?,
            "delete_offsets" => {
                let group_id = fields.string("group")?;
                let topics = fields.value("topics")?;
                let partitions: Vec<(&str, i32)> = each_partition(topics)
                    .map(|(topic, partition)| (name(topic), number(partition)))
                    .collect();
                let request = self.new_request(op, topics, expected.clone());
                let Self { machine, groups, .. } = self;
                with_view(view_of(groups, group_id), "", None, |view| {
                    machine.delete(request, group_id, &partitions, view, now, time);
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
                    let Self { machine, groups, .. } = self;
                    let is_gone = with_view(view_of(groups, group_id), "", None, |view| {
                        let group = view.zip(keys.as_deref());
                        machine.delete_group(request, group_id, group, now, time)
                    });
                    if is_gone {
                        deleted.insert(group_id.to_owned());
                        self.groups.remove(group_id);
                    }
                }
            }
            "sweep" => deleted = self.expire_offsets(now, time),
            "topics_deleted" => {
                let topics: Vec<(&str, TopicId)> = { fields.list("topics")?.iter() }
                    .map(|topic| Ok((name(topic), topic_id(&topic["id"])?)))
                    .collect::<Result<_, String>>()?;
                self.machine.delete_topics(&topics, now, time);
            }
            "group" => {
                let group_id = fields.string("group")?;
                let view = input("view");
                // The record offsets refer to Kafka's log, which may be shorter or longer by now.
                let shift = input("log_end").as_i64().ok_or("no end of the log")?
                    - fields.integer::<i64>("log_end")?;
                for record in fields.list("records")? {
                    let (offset, entry) = record_of(record, None)?;
                    self.log.insert(offset + shift, entry);
                }
                self.groups.insert(group_id, Group { id: group_id, view, is_host_owned: true });
                self.report_if_empty(group_id);
            }
            "committed" => {}
            "revert" => self.revert(input("groups"))?,
            "reload" => self.reload(&fields, input)?,
            _ => return Err(format!("unknown operation {op}")),
        }

        self.compare_groups(op, expected, &deleted)?;
        self.compare_offsets(expected)?;
        self.execute_effects(is_pending)?;
        let renewed = expected.get("renews_session").and_then(Value::as_str).map(str::to_owned);
        same("session", &renewed, &self.renewed.take())?;
        if !is_pending {
            same("records that are missing", &0, &self.to_write.iter().map(BTreeMap::len).sum())?;
            same("requests without a response", &0, &self.pending_requests.len())?;
            self.to_write.clear();
            self.replicated = self.groups.iter().map(|(id, group)| (*id, group.view)).collect();
        }
        fields.all_read()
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
            self.machine.inspect().groups.iter().map(ToString::to_string).collect();
        if !["group", "revert", "reload"].contains(&op) {
            for group in expected["groups_created"].as_array().into_iter().flatten() {
                let group = group.as_str().unwrap_or_default();
                self.groups
                    .insert(group, Group { id: group, view: simple_group(), is_host_owned: false });
            }
            let expected: BTreeSet<String> = strings(&expected["groups_deleted"]);
            same("groups that are gone", &expected, deleted)?;
        }
        // The state machine also knows the host's groups that have had offsets.
        let simple_groups =
            self.groups.iter().filter(|(_, group)| !group.is_host_owned).map(|(id, _)| *id);
        let simple_groups: BTreeSet<String> = simple_groups.map(str::to_owned).collect();
        let unknown_groups =
            known.iter().filter(|id| !self.groups.contains_key(id.as_str())).count();
        same("unknown groups", &(true, 0), &(simple_groups.is_subset(&known), unknown_groups))?;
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
            let offset = log_end.as_i64().ok_or("no end of the log")?;
            entries.insert(offset, Entry::Marker { producer_id, commit });
        }
        for record in expected["records"].as_array().into_iter().flatten() {
            let (offset, entry) = record_of(record, producer_id)?;
            entries.insert(offset, entry);
        }
        self.to_write.push_back(entries);
        Ok(())
    }

    fn new_request(&mut self, op: &'a str, topics: &'a Value, expected: Value) -> RequestId {
        self.requests += 1;
        self.pending_requests.insert(self.requests, PendingRequest { op, topics, expected });
        RequestId(self.requests)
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
                topic: name(topic),
                topic_id: topic_id(&topic["id"])?,
                partition: number(&partition[0]),
                offset: partition[1].as_i64().ok_or("no offset")?,
                leader_epoch: Some(number(&partition[2])).filter(|&epoch| epoch != -1),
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
        self.members.insert(request.0, member_id);
        let Self { machine, groups, .. } = self;
        with_view(view_of(groups, group_id), member_id, instance_id, |view| match producer {
            None => machine.commit(request, &commit, view, now, time),
            Some(producer) => machine.stage(request, producer, &commit, view, now, time),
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
            let (name, partition) = (name(topic), number(partition));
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
        let Self { machine, groups, replicated, .. } = self;
        let view = if fetch.require_stable {
            view_of(groups, group_id)
        } else {
            replicated.get(group_id).copied().filter(|view| *view != simple_group())
        };
        with_view(view, member_id.unwrap_or_default(), None, |view| {
            machine.fetch(request, &fetch, view, now, time);
        });
        Ok(())
    }

    fn expire_offsets(&mut self, now: Monotonic, time: Timestamp) -> BTreeSet<String> {
        let due: Vec<String> = self.machine.due_groups(time).map(|id| id.to_string()).collect();
        let mut deleted = BTreeSet::new();
        for group_id in due {
            let keys = metadata_record_keys(self.groups.get(group_id.as_str()));
            let keys: Option<Vec<&[u8]>> =
                keys.as_ref().map(|keys| keys.iter().map(Vec::as_slice).collect());
            let Self { machine, groups, .. } = self;
            let is_gone = with_view(view_of(groups, &group_id), "", None, |view| {
                machine.expire(&group_id, view.zip(keys.as_deref()), now, time)
            });
            if is_gone {
                self.groups.remove(group_id.as_str());
                deleted.insert(group_id);
            }
        }
        deleted
    }

    fn revert(&mut self, groups: &'a Value) -> Result<(), String> {
        let (write, _) = self.write_in_flight.take().ok_or("no write is out")?;
        self.machine.appended(write, Err(WRITE_ERROR));
        self.to_write.clear();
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
                    Entry::Marker { producer_id, commit: marker == "commit" }
                } else {
                    let producer_id = Some(producer_id).filter(|&id| id >= 0);
                    record_of(&json!([offset, entry["key"], entry["value"]]), producer_id)?.1
                };
                self.log.insert(offset, entry);
            }
        }
        self.machine = Offsets::new(self.config.clone());
        for entry in self.log.values() {
            match entry {
                Entry::Marker { producer_id, commit } => {
                    self.machine.replay_end(*producer_id, *commit);
                }
                Entry::Record { producer_id, key, value } => {
                    let key = bytes_of(key)?;
                    let value = value.as_deref().map(bytes_of).transpose()?;
                    let record = GroupRecord::decode(&key, value.as_deref());
                    let record = record.map_err(|error| error.to_string())?;
                    self.machine.replay(&record, *producer_id);
                }
            }
        }
        self.machine.loaded();
        self.replace_groups(input("groups"));
        Ok(())
    }

    fn replace_groups(&mut self, groups: &'a Value) {
        let known = self.machine.inspect().groups;
        self.groups.clear();
        for (group_id, view) in groups.as_object().into_iter().flatten() {
            let is_known = known.iter().any(|known| **known == **group_id);
            let is_host_owned = view != simple_group() || !is_known;
            self.groups.insert(group_id, Group { id: group_id, view, is_host_owned });
            self.report_if_empty(group_id);
        }
    }

    fn report_if_empty(&mut self, group_id: &str) {
        let Self { machine, groups, .. } = self;
        with_view(view_of(groups, group_id), "", None, |view| {
            if let Some(view) = view {
                machine.group_is_empty(group_id, view);
            }
        });
    }

    /// Executes the effects, and completes the write unless the step leaves it in flight.
    fn execute_effects(&mut self, is_pending: bool) -> Result<(), String> {
        loop {
            while let Some(effect) = self.machine.poll_effect() {
                match effect {
                    OffsetsEffect::Append(write) => {
                        let mut entries = Vec::new();
                        let producer_id = match write.kind() {
                            GroupWriteKind::Plain => None,
                            GroupWriteKind::Transactional { producer_id, .. } => Some(producer_id),
                            GroupWriteKind::Marker { producer_id, commit, .. } => {
                                entries.push(
                                    self.take_expected_entry(&Entry::Marker {
                                        producer_id,
                                        commit,
                                    })?,
                                );
                                None
                            }
                        };
                        for (key, value) in write.records() {
                            let (key, value) = (hex(key), value.map(hex));
                            entries.push(self.take_expected_entry(&Entry::Record {
                                producer_id,
                                key,
                                value,
                            })?);
                        }
                        same("a write while one is out", &false, &self.write_in_flight.is_some())?;
                        self.write_in_flight = Some((write.id(), entries));
                    }
                    OffsetsEffect::Answer { request, answer: response } => {
                        self.check_response(request, response)?;
                    }
                    OffsetsEffect::RenewSession { request } => {
                        self.renewed = self.members.get(&request.0).map(ToString::to_string);
                    }
                    OffsetsEffect::RestoreGroup { .. } => {}
                }
            }
            if is_pending {
                return Ok(());
            }
            let Some((write, entries)) = self.write_in_flight.take() else { break };
            self.machine.appended(write, Ok(self.end));
            self.end += i64::try_from(entries.len()).map_err(|error| error.to_string())?;
            self.log.extend(entries);
        }
        self.machine.committed(self.end);
        while let Some(effect) = self.machine.poll_effect() {
            let OffsetsEffect::Answer { request, answer: response } = effect else {
                return Err(format!("unexpected {effect:?}"));
            };
            self.check_response(request, response)?;
        }
        Ok(())
    }

    /// Removes a polled record from the expected records of its step. Returns it with its offset.
    fn take_expected_entry(&mut self, entry: &Entry) -> Result<(i64, Entry), String> {
        while self.to_write.front().is_some_and(BTreeMap::is_empty) {
            self.to_write.pop_front();
        }
        let expected = self.to_write.front_mut().ok_or_else(|| format!("unexpected {entry:?}"))?;
        let string = format!("{entry:?}");
        let found = expected.iter().find(|(_, other)| format!("{other:?}") == string);
        let Some((&offset, _)) = found else {
            return Err(format!("record\n  expected {expected:?}\n  actual   {string}"));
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

fn name(topic: &Value) -> &str {
    topic["name"].as_str().unwrap_or_default()
}

fn number(value: &Value) -> i32 {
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

fn record_of(record: &Value, producer_id: Option<i64>) -> Result<(i64, Entry), String> {
    let offset = record[0].as_i64().ok_or("a record without offset")?;
    let key = record[1].as_str().ok_or("a record without key")?.to_owned();
    let value = record[2].as_str().map(str::to_owned);
    Ok((offset, Entry::Record { producer_id, key, value }))
}
