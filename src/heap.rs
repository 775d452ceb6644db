//! Heap memory: upper estimates for the statistics and limits of coordinators, and the release of
//! what a burst has left unused.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::hash::{BuildHasher, Hash};

use hashbrown::{HashMap, HashSet};

/// A value that can estimate the heap memory that it keeps alive.
#[cfg(feature = "coordinators")]
pub(crate) trait HeapSize {
    /// Returns the heap bytes, without the size of the value itself. Shared memory counts in full.
    fn heap_size(&self) -> usize;
}

/// The memory of an allocation of this size, including the allocator's header and padding, and the
/// reference counts of an `Arc`.
pub(crate) const fn allocation(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { bytes + 40 }
}

/// The memory of a `Bytes` of this length, with the reference count that a clone allocates.
#[cfg(feature = "coordinators")]
pub(crate) const fn bytes(len: usize) -> usize {
    if len == 0 { 0 } else { allocation(len) + 24 }
}

/// The memory of a vector of this capacity, or of a shared slice of this length.
pub(crate) const fn array<T>(capacity: usize) -> usize {
    allocation(capacity * size_of::<T>())
}

/// The memory of one entry of a large `BTreeMap`. A node holds 5 to 11 entries.
pub(crate) const fn tree_entry<T>() -> usize {
    3 * size_of::<T>() + 8
}

/// The memory of a `BTreeMap` of this length. The map keeps its root when it becomes empty.
#[cfg(feature = "coordinators")]
pub(crate) const fn tree<T>(len: usize) -> usize {
    array::<T>(11) + len * tree_entry::<T>()
}

/// The memory of one entry of a large hash table, which is under half full after it has grown.
#[cfg(feature = "coordinators")]
pub(crate) const fn table_entry<T>() -> usize {
    (size_of::<T>() + 1) * 5 / 2
}

/// The memory of a queue of this length, whose capacity doubles when it is full.
#[cfg(feature = "coordinators")]
pub(crate) const fn queue<T>(len: usize) -> usize {
    2 * len * size_of::<T>()
}

/// The memory of a queue beyond what [`queue`] counts.
#[cfg(feature = "coordinators")]
pub(crate) fn spare<T>(items: &VecDeque<T>) -> usize {
    array::<T>(items.capacity()).saturating_sub(queue::<T>(items.len()))
}

/// A collection that keeps its capacity when its items are removed.
pub(crate) trait Shrink {
    fn len(&self) -> usize;
    fn capacity(&self) -> usize;
    fn shrink_to(&mut self, capacity: usize);
}

macro_rules! impl_shrink {
    ([$($generics:tt)+] $collection:ty) => {
        impl<$($generics)+> Shrink for $collection {
            fn len(&self) -> usize {
                self.len()
            }

            fn capacity(&self) -> usize {
                self.capacity()
            }

            fn shrink_to(&mut self, capacity: usize) {
                self.shrink_to(capacity);
            }
        }
    };
}

impl_shrink!([T] Vec<T>);
impl_shrink!([T] VecDeque<T>);
impl_shrink!([T: Eq + Hash, S: BuildHasher] HashSet<T, S>);
impl_shrink!([K: Eq + Hash, V, S: BuildHasher] HashMap<K, V, S>);

/// Shrinks a collection whose capacity is more than four times its length. Amortized O(1). It keeps
/// room for 1,024 items, so that a steady load allocates nothing.
#[inline]
pub(crate) fn trim(items: &mut impl Shrink) {
    trim_to(items, 1024);
}

/// Like [`trim`], but keeps room for `min_capacity` items.
#[inline]
pub(crate) fn trim_to(items: &mut impl Shrink, min_capacity: usize) {
    if items.capacity() > min_capacity && items.capacity() / 4 > items.len() {
        items.shrink_to(min_capacity.max(2 * items.len()));
    }
}
