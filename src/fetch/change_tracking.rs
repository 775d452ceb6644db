//! Change tracking: the host marks partitions as dirty when they change, and the cache finds the
//! affected sessions. A fetch then reads only the dirty partitions of its session, which
//! [`FetchCache::visit`] returns.

use super::cache::FetchCache;
use super::config::ChangeTracking;
#[cfg(any(feature = "wire", test))]
use super::context::{FetchContext, FetchState};
use super::dirty_list::TrackingState;
use super::read::Slot;
use super::request::{FetcherKind, Profile};
use super::session::Session;
use super::table::{TableDelta, as_u32};
use super::topics::{TopicKey, UNWATCHED};
use crate::slab::existing;
use crate::time::Monotonic;
use crate::topic::TopicId;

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
            let session = sessions.existing_mut(watcher.session);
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
            if let Some(session) = self.sessions.existing_mut(session_key) {
                session.table.topics.release(topic);
            }
        }
        if existing(self.sessions.get(session_key)).is_some_and(|session| session.table.is_sparse())
        {
            self.compact(session_key);
        }
    }

    /// Frees the memory that a session still holds for forgotten partitions.
    fn compact(&mut self, session_key: u32) {
        self.unwatch_all_partitions(session_key);
        let Some(session) = self.sessions.existing_mut(session_key) else { return };
        *session.table = session.table.compacted();
        if let Some(dirty_list) = &mut session.dirty_list {
            dirty_list.rebuild(&session.table);
        }
        self.watch_all_partitions(session_key);
    }

    pub(super) fn watch_all_partitions(&mut self, session_key: u32) {
        if self.tracks_changes() {
            let slots = existing(self.sessions.get(session_key))
                .map_or(0, |it| as_u32(it.table.entries.len()));
            (0..slots).for_each(|slot| self.watch(session_key, Slot(slot)));
        }
    }

    pub(super) fn unwatch_all_partitions(&mut self, session_key: u32) {
        if self.tracks_changes() {
            let topics = existing(self.sessions.get(session_key))
                .map_or(&[][..], |it| it.table.topics.as_slice());
            (0..as_u32(topics.len())).for_each(|topic| self.unwatch(session_key, topic));
        }
    }

    /// Adds a partition of the session to the index, so that marking the partition finds the
    /// session.
    fn watch(&mut self, session_key: u32, slot: Slot) {
        let Some(session) = self.sessions.existing_mut(session_key) else { return };
        let Some(entry) = session.table.entry(slot) else { return };
        let (topic_index, partition) = (entry.topic(), entry.partition);
        let Some(topic) = session.table.topics.existing_mut(topic_index) else { return };
        if topic.watcher_key == UNWATCHED {
            let key = topic.watch_key(session.uses_topic_ids);
            topic.watcher_key = self.watch_index.insert(key, session_key, topic_index, partition);
        } else {
            self.watch_index.add_partition(topic.watcher_key, partition);
        }
    }

    fn unwatch(&mut self, session_key: u32, topic: u32) {
        let Some(session) = self.sessions.existing_mut(session_key) else { return };
        let Some(topic) = session.table.topics.existing_mut(topic) else { return };
        if topic.watcher_key != UNWATCHED {
            self.watch_index.remove(topic.watcher_key, &topic.watch_key(session.uses_topic_ids));
            topic.watcher_key = UNWATCHED;
        }
    }
}

#[cfg(any(feature = "wire", test))]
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
            // A topic that was removed has no name.
            let topics = session.table.topics.as_slice().iter();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeededRandom;
    use crate::fetch::{
        CacheConfig, FetchMetadata, FetchParams, FetchRequest, PartitionRead, PartitionRequest,
    };
    use alloc::vec::Vec;

    const NOW: Monotonic = Monotonic::from_millis(0);

    /// Begins a fetch that adds and forgets partition 0 of these topics.
    fn begin(
        cache: &mut FetchCache,
        (session_id, epoch): (i32, i32),
        requested: &[&str],
        forgotten: &[&str],
    ) -> FetchContext {
        let partition = PartitionRequest { partition: 0, params: FetchParams::new(0, 100) };
        FetchRequest::new(12, FetchMetadata { session_id, epoch }).with_lists(
            requested.iter().map(|name| (TopicId::ZERO, *name, partition)),
            forgotten.iter().map(|name| (TopicId::ZERO, *name, 0)),
            |request| cache.begin(request, &(), NOW),
        )
    }

    /// Finishes a fetch that finds no change. Returns the session id.
    fn finish(cache: &mut FetchCache, context: FetchContext) -> i32 {
        let reads = cache.visit(&context).map(|it| PartitionRead::new(it.slot, 1, 0));
        let mut reads: Vec<_> = reads.collect();
        cache.finish(context, &mut reads, &mut SeededRandom::new(1), NOW).session_id
    }

    #[test]
    fn only_a_fetch_of_a_cached_session_is_tracked_or_becomes_stale() {
        for tracking in [ChangeTracking::Off, ChangeTracking::On] {
            let cache = &mut FetchCache::new(CacheConfig::default().with_change_tracking(tracking));
            let full = begin(cache, (0, 0), &["foo"], &[]);
            assert!(!cache.tracks_changes_of(&full) && !cache.is_stale(&full));
            let id = finish(cache, full);
            let first = begin(cache, (id, 1), &[], &[]);
            assert_eq!(cache.tracks_changes_of(&first), tracking == ChangeTracking::On);
            let second = begin(cache, (id, 2), &[], &[]);
            assert!(cache.is_stale(&first) && !cache.is_stale(&second));
            cache.close(id);
            assert!(cache.is_stale(&second));
        }
    }

    #[test]
    fn a_fetch_visits_its_whole_session_if_one_of_its_topics_matches() {
        let config = CacheConfig::default().with_change_tracking(ChangeTracking::On);
        let cache = &mut FetchCache::new(config);
        let context = begin(cache, (0, 0), &["foo", "bar", "forgotten"], &[]);
        let id = finish(cache, context);
        let context = begin(cache, (id, 1), &[], &["forgotten"]);
        cache.mark_session_if_any(&context, |_| panic!("the first fetch visits all partitions"));
        finish(cache, context);
        let context = begin(cache, (id, 2), &[], &[]);
        for (topic, visited_count) in [("other", 0), ("forgotten", 0), ("bar", 2)] {
            cache.mark_session_if_any(&context, |name| name == topic);
            assert_eq!(cache.visit(&context).count(), visited_count, "{topic}");
        }
    }
}
