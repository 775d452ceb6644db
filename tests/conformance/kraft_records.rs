//! `kraft_records`: bytes of control records, control batches and snapshot files.

use crate::fields::{Fields, check_eq};
use crate::kraft_voter_set::{record_bytes, record_value};
use crate::pins;
use crate::quorum::{uuid, uuid_string, voters};
use crate::runner::{Outcome, VectorSuite};
use crate::value::{from_hex, integer_json};
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    BatchError, ControlBatch, ControlMessage, ControlRecordType, KRaftVersionRecord,
    LeaderChangeMessage, MetadataBatch, MetadataBatches, RecordError, SnapshotFooterRecord,
    SnapshotHeader, SnapshotHeaderRecord, SnapshotReader, VotersRecord, encode_snapshot_footer,
    encode_snapshot_header,
};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey};
use serde_json::{Value, json};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "kraft_records", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    match scenario.string("kind")? {
        "encode" => encode(scenario)?,
        "decode" => return decode(scenario),
        "key_encode" => {
            let control_type = control_type(scenario.string("type")?);
            let actual = control_type.map(|it| it.key().to_vec());
            check_eq("key", &expected_bytes(scenario)?, &actual)?;
        }
        "key_parse" => {
            let bytes = from_hex(scenario.string("bytes")?)?;
            check_result(
                scenario,
                ControlRecordType::id_of_key(&bytes).map(|id| {
                    let known = ControlRecordType::from_id(id);
                    json!({"type_id": id, "type": type_name(known)})
                }),
            )?;
        }
        "control_record" => {
            let (key, value) =
                (from_hex(scenario.string("key")?)?, from_hex(scenario.string("value")?)?);
            check_result(
                scenario,
                ControlMessage::decode(&key, &value).map(|it| message_json(&it)),
            )?;
        }
        "typed_record" => {
            let (key, value) =
                (from_hex(scenario.string("key")?)?, from_hex(scenario.string("value")?)?);
            let expected = control_type(scenario.string("expected")?);
            let read = ControlMessage::decode(&key, &value);
            let read = read.map_err(|error| error.to_string()).and_then(|it| {
                if Some(it.control_type()) == expected { Ok(it) } else { Err("type".into()) }
            });
            check_result(scenario, read.map(|it| message_json(&it)["fields"].take()))?;
        }
        "batch_encode" => {
            let mut bytes = Vec::new();
            let timestamp = Timestamp::from_millis(scenario.integer("timestamp")?);
            let (base_offset, epoch) =
                (scenario.integer("base_offset")?, scenario.integer("epoch")?);
            let mut batch = ControlBatch::new(base_offset, epoch, timestamp, &mut bytes);
            for record in scenario.list("records")? {
                let record = Fields::of(record)?;
                let name = record.string("type")?;
                let value = encode_json(message_name(name)?, 0, &record.object("fields")?)?;
                let value = value.ok_or("a value that cannot be written")?;
                let control_type = control_type(name).ok_or("no type")?;
                batch.push_value(control_type, &value).map_err(|error| error.to_string())?;
                record.check_all_read()?;
            }
            batch.finish().map_err(|error| error.to_string())?;
            check_eq("bytes", &expected_bytes(scenario)?, &Some(bytes))?;
        }
        "batch_decode" => {
            let bytes = from_hex(scenario.string("bytes")?)?;
            check_batches(scenario, MetadataBatches::new(&bytes))?;
        }
        "snapshot_encode" => snapshot_encode(scenario)?,
        "snapshot_decode" => {
            let bytes = from_hex(scenario.string("bytes")?)?;
            let id = scenario.object("snapshot_id")?;
            let (offset, epoch): (i64, i32) = (id.integer("offset")?, id.integer("epoch")?);
            match SnapshotReader::open(&bytes) {
                Ok(snapshot) => {
                    let timestamp = snapshot.last_contained_log_timestamp().as_millis();
                    let result = json!({
                        "last_contained_log_timestamp": timestamp,
                        "last_contained_log_offset": offset - 1,
                        "last_contained_log_epoch": epoch,
                    });
                    let expected = scenario.value("result")?;
                    if !expected.is_null() {
                        check_eq("result", expected, &result)?;
                    }
                    check_snapshot_batches(scenario, snapshot)?;
                }
                Err(error) => {
                    check_eq("result", &Value::Null, scenario.value("result")?)?;
                    check_eq("batches", &0, &scenario.list("batches")?.len())?;
                    if scenario.value("error")?.is_null() {
                        return Err(error.to_string());
                    }
                }
            }
        }
        kind => return Err(format!("unknown kind {kind}")),
    }
    Ok(Outcome::MatchesKafka)
}

/// Returns the expected bytes, or `None` if an error is expected.
fn expected_bytes(scenario: &Fields<'_>) -> Result<Option<Vec<u8>>, String> {
    if scenario.value("error")?.is_null() {
        return from_hex(scenario.string("bytes")?).map(Some);
    }
    scenario.find("bytes");
    Ok(None)
}

/// Compares a result with the expected one. Any error matches an expected error.
fn check_result<E: ToString>(
    scenario: &Fields<'_>,
    actual: Result<Value, E>,
) -> Result<(), String> {
    let (result, error) = (scenario.value("result")?, scenario.value("error")?);
    match actual {
        Ok(value) if error.is_null() => check_eq("result", result, &value),
        Err(_) if !error.is_null() => Ok(()),
        Ok(value) => Err(format!("{value} instead of {error}")),
        Err(actual) => Err(format!("{} instead of {result}", actual.to_string())),
    }
}

fn encode(scenario: &Fields<'_>) -> Result<(), String> {
    let (message, version) = (scenario.string("message")?, scenario.integer("api_version")?);
    let fields = scenario.object("fields")?;
    let voters = fields.find("voters").and_then(Value::as_array).into_iter().flatten();
    let endpoints = voters.filter_map(|voter| voter["endpoints"].as_array()).flatten();
    let mut ports = endpoints.filter_map(|endpoint| endpoint["port"].as_i64());
    if ports.any(|port| u16::try_from(port).is_err()) {
        // The crate's type cannot hold an invalid port, so there is nothing to encode.
        fields.find("version");
        check_eq("error", &true, &scenario.value("error")?.is_string())?;
        scenario.find("bytes");
        return Ok(());
    }
    check_eq("bytes", &expected_bytes(scenario)?, &encode_json(message, version, &fields)?)
}

fn decode(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let (message, version): (_, i16) =
        (scenario.string("message")?, scenario.integer("api_version")?);
    let bytes = from_hex(scenario.string("bytes")?)?;
    let rest = &mut bytes.as_slice();
    let (fields, unread) = (scenario.value("fields")?, scenario.value("unread_bytes")?);
    let (reencoded, error) = (scenario.value("reencoded")?, scenario.value("error")?);
    let decoded = decode_to_json(message, version, rest);
    if decoded == Err(RecordError::NotUtf8 { field: "host" }) {
        // The vectors allow rejecting a host name that is not UTF-8.
        pins::report_deviation("host is not UTF-8");
        return Ok(Outcome::MatchesKafka);
    }
    let Ok(value) = decoded else {
        check_eq("error", &true, &error.is_string())?;
        return Ok(Outcome::MatchesKafka);
    };
    check_eq("error", &Value::Null, error)?;
    check_eq("fields", fields, &value)?;
    check_eq("unread bytes", unread, &json!(rest.len()))?;
    let bytes_read = bytes.len() - rest.len();
    let actual = encode_json(message, version, &Fields::of(&value)?)?.ok_or("cannot be written")?;
    check_eq("re-encoding is longer than the input", &false, &(actual.len() > bytes_read))?;
    let remaining = &mut actual.as_slice();
    check_eq("round trip", &Ok(value), &decode_to_json(message, version, remaining))?;
    check_eq("unread bytes after the round trip", &0, &remaining.len())?;
    if let Some(reencoded) = reencoded.as_str() {
        let reencoded = from_hex(reencoded)?;
        // Kafka's re-encoding is minimal, except that it keeps unknown tagged fields, which the
        // crate drops. So a shorter encoding of the same value means that the input has such
        // fields.
        if actual.len() >= reencoded.len() || actual.len() == bytes_read {
            check_eq("reencoded", &reencoded, &actual)?;
        }
    }
    Ok(Outcome::MatchesKafka)
}

/// Encodes a message. Returns `None` if it cannot be encoded.
fn encode_json(
    message: &str,
    api_version: i16,
    fields: &Fields<'_>,
) -> Result<Option<Vec<u8>>, String> {
    let mut bytes = Vec::new();
    if message == "VotersRecord" {
        return Ok(record_bytes(fields).ok());
    }
    let version = fields.integer("version")?;
    match message {
        "LeaderChangeMessage" => {
            let keys = |field| {
                let key = |value| {
                    let voter = Fields::of(value)?;
                    let directory_id = uuid(voter.value("voter_directory_id")?)?;
                    let key = ReplicaKey::from_wire(voter.integer("voter_id")?, directory_id);
                    voter.check_all_read()?;
                    Ok::<_, String>(key)
                };
                fields.list(field)?.iter().map(key).collect::<Result<Vec<_>, _>>()
            };
            let (voters, granting_voters) = (keys("voters")?, keys("granting_voters")?);
            let leader_id = fields.integer("leader_id")?;
            let message = LeaderChangeMessage { version, leader_id, voters, granting_voters };
            if message.encode(api_version, &mut bytes).is_err() {
                check_eq("bytes", &0, &bytes.len())?;
                return Ok(None);
            }
        }
        "KRaftVersionRecord" => {
            let kraft_version = fields.integer("kraft_version")?;
            KRaftVersionRecord { version, kraft_version }.encode(&mut bytes);
        }
        "SnapshotHeaderRecord" => {
            let timestamp = fields.integer("last_contained_log_timestamp")?;
            let last_contained_log_timestamp = Timestamp::from_millis(timestamp);
            SnapshotHeaderRecord { version, last_contained_log_timestamp }.encode(&mut bytes);
        }
        "SnapshotFooterRecord" => SnapshotFooterRecord { version }.encode(&mut bytes),
        other => return Err(format!("unknown message {other}")),
    }
    fields.check_all_read()?;
    Ok(Some(bytes))
}

fn decode_to_json(message: &str, version: i16, bytes: &mut &[u8]) -> Result<Value, RecordError> {
    Ok(match message {
        "VotersRecord" => record_value(&VotersRecord::decode(bytes)?),
        "LeaderChangeMessage" => leader_change(&LeaderChangeMessage::decode(version, bytes)?),
        "KRaftVersionRecord" => kraft_version(KRaftVersionRecord::decode(bytes)?),
        "SnapshotHeaderRecord" => snapshot_header(SnapshotHeaderRecord::decode(bytes)?),
        _ => json!({"version": SnapshotFooterRecord::decode(bytes)?.version}),
    })
}

fn message_json(message: &ControlMessage<'_>) -> Value {
    let fields = match message {
        ControlMessage::LeaderChange(message) => leader_change(message),
        ControlMessage::SnapshotHeader(record) => snapshot_header(*record),
        ControlMessage::SnapshotFooter(record) => json!({"version": record.version}),
        ControlMessage::KRaftVersion(record) => kraft_version(*record),
        ControlMessage::Voters(record, _) => record_value(record),
        _ => Value::Null,
    };
    json!({"type": type_name(Some(message.control_type())), "fields": fields})
}

fn leader_change(message: &LeaderChangeMessage) -> Value {
    let keys = |keys: &[ReplicaKey]| {
        let key = |key: &ReplicaKey| json!({"voter_id": key.id, "voter_directory_id": uuid_string(key.directory_bits())});
        keys.iter().map(key).collect::<Value>()
    };
    json!({
        "version": message.version,
        "leader_id": message.leader_id,
        "voters": keys(&message.voters),
        "granting_voters": keys(&message.granting_voters),
    })
}

fn kraft_version(record: KRaftVersionRecord) -> Value {
    json!({"version": record.version, "kraft_version": record.kraft_version})
}

fn snapshot_header(record: SnapshotHeaderRecord) -> Value {
    let timestamp = integer_json(record.last_contained_log_timestamp.as_millis());
    json!({"version": record.version, "last_contained_log_timestamp": timestamp})
}

/// Like [`check_batches`], but a snapshot that Kafka reads to its end must also end with its footer.
fn check_snapshot_batches(
    scenario: &Fields<'_>,
    snapshot: SnapshotReader<'_>,
) -> Result<(), String> {
    let expected = scenario.list("batches")?;
    let last = expected.last().and_then(|batch| batch["control_records"].as_array()?.last());
    let mut batches: Vec<_> = snapshot.collect();
    let read_size: usize = batches.iter().flatten().map(|batch| batch.bytes.len()).sum();
    let ends_with_footer = last.is_some_and(|record| record["type"] == "SNAPSHOT_FOOTER")
        && read_size == from_hex(scenario.string("bytes")?)?.len();
    if scenario.value("error")?.is_null() && !ends_with_footer {
        pins::report_deviation("snapshot without its footer");
        check_eq("last item", &Some(BatchError::NoFooter), &batches.pop().and_then(Result::err))?;
    }
    check_batches(scenario, batches.into_iter())
}

fn check_batches<'a, E: ToString>(
    scenario: &Fields<'_>,
    batches: impl Iterator<Item = Result<MetadataBatch<'a>, E>>,
) -> Result<(), String> {
    let (expected, error) = (scenario.list("batches")?, scenario.value("error")?);
    let mut read = Vec::new();
    let mut failed = None;
    for batch in batches {
        match batch {
            Ok(batch) => read.push(batch_json(&batch)),
            Err(error) => failed = Some(error.to_string()),
        }
    }
    check_eq("batches", &expected, &read.as_slice())?;
    check_eq("error", &error.is_string(), &failed.is_some())
        .map_err(|difference| format!("{difference}: {error} {failed:?}"))
}

fn batch_json(batch: &MetadataBatch<'_>) -> Value {
    let records = batch.control_records.iter().flatten().map(message_json);
    json!({
        "base_offset": integer_json(batch.base_offset),
        "last_offset": integer_json(batch.last_offset),
        "epoch": batch.epoch,
        "append_timestamp": integer_json(batch.append_timestamp.as_millis()),
        "size_in_bytes": batch.bytes.len(),
        "control_records": records.collect::<Value>(),
    })
}

fn snapshot_encode(scenario: &Fields<'_>) -> Result<(), String> {
    let id = scenario.object("snapshot_id")?;
    id.integer::<i64>("offset")?;
    let epoch = id.integer("epoch")?;
    let now: i64 = scenario.integer("now")?;
    let timestamp = scenario.integer("last_contained_log_timestamp")?;
    let level = KRaftVersion::from_level(scenario.integer("kraft_version")?);
    let voter_set = scenario.value("voters")?.as_array();
    let header = SnapshotHeader {
        last_contained_log_timestamp: Timestamp::from_millis(timestamp),
        kraft_version: level.map_err(|error| error.to_string())?,
        voters: voter_set.map(|list| voters(list)).transpose()?,
    };
    let data = scenario.value("data_batches")?.as_array().into_iter().flatten();
    let strings: Vec<&str> =
        data.filter_map(Value::as_array).flatten().filter_map(Value::as_str).collect();
    let expected = expected_bytes(scenario)?;

    let mut bytes = Vec::new();
    let time = Timestamp::from_millis(now);
    let Ok(mut offset) = encode_snapshot_header(&header, epoch, time, &mut bytes) else {
        return check_eq("bytes", &expected, &None);
    };
    if !strings.is_empty() {
        bytes.extend(data_batch(offset, epoch, now, &strings));
        offset += i64::try_from(strings.len()).expect("a small number");
    }
    encode_snapshot_footer(offset, epoch, time, &mut bytes).map_err(|error| error.to_string())?;
    check_eq("bytes", &expected, &Some(bytes))
}

/// Encodes a batch of records without keys, like the data batches between a snapshot's header and
/// footer.
fn data_batch(base_offset: i64, epoch: i32, now: i64, strings: &[&str]) -> Vec<u8> {
    let to_u8 = |number: usize| u8::try_from(number).expect("a small number");
    let zigzag = |number: usize| to_u8(number * 2);
    let mut crc_covered = vec![0, 0];
    let count = i32::try_from(strings.len()).expect("a small number");
    crc_covered.extend((count - 1).to_be_bytes());
    crc_covered.extend(now.to_be_bytes());
    crc_covered.extend(now.to_be_bytes());
    crc_covered.extend([0xff; 14]);
    crc_covered.extend(count.to_be_bytes());
    for (delta, string) in strings.iter().enumerate() {
        let mut record = vec![0, 0, zigzag(delta), 1, zigzag(string.len())];
        record.extend(string.as_bytes());
        record.push(0);
        crc_covered.push(zigzag(record.len()));
        crc_covered.extend(record);
    }
    let mut bytes = base_offset.to_be_bytes().to_vec();
    bytes.extend(i32::try_from(crc_covered.len() + 9).expect("a small number").to_be_bytes());
    bytes.extend(epoch.to_be_bytes());
    bytes.push(2);
    bytes.extend(crc32c::crc32c(&crc_covered).to_be_bytes());
    bytes.extend(crc_covered);
    bytes
}

fn type_name(control_type: Option<ControlRecordType>) -> &'static str {
    match control_type {
        Some(ControlRecordType::Abort) => "ABORT",
        Some(ControlRecordType::Commit) => "COMMIT",
        Some(ControlRecordType::LeaderChange) => "LEADER_CHANGE",
        Some(ControlRecordType::SnapshotHeader) => "SNAPSHOT_HEADER",
        Some(ControlRecordType::SnapshotFooter) => "SNAPSHOT_FOOTER",
        Some(ControlRecordType::KRaftVersion) => "KRAFT_VERSION",
        Some(ControlRecordType::KRaftVoters) => "KRAFT_VOTERS",
        _ => "UNKNOWN",
    }
}

fn control_type(name: &str) -> Option<ControlRecordType> {
    (0..7).filter_map(ControlRecordType::from_id).find(|&it| type_name(Some(it)) == name)
}

fn message_name(type_name: &str) -> Result<&'static str, String> {
    Ok(match type_name {
        "LEADER_CHANGE" => "LeaderChangeMessage",
        "SNAPSHOT_HEADER" => "SnapshotHeaderRecord",
        "SNAPSHOT_FOOTER" => "SnapshotFooterRecord",
        "KRAFT_VERSION" => "KRaftVersionRecord",
        "KRAFT_VOTERS" => "VotersRecord",
        other => return Err(format!("no message of {other}")),
    })
}
