//! Elections, from the first pre-vote request until they are won or lost.

use crate::host::{
    Host, config, empty_fetch_response, endpoints, header, key, static_storage, storage, voter,
};
use crate::peers::{fetch_response, peer_response, vote_response};
use crate::random::ZeroRandom;
use kafka_coordination::kraft::ReplicaRole::{
    Candidate, Follower, Leader, Prospective, Resigned, Unattached,
};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LeaderChange};
use kafka_coordination::kraft::message::{
    Answer, BatchContent, BeginQuorumEpochRequest, Request, Response,
};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints, KRaftVersion, VoterSet};
use kafka_coordination::kraft::{Correlation, ElectionState, Fatal, ReplicaEffect, Storage};
use kafka_coordination::{ErrorCode, Monotonic};

/// One of three voters, which has sent pre-vote requests to voters 2 and 3 in epoch 5.
fn prospective() -> (Host, [Correlation; 2]) {
    let mut host = Host::unattached();
    host.advance(1_000);
    assert_eq!(host.role_and_epoch(), (Prospective, 5));
    let requests = vote_requests(&mut host, true);
    (host, requests)
}

/// One of three voters, which has won the pre-vote and sent vote requests to 2 and 3 in epoch 6.
fn candidate() -> (Host, [Correlation; 2]) {
    let (mut host, [voter_2_request, _]) = prospective();
    host.respond(voter_2_request, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
    let requests = vote_requests(&mut host, false);
    (host, requests)
}

/// Returns the correlation ids of the vote requests to 2 and 3.
fn vote_requests(host: &mut Host, is_pre_vote: bool) -> [Correlation; 2] {
    host.effects.clear();
    host.tick();
    let requests = host.take_requests();
    let epoch = host.role_and_epoch().1;
    let [
        (voter_2_request, first_node, Request::Vote(one)),
        (voter_3_request, second_node, Request::Vote(other)),
    ] = &requests[..]
    else {
        panic!("{requests:?}")
    };
    assert_eq!((first_node.id, second_node.id), (2, 3));
    for vote in [one, other] {
        assert_eq!((vote.epoch, vote.is_pre_vote, vote.candidate), (epoch, is_pre_vote, key(1)));
    }
    [*voter_2_request, *voter_3_request]
}

fn appended_batches(host: &Host) -> Vec<&BatchContent> {
    let appended_batches = host.effects.iter().filter_map(|effect| match effect {
        ReplicaEffect::Append(batch) => Some(&batch.content),
        _ => None,
    });
    appended_batches.collect()
}

/// testInitializeAsCandidateAndBecomeLeader, testInitializeAsCandidateAndBecomeLeaderQuorumOfThree.
#[test]
fn a_leader_first_writes_its_voters_and_granting_voters() {
    let unknown = || ElectionState::with_unknown_leader(5, []);
    for (voters, disk) in [
        (vec![1, 2], storage(&[1, 2], &[(9, 4)], unknown())),
        (vec![1, 2, 3], storage(&[1, 2, 3], &[(9, 4)], unknown())),
        (vec![1, 2, 3], static_storage(&[1, 2, 3], &[(9, 4)], unknown())),
    ] {
        let mut host = Host::start(config(), disk);
        host.elect(&[2]);
        assert_eq!((host.role_and_epoch(), host.leader_id()), ((Leader, 6), Some(1)));
        let [BatchContent::Control(records)] = &appended_batches(&host)[..] else {
            panic!("{:?}", host.effects)
        };
        let change = LeaderChange { leader_id: 1, voters, granting_voters: vec![1, 2] };
        assert_eq!(records.first(), Some(&ControlRecord::LeaderChange(change)));
        assert_eq!(host.replica.inspect().state().election().leader_id(), Some(1));
    }
}

/// testVoteResponseIgnoredAfterBecomingFollower.
#[test]
fn a_vote_is_ignored_once_there_is_a_leader() {
    let (mut host, [voter_2_request, voter_3_request]) = candidate();
    host.begin_quorum_epoch(3, 6);
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 6), Some(3)));
    for late in [voter_2_request, voter_3_request] {
        host.respond(late, vote_response(true, 6));
    }
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 6), Some(3)));
    let election = host.replica.inspect().state().election();
    assert_eq!((election.leader_id(), election.voted_key()), (Some(3), Some(key(1))));
}

/// testClusterAuthorizationFailedInVote, and Kafka's equivalents for the other three APIs.
#[test]
fn cluster_authorization_failed_is_fatal() {
    let error = ErrorCode::ClusterAuthorizationFailed;
    let check = |mut host: Host, correlation, response| {
        host.respond(correlation, response);
        assert_eq!(host.replica.fatal(), Some(&Fatal::Unauthorised));
        assert_eq!(host.replica.next_deadline(), None);
    };
    let (host, [voter_2_request, _]) = candidate();
    check(host, voter_2_request, Response::Vote(Answer::failed(error)));

    let mut host = Host::unattached();
    host.elect(&[2]);
    let voter_2_request = host.take_requests()[0].0;
    check(host, voter_2_request, Response::BeginQuorumEpoch(Answer::failed(error)));

    let mut host = Host::leader();
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.role_and_epoch(), (Resigned, 6));
    host.tick();
    let voter_2_request = host.take_requests()[0].0;
    check(host, voter_2_request, Response::EndQuorumEpoch(Answer::failed(error)));

    let mut host = Host::follower();
    host.tick();
    let voter_2_request = host.take_requests()[0].0;
    check(host, voter_2_request, Response::Fetch(Answer::failed(error)));
}

/// Votes are counted against the latest voter set in the log, committed or not.
#[test]
fn an_uncommitted_voter_set_counts_in_an_election() {
    let mut disk = storage(&[1, 2, 3], &[(9, 4)], ElectionState::with_unknown_leader(5, []));
    let four_voters = ControlRecord::Voters(VoterSet::new([1, 2, 3, 4].map(voter)));
    disk.control.on_control_batch(10, &[four_voters]).expect("contiguous");
    disk.log.append(10, 4);
    let mut host = Host::start(config(), disk);
    host.advance(1_000);
    host.tick();
    let requests: Vec<_> =
        host.take_requests().into_iter().map(|(it, to, _)| (it, to.id)).collect();
    assert_eq!(requests.iter().map(|(_, id)| *id).collect::<Vec<_>>(), [2, 3, 4]);
    host.respond(requests[0].0, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Prospective, 5), "two of four");
    host.respond(requests[2].0, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
}

#[test]
fn a_voter_without_known_endpoints_gets_no_request() {
    let mut on_other_listener = voter(3);
    on_other_listener.endpoints = Endpoints::new([Endpoint::new("OTHER", "h3", 9_001)]);
    let mut control = ControlLog::new(VoterSet::empty());
    let voters = ControlRecord::Voters(VoterSet::new([voter(1), voter(2), on_other_listener]));
    let version = ControlRecord::KRaftVersion(KRaftVersion::V1);
    control.load_snapshot(0, [version, voters]).expect("valid snapshot");
    control.on_data(0, 9).expect("contiguous");
    let disk = storage(&[1, 2, 3], &[(9, 4)], ElectionState::with_unknown_leader(5, []));
    let mut host = Host::start(config(), Storage { control, ..disk });
    host.elect(&[2]);
    assert_eq!(host.role_and_epoch(), (Leader, 6));
    // Kafka terminates on each of the three occasions on which it would send this voter a request.
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    host.effects.clear();
    host.tick();
    let (_, to, _) = host.take_only_request();
    assert_eq!((to.id, host.replica.fatal()), (2, None));
}

#[test]
fn a_vote_of_another_epoch_is_ignored() {
    let (mut host, [voter_2_request, _]) = candidate();
    host.respond(voter_2_request, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
    let (mut host, [voter_2_request, _]) = candidate();
    host.respond(voter_2_request, vote_response(true, 7));
    assert_eq!(host.role_and_epoch(), (Unattached, 7));
}

/// Kafka retries at once, repeatedly, until the election is over.
#[test]
fn a_vote_request_with_an_invalid_voter_key_is_retried_after_a_backoff() {
    let (mut host, [voter_2_request, _]) = candidate();
    host.respond(
        voter_2_request,
        Response::Vote(peer_response(ErrorCode::InvalidVoterKey, None, 6, false)),
    );
    host.tick();
    host.advance(19);
    assert_eq!((host.take_requests(), host.role_and_epoch()), (Vec::new(), (Candidate, 6)));
    host.advance(1);
    let (_, to, request) = host.take_only_request();
    assert!(to.id == 2 && matches!(request, Request::Vote(_)), "{request:?}");
}

#[test]
fn the_only_voter_leads_at_once_and_notifies_the_host_once_its_epoch_is_committed() {
    let mut host = Host::single_voter_leader();
    let summaries = |effects: &[ReplicaEffect]| {
        let summaries = effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Append(batch) => {
                Some(format!("append {}..{}", batch.base_offset, batch.last_offset))
            }
            ReplicaEffect::Flush { end_offset } => Some(format!("flush {end_offset}")),
            ReplicaEffect::HighWatermark(offset) => Some(format!("committed {offset}")),
            ReplicaEffect::LeaderChanged { leader_id, epoch } => {
                Some(format!("{leader_id:?} leads {epoch}"))
            }
            _ => None,
        });
        summaries.collect::<Vec<_>>()
    };
    let expected = ["append 10..12", "flush 13", "committed 13", "Some(1) leads 6"];
    assert_eq!(summaries(&host.effects), expected);
    // No timer is due.
    assert_eq!(host.replica.next_deadline(), None);
    host.tick();
}

/// KAFKA-16926. Kafka terminates if the leader's endpoints are unknown.
#[test]
fn a_leader_without_endpoints_is_followed_once_its_endpoints_are_known() {
    let election = ElectionState::with_elected_leader(5, 4, None, []).expect("valid id");
    let mut host = Host::start(config(), storage(&[1, 2, 3], &[(9, 4)], election));
    assert_eq!(host.replica.role(), Unattached);
    assert_eq!(host.replica.leader_id(), Some(4));
    host.effects.clear();
    host.tick();
    let (correlation, to, _) = host.take_only_request();
    assert!(to.id < 0, "it fetches from a bootstrap server, not {to:?}");

    // The bootstrap server is that leader, and has no new records.
    host.respond(correlation, fetch_response(4, 5, empty_fetch_response(Some(10))));
    let EpochState::Follower(follower) = host.replica.inspect().state() else {
        panic!("{:?}", host.replica.inspect().state());
    };
    assert_eq!((follower.leader_id(), follower.high_watermark()), (4, Some(10)));
}

#[test]
fn a_leader_without_endpoints_leaves_the_replica_unattached_and_rejecting_votes() {
    let mut host = Host::unattached();
    let id = host.request_id();
    let request = BeginQuorumEpochRequest {
        voter: Some(key(1)),
        leader_id: 9,
        epoch: 5,
        leader_endpoints: Endpoints::empty(),
    };
    host.replica.handle_begin_quorum_epoch(id, &header(), &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    let state = host.replica.inspect().state();
    assert_eq!((state.kind(), state.leader_id()), (Unattached, Some(9)));
    // No vote is granted in an epoch that has a leader.
    assert!(!host.replica.inspect().state().can_grant_vote(key(2), true, false));
    let id = host.request_id();
    let request = BeginQuorumEpochRequest { leader_endpoints: endpoints(9), ..request };
    host.replica.handle_begin_quorum_epoch(id, &header(), &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    assert_eq!(host.replica.role(), Follower);
}

#[test]
fn an_early_or_repeated_handle_timeout_is_harmless() {
    let mut host = Host::unattached();
    host.tick();
    host.effects.clear();
    let deadline = host.replica.next_deadline().expect("the election timeout is set");
    assert!(deadline > host.now);
    for _ in 0..3 {
        host.tick();
        assert_eq!(host.effects, []);
        assert_eq!(host.replica.next_deadline(), Some(deadline));
    }
}

#[test]
fn a_prospective_voter_keeps_requesting_votes_during_shutdown_without_busy_looping() {
    let mut host = Host::unattached();
    host.advance(1_000);
    assert_eq!(host.role_and_epoch(), (Prospective, 5));
    host.replica.shut_down(60_000, host.now);
    host.advance(1_000);
    host.effects.clear();
    let mut wake_ups = 0;
    while host.now < Monotonic::from_millis(63_000) {
        host.now = host.replica.next_deadline().expect("the shutdown ends").max(host.now);
        host.tick();
        wake_ups += 1;
        if host
            .effects
            .iter()
            .any(|effect| matches!(effect, ReplicaEffect::ShutdownCompleted { .. }))
        {
            break;
        }
    }
    assert!(host.effects.contains(&ReplicaEffect::ShutdownCompleted { is_graceful: false }));
    assert!(host.take_requests().iter().any(|(_, _, request)| matches!(request, Request::Vote(_))));
    // Two voters get a new vote request after each request timeout of two seconds.
    assert!(wake_ups < 100, "{wake_ups}");
}

/// No offset is left for the `LeaderChange` record that starts an epoch.
#[test]
fn no_replica_leads_at_the_maximum_offset() {
    for last_offset in [i64::MAX - 1, i64::MAX - 2] {
        let election = ElectionState::with_unknown_leader(5, []);
        let mut host = Host::start(config(), storage(&[1], &[(last_offset, 4)], election));
        host.tick();
        let (role, _) = host.role_and_epoch();
        let is_written = host.replica.log().end_offset() == i64::MAX
            && host.effects.iter().any(|effect| matches!(effect, ReplicaEffect::Append(_)));
        assert!(role == Resigned || is_written, "{role:?} {:?}", host.replica.log());
        assert_eq!(host.replica.fatal(), None);
    }
}
