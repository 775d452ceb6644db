//! A broker's fetch sessions, and the fetches that wait for a change.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::FetchExchange;
use super::read::PartitionState;
#[cfg(feature = "cluster")]
use crate::broker::PartitionChange;
use crate::fetch::{Change, FetchCache, PartitionRead};
use crate::request_id::RequestId;
use crate::topic::{TopicId, TopicName, TopicPartition};

const FIRST_REQUEST: RequestId = RequestId(0);
const LAST_REQUEST: RequestId = RequestId(u64::MAX);
/// For how many partitions the lists of a finished fetch may have room, to be used again. Any fetch may
/// get them, and keeps them while it waits.
const MAX_SPARE_PARTITIONS: usize = 16;

/// What the fetches of a broker share: the [`FetchCache`], and the fetches that wait for records
/// (Kafka's fetch purgatory). A host has one instance, behind one lock.
///
/// A host that wakes all waiting fetches after each change only passes it to the
/// [`FetchExchange`]. To wake just the fetches that a change affects:
///
/// | when | call |
/// | --- | --- |
/// | a fetch is not [ready](FetchExchange::is_ready) | [`watch`](Self::watch) |
/// | a partition has changed | [`mark`](Self::mark), or in a cluster `partition_changed` |
/// | after these calls, [`FetchExchange::new`] and [`FetchExchange::finish`] | [`poll_woken`](Self::poll_woken) until `None` |
/// | a watched fetch is finished or dropped | [`unwatch`](Self::unwatch) |
///
/// Such a host can turn on [change tracking](crate::fetch::ChangeTracking). An idle session then
/// costs O(1), however many partitions it has.
#[derive(Debug, Default)]
#[doc(alias = "DelayedOperationPurgatory")]
pub struct FetchSessions {
    pub(super) cache: FetchCache,
    watches: BTreeMap<RequestId, Watch>,
    by_session: BTreeSet<(i32, RequestId)>,
    /// The value says whether the fetch is a follower's.
    by_partition: BTreeMap<(TopicPartition, RequestId), bool>,
    woken: BTreeSet<RequestId>,
    /// The number of passes that have begun.
    passes: u64,
    /// Empty. The next fetch takes their capacity.
    pub(super) spare_partitions: Vec<PartitionState>,
    pub(super) spare_reads: Vec<PartitionRead>,
}

/// The keys of a waiting fetch. The cache reports the changes of a session with change tracking,
/// so such a fetch watches no partitions.
#[derive(Debug)]
struct Watch {
    first_pass: u64,
    session_id: i32,
    partitions: Vec<TopicPartition>,
}

impl FetchSessions {
    /// Creates the state of a broker with this cache, and no waiting fetches.
    pub fn new(cache: FetchCache) -> Self {
        Self { cache, ..Self::default() }
    }

    /// The cache, for its [`stats`](FetchCache::stats). Changes that are made through it wake no
    /// fetch.
    pub const fn cache(&mut self) -> &mut FetchCache {
        &mut self.cache
    }

    /// Starts to report a fetch under the id `request`, each time that it should
    /// [read again](FetchExchange::read_again). It is woken at once, since it may have missed a
    /// change after its read. Later calls for the same fetch do nothing.
    ///
    /// O(log waiting fetches) for a session with change tracking, and otherwise that for each
    /// partition.
    pub fn watch(&mut self, request: RequestId, fetch: &FetchExchange) {
        if self.watches.get(&request).is_some_and(|it| it.first_pass == fetch.first_pass) {
            return;
        }
        self.unwatch(request);
        let session_id = fetch.session.session_id();
        let mut partitions = Vec::new();
        if !self.cache.tracks_changes_of(&fetch.session) {
            partitions.extend(fetch.partitions.iter().filter_map(PartitionState::topic_partition));
        }
        for partition in &partitions {
            self.by_partition.insert((partition.clone(), request), fetch.is_from_follower());
        }
        if session_id != 0 {
            self.by_session.insert((session_id, request));
        }
        self.watches
            .insert(request, Watch { first_pass: fetch.first_pass, session_id, partitions });
        self.woken.insert(request);
    }

    /// Stops reporting a fetch, and frees its memory. Does nothing for an id that is not watched.
    /// Costs as much as [`watch`](Self::watch).
    pub fn unwatch(&mut self, request: RequestId) {
        let Some(watch) = self.watches.remove(&request) else { return };
        self.by_session.remove(&(watch.session_id, request));
        for partition in watch.partitions {
            self.by_partition.remove(&(partition, request));
        }
        self.woken.remove(&request);
    }

    /// [Marks](FetchCache::mark) a partition as changed, and wakes the fetches that the change
    /// affects. Call it once reads can see the change. For [`Change::Metadata`] that is when new
    /// [`Context`](crate::wire::dispatch::Context)s get the new image.
    ///
    /// O(sessions that have the topic + fetches that wait for the partition).
    pub fn mark(&mut self, topic_id: TopicId, topic: &TopicName, partition: i32, change: Change) {
        let Self { cache, by_session, by_partition, woken, .. } = self;
        cache.mark(topic_id, topic, partition, change, |marked| {
            if marked.is_waiting {
                woken.extend(waiting_in(by_session, marked.session_id));
            }
        });
        if !by_partition.is_empty() {
            let key = |request| (TopicPartition::new(topic.clone(), partition), request);
            let waiting = by_partition.range(key(FIRST_REQUEST)..=key(LAST_REQUEST));
            let affected = waiting.filter(|it| *it.1 || change != Change::Appended);
            woken.extend(affected.map(|((_, request), _)| *request));
        }
    }

    /// Calls [`mark`](Self::mark) for a
    /// [`ReplicationEffect::Changed`](crate::broker::ReplicationEffect::Changed).
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    pub fn partition_changed(&mut self, changed: &PartitionChange) {
        if let Some(change) = changed.fetch_change() {
            self.mark(changed.id.topic_id, &changed.topic, changed.id.partition, change);
        }
    }

    /// Returns a watched fetch that should [read again](FetchExchange::read_again). If that fetch is
    /// in the middle of a pass, it needs another pass afterwards. O(log woken fetches).
    pub fn poll_woken(&mut self) -> Option<RequestId> {
        self.woken.pop_first()
    }

    /// Wakes the fetch of a session that is gone or has accepted a later request, since no change
    /// would.
    pub(super) fn wake_session(&mut self, session_id: i32) {
        self.woken.extend(waiting_in(&self.by_session, session_id));
    }

    /// Keeps the lists of a finished fetch for the next one, unless they are large.
    pub(super) fn keep_lists(
        &mut self,
        mut partitions: Vec<PartitionState>,
        mut reads: Vec<PartitionRead>,
    ) {
        if partitions.capacity() <= MAX_SPARE_PARTITIONS {
            partitions.clear();
            reads.clear();
            self.spare_partitions = partitions;
            self.spare_reads = reads;
        }
    }

    /// Returns an id that no other pass has.
    pub(super) const fn begin_pass(&mut self) -> u64 {
        self.passes += 1;
        self.passes
    }
}

fn waiting_in(
    by_session: &BTreeSet<(i32, RequestId)>,
    session_id: i32,
) -> impl Iterator<Item = RequestId> {
    by_session.range((session_id, FIRST_REQUEST)..=(session_id, LAST_REQUEST)).map(|it| it.1)
}
