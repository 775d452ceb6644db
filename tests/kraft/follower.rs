//! What a follower fetches, and how it handles the responses.

use crate::host::{Host, config, empty_fetch_response, key, storage, voter};
use crate::peers::Transition;
use crate::peers::{
    fetch_error_response, fetch_response, led_by, not_leader_response, peer_response, vote_response,
};
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Follower, Leader, Prospective, Resigned, Unattached};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{
    ControlRecord, LeaderChange, LogIndex, LogPosition, OffsetAndEpoch,
};
use kafka_coordination::kraft::message::{
    BatchContent, FetchedRecords, KnownHighWatermark, LogBatch, Node, Request, Response,
    VoteRequest,
};
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::kraft::{Correlation, ElectionState, Fatal, ReplicaEffect};

pub(super) fn batch(base_offset: i64, last_offset: i64, epoch: i32) -> LogBatch {
    let content = BatchContent::Encoded { bytes: Bytes::from_static(b"batch"), control: None };
    LogBatch { base_offset, last_offset, epoch, content }
}

pub(super) fn control_batch(base_offset: i64, epoch: i32, records: Vec<ControlRecord>) -> LogBatch {
    let last_offset = base_offset + i64::try_from(records.len()).expect("a few") - 1;
    let content =
        BatchContent::Encoded { bytes: Bytes::from_static(b"batch"), control: Some(records) };
    LogBatch { base_offset, last_offset, epoch, content }
}

pub(super) fn fetched_records(
    batches: Vec<LogBatch>,
    high_watermark: i64,
) -> FetchedRecords<Vec<LogBatch>> {
    FetchedRecords { records: batches, ..empty_fetch_response(Some(high_watermark)) }
}

pub(super) fn diverging(offset: i64, epoch: i32) -> FetchedRecords<Vec<LogBatch>> {
    let diverging = Some(OffsetAndEpoch::new(offset, epoch));
    FetchedRecords { diverging, ..empty_fetch_response(None) }
}

/// Runs the due timers. Returns the correlation id, destination, log end and high watermark of the
/// fetch that is sent.
pub(super) fn next_fetch(host: &mut Host) -> (Correlation, Node, (i64, i32), KnownHighWatermark) {
    host.effects.clear();
    host.tick();
    let (correlation, to, request) = host.take_only_request();
    let Request::Fetch(fetch) = request else { panic!("{request:?}") };
    let log_end = (fetch.log_end.offset, fetch.log_end.epoch);
    (correlation, to, log_end, fetch.high_watermark)
}

/// Executes the requested truncation.
pub(super) fn truncate(host: &mut Host) -> i64 {
    let end = host.effects.iter().find_map(|effect| match effect {
        ReplicaEffect::Truncate { end_offset } => Some(*end_offset),
        _ => None,
    });
    let end = end.expect("a truncation is requested");
    host.replica.truncated(end, &mut ZeroRandom, host.now);
    end
}

fn has_flush_effect(host: &Host) -> bool {
    host.effects.iter().any(|effect| matches!(effect, ReplicaEffect::Flush { .. }))
}

fn fetch_offset(request: &Request) -> i64 {
    match request {
        Request::Fetch(fetch) => fetch.log_end.offset,
        request => panic!("{request:?}"),
    }
}

/// testFollowerReplication, testObserverReplication; KAFKA-17332: a controller may be made a voter
/// at any time.
#[test]
fn a_voter_or_potential_voter_flushes_fetched_records() {
    for (voters, can_become_voter, is_flushed) in [
        (&[1, 2, 3][..], true, true),
        (&[1, 2, 3], false, true),
        (&[2, 3], true, true),
        (&[2, 3], false, false),
    ] {
        let mut config = config();
        config.can_become_voter = can_become_voter;
        let election = led_by(2);
        let mut host = Host::start(config, storage(voters, &[(9, 4)], election));
        host.fetch(2, fetched_records(vec![batch(10, 11, 5), batch(12, 12, 5)], 10));
        assert_eq!(host.replica.log().end(), OffsetAndEpoch::new(13, 5));
        assert_eq!(has_flush_effect(&host), is_flushed);
        assert_eq!(next_fetch(&mut host).2, (13, 5));
    }
}

/// testEmptyRecordSetInFetchResponse; KIP-1166.
#[test]
fn a_high_watermark_is_applied_without_records_and_sent_with_the_next_fetch() {
    let mut host = Host::follower();
    let (correlation, _, _, high_watermark) = next_fetch(&mut host);
    assert_eq!(high_watermark, KnownHighWatermark::Unknown);
    host.respond(correlation, fetch_response(2, 5, empty_fetch_response(Some(4))));
    assert_eq!(host.delivered(), [(0, 4)]);
    let (correlation, _, _, high_watermark) = next_fetch(&mut host);
    assert_eq!(high_watermark, KnownHighWatermark::At(4));
    // A high watermark beyond the local log is capped at the log end offset.
    host.respond(correlation, fetch_response(2, 5, empty_fetch_response(Some(99))));
    assert_eq!(host.delivered(), [(4, 10)]);
    assert!(!has_flush_effect(&host), "no records were fetched");
    assert_eq!(next_fetch(&mut host).3, KnownHighWatermark::At(10));
}

/// KAFKA-18723.
#[test]
fn batches_are_appended_up_to_the_first_of_a_later_epoch() {
    let mut host = Host::follower();
    host.fetch(2, fetched_records(vec![batch(10, 11, 5), batch(12, 12, 6), batch(13, 13, 5)], 10));
    assert_eq!(host.replica.log().end(), OffsetAndEpoch::new(12, 5));
    assert_eq!(next_fetch(&mut host).2, (12, 5));
}

#[test]
fn a_control_batch_that_contradicts_its_offsets_is_not_appended() {
    let mut host = Host::follower();
    let change = LeaderChange { leader_id: 2, voters: vec![1, 2, 3], granting_voters: vec![2] };
    let mut invalid = control_batch(10, 5, vec![ControlRecord::LeaderChange(change)]);
    invalid.last_offset = 11;
    host.fetch(2, fetched_records(vec![invalid], 10));
    assert_eq!(host.replica.log().end_offset(), 10);
    assert!(!host.effects.iter().any(|effect| matches!(effect, ReplicaEffect::Append(_))));
    assert_eq!(host.replica.fatal(), None);
}

/// testFollowerLogReconciliation: the follower's log diverges from the leader's in two epochs.
#[test]
fn a_diverged_log_is_reconciled_with_the_leaders() {
    let local_batches = [(2, 1), (5, 2), (8, 4), (9, 4)];
    let mut leader = LogIndex::new();
    for (last_offset, epoch) in [(2, 1), (3, 2), (6, 3), (9, 5)] {
        leader.append(last_offset, epoch);
    }
    let election = led_by(2);
    let mut host = Host::start(config(), storage(&[1, 2, 3], &local_batches, election));
    let mut requested = Vec::new();
    for _ in 0..4 {
        let (correlation, _, (offset, epoch), _) = next_fetch(&mut host);
        requested.push((offset, epoch));
        let LogPosition::Diverging(end) = leader.position(offset, epoch) else {
            let rest = [(4, 6, 3), (7, 9, 5)].map(|(base, last, epoch)| batch(base, last, epoch));
            host.respond(correlation, fetch_response(2, 5, fetched_records(rest.to_vec(), 0)));
            break;
        };
        host.respond(correlation, fetch_response(2, 5, diverging(end.offset, end.epoch)));
        truncate(&mut host);
    }
    assert_eq!(requested, [(10, 4), (6, 2), (4, 2)]);
    assert_eq!(host.replica.log(), &{
        let mut expected = leader.clone();
        expected.add_snapshot(OffsetAndEpoch::BOOTSTRAP);
        expected
    });
}

/// KAFKA-10706: a former leader that wrote nothing has an empty epoch at the end of its log, which
/// must be truncated.
#[test]
fn an_epoch_without_records_is_truncated_too() {
    let mut disk = storage(&[1, 2, 3], &[(9, 4)], led_by(2));
    disk.log.start_epoch(5);
    let mut host = Host::start(config(), disk);
    let (correlation, _, log_end, _) = next_fetch(&mut host);
    assert_eq!(log_end, (10, 5));
    host.respond(correlation, fetch_response(2, 5, diverging(12, 4)));
    assert_eq!(truncate(&mut host), 10);
    assert_eq!(next_fetch(&mut host).2, (10, 4), "the empty epoch is gone");
}

/// After a truncation, Kafka does not read the control records at the truncated offsets until it
/// restarts.
#[test]
fn a_voters_record_at_a_truncated_offset_is_applied() {
    let with_voter_4 = ControlRecord::Voters(VoterSet::new([1, 2, 3, 4].map(voter)));
    let without_local = ControlRecord::Voters(VoterSet::new([2, 3].map(voter)));
    let mut disk = storage(&[1, 2, 3], &[(9, 4)], led_by(2));
    disk.control.on_control_batch(10, &[with_voter_4]).expect("contiguous");
    disk.log.append(10, 4);
    let mut host = Host::start(config(), disk);
    let ids = |host: &Host| host.replica.latest_voters().voters.ids().collect::<Vec<_>>();
    assert_eq!(ids(&host), [1, 2, 3, 4]);
    host.fetch(2, diverging(10, 4));
    truncate(&mut host);
    assert_eq!(ids(&host), [1, 2, 3]);
    host.fetch(2, fetched_records(vec![control_batch(10, 5, vec![without_local])], 0));
    assert_eq!(ids(&host), [2, 3]);
    assert!(host.replica.is_observer());
    assert_eq!(host.replica.control_log().next_offset(), 11);
}

/// testFetchResponseIgnoredAfterBecomingCandidate,
/// testFetchResponseIgnoredAfterBecomingFollowerOfDifferentLeader.
#[test]
fn records_from_a_former_leader_are_ignored() {
    let transitions: [Transition; 3] = [
        |host| host.advance(2_000),
        |host| _ = host.begin_quorum_epoch(3, 6),
        |host| assert!(host.grants_vote(3, 6, (10, 4), false)),
    ];
    for (transition, state) in transitions.into_iter().zip([Prospective, Follower, Unattached]) {
        let mut host = Host::follower();
        let (correlation, ..) = next_fetch(&mut host);
        transition(&mut host);
        let role_and_epoch = host.role_and_epoch();
        assert_eq!(role_and_epoch.0, state);
        host.effects.clear();
        host.respond(
            correlation,
            fetch_response(2, 5, fetched_records(vec![batch(10, 12, 5)], 13)),
        );
        assert_eq!((host.replica.log().end_offset(), host.role_and_epoch()), (10, role_and_epoch));
        assert_eq!(host.effects, []);
    }
}

/// For each kind of response, checks the remaining fetch timeout and the next request.
#[test]
fn each_response_makes_progress_or_backs_off_the_connection() {
    const REMAINING_MS: i64 = 1_000;
    let snapshot = |offset, epoch| FetchedRecords {
        snapshot: Some(OffsetAndEpoch::new(offset, epoch)),
        ..empty_fetch_response(None)
    };
    let ok = |body| fetch_response(2, 5, body);
    let failed = |error| fetch_error_response(error, Some(2), 5);
    let from_leader = |offset| Some((2, offset));
    let bootstrap = Some((-2, 10));
    for (case, response, remaining_ms, next) in [
        ("records", ok(fetched_records(vec![batch(10, 12, 5)], 10)), 2_000, from_leader(13)),
        ("committed", ok(empty_fetch_response(Some(10))), 2_000, from_leader(10)),
        ("diverging", ok(diverging(7, 4)), 2_000, from_leader(7)),
        ("gap", ok(fetched_records(vec![batch(11, 12, 5)], 10)), 2_000, bootstrap),
        ("existing snapshot", ok(snapshot(0, 0)), REMAINING_MS, bootstrap),
        ("snapshot without epoch", ok(snapshot(50, -1)), REMAINING_MS, bootstrap),
        ("snapshot without offset", ok(snapshot(-1, 5)), REMAINING_MS, bootstrap),
        ("unknown epoch", failed(ErrorCode::UnknownLeaderEpoch), REMAINING_MS, bootstrap),
        ("not available", failed(ErrorCode::BrokerNotAvailable), REMAINING_MS, bootstrap),
        ("invalid", failed(ErrorCode::InvalidRequest), REMAINING_MS, bootstrap),
        ("server error", failed(ErrorCode::UnknownServerError), REMAINING_MS, bootstrap),
        ("disconnected", Response::Failed(ErrorCode::BrokerNotAvailable), REMAINING_MS, bootstrap),
        ("new leader", not_leader_response(Some(3), 6), 2_000, Some((3, 10))),
        (
            "fenced",
            fetch_error_response(ErrorCode::FencedLeaderEpoch, Some(3), 6),
            2_000,
            Some((3, 10)),
        ),
    ] {
        let mut host = Host::follower();
        let (correlation, ..) = next_fetch(&mut host);
        host.now = host.now.saturating_add(REMAINING_MS);
        host.respond(correlation, response);
        let state = host.replica.inspect().state();
        let EpochState::Follower(follower) = state else { panic!("{case}: {state:?}") };
        assert_eq!(follower.remaining_fetch_ms(host.now), remaining_ms, "{case}");
        let has_fetched = follower.leader_id() == 2 && remaining_ms == 2_000;
        assert_eq!(follower.has_fetched_from_leader(), has_fetched, "{case}");
        if case == "diverging" {
            truncate(&mut host);
        }
        let (_, to, (offset, _), _) = next_fetch(&mut host);
        assert_eq!(Some((to.id, offset)), next, "{case}");
    }
}

/// KIP-1219.
#[test]
fn fetches_use_the_configured_max_bytes_and_max_wait() {
    let mut config = config();
    config.fetch_max_bytes = 12_345;
    config.fetch_max_wait_ms = 77;
    let mut host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], led_by(2)));
    host.effects.clear();
    host.tick();
    let (_, _, request) = host.take_only_request();
    let Request::Fetch(fetch) = request else { panic!("{request:?}") };
    assert_eq!((fetch.max_bytes, fetch.max_wait_ms, fetch.replica), (12_345, 77, key(1)));
    assert_eq!(fetch.leader_epoch, 5);
}

/// The leader in a response from an earlier epoch is not followed.
#[test]
fn responses_of_an_earlier_epoch_are_ignored() {
    let mut host = Host::follower();
    let (correlation, ..) = next_fetch(&mut host);
    let body = fetched_records(vec![batch(10, 12, 4)], 13);
    host.respond(correlation, Response::Fetch(peer_response(ErrorCode::None, Some(3), 4, body)));
    assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 5), Some(2)));
    assert_eq!(host.replica.log().end_offset(), 10);
}

/// Kafka handles an expired timeout before a queued response.
#[test]
fn a_response_handled_before_handle_timeout_resets_an_expired_fetch_timeout() {
    for has_response in [true, false] {
        let mut host = Host::follower();
        let (correlation, ..) = next_fetch(&mut host);
        host.now = host.now.saturating_add(2_000);
        if has_response {
            host.respond(correlation, fetch_response(2, 5, empty_fetch_response(None)));
        }
        host.tick();
        assert_eq!(host.role_and_epoch(), (if has_response { Follower } else { Prospective }, 5));
    }
}

#[test]
fn records_are_acknowledged_once_they_are_durable() {
    let mut host = Host::follower();
    host.effects.clear();
    host.tick();
    let (correlation, _, request) = host.take_only_request();
    assert_eq!(fetch_offset(&request), 10);

    let response = fetch_response(2, 5, fetched_records(vec![batch(10, 12, 5)], 10));
    host.replica.handle_response(correlation, response, &mut ZeroRandom, host.now);
    let mut flush = None;
    while let Some(effect) = host.replica.poll_effect() {
        if let ReplicaEffect::Flush { end_offset } = effect {
            flush = Some(end_offset);
        }
    }
    assert_eq!(flush, Some(13));
    // No fetch acknowledges the records until the flush completes.
    host.tick();
    assert_eq!(host.take_requests(), []);
    host.replica.flushed(13, &mut ZeroRandom, host.now);
    host.tick();
    let (_, _, request) = host.take_only_request();
    assert_eq!(fetch_offset(&request), 13);
}

#[test]
fn batches_that_do_not_continue_the_log_are_not_appended() {
    for invalid in [
        batch(11, 12, 5),
        batch(9, 12, 5),
        batch(10, 9, 5),
        batch(10, i64::MAX, 5),
        batch(10, 12, 6),
        batch(10, 12, 3),
    ] {
        let mut host = Host::follower();
        host.effects.clear();
        host.tick();
        let (correlation, ..) = host.take_only_request();
        host.respond(correlation, fetch_response(2, 5, fetched_records(vec![invalid], 10)));
        assert_eq!(host.replica.log().end_offset(), 10);
        assert_eq!(host.replica.fatal(), None);
    }
}

#[test]
fn a_diverging_log_is_truncated_before_the_next_fetch() {
    let mut host = Host::follower();
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_only_request();
    host.respond(correlation, fetch_response(2, 5, diverging(7, 4)));
    assert!(
        host.effects.contains(&ReplicaEffect::Truncate { end_offset: 7 }),
        "{:?}",
        host.effects
    );
    host.effects.clear();
    host.tick();
    assert_eq!(host.take_requests(), []);
    host.replica.truncated(7, &mut ZeroRandom, host.now);
    host.tick();
    let (_, _, request) = host.take_only_request();
    assert_eq!(fetch_offset(&request), 7);
}

#[test]
fn a_divergence_below_the_high_watermark_is_fatal() {
    let mut host = Host::follower();
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_only_request();
    host.respond(correlation, fetch_response(2, 5, empty_fetch_response(Some(10))));
    host.tick();
    let (correlation, ..) = host.take_only_request();
    host.respond(correlation, fetch_response(2, 5, diverging(7, 4)));
    let expected = Fatal::Diverged { offset: 7, high_watermark: 10 };
    assert_eq!(host.replica.fatal(), Some(&expected));
    // After the fatal error the replica emits no more effects.
    host.effects.clear();
    host.advance(100_000);
    assert_eq!(host.effects, []);
    host.replica.shut_down(1_000, host.now);
    assert_eq!(host.replica.next_deadline(), None, "nothing is ever due");
}

#[test]
fn a_negative_high_watermark_is_unknown() {
    let mut host = Host::follower();
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_only_request();
    host.respond(correlation, fetch_response(2, 5, empty_fetch_response(Some(-1))));
    assert_eq!(host.replica.inspect().state().high_watermark(), None);
    assert_eq!(host.effects, []);
}

#[test]
fn no_election_starts_during_a_truncation() {
    for role in [Follower, Unattached] {
        let mut host = Host::follower();
        host.fetch(2, diverging(7, 4));
        assert!(
            host.effects.contains(&ReplicaEffect::Truncate { end_offset: 7 }),
            "{:?}",
            host.effects
        );
        if role == Unattached {
            assert!(!host.grants_vote(3, 6, (0, 0), false));
        }
        host.effects.clear();

        host.advance(2_000);
        assert_eq!(host.take_requests(), []);
        assert_eq!(host.replica.role(), role);
        host.replica.truncated(7, &mut ZeroRandom, host.now);
        host.tick();
        host.tick();
        let votes = host.take_requests();
        assert!(!votes.is_empty());
        for (_, _, request) in votes {
            assert!(
                matches!(request, Request::Vote(vote) if vote.log_end == OffsetAndEpoch::new(7, 4))
            );
        }
    }
}

#[test]
fn an_observer_that_is_a_voter_after_a_truncation_starts_an_election() {
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let mut disk = storage(&[1, 2, 3], &[(9, 4)], election);
    let without_local = ControlRecord::Voters(VoterSet::new([2, 3].map(voter)));
    disk.control.on_control_batch(10, &[without_local]).expect("contiguous");
    disk.log.append(10, 4);
    let mut host = Host::start(config(), disk);
    assert!(host.replica.is_observer());
    host.fetch(2, diverging(10, 4));
    assert!(
        host.effects.contains(&ReplicaEffect::Truncate { end_offset: 10 }),
        "{:?}",
        host.effects
    );

    // The epoch changes before the log is truncated.
    let request = VoteRequest {
        voter: Some(key(1)),
        candidate: key(3),
        epoch: 6,
        log_end: OffsetAndEpoch::new(9, 4),
        is_pre_vote: false,
    };
    host.handle_vote_request(&request);
    host.replica.truncated(10, &mut ZeroRandom, host.now);
    host.tick();
    assert!(!host.replica.is_observer());
    host.advance(999);
    assert_eq!(host.replica.role(), Unattached);
    host.advance(1);
    assert_eq!(host.replica.role(), Prospective);
}

#[test]
fn an_observer_that_is_a_voter_after_a_truncation_flushes_and_fetches_again() {
    let mut config = config();
    config.can_become_voter = false;
    let mut host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], led_by(2)));
    let without_local = ControlRecord::Voters(VoterSet::new([2, 3].map(voter)));
    let batches = vec![batch(10, 11, 5), control_batch(12, 5, vec![without_local])];
    host.fetch(2, fetched_records(batches, 0));
    assert!(host.replica.is_observer() && !has_flush_effect(&host));
    host.fetch(2, diverging(12, 5));
    assert_eq!(truncate(&mut host), 12);
    host.execute_effects();
    assert!(!host.replica.is_observer() && has_flush_effect(&host));
    assert_eq!(next_fetch(&mut host).2, (12, 5));
}

#[test]
fn the_high_watermark_does_not_decrease_with_a_new_leader() {
    let mut host = Host::follower();
    host.fetch(2, empty_fetch_response(Some(9)));
    assert!(host.effects.contains(&ReplicaEffect::HighWatermark(9)));
    // The replica is elected, resigns, and follows a leader that reports a lower high watermark.
    host.advance(2_000);
    host.tick();
    let (correlation, ..) = host.take_requests().pop().expect("a vote request is sent");
    host.respond(correlation, vote_response(true, 5));
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_requests().pop().expect("a vote request is sent");
    host.respond(correlation, vote_response(true, 6));
    assert_eq!(host.replica.role(), Leader);
    host.tick();
    host.replica.resign(6, host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.replica.role(), Resigned);
    host.begin_quorum_epoch(2, 7);
    host.fetch(2, empty_fetch_response(Some(5)));
    assert_eq!(host.replica.inspect().state().high_watermark(), Some(5));
    assert_eq!(host.replica.log().high_watermark(), 9);
    assert!(!host.effects.iter().any(|effect| matches!(effect, ReplicaEffect::HighWatermark(_))));
}
