//! Deleting the start of a log: by `retention.bytes`, by `retention.ms`, and for `DeleteRecords`.
//!
//! `PartitionLog` owns the log start offset. This module proposes a new value, never above the high
//! watermark. Once the log start offset has advanced, this module
//! [deletes](Log::delete_below_start) the records below that offset.

use super::space::storage_error;
use super::{LocalLog, Log};
use crate::storage::Priority;
use kafka_coordination::log::expired_segments;
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;

impl LocalLog {
    pub(super) const fn may_delete_records(&self) -> bool {
        self.config.topic.delete || !self.config.topic.compact
    }
}

impl Log {
    /// The log start offset that the maximum size requires, if the offset has to advance.
    pub(crate) fn start_offset_by_size(&self) -> Option<i64> {
        let start = self.local.batches.start_for_size(self.local.config.max_bytes?);
        Some(start.min(self.state.high_watermark())).filter(|start| *start > self.local.start())
    }

    /// The log start offset that `retention.bytes` and `retention.ms` require, if the offset has to
    /// advance.
    pub(crate) fn start_offset_by_retention(&mut self, now: Timestamp) -> Option<i64> {
        let by_size = self.start_offset_by_size();
        let (segments, config) = (self.local.live_segments(), &self.local.config.topic);
        let expired = expired_segments(&segments, self.state.offsets(), config, now);
        if expired.count == 0 {
            return by_size;
        }
        // Take a producer snapshot: some producers' state is only in the records to be deleted.
        self.local.snapshot_and_prune(&self.state);
        by_size.max(Some(expired.start_offset))
    }

    /// Whether `cleanup.policy` allows `DeleteRecords`.
    pub(crate) const fn may_delete_records(&self) -> bool {
        self.local.may_delete_records()
    }

    /// Persists the log start offset, if the files have records below it. They would return after a
    /// restart with a longer retention.
    pub(crate) fn store_start_offset(&mut self) -> Result<(), ErrorCode> {
        let start = self.state.start_offset();
        let has_earlier_records = self.local.segments.containing(start - 1).is_some();
        if has_earlier_records { self.persist_start_offset(start) } else { Ok(()) }
    }

    /// Persists a log start offset that retention would not recompute after a restart.
    pub(crate) fn persist_start_offset(&mut self, offset: i64) -> Result<(), ErrorCode> {
        let local = &mut self.local;
        let offset = offset.min(local.end());
        // Retention may have advanced the in-memory start offset past `offset` but failed to delete
        // the files.
        if offset <= local.stored_start_offset {
            return Ok(());
        }
        local.snapshot_and_prune(&self.state);
        let stored = local.files.as_ref().map_or(Ok(()), |files| files.write_start_offset(offset));
        stored.map_err(|error| storage_error(&error))?;
        local.stored_start_offset = offset;
        Ok(())
    }

    /// Whether records below the log start offset are still in memory.
    pub(crate) fn has_records_below_start(&self) -> bool {
        self.local.start() < self.state.start_offset().min(self.local.end())
    }

    /// Drops the batches below the log start offset from memory, and then deletes their segments.
    /// After an error the next call deletes the files that are left.
    pub(crate) fn delete_below_start(&mut self, now: Timestamp) -> io::Result<()> {
        let start = self.state.start_offset().min(self.local.end());
        self.local.batches.advance_start_offset(start);
        self.local.epochs.trim(start, i64::MAX);
        self.update_usage();
        let local = &mut self.local;
        local.delete_old_segments()?;
        if start == local.end() && local.segments.active_bytes() > 0 && !local.is_closed {
            // Roll an empty segment, whose name preserves the log end offset once all records are
            // deleted.
            local.roll(&self.state, Priority::Cleanup, now)?;
            local.delete_old_segments()?;
        }
        Ok(())
    }
}
