//! The producers of a partition, with O(1) lookup by id and scans in memory order.

use alloc::vec::Vec;
use core::ops::Range;

use foldhash::fast::FixedState;

use super::table_storage::{PagedVec, SlotIndex};
use crate::heap;
use crate::producer::rules::entry::ProducerEntry;
use crate::slab::existing;

/// The timestamp of a producer that cannot expire, because it has an open transaction.
pub(super) const NEVER_EXPIRES: i64 = i64::MAX;

/// The producers, stored densely in an array. A slot is an index into that array, 0 to n - 1.
///
/// With many producers, cache misses dominate the cost of an append: one cache line of the index,
/// and the cache lines of the slot. The timestamps that expiration scans are stored separately, 8
/// bytes per producer. Slots move when a producer is removed.
#[derive(Clone, Debug)]
pub(super) struct ProducerTable {
    index: SlotIndex,
    hasher: FixedState,
    slots: PagedVec<Slot>,
    /// When the producer was last seen, in ms, or [`NEVER_EXPIRES`].
    timestamps: Vec<i64>,
    /// Whether ids ascend from slot to slot.
    is_sorted: bool,
}

/// A producer's entry with its id. Aligned to half a cache line.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(32))]
struct Slot {
    id: i64,
    entry: ProducerEntry,
}

/// Fills a table, and indexes it at the end: between the writes of the slots, a large index would not
/// stay in the cache.
#[derive(Debug)]
pub(super) struct TableLoader {
    table: ProducerTable,
    hashes: Vec<u32>,
}

impl TableLoader {
    pub(super) fn new(capacity: usize, seed: u64) -> Self {
        let (slots, timestamps) = (PagedVec::with_capacity(capacity), Vec::with_capacity(capacity));
        let table = ProducerTable { slots, timestamps, ..ProducerTable::new(seed) };
        Self { table, hashes: Vec::with_capacity(capacity) }
    }

    /// Adds a producer that is unknown, and never expires.
    #[inline(always)]
    pub(super) fn push(&mut self, producer_id: i64) {
        self.table.push(producer_id, &ProducerEntry::UNKNOWN, NEVER_EXPIRES);
        self.hashes.push(self.table.hash(producer_id));
    }

    /// The entry and the timestamp of the producer that was added last. They are filled in place,
    /// since the processor stalls on a copy of fields that it has just written.
    #[inline(always)]
    pub(super) fn last_mut(&mut self) -> Option<(&mut ProducerEntry, &mut i64)> {
        let slot = self.table.slots.get_mut(self.hashes.len().checked_sub(1)?)?;
        Some((&mut slot.entry, self.table.timestamps.last_mut()?))
    }

    /// Returns the table, or else an id that occurs twice.
    pub(super) fn finish(self) -> Result<ProducerTable, i64> {
        let Self { mut table, hashes } = self;
        // A snapshot has up to five entries for a producer, and each had room.
        table.slots.shrink_to(hashes.len());
        table.timestamps.shrink_to_fit();
        let id = |slot: u32| table.slots.get(slot as usize).map(|it| it.id);
        let index = SlotIndex::from_hashes(&hashes, |one, other| id(one) == id(other));
        table.index = index.map_err(|slot| id(slot).unwrap_or_default())?;
        Ok(table)
    }
}

impl ProducerTable {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            index: SlotIndex::default(),
            hasher: FixedState::with_seed(seed),
            slots: PagedVec::with_capacity(0),
            timestamps: Vec::new(),
            is_sorted: true,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.timestamps.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let timestamps = heap::array::<i64>(self.timestamps.capacity());
        self.index.heap_bytes() + self.slots.heap_bytes() + timestamps
    }

    pub(super) fn slots(&self) -> Range<u32> {
        0..as_slot(self.len())
    }

    #[inline]
    fn hash(&self, producer_id: i64) -> u32 {
        SlotIndex::hash(&self.hasher, producer_id)
    }

    pub(super) fn find(&self, producer_id: i64) -> Option<u32> {
        self.find_entry(producer_id).map(|(slot, _)| slot)
    }

    /// The slot of a producer, and its entry.
    #[inline]
    pub(super) fn find_entry(&self, producer_id: i64) -> Option<(u32, &ProducerEntry)> {
        let mut entry = None;
        let slot = self.index.find(self.hash(producer_id), |slot| {
            let found = self.slots.get(slot as usize).filter(|it| it.id == producer_id);
            entry = found.map(|it| &it.entry);
            found.is_some()
        })?;
        Some((slot, entry?))
    }

    #[inline]
    pub(super) fn id(&self, slot: u32) -> Option<i64> {
        self.slots.get(slot as usize).map(|it| it.id)
    }

    #[inline]
    pub(super) fn timestamp(&self, slot: u32) -> Option<i64> {
        self.timestamps.get(slot as usize).copied()
    }

    #[inline]
    pub(super) fn entry(&self, slot: u32) -> Option<&ProducerEntry> {
        self.slots.get(slot as usize).map(|it| &it.entry)
    }

    pub(super) fn get(&self, producer_id: i64) -> Option<&ProducerEntry> {
        self.find_entry(producer_id).map(|(_, entry)| entry)
    }

    /// The entry and the timestamp in a slot, if the slot holds this producer.
    #[inline]
    pub(super) fn slot_mut(
        &mut self,
        slot: u32,
        producer_id: i64,
    ) -> Option<(&mut ProducerEntry, &mut i64)> {
        let timestamp = self.timestamps.get_mut(slot as usize)?;
        let slot = self.slots.get_mut(slot as usize).filter(|it| it.id == producer_id)?;
        Some((&mut slot.entry, timestamp))
    }

    /// Adds a producer. Returns `false` if the table already contains its id.
    #[inline(always)]
    pub(super) fn insert(
        &mut self,
        producer_id: i64,
        entry: &ProducerEntry,
        timestamp: i64,
    ) -> bool {
        let (hash, slots) = (self.hash(producer_id), &self.slots);
        let matches = |other| slots.get(other as usize).is_some_and(|it| it.id == producer_id);
        let is_new = self.index.try_insert(hash, as_slot(self.timestamps.len()), matches);
        if is_new {
            self.push(producer_id, entry, timestamp);
        }
        is_new
    }

    /// Fills the next slot, and leaves the index to the caller.
    #[inline(always)]
    fn push(&mut self, producer_id: i64, entry: &ProducerEntry, timestamp: i64) {
        let len = self.len();
        let last = len.checked_sub(1).and_then(|last| self.id(as_slot(last)));
        self.is_sorted &= last.is_none_or(|last| last < producer_id);
        if len == self.timestamps.capacity() {
            self.timestamps.reserve_exact((len / 4).max(4));
        }
        self.timestamps.push(timestamp);
        self.slots.push(len, Slot { id: producer_id, entry: *entry });
    }

    /// The number of producers whose timestamp satisfies `predicate`. O(n).
    pub(super) fn count_where(&self, predicate: impl Fn(i64) -> bool) -> usize {
        self.timestamps.iter().filter(|&&timestamp| predicate(timestamp)).count()
    }

    /// The ids of the producers whose timestamp satisfies `predicate`.
    pub(super) fn ids_where(&self, predicate: impl Fn(i64) -> bool) -> impl Iterator<Item = i64> {
        self.timestamps().filter(move |&(_, timestamp)| predicate(timestamp)).map(|(id, _)| id)
    }

    /// The id and timestamp of each producer, in slot order.
    pub(super) fn timestamps(&self) -> impl Iterator<Item = (i64, i64)> {
        (0..)
            .zip(&self.timestamps)
            .filter_map(|(slot, &timestamp)| Some((existing(self.id(slot))?, timestamp)))
    }

    /// Removes the `count` producers whose timestamp satisfies `predicate`.
    pub(super) fn remove_where(&mut self, predicate: impl Fn(i64) -> bool, count: usize) {
        if count == 0 {
            return;
        }
        // Only a compaction shrinks the index.
        if count <= self.len() / 8 && !self.index.is_mostly_empty() {
            // In reverse, so that a producer that moves into a gap has already been checked.
            for slot in (0..as_slot(self.len())).rev() {
                if self.timestamp(slot).is_some_and(&predicate) {
                    self.remove(slot);
                }
            }
            return;
        }
        let mut kept = 0;
        for slot in 0..self.len() {
            if self.timestamps.get(slot).is_none_or(|&timestamp| predicate(timestamp)) {
                continue;
            }
            if kept < slot {
                self.relocate(slot, kept);
            }
            kept += 1;
        }
        self.shrink_to(kept);
    }

    /// Keeps the first `len` slots, and builds an index of that size. O(n).
    fn shrink_to(&mut self, len: usize) {
        self.truncate(len);
        self.index = SlotIndex::with_capacity(len);
        for slot in self.slots() {
            if let Some(id) = existing(self.id(slot)) {
                self.index.insert(self.hash(id), slot);
            }
        }
    }

    /// Copies a producer from one slot to another.
    fn relocate(&mut self, from: usize, to: usize) {
        if let Some((&slot, &timestamp)) =
            existing(self.slots.get(from).zip(self.timestamps.get(from)))
            && let Some((to_slot, to_timestamp)) =
                existing(self.slots.get_mut(to).zip(self.timestamps.get_mut(to)))
        {
            (*to_slot, *to_timestamp) = (slot, timestamp);
        }
    }

    /// Removes the producer in a slot; the last producer moves into that slot. O(1).
    pub(super) fn remove(&mut self, slot: u32) {
        let Some(end) = existing(self.len().checked_sub(1)) else { return };
        let last = as_slot(end);
        let Some((removed, moved)) = existing(self.id(slot).zip(self.id(last))) else { return };
        self.index.remove(self.hash(removed), slot);
        if slot < last {
            self.index.relocate(self.hash(moved), last, slot);
            self.relocate(end, slot as usize);
            self.is_sorted = false;
        }
        self.truncate(end);
    }

    /// Drops the slots from `len` on, which the index no longer has, and frees memory if most of it
    /// is unused.
    fn truncate(&mut self, len: usize) {
        self.slots.truncate(len);
        self.timestamps.truncate(len);
        if self.timestamps.capacity() / 4 > len {
            self.timestamps.shrink_to(len);
        }
        self.is_sorted |= len == 0;
    }

    pub(super) fn clear(&mut self) {
        self.truncate(0);
        self.index = SlotIndex::default();
    }

    /// The slots by ascending producer id. O(n) if they are already sorted, else O(n log n).
    pub(super) fn sorted_slots(&self) -> Vec<u32> {
        let mut slots: Vec<_> = self.slots().collect();
        if !self.is_sorted {
            slots.sort_by_cached_key(|&slot| self.id(slot));
        }
        slots
    }

    /// Asserts that the index finds each producer in its slot.
    #[cfg(test)]
    fn check(&self) {
        for slot in 0..as_slot(self.len()) {
            assert_eq!(self.find(self.id(slot).unwrap()), Some(slot));
        }
        assert!(self.slots.get(self.len()).is_none());
        assert!(!self.is_sorted || self.timestamps().is_sorted_by_key(|(id, _)| id));
    }
}

fn as_slot(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod properties {
    use super::*;
    use crate::producer::rules::entry::BatchWindow;
    use crate::time::Timestamp;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    fn entry(epoch: i16) -> ProducerEntry {
        ProducerEntry::new(epoch, -1, Timestamp::from_millis(-1), None, BatchWindow::EMPTY)
    }

    proptest! {
        #[test]
        fn producer_table_matches_a_btree_map(
            steps in prop::collection::vec((prop::collection::vec((0..2000_i64, 0..100_i64), 0..700), 0..110_i64), 0..8),
        ) {
            let (mut table, mut map) = (ProducerTable::new(7), BTreeMap::new());
            for (producers, cutoff) in steps {
                for (id, timestamp) in producers {
                    let epoch = i16::try_from(id % 100).unwrap();
                    match table.find(id) {
                        Some(slot) if timestamp == 0 => {
                            *table.slot_mut(slot, id).unwrap().1 = timestamp;
                            prop_assert!(!table.insert(id, &entry(epoch), 1));
                        }
                        Some(slot) => *table.slot_mut(slot, id).unwrap().1 = timestamp,
                        None => prop_assert!(table.insert(id, &entry(epoch), timestamp)),
                    }
                    map.insert(id, timestamp);
                }
                table.check();
                let expired = table.count_where(|timestamp| timestamp <= cutoff);
                table.remove_where(|timestamp| timestamp <= cutoff, expired);
                table.check();
                let before = map.len();
                map.retain(|_, timestamp| *timestamp > cutoff);
                prop_assert_eq!(before - map.len(), expired);
                let found: Vec<_> = { table.sorted_slots() }
                    .into_iter()
                    .map(|slot| (table.id(slot).unwrap(), table.timestamp(slot).unwrap()))
                    .collect();
                prop_assert_eq!(found, map.iter().map(|(&id, &timestamp)| (id, timestamp)).collect::<Vec<_>>());
                for &id in map.keys() {
                    prop_assert_eq!(i64::from(table.get(id).unwrap().epoch()), id % 100);
                }
            }
            table.clear();
            table.check();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full table of the ids from 0 on. Each producer's timestamp equals its id.
    fn table(producers: usize) -> ProducerTable {
        let mut table = TableLoader::new(producers, 7);
        for id in (0..).take(producers) {
            table.push(id);
            *table.last_mut().unwrap().1 = id;
        }
        table.finish().unwrap()
    }

    #[test]
    fn consecutive_ids_have_different_hashes() {
        let table = table(0);
        assert!((0..100).all(|id| table.hash(id) != table.hash(id + 1)));
    }

    #[test]
    fn a_loaded_table_finds_each_producer_and_has_none_twice() {
        let load = |count: u32, distinct: i64| {
            let mut table = TableLoader::new(count as usize, 7);
            (0..distinct).cycle().take(count as usize).for_each(|id| table.push(id));
            table.finish()
        };
        for count in [0, 1, 128, 5_000] {
            let table = load(count, count.into()).unwrap();
            table.check();
            assert_eq!(table.slots(), 0..count);
            assert_eq!(load(count + 3, (count + 1).into()).err(), Some(0));
        }
    }

    #[test]
    fn ascending_ids_need_no_sorting_until_a_producer_moves() {
        let mut table = table(4);
        table.remove(3);
        assert!(table.is_sorted);
        table.remove(0);
        assert!(!table.is_sorted);
        table.clear();
        assert!(table.is_sorted);
    }

    /// A compaction visits all producers, and keeps their order.
    #[test]
    fn the_table_is_compacted_only_to_remove_more_than_an_eighth() {
        for (count, is_compacted) in [(10, false), (11, true)] {
            let mut table = table(80);
            table.remove_where(|timestamp| timestamp < count, usize::try_from(count).unwrap());
            table.check();
            assert_eq!(table.is_sorted, is_compacted);
            assert!((0..80).all(|id| table.find(id).is_some() == (id >= count)));
        }
    }

    #[test]
    fn timestamps_grow_geometrically_with_a_quarter_to_spare() {
        let mut table = table(0);
        let mut capacities = Vec::new();
        for id in 0..500 {
            table.insert(id, &ProducerEntry::UNKNOWN, 5);
            let (len, capacity) = (table.len(), table.timestamps.capacity());
            assert!(capacity <= len + len / 4 + 4, "{capacity} for {len}");
            capacities.push(capacity);
        }
        capacities.dedup();
        assert!(capacities.len() < 25, "{capacities:?}");
    }

    #[test]
    fn memory_is_freed_once_less_than_a_quarter_is_in_use() {
        for (len, capacity) in [(20, 80), (19, 19)] {
            let mut table = table(80);
            table.truncate(len);
            assert_eq!(table.timestamps.capacity(), capacity);
        }
    }

    #[test]
    fn removals_free_memory_in_a_few_steps() {
        let mut table = table(1_000);
        let mut capacities = Vec::new();
        for len in (0..1_000).rev() {
            table.remove(0);
            let capacity = table.timestamps.capacity();
            assert!(capacity < 4 * (len + 1), "{capacity} for {len}");
            capacities.push(capacity);
        }
        capacities.dedup();
        assert!(capacities.len() < 10, "{capacities:?}");
    }
}
