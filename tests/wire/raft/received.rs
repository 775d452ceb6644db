//! Decoding of Kafka's requests at every version.

use super::kafka::{self, Versions};
use super::{A, B, bytes, endpoints, listener};
use crate::{filled, quorum};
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
    ApiKey, BeginQuorumEpochRequest as Message, RequestHeader as Header,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

fn for_each_version(requests: Versions, then: impl Fn(i16, Asked<'_>)) {
    for (version, hex) in requests {
        let received = Received::decode(bytes(hex)).unwrap();
        assert_eq!(received.reply_to().version(), *version);
        then(*version, received.asked(&listener()).unwrap());
    }
}

fn header(version: i16) -> RequestHeader<'static> {
    let (cluster_id, listener) = (Some("cluster"), listener());
    RequestHeader { cluster_id, is_metadata_partition: true, version, listener }
}

#[test]
fn vote_requests_have_directory_ids_from_version_1_and_pre_vote_from_version_2() {
    for_each_version(kafka::VOTE, |version, requested| {
        let is_keyed = version >= 1;
        let request = VoteRequest {
            voter: is_keyed.then_some(B),
            candidate: if is_keyed { A } else { ReplicaKey::without_directory(1) },
            epoch: 5,
            log_end: OffsetAndEpoch::new(10, 4),
            is_pre_vote: version == 2,
        };
        assert_eq!(requested, Asked::Vote(header(version), request));
    });
}

#[test]
fn begin_quorum_epoch_has_leader_endpoints_from_version_1() {
    for_each_version(kafka::BEGIN, |version, requested| {
        let request = BeginQuorumEpochRequest {
            voter: (version == 1).then_some(B),
            leader_id: 1,
            epoch: 5,
            leader_endpoints: if version == 1 { endpoints() } else { Endpoints::empty() },
        };
        assert_eq!(requested, Asked::BeginQuorumEpoch(header(version), request));
    });
}

#[test]
fn preferred_candidates_have_directories_from_version_1() {
    for_each_version(kafka::END, |version, requested| {
        let second = if version == 1 { B } else { ReplicaKey::without_directory(2) };
        let request = EndQuorumEpochRequest {
            leader_id: 1,
            epoch: 5,
            preferred_candidates: vec![second, ReplicaKey::without_directory(3)],
            leader_endpoints: if version == 1 { endpoints() } else { Endpoints::empty() },
        };
        assert_eq!(requested, Asked::EndQuorumEpoch(header(version), request));
    });
}

fn fetch(version: i16, high_watermark: KnownHighWatermark) -> Asked<'static> {
    let request = FetchRecordsRequest {
        replica: if version >= 17 { A } else { ReplicaKey::without_directory(1) },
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
    for_each_version(kafka::FETCH, |version, requested| {
        let known =
            if version == 18 { KnownHighWatermark::At(9) } else { KnownHighWatermark::Unsupported };
        assert_eq!(requested, fetch(version, known), "version {version}");
    });
    for_each_version(kafka::FETCH_UNKNOWN_HIGH_WATERMARK, |version, requested| {
        assert_eq!(requested, fetch(version, KnownHighWatermark::Unknown));
    });
    for_each_version(kafka::FETCH_WITHOUT_HIGH_WATERMARK, |version, requested| {
        assert_eq!(requested, fetch(version, KnownHighWatermark::Unsupported));
    });
}

#[test]
fn a_fetch_by_name_is_not_for_the_metadata_partition() {
    for_each_version(kafka::FETCH_BY_NAME, |version, requested| {
        let Asked::Fetch(header, _) = requested else { panic!("{requested:?}") };
        assert!(!header.is_metadata_partition, "version {version}");
        assert_eq!(header.cluster_id, (version >= 12).then_some("cluster"), "version {version}");
    });
}

#[test]
fn snapshot_fetches_have_a_directory_from_version_1() {
    for_each_version(kafka::SNAPSHOT, |version, requested| {
        let request = FetchSnapshotRequest {
            replica: if version == 1 { A } else { ReplicaKey::without_directory(1) },
            leader_epoch: 5,
            snapshot: OffsetAndEpoch::new(100, 4),
            position: 77,
            max_bytes: 1_000,
        };
        assert_eq!(requested, Asked::FetchSnapshot(header(version), request));
    });
    for_each_version(kafka::SNAPSHOT_OTHER_PARTITION, |_, requested| {
        let Asked::FetchSnapshot(header, _) = requested else { panic!("{requested:?}") };
        assert!(!header.is_metadata_partition);
    });
}

#[test]
fn voter_change_requests_decode_to_the_inputs_of_their_handlers() {
    let cluster_id = Some("cluster");
    for_each_version(kafka::ADD, |version, requested| {
        let acknowledge = if version == 1 { Acknowledge::Appended } else { Acknowledge::Committed };
        let add = AddVoter { cluster_id, voter: A, endpoints: endpoints(), acknowledge };
        assert_eq!(requested, Asked::AddVoter(add));
    });
    for_each_version(kafka::REMOVE, |_, requested| {
        assert_eq!(requested, Asked::RemoveVoter(RemoveVoter { cluster_id, voter: B }));
    });
    for_each_version(kafka::UPDATE, |_, requested| {
        let update = UpdateVoter {
            cluster_id,
            leader_epoch: 5,
            voter: A,
            endpoints: endpoints(),
            min_version: 0,
            max_version: 1,
            listener: listener(),
        };
        assert_eq!(requested, Asked::UpdateVoter(update));
    });
}

#[test]
fn describe_quorum_is_decoded() {
    for version in 0..=2 {
        let (header, body) = filled::request(ApiKey::DescribeQuorum, version);
        let received = Received::decode(filled::encode(&header, &body)).unwrap();
        let requested = received.asked(&listener());
        assert_eq!(requested, Ok(Asked::DescribeQuorum(&quorum::describe())), "version {version}");
    }
}

#[test]
fn the_body_of_api_versions_is_ignored() {
    for_each_version(kafka::API_VERSIONS, |_, requested| assert_eq!(requested, Asked::ApiVersions));
}

/// A `BeginQuorumEpoch` request with these fields.
fn begin(message: &Message) -> Received {
    let mut out = Vec::new();
    let header = Header::default().with_request_api_key(53).with_request_api_version(1);
    header.encode(&mut out, 2).unwrap();
    message.encode(&mut out, 1).unwrap();
    Received::decode(out.into()).unwrap()
}

#[test]
fn a_request_without_its_one_partition_is_not_for_the_metadata_partition() {
    let received = begin(&Message::default());
    let Ok(Asked::BeginQuorumEpoch(header, request)) = received.asked(&listener()) else {
        panic!("{received:?}")
    };
    assert!(!header.is_metadata_partition);
    assert_eq!((header.cluster_id, request.voter), (None, None));
}

#[test]
fn listener_names_are_upper_cased_and_a_blank_one_is_an_invalid_request() {
    let named = |name| {
        let endpoint = LeaderEndpoint::default().with_name(StrBytes::from_static_str(name));
        begin(&Message::default().with_leader_endpoints(vec![endpoint]))
    };
    let received = named("controller");
    let Ok(Asked::BeginQuorumEpoch(_, request)) = received.asked(&listener()) else {
        panic!("{received:?}")
    };
    assert!(request.leader_endpoints.get(&listener()).is_some());

    let received = named(" ");
    assert_eq!(received.asked(&listener()), Err(BlankListenerName));
    let refusal = received.reply_to().encode_error(ErrorCode::InvalidRequest).unwrap();
    assert_eq!(refusal[..], [0, 0, 0, 0, 0, 0, 42, 1, 0]);
}

#[test]
fn non_quorum_apis_are_rejected_before_decoding() {
    let metadata = bytes("0003000c0000000700");
    assert_eq!(Received::decode(metadata), Err(WireError::UnsupportedApi { api_key: 3 }));
}
