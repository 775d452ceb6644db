//! The `LogStorage` through which `kafka_coordination` appends to a follower's log, truncates it,
//! and rebuilds its producer state.

use super::files::{LOG, Operation, SNAPSHOT, TXN_INDEX, extension};
use super::gaps::without_transaction;
use super::space::storage_error;
use super::{LocalLog, Log, RecoveryStats};
use crate::records::invalid;
use crate::storage::{Priority, disk};
use crate::tasks::block;
use kafka_coordination::broker::{
    AbortedTransaction, Checkpoint, FollowerUpdate, LogStorage, PartitionLog, UpdatedLog,
};
use kafka_coordination::partition::LogOperation;
use kafka_coordination::producer::{RecordBatch, Snapshot};
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;
use std::ops::ControlFlow;
use tracing::warn;

/// How much is read below the snapshot to restore the batches that producers may retry.
pub(super) const RETRY_WINDOW_BYTES: u64 = 16 << 20;

/// A [`LocalLog`] borrowed for one call into `kafka_coordination`.
pub(super) struct LocalLogStorage<'a> {
    local: &'a mut LocalLog,
    now: Timestamp,
    /// At startup, the transaction index, and the offset below which it is complete.
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) aborted_until: i64,
    pub(super) retry_window_bytes: u64,
    /// The offset of the producer snapshot that `checkpoint` returned last.
    loaded_snapshot: Option<i64>,
    /// The offset after the last batch of a producer in that snapshot.
    retries_end: i64,
    pub(super) stats: RecoveryStats,
    /// Why the replay has failed.
    pub(super) error: Option<io::Error>,
}

impl Log {
    /// Appends fetched batches or truncates, as `kafka_coordination` has decided in `update`.
    pub(crate) fn update(&mut self, update: FollowerUpdate<'_>, now: Timestamp) -> UpdatedLog {
        self.update_producer_limit();
        let Self { state, local } = self;
        let is_fast = match update.operation() {
            LogOperation::Append { .. } => true,
            LogOperation::Truncate { end_offset } => end_offset >= state.end_offset(),
            LogOperation::TruncateFully { .. } => false,
        };
        let apply = || state.update(update, &mut LocalLogStorage::new(local, now), now);
        let updated = if is_fast { apply() } else { block(apply) };
        // Nothing is served or stored from a state that no longer matches the files. The next leader
        // epoch recovers the log; a shutdown before that is not clean.
        local.is_closed |= state.needs_recovery();
        self.update_usage();
        updated
    }
}

impl<'a> LocalLogStorage<'a> {
    pub(super) fn new(local: &'a mut LocalLog, now: Timestamp) -> Self {
        Self {
            local,
            now,
            aborted: Vec::new(),
            aborted_until: i64::MAX,
            retry_window_bytes: RETRY_WINDOW_BYTES,
            loaded_snapshot: None,
            retries_end: 0,
            stats: RecoveryStats::default(),
            error: None,
        }
    }

    fn load_snapshot(&mut self, at_most: i64) -> io::Result<Option<Checkpoint>> {
        // `PartitionLog` calls again only if it could not load the previous snapshot.
        if let Some(offset) = self.loaded_snapshot.take() {
            self.quarantine_snapshot(offset, "its producers are inconsistent".to_owned());
        }
        while let Some(offset) = self.local.snapshot_to_load(at_most)
            && let Some(files) = &self.local.files
        {
            let bytes = disk::read(&files.path(offset, SNAPSHOT))?.unwrap_or_default();
            match Snapshot::parse(&bytes) {
                Ok(snapshot) => {
                    self.loaded_snapshot = Some(offset);
                    let last_offsets = snapshot.iter().map(|it| it.last_offset.min(offset - 1));
                    self.retries_end = last_offsets.max().map_or(0, |it| it + 1);
                    let (mut producers, aborted) =
                        (snapshot.iter().collect::<Vec<_>>(), self.aborted.clone());
                    if self.local.decided_until(offset)? > offset {
                        for entry in &mut producers {
                            entry.current_txn_first_offset = -1;
                        }
                    }
                    return Ok(Some(Checkpoint {
                        offset,
                        producers,
                        aborted_transactions: aborted,
                    }));
                }
                Err(error) => self.quarantine_snapshot(offset, error.to_string()),
            }
        }
        Ok(None)
    }

    fn replay(&mut self, offset: i64, each: &mut dyn FnMut(&RecordBatch<'_>)) -> io::Result<()> {
        let decided_until = self.local.decided_until(offset)?;
        self.local.segments.for_each_batch(offset, |summary, bytes| {
            summary.check_checksum(bytes).map_err(invalid)?;
            // The formats 0 and 1 have no producers.
            if let Some(first) = summary.base_offset {
                let batch = RecordBatch::read(bytes).map_err(invalid)?;
                match (first < decided_until).then(|| without_transaction(&batch)).flatten() {
                    Some(copy) => each(&RecordBatch::read(&copy).map_err(invalid)?),
                    None => each(&batch),
                }
            }
            self.stats.batches_replayed += 1;
            Ok(ControlFlow::Continue(()))
        })
    }

    fn quarantine_snapshot(&mut self, offset: i64, reason: String) {
        self.local.snapshots.offsets.remove(&offset);
        if let Some(files) = &mut self.local.files {
            files.queue([Operation::Quarantine(files.path(offset, SNAPSHOT), reason)]);
        }
    }
}

impl LogStorage for LocalLogStorage<'_> {
    fn append(&mut self, batch: &RecordBatch<'_>, log: &PartitionLog) -> Result<(), ErrorCode> {
        self.local.append_unchanged(batch, log, Priority::Normal, self.now)
    }

    fn truncate(&mut self, end_offset: i64) -> Result<(), ErrorCode> {
        self.local.truncate(end_offset, self.now).map_err(|error| storage_error(&error))
    }

    fn truncate_fully(&mut self, start_offset: i64) -> Result<(), ErrorCode> {
        self.local.truncate_fully(start_offset, self.now).map_err(|error| storage_error(&error))
    }

    fn checkpoint(&mut self, at_most: i64) -> Option<Checkpoint> {
        self.load_snapshot(at_most.min(self.aborted_until)).unwrap_or_else(|error| {
            self.error = Some(error);
            None
        })
    }

    fn read_from(
        &mut self,
        offset: i64,
        each: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> Result<(), ErrorCode> {
        self.stats.snapshots_loaded = self.loaded_snapshot.is_some().into();
        let end = self.retries_end.min(offset);
        if let Err(error) = self.local.read_for_retries(end, self.retry_window_bytes, each) {
            if disk::has_failed() {
                self.error = Some(error);
            } else {
                warn!("{error}. Only the last batch of some producers is recognized in a retry");
            }
        }
        if self.error.is_none() {
            self.error = self.replay(offset, each).err();
        }
        self.error.as_ref().map_or(Ok(()), |_| Err(ErrorCode::KafkaStorageError))
    }

    fn end_offset(&self) -> Option<i64> {
        Some(self.local.end())
    }
}

impl LocalLog {
    /// Removes the batches that have a record at or above `end_offset`. Files are deleted from the
    /// end, so a crash leaves a valid, partly truncated log.
    pub(super) fn truncate(&mut self, end_offset: i64, now: Timestamp) -> io::Result<()> {
        self.catch_up(Priority::Cleanup)?;
        let Some(segment) = self.segments.containing(end_offset) else {
            return self.truncate_fully(end_offset, now);
        };
        let truncated = segment.truncated(end_offset, &mut self.segments.lookup_reader(), now);
        let truncated = truncated.map_err(|error| self.segments.io_error(error))?;
        let (base, end) = (truncated.base_offset, truncated.next_offset());
        if end > end_offset {
            return Err(self.segments.damage(
                base,
                truncated.size_bytes,
                "a batch is out of order",
            ));
        }
        if end < self.start_offset {
            return self.truncate_fully(end_offset, now);
        }
        self.check_not_compacting(end)?;
        self.delete_snapshots(|offset| offset > end);
        let later = self.segments.remove(base + 1..i64::MAX);
        self.delete_files(later.into_iter().rev());
        self.adopt_rebuilt_indexes();
        let lengths = self.segments.truncate_active(truncated);
        if let Some(files) = &mut self.files {
            files.queue([Operation::Remove(files.path(base, TXN_INDEX))]);
            // A later segment that returned after the cut would follow a hole.
            files.sync_folder();
            files.queue(
                lengths.map(|(it, len)| Operation::Truncate(files.path(base, extension(it)), len)),
            );
            files.queue([Operation::Sync(files.path(base, LOG))]);
        }
        self.epochs.trim(self.start_offset, end);
        self.finish_truncation();
        // After an error, the files are changed before the next append.
        let _ = self.catch_up(Priority::Cleanup);
        Ok(())
    }

    /// Removes all batches. The log then starts at this offset.
    fn truncate_fully(&mut self, start_offset: i64, now: Timestamp) -> io::Result<()> {
        self.check_not_compacting(-1)?;
        self.files.as_mut().map_or(Ok(()), |files| files.prepare_append(Priority::Cleanup))?;
        self.restart_at(start_offset, now);
        self.finish_truncation();
        // After an error, the files are changed before the next append.
        let _ = self.catch_up(Priority::Cleanup);
        Ok(())
    }

    /// Replaces all segments with an empty one.
    pub(super) fn restart_at(&mut self, start_offset: i64, now: Timestamp) {
        self.delete_snapshots(|_| true);
        let bases = self.segments.remove(0..i64::MAX);
        self.delete_files(bases.into_iter().rev());
        self.begin_segment(start_offset, now);
        (self.start_offset, self.cleaner.first_dirty_offset) = (start_offset, None);
        self.epochs.clear();
    }

    fn check_not_compacting(&self, end: i64) -> io::Result<()> {
        if self.is_closed || self.cleaner.running_until.is_some_and(|until| end < until) {
            return Err(io::Error::other("a log cannot be truncated while it is compacted"));
        }
        Ok(())
    }

    /// No power failure may bring back a removed file or epoch once there are new records.
    fn finish_truncation(&mut self) {
        self.segments.generation += 1;
        self.queue_epochs();
        let base = self.segments.active_base();
        if let Some(files) = &mut self.files {
            files.forget_sealed_ends(|end| end > base);
            files.sync_folder();
        }
        self.lower_checkpoints();
        self.check_invariants(base);
    }

    /// Limits the offsets in the checkpoints to a log that may have become shorter.
    pub(super) fn lower_checkpoints(&mut self) {
        let (base, start, end) = (self.segments.active_base(), self.start_offset, self.end());
        let first_dirty = self.cleaner.first_dirty_offset.map(|it| it.min(base));
        self.cleaner.first_dirty_offset = first_dirty;
        let Some(files) = &mut self.files else { return };
        let recovery_point = files.recovery_point.min(base);
        files.recovery_point = recovery_point;
        // New batches at these offsets would count as flushed.
        files.flushed_offset = files.flushed_offset.min(end);
        files.lower_checkpoints(|it| {
            it.recovery_point = Some(recovery_point);
            // The cleaner may have kept the stored one lower.
            it.first_dirty = it.first_dirty.min(first_dirty);
            it.is_contiguous = false;
            it.log_start = Some(start).filter(|start| *start > 0);
            it.high_watermark = it.high_watermark.map(|offset| offset.min(end));
        });
    }
}
