//! The fetcher's side of a session: the state that a consumer or a follower keeps for its session
//! with one broker.
//!
//! Kafka: `FetchSessionHandler` (KIP-227, KIP-516, KAFKA-13079, KAFKA-13111).

mod builder;
mod entries;
mod plan;
mod response;
mod stats;
mod topics;

pub use builder::WishList;
pub use plan::{
    FetchPlan, ForgottenPartition, ForgottenPartitions, PlannedPartitions, PlannedTopic,
    SessionPartition,
};
pub use response::{AnsweredTopic, LeakedSession, Mismatch, ResponseHead, ResponseVerdict};
pub use stats::FetcherStats;

use super::request::{FetchMetadata, FetchParams, PartitionRequest};
use crate::events::warn;
use crate::topic::{TopicId, TopicName};
use alloc::vec::Vec;
use entries::{Changes, Entries, NO_SLOT, PartitionData, PendingChange};
use foldhash::fast::FixedState;
use thiserror::Error;
use topics::{TopicIdMap, Topics};

/// A fetcher's side of its session with one broker.
///
/// A fetch takes four steps:
///
/// 1. [`wish`](Self::wish) returns a request builder, the [`WishList`]. Add *every* partition that
///    is to be fetched.
/// 2. [`WishList::build`] returns the contents of the request, a [`FetchPlan`]. From now on the
///    session contains the request's partitions.
/// 3. Send the request.
/// 4. [`handle_response`](Self::handle_response) returns whether the partitions of the response may
///    be processed. If the request was not sent, or its response was lost, call
///    [`handle_error`](Self::handle_error) instead: the next request then is a full request.
///
/// One request is in flight at a time.
///
/// A fetcher that knows which partitions have changed replaces the first two steps by
/// [`update`](Self::update), and pays nothing for unchanged partitions.
///
/// # Cost
///
/// A partition takes 72 bytes, and 56 more while a request changes it. Each topic name is stored
/// once. Buffers keep the capacity of the largest request built so far. A fetch that adds no
/// partition and no topic allocates nothing.
///
/// # Example
///
/// ```
/// use kafka_coordination::fetch::{
///     AnsweredTopic, FetchParams, FetcherSession, PartitionRequest, ResponseHead, ResponseVerdict,
/// };
/// use kafka_coordination::{ErrorCode, TopicId};
///
/// let id = TopicId::from_u128(0xfeed);
/// let request = PartitionRequest { partition: 0, params: FetchParams::new(100, 1 << 20) };
/// let mut session = FetcherSession::new(0x5eed);
///
/// let mut builder = session.wish();
/// builder.add(id, "orders", &request);
/// let plan = builder.build();
/// assert!(plan.metadata().is_full() && plan.can_use_topic_ids());
/// assert_eq!(plan.topics(13).count(), 1);
///
/// // The broker opens session 7.
/// let error = ErrorCode::None;
/// let head = ResponseHead { version: 13, error, session_id: 7, throttle_time_ms: 0 };
/// let response = AnsweredTopic { id, name: "", partitions: [0] };
/// assert_eq!(session.handle_response(head, [response]), ResponseVerdict::Opened);
///
/// // Nothing changed: the next request names no partition at all.
/// let mut builder = session.wish();
/// builder.add(id, "orders", &request);
/// let plan = builder.build();
/// assert_eq!((plan.metadata().session_id, plan.metadata().epoch), (7, 1));
/// assert_eq!(plan.to_send().len(), 0);
/// ```
///
/// A session reuses its tables, so they keep the size of its largest request until it is dropped.
///
/// # How a request treats a partition
///
/// The session is keyed by topic *name* and partition, even if requests use topic ids.
///
/// | topic id in the session | topic id in the builder | other fields | the partition is | topic ids can be used |
/// | --- | --- | --- | --- | --- |
/// | none | none | equal | unchanged: omitted | no |
/// | none | X | any | altered: sent | if all other partitions have ids |
/// | X | none | any | altered: sent | no |
/// | X | X | equal | unchanged: omitted | yes |
/// | X | X | differs | altered: sent | yes |
/// | X | Y | any | replaced: sent, and X is forgotten from version 13 on | yes |
/// | – | any | | added: sent | if it has an id |
/// | X | – | | removed: forgotten | if all other partitions have ids |
/// | none | – | | removed: forgotten | no, it can only be forgotten by name (KAFKA-13079) |
///
/// # What a response does to the metadata of the next request
///
/// With (i, e) as the request's session id and epoch, the first matching row applies:
///
/// | request | response | result | next |
/// | --- | --- | --- | --- |
/// | any | `FETCH_SESSION_ID_NOT_FOUND` | [`Failed`](ResponseVerdict::Failed) | (0, 0) |
/// | any | another error | [`Failed`](ResponseVerdict::Failed) | (i, 0) |
/// | full | throttled, no partitions (KIP-219) | [`Throttled`](ResponseVerdict::Throttled) | (0, 0) |
/// | full | not exactly the session's partitions, or unknown ids | [`Invalid`](ResponseVerdict::Invalid) | (the response's session id, 0), see [`LeakedSession`] |
/// | full | session id 0 | [`Sessionless`](ResponseVerdict::Sessionless) | (0, 0) |
/// | full | session id s | [`Opened`](ResponseVerdict::Opened) | (s, 1) |
/// | incremental | extra partitions or unknown ids | [`Invalid`](ResponseVerdict::Invalid) | (i, 0) |
/// | incremental | session id 0 | [`Closed`](ResponseVerdict::Closed) | (0, 0) |
/// | incremental | any other session id | [`Continued`](ResponseVerdict::Continued) | (i, the epoch after e) |
///
/// Kafka: `FetchSessionHandler`.
#[derive(Clone, Debug)]
#[doc(alias = "FetchSessionHandler")]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct FetcherSession {
    next_metadata: FetchMetadata,
    leaked_session: LeakedSession,
    entries: Entries,
    topics: Topics,
    topic_id_map: TopicIdMap,
    /// The session's partitions in session order, as slots of `entries`.
    ordered_slots: Vec<u32>,
    /// Whether `ordered_slots` is sorted, so that comparing two slots compares their positions.
    are_slots_sorted: bool,
    /// A counter that increases with each builder and each response. Each entry that was in the
    /// last builder or response has this value in `seen_generation`.
    generation: u32,
    /// Whether a builder was created and not built.
    has_open_builder: bool,
    /// Whether a request was built, and its outcome was not reported yet.
    awaits_outcome: bool,
    warned_of_outcome: bool,
    /// While a builder is in progress: the slots of its new partitions, or of all its partitions if
    /// the request is full. Once an incremental request is built: the slots to send.
    requested_slots: Vec<u32>,
    /// While a builder is in progress: the existing entries that it changed.
    changes: Changes,
    /// The last request's `toForget` partitions, then its `toReplace` partitions.
    forgotten_entries: Vec<ForgottenEntry>,
    /// While a request is built: its `toReplace` partitions.
    replaced: Vec<ForgottenEntry>,
    /// The number of `toForget` partitions in `forgotten_entries`.
    to_forget_count: usize,
    /// The counters that [`stats`](Self::stats) returns. The `partitions` gauge is not set here.
    counters: FetcherStats,
}

/// A partition in `toForget` or `toReplace`: it left the session, or its topic id changed.
#[derive(Clone, Copy, Debug)]
struct ForgottenEntry {
    id: TopicId,
    topic: u32,
    partition: i32,
    /// The index of the next forgotten partition with the same topic and id.
    next: u32,
    /// Whether this is the first forgotten partition with this topic and id.
    is_first: bool,
}

impl FetcherSession {
    /// Creates a fetcher without a session. Its next request is full and asks for a new session.
    ///
    /// `hash_seed` seeds the hash tables. No request depends on it. Use a random seed if topic
    /// names are untrusted (hash flooding).
    pub fn new(hash_seed: u64) -> Self {
        let hasher = FixedState::with_seed(hash_seed);
        Self {
            next_metadata: FetchMetadata::INITIAL,
            leaked_session: LeakedSession::default(),
            entries: Entries::new(hasher.clone()),
            topics: Topics::new(hash_seed),
            topic_id_map: TopicIdMap::new(hasher),
            ordered_slots: Vec::new(),
            are_slots_sorted: true,
            generation: 0,
            has_open_builder: false,
            awaits_outcome: false,
            warned_of_outcome: false,
            requested_slots: Vec::new(),
            changes: Changes::default(),
            forgotten_entries: Vec::new(),
            replaced: Vec::new(),
            to_forget_count: 0,
            counters: FetcherStats::default(),
        }
    }

    /// Sets how to handle a new session whose first response does not match the request. By
    /// default it is closed.
    #[must_use]
    pub fn with_leaked_session(mut self, leaked_session: LeakedSession) -> Self {
        self.leaked_session = leaked_session;
        self
    }

    /// The session id and epoch of the next request.
    pub fn next_metadata(&self) -> FetchMetadata {
        self.next_metadata
    }

    /// The session's partitions in session order, as of the last built request.
    pub fn partitions(&self) -> PlannedPartitions<'_> {
        PlannedPartitions::new(self, &self.ordered_slots)
    }

    /// The fetch parameters of this partition as of the last built request. O(1).
    pub fn params(&self, topic: &str, partition: i32) -> Option<FetchParams> {
        let slot = self.entries.find(self.topics.find(topic)?, partition)?;
        let is_new = self.entries.get(slot).pending == PendingChange::NEW;
        (!is_new).then(|| self.last_request_data(slot).params())
    }

    /// Resolves a topic id in a response to the last built request, from version 13 on. If an id
    /// was added under several names, the first name wins. O(1).
    pub fn topic_name(&self, id: TopicId) -> Option<&TopicName> {
        let topic = self.topic_id_map.topic(id)?;
        Some(self.topics.name(topic))
    }

    /// The topic ids of the last built request with their names. Empty if the request cannot use
    /// topic ids.
    pub fn topic_names(&self) -> impl Iterator<Item = (TopicId, &TopicName)> {
        let topic_ids = self.topic_id_map.iter();
        topic_ids.map(|(id, topic)| (id, self.topics.name(topic)))
    }

    /// Handles a request that could not be sent, or whose response was lost. The next request is
    /// full and carries the session id, so that the broker closes the session.
    pub fn handle_error(&mut self) {
        self.awaits_outcome = false;
        self.counters.failed_requests = self.counters.failed_requests.saturating_add(1);
        self.next_metadata = self.next_metadata.next_close_existing_attempt_new();
    }

    /// Makes the next request close the session (KAFKA-7109). Build it from an empty builder.
    pub fn notify_close(&mut self) {
        self.next_metadata = self.next_metadata.next_close_existing();
    }

    /// Notes that a request was built. Warns if it is incremental and the previous request has no
    /// outcome, since it then lacks the changes of that request.
    fn expect_outcome(&mut self) {
        if self.awaits_outcome && !self.next_metadata.is_full() && !self.warned_of_outcome {
            self.warned_of_outcome = true;
            warn!(
                host_must = "FetcherSession::handle_error",
                session_id = self.next_metadata.session_id,
                "A fetch request was built before the previous one had a response or an error. The \
                 broker may keep old fetch offsets, and return records again or omit partitions."
            );
        }
        self.awaits_outcome = true;
    }

    /// An entry's data as of the last built request. A dropped builder may have left other data in
    /// the entry.
    fn last_request_data(&self, slot: u32) -> &PartitionData {
        let entry = self.entries.get(slot);
        entry.previous_data(slot, &self.changes).unwrap_or(&entry.data)
    }

    /// Returns the generation for a new builder or response. No entry has this generation yet.
    fn next_generation(&mut self) -> u32 {
        if self.generation == u32::MAX {
            self.entries.reset_seen_generations();
            self.topic_id_map.set_generation(1);
            self.generation = 1;
        }
        self.generation += 1;
        self.generation
    }
}

/// Why a state cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// An epoch is below -1, or above 0 without a session.
    #[error("the epoch {} cannot follow in the session {}", .next.epoch, .next.session_id)]
    Epoch {
        /// The rejected session id and epoch.
        next: FetchMetadata,
    },
    /// A partition is listed twice.
    #[error("partition {partition} of topic {topic:?} is listed twice")]
    DuplicatePartition {
        /// The topic's name.
        topic: TopicName,
        /// The partition's index.
        partition: i32,
    },
    /// A topic id has two names.
    #[error("topic id {id:?} is named twice")]
    DuplicateTopicId {
        /// The id.
        id: TopicId,
    },
    /// The all-zero topic id has a name.
    #[error("the all-zero topic id has the name {topic:?}")]
    ZeroTopicId {
        /// The name.
        topic: TopicName,
    },
    /// A topic id maps to a topic that has no partition in the session.
    #[error("no partition belongs to topic {topic:?} of topic id {id:?}")]
    UnusedTopicId {
        /// The id.
        id: TopicId,
        /// Its name.
        topic: TopicName,
    },
    /// Some topic ids have names, but this partition's topic id has none.
    #[error("topic id {id:?} of partition {partition} of topic {topic:?} has no name")]
    UnnamedTopicId {
        /// The id, or the all-zero id.
        id: TopicId,
        /// The topic's name.
        topic: TopicName,
        /// The partition's index.
        partition: i32,
    },
}

impl FetcherSession {
    /// Restores a session from the [`next_metadata`](Self::next_metadata),
    /// [`partitions`](Self::partitions) and [`topic_names`](Self::topic_names) of another session.
    /// O(partitions + topic ids).
    ///
    /// # Errors
    ///
    /// The first inconsistency in the state.
    pub fn restore<'a>(
        hash_seed: u64,
        next: FetchMetadata,
        partitions: impl IntoIterator<Item = SessionPartition<'a>>,
        topic_names: impl IntoIterator<Item = (TopicId, &'a TopicName)>,
    ) -> Result<Self, RestoreError> {
        let has_session = next.session_id != FetchMetadata::INVALID_SESSION_ID;
        if next.epoch < FetchMetadata::FINAL_EPOCH || !(next.is_full() || has_session) {
            return Err(RestoreError::Epoch { next });
        }
        let mut session = Self::new(hash_seed);
        session.next_metadata = next;
        for partition in partitions {
            session.restore_partition(partition)?;
        }
        session.restore_topic_names(topic_names)?;
        Ok(session)
    }

    fn restore_partition(&mut self, restored: SessionPartition<'_>) -> Result<(), RestoreError> {
        let SessionPartition { id, topic: name, partition, params } = restored;
        let topic = self.topics.intern(name);
        if self.entries.find(topic, partition).is_some() {
            return Err(RestoreError::DuplicatePartition { topic: name.clone(), partition });
        }
        let data = PartitionData::new(id, &PartitionRequest { partition, params });
        self.topics.entry_added(topic);
        self.ordered_slots.push(self.entries.insert(topic, data, PendingChange::UNCHANGED));
        Ok(())
    }

    fn restore_topic_names<'a>(
        &mut self,
        topic_names: impl IntoIterator<Item = (TopicId, &'a TopicName)>,
    ) -> Result<(), RestoreError> {
        let generation = self.next_generation();
        self.topic_id_map.finish(Some(generation));
        let mut has_names = false;
        for (id, name) in topic_names {
            has_names = true;
            if id.is_zero() {
                return Err(RestoreError::ZeroTopicId { topic: name.clone() });
            }
            if self.topic_id_map.topic(id).is_some() {
                return Err(RestoreError::DuplicateTopicId { id });
            }
            let Some(topic) = self.topics.find(name) else {
                return Err(RestoreError::UnusedTopicId { id, topic: name.clone() });
            };
            self.topic_id_map.bind(id, NO_SLOT, topic, generation);
        }
        self.topic_id_map.finish(has_names.then_some(generation));
        if !has_names {
            return Ok(());
        }
        let is_unnamed =
            |partition: &SessionPartition<'_>| self.topic_id_map.topic(partition.id).is_none();
        let Some(partition) = self.partitions().find(is_unnamed) else { return Ok(()) };
        Err(RestoreError::UnnamedTopicId {
            id: partition.id,
            topic: partition.topic.clone(),
            partition: partition.partition,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;
    use alloc::format;

    const PARTITIONS: i32 = 3;

    /// Runs one fetch whose response includes every partition. Returns the number of partitions in
    /// the request.
    fn fetch_once(session: &mut FetcherSession, id: TopicId, name: &str) -> usize {
        let request = |partition| PartitionRequest { partition, params: FetchParams::new(0, 100) };
        let mut builder = session.wish();
        builder.add_topic(id, name, (0..PARTITIONS).map(request));
        let sent = builder.build().to_send().len();
        let head = ResponseHead {
            version: 13,
            error: ErrorCode::None,
            session_id: 5,
            throttle_time_ms: 0,
        };
        let verdict = session
            .handle_response(head, [AnsweredTopic { id, name: "", partitions: 0..PARTITIONS }]);
        assert!(verdict.is_processable(), "{verdict:?}");
        sent
    }

    #[test]
    fn the_generation_may_wrap_around() {
        let id = TopicId::from_u128(7);
        // Each fetch takes two generations, so the wrap-around is tested at a builder and at a
        // response.
        for before in 1..=4 {
            let mut session = FetcherSession::new(1);
            assert_eq!(fetch_once(&mut session, id, "foo"), 3);
            session.generation = u32::MAX - before;
            for _ in 0..6 {
                assert_eq!(fetch_once(&mut session, id, "foo"), 0, "{before} before the wrap");
                assert_eq!(session.topic_names().count(), 1);
            }
            assert!(session.generation < 20, "it did wrap");
        }
    }

    #[test]
    fn unused_topics_and_topic_ids_are_removed() {
        let mut session = FetcherSession::new(1);
        for index in 1..1_000 {
            let sent =
                fetch_once(&mut session, TopicId::from_u128(index), &format!("topic-{index}"));
            assert_eq!(sent, 3);
        }
        assert!(session.topics.len() <= 2, "{} topics", session.topics.len());
        assert!(session.topic_id_map.len() <= 20, "{} ids", session.topic_id_map.len());
        assert!(session.entries.len() <= 6, "{} entries", session.entries.len());

        for index in 1..1_000 {
            fetch_once(&mut session, TopicId::from_u128(index), "recreated");
            assert!(session.topic_id_map.len() <= 20, "{} ids", session.topic_id_map.len());
        }
    }

    #[test]
    fn entries_from_before_the_wrap_around_do_not_count_as_seen() {
        let mut session = FetcherSession::new(1);
        fetch_once(&mut session, TopicId::from_u128(7), "foo");
        // The entries have generation 2, which follows the wrap-around.
        session.generation = u32::MAX;
        assert_eq!(session.wish().build().to_forget().len(), 3);
        assert_eq!(session.generation, 2);
    }

    #[test]
    fn only_the_last_requests_topic_ids_survive_the_wrap_around() {
        let (old, new) = (TopicId::from_u128(7), TopicId::from_u128(8));
        let mut session = FetcherSession::new(1);
        fetch_once(&mut session, old, "foo");
        fetch_once(&mut session, new, "bar");
        let before: Vec<_> = session.topic_id_map.iter().collect();
        assert!(matches!(before[..], [(id, _)] if id == new));
        session.generation = u32::MAX;
        session.next_generation();
        assert_eq!(session.topic_id_map.iter().collect::<Vec<_>>(), before);
        // This builder has the same generation as the last one before the wrap-around.
        fetch_once(&mut session, old, "foo");
        assert_eq!(session.topic_names().map(|(id, _)| id).collect::<Vec<_>>(), [old]);
    }

    #[test]
    fn an_update_of_one_partition_visits_no_other() {
        let (id, topic) = (TopicId::from_u128(7), &TopicName::from("foo"));
        for partition in 0..PARTITIONS {
            let mut session = FetcherSession::new(1);
            fetch_once(&mut session, id, topic);
            let generation = session.generation;
            let changed =
                SessionPartition { id, topic, partition, params: FetchParams::new(5, 100) };
            assert_eq!(session.update([], [changed]).to_send().len(), 1);
            let entries = [0, 1, 2].map(|slot| session.entries.get(slot));
            let visited = entries.iter().filter(|entry| entry.seen_generation > generation);
            assert_eq!(visited.map(|entry| entry.data.partition).collect::<Vec<_>>(), [partition]);
        }
    }
}
