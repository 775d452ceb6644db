//! Tracks which batches are aborted, and which markers end a transaction with no batches left.
//! Kafka: `CleanedTransactionMetadata`.

use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::producer::{Content, MarkerKind, RecordBatch};
use std::collections::{HashMap, HashSet, VecDeque};

/// The transactions of a log that is read from its start.
#[derive(Debug)]
pub(super) struct CleanedTransactionMetadata {
    /// The aborted transactions that have not begun yet, sorted by first offset.
    aborted: VecDeque<AbortedTransaction>,
    /// Each producer's ongoing aborted transaction, and whether a batch of it was seen.
    ongoing_aborted: HashMap<i64, (AbortedTransaction, bool)>,
    /// The producers with a batch in an ongoing transaction that is not aborted.
    ongoing_committed: HashSet<i64>,
    /// The aborted transactions that stay in the transaction index.
    retained: Vec<AbortedTransaction>,
}

impl CleanedTransactionMetadata {
    pub(super) fn new(aborted: &[AbortedTransaction]) -> Self {
        let mut aborted = aborted.to_vec();
        aborted.sort_unstable_by_key(|aborted| aborted.first_offset);
        Self {
            aborted: aborted.into(),
            ongoing_aborted: HashMap::new(),
            ongoing_committed: HashSet::new(),
            retained: Vec::new(),
        }
    }

    /// Processes the next batch. Returns whether it may be discarded: it was aborted, or it is the
    /// marker of a transaction that has no batches left.
    pub(super) fn may_discard(&mut self, batch: &RecordBatch<'_>) -> bool {
        let header = batch.header();
        while let Some(aborted) = self.aborted.front().copied()
            && aborted.first_offset <= header.last_offset()
        {
            self.ongoing_aborted.entry(aborted.producer_id).or_insert((aborted, false));
            self.aborted.pop_front();
        }
        let producer = header.producer_id;
        if header.is_control {
            return self.is_empty_transaction_marker(batch);
        }
        if !header.is_transactional {
            return false;
        }
        if let Some((_, has_batch)) = self.ongoing_aborted.get_mut(&producer) {
            *has_batch = true;
            return true;
        }
        self.ongoing_committed.insert(producer);
        false
    }

    fn is_empty_transaction_marker(&mut self, batch: &RecordBatch<'_>) -> bool {
        let producer = batch.header().producer_id;
        match batch.producer_batch().map(|batch| batch.content) {
            Ok(Content::Marker(marker)) if marker.kind == MarkerKind::Commit => {
                !self.ongoing_committed.remove(&producer)
            }
            Ok(Content::Marker(_)) => match self.ongoing_aborted.remove(&producer) {
                Some((aborted, true)) => {
                    self.retained.push(aborted);
                    false
                }
                _ => true,
            },
            // An earlier pass removed the marker's control record.
            Ok(Content::EmptiedMarker { .. }) => true,
            _ => false,
        }
    }

    /// Takes the aborted transactions whose markers were retained since the last call.
    pub(super) fn take_retained(&mut self) -> Vec<AbortedTransaction> {
        std::mem::take(&mut self.retained)
    }
}
