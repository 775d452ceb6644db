//! Deleting the start of a log: by `retention.bytes`, by `retention.ms`, and for `DeleteRecords`.
//!
//! `PartitionLog` owns the log start offset. This module proposes a new value, never above the high
//! watermark. Once the log start offset has advanced, this module
//! [deletes](Log::delete_below_start) the segments below that offset.

use super::{LocalLog, Log};
use crate::storage::Priority;
use kafka_coordination::log::{LogConfig, expired_segments};
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;

impl LocalLog {
    /// The `retention.bytes` that each append enforces. The active segment stays until the next
    /// retention check, so that consumers can read what was just written.
    pub(super) fn eager_retention_bytes(&self) -> Option<u64> {
        let is_eager = self.config.has_max_size || self.files.is_none();
        let config = &self.config.topic;
        config.retention_bytes.filter(|_| is_eager && config.delete).map(|bytes| bytes.max(1))
    }
}

impl Log {
    /// The log start offset that the size requires after an append, if the offset has to advance.
    pub(crate) fn start_offset_by_size(&self, now: Timestamp) -> Option<i64> {
        let (segments, bytes) = (&self.local.segments, self.local.eager_retention_bytes()?);
        if segments.size_bytes() - segments.list().first()?.size_bytes < bytes {
            return None;
        }
        let mut config = self.local.config.topic;
        (config.retention_bytes, config.retention_ms) = (Some(bytes), None);
        self.start_offset_by(&config, now)
    }

    /// The log start offset that `retention.bytes` and `retention.ms` require, if the offset has to
    /// advance.
    pub(crate) fn start_offset_by_retention(&self, now: Timestamp) -> Option<i64> {
        self.start_offset_by(&self.local.config.topic, now)
    }

    fn start_offset_by(&self, config: &LogConfig, now: Timestamp) -> Option<i64> {
        let expired =
            expired_segments(self.local.segments.list(), self.state.offsets(), config, now);
        Some(expired.start_offset).filter(|start| *start > self.state.start_offset())
    }

    /// The offset below which a `DeleteRecords` request may delete the records.
    pub(crate) fn deletion_offset(&self, requested: i64) -> Result<i64, ErrorCode> {
        self.local.config.topic.deletion_offset(requested, self.state.high_watermark())
    }

    /// Whether `cleanup.policy` allows `DeleteRecords`.
    #[cfg(test)]
    pub(crate) const fn may_delete_records(&self) -> bool {
        self.local.config.topic.delete || !self.local.config.topic.compact
    }

    /// Whether the log start offset has advanced since the last deletion.
    pub(crate) fn has_records_below_start(&self) -> bool {
        self.local.start_offset < self.state.start_offset().min(self.local.end())
    }

    /// Notes the log start offset for the next checkpoint, and deletes the segments below it. After
    /// an error, or during a compaction, a later call deletes those that are left.
    pub(crate) fn delete_below_start(&mut self, now: Timestamp) -> io::Result<()> {
        let deleted = self.delete_segments_below_start(now);
        self.update_usage();
        self.local.check_invariants(self.local.start_offset);
        deleted
    }

    fn delete_segments_below_start(&mut self, now: Timestamp) -> io::Result<()> {
        let Self { state, local } = self;
        let start = state.start_offset().min(local.end());
        if start > local.start_offset {
            local.start_offset = start;
            local.epochs.trim(start, i64::MAX);
            if let Some(files) = &local.files {
                // A single node does not start if a power failure leaves this offset beyond the end.
                if local.resources.is_replicated || files.is_flushed_until(start) {
                    files.update_checkpoints(|it| it.log_start = Some(start));
                } else {
                    let paths = local.unflushed_through(start - 1, -1);
                    files.folder.checkpoints.raise_start_after_flush(
                        &files.partition,
                        start,
                        paths,
                    );
                }
            }
        }
        if local.cleaner.running_until.is_some() {
            return Ok(());
        }
        // The name of an empty segment preserves the log end offset once all records are deleted.
        // Unlike a roll, this needs no space for the indexes of the segment that is deleted.
        if start == local.end() && start > local.segments.active_base() {
            local.begin_segment(start, now);
        }
        let first = local.segments.containing(start).map_or(0, |it| it.base_offset);
        if first > local.segments.first_base() {
            if !local.snapshots.offsets.contains(&first) {
                // Some producers' state is only in the deleted records. A full disk must not keep
                // them from being deleted.
                let _ = local.take_snapshot(local.end(), state, Priority::Cleanup);
            }
            let bases = local.segments.remove(0..first);
            local.delete_files(bases);
            local.delete_snapshots(|offset| offset < first);
        }
        local.catch_up(Priority::Cleanup)
    }
}
