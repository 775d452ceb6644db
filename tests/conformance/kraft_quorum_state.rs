//! The persisted election state and its file: Kafka's `ElectionState` and `FileQuorumStateStore`.

use crate::fields::{Fields, check_eq, integer};
use crate::pins;
use crate::quorum::{key, optional_key};
use crate::runner::{Outcome, VectorSuite};
use crate::value::{from_hex, optional_integer};
use kafka_coordination::kraft::voters::KRaftVersion;
use kafka_coordination::kraft::{ElectionState, QuorumStateError};
use serde_json::Value;
use std::collections::BTreeMap;

/// Vectors of the quorum-state file.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "kraft_quorum_state", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    match scenario.string("kind")? {
        "write" => write(scenario),
        "read" => read(scenario),
        "predicates" => predicates(scenario),
        "factory" => factory(scenario),
        "sequence" => sequence(scenario),
        kind => Err(format!("unknown kind {kind}")),
    }
}

/// The state that `value` describes.
pub(crate) fn election_state(value: &Value) -> Result<ElectionState, String> {
    let fields = Fields::of(value)?;
    let epoch = fields.integer("epoch")?;
    let leader_id = optional_integer(fields.value("leader_id")?)?;
    let voted_key = optional_key(fields.value("voted_key")?)?;
    let voters = fields.list("voters")?.iter().map(integer).collect::<Result<Vec<i32>, _>>()?;
    fields.check_all_read()?;
    let state = match (leader_id, voted_key) {
        (Some(leader_id), voted_key) => {
            ElectionState::with_elected_leader(epoch, leader_id, voted_key, voters)
        }
        (None, Some(voted_key)) => ElectionState::with_voted_candidate(epoch, voted_key, voters),
        (None, None) => Ok(ElectionState::with_unknown_leader(epoch, voters)),
    };
    state.map_err(|error| error.to_string())
}

fn version(fields: &Fields<'_>, name: &str) -> Result<KRaftVersion, String> {
    KRaftVersion::from_level(fields.integer(name)?).map_err(|error| error.to_string())
}

/// Parses a `quorum-state` file as JSON and sorts its voters, which are a set.
pub(crate) fn file_as_json(string: &str) -> Result<Value, String> {
    let mut file: Value = serde_json::from_str(string).map_err(|error| error.to_string())?;
    if let Some(voters) = file.get_mut("currentVoters").and_then(Value::as_array_mut) {
        voters.sort_by_key(|voter| voter["voterId"].as_i64());
    }
    Ok(file)
}

fn write(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let state = election_state(scenario.value("election_state")?)?;
    check_eq("error", &&Value::Null, &scenario.value("error")?)?;
    let file = state.to_file(version(scenario, "kraft_version")?);
    check_eq("file", &file_as_json(scenario.string("file")?)?, &file_as_json(&file)?)?;
    let read_back = ElectionState::from_file(file.as_bytes());
    let expected = election_state(scenario.value("read_back")?)?;
    check_eq("read_back", &Ok(expected), &read_back)?;
    Ok(Outcome::MatchesKafka)
}

fn read(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let file = match scenario.find("file") {
        Some(string) if !string.is_null() => string.as_str().ok_or("file is not a string")?.into(),
        _ => from_hex(scenario.string("file_bytes")?)?,
    };
    scenario.find("file_bytes");
    let is_parser_quirk = scenario.boolean("quirk")?;
    let (result, error) = (scenario.value("result")?, scenario.value("error")?);
    match (ElectionState::from_file(&file), error.as_str()) {
        (Ok(state), None) => check_eq("result", &election_state(result)?, &state)?,
        (Err(error), Some(name)) => {
            let unsupported = matches!(error, QuorumStateError::UnsupportedVersion { .. });
            // Kafka throws `IllegalStateException` for an unsupported version.
            let expected = name == "ILLEGAL_STATE";
            // Kafka's JSON reader truncates a number to 16 bits.
            check_eq("is an unsupported version", &expected, &(unsupported && !is_parser_quirk))?;
        }
        // The vectors set `quirk` if the result depends on a peculiarity of Kafka's JSON parser. On
        // such a file, the crate may be stricter or more lenient than Kafka.
        (actual @ Err(_), None) | (actual @ Ok(_), Some(_)) if is_parser_quirk => {
            pins::report_deviation("lenient JSON reader");
            pins::record_output("result", format_args!("{actual:?}"));
        }
        (actual, _) => return Err(format!("expected {result} or {error}, got {actual:?}")),
    }
    Ok(Outcome::MatchesKafka)
}

fn predicates(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let state = election_state(scenario.value("election_state")?)?;
    let check_result = |fields: &Fields<'_>, actual: Result<bool, _>| match actual {
        Ok(actual) => check_eq("result", &fields.boolean("result")?, &actual)
            .and_then(|()| check_eq("error", &&Value::Null, &fields.value("error")?)),
        Err(_) => check_eq("error", &"ILLEGAL_ARGUMENT", &fields.string("error")?),
    };
    for entry in scenario.list("is_leader")? {
        let entry = Fields::of(entry)?;
        check_result(&entry, state.is_leader(entry.integer("node_id")?))?;
    }
    for entry in scenario.list("is_voted_candidate")? {
        let entry = Fields::of(entry)?;
        check_result(&entry, state.is_voted_candidate(key(entry.value("key")?)?))?;
    }
    check_eq("has_leader", &scenario.boolean("has_leader")?, &state.leader_id().is_some())?;
    check_eq("has_voted", &scenario.boolean("has_voted")?, &state.voted_key().is_some())?;
    let sentinel = scenario.integer::<i32>("leader_id_or_sentinel")?;
    check_eq("leader_id_or_sentinel", &sentinel, &state.leader_id().unwrap_or(-1))?;
    let call = scenario.object("leader_id_call")?;
    let expected = optional_integer::<i32>(call.value("result")?)?;
    check_eq("leader_id", &expected, &state.leader_id())?;
    let call = scenario.object("voted_key_call")?;
    check_eq("voted_key", &optional_key(call.value("result")?)?, &state.voted_key())?;
    Ok(Outcome::MatchesKafka)
}

fn factory(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let epoch = scenario.integer("epoch")?;
    let leader_id = optional_integer(scenario.value("leader_id")?)?;
    let voted_key = optional_key(scenario.value("voted_key")?)?;
    let voters = scenario.list("voters")?.iter().map(integer).collect::<Result<Vec<i32>, _>>()?;
    let created = match scenario.string("factory")? {
        "with_voted_candidate" => {
            ElectionState::with_voted_candidate(epoch, voted_key.ok_or("no vote")?, voters)
        }
        "with_elected_leader" => {
            let leader_id = leader_id.ok_or("no leader")?;
            ElectionState::with_elected_leader(epoch, leader_id, voted_key, voters)
        }
        "with_unknown_leader" => Ok(ElectionState::with_unknown_leader(epoch, voters)),
        factory => return Err(format!("unknown factory {factory}")),
    };
    let (result, error) = (scenario.value("result")?, scenario.value("error")?);
    match created {
        Ok(state) => {
            check_eq("error", &&Value::Null, &error)?;
            let fields = Fields::of(result)?;
            let voters = fields.list("voters")?.iter().map(integer).collect::<Result<Vec<_>, _>>();
            check_eq("epoch", &fields.integer("epoch")?, &state.epoch())?;
            let leader_id = optional_integer(fields.value("leader_id")?)?;
            check_eq("leader_id", &leader_id, &state.leader_id())?;
            check_eq("voted_key", &optional_key(fields.value("voted_key")?)?, &state.voted_key())?;
            check_eq("voters", &voters?.as_slice(), &state.voters())?;
        }
        Err(_) => check_eq("error", &Some("ILLEGAL_ARGUMENT"), &error.as_str())?,
    }
    Ok(Outcome::MatchesKafka)
}

/// Replays operations on Kafka's `FileQuorumStateStore`. The crate only encodes the contents and
/// leaves file I/O to the broker, so this replay keeps the files in a map.
fn sequence(scenario: &Fields<'_>) -> Result<Outcome, String> {
    const FILE: &str = "quorum-state";
    const TEMPORARY: &str = "quorum-state.tmp";
    let mut files: BTreeMap<&str, String> = BTreeMap::new();
    for step in scenario.list("ops")? {
        let step = Fields::of(step)?;
        let (result, error) = (step.value("result")?, step.value("error")?);
        match step.string("op")? {
            "read" => {
                match files.get(FILE).map(|string| ElectionState::from_file(string.as_bytes())) {
                    None => check_eq("result", &&Value::Null, &result)?,
                    Some(Ok(state)) => check_eq("result", &election_state(result)?, &state)?,
                    Some(Err(_)) => check_eq("is an error", &false, &error.is_null())?,
                }
            }
            "write" => {
                let state = election_state(step.value("election_state")?)?;
                files.remove(TEMPORARY);
                files.insert(FILE, state.to_file(version(&step, "kraft_version")?));
            }
            "clear" => files.clear(),
            "put_file" => {
                files.insert(step.string("file_name")?, step.string("text")?.to_owned());
            }
            op => return Err(format!("unknown op {op}")),
        }
        let expected: Option<Vec<_>> = step.list("files")?.iter().map(Value::as_str).collect();
        check_eq("files", &expected.ok_or("not names")?, &files.keys().copied().collect())?;
        match (step.value("file")?.as_str(), files.get(FILE)) {
            (Some(expected), Some(actual)) if expected != actual => {
                check_eq("file", &file_as_json(expected)?, &file_as_json(actual)?)?;
            }
            (expected, actual) => check_eq("file", &expected, &actual.map(String::as_str))?,
        }
        step.check_all_read()?;
    }
    Ok(Outcome::MatchesKafka)
}
