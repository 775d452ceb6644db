//! What an operator does with a broker: configs, log directories and metrics.

mod broker_configs;
mod log_dirs;
mod metrics;

use super::crash::Directory;
use super::{Args, TestBroker};
use crate::self_test::client::Client;
use clap::Parser;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::{
    ConfigRecord, EndpointEntry, FeatureLevelRecord, MetadataRecord, PartitionRecord,
    RegisterBrokerRecord, Secret, TopicRecord,
};
use kafka_protocol::protocol::StrBytes;

/// Broker 7 of a cluster, with a client. The test writes its metadata, and it knows no controller.
struct Member {
    test_broker: TestBroker,
    client: Client,
    loader: MetadataLoader,
    directory: Directory,
}

impl Member {
    /// The topic `orders` has partition 0 on this broker, and partition 1 on broker 8.
    async fn start(name: &str, options: &str) -> Self {
        let directory = Directory::new(name).unwrap();
        let line =
            format!("b --controllers 127.0.0.1:1 --cluster-id c --id 7 {options} --data-dir");
        let args = Args::parse_from(line.split_whitespace().chain(directory.path().to_str()));
        let (test_broker, _server) = TestBroker::start(args.with_configs()).await.unwrap();
        let (mut loader, topic_id) = (MetadataLoader::new(), TopicId::from_u128(9));
        let mut load = |record: MetadataRecord<'_>| {
            assert!(loader.load_records(0, [record]).is_empty());
        };
        load(metadata_version(30));
        load(TopicRecord { name: "orders".into(), topic_id }.into());
        let listeners = [EndpointEntry { name: "PLAINTEXT".into(), ..EndpointEntry::default() }];
        for (partition_id, leader) in [(0, 7), (1, 8)] {
            let (end_points, ids) = ((&listeners).into(), [leader]);
            load(
                RegisterBrokerRecord { broker_id: leader, end_points, ..Default::default() }.into(),
            );
            let (replicas, isr) = ((&ids).into(), (&ids).into());
            let record = PartitionRecord { topic_id, partition_id, ..Default::default() };
            load(PartitionRecord { replicas, isr, leader, ..record }.into());
        }
        test_broker.broker.replicas.update(|replication, _| replication.set_broker_epoch(0));
        test_broker.broker.publisher.open(&loader.publish().unwrap()).unwrap();
        let client = Client::connect(test_broker.address).await.unwrap();
        Self { test_broker, client, loader, directory }
    }

    fn apply(&mut self, record: &MetadataRecord<'_>) {
        assert!(self.loader.load_records(0, [*record]).is_empty());
        self.test_broker.broker.publisher.apply(&self.loader.publish().unwrap());
    }

    fn set_config(&mut self, (resource_type, resource): (i8, &str), name: &str, value: &str) {
        let (resource_name, value) = (resource.into(), Secret(Some(value.into())));
        self.apply(&ConfigRecord { resource_type, resource_name, name: name.into(), value }.into());
    }

    fn log_dir(&self) -> String {
        self.directory.path().display().to_string()
    }
}

fn metadata_version(feature_level: i16) -> MetadataRecord<'static> {
    FeatureLevelRecord { name: "metadata.version".into(), feature_level }.into()
}

fn str_bytes(string: &str) -> StrBytes {
    StrBytes::from_string(string.to_owned())
}
