//! Which changes of the cluster metadata bump the group epoch and so trigger a rebalance.

use crate::fields::{Fields, check_eq, each_step, integer};
use crate::group_shard::{Group, GroupType, Member, Shard};
use crate::image::{Image, Topic, replicas, topic_id};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::value::optional_string;
use kafka_coordination::group_record::{
    AssignmentConfig, ConsumerGroupMetadataValue, ShareGroupMetadataValue,
    StreamsGroupMetadataValue,
};
use kafka_coordination::topic_hash::{GroupChange, GroupUpdate, MetadataHash};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// Vectors of one coordinator shard under metadata changes.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_metadata", excluded_files: &[], replay };

const RACK_CHANGE_DEFECT: &str = "rack_change_without_topic_change";
const EQUAL_HASH_DEFECT: &str = "streams_refresh_with_equal_hash";
const LEAVE_AFTER_FAILED_BUMP: &str = "streams_leave_after_failed_bump";

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    // `known_windows` names the Kafka defects that the scenario triggers.
    let known_defects = scenario.list("known_windows")?.iter();
    let mut replay = Replay {
        shard: Shard::new(),
        known_defects: known_defects.filter_map(Value::as_str).collect(),
        has_equal_hash: false,
        expected_groups: BTreeMap::new(),
        expected_topic_hashes: json!({}),
        expected_groups_by_topic: json!({}),
    };
    each_step(scenario, |op, step, expect| {
        replay.step(op, step, expect)?;
        replay.compare(expect)
    })?;
    Ok(Outcome::MatchesKafka)
}

struct Replay<'a> {
    shard: Shard,
    /// The Kafka defects that the scenario is labelled with.
    known_defects: BTreeSet<&'a str>,
    /// Whether a refresh of a streams group computed an unchanged hash. Kafka does not record such
    /// a refresh, so the refresh deadlines of streams groups differ from then on.
    has_equal_hash: bool,
    /// The last expected state of each group, of the topic hash cache and of the groups-by-topic
    /// index.
    expected_groups: BTreeMap<String, Value>,
    expected_topic_hashes: Value,
    expected_groups_by_topic: Value,
}

impl Replay<'_> {
    /// Fails unless the scenario is labelled with this Kafka defect.
    fn require_defect(&self, defect: &str) -> Result<(), String> {
        let is_known = self.known_defects.contains(defect);
        if is_known { Ok(()) } else { Err(format!("{defect} in a scenario without it")) }
    }

    fn step(&mut self, op: &str, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        self.shard.now = step.integer("now_ms")?;
        match op {
            "image" => self.image(step, expect),
            "consumer_heartbeat" => self.heartbeat(GroupType::Consumer, step, expect),
            "share_heartbeat" => self.heartbeat(GroupType::Share, step, expect),
            "streams_heartbeat" => self.streams_heartbeat(step, expect),
            "consumer_leave" | "share_leave" | "streams_leave" => self.leave(step, expect),
            "complete_regex_resolutions" => {
                check_eq("error", &expect.string("error")?, &"NONE")?;
                let updates = self.shard.resolve()?;
                let records = updates.iter().map(|(id, update)| self.record(id, update)).collect();
                Self::check_records(expect, records)
            }
            "advance_time" => self.advance_time(step, expect),
            "commit" => {
                self.shard.commit();
                Ok(())
            }
            "rollback" => {
                self.shard.roll_back();
                Ok(())
            }
            "reload_shard" => {
                self.shard.reload();
                Ok(())
            }
            "load_consumer_group" => self.load(step),
            op => Err(format!("unknown op {op}")),
        }
    }

    fn image(&mut self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        let mut image = self.shard.image.clone();
        image.offset = step.integer("version")?;
        let mut touched = BTreeSet::new();
        for change in step.list("changes")? {
            let change = Fields::of(change)?;
            apply_change(&mut image, &mut touched, &change)?;
            change.check_all_read()?;
        }
        let before: BTreeMap<_, _> = topic_names_by_id(&self.shard.image);
        let after: BTreeMap<_, _> = topic_names_by_id(&image);
        let is_snapshot = step.boolean("from_snapshot")?;
        let is_created = |id: &&String| is_snapshot || !before.contains_key(*id);
        let created: BTreeSet<String> = after.keys().filter(is_created).cloned().collect();
        let touched = touched.into_iter().filter(|id| after.contains_key(id));
        let changed: BTreeSet<String> = created.iter().cloned().chain(touched).collect();
        let deleted = before.keys().filter(|id| !after.contains_key(*id));
        let deleted: BTreeSet<String> = deleted.cloned().collect();
        check_eq("created", expect.value("created_topic_ids")?, &json!(created))?;
        check_eq("changed", expect.value("changed_topic_ids")?, &json!(changed))?;
        check_eq("deleted", expect.value("deleted_topic_ids")?, &json!(deleted))?;

        let names = changed.iter().map(|id| &after[id]).chain(deleted.iter().map(|id| &before[id]));
        let names: BTreeSet<String> = names.cloned().collect();
        let rack_changed_brokers = brokers_with_changed_rack(&self.shard.image, &image);
        if self.shard.has_topic_on_brokers(&image, &rack_changed_brokers, &names) {
            self.require_defect(RACK_CHANGE_DEFECT)?;
            pins::report_divergence(RACK_CHANGE_DEFECT);
        }
        let groups = self.shard.update(image, created.len(), &names, &rack_changed_brokers);
        let expected: BTreeSet<String> = expect
            .list("refresh_requested")?
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect();
        pins::check_eq("refresh requested", &expected, &groups)
    }

    fn heartbeat(
        &mut self,
        kind: GroupType,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<(), String> {
        let (id, member_id) = (step.string("group_id")?, step.string("member_id")?);
        step.integer::<i32>("member_epoch")?;
        let existing = self.shard.groups.get(id).and_then(|group| group.members.get(member_id));
        let mut member = existing.cloned().unwrap_or_default();
        if let Some(names) = step.value("subscribed_topic_names")?.as_array() {
            member.names = names.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        }
        if kind == GroupType::Consumer {
            match optional_string(step.value("subscribed_topic_regex")?)? {
                None => {}
                Some("") => member.regex = None,
                Some(regex) => member.regex = Some(regex.to_owned()),
            }
        }
        if !self.is_accepted(id, expect)? {
            return Ok(());
        }
        let update = self.shard.heartbeat(kind, id, member_id, member)?;
        let mut records = Vec::new();
        if let Some(update) = update {
            records.extend(update.is_bump().then(|| self.record(id, &update)));
            if let Some(group) =
                self.shard.groups.get_mut(id).filter(|group| group.has_legacy_record)
            {
                group.has_legacy_record = false;
                records.push(json!({"type": "CONSUMER_GROUP_PARTITION_METADATA", "group_id": id, "value": null}));
            }
        }
        self.check_heartbeat_result(id, update, records, expect)
    }

    /// Compares whether the group's metadata had expired. Returns whether the heartbeat passed
    /// member validation, which is the host's job.
    fn is_accepted(&self, id: &str, expect: &Fields<'_>) -> Result<bool, String> {
        let is_streams =
            self.shard.groups.get(id).is_some_and(|group| group.kind == GroupType::Streams);
        if !(is_streams && self.has_equal_hash) {
            let had_expired = expect.value("had_expired")?;
            pins::check_eq("had expired", had_expired, &json!(self.shard.has_expired(id)))?;
        }
        let is_accepted = expect.string("error")? == "NONE";
        if !is_accepted {
            expect.value("had_expired")?;
            expect.find("member_record_written");
            pins::check_eq("member epoch", expect.value("member_epoch")?, &Value::Null)?;
            pins::check_eq("bumped", &expect.boolean("group_epoch_bumped")?, &false)?;
            Self::check_records(expect, Vec::new())?;
        }
        Ok(is_accepted)
    }

    fn check_heartbeat_result(
        &self,
        id: &str,
        update: Option<GroupUpdate>,
        records: Vec<Value>,
        expect: &Fields<'_>,
    ) -> Result<(), String> {
        expect.value("had_expired")?;
        let bumped = update.is_some_and(|update| update.is_bump());
        pins::check_eq("bumped", &expect.boolean("group_epoch_bumped")?, &bumped)?;
        let epoch = self.shard.groups.get(id).map(|group| group.epoch);
        pins::check_eq("member epoch", expect.value("member_epoch")?, &json!(epoch))?;
        Self::check_records(expect, records)
    }

    fn streams_heartbeat(&mut self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        let (id, member_id) = (step.string("group_id")?, step.string("member_id")?);
        step.integer::<i32>("member_epoch")?;
        let topology = required_topics(step.value("topology")?)?;
        if !self.is_accepted(id, expect)? {
            return Ok(());
        }
        // The causes of an epoch bump other than metadata are inputs, taken from the vector: a
        // changed member, the validated topology epoch and the assignment configs.
        let record = expect.list("records")?.first().map(Fields::of).transpose()?;
        let value = record.map(|record| record.object("value")).transpose()?;
        let mut change = expect.boolean("member_record_written")?;
        let (mut validated, mut configs) = (None, None);
        if let Some(value) = &value {
            validated = Some(value.integer("validated_topology_epoch")?);
            configs = Some(assignment_configs(value.list("last_assignment_configs")?)?);
        }
        if let Some(group) = self.shard.groups.get(id) {
            change |= validated.is_some_and(|epoch| epoch != group.validated_topology_epoch);
            change |= configs.as_ref().is_some_and(|configs| *configs != group.configs);
        }
        let had_expired = self.shard.has_expired(id);
        let change = if change { GroupChange::Changed } else { GroupChange::Unchanged };
        let update = self.shard.streams_heartbeat(id, member_id, topology, change)?;
        if !pins::has_diverged()
            && had_expired == Some(true)
            && update.is_some_and(|update| !update.is_bump())
        {
            self.require_defect(EQUAL_HASH_DEFECT)?;
            pins::report_deviation(EQUAL_HASH_DEFECT);
            self.has_equal_hash = true;
        }
        let group = self.shard.groups.get_mut(id).ok_or("no group")?;
        group.validated_topology_epoch = validated.unwrap_or(group.validated_topology_epoch);
        group.configs = configs.unwrap_or_else(|| group.configs.clone());
        let bump = update.filter(GroupUpdate::is_bump);
        let records = bump.map(|update| self.record(id, &update)).into_iter().collect();
        self.check_heartbeat_result(id, update, records, expect)
    }

    /// Stops the comparison with Kafka if this leave triggers the Kafka defect
    /// `LEAVE_AFTER_FAILED_BUMP`.
    fn detect_leave_defect(&mut self, id: &str, member: &str) -> Result<(), String> {
        if !pins::has_diverged() && self.shard.leave_reuses_rolled_back_epoch(id, member) {
            self.require_defect(LEAVE_AFTER_FAILED_BUMP)?;
            pins::report_divergence(LEAVE_AFTER_FAILED_BUMP);
        }
        Ok(())
    }

    fn leave(&mut self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        let (id, member_id) = (step.string("group_id")?, step.string("member_id")?);
        if !self.is_accepted(id, expect)? {
            return Ok(());
        }
        expect.value("had_expired")?;
        expect.find("member_record_written");
        self.detect_leave_defect(id, member_id)?;
        let update = self.shard.leave(id, member_id)?;
        pins::check_eq("bumped", &expect.boolean("group_epoch_bumped")?, &update.is_some())?;
        pins::check_eq("member epoch", expect.value("member_epoch")?, &json!(-1))?;
        let records = update.map(|update| self.record(id, &update)).into_iter().collect();
        Self::check_records(expect, records)
    }

    fn advance_time(&mut self, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        step.integer::<i64>("ms")?;
        let mut records = Vec::new();
        for (id, member) in self.shard.take_expired_sessions() {
            self.detect_leave_defect(&id, &member)?;
            if let Some(update) = self.shard.leave(&id, &member)? {
                records.push(self.record(&id, &update));
            }
        }
        Self::check_records(expect, records)
    }

    fn load(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let id = step.string("group_id")?;
        let mut group = Group::new(GroupType::Consumer);
        group.epoch = step.integer("group_epoch")?;
        group.hash = MetadataHash::from_i64(integer(step.value("metadata_hash")?)?);
        group.has_legacy_record = step.boolean("legacy_subscription_record")?;
        for member in step.list("members")? {
            let member = Fields::of(member)?;
            member.integer::<i32>("member_epoch")?;
            let names = member.list("subscribed_topic_names")?.iter().filter_map(Value::as_str);
            let names = names.map(str::to_owned).collect();
            group
                .members
                .insert(member.string("member_id")?.to_owned(), Member { names, regex: None });
            member.check_all_read()?;
        }
        self.shard.groups.insert(id.to_owned(), group);
        self.shard.load(id);
        self.shard.commit();
        Ok(())
    }

    fn check_records(expect: &Fields<'_>, records: Vec<Value>) -> Result<(), String> {
        // Kafka orders the records of different groups by a hash map.
        let by_group = |mut records: Vec<Value>| {
            records.sort_by_key(|record| record["group_id"].to_string());
            records
        };
        let expected = expect.find("records").map_or(Ok(Vec::new()), list)?;
        pins::check_eq("records", &by_group(expected), &by_group(records))
    }

    /// Returns the group metadata record of an update, in the JSON of the vectors.
    fn record(&self, id: &str, update: &GroupUpdate) -> Value {
        let (epoch, metadata_hash) = (update.epoch(), update.metadata_hash().as_i64());
        let group = &self.shard.groups[id];
        let mut bytes = Vec::new();
        let mut value = json!({"epoch": epoch, "metadata_hash": metadata_hash.to_string()});
        let record_type = match group.kind {
            GroupType::Consumer => {
                ConsumerGroupMetadataValue { epoch, metadata_hash }.encode(&mut bytes);
                "CONSUMER_GROUP_METADATA"
            }
            GroupType::Share => {
                ShareGroupMetadataValue { epoch, metadata_hash }.encode(&mut bytes);
                "SHARE_GROUP_METADATA"
            }
            GroupType::Streams => {
                let record = StreamsGroupMetadataValue {
                    epoch,
                    metadata_hash,
                    validated_topology_epoch: group.validated_topology_epoch,
                    last_assignment_configs: Some(group.configs.clone()),
                    stored_description_topology_epoch: -1,
                    failed_description_topology_epoch: -1,
                };
                record.encode(&mut bytes);
                let configs = group.configs.iter();
                let configs =
                    configs.map(|config| json!({"key": config.key, "value": config.value}));
                value["validated_topology_epoch"] = json!(group.validated_topology_epoch);
                value["last_assignment_configs"] = configs.collect();
                value["stored_description_topology_epoch"] = json!(-1);
                value["failed_description_topology_epoch"] = json!(-1);
                "STREAMS_GROUP_METADATA"
            }
        };
        let hex = bytes.iter().fold(String::new(), |mut hex, byte| {
            write!(hex, "{byte:02x}").expect("writing to a string cannot fail");
            hex
        });
        json!({"type": record_type, "group_id": id, "value": value, "value_bytes": hex})
    }

    /// Compares the observable state of the shard after a step.
    fn compare(&mut self, expect: &Fields<'_>) -> Result<(), String> {
        let expected = expect.list("changed_groups")?;
        for group in expected {
            let id = group["group_id"].as_str().ok_or("no group id")?;
            self.expected_groups.insert(id.to_owned(), group.clone());
        }
        let ids = self.expected_groups.keys().chain(self.shard.groups.keys());
        for id in ids.collect::<BTreeSet<_>>() {
            let mut expected = self.expected_groups.get(id).cloned().unwrap_or_default();
            let mut actual = self.shard.group_value(id);
            if self.has_equal_hash && actual.get("required_topics").is_some() {
                pins::record_output("refresh deadline", &actual["refresh_deadline"]);
                for group in [&mut expected, &mut actual] {
                    group["refresh_deadline"] = Value::Null;
                    group["has_expired"] = Value::Null;
                }
            }
            pins::check_eq("group", &expected, &actual)?;
        }
        let (hashes, index) = (self.shard.hashes_value(), self.shard.groups_by_topic_value());
        replace_unless_null(&mut self.expected_topic_hashes, expect.value("topic_hash_cache")?);
        replace_unless_null(&mut self.expected_groups_by_topic, expect.value("groups_by_topics")?);
        pins::check_eq("topic hashes", &self.expected_topic_hashes, &hashes)?;
        pins::check_eq("groups by topics", &self.expected_groups_by_topic, &index)
    }
}

fn list(value: &Value) -> Result<Vec<Value>, String> {
    value.as_array().cloned().ok_or_else(|| format!("not a list: {value}"))
}

/// Replaces the expected state with `value`, unless it is `null`, which means unchanged.
fn replace_unless_null(expected: &mut Value, value: &Value) {
    if !value.is_null() {
        expected.clone_from(value);
    }
}

fn apply_change(
    image: &mut Image,
    touched: &mut BTreeSet<String>,
    change: &Fields<'_>,
) -> Result<(), String> {
    let kind = change.string("change")?;
    match kind {
        "register_broker" => return image.register(change),
        "unregister_broker" => {
            image.brokers.remove(&change.integer("id")?);
            return Ok(());
        }
        _ => {}
    }
    let (id, name) = (change.string("id")?, change.string("name")?.to_owned());
    touched.insert(id.to_owned());
    if kind == "delete_topic" {
        image.topics.remove(&name);
        return Ok(());
    }
    if kind == "create_topic" {
        let topic = Topic { id: topic_id(id)?, replicas: BTreeMap::new() };
        image.topics.insert(name.clone(), topic);
    }
    let topic = image.topics.get_mut(&name).ok_or_else(|| format!("no topic {name}"))?;
    match kind {
        "create_topic" | "add_partitions" => {
            let first =
                if kind == "create_topic" { 0 } else { change.integer("first_partition")? };
            for (partition, brokers) in (first..).zip(change.list("partitions")?) {
                topic.replicas.insert(partition, replicas(brokers)?);
            }
        }
        "set_replicas" => {
            let partition = change.integer("partition")?;
            topic.replicas.insert(partition, replicas(change.value("replicas")?)?);
        }
        "set_leader" => {
            change.integer::<i32>("partition")?;
            change.integer::<i32>("leader")?;
        }
        kind => return Err(format!("unknown change {kind}")),
    }
    Ok(())
}

/// Maps topic ids, in the hexadecimal format of the vectors, to topic names.
fn topic_names_by_id(image: &Image) -> BTreeMap<String, String> {
    let topics = image.topics.iter();
    topics.map(|(name, topic)| (format!("{:032x}", topic.id.as_u128()), name.clone())).collect()
}

fn brokers_with_changed_rack(before: &Image, after: &Image) -> Vec<i32> {
    let rack = |image: &Image, broker: &i32| image.brokers.get(broker).cloned().flatten();
    let brokers: BTreeSet<i32> =
        before.brokers.keys().chain(after.brokers.keys()).copied().collect();
    brokers.into_iter().filter(|broker| rack(before, broker) != rack(after, broker)).collect()
}

/// The topics that a topology requires.
fn required_topics(value: &Value) -> Result<Option<BTreeSet<String>>, String> {
    if value.is_null() {
        return Ok(None);
    }
    let topology = Fields::of(value)?;
    topology.integer::<i32>("epoch")?;
    let mut required = BTreeSet::new();
    for list in ["source_topics", "repartition_source_topics", "state_changelog_topics"] {
        required.extend(topology.list(list)?.iter().filter_map(Value::as_str).map(str::to_owned));
    }
    topology.check_all_read()?;
    Ok(Some(required))
}

fn assignment_configs(list: &[Value]) -> Result<Vec<AssignmentConfig>, String> {
    let configs = list.iter().map(|config| {
        let config = Fields::of(config)?;
        let (key, value) = (config.string("key")?.to_owned(), config.string("value")?.to_owned());
        config.check_all_read()?;
        Ok(AssignmentConfig { key, value })
    });
    configs.collect()
}
