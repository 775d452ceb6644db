//! Log compaction. The cleaner of `kafka_coordination` decides which records stay.
//!
//! 1. [`Log::plan`] decides under the log's lock whether the log is dirty enough, and takes the
//!    cleanable batches.
//! 2. Each group of segments is rewritten in turn, without the lock, while the log is in use.
//! 3. [`Log::replace`] swaps each rewritten group in, under the lock. So compaction needs extra
//!    memory and disk space for only one segment.
//!
//! Unlike in Kafka, a rewritten segment keeps its last batch, empty if necessary: recovery takes a
//! segment that ends below the next base offset for one that has lost records.
//!
//! After a batch has failed a pass, the log is not compacted again until the broker restarts.

#[cfg(test)]
mod tests;

use super::batches::{Batches, parse};
use super::files::Files;
use super::segments::IndexedSegment;
use super::{Log, replacement};
use crate::records::compression::invalid;
use crate::records::{Streams, batch_fields};
use crate::storage::Priority;
use crate::sync::lock;
use bytes::Bytes;
use kafka_coordination::log::{
    BatchSummary, CleanedGroup, Cleaner, CleanerError, CleaningPlan, LogConfig, OffsetMap,
};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{Timestamp, TopicPartition};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use tracing::warn;

/// Why a log is compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompactionTrigger {
    /// `min.cleanable.dirty.ratio` or `max.compaction.lag.ms` is exceeded.
    Schedule,
    /// The offset map of the previous pass could not hold all keys.
    Continuation,
    /// Space is needed, so on a single node tombstones and markers are removed at once.
    OutOfSpace,
}

/// What a pass takes from the log, so that it needs no lock.
#[derive(Debug)]
struct PassInput {
    /// The offsets and the batches of each segment that is still to be rewritten.
    segments: VecDeque<(Range<i64>, Vec<Bytes>)>,
    /// The base offsets of all segments, also of the uncleanable ones.
    bases: Vec<i64>,
    first_uncleanable_offset: i64,
    config: LogConfig,
    files: Option<Files>,
    decompression_bytes: usize,
}

/// One pass over a log.
#[derive(Debug)]
struct CompactionPass {
    input: PassInput,
    cleaner: Cleaner,
}

/// The compacted segment that replaces a group of consecutive segments.
#[derive(Debug)]
struct RewrittenSegment {
    group: CleanedGroup,
    segment: IndexedSegment,
    batches: Batches,
}

/// Compacts a log if it is dirty enough. Returns whether it was compacted.
pub(crate) fn compact(log: &Mutex<Log>, now: Timestamp) -> io::Result<bool> {
    run(log, now, CompactionTrigger::Schedule)
}

/// Compacts a coordinator's log up to the last stable offset, to free memory and disk space.
pub(crate) fn reclaim(log: &Mutex<Log>, now: Timestamp) -> io::Result<()> {
    let rolled = lock(log).begin_reclaim(now);
    let reclaimed = rolled.and_then(|()| run(log, now, CompactionTrigger::OutOfSpace));
    // After an error, count one byte as newly appended, so that the next scheduled check retries.
    reclaimed.map(drop).inspect_err(|_| lock(log).local.dirty_appends.bytes += 1)
}

fn run(log: &Mutex<Log>, now: Timestamp, mut trigger: CompactionTrigger) -> io::Result<bool> {
    let mut target_offset = None;
    while let Some(pass) = CompactionPass::begin(log, now, trigger)? {
        let target_offset = *target_offset.get_or_insert(pass.input.first_uncleanable_offset);
        if pass.finish(log, Ok(None))? >= target_offset {
            break;
        }
        if trigger == CompactionTrigger::Schedule {
            trigger = CompactionTrigger::Continuation;
        }
    }
    Ok(target_offset.is_some())
}

fn failed_at(batch: &RecordBatch<'_>, error: &CleanerError) -> io::Error {
    invalid(format!("offset {}: {error}", batch.header().base_offset))
}

impl PassInput {
    const fn codec(&self, batch: &RecordBatch<'_>) -> Streams {
        Streams { limit: self.decompression_bytes, batch_bytes: batch.bytes().len() }
    }

    /// Finds the latest offset of each key in the dirty segments.
    fn map(&self, mut map: OffsetMap) -> io::Result<Cleaner> {
        let offsets = map.offsets();
        let dirty = self.segments.iter().filter(|(it, _)| offsets.contains(&it.start));
        for batch in dirty.flat_map(|(_, chunks)| chunks).flat_map(parse) {
            let added = map.add(&batch, Some(&self.codec(&batch)));
            if added.map_err(|error| failed_at(&batch, &error))?.is_break() {
                break;
            }
        }
        let cleaner = map.finish().map_err(invalid)?;
        if let Some(files) = &self.files {
            // A record must survive a power failure before those that it supersedes are removed. So
            // must its commit marker, which may be in any later segment.
            files.sync_segments(self.bases.iter().copied().filter(|it| *it >= offsets.start))?;
        }
        Ok(cleaner)
    }
}

impl CompactionPass {
    fn begin(
        log: &Mutex<Log>,
        now: Timestamp,
        trigger: CompactionTrigger,
    ) -> io::Result<Option<Self>> {
        let Some((input, map)) = lock(log).plan(now, trigger)? else { return Ok(None) };
        let cleaner = input.map(map).inspect_err(|error| lock(log).end_pass(Some(error)))?;
        Ok(Some(Self { input, cleaner }))
    }

    /// Rewrites the next segment group that compaction changes, and replaces its files.
    fn rewrite_next(&mut self) -> io::Result<Option<RewrittenSegment>> {
        let Self { input, cleaner } = self;
        while let Some(offsets) = cleaner.group() {
            let count = input.segments.partition_point(|(it, _)| it.start < offsets.end);
            let old: Vec<_> = input.segments.drain(..count).collect();
            // The new batches count against the memory budget only once they are swapped in.
            let mut batches = Batches::new(offsets.start, &Arc::default());
            let mut has_changed = old.len() > 1;
            for batch in old.iter().flat_map(|(_, chunks)| chunks).flat_map(parse) {
                let kept = cleaner.clean(&batch, Some(&input.codec(&batch)));
                let kept = match kept.map_err(|error| failed_at(&batch, &error))? {
                    Some(kept) => Bytes::copy_from_slice(kept),
                    None if batch.header().last_offset() + 1 == offsets.end => {
                        batch_fields::without_records(batch.bytes()).into()
                    }
                    None => Bytes::new(),
                };
                has_changed |= kept != batch.bytes();
                if !kept.is_empty() {
                    batches.push(kept, batch.header());
                }
            }
            let group = cleaner.finish_group().map_err(invalid)?;
            if !has_changed || batches.len() == 0 {
                continue;
            }
            batches.concatenate_tail();
            let chunks = batches.read(offsets.start, offsets.end, usize::MAX, true).chunks;
            let mut segment = IndexedSegment::new(offsets.start, group.modified);
            for batch in chunks.iter().flat_map(parse) {
                segment.append(&BatchSummary::from(&batch), &input.config, group.modified);
            }
            if let Some(files) = &input.files {
                // A snapshot may list a transaction as ongoing, and this pass may remove that
                // transaction's marker.
                files.delete_snapshots_before(offsets.end)?;
                let bases: Vec<_> = old.iter().map(|(it, _)| it.start).collect();
                replacement::replace(files, &bases, &chunks, &group)?;
            }
            return Ok(Some(RewrittenSegment { group, segment, batches }));
        }
        Ok(None)
    }

    /// Swaps in `first_group`, which is already rewritten, then rewrites and swaps in all remaining
    /// groups. Returns the new first dirty offset.
    fn finish(
        mut self,
        log: &Mutex<Log>,
        first_group: io::Result<Option<RewrittenSegment>>,
    ) -> io::Result<i64> {
        let mut next = first_group.transpose().or_else(|| self.rewrite_next().transpose());
        let mut locked_log = lock(log);
        while !locked_log.local.is_closed
            && let Some(Ok(rewritten)) = next.take_if(|next| next.is_ok())
        {
            locked_log.replace(rewritten);
            drop(locked_log);
            next = self.rewrite_next().transpose();
            locked_log = lock(log);
        }
        locked_log.end_pass(next.as_ref().and_then(|next| next.as_ref().err()));
        if locked_log.local.is_closed {
            return Ok(i64::MAX);
        }
        next.transpose()?;
        locked_log.local.first_dirty_offset = self.cleaner.end_offset();
        Ok(locked_log.local.first_dirty_offset)
    }
}

impl Log {
    /// Plans a compaction pass and marks it as running, if the log is dirty enough.
    fn plan(
        &mut self,
        now: Timestamp,
        trigger: CompactionTrigger,
    ) -> io::Result<Option<(PassInput, OffsetMap)>> {
        let (local, config) = (&self.local, self.local.topic_config());
        if !config.compact
            || local.is_closed
            || local.is_uncleanable
            || local.compacting_until.is_some()
        {
            return Ok(None);
        }
        let (segments, checkpoint) = (local.live_segments(), Some(local.first_dirty_offset));
        let plan = CleaningPlan::new(&segments, self.state.offsets(), checkpoint, &config, now)
            .filter(|plan| plan.first_dirty_offset() < plan.first_uncleanable_offset())
            .filter(|plan| plan.is_due() || trigger != CompactionTrigger::Schedule);
        let Some(plan) = plan else { return Ok(None) };
        // The pass does not see the values below the log start offset, and may remove their
        // tombstones. So they must not return after a restart.
        self.store_start_offset().map_err(|code| io::Error::other(code.to_string()))?;

        let (local, until) = (&mut self.local, plan.first_uncleanable_offset());
        // Kafka's followers cannot append a batch that is larger than `segment.bytes`.
        let batch_bytes = self.state.segment_bytes().filter(|_| local.resources.is_replicated);
        let mut plan = plan
            .with_map_bytes_max(local.resources.compaction_bytes)
            .with_batch_bytes_max(batch_bytes.map_or(u64::MAX, |bytes| bytes as u64));
        // In a cluster a lagging replica must still find the tombstones and markers.
        if trigger == CompactionTrigger::OutOfSpace && !local.resources.is_replicated {
            plan = plan.without_delete_retention();
        }
        let map = self.state.begin_cleaning(plan).map_err(io::Error::other)?;
        let bases = || segments.iter().map(|segment| segment.base_offset);
        let cleanable = bases().zip(bases().skip(1)).take_while(|(_, end)| *end <= until);
        let read =
            |(base, end)| (base..end, local.batches.read(base, end, usize::MAX, false).chunks);
        let input = PassInput {
            segments: cleanable.map(read).collect(),
            bases: bases().collect(),
            first_uncleanable_offset: until,
            config,
            files: local.files.clone(),
            decompression_bytes: local.resources.decompression_bytes,
        };
        local.compacting_until = Some(until);
        Ok(Some((input, map)))
    }

    fn end_pass(&mut self, error: Option<&io::Error>) {
        self.local.compacting_until = None;
        if self.local.is_closed {
            return;
        }
        // Deletes the segments that expired during the pass. The next retention check retries.
        let _ = self.local.delete_old_segments();
        if let Some(error) = error.filter(|it| it.kind() == io::ErrorKind::InvalidData) {
            self.local.is_uncleanable = true;
            let TopicPartition { topic, partition, .. } = self.state.partition();
            warn!(%topic, partition, %error, "the log is not compacted until a restart");
        }
    }

    /// Makes all batches compactable, by rolling the active segment.
    fn begin_reclaim(&mut self, now: Timestamp) -> io::Result<()> {
        let local = &mut self.local;
        local.clear_dirty_appends();
        if !local.is_closed && !local.is_uncleanable && local.batches.size() > 0 {
            local.roll(&self.state, Priority::Cleanup, now)?;
            // Keep the log dirty even without new records: earlier passes may have left tombstones.
            local.first_dirty_offset = local.first_dirty_offset.min(local.end() - 1);
        }
        Ok(())
    }

    /// Replaces the batches of a segment group with the compacted batches. O(later batches).
    fn replace(&mut self, RewrittenSegment { group, segment, batches }: RewrittenSegment) {
        let local = &mut self.local;
        local.segments.replace(group.offsets.clone(), Some(segment));
        local.segments.generation += 1;
        local.batches.splice(group.offsets.clone(), batches);
        // The files of the earlier snapshots are already deleted.
        local.snapshots.retain(|offset| *offset >= group.offsets.end);
        self.state.apply_cleaned(&group);
        self.update_usage();
    }
}
