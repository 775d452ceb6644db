//! Retention by size: where the log starts, and that deleted records stay deleted.

use super::crash::{NOW, log_context};
use crate::log::{Log, LogContext, flush};
use crate::self_test::client::batch;
use crate::tests::crash::Directory;
use std::sync::Mutex;

/// Writes ten batches of about 170 bytes, three to a segment.
fn write_log(context: &LogContext, directory: &Directory) -> Log {
    let (mut log, _) = Log::open(context, directory.path(), NOW).unwrap();
    for _ in 0..10 {
        log.produce(&batch(&[1], 100).unwrap(), NOW).unwrap();
    }
    log
}

#[test]
fn retention_bytes_deletes_whole_segments_and_zero_empties_the_log() {
    for (retention_bytes, start) in [(700, 3), (600, 6), (1, 9), (0, 10)] {
        let (directory, mut context) = (Directory::new("by-size").unwrap(), log_context(None));
        context.config.topic.retention_bytes = Some(retention_bytes);
        let mut log = write_log(&context, &directory);
        log.enforce_retention(NOW).unwrap();
        let (opened, _) = Log::open(&log_context(None), directory.path(), NOW).unwrap();
        assert_eq!((log.start(), opened.start(), opened.end()), (start, start, 10));
    }
}

#[test]
fn records_beyond_the_maximum_size_do_not_return_when_it_is_raised() {
    let directory = Directory::new("raised").unwrap();
    let log = write_log(&log_context(Some(400)), &directory);
    let (opened, _) = Log::open(&log_context(None), directory.path(), NOW).unwrap();
    assert_eq!((log.start(), opened.start()), (6, 6));
    let deleted = directory.files("deleted").unwrap();
    assert_eq!(deleted.iter().filter(|it| it.to_string_lossy().contains(".log.")).count(), 2);
    flush(&Mutex::new(opened)).unwrap();
    assert!(directory.files("deleted").unwrap().is_empty());
}
