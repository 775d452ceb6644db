//! A slab with generational keys, for the log writes and transaction completions in flight.

use crate::slab::Slab;

/// A slab with generational keys: a stale key finds nothing, even if its slot is reused. Nor does
/// the key of another [`Issuer`].
#[derive(Clone, Debug)]
pub(super) struct GenerationalSlab<T> {
    slab: Slab<(u32, Issuer, T)>,
    len: usize,
    generation: u32,
}

/// A key of a [`GenerationalSlab`]. It repeats after 2^32 insertions at the earliest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Key {
    index: u32,
    generation: u32,
    issuer: Issuer,
}

/// Distinguishes the keys of different coordinators, whose slabs all count generations from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Issuer {
    pub(super) coordinator_epoch: i32,
    /// Differs between coordinators with equal epochs.
    pub(super) fingerprint: u64,
}

impl<T> GenerationalSlab<T> {
    pub(super) fn new() -> Self {
        Self { slab: Slab::default(), len: 0, generation: 0 }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, issuer: Issuer, value: T) -> Key {
        self.generation = self.generation.wrapping_add(1);
        self.len += 1;
        let generation = self.generation;
        Key { index: self.slab.insert((generation, issuer, value)), generation, issuer }
    }

    pub(super) fn get(&self, key: Key) -> Option<&T> {
        let (generation, issuer, value) = self.slab.get(key.index)?;
        (*generation == key.generation && *issuer == key.issuer).then_some(value)
    }

    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let (generation, issuer, value) = self.slab.get_mut(key.index)?;
        (*generation == key.generation && *issuer == key.issuer).then_some(value)
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<T> {
        self.get(key)?;
        self.len -= 1;
        self.slab.remove(key.index).map(|(.., value)| value)
    }

    /// All keys, in the order of their indexes.
    pub(super) fn keys(&mut self) -> impl Iterator<Item = Key> {
        self.slab.iter_mut().map(|(index, &mut (generation, issuer, _))| Key {
            index,
            generation,
            issuer,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn a_stale_key_finds_nothing_after_its_slot_is_reused() {
        let issuer = Issuer { coordinator_epoch: 0, fingerprint: 0 };
        let mut slots = GenerationalSlab::new();
        let (one, other) = (slots.insert(issuer, "one"), slots.insert(issuer, "other"));
        assert_eq!(slots.remove(one), Some("one"));
        assert_eq!(slots.remove(one), None);
        let next = slots.insert(issuer, "next");
        assert_eq!((slots.get(one), slots.get(next)), (None, Some(&"next")));
        assert_eq!(slots.get_mut(one), None);
        assert_eq!(slots.get_mut(other).copied(), Some("other"));
        assert_eq!(slots.keys().collect::<Vec<_>>(), [next, other]);
        assert_eq!(slots.len(), 2);
    }
}
