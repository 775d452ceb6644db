//! A client that shuts its socket down for writing, after its last request.

use super::TestBroker;
use super::client::{Client, batch, encode, produce};
use crate::args::Args;
use crate::self_test::member::Member;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use std::time::Duration;
use tokio::time::timeout;

/// Shuts the socket down for writing, and counts the responses until the broker closes it.
async fn responses(mut client: Client) -> usize {
    client.shut_down().await.unwrap();
    let mut count = 0;
    while timeout(Duration::from_secs(60), client.receive()).await.unwrap().unwrap().is_some() {
        count += 1;
    }
    count
}

#[tokio::test]
async fn a_waiting_fetch_and_the_requests_behind_it_are_served() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let topic = client.create("t", 1).await.unwrap();
    let partitions = vec![FetchPartition::default().with_partition_max_bytes(1 << 20)];
    let fetched = FetchTopic::default().with_topic(topic.name.clone().into());
    let fetch = FetchRequest::default().with_topics(vec![fetched.with_partitions(partitions)]);
    let fetch = encode(12, 0, &fetch.with_min_bytes(1 << 20).with_max_wait_ms(i32::MAX)).unwrap();
    let produce = encode(12, 0, &produce(&topic, 0, batch(&[1], 1).unwrap()).with_acks(0)).unwrap();
    for request in [&fetch, &produce, &produce, &fetch, &produce] {
        client.send(request).await.unwrap();
    }
    assert_eq!(responses(client).await, 2);
    assert_eq!(test_broker.broker.stats.records_appended.value(), 3);
}

#[tokio::test]
async fn a_request_that_waits_for_its_coordinator_gets_its_response() {
    let args = Args { rebalance_delay_ms: 2_000, ..Args::default() };
    let (test_broker, _server) = TestBroker::start(args).await.unwrap();
    let mut member = Member::connect(test_broker.address, "group").await.unwrap();
    // This version joins without first asking for a member id.
    let join = encode(3, 0, &member.join_request()).unwrap();
    member.client.send(&join).await.unwrap();
    assert_eq!(responses(member.client).await, 1);
}
