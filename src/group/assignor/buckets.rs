//! A counting sort: of partitions by member, of subscribers by topic, and of members by size.

use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use crate::sort::sort;

/// Lists whose lengths are known in advance, stored contiguously in one allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Buckets<T> {
    pub(super) items: Vec<T>,
    /// For each bucket, the index of its next item, which is its end once the bucket is full.
    pub(super) ends: Vec<usize>,
}

impl<T: Clone + Default> Buckets<T> {
    /// Creates empty buckets. Fill each bucket to exactly its length before reading any.
    pub(super) fn new(mut lengths: Vec<usize>) -> Self {
        let total = lengths.iter_mut().fold(0, |start, length| start + mem::replace(length, start));
        Self { items: vec![T::default(); total], ends: lengths }
    }

    /// Sorts (bucket, item) pairs into `count` buckets, stably. It iterates with `for_each`, which
    /// reads a bitset word by word.
    pub(in crate::group) fn collect(
        count: usize,
        pairs: impl Iterator<Item = (usize, T)> + Clone,
    ) -> Self {
        let mut lengths = vec![0; count];
        pairs.clone().for_each(|(bucket, _)| {
            if let Some(length) = lengths.get_mut(bucket) {
                *length += 1;
            }
        });
        let mut buckets = Self::new(lengths);
        pairs.for_each(|(bucket, item)| buckets.push(bucket, item));
        buckets
    }

    pub(super) fn push(&mut self, bucket: usize, item: T) {
        if let Some(end) = self.ends.get_mut(bucket)
            && let Some(slot) = self.items.get_mut(*end)
        {
            *end += 1;
            *slot = item;
        }
    }

    /// Appends a full bucket with these items, sorted and deduplicated.
    pub(in crate::group) fn push_set(&mut self, items: impl IntoIterator<Item = T>)
    where
        T: Ord,
    {
        let mut items = Vec::from_iter(items);
        sort(&mut items);
        items.dedup();
        self.items.append(&mut items);
        self.ends.push(self.items.len());
    }

    /// The items of one bucket; none if there is no such bucket.
    pub(in crate::group) fn get(&self, bucket: usize) -> &[T] {
        let start = bucket.checked_sub(1).and_then(|before| self.ends.get(before)).copied();
        let end = self.ends.get(bucket).copied().unwrap_or_default();
        self.items.get(start.unwrap_or_default()..end).unwrap_or_default()
    }

    pub(in crate::group) fn iter(&self) -> impl Iterator<Item = &[T]> {
        (0..self.ends.len()).map(|bucket| self.get(bucket))
    }
}
