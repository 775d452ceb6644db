//! Producer batches and completed transactions, in the JSON format of the vectors.

use crate::fields::{Fields, check_eq, integer};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    CompletedTransaction, Content, EndMarker, MarkerKind, Position, ProducerBatch,
};
use serde_json::Value;

/// The batches of a step.
pub(crate) struct Batches(pub(crate) Vec<ProducerBatch>);

impl Batches {
    /// Reads the batches of an `append` or `replay` step, or the control batch of a `marker` step.
    pub(crate) fn of(op: &str, step: &Fields<'_>) -> Result<Self, String> {
        if op == "marker" {
            let offset = step.integer("offset")?;
            return Ok(Self(vec![ProducerBatch {
                producer_id: step.integer("producer_id")?,
                producer_epoch: step.integer("producer_epoch")?,
                base_offset: offset,
                last_offset: offset,
                content: Content::Marker(marker(step)?.ok_or("a marker without type")?),
                position: None,
            }]));
        }
        let segment_base_offset = step.find("segment_base_offset").map(integer).transpose()?;
        let batches = step.list("batches")?.iter().map(|value| {
            let fields = Fields::of(value)?;
            let batch = batch(&fields, segment_base_offset)?;
            fields.check_all_read()?;
            Ok(batch)
        });
        batches.collect::<Result<_, String>>().map(Self)
    }
}

fn batch(fields: &Fields<'_>, segment_base_offset: Option<i64>) -> Result<ProducerBatch, String> {
    let base_offset = fields.integer("base_offset")?;
    fields.find("records");
    let byte_position = fields.find("position").map(integer).transpose()?;
    let position = segment_base_offset.zip(byte_position);
    let position =
        position.map(|(segment_base_offset, byte)| Position { segment_base_offset, byte });
    let content = match fields.find("control") {
        Some(control) => {
            let control = Fields::of(control)?;
            let content = match marker(&control)? {
                Some(marker) => Content::Marker(marker),
                None => Content::EmptiedMarker { max_timestamp: timestamp(&control, "timestamp")? },
            };
            control.check_all_read()?;
            content
        }
        None => Content::Data {
            base_sequence: fields.integer("base_sequence")?,
            max_timestamp: timestamp(fields, "max_timestamp")?,
            is_transactional: { fields.find("is_transactional") }
                .is_some_and(|it| it.as_bool() == Some(true)),
        },
    };
    Ok(ProducerBatch {
        producer_id: fields.integer("producer_id")?,
        producer_epoch: fields.integer("producer_epoch")?,
        base_offset,
        last_offset: fields.find("last_offset").map_or(Ok(base_offset), integer)?,
        content,
        position,
    })
}

/// Reads a transaction marker. Returns `None` if its record was removed from the batch.
fn marker(fields: &Fields<'_>) -> Result<Option<EndMarker>, String> {
    let kind = match fields.value("type")?.as_str() {
        Some("COMMIT") => MarkerKind::Commit,
        Some("ABORT") => MarkerKind::Abort,
        Some(kind) => return Err(format!("unknown marker type {kind}")),
        None => return Ok(None),
    };
    let coordinator_epoch = fields.integer("coordinator_epoch")?;
    Ok(Some(EndMarker { kind, coordinator_epoch, timestamp: timestamp(fields, "timestamp")? }))
}

fn timestamp(fields: &Fields<'_>, key: &str) -> Result<Timestamp, String> {
    fields.integer(key).map(Timestamp::from_millis)
}

/// Compares the transactions that an append completed, and the last stable offset of each, with
/// `expect`. Returns whether one of these offsets differs from the one that Kafka stores.
pub(crate) fn check_completed_transactions(
    expect: &Fields<'_>,
    actual: &[(CompletedTransaction, i64)],
    op: &str,
) -> Result<bool, String> {
    let expected: &[Value] = match expect.find("completed") {
        // Kafka's classes do not return what a replay completes, so a vector may lack it.
        None if op == "replay" => return Ok(false),
        None => &[],
        Some(Value::Array(list)) => list,
        Some(one) => std::slice::from_ref(one),
    };
    check_eq("number of completed transactions", &expected.len(), &actual.len())?;
    let mut deviated = false;
    for (expected, &(completed, last_stable_offset)) in expected.iter().zip(actual) {
        let expected = Fields::of(expected)?;
        let transaction = CompletedTransaction {
            producer_id: expected.integer("producer_id")?,
            first_offset: expected.integer("first_offset")?,
            last_offset: expected.integer("last_offset")?,
            is_aborted: expected.boolean("is_aborted")?,
        };
        check_eq("completed transaction", &transaction, &completed)?;
        let kafka_value = expected.find("last_stable_offset");
        let corrected = expected.find("last_stable_offset_one_by_one");
        deviated |= corrected.is_some();
        if let Some(offset) = corrected.or(kafka_value).filter(|_| op != "replay") {
            check_eq("last stable offset", &integer(offset)?, &last_stable_offset)?;
        }
        expected.check_all_read()?;
    }
    Ok(deviated)
}
