//! Leader epochs, the checkpoint files, and the messages of replication.

use crate::fields::{Fields, check_eq, each_step_with_optional_expect};
use crate::partition_leader::{epochs_value, error_string, flag};
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::LeaderEpochs;
use kafka_coordination::partition::checkpoint;
use serde_json::{Value, json};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "partition_epochs", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    match scenario.string("kind")? {
        "cache" => replay_cache(scenario)?,
        kind if kind.ends_with("_file") => replay_file(kind, scenario)?,
        #[cfg(feature = "wire")]
        kind => crate::partition_messages::replay(kind, scenario)?,
        #[cfg(not(feature = "wire"))]
        _ => return Ok(Outcome::FeatureDisabled),
    }
    Ok(Outcome::MatchesKafka)
}

fn replay_cache(scenario: &Fields<'_>) -> Result<(), String> {
    let mut epochs = LeaderEpochs::new();
    each_step_with_optional_expect(scenario, |op, step, _| {
        let before = epochs_value(&epochs);
        let mut has_changed = None;
        match op {
            "assign" => {
                let result = epochs.assign(step.integer("epoch")?, step.integer("offset")?);
                check_eq("refused", &flag(step, "refused"), &result.is_err())?;
                has_changed = result.ok();
            }
            "truncate_end" => has_changed = Some(epochs.truncate_from_end(step.integer("offset")?)),
            "truncate_start" => {
                has_changed = Some(epochs.truncate_from_start(step.integer("offset")?));
            }
            "clear" => epochs.clear(),
            "end_for" => {
                let end = epochs.end_offset_for(step.integer("epoch")?, step.integer("log_end")?);
                let end = end.map_or((-1, -1), |end| (end.epoch, end.offset));
                check_eq("result", step.value("result")?, &json!(end))?;
            }
            "epoch_at" => {
                let epoch = epochs.epoch_for_offset(step.integer("offset")?);
                check_eq("result", &step.integer("result")?, &epoch.unwrap_or(-1))?;
            }
            _ => return Err(format!("unknown op {op}")),
        }
        let after = epochs_value(&epochs);
        check_eq("entries", step.find("entries").unwrap_or(&before), &after)?;
        has_changed.map_or(Ok(()), |reported| check_eq("changed", &(before != after), &reported))
    })?;
    let encoded = json!(checkpoint::encode_leader_epochs(&epochs));
    scenario.find("file").map_or(Ok(()), |file| check_eq("file", file, &encoded))
}

fn replay_file(kind: &str, scenario: &Fields<'_>) -> Result<(), String> {
    let content = scenario.string("text")?;
    let decoded = match kind {
        "epoch_file" => checkpoint::decode_leader_epochs(content)
            .map(|epochs| (epochs_value(&epochs), checkpoint::encode_leader_epochs(&epochs))),
        "metadata_file" => checkpoint::decode_partition_metadata(content).map(|id| {
            (json!(format!("{:032x}", id.as_u128())), checkpoint::encode_partition_metadata(id))
        }),
        "offset_file" => checkpoint::decode_offsets(content).and_then(|offsets| {
            let rows = offsets.iter().map(|(it, offset)| (&*it.topic, it.partition, *offset));
            let value: Value = rows.clone().map(|row| json!(row)).collect();
            Ok((value, checkpoint::encode_offsets(rows)?))
        }),
        _ => return Err(format!("unknown kind {kind}")),
    };
    if flag(scenario, "refused") {
        return check_eq("decoded", &None, &decoded.ok());
    }
    let (value, encoded) = decoded.map_err(error_string)?;
    check_eq("value", scenario.value("value")?, &value)?;
    let lines = |string: &str| {
        let mut lines: Vec<_> = string.split_inclusive('\n').map(str::to_owned).collect();
        if let ("offset_file", [_, _, entries @ ..]) = (kind, &mut lines[..]) {
            entries.sort();
        }
        lines
    };
    if flag(scenario, "written") {
        check_eq("text", &lines(content), &lines(&encoded))
    } else {
        Ok(())
    }
}
