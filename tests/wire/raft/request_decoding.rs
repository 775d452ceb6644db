//! Decoding of Kafka's requests at every version.

use super::kafka::{self, HexByVersion};
use super::{REPLICA_1, REPLICA_2, endpoints, from_hex, listener};
use crate::{quorum, sample_requests};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRecordsRequest,
    FetchSnapshotRequest, KnownHighWatermark, RemoveVoter, RequestHeader, UpdateVoter, VoteRequest,
};
use kafka_coordination::kraft::voters::{BlankListenerName, Endpoints, ReplicaKey};
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{Asked, Received};
use kafka_protocol::messages::begin_quorum_epoch_request::LeaderEndpoint;
use kafka_protocol::messages::{
    ApiKey, BeginQuorumEpochRequest as WireBeginEpoch, RequestHeader as WireHeader,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

fn for_each_version(requests: HexByVersion, check: impl Fn(i16, Asked<'_>)) {
    for (version, hex) in requests {
        let received = Received::decode(from_hex(hex)).unwrap();
        assert_eq!(received.reply_to().version(), *version);
        check(*version, received.asked(&listener()).unwrap());
    }
}

fn header(version: i16) -> RequestHeader<'static> {
    let (cluster_id, listener) = (Some("cluster"), listener());
    RequestHeader { cluster_id, is_metadata_partition: true, version, listener }
}

#[test]
fn vote_requests_have_directory_ids_from_version_1_and_pre_vote_from_version_2() {
    for_each_version(kafka::VOTE, |version, decoded| {
        let has_directory_ids = version >= 1;
        let request = VoteRequest {
            voter: has_directory_ids.then_some(REPLICA_2),
            candidate: if has_directory_ids { REPLICA_1 } else { ReplicaKey::without_directory(1) },
            epoch: 5,
            log_end: OffsetAndEpoch::new(10, 4),
            is_pre_vote: version == 2,
        };
        assert_eq!(decoded, Asked::Vote(header(version), request));
    });
}

#[test]
fn begin_quorum_epoch_has_leader_endpoints_from_version_1() {
    for_each_version(kafka::BEGIN_QUORUM_EPOCH, |version, decoded| {
        let request = BeginQuorumEpochRequest {
            voter: (version == 1).then_some(REPLICA_2),
            leader_id: 1,
            epoch: 5,
            leader_endpoints: if version == 1 { endpoints() } else { Endpoints::empty() },
        };
        assert_eq!(decoded, Asked::BeginQuorumEpoch(header(version), request));
    });
}

#[test]
fn preferred_candidates_have_directory_ids_from_version_1() {
    for_each_version(kafka::END_QUORUM_EPOCH, |version, decoded| {
        let second = if version == 1 { REPLICA_2 } else { ReplicaKey::without_directory(2) };
        let request = EndQuorumEpochRequest {
            leader_id: 1,
            epoch: 5,
            preferred_candidates: vec![second, ReplicaKey::without_directory(3)],
            leader_endpoints: if version == 1 { endpoints() } else { Endpoints::empty() },
        };
        assert_eq!(decoded, Asked::EndQuorumEpoch(header(version), request));
    });
}

fn fetch(version: i16, high_watermark: KnownHighWatermark) -> Asked<'static> {
    let request = FetchRecordsRequest {
        replica: if version >= 17 { REPLICA_1 } else { ReplicaKey::without_directory(1) },
        leader_epoch: 5,
        log_end: OffsetAndEpoch::new(10, 4),
        max_wait_ms: 500,
        max_bytes: 1_048_576,
        high_watermark,
    };
    Asked::Fetch(header(version), request)
}

#[test]
fn fetch_has_a_directory_id_from_version_17_and_a_high_watermark_from_version_18() {
    for_each_version(kafka::FETCH, |version, decoded| {
        let high_watermark =
            if version == 18 { KnownHighWatermark::At(9) } else { KnownHighWatermark::Unsupported };
        assert_eq!(decoded, fetch(version, high_watermark), "version {version}");
    });
    for_each_version(kafka::FETCH_UNKNOWN_HIGH_WATERMARK, |version, decoded| {
        assert_eq!(decoded, fetch(version, KnownHighWatermark::Unknown));
    });
    for_each_version(kafka::FETCH_WITHOUT_HIGH_WATERMARK, |version, decoded| {
        assert_eq!(decoded, fetch(version, KnownHighWatermark::Unsupported));
    });
}

#[test]
fn a_fetch_by_name_is_not_for_the_metadata_partition() {
    for_each_version(kafka::FETCH_BY_NAME, |version, decoded| {
        let Asked::Fetch(header, _) = decoded else { panic!("{decoded:?}") };
        assert!(!header.is_metadata_partition, "version {version}");
        assert_eq!(header.cluster_id, (version >= 12).then_some("cluster"), "version {version}");
    });
}

#[test]
fn fetch_snapshot_has_a_directory_id_from_version_1() {
    for_each_version(kafka::FETCH_SNAPSHOT, |version, decoded| {
        let request = FetchSnapshotRequest {
            replica: if version == 1 { REPLICA_1 } else { ReplicaKey::without_directory(1) },
            leader_epoch: 5,
            snapshot: OffsetAndEpoch::new(100, 4),
            position: 77,
            max_bytes: 1_000,
        };
        assert_eq!(decoded, Asked::FetchSnapshot(header(version), request));
    });
    for_each_version(kafka::SNAPSHOT_OTHER_PARTITION, |_, decoded| {
        let Asked::FetchSnapshot(header, _) = decoded else { panic!("{decoded:?}") };
        assert!(!header.is_metadata_partition);
    });
}

#[test]
fn voter_change_requests_decode_to_the_inputs_of_their_handlers() {
    let cluster_id = Some("cluster");
    for_each_version(kafka::ADD_VOTER, |version, decoded| {
        let acknowledge = if version == 1 { Acknowledge::Appended } else { Acknowledge::Committed };
        let add = AddVoter { cluster_id, voter: REPLICA_1, endpoints: endpoints(), acknowledge };
        assert_eq!(decoded, Asked::AddVoter(add));
    });
    for_each_version(kafka::REMOVE_VOTER, |_, decoded| {
        assert_eq!(decoded, Asked::RemoveVoter(RemoveVoter { cluster_id, voter: REPLICA_2 }));
    });
    for_each_version(kafka::UPDATE_VOTER, |_, decoded| {
        let update = UpdateVoter {
            cluster_id,
            leader_epoch: 5,
            voter: REPLICA_1,
            endpoints: endpoints(),
            min_version: 0,
            max_version: 1,
            listener: listener(),
        };
        assert_eq!(decoded, Asked::UpdateVoter(update));
    });
}

#[test]
fn describe_quorum_is_decoded() {
    for version in 0..=2 {
        let (header, body) = sample_requests::request(ApiKey::DescribeQuorum, version);
        let received = Received::decode(sample_requests::encode(&header, &body)).unwrap();
        let decoded = received.asked(&listener());
        assert_eq!(
            decoded,
            Ok(Asked::DescribeQuorum(&quorum::describe_request())),
            "version {version}"
        );
    }
}

#[test]
fn the_body_of_api_versions_is_ignored() {
    for_each_version(kafka::API_VERSIONS, |_, decoded| assert_eq!(decoded, Asked::ApiVersions));
}

/// A `BeginQuorumEpoch` request with these fields.
fn begin_quorum_epoch(message: &WireBeginEpoch) -> Received {
    let mut out = Vec::new();
    let header = WireHeader::default().with_request_api_key(53).with_request_api_version(1);
    header.encode(&mut out, 2).unwrap();
    message.encode(&mut out, 1).unwrap();
    Received::decode(out.into()).unwrap()
}

#[test]
fn a_request_without_its_one_partition_is_not_for_the_metadata_partition() {
    let received = begin_quorum_epoch(&WireBeginEpoch::default());
    let Ok(Asked::BeginQuorumEpoch(header, request)) = received.asked(&listener()) else {
        panic!("{received:?}")
    };
    assert!(!header.is_metadata_partition);
    assert_eq!((header.cluster_id, request.voter), (None, None));
}

#[test]
fn listener_names_are_upper_cased_and_a_blank_one_is_an_invalid_request() {
    let with_listener_name = |name| {
        let endpoint = LeaderEndpoint::default().with_name(StrBytes::from_static_str(name));
        begin_quorum_epoch(&WireBeginEpoch::default().with_leader_endpoints(vec![endpoint]))
    };
    let received = with_listener_name("controller");
    let Ok(Asked::BeginQuorumEpoch(_, request)) = received.asked(&listener()) else {
        panic!("{received:?}")
    };
    assert!(request.leader_endpoints.get(&listener()).is_some());

    let received = with_listener_name(" ");
    assert_eq!(received.asked(&listener()), Err(BlankListenerName));
    let error_response = received.reply_to().encode_error(ErrorCode::InvalidRequest).unwrap();
    assert_eq!(error_response[..], [0, 0, 0, 0, 0, 0, 42, 1, 0]);
}

#[test]
fn non_quorum_apis_are_rejected_before_decoding() {
    let metadata = from_hex("0003000c0000000700");
    assert_eq!(Received::decode(metadata), Err(WireError::UnsupportedApi { api_key: 3 }));
}
