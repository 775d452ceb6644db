//! The reads of logs for a `ShareFetch`.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

#[cfg(feature = "cluster")]
use crate::broker::Replication;
use crate::broker::{IsolationLevel, PartitionLog, ReadLimits};
use crate::codec::RecordBatch;
use crate::error_code::ErrorCode;
use crate::log::BatchSummary;
use crate::share_partition::{Interruption, LogBatch, LogRead, Reads};
use crate::topic::TopicIdPartition;
use crate::wire::dispatch::BatchRead;
use crate::wire::dispatch::call::{LogEpoch, check_log};

/// The size of a partition's first read. Each further one doubles what was read.
pub(super) const FIRST_READ_BYTES: usize = 128 << 10;

/// The reads of logs that a `ShareFetch` needs, one after the other. While there is a
/// [partition](Self::partition), [start](Self::start) on its log. If it [must be
/// read](Self::needs_batches), read the batches and [complete](Self::complete) the read. Nothing is borrowed between these steps, so storage may be
/// asynchronous. [`SharePartitionManager`](super::SharePartitionManager) has an example.
///
/// A fetch acquires `max_records`, which is often far less than its `max_bytes`. So a partition is
/// read in growing steps, and only until the fetch has enough.
///
/// Deviation: Kafka counts all bytes up to the high watermark towards `min_bytes`. Here a fetch
/// also ends when one partition has filled its part of `max_bytes`.
#[derive(Debug)]
#[must_use = "the fetch waits for it, and so do the other fetches of its share partitions"]
pub struct ShareRead {
    pub(super) reads: Reads,
    /// The index of the current partition.
    index: usize,
    /// The log and its generation at the first step of the current partition.
    log: Option<(LogEpoch, u64)>,
    /// The limits of the step that the host is reading, and whether it was asked for less.
    step: Option<(ReadLimits, bool)>,
    record_bytes: usize,
    /// The offsets that the partitions before the current one are sure to acquire.
    records: i64,
    sizes: Sizes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sizes {
    /// The host reads without offering sizes.
    Unused,
    /// The sum of the sizes so far.
    Counting(usize),
    Sufficient,
}

impl ShareRead {
    pub(super) const fn new(reads: Reads) -> Self {
        Self {
            reads,
            index: 0,
            log: None,
            step: None,
            record_bytes: 0,
            records: 0,
            sizes: Sizes::Unused,
        }
    }

    /// Lowers the limit on the record bytes of the response, for a client with a quota or a broker
    /// that is short of memory. Call it before the first read. O(1).
    pub fn set_max_bytes(&mut self, max_bytes: usize) {
        let part = max_bytes / self.reads.partitions.len().max(1);
        self.reads.partition_max_bytes = self.reads.partition_max_bytes.min(part);
    }

    /// The partition to read next, or `None` once all are read. It may be the same as before. O(1).
    pub fn partition(&self) -> Option<TopicIdPartition> {
        Some(self.reads.partitions.get(self.index)?.id)
    }

    /// Starts a read on the log of a partition that has no other replicas. Returns the batches to
    /// read, or `None` if the partition is done. O(1).
    ///
    /// The log of another partition, or one that is open in a `Replication`, fails the partition.
    #[must_use = "the batches must be passed to `complete`"]
    pub fn start(&mut self, log: &PartitionLog) -> Option<BatchRead> {
        self.begin(log, false)
    }

    /// Like [`start`](Self::start), for a log that is open in `replication`.
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    #[must_use = "the batches must be passed to `complete`"]
    pub fn start_replicated(
        &mut self,
        replication: &Replication,
        log: &mut PartitionLog,
    ) -> Option<BatchRead> {
        replication.copy_state_to(log);
        if replication.has_other_topic(log, self.partition()?.topic_id) {
            self.fail(ErrorCode::NotLeaderOrFollower);
            return None;
        }
        self.begin(log, true)
    }

    fn begin(&mut self, log: &PartitionLog, has_replication: bool) -> Option<BatchRead> {
        if let Err(interruption) = self.check(log, has_replication) {
            self.discard(interruption);
            return None;
        }
        let Reads { read_committed, partition_max_bytes, .. } = self.reads;
        let wants_more = self.wants_more();
        let read = self.reads.partitions.get_mut(self.index)?;
        let log_end = log.latest_offset(IsolationLevel::from_id(read_committed.into()));
        read.log_end = Some(log_end);
        let limits = ReadLimits {
            offsets: end_offset(read)..log_end,
            max_bytes: partition_max_bytes.saturating_sub(read.size()),
            min_one_batch: self.record_bytes == 0,
            max_offsets: i64::MAX,
            keeps_empty_batches: false,
            is_by_size: false,
        };
        if limits.offsets.is_empty() || !wants_more {
            self.advance(None);
            return None;
        }
        let max_bytes = limits.max_bytes.min(read.size().max(FIRST_READ_BYTES));
        // A step that is smaller than the next batch must not hide it.
        let is_partial = max_bytes < limits.max_bytes;
        let (offsets, min_one_batch) = (limits.offsets.clone(), limits.min_one_batch || is_partial);
        self.step = Some((limits, is_partial));
        Some(BatchRead { offsets, max_bytes, min_one_batch })
    }

    /// Checks that the current partition can be read from `log`, and that the batches so far are
    /// still that log's.
    ///
    /// Deviation: Kafka looks the log start offset up with the leader epoch that the share partition
    /// was created in, so after a new epoch of the same leader it fails each fetch.
    fn check(&mut self, log: &PartitionLog, has_replication: bool) -> Result<(), Interruption> {
        let read = self.reads.partitions.get(self.index).ok_or(Interruption::Limit)?;
        check_log(log, &read.partition, has_replication).map_err(Interruption::Failed)?;
        log.leader_epoch().ok_or(Interruption::Failed(ErrorCode::NotLeaderOrFollower))?;
        if read.offset < log.start_offset() {
            return Err(Interruption::LogStart(log.start_offset()));
        }
        let (epoch, generation) =
            self.log.get_or_insert_with(|| (LogEpoch::of(log), log.generation));
        let is_current = epoch.is_current(log) && *generation == log.generation;
        is_current.then_some(()).ok_or(Interruption::Limit)
    }

    /// Whether further batches of the current partition could change the response.
    fn wants_more(&self) -> bool {
        let Some(read) = self.reads.partitions.get(self.index) else { return false };
        let records = self.reads.max_records - self.records;
        // Any offset of the window may be free, and new records follow it.
        let is_needed = read.batches.first().is_none_or(|first| {
            end_offset(read) < read.window_end.max(first.base_offset).saturating_add(records)
        });
        self.record_bytes < self.reads.min_bytes || records > 0 && is_needed
    }

    /// Returns whether to read the batches of the [start](Self::start). If not, go on with the next
    /// [partition](Self::partition). O(1), or O(partitions) for the last size.
    ///
    /// While the fetch may have to wait for `min_bytes`, it calls `size` for the
    /// [total](crate::wire::dispatch::AvailableBytes::total) size of the batches. The partitions
    /// come again to be read once their sizes suffice, so a waiting fetch reads nothing. Only a fetch
    /// that starts inside a batch may read twice, since the first read shows how much of it counts.
    ///
    /// Missing batches are then faults, as in
    /// [`FetchExchange::available`](crate::wire::dispatch::FetchExchange::available).
    #[must_use = "the batches must be passed to `complete`"]
    pub fn needs_batches(&mut self, size: impl FnOnce() -> usize) -> bool {
        let step = self.step.as_ref().zip(self.reads.partitions.get(self.index));
        let Some(((limits, _), read)) = step else { return false };
        let sum = match self.sizes {
            // Any batch is enough for 1 byte.
            Sizes::Unused if !self.reads.is_last && self.reads.min_bytes > 1 => 0,
            Sizes::Counting(sum) => sum,
            Sizes::Unused | Sizes::Sufficient => {
                self.sizes = Sizes::Sufficient;
                return true;
            }
        };
        // A read tells whether offsets without a size are a gap or a fault.
        let size = Some(size()).filter(|it| (1..=limits.max_bytes).contains(it));
        let size = size.map_or(usize::MAX, |it| it.saturating_sub(read.skipped_bytes));
        self.sizes = Sizes::Counting(sum.saturating_add(size));
        self.reads.is_deferred = true;
        self.advance(None);
        false
    }

    /// Passes the stored batches that the host has read since the [start](Self::start), in offset
    /// order. They are treated as in
    /// [`FetchExchange::complete`](crate::wire::dispatch::FetchExchange::complete), and the
    /// response shares the buffers. O(batches + aborted transactions among them).
    ///
    /// Offsets that the batches skip count as compacted, and are never delivered. That fails for a
    /// batch that the log has seen, with [`needs_batches`](Self::needs_batches) or after
    /// [`WriteQueue::open`](crate::broker::WriteQueue::open).
    pub fn complete(&mut self, log: &PartitionLog, buffers: impl IntoIterator<Item = Bytes>) {
        let Some((mut limits, is_partial)) = self.step.take() else { return };
        if let Err(interruption) = self.check(log, true) {
            return self.discard(interruption);
        }
        let Some(read) = self.reads.partitions.get_mut(self.index) else { return };
        let mut kept = Vec::new();
        limits.is_by_size = self.sizes != Sizes::Unused;
        let selection = match limits.select(log, buffers, |buffer| kept.push(buffer)) {
            Ok(selection) => selection,
            Err(error) => return self.fail(error),
        };
        if selection.lacks_batch
            && limits.min_one_batch
            && let Err(error) = log.check_gap(&limits.offsets)
        {
            return self.fail(error);
        }
        let mut aborted = BTreeMap::new();
        if self.reads.read_committed {
            let transactions = log.aborted_between(limits.offsets.start, selection.end_offset);
            let by_end =
                transactions.iter().map(|it| ((it.producer_id, it.last_offset), it.first_offset));
            aborted.extend(by_end);
        }
        for buffer in kept {
            add_batches(read, buffer, &aborted);
        }
        self.record_bytes += selection.size;
        let has_more = selection.size > 0 && selection.end_offset < limits.offsets.end;
        if !(has_more && is_partial && self.wants_more()) {
            self.advance(selection.is_full.then_some(Interruption::Limit));
        }
    }

    /// Fails the current partition, before or after the start: `NOT_LEADER_OR_FOLLOWER` if this
    /// broker has no log for it, or `KAFKA_STORAGE_ERROR` if the read has failed. O(1).
    pub fn fail(&mut self, error: ErrorCode) {
        let has_batches = self.reads.partitions.get(self.index).is_some_and(|it| it.size() > 0);
        match error {
            ErrorCode::None => self.discard(Interruption::Failed(ErrorCode::UnknownServerError)),
            // The batches before the damage are delivered, and the next fetch gets the error.
            ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError if has_batches => {
                self.advance(Some(Interruption::Limit));
            }
            _ => self.discard(Interruption::Failed(error)),
        }
    }

    /// The size of the batches that were read, for a host that reserves memory. O(1).
    pub const fn record_bytes(&self) -> usize {
        self.record_bytes
    }

    /// Drops all batches, and starts again at the first partition. O(partitions).
    pub fn rewind(&mut self) {
        self.reads.partitions.iter_mut().for_each(LogRead::clear);
        (self.index, self.log, self.step, self.record_bytes, self.records) = (0, None, None, 0, 0);
        (self.sizes, self.reads.is_deferred) = (Sizes::Unused, false);
    }

    fn discard(&mut self, interruption: Interruption) {
        if let Some(read) = self.reads.partitions.get_mut(self.index) {
            self.record_bytes -= read.size();
            read.clear();
        }
        self.advance(Some(interruption));
    }

    fn advance(&mut self, interruption: Option<Interruption>) {
        let Some(read) = self.reads.partitions.get_mut(self.index) else { return };
        read.interruption = interruption;
        if let Some(first) = read.batches.first()
            && read.offset == read.window_end
            && !read.batches.iter().any(|it| it.aborted)
        {
            let new_offsets = end_offset(read) - read.offset.max(first.base_offset);
            self.records = self.records.saturating_add(new_offsets.min(read.window_room).max(0));
        }
        (self.index, self.log, self.step) = (self.index + 1, None, None);
        if let Sizes::Counting(sum) = self.sizes
            && self.partition().is_none()
        {
            let is_interrupted = self.reads.partitions.iter().any(|it| it.interruption.is_some());
            if is_interrupted || sum >= self.reads.min_bytes {
                self.rewind();
                self.sizes = Sizes::Sufficient;
            }
        }
    }
}

/// The offset after the batches that were read.
fn end_offset(read: &LogRead) -> i64 {
    read.batches.last().map_or(read.offset, |it| it.last_offset.saturating_add(1))
}

/// Adds a buffer of whole batches. `aborted` has the first offset of each aborted transaction, by
/// its producer and the offset of its marker.
fn add_batches(read: &mut LogRead, buffer: Bytes, aborted: &BTreeMap<(i64, i64), i64>) {
    let mut rest = &buffer[..];
    while let Ok(batch) = BatchSummary::read(rest)
        && let Some((bytes, after)) = rest.split_at_checked(batch.size_bytes as usize)
    {
        // The formats 0 and 1 have no base offset, so any offset after the last batch may be inside.
        let base_offset = batch.base_offset.unwrap_or_else(|| end_offset(read));
        let aborted = !aborted.is_empty() && is_aborted(bytes, aborted);
        read.batches.push(LogBatch { base_offset, last_offset: batch.last_offset, aborted });
        read.batch_ends.push(read.size() + bytes.len());
        rest = after;
    }
    read.buffers.push(buffer);
}

/// Whether a batch has records of one of these transactions. The formats 0 and 1 never have.
fn is_aborted(batch: &[u8], aborted: &BTreeMap<(i64, i64), i64>) -> bool {
    let Ok((batch, _)) = RecordBatch::read_first(batch) else { return false };
    let header = batch.header();
    let (producer_id, base_offset) = (header.producer_id, header.base_offset);
    let next = aborted.range((producer_id, base_offset)..=(producer_id, i64::MAX)).next();
    let is_inside = next.is_some_and(|(_, first_offset)| *first_offset <= base_offset);
    is_inside && header.is_transactional && !header.is_control
}
