//! `UpdateRaftVoter`: a voter reports new endpoints or supported versions. The leader first sends
//! `ApiVersions` to the voter's new endpoint.

use crate::nodes::{key, key_with_directory, listener, voter};
use crate::quorum::{
    LEADER, Quorum, REQUEST_TIMEOUT_MS, SUPPORTS_ALL_VERSIONS, add_voter, update_voter,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ChangeError;
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, UpdateVoter};
use kafka_coordination::kraft::voter_changes::{Connection, ProbeOutcome};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints, ListenerName, SupportedVersions};

fn new_endpoints() -> Endpoints {
    Endpoints::new([
        Endpoint::new(listener(), "new-host", 9_999),
        Endpoint::new("ANOTHER", "new-host", 9_998),
    ])
}

#[test]
fn an_update_sends_api_versions_to_the_new_endpoint_and_responds_before_the_commit() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let update = UpdateVoter { endpoints: new_endpoints(), ..update_voter(key(2)) };
    let request = quorum.update(&update);
    assert_eq!(quorum.api_versions_requests[0].voter_id, 2);
    assert_eq!(
        quorum.api_versions_requests[0].endpoint,
        *new_endpoints().get(&listener()).unwrap()
    );
    assert_eq!(quorum.error_code(request), None);

    assert_eq!(quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS), Connection::Free);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
    assert_eq!(quorum.log.voters().endpoints(2), new_endpoints());
    assert!(quorum.log.voters_offset() >= quorum.leader.high_watermark());
    assert!(quorum.has_pending_change());
    let leader = quorum.response_to(request).leader.clone().unwrap();
    assert_eq!(leader.endpoint, voter(LEADER).endpoints.get(&listener()).cloned());

    quorum.catch_up(key(2));
    assert!(!quorum.has_pending_change());
    // Another update appends another record.
    let next = quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(next), Some(ErrorCode::None));
    assert_eq!(quorum.log.voters().endpoints(2), voter(2).endpoints);
}

#[test]
fn an_update_that_changes_nothing_is_written_as_well() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let before = quorum.end_offset;
    quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.end_offset, before + 1);
}

#[test]
fn an_update_counts_for_check_quorum() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    // The last fetches were 1500 ms ago, half of the check-quorum timeout.
    quorum.advance(1_500);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), 1_500);
    quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), 3_000);
    quorum.advance(3_000);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), 0);
}

#[test]
fn a_rejected_update_does_not_count_for_check_quorum() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    quorum.advance(1_500);
    quorum.update(&update_voter(key_with_directory(2, 7)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), 1_500);
}

#[test]
fn a_voter_that_does_not_support_the_kraft_version_is_not_updated() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let request = quorum.update(&UpdateVoter { max_version: 0, ..update_voter(key(2)) });
    let _ = quorum.complete_api_versions(ProbeOutcome::Supports(Some(SupportedVersions::ONLY_V0)));
    assert!(matches!(
        quorum.response_to(request).result,
        Err(ChangeError::LevelUnsupported { .. })
    ));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::InvalidRequest));
}

#[test]
fn an_endpoint_that_does_not_respond_is_not_written() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let before = quorum.log.clone();
    let request =
        quorum.update(&UpdateVoter { endpoints: new_endpoints(), ..update_voter(key(2)) });
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    assert_eq!(quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS), Connection::Free);
    assert_eq!(quorum.log, before);
}

#[test]
fn an_update_of_a_non_voter_is_rejected_after_api_versions() {
    for replica in [key_with_directory(2, 7), key(4)] {
        let mut quorum = Quorum::caught_up([1, 2, 3]);
        let request = quorum.update(&update_voter(replica));
        assert_eq!(quorum.error_code(request), None);
        let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
        assert_eq!(quorum.error_code(request), Some(ErrorCode::VoterNotFound));
    }
}

/// Kafka writes the record, and then terminates.
#[test]
fn the_leader_is_not_updated_by_a_request() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    for replica in [key(1), key_with_directory(1, 9)] {
        let request = quorum.update(&update_voter(replica));
        assert_eq!(quorum.error_code(request), Some(ErrorCode::InvalidRequest));
    }
    assert!(quorum.api_versions_requests.is_empty());
}

#[test]
fn an_update_waits_for_the_last_change_to_be_committed() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    quorum.remove_replica(key(3));
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    let request = quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert!(matches!(
        quorum.response_to(request).result,
        Err(ChangeError::UncommittedVoters { .. })
    ));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
}

#[test]
fn an_acknowledged_but_uncommitted_update_stops_being_pending_on_timeout() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let request = quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    assert!(!quorum.has_pending_change());
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
}

#[test]
fn a_leader_that_resigns_returns_itself_as_the_current_leader() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let request = quorum.update(&update_voter(key(2)));
    quorum.resign();
    assert_eq!(quorum.error_code(request), Some(ErrorCode::NotLeaderOrFollower));
    let leader = quorum.response_to(request).leader.clone().unwrap();
    assert_eq!((leader.id, leader.epoch), (LEADER, crate::quorum::EPOCH));
    assert!(leader.endpoint.is_some());
}

#[test]
fn the_leaders_endpoint_is_chosen_by_the_requests_listener() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let unknown_listener = ListenerName::new("ELSEWHERE");
    let request = quorum.update(&UpdateVoter {
        listener: unknown_listener,
        leader_epoch: -1,
        ..update_voter(key(2))
    });
    assert_eq!(quorum.response_to(request).leader.clone().unwrap().endpoint, None);
}

#[test]
fn an_update_whose_voter_does_not_respond_blocks_one_addition() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    quorum.catch_up(key(4));
    let update = quorum.update(&update_voter(key(2)));
    let add = quorum.add_replica(key(4));
    assert_eq!(quorum.error_code(add), Some(ErrorCode::RequestTimedOut));
    quorum.advance(1_000);
    // A request that is rejected for another reason does not preempt the pending update.
    let duplicate = quorum.add_replica(key(3));
    assert_eq!(quorum.error_code(duplicate), Some(ErrorCode::DuplicateVoter));
    assert_eq!(quorum.error_code(update), None);

    let add = quorum.add_replica(key(4));
    assert_eq!(quorum.response_to(update).result, Err(ChangeError::ChangePending));
    assert_eq!(quorum.response_to(update).leader.clone().unwrap().id, LEADER);
    // The voter retries its update, which is rejected while the addition is in progress.
    let update = quorum.update(&update_voter(key(2)));
    assert_eq!(quorum.error_code(update), Some(ErrorCode::RequestTimedOut));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    quorum.catch_up(key(2));
    quorum.catch_up(key(3));
    assert_eq!(
        (quorum.error_code(add), quorum.voter_ids()),
        (Some(ErrorCode::None), vec![1, 2, 3, 4])
    );
}

#[test]
fn consecutive_updates_block_only_one_removal() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    quorum.update(&update_voter(key(2)));
    let rejected = quorum.remove_replica(key(3));
    assert_eq!(quorum.error_code(rejected), Some(ErrorCode::RequestTimedOut));
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    quorum.catch_up(key(2));
    quorum.update(&update_voter(key(2)));
    quorum.remove_replica(key(3));
    assert_eq!(quorum.voter_ids(), [1, 2]);
}

#[test]
fn an_addition_is_preempted_only_if_it_is_an_auto_join_that_awaits_api_versions() {
    let auto_join = AddVoter { acknowledge: Acknowledge::Appended, ..add_voter(key(4)) };
    for (add, has_response, is_preempted) in [
        (auto_join.clone(), false, true),
        (auto_join, true, false),
        (add_voter(key(4)), false, false),
    ] {
        let mut quorum = Quorum::caught_up([1, 2, 3]);
        quorum.catch_up(key(4));
        quorum.add(&add);
        if has_response {
            let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
        }
        quorum.remove_replica(key(3));
        quorum.advance(1);
        quorum.remove_replica(key(3));
        assert_eq!(!quorum.voter_ids().contains(&3), is_preempted, "{add:?}, {has_response}");
    }
}
