//! Version-specific behaviour that old clients depend on.

use super::{start, str_bytes};
use crate::self_test::client::{batch, encode, produce};
use crate::tests::error_codes::INVALID_REQUEST;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, CreateTopicsRequest, FindCoordinatorRequest,
};

fn api_versions_request(name: &str) -> ApiVersionsRequest {
    let request = ApiVersionsRequest::default().with_client_software_name(str_bytes(name));
    request.with_client_software_version(str_bytes(name))
}

#[tokio::test]
async fn features_with_level_0_are_omitted_before_version_4() {
    let mut client = start().await;
    for (version, supported) in [(3, &[][..]), (4, &[(0, 1), (0, 2), (0, 1), (0, 2)])] {
        let response = client.call(version, &api_versions_request("client")).await.unwrap();
        let ranges = response.supported_features.iter().map(|it| (it.min_version, it.max_version));
        assert_eq!(ranges.collect::<Vec<_>>(), supported);
        let min_levels = response.finalized_features.iter().map(|it| it.min_version_level);
        assert_eq!(min_levels.collect::<Vec<_>>(), [1, 2, 1, 2]);
    }
}

#[tokio::test]
async fn produce_is_advertised_from_version_0_and_served_from_3() {
    let mut client = start().await;
    let response = client.call(0, &ApiVersionsRequest::default()).await.unwrap();
    let range = response.api_keys.iter().find(|it| it.api_key == ApiKey::Produce as i16);
    assert_eq!(range.map(|it| (it.min_version, it.max_version)), Some((0, 13)));

    let topic = client.create("topic", 1).await.unwrap();
    let mut request = encode(3, 1, &produce(&topic, 0, batch(&[1], 1).unwrap())).unwrap();
    // Overwrite the API version in the header.
    request[3] = 2;
    client.send(&request).await.unwrap();
    assert!(client.receive().await.unwrap().is_none());
}

#[tokio::test]
async fn a_software_name_may_have_any_length() {
    let response = start().await.call(3, &api_versions_request(&"n".repeat(1_000))).await.unwrap();
    assert_eq!(response.error_code, 0);
}

#[tokio::test]
async fn create_topics_takes_defaults_in_every_version() {
    let mut client = start().await;
    for version in 2..=7 {
        let topics = [(-1, -1), (2, -1), (-1, 1)].map(|(partitions, replicas)| {
            CreatableTopic::default()
                .with_name(str_bytes(&format!("v{version}p{partitions}r{replicas}")).into())
                .with_num_partitions(partitions)
                .with_replication_factor(replicas)
        });
        let request = CreateTopicsRequest::default().with_topics(topics.into());
        let response = client.call(version, &request).await.unwrap();
        let errors: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(errors, [0; 3], "version {version}");
    }
}

#[tokio::test]
async fn find_coordinator_succeeds_with_the_error_message_none() {
    let mut client = start().await;
    let request = FindCoordinatorRequest::default().with_key(str_bytes("group"));
    for version in 1..=3 {
        let response = client.call(version, &request).await.unwrap();
        assert_eq!((response.error_code, response.error_message.as_deref()), (0, Some("NONE")));
    }
    assert_eq!(client.call(0, &request).await.unwrap().error_code, 0);
    assert_eq!(
        client.call(3, &request.with_key_type(2)).await.unwrap().error_code,
        INVALID_REQUEST
    );
}
