//! Whether a log is due for compaction, and which segments a round takes.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use super::CleanerError;
use crate::log::config::LogConfig;
use crate::log::segment::{LogOffsets, Segment, index_containing, total_bytes, with_ends};
use crate::time::Timestamp;
use crate::topic::TopicPartition;

/// The default of `log.cleaner.dedupe.buffer.size`.
const DEFAULT_MAP_BYTES: usize = 128 << 20;

/// What a round of the cleaner would do: Kafka's `LogToClean`. Pass it to
/// [`PartitionLog::begin_cleaning`](crate::broker::PartitionLog::begin_cleaning).
///
/// A round may also begin if it is not [due](Self::is_due), to free space.
#[doc(alias = "LogToClean")]
#[derive(Clone, Debug)]
#[must_use]
pub struct CleaningPlan {
    /// For the warnings, if the round has begun on a `PartitionLog`.
    pub(crate) partition: Option<TopicPartition>,
    /// Whether the host has segments.
    pub(super) is_segmented: bool,
    /// The segments below `limit`.
    pub(super) segments: Vec<Segment>,
    pub(super) offsets: LogOffsets,
    pub(super) config: LogConfig,
    pub(super) now: Timestamp,
    pub(super) first_dirty_offset: i64,
    first_uncleanable_offset: i64,
    /// The offset below which the round may change batches. It differs from the first uncleanable
    /// offset only if the checkpoint is beyond what may be cleaned now.
    pub(super) limit: i64,
    clean_bytes: u64,
    cleanable_bytes: u64,
    is_due: bool,
    pub(super) map_bytes_max: usize,
    pub(super) map_keys_max: usize,
    pub(super) batch_bytes_max: u64,
    /// By how much the batches of a group may grow together, also to lose a deleted key.
    pub(crate) growth_bytes_max: u64,
    has_delete_retention: bool,
    /// For a replicated log, the first offset that a replica may lack, and for how many milliseconds
    /// the tombstones and markers from there on outlast their delete horizons.
    pub(super) replica_hold: Option<(i64, i64)>,
}

/// Consecutive segments that become one.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) offsets: Range<i64>,
    /// The indexes of its segments in the plan.
    pub(super) segments: Range<usize>,
}

impl CleaningPlan {
    /// Plans a round. `checkpoint` is the [end offset](super::Cleaner::end_offset) of the last
    /// complete round. Returns `None` if the policy lacks `compact`, or there is no segment.
    /// O(segments).
    ///
    /// After a truncation, lower the checkpoint to the base offset of the active segment. With a
    /// checkpoint that is too high, deleted keys can return.
    pub fn new(
        segments: &[Segment],
        offsets: LogOffsets,
        checkpoint: Option<i64>,
        config: &LogConfig,
        now: Timestamp,
    ) -> Option<Self> {
        let mut plan = Self::without_segments(offsets, checkpoint, config, now)?;
        let first_dirty = plan.first_dirty_offset;
        let (active, sealed) = segments.split_last()?;
        let dirty = sealed.get(index_containing(segments, first_dirty)..).unwrap_or_default();
        let before_now = |lag_ms: i64| now.as_millis().saturating_sub(lag_ms);

        let min_lag_ms = config.min_compaction_lag_ms;
        let too_recent = dirty.iter().find(|segment| {
            min_lag_ms > 0 && segment.largest_timestamp().as_millis() > before_now(min_lag_ms)
        });
        let limit = plan.limit.min(too_recent.unwrap_or(active).base_offset);
        let (cleaned, rest) = segments.split_at_checked(index_containing(segments, limit))?;
        (plan.is_segmented, plan.segments) = (true, cleaned.to_vec());
        plan.limit = limit.min(rest.first()?.base_offset);
        let first_uncleanable =
            segments.get(index_containing(segments, first_dirty.max(limit)))?.base_offset;
        plan.first_uncleanable_offset = first_uncleanable;

        plan.clean_bytes = total_bytes(segments.iter().filter(|it| it.base_offset < first_dirty));
        plan.cleanable_bytes =
            total_bytes(dirty.iter().filter(|it| it.base_offset < first_uncleanable));
        let overdue = 1..before_now(config.max_compaction_lag_ms);
        plan.is_due = plan.cleanable_bytes > 0
            && (plan.dirty_ratio() > config.min_cleanable_dirty_ratio
                || dirty.iter().any(|it| overdue.contains(&it.first_timestamp.as_millis())));
        Some(plan)
    }

    /// Plans a round for a host that has no segments. It maps the batches that start below the last
    /// stable offset, and those that it has mapped are its only group. Returns `None` if the policy
    /// lacks `compact`. O(1).
    ///
    /// The plan knows no sizes and no timestamps. It ignores the dirty ratio and the compaction
    /// lags, and is due if anything is dirty. Without a checkpoint each round maps the keys from the
    /// log start on, so all must fit into the map. Nor does it notice a batch that both passes skip.
    pub fn without_segments(
        offsets: LogOffsets,
        checkpoint: Option<i64>,
        config: &LogConfig,
        now: Timestamp,
    ) -> Option<Self> {
        let checkpoint = checkpoint.filter(|it| (offsets.start..=offsets.end).contains(it));
        let first_dirty_offset = checkpoint.unwrap_or(offsets.start);
        let limit = offsets.last_stable.min(offsets.high_watermark);
        config.compact.then(|| Self {
            partition: None,
            is_segmented: false,
            segments: Vec::new(),
            offsets,
            config: *config,
            now,
            first_dirty_offset,
            first_uncleanable_offset: limit.max(first_dirty_offset),
            limit,
            clean_bytes: 0,
            cleanable_bytes: 0,
            is_due: first_dirty_offset < limit,
            map_bytes_max: DEFAULT_MAP_BYTES,
            map_keys_max: usize::MAX,
            batch_bytes_max: config.segment_bytes,
            growth_bytes_max: u64::MAX,
            has_delete_retention: true,
            replica_hold: None,
        })
    }

    /// Limits the memory of the offset map: `log.cleaner.dedupe.buffer.size`, by default 128 MiB. A
    /// key takes 44 bytes more than its length. The last key may exceed the limit, so the map
    /// always takes one.
    pub const fn with_map_bytes_max(mut self, bytes: usize) -> Self {
        self.map_bytes_max = bytes;
        self
    }

    /// Limits the number of keys in the offset map. It always takes one.
    pub const fn with_map_keys_max(mut self, keys: usize) -> Self {
        self.map_keys_max = keys;
        self
    }

    /// Sets the size beyond which a batch should not grow, by default `segment.bytes`. A batch that
    /// has no room for a delete horizon gets none, and keeps its tombstones. One that is larger
    /// without its obsolete records, as with another level of compression, keeps them. Only to lose
    /// a deleted key does it grow beyond this size, with a warning.
    ///
    /// Deviation: Kafka lets any batch grow beyond `segment.bytes`, and then no follower can append
    /// it.
    pub const fn with_batch_bytes_max(mut self, bytes: u64) -> Self {
        self.batch_bytes_max = bytes;
        self
    }

    /// Removes tombstones, and the markers of transactions without batches, in this round. Only for
    /// a log without followers or consumers, which would miss them.
    ///
    /// A load learns a producer's coordinator epoch from its markers. Without them the log accepts a
    /// former coordinator's late marker, which ends the next transaction below `transaction.version`
    /// 2. So do not use this for a log that gets markers from other brokers.
    pub const fn without_delete_retention(mut self) -> Self {
        self.has_delete_retention = false;
        self
    }

    /// Whether the log exceeds `min.cleanable.dirty.ratio` or `max.compaction.lag.ms`. An expired
    /// tombstone does not make it due.
    pub const fn is_due(&self) -> bool {
        self.is_due
    }

    /// The share of the cleanable bytes in the clean and cleanable bytes; 0 if there are none.
    #[allow(clippy::cast_precision_loss, reason = "a ratio")]
    pub fn dirty_ratio(&self) -> f64 {
        let total_bytes = self.clean_bytes.saturating_add(self.cleanable_bytes);
        self.cleanable_bytes as f64 / total_bytes.max(1) as f64
    }

    /// Where the offset map starts: the checkpoint, or the log start offset if the checkpoint is
    /// outside of the log.
    pub const fn first_dirty_offset(&self) -> i64 {
        self.first_dirty_offset
    }

    /// The offset from which nothing changes: the base offset of the first dirty segment that is
    /// active, has the last stable offset, or is younger than `min.compaction.lag.ms`.
    pub const fn first_uncleanable_offset(&self) -> i64 {
        self.first_uncleanable_offset
    }

    /// The size of the segments that start below the first dirty offset.
    pub const fn clean_bytes(&self) -> u64 {
        self.clean_bytes
    }

    /// The size of the dirty segments below the first uncleanable offset. A segment that is partly
    /// dirty is also clean.
    pub const fn cleanable_bytes(&self) -> u64 {
        self.cleanable_bytes
    }

    /// Checks the plan against the offsets that the log has when the round begins.
    pub(crate) fn revalidate(mut self, offsets: LogOffsets) -> Result<Self, CleanerError> {
        if self.limit > offsets.last_stable {
            return Err(CleanerError::StalePlan);
        }
        self.offsets = offsets;
        Ok(self)
    }

    /// Plans for a log whose other replicas may lack the batches from `offset` on.
    #[cfg(feature = "cluster")]
    pub(crate) const fn replicated(mut self, offset: i64, hold_ms: i64) -> Self {
        self.replica_hold = Some((offset, hold_ms));
        self
    }

    /// Whether the tombstones or the marker of a batch may be removed.
    pub(super) fn has_expired(&self, last_offset: i64, horizon: Option<Timestamp>) -> bool {
        let hold = self.replica_hold.filter(|(offset, _)| last_offset >= *offset);
        let hold_ms = hold.map_or(0, |(_, ms)| ms);
        !self.has_delete_retention
            || horizon.is_some_and(|it| it.saturating_add(hold_ms) <= self.now)
    }

    /// Groups the segments that start below `end_offset`. Kafka: `groupSegmentsBySize`.
    pub(super) fn groups(&self, end_offset: i64) -> VecDeque<Group> {
        let max_index_bytes = u64::from(self.config.segment_index_bytes);
        let max_sizes = [self.config.segment_bytes, max_index_bytes, max_index_bytes];
        let mut groups = VecDeque::<Group>::new();
        let mut room = [0; 3];
        let segments = with_ends(&self.segments, self.limit).enumerate();
        for (index, (segment, end)) in
            segments.take_while(|(_, (it, _))| it.base_offset < end_offset)
        {
            let sizes = [
                segment.size_bytes,
                u64::from(segment.offset_entries) * Segment::OFFSET_ENTRY_BYTES as u64,
                u64::from(segment.time_entries) * Segment::TIME_ENTRY_BYTES as u64,
            ];
            let take = |room: &mut [i128; 3]| {
                room.iter_mut().zip(sizes).for_each(|(room, size)| *room -= i128::from(size));
                room.iter().all(|room| *room >= 0)
            };
            // Kafka's bound for the offsets of the last segment.
            let last_offset = if end < end_offset { end } else { self.limit }.saturating_sub(1);
            let first = groups.back().and_then(|group| self.segments.get(group.segments.start));
            let fits = take(&mut room)
                && first.is_some_and(|it| segment.size_bytes == 0 || it.can_index(last_offset));
            if let Some(group) = groups.back_mut().filter(|_| fits) {
                (group.offsets.end, group.segments.end) = (end, index + 1);
            } else {
                room = max_sizes.map(i128::from);
                take(&mut room);
                let offsets = segment.base_offset..end;
                groups.push_back(Group { offsets, segments: index..index + 1 });
            }
        }
        groups
    }
}
