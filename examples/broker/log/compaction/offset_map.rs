//! The latest offset of each key. Kafka: `OffsetMap`.

use super::plan::CompactionPlan;
use super::transactions::CleanedTransactionMetadata;
use crate::records::Records;
use kafka_coordination::producer::RecordBatch;
use std::collections::HashMap;
use std::ops::ControlFlow;

/// The memory overhead per key, in bytes.
const KEY_OVERHEAD_BYTES: usize = 80;

/// The latest offset of each key in the dirty part of the log.
#[derive(Debug)]
pub(super) struct OffsetMap {
    offsets: HashMap<Box<[u8]>, i64>,
    /// The first offset that the map does not cover.
    pub(super) end_offset: i64,
    /// The memory that is left for keys.
    bytes_left: usize,
}

impl OffsetMap {
    /// Builds the map from as many keys as fit in memory, but at least one.
    pub(super) fn build(plan: &CompactionPlan) -> Self {
        let mut offset_map = Self {
            offsets: HashMap::new(),
            end_offset: plan.first_uncleanable_offset,
            bytes_left: plan.offset_map_bytes,
        };
        let mut transactions = CleanedTransactionMetadata::new(&plan.aborted);
        // The pass fails when it reaches a corrupt batch, whose keys must supersede nothing.
        for batch in plan.batches().filter(|batch| batch.check_checksum().is_ok()) {
            let is_committed_data = !transactions.may_discard(&batch) && !batch.header().is_control;
            if is_committed_data
                && batch.header().last_offset() >= plan.first_dirty_offset
                && let ControlFlow::Break(end_offset) = offset_map.add(&batch, plan)
            {
                offset_map.end_offset = end_offset;
                break;
            }
        }
        offset_map
    }

    /// Adds the keys of a batch. Breaks with the offset of the first record whose key does not fit.
    fn add(&mut self, batch: &RecordBatch<'_>, plan: &CompactionPlan) -> ControlFlow<i64> {
        let mut records = Records::of(batch, plan.decompression_bytes);
        // The pass fails when it reaches an unreadable batch, and changes nothing from there on.
        while let Ok(Some(record)) = records.next() {
            let offset = batch.header().base_offset.saturating_add(record.offset_delta.into());
            let Some(key) = record.key.filter(|_| offset >= plan.first_dirty_offset) else {
                continue;
            };
            if let Some(latest_offset) = self.offsets.get_mut(key) {
                *latest_offset = offset;
            } else if self.bytes_left == 0 {
                return ControlFlow::Break(offset);
            } else {
                self.bytes_left = self.bytes_left.saturating_sub(key.len() + KEY_OVERHEAD_BYTES);
                self.offsets.insert(key.into(), offset);
            }
        }
        ControlFlow::Continue(())
    }

    /// Whether the record at `offset` is superseded by a later record with the same key.
    pub(super) fn is_superseded(&self, key: &[u8], offset: i64) -> bool {
        self.offsets.get(key).is_some_and(|latest| *latest > offset)
    }
}
