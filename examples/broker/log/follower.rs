//! The `LogStorage` through which `kafka_coordination` appends to a follower's log, truncates it,
//! and rebuilds its producer state.

use super::batches::parse;
use super::files::{LOG_EXTENSION, TXN_INDEX_EXTENSION};
use super::recovery::quarantine;
use super::segments::IndexedSegment;
use super::space::storage_error;
use super::{LocalLog, Log, RecoveryStats, replacement};
use crate::storage::{Priority, disk};
use bytes::Bytes;
use kafka_coordination::broker::{
    AbortedTransaction, Checkpoint, FollowerUpdate, LogStorage, PartitionLog, UpdatedLog,
};
use kafka_coordination::log::BatchSummary;
use kafka_coordination::partition::LogOperation;
use kafka_coordination::producer::{RecordBatch, Snapshot};
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;

/// A [`LocalLog`] borrowed for one call into `kafka_coordination`.
pub(super) struct LocalLogStorage<'a> {
    local: &'a mut LocalLog,
    /// The transaction index, for the `Checkpoint` that is loaded at startup. Otherwise empty.
    aborted: Vec<AbortedTransaction>,
    now: Timestamp,
    /// The high watermark of the fetch response whose batches are appended.
    leader_high_watermark: i64,
    /// The offset of the producer snapshot that `checkpoint` returned last.
    loaded_snapshot_offset: Option<i64>,
    batches_replayed: usize,
}

impl Log {
    /// Appends fetched batches or truncates, as `kafka_coordination` has decided in `update`.
    pub(crate) fn update(
        &mut self,
        update: FollowerUpdate<'_>,
        leader_high_watermark: i64,
        now: Timestamp,
    ) -> UpdatedLog {
        self.update_producer_limit();
        let Self { state, local } = self;
        let removes_records = matches!(
            update.operation(),
            LogOperation::Truncate { end_offset } if end_offset < state.end_offset()
        );
        let mut storage = LocalLogStorage {
            leader_high_watermark,
            ..LocalLogStorage::new(local, Vec::new(), now)
        };
        let updated = state.update(update, &mut storage, now);
        if removes_records {
            local.rewrite_active_txn_index(state);
        }
        local.update_txn_index(state);
        self.update_usage();
        updated
    }
}

impl<'a> LocalLogStorage<'a> {
    pub(super) const fn new(
        local: &'a mut LocalLog,
        aborted: Vec<AbortedTransaction>,
        now: Timestamp,
    ) -> Self {
        Self {
            local,
            aborted,
            now,
            leader_high_watermark: -1,
            loaded_snapshot_offset: None,
            batches_replayed: 0,
        }
    }

    /// Returns the counts of loaded snapshots and replayed batches.
    pub(super) fn recovery_stats(&self) -> RecoveryStats {
        let snapshots_loaded = usize::from(self.loaded_snapshot_offset.is_some());
        RecoveryStats {
            batches_replayed: self.batches_replayed,
            snapshots_loaded,
            truncated_bytes: 0,
        }
    }
}

impl LogStorage for LocalLogStorage<'_> {
    fn append(&mut self, batch: &RecordBatch<'_>, log: &PartitionLog) -> Result<(), ErrorCode> {
        let (size, header) = (batch.bytes().len(), batch.header());
        self.local.check_follower_space(size, header, self.leader_high_watermark, log)?;
        // A copy, so that the rest of the response does not stay in memory with the log.
        let bytes = Bytes::copy_from_slice(batch.bytes());
        self.local.append(bytes, header, log, Priority::Normal, self.now)
    }

    fn truncate(&mut self, end_offset: i64) -> Result<(), ErrorCode> {
        self.local.truncate(end_offset, self.now).map_err(|error| storage_error(&error))
    }

    fn truncate_fully(&mut self, start_offset: i64) -> Result<(), ErrorCode> {
        self.local.truncate_fully(start_offset, self.now).map_err(|error| storage_error(&error))
    }

    fn checkpoint(&mut self, at_most: i64) -> Option<Checkpoint> {
        let files = self.local.files.clone()?;
        // `PartitionLog` calls again only if it could not load the previous snapshot.
        if let Some(offset) = self.loaded_snapshot_offset.take() {
            self.local.snapshots.remove(&offset);
            let _ = quarantine(&files.snapshot(offset), "its producers are inconsistent");
        }
        loop {
            let offset = self.local.snapshot_to_load(at_most)?;
            // A compaction may have just deleted the snapshot.
            let bytes = disk::read(&files.snapshot(offset)).ok().flatten().unwrap_or_default();
            if let Ok(snapshot) = Snapshot::parse(&bytes) {
                self.loaded_snapshot_offset = Some(offset);
                let (producers, aborted) = (snapshot.iter().collect(), self.aborted.clone());
                return Some(Checkpoint { offset, producers, aborted_transactions: aborted });
            }
            self.local.snapshots.remove(&offset);
        }
    }

    fn read_from(
        &mut self,
        offset: i64,
        each: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> Result<(), ErrorCode> {
        let batches = &self.local.batches;
        for bytes in (batches.index_of(offset)..).map_while(|index| batches.get(index)) {
            each(&RecordBatch::read(&bytes).map_err(|error| error.code())?);
            self.batches_replayed += 1;
        }
        Ok(())
    }
}

impl LocalLog {
    /// Removes the batches that have a record at or above `end_offset`. Files are deleted from the
    /// end, so a crash leaves a valid, partly truncated log.
    fn truncate(&mut self, end_offset: i64, now: Timestamp) -> io::Result<()> {
        let Some(segment) = self.segments.base_containing(end_offset) else {
            return self.truncate_fully(end_offset, now);
        };
        let end = self.batches.end_below(end_offset).max(segment);
        if end < self.start() {
            return self.truncate_fully(end_offset, now);
        }
        self.begin_truncation(end)?;
        while let Some(last) = self.segments.active_base().filter(|last| *last > segment) {
            self.files.as_ref().map_or(Ok(()), |files| files.delete(last))?;
            self.batches.truncate(last);
            self.segments.replace(last..i64::MAX, None);
        }
        let removed = self.batches.size_within(end..i64::MAX) as u64;
        let len = self.segments.active_bytes().saturating_sub(removed);
        if let Some(files) = &self.files {
            disk::remove(&files.path(segment, TXN_INDEX_EXTENSION))?;
            disk::truncate(&files.path(segment, LOG_EXTENSION), len)?;
        }
        self.batches.truncate(end);
        // The batches below the log start offset are only in the file.
        let live = self.batches.read(segment, end, usize::MAX, false);
        let mut active = IndexedSegment::new(segment, now);
        active.segment.size_bytes = len - live.size as u64;
        for batch in live.chunks.iter().flat_map(parse) {
            active.append(&BatchSummary::from(&batch), &self.config.topic, now);
        }
        self.segments.replace(segment..i64::MAX, Some(active));
        (self.first_dirty_offset, self.is_half_truncated) =
            (self.first_dirty_offset.min(segment), false);
        self.epochs.trim(self.start(), end);
        // On failure the leader epoch checkpoint is written before the next batch.
        let _ = self.write_epochs(Priority::Cleanup);
        Ok(())
    }

    /// Removes all batches. The log then starts at this offset.
    pub(super) fn truncate_fully(&mut self, start_offset: i64, now: Timestamp) -> io::Result<()> {
        self.begin_truncation(-1)?;
        while let Some(last) = self.segments.active_base() {
            self.files.as_ref().map_or(Ok(()), |files| files.delete(last))?;
            self.segments.replace(last..i64::MAX, None);
        }
        self.batches.reset(start_offset);
        (self.first_dirty_offset, self.stored_start_offset) = (start_offset, start_offset);
        self.epochs.clear();
        if let Some(files) = &self.files {
            files.create(start_offset, Priority::Cleanup)?;
            files.write_start_offset(start_offset)?;
        }
        self.begin_segment(start_offset, now);
        self.is_half_truncated = false;
        // On failure the leader epoch checkpoint is written before the next batch.
        let _ = self.write_epochs(Priority::Cleanup);
        Ok(())
    }

    /// Deletes the producer snapshots above the new end, and completes an interrupted swap of
    /// compacted segments.
    fn begin_truncation(&mut self, end: i64) -> io::Result<()> {
        if self.is_closed || self.compacting_until.is_some_and(|until| end < until) {
            return Err(io::Error::other("a log cannot be truncated while it is compacted"));
        }
        if let Some(files) = self.files.as_ref().filter(|_| self.compacting_until.is_none()) {
            replacement::finish(files)?;
        }
        self.delete_snapshots(|offset| offset > end)?;
        self.segments.generation += 1;
        (self.unindexed_marker, self.is_half_truncated) = (None, true);
        Ok(())
    }
}
