//! Applying the leader's responses to a follower's log.

use super::Partition;
use crate::log::Log;
use kafka_coordination::broker::{FetchedRecords, FollowerUpdate, ReplicaFetch};
use tracing::error;

impl Partition {
    /// Handles this partition's data in a fetch response: appends its batches, or truncates the
    /// log.
    pub(crate) fn handle_fetched(&self, fetch: &ReplicaFetch, records: &FetchedRecords<'_>) {
        let mut log = self.log();
        let update =
            self.replicas.update(|it, now| it.handle_fetched(fetch, &mut log.state, records, now));
        if let Some(update) = update {
            self.execute(&mut log, update);
        }
        self.delete_old_records(&mut log);
        if log.state.needs_refetch() {
            self.replicas.needs_refetch.notify_one();
        }
    }

    /// Executes a truncation that does not come from a fetch response.
    pub(crate) fn truncate(&self, update: FollowerUpdate<'_>) {
        self.execute(&mut self.log(), update);
    }

    fn execute(&self, log: &mut Log, update: FollowerUpdate<'_>) {
        let updated = log.update(update, self.replicas.timestamp());
        let result = self.replicas.update(|it, now| it.log_updated(updated, &mut log.state, now));
        if let Err(code) = result {
            let (topic, partition) = (&self.topic, self.id.partition);
            error!(%topic, partition, "the replica is offline until its next leader epoch: {code}");
        }
    }

    /// Deletes the records below the leader's log start offset, and the records that exceed
    /// `retention.bytes`.
    fn delete_old_records(&self, log: &mut Log) {
        if log.has_records_below_start() {
            // After an error, the next retention check deletes the remaining files.
            let _ = log.delete_below_start(self.replicas.timestamp());
        }
        self.enforce_retention_bytes(log);
    }
}
