//! The memory of a large metadata image and the cost of an update, measured by counting
//! allocations.
//!
//! The invariant is CM-8: an update allocates only for what has changed, and a `NoOpRecord`
//! allocates nothing.

use crate::large_cluster::{leader_change, records, value};
use crate::metadata_log::{batch, snapshot};
use allocation_counter::measure;
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::NoOpRecord;

/// Loads a snapshot at offset 1. Returns the bytes that the loader holds.
fn load(loader: &mut MetadataLoader, topics: u32, partitions: i32) -> i64 {
    let bytes = snapshot(&records(topics, partitions));
    let allocations = measure(|| {
        assert_eq!(loader.load_snapshot(1, 1, &bytes), Ok(Vec::new()));
        assert_eq!(loader.publish().unwrap().image().topic_count(), topics as usize);
    });
    allocations.bytes_current
}

fn assert_cheap_updates(loader: &mut MetadataLoader, topic: u32, partition: i32) {
    let change = batch(1, 1, &[leader_change(topic, partition)]);
    let allocations = measure(|| {
        loader.load_batches(&change).unwrap();
        let update = loader.publish().unwrap();
        assert_eq!(update.local(1).elected().count(), 1);
        assert!(update.topics().is_empty());
    });
    assert!(
        allocations.count_total <= 30 && allocations.bytes_total <= 3_000,
        "one change: {allocations:?}"
    );

    let no_op = batch(2, 1, &[value(NoOpRecord {})]);
    let allocations = measure(|| {
        loader.load_batches(&no_op).unwrap();
        let update = loader.publish().unwrap();
        assert!(update.topics().is_empty() && update.local(1).leaders.is_empty());
        drop(update.image().clone());
    });
    assert_eq!(allocations.count_total, 0, "a NoOp and a clone");
}

#[test]
fn an_image_of_100_000_partitions_takes_12_mb_and_an_update_allocates_only_for_changes() {
    let mut loader = MetadataLoader::new();
    let bytes = load(&mut loader, 1_000, 100);
    assert!(bytes <= 12_000_000, "{bytes} bytes");
    assert_cheap_updates(&mut loader, 500, 50);
}

#[test]
fn a_change_does_not_copy_a_topic_of_10_000_partitions() {
    let mut loader = MetadataLoader::new();
    load(&mut loader, 1, 10_000);
    assert_cheap_updates(&mut loader, 0, 5_000);
}
