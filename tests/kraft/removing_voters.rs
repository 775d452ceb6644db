//! Removing a voter.

use crate::events::warnings;
use crate::nodes::{key, key_with_directory};
use crate::quorum::{CHECK_QUORUM_MS, Quorum, REQUEST_TIMEOUT_MS};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ChangeError;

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
    assert!(quorum.has_resigned);
    // The fixture checks that the effect comes only once.
    quorum.append_data();
    quorum.catch_up(key(2));
}

#[test]
fn a_removal_is_not_committed_by_a_high_watermark_at_its_offset() {
    let mut quorum = Quorum::caught_up([1, 2]);
    quorum.append_data();
    let offset = quorum.end_offset;
    let request = quorum.remove_replica(key(1));
    quorum.fetch(key(2), offset);
    assert_eq!((quorum.leader.high_watermark(), quorum.error_code(request)), (Some(offset), None));
    assert!(!quorum.leader.is_resignation_requested());
    quorum.catch_up(key(2));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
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
    let result = &quorum.response_to(next).result;
    assert!(matches!(result, Err(ChangeError::UncommittedVoters { .. })), "{result:?}");
    assert_eq!(quorum.queued_batches.len(), 1);

    quorum.append();
    quorum.defers_appends = false;
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
    quorum.catch_up(key(2));
    let next = quorum.remove_replica(key(3));
    assert_eq!((quorum.error_code(next), quorum.voter_ids()), (None, vec![1, 2]));
}

/// The leader of these voters, after a check-quorum interval in which only `live` have fetched.
fn with_live_followers(voters: &[i32], live: &[i32]) -> Quorum {
    let mut quorum = Quorum::caught_up(voters.iter().copied());
    quorum.advance(CHECK_QUORUM_MS);
    for &id in live {
        quorum.catch_up(key(id));
    }
    quorum
}

#[test]
fn a_removal_is_refused_unless_a_majority_of_the_new_voters_is_alive() {
    let cases: [(&[i32], &[i32], _, _); 7] = [
        (&[1, 2, 3], &[2], 2, Some("[3]")),
        (&[1, 2, 3], &[2], 1, Some("[3]")),
        (&[1, 2, 3], &[2], 3, None),
        (&[1, 2, 3], &[2, 3], 1, None),
        (&[1, 2, 3, 4], &[2, 3], 2, None),
        (&[1, 2, 3, 4, 5], &[2, 3], 3, Some("[4, 5]")),
        (&[1, 2, 3, 4, 5], &[2, 3], 5, None),
    ];
    for (voters, live, removed, unavailable) in cases {
        let mut quorum = with_live_followers(voters, live);
        let request = quorum.remove_replica(key(removed));
        let Some(unavailable) = unavailable else {
            for &id in live {
                quorum.catch_up(key(id));
            }
            assert_eq!(quorum.error_code(request), Some(ErrorCode::None), "{voters:?} {removed}");
            continue;
        };
        assert_eq!((quorum.voter_ids(), quorum.has_pending_change()), (voters.to_vec(), false));
        let error = quorum.response_to(request).result.clone().unwrap_err();
        assert_eq!(error.code(), ErrorCode::RequestTimedOut);
        let message = format!(
            "no majority of the new voters is alive: {unavailable} have not fetched recently"
        );
        assert_eq!(error.to_string(), message);
    }
}

/// With auto-join, each of the two would remove the other as soon as that is a voter.
#[test]
fn a_voter_is_not_removed_while_it_and_another_replica_of_its_id_fetch() {
    let (voter, other) = (key(3), key_with_directory(3, 2));
    for stopped in [voter, other] {
        let mut quorum = Quorum::caught_up([1, 2, 3]);
        quorum.catch_up(other);
        let refused = quorum.remove_replica(voter);
        assert_eq!((quorum.voter_ids(), quorum.has_pending_change()), (vec![1, 2, 3], false));
        let error = quorum.response_to(refused).result.clone().unwrap_err();
        assert_eq!(error.code(), ErrorCode::RequestTimedOut);
        assert!([voter, other].iter().all(|it| error.to_string().contains(&it.to_string())));

        quorum.advance(CHECK_QUORUM_MS);
        for replica in [key(2), voter, other].into_iter().filter(|it| *it != stopped) {
            quorum.catch_up(replica);
        }
        quorum.remove_replica(voter);
        assert_eq!(quorum.voter_ids(), [1, 2]);
    }
}

#[test]
fn a_removal_that_is_refused_for_a_duplicate_id_warns_once_in_ten_seconds() {
    let (voter, other) = (key(3), key_with_directory(3, 2));
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let mut warned_at = Vec::new();
    for ms in (0..25_000).step_by(100) {
        for replica in [key(2), voter, other] {
            quorum.catch_up(replica);
        }
        let (refused, logged) = warnings(|| quorum.remove_replica(voter));
        assert_eq!(quorum.error_code(refused), Some(ErrorCode::RequestTimedOut));
        warned_at.extend(logged.iter().filter(|it| it.contains("two running")).map(|_| ms));
        quorum.advance(100);
    }
    assert_eq!(warned_at, [0, 10_000, 20_000]);
}

#[test]
fn a_voter_is_alive_for_one_check_quorum_interval_after_its_fetch() {
    for (ms, voters) in [(CHECK_QUORUM_MS - 1, 2), (CHECK_QUORUM_MS, 3)] {
        let mut quorum = Quorum::caught_up([1, 2, 3]);
        quorum.advance(ms);
        quorum.catch_up(key(2));
        quorum.remove_replica(key(2));
        assert_eq!(quorum.voter_ids().len(), voters);
    }
}

#[test]
fn right_after_an_election_only_the_voter_that_has_not_fetched_can_be_removed() {
    let mut quorum = Quorum::new([1, 2, 3]);
    quorum.catch_up(key(2));
    // A replica with another directory id is not that voter.
    quorum.catch_up(key_with_directory(3, 2));
    let refused = quorum.remove_replica(key(2));
    assert_eq!(quorum.error_code(refused), Some(ErrorCode::RequestTimedOut));
    let accepted = quorum.remove_replica(key(3));
    quorum.catch_up(key(2));
    assert_eq!(
        (quorum.error_code(accepted), quorum.voter_ids()),
        (Some(ErrorCode::None), vec![1, 2])
    );
}
