//! Creating snapshots, serving `FetchSnapshot`, and fetching a snapshot chunk by chunk.

use crate::host::{Host, config, empty_fetch_response, header, key, node, storage, voter};
use crate::peers::{fetch_request, fetch_response, led_by, peer_response, start_with};
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Follower, Prospective, Unattached};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{ControlRecord, LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    BatchContent, FetchSnapshotRequest, FetchedRecords, FetchedSnapshot, LogBatch, PartitionAnswer,
    Request, Response, VoteRequest,
};
use kafka_coordination::kraft::voters::{KRaftVersion, VoterSet};
use kafka_coordination::kraft::{Correlation, ElectionState, ReadSnapshot, ReplicaEffect, Reply};

const SNAPSHOT: OffsetAndEpoch = OffsetAndEpoch::new(50, 5);

/// The leader of three voters in epoch 6, and its snapshot of 100 bytes that ends at offset 13.
fn leader() -> (Host, OffsetAndEpoch) {
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    let snapshot = OffsetAndEpoch::new(13, 6);
    assert!(host.replica.snapshot_made(snapshot));
    (host, snapshot)
}

fn request(snapshot: OffsetAndEpoch, position: i64, max_bytes: i32) -> FetchSnapshotRequest {
    FetchSnapshotRequest { replica: key(2), leader_epoch: 6, snapshot, position, max_bytes }
}

fn serve_fetch_snapshot(
    host: &mut Host,
    request: &FetchSnapshotRequest,
) -> PartitionAnswer<FetchedSnapshot<Option<ReadSnapshot>>> {
    host.effects.clear();
    let (id, now) = (host.request_id(), host.now);
    host.replica.handle_fetch_snapshot(id, &header(), request, Some(100), &mut ZeroRandom, now);
    host.execute_effects();
    match host.reply() {
        Reply::FetchSnapshot(response) => response.partition.clone().expect("has a partition"),
        reply => panic!("{reply:?}"),
    }
}

/// A follower that has received a snapshot id in a fetch response, and has requested the snapshot's
/// first chunk.
fn follower_fetching_snapshot() -> (Host, Correlation) {
    let mut host = Host::follower();
    host.now = host.now.saturating_add(1_000);
    host.fetch(2, FetchedRecords { snapshot: Some(SNAPSHOT), ..empty_fetch_response(None) });
    assert!(host.effects.contains(&ReplicaEffect::OpenSnapshot(SNAPSHOT)));
    let (correlation, _, request) = next_request(&mut host);
    assert!(matches!(request, Request::FetchSnapshot(fetch) if fetch.position == 0));
    (host, correlation)
}

fn next_request(host: &mut Host) -> (Correlation, i32, Request) {
    host.effects.clear();
    host.tick();
    let (correlation, to, request) = host.take_only_request();
    (correlation, to.id, request)
}

fn chunk_response(
    error: ErrorCode,
    leader_id: Option<i32>,
    epoch: i32,
    snapshot: OffsetAndEpoch,
) -> Response {
    let bytes = Bytes::from(vec![7; 60]);
    let body = FetchedSnapshot { snapshot, size: 100, position: 0, bytes };
    Response::FetchSnapshot(peer_response(error, leader_id, epoch, body))
}

fn remaining_fetch_ms(host: &Host) -> i64 {
    match host.replica.inspect().state() {
        EpochState::Follower(follower) => follower.remaining_fetch_ms(host.now),
        state => panic!("{state:?}"),
    }
}

fn response_from_leader(body: FetchedSnapshot<Bytes>) -> Response {
    Response::FetchSnapshot(peer_response(ErrorCode::None, Some(2), 5, body))
}

fn chunk_at(position: i64, length: usize, size: i64) -> Response {
    let bytes = Bytes::from(vec![7; length]);
    response_from_leader(FetchedSnapshot { snapshot: SNAPSHOT, size, position, bytes })
}

/// testFetchSnapshotRequestMissingSnapshot, testFetchSnapshotRequestBootstrapSnapshot,
/// testFetchSnapshotRequestWithInvalidPosition, testFetchSnapshotRequestWithOlderEpoch and its
/// variant for a newer epoch.
#[test]
fn an_invalid_fetch_snapshot_request_is_rejected() {
    let (_, snapshot) = leader();
    let at = |position| request(snapshot, position, 10);
    for (request, error) in [
        (request(OffsetAndEpoch::new(12, 6), 0, 10), ErrorCode::SnapshotNotFound),
        (request(OffsetAndEpoch::new(13, 5), 0, 10), ErrorCode::SnapshotNotFound),
        (request(OffsetAndEpoch::BOOTSTRAP, 0, 10), ErrorCode::SnapshotNotFound),
        (at(-1), ErrorCode::PositionOutOfRange),
        (at(100), ErrorCode::PositionOutOfRange),
        (at(i64::MAX), ErrorCode::PositionOutOfRange),
        (FetchSnapshotRequest { leader_epoch: 5, ..at(0) }, ErrorCode::FencedLeaderEpoch),
        (FetchSnapshotRequest { leader_epoch: 7, ..at(0) }, ErrorCode::UnknownLeaderEpoch),
    ] {
        let (mut host, _) = leader();
        let response = serve_fetch_snapshot(&mut host, &request);
        assert_eq!(response.error, error, "{request:?}");
        assert_eq!((response.leader_id, response.epoch), (Some(1), 6));
        assert_eq!(response.body.bytes, None);
    }
    // testFetchSnapshotRequestAsFollower.
    let mut host = start_with(led_by(2), &[1, 2, 3]);
    let request = FetchSnapshotRequest { leader_epoch: 5, ..at(0) };
    let response = serve_fetch_snapshot(&mut host, &request);
    assert_eq!((response.error, response.leader_id), (ErrorCode::NotLeaderOrFollower, Some(2)));
}

/// testFetchSnapshotRequestAsLeader, testPartialFetchSnapshotRequestAsLeader.
#[test]
fn a_snapshot_is_served_in_chunks_of_any_size() {
    for max_bytes in [1, 7, 50, 99, 100, 101, i32::MAX] {
        let (mut host, snapshot) = leader();
        let mut position = 0;
        while position < 100 {
            let response = serve_fetch_snapshot(&mut host, &request(snapshot, position, max_bytes));
            assert_eq!((response.error, response.body.size), (ErrorCode::None, 100));
            let read = response.body.bytes.expect("has a chunk");
            assert_eq!((read.position, response.body.position), (position, position));
            assert!(read.length > 0 && read.length <= usize::try_from(max_bytes).expect("a size"));
            position += i64::try_from(read.length).expect("a size");
        }
        assert_eq!(position, 100);
    }
}

/// testCreateSnapshotAsLeaderWithInvalidSnapshotId,
/// testCreateSnapshotAsFollowerWithInvalidSnapshotId.
#[test]
fn a_snapshot_id_must_be_a_committed_offset_with_its_epoch() {
    let check = |mut host: Host, allowed: &[(i64, i32)], rejected: &[(i64, i32)]| {
        for (offset, epoch) in rejected {
            let snapshot = OffsetAndEpoch::new(*offset, *epoch);
            assert!(!host.replica.snapshot_made(snapshot), "{snapshot}");
        }
        for (offset, epoch) in allowed {
            let snapshot = OffsetAndEpoch::new(*offset, *epoch);
            assert!(host.replica.snapshot_made(snapshot), "{snapshot}");
            assert!(!host.replica.snapshot_made(snapshot), "{snapshot} already exists");
        }
    };
    // Nothing is known to be committed.
    check(Host::leader(), &[], &[(1, 4), (10, 4), (13, 6), (14, 6), (0, 0)]);
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    check(host, &[(4, 4), (10, 4), (13, 6)], &[(14, 6), (13, 7), (13, 4), (12, 4), (9, 3)]);
    let mut host = Host::follower();
    host.fetch(2, empty_fetch_response(Some(8)));
    check(host, &[(5, 4), (8, 4)], &[(9, 4), (8, 5), (8, 3)]);
    // No snapshot can be created of deleted records.
    let (mut host, snapshot) = leader();
    assert!(host.replica.delete_before(snapshot));
    check(host, &[], &[(10, 4), (12, 6), (13, 6)]);
}

/// testFetchResponseWithSnapshotId, testFetchSnapshotResponsePartialData: each chunk resets the
/// fetch timeout.
#[test]
fn a_snapshot_response_resets_the_fetch_timeout() {
    let (mut host, correlation) = follower_fetching_snapshot();
    assert_eq!(remaining_fetch_ms(&host), 2_000);
    host.now = host.now.saturating_add(1_500);
    host.respond(correlation, chunk_response(ErrorCode::None, Some(2), 5, SNAPSHOT));
    assert_eq!(remaining_fetch_ms(&host), 2_000);
    let (_, to, request) = next_request(&mut host);
    assert_eq!(to, 2);
    let Request::FetchSnapshot(fetch) = request else { panic!("{request:?}") };
    assert_eq!((fetch.position, fetch.snapshot, fetch.max_bytes), (60, SNAPSHOT, 1 << 20));
    assert_eq!(fetch.replica, key(1));
}

/// testFetchSnapshotResponseMissingSnapshot, testFetchSnapshotResponseWithInvalidId.
#[test]
fn a_snapshot_that_is_not_found_is_dropped_and_the_leader_is_kept() {
    for (error, snapshot) in [
        (ErrorCode::SnapshotNotFound, SNAPSHOT),
        (ErrorCode::None, OffsetAndEpoch::new(-1, 5)),
        (ErrorCode::None, OffsetAndEpoch::new(50, -1)),
    ] {
        let (mut host, correlation) = follower_fetching_snapshot();
        host.now = host.now.saturating_add(1_500);
        host.respond(correlation, chunk_response(error, Some(2), 5, snapshot));
        assert!(host.effects.contains(&ReplicaEffect::DropSnapshot));
        assert_eq!(remaining_fetch_ms(&host), 2_000);
        let (_, to, request) = next_request(&mut host);
        assert!(matches!(request, Request::Fetch(_)) && to == 2, "{request:?}");
    }
}

/// testFetchSnapshotResponseFromNewerEpochNotLeader, testFetchSnapshotResponseFromNewerEpochLeader.
#[test]
fn a_snapshot_of_a_former_leader_is_dropped() {
    for error in [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch] {
        for (leader_id, role) in [(None, Unattached), (Some(3), Follower)] {
            let (mut host, correlation) = follower_fetching_snapshot();
            host.respond(correlation, chunk_response(error, leader_id, 6, SNAPSHOT));
            assert_eq!((host.role_and_epoch(), host.leader_id()), ((role, 6), leader_id));
            assert!(host.effects.contains(&ReplicaEffect::DropSnapshot));
            let (_, _, request) = next_request(&mut host);
            assert!(matches!(request, Request::Fetch(_)), "{request:?}");
        }
    }
}

/// testFetchSnapshotResponseFromOlderEpoch; Kafka retries without a backoff.
#[test]
fn a_chunk_is_requested_again_if_the_leader_does_not_know_the_epoch_yet() {
    for error in [ErrorCode::UnknownLeaderEpoch, ErrorCode::PositionOutOfRange] {
        let epoch = if error == ErrorCode::UnknownLeaderEpoch { 4 } else { 5 };
        let (mut host, correlation) = follower_fetching_snapshot();
        host.now = host.now.saturating_add(500);
        host.respond(correlation, chunk_response(error, Some(2), epoch, SNAPSHOT));
        assert_eq!(remaining_fetch_ms(&host), 1_500);
        host.now = host.now.saturating_add(20);
        let (_, to, request) = next_request(&mut host);
        assert!(matches!(request, Request::FetchSnapshot(_)) && to == 2, "{request:?}");
    }
}

/// testFetchSnapshotResponseToNotFollower.
#[test]
fn a_chunk_that_arrives_after_the_fetch_timeout_is_ignored() {
    let (mut host, correlation) = follower_fetching_snapshot();
    host.advance(2_000);
    assert_eq!(host.role_and_epoch(), (Prospective, 5));
    host.effects.clear();
    host.respond(correlation, chunk_response(ErrorCode::None, Some(2), 5, SNAPSHOT));
    assert_eq!(
        (host.effects.len(), host.replica.log().latest_snapshot()),
        (0, Some(OffsetAndEpoch::BOOTSTRAP))
    );
}

/// testFollowerDoesNotRequestLeaderBootstrapSnapshot. Kafka asks the leader again without a backoff.
#[test]
fn an_existing_snapshot_is_not_fetched() {
    let mut host = Host::follower();
    let bootstrap = Some(OffsetAndEpoch::BOOTSTRAP);
    host.fetch(2, FetchedRecords { snapshot: bootstrap, ..empty_fetch_response(None) });
    let (_, to, request) = next_request(&mut host);
    assert!(matches!(request, Request::Fetch(_)) && to < 0, "{request:?} to {to}");
}

/// The snapshot at the log start offset already covers the committed records before it.
#[test]
fn a_snapshot_below_the_log_start_offset_is_not_fetched() {
    for older in
        [OffsetAndEpoch::new(50, 3), OffsetAndEpoch::new(50, 4), OffsetAndEpoch::new(50, 5)]
    {
        let mut disk = storage(&[1, 2, 3], &[], led_by(2));
        disk.log = LogIndex::after_snapshot(OffsetAndEpoch::new(60, 4));
        disk.control.on_data(0, 59).expect("contiguous");
        let mut host = Host::start(config(), disk);
        host.fetch(2, FetchedRecords { snapshot: Some(older), ..empty_fetch_response(None) });
        assert!(!host.effects.contains(&ReplicaEffect::OpenSnapshot(older)), "{older}");
    }
}

#[test]
fn fetch_snapshot_uses_the_configured_max_bytes() {
    let mut config = config();
    config.fetch_snapshot_max_bytes = 777;
    let election = ElectionState::with_elected_leader(5, 2, None, []).expect("valid id");
    let mut host = Host::start(config, storage(&[1, 2, 3], &[(9, 4)], election));
    host.fetch(2, FetchedRecords { snapshot: Some(SNAPSHOT), ..empty_fetch_response(None) });
    host.effects.clear();
    host.tick();
    let (_, to, request) = host.take_only_request();
    assert_eq!(to, node(2));
    assert!(matches!(request, Request::FetchSnapshot(fetch) if fetch.max_bytes == 777));
}

#[test]
fn a_snapshot_replaces_the_log() {
    let (mut host, correlation) = follower_fetching_snapshot();
    host.respond(correlation, chunk_at(0, 60, 100));
    host.effects.clear();
    host.tick();
    let (correlation, _, request) = host.take_only_request();
    assert!(matches!(request, Request::FetchSnapshot(fetch) if fetch.position == 60));
    host.respond(correlation, chunk_at(60, 40, 100));
    assert!(host.effects.contains(&ReplicaEffect::InstallSnapshot(SNAPSHOT)), "{:?}", host.effects);
    host.effects.clear();
    host.tick();
    assert_eq!(host.take_requests(), [], "nothing is fetched before the snapshot is installed");

    let four_voters = VoterSet::new([1, 2, 3, 4].map(voter));
    let records =
        vec![ControlRecord::KRaftVersion(KRaftVersion::V1), ControlRecord::Voters(four_voters)];
    host.replica.snapshot_installed(SNAPSHOT, records, &mut ZeroRandom, host.now);
    host.execute_effects();
    assert!(host.effects.contains(&ReplicaEffect::LoadSnapshot(SNAPSHOT)), "{:?}", host.effects);
    assert_eq!(host.replica.control_log().voters().len(), 4);
    assert_eq!((host.replica.log().start_offset(), host.replica.log().high_watermark()), (50, 50));
    host.effects.clear();
    host.tick();
    let (_, _, request) = host.take_only_request();
    assert!(matches!(request, Request::Fetch(fetch) if fetch.log_end == SNAPSHOT));
}

/// Kafka terminates on each of these responses.
#[test]
fn chunks_that_were_not_requested_are_ignored() {
    let other = |error, offset, epoch| {
        chunk_response(error, Some(2), 5, OffsetAndEpoch::new(offset, epoch))
    };
    let unrequested = [
        chunk_at(10, 10, 100),
        chunk_at(0, 101, 100),
        chunk_at(0, 0, 100),
        chunk_at(-1, 10, 100),
        other(ErrorCode::None, 51, 5),
        other(ErrorCode::None, 0, 0),
        // The error counts, and not the invalid id, which would end the download.
        other(ErrorCode::InvalidRequest, -1, -1),
    ];
    for response in unrequested {
        let (mut host, correlation) = follower_fetching_snapshot();
        host.respond(correlation, response);
        assert_eq!(host.effects, []);
        assert_eq!(host.replica.fatal(), None);
        // The chunk is requested again after the backoff.
        host.advance(20);
        let (_, to, request) = host.take_only_request();
        assert_eq!(to, node(2));
        let Request::FetchSnapshot(fetch) = request else { panic!("{request:?}") };
        assert_eq!((fetch.snapshot, fetch.position), (SNAPSHOT, 0));
    }
}

/// Kafka loads such a snapshot, and terminates because the snapshot cannot replace the log.
#[test]
fn a_snapshot_that_is_not_ahead_of_the_log_is_not_loaded() {
    for snapshot in
        [OffsetAndEpoch::new(8, 4), OffsetAndEpoch::new(10, 4), OffsetAndEpoch::new(9, 3)]
    {
        let mut host = Host::follower();
        host.effects.clear();
        host.tick();
        let (correlation, ..) = host.take_only_request();
        let body = FetchedRecords {
            high_watermark: Some(10),
            log_start_offset: 8,
            diverging: None,
            snapshot: Some(snapshot),
            records: Vec::new(),
        };
        host.respond(correlation, fetch_response(2, 5, body));
        assert_eq!(host.effects, []);
        host.advance(20);
        let (_, _, request) = host.take_only_request();
        assert!(matches!(request, Request::Fetch(_)), "{request:?}");
    }
}

/// The follower was the leader of epoch 4, in which nothing was committed. The earlier leader is
/// re-elected, and has the committed records only in a snapshot. Kafka terminates on this.
#[test]
fn a_longer_snapshot_of_an_earlier_epoch_replaces_uncommitted_records() {
    let mut host = Host::follower();
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_only_request();
    let snapshot = OffsetAndEpoch::new(90, 3);
    let body = FetchedRecords { snapshot: Some(snapshot), ..empty_fetch_response(Some(95)) };
    host.respond(correlation, fetch_response(2, 5, body));
    host.tick();
    let (correlation, ..) = host.take_only_request();
    let bytes = Bytes::from_static(b"all");
    host.respond(
        correlation,
        response_from_leader(FetchedSnapshot { snapshot, size: 3, position: 0, bytes }),
    );
    assert!(host.effects.contains(&ReplicaEffect::InstallSnapshot(snapshot)), "{:?}", host.effects);
    host.replica.snapshot_installed(snapshot, Vec::new(), &mut ZeroRandom, host.now);
    host.execute_effects();
    assert_eq!(host.replica.log(), &LogIndex::after_snapshot(snapshot));
}

/// While the leader does not respond, the follower fetches records beyond the snapshot from a
/// bootstrap server. It may have acknowledged these records, so it keeps them.
#[test]
fn a_snapshot_download_is_dropped_once_the_log_passes_its_end_offset() {
    let (mut host, correlation) = follower_fetching_snapshot();
    host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
    host.tick();
    let (correlation, to, _) = host.take_only_request();
    assert!(to.id < 0, "{to:?}");
    let content = BatchContent::Encoded { bytes: Bytes::new(), control: None };
    let batch = LogBatch { base_offset: 10, last_offset: 50, epoch: 5, content };
    let body = FetchedRecords { records: vec![batch], ..empty_fetch_response(Some(40)) };
    host.respond(correlation, fetch_response(2, 5, body));
    assert!(host.effects.contains(&ReplicaEffect::DropSnapshot), "{:?}", host.effects);
    host.effects.clear();
    host.advance(20);
    let (_, _, request) = host.take_only_request();
    assert!(matches!(request, Request::Fetch(fetch) if fetch.log_end.offset == 51));
}

#[test]
fn a_snapshot_installation_completes_after_an_epoch_change() {
    let mut host = Host::follower();
    host.fetch(2, empty_fetch_response(Some(5)));
    host.fetch(2, FetchedRecords { snapshot: Some(SNAPSHOT), ..empty_fetch_response(Some(5)) });
    host.effects.clear();
    host.tick();
    let (correlation, ..) = host.take_only_request();
    let bytes = Bytes::from_static(b"snapshot");
    let body = FetchedSnapshot { snapshot: SNAPSHOT, size: 8, position: 0, bytes };
    host.respond(
        correlation,
        Response::FetchSnapshot(peer_response(ErrorCode::None, Some(2), 5, body)),
    );
    assert!(host.effects.contains(&ReplicaEffect::InstallSnapshot(SNAPSHOT)), "{:?}", host.effects);

    let request = VoteRequest {
        voter: Some(key(1)),
        candidate: key(3),
        epoch: 6,
        log_end: SNAPSHOT,
        is_pre_vote: false,
    };
    host.handle_vote_request(&request);
    assert_eq!(host.replica.role(), Unattached);
    host.effects.clear();
    host.replica.snapshot_installed(SNAPSHOT, Vec::new(), &mut ZeroRandom, host.now);
    host.tick();
    assert_eq!(host.replica.fatal(), None);
    assert!(host.effects.contains(&ReplicaEffect::LoadSnapshot(SNAPSHOT)), "{:?}", host.effects);
}

/// Only a faulty leader offers a snapshot whose epoch is below that of committed records.
#[test]
fn a_download_that_a_local_snapshot_has_superseded_is_not_installed() {
    for makes_snapshot in [false, true] {
        let (mut host, snapshot) = (Host::follower(), OffsetAndEpoch::new(50, 3));
        host.fetch(2, empty_fetch_response(Some(10)));
        host.fetch(2, FetchedRecords { snapshot: Some(snapshot), ..empty_fetch_response(None) });
        let (correlation, ..) = next_request(&mut host);
        if makes_snapshot {
            assert!(host.replica.snapshot_made(OffsetAndEpoch::new(10, 4)));
        }
        let body = FetchedSnapshot { snapshot, size: 3, position: 0, bytes: "all".into() };
        host.respond(correlation, response_from_leader(body));
        let ends = [ReplicaEffect::InstallSnapshot(snapshot), ReplicaEffect::DropSnapshot];
        assert_eq!(ends.map(|it| host.effects.contains(&it)), [!makes_snapshot, makes_snapshot]);
    }
}
