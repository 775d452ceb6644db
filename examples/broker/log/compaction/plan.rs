//! Decides whether a log is due for compaction, and which segments to compact.

use super::CompactionTrigger;
use crate::log::batches::LogSlice;
use crate::log::files::Files;
use crate::log::{CompactionConfig, LocalLog, Log};
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::broker::{AbortedTransaction, IsolationLevel};
use kafka_coordination::producer::RecordBatch;

/// The input of one compaction pass.
#[derive(Debug)]
pub(super) struct CompactionPlan {
    /// The first uncleanable offset, which is the base offset of a segment.
    pub(super) first_uncleanable_offset: i64,
    /// The first dirty offset. Earlier passes have cleaned the log below it.
    pub(super) first_dirty_offset: i64,
    pub(super) groups: Vec<SegmentGroup>,
    /// The aborted transactions that overlap the batches, even if their markers come later.
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) config: CompactionConfig,
    /// Whether tombstones and markers stay for `delete.retention.ms`.
    pub(super) keeps_tombstones: bool,
    pub(super) files: Option<Files>,
    /// The memory for the offset map, and the memory limit for decompression.
    pub(super) offset_map_bytes: usize,
    pub(super) decompression_bytes: usize,
    /// The size of the largest batch that Kafka's followers can append.
    pub(super) max_batch_bytes: usize,
}

/// Segments that are merged into one.
#[derive(Debug)]
pub(super) struct SegmentGroup {
    /// The base offset of each segment.
    pub(super) segments: Vec<i64>,
    /// The end offset of the last segment.
    pub(super) end: i64,
    bytes: usize,
    /// The batches, shared with the log.
    pub(super) chunks: Vec<Bytes>,
}

impl SegmentGroup {
    /// The base offset of the first segment.
    pub(super) fn base(&self) -> i64 {
        self.segments.first().copied().unwrap_or(self.end)
    }
}

impl CompactionPlan {
    pub(super) fn batches(&self) -> impl Iterator<Item = RecordBatch<'_>> {
        self.groups.iter().flat_map(|group| &group.chunks).flat_map(batches)
    }
}

/// Parses the batches in a chunk (a buffer of consecutive batches).
pub(super) fn batches(chunk: &Bytes) -> impl Iterator<Item = RecordBatch<'_>> {
    let mut rest = &chunk[..];
    std::iter::from_fn(move || {
        let (batch, remaining) = RecordBatch::read_first(rest).ok()?;
        rest = remaining;
        Some(batch)
    })
}

impl Log {
    /// Plans a compaction pass and marks it as running, if the log is dirty enough.
    pub(super) fn plan(
        &mut self,
        now: Timestamp,
        trigger: CompactionTrigger,
    ) -> Option<CompactionPlan> {
        let local = &mut self.local;
        let is_idle = !local.is_closed && local.compacting_until.is_none();
        let config = local.config.compaction.filter(|_| is_idle && !local.is_uncleanable)?;
        let (start, end) = (local.start(), local.end());
        let first_dirty_offset = local.first_dirty_offset.clamp(start, end);
        let last_stable_offset = self.state.latest_offset(IsolationLevel::ReadCommitted);
        let until =
            local.first_uncleanable_offset(config, first_dirty_offset, last_stable_offset, now)?;
        let is_due = trigger != CompactionTrigger::Schedule
            || local.is_due(config, start, first_dirty_offset, until, now);
        if until <= first_dirty_offset || !is_due {
            return None;
        }
        local.compacting_until = Some(until);
        let segment_bytes = self.state.segment_bytes().filter(|_| local.resources.is_replicated);
        Some(CompactionPlan {
            first_uncleanable_offset: until,
            first_dirty_offset,
            groups: local.group_segments(until),
            aborted: self.state.aborted_between(start, until),
            config,
            // A lagging replica must still find the tombstones and markers.
            keeps_tombstones: trigger != CompactionTrigger::OutOfSpace
                || local.resources.is_replicated,
            files: local.files.clone(),
            offset_map_bytes: local.resources.compaction_bytes,
            decompression_bytes: local.resources.decompression_bytes,
            max_batch_bytes: segment_bytes.unwrap_or(usize::MAX),
        })
    }
}

impl LocalLog {
    /// The base offset of the first uncleanable segment: one that is active, contains the last
    /// stable offset, or has a record younger than `min.compaction.lag.ms`.
    fn first_uncleanable_offset(
        &self,
        config: CompactionConfig,
        first_dirty_offset: i64,
        last_stable_offset: i64,
        now: Timestamp,
    ) -> Option<i64> {
        let until = self.segments.base_containing(last_stable_offset)?;
        if config.min_lag_ms <= 0 {
            return Some(until);
        }
        let lag_cutoff = now.as_millis().saturating_sub(config.min_lag_ms);
        let first_too_recent = self.segments.inactive_until(until).find(|(segment, end)| {
            let dirty = first_dirty_offset.max(*segment)..*end;
            !dirty.is_empty() && self.batches.max_timestamp_within(dirty) > lag_cutoff
        });
        Some(first_too_recent.map_or(until, |(segment, _)| segment))
    }

    #[allow(clippy::cast_precision_loss, reason = "a ratio")]
    fn is_due(
        &self,
        config: CompactionConfig,
        start: i64,
        first_dirty_offset: i64,
        until: i64,
        now: Timestamp,
    ) -> bool {
        let dirty_bytes = self.batches.size_within(first_dirty_offset..until) as f64;
        let total_bytes = self.batches.size_within(start..until) as f64;
        let first_timestamp =
            self.batches.timestamp_at(first_dirty_offset).filter(|first| *first > 0);
        let age = first_timestamp.map_or(0, |first| now.as_millis().saturating_sub(first));
        dirty_bytes > 0.0
            && (dirty_bytes / total_bytes > config.min_dirty_ratio || age > config.max_lag_ms)
    }

    /// Groups consecutive segments that fit into one segment. Kafka: `groupSegmentsBySize`.
    fn group_segments(&self, until: i64) -> Vec<SegmentGroup> {
        let mut groups: Vec<SegmentGroup> = Vec::new();
        for (segment, end) in self.segments.inactive_until(until) {
            let LogSlice { chunks, size: bytes, .. } =
                self.batches.read(segment, end, usize::MAX, false);
            // Kafka's index has 32 bits for an offset within its segment.
            let fits = |group: &SegmentGroup| {
                group.bytes + bytes <= self.segment_bytes() && end - group.base() <= i32::MAX.into()
            };
            match groups.last_mut() {
                Some(group) if fits(group) => {
                    group.segments.push(segment);
                    group.end = end;
                    group.bytes += bytes;
                    group.chunks.extend(chunks);
                }
                _ => groups.push(SegmentGroup { segments: vec![segment], end, bytes, chunks }),
            }
        }
        groups
    }
}
