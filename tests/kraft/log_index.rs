//! `LogIndex`: divergence detection by epochs and offsets, truncation, and snapshots.

use kafka_coordination::kraft::log::LogPosition::{self, Diverging, Snapshot, Valid};
use kafka_coordination::kraft::log::{LogIndex, OffsetAndEpoch};

const fn offset_and_epoch(offset: i64, epoch: i32) -> OffsetAndEpoch {
    OffsetAndEpoch::new(offset, epoch)
}

/// Appends batches, each given as its last offset and its epoch.
fn log(mut log: LogIndex, batches: &[(i64, i32)]) -> LogIndex {
    for (last_offset, epoch) in batches {
        log.append(*last_offset, *epoch);
    }
    log
}

fn with_snapshot(mut log: LogIndex, snapshot: OffsetAndEpoch) -> LogIndex {
    log.add_snapshot(snapshot);
    log
}

/// Adds the snapshot and deletes the log before it.
fn starting_at_snapshot(log: LogIndex, snapshot: OffsetAndEpoch) -> LogIndex {
    let mut log = with_snapshot(log, snapshot);
    log.set_high_watermark(snapshot.offset);
    assert!(log.delete_before(snapshot));
    log
}

#[test]
fn a_fetcher_gets_the_diverging_epoch() {
    let new = LogIndex::new;
    let three_epochs = &[(2, 1), (5, 3), (8, 5)];
    let mut with_empty_epoch = log(new(), three_epochs);
    with_empty_epoch.start_epoch(6);
    let cases: [(LogIndex, (i64, i32), LogPosition); 13] = [
        (log(new(), &[(0, 1)]), (1, 2), Diverging(offset_and_epoch(1, 1))),
        (
            with_snapshot(log(new(), &[(9, 1)]), offset_and_epoch(10, 1)),
            (10, 0),
            Snapshot(offset_and_epoch(10, 1)),
        ),
        (
            starting_at_snapshot(log(new(), &[(1, 1)]), offset_and_epoch(2, 1)),
            (1, 1),
            Snapshot(offset_and_epoch(2, 1)),
        ),
        (starting_at_snapshot(log(new(), &[(1, 1)]), offset_and_epoch(2, 1)), (2, 1), Valid),
        (
            log(LogIndex::after_snapshot(offset_and_epoch(10, 1)), &[(14, 1), (19, 2), (24, 4)]),
            (100, 3),
            Diverging(offset_and_epoch(20, 2)),
        ),
        (
            log(LogIndex::after_snapshot(offset_and_epoch(10, 1)), &[(14, 3)]),
            (100, 2),
            Diverging(offset_and_epoch(10, 1)),
        ),
        (log(new(), &[(0, 1)]), (2, 1), Diverging(offset_and_epoch(1, 1))),
        (log(new(), &[(9, 1), (19, 2)]), (11, 1), Diverging(offset_and_epoch(10, 1))),
        (log(new(), &[(4, 1)]), (4, 1), Valid),
        (log(new(), &[(4, 1)]), (0, 2), Valid),
        (with_empty_epoch, (6, 2), Diverging(offset_and_epoch(3, 1))),
        (
            with_snapshot(log(new(), &[(2, 2), (5, 4)]), offset_and_epoch(3, 2)),
            (4, 3),
            Diverging(offset_and_epoch(3, 2)),
        ),
        (
            LogIndex::after_snapshot(offset_and_epoch(3, 2)),
            (3, 3),
            Snapshot(offset_and_epoch(3, 2)),
        ),
    ];
    for (log, (offset, epoch), expected) in cases {
        assert_eq!(log.position(offset, epoch), expected, "({offset}, {epoch}) in {log:?}");
    }
}

#[test]
fn the_log_end_has_a_new_leaders_epoch_before_its_first_append() {
    let mut log = log(LogIndex::new(), &[(4, 1)]);
    log.start_epoch(3);
    assert_eq!(log.end(), offset_and_epoch(5, 3));
    // The new epoch, which has no records, is truncated.
    log.truncate_to(5).expect("nothing is committed");
    assert_eq!(log.end(), offset_and_epoch(5, 1));
}

#[test]
fn a_log_is_truncated_where_it_diverges_from_the_leaders() {
    let log = log(LogIndex::new(), &[(4, 1), (9, 3)]);
    for (diverging, expected) in [
        (offset_and_epoch(3, 1), 3),
        (offset_and_epoch(7, 1), 5),
        (offset_and_epoch(7, 3), 7),
        (offset_and_epoch(99, 3), 10),
        (offset_and_epoch(8, 2), 5),
        (offset_and_epoch(0, 0), 0),
        (offset_and_epoch(99, 0), 10),
    ] {
        assert_eq!(log.truncation_offset(diverging), expected, "{diverging}");
    }
}

#[test]
fn the_log_before_a_snapshot_is_deleted_if_it_is_committed() {
    let mut log = with_snapshot(log(LogIndex::new(), &[(4, 1), (9, 3)]), offset_and_epoch(7, 3));
    assert!(!log.delete_before(offset_and_epoch(7, 3)), "nothing is committed");
    log.set_high_watermark(8);
    assert!(!log.delete_before(offset_and_epoch(6, 3)), "there is no such snapshot");
    assert!(log.delete_before(offset_and_epoch(7, 3)));
    assert_eq!((log.start_offset(), log.end()), (7, offset_and_epoch(10, 3)));
    assert!(!log.delete_before(offset_and_epoch(7, 3)), "already deleted");
    assert!(log.truncate_to(7).is_err(), "8 is committed");
    assert_eq!(log.end_offset(), 10);
}

/// KAFKA-12460.
#[test]
fn the_high_watermark_never_decreases_and_blocks_truncation() {
    let mut log = log(LogIndex::new(), &[(4, 1), (9, 3)]);
    log.set_high_watermark(8);
    log.set_high_watermark(3);
    assert_eq!(log.high_watermark(), 8);
    log.set_high_watermark(99);
    assert_eq!(log.high_watermark(), 10, "the log ends there");
    let before = log.clone();
    assert!(log.truncate_to(9).is_err());
    assert_eq!(log, before);
}

#[test]
fn a_snapshot_that_is_ahead_of_the_log_replaces_it() {
    for (snapshot, is_ahead) in [
        (offset_and_epoch(10, 3), false),
        (offset_and_epoch(7, 3), false),
        (offset_and_epoch(9, 2), false),
        // The log's records of epoch 3 cannot have been committed.
        (offset_and_epoch(10, 2), true),
        (offset_and_epoch(99, 2), true),
        (offset_and_epoch(11, 3), true),
        (offset_and_epoch(5, 4), true),
        (offset_and_epoch(50, 4), true),
    ] {
        let mut log =
            with_snapshot(log(LogIndex::new(), &[(4, 1), (9, 3)]), offset_and_epoch(5, 1));
        log.set_high_watermark(5);
        assert_eq!(log.is_behind(snapshot), is_ahead, "{snapshot}");
        log.add_snapshot(snapshot);
        assert!(!log.is_behind(snapshot), "{snapshot} is no longer new");
        let before = log.clone();
        assert_eq!(log.truncate_to_latest_snapshot(), is_ahead, "{snapshot}");
        if is_ahead {
            assert_eq!(log, LogIndex::after_snapshot(snapshot));
            assert_eq!(log.end(), snapshot);
        } else {
            assert_eq!(log, before);
        }
    }
}

#[test]
fn snapshots_are_sorted_and_deduplicated() {
    let mut log = log(LogIndex::new(), &[(9, 1)]);
    assert_eq!(log.latest_snapshot(), None);
    for snapshot in [offset_and_epoch(6, 1), offset_and_epoch(3, 1), offset_and_epoch(6, 1)] {
        log.add_snapshot(snapshot);
    }
    assert_eq!(
        (log.latest_snapshot(), log.snapshots()),
        (Some(offset_and_epoch(6, 1)), &[offset_and_epoch(3, 1), offset_and_epoch(6, 1)][..])
    );
}

/// After a restart, only the snapshots show which offsets are committed.
#[test]
fn the_log_is_not_truncated_below_a_snapshot() {
    let mut log = with_snapshot(log(LogIndex::new(), &[(4, 1), (9, 3)]), offset_and_epoch(5, 1));
    assert_eq!((log.high_watermark(), log.committed_offset()), (0, 5));
    assert!(log.truncate_to(4).is_err());
    log.truncate_to(5).expect("the snapshot ends there");
    assert_eq!(log.end(), offset_and_epoch(5, 1));
    // A snapshot that is ahead of the log does not count until it has replaced the log.
    assert_eq!(with_snapshot(log, offset_and_epoch(20, 4)).committed_offset(), 0);
}
