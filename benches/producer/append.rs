//! Appending one client batch: in sequence, as a duplicate, and from a new producer.

use crate::timing::{is_measuring, measure};
use criterion::Criterion;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    Attempt, Content, Origin, ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict,
};
use std::hint::black_box;

const NOW: Timestamp = Timestamp::from_millis(1_000_000);

/// Benchmarks four counts of producers.
pub(crate) fn bench(criterion: &mut Criterion) {
    for producers in [1, 1_000, 100_000, 1_000_000] {
        let mut order = RandomOrder::new(producers);
        let mut states = ProducerStates::new(config());
        for sequence in 0..5 {
            for producer in 0..producers {
                append(&mut states, producer, sequence);
            }
        }
        let mut sequences = vec![5_i32; producers as usize];

        let name = format!("append/in order/{producers}");
        let case = || {
            let producer = order.next();
            let sequence = &mut sequences[producer as usize];
            assert!(!append(&mut states, producer, *sequence));
            *sequence += 1;
        };
        measure(criterion, &name, case);

        let name = format!("append/duplicate/{producers}");
        let case = || {
            let producer = order.next();
            assert!(append(&mut states, producer, sequences[producer as usize] - 3));
        };
        measure(criterion, &name, case);

        // For scale: the same order and the same entries, in a general hash table.
        let name = format!("append/bare lookup/{producers}");
        let count = if is_measuring(&name) { producers } else { 1 };
        let mut entries = HashMap::with_hasher(FixedState::with_seed(0x5eed));
        entries.extend((0..count).map(|id| (id, *states.producer(id).expect("it has appended"))));
        let mut order = RandomOrder::new(count);
        measure(criterion, &name, || {
            let producer = order.next();
            let sequence = sequences[producer as usize] - 3;
            assert!(black_box(entries[&producer].window().find(sequence, sequence)).is_some());
        });
    }
    new_producers(criterion);
}

/// Benchmarks first appends of new producers. Their ids are consecutive, as brokers assign them.
fn new_producers(criterion: &mut Criterion) {
    for producers in [1_000, 100_000, 1_000_000] {
        let mut states = ProducerStates::new(config());
        let mut next_id = 0;
        let case = || {
            if next_id == producers {
                (states, next_id) = (ProducerStates::new(config()), 0);
            }
            append(&mut states, next_id, 0);
            next_id += 1;
        };
        measure(criterion, &format!("append/new/{producers}"), case);
    }
}

fn config() -> ProducerConfig {
    let unlimited = ProducerConfig::default().with_producers_max(u32::MAX).expect("it is not 0");
    unlimited.with_hash_seed(0x5eed)
}

/// Generates producer ids in random order.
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
    let mut append = states.begin(Origin::Client(Attempt::WITHOUT_CONNECTION));
    let verdict = states.push(&mut append, &batch).expect("no gap");
    if matches!(black_box(verdict), ProducerVerdict::Duplicate(_)) {
        return true;
    }
    states.commit(append, NOW).expect("nothing else changed it");
    false
}
