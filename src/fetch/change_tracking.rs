//! Change tracking: the host marks partitions as dirty when they change, and the cache finds the
//! affected sessions. A fetch then reads only the dirty partitions of its session, which
//! [`FetchCache::visit`] returns.

use core::hash::BuildHasher;
use core::iter::successors;
use core::num::NonZeroU64;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::cache::FetchCache;
use super::config::ChangeTracking;
#[cfg(feature = "wire")]
use super::context::{FetchContext, FetchState};
use super::dirty_list::TrackingState;
use super::read::Slot;
use super::request::{FetcherKind, Profile};
use super::session::Session;
use super::table::{NIL, TableDelta, as_u32};
use super::topics::{TopicKey, UNWATCHED};
use crate::slab::Slab;
use crate::time::Monotonic;
use crate::topic::{TopicId, TopicName};

/// What happened to a partition.
///
/// Marking an unchanged partition costs a read and changes no response. A change that is not marked
/// may go unreported. After several changes, mark each of them, or mark [`Change::Unspecified`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Change {
    /// Records were appended, so that the log end offset moved. Affects followers.
    Appended,
    /// The high watermark moved, up or down.
    HighWatermark,
    /// The last stable offset moved. Affects `read_committed` consumers.
    LastStableOffset,
    /// The log start offset moved: retention, deleted records, tiering.
    LogStartOffset,
    /// The log was truncated, replaced or moved to another directory.
    Truncated,
    /// The leader, the leader epoch, the replicas, or the replicas' online state changed.
    Leadership,
    /// The topic or partition was created, deleted or re-created, or the topic id became known.
    Metadata,
    /// An input of the replica selector changed: the in-sync replicas, their log ranges or their
    /// racks. The host selects the preferred read replica from these inputs.
    ReplicaSelection,
    /// The follower's in-sync state, broker epoch or fencing changed.
    FollowerState,
    /// Any change. Affects every session that has the partition.
    Unspecified,
}

impl Change {
    /// Whether the change may matter to a fetch of this kind.
    const fn affects(self, fetcher: FetcherKind, profile: Profile) -> bool {
        match (self, fetcher) {
            (Self::Appended | Self::FollowerState, FetcherKind::Consumer)
            | (Self::LastStableOffset | Self::ReplicaSelection, FetcherKind::Follower) => false,
            (Self::LastStableOffset, FetcherKind::Consumer) => profile.read_committed,
            _ => true,
        }
    }
}

/// A session in which [`FetchCache::mark`] marked a partition as dirty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Marked {
    /// The session's id.
    pub session_id: i32,
    /// The kind of the session's fetcher.
    pub fetcher: FetcherKind,
    /// The time of the last request that skipped the partition because it was clean (unchanged).
    /// `None` if the partition was already dirty. See [`FetchCache::quiet_at`].
    pub quiet_at: Option<Monotonic>,
    /// Whether the session has a delayed fetch. If so, wake the fetch, so that it reads the
    /// partition.
    pub is_waiting: bool,
}

impl FetchCache {
    /// Marks a partition as changed in all sessions that contain it. Sessions that use topic ids
    /// are matched by `topic_id`, and sessions that use topic names by `topic`. Calls `on_marked`
    /// for each session that the change affects.
    ///
    /// Does nothing without [`ChangeTracking::On`]. O(sessions that have partitions of the topic).
    pub fn mark(
        &mut self,
        topic_id: TopicId,
        topic: &str,
        partition: i32,
        change: Change,
        mut on_marked: impl FnMut(Marked),
    ) {
        let Self { watch_index, sessions, .. } = self;
        for watcher in watch_index.watchers(topic_id, topic, partition) {
            let session = sessions.get_mut(watcher.session);
            if let Some(marked) = session.and_then(|it| it.mark(watcher.topic, partition, change)) {
                on_marked(marked);
            }
        }
    }

    /// Marks all partitions of all sessions as dirty: each session reads all of its partitions
    /// once, with the next request or the next call of [`visit`](Self::visit). Use it if the host
    /// does not know which partitions a change affects, as with new ACLs. O(1).
    pub const fn mark_all(&mut self) {
        self.mark_all_count = self.mark_all_count.wrapping_add(1);
    }

    /// Returns the time of the last request that skipped this partition because it was clean: it
    /// had nothing to report. `None` if the partition is dirty or unknown. O(1).
    ///
    /// At that time a follower was caught up on the partition. The host did not read the partition
    /// for that fetch, so the host's `lastCaughtUpTimeMs` may be older. A host that checks follower
    /// lag queries this time during the check. It also queries the time before the cache overwrites
    /// it:
    ///
    /// - before [`begin`](Self::begin), for the partitions that a follower's request lists or
    ///   forgets, and for the partitions of a session that the request closes;
    /// - for each partition that a [`visit`](Self::visit) returns, since that call may return all
    ///   partitions of the session.
    ///
    /// For a clean partition, [`mark`](Self::mark) returns this time in [`Marked::quiet_at`].
    pub fn quiet_at(
        &self,
        session_id: i32,
        topic_id: TopicId,
        topic: &str,
        partition: i32,
    ) -> Option<Monotonic> {
        let session = self.sessions.get(self.sessions.find(session_id)?)?;
        let table = &session.table;
        let topic = table.find_topic(TopicKey::new(session.uses_topic_ids, &topic_id, topic))?;
        let entry = table.entry(table.find_in_topic(topic, partition)?)?;
        let dirty_list = session.dirty_list.as_ref()?;
        if entry.state() == TrackingState::Clean { dirty_list.last_skipped_at() } else { None }
    }

    pub(super) const fn tracks_changes(&self) -> bool {
        matches!(self.config.tracking, ChangeTracking::On)
    }

    /// Applies a request's session changes to the `WatchIndex`, and compacts the session if it has
    /// shrunk.
    pub(super) fn apply_delta(&mut self, session_key: u32, delta: &TableDelta) {
        if self.tracks_changes() {
            for &slot in &delta.added_slots {
                self.watch(session_key, Slot(slot));
            }
        }
        for &topic in &delta.emptied_topics {
            self.unwatch(session_key, topic);
            if let Some(session) = self.sessions.get_mut(session_key) {
                session.table.topics.release(topic);
            }
        }
        if self.sessions.get(session_key).is_some_and(|session| session.table.is_sparse()) {
            self.compact(session_key);
        }
    }

    /// Frees the memory that a session still holds for forgotten partitions.
    fn compact(&mut self, session_key: u32) {
        self.unwatch_all_partitions(session_key);
        let Some(session) = self.sessions.get_mut(session_key) else { return };
        *session.table = session.table.compacted();
        if let Some(dirty_list) = &mut session.dirty_list {
            dirty_list.rebuild(&session.table);
        }
        self.watch_all_partitions(session_key);
    }

    pub(super) fn watch_all_partitions(&mut self, session_key: u32) {
        if self.tracks_changes() {
            let slots =
                self.sessions.get(session_key).map_or(0, |it| as_u32(it.table.entries.len()));
            (0..slots).for_each(|slot| self.watch(session_key, Slot(slot)));
        }
    }

    pub(super) fn unwatch_all_partitions(&mut self, session_key: u32) {
        if self.tracks_changes() {
            let topics =
                self.sessions.get(session_key).map_or(&[][..], |it| it.table.topics.as_slice());
            (0..as_u32(topics.len())).for_each(|topic| self.unwatch(session_key, topic));
        }
    }

    /// Adds a partition of the session to the index, so that marking the partition finds the
    /// session.
    fn watch(&mut self, session_key: u32, slot: Slot) {
        let Some(session) = self.sessions.get_mut(session_key) else { return };
        let Some(entry) = session.table.entry(slot) else { return };
        let (topic_index, partition) = (entry.topic(), entry.partition);
        let Some(topic) = session.table.topics.get_mut(topic_index) else { return };
        if topic.watcher_key == UNWATCHED {
            let key = topic.watch_key(session.uses_topic_ids);
            topic.watcher_key = self.watch_index.insert(key, session_key, topic_index, partition);
        } else {
            self.watch_index.add_partition(topic.watcher_key, partition);
        }
    }

    fn unwatch(&mut self, session_key: u32, topic: u32) {
        let Some(session) = self.sessions.get_mut(session_key) else { return };
        let Some(topic) = session.table.topics.get_mut(topic) else { return };
        if topic.watcher_key != UNWATCHED {
            self.watch_index.remove(topic.watcher_key, &topic.watch_key(session.uses_topic_ids));
            topic.watcher_key = UNWATCHED;
        }
    }
}

#[cfg(feature = "wire")]
impl FetchCache {
    /// Whether [`mark`](Self::mark) reports the changes of this fetch's partitions.
    pub(crate) const fn tracks_changes_of(&self, context: &FetchContext) -> bool {
        self.tracks_changes() && matches!(context.fetch, FetchState::Cached(..))
    }

    /// Whether the fetch's session has been removed, or has accepted a later request.
    pub(crate) fn is_stale(&self, context: &FetchContext) -> bool {
        let FetchState::Cached(pending, _) = &context.fetch else { return false };
        self.sessions.get_if_pending(pending).is_none()
    }

    /// Makes a fetch visit all partitions of its session if `matches` accepts one of its topics.
    /// O(topics of the session), and O(1) if the fetch visits all partitions anyway.
    pub(crate) fn mark_session_if_any(
        &mut self,
        context: &FetchContext,
        matches: impl FnMut(&str) -> bool,
    ) {
        if let FetchState::Cached(pending, _) = &context.fetch
            && let Some(session) = self.sessions.get_mut_if_pending(pending)
            && let Some(dirty_list) = &mut session.dirty_list
            && !dirty_list.is_full_visit(self.mark_all_count)
        {
            let topics = session.table.topics.as_slice().iter().filter(|it| it.partitions > 0);
            if topics.filter_map(|it| it.name.as_deref()).any(matches) {
                dirty_list.mark_all();
            }
        }
    }
}

impl Session {
    /// Marks a partition of this topic as dirty, if the session contains the partition and the
    /// change affects the session.
    #[inline]
    fn mark(&mut self, topic: u32, partition: i32, change: Change) -> Option<Marked> {
        let dirty_list = self.dirty_list.as_mut()?;
        if !change.affects(self.last_fetcher, self.profile) {
            return None;
        }
        let slot = self.table.find_in_topic(topic, partition)?;
        let entry = self.table.entry_mut(slot)?;
        // The table may have two topics with this topic id, one resolved and one unresolved. The
        // partition is marked only through the topic that it belongs to.
        if entry.topic() != topic {
            return None;
        }
        let quiet_at = dirty_list.mark(slot, entry);
        Some(Marked {
            session_id: self.id,
            fetcher: self.last_fetcher,
            quiet_at,
            is_waiting: self.pending_fetch().is_some(),
        })
    }
}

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
struct Watcher {
    /// The session's key.
    session: u32,
    /// The topic's index in the session's table.
    topic: u32,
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
    fn insert(&mut self, key: WatchKey, session: u32, topic: u32, partition: i32) -> u32 {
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
    fn add_partition(&mut self, watcher_key: u32, partition: i32) {
        if let Some(watcher) = self.watchers.get_mut(watcher_key) {
            watcher.partitions |= filter_bit(partition);
        }
    }

    /// Removes a watcher. `key` is the topic key with which it was inserted.
    fn remove(&mut self, watcher_key: u32, key: &WatchKey) {
        let Some(Watcher { next, previous, .. }) = self.watchers.remove(watcher_key) else {
            return;
        };
        self.link(previous, next);
        if previous == NIL
            && let Ok(mut topic) =
                self.topics.find_entry(key.hash(&self.hasher), |topic| topic.key == *key)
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
    fn watchers(&self, id: TopicId, name: &str, partition: i32) -> impl Iterator<Item = &Watcher> {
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
        self.watchers.get(topic.first)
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
}
