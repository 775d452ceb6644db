//! Appending, lookups, retention and the cleaner's second pass allocate nothing.

use crate::allocations;
use crate::stored_log::{OwnedRecord, StoredLog, at, encode_batch, encode_records, header_for};
use kafka_coordination::log::{
    BatchSummary, CleaningPlan, LogConfig, LogOffsets, OffsetMap, Segment, expired_segments,
    find_offset, find_timestamp,
};

const END: i64 = 2_000;
const OFFSETS: LogOffsets =
    LogOffsets { start: 0, last_stable: END, high_watermark: END, end: END };

/// Batches of two records. The second supersedes the first.
fn log() -> StoredLog {
    let mut config = LogConfig::default();
    (config.compact, config.index_interval_bytes) = (true, 0);
    let mut log = StoredLog::new(0, config, at(0));
    for base_offset in (0..END).step_by(2) {
        let records = [base_offset, base_offset + 1].map(|offset| OwnedRecord {
            offset,
            timestamp: offset,
            key: Some(base_offset.to_be_bytes().into()),
            value: Some(vec![0; usize::from(base_offset == 0) * 100]),
            headers: Vec::new(),
        });
        let header = header_for(&records);
        log.append(&encode_batch(&header, &encode_records(&header, &records)), at(0));
    }
    log.roll(END, at(0));
    log
}

#[test]
fn rolling_and_indexing_allocate_nothing() {
    let log = log();
    let (mut segment, mut config) = (Segment::new(0, at(0)), log.config);
    config.segment_bytes = 10_000;
    let (mut rolls, mut entries) = (0, 0);
    let count = allocations(|| {
        for batch in log.batches(0..END) {
            let summary = BatchSummary::from(&batch);
            if segment.should_roll(&summary, &config, at(0)) {
                assert_eq!(segment.close(), None);
                segment = Segment::new(batch.header().base_offset, at(0));
                rolls += 1;
            }
            entries += segment.append(&summary, &config, at(0)).offset.iter().count();
        }
    });
    assert!(rolls > 0);
    assert_eq!((count, entries), (0, 999 - rolls));
}

#[test]
fn lookups_and_retention_allocate_nothing() {
    let StoredLog { config, segments, files } = log();
    let count = allocations(|| {
        let found = find_offset(&segments, 700, &mut &files).unwrap();
        assert_eq!(found.map(|it| it.batch.last_offset), Some(701));
        let found = find_timestamp(&segments, 0, at(700), &mut &files, None).unwrap();
        assert_eq!(found.map(|it| it.offset), Some(700));
        assert_eq!(expired_segments(&segments, OFFSETS, &config, at(i64::MAX)).count, 1);
    });
    assert_eq!(count, 0);
}

#[test]
fn rewriting_uncompressed_batches_allocates_only_for_the_largest() {
    let log = log();
    let plan = CleaningPlan::new(&log.segments, OFFSETS, None, &log.config, at(0)).unwrap();
    let mut map = OffsetMap::new(plan, Vec::new(), []);
    for batch in log.batches(map.offsets()) {
        assert!(map.add(&batch, None).unwrap().is_continue());
    }
    let (mut cleaner, mut batches) = (map.finish().unwrap(), log.batches(0..END));
    cleaner.clean(&batches.next().unwrap(), None).unwrap();
    let count = allocations(|| {
        for batch in batches {
            assert!(cleaner.clean(&batch, None).unwrap().unwrap().len() < batch.bytes().len());
        }
    });
    assert_eq!(count, 0);
}
