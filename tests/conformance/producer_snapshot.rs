//! Producer snapshot files: their bytes and their names.

use crate::fields::{Fields, check_eq};
use crate::pins;
use crate::producer_state::{parse_large_integers, producer_json};
use crate::runner::{Outcome, VectorSuite};
use crate::value::from_hex;
use kafka_coordination::producer::{
    ProducerConfig, ProducerEntry, ProducerStates, Snapshot, SnapshotEntry, encode_snapshot,
    snapshot_file_name, snapshot_offset,
};
use serde_json::Value;

/// Vectors of snapshot files.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "producer_snapshot", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    match scenario.string("kind")? {
        "write" => check_write(scenario)?,
        "read" => return check_read(scenario),
        "large" => large_snapshot(scenario)?,
        "file_name" => {
            let offset = scenario.integer("offset")?;
            let name = scenario.string("file")?;
            check_eq("name", &name, &snapshot_file_name(offset).as_str())?;
            check_eq("offset", &Some(offset), &snapshot_offset(name))?;
        }
        "parse_file_name" => return parse_file_name(scenario),
        kind => return Err(format!("unknown kind {kind}")),
    }
    Ok(Outcome::MatchesKafka)
}

fn check_write(scenario: &Fields<'_>) -> Result<(), String> {
    let entries = scenario.list("entries")?.iter().map(parse_entry);
    let entries: Vec<_> = entries.collect::<Result<_, String>>()?;
    let bytes = from_hex(scenario.string("hex")?)?;
    check_eq("bytes", &bytes, &encoded(&entries))?;
    let ascending = entries.is_sorted_by_key(|entry| entry.producer_id);
    check_eq("sorted", &scenario.boolean("sorted")?, &ascending)?;
    let decoded = decoded(&bytes)?;
    check_eq("entries", &entries, &decoded)?;
    check_eq(
        "producers",
        &sorted(scenario.list("producers")?),
        &sorted(&producers_json(&decoded)),
    )?;
    check_load_and_encode(entries)
}

/// Checks that loading these producers and writing a new snapshot sorts them by producer id.
fn check_load_and_encode(mut entries: Vec<SnapshotEntry>) -> Result<(), String> {
    let mut states = ProducerStates::new(ProducerConfig::default());
    let now = kafka_coordination::Timestamp::from_millis(i64::MIN);
    if states.load_snapshot(i64::MAX, entries.iter().copied(), now).is_err() {
        // No real log has such producers: for example, their transactions start at the same offset.
        return Ok(());
    }
    let mut bytes = Vec::new();
    states.encode_snapshot(&mut bytes);
    entries.sort_by_key(|entry| entry.producer_id);
    let encoded = encoded(&entries);
    check_eq("bytes after loading", &encoded, &bytes)
}

fn check_read(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let bytes = from_hex(scenario.string("hex")?)?;
    let may_reject = scenario.find("may_refuse").is_some_and(|it| it.as_bool() == Some(true));
    let expect = scenario.object("expect")?;
    expect.find("reason");
    match expect.string("error")? {
        "NONE" => {
            let expected: Vec<_> =
                expect.list("producers")?.iter().map(parse_large_integers).collect();
            expect.check_all_read()?;
            match Snapshot::parse(&bytes) {
                Err(error) if may_reject => {
                    pins::report_deviation("snapshot refused");
                    pins::record_output("error", format_args!("{error:?}"));
                }
                Err(error) => return Err(error.to_string()),
                Ok(snapshot) => {
                    let entries: Vec<_> = snapshot.iter().collect();
                    check_eq("producers", &expected, &producers_json(&entries))?;
                }
            }
        }
        "CORRUPT_SNAPSHOT" => {
            expect.check_all_read()?;
            if let Ok(snapshot) = Snapshot::parse(&bytes) {
                return Err(format!("loads {} producers of a corrupt file", snapshot.len()));
            }
        }
        error => return Err(format!("unknown error {error}")),
    }
    Ok(Outcome::MatchesKafka)
}

fn large_snapshot(scenario: &Fields<'_>) -> Result<(), String> {
    let count: i64 = scenario.integer("count")?;
    let first: i64 = scenario.integer("first_producer_id")?;
    let step: i64 = scenario.integer("producer_id_step")?;
    let entry = |k: i64| {
        let has_batch = k % 5 != 4;
        let offset = 100 * k + k % 3;
        let to_i32 = |number: i64| i32::try_from(number).expect("a small number");
        SnapshotEntry {
            producer_id: first + step * k,
            producer_epoch: i16::try_from(k % 32_768).expect("a small number"),
            last_sequence: if has_batch {
                to_i32((107_374 * k + 2_147_483_000) % (1 << 31))
            } else {
                -1
            },
            last_offset: if has_batch { offset } else { -1 },
            offset_delta: if has_batch { to_i32(k % 3) } else { 0 },
            timestamp: 1_600_000_000_000 + 1000 * k,
            coordinator_epoch: if k % 4 == 3 { to_i32(k % 11) } else { -1 },
            current_txn_first_offset: if has_batch && k % 10 == 2 { offset - k % 3 } else { -1 },
        }
    };
    let entries: Vec<_> = (0..count).map(entry).collect();
    let bytes = encoded(&entries);
    check_eq("length", &scenario.integer("length")?, &bytes.len())?;
    let checksum = u32::from_be_bytes(bytes[2..6].try_into().expect("four bytes"));
    check_eq("crc", &scenario.integer("crc")?, &i64::from(checksum))?;
    check_eq(
        "first bytes",
        &from_hex(scenario.string("first_100_bytes")?)?,
        &bytes[..100].to_vec(),
    )?;
    check_eq(
        "last bytes",
        &from_hex(scenario.string("last_46_bytes")?)?,
        &bytes[bytes.len() - 46..].to_vec(),
    )?;
    // The CRC and the length are compared instead of the SHA-256.
    scenario.find("sha256");
    check_eq("entries", &entries, &decoded(&bytes)?)?;
    check_load_and_encode(entries)
}

fn parse_file_name(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let offset = snapshot_offset(scenario.string("file")?);
    let may_reject = scenario.find("may_refuse").is_some_and(|it| it.as_bool() == Some(true));
    let expect = scenario.object("expect")?;
    let (is_snapshot, error) = (expect.boolean("is_snapshot")?, expect.string("error")?);
    let expected: Option<i64> =
        expect.find("offset").map_or(Ok(None), crate::value::optional_integer)?;
    expect.check_all_read()?;
    if may_reject && offset.is_none() {
        pins::report_deviation("file name refused");
        return Ok(Outcome::MatchesKafka);
    }
    check_eq("error", &error, &"NONE")?;
    check_eq("is a snapshot", &is_snapshot, &offset.is_some())?;
    check_eq("offset", &expected, &offset)?;
    Ok(Outcome::MatchesKafka)
}

fn encoded(entries: &[SnapshotEntry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_snapshot(entries.iter().copied(), &mut bytes);
    bytes
}

fn decoded(bytes: &[u8]) -> Result<Vec<SnapshotEntry>, String> {
    let snapshot = Snapshot::parse(bytes).map_err(|error| error.to_string())?;
    Ok(snapshot.iter().collect())
}

fn parse_entry(value: &Value) -> Result<SnapshotEntry, String> {
    let fields = Fields::of(value)?;
    let entry = SnapshotEntry {
        producer_id: fields.integer("producer_id")?,
        producer_epoch: fields.integer("producer_epoch")?,
        last_sequence: fields.integer("last_sequence")?,
        last_offset: fields.integer("last_offset")?,
        offset_delta: fields.integer("offset_delta")?,
        timestamp: fields.integer("timestamp")?,
        coordinator_epoch: fields.integer("coordinator_epoch")?,
        current_txn_first_offset: fields.integer("current_txn_first_offset")?,
    };
    fields.check_all_read()?;
    Ok(entry)
}

fn producers_json(entries: &[SnapshotEntry]) -> Vec<Value> {
    let with_id = |snapshot_entry: &SnapshotEntry| {
        let mut value = producer_json(&ProducerEntry::from(snapshot_entry));
        value["producer_id"] = snapshot_entry.producer_id.into();
        value
    };
    entries.iter().map(with_id).collect()
}

fn sorted(producers: &[Value]) -> Vec<Value> {
    let mut producers: Vec<_> = producers.iter().map(parse_large_integers).collect();
    producers.sort_by_key(|producer| producer["producer_id"].as_i64());
    producers
}
