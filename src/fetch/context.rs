//! A fetch between its request and its response, and the partitions that the host reads for it.

use alloc::boxed::Box;
use core::slice;

use super::read::Slot;
use super::request::{FetchMetadata, FetchParams, FetchRequest, FetcherKind, Profile};
use super::table::{Entry, PartitionTable};
use super::topics::{Topic, TopicKey};
use crate::error_code::ErrorCode;
use crate::metadata::TopicNames;
use crate::topic::{TopicId, TopicName};

/// A fetch in progress, between its request and its response. Kafka: `FetchContext`.
///
/// It does not borrow the request or the cache, so the host can keep it while a delayed fetch waits
/// for data. Pass it to [`FetchCache::finish`](super::FetchCache::finish) or
/// [`FetchCache::throttle`](super::FetchCache::throttle).
///
/// Dropping it does not undo the fetch: the session keeps the request's changes and expects the
/// next epoch, so a retry of the request gets `INVALID_FETCH_SESSION_EPOCH`. The next response
/// reports what the dropped response would have reported.
#[derive(Debug)]
#[must_use = "`finish` or `throttle` makes the response"]
pub struct FetchContext {
    version: i16,
    pub(super) fetch: FetchState,
}

#[derive(Debug)]
pub(super) enum FetchState {
    /// A request of a cached session, with the session's partition count.
    Cached(PendingFetch, u32),
    /// Any other request.
    Uncached(Uncached),
}

/// A request whose partitions, if it has any, belong to no cached session.
#[derive(Debug)]
pub(super) enum Uncached {
    Error(ErrorCode),
    Sessionless(Box<PartitionTable>),
    Full(NewSession),
    OverLimit(OverLimitSession),
}

/// The session that a full request asks for.
#[derive(Debug)]
pub(super) struct NewSession {
    pub(super) table: Box<PartitionTable>,
    pub(super) fetcher: FetcherKind,
    pub(super) profile: Profile,
    pub(super) principal: u64,
}

/// A session that was removed because this request made it exceed a limit. The request still gets
/// its response.
#[derive(Debug)]
pub(super) struct OverLimitSession {
    pub(super) session_id: i32,
    pub(super) table: Box<PartitionTable>,
}

/// Identifies a request of a session. The session may be removed before the request finishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingFetch {
    /// The session's key in the cache.
    pub(super) key: u32,
    /// Distinguishes sessions that reuse one key.
    pub(super) generation: u32,
    pub(super) session_id: i32,
    /// The request's epoch. If the session awaits another epoch, it has accepted a later request.
    pub(super) epoch: i32,
}

/// The kind of a fetch request. Kafka has a subclass of `FetchContext` for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ContextKind {
    /// The request's session is unknown or does not match the request. The response is an error.
    Error,
    /// An incremental request. It reads the session's partitions, and the response includes the
    /// partitions that changed.
    Incremental,
    /// A full request that asks for a new session.
    Full,
    /// A full request that asks for no session.
    Sessionless,
}

impl FetchContext {
    const fn uncached(version: i16, uncached: Uncached) -> Self {
        Self { version, fetch: FetchState::Uncached(uncached) }
    }

    /// Creates the context of a request for a new session. `closed_table` is the table of the session
    /// that the request closed. O(partitions in the request).
    pub(super) fn full(
        request: &FetchRequest<'_>,
        names: &impl TopicNames,
        seed: u64,
        closed_table: Option<Box<PartitionTable>>,
    ) -> Self {
        let table = PartitionTable::of_request(request, names, seed, closed_table);
        let &FetchRequest { fetcher, profile, principal, .. } = request;
        Self::uncached(
            request.version,
            Uncached::Full(NewSession { table, fetcher, profile, principal }),
        )
    }

    /// Creates the context of a request that closes its session, or has no session.
    pub(super) fn sessionless(
        request: &FetchRequest<'_>,
        names: &impl TopicNames,
        seed: u64,
        closed_table: Option<Box<PartitionTable>>,
    ) -> Self {
        let table = PartitionTable::of_request(request, names, seed, closed_table);
        Self::uncached(request.version, Uncached::Sessionless(table))
    }

    pub(crate) const fn rejected(version: i16, error: ErrorCode) -> Self {
        Self::uncached(version, Uncached::Error(error))
    }

    pub(super) const fn of_session(version: i16, pending: PendingFetch, partitions: u32) -> Self {
        Self { version, fetch: FetchState::Cached(pending, partitions) }
    }

    pub(super) const fn over_limit(
        version: i16,
        session_id: i32,
        table: Box<PartitionTable>,
    ) -> Self {
        Self::uncached(version, Uncached::OverLimit(OverLimitSession { session_id, table }))
    }

    /// The kind of the request.
    pub const fn kind(&self) -> ContextKind {
        match self.fetch {
            FetchState::Uncached(Uncached::Error(_)) => ContextKind::Error,
            FetchState::Uncached(Uncached::Sessionless(_)) => ContextKind::Sessionless,
            FetchState::Uncached(Uncached::Full(_)) => ContextKind::Full,
            FetchState::Cached(..) | FetchState::Uncached(Uncached::OverLimit(_)) => {
                ContextKind::Incremental
            }
        }
    }

    /// The error of [`ContextKind::Error`], otherwise [`ErrorCode::None`].
    pub const fn error(&self) -> ErrorCode {
        match self.fetch {
            FetchState::Uncached(Uncached::Error(error)) => error,
            _ => ErrorCode::None,
        }
    }

    /// The id of the request's session, or 0.
    pub const fn session_id(&self) -> i32 {
        match &self.fetch {
            FetchState::Cached(pending, _) => pending.session_id,
            FetchState::Uncached(Uncached::OverLimit(session)) => session.session_id,
            FetchState::Uncached(_) => FetchMetadata::INVALID_SESSION_ID,
        }
    }

    /// The request's version of the Fetch API.
    pub const fn version(&self) -> i16 {
        self.version
    }

    /// The number of partitions in the fetch. [`FetchCache::visit`](super::FetchCache::visit) may
    /// return fewer, since it omits unchanged partitions.
    ///
    /// A fetch need not be delayed if none of its partitions can be read. Use this count for that
    /// check, not the number of partitions that `visit` returns.
    pub fn partition_count(&self) -> usize {
        match &self.fetch {
            &FetchState::Cached(_, partitions) => partitions as usize,
            FetchState::Uncached(uncached) => uncached.table().map_or(0, PartitionTable::len),
        }
    }
}

impl Uncached {
    #[inline(never)]
    pub(super) fn table(&self) -> Option<&PartitionTable> {
        match self {
            Self::Error(_) => None,
            Self::Sessionless(table) => Some(table),
            Self::Full(session) => Some(&session.table),
            Self::OverLimit(session) => Some(&session.table),
        }
    }
}

/// A partition to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FetchPartition<'a> {
    /// The partition's handle in this fetch. Pass it to
    /// [`PartitionRead::new`](super::PartitionRead::new).
    pub slot: Slot,
    /// The topic id; zero if the request uses topic names.
    pub topic_id: TopicId,
    /// The topic name. `None` if the metadata has not known the id yet: the partition then fails with
    /// `UNKNOWN_TOPIC_ID` (100), unless the host finds its logs by topic id.
    ///
    /// A session keeps the name after the topic is deleted, when a new topic may take it. So if the
    /// log of that name has another id than a `topic_id` that is not zero, the partition fails with
    /// `INCONSISTENT_TOPIC_ID` (103).
    pub topic: Option<&'a TopicName>,
    /// The partition's index.
    pub partition: i32,
    /// The fetch parameters.
    pub params: FetchParams,
}

/// The partitions to read for a context, in order.
///
/// Returned by [`FetchCache::visit`](super::FetchCache::visit).
#[derive(Clone, Debug)]
#[must_use = "these partitions must be read"]
pub struct Visit<'a> {
    entries: &'a [Entry],
    topics: &'a [Topic],
    slots: slice::Iter<'a, u32>,
}

impl<'a> Visit<'a> {
    pub(super) fn of_slots(table: &'a PartitionTable, slots: &'a [u32]) -> Self {
        Self { entries: &table.entries, topics: table.topics.as_slice(), slots: slots.iter() }
    }

    pub(super) fn all(table: &'a PartitionTable) -> Self {
        Self::of_slots(table, table.order.as_slice())
    }

    pub(super) fn empty() -> Self {
        Self { entries: &[], topics: &[], slots: [].iter() }
    }
}

impl<'a> Iterator for Visit<'a> {
    type Item = FetchPartition<'a>;

    #[inline]
    fn next(&mut self) -> Option<FetchPartition<'a>> {
        loop {
            let slot = Slot(*self.slots.next()?);
            // Skip the holes that removed partitions left in the ordered list of slots.
            let Some(entry) = self.entries.get(slot.as_usize()) else { continue };
            // A free slot has no topic.
            let Some(topic) = self.topics.get(entry.topic() as usize) else { continue };
            return Some(FetchPartition {
                slot,
                topic_id: topic.id,
                topic: topic.name.as_ref(),
                partition: entry.partition,
                params: entry.params(),
            });
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.slots.len()))
    }
}

/// Finds the slots of a context's partitions, for reads whose results are keyed by topic and
/// partition.
///
/// Returned by [`FetchCache::slots`](super::FetchCache::slots). A lookup is O(1), and fastest in
/// the order in which `visit` returns the partitions.
#[derive(Clone, Debug)]
pub struct SlotFinder<'a> {
    table: Option<&'a PartitionTable>,
    /// The index of the topic that was found last.
    topic: Option<u32>,
    /// The slot after the last slot found.
    next: Slot,
}

impl<'a> SlotFinder<'a> {
    pub(super) const fn new(table: Option<&'a PartitionTable>) -> Self {
        Self { table, topic: None, next: Slot(0) }
    }

    /// Returns the slot of a partition, if the context contains the partition. The topic is
    /// identified by id from version 13 on, and by name in older versions.
    #[inline]
    pub fn find(&mut self, topic_id: TopicId, topic: &str, partition: i32) -> Option<Slot> {
        let table = self.table?;
        let key = TopicKey::new(table.topics.uses_ids, &topic_id, topic);
        let is_match = |&index: &u32| table.topics.get(index).is_some_and(|it| key.matches(it));
        let index = match self.topic.filter(is_match) {
            Some(index) => index,
            None => *self.topic.insert(table.find_topic(key)?),
        };
        // Partitions are read in the session's order, which is often slot order.
        let slot = if table.slot_holds(self.next, index, partition) {
            self.next
        } else {
            table.find_in_topic(index, partition)?
        };
        self.next = Slot(slot.0.wrapping_add(1));
        Some(slot)
    }
}
