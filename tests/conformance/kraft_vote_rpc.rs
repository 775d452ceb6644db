//! A whole Raft replica, driven by requests, responses and time: Kafka's `KafkaRaftClient`.

mod host;
mod messages;

use crate::fields::{Fields, check_eq, integer};
use crate::kraft_quorum::{normalised, state_value};
use crate::kraft_quorum_state::election_state;
use crate::pins;
use crate::quorum::{endpoints, key_value, optional_directory, voters};
use crate::runner::{Outcome, VectorSuite, named_scenario};
use crate::value::optional_integer;
use host::Host;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::Node;
use kafka_coordination::kraft::voters::{KRaftVersion, ListenerName, ReplicaKey, VoterSet};
use kafka_coordination::kraft::{
    Persist, QuorumConfig, ReplicaConfig, ReplicaRole, StartReplicaError, Storage,
};
use kafka_coordination::{Monotonic, Random};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::num::NonZeroU32;

/// Vectors of the replica.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "kraft_vote_rpc", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let initial = scenario.object("initial")?;
    let mut random = recorded_random(&initial, None)?;
    let started = start(scenario, &mut random);
    if has_lost_its_election_state(scenario)? {
        pins::report_divergence("election state lost");
        scenario.entries().for_each(drop);
        let refusal = StartReplicaError::ElectionStateLost.to_string();
        return check_eq("start", &Some(refusal), &started.err()).map(|()| Outcome::MatchesKafka);
    }
    let mut host = started?;
    let diverges_at = scenario.find("deviation_from_step").map(integer::<usize>).transpose()?;
    let mut expected_state = ExpectedState::default();
    host.execute_effects(&mut random);
    expected_state
        .compare(&initial, None, &mut host, &random)
        .map_err(|error| format!("initial: {error}"))?;
    initial.check_all_read()?;
    let steps = scenario.list("ops")?;
    for (number, step) in steps.iter().enumerate() {
        if diverges_at == Some(number) {
            pins::report_divergence("deviation_from_step");
        }
        let mut run = || {
            let step = Fields::of(step)?;
            run_step(&step, &mut host, &mut expected_state)?;
            step.check_all_read()
        };
        run()
            .or_else(pins::step_error)
            .map_err(|error| format!("step {number} ({}): {error}", step["op"]))?;
    }
    Ok(Outcome::MatchesKafka)
}

/// Whether a replica that may vote, and is not the only voter, has records but no election state. Kafka
/// starts it.
fn has_lost_its_election_state(scenario: &Fields<'_>) -> Result<bool, String> {
    let config = scenario.object("config")?;
    let Some(id) = optional_integer(config.value("local_id")?)? else { return Ok(false) };
    let directory_id = optional_directory(config.value("local_directory_id")?)?;
    let listed = match scenario.value("bootstrap_voters")?.as_array() {
        Some(listed) => listed,
        None => scenario.list("static_voters")?,
    };
    Ok(config.boolean("can_become_voter")?
        && scenario.value("stored")?.is_null()
        && !scenario.list("log")?.is_empty()
        && !voters(listed)?.is_only_voter(&ReplicaKey { id, directory_id }))
}

fn start(scenario: &Fields<'_>, random: &mut RecordedRandom) -> Result<Host, String> {
    let config = scenario.object("config")?;
    let string = |field| -> Result<&str, String> { config.string(field) };
    string("topic_name")?;
    string("topic_id")?;
    let directory = optional_directory(config.value("local_directory_id")?)?;
    let mut quorum = QuorumConfig::new(
        optional_integer(config.value("local_id")?)?,
        directory.ok_or("no directory id")?,
        endpoints(config.list("local_listeners")?)?,
    );
    quorum.election_timeout_ms = config.integer("election_timeout_ms")?;
    quorum.fetch_timeout_ms = config.integer("fetch_timeout_ms")?;
    let listener = ListenerName::new(string("default_listener")?);
    let mut replica_config = ReplicaConfig::new(quorum, string("cluster_id")?, listener);
    replica_config.request_timeout_ms = config.integer("request_timeout_ms")?;
    replica_config.retry_backoff_ms = config.integer("retry_backoff_ms")?;
    replica_config.election_backoff_max_ms = config.integer("election_backoff_max_ms")?;
    replica_config.append_linger_ms = config.integer("append_linger_ms")?;
    replica_config.fetch_max_wait_ms = config.integer("fetch_max_wait_ms")?;
    replica_config.can_become_voter = config.boolean("can_become_voter")?;
    replica_config.auto_join = config.boolean("auto_join")?;
    for (index, server) in config.list("bootstrap_servers")?.iter().enumerate() {
        let server = Fields::of(server)?;
        let id = -2 - i32::try_from(index).map_err(|error| error.to_string())?;
        let (host, port) = (server.string("host")?, server.integer("port")?);
        replica_config.bootstrap.push(Node { id, host: host.into(), port });
    }
    config.check_all_read()?;

    let mut log = LogIndex::new();
    let mut control = ControlLog::new(voters(scenario.list("static_voters")?)?);
    if let Some(set) = scenario.value("bootstrap_voters")?.as_array() {
        let set: VoterSet = voters(set)?;
        let records =
            [ControlRecord::KRaftVersion(KRaftVersion::LATEST), ControlRecord::Voters(set)];
        control.load_snapshot(0, records).map_err(|error| error.to_string())?;
        log.add_snapshot(OffsetAndEpoch::BOOTSTRAP);
    }
    _ = control.next_read(log.latest_snapshot(), 0, 0);
    let mut batches = Vec::new();
    for batch in scenario.list("log")? {
        let batch = Fields::of(batch)?;
        let (epoch, count): (i32, i64) = (batch.integer("epoch")?, batch.integer("count")?);
        let base_offset = log.end_offset();
        let last_offset = base_offset + count - 1;
        control.on_data(base_offset, last_offset).map_err(|error| error.to_string())?;
        log.append(last_offset, epoch);
        batches.push(host::Batch { base_offset, last_offset, epoch, control: false });
    }
    let stored = scenario.value("stored")?;
    let election = if stored.is_null() { None } else { Some(election_state(stored)?) };
    let now = Monotonic::from_millis(scenario.integer("now")?);
    Host::start(replica_config, Storage { election, log, control }, batches, random, now)
}

/// The random values that Kafka generated in a step, in order, each as bound and value.
pub(crate) struct RecordedRandom(VecDeque<(u32, u32)>);

impl Random for RecordedRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        if pins::has_diverged() {
            return self.0.pop_front().map_or(0, |(_, value)| value % bound);
        }
        let (expected, value) =
            self.0.pop_front().expect("Kafka also generated a random value here");
        assert_eq!(bound.get(), expected, "the bound of a random value");
        value
    }
}

fn recorded_random<'a>(
    step: &Fields<'a>,
    expect_fixed: Option<&Fields<'a>>,
) -> Result<RecordedRandom, String> {
    let values =
        expected("random", step, expect_fixed).and_then(Value::as_array).into_iter().flatten();
    let values = values.map(|value| Ok((integer(&value["bound"])?, integer(&value["value"])?)));
    Ok(RecordedRandom(values.collect::<Result<_, String>>()?))
}

/// Returns a field of the expected output, from `expect_fixed` (the output once Kafka's defects are
/// fixed) if that has the field.
fn expected<'a>(
    field: &str,
    step: &Fields<'a>,
    expect_fixed: Option<&Fields<'a>>,
) -> Option<&'a Value> {
    let recorded = step.find(field);
    expect_fixed
        .and_then(|expect_fixed| expect_fixed.find(field))
        .or(recorded)
        .filter(|value| !value.is_null())
}

fn run_step(
    step: &Fields<'_>,
    host: &mut Host,
    expected_state: &mut ExpectedState,
) -> Result<(), String> {
    let deviates = pins::report_labelled_deviations(step);
    let expect_fixed = step.find("expect_fixed").map(Fields::of).transpose()?;
    let expect_fixed = expect_fixed.as_ref();
    let mut random = recorded_random(step, expect_fixed)?;

    if step.string("op")? == "advance_time" {
        host.advance(step.integer("ms")?);
        return Ok(());
    }
    if acts_on_uncommitted_removal(host, expected("state", step, expect_fixed)) {
        pins::report_divergence("uncommitted removal");
    }
    let appended = match step.string("op")? {
        "append" => Some(host.append(step.integer("count")?)),
        _ => None,
    };
    let deadline = host.poll(&mut random);
    let was_prospective = host.replica.role() == ReplicaRole::Prospective;
    match step.string("op")? {
        "poll" | "append" => {}
        "request" => messages::request(step, host, &mut random)?,
        "response" => messages::response(step, host, &mut random)?,
        op => return Err(format!("unknown op {op}")),
    }
    host.execute_effects(&mut random);

    if was_prospective && !pins::has_diverged() && is_rejection_by_leader(step, host)? {
        let state = expected("state", step, expect_fixed).or(expected_state.state.as_ref());
        let kafka_waits = state.is_some_and(|state| state["name"] == "Prospective");
        if kafka_waits && host.replica.role() == ReplicaRole::Follower {
            pins::report_divergence("the leader's rejection ends a pre-vote round");
        }
    }

    if pins::has_diverged() || deviates && expect_fixed.is_none() {
        for field in ["sent", "responses", "leader_changes", "writes", "persisted", "state"] {
            step.find(field);
        }
        for field in ["log", "fatal", "poll_timeout_ms", "latest_wake_ms", "result", "error"] {
            step.find(field);
        }
        expected_state.reset();
        let (outputs, replica) = (host.take_outputs(), &host.replica);
        let state = state_value(replica.inspect(), replica.latest_voters(), host.now());
        let log = (replica.log().end_offset(), replica.log().high_watermark());
        let actual =
            json!([outputs.responses, outputs.sent, outputs.leader_changes, deadline, state, log]);
        pins::record_output(step.string("op")?, actual);
        return Ok(());
    }
    if let Some(appended) = appended {
        let result = optional_integer(step.value("result")?)?;
        check_eq("result", &result, &appended.ok())?;
        check_eq("is an error", &appended.is_err(), &!step.value("error")?.is_null())?;
    }
    check_deadline(step, expect_fixed, deadline)?;
    expected_state.compare(step, expect_fixed, host, &random)?;
    if let Some(expect_fixed) = expect_fixed {
        expect_fixed.check_all_read()?;
    }
    Ok(())
}

/// Whether the replica does not know its removal to be committed, and so acts as a voter where Kafka
/// acts as an observer: it becomes unattached with an election timeout, or its fetch timeout has
/// expired. `next_state` is Kafka's state after the step, if the step changes it.
fn acts_on_uncommitted_removal(host: &Host, next_state: Option<&Value>) -> bool {
    let replica = &host.replica;
    let Some(local) = replica.config().quorum.local_key() else { return false };
    let voter_sets: Vec<_> = replica.control_log().voter_sets().collect();
    let is_removal_uncommitted = voter_sets
        .windows(2)
        .any(|pair| pair[0].1.is_voter(&local) && pair[1].0 >= replica.log().committed_offset());
    let has_fetch_timed_out = matches!(
        replica.inspect().state(),
        EpochState::Follower(follower) if follower.remaining_fetch_ms(host.now()) == 0
    );
    replica.config().can_become_voter
        && replica.is_observer()
        && is_removal_uncommitted
        && (has_fetch_timed_out || next_state.is_some_and(|state| state["name"] == "Unattached"))
}

/// Whether the step is a `Vote` response of the known leader, and no grant.
fn is_rejection_by_leader(step: &Fields<'_>, host: &Host) -> Result<bool, String> {
    if step.string("op")? != "response" || step.string("api")? != "VOTE" {
        return Ok(false);
    }
    let (responder, _) = host.sent_request(step.integer("to")?)?;
    let granted = &step.value("data")?["topics"][0]["partitions"][0]["vote_granted"];
    Ok(host.replica.leader_id() == Some(responder) && *granted == false)
}

fn persisted_value(persist: &Persist) -> Value {
    let election = &persist.election;
    json!({
        "epoch": election.epoch(),
        "leader_id": election.leader_id(),
        "voted_key": election.voted_key().as_ref().map(key_value),
        "data_version": persist.version.quorum_state_version(),
    })
}

/// Whether Kafka has persisted the epoch, the leader and the vote that the host has stored already.
fn is_stored(persisted: &Value, host: &Host) -> bool {
    let stored = host.stored.as_ref().map(persisted_value).unwrap_or_default();
    ["epoch", "leader_id", "voted_key"].iter().all(|field| persisted[field] == stored[field])
}

/// Checks `deadline`, the milliseconds until the replica's next deadline after the step's timers
/// have run, against the latest wake-up that the vector allows.
fn check_deadline<'a>(
    step: &Fields<'a>,
    expect_fixed: Option<&Fields<'a>>,
    deadline: Option<i64>,
) -> Result<(), String> {
    let latest = step.find("latest_wake_ms");
    let poll_timeout = expected("poll_timeout_ms", step, expect_fixed);
    let latest = match latest {
        Some(Value::Null) => i64::MAX,
        Some(latest) => integer(latest)?,
        None => integer(poll_timeout.ok_or("no poll_timeout_ms")?)?,
    };
    let actual = deadline.unwrap_or(i64::MAX);
    let is_in_time = if latest == 0 { actual == 0 } else { 0 < actual && actual <= latest };
    if is_in_time {
        Ok(())
    } else {
        Err(format!("deadline in {actual} ms, at the latest {latest}"))
    }
}

/// The last expected quorum state and log state. A step lists them only when they change.
#[derive(Default)]
struct ExpectedState {
    state: Option<Value>,
    log: Option<Value>,
    /// The log end offset, if the replica has won an election and written nothing since.
    empty_epoch_start: Option<i64>,
}

impl ExpectedState {
    fn reset(&mut self) {
        *self = Self::default();
    }

    fn compare<'a>(
        &mut self,
        step: &Fields<'a>,
        expect_fixed: Option<&Fields<'a>>,
        host: &mut Host,
        random: &RecordedRandom,
    ) -> Result<(), String> {
        let expected_field = |field: &str| expected(field, step, expect_fixed);
        expected_field("fatal")
            .map_or(Ok(()), |fatal| Err(format!("Kafka stops here: {fatal}")))?;
        if let Some(fatal) = host.replica.fatal() {
            return Err(format!("the replica has stopped: {fatal}"));
        }
        let list = |field: &str| {
            expected_field(field).and_then(Value::as_array).cloned().unwrap_or_default()
        };
        let outputs = host.take_outputs();
        let sent: Vec<_> = list("sent").iter().map(messages::normalised_message).collect();
        check_eq("sent", &sent, &outputs.sent)?;
        let mut responses: Vec<_> =
            list("responses").iter().map(messages::normalised_message).collect();
        responses.sort_by_key(|response| response["to_request"].as_i64());
        check_eq("responses", &responses, &outputs.responses)?;
        check_eq("leader_changes", &list("leader_changes"), &outputs.leader_changes)?;
        check_eq("unused random values", &0, &random.0.len())?;
        // Kafka persists every state. The replica persists only the last of consecutive states.
        let mut writes = expected_field("writes").map_or(Ok(0), integer::<usize>)?;
        let mut expected_persisted = expected_field("persisted");
        if outputs.persisted.is_empty() && expected_persisted.is_some_and(|it| is_stored(it, host))
        {
            pins::report_deviation("an unchanged election state is not persisted");
            writes = 0;
            expected_persisted = None;
        }
        check_eq("writes", &writes.min(1), &outputs.persisted.len().min(1))?;
        check_eq("writes no more often", &true, &(outputs.persisted.len() <= writes))?;
        let persisted = outputs.persisted.last().map(persisted_value);
        check_eq("persisted", &expected_persisted, &persisted.as_ref())?;
        if let Some(state) = expected_field("state") {
            self.state = Some(normalised(state));
        }
        let replica = &host.replica;
        let actual = state_value(replica.inspect(), replica.latest_voters(), host.now());
        check_eq("state", self.state.get_or_insert_with(|| actual.clone()), &actual)?;
        if let Some(log) = expected_field("log") {
            self.log = Some(log.clone());
        }
        // Kafka's log ends in a leader's epoch before that has a batch.
        let epoch_start = actual["epoch_start_offset"].as_i64().or(self.empty_epoch_start);
        self.empty_epoch_start = epoch_start.filter(|start| *start == host.end_offset());
        if let Some(log) = self.log.as_mut().filter(|_| self.empty_epoch_start.is_some()) {
            let is_leader = replica.role() == ReplicaRole::Leader;
            log["last_fetched_epoch"] = json!(host.last_epoch());
            // Kafka's former leader goes on to fetch and to vote with that epoch.
            let report = if is_leader { pins::report_deviation } else { pins::report_divergence };
            report("an epoch starts with its first batch");
        }
        let actual = json!({
            "end_offset": replica.log().end_offset(),
            "last_fetched_epoch": replica.log().last_fetched_epoch(),
            "high_watermark": replica.log().high_watermark(),
        });
        check_eq("log", self.log.get_or_insert_with(|| actual.clone()), &actual)?;
        check_eq("end of the host's log", &replica.log().end_offset(), &host.end_offset())
    }
}

/// No vector in the repository ends the leadership of a replica whose removal is uncommitted. So
/// this cuts one short, and adds the step in which Kafka becomes unattached without a timeout.
#[test]
fn a_vector_diverges_where_a_replica_acts_on_its_uncommitted_removal() {
    let mut scenario = named_scenario(
        "kraft_vote_rpc/handmade.jsonl",
        "remove voter: the leader itself, resigns after commit",
    )
    .unwrap();
    let steps = scenario["ops"].as_array_mut().unwrap();
    steps.truncate(steps.iter().position(|step| step["state"]["is_observer"] == true).unwrap() + 1);
    let vote = json!({
        "replica_epoch": 6, "replica_id": 2,
        "last_offset_epoch": 5, "last_offset": 13, "pre_vote": false,
    });
    steps.push(json!({
        "op": "request", "request": steps.iter().filter(|step| step["op"] == "request").count(),
        "api": "VOTE", "api_version": 2, "listener": "LISTENER",
        "data": {"voter_id": 1, "topics": [{"partitions": [vote]}]},
        "state": {"name": "Unattached"},
    }));
    assert!(replay(&Fields::of(&scenario).unwrap()).is_ok());
    assert!(pins::has_diverged());
}

/// No vector of the repository starts a voter in this state.
#[test]
fn a_vector_diverges_where_a_voter_has_lost_its_election_state() {
    let name = "vote: same epoch, up to date in Unattached";
    let mut scenario = named_scenario("kraft_vote_rpc/handmade.jsonl", name).unwrap();
    scenario["stored"] = Value::Null;
    assert_eq!(replay(&Fields::of(&scenario).unwrap()).err(), None);
    assert!(pins::has_diverged());
}
