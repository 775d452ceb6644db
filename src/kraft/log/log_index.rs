//! The index of a replica's log: its bounds, its epochs, its snapshots.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use thiserror::Error;

/// The end of a log, or of a part from its start: the offset after the last record, and that
/// record's epoch. Kafka: `OffsetAndEpoch`.
///
/// It is also the id of a snapshot of that part. Of two logs, the one with the greater end is
/// ahead: ends are ordered by epoch, then by offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "released as exhaustive")]
pub struct OffsetAndEpoch {
    /// The offset, exclusive.
    pub offset: i64,
    /// The epoch of the last record before it.
    pub epoch: i32,
}

impl OffsetAndEpoch {
    /// The id of the bootstrap checkpoint, which formatting writes. No leader serves it.
    pub const BOOTSTRAP: Self = Self::new(0, 0);

    /// The end at `offset`, in `epoch`.
    pub const fn new(offset: i64, epoch: i32) -> Self {
        Self { offset, epoch }
    }
}

impl Ord for OffsetAndEpoch {
    fn cmp(&self, other: &Self) -> Ordering {
        self.epoch.cmp(&other.epoch).then(self.offset.cmp(&other.offset))
    }
}

impl PartialOrd for OffsetAndEpoch {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Writes `offset-epoch`, padded with zeros as in the names of snapshot files, which end in
/// `.checkpoint`.
impl fmt::Display for OffsetAndEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}", self.offset, self.epoch)
    }
}

/// How a fetcher's log compares with this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released as exhaustive")]
pub enum LogPosition {
    /// Both have the same records up to the fetcher's end.
    Valid,
    /// They differ, from here on at the latest.
    Diverging(OffsetAndEpoch),
    /// The records that follow were deleted. This snapshot has them.
    Snapshot(OffsetAndEpoch),
}

/// A truncation would delete committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("truncation to {offset} is below the high watermark {high_watermark}")]
#[allow(clippy::exhaustive_structs, reason = "released as exhaustive")]
pub struct BelowHighWatermark {
    /// The new end.
    pub offset: i64,
    /// The end of the committed part.
    pub high_watermark: i64,
}

/// The bounds of a log, the offsets at which its epochs start, and its snapshots. The host reports
/// what changes. O(epochs + snapshots).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogIndex {
    start_offset: i64,
    end_offset: i64,
    high_watermark: i64,
    /// Epochs and their first offsets, both ascending.
    epochs: Vec<(i32, i64)>,
    /// Ascending.
    snapshots: Vec<OffsetAndEpoch>,
}

impl LogIndex {
    /// An empty log that starts at 0.
    pub const fn new() -> Self {
        Self {
            start_offset: 0,
            end_offset: 0,
            high_watermark: 0,
            epochs: Vec::new(),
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

    /// The first offset of the log.
    pub const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// The offset that the next record gets.
    pub const fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The end of the part that is known to be committed, exclusive. It never decreases.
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

    /// The epoch at the end of the log: that of its last record, or of a leader that has not
    /// written yet.
    pub fn last_fetched_epoch(&self) -> i32 {
        let snapshot = || self.latest_snapshot().map_or(0, |snapshot| snapshot.epoch);
        self.epochs.last().map_or_else(snapshot, |(epoch, _)| *epoch)
    }

    /// Where the log ends. Votes compare this.
    pub fn end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(self.end_offset, self.last_fetched_epoch())
    }

    /// The largest epoch up to `epoch` that the log has, and where it ends.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> OffsetAndEpoch {
        let above = self.epochs.partition_point(|(known, _)| *known <= epoch);
        let next = self.epochs.get(above);
        let last = above.checked_sub(1).and_then(|index| self.epochs.get(index));
        match (last, next) {
            (_, None) => self.end(),
            (Some((epoch, _)), Some((_, end))) => OffsetAndEpoch::new(*end, *epoch),
            (None, Some((_, start))) => {
                let snapshot = self.snapshots.iter().find(|snapshot| snapshot.offset == *start);
                OffsetAndEpoch::new(*start, snapshot.map_or(epoch, |snapshot| snapshot.epoch))
            }
        }
    }

    /// Whether a log that ends at `offset` in `epoch` is a part of this one.
    pub fn position(&self, offset: i64, epoch: i32) -> LogPosition {
        if self.start_offset == 0 && offset == 0 {
            return LogPosition::Valid;
        }
        if let (Some(earliest), Some(latest)) = (self.snapshots.first(), self.snapshots.last()) {
            let is_before = offset < self.start_offset
                || offset == self.start_offset && epoch != earliest.epoch
                || epoch < earliest.epoch;
            if is_before {
                return LogPosition::Snapshot(*latest);
            }
        }
        let end = self.end_offset_for_epoch(epoch);
        if end.epoch != epoch || end.offset < offset {
            return LogPosition::Diverging(end);
        }
        LogPosition::Valid
    }

    /// The offset to which to truncate this log, given that it differs from its leader's from
    /// `diverging` on.
    pub fn truncation_offset(&self, diverging: OffsetAndEpoch) -> i64 {
        if diverging.epoch == 0 {
            return diverging.offset.min(self.end_offset);
        }
        let own = self.end_offset_for_epoch(diverging.epoch);
        if own.epoch == diverging.epoch { own.offset.min(diverging.offset) } else { own.offset }
    }

    /// A leader's epoch starts at the end of the log. It has no records yet.
    pub fn start_epoch(&mut self, epoch: i32) {
        if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
            self.drop_empty_epochs();
            self.epochs.push((epoch, self.end_offset));
        }
    }

    /// A batch was appended that ends with `last_offset`.
    pub fn append(&mut self, last_offset: i64, epoch: i32) {
        self.start_epoch(epoch);
        self.end_offset = last_offset.saturating_add(1);
    }

    /// The end of the part that must not be truncated, exclusive: what is known to be committed, or
    /// is in a snapshot, since snapshots have committed records only. After a start only the
    /// snapshots are known.
    ///
    /// `Deviation:` Kafka truncates what a snapshot has, and then knows neither the voters nor
    /// `kraft.version` of before.
    pub fn committed_offset(&self) -> i64 {
        let latest = self.latest_snapshot().map_or(0, |snapshot| snapshot.offset);
        if latest <= self.end_offset {
            self.high_watermark.max(latest)
        } else {
            self.high_watermark
        }
    }

    /// The log was truncated and ends at `end_offset`.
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
        self.drop_empty_epochs();
        Ok(())
    }

    /// An epoch without records is no part of the log. Only the last ones can have none.
    fn drop_empty_epochs(&mut self) {
        while self.epochs.pop_if(|(_, start)| *start >= self.end_offset).is_some() {}
    }

    /// The log is committed up to `offset`.
    pub fn set_high_watermark(&mut self, offset: i64) {
        self.high_watermark = self.high_watermark.max(offset.min(self.end_offset));
    }

    /// A snapshot was made or found.
    pub fn add_snapshot(&mut self, snapshot: OffsetAndEpoch) {
        if let Err(index) = self.snapshots.binary_search(&snapshot) {
            self.snapshots.insert(index, snapshot);
        }
    }

    /// Whether the log is behind a snapshot that does not exist here yet: when it is installed, it
    /// replaces the log. It is ahead of the whole log and of all snapshots, and has all that is
    /// committed.
    pub fn is_behind(&self, snapshot: OffsetAndEpoch) -> bool {
        self.latest_snapshot().is_none_or(|latest| latest < snapshot)
            && self.high_watermark <= snapshot.offset
            && Self::is_ahead(snapshot, self.end())
    }

    /// Whether a snapshot has records that a log with this end lacks: it is of a later epoch, or
    /// differs from that end and is not shorter.
    ///
    /// `Deviation:` in Kafka a snapshot of an earlier epoch is never ahead, however long it is. A
    /// replica that has led a later epoch, in which nothing was committed, then never gets the
    /// records that its leader has only in a snapshot.
    fn is_ahead(snapshot: OffsetAndEpoch, end: OffsetAndEpoch) -> bool {
        snapshot.epoch > end.epoch || snapshot != end && snapshot.offset >= end.offset
    }

    /// If the latest snapshot is ahead of the whole log, it replaces the log, which is empty then
    /// and starts at its end. Returns whether it did.
    pub fn truncate_to_latest_snapshot(&mut self) -> bool {
        let newest = self.epochs.last().map_or(0, |(epoch, _)| *epoch);
        let end = OffsetAndEpoch::new(self.end_offset, newest);
        let Some(latest) = self.latest_snapshot().filter(|latest| Self::is_ahead(*latest, end))
        else {
            return false;
        };
        *self = Self::after_snapshot(latest);
        true
    }

    /// The records and the older snapshots before `snapshot` are deleted, if that is allowed: the
    /// snapshot exists, and is in the committed part of the log. Returns whether it is.
    pub fn delete_before(&mut self, snapshot: OffsetAndEpoch) -> bool {
        let offset = snapshot.offset;
        let allowed = self.snapshots.contains(&snapshot)
            && self.start_offset < offset
            && offset <= self.high_watermark;
        if allowed {
            self.start_offset = offset;
            self.snapshots.retain(|known| *known >= snapshot);
            let first =
                self.epochs.partition_point(|(_, start)| *start <= offset).saturating_sub(1);
            self.epochs.drain(..first);
            if let Some((_, start)) = self.epochs.first_mut() {
                *start = (*start).max(offset);
            }
        }
        allowed
    }
}
