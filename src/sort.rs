//! Stable sorting and sorted collections for cold paths, with a small code size.
//!
//! Each call site of a slice's `sort_*` compiles a copy of the whole algorithm for its closure, and
//! so does each `collect` into a `BTreeMap` or `BTreeSet`. These functions share one copy. The cost
//! is an indirect call for each comparison, and an allocation if the items are not sorted yet.
//!
//! Each type of `BTreeMap` or `BTreeSet` also compiles about a hundred functions. A collection that
//! is built once and then only read needs none of them: use [`SortedMap`] or [`sorted_distinct`].
//! To fill a B-tree that changes later, `extend` it, which compiles no sort.

#[cfg(any(feature = "coordinators", feature = "raft"))]
mod map;

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::mem;

#[cfg(any(feature = "coordinators", feature = "raft"))]
pub(crate) use map::SortedMap;

/// As [`slice::sort`].
pub(crate) fn sort<T: Ord>(items: &mut [T]) {
    sort_by(items, T::cmp);
}

/// As [`slice::sort_by_key`].
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    sort_by(items, |one, other| key(one).cmp(&key(other)));
}

/// As [`slice::sort_by`].
#[allow(clippy::indexing_slicing, reason = "`sorted_indices` passes indices below the length")]
pub(crate) fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let order = sorted_indices(items.len(), &|one, other| compare(&items[one], &items[other]));
    permute(order, &mut |one, other| items.swap(one, other));
}

/// The items in ascending order, each once.
pub(crate) fn sorted_distinct<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    sort(&mut items);
    items.dedup();
    items
}

/// For each position, the index of the item that belongs there. Empty if no item has to move.
fn sorted_indices(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..len).all(|index| compare(index - 1, index).is_le()) {
        return Vec::new();
    }
    let mut order: Vec<_> = (0..len).collect();
    order.sort_by(|&one, &other| compare(one, other));
    order
}

/// Permutes the items into `order`, one cycle of the permutation at a time.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut position = start;
        while let Some(entry) = order.get_mut(position) {
            let source = mem::replace(entry, position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sorts_as_the_standard_library_does(mut items in any::<Vec<(bool, bool, u8)>>()) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| (item.0, item.1));
            sort_by_key(&mut items, |item| (item.0, item.1));
            prop_assert_eq!(items, expected);
        }

        #[test]
        fn distinct_items_are_those_of_a_set(items in any::<Vec<u8>>()) {
            let expected = Vec::from_iter(BTreeSet::from_iter(&items));
            prop_assert_eq!(sorted_distinct(items.iter()), expected);
        }
    }
}
