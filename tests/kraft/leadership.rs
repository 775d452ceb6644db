//! How a leader keeps its leadership: `BeginQuorumEpoch` and the check-quorum timeout.

use crate::host::{Host, header, key};
use crate::peers::{fetch_request, peer_response};
use crate::random::ZeroRandom;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Leader, Resigned};
use kafka_coordination::kraft::Reply;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    FetchSnapshotRequest, KnownHighWatermark, RemoveVoter, Request, Response,
};
use kafka_coordination::kraft::voter_changes::ReplicaState;

/// The leader of three voters, which have all acknowledged its epoch.
fn acknowledged_leader() -> Host {
    let mut host = Host::unattached();
    host.elect(&[2]);
    acknowledge_begin_quorum_epochs(&mut host);
    let EpochState::Leader(leader) = host.replica.inspect().state() else { panic!() };
    assert!(leader.voter_states().all(ReplicaState::has_acknowledged));
    host
}

/// Responds to all sent `BeginQuorumEpoch` requests. Returns the ids of their destinations.
fn acknowledge_begin_quorum_epochs(host: &mut Host) -> Vec<i32> {
    let requests = host.take_requests().into_iter().map(|(correlation, to, request)| {
        assert!(matches!(request, Request::BeginQuorumEpoch(_)), "{request:?}");
        (correlation, to.id)
    });
    let requests: Vec<_> = requests.collect();
    for (correlation, _) in &requests {
        let response = peer_response(ErrorCode::None, Some(1), 6, ());
        host.respond(*correlation, Response::BeginQuorumEpoch(response));
    }
    host.tick();
    requests.into_iter().map(|(_, id)| id).collect()
}

/// KAFKA-16926, testBeginQuorumEpochHeartbeat.
#[test]
fn a_voter_that_does_not_fetch_gets_begin_quorum_epoch_every_half_fetch_timeout() {
    let mut host = acknowledged_leader();
    assert_eq!(host.replica.next_deadline(), Some(host.now.saturating_add(1_000)));
    host.advance(500);
    assert!(acknowledge_begin_quorum_epochs(&mut host).is_empty());
    host.advance(500);
    assert_eq!(acknowledge_begin_quorum_epochs(&mut host), [2, 3]);
    host.advance(500);
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.effects.clear();
    host.advance(500);
    assert_eq!(acknowledge_begin_quorum_epochs(&mut host), [3]);
    host.advance(1_000);
    assert_eq!(acknowledge_begin_quorum_epochs(&mut host), [2, 3]);
}

/// Until a voter has responded, Kafka's poll timeout ignores when the next `BeginQuorumEpoch` is
/// due.
#[test]
fn a_leader_has_a_deadline_for_resending_begin_quorum_epoch() {
    let mut host = Host::unattached();
    host.elect(&[2]);
    assert_eq!(host.take_requests().len(), 2, "they have just been notified");
    assert_eq!(host.replica.next_deadline(), Some(host.now.saturating_add(1_000)));
}

/// A replica sends nothing while its fetch is delayed at the leader, so it gets `BeginQuorumEpoch`.
#[test]
fn an_expiring_delayed_fetch_does_not_count_for_check_quorum() {
    let mut host = acknowledged_leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    let mut delayed_fetch = fetch_request(2, (13, 6), 6);
    delayed_fetch.high_watermark = KnownHighWatermark::At(13);
    assert_eq!(host.serve_fetch(&delayed_fetch), []);
    host.advance(500);
    assert!(matches!(host.reply(), Reply::Fetch(_)));
    host.effects.clear();
    host.advance(500);
    assert_eq!(acknowledge_begin_quorum_epochs(&mut host), [2, 3]);
}

/// KAFKA-15489, testLeaderShouldResignLeadershipIfNotGetFetchRequestFromMajorityVoters.
#[test]
fn a_leader_that_no_majority_fetches_from_resigns() {
    let role_after_fetches = |fetchers: &[i32]| {
        let mut host = acknowledged_leader();
        for _ in 0..5 {
            host.advance(500);
            for id in fetchers {
                host.serve_fetch(&fetch_request(*id, (13, 6), 6));
            }
        }
        host.advance(499);
        assert_eq!(host.role_and_epoch(), (Leader, 6));
        host.advance(1);
        host.role_and_epoch().0
    };
    assert_eq!(role_after_fetches(&[]), Resigned);
    assert_eq!(role_after_fetches(&[7, 8]), Resigned, "observers do not count");
    assert_eq!(role_after_fetches(&[3]), Leader);

    let mut host = acknowledged_leader();
    host.advance(2_999);
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.advance(2_999);
    assert_eq!(host.role_and_epoch(), (Leader, 6));
    host.advance(1);
    assert_eq!(host.role_and_epoch(), (Resigned, 6));
}

/// A fetch from a diverged log does not show which records the replica has.
#[test]
fn a_diverging_fetch_does_not_count_for_check_quorum() {
    let mut host = acknowledged_leader();
    for _ in 0..6 {
        host.advance(500);
        let replies = host.serve_fetch(&fetch_request(2, (99, 6), 6));
        let [Reply::Fetch(response)] = &replies[..] else { panic!("{replies:?}") };
        let diverging = response.partition.as_ref().and_then(|it| it.body.diverging);
        assert_eq!(
            diverging,
            (host.role_and_epoch().0 == Leader).then_some(OffsetAndEpoch::new(13, 6))
        );
    }
    assert_eq!(host.role_and_epoch(), (Resigned, 6));
}

/// testLeaderShouldResignLeadershipIfNotGetFetchSnapshotRequestFromMajorityVoters.
#[test]
fn a_snapshot_fetch_counts_for_check_quorum() {
    let role_after_snapshot_fetches = |fetcher: Option<i32>| {
        let mut host = acknowledged_leader();
        host.serve_fetch(&fetch_request(2, (13, 6), 6));
        let snapshot = OffsetAndEpoch::new(13, 6);
        assert!(host.replica.snapshot_made(snapshot));
        for _ in 0..6 {
            host.advance(500);
            let Some(id) = fetcher else { continue };
            let request = FetchSnapshotRequest {
                replica: key(id),
                leader_epoch: 6,
                snapshot,
                position: 0,
                max_bytes: 10,
            };
            let (request_id, now) = (host.request_id(), host.now);
            let random = &mut ZeroRandom;
            let replica = &mut host.replica;
            replica.handle_fetch_snapshot(request_id, &header(), &request, Some(99), random, now);
            host.execute_effects();
        }
        host.tick();
        host.role_and_epoch().0
    };
    assert_eq!(role_after_snapshot_fetches(None), Resigned);
    assert_eq!(role_after_snapshot_fetches(Some(7)), Resigned, "an observer does not count");
    assert_eq!(role_after_snapshot_fetches(Some(2)), Leader);
}

/// Kafka terminates on the response of a voter that was removed meanwhile.
#[test]
fn a_voter_that_is_removed_may_still_respond() {
    let mut host = Host::unattached();
    host.elect(&[2]);
    let requests = host.take_requests();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    let id = host.request_id();
    let request = RemoveVoter { cluster_id: None, voter: key(3) };
    host.replica.handle_remove_voter(id, &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    host.tick();
    assert_eq!(host.replica.latest_voters().voters.ids().collect::<Vec<_>>(), [1, 2]);
    let (correlation, to, _) = requests.last().expect("both were notified");
    assert_eq!(to.id, 3);
    let response = peer_response(ErrorCode::None, Some(1), 6, ());
    host.respond(*correlation, Response::BeginQuorumEpoch(response));
    assert_eq!((host.role_and_epoch(), host.replica.fatal()), ((Leader, 6), None));
}
