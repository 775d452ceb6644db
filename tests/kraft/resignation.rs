//! Leader resignation and graceful shutdown.

use crate::host::{Host, config, endpoints, key, storage};
use crate::peers::{fetch_request, peer_response, start_with, voted_for};
use crate::random::ZeroRandom;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{
    Candidate, Leader, Prospective, Resigned, Unattached,
};
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, FetchRecordsRequest, KnownHighWatermark, RemoveVoter, Request, Response,
};
use kafka_coordination::kraft::{ElectionState, ReplicaEffect, Reply, ResignError};

/// The leader of three voters, after it has resigned in epoch 6.
fn resigned_leader() -> Host {
    let mut host = Host::unattached();
    host.elect(&[2]);
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Resigned, 6), Some(1)));
    host
}

/// Whether the shutdown was graceful; `None` if it has not completed.
fn shutdown_result(host: &Host) -> Option<bool> {
    host.effects.iter().find_map(|effect| match effect {
        ReplicaEffect::ShutdownCompleted { is_graceful } => Some(*is_graceful),
        _ => None,
    })
}

/// The destination and preferred successors of each sent `EndQuorumEpoch`.
fn sent_end_quorum_epochs(host: &Host) -> Vec<(i32, Vec<i32>)> {
    let requests = host.requests().into_iter().filter_map(|(to, request)| match request {
        Request::EndQuorumEpoch(end) => {
            // Kafka omits the endpoints, so a replica that does not know them cannot follow.
            assert_eq!(end.leader_endpoints, endpoints(1));
            Some((to, end.preferred_candidates.iter().map(|key| key.id).collect()))
        }
        _ => None,
    });
    requests.collect()
}

/// KAFKA-10677, testResignWillCompleteFetchPurgatory.
#[test]
fn resigning_fails_a_delayed_fetch_with_the_resigned_leaders_id() {
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    let delayed_fetch = FetchRecordsRequest {
        high_watermark: KnownHighWatermark::At(13),
        ..fetch_request(2, (13, 6), 6)
    };
    assert_eq!(host.serve_fetch(&delayed_fetch), []);
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.role_and_epoch(), (Resigned, 6));
    let Reply::Fetch(response) = host.reply() else { panic!("{:?}", host.effects) };
    let partition = response.partition.as_ref().expect("has a partition");
    assert_eq!(partition.error, ErrorCode::NotLeaderOrFollower);
    assert_eq!((partition.leader_id, partition.epoch), (Some(1), 6));
    assert_eq!(partition.body.high_watermark, None);
}

/// testEndQuorumEpochRetriesWhileResigned.
#[test]
fn end_quorum_epoch_is_sent_to_every_voter_until_it_responds() {
    let mut config = config();
    config.request_timeout_ms = 300;
    let election = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], election));
    host.elect(&[2]);
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    host.effects.clear();
    host.tick();
    let sent = host.take_requests();
    assert_eq!(sent.iter().map(|(_, to, _)| to.id).collect::<Vec<_>>(), [2, 3]);
    let acknowledgement =
        || Response::EndQuorumEpoch(peer_response(ErrorCode::None, Some(1), 6, ()));
    host.respond(sent[0].0, acknowledgement());
    host.advance(299);
    assert_eq!(host.take_requests(), []);
    host.advance(1);
    let (retry, to, _) = host.take_only_request();
    assert_eq!(to.id, 3);
    host.respond(retry, acknowledgement());
    host.advance(300);
    assert_eq!(host.take_requests(), []);
}

/// testResignInOlderEpochIgnored, testCannotResignWithLargerEpochThanCurrentEpoch,
/// testCannotResignIfNotLeader, testCannotResignIfObserver.
#[test]
fn only_the_leader_of_an_epoch_resigns_from_it() {
    let mut host = Host::leader();
    assert_eq!(host.replica.resign(5, host.now), Ok(()));
    let future = ResignError::FutureEpoch { epoch: 7, current: 6 };
    assert_eq!(host.replica.resign(7, host.now), Err(future));
    host.tick();
    assert_eq!(host.role_and_epoch(), (Leader, 6));

    let mut without_id = config();
    without_id.quorum.local_id = None;
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let without_id = Host::start(without_id, storage(&[2, 3], &[(9, 4)], election));
    for mut host in [Host::follower(), Host::unattached(), without_id] {
        let not_leader = Err(ResignError::NotLeader { epoch: 5 });
        assert_eq!(host.replica.resign(5, host.now), not_leader);
    }
    let mut host = resigned_leader();
    assert_eq!(host.replica.resign(6, host.now), Ok(()), "already resigned");
}

/// testLeaderGracefulShutdown, testLeaderGracefulShutdownTimeout.
#[test]
fn a_leader_that_shuts_down_waits_for_a_new_leader() {
    let shutting_down = || {
        let mut host = Host::leader();
        host.replica.shut_down(5_000, host.now);
        host.tick();
        assert_eq!((host.role_and_epoch(), shutdown_result(&host)), ((Resigned, 6), None));
        host.effects.clear();
        host.tick();
        assert_eq!(sent_end_quorum_epochs(&host).len(), 2);
        host
    };
    let mut host = shutting_down();
    assert!(host.grants_vote(2, 7, (13, 6), false));
    host.tick();
    assert_eq!(shutdown_result(&host), None);
    host.begin_quorum_epoch(2, 7);
    host.tick();
    assert_eq!(shutdown_result(&host), Some(true));

    let mut host = shutting_down();
    host.advance(4_999);
    // The resigned leader stays in its epoch, and sends `EndQuorumEpoch`.
    assert_eq!((host.role_and_epoch(), shutdown_result(&host)), ((Resigned, 6), None));
    host.advance(1);
    assert_eq!(shutdown_result(&host), Some(false));
}

/// testFollowerGracefulShutdown, testObserverGracefulShutdown,
/// testGracefulShutdownSingleMemberQuorum.
#[test]
fn a_follower_an_observer_and_the_only_voter_shut_down_at_once() {
    let observer = ElectionState::with_unknown_leader(5, []);
    let observer = Host::start(config(), storage(&[2, 3], &[(9, 4)], observer));
    for mut host in [Host::follower(), observer, Host::single_voter_leader()] {
        host.effects.clear();
        let before = host.role_and_epoch();
        host.replica.shut_down(5_000, host.now);
        host.tick();
        assert_eq!(shutdown_result(&host), Some(true));
        assert_eq!((host.role_and_epoch(), host.requests()), (before, Vec::new()));
    }
}

#[test]
fn a_voter_without_a_leader_shuts_down_on_finding_one_or_on_timeout() {
    for state in [Unattached, Prospective, Candidate] {
        let shutting_down = || {
            let mut host = match state {
                Candidate => start_with(voted_for(1), &[1, 2, 3]),
                _ => Host::unattached(),
            };
            if state == Prospective {
                host.advance(1_000);
            }
            host.replica.shut_down(5_000, host.now);
            host.effects.clear();
            host.advance(4_999);
            assert_eq!((host.role_and_epoch(), shutdown_result(&host)), ((state, 5), None));
            host
        };
        let mut host = shutting_down();
        host.advance(1);
        assert_eq!(shutdown_result(&host), Some(false));
        assert_eq!(host.replica.next_deadline(), None);

        let mut host = shutting_down();
        host.begin_quorum_epoch(3, 5);
        host.tick();
        assert_eq!(shutdown_result(&host), Some(true));
    }
}

/// KAFKA-17332, KAFKA-17608, testRemoveVoterIsLeader.
#[test]
fn a_removed_leader_resigns_and_becomes_an_observer() {
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.serve_fetch(&fetch_request(3, (13, 6), 6));
    let id = host.request_id();
    let request = RemoveVoter { cluster_id: None, voter: key(1) };
    host.replica.handle_remove_voter(id, &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    host.tick();
    assert_eq!((host.role_and_epoch(), host.replica.log().end_offset()), ((Leader, 6), 14));
    assert!(host.replica.is_observer());
    host.serve_fetch(&fetch_request(2, (14, 6), 6));
    assert_eq!(host.role_and_epoch(), (Leader, 6), "a removed leader needs both voters");
    host.serve_fetch(&fetch_request(3, (14, 6), 6));
    assert_eq!(host.replica.next_deadline(), Some(host.now), "the resignation is due");
    host.tick();
    assert_eq!(host.role_and_epoch(), (Resigned, 6));
    assert_eq!(host.replica.resign(6, host.now), Ok(()));
    host.effects.clear();
    host.tick();
    assert_eq!(sent_end_quorum_epochs(&host), [(2, vec![2, 3]), (3, vec![2, 3])]);
    host.advance(1_000);
    for _ in 0..5 {
        assert_eq!(host.role_and_epoch(), (Unattached, 7));
        host.advance(1_000);
    }
}

/// Without the removal in its log, the other voter needs the leader's vote, and cannot get it.
#[test]
fn a_leader_that_has_removed_itself_waits_for_the_last_voter() {
    let mut host = Host::leader();
    for (removed, end_offset) in [(3, 13), (1, 14)] {
        host.serve_fetch(&fetch_request(2, (end_offset, 6), 6));
        let (id, request) =
            (host.request_id(), RemoveVoter { cluster_id: None, voter: key(removed) });
        host.replica.handle_remove_voter(id, &request, &mut ZeroRandom, host.now);
        host.execute_effects();
        host.tick();
    }
    assert!(host.replica.is_observer());
    host.advance(60_000);
    assert_eq!(host.role_and_epoch(), (Leader, 6));
    host.serve_fetch(&fetch_request(2, (15, 6), 6));
    host.tick();
    assert_eq!((host.role_and_epoch(), host.replica.log().high_watermark()), ((Resigned, 6), 15));
}

#[test]
fn a_leader_that_shuts_down_serves_no_fetch() {
    let mut host = Host::leader();
    host.replica.shut_down(5_000, host.now);
    let replies = host.serve_fetch(&fetch_request(2, (10, 4), 6));
    let [Reply::Fetch(response)] = &replies[..] else { panic!("{replies:?}") };
    let partition = response.partition.as_ref().expect("has a partition");
    assert_eq!((partition.error, partition.leader_id), (ErrorCode::BrokerNotAvailable, Some(1)));
}

#[test]
fn the_only_voter_fails_pending_requests_when_it_shuts_down() {
    let mut host = Host::single_voter_leader();
    let end = host.replica.log().end();
    let request = FetchRecordsRequest {
        max_wait_ms: 500,
        high_watermark: KnownHighWatermark::At(end.offset),
        ..fetch_request(2, (end.offset, end.epoch), 6)
    };
    assert_eq!(host.serve_fetch(&request), []);
    let request = AddVoter {
        cluster_id: None,
        voter: key(2),
        endpoints: endpoints(2),
        acknowledge: Acknowledge::Committed,
    };
    let id = host.request_id();
    host.replica.handle_add_voter(id, &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    assert!(matches!(host.take_only_request().2, Request::ApiVersions));
    host.replica.shut_down(5_000, host.now);
    host.tick();
    let shutdown_completed = ReplicaEffect::ShutdownCompleted { is_graceful: true };
    assert_eq!(host.effects.last(), Some(&shutdown_completed));
    let replies = host.replies();
    assert!(
        matches!(&replies[..], [Reply::Fetch(_), Reply::VoterChange { result: Err(_), .. }]),
        "{replies:?}"
    );
}
