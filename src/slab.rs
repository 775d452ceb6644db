//! Tables with stable keys: [`Slab`], and [`NamedSlab`], which is a slab with a hash index by name.
//!
//! The crate `slab` cannot reinsert an entry under its former key, which a rollback needs.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{BuildHasher, Hasher};
use core::marker::PhantomData;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// A full slab doubles its capacity below this length, and grows by an eighth from this length on.
const DOUBLING_LIMIT: usize = 1024;

/// Passes on the result of a lookup that only a bug of the crate can fail. A debug build asserts that
/// the entry was found.
#[inline]
#[track_caller]
pub(crate) fn existing<T>(found: Option<T>) -> Option<T> {
    debug_assert!(found.is_some(), "an entry that must exist is missing");
    found
}

/// Entries with stable keys. A key is reused after its entry is removed.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    slots: Vec<Option<T>>,
    free_keys: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free_keys: Vec::new() }
    }
}

impl<T> Slab<T> {
    #[inline]
    pub(crate) fn get(&self, key: u32) -> Option<&T> {
        self.slots.get(key as usize)?.as_ref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: u32) -> Option<&mut T> {
        self.slots.get_mut(key as usize)?.as_mut()
    }

    /// Like `get_mut`, for a key that must be in use. A debug build asserts that it is.
    #[inline]
    #[track_caller]
    pub(crate) fn existing_mut(&mut self, key: u32) -> Option<&mut T> {
        let entry = self.get_mut(key);
        debug_assert!(entry.is_some(), "the key {key} is vacant");
        entry
    }

    /// Inserts an entry, and returns its key.
    pub(crate) fn insert(&mut self, entry: T) -> u32 {
        let key = self.free_keys.pop().unwrap_or_else(|| {
            if self.slots.is_empty() {
                // Many slabs only ever hold one entry, as for groups with one member.
                self.slots.reserve_exact(1);
            } else if self.slots.len() == self.slots.capacity()
                && self.slots.len() >= DOUBLING_LIMIT
            {
                // Doubling would leave up to half of the capacity unused.
                self.slots.reserve_exact(self.slots.len() / 8);
            }
            self.slots.push(None);
            // Memory runs out before the key overflows.
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        if let Some(slot) = self.slots.get_mut(key as usize) {
            *slot = Some(entry);
        }
        key
    }

    /// Reinserts a removed entry under its former key. Returns whether the key was free.
    #[cfg(feature = "coordinators")]
    fn restore(&mut self, key: u32, entry: T) -> bool {
        let Some(position) = self.free_keys.iter().rposition(|&free| free == key) else {
            return false;
        };
        self.free_keys.remove(position);
        if let Some(slot) = self.slots.get_mut(key as usize) {
            *slot = Some(entry);
        }
        true
    }

    pub(crate) fn remove(&mut self, key: u32) -> Option<T> {
        let entry = self.slots.get_mut(key as usize)?.take()?;
        self.free_keys.push(key);
        Some(entry)
    }

    /// The number of slots, including free slots. Every key is below it.
    pub(crate) const fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// The allocated bytes that no entry uses. O(1).
    #[cfg(any(feature = "access", feature = "coordinators", test))]
    pub(crate) const fn spare_bytes(&self) -> usize {
        (self.slots.capacity() - self.slots.len() + self.free_keys.len()) * size_of::<Option<T>>()
            + self.free_keys.capacity() * size_of::<u32>()
    }

    /// Iterates over the entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().flatten()
    }

    /// Iterates over the keys and entries in key order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut T)> {
        (0..).zip(&mut self.slots).filter_map(|(key, slot)| Some((key, slot.as_mut()?)))
    }
}

/// An entry of a [`NamedSlab`]. Names are strings, or bytes that need not be UTF-8.
pub(crate) trait Named<N: ?Sized = str> {
    /// The name, which does not change.
    fn name(&self) -> &N;
}

/// Hashes a name. Nothing else is hashed with it, so it needs no length prefix.
fn hash_name(hasher: &FixedState, name: &[u8]) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(name);
    hasher.finish()
}

/// A typed key of a [`NamedSlab`]. `Tag` only keeps the keys of different tables apart.
pub(crate) struct SlabKey<Tag>(u32, PhantomData<fn() -> Tag>);

#[cfg(feature = "coordinators")]
impl<Tag> SlabKey<Tag> {
    pub(crate) const MIN: Self = Self(u32::MIN, PhantomData);
    pub(crate) const MAX: Self = Self(u32::MAX, PhantomData);
}

impl<Tag> From<u32> for SlabKey<Tag> {
    fn from(index: u32) -> Self {
        Self(index, PhantomData)
    }
}

impl<Tag> From<SlabKey<Tag>> for u32 {
    fn from(key: SlabKey<Tag>) -> Self {
        key.0
    }
}

// Deriving these traits would require them of `Tag` too.
impl<Tag> Copy for SlabKey<Tag> {}

impl<Tag> Clone for SlabKey<Tag> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Tag> Eq for SlabKey<Tag> {}

impl<Tag> PartialEq for SlabKey<Tag> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<Tag> Ord for SlabKey<Tag> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl<Tag> PartialOrd for SlabKey<Tag> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<Tag> fmt::Debug for SlabKey<Tag> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A [`Slab`] of entries with distinct names, and a hash index from name to key. `K` is the type
/// of its keys: `u32` or a [`SlabKey`].
#[derive(Debug)]
pub(crate) struct NamedSlab<T, K = u32, N: ?Sized = str> {
    entries: Slab<T>,
    index: HashTable<u32>,
    hasher: FixedState,
    types: PhantomData<fn(&N) -> K>,
}

impl<T: Clone, K, N: ?Sized> Clone for NamedSlab<T, K, N> {
    fn clone(&self) -> Self {
        Self {
            entries: self.entries.clone(),
            index: self.index.clone(),
            hasher: self.hasher.clone(),
            types: PhantomData,
        }
    }
}

impl<T: Named<N>, K: Copy + From<u32> + Into<u32>, N: AsRef<[u8]> + ?Sized> NamedSlab<T, K, N> {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            entries: Slab::default(),
            index: HashTable::new(),
            hasher: FixedState::with_seed(seed),
            types: PhantomData,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.entries.slots.len() - self.entries.free_keys.len()
    }

    /// The number of slots, including free slots, which is the cost of an iteration.
    #[cfg(feature = "coordinators")]
    pub(crate) const fn slot_count(&self) -> usize {
        self.entries.slot_count()
    }

    /// The table's size in bytes, excluding the heap allocations of its entries. O(1).
    #[cfg(feature = "coordinators")]
    pub(crate) fn table_bytes(&self) -> usize {
        self.used_bytes() + self.spare_bytes()
    }

    /// The part of [`table_bytes`](Self::table_bytes) that the entries use.
    #[cfg(feature = "coordinators")]
    pub(crate) const fn used_bytes(&self) -> usize {
        self.len() * size_of::<Option<T>>()
    }

    /// The remaining memory of the table: unused slots, the free list and the hash index.
    #[cfg(feature = "coordinators")]
    pub(crate) fn spare_bytes(&self) -> usize {
        self.entries.spare_bytes() + self.index.allocation_size()
    }

    #[inline]
    pub(crate) fn get(&self, key: K) -> Option<&T> {
        self.entries.get(key.into())
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut T> {
        self.entries.get_mut(key.into())
    }

    /// Like `get_mut`, for a key that must be in use. A debug build asserts that it is.
    #[inline]
    #[track_caller]
    pub(crate) fn existing_mut(&mut self, key: K) -> Option<&mut T> {
        self.entries.existing_mut(key.into())
    }

    /// The key of the entry with this name.
    #[inline]
    pub(crate) fn find(&self, name: &N) -> Option<K> {
        let name = name.as_ref();
        let is_named =
            |&key: &u32| self.entries.get(key).is_some_and(|it| it.name().as_ref() == name);
        self.index.find(hash_name(&self.hasher, name), is_named).copied().map(K::from)
    }

    /// The entry with this name.
    pub(crate) fn get_by_name(&self, name: &N) -> Option<&T> {
        self.get(self.find(name)?)
    }

    /// The entry with this name, and its key.
    pub(crate) fn find_mut(&mut self, name: &N) -> Option<(K, &mut T)> {
        let key = self.find(name)?;
        Some((key, self.get_mut(key)?))
    }

    /// Returns the key of the entry with this name. Inserts the result of `make` if there is none.
    pub(crate) fn find_or_insert(&mut self, name: &N, make: impl FnOnce() -> T) -> K {
        self.find(name).unwrap_or_else(|| {
            let key = self.entries.insert(make());
            self.add_to_index(key);
            key.into()
        })
    }

    fn add_to_index(&mut self, key: u32) {
        let hash = Self::hash_by_key(&self.entries, &self.hasher);
        self.index.insert_unique(hash(&key), key, hash);
    }

    /// Makes room in the index for this many more entries.
    #[cfg(feature = "coordinators")]
    pub(crate) fn reserve(&mut self, additional: usize) {
        self.index.reserve(additional, Self::hash_by_key(&self.entries, &self.hasher));
    }

    fn hash_by_key(entries: &Slab<T>, hasher: &FixedState) -> impl Fn(&u32) -> u64 {
        |&key| entries.get(key).map_or(0, |it| hash_name(hasher, it.name().as_ref()))
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<T> {
        let key: u32 = key.into();
        let entry = self.entries.remove(key)?;
        let hash = hash_name(&self.hasher, entry.name().as_ref());
        if let Ok(indexed) = self.index.find_entry(hash, |&other| other == key) {
            indexed.remove();
        }
        Some(entry)
    }

    /// Reinserts a removed entry under its former key. Does nothing if the key is in use.
    #[cfg(feature = "coordinators")]
    pub(crate) fn restore(&mut self, key: K, entry: T) {
        if self.entries.restore(key.into(), entry) {
            self.add_to_index(key.into());
        }
    }

    /// Iterates over the entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter()
    }

    /// Iterates over the keys and entries in key order.
    #[cfg(feature = "coordinators")]
    pub(crate) fn iter_with_keys(&self) -> impl Iterator<Item = (K, &T)> {
        (0..)
            .zip(&self.entries.slots)
            .filter_map(|(key, slot)| Some((K::from(key), slot.as_ref()?)))
    }

    /// Iterates over the keys and mutable entries in key order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (K, &mut T)> {
        self.entries.iter_mut().map(|(key, entry)| (key.into(), entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::String;

    impl Named for String {
        fn name(&self) -> &str {
            self
        }
    }

    fn insert(slab: &mut NamedSlab<String>, name: &str) -> u32 {
        slab.find_or_insert(name, || name.into())
    }

    #[test]
    fn keys_are_stable_and_are_reused() {
        let mut slab = NamedSlab::new(3);
        let names: Vec<String> = (0..100).map(|index| format!("name {index}")).collect();
        for (key, name) in (0..).zip(&names) {
            assert_eq!(insert(&mut slab, name), key);
        }
        assert_eq!(slab.remove(7).as_deref(), Some("name 7"));
        assert_eq!(slab.remove(7), None);
        assert_eq!((slab.find("name 7"), slab.get(7)), (None, None));
        assert_eq!((slab.len(), slab.iter().count()), (99, 99));
        assert_eq!(insert(&mut slab, "another"), 7);
        assert_eq!(insert(&mut slab, "another"), 7);
        for (key, name) in (0..).zip(&names).filter(|(key, _)| *key != 7) {
            assert_eq!(slab.find(name), Some(key));
        }
        assert_eq!(
            slab.iter_mut().nth(7).map(|(key, name)| (key, name.as_str())),
            Some((7, "another"))
        );
    }

    #[cfg(feature = "coordinators")]
    #[test]
    fn an_entry_is_restored_only_under_a_free_key() {
        let mut slab = NamedSlab::new(0);
        for index in 0..8 {
            insert(&mut slab, &format!("name {index}"));
        }
        let (first, second) = (slab.remove(3), slab.remove(5));
        slab.restore(3, first.unwrap());
        slab.restore(3, second.unwrap());
        assert_eq!((slab.find("name 3"), slab.find("name 5")), (Some(3), None));
        assert_eq!(insert(&mut slab, "one more"), 5);
    }
}
