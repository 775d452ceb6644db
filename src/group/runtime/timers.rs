//! Deadlines that are set again and again, as those of sessions are with each heartbeat.

use alloc::collections::BTreeMap;

use super::{GroupKey, MemberKey};
use crate::group::heap::{self, HeapSize};
use crate::time::Monotonic;

/// The timeouts of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum TimeoutKind {
    /// It has sent no heartbeat.
    Session,
    /// It has not revoked what it has to.
    Rebalance,
    /// It is a classic member of a consumer group, and has not joined again.
    Join,
    /// It is a classic member of a consumer group, and has joined without sending a `SyncGroup`.
    Sync,
}

/// The owner of a timer.
///
/// Deviation: timers of either protocol go with their group. In Kafka they may hit a later group of
/// the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum TimerKey {
    /// The one timer that a group has of its own.
    Group(GroupKey),
    Member(GroupKey, MemberKey, TimeoutKind),
}

impl TimerKey {
    pub(in crate::group) const fn group(self) -> GroupKey {
        let (Self::Group(group) | Self::Member(group, ..)) = self;
        group
    }
}

/// A deadline. Of two at the same time, the one that was set first comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    at: Monotonic,
    order: u64,
}

impl Due {
    pub(crate) const fn at(self) -> Monotonic {
        self.at
    }
}

/// A deadline that is set. Its owner holds it, so that a later deadline costs no more than writing
/// it down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timer {
    due: Due,
    /// Where it stands in the queue: not later than it is due.
    queued: Due,
}

impl Timer {
    pub(crate) const fn at(&self) -> Monotonic {
        self.due.at
    }
}

/// The queue of all timers. `K` identifies the owner of one.
#[derive(Clone, Debug)]
pub(crate) struct Timers<K> {
    queue: BTreeMap<Due, K>,
    set: u64,
}

impl<K: Copy> Timers<K> {
    pub(crate) const fn new() -> Self {
        Self { queue: BTreeMap::new(), set: 0 }
    }

    /// A deadline that takes part in the order of those set here, and is kept elsewhere.
    pub(crate) const fn due(&mut self, at: Monotonic) -> Due {
        self.set += 1;
        Due { at, order: self.set }
    }

    /// Sets a timer, in place of what it was set to. O(1) if that is not later, else O(log timers).
    #[inline]
    pub(crate) fn set(&mut self, timer: &mut Option<Timer>, key: K, at: Monotonic) {
        let due = self.due(at);
        match timer {
            // Of equal times the new one is the later, as it was set last.
            Some(timer) if timer.queued.at <= at => timer.due = due,
            _ => {
                self.cancel(timer);
                self.queue.insert(due, key);
                *timer = Some(Timer { due, queued: due });
            }
        }
    }

    /// O(log timers), if it is set.
    pub(crate) fn cancel(&mut self, timer: &mut Option<Timer>) {
        if let Some(timer) = timer.take() {
            self.queue.remove(&timer.queued);
        }
    }

    /// Queues a timer whose holder was taken out while it was set, and is back now. O(log
    /// timers).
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

    /// The earliest timer that is due. `find` returns where `holder` holds a timer. It stays set
    /// until it is cancelled.
    pub(crate) fn first_due<H: ?Sized>(
        &mut self,
        now: Monotonic,
        holder: &mut H,
        find: fn(&mut H, K) -> Option<&mut Option<Timer>>,
    ) -> Option<(Due, K)> {
        while let Some((&queued, &key)) =
            self.queue.first_key_value().filter(|(due, _)| due.at <= now)
        {
            let held =
                find(holder, key).and_then(Option::as_mut).filter(|timer| timer.queued == queued);
            match held {
                Some(timer) if timer.due == queued => return Some((queued, key)),
                Some(timer) => {
                    timer.queued = timer.due;
                    self.queue.insert(timer.due, key);
                }
                None => {}
            }
            self.queue.remove(&queued);
        }
        None
    }

    /// The owners of the timers. Some may have gone, and some may come twice.
    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        self.queue.values().copied()
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
    }
}

impl<K> HeapSize for Timers<K> {
    fn heap_size(&self) -> usize {
        heap::tree::<(Due, K)>(self.queue.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_end_by_deadline_and_then_in_the_order_in_which_they_were_set() {
        let at = Monotonic::from_millis;
        let mut timers = Timers::new();
        let mut held = [None; 4];
        for (key, ms) in [(0, 20), (1, 10), (2, 10), (3, 5), (1, 10), (0, 10), (3, 30)] {
            timers.set(&mut held[key], key, at(ms));
        }
        timers.cancel(&mut held[2]);
        let mut ended = alloc::vec::Vec::new();
        for ms in [9, 10, 10, 10, 29, 30] {
            assert!(timers.next().is_none_or(|next| next <= at(30)));
            let due = timers.first_due(at(ms), &mut held, |held, key| held.get_mut(key));
            if let Some((_, key)) = due {
                timers.cancel(&mut held[key]);
                ended.push((ms, key));
            }
        }
        assert_eq!(ended, [(10, 1), (10, 0), (30, 3)]);
        assert_eq!(timers.next(), None);
    }
}
