//! What retention and compaction need of a [`PartitionLog`].

use super::batch::LogBatch;
use super::log::{IsolationLevel, PartitionLog};
use crate::log::{
    BatchSummary, CleanedGroup, CleanerError, CleaningPlan, LastRecord, LogOffsets, OffsetMap,
};

impl PartitionLog {
    /// The offsets for [retention](crate::log::expired_segments) and for a [`CleaningPlan`]. O(1).
    pub fn offsets(&self) -> LogOffsets {
        LogOffsets {
            start: self.start_offset(),
            last_stable: self.latest_offset(IsolationLevel::ReadCommitted),
            high_watermark: self.high_watermark,
            end: self.end_offset,
        }
    }

    /// Begins a round of [compaction](crate::log#compaction), with a copy of the log's transaction
    /// index and active producers. O(n log n) in these.
    ///
    /// Deviation: an abort marker below the log start offset stays while a batch of its transaction
    /// does. Kafka removes it, and a replay of that batch would open the transaction again.
    ///
    /// # Errors
    /// [`CleanerError::StalePlan`].
    pub fn begin_cleaning(&self, plan: CleaningPlan) -> Result<OffsetMap, CleanerError> {
        let plan = plan.revalidate(self.offsets())?;
        let producers = self.producers.producers().map(|(producer_id, entry)| LastRecord {
            producer_id,
            producer_epoch: entry.epoch(),
            last_data_offset: entry.window().newest().map(|batch| batch.last_offset),
        });
        let aborted = self.aborted.iter().copied().collect();
        Ok(OffsetMap::new(plan, aborted, producers).keeping_unindexed_aborts())
    }

    /// Updates the transaction index when the host replaces the batches of a group. No fetch may
    /// come between the two. O(aborted transactions).
    pub fn apply_cleaned(&mut self, group: &CleanedGroup) {
        self.retain_aborted(|aborted| {
            let marker = aborted.last_offset;
            !group.offsets.contains(&marker)
                || group.aborted.binary_search_by_key(&marker, |it| it.last_offset).is_ok()
        });
    }
}

impl From<&LogBatch<'_>> for BatchSummary {
    fn from(batch: &LogBatch<'_>) -> Self {
        let [header, records] = batch.parts();
        Self::new(batch.header(), header.len() + records.len())
    }
}
