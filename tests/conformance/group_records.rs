//! Checks that every record that Kafka wrote in the group vectors decodes and re-encodes to the
//! same bytes.

use crate::fields::check_eq;
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::group_record::{GroupRecord, GroupRecordError};
use serde_json::Value;

/// Checks all records in a part of a scenario. `is_expected` is true inside expected outputs, which
/// hold the records that Kafka wrote.
pub(crate) fn check(part: &Value, is_expected: bool) -> Result<(), String> {
    match part {
        Value::Object(fields) => {
            if let (Some(Value::String(key)), Some(value)) =
                (fields.get("key"), fields.get("value"))
            {
                return check_record(key, value, is_expected);
            }
            let check = |(name, value): (&String, &Value)| {
                check(value, is_expected || name.starts_with("expect"))
            };
            fields.iter().try_for_each(check)
        }
        Value::Array(items) => match items.as_slice() {
            [Value::Number(_), Value::String(key), value @ (Value::String(_) | Value::Null)]
                if key.len() >= 8 && is_expected =>
            {
                check_record(key, value, is_expected)
            }
            items => items.iter().try_for_each(|item| check(item, is_expected)),
        },
        _ => Ok(()),
    }
}

fn check_record(key: &str, value: &Value, is_expected: bool) -> Result<(), String> {
    let key_bytes = from_hex(key)?;
    let value_bytes = value.as_str().map(from_hex).transpose()?;
    let record = match GroupRecord::decode(&key_bytes, value_bytes.as_deref()) {
        Ok(record) => record,
        // Skip records of unsupported group types, and inputs that are malformed on purpose.
        Err(GroupRecordError::KeyType { .. }) => return Ok(()),
        Err(_) if !is_expected => return Ok(()),
        Err(error) => return Err(format!("{key} {value}: {error}")),
    };
    let version = value_bytes.as_deref().and_then(|bytes| bytes.first_chunk());
    let version = version.map_or(0, |version| i16::from_be_bytes(*version));
    let mut written = Vec::new();
    record.encode_key(&mut written).map_err(|error| error.to_string())?;
    check_eq("key", &key, &hex(&written).as_str())?;
    written.clear();
    let has_value = match record {
        GroupRecord::OffsetCommit { value: Some(value), .. } => {
            value.encode(version, &mut written).map(|()| true)
        }
        GroupRecord::GroupMetadata { value: Some(value), .. } => {
            value.encode(version, &mut written).map(|()| true)
        }
        _ => record.encode_value(&mut written),
    };
    // Records from other writers may have trailing bytes that Kafka ignores.
    if has_value.map_err(|error| error.to_string())? && is_expected {
        check_eq("value", &value.as_str(), &Some(hex(&written).as_str()))?;
    }
    Ok(())
}
