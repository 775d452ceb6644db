//! When a replica sends a request to which peer, and which responses it accepts. In `observer`, the
//! request timeout is 30 s and the retry backoff is 100 ms.

use crate::follower::next_fetch;
use crate::host::{Host, config, empty_fetch_response, header, node, static_storage, storage};
use crate::peers::{fetch_response, led_by, not_leader_response, start_with};
use crate::random::ZeroRandom;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::Follower;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{BeginQuorumEpochRequest, Node, Request, Response};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints};
use kafka_coordination::kraft::{Correlation, ElectionState};

fn observer(bootstrap_servers: i32, election: ElectionState) -> Host {
    let mut config = config();
    config.request_timeout_ms = 30_000;
    config.retry_backoff_ms = 100;
    config.bootstrap = (2..2 + bootstrap_servers).map(|id| Node { id: -id, ..node(id) }).collect();
    let mut host = Host::start(config, storage(&[2, 3], &[(9, 4)], election));
    host.effects.clear();
    host
}

fn unattached_observer(bootstrap_servers: i32) -> Host {
    observer(bootstrap_servers, ElectionState::with_unknown_leader(5, []))
}

fn connection_failure() -> Response {
    Response::Failed(ErrorCode::BrokerNotAvailable)
}

/// Runs the due timers. Returns the correlation id and destination of the only request sent.
fn only_request(host: &mut Host) -> (Correlation, i32) {
    host.tick();
    let (correlation, to, _) = host.take_only_request();
    (correlation, to.id)
}

/// Asserts that no request is sent now, and that the next deadline is in `ms` milliseconds.
fn assert_idle_for(host: &mut Host, ms: i64) {
    host.tick();
    assert_eq!(host.take_requests(), []);
    assert_eq!(host.replica.next_deadline(), Some(host.now.saturating_add(ms)));
}

fn without_leader(epoch: i32) -> ElectionState {
    ElectionState::with_unknown_leader(epoch, [])
}

#[test]
fn bootstrap_servers_are_tried_round_robin_each_after_its_backoff() {
    let mut host = unattached_observer(2);
    let (first, to) = only_request(&mut host);
    assert_eq!(to, -2);
    assert_idle_for(&mut host, 30_000);
    host.respond(first, connection_failure());
    let (second, to) = only_request(&mut host);
    assert_eq!(to, -3);
    host.advance(99);
    host.respond(second, connection_failure());
    assert_idle_for(&mut host, 1);
    host.now = host.now.saturating_add(1);
    assert_eq!(only_request(&mut host).1, -2);
}

#[test]
fn a_request_times_out_after_30_s_and_its_late_response_is_ignored() {
    let mut host = unattached_observer(1);
    let (first, _) = only_request(&mut host);
    host.now = host.now.saturating_add(29_999);
    assert_idle_for(&mut host, 1);
    host.now = host.now.saturating_add(1);
    let (second, to) = only_request(&mut host);
    assert_eq!(to, -2);
    host.respond(first, not_leader_response(Some(3), 6));
    assert_eq!(host.leader_id(), None);
    assert_idle_for(&mut host, 30_000);
    host.respond(second, not_leader_response(Some(3), 6));
    assert_eq!(host.leader_id(), Some(3));
}

#[test]
fn a_duplicate_response_is_ignored() {
    let mut host = unattached_observer(1);
    let (first, _) = only_request(&mut host);
    host.respond(first, connection_failure());
    host.respond(first, not_leader_response(Some(3), 6));
    assert_eq!(host.leader_id(), None);
    assert_idle_for(&mut host, 100);
    host.respond(first, connection_failure());
    host.now = host.now.saturating_add(100);
    assert_eq!(only_request(&mut host).1, -2, "the backoff was not extended");
}

#[test]
fn no_bootstrap_server_is_tried_during_a_fetch_from_the_leader() {
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let mut host = observer(1, election);
    let (first, to) = only_request(&mut host);
    assert_eq!(to, 2);
    assert_idle_for(&mut host, 30_000);
    host.now = host.now.saturating_add(30_000);
    // The request has timed out. The next fetch goes to a bootstrap server, then to the leader
    // again.
    let (second, to) = only_request(&mut host);
    assert_eq!(to, -2);
    host.respond(first, fetch_response(2, 5, empty_fetch_response(Some(9))));
    assert_eq!(host.replica.log().high_watermark(), 0, "the late response is ignored");
    host.respond(second, connection_failure());
    let (third, to) = only_request(&mut host);
    assert_eq!(to, 2, "the leader's connection has no backoff");
    host.respond(third, fetch_response(2, 5, empty_fetch_response(Some(9))));
    assert_eq!(host.replica.log().high_watermark(), 9);
}

#[test]
fn a_successful_response_allows_the_next_request_at_once() {
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let mut host = observer(1, election);
    for high_watermark in 1..=9 {
        let (correlation, to) = only_request(&mut host);
        assert_eq!(to, 2);
        host.respond(correlation, fetch_response(2, 5, empty_fetch_response(Some(high_watermark))));
        assert_eq!(host.replica.next_deadline(), Some(host.now));
    }
}

/// A response without progress is followed by a backoff. Kafka retries immediately.
#[test]
fn a_response_without_progress_backs_off_the_connection() {
    for response in [
        not_leader_response(None, 5),
        not_leader_response(None, 4),
        not_leader_response(Some(3), 4),
    ] {
        let mut host = unattached_observer(1);
        let (first, _) = only_request(&mut host);
        host.respond(first, response);
        assert_idle_for(&mut host, 100);
    }
}

/// testObserverHandleRetryFetchtToBootstrapServer, testObserverHandleRetryFetchToLeader.
#[test]
fn an_observer_alternates_between_its_leader_and_a_bootstrap_server() {
    let mut config = config();
    config.request_timeout_ms = 500;
    let disk = storage(&[2, 3], &[(9, 4)], led_by(2));
    let mut host = Host::start(config, disk);
    let mut destinations = Vec::new();
    let mut correlations = Vec::new();
    host.effects.clear();
    for _ in 0..4 {
        host.tick();
        let (correlation, to, _) = host.take_only_request();
        destinations.push(to.id);
        correlations.push(correlation);
        host.advance(499);
        assert_eq!(host.take_requests(), [], "a fetch is in flight");
        host.now = host.now.saturating_add(1);
    }
    assert_eq!(destinations, [2, -2, 2, -2]);
    // The bootstrap server's late response is ignored.
    host.respond(correlations[1], not_leader_response(Some(3), 7));
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 5), Some(2)));
}

/// KAFKA-19354: Kafka's observer kept fetching from the bootstrap servers.
#[test]
fn an_observer_that_finds_its_leader_again_fetches_from_it_regardless_of_its_timer() {
    let mut host = start_with(led_by(2), &[2, 3]);
    let (correlation, ..) = next_fetch(&mut host);
    host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
    host.advance(10_000);
    let (correlation, to, _) = host.take_only_request();
    assert_eq!(to, node(2), "the backoff has expired");
    host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
    let (correlation, to, ..) = next_fetch(&mut host);
    assert_eq!(to.id, -2);
    host.respond(correlation, not_leader_response(Some(2), 5));
    host.advance(20);
    assert_eq!(host.take_only_request().1, node(2));
}

/// An observer has no deadline for timers that it does not act on. Kafka's observer busy-loops.
#[test]
fn an_observer_that_waits_for_a_response_does_not_busy_loop() {
    let unknown = ElectionState::with_unknown_leader(5, []);
    for mut host in [start_with(unknown, &[2, 3]), start_with(led_by(2), &[2, 3])] {
        for _ in 0..20 {
            host.tick();
            let due = host.replica.next_deadline().expect("the request timeout is set");
            assert!(due > host.now);
            // The election and fetch timeouts of 1000 and 2000 ms set no deadline.
            assert_eq!(due.millis_since(host.now) % 2_000, 0);
            host.now = due;
        }
    }
}

/// KAFKA-16842, testObserverDiscoversLeaderWithUnknownVoters.
#[test]
fn an_observer_without_voters_discovers_the_leader_from_a_bootstrap_server() {
    let mut host = Host::start(config(), static_storage(&[], &[], without_leader(0)));
    host.tick();
    let (correlation, to, request) = host.take_only_request();
    assert_eq!(to.id, -2);
    let Request::Fetch(fetch) = request else { panic!("{request:?}") };
    assert_eq!((fetch.leader_epoch, fetch.log_end), (0, OffsetAndEpoch::new(0, 0)));
    host.respond(correlation, not_leader_response(Some(3), 4));
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 4), Some(3)));
    host.tick();
    let (_, to, _) = host.take_only_request();
    assert_eq!(to, node(3), "its endpoint is in the response, not among the voters");
}

#[test]
fn a_replica_that_loses_its_leader_does_not_wait_for_its_response() {
    let mut host = Host::follower();
    let (_, to, ..) = next_fetch(&mut host);
    assert_eq!(to, node(2));
    assert!(host.grants_vote(3, 6, (10, 4), false));
    let (_, to, ..) = next_fetch(&mut host);
    assert_eq!(to.id, -2);
}

/// The leader has no endpoint for the controller listener, on which replicas connect.
#[test]
fn a_replica_that_cannot_reach_its_leader_keeps_fetching_from_others() {
    for voters in [&[2, 3][..], &[1, 2, 3][..]] {
        let mut config = config();
        config.auto_join = true;
        let election = ElectionState::with_unknown_leader(5, []);
        let mut host = Host::start(config, storage(voters, &[(9, 4)], election));
        let request = BeginQuorumEpochRequest {
            voter: None,
            leader_id: 2,
            epoch: 6,
            leader_endpoints: Endpoints::new([Endpoint::new("OTHER", "h2", 9_000)]),
        };
        let id = host.request_id();
        host.replica.handle_begin_quorum_epoch(id, &header(), &request, &mut ZeroRandom, host.now);
        host.execute_effects();
        assert_eq!(host.role_and_epoch(), (Follower, 6));
        host.effects.clear();
        host.tick();
        for _ in 0..20 {
            let (correlation, to, request) = host.take_only_request();
            assert!(to.id < 0 && matches!(request, Request::Fetch(_)), "{to:?}: {request:?}");
            host.respond(correlation, fetch_response(2, 6, empty_fetch_response(None)));
            host.advance(500);
        }
    }
}
