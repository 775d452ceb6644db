//! Accounts for a log's memory and disk space, and rejects batches that do not fit.
//!
//! The disk reserve is preallocated space for the writes that must succeed on a full disk: those
//! that delete data or end a transaction (`Priority::Cleanup`).

use super::{LocalLog, Log};
use crate::console::RateLimitedWarning;
use crate::memory::budget::{Allocation, Budget};
use crate::memory::codec::CodecMemory;
use crate::memory::{Limits, machine};
use crate::storage::disk::DISK_BLOCK_BYTES;
use crate::storage::{DiskReserve, Priority, ReserveShare};
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{AbortedTransaction, IsolationLevel, PartitionLog};
use std::io;
use std::sync::Arc;
use tokio::sync::Notify;

/// The maximum producer count of a partition, and the maximum memory per producer. Beyond that
/// count, the producer that has been idle longest is evicted.
const MAX_PRODUCERS: u32 = 100_000;
const PRODUCER_BYTES: usize = 256;
/// The number of producers that a partition may reach beyond the producer memory, since the idle
/// producers that fill it may be those of other partitions.
const SMALL_PARTITION_PRODUCERS: usize = 1_000;
/// The number of producers that a partition keeps even when the memory for that is used up too.
const MIN_PRODUCERS: usize = 8;
/// The size of a transaction marker.
const MARKER_BYTES: usize = 78;
/// The disk space that deleting records needs before it frees any: a snapshot and a checkpoint.
const DELETION_BYTES: usize = 2 * DISK_BLOCK_BYTES;

/// The most disk space that is reserved for the cleaner's copy of a segment.
const MAX_COMPACTION_RESERVE_BYTES: usize = 100 << 20;
/// A coordinator's log counts as full when it has no capacity for its largest batch plus this many
/// bytes.
const HEADROOM_BYTES: usize = 16 << 10;

/// A coordinator's full log is compacted once its dirty ratio reaches the reciprocal of this value.
const MIN_DIRTY_RATIO_INVERSE: usize = 8;
/// The logs of coordinators may grow to this multiple of their memory budget. It covers records
/// within the coordinators' limits that each have a batch, a marker and their index entries, plus
/// the dirty part of the log.
const OVERFLOW_FACTOR: usize = 5;

static PRODUCER_LIMIT_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static MEMORY_FULL_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static STORAGE_ERROR_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The memory budgets and limits that logs share.
#[derive(Clone, Debug)]
pub(crate) struct LogResources {
    /// The memory for the batches of logs without files, and for the indexes that recovery builds.
    pub(crate) record_memory: Arc<Budget>,
    /// The memory for producer states, and the maximum producer count of one log.
    pub(crate) producer_memory: Arc<Budget>,
    pub(crate) producers_max: u32,
    /// The memory for a compaction's offset map. No segment in memory is larger.
    pub(crate) compaction_bytes: usize,
    /// The memory limit of a [`crate::records::Codec`].
    pub(crate) decompression_bytes: usize,
    pub(crate) codec_memory: Arc<CodecMemory>,
    /// The number of active segments whose files stay open.
    pub(crate) open_files: Arc<Budget>,
    pub(crate) wakeups: Arc<Wakeups>,
    /// Whether the logs belong to an internal topic, where deleting a key appends a tombstone.
    pub(crate) is_internal: bool,
    /// Whether the logs belong to a cluster, in which they have leader epochs and other replicas.
    pub(crate) is_replicated: bool,
}

/// How logs ask the scheduler for work.
#[derive(Debug, Default)]
pub(crate) struct Wakeups {
    /// A segment is sealed or deleted, or `flush.ms` has set a deadline.
    pub(crate) flush: Notify,
    /// The disk, or the memory for a coordinator's log, is full.
    pub(crate) reclaim: Notify,
}

impl LogResources {
    /// The resources of the logs of user topics.
    pub(crate) fn new(limits: &Limits, is_replicated: bool) -> Self {
        // One partition takes at most half of the memory for producers.
        let producers_max =
            u32::try_from(limits.producers / 2 / PRODUCER_BYTES).unwrap_or(u32::MAX);
        Self {
            record_memory: Arc::new(Budget::new(limits.records)),
            producer_memory: Arc::new(Budget::new(limits.producers)),
            producers_max: producers_max.min(MAX_PRODUCERS),
            compaction_bytes: limits.compaction,
            decompression_bytes: limits.decompression,
            codec_memory: Arc::new(CodecMemory::new(limits.codecs)),
            open_files: Arc::new(Budget::new(machine::max_open_segments())),
            wakeups: Arc::default(),
            is_internal: false,
            is_replicated,
        }
    }

    /// The resources of the logs of an internal topic, which have their own memory for batches.
    pub(crate) fn internal(&self, record_bytes: usize) -> Self {
        Self {
            record_memory: Arc::new(Budget::new(record_bytes)),
            is_internal: true,
            ..self.clone()
        }
    }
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
            codec_memory: Arc::new(CodecMemory::new(usize::MAX)),
            open_files: Arc::new(Budget::new(usize::MAX)),
            wakeups: Arc::default(),
            is_internal: false,
            is_replicated: false,
        }
    }
}

/// A log's memory use, and its share of the disk reserve.
#[derive(Debug)]
pub(super) struct ResourceUsage {
    /// The memory of the segments, their indexes, and the index of aborted transactions.
    pub(super) records: Allocation,
    producers: Allocation,
    reserve: Option<ReserveShare>,
    /// The current limit on the producer count.
    producers_max: u32,
}

impl ResourceUsage {
    pub(super) fn of(resources: &LogResources, reserve: Option<&Arc<DiskReserve>>) -> Self {
        Self {
            records: Allocation::of(&resources.record_memory),
            producers: Allocation::of(&resources.producer_memory),
            reserve: reserve.map(ReserveShare::of),
            producers_max: 0,
        }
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
        local.usage.producers.set(producers.stats().bytes);
        if local.files.is_none() {
            // The transaction index's capacity may be twice its length.
            let index_capacity = 2 * self.state.transaction_index(0..i64::MAX).len();
            let index_bytes = index_capacity * size_of::<AbortedTransaction>();
            local.usage.records.set(index_bytes + local.segments.memory_bytes());
            local.usage.reserve = None;
            return;
        }
        local.usage.records.set(0);
        self.update_reserve_share();
    }

    pub(super) fn update_reserve_share(&mut self) {
        let (local, producers) = (&mut self.local, self.state.producers());
        let first_undecided = producers.first_undecided_offset();
        let for_markers = first_undecided
            .map_or(0, |_| DISK_BLOCK_BYTES + producers.producer_count() * MARKER_BYTES);
        let for_deletion = if local.size() > 0 { DELETION_BYTES } else { 0 };
        let for_compaction = local.compaction_reserve(0);
        if let Some(share) = &mut local.usage.reserve {
            share.set(for_markers + for_deletion, for_compaction);
        }
    }

    /// Updates the limit on the producer count. While the producer memory is used up, a new
    /// producer evicts the producer that has been idle longest.
    ///
    /// If all have a transaction open, none can be evicted, and these transactions may end only
    /// together with that of the new producer. So there is as much memory again for that case.
    /// Small partitions may take only the first half of it, so that they keep no transaction out.
    pub(super) fn update_producer_limit(&mut self) {
        let (local, producers) = (&mut self.local, self.state.producers());
        let (memory, count) = (&local.resources.producer_memory, producers.producer_count());
        let is_full = memory.available() == 0;
        let may_grow = is_full
            && memory.used() / 2 < memory.max()
            && producers.stats().ongoing_transactions == count;
        let has_room_for_small = memory.used().saturating_sub(memory.max()) < memory.max() / 2;
        let min = if has_room_for_small { SMALL_PARTITION_PRODUCERS } else { MIN_PRODUCERS };
        let max_when_full = u32::try_from((count + usize::from(may_grow)).max(min));
        let max = max_when_full
            .ok()
            .filter(|_| is_full)
            .unwrap_or(u32::MAX)
            .min(local.resources.producers_max);
        if count >= max as usize {
            PRODUCER_LIMIT_WARNING.warn(format_args!(
                "a partition is at its limit of {max} producers: a new one evicts an idle one, or \
                 waits for a transaction to end (--memory-bytes)"
            ));
        }
        if max != local.usage.producers_max
            && let Ok(config) = producers.config().clone().with_producers_max(max)
        {
            self.state.reconfigure(config);
            local.usage.producers_max = max;
        }
    }

    /// Whether a coordinator's log lacks space for its largest batch so far, and has had appends
    /// since it was last compacted for that reason.
    pub(crate) fn is_full_and_dirty(&self) -> bool {
        let local = &self.local;
        let bytes = local.dirty_appends.largest_batch_bytes + HEADROOM_BYTES;
        local.dirty_appends.bytes > 0
            && (!local.has_memory(bytes, Priority::Normal)
                || local.ensure_reserve(bytes, Priority::Normal).is_err())
    }

    /// Whether compacting a coordinator's log is worth its cost, now that a write lacks space.
    pub(crate) fn is_worth_compacting_for_space(&self) -> bool {
        let DirtyAppends { bytes, has_cleanup, .. } = self.local.dirty_appends;
        bytes > 0 && (has_cleanup || bytes >= self.size() / MIN_DIRTY_RATIO_INVERSE)
    }
}

impl LocalLog {
    pub(super) const fn clear_dirty_appends(&mut self) {
        (self.dirty_appends.bytes, self.dirty_appends.has_cleanup) = (0, false);
    }

    /// Rejects a batch that does not fit in memory. A coordinator's full log wakes the cleaner.
    pub(super) fn check_memory(
        &mut self,
        bytes: usize,
        priority: Priority,
        state: &PartitionLog,
    ) -> Result<(), ErrorCode> {
        let LogResources { record_memory: memory, is_internal, wakeups, .. } = &*self.resources;
        let largest = self.dirty_appends.largest_batch_bytes.max(bytes.min(memory.max() / 4));
        self.dirty_appends.largest_batch_bytes = largest;
        if *is_internal && !self.has_memory(largest + HEADROOM_BYTES, Priority::Normal) {
            wakeups.reclaim.notify_one();
        }
        if self.has_memory(bytes, priority) || self.may_overflow(bytes, state) {
            return Ok(());
        }
        let (what, remedy) = if *is_internal {
            ("writes of a coordinator", "delete groups or offsets")
        } else {
            ("new records", "delete records or topics")
        };
        MEMORY_FULL_WARNING.warn(format_args!(
            "{what} are refused, for there is no more room: those in memory take {} bytes \
             ({remedy}, or raise --memory-bytes)",
            memory.used()
        ));
        Err(ErrorCode::KafkaStorageError)
    }

    fn has_memory(&self, bytes: usize, priority: Priority) -> bool {
        let memory = &self.resources.record_memory;
        let with_margin = memory.max().saturating_add(memory.max() / 16);
        let size = self.segments.size_bytes() + bytes as u64;
        let max = match priority {
            _ if self.files.is_some() => usize::MAX,
            // These writes are bounded by the data that they delete or the transaction that they
            // end, which was within the limit.
            Priority::Cleanup => usize::MAX,
            Priority::FencingMarker => with_margin,
            // A log at `retention.bytes` deletes about as much as it appends, a segment at a time.
            Priority::Normal if self.eager_retention_bytes().is_some_and(|it| size > it) => {
                let segment_bytes = self.topic_config().segment_bytes.try_into();
                with_margin.saturating_add(self.size().min(segment_bytes.unwrap_or(0).max(bytes)))
            }
            Priority::Normal | Priority::Optional => memory.max(),
        };
        memory.used().saturating_add(bytes) <= max
    }

    /// Whether a batch may exceed the memory budget, because it is a coordinator's. Such a log is
    /// compacted whenever it is full, and the coordinator limits what remains. Batches that cannot
    /// be compacted yet get no more than the budget.
    fn may_overflow(&self, bytes: usize, state: &PartitionLog) -> bool {
        let memory = &self.resources.record_memory;
        let unstable =
            || self.segments.bytes_from(state.latest_offset(IsolationLevel::ReadCommitted));
        self.resources.is_internal
            && memory.used() + bytes <= memory.max().saturating_mul(OVERFLOW_FACTOR)
            && unstable().is_ok_and(|it| it + bytes as u64 <= memory.max() as u64)
    }

    /// The disk space that the cleaner needs for this log, once it has `extra_bytes` more.
    fn compaction_reserve(&self, extra_bytes: usize) -> usize {
        let config = self.topic_config();
        let segment_bytes = config.segment_bytes.try_into().unwrap_or(usize::MAX);
        let max = match () {
            // The tombstones of all its keys take about as much as a coordinator's log.
            () if self.resources.is_internal => usize::MAX,
            () if config.compact => segment_bytes,
            () => 0,
        };
        self.size().saturating_add(extra_bytes).min(max).min(MAX_COMPACTION_RESERVE_BYTES)
    }

    /// Grows the disk reserve to cover what a batch adds to this log's share, unless the batch may
    /// use the reserve.
    pub(super) fn ensure_reserve(&self, bytes: usize, priority: Priority) -> io::Result<()> {
        let share = self.usage.reserve.as_ref().filter(|_| priority == Priority::Normal);
        share.map_or(Ok(()), |it| it.ensure(self.compaction_reserve(bytes)))
    }
}

/// Logs an I/O error, and returns the retriable `KAFKA_STORAGE_ERROR`.
pub(crate) fn storage_error(error: &io::Error) -> ErrorCode {
    STORAGE_ERROR_WARNING.warn(format_args!("writes are refused: {error}"));
    ErrorCode::KafkaStorageError
}
