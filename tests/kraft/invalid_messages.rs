//! Requests and responses that are for another cluster, partition or replica, or that contradict
//! the replica's state. Kafka terminates on some of them.

use crate::host::{Host, config, empty_fetch_response, endpoints, header, key, node, storage};
use crate::peers::{fetch_request, vote_response};
use crate::random::ZeroRandom;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Follower, Prospective, Unattached};
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Answer, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchSnapshotRequest, Node,
    PartitionAnswer, Request, RequestHeader, Response, VoteRequest,
};
use kafka_coordination::kraft::{ElectionState, Reply};

/// Sends one request of each kind. Returns their top-level errors.
fn top_level_errors(header: &RequestHeader<'_>) -> Vec<ErrorCode> {
    let vote = |is_pre_vote| VoteRequest {
        voter: Some(key(1)),
        candidate: key(3),
        epoch: 5,
        log_end: OffsetAndEpoch::new(10, 4),
        is_pre_vote,
    };
    let begin = BeginQuorumEpochRequest {
        voter: Some(key(1)),
        leader_id: 3,
        epoch: 5,
        leader_endpoints: endpoints(3),
    };
    let end = EndQuorumEpochRequest {
        leader_id: 3,
        epoch: 5,
        preferred_candidates: vec![key(1)],
        leader_endpoints: endpoints(3),
    };
    let fetch = fetch_request(3, (10, 4), 5);
    let snapshot = FetchSnapshotRequest {
        replica: key(3),
        leader_epoch: 5,
        snapshot: OffsetAndEpoch::new(5, 4),
        position: 0,
        max_bytes: 100,
    };
    let mut errors = Vec::new();
    for request in 0..6 {
        let mut host = Host::unattached();
        host.effects.clear();
        let id = host.request_id();
        let (replica, random, now) = (&mut host.replica, &mut ZeroRandom, host.now);
        match request {
            0 => replica.handle_vote(id, header, &vote(false), random, now),
            1 => replica.handle_vote(id, header, &vote(true), random, now),
            2 => replica.handle_begin_quorum_epoch(id, header, &begin, random, now),
            3 => replica.handle_end_quorum_epoch(id, header, &end, random, now),
            4 => replica.handle_fetch(id, header, &fetch, 10, random, now),
            _ => replica.handle_fetch_snapshot(id, header, &snapshot, Some(9), random, now),
        }
        host.execute_effects();
        let (error, has_partition) = match host.reply() {
            Reply::Vote(response) => (response.error, response.partition.is_some()),
            Reply::BeginQuorumEpoch(response) | Reply::EndQuorumEpoch(response) => {
                (response.error, response.partition.is_some())
            }
            Reply::Fetch(response) => (response.error, response.partition.is_some()),
            Reply::FetchSnapshot(response) => (response.error, response.partition.is_some()),
            reply => panic!("{reply:?}"),
        };
        assert_eq!(has_partition, error.is_none(), "{request}");
        if !error.is_none() {
            assert!(host.persisted().is_empty());
        }
        errors.push(error);
    }
    errors
}

fn error_of<T>(response: &Answer<T>) -> ErrorCode {
    response.partition.as_ref().map_or(response.error, |partition| partition.error)
}

/// testVoteRequestClusterIdValidation, and Kafka's equivalents for the other APIs.
#[test]
fn the_cluster_id_of_a_request_must_match_or_be_null() {
    let errors_for = |cluster_id| top_level_errors(&RequestHeader { cluster_id, ..header() });
    assert_eq!(errors_for(None), [ErrorCode::None; 6]);
    assert_eq!(errors_for(Some("cluster")), [ErrorCode::None; 6]);
    assert_eq!(errors_for(Some("")), [ErrorCode::InconsistentClusterId; 6]);
    assert_eq!(errors_for(Some("another")), [ErrorCode::InconsistentClusterId; 6]);
}

#[test]
fn a_request_for_another_partition_is_rejected() {
    let other_partition = RequestHeader { is_metadata_partition: false, ..header() };
    assert_eq!(top_level_errors(&other_partition), [ErrorCode::InvalidRequest; 6]);
}

/// A follower's fetch timeout expires if its leader sends `BeginQuorumEpoch` but serves no fetches.
#[test]
fn begin_quorum_epoch_does_not_reset_the_fetch_timeout() {
    let mut host = Host::follower();
    host.advance(1_999);
    host.begin_quorum_epoch(2, 5);
    host.advance(1);
    assert_eq!(host.role_and_epoch(), (Prospective, 5));
}

/// KAFKA-20895: among five voters the preferred successor needs two pre-votes, and Kafka's
/// followers reject them.
#[test]
fn the_preferred_successor_gets_the_pre_votes_of_the_others() {
    let disk = || {
        let election = ElectionState::with_elected_leader(5, 2, None, []);
        storage(&[1, 2, 3, 4, 5], &[(9, 4)], election.expect("valid id"))
    };
    let followers = [1, 3].map(|id| {
        let mut config = config();
        config.quorum.local_id = Some(id);
        config.quorum.local_directory_id = key(id).directory_id.expect("has a directory id");
        let mut host = Host::start(config, disk());
        host.fetch(2, empty_fetch_response(None));
        host
    });
    let [mut successor, mut other] = followers;
    successor.end_quorum_epoch(2, 5, &[1, 3, 4, 5]);
    other.end_quorum_epoch(2, 5, &[1, 3, 4, 5]);
    successor.tick();
    successor.tick();
    for (correlation, to, request) in successor.take_requests() {
        let Request::Vote(vote) = request else { continue };
        // Replicas 3, 4 and 5 differ only in their ids. The resigned leader also grants its
        // pre-vote.
        let vote = VoteRequest { voter: Some(key(3)), ..vote };
        let granted = other.vote(&vote).body;
        assert!(granted, "by {}", to.id);
        successor.respond(correlation, vote_response(granted, 5));
    }
    assert_eq!(successor.role_and_epoch(), (Candidate, 6));
}

/// Kafka terminates on `EndQuorumEpoch` if the replica has no id.
#[test]
fn a_replica_without_id_handles_begin_and_end_quorum_epoch() {
    let mut config = config();
    config.quorum.local_id = None;
    let election = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config, storage(&[2, 3], &[(9, 4)], election));
    host.begin_quorum_epoch_with(&BeginQuorumEpochRequest {
        voter: None,
        leader_id: 2,
        epoch: 6,
        leader_endpoints: endpoints(2),
    });
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 6), Some(2)));
    assert_eq!(host.end_quorum_epoch(2, 6, &[3, 4]).error, ErrorCode::None);
    host.advance(10_000);
    assert_eq!((host.role_and_epoch(), host.replica.fatal()), ((Follower, 6), None));
}

#[test]
fn another_leader_of_the_same_epoch_is_rejected() {
    let mut host = Host::follower();
    host.effects.clear();
    let id = host.request_id();
    let request = BeginQuorumEpochRequest {
        voter: Some(key(1)),
        leader_id: 3,
        epoch: 5,
        leader_endpoints: endpoints(3),
    };
    host.replica.handle_begin_quorum_epoch(id, &header(), &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    let replies = host.replies();
    assert!(
        matches!(&replies[..], [Reply::BeginQuorumEpoch(response)] if error_of(response) == ErrorCode::InvalidRequest),
        "{replies:?}"
    );
    assert_eq!(host.replica.leader_id(), Some(2));
    assert_eq!(host.replica.fatal(), None);
}

#[test]
fn a_request_whose_leader_id_is_the_receivers_is_rejected() {
    let mut host = Host::unattached();
    host.effects.clear();
    let id = host.request_id();
    let request = EndQuorumEpochRequest {
        leader_id: 1,
        epoch: 9,
        preferred_candidates: vec![key(1)],
        leader_endpoints: endpoints(1),
    };
    host.replica.handle_end_quorum_epoch(id, &header(), &request, &mut ZeroRandom, host.now);
    host.execute_effects();
    let replies = host.replies();
    assert!(
        matches!(&replies[..], [Reply::EndQuorumEpoch(response)] if error_of(response) == ErrorCode::InvalidRequest),
        "{replies:?}"
    );
    assert_eq!((host.replica.epoch(), host.replica.fatal()), (5, None));
}

#[test]
fn a_vote_request_of_the_receivers_own_id_is_rejected() {
    let mut host = Host::unattached();
    host.effects.clear();
    let request = VoteRequest {
        voter: Some(key(1)),
        candidate: key(1),
        epoch: 6,
        log_end: OffsetAndEpoch::new(10, 4),
        is_pre_vote: false,
    };
    host.handle_vote_request(&request);
    let replies = host.replies();
    assert!(
        matches!(&replies[..], [Reply::Vote(response)] if error_of(response) == ErrorCode::InvalidRequest),
        "{replies:?}"
    );
    assert_eq!(host.replica.epoch(), 5);
}

#[test]
fn a_replica_without_id_grants_no_vote() {
    let mut config = config();
    config.quorum.local_id = None;
    let election = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], election));
    host.effects.clear();
    let request = VoteRequest {
        voter: None,
        candidate: key(2),
        epoch: 6,
        log_end: OffsetAndEpoch::new(10, 4),
        is_pre_vote: false,
    };
    host.handle_vote_request(&request);
    assert_eq!(host.replica.fatal(), None);
    let replies = host.replies();
    assert!(
        matches!(&replies[..], [Reply::Vote(response)] if response.partition.as_ref().is_some_and(|vote| !vote.body)),
        "{replies:?}"
    );
}

/// The replica was the leader before it lost its disk.
#[test]
fn a_replica_ignores_its_own_id_as_the_leader_id_of_a_response() {
    check_that_a_response_names_no_leader(1);
}

#[test]
fn a_negative_leader_id_of_a_response_stands_for_no_leader() {
    check_that_a_response_names_no_leader(-1);
    check_that_a_response_names_no_leader(-5);
}

fn check_that_a_response_names_no_leader(id: i32) {
    for epoch in [5, 7] {
        let mut host = Host::unattached();
        host.effects.clear();
        host.tick();
        let (correlation, ..) = host.take_only_request();
        let body = empty_fetch_response(None);
        let (error, leader_id) = (ErrorCode::NotLeaderOrFollower, Some(id));
        let partition = PartitionAnswer { error, leader_id, epoch, body };
        let nodes = vec![Node { id, ..node(1) }];
        let response = Answer { error: ErrorCode::None, partition: Some(partition), nodes };
        host.respond(correlation, Response::Fetch(response));
        assert_eq!(host.replica.fatal(), None);
        let state = host.replica.inspect().state();
        assert_eq!((state.kind(), state.epoch()), (Unattached, epoch));
        assert_eq!(state.leader_id(), None);
    }
}

#[test]
fn fetch_snapshot_from_the_leader_itself_or_out_of_range_is_rejected() {
    let mut host = Host::single_voter_leader();
    let end = host.replica.log().high_watermark();
    let snapshot = OffsetAndEpoch::new(end, 6);
    assert!(host.replica.snapshot_made(snapshot));
    host.effects.clear();
    for (replica, position, expected) in [
        (key(1), 0, ErrorCode::InvalidRequest),
        (key(4), i64::MAX, ErrorCode::PositionOutOfRange),
        (key(4), -1, ErrorCode::PositionOutOfRange),
        (key(4), 100, ErrorCode::PositionOutOfRange),
        (key(4), 99, ErrorCode::None),
    ] {
        let id = host.request_id();
        let request = FetchSnapshotRequest {
            replica,
            leader_epoch: 6,
            snapshot,
            position,
            max_bytes: i32::MAX,
        };
        let (random, now) = (&mut ZeroRandom, host.now);
        host.replica.handle_fetch_snapshot(id, &header(), &request, Some(100), random, now);
        host.execute_effects();
        let replies = host.replies();
        assert!(
            matches!(&replies[..], [Reply::FetchSnapshot(response)] if error_of(response) == expected),
            "{replies:?}"
        );
    }
}

#[test]
fn a_response_with_another_leader_for_the_same_epoch_is_ignored() {
    for error in [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch] {
        let mut host = Host::follower();
        host.effects.clear();
        host.tick();
        let (correlation, to, _) = host.take_only_request();
        assert_eq!(to, node(2));
        let partition = PartitionAnswer {
            error,
            leader_id: Some(3),
            epoch: 5,
            body: empty_fetch_response(None),
        };
        let response =
            Answer { error: ErrorCode::None, partition: Some(partition), nodes: vec![node(3)] };
        host.respond(correlation, Response::Fetch(response));
        assert_eq!(host.replica.fatal(), None);
        let state = host.replica.inspect().state();
        assert_eq!((state.kind(), state.leader_id()), (Follower, Some(2)));
        // A bootstrap server gets the next fetch, and the leader gets a retry after the backoff.
        host.tick();
        let (correlation, to, _) = host.take_only_request();
        assert!(to.id < 0, "{to:?}");
        host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
        host.advance(20);
        let (_, to, _) = host.take_only_request();
        assert_eq!(to, node(2));
    }
}
