//! A sorted vector in place of a `BTreeMap`.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::{fmt, mem};

use super::sort_by;

/// A map that does not change once it is collected. Of the entries with one key, the last wins.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SortedMap<K, V>(Vec<(K, V)>);

impl<K: Ord, V> SortedMap<K, V> {
    /// O(log n).
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let index = self.0.binary_search_by(|entry| entry.0.borrow().cmp(key)).ok()?;
        Some(&self.0.get(index)?.1)
    }

    /// The entries by ascending key.
    pub(crate) fn entries(&self) -> &[(K, V)] {
        &self.0
    }

    /// The entries by ascending key.
    #[cfg(feature = "coordinators")]
    pub(crate) fn into_entries(self) -> Vec<(K, V)> {
        self.0
    }
}

impl<K: Ord, V> From<Vec<(K, V)>> for SortedMap<K, V> {
    fn from(mut entries: Vec<(K, V)>) -> Self {
        sort_by(&mut entries, |one, other| one.0.cmp(&other.0));
        entries.dedup_by(|later, kept| {
            let is_repeated = later.0 == kept.0;
            if is_repeated {
                mem::swap(later, kept);
            }
            is_repeated
        });
        // Repeated keys must not hold memory that no limit counts.
        entries.shrink_to_fit();
        Self(entries)
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Vec::from_iter(entries).into()
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.0.iter().map(|(key, value)| (key, value))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::format;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_sorted_map_reads_as_a_b_tree(entries in any::<Vec<(u8, u8)>>()) {
            let expected = BTreeMap::from_iter(entries.clone());
            let map = SortedMap::from_iter(entries);
            for key in 0..=u8::MAX {
                prop_assert_eq!(map.get(&key), expected.get(&key));
            }
            prop_assert_eq!(format!("{map:?}"), format!("{expected:?}"));
            let expected = Vec::from_iter(expected);
            prop_assert_eq!(map.entries(), &expected);
            #[cfg(feature = "coordinators")]
            prop_assert_eq!(map.into_entries(), expected);
        }
    }
}
