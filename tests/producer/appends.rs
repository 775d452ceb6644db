//! Which batches are accepted, the pending producer entries of an uncommitted append, and appends
//! that another commit supersedes.

use crate::log::{
    AppendOutcome, CLIENT, Log, OUT_OF_ORDER, data_batch, marker, transactional, truncate_fully,
};
use kafka_coordination::producer::{
    Append, FirstSequence, MarkerKind, Origin, ProducerAppendError, ProducerBatch, ProducerConfig,
    ProducerEntry, ProducerVerdict, TransactionVersion, VerificationError,
};
use kafka_coordination::{ErrorCode, Timestamp};

const ACCEPTED: AppendOutcome = AppendOutcome::Accepted;

#[test]
fn a_client_without_epoch_is_rejected() {
    let mut log = Log::without_verification();
    assert_eq!(
        log.append_from_client(&data_batch(1, -1, 0, 0, 0)),
        AppendOutcome::Rejected(ErrorCode::InvalidRecord)
    );
    assert_eq!(
        log.append_as_follower(&data_batch(1, -1, 0, 0, 0)),
        ACCEPTED,
        "a replicated batch without epoch is accepted"
    );
}

#[test]
fn the_first_sequence_of_an_unknown_producer_is_checked_as_configured() {
    let strict_config = ProducerConfig::default().with_first_sequence(FirstSequence::Zero);
    // The log is new, or the deletion of records has emptied it.
    for offset in [0, 40] {
        let log = |config| {
            let mut log = Log::new(config);
            truncate_fully(&mut log.states, offset);
            log
        };
        let later = data_batch(1, 0, 17, 21, offset);
        assert_eq!(log(ProducerConfig::default()).append_from_client(&later), ACCEPTED);
        assert_eq!(log(strict_config.clone()).append_as_follower(&later), ACCEPTED);
        let mut strict = log(strict_config.clone());
        assert_eq!(strict.append_from_client(&later), OUT_OF_ORDER);
        assert_eq!(strict.append_from_client(&data_batch(1, 0, 0, 16, offset)), ACCEPTED);
    }
}

#[test]
fn invalid_batch_offsets_are_rejected() {
    let mut log = Log::with_max_producers(2);
    for (base_offset, last_offset) in [
        (-1, 0),
        (5, 4),
        (0, 1 << 31),
        (i64::MIN, i64::MAX),
        (0, i64::MAX),
        (i64::MAX, i64::MAX),
        (i64::MAX, i64::MIN),
    ] {
        for producer in [-1, 1] {
            let batch =
                ProducerBatch { base_offset, last_offset, ..data_batch(producer, 0, 0, 0, 0) };
            for origin in [CLIENT, Origin::Replication] {
                let append_outcome = log.append(origin, None, &batch);
                assert_eq!(
                    append_outcome,
                    AppendOutcome::Rejected(ErrorCode::InvalidRecord),
                    "{batch:?}"
                );
            }
        }
    }
    let largest_batch =
        ProducerBatch { last_offset: i64::from(i32::MAX), ..data_batch(1, 0, 0, 0, 0) };
    assert_eq!(log.append_from_client(&largest_batch), ACCEPTED);
}

#[test]
fn a_superseded_append_is_rejected() {
    let mut log = Log::with_max_producers(8);
    let now = Timestamp::from_millis(0);
    let mut first = log.states.begin(CLIENT);
    let mut second = log.states.begin(CLIENT);
    assert_eq!(log.states.push(&mut first, &data_batch(1, 0, 0, 0, 0)), Ok(ProducerVerdict::New));
    assert_eq!(log.states.push(&mut second, &data_batch(1, 0, 0, 0, 0)), Ok(ProducerVerdict::New));
    assert!(log.states.is_current(&first));
    log.states.commit(first, now).unwrap();
    assert!(!log.states.is_current(&second));
    let before = log.states.export();
    let pushed = log.states.push(&mut second, &data_batch(1, 0, 1, 1, 1));
    assert_eq!(pushed, Err(ProducerAppendError::Superseded));
    assert!(log.states.commit(second, now).is_err());
    assert_eq!(log.states.export(), before);
}

#[test]
fn an_append_of_another_partition_is_rejected() {
    let (mut one, mut other) = (Log::with_max_producers(8), Log::with_max_producers(8));
    let now = Timestamp::from_millis(0);
    assert_eq!(one.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
    assert_eq!(other.append_from_client(&data_batch(2, 0, 0, 0, 0)), ACCEPTED);
    let mut append = one.states.begin(CLIENT);
    assert_eq!(one.states.push(&mut append, &data_batch(1, 0, 1, 1, 1)), Ok(ProducerVerdict::New));
    assert!(other.states.commit(append, now).is_err());
    assert_eq!(other.producer_ids(), [2]);
}

fn pending_entries(log: &Log, append: &Append) -> Vec<(i64, ProducerEntry)> {
    log.states.staged(append).collect()
}

/// A broker may store the pending entries (`staged`) together with the batches, before the commit.
#[test]
fn pending_entries_equal_the_state_after_the_commit() {
    let mut log = Log::without_verification();
    assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 4, 0)), ACCEPTED);
    let now = Timestamp::from_millis(0);
    for batches in [
        vec![data_batch(1, 0, 5, 9, 5)],
        vec![data_batch(2, 3, 7, 7, 10)],
        vec![
            transactional(data_batch(1, 0, 10, 10, 11)),
            data_batch(4, 0, 0, 0, 12),
            data_batch(2, 3, 8, 8, 13),
        ],
        vec![marker(1, 1, MarkerKind::Commit, 0, 14)],
    ] {
        let mut append = log.states.begin(Origin::Replication);
        assert_eq!(pending_entries(&log, &append), []);
        for batch in &batches {
            assert_eq!(log.states.push(&mut append, batch), Ok(ProducerVerdict::New));
        }
        let pending = pending_entries(&log, &append);
        assert_eq!(pending.len(), batches.len());
        let superseded_append = log.states.begin(CLIENT);
        log.states.commit(append, now).unwrap();
        for (id, entry) in pending {
            assert_eq!(log.states.producer(id), Some(&entry));
        }
        assert_eq!(pending_entries(&log, &superseded_append), [], "superseded");
    }
}

#[test]
fn an_append_that_borrows_the_state_commits_infallibly() {
    let mut log = Log::without_verification();
    let now = Timestamp::from_millis(0);
    let mut append = log.states.append(CLIENT);
    assert_eq!(append.push(&data_batch(1, 0, 0, 4, 0)), Ok(ProducerVerdict::New));
    assert_eq!(append.push(&transactional(data_batch(2, 0, 0, 4, 5))), Ok(ProducerVerdict::New));
    let gap = append.push(&data_batch(1, 0, 9, 9, 10));
    assert!(matches!(gap, Err(ProducerAppendError::OutOfOrder { last_sequence: 4, .. })));
    assert_eq!(append.staged().count(), 2);
    append.commit(now);
    assert_eq!(log.producer_ids(), [1, 2]);

    let append = log.states.append(Origin::Coordinator);
    let mut append = append.with_transaction_version(TransactionVersion::V2);
    assert_eq!(append.push(&marker(2, 1, MarkerKind::Commit, 0, 10)), Ok(ProducerVerdict::New));
    drop(append);
    assert_eq!(log.states.first_undecided_offset(), Some(5), "dropped");
}

/// Both partitions have committed one append, so only the producers tell them apart.
#[test]
fn an_append_of_another_partition_adds_no_producer_twice_and_evicts_none() {
    for (max, producers) in [(1, &[2][..]), (8, &[2]), (8, &[3, 2]), (8, &[3, 1])] {
        let (mut one, mut other) = (Log::with_max_producers(8), Log::with_max_producers(max));
        assert_eq!(one.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
        assert_eq!(other.append_from_client(&data_batch(2, 0, 0, 0, 0)), ACCEPTED);
        let mut append = one.states.begin(CLIENT);
        for (&producer, offset) in producers.iter().zip(1..) {
            let batch = data_batch(producer, 0, 1, 1, offset);
            assert_eq!(one.states.push(&mut append, &batch), Ok(ProducerVerdict::New));
        }
        let before = other.states.export();
        assert!(other.states.commit(append, Timestamp::from_millis(0)).is_err(), "{producers:?}");
        assert_eq!(other.states.export(), before);
    }
}

#[test]
fn errors_have_kafkas_codes() {
    use ProducerAppendError as Error;

    let (producer_id, epoch, current, base_sequence) = (1, 2, 3, 4);
    for (error, code) in [
        (Error::Offsets { base_offset: 1, last_offset: 0 }, 87),
        (Error::Sequence { producer_id, base_sequence }, 87),
        (Error::Epoch { producer_id, epoch }, 87),
        (Error::MarkerFromClient { producer_id }, 87),
        (Error::StaleEpoch { producer_id, epoch, current }, 47),
        (Error::LateMarker { producer_id, epoch }, 47),
        (Error::OutOfOrder { producer_id, base_sequence, last_sequence: 0 }, 45),
        (Error::EpochStart { producer_id, epoch, base_sequence }, 45),
        (Error::ProducerStart { producer_id, base_sequence }, 45),
        (Error::AboveTentative { producer_id, base_sequence, lowest_sequence: 0 }, 45),
        (Error::Unverified { producer_id }, 48),
        (Error::OutsideTransaction { producer_id, first_offset: 0 }, 48),
        (Error::EpochInTransaction { producer_id, epoch, current }, 48),
        (Error::CoordinatorFenced { coordinator_epoch: 0, current: 1 }, 52),
        (Error::TooManyProducers { producers: 1, max: 1 }, 19),
        (Error::AfterRefusal { producer_id, base_sequence }, 19),
        (Error::NoTransactionVersion { producer_id }, -1),
        (Error::TransactionOffset { first_offset: 0 }, -1),
        (Error::Superseded, -1),
    ] {
        assert_eq!(error.code().code(), code, "{error}");
    }
    assert_eq!(VerificationError::StaleEpoch { producer_id, epoch, current }.code().code(), 47);
}
