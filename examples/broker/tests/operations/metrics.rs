//! The values that `--metrics` serves.

use super::{Args, Client, Member, TestBroker, str_bytes};
use crate::metrics::render;
use crate::self_test::client::{TestTopic, batch, encode};
use kafka_coordination::TopicId;
use kafka_coordination::metadata::record::PartitionChangeRecord;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FetchRequest, HeartbeatRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest, share_fetch_request,
};

#[track_caller]
fn assert_has(test_broker: &TestBroker, samples: &[&str]) {
    let metrics = render(&test_broker.broker);
    for sample in samples {
        assert!(metrics.contains(&format!("\nkafka_{sample}\n")), "{sample} in {metrics}");
    }
}

fn fetch(topic: &str, replica_id: i32) -> FetchRequest {
    let topic = FetchTopic::default()
        .with_topic(str_bytes(topic).into())
        .with_partitions(vec![FetchPartition::default()]);
    FetchRequest::default().with_replica_id(replica_id.into()).with_topics(vec![topic])
}

#[tokio::test]
async fn a_member_reports_its_state_partitions_without_a_leader_and_lag() {
    let mut member = Member::start("metrics", "").await;
    assert_has(
        &member.test_broker,
        &["broker_state 1", "offline_partitions 0", "max_follower_lag 0"],
    );

    let topic = TestTopic { id: TopicId::from_u128(9), name: str_bytes("orders") };
    let change = PartitionChangeRecord { topic_id: topic.id, ..Default::default() };
    member.apply(&PartitionChangeRecord { partition_id: 1, leader: -1, ..change }.into());
    member.apply(
        &PartitionChangeRecord { leader: 7, replicas: Some((&[7, 8]).into()), ..change }.into(),
    );
    member.client.produce(&topic, 0, batch(&[1, 2, 3], 1).unwrap()).await.unwrap();
    member.client.call(12, &fetch("orders", 8)).await.unwrap();
    assert_has(&member.test_broker, &["offline_partitions 1", "max_follower_lag 3"]);
}

#[tokio::test]
async fn requests_errors_and_bytes_are_counted() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let request = encode(12, 1, &fetch("absent", -1)).unwrap();
    client.send(&request).await.unwrap();
    let response = client.receive().await.unwrap().unwrap();
    let received = format!("request_bytes_total {}", 4 + request.len());
    let sent = format!("response_bytes_total {}", 4 + response.len());
    assert_has(&test_broker, &["broker_state 3", &received, &sent]);

    let topic = client.create("orders", 1).await.unwrap();
    for partition in 0..3 {
        client.produce(&topic, partition, batch(&[1], 1).unwrap()).await.unwrap();
    }
    client.call(4, &HeartbeatRequest::default()).await.unwrap();
    let samples = [
        r#"requests_total{api="Produce"} 3"#,
        r#"requests_total{api="CreateTopics"} 1"#,
        r#"request_errors_total{api="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"} 2"#,
        r#"request_errors_total{api="Fetch",error="UNKNOWN_TOPIC_OR_PARTITION"} 1"#,
        r#"request_errors_total{api="Heartbeat",error="INVALID_GROUP_ID"} 1"#,
    ];
    assert_has(&test_broker, &samples);
}

#[tokio::test]
async fn errors_of_share_consumers_are_counted() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let (group_id, member_id) = (Some(str_bytes("g").into()), Some(str_bytes("m")));
    let topic = share_fetch_request::FetchTopic::default()
        .with_partitions(vec![share_fetch_request::FetchPartition::default()]);
    let fetch = ShareFetchRequest::default()
        .with_group_id(group_id.clone())
        .with_member_id(member_id.clone())
        .with_topics(vec![topic]);
    client.call(1, &fetch).await.unwrap();
    let topic = AcknowledgeTopic::default().with_partitions(vec![AcknowledgePartition::default()]);
    let acknowledge = ShareAcknowledgeRequest::default()
        .with_group_id(group_id)
        .with_member_id(member_id)
        .with_share_session_epoch(1)
        .with_topics(vec![topic]);
    for _ in 0..2 {
        client.call(1, &acknowledge).await.unwrap();
    }
    client.call(1, &ShareGroupHeartbeatRequest::default()).await.unwrap();
    let samples = [
        r#"request_errors_total{api="ShareFetch",error="UNKNOWN_TOPIC_ID"} 1"#,
        r#"request_errors_total{api="ShareAcknowledge",error="UNKNOWN_TOPIC_ID"} 1"#,
        r#"request_errors_total{api="ShareAcknowledge",error="INVALID_SHARE_SESSION_EPOCH"} 1"#,
        r#"request_errors_total{api="ShareGroupHeartbeat",error="INVALID_REQUEST"} 1"#,
    ];
    assert_has(&test_broker, &samples);
}

#[tokio::test]
async fn groups_are_counted_by_state_and_so_are_their_rebalances() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let consumer_groups =
        |state, count| format!(r#"groups_by_state{{type="consumer",state="{state}"}} {count}"#);
    assert_has(&test_broker, &[&consumer_groups("Stable", 0)]);

    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(str_bytes("group").into())
        .with_member_id(str_bytes("member"));
    let join = (heartbeat.clone().with_rebalance_timeout_ms(60_000))
        .with_subscribed_topic_names(Some(vec![str_bytes("orders").into()]))
        .with_topic_partitions(Some(Vec::new()));
    assert_eq!(client.call(1, &join).await.unwrap().error_code, 0);
    let rebalances = r#"group_rebalances_total{partition="0"} 1"#;
    assert_has(&test_broker, &["groups 1", &consumer_groups("Stable", 1), rebalances]);

    assert_eq!(client.call(1, &heartbeat.with_member_epoch(-1)).await.unwrap().error_code, 0);
    let rebalances = r#"group_rebalances_total{partition="0"} 2"#;
    assert_has(&test_broker, &["groups 0", &consumer_groups("Empty", 1), rebalances]);
}
