//! `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`, which classic groups embed.

use crate::fields::{Fields, check_eq};
use crate::runner::Outcome;
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::group::protocol::{
    Assignment, HIGHEST_VERSION, Subscription, TopicPartitions, subscribed_topics,
};
use kafka_coordination::group_record::{List, Text};
use serde_json::{Value, json};

/// Replays a vector of bytes and their decoded value, which is null if they are malformed.
pub(crate) fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let bytes = from_hex(scenario.string("bytes")?)?;
    let mut written = Vec::new();
    let (actual, encode_result, version) = match scenario.string("kind")? {
        "subscription" => match Subscription::decode(&bytes) {
            Err(_) => (Value::Null, Ok(()), 0),
            Ok(subscription) => {
                let topics = subscribed_topics(&bytes).map_err(|error| error.to_string())?;
                check_eq("topics alone", &subscription.topics, &topics)?;
                let value = json!({
                    "topics": strings(subscription.topics),
                    "user_data": subscription.user_data.map(hex),
                    "owned_partitions": partitions(&subscription.owned),
                    "generation_id": subscription.generation,
                    "rack_id": subscription.rack_id.map(|rack| rack.to_string()),
                });
                (value, subscription.encode(&mut written), subscription.version)
            }
        },
        "assignment" => match Assignment::decode(&bytes) {
            Err(_) => (Value::Null, Ok(()), 0),
            Ok(assignment) => {
                let value = json!({
                    "assigned_partitions": partitions(&assignment.partitions),
                    "user_data": assignment.user_data.map(hex),
                });
                (value, assignment.encode(&mut written), assignment.version)
            }
        },
        kind => return Err(format!("unknown kind {kind}")),
    };
    check_eq("read", scenario.value("expect")?, &actual)?;
    encode_result.map_err(|error| error.to_string())?;
    // Compare decoded values, not bytes: more than one length encodes null, and the input may have
    // trailing bytes.
    if !written.is_empty() && version <= HIGHEST_VERSION {
        let round_trips = match scenario.string("kind")? {
            "subscription" => Subscription::decode(&written) == Subscription::decode(&bytes),
            _ => Assignment::decode(&written) == Assignment::decode(&bytes),
        };
        check_eq("read again", &true, &(round_trips && written.len() <= bytes.len()))?;
    }
    Ok(Outcome::MatchesKafka)
}

fn strings(strings: List<'_, Text<'_>>) -> Vec<String> {
    strings.iter().map(|string| string.to_string()).collect()
}

fn partitions(topics: &List<'_, TopicPartitions<'_>>) -> Vec<Value> {
    let value = |topic: TopicPartitions<'_>| {
        let partitions: Vec<i32> = topic.partitions.iter().collect();
        json!({"topic": topic.topic.to_string(), "partitions": partitions})
    };
    topics.iter().map(value).collect()
}
