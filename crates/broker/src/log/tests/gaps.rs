//! Gaps between segments: those of the cleaner are accepted, and the log ends at lost records.

use super::crash::{NOW, log_context};
use super::leader::{marker, parse};
use crate::log::follower::LocalLogStorage;
use crate::log::{LastShutdown, Log, LogContext, LogResources, compact, flush};
use crate::records::tests::one_record;
use crate::self_test::client::{BatchProducer, batch_from};
use crate::storage::disk::injection::{self, Loss};
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::TransactionVersion;
use kafka_coordination::broker::LogStorage;
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";

/// A single node and a member of a cluster, with segments of four batches, after a crash.
fn modes() -> [(LogContext, LastShutdown); 2] {
    [(false, LastShutdown::Unclean), (true, LastShutdown::Reported)].map(|(is_replicated, it)| {
        let resources = Arc::new(LogResources { is_replicated, ..LogResources::default() });
        let mut context = LogContext { resources, ..log_context(None) };
        context.config.topic.segment_bytes = 4 * record(0, 0).len() as u64;
        (context, it)
    })
}

fn record(key: u8, offset: i64) -> Vec<u8> {
    let header = BatchHeader::new(Timestamp::from_millis(NOW.as_millis() + offset));
    encode_records(header, [(&[key][..], Some(&b"value"[..]))]).unwrap()
}

/// Appends until the log ends at `end`. The last record of each segment has the same key.
fn append_until(log: &mut Log, end: u8) {
    for offset in u8::try_from(log.end()).unwrap()..end {
        let key = if offset % 4 == 3 { u8::MAX } else { offset };
        log.produce(&record(key, offset.into()), NOW).unwrap();
    }
}

fn write_log(context: &LogContext, directory: &Directory, end: u8) -> Log {
    let (mut log, _) = Log::open(context, directory.path(), NOW).unwrap();
    append_until(&mut log, end);
    log
}

fn offsets(log: &Log) -> Vec<i64> {
    parse(&log.bytes()).map(|batch| batch.header().base_offset).collect()
}

fn file(directory: &Directory, base: i64, extension: &str) -> PathBuf {
    directory.path().join(format!("{base:020}.{extension}"))
}

fn keep_batches(path: &Path, is_kept: impl Fn(i64) -> bool) {
    let bytes = fs::read(path).unwrap();
    let kept = parse(&bytes).filter(|batch| is_kept(batch.header().base_offset));
    fs::write(path, kept.flat_map(|batch| batch.bytes()).copied().collect::<Vec<_>>()).unwrap();
}

/// Kafka deletes these files when it opens a log.
fn remove_deleted_files(directory: &Directory) {
    directory.files("deleted").unwrap().iter().for_each(|it| fs::remove_file(it).unwrap());
}

#[test]
fn the_gaps_of_the_cleaner_are_accepted_whatever_the_checkpoints_and_the_policy_say() {
    let recovery_points = [None, Some("0\n0\n"), Some("0\n1\norders 0 0\n"), Some("malformed")];
    for (context, shutdown) in modes() {
        let (directory, mut compacted) = (Directory::new("cleaned").unwrap(), context.clone());
        (compacted.config.topic.compact, compacted.config.topic.delete) = (true, false);
        let log = Mutex::new(write_log(&compacted, &directory, 18));
        // The flush then leaves the `.unflushed.deleted` files, as one does during a truncation.
        lock(&log).local.files.as_mut().unwrap().recovery_point = 16;
        assert!(compact(&log, NOW).unwrap());
        let expected = offsets(&lock(&log));
        assert_eq!(expected.len(), 15);
        for content in recovery_points {
            let copy = directory.copy_as_if_crashed("cleaned-copy").unwrap();
            let path = copy.path().join(RECOVERY_POINTS);
            content.map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it)).unwrap();
            assert!(!copy.path().join(CLEANER_OFFSETS).exists());
            // The second start reads the checkpoints of the first.
            for _ in 0..2 {
                let (opened, _) = Log::open_after(shutdown, &context, copy.path(), NOW).unwrap();
                assert_eq!(offsets(&opened), expected, "{shutdown:?}, {content:?}");
            }
        }
    }
}

/// The newer value may be only in the page cache, though a later fsync succeeds.
#[test]
fn the_cleaner_removes_no_value_after_a_failed_fsync() {
    for (mut context, _) in modes() {
        (context.config.topic.compact, context.config.topic.delete) = (true, false);
        let directory = Directory::new("failed-cleaning").unwrap();
        let log = Mutex::new(write_log(&context, &directory, 10));
        injection::fail_next_fsync();
        let has_failed = [(); 2].map(|()| compact(&log, NOW).is_err());
        injection::clear();
        assert_eq!((has_failed, offsets(&lock(&log))), ([true; 2], (0..10).collect()));
        assert!(compact(&log, NOW).unwrap());
    }
}

#[test]
fn the_gaps_that_a_follower_has_replicated_are_accepted() {
    let ([_, (context, shutdown)], directory) = (modes(), Directory::new("replicated").unwrap());
    let mut log = write_log(&context, &directory, 4);
    append_as_follower(&mut log, 10).unwrap();
    let (opened, _) = Log::open_after(shutdown, &context, directory.path(), NOW).unwrap();
    assert_eq!(offsets(&opened), [0, 1, 2, 3, 10]);
}

fn append_as_follower(log: &mut Log, offset: i64) -> Result<(), ErrorCode> {
    let mut bytes = one_record(NOW, b"v");
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    let batch = RecordBatch::read(&bytes).unwrap();
    LocalLogStorage::new(&mut log.local, NOW).append(&batch, &log.state)
}

/// The next leader may have records where the previous one had a gap.
#[test]
fn a_failed_append_after_a_gap_leaves_room_for_lower_offsets() {
    let [_, (context, shutdown)] = modes();
    for operations in 0.. {
        let directory = Directory::new("failed-gap").unwrap();
        let mut log = write_log(&context, &directory, 4);
        injection::crash_after(operations);
        let appended = append_as_follower(&mut log, 10);
        injection::clear();
        if appended.is_ok() {
            break;
        }
        append_as_follower(&mut log, 4).unwrap();
        let (opened, _) = Log::open_after(shutdown, &context, directory.path(), NOW).unwrap();
        assert_eq!(offsets(&opened), [0, 1, 2, 3, 4], "{operations}");
    }
}

/// The names of the new segments are durable, but neither their bytes nor those of their indexes.
#[test]
fn the_log_ends_where_a_power_failure_has_shortened_a_sealed_segment() {
    for (mut context, shutdown) in modes() {
        for (compact, kept_bytes) in [(false, 0), (true, 0), (false, 100)] {
            context.config.topic.compact = compact;
            let directory = Directory::new("short").unwrap();
            injection::track_flushes(directory.path());
            let log = Mutex::new(write_log(&context, &directory, 5));
            flush(&log).and_then(|()| lock(&log).store_checkpoints()).unwrap();
            append_until(&mut lock(&log), 14);
            let [short, later] = [4, 8].map(|it| fs::read(file(&directory, it, "log")).unwrap());
            injection::power_failure(Loss::Data);
            fs::write(file(&directory, 4, "log"), &short[..kept_bytes]).unwrap();
            fs::write(file(&directory, 8, "log"), &later).unwrap();

            let end = 4 + i64::from(kept_bytes > 0);
            for operations in 0.. {
                let copy = directory.copy_as_if_crashed("short-copy").unwrap();
                let open = || Log::open_after(shutdown, &context, copy.path(), NOW);
                injection::crash_after(operations);
                drop(open());
                let has_crashed = injection::is_failing();
                injection::clear();
                let (mut opened, _) = open().unwrap();
                assert_eq!(offsets(&opened), (0..end).collect::<Vec<_>>(), "{operations}");
                assert_eq!(fs::read(file(&copy, 8, "log.damaged")).unwrap(), later);
                append_until(&mut opened, 10);
                assert_eq!(offsets(&open().unwrap().0), (0..10).collect::<Vec<_>>());
                if !has_crashed {
                    break;
                }
            }
        }
    }
}

#[test]
fn the_log_ends_at_a_segment_whose_index_points_beyond_it() {
    for (context, shutdown) in modes() {
        let directory = Directory::new("beyond").unwrap();
        write_log(&context, &directory, 10);
        remove_deleted_files(&directory);
        keep_batches(&file(&directory, 4, "log"), |offset| offset < 6);
        let (opened, _) = Log::open_after(shutdown, &context, directory.path(), NOW).unwrap();
        assert_eq!(offsets(&opened), [0, 1, 2, 3, 4, 5]);
    }
}

#[test]
fn a_single_node_keeps_all_that_it_cuts_also_the_second_time() {
    let ([(context, _), _], directory) = (modes(), Directory::new("kept").unwrap());
    let (path, batch_bytes) = (file(&directory, 0, "log"), record(0, 0).len());
    let mut cut = Vec::new();
    for end in [5, 6] {
        write_log(&context, &directory, end);
        let mut bytes = fs::read(&path).unwrap();
        bytes[batch_bytes + 30] ^= end;
        fs::write(&path, &bytes).unwrap();
        cut.extend([bytes.split_off(batch_bytes), fs::read(file(&directory, 4, "log")).unwrap()]);
        assert_eq!(offsets(&Log::open(&context, directory.path(), NOW).unwrap().0), [0]);
    }
    let kept: Vec<_> = directory.files("damaged").unwrap().iter().flat_map(fs::read).collect();
    assert!(cut.iter().all(|bytes| kept.contains(bytes)));
}

#[test]
fn a_flushed_segment_whose_index_points_beyond_it_is_reported() {
    for (context, _) in modes() {
        let directory = Directory::new("emptied").unwrap();
        write_log(&context, &directory, 10).shut_down().unwrap();
        fs::write(file(&directory, 4, "log"), []).unwrap();
        let open = || Log::open_after(LastShutdown::Clean, &context, directory.path(), NOW);
        let before = directory.contents();
        let error = open().map(drop).unwrap_err().to_string();
        assert!(error.contains("4.log: damaged at byte 0: records are missing"), "{error}");
        assert!(directory.contents() == before);
        for index in ["index", "timeindex"] {
            fs::remove_file(file(&directory, 4, index)).unwrap();
        }
        assert_eq!(offsets(&open().unwrap().0), [0, 1, 2, 3, 8, 9]);
    }
}

/// Kafka's cleaner does not see that a batch below the log start offset is aborted.
#[test]
fn a_transaction_whose_marker_was_cleaned_below_the_log_start_is_not_open() {
    let [_, (mut context, shutdown)] = modes();
    context.config.topic.segment_bytes = 1 << 20;
    let write = |log: &mut Log, id, sequence| {
        let producer = BatchProducer { id, epoch: 0, sequence, transactional: true };
        log.produce(&batch_from(producer, &[NOW.as_millis()], 10).unwrap(), NOW).unwrap();
    };
    // The snapshots that remain: none, one inside the transaction, and one at the log end.
    for snapshot in [None, Some(1), Some(5)] {
        let directory = Directory::new("unmarked").unwrap();
        let mut log = write_log(&context, &directory, 0);
        write(&mut log, 1, 0);
        log.shut_down().unwrap();
        let abort = marker(ProducerKey::new(1, 0), false, TransactionVersion::V0);
        log.end_transaction(&abort, NOW).unwrap();
        append_until(&mut log, 4);
        write(&mut log, 2, 0);
        log.delete_records(3, NOW).unwrap();
        log.shut_down().unwrap();
        keep_batches(&file(&directory, 0, "log"), |offset| offset != 1);
        for offset in [1, 5].into_iter().filter(|it| Some(*it) != snapshot) {
            fs::remove_file(file(&directory, offset, "snapshot")).unwrap();
        }
        let (mut opened, _) = Log::open_after(shutdown, &context, directory.path(), NOW).unwrap();
        assert_eq!((opened.start(), opened.last_stable_offset()), (3, 4), "{snapshot:?}");
        write(&mut opened, 1, 1);
    }
}

/// Kafka can replace a segment with several, and renames them to `.swap` from the last to the first.
#[test]
fn a_replacement_is_discarded_while_one_of_its_segments_is_named_cleaned() {
    for (context, shutdown) in modes() {
        let directory = Directory::new("half-swapped").unwrap();
        drop(write_log(&context, &directory, 10));
        let segments = directory.files("log").unwrap();
        for (base, extension) in [(0, "log.cleaned"), (2, "log.swap")] {
            let path = file(&directory, base, extension);
            fs::copy(file(&directory, 0, "log"), &path).unwrap();
            keep_batches(&path, |offset| (base..base + 2).contains(&offset));
        }
        let (opened, _) = Log::open_after(shutdown, &context, directory.path(), NOW).unwrap();
        assert_eq!(offsets(&opened), (0..10).collect::<Vec<_>>());
        let files = ["log", "cleaned", "swap"].map(|it| directory.files(it).unwrap());
        assert_eq!(files, [segments, Vec::new(), Vec::new()]);
    }
}

/// Kafka trusts a flushed segment, and a start after a kill would cut the log at these bytes.
#[test]
fn a_roll_cuts_what_an_append_has_left_whose_rollback_failed() {
    for (context, shutdown) in modes() {
        let directory = Directory::new("failed-rollback").unwrap();
        let mut log = write_log(&context, &directory, 3);
        let (path, large) = (file(&directory, 0, "log"), [(&[3][..], Some(&[0; 100][..]))]);
        let sealed = fs::read(&path).unwrap();
        injection::crash_after(0);
        log.produce(&record(3, 3), NOW).unwrap_err();
        injection::clear();
        assert!(fs::read(&path).unwrap().len() > sealed.len());
        log.produce(&encode_records(BatchHeader::new(NOW), large).unwrap(), NOW).unwrap();
        assert_eq!(fs::read(&path).unwrap(), sealed);
        let (opened, _) = Log::open_after(shutdown, &context, directory.path(), NOW).unwrap();
        assert_eq!(offsets(&opened), [0, 1, 2, 3]);
    }
}
