//! Producer expiration, and eviction at the limit on producers.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;
use core::mem;

use super::config::KEPT_AFTER_LOAD_MS;
use super::states::{MIN_CAPACITY, ProducerStates};
use super::table::{NEVER_EXPIRES, ProducerTable};
use crate::events::{debug, warn};
use crate::heap;
use crate::producer::rules::entry::ProducerEntry;
use crate::time::Timestamp;

/// The number of producers evicted at once is the limit divided by this value.
const EVICTION_DIVISOR: usize = 16;

/// The key of a producer that cannot be evicted, or that the table does not have.
pub(super) const NEVER_EVICTED: i64 = i64::MAX;

/// Producers are evicted in the order of these keys. Offsets give the order of their last batches also after
/// a load, which has only the timestamps that clients have chosen.
#[inline]
pub(super) fn eviction_key(entry: &ProducerEntry) -> i64 {
    if entry.current_transaction().is_some() {
        return NEVER_EVICTED;
    }
    entry.window().newest().map_or(-1, |it| it.last_offset.min(NEVER_EVICTED - 1))
}

/// Expiration and eviction.
impl ProducerStates {
    /// Removes expired producers and pending verifications. Returns the number of removed
    /// producers; [`next_forgotten`](Self::next_forgotten) returns their ids. Kafka does this every
    /// 10 minutes (`producer.id.expiration.check.interval.ms`). The call also frees what a burst of
    /// transactions or verifications has left unused.
    ///
    /// **Do not call it between a push and its commit**, which would then fail.
    ///
    /// A producer with an open transaction never expires. After a producer is removed, its next
    /// batch is accepted with any epoch and sequence, and old duplicates are not detected.
    ///
    /// O(n), a scan of 8 bytes per producer, plus O(1) per removed producer.
    #[doc(alias = "removeExpiredProducers")]
    pub fn expire(&mut self, now: Timestamp) -> usize {
        self.verifications.expire(self.config.expiration_ms, now);
        self.transactions.trim();
        self.spare_buffer = None;
        self.warn_if_unconfirmed(now);
        let Some(cutoff) = self.expiry_cutoff(now) else {
            return 0;
        };
        let is_expired = |timestamp| timestamp <= cutoff;
        let expired = self.table.count_where(is_expired);
        if expired > 0 {
            debug!(count = expired, "producers expired");
            if self.config.reports_removed_ids {
                self.removed_ids.extend(self.table.ids_where(is_expired));
            }
            self.table.remove_where(is_expired, expired);
            self.revision += 1;
            self.check_invariants(self.producer_ids());
        }
        // The heap is rebuilt if the limit is reached again.
        self.eviction_heap = None;
        expired
    }

    /// Returns the id of the next producer that was removed by expiration, eviction, truncation, or
    /// loading a snapshot. Producers that have written again since are skipped. `None` when all ids
    /// were returned.
    ///
    /// Hosts that store producers delete the stored entry of each returned id. Call this method
    /// after an append is committed, and after an expiration or truncation. Do not call it while an
    /// append is written but not committed. Nothing is returned unless the state is from
    /// [`with_producers`](Self::with_producers), or
    /// [`ProducerConfig::with_forgotten_named`](crate::producer::ProducerConfig::with_forgotten_named) is
    /// set.
    #[must_use = "the stored entry of this producer must be deleted"]
    pub fn next_forgotten(&mut self) -> Option<i64> {
        while let Some(producer_id) = self.removed_ids.pop() {
            if self.table.find(producer_id).is_none() {
                return Some(producer_id);
            }
        }
        heap::trim_to(&mut self.removed_ids, MIN_CAPACITY);
        None
    }

    /// The highest timestamp that has expired; `None` if the subtraction underflows.
    pub(super) fn expiry_cutoff(&self, now: Timestamp) -> Option<i64> {
        let cutoff = now.as_millis().checked_sub(self.config.expiration_ms)?;
        Some(cutoff.min(NEVER_EXPIRES - 1))
    }

    /// The number of producers over the limit after `new_producers` are added.
    #[inline]
    pub(super) fn excess_producers(&self, new_producers: usize) -> usize {
        (self.table.len() + new_producers).saturating_sub(self.config.producers_max as usize)
    }

    /// Evicts producers so that `new_producers` fit within the limit. A producer with an open
    /// transaction is never evicted. Amortised O(log n) per producer, however many transactions are
    /// open. The caller increments the revision.
    pub(super) fn evict_for(&mut self, new_producers: usize, now: Timestamp) {
        let excess = self.excess_producers(new_producers);
        if excess == 0 {
            return;
        }
        let max = self.config.producers_max as usize;
        let Self { table, eviction_heap, .. } = self;
        let eviction_heap = eviction_heap.get_or_insert_with(|| EvictionHeap::from_table(table));
        let (mut count, mut active) = (0, 0_usize);
        let active_since = now.saturating_add(-KEPT_AFTER_LOAD_MS).as_millis();
        while count < excess.max(max / EVICTION_DIVISOR)
            && let Some(slot) = eviction_heap.pop_oldest(table)
        {
            if self.config.reports_removed_ids {
                self.removed_ids.extend(table.id(slot));
            }
            active += usize::from(table.timestamp(slot).is_some_and(|it| it > active_since));
            table.remove(slot);
            count += 1;
        }
        self.evictions += count as u64;
        if active > 0 && !mem::replace(&mut eviction_heap.has_warned, true) {
            warn!(
                count = active,
                max,
                "Producers that were active within the hour are evicted at the limit on producers. \
                 Their retries would be stored twice."
            );
        } else if count > 0 {
            debug!(count, max, "producers evicted at the producer limit");
        }
    }

    /// Records a change of a producer in the eviction heap. `previous` is its former key, and
    /// [`NEVER_EVICTED`] for a new producer.
    #[inline]
    pub(super) fn update_eviction_heap(&mut self, producer_id: i64, previous: i64) {
        if let Some(eviction_heap) = &mut self.eviction_heap
            && let Some(key) = self.table.get(producer_id).map(eviction_key)
            && key < previous
        {
            eviction_heap.push(producer_id, key, &self.table);
        }
    }
}

/// A min-heap of producers by [their keys](eviction_key), kept only for a partition that has reached its
/// limit on producers.
///
/// Appends raise keys all the time, so the heap is updated lazily: an entry may be below the
/// producer's key, and is corrected when it reaches the top. An entry is pushed only for a producer
/// that is new, or whose key decreases.
///
/// Invariant: each producer that can be evicted has a heap entry at or below its key.
#[derive(Debug)]
pub(super) struct EvictionHeap {
    /// Keys and producer ids.
    entries: BinaryHeap<Reverse<(i64, i64)>>,
    /// An expiration drops the heap, so a partition warns at most once between two of them.
    has_warned: bool,
}

impl EvictionHeap {
    /// Below this number of heap entries, a rebuild to drop outdated entries is not worthwhile.
    const MIN_ENTRIES: usize = 64;

    /// Builds the heap of all producers that can be evicted. O(n).
    pub(super) fn from_table(table: &ProducerTable) -> Self {
        let mut heap = Self { entries: BinaryHeap::new(), has_warned: false };
        heap.rebuild(table);
        heap
    }

    fn rebuild(&mut self, table: &ProducerTable) {
        let all =
            table.slots().filter_map(|it| table.entry(it).map(eviction_key).zip(table.id(it)));
        self.entries = all.filter(|(key, _)| *key < NEVER_EVICTED).map(Reverse).collect();
    }

    pub(super) fn heap_bytes(&self) -> usize {
        heap::array::<(i64, i64)>(self.entries.capacity())
    }

    /// Pushes a producer that is new, or whose key decreased. Amortised O(log n).
    pub(super) fn push(&mut self, producer_id: i64, key: i64, table: &ProducerTable) {
        self.entries.push(Reverse((key, producer_id)));
        if self.entries.len() > 2 * table.len() + Self::MIN_ENTRIES {
            self.rebuild(table);
        }
    }

    /// Pops the producer with the lowest key, and returns its slot. The lowest id breaks ties. The
    /// caller removes the producer. Amortised O(log n).
    pub(super) fn pop_oldest(&mut self, table: &ProducerTable) -> Option<u32> {
        // If many entries are outdated, rebuilding the heap is cheaper than correcting them.
        let mut corrections_left = table.len() / 16 + Self::MIN_ENTRIES;
        loop {
            let Reverse((heap_key, id)) = *self.entries.peek()?;
            let found = table.find_entry(id);
            match found.map(|(_, entry)| eviction_key(entry)) {
                Some(key) if heap_key < key && key < NEVER_EVICTED => {
                    if let Some(mut first) = self.entries.peek_mut() {
                        *first = Reverse((key, id));
                    }
                }
                key => {
                    self.entries.pop();
                    if key == Some(heap_key) {
                        return found.map(|(slot, _)| slot);
                    }
                    // The producer was removed, or has an open transaction. When the transaction
                    // ends, the key decreases from `NEVER_EVICTED` and the producer is pushed again.
                }
            }
            corrections_left = corrections_left.saturating_sub(1);
            if corrections_left == 0 {
                self.rebuild(table);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCERS: usize = 320;

    /// A table of producers without batches, whose keys are -1, with their heap.
    fn table_and_heap() -> (ProducerTable, EvictionHeap) {
        let mut table = ProducerTable::new(7);
        assert!((0..).take(PRODUCERS).all(|id| table.insert(id, &ProducerEntry::UNKNOWN, 5)));
        let heap = EvictionHeap::from_table(&table);
        (table, heap)
    }

    #[test]
    fn the_heap_is_rebuilt_after_about_one_push_for_each_producer() {
        let (table, mut heap) = table_and_heap();
        let pushes = (0..2 * PRODUCERS).position(|_| {
            heap.push(0, -1, &table);
            heap.entries.len() == table.len()
        });
        assert_eq!(pushes, Some(PRODUCERS + EvictionHeap::MIN_ENTRIES));
    }

    #[test]
    fn the_heap_is_rebuilt_if_about_a_sixteenth_of_it_is_outdated() {
        let limit = PRODUCERS / 16 + EvictionHeap::MIN_ENTRIES;
        for (outdated, is_rebuilt) in [(limit - 1, false), (limit, true)] {
            let (table, mut heap) = table_and_heap();
            // Only a rebuild removes this entry, which is at the bottom.
            heap.push(0, 9, &table);
            (1_000..).take(outdated).for_each(|removed_id| heap.push(removed_id, -2, &table));
            assert_eq!(heap.pop_oldest(&table), table.find(0));
            assert_eq!(heap.entries.len() < PRODUCERS, is_rebuilt, "{outdated}");
        }
    }
}
