//! The replicated state, here a set of topic names. **Replace this file by your own.**
//!
//! `adapter.rs` and `main.rs` use only `Default` and the three functions.

use super::host::Result;
use bytes::Bytes;
use std::collections::BTreeSet;

/// `Default` is the state of a new quorum.
#[derive(Default)]
pub(crate) struct StateMachine {
    pub(crate) topics: BTreeSet<Bytes>,
}

impl StateMachine {
    /// Executes a committed command, and returns the response for its client. A read is a command
    /// too, so it sees each write that was acknowledged before it.
    ///
    /// Each node applies each command, and again after a restart. So a panic would stop all nodes
    /// for good: respond to an invalid command with an error. A clock, a random number or the order
    /// of a `HashMap` would make the nodes differ, so use only the state and the command.
    ///
    /// `net/connection.rs` limits a command to 1 MiB, and a response to 16 MiB.
    pub(crate) fn apply(&mut self, command: &[u8]) -> Bytes {
        if let Some(name) = command.strip_prefix(b"create ") {
            let is_new = self.topics.insert(Bytes::copy_from_slice(name));
            if is_new { "created".into() } else { "exists".into() }
        } else if command == b"list" {
            self.snapshot().join(&b'\n').into()
        } else {
            "the commands are `create NAME` and `list`".into()
        }
    }

    /// The whole state, as any number of records.
    ///
    /// **Keep the state small.** These records, and those of `restore`, are in memory all at once,
    /// unlike those of the package's trait. The node does nothing else meanwhile. All nodes make a
    /// snapshot at about the same time, and a pause of a fetch timeout, two seconds, starts an election.
    pub(crate) fn snapshot(&self) -> Vec<Bytes> {
        self.topics.iter().cloned().collect()
    }

    /// The state that has returned these records from `snapshot`, in this order. An error stops
    /// the node.
    #[allow(clippy::unnecessary_wraps, reason = "other states have records to parse")]
    pub(crate) fn restore(records: &[Bytes]) -> Result<Self> {
        // A clone would keep the whole snapshot in memory.
        Ok(Self { topics: records.iter().map(|name| Bytes::copy_from_slice(name)).collect() })
    }
}
