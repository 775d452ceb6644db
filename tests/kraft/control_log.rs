//! `ControlLog`: the voter sets in a log, and which offsets are re-read after a truncation or
//! snapshot.

use crate::events::events;
use crate::nodes::{key, key_with_directory, voter, voters};
use crate::quorum::control_log;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    ControlBatch, ControlLog, ControlLogError, ControlRecord, ControlRecordType, LeaderChange,
    LogHistory, MetadataBatches, NextRead, OffsetAndEpoch, SnapshotHeader, VoterHistory,
};
use kafka_coordination::kraft::voters::{KRaftVersion, UnknownKRaftVersion, VoterSet};

fn leader_change() -> ControlRecord {
    ControlRecord::LeaderChange(LeaderChange::default())
}

fn version_record() -> ControlRecord {
    ControlRecord::KRaftVersion(KRaftVersion::V1)
}

fn voters_record(ids: impl IntoIterator<Item = i32>) -> ControlRecord {
    ControlRecord::Voters(voters(ids))
}

#[test]
fn a_batch_at_an_unexpected_offset_is_rejected() {
    let mut log = ControlLog::new(VoterSet::empty());
    log.on_data(0, 4).unwrap();
    let before = log.clone();
    for base_offset in [-1, 0, 4, 6, i64::MAX] {
        let error = ControlLogError::Position { expected: 5, base_offset };
        assert_eq!(log.on_control_batch(base_offset, &[voters_record([1])]), Err(error));
        assert_eq!(log.on_data(base_offset, base_offset), Err(error));
    }
    assert!(log.on_data(5, 4).is_err() && log.on_control_batch(5, &[]).is_err());
    assert_eq!(log, before);
}

// A deposed leader truncates its uncommitted records, and the new leader's records replace them.
#[test]
fn control_records_at_truncated_offsets_are_re_read() {
    let mut log = ControlLog::new(VoterSet::empty());
    log.on_control_batch(0, &[leader_change(), version_record(), voters_record([1, 2, 3])])
        .unwrap();
    log.on_control_batch(3, &[voters_record([1, 2])]).unwrap();
    log.on_data(4, 60).unwrap();
    log.truncate_to(3);
    assert_eq!((log.next_offset(), log.voters()), (3, &voters([1, 2, 3])));
    assert_eq!(log.next_read(None, 0, 5), NextRead::Log { from: 3 });
    log.on_control_batch(3, &[leader_change(), voters_record([1, 2, 3, 4])]).unwrap();
    assert_eq!((log.voters(), log.voters_offset()), (&voters([1, 2, 3, 4]), Some(4)));
}

// Kafka's `KRaftControlRecordStateMachine` trims its history at the snapshot's end offset, and
// loses the voter set just before that offset.
#[test]
fn trimming_at_a_snapshot_keeps_the_voter_set_for_its_header() {
    let mut log = ControlLog::new(VoterSet::empty());
    log.on_control_batch(0, &[version_record(), voters_record([1])]).unwrap();
    log.on_control_batch(2, &[voters_record([1, 2])]).unwrap();
    log.on_snapshot(2);
    let timestamp = Timestamp::from_millis(5);
    let expected = SnapshotHeader {
        last_contained_log_timestamp: timestamp,
        kraft_version: KRaftVersion::V1,
        voters: Some(voters([1])),
    };
    assert_eq!(log.snapshot_header(2, timestamp), Ok(expected));
    log.on_snapshot(3);
    assert_eq!(log.voter_sets().collect::<Vec<_>>(), [(2, &voters([1, 2]))]);
    assert_eq!(log.kraft_version(), KRaftVersion::V1);
    assert!(log.snapshot_header(4, timestamp).is_err());
}

#[test]
fn a_voter_set_is_stored_without_copying_its_voters() {
    let mut log = ControlLog::new(VoterSet::empty());
    let one = VoterSet::new([voter(1)]);
    log.on_control_batch(0, &[ControlRecord::Voters(one.clone())]).unwrap();
    assert_eq!(log.voters().iter().as_slice().as_ptr(), one.iter().as_slice().as_ptr());
}

#[test]
fn a_log_is_read_up_to_the_largest_offset() {
    let mut log = ControlLog::new(VoterSet::empty());
    log.on_data(0, i64::MAX - 3).expect("contiguous");
    let records = [ControlRecord::KRaftVersion(KRaftVersion::V1), ControlRecord::SnapshotFooter];
    assert!(log.on_control_batch(i64::MAX - 2, &records).is_ok());
    assert_eq!(log.next_offset(), i64::MAX);
    assert!(log.on_control_batch(i64::MAX, &records).is_err());
}

#[test]
fn a_snapshot_before_the_start_of_the_log_is_read_once() {
    let mut log = ControlLog::new(VoterSet::empty());
    let snapshot = OffsetAndEpoch::new(5, 1);
    assert_eq!(log.next_read(Some(snapshot), 10, 20), NextRead::Snapshot(snapshot));
    log.load_snapshot(5, []).expect("valid snapshot");
    // Offsets 5 to 9 are in neither the snapshot nor the log, so the batch at 10 is rejected.
    assert_eq!(log.next_read(Some(snapshot), 10, 20), NextRead::Log { from: 5 });
    assert!(log.on_data(10, 19).is_err());
}

#[test]
fn truncation_keeps_the_bootstrap_checkpoint() {
    for end_offset in [0, -1, i64::MIN] {
        let mut log = ControlLog::new(VoterSet::empty());
        log.load_snapshot(0, [version_record(), voters_record(1..=3)]).unwrap();
        log.on_control_batch(0, &[voters_record(1..=4)]).unwrap();
        log.truncate_to(end_offset);
        assert_eq!((log.next_offset(), log.voters_offset()), (0, Some(-1)));
    }
}

#[test]
fn a_snapshot_without_voters_restores_the_static_voters() {
    let mut log = ControlLog::new(voters([1, 2]));
    log.on_control_batch(0, &[version_record(), voters_record([1])]).unwrap();
    assert!(log.ignores_static_voters());
    log.load_snapshot(5, []).unwrap();
    assert_eq!((log.ignores_static_voters(), log.voters()), (false, &voters([1, 2])));
}

#[test]
fn a_batch_with_an_invalid_record_changes_nothing() {
    let mut bytes = Vec::new();
    let mut batch = ControlBatch::new(0, 1, Timestamp::from_millis(0), &mut bytes);
    batch.push(&voters_record([1])).unwrap();
    batch.push_value(ControlRecordType::KRaftVersion, &[0, 0, 0, 7, 0]).unwrap();
    batch.finish().unwrap();
    let mut log = ControlLog::new(VoterSet::empty());
    let read = log.on_batch(&MetadataBatches::new(&bytes).next().unwrap().unwrap());
    assert_eq!(read, Err(ControlLogError::Record(UnknownKRaftVersion { level: 7 }.into())));
    assert_eq!(log, ControlLog::new(VoterSet::empty()));
}

#[test]
fn a_history_counts_its_entries() {
    let mut history = LogHistory::default();
    for count in 0..3 {
        assert_eq!((history.len(), history.is_empty()), (count, count == 0));
        history.add_at(count.try_into().unwrap(), ()).unwrap();
    }
}

/// The bootstrap checkpoint is not replicated, so the voters of the log need not resemble its own.
#[test]
fn voters_that_may_not_overlap_the_previous_ones_of_the_log_cause_a_warning() {
    for (previous_offset, next_ids, is_warned) in [
        (-1, [3, 4], false),
        (0, [3, 4], true),
        (1, [3, 4], true),
        (0, [1, 2], false),
        // The offset of the next voters is refused.
        (5, [3, 4], false),
    ] {
        let logged = events(|| {
            let mut history = VoterHistory::new(voters([9]));
            history.add_at(previous_offset, voters([1])).unwrap();
            assert_eq!(history.add_at(5, voters(next_ids)).is_ok(), previous_offset < 5);
        });
        assert_eq!(logged.len(), usize::from(is_warned), "{previous_offset} {next_ids:?}");
        assert!(logged.iter().all(|it| it.starts_with("WARN") && it.contains("offset=5")));
    }
}

#[test]
fn a_removed_voter_may_start_an_election_until_it_knows_that_its_removal_is_committed() {
    let log = control_log(&[(2, voters([1, 2, 3])), (5, voters([1, 2]))]);
    for committed_offset in 0..=6 {
        let may_start = |key| log.may_start_election(&key, committed_offset);
        assert_eq!(may_start(key(3)), committed_offset <= 5);
        assert!(may_start(key(1)) && !may_start(key(4)));
        assert!(!may_start(key_with_directory(1, 99)) && !may_start(key_with_directory(3, 99)));
    }
}
