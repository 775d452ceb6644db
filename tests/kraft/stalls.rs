//! A lost message or a slow disk must not keep a replica from following its leader.

use crate::follower::batch;
use crate::host::{Host, config, empty_fetch_response, storage, voter};
use crate::peers::{fetch_response, led_by, peer_response, vote_response};
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Follower, Leader, Prospective};
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    FetchedRecords, FetchedSnapshot, LogBatch, Request, Response,
};
use kafka_coordination::kraft::voters::{KRaftVersion, VoterSet};
use kafka_coordination::kraft::{Correlation, ReplicaEffect};

const SNAPSHOT: OffsetAndEpoch = OffsetAndEpoch::new(50, 5);

/// Runs the timers, and returns the one request that is sent.
fn next_request(host: &mut Host) -> (Correlation, Request) {
    host.effects.clear();
    host.tick();
    let (correlation, _, request) = host.take_only_request();
    (correlation, request)
}

/// Returns the vote requests to 2, which has led epoch 5, and to 3.
fn vote_requests(host: &mut Host) -> [Correlation; 2] {
    assert!(matches!(host.replica.role(), Prospective | Candidate));
    host.effects.clear();
    host.tick();
    let requests: Vec<_> = host.take_requests().into_iter().map(|(it, ..)| it).collect();
    requests.try_into().expect("two requests")
}

/// The response of the leader, or of one of its followers.
fn rejection() -> Response {
    Response::Vote(peer_response(ErrorCode::None, Some(2), 5, false))
}

/// A voter that has fetched from leader 2, got no response to the next fetch, and asks for pre-votes.
fn after_lost_fetch() -> (Host, [Correlation; 2]) {
    let mut host = Host::follower();
    host.fetch(2, empty_fetch_response(None));
    next_request(&mut host);
    host.advance(2_000);
    let requests = vote_requests(&mut host);
    (host, requests)
}

fn offer(snapshot: OffsetAndEpoch) -> FetchedRecords<Vec<LogBatch>> {
    FetchedRecords { snapshot: Some(snapshot), ..empty_fetch_response(None) }
}

fn chunk(snapshot: OffsetAndEpoch, length: usize) -> Response {
    let body =
        FetchedSnapshot { snapshot, size: 100, position: 0, bytes: Bytes::from(vec![7; length]) };
    Response::FetchSnapshot(peer_response(ErrorCode::None, Some(2), 5, body))
}

/// A follower that has 60 bytes of a snapshot, and its request for the rest.
fn downloading() -> (Host, Correlation) {
    let mut host = Host::follower();
    host.fetch(2, offer(SNAPSHOT));
    let (correlation, _) = next_request(&mut host);
    host.respond(correlation, chunk(SNAPSHOT, 60));
    let (correlation, _) = next_request(&mut host);
    (host, correlation)
}

#[track_caller]
fn assert_download_continues(host: &mut Host) {
    let (_, request) = next_request(host);
    let Request::FetchSnapshot(fetch) = request else { panic!("{request:?}") };
    assert_eq!((fetch.snapshot, fetch.position), (SNAPSHOT, 60));
}

/// With its own epoch in the fetch, it would get no records from a leader whose log starts there.
#[test]
fn a_leader_that_wrote_nothing_fetches_with_the_epoch_of_its_last_record() {
    let mut host = Host::unattached();
    host.advance(1_000);
    for epoch in [5, 6] {
        let [request, _] = vote_requests(&mut host);
        host.respond(request, vote_response(true, epoch));
    }
    assert_eq!(host.role_and_epoch(), (Leader, 6));
    // Another leader is elected while this one persists its win.
    host.begin_quorum_epoch(2, 7);
    let (_, request) = next_request(&mut host);
    let Request::Fetch(fetch) = request else { panic!("{request:?}") };
    assert_eq!(fetch.log_end, OffsetAndEpoch::new(10, 4));
}

#[test]
fn a_download_continues_after_a_lost_response() {
    let (mut host, _) = downloading();
    host.advance(2_000);
    assert!(!host.effects.contains(&ReplicaEffect::DropSnapshot));
    for request in vote_requests(&mut host) {
        host.respond(request, rejection());
    }
    assert!(!host.effects.contains(&ReplicaEffect::DropSnapshot));
    assert_download_continues(&mut host);
}

/// The leader is a bootstrap server too, and may have made a later snapshot meanwhile.
#[test]
fn a_download_continues_after_a_failed_request() {
    for offered in [SNAPSHOT, OffsetAndEpoch::new(70, 5)] {
        let (mut host, correlation) = downloading();
        host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
        let (correlation, request) = next_request(&mut host);
        assert!(matches!(request, Request::Fetch(_)), "{request:?}");
        host.respond(correlation, fetch_response(2, 5, offer(offered)));
        assert_eq!(host.effects, []);
        host.now = host.now.saturating_add(20);
        assert_download_continues(&mut host);
    }
}

/// Two nodes can write different bytes for one snapshot id.
#[test]
fn a_download_ends_with_its_epoch() {
    let (mut host, _) = downloading();
    host.advance(2_000);
    let [_, request] = vote_requests(&mut host);
    host.respond(request, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
    assert!(host.effects.contains(&ReplicaEffect::DropSnapshot));
}

/// Waiting for voter 3, which may be down, would outlast the leader's check-quorum timeout.
#[test]
fn a_follower_returns_at_once_to_a_leader_that_rejects_its_pre_vote() {
    let (mut host, [to_leader, _]) = after_lost_fetch();
    host.respond(to_leader, rejection());
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 5), Some(2)));
    assert!(matches!(next_request(&mut host).1, Request::Fetch(_)));

    let (mut host, [_, to_follower]) = after_lost_fetch();
    host.respond(to_follower, rejection());
    assert_eq!(host.role_and_epoch(), (Prospective, 5));

    // The leader has resigned, and its `EndQuorumEpoch` was lost.
    let (mut host, [to_leader, _]) = after_lost_fetch();
    host.respond(to_leader, Response::Vote(peer_response(ErrorCode::None, Some(2), 5, true)));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
}

#[test]
fn a_leader_that_rejects_pre_votes_but_serves_no_fetch_is_replaced() {
    let (mut host, [to_leader, _]) = after_lost_fetch();
    host.respond(to_leader, rejection());
    host.advance(2_000);
    let [to_leader, to_follower] = vote_requests(&mut host);
    host.respond(to_leader, rejection());
    host.respond(to_follower, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
}

/// A leader that has resigned rejects a successor whose log is shorter than its own.
#[test]
fn the_rejection_of_a_resigned_leader_does_not_delay_its_successor() {
    let mut follower = Host::follower();
    follower.fetch(2, empty_fetch_response(None));
    follower.end_quorum_epoch(2, 5, &[1, 3]);
    follower.tick();
    let requests = vote_requests(&mut follower);

    let (mut prospective, earlier_requests) = after_lost_fetch();
    prospective.end_quorum_epoch(2, 5, &[1, 3]);

    for (mut host, [to_leader, to_follower]) in
        [(follower, requests), (prospective, earlier_requests)]
    {
        host.respond(to_leader, rejection());
        host.respond(to_follower, vote_response(true, 5));
        assert_eq!(host.role_and_epoch(), (Candidate, 6));
    }
}

/// Each write of the election state would outlast the fetch timeout again.
#[test]
fn a_voter_with_a_slow_persist_fetches_after_it_has_lost_its_pre_vote() {
    let mut host = Host::follower();
    assert_eq!(host.persisted().len(), 1);
    host.advance(2_100);
    for request in vote_requests(&mut host) {
        host.respond(request, rejection());
    }
    assert_eq!(host.role_and_epoch(), (Follower, 5));
    assert!(host.persisted().is_empty(), "{:?}", host.effects);
    assert!(matches!(next_request(&mut host).1, Request::Fetch(_)));
}

/// An observer with ten records, which never flushes.
fn broker() -> Host {
    let mut config = config();
    config.can_become_voter = false;
    Host::start(config, storage(&[2, 3, 4], &[(4, 3), (9, 4)], led_by(2)))
}

#[track_caller]
fn assert_appends_without_waiting(mut host: Host) {
    let offset = host.replica.log().end_offset();
    let records = vec![batch(offset, offset + 9, 5)];
    host.fetch(2, FetchedRecords { records, ..empty_fetch_response(None) });
    assert_eq!(host.replica.log().end_offset(), offset + 10);
    assert_eq!(host.replica.waits_for().collect::<Vec<_>>(), []);
}

#[test]
fn an_observer_waits_for_no_flush_after_a_truncation() {
    let mut host = broker();
    let diverging = Some(OffsetAndEpoch::new(5, 3));
    host.fetch(2, FetchedRecords { diverging, ..empty_fetch_response(None) });
    host.replica.truncated(5, &mut ZeroRandom, host.now);
    assert_appends_without_waiting(host);
}

#[test]
fn an_observer_waits_for_no_flush_after_a_snapshot_that_shortens_its_log() {
    let (mut host, snapshot) = (broker(), OffsetAndEpoch::new(7, 5));
    host.fetch(2, offer(snapshot));
    let (correlation, _) = next_request(&mut host);
    host.respond(correlation, chunk(snapshot, 100));
    let voters = ControlRecord::Voters(VoterSet::new([2, 3, 4].map(voter)));
    let records = vec![ControlRecord::KRaftVersion(KRaftVersion::V1), voters];
    host.replica.snapshot_installed(snapshot, records, &mut ZeroRandom, host.now);
    host.execute_effects();
    assert_eq!(host.replica.log().end(), snapshot);
    assert_appends_without_waiting(host);
}
