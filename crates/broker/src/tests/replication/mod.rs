//! Replication between brokers: acknowledgements, failover, truncation, and the files of a replica.

mod access;
pub(super) mod cluster;
mod compaction;
mod coordinators;
mod costs;
mod failed_truncation;
mod fetches;
mod share_fetch;
mod slow_disk;

use crate::self_test::client::{BatchProducer, Client, TestTopic, batch, batch_from, produce};
use crate::self_test::fetcher::Fetcher;
use crate::storage::disk::injection;
use bytes::Bytes;
use cluster::{Cluster, log_bytes, orders_topic, partition_change, topic_records, wait_until};
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::record::RemoveTopicRecord;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    DeleteRecordsRequest, FetchRequest, FetchResponse, OffsetForLeaderEpochRequest,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

const MINUTE_MS: i32 = 60_000;
const TWO_BROKERS: &[&[&str]] = &[&[], &[]];
const BOTH_REPLICAS: &[i32] = &[0, 1];

fn record() -> Bytes {
    batch(&[1], 10).unwrap()
}

/// Builds a one-record batch of a fixed idempotent producer, with this sequence number.
fn nth_batch(sequence: i32) -> Bytes {
    batch_from(BatchProducer { id: 9, epoch: 0, sequence, transactional: false }, &[1], 10).unwrap()
}

/// Produces with `acks=all` if there is a timeout, otherwise with `acks=1`.
async fn send(
    client: &mut Client,
    topic: &TestTopic,
    records: Bytes,
    timeout_ms: Option<i32>,
) -> (i16, i64) {
    let mut request = produce(topic, 0, records);
    (request.acks, request.timeout_ms) = timeout_ms.map_or((1, 0), |timeout_ms| (-1, timeout_ms));
    let response = client.call(12, &request).await.unwrap();
    let PartitionProduceResponse { error_code, base_offset, .. } =
        response.responses[0].partition_responses[0];
    (error_code, base_offset)
}

/// Returns the error code and the low watermark.
async fn delete_records(client: &mut Client, topic: &TestTopic, offset: i64) -> (i16, i64) {
    let partitions = vec![DeleteRecordsPartition::default().with_offset(offset)];
    let topic = DeleteRecordsTopic::default().with_name(topic.name.clone().into());
    let request =
        DeleteRecordsRequest::default().with_topics(vec![topic.with_partitions(partitions)]);
    let response = client.call(2, &request.with_timeout_ms(MINUTE_MS)).await.unwrap();
    let result = &response.topics[0].partitions[0];
    (result.error_code, result.low_watermark)
}

/// A consumer's fetch from offset 0, without a session.
async fn consume(client: &mut Client, topic: &TestTopic, rack: &'static str) -> FetchResponse {
    let partitions = vec![FetchPartition::default().with_partition_max_bytes(1 << 20)];
    let topic = FetchTopic::default().with_topic_id(topic.id.into()).with_partitions(partitions);
    let request = FetchRequest::default().with_rack_id(StrBytes::from_static_str(rack));
    client.call(17, &request.with_topics(vec![topic])).await.unwrap()
}

#[tokio::test]
async fn a_write_is_acknowledged_and_visible_once_the_isr_has_it() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[("min.insync.replicas", "2")]);
    let mut client = cluster.nodes[0].client().await;
    let timed_out = ErrorCode::RequestTimedOut.code();
    assert_eq!(send(&mut client, &topic, nth_batch(0), Some(20)).await, (timed_out, 0));
    assert_eq!(send(&mut client, &topic, nth_batch(0), Some(20)).await, (timed_out, 0), "a retry");
    let response = consume(&mut client, &topic, "").await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(
        (partition.high_watermark, partition.records.as_ref().map_or(0, Bytes::len)),
        (0, 0)
    );

    cluster.nodes[1].start_fetching();
    assert_eq!(send(&mut client, &topic, nth_batch(0), Some(MINUTE_MS)).await, (0, 0));
    assert_eq!(send(&mut client, &topic, nth_batch(1), Some(MINUTE_MS)).await, (0, 1));
    assert_eq!(cluster.nodes[1].replica().log().end(), 2);
    cluster.await_convergence([0, 1], 2).await;

    cluster.commit_metadata(&partition_change(&topic, None, BOTH_REPLICAS, &[0]));
    let rejected = send(&mut client, &topic, nth_batch(2), Some(MINUTE_MS)).await;
    assert_eq!(rejected, (ErrorCode::NotEnoughReplicas.code(), -1));
}

#[tokio::test]
async fn a_former_leader_fails_its_writes_and_truncates_them() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.nodes.iter_mut().for_each(cluster::Node::start_fetching);
    let (mut old_leader, mut new_leader) =
        (cluster.nodes[0].client().await, cluster.nodes[1].client().await);
    assert_eq!(send(&mut old_leader, &topic, nth_batch(0), Some(MINUTE_MS)).await, (0, 0));

    // The old leader learns of the election last, and accepts writes until it does.
    cluster.nodes[1].apply(&partition_change(&topic, Some(1), BOTH_REPLICAS, BOTH_REPLICAS));
    assert_eq!(send(&mut old_leader, &topic, nth_batch(1), None).await, (0, 1));
    assert_eq!(send(&mut new_leader, &topic, record(), None).await, (0, 1));
    let lose_leadership = async {
        let replica = cluster.nodes[0].replica();
        wait_until("the append", || replica.log().end() == 3).await;
        cluster.nodes[0].apply(&partition_change(&topic, Some(1), BOTH_REPLICAS, BOTH_REPLICAS));
    };
    let (failed, ()) =
        tokio::join!(send(&mut old_leader, &topic, nth_batch(2), Some(MINUTE_MS)), lose_leadership);
    assert_eq!(failed.0, ErrorCode::NotLeaderOrFollower.code());
    cluster.await_convergence([0, 1], 2).await;

    // When the old leader is re-elected, retries of the truncated batches are not duplicates.
    cluster.commit_metadata(&partition_change(&topic, Some(0), BOTH_REPLICAS, BOTH_REPLICAS));
    assert_eq!(send(&mut old_leader, &topic, nth_batch(0), Some(MINUTE_MS)).await, (0, 0));
    assert_eq!(send(&mut old_leader, &topic, nth_batch(1), Some(MINUTE_MS)).await, (0, 2));
    cluster.await_convergence([0, 1], 3).await;

    let epochs = (0..3).map(|epoch| OffsetForLeaderPartition::default().with_leader_epoch(epoch));
    let requested = OffsetForLeaderTopic::default().with_topic(topic.name.clone().into());
    let request = OffsetForLeaderEpochRequest::default()
        .with_topics(vec![requested.with_partitions(epochs.collect())]);
    let response = old_leader.call(4, &request).await.unwrap();
    assert!(response.topics[0].partitions.iter().map(|it| it.end_offset).eq([1, 2, 3]));

    let (reopened, _directory) = cluster.reopen(0, &[]);
    let replica = reopened.topics().partition("orders", 0).cloned().unwrap();
    assert!(log_bytes(&replica) == log_bytes(&cluster.nodes[1].replica()));
    assert_eq!(replica.log().leader_epochs().entries().len(), 3);
}

#[tokio::test]
async fn a_truncation_that_removes_nothing_touches_no_file() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.nodes[1].start_fetching();
    let mut client = cluster.nodes[0].client().await;
    assert_eq!(send(&mut client, &topic, record(), Some(MINUTE_MS)).await, (0, 0));
    // Broker 0 gets an epoch without records, in which it diverges from broker 1.
    for leader in [0, 1] {
        let change = partition_change(&topic, Some(leader), BOTH_REPLICAS, BOTH_REPLICAS);
        cluster.commit_metadata(&change);
    }
    let replicas = Arc::clone(&cluster.nodes[0].broker.replicas);
    let latest_epoch = || {
        replicas
            .inspect(|it| Some(it.manager().partitions().next()?.log().epochs().latest()?.epoch))
    };
    assert_eq!(latest_epoch(), Some(1));
    // The brokers run on the thread of the test.
    injection::fail_after(0, 1);
    cluster.nodes[0].start_fetching();
    wait_until("the truncation", || latest_epoch() == Some(0)).await;
    assert!(injection::has_pending_failures());
    injection::clear();
}

#[tokio::test]
async fn not_leader_or_follower_responses_have_the_current_leader() {
    let mut cluster = Cluster::start(&[&[], &[], &[]]).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    let port = i32::from(cluster.nodes[0].address.port());
    for node in &cluster.nodes[1..] {
        let response = node.client().await.call(12, &produce(&topic, 0, record())).await.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(
            (*partition.current_leader.leader_id, response.node_endpoints[0].port),
            (0, port)
        );
    }
    let response = consume(&mut cluster.nodes[2].client().await, &topic, "").await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, ErrorCode::NotLeaderOrFollower.code());
    assert_eq!((*partition.current_leader.leader_id, response.node_endpoints[0].port), (0, port));
}

#[tokio::test]
async fn a_consumer_is_sent_to_the_follower_in_its_rack() {
    let selector =
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let mut cluster = Cluster::start(&[&["--config", selector], &[]]).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.nodes[1].start_fetching();
    let mut leader = cluster.nodes[0].client().await;
    assert_eq!(send(&mut leader, &topic, record(), Some(MINUTE_MS)).await, (0, 0));
    cluster.await_convergence([0, 1], 1).await;
    let response = consume(&mut leader, &topic, "1").await;
    assert_eq!(*response.responses[0].partitions[0].preferred_read_replica, 1);
    let response = consume(&mut cluster.nodes[1].client().await, &topic, "1").await;
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    assert!(records == log_bytes(&cluster.nodes[0].replica()));
}

#[tokio::test]
async fn followers_and_new_replicas_adopt_the_log_start_offset() {
    let mut cluster = Cluster::start(&[&[], &[], &[]]).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.nodes.iter_mut().for_each(cluster::Node::start_fetching);
    let mut client = cluster.nodes[0].client().await;
    // The log start offset will be inside the second batch.
    for offset in [0, 2, 4] {
        let records = batch(&[1, 1], 10).unwrap();
        assert_eq!(send(&mut client, &topic, records, Some(MINUTE_MS)).await, (0, offset));
    }
    assert_eq!(delete_records(&mut client, &topic, 3).await, (0, 3));
    let follower = &cluster.nodes[1].broker;
    follower.logs.checkpoint(&follower.replicas).unwrap();
    let (reopened, _directory) = cluster.reopen(1, &[]);
    assert_eq!(reopened.topics().partition("orders", 0).unwrap().log().start(), 3);
    let rejected = delete_records(&mut cluster.nodes[1].client().await, &topic, 4).await;
    assert_eq!(rejected, (ErrorCode::NotLeaderOrFollower.code(), -1));

    cluster.commit_metadata(&partition_change(&topic, None, &[0, 1, 2], BOTH_REPLICAS));
    cluster.await_convergence([0, 2], 6).await;
    assert_eq!(cluster.nodes[2].replica().log().start(), 3);
}

#[tokio::test]
async fn a_follower_with_a_full_disk_pauses_reports_its_lag_and_then_catches_up() {
    // The log is larger than the follower's memory.
    let mut cluster = Cluster::start(&[&[], &["--memory-bytes", "100000"]]).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.commit_metadata(&partition_change(&topic, None, BOTH_REPLICAS, &[0]));
    let mut client = cluster.nodes[0].client().await;
    for offset in 0..15 {
        let records = batch(&[1], 10_000).unwrap();
        assert_eq!(send(&mut client, &topic, records, Some(MINUTE_MS)).await, (0, offset));
    }
    let [leader, follower] = [0, 1].map(|id| Arc::clone(&cluster.nodes[id].broker));
    let lags = || (leader.replicas.max_follower_lag(), follower.replicas.max_fetcher_lag());
    assert_eq!(lags(), (0, 0), "the follower has not fetched");
    injection::fill_disk(cluster.nodes[1].directory.path());
    cluster.nodes[1].start_fetching();
    let fetches = || leader.stats.fetches.full.value() + leader.stats.fetches.incremental.value();
    wait_until("the follower retries its fetch", || fetches() > 5).await;
    assert_eq!(lags(), (15, 15));
    assert_eq!((leader.replicas.max_fetcher_lag(), follower.replicas.max_follower_lag()), (0, 0));
    let is_changing_isr =
        |it: &kafka_coordination::partition::Partition| it.has_pending_isr_change();
    assert!(!leader.replicas.inspect(|it| it.manager().partitions().any(is_changing_isr)));

    injection::clear();
    cluster.await_convergence([0, 1], 15).await;
    wait_until("the lag ends", || lags() == (0, 0)).await;
}

#[tokio::test]
async fn a_fetch_session_resolves_the_id_of_a_recreated_topic() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let old = cluster.create(BOTH_REPLICAS, &[]);
    cluster.nodes[1].start_fetching();
    let mut client = cluster.nodes[0].client().await;
    assert_eq!(send(&mut client, &old, nth_batch(0), Some(MINUTE_MS)).await, (0, 0));

    let new = orders_topic(8);
    let mut records = topic_records(&new, BOTH_REPLICAS, &[]);
    records.insert(0, RemoveTopicRecord { topic_id: old.id }.into());
    // The leader's metadata lags behind the follower's and the consumer's.
    cluster.nodes[1].apply(&records);
    let mut consumer = Fetcher::connect(cluster.nodes[0].address, 18).await.unwrap();
    let unknown = consumer.fetch(&[(&new, 0, 0)]).await.unwrap();
    assert_eq!(unknown.errors(), [(0, ErrorCode::UnknownTopicId.code())]);
    cluster.nodes[0].apply(&records);
    assert_eq!(send(&mut client, &new, record(), Some(MINUTE_MS)).await, (0, 0));
    cluster.await_convergence([0, 1], 1).await;
    let resolved = consumer.fetch(&[]).await.unwrap();
    assert_eq!(
        (resolved.session_id, resolved.partitions_with_records()),
        (unknown.session_id, vec![0])
    );
    for node in &cluster.nodes {
        node.broker.logs.store.as_ref().unwrap().delete_removed_logs().unwrap();
        assert_eq!(node.directory.files("log").unwrap().len(), 1, "the old log is deleted");
    }
}

#[tokio::test]
async fn a_reassigned_replica_is_deleted_or_renamed_as_stray() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.nodes[1].start_fetching();
    let mut client = cluster.nodes[0].client().await;
    assert_eq!(send(&mut client, &topic, record(), Some(MINUTE_MS)).await, (0, 0));
    let reassignment = partition_change(&topic, Some(0), &[0], &[0]);

    let (reopened, directory) = cluster.reopen(1, &reassignment);
    assert!(reopened.topics().replicas().next().is_none());
    assert!(directory.files("log").unwrap()[0].to_str().unwrap().contains("-stray/"));
    cluster.commit_metadata(&reassignment);
    cluster.nodes[1].broker.logs.store.as_ref().unwrap().delete_removed_logs().unwrap();
    assert!(cluster.nodes[1].directory.files("log").unwrap().is_empty());
}

#[tokio::test]
async fn a_shutdown_is_clean_only_if_every_file_is_flushed() {
    for successful_file_ops in 0.. {
        let mut cluster = Cluster::start(&[&[]]).await;
        let topic = cluster.create(&[0], &[]);
        let mut client = cluster.nodes[0].client().await;
        assert_eq!(send(&mut client, &topic, record(), Some(MINUTE_MS)).await, (0, 0));
        // The broker runs on the thread of the test.
        injection::crash_after(successful_file_ops);
        let shutdown = cluster.nodes[0].broker.publisher.close();
        injection::clear();
        let rejected = send(&mut client, &topic, record(), None).await;
        assert_eq!(rejected.0, ErrorCode::NotLeaderOrFollower.code());
        if shutdown.is_ok() {
            // The checkpoint, three files of the log, and its directories.
            assert!(successful_file_ops > 8, "{successful_file_ops}");
            let checkpoint =
                cluster.nodes[0].directory.path().join("replication-offset-checkpoint");
            assert_eq!(std::fs::read_to_string(checkpoint).unwrap(), "0\n1\norders 0 1\n");
            return;
        }
    }
}
