//! Random choices that a seed repeats.

use rand_pcg::Pcg32;
use rand_pcg::rand_core::{Rng, SeedableRng};

pub(crate) struct Choices(Pcg32);

impl Choices {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Pcg32::seed_from_u64(seed))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.next_u32()).unwrap() % bound
    }

    pub(crate) fn bits(&mut self) -> u128 {
        (u128::from(self.0.next_u64()) << 64) | u128::from(self.0.next_u64())
    }

    pub(crate) fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    /// Up to `len_max` values, in any order and with duplicates.
    pub(crate) fn some_of<T: Copy>(&mut self, values: &[T], len_max: usize) -> Vec<T> {
        (0..self.below(len_max + 1)).map(|_| self.one_of(values)).collect()
    }
}
