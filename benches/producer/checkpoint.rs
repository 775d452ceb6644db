//! Writing and loading a checkpoint of producers that have five batches each, on both levels.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, Content, ExpiryTime, PartitionProducers, ProducerBatch, ProducerConfig,
    ProducerStates,
};
use std::cell::LazyCell;
use std::hint::black_box;

const BATCHES: i64 = 5;
const RECORDS: i64 = 10;
const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// Benchmarks a usual partition, the default limit on producers, and ten times that limit.
pub(crate) fn bench(criterion: &mut Criterion) {
    for producers in [100, 100_000, 1_000_000] {
        // A run of other cases does not wait for these bytes.
        let bytes = LazyCell::new(|| checkpoint(&mut filled(producers), producers));
        of_states(criterion, producers, &|| &bytes);
        of_partition(criterion, producers, &|| &bytes);
    }
}

/// A load is that of a start: it fills a new state, in new memory.
fn of_states<'a>(criterion: &mut Criterion, producers: i64, bytes: &impl Fn() -> &'a [u8]) {
    let load = || {
        let (mut states, end) = (new_states(), end_offset(producers));
        let last = |_| Some(last_batch(producers));
        assert_eq!(states.rebuild(Some(bytes()), 0..end, last, NOW), Ok(end));
        states
    };
    let case = || assert_eq!(black_box(load()).producer_count(), producers as usize);
    measure(criterion, &format!("checkpoint/from bytes/{producers}"), case);

    let mut states = None;
    let case = || drop(black_box(checkpoint(states.get_or_insert_with(load), producers)));
    measure(criterion, &format!("checkpoint/to bytes/{producers}"), case);
}

/// The log starts directly behind the checkpoint, so that a load needs no batch.
fn of_partition<'a>(criterion: &mut Criterion, producers: i64, bytes: &impl Fn() -> &'a [u8]) {
    let end = end_offset(producers);
    let load = || {
        let mut partition = PartitionProducers::new(1);
        partition.set_producers_max(u32::MAX).expect("not 0");
        let mut replay = partition.begin_load(end, NOW).expect("no write");
        replay.restore(bytes()).expect("as it was written");
        partition.finish_load(replay, end).expect("the log's end");
        partition
    };
    let case = || assert_eq!(black_box(load()).stats().producers, producers as usize);
    measure(criterion, &format!("checkpoint/partition from bytes/{producers}"), case);

    let mut partition = None;
    let case = || {
        black_box(partition.get_or_insert_with(load).checkpoint(end).expect("committed"));
    };
    measure(criterion, &format!("checkpoint/partition to bytes/{producers}"), case);
}

const fn end_offset(producers: i64) -> i64 {
    producers * BATCHES * RECORDS
}

const fn last_batch(producers: i64) -> BatchHeader {
    BatchHeader {
        base_offset: end_offset(producers) - RECORDS,
        last_offset_delta: (RECORDS - 1) as i32,
        producer_id: producers - 1,
        producer_epoch: 0,
        base_sequence: ((BATCHES - 1) * RECORDS) as i32,
        ..BatchHeader::new(NOW)
    }
}

fn checkpoint(states: &mut ProducerStates, producers: i64) -> Vec<u8> {
    states.checkpoint(&last_batch(producers), end_offset(producers)).expect("committed").1
}

fn new_states() -> ProducerStates {
    let config = ProducerConfig::default().with_expiry_time(ExpiryTime::Append);
    ProducerStates::new(config.with_producers_max(u32::MAX).expect("not 0"))
}

/// The producers take turns, a second apart.
fn filled(producers: i64) -> ProducerStates {
    let mut states = new_states();
    for index in 0..producers * BATCHES {
        let round = index / producers;
        let batch = ProducerBatch {
            producer_id: index % producers,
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
