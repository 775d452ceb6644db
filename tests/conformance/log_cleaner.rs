//! Rounds of the log cleaner.

use crate::fields::{Fields, check_eq};
use crate::log_values::{expected, log_config, rows};
use crate::runner::{Outcome, VectorSuite};
use crate::stored_log::at;
use crate::transaction_records::hex;
use crate::value::{from_hex, optional_integer};
use kafka_coordination::log::{
    AbortedTransaction, CleanerError, CleaningPlan, LastRecord, LogConfig, LogOffsets, OffsetMap,
    Segment,
};
use kafka_coordination::producer::RecordBatch;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "log_cleaner", excluded_files: &[], replay };

/// The batches, by base offset.
type Batches = BTreeMap<i64, Vec<u8>>;

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let fields = scenario.object("config")?;
    let (config, map_keys) = (log_config(&fields)?, fields.integer("map_keys")?);
    fields.check_all_read()?;
    let mut batches = Batches::new();
    for (number, round) in scenario.list("rounds")?.iter().enumerate() {
        let replayed = Fields::of(round).and_then(|round| {
            let actual = run(&round, &config, map_keys, &mut batches)?;
            let (expected, actual) = (expected(&round, &["X-1", "X-4"])?, Fields::of(&actual)?);
            let expected = Fields::of(expected)?;
            for (key, actual) in actual.entries() {
                check_eq(key, expected.value(key)?, actual)?;
            }
            expected.check_all_read()?;
            round.check_all_read()
        });
        replayed.map_err(|error| format!("round {}: {error}", number + 1))?;
    }
    Ok(Outcome::MatchesKafka)
}

fn segment(row: [i64; 7]) -> Segment {
    let [base_offset, size_bytes, max_timestamp, modified, first_timestamp, offsets, times] = row;
    let mut segment = Segment::new(base_offset, at(modified));
    segment.size_bytes = size_bytes as u64;
    (segment.max_timestamp, segment.first_timestamp) = (at(max_timestamp), at(first_timestamp));
    (segment.offset_entries, segment.time_entries) = (offsets as u32, times as u32);
    segment
}

fn aborted_transaction(row: [i64; 4]) -> AbortedTransaction {
    let [producer_id, first_offset, last_offset, last_stable_offset] = row;
    AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset }
}

fn last_record([producer_id, epoch, offset]: [i64; 3]) -> LastRecord {
    let last_data_offset = (offset >= 0).then_some(offset);
    LastRecord { producer_id, producer_epoch: epoch as i16, last_data_offset }
}

fn run(
    round: &Fields<'_>,
    config: &LogConfig,
    map_keys: usize,
    batches: &mut Batches,
) -> Result<Value, String> {
    for batch in round.list("append")? {
        let bytes = from_hex(batch.as_str().ok_or("a batch is not a string")?)?;
        let batch = RecordBatch::read(&bytes).map_err(|error| error.to_string())?;
        batches.insert(batch.header().base_offset, bytes);
    }
    let segments: Vec<_> = rows(round, "segments")?.into_iter().map(segment).collect();
    batches.retain(|offset, _| *offset >= segments[0].base_offset);
    let aborted: Vec<_> = rows(round, "aborted")?.into_iter().map(aborted_transaction).collect();
    let producers = rows(round, "producers")?.into_iter().map(last_record);
    let offsets = LogOffsets {
        start: round.integer("log_start")?,
        last_stable: round.integer("last_stable_offset")?,
        high_watermark: round.integer("high_watermark")?,
        end: round.integer("log_end")?,
    };
    let (checkpoint, now) = (optional_integer(round.value("checkpoint")?)?, round.integer("now")?);
    let plan = CleaningPlan::new(&segments, offsets, checkpoint, config, at(now));
    // `segment.bytes` is far below Kafka's minimum here, and may be less than a batch.
    let plan = plan.ok_or("no plan")?.with_map_keys_max(map_keys).with_batch_bytes_max(u64::MAX);
    let mut result = json!({
        "first_dirty": plan.first_dirty_offset(),
        "first_uncleanable": plan.first_uncleanable_offset(),
        "clean_bytes": plan.clean_bytes(),
        "cleanable_bytes": plan.cleanable_bytes(),
        "due": plan.is_due(),
    });
    if plan.is_due() {
        let map = OffsetMap::new(plan, aborted.clone(), producers);
        clean(map, segments, aborted, batches, &mut result).map_err(|error| error.to_string())?;
    }
    Ok(result)
}

fn clean(
    mut map: OffsetMap,
    mut segments: Vec<Segment>,
    mut aborted: Vec<AbortedTransaction>,
    batches: &mut Batches,
    result: &mut Value,
) -> Result<(), CleanerError> {
    for (_, bytes) in batches.range(map.offsets()) {
        if map.add(&RecordBatch::read(bytes)?, None)?.is_break() {
            break;
        }
    }
    let mut cleaner = map.finish()?;
    let (mut removed, mut rewritten, old) = (Vec::new(), Vec::new(), batches.clone());
    while let Some(offsets) = cleaner.group() {
        let changes = removed.len() + rewritten.len();
        for (&offset, bytes) in old.range(offsets.clone()) {
            match cleaner.clean(&RecordBatch::read(bytes)?, None)? {
                Some(kept) if kept == bytes => {}
                Some(kept) => {
                    rewritten.push(hex(kept));
                    batches.insert(offset, kept.to_vec());
                }
                None => {
                    removed.push(offset);
                    batches.remove(&offset);
                }
            }
        }
        let (group, count) = (cleaner.finish_group()?, segments.len());
        segments.retain(|it| !offsets.contains(&it.base_offset));
        segments.push(Segment::new(group.offsets.start, group.modified));
        let is_changed = segments.len() < count || removed.len() + rewritten.len() > changes;
        assert_eq!(group.is_changed, is_changed, "{group:?}");
        aborted.retain(|it| !offsets.contains(&it.last_offset));
        aborted.extend(group.aborted);
    }
    segments.sort_by_key(|it| it.base_offset);
    aborted.sort_by_key(|it| it.last_offset);
    result["end_offset"] = json!(cleaner.end_offset());
    result["segments"] =
        segments.iter().map(|it| json!([it.base_offset, it.modified.as_millis()])).collect();
    (result["removed"], result["rewritten"]) = (json!(removed), json!(rewritten));
    let entry = |it: &AbortedTransaction| {
        json!([it.producer_id, it.first_offset, it.last_offset, it.last_stable_offset])
    };
    result["aborted"] = aborted.iter().map(entry).collect();
    Ok(())
}
