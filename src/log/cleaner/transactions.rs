//! What a round knows of producers and their transactions.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::aborted_transaction::AbortedTransaction;
use crate::codec::BatchHeader;

/// An active producer. Compaction keeps the header of its last batch, so that a replay of the log
/// restores its epoch and its sequence number.
///
/// Pass one for each batch in the producer's window. With only the last, as in Kafka, a replay
/// detects no retry of an earlier batch whose records were removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct LastRecord {
    /// The producer id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// The last offset of its last data batch, if it has one in this epoch.
    pub last_data_offset: Option<i64>,
}

/// Kafka: `CleanedTransactionMetadata`.
#[derive(Debug)]
pub(super) struct Transactions {
    /// Sorted by producer id and offset.
    producers: Vec<LastRecord>,
    /// The log's transaction index, sorted by producer id and offset.
    index: Vec<AbortedTransaction>,
    /// For each producer, the aborted transaction of which the second pass has seen a batch, but
    /// not yet the marker.
    ongoing_aborted: BTreeMap<i64, AbortedTransaction>,
    /// The producers with any other such transaction.
    ongoing_committed: BTreeSet<i64>,
    /// The aborted transactions of the current group that stay in the index.
    retained: Vec<AbortedTransaction>,
    /// Whether an abort marker that the index lacks stays with the batches of its transaction, which
    /// pass for committed.
    pub(super) keeps_unindexed_aborts: bool,
}

impl Transactions {
    pub(super) fn new(mut index: Vec<AbortedTransaction>, mut producers: Vec<LastRecord>) -> Self {
        index.sort_unstable_by_key(|it| (it.producer_id, it.last_offset));
        producers.sort_unstable_by_key(|it| (it.producer_id, it.last_data_offset));
        Self {
            producers,
            index,
            ongoing_aborted: BTreeMap::new(),
            ongoing_committed: BTreeSet::new(),
            retained: Vec::new(),
            keeps_unindexed_aborts: false,
        }
    }

    /// The aborted transaction that a data batch belongs to.
    ///
    /// Deviation: Kafka tracks this from the start of the segment, but reads from the first dirty
    /// offset. It misses the markers in between, and does not map later committed batches.
    pub(super) fn aborted(&self, batch: &BatchHeader) -> Option<AbortedTransaction> {
        if !batch.is_transactional {
            return None;
        }
        let (producer_id, offset) = (batch.producer_id, batch.last_offset());
        let next = self
            .index
            .partition_point(|it| (it.producer_id, it.last_offset) < (producer_id, offset));
        let next = self.index.get(next).copied();
        next.filter(|it| it.producer_id == producer_id && it.first_offset <= offset)
    }

    /// Notes a data batch of the second pass. Returns whether it is aborted.
    pub(super) fn on_data(&mut self, batch: &BatchHeader) -> bool {
        let aborted = self.aborted(batch);
        if let Some(aborted) = aborted {
            self.ongoing_aborted.insert(batch.producer_id, aborted);
        } else if batch.is_transactional {
            self.ongoing_committed.insert(batch.producer_id);
        }
        aborted.is_some()
    }

    /// Notes a commit marker. Returns whether its transaction had a batch.
    pub(super) fn on_commit(&mut self, producer_id: i64) -> bool {
        self.ongoing_committed.remove(&producer_id)
    }

    /// Notes an abort marker. Returns whether its transaction had a batch.
    pub(super) fn on_abort(&mut self, producer_id: i64) -> bool {
        let aborted = self.ongoing_aborted.remove(&producer_id);
        self.retained.extend(aborted);
        aborted.is_some() || self.keeps_unindexed_aborts && self.on_commit(producer_id)
    }

    /// Takes the transaction index of the batches since the last call.
    pub(super) fn take_retained(&mut self) -> Vec<AbortedTransaction> {
        core::mem::take(&mut self.retained)
    }

    /// Whether the batch holds the sequence number or the epoch of an active producer.
    pub(super) fn is_last_of_producer(&self, batch: &BatchHeader) -> bool {
        let find = |offset| {
            let key = |it: &LastRecord| (it.producer_id, it.last_data_offset);
            self.producers
                .get(self.producers.binary_search_by_key(&(batch.producer_id, offset), key).ok()?)
        };
        find(Some(batch.last_offset())).is_some()
            || batch.is_control
                && find(None).is_some_and(|it| it.producer_epoch == batch.producer_epoch)
    }
}
