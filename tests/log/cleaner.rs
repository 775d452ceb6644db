//! Single rounds of the cleaner: compression, bad batches, limits, and mistakes of a host.

use crate::codecs::{CODECS, COMPRESSIONS, Codecs, compress, decode, encode, horizon};
use crate::events::warnings;
use crate::stored_log::{OwnedRecord, StoredLog, at, encode_batch, encode_records, header_for};
use kafka_coordination::TopicPartition;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::log::{
    Cleaner, CleanerError, CleaningPlan, Decoder, LogConfig, LogOffsets, OffsetMap, StreamCodec,
};
use kafka_coordination::producer::{
    BatchHeader, Compression, EndMarker, MarkerKind, ProducerConfig, RecordBatch, RecordBatchError,
    encode_marker,
};

const NOW: i64 = 1 << 40;
const DELETE_RETENTION_MS: i64 = 86_400_000;
/// All batches of these tests are below the active segment, which starts here.
const ACTIVE: i64 = 100_000;
const OFFSETS: LogOffsets =
    LogOffsets { start: 0, last_stable: ACTIVE, high_watermark: ACTIVE, end: ACTIVE };

fn config() -> LogConfig {
    let mut config = LogConfig::default();
    config.compact = true;
    config
}

fn record(offset: i64, key: &str, value: Option<&str>) -> OwnedRecord {
    let (key, value) = (Some(key.into()), value.map(Vec::from));
    OwnedRecord { offset, timestamp: NOW, key, value, headers: Vec::new() }
}

fn batch(compression: Compression, records: &[OwnedRecord]) -> Vec<u8> {
    encode(&BatchHeader { compression, ..header_for(records) }, records)
}

fn single(offset: i64, key: &str, value: Option<&str>) -> Vec<u8> {
    batch(Compression::None, &[record(offset, key, value)])
}

fn read(bytes: &[u8]) -> RecordBatch<'_> {
    RecordBatch::read(bytes).unwrap()
}

fn plan(batches: &[Vec<u8>], checkpoint: Option<i64>) -> CleaningPlan {
    let mut log = StoredLog::new(0, config(), at(NOW));
    for batch in batches {
        log.append(batch, at(NOW));
    }
    log.roll(ACTIVE, at(NOW));
    CleaningPlan::new(&log.segments, OFFSETS, checkpoint, &config(), at(NOW)).unwrap()
}

fn map(
    plan: CleaningPlan,
    batches: &[Vec<u8>],
    codec: Option<&dyn StreamCodec>,
) -> Result<Cleaner, CleanerError> {
    let mut map = OffsetMap::new(plan, Vec::new(), []);
    let offsets = map.offsets();
    for batch in batches.iter().map(|it| read(it)) {
        if offsets.contains(&batch.header().base_offset) && map.add(&batch, codec)?.is_break() {
            break;
        }
    }
    map.finish()
}

/// Returns what stays of the batches, which are one group.
fn round(
    plan: CleaningPlan,
    batches: &[Vec<u8>],
    codec: Option<&dyn StreamCodec>,
) -> Result<Vec<Vec<u8>>, CleanerError> {
    let (mut cleaner, mut kept) = (map(plan, batches, codec)?, Vec::new());
    for batch in batches {
        kept.extend(cleaner.clean(&read(batch), codec)?.map(<[u8]>::to_vec));
    }
    assert_eq!(cleaner.finish_group()?.is_changed, kept != batches);
    assert_eq!(cleaner.group(), None);
    Ok(kept)
}

#[test]
fn a_rewritten_batch_keeps_its_codec_and_its_remaining_records() {
    // More records than one word of the selection, and more bytes than one chunk of a compressor.
    let records = (0..300).map(|offset| OwnedRecord {
        timestamp: NOW - offset * 7 % 100,
        value: (offset != 250).then(|| vec![offset as u8; 200]),
        headers: vec![(b"trace".to_vec(), (offset % 2 == 0).then(|| vec![1, 2]))],
        ..record(offset, &format!("key {}", offset % 200), None)
    });
    let records: Vec<_> = records.collect();
    for compression in COMPRESSIONS {
        let batches =
            [batch(compression, &records), batch(compression, &[record(300, "", Some(""))])];
        let kept = round(plan(&batches, None), &batches, Some(&CODECS)).unwrap();
        let first = read(&kept[0]);
        assert_eq!(first.header().compression, compression);
        assert_eq!(decode(&first), records[100..]);
        assert_eq!(horizon(&first), Some(NOW + DELETE_RETENTION_MS));
        assert_eq!(kept[1], batches[1], "a batch that loses nothing is copied");
    }
}

#[test]
fn a_batch_that_cannot_be_decoded_fails_either_pass() {
    let records = [record(0, "key", Some("old")), record(1, "other", Some("value"))];
    for compression in COMPRESSIONS {
        let header = BatchHeader { compression, ..header_for(&records) };
        let plain = encode_records(&header, &records);
        let compressed = compress(compression, &plain);
        let mut flipped = encode_batch(&header, &compressed);
        *flipped.last_mut().unwrap() ^= 1;
        let of_plain = |plain: &[u8]| encode_batch(&header, &compress(compression, plain));
        let with_byte = |at, byte| of_plain(&[&plain[..at], &[byte], &plain[at + 1..]].concat());
        let cases = [
            ("checksum", flipped),
            ("garbage", encode_batch(&header, &[0xff; 40])),
            ("truncated stream", encode_batch(&header, &compressed[..compressed.len() * 2 / 3])),
            ("truncated record", of_plain(&plain[..plain.len() - 1])),
            ("trailing bytes", of_plain(&[&plain[..], &[0]].concat())),
            (
                "missing record",
                of_plain(&encode_records(&header, &[record(0, "long key", Some("value"))])),
            ),
            ("negative length", of_plain(&[&[1], &plain[..]].concat())),
            // The first record has its length, three fields, its key, its value, and no header.
            ("long record", with_byte(0, plain[0] + 2)),
            ("short record", with_byte(0, plain[0] - 2)),
            ("long key", with_byte(4, 40)),
            ("negative key length", with_byte(4, 3)),
            ("long value", with_byte(8, 40)),
            ("missing header", with_byte(12, 2)),
            ("negative header count", with_byte(12, 1)),
        ];
        for (name, bad) in cases {
            let batches = [bad, single(2, "key", None)];
            // With the checkpoint behind it, only the second pass decodes the batch.
            for checkpoint in [None, Some(2), Some(ACTIVE)] {
                for codec in [CODECS, Codecs { record_bytes_max: 0, ..CODECS }] {
                    let result = round(plan(&batches, checkpoint), &batches, Some(&codec));
                    assert!(
                        matches!(result, Err(CleanerError::Batch(_) | CleanerError::Codec { .. })),
                        "{compression:?}, {name}, {checkpoint:?}, {codec:?}: {result:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn an_emptied_batch_that_has_kept_its_codec_is_compacted_like_any_empty_one() {
    for compression in COMPRESSIONS {
        let header = BatchHeader { compression, count: 0, ..header_for(&[record(0, "key", None)]) };
        let emptied = encode_batch(&header, &compress(compression, &[]));
        let batches = [emptied, single(1, "key", Some("value"))];
        assert_eq!(round(plan(&batches, None), &batches, Some(&CODECS)).unwrap(), batches[1..]);
    }
}

#[test]
fn a_compressed_batch_needs_a_codec() {
    let batches = [batch(Compression::Gzip, &[record(0, "key", Some("value"))])];
    let run = |codec: Option<&dyn StreamCodec>| round(plan(&batches, None), &batches, codec);
    assert_eq!(run(None), Err(RecordBatchError::Compressed.into()));
    assert_eq!(run(Some(&CODECS)).unwrap(), batches);
}

#[test]
fn records_above_the_limit_of_the_codec_are_compacted_like_any_other() {
    // More than one chunk of a compressor.
    let large = "x".repeat(40_000);
    let headers = vec![(b"large".to_vec(), Some(large.clone().into())), (Vec::new(), None)];
    let records = [
        record(0, "deleted", Some(&large)),
        record(1, "updated", Some(&large)),
        OwnedRecord { key: None, ..record(2, "", Some(&large)) },
        OwnedRecord { timestamp: NOW - 1_000, ..record(3, "kept", Some(&large)) },
        OwnedRecord { headers, ..record(4, "tombstone", None) },
        record(5, "", Some("")),
        record(6, "updated", Some(&large)),
    ];
    for compression in COMPRESSIONS {
        let batches = [batch(compression, &records), single(7, "deleted", None)];
        for (record_bytes_max, chunk_bytes) in [(0, 1), (100, 13), (100, 1 << 20), (1 << 20, 13)] {
            let codec = Codecs { chunk_bytes, record_bytes_max };
            let kept = round(plan(&batches, None), &batches, Some(&codec)).unwrap();
            assert_eq!(decode(&read(&kept[0])), records[3..], "{compression:?}, {codec:?}");
            assert_eq!(horizon(&read(&kept[0])), Some(NOW + DELETE_RETENTION_MS));

            let later = plan(&kept, Some(ACTIVE)).without_delete_retention();
            let kept = round(later, &kept, Some(&codec)).unwrap();
            let offsets = kept.iter().flat_map(|it| decode(&read(it))).map(|it| it.offset);
            assert_eq!(offsets.collect::<Vec<_>>(), [3, 5, 6]);
        }
    }
}

#[test]
fn a_value_whose_key_is_too_long_to_read_never_outlives_its_tombstone() {
    let small = Codecs { chunk_bytes: 4_096, record_bytes_max: 100 };
    let large = Codecs { record_bytes_max: usize::MAX, ..small };
    for (key_bytes, expected) in [(1 << 20, &[][..]), ((1 << 20) + 1, &[0, 2])] {
        let key = "k".repeat(key_bytes);
        let values = [record(0, &key, Some("old")), record(1, "short", Some("old"))];
        let mut batches = vec![
            batch(Compression::Gzip, &values),
            single(2, &key, None),
            single(3, "short", None),
        ];
        // The second round could read the key, but no longer maps its tombstone.
        for (codec, checkpoint) in [(small, None), (large, Some(ACTIVE))] {
            let plan = plan(&batches, checkpoint).without_delete_retention();
            batches = round(plan, &batches, Some(&codec)).unwrap();
            let offsets = batches.iter().flat_map(|it| decode(&read(it))).map(|it| it.offset);
            assert_eq!(offsets.collect::<Vec<_>>(), expected);
        }
    }
}

type Fill<'a> = &'a mut dyn FnMut(&mut Vec<u8>) -> bool;

/// Decompresses correctly, and compresses with this function.
struct BadCompressor(fn(Vec<u8>, Fill<'_>) -> Result<Vec<u8>, String>);

impl StreamCodec for BadCompressor {
    fn decompress<'a>(&'a self, compression: Compression, compressed: &'a [u8]) -> Decoder<'a> {
        CODECS.decompress(compression, compressed)
    }

    fn compress(&self, _: Compression, out: Vec<u8>, fill: Fill<'_>) -> Result<Vec<u8>, String> {
        self.0(out, fill)
    }

    fn record_bytes_max(&self) -> usize {
        usize::MAX
    }
}

#[test]
fn a_codec_that_fails_or_drops_records_or_the_header_fails_the_round() {
    let batches = [batch(Compression::Gzip, &[record(0, "key", None)])];
    for codec in [
        BadCompressor(|_, _| Err("no memory".into())),
        BadCompressor(|out, _| Ok(out)),
        BadCompressor(|_, fill| CODECS.compress(Compression::Gzip, Vec::new(), fill)),
    ] {
        let result = round(plan(&batches, None), &batches, Some(&codec));
        assert!(matches!(result, Err(CleanerError::Codec { .. })), "{result:?}");
    }
}

#[test]
fn a_round_does_not_go_on_after_an_error() {
    let batches = [single(0, "key", Some("old")), single(1, "key", None)];
    let mut corrupt = batches[0].clone();
    corrupt[30] ^= 1;
    let mut first_pass = OffsetMap::new(plan(&batches, None), Vec::new(), []);
    assert!(matches!(first_pass.add(&read(&corrupt), None), Err(CleanerError::Batch(_))));
    assert_eq!(first_pass.add(&read(&batches[1]), None), Err(CleanerError::Ended));
    assert_eq!(first_pass.finish().unwrap_err(), CleanerError::Ended);

    let mut cleaner = map(plan(&batches, None), &batches, None).unwrap();
    assert!(matches!(cleaner.clean(&read(&corrupt), None), Err(CleanerError::Batch(_))));
    assert_eq!(cleaner.clean(&read(&batches[1]), None), Err(CleanerError::Ended));
    assert_eq!(cleaner.finish_group(), Err(CleanerError::Ended));
    assert_eq!(cleaner.end_offset(), 0);
}

#[test]
fn a_host_that_skips_repeats_or_adds_a_batch_gets_an_error() {
    let batches = [single(0, "key", Some("old")), single(1, "key", Some("new"))];
    let size = batches[0].len() as u64;
    let incomplete = CleanerError::Incomplete { expected: 2 * size, actual: size };
    assert_eq!(map(plan(&batches, None), &batches[1..], None).unwrap_err(), incomplete);

    let without_segments = CleaningPlan::without_segments(OFFSETS, None, &config(), at(NOW));
    for plan in [plan(&batches, None), without_segments.unwrap()] {
        let cleaner = || map(plan.clone(), &batches, None).unwrap();
        let mut skipping = cleaner();
        skipping.clean(&read(&batches[1]), None).unwrap();
        assert_eq!(skipping.finish_group(), Err(incomplete.clone()));
        assert_eq!(skipping.end_offset(), 0, "the checkpoint stays");
        for offset in [0, ACTIVE] {
            let mut cleaner = cleaner();
            cleaner.clean(&read(&batches[0]), None).unwrap();
            let wrong = single(offset, "key", None);
            assert_eq!(
                cleaner.clean(&read(&wrong), None),
                Err(CleanerError::OutOfOrder { offset })
            );
        }
    }
}

#[test]
fn without_segments_the_group_has_no_batch_that_the_map_has_not_seen() {
    let batches = [0, 1, 2].map(|offset| single(offset, &offset.to_string(), Some("value")));
    let plan = CleaningPlan::without_segments(OFFSETS, None, &config(), at(NOW)).unwrap();
    // A host whose reads end early would replace the unread batches with nothing.
    let group = |count| map(plan.clone(), &batches[..count], None).unwrap().group();
    assert_eq!([0, 1, 3].map(group), [None, Some(0..1), Some(0..3)]);

    let mut cleaner = map(plan.with_map_keys_max(1), &batches, None).unwrap();
    assert_eq!(cleaner.group(), Some(0..2), "up to the batch at which the map was full");
    for batch in &batches[..2] {
        cleaner.clean(&read(batch), None).unwrap();
    }
    assert_eq!((cleaner.finish_group().unwrap().offsets, cleaner.end_offset()), (0..2, 1));
}

#[test]
fn records_whose_offsets_do_not_ascend_within_their_batch_fail_the_round() {
    let header = header_for(&[record(5, "", None), record(6, "", None)]);
    for (first, second) in [(5, 5), (6, 5), (5, 9), (5, 4)] {
        let records = [record(first, "a", Some("1")), record(second, "b", Some("1"))];
        let batches = [encode(&header, &records), single(7, "b", Some("2"))];
        let result = round(plan(&batches, None), &batches, None);
        assert_eq!(result, Err(CleanerError::OutOfOrder { offset: second }));
    }
}

#[test]
fn a_batch_without_room_for_a_delete_horizon_keeps_its_tombstones() {
    let records: Vec<_> = (0..20).map(|offset| record(offset, &offset.to_string(), None)).collect();
    let batches = [batch(Compression::None, &records), single(20, "0", Some("new"))];
    let run = |batches: &[Vec<u8>], max_bytes| {
        let kept = round(plan(batches, None).with_batch_bytes_max(max_bytes), batches, None);
        kept.unwrap().swap_remove(0)
    };
    assert_eq!(run(&batches[..1], 0), batches[0]);
    let with_horizon = run(&batches, u64::MAX);
    assert!(with_horizon.len() > batches[0].len() && horizon(&read(&with_horizon)).is_some());
    assert_eq!(run(&batches, with_horizon.len() as u64), with_horizon);
    let without = run(&batches, with_horizon.len() as u64 - 1);
    assert_eq!((horizon(&read(&without)), decode(&read(&without))), (None, records[1..].to_vec()));
}

/// The records of a batch that grows if it loses the first one: the second then becomes the base of
/// the timestamp deltas, and is far from all others.
fn growing_records() -> Vec<OwnedRecord> {
    let mut records: Vec<_> = (0..20).map(|it| record(it, &it.to_string(), Some(""))).collect();
    records[1].timestamp = 0;
    records
}

#[test]
fn a_batch_that_would_outgrow_the_limit_stays_as_it_is() {
    let batches = [
        batch(Compression::None, &growing_records()),
        single(20, "0", None),
        single(21, "0", Some("new")),
        single(22, "other", Some("old")),
        single(23, "other", Some("new")),
    ];
    let kept = round(plan(&batches, None).with_batch_bytes_max(0), &batches, None).unwrap();
    assert_eq!(kept, [0, 2, 4].map(|it| batches[it].clone()));
}

#[test]
fn a_batch_outgrows_the_limit_before_it_keeps_a_deleted_value() {
    let records = growing_records();
    // An earlier round has kept the first batch, and a later one removes the tombstone.
    let batches =
        [batch(Compression::None, &records), single(20, "0", Some("new")), single(21, "0", None)];
    let kept = round(plan(&batches, Some(21)).with_batch_bytes_max(0), &batches, None).unwrap();
    assert!(kept[0].len() > batches[0].len());
    assert_eq!(decode(&read(&kept[0])), records[1..]);
}

/// Every batch that it compresses anew exceeds its limit.
struct FullCompressor;

impl StreamCodec for FullCompressor {
    fn decompress<'a>(&'a self, compression: Compression, compressed: &'a [u8]) -> Decoder<'a> {
        CODECS.decompress(compression, compressed)
    }

    fn compress(
        &self,
        _: Compression,
        mut out: Vec<u8>,
        fill: Fill<'_>,
    ) -> Result<Vec<u8>, String> {
        while fill(&mut out) {}
        Err("the result is too large".into())
    }

    fn record_bytes_max(&self) -> usize {
        0
    }
}

#[test]
fn a_deleted_value_in_a_batch_without_room_keeps_its_tombstone_and_the_checkpoint() {
    let mut batches = vec![
        single(0, "earlier", None),
        batch(Compression::Gzip, &[record(1, "deleted", Some("old")), record(2, "kept", Some(""))]),
        single(3, "deleted", None),
        single(4, "other", Some("old")),
        single(5, "other", Some("new")),
    ];
    let mut checkpoint = 0;
    let mut run = |codec: &dyn StreamCodec| {
        let plan = plan(&batches, Some(checkpoint)).without_delete_retention();
        let (mut cleaner, mut kept) = (map(plan, &batches, Some(codec)).unwrap(), Vec::new());
        for batch in &batches {
            kept.extend(cleaner.clean(&read(batch), Some(codec)).unwrap().map(<[u8]>::to_vec));
        }
        _ = cleaner.finish_group().unwrap();
        (batches, checkpoint) = (kept, cleaner.end_offset());
        let offsets = batches.iter().flat_map(|it| decode(&read(it))).map(|it| it.offset);
        (offsets.collect::<Vec<_>>(), checkpoint)
    };
    for _ in 0..2 {
        let (result, warnings) = warnings(|| run(&FullCompressor));
        assert_eq!(result, (vec![1, 2, 3, 5], 0));
        assert!(matches!(&warnings[..], [it] if it.contains("offset=1")), "{warnings:?}");
    }
    assert_eq!(warnings(|| run(&CODECS)), ((vec![2, 5], ACTIVE), Vec::new()));
}

#[test]
fn a_batch_keeps_its_base_timestamp_if_a_delta_from_its_first_remaining_record_would_overflow() {
    for timestamps in [[0, i64::MIN + 1, NOW], [0, NOW, i64::MIN + 1], [0, -1, i64::MAX]] {
        let timed = |((offset, key), timestamp)| OwnedRecord {
            timestamp,
            ..record(offset, key, Some("value"))
        };
        let records: Vec<_> = (0..).zip(["a", "b", "c"]).zip(timestamps).map(timed).collect();
        for compression in COMPRESSIONS {
            for value in [None, Some("new")] {
                let batches = [batch(compression, &records), single(3, "a", value)];
                let kept = round(plan(&batches, None), &batches, Some(&CODECS)).unwrap();
                assert_eq!(decode(&read(&kept[0])), records[1..]);
                assert_eq!(read(&kept[0]).header().base_timestamp, at(0));
            }
        }
    }
}

#[test]
fn keys_with_the_same_md5_digest_both_stay() {
    // The collision of Wang and Yu.
    let hex = "d131dd02c5e6eec4693d9a0698aff95c2fcab58712467eab4004583eb8fb7f89\
               55ad340609f4b30283e488832571415a085125e8f7cdc99fd91dbdf280373c5b\
               d8823e3156348f5bae6dacd436c919c6dd53e2b487da03fd02396306d248cda0\
               e99f33420f577ee8ce54b67080a80d1ec69821bcb6a8839396f9652b6ff72a70";
    let byte = |at: usize| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap();
    let one: Vec<_> = (0..128).map(byte).collect();
    let mut other = one.clone();
    for at in [19, 45, 59, 83, 109, 123] {
        other[at] ^= 0x80;
    }
    let with_key =
        |offset, key| OwnedRecord { key: Some(key), ..record(offset, "", Some("value")) };
    let batches = [batch(Compression::None, &[with_key(0, one), with_key(1, other)])];
    assert_eq!(round(plan(&batches, None), &batches, None).unwrap(), batches);
}

#[test]
fn the_offset_map_stays_within_its_memory_and_always_takes_a_key() {
    let records: Vec<_> = (0..5_000).map(|it| record(it, &format!("{it:016}"), Some(""))).collect();
    let batches = [batch(Compression::None, &records)];
    for limit in [0, 200, 10_000, 100_000, 250_000] {
        let mut map =
            OffsetMap::new(plan(&batches, None).with_map_bytes_max(limit), Vec::new(), []);
        let memory = allocation_counter::measure(|| {
            assert!(map.add(&read(&batches[0]), None).unwrap().is_break());
        });
        // The limit may be exceeded by one key, and by the smallest table.
        assert!(memory.bytes_current as usize <= limit + 100, "{limit}: {memory:?}");
        let mut cleaner = map.finish().unwrap();
        cleaner.clean(&read(&batches[0]), None).unwrap();
        assert!(!cleaner.finish_group().unwrap().is_changed);
        let keys = cleaner.end_offset() as usize;
        assert!(keys >= 1 && keys + 1 >= limit / (16 + 44), "{limit}: {keys}");
    }
}

#[test]
fn without_delete_retention_tombstones_and_unused_markers_go_in_a_round_that_is_not_due() {
    let marker = EndMarker { kind: MarkerKind::Commit, coordinator_epoch: 0, timestamp: at(NOW) };
    let marker = encode_marker(2, 0, 7, 0, marker).to_vec();
    let batches = [single(0, "kept", Some("value")), single(1, "key", None), marker];
    let plan = plan(&batches, Some(ACTIVE));
    assert!(!plan.is_due());
    assert_eq!(round(plan.clone(), &batches, None).unwrap().len(), 3);
    assert_eq!(round(plan.without_delete_retention(), &batches, None).unwrap(), batches[..1]);
}

#[test]
fn there_is_no_plan_without_the_policy_compact_or_without_a_segment() {
    let log = StoredLog::new(0, LogConfig::default(), at(NOW));
    assert!(CleaningPlan::new(&log.segments, OFFSETS, None, &log.config, at(NOW)).is_none());
    assert!(CleaningPlan::without_segments(OFFSETS, None, &log.config, at(NOW)).is_none());
    assert!(CleaningPlan::new(&[], OFFSETS, None, &config(), at(NOW)).is_none());
}

#[test]
fn a_log_refuses_a_plan_beyond_its_last_stable_offset() {
    let partition = TopicPartition::new("prices", 0);
    let mut log = PartitionLog::new(partition, ProducerConfig::default());
    let batches = [single(ACTIVE - 1, "key", None)];
    log.replay(&read(&batches[0]), at(NOW)).unwrap();
    assert_eq!(log.begin_cleaning(plan(&batches, None)).unwrap_err(), CleanerError::StalePlan);
    log.advance_high_watermark(ACTIVE);
    assert_eq!(log.begin_cleaning(plan(&batches, None)).unwrap().offsets(), 0..ACTIVE);
}
