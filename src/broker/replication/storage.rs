//! A follower's appends and truncations, and the recovery of a log from its storage.

use super::Replication;
use super::caught_up::FetchTimes;
use super::fetcher::complete_batches;
use crate::broker::batch::LogError;
use crate::broker::checkpoint::Checkpoint;
use crate::broker::commit::Writes;
use crate::broker::log::PartitionLog;
use crate::codec::RecordBatch;
use crate::error_code::ErrorCode;
use crate::events::{debug, warn};
use crate::leader_epoch::EpochEntry;
use crate::partition::{LogOperation, LogUpdate, RemovalReason, ReplicaManager};
use crate::producer::EarlierBatches;
use crate::time::{Monotonic, Timestamp};
use crate::topic::{TopicIdPartition, TopicName};
use core::mem;

/// The stored batches and checkpoints of one partition (feature `cluster`).
///
/// An append need not be flushed. A truncation must be durable before the next append, and so must
/// the leader epochs and the checkpointed offsets that it lowers. Otherwise a power failure can
/// bring removed batches back under a later epoch, where the leader's check does not find them.
/// [`log`](crate::log#durability) has the other rules for a host with files.
pub trait LogStorage {
    /// Appends a fetched batch unchanged, regardless of its size. Its base offset may be above the
    /// log end offset. `log` has the state before the batch, for a checkpoint at the end of a
    /// segment.
    ///
    /// # Errors
    /// The batch is not stored. The follower backs off and fetches it again, so a full disk only
    /// pauses replication. The crate logs the error only at the debug level, so log the cause
    /// yourself.
    fn append(&mut self, batch: &RecordBatch<'_>, log: &PartitionLog) -> Result<(), ErrorCode>;

    /// Removes each batch that has a record at or above `end_offset`, and each checkpoint above
    /// `end_offset`.
    ///
    /// # Errors
    /// Nothing is removed. The follower backs off and tries again.
    fn truncate(&mut self, end_offset: i64) -> Result<(), ErrorCode>;

    /// Removes all batches and checkpoints. The log then starts at `start_offset`.
    ///
    /// # Errors
    /// Nothing is removed. The follower backs off and tries again.
    fn truncate_fully(&mut self, start_offset: i64) -> Result<(), ErrorCode>;

    /// Returns a checkpoint at or below `at_most`, if there is one. All batches after the
    /// checkpoint must still be stored.
    ///
    /// Keep a checkpoint at the first stored batch, or the producer state of deleted batches is
    /// lost. A checkpoint's aborted transactions are used only at startup.
    fn checkpoint(&mut self, at_most: i64) -> Option<Checkpoint>;

    /// Calls `each` with the stored batches from this offset on, in order, including any below the
    /// log start offset.
    ///
    /// Begin some megabytes earlier if you can. A snapshot that Kafka wrote has only the last batch of
    /// each producer, and a client may retry five. Batches below `offset` restore the other four, and
    /// change nothing else.
    ///
    /// Deviation: Kafka reads nothing below its snapshot, so such a retry is written a second time.
    ///
    /// # Errors
    /// The storage has failed.
    fn read_from(
        &mut self,
        offset: i64,
        each: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> Result<(), ErrorCode>;

    /// The log end offset, if it can be above the last batch that [`read_from`](Self::read_from)
    /// passes on: after an empty last segment that follows a gap, or after batches of the formats 0
    /// and 1. Without it those offsets would be used again. O(1).
    fn end_offset(&self) -> Option<i64> {
        None
    }
}

/// A pending append to a follower's log, or a pending truncation.
#[derive(Debug)]
#[must_use = "the partition is not fetched until this is passed to `PartitionLog::update`"]
pub struct FollowerUpdate<'a> {
    id: TopicIdPartition,
    topic: TopicName,
    update: LogUpdate,
    records: &'a [u8],
    times: Option<FetchTimes>,
}

impl<'a> FollowerUpdate<'a> {
    pub(super) fn new(update: LogUpdate, manager: &ReplicaManager) -> Option<Self> {
        let partition = manager.partition(update.key())?;
        let topic = partition.topic().clone();
        Some(Self { id: partition.id(), topic, update, records: &[], times: None })
    }

    pub(super) fn with_records(self, records: &'a [u8], times: FetchTimes) -> Self {
        Self { records, times: Some(times), ..self }
    }

    /// The topic id and the partition index.
    pub const fn id(&self) -> TopicIdPartition {
        self.id
    }

    /// The topic name.
    pub const fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// What the update does.
    pub const fn operation(&self) -> LogOperation {
        self.update.operation()
    }

    /// The leader epochs that begin in the appended batches. A host that does not recover epochs
    /// from its stored batches must store these epochs before the batches.
    pub fn new_epochs(&self) -> &[EpochEntry] {
        self.update.new_epochs()
    }
}

/// The result of [`PartitionLog::update`]. Keep the log locked until this value is passed to
/// [`Replication::log_updated`].
#[derive(Debug)]
#[must_use = "the partition is not fetched until this is passed to `Replication::log_updated`"]
pub struct UpdatedLog {
    update: LogUpdate,
    outcome: UpdateOutcome,
}

/// How much of a [`FollowerUpdate`] was applied to the log.
#[derive(Debug)]
enum UpdateOutcome {
    Complete,
    /// A batch was not appended; the batches before it were.
    Incomplete,
    /// The storage failed to truncate. The log is unchanged.
    Refused,
    /// The partition has a new leader epoch or has been removed. The log is unchanged.
    Superseded,
    /// The log and its storage may be inconsistent.
    Failed(ErrorCode),
}

impl PartitionLog {
    /// Rebuilds a log that is not open from its storage, at startup: from a checkpoint, and the
    /// batches after it. `high_watermark` is the value in `replication-offset-checkpoint`, which
    /// may be stale. O(bytes after the checkpoint).
    ///
    /// # Errors
    /// [`LogError`], if the storage fails or a batch is corrupt. The log is unchanged.
    pub fn recover(
        &mut self,
        storage: &mut impl LogStorage,
        start_offset: i64,
        high_watermark: i64,
        now: Timestamp,
    ) -> Result<(), LogError> {
        let high_watermark = high_watermark.max(start_offset);
        let (mut log, mut earlier) = self.restore_from(storage, high_watermark, now);
        let mut replay_result = Ok(());
        let checkpoint_offset = log.end_offset();
        let mut replay = |batch: &RecordBatch<'_>| {
            if log.end_offset() > checkpoint_offset
                || batch.header().last_offset() >= checkpoint_offset
            {
                log.replay(batch, now)?;
                // Each replayed transaction takes memory until the high watermark passes it.
                log.raise_high_watermark(high_watermark);
                return Ok(());
            }
            batch.check_checksum()?;
            earlier.push(&batch.producer_batch()?, &mut log.producers, now);
            Ok(())
        };
        let read_result = storage.read_from(checkpoint_offset, &mut |batch| {
            if replay_result.is_ok() {
                replay_result = replay(batch);
            }
        });
        read_result.map_err(|code| LogError::Storage { code }).and(replay_result)?;
        log.end_offset = log.end_offset.max(storage.end_offset().unwrap_or(0));
        log.producers.mark_restored();
        log.advance_start_offset(start_offset);
        log.advance_high_watermark(high_watermark);
        self.replace_with(log);
        Ok(())
    }

    /// Applies a follower's update to the storage, the producer state and the aborted transactions.
    /// O(batches); a truncation [recovers](Self::recover) the log.
    pub fn update(
        &mut self,
        update: FollowerUpdate<'_>,
        storage: &mut impl LogStorage,
        now: Timestamp,
    ) -> UpdatedLog {
        let FollowerUpdate { update, records, times, .. } = update;
        let is_current = self
            .replica
            .is_some_and(|it| (it.key, it.leader_epoch) == (update.key(), update.leader_epoch()));
        if !is_current {
            return UpdatedLog { update, outcome: UpdateOutcome::Superseded };
        }
        let (truncated, batch_count) = match update.operation() {
            LogOperation::Append { batches } => (Ok(()), batches),
            LogOperation::Truncate { end_offset } => {
                let end = end_offset.min(self.end_offset());
                // The leader cannot validate the records that would stay, nor send the markers of
                // their transactions. So their producer state must go with them.
                if self.start_offset() < end && end_offset <= update.leader_start_offset() {
                    (self.truncate_fully(storage, end), 0)
                } else {
                    (self.truncate(storage, end_offset, now), 0)
                }
            }
            LogOperation::TruncateFully { start_offset, batches } => {
                (self.truncate_fully(storage, start_offset), batches)
            }
        };
        if let Err(outcome) = truncated {
            // Only `debug`: the host knows the cause of its storage error, and the update is
            // retried after each backoff.
            if matches!(outcome, UpdateOutcome::Refused) {
                debug!(partition = ?self.partition(), "the storage has refused a truncation");
            } else {
                warn!(partition = ?self.partition(), ?outcome, "the log was not truncated");
            }
            return UpdatedLog { update, outcome };
        }
        let batches = || complete_batches(records).take(batch_count);
        let was_blank = self.is_blank();
        if !was_blank && batch_count > 0 {
            self.check_fetched(batches(), now);
        }
        let mut last = None;
        let appended = batches().try_for_each(|batch| {
            self.append_as_follower(&batch, now, |log| storage.append(&batch, log))
                .map(|()| last = Some(batch))
        });
        if let Some((last, high_watermark)) = last.zip(update.leader_high_watermark())
            && let Some(times) = times
        {
            self.note_fetched(&last, was_blank, high_watermark, times, now);
        }
        if let Err(error) = appended {
            if matches!(error, LogError::Storage { .. }) {
                debug!(partition = ?self.partition(), %error, "the storage has refused a batch");
            } else {
                warn!(partition = ?self.partition(), %error, "a fetched batch was not appended");
            }
            return UpdatedLog { update, outcome: UpdateOutcome::Incomplete };
        }
        UpdatedLog { update, outcome: UpdateOutcome::Complete }
    }

    fn truncate(
        &mut self,
        storage: &mut impl LogStorage,
        end_offset: i64,
        now: Timestamp,
    ) -> Result<(), UpdateOutcome> {
        if end_offset < self.start_offset() {
            return self.truncate_fully(storage, end_offset);
        }
        if end_offset < self.end_offset() {
            storage.truncate(end_offset).map_err(|_| UpdateOutcome::Refused)?;
            let mut aborted = mem::take(&mut self.aborted);
            self.high_watermark = self.high_watermark.min(end_offset);
            if let Err(error) = self.recover(storage, self.start_offset(), self.high_watermark, now)
            {
                // The high watermark now stays below the log end, so no checkpoint is released.
                (self.aborted, self.writes) = (aborted, Writes::Unknown);
                return Err(UpdateOutcome::Failed(error.code()));
            }
            aborted.truncate(aborted.partition_point(|it| it.last_offset < end_offset));
            // The last batch may end below `end_offset`, as in a compacted log.
            (self.aborted, self.end_offset) = (aborted, end_offset);
            self.check_invariants();
        }
        Ok(())
    }

    fn truncate_fully(
        &mut self,
        storage: &mut impl LogStorage,
        start_offset: i64,
    ) -> Result<(), UpdateOutcome> {
        storage.truncate_fully(start_offset).map_err(|_| UpdateOutcome::Refused)?;
        let mut log = Self::new(self.partition().clone(), self.producers.config().clone());
        log.advance_start_offset(start_offset);
        self.replace_with(log);
        Ok(())
    }

    /// Replaces the log's contents. It stays open, and the reads that have begun become stale.
    pub(super) fn replace_with(&mut self, mut log: Self) {
        (log.replica, log.compacted) = (self.replica, self.compacted.take());
        if let Some(compacted) = &mut log.compacted {
            compacted.truncated(log.end_offset);
        }
        *self = log;
    }

    /// Restores this log from the storage's latest checkpoint that is not corrupt. Returns an empty
    /// log if there is none.
    fn restore_from(
        &self,
        storage: &mut impl LogStorage,
        high_watermark: i64,
        now: Timestamp,
    ) -> (Self, EarlierBatches) {
        let (partition, config) = (self.partition(), self.producers.config());
        let mut at_most = high_watermark;
        while let Some(checkpoint) =
            storage.checkpoint(at_most).filter(|it| (0..=at_most).contains(&it.offset))
        {
            at_most = checkpoint.offset - 1;
            let earlier = EarlierBatches::new(&checkpoint.producers);
            match Self::restore(partition.clone(), config.clone(), checkpoint, high_watermark, now)
            {
                Ok(log) => return (log, earlier),
                Err(error) => warn!(?partition, %error, "checkpoint skipped"),
            }
        }
        (Self::new(partition.clone(), config.clone()), EarlierBatches::default())
    }
}

impl Replication {
    /// Reports the result of [`PartitionLog::update`]. O(log brokers).
    ///
    /// # Errors
    /// The log could not be recovered after a truncation. The partition is [removed](Self::remove),
    /// and `log` [needs recovery](PartitionLog::needs_recovery). Until then it releases no
    /// checkpoint, and cannot be opened. Its [producers](PartitionLog::producers) still have the
    /// removed batches, so store no snapshot of them.
    pub fn log_updated(
        &mut self,
        updated: UpdatedLog,
        log: &mut PartitionLog,
        now: Monotonic,
    ) -> Result<(), ErrorCode> {
        let UpdatedLog { update, outcome } = updated;
        let result = match outcome {
            UpdateOutcome::Complete => self.manager.log_updated(update),
            UpdateOutcome::Incomplete => {
                self.manager.log_partly_updated(update, log.end_offset(), now)
            }
            UpdateOutcome::Refused => {
                self.manager.log_update_refused(update, now);
                Ok(())
            }
            UpdateOutcome::Superseded => Ok(()),
            UpdateOutcome::Failed(error) => {
                self.remove(log, RemovalReason::StorageFailure);
                return Err(error);
            }
        };
        // After `close` there is no partition to report to.
        debug_assert!(result.is_ok() || self.partition(log).is_none(), "the log was kept locked");
        self.copy_state_to(log);
        Ok(())
    }
}
