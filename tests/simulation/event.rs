//! Events and their queue.

use kafka_coordination::kraft::Correlation;
use kafka_coordination::kraft::message::{Request, Response};
use std::collections::BTreeMap;

/// A simulation event.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A node's deadline may be due.
    Timer { node: usize },
    /// A request arrives.
    Request { from: usize, to: usize, correlation: Correlation, request: Request },
    /// A response arrives, also if the node has restarted since it sent the request.
    Response { from: usize, to: usize, correlation: Correlation, response: Response },
    /// A node's log is durable up to `end_offset`.
    Flushed { node: usize, incarnation: u64, end_offset: i64 },
    /// The write that has blocked a node is complete.
    Unblock { node: usize },
    /// A node that was down starts.
    Start { node: usize },
    /// A random fault is injected.
    InjectFault,
    /// The client appends records.
    Append,
    /// The admin client requests a voter change.
    VoterChange,
    /// A node takes a snapshot.
    Snapshot,
    /// Fault injection stops, and all faults are healed.
    Heal,
}

/// The event queue, ordered by time in milliseconds and then by insertion.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    /// Boxed, since the map moves its entries around.
    queue: BTreeMap<(i64, u64), Box<Event>>,
    sequence: u64,
}

impl EventQueue {
    pub(crate) fn push(&mut self, at: i64, event: Event) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), Box::new(event));
    }

    /// Removes a node's `Flushed` events. Returns their incarnations and end offsets.
    pub(crate) fn take_flushes(&mut self, index: usize) -> Vec<(u64, i64)> {
        let mut flushes = Vec::new();
        self.queue.retain(|_, event| match **event {
            Event::Flushed { node, incarnation, end_offset } if node == index => {
                flushes.push((incarnation, end_offset));
                false
            }
            _ => true,
        });
        flushes
    }

    /// Removes the next event, if it is due at or before `until`.
    pub(crate) fn pop(&mut self, until: i64) -> Option<(i64, Event)> {
        let next = self.queue.first_entry().filter(|next| next.key().0 <= until)?;
        let ((at, _), event) = next.remove_entry();
        Some((at, *event))
    }
}
