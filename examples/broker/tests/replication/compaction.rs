//! A replica of a compacted topic that returns after its leader has removed a tombstone.

use super::cluster::{Cluster, log_bytes, partition_change, wait_until};
use super::{BOTH_REPLICAS, MINUTE_MS, TWO_BROKERS, send};
use crate::broker::Broker;
use crate::metadata::MetadataSource;
use crate::self_test::client::TestTopic;
use crate::storage::disk::injection;
use crate::tests::crash::Directory;
use kafka_coordination::producer::{BatchHeader, encode_records};
use std::fs;
use std::sync::Arc;

const FILE: &str = "caught-up-checkpoint";
const DELETED_KEY: &[u8] = b"deleted key";

struct Absence {
    cluster: Cluster,
    topic: TestTopic,
    /// The follower's files from before the tombstone.
    files: Directory,
}

impl Absence {
    async fn new(name: &str) -> Self {
        let mut cluster = Cluster::start(TWO_BROKERS).await;
        let configs = [("cleanup.policy", "compact"), ("delete.retention.ms", "0")];
        let topic = cluster.create(BOTH_REPLICAS, &configs);
        cluster.nodes[1].start_fetching();
        let (leader, follower) = (&cluster.nodes[0], &cluster.nodes[1]);
        let mut client = leader.client().await;
        let mut write = async |key: &[u8], value: Option<&[u8]>| {
            let header = BatchHeader::new(leader.broker.replicas.timestamp());
            let records = encode_records(header, [(key, value)]).unwrap().into();
            assert_eq!(send(&mut client, &topic, records, Some(MINUTE_MS)).await.0, 0);
        };
        write(DELETED_KEY, Some(b"value")).await;
        write(b"earlier", Some(b"value")).await;
        cluster.await_convergence([0, 1], 2).await;
        let (stopped, directory) = cluster.reopen(1, &[]);
        stopped.publisher.close().unwrap();
        let files = directory.copy_as_if_crashed(name).unwrap();

        // The follower's process goes on, so that the leader keeps nothing for it, like Kafka's.
        write(DELETED_KEY, None).await;
        write(b"later", Some(b"value")).await;
        assert!(has_deleted_key(&follower.broker));
        wait_until("the tombstone expires", || {
            leader.replica().reclaim(|_| true).unwrap();
            !has_deleted_key(&leader.broker)
        })
        .await;
        Self { cluster, topic, files }
    }

    /// Starts the follower on a copy of these files, outside the ISR.
    fn restart(&self, files: &Directory) -> (Arc<Broker>, Directory) {
        self.cluster.reopen_from(
            1,
            files,
            &partition_change(&self.topic, None, BOTH_REPLICAS, &[0]),
        )
    }
}

fn bytes(broker: &Broker) -> Vec<u8> {
    log_bytes(broker.topics().partition("orders", 0).unwrap())
}

fn has_deleted_key(broker: &Broker) -> bool {
    bytes(broker).windows(DELETED_KEY.len()).any(|it| it == DELETED_KEY)
}

/// Fetches until the follower has caught up or its disk fails. Returns whether it has caught up.
async fn fetch(broker: &Broker) -> bool {
    let MetadataSource::Quorum(quorum) = &broker.metadata_source else { panic!("a single node") };
    let has_caught_up = || broker.topics().partition("orders", 0).unwrap().log().end() == 4;
    tokio::select! {
        () = quorum.replicator().run() => unreachable!(),
        () = broker.replicas.run_timer() => unreachable!(),
        () = wait_until("the log end", || has_caught_up() || injection::is_failing()) => {}
    }
    has_caught_up()
}

#[tokio::test]
async fn a_replica_that_has_missed_a_tombstone_gets_the_leaders_log_through_a_crash_at_any_step() {
    let absence = Absence::new("missed-tombstone").await;
    for operations in 0.. {
        let (crashing, files) = absence.restart(&absence.files);
        assert!(has_deleted_key(&crashing));
        injection::crash_after(operations);
        let has_finished = fetch(&crashing).await;
        injection::clear();
        let (restarted, _files) = absence.restart(&files);
        assert!(fetch(&restarted).await);
        assert!(bytes(&restarted) == bytes(&absence.cluster.nodes[0].broker), "{operations}");
        if has_finished {
            break;
        }
    }
}

#[tokio::test]
async fn a_directory_without_a_valid_time_keeps_its_log() {
    let absence = Absence::new("no-caught-up-time").await;
    let path = absence.files.path().join(FILE);
    fs::remove_file(&path).unwrap();
    for content in [None, Some("0\norders 0 1\n")] {
        if let Some(content) = content {
            fs::write(&path, content).unwrap();
        }
        let (broker, files) = absence.restart(&absence.files);
        assert!(fetch(&broker).await && has_deleted_key(&broker));

        // It has a time from now on, which is written once while the partition is idle.
        let path = files.path().join(FILE);
        broker.logs.checkpoint_caught_up(&broker.topics());
        let entry = format!("0\n{} 0 4 ", absence.topic.id);
        assert!(fs::read_to_string(&path).unwrap().starts_with(&entry));
        fs::remove_file(&path).unwrap();
        broker.logs.checkpoint_caught_up(&broker.topics());
        assert!(!path.exists());
    }
}

#[tokio::test]
async fn a_start_that_cannot_read_the_times_changes_no_file() {
    let Absence { cluster, files, .. } = Absence::new("unreadable-caught-up-time").await;
    let (stopped, directory) = cluster.reopen_from(1, &files, &[]);
    stopped.publisher.close().unwrap();
    stopped.logs.store.as_ref().unwrap().mark_clean_shutdown(0).unwrap();
    let files = directory.copy_as_if_crashed("unreadable-caught-up-time-copy").unwrap();
    fs::remove_file(files.path().join(FILE)).unwrap();
    fs::create_dir(files.path().join(FILE)).unwrap();
    let before = files.contents();
    let error = cluster.open(1, &files, &[]).unwrap_err().to_string();
    assert!(error.contains(FILE) && files.contents() == before, "{error}");
}

#[tokio::test]
async fn the_static_cleanup_policy_applies_to_replication() {
    let mut cluster = Cluster::start(&[&["--config", "log.cleanup.policy=compact"], &[]]).await;
    cluster.create(BOTH_REPLICAS, &[]);
    let has_time = |id: usize| cluster.nodes[id].replica().log().state.caught_up().is_some();
    assert_eq!([0, 1].map(has_time), [true, false]);
}
