//! The simulation's random number generator.

use kafka_coordination::Random;
use rand_pcg::Pcg64Mcg;
use std::num::NonZeroU32;

/// The seeded generator from which all randomness of a run comes.
pub(crate) struct Rng(Pcg64Mcg);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        let state = u128::from(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        Self(Pcg64Mcg::new(state | 1))
    }

    /// Returns a random value in `0..bound`.
    pub(crate) fn below_u32(&mut self, bound: u32) -> u32 {
        self.0.below(NonZeroU32::new(bound).expect("a bound above 0"))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let bound = u32::try_from(bound).expect("a small bound");
        usize::try_from(self.below_u32(bound)).expect("a small number")
    }

    /// Returns `true` with a probability of `per_thousand` in 1,000.
    pub(crate) fn chance(&mut self, per_thousand: u32) -> bool {
        self.below_u32(1_000) < per_thousand
    }

    pub(crate) fn millis(&mut self, max: u32) -> i64 {
        i64::from(self.below_u32(max + 1))
    }
}
