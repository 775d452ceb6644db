//! A constant source of randomness.

use core::num::NonZeroU32;
use kafka_coordination::Random;

/// Always returns 0, so each randomized timeout takes its minimum value.
pub(crate) struct ZeroRandom;

impl Random for ZeroRandom {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        0
    }
}
