//! Stable sorting for cold paths, with a small code size.
//!
//! Each call site of a slice's `sort_*` compiles a copy of the whole algorithm for its closure, and
//! so does each `collect` into a `BTreeMap` or `BTreeSet`. These functions share one copy. The cost
//! is an indirect call for each comparison, and an allocation if the items are not sorted yet.

use alloc::vec::Vec;
use core::cmp::Ordering;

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
            let source = core::mem::replace(entry, position);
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
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sorts_as_the_standard_library_does(mut items in any::<Vec<(bool, bool, u8)>>()) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| (item.0, item.1));
            sort_by_key(&mut items, |item| (item.0, item.1));
            prop_assert_eq!(items, expected);
        }
    }
}
