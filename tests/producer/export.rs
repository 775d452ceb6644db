//! Exported and imported states: each broken invariant is reported.

use crate::log::{AppendOutcome, CLIENT, Log, data_batch, marker, transactional};
use kafka_coordination::Timestamp;
#[cfg(feature = "serde")]
use kafka_coordination::producer::Position;
use kafka_coordination::producer::{
    CachedBatch, EpochBump, ExpiryTime, ExportedProducers, MarkerKind, ProducerConfig,
    ProducerEntry, ProducerStateError, ProducerStates, ProducerVerdict,
};

const NOW: Timestamp = Timestamp::from_millis(0);

/// A state with every field in use.
fn populated_state() -> ExportedProducers {
    let mut log = Log::without_verification();
    assert_eq!(
        log.append_from_client(&transactional(data_batch(1, 0, 0, 4, 0))),
        AppendOutcome::Accepted
    );
    assert_eq!(
        log.append_from_client(&transactional(data_batch(2, 0, 0, 4, 5))),
        AppendOutcome::Accepted
    );
    assert_eq!(
        log.append_from_client(&transactional(data_batch(3, 0, 0, 4, 10))),
        AppendOutcome::Accepted
    );
    let abort_marker = |producer, offset| marker(producer, 0, MarkerKind::Abort, 0, offset);
    assert_eq!(log.append_as_follower(&abort_marker(2, 15)), AppendOutcome::Accepted);
    log.complete_transactions();
    assert_eq!(log.append_as_follower(&abort_marker(3, 16)), AppendOutcome::Accepted);
    log.start_verification(7, 0, 0, EpochBump::Supported);
    log.states.export()
}

/// The state as an earlier release stored it.
fn with_snapshots(state: ExportedProducers) -> ExportedProducers {
    ExportedProducers { snapshots: vec![12], last_snapshot_offset: 12, ..state }
}

fn import(state: &ExportedProducers) -> Result<ProducerStates, ProducerStateError> {
    ProducerStates::import(ProducerConfig::default(), state)
}

fn import_error(change: fn(&mut ExportedProducers)) -> ProducerStateError {
    let mut state = populated_state();
    change(&mut state);
    import(&state).unwrap_err()
}

#[test]
fn a_valid_state_is_imported() {
    let state = populated_state();
    assert_eq!(import(&with_snapshots(state.clone())).unwrap().export(), state);
    let mut states = import(&state).unwrap();
    assert_eq!(states.export(), state);
    assert_eq!(states.map_end_offset(), 16);
    let (completed, last_stable_offset) = states.next_completed().unwrap();
    assert_eq!((completed.first_offset, last_stable_offset), (10, 0));
    states.confirm_completed();
    assert_eq!(states.map_end_offset(), 17);
}

#[test]
fn an_inconsistent_state_is_not_imported() {
    let duplicate_producer = import_error(|it| it.producers.push(it.producers[0]));
    assert_eq!(duplicate_producer, ProducerStateError::DuplicateProducer { producer_id: 1 });
    let negative_producer_id = import_error(|it| it.producers[0].producer_id = -1);
    assert_eq!(negative_producer_id, ProducerStateError::Producer { producer_id: -1, epoch: 0 });
    let not_ongoing = import_error(|it| it.ongoing.truncate(1));
    assert_eq!(not_ongoing, ProducerStateError::Transaction { producer_id: 3, first_offset: 10 });
    let without_producer = import_error(|it| it.unconfirmed.clear());
    assert_eq!(
        without_producer,
        ProducerStateError::Transaction { producer_id: 3, first_offset: 10 }
    );
    let wrong_producer = import_error(|it| it.ongoing[0].producer_id = 2);
    assert_eq!(wrong_producer, ProducerStateError::Transaction { producer_id: 1, first_offset: 0 });
    let same_first_offset = import_error(|it| it.unreplicated[0].first_offset = 0);
    assert_eq!(
        same_first_offset,
        ProducerStateError::Transaction { producer_id: 2, first_offset: 0 }
    );
    let negative_marker_offset = import_error(|it| it.unreplicated[0].last_offset = -1);
    assert_eq!(
        negative_marker_offset,
        ProducerStateError::Transaction { producer_id: 2, first_offset: 5 }
    );
    let unissued_guard = import_error(|it| it.next_guard = it.verifications[0].1.guard());
    assert_eq!(unissued_guard, ProducerStateError::Verification { producer_id: 7, guard: 1 });
    let duplicate_verification = import_error(|it| it.verifications.push(it.verifications[0]));
    assert_eq!(
        duplicate_verification,
        ProducerStateError::Verification { producer_id: 7, guard: 1 }
    );
    let negative_end_offset = import_error(|it| it.end_offset = -4);
    assert_eq!(negative_end_offset, ProducerStateError::Offset { offset: -4 });
    let invalid_offset_delta = import_error(|it| {
        let entry = it.producers[0].entry;
        let newest = entry.window().newest().unwrap();
        let window = [CachedBatch { offset_delta: 5, ..newest }].into_iter().collect();
        let txn_first_offset = entry.current_transaction();
        it.producers[0].entry =
            ProducerEntry::new(0, -1, entry.last_timestamp(), txn_first_offset, window);
    });
    assert_eq!(invalid_offset_delta, ProducerStateError::Batch { producer_id: 1, last_offset: 4 });
    let invalid_map_end_offset = import_error(|it| {
        it.unconfirmed.clear();
        it.ongoing.pop();
    });
    assert_eq!(invalid_map_end_offset, ProducerStateError::Offset { offset: 16 });
}

#[test]
fn values_beyond_their_ranges_are_not_imported() {
    let with_producer = |epoch, last_sequence, offset_delta| {
        let timestamp = Timestamp::from_millis(0);
        let batch = CachedBatch { last_sequence, last_offset: 4, offset_delta, timestamp };
        let entry = ProducerEntry::new(epoch, -1, timestamp, None, [batch].into_iter().collect());
        ProducerStates::with_producers(ProducerConfig::default(), vec![(0, entry)], NOW).err()
    };
    assert_eq!(with_producer(-1, -1, 4), None);
    let error = ProducerStateError::Producer { producer_id: 0, epoch: -2 };
    assert_eq!(with_producer(-2, 0, 0), Some(error));
    let error = ProducerStateError::Batch { producer_id: 0, last_offset: 4 };
    assert_eq!([with_producer(0, -2, 0), with_producer(0, 0, -1)], [Some(error); 2]);

    let transaction =
        |producer_id, first_offset| ProducerStateError::Transaction { producer_id, first_offset };
    let verification = |producer_id| ProducerStateError::Verification { producer_id, guard: 1 };
    assert_eq!(import_error(|it| it.ongoing[0].first_offset = -1), transaction(1, -1));
    assert_eq!(import_error(|it| it.unconfirmed[0].last_offset = i64::MAX), transaction(3, 10));
    assert_eq!(import_error(|it| it.unconfirmed.push(it.unconfirmed[0])), transaction(3, 10));
    assert_eq!(import_error(|it| it.unreplicated[0].first_offset = -1), transaction(2, -1));
    assert_eq!(import_error(|it| it.unreplicated.push(it.unreplicated[0])), transaction(2, 5));
    assert_eq!(import_error(|it| it.verifications[0].0 = -1), verification(-1));
    let shared_guard = import_error(|it| it.verifications.push((8, it.verifications[0].1)));
    assert_eq!(shared_guard, verification(8));
}

#[test]
fn append_times_are_exported_and_imported() {
    let config = ProducerConfig::default().with_expiry_time(ExpiryTime::Append);
    let mut states = ProducerStates::new(config.clone());
    let mut append = states.begin(CLIENT);
    assert_eq!(states.push(&mut append, &data_batch(1, 0, 0, 0, 0)), Ok(ProducerVerdict::New));
    states.commit(append, Timestamp::from_millis(5_000)).unwrap();
    let state = states.export();
    assert_eq!(state.producers[0].heard_of.as_millis(), 5_000);
    let mut imported = ProducerStates::import(config, &state).unwrap();
    assert_eq!(imported.export(), state);
    assert_eq!(imported.expire(Timestamp::from_millis(86_404_999)), 0);
    assert_eq!(imported.expire(Timestamp::from_millis(86_405_000)), 1);
}

/// The state after a restart, from the stored entry of a producer of very old records.
fn restored_at(now: Timestamp) -> ProducerStates {
    let mut log = Log::new(ProducerConfig::default());
    log.now = now.as_millis();
    assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 4, 0)), AppendOutcome::Accepted);
    let stored = log.states.producers().map(|(id, entry)| (id, *entry));
    ProducerStates::with_producers(ProducerConfig::default(), stored, now).unwrap()
}

#[test]
fn a_stored_producer_of_old_records_is_kept_for_an_hour() {
    let now = Timestamp::from_millis(1_700_000_000_000);
    let mut states = restored_at(now);
    let expired = [0, 3_599_999, 3_600_000].map(|ms| states.expire(now.saturating_add(ms)));
    assert_eq!(expired, [0, 0, 1]);
}

#[test]
fn a_stored_producer_that_expires_is_reported_also_after_a_change_of_the_config() {
    for is_reconfigured in [false, true] {
        let mut states = restored_at(Timestamp::from_millis(0));
        if is_reconfigured {
            states.reconfigure(ProducerConfig::default());
        }
        assert_eq!(states.expire(Timestamp::from_millis(1_700_000_000_000)), 1);
        assert_eq!([states.next_forgotten(), states.next_forgotten()], [Some(1), None]);
    }
}

/// A broker may store only the updated entry of each producer of an append, and no snapshots.
#[test]
fn a_state_is_rebuilt_from_stored_producer_entries() {
    let mut log = Log::without_verification();
    assert_eq!(log.append_from_client(&data_batch(2, 0, 0, 4, 0)), AppendOutcome::Accepted);
    assert_eq!(
        log.append_from_client(&transactional(data_batch(1, 0, 0, 4, 5))),
        AppendOutcome::Accepted
    );
    let stored: Vec<_> = log.states.producers().map(|(id, entry)| (id, *entry)).collect();
    let config = log.states.config().clone();
    let reversed = stored.iter().rev().copied();
    let mut states = ProducerStates::with_producers(config.clone(), reversed, NOW).unwrap();
    states.set_map_end_offset(log.states.map_end_offset());
    assert_eq!(states.export(), log.states.export());

    let duplicate_producer =
        ProducerStates::with_producers(config.clone(), [stored[0], stored[0]], NOW);
    assert!(duplicate_producer.is_err());
    let same_first_offset =
        ProducerStates::with_producers(config, [stored[0], (3, stored[0].1)], NOW);
    let error = ProducerStateError::Transaction { producer_id: 3, first_offset: 5 };
    assert_eq!(same_first_offset.unwrap_err(), error);
}

#[cfg(feature = "serde")]
#[test]
fn the_serde_format_of_the_exported_state_is_stable() {
    let mut state = with_snapshots(populated_state());
    state.ongoing[0].position = Some(Position { segment_base_offset: 0, byte: 61 });
    crate::serde_check::assert_serde_format(&state, include_str!("exported.json"));
}
