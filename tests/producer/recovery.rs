//! Loading snapshots and rebuilding the state: which snapshot is loaded, which offsets are
//! replayed, and which snapshots are written.

use crate::log::{AppendOutcome, Log, data_batch, marker, snapshot_entries};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    MarkerKind, MissingSnapshots, Origin, ProducerConfig, ProducerLoadError, ProducerStates,
    ProducerVerdict, Rebuild, RebuildStep, ReloadFrom, SnapshotEntry, snapshot_offset,
};

const ACCEPTED: AppendOutcome = AppendOutcome::Accepted;

/// Returns the steps of a rebuild in which the snapshots at the offsets `valid_snapshots` load,
/// and all others are corrupt.
fn rebuild_steps(
    states: &mut ProducerStates,
    segments: &[i64],
    (log_start, log_end): (i64, i64),
    missing: MissingSnapshots,
    valid_snapshots: &[i64],
) -> Vec<RebuildStep> {
    let base_offsets = segments.iter().copied();
    let rebuild = states.rebuild(base_offsets, log_start, log_end, missing, ReloadFrom::Newest);
    let steps = execute(states, rebuild, valid_snapshots, &[]);
    assert_eq!(states.map_end_offset(), log_end);
    steps
}

/// Executes a rebuild of a log without producers' batches. Each valid snapshot has `entries`.
fn execute(
    states: &mut ProducerStates,
    mut rebuild: Rebuild,
    valid_snapshots: &[i64],
    entries: &[SnapshotEntry],
) -> Vec<RebuildStep> {
    let mut steps = Vec::new();
    while let Some(step) = rebuild.next_step(states) {
        match step {
            RebuildStep::Load(offset) if valid_snapshots.contains(&offset) => {
                let now = Timestamp::from_millis(0);
                states.load_snapshot(offset, entries.iter().copied(), now).unwrap();
            }
            RebuildStep::Load(offset) => assert!(states.forget_snapshot(offset)),
            RebuildStep::Write(offset) => states.snapshot_written(offset),
            _ => {}
        }
        steps.push(step);
        assert!(steps.len() < 100, "{steps:?}");
    }
    steps
}

fn with_snapshots(offsets: &[i64]) -> ProducerStates {
    let mut states = ProducerStates::new(ProducerConfig::default());
    states.list_snapshots(offsets.iter().copied());
    states
}

const fn replay(segment: i64, from: i64, until: i64) -> RebuildStep {
    RebuildStep::Replay { segment, from, until }
}

#[test]
fn a_log_without_snapshots_is_replayed_and_its_last_snapshots_are_written() {
    let mut states = with_snapshots(&[]);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Scan, &[]);
    let expected = [
        replay(0, 0, 10),
        RebuildStep::Write(10),
        replay(10, 10, 20),
        RebuildStep::Write(20),
        replay(20, 20, 25),
        RebuildStep::Write(25),
    ];
    assert_eq!(steps, expected);
}

#[test]
fn a_log_without_snapshots_is_not_replayed_if_missing_snapshots_are_trusted() {
    let mut states = with_snapshots(&[]);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Trust, &[]);
    assert_eq!(steps, [10, 20, 25].map(RebuildStep::Write));
}

#[test]
fn a_log_with_a_snapshot_is_replayed_even_if_missing_snapshots_are_trusted() {
    let mut states = with_snapshots(&[10]);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Trust, &[10]);
    assert_eq!(steps[..2], [RebuildStep::Load(10), replay(10, 10, 20)]);
}

#[test]
fn corrupt_snapshots_are_skipped() {
    let mut states = with_snapshots(&[10, 20, 25]);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Scan, &[10]);
    let expected = [
        RebuildStep::Load(25),
        RebuildStep::Load(20),
        RebuildStep::Load(10),
        replay(10, 10, 20),
        RebuildStep::Write(20),
        replay(20, 20, 25),
        RebuildStep::Write(25),
    ];
    assert_eq!(steps, expected);
}

#[test]
fn a_clean_shutdown_leaves_nothing_to_replay() {
    let mut states = with_snapshots(&[10, 20, 25]);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Scan, &[25]);
    assert_eq!(steps, [RebuildStep::Load(25)]);
}

#[test]
fn snapshots_outside_the_log_are_deleted_and_replay_starts_at_the_log_start_offset() {
    let mut states = with_snapshots(&[10, 11, 20, 30]);
    let steps = rebuild_steps(&mut states, &[10, 20], (12, 25), MissingSnapshots::Scan, &[]);
    let expected = [
        RebuildStep::Delete(vec![10, 11, 30]),
        RebuildStep::Load(20),
        replay(10, 12, 20),
        RebuildStep::Write(20),
        replay(20, 20, 25),
        RebuildStep::Write(25),
    ];
    assert_eq!(steps, expected);
}

/// Restarts a log that has these snapshots, and whose segments before the offset 3 are deleted.
/// They had the only batch of a producer. Returns the loaded snapshots and the result of its retry.
fn retry_after_retention(
    (snapshots, valid_snapshots): (&[i64], &[i64]),
    log_end: i64,
    from: ReloadFrom,
) -> (Vec<i64>, AppendOutcome) {
    let mut log = Log::without_verification();
    assert_eq!(log.append_from_client(&data_batch(7, 0, 0, 2, 0)), ACCEPTED);
    let entries = snapshot_entries(&log.states);

    let mut log = Log::without_verification();
    log.states.list_snapshots(snapshots.iter().copied());
    let rebuild = log.states.rebuild([3], 3, log_end, MissingSnapshots::Scan, from);
    let steps = execute(&mut log.states, rebuild, valid_snapshots, &entries);
    let loads = snapshots.iter().copied().filter(|it| steps.contains(&RebuildStep::Load(*it)));
    (loads.collect(), log.append_from_client(&data_batch(7, 0, 0, 2, log_end)))
}

const RELOADS_OF_A_SNAPSHOT: [ReloadFrom; 5] = [
    ReloadFrom::Newest,
    ReloadFrom::OneBefore,
    ReloadFrom::AtMost(0),
    ReloadFrom::AtMost(3),
    ReloadFrom::AtMost(9),
];

#[test]
fn the_snapshot_at_the_log_start_keeps_the_producers_of_deleted_segments() {
    for log_end in [3, 9] {
        for from in RELOADS_OF_A_SNAPSHOT {
            let result = retry_after_retention((&[3], &[3]), log_end, from);
            assert_eq!(result, (vec![3], AppendOutcome::Duplicate(0, 2)), "{from:?}");
        }
        let result = retry_after_retention((&[3], &[3]), log_end, ReloadFrom::LogStart);
        assert_eq!(result, (vec![], ACCEPTED));
    }
}

#[test]
fn a_log_that_is_purged_to_its_end_gets_a_snapshot() {
    for is_truncation in [false, true] {
        let mut log = Log::without_verification();
        assert_eq!(log.append_as_follower(&data_batch(7, 0, 0, 2, 0)), ACCEPTED);
        let purge = |states: &mut ProducerStates| {
            if is_truncation {
                assert!(!states.truncate(3, 3).must_load);
            } else {
                states.on_log_start(3);
            }
        };
        purge(&mut log.states);
        let imported = ProducerStates::import(ProducerConfig::default(), &log.states.export());
        assert_eq!([log.states.snapshot_due(), imported.unwrap().snapshot_due()], [Some(3); 2]);
        log.states.snapshot_written(3);
        purge(&mut log.states);
        assert_eq!(log.states.snapshot_due(), None);
    }
}

/// The cleared state ends at the log start too, so its end does not show whether that one loaded.
#[test]
fn a_corrupt_snapshot_at_the_log_start_does_not_hide_a_newer_one() {
    for from in RELOADS_OF_A_SNAPSHOT {
        let (_, outcome) = retry_after_retention((&[3, 9], &[9]), 9, from);
        assert_eq!(outcome, AppendOutcome::Duplicate(0, 2), "{from:?}");
        assert_eq!(retry_after_retention((&[3, 9], &[]), 9, from), (vec![3, 9], ACCEPTED));
    }
    assert_eq!(retry_after_retention((&[3, 9], &[9]), 9, ReloadFrom::LogStart), (vec![], ACCEPTED));
}

#[test]
fn a_log_that_never_had_a_producer_is_not_replayed() {
    let mut states = with_snapshots(&[]);
    states.set_map_end_offset(30);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Scan, &[]);
    assert_eq!(steps, [RebuildStep::Write(25)]);
}

/// The snapshot written at shutdown stays valid for the same log, whatever the in-memory state is.
#[test]
fn a_log_that_never_had_a_producer_keeps_the_snapshot_at_its_end_offset() {
    let mut states = with_snapshots(&[10, 25, 30]);
    states.set_map_end_offset(30);
    let steps = rebuild_steps(&mut states, &[0, 10, 20], (0, 25), MissingSnapshots::Scan, &[25]);
    assert_eq!(steps, [RebuildStep::Delete(vec![30]), RebuildStep::Load(25)]);
}

#[test]
fn the_oldest_snapshot_is_loaded_if_none_is_old_enough() {
    let states = with_snapshots(&[10, 20, 30]);
    for (at_most, loaded) in [(9, 10), (10, 10), (25, 20), (40, 30)] {
        assert_eq!(states.snapshot_to_load(ReloadFrom::AtMost(at_most)), Some(loaded), "{at_most}");
    }
}

#[test]
fn a_snapshot_that_is_neither_loaded_nor_dropped_is_skipped() {
    let mut states = with_snapshots(&[10]);
    let mut rebuild = states.rebuild([0, 10], 0, 15, MissingSnapshots::Scan, ReloadFrom::Newest);
    assert_eq!(rebuild.next_step(&mut states), Some(RebuildStep::Load(10)));
    assert_eq!(rebuild.next_step(&mut states), Some(replay(0, 0, 10)));
}

/// The transaction's marker follows the snapshot, and its producer has expired before the
/// truncation.
#[test]
fn a_snapshot_with_an_open_transaction_is_followed_by_a_replay_even_if_the_state_was_empty() {
    for (current_txn_first_offset, next) in [(5, replay(10, 10, 15)), (-1, RebuildStep::Write(15))]
    {
        let entry = SnapshotEntry {
            producer_id: 1,
            producer_epoch: 0,
            last_sequence: 0,
            last_offset: 5,
            offset_delta: 0,
            timestamp: 0,
            coordinator_epoch: -1,
            current_txn_first_offset,
        };
        let mut states = with_snapshots(&[10]);
        states.set_map_end_offset(20);
        let mut rebuild =
            states.rebuild([0, 10], 0, 15, MissingSnapshots::Scan, ReloadFrom::Newest);
        assert_eq!(rebuild.next_step(&mut states), Some(RebuildStep::Load(10)));
        states.load_snapshot(10, [entry], Timestamp::from_millis(0)).unwrap();
        assert_eq!(rebuild.next_step(&mut states), Some(next));
    }
}

#[test]
fn inconsistent_snapshots_are_not_loaded() {
    let valid_entry = SnapshotEntry {
        producer_id: 1,
        producer_epoch: 0,
        last_sequence: 0,
        last_offset: 5,
        offset_delta: 0,
        timestamp: 0,
        coordinator_epoch: -1,
        current_txn_first_offset: -1,
    };
    let mut log = Log::without_verification();
    assert_eq!(log.append_from_client(&data_batch(9, 0, 0, 0, 0)), ACCEPTED);
    let before = log.states.export();
    let mut load = |entries: &[SnapshotEntry]| {
        let now = Timestamp::from_millis(0);
        let result = log.states.load_snapshot(10, entries.iter().copied(), now);
        assert_eq!(log.states.export(), before);
        result.unwrap_err()
    };
    assert_eq!(
        load(&[valid_entry, valid_entry]),
        ProducerLoadError::DuplicateProducer { producer_id: 1 }
    );
    let in_transaction = SnapshotEntry { current_txn_first_offset: 5, ..valid_entry };
    let other = SnapshotEntry { producer_id: 2, ..in_transaction };
    assert_eq!(
        load(&[in_transaction, other]),
        ProducerLoadError::DuplicateTransaction { first_offset: 5 }
    );
    let beyond_end = SnapshotEntry { current_txn_first_offset: 10, ..valid_entry };
    let error =
        ProducerLoadError::TransactionBeyondEnd { producer_id: 1, first_offset: 10, offset: 10 };
    assert_eq!(load(&[beyond_end]), error);
    let before_start = SnapshotEntry { offset_delta: 6, ..valid_entry };
    let error = ProducerLoadError::BeforeStart { producer_id: 1, last_offset: 5, offset_delta: 6 };
    assert_eq!(load(&[before_start]), error);
}

/// Loading a snapshot sizes the producer table exactly, so the table's last page of up to 4,096
/// producers can have any capacity.
#[test]
fn new_producers_are_accepted_after_a_snapshot_of_any_size() {
    let entry = |producer_id| SnapshotEntry {
        producer_id,
        producer_epoch: 0,
        last_sequence: 0,
        last_offset: producer_id,
        offset_delta: 0,
        timestamp: 0,
        coordinator_epoch: -1,
        current_txn_first_offset: -1,
    };
    for loaded in (4_090..=4_098).chain([0, 1, 1_124, 3_640, 8_191]) {
        let mut states = ProducerStates::default();
        let (total, now) = (loaded + 4_096, Timestamp::from_millis(0));
        let entries: Vec<_> = (0..loaded).map(entry).collect();
        states.load_snapshot(loaded, entries, now).unwrap();
        for producer_id in loaded..total {
            let mut append = states.append(Origin::Client);
            assert_eq!(
                append.push(&data_batch(producer_id, 0, 0, 0, producer_id)),
                Ok(ProducerVerdict::New)
            );
            append.commit(now);
        }
        assert!((0..total).all(|id| states.producer(id).is_some()), "{loaded} loaded");
    }
}

#[test]
fn malformed_snapshot_file_names_have_no_offset() {
    for name in ["x.snapshot", ".snapshot", "5.snapshot", "-0000000000000000005.snapshot"] {
        assert_eq!(snapshot_offset(name), None, "{name}");
    }
}

/// A snapshot must be able to store any value that a log can contain.
#[test]
fn a_marker_with_any_coordinator_epoch_can_be_saved_and_loaded() {
    let mut log = Log::with_max_producers(2);
    assert_eq!(log.append_as_follower(&marker(1, 0, MarkerKind::Abort, i32::MIN, 0)), ACCEPTED);
    let now = Timestamp::from_millis(0);
    let entries = snapshot_entries(&log.states);
    let mut loaded = Log::with_max_producers(2);
    assert_eq!(loaded.states.load_snapshot(1, entries, now), Ok(0));
    assert_eq!(loaded.states.producer(1), log.states.producer(1));
    let config = ProducerConfig::default();
    assert!(ProducerStates::import(config, &log.states.export()).is_ok());
}

#[test]
fn extreme_snapshot_values_survive_an_export_and_import() {
    let mut log = Log::with_max_producers(2);
    let saved = SnapshotEntry {
        producer_id: 1,
        producer_epoch: -1,
        last_sequence: -1,
        last_offset: i64::MAX,
        offset_delta: i32::MAX,
        timestamp: i64::MIN,
        coordinator_epoch: i32::MIN,
        current_txn_first_offset: i64::MAX - 1,
    };
    let now = Timestamp::from_millis(0);
    assert_eq!(log.states.load_snapshot(i64::MAX, [saved], now), Ok(0));
    let exported = log.states.export();
    let imported = ProducerStates::import(ProducerConfig::default(), &exported).unwrap();
    assert_eq!(imported.export(), exported);
}

/// After a restart a leader has only the last batch of each producer, unless it replays the log
/// from an older snapshot. Then it also detects retries of older batches.
#[test]
fn a_longer_replay_caches_more_batches_for_duplicate_detection() {
    let mut log = Log::new(ProducerConfig::default());
    let mut snapshots = Vec::new();
    for number in 0..4 {
        assert_eq!(
            log.append_from_client(&data_batch(1, 0, number, number, i64::from(number))),
            ACCEPTED
        );
        snapshots.push(snapshot_entries(&log.states));
        log.states.snapshot_written(i64::from(number) + 1);
    }
    for (from, offset, cached_offsets) in [
        (ReloadFrom::Newest, 4, vec![(3, 3)]),
        (ReloadFrom::OneBefore, 3, vec![(2, 2), (3, 3)]),
        (ReloadFrom::AtMost(2), 2, vec![(1, 1), (2, 2), (3, 3)]),
    ] {
        let mut states = ProducerStates::new(ProducerConfig::default());
        states.list_snapshots(1..=4);
        assert!(states.truncate(0, 4).must_load);
        assert_eq!(states.snapshot_to_load(ReloadFrom::LogStart), None);
        assert_eq!(states.snapshot_to_load(from), Some(offset));
        let saved = &snapshots[usize::try_from(offset).unwrap() - 1];
        let now = Timestamp::from_millis(0);
        states.load_snapshot(offset, saved.iter().copied(), now).unwrap();
        let mut log = Log { states, now: 0 };
        for number in offset..4 {
            let sequence = i32::try_from(number).unwrap();
            assert_eq!(
                log.append_as_follower(&data_batch(1, 0, sequence, sequence, number)),
                ACCEPTED
            );
        }
        assert_eq!(log.cached_batch_offsets(1), cached_offsets);
    }
}
