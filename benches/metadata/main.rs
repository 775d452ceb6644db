//! Loading a metadata snapshot and single `PartitionChangeRecord`s, compared with a baseline that
//! decodes the same records into a hash map.
//!
//! `cargo bench --features cluster --bench metadata` prints the ratio of the crate's time to the
//! baseline's for each case.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark, with small numbers"
)]

#[path = "../../tests/support/large_cluster.rs"]
mod large_cluster;
#[path = "../../tests/support/metadata_log.rs"]
mod metadata_log;
#[path = "../support/ratio.rs"]
mod ratio;

use kafka_coordination::TopicId;
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::MetadataRecord;
use large_cluster::{leader_change, records};
use metadata_log::{batch, snapshot};
use std::collections::HashMap;
use std::hint::black_box;

const PARTITIONS: i32 = 100_000;

/// The baseline: the leader and the replicas of each partition, changed in place.
type Table = HashMap<(TopicId, i32), (i32, Vec<i32>)>;

fn apply(table: &mut Table, value: &[u8]) {
    match MetadataRecord::decode(value).expect("it is valid").0 {
        MetadataRecord::Partition(it) => {
            table.insert((it.topic_id, it.partition_id), (it.leader, it.replicas.iter().collect()));
        }
        MetadataRecord::PartitionChange(it) => {
            table.get_mut(&(it.topic_id, it.partition_id)).expect("it exists").0 = it.leader;
        }
        _ => {}
    }
}

fn baseline_load(values: &[Vec<u8>]) -> Table {
    let mut table = Table::with_capacity(values.len());
    for value in values {
        apply(&mut table, value);
    }
    table
}

fn load(snapshot_bytes: &[u8]) -> MetadataLoader {
    let mut loader = MetadataLoader::new();
    loader.load_snapshot(1, 1, snapshot_bytes).expect("it is valid");
    black_box(loader.publish());
    loader
}

fn main() {
    let mut criterion = ratio::criterion();
    // `size` is the number of partitions per topic.
    for size in [100, 10_000] {
        let topics = PARTITIONS / size;
        let values = records(topics as u32, size);
        let snapshot_bytes = snapshot(&values);
        ratio::compare_to_baseline(
            &mut criterion,
            &format!("loader/snapshot/{size}"),
            || drop(black_box(baseline_load(&values))),
            || drop(black_box(load(&snapshot_bytes))),
        );

        let changes: Vec<_> =
            (0..1_024).map(|n| leader_change((n * 31 % topics) as u32, n * 7_919 % size)).collect();
        let mut batches: Vec<_> = changes.chunks(1).map(|change| batch(0, 1, change)).collect();
        let (mut table, mut loader) = (baseline_load(&values), load(&snapshot_bytes));
        let (mut changes, mut indexes) = (changes.iter().cycle(), (0..batches.len()).cycle());
        ratio::compare_to_baseline(
            &mut criterion,
            &format!("loader/one change/{size}"),
            || apply(&mut table, changes.next().expect("it cycles")),
            || {
                let batch =
                    indexes.next().and_then(|index| batches.get_mut(index)).expect("it cycles");
                // The checksum does not cover the base offset.
                *batch.first_chunk_mut().expect("it has a header") =
                    loader.next_offset().to_be_bytes();
                loader.load_batches(batch).expect("it is valid");
                black_box(loader.publish().expect("the offset has moved").local(1));
            },
        );
    }
    criterion.final_summary();
}
