//! The fence against a marker that arrives after its transaction has ended.
//!
//! Below transaction version 2, a producer's transactions share an epoch. So if a coordinator is
//! loaded again in its leader epoch, or repeats a marker, no field of Kafka's tells the delayed copy
//! from the marker of the next transaction. The coordinator's high watermark does: the next marker
//! is issued only after another record is committed.

use alloc::collections::BTreeMap;

use super::batch::LogError;
use super::log::PartitionLog;
use crate::error_code::ErrorCode;
use crate::producer::{ProducerEntry, ProducerStates};
use crate::transaction::TransactionMarker;

/// By producer id, the coordinator epoch and the [`issued_at`](TransactionMarker::issued_at) of the
/// newest marker that this log has written.
#[derive(Debug, Default)]
pub(super) struct WrittenMarkers(BTreeMap<i64, (i32, i64)>);

impl WrittenMarkers {
    /// Forgets the producers that have expired or were evicted.
    pub(super) fn retain(&mut self, producers: &ProducerStates) {
        self.0.retain(|id, _| producers.producer(*id).is_some());
    }
}

impl PartitionLog {
    /// Refuses a marker of an earlier transaction than the open one.
    ///
    /// Deviation: Kafka writes it, and so commits or aborts the records of the wrong transaction.
    pub(super) fn check_marker_is_current(
        &self,
        marker: &TransactionMarker,
    ) -> Result<(), LogError> {
        let producer_id = marker.producer.id;
        let written = self.written_markers.0.get(&producer_id);
        let is_copy = written.zip(marker.issued_at).is_some_and(|(&(epoch, newest), issued_at)| {
            epoch == marker.coordinator_epoch && issued_at <= newest
        });
        // Without an open transaction the copy ends nothing, and its coordinator may wait for it.
        let producer = self.producers.producer(producer_id);
        if is_copy && producer.and_then(ProducerEntry::current_transaction).is_some() {
            let reason = "the marker is of an earlier transaction";
            return Err(LogError::Invalid {
                code: ErrorCode::TransactionCoordinatorFenced,
                reason,
            });
        }
        Ok(())
    }

    /// Notes a marker that is in the log now. Amortized O(log producers).
    pub(super) fn marker_written(&mut self, marker: &TransactionMarker) {
        let Some(issued_at) = marker.issued_at else { return };
        let written = (marker.coordinator_epoch, issued_at);
        let newest = self.written_markers.0.entry(marker.producer.id).or_insert(written);
        *newest = written.max(*newest);
        if self.written_markers.0.len() > 2 * self.producers.stats().producers {
            self.written_markers.retain(&self.producers);
        }
    }
}
