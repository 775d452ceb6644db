//! API version negotiation.

use super::client::{Client, Failure, encode};
use super::error_codes::{INVALID_REQUEST, UNSUPPORTED_VERSION};
use super::{Checks, TestBroker};
use bytes::Buf;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, InitProducerIdRequest,
    MetadataRequest,
};
use kafka_protocol::protocol::{Decodable, StrBytes};

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let name = StrBytes::from_static_str("self-test");
    let request = ApiVersionsRequest::default()
        .with_client_software_name(name.clone())
        .with_client_software_version(name);
    for version in 0..=4 {
        let response = client.call(version, &request_for_version(version, &request)).await?;
        let ok = response.error_code == 0 && response.api_keys.len() == 60;
        checks.that(ok, format_args!("ApiVersions {version} lists the supported APIs"));
        let features = response.finalized_features.iter();
        let levels: Vec<_> = features.map(|it| (&*it.name, it.max_version_level)).collect();
        let expected = [
            ("group.version", 1),
            ("share.version", 2),
            ("streams.version", 1),
            ("transaction.version", 2),
        ];
        let expected = if version < 3 { &[][..] } else { &expected };
        checks.equal(&levels[..], expected, "the finalized features are listed from version 3 on");
    }
    let invalid_name = request.clone().with_client_software_name(StrBytes::from_static_str("-"));
    let response = client.call(3, &invalid_name).await?;
    checks.equal(
        response.error_code,
        INVALID_REQUEST,
        "a software name that KIP-511 forbids is rejected",
    );

    let mut unknown_version = encode(4, 7, &request)?;
    unknown_version.get_mut(2..4).ok_or("too short")?.copy_from_slice(&99_i16.to_be_bytes());
    client.send(&unknown_version).await?;
    let mut frame = client.receive().await?.ok_or("the broker has disconnected")?;
    let correlation_id = frame.try_get_i32()?;
    let response = ApiVersionsResponse::decode(&mut frame, 0)?;
    let ok = correlation_id == 7
        && response.error_code == UNSUPPORTED_VERSION
        && response.api_keys.len() == 1;
    checks.that(ok, "an unknown version of ApiVersions gets UNSUPPORTED_VERSION in version 0");

    for (what, key, version) in
        [("an API that is not served", 4_i16, 0_i16), ("a version that is not served", 1, 99)]
    {
        let mut client = Client::connect(test_broker.address).await?;
        let mut bytes = key.to_be_bytes().to_vec();
        bytes.extend(version.to_be_bytes());
        bytes.extend([0; 20]);
        client.send(&bytes).await?;
        checks
            .that(client.receive().await?.is_none(), format_args!("{what} closes the connection"));
    }
    other_apis(checks, &mut client).await
}

/// Returns `request`, or an empty request for versions 0 to 2, which have no fields.
fn request_for_version(version: i16, request: &ApiVersionsRequest) -> ApiVersionsRequest {
    if version < 3 { ApiVersionsRequest::default() } else { request.clone() }
}

/// Checks `Metadata`, `DescribeCluster` and `InitProducerId` in each version.
async fn other_apis(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    for version in 0..=13 {
        let empty_topic_list = MetadataRequest::default().with_topics(Some(Vec::new()));
        let response = client.call(version, &empty_topic_list).await?;
        checks.equal(
            response.brokers.len(),
            1,
            format_args!("Metadata {version} names the broker"),
        );
    }
    for version in 0..=2 {
        let request = DescribeClusterRequest::default();
        let response = client.call(version, &request).await?;
        checks.equal(
            response.brokers.len(),
            1,
            format_args!("DescribeCluster {version} names the broker"),
        );
    }
    let mut ids = Vec::new();
    for version in 0..=5 {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response = client.call(version, &request).await?;
        ids.push((response.error_code, *response.producer_id));
    }
    let expected: Vec<_> = (0_i16..6).map(|_| 0).zip(0_i64..).collect();
    checks.equal(ids, expected, "InitProducerId 0 to 5 gives each producer a distinct id");
    Ok(())
}
