//! While the writes to one file are held, a broker with two workers serves the requests that do not
//! need that file.

use super::cluster::{Cluster, topic_records, wait_until};
use super::coordinators::{PAYMENTS, TRANSACTION_STATE};
use super::{BOTH_REPLICAS, MINUTE_MS, TWO_BROKERS, delete_records, record, send};
use crate::args::Args;
use crate::broker::Broker;
use crate::self_test::TestBroker;
use crate::self_test::client::{Client, TestTopic, encode, produce};
use crate::self_test::fetcher::Fetcher;
use crate::self_test::member::Member;
use crate::self_test::transactional::TransactionalProducer;
use crate::storage::disk::hold::Hold;
use crate::tests::configs::create_with;
use crate::tests::crash::Directory;
use crate::{metrics, scheduler, tasks};
use kafka_coordination::producer::ProducerIdBlock;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, DescribeLogDirsRequest, FetchRequest,
    InitProducerIdRequest, ListGroupsRequest, MetadataRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// More than the 512 blocking threads that a runtime has by default.
const MANY: usize = 600;
/// More than there are workers.
const FEW: usize = 4;

fn on_two_workers(test: impl Future<Output = ()>) {
    tasks::runtime_builder().worker_threads(2).build().unwrap().block_on(test);
}

fn hold_log(directory: &Directory, topic: &str) -> Hold {
    Hold::new(&directory.path().join(format!("{topic}-0/00000000000000000000.log")))
}

/// The first partition of each topic, from its start.
fn fetch(topics: &[&TestTopic]) -> FetchRequest {
    let partitions = vec![FetchPartition::default().with_partition_max_bytes(1 << 20)];
    let topic = FetchTopic::default().with_partitions(partitions);
    let topics = topics.iter().map(|it| topic.clone().with_topic(it.name.clone().into()));
    FetchRequest::default().with_topics(topics.collect())
}

fn auto_create(name: &'static str) -> MetadataRequest {
    let name = Some(StrBytes::from_static_str(name).into());
    let topics = vec![MetadataRequestTopic::default().with_name(name)];
    MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(true)
}

/// The connections whose requests wait for the held file.
struct Waiters {
    broker: Arc<Broker>,
    address: SocketAddr,
    clients: Vec<Client>,
}

impl Waiters {
    fn new(broker: &Arc<Broker>, address: SocketAddr) -> Self {
        Self { broker: Arc::clone(broker), address, clients: Vec::new() }
    }

    /// Sends a request on `count` new connections, and waits until the broker has read all.
    async fn add<R: Request>(&mut self, count: usize, version: i16, request: &R) {
        let key = kafka_protocol::messages::ApiKey::try_from(R::KEY).unwrap();
        let (name, counters) = (format!("{key:?}"), &self.broker.stats.requests);
        let received = || counters.requests().find(|it| it.0 == name).map_or(0, |it| it.1);
        let expected = received() + count as u64;
        for _ in 0..count {
            let mut client = Client::connect(self.address).await.unwrap();
            client.send(&encode(version, 0, request).unwrap()).await.unwrap();
            self.clients.push(client);
        }
        wait_until("the requests arrive", || received() >= expected).await;
    }

    /// Asserts that others are served while the file is held, and the waiters after that.
    async fn assert_only_they_wait(self, hold: Hold, other: &TestTopic) {
        let mut client = Client::connect(self.address).await.unwrap();
        assert_eq!(client.call(0, &ApiVersionsRequest::default()).await.unwrap().error_code, 0);
        let metadata = client.call(12, &MetadataRequest::default().with_topics(None)).await;
        assert!(metadata.unwrap().topics.iter().any(|it| other.id == it.topic_id.into()));
        assert_eq!(send(&mut client, other, record(), None).await.0, 0);
        hold.release();
        for mut client in self.clients {
            assert!(client.receive().await.unwrap().is_some());
        }
    }
}

/// The topic config that leaves the first records unflushed.
const UNFLUSHED: (&str, &str) = ("flush.messages", "1000");

/// A single node with two topics that have a record each. That of "slow" is not flushed.
async fn single_node(name: &str) -> (Directory, Waiters, [TestTopic; 2]) {
    let directory = Directory::new(name).unwrap();
    let data_dir = Some(directory.path().to_owned());
    let args = Args { data_dir, rebalance_delay_ms: 0, ..Args::default() };
    let (TestBroker { address, broker }, _server) = TestBroker::start(args).await.unwrap();
    let mut client = Client::connect(address).await.unwrap();
    let slow = create_with(&mut client, "slow", &[UNFLUSHED]).await.unwrap();
    let topics = [slow, client.create("other", 1).await.unwrap()];
    for topic in &topics {
        assert_eq!(client.produce(topic, 0, record()).await.unwrap(), (0, 0));
    }
    (directory, Waiters::new(&broker, address), topics)
}

async fn stable_member(address: SocketAddr) -> Member {
    let mut member = Member::connect(address, "group").await.unwrap();
    assert_eq!(member.join().await.unwrap().error_code, 0);
    assert_eq!(member.sync(&[]).await.unwrap().error_code, 0);
    member
}

#[test]
fn a_held_append_stalls_only_the_requests_for_its_log() {
    on_two_workers(async {
        let (directory, mut waiters, [slow, other]) = single_node("held-append").await;
        let mut member = stable_member(waiters.address).await;
        let hold = hold_log(&directory, "slow");
        waiters.add(1, 12, &produce(&slow, 0, record())).await;
        wait_until("the write", || hold.is_reached()).await;
        waiters.add(MANY, 12, &produce(&slow, 0, record())).await;
        waiters.add(FEW, 12, &fetch(&[&slow])).await;
        waiters.add(FEW, 4, &DescribeLogDirsRequest::default().with_topics(None)).await;

        assert_eq!(member.heartbeat().await.unwrap(), 0);
        let groups = member.client.call(4, &ListGroupsRequest::default()).await.unwrap().groups;
        assert_eq!(groups.len(), 1);
        member.client.create("new", 1).await.unwrap();
        let mut fetcher = Fetcher::connect(waiters.address, 12).await.unwrap();
        let response = fetcher.fetch(&[(&other, 0, 0)]).await.unwrap();
        assert_eq!(response.partitions_with_records(), [0]);
        let size = format!(r#"log_size_bytes{{topic="slow",partition="0"}} {}"#, record().len());
        metrics::assert_has(&waiters.broker, &["group_members 1", &size]);
        waiters.assert_only_they_wait(hold, &other).await;
    });
}

#[test]
fn a_held_fsync_stalls_no_other_log() {
    on_two_workers(async {
        let (directory, waiters, [slow, other]) = single_node("held-fsync").await;
        let hold = hold_log(&directory, "slow");
        let mut client = Client::connect(waiters.address).await.unwrap();
        let deleted = tokio::spawn(async move { delete_records(&mut client, &slow, 1).await });
        wait_until("the fsync", || hold.is_reached()).await;
        waiters.assert_only_they_wait(hold, &other).await;
        assert_eq!(deleted.await.unwrap(), (0, 1));
    });
}

/// A single node fsyncs a log before it stores the log start offset that retention has raised.
#[test]
fn a_held_fsync_for_a_checkpoint_stalls_no_first_append_to_another_log() {
    on_two_workers(async {
        let (directory, waiters, _) = single_node("held-checkpoint").await;
        let mut client = Client::connect(waiters.address).await.unwrap();
        let expiring =
            create_with(&mut client, "expiring", &[UNFLUSHED, ("retention.bytes", "0")]).await;
        assert_eq!(client.produce(&expiring.unwrap(), 0, record()).await.unwrap(), (0, 0));
        let hold = Hold::new(&directory.path().join("expiring-0"));
        let broker = Arc::clone(&waiters.broker);
        let stored = spawn_blocking(move || {
            scheduler::enforce_retention(&broker.topics());
            broker.logs.checkpoint(&broker.replicas)
        });
        wait_until("the fsync", || hold.is_reached()).await;
        let new = client.create("new", 1).await.unwrap();
        waiters.assert_only_they_wait(hold, &new).await;
        stored.await.unwrap().unwrap();
        let starts = fs::read_to_string(directory.path().join("log-start-offset-checkpoint"));
        assert!(starts.unwrap().contains("expiring 0 1"));
    });
}

#[test]
fn a_held_append_of_a_coordinator_stalls_neither_metadata_nor_producers() {
    on_two_workers(async {
        let (directory, mut waiters, [_, other]) = single_node("held-coordinator").await;
        let mut member = stable_member(waiters.address).await;
        wait_until("a scrape", || waiters.broker.coordinators.group_stats().members == 1).await;
        let hold = hold_log(&directory, "__consumer_offsets");
        let left = tokio::spawn(async move { member.leave().await.unwrap() });
        wait_until("the write", || hold.is_reached()).await;
        waiters.add(FEW, 4, &ListGroupsRequest::default()).await;
        // The controller stays locked until the coordinator has seen the new topic.
        let topic = CreatableTopic::default().with_name(StrBytes::from_static_str("new").into());
        let topics = vec![topic.with_num_partitions(1).with_replication_factor(1)];
        waiters.add(1, 7, &CreateTopicsRequest::default().with_topics(topics)).await;
        wait_until("the topic", || waiters.broker.topics().by_name("new").is_some()).await;
        waiters.add(FEW, 12, &auto_create("missing")).await;
        metrics::assert_has(&waiters.broker, &["group_members 1"]);
        waiters.assert_only_they_wait(hold, &other).await;
        assert_eq!(left.await.unwrap(), 0);
    });
}

#[test]
fn a_held_journal_stalls_only_new_topics_and_producer_ids() {
    on_two_workers(async {
        let (directory, mut waiters, [_, other]) = single_node("held-journal").await;
        let hold = Hold::new(&directory.path().join("metadata.journal"));
        waiters.add(FEW, 4, &InitProducerIdRequest::default().with_transactional_id(None)).await;
        wait_until("the write", || hold.is_reached()).await;
        waiters.add(FEW, 12, &auto_create("missing")).await;
        waiters.assert_only_they_wait(hold, &other).await;
    });
}

#[test]
fn a_held_append_of_a_follower_stalls_no_leader_on_its_broker() {
    on_two_workers(async {
        let mut cluster = Cluster::start(TWO_BROKERS).await;
        let orders = cluster.create(BOTH_REPLICAS, &[]);
        cluster.commit_metadata(&topic_records(&PAYMENTS, &[1], &[]));
        cluster.nodes[1].start_fetching();
        let (mut client, follower) = (cluster.nodes[0].client().await, &cluster.nodes[1]);
        assert_eq!(send(&mut client, &orders, record(), Some(MINUTE_MS)).await, (0, 0));
        let hold = hold_log(&follower.directory, "orders");
        assert_eq!(send(&mut client, &orders, record(), None).await, (0, 1));
        wait_until("the write", || hold.is_reached()).await;
        let mut waiters = Waiters::new(&follower.broker, follower.address);
        waiters.add(FEW, 12, &fetch(&[&orders])).await;
        waiters.assert_only_they_wait(hold, &PAYMENTS).await;
        cluster.await_convergence([0, 1], 2).await;
    });
}

#[test]
fn a_held_marker_stalls_no_other_transaction_of_its_coordinator() {
    on_two_workers(async {
        let mut cluster = Cluster::start(TWO_BROKERS).await;
        // The timestamp of the marker must not roll the segment.
        let orders = cluster.create(&[0], &[("segment.ms", &i64::MAX.to_string())]);
        cluster.commit_metadata(&topic_records(&PAYMENTS, &[0], &[]));
        cluster.commit_metadata(&topic_records(&TRANSACTION_STATE, BOTH_REPLICAS, &[]));
        cluster.nodes[1].start_fetching();
        let leader = &cluster.nodes[0];
        let block = ProducerIdBlock::new(0, ProducerIdBlock::LENGTH).ok();
        leader.quorum().producer_ids.handle_allocation_response(block);
        let begin = async |id, topic| {
            let producer = TransactionalProducer::init(leader.address, id, 10 * MINUTE_MS).await;
            let mut producer = producer.unwrap();
            assert_eq!(producer.write(topic, 0).await.unwrap(), (0, 0));
            producer
        };
        let mut slow = begin("slow", &orders).await;
        let hold = hold_log(&leader.directory, "orders");
        assert_eq!(slow.end(true).await.unwrap(), 0);
        wait_until("the marker", || hold.is_reached()).await;

        let payments = PAYMENTS;
        assert_eq!(begin("other", &payments).await.end(true).await.unwrap(), 0);
        let open = || leader.broker.coordinators.transaction_counts().1;
        wait_until("the other transaction completes", || open() == 1).await;
        hold.release();
        wait_until("both complete", || open() == 0).await;
    });
}
