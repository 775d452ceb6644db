//! Advancing the log start offset, and compaction. Both stop at the high watermark.

use super::{Partition, ReplicationWait};
use crate::log::{self, Log};
use crate::sync::lock;
use kafka_coordination::ErrorCode;
use std::io;
use std::sync::MutexGuard;

impl Partition {
    /// Serves one partition of `DeleteRecords`. Store the checkpoints before the response.
    pub(crate) fn delete_records(
        &self,
        offset: i64,
        timeout_ms: i32,
    ) -> Result<ReplicationWait, ErrorCode> {
        let offset = self.check_deletion(offset)?;
        log::flush_for_start_offset(&self.log, offset).map_err(|it| log::storage_error(&it))?;
        let mut log = self.log_with_current_hwm();
        let replication_wait = self.replicas.delete_records(&mut log.state, offset, timeout_ms)?;
        // After an error, the next retention check deletes the remaining files.
        let _ = log.delete_below_start(self.replicas.timestamp());
        Ok(replication_wait)
    }

    /// Validates a partition of `DeleteRecords`, and returns the new log start offset.
    fn check_deletion(&self, offset: i64) -> Result<i64, ErrorCode> {
        let log = self.log_with_current_hwm();
        log.state.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
        log.deletion_offset(offset)
    }

    /// Deletes the records that exceed the retention size or time. The log start offset may have
    /// moved even if files cannot be deleted.
    pub(crate) fn enforce_retention(&self) -> io::Result<()> {
        let mut log = self.log_with_current_hwm();
        let start = log.start_offset_by_retention(self.replicas.timestamp());
        self.advance_start(&mut log, start)
    }

    /// Enforces only the retention size, after an append.
    pub(super) fn enforce_retention_bytes(&self, log: &mut Log) {
        if let Some(start) = log.start_offset_by_size(self.replicas.timestamp()) {
            // After an error, the next retention check deletes the remaining files.
            let _ = self.advance_start(log, Some(start));
        }
    }

    fn advance_start(&self, log: &mut Log, start: Option<i64>) -> io::Result<()> {
        if let Some(start) = start {
            // This fails for a removed partition, which keeps its log start offset.
            let _ =
                self.replicas.update(|it, _| it.advance_log_start_offset(&mut log.state, start));
        }
        log.delete_below_start(self.replicas.timestamp())
    }

    /// The dirty ratio, if the log is due for compaction.
    pub(crate) fn dirty_ratio_if_due(&self) -> Option<f64> {
        self.log_with_current_hwm().dirty_ratio_if_due(self.replicas.timestamp())
    }

    /// Runs a round of compaction if the log is due, and returns whether one has advanced.
    pub(crate) fn compact(&self) -> io::Result<bool> {
        let _compacting = lock(&self.compacting);
        self.replicas.cleaner.count(|| log::compact(&self.log, self.replicas.timestamp()))
    }

    /// Compacts a coordinator's log ahead of schedule, if it `is_due`. Most records in such a log
    /// are usually obsolete, so this frees space.
    pub(crate) fn reclaim(&self, is_due: fn(&Log) -> bool) -> io::Result<()> {
        let _compacting = lock(&self.compacting);
        let is_due = is_due(&self.log_with_current_hwm());
        let reclaim = || {
            let awaited = self.log().awaited();
            log::reclaim(&self.log, self.replicas.timestamp())?;
            // The cleaner has left out a segment with uncommitted batches, and nothing asks for it again.
            if awaited.is_some() {
                self.sync()?;
                log::reclaim(&self.log, self.replicas.timestamp())?;
            }
            Ok(true)
        };
        if is_due { self.replicas.cleaner.count(reclaim).map(drop) } else { Ok(()) }
    }

    /// Unlinks the deleted segments, fsyncs the sealed ones, and applies `flush.ms`.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let overdue = log::flush_if_overdue(&self.log);
        log::flush(&self.log).and(overdue)
    }

    /// Locks the log, and brings its high watermark up to date.
    pub(super) fn log_with_current_hwm(&self) -> MutexGuard<'_, Log> {
        let mut log = self.log();
        self.replicas.update(|replication, now| replication.sync(&mut log.state, now));
        log
    }
}
