//! Timeouts of zero, which Kafka's config allows, do not make the replica busy-loop.

use crate::host::{Host, config, storage};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::{Answer, PartitionAnswer, Request, Response};
use kafka_coordination::kraft::{ElectionState, ReplicaConfig, ReplicaRole};

/// The number of calls at one instant after which a replica counts as busy-looping.
const MAX_CALLS_PER_INSTANT: usize = 20;

/// Every combination of a replica's timeouts, from zero up.
fn short_timeouts() -> impl Iterator<Item = ReplicaConfig> {
    let timeouts = [0, 1, 2, 1_000];
    let combinations = timeouts.into_iter().flat_map(move |election| {
        let with_fetch = timeouts.into_iter().map(move |fetch| (election, fetch));
        with_fetch.flat_map(move |(election, fetch)| {
            timeouts.into_iter().map(move |request| (election, fetch, request))
        })
    });
    combinations.map(|(election, fetch, request)| {
        let mut config = config();
        config.quorum.election_timeout_ms = election;
        config.quorum.fetch_timeout_ms = fetch;
        config.request_timeout_ms = request;
        config.retry_backoff_ms = 0;
        config.fetch_max_wait_ms = 0;
        config.election_backoff_max_ms = 0;
        config.auto_join = true;
        config
    })
}

/// Grants every vote request that was sent.
fn grant_votes(host: &mut Host) {
    for (correlation, _, request) in host.take_requests() {
        let Request::Vote(vote) = request else { continue };
        let (error, leader_id) = (ErrorCode::None, None);
        let partition = PartitionAnswer { error, leader_id, epoch: vote.epoch, body: true };
        let response = Answer { error, partition: Some(partition), nodes: Vec::new() };
        host.respond(correlation, Response::Vote(response));
    }
}

/// Runs the timers for 50 ms. Returns the roles that the replica had.
fn run_timers(mut host: Host, grants_votes: bool) -> Vec<ReplicaRole> {
    let mut roles = Vec::new();
    for _ in 0..50 {
        let mut calls = 0;
        while host.replica.next_deadline().is_some_and(|deadline| deadline <= host.now) {
            host.tick();
            if grants_votes {
                grant_votes(&mut host);
            }
            roles.push(host.replica.role());
            calls += 1;
            assert!(
                calls < MAX_CALLS_PER_INSTANT,
                "{:?}: {:?}",
                host.replica.config(),
                host.replica.inspect()
            );
        }
        host.now = host.now.saturating_add(1);
    }
    assert_eq!(host.replica.fatal(), None);
    roles
}

#[test]
fn replicas_with_zero_timeouts_do_not_busy_loop_in_any_role() {
    let voters: [&[i32]; 3] = [&[1], &[1, 2, 3], &[2, 3]];
    for config in short_timeouts() {
        for voters in voters {
            for election in [
                ElectionState::with_unknown_leader(5, []),
                ElectionState::with_elected_leader(5, 1, None, []).expect("valid id"),
                ElectionState::with_elected_leader(5, 2, None, []).expect("valid id"),
            ] {
                for grants_votes in [false, true] {
                    let storage = storage(voters, &[(9, 4)], election.clone());
                    run_timers(Host::start(config.clone(), storage), grants_votes);
                }
            }
        }
    }
}

#[test]
fn a_leader_with_a_zero_fetch_timeout_does_not_busy_loop() {
    for fetch_timeout_ms in [0, 1, 2, 3] {
        let mut config = config();
        config.quorum.election_timeout_ms = 1;
        config.quorum.fetch_timeout_ms = fetch_timeout_ms;
        let election = ElectionState::with_unknown_leader(5, []);
        let host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], election));
        let roles = run_timers(host, true);
        assert!(roles.contains(&ReplicaRole::Leader), "{fetch_timeout_ms}: {roles:?}");
    }
}
