//! Topics and partitions that a request names more than once.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Merges the repeated elements of lists, with one buffer for all of them.
pub(super) struct Repeats<T>(Vec<(usize, T)>);

impl<T> Repeats<T> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Keeps the first of equal elements, in its place, and calls `merge` with it and each later
    /// one. O(n log n), also for keys that a client has chosen to collide in a hash table.
    pub(super) fn merge(
        &mut self,
        list: &mut Vec<T>,
        compare: impl Fn(&T, &T) -> Ordering,
        mut merge: impl FnMut(&mut T, &mut T),
    ) {
        if list.is_sorted_by(|a, b| compare(a, b).is_lt()) {
            return;
        }
        let numbered = &mut self.0;
        numbered.extend(list.drain(..).enumerate());
        numbered.sort_unstable_by(|a, b| compare(&a.1, &b.1).then(a.0.cmp(&b.0)));
        numbered.dedup_by(|(_, later), (_, first)| {
            let is_repeated = compare(first, later).is_eq();
            if is_repeated {
                merge(first, later);
            }
            is_repeated
        });
        numbered.sort_unstable_by_key(|(position, _)| *position);
        list.extend(numbered.drain(..).map(|(_, element)| element));
    }
}
