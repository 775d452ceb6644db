//! The batches that are appended to logs, and that the host's storage has yet to confirm.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;

use super::batch::{LogBatch, LogError, OwnedBatch};
use super::commit::Writes;
use super::identity::LogId;
use super::log::PartitionLog;
use crate::error_code::ErrorCode;
use crate::events::{error, warn};
use crate::sort::sort_by;
use crate::topic::TopicPartition;

/// The batches that wait for asynchronous storage, such as an object store. One queue serves any
/// number of logs, those of the coordinators included, so that one write carries all their batches.
///
/// | when | call |
/// | --- | --- |
/// | a log is created or recovered | [`open`](Self::open) |
/// | a log or a shard asks for a `store` | [`push`](Self::push) |
/// | the storage can take a write | [`next_write`](Self::next_write). Several may be in flight |
/// | the storage confirms a write | [`stored`](Self::stored) |
/// | a write fails, or its outcome is unknown | repeat it, if that cannot store it twice. Otherwise [`failed`](Self::failed) |
/// | a partition is deleted, or moves to another broker | [`close`](Self::close) |
///
/// A batch is committed when its write and all earlier writes are stored. Only the queue moves the
/// high watermark of its logs, and every response waits for that: also with `acks=1`, and for a
/// duplicate of a queued batch. With `acks=0` nothing waits.
///
/// If logs have locks of their own, take the queue's lock last: `push` runs under a log's.
///
/// The host also has these duties:
///
/// - A full queue refuses batches, which reorders or loses the records of a producer without
///   idempotence. So let a `Produce` wait for room before its append, as `wire::standalone` does. Let it
///   also wait while a write is overdue, or an outage queues each retry.
/// - A request that is cancelled must not cancel a write. So write in a task of its own.
/// - Once you report a write as stored, clients may fetch its batches. So add them to your index first.
///   After the report, poll whatever waits for an updated log: its shard, its `Call::Commit`s, its
///   fetches and its markers.
/// - After a failed write, a log may report [`needs_recovery`](PartitionLog::needs_recovery). Replace
///   that log, and rebuild your index of it. A write that was dropped may produce no update, so check
///   `needs_recovery` also while nothing is written.
/// - Before a broker takes over a partition, fence the former owner in the storage. None of that owner's
///   writes may appear later. If one of its writes is missing, ignore all that follow it.
/// - [`LocalProducerIds::take`](super::LocalProducerIds::take) and `SegmentReader` block while they use the
///   storage. Take producer ids from [`ProducerIds`](crate::producer::ProducerIds) instead, and store the
///   end of each block of ids before you pass the block to it.
///
/// ```
/// use kafka_coordination::broker::{LogValidator, PartitionLog, ValidBatch, WriteQueue};
/// use kafka_coordination::producer::{BatchHeader, ProducerConnection, encode_records};
/// use kafka_coordination::{Timestamp, TopicId, TopicPartition};
///
/// let mut queue = WriteQueue::new(64 << 20);
/// let mut log = PartitionLog::new(TopicPartition::new("orders", 0), Default::default());
/// queue.open(&mut log, 0)?;
///
/// let now = Timestamp::from_millis(1_700_000_000_000);
/// let records = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;
/// let mut connection = ProducerConnection::new();
/// let mut request = connection.begin_request(12)?;
/// let checked = request.check(TopicId::ZERO, Some("orders"), 0, records.clone())?;
/// let mut client = checked.validate(&LogValidator::default(), now, &mut |_, _| None)?;
/// let batch = ValidBatch::from(&client);
/// let appended = log.append(&batch, client.attempt(), None, now, |batch| queue.push(batch))?;
/// assert_eq!(appended.poll(&log), None);
///
/// let write = queue.next_write(8 << 20).unwrap();
/// let object: Vec<_> = write.batches().iter().flat_map(|batch| batch.parts()).collect();
/// assert_eq!(object.concat().len(), records.len());
/// // The host awaits the put here, without a lock.
/// for update in queue.stored(write) {
///     update.apply(&mut log);
/// }
/// assert_eq!(appended.poll(&log), Some(Ok(())));
/// client.take_receipt().confirm();
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct WriteQueue {
    max_bytes: usize,
    /// The size of the batches in `queued` and `in_flight`.
    size: Size,
    logs: BTreeMap<TopicPartition, OpenLog>,
    /// The batches that no write has yet, in the order of their appends.
    queued: VecDeque<OwnedBatch>,
    /// The writes that are not committed, in order. The first is not stored.
    in_flight: VecDeque<InFlight>,
    /// The updates from a dropped write that `open` has found. The next result returns them.
    unreported: Vec<QueueUpdate>,
}

/// The size of batches. The two kinds are limited separately, so that producers cannot keep a
/// transaction from ending or a group from committing.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    produced_bytes: usize,
    coordinator_bytes: usize,
}

impl Size {
    const fn of_kind(&mut self, is_produced: bool) -> &mut usize {
        if is_produced { &mut self.produced_bytes } else { &mut self.coordinator_bytes }
    }
}

#[derive(Debug)]
struct OpenLog {
    id: LogId,
    /// The end of the batches that are committed, and of those that were pushed.
    stored_offset: i64,
    end_offset: i64,
    /// The end of the partition's batches that were ever discarded.
    discarded_end_offset: i64,
    state: LogState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogState {
    Open,
    /// The log is removed with its last batch.
    Closing,
    /// Batches of the log were discarded. It stays, so that its successor can be checked.
    Failed,
}

impl OpenLog {
    const fn has_uncommitted(&self) -> bool {
        self.stored_offset < self.end_offset
    }
}

#[derive(Debug)]
struct InFlight {
    /// Identifies the [`QueuedWrite`], and tells whether the host still has it.
    token: Weak<()>,
    is_stored: bool,
    size: Size,
    end_offsets: Vec<(TopicPartition, i64)>,
}

/// Batches of a [`WriteQueue`] that the host stores together. Pass it back to
/// [`stored`](WriteQueue::stored) or [`failed`](WriteQueue::failed). A write that is dropped counts
/// as failed: its logs [need recovery](PartitionLog::needs_recovery) at once. The queue discards its
/// batches when one of these logs is replaced, or a later write is reported. Until then they count
/// against its size, so closing these logs does not make room in a full queue.
#[derive(Debug)]
#[must_use = "no later batch is committed until this write is reported"]
pub struct QueuedWrite {
    token: Arc<()>,
    batches: Vec<OwnedBatch>,
    /// The logs of the batches, until the write is reported.
    logs: Vec<LogId>,
}

impl Drop for QueuedWrite {
    fn drop(&mut self) {
        self.logs.iter().for_each(LogId::mark_failed);
    }
}

impl QueuedWrite {
    /// At least one batch, sorted by partition and offset.
    pub fn batches(&self) -> &[OwnedBatch] {
        &self.batches
    }
}

/// What the result of a write means for one log. [Apply](Self::apply) it, then poll the log's shard
/// and all that waits for the log. Updates may be applied late, and in any order.
#[derive(Debug)]
#[must_use = "the log's requests wait until this is applied"]
pub struct QueueUpdate {
    partition: TopicPartition,
    log: LogId,
    /// `None` if batches of the log were discarded.
    high_watermark: Option<i64>,
}

impl QueueUpdate {
    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Advances the log's high watermark. After a failed write, ends its leadership instead: its
    /// waits fail, its shard closes, and it [needs recovery](PartitionLog::needs_recovery). A log
    /// that has replaced the update's stays unchanged. O(1).
    pub fn apply(self, log: &mut PartitionLog) {
        if *log.partition() != self.partition {
            let (partition, expected) = (log.partition(), &self.partition);
            error!(%partition, %expected, "an update was applied to the wrong partition");
        } else if log.id == self.log {
            match self.high_watermark {
                Some(offset) => log.raise_high_watermark(offset),
                None => log.require_recovery(),
            }
        }
    }
}

impl WriteQueue {
    /// Creates a queue that refuses produced batches while it holds `max_bytes` of them, in flight
    /// or not. Markers and the coordinators' batches have as much room again.
    ///
    /// A batch counts with its own size, though it keeps the whole buffer of its request in memory.
    /// So limit the requests' buffers too, until they are freed: with `acks=0` or after a timeout,
    /// that is later than the end of the request. `Bytes::from_owner` can hold a permit that long.
    pub fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes: max_bytes.max(1),
            size: Size::default(),
            logs: BTreeMap::new(),
            queued: VecDeque::new(),
            in_flight: VecDeque::new(),
            unreported: Vec::new(),
        }
    }

    /// Makes a new or recovered log the leader in `leader_epoch`, and commits all that it has
    /// replayed. Its batches must go to [`push`](Self::push) from now on. O(log logs).
    ///
    /// If the first batches are deleted and no checkpoint covers them, [advance the start
    /// offset](PartitionLog::advance_start_offset) before the replay. The storage must have every
    /// batch from that offset on, also below a checkpoint: a fetch that misses one fails. Otherwise
    /// use [`open_compacted`](Self::open_compacted).
    ///
    /// A replay that lacks its last batches looks complete, unless this queue has committed them.
    /// The host must know where its storage ends.
    ///
    /// # Errors
    /// [`LogError::Invalid`], and nothing changes, if:
    /// - the replay has skipped offsets, as after a lost write whose successor was stored,
    /// - the leader epochs of the replay fall, as when it has a discarded write, or exceed `leader_epoch`,
    /// - the log lacks batches that this queue has committed,
    /// - the partition's previous log still has batches in this queue, or
    /// - the log has been opened before.
    pub fn open(&mut self, log: &mut PartitionLog, leader_epoch: i32) -> Result<(), LogError> {
        log.check_no_gap()?;
        log.stored_batches.check_epochs(leader_epoch)?;
        self.open_compacted(log, leader_epoch)?;
        let count = log.end_offset - log.start_offset();
        log.stored_offsets.get_or_insert(count);
        log.stored_batches.set_complete(log.start_offset()..log.end_offset);
        Ok(())
    }

    /// Like [`open`](Self::open), for a log in which compaction may have left gaps. The host must
    /// then know by itself that no write is missing, and that none is a discarded one.
    ///
    /// # Errors
    /// As for `open`, except that neither the offsets nor the leader epochs of the replay are checked.
    pub fn open_compacted(
        &mut self,
        log: &mut PartitionLog,
        leader_epoch: i32,
    ) -> Result<(), LogError> {
        if !matches!(log.writes, Writes::Direct) || log.is_replicated() {
            return Err(LogError::misuse("only a new or recovered log can be opened"));
        }
        if let Some(previous) = self.logs.get(log.partition()) {
            if previous.has_uncommitted() && !previous.id.has_failed() {
                return Err(LogError::misuse("the partition's previous log has queued batches"));
            } else if log.end_offset() < previous.stored_offset {
                return Err(LogError::misuse("the log lacks committed batches"));
            } else if previous.has_uncommitted() {
                // The dropped write's offsets are used again, so nothing behind it may be committed.
                let updates = self.discard_dropped();
                self.unreported.extend(updates);
            }
        }
        let end_offset = log.end_offset();
        let discarded_end_offset =
            self.logs.get(log.partition()).map_or(0, |it| it.discarded_end_offset);
        let open = OpenLog {
            id: log.id.clone(),
            stored_offset: end_offset,
            end_offset,
            discarded_end_offset,
            state: LogState::Open,
        };
        log.stored_batches.set_discarded(discarded_end_offset);
        self.logs.insert(log.partition().clone(), open);
        log.raise_high_watermark(end_offset);
        log.set_leader_epoch(Some(leader_epoch));
        (log.writes, log.has_gap) = (Writes::Queued, false);
        Ok(())
    }

    /// Ends the log's leadership. Its queued batches are still written, and until then no other log
    /// of the partition can be opened. O(log logs).
    pub fn close(&mut self, log: &mut PartitionLog) {
        let Some(open) = self.logs.get_mut(log.partition()).filter(|it| it.id == log.id) else {
            return;
        };
        open.state = LogState::Closing;
        if !open.has_uncommitted() {
            self.logs.remove(log.partition());
        }
        log.set_leader_epoch(None);
    }

    /// Queues a batch: pass `|batch| queue.push(batch)` as the `store` of an append or a poll.
    /// O(log logs). Records that `wire::dispatch` has validated, or that [have their
    /// buffer](super::ValidBatch::with_buffer), are not copied.
    ///
    /// # Errors
    /// `NOT_ENOUGH_REPLICAS` if the queue is full, which clients and coordinators retry. A producer
    /// without idempotence then has its records reordered, and with `acks=0` lost. So let a `Produce`
    /// wait before its append while [`size_bytes`](Self::size_bytes) is at the limit.
    /// `NOT_LEADER_OR_FOLLOWER` after a failed write of the log. `UNKNOWN_SERVER_ERROR`, with an
    /// error event, if the log is not open in this queue or an earlier batch has bypassed it.
    pub fn push(&mut self, batch: &LogBatch<'_>) -> Result<(), ErrorCode> {
        let (log, offsets) = (batch.log(), batch.offsets());
        let partition = log.partition();
        let Some(open) = self.logs.get_mut(partition).filter(|it| it.id == log.id) else {
            error!(%partition, "batch refused: pass its log to WriteQueue::open");
            return Err(ErrorCode::UnknownServerError);
        };
        if open.state != LogState::Open {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if offsets.start != open.end_offset {
            let offset = open.end_offset;
            error!(%partition, offset, "batch refused: an earlier one has bypassed the write queue");
            return Err(ErrorCode::UnknownServerError);
        }
        let bytes = self.size.of_kind(batch.is_produced);
        if *bytes >= self.max_bytes {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        let batch = OwnedBatch::new(batch);
        *bytes += batch.size_bytes();
        open.end_offset = offsets.end;
        self.queued.push_back(batch);
        Ok(())
    }

    /// The size of the batches that no write has yet, and of those in flight. O(1).
    pub const fn size_bytes(&self) -> usize {
        self.size.produced_bytes + self.size.coordinator_bytes
    }

    /// Whether [`push`](Self::push) would take a produced batch, of any size. O(1).
    #[cfg(feature = "wire")]
    pub(crate) const fn has_room_for_producers(&self) -> bool {
        self.size.produced_bytes < self.max_bytes
    }

    /// Whether [`next_write`](Self::next_write) would return a write. O(1).
    pub fn has_write(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Takes the oldest batches, up to `max_bytes` but at least one. O(n log n) in these.
    pub fn next_write(&mut self, max_bytes: usize) -> Option<QueuedWrite> {
        let (mut size, mut room) = (Size::default(), max_bytes);
        let mut count = 0;
        for batch in &self.queued {
            if count > 0 && batch.size_bytes() > room {
                break;
            }
            room = room.saturating_sub(batch.size_bytes());
            *size.of_kind(batch.is_produced) += batch.size_bytes();
            count += 1;
        }
        if count == 0 {
            return None;
        }
        let mut batches: Vec<_> = self.queued.drain(..count).collect();
        sort_by(&mut batches, |a, b| a.partition().cmp(b.partition()));
        let by_log = batches.chunk_by(|a, b| a.partition() == b.partition());
        let last_batches = by_log.filter_map(<[_]>::last);
        let end_offsets = last_batches.map(|it| (it.partition().clone(), it.offsets().end));
        let end_offsets: Vec<_> = end_offsets.collect();
        let logs = end_offsets.iter().filter_map(|(partition, _)| self.logs.get(partition));
        let logs = logs.map(|it| it.id.clone()).collect();
        let token = Arc::new(());
        self.in_flight.push_back(InFlight {
            token: Arc::downgrade(&token),
            is_stored: false,
            size,
            end_offsets,
        });
        Some(QueuedWrite { token, batches, logs })
    }

    /// Reports that a write is durable, and that fetches can read its batches. Returns the updates
    /// of the logs whose batches are now committed: none while an earlier write is in flight.
    /// O(writes in flight), plus O(log logs) for each update.
    ///
    /// A write that was [discarded](Self::failed) meanwhile commits nothing, and logs a warning.
    /// Other batches may have its offsets by now, so do not index it for fetches.
    #[must_use = "the logs' requests wait until the updates are applied"]
    pub fn stored(&mut self, write: QueuedWrite) -> Vec<QueueUpdate> {
        let mut updates = core::mem::take(&mut self.unreported);
        let Some(in_flight) = self.report(write) else {
            warn!("a discarded write was stored: do not index its batches");
            return updates;
        };
        in_flight.is_stored = true;
        let count = self.in_flight.iter().take_while(|it| it.is_stored).count();
        let mut end_offsets = Vec::new();
        for mut committed in self.in_flight.drain(..count).rev() {
            self.size.produced_bytes -= committed.size.produced_bytes;
            self.size.coordinator_bytes -= committed.size.coordinator_bytes;
            if end_offsets.is_empty() {
                end_offsets = committed.end_offsets;
            } else {
                end_offsets.append(&mut committed.end_offsets);
            }
        }
        // Each log gets one update, with the offset of the latest write.
        sort_by(&mut end_offsets, |a, b| a.0.cmp(&b.0));
        end_offsets.dedup_by(|a, b| a.0 == b.0);
        updates.extend(end_offsets.into_iter().filter_map(|(it, offset)| self.commit(it, offset)));
        if self.in_flight.front().is_some_and(|it| it.token.strong_count() == 0) {
            updates.extend(self.discard_dropped());
        }
        updates
    }

    /// Reports that a write has failed, or that its outcome stays unknown. Later batches may depend
    /// on it, so the queue discards all that is not committed, and ignores the results of the other
    /// writes in flight. Returns the updates of the logs that had such a batch. O(logs + batches).
    ///
    /// Before these logs are recovered, fence the storage as against a former owner: no discarded
    /// write may appear after the recovery has read. The recovery may include discarded writes, up
    /// to the first that is missing. No later one may be replayed, then or ever.
    ///
    /// If a fetch reads a discarded batch in place of a later one, it gets `KAFKA_STORAGE_ERROR`.
    /// Within one leader epoch that is noticed only for the first 1,024 batches after the recovery,
    /// and not by the next recovery. So prefer a higher epoch, and store it: the epoch of a partition
    /// must never fall, also across restarts.
    #[must_use = "the logs' requests wait until the updates are applied"]
    pub fn failed(&mut self, write: QueuedWrite) -> Vec<QueueUpdate> {
        let mut updates = core::mem::take(&mut self.unreported);
        if self.report(write).is_some() {
            updates.extend(self.discard());
        }
        updates
    }

    /// Takes a write back from the host. `None` if it was discarded.
    fn report(&mut self, mut write: QueuedWrite) -> Option<&mut InFlight> {
        write.logs.clear();
        self.in_flight.iter_mut().find(|it| it.token.as_ptr() == Arc::as_ptr(&write.token))
    }

    fn commit(&mut self, partition: TopicPartition, offset: i64) -> Option<QueueUpdate> {
        let open = self.logs.get_mut(&partition)?;
        open.stored_offset = offset;
        let log = open.id.clone();
        if open.state == LogState::Closing && offset == open.end_offset {
            self.logs.remove(&partition);
        }
        Some(QueueUpdate { partition, log, high_watermark: Some(offset) })
    }

    fn discard_dropped(&mut self) -> Vec<QueueUpdate> {
        error!("a write was dropped: pass it to WriteQueue::stored or WriteQueue::failed");
        self.discard()
    }

    fn discard(&mut self) -> Vec<QueueUpdate> {
        let mut updates = Vec::new();
        self.logs.retain(|partition, open| {
            if !open.has_uncommitted() {
                return true;
            }
            open.id.mark_failed();
            let (partition, log) = (partition.clone(), open.id.clone());
            updates.push(QueueUpdate { partition, log, high_watermark: None });
            open.discarded_end_offset = open.discarded_end_offset.max(open.end_offset);
            open.end_offset = open.stored_offset;
            core::mem::replace(&mut open.state, LogState::Failed) != LogState::Closing
        });
        let (logs, bytes) = (updates.len(), self.size_bytes());
        warn!(logs, bytes, "a write has failed: queued batches are discarded");
        self.queued.clear();
        self.in_flight.clear();
        self.size = Size::default();
        updates
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::Checkpoint;
    use crate::producer::ProducerConfig;
    use crate::time::Timestamp;

    /// A share coordinator's log is pruned, so its load may begin above offset 0.
    #[test]
    fn a_load_must_replay_each_offset_from_the_start_of_a_restored_log() {
        let checkpoint =
            Checkpoint { offset: 10, producers: Vec::new(), aborted_transactions: Vec::new() };
        let partition = TopicPartition::new("__share_group_state", 0);
        let (config, now) = (ProducerConfig::default(), Timestamp::default());
        let mut log = PartitionLog::restore(partition, config, checkpoint, 10, now).unwrap();
        log.advance_start_offset(4);
        WriteQueue::new(1).open(&mut log, 0).unwrap();
        assert_eq!(log.stored_offsets, Some(6));
    }
}
