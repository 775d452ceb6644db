//! Values indexed by log offset: Kafka's `LogHistory`.

use crate::events::warn;
use crate::kraft::voters::VoterSet;
use alloc::vec::Vec;
use thiserror::Error;

/// Values indexed by log offset. Each value is in effect from its offset until the offset of the
/// next value. Kafka: `TreeMapLogHistory`.
///
/// Offsets start at -1, which is the offset of the bootstrap checkpoint's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogHistory<T> {
    /// Sorted by offset, without duplicate offsets.
    entries: Vec<(i64, T)>,
}

impl<T> LogHistory<T> {
    /// The lowest offset, which is the offset of the bootstrap checkpoint's records.
    pub const BOOTSTRAP_OFFSET: i64 = -1;

    /// An empty history.
    pub const fn new() -> Self {
        Self { entries: Vec::new() }
    }

    /// Adds the value of the record at `offset`. O(1).
    ///
    /// # Errors
    /// [`HistoryError`] if the offset is below -1 or not above the last entry's offset.
    pub fn add_at(&mut self, offset: i64, value: T) -> Result<(), HistoryError> {
        if offset < Self::BOOTSTRAP_OFFSET {
            return Err(HistoryError::Offset { offset });
        }
        if let Some(&(last, _)) = self.entries.last()
            && offset <= last
        {
            return Err(HistoryError::NotAbove { offset, last });
        }
        self.entries.push((offset, value));
        Ok(())
    }

    /// The value in effect at `offset`, including a record at that offset. O(log n).
    pub fn value_at_or_before(&self, offset: i64) -> Option<&T> {
        let after = self.entries.partition_point(|&(entry_offset, _)| entry_offset <= offset);
        self.entries.get(after.checked_sub(1)?).map(|(_, value)| value)
    }

    /// The last value and its offset. O(1).
    pub fn last_entry(&self) -> Option<(i64, &T)> {
        self.entries.last().map(|(offset, value)| (*offset, value))
    }

    /// Drops the values from `end_offset` on, which is where the log now ends.
    pub fn truncate_new_entries(&mut self, end_offset: i64) {
        self.entries
            .truncate(self.entries.partition_point(|&(entry_offset, _)| entry_offset < end_offset));
    }

    /// Drops the values that were superseded at or before `start_offset`. O(n).
    pub fn truncate_old_entries(&mut self, start_offset: i64) {
        let after = self.entries.partition_point(|&(entry_offset, _)| entry_offset <= start_offset);
        self.entries.drain(..after.saturating_sub(1));
    }

    /// Drops all values.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// The values with their offsets, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, &T)> {
        self.entries.iter().map(|(offset, value)| (*offset, value))
    }

    /// The number of entries.
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the history has no entries.
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl<T> Default for LogHistory<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// Why a value cannot be added to a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The offset is below -1.
    #[error("offset {offset} is below -1")]
    Offset {
        /// The offset.
        offset: i64,
    },
    /// The offset is not above the last entry's offset.
    #[error("offset {offset} is not above {last}")]
    NotAbove {
        /// The offset.
        offset: i64,
        /// The offset of the last value.
        last: i64,
    },
}

/// The voter sets of a log, and the static voters, which are in effect while the log has no voter
/// set. Kafka: `VoterSetHistory`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterHistory {
    static_voters: VoterSet,
    history: LogHistory<VoterSet>,
}

impl VoterHistory {
    /// A history with no voter set from the log. The static voter set may be empty.
    pub const fn new(static_voters: VoterSet) -> Self {
        Self { static_voters, history: LogHistory::new() }
    }

    /// Adds the voter set of the record at `offset`. The insertion is O(1). The comparison with the
    /// previous set is O(voters · log voters).
    ///
    /// A set is accepted even if its majorities do not overlap the majorities of the previous set.
    /// Disaster recovery of a quorum relies on this (KAFKA-17973).
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn add_at(&mut self, offset: i64, voters: VoterSet) -> Result<(), HistoryError> {
        let overlaps = self.last_entry().is_none_or(|(previous_offset, previous)| {
            previous_offset < 0 || previous.has_overlapping_majority(&voters)
        });
        self.history.add_at(offset, voters)?;
        if !overlaps {
            let voters = self.last_value();
            warn!(offset, %voters, "majorities of these and the voters before do not overlap");
        }
        Ok(())
    }

    /// The set in effect at `offset`, including a record at that offset. Never the static set.
    pub fn value_at_or_before(&self, offset: i64) -> Option<&VoterSet> {
        self.history.value_at_or_before(offset)
    }

    /// The last set of the log and its offset.
    pub fn last_entry(&self) -> Option<(i64, &VoterSet)> {
        self.history.last_entry()
    }

    /// The offset of the log's last voter set; `None` if the static voters are in effect.
    pub fn last_offset(&self) -> Option<i64> {
        self.last_entry().map(|(offset, _)| offset)
    }

    /// The voter set in effect: the log's last voter set, or else the static voters.
    pub fn last_value(&self) -> &VoterSet {
        self.last_entry().map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// The static voter set, which is in effect while the log has none.
    pub const fn static_voters(&self) -> &VoterSet {
        &self.static_voters
    }

    /// Drops the sets from `end_offset` on, which is where the log now ends.
    pub fn truncate_new_entries(&mut self, end_offset: i64) {
        self.history.truncate_new_entries(end_offset);
    }

    /// Drops the sets that were superseded at or before `start_offset`.
    pub fn truncate_old_entries(&mut self, start_offset: i64) {
        self.history.truncate_old_entries(start_offset);
    }

    /// Drops the sets of the log.
    pub fn clear(&mut self) {
        self.history.clear();
    }

    /// The sets of the log with their offsets, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, &VoterSet)> {
        self.history.iter()
    }

    /// The last set below `offset`, and all later ones. It visits no earlier set.
    pub(super) fn since(&self, offset: i64) -> impl Iterator<Item = &VoterSet> {
        let newest_first = self.history.entries.iter().rev();
        let later = newest_first.take_while(move |(at, _)| *at >= offset).map(|(_, set)| set);
        later.chain(self.value_at_or_before(offset.saturating_sub(1)))
    }
}
