//! Brokers that replicate over TCP. The test acts as their controller and writes their metadata.

use crate::args::Args;
use crate::broker::Broker;
use crate::metadata::{MetadataSource, Quorum};
use crate::partition::Partition;
use crate::self_test::client::{Client, Failure, TestTopic};
use crate::tests::crash::Directory;
use clap::Parser;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::{
    ConfigRecord, EndpointEntry, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, Secret, TopicRecord,
};
use kafka_protocol::protocol::StrBytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Cluster {
    /// The broker with id `i` is at index `i`.
    pub(super) nodes: Vec<Node>,
    /// Reserves the controller address. No connection is accepted on it.
    controller_listener: TcpListener,
}

pub(super) struct Node {
    pub(super) broker: Arc<Broker>,
    pub(super) address: SocketAddr,
    pub(super) directory: Directory,
    loader: MetadataLoader,
    /// The task of the replica fetchers. While it is `None`, the broker replicates nothing.
    fetchers: Option<JoinHandle<()>>,
}

/// Waits until a condition holds.
pub(crate) async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let waited = timeout(TIMEOUT, async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.expect(what);
}

fn directory_name() -> String {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    format!("replica-{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

impl Cluster {
    /// Starts one broker for each list of extra arguments. No broker runs replica fetchers yet.
    pub(super) async fn start(arguments: &[&[&str]]) -> Self {
        let controller_listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let mut cluster = Self { nodes: Vec::new(), controller_listener };
        for (id, arguments) in arguments.iter().enumerate() {
            let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
            let directory = Directory::new(&directory_name()).unwrap();
            let broker = cluster.broker(id, &directory, arguments);
            let (address, loader) = (listener.local_addr().unwrap(), MetadataLoader::new());
            tokio::spawn(Arc::clone(&broker).run(listener));
            cluster.nodes.push(Node { broker, address, directory, loader, fetchers: None });
        }
        let ports: Vec<_> = cluster.nodes.iter().map(|node| node.address.port()).collect();
        for node in &mut cluster.nodes {
            for (broker_id, &port) in (0..).zip(&ports) {
                let (name, host, rack) =
                    ("PLAINTEXT".into(), "127.0.0.1".into(), format!("{broker_id}"));
                let listeners = [EndpointEntry { name, host, port, ..EndpointEntry::default() }];
                let (end_points, rack) = ((&listeners).into(), Some(rack.as_str().into()));
                let record =
                    RegisterBrokerRecord { broker_id, end_points, rack, ..Default::default() };
                assert!(node.loader.load_records(0, [record.into()]).is_empty());
            }
            node.broker.publisher.open(&node.loader.publish().unwrap()).unwrap();
        }
        cluster
    }

    fn broker(&self, id: usize, directory: &Directory, arguments: &[&str]) -> Arc<Broker> {
        let controllers = self.controller_listener.local_addr().unwrap();
        let command_line = format!(
            "broker --controllers {controllers} --cluster-id MkU3OEVBNTcwNTJENDM2Qg --id {id} \
             --config replica.fetch.backoff.ms=10 --config replica.fetch.wait.max.ms=20 --data-dir"
        );
        let argv = command_line.split_whitespace().chain(directory.path().to_str());
        let broker = Broker::new(Args::parse_from(argv.chain(arguments.iter().copied()))).unwrap();
        broker.replicas.update(|replication, _| replication.set_broker_epoch(0));
        Arc::new(broker)
    }

    /// Starts a broker from a copy of node `id`'s files, with that node's metadata plus `changes`.
    pub(super) fn reopen(
        &self,
        id: usize,
        changes: &[MetadataRecord<'_>],
    ) -> (Arc<Broker>, Directory) {
        self.reopen_from(id, &self.nodes[id].directory, changes)
    }

    /// Like [`Self::reopen`], from a copy of other files.
    pub(super) fn reopen_from(
        &self,
        id: usize,
        files: &Directory,
        changes: &[MetadataRecord<'_>],
    ) -> (Arc<Broker>, Directory) {
        let directory = files.copy_as_if_crashed(&directory_name()).unwrap();
        (self.open(id, &directory, changes).unwrap(), directory)
    }

    /// Starts a broker on this directory, with the metadata of node `id` plus `changes`.
    pub(super) fn open(
        &self,
        id: usize,
        directory: &Directory,
        changes: &[MetadataRecord<'_>],
    ) -> Result<Arc<Broker>, Failure> {
        let (broker, mut loader) = (self.broker(id, directory, &[]), self.nodes[id].loader.clone());
        assert!(loader.load_records(0, changes.iter().copied()).is_empty());
        broker.publisher.open(&loader.publish().unwrap().from_empty())?;
        Ok(broker)
    }

    /// Applies these records on every broker, as if the metadata log had committed them.
    pub(super) fn commit_metadata(&mut self, records: &[MetadataRecord<'_>]) {
        self.nodes.iter_mut().for_each(|node| node.apply(records));
    }

    /// Creates the topic `orders_topic` with one partition, which the first replica leads.
    pub(super) fn create(&mut self, replicas: &[i32], configs: &[(&str, &str)]) -> TestTopic {
        let topic = orders_topic(7);
        self.commit_metadata(&topic_records(&topic, replicas, configs));
        topic
    }

    /// Waits until these brokers have the same batches, all of them committed.
    pub(super) async fn await_convergence(&self, broker_ids: [usize; 2], end_offset: i64) {
        let replicas = broker_ids.map(|id| self.nodes[id].replica());
        let is_committed = |it: &Arc<Partition>| {
            it.with_log(|log| (log.end_offset(), log.high_watermark())) == (end_offset, end_offset)
        };
        wait_until("the replicas converge", || replicas.iter().all(is_committed)).await;
        assert!(log_bytes(&replicas[0]) == log_bytes(&replicas[1]));
    }
}

impl Node {
    pub(super) fn apply(&mut self, records: &[MetadataRecord<'_>]) {
        assert!(self.loader.load_records(0, records.iter().copied()).is_empty());
        self.broker.publisher.apply(&self.loader.publish().unwrap());
    }

    pub(super) fn start_fetching(&mut self) {
        let replicator = self.quorum().replicator();
        self.fetchers.get_or_insert_with(|| tokio::spawn(replicator.run()));
    }

    pub(super) fn quorum(&self) -> &Quorum {
        let MetadataSource::Quorum(quorum) = &self.broker.metadata_source else {
            panic!("a single node")
        };
        quorum
    }

    pub(super) fn replica(&self) -> Arc<Partition> {
        Arc::clone(self.broker.topics().partition("orders", 0).unwrap())
    }

    pub(super) async fn client(&self) -> Client {
        Client::connect(self.address).await.unwrap()
    }
}

pub(super) fn log_bytes(partition: &Partition) -> Vec<u8> {
    partition.log().bytes()
}

pub(super) const fn orders_topic(id: u128) -> TestTopic {
    TestTopic { id: TopicId::from_u128(id), name: StrBytes::from_static_str("orders") }
}

pub(super) fn topic_records<'a>(
    topic: &'a TestTopic,
    replicas: &'a [i32],
    configs: &[(&'a str, &'a str)],
) -> Vec<MetadataRecord<'a>> {
    let (topic_id, name, leader) = (topic.id, topic.name.as_str().into(), replicas[0]);
    let (replicas, isr) = (replicas.into(), replicas.into());
    let partition = PartitionRecord { topic_id, replicas, isr, leader, ..Default::default() };
    let configs = configs.iter().map(|&(key, value)| {
        let (resource_name, value) = (topic.name.as_str().into(), Secret(Some(value.into())));
        ConfigRecord { resource_type: 2, resource_name, name: key.into(), value }.into()
    });
    [TopicRecord { name, topic_id }.into(), partition.into()].into_iter().chain(configs).collect()
}

/// A `PartitionChangeRecord`. Setting a leader, even the current one, bumps the leader epoch.
pub(super) fn partition_change<'a>(
    topic: &TestTopic,
    leader: Option<i32>,
    replicas: &'a [i32],
    isr: &'a [i32],
) -> [MetadataRecord<'a>; 1] {
    let (replicas, isr) = (Some(replicas.into()), Some(isr.into()));
    let leader = leader.unwrap_or(PartitionChangeRecord::NO_LEADER_CHANGE);
    [PartitionChangeRecord { topic_id: topic.id, leader, replicas, isr, ..Default::default() }
        .into()]
}
