//! `WriteTxnMarkers` from another broker, and its effect on `DescribeProducers`.

use super::client::{Client, Failure, TestTopic};
use super::error_codes::{
    INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED, UNKNOWN_TOPIC_OR_PARTITION,
};
use super::locks::lock_log;
use super::transactional::TransactionalProducer;
use super::transactions::{fetch_committed, read_committed_summary};
use super::{Checks, TestBroker};
use crate::args::Args;
use crate::self_test::error_codes::NOT_LEADER_OR_FOLLOWER;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{DescribeProducersRequest, WriteTxnMarkersRequest};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A producer's id, epoch, last sequence, coordinator epoch and current transaction start offset.
type ProducerDescription = (i64, i32, i32, i32, i64);

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("markers", 1).await?;
    let mut producer = TransactionalProducer::init(test_broker.address, "markers", 60_000).await?;
    let id = producer.id;
    producer.write(&topic, 0).await?;
    let found = describe_producers(&mut client, &topic).await?;
    checks.equal(found, vec![(id, 0, 1, -1, 0)], "a producer is described");

    let unknown_id = id + 1_000_000;
    for (what, id, epoch, coordinator_epoch, expected) in [
        ("a marker of an unknown producer is accepted", unknown_id, 0, 0, 0),
        ("a marker with an older producer epoch is fenced", id, -1, 0, INVALID_PRODUCER_EPOCH),
        ("a newer coordinator's marker ends the transaction", id, 0, 7, 0),
        ("an older coordinator's marker is fenced", id, 0, 6, TRANSACTION_COORDINATOR_FENCED),
        ("a repeated marker is accepted", id, 0, 7, 0),
    ] {
        let marker = marker(&topic, id, epoch, coordinator_epoch);
        checks.equal(write_marker(&mut client, marker).await?, vec![expected], what);
    }
    let aborted = Some(vec![(id, 0)]);
    let found = read_committed_summary(&fetch_committed(test_broker, &topic).await?);
    checks.equal(found, Some((5, true, aborted)), "Fetch lists exactly one aborted transaction");
    let found = describe_producers(&mut client, &topic).await?;
    let expected = vec![(id, 0, 1, 7, -1), (unknown_id, 0, -1, 0, -1)];
    checks.equal(found, expected, "the producer has no ongoing transaction");

    let mut with_duplicate = marker(&topic, id, 0, 7);
    for topic in &mut with_duplicate.topics {
        topic.partition_indexes = vec![0, 0, 9];
    }
    checks.equal(
        write_marker(&mut client, with_duplicate).await?,
        vec![0, UNKNOWN_TOPIC_OR_PARTITION],
        "a duplicate partition gets one result",
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_behind_a_write_that_hangs_does_not_abort_the_next_transaction() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut given_up = Client::connect(test_broker.address).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let first = client.create("first", 1).await.unwrap();
    let stalled = client.create("stalled", 1).await.unwrap();
    let topic = client.create("orders", 1).await.unwrap();
    let mut producer = TransactionalProducer::init(test_broker.address, "t", 60_000).await.unwrap();
    let (id, other_id) = (producer.id, producer.id + 1);
    producer.write(&topic, 0).await.unwrap();

    let release = lock_log(&test_broker, "stalled").await;
    let markers = [(&first, other_id), (&stalled, other_id), (&topic, id)];
    let markers = markers.map(|(topic, id)| marker(topic, id, 0, 0));
    let request = WriteTxnMarkersRequest::default().with_markers(markers.into());
    let response = tokio::spawn(async move { given_up.call(1, &request).await.unwrap() });
    let has_begun = async {
        while describe_producers(&mut client, &first).await.unwrap().is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(60), has_begun).await.unwrap();

    assert_eq!(write_marker(&mut client, marker(&topic, id, 0, 0)).await.unwrap(), [0]);
    producer.write(&topic, 0).await.unwrap();
    let ongoing = describe_producers(&mut client, &topic).await.unwrap();
    assert!(matches!(ongoing[..], [(.., start)] if start > 0), "{ongoing:?}");
    drop(release);

    let response = response.await.unwrap();
    assert_eq!(describe_producers(&mut client, &topic).await.unwrap(), ongoing);
    let result = response.markers.iter().find(|it| *it.producer_id == id).unwrap();
    assert_eq!(result.topics[0].partitions[0].error_code, NOT_LEADER_OR_FOLLOWER);
}

/// An abort marker for partition 0.
fn marker(topic: &TestTopic, id: i64, epoch: i16, coordinator_epoch: i32) -> WritableTxnMarker {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic.name.clone().into())
        .with_partition_indexes(vec![0]);
    WritableTxnMarker::default()
        .with_producer_id(id.into())
        .with_producer_epoch(epoch)
        .with_coordinator_epoch(coordinator_epoch)
        .with_topics(vec![topic])
}

async fn write_marker(client: &mut Client, marker: WritableTxnMarker) -> Result<Vec<i16>, Failure> {
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let response = client.call(1, &request).await?;
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    Ok(topics.flat_map(|topic| &topic.partitions).map(|it| it.error_code).collect())
}

async fn describe_producers(
    client: &mut Client,
    topic: &TestTopic,
) -> Result<Vec<ProducerDescription>, Failure> {
    let requested = TopicRequest::default()
        .with_name(topic.name.clone().into())
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![requested]);
    let response = client.call(0, &request).await?;
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let producers = partitions.flat_map(|partition| &partition.active_producers);
    let described = producers.map(|it| {
        let (id, start) = (*it.producer_id, it.current_txn_start_offset);
        (id, it.producer_epoch, it.last_sequence, it.coordinator_epoch, start)
    });
    Ok(described.collect())
}
