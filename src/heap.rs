//! Upper estimates of heap memory, for the statistics and limits of coordinators.

use alloc::collections::VecDeque;

/// A value that can estimate the heap memory that it keeps alive.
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
pub(crate) const fn tree<T>(len: usize) -> usize {
    array::<T>(11) + len * tree_entry::<T>()
}

/// The memory of one entry of a large hash table, which is under half full after it has grown.
pub(crate) const fn table_entry<T>() -> usize {
    (size_of::<T>() + 1) * 5 / 2
}

/// The memory of a queue of this length, whose capacity doubles when it is full.
pub(crate) const fn queue<T>(len: usize) -> usize {
    2 * len * size_of::<T>()
}

/// The memory of a queue beyond what [`queue`] counts.
pub(crate) fn spare<T>(items: &VecDeque<T>) -> usize {
    array::<T>(items.capacity()).saturating_sub(queue::<T>(items.len()))
}

/// Shrinks a queue whose capacity is more than four times its length. Amortized O(1).
pub(crate) fn trim<T>(queue: &mut VecDeque<T>) {
    /// The capacity that is always kept, so that a steady load allocates nothing.
    const MIN_CAPACITY: usize = 1024;
    if queue.capacity() > MIN_CAPACITY && queue.capacity() / 4 > queue.len() {
        queue.shrink_to(MIN_CAPACITY.max(2 * queue.len()));
    }
}
