//! A replica of a compacted topic that returns after its leader has removed a tombstone.

use super::cluster::{Cluster, log_bytes, partition_change, wait_until};
use super::{BOTH_REPLICAS, MINUTE_MS, TWO_BROKERS, send};
use crate::broker::Broker;
use crate::log::{Log, Occasion};
use crate::metadata::MetadataSource;
use crate::self_test::client::TestTopic;
use crate::storage::disk::{injection, is_disk_full};
use crate::tests::crash::Directory;
use kafka_coordination::partition::checkpoint::LEADER_EPOCH_FILE;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::partition::fetched_partitions;
use std::fs;
use std::path::Path;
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

    /// Starts the follower outside the ISR, and lets it fetch past the removed tombstone.
    async fn overtaken(&self) -> (Arc<Broker>, Directory) {
        let (broker, files) = self.restart(&self.files);
        let before = bytes(&broker);
        assert!(replicate_until(&broker, |log| log.state.high_watermark() == 4).await);
        assert!(bytes(&broker).starts_with(&before) && has_deleted_key(&broker));
        broker.logs.checkpoint(&broker.replicas).unwrap();
        (broker, files)
    }

    fn restart_in_isr(&self, files: &Directory) -> (Arc<Broker>, Directory) {
        self.cluster.reopen_from(1, files, &[])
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

/// Replicates until the follower is `done`, or its disk fails. Returns whether it is done.
async fn replicate_until(broker: &Broker, done: impl Fn(&Log) -> bool) -> bool {
    replicate(broker, || done(&broker.topics().partition("orders", 0).unwrap().log())).await
}

/// Like [`replicate_until`], without a lock on the log.
async fn replicate(broker: &Broker, is_done: impl Fn() -> bool) -> bool {
    let MetadataSource::Quorum(quorum) = &broker.metadata_source else { panic!("a single node") };
    tokio::select! {
        () = quorum.replicator().run() => unreachable!(),
        () = broker.replicas.run_timer() => unreachable!(),
        () = wait_until("the follower", || is_done() || injection::is_failing()) => {}
    }
    is_done() && !injection::is_failing()
}

/// Replicates until the follower has the leader's end, and needs no copy.
async fn fetch(broker: &Broker) -> bool {
    replicate_until(broker, |log| log.end() == 4 && !log.state.needs_refetch()).await
}

fn has_cleaned_files(files: &Directory) -> bool {
    files.contents().keys().any(|it| it.extension().is_some_and(|it| it == "cleaned"))
}

#[tokio::test]
async fn a_replica_that_has_missed_a_tombstone_gets_the_leaders_log_through_a_crash_at_any_step() {
    let absence = Absence::new("missed-tombstone").await;
    let leaders = bytes(&absence.cluster.nodes[0].broker);
    let (overtaken, files) = absence.overtaken().await;
    let own = bytes(&overtaken);
    for operations in 0.. {
        let (crashing, files) = absence.restart_in_isr(&files);
        injection::crash_after(operations);
        let has_finished = fetch(&crashing).await;
        injection::clear();
        let (restarted, files) = absence.restart_in_isr(&files);
        assert!([&own, &leaders].contains(&&bytes(&restarted)), "{operations}");
        assert!(fetch(&restarted).await);
        assert!(bytes(&restarted) == leaders && !has_cleaned_files(&files), "{operations}");
        if has_finished {
            break;
        }
    }
}

/// Kafka takes the modification time of an empty segment for its largest timestamp, and its search
/// for an earlier time ends there.
#[tokio::test]
async fn a_copy_has_no_empty_segment_before_its_records() {
    let absence = Absence::new("no-empty-segment").await;
    let (_overtaken, files) = absence.overtaken().await;
    let (broker, files) = absence.restart_in_isr(&files);
    assert!(fetch(&broker).await);
    let is_segment = |path: &Path| {
        path.parent().is_some_and(|it| it.ends_with("orders-0"))
            && path.extension().is_some_and(|it| it == "log")
    };
    let segments = files.contents().into_iter().filter(|(path, _)| is_segment(path));
    let are_empty: Vec<_> = segments.map(|(_, bytes)| bytes.is_empty()).collect();
    assert_eq!(are_empty, [false, true], "the last one is the active segment");
}

#[tokio::test]
async fn a_copied_batch_has_its_leader_epoch_through_a_crash_at_any_step() {
    let absence = Absence::new("epoch-of-copy").await;
    let leaders = bytes(&absence.cluster.nodes[0].broker);
    let (_overtaken, files) = absence.overtaken().await;
    // As after a recovery of a log whose first batches were compacted away.
    fs::write(files.path().join("orders-0").join(LEADER_EPOCH_FILE), "0\n1\n0 3\n").unwrap();
    for operations in 0.. {
        let (crashing, files) = absence.restart_in_isr(&files);
        injection::crash_after(operations);
        let has_finished = fetch(&crashing).await;
        injection::clear();
        let (restarted, _files) = absence.restart_in_isr(&files);
        if bytes(&restarted) == leaders {
            let partition = Arc::clone(restarted.topics().partition("orders", 0).unwrap());
            assert_eq!(
                partition.log().leader_epochs().epoch_for_offset(1),
                Some(0),
                "{operations}"
            );
        } else {
            assert!(!has_finished);
        }
        if has_finished {
            break;
        }
    }
}

#[tokio::test]
async fn a_replica_that_is_elected_before_its_copy_is_complete_has_all_its_records() {
    let absence = Absence::new("elected-before-copy").await;
    let (overtaken, files) = absence.overtaken().await;
    let election = partition_change(&absence.topic, Some(1), BOTH_REPLICAS, &[1]);
    let (elected, _files) = absence.cluster.reopen_from(1, &files, &election);
    assert!(bytes(&elected) == bytes(&overtaken));
    let partition = Arc::clone(elected.topics().partition("orders", 0).unwrap());
    assert!(partition.begin_refetch().unwrap().is_none());
    assert!(!partition.log().state.needs_refetch());
}

#[tokio::test]
async fn a_full_disk_ends_a_copy_and_leaves_the_log() {
    let absence = Absence::new("copy-on-full-disk").await;
    let (overtaken, files) = absence.overtaken().await;
    let (broker, files) = absence.restart_in_isr(&files);
    let partition = Arc::clone(broker.topics().partition("orders", 0).unwrap());
    let copy = partition.begin_refetch().unwrap().unwrap();
    let mut client = absence.cluster.nodes[0].client().await;
    let response = client.call(18, &copy.refetch.request().unwrap()).await.unwrap();
    let records = fetched_partitions(&response).next().map(|it| it.1);
    injection::fill_disk(files.path());
    let mut result = partition.continue_refetch(copy, Ok(records));
    while let Ok(Some(copy)) = result {
        let response = client.call(18, &copy.refetch.request().unwrap()).await.unwrap();
        let records = fetched_partitions(&response).next().map(|it| it.1);
        result = partition.continue_refetch(copy, Ok(records));
    }
    injection::free_disk();
    assert!(is_disk_full(&result.map(drop)));
    assert!(bytes(&broker) == bytes(&overtaken) && !has_cleaned_files(&files));
    assert!(!partition.log().state.needs_refetch());
}

#[tokio::test]
async fn a_directory_without_a_valid_time_gets_the_leaders_log() {
    let absence = Absence::new("no-caught-up-time").await;
    let leaders = bytes(&absence.cluster.nodes[0].broker);
    let path = absence.files.path().join(FILE);
    fs::remove_file(&path).unwrap();
    for content in [None, Some("0\norders 0 1\n")] {
        if let Some(content) = content {
            fs::write(&path, content).unwrap();
        }
        // The copy waits until the replica is in the ISR, here until after a crash.
        let (overtaken, files) = absence.overtaken().await;
        assert!(overtaken.topics().partition("orders", 0).unwrap().log().state.needs_refetch());
        let (broker, files) = absence.restart_in_isr(&files);
        let partition = Arc::clone(broker.topics().partition("orders", 0).unwrap());
        let is_caught_up = || partition.caught_up().is_some_and(|it| it.offset == 4);
        assert!(replicate(&broker, is_caught_up).await && !partition.log().state.needs_refetch());
        assert!(bytes(&broker) == leaders && !has_deleted_key(&broker));

        // It has a time from now on, which is rarely written while the partition is idle.
        let path = files.path().join(FILE);
        broker.logs.checkpoint_caught_up(&broker.topics(), Occasion::Interval);
        let entry = format!("0\n{} 0 4 ", absence.topic.id);
        assert!(fs::read_to_string(&path).unwrap().starts_with(&entry));
        fs::remove_file(&path).unwrap();
        broker.logs.checkpoint_caught_up(&broker.topics(), Occasion::Interval);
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
