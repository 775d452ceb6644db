//! Appending one client batch: in sequence, as a duplicate, and from a new producer.
//!
//! Baseline: producer states in a vector, with a hash map from producer id to index. The sequence
//! is checked first, and the retained batches are searched for a duplicate only if it is out of
//! order.

use crate::baseline::{BaselineStates, BatchMetadata};
use crate::ratio::compare_to_baseline;
use criterion::Criterion;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    Content, Origin, ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict,
};
use std::hint::black_box;

const NOW: Timestamp = Timestamp::from_millis(1_000_000);

/// Benchmarks four counts of producers.
pub(crate) fn bench(criterion: &mut Criterion) {
    for producers in [1, 1_000, 100_000, 1_000_000] {
        let mut order = RandomOrder::new(producers);
        let (mut baseline_states, mut states) =
            (BaselineStates::new(), ProducerStates::new(config()));
        let mut sequences = vec![0_i32; producers as usize];
        for sequence in 0..5 {
            for producer in 0..producers {
                baseline_append(&mut baseline_states, producer, sequence);
                append(&mut states, producer, sequence);
            }
        }
        sequences.fill(5);
        let (mut baseline_sequences, mut baseline_order) = (sequences.clone(), order.clone());

        let name = format!("append/in order/{producers}");
        let baseline = || {
            let producer = baseline_order.next();
            let sequence = &mut baseline_sequences[producer as usize];
            assert!(!baseline_append(&mut baseline_states, producer, *sequence));
            *sequence += 1;
        };
        let case = || {
            let producer = order.next();
            let sequence = &mut sequences[producer as usize];
            assert!(!append(&mut states, producer, *sequence));
            *sequence += 1;
        };
        compare_to_baseline(criterion, &name, baseline, case);

        let name = format!("append/duplicate/{producers}");
        let baseline = || {
            let producer = baseline_order.next();
            assert!(baseline_append(
                &mut baseline_states,
                producer,
                baseline_sequences[producer as usize] - 3
            ));
        };
        let case = || {
            let producer = order.next();
            assert!(append(&mut states, producer, sequences[producer as usize] - 3));
        };
        compare_to_baseline(criterion, &name, baseline, case);
    }
    new_producers(criterion);
}

/// Benchmarks first appends of new producers. Their ids are consecutive, as brokers assign them.
fn new_producers(criterion: &mut Criterion) {
    for producers in [1_000, 100_000, 1_000_000] {
        let (mut baseline_states, mut states) =
            (BaselineStates::new(), ProducerStates::new(config()));
        let (mut baseline_next_id, mut next_id) = (0, 0);
        let baseline = || {
            if baseline_next_id == producers {
                (baseline_states, baseline_next_id) = (BaselineStates::new(), 0);
            }
            baseline_append(&mut baseline_states, baseline_next_id, 0);
            baseline_next_id += 1;
        };
        let case = || {
            if next_id == producers {
                (states, next_id) = (ProducerStates::new(config()), 0);
            }
            append(&mut states, next_id, 0);
            next_id += 1;
        };
        compare_to_baseline(criterion, &format!("append/new/{producers}"), baseline, case);
    }
}

fn config() -> ProducerConfig {
    ProducerConfig::default().with_hash_seed(0x5eed)
}

/// Generates producer ids in random order.
#[derive(Clone)]
struct RandomOrder {
    producers: i64,
    random: u64,
}

impl RandomOrder {
    const fn new(producers: i64) -> Self {
        Self { producers, random: 0x9e37_79b9_7f4a_7c15 }
    }

    const fn next(&mut self) -> i64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        ((self.random as u128 * self.producers as u128) >> 64) as i64
    }
}

/// Appends one record to the baseline. Returns whether it is a duplicate.
fn baseline_append(baseline_states: &mut BaselineStates, producer_id: i64, sequence: i32) -> bool {
    let metadata = BatchMetadata {
        last_offset: i64::from(sequence),
        timestamp: NOW.as_millis(),
        last_sequence: sequence,
        offset_delta: 0,
    };
    black_box(baseline_states.append(producer_id, sequence, metadata)).is_some()
}

/// Appends one record. Returns whether it is a duplicate.
fn append(states: &mut ProducerStates, producer_id: i64, sequence: i32) -> bool {
    let batch = ProducerBatch {
        producer_id,
        producer_epoch: 0,
        base_offset: i64::from(sequence),
        last_offset: i64::from(sequence),
        content: Content::Data {
            base_sequence: sequence,
            max_timestamp: NOW,
            is_transactional: false,
        },
        position: None,
    };
    let mut append = states.begin(Origin::Client);
    let verdict = states.push(&mut append, &batch).expect("no gap");
    if matches!(black_box(verdict), ProducerVerdict::Duplicate(_)) {
        return true;
    }
    states.commit(append, NOW).expect("nothing else changed it");
    false
}
