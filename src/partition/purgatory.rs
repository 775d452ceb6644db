//! Requests that wait for replication. Kafka: `DelayedProduce`, `DelayedDeleteRecords`.

use super::effect::QueuedEffect;
use super::state::PartitionKey;
use crate::error_code::ErrorCode;
use crate::request_id::RequestId;
use crate::slab::Slab;
use crate::time::Monotonic;
use alloc::collections::BinaryHeap;
use core::cmp::Reverse;

/// A request that waits until a watermark of its partition reaches an offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct DelayedOperation {
    pub(super) request: RequestId,
    pub(super) key: PartitionKey,
    pub(super) required_offset: i64,
    pub(super) kind: DelayedOperationKind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum DelayedOperationKind {
    /// Waits for the high watermark.
    Produce { base_offset: i64 },
    /// Waits for the low watermark.
    DeleteRecords { initial_low_watermark: i64 },
}

impl DelayedOperation {
    /// Builds the response. `watermark` is the high or low watermark that the operation waited for,
    /// or -1.
    pub(super) fn complete(self, error: ErrorCode, watermark: i64) -> QueuedEffect {
        let Self { request, key, kind, .. } = self;
        match kind {
            DelayedOperationKind::Produce { base_offset } => {
                QueuedEffect::Produce { request, key, error, base_offset }
            }
            DelayedOperationKind::DeleteRecords { initial_low_watermark } => {
                let is_expired = error == ErrorCode::RequestTimedOut;
                let low_watermark = if is_expired { initial_low_watermark } else { watermark };
                QueuedEffect::DeleteRecords { request, key, error, low_watermark }
            }
        }
    }
}

/// A partition's delayed operations of one kind, by ascending required offset. Kafka: `Watchers`.
/// It is a linked list whose nodes are stored in the [`Purgatory`], so that the partition needs no
/// allocation for the list.
#[derive(Debug)]
pub(super) struct WaitList {
    head: u32,
    tail: u32,
}

/// The end of a [`WaitList`]. No slot has this index.
const NIL: u32 = u32::MAX;

impl WaitList {
    pub(super) const EMPTY: Self = Self { head: NIL, tail: NIL };

    pub(super) const fn is_empty(&self) -> bool {
        self.head == NIL
    }
}

#[derive(Debug)]
struct Node {
    operation: DelayedOperation,
    sequence: u64,
    previous: u32,
    next: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    deadline: Monotonic,
    /// Orders equal deadlines, and shows whether the slot still has the same operation.
    sequence: u64,
    slot: u32,
}

/// The delayed operations of all partitions, and their deadlines.
#[derive(Debug, Default)]
pub(super) struct Purgatory {
    nodes: Slab<Node>,
    /// The timer of a completed operation is stale. It stays until it reaches the top of the heap,
    /// or until most timers are stale. The top timer always belongs to a pending operation.
    timers: BinaryHeap<Reverse<Timer>>,
    len: usize,
    sequence: u64,
}

impl Purgatory {
    /// Adds an operation. Only a duplicate write or a `DeleteRecords` can require a lower offset
    /// than the operations before it, so the search starts at the tail.
    pub(super) fn insert(
        &mut self,
        list: &mut WaitList,
        operation: DelayedOperation,
        deadline: Monotonic,
    ) {
        let (mut previous, mut next) = (list.tail, NIL);
        while let Some(node) = self.nodes.get(previous)
            && node.operation.required_offset > operation.required_offset
        {
            (previous, next) = (node.previous, previous);
        }
        self.sequence += 1;
        let sequence = self.sequence;
        let slot = self.nodes.insert(Node { operation, sequence, previous, next });
        self.link(list, previous, slot);
        self.link(list, slot, next);
        self.timers.push(Reverse(Timer { deadline, sequence, slot }));
        self.len += 1;
    }

    /// Removes the first operation of the list, if `watermark` has reached its offset.
    #[inline]
    pub(super) fn pop_satisfied(
        &mut self,
        list: &mut WaitList,
        watermark: i64,
    ) -> Option<DelayedOperation> {
        self.nodes.get(list.head).filter(|node| node.operation.required_offset <= watermark)?;
        self.remove(list, list.head)
    }

    /// Removes the operation with the [earliest deadline](Self::earliest), which is in `list`.
    pub(super) fn pop_earliest(&mut self, list: &mut WaitList) -> Option<DelayedOperation> {
        let slot = self.timers.peek()?.0.slot;
        self.remove(list, slot)
    }

    /// The earliest deadline, and its operation.
    pub(super) fn earliest(&self) -> Option<(Monotonic, DelayedOperation)> {
        let Reverse(timer) = self.timers.peek()?;
        Some((timer.deadline, self.nodes.get(timer.slot)?.operation))
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    fn remove(&mut self, list: &mut WaitList, slot: u32) -> Option<DelayedOperation> {
        let node = self.nodes.remove(slot)?;
        self.link(list, node.previous, node.next);
        self.len -= 1;

        let is_live = |Reverse(timer): &Reverse<Timer>| {
            self.nodes.get(timer.slot).is_some_and(|node| node.sequence == timer.sequence)
        };
        if self.timers.len() > 2 * self.len {
            self.timers.retain(is_live);
        }
        while self.timers.peek().is_some_and(|timer| !is_live(timer)) {
            self.timers.pop();
        }
        Some(node.operation)
    }

    /// Links two slots as adjacent nodes. Either may be [`NIL`].
    fn link(&mut self, list: &mut WaitList, previous: u32, next: u32) {
        *self.nodes.get_mut(previous).map_or(&mut list.head, |node| &mut node.next) = next;
        *self.nodes.get_mut(next).map_or(&mut list.tail, |node| &mut node.previous) = previous;
    }
}
