//! `AddRaftVoter`: the leader sends `ApiVersions` to the new voter, then appends a `VotersRecord`.

use crate::nodes::{endpoints, key, key_with_directory, listener};
use crate::quorum::{
    CHECK_QUORUM_MS, CLUSTER, FETCH_TIMEOUT_MS, Quorum, REQUEST_TIMEOUT_MS, SUPPORTS_ALL_VERSIONS,
    add_voter,
};
use kafka_coordination::kraft::DescribeVersion;
use kafka_coordination::kraft::inside::ChangeDriver;
use kafka_coordination::kraft::message::{Acknowledge, AddVoter};
use kafka_coordination::kraft::voter_changes::{ChangeConfig, Connection, ProbeOutcome};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints, KRaftVersion, SupportedVersions};
use kafka_coordination::{ErrorCode, Monotonic, Timestamp};

/// The leader of voters 1 and 2, which has committed its epoch. Observer 3 has caught up.
fn with_observer() -> Quorum {
    let mut quorum = Quorum::caught_up([1, 2]);
    quorum.catch_up(key(3));
    quorum
}

#[test]
fn add_voter_sends_api_versions_then_appends_and_responds_on_commit() {
    let mut quorum = with_observer();
    let request = quorum.add_replica(key(3));
    assert_eq!(quorum.api_versions_requests.len(), 1);
    assert_eq!(quorum.api_versions_requests[0].voter_id, 3);
    assert_eq!(quorum.api_versions_requests[0].endpoint, *endpoints(3).get(&listener()).unwrap());
    assert_eq!(quorum.voter_ids(), [1, 2]);

    assert_eq!(quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS), Connection::Free);
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
    assert_eq!(quorum.leader.voter_states().len(), 3);
    assert_eq!(quorum.leader.observer_states().len(), 0);
    assert!(quorum.has_pending_change());
    assert_eq!(quorum.error_code(request), None);

    quorum.catch_up(key(2));
    assert_eq!(quorum.leader.high_watermark(), Some(quorum.end_offset));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
    assert!(!quorum.has_pending_change());
}

#[test]
fn an_addition_is_committed_by_a_majority_of_the_new_voter_set() {
    let mut quorum = Quorum::caught_up([1]);
    quorum.catch_up(key(2));
    let request = quorum.add_replica(key(2));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    // The leader alone was a majority of the old voter set, but is not a majority of the new set.
    assert_eq!(quorum.error_code(request), None);
    quorum.catch_up(key(2));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
}

/// The new voter responds to `ApiVersions`, but has stopped fetching.
#[test]
fn an_addition_is_refused_unless_a_majority_of_the_new_voters_is_alive() {
    let mut quorum = Quorum::caught_up([1]);
    quorum.catch_up(key(2));
    quorum.advance(CHECK_QUORUM_MS);
    let request = quorum.add_replica(key(2));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    assert_eq!((quorum.voter_ids(), quorum.has_pending_change()), (vec![1], false));

    quorum.catch_up(key(2));
    quorum.add_replica(key(2));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.voter_ids(), [1, 2]);
}

#[test]
fn an_addition_that_is_not_committed_in_time_stays_in_the_log() {
    let mut quorum = with_observer();
    let request = quorum.add_replica(key(3));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.changes.next_deadline(), Some(Monotonic::from_millis(1_005_000)));
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS) - 1);
    assert_eq!(quorum.error_code(request), None);
    quorum.advance(1);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    assert_eq!(quorum.changes.next_deadline(), None);
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
    assert!(!quorum.has_pending_change());

    // No other change is accepted until the `VotersRecord` is committed.
    let next = quorum.remove_replica(key(2));
    assert_eq!(quorum.error_code(next), Some(ErrorCode::RequestTimedOut));
    quorum.catch_up_all();
    let next = quorum.remove_replica(key(2));
    assert_eq!((quorum.error_code(next), quorum.voter_ids()), (None, vec![1, 3]));
}

#[test]
fn a_voter_is_not_added_if_api_versions_fails_or_lacks_the_kraft_version() {
    let cases = [
        (ProbeOutcome::NotSent, ErrorCode::RequestTimedOut, Connection::Free),
        (
            ProbeOutcome::Failed(ErrorCode::InvalidRequest),
            ErrorCode::RequestTimedOut,
            Connection::BackOff,
        ),
        (
            ProbeOutcome::Failed(ErrorCode::BrokerNotAvailable),
            ErrorCode::RequestTimedOut,
            Connection::BackOff,
        ),
        (ProbeOutcome::Supports(None), ErrorCode::InvalidRequest, Connection::Free),
        (
            ProbeOutcome::Supports(Some(SupportedVersions::ONLY_V0)),
            ErrorCode::InvalidRequest,
            Connection::Free,
        ),
    ];
    for (outcome, code, connection) in cases {
        let mut quorum = with_observer();
        let request = quorum.add_replica(key(3));
        assert_eq!(quorum.complete_api_versions(outcome), connection, "{outcome:?}");
        assert_eq!(quorum.error_code(request), Some(code), "{outcome:?}");
        assert_eq!(quorum.voter_ids(), [1, 2]);
        assert!(!quorum.has_pending_change());
    }
}

#[test]
fn an_addition_without_an_api_versions_response_times_out() {
    let mut quorum = with_observer();
    let request = quorum.add_replica(key(3));
    quorum.advance(i64::from(REQUEST_TIMEOUT_MS));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    // A late `ApiVersions` response for the earlier addition changes nothing.
    let late = quorum.api_versions_requests.pop().unwrap();
    quorum.catch_up(key(3));
    let next = quorum.add_replica(key(3));
    assert_eq!(
        quorum.complete_api_versions_with_id(late.id, SUPPORTS_ALL_VERSIONS),
        Connection::Free
    );
    assert_eq!(quorum.error_code(next), None);
    assert_eq!(quorum.voter_ids(), [1, 2]);
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
    assert_eq!(
        quorum.complete_api_versions_with_id(late.id, SUPPORTS_ALL_VERSIONS),
        Connection::Free
    );
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
}

/// Cases of KAFKA-16535 and KAFKA-19933.
#[test]
fn a_replica_must_have_fetched_within_an_hour_to_be_added() {
    let hour = 3_600_000;
    let add_after = |elapsed_ms: i64| {
        let mut quorum = with_observer();
        // The observer is caught up now, and lags a second later.
        quorum.now = quorum.now.saturating_add(1_000);
        quorum.append_data();
        quorum.fetch(key(3), quorum.end_offset - 1);
        quorum.now = quorum.now.saturating_add(elapsed_ms);
        quorum.catch_up(key(2));
        let request = quorum.add_replica(key(3));
        let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
        quorum.error_code(request)
    };
    assert_eq!(add_after(hour - 1), None);
    assert_eq!(add_after(hour), Some(ErrorCode::RequestTimedOut));
}

#[test]
fn a_replica_with_another_directory_id_does_not_count_as_caught_up() {
    let mut quorum = with_observer();
    let request = quorum.add_replica(key_with_directory(3, 2));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
}

#[test]
fn the_maximum_lag_of_a_new_voter_is_configurable() {
    let add_with_lag_max = |lag_max: Option<u64>| {
        let mut quorum = with_observer();
        let config = ChangeConfig::new("cluster", listener());
        if let Some(records) = lag_max {
            quorum.changes = ChangeDriver::new(config.with_lag_max(records));
        }
        for _ in 0..10 {
            quorum.append_data();
        }
        let request = quorum.add_replica(key(3));
        let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
        quorum.error_code(request)
    };
    assert_eq!(add_with_lag_max(None), None);
    assert_eq!(add_with_lag_max(Some(10)), None);
    assert_eq!(add_with_lag_max(Some(9)), Some(ErrorCode::RequestTimedOut));
}

#[test]
fn a_removed_voter_can_be_added_again_but_a_removed_leader_cannot_add_itself() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    quorum.remove_replica(key(3));
    quorum.catch_up(key(2));
    quorum.catch_up(key(3));
    let request = quorum.add_replica(key(3));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    quorum.catch_up(key(2));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));

    quorum.remove_replica(key(1));
    quorum.catch_up(key(2));
    quorum.catch_up(key(3));
    assert!(quorum.leader.is_resignation_requested());
    let request = quorum.add_replica(key(1));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
}

#[test]
fn resigning_fails_a_pending_addition_and_keeps_the_voter_set() {
    let mut quorum = with_observer();
    let request = quorum.add_replica(key(3));
    quorum.resign();
    assert_eq!(quorum.error_code(request), Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(quorum.voter_ids(), [1, 2]);
    assert_eq!(quorum.log.kraft_version(), KRaftVersion::V1);
    // Resigning twice sends no response twice.
    quorum.resign();

    let mut quorum = with_observer();
    let request = quorum.add(&AddVoter { acknowledge: Acknowledge::Appended, ..add_voter(key(3)) });
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    quorum.resign();
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
}

#[test]
fn stats_count_accepted_changes_by_their_outcome() {
    let counts = |quorum: &Quorum| {
        let stats = quorum.changes.stats();
        (stats.is_pending, stats.failed_probes, stats.timed_out, stats.succeeded)
    };
    let mut quorum = with_observer();
    quorum.add_replica(key(3));
    // The removal is rejected at once, so it is not counted.
    quorum.remove_replica(key(2));
    assert_eq!(counts(&quorum), (true, 0, 0, 0));
    let _ = quorum.complete_api_versions(ProbeOutcome::NotSent);
    assert_eq!(counts(&quorum), (false, 1, 0, 0));

    quorum.add_replica(key(3));
    quorum.advance(REQUEST_TIMEOUT_MS.into());
    assert_eq!(counts(&quorum), (false, 1, 1, 0));

    quorum.catch_up(key(3));
    quorum.add_replica(key(3));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    quorum.catch_up(key(2));
    assert_eq!(counts(&quorum), (false, 1, 1, 1));
}

/// The names in a decoded request are in upper case.
#[test]
fn a_default_listener_in_lower_case_is_found_in_either_case() {
    for name in ["CONTROLLER", "controller"] {
        let mut quorum = with_observer();
        quorum.changes = ChangeDriver::new(ChangeConfig::new(CLUSTER, "controller".into()));
        let endpoint = Endpoint::new(name, "host-3", 9_003);
        let endpoints = Endpoints::new([endpoint.clone()]);
        let request = quorum.add(&AddVoter { endpoints, ..add_voter(key(3)) });
        assert_eq!(quorum.error_code(request), None, "{name}");
        assert_eq!(quorum.api_versions_requests[0].endpoint, endpoint);
    }
}

/// The leader appends a record in each step. Observer 3 acknowledges each record `lag` steps later.
fn replicate_with_lag(quorum: &mut Quorum, steps: i64, step_ms: i64, lag: i64) {
    for _ in 0..steps {
        let offset = quorum.end_offset;
        quorum.log.on_data(offset, offset).unwrap();
        (quorum.end_offset, quorum.next_offset) = (offset + 1, offset + 1);
        quorum.leader.appended(offset + 1, quorum.log.voters()).unwrap();
        quorum.advance(step_ms);
        quorum.catch_up(key(2));
        quorum.fetch(key(3), (offset + 1 - lag).max(0));
    }
}

#[test]
fn a_replica_that_is_always_some_records_behind_is_added() {
    let mut quorum = Quorum::caught_up([1, 2]);
    replicate_with_lag(&mut quorum, 1_000, 1, 2);
    let wall_ms = 5_000_000;
    let time = Timestamp::from_millis(wall_ms);
    let description = quorum.leader.describe_quorum(DescribeVersion::V2, quorum.now, time);
    let caught_up_ms = description.observers[0].last_caught_up_timestamp;
    assert!((wall_ms - 4..=wall_ms - 2).contains(&caught_up_ms), "{caught_up_ms}");

    quorum.add_replica(key(3));
    assert_eq!(quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS), Connection::Free);
    assert_eq!(quorum.voter_ids(), [1, 2, 3]);
}

#[test]
fn a_replica_has_caught_up_once_it_lags_by_at_most_the_fetch_timeout() {
    let mut quorum = Quorum::caught_up([1, 2]);
    let step_ms = i64::from(FETCH_TIMEOUT_MS) / 10;
    replicate_with_lag(&mut quorum, 100, step_ms, 11);
    assert!(!quorum.leader.is_caught_up(&key(3), quorum.now));
    replicate_with_lag(&mut quorum, 22, step_ms, 10);
    assert!(quorum.leader.is_caught_up(&key(3), quorum.now));
}
