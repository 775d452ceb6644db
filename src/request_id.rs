//! The id of a pending request.

/// The host's id for a request that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "a newtype that hosts construct")]
pub struct RequestId(pub u64);

#[cfg(feature = "cluster")]
impl RequestId {
    /// The first id of a state machine that numbers its own requests and starts at `now`.
    ///
    /// Fibonacci hashing spreads the start times, so that one that has started at another time is
    /// far from this id. It is below 2<sup>30</sup>, since hosts may send ids as correlation ids.
    pub(crate) const fn first_at(now: crate::time::Monotonic) -> Self {
        Self(now.as_millis().cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 34)
    }

    /// Returns this id, and advances to the next.
    pub(crate) const fn take_next(&mut self) -> Self {
        core::mem::replace(self, Self(self.0.wrapping_add(1)))
    }
}
