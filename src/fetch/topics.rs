//! The topics that a session's partitions belong to.

use alloc::vec::Vec;
use core::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::read::Slot;
use super::request::PartitionRequest;
use super::table::{NIL, as_u32};
use super::watch_index::WatchKey;
use crate::metadata::TopicNames;
use crate::slab::existing;
use crate::topic::{TopicId, TopicName};

/// The `Topic::watcher_key` of a topic that is not in the change tracking index, `WatchIndex`.
pub(super) const UNWATCHED: u32 = NIL;

/// Up to this many topics are searched linearly, without a hash table.
const LINEAR_SEARCH_MAX: usize = 8;

/// A topic of a session. One topic id can have several `Topic`s, one for each name that it resolved
/// to: partitions added before and after the name became known belong to different `Topic`s. A
/// lookup by topic id returns any of them.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    /// `None` if the id is unresolved.
    pub(super) name: Option<TopicName>,
    pub(super) hash: u32,
    /// The number of partitions. If 0, the topic's index is free or about to be freed.
    pub(super) partitions: u32,
    /// Whether the topic is in the list of unresolved topics.
    is_in_unresolved_list: bool,
    /// The key of the topic's entry in the change tracking index, or `UNWATCHED`.
    pub(super) watcher_key: u32,
    /// The consecutive slots that hold most of the partitions. The same for all topics with this
    /// id.
    pub(super) run: StridedRun,
}

impl Topic {
    /// Returns the id or name by which the change tracking index finds the topic.
    pub(super) fn watch_key(&self, uses_topic_ids: bool) -> WatchKey {
        match &self.name {
            Some(name) if !uses_topic_ids => WatchKey::Name(TopicName::clone(name)),
            _ => WatchKey::Id(self.id),
        }
    }
}

/// Partitions of one topic that are in consecutive slots, and whose partition indexes have a
/// constant stride. The partitions that one of several brokers leads often form a run. Their slots
/// are computed without a hash lookup.
///
/// After a partition is removed, its slot may hold another partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StridedRun {
    /// The slot of the first partition; the others follow.
    slot: u32,
    partition: i32,
    /// The stride between partition indexes, positive or negative; 0 if there is no run.
    stride: i32,
}

impl StridedRun {
    /// The length of the longest prefix of `partitions` that forms a run.
    pub(super) fn length(partitions: &[PartitionRequest]) -> usize {
        let Some(first) = partitions.first().filter(|first| first.partition >= 0) else { return 0 };
        let stride = Self::new(0, partitions).stride;
        let mut next = first.partition;
        let rest = partitions.iter().skip(1).take_while(|requested| {
            next = next.wrapping_add(stride);
            stride != 0 && next >= 0 && requested.partition == next
        });
        1 + rest.count()
    }

    /// The run of these partitions, starting at this slot.
    pub(super) fn new(slot: u32, partitions: &[PartitionRequest]) -> Self {
        let mut indexes = partitions.iter().map(|requested| requested.partition);
        let partition = indexes.next().unwrap_or(0);
        let stride = indexes.next().map_or(1, |next| next.wrapping_sub(partition));
        Self { slot, partition, stride }
    }

    /// The slot of a partition if it is in the run.
    #[inline]
    pub(super) fn slot_of(self, partition: i32) -> Option<Slot> {
        let steps = partition.wrapping_sub(self.partition).checked_div(self.stride)?;
        Some(Slot(self.slot.wrapping_add(steps.cast_unsigned())))
    }
}

/// How a request identifies a topic: by id or by name.
#[derive(Clone, Copy, Debug)]
pub(super) enum TopicKey<'a> {
    Id(&'a TopicId),
    Name(&'a str),
}

impl<'a> TopicKey<'a> {
    pub(super) const fn new(uses_topic_ids: bool, id: &'a TopicId, name: &'a str) -> Self {
        if uses_topic_ids { Self::Id(id) } else { Self::Name(name) }
    }

    pub(super) fn hash(self, hasher: &FixedState) -> u32 {
        let hash = match self {
            Self::Id(id) => id.seeded_hash(hasher),
            Self::Name(name) => hasher.hash_one(name),
        };
        (hash >> 32) as u32
    }

    pub(super) fn matches(self, topic: &Topic) -> bool {
        match self {
            Self::Id(id) => topic.id == *id,
            Self::Name(name) => topic.name.as_deref() == Some(name),
        }
    }
}

/// Topics by index and by key.
#[derive(Clone, Debug)]
pub(super) struct TopicTable {
    topics: Vec<Topic>,
    /// The hash index. Empty until there are more than [`LINEAR_SEARCH_MAX`] topics.
    index: HashTable<u32>,
    free_indexes: Vec<u32>,
    /// A superset of the indexes of unresolved topics.
    unresolved: Vec<u32>,
    pub(super) uses_ids: bool,
    /// The size in bytes of the topic names copied from requests.
    name_bytes: usize,
}

impl TopicTable {
    pub(super) fn new(uses_ids: bool, topics: usize) -> Self {
        let index_capacity = if topics > LINEAR_SEARCH_MAX { topics } else { 0 };
        Self {
            topics: Vec::with_capacity(topics),
            index: HashTable::with_capacity(index_capacity),
            free_indexes: Vec::new(),
            unresolved: Vec::new(),
            uses_ids,
            name_bytes: 0,
        }
    }

    /// The bytes that have been allocated.
    pub(super) fn bytes(&self) -> usize {
        self.topics.capacity() * size_of::<Topic>()
            + self.index.allocation_size()
            + (self.free_indexes.capacity() + self.unresolved.capacity()) * size_of::<u32>()
            + self.name_bytes
    }

    /// Removes all topics.
    pub(super) fn clear(&mut self, uses_ids: bool) {
        self.topics.clear();
        self.index.clear();
        self.free_indexes.clear();
        self.unresolved.clear();
        self.uses_ids = uses_ids;
        self.name_bytes = 0;
    }

    /// All topics and free entries, by index.
    pub(super) fn as_slice(&self) -> &[Topic] {
        &self.topics
    }

    pub(super) fn get(&self, index: u32) -> Option<&Topic> {
        self.topics.get(index as usize)
    }

    #[track_caller]
    pub(super) fn existing_mut(&mut self, index: u32) -> Option<&mut Topic> {
        existing(self.topics.get_mut(index as usize))
    }

    /// The number of topics, and the capacity.
    pub(super) fn len_and_capacity(&self) -> (usize, usize) {
        (self.topics.len() - self.free_indexes.len(), self.topics.capacity())
    }

    /// Whether two indexes refer to the same topic: the same id, or without ids the same name.
    #[inline]
    pub(super) fn is_same(&self, left: u32, right: u32) -> bool {
        left == right || self.is_same_id(left, right)
    }

    fn is_same_id(&self, left: u32, right: u32) -> bool {
        let id = |index| self.get(index).map(|topic| topic.id);
        self.uses_ids && id(left) == id(right)
    }

    /// A topic with this key, whatever name it was resolved to.
    pub(super) fn find(&self, key: TopicKey<'_>, hash: u32) -> Option<u32> {
        self.find_where(hash, |topic| key.matches(topic))
    }

    fn find_where(&self, hash: u32, is_match: impl Fn(&Topic) -> bool) -> Option<u32> {
        if self.topics.len() <= LINEAR_SEARCH_MAX {
            let is_match = |it: &Topic| it.hash == hash && it.partitions > 0 && is_match(it);
            return self.topics.iter().position(is_match).map(as_u32);
        }
        let is_match = |&index: &u32| self.get(index).is_some_and(&is_match);
        self.index.find(spread_hash(hash), is_match).copied()
    }

    /// Returns the index of the topic with this key and with its name in the current metadata.
    /// Inserts the topic if it is absent. `any_topic` is the index of any topic with this key.
    pub(super) fn intern(
        &mut self,
        key: TopicKey<'_>,
        hash: u32,
        any_topic: Option<u32>,
        names: &impl TopicNames,
    ) -> u32 {
        match (key, any_topic) {
            (TopicKey::Id(&id), None) => self.insert(id, name_of(id, names), hash),
            (TopicKey::Id(&id), Some(any_topic)) => {
                let run =
                    self.get(any_topic).map_or_else(StridedRun::default, |any_topic| any_topic.run);
                let index = self.intern_named(id, name_of(id, names), hash);
                if let Some(topic) = self.existing_mut(index) {
                    topic.run = run;
                }
                index
            }
            (TopicKey::Name(_), Some(index)) => index,
            (TopicKey::Name(name), None) => {
                self.insert(TopicId::ZERO, Some(TopicName::from(name)), hash)
            }
        }
    }

    /// The index of the topic with exactly this id and name.
    pub(super) fn intern_named(&mut self, id: TopicId, name: Option<TopicName>, hash: u32) -> u32 {
        self.find_where(hash, |topic| topic.id == id && topic.name == name)
            .unwrap_or_else(|| self.insert(id, name, hash))
    }

    fn insert(&mut self, id: TopicId, name: Option<TopicName>, hash: u32) -> u32 {
        let is_unresolved = name.is_none();
        self.name_bytes += self.owned_name_bytes(name.as_ref());
        let (partitions, watcher_key, run) = (0, UNWATCHED, StridedRun::default());
        let mut topic = Topic {
            id,
            name,
            hash,
            partitions,
            is_in_unresolved_list: is_unresolved,
            watcher_key,
            run,
        };
        let mut was_in_unresolved_list = false;
        let index = self.free_indexes.pop().unwrap_or_else(|| as_u32(self.topics.len()));
        if let Some(free) = self.topics.get_mut(index as usize) {
            was_in_unresolved_list = free.is_in_unresolved_list;
            topic.is_in_unresolved_list |= was_in_unresolved_list;
            *free = topic;
        } else {
            self.topics.push(topic);
        }
        if is_unresolved && !was_in_unresolved_list {
            self.unresolved.push(index);
        }
        if self.topics.len() > LINEAR_SEARCH_MAX {
            self.add_to_index(index, hash);
        }
        index
    }

    fn add_to_index(&mut self, index: u32, hash: u32) {
        let topics = &self.topics;
        let rehash = |&index: &u32| topics.get(index as usize).map_or(0, |it| spread_hash(it.hash));
        if self.index.is_empty() {
            // The other topics were searched linearly until now. The new one has no partitions yet.
            for (other, topic) in topics.iter().enumerate() {
                if topic.partitions > 0 {
                    self.index.insert_unique(spread_hash(topic.hash), as_u32(other), rehash);
                }
            }
        }
        self.index.insert_unique(spread_hash(hash), index, rehash);
    }

    /// Frees the index of a topic that has no partitions.
    pub(super) fn release(&mut self, index: u32) {
        let Some(topic) = existing(self.topics.get_mut(index as usize)) else { return };
        let name = topic.name.take();
        self.free_indexes.push(index);
        if let Ok(found) = self.index.find_entry(spread_hash(topic.hash), |&it| it == index) {
            found.remove();
        }
        self.name_bytes -= self.owned_name_bytes(name.as_ref());
    }

    /// The heap size of a name copied from a request: two reference counts and the string. 0 for a
    /// name shared with the metadata.
    fn owned_name_bytes(&self, name: Option<&TopicName>) -> usize {
        let bytes = |name: &TopicName| 2 * size_of::<usize>() + name.len().next_multiple_of(8);
        name.filter(|_| !self.uses_ids).map_or(0, bytes)
    }

    /// Whether there may be unresolved topics.
    pub(super) const fn has_unresolved(&self) -> bool {
        !self.unresolved.is_empty()
    }

    /// Resolves topic ids to names from the metadata. O(unresolved topics).
    pub(super) fn resolve(&mut self, names: &impl TopicNames) {
        let topics = &mut self.topics;
        self.unresolved.retain(|&index| {
            let Some(topic) = existing(topics.get_mut(index as usize)) else { return false };
            if topic.partitions > 0 && topic.name.is_none() {
                topic.name = name_of(topic.id, names);
            }
            topic.is_in_unresolved_list = topic.partitions > 0 && topic.name.is_none();
            topic.is_in_unresolved_list
        });
    }
}

/// Looks up a topic's name in the metadata. The all-zero topic id never has a name.
fn name_of(id: TopicId, names: &impl TopicNames) -> Option<TopicName> {
    if id.is_zero() { None } else { names.topic_name(id) }
}

/// Spreads a topic's stored 32-bit hash over the 64 bits that the hash table needs.
fn spread_hash(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::FetchParams;
    use alloc::collections::BTreeSet;
    use core::cell::Cell;
    use proptest::prelude::*;

    fn hash_of(id: u32) -> u32 {
        TopicKey::Id(&TopicId::from_u128(id.into())).hash(&FixedState::with_seed(1))
    }

    /// Inserts a topic with one partition.
    fn insert(table: &mut TopicTable, id: u32, name: Option<&str>) -> u32 {
        let name = name.map(TopicName::from);
        let index = table.insert(TopicId::from_u128(id.into()), name, hash_of(id));
        table.topics[index as usize].partitions = 1;
        index
    }

    fn remove(table: &mut TopicTable, index: u32) {
        table.topics[index as usize].partitions = 0;
        table.release(index);
    }

    #[test]
    fn the_hashes_of_neighbouring_ids_do_not_collide() {
        let hashes: BTreeSet<_> = (0..64).map(|id| spread_hash(hash_of(id))).collect();
        assert_eq!(hashes.len(), 64);
    }

    #[test]
    fn exactly_the_topics_in_use_are_found_with_and_without_the_index() {
        let find = |table: &TopicTable, id: u32| {
            table.find(TopicKey::Id(&TopicId::from_u128(id.into())), hash_of(id))
        };
        for count in [2, 8, 9, 20] {
            let mut table = TopicTable::new(true, 0);
            let indexes: Vec<_> = (0..count).map(|id| insert(&mut table, id, None)).collect();
            assert_eq!(table.index.len(), if count > 8 { indexes.len() } else { 0 });
            for (id, index) in (0..).zip(indexes) {
                assert_eq!(find(&table, id), Some(index));
                remove(&mut table, index);
                assert_eq!(find(&table, id), None);
            }
            let index = insert(&mut table, count, None);
            assert_eq!(find(&table, count), Some(index));
            assert!((0..count).all(|id| find(&table, id).is_none()));
        }
    }

    #[test]
    fn only_unresolved_topics_in_use_are_looked_up_and_each_once() {
        let lookups = Cell::new(0);
        let names = |_| {
            lookups.set(lookups.get() + 1);
            None
        };
        let mut table = TopicTable::new(true, 0);
        insert(&mut table, 1, Some("foo"));
        assert!(!table.has_unresolved());
        // All three reuse one index.
        for name in [None, Some("bar")] {
            let index = insert(&mut table, 2, name);
            remove(&mut table, index);
        }
        let index = insert(&mut table, 3, None);
        table.resolve(&names);
        assert_eq!((lookups.take(), table.has_unresolved()), (1, true));
        remove(&mut table, index);
        table.resolve(&names);
        assert_eq!((lookups.take(), table.has_unresolved()), (0, false));
    }

    proptest! {
        #[test]
        fn a_run_computes_the_slot_of_each_of_its_partitions(
            first in prop_oneof![-3_i32..9, any::<i32>()],
            steps in proptest::collection::vec(prop_oneof![4 => Just(3), 1 => -9_i32..9, 1 => any::<i32>()], 0..20),
            is_descending: bool,
        ) {
            let params = FetchParams::new(0, 0);
            let mut partition = first;
            let mut requested = alloc::vec![PartitionRequest { partition, params }];
            for stride in steps {
                partition = partition.wrapping_add(if is_descending { stride.wrapping_neg() } else { stride });
                requested.push(PartitionRequest { partition, params });
            }
            let (run, rest) = requested.split_at(StridedRun::length(&requested));
            let strided_run = StridedRun::new(7, run);
            for (slot, requested) in (7..).zip(run) {
                prop_assert_eq!(strided_run.slot_of(requested.partition), Some(Slot(slot)));
            }
            // Two non-negative partitions always form a run, unless they are equal.
            let is_single_partition = rest.first().is_none_or(|next| next.partition < 0 || next.partition == first);
            prop_assert!(run.len() >= 2 || first < 0 || is_single_partition);
        }
    }
}
