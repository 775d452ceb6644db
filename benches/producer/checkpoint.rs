//! Writing and loading a checkpoint of a million producers, each with five batches.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, Content, ExpiryTime, ProducerBatch, ProducerConfig, ProducerStates,
};
use std::cell::LazyCell;
use std::hint::black_box;

const PRODUCERS: i64 = 1_000_000;
const BATCHES: i64 = 5;
const RECORDS: i64 = 10;
const END: i64 = PRODUCERS * BATCHES * RECORDS;
const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// Benchmarks both directions. A load is that of a start: it fills a new state, in new memory.
pub(crate) fn bench(criterion: &mut Criterion) {
    let last = BatchHeader {
        base_offset: END - RECORDS,
        last_offset_delta: (RECORDS - 1) as i32,
        producer_id: PRODUCERS - 1,
        producer_epoch: 0,
        base_sequence: ((BATCHES - 1) * RECORDS) as i32,
        ..BatchHeader::new(NOW)
    };
    let checkpoint =
        |states: &mut ProducerStates| states.checkpoint(&last, END).expect("committed").1;

    // A run of other cases does not wait for these states.
    let mut states = None;
    let case = || drop(black_box(checkpoint(states.get_or_insert_with(filled))));
    measure(criterion, &format!("checkpoint/to bytes/{PRODUCERS}"), case);
    drop(states);

    let bytes = LazyCell::new(|| checkpoint(&mut filled()));
    let case = || {
        let mut states = new_states();
        assert_eq!(states.rebuild(Some(&bytes), 0..END, |_| Some(last), NOW), Ok(END));
        assert_eq!(black_box(states).producer_count(), PRODUCERS as usize);
    };
    measure(criterion, &format!("checkpoint/from bytes/{PRODUCERS}"), case);
}

fn new_states() -> ProducerStates {
    let config = ProducerConfig::default().with_expiry_time(ExpiryTime::Append);
    ProducerStates::new(config.with_producers_max(u32::MAX).expect("not 0"))
}

/// The producers take turns, a second apart.
fn filled() -> ProducerStates {
    let mut states = new_states();
    for index in 0..PRODUCERS * BATCHES {
        let round = index / PRODUCERS;
        let batch = ProducerBatch {
            producer_id: index % PRODUCERS,
            producer_epoch: 0,
            base_offset: index * RECORDS,
            last_offset: (index + 1) * RECORDS - 1,
            content: Content::Data {
                base_sequence: (round * RECORDS) as i32,
                max_timestamp: NOW.saturating_add((round - BATCHES) * 1_000),
                is_transactional: false,
            },
            position: None,
        };
        states.replay(&batch, NOW).expect("the next batch");
    }
    states
}
