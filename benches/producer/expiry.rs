//! A producer expiration pass in which no producer expires, and one in which all do. The latter is
//! the workload of Kafka's `ProducerStateManagerBench`.

use criterion::{BatchSize, Criterion};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{ProducerConfig, ProducerStates, SnapshotEntry};
use std::hint::black_box;
use std::time::Instant;

use crate::timing::{is_measuring, measure, print_median};

const LAST_TIMESTAMP: i64 = 1_000_000;
const EXPIRATION_MS: i64 = 86_400_000;
const SAMPLES: usize = 11;

/// Benchmarks three counts of producers.
pub(crate) fn bench(criterion: &mut Criterion) {
    for producers in [10_000, 100_000, 1_000_000] {
        let before_expiration = Timestamp::from_millis(LAST_TIMESTAMP + EXPIRATION_MS - 1);
        let mut states = loaded_states(producers);
        let case = || assert_eq!(states.expire(before_expiration), 0);
        measure(criterion, &format!("expiry/none due/{producers}"), case);
        all_expired(criterion, producers);
    }
}

fn all_expired(criterion: &mut Criterion, producers: i64) {
    let name = format!("expiry/all due/{producers}");
    let expiration_time = Timestamp::from_millis(LAST_TIMESTAMP + EXPIRATION_MS);
    if is_measuring(&name) {
        let sample = |_| {
            let mut states = loaded_states(producers);
            let start = Instant::now();
            black_box(states.expire(expiration_time));
            start.elapsed()
        };
        print_median(&name, (0..SAMPLES).map(sample), 1);
    }
    let mut group = criterion.benchmark_group("expiry/all due");
    group.sample_size(10);
    group.bench_function(producers.to_string(), |bencher| {
        bencher.iter_batched(
            || loaded_states(producers),
            |mut states| {
                states.expire(expiration_time);
                states
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
}

/// Returns the states of producers without batches, all with the same last timestamp.
fn loaded_states(producers: i64) -> ProducerStates {
    let unlimited = ProducerConfig::default().with_producers_max(u32::MAX).expect("it is not 0");
    let mut states = ProducerStates::new(unlimited);
    let entries = (0..producers).map(|producer_id| SnapshotEntry {
        producer_id,
        producer_epoch: 0,
        last_sequence: -1,
        last_offset: -1,
        offset_delta: 0,
        timestamp: LAST_TIMESTAMP,
        coordinator_epoch: -1,
        current_txn_first_offset: -1,
    });
    states
        .load_snapshot(i64::MAX, entries, Timestamp::from_millis(LAST_TIMESTAMP))
        .expect("valid entries");
    states
}
