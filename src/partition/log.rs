//! The offsets and leader epochs of a replica's log, which are kept in memory.

use super::error::{OpenError, PartitionError};
use crate::leader_epoch::{EpochEntry, LeaderEpochs, OffsetAndEpoch};

/// The offsets and leader epochs of a partition's log. Kafka: part of `UnifiedLog`.
///
/// The high watermark is between the log start offset and the log end offset, and no epoch starts
/// above the log end offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    start_offset: i64,
    end_offset: i64,
    high_watermark: i64,
    epochs: LeaderEpochs,
}

/// What has changed in a partition since its last [`Effect::Changed`](super::Effect::Changed).
///
/// "Mark `X`" in the field docs means: pass `fetch::Change::X` to the fetch session cache, if the
/// cache uses `fetch::ChangeTracking::On`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "a set of independent flags")]
pub struct Changes {
    /// The leader, the leader epoch or the replicas changed. Mark `Leadership`.
    pub leadership: bool,
    /// The ISR of a partition that this broker leads changed. Mark `FollowerState` and
    /// `ReplicaSelection`.
    pub isr: bool,
    /// The log was truncated. Mark `Truncated`.
    pub truncated: bool,
    /// Records were appended. Mark `Appended`.
    pub appended: bool,
    /// The high watermark moved; on a follower it may have moved down. Mark `HighWatermark`.
    pub high_watermark: bool,
    /// The log start offset moved. Store it, then delete the records below it. Mark
    /// `LogStartOffset`.
    pub log_start_offset: bool,
    /// The leader epochs changed. Write `leader-epoch-checkpoint`.
    pub leader_epochs: bool,
}

impl LogState {
    /// Creates the state of a log that the host has recovered from disk. Use [`LogState::default`]
    /// for a new log.
    ///
    /// `epochs` is the content of `leader-epoch-checkpoint`, plus each epoch of the recovered
    /// batches that is above the file's latest epoch. The epochs are trimmed to the log's offset
    /// range. `high_watermark` is the entry of `replication-offset-checkpoint`, which may be stale.
    /// O(epochs).
    ///
    /// # Errors
    ///
    /// [`OpenError::InvalidOffsets`].
    pub fn recovered(
        start_offset: i64,
        end_offset: i64,
        mut epochs: LeaderEpochs,
        high_watermark: Option<i64>,
    ) -> Result<Self, OpenError> {
        if !(0..=end_offset).contains(&start_offset) {
            return Err(OpenError::InvalidOffsets { start_offset, end_offset });
        }
        epochs.truncate_from_end(end_offset);
        epochs.truncate_from_start(start_offset);
        let high_watermark = high_watermark.unwrap_or(0).clamp(start_offset, end_offset);
        Ok(Self { start_offset, end_offset, high_watermark, epochs })
    }

    /// The log start offset.
    pub const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// The log end offset: the offset of the next record.
    pub const fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The offset below which records are known to be committed.
    pub const fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The leader epochs.
    pub const fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// Compares a fetcher's position with this log. Returns the diverging epoch, if the two logs
    /// differ below `fetch_offset`. O(1) for the latest epoch, otherwise O(log epochs).
    ///
    /// # Errors
    ///
    /// [`PartitionError::OffsetOutOfRange`].
    #[inline]
    pub fn validate_fetch(
        &self,
        fetch_offset: i64,
        last_fetched_epoch: Option<i32>,
    ) -> Result<Option<OffsetAndEpoch>, PartitionError> {
        // Checked first: an offset below the log start offset gets `OFFSET_OUT_OF_RANGE`, not a
        // diverging epoch, since truncation cannot bring it into range (KAFKA-12996).
        if fetch_offset < self.start_offset {
            return Err(PartitionError::OffsetOutOfRange);
        }
        if let Some(epoch) = last_fetched_epoch {
            let end = self.end_offset_for(epoch).ok_or(PartitionError::OffsetOutOfRange)?;
            if end.epoch < epoch || end.offset < fetch_offset {
                return Ok(Some(end));
            }
        }
        if fetch_offset > self.end_offset {
            return Err(PartitionError::OffsetOutOfRange);
        }
        Ok(None)
    }

    /// The offset to which a follower truncates this log, given the leader's diverging epoch.
    ///
    /// If this log lacks that epoch, the next fetch may diverge again (KIP-279). The result is
    /// negative only if the leader's offset is invalid. O(log epochs).
    pub fn truncation_offset(&self, diverging: OffsetAndEpoch) -> i64 {
        match self.end_offset_for(diverging.epoch) {
            _ if diverging.offset == -1 => self.end_offset,
            None => diverging.offset.min(self.end_offset),
            Some(local) if local.epoch == diverging.epoch => diverging.offset.min(local.offset),
            Some(local) => local.offset,
        }
    }

    #[inline]
    pub(super) fn end_offset_for(&self, epoch: i32) -> Option<OffsetAndEpoch> {
        self.epochs.end_offset_for(epoch, self.end_offset)
    }

    pub(super) fn start_epoch(&mut self, entry: EpochEntry, changes: &mut Changes) {
        let assigned = self.epochs.assign(entry.epoch, entry.start_offset);
        debug_assert!(assigned.is_ok(), "registrations and batches are validated");
        changes.leader_epochs |= assigned == Ok(true);
    }

    pub(super) fn replace_epochs(&mut self, mut epochs: LeaderEpochs, changes: &mut Changes) {
        epochs.truncate_from_start(self.start_offset);
        changes.leader_epochs |= epochs != self.epochs;
        self.epochs = epochs;
    }

    pub(super) fn append(&mut self, end_offset: i64, changes: &mut Changes) {
        debug_assert!(end_offset > self.end_offset);
        self.end_offset = end_offset;
        changes.appended = true;
    }

    /// Sets the high watermark, clamped between the log start offset and the log end offset.
    pub(super) fn set_high_watermark(&mut self, offset: i64, changes: &mut Changes) {
        let offset = offset.clamp(self.start_offset, self.end_offset);
        changes.high_watermark |= offset != self.high_watermark;
        self.high_watermark = offset;
    }

    /// Raises the log start offset to `offset`; it never decreases. Only committed records are
    /// deleted.
    pub(super) fn advance_start_offset(
        &mut self,
        offset: i64,
        changes: &mut Changes,
    ) -> Result<(), PartitionError> {
        if offset > self.high_watermark {
            return Err(PartitionError::OffsetOutOfRange);
        }
        if offset > self.start_offset {
            self.start_offset = offset;
            changes.log_start_offset = true;
            changes.leader_epochs |= self.epochs.truncate_from_start(offset);
        }
        Ok(())
    }

    /// Truncates the log. An epoch without records is removed even if the log end offset does not
    /// move. Otherwise the follower would keep sending that epoch, and diverge forever
    /// (KAFKA-10706).
    pub(super) fn truncate(&mut self, offset: i64, changes: &mut Changes) {
        debug_assert!((0..=self.end_offset).contains(&offset));
        changes.leader_epochs |= self.epochs.truncate_from_end(offset);
        self.truncate_to_range(self.start_offset.min(offset), offset, changes);
    }

    /// Removes all records. The empty log starts at `offset`.
    pub(super) fn truncate_fully(&mut self, offset: i64, changes: &mut Changes) {
        changes.leader_epochs |= self.epochs.latest().is_some();
        self.epochs.clear();
        self.truncate_to_range(offset, offset, changes);
    }

    /// Empties a log that was truncated to the leader's log start offset or below: the log start
    /// offset and the high watermark move to the log end offset.
    pub(super) fn advance_start_to_end(&mut self, changes: &mut Changes) {
        let offset = self.end_offset;
        self.set_high_watermark(offset, changes);
        let advanced = self.advance_start_offset(offset, changes);
        debug_assert!(advanced.is_ok(), "the high watermark is there");
        // Remove the diverged epoch, which now has no records. Otherwise a later leader whose log
        // starts earlier would report a divergence, and truncate this log below its high watermark.
        self.truncate(offset, changes);
    }

    fn truncate_to_range(&mut self, start_offset: i64, end_offset: i64, changes: &mut Changes) {
        changes.truncated = true;
        changes.log_start_offset |= start_offset != self.start_offset;
        (self.start_offset, self.end_offset) = (start_offset, end_offset);
        self.set_high_watermark(self.high_watermark, changes);
    }
}
