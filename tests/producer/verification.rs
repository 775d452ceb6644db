//! Verifications, where the crate deviates from Kafka.

use crate::log::{AppendOutcome, INVALID_STATE, Log, OUT_OF_ORDER, data, transactional};
use kafka_coordination::producer::{
    EpochBump, MAX_SEQUENCE, Origin, ProducerConfig, ProducerVerdict, VerificationError,
};
use kafka_coordination::{ErrorCode, Timestamp};

const ACCEPTED: AppendOutcome = AppendOutcome::Accepted;

#[test]
fn tentative_sequences_wrap() {
    let mut log = Log::new(ProducerConfig::default());
    let guard = log.verify(1, MAX_SEQUENCE, 0, EpochBump::Unsupported);
    assert_eq!(log.verify(1, 0, 0, EpochBump::Unsupported), guard);
    let second = transactional(data(1, 0, 0, 0, 0));
    assert_eq!(log.append(Origin::Client, Some(guard), &second), OUT_OF_ORDER);
    let first = transactional(data(1, 0, MAX_SEQUENCE, MAX_SEQUENCE, 0));
    assert_eq!(log.append(Origin::Client, Some(guard), &first), ACCEPTED);
}

#[test]
fn another_client_version_makes_a_new_verification() {
    let mut log = Log::new(ProducerConfig::default());
    let old = log.verify(1, 5, 0, EpochBump::Unsupported);
    let new = log.verify(1, 0, 0, EpochBump::Supported);
    assert_ne!(old, new);
    let batch = transactional(data(1, 0, 0, 0, 0));
    assert_eq!(log.append(Origin::Client, Some(old), &batch), INVALID_STATE);
    assert!(log.states.verification(1).unwrap().supports_epoch_bump());
    assert_eq!(log.append(Origin::Client, Some(new), &batch), ACCEPTED);
}

#[test]
fn an_abandoned_verification_does_not_block_the_next_transaction() {
    let mut log = Log::new(ProducerConfig::default());
    let late = log.verify(1, 3, 0, EpochBump::Unsupported);
    assert!(log.states.abandon_verification(1, late));
    assert!(!log.states.abandon_verification(1, late));
    let guard = log.verify(1, 50, 0, EpochBump::Unsupported);
    let batch = transactional(data(1, 0, 50, 50, 0));
    assert_eq!(log.append(Origin::Client, Some(guard), &batch), ACCEPTED);
}

#[test]
fn a_dropped_append_keeps_its_verification() {
    let mut log = Log::new(ProducerConfig::default());
    let guard = log.verify(1, 0, 0, EpochBump::Supported);
    let before = log.states.export();
    let mut append = log.states.begin(Origin::Client).with_guard(Some(guard));
    let batches = [transactional(data(1, 0, 0, 0, 0)), transactional(data(1, 0, 1, 1, 1))];
    for batch in &batches {
        assert_eq!(log.states.push(&mut append, batch), Ok(ProducerVerdict::New));
    }
    let gap = log.states.push(&mut append, &transactional(data(1, 0, 5, 5, 2)));
    assert_eq!(gap.map_err(|error| error.code()), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert!(log.states.push(&mut append, &batches[0]).is_err(), "offsets go back");
    drop(append);
    assert_eq!(log.states.export(), before);
}

#[test]
fn the_producer_limit_also_bounds_pending_verifications() {
    let mut log = Log::with_max_producers(2);
    let now = Timestamp::from_millis(0);
    let bump = EpochBump::Unsupported;
    for producer in [1, 2] {
        assert!(log.states.start_verification(producer, 0, 0, bump, now).is_ok());
    }
    let rejected = log.states.start_verification(3, 0, 0, bump, now).unwrap_err();
    assert_eq!(rejected, VerificationError::TooMany { max: 2 });
    assert_eq!(rejected.code(), ErrorCode::NotEnoughReplicas);
    assert!(log.states.start_verification(2, 0, 0, bump, now).is_ok());
    log.states.clear_verifications();
    assert!(log.states.start_verification(3, 0, 0, bump, now).is_ok());
}

#[test]
fn errors_of_a_coordinator_are_translated_for_the_request_version() {
    use kafka_coordination::producer::TransactionSupport;
    // The coordinator's error, then those of Produce 10 to 12, and of TxnOffsetCommit 3 to 5.
    for (error, produce, commit) in [
        (13, [19, 19, 19], [14, 14, 14]),
        (14, [19, 19, 19], [14, 14, 14]),
        (15, [19, 19, 19], [15, 15, 15]),
        (16, [19, 19, 19], [16, 16, 16]),
        (31, [48, 48, 48], [48, 48, 48]),
        (49, [49, 49, 49], [49, 49, 49]),
        (51, [19, 19, 51], [51, 51, 51]),
        (90, [47, 47, 47], [47, 47, 47]),
        (120, [48, 120, 120], [48, 120, 120]),
    ] {
        let error = ErrorCode::from_code(error).unwrap();
        let producers = [10, 11, 12].map(TransactionSupport::of_produce);
        let committers = [3, 4, 5].map(TransactionSupport::of_txn_offset_commit);
        assert_eq!(producers.map(|it| it.produce_error(error).code()), produce);
        assert_eq!(committers.map(|it| it.offset_commit_error(error).code()), commit);
        assert_eq!(producers.map(TransactionSupport::adds_partitions), [false, false, true]);
        assert_eq!(committers, producers);
    }
}
