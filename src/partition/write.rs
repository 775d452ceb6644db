//! The leader's writes: appends, and `DeleteRecords`.

use super::error::{LogWriteError, PartitionError};
use super::manager::{Context, ReplicaManager};
use super::purgatory::{DelayedOperation, DelayedOperationKind};
use super::state::{Partition, PartitionKey, Role};
use crate::request_id::RequestId;
use crate::time::Monotonic;
use core::ops::Range;

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a write waits for replication or does not")]
pub enum Acks {
    /// `acks=0` or `acks=1`: once the write is appended. No response effect follows.
    Leader,
    /// `acks=all`: once the write is committed. Exactly one
    /// [`Effect::ProduceResponse`](super::Effect::ProduceResponse) follows.
    All {
        /// The id for the response. The partitions of one request may share it.
        request: RequestId,
        /// The request timeout. With 0 or less, the write times out unless it is committed at once.
        timeout_ms: i32,
    },
}

impl Acks {
    /// Converts the fields of a `Produce` request.
    ///
    /// # Errors
    ///
    /// [`PartitionError::InvalidRequiredAcks`].
    pub const fn of_request(
        request: RequestId,
        acks: i16,
        timeout_ms: i32,
    ) -> Result<Self, PartitionError> {
        match acks {
            -1 => Ok(Self::All { request, timeout_ms }),
            0 | 1 => Ok(Self::Leader),
            _ => Err(PartitionError::InvalidRequiredAcks),
        }
    }
}

/// An append that the leader has validated, and the host has yet to write. Dropping it changes
/// nothing.
///
/// Until it is passed to [`ReplicaManager::appended`] or [`ReplicaManager::duplicate`], do not
/// begin another append to the partition or apply a partition registration to it. Holding the
/// log's lock ensures this.
#[derive(Debug)]
#[must_use = "pass it to `appended` once the records are in the log"]
pub struct PendingAppend {
    key: PartitionKey,
    leader_epoch: i32,
    base_offset: i64,
    acks: Acks,
}

impl PendingAppend {
    /// The offset of the first record.
    pub const fn base_offset(&self) -> i64 {
        self.base_offset
    }

    /// The partition leader epoch to write into each batch.
    pub const fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// Makes the write wait for its commit, whatever its `acks`.
    #[cfg(feature = "wire")]
    pub(crate) const fn await_commit(&mut self, request: RequestId) {
        self.acks = Acks::All { request, timeout_ms: i32::MAX };
    }

    fn is_current(&self, partition: &Partition) -> bool {
        partition.is_leader() && partition.leader_epoch == self.leader_epoch
    }
}

impl ReplicaManager {
    /// Decides whether the leader may append, and at which offset. O(replicas).
    ///
    /// A coordinator passes the leader epoch in which it was elected as `coordinator_epoch`, so
    /// that it cannot write in a later epoch. Pass `None` for a client's write.
    ///
    /// # Errors
    ///
    /// [`PartitionError::NotOpen`], [`PartitionError::NotLeader`]; for [`Acks::All`] also
    /// [`PartitionError::NotEnoughReplicas`] and [`PartitionError::TooManyDelayedOperations`].
    pub fn begin_append(
        &self,
        key: PartitionKey,
        acks: Acks,
        coordinator_epoch: Option<i32>,
    ) -> Result<PendingAppend, PartitionError> {
        let partition = self.partitions.get(key).ok_or(PartitionError::NotOpen)?;
        let leader_epoch = partition.leader_epoch;
        if !partition.is_leader() || coordinator_epoch.is_some_and(|epoch| epoch != leader_epoch) {
            return Err(PartitionError::NotLeader);
        }
        if acks != Acks::Leader {
            if partition.is_under_min_isr() {
                return Err(PartitionError::NotEnoughReplicas);
            }
            if self.cx.is_purgatory_full() {
                return Err(PartitionError::TooManyDelayedOperations);
            }
        }
        Ok(PendingAppend { key, leader_epoch, base_offset: partition.log.end_offset(), acks })
    }

    /// Reports that the records up to and including `last_offset` are in the log. They need not be
    /// flushed. O(replicas + log delayed operations), without allocation.
    ///
    /// # Errors
    ///
    /// See [`LogWriteError`]. No response follows.
    pub fn appended(
        &mut self,
        append: PendingAppend,
        last_offset: i64,
        now: Monotonic,
    ) -> Result<(), LogWriteError> {
        let base_offset = append.base_offset;
        let partition = self.partitions.get_mut(append.key);
        let partition = partition
            .filter(|it| append.is_current(it) && it.log.end_offset() == base_offset)
            .ok_or(LogWriteError::Superseded)?;
        if !(base_offset..i64::MAX).contains(&last_offset) {
            return Err(LogWriteError::InvalidOffsets { base_offset, last_offset });
        }
        if let Role::Leader(leader) = &mut partition.role {
            for follower in &mut leader.followers {
                follower.end_idle_period(self.cx.brokers.get(follower.broker));
            }
        }
        partition.track_changes(&mut self.cx.effects, |log, changes| {
            log.append(last_offset + 1, changes);
        });
        self.finish_append(append, base_offset..last_offset + 1, now);
        Ok(())
    }

    /// Reports that nothing was appended, because the batch is a duplicate of the batch with these
    /// offsets.
    ///
    /// With [`Acks::All`] the retry waits like the original, which may not be committed yet.
    /// O(replicas + delayed writes of the partition).
    ///
    /// # Errors
    ///
    /// See [`LogWriteError`]. No response follows.
    pub fn duplicate(
        &mut self,
        append: PendingAppend,
        base_offset: i64,
        last_offset: i64,
        now: Monotonic,
    ) -> Result<(), LogWriteError> {
        let partition = self.partitions.get(append.key);
        let partition =
            partition.filter(|it| append.is_current(it)).ok_or(LogWriteError::Superseded)?;
        if !(base_offset..partition.log.end_offset()).contains(&last_offset) {
            return Err(LogWriteError::InvalidOffsets { base_offset, last_offset });
        }
        self.finish_append(append, base_offset..last_offset + 1, now);
        Ok(())
    }

    /// Handles `DeleteRecords`: raises the log start offset to `offset`, or to the high watermark
    /// if `offset` is -1.
    ///
    /// One [`Effect::DeleteRecordsResponse`](super::Effect::DeleteRecordsResponse) follows when all
    /// live replicas have raised their log start offsets. If `max_delayed_operations` is reached,
    /// the records are still deleted, but the request does not wait. Before this call, reject
    /// requests for internal topics and for topics whose `cleanup.policy` is only `compact`.
    /// O(replicas + epochs + delayed deletions of the partition).
    ///
    /// # Errors
    ///
    /// [`PartitionError::NotOpen`], [`PartitionError::NotLeader`],
    /// [`PartitionError::OffsetOutOfRange`]. Respond with the low watermark -1.
    pub fn delete_records(
        &mut self,
        request: RequestId,
        key: PartitionKey,
        offset: i64,
        timeout_ms: i32,
        now: Monotonic,
    ) -> Result<(), PartitionError> {
        let partition = self.partitions.get_mut(key).ok_or(PartitionError::NotOpen)?;
        let leader = partition.leader().ok_or(PartitionError::NotLeader)?;
        let offset = match offset {
            -1 => partition.log.high_watermark(),
            ..-1 => return Err(PartitionError::OffsetOutOfRange),
            _ => offset,
        };
        let start_offset = offset.max(partition.log.start_offset());
        let initial_low_watermark = leader.low_watermark(start_offset, &self.cx.brokers);
        partition.track_changes(&mut self.cx.effects, |log, changes| {
            log.advance_start_offset(offset, changes)
        })?;

        let kind = DelayedOperationKind::DeleteRecords { initial_low_watermark };
        let operation = DelayedOperation { request, key, required_offset: offset, kind };
        let timeout_ms = if self.cx.is_purgatory_full() { 0 } else { timeout_ms };
        self.delay_operation(operation, timeout_ms, now);
        Ok(())
    }

    /// Raises the log start offset of a leader or a follower to `offset`; it never decreases. Call
    /// this before retention deletes records. O(epochs).
    ///
    /// # Errors
    ///
    /// [`PartitionError::NotOpen`]; [`PartitionError::OffsetOutOfRange`] if the offset is above the
    /// high watermark, since only committed records may be deleted.
    pub fn advance_log_start_offset(
        &mut self,
        key: PartitionKey,
        offset: i64,
    ) -> Result<(), PartitionError> {
        let partition = self.partitions.get_mut(key).ok_or(PartitionError::NotOpen)?;
        partition.track_changes(&mut self.cx.effects, |log, changes| {
            log.advance_start_offset(offset, changes)
        })?;
        partition.include_in_next_fetch(&mut self.cx);
        Ok(())
    }

    #[allow(clippy::needless_pass_by_value, reason = "an append is finished once")]
    fn finish_append(&mut self, append: PendingAppend, offsets: Range<i64>, now: Monotonic) {
        let PendingAppend { key, acks, .. } = append;
        if let Acks::All { request, timeout_ms } = acks {
            let kind = DelayedOperationKind::Produce { base_offset: offsets.start };
            let operation = DelayedOperation { request, key, required_offset: offsets.end, kind };
            self.delay_operation(operation, timeout_ms, now);
        } else if let Some(partition) = self.partitions.get_mut(key) {
            partition.update_watermarks(&mut self.cx, now);
        }
    }
}

impl Context {
    const fn is_purgatory_full(&self) -> bool {
        self.purgatory.len() >= self.config.max_delayed_operations as usize
    }
}
