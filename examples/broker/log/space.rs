//! Accounts for a log's memory and disk space, and rejects batches that do not fit.
//!
//! The disk reserve is preallocated space for the writes that must succeed on a full disk: those
//! that delete data or end a transaction (`Priority::Cleanup`).

use super::{LocalLog, Log};
use crate::console::RateLimitedWarning;
use crate::memory::budget::{Allocation, Budget};
use crate::storage::disk::DISK_BLOCK_BYTES;
use crate::storage::{DiskReserve, Priority, Store};
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{AbortedTransaction, IsolationLevel, PartitionLog};
use kafka_coordination::producer::BatchHeader;
use std::io;
use std::sync::Arc;

/// The number of producers that a partition keeps even when the producer memory is used up.
const MIN_PRODUCERS: usize = 8;
/// The size of a transaction marker.
const MARKER_BYTES: usize = 78;
/// The disk space that deleting records needs before it frees any: the file `start` and a snapshot.
const DELETION_BYTES: usize = 2 * DISK_BLOCK_BYTES;

/// A coordinator's full log is compacted once its dirty ratio reaches the reciprocal of this value.
const MIN_DIRTY_RATIO_INVERSE: usize = 8;
/// The logs of coordinators may grow to this multiple of their memory budget. It covers records
/// within the coordinators' limits that each have a batch, a marker and their index entries, plus
/// the dirty part of the log.
const OVERFLOW_FACTOR: usize = 5;
/// In a cluster they may grow to at least this size, since each of the 50 coordinators of a topic
/// has a limit of at least 1 MiB.
const MIN_REPLICATED_OVERFLOW_BYTES: usize = 64 << 20;

static MEMORY_FULL_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static REPLICA_PAUSED_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static STORAGE_ERROR_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The memory budgets, limits and disk reserve that logs share.
#[derive(Clone, Debug)]
pub(crate) struct LogResources {
    /// The memory for batches.
    pub(crate) record_memory: Arc<Budget>,
    /// The memory for producer states, and the maximum producer count of one log.
    pub(crate) producer_memory: Arc<Budget>,
    pub(crate) producers_max: u32,
    /// The memory for a compaction's offset map. No segment of a compacted log is larger.
    pub(crate) compaction_bytes: usize,
    /// The memory limit of [`crate::records::compression`].
    pub(crate) decompression_bytes: usize,
    pub(crate) reserve: Arc<DiskReserve>,
    /// Keeps the data directory locked as long as a log can write to it.
    pub(crate) _store: Option<Arc<Store>>,
    /// Whether the logs belong to an internal topic, where deleting a key appends a tombstone.
    pub(crate) is_internal: bool,
    /// Whether the logs belong to a cluster, in which they have leader epochs and other replicas.
    pub(crate) is_replicated: bool,
}

impl Default for LogResources {
    /// No limits.
    fn default() -> Self {
        Self {
            record_memory: Arc::new(Budget::new(usize::MAX)),
            producer_memory: Arc::new(Budget::new(usize::MAX)),
            producers_max: u32::MAX,
            compaction_bytes: usize::MAX,
            decompression_bytes: usize::MAX,
            reserve: Arc::default(),
            _store: None,
            is_internal: false,
            is_replicated: false,
        }
    }
}

/// A log's memory use in addition to its batches, and its share of the disk reserve.
#[derive(Debug)]
pub(super) struct ResourceUsage {
    /// The memory of the segments, their indexes, and the index of aborted transactions.
    indexes: Allocation,
    producers: Allocation,
    reserve: Allocation,
    /// The current limit on the producer count.
    producers_max: u32,
}

impl ResourceUsage {
    pub(super) fn of(resources: &LogResources) -> Self {
        let (indexes, producers) =
            (Allocation::of(&resources.record_memory), Allocation::of(&resources.producer_memory));
        Self { indexes, producers, reserve: resources.reserve.new_share(), producers_max: 0 }
    }
}

/// The appends to a log since it was last compacted for lack of space.
#[derive(Debug, Default)]
pub(super) struct DirtyAppends {
    pub(super) bytes: usize,
    /// Whether any append had `Priority::Cleanup`, such as a tombstone or a marker.
    has_cleanup: bool,
    /// The size of the largest batch that was stored or rejected, capped at a quarter of the memory
    /// budget for records.
    largest_batch_bytes: usize,
}

impl DirtyAppends {
    pub(super) fn add(&mut self, bytes: usize, priority: Priority) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.has_cleanup |= priority == Priority::Cleanup;
    }
}

impl Log {
    /// Recomputes the log's memory use and its share of the disk reserve.
    pub(super) fn update_usage(&mut self) {
        let (local, producers) = (&mut self.local, self.state.producers());
        // The transaction index's capacity may be twice its length.
        let index_capacity = 2 * self.state.transaction_index(0..i64::MAX).len();
        local.segments.drop_indexes_below(local.start());
        local
            .usage
            .indexes
            .set(index_capacity * size_of::<AbortedTransaction>() + local.segments.memory_bytes);
        local.usage.producers.set(producers.stats().bytes);
        if local.files.is_none() {
            return local.usage.reserve.set(0);
        }
        let size = local.batches.size();
        let for_compaction = match local.topic_config() {
            _ if local.resources.is_internal => size,
            config if config.compact => size.min(config.segment_bytes.try_into().unwrap_or(size)),
            _ => 0,
        };
        let first_undecided = producers.first_undecided_offset();
        let for_markers = first_undecided
            .map_or(0, |_| DISK_BLOCK_BYTES + producers.producer_count() * MARKER_BYTES);
        let for_deletion = if local.may_delete_records() && size > 0 { DELETION_BYTES } else { 0 };
        local.usage.reserve.set(for_compaction + for_markers + for_deletion);
    }

    /// Updates the limit on the producer count. While the producer memory is used up, a new
    /// producer evicts the producer that has been idle longest.
    pub(super) fn update_producer_limit(&mut self) {
        let (local, producers) = (&mut self.local, self.state.producers());
        let is_full = local.resources.producer_memory.available() == 0;
        let max_when_full = u32::try_from(producers.producer_count().max(MIN_PRODUCERS));
        let max = max_when_full
            .ok()
            .filter(|_| is_full)
            .unwrap_or(u32::MAX)
            .min(local.resources.producers_max);
        if max != local.usage.producers_max
            && let Ok(config) = producers.config().clone().with_producers_max(max)
        {
            self.state.reconfigure(config);
            local.usage.producers_max = max;
        }
    }

    /// Whether a coordinator's log has space for its largest batch so far plus `margin` bytes.
    pub(crate) fn has_capacity(&self, margin: usize) -> bool {
        let bytes = self.local.dirty_appends.largest_batch_bytes + margin;
        self.local.has_memory(bytes, Priority::Normal) && self.local.ensure_reserve(bytes).is_ok()
    }

    /// Whether compacting a coordinator's log is worth its cost, for a write of this priority that
    /// lacks space. With `None`, any append since the last such compaction is enough.
    pub(crate) fn is_worth_compacting_for_space(&self, priority: Option<Priority>) -> bool {
        let DirtyAppends { bytes, has_cleanup, .. } = self.local.dirty_appends;
        bytes > 0
            && match priority {
                None => true,
                Some(Priority::Normal) if has_cleanup => true,
                Some(_) => bytes >= self.size() / MIN_DIRTY_RATIO_INVERSE,
            }
    }
}

impl LocalLog {
    pub(super) const fn clear_dirty_appends(&mut self) {
        (self.dirty_appends.bytes, self.dirty_appends.has_cleanup) = (0, false);
    }

    /// Rejects a batch that does not fit in memory, or on disk without using the reserve.
    pub(super) fn check_space(
        &mut self,
        bytes: usize,
        priority: Priority,
        state: &PartitionLog,
    ) -> Result<(), ErrorCode> {
        self.dirty_appends.largest_batch_bytes = self
            .dirty_appends
            .largest_batch_bytes
            .max(bytes.min(self.resources.record_memory.max() / 4));
        if !self.has_memory(bytes, priority) && !self.may_overflow(bytes, state) {
            self.warn_of_full_memory(state);
            return Err(ErrorCode::KafkaStorageError);
        }
        match priority {
            Priority::Normal => self.ensure_reserve(bytes).map_err(|error| storage_error(&error)),
            Priority::FencingMarker | Priority::Cleanup => Ok(()),
        }
    }

    /// Rejects a fetched batch that would take memory which the broker's other partitions need.
    ///
    /// Followers leave a sixteenth of the memory to leaders. A lagging replica, which is outside
    /// the ISR, may use the last quarter only if its whole lag fits. A coordinator's log is
    /// compacted as it fills, so its lag does not show whether it fits.
    pub(super) fn check_follower_space(
        &self,
        bytes: usize,
        header: &BatchHeader,
        leader_high_watermark: i64,
        state: &PartitionLog,
    ) -> Result<(), ErrorCode> {
        let memory = &self.resources.record_memory;
        let (max, used) = (memory.max(), memory.used().saturating_add(bytes));
        let is_exempt =
            self.resources.is_internal || header.is_control || self.bytes_over_retention(bytes) > 0;
        if is_exempt || used <= max - max / 4 {
            return Ok(());
        }
        let lag_bytes = self.estimate_lag_bytes(bytes, header, leader_high_watermark);
        if used.saturating_add(lag_bytes) <= max - max / 16 {
            return Ok(());
        }
        self.warn_of_full_memory(state);
        Err(ErrorCode::KafkaStorageError)
    }

    /// Estimates the bytes from the end of the next batch up to offset `until`, from the size of
    /// the same number of preceding offsets.
    fn estimate_lag_bytes(&self, bytes: usize, header: &BatchHeader, until: i64) -> usize {
        let end = header.last_offset().saturating_add(1);
        let lag = until.saturating_sub(end).max(0);
        let from = (end - lag).max(self.start()).min(header.base_offset);
        let recent = (self.batches.size_within(from..end) + bytes) as u64;
        let lag_bytes = recent.saturating_mul(lag.unsigned_abs()) / end.abs_diff(from).max(1);
        usize::try_from(lag_bytes).unwrap_or(usize::MAX)
    }

    fn warn_of_full_memory(&self, state: &PartitionLog) {
        let (what, remedy) = if self.resources.is_internal {
            ("writes of a coordinator", "delete groups or offsets")
        } else {
            ("new records", "delete records or topics")
        };
        let (used, partition) = (self.resources.record_memory.used(), state.partition());
        if state.leader_epoch().is_some() {
            return MEMORY_FULL_WARNING.warn(format_args!(
                "{what} are refused, for there is no more room: those in memory take {used} bytes \
                 ({remedy}, or raise --memory-bytes)"
            ));
        }
        REPLICA_PAUSED_WARNING.warn(format_args!(
            "the replica {}-{} does not fit: records in memory take {used} bytes, and the rest is \
             kept for other partitions. It stays out of the ISR until there is room ({remedy}, \
             reassign it, or raise --memory-bytes)",
            partition.topic, partition.partition
        ));
    }

    fn has_memory(&self, bytes: usize, priority: Priority) -> bool {
        let memory = &self.resources.record_memory;
        let with_margin = memory.max().saturating_add(memory.max() / 16);
        let max = match (priority, self.bytes_over_retention(bytes)) {
            // These writes are bounded by the data that they delete or the transaction that they
            // end, which was within the limit.
            (Priority::Cleanup, _) => usize::MAX,
            (Priority::FencingMarker, _) => with_margin,
            (Priority::Normal, 0) => memory.max(),
            // A log at `retention.bytes` deletes about as much as it appends.
            (Priority::Normal, deleted_bytes) => with_margin.saturating_add(deleted_bytes),
        };
        memory.used().saturating_add(bytes) <= max
    }

    /// Whether a batch may exceed the memory budget, because it is a coordinator's. Such a log is
    /// compacted whenever it is full, and the coordinator limits what remains. Batches that cannot
    /// be compacted yet get no more than the budget.
    fn may_overflow(&self, bytes: usize, state: &PartitionLog) -> bool {
        let LogResources { record_memory: memory, is_internal, is_replicated, .. } =
            &*self.resources;
        let min = if *is_replicated { MIN_REPLICATED_OVERFLOW_BYTES } else { 0 };
        let unstable = state.latest_offset(IsolationLevel::ReadCommitted)..self.end();
        *is_internal
            && memory.used() + bytes <= memory.max().saturating_mul(OVERFLOW_FACTOR).max(min)
            && self.batches.size_within(unstable) + bytes <= memory.max()
    }

    /// The number of bytes that `retention.bytes` deletes when `bytes` are appended.
    fn bytes_over_retention(&self, bytes: usize) -> usize {
        let size = self.batches.size();
        self.config.max_bytes.map_or(0, |max| (size + bytes).saturating_sub(max).min(size))
    }

    /// Grows the disk reserve to cover what a batch adds to this log's share. For a coordinator it
    /// also covers the batch itself, so that [`Log::has_capacity`] predicts the write.
    fn ensure_reserve(&self, bytes: usize) -> io::Result<()> {
        let share_increase = match self.config.topic {
            _ if self.resources.is_internal => 2 * bytes + DISK_BLOCK_BYTES,
            config if config.compact => bytes,
            _ => 0,
        };
        self.resources.reserve.ensure(share_increase + DISK_BLOCK_BYTES)
    }
}

/// Logs an I/O error, and returns the retriable `KAFKA_STORAGE_ERROR`.
pub(super) fn storage_error(error: &io::Error) -> ErrorCode {
    STORAGE_ERROR_WARNING.warn(format_args!("writes are refused: {error}"));
    ErrorCode::KafkaStorageError
}
