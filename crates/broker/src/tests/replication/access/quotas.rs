//! Client quotas. Their limits are so low that a throttle time outlasts the test.

use super::{Secured, str_bytes};
use crate::metrics;
use crate::self_test::client::{Client, TestTopic, batch, encode, produce};
use crate::tests::fake_controller::FakeController;
use kafka_coordination::metadata::record::{ClientQuotaRecord, EntityEntry};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, DescribeClientQuotasRequest, FetchRequest,
    ListGroupsRequest, ShareFetchRequest, WriteTxnMarkersRequest,
};
use std::time::Duration;
use tokio::time::timeout;

const HOUR_MS: i32 = 3_600_000;

/// Sets a quota of the entity with this type and name.
pub(super) fn quota(
    secured: &mut Secured,
    (kind, name): (&str, Option<&str>),
    key: &str,
    value: f64,
) {
    let entity = [EntityEntry { entity_type: kind.into(), entity_name: name.map(Into::into) }];
    let (entity, key) = ((&entity).into(), key.into());
    secured.commit([ClientQuotaRecord { entity, key, value, remove: false }.into()]);
}

async fn start(name: &str) -> (Secured, TestTopic, Client) {
    let mut secured = Secured::start(name).await;
    secured.allow_everything();
    let (topic, client) = (secured.create("orders", 7), secured.client().await);
    (secured, topic, client)
}

/// Asserts that the broker reads no request of this connection, while it serves another.
async fn assert_muted(secured: &Secured, mut client: Client) {
    let request = ApiVersionsRequest::default();
    client.send(&encode(0, 1, &request).unwrap()).await.unwrap();
    secured.client().await.call(0, &request).await.unwrap();
    assert!(timeout(Duration::from_millis(200), client.receive()).await.is_err());
}

fn fetch(topic: &TestTopic, offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset);
    let partitions = vec![partition.with_partition_max_bytes(1 << 20)];
    let topic = FetchTopic::default().with_topic(topic.name.clone().into());
    FetchRequest::default().with_topics(vec![topic.with_partitions(partitions)])
}

#[tokio::test]
async fn a_producer_beyond_its_quota_gets_its_response_and_is_muted() {
    let (mut secured, topic, mut client) = start("produce-quota").await;
    let request = produce(&topic, 0, batch(&[1], 10_000).unwrap());
    quota(&mut secured, ("client-id", Some("another")), "producer_byte_rate", 1.0);
    assert_eq!(client.call(12, &request).await.unwrap().throttle_time_ms, 0);

    quota(&mut secured, ("client-id", Some("self-test")), "producer_byte_rate", 1.0);
    let response = client.call(12, &request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
    assert!(response.throttle_time_ms > HOUR_MS, "{response:?}");
    assert_muted(&secured, client).await;

    let mut client = secured.client().await;
    client.send(&encode(12, 1, &request.with_acks(0)).unwrap()).await.unwrap();
    assert_muted(&secured, client).await;
    let described = secured.client().await.call(1, &DescribeClientQuotasRequest::default()).await;
    assert_eq!(described.unwrap().entries.map(|entries| entries.len()), Some(2));
}

#[tokio::test]
async fn a_fetch_is_cut_to_the_quota_and_beyond_it_gets_no_records() {
    let (mut secured, topic, mut client) = start("fetch-quota").await;
    for size in [400, 900_000] {
        for _ in 0..3 {
            client.produce(&topic, 0, batch(&[1], size).unwrap()).await.unwrap();
        }
    }
    quota(&mut secured, ("user", Some("ANONYMOUS")), "consumer_byte_rate", 80.0);
    let response = client.call(12, &fetch(&topic, 0)).await.unwrap();
    let bytes = response.responses[0].partitions[0].records.as_ref().unwrap().len();
    assert_eq!((response.throttle_time_ms, bytes), (0, batch(&[1], 400).unwrap().len()));

    // This batch exceeds the quota of a whole window, so the throttle comes after it.
    let response = client.call(12, &fetch(&topic, 3)).await.unwrap();
    assert!(response.responses[0].partitions[0].records.as_ref().unwrap().len() > 900_000);
    let response = client.call(12, &fetch(&topic, 4)).await.unwrap();
    assert!(response.throttle_time_ms > HOUR_MS && response.responses.is_empty(), "{response:?}");
    let sent = bytes + batch(&[1], 900_000).unwrap().len();
    let sent = format!(r#"topic_bytes_out_total{{topic="{}"}} {sent}"#, &*topic.name);
    metrics::assert_has(&secured.broker, &["throttled_requests_total 1", &sent]);
    assert_muted(&secured, client).await;
}

#[tokio::test]
async fn request_time_counts_for_all_but_followers_and_markers() {
    let (mut secured, topic, mut client) = start("request-quota").await;
    quota(&mut secured, ("user", None), "request_percentage", 1e-9);
    let of_follower = fetch(&topic, 0).with_replica_id(1.into());
    assert_eq!(client.call(12, &of_follower).await.unwrap().throttle_time_ms, 0);
    client.call(1, &WriteTxnMarkersRequest::default()).await.unwrap();
    assert_eq!(secured.broker.access.quotas.stats().rates, 0);

    // The throttle time is at most one window.
    let response = client.call(4, &ListGroupsRequest::default()).await.unwrap();
    assert_eq!(response.throttle_time_ms, 1_000);
    let response = secured.client().await.call(2, &ApiVersionsRequest::default()).await.unwrap();
    assert_eq!(response.throttle_time_ms, 1_000);
    let response = secured.client().await.call(7, &CreateTopicsRequest::default()).await.unwrap();
    assert_eq!(response.throttle_time_ms, 1_000);
}

#[tokio::test]
async fn the_throttle_time_of_the_controller_mutes_the_client() {
    let (secured, _, mut client) = start("mutation-quota").await;
    let topic = CreatableTopic::default().with_name(str_bytes(FakeController::THROTTLED_TOPIC));
    let response = client.call(7, &CreateTopicsRequest::default().with_topics(vec![topic])).await;
    assert_eq!(response.unwrap().throttle_time_ms, i32::MAX);
    assert_muted(&secured, client).await;
}

#[tokio::test]
async fn a_throttled_share_fetch_counts_against_the_quota() {
    let (mut secured, _, mut client) = start("share-quota").await;
    quota(&mut secured, ("client-id", Some("self-test")), "consumer_byte_rate", 0.01);
    let request = ShareFetchRequest::default();
    let first = client.call(1, &request).await.unwrap().throttle_time_ms;
    let second = secured.client().await.call(1, &request).await.unwrap().throttle_time_ms;
    assert!(first > HOUR_MS && second > first + HOUR_MS, "{first} {second}");
    assert_muted(&secured, client).await;
}
