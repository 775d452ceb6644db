//! Arbitrary bytes as the files of a segment, and as the batches of a round of the cleaner: nothing
//! panics, a lookup stays within its file, and a cleaned batch has only records of the original.
#![no_main]

#[path = "../support/input.rs"]
mod input;

use input::Input;
use kafka_coordination::Timestamp;
use kafka_coordination::log::{
    AbortedTransaction, BatchSummary, CleanerError, CleaningPlan, Decoder, LastRecord, LogConfig,
    LogOffsets, OffsetMap, Segment, SegmentFile, SegmentReader, StreamCodec, expired_segments,
    find_max_timestamp, find_offset, find_timestamp,
};
use kafka_coordination::producer::{Compression, Record, RecordBatch};
use libfuzzer_sys::fuzz_target;

/// Every compression type leaves the bytes as they are, so that the fuzzer reaches the records. The
/// field is the size of a decoder's chunks.
struct Identity(usize);

impl StreamCodec for Identity {
    fn decompress<'a>(&'a self, _: Compression, compressed: &'a [u8]) -> Decoder<'a> {
        let mut chunks = compressed.chunks(self.0);
        Box::new(move |out| Ok(chunks.next().map(|chunk| out.extend(chunk)).is_some()))
    }

    fn compress(
        &self,
        _: Compression,
        mut out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String> {
        while fill(&mut out) {}
        Ok(out)
    }

    fn record_bytes_max(&self) -> usize {
        1 << 20
    }
}

/// The `.log`, `.index` and `.timeindex` files of the only segment.
struct Files<'a>([&'a [u8]; 3]);

impl SegmentReader for Files<'_> {
    type Error = ();

    fn read(&mut self, _: i64, file: SegmentFile, position: u64, _: usize) -> Result<&[u8], ()> {
        self.0[file as usize].get(position as usize..).ok_or(())
    }
}

fn number(input: &mut Input<'_>) -> i64 {
    input.small_or_near_limit(i64::MAX)
}

fn timestamp(input: &mut Input<'_>) -> Timestamp {
    Timestamp::from_millis(number(input))
}

fn take<'a>(input: &mut Input<'a>) -> &'a [u8] {
    let len = usize::from(input.byte()).min(input.0.len());
    input.0.split_off(..len).unwrap()
}

/// A batch with a valid length, checksum and count, whose records are mostly well-formed.
fn batch(input: &mut Input<'_>, base_offset: i64) -> Vec<u8> {
    let (attributes, count) = (input.byte(), input.byte() % 4);
    let mut checked = vec![0, attributes];
    checked.extend(i32::from(count + input.byte() % 2).saturating_sub(1).to_be_bytes());
    // The base timestamp, the maximum timestamp and the producer id.
    for _ in 0..3 {
        checked.extend(number(input).to_be_bytes());
    }
    checked.extend([0, input.byte() % 2, 0, 0, 0, 0, 0, 0, 0, count]);
    for index in 0..count {
        let record = match input.byte() {
            255 => take(input).to_vec(),
            key if key % 4 == 0 => vec![0, input.byte(), 2 * index, 8, 0, 0, 0, key / 4 % 3, 1, 0],
            key => vec![0, input.byte(), 2 * index, 2, key % 8, input.byte() % 2, 0],
        };
        checked.push(2 * (record.len() % 64) as u8);
        checked.extend(record);
    }
    let (length, checksum) = (checked.len() as u32 + 9, crc32c::crc32c(&checked));
    let offset = base_offset.to_be_bytes();
    [&offset[..], &length.to_be_bytes(), &[0, 0, 0, 0, 2], &checksum.to_be_bytes(), &checked]
        .concat()
}

fuzz_target!(|bytes: &[u8]| {
    let input = &mut Input(bytes);
    let (now, codec) = (timestamp(input), Identity(usize::from(input.byte()) + 1));
    let mut config = LogConfig::default();
    (config.compact, config.delete_retention_ms) = (true, number(input));
    (config.segment_bytes, config.segment_ms) = (number(input) as u64, number(input));
    (config.retention_ms, config.min_compaction_lag_ms) = (Some(number(input)), number(input));
    config.index_interval_bytes = input.byte().into();

    let mut segments = vec![Segment::new(number(input), now)];
    let mut batches = Vec::new();
    for _ in 0..input.byte() % 12 {
        let active = segments.last_mut().unwrap();
        let base_offset = active.next_offset().saturating_add(number(input).max(0));
        let bytes = batch(input, base_offset);
        let Ok(summary) = BatchSummary::read(&bytes) else { continue };
        summary.check_checksum(&bytes).unwrap();
        if active.should_roll(&summary, &config, now) {
            let _ = active.close();
            segments.push(Segment::new(base_offset, now));
        }
        let _ = segments.last_mut().unwrap().append(&summary, &config, now);
        batches.push(bytes);
    }
    let end = segments.last().unwrap().next_offset();
    let mut below_end = || end.saturating_sub(number(input));
    let offsets = LogOffsets {
        start: below_end(),
        last_stable: below_end(),
        high_watermark: below_end(),
        end,
    };
    assert!(expired_segments(&segments, offsets, &config, now).count <= segments.len());

    let checkpoint = Some(number(input));
    let plan = match input.byte() % 2 {
        0 => CleaningPlan::new(&segments, offsets, checkpoint, &config, now),
        _ => CleaningPlan::without_segments(offsets, checkpoint, &config, now),
    };
    let plan = plan.unwrap().with_map_keys_max(input.byte().into());
    let _ = clean(input, plan, &batches, &codec);

    let log = [&batches.concat()[..], take(input)].concat();
    let files = &mut Files([&log, take(input), take(input)]);
    look_up(input, Segment::new(segments[0].base_offset, now), files, &codec);
});

fn look_up(input: &mut Input<'_>, mut stored: Segment, files: &mut Files<'_>, codec: &Identity) {
    let [log, offset_index, time_index] = files.0.map(<[u8]>::len);
    stored.size_bytes = log as u64;
    (stored.offset_entries, stored.time_entries) =
        (offset_index as u32 / 8, time_index as u32 / 12);
    stored.max_timestamp = timestamp(input);
    let now = stored.modified;
    let segments = [stored.resume(files, now).unwrap_or(stored)];
    let (offset, target) = (number(input), timestamp(input));
    if let Ok(Some(found)) = find_offset(&segments, offset, files) {
        assert!(found.batch.last_offset >= offset);
        assert!(found.position + u64::from(found.batch.size_bytes) <= log as u64);
    }
    if let Ok(Some(found)) = find_timestamp(&segments, offset, target, files, Some(codec)) {
        assert!(found.offset >= offset && found.timestamp >= target);
    }
    if let Ok(Some(found)) = find_max_timestamp(&segments, offset, files, Some(codec)) {
        assert!(found.offset >= offset);
    }
    if let Ok(truncated) = segments[0].truncated(offset, files, now) {
        assert!(truncated.size_bytes <= log as u64);
    }
}

fn clean(
    input: &mut Input<'_>,
    plan: CleaningPlan,
    batches: &[Vec<u8>],
    codec: &Identity,
) -> Result<(), CleanerError> {
    let batches = batches.iter().map(|it| RecordBatch::read(it)).collect::<Result<Vec<_>, _>>()?;
    let within = |offsets: std::ops::Range<i64>| {
        batches.iter().filter(move |it| offsets.contains(&it.header().base_offset))
    };
    let [producer_id, first_offset, last_offset] = [(); 3].map(|()| number(input));
    let aborted =
        AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset: 0 };
    let last_data_offset = Some(number(input)).filter(|it| *it >= 0);
    let producer = LastRecord { producer_id, producer_epoch: 0, last_data_offset };
    let mut map = OffsetMap::new(plan, vec![aborted], [producer]);
    for batch in within(map.offsets()) {
        if map.add(batch, Some(codec))?.is_break() {
            break;
        }
    }
    let mut cleaner = map.finish()?;
    while let Some(offsets) = cleaner.group() {
        for batch in within(offsets) {
            let Some(bytes) = cleaner.clean(batch, Some(codec))? else { continue };
            let kept = RecordBatch::read(bytes).unwrap();
            kept.check_checksum().unwrap();
            assert_eq!(kept.header().last_offset(), batch.header().last_offset());
            let (Ok(mut before), Ok(after)) = (batch.records(), kept.records()) else { continue };
            // With `LogAppendTime` a timestamp below -1 becomes -1.
            let fields = |it: Record<'_>| {
                let timestamp = it.timestamp.as_millis().max(-1);
                (it.offset_delta, timestamp, it.key.map(Vec::from), it.value.map(Vec::from))
            };
            for record in after.map(|it| fields(it.unwrap())) {
                assert!(before.any(|it| fields(it.unwrap()) == record));
            }
        }
        let _ = cleaner.finish_group()?;
    }
    Ok(())
}
