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
