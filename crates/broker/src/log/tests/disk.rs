//! The file operations of a log, and a disk that is full for a while.

use crate::log::{LastShutdown, Log, LogContext, LogResources, flush, sync_awaited};
use crate::memory::budget::Budget;
use crate::self_test::client::batch;
use crate::storage::disk::hold::Hold;
use crate::storage::disk::injection::{self, AFTER_FSYNC};
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::{ErrorCode, Timestamp};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

const NOW: Timestamp = Timestamp::from_millis(1_000);

fn log_context(segment_bytes: u64) -> LogContext {
    let mut context = LogContext::default();
    context.config.topic.segment_bytes = segment_bytes;
    context
}

#[test]
fn appends_fail_on_a_full_disk_and_resume_afterwards() {
    let context = log_context(200);
    let directory = Directory::new("disk").unwrap();
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    let mut append = || log.produce(&batch(&[1], 20_000).unwrap(), NOW).map(|it| it.offsets.start);
    assert_eq!(append(), Ok(0));
    injection::fill_disk(directory.path());
    for _ in 0..3 {
        assert_eq!(append(), Err(ErrorCode::KafkaStorageError));
    }
    injection::clear();
    assert_eq!((append(), append()), (Ok(1), Ok(2)));
    let (opened, _) = Log::open(&context, directory.path(), NOW).unwrap();
    assert_eq!((opened.start(), opened.end()), (0, 3));
}

/// A partial batch remains when a failed write cannot be rolled back.
#[test]
fn the_next_append_removes_a_partial_batch() {
    let context = log_context(1_000);
    let directory = Directory::new("part").unwrap();
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    for end in 1..4 {
        log.produce(&batch(&[1], 100).unwrap(), NOW).unwrap();
        let crashed_copy = directory.copy_as_if_crashed("part-image").unwrap();
        let (opened, recovered) = Log::open(&context, crashed_copy.path(), NOW).unwrap();
        assert_eq!((opened.end(), recovered.truncated_bytes), (end, 0));
        injection::crash_after(0);
        log.produce(&batch(&[1], 100).unwrap(), NOW).unwrap_err();
        injection::clear();
        let file = directory.files("log").unwrap().pop().unwrap();
        assert!(fs::read(file).unwrap().len() > log.size());
    }
    log.shut_down().unwrap();
    assert_eq!(fs::read(&directory.files("log").unwrap()[0]).unwrap(), log.bytes());
}

#[test]
fn an_append_is_one_file_operation_while_few_files_are_open() {
    let open_files = Arc::new(Budget::new(2));
    let resources = LogResources { open_files: Arc::clone(&open_files), ..LogResources::default() };
    let context = LogContext { resources: Arc::new(resources), ..log_context(1 << 20) };
    let directories = [0, 1, 2].map(|it| Directory::new(&format!("open-{it}")).unwrap());
    let mut logs = directories.each_ref().map(|it| Log::open(&context, it.path(), NOW).unwrap().0);
    let append = |log: &mut Log| log.produce(&batch(&[1], 100).unwrap(), NOW).is_ok();
    assert!((0..2).all(|_| logs.iter_mut().all(append)));
    assert_eq!(open_files.used(), 2);
    let with_one_operation = logs.each_mut().map(|log| {
        injection::crash_after(1);
        append(log)
    });
    injection::clear();
    assert_eq!(with_one_operation, [true, true, false]);
    for expected in [2, 0] {
        for log in &mut logs {
            log.release_if_idle().unwrap();
        }
        assert_eq!(open_files.used(), expected);
    }
}

#[test]
fn a_clean_start_and_shutdown_touch_no_file_of_an_unchanged_log() {
    let (context, directory) = (log_context(1 << 20), Directory::new("unchanged").unwrap());
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    for _ in 0..500 {
        log.produce(&batch(&[1], 10_000).unwrap(), NOW).unwrap();
    }
    log.shut_down().unwrap();
    injection::crash_after(0);
    let opened = Log::open_after(LastShutdown::Clean, &context, directory.path(), NOW);
    let (mut opened, stats) = opened.unwrap();
    opened.shut_down().unwrap();
    injection::clear();
    assert!(opened.bytes() == log.bytes());
    assert!(stats.batches_replayed < 105, "{stats:?}");
    assert!(opened.local.segments.memory_bytes() < 2_000);
}

#[test]
fn the_recovery_point_does_not_rise_once_the_disk_has_failed() {
    let directory = Directory::new("failed").unwrap();
    let log = Mutex::new(Log::open(&log_context(200), directory.path(), NOW).unwrap().0);
    let recovery_points = [false, false, true].map(|has_failed| {
        lock(&log).produce(&batch(&[1], 200).unwrap(), NOW).unwrap();
        injection::HAS_DISK_FAILED.set(has_failed);
        flush(&log).unwrap();
        lock(&log).local.files.as_ref().unwrap().recovery_point
    });
    injection::clear();
    assert_eq!(recovery_points, [0, 1, 1]);
}

/// The system reports lost writes to only one of two fsyncs. Here the shared fsync has that error, and
/// has not recorded it yet when the roll's own fsync succeeds.
#[test]
fn a_roll_has_the_outcome_of_an_fsync_that_overlaps_its_own() {
    for fails in [false, true] {
        let (mut context, directory) = (log_context(200), Directory::new("overlap").unwrap());
        context.config.flush_messages = 1;
        let log = Mutex::new(Log::open(&context, directory.path(), NOW).unwrap().0);
        let append = || lock(&log).produce(&batch(&[1], 200).unwrap(), NOW).map(drop);
        append().unwrap();
        let hold = Hold::new(&directory.files("log").unwrap()[0]);
        thread::scope(|threads| {
            let shared = threads.spawn(|| {
                if fails {
                    injection::fail_next_fsync();
                }
                sync_awaited(&log, NOW).1
            });
            while !hold.is_reached() && !shared.is_finished() {
                thread::sleep(Duration::from_millis(1));
            }
            hold.let_later_ones_pass();
            let mut hold = Some(hold);
            AFTER_FSYNC.set(Some(Box::new(move |_| drop(hold.take()))));
            let rolled = append();
            AFTER_FSYNC.set(None);
            assert_eq!((rolled.is_err(), shared.join().unwrap().is_err()), (fails, fails));
        });
        // A snapshot would make the next start acknowledge the retry of the lost batch.
        let count = |extension| directory.files(extension).unwrap().len();
        assert_eq!((count("log"), count("snapshot")), if fails { (1, 0) } else { (2, 1) });
    }
}
