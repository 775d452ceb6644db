//! Random runs of all public calls, in any order and with any arguments.
//!
//! The exhaustive searches in `tests/broker_model` check what a careful host achieves. These runs
//! check the result of each call, also of a late or mistaken one.

mod checkpoints;
mod combined;
mod queue;
mod queue_reference;
mod two_steps;

use crate::seed::seeds;
use core::num::NonZeroU32;
use kafka_coordination::broker::{IsolationLevel, PartitionLog};
use kafka_coordination::{Random as _, SeededRandom};

struct Choices(SeededRandom);

impl Choices {
    fn below(&mut self, bound: usize) -> usize {
        self.0.below(NonZeroU32::new(bound as u32).unwrap()) as usize
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn take<T>(&mut self, values: &mut Vec<T>) -> Option<T> {
        (!values.is_empty()).then(|| values.remove(self.below(values.len())))
    }
}

/// The last seed in the output of a failed test is that of the failed run.
fn for_each_seed(count: u64, run: fn(&mut Choices)) {
    for seed in seeds(count) {
        println!("seed {seed}");
        run(&mut Choices(SeededRandom::new(seed)));
    }
}

/// Compares what consumers and producers can learn of two logs.
#[track_caller]
fn assert_equal_logs(log: &PartitionLog, expected: &PartitionLog) {
    let offsets = |it: &PartitionLog| {
        let last_stable_offset = it.latest_offset(IsolationLevel::ReadCommitted);
        [it.start_offset(), last_stable_offset, it.high_watermark(), it.end_offset()]
    };
    assert_eq!(offsets(log), offsets(expected));
    assert_eq!(log.aborted_between(0, i64::MAX), expected.aborted_between(0, i64::MAX));
    assert!(log.producers().producers().eq(expected.producers().producers()));
    assert_eq!(log.producers().map_end_offset(), expected.producers().map_end_offset());
}
