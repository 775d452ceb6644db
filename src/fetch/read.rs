//! The results of the host's reads, and the topics of the response.

use alloc::vec::Vec;

use super::request::FIRST_VERSION_WITH_TOPIC_IDS;
use crate::error_code::ErrorCode;
use crate::topic::{TopicId, TopicName};

/// Identifies a partition within a context: [`FetchPartition::slot`](super::FetchPartition::slot).
///
/// It is valid only with the context that it came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub(super) u32);

impl Slot {
    /// Creates a slot, for a host that stores sessions itself and calls
    /// [`inclusion`](super::inclusion) and [`retention`](super::retention), which ignore its value.
    /// A [`FetchCache`](super::FetchCache) needs the slots of its own context.
    pub const fn new(index: u32) -> Self {
        Self(index)
    }

    /// The slot as an index. Slots are dense: the index is below the highest partition count that
    /// the session or full request has had. A host can use it to index an array.
    pub const fn as_usize(self) -> usize {
        self.0 as usize
    }
}

/// The result of reading one partition. The records stay with the host.
///
/// After [`FetchCache::finish`](super::FetchCache::finish), [`is_included`](Self::is_included)
/// returns whether the response includes the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionRead {
    slot: Slot,
    records_size: u32,
    high_watermark: i64,
    log_start_offset: i64,
    aborted_transactions: u32,
    error: ErrorCode,
    flags: u16,
}

const PREFERRED_REPLICA: u16 = 1;
const DIVERGING_EPOCH: u16 = 1 << 1;
const CURRENT_LEADER: u16 = 1 << 2;
const SNAPSHOT_ID: u16 = 1 << 3;
const ABORTED_TRANSACTIONS: u16 = 1 << 4;
const REVISIT: u16 = 1 << 5;
const INCLUDED: u16 = 1 << 6;
const SIZED: u16 = 1 << 7;

impl PartitionRead {
    /// A read without error. Add [`with_records`](Self::with_records), also for a size of 0. Without
    /// that, the response has the partition whenever the fetch offset is below the high watermark, and
    /// may omit records above it.
    ///
    /// Both offsets are the values for the response; -1 means unknown.
    pub const fn new(slot: Slot, high_watermark: i64, log_start_offset: i64) -> Self {
        Self {
            slot,
            records_size: 0,
            high_watermark,
            log_start_offset,
            aborted_transactions: 0,
            error: ErrorCode::None,
            flags: 0,
        }
    }

    /// A read that failed. Its offsets are -1.
    pub const fn failed(slot: Slot, error: ErrorCode) -> Self {
        Self::new(slot, -1, -1).with_error(error)
    }

    /// Sets the error. The offsets are unchanged.
    #[must_use]
    pub const fn with_error(mut self, error: ErrorCode) -> Self {
        self.error = error;
        self
    }

    /// Sets the size of the records in bytes.
    #[must_use]
    pub const fn with_records(mut self, size_bytes: u32) -> Self {
        self.records_size = size_bytes;
        self.with_flag(SIZED)
    }

    /// Records that the read has a preferred read replica (KIP-392).
    #[must_use]
    pub const fn with_preferred_replica(self) -> Self {
        self.with_flag(PREFERRED_REPLICA)
    }

    /// Records that the read has a diverging epoch (KIP-595).
    #[must_use]
    pub const fn with_diverging_epoch(self) -> Self {
        self.with_flag(DIVERGING_EPOCH)
    }

    /// Records that the read has a `currentLeader` (KIP-951), which affects only the response's
    /// size.
    #[must_use]
    pub const fn with_current_leader(self) -> Self {
        self.with_flag(CURRENT_LEADER)
    }

    /// Records that the read has a snapshot id, which affects only the response's size.
    #[must_use]
    pub const fn with_snapshot_id(self) -> Self {
        self.with_flag(SNAPSHOT_ID)
    }

    /// Sets the number of aborted transactions, which affects only the response's size. Without
    /// this call the list is null.
    #[must_use]
    pub const fn with_aborted_transactions(mut self, count: u32) -> Self {
        self.aborted_transactions = count;
        self.with_flag(ABORTED_TRANSACTIONS)
    }

    /// Makes the session's next request read the partition even if the host does not mark it as
    /// changed.
    ///
    /// Call it whenever a read withholds data, as for a size limit, a quota or slow storage. A cache
    /// with [change tracking](super::ChangeTracking) would skip the partition until its next change.
    /// Any other cache cannot tell such a read from one that lacks [`with_records`](Self::with_records),
    /// and may warn of that. With change tracking, also call it for a follower that is not in the ISR.
    #[must_use]
    pub const fn with_revisit(self) -> Self {
        self.with_flag(REVISIT)
    }

    const fn with_flag(mut self, flag: u16) -> Self {
        self.flags |= flag;
        self
    }

    const fn has_flag(self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// Whether the log has records at this offset, and the host has said nothing about them.
    pub(super) const fn may_have_records(&self, fetch_offset: i64) -> bool {
        fetch_offset < self.high_watermark
            && fetch_offset >= self.log_start_offset
            && !self.has_flag(SIZED | REVISIT)
    }

    /// Whether the fetcher is redirected: to a preferred read replica, or to a diverging epoch.
    pub(super) const fn redirects_fetcher(&self) -> bool {
        self.has_flag(PREFERRED_REPLICA | DIVERGING_EPOCH)
    }

    /// Whether the read has a rarely set field that affects the response's size.
    pub(super) const fn has_rare_fields(&self) -> bool {
        self.has_flag(DIVERGING_EPOCH | CURRENT_LEADER | SNAPSHOT_ID | ABORTED_TRANSACTIONS)
    }

    /// The slot of the partition that was read.
    pub const fn slot(&self) -> Slot {
        self.slot
    }

    /// The error, or [`ErrorCode::None`].
    pub const fn error(&self) -> ErrorCode {
        self.error
    }

    /// The high watermark that the response would carry.
    pub const fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The log start offset that the response would carry.
    pub const fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// The size of the records in bytes.
    pub const fn records_size(&self) -> u32 {
        self.records_size
    }

    /// The number of aborted transactions, `None` if the list is null.
    pub const fn aborted_transactions(&self) -> Option<u32> {
        if self.has_flag(ABORTED_TRANSACTIONS) { Some(self.aborted_transactions) } else { None }
    }

    /// Whether there is a preferred read replica.
    pub const fn has_preferred_replica(&self) -> bool {
        self.has_flag(PREFERRED_REPLICA)
    }

    /// Whether there is a diverging epoch.
    pub const fn has_diverging_epoch(&self) -> bool {
        self.has_flag(DIVERGING_EPOCH)
    }

    /// Whether there is a `currentLeader`.
    pub const fn has_current_leader(&self) -> bool {
        self.has_flag(CURRENT_LEADER)
    }

    /// Whether there is a snapshot id.
    pub const fn has_snapshot_id(&self) -> bool {
        self.has_flag(SNAPSHOT_ID)
    }

    /// Whether the session's next request reads the partition even if the host does not mark it as
    /// changed.
    pub const fn is_revisited(&self) -> bool {
        self.has_flag(REVISIT)
    }

    /// Whether the response includes this partition. Set by
    /// [`FetchCache::finish`](super::FetchCache::finish).
    pub const fn is_included(&self) -> bool {
        self.has_flag(INCLUDED)
    }

    pub(super) const fn set_included(&mut self, included: bool) {
        if included {
            self.flags |= INCLUDED;
        } else {
            self.flags &= !INCLUDED;
        }
    }
}

/// The top-level fields of a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "FetchResponse")]
#[must_use = "the response must have this error and this session id"]
pub struct FetchAnswer {
    /// The top-level error.
    pub error: ErrorCode,
    /// The session's id, or 0.
    pub session_id: i32,
    /// How long the fetcher is throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The session that was evicted for the new session. At a limit of the cache, there can be one
    /// although the session id is 0.
    pub evicted: Option<Evicted>,
}

impl FetchAnswer {
    pub(super) const fn new(error: ErrorCode, session_id: i32) -> Self {
        Self { error, session_id, throttle_time_ms: 0, evicted: None }
    }
}

/// A session that was evicted for a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Evicted {
    /// The session id. If the session has a delayed fetch, finish that fetch now: `mark` no longer
    /// finds the session, so it cannot wake the fetch.
    pub session_id: i32,
    /// The principal that created the session.
    pub principal: u64,
    /// Why the session was chosen for eviction.
    pub reason: EvictionReason,
}

/// Why a session was evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EvictionReason {
    /// It had been idle for longer than the eviction threshold.
    Stale,
    /// It was a consumer session, and the new session is a follower session.
    Unprivileged,
    /// It was older than the eviction threshold, and the new session has more partitions.
    Smaller,
}

/// A topic of a response, with the host's data for each partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResponseTopic<T> {
    /// The topic's id, which is sent from version 13 on.
    pub id: TopicId,
    /// The topic's name, which is sent below version 13. `None` if the id is unresolved.
    pub name: Option<TopicName>,
    /// The data of the partitions, in wire order.
    pub partitions: Vec<T>,
}

/// Groups the included `reads` into the topics of a response. Call it after
/// [`FetchCache::finish`](super::FetchCache::finish).
///
/// `partitions` has an item for each read, in the same order: the topic's id and name, and the
/// host's response data for the partition. Adjacent partitions of one topic are grouped into one
/// [`ResponseTopic`]. O(reads).
///
/// [`FetchRequest::with_lists`](super::FetchRequest::with_lists) has an example.
#[must_use = "these are the topics of the response"]
pub fn response_topics<T>(
    version: i16,
    reads: &[PartitionRead],
    partitions: impl IntoIterator<Item = (TopicId, Option<TopicName>, T)>,
) -> Vec<ResponseTopic<T>> {
    let mut topics: Vec<ResponseTopic<T>> = Vec::new();
    let included = reads.iter().zip(partitions).filter(|(read, _)| read.is_included());
    for (_, (id, name, partition)) in included {
        let is_same_topic = |last: &&mut ResponseTopic<T>| {
            if version >= FIRST_VERSION_WITH_TOPIC_IDS { last.id == id } else { last.name == name }
        };
        match topics.last_mut().filter(is_same_topic) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(ResponseTopic { id, name, partitions: alloc::vec![partition] }),
        }
    }
    topics
}
