//! A minimal hash table with string keys, for the baselines.

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher as _;
use std::sync::Arc;

const HASHER: FixedState = FixedState::with_seed(1);

pub(crate) struct Table<T> {
    pub(crate) entries: Vec<(Arc<str>, T)>,
    index: HashTable<u32>,
}

impl<T> Table<T> {
    pub(crate) fn new(entries: impl Iterator<Item = (Arc<str>, T)>) -> Self {
        let entries: Vec<_> = entries.collect();
        let mut index = HashTable::with_capacity(entries.len());
        for (position, (name, _)) in (0..).zip(&entries) {
            let rehash = |&position: &u32| HASHER.hash_one(&*entries[position as usize].0);
            index.insert_unique(HASHER.hash_one(&**name), position, rehash);
        }
        Self { entries, index }
    }

    pub(crate) fn get(&mut self, name: &str) -> &mut T {
        let is_match = |&index: &u32| *self.entries[index as usize].0 == *name;
        let index = self.index.find(HASHER.hash_one(name), is_match).expect("the entry exists");
        &mut self.entries[*index as usize].1
    }
}
