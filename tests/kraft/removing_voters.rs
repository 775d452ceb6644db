//! Removing a voter.

use crate::quorum::{Quorum, REQUEST_TIMEOUT_MS, key};
use kafka_coordination::ErrorCode;

/// Kafka's leader never resigns in this case.
#[test]
fn a_leader_resigns_when_its_removal_is_committed_late() {
    let mut quorum = Quorum::caught_up([1, 2]);
    let request = quorum.remove_replica(key(1));
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    assert!(!quorum.has_pending_change());
    assert!(!quorum.leader.is_resignation_requested());
    quorum.catch_up(key(2));
    assert!(quorum.leader.is_resignation_requested());
}

#[test]
fn a_leader_that_resigns_responds_and_the_voter_stays_removed() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let request = quorum.remove_replica(key(3));
    quorum.resign();
    assert_eq!(quorum.error_code(request), Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(quorum.voter_ids(), [1, 2]);
}

/// The log's voter set does not include a `VotersRecord` that is queued after data records that
/// await `schedule_append`. Kafka then accepts another voter change, and writes consecutive voter
/// sets that differ by two voters.
#[test]
fn a_queued_record_blocks_the_next_change_after_its_timeout() {
    let mut quorum = Quorum::caught_up([1, 2, 3, 4]);
    quorum.defers_appends = true;
    let request = quorum.remove_replica(key(4));
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    assert_eq!(quorum.voter_ids(), [1, 2, 3, 4]);
    let next = quorum.remove_replica(key(3));
    assert_eq!(quorum.error_code(next), Some(ErrorCode::RequestTimedOut));
    assert_eq!(quorum.queued_batches.len(), 1);

    quorum.append();
    quorum.defers_appends = false;
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
    quorum.catch_up(key(2));
    let next = quorum.remove_replica(key(3));
    assert_eq!((quorum.error_code(next), quorum.voter_ids()), (None, vec![1, 2]));
}
