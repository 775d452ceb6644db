//! The index by which change tracking finds the sessions that contain a partition.

use core::hash::BuildHasher;
use core::iter::successors;
use core::num::NonZeroU64;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::table::NIL;
use crate::slab::{Slab, existing};
use crate::topic::{TopicId, TopicName};

/// An index from topics to the sessions that contain them. `FetchCache::mark` looks up the affected
/// sessions here.
///
/// It takes 24 bytes for each topic of a session, however many partitions of the topic there are.
#[derive(Clone, Debug)]
pub(super) struct WatchIndex {
    topics: HashTable<WatchedTopic>,
    /// The number of topics that are keyed by name.
    by_name_count: usize,
    watchers: Slab<Watcher>,
    hasher: FixedState,
}

/// A topic's key in the index: its id, or its name if the session uses topic names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WatchKey {
    Id(TopicId),
    Name(TopicName),
}

#[derive(Clone, Debug)]
struct WatchedTopic {
    key: WatchKey,
    /// The key of the first watcher in the topic's linked list.
    first: u32,
}

/// The index entry for one topic of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Watcher {
    /// The session's key.
    pub(super) session: u32,
    /// The topic's index in the session's table.
    pub(super) topic: u32,
    /// A one-hash Bloom filter of the session's partitions, see [`filter_bit`]. A partition whose
    /// bit is clear is not in the session.
    partitions: NonZeroU64,
    /// The next and the previous watcher of the same topic.
    next: u32,
    previous: u32,
}

/// How many unused watchers an empty index keeps capacity for.
const RETAINED_WATCHERS: usize = 16;

/// The partition's bit in a 64-bit filter.
const fn filter_bit(partition: i32) -> NonZeroU64 {
    let bit = 1 << (partition.cast_unsigned() & 63);
    if let Some(bit) = NonZeroU64::new(bit) { bit } else { NonZeroU64::MIN }
}

impl WatchIndex {
    /// The maximum number of bytes that a topic of a session takes in this index.
    pub(super) const BYTES_PER_TOPIC: usize =
        2 * size_of::<Option<Watcher>>() + (size_of::<WatchedTopic>() + 1) * 16 / 7;

    pub(super) fn new(seed: u64) -> Self {
        let hasher = FixedState::with_seed(seed);
        Self { topics: HashTable::new(), by_name_count: 0, watchers: Slab::default(), hasher }
    }

    /// Adds a topic of a session, with one of its partitions. Returns the watcher's key that
    /// [`add_partition`](Self::add_partition) and [`remove`](Self::remove) take.
    pub(super) fn insert(
        &mut self,
        key: WatchKey,
        session: u32,
        topic: u32,
        partition: i32,
    ) -> u32 {
        let partitions = filter_bit(partition);
        let watcher_key =
            self.watchers.insert(Watcher { session, topic, partitions, next: NIL, previous: NIL });
        let hasher = &self.hasher;
        let rehash = |topic: &WatchedTopic| topic.key.hash(hasher);
        match self.topics.entry(key.hash(hasher), |topic| topic.key == key, rehash) {
            Entry::Occupied(mut topic) => {
                let old_first = core::mem::replace(&mut topic.get_mut().first, watcher_key);
                self.link(watcher_key, old_first);
            }
            Entry::Vacant(vacant) => {
                self.by_name_count += usize::from(key.is_name());
                vacant.insert(WatchedTopic { key, first: watcher_key });
            }
        }
        watcher_key
    }

    /// Links `next` after `previous`. Either may be `NIL`.
    fn link(&mut self, previous: u32, next: u32) {
        if let Some(previous) = self.watchers.get_mut(previous) {
            previous.next = next;
        }
        if let Some(next) = self.watchers.get_mut(next) {
            next.previous = previous;
        }
    }

    /// Adds a partition to a watcher's Bloom filter.
    pub(super) fn add_partition(&mut self, watcher_key: u32, partition: i32) {
        if let Some(watcher) = self.watchers.existing_mut(watcher_key) {
            watcher.partitions |= filter_bit(partition);
        }
    }

    /// Removes a watcher. `key` is the topic key with which it was inserted.
    pub(super) fn remove(&mut self, watcher_key: u32, key: &WatchKey) {
        let Some(Watcher { next, previous, .. }) = existing(self.watchers.remove(watcher_key))
        else {
            return;
        };
        self.link(previous, next);
        if previous == NIL
            && let Some(mut topic) = existing(
                self.topics.find_entry(key.hash(&self.hasher), |topic| topic.key == *key).ok(),
            )
        {
            topic.get_mut().first = next;
            if next == NIL {
                topic.remove();
                self.by_name_count -= usize::from(key.is_name());
            }
        }
        if self.topics.is_empty() && self.watchers.slot_count() > RETAINED_WATCHERS {
            *self = Self { hasher: self.hasher.clone(), ..Self::new(0) };
        }
    }

    /// The watchers that may have this partition, looked up by topic id and by topic name.
    #[inline]
    pub(super) fn watchers(
        &self,
        id: TopicId,
        name: &str,
        partition: i32,
    ) -> impl Iterator<Item = &Watcher> {
        let by_id = self.first_watcher(id.seeded_hash(&self.hasher), |key| match key {
            WatchKey::Id(other) => *other == id,
            WatchKey::Name(_) => false,
        });
        let by_name = if self.by_name_count == 0 { None } else { self.first_watcher_by_name(name) };
        let list = |first| successors(first, |it: &&Watcher| self.watchers.get(it.next));
        let bit = filter_bit(partition).get();
        list(by_id).chain(list(by_name)).filter(move |it| it.partitions.get() & bit != 0)
    }

    #[inline(never)]
    fn first_watcher_by_name(&self, name: &str) -> Option<&Watcher> {
        self.first_watcher(self.hasher.hash_one(name), |key| match key {
            WatchKey::Id(_) => false,
            WatchKey::Name(other) => **other == *name,
        })
    }

    #[inline]
    fn first_watcher(&self, hash: u64, is_match: impl Fn(&WatchKey) -> bool) -> Option<&Watcher> {
        let topic = self.topics.find(hash, |topic| is_match(&topic.key))?;
        existing(self.watchers.get(topic.first))
    }
}

impl WatchKey {
    const fn is_name(&self) -> bool {
        matches!(self, Self::Name(_))
    }

    fn hash(&self, hasher: &FixedState) -> u64 {
        match self {
            Self::Id(id) => id.seeded_hash(hasher),
            Self::Name(name) => hasher.hash_one(name.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::{BTreeMap, BTreeSet};
    use alloc::vec::Vec;
    use proptest::prelude::*;

    #[derive(Clone, Copy, Debug)]
    enum Operation {
        /// Adds a topic of a session.
        Insert {
            key: u8,
            session: u32,
            partition: i32,
        },
        AddPartition {
            choice: usize,
            partition: i32,
        },
        Remove {
            choice: usize,
        },
    }

    fn operation() -> impl Strategy<Value = Operation> {
        prop_oneof![
            (0_u8..6, 0_u32..4, -2_i32..70).prop_map(|(key, session, partition)| {
                Operation::Insert { key, session, partition }
            }),
            (any::<usize>(), -2_i32..70)
                .prop_map(|(choice, partition)| Operation::AddPartition { choice, partition }),
            any::<usize>().prop_map(|choice| Operation::Remove { choice }),
        ]
    }

    /// Three ids and three names.
    fn key(key_index: u8) -> WatchKey {
        match key_index {
            0..3 => WatchKey::Id(TopicId::from_u128(key_index.into())),
            _ => WatchKey::Name(TopicName::from(["foo", "bar", ""][usize::from(key_index) - 3])),
        }
    }

    /// The expected watchers, by session and topic: topic key, watcher key and partitions.
    type ExpectedWatchers = BTreeMap<(u32, u32), (u8, u32, BTreeSet<i32>)>;

    fn nth(expected: &ExpectedWatchers, choice: usize) -> Option<(u32, u32)> {
        let index = choice.checked_rem(expected.len())?;
        expected.keys().copied().nth(index)
    }

    proptest! {
        #[test]
        fn lookup_returns_each_watcher_whose_filter_matches_the_partition_once(
            operations in proptest::collection::vec(operation(), 1..80),
        ) {
            let mut index = WatchIndex::new(7);
            let mut expected = ExpectedWatchers::new();
            for (topic, operation) in (0..).zip(operations) {
                match operation {
                    Operation::Insert { key: key_index, session, partition } => {
                        let watcher = index.insert(key(key_index), session, topic, partition);
                        let partitions = BTreeSet::from([partition]);
                        expected.insert((session, topic), (key_index, watcher, partitions));
                    }
                    Operation::AddPartition { choice, partition } => {
                        let Some(session_and_topic) = nth(&expected, choice) else { continue };
                        let (_, watcher, partitions) = expected.get_mut(&session_and_topic).unwrap();
                        index.add_partition(*watcher, partition);
                        partitions.insert(partition);
                    }
                    Operation::Remove { choice } => {
                        let Some(session_and_topic) = nth(&expected, choice) else { continue };
                        let (key_index, watcher, _) = expected.remove(&session_and_topic).unwrap();
                        index.remove(watcher, &key(key_index));
                    }
                }
                let names = expected.values().map(|(key, ..)| *key).filter(|key| *key >= 3);
                prop_assert_eq!(index.by_name_count, names.collect::<BTreeSet<_>>().len());
                for (key_index, partition) in (0..6).flat_map(|key| [(key, 0), (key, 3), (key, -1), (key, 64)]) {
                    let (id, name) = match key(key_index) {
                        WatchKey::Id(id) => (id, TopicName::from("none")),
                        WatchKey::Name(name) => (TopicId::from_u128(99), name),
                    };
                    let found = index.watchers(id, &name, partition).map(|it| (it.session, it.topic));
                    let found: Vec<_> = found.collect();
                    let distinct: BTreeSet<_> = found.iter().copied().collect();
                    prop_assert_eq!(found.len(), distinct.len());
                    for (session_and_topic, (key, _, partitions)) in &expected {
                        let may_contain = partitions.iter().any(|it| it & 63 == partition & 63);
                        prop_assert_eq!(distinct.contains(session_and_topic), *key == key_index && may_contain);
                    }
                    prop_assert!(distinct.iter().all(|session_and_topic| expected.contains_key(session_and_topic)));
                }
            }
        }
    }

    fn id_key(id: u32) -> WatchKey {
        WatchKey::Id(TopicId::from_u128(id.into()))
    }

    #[test]
    fn the_bytes_per_topic_are_those_of_the_emptiest_tables() {
        let mut index = WatchIndex::new(7);
        let (mut watcher_bytes, mut topic_bytes) = (0, 0);
        for topic in 1..600 {
            index.insert(id_key(topic), 0, topic, 0);
            // The first topics share tables of the minimum size.
            if topic > 200 {
                let count = index.topics.len();
                let spare_bytes = index.watchers.spare_bytes().div_ceil(count);
                watcher_bytes = watcher_bytes.max(size_of::<Option<Watcher>>() + spare_bytes);
                topic_bytes = topic_bytes.max(index.topics.allocation_size() / count);
            }
        }
        assert_eq!(watcher_bytes + topic_bytes, WatchIndex::BYTES_PER_TOPIC);
    }

    #[test]
    fn an_empty_index_releases_large_tables_and_keeps_its_seed() {
        for (topics, is_released) in [(16, false), (17, true), (40, true)] {
            let mut index = WatchIndex::new(7);
            let hash = id_key(0).hash(&index.hasher);
            let watchers = (0..topics).map(|topic| index.insert(id_key(topic), 0, topic, 0));
            for (topic, watcher) in (0..).zip(watchers.collect::<Vec<_>>()) {
                index.remove(watcher, &id_key(topic));
            }
            assert_eq!(index.topics.allocation_size() == 0, is_released, "{topics}");
            assert_eq!(id_key(0).hash(&index.hasher), hash);
        }
    }
}
