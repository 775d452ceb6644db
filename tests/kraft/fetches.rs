//! How a leader serves fetches, immediately or delayed. The leader's epoch 6 starts at offset 10,
//! and its log end offset is 13.

use crate::host::{Host, config, header, key, storage};
use crate::peers::Transition;
use crate::peers::fetch_request;
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::KnownHighWatermark::{self, At, Unknown, Unsupported};
use kafka_coordination::kraft::message::{
    FetchRecordsRequest, FetchedRecords, PartitionAnswer, RemoveVoter, RequestHeader, VoteRequest,
};
use kafka_coordination::kraft::voter_changes::ReplicaState;
use kafka_coordination::kraft::voters::{Endpoint, ListenerName};
use kafka_coordination::kraft::{
    ElectionState, ReadRecords, ReplicaEffect, ReplicaRole, Reply, Storage,
};

fn fetch_with_header(
    host: &mut Host,
    header: &RequestHeader<'_>,
    log_end: (i64, i32),
    leader_epoch: i32,
    max_wait_ms: i32,
    high_watermark: KnownHighWatermark,
) -> Vec<Reply> {
    host.effects.clear();
    let id = host.request_id();
    let request = FetchRecordsRequest {
        replica: key(7),
        leader_epoch,
        log_end: OffsetAndEpoch::new(log_end.0, log_end.1),
        max_wait_ms,
        max_bytes: 1_000,
        high_watermark,
    };
    let (random, now) = (&mut ZeroRandom, host.now);
    host.replica.handle_fetch(id, header, &request, log_end.0, random, now);
    host.execute_effects();
    host.replies()
}

fn fetch(
    host: &mut Host,
    log_end: (i64, i32),
    leader_epoch: i32,
    max_wait_ms: i32,
    high_watermark: KnownHighWatermark,
) -> Vec<Reply> {
    fetch_with_header(host, &header(), log_end, leader_epoch, max_wait_ms, high_watermark)
}

/// Returns a fetch response's error code, whether it has records, its diverging epoch, and its high
/// watermark.
fn summary(replies: &[Reply]) -> (ErrorCode, bool, Option<OffsetAndEpoch>, Option<i64>) {
    let [Reply::Fetch(response)] = replies else { panic!("{replies:?}") };
    let Some(partition) = &response.partition else { return (response.error, false, None, None) };
    let body = &partition.body;
    (partition.error, body.records.is_some(), body.diverging, body.high_watermark)
}

pub(super) type FetchPartition = PartitionAnswer<FetchedRecords<Option<ReadRecords>>>;

pub(super) fn partition_of(reply: &Reply) -> FetchPartition {
    match reply {
        Reply::Fetch(response) => response.partition.clone().expect("has a partition"),
        reply => panic!("{reply:?}"),
    }
}

/// The immediate response to a fetch, if there is one.
pub(super) fn immediate_response(
    host: &mut Host,
    request: &FetchRecordsRequest,
) -> Option<FetchPartition> {
    let replies = host.serve_fetch(request);
    assert!(replies.len() <= 1, "{replies:?}");
    replies.first().map(partition_of)
}

pub(super) fn append(host: &mut Host, count: usize) {
    let (epoch, records) = (host.role_and_epoch().1, vec![Bytes::from_static(b"record"); count]);
    host.replica.prepare_append(epoch, records, host.now).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    host.tick();
}

fn replica_state(host: &Host, id: i32) -> Option<&ReplicaState> {
    match host.replica.inspect().state() {
        EpochState::Leader(leader) => leader.replica(&key(id)),
        state => panic!("{state:?}"),
    }
}

/// Sends a vote request for `epoch` from a candidate with a shorter log. Returns whether the
/// replica has voted.
fn votes_for_shorter_log(host: &mut Host, epoch: i32) -> bool {
    host.effects.clear();
    host.handle_vote_request(&VoteRequest {
        voter: Some(key(1)),
        candidate: key(2),
        epoch,
        log_end: OffsetAndEpoch::new(9, 4),
        is_pre_vote: false,
    });
    host.replica.inspect().state().voted_key().is_some()
}

#[test]
fn a_fetch_completes_at_once_on_new_data_an_error_or_zero_max_wait() {
    let diverging = OffsetAndEpoch::new(13, 6);
    for (log_end, leader_epoch, max_wait_ms, high_watermark, expected) in [
        ((13, 6), 6, 500, At(12), (ErrorCode::None, false, None, Some(13))),
        ((13, 6), 6, 500, Unknown, (ErrorCode::None, false, None, Some(13))),
        ((13, 6), 6, 0, Unsupported, (ErrorCode::None, false, None, Some(13))),
        ((11, 6), 6, 500, Unsupported, (ErrorCode::None, true, None, Some(13))),
        ((0, 0), 6, 500, Unsupported, (ErrorCode::None, true, None, Some(13))),
        ((15, 6), 6, 500, Unsupported, (ErrorCode::None, false, Some(diverging), Some(13))),
        ((13, 7), 6, 500, Unsupported, (ErrorCode::InvalidRequest, false, None, None)),
        ((-1, 6), 6, 500, Unsupported, (ErrorCode::InvalidRequest, false, None, None)),
        ((13, 6), 6, -1, Unsupported, (ErrorCode::InvalidRequest, false, None, None)),
        ((13, -1), 6, 500, Unsupported, (ErrorCode::InvalidRequest, false, None, None)),
        ((13, 4), 5, 500, Unsupported, (ErrorCode::FencedLeaderEpoch, false, None, None)),
        ((13, 6), 7, 500, Unsupported, (ErrorCode::UnknownLeaderEpoch, false, None, None)),
    ] {
        let mut host = Host::single_voter_leader();
        let replies = fetch(&mut host, log_end, leader_epoch, max_wait_ms, high_watermark);
        assert_eq!(summary(&replies), expected, "{log_end:?} {leader_epoch} {max_wait_ms}");
    }
}

/// A replica cannot return to an earlier epoch. After rejecting its fetches for one fetch timeout,
/// the leader bumps its epoch above the replica's, unless the replica's log diverges from its own.
#[test]
fn a_leader_bumps_its_epoch_above_the_later_epoch_of_a_fetcher() {
    for (log_end, expected) in [((13, 6), 10), ((4, 4), 10), ((14, 6), 6), ((9, 7), 6)] {
        let mut host = Host::single_voter_leader();
        for ms in [0, 1_000, 999] {
            host.advance(ms);
            let replies = fetch(&mut host, log_end, 9, 500, Unsupported);
            assert_eq!(summary(&replies), (ErrorCode::UnknownLeaderEpoch, false, None, None));
            assert_eq!(
                host.role_and_epoch(),
                (ReplicaRole::Leader, 6),
                "an election may be under way"
            );
        }
        host.advance(1);
        fetch(&mut host, log_end, 9, 500, Unsupported);
        assert_eq!(host.role_and_epoch(), (ReplicaRole::Leader, expected), "{log_end:?}");
    }
}

#[test]
fn a_leader_keeps_its_epoch_for_rare_fetches_before_its_first_commit_and_after_its_removal() {
    let epoch_after_two_fetches = |mut host: Host, interval_ms| {
        for ms in [0, interval_ms] {
            host.advance(ms);
            fetch(&mut host, (4, 4), 9, 500, Unsupported);
        }
        host.replica.epoch()
    };
    assert_eq!(epoch_after_two_fetches(Host::single_voter_leader(), 2_000), 10);
    assert_eq!(epoch_after_two_fetches(Host::single_voter_leader(), 2_001), 6);
    assert_eq!(epoch_after_two_fetches(Host::leader(), 2_000), 6);
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.serve_fetch(&fetch_request(3, (13, 6), 6));
    let (id, request) = (host.request_id(), RemoveVoter { cluster_id: None, voter: key(1) });
    host.replica.handle_remove_voter(id, &request, &mut ZeroRandom, host.now);
    assert_eq!(epoch_after_two_fetches(host, 2_000), 6);
}

#[test]
fn a_fetch_is_still_delayed_after_10_000_fetches_with_the_maximum_wait() {
    let mut host = Host::single_voter_leader();
    for _ in 0..10_000 {
        assert_eq!(fetch(&mut host, (13, 6), 6, i32::MAX, Unsupported), []);
    }
    // The limit of delayed fetches is reached, so an earlier fetch is completed to make room.
    let completed = fetch(&mut host, (13, 6), 6, 500, Unsupported);
    assert_eq!(summary(&completed), (ErrorCode::None, false, None, Some(13)));
    host.advance(499);
    assert_eq!(host.replies(), []);
    host.advance(1);
    assert_eq!(host.replies().len(), 1);
}

/// testLeaderStateUpdateWithDifferentFetchRequestVersions.
#[test]
fn all_fetch_versions_advance_the_high_watermark_and_later_ones_get_the_leaders_endpoint() {
    for version in 13..=18 {
        let mut host = Host::leader();
        host.effects.clear();
        let id = host.request_id();
        let header = RequestHeader { version, ..header() };
        let mut request = fetch_request(2, (13, 6), 6);
        request.max_wait_ms = 0;
        host.replica.handle_fetch(id, &header, &request, 13, &mut ZeroRandom, host.now);
        host.execute_effects();
        let Reply::Fetch(response) = host.reply() else { panic!("{:?}", host.effects) };
        let ids: Vec<_> = response.nodes.iter().map(|node| node.id).collect();
        assert_eq!(ids, if version >= 17 { vec![1] } else { vec![] });
        assert_eq!(partition_of(host.reply()).body.high_watermark, Some(13));
    }
}

/// KAFKA-16535: a fetch offset inside a batch acknowledges only the earlier batches.
/// testDescribeQuorumNonMonotonicFollowerFetch.
#[test]
fn a_fetch_offset_inside_a_batch_counts_as_the_base_offset() {
    let mut host = Host::leader();
    append(&mut host, 2);
    host.serve_fetch(&fetch_request(2, (15, 6), 6));
    assert_eq!(host.replica.log().high_watermark(), 15);
    let caught_up = replica_state(&host, 2).and_then(ReplicaState::last_caught_up);
    assert_eq!(caught_up, Some(host.now));
    host.now = host.now.saturating_add(10);
    let replies = host.serve_fetch_in_batch(&fetch_request(2, (14, 6), 6), 13);
    let response = partition_of(&replies[0]);
    let read = response.body.records.expect("the response has records");
    assert_eq!(read.from, 14);
    let voter_2 = replica_state(&host, 2).expect("a voter");
    assert_eq!((voter_2.end_offset(), voter_2.last_fetch()), (Some(13), Some(host.now)));
    assert_eq!(voter_2.last_caught_up(), caught_up);
    assert_eq!(host.replica.log().high_watermark(), 15);
}

/// KAFKA-15078, testLeaderImmediatelySendsSnapshotId, testFetchRequestOffsetLessThanLogStart and
/// others.
#[test]
fn a_fetch_of_deleted_records_returns_the_snapshot_id() {
    let snapshot = Some(OffsetAndEpoch::new(5, 2));
    // Ten records of epoch 3 start at offset 5. The earlier records are only in the snapshot or,
    // with `starts_at_0`, also in the log.
    let leader = |starts_at_0: bool| {
        let no_leader = ElectionState::with_unknown_leader(5, []);
        let mut disk: Storage = storage(&[1, 2, 3], &[(4, 2), (14, 3)], no_leader);
        if starts_at_0 {
            disk.log.add_snapshot(OffsetAndEpoch::new(5, 2));
        } else {
            let mut log = LogIndex::after_snapshot(OffsetAndEpoch::new(5, 2));
            log.append(14, 3);
            disk.log = log;
        }
        let mut host = Host::start(config(), disk);
        host.elect(&[2]);
        host
    };
    for (starts_at_0, log_end, expected) in [
        (true, (0, 0), (None, snapshot, false)),
        (true, (4, 2), (None, None, true)),
        (true, (5, 2), (None, None, true)),
        (false, (0, 0), (None, snapshot, false)),
        (false, (4, 2), (None, snapshot, false)),
        (false, (5, 1), (None, snapshot, false)),
        (false, (9, 1), (None, snapshot, false)),
        (false, (5, 2), (None, None, true)),
        (false, (5, 3), (None, snapshot, false)),
        (false, (9, 2), (Some(OffsetAndEpoch::new(5, 2)), None, false)),
        (false, (20, 4), (Some(OffsetAndEpoch::new(15, 3)), None, false)),
        (false, (15, 3), (None, None, true)),
    ] {
        let mut host = leader(starts_at_0);
        let response = immediate_response(&mut host, &fetch_request(2, log_end, 6))
            .expect("there is a response");
        assert_eq!(response.error, ErrorCode::None);
        let body = response.body;
        let reported = (body.diverging, body.snapshot, body.records.is_some());
        assert_eq!(reported, expected, "{log_end:?}, {starts_at_0}");
        assert_eq!(body.log_start_offset, if starts_at_0 { 0 } else { 5 });
    }
    // testFetchRequestWithLargerLastFetchedEpoch.
    let response = immediate_response(&mut leader(false), &fetch_request(2, (15, 7), 6));
    assert_eq!(response.map(|response| response.error), Some(ErrorCode::InvalidRequest));
}

/// testBootstrapCheckpointIsNotReturnedOnFetch.
#[test]
fn the_bootstrap_checkpoint_is_never_returned_by_a_fetch() {
    let mut host = Host::leader();
    assert_eq!(host.replica.log().latest_snapshot(), Some(OffsetAndEpoch::BOOTSTRAP));
    let response =
        immediate_response(&mut host, &fetch_request(2, (0, 0), 6)).expect("there are records");
    assert_eq!((response.body.snapshot, response.body.records.is_some()), (None, true));
}

/// The response has the leader's endpoint for the listener that received the request.
#[test]
fn a_fetch_response_has_the_leaders_endpoint_for_the_requests_listener() {
    let mut config = config();
    let other = Endpoint::new("OTHER", "outside", 9_001);
    config.quorum.local_endpoints =
        config.quorum.local_endpoints.iter().cloned().chain([other]).collect();
    let no_leader = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], no_leader));
    host.elect(&[2]);
    for (listener, expected) in
        [("CONTROLLER", Some("h1")), ("OTHER", Some("outside")), ("ELSEWHERE", None)]
    {
        let header = RequestHeader { listener: ListenerName::new(listener), ..header() };
        host.effects.clear();
        let (id, request) = (host.request_id(), fetch_request(2, (10, 4), 6));
        host.replica.handle_fetch(id, &header, &request, 10, &mut ZeroRandom, host.now);
        host.execute_effects();
        let Reply::Fetch(response) = host.reply() else { panic!("{:?}", host.effects) };
        let hosts: Vec<_> = response.nodes.iter().map(|node| node.host.as_str()).collect();
        assert_eq!(hosts, expected.into_iter().collect::<Vec<_>>());
        assert_eq!(partition_of(host.reply()).leader_id, Some(1));
    }
}

/// KIP-1166: a fetch at the log end offset is delayed, unless the leader's high watermark is above
/// the high watermark in the request.
#[test]
fn a_delayed_fetch_completes_on_a_new_high_watermark_if_its_version_supports_that() {
    // No replica knows a high watermark.
    for known_hwm in [Unknown, Unsupported] {
        let mut host = Host::leader();
        let mut observer_fetch = fetch_request(7, (13, 6), 6);
        observer_fetch.high_watermark = known_hwm;
        assert_eq!(immediate_response(&mut host, &observer_fetch), None);
        // Then the high watermark reaches 13, and all delayed fetches complete.
        let replies = host.serve_fetch(&fetch_request(2, (13, 6), 6));
        assert_eq!(replies.len(), 2, "{replies:?}");
        for reply in replies {
            let response = partition_of(&reply);
            assert_eq!((response.error, response.body.high_watermark), (ErrorCode::None, Some(13)));
        }
        for (known_hwm, is_delayed) in
            [(Unsupported, true), (At(13), true), (At(14), true), (At(12), false), (Unknown, false)]
        {
            observer_fetch.high_watermark = known_hwm;
            let response = immediate_response(&mut host, &observer_fetch);
            assert_eq!(response.is_none(), is_delayed, "{known_hwm:?}");
            if let Some(response) = response {
                assert_eq!((response.body.high_watermark, response.body.records), (Some(13), None));
            }
        }
    }
}

/// testPurgatoryFetchSatisfiedByWrite, testPurgatoryFetchTimeout.
#[test]
fn delayed_fetches_complete_in_order_of_arrival() {
    let delayed_fetch =
        |id| FetchRecordsRequest { high_watermark: At(13), ..fetch_request(id, (13, 6), 6) };
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    let mut replica_ids = Vec::new();
    for id in [8, 7, 9, 3] {
        assert_eq!(immediate_response(&mut host, &delayed_fetch(id)), None);
        replica_ids.push(id);
    }
    host.replica.prepare_append(6, vec!["record".into()], host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.replies(), [], "nothing is written yet");
    append(&mut host, 1);
    let completed: Vec<_> = host
        .effects
        .iter()
        .filter_map(|effect| match effect {
            ReplicaEffect::Reply { request, reply } => {
                Some((request.0, partition_of(reply).body.records))
            }
            _ => None,
        })
        .collect();
    let (request_ids, records): (Vec<_>, Vec<_>) = completed.into_iter().unzip();
    assert_eq!(request_ids.len(), replica_ids.len(), "each once");
    assert!(request_ids.is_sorted(), "{request_ids:?}");
    let read = records[0].expect("there is something to read");
    assert_eq!((read.from, read.max_bytes), (13, 1_000));
    assert!(records.iter().all(|it| *it == Some(read)));
    host.effects.clear();
    host.advance(500);
    assert_eq!(host.replies(), [], "none gets a second response");
}

/// testPurgatoryFetchCompletedByFollowerTransition, KAFKA-10677. If Kafka's leader only learns of a
/// later epoch, it leaves the fetches in the purgatory and later responds as if it were still the
/// leader.
#[test]
fn delayed_fetches_fail_when_the_leadership_ends() {
    let transitions: [(Transition, Option<i32>, i32); 3] = [
        (|host| _ = host.begin_quorum_epoch(2, 7), Some(2), 7),
        (|host| assert!(!votes_for_shorter_log(host, 7)), None, 7),
        (
            |host| {
                host.replica.resign(6, host.now).expect("is the leader");
                host.tick();
            },
            Some(1),
            6,
        ),
    ];
    for (transition, leader_id, epoch) in transitions {
        let mut host = Host::leader();
        let mut delayed_fetch = fetch_request(3, (13, 6), 6);
        delayed_fetch.high_watermark = Unsupported;
        host.serve_fetch(&fetch_request(2, (13, 6), 6));
        assert_eq!(immediate_response(&mut host, &delayed_fetch), None);
        transition(&mut host);
        let replies = host.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Reply { reply: Reply::Fetch(response), .. } => {
                response.partition.clone()
            }
            _ => None,
        });
        let replies: Vec<_> = replies.collect();
        let [response] = &replies[..] else { panic!("{replies:?}") };
        assert_eq!(response.error, ErrorCode::NotLeaderOrFollower);
        assert_eq!((response.leader_id, response.epoch), (leader_id, epoch));
        assert_eq!(response.body.records, None);
    }
}
