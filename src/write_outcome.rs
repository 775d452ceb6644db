//! The outcome of a host's write to its storage.

/// What the host knows about a write to its storage, once that write has ended.
///
/// If in doubt, report [`Unknown`](Self::Unknown). That costs a load, whereas each of the other two
/// loses or repeats data if it is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a write has no other outcome")]
pub enum WriteOutcome {
    /// All of the write is durable: every later load returns it, also after a power failure.
    Stored,
    /// Nothing of the write has taken effect, and nothing of it can take effect later.
    NotStored,
    /// Any other end, such as a timeout, a failed sync or a lost connection to a database.
    Unknown,
}
