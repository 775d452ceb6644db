//! End-to-end tests of brokers whose memory or disk is full, whose disk fails, or whose files were
//! changed.

use super::TestBroker;
use super::client::{Client, TestTopic, batch, encode};
use super::configs::create_with;
use super::crash::Directory;
use super::error_codes::{KAFKA_STORAGE_ERROR, POLICY_VIOLATION};
use super::flushes::no_flushes;
use super::retention::keyed_batch;
use super::transactional::TransactionalProducer;
use super::transactions::{fetch_committed, read_committed_summary};
use crate::args::Args;
use crate::broker::Broker;
use crate::internal::OFFSETS_TOPIC;
use crate::records::tests::compressed_batch;
use crate::scheduler;
use crate::storage::disk::{DISK_BLOCK_BYTES, injection};
use kafka_coordination::producer::{Compression, RecordBatch};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, GroupId, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use std::fs;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const MIB: usize = 1 << 20;

fn args_with_data_dir(directory: &Directory) -> Args {
    Args { data_dir: Some(directory.path().to_owned()), ..Args::default() }
}

fn small_memory_args() -> Args {
    Args { memory_bytes: Some(MIB), ..Args::default() }
}

async fn start(args: Args) -> (TestBroker, Client) {
    let (test_broker, _server) = TestBroker::start(args).await.unwrap();
    let client = Client::connect(test_broker.address).await.unwrap();
    (test_broker, client)
}

/// Starts a broker that compacts the logs of its coordinators whenever they are full.
async fn start_reclaiming(args: Args) -> (TestBroker, Client) {
    let (test_broker, client) = start(args).await;
    let scheduler = test_broker.broker.scheduler();
    tokio::spawn(async move { scheduler.reclaim_space().await });
    (test_broker, client)
}

fn group(id: &str) -> GroupId {
    StrBytes::from_string(id.to_owned()).into()
}

/// Commits an offset with 4,000 bytes of metadata for `count` partitions. Returns true on success.
async fn commit(client: &mut Client, id: &str, topic: &TestTopic, count: i32, offset: i64) -> bool {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_metadata(Some(StrBytes::from_string("m".repeat(4_000))));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions((0..count).map(|it| partition.clone().with_partition_index(it)).collect());
    let request = OffsetCommitRequest::default().with_group_id(group(id)).with_topics(vec![topic]);
    client.call(8, &request).await.unwrap().topics[0].partitions[0].error_code == 0
}

fn fetch_all(id: &str) -> OffsetFetchRequest {
    OffsetFetchRequest::default().with_group_id(group(id)).with_topics(None)
}

async fn committed_offsets(client: &mut Client, id: &str) -> Vec<i64> {
    let topics = client.call(7, &fetch_all(id)).await.unwrap().topics;
    topics.iter().flat_map(|it| &it.partitions).map(|it| it.committed_offset).collect()
}

async fn delete_group(client: &mut Client, id: &str) -> bool {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group(id)]);
    client.call(2, &request).await.unwrap().results[0].error_code == 0
}

/// The broker runs on the thread of the test, so that its file operations can be made to fail.
#[test]
fn a_write_is_durable_if_and_only_if_it_is_acknowledged() {
    // If an fsync fails and then the removal of its batch, a crash keeps that batch. So with the default
    // config only one operation fails here. The simulation of the logs has longer faults.
    let cases = [(1, vec![]), (1, no_flushes()), (1_000, no_flushes())];
    for (successes, (failures, config)) in (0..30).flat_map(|it| cases.clone().map(|c| (it, c))) {
        // Dropping the runtime stops its brokers.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(write_while_failing(successes, failures, config));
    }
}

async fn write_while_failing(successes: usize, failures: usize, config: Vec<(String, String)>) {
    let directory = Directory::new("acknowledged").unwrap();
    let (test_broker, mut client) = start(Args { config, ..args_with_data_dir(&directory) }).await;
    let topic = client.create("t", 1).await.unwrap();
    assert!(commit(&mut client, "g", &topic, 1, 10).await);
    assert!(commit(&mut client, "keep", &topic, 1, 7).await);
    let mut producer =
        TransactionalProducer::init(test_broker.address, "id", 60_000).await.unwrap();
    producer.write(&topic, 0).await.unwrap();
    assert_eq!(producer.commit_offset("g", &topic, 50).await.unwrap(), 0);

    injection::fail_after(successes, failures);
    let is_aborted = producer.end(false).await.unwrap() == 0;
    let is_offset_committed = commit(&mut client, "g", &topic, 1, 99).await;
    let is_deleted = delete_group(&mut client, "keep").await;
    let is_produced = client.produce(&topic, 0, batch(&[1], 1).unwrap()).await.unwrap().0 == 0;
    injection::clear();

    let crash_copy = directory.copy_as_if_crashed("acknowledged-image").unwrap();
    let (test_broker, mut client) = start(args_with_data_dir(&crash_copy)).await;
    let what = format!("{failures} failures after {successes} file operations");
    assert_eq!(
        committed_offsets(&mut client, "g").await,
        [if is_offset_committed { 99 } else { 10 }],
        "{what}"
    );
    assert_eq!(committed_offsets(&mut client, "keep").await.is_empty(), is_deleted, "{what}");
    // A restart may repeat a marker, so log offsets cannot be compared.
    let bytes = test_broker.broker.topics().partition("t", 0).unwrap().log().bytes();
    let mut non_transactional = 0;
    let mut rest = &bytes[..];
    while let Ok((batch, remaining)) = RecordBatch::read_first(rest) {
        (non_transactional, rest) =
            (non_transactional + usize::from(!batch.header().is_transactional), remaining);
    }
    assert_eq!(non_transactional, usize::from(is_produced), "{what}");
    if is_aborted {
        let (_, _, aborted) =
            read_committed_summary(&fetch_committed(&test_broker, &topic).await.unwrap()).unwrap();
        assert_eq!(aborted, Some(vec![(producer.id, 0)]), "{what}");
    }
}

/// Fills the disk, except for the broker's reserve file (space kept for deletions and transaction
/// markers). Returns the topic whose records were rejected.
async fn fill_disk(client: &mut Client, directory: &Directory) -> TestTopic {
    let topic = client.create("filler", 1).await.unwrap();
    assert_eq!(
        client.produce(&topic, 0, batch(&[1], 16 * DISK_BLOCK_BYTES).unwrap()).await.unwrap().0,
        0
    );
    injection::fill_disk(directory.path());
    // Appends succeed until the reserve file has shrunk to the size that the logs require. It may
    // start at twice that size.
    for _ in 0..1_000 {
        match client.produce(&topic, 0, batch(&[1], DISK_BLOCK_BYTES).unwrap()).await.unwrap().0 {
            0 => {}
            KAFKA_STORAGE_ERROR => return topic,
            code => panic!("error {code}"),
        }
    }
    panic!("the disk does not fill");
}

#[tokio::test]
async fn a_full_disk_allows_deleting_groups_and_topics_and_then_writing() {
    let directory = Directory::new("reserve-groups").unwrap();
    let (test_broker, mut client) = start(args_with_data_dir(&directory)).await;
    let topic = client.create("t", 200).await.unwrap();
    // Each tombstone repeats the group id, so together they exceed `BASE_RESERVE_BYTES`.
    let id = "g".repeat(500);
    assert!(commit(&mut client, &id, &topic, 200, 1).await);
    let filler = fill_disk(&mut client, &directory).await;
    assert!(!commit(&mut client, "new", &topic, 10, 1).await);

    assert!(delete_group(&mut client, &id).await);
    scheduler::reclaim_logs(&test_broker.broker.topics());
    scheduler::flush_logs(&test_broker.broker.topics());
    assert!(commit(&mut client, "new", &topic, 10, 2).await);
    super::topics::delete(&mut client, &filler).await.unwrap();
    test_broker.broker.logs.store.as_ref().unwrap().delete_removed_logs().unwrap();
    assert_eq!(
        client.produce(&topic, 0, batch(&[1], DISK_BLOCK_BYTES).unwrap()).await.unwrap(),
        (0, 0)
    );
    injection::clear();

    let crash_copy = directory.copy_as_if_crashed("reserve-groups-image").unwrap();
    let (test_broker, mut client) = start(args_with_data_dir(&crash_copy)).await;
    assert!(committed_offsets(&mut client, &id).await.is_empty());
    assert_eq!(committed_offsets(&mut client, "new").await, [2; 10]);
    assert!(test_broker.broker.topics().by_name("filler").is_none());
}

#[tokio::test]
async fn a_full_disk_allows_deleting_records_everywhere_and_then_ending_a_transaction() {
    const PARTITIONS: i32 = 40;
    let directory = Directory::new("reserve-records").unwrap();
    let (test_broker, mut client) = start(args_with_data_dir(&directory)).await;
    let topic = client.create("t", PARTITIONS).await.unwrap();
    for partition in 0..PARTITIONS {
        let records = batch(&[1, 2], DISK_BLOCK_BYTES).unwrap();
        assert_eq!(client.produce(&topic, partition, records).await.unwrap().0, 0);
    }
    let txn_topic = client.create("open", 1).await.unwrap();
    let mut producer =
        TransactionalProducer::init(test_broker.address, "id", 60_000).await.unwrap();
    assert_eq!(producer.write(&txn_topic, 0).await.unwrap().0, 0);
    fill_disk(&mut client, &directory).await;

    let topics = test_broker.broker.topics();
    let delete_before = |offset| {
        for index in 0..PARTITIONS {
            let partition = topics.partition("t", index).unwrap();
            assert_eq!(partition.delete_records(offset, 0).map(drop), Ok(()));
            assert_eq!(partition.log().start(), offset);
        }
        test_broker.broker.logs.checkpoint(&test_broker.broker.replicas).unwrap();
        scheduler::flush_logs(&topics);
    };
    // This frees no segment.
    delete_before(1);
    assert_eq!(producer.end(false).await.unwrap(), 0);
    let found = read_committed_summary(&fetch_committed(&test_broker, &txn_topic).await.unwrap());
    assert_eq!(found, Some((3, true, Some(vec![(producer.id, 0)]))));
    delete_before(2);
    assert_eq!(
        client.produce(&topic, 0, batch(&[1], DISK_BLOCK_BYTES).unwrap()).await.unwrap(),
        (0, 2)
    );
    injection::clear();
}

#[tokio::test]
async fn a_full_disk_allows_compaction() {
    const KEY_BYTES: usize = 5 * DISK_BLOCK_BYTES;
    let directory = Directory::new("reserve-compaction").unwrap();
    let (test_broker, mut client) = start(args_with_data_dir(&directory)).await;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "1")];
    let topic = create_with(&mut client, "t", &configs).await.unwrap();
    // Ten keys twice in one segment, and one more in the next.
    for (key, timestamp) in (0..20).map(|it| (it % 10, 1)).chain([(10, 10)]) {
        let records = keyed_batch(&vec![key; KEY_BYTES], timestamp).unwrap();
        assert_eq!(client.produce(&topic, 0, records).await.unwrap().0, 0);
    }
    let filler = fill_disk(&mut client, &directory).await;

    scheduler::compact_logs(&test_broker.broker.topics());
    crate::metrics::assert_has(
        &test_broker.broker,
        &["compactions_total 1", "failed_compactions_total 0"],
    );
    scheduler::flush_logs(&test_broker.broker.topics());
    assert_eq!(test_broker.broker.topics().partition("t", 0).unwrap().log().size() / KEY_BYTES, 11);
    assert_eq!(
        client.produce(&filler, 0, batch(&[1], DISK_BLOCK_BYTES).unwrap()).await.unwrap().0,
        0
    );
    injection::clear();
}

#[tokio::test]
async fn a_broker_at_its_group_memory_limit_keeps_serving_and_recovers() {
    let (test_broker, mut client) = start_reclaiming(small_memory_args()).await;
    let topic = client.create("t", 10).await.unwrap();
    let mut producer =
        TransactionalProducer::init(test_broker.address, "id", 60_000).await.unwrap();
    producer.write(&topic, 0).await.unwrap();
    let mut groups = 0;
    while commit(&mut client, &groups.to_string(), &topic, 10, 1).await {
        groups += 1;
        assert!(groups < 200, "8 MB of offsets");
    }
    assert_eq!(producer.end(true).await.unwrap(), 0);
    assert_eq!(client.produce(&topic, 0, batch(&[1], 1).unwrap()).await.unwrap().0, 0);
    // These commits exceed the offsets log's memory limit, so the log is compacted as it fills.
    for offset in 0..200 {
        assert!(commit(&mut client, "0", &topic, 10, offset).await, "commit {offset}");
    }
    for id in 0..groups {
        assert!(delete_group(&mut client, &id.to_string()).await);
    }
    for id in 0..groups / 2 {
        assert!(commit(&mut client, &format!("new-{id}"), &topic, 10, 1).await);
    }
}

#[tokio::test]
async fn unread_responses_do_not_block_other_clients() {
    let (test_broker, mut client) = start(small_memory_args()).await;
    let topic = client.create("t", 500).await.unwrap();
    assert!(commit(&mut client, "g", &topic, 500, 1).await);
    let request = encode(7, 1, &fetch_all("g")).unwrap();
    let mut non_readers = Vec::new();
    for _ in 0..4 {
        let mut client = Client::connect(test_broker.address).await.unwrap();
        // The responses exceed the socket buffers.
        for _ in 0..10 {
            client.send(&request).await.unwrap();
        }
        non_readers.push(client);
    }
    let Broker { limits, network, stats, .. } = &*test_broker.broker;
    let read = async {
        while stats.broken_connections.value() == 0 {
            assert_eq!(committed_offsets(&mut client, "g").await.len(), 500);
        }
    };
    let track_peak = async {
        let mut peak = 0_usize;
        while stats.broken_connections.value() == 0 {
            peak = peak.max(network.responses.used());
            sleep(Duration::from_millis(5)).await;
        }
        peak
    };
    let finished =
        timeout(Duration::from_secs(60), async { tokio::join!(read, track_peak).1 }).await;
    let peak = finished.expect("a client that does not read is disconnected");
    // The pool holds two responses, and not one for each connection.
    assert!((500 * 4_000..=limits.pool_bytes).contains(&peak), "{peak} bytes");
}

#[tokio::test]
async fn requests_and_topics_over_the_memory_limit_are_rejected() {
    let (_test_broker, mut client) = start(small_memory_args()).await;
    let error = client.create("wide", 10_000).await.unwrap_err().to_string();
    assert!(error.ends_with(&format!("error {POLICY_VIOLATION}")));
    let request =
        MetadataRequest::default().with_topics(Some(vec![MetadataRequestTopic::default(); 50_000]));
    assert!(client.call(1, &request).await.is_err());
}

#[tokio::test]
async fn logs_missing_from_the_journal_are_reported_and_kept() {
    let directory = Directory::new("journal").unwrap();
    let (_test_broker, mut client) = start(args_with_data_dir(&directory)).await;
    let topic = client.create("last", 1).await.unwrap();
    client.produce(&topic, 0, batch(&[1], 1).unwrap()).await.unwrap();
    let crash_copy = directory.copy_as_if_crashed("journal-image").unwrap();
    let path = crash_copy.path().join("metadata.journal");
    let journal = fs::read_to_string(&path).unwrap();
    let last_line = journal.trim_end().rfind('\n').unwrap() + 1;
    let corrupted = journal.replace("\"partitions\":1", "\"partitions\":2");
    for contents in [&journal[..last_line], &journal[..last_line + 20], &corrupted, ""] {
        fs::write(&path, contents).unwrap();
        let before = crash_copy.contents();
        let error = Broker::new(args_with_data_dir(&crash_copy)).map(drop).unwrap_err().to_string();
        assert!(error.contains("metadata.journal") && crash_copy.contents() == before, "{error}");
    }
    fs::write(&path, journal.trim_end()).unwrap();
    let topics = Broker::new(args_with_data_dir(&crash_copy)).unwrap().topics();
    assert_eq!(topics.partition("last", 0).unwrap().log().end(), 1);
}

#[tokio::test]
async fn compressed_batches_in_the_offsets_topic_are_loaded() {
    let directory = Directory::new("compressed").unwrap();
    let (_test_broker, mut client) = start(args_with_data_dir(&directory)).await;
    let topic = client.create("t", 1).await.unwrap();
    assert!(commit(&mut client, "g", &topic, 1, 10).await);
    let crash_copy = directory.copy_as_if_crashed("compressed-image").unwrap();
    let path = crash_copy.path().join(format!("{OFFSETS_TOPIC}-0/00000000000000000000.log"));
    let uncompressed = fs::read(&path).unwrap();
    fs::write(&path, compressed_batch(&uncompressed, Compression::Gzip)).unwrap();
    assert_eq!(
        committed_offsets(&mut start(args_with_data_dir(&crash_copy)).await.1, "g").await,
        [10]
    );
}

/// Each `__transaction_state` record lists all partitions added so far. The records total twice
/// that log's memory limit.
#[tokio::test]
async fn a_transaction_that_adds_many_partitions_one_by_one_commits() {
    let (test_broker, mut client) = start_reclaiming(small_memory_args()).await;
    let topic = client.create("t", 1_500).await.unwrap();
    let mut producer =
        TransactionalProducer::init(test_broker.address, "id", 600_000).await.unwrap();
    for partition in 0..1_500 {
        assert_eq!(producer.add(&topic, partition).await.unwrap(), 0, "partition {partition}");
    }
    assert_eq!(producer.end(true).await.unwrap(), 0);
    let topics = test_broker.broker.topics();
    assert!((0..1_500).all(|index| topics.partition("t", index).unwrap().log().end() == 1));
    assert_eq!(producer.add(&topic, 0).await.unwrap(), 0, "the next transaction begins");
}
