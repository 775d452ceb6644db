//! Rolling, the two indexes, and lookups.

use crate::fields::{Fields, check_eq};
use crate::log_values::{expected, integers, log_config, rows};
use crate::runner::{Outcome, VectorSuite};
use crate::stored_log::{OwnedRecord, StoredLog, at, encode_batch, encode_records};
use crate::transaction_records::hex;
use kafka_coordination::log::{BatchSummary, find_max_timestamp, find_offset, find_timestamp};
use kafka_coordination::producer::BatchHeader;
use serde_json::{Value, json};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "log_index", excluded_files: &[], replay };

/// The timestamp of `ListOffsets` that asks for the largest.
const MAX_TIMESTAMP: i64 = -3;

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let config = scenario.object("config")?;
    let (mut log, mut start) = (StoredLog::new(0, log_config(&config)?, at(1_000_000)), 0);
    config.check_all_read()?;
    for (number, step) in scenario.list("steps")?.iter().enumerate() {
        let replayed = Fields::of(step).and_then(|step| {
            if let Some(actual) = run(&step, &mut log, &mut start)? {
                check_eq("result", expected(&step, &["X-2", "X-3"])?, &actual)?;
            }
            step.check_all_read()
        });
        replayed.map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
    }
    Ok(Outcome::MatchesKafka)
}

fn run(step: &Fields<'_>, log: &mut StoredLog, start: &mut i64) -> Result<Option<Value>, String> {
    let now = || step.integer("now").map(at);
    Ok(Some(match step.string("op")? {
        "append" => {
            log.append(&batch(step)?, now()?);
            json!(log.active().base_offset)
        }
        "start" => {
            *start = step.integer::<i64>("offset")?.max(*start);
            return Ok(None);
        }
        "truncate" => {
            log.truncate(step.integer("offset")?, now()?);
            return Ok(None);
        }
        op @ ("restart" | "recover") => {
            if op == "recover" {
                log.rebuild_indexes();
            }
            log.close();
            log.reopen(now()?).map_err(|error| error.to_string())?;
            let files = log.files.0.iter().map(|it| {
                json!([it.base_offset, it.log.len(), hex(&it.offset_index), hex(&it.time_index)])
            });
            files.collect()
        }
        "read" => {
            let found = find_offset(&log.segments, step.integer("offset")?, &mut &log.files);
            let found = found.map_err(|error| error.to_string())?;
            json!(found.map(|it| (log.segments[it.segment].base_offset, it.position)))
        }
        "search" => {
            let (segments, reader) = (&log.segments, &mut &log.files);
            let found = match step.integer("timestamp")? {
                MAX_TIMESTAMP => find_max_timestamp(segments, *start, reader, None),
                timestamp => find_timestamp(segments, *start, at(timestamp), reader, None),
            };
            let found = found.map_err(|error| error.to_string())?;
            json!(found.map(|it| (it.offset, it.timestamp.as_millis())))
        }
        op => return Err(format!("unknown op {op}")),
    }))
}

/// Encodes the batch of a step. The key and the value of its last record pad it to its size.
fn batch(step: &Fields<'_>) -> Result<Vec<u8>, String> {
    let [base_offset, last_offset, size, max_timestamp] = integers(step.value("batch")?)?;
    let record =
        |[offset, timestamp]: [i64; 2]| OwnedRecord { offset, timestamp, ..OwnedRecord::default() };
    let records: Vec<_> = rows(step, "records")?.into_iter().map(record).collect();
    let header = BatchHeader {
        base_offset,
        last_offset_delta: (last_offset - base_offset) as i32,
        max_timestamp: at(max_timestamp),
        count: records.len() as i32,
        ..BatchHeader::new(at(records.first().map_or(-1, |it| it.timestamp)))
    };
    let size = size as usize - BatchSummary::HEADER_BYTES;
    let padding = size.saturating_sub(encode_records(&header, &records).len());
    // Longer fields have longer lengths, so not every size can be reached with one field.
    for shorter in 0..=padding.min(8) {
        for (index, key_bytes) in [(0, 0), (0, 1), (1, 1)] {
            let mut padded = records.clone();
            if let Some(record) = padded.iter_mut().nth_back(index) {
                record.key = Some(vec![0; key_bytes]);
            }
            if let Some(record) = padded.last_mut() {
                record.value = Some(vec![0; padding - shorter]);
            }
            let bytes = encode_records(&header, &padded);
            if bytes.len() == size {
                return Ok(encode_batch(&header, &bytes));
            }
        }
    }
    Err(format!("the records cannot have {size} bytes"))
}
