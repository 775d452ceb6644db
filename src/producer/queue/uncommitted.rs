//! The stored batches that wait for the high watermark, by their offsets and by their deadlines.

use alloc::collections::{BinaryHeap, VecDeque};
use core::cmp::Reverse;
use core::ops::Range;

use crate::heap;
use crate::producer::notes::Receipt;
use crate::time::Monotonic;

/// The end offset of a batch, and a number that tells it from its duplicates.
type Key = (i64, u64);

#[derive(Debug)]
pub(super) struct Held<T> {
    /// `None` if it has had its response.
    pub(super) to: Option<T>,
    pub(super) offsets: Range<i64>,
    pub(super) receipt: Receipt,
    number: u64,
    deadline: Monotonic,
}

impl<T> Held<T> {
    const fn key(&self) -> Key {
        (self.offsets.end, self.number)
    }
}

#[derive(Debug)]
pub(super) struct Uncommitted<T> {
    /// By their keys.
    batches: VecDeque<Held<T>>,
    /// Those of committed batches stay until they are the majority, so a commit searches for none.
    deadlines: BinaryHeap<Reverse<(Monotonic, Key)>>,
    next_number: u64,
}

impl<T> Uncommitted<T> {
    pub(super) const fn new() -> Self {
        Self { batches: VecDeque::new(), deadlines: BinaryHeap::new(), next_number: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        heap::array::<Held<T>>(self.batches.capacity())
            + heap::array::<(Monotonic, Key)>(self.deadlines.capacity())
    }

    /// Amortised O(log n). A duplicate also moves the batches before or behind its original.
    pub(super) fn insert(
        &mut self,
        to: Option<T>,
        offsets: Range<i64>,
        receipt: Receipt,
        deadline: Monotonic,
    ) {
        if self.deadlines.len() > 2 * self.batches.len() {
            self.deadlines.clear();
            self.deadlines.extend(self.batches.iter().map(|it| Reverse((it.deadline, it.key()))));
        }
        let held = Held { to, offsets, receipt, number: self.next_number, deadline };
        let key = held.key();
        self.next_number += 1;
        self.deadlines.push(Reverse((deadline, key)));
        if self.batches.back().is_none_or(|it| it.key() < key) {
            self.batches.push_back(held);
        } else {
            self.batches.insert(self.batches.partition_point(|it| it.key() < key), held);
        }
    }

    /// Removes the first batch, if all its offsets are below `offset`.
    pub(super) fn pop_below(&mut self, offset: i64) -> Option<Held<T>> {
        self.batches.front().filter(|it| it.offsets.end <= offset)?;
        self.batches.pop_front()
    }

    /// It is early if its batch is committed already.
    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.peek().filter(|_| !self.batches.is_empty()).map(|it| it.0.0)
    }

    /// Removes a batch whose deadline has come.
    pub(super) fn pop_due(&mut self, now: Monotonic) -> Option<Held<T>> {
        while self.next_deadline()? <= now {
            let Reverse((_, key)) = self.deadlines.pop()?;
            if let Ok(index) = self.batches.binary_search_by_key(&key, Held::key) {
                return self.batches.remove(index);
            }
        }
        None
    }
}
