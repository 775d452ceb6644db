//! No peer can use up the epochs or the offsets, which never decrease.

use crate::host::{Host, config, empty_fetch_response, endpoints, header, key, storage};
use crate::peers::{fetch_error_response, fetch_request, vote_response};
use crate::random::ZeroRandom;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Follower, Leader, Prospective};
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Answer, BatchContent, FetchedRecords, LogBatch, PartitionAnswer, Request, Response, VoteRequest,
};
use kafka_coordination::kraft::{ElectionState, ReplicaEffect, Reply};

/// The highest epochs that a replica in a low epoch adopts at once.
const MAX_FROM_REQUEST: i32 = (1 << 30) + 10_000;
const MAX_FROM_RESPONSE: i32 = (3 << 29) + 10_000;

fn vote(epoch: i32, is_pre_vote: bool) -> VoteRequest {
    let log_end = OffsetAndEpoch::new(0, 0);
    VoteRequest { voter: None, candidate: key(9), epoch, log_end, is_pre_vote }
}

/// Each request whose epoch a replica adopts. Returns the error code of the response.
const REQUESTS: [fn(&mut Host, i32) -> ErrorCode; 4] = [
    |host, epoch| host.vote(&vote(epoch, false)).error,
    |host, epoch| host.vote(&vote(epoch, true)).error,
    |host, epoch| host.begin_quorum_epoch(3, epoch).error,
    |host, epoch| host.end_quorum_epoch(3, epoch, &[1]).error,
];

/// Responds to the replica's next fetch with a later epoch.
fn fence_fetch(host: &mut Host, epoch: i32) {
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_only_request();
    host.respond(correlation, fetch_error_response(ErrorCode::FencedLeaderEpoch, None, epoch));
}

#[test]
fn a_request_cannot_use_up_the_epochs() {
    for request in REQUESTS {
        for epoch in [MAX_FROM_REQUEST + 1, i32::MAX - 1, i32::MAX] {
            let mut host = Host::follower();
            assert_eq!(request(&mut host, epoch), ErrorCode::UnknownLeaderEpoch);
            assert_eq!((host.role_and_epoch(), host.persisted()), ((Follower, 5), vec![]));
        }
        for epoch in [1_005, MAX_FROM_REQUEST] {
            let mut host = Host::follower();
            assert_eq!((request(&mut host, epoch), host.replica.epoch()), (ErrorCode::None, epoch));
        }
    }
}

#[test]
fn a_response_cannot_use_up_the_epochs() {
    for (epoch, expected) in
        [(i32::MAX, 5), (MAX_FROM_RESPONSE + 1, 5), (MAX_FROM_RESPONSE, MAX_FROM_RESPONSE)]
    {
        let mut host = Host::follower();
        fence_fetch(&mut host, epoch);
        assert_eq!(host.replica.epoch(), expected);
    }

    let mut host = Host::unattached();
    host.advance(1_000);
    host.tick();
    let (correlation, ..) = host.take_requests()[0];
    host.respond(correlation, vote_response(true, i32::MAX));
    assert_eq!(host.role_and_epoch(), (Prospective, 5));
}

#[test]
fn a_fetcher_cannot_use_up_the_epochs() {
    let mut host = Host::leader();
    for _ in 0..10 {
        host.serve_fetch(&fetch_request(2, (13, 6), 6));
        host.serve_fetch(&fetch_request(4, (0, 0), i32::MAX));
        host.advance(500);
    }
    assert_eq!(host.role_and_epoch(), (Leader, 6));
}

#[test]
fn small_steps_cannot_use_up_the_epochs() {
    let mut host = Host::follower();
    host.vote(&vote(1 << 30, false));
    let mut raise = |step, delay_ms| {
        host.now = host.now.saturating_add(delay_ms);
        for _ in 0..100 {
            host.vote(&vote(host.replica.epoch() + step, false));
        }
        host.replica.epoch()
    };
    assert_eq!(raise(1_000, 0), MAX_FROM_REQUEST);
    assert_eq!(raise(1, 999), MAX_FROM_REQUEST);
    assert_eq!(raise(1, 2_001), MAX_FROM_REQUEST + 3);
    assert_eq!(raise(1_000, 1 << 40), MAX_FROM_REQUEST + 10_003);
}

#[test]
fn a_new_replica_catches_up_with_a_quorum_that_is_beyond_the_limit() {
    let election = ElectionState::with_unknown_leader(0, []);
    let mut observer = Host::start(config(), storage(&[2, 3], &[], election));
    for (delay_ms, expected) in [(0, 0), (29_000, 0), (1_000, MAX_FROM_RESPONSE + 30)] {
        observer.now = observer.now.saturating_add(delay_ms);
        fence_fetch(&mut observer, MAX_FROM_RESPONSE + 30);
        assert_eq!(observer.replica.epoch(), expected);
    }
    // However long it waits, it gains at most 2^20 epochs beyond the usual 10,000.
    let (current, max_step) = (observer.replica.epoch(), 10_000 + (1 << 20));
    for (step, expected) in [(max_step, 0), (max_step + 1, 0), (max_step, max_step)] {
        observer.now = observer.now.saturating_add(1 << 40);
        fence_fetch(&mut observer, current + step);
        assert_eq!(observer.replica.epoch(), current + expected);
    }
}

#[test]
fn a_snapshot_or_batch_cannot_use_up_the_epochs_or_the_offsets() {
    for (offset, epoch) in [(50, 6), (50, i32::MAX), (i64::MAX - 1, 5)] {
        let mut host = Host::follower();
        let snapshot = Some(OffsetAndEpoch::new(offset, epoch));
        host.fetch(2, FetchedRecords { snapshot, ..empty_fetch_response(None) });
        assert_eq!(host.effects, []);
    }
    let mut host = Host::follower();
    let content = BatchContent::Encoded { bytes: bytes::Bytes::new(), control: None };
    let records = vec![LogBatch { base_offset: 10, last_offset: 10, epoch: i32::MAX, content }];
    host.fetch(2, FetchedRecords { records, ..empty_fetch_response(None) });
    assert_eq!(host.replica.log().end(), OffsetAndEpoch::new(10, 4));
}

/// Passes a request to a voter, and returns its response. Fetches get no records.
fn serve(host: &mut Host, request: Request) -> Response {
    let (id, random, now) = (host.request_id(), &mut ZeroRandom, host.now);
    let replica = &mut host.replica;
    match request {
        Request::Vote(it) => replica.handle_vote(id, &header(), &it, random, now),
        Request::BeginQuorumEpoch(it) => {
            replica.handle_begin_quorum_epoch(id, &header(), &it, random, now);
        }
        Request::EndQuorumEpoch(it) => {
            replica.handle_end_quorum_epoch(id, &header(), &it, random, now);
        }
        Request::Fetch(mut it) => {
            it.max_wait_ms = 0;
            replica.handle_fetch(id, &header(), &it, it.log_end.offset, random, now);
        }
        other => panic!("{other:?}"),
    }
    host.execute_effects();
    let index = host.effects.iter().rposition(|it| matches!(it, ReplicaEffect::Reply { .. }));
    let ReplicaEffect::Reply { reply, .. } = host.effects.remove(index.unwrap()) else { panic!() };
    match reply {
        Reply::Vote(response) => Response::Vote(response),
        Reply::BeginQuorumEpoch(response) => Response::BeginQuorumEpoch(response),
        Reply::EndQuorumEpoch(response) => Response::EndQuorumEpoch(response),
        Reply::Fetch(Answer { error, partition, nodes }) => {
            let partition = partition.map(|PartitionAnswer { error, leader_id, epoch, .. }| {
                PartitionAnswer { error, leader_id, epoch, body: empty_fetch_response(None) }
            });
            Response::Fetch(Answer { error, partition, nodes })
        }
        other => panic!("{other:?}"),
    }
}

/// Runs the voters for a minute, and checks that they agree on a leader. Returns its epoch.
fn elect(voters: &mut [Host; 3]) -> i32 {
    for sender in (0..3).cycle().take(3 * 600) {
        voters[sender].advance(100);
        for (correlation, to, request) in voters[sender].take_requests() {
            let id: usize = to.host.as_str()[1..].parse().unwrap();
            let response = serve(&mut voters[id - 1], request);
            voters[sender].respond(correlation, response);
        }
    }
    let leader = voters.iter().find(|it| it.replica.role() == Leader).expect("a leader");
    let expected = (leader.leader_id(), leader.replica.epoch());
    assert_eq!(voters.each_ref().map(|it| (it.leader_id(), it.replica.epoch())), [expected; 3]);
    expected.1
}

/// Three voters that start with this epoch in their stored election state.
fn restarted_voters(epoch: i32) -> [Host; 3] {
    [1, 2, 3].map(|id| {
        let mut config = config();
        config.quorum.local_id = Some(id);
        config.quorum.local_directory_id = key(id).directory_id.unwrap();
        config.quorum.local_endpoints = endpoints(id);
        // These timeouts take the place of random ones.
        config.quorum.election_timeout_ms = 700 * id.unsigned_abs();
        let election = ElectionState::with_unknown_leader(epoch, []);
        Host::start(config, storage(&[1, 2, 3], &[(9, 4)], election))
    })
}

/// Three voters that have elected voter 1, in epoch 6.
fn quorum() -> [Host; 3] {
    let mut voters = restarted_voters(5);
    assert_eq!(elect(&mut voters), 6);
    voters
}

#[test]
fn a_quorum_keeps_electing_leaders_whatever_epoch_a_peer_sends() {
    let mut voters = quorum();
    voters[2].vote(&vote(i32::MAX, false));
    assert_eq!(elect(&mut voters), 6);
    voters[2].vote(&vote(MAX_FROM_REQUEST, false));
    assert!(elect(&mut voters) > MAX_FROM_REQUEST);

    let mut voters = quorum();
    fence_fetch(&mut voters[2], MAX_FROM_RESPONSE);
    assert!(elect(&mut voters) > MAX_FROM_RESPONSE);
}

#[test]
fn a_quorum_that_restarts_at_or_beyond_a_limit_elects_a_leader() {
    for epoch in [1 << 30, MAX_FROM_REQUEST, MAX_FROM_RESPONSE, i32::MAX - 1] {
        assert_eq!(elect(&mut restarted_voters(epoch)), epoch + 1);
    }
}
