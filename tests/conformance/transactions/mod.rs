//! The transaction coordinator: Kafka's `TransactionCoordinator` and the classes that it uses.
//!
//! - [`coordinator`]: replays a scenario step by step on the coordinators of one broker.
//! - [`requests`]: requests of clients and brokers.
//! - [`markers`]: sends transaction markers to partition leaders.
//! - [`deviations`]: where the crate differs from the vectors on purpose.
//! - [`listing`]: `DescribeTransactions` and `ListTransactions`.

mod coordinator;
mod deviations;
mod listing;
mod markers;
mod requests;

use crate::fields::{Fields, check_eq, integer};
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records;
use crate::value::error_code;
use coordinator::Replay;
use kafka_coordination::producer::{ProducerIdBlock, ProducerIds};
use kafka_coordination::{Monotonic, TopicPartition, partition_of};
use serde_json::Value;

/// Vectors of the coordinator, its records, the mapping from transactional ids to partitions, and
/// producer id blocks.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "transactions", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    match scenario.string("kind")? {
        "scenario" => Replay::run(scenario),
        "partition" => {
            let id = scenario.string("transactional_id")?;
            scenario.value("hash")?;
            for (partitions, expected) in scenario.object("partitions")?.entries() {
                let partitions = partitions.parse().map_err(|error| format!("{error}"))?;
                check_eq("partition", &integer(expected)?, &partition_of(id, partitions))?;
            }
            Ok(Outcome::MatchesKafka)
        }
        "producer_ids" => producer_ids(scenario),
        "record" | "read_only" => transaction_records::replay(scenario),
        kind => Err(format!("unknown kind {kind}")),
    }
}

fn producer_ids(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let mut ids = ProducerIds::new();
    for (number, step) in scenario.list("steps")?.iter().enumerate() {
        let step = Fields::of(step)?;
        let now = Monotonic::from_millis(step.integer("now_ms")?);
        let mut run = || -> Result<(), String> {
            match step.string("op")? {
                "take" => {
                    let expected = match step.find("id") {
                        Some(id) => Ok(integer(id)?),
                        None => Err(error_code(step.string("error")?)?),
                    };
                    check_eq("id", &expected, &ids.take(now))?;
                }
                "block" => {
                    let error = error_code(step.string("error")?)?;
                    let (start, length) = (step.integer("start")?, step.integer("length")?);
                    match ProducerIdBlock::new(start, length) {
                        Ok(block) if error.is_none() => ids.granted(block, now),
                        _ => ids.refused(now),
                    }
                }
                "no_answer" => match step.find("timed_out").and_then(Value::as_bool) {
                    Some(true) => ids.timed_out(),
                    _ => ids.refused(now),
                },
                op => return Err(format!("unknown operation {op}")),
            }
            let requests = u32::from(ids.poll_request());
            check_eq("requests", &step.integer("requests")?, &requests)?;
            step.check_all_read()
        };
        run().map_err(|error| format!("step {}: {error}", number + 1))?;
    }
    Ok(Outcome::MatchesKafka)
}

/// Parses a partition in the format of the vectors: `topic-index`.
fn topic_partition(value: &Value) -> Result<TopicPartition, String> {
    let parts = value.as_str().and_then(|string| string.rsplit_once('-'));
    let (topic, number) = parts.ok_or_else(|| format!("not a partition: {value}"))?;
    let number = number.parse().map_err(|error| format!("{value}: {error}"))?;
    Ok(TopicPartition::new(topic, number))
}
