//! Timestamp searches, compared with a scan, while the log's batches and indexes change.

use super::crash::NOW;
use super::leader::parse;
use crate::log::follower::LocalLogStorage;
use crate::log::{Log, LogContext, LogResources, compact, find_timestamp};
use crate::records::Codec;
use crate::self_test::client::batch;
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::broker::{LogStorage, LogValidator};
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch, encode_records};
use kafka_coordination::{Random, Timestamp};
use rand_pcg::Pcg32;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

/// The timestamp and the offset of each record.
fn scan(log: &Log) -> Vec<(Timestamp, i64)> {
    let mut found = Vec::new();
    for batch in parse(&log.bytes()) {
        let stored = Codec(usize::MAX).uncompressed(&batch).unwrap();
        for record in RecordBatch::read(&stored).unwrap().records().unwrap().map(Result::unwrap) {
            found.push((
                record.timestamp,
                batch.header().base_offset + i64::from(record.offset_delta),
            ));
        }
    }
    found.retain(|(_, offset)| *offset >= log.start());
    found
}

fn assert_searches_match_a_scan(log: &Mutex<Log>) {
    let records = scan(&lock(log));
    let times = (0..200).step_by(23).map(|ms| Some(Timestamp::from_millis(ms)));
    for timestamp in times.chain([None]) {
        let at_least = timestamp.or_else(|| records.iter().map(|it| it.0).max());
        let expected = records.iter().copied().find(|it| Some(it.0) >= at_least);
        let found = find_timestamp(log, timestamp).unwrap();
        assert_eq!(found.map(|it| (it.timestamp, it.offset)), expected, "{timestamp:?}");
    }
}

#[test]
fn searches_match_a_scan_after_deletion_compaction_truncation_and_restart() {
    for seed in super::seed::seeds(3) {
        let mut random = Pcg32::new(seed, 0);
        let mut below = |bound| i64::from(random.below(NonZeroU32::new(bound).unwrap()));
        let (directory, mut context) = (Directory::new("search").unwrap(), LogContext::default());
        // Only a replica is truncated. A single node refuses a gap in its active segment.
        context.resources =
            Arc::new(LogResources { is_replicated: true, ..LogResources::default() });
        let config = &mut context.config.topic;
        (config.compact, config.segment_bytes, config.index_interval_bytes) = (true, 900, 100);
        let open = || Mutex::new(Log::open(&context, directory.path(), NOW).unwrap().0);
        let (mut log, mut validator) = (open(), LogValidator::default());
        for step in 0..150 {
            let (start, end) = {
                let log = lock(&log);
                (log.start(), log.end())
            };
            match below(20) {
                0 => lock(&log).delete_records((start + below(8)).min(end), NOW).unwrap(),
                1 => _ = compact(&log, NOW).unwrap(),
                2 if end > start + 9 => {
                    let mut locked = lock(&log);
                    let mut storage = LocalLogStorage::new(&mut locked.local, NOW);
                    storage.truncate(end - below(6)).unwrap();
                    locked.store_checkpoints().unwrap();
                    drop(locked);
                    assert_searches_match_a_scan(&log);
                    log = open();
                }
                _ => {
                    let keys = [below(40), below(40)].map(i64::to_be_bytes);
                    let header = BatchHeader::new(Timestamp::from_millis(step + below(50)));
                    let records = keys.iter().map(|key| (&key[..], Some(&b"value"[..])));
                    let batch = encode_records(header, records).unwrap();
                    validator.compression = (step % 5 == 0).then_some(Compression::Snappy);
                    lock(&log).produce_with(&validator, &batch, NOW).unwrap();
                }
            }
            assert_searches_match_a_scan(&log);
        }
    }
}

#[test]
fn the_largest_timestamp_is_not_that_of_a_deleted_record() {
    let mut log = Log::in_memory(&LogContext::default());
    for timestamps in [&[10, 50, 20][..], &[30, 40]] {
        log.produce(&batch(timestamps, 1).unwrap(), NOW).unwrap();
    }
    log.delete_records(2, NOW).unwrap();
    let found = find_timestamp(&Mutex::new(log), None).unwrap().unwrap();
    assert_eq!((found.offset, found.timestamp.as_millis()), (4, 40));
}
