//! Groups that migrate between the classic and the consumer protocol, groups with members of both
//! protocols, and the behaviour that all group types share.

mod defects;
mod kafka;
mod values;

use crate::fields::{Fields, check_eq, integer};
use crate::group_consumer::{StubAssignor, group_value, partitions_of};
use crate::group_deviations::{
    OutputPair, clear_stale_assignments, compare_or_pin, expect_rejoin_during_load, rack_change,
};
use crate::group_driver::{Driver, NullFields, strings};
use crate::group_protocol;
use crate::group_records;
use crate::image::topic_id;
use crate::pins;
use crate::runner::{Outcome, VectorSuite, named_scenario};
use defects::Step;
use kafka::KafkaState;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, OffsetToCommit, OffsetToFetch,
};
use kafka_coordination::group::{
    ConsumerGroupError, ConsumerHeartbeat, GroupConfig, MemberState, MigrationPolicy,
    ResolvedExpressions, TopicExpression,
};
use kafka_coordination::metadata::{ImageDelta, MetadataImage};
use kafka_coordination::{Monotonic, RequestId, Timestamp, TopicId, partition_of};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::mem::take;
use values::{
    classic_value, consumer_member_value, remove_duplicates, response_with_assignment_value,
    sort_member_records, without_defaults,
};

/// Vectors of a shard with all group types, of the embedded consumer protocol, and of the mapping
/// from group ids to partitions.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_moves", excluded_files: &[], replay };

/// The default of `offsets.commit.timeout.ms`.
const COMMIT_TIMEOUT_MS: i64 = 5_000;

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    if scenario.find("kind").is_some() {
        return group_protocol::replay(scenario);
    }
    if let Some(Value::String(group_id)) = scenario.find("group_id") {
        let partition = partition_of(group_id, scenario.integer("partitions")?);
        check_eq("partition", &scenario.integer("expect")?, &partition)?;
        return Ok(Outcome::MatchesKafka);
    }
    Replay::run(scenario)
}

struct Replay {
    driver: Driver,
    /// Whether the shard is loaded and serves requests.
    is_ready: bool,
}

impl Replay {
    fn run(scenario: &Fields<'_>) -> Result<Outcome, String> {
        let configs = scenario.object("config")?;
        let config_value = |name: &str| configs.find(name).map(integer::<i32>).transpose();
        let size = |size: Option<i32>| size.map_or(usize::MAX, |size| size as usize);
        let policy = match configs.string("group.consumer.migration.policy")? {
            "bidirectional" => MigrationPolicy::Bidirectional,
            "upgrade" => MigrationPolicy::Upgrade,
            "downgrade" => MigrationPolicy::Downgrade,
            "disabled" => MigrationPolicy::Disabled,
            policy => return Err(format!("unknown policy {policy}")),
        };
        let interval = configs.integer("group.consumer.assignment.interval.ms")?;
        let config = GroupConfig::default()
            .with_hash_seed(7)
            // The vectors trigger offset expiration with an explicit step.
            .with_retention_check_interval_ms(i64::MAX)
            .with_initial_rebalance_delay_ms(configs.integer("group.initial.rebalance.delay.ms")?)
            .with_group_max_size(size(config_value("group.max.size")?))
            .with_consumer_group_max_size(size(config_value("group.consumer.max.size")?))
            .with_consumer_migration_policy(policy)
            .with_consumer_assignment_interval_ms(interval, (0, 15_000))
            .with_consumer_assignors(vec![StubAssignor::default_assignor()]);
        configs.check_all_read()?;
        for field in ["note", "repaired"] {
            scenario.find(field);
        }
        let driver = Driver::new(config, NullFields::Omitted, response_with_assignment_value);
        let mut replay = Self { driver, is_ready: true };
        group_records::check(scenario.value("steps")?, false)?;
        // `known_windows` names the Kafka defects that the scenario triggers.
        let (labels, steps) = (scenario.list("known_windows")?, scenario.list("steps")?);
        let mut before = KafkaState::default();
        for (number, step) in steps.iter().enumerate() {
            let add_step_context = |error| format!("step {number} ({}): {error}", step["op"]);
            let after = before.after(step);
            let steps = &steps[..=number];
            let unlabelled_deviation = replay.driver.possible_deviation(steps, COMMIT_TIMEOUT_MS);
            let expect = replay.step(step).map_err(add_step_context)?;
            let mut outputs = replay.outputs(&expect, &after);
            expect_rejoin_during_load(step, &mut outputs);
            let step = Step { labels, steps, before: &before, after: &after };
            let [(_, expected, actual), ..] = &mut outputs;
            if !pins::has_diverged()
                && expected != actual
                && let Some((rule, error)) = step.fixed_error()
            {
                pins::report_deviation(rule);
                expected[0]["error"] = error.into();
            }
            compare_or_pin(&outputs, || {
                step.defect().or(unlabelled_deviation).or_else(|| rack_change(steps))
            })
            .map_err(add_step_context)?;
            expect.check_all_read().map_err(add_step_context)?;
            before = after;
        }
        Ok(Outcome::MatchesKafka)
    }

    /// Runs a step. Returns its expected outputs.
    fn step<'a>(&mut self, step: &'a Value) -> Result<Fields<'a>, String> {
        let step = &Fields::of(step)?;
        let op = step.string("op")?;
        self.driver.prepare(step)?;
        let target_ms: i64 = step.integer("now_ms")?;
        if op == "advance" {
            step.integer::<i64>("ms")?;
            // The program that recorded these vectors fires timers with equal deadlines in name
            // order. Kafka and the crate fire them in scheduling order, which the other vectors
            // check. After the scenario has diverged, the crate's order is used.
            self.driver.advance(target_ms, |groups| {
                if !pins::has_diverged() {
                    groups.inspect().order_timers_by_name();
                }
            });
        } else {
            check_eq("now_ms", &target_ms, &self.driver.now)?;
            if let Some(request) = self.driver.run_operation(op, step)? {
                self.run_operation(op, request, step)?;
            }
            self.is_ready &= op != "unload";
        }
        if step.find("expect_fixed").is_some() {
            pins::report_deviation("classic_session_after_load");
        }
        let expect = step.find("expect").map_or_else(|| Ok(Fields::empty()), Fields::of);
        step.check_all_read()?;
        expect
    }

    fn run_operation(
        &mut self,
        op: &str,
        request: RequestId,
        step: &Fields<'_>,
    ) -> Result<(), String> {
        match op {
            "consumer_heartbeat" => self.consumer_heartbeat(request, step)?,
            "commit_offset" => {
                let offset = OffsetToCommit {
                    topic: step.string("topic")?,
                    topic_id: TopicId::ZERO,
                    partition: step.integer("partition")?,
                    offset: step.integer("offset")?,
                    leader_epoch: None,
                    metadata: "",
                };
                let caller = Caller {
                    version: step.integer("version")?,
                    member_id: step.string("member_id")?,
                    instance_id: None,
                    epoch: step.integer("generation_id_or_member_epoch")?,
                };
                let (group_id, offsets) = (step.string("group_id")?, &[offset]);
                let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
                self.driver.with_coordinator(|it, env| it.commit_offsets(request, &commit, env));
            }
            "fetch_offset" => {
                let topic_id = TopicId::ZERO;
                let (topic, partition) = (step.string("topic")?, step.integer("partition")?);
                let fetch = FetchOffsets {
                    group_id: step.string("group_id")?,
                    member_id: None,
                    epoch: -1,
                    require_stable: false,
                    partitions: Some(&[OffsetToFetch { topic, topic_id, partition }]),
                };
                self.driver.with_coordinator(|it, env| it.fetch_offsets(request, &fetch, env));
                if !self.is_ready {
                    // The vectors omit the response of a shard that is not loaded.
                    self.driver.responses.pop();
                }
            }
            "resolve" => self.resolve(),
            "consumer_describe" => self.consumer_describe(request, step)?,
            "load" => self.load(step)?,
            "create_topic" | "add_partitions" | "delete_topic" => self.change_topic(op, step)?,
            op => return Err(format!("unknown operation {op}")),
        }
        Ok(())
    }

    fn load(&mut self, step: &Fields<'_>) -> Result<(), String> {
        step.find("load_failed");
        let log_mode = step.string("log")?;
        if log_mode != "full" {
            let mut later_keys = BTreeSet::new();
            for record in self.driver.log.iter_mut().rev() {
                record.take_if(|(key, value)| {
                    !later_keys.insert(key.clone()) || value.is_none() && log_mode != "compacted"
                });
            }
        }
        // A broker logs malformed records and continues, so the errors are ignored.
        self.driver.load();
        self.is_ready = true;
        Ok(())
    }

    fn change_topic(&mut self, op: &str, step: &Fields<'_>) -> Result<(), String> {
        let name = step.string("topic")?;
        let mut delta = ImageDelta::new(self.driver.image.offset() + 10);
        let existing = self
            .driver
            .image
            .topic_by_name(name)
            .map(|topic| (topic.id(), topic.partition_count()));
        let (id, first_new) = match op {
            "create_topic" => (topic_id(step.string("id")?)?, 0),
            _ => existing.ok_or("no such topic")?,
        };
        if op == "create_topic" {
            delta.create_topic(id, name);
        }
        if op == "delete_topic" {
            step.string("id")?;
            delta.delete_topic(id);
        } else {
            for partition in first_new..first_new + step.integer::<i32>("partitions")? {
                delta.add_partition(id, partition, &[1]);
            }
        }
        let changes = self.driver.image.apply(&delta).map_err(|error| error.to_string())?;
        if self.driver.owns_shard {
            self.driver.with_coordinator(|it, env| it.image_changed(&changes, env));
        }
        Ok(())
    }

    fn consumer_heartbeat(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let string = |key| step.find(key).and_then(Value::as_str);
        let names = step.find("subscribed_topic_names").and_then(Value::as_array);
        let names = names.map(|names| names.iter().filter_map(Value::as_str).collect::<Vec<_>>());
        let owned = step.find("topic_partitions").map(partitions_of).transpose()?;
        let owned = owned.as_ref().map(|owned| {
            owned.iter().map(|(topic, partitions)| (*topic, &**partitions)).collect::<Vec<_>>()
        });
        let regex = string("subscribed_topic_regex")
            .map(|text| TopicExpression { text, compiles: regex::Regex::new(text).is_ok() });
        let timeout = step.find("rebalance_timeout_ms").map(integer).transpose()?;
        let heartbeat = ConsumerHeartbeat {
            group_id: step.string("group_id")?,
            member_id: step.string("member_id")?,
            member_epoch: step.integer("member_epoch")?,
            instance_id: string("instance_id"),
            rack_id: None,
            rebalance_timeout_ms: timeout.unwrap_or(-1),
            topics: names.as_deref(),
            expression: regex,
            assignor: None,
            owned: owned.as_deref(),
            client_id: step.string("client_id")?,
            client_host: "/10.0.0.1",
            version: step.integer("version")?,
        };
        self.driver.with_coordinator(|it, env| {
            if it.inspect().end_resolution_backoff(heartbeat.group_id, env) {
                pins::report_deviation("resolution_backoff");
            }
            it.consumer_heartbeat(request, &heartbeat, env);
        });
        Ok(())
    }

    fn resolve(&mut self) {
        for (group, regexes) in take(&mut self.driver.resolutions) {
            let matched_topics = regexes.iter().map(|regex| {
                let anchored = regex::Regex::new(&format!("^(?:{regex})$")).expect("it compiles");
                let names = self.driver.image.topics().map(|topic| topic.name().to_owned());
                (&**regex, names.filter(|name| anchored.is_match(name)).collect::<Vec<_>>())
            });
            let matched_topics: Vec<_> = matched_topics.collect();
            let names =
                matched_topics.iter().map(|(_, names)| names.iter().map(String::as_str).collect());
            let names: Vec<Vec<&str>> = names.collect();
            let topics =
                matched_topics.iter().zip(&names).map(|((regex, _), names)| (*regex, &**names));
            let topics: Vec<_> = topics.collect();
            let (image_offset, started) =
                (self.driver.image.offset(), Timestamp::from_millis(self.driver.now));
            let resolved = ResolvedExpressions { image_offset, started, topics: &topics };
            self.driver.with_coordinator(|it, env| it.resolved(&group, Some(&resolved), env));
        }
    }

    fn consumer_describe(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let groups = strings(step, "group_ids")?.into_iter().map(|id| {
            match self.driver.coordinator.describe_consumer_group(id, &self.driver.image) {
                Ok(group) => {
                    let mut value = group_value(id, &group, &self.driver.image);
                    let members = value["members"].as_object().cloned().unwrap_or_default();
                    let members = members.into_iter().map(|(id, mut member)| {
                        member["member_id"] = id.into();
                        member
                    });
                    value["members"] = members.collect();
                    value["error"] = "NONE".into();
                    value["state"] = value["group_state"].take();
                    value
                }
                Err(_) if id.is_empty() => json!({"group_id": id, "error": "INVALID_GROUP_ID"}),
                Err(error) => {
                    let message = match error {
                        ConsumerGroupError::NoGroup => Some(format!("Group {id} not found.")),
                        ConsumerGroupError::NotConsumer => {
                            Some(format!("Group {id} is not a consumer group."))
                        }
                        _ => None,
                    };
                    json!({"group_id": id, "error": error.code().name(), "error_message": message})
                }
            }
        });
        let groups: Vec<_> = groups.collect();
        self.driver.responses.push(json!({"request": format!("r{}", request.0), "groups": groups}));
        Ok(())
    }

    /// Returns the expected and actual outputs of a step, the responses first.
    fn outputs(&mut self, expect: &Fields<'_>, kafka: &KafkaState) -> [OutputPair; 5] {
        let sorted = |responses: &[Value]| {
            let mut responses: Vec<Value> = responses.iter().map(without_defaults).collect();
            responses.sort_by_key(|response| response["request"].as_str().map(str::to_owned));
            Value::from(responses)
        };
        let list = |key| expect.find(key).and_then(Value::as_array).cloned().unwrap_or_default();
        let mut responses = list("answers");
        for response in &mut responses {
            clear_stale_assignments(response);
            if remove_duplicates(response) {
                pins::report_deviation("twice_after_failed_write");
            }
        }
        // `KafkaState::after` has already applied the changes in these two fields to `kafka`.
        expect.find("timers");
        expect.find("groups");
        let (mut timers, groups) = self.state();
        let mut kafka_timers = kafka.timers.clone();
        if !pins::has_diverged() {
            for timers in [&mut kafka_timers, &mut timers] {
                timers.retain(|name, _| kafka.is_required_timer(name));
            }
        }
        let records = |records| Value::from(sort_member_records(records));
        let driver = &mut self.driver;
        [
            ("answers", sorted(&responses), sorted(&take(&mut driver.responses))),
            ("records", records(list("records")), records(take(&mut driver.records))),
            (
                "refused",
                records(list("refused_records")),
                records(take(&mut driver.rejected_records)),
            ),
            (
                "groups",
                without_defaults(&kafka.groups.clone().into()),
                without_defaults(&groups.into()),
            ),
            ("timers", kafka_timers.into(), timers.into()),
        ]
    }

    /// The timers that can have an effect, and all groups.
    fn state(&mut self) -> (Map<String, Value>, Map<String, Value>) {
        let (mut timers, mut groups) = (Map::new(), Map::new());
        if !self.driver.owns_shard {
            return (timers, groups);
        }
        let mut add_timer = |name: String, at: Option<Monotonic>| {
            if let Some(at) = at {
                timers.insert(name, at.as_millis().into());
            }
        };
        for group in self.driver.coordinator.inspect().classic() {
            let id = group.group_id;
            for member in &group.members {
                add_timer(format!("heartbeat/{id}/{}", member.member_id), member.session);
            }
            for &(pending, at) in &group.pending {
                add_timer(format!("heartbeat/{id}/{pending}"), at);
            }
            let is_joining = group.state.name() == "PreparingRebalance";
            let phase = if is_joining { "join" } else { "sync" };
            add_timer(format!("{phase}/{id}"), group.phase);
            groups.insert(id.to_owned(), classic_value(&group));
        }
        let inspect = self.driver.coordinator.inspect();
        for id in inspect.consumer_groups() {
            let Some(group) = inspect.consumer_group(&id, &self.driver.image) else { continue };
            let mut members = Map::new();
            for member in inspect.consumer_members(&id) {
                let name = &member.member_id;
                let is_unrevoked = member.assignment.state == MemberState::Unrevoked;
                add_timer(format!("session/{id}/{name}"), member.session);
                add_timer(
                    format!("rebalance/{id}/{name}"),
                    member.rebalance.filter(|_| is_unrevoked),
                );
                if member.classic.is_some() {
                    add_timer(format!("join/{id}/{name}"), member.join);
                    add_timer(format!("sync/{id}/{name}"), member.sync);
                }
                members.insert(name.to_string(), consumer_member_value(&member));
            }
            let value = json!({
                "type": "consumer", "state": group.state.name(), "epoch": group.epoch,
                "assignment_epoch": group.assignment_epoch, "members": members,
            });
            groups.insert(id.to_string(), value);
        }
        (timers, groups)
    }
}

/// No vector of this folder has the case, so one is changed: a join leaves out the topics that Kafka
/// lets it inherit from the classic member that it replaces.
#[test]
fn an_inherited_setting_is_recognised() {
    let mut scenario =
        named_scenario("group_moves/cases.jsonl", "upgrade_by_a_static_member").unwrap();
    let steps = scenario["steps"].as_array_mut().unwrap();
    let join = steps.iter_mut().find(|step| step["op"] == "consumer_heartbeat").unwrap();
    join.as_object_mut().unwrap().remove("subscribed_topic_names");
    join["subscribed_topic_regex"] = "".into();
    assert_eq!(Replay::run(&Fields::of(&scenario).unwrap()).err(), None);
    assert!(pins::has_diverged());
}
