//! Timers that are cheap to reset, as a session timeout is with each heartbeat.

use alloc::collections::BTreeMap;

use super::{GroupKey, MemberKey};
use crate::group::heap::{self, HeapSize};
use crate::journal::Deadline;
use crate::time::Monotonic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum TimeoutKind {
    /// The session timeout: the member has sent no heartbeat.
    Session,
    /// The rebalance timeout: the member has not revoked its partitions.
    Rebalance,
    /// The join timeout: a classic member of a consumer group has not rejoined.
    Join,
    /// The sync timeout: a classic member of a consumer group has joined but sent no `SyncGroup`.
    Sync,
}

/// The owner of a timer.
///
/// Deviation: timers of either protocol are removed with their group. In Kafka they may fire for a
/// later group with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum TimerKey {
    /// The group's single group-level timer.
    Group(GroupKey),
    Member(GroupKey, MemberKey, TimeoutKind),
}

impl TimerKey {
    pub(in crate::group) const fn group(self) -> GroupKey {
        let (Self::Group(group) | Self::Member(group, ..)) = self;
        group
    }
}

/// A running timer. The group or member stores it, so that postponing the timer only updates a
/// field, and does not touch the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timer {
    due: Deadline,
    /// The timer's key in the queue: never later than `due`.
    queued: Deadline,
}

impl Timer {
    pub(crate) const fn at(&self) -> Monotonic {
        self.due.at
    }
}

/// The queue of all timers. `K` identifies the owner of a timer.
#[derive(Clone, Debug)]
pub(crate) struct Timers<K> {
    queue: BTreeMap<Deadline, K>,
    sequence: u64,
}

impl<K: Copy> Timers<K> {
    pub(crate) const fn new() -> Self {
        Self { queue: BTreeMap::new(), sequence: 0 }
    }

    /// Returns a deadline that is ordered with these timers, but is not queued here.
    pub(crate) const fn deadline(&mut self, at: Monotonic) -> Deadline {
        self.sequence += 1;
        Deadline { at, sequence: self.sequence }
    }

    /// Sets or resets a timer. O(1) if a running timer is postponed, else O(log timers).
    #[inline]
    pub(crate) fn set(&mut self, timer: &mut Option<Timer>, key: K, at: Monotonic) {
        let due = self.deadline(at);
        match timer {
            // For equal times the new deadline sorts later, because it was set last.
            Some(timer) if timer.queued.at <= at => timer.due = due,
            _ => {
                self.cancel(timer);
                self.queue.insert(due, key);
                *timer = Some(Timer { due, queued: due });
            }
        }
    }

    /// Cancels a timer. O(log timers), if it is set.
    pub(crate) fn cancel(&mut self, timer: &mut Option<Timer>) {
        if let Some(timer) = timer.take() {
            self.queue.remove(&timer.queued);
        }
    }

    /// Re-queues a running timer that was postponed, or whose owner was restored. O(log timers).
    pub(crate) fn resume(&mut self, timer: &mut Option<Timer>, key: K) {
        if let Some(timer) = timer {
            timer.queued = timer.due;
            self.queue.insert(timer.due, key);
        }
    }

    /// The earliest deadline, or a time before it. O(1).
    pub(crate) fn next(&self) -> Option<Monotonic> {
        self.queue.first_key_value().map(|(due, _)| due.at)
    }

    /// Returns the earliest expired timer, which stays set until it is cancelled. `find` looks up a
    /// timer in `owners` by its key.
    pub(crate) fn first_due<H: ?Sized>(
        &mut self,
        now: Monotonic,
        owners: &mut H,
        find: fn(&mut H, K) -> Option<&mut Option<Timer>>,
    ) -> Option<(Deadline, K)> {
        while let Some((&queued, &key)) =
            self.queue.first_key_value().filter(|(due, _)| due.at <= now)
        {
            if let Some(slot) = find(owners, key)
                && let Some(timer) = slot.filter(|timer| timer.queued == queued)
            {
                if timer.due == queued {
                    return Some((queued, key));
                }
                self.resume(slot, key);
            }
            self.queue.remove(&queued);
        }
        None
    }

    /// Returns the keys of the queued timers. A key may be stale, or appear twice.
    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        self.queue.values().copied()
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
    }
}

impl<K> HeapSize for Timers<K> {
    fn heap_size(&self) -> usize {
        heap::tree::<(Deadline, K)>(self.queue.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_by_deadline_and_then_in_the_order_in_which_they_were_set() {
        let at = Monotonic::from_millis;
        let mut timers = Timers::new();
        let mut slots = [None; 4];
        for (key, ms) in [(0, 20), (1, 10), (2, 10), (3, 5), (1, 10), (0, 10), (3, 30)] {
            timers.set(&mut slots[key], key, at(ms));
        }
        timers.cancel(&mut slots[2]);
        let mut fired = alloc::vec::Vec::new();
        for ms in [9, 10, 10, 10, 29, 30] {
            assert!(timers.next().is_none_or(|next| next <= at(30)));
            let due = timers.first_due(at(ms), &mut slots, |slots, key| slots.get_mut(key));
            if let Some((_, key)) = due {
                timers.cancel(&mut slots[key]);
                fired.push((ms, key));
            }
        }
        assert_eq!(fired, [(10, 1), (10, 0), (30, 3)]);
        assert_eq!(timers.next(), None);
    }
}
