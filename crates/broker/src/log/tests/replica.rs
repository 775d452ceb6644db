//! The log of a replica in a cluster: truncation, leader epochs, a lost tail, and the high
//! watermark.

use super::crash::{NOW, log_context, observed_state, random_producers};
use super::leader::parse;
use crate::log::follower::LocalLogStorage;
use crate::log::{LastShutdown, Log, LogContext, LogResources, compact};
use crate::records::tests::one_record;
use crate::storage::Priority;
use crate::storage::disk::injection;
use crate::tests::crash::Directory;
use kafka_coordination::broker::{LogStorage, LogValidator};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::{EpochEntry, ErrorCode, Timestamp};
use std::fs::{self, OpenOptions};
use std::sync::{Arc, Mutex};

fn replica_context() -> LogContext {
    LogContext {
        resources: Arc::new(LogResources { is_replicated: true, ..LogResources::default() }),
        ..log_context(None)
    }
}

fn open(directory: &Directory) -> Log {
    Log::open(&replica_context(), directory.path(), NOW).unwrap().0
}

/// Writes a log in `steps` steps, with a new leader epoch after every ten.
fn write_log(directory: &Directory, seed: u64, steps: i32) -> Log {
    let (mut log, mut random_producers) = (open(directory), random_producers(seed));
    for step in 0..steps {
        log.state.set_leader_epoch(Some(step / 10));
        random_producers.step(&mut log);
    }
    log
}

fn assert_same(actual: &Log, expected: &Log, what: &str) {
    assert_eq!(observed_state(actual), observed_state(expected), "{what}");
    assert_eq!(actual.leader_epochs(), expected.leader_epochs(), "{what}");
    assert!(actual.bytes() == expected.bytes(), "{what}");
}

/// The contents of the files with this extension that are not empty.
fn files(directory: &Directory, extension: &str) -> Vec<Vec<u8>> {
    let paths = directory.files(extension).unwrap();
    paths.iter().map(|path| fs::read(path).unwrap()).filter(|it| !it.is_empty()).collect()
}

fn has_no_snapshot_above(directory: &Directory, end: i64) -> bool {
    let last = directory.files("snapshot").unwrap().pop();
    last.is_none_or(|path| path <= directory.path().join(format!("{end:020}.snapshot")))
}

fn truncate(log: &mut Log, end_offset: i64) -> Result<(), ErrorCode> {
    LocalLogStorage::new(&mut log.local, NOW).truncate(end_offset)
}

#[test]
fn a_truncated_log_equals_a_log_that_never_had_the_records() {
    for seed in super::seed::seeds(2) {
        for steps in (0..40).step_by(3) {
            let [short_dir, long_dir] =
                ["short", "long"].map(|it| Directory::new(&format!("truncated-{it}")).unwrap());
            let (expected, mut log) =
                (write_log(&short_dir, seed, steps), write_log(&long_dir, seed, 40));
            truncate(&mut log, expected.end()).unwrap();
            let what = format!("seed {seed}, {steps} steps");
            assert!(log.bytes() == expected.bytes(), "{what}");
            assert!(has_no_snapshot_above(&long_dir, expected.end()), "{what}");
            assert_same(&open(&long_dir), &expected, &what);
            open(&short_dir);
            for extension in ["log", "index", "timeindex", "txnindex"] {
                assert_eq!(files(&long_dir, extension), files(&short_dir, extension), "{what}");
            }
        }
    }
}

#[test]
fn a_fully_truncated_log_restarts_at_a_higher_or_lower_offset() {
    for start in [0, 3, 1_000] {
        let directory = Directory::new("truncated-fully").unwrap();
        let mut log = write_log(&directory, 1, 30);
        log.delete_records(10, NOW).unwrap();
        LocalLogStorage::new(&mut log.local, NOW).truncate_fully(start).unwrap();
        log.store_checkpoints().unwrap();
        let mut opened = open(&directory);
        assert_eq!((opened.start(), opened.end()), (start, start));
        assert!(opened.state.producers().is_empty() && opened.leader_epochs().latest().is_none());
        assert_eq!(opened.produce(&one_record(NOW, b""), NOW).unwrap().offsets.start, start);
    }
}

/// An append of epoch 2 fails. The next batch is of an earlier or a later epoch.
#[test]
fn a_failed_append_changes_no_leader_epoch() {
    let append = |log: &mut Log, base_offset, partition_leader_epoch| {
        let header = BatchHeader { base_offset, partition_leader_epoch, ..BatchHeader::new(NOW) };
        let bytes = encode_records(header, [(&b"key"[..], Some(&b"value"[..]))]).unwrap();
        let batch = RecordBatch::read(&bytes).unwrap();
        log.local.append_unchanged(&batch, &log.state, Priority::Normal, NOW)
    };
    // Compaction may leave a gap before that batch.
    for (base_offset, epoch) in [(1, 1), (5, 1), (1, 3), (5, 3)] {
        for operations in 0.. {
            let directory = Directory::new("epoch-of-failed-append").unwrap();
            let mut log = open(&directory);
            append(&mut log, 0, 1).unwrap();
            injection::crash_after(operations);
            let result = append(&mut log, 1, 2);
            injection::clear();
            if result.is_ok() {
                assert!(operations > 0);
                break;
            }
            append(&mut log, base_offset, epoch).unwrap();
            let mut expected = vec![EpochEntry { epoch: 1, start_offset: 0 }];
            expected.extend((epoch > 1).then_some(EpochEntry { epoch, start_offset: base_offset }));
            assert_eq!(log.leader_epochs().entries(), expected, "{operations}");
            assert_eq!(open(&directory).leader_epochs().entries(), expected, "{operations}");
        }
    }
}

/// After a power failure any file may have lost its tail, even if later writes have survived.
#[test]
fn recovery_drops_all_state_beyond_a_lost_tail() {
    let directory = Directory::new("lost-tail").unwrap();
    write_log(&directory, 1, 40);
    for steps in 0..40 {
        let (crashed_copy, short_dir) = (
            directory.copy_as_if_crashed("lost-tail-image").unwrap(),
            Directory::new("lost-tail-short").unwrap(),
        );
        let expected = write_log(&short_dir, 1, steps);
        let (segments, short_segments) =
            (crashed_copy.files("log").unwrap(), files(&short_dir, "log"));
        let (last_segment_index, length) =
            (short_segments.len().saturating_sub(1), short_segments.last().map_or(0, Vec::len));
        let file = OpenOptions::new().write(true).open(&segments[last_segment_index]).unwrap();
        let is_segment_intact = file.metadata().unwrap().len() == length as u64;
        file.set_len(length as u64 + if is_segment_intact { 0 } else { 5 }).unwrap();
        if is_segment_intact || steps % 2 == 0 {
            segments[last_segment_index + 1..]
                .iter()
                .for_each(|path| fs::remove_file(path).unwrap());
        }
        for shutdown in [LastShutdown::Reported, LastShutdown::Unclean] {
            let opened = Log::open_after(shutdown, &replica_context(), crashed_copy.path(), NOW);
            assert_same(&opened.unwrap().0, &expected, &format!("{steps} steps"));
        }
        open(&short_dir);
        assert!(has_no_snapshot_above(&crashed_copy, expected.end()));
        assert_eq!(files(&crashed_copy, "txnindex"), files(&short_dir, "txnindex"));
        let epochs =
            fs::read_to_string(crashed_copy.path().join("leader-epoch-checkpoint")).unwrap();
        assert!(
            steps == 0 || epochs.lines().count() == 2 + expected.leader_epochs().entries().len()
        );
    }
}

/// Checks that the log opens only after an unclean shutdown, and returns the opened log.
fn open_unclean(directory: &Directory) -> Log {
    let before = directory.contents();
    Log::open(&replica_context(), directory.path(), NOW).unwrap_err();
    assert!(directory.contents() == before);
    Log::open_after(LastShutdown::Reported, &replica_context(), directory.path(), NOW).unwrap().0
}

/// After a power failure a file may have its full length, with any of its pages zeroed.
#[test]
fn an_unclean_replica_ends_at_the_first_batch_with_lost_bytes() {
    let directory = Directory::new("zeroed").unwrap();
    write_log(&directory, 1, 40);
    for steps in 1..40 {
        let [short_dir, longer_dir] =
            ["short", "longer"].map(|it| Directory::new(&format!("zeroed-{it}")).unwrap());
        let expected = write_log(&short_dir, 1, steps);
        let size = write_log(&longer_dir, 1, steps + 1).bytes().len() - expected.bytes().len();
        if size == 0 {
            continue;
        }
        let (crashed_copy, segments) =
            (directory.copy_as_if_crashed("zeroed-image").unwrap(), files(&longer_dir, "log"));
        let path = crashed_copy.files("log").unwrap().swap_remove(segments.len() - 1);
        let (mut content, start) =
            (fs::read(&path).unwrap(), segments.last().unwrap().len() - size);
        // Zero the base offset or the CRC.
        content[start..][if steps % 2 == 0 { 0..8 } else { 17..21 }].fill(0);
        fs::write(&path, content).unwrap();
        assert_same(&open_unclean(&crashed_copy), &expected, &format!("{steps} steps"));
        assert_same(&open(&crashed_copy), &expected, &format!("{steps} steps, again"));
    }
}

/// With the old recovery point, the new records would count as flushed.
#[test]
fn a_lowered_recovery_point_is_stored_before_the_next_append() {
    let directory = Directory::new("lowered").unwrap();
    let mut log = write_log(&directory, 1, 40);
    log.shut_down().unwrap();
    let path = directory.path().join("recovery-point-offset-checkpoint");
    assert!(!fs::read_to_string(&path).unwrap().ends_with(" 0 0\n"));
    let end = parse(&log.bytes()).nth(2).unwrap().header().base_offset;
    truncate(&mut log, end).unwrap();
    let state = Log::in_memory(&replica_context()).state;
    let bytes = encode_records(
        BatchHeader { base_offset: end, ..BatchHeader::new(NOW) },
        [(&b"k"[..], None)],
    )
    .unwrap();
    LocalLogStorage::new(&mut log.local, NOW)
        .append(&RecordBatch::read(&bytes).unwrap(), &state)
        .unwrap();
    assert!(fs::read_to_string(&path).unwrap().ends_with(" 0 0\n"));
}

#[test]
fn a_log_that_ends_below_its_start_offset_recovers_as_empty() {
    let directory = Directory::new("lost-start").unwrap();
    let mut log = write_log(&directory, 1, 3);
    log.delete_records(2, NOW).unwrap();
    fs::write(directory.files("log").unwrap().pop().unwrap(), []).unwrap();
    let opened = open(&directory);
    assert_eq!((opened.start(), opened.end()), (2, 2));
}

#[test]
fn a_marker_above_the_checkpointed_high_watermark_is_not_stable_yet() {
    let directory = Directory::new("checkpointed").unwrap();
    let log = write_log(&directory, 1, 40);
    let aborted = *log.state.transaction_index(0..i64::MAX).last().unwrap();
    let (context, shutdown) = (replica_context(), LastShutdown::Unclean);
    let verified = Log::verify_in(&context, directory.path(), shutdown, aborted.last_offset, NOW);
    let (mut opened, _) = verified.unwrap().recover(NOW).unwrap();
    assert_eq!(opened.state.high_watermark(), aborted.last_offset);
    assert!(opened.last_stable_offset() <= aborted.first_offset);
    opened.state.advance_high_watermark(log.end());
    assert_same(&opened, &log, "once all is committed");
}

/// Writes ten uncommitted records of one key, each in its own segment and leader epoch.
fn write_uncommitted(context: &mut LogContext, directory: &Directory) -> Log {
    context.config.topic.segment_bytes = 1;
    let (mut log, _) = Log::open(context, directory.path(), NOW).unwrap();
    for epoch in 0..10 {
        log.state.set_leader_epoch(Some(epoch));
        log.append_uncommitted(&LogValidator::default(), &one_record(NOW, b"v"), NOW).unwrap();
    }
    log
}

#[test]
fn retention_stops_at_the_high_watermark() {
    for (retention_bytes, retention_ms) in [(Some(1), None), (None, Some(1))] {
        let (directory, mut context) = (Directory::new("retained").unwrap(), replica_context());
        (context.config.topic.retention_bytes, context.config.topic.retention_ms) =
            (retention_bytes, retention_ms);
        let mut log = write_uncommitted(&mut context, &directory);
        for high_watermark in [0, 4, 9] {
            log.state.advance_high_watermark(high_watermark);
            log.enforce_retention(Timestamp::from_millis(i64::MAX)).unwrap();
            assert_eq!(log.start(), high_watermark);
        }
    }
}

#[test]
fn compaction_stops_at_the_high_watermark_and_keeps_the_epochs() {
    let (directory, mut context) =
        (Directory::new("compacted-replica").unwrap(), replica_context());
    context.config.topic.compact = true;
    let mut log = write_uncommitted(&mut context, &directory);
    log.state.advance_high_watermark(6);
    context.config.topic.segment_bytes = 1 << 20;
    log.update_config(context.config.clone());
    let log = Mutex::new(log);
    assert!(compact(&log, NOW).unwrap());
    let log = log.into_inner().unwrap();
    // What remains is the last committed record, and the four above the high watermark.
    assert_eq!(parse(&log.bytes()).count(), 5);
    assert_eq!(open(&directory).leader_epochs().entries().len(), 10);
}

#[test]
fn a_replica_applies_flush_messages_also_after_a_truncation() {
    for (flush_messages, kept) in [(1, 2), (i64::MAX, 1)] {
        let (directory, mut context) =
            (Directory::new("flushed-replica").unwrap(), replica_context());
        (context.config.flush_messages, context.config.topic.segment_bytes) =
            (flush_messages, 1 << 20);
        injection::track_flushes(directory.path());
        let open = || Log::open(&context, directory.path(), NOW).unwrap().0;
        let (mut log, batch) = (open(), crate::self_test::client::batch(&[1], 10).unwrap());
        for _ in 0..3 {
            log.append_uncommitted(&LogValidator::default(), &batch, NOW).unwrap();
        }
        let stored = log.bytes();
        truncate(&mut log, 1).unwrap();
        let fetched = parse(&stored).nth(1).unwrap();
        LocalLogStorage::new(&mut log.local, NOW).append(&fetched, &log.state).unwrap();
        injection::power_failure(injection::Loss::DataAndNames);
        assert_eq!(open().end(), kept);
    }
}
