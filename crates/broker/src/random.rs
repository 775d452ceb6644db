//! A random number generator, for session ids and topic ids.

use kafka_coordination::Random;
use std::hash::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::num::NonZeroU32;

#[cfg(test)]
thread_local! {
    /// Replaces all generators on the thread of a simulation.
    pub(crate) static SEEDED: std::cell::RefCell<Option<kafka_coordination::SeededRandom>> =
        const { std::cell::RefCell::new(None) };
}

/// Generates keyed hashes of a counter. The standard library takes the key from the operating
/// system.
#[derive(Debug)]
pub(crate) struct SystemRandom {
    key: RandomState,
    counter: u64,
}

impl SystemRandom {
    pub(crate) fn new() -> Self {
        Self { key: RandomState::new(), counter: 0 }
    }

    /// 64 random bits.
    pub(crate) fn next_u64(&mut self) -> u64 {
        #[cfg(test)]
        if let Some(bits) = SEEDED.with_borrow_mut(|it| Some(it.as_mut()?.below(NonZeroU32::MAX))) {
            return bits.into();
        }
        self.counter += 1;
        let mut hasher = self.key.build_hasher();
        hasher.write_u64(self.counter);
        hasher.finish()
    }

    /// 128 random bits.
    pub(crate) fn next_u128(&mut self) -> u128 {
        u128::from(self.next_u64()) << 64 | u128::from(self.next_u64())
    }
}

impl Random for SystemRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        // The bias is below one in 2^32, too small to matter here.
        let value = self.next_u64() % u64::from(bound.get());
        u32::try_from(value).unwrap_or(0)
    }
}
