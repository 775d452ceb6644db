//! The partitions of a topic, in a persistent vector.

use alloc::vec::Vec;
use rpds::VectorSync;

/// A change copies this many partitions at most.
const CHUNK_LEN: usize = 8;
/// A chunk grows by this many slots. The first grows by one, since most topics are small.
const GROWTH: usize = CHUNK_LEN / 2;

/// A vector whose clone is O(1). `VectorSync` allocates each element, so its elements are chunks.
#[derive(Clone)]
pub(super) struct PartitionList<T> {
    /// Invariant: none is empty, and all but the last are full.
    chunks: VectorSync<Vec<T>>,
    len: usize,
}

impl<T: Clone> PartitionList<T> {
    pub(super) fn new() -> Self {
        Self { chunks: VectorSync::new_sync(), len: 0 }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, index: usize) -> Option<&T> {
        self.chunks.get(index / CHUNK_LEN)?.get(index % CHUNK_LEN)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.chunks.get_mut(index / CHUNK_LEN)?.get_mut(index % CHUNK_LEN)
    }

    pub(super) fn push(&mut self, element: T) {
        if self.len.is_multiple_of(CHUNK_LEN) {
            self.chunks.push_back_mut(Vec::new());
        }
        if let Some(chunk) = self.chunks.get_mut(self.len / CHUNK_LEN) {
            chunk.reserve_exact(if self.len < CHUNK_LEN { 1 } else { GROWTH - self.len % GROWTH });
            chunk.push(element);
            self.len += 1;
        }
    }

    #[cfg(feature = "cluster")]
    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn each_clone_keeps_matching_its_vec(indexes in prop::collection::vec(0..150_usize, 0..200)) {
            let (mut list, mut vec, mut clones) = (PartitionList::new(), Vec::new(), Vec::new());
            for (value, index) in indexes.into_iter().enumerate() {
                prop_assert_eq!(list.get_mut(index).is_some(), index < vec.len());
                if let Some((listed, stored)) = list.get_mut(index).zip(vec.get_mut(index)) {
                    (*listed, *stored) = (value, value);
                } else {
                    list.push(value);
                    vec.push(value);
                }
                clones.push((list.clone(), vec.clone()));
            }
            for (list, vec) in clones {
                prop_assert_eq!(list.len(), vec.len());
                prop_assert!((0..=vec.len()).all(|index| list.get(index) == vec.get(index)));
            }
        }
    }
}
