//! The random choices of a model's run.

use core::num::NonZeroU32;
use kafka_coordination::{Random, SeededRandom};

pub(crate) struct Choices(SeededRandom);

impl Choices {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(SeededRandom::new(seed))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let bound = NonZeroU32::new(bound.try_into().unwrap()).unwrap();
        self.0.below(bound).try_into().unwrap()
    }

    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())].clone()
    }

    /// Returns `usual`, and once in `count` times one of the others.
    pub(crate) fn mostly<T: Clone>(&mut self, usual: T, count: usize, others: &[T]) -> T {
        if self.one_in(count) { self.pick(others) } else { usual }
    }
}
