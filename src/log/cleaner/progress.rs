//! Checks that a pass over the log gets each batch once, in order and intact.

use core::ops::Range;

use super::CleanerError;
use crate::codec::{BatchHeader, RecordBatch};
use crate::log::records::KeyedRecord;
use crate::log::segment::{Segment, total_bytes};

/// The position of a pass within a range of offsets.
#[derive(Debug)]
pub(super) struct Progress {
    /// Where the next batch may start.
    pub(super) remaining: Range<i64>,
    /// The offset from which batches are counted.
    counted_from: i64,
    pub(super) counted_bytes: u64,
}

impl Progress {
    /// Begins a pass over `offsets`, which hold these segments, if the host has segments. A host
    /// may have dropped the batches below the log start offset, so their segments are not counted.
    pub(super) fn new(offsets: Range<i64>, segments: &[Segment], log_start_offset: i64) -> Self {
        let counted_from = match segments.iter().find(|it| it.base_offset >= log_start_offset) {
            Some(segment) => segment.base_offset,
            None if segments.is_empty() => log_start_offset,
            None => offsets.end,
        };
        Self { remaining: offsets, counted_from, counted_bytes: 0 }
    }

    pub(super) fn advance(&mut self, batch: &RecordBatch<'_>) -> Result<(), CleanerError> {
        batch.check_checksum()?;
        let offset = batch.header().base_offset;
        if !self.remaining.contains(&offset) {
            return Err(CleanerError::OutOfOrder { offset });
        }
        self.remaining.start = batch.header().last_offset().saturating_add(1);
        if offset >= self.counted_from {
            self.counted_bytes += batch.bytes().len() as u64;
        }
        Ok(())
    }

    /// The size of those of `segments` that are counted.
    pub(super) fn expected_bytes(&self, segments: &[Segment]) -> u64 {
        total_bytes(segments.iter().filter(|it| it.base_offset >= self.counted_from))
    }

    /// Checks that the counted bytes are at least `expected`, or exactly that.
    pub(super) const fn check(&self, expected: u64, is_exact: bool) -> Result<(), CleanerError> {
        let actual = self.counted_bytes;
        if actual < expected || (is_exact && actual > expected) {
            return Err(CleanerError::Incomplete { expected, actual });
        }
        Ok(())
    }
}

/// The offsets that the next record of a batch may have.
pub(super) struct RecordOffsets {
    base_offset: i64,
    remaining: Range<i64>,
}

impl RecordOffsets {
    pub(super) const fn of(header: &BatchHeader) -> Self {
        let base_offset = header.base_offset;
        Self { base_offset, remaining: base_offset..header.last_offset().saturating_add(1) }
    }

    /// Returns the offset of the next record.
    ///
    /// Deviation: Kafka's cleaner trusts the offset deltas, which it does not check in a produced
    /// batch. With a wrong one, a value supersedes a later value.
    #[inline]
    pub(super) fn offset_of(&mut self, record: &KeyedRecord<'_>) -> Result<i64, CleanerError> {
        let offset = self.base_offset.saturating_add(record.offset_delta.into());
        if !self.remaining.contains(&offset) {
            return Err(CleanerError::OutOfOrder { offset });
        }
        self.remaining.start = offset + 1;
        Ok(offset)
    }
}
