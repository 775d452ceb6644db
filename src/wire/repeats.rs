//! Topics, partitions and groups that a request names more than once.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Merges the repeated elements of lists, with one buffer for all of them.
pub(super) struct Repeats {
    indexes: Vec<usize>,
}

impl Repeats {
    pub(super) const fn new() -> Self {
        Self { indexes: Vec::new() }
    }

    /// Keeps the first of equal elements, in its place, and calls `merge` with it and each later
    /// one. O(n log n), also for keys that a client has chosen to collide in a hash table.
    pub(super) fn merge<T>(
        &mut self,
        list: &mut Vec<T>,
        compare: impl Fn(&T, &T) -> Ordering,
        mut merge: impl FnMut(&mut T, &mut T),
    ) {
        if list.is_sorted_by(|a, b| compare(a, b).is_lt()) {
            return;
        }
        #[allow(clippy::indexing_slicing, reason = "`sort` passes indexes below the length")]
        self.sort(list.len(), &|a, b| compare(&list[a], &list[b]));
        self.dedup(&mut |first, later| match list.get_disjoint_mut([first, later]) {
            Ok([first, later]) if compare(first, later).is_eq() => {
                merge(first, later);
                true
            }
            _ => false,
        });
        if self.indexes.len() < list.len() {
            self.indexes.sort_unstable();
            for (position, &kept) in self.indexes.iter().enumerate() {
                list.swap(position, kept);
            }
            list.truncate(self.indexes.len());
        }
    }

    /// Sorts the indexes of a list by their elements, and those of equal elements by position. It is
    /// not generic, so that all lists share one copy of the algorithm.
    fn sort(&mut self, len: usize, compare: &dyn Fn(usize, usize) -> Ordering) {
        self.indexes.clear();
        self.indexes.extend(0..len);
        self.indexes.sort_unstable_by(|&a, &b| compare(a, b).then(a.cmp(&b)));
    }

    /// Removes each index whose element `try_merge` merges into that of the last kept index.
    fn dedup(&mut self, try_merge: &mut dyn FnMut(usize, usize) -> bool) {
        self.indexes.dedup_by(|later, first| try_merge(*first, *later));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn merges_into_the_first_in_list_order(lists in any::<[Vec<u8>; 2]>()) {
            let mut repeats = Repeats::new();
            for keys in lists {
                let list = keys.iter().zip(0..).map(|(key, position)| (key, vec![position]));
                let mut list: Vec<_> = list.collect();
                let mut expected: Vec<(&u8, Vec<u32>)> = Vec::new();
                for (key, positions) in list.clone() {
                    match expected.iter_mut().find(|first| first.0 == key) {
                        Some(first) => first.1.extend(positions),
                        None => expected.push((key, positions)),
                    }
                }
                repeats.merge(&mut list, |a, b| a.0.cmp(b.0), |a, b| a.1.append(&mut b.1));
                prop_assert_eq!(list, expected);
            }
        }
    }
}
