//! A client may retry all five batches that it has in flight, but a snapshot of Kafka's has only the last.

use super::crash::NOW;
use crate::log::follower::LocalLogStorage;
use crate::log::{LastShutdown, Log, LogContext};
use crate::self_test::client::{BatchProducer, batch, batch_from};
use crate::tests::crash::Directory;
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::LogStorage;
use kafka_coordination::producer::{Snapshot, encode_snapshot};
use std::fs;

/// A log whose segments have this size.
fn new_log(name: &str, segment_bytes: u64) -> (Log, LogContext, Directory) {
    let (mut context, directory) = (LogContext::default(), Directory::new(name).unwrap());
    context.config.topic.segment_bytes = segment_bytes;
    (Log::open(&context, directory.path(), NOW).unwrap().0, context, directory)
}

/// Returns the offset of the batch, and whether it is a duplicate.
fn produce(log: &mut Log, sequence: i32) -> Result<(i64, bool), ErrorCode> {
    let producer = BatchProducer { id: 0, epoch: 0, sequence, transactional: false };
    let appended = log.produce(&batch_from(producer, &[NOW.as_millis()], 10).unwrap(), NOW)?;
    Ok((appended.offsets.start, appended.is_duplicate))
}

fn produce_new(log: &mut Log, sequences: impl IntoIterator<Item = i32>) {
    for sequence in sequences {
        let end = log.end();
        assert_eq!(produce(log, sequence), Ok((end, false)));
    }
}

fn fill(log: &mut Log, kilobytes: usize) {
    for _ in 0..kilobytes / 100 {
        log.produce(&batch(&[NOW.as_millis()], 100_000).unwrap(), NOW).unwrap();
    }
}

fn restart(mut log: Log, context: &LogContext, directory: &Directory) -> Log {
    log.shut_down().unwrap();
    Log::open_after(LastShutdown::Clean, context, directory.path(), NOW).unwrap().0
}

/// Keeps only the last entry of each snapshot, as Kafka writes it for one producer.
fn shorten_snapshots(directory: &Directory) {
    for path in directory.files("snapshot").unwrap() {
        let last = Snapshot::parse(&fs::read(&path).unwrap()).unwrap().iter().last();
        let mut bytes = Vec::new();
        encode_snapshot(last.into_iter(), &mut bytes);
        fs::write(path, bytes).unwrap();
    }
}

/// The sequences up to 9 that get their original offset, which is `first_offset` for sequence 0.
fn duplicates(log: &mut Log, first_offset: i64) -> Vec<i32> {
    let is_duplicate = |it: &i32| produce(log, *it) == Ok((first_offset + i64::from(*it), true));
    (0..10).filter(is_duplicate).collect()
}

#[test]
fn five_batches_are_duplicates_after_each_clean_restart_of_a_large_log() {
    let (mut log, context, directory) = new_log("retries-clean", 1 << 30);
    fill(&mut log, 2_000);
    let first_offset = log.end();
    produce_new(&mut log, 0..10);
    for _ in 0..3 {
        log = restart(log, &context, &directory);
        assert_eq!(duplicates(&mut log, first_offset), [5, 6, 7, 8, 9]);
        fill(&mut log, 100);
    }
}

#[test]
fn five_batches_are_duplicates_after_a_crash_with_a_snapshot_before_each() {
    let (mut log, context, directory) = new_log("retries-crash", 1);
    produce_new(&mut log, 0..10);
    let (mut opened, _) = Log::open(&context, directory.path(), NOW).unwrap();
    assert_eq!(duplicates(&mut opened, 0), [5, 6, 7, 8, 9]);
}

#[test]
fn the_five_batches_before_a_truncation_are_duplicates() {
    let (mut log, _, _directory) = new_log("retries-truncation", 1);
    produce_new(&mut log, 0..13);
    let mut storage = LocalLogStorage::new(&mut log.local, NOW);
    storage.truncate(10).unwrap();
    log.state.recover(&mut storage, 0, 10, NOW).unwrap();
    let window = log.state.producers().producer(0).unwrap().window();
    assert_eq!(window.iter().map(|it| it.last_offset).collect::<Vec<_>>(), [5, 6, 7, 8, 9]);
}

#[test]
fn a_clean_start_reads_one_mebibyte_for_retries() {
    let (mut log, context, directory) = new_log("retries-limit", 1 << 30);
    for sequence in 0..5 {
        fill(&mut log, 400);
        produce_new(&mut log, [sequence]);
    }
    let sequences = |log: &Log| -> Vec<_> {
        log.state
            .producers()
            .producer(0)
            .unwrap()
            .window()
            .iter()
            .map(|it| it.last_sequence)
            .collect()
    };
    let mut log = restart(log, &context, &directory);
    assert_eq!(sequences(&log), [0, 1, 2, 3, 4]);
    log.shut_down().unwrap();
    shorten_snapshots(&directory);
    let opened = Log::open_after(LastShutdown::Clean, &context, directory.path(), NOW);
    assert_eq!(sequences(&opened.unwrap().0), [2, 3, 4]);
}

/// Otherwise its next batch would be dropped as a duplicate.
#[test]
fn the_batches_from_before_a_producer_expired_are_not_restored() {
    let (mut log, context, directory) = new_log("retries-expired", 1 << 30);
    produce_new(&mut log, 0..3);
    log.expire_producers(NOW.saturating_add(2 * 86_400_000));
    produce_new(&mut log, [0]);
    produce_new(&mut restart(log, &context, &directory), 1..3);
}

#[test]
fn a_damaged_batch_before_the_snapshot_is_not_restored() {
    let (mut log, context, directory) = new_log("retries-damaged", 1);
    produce_new(&mut log, 0..10);
    log.shut_down().unwrap();
    shorten_snapshots(&directory);
    let path = directory.files("log").unwrap().remove(7);
    let mut bytes = fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
    let opened = Log::open_after(LastShutdown::Clean, &context, directory.path(), NOW);
    assert_eq!(duplicates(&mut opened.unwrap().0, 0), [9]);
}

#[test]
fn five_batches_of_old_records_are_duplicates_after_a_restart() {
    let (mut log, context, directory) = new_log("retries-old", 1 << 30);
    let produce_old = |log: &mut Log, sequence| {
        let producer = BatchProducer { id: 0, epoch: 0, sequence, transactional: false };
        let appended = log.produce(&batch_from(producer, &[1], 10).unwrap(), NOW).unwrap();
        (appended.offsets.start, appended.is_duplicate)
    };
    for sequence in 0..10 {
        assert_eq!(produce_old(&mut log, sequence), (sequence.into(), false));
    }
    let mut log = restart(log, &context, &directory);
    for sequence in 5..10 {
        assert_eq!(produce_old(&mut log, sequence), (sequence.into(), true));
    }
}

#[test]
fn a_batch_of_old_records_that_is_deleted_is_a_duplicate_after_a_restart() {
    let (directory, mut context) = (Directory::new("retries-gone").unwrap(), LogContext::default());
    context.config.topic.retention_ms = Some(86_400_000);
    let producer = BatchProducer { id: 0, epoch: 0, sequence: 0, transactional: false };
    let old = batch_from(producer, &[NOW.as_millis(); 2], 10).unwrap();
    let now = NOW.saturating_add(3 * 86_400_000);
    let (mut log, _) = Log::open(&context, directory.path(), now).unwrap();
    log.produce(&old, now).unwrap();
    log.enforce_retention(now).unwrap();
    assert_eq!((log.start(), log.end()), (2, 2));

    let (mut opened, _) = Log::open(&context, directory.path(), now).unwrap();
    opened.expire_producers(now);
    let appended = opened.produce(&old, now).unwrap();
    assert_eq!((appended.offsets.start, appended.is_duplicate), (0, true));
}
