//! Fetching by sizes: a fetch waits without reading, and its reads share the response.

use super::read::{Progress, failed_read};
use super::{BatchRead, FetchCall, FetchExchange};
use crate::broker::PartitionLog;
use crate::error_code::ErrorCode;
use crate::time::Monotonic;

/// The size of the stored batches that have the [offsets](BatchRead::offsets) of a read, from the
/// host's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct AvailableBytes {
    /// The size of the first batch, or 0 if it is not known. Without it partitions may be read in
    /// vain.
    pub first_batch: usize,
    /// The size of all batches. Counting may stop once it exceeds [`BatchRead::max_bytes`]. A size
    /// that is too large only ends the wait early.
    pub total: usize,
}

impl AvailableBytes {
    /// Ends the wait, and reserves all room that the partition may have: for a size that would take
    /// a read to find out, and for batches that one read does not return, as in an older segment.
    pub const UNKNOWN: Self = Self { first_batch: 0, total: usize::MAX };
}

/// The calls of a pass that are answered with sizes.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// Their sum, or `usize::MAX` if one has reached the limit of its partition.
    total_bytes: usize,
    /// The lowest of their indexes.
    first_index: Option<usize>,
    /// The index from which reads are still to be granted.
    next_index: Option<usize>,
    /// The index of the first call that has got no room.
    first_skipped: Option<usize>,
    is_reading: bool,
    /// The room of the reads in progress.
    reserved_bytes: usize,
}

impl Sizes {
    pub(super) const fn has_reads(&self) -> bool {
        self.next_index.is_some()
    }

    pub(super) fn has_size_before(&self, index: usize) -> bool {
        self.first_index.is_some_and(|first| first < index)
    }

    pub(super) const fn release(&mut self, bytes: usize) {
        self.reserved_bytes -= bytes;
    }
}

impl FetchExchange {
    /// Answers a started call with the size of its batches. They are read only if
    /// [`next_read`](Self::next_read) asks for them. O(1).
    ///
    /// A log knows the batches that it has appended or replayed since its last compaction, back to
    /// its 128 newest gaps. If committed ones of these have no size, or their read lacks or skips one,
    /// the partition gets `KAFKA_STORAGE_ERROR` and an error is logged. So report each compaction,
    /// with [`apply_cleaned`](PartitionLog::apply_cleaned) or
    /// [`retain_aborted`](PartitionLog::retain_aborted). Batches below a restored checkpoint are
    /// checked only after [`WriteQueue::open`](crate::broker::WriteQueue::open).
    pub fn available(&mut self, call: &FetchCall, log: &PartitionLog, bytes: AvailableBytes) {
        let reading = self.current_reading(call, log);
        let Some(reading) = reading.filter(|it| it.reserved_bytes.is_none()) else { return };
        let total = bytes.total.max(bytes.first_batch);
        if total == 0
            && let Err(error) = log.check_gap(&reading.batches.offsets)
        {
            return self.fail(call, error);
        }
        self.answer_without_records(call, log, &reading, false);
        let Some(state) = self.partitions.get_mut(call.index).filter(|_| total > 0) else { return };
        let counted = if total < reading.batches.max_bytes { total } else { usize::MAX };
        self.sizes.total_bytes = self.sizes.total_bytes.saturating_add(counted);
        self.sizes.next_index = Some(0);
        self.sizes.first_index =
            Some(self.sizes.first_index.map_or(call.index, |it| it.min(call.index)));
        state.progress = Progress::Sized(reading, AvailableBytes { total, ..bytes });
    }

    /// Returns the next batches to read and to pass to [`complete`](Self::complete). There are none
    /// until all calls are answered, and their [sizes](Self::available) or `now` would make the
    /// fetch [ready](Self::is_ready). To end the wait early, pass the [deadline](Self::deadline).
    /// O(1) for each partition that it passes.
    ///
    /// Call it until it returns `None`. Each read reserves its part of the response, so a host may
    /// start all at once, and needs no lock until they end. If none of them returns records, it may
    /// have further reads, for the partitions that had no room.
    #[must_use = "the fetch is not ready until the batches are passed to `complete`"]
    pub fn next_read(&mut self, now: Monotonic) -> Option<(FetchCall, BatchRead)> {
        if !self.sizes.is_reading {
            let bytes = self.record_bytes.saturating_add(self.sizes.total_bytes);
            let is_due = self.is_satisfied || bytes >= self.min_bytes() || now >= self.deadline;
            self.sizes.is_reading = self.pending_calls == 0 && is_due;
            if !self.sizes.is_reading {
                return None;
            }
        }
        if self.sizes.next_index.is_none() && self.pending_calls == 0 && self.record_bytes == 0 {
            // A partition that always fails must not keep the room from the others.
            self.sizes.next_index = self.sizes.first_skipped.take();
        }
        while let Some(index) = self.sizes.next_index {
            self.sizes.next_index = Some(index + 1).filter(|it| *it < self.partitions.len());
            if let Some(read) = self.grant(index) {
                return Some(read);
            }
        }
        None
    }

    /// Reserves room for the partition at `index`, if it has a size and its first batch fits.
    fn grant(&mut self, index: usize) -> Option<(FetchCall, BatchRead)> {
        let used = self.record_bytes.saturating_add(self.sizes.reserved_bytes);
        let room = self.max_bytes().saturating_sub(used);
        let state = self.partitions.get_mut(index)?;
        let Progress::Sized(reading, bytes) = &state.progress else { return None };
        let max_bytes = room.min(reading.batches.max_bytes).min(bytes.total);
        let (min_one_batch, min_bytes) = (used == 0, bytes.first_batch.max(1));
        if !min_one_batch && max_bytes < min_bytes {
            self.sizes.first_skipped.get_or_insert(index);
            self.is_satisfied = true;
            return None;
        }
        let partition = state.topic_partition()?;
        let mut reading = reading.clone();
        let reserved_bytes = max_bytes.max(min_bytes);
        reading.reserved_bytes = Some(reserved_bytes);
        (reading.batches.max_bytes, reading.batches.min_one_batch) = (max_bytes, min_one_batch);
        let (batches, topic_id) = (reading.batches.clone(), reading.topic_id);
        (state.progress, state.aborted_transactions) = (Progress::Reading(reading), None);
        self.sizes.reserved_bytes += reserved_bytes;
        self.pending_calls += 1;
        let call = FetchCall { pass: self.pass, index, partition, topic_id, params: state.params };
        // This error stays if the read gets no answer.
        let read = self.reads.get_mut(index)?;
        *read = failed_read(read.slot(), ErrorCode::KafkaStorageError, self.request.api_version);
        Some((call, batches))
    }
}
