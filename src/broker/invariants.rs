//! What a debug build checks after each call that changes the offsets or the producers of a log.

use super::log::PartitionLog;
use crate::producer::ProducerEntry;

impl PartitionLog {
    /// Checks the order of the offsets, and the transaction that holds back the last stable offset.
    /// O(1).
    pub(super) fn check_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        debug_assert!(self.high_watermark <= self.end_offset, "missing records count as committed");
        // A host may restore a checkpoint at a negative offset.
        debug_assert!(
            self.start_offset() <= self.end_offset.max(0),
            "the log ends before its start"
        );
        debug_assert!(
            self.producers.next_completed().is_none(),
            "the transaction index lacks a transaction that has ended"
        );
        if let Some(first) = self.producers.ongoing_transactions().next() {
            debug_assert_eq!(
                self.producers
                    .producer(first.producer_id)
                    .and_then(ProducerEntry::current_transaction),
                Some(first.first_offset),
                "no marker can end the transaction that holds back the last stable offset"
            );
        }
    }
}
