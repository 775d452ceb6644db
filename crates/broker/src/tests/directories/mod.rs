//! The log directories of a member: whose they are, where logs go, and what a start and a stop do.

mod check;
mod migration;

use super::crash::Directory;
use crate::args::Args;
use crate::broker::Broker;
use crate::log::tests::reads::old_message;
use crate::self_test::client::{Client, TestTopic, batch};
use crate::storage::Store;
use crate::storage::disk::{self, injection};
use clap::Parser;
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::{
    EndpointEntry, FeatureLevelRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord,
    RemoveTopicRecord, TopicRecord,
};
use kafka_coordination::{LogDirectoryId, TopicId};
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::protocol::StrBytes;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpListener;

const CLEAN: &str = ".kafka_cleanshutdown";
const HEX: &str = "0123456789abcdef0123456789abcdef";
const OLD: TopicId = TopicId::from_u128(11);
const NEW: TopicId = TopicId::from_u128(12);

/// A topic's name, its id, and for each partition the directory that the metadata assigns.
type Topic<'a> = (&'a str, TopicId, &'a [LogDirectoryId]);
const ANY: LogDirectoryId = LogDirectoryId::UNASSIGNED;
const ORDERS: Topic<'static> = ("orders", OLD, &[ANY; 2]);

/// Broker 7, which leads all partitions. The test writes its metadata.
struct Member {
    broker: Arc<Broker>,
    loader: MetadataLoader,
}

impl Member {
    fn start(
        paths: &[PathBuf],
        options: &str,
        topics: &[Topic<'_>],
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let line = "b --controllers 127.0.0.1:1 --cluster-id c --id 7 --data-dir unused";
        let mut args = Args::parse_from(line.split(' ').chain(options.split_whitespace()));
        args.cluster.cluster_id = None;
        (args.data_dir, args.more_log_dirs) = (Some(paths[0].clone()), paths[1..].to_vec());
        let mut member =
            Self { broker: Arc::new(Broker::new(args)?), loader: MetadataLoader::new() };
        member.load(FeatureLevelRecord { name: "metadata.version".into(), feature_level: 30 });
        let listeners = [EndpointEntry { name: "PLAINTEXT".into(), ..EndpointEntry::default() }];
        let end_points = (&listeners).into();
        member.load(RegisterBrokerRecord { broker_id: 7, end_points, ..Default::default() });
        for topic in topics {
            member.load_topic(*topic);
        }
        member.broker.replicas.update(|replication, _| replication.set_broker_epoch(0));
        member.broker.publisher.open(&member.loader.publish().unwrap())?;
        Ok(member)
    }

    fn load<'a>(&mut self, record: impl Into<MetadataRecord<'a>>) {
        assert!(self.loader.load_records(0, [record.into()]).is_empty());
    }

    fn load_topic(&mut self, (name, topic_id, directories): Topic<'_>) {
        self.load(TopicRecord { name: name.into(), topic_id });
        for (partition_id, directory) in (0..).zip(directories.chunks(1)) {
            let (replicas, isr, directories) = ((&[7]).into(), (&[7]).into(), directory.into());
            let record =
                PartitionRecord { topic_id, partition_id, leader_epoch: 9, ..Default::default() };
            self.load(PartitionRecord { replicas, isr, directories, leader: 7, ..record });
        }
    }

    fn apply(&mut self) {
        self.broker.publisher.apply(&self.loader.publish().unwrap());
    }

    fn store(&self) -> &Store {
        self.broker.logs.store.as_ref().unwrap()
    }

    async fn connect(&self) -> Client {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(Arc::clone(&self.broker).run(listener));
        Client::connect(address).await.unwrap()
    }

    /// Appends three records to each partition.
    async fn produce(&self, client: &mut Client, (name, id, partitions): Topic<'_>) {
        let topic = TestTopic { id, name: StrBytes::from_string(name.to_owned()) };
        for (index, _) in (0..).zip(partitions) {
            let records = batch(&[self.broker.replicas.timestamp().as_millis(); 3], 1).unwrap();
            assert_eq!(client.produce(&topic, index, records).await.unwrap().0, 0);
        }
    }

    fn stop(&self) -> std::io::Result<()> {
        self.broker.publisher.close().and_then(|()| self.store().mark_clean_shutdown(40))
    }

    /// The log start offset and the log end offset of partition 0.
    fn offsets(&self, topic: &str) -> (i64, i64) {
        let offsets = self.broker.topics().partition(topic, 0).unwrap().log().state.offsets();
        (offsets.start, offsets.end)
    }
}

fn paths(root: &Directory) -> [PathBuf; 2] {
    ["a", "b"].map(|name| root.path().join(name))
}

fn write(root: &Directory, name: &str, content: &str) {
    let path = root.path().join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// Two directories as `kafka-storage.sh` leaves them, with the ids 1001 and 1002.
fn formatted(name: &str) -> Directory {
    let root = Directory::new(name).unwrap();
    for (name, id) in [("a", 1001), ("b", 1002)] {
        let id = LogDirectoryId::from_u128(id);
        let content = format!("cluster.id=c\ndirectory.id={id}\nnode.id=7\nversion=1\n");
        write(&root, &format!("{name}/meta.properties"), &content);
    }
    root
}

/// Directories after a clean stop, with three records in `a/orders-0` and in `b/orders-1`.
async fn with_orders(name: &str) -> Directory {
    let root = formatted(&format!("{name}-written"));
    let member = Member::start(&paths(&root), "", &[ORDERS]).unwrap();
    member.produce(&mut member.connect().await, ORDERS).await;
    member.stop().unwrap();
    root.copy_as_if_crashed(name).unwrap()
}

/// The folders in a directory, without the unique part of their names.
fn folders(directory: &Path) -> Vec<String> {
    let names = disk::names(directory).unwrap().into_iter();
    let mut names: Vec<_> = names
        .filter(|name| directory.join(name).is_dir())
        .map(|name| match name.rsplit_once('.') {
            Some((log, rest)) => format!("{log}{}", &rest[HEX.len()..]),
            None => name,
        })
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn a_new_log_goes_to_its_assigned_directory_or_else_to_the_emptiest() {
    let second = LogDirectoryId::from_u128(1002);
    let topic = ("t", OLD, &[second, second, ANY, LogDirectoryId::from_u128(5000)][..]);
    for (is_cordoned, expected) in [(false, [&[2, 3][..], &[0, 1]]), (true, [&[], &[0, 1, 2, 3]])] {
        let root = formatted("placed");
        let cordoned = format!("--config cordoned.log.dirs={}", paths(&root)[0].display());
        let options = if is_cordoned { &cordoned } else { "" };
        let member = Member::start(&paths(&root), options, &[topic]).unwrap();
        let mut client = member.connect().await;
        member.produce(&mut client, topic).await;
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let described = client.call(4, &request).await.unwrap().results;
        assert_eq!(described.len(), 2);
        for ((path, expected), described) in paths(&root).iter().zip(expected).zip(described) {
            assert_eq!(
                folders(path),
                expected.iter().map(|it| format!("t-{it}")).collect::<Vec<_>>()
            );
            let partitions = described.topics.iter().flat_map(|it| &it.partitions);
            assert_eq!(partitions.map(|it| it.partition_index).collect::<Vec<_>>(), expected);
            assert_eq!(Path::new(&*described.log_dir), path);
            assert!((1..=described.total_bytes).contains(&described.usable_bytes));
        }
    }
}

#[tokio::test]
async fn a_shutdown_is_clean_only_if_it_was_in_every_directory() {
    let root = with_orders("clean").await;
    let previous_epoch = || Store::open_member(&paths(&root), 7, None).unwrap().previous_epoch();
    assert_eq!(previous_epoch(), Some(40));
    let running = root.copy_as_if_crashed("clean-running").unwrap();
    let member = Member::start(&paths(&running), "", &[ORDERS]).unwrap();
    assert_eq!(member.offsets("orders"), (0, 3));
    assert!(paths(&running).iter().all(|path| !path.join(CLEAN).exists()));
    fs::remove_file(root.path().join("b").join(CLEAN)).unwrap();
    assert_eq!(previous_epoch(), None);
}

#[tokio::test]
async fn a_clean_start_and_stop_do_no_file_operation_for_an_unchanged_log() {
    let mut operations = Vec::new();
    for partitions in [&[ANY; 2][..], &[ANY; 12]] {
        let (root, topic) = (formatted("unchanged"), ("t", OLD, partitions));
        let member = Member::start(&paths(&root), "", &[topic]).unwrap();
        member.produce(&mut member.connect().await, topic).await;
        member.stop().unwrap();
        operations.push((0..1_000).find(|successes| {
            let copy = root.copy_as_if_crashed("unchanged-copy").unwrap();
            injection::fail_after(*successes, 1);
            let stopped = Member::start(&paths(&copy), "", &[topic]).map(|it| it.stop().is_ok());
            let has_no_failure = injection::has_pending_failures();
            injection::clear();
            has_no_failure && stopped.unwrap()
        }));
    }
    assert!(operations[0].is_some() && operations[0] == operations[1], "{operations:?}");
}

#[tokio::test]
async fn after_a_power_failure_at_any_step_of_a_stop_a_clean_directory_has_all_records() {
    for step in 0.. {
        let root = formatted("stopped");
        injection::track_flushes(root.path());
        let member = Member::start(&paths(&root), "", &[ORDERS]).unwrap();
        member.produce(&mut member.connect().await, ORDERS).await;
        injection::crash_after(step);
        let has_stopped = member.stop().is_ok();
        injection::clear();
        injection::power_failure(injection::Loss::DataAndNames);
        let is_clean = root.path().join("a").join(CLEAN).exists();
        let member = Member::start(&paths(&root), "", &[ORDERS]).unwrap();
        assert!(is_clean || !has_stopped, "step {step}");
        assert!(!is_clean || member.offsets("orders") == (0, 3), "step {step}");
        if has_stopped {
            break;
        }
    }
}

#[tokio::test]
async fn a_refused_start_changes_no_file() {
    let intact = with_orders("refused").await;
    let read = |name: &str| fs::read_to_string(intact.path().join(name)).unwrap();
    let (future, topic_id) =
        (format!("b/orders-0.{HEX}-future/x"), read("a/orders-0/partition.metadata"));
    for (name, content, named) in [
        (&*future, "", "Finish or cancel the move"),
        ("b/orders-0/partition.metadata", &topic_id, "a log of the same partition"),
        ("a/copy-0/partition.metadata", &topic_id, "a log of the same partition"),
        ("b/orders-1/partition.metadata", "version: 0\n", "partition.metadata: line 2"),
        ("b/orders-1/00000000000000000009.index", "", "00000000000000000009"),
        ("b/meta.properties", &read("a/meta.properties"), "the same directory.id"),
        ("b/meta.properties", "version=1\ncluster.id=d\nnode.id=7", "node 7 of cluster d"),
        ("b/meta.properties", "version=1\ncluster.id=c\nnode.id=8", "node 8 of cluster c"),
    ] {
        let root = intact.copy_as_if_crashed("refused-copy").unwrap();
        // A start would delete this one.
        write(&root, &format!("a/gone-0.{HEX}-delete/x"), "");
        write(&root, name, content);
        for name in ["a/lock", "b/lock", "b/.lock"] {
            fs::remove_file(root.path().join(name)).unwrap();
        }
        let before = root.contents();
        let error = Member::start(&paths(&root), "", &[ORDERS]).map(drop).unwrap_err().to_string();
        assert!(error.contains(named), "{name}: {error}");
        assert!(root.contents() == before, "{name}");
    }
    let missing = [intact.path().join("a"), intact.path().join("unmounted")];
    let error = Member::start(&missing, "", &[ORDERS]).map(drop).unwrap_err().to_string();
    assert!(error.contains("no meta.properties") && !missing[1].exists(), "{error}");
}

#[tokio::test]
async fn a_directory_from_zookeeper_gets_an_id_and_keeps_it() {
    let root = formatted("version-0");
    write(&root, "b/meta.properties", "#\r\nbroker.id=7\r\ncluster.id=c\r\nversion=0\r\n");
    let ids = |store: &Store| store.directories().map(|it| it.id.unwrap()).collect::<Vec<_>>();
    let member = Member::start(&paths(&root), "", &[]).unwrap();
    assert_eq!(ids(member.store())[0], LogDirectoryId::from_u128(1001));
    let copy = root.copy_as_if_crashed("version-0-copy").unwrap();
    assert_eq!(ids(&Store::open_member(&paths(&copy), 7, None).unwrap()), ids(member.store()));
}

#[tokio::test]
async fn the_empty_cluster_id_is_an_id_like_any_other() {
    for (stored, given, expected) in [
        (["", ""], None, Some("")),
        (["", "d"], None, None),
        (["d", ""], None, None),
        (["", ""], Some("d"), None),
        (["d", "d"], Some(""), None),
    ] {
        let root = Directory::new("empty-id").unwrap();
        for (name, id) in ["a/meta.properties", "b/meta.properties"].into_iter().zip(stored) {
            write(&root, name, &format!("version=1\ncluster.id={id}\nnode.id=7\n"));
        }
        match Store::open_member(&paths(&root), 7, given) {
            Ok(store) => assert_eq!(store.cluster_id(), expected, "{stored:?}"),
            Err(error) => {
                assert!(expected.is_none() && error.to_string().contains("belongs to"), "{error}");
            }
        }
    }
}

#[tokio::test]
async fn a_cluster_id_survives_the_rewrite_that_adds_the_directory_id() {
    // Kafka reads the file as Latin-1, also if an editor has written UTF-8.
    let foreign = [(r"\u00e9", "é"), ("é", "Ã©")];
    let ascii = [("", ""), (r"north\r", "north\r"), (r"a\\b ", r"a\b ")];
    for (value, id) in ascii.into_iter().chain(foreign) {
        let root = Directory::new("escaped-id").unwrap();
        write(&root, "a/meta.properties", &format!("version=1\ncluster.id={value}\nnode.id=7\n"));
        let member = Member::start(&paths(&root)[..1], "", &[]).unwrap();
        let copy = root.copy_as_if_crashed("escaped-id-copy").unwrap();
        let store = Store::open_member(&paths(&copy)[..1], 7, None).unwrap();
        assert_eq!([member.store().cluster_id(), store.cluster_id()], [Some(id); 2]);
        assert_eq!(store.first_directory_id(), member.store().first_directory_id());
    }
}

#[tokio::test]
async fn a_load_tells_an_old_message_format_from_damage() {
    const SEGMENT: &str = "a/orders-0/00000000000000000000.log";
    let intact = with_orders("old-format").await;
    let batch = fs::read(intact.path().join(SEGMENT)).unwrap();
    for magic in [0, 1] {
        let root = intact.copy_as_if_crashed("old-format-copy").unwrap();
        let path = root.path().join(SEGMENT);
        let mut bytes = [&*batch, &old_message(magic, 3)].concat();
        fs::write(&path, &bytes).unwrap();
        fs::remove_file(root.path().join("a").join(CLEAN)).unwrap();
        let member = Member::start(&paths(&root), "", &[ORDERS]).unwrap();
        let partition = Arc::clone(member.broker.topics().partition("orders", 0).unwrap());
        let load = || partition.load(|_, _| Ok(())).unwrap_err().to_string();
        let error = load();
        let expected = format!("{SEGMENT}: offset 3 has a message of the old format {magic}");
        assert!(error.contains(&expected) && !error.contains("damaged"), "{error}");
        // No CRC covers the magic byte of format 2.
        bytes[16] = magic;
        fs::write(&path, &bytes).unwrap();
        let error = load();
        assert!(error.contains("damaged at offset 0") && !error.contains("old format"), "{error}");
    }
}

#[tokio::test]
async fn a_start_sets_strays_aside_and_drops_their_checkpoints() {
    let root = with_orders("strays").await;
    write(&root, "a/log-start-offset-checkpoint", "0\n2\norders 0 2\ngone 0 2\n");
    write(&root, "a/cleaner-offset-checkpoint", "malformed");
    for name in
        ["__cluster_metadata-0/x", "lost+found/x", "unnamed-0/x.log", "new-0/partition.metadata"]
    {
        write(&root, &format!("a/{name}"), "");
    }
    write(&root, &format!("a/gone-0.{HEX}-delete/x"), "");
    let recreated = ("orders", NEW, &[ANY][..]);
    let member = Member::start(&paths(&root), "", &[recreated]).unwrap();
    member.store().delete_removed_logs().unwrap();
    member.produce(&mut member.connect().await, recreated).await;
    let kept =
        ["__cluster_metadata-0", "lost+found", "orders-0", "orders-0-stray", "unnamed-0-stray"];
    assert_eq!(folders(&paths(&root)[0]), kept);
    assert_eq!(folders(&paths(&root)[1]), ["orders-1-stray"]);
    assert_eq!(
        fs::read_to_string(root.path().join("a/cleaner-offset-checkpoint")).unwrap(),
        "0\n0\n"
    );
    let copy = root.copy_as_if_crashed("strays-copy").unwrap();
    assert_eq!(Member::start(&paths(&copy), "", &[recreated]).unwrap().offsets("orders"), (0, 3));
}

#[tokio::test]
async fn a_deleted_log_is_only_renamed_and_leaves_no_offset_to_the_next_of_its_name() {
    let root = with_orders("recreated").await;
    write(&root, "a/log-start-offset-checkpoint", "0\n1\norders 0 2\n");
    let mut member = Member::start(&paths(&root), "", &[ORDERS]).unwrap();
    assert_eq!(member.offsets("orders"), (2, 3));
    let recreated = ("orders", NEW, &[LogDirectoryId::from_u128(1001)][..]);
    member.load(RemoveTopicRecord { topic_id: OLD });
    member.load_topic(recreated);
    member.apply();
    member.produce(&mut member.connect().await, recreated).await;
    assert_eq!(folders(&paths(&root)[0]), ["orders-0", "orders-0-delete"]);
    let copy = root.copy_as_if_crashed("recreated-copy").unwrap();
    assert_eq!(Member::start(&paths(&copy), "", &[recreated]).unwrap().offsets("orders"), (0, 3));
    member.store().delete_removed_logs().unwrap();
    assert_eq!(paths(&root).map(|path| folders(&path)), [vec!["orders-0".to_owned()], vec![]]);
}
