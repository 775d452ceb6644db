//! The aborted transactions of a log, which readers of committed records leave out: Kafka's transaction index.

use bytes::BufMut;
use kafka_coordination::producer::{
    CompletedTransaction, Content, MarkerKind, RecordBatch, RecordBatchError,
};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;

/// One aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Aborted {
    pub(crate) producer_id: i64,
    /// The offset of its first record.
    pub(crate) first_offset: i64,
    /// The offset of its marker.
    pub(crate) last_offset: i64,
    /// The last stable offset when it had ended: no later entry starts below it.
    pub(crate) last_stable_offset: i64,
}

impl Aborted {
    /// The bytes of an entry in a transaction index.
    pub(super) const SIZE: usize = 34;

    /// The only version of entries.
    const VERSION: i16 = 0;

    /// The entry of a transaction that has ended, unless it was committed.
    pub(super) fn of(completed: &CompletedTransaction, last_stable_offset: i64) -> Option<Self> {
        let &CompletedTransaction { producer_id, first_offset, last_offset, is_aborted } =
            completed;
        is_aborted.then_some(Self { producer_id, first_offset, last_offset, last_stable_offset })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::SIZE);
        bytes.put_i16(Self::VERSION);
        bytes.put_i64(self.producer_id);
        bytes.put_i64(self.first_offset);
        bytes.put_i64(self.last_offset);
        bytes.put_i64(self.last_stable_offset);
        bytes
    }

    /// The bytes of a transaction index.
    pub(super) fn encode_all<'a>(entries: impl IntoIterator<Item = &'a Self>) -> Vec<u8> {
        entries.into_iter().flat_map(Self::encode).collect()
    }
}

/// Finds the aborted transactions in a log that is read from its start.
#[derive(Debug, Default)]
pub(super) struct OpenTransactions {
    by_producer: HashMap<i64, i64>,
    first_offsets: BTreeSet<i64>,
}

impl OpenTransactions {
    /// Takes the next batch. Returns the transaction that it aborts.
    pub(super) fn push(
        &mut self,
        batch: &RecordBatch<'_>,
    ) -> Result<Option<Aborted>, RecordBatchError> {
        let header = batch.header();
        let (producer_id, offset) = (header.producer_id, header.base_offset);
        if !header.is_transactional || producer_id < 0 {
            return Ok(None);
        }
        if !header.is_control {
            self.first_offsets.insert(*self.by_producer.entry(producer_id).or_insert(offset));
            return Ok(None);
        }
        let content = batch.producer_batch()?.content;
        let Some(first_offset) = self.by_producer.remove(&producer_id) else { return Ok(None) };
        self.first_offsets.remove(&first_offset);
        let is_abort =
            matches!(content, Content::Marker(marker) if marker.kind == MarkerKind::Abort);
        let last_stable_offset = self.first_offsets.first().copied().unwrap_or(offset + 1);
        let aborted =
            Aborted { producer_id, first_offset, last_offset: offset, last_stable_offset };
        Ok(is_abort.then_some(aborted))
    }
}

/// All that are at least in part in the log, in the order of their markers.
#[derive(Debug, Default)]
pub(super) struct AbortedTransactions(VecDeque<Aborted>);

impl AbortedTransactions {
    pub(super) fn push(&mut self, aborted: Aborted) {
        self.0.push_back(aborted);
    }

    /// Those with records from offset `from` on and below `until`.
    pub(super) fn within(&self, from: i64, until: i64) -> Vec<Aborted> {
        let mut found = Vec::new();
        let first = self.0.partition_point(|aborted| aborted.last_offset < from);
        for aborted in self.0.range(first..) {
            if aborted.first_offset < until {
                found.push(*aborted);
            }
            if aborted.last_stable_offset >= until {
                break;
            }
        }
        found
    }

    /// Those whose markers have these offsets.
    pub(super) fn ended_within(&self, offsets: Range<i64>) -> impl Iterator<Item = &Aborted> {
        self.0.range(self.indexes(offsets))
    }

    /// Replaces those whose markers have these offsets.
    pub(super) fn splice(&mut self, offsets: Range<i64>, others: Vec<Aborted>) {
        let replaced = self.indexes(offsets);
        let mut all = Vec::from(std::mem::take(&mut self.0));
        all.splice(replaced, others);
        self.0 = all.into();
    }

    fn indexes(&self, offsets: Range<i64>) -> Range<usize> {
        let index = |offset| self.0.partition_point(|aborted| aborted.last_offset < offset);
        index(offsets.start)..index(offsets.end)
    }

    pub(super) fn memory(&self) -> usize {
        self.0.capacity() * size_of::<Aborted>()
    }

    /// Drops those whose records are all below the start of the log.
    pub(super) fn forget_before(&mut self, start: i64) {
        let gone = self.0.partition_point(|aborted| aborted.last_offset < start);
        self.0.drain(..gone);
        if self.0.capacity() / 4 > self.0.len() {
            self.0.shrink_to_fit();
        }
    }
}
