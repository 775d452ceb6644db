//! The in-memory metadata of a replica's log: its start and end offsets, epochs and snapshot ids.

use crate::leader_epoch::{EpochEntry, LeaderEpochs, OffsetAndEpoch};
use alloc::vec::Vec;
use thiserror::Error;

/// The result of validating a fetch offset and epoch against this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "ValidOffsetAndEpoch")]
#[allow(clippy::exhaustive_enums, reason = "a host must handle every variant")]
pub enum LogPosition {
    /// Both logs have the same records up to the fetch offset.
    Valid,
    /// The logs diverge at or before this epoch's end offset.
    Diverging(OffsetAndEpoch),
    /// The records at the fetch offset were deleted. This snapshot has them.
    Snapshot(OffsetAndEpoch),
}

/// A truncation would delete committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("truncation to {offset} is below the high watermark {high_watermark}")]
#[allow(clippy::exhaustive_structs, reason = "an error has only its rejected values")]
pub struct BelowHighWatermark {
    /// The requested log end offset.
    pub offset: i64,
    /// The offset below which records are committed: see [`LogIndex::committed_offset`].
    pub high_watermark: i64,
}

/// The start and end offsets of a log, its leader epoch cache, and its snapshot ids. A replica keeps
/// it up to date, and `Recovery` builds it at a start. O(epochs + snapshots).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogIndex {
    start_offset: i64,
    end_offset: i64,
    high_watermark: i64,
    epochs: LeaderEpochs,
    /// The snapshot ids, in ascending order.
    snapshots: Vec<OffsetAndEpoch>,
}

impl LogIndex {
    /// An empty log that starts at 0.
    pub const fn new() -> Self {
        Self {
            start_offset: 0,
            end_offset: 0,
            high_watermark: 0,
            epochs: LeaderEpochs::new(),
            snapshots: Vec::new(),
        }
    }

    /// An empty log that starts where its latest snapshot ends.
    pub fn after_snapshot(snapshot: OffsetAndEpoch) -> Self {
        let offset = snapshot.offset;
        let mut index = Self {
            start_offset: offset,
            end_offset: offset,
            high_watermark: offset,
            ..Self::new()
        };
        index.snapshots.push(snapshot);
        index
    }

    /// The log start offset.
    pub const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// The log end offset, which the next record gets.
    pub const fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The high watermark: the offset below which the log is known to be committed. It never
    /// decreases.
    pub const fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The snapshots, the oldest first.
    pub fn snapshots(&self) -> &[OffsetAndEpoch] {
        &self.snapshots
    }

    /// The latest snapshot.
    pub fn latest_snapshot(&self) -> Option<OffsetAndEpoch> {
        self.snapshots.last().copied()
    }

    /// The epoch at the end of the log: the epoch of the last record, or a later epoch that has
    /// started but has no records yet.
    pub fn last_fetched_epoch(&self) -> i32 {
        let snapshot = || self.latest_snapshot().map_or(0, |snapshot| snapshot.epoch);
        self.epochs.latest().map_or_else(snapshot, |latest| latest.epoch)
    }

    /// The log end offset and the last epoch. Voters compare this pair before granting a vote.
    pub fn end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(self.end_offset, self.last_fetched_epoch())
    }

    /// The largest epoch up to `epoch` that the log has, and that epoch's end offset.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> OffsetAndEpoch {
        match self.epochs.floor_and_higher(epoch) {
            (_, None) => self.end(),
            (Some(floor), Some(next)) => OffsetAndEpoch::new(next.start_offset, floor.epoch),
            (None, Some(EpochEntry { start_offset, .. })) => {
                let snapshot = self.snapshots.iter().find(|it| it.offset == start_offset);
                OffsetAndEpoch::new(start_offset, snapshot.map_or(epoch, |it| it.epoch))
            }
        }
    }

    /// Validates a fetch offset and epoch: whether a log that ends there is a prefix of this log.
    #[doc(alias = "validateOffsetAndEpoch")]
    pub fn position(&self, offset: i64, epoch: i32) -> LogPosition {
        if self.start_offset == 0 && offset == 0 {
            return LogPosition::Valid;
        }
        if let (Some(earliest), Some(latest)) = (self.snapshots.first(), self.snapshots.last()) {
            let needs_snapshot = offset < self.start_offset
                || offset == self.start_offset && epoch != earliest.epoch
                || epoch < earliest.epoch;
            if needs_snapshot {
                return LogPosition::Snapshot(*latest);
            }
        }
        let end = self.end_offset_for_epoch(epoch);
        if end.epoch != epoch || end.offset < offset {
            return LogPosition::Diverging(end);
        }
        LogPosition::Valid
    }

    /// The epoch of the record before `end_offset`; 0 if the log has no such record.
    pub(in crate::kraft) fn epoch_before(&self, end_offset: i64) -> i32 {
        self.epochs.epoch_for_offset(end_offset.saturating_sub(1)).unwrap_or(0)
    }

    /// The offset to which to truncate this log, given the diverging epoch of the leader's `Fetch`
    /// response.
    pub fn truncation_offset(&self, diverging: OffsetAndEpoch) -> i64 {
        if diverging.epoch == 0 {
            return diverging.offset.min(self.end_offset);
        }
        let local = self.end_offset_for_epoch(diverging.epoch);
        if local.epoch == diverging.epoch {
            local.offset.min(diverging.offset)
        } else {
            local.offset
        }
    }

    /// Records that a leader's epoch starts at the log end offset. It has no records yet.
    pub fn start_epoch(&mut self, epoch: i32) {
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.epochs.push(EpochEntry { epoch, start_offset: self.end_offset });
        }
    }

    /// Records an appended batch that ends with `last_offset`.
    pub fn append(&mut self, last_offset: i64, epoch: i32) {
        self.start_epoch(epoch);
        self.end_offset = last_offset.saturating_add(1);
    }

    /// The offset below which the log must not be truncated: the high watermark or the end offset
    /// of the latest snapshot, whichever is higher. Snapshots contain only committed records. After
    /// a restart the high watermark is unknown, so only the snapshot counts. A snapshot that ends
    /// beyond the log end offset is ignored.
    ///
    /// `Deviation:` Kafka truncates records that a snapshot contains, and then knows neither the
    /// earlier voters nor the earlier `kraft.version`.
    pub fn committed_offset(&self) -> i64 {
        let latest = self.latest_snapshot().map_or(0, |snapshot| snapshot.offset);
        if latest <= self.end_offset {
            self.high_watermark.max(latest)
        } else {
            self.high_watermark
        }
    }

    /// Records that the log was truncated and ends at `end_offset`.
    ///
    /// # Errors
    ///
    /// Committed records would be lost; nothing changes.
    pub fn truncate_to(&mut self, end_offset: i64) -> Result<(), BelowHighWatermark> {
        let committed = self.committed_offset();
        if end_offset < committed {
            return Err(BelowHighWatermark { offset: end_offset, high_watermark: committed });
        }
        self.end_offset = self.end_offset.min(end_offset);
        self.epochs.truncate_from_end(self.end_offset);
        Ok(())
    }

    /// Raises the high watermark to `offset`, capped at the log end offset.
    pub fn set_high_watermark(&mut self, offset: i64) {
        self.high_watermark = self.high_watermark.max(offset.min(self.end_offset));
    }

    /// Records a snapshot that was created, received or found on disk.
    pub fn add_snapshot(&mut self, snapshot: OffsetAndEpoch) {
        if let Err(index) = self.snapshots.binary_search(&snapshot) {
            self.snapshots.insert(index, snapshot);
        }
    }

    /// Whether installing this new snapshot would replace the log. That is the case if the snapshot
    /// is ahead of the whole log and of all local snapshots, and contains all committed records.
    pub fn is_behind(&self, snapshot: OffsetAndEpoch) -> bool {
        self.latest_snapshot().is_none_or(|latest| latest < snapshot)
            && self.high_watermark <= snapshot.offset
            && Self::is_ahead(snapshot, self.end())
    }

    /// Whether a snapshot has records that a log ending at `end` lacks. Either the snapshot's epoch
    /// is later, or its id differs from `end` and its end offset is at least `end.offset`.
    ///
    /// `Deviation:` in Kafka a snapshot of an earlier epoch is never ahead, whatever its end
    /// offset. A replica that has led a later epoch, in which nothing was committed, then never
    /// gets the records that its leader has only in a snapshot.
    fn is_ahead(snapshot: OffsetAndEpoch, end: OffsetAndEpoch) -> bool {
        snapshot.epoch > end.epoch || snapshot != end && snapshot.offset >= end.offset
    }

    /// Replaces the log by an empty one that starts at the latest snapshot's end offset, if that
    /// snapshot is ahead of the whole log. Returns whether the log was replaced.
    #[must_use = "the stored log must be emptied if this is `true`"]
    pub fn truncate_to_latest_snapshot(&mut self) -> bool {
        let latest_epoch = self.epochs.latest().map_or(0, |latest| latest.epoch);
        let end = OffsetAndEpoch::new(self.end_offset, latest_epoch);
        let Some(latest) = self.latest_snapshot().filter(|latest| Self::is_ahead(*latest, end))
        else {
            return false;
        };
        *self = Self::after_snapshot(latest);
        true
    }

    /// Drops the records and the older snapshots before `snapshot`, if the snapshot exists and is
    /// in the committed part of the log. Returns whether they were dropped.
    #[doc(alias = "deleteBeforeSnapshot")]
    #[must_use = "records may be deleted only if this is `true`"]
    pub fn delete_before(&mut self, snapshot: OffsetAndEpoch) -> bool {
        let offset = snapshot.offset;
        let allowed = self.snapshots.contains(&snapshot)
            && self.start_offset < offset
            && offset <= self.high_watermark;
        if allowed {
            self.start_offset = offset;
            self.snapshots.retain(|known| *known >= snapshot);
            self.epochs.truncate_from_start(offset);
        }
        allowed
    }
}
