//! Log writes: batching of a leader's records, and the host's reports that appends, flushes and
//! truncations are complete.

use super::mistakes::Call;
use super::voter_changes::LeaderOnlyState;
use super::{Context, Fatal, Replica};
use crate::codec::BATCH_HEADER_SIZE;
use crate::events::debug;
use crate::kraft::config::ReplicaConfig;
use crate::kraft::effect::ReplicaEffect;
use crate::kraft::log::{ControlRecord, LogVoters};
use crate::kraft::message::{BatchContent, LogBatch};
use crate::kraft::timer::Timer;
use crate::random::Random;
use crate::time::Monotonic;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use thiserror::Error;

/// Why records cannot be appended. None of them is appended then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReplicaAppendError {
    /// The replica does not lead in that epoch.
    #[error("the replica does not lead in epoch {epoch}")]
    NotLeader {
        /// The caller's epoch.
        epoch: i32,
    },
    /// The epoch is above the replica's.
    #[error("epoch {epoch} is still to come")]
    FutureEpoch {
        /// The caller's epoch.
        epoch: i32,
    },
    /// There are no records.
    #[error("there are no records")]
    Empty,
    /// Too many batches wait to be written.
    #[error("{waiting} batches wait to be written")]
    TooManyBatches {
        /// The number of waiting batches.
        waiting: usize,
    },
    /// The records do not fit into one batch, and are never split.
    #[error("{bytes} bytes of records do not fit into a batch of {limit}")]
    TooLarge {
        /// The size in bytes of a batch with just these records.
        bytes: usize,
        /// The maximum number of bytes of a batch.
        limit: usize,
    },
    /// The records' offsets would overflow `i64`.
    #[error("no offsets are left")]
    OffsetsExhausted,
}

/// The size of a record's attributes, timestamp delta (0), key length (null) and header count (0).
const RECORD_OVERHEAD: usize = 4;

/// The batch that is being filled.
#[derive(Clone, Debug)]
struct OpenBatch {
    base_offset: i64,
    records: Vec<Bytes>,
    bytes: usize,
}

/// The batches that a leader has yet to write in its epoch. Kafka: `BatchAccumulator`.
///
/// The records of one append go into one batch. Records from `prepare_append` are not written until
/// `schedule_append` is called, and they block all later records. Data appends are limited by the
/// number of completed batches and by the batch size; control batches are not.
#[derive(Clone, Debug)]
pub(super) struct Accumulator {
    epoch: i32,
    linger_ms: i64,
    max_batch_bytes: usize,
    max_batches: usize,
    next_offset: i64,
    open_batch: Option<OpenBatch>,
    completed_batches: VecDeque<LogBatch>,
    linger_timer: Option<Timer>,
    /// The first offset that is prepared but not scheduled. Batches that reach this offset are not
    /// drained.
    drain_offset: Option<i64>,
}

impl Accumulator {
    pub(super) fn new(epoch: i32, next_offset: i64, config: &ReplicaConfig) -> Self {
        Self {
            epoch,
            linger_ms: config.append_linger_ms.into(),
            max_batch_bytes: config.max_batch_bytes,
            max_batches: config.max_batches,
            next_offset,
            open_batch: None,
            completed_batches: VecDeque::new(),
            linger_timer: None,
            drain_offset: None,
        }
    }

    /// Accepts records, which are written once they are scheduled. Returns the offset of the last
    /// one.
    fn prepare(
        &mut self,
        epoch: i32,
        records: Vec<Bytes>,
        now: Monotonic,
    ) -> Result<i64, ReplicaAppendError> {
        if epoch < self.epoch {
            return Err(ReplicaAppendError::NotLeader { epoch });
        }
        if epoch > self.epoch {
            return Err(ReplicaAppendError::FutureEpoch { epoch });
        }
        if records.is_empty() {
            return Err(ReplicaAppendError::Empty);
        }
        let waiting = self.completed_batches.len();
        if waiting >= self.max_batches {
            return Err(ReplicaAppendError::TooManyBatches { waiting });
        }
        let next_offset = self.offset_after(records.len())?;

        let first_index = self.open_batch.as_ref().map_or(0, |open_batch| open_batch.records.len());
        let bytes = encoded_size(first_index, &records);
        let fits = self.open_batch.as_ref().is_none_or(|open_batch| {
            open_batch.bytes.saturating_add(bytes) <= self.max_batch_bytes
        });
        // In a new batch the offset deltas, and so the sizes, are smaller.
        let bytes_from_start = if fits { bytes } else { encoded_size(0, &records) };
        let new_batch_bytes = BATCH_HEADER_SIZE.saturating_add(bytes_from_start);
        if new_batch_bytes > self.max_batch_bytes {
            return Err(ReplicaAppendError::TooLarge {
                bytes: new_batch_bytes,
                limit: self.max_batch_bytes,
            });
        }
        if !fits {
            self.complete_batch();
        }

        self.drain_offset.get_or_insert(self.next_offset);
        match &mut self.open_batch {
            Some(open_batch) => {
                open_batch.records.extend(records);
                open_batch.bytes = open_batch.bytes.saturating_add(bytes);
            }
            None => {
                self.open_batch = Some(OpenBatch {
                    base_offset: self.next_offset,
                    records,
                    bytes: new_batch_bytes,
                });
            }
        }
        self.linger_timer.get_or_insert_with(|| Timer::new(self.linger_ms, now));
        self.next_offset = next_offset;
        Ok(next_offset.saturating_sub(1))
    }

    /// Allows all prepared records to be drained once the linger time has expired.
    const fn schedule(&mut self) {
        self.drain_offset = None;
    }

    pub(super) const fn has_unscheduled_records(&self) -> bool {
        self.drain_offset.is_some()
    }

    /// Queues a control batch, which is written as soon as all earlier batches are. Returns the
    /// offset of its last record.
    pub(super) fn append_control(
        &mut self,
        records: Vec<ControlRecord>,
    ) -> Result<i64, ReplicaAppendError> {
        if records.is_empty() {
            return Err(ReplicaAppendError::Empty);
        }
        let next_offset = self.offset_after(records.len())?;
        self.complete_batch();
        let base_offset = core::mem::replace(&mut self.next_offset, next_offset);
        let last_offset = next_offset.saturating_sub(1);
        self.completed_batches.push_back(LogBatch {
            base_offset,
            last_offset,
            epoch: self.epoch,
            content: BatchContent::Control(records),
        });
        Ok(last_offset)
    }

    fn offset_after(&self, records: usize) -> Result<i64, ReplicaAppendError> {
        let after =
            i64::try_from(records).ok().and_then(|count| self.next_offset.checked_add(count));
        after.ok_or(ReplicaAppendError::OffsetsExhausted)
    }

    /// Closes the open batch and queues it for writing.
    fn complete_batch(&mut self) {
        self.linger_timer = None;
        if let Some(OpenBatch { base_offset, records, .. }) = self.open_batch.take() {
            self.completed_batches.push_back(LogBatch {
                base_offset,
                last_offset: self.next_offset.saturating_sub(1),
                epoch: self.epoch,
                content: BatchContent::Records(records),
            });
        }
    }

    fn is_writable(&self, batch: &LogBatch) -> bool {
        self.drain_offset.is_none_or(|drain_offset| batch.last_offset < drain_offset)
    }

    /// Milliseconds until batches are due; [`i64::MAX`] if no batch is writable and
    /// the linger timer is not running.
    fn time_until_drain_ms(&self, now: Monotonic) -> i64 {
        if self.completed_batches.front().is_some_and(|batch| self.is_writable(batch)) {
            return 0;
        }
        self.linger_timer.map_or(i64::MAX, |timer| timer.remaining_ms(now))
    }

    /// Removes and returns the next completed batch, if it may be written now.
    fn pop_writable(&mut self) -> Option<LogBatch> {
        self.completed_batches.front().filter(|batch| self.is_writable(batch))?;
        self.completed_batches.pop_front()
    }
}

impl Replica {
    /// Accepts records of the state machine, to be written in one batch once
    /// [`schedule_append`](Self::schedule_append) is called. Returns the offset of the last record.
    ///
    /// If the leader changes, a record of the next leader may get that offset. So neither the high
    /// watermark nor an applied offset shows that these records are committed. They are committed
    /// when a [`Deliver`](ReplicaEffect::Deliver) has a batch with that offset **and this epoch**.
    /// If [`LeaderChanged`](ReplicaEffect::LeaderChanged) comes first, their outcome is unknown.
    ///
    /// Take `epoch` from the `LeaderChanged` that names this replica. [`epoch`](Self::epoch) and
    /// [`role`](Self::role) change earlier, while the state machine may still lack committed
    /// records, so a request that is checked against it then can be accepted twice.
    ///
    /// # Errors
    ///
    /// The replica does not lead in that epoch, or cannot accept the records; nothing changes.
    pub fn prepare_append(
        &mut self,
        epoch: i32,
        records: Vec<Bytes>,
        now: Monotonic,
    ) -> Result<i64, ReplicaAppendError> {
        let leader_state = self.leader_state.as_mut().filter(|_| self.fatal.is_none());
        let leader_state = leader_state.ok_or(ReplicaAppendError::NotLeader { epoch })?;
        let last_offset = leader_state.accumulator.prepare(epoch, records, now)?;
        self.next_poll = Some(now);
        Ok(last_offset)
    }

    /// Schedules the prepared records to be written within
    /// [`append_linger_ms`](ReplicaConfig::append_linger_ms).
    /// [`handle_timeout`](Self::handle_timeout) produces the effects.
    ///
    /// # Errors
    ///
    /// The replica does not lead.
    pub fn schedule_append(&mut self, now: Monotonic) -> Result<(), ReplicaAppendError> {
        self.host_calls.made(Call::ScheduleAppend);
        let epoch = self.quorum.epoch();
        let leader_state =
            self.leader_state.as_mut().ok_or(ReplicaAppendError::NotLeader { epoch })?;
        leader_state.accumulator.schedule();
        self.next_poll = Some(now);
        Ok(())
    }

    /// Writes the batches that are due. Returns the milliseconds until the next drain.
    pub(super) fn append_due_batches(&mut self, context: &mut Context<'_>) -> Result<i64, Fatal> {
        let now = context.now;
        debug_assert!(self.leader_state.is_some(), "only a leader appends");
        let Some(LeaderOnlyState { accumulator, .. }) = &mut self.leader_state else {
            return Ok(i64::MAX);
        };
        if accumulator.time_until_drain_ms(now) > 0 {
            return Ok(accumulator.time_until_drain_ms(now));
        }
        accumulator.complete_batch();
        let old_end_offset = self.log.end_offset();
        while let Some(batch) =
            self.leader_state.as_mut().and_then(|it| it.accumulator.pop_writable())
        {
            let (base_offset, end_offset) = (batch.base_offset, self.log.end_offset());
            if base_offset != end_offset || !self.record_appended_batch(&batch) {
                return Err(Fatal::Gap { base_offset, end_offset });
            }
            self.push_effect(ReplicaEffect::Append(batch));
        }
        let end_offset = self.log.end_offset();
        let voters = self.control_log.voters().clone();
        let new_high_watermark = self
            .existing_leader_mut()
            .and_then(|leader| leader.appended(end_offset, &voters).ok().flatten());
        self.flush();
        if let Some(high_watermark) = new_high_watermark {
            self.commit_as_leader(high_watermark, context)?;
        }
        if end_offset > old_end_offset {
            self.complete_delayed_fetches(context);
        }
        // No batch is open, and the others wait for `schedule_append`.
        Ok(i64::MAX)
    }

    /// Updates the control log and the log end offset for an appended batch. Returns whether the
    /// batch is valid.
    pub(super) fn record_appended_batch(&mut self, batch: &LogBatch) -> bool {
        let is_valid = match batch.control_records() {
            Some(records) => {
                let count = batch.last_offset.saturating_sub(batch.base_offset).saturating_add(1);
                let previous_voters = self.control_log.voters().clone();
                let is_valid = i64::try_from(records.len()) == Ok(count)
                    && self.control_log.on_control_batch(batch.base_offset, records).is_ok();
                self.log_if_voters_changed(&previous_voters);
                is_valid
            }
            None => self.control_log.on_data(batch.base_offset, batch.last_offset).is_ok(),
        };
        if is_valid {
            self.log.append(batch.last_offset, batch.epoch);
        }
        is_valid
    }

    /// Queues a `Flush` effect if the log has unflushed records.
    pub(super) fn flush(&mut self) {
        let end_offset = self.log.end_offset();
        if self.flushed_offset < end_offset {
            self.flush_requested_offset = end_offset;
            self.report_check.unreported_flushes += 1;
            self.push_effect(ReplicaEffect::Flush { end_offset });
        }
    }

    /// Reports that the log is durable up to `end_offset`, exclusive. Pass the offset of the
    /// [`Flush`](ReplicaEffect::Flush) effect.
    pub fn flushed(&mut self, end_offset: i64, random: &mut dyn Random, now: Monotonic) {
        self.host_calls.made(Call::Flushed);
        self.run_handler(now, random, |replica, context| {
            replica.check_flushed(end_offset, now);
            replica.flushed_offset =
                replica.flushed_offset.max(end_offset.min(replica.log.end_offset()));
            let flushed = replica.flushed_offset;
            if let Some(leader) = replica.leader_mut() {
                // The high watermark does not advance before the leader has appended a record in
                // its epoch.
                if let Ok(Some(high_watermark)) = leader.flushed(flushed) {
                    replica.commit_as_leader(high_watermark, context)?;
                }
            } else {
                replica.next_poll = Some(now);
            }
            Ok(())
        });
    }

    /// Queues a `Truncate` or `InstallSnapshot` effect. Until the host reports its completion, the
    /// log end offset and the voters are unknown.
    pub(super) fn start_log_change(&mut self, effect: ReplicaEffect) {
        self.pending_log_change = Some(effect.clone());
        self.push_effect(effect);
    }

    /// Reports that the log was truncated and ends at `end_offset`, which is at most the requested
    /// offset. Ignored unless the replica [waits for](Self::waits_for) a truncation.
    pub fn truncated(&mut self, end_offset: i64, random: &mut dyn Random, now: Monotonic) {
        self.host_calls.made(Call::Truncated);
        let Some(ReplicaEffect::Truncate { end_offset: requested }) = self.pending_log_change
        else {
            return debug!(end_offset, "unexpected truncation ignored");
        };
        self.run_handler(now, random, |replica, context| {
            replica.check_truncated(end_offset, requested, now);
            let (old_end_offset, previous_voters) =
                (replica.log.end_offset(), replica.control_log.voters().clone());
            if let Err(error) = replica.log.truncate_to(end_offset) {
                let (offset, high_watermark) = (error.offset, error.high_watermark);
                return Err(Fatal::Diverged { offset, high_watermark });
            }
            // Truncation may revert the voter set, and so change whether this replica is a voter.
            replica.control_log.truncate_to(end_offset);
            replica.record_truncation(old_end_offset);
            replica.log_if_voters_changed(&previous_voters);
            replica.flushed_offset = replica.flushed_offset.min(end_offset);
            replica.flush_requested_offset = replica.flush_requested_offset.min(end_offset);
            // An observer need not have flushed, but a voter may not fetch until it has.
            replica.flush_fetched_records();
            replica.finish_log_change(context);
            Ok(())
        });
    }

    /// Resumes polling after a truncation or a snapshot installation has completed.
    pub(super) fn finish_log_change(&mut self, context: &mut Context<'_>) {
        self.pending_log_change = None;
        self.next_poll = Some(context.now);
        let latest_voters = LogVoters::from(&self.control_log);
        self.quorum.on_log_change(latest_voters, &mut context.random, context.now);
    }
}

/// The encoded size of `records` in a batch that already holds `first_index` records.
fn encoded_size(first_index: usize, records: &[Bytes]) -> usize {
    let sizes = (first_index..).zip(records).map(|(index, value)| {
        let length = value.len();
        let body = RECORD_OVERHEAD
            .saturating_add(varint_size(index))
            .saturating_add(varint_size(length))
            .saturating_add(length);
        body.saturating_add(varint_size(body))
    });
    sizes.fold(0, usize::saturating_add)
}

/// The encoded size of a number as a zigzag varint.
const fn varint_size(number: usize) -> usize {
    let bits = (usize::BITS - number.leading_zeros()) as usize + 1;
    bits.div_ceil(7)
}
