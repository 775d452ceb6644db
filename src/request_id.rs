//! The id of a pending request.

/// The host's id for a request that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "a newtype that hosts construct")]
pub struct RequestId(pub u64);
