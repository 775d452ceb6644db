//! When a follower sends `AddRaftVoter` and `RemoveRaftVoter` (auto-join), and `UpdateRaftVoter`.
//! The follower sends at most one such request per period of two fetch timeouts, 4000 ms.

use crate::follower::next_fetch;
use crate::host::{
    Host, config, empty_fetch_response, endpoints, key, static_storage, storage, voter,
};
use crate::peers::{fetch_response, led_by};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::Follower;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex, NextRead};
use kafka_coordination::kraft::message::{
    BatchContent, FetchedRecords, LogBatch, Request, Response,
};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, KRaftVersion, ReplicaKey, VoterSet,
};
use kafka_coordination::kraft::{ElectionState, ReplicaConfig, Storage};

/// The minimum interval between a follower's voter change requests: two fetch timeouts.
pub(crate) const VOTER_CHANGE_PERIOD_MS: i64 = 4_000;

fn start_follower(config: ReplicaConfig, mut storage: Storage) -> Host {
    storage.election = Some(ElectionState::with_elected_leader(5, 2, None, []).expect("valid id"));
    let mut host = Host::start(config, storage);
    host.effects.clear();
    host
}

/// Serves the follower's fetches for `ms` milliseconds, and responds to other requests with
/// `response`. Returns those requests, each with its time in milliseconds.
pub(crate) fn non_fetch_requests_within(
    host: &mut Host,
    ms: i64,
    response: &Response,
) -> Vec<(i64, Request)> {
    const STEP_MS: i64 = 500;
    let mut requests = Vec::new();
    for step in 1..=ms / STEP_MS {
        host.advance(STEP_MS);
        for _ in 0..2 {
            let (leader_id, epoch) =
                (host.leader_id().expect("has a leader"), host.role_and_epoch().1);
            for (correlation, to, request) in host.take_requests() {
                assert_eq!(to.id, leader_id);
                if matches!(request, Request::Fetch(_)) {
                    host.respond(
                        correlation,
                        fetch_response(leader_id, epoch, empty_fetch_response(None)),
                    );
                } else {
                    requests.push((step * STEP_MS, request));
                    host.respond(correlation, response.clone());
                }
            }
            host.tick();
            let due = host.replica.next_deadline().expect("a fetch is in flight");
            assert!(due > host.now, "the replica must not busy-loop");
        }
    }
    requests
}

fn auto_join_setup(voters: &[i32]) -> (ReplicaConfig, Storage) {
    let mut config = config();
    config.auto_join = true;
    (config, storage(voters, &[(9, 4)], ElectionState::with_unknown_leader(5, [])))
}

fn update_response(error: ErrorCode, leader_id: i32, epoch: i32) -> Response {
    let leader_endpoints = endpoints(leader_id);
    Response::UpdateVoter { error, leader_id: Some(leader_id), epoch, leader_endpoints }
}

fn start(config: ReplicaConfig, disk: Storage) -> Host {
    let mut host = Host::start(config, disk);
    host.effects.clear();
    host
}

fn follower_storage(voters: &[i32]) -> Storage {
    storage(voters, &[(9, 4)], led_by(2))
}

fn static_follower_storage() -> Storage {
    static_storage(&[1, 2, 3], &[(9, 4)], led_by(2))
}

fn config_with_new_endpoint() -> ReplicaConfig {
    let mut config = config();
    let ssl_endpoint = Endpoint::new("CONTROLLER_SSL", "h1", 9_001);
    config.quorum.local_endpoints = endpoints(1).iter().cloned().chain([ssl_endpoint]).collect();
    config
}

/// KIP-853, KIP-1186.
#[test]
fn auto_join_retries_add_voter_every_period() {
    let (config, storage) = auto_join_setup(&[2, 3]);
    let mut host = start_follower(config, storage);
    let requests = non_fetch_requests_within(
        &mut host,
        2 * VOTER_CHANGE_PERIOD_MS,
        &Response::VoterChange(ErrorCode::RequestTimedOut),
    );
    let additions: Vec<_> = requests
        .iter()
        .map(|(at, request)| match request {
            Request::AddVoter(add) => (*at, add.voter, add.endpoints.clone()),
            request => panic!("{request:?}"),
        })
        .collect();
    let expected = |at| (at, key(1), voter(1).endpoints);
    assert_eq!(additions, [expected(VOTER_CHANGE_PERIOD_MS), expected(2 * VOTER_CHANGE_PERIOD_MS)]);
}

#[test]
fn an_unexpected_error_of_a_voter_change_backs_the_connection_off() {
    for (is_removal, already_done) in
        [(false, ErrorCode::DuplicateVoter), (true, ErrorCode::VoterNotFound)]
    {
        for error in ErrorCode::all() {
            let (mut config, storage) =
                auto_join_setup(if is_removal { &[1, 2, 3] } else { &[2, 3] });
            if is_removal {
                // The voter with this node id is on another disk.
                config.quorum.local_directory_id = DirectoryId::from_u128(0xbad).unwrap();
            }
            let mut host = start_follower(config, storage);
            host.advance(VOTER_CHANGE_PERIOD_MS);
            let (correlation, _, request) = host.take_requests().pop().unwrap();
            assert_eq!(matches!(request, Request::RemoveVoter(_)), is_removal, "{request:?}");
            host.respond(correlation, Response::VoterChange(error));
            host.tick();
            // A bootstrap server gets the next fetch while the leader's connection backs off.
            let receiver = host.take_only_request().1.id;
            let is_expected =
                [ErrorCode::None, ErrorCode::RequestTimedOut, already_done].contains(&error);
            assert!(
                if is_expected { receiver == 2 } else { receiver < 0 },
                "{error:?}: {receiver}"
            );
        }
    }
}

#[test]
fn a_replica_that_may_not_join_only_fetches() {
    for (auto_join, can_become_voter) in [(false, true), (true, false)] {
        let (mut config, storage) = auto_join_setup(&[2, 3]);
        config.auto_join = auto_join;
        config.can_become_voter = can_become_voter;
        let mut host = start_follower(config, storage);
        assert_eq!(
            non_fetch_requests_within(
                &mut host,
                3 * VOTER_CHANGE_PERIOD_MS,
                &Response::VoterChange(ErrorCode::None)
            ),
            []
        );
    }
    // A voter has joined already.
    let (config, storage) = auto_join_setup(&[1, 2, 3]);
    let mut host = start_follower(config, storage);
    assert_eq!(
        non_fetch_requests_within(
            &mut host,
            3 * VOTER_CHANGE_PERIOD_MS,
            &Response::VoterChange(ErrorCode::None)
        ),
        []
    );
    assert!(
        host.replica.next_deadline().is_some_and(|due| due > host.now),
        "the replica must not busy-loop"
    );
}

#[test]
fn a_rejected_update_is_not_fatal() {
    let mut control = ControlLog::new(VoterSet::new([1, 2, 3].map(voter)));
    assert_eq!(control.next_read(None, 0, 0), NextRead::Nothing);
    let storage = Storage { election: None, log: LogIndex::new(), control };
    let mut host = start_follower(config(), storage);
    // Kafka terminates on an invalid request.
    let requests = non_fetch_requests_within(
        &mut host,
        VOTER_CHANGE_PERIOD_MS,
        &update_response(ErrorCode::InvalidRequest, 2, 5),
    );
    assert_eq!(requests.len(), 1);
    assert_eq!(host.replica.fatal(), None);
}

/// KIP-1186, KAFKA-19078: the voter with the old directory id is removed first, then the voter with
/// the new directory id is added.
#[test]
fn a_controller_with_a_new_disk_replaces_its_old_voter_entry() {
    let old = ReplicaKey { directory_id: DirectoryId::from_u128(0xdead), ..key(1) };
    let mut stale_entry = voter(1);
    stale_entry.key = old;
    let mut control = ControlLog::new(VoterSet::empty());
    let voters = ControlRecord::Voters(VoterSet::new([stale_entry, voter(2), voter(3)]));
    let version = ControlRecord::KRaftVersion(KRaftVersion::V1);
    control.load_snapshot(0, [version, voters]).expect("valid snapshot");
    control.on_data(0, 9).expect("contiguous");
    let mut config = config();
    config.auto_join = true;
    let mut host = start(config, Storage { control, ..follower_storage(&[]) });
    let removed = Response::VoterChange(ErrorCode::None);
    assert_eq!(
        non_fetch_requests_within(&mut host, VOTER_CHANGE_PERIOD_MS, &removed),
        [(VOTER_CHANGE_PERIOD_MS, Request::RemoveVoter(old))]
    );
    // The fetched `VotersRecord` is the result of the `RemoveRaftVoter` request.
    let (correlation, ..) = host.take_only_request();
    let remaining_voters = ControlRecord::Voters(VoterSet::new([2, 3].map(voter)));
    let content = BatchContent::Encoded {
        bytes: Bytes::from_static(b"batch"),
        control: Some(vec![remaining_voters]),
    };
    let records = vec![LogBatch { base_offset: 10, last_offset: 10, epoch: 5, content }];
    let body = FetchedRecords { records, ..empty_fetch_response(Some(11)) };
    host.respond(correlation, fetch_response(2, 5, body));
    let added = Response::VoterChange(ErrorCode::None);
    let requests = non_fetch_requests_within(&mut host, 2 * VOTER_CHANGE_PERIOD_MS, &added);
    let [(first, Request::AddVoter(add)), (second, Request::AddVoter(_))] = &requests[..] else {
        panic!("{requests:?}")
    };
    assert_eq!((add.voter, &add.endpoints), (key(1), &endpoints(1)));
    assert_eq!(second - first, VOTER_CHANGE_PERIOD_MS, "retried until the replica is a voter");
    assert!(*first <= VOTER_CHANGE_PERIOD_MS);
}

/// At `kraft.version` 0 there is no auto-join.
#[test]
fn a_static_quorum_is_not_auto_joined() {
    let mut config = config();
    config.auto_join = true;
    let disk = static_storage(&[2, 3], &[(9, 4)], led_by(2));
    let mut host = start(config, disk);
    let added = Response::VoterChange(ErrorCode::None);
    assert_eq!(non_fetch_requests_within(&mut host, 3 * VOTER_CHANGE_PERIOD_MS, &added), []);
}

/// KAFKA-16534, KAFKA-17751, KAFKA-19605. The voter also sets no deadline for an update.
#[test]
fn a_voter_whose_entry_is_current_sends_no_update() {
    let mut host = start(config(), follower_storage(&[1, 2, 3]));
    let response = update_response(ErrorCode::None, 2, 5);
    assert_eq!(non_fetch_requests_within(&mut host, 3 * VOTER_CHANGE_PERIOD_MS, &response), []);
}

/// Kafka's `testFollowerSendsUpdateVoterWhenDifferent`.
#[test]
fn an_update_waits_for_the_in_flight_fetch_and_resets_the_fetch_timeout() {
    let mut config = config_with_new_endpoint();
    config.request_timeout_ms = 10_000;
    let mut host = start(config.clone(), follower_storage(&[1, 2, 3]));
    for ms in [1_500, 1_500] {
        host.tick();
        let (fetch, ..) = host.take_only_request();
        host.advance(ms);
        host.respond(fetch, fetch_response(2, 5, empty_fetch_response(None)));
    }
    host.tick();
    let (fetch, ..) = host.take_only_request();
    host.advance(1_000);
    host.advance(200);
    assert_eq!(host.take_requests(), [], "the update is due, but a fetch is in flight");
    host.respond(fetch, fetch_response(2, 5, empty_fetch_response(None)));
    host.tick();
    let (update, to, request) = host.take_only_request();
    let Request::UpdateVoter(body) = request else { panic!("{request:?}") };
    assert_eq!((to.id, body.leader_epoch, body.voter), (2, 5, key(1)));
    assert_eq!(body.endpoints, config.quorum.local_endpoints);
    host.advance(700);
    assert_eq!(host.take_requests(), []);
    host.respond(update, update_response(ErrorCode::None, 2, 5));
    let EpochState::Follower(follower) = host.replica.inspect().state() else { panic!() };
    assert_eq!(follower.remaining_fetch_ms(host.now), 2_000);
    host.tick();
    assert!(matches!(host.take_only_request().2, Request::Fetch(_)));
}

/// Kafka's `testFollowerSendsUpdateVoter`, KAFKA-16538.
#[test]
fn a_static_voter_sends_its_update_to_each_leader_once() {
    for error in [ErrorCode::None, ErrorCode::UnsupportedVersion] {
        let mut host = start(config(), static_follower_storage());
        let requests = non_fetch_requests_within(
            &mut host,
            3 * VOTER_CHANGE_PERIOD_MS,
            &update_response(error, 2, 5),
        );
        assert!(
            matches!(requests[..], [(VOTER_CHANGE_PERIOD_MS, Request::UpdateVoter(_))]),
            "{requests:?}"
        );
        host.begin_quorum_epoch(3, 6);
        host.effects.clear();
        let requests = non_fetch_requests_within(
            &mut host,
            3 * VOTER_CHANGE_PERIOD_MS,
            &update_response(error, 3, 6),
        );
        assert!(
            matches!(requests[..], [(VOTER_CHANGE_PERIOD_MS, Request::UpdateVoter(_))]),
            "{requests:?}"
        );
    }
}

/// Kafka's `testUpdateVoterResponseCausesEpochChange`.
#[test]
fn a_voter_follows_the_new_leader_in_an_update_response() {
    let mut host = start(config_with_new_endpoint(), follower_storage(&[1, 2, 3]));
    let requests = non_fetch_requests_within(
        &mut host,
        VOTER_CHANGE_PERIOD_MS,
        &update_response(ErrorCode::NotLeaderOrFollower, 3, 6),
    );
    assert!(
        matches!(requests[..], [(VOTER_CHANGE_PERIOD_MS, Request::UpdateVoter(_))]),
        "{requests:?}"
    );
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 6), Some(3)));
    host.tick();
    let (_, to, request) = host.take_only_request();
    assert!(to.id == 3 && matches!(request, Request::Fetch(_)), "{to:?}, {request:?}");
}

/// Whether an update is needed is checked once per period.
#[test]
fn an_outdated_voter_entry_is_updated_at_the_end_of_the_next_period() {
    let mut host = start(config(), follower_storage(&[1, 2, 3]));
    let response = update_response(ErrorCode::None, 2, 5);
    assert_eq!(non_fetch_requests_within(&mut host, VOTER_CHANGE_PERIOD_MS, &response), []);
    let mut outdated_entry = voter(1);
    outdated_entry.endpoints = endpoints(9);
    let voters = ControlRecord::Voters(VoterSet::new([outdated_entry, voter(2), voter(3)]));
    let content =
        BatchContent::Encoded { bytes: Bytes::from_static(b"batch"), control: Some(vec![voters]) };
    let records = vec![LogBatch { base_offset: 10, last_offset: 10, epoch: 5, content }];
    let (fetch, ..) = host.take_only_request();
    host.respond(
        fetch,
        fetch_response(2, 5, FetchedRecords { records, ..empty_fetch_response(None) }),
    );
    let requests = non_fetch_requests_within(&mut host, VOTER_CHANGE_PERIOD_MS, &response);
    assert!(
        matches!(requests[..], [(VOTER_CHANGE_PERIOD_MS, Request::UpdateVoter(_))]),
        "{requests:?}"
    );
}

/// After success, `REQUEST_TIMED_OUT` or `DUPLICATE_VOTER`, the period restarts with the response.
/// After other errors, it counts from the request.
#[test]
fn the_add_voter_retry_delay_depends_on_the_error_code() {
    for (error, wait_ms) in [
        (ErrorCode::None, 4_000),
        (ErrorCode::RequestTimedOut, 4_000),
        (ErrorCode::DuplicateVoter, 4_000),
        (ErrorCode::VoterNotFound, 3_000),
        (ErrorCode::UnknownServerError, 3_000),
    ] {
        let mut config = config();
        config.auto_join = true;
        config.request_timeout_ms = 10_000;
        let mut host = start(config, follower_storage(&[2, 3]));
        let response = Response::VoterChange(error);
        assert_eq!(
            non_fetch_requests_within(&mut host, VOTER_CHANGE_PERIOD_MS - 500, &response),
            []
        );
        let (fetch, ..) = host.take_only_request();
        host.now = host.now.saturating_add(500);
        host.respond(fetch, fetch_response(2, 5, empty_fetch_response(None)));
        host.tick();
        let (join, _, request) = host.take_only_request();
        assert!(matches!(request, Request::AddVoter(_)), "{request:?}");
        host.now = host.now.saturating_add(1_000);
        host.respond(join, response.clone());
        // A connection backs off for 20 ms.
        host.now = host.now.saturating_add(20);
        let requests = non_fetch_requests_within(&mut host, wait_ms, &response);
        assert!(
            matches!(requests[..], [(at, Request::AddVoter(_))] if at == wait_ms),
            "{error}: {requests:?}"
        );
    }
}

/// KAFKA-19605.
#[test]
fn the_period_sets_no_deadline_but_any_handle_timeout_checks_it() {
    let (config, disk) = auto_join_setup(&[2, 3]);
    let mut host = start_follower(config, disk);
    host.now = host.now.saturating_add(VOTER_CHANGE_PERIOD_MS - 100);
    let (correlation, ..) = next_fetch(&mut host);
    host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
    assert!(next_fetch(&mut host).1.id < 0, "no request to the leader is in flight");
    assert!(host.replica.next_deadline() > Some(host.now.saturating_add(100)));
    host.advance(100);
    assert!(matches!(host.requests()[..], [(2, Request::AddVoter(_))]), "{:?}", host.effects);
}
