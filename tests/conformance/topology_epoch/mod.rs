//! `topology_epoch`: individual decisions that depend on the stored topology epoch.

mod decisions;
mod shard;

use crate::fields::Fields;
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{Belief, StoredEpoch, TopologyEpoch};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "topology_epoch", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    // Five kinds of scenario, each with a field that the others do not have.
    if scenario.find("steps").is_some() {
        shard::replay(scenario)
    } else if scenario.find("api_version").is_some() {
        decisions::description_request(scenario)
    } else if scenario.find("write_error").is_some() {
        decisions::backoff_after_push(scenario)
    } else if scenario.find("group_error").is_some() {
        decisions::describe(scenario)
    } else {
        decisions::plugin_outcome(scenario)
    }
}

/// Parses the name of a Kafka error.
pub(crate) fn error(name: &str) -> Result<ErrorCode, String> {
    name.parse().map_err(|error| format!("{error}: {name}"))
}

/// Reads a topology epoch, or `None` for -1 or `null`.
pub(crate) fn optional_topology_epoch(
    value: &serde_json::Value,
) -> Result<Option<TopologyEpoch>, String> {
    let number = crate::value::optional_integer(value)?.unwrap_or(-1);
    match TopologyEpoch::new(number) {
        None if number != -1 => Err(format!("not an epoch: {number}")),
        epoch => Ok(epoch),
    }
}

/// Reads the stored and the failed description topology epoch of a group's record.
pub(crate) fn description_epochs(fields: &Fields<'_>) -> Result<Belief, String> {
    let stored = fields.integer("stored_description_topology_epoch")?;
    let failed = fields.integer("failed_description_topology_epoch")?;
    Belief::from_record(stored, failed).map_err(|error| error.to_string())
}

/// Reads a stored topology epoch, or `None` for `null`.
fn optional_stored_epoch(value: &serde_json::Value) -> Result<Option<StoredEpoch>, String> {
    let number = crate::value::optional_integer(value)?;
    number.map(StoredEpoch::from_record).transpose().map_err(|error| error.to_string())
}
