//! The id of a pending request.

/// The host's id for a request that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "a newtype that hosts construct")]
pub struct RequestId(pub u64);

#[cfg(feature = "cluster")]
impl RequestId {
    /// The first id of a state machine that numbers its own requests and starts at `now`. One that
    /// started earlier has not reached this id, unless it sent a million requests per millisecond.
    pub(crate) const fn first_at(now: crate::time::Monotonic) -> Self {
        Self(now.as_millis().cast_unsigned() << 20)
    }

    /// Returns this id, and advances to the next.
    pub(crate) const fn take_next(&mut self) -> Self {
        core::mem::replace(self, Self(self.0.wrapping_add(1)))
    }
}
