//! Transactions: where the crate deviates from Kafka, and those that outlive their producer.

use crate::log::{
    AppendOutcome, CLIENT, FENCED, INVALID_STATE, Log, data_batch, emptied_marker, marker,
    transactional,
};
use kafka_coordination::producer::{MarkerKind, Origin, ProducerVerdict, TransactionVersion};
use kafka_coordination::{ErrorCode, Timestamp};

const ACCEPTED: AppendOutcome = AppendOutcome::Accepted;

#[test]
fn the_transaction_index_of_a_follower_does_not_hide_the_next_transaction() {
    let mut log = Log::without_verification();
    assert_eq!(log.append_as_follower(&transactional(data_batch(1, 0, 0, 9, 0))), ACCEPTED);
    let mut append = log.states.begin(Origin::Replication);
    for batch in [
        marker(1, 0, MarkerKind::Abort, 0, 10),
        transactional(data_batch(1, 0, 10, 10, 11)),
        transactional(data_batch(2, 0, 0, 0, 12)),
    ] {
        assert_eq!(log.states.push(&mut append, &batch), Ok(ProducerVerdict::New));
    }
    log.states.commit(append, Timestamp::from_millis(0)).unwrap();
    let completed = log.complete_transactions();
    // The aborted transaction's first offset, and the last stable offset in its index entry.
    assert_eq!((completed[0].0.first_offset, completed[0].1), (0, 11), "Kafka: 12");
}

#[test]
fn a_marker_emptied_by_compaction_raises_the_epoch_and_never_lowers_it() {
    let mut log = Log::without_verification();
    assert_eq!(log.append_as_follower(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
    assert_eq!(log.append_as_follower(&emptied_marker(1, 1, 1)), ACCEPTED);
    assert_eq!(log.append_from_client(&data_batch(1, 0, 1, 1, 2)), FENCED);
    assert_eq!(log.append_as_follower(&emptied_marker(1, 0, 2)), ACCEPTED);
    assert_eq!(log.states.producer(1).unwrap().epoch(), 1);

    assert_eq!(log.append_as_follower(&emptied_marker(2, 4, 3)), ACCEPTED);
    assert_eq!(log.states.producer(2).unwrap().epoch(), 4);
    assert_eq!(log.append_from_client(&data_batch(2, 3, 0, 0, 4)), FENCED);
}

#[test]
fn a_later_epoch_does_not_join_an_open_transaction() {
    let mut log = Log::without_verification();
    assert_eq!(log.append_from_client(&transactional(data_batch(1, 0, 0, 0, 0))), ACCEPTED);
    let later_epoch_batch = transactional(data_batch(1, 1, 0, 0, 1));
    for origin in [CLIENT, Origin::Coordinator, Origin::RaftLeader] {
        assert_eq!(log.append(origin, None, &later_epoch_batch), INVALID_STATE);
    }
    let commit_marker = marker(1, 1, MarkerKind::Commit, 0, 1);
    assert_eq!(
        log.append_marker(TransactionVersion::V2, &commit_marker),
        ACCEPTED,
        "Kafka would have to reject this marker"
    );
    assert_eq!(log.append_as_follower(&transactional(data_batch(1, 1, 0, 0, 2))), ACCEPTED);
    assert_eq!(
        log.append_as_follower(&transactional(data_batch(1, 2, 0, 0, 3))),
        ACCEPTED,
        "replicated batches are not validated"
    );
}

#[test]
fn a_log_with_non_transactional_data_within_a_transaction_can_be_read() {
    let mut log = Log::without_verification();
    assert_eq!(log.append_as_follower(&transactional(data_batch(1, 0, 0, 0, 0))), ACCEPTED);
    assert_eq!(log.append_as_follower(&data_batch(1, 0, 1, 1, 1)), ACCEPTED);
    assert_eq!(log.states.first_undecided_offset(), Some(0));
}

#[test]
fn two_transactions_cannot_have_the_same_first_offset() {
    let mut log = Log::with_max_producers(4);
    assert_eq!(log.append_as_follower(&transactional(data_batch(1, 0, 0, 0, 7))), ACCEPTED);
    let same_offset_batch = transactional(data_batch(2, 0, 0, 0, 7));
    assert_eq!(
        log.append_as_follower(&same_offset_batch),
        AppendOutcome::Rejected(ErrorCode::UnknownServerError)
    );
}

#[test]
fn a_state_without_producers_is_empty_once_their_markers_are_replicated() {
    let mut log = Log::without_verification();
    let abort_marker = marker(1, 0, MarkerKind::Abort, 0, 1);
    log.replicate(&[transactional(data_batch(1, 0, 0, 0, 0)), abort_marker]);
    log.complete_transactions();
    assert_eq!((log.expire(i64::MAX), log.states.is_empty()), (1, false));
    log.states.on_high_watermark(2);
    assert!(log.states.is_empty());
}
