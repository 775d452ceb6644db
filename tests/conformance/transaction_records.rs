//! The records of `__transaction_state`, and transaction metadata in the JSON format of the
//! vectors.

use crate::fields::{Fields, check_eq, integer};
use crate::runner::Outcome;
use crate::value::from_hex;
use kafka_coordination::TransactionVersion;
use kafka_coordination::transaction::{
    EntryChange, PartitionChange, TransactionEntry, TransactionRecordError, TransactionState,
    decode_transaction_key, decode_transaction_value, encode_transaction_key,
    encode_transaction_value,
};
use serde_json::{Value, json};
use std::fmt::Write as _;

pub(crate) fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let key = from_hex(scenario.string("key")?)?;
    let value = scenario.value("value")?.as_str().map(from_hex).transpose()?;
    let read = decode_transaction_key(&key)
        .and_then(|id| Ok((id, value.as_deref().map(decode_transaction_value).transpose()?)));
    let expected = scenario.value("read")?;
    let actual = match &read {
        Ok((id, None)) => json!({"transactional_id": id, "tombstone": true}),
        Ok((id, Some(entry))) => {
            json!({"transactional_id": id, "state": entry_of(entry, None, false)})
        }
        Err(TransactionRecordError::Version { part: "key", version }) => {
            json!({"unknown_key_version": version})
        }
        Err(TransactionRecordError::Version { version, .. }) => {
            json!({"unknown_value_version": version})
        }
        Err(_) => json!({"error": true}),
    };
    let mut expected = expected.clone();
    if let Some(state) = expected.get_mut("state") {
        *state = with_defaults(state);
    }
    check_eq("read", &expected, &actual)?;

    if scenario.string("kind")? == "record" {
        let (id, entry) = read.map_err(|error| error.to_string())?;
        let mut written = Vec::new();
        encode_transaction_key(id, &mut written);
        check_eq("key", &hex(&key), &hex(&written))?;
        if let (Some(entry), Some(value)) = (entry, value) {
            // Value version 0 is written while `transaction.version` is below 1.
            let version = TransactionVersion::new(scenario.integer("value_version")?);
            let partitions = PartitionChange::Keep;
            let change = EntryChange { values: entry.values, partitions };
            let mut written = Vec::new();
            encode_transaction_value(&entry, &change, version, &mut written);
            check_eq("value", &hex(&value), &hex(&written))?;
        }
    }
    Ok(Outcome::MatchesKafka)
}

/// Converts a transaction's metadata to JSON, with all fields.
pub(crate) fn entry_of(
    entry: &TransactionEntry,
    pending: Option<TransactionState>,
    has_failed_fence: bool,
) -> Value {
    let values = &entry.values;
    let partitions: Vec<String> = entry.partitions.iter().map(ToString::to_string).collect();
    json!({
        "state": values.state.name(),
        "pending": pending.map(TransactionState::name),
        "producer_id": values.producer_id,
        "producer_epoch": values.producer_epoch,
        "last_producer_epoch": values.last_producer_epoch,
        "previous_producer_id": values.previous_producer_id,
        "next_producer_id": values.next_producer_id,
        "timeout_ms": values.timeout_ms,
        "partitions": partitions,
        "start_ms": values.started.as_millis(),
        "last_update_ms": values.updated.as_millis(),
        "client_version": values.client_version.level(),
        "failed_epoch_fence": has_failed_fence,
    })
}

/// Fills in the fields that the vectors omit, and converts numeric strings to numbers.
pub(crate) fn with_defaults(entry: &Value) -> Value {
    let mut full = json!({
        "pending": null, "last_producer_epoch": -1, "previous_producer_id": -1,
        "next_producer_id": -1, "partitions": [], "start_ms": -1, "failed_epoch_fence": false,
    });
    for (name, value) in entry.as_object().into_iter().flatten() {
        let is_number = name.ends_with("_id") || name.ends_with("_ms");
        let number = if is_number { integer::<i64>(value).ok() } else { None };
        full[name] = number.map_or_else(|| value.clone(), Value::from);
    }
    full
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut string, byte| {
        write!(string, "{byte:02x}").expect("a string can be written to");
        string
    })
}
