//! The transactions of a partition, from their first batch until their marker is replicated, and
//! the last stable offset.

use crate::sort::sort_by_key;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use foldhash::fast::FixedState;
use hashbrown::HashSet;

use super::states::{MIN_CAPACITY, ProducerStates};
use crate::aborted_transaction::AbortedTransaction;
use crate::heap;
use crate::producer::rules::batch::{Position, ProducerBatch};
use crate::producer::rules::entry::CompletedTransaction;
use crate::time::Timestamp;

/// The margin beyond `transaction.max.timeout.ms` after which a transaction is late, in ms.
const LATE_TRANSACTION_BUFFER_MS: i64 = 300_000;

/// A transaction that has no marker, or for which [`ProducerStates::confirm_completed`] has not
/// been called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "the complete state of such a transaction")]
pub struct OngoingTransaction {
    /// The offset of the first record.
    pub first_offset: i64,
    /// The producer id, 0 and above.
    pub producer_id: i64,
    /// The position of the first batch. `None` if the host passed no position, and after the state
    /// was rebuilt.
    pub position: Option<Position>,
}

impl OngoingTransaction {
    /// The transaction that starts with this batch.
    pub(super) const fn from_first_batch(batch: &ProducerBatch) -> Self {
        let &ProducerBatch { base_offset: first_offset, producer_id, position, .. } = batch;
        Self { first_offset, producer_id, position }
    }
}

/// A transaction whose marker is not replicated yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "the complete state of such a transaction")]
pub struct UnreplicatedTransaction {
    /// The offset of the first record.
    pub first_offset: i64,
    /// The producer id, 0 and above.
    pub producer_id: i64,
    /// The offset of the marker.
    pub last_offset: i64,
    /// The position of the first batch. `None` if the host passed no position, and after the state
    /// was rebuilt.
    pub position: Option<Position>,
}

/// The first offset of a transaction that `read_committed` consumers may not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "an offset and its position in the log")]
pub struct UnstableOffset {
    /// The offset, 0 and above.
    pub offset: i64,
    /// The position of the batch. `None` if the host passed no position, and after the state was
    /// rebuilt.
    pub position: Option<Position>,
}

/// Transactions and the last stable offset.
impl ProducerStates {
    /// Returns the oldest completed transaction that awaits `confirm_completed`, with the last
    /// stable offset at its completion. An aborted transaction goes into the transaction index with
    /// that offset.
    ///
    /// The transaction is ongoing until [`confirm_completed`](Self::confirm_completed) is called.
    /// Call that method after writing the transaction index (KAFKA-7866). A host that has no index
    /// to write, for example during a replay, confirms at once.
    #[must_use = "an aborted transaction must go into the transaction index"]
    pub fn next_completed(&self) -> Option<(CompletedTransaction, i64)> {
        self.transactions.next_unconfirmed()
    }

    /// Confirms that the transaction index is updated for the transaction that
    /// [`next_completed`](Self::next_completed) returned. The transaction becomes stable when its
    /// marker is replicated. O(log n) in the ongoing transactions.
    #[doc(alias = "completeTxn")]
    pub fn confirm_completed(&mut self) {
        self.transactions.confirm_oldest();
        self.advance_map_end_offset();
        self.check_invariants(None);
    }

    /// Confirms each completed transaction, and reports those that were aborted.
    #[inline]
    pub(crate) fn confirm_all(&mut self, mut report: impl FnMut(AbortedTransaction)) {
        while let Some((completed, last_stable_offset)) = self.next_completed() {
            completed.index_entry(last_stable_offset).into_iter().for_each(&mut report);
            self.confirm_completed();
        }
    }

    /// Removes the unreplicated transactions whose marker is below the high watermark, so that the
    /// last stable offset can advance past them. Amortised O(removed transactions).
    #[doc(alias = "onHighWatermarkUpdated")]
    pub fn on_high_watermark(&mut self, high_watermark: i64) {
        self.mistakes.has_high_watermark = true;
        self.transactions.remove_with_marker_below(high_watermark);
        self.check_invariants(None);
    }

    /// The last stable offset, the exclusive limit for `read_committed` consumers: the first
    /// unstable offset, but neither below the log start offset nor above the high watermark. O(1).
    ///
    /// Read the high watermark once per fetch, and pass that value here (KAFKA-9807).
    pub fn last_stable_offset(&self, high_watermark: i64, log_start_offset: i64) -> i64 {
        self.warn_if_unreported(high_watermark);
        let unstable = self.first_unstable_offset().map(|it| it.offset.max(log_start_offset));
        unstable.unwrap_or(high_watermark).min(high_watermark)
    }

    /// The lowest first offset of a transaction that is open, or whose marker is not replicated.
    /// O(1).
    pub fn first_unstable_offset(&self) -> Option<UnstableOffset> {
        self.transactions.first_unstable()
    }

    /// The lowest first offset of an open transaction. O(1).
    pub fn first_undecided_offset(&self) -> Option<i64> {
        self.transactions.first_ongoing().map(|transaction| transaction.first_offset)
    }

    /// Whether the oldest ongoing transaction is late: its last batch is older than
    /// `transaction.max.timeout.ms` plus 5 minutes. O(1).
    pub fn has_late_transaction(&self, now: Timestamp) -> bool {
        let producer = self.transactions.first_ongoing().map(|it| it.producer_id);
        let entry = producer.and_then(|producer_id| self.table.get(producer_id));
        let last_timestamp_ms = entry.map_or(-1, |entry| entry.last_timestamp().as_millis());
        let limit = i64::from(self.config.transaction_timeout_max_ms) + LATE_TRANSACTION_BUFFER_MS;
        last_timestamp_ms > 0 && now.as_millis().saturating_sub(last_timestamp_ms) > limit
    }

    /// The ongoing transactions by first offset.
    pub fn ongoing_transactions(&self) -> impl Iterator<Item = &OngoingTransaction> {
        self.transactions.ongoing()
    }

    /// The transactions whose marker is not replicated, by first offset. O(n log n).
    pub fn unreplicated_transactions(&self) -> impl Iterator<Item = &UnreplicatedTransaction> {
        self.transactions.unreplicated()
    }
}

/// All transactions of a partition.
#[derive(Clone, Debug)]
pub(super) struct Transactions {
    ongoing: OffsetMap<OngoingTransaction>,
    unreplicated: UnreplicatedQueue,
    /// The completed transactions, in log order. They stay ongoing until the host has written the
    /// transaction index.
    unconfirmed: VecDeque<CompletedTransaction>,
}

impl Transactions {
    pub(super) const fn new() -> Self {
        Self {
            ongoing: OffsetMap::new(),
            unreplicated: UnreplicatedQueue::new(),
            unconfirmed: VecDeque::new(),
        }
    }

    pub(super) fn clear(&mut self) {
        self.ongoing.clear();
        self.unreplicated.clear();
        self.unconfirmed.clear();
        self.trim();
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let UnreplicatedQueue { by_marker_offset, min_queue, first_offsets } = &self.unreplicated;
        heap::array::<(i64, Option<OngoingTransaction>)>(self.ongoing.slots.capacity())
            + heap::array::<UnreplicatedTransaction>(by_marker_offset.capacity())
            + heap::array::<UnreplicatedTransaction>(min_queue.capacity())
            + heap::allocation(first_offsets.allocation_size())
            + heap::array::<CompletedTransaction>(self.unconfirmed.capacity())
    }

    /// Releases the memory of a burst of ongoing transactions.
    pub(super) fn trim(&mut self) {
        heap::trim_to(&mut self.ongoing.slots, MIN_CAPACITY);
        heap::trim_to(&mut self.unconfirmed, MIN_CAPACITY);
    }

    /// Whether a transaction starts at this offset.
    pub(super) fn contains(&self, first_offset: i64) -> bool {
        self.ongoing.contains(first_offset) || self.unreplicated.contains(first_offset)
    }

    pub(super) const fn ongoing_count(&self) -> usize {
        self.ongoing.len()
    }

    /// The number of ongoing transactions that have no marker.
    pub(super) fn open_count(&self) -> usize {
        self.ongoing.len().saturating_sub(self.unconfirmed.len())
    }

    pub(super) fn unreplicated_count(&self) -> usize {
        self.unreplicated.by_marker_offset.len()
    }

    pub(super) fn has_unreplicated(&self) -> bool {
        !self.unreplicated.is_empty()
    }

    pub(super) fn ongoing(&self) -> impl Iterator<Item = &OngoingTransaction> {
        self.ongoing.iter().map(|(_, transaction)| transaction)
    }

    pub(super) fn unreplicated(&self) -> impl Iterator<Item = &UnreplicatedTransaction> {
        self.unreplicated.iter()
    }

    pub(super) fn unconfirmed(&self) -> impl Iterator<Item = &CompletedTransaction> {
        self.unconfirmed.iter()
    }

    pub(super) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub(super) fn start(&mut self, transaction: OngoingTransaction) {
        self.ongoing.insert(transaction.first_offset, transaction);
    }

    pub(super) fn add_completed(&mut self, completed: CompletedTransaction) {
        self.unconfirmed.push_back(completed);
    }

    /// The oldest completed transaction that is not confirmed, with its last stable offset: the
    /// lowest first offset of any other ongoing transaction, but at most the offset after its
    /// marker.
    ///
    /// Deviation: Kafka ignores all transactions of the same producer. If a follower gets the
    /// marker and that producer's next transaction in one append, it then writes too high a last
    /// stable offset to the transaction index, and consumers miss aborted transactions.
    pub(super) fn next_unconfirmed(&self) -> Option<(CompletedTransaction, i64)> {
        let completed = *self.unconfirmed.front()?;
        let others = self.ongoing.iter().map(|(first_offset, _)| first_offset);
        let first = { others }.find(|&first_offset| first_offset != completed.first_offset);
        let after_marker = completed.last_offset + 1;
        Some((completed, first.map_or(after_marker, |first| first.min(after_marker))))
    }

    /// Confirms the oldest completed transaction, which makes it an unreplicated transaction.
    pub(super) fn confirm_oldest(&mut self) {
        let Some(CompletedTransaction { first_offset, last_offset, .. }) =
            self.unconfirmed.pop_front()
        else {
            return;
        };
        if let Some(OngoingTransaction { producer_id, position, .. }) =
            self.ongoing.remove(first_offset)
        {
            self.add_unreplicated(UnreplicatedTransaction {
                first_offset,
                producer_id,
                last_offset,
                position,
            });
        }
    }

    pub(super) fn add_unreplicated(&mut self, transaction: UnreplicatedTransaction) {
        self.unreplicated.add(transaction);
    }

    /// Whether an unreplicated transaction has its marker below this offset.
    pub(super) fn has_marker_below(&self, offset: i64) -> bool {
        self.unreplicated.by_marker_offset.front().is_some_and(|it| it.last_offset < offset)
    }

    /// Removes the unreplicated transactions whose marker is below this offset. O(removed).
    pub(super) fn remove_with_marker_below(&mut self, offset: i64) {
        self.unreplicated.remove_with_marker_below(offset);
    }

    /// Whether the structures that give the first unstable offset agree at their ends. O(1).
    pub(super) fn is_consistent(&self) -> bool {
        let UnreplicatedQueue { by_marker_offset: all, min_queue, first_offsets } =
            &self.unreplicated;
        let (ongoing, lowest) = (&self.ongoing.slots, min_queue.front());
        ongoing.front().into_iter().chain(ongoing.back()).all(|(_, slot)| slot.is_some())
            && ongoing.is_empty() == (self.ongoing.len == 0)
            && first_offsets.len() == all.len()
            && min_queue.back() == all.back()
            && lowest.is_none_or(|it| first_offsets.contains(&it.first_offset))
            && lowest.map(|it| it.first_offset) <= all.front().map(|it| it.first_offset)
    }

    /// The ongoing transaction with the lowest first offset.
    pub(super) fn first_ongoing(&self) -> Option<&OngoingTransaction> {
        self.ongoing.first().map(|(_, transaction)| transaction)
    }

    /// The lowest first offset of any transaction.
    pub(super) fn first_unstable(&self) -> Option<UnstableOffset> {
        let ongoing = self.ongoing.first().map(|(offset, it)| (offset, it.position));
        let unreplicated = self.unreplicated.first().map(|it| (it.first_offset, it.position));
        let first = match (ongoing, unreplicated) {
            (Some(one), Some(other)) => Some(if one.0 <= other.0 { one } else { other }),
            (one, other) => one.or(other),
        };
        first.map(|(offset, position)| UnstableOffset { offset, position })
    }
}

/// A sorted map keyed by offset. Inserting above all keys is O(1), and elsewhere O(n); any other
/// operation is amortised O(log n). Nothing is allocated unless it grows.
///
/// Removed values leave gaps, which are compacted once they make up half of the slots. The first
/// and the last slot are never gaps.
#[derive(Clone, Debug)]
struct OffsetMap<T> {
    slots: VecDeque<(i64, Option<T>)>,
    len: usize,
}

impl<T> OffsetMap<T> {
    const fn new() -> Self {
        Self { slots: VecDeque::new(), len: 0 }
    }

    const fn len(&self) -> usize {
        self.len
    }

    fn clear(&mut self) {
        self.slots.clear();
        self.len = 0;
    }

    fn find(&self, key: i64) -> Result<usize, usize> {
        match self.slots.back() {
            Some(&(last, _)) if key <= last => self.slots.binary_search_by_key(&key, |it| it.0),
            _ => Err(self.slots.len()),
        }
    }

    fn contains(&self, key: i64) -> bool {
        let slot = self.find(key).ok().and_then(|index| self.slots.get(index));
        slot.is_some_and(|(_, value)| value.is_some())
    }

    /// Inserts a value if the key is absent; an existing key keeps its value.
    fn insert(&mut self, key: i64, value: T) {
        match self.find(key) {
            Ok(index) => {
                if let Some((_, slot @ None)) = self.slots.get_mut(index) {
                    *slot = Some(value);
                    self.len += 1;
                }
            }
            Err(index) => {
                self.slots.insert(index, (key, Some(value)));
                self.len += 1;
            }
        }
    }

    fn remove(&mut self, key: i64) -> Option<T> {
        let index = self.find(key).ok()?;
        let value = self.slots.get_mut(index)?.1.take()?;
        self.len -= 1;
        while self.slots.front().is_some_and(|(_, value)| value.is_none()) {
            self.slots.pop_front();
        }
        while self.slots.back().is_some_and(|(_, value)| value.is_none()) {
            self.slots.pop_back();
        }
        if self.slots.len() > 2 * self.len + 8 {
            self.slots.retain(|(_, value)| value.is_some());
        }
        Some(value)
    }

    /// The lowest key and its value.
    fn first(&self) -> Option<(i64, &T)> {
        self.iter().next()
    }

    /// Iterates by ascending key.
    fn iter(&self) -> impl Iterator<Item = (i64, &T)> {
        self.slots.iter().filter_map(|(key, value)| Some((*key, value.as_ref()?)))
    }
}

/// Completed transactions in marker order, which is the order in which they arrive and in which the
/// high watermark passes them. Each operation is amortised O(1), except adding a marker out of
/// order, which is O(n). Nothing is allocated unless it grows or becomes mostly empty.
#[derive(Clone, Debug)]
struct UnreplicatedQueue {
    by_marker_offset: VecDeque<UnreplicatedTransaction>,
    /// A monotonic queue of the transactions that start before all transactions with later markers.
    /// Its front has the lowest first offset.
    min_queue: VecDeque<UnreplicatedTransaction>,
    first_offsets: HashSet<i64, FixedState>,
}

impl UnreplicatedQueue {
    const fn new() -> Self {
        Self {
            by_marker_offset: VecDeque::new(),
            min_queue: VecDeque::new(),
            first_offsets: HashSet::with_hasher(FixedState::with_seed(0)),
        }
    }

    fn is_empty(&self) -> bool {
        self.by_marker_offset.is_empty()
    }

    fn clear(&mut self) {
        self.by_marker_offset.clear();
        self.min_queue.clear();
        self.first_offsets.clear();
        self.trim();
    }

    /// Releases the memory of a backlog, such as all transactions of a replayed log.
    fn trim(&mut self) {
        heap::trim_to(&mut self.by_marker_offset, MIN_CAPACITY);
        heap::trim_to(&mut self.min_queue, MIN_CAPACITY);
        heap::trim_to(&mut self.first_offsets, MIN_CAPACITY);
    }

    /// Whether a transaction starts at this offset.
    fn contains(&self, first_offset: i64) -> bool {
        self.first_offsets.contains(&first_offset)
    }

    /// Adds a transaction, unless another transaction has the same first offset.
    fn add(&mut self, transaction: UnreplicatedTransaction) {
        if !self.first_offsets.insert(transaction.first_offset) {
            return;
        }
        let marker_offset = transaction.last_offset;
        if self.by_marker_offset.back().is_none_or(|last| last.last_offset <= marker_offset) {
            self.by_marker_offset.push_back(transaction);
            self.push_min_queue(transaction);
            return;
        }
        let index = self.by_marker_offset.partition_point(|it| it.last_offset <= marker_offset);
        self.by_marker_offset.insert(index, transaction);
        self.min_queue.clear();
        for index in 0..self.by_marker_offset.len() {
            if let Some(&transaction) = self.by_marker_offset.get(index) {
                self.push_min_queue(transaction);
            }
        }
    }

    fn push_min_queue(&mut self, transaction: UnreplicatedTransaction) {
        while { self.min_queue.back() }.is_some_and(|it| it.first_offset > transaction.first_offset)
        {
            self.min_queue.pop_back();
        }
        self.min_queue.push_back(transaction);
    }

    /// Removes the transactions whose marker is below this offset.
    fn remove_with_marker_below(&mut self, offset: i64) {
        while let Some(&UnreplicatedTransaction { first_offset, last_offset, .. }) =
            self.by_marker_offset.front()
            && last_offset < offset
        {
            self.by_marker_offset.pop_front();
            self.first_offsets.remove(&first_offset);
            if self.first().is_some_and(|it| it.first_offset == first_offset) {
                self.min_queue.pop_front();
            }
            self.trim();
        }
    }

    /// The transaction with the lowest first offset.
    fn first(&self) -> Option<&UnreplicatedTransaction> {
        self.min_queue.front()
    }

    /// Iterates by first offset. O(n log n).
    fn iter(&self) -> impl Iterator<Item = &UnreplicatedTransaction> {
        let mut all: Vec<_> = self.by_marker_offset.iter().collect();
        sort_by_key(&mut all, |transaction| transaction.first_offset);
        all.into_iter()
    }
}

#[cfg(test)]
mod properties {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn offset_map_matches_a_btree_map(operations in prop::collection::vec((any::<bool>(), 0_i64..40), 0..300)) {
            let (mut offset_map, mut map) = (OffsetMap::new(), BTreeMap::new());
            for (step, (inserts, key)) in operations.into_iter().enumerate() {
                if inserts {
                    offset_map.insert(key, step);
                    map.entry(key).or_insert(step);
                } else {
                    prop_assert_eq!(offset_map.remove(key), map.remove(&key));
                }
                prop_assert_eq!(offset_map.contains(key), map.contains_key(&key));
                prop_assert_eq!(offset_map.len(), map.len());
                let all: Vec<_> = offset_map.iter().collect();
                prop_assert_eq!(all, map.iter().map(|(&key, value)| (key, value)).collect::<Vec<_>>());
                prop_assert_eq!(offset_map.first(), map.first_key_value().map(|(&key, value)| (key, value)));
                prop_assert!(offset_map.slots.len() <= 2 * map.len() + 8);
            }
        }
    }

    proptest! {
        #[test]
        fn unreplicated_queue_matches_a_btree_map(
            steps in prop::collection::vec((0_i64..60, -3_i64..5, prop::option::weighted(0.2, 0_i64..60)), 0..200),
        ) {
            let (mut unreplicated, mut map) = (UnreplicatedQueue::new(), BTreeMap::new());
            let mut marker = 0;
            for (first_offset, marker_delta, high_watermark) in steps {
                marker = (marker + marker_delta).max(0);
                let transaction = UnreplicatedTransaction {
                    first_offset,
                    producer_id: marker,
                    last_offset: marker,
                    position: None,
                };
                unreplicated.add(transaction);
                map.entry(first_offset).or_insert(transaction);
                if let Some(high_watermark) = high_watermark {
                    unreplicated.remove_with_marker_below(high_watermark);
                    map.retain(|_, it| it.last_offset >= high_watermark);
                }
                prop_assert_eq!(unreplicated.first(), map.values().next());
                prop_assert!(unreplicated.iter().eq(map.values()));
                prop_assert_eq!(unreplicated.is_empty(), map.is_empty());
                for offset in 0..60 {
                    prop_assert_eq!(unreplicated.contains(offset), map.contains_key(&offset));
                }
            }
            unreplicated.clear();
            prop_assert!(unreplicated.is_empty() && unreplicated.first().is_none());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_reused_and_compacted_once_they_make_up_about_half_of_the_slots() {
        let mut map = OffsetMap::new();
        (0..100).for_each(|key| map.insert(key, ()));
        map.remove(50);
        map.insert(50, ());
        assert_eq!((map.len(), map.slots.len()), (100, 100));
        for key in 1..60 {
            let gaps = map.slots.len() - map.len() + 1;
            map.remove(key);
            assert_eq!(map.slots.len() == map.len(), gaps > map.len() + 8, "{key}");
        }
    }

    #[test]
    fn structures_that_disagree_are_inconsistent() {
        let corruptions: [fn(&mut Transactions); 4] = [
            |it| it.ongoing.slots.push_back((9, None)),
            |it| it.ongoing.len = 0,
            |it| it.unreplicated.first_offsets.clear(),
            |it| it.unreplicated.min_queue.clear(),
        ];
        for corrupt in corruptions {
            let (producer_id, position) = (7, None);
            let mut transactions = Transactions::new();
            transactions.start(OngoingTransaction { first_offset: 5, producer_id, position });
            let unreplicated =
                UnreplicatedTransaction { first_offset: 0, producer_id, last_offset: 4, position };
            transactions.add_unreplicated(unreplicated);
            assert!(transactions.is_consistent());
            corrupt(&mut transactions);
            assert!(!transactions.is_consistent(), "{transactions:?}");
        }
    }
}
