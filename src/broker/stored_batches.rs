//! What a log knows of its stored batches, so that it can check what the host reads.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use super::batch::LogError;
use crate::codec::{BatchHeader, stored_checksum, stored_leader_epoch};

/// How many of its newest gaps a log remembers.
const MAX_GAPS: usize = 128;
/// How many of the batches that take the offsets of discarded ones a log remembers.
const MAX_REPLACEMENTS: usize = 1024;

/// Where the storage must have batches, and which batches it cannot have.
#[derive(Debug, Default)]
pub(super) struct StoredBatches {
    /// Each of these offsets is in a batch that the log has seen, or in one of `gaps`. A compaction
    /// empties the range.
    known: Range<i64>,
    /// In ascending order.
    gaps: VecDeque<Range<i64>>,
    /// The start of the first gap that the storage has left when it assigned an offset. An earlier
    /// gap is a replay's, and may have batches that the host has not passed on.
    first_assigned_gap: Option<i64>,
    /// The leader epoch of the newest batches, and the base offset of the first of them.
    last_epoch: Option<(i32, i64)>,
    has_falling_epochs: bool,
    /// The end of the batches that a write queue has discarded of the log that this one replaces.
    discarded_end_offset: i64,
    /// The base offset and the checksum of each batch that was appended below that offset.
    replacements: Vec<(i64, u32)>,
    /// Whether the host has promised that the storage has each batch, by `WriteQueue::open`.
    pub(super) is_complete: bool,
}

impl StoredBatches {
    /// Notes the next batch of the log.
    pub(super) fn add(&mut self, header: &BatchHeader) {
        if self.known.is_empty() {
            self.known = header.base_offset..header.base_offset;
        }
        self.skip_to(header.base_offset);
        self.known.end = header.last_offset().saturating_add(1);

        let epoch = header.partition_leader_epoch;
        let previous = self.last_epoch.map(|(previous, _)| previous);
        if epoch >= 0 && previous != Some(epoch) {
            self.has_falling_epochs |= previous > Some(epoch);
            self.last_epoch = Some((epoch, header.base_offset));
        }
    }

    /// Notes the offsets that the storage has left out before the next batch.
    pub(super) fn add_assigned_gap(&mut self, gap: Range<i64>) {
        if gap.is_empty() {
            return;
        }
        if self.known.is_empty() {
            self.known = gap.start..gap.start;
        }
        self.first_assigned_gap.get_or_insert(gap.start);
        self.skip_to(gap.end);
    }

    fn skip_to(&mut self, offset: i64) {
        if offset <= self.known.end {
            return;
        }
        if self.gaps.len() == MAX_GAPS
            && let Some(oldest) = self.gaps.pop_front()
        {
            // A read that skips the forgotten gap must not count as a fault.
            self.known.start = oldest.end;
        }
        self.gaps.push_back(self.known.end..offset);
        self.known.end = offset;
    }

    /// Notes that the storage has a batch at each of these offsets, and at no other.
    pub(super) fn set_complete(&mut self, offsets: Range<i64>) {
        self.known = offsets;
        self.gaps.clear();
        self.is_complete = true;
    }

    /// Notes that batches of the previous log, up to this offset, may still reach the storage.
    pub(super) const fn set_discarded(&mut self, end_offset: i64) {
        self.discarded_end_offset = end_offset;
    }

    /// Notes the checksum of a batch that the leader appends.
    pub(super) fn add_checksum(&mut self, base_offset: i64, checksum: u32) {
        if base_offset >= self.discarded_end_offset {
            return;
        }
        if self.replacements.len() < MAX_REPLACEMENTS {
            self.replacements.push((base_offset, checksum));
        } else {
            // A batch that is not remembered must not count as a discarded one.
            self.discarded_end_offset = base_offset;
        }
    }

    /// Forgets what a compaction may have changed.
    pub(super) fn compacted(&mut self) {
        self.known = 0..0;
        self.gaps = VecDeque::new();
        self.discarded_end_offset = 0;
        self.replacements = Vec::new();
    }

    /// Checks that the replayed batches can be followed by those of `leader_epoch`.
    pub(super) fn check_epochs(&self, leader_epoch: i32) -> Result<(), LogError> {
        if self.has_falling_epochs {
            let reason = "the leader epochs of the replay fall: it has a discarded write";
            return Err(LogError::misuse(reason));
        }
        // The next recovery would take the new batches for discarded ones.
        if self.last_epoch.is_some_and(|(epoch, _)| epoch > leader_epoch) {
            return Err(LogError::misuse("the log has a batch of a later leader epoch"));
        }
        Ok(())
    }

    /// Whether the log has seen a batch at one of these offsets, since its last compaction.
    #[inline]
    pub(super) fn has_batch_in(&self, offsets: Range<i64>) -> bool {
        let offsets = offsets.start.max(self.known.start)..offsets.end.min(self.known.end);
        !offsets.is_empty()
            && self
                .next_gap(offsets.start)
                .is_none_or(|gap| offsets.start < gap.start || gap.end < offsets.end)
    }

    /// Whether the log can tell if this offset is in a batch.
    pub(super) fn is_known(&self, offset: i64) -> bool {
        self.known.contains(&offset)
    }

    /// The gap that has `offset`, or the first one after it.
    fn next_gap(&self, offset: i64) -> Option<&Range<i64>> {
        self.gaps.get(self.gaps.partition_point(|gap| gap.end <= offset))
    }

    /// Whether the storage has left out one of these offsets when it assigned those of the log.
    #[inline]
    pub(super) fn overlaps_assigned_gap(&self, offsets: &Range<i64>) -> bool {
        self.first_assigned_gap
            .and_then(|first| self.next_gap(offsets.start.max(first)))
            .is_some_and(|gap| gap.start < offsets.end)
    }

    /// Whether a batch that ends at `end_offset` has an older leader epoch than the log has there.
    #[inline]
    pub(super) fn has_older_epoch(&self, end_offset: i64, batch: &[u8]) -> bool {
        self.last_epoch.is_some_and(|(epoch, start_offset)| {
            end_offset > start_offset && (0..epoch).contains(&stored_leader_epoch(batch))
        })
    }

    /// Whether a batch begins where the log has replaced discarded batches, and is no replacement.
    #[inline]
    pub(super) fn is_discarded(&self, base_offset: i64, batch: &[u8]) -> bool {
        self.replacements.first().is_some_and(|&(first, _)| {
            (first..self.discarded_end_offset).contains(&base_offset)
                && self.replacements.binary_search(&(base_offset, stored_checksum(batch))).is_err()
        })
    }
}
