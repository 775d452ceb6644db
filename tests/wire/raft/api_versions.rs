//! `ApiVersions` negotiation between two nodes.

use super::{from_hex, header_prefix, kafka, listener};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::Response;
use kafka_coordination::kraft::voters::SupportedVersions;
use kafka_coordination::wire::kraft::{
    PeerVersions, ReplyTo, api_versions_response, decode_answer, served_versions,
    unsupported_api_versions,
};
use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::protocol::Decodable;

#[test]
fn apis_and_kraft_versions_are_advertised_as_kafka_does() {
    for (version, expected) in kafka::API_VERSIONS_RESPONSE {
        let apis = [(1, 4..=17), (18, 0..=5), (52, 0..=1)];
        let response = api_versions_response(apis, SupportedVersions::ALL, *version);
        let encoded = ReplyTo::new(header_prefix(18, *version)).encode(&response).unwrap();
        assert_eq!(encoded, from_hex(expected), "version {version}");
    }
}

#[test]
fn a_minimum_kraft_version_of_1_is_advertised_from_version_3() {
    let levels = SupportedVersions::new(1, 1).unwrap();
    for version in 0..=4 {
        let response = api_versions_response([], levels, version);
        assert_eq!(response.supported_features.len(), usize::from(version >= 3));
    }
}

#[test]
fn requests_use_the_highest_common_version() {
    for (version, response) in kafka::API_VERSIONS_RESPONSE {
        let (error, peer) =
            PeerVersions::decode(header_prefix(18, *version), from_hex(response)).unwrap();
        assert_eq!(error, ErrorCode::None);
        // Kafka 4.4 has a later version of `ApiVersions` than this crate sends.
        let versions = [1, 18, 52, 53, 55].map(|api_key| peer.version(api_key));
        assert_eq!(versions, [Some(17), Some(4), Some(1), None, None], "version {version}");
    }
    let too_new = api_versions_response([(1, 19..=20)], SupportedVersions::ALL, 4);
    assert_eq!(PeerVersions::of(&too_new).version(1), None);
    let too_old = api_versions_response([(1, 4..=12)], SupportedVersions::ALL, 4);
    assert_eq!(PeerVersions::of(&too_old).version(1), None);
}

#[test]
fn a_voter_advertises_its_supported_kraft_versions() {
    for (version, response) in kafka::API_VERSIONS_RESPONSE {
        let decoded = decode_answer(header_prefix(18, *version), from_hex(response), &listener());
        let supported_versions = (*version == 4).then_some(SupportedVersions::ALL);
        let expected = Response::ApiVersions { error: ErrorCode::None, supported_versions };
        assert_eq!(decoded, Ok(expected), "version {version}");
    }
}

#[test]
fn a_broker_is_distinguished_from_a_controller_by_its_apis() {
    let request_prefix = header_prefix(18, 4);
    let decode_with_apis = |apis: &[i16]| {
        let apis = apis.iter().map(|api_key| (*api_key, 0..=0));
        let response = api_versions_response(apis, SupportedVersions::ALL, 4);
        decode_answer(
            request_prefix,
            ReplyTo::new(request_prefix).encode(&response).unwrap(),
            &listener(),
        )
        .unwrap()
    };
    // `Produce`, `Fetch`, `Metadata`, `ApiVersions`, `DescribeQuorum`, `AddRaftVoter`.
    assert_eq!(decode_with_apis(&[0, 1, 3, 18, 55, 80]), Response::Broker);
    let supported_versions = Some(SupportedVersions::ALL);
    let controller = Response::ApiVersions { error: ErrorCode::None, supported_versions };
    assert_eq!(decode_with_apis(&[1, 18, 52, 53, 54, 55, 59, 80]), controller);
}

/// KIP-511 specifies this fallback.
#[test]
fn an_unknown_version_gets_a_response_of_version_0() {
    let (_, expected) = kafka::API_VERSIONS_UNSUPPORTED[0];
    let request_prefix = header_prefix(18, 5);
    assert_eq!(unsupported_api_versions(request_prefix).unwrap(), from_hex(expected));

    // The client decodes it as version 0, and retries.
    let (error, peer) = PeerVersions::decode(header_prefix(18, 4), from_hex(expected)).unwrap();
    assert_eq!(error, ErrorCode::UnsupportedVersion);
    assert_eq!((peer.version(18), peer.version(1)), (Some(4), None));
    let failed = decode_answer(header_prefix(18, 4), from_hex(expected), &listener());
    let error = ErrorCode::UnsupportedVersion;
    assert_eq!(failed, Ok(Response::ApiVersions { error, supported_versions: None }));
}

#[test]
fn all_served_apis_are_advertised_in_order() {
    let keys: Vec<_> = served_versions().map(|(api_key, _)| api_key).collect();
    assert_eq!(keys, [1, 18, 52, 53, 54, 55, 59, 80, 81, 82]);
    let response = api_versions_response(served_versions(), SupportedVersions::ALL, 4);
    let encoded = ReplyTo::new(header_prefix(18, 4)).encode(&response).unwrap();
    // No tagged fields in the header, at any version.
    let decoded = ApiVersionsResponse::decode(&mut encoded.slice(4..), 4).unwrap();
    assert_eq!(decoded, response);
    let peer = PeerVersions::of(&response);
    let request_versions =
        [1, 18, 52, 53, 54, 59, 80, 81, 82].map(|api_key| peer.version(api_key).unwrap());
    assert_eq!(request_versions, [18, 4, 2, 1, 1, 1, 1, 0, 0]);
    assert_eq!(
        PeerVersions::decode(header_prefix(18, 4), Bytes::new()).map_err(|error| error.code()),
        Err(ErrorCode::InvalidRequest)
    );
}
