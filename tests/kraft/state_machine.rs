//! Delivery of committed records to the state machine (Kafka's `RaftClient.Listener`), and
//! `Replica::waits_for`, which lists the effects that the host has not completed yet.
//!
//! Names such as `testListenerRenotified` in the comments are Kafka's tests of the same behaviour.

use crate::host::{Host, config, empty_fetch_response, static_storage, storage};
use crate::peers::{fetch_request, led_by, start_with, vote_response};
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Follower, Leader, Resigned, Unattached};
use kafka_coordination::kraft::log::{LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::FetchedRecords;
use kafka_coordination::kraft::{ElectionState, Replica, ReplicaEffect};

fn loaded_snapshots(host: &Host) -> Vec<OffsetAndEpoch> {
    let loaded_snapshots = host.effects.iter().filter_map(|effect| match effect {
        ReplicaEffect::LoadSnapshot(snapshot) => Some(*snapshot),
        _ => None,
    });
    loaded_snapshots.collect()
}

/// A follower of leader 2. Its state machine applies records only when `acknowledge_delivery` is
/// called.
fn slow_follower() -> Host {
    let mut host = Host::follower();
    host.is_slow = true;
    host.acknowledge_delivery(0);
    host
}

fn waits_for(replica: &Replica) -> Vec<ReplicaEffect> {
    replica.waits_for().collect()
}

/// KAFKA-15345, testHandleLeaderChangeFiresAfterListenerReachesEpochStartOffset and its variant for
/// an empty log.
#[test]
fn a_leader_is_notified_of_its_leadership_once_it_has_applied_earlier_records() {
    let no_leader = || ElectionState::with_unknown_leader(5, []);
    for (disk, epoch_start_offset) in [
        (storage(&[1, 2], &[(9, 4)], no_leader()), 10),
        (static_storage(&[1, 2], &[(9, 4)], no_leader()), 10),
        (static_storage(&[1, 2], &[], no_leader()), 0),
    ] {
        let mut host = Host::start(config(), disk);
        host.is_slow = true;
        host.elect(&[2]);
        assert_eq!(host.role_and_epoch(), (Leader, 6));
        let end = host.replica.log().end_offset();
        host.serve_fetch(&fetch_request(2, (end, 6), 6));
        assert_eq!(host.replica.log().high_watermark(), end);
        host.tick();
        let loaded = loaded_snapshots(&host);
        if !loaded.is_empty() {
            assert_eq!(loaded, [OffsetAndEpoch::BOOTSTRAP]);
            host.acknowledge_delivery(0);
        }
        assert_eq!(host.delivered(), [(0, end)]);
        assert_eq!(host.leader_changes(), []);
        // Applying up to the epoch start offset is not enough.
        host.acknowledge_delivery(epoch_start_offset);
        assert_eq!(host.leader_changes(), []);
        host.acknowledge_delivery(end);
        assert_eq!(host.leader_changes(), [(Some(1), 6)]);
        host.tick();
        assert_eq!(host.leader_changes(), [(Some(1), 6)], "one leader change is reported");
    }
}

/// KAFKA-16286, KAFKA-17333, testHandleLeaderChangeFiresAfterUnattachedRegistration,
/// testHandleLeaderChangeFiresAfterFollowerRegistration,
/// testHandleLeaderChangeFiresAfterResignRegistration.
#[test]
fn a_state_machine_is_first_notified_of_the_current_leader_but_not_of_a_resigned_one() {
    let no_leader = ElectionState::with_unknown_leader(5, []);
    for (election, reported) in
        [(no_leader, vec![(None, 5)]), (led_by(2), vec![(Some(2), 5)]), (led_by(1), vec![])]
    {
        let mut host = start_with(election, &[1, 2, 3]);
        host.tick();
        assert_eq!(host.leader_changes(), reported);
        host.tick();
        assert_eq!(host.leader_changes(), reported);
    }
    let mut host = start_with(led_by(1), &[1, 2, 3]);
    host.tick();
    assert_eq!(host.role_and_epoch(), (Resigned, 5));
    host.advance(1_000);
    assert_eq!((host.role_and_epoch(), host.leader_changes()), ((Unattached, 6), vec![(None, 6)]));
    host.begin_quorum_epoch(2, 6);
    assert_eq!(host.leader_changes(), [(Some(2), 6)]);
}

/// testLateRegisteredListenerCatchesUp,
/// testHandleCommitCallbackFiresAfterFollowerHighWatermarkAdvances.
#[test]
fn committed_records_are_delivered_from_the_start() {
    let mut host = Host::follower();
    host.fetch(2, empty_fetch_response(Some(4)));
    assert_eq!(host.delivered(), [(0, 4)]);
    host.fetch(2, empty_fetch_response(Some(7)));
    assert_eq!(host.delivered(), [(4, 7)]);
    host.fetch(2, empty_fetch_response(Some(7)));
    assert_eq!(host.delivered(), []);
}

/// A slow state machine does not block replication. Its next delivery covers all records that were
/// committed meanwhile.
#[test]
fn a_state_machine_gets_one_delivery_at_a_time() {
    let mut host = slow_follower();
    host.fetch(2, empty_fetch_response(Some(4)));
    assert_eq!(host.delivered(), [(0, 4)]);
    for high_watermark in 5..=9 {
        host.fetch(2, empty_fetch_response(Some(high_watermark)));
        assert_eq!(host.delivered(), []);
    }
    host.effects.clear();
    host.acknowledge_delivery(4);
    assert_eq!(host.delivered(), [(4, 9)]);
    // Applied records are not delivered again.
    host.effects.clear();
    host.acknowledge_delivery(9);
    assert_eq!(host.delivered(), []);
}

/// testHandleCommitCallbackFiresInVotedState, testHandleCommitCallbackFiresInCandidateState.
#[test]
fn committed_records_are_delivered_without_a_leader_too() {
    let with_pending_delivery = || {
        let mut host = slow_follower();
        host.fetch(2, empty_fetch_response(Some(4)));
        host.fetch(2, empty_fetch_response(Some(9)));
        host
    };
    let mut host = with_pending_delivery();
    assert!(host.grants_vote(3, 6, (10, 4), false));
    assert_eq!(host.role_and_epoch(), (Unattached, 6));
    host.effects.clear();
    host.acknowledge_delivery(4);
    assert_eq!(host.delivered(), [(4, 9)]);

    let mut host = with_pending_delivery();
    host.advance(2_000);
    host.effects.clear();
    host.tick();
    let correlation = host.take_requests()[0].0;
    host.respond(correlation, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 6));
    host.effects.clear();
    host.acknowledge_delivery(4);
    assert_eq!(host.delivered(), [(4, 9)]);
}

/// KAFKA-15076, testLeaderListenerNotified, testFollowerListenerNotified.
#[test]
fn a_state_machine_starts_with_the_snapshot_and_continues_with_records() {
    let snapshot = OffsetAndEpoch::new(5, 4);
    let disk = |election: ElectionState| {
        let mut disk = storage(&[1, 2, 3], &[(9, 4)], election);
        let mut log = LogIndex::after_snapshot(snapshot);
        log.append(9, 4);
        disk.log = log;
        disk
    };
    let mut host = Host::start(config(), disk(led_by(2)));
    host.fetch(2, empty_fetch_response(None));
    assert_eq!(
        (loaded_snapshots(&host), host.delivered()),
        (vec![], vec![]),
        "nothing is known yet"
    );
    host.fetch(2, empty_fetch_response(Some(8)));
    assert_eq!((loaded_snapshots(&host), host.delivered()), (vec![snapshot], vec![(5, 8)]));

    let mut host = Host::start(config(), disk(ElectionState::with_unknown_leader(5, [])));
    host.elect(&[2]);
    let end = host.replica.log().end_offset();
    host.serve_fetch(&fetch_request(2, (end, 6), 6));
    assert_eq!((loaded_snapshots(&host), host.delivered()), (vec![snapshot], vec![(5, end)]));
}

/// testFollowerReadsKRaftBootstrapRecords, KAFKA-20164: the state machine recognises the bootstrap
/// checkpoint by its snapshot id.
#[test]
fn the_bootstrap_checkpoint_is_loaded_before_any_record() {
    let mut host = Host::follower();
    host.fetch(2, empty_fetch_response(Some(4)));
    assert_eq!(loaded_snapshots(&host), [OffsetAndEpoch::BOOTSTRAP]);
    let first = host.effects.iter().position(|it| matches!(it, ReplicaEffect::LoadSnapshot(_)));
    let second = host.effects.iter().position(|it| matches!(it, ReplicaEffect::Deliver { .. }));
    assert!(first < second);
    assert_eq!(host.role_and_epoch(), (Follower, 5));
}

/// testListenerRenotified.
#[test]
fn a_state_machine_below_the_log_start_offset_loads_the_snapshot() {
    let mut host = slow_follower();
    host.fetch(2, empty_fetch_response(Some(2)));
    assert_eq!(host.delivered(), [(0, 2)]);
    host.fetch(2, empty_fetch_response(Some(9)));
    let snapshot = OffsetAndEpoch::new(8, 4);
    assert!(host.replica.snapshot_made(snapshot));
    assert!(host.replica.delete_before(snapshot));
    host.effects.clear();
    host.acknowledge_delivery(2);
    assert_eq!((loaded_snapshots(&host), host.delivered()), (vec![snapshot], vec![]));
    host.effects.clear();
    host.acknowledge_delivery(8);
    assert_eq!((loaded_snapshots(&host), host.delivered()), (vec![], vec![(8, 9)]));
}

#[test]
fn delivery_starts_at_the_offset_that_the_state_machine_reports() {
    let mut host = Host::follower();
    host.is_slow = true;
    host.acknowledge_delivery(7);
    host.fetch(2, empty_fetch_response(Some(9)));
    assert_eq!((loaded_snapshots(&host), host.delivered()), (vec![], vec![(7, 9)]));
}

/// Records that only the leader has are not delivered to its state machine.
#[test]
fn uncommitted_records_are_not_delivered() {
    let mut host = Host::leader();
    let records = vec![Bytes::from_static(b"record")];
    host.replica.prepare_append(6, records, host.now).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.replica.log().end_offset(), 14);
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    assert_eq!(host.delivered(), [(0, 13)]);
}

/// In this case Kafka advances by one record, and loses the rest of the batch.
#[test]
fn a_delivery_that_was_not_applied_is_repeated() {
    let mut host = slow_follower();
    host.fetch(2, empty_fetch_response(Some(4)));
    assert_eq!(host.delivered(), [(0, 4)]);
    host.effects.clear();
    host.acknowledge_delivery(0);
    assert_eq!(host.delivered(), [(0, 4)]);
    host.effects.clear();
    host.acknowledge_delivery(3);
    assert_eq!(host.delivered(), [(3, 4)]);
}

/// A leader that was just elected, or has resigned, reports no high watermark. Records that were
/// known to be committed are still delivered.
#[test]
fn committed_records_are_delivered_by_new_and_resigned_leaders_too() {
    let mut host = slow_follower();
    host.fetch(2, empty_fetch_response(Some(4)));
    host.fetch(2, empty_fetch_response(Some(9)));
    host.advance(1_000);
    host.elect(&[2]);
    assert_eq!(
        (host.role_and_epoch(), host.replica.inspect().state().high_watermark()),
        ((Leader, 6), None)
    );
    host.effects.clear();
    host.acknowledge_delivery(4);
    assert_eq!(host.delivered(), [(4, 9)]);

    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    assert_eq!(
        (host.role_and_epoch(), host.replica.inspect().state().high_watermark()),
        ((Resigned, 6), None)
    );
    host.effects.clear();
    host.acknowledge_delivery(9);
    assert_eq!((host.delivered(), host.leader_changes()), (vec![(9, 13)], vec![]));
}

/// If a host ignores `LoadSnapshot`, records are committed but never delivered.
#[test]
fn a_replica_reports_the_delivery_that_it_waits_for() {
    let disk = storage(&[1], &[], ElectionState::with_unknown_leader(0, []));
    let mut host = Host::start(config(), disk);
    host.is_slow = true;
    host.tick();
    let records = vec![Bytes::from_static(b"record")];
    let last_offset = host.replica.prepare_append(1, records, host.now).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.replica.log().high_watermark(), last_offset + 1);
    assert_eq!((host.delivered(), host.leader_changes()), (vec![], vec![]));
    assert_eq!(waits_for(&host.replica), [ReplicaEffect::LoadSnapshot(OffsetAndEpoch::BOOTSTRAP)]);

    host.acknowledge_delivery(0);
    let to = last_offset + 1;
    assert_eq!(waits_for(&host.replica), [ReplicaEffect::Deliver { from: 0, to }]);
    host.acknowledge_delivery(to);
    assert_eq!(waits_for(&host.replica), []);
    assert_eq!(host.leader_changes(), [(Some(1), 1)]);
}

#[test]
fn a_replica_reports_the_log_change_that_it_waits_for() {
    let mut host = Host::follower();
    let diverging = Some(OffsetAndEpoch::new(7, 4));
    host.fetch(2, FetchedRecords { diverging, ..empty_fetch_response(None) });
    assert_eq!(waits_for(&host.replica), [ReplicaEffect::Truncate { end_offset: 7 }]);
    host.replica.truncated(7, &mut ZeroRandom, host.now);
    assert_eq!(waits_for(&host.replica), []);

    // A leader that has appended the first batch of its epoch, but not yet flushed it.
    let disk = storage(&[1], &[(9, 4)], ElectionState::with_unknown_leader(5, []));
    let mut replica = Host::start(config(), disk).replica;
    replica.handle_timeout(&mut ZeroRandom, host.now);
    let end_offset = replica.log().end_offset();
    let flush = ReplicaEffect::Flush { end_offset };
    assert!(waits_for(&replica).contains(&flush), "{:?}", waits_for(&replica));
    replica.flushed(end_offset, &mut ZeroRandom, host.now);
    assert!(!waits_for(&replica).contains(&flush));
}
