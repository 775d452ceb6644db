//! The markers for a leader that writes only some of them within the time limit of a request.

use super::super::MINUTE_MS;
use super::super::cluster::{Cluster, orders_topic, topic_records};
use super::{TRANSACTION_STATE, eventually};
use crate::net::frame;
use crate::self_test::transactional::TransactionalProducer;
use bytes::BytesMut;
use kafka_coordination::metadata::record::{
    EndpointEntry, MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
    TopicRecord,
};
use kafka_coordination::producer::ProducerIdBlock;
use kafka_coordination::wire::transaction::{markers, markers_response};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ApiKey, ApiVersionsResponse, DescribeTransactionsRequest,
    RequestKind, ResponseKind, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const ID: &str = "t";
const PARTITIONS: i32 = 1_200;

/// A broker that the test plays.
struct Leader {
    listener: TcpListener,
    connection: Option<TcpStream>,
}

impl Leader {
    async fn register(cluster: &mut Cluster, broker_id: i32) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (name, host) = ("PLAINTEXT".into(), "127.0.0.1".into());
        let listeners = [EndpointEntry { name, host, port, ..EndpointEntry::default() }];
        let end_points = (&listeners).into();
        let record = RegisterBrokerRecord { broker_id, end_points, ..Default::default() };
        cluster.commit_metadata(&[record.into()]);
        Self { listener, connection: None }
    }

    async fn next_request(&mut self) -> (Preamble, WriteTxnMarkersRequest) {
        loop {
            if self.connection.is_none() {
                self.connection = Some(self.listener.accept().await.unwrap().0);
            }
            let frame = frame::read(self.connection.as_mut().unwrap(), 1 << 20).await;
            let frame = frame.unwrap().unwrap();
            let preamble = Preamble::read(&frame).unwrap();
            if let RequestKind::WriteTxnMarkers(request) = decode_request(frame).unwrap().1 {
                return (preamble, request);
            }
            let api = ApiVersion::default().with_api_key(ApiKey::WriteTxnMarkers as i16);
            let versions = ApiVersionsResponse::default();
            let versions = versions.with_api_keys(vec![api.with_max_version(2)]);
            self.respond(preamble, versions.into()).await;
        }
    }

    async fn respond(&mut self, preamble: Preamble, response: ResponseKind) {
        let mut bytes = BytesMut::new();
        encode_response(preamble, &response, &mut bytes).unwrap();
        frame::write(self.connection.as_mut().unwrap(), &bytes[..]).await.unwrap();
    }

    /// The coordinator gets no response, as after its time limit, and the test need not wait.
    fn time_out(&mut self) {
        self.connection = None;
    }

    /// Serves requests of at most `fitting` markers, until each partition has one. Returns how many
    /// requests have timed out.
    async fn write_all_markers(&mut self, fitting: usize) -> usize {
        let mut unmarked: BTreeSet<i32> = (0..PARTITIONS).collect();
        let mut timeouts = 0;
        while !unmarked.is_empty() {
            let request = timeout(Duration::from_secs(60), self.next_request()).await;
            let (preamble, request) = request.expect("a marker is not sent");
            if markers(&request).count() > fitting {
                timeouts += 1;
                assert!(timeouts < 20, "the requests keep more than {fitting} markers");
                self.time_out();
                continue;
            }
            let results = markers(&request).map(|(marker, topic, partition)| {
                assert!(unmarked.remove(&partition), "partition {partition} has its marker");
                (marker.producer.id, topic, partition, Ok(()))
            });
            self.respond(preamble, markers_response(results).into()).await;
        }
        timeouts
    }
}

/// Broker 0 commits a transaction whose partitions are all led by broker 1, which is returned.
async fn commit() -> (Cluster, Leader) {
    let mut cluster = Cluster::start(&[&[]]).await;
    let leader = Leader::register(&mut cluster, 1).await;
    let topic = orders_topic(7);
    let topic_id = topic.id;
    let mut records = vec![TopicRecord { name: topic.name.as_str().into(), topic_id }.into()];
    records.extend((0..PARTITIONS).map(|partition_id| {
        let (replicas, isr) = ((&[1, 2]).into(), (&[1, 2]).into());
        let led_by_1 = PartitionRecord { topic_id, leader: 1, ..Default::default() };
        MetadataRecord::from(PartitionRecord { partition_id, replicas, isr, ..led_by_1 })
    }));
    cluster.commit_metadata(&records);
    cluster.commit_metadata(&topic_records(&TRANSACTION_STATE, &[0], &[]));
    let node = &cluster.nodes[0];
    let block = ProducerIdBlock::new(0, ProducerIdBlock::LENGTH).ok();
    node.quorum().producer_ids.handle_allocation_response(block);

    let mut producer = TransactionalProducer::init(node.address, ID, 10 * MINUTE_MS).await.unwrap();
    let added = AddPartitionsToTxnTopic::default().with_name(topic.name.clone().into());
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(StrBytes::from_static_str(ID).into())
        .with_v3_and_below_producer_id(producer.id.into())
        .with_v3_and_below_producer_epoch(producer.epoch)
        .with_v3_and_below_topics(vec![added.with_partitions((0..PARTITIONS).collect())]);
    producer.client.call(3, &request).await.unwrap();
    assert_eq!(producer.end(true).await.unwrap(), 0);
    (cluster, leader)
}

async fn await_completion(cluster: &Cluster) {
    let mut client = cluster.nodes[0].client().await;
    let describe = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![StrBytes::from_static_str(ID).into()]);
    eventually("the transaction ends", async || {
        let response = client.call(0, &describe).await.unwrap();
        response.transaction_states[0].transaction_state.as_str() == "CompleteCommit"
    })
    .await;
}

#[tokio::test]
async fn a_transaction_ends_however_few_markers_fit_into_the_time_limit() {
    // With 30 ms for a write, 1,000 markers fit.
    for fitting in [1_000, 100, 20] {
        let (cluster, mut leader) = commit().await;
        let timeouts = leader.write_all_markers(fitting).await;
        assert_eq!(timeouts == 0, fitting == 1_000, "{timeouts} timeouts");
        await_completion(&cluster).await;
    }
}

#[tokio::test]
async fn markers_do_not_wait_in_turn_for_a_former_leader_that_hangs() {
    let (mut cluster, mut former) = commit().await;
    let mut leader = Leader::register(&mut cluster, 2).await;
    former.next_request().await;
    let topic_id = orders_topic(7).id;
    let moves = (0..PARTITIONS).map(|partition_id| {
        PartitionChangeRecord { topic_id, partition_id, leader: 2, ..Default::default() }.into()
    });
    cluster.commit_metadata(&moves.collect::<Vec<_>>());
    // A further request to this leader would hang for 30 seconds.
    former.time_out();
    let written = timeout(Duration::from_secs(25), leader.write_all_markers(usize::MAX)).await;
    written.expect("markers still wait for the former leader");
    await_completion(&cluster).await;
}
