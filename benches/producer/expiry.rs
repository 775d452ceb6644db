//! A producer expiration pass in which no producer expires, and one in which all do. The latter is
//! the workload of Kafka's `ProducerStateManagerBench`.
//!
//! Baseline: a scan of one timestamp per producer. If all expire, it also builds a new table of the
//! remaining producers and frees the old table.

use criterion::{BatchSize, Criterion};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{ProducerConfig, ProducerStates, SnapshotEntry};
use std::hint::black_box;
use std::time::Instant;

use crate::ratio::{compare_to_baseline, is_measuring, median};

const LAST_TIMESTAMP: i64 = 1_000_000;
const EXPIRATION_MS: i64 = 86_400_000;
const ROUNDS: usize = 11;

/// Benchmarks three counts of producers.
pub(crate) fn bench(criterion: &mut Criterion) {
    for producers in [10_000, 100_000, 1_000_000] {
        let before_expiration = Timestamp::from_millis(LAST_TIMESTAMP + EXPIRATION_MS - 1);
        let mut states = loaded_states(producers);
        let timestamps = vec![LAST_TIMESTAMP; producers as usize];
        let baseline = || {
            let cutoff = black_box(LAST_TIMESTAMP - 1);
            black_box(timestamps.iter().filter(|&&timestamp| timestamp <= cutoff).count());
        };
        let case = || assert_eq!(states.expire(before_expiration), 0);
        compare_to_baseline(criterion, &format!("expiry/none due/{producers}"), baseline, case);
        all_expired(criterion, producers);
    }
}

fn all_expired(criterion: &mut Criterion, producers: i64) {
    let name = format!("expiry/all due/{producers}");
    let expiration_time = Timestamp::from_millis(LAST_TIMESTAMP + EXPIRATION_MS);
    if is_measuring(&name) {
        let mut rounds: Vec<_> = (0..ROUNDS)
            .map(|_| {
                let mut table = baseline_table(producers);
                let start = Instant::now();
                let remaining =
                    table.iter().filter(|(_, timestamp)| **timestamp > black_box(LAST_TIMESTAMP));
                table = remaining.map(|(id, timestamp)| (*id, *timestamp)).collect();
                black_box(&table);
                let baseline = start.elapsed();
                let mut states = loaded_states(producers);
                let start = Instant::now();
                black_box(states.expire(expiration_time));
                (baseline.as_secs_f64() * 1e9, start.elapsed().as_secs_f64() * 1e9)
            })
            .collect();
        let ratio = median(&mut rounds, |(baseline, case)| case / baseline);
        let baseline = median(&mut rounds, |(baseline, _)| baseline);
        let case = median(&mut rounds, |(_, case)| case);
        println!("ratio {name}: baseline {baseline:.1} ns, crate {case:.1} ns, ratio {ratio:.2}");
    }
    let mut group = criterion.benchmark_group(name);
    group.sample_size(10);
    group.bench_function("crate", |bencher| {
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

fn baseline_table(producers: i64) -> HashMap<i64, i64, FixedState> {
    let mut table = HashMap::with_hasher(FixedState::with_seed(1));
    table.extend((0..producers).map(|id| (id, LAST_TIMESTAMP)));
    table
}

/// Returns the states of producers without batches, all with the same last timestamp.
fn loaded_states(producers: i64) -> ProducerStates {
    let mut states = ProducerStates::new(ProducerConfig::default());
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
