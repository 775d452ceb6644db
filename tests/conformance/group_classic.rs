//! Replays `group_classic`: `JoinGroup`, `SyncGroup`, `Heartbeat` and `LeaveGroup`, with timers,
//! failed or uncommitted writes, and coordinator loads.

use crate::fields::{Fields, check_eq};
use crate::group_deviations::{
    OutputPair, clear_stale_assignments, compare_or_pin, expect_rejoin_during_load,
};
use crate::group_driver::{Driver, NullFields, response_value};
use crate::group_records;
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::group::{GroupConfig, GroupCoordinator};
use kafka_coordination::{Monotonic, Timestamp};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::mem::take;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_classic", excluded_files: &[], replay: Replay::run };

struct Replay {
    driver: Driver,
    timers: Map<String, Value>,
    groups: Map<String, Value>,
}

impl Replay {
    fn run(scenario: &Fields<'_>) -> Result<Outcome, String> {
        let configs = scenario.object("config")?;
        let timeout_ms: i32 = configs.integer("offsets.commit.timeout.ms")?;
        let config = GroupConfig::default()
            .with_hash_seed(7)
            // The vectors trigger offset expiration with an explicit step.
            .with_retention_check_interval_ms(i64::MAX)
            .with_initial_rebalance_delay_ms(configs.integer("group.initial.rebalance.delay.ms")?)
            .with_group_max_size(configs.integer("group.max.size")?)
            .with_session_timeouts_ms(
                configs.integer("group.min.session.timeout.ms")?,
                configs.integer("group.max.session.timeout.ms")?,
            )
            .with_commit_timeout_ms(timeout_ms);
        configs.check_all_read()?;
        // `known_windows` names the Kafka defects that the scenario triggers.
        scenario.list("known_windows")?;
        let driver = Driver::new(config, NullFields::Included, response_value);
        let mut replay = Self { driver, timers: Map::new(), groups: Map::new() };
        let mut outcome = Outcome::MatchesKafka;
        group_records::check(scenario.value("steps")?, false)?;
        let steps = scenario.list("steps")?;
        for (number, step) in steps.iter().enumerate() {
            let deviation = replay.driver.possible_deviation(&steps[..=number], timeout_ms.into());
            let step = Fields::of(step)?;
            let op = step.string("op")?;
            if step.find("expect_fixed").is_some() {
                outcome = Outcome::Deviated;
            }
            let result = replay.step(op, &step).and_then(|mut outputs| {
                expect_rejoin_during_load(&steps[number], &mut outputs);
                compare_or_pin(&outputs, || deviation)
            });
            let result = result.and_then(|()| step.check_all_read());
            result.map_err(|error| format!("step {number} ({op}): {error}"))?;
        }
        Ok(outcome)
    }

    fn step(&mut self, op: &str, step: &Fields<'_>) -> Result<Vec<OutputPair>, String> {
        let driver = &mut self.driver;
        driver.prepare(step)?;
        let target_ms: i64 = step.integer("now_ms")?;
        match op {
            "advance" => {
                step.integer::<i64>("ms")?;
                driver.advance(target_ms, |_| {});
            }
            "advance_late" => {
                step.integer::<i64>("ms")?;
                driver.now = target_ms;
                while driver.next_deadline().is_some_and(|deadline| deadline <= target_ms) {
                    driver.with_coordinator(GroupCoordinator::handle_timeout);
                }
            }
            _ => {
                check_eq("now_ms", &target_ms, &driver.now)?;
                if driver.run_operation(op, step)?.is_some() {
                    self.run_operation(op)?;
                }
            }
        }
        step.value("expect")?;
        let expect =
            step.find("expect_fixed").or_else(|| step.find("expect")).ok_or("no expect")?;
        self.outputs(&Fields::of(expect)?)
    }

    fn run_operation(&mut self, op: &str) -> Result<(), String> {
        if op != "load" {
            return Err(format!("unknown operation {op}"));
        }
        check_eq("malformed records", &Vec::new(), &self.driver.load())
    }

    fn outputs(&mut self, expect: &Fields<'_>) -> Result<Vec<OutputPair>, String> {
        let sorted = |mut responses: Vec<Value>| {
            responses.sort_by_key(|response| response["request"].as_str().map(str::to_owned));
            Value::from(responses)
        };
        let mut responses = expect.list("answers")?.to_vec();
        responses.iter_mut().for_each(clear_stale_assignments);
        let driver = &mut self.driver;
        assert!(driver.resolutions.is_empty(), "a classic group has no regexes");
        let rejected_records = expect.find("refused_records").cloned().unwrap_or_else(|| json!([]));
        let mut outputs = vec![
            ("answers", sorted(responses), sorted(take(&mut driver.responses))),
            ("records", expect.value("records")?.clone(), take(&mut driver.records).into()),
            ("refused", rejected_records, take(&mut driver.rejected_records).into()),
        ];

        apply_patch(&mut self.timers, expect.value("timers")?, |_, new| new.clone());
        apply_patch(&mut self.groups, expect.value("groups")?, |old, new| {
            let mut group = old.as_object().cloned().unwrap_or_default();
            group.extend(new.as_object().cloned().unwrap_or_default());
            Value::Object(group)
        });
        let (timers, groups, sessions) = self.state();
        outputs.push(("groups", self.groups.clone().into(), groups.into()));
        // The heartbeat timers of removed members have no effect, so they are not compared.
        let is_compared =
            |name: &String| !name.starts_with("heartbeat-") || sessions.contains(name);
        let expected = self.timers.iter().filter(|(name, _)| is_compared(name));
        let expected = expected.map(|(name, at)| (name.clone(), at.clone())).collect();
        outputs.push(("timers", expected, timers.into()));
        expect.check_all_read().map(|()| outputs)
    }

    /// Returns the timers, the groups, and the heartbeat timer names of all members and pending
    /// members.
    fn state(&mut self) -> (Map<String, Value>, Map<String, Value>, BTreeSet<String>) {
        let (mut timers, mut groups, mut names) = (Map::new(), Map::new(), BTreeSet::new());
        if !self.driver.owns_shard {
            return (timers, groups, names);
        }
        for group in self.driver.coordinator.inspect().classic() {
            let id = group.group_id;
            let mut add_session = |member: &str, at: Option<Monotonic>| {
                let name = format!("heartbeat-{id}-{member}");
                if let Some(at) = at {
                    timers.insert(name.clone(), at.as_millis().into());
                }
                names.insert(name);
            };
            for member in &group.members {
                add_session(member.member_id, member.session);
            }
            for &(pending, at) in &group.pending {
                add_session(pending, at);
            }
            if let Some(at) = group.phase {
                let is_joining = group.state.name() == "PreparingRebalance";
                let phase = if is_joining { "join" } else { "sync" };
                timers.insert(format!("{phase}-{id}"), at.as_millis().into());
            }
            let members =
                |predicate: fn(&&kafka_coordination::group::InspectedClassicMember<'_>) -> bool| {
                    let members = group.members.iter().filter(predicate);
                    members.map(|member| member.member_id).collect::<Vec<_>>()
                };
            let mut pending: Vec<_> = group.pending.iter().map(|(id, _)| *id).collect();
            pending.sort_unstable();
            let mut pending_sync = members(|member| member.owes_sync);
            pending_sync.sort_unstable();
            let state_timestamp_ms = group.changed.map_or(-1, Timestamp::as_millis);
            groups.insert(
                id.to_owned(),
                json!({
                    "state": group.state.name(), "generation": group.generation,
                    "leader": group.leader.as_deref(), "protocol_type": group.protocol_type,
                    "protocol": group.protocol, "state_timestamp_ms": state_timestamp_ms,
                    "members": members(|_| true),
                    "awaiting_join": members(|member| member.awaits_join),
                    "awaiting_sync": members(|member| member.awaits_sync),
                    "pending_join": pending, "pending_sync": pending_sync,
                }),
            );
        }
        (timers, groups, names)
    }
}

/// Applies the patch `changes` to `state`; `null` removes an entry.
pub(crate) fn apply_patch(
    state: &mut Map<String, Value>,
    changes: &Value,
    apply: impl Fn(&Value, &Value) -> Value,
) {
    for (name, change) in changes.as_object().into_iter().flatten() {
        if change.is_null() {
            state.remove(name);
        } else {
            let new = apply(state.get(name).unwrap_or(&Value::Null), change);
            state.insert(name.clone(), new);
        }
    }
}
