//! Stopping, starting and freeing space on a full disk.

use super::client::batch;
use super::configs::{SET, alter, create_with};
use super::crash::Directory;
use super::disk::start;
use super::error_codes::KAFKA_STORAGE_ERROR;
use super::retention::delete;
use crate::config::resource::TOPIC;
use crate::scheduler;
use crate::storage::disk::{DISK_BLOCK_BYTES, injection};
use kafka_coordination::Timestamp;
use std::fs;

#[tokio::test]
async fn a_shutdown_on_a_full_disk_leaves_the_reserve_for_deleting() {
    const PARTITIONS: i32 = 30;
    let directory = Directory::new("full-stopped").unwrap();
    let (test_broker, mut client) = start(&directory).await;
    let topic = client.create("t", PARTITIONS).await.unwrap();
    let records = batch(&[1], DISK_BLOCK_BYTES).unwrap();
    for partition in (0..PARTITIONS).chain(0..PARTITIONS) {
        assert_eq!(client.produce(&topic, partition, records.clone()).await.unwrap().0, 0);
    }
    injection::fill_disk(directory.path());
    let reserve = || fs::metadata(directory.path().join("reserve")).unwrap().len();
    let before = reserve();
    test_broker.broker.metadata_source.local().unwrap().close().unwrap_err();
    assert!(reserve() + 2 * DISK_BLOCK_BYTES as u64 >= before, "{} of {before}", reserve());

    let directory = directory.copy_as_if_crashed("full-started").unwrap();
    injection::fill_disk(directory.path());
    let (test_broker, mut client) = start(&directory).await;
    let topics = test_broker.broker.topics();
    assert!(topics.replicas().all(|partition| partition.log().end() == 2));
    assert_eq!(delete(&mut client, 2, &topic, 2).await.unwrap(), (0, 2));
    for partition in topics.replicas() {
        drop(partition.delete_records(2, 0).unwrap());
    }
    scheduler::flush_logs(&topics);
    assert_eq!(client.produce(&topic, 0, records).await.unwrap(), (0, 2));
    injection::clear();
}

#[tokio::test]
async fn a_start_needs_no_space_and_the_indexes_are_written_once_there_is_some() {
    let written = Directory::new("no-space-written").unwrap();
    let (_test_broker, mut client) = start(&written).await;
    let topic = create_with(&mut client, "t", &[("segment.bytes", "1048576")]).await.unwrap();
    for timestamp in 0..10 {
        let records = batch(&[timestamp], 250_000).unwrap();
        assert_eq!(client.produce(&topic, 0, records).await.unwrap().0, 0);
    }
    let directory = written.copy_as_if_crashed("no-space").unwrap();
    fs::remove_file(directory.path().join("reserve")).unwrap();
    injection::exhaust_disk(directory.path());
    let (test_broker, mut client) = start(&directory).await;
    let topics = test_broker.broker.topics();
    let partition = topics.partition("t", 0).unwrap();
    let found = partition.find_timestamp(Some(Timestamp::from_millis(6))).unwrap();
    assert_eq!(found.map(|it| it.offset), Some(6));
    let records = batch(&[10], DISK_BLOCK_BYTES).unwrap();
    assert_eq!(client.produce(&topic, 0, records.clone()).await.unwrap().0, KAFKA_STORAGE_ERROR);
    scheduler::flush_logs(&topics);

    injection::clear();
    assert_eq!(client.produce(&topic, 0, records).await.unwrap(), (0, 10));
    scheduler::flush_logs(&topics);
    for extension in ["index", "timeindex"] {
        let sealed = |it: &Directory| {
            it.files(extension).unwrap().iter().take(2).flat_map(fs::read).collect::<Vec<_>>()
        };
        assert_eq!(sealed(&directory), sealed(&written));
    }
    test_broker.broker.metadata_source.local().unwrap().close().unwrap();
}

#[tokio::test]
async fn a_full_disk_allows_only_the_config_changes_that_can_free_space() {
    let directory = Directory::new("full-configs").unwrap();
    let (_test_broker, mut client) = start(&directory).await;
    client.create("t", 1).await.unwrap();
    injection::fill_disk(directory.path());
    // Each change takes about 100 bytes of the journal's last block.
    let mut errors = Vec::new();
    for (name, values) in [("max.message.bytes", ["1000", "2000"]), ("retention.ms", ["1", "2"])] {
        let mut error = 0;
        for value in values.into_iter().cycle().take(100) {
            let change = [(name, SET, Some(value))];
            error = error.max(alter(&mut client, 1, (TOPIC, "t"), &change, false).await.unwrap());
        }
        errors.push(error);
    }
    injection::clear();
    assert_eq!(errors, [KAFKA_STORAGE_ERROR, 0]);
}
