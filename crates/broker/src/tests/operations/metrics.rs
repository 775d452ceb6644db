//! The values that `--metrics` serves.

use super::{Args, Client, Member, TestBroker, str_bytes};
use crate::config::resource::{BROKER, TOPIC};
use crate::metrics::topics::MAX_LOGS;
use crate::metrics::{self, assert_has, render};
use crate::self_test::client::{BatchProducer, TestTopic, batch, batch_from, encode, produce};
use crate::self_test::fetcher::Fetcher;
use crate::stats::MAX_TOPICS;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::record::PartitionChangeRecord;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DeleteTopicsRequest, FetchRequest, HeartbeatRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, share_fetch_request,
};
use regex_automata::meta::Regex;
use std::collections::BTreeSet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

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
        &member.test_broker.broker,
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
    assert_has(&member.test_broker.broker, &["offline_partitions 1", "max_follower_lag 3"]);
    let replicated = format!("replication_bytes_out_total {}", batch(&[1, 2, 3], 1).unwrap().len());
    assert_has(
        &member.test_broker.broker,
        &[&replicated, r#"topic_bytes_out_total{topic="orders"} 0"#],
    );

    assert_has(&member.test_broker.broker, &["at_min_isr_partitions 1"]);
    member.set_config((BROKER, ""), "min.insync.replicas", "3");
    assert_has(
        &member.test_broker.broker,
        &["at_min_isr_partitions 0", "under_min_isr_partitions 1"],
    );
    member.apply(&PartitionChangeRecord { isr: Some((&[7, 8]).into()), ..change }.into());
    assert_has(&member.test_broker.broker, &["at_min_isr_partitions 1"]);
    member.set_config((TOPIC, "orders"), "min.insync.replicas", "1");
    let kept = r#"topic_records_in_total{topic="orders"} 3"#;
    assert_has(&member.test_broker.broker, &["at_min_isr_partitions 0", kept]);

    let moved = Some((&[8]).into());
    member
        .apply(&PartitionChangeRecord { leader: 8, replicas: moved, isr: moved, ..change }.into());
    assert!(!render(&member.test_broker.broker).contains("orders"));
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
    assert_has(&test_broker.broker, &["broker_state 3", &received, &sent]);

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
    assert_has(&test_broker.broker, &samples);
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
    assert_has(&test_broker.broker, &samples);
}

#[tokio::test]
async fn groups_are_counted_by_state_and_so_are_their_rebalances() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let consumer_groups =
        |state, count| format!(r#"groups_by_state{{type="consumer",state="{state}"}} {count}"#);
    assert_has(&test_broker.broker, &[&consumer_groups("Stable", 0)]);

    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(str_bytes("group").into())
        .with_member_id(str_bytes("member"));
    let join = (heartbeat.clone().with_rebalance_timeout_ms(60_000))
        .with_subscribed_topic_names(Some(vec![str_bytes("orders").into()]))
        .with_topic_partitions(Some(Vec::new()));
    assert_eq!(client.call(1, &join).await.unwrap().error_code, 0);
    let rebalances = r#"group_rebalances_total{partition="0"} 1"#;
    assert_has(&test_broker.broker, &["groups 1", &consumer_groups("Stable", 1), rebalances]);

    assert_eq!(client.call(1, &heartbeat.with_member_epoch(-1)).await.unwrap().error_code, 0);
    let rebalances = r#"group_rebalances_total{partition="0"} 2"#;
    assert_has(&test_broker.broker, &["groups 0", &consumer_groups("Empty", 1), rebalances]);
}

fn delete(topic: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default().with_topic_names(vec![str_bytes(topic).into()])
}

#[tokio::test]
async fn the_traffic_and_the_size_of_a_topic_are_reported_until_it_is_deleted() {
    // Versions 12 have topic names, and versions 13 topic ids.
    for version in [12, 13] {
        let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
        let mut client = Client::connect(test_broker.address).await.unwrap();
        let topic = client.create("orders", 2).await.unwrap();
        let producer = BatchProducer { id: 1, epoch: 0, sequence: 0, transactional: false };
        let records = batch_from(producer, &[1, 2, 3], 10).unwrap();
        // The second is a duplicate, and the last has no partition.
        for partition in [0, 0, 1, 2] {
            let mut request = produce(&topic, partition, records.clone());
            request.topic_data[0].topic_id = topic.id.into();
            client.call(version, &request).await.unwrap();
        }
        let mut fetcher = Fetcher::connect(test_broker.address, version).await.unwrap();
        fetcher.fetch(&[(&topic, 0, 0), (&topic, 1, 99)]).await.unwrap();
        let samples = [
            r#"topic_records_in_total{topic="orders"} 6"#,
            &format!(r#"topic_bytes_in_total{{topic="orders"}} {}"#, 2 * records.len()),
            &format!(r#"topic_bytes_out_total{{topic="orders"}} {}"#, records.len()),
            &format!(r#"log_size_bytes{{topic="orders",partition="1"}} {}"#, records.len()),
            r#"topic_produce_requests_total{topic="orders"} 4"#,
            r#"topic_failed_produce_requests_total{topic="orders"} 1"#,
            r#"topic_fetch_requests_total{topic="orders"} 2"#,
            r#"topic_failed_fetch_requests_total{topic="orders"} 1"#,
            r#"request_duration_seconds_count{api="Produce"} 4"#,
        ];
        assert_has(&test_broker.broker, &samples);

        client.call(5, &delete("orders")).await.unwrap();
        client.call(12, &fetch("orders", -1)).await.unwrap();
        assert!(!render(&test_broker.broker).contains("orders"));
        client.create("orders", 1).await.unwrap();
        let unknown = r#"topic_failed_fetch_requests_total{topic="(other)"} 1"#;
        assert_has(&test_broker.broker, &[unknown, r#"topic_records_in_total{topic="orders"} 0"#]);
    }
}

#[tokio::test]
async fn topics_and_logs_beyond_the_limits_share_a_series() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let (broker, records) = (&test_broker.broker, batch(&[1], 1).unwrap());
    let mut taken: Vec<_> =
        (0..2 * MAX_TOPICS).map_while(|_| broker.stats.topics.allocate()).collect();
    assert!(taken.len() <= MAX_TOPICS);
    taken.pop();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    client.create("last", MAX_LOGS.try_into().unwrap()).await.unwrap();
    let topic = client.create("surplus", 1).await.unwrap();
    client.produce(&topic, 0, records.clone()).await.unwrap();
    let samples = [
        r#"topic_records_in_total{topic="(other)"} 1"#,
        r#"topic_records_in_total{topic="last"} 0"#,
        &format!(r#"log_size_bytes{{topic="surplus",partition="0"}} {}"#, records.len()),
        r#"log_size_bytes{topic="(other)"} 0"#,
    ];
    assert_has(&test_broker.broker, &samples);
    assert_eq!(render(broker).matches("\nkafka_log_size_bytes").count(), MAX_LOGS + 1);

    client.call(5, &delete("last")).await.unwrap();
    client.create("next", 1).await.unwrap();
    assert_has(&test_broker.broker, &[r#"topic_records_in_total{topic="next"} 0"#]);
}

#[tokio::test]
async fn a_scrape_has_each_series_once_and_each_metric_of_the_docs() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    Client::connect(test_broker.address).await.unwrap().create("orders", 2).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    tokio::spawn(metrics::run(test_broker.broker, vec![listener]));
    stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(&format!("Content-Length: {}\r\n", body.len())), "{head}");

    let syntax = Regex::new(r#"^[a-z_]+(\{[a-z]+="[^"]+"(,[a-z]+="[^"]+")*\})? [0-9.]+$"#).unwrap();
    let (mut names, mut series) = (BTreeSet::new(), BTreeSet::new());
    for metric in body.split("# HELP ").skip(1) {
        let (name, mut lines) = (metric.split_once(' ').unwrap().0, metric.lines().skip(1));
        assert!(
            names.insert(name) && lines.next().unwrap().starts_with(&format!("# TYPE {name} "))
        );
        for line in lines {
            let is_new = series.insert(line.rsplit_once(' ').unwrap().0);
            assert!(is_new && line.starts_with(name) && syntax.is_match(line), "{line}");
        }
    }
    assert_eq!(series.contains("process_open_fds"), cfg!(target_os = "linux"));
    let rows = include_str!("../../../docs/metrics.md").lines();
    for column in rows.filter_map(|row| row.split('|').nth(2)) {
        for quoted in column.split('`').skip(1).step_by(2) {
            assert!(names.contains(quoted.split('{').next().unwrap()), "{quoted}");
        }
    }
}
