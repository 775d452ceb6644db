//! What retention and compaction need of a [`PartitionLog`].

use super::batch::LogBatch;
use super::log::{IsolationLevel, PartitionLog};
use crate::log::{
    BatchSummary, CleanedGroup, CleanerError, CleaningPlan, LastRecord, LogOffsets, OffsetMap,
};
use crate::producer::WINDOW;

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
    /// Deviation: the headers of all batches in a producer's window stay, so that a replica that
    /// fetches or replays the log detects each retry. Kafka keeps only the last.
    ///
    /// Deviation: a log that is open in a `Replication` keeps the tombstones and markers that another
    /// replica may lack, for up to `tombstone_hold_max_ms`. It also keeps the header of each leader
    /// epoch's first batch, from which a new replica learns where the epoch starts. Kafka does neither.
    ///
    /// # Errors
    /// [`CleanerError::StalePlan`].
    pub fn begin_cleaning(&self, plan: CleaningPlan) -> Result<OffsetMap, CleanerError> {
        let mut plan = plan.revalidate(self.offsets())?;
        plan.partition = Some(self.partition().clone());
        #[cfg(feature = "cluster")]
        let plan = match &self.compacted {
            Some(it) => plan.replicated(it.replicated_offset, it.tombstone_hold_max_ms),
            None => plan,
        };
        // No client writes to a coordinator's log, so none retries.
        let batches = if self.is_coordinators() { 1 } else { WINDOW };
        let producers = self.producers.producers().flat_map(|(producer_id, entry)| {
            let offsets = entry.window().iter().rev().take(batches).map(|it| Some(it.last_offset));
            offsets.chain(entry.window().is_empty().then_some(None)).map(move |last_data_offset| {
                LastRecord { producer_id, producer_epoch: entry.epoch(), last_data_offset }
            })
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
