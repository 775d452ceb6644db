//! A single node on a disk that loses power, has damage, or is slow.

use super::client::{Client, batch};
use super::configs::create_with;
use super::crash::Directory;
use super::error_codes::INVALID_REQUEST;
use super::fetcher::Fetcher;
use super::flushes::no_flushes;
use super::producers::{new_producer, nth_batch};
use super::retention::delete;
use super::transactional::TransactionalProducer;
use super::{FETCH_VERSION_BY_ID, TestBroker};
use crate::args::Args;
use crate::broker::Broker;
use crate::internal::TRANSACTION_STATE_TOPIC;
use crate::log::DISK_PERMITS;
use crate::scheduler;
use crate::storage::disk::injection::{self, Loss, OPERATIONS_ON_WORKER, PAGE_CACHE, PageCache};
use crate::storage::{check_mode, disk};
use crate::tasks::HANDOFFS;
use kafka_coordination::ErrorCode;
use std::fs;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

fn args(directory: &Directory) -> Args {
    Args { data_dir: Some(directory.path().to_owned()), ..Args::default() }
}

/// Starts a broker that leaves its records unflushed, so that a power failure can take them.
pub(super) async fn start(directory: &Directory) -> (TestBroker, Client) {
    let args = Args { config: no_flushes(), ..args(directory) };
    let (test_broker, _server) = TestBroker::start(args).await.unwrap();
    let client = Client::connect(test_broker.address).await.unwrap();
    (test_broker, client)
}

/// The log start offset and the log end offset of "t" after a power failure.
pub(super) fn offsets_after(loss: Loss, directory: &Directory) -> (i64, i64) {
    injection::power_failure(loss);
    let topics = Broker::new(args(directory)).unwrap().topics();
    let log = topics.partition("t", 0).unwrap().log();
    (log.start(), log.end())
}

#[tokio::test]
async fn delete_records_succeeds_only_if_it_survives_a_power_failure() {
    for step in 0.. {
        let directory = Directory::new("deleted-records").unwrap();
        injection::track_flushes(directory.path());
        let (_test_broker, mut client) = start(&directory).await;
        let topic = client.create("t", 1).await.unwrap();
        client.produce(&topic, 0, batch(&[1, 2, 3], 10).unwrap()).await.unwrap();
        injection::fail_after(step, 1);
        let (error, _) = delete(&mut client, 2, &topic, 2).await.unwrap();
        let is_last = injection::has_pending_failures();
        injection::clear();
        let offsets = offsets_after(Loss::Data, &directory);
        assert!(offsets == (2, 3) || error != 0 && !is_last, "step {step}: {offsets:?}");
        if is_last {
            break;
        }
    }
}

#[tokio::test]
async fn a_checkpoint_after_retention_is_not_ahead_of_the_log() {
    let directory = Directory::new("expired-records").unwrap();
    injection::track_flushes(directory.path());
    let (TestBroker { broker, .. }, mut client) = start(&directory).await;
    let topic = create_with(&mut client, "t", &[("retention.bytes", "0")]).await.unwrap();
    client.produce(&topic, 0, batch(&[1, 2, 3], 10).unwrap()).await.unwrap();
    // An earlier flush has stored the name of the first segment, but not its records.
    disk::sync(&directory.path().join("t-0")).unwrap();
    scheduler::enforce_retention(&broker.topics());
    broker.logs.checkpoint(&broker.replicas).unwrap();
    assert_eq!(offsets_after(Loss::DataAndNames, &directory), (3, 3));
}

#[tokio::test]
async fn a_producer_id_is_not_issued_again_after_a_power_failure() {
    let directory = Directory::new("flushed-ids").unwrap();
    injection::track_flushes(directory.path());
    let (_test_broker, mut client) = start(&directory).await;
    let first = new_producer(&mut client).await.unwrap();
    injection::power_failure(Loss::Data);
    assert!(new_producer(&mut start(&directory).await.1).await.unwrap() > first);
}

#[tokio::test]
async fn damage_in_the_flushed_log_of_a_coordinator_is_refused_before_any_change() {
    let directory = Directory::new("coordinator-written").unwrap();
    let (test_broker, _client) = start(&directory).await;
    TransactionalProducer::init(test_broker.address, "id", 60_000).await.unwrap();
    // Opening the log reads only its end.
    let topics = test_broker.broker.topics();
    let partition = topics.partition(TRANSACTION_STATE_TOPIC, 0).unwrap();
    for _ in 0..3 {
        partition.import_records(&[(b"unknown", &vec![0; 500_000])]).unwrap();
    }
    test_broker.broker.metadata_source.local().unwrap().close().unwrap();

    let directory = directory.copy_as_if_crashed("coordinator-damaged").unwrap();
    let segment = directory.path().join("__transaction_state-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[70] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let before = directory.contents();
    let error = Broker::new(args(&directory)).map(drop).unwrap_err().to_string();
    assert!(error.contains(segment.to_str().unwrap()), "{error}");
    assert!(directory.contents() == before);
}

#[tokio::test]
async fn the_name_of_kafkas_metadata_log_is_refused_but_an_existing_topic_opens() {
    const NAME: &str = "__cluster_metadata";
    let directory = Directory::new("reserved-name").unwrap();
    let (test_broker, mut client) = start(&directory).await;
    let error = client.create(NAME, 1).await.map(drop).unwrap_err().to_string();
    assert!(error.ends_with(&format!("error {INVALID_REQUEST}")), "{error}");
    let auto_created = test_broker.broker.metadata_source.ensure_topic(NAME);
    assert_eq!(auto_created.map_err(ErrorCode::code), Err(INVALID_REQUEST));

    // Version 0.1.1 has accepted it.
    let topic = client.create("t", 1).await.unwrap();
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    let copy = directory.copy_as_if_crashed("reserved-name-copy").unwrap();
    fs::rename(copy.path().join("t-0"), copy.path().join(format!("{NAME}-0"))).unwrap();
    let record = format!(r#"{{"topic":"{}","name":"{NAME}","partitions":1}}"#, topic.id);
    let line = format!("{:08x} {record}\n", crc32c::crc32c(record.as_bytes()));
    fs::write(copy.path().join("metadata.journal"), line).unwrap();
    check_mode(copy.path(), false).unwrap();
    let topics = Broker::new(args(&copy)).unwrap().topics();
    assert_eq!(topics.partition(NAME, 0).unwrap().log().end(), 1);
}

#[tokio::test]
async fn a_topic_option_that_is_refused_changes_no_file() {
    let written = Directory::new("topic-option-written").unwrap();
    let (test_broker, mut client) = start(&written).await;
    client.create("x.y", 1).await.unwrap();
    test_broker.broker.metadata_source.local().unwrap().close().unwrap();
    let directory = written.copy_as_if_crashed("topic-option").unwrap();
    let start_with = |topics: &[(&str, i32)]| {
        let topics =
            topics.iter().map(|(name, count)| ((*name).to_owned(), Some(*count))).collect();
        let memory_bytes = Some(64 << 20);
        Broker::new(Args { topics, memory_bytes, ..args(&directory) }).map(drop)
    };
    let before = directory.contents();
    for (topics, reason) in [
        (&[("a.b", 1), ("a_b", 1)][..], "a_b: it differs from a.b"),
        (&[("x_y", 1)], "x_y: it differs from x.y"),
        (&[("__cluster_metadata", 1)], "is prohibited"),
        (&[("a", 100_000)], "a: too many partitions"),
        (&[("a", 15_000), ("b", 15_000), ("c", 15_000)], "too many partitions"),
    ] {
        let error = start_with(topics).unwrap_err().to_string();
        assert!(error.contains(reason) && directory.contents() == before, "{error}");
    }
    start_with(&[("x.y", 2), ("a.b", 1), ("a.b", 1)]).unwrap();
}

#[tokio::test]
async fn an_async_worker_changes_no_file() {
    let directory = Directory::new("on-worker").unwrap();
    let (_test_broker, mut client) = start(&directory).await;
    OPERATIONS_ON_WORKER.set(0);
    let configs = [("flush.messages", "1"), ("segment.bytes", "9500000")];
    let topic = create_with(&mut client, "t", &configs).await.unwrap();
    let id = new_producer(&mut client).await.unwrap();
    assert_eq!(OPERATIONS_ON_WORKER.get(), 0, "the journal");
    // The produced batches are small, since a large request leaves the worker anyway.
    assert_eq!(client.produce(&topic, 0, nth_batch(id, 0, 0).unwrap()).await.unwrap().0, 0);
    assert_eq!(OPERATIONS_ON_WORKER.get(), 0, "the folder, its first files and the reserve");
    let records = batch(&[1], 50_000).unwrap();
    for _ in 0..200 {
        assert_eq!(client.produce(&topic, 0, records.clone()).await.unwrap().0, 0);
    }
    assert_eq!(directory.files("snapshot").unwrap().len(), 2, "one by size, and one of a roll");
    assert_eq!(OPERATIONS_ON_WORKER.get(), 0);
}

#[tokio::test]
async fn a_produce_request_leaves_its_worker_once_and_in_memory_never() {
    let directory = Directory::new("handoffs").unwrap();
    // The fsync of each log is the work of another task.
    for (args, expected) in [(args(&directory), 1 + 10), (Args::default(), 0)] {
        let (test_broker, _server) = TestBroker::start(args).await.unwrap();
        let mut client = Client::connect(test_broker.address).await.unwrap();
        let topic = client.create("t", 10).await.unwrap();
        let mut request = super::client::produce(&topic, 0, batch(&[1], 10).unwrap());
        let partitions = &mut request.topic_data[0].partition_data;
        *partitions = (0..10).map(|index| partitions[0].clone().with_index(index)).collect();
        HANDOFFS.set(0);
        client.call(12, &request).await.unwrap();
        let appended = test_broker.broker.stats.records_appended.value();
        assert_eq!((appended, HANDOFFS.get()), (10, expected));
    }
}

/// Runs a fetch from a cold page cache, and checks that it waits while others have all permits.
pub(super) async fn waits_for_a_disk_permit<T>(
    test_broker: &TestBroker,
    fetch: impl Future<Output = T>,
) -> T {
    let (permits, mut fetch) = (&test_broker.broker.network.disk_permits, pin!(fetch));
    let others = permits.try_acquire_many(DISK_PERMITS.try_into().unwrap()).unwrap();
    PAGE_CACHE.set(PageCache::Empty);
    assert!(timeout(Duration::from_millis(500), &mut fetch).await.is_err(), "it has not waited");
    drop(others);
    let fetched = fetch.await;
    assert_eq!(permits.available_permits(), DISK_PERMITS);
    injection::clear();
    fetched
}

#[tokio::test]
async fn only_a_fetch_from_the_disk_waits_for_a_permit() {
    let directory = Directory::new("fetch-permit").unwrap();
    let (test_broker, mut client) = start(&directory).await;
    let topic = client.create("t", 2).await.unwrap();
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await.unwrap();
    let permits = &test_broker.broker.network.disk_permits;
    let others = permits.try_acquire_many(DISK_PERMITS.try_into().unwrap()).unwrap();
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    // The batch counts as cached, whatever the real page cache has.
    PAGE_CACHE.set(PageCache::Opaque);
    let response = fetcher.fetch(&[(&topic, 0, 0), (&topic, 1, 0)]).await.unwrap();
    assert_eq!(response.partitions_with_records(), [0]);
    assert_ne!(fetcher.fetch(&[(&topic, 0, 1)]).await.unwrap().session_id, 0);
    drop(others);
    for partition in 0..2 {
        client.produce(&topic, partition, batch(&[1], 10).unwrap()).await.unwrap();
    }
    // The request names no partition, so the session must remember those of an incomplete pass.
    let response = waits_for_a_disk_permit(&test_broker, fetcher.fetch(&[])).await;
    let mut partitions = response.unwrap().partitions_with_records();
    partitions.sort_unstable();
    assert_eq!(partitions, [0, 1]);
}
