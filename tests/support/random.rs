//! Randomness that is none.

use core::num::NonZeroU32;
use kafka_coordination::Random;

/// Draws 0, always: a timeout that is drawn is the shortest.
pub(crate) struct Least;

impl Random for Least {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        0
    }
}
