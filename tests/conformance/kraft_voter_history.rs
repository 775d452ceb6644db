//! `kraft_voter_history`: voter sets and arbitrary values by log offset, Kafka's `VoterSetHistory`
//! and `LogHistory`.

use crate::fields::Fields;
use crate::quorum::{StepResult, each_operation, voters};
use crate::runner::{Outcome, VectorSuite};
use crate::value::integer_json;
use kafka_coordination::kraft::log::{LogHistory, VoterHistory};
use kafka_coordination::kraft::voters::VoterSet;
use serde_json::{Value, json};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "kraft_voter_history", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    match scenario.string("kind")? {
        "voter_set_history" => voter_set_history(scenario)?,
        "log_history" => log_history(scenario)?,
        kind => return Err(format!("unknown kind {kind}")),
    }
    Ok(Outcome::MatchesKafka)
}

fn voter_set_history(scenario: &Fields<'_>) -> Result<(), String> {
    let parse_voters = |value: &Value| voters(value.as_array().ok_or("not a list")?);
    let voter_sets = scenario.list("voter_sets")?.iter().map(parse_voters);
    let voter_sets: Vec<VoterSet> = voter_sets.collect::<Result<_, _>>()?;
    let set_index = |voters: &VoterSet| json!(voter_sets.iter().position(|set| set == voters));
    let static_voters = voter_sets[scenario.integer::<usize>("static_voter_set")?].clone();
    let mut history = VoterHistory::new(static_voters);
    each_operation(scenario, |op, step| {
        Ok(Ok(match op {
            "add_at" => {
                let voters = voter_sets[step.integer::<usize>("value")?].clone();
                return Ok(add_result(history.add_at(step.integer("offset")?, voters).is_ok()));
            }
            "value_at_or_before" => {
                let voters = history.value_at_or_before(step.integer("offset")?);
                voters.map_or(Value::Null, set_index)
            }
            "last_entry" => history.last_entry().map_or(
                Value::Null,
                |(offset, voters)| json!({"offset": integer_json(offset), "value": set_index(voters)}),
            ),
            "last_value" => set_index(history.last_value()),
            "last_voter_set_offset" => json!(history.last_offset().map(integer_json)),
            "truncate_new_entries" => {
                history.truncate_new_entries(step.integer("end_offset")?);
                Value::Null
            }
            "truncate_old_entries" => {
                history.truncate_old_entries(step.integer("start_offset")?);
                Value::Null
            }
            "clear" => {
                history.clear();
                Value::Null
            }
            _ => return Err(String::from("unknown operation")),
        }))
    })?;
    Ok(())
}

fn log_history(scenario: &Fields<'_>) -> Result<(), String> {
    let mut history = LogHistory::new();
    each_operation(scenario, |op, step| {
        Ok(Ok(match op {
            "add_at" => {
                let value = integer_json(step.integer("value")?);
                return Ok(add_result(history.add_at(step.integer("offset")?, value).is_ok()));
            }
            "value_at_or_before" => json!(history.value_at_or_before(step.integer("offset")?)),
            "last_entry" => {
                let entry = history.last_entry();
                entry.map_or(
                    Value::Null,
                    |(offset, value)| json!({"offset": integer_json(offset), "value": value}),
                )
            }
            "truncate_new_entries" => {
                history.truncate_new_entries(step.integer("end_offset")?);
                Value::Null
            }
            "truncate_old_entries" => {
                history.truncate_old_entries(step.integer("start_offset")?);
                Value::Null
            }
            "clear" => {
                history.clear();
                Value::Null
            }
            _ => return Err(String::from("unknown operation")),
        }))
    })?;
    Ok(())
}

fn add_result(is_added: bool) -> StepResult {
    if is_added { Ok(Value::Null) } else { Err("ILLEGAL_ARGUMENT") }
}
