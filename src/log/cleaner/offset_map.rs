//! The first pass of a round: the latest offset of each key.

use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

use super::CleanerError;
use super::filter::Cleaner;
use super::keys::{KeyOffsets, Latest};
use super::plan::{CleaningPlan, Group};
use super::progress::{Progress, RecordOffsets};
use super::transactions::{LastRecord, Transactions};
use crate::aborted_transaction::AbortedTransaction;
use crate::codec::RecordBatch;
use crate::log::reader::stop_if;
use crate::log::records::{RecordStream, StreamCodec};
use crate::log::segment::{Segment, index_containing};

/// The first pass of a round, which finds the latest offset of each key in the dirty part of the
/// log. Dropping it cancels the round.
#[derive(Debug)]
#[must_use]
pub struct OffsetMap {
    pub(super) plan: CleaningPlan,
    pub(super) keys: KeyOffsets,
    pub(super) transactions: Transactions,
    offsets: Range<i64>,
    progress: Progress,
    /// The offset below which all records are mapped.
    pub(super) end_offset: i64,
    is_full: bool,
    has_failed: bool,
}

impl OffsetMap {
    /// Begins a round, for a host without a [`PartitionLog`](crate::broker::PartitionLog).
    /// O(n log n) in the aborted transactions and producers.
    ///
    /// `aborted` is the transaction index of the **whole** log, since a marker may lie beyond the
    /// round. Without an entry, aborted records replace committed ones.
    pub fn new(
        plan: CleaningPlan,
        aborted: Vec<AbortedTransaction>,
        producers: impl IntoIterator<Item = LastRecord>,
    ) -> Self {
        let dirty = dirty_segments(&plan);
        let start = match dirty.first() {
            Some(segment) => segment.base_offset,
            None if plan.is_segmented => plan.limit,
            None => plan.limit.min(0),
        };
        let seed = plan.now.as_millis().cast_unsigned();
        Self {
            keys: KeyOffsets::new(plan.map_bytes_max, plan.map_keys_max, seed),
            transactions: Transactions::new(aborted, producers.into_iter().collect()),
            offsets: start..plan.limit,
            progress: Progress::new(start..plan.limit, dirty, plan.offsets.start),
            end_offset: start,
            is_full: false,
            has_failed: false,
            plan,
        }
    }

    /// For a log that replays batches below its start offset, where the transaction index ends.
    pub(crate) const fn keeping_unindexed_aborts(mut self) -> Self {
        self.transactions.keeps_unindexed_aborts = true;
        self
    }

    /// The base offsets of the batches to [`add`](Self::add): whole segments. Batches that end
    /// below the log start offset may be left out.
    pub fn offsets(&self) -> Range<i64> {
        self.offsets.clone()
    }

    /// Maps the keys of the next batch. Breaks if the map is full; the next round goes on from
    /// there. O(bytes).
    ///
    /// # Errors
    /// [`CleanerError`], which ends the round.
    pub fn add(
        &mut self,
        batch: &RecordBatch<'_>,
        codec: Option<&dyn StreamCodec>,
    ) -> Result<ControlFlow<()>, CleanerError> {
        if self.has_failed {
            return Err(CleanerError::Ended);
        }
        if !self.is_full {
            self.map_batch(batch, codec).inspect_err(|_| self.has_failed = true)?;
        }
        Ok(stop_if(self.is_full))
    }

    fn map_batch(
        &mut self,
        batch: &RecordBatch<'_>,
        codec: Option<&dyn StreamCodec>,
    ) -> Result<(), CleanerError> {
        self.progress.advance(batch)?;
        let header = batch.header();
        if header.last_offset() >= self.plan.first_dirty_offset
            && !header.is_control
            && self.transactions.aborted(header).is_none()
            && let Err(error) = self.map_keys(batch, codec)
            // The second pass keeps such a batch whole. Its unmapped keys only leave older values.
            && !error.is_limit(batch, codec)
        {
            return Err(error);
        }
        if !self.is_full {
            self.end_offset = self.progress.remaining.start;
        }
        Ok(())
    }

    fn map_keys(
        &mut self,
        batch: &RecordBatch<'_>,
        codec: Option<&dyn StreamCodec>,
    ) -> Result<(), CleanerError> {
        let dirty = self.plan.first_dirty_offset..self.plan.limit;
        let mut offsets = RecordOffsets::of(batch.header());
        let mut records = RecordStream::new(batch, codec)?;
        while let Some(record) = records.next()? {
            let offset = offsets.offset_of(&record)?;
            let Some(key) = record.key.filter(|_| dirty.contains(&offset)) else { continue };
            if !self.keys.insert(key, Latest::new(offset, !record.has_value)) {
                let segments = &self.plan.segments;
                let segment = segments.get(index_containing(segments, offset));
                self.end_offset = self.end_offset.max(segment.map_or(0, |it| it.base_offset));
                self.is_full = true;
                break;
            }
            self.end_offset = offset + 1;
        }
        Ok(())
    }

    /// Ends the first pass, after the last batch or once the map is full. O(segments).
    ///
    /// # Errors
    /// [`CleanerError::Incomplete`] if batches of a segment were left out, and
    /// [`CleanerError::Ended`].
    pub fn finish(mut self) -> Result<Cleaner, CleanerError> {
        if self.has_failed {
            return Err(CleanerError::Ended);
        }
        let mut mapped = dirty_segments(&self.plan);
        if self.is_full {
            mapped = mapped.get(..index_containing(mapped, self.end_offset)).unwrap_or_default();
        } else {
            self.end_offset = self.plan.limit;
        }
        let groups = if self.plan.is_segmented {
            self.progress.check(self.progress.expected_bytes(mapped), !self.is_full)?;
            self.plan.groups(self.end_offset)
        } else {
            // Nothing tells whether the host has passed all batches, so it replaces only these.
            let end = self.progress.remaining.start.min(self.plan.limit);
            (end > 0).then_some(Group { offsets: 0..end, segments: 0..0 }).into_iter().collect()
        };
        let mapped_bytes = self.progress.counted_bytes;
        Ok(Cleaner::new(self, groups, mapped_bytes))
    }
}

/// The segments of the round from the one that contains the first dirty offset on.
fn dirty_segments(plan: &CleaningPlan) -> &[Segment] {
    if plan.first_dirty_offset >= plan.limit {
        return &[];
    }
    let first = index_containing(&plan.segments, plan.first_dirty_offset);
    plan.segments.get(first..).unwrap_or_default()
}
