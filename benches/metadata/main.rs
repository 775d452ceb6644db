//! Loading a metadata snapshot and single `PartitionChangeRecord`s.
//!
//! `cargo bench --features cluster --bench metadata`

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
#[path = "../support/timing.rs"]
mod timing;

use kafka_coordination::metadata::MetadataLoader;
use large_cluster::{leader_change, records};
use metadata_log::{batch, snapshot};
use std::hint::black_box;

const PARTITIONS: i32 = 100_000;

fn load(snapshot_bytes: &[u8]) -> MetadataLoader {
    let mut loader = MetadataLoader::new();
    loader.load_snapshot(1, 1, snapshot_bytes).expect("it is valid");
    black_box(loader.publish());
    loader
}

fn main() {
    let mut criterion = timing::criterion();
    // `size` is the number of partitions per topic.
    for size in [100, 10_000] {
        let topics = PARTITIONS / size;
        let values = records(topics as u32, size);
        let snapshot_bytes = snapshot(&values);
        timing::measure(&mut criterion, &format!("loader/snapshot/{size}"), || {
            drop(black_box(load(&snapshot_bytes)));
        });

        let changes: Vec<_> =
            (0..1_024).map(|n| leader_change((n * 31 % topics) as u32, n * 7_919 % size)).collect();
        let mut batches: Vec<_> = changes.chunks(1).map(|change| batch(0, 1, change)).collect();
        let mut loader = load(&snapshot_bytes);
        let mut indexes = (0..batches.len()).cycle();
        timing::measure(&mut criterion, &format!("loader/one change/{size}"), || {
            let batch = indexes.next().and_then(|index| batches.get_mut(index)).expect("it cycles");
            // The checksum does not cover the base offset.
            *batch.first_chunk_mut().expect("it has a header") = loader.next_offset().to_be_bytes();
            loader.load_batches(batch).expect("it is valid");
            black_box(loader.publish().expect("the offset has moved").local(1));
        });
    }
    criterion.final_summary();
}
