//! A log whose disk is full for a while.

use crate::log::{Log, LogContext};
use crate::self_test::client::batch;
use crate::tests::crash::Directory;
use kafka_coordination::{ErrorCode, Timestamp};
use std::fs;
use std::os::unix::fs::symlink;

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
    let mut append = || log.produce(&batch(&[1], 100).unwrap(), NOW);
    assert_eq!(append().map(|it| it.offsets.start), Ok(0));
    // Writes to the second segment fail with ENOSPC.
    let full = directory.path().join("00000000000000000001.log");
    symlink("/dev/full", &full).unwrap();
    for _ in 0..3 {
        assert_eq!(append().map(|it| it.offsets.start), Err(ErrorCode::KafkaStorageError));
    }
    fs::remove_file(full).unwrap();
    assert_eq!(append().map(|it| it.offsets.start), Ok(1));
    assert_eq!(append().map(|it| it.offsets.start), Ok(2));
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
        let file = directory.files("log").unwrap().pop().unwrap();
        let mut bytes = fs::read(&file).unwrap();
        bytes.extend([7; 50]);
        fs::write(file, bytes).unwrap();
    }
}
