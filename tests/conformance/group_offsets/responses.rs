//! Compares a response with the one that the scenario expects.

use super::Replay;
use crate::fields::check_eq;
use kafka_coordination::group::offsets::{
    FetchedOffset, FetchedOffsets, OffsetsAnswer, OffsetsError, RefusedPartitions,
};
use kafka_coordination::{ErrorCode, RequestId};
use serde_json::{Value, json};

impl Replay<'_> {
    pub(super) fn check_response(
        &mut self,
        request: RequestId,
        response: OffsetsAnswer,
    ) -> Result<(), String> {
        let pending =
            self.pending_requests.remove(&request.0).ok_or("a response without a request")?;
        let error = match &response {
            OffsetsAnswer::Commit(Err(error))
            | OffsetsAnswer::Fetch(Err(error))
            | OffsetsAnswer::Delete(Err(error))
            | OffsetsAnswer::DeleteGroup(Err(error)) => Some(error.code()),
            OffsetsAnswer::EndTransaction(Err(code)) => Some(*code),
            _ => None,
        };
        if pending.expected == "an error" {
            return check_eq("whether the request has failed", &true, &error.is_some());
        }
        let mut actual = match response {
            OffsetsAnswer::DeleteGroup(result) => {
                let code = result.err().as_ref().map_or(ErrorCode::None, OffsetsError::code);
                let expected = &pending.expected["result"];
                return check_eq("result", expected, &json!([pending.topics, code.code()]));
            }
            _ if error.is_some() => json!({"error": error.map(ErrorCode::name)}),
            OffsetsAnswer::Commit(Ok(partition_errors))
            | OffsetsAnswer::Delete(Ok(partition_errors)) => {
                json!({"topics": codes(pending.topics, &partition_errors)})
            }
            OffsetsAnswer::Fetch(Ok(FetchedOffsets::Asked(offsets))) => {
                let mut offsets = offsets.iter();
                let topics = with_partitions(pending.topics, |partition| {
                    offsets.next().map_or(Value::Null, |offset| fetched(partition, offset))
                });
                json!({"topics": topics})
            }
            OffsetsAnswer::Fetch(Ok(FetchedOffsets::All(offsets))) => {
                let mut topics: Vec<Value> = Vec::new();
                for (topic, partition, offset) in &offsets {
                    let row = fetched(&json!(partition), offset);
                    match topics.last_mut().filter(|last| last["name"] == **topic) {
                        Some(last) => last["partitions"].as_array_mut().expect("a list").push(row),
                        None => topics.push(json!({"name": topic, "partitions": [row]})),
                    }
                }
                json!({"topics": topics})
            }
            _ => json!({}),
        };
        if pending.op == "end_txn" {
            return Ok(());
        }
        let mut expected = json!({});
        for name in ["error", "topics"] {
            if let Some(value) = pending.expected.get(name) {
                expected[name] = value.clone();
            }
        }
        // The response to a request for all partitions has no topic ids: the broker adds them
        // later.
        for topics in [&mut actual["topics"], &mut expected["topics"]] {
            for topic in topics.as_array_mut().into_iter().flatten() {
                topic.as_object_mut().expect("an object").remove("id");
            }
        }
        check_eq("response", &expected, &actual)
    }
}

/// Copies the topics of a request, and maps each partition index with `partition`.
fn with_partitions(topics: &Value, mut partition: impl FnMut(&Value) -> Value) -> Value {
    let mut topics = topics.clone();
    for topic in topics.as_array_mut().into_iter().flatten() {
        for row in topic["partitions"].as_array_mut().into_iter().flatten() {
            let index = if row.is_array() { row[0].clone() } else { row.clone() };
            *row = partition(&index);
        }
    }
    topics
}

fn codes(topics: &Value, partition_errors: &RefusedPartitions) -> Value {
    let mut indexes = 0..;
    with_partitions(topics, |partition| {
        let index = indexes.next().unwrap_or_default();
        json!([partition, partition_errors.code(index).code()])
    })
}

fn fetched(partition: &Value, offset: &FetchedOffset) -> Value {
    match offset {
        FetchedOffset::None => json!([partition, 0, -1, -1, ""]),
        FetchedOffset::Unstable => {
            json!([partition, ErrorCode::UnstableOffsetCommit.code(), -1, -1, ""])
        }
        FetchedOffset::Committed { offset, leader_epoch, metadata } => {
            json!([partition, 0, offset, leader_epoch.unwrap_or(-1), metadata])
        }
    }
}
