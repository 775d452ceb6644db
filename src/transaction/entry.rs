//! The metadata of one transactional id.

use crate::sort::sort;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::{fmt, ptr};

use crate::time::Timestamp;
use crate::topic::{TopicName, TopicPartition};
use crate::transaction_version::TransactionVersion;

/// The sentinel for no producer id.
pub(super) const NO_PRODUCER_ID: i64 = -1;

/// The sentinel for no timestamp.
pub(super) const NO_TIMESTAMP: i64 = -1;

/// The sentinel for no producer epoch.
pub(super) const NO_EPOCH: i16 = -1;

/// The highest epoch that a client gets. `i16::MAX` is reserved for fencing.
pub(super) const MAX_CLIENT_EPOCH: i16 = i16::MAX - 1;

/// The timeout value of two-phase commit transactions, which never time out.
pub(super) const NO_TIMEOUT: i32 = i32::MAX;

/// The state of a transactional id's transaction. The state ids and names are Kafka's, on the wire
/// and in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_enums, reason = "the states in Kafka's transaction log")]
#[repr(u8)]
pub enum TransactionState {
    /// The producer is known and has not begun a transaction.
    #[default]
    Empty = 0,
    /// Partitions were added, and the producer writes to them.
    Ongoing = 1,
    /// The transaction is committed, and some partitions still lack the marker.
    PrepareCommit = 2,
    /// The transaction is aborted, and some partitions still lack the marker.
    PrepareAbort = 3,
    /// The transaction is committed, and every partition has the marker.
    CompleteCommit = 4,
    /// The transaction is aborted, and every partition has the marker.
    CompleteAbort = 5,
    /// The transactional id is about to expire. This is only ever a pending state, never the state
    /// of an entry.
    Dead = 6,
    /// Kafka's transient state while it fences a producer, between two acquisitions of its lock.
    /// This coordinator never uses it.
    PrepareEpochFence = 7,
}

impl TransactionState {
    const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// Returns the state with this state id, as encoded in the log.
    #[doc(alias = "fromId")]
    pub fn from_number(number: i8) -> Option<Self> {
        usize::try_from(number).ok().and_then(|number| Self::ALL.get(number)).copied()
    }

    /// Returns the state's id in the log.
    #[doc(alias = "id")]
    pub const fn number(self) -> i8 {
        (self as u8).cast_signed()
    }

    /// Returns the state with this name, as used in `ListTransactions` filters. Case-sensitive.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// The name of the state in the responses to `DescribeTransactions` and `ListTransactions`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// Whether the state is `PrepareCommit` or `PrepareAbort`.
    pub const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether a transactional id in this state can expire when it is unused.
    #[doc(alias = "isExpirationAllowed")]
    pub const fn may_expire(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }
}

impl fmt::Display for TransactionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A producer id and epoch, which a client sends with every request and every batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "a pair of protocol fields")]
#[doc(alias = "ProducerIdAndEpoch")]
pub struct ProducerKey {
    /// The producer id.
    pub id: i64,
    /// The producer epoch. A higher epoch fences lower epochs.
    pub epoch: i16,
}

impl ProducerKey {
    /// Creates the pair of producer `id` and `epoch`.
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id, epoch }
    }
}

/// The metadata of a transactional id, except for the partitions.
///
/// As in Kafka, -1 stands for "none".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(
    clippy::exhaustive_structs,
    reason = "the fields of TransactionLogValue, plus the last producer epoch"
)]
pub struct TransactionValues {
    /// The producer id.
    pub producer_id: i64,
    /// The producer id before the last state transition. It equals `producer_id` unless that
    /// transition changed the producer id.
    pub previous_producer_id: i64,
    /// The producer id that the client gets when the transaction is complete. -1 if it keeps its
    /// current producer id.
    pub next_producer_id: i64,
    /// The producer epoch; -1 until the first record of the transactional id is written.
    pub producer_epoch: i16,
    /// The previous producer epoch, by which a retried request is recognized. Only the records of
    /// Kafka 4.5 and later have it.
    pub last_producer_epoch: i16,
    /// The transaction timeout, in milliseconds. 2147483647 means no timeout, for two-phase commit.
    pub timeout_ms: i32,
    /// The state of the transaction.
    pub state: TransactionState,
    /// The start timestamp of the transaction. Kafka: `txnStartTimestamp`.
    pub started: Timestamp,
    /// When the entry last changed. Kafka: `txnLastUpdateTimestamp`.
    pub updated: Timestamp,
    /// The transaction version of the client's last request: `V2` if each commit or abort bumps the
    /// epoch.
    pub client_version: TransactionVersion,
}

impl Default for EntryChange {
    fn default() -> Self {
        let values = TransactionValues::new(NO_PRODUCER_ID, 0, Timestamp::default());
        Self { values, partitions: PartitionChange::Keep }
    }
}

impl TransactionValues {
    /// The values of a new transactional id, which has a producer id and no epoch yet.
    pub const fn new(producer_id: i64, timeout_ms: i32, now: Timestamp) -> Self {
        Self {
            producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_EPOCH,
            last_producer_epoch: NO_EPOCH,
            timeout_ms,
            state: TransactionState::Empty,
            started: Timestamp::from_millis(NO_TIMESTAMP),
            updated: now,
            client_version: TransactionVersion::V0,
        }
    }

    /// The producer id with its epoch.
    pub const fn producer(&self) -> ProducerKey {
        ProducerKey::new(self.producer_id, self.producer_epoch)
    }

    /// Whether the producer epoch is exhausted, so that the next bump needs a new producer id.
    pub(super) const fn is_epoch_exhausted(&self) -> bool {
        self.producer_epoch >= MAX_CLIENT_EPOCH
    }

    /// When the open transaction has to be aborted: one millisecond after its timeout. `None` if no
    /// transaction is open, or it has no timeout.
    pub(super) fn timeout_at(&self) -> Option<Timestamp> {
        let can_time_out = self.state == TransactionState::Ongoing && self.timeout_ms != NO_TIMEOUT;
        can_time_out.then(|| self.started.saturating_add(i64::from(self.timeout_ms) + 1))
    }
}

/// The metadata of a transactional id. Kafka: `TransactionMetadata`.
///
/// With the feature `serde` it can be serialized. Later releases can read the serialized form.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(into = "StoredEntry", from = "StoredEntry"))]
#[allow(clippy::exhaustive_structs, reason = "a host with its own storage needs every field")]
#[doc(alias = "TransactionMetadata")]
pub struct TransactionEntry {
    /// Everything except the partitions.
    pub values: TransactionValues,
    /// The partitions of the transaction, sorted by topic and index, without duplicates. Once the
    /// transaction is prepared, only the partitions that still lack the marker.
    pub partitions: Vec<TopicPartition>,
}

impl TransactionEntry {
    /// Creates the entry of a new transactional id.
    pub const fn new(producer_id: i64, timeout_ms: i32, now: Timestamp) -> Self {
        Self {
            values: TransactionValues::new(producer_id, timeout_ms, now),
            partitions: Vec::new(),
        }
    }

    /// Whether a partition is in the transaction. O(log partitions).
    pub fn has_partition(&self, topic: &str, partition: i32) -> bool {
        find_partition(&self.partitions, topic, partition).is_ok()
    }

    /// Applies a committed change. O(partitions) if it adds partitions, else O(1).
    pub fn apply(&mut self, change: EntryChange) {
        self.apply_with(change, &mut PartitionListPool::default());
    }

    /// Like [`apply`](Self::apply), but returns lists that are no longer needed to `list_pool`.
    #[inline]
    pub(super) fn apply_with(&mut self, change: EntryChange, list_pool: &mut PartitionListPool) {
        self.values = change.values;
        match change.partitions {
            PartitionChange::Keep => {}
            PartitionChange::Clear => list_pool.recycle(core::mem::take(&mut self.partitions)),
            PartitionChange::Add(added) if self.partitions.is_empty() => self.partitions = added,
            PartitionChange::Add(mut added) => {
                self.add(&mut added);
                list_pool.recycle(added);
            }
        }
    }

    /// Adds partitions that are not in the list, and empties `added`.
    fn add(&mut self, added: &mut Vec<TopicPartition>) {
        if added.len() == 1 {
            for it in added.drain(..) {
                let index = find_partition(&self.partitions, &it.topic, it.partition);
                self.partitions.insert(index.unwrap_or_else(|index| index), it);
            }
        } else {
            self.partitions.append(added);
            self.partitions.sort_unstable();
        }
    }
}

/// Emptied lists of partitions for reuse, so that a transaction allocates nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionListPool(Vec<Vec<TopicPartition>>);

impl PartitionListPool {
    /// Lists with a larger capacity are freed, so that a few large transactions do not hold memory
    /// forever.
    const CAPACITY_MAX: usize = 64;
    /// The maximum number of pooled lists.
    const LISTS_MAX: usize = 1_024;

    #[inline]
    pub(super) fn take(&mut self) -> Vec<TopicPartition> {
        self.0.pop().unwrap_or_default()
    }

    pub(super) fn recycle(&mut self, mut list: Vec<TopicPartition>) {
        if (1..=Self::CAPACITY_MAX).contains(&list.capacity()) && self.0.len() < Self::LISTS_MAX {
            list.clear();
            self.0.push(list);
        }
    }
}

/// Binary search in a sorted list: the partition's index, or else its insertion index.
pub(super) fn find_partition(
    partitions: &[TopicPartition],
    topic: &str,
    partition: i32,
) -> Result<usize, usize> {
    partitions.binary_search_by(|it| {
        let is_same_pointer = ptr::eq(it.topic.as_str(), topic);
        let order = if is_same_pointer { Ordering::Equal } else { it.topic.as_str().cmp(topic) };
        order.then(it.partition.cmp(&partition))
    })
}

/// Sorts decoded partitions, and removes duplicates.
pub(super) fn sort_partitions(partitions: &mut Vec<TopicPartition>) {
    if !partitions.is_sorted_by(|one, other| one < other) {
        sort(partitions);
        partitions.dedup();
    }
}

/// Whether two topic names are equal. Names from the host's metadata share their string, so a
/// pointer comparison comes first.
pub(super) fn is_same_topic(one: &TopicName, other: &TopicName) -> bool {
    ptr::eq(one.as_str(), other.as_str()) || one == other
}

/// What a change does to the partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a transition keeps, clears or adds partitions")]
pub enum PartitionChange {
    /// The partitions stay as they are.
    #[default]
    Keep,
    /// All partitions are removed.
    Clear,
    /// These partitions are added. They are sorted by topic and index, and none of them is in the
    /// transaction yet.
    Add(Vec<TopicPartition>),
}

/// A state transition of an entry. It is written to the log first, and
/// [applied](TransactionEntry::apply) once it is committed. Kafka: `TxnTransitMetadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a change takes effect when its record is written"]
#[allow(clippy::exhaustive_structs, reason = "a host with its own storage needs every field")]
#[doc(alias = "TxnTransitMetadata")]
pub struct EntryChange {
    /// The new values.
    pub values: TransactionValues,
    /// What happens to the partitions.
    pub partitions: PartitionChange,
}

/// The serialized form of a [`TransactionEntry`], with a variant for each released format version.
/// Serialization writes the newest version, and deserialization reads all versions.
#[cfg(feature = "serde")]
#[derive(serde::Serialize, serde::Deserialize)]
enum StoredEntry {
    V1 { values: TransactionValues, partitions: Vec<TopicPartition> },
}

#[cfg(feature = "serde")]
impl From<TransactionEntry> for StoredEntry {
    fn from(TransactionEntry { values, partitions }: TransactionEntry) -> Self {
        Self::V1 { values, partitions }
    }
}

#[cfg(feature = "serde")]
impl From<StoredEntry> for TransactionEntry {
    fn from(StoredEntry::V1 { values, mut partitions }: StoredEntry) -> Self {
        sort_partitions(&mut partitions);
        Self { values, partitions }
    }
}
