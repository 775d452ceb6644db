//! Recognises, from the vector alone, the failed calls to a share coordinator that the crate handles
//! differently from Kafka. The vectors do not label them.

use super::list;
use crate::group_deviations::expected;
use crate::pins;
use serde_json::Value;

/// Returns the outputs that the crate must have in the last of `steps`, and reports the rules that
/// apply to it.
pub(super) fn expected_outputs(steps: &[Value]) -> Value {
    let step = steps.last().expect("the steps include the current step");
    let mut expect = expected(step).clone();
    if pins::has_diverged() {
        return expect;
    }
    let initialization_error = initialization_error(step, steps);
    // Kafka's record takes the partitions out of `initializing`, which changes its later steps.
    if initialization_error.is_some() && !list(&expect["records"]).is_empty() {
        pins::report_divergence("failed_initialization_forgotten");
    }
    for response in list_mut(expect.get_mut("responses")) {
        // A response names its request by the index of that step.
        let since_request = &steps[response["to"].as_u64().unwrap_or_default() as usize..];
        if since_request[0]["op"] == "describe_offsets" {
            fail_unread_partitions(response, since_request);
        } else if since_request[0]["op"] == "alter_offsets"
            && let Some(error) = initialization_error
        {
            fail_altered_partitions(response, step, error);
        }
    }
    expect
}

/// If `step` completes an initialization, the error of the first partition that fails.
fn initialization_error(step: &Value, steps: &[Value]) -> Option<i64> {
    let mut calls = steps.iter().flat_map(|it| list(&expected(it)["calls"]));
    let call = calls.find(|it| it["call"] == step["call"] && it["type"] == "initialize")?;
    call["partitions"].as_object()?.iter().find_map(|(topic_id, partitions)| {
        list(partitions).iter().find_map(|it| error_of(step, topic_id, &it[0]))
    })
}

/// Gives each described partition the error of its summary. The first of `steps` is the request.
fn fail_unread_partitions(response: &mut Value, steps: &[Value]) {
    let Some(call) = list(&expected(&steps[0])["calls"]).iter().find(|it| it["type"] == "summary")
    else {
        return;
    };
    let Some(result) = steps.iter().find(|it| it["call"] == call["call"]) else { return };
    for (topic_id, partition) in partitions(response) {
        if let Some(error) = error_of(result, &topic_id, &partition[0]) {
            pins::report_deviation("failed_summary_hidden");
            partition[1] = error.into();
        }
    }
}

/// Gives `error` to each altered partition, if `result` has failed another one of this response.
fn fail_altered_partitions(response: &mut Value, result: &Value, error: i64) {
    let has_failed = partitions(response).any(|(topic_id, partition)| {
        error_of(result, &topic_id, &partition[0]).is_some_and(|error| partition[1] == error)
    });
    for (_, partition) in partitions(response).filter(|(_, it)| has_failed && it[1] == 0) {
        pins::report_deviation("alter_succeeds_in_part");
        partition[1] = error.into();
    }
}

/// The error that a `result` step has for a partition.
fn error_of(result: &Value, topic_id: &str, partition: &Value) -> Option<i64> {
    result["errors"][topic_id][partition.to_string()].as_i64().filter(|&code| code != 0)
}

/// The partitions of a response with their topic ids. Each begins with its index and its error.
fn partitions(response: &mut Value) -> impl Iterator<Item = (String, &mut Value)> {
    let topics = response.get_mut("topics").and_then(Value::as_object_mut);
    topics.into_iter().flatten().flat_map(|(_, topic)| {
        let id = topic["id"].as_str().unwrap_or_default().to_owned();
        list_mut(topic.get_mut("partitions")).map(move |partition| (id.clone(), partition))
    })
}

fn list_mut(value: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    value.and_then(Value::as_array_mut).into_iter().flatten()
}
