//! Leader epochs: the offsets at which they start in a log (KIP-101).

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use thiserror::Error;

/// An offset in a log, and a leader epoch. Kafka: `OffsetAndEpoch`.
///
/// Usually it is the end of a log or of a log prefix: the offset after the last record, and that
/// record's epoch. In the metadata quorum it is also the id of a snapshot of that prefix. Values
/// are ordered by epoch, then by offset, so the log with the greater end is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct OffsetAndEpoch {
    /// The offset. An end offset is exclusive.
    pub offset: i64,
    /// The leader epoch. For an end offset, the epoch of the last record before it.
    pub epoch: i32,
}

impl OffsetAndEpoch {
    /// The id of the bootstrap checkpoint, which is written when the storage is formatted. No
    /// leader serves this snapshot.
    pub const BOOTSTRAP: Self = Self::new(0, 0);

    /// Creates the pair of `offset` and `epoch`.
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

/// A leader epoch and the offset at which it starts. Kafka: `EpochEntry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "a line of `leader-epoch-checkpoint`")]
pub struct EpochEntry {
    /// The leader epoch.
    pub epoch: i32,
    /// The offset of the first record of the epoch, or the log end offset if it has none yet.
    pub start_offset: i64,
}

/// An entry with a negative epoch or offset was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("leader epoch {} cannot start at offset {}", .0.epoch, .0.start_offset)]
pub struct InvalidEpochEntry(EpochEntry);

/// The leader epoch cache of a log. Its entries ascend strictly by epoch and by start offset.
///
/// Only the last epoch can be without records. Kafka: `LeaderEpochFileCache`.
///
/// ```
/// use kafka_coordination::{LeaderEpochs, OffsetAndEpoch};
///
/// let mut epochs = LeaderEpochs::new();
/// epochs.assign(1, 0)?;
/// epochs.assign(3, 40)?;
/// // The log has no records of epoch 2. The epoch before it ends at offset 40.
/// assert_eq!(epochs.end_offset_for(2, 55), Some(OffsetAndEpoch::new(40, 1)));
/// assert_eq!(epochs.end_offset_for(3, 55), Some(OffsetAndEpoch::new(55, 3)));
/// assert_eq!(epochs.end_offset_for(4, 55), None);
/// # Ok::<(), kafka_coordination::InvalidEpochEntry>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "LeaderEpochFileCache")]
pub struct LeaderEpochs {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochs {
    /// Creates an empty leader epoch cache.
    pub const fn new() -> Self {
        Self { entries: Vec::new() }
    }

    /// Records that `epoch` starts at `start_offset`, unless it is already the latest epoch and
    /// starts at or before that offset. Entries that conflict with the new entry are removed.
    /// Returns whether anything changed. O(1), amortized.
    ///
    /// # Errors
    ///
    /// The epoch or the offset is negative.
    pub fn assign(&mut self, epoch: i32, start_offset: i64) -> Result<bool, InvalidEpochEntry> {
        let entry = EpochEntry { epoch, start_offset };
        if epoch < 0 || start_offset < 0 {
            return Err(InvalidEpochEntry(entry));
        }
        let is_new = !self.latest().is_some_and(|latest| latest.makes_redundant(entry));
        if is_new {
            self.push(entry);
        }
        Ok(is_new)
    }

    /// Removes the epochs that start at or above `end_offset`, unless that is negative. Returns
    /// whether anything changed. O(log epochs).
    pub fn truncate_from_end(&mut self, end_offset: i64) -> bool {
        let kept_count = self.entries.partition_point(|entry| entry.start_offset < end_offset);
        let has_changed = end_offset >= 0 && kept_count < self.entries.len();
        if has_changed {
            self.entries.truncate(kept_count);
        }
        has_changed
    }

    /// Removes the epochs that end at or below `start_offset`, and makes the epoch that contains
    /// `start_offset` start there. Returns whether anything changed. O(epochs).
    pub fn truncate_from_start(&mut self, start_offset: i64) -> bool {
        let has_changed =
            self.entries.first().is_some_and(|first| first.start_offset < start_offset);
        let started_count =
            self.entries.partition_point(|entry| entry.start_offset <= start_offset);
        self.entries.drain(..started_count.saturating_sub(1));
        if let Some(first) = self.entries.first_mut() {
            first.start_offset = first.start_offset.max(start_offset);
        }
        has_changed
    }

    /// Removes all epochs.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// All entries, the oldest first.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// The entry of the latest epoch.
    pub fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    /// The epoch that contains `offset`. O(log epochs).
    pub fn epoch_for_offset(&self, offset: i64) -> Option<i32> {
        let started_count = self.entries.partition_point(|entry| entry.start_offset <= offset);
        Some(self.entries.get(started_count.checked_sub(1)?)?.epoch)
    }

    /// The largest epoch up to `epoch`, and the offset at which it ends, as in an
    /// `OffsetForLeaderEpoch` response.
    ///
    /// For an epoch before the first entry, returns that epoch with the first entry's start offset.
    /// The result is `None` for -1 and for an epoch after the latest epoch. O(1) for the latest
    /// epoch, otherwise O(log epochs).
    #[inline]
    pub fn end_offset_for(&self, epoch: i32, log_end_offset: i64) -> Option<OffsetAndEpoch> {
        if epoch == -1 {
            return None;
        }
        if self.latest()?.epoch == epoch {
            return Some(OffsetAndEpoch::new(log_end_offset, epoch));
        }
        let (floor, higher) = self.floor_and_higher(epoch);
        Some(OffsetAndEpoch::new(higher?.start_offset, floor.map_or(epoch, |floor| floor.epoch)))
    }

    /// Appends an entry, after removing the entries whose epoch or start offset is not lower than
    /// the new entry's.
    pub(crate) fn push(&mut self, entry: EpochEntry) {
        let conflicts = |last: &mut EpochEntry| {
            last.epoch >= entry.epoch || last.start_offset >= entry.start_offset
        };
        while self.entries.pop_if(conflicts).is_some() {}
        if self.entries.is_empty() {
            // A broker has many logs, and most of them retain a single epoch.
            self.entries.reserve_exact(1);
        }
        self.entries.push(entry);
    }

    /// Returns the floor entry, with the largest epoch up to `epoch`, and the entry with the next
    /// higher epoch.
    pub(crate) fn floor_and_higher(&self, epoch: i32) -> (Option<EpochEntry>, Option<EpochEntry>) {
        let higher_index = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let floor = higher_index.checked_sub(1).and_then(|index| self.entries.get(index));
        (floor.copied(), self.entries.get(higher_index).copied())
    }
}

impl EpochEntry {
    /// Whether `other` is redundant after this entry: it has the same epoch, and does not start
    /// earlier.
    pub(crate) const fn makes_redundant(self, other: Self) -> bool {
        self.epoch == other.epoch && self.start_offset <= other.start_offset
    }
}
