//! Startup: the initial state that a replica recovers from its disk, and its first actions.

use crate::host::{Host, config, key, node, static_storage, storage, voter};
use crate::random::ZeroRandom;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::ReplicaRole::{Follower, Leader, Prospective, Resigned, Unattached};
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex};
use kafka_coordination::kraft::message::Request;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::kraft::{
    ElectionState, Replica, ReplicaAppendError, StartReplicaError, Storage,
};

fn without_leader(epoch: i32) -> ElectionState {
    ElectionState::with_unknown_leader(epoch, [])
}

fn led_by(leader_id: i32, epoch: i32) -> ElectionState {
    ElectionState::with_elected_leader(epoch, leader_id, None, []).expect("valid id")
}

/// testInitializeSingleMemberQuorum.
#[test]
fn the_only_voter_leads_epoch_1_before_anything_is_written() {
    for (mut disk, end_offset) in [
        (storage(&[1], &[], without_leader(0)), 3),
        (static_storage(&[1], &[], without_leader(0)), 1),
    ] {
        disk.election = None;
        let mut host = Host::start(config(), disk);
        assert_eq!(host.role_and_epoch(), (Leader, 1));
        assert_eq!(host.replica.log().end_offset(), 0);
        host.tick();
        assert_eq!(host.replica.log().end_offset(), end_offset);
        assert_eq!(host.replica.inspect().state().high_watermark(), Some(end_offset));
    }
}

/// testInitializeAsResignedLeaderFromStateStore.
#[test]
fn a_restarted_leader_sends_end_quorum_epoch_and_starts_an_election() {
    let mut host = Host::start(config(), storage(&[1, 2, 3], &[(9, 5)], led_by(1, 5)));
    assert_eq!(host.role_and_epoch(), (Resigned, 5));
    let result = host.replica.prepare_append(5, vec![bytes::Bytes::new()], host.now);
    assert_eq!(result, Err(ReplicaAppendError::NotLeader { epoch: 5 }));
    host.tick();
    let end_epoch_requests = host.requests();
    let to: Vec<_> = end_epoch_requests.iter().map(|(to, _)| *to).collect();
    assert_eq!(to, [2, 3]);
    for (_, request) in end_epoch_requests {
        assert!(
            matches!(request, Request::EndQuorumEpoch(end) if (end.leader_id, end.epoch) == (1, 5)),
            "{request:?}"
        );
    }

    host.advance(1_000);
    assert_eq!(host.role_and_epoch(), (Unattached, 6));
    assert_eq!(host.replica.next_deadline(), Some(host.now), "no second election timeout");
    host.tick();
    assert_eq!(host.role_and_epoch(), (Prospective, 6));
    // No peer responds: the replica stays in its epoch, and waits again.
    host.advance(1_000);
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Unattached, 6), None));
}

/// KAFKA-17067, testUnattachedAsObserverDoesNotBecomeCandidateAfterElectionTimeout.
#[test]
fn an_observer_never_sends_vote_requests() {
    let mut host = Host::start(config(), storage(&[2, 3], &[(9, 4)], without_leader(5)));
    for _ in 0..10 {
        host.advance(1_000);
        assert_eq!(host.role_and_epoch(), (Unattached, 5));
    }
    let mut host = Host::start(config(), storage(&[2, 3], &[(9, 4)], led_by(2, 5)));
    for _ in 0..10 {
        host.advance(2_000);
        assert_eq!(host.role_and_epoch(), (Follower, 5));
        let requested = host.requests();
        assert!(matches!(requested[..], [(_, Request::Fetch(_))]), "{requested:?}");
        host.effects.clear();
    }
}

/// testObserverFetchWithNoLocalId.
#[test]
fn a_replica_without_id_fetches_with_a_negative_id() {
    let mut config = config();
    config.quorum.local_id = None;
    let mut host = Host::start(config, storage(&[2, 3], &[], led_by(2, 5)));
    assert!(host.replica.is_observer());
    host.tick();
    let (_, _, request) = host.take_only_request();
    assert!(matches!(request, Request::Fetch(fetch) if fetch.replica.id == -1));
}

#[test]
fn a_replica_without_bootstrap_servers_or_voters_does_not_start() {
    let mut config = config();
    config.bootstrap.clear();
    let now = Monotonic::from_millis(0);
    let disk = static_storage(&[], &[], without_leader(0));
    let started = Replica::start(config.clone(), disk, &mut ZeroRandom, now);
    assert_eq!(started.err(), Some(StartReplicaError::NobodyToAsk));
    // Static voters serve as bootstrap servers, under their own ids.
    let disk = static_storage(&[2, 3], &[], without_leader(0));
    let mut host = Host::start(config, disk);
    host.tick();
    assert_eq!(host.take_only_request().1, node(2));
}

/// KAFKA-17642: Kafka fails to start in this case.
#[test]
fn a_replica_that_voted_for_itself_and_was_removed_follows_the_leader() {
    for (voters, endpoints_known) in [(&[2, 3][..], true), (&[3, 4], false), (&[1, 2, 3], true)] {
        let election = ElectionState::with_elected_leader(7, 2, Some(key(1)), []).expect("ids");
        let mut host = Host::start(config(), storage(voters, &[(9, 4)], election));
        let expected = if endpoints_known { Follower } else { Unattached };
        assert_eq!(host.role_and_epoch(), (expected, 7));
        assert_eq!(host.replica.leader_id(), Some(2));
        assert!(!host.grants_vote(3, 7, (10, 4), false));
    }
}

/// openraft 2091: the former leader rejects a candidate whose log lacks the removal, so it has to
/// start an election itself.
#[test]
fn a_leader_that_crashed_after_writing_its_removal_is_no_voter() {
    let election = ElectionState::with_elected_leader(5, 1, None, []).expect("valid id");
    let mut disk = storage(&[1, 2], &[(49, 5)], election);
    let only_voter_2 = ControlRecord::Voters(VoterSet::new([voter(2)]));
    disk.control.on_control_batch(50, &[only_voter_2]).expect("contiguous");
    disk.log.append(50, 5);
    let mut host = Host::start(config(), disk);
    host.advance(1_000);
    assert_eq!(host.role_and_epoch(), (Unattached, 6));
    host.advance(100_000);
    assert_eq!(host.role_and_epoch(), (Prospective, 6));
    assert!(host.replica.is_observer());
    // Replica 2 lacks the `VotersRecord`, which is therefore not committed.
    assert!(!host.grants_vote(2, 7, (50, 5), false));
    assert_eq!(host.replica.log().high_watermark(), 0);
    assert!(host.grants_vote(2, 8, (51, 5), false));
}

/// A host with an empty disk need not call `ControlLog::next_read`.
#[test]
fn an_empty_log_need_not_be_read_before_the_start() {
    let election = None;
    let control = ControlLog::new(VoterSet::new([1, 2, 3].map(voter)));
    let host = Host::start(config(), Storage { election, log: LogIndex::new(), control });
    assert_eq!(host.role_and_epoch(), (Unattached, 0));
    assert_eq!(host.replica.control_log().next_offset(), 0);

    // A log with records must be read first.
    let mut disk = static_storage(&[1, 2, 3], &[(9, 4)], without_leader(5));
    disk.control = ControlLog::new(VoterSet::empty());
    let started = Replica::start(config(), disk, &mut ZeroRandom, Monotonic::from_millis(0));
    assert!(started.is_err());
}

#[test]
fn a_control_log_that_is_ahead_of_the_log_prevents_the_start() {
    let mut disk = storage(&[1, 2, 3], &[(9, 4)], without_leader(5));
    disk.control.on_data(10, 10).expect("contiguous");
    let started = Replica::start(config(), disk, &mut ZeroRandom, Monotonic::from_millis(0));
    assert_eq!(started.err(), Some(StartReplicaError::ControlLog { read: 11, end_offset: 10 }));
}

#[test]
fn node_ids_start_at_0() {
    for (id, starts) in [(-1, false), (0, true)] {
        let (mut config, disk) = (config(), storage(&[2, 3], &[], without_leader(0)));
        config.quorum.local_id = Some(id);
        let started = Replica::start(config, disk, &mut ZeroRandom, Monotonic::from_millis(0));
        assert_eq!(started.is_ok(), starts, "{id}");
    }
}
