//! The transaction index of a queue that keeps it, or of a load.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use crate::aborted_transaction::{AbortedTransaction, aborted_between};
use crate::codec::{Reader, RecordBatch, RecordBatchError};
use crate::error_code::ErrorCode;
use crate::events::warn;
use crate::heap;

/// The size of an encoded entry.
const ENTRY_SIZE: usize = 34;

/// A `read_committed` fetch whose host reads the log: see [`begin_fetch`](crate::producer::ProducerQueue::begin_fetch).
/// It borrows nothing, and may be dropped.
#[derive(Debug)]
#[must_use = "pass it to `finish_fetch`"]
pub struct CommittedFetch {
    offsets: Range<i64>,
    ticket: Arc<()>,
}

impl CommittedFetch {
    /// The last stable offset, for the response. The fetch gets no batch from there on.
    pub const fn last_stable_offset(&self) -> i64 {
        self.offsets.end
    }
}

#[derive(Debug, Default)]
pub(in crate::producer) struct AbortedIndex {
    /// It may lack the transactions whose markers are below this offset.
    pub(in crate::producer) start_offset: i64,
    /// In the order of their markers.
    pub(in crate::producer) entries: Vec<AbortedTransaction>,
    /// The index has the entries for all that a fetch with this ticket can have read.
    ticket: Arc<()>,
}

impl AbortedIndex {
    pub(in crate::producer) fn new(start_offset: i64) -> Self {
        Self { start_offset, ..Self::default() }
    }

    pub(in crate::producer) fn heap_bytes(&self) -> usize {
        // The ticket has two counters.
        heap::array::<AbortedTransaction>(self.entries.capacity()) + heap::array::<usize>(2)
    }

    /// The number of entries whose markers are below `offset`.
    fn count_below(&self, offset: i64) -> usize {
        self.entries.partition_point(|it| it.last_offset < offset)
    }

    /// A transaction that has begun below `start_offset` stays for as long as its marker.
    pub(in crate::producer) fn trim(&mut self, start_offset: i64) {
        if start_offset > self.start_offset {
            self.start_offset = start_offset;
            self.entries.drain(..self.count_below(start_offset));
            heap::trim_to(&mut self.entries, 0);
        }
    }

    pub(in crate::producer) fn retain(&mut self, mut has_marker: impl FnMut(i64) -> bool) {
        if self.entries.extract_if(.., |it| !has_marker(it.last_offset)).count() > 0 {
            self.ticket = Arc::new(());
            heap::trim_to(&mut self.entries, 0);
        }
    }

    pub(in crate::producer) fn begin_fetch(&self, offsets: Range<i64>) -> CommittedFetch {
        CommittedFetch { offsets, ticket: Arc::clone(&self.ticket) }
    }

    /// The size of the whole batches that end within the fetch's offsets, and their aborted transactions.
    pub(in crate::producer) fn finish_fetch(
        &self,
        CommittedFetch { offsets, ticket }: CommittedFetch,
        batches: &[u8],
    ) -> Result<(usize, Vec<AbortedTransaction>), ErrorCode> {
        // The batches may be from before a truncation or a compaction, which this index has followed.
        if !Arc::ptr_eq(&ticket, &self.ticket) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if offsets.start < self.start_offset {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let (mut rest, mut end, mut markers) = (batches, offsets.start, Vec::new());
        while end < offsets.end {
            let (header, after) = match RecordBatch::read_first(rest) {
                Ok((batch, after)) if batch.header().last_offset() < offsets.end => {
                    (*batch.header(), after)
                }
                Ok(_) | Err(RecordBatchError::Incomplete { .. }) => break,
                // The next fetch begins at the damaged batch, and gets the error.
                Err(_) if end > offsets.start => break,
                // With an empty response, the consumer would wait here for ever without a sign.
                Err(_) => return Err(ErrorCode::CorruptMessage),
            };
            if header.is_control && header.count > 0 {
                markers.push(header.base_offset);
            }
            (rest, end) = (after, end.max(header.last_offset() + 1));
        }
        // A consumer skips the producer's batches until it meets the marker. If compaction has removed or
        // emptied that, they are those of later transactions.
        let (listed, unmarked): (Vec<_>, Vec<_>) =
            aborted_between(&self.entries, offsets.start..end).partition(|it| {
                it.last_offset >= end || markers.binary_search(&it.last_offset).is_ok()
            });
        let response = batches.split_at(batches.len() - rest.len()).0;
        if !unmarked.is_empty() {
            check_compacted(&unmarked, response)?;
        }
        Ok((response.len(), listed))
    }

    /// Appends the part of the index that a checkpoint up to `end_offset` has.
    pub(super) fn put(&self, end_offset: i64, out: &mut Vec<u8>) {
        let count = self.count_below(end_offset);
        out.reserve_exact(size_of::<i64>() + count * ENTRY_SIZE);
        // A load finds all later markers in the log.
        out.extend(self.start_offset.min(end_offset).to_be_bytes());
        self.entries.iter().take(count).for_each(|it| out.extend_from_slice(&it.to_bytes()));
    }

    /// Reads the rest of a checkpoint up to `end_offset`.
    pub(super) fn read(reader: &mut Reader<'_>, end_offset: i64) -> Option<Self> {
        let mut index = Self::new(reader.int64("start offset").ok()?);
        index.entries.reserve_exact(reader.len() / ENTRY_SIZE);
        while reader.len() > 0 {
            let bytes = reader.array::<ENTRY_SIZE>("aborted transaction").ok()?;
            index.entries.push(AbortedTransaction::from_bytes(&bytes)?);
        }
        let markers = index.entries.iter().map(|it| it.last_offset).chain([end_offset]);
        let is_sorted = markers.is_sorted_by(|one, next| one < next);
        (is_sorted && index.start_offset <= end_offset).then_some(index)
    }
}

/// Fails if these batches have records of transactions whose markers they lack. Compaction removes the records
/// first, so such a marker is damaged, and no list keeps consumers from getting or skipping wrong records.
fn check_compacted(unmarked: &[AbortedTransaction], mut batches: &[u8]) -> Result<(), ErrorCode> {
    let mut with_records = BTreeSet::new();
    while let Ok((batch, rest)) = RecordBatch::read_first(batches) {
        let header = batch.header();
        if header.count > 0 {
            with_records.insert((header.producer_id, header.base_offset));
        }
        batches = rest;
    }
    let has_records = |it: &&AbortedTransaction| {
        let first = with_records.range((it.producer_id, it.first_offset)..).next();
        first.is_some_and(|first| *first < (it.producer_id, it.last_offset))
    };
    let Some(it) = unmarked.iter().find(has_records) else { return Ok(()) };
    warn!(
        producer_id = it.producer_id,
        offset = it.last_offset,
        "A fetch fails, since the log has records of an aborted transaction and lacks its marker."
    );
    Err(ErrorCode::CorruptMessage)
}
