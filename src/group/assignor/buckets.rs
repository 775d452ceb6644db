//! A counting sort: of partitions by member, of subscribers by topic, and of members by size.

use alloc::vec;
use alloc::vec::Vec;
use core::mem;

/// Lists whose lengths are known in advance, one after the other in one allocation.
pub(super) struct Buckets<T> {
    pub(super) items: Vec<T>,
    /// Where the next item of each bucket goes; once the bucket is full, where it ends.
    pub(super) ends: Vec<usize>,
}

impl<T: Clone + Default> Buckets<T> {
    /// Empty buckets. The caller fills each to exactly its length before it reads any.
    pub(super) fn new(mut lengths: Vec<usize>) -> Self {
        let total = lengths.iter_mut().fold(0, |start, length| start + mem::replace(length, start));
        Self { items: vec![T::default(); total], ends: lengths }
    }

    pub(super) fn push(&mut self, bucket: usize, item: T) {
        if let Some(end) = self.ends.get_mut(bucket)
            && let Some(place) = self.items.get_mut(*end)
        {
            *end += 1;
            *place = item;
        }
    }

    /// The items of each bucket.
    pub(super) fn iter(&self) -> impl Iterator<Item = &[T]> {
        let mut start = 0;
        self.ends
            .iter()
            .map(move |&end| self.items.get(mem::replace(&mut start, end)..end).unwrap_or_default())
    }
}
