//! The storage of the producer table, laid out to minimize cache misses per append: a
//! [`SlotIndex`] from hashes to slots, and a [`PagedVec`] of entries.

use alloc::vec;
use alloc::vec::Vec;
use core::hash::{BuildHasher, Hash};
use core::mem;

use foldhash::fast::FixedState;

use crate::heap;
use crate::slab::existing;

/// A hash table from the hashes of keys to slots, which are indexes into a separate array. The keys
/// themselves are in the slots.
///
/// Open addressing with linear probing. A lookup in a large table usually reads one cache line: a
/// bucket has both hash and slot, and a key is compared only if all 32 bits of its hash match.
/// Buckets are in the order of their hashes, so a table grows by copying from front to back.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotIndex {
    buckets: Vec<Bucket>,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, align(8))]
struct Bucket {
    hash: u32,
    slot: u32,
}

const EMPTY_BUCKET: Bucket = Bucket { hash: 0, slot: u32::MAX };

/// The minimum number of buckets once an index has allocated.
const MIN_BUCKETS: usize = 8;

impl SlotIndex {
    pub(super) fn with_capacity(slots: usize) -> Self {
        let buckets = if slots == 0 { 0 } else { (slots + slots / 2).max(MIN_BUCKETS) };
        Self { buckets: vec![EMPTY_BUCKET; buckets], len: 0 }
    }

    /// The index of slots that have these hashes. Fails with the first slot that `is_same` as an
    /// earlier one.
    pub(super) fn from_hashes(
        hashes: &[u32],
        is_same: impl Fn(u32, u32) -> bool,
    ) -> Result<Self, u32> {
        let mut index = Self::with_capacity(hashes.len());
        let slots = (0..u32::try_from(hashes.len()).unwrap_or(u32::MAX)).zip(hashes);
        // Three slots in four get the bucket at which their probing starts. This pass reads no
        // bucket, so it waits for no cache miss. The first of the slots that collide wins.
        for (slot, &hash) in slots.clone().rev() {
            index.set(index.probe_start(hash), Bucket { hash, slot });
        }
        for (slot, &hash) in slots {
            if index.buckets.get(index.probe_start(hash)) == Some(&Bucket { hash, slot }) {
                index.len += 1;
            } else if !index.try_insert(hash, slot, |other| is_same(other, slot)) {
                return Err(slot);
            }
        }
        Ok(index)
    }

    pub(super) const fn heap_bytes(&self) -> usize {
        heap::array::<Bucket>(self.buckets.capacity())
    }

    /// Whether less than an eighth of the buckets is in use. After a growth, half of them are.
    pub(super) const fn is_mostly_empty(&self) -> bool {
        self.buckets.len() / 8 > self.len
    }

    /// The 32 bits of a key's hash that an index uses.
    #[inline]
    pub(super) fn hash(hasher: &FixedState, key: impl Hash) -> u32 {
        u32::try_from(hasher.hash_one(key) >> u32::BITS).unwrap_or_default()
    }

    /// The position at which probing for a hash starts.
    #[inline]
    fn probe_start(&self, hash: u32) -> usize {
        let probe_start = (u64::from(hash) * self.buckets.len() as u64) >> u32::BITS;
        usize::try_from(probe_start).unwrap_or_default()
    }

    #[inline]
    const fn next_position(&self, position: usize) -> usize {
        if position + 1 == self.buckets.len() { 0 } else { position + 1 }
    }

    /// The first slot with this hash for which `matches` is true.
    #[inline]
    pub(super) fn find(&self, hash: u32, matches: impl FnMut(u32) -> bool) -> Option<u32> {
        self.probe(hash, matches).ok().map(|(_, slot)| slot)
    }

    /// The position and slot of the first match, or else the position of the first empty bucket.
    #[inline(always)]
    fn probe(
        &self,
        hash: u32,
        mut matches: impl FnMut(u32) -> bool,
    ) -> Result<(usize, u32), usize> {
        let mut position = self.probe_start(hash);
        // Terminates, since at least a quarter of the buckets are empty.
        while let Some(bucket) =
            self.buckets.get(position).filter(|it| it.slot != EMPTY_BUCKET.slot)
        {
            if bucket.hash == hash && matches(bucket.slot) {
                return Ok((position, bucket.slot));
            }
            position = self.next_position(position);
        }
        Err(position)
    }

    /// Inserts a slot that is not in the index. Slots are below 2^32 - 1, as more would not fit
    /// into memory.
    #[inline]
    pub(super) fn insert(&mut self, hash: u32, slot: u32) {
        self.try_insert(hash, slot, |_| false);
    }

    /// Inserts a slot, unless `matches` is true for an existing slot with this hash. Returns
    /// whether the slot was inserted.
    #[inline]
    pub(super) fn try_insert(
        &mut self,
        hash: u32,
        slot: u32,
        matches: impl FnMut(u32) -> bool,
    ) -> bool {
        if 4 * self.len >= 3 * self.buckets.len() {
            self.grow();
        }
        let Err(position) = self.probe(hash, matches) else { return false };
        self.set(position, Bucket { hash, slot });
        self.len += 1;
        true
    }

    #[cold]
    fn grow(&mut self) {
        let buckets = vec![EMPTY_BUCKET; (self.buckets.len() / 2 * 3).max(MIN_BUCKETS)];
        for bucket in mem::replace(&mut self.buckets, buckets) {
            if bucket.slot != EMPTY_BUCKET.slot
                && let Err(position) = self.probe(bucket.hash, |_| false)
            {
                self.set(position, bucket);
            }
        }
    }

    /// Records that a key has moved to another slot.
    pub(super) fn relocate(&mut self, hash: u32, from: u32, to: u32) {
        if let Some((position, _)) = existing(self.probe(hash, |slot| slot == from).ok()) {
            self.set(position, Bucket { hash, slot: to });
        }
    }

    /// Removes a slot, which must be in the index.
    pub(super) fn remove(&mut self, hash: u32, slot: u32) {
        let Some((mut gap, _)) = existing(self.probe(hash, |it| it == slot).ok()) else { return };
        self.len -= 1;
        let mut position = self.next_position(gap);
        while let Some(&bucket) =
            self.buckets.get(position).filter(|it| it.slot != EMPTY_BUCKET.slot)
        {
            // Backward shift: a bucket moves into the gap unless its probing starts after the gap.
            if self.distance(self.probe_start(bucket.hash), position)
                >= self.distance(gap, position)
            {
                self.set(gap, bucket);
                gap = position;
            }
            position = self.next_position(position);
        }
        self.set(gap, EMPTY_BUCKET);
    }

    #[inline]
    fn set(&mut self, position: usize, bucket: Bucket) {
        if let Some(it) = self.buckets.get_mut(position) {
            *it = bucket;
        }
    }

    /// The probe distance from one position to another.
    const fn distance(&self, from: usize, to: usize) -> usize {
        if from <= to { to - from } else { to + self.buckets.len() - from }
    }
}

/// The number of elements per page. A power of two.
const PAGE_LEN: usize = 4096;

/// The capacity that a page keeps when it becomes mostly empty.
const MIN_PAGE_CAPACITY: usize = 16;

/// A vector in pages, which grows without copying its elements.
///
/// A `Vec` that doubles its capacity wastes up to half of its memory. `PagedVec` wastes at most an
/// eighth, or four elements.
#[derive(Clone, Debug)]
pub(super) struct PagedVec<T> {
    pages: Vec<Vec<T>>,
}

impl<T: Copy> PagedVec<T> {
    /// O(1): all pages but the last have their full size.
    pub(super) fn heap_bytes(&self) -> usize {
        heap::array::<Vec<T>>(self.pages.capacity())
            + self.pages.len().saturating_sub(1) * heap::array::<T>(PAGE_LEN)
            + self.pages.last().map_or(0, |it| heap::array::<T>(it.capacity()))
    }

    pub(super) fn with_capacity(elements: usize) -> Self {
        let full_pages = elements / PAGE_LEN;
        let mut pages: Vec<_> = (0..full_pages).map(|_| Vec::with_capacity(PAGE_LEN)).collect();
        if !elements.is_multiple_of(PAGE_LEN) {
            pages.push(Vec::with_capacity(elements % PAGE_LEN));
        }
        Self { pages }
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<&T> {
        self.pages.get(at / PAGE_LEN)?.get(at % PAGE_LEN)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.pages.get_mut(at / PAGE_LEN)?.get_mut(at % PAGE_LEN)
    }

    /// Appends an element. `len` is the current number of elements.
    #[inline(always)]
    pub(super) fn push(&mut self, len: usize, element: T) {
        let page = len / PAGE_LEN;
        if page == self.pages.len() {
            self.pages.push(Vec::new());
        }
        if let Some(page) = self.pages.get_mut(page) {
            if page.len() == page.capacity() {
                page.reserve_exact((len / 8).max(4).min(PAGE_LEN - page.len()));
            }
            page.push(element);
        }
    }

    /// Keeps the first `len` elements, and no room for others.
    pub(super) fn shrink_to(&mut self, len: usize) {
        self.truncate(len);
        self.pages.last_mut().into_iter().for_each(Vec::shrink_to_fit);
        self.pages.shrink_to_fit();
    }

    /// Drops all elements from index `len` on, and the pages that are then empty.
    pub(super) fn truncate(&mut self, len: usize) {
        self.pages.truncate(len.div_ceil(PAGE_LEN));
        if let Some(page) = self.pages.get_mut(len / PAGE_LEN) {
            page.truncate(len % PAGE_LEN);
            heap::trim_to(page, MIN_PAGE_CAPACITY);
        }
    }
}

#[cfg(test)]
mod properties {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    proptest! {
        /// The hashes have few distinct values, so that they collide. They lie at both ends of the
        /// range, so that probing wraps around.
        #[test]
        fn index_matches_a_btree_map(
            operations in prop::collection::vec((0_u32..3, any::<bool>(), 0_u32..40), 0..300),
        ) {
            let hash_of = |slot: u32| match slot % 5 {
                0 => u32::MAX - slot / 10,
                1 => slot / 10,
                _ => slot.wrapping_mul(0x9e37_79b9),
            };
            let (mut index, mut map) = (SlotIndex::default(), BTreeMap::new());
            for (operation, is_high_slot, slot) in operations {
                let slot = if is_high_slot { slot + 1000 } else { slot };
                let hash = hash_of(slot % 1000);
                match operation {
                    0 if map.contains_key(&slot) => {
                        index.remove(hash, slot);
                        map.remove(&slot);
                    }
                    1 if map.contains_key(&slot) => {
                        let other = (slot + 1000) % 2000;
                        if !map.contains_key(&other) {
                            index.relocate(hash, slot, other);
                            map.remove(&slot);
                            map.insert(other, hash);
                        }
                    }
                    _ if !map.contains_key(&slot) => {
                        index.insert(hash, slot);
                        map.insert(slot, hash);
                    }
                    _ => {}
                }
                prop_assert_eq!(index.len, map.len());
                for slot in (0..40).chain(1000..1040) {
                    let found = index.find(hash_of(slot % 1000), |it| it == slot);
                    prop_assert_eq!(found, map.get(&slot).map(|_| slot));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_mostly_empty_below_an_eighth() {
        for (len, is_mostly_empty) in [(10, false), (9, true)] {
            let index = SlotIndex { buckets: vec![EMPTY_BUCKET; 80], len };
            assert_eq!(index.is_mostly_empty(), is_mostly_empty);
        }
    }

    fn hash(key: u32) -> u32 {
        SlotIndex::hash(&FixedState::with_seed(7), key)
    }

    /// Probing starts in the last two and the first two of eight buckets, so it wraps around.
    #[test]
    fn slots_with_colliding_hashes_are_found_after_any_removal() {
        const HASHES: [u32; 4] = [6 << 29, 7 << 29, 0, 1 << 29];
        for choices in 0_usize..1 << 8 {
            let hash = |slot: u32| HASHES[(choices >> (2 * slot)) % 4];
            for removed in 0..4 {
                let mut index = SlotIndex::default();
                (0..4).for_each(|slot| index.insert(hash(slot), slot));
                index.remove(hash(removed), removed);
                assert_eq!(index.len, 3);
                for slot in 0..4 {
                    let found = index.find(hash(slot), |it| it == slot);
                    assert_eq!(found, (slot != removed).then_some(slot), "{index:?}");
                }
            }
        }
    }

    #[test]
    fn an_index_has_about_two_buckets_for_a_slot_and_probes_few() {
        let mut index = SlotIndex::default();
        for slot in 0..1_000 {
            index.insert(hash(slot), slot);
            let buckets = index.buckets.len();
            assert!(buckets <= 2 * index.len + MIN_BUCKETS, "{buckets} for {slot}");
        }
        let probes = |slot| {
            let (position, _) = index.probe(hash(slot), |it| it == slot).unwrap();
            1 + index.distance(index.probe_start(hash(slot)), position)
        };
        let probes: usize = (0..1_000).map(probes).sum();
        assert!(probes < 10_000, "{probes}");
    }

    #[test]
    fn an_index_with_a_capacity_holds_that_many_slots_without_growing() {
        assert!(SlotIndex::with_capacity(0).buckets.is_empty());
        let mut index = SlotIndex::with_capacity(100);
        let buckets = index.buckets.len();
        (0..100).for_each(|slot| index.insert(hash(slot), slot));
        assert_eq!(index.buckets.len(), buckets);
        assert!(buckets <= 200, "{buckets}");
    }

    #[test]
    fn pages_with_a_capacity_have_none_to_spare() {
        for elements in [0, 5, PAGE_LEN, PAGE_LEN + 5] {
            let pages = PagedVec::<u8>::with_capacity(elements).pages;
            assert_eq!(pages.iter().map(Vec::capacity).sum::<usize>(), elements);
        }
    }

    #[test]
    fn elements_keep_their_indexes_across_pages() {
        let mut elements = PagedVec::with_capacity(0);
        (0..PAGE_LEN + 9).for_each(|index| elements.push(index, index));
        for len in [PAGE_LEN + 9, PAGE_LEN + 5, PAGE_LEN, 5, 0] {
            elements.truncate(len);
            for index in (0..10).chain(PAGE_LEN - 1..PAGE_LEN + 10) {
                let expected = (index < len).then_some(index);
                assert_eq!(elements.get(index).copied(), expected);
                assert_eq!(elements.get_mut(index).copied(), expected);
            }
        }
    }

    #[test]
    fn pages_grow_geometrically_with_an_eighth_to_spare() {
        let mut elements = PagedVec::with_capacity(0);
        let mut capacities = Vec::new();
        for len in 0..3 * PAGE_LEN {
            elements.push(len, 0_u8);
            let capacity: usize = elements.pages.iter().map(Vec::capacity).sum();
            assert!(capacity <= len + len / 8 + 4, "{capacity} for {len}");
            capacities.push(capacity);
        }
        capacities.dedup();
        assert!(capacities.len() < 70, "{} allocations", capacities.len());
        assert!(elements.pages.iter().all(|page| page.capacity() == PAGE_LEN));
    }
}
