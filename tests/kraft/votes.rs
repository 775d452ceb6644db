//! Handling of vote and pre-vote requests (KIP-996).

use crate::host::{Host, config, empty_fetch_response, key, storage};
use crate::peers::fetch_request;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{FetchRecordsRequest, KnownHighWatermark, VoteRequest};
use kafka_coordination::kraft::{ElectionState, ReplicaEffect, ReplicaRole};

/// The leader sends `EndQuorumEpoch`; replica 1 is the second preferred successor.
fn end_quorum_epoch(host: &mut Host, leader_id: i32, epoch: i32) {
    host.end_quorum_epoch(leader_id, epoch, &[3, 1, 4, 5]);
}

/// An election costs each voter one fsync, which precedes every outgoing message.
#[test]
fn a_vote_in_a_later_epoch_is_persisted_in_one_write() {
    let mut leader = Host::leader();
    leader.serve_fetch(&FetchRecordsRequest {
        high_watermark: KnownHighWatermark::Unsupported,
        ..fetch_request(3, (13, 6), 6)
    });
    let request = VoteRequest {
        voter: Some(key(1)),
        candidate: key(2),
        epoch: 9,
        log_end: OffsetAndEpoch::new(13, 6),
        is_pre_vote: false,
    };
    for (mut host, delayed_fetches) in [(Host::unattached(), 0), (Host::follower(), 0), (leader, 1)]
    {
        host.tick();
        host.effects.clear();
        host.handle_vote_request(&request);
        let [ReplicaEffect::Persist(persist), others @ ..] = &host.effects[..] else {
            panic!("{:?}", host.effects)
        };
        assert_eq!((persist.election.epoch(), persist.election.voted_key()), (9, Some(key(2))));
        let is_outgoing = |effect: &ReplicaEffect| {
            matches!(effect, ReplicaEffect::Reply { .. } | ReplicaEffect::LeaderChanged { .. })
        };
        assert!(others.iter().all(is_outgoing), "{others:?}");
        assert_eq!(others.len(), delayed_fetches + 2, "the vote response and the leader change");
    }
}

/// hashicorp/raft 609: a node that kept requesting votes kept all others from starting an election.
#[test]
fn granting_a_pre_vote_resets_no_timeout() {
    let mut host = Host::unattached();
    for ms in [0, 600, 399] {
        host.advance(ms);
        assert!(host.grants_vote(2, 5, (10, 4), true));
    }
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Unattached, 5));
    host.advance(1);
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Prospective, 5));

    let mut host = Host::follower();
    host.advance(1_999);
    assert!(host.grants_vote(3, 5, (10, 4), true));
    host.advance(1);
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Prospective, 5));

    // A granted vote does reset the election timeout.
    let mut host = Host::unattached();
    host.advance(600);
    assert!(host.grants_vote(2, 5, (10, 4), false));
    host.advance(999);
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Unattached, 5));
    host.advance(1);
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Prospective, 5));
}

/// KAFKA-20895: a follower that had fetched rejected pre-votes although its leader had resigned.
#[test]
fn pre_votes_are_granted_after_the_leader_has_resigned() {
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let mut host = Host::start(config(), storage(&[1, 2, 3, 4, 5], &[(9, 4)], election));
    host.fetch(2, empty_fetch_response(None));
    assert!(!host.grants_vote(3, 5, (10, 4), true), "it has fetched");
    // `EndQuorumEpoch` is ignored from a non-leader, and for an earlier epoch.
    end_quorum_epoch(&mut host, 4, 5);
    end_quorum_epoch(&mut host, 2, 4);
    assert!(!host.grants_vote(3, 5, (10, 4), true));

    end_quorum_epoch(&mut host, 2, 5);
    assert!(host.grants_vote(3, 5, (10, 4), true));
    assert!(!host.grants_vote(3, 5, (9, 4), true));
    // As the second of four preferred successors, the replica waits an eighth of the maximum
    // election backoff.
    host.advance(124);
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Follower, 5));

    host.begin_quorum_epoch(3, 6);
    host.fetch(3, empty_fetch_response(None));
    assert!(!host.grants_vote(4, 6, (10, 4), true), "it has fetched from the new leader");
}

/// When the leader is down, an election may need the pre-vote of a replica that does not yet know
/// that it is a voter.
#[test]
fn an_observer_grants_pre_votes_after_its_fetch_timeout() {
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let mut host = Host::start(config(), storage(&[2, 3], &[(9, 4)], election));
    host.fetch(2, empty_fetch_response(None));
    host.advance(1_999);
    assert!(!host.grants_vote(3, 5, (10, 4), true));
    host.advance(1);
    assert!(host.grants_vote(3, 5, (10, 4), true));
    assert!(!host.grants_vote(3, 5, (9, 4), true));
    assert!(!host.grants_vote(3, 5, (10, 4), false), "this epoch has its leader");
    assert_eq!(host.role_and_epoch(), (ReplicaRole::Follower, 5));
}

/// The response does not reveal whether the receiver would have granted the vote.
#[test]
fn a_pre_vote_with_another_voter_key_is_rejected() {
    let mut host = Host::unattached();
    let request = VoteRequest {
        voter: Some(key(2)),
        candidate: key(3),
        epoch: 5,
        log_end: OffsetAndEpoch::new(10, 4),
        is_pre_vote: true,
    };
    let response = host.vote(&request);
    assert_eq!((response.error, response.body), (ErrorCode::InvalidVoterKey, false));
}

/// testGrantVotesWhenShuttingDown.
#[test]
fn a_replica_that_shuts_down_still_votes() {
    let mut host = Host::unattached();
    host.replica.shut_down(5_000, host.now);
    host.tick();
    assert!(host.grants_vote(3, 6, (10, 4), true));
    assert!(host.grants_vote(3, 6, (10, 4), false));
    let mut host = Host::leader();
    host.replica.shut_down(5_000, host.now);
    host.tick();
    assert!(host.grants_vote(3, 7, (13, 6), false));
}

#[test]
fn a_vote_is_durable_before_its_response() {
    let mut host = Host::unattached();
    host.effects.clear();
    let request = VoteRequest {
        voter: Some(key(1)),
        candidate: key(2),
        epoch: 6,
        log_end: OffsetAndEpoch::new(10, 4),
        is_pre_vote: false,
    };
    host.handle_vote_request(&request);
    let last_of = |predicate: fn(&ReplicaEffect) -> bool| host.effects.iter().rposition(predicate);
    let persisted = last_of(
        |effect| matches!(effect, ReplicaEffect::Persist(persist) if persist.election.voted_key() == Some(key(2))),
    );
    let responded = last_of(|effect| matches!(effect, ReplicaEffect::Reply { .. }));
    assert!(persisted.is_some() && persisted < responded, "{:?}", host.effects);
}
