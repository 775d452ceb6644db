//! The topics of a session by name, and the map from topic ids to those topics.
//!
//! An entry is a partition of the session. A builder ([`WishList`](super::WishList)) builds one
//! fetch request.

use super::entries::NO_SLOT;
use crate::slab::{Named, NamedSlab, existing};
use crate::topic::{TopicId, TopicName};
use alloc::vec::Vec;
use core::mem;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// A topic that entries of the session, or of the last built request, refer to.
#[derive(Clone, Debug)]
struct Topic {
    name: TopicName,
    /// The number of entries of this topic.
    entry_count: u32,
    /// A lookup hint: the index of the topic's id in `TopicIdMap` when the topic was last added.
    id_index: u32,
    /// The index of the topic's last forgotten partition. It may be left over from an earlier
    /// request.
    last_forgotten: u32,
}

impl Named for Topic {
    fn name(&self) -> &str {
        &self.name
    }
}

/// The topics, each with an index.
#[derive(Clone, Debug)]
pub(super) struct Topics {
    registry: NamedSlab<Topic>,
    /// Topics without entries. The last built request may still refer to them.
    unused: Vec<u32>,
}

impl Topics {
    pub(super) fn new(hash_seed: u64) -> Self {
        Self { registry: NamedSlab::new(hash_seed), unused: Vec::new() }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.registry.len()
    }

    fn get(&self, index: u32) -> &Topic {
        let topic = self.registry.get(index);
        topic.unwrap_or_else(|| unreachable!("entries and plans name topics that are there"))
    }

    fn get_mut(&mut self, index: u32) -> &mut Topic {
        let topic = self.registry.get_mut(index);
        topic.unwrap_or_else(|| unreachable!("entries and plans name topics that are there"))
    }

    pub(super) fn name(&self, index: u32) -> &TopicName {
        &self.get(index).name
    }

    /// Whether the topic with this index, if there is one, has this name.
    #[inline]
    pub(super) fn has_name(&self, index: u32, name: &str) -> bool {
        self.registry.get(index).is_some_and(|topic| names_equal(&topic.name, name))
    }

    pub(super) fn find(&self, name: &str) -> Option<u32> {
        self.registry.find(name)
    }

    /// The index of the topic with this name, which is inserted if it is absent.
    pub(super) fn intern(&mut self, name: &str) -> u32 {
        self.registry.find_or_insert(name, || Topic {
            name: TopicName::from(name),
            entry_count: 0,
            id_index: NO_SLOT,
            last_forgotten: NO_SLOT,
        })
    }

    /// The likely index of the topic's id in `TopicIdMap`.
    pub(super) fn id_index(&mut self, index: u32) -> &mut u32 {
        &mut self.get_mut(index).id_index
    }

    /// Records that a request forgets a partition of the topic. Returns the index of the topic's
    /// previous forgotten partition.
    pub(super) fn record_forgotten(&mut self, index: u32, forgotten: u32) -> u32 {
        mem::replace(&mut self.get_mut(index).last_forgotten, forgotten)
    }

    pub(super) fn entry_added(&mut self, index: u32) {
        self.get_mut(index).entry_count += 1;
    }

    pub(super) fn entry_removed(&mut self, index: u32) {
        let topic = self.get_mut(index);
        topic.entry_count -= 1;
        if topic.entry_count == 0 {
            self.unused.push(index);
        }
    }

    /// Removes the topics without entries.
    pub(super) fn remove_unused(&mut self) {
        while let Some(index) = self.unused.pop() {
            existing(self.registry.remove(index));
        }
    }
}

/// Whether two names are equal. Short names, the common case, are compared as two machine words
/// without a function call.
#[inline]
fn names_equal(one: &str, other: &str) -> bool {
    const WORD_BYTES: usize = size_of::<u64>();
    const HALF_WORD_BYTES: usize = size_of::<u32>();
    let (one, other) = (one.as_bytes(), other.as_bytes());
    one.len() == other.len()
        && match one.len() {
            WORD_BYTES..=16 => {
                one.first_chunk::<WORD_BYTES>() == other.first_chunk()
                    && one.last_chunk::<WORD_BYTES>() == other.last_chunk()
            }
            HALF_WORD_BYTES..WORD_BYTES => {
                one.first_chunk::<HALF_WORD_BYTES>() == other.first_chunk()
                    && one.last_chunk::<HALF_WORD_BYTES>() == other.last_chunk()
            }
            _ => one == other,
        }
}

/// The number of unused ids that are kept before `TopicIdMap::begin` considers removing them.
const TOLERATED_UNUSED_IDS: usize = 16;

/// A topic id, with its topic in the last finished builder and in the builder in progress.
#[derive(Clone, Copy, Debug)]
struct TopicIdBindings {
    id: TopicId,
    bindings: [Binding; 2],
}

/// The topic that an id refers to in one generation.
#[derive(Clone, Copy, Debug)]
struct Binding {
    generation: u32,
    topic: u32,
}

impl TopicIdBindings {
    fn topic(&self, generation: u32) -> Option<u32> {
        let mut bindings = self.bindings.iter();
        bindings.find(|it| it.generation == generation).map(|it| it.topic)
    }
}

/// The map from topic ids to topics, for the last finished builder and for the builder in progress.
///
/// Each builder has its own generation. Generation 0 means no builder.
#[derive(Clone, Debug)]
pub(super) struct TopicIdMap {
    ids: Vec<TopicIdBindings>,
    index: HashTable<u32>,
    hasher: FixedState,
    /// The generation of the last finished builder; 0 if its request does not use topic ids.
    built_generation: u32,
    /// The number of ids in the last finished builder.
    built_count: usize,
    /// The number of ids in the builder in progress.
    pending_count: usize,
}

#[allow(clippy::indexing_slicing, reason = "`index` holds only valid indexes into `ids`")]
impl TopicIdMap {
    pub(super) fn new(hasher: FixedState) -> Self {
        Self {
            ids: Vec::new(),
            index: HashTable::new(),
            hasher,
            built_generation: 0,
            built_count: 0,
            pending_count: 0,
        }
    }

    /// The number of ids, including unused ids.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    /// The topic that `id` referred to in the last request.
    pub(super) fn topic(&self, id: TopicId) -> Option<u32> {
        self.ids[self.index(id)? as usize].topic(self.generation()?)
    }

    /// All ids of the request built last, with their topics.
    pub(super) fn iter(&self) -> impl Iterator<Item = (TopicId, u32)> {
        let built_generation = self.generation();
        self.ids.iter().filter_map(move |id_bindings| {
            Some((id_bindings.id, id_bindings.topic(built_generation?)?))
        })
    }

    /// Starts a builder: discards the ids of an unfinished builder, and drops unused ids if there
    /// are many.
    pub(super) fn begin(&mut self) {
        self.pending_count = 0;
        if self.ids.len() <= 2 * self.built_count + TOLERATED_UNUSED_IDS {
            return;
        }
        let built_generation = self.built_generation;
        self.ids.retain(|id_bindings| {
            built_generation != 0 && id_bindings.topic(built_generation).is_some()
        });
        self.index.clear();
        for index in (0..).take(self.ids.len()) {
            self.add_to_index(index);
        }
    }

    /// Binds `id` to `topic` in the builder with this `generation`, unless that builder has already
    /// bound `id`. Returns the index of `id`. If `hint` is that index, no hash lookup is needed.
    pub(super) fn bind(&mut self, id: TopicId, hint: u32, topic: u32, generation: u32) -> u32 {
        let binding = Binding { generation, topic };
        let hinted = self.ids.get(hint as usize).filter(|id_bindings| id_bindings.id == id);
        let index = hinted.map(|_| hint).or_else(|| self.index(id));
        let index = index.unwrap_or_else(|| self.add(id));
        let id_bindings = &mut self.ids[index as usize];
        if id_bindings.topic(generation).is_none() {
            let free_binding =
                usize::from(id_bindings.bindings[0].generation == self.built_generation);
            id_bindings.bindings[free_binding] = binding;
            self.pending_count += 1;
        }
        index
    }

    /// Finishes the builder with this `generation`. Pass `None` if its request does not use topic
    /// ids.
    pub(super) fn finish(&mut self, generation: Option<u32>) {
        self.built_generation = generation.unwrap_or(0);
        self.built_count = generation.map_or(0, |_| self.pending_count);
    }

    /// Changes the generation of the last finished builder, if there is one, to `generation`.
    pub(super) fn set_generation(&mut self, generation: u32) {
        let built_generation = self.built_generation;
        for binding in self.ids.iter_mut().flat_map(|id_bindings| &mut id_bindings.bindings) {
            binding.generation = if built_generation != 0 && binding.generation == built_generation
            {
                generation
            } else {
                0
            };
        }
        self.built_generation = if built_generation == 0 { 0 } else { generation };
    }

    /// Whether the request built last uses topic ids.
    pub(super) const fn uses_topic_ids(&self) -> bool {
        self.built_generation != 0
    }

    fn generation(&self) -> Option<u32> {
        (self.built_generation != 0).then_some(self.built_generation)
    }

    fn index(&self, id: TopicId) -> Option<u32> {
        let is_match = |index: &u32| self.ids[*index as usize].id == id;
        self.index.find(hash(&self.hasher, id), is_match).copied()
    }

    fn add(&mut self, id: TopicId) -> u32 {
        let unbound = Binding { generation: 0, topic: NO_SLOT };
        // Each id was added with a partition, and the number of partitions is limited.
        let index = u32::try_from(self.ids.len()).unwrap_or(NO_SLOT);
        self.ids.push(TopicIdBindings { id, bindings: [unbound; 2] });
        self.add_to_index(index);
        index
    }

    fn add_to_index(&mut self, index: u32) {
        let (ids, hasher) = (&self.ids, &self.hasher);
        let rehash = |index: &u32| hash(hasher, ids[*index as usize].id);
        self.index.insert_unique(rehash(&index), index, rehash);
    }
}

fn hash(hasher: &FixedState, id: TopicId) -> u64 {
    id.seeded_hash(hasher)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn names_that_differ_in_their_length_or_in_any_byte_are_not_equal() {
        for len in 0..20 {
            let name = "a".repeat(len);
            assert!(names_equal(&name, &"a".repeat(len)), "{len}");
            assert!(!names_equal(&name, &"a".repeat(len + 1)), "{len}");
            for index in 0..len {
                let mut other = name.clone();
                other.replace_range(index..=index, "b");
                assert!(!names_equal(&name, &other), "{other}");
            }
        }
    }

    #[test]
    fn the_hashes_of_neighbouring_ids_do_not_collide() {
        let hasher = FixedState::with_seed(1);
        let values = (0..64).map(|id| hash(&hasher, TopicId::from_u128(id)));
        assert_eq!(values.collect::<BTreeSet<_>>().len(), 64);
    }

    /// Dropping them costs O(ids), which the replaced ids must amortise.
    #[test]
    fn unused_ids_are_dropped_only_when_they_outnumber_the_used_ids() {
        const USED_IDS: u32 = 40;
        let mut map = TopicIdMap::new(FixedState::with_seed(1));
        let mut drops = 0;
        // Each builder replaces one id.
        for generation in 1..=3 * USED_IDS {
            let len = map.len();
            let last_request: Vec<_> = map.iter().collect();
            map.begin();
            assert!(map.iter().eq(last_request), "the builder may be dropped");
            drops += u32::from(map.len() < len);
            for topic in generation..generation + USED_IDS {
                map.bind(TopicId::from_u128(topic.into()), NO_SLOT, topic, generation);
            }
            map.finish(Some(generation));
        }
        assert!((1..=3).contains(&drops), "{drops}");
    }
}
