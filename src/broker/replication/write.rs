//! The leader's appends, `DeleteRecords`, and increments of the log start offset.

use super::Replication;
use crate::broker::commit::Appended;
use crate::broker::load::log_deletion;
use crate::broker::log::PartitionLog;
use crate::partition::{Acks, LogWriteError, PartitionError, PendingAppend};
use crate::request_id::RequestId;
use crate::time::Monotonic;

impl Replication {
    /// Decides whether a produced batch or a marker may be appended. Keep the log locked until the
    /// result is passed to [`appended`](Self::appended), or dropped. O(replicas).
    ///
    /// A marker is written with [`Acks::All`]. Each partition of a request needs its own request
    /// id.
    ///
    /// # Errors
    /// As [`ReplicaManager::begin_append`](crate::partition::ReplicaManager::begin_append).
    pub fn begin_append(
        &self,
        log: &PartitionLog,
        acks: Acks,
    ) -> Result<PendingAppend, PartitionError> {
        self.manager.begin_append(log.partition_key()?, acks, None)
    }

    /// Whether `log` is open for a topic with another id. A request's image may be older or newer
    /// than the logs, and its topic may have been replaced by another of the same name.
    #[cfg(feature = "wire")]
    pub(crate) fn has_other_topic(&self, log: &PartitionLog, id: crate::topic::TopicId) -> bool {
        self.partition(log).is_some_and(|it| it.id().topic_id != id)
    }

    /// Brings `log` up to date, and begins an append to the topic with this id.
    #[cfg(feature = "wire")]
    pub(crate) fn begin_produce(
        &self,
        log: &mut PartitionLog,
        topic_id: crate::topic::TopicId,
        acks: Acks,
    ) -> Result<PendingAppend, crate::error_code::ErrorCode> {
        self.copy_state_to(log);
        if self.has_other_topic(log, topic_id) {
            return Err(crate::error_code::ErrorCode::NotLeaderOrFollower);
        }
        self.begin_append(log, acks).map_err(PartitionError::code)
    }

    /// Reports the result of [`PartitionLog::append`] or [`PartitionLog::append_marker`]. With
    /// [`Acks::All`] one [`ProduceResponse`](super::ReplicationEffect::ProduceResponse) follows,
    /// also for a duplicate. O(replicas + log delayed operations), without allocation.
    ///
    /// # Errors
    /// [`LogWriteError`], if the log was not kept locked. No response follows.
    pub fn appended(
        &mut self,
        append: PendingAppend,
        log: &mut PartitionLog,
        appended: &Appended,
        now: Monotonic,
    ) -> Result<(), LogWriteError> {
        let (base_offset, last_offset) = (appended.offsets.start, appended.offsets.end - 1);
        if appended.is_duplicate {
            self.manager.duplicate(append, base_offset, last_offset, now)?;
        } else if append.base_offset() == base_offset {
            self.manager.appended(append, last_offset, now)?;
        } else {
            return Err(LogWriteError::Superseded);
        }
        self.copy_state_to(log);
        Ok(())
    }

    /// For a leader without followers that syncs its log after the appends: keeps the high watermark
    /// from passing `offset`, the first that awaits a sync. Call it before the append is reported,
    /// and after each sync, with `None` once nothing awaits one. O(1 + operations that complete).
    ///
    /// While the high watermark is held, each batch of `wire::dispatch` waits for it, whatever its
    /// `acks`, and no write times out.
    #[doc(hidden)]
    pub fn hold_high_watermark(
        &mut self,
        log: &mut PartitionLog,
        offset: Option<i64>,
        now: Monotonic,
    ) {
        if let Ok(key) = log.partition_key() {
            self.manager.hold_high_watermark(key, offset, now);
        }
        self.copy_state_to(log);
    }

    /// Reports that the sync for which the high watermark is [held](Self::hold_high_watermark) has
    /// failed. The waiting writes may be stored or not, so they get `REQUEST_TIMED_OUT`.
    #[doc(hidden)]
    pub fn sync_failed(&mut self, log: &PartitionLog) {
        if let Ok(key) = log.partition_key() {
            self.manager.time_out_operations(key);
        }
    }

    /// Handles `DeleteRecords`. One
    /// [`DeleteRecordsResponse`](super::ReplicationEffect::DeleteRecordsResponse) follows.
    ///
    /// # Errors
    /// As [`ReplicaManager::delete_records`](crate::partition::ReplicaManager::delete_records).
    pub fn delete_records(
        &mut self,
        request: RequestId,
        log: &mut PartitionLog,
        offset: i64,
        timeout_ms: i32,
        now: Monotonic,
    ) -> Result<(), PartitionError> {
        self.manager.delete_records(request, log.partition_key()?, offset, timeout_ms, now)?;
        self.copy_state_to(log);
        Ok(())
    }

    /// Raises the log start offset of a leader or a follower, before retention deletes records.
    ///
    /// # Errors
    /// [`PartitionError::NotOpen`]; [`PartitionError::OffsetOutOfRange`] if the offset is above the
    /// high watermark.
    pub fn advance_log_start_offset(
        &mut self,
        log: &mut PartitionLog,
        offset: i64,
    ) -> Result<(), PartitionError> {
        self.manager.advance_log_start_offset(log.partition_key()?, offset)?;
        let is_deletion = offset > log.start_offset();
        self.copy_state_to(log);
        // The next load cannot tell this from a start offset that came from another broker.
        if is_deletion && log.is_compacted_coordinators() && log.live_records.is_none() {
            log_deletion(log);
        }
        Ok(())
    }
}
