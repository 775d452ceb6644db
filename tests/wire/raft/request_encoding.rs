//! Encoding of requests at every version, compared with Kafka's bytes.

use super::kafka::{self, HexByVersion};
use super::{CORRELATION_ID, REPLICA_1, REPLICA_2, endpoints, from_hex, header_prefix};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    AddVoterRequest, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRecordsRequest,
    FetchSnapshotRequest, KnownHighWatermark, Request, UpdateVoterRequest, VoteRequest,
};
use kafka_coordination::kraft::voters::{ReplicaKey, SupportedVersions};
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{
    PeerVersions, RequestSender, api_versions_response, encode_request, served_versions,
};

const SENDER: RequestSender<'_> =
    RequestSender { cluster_id: "cluster", client_id: "raft-client-1" };

/// A peer that supports this API up to `version`, and all other APIs up to version 99.
fn peer(api_key: i16, version: i16) -> PeerVersions {
    let apis = served_versions().map(|(key, versions)| {
        (key, if key == api_key { 0..=version } else { *versions.start()..=99 })
    });
    PeerVersions::of(&api_versions_response(apis, SupportedVersions::ALL, 4))
}

fn assert_encodes(api_key: i16, expected: HexByVersion, request: impl Fn(i16) -> Request) {
    for (version, expected) in expected {
        let peer = peer(api_key, *version);
        let (request_prefix, encoded) =
            encode_request(&request(*version), &SENDER, &peer, CORRELATION_ID).unwrap();
        assert_eq!(encoded, from_hex(expected), "api {api_key}, version {version}");
        assert_eq!(request_prefix, header_prefix(api_key, *version));
    }
}

fn vote(is_pre_vote: bool) -> Request {
    let log_end = OffsetAndEpoch::new(10, 4);
    Request::Vote(VoteRequest {
        voter: Some(REPLICA_2),
        candidate: REPLICA_1,
        epoch: 5,
        log_end,
        is_pre_vote,
    })
}

#[test]
fn vote_requests_equal_kafkas() {
    assert_encodes(52, kafka::VOTE, |version| vote(version == 2));
}

#[test]
fn a_pre_vote_cannot_be_sent_to_a_peer_that_lacks_it() {
    for (version, common_version) in [(0, 0), (1, 1), (-1, -1)] {
        let rejected = encode_request(&vote(true), &SENDER, &peer(52, version), 1).unwrap_err();
        let expected = WireError::UnsupportedVersion {
            api_key: 52,
            version: common_version,
            first: 2,
            last: 2,
        };
        assert_eq!(rejected, expected);
        assert_eq!(rejected.code(), ErrorCode::UnsupportedVersion);
    }
}

#[test]
fn begin_and_end_quorum_epoch_requests_equal_kafkas() {
    assert_encodes(53, kafka::BEGIN_QUORUM_EPOCH, |_| {
        Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
            voter: Some(REPLICA_2),
            leader_id: 1,
            epoch: 5,
            leader_endpoints: endpoints(),
        })
    });
    assert_encodes(54, kafka::END_QUORUM_EPOCH, |_| {
        Request::EndQuorumEpoch(EndQuorumEpochRequest {
            leader_id: 1,
            epoch: 5,
            preferred_candidates: vec![REPLICA_2, ReplicaKey::without_directory(3)],
            leader_endpoints: endpoints(),
        })
    });
}

fn fetch(high_watermark: KnownHighWatermark) -> Request {
    Request::Fetch(FetchRecordsRequest {
        replica: REPLICA_1,
        leader_epoch: 5,
        log_end: OffsetAndEpoch::new(10, 4),
        max_wait_ms: 500,
        max_bytes: 1_048_576,
        high_watermark,
    })
}

#[test]
fn fetch_requests_equal_kafkas() {
    assert_encodes(1, kafka::FETCH, |_| fetch(KnownHighWatermark::At(9)));
    assert_encodes(1, kafka::FETCH_UNKNOWN_HIGH_WATERMARK, |_| fetch(KnownHighWatermark::Unknown));
    assert_encodes(1, kafka::FETCH_WITHOUT_HIGH_WATERMARK, |_| {
        fetch(KnownHighWatermark::Unsupported)
    });
    // No fetch is sent to a peer that lacks topic ids.
    let rejected = encode_request(&fetch(KnownHighWatermark::Unknown), &SENDER, &peer(1, 12), 1);
    assert_eq!(rejected.map_err(|error| error.code()), Err(ErrorCode::UnsupportedVersion));
}

#[test]
fn fetch_snapshot_requests_equal_kafkas() {
    assert_encodes(59, kafka::FETCH_SNAPSHOT, |_| {
        Request::FetchSnapshot(FetchSnapshotRequest {
            replica: REPLICA_1,
            leader_epoch: 5,
            snapshot: OffsetAndEpoch::new(100, 4),
            position: 77,
            max_bytes: 1_000,
        })
    });
}

#[test]
fn voter_change_requests_equal_kafkas() {
    let add = Request::AddVoter(AddVoterRequest {
        timeout_ms: 2_000,
        voter: REPLICA_1,
        endpoints: endpoints(),
    });
    assert_encodes(80, &kafka::ADD_VOTER[1..], |_| add.clone());
    // At version 0 the response waits until the new voter is committed, which would never happen.
    let rejected = encode_request(&add, &SENDER, &peer(80, 0), 1).map_err(|error| error.code());
    assert_eq!(rejected, Err(ErrorCode::UnsupportedVersion));

    assert_encodes(81, kafka::REMOVE_VOTER, |_| Request::RemoveVoter(REPLICA_2));
    assert_encodes(82, kafka::UPDATE_VOTER, |_| {
        Request::UpdateVoter(UpdateVoterRequest {
            leader_epoch: 5,
            voter: REPLICA_1,
            endpoints: endpoints(),
            supported_versions: SupportedVersions::ALL,
        })
    });
}

#[test]
fn only_api_versions_is_sent_on_a_new_connection() {
    for (version, recorded) in kafka::API_VERSIONS {
        // From version 3 on, the request ends with the crate's version, which was 0.1.0 when Kafka
        // encoded it.
        let mut expected = from_hex(recorded).to_vec();
        if let Some(start) = expected.strip_suffix(b"\x060.1.0\0") {
            let current = env!("CARGO_PKG_VERSION").as_bytes();
            expected = [start, &[u8::try_from(current.len() + 1).unwrap()], current, &[0]].concat();
        }
        let peer = peer(18, *version);
        let encoded = encode_request(&Request::ApiVersions, &SENDER, &peer, CORRELATION_ID);
        assert_eq!(encoded.unwrap(), (header_prefix(18, *version), expected.into()));
    }
    let new_peer = PeerVersions::default();
    let (request_prefix, _) = encode_request(&Request::ApiVersions, &SENDER, &new_peer, 1).unwrap();
    assert_eq!(request_prefix.api_version, 4);
    let rejected =
        encode_request(&vote(false), &SENDER, &new_peer, 1).map_err(|error| error.code());
    assert_eq!(rejected, Err(ErrorCode::UnsupportedVersion));
}

#[test]
fn a_string_too_long_for_its_version_is_rejected() {
    let end = Request::EndQuorumEpoch(EndQuorumEpochRequest {
        leader_id: 1,
        epoch: 5,
        preferred_candidates: Vec::new(),
        leader_endpoints: endpoints(),
    });
    let cluster_id = &"c".repeat(40_000);
    let rejected = encode_request(&end, &RequestSender { cluster_id, ..SENDER }, &peer(54, 0), 1);
    assert!(matches!(rejected, Err(WireError::Malformed { api_key: 54, .. })), "{rejected:?}");
}
