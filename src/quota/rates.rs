//! The rates of all clients, in a list by their last use, for expiration and eviction.

use super::limits::Key;
use super::samples::{Samples, Window};
use crate::slab::Slab;
use crate::time::Monotonic;
use alloc::boxed::Box;
use core::hash::BuildHasher as _;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

#[derive(Debug)]
struct Rate {
    key: Key<Box<str>>,
    samples: Samples,
    last_used: Monotonic,
    older: Option<u32>,
    newer: Option<u32>,
}

impl Rate {
    fn bytes(&self) -> usize {
        size_of::<Option<Self>>() + self.key.heap_bytes() + self.samples.heap_bytes()
    }
}

/// The rates, by key. The owner passes times that never decrease.
#[derive(Debug)]
pub(super) struct Rates {
    slab: Slab<Rate>,
    index: HashTable<u32>,
    hasher: FixedState,
    oldest: Option<u32>,
    newest: Option<u32>,
    /// The sum of [`Rate::bytes`].
    rate_bytes: usize,
}

impl Rates {
    pub(super) fn new(hash_seed: u64) -> Self {
        Self {
            slab: Slab::default(),
            index: HashTable::new(),
            hasher: FixedState::with_seed(hash_seed),
            oldest: None,
            newest: None,
            rate_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// All allocated bytes, including the unused capacity of the tables.
    pub(super) fn bytes(&self) -> usize {
        self.rate_bytes + self.slab.spare_bytes() + self.index.allocation_size()
    }

    /// The last use of the rate that was used least recently.
    pub(super) fn oldest_use(&self) -> Option<Monotonic> {
        Some(self.slab.get(self.oldest?)?.last_used)
    }

    /// Makes a rate the newest, and returns its samples. Creates the rate if there is none.
    pub(super) fn touch(
        &mut self,
        key: Key<&str>,
        window: Window,
        now: Monotonic,
    ) -> Option<&mut Samples> {
        let Self { slab, index, hasher, .. } = self;
        let hash = hasher.hash_one(key);
        let has_key = |&slot: &u32| slab.get(slot).is_some_and(|it| it.key.is(key));
        let slot = if let Some(&slot) = index.find(hash, has_key) {
            self.unlink(slot);
            slot
        } else {
            let samples = Samples::preallocated(window);
            let rate = Rate { key: key.boxed(), samples, last_used: now, older: None, newer: None };
            self.rate_bytes += rate.bytes();
            let slot = slab.insert(rate);
            index.insert_unique(hash, slot, |&slot| {
                slab.get(slot).map_or(0, |it| hasher.hash_one(it.key.borrowed()))
            });
            slot
        };
        let older = self.newest.replace(slot);
        *self.link_to_newer(older) = Some(slot);
        let rate = self.slab.existing_mut(slot)?;
        (rate.older, rate.last_used) = (older, now);
        Some(&mut rate.samples)
    }

    /// Removes the rate that was used least recently. The last one frees the tables too.
    pub(super) fn remove_oldest(&mut self) {
        let Some(slot) = self.oldest else { return };
        self.unlink(slot);
        if let Some(rate) = self.slab.remove(slot) {
            self.rate_bytes -= rate.bytes();
            let hash = self.hasher.hash_one(rate.key.borrowed());
            if let Ok(entry) = self.index.find_entry(hash, |&other| other == slot) {
                entry.remove();
            }
        }
        if self.index.is_empty() {
            (self.slab, self.index) = Default::default();
        }
    }

    fn unlink(&mut self, slot: u32) {
        let Some(rate) = self.slab.existing_mut(slot) else { return };
        let (older, newer) = (rate.older.take(), rate.newer.take());
        *self.link_to_newer(older) = newer;
        *self.link_to_older(newer) = older;
    }

    /// The link from a rate to the next newer one; for `None`, the link to the oldest.
    fn link_to_newer(&mut self, slot: Option<u32>) -> &mut Option<u32> {
        let rate = slot.and_then(|slot| self.slab.existing_mut(slot));
        rate.map_or(&mut self.oldest, |rate| &mut rate.newer)
    }

    /// The link from a rate to the next older one; for `None`, the link to the newest.
    fn link_to_older(&mut self, slot: Option<u32>) -> &mut Option<u32> {
        let rate = slot.and_then(|slot| self.slab.existing_mut(slot));
        rate.map_or(&mut self.newest, |rate| &mut rate.older)
    }
}
