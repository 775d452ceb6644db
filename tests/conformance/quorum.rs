//! Values that the `kraft_*` vectors share: replica keys, endpoints, voter sets, and steps with a
//! result or an error.

use crate::fields::{Fields, check_eq};
use crate::pins;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::voter_changes::{Leader, LeaderError};
#[cfg(feature = "std")]
use kafka_coordination::kraft::voters::DirectoryId;
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use serde_json::{Value, json};

/// The outcome of a step: a result, or the name of an error.
pub(crate) type StepResult = Result<Value, &'static str>;

/// Runs `replay` on each operation of a scenario and compares the result with the expected one.
pub(crate) fn each_operation(
    scenario: &Fields<'_>,
    mut replay: impl FnMut(&str, &Fields<'_>) -> Result<StepResult, String>,
) -> Result<(), String> {
    for (number, step) in scenario.list("ops")?.iter().enumerate() {
        let mut run = || {
            let step = Fields::of(step)?;
            let response = replay(step.string("op")?, &step)?;
            compare(&step, &response)?;
            step.check_all_read()
        };
        run().map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
    }
    Ok(())
}

/// Compares a step's result with the expected one, corrected where Kafka has a defect.
fn compare(step: &Fields<'_>, response: &StepResult) -> Result<(), String> {
    let (mut result, mut error) = (step.value("result")?, step.value("error")?);
    if pins::report_labelled_deviations(step) {
        let Some(fixed) = step.find("expect_fixed") else {
            pins::record_output("response", as_string(response));
            return Ok(());
        };
        let fixed = Fields::of(fixed)?;
        result = fixed.find("result").unwrap_or(result);
        error = fixed.find("error").unwrap_or(error);
        fixed.check_all_read()?;
    }
    check_eq("response", &expected(result, error), &as_string(response))
}

fn expected(result: &Value, error: &Value) -> String {
    error.as_str().map_or_else(|| result.to_string(), str::to_owned)
}

fn as_string(response: &StepResult) -> String {
    response.as_ref().map_or_else(|error| (*error).to_owned(), Value::to_string)
}

/// Parses a UUID from 32 hexadecimal digits.
pub(crate) fn uuid(value: &Value) -> Result<u128, String> {
    let bits = value.as_str().and_then(|digits| u128::from_str_radix(digits, 16).ok());
    bits.ok_or_else(|| format!("not a uuid: {value}"))
}

pub(crate) fn uuid_string(bits: u128) -> Value {
    json!(format!("{bits:032x}"))
}

/// Parses a directory id. `null` becomes 0.
fn directory_id(value: &Value) -> Result<u128, String> {
    if value.is_null() { Ok(0) } else { uuid(value) }
}

pub(crate) fn key(value: &Value) -> Result<ReplicaKey, String> {
    let fields = Fields::of(value)?;
    let key = key_from_fields(&fields)?;
    fields.check_all_read()?;
    Ok(key)
}

fn key_from_fields(fields: &Fields<'_>) -> Result<ReplicaKey, String> {
    let bits = directory_id(fields.value("directory_id")?)?;
    Ok(ReplicaKey::from_wire(fields.integer("id")?, bits))
}

pub(crate) fn key_value(key: &ReplicaKey) -> Value {
    let directory_id = key.directory_id.map(|id| uuid_string(id.as_u128()));
    json!({"id": key.id, "directory_id": directory_id})
}

/// Reads the listener name, host and port of an endpoint.
pub(crate) fn endpoint(value: &Value) -> Result<(&str, &str, u16), String> {
    let fields = Fields::of(value)?;
    let endpoint = (fields.string("name")?, fields.string("host")?, fields.integer("port")?);
    fields.check_all_read()?;
    Ok(endpoint)
}

pub(crate) fn endpoints(list: &[Value]) -> Result<Endpoints, String> {
    let endpoints = list.iter().map(endpoint);
    endpoints.map(|it| it.map(|(name, host, port)| Endpoint::new(name, host, port))).collect()
}

pub(crate) fn endpoints_value(endpoints: &Endpoints) -> Value {
    let value = |endpoint: &Endpoint| {
        json!({
            "name": endpoint.listener.as_str(),
            "host": &*endpoint.host,
            "port": endpoint.port,
        })
    };
    endpoints.iter().map(value).collect()
}

/// A voter, or `None` if its version range is invalid.
pub(crate) fn voter_node(value: &Value) -> Result<Option<VoterNode>, String> {
    let fields = Fields::of(value)?;
    let (key, endpoints) = (key_from_fields(&fields)?, endpoints(fields.list("endpoints")?)?);
    let (min, max) =
        (fields.integer("min_supported_version")?, fields.integer("max_supported_version")?);
    fields.check_all_read()?;
    let versions = SupportedVersions::new(min, max).ok();
    Ok(versions.map(|supported_versions| VoterNode { key, endpoints, supported_versions }))
}

/// A voter set, or `None` if a version range is invalid.
pub(crate) fn optional_voters(list: &[Value]) -> Result<Option<VoterSet>, String> {
    let voters: Option<Vec<_>> = list.iter().map(voter_node).collect::<Result<_, _>>()?;
    Ok(voters.map(VoterSet::new))
}

pub(crate) fn voters(list: &[Value]) -> Result<VoterSet, String> {
    optional_voters(list)?.ok_or_else(|| String::from("no range of versions"))
}

pub(crate) fn voters_value(voters: &VoterSet) -> Value {
    let value = |voter: &VoterNode| {
        let mut value = key_value(&voter.key);
        value["endpoints"] = endpoints_value(&voter.endpoints);
        value["min_supported_version"] = voter.supported_versions.min().into();
        value["max_supported_version"] = voter.supported_versions.max().into();
        value
    };
    voters.iter().map(value).collect()
}

/// A replica key, or `None` for `null`.
#[cfg(feature = "std")]
pub(crate) fn optional_key(value: &Value) -> Result<Option<ReplicaKey>, String> {
    if value.is_null() { Ok(None) } else { key(value).map(Some) }
}

/// A list of keys.
#[cfg(feature = "std")]
pub(crate) fn keys(values: &[Value]) -> Result<Vec<ReplicaKey>, String> {
    values.iter().map(key).collect()
}

/// A directory id, or `None` for `null`.
#[cfg(feature = "std")]
pub(crate) fn optional_directory(value: &Value) -> Result<Option<DirectoryId>, String> {
    if value.is_null() { Ok(None) } else { uuid(value).map(DirectoryId::from_u128) }
}

/// The levels of `kraft.version` that a replica supports.
#[cfg(feature = "std")]
pub(crate) fn supported_versions(fields: &Fields<'_>) -> Result<SupportedVersions, String> {
    let (min, max) =
        (fields.integer("min_supported_version")?, fields.integer("max_supported_version")?);
    SupportedVersions::new(min, max).map_err(|error| error.to_string())
}

/// Records a fetch from a leader whose log ends at `end`. Kafka counts an offset
/// beyond that end, and the crate must refuse it.
pub(crate) fn fetch(
    leader: &mut Leader,
    replica: ReplicaKey,
    offset: i64,
    end: i64,
    now: Monotonic,
) -> Result<Result<Option<i64>, LeaderError>, String> {
    let result = leader.fetched(replica, offset, now);
    if offset > end && replica.id >= 0 && replica.id != leader.local().key.id {
        // After an earlier deviation, the vector may have another leader, with another log.
        if !pins::has_diverged() {
            check_eq("fetch", &Err(LeaderError::BeyondEnd { offset, end }), &result)?;
        }
        pins::report_divergence("fetch beyond the end");
    }
    Ok(result)
}
