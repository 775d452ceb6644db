//! Which starts are taken for ones under controllers that have lost their metadata.

use super::access_configs::loader;
use super::*;
use crate::broker::Broker;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::record::{
    MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use kafka_coordination::partition::checkpoint::encode_partition_metadata;
use std::fs;

const HEX: &str = "0123456789abcdef0123456789abcdef";
const ORDERS: TopicId = TopicId::from_u128(11);
const OTHER: TopicId = TopicId::from_u128(12);
/// The folder in which a broker of Kafka's keeps the metadata log.
const METADATA_LOG: Folder<'_> = ("a/__cluster_metadata-0", Some(TopicId::from_u128(1)));

/// A path in the log directory `a` or `b`, and the topic id in its `partition.metadata`.
type Folder<'a> = (&'a str, Option<TopicId>);

/// Whether broker 7 goes on to register, with these folders and this metadata.
async fn starts(name: &str, folders: &[Folder<'_>], records: Vec<MetadataRecord<'_>>) -> bool {
    let root = Directory::new(name).unwrap();
    let write = |folder: &str, file: &str, content: &str| {
        let folder = root.path().join(folder);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(file), content).unwrap();
    };
    for directory in ["a", "b"] {
        write(directory, "meta.properties", "version=1\ncluster.id=c\nnode.id=7\n");
    }
    for &(folder, topic_id) in folders {
        write(folder, "00000000000000000000.log", "");
        if let Some(topic_id) = topic_id {
            write(folder, "partition.metadata", &encode_partition_metadata(topic_id));
        }
    }
    let controller = FakeController::start(&[1]);
    let port = controller.node.port;
    let line = format!("b --controllers 127.0.0.1:{port} --cluster-id c --id 7 --data-dir");
    let mut args = Args::parse_from(line.split(' ').chain(root.path().join("a").to_str()));
    args.more_log_dirs.push(root.path().join("b"));
    let MetadataSource::Quorum(quorum) = Broker::new(args).unwrap().metadata_source else {
        panic!("a single node")
    };
    quorum.controller.quorum.send_modify(|state| {
        state.leader = Some(controller.node.clone());
        state.high_watermark = Some(0);
    });
    let mut loader = loader();
    assert!(loader.load_records(0, records).is_empty());
    *lock(&quorum.loader) = loader;
    let result = catch_up(&quorum, &lifecycle_config(&quorum, &advertised())).await;
    result.inspect_err(|it| assert!(it.to_string().contains("Keep this disk"), "{it}")).is_ok()
}

fn orders(topic_id: TopicId) -> Vec<MetadataRecord<'static>> {
    let replicas = (&[7]).into();
    let partition = PartitionRecord { topic_id, replicas, isr: replicas, ..Default::default() };
    vec![TopicRecord { name: "orders".into(), topic_id }.into(), partition.into()]
}

fn registration() -> Vec<MetadataRecord<'static>> {
    vec![RegisterBrokerRecord { broker_id: 7, ..Default::default() }.into()]
}

#[tokio::test]
async fn an_unknown_broker_with_only_unknown_topics_is_refused() {
    let released = format!("a/topics/{ORDERS}/0");
    for folder in [("a/orders-0", Some(ORDERS)), ("b/orders-1", Some(ORDERS)), (&*released, None)] {
        assert!(!starts("empty-controllers", &[folder], vec![]).await, "{folder:?}");
        assert!(!starts("same-topic-name", &[folder], orders(OTHER)).await, "{folder:?}");
    }
}

#[tokio::test]
async fn a_broker_without_replicas_starts() {
    assert!(starts("empty-directories", &[], vec![]).await);
    for (path, topic_id) in [
        (format!("a/orders-0.{HEX}-stray"), Some(ORDERS)),
        (format!("a/orders-0.{HEX}-delete"), Some(ORDERS)),
        (format!("a/topics/{ORDERS}/0.stray"), None),
        (format!("a/topics/{ORDERS}/0.deleted"), None),
        ("a/orders-0".to_owned(), None),
    ] {
        assert!(starts("no-replicas", &[(&path, topic_id)], vec![]).await, "{path}");
    }
}

#[tokio::test]
async fn an_unregistered_broker_starts_if_one_of_its_topics_exists() {
    let folders = [("a/deleted-0", Some(OTHER)), ("b/orders-0", Some(ORDERS))];
    assert!(starts("unregistered-broker", &folders, orders(ORDERS)).await);
}

#[tokio::test]
async fn a_registered_broker_starts_if_all_its_topics_were_deleted() {
    assert!(starts("all-topics-deleted", &[("a/orders-0", Some(ORDERS))], registration()).await);
}

#[tokio::test]
async fn a_broker_starts_on_a_directory_of_kafka() {
    assert!(starts("only-metadata-log", &[METADATA_LOG], vec![]).await);
    let records = registration().into_iter().chain(orders(ORDERS)).collect();
    assert!(starts("taken-over", &[METADATA_LOG, ("a/orders-0", Some(ORDERS))], records).await);
}
