//! The records of committed offsets, field by field.

use crate::fields::{Fields, check_eq};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::from_hex;
use kafka_coordination::group_record::{
    GroupRecord, GroupRecordError, OffsetCommitKey, OffsetCommitValue, Text,
};
use kafka_coordination::{Timestamp, TopicId};
use serde_json::{Value, json};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_offset_records", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    if let Some(fields) = scenario.find("encode") {
        let cannot_write = scenario.find("error").is_some();
        match encode(fields)? {
            None => check_eq("whether it can be written", &true, &cannot_write)?,
            Some((key, value)) => {
                check_eq("key", &scenario.string("key_bytes")?, &hex(&key).as_str())?;
                let value = value.map_or(Value::Null, |value| json!(hex(&value)));
                check_eq("value", scenario.value("value_bytes")?, &value)?;
            }
        }
        if cannot_write {
            return Ok(Outcome::MatchesKafka);
        }
    }
    let key = from_hex(scenario.string("key_bytes")?)?;
    let value = scenario.value("value_bytes")?.as_str().map(from_hex).transpose()?;
    let record = GroupRecord::decode(&key, value.as_deref());
    let expected = scenario.value("decode")?;
    if has_short_topic_id(scenario.value("value_bytes")?, expected) {
        check_eq("read", &Err(GroupRecordError::Truncated), &record)?;
        pins::report_deviation("truncated topic id");
        return Ok(Outcome::MatchesKafka);
    }
    let actual = match &record {
        Ok(GroupRecord::OffsetCommit { key, value }) => {
            record_value("OFFSET_COMMIT", key, value.as_ref(), expected)
        }
        Ok(GroupRecord::LegacyOffsetCommit { key, value }) => {
            record_value("LEGACY_OFFSET_COMMIT", key, value.as_ref(), expected)
        }
        Ok(other) => return Err(format!("read as {other:?}")),
        Err(GroupRecordError::KeyType { .. }) => json!({"error": "UNKNOWN_TYPE"}),
        Err(_) => json!({"error": "CORRUPT"}),
    };
    check_eq("read", expected, &actual)?;
    if let Ok(record) = record {
        let mut reencoded = Vec::new();
        record.encode_key(&mut reencoded).map_err(|error| error.to_string())?;
        // Trailing bytes are ignored.
        check_eq("the key that was read", &hex(&reencoded), &hex(&key[..reencoded.len()]))?;
    }
    Ok(Outcome::MatchesKafka)
}

/// Whether Kafka has read the topic id beyond the size of its tagged field.
fn has_short_topic_id(value_bytes: &Value, expected: &Value) -> bool {
    let strings = value_bytes.as_str().zip(expected["value"]["topic_id"].as_str());
    let before = strings.and_then(|(bytes, id)| from_hex(bytes.strip_suffix(id)?).ok());
    // The bytes before the id: the tagged field count, the tag and the size.
    expected["value"]["version"] == 4
        && matches!(before.as_deref(), Some([.., 1, 0, 0..16]))
        && expected["value"]["topic_id"] != "0".repeat(32)
}

/// A key and a value.
type Record = (Vec<u8>, Option<Vec<u8>>);

/// Encodes a record from its fields. Returns `None` if it cannot be encoded.
fn encode(fields: &Value) -> Result<Option<Record>, String> {
    let fields = Fields::of(fields)?;
    let key = fields.object("key")?;
    let is_legacy = key.string("type")? == "LEGACY_OFFSET_COMMIT";
    let offset_key = OffsetCommitKey {
        group_id: key.string("group")?.into(),
        topic: key.string("topic")?.into(),
        partition: key.integer("partition")?,
    };
    let record = if is_legacy {
        GroupRecord::LegacyOffsetCommit { key: offset_key, value: None }
    } else {
        GroupRecord::OffsetCommit { key: offset_key, value: None }
    };
    let mut key_bytes = Vec::new();
    if record.encode_key(&mut key_bytes).is_err() {
        return Ok(None);
    }
    let value = fields.value("value")?;
    if value.is_null() {
        return Ok(Some((key_bytes, None)));
    }
    let value = Fields::of(value)?;
    let integer_or = |name, missing| value.find(name).and_then(Value::as_i64).unwrap_or(missing);
    let topic_id = value.find("topic_id").and_then(Value::as_str).unwrap_or("0");
    let offset = OffsetCommitValue {
        offset: value.integer("offset")?,
        leader_epoch: i32::try_from(integer_or("leader_epoch", -1))
            .ok()
            .filter(|&epoch| epoch != -1),
        metadata: value.string("metadata")?.into(),
        commit_time: Timestamp::from_millis(value.integer("commit_ms")?),
        expire_time: Some(integer_or("expire_ms", -1))
            .filter(|&ms| ms != -1)
            .map(Timestamp::from_millis),
        topic_id: TopicId::from_u128(
            u128::from_str_radix(topic_id, 16).map_err(|error| error.to_string())?,
        ),
    };
    let mut value_bytes = Vec::new();
    let version = i16::try_from(integer_or("version", 0)).map_err(|error| error.to_string())?;
    let written = offset.encode(version, &mut value_bytes);
    Ok(written.is_ok().then_some((key_bytes, Some(value_bytes))))
}

/// Converts a record to the JSON of the vectors. The version is copied from `expected`.
fn record_value(
    key_type: &str,
    key: &OffsetCommitKey<'_>,
    value: Option<&OffsetCommitValue<'_>>,
    expected: &Value,
) -> Value {
    let string = |string: Text<'_>| string.to_string();
    let value = value.map(|value| {
        let mut json_value = json!({
            "version": expected["value"]["version"],
            "offset": value.offset,
            "metadata": string(value.metadata),
            "commit_ms": value.commit_time.as_millis(),
        });
        if key_type == "OFFSET_COMMIT" {
            json_value["leader_epoch"] = json!(value.leader_epoch.unwrap_or(-1));
            json_value["expire_ms"] = json!(value.expire_time.map_or(-1, Timestamp::as_millis));
            json_value["topic_id"] = json!(format!("{:032x}", value.topic_id.as_u128()));
        }
        json_value
    });
    json!({
        "key": {
            "type": key_type, "group": string(key.group_id), "topic": string(key.topic),
            "partition": key.partition,
        },
        "value": value,
    })
}
