//! Seeded random choices, which several clients can share.

use kafka_coordination::{Random as _, SeededRandom};
use std::cell::RefCell;

pub(crate) struct Dice(RefCell<SeededRandom>);

impl Dice {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(RefCell::new(SeededRandom::new(seed)))
    }

    pub(crate) fn below(&self, bound: u32) -> u32 {
        self.0.borrow_mut().below(bound.try_into().unwrap())
    }

    pub(crate) fn index(&self, len: usize) -> usize {
        self.below(len.try_into().unwrap()) as usize
    }

    pub(crate) fn one_in(&self, count: u32) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Copy>(&self, values: &[T]) -> T {
        values[self.index(values.len())]
    }
}
