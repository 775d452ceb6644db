//! Coordinators on replicated partitions, and transactions that span brokers.

mod descriptions;
mod share;
mod slow_leader;

use super::cluster::{Cluster, partition_change, topic_records, wait_until};
use super::{BOTH_REPLICAS, MINUTE_MS, TWO_BROKERS, record, send};
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::records::Codec;
use crate::self_test::client::{BatchProducer, Client, TestTopic, batch_from, produce};
use crate::self_test::transactional::TransactionalProducer;
use kafka_coordination::broker::IsolationLevel;
use kafka_coordination::producer::ProducerIdBlock;
use kafka_coordination::wire::dispatch::{Call, Context, ProduceOrder};
use kafka_coordination::{ErrorCode, TopicId};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, OffsetCommitRequest, OffsetFetchRequest, RequestHeader,
};
use kafka_protocol::protocol::StrBytes;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const GROUP: StrBytes = StrBytes::from_static_str("billing");
const OFFSETS: TestTopic =
    TestTopic { id: TopicId::from_u128(8), name: StrBytes::from_static_str(OFFSETS_TOPIC) };
pub(super) const TRANSACTION_STATE: TestTopic = TestTopic {
    id: TopicId::from_u128(9),
    name: StrBytes::from_static_str(TRANSACTION_STATE_TOPIC),
};
pub(super) const PAYMENTS: TestTopic =
    TestTopic { id: TopicId::from_u128(10), name: StrBytes::from_static_str("payments") };

/// Kafka's `add.partitions.to.txn.retry.backoff.max.ms`.
const RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// The error code of `OffsetFetch`, and the group's only offset.
async fn fetch_offset(client: &mut Client) -> (i16, Option<i64>) {
    let request = OffsetFetchRequest::default().with_group_id(GROUP.into()).with_topics(None);
    let response = client.call(7, &request).await.unwrap();
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    (response.error_code, partitions.next().map(|it| it.committed_offset))
}

async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waited = timeout(Duration::from_secs(60), async {
        while !condition().await {
            sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.expect(what);
}

#[tokio::test]
async fn offset_fetch_returns_no_unreplicated_offset() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    cluster.commit_metadata(&topic_records(&OFFSETS, BOTH_REPLICAS, &[]));
    let (mut client, mut reader) =
        (cluster.nodes[0].client().await, cluster.nodes[0].client().await);
    let partitions = vec![OffsetCommitRequestPartition::default().with_committed_offset(5)];
    let topic = OffsetCommitRequestTopic::default().with_name(topic.name.into());
    let request = OffsetCommitRequest::default().with_group_id(GROUP.into());
    let request = request.with_topics(vec![topic.with_partitions(partitions)]);

    // The same broker is elected again while the commit waits.
    let reelect = async {
        let topics = cluster.nodes[0].broker.topics();
        let partition = topics.partition(OFFSETS_TOPIC, 0).unwrap();
        wait_until("the append", || partition.with_log(|log| log.end_offset()) > 0).await;
        cluster.commit_metadata(&partition_change(&OFFSETS, Some(0), BOTH_REPLICAS, BOTH_REPLICAS));
    };
    let response = tokio::join!(client.call(8, &request), reelect).0.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NotCoordinator.code());
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!(fetch_offset(&mut reader).await, (loading, None));

    cluster.nodes[1].start_fetching();
    eventually("the coordinator loads", async || fetch_offset(&mut reader).await == (0, Some(5)))
        .await;
    let from_follower = fetch_offset(&mut cluster.nodes[1].client().await).await;
    assert_eq!(from_follower, (ErrorCode::NotCoordinator.code(), None));
}

#[tokio::test]
async fn a_transaction_spans_two_brokers_and_a_failover_of_its_coordinators() {
    for is_commit in [true, false] {
        let mut cluster = Cluster::start(TWO_BROKERS).await;
        let topic = cluster.create(BOTH_REPLICAS, &[]);
        cluster.commit_metadata(&topic_records(&OFFSETS, BOTH_REPLICAS, &[]));
        cluster.commit_metadata(&topic_records(&TRANSACTION_STATE, &[1, 0], &[]));
        for (node, first_id) in cluster.nodes.iter_mut().zip([0, 1_000]) {
            let block = ProducerIdBlock::new(first_id, ProducerIdBlock::LENGTH).ok();
            node.quorum().producer_ids.handle_allocation_response(block);
            node.start_fetching();
        }
        let addresses = [0, 1].map(|id| cluster.nodes[id].address);

        // Broker 0 asks the transaction coordinator on broker 1 to add the two partitions it leads.
        let producer =
            TransactionalProducer::init(addresses[1], "t", 10 * MINUTE_MS).await.unwrap();
        let mut producer = producer.with_transaction_v2();
        producer.reconnect(addresses[0]).await.unwrap();
        assert_eq!(producer.write(&topic, 0).await.unwrap(), (0, 0));
        assert_eq!(producer.commit_offset("billing", &topic, 5).await.unwrap(), 0);
        cluster.await_convergence([0, 1], 2).await;

        // The brokers swap their roles, so the markers go from broker 0 to broker 1.
        for (moved, leader) in [(&topic, 1), (&OFFSETS, 1), (&TRANSACTION_STATE, 0)] {
            cluster.commit_metadata(&partition_change(
                moved,
                Some(leader),
                BOTH_REPLICAS,
                BOTH_REPLICAS,
            ));
        }
        let mut client = cluster.nodes[0].client().await;
        let describe = DescribeTransactionsRequest::default()
            .with_transactional_ids(vec![StrBytes::from_static_str("t").into()]);
        let mut has_state = async |state: &str| {
            let response = client.call(0, &describe).await.unwrap();
            response.transaction_states[0].transaction_state.as_str() == state
        };
        eventually("the coordinator loads", async || has_state("Ongoing").await).await;
        assert_eq!(producer.end(is_commit).await.unwrap(), 0);
        let complete = if is_commit { "CompleteCommit" } else { "CompleteAbort" };
        eventually("the markers", async || has_state(complete).await).await;

        let lso_and_aborted_count = cluster.nodes[1].replica().with_log(|log| {
            (
                log.latest_offset(IsolationLevel::ReadCommitted),
                log.try_checkpoint().unwrap().aborted_transactions.len(),
            )
        });
        assert_eq!(lso_and_aborted_count, (3, usize::from(!is_commit)));
        let offset = fetch_offset(&mut cluster.nodes[1].client().await).await;
        assert_eq!(offset, (0, is_commit.then_some(5)));
    }
}

#[tokio::test]
async fn a_produce_that_waits_for_its_coordinator_holds_no_decompression_permit() {
    let mut cluster = Cluster::start(&[&[], &["--memory-bytes", "1000000"]]).await;
    let topic = cluster.create(&[1], &[("compression.type", "gzip")]);
    cluster.commit_metadata(&topic_records(&TRANSACTION_STATE, &[1], &[]));
    let broker = std::sync::Arc::clone(&cluster.nodes[1].broker);
    let permits = broker.limits.decompression_permits();
    let block = ProducerIdBlock::new(0, ProducerIdBlock::LENGTH).ok();
    cluster.nodes[1].quorum().producer_ids.handle_allocation_response(block);
    let producer =
        TransactionalProducer::init(cluster.nodes[1].address, "t", MINUTE_MS).await.unwrap();
    let mut producer = producer.with_transaction_v2();

    // The coordinator's partition gets an in-sync follower that does not fetch yet.
    cluster.commit_metadata(&partition_change(&TRANSACTION_STATE, None, &[1, 0], &[1, 0]));
    let concurrent_produce = async {
        let topics = broker.topics();
        let partition = topics.partition(TRANSACTION_STATE_TOPIC, 0).unwrap();
        wait_until("an unreplicated append", || {
            partition.with_log(|log| log.end_offset() > log.high_watermark())
        })
        .await;
        assert_eq!(broker.network.decompression_permits.available_permits(), permits);
        let mut client = cluster.nodes[1].client().await;
        assert_eq!(send(&mut client, &topic, record(), None).await, (0, 0));
        cluster.nodes[0].start_fetching();
    };
    assert_eq!(tokio::join!(producer.write(&topic, 0), concurrent_produce).0.unwrap(), (0, 1));
}

/// Leaves the transaction of `t` in `PrepareCommit` until broker 1 fetches its marker. The producer
/// has not written to [`PAYMENTS`].
async fn prepare_commit(is_transaction_v2: bool) -> (Cluster, TransactionalProducer) {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(&[0], &[]);
    cluster.commit_metadata(&topic_records(&PAYMENTS, &[0], &[]));
    cluster.commit_metadata(&topic_records(&TRANSACTION_STATE, &[0], &[]));
    let block = ProducerIdBlock::new(0, ProducerIdBlock::LENGTH).ok();
    cluster.nodes[0].quorum().producer_ids.handle_allocation_response(block);
    let producer =
        TransactionalProducer::init(cluster.nodes[0].address, "t", 10 * MINUTE_MS).await.unwrap();
    let mut producer = if is_transaction_v2 { producer.with_transaction_v2() } else { producer };
    assert_eq!(producer.write(&topic, 0).await.unwrap(), (0, 0));
    cluster.commit_metadata(&partition_change(&topic, None, BOTH_REPLICAS, BOTH_REPLICAS));
    assert_eq!(producer.end(true).await.unwrap(), 0);
    producer.sequence = 0;
    (cluster, producer)
}

#[tokio::test]
async fn produce_returns_concurrent_transactions_from_version_12_after_the_retry_timeout() {
    let (_cluster, mut version_11) = prepare_commit(false).await;
    let (code, _) = version_11.produce(&PAYMENTS, 0).await.unwrap();
    assert_eq!(code, ErrorCode::NotEnoughReplicas.code());

    let (_cluster, mut version_12) = prepare_commit(true).await;
    let started = Instant::now();
    let produced = timeout(Duration::from_secs(20), version_12.produce(&PAYMENTS, 0)).await;
    let (code, _) = produced.expect("the retries end").unwrap();
    assert_eq!(code, ErrorCode::ConcurrentTransactions.code());
    assert!(started.elapsed() >= RETRY_TIMEOUT);
}

#[tokio::test]
async fn a_retry_adds_the_partition_once_the_previous_transaction_is_complete() {
    let (mut cluster, TransactionalProducer { id, epoch, .. }) = prepare_commit(true).await;
    let broker = std::sync::Arc::clone(&cluster.nodes[0].broker);
    let (topics, now) = (broker.topics(), broker.replicas.timestamp());
    let producer = BatchProducer { id, epoch, sequence: 0, transactional: true };
    let records = batch_from(producer, &[1], 1).unwrap();
    let request =
        produce(&PAYMENTS, 0, records).with_transactional_id(Some(StrBytes::from("t").into()));
    let header = RequestHeader::default().with_request_api_version(12);
    let context = Context::new(&header, cluster.nodes[0].address.ip(), topics.image(), 1, 1);
    let mut exchange = ProduceOrder::default().begin(request, &context);
    let validator = &topics.by_name("payments").unwrap().config.validator;
    let partition = topics.partition("payments", 0).unwrap();
    let mut run_next_call = async || {
        let (id, reply) = match exchange.next_call().unwrap() {
            (id, Call::Admission(call)) => (id, broker.coordinators.verify(call).await),
            (id, Call::Append(call)) => (
                id,
                partition.append(call.validate_with(validator, now, &mut Codec(usize::MAX))).reply,
            ),
            (_, call) => panic!("{call:?}"),
        };
        exchange.complete(id, reply);
    };

    // The retry is not run before the marker is replicated, however long that takes.
    run_next_call().await;
    run_next_call().await;
    assert_eq!(broker.coordinators.transaction_counts(), (1, 1));
    assert!(!broker.coordinators.has_open_transaction(&topics, "t"));
    cluster.nodes[1].start_fetching();
    wait_until("the marker", || broker.coordinators.transaction_counts() == (1, 0)).await;
    run_next_call().await;
    assert!(broker.coordinators.has_open_transaction(&topics, "t"));
    run_next_call().await;
    assert_eq!(partition.with_log(|log| log.end_offset()), 1);
}
