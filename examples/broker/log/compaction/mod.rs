//! Log compaction: retains the latest record of each key, and the same records as Apache Kafka's
//! log cleaner.
//!
//! 1. [`Log::plan`] decides under the log's lock whether the log is dirty enough, and takes the
//!    cleanable batches: whole segments, except the active segment and those from the last
//!    stable offset on.
//! 2. Each group of segments is rewritten in turn, without the lock, while the log is in use.
//! 3. [`Log::replace`] swaps each rewritten group in, under the lock. So compaction needs extra
//!    memory and disk space for only one segment.
//!
//! Offsets never change. Removed batches leave gaps. A rewritten segment keeps its last batch,
//! empty if necessary, so that it still ends at the next segment's base offset.
//!
//! A batch that cannot be decoded or re-encoded fails the pass, and the log is not compacted again
//! until the broker restarts. If the pass kept the batch and went on, it could remove the tombstone
//! of a value in that batch. In a cluster the same holds for a batch that would grow beyond
//! `segment.bytes`, which Kafka's followers could not append.

mod cleaner;
mod offset_map;
mod plan;
mod rewrite;
#[cfg(test)]
mod tests;
mod transactions;

use super::batches::Batches;
use super::files::Files;
use super::{Log, replacement};
use crate::storage::Priority;
use crate::sync::lock;
use bytes::Bytes;
use cleaner::{Cleaner, LastRecord};
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{Timestamp, TopicPartition};
use offset_map::OffsetMap;
use plan::{CompactionPlan, SegmentGroup};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};
use tracing::warn;
use transactions::CleanedTransactionMetadata;

/// How many producers are looked up per acquisition of the log's lock.
const PRODUCERS_PER_LOCK: usize = 1_000;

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

/// One pass over a log.
#[derive(Debug)]
struct CompactionPass {
    groups: VecDeque<SegmentGroup>,
    cleaner: Cleaner,
    /// The first uncleanable offset.
    first_uncleanable_offset: i64,
    files: Option<Files>,
    /// The base offset of the batch that has failed the pass.
    failed_offset: Option<i64>,
}

/// The compacted segment that replaces a group of consecutive segments.
#[derive(Debug)]
struct RewrittenSegment {
    group: SegmentGroup,
    batches: Batches,
    aborted: Vec<AbortedTransaction>,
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
    while let Some(pass) = CompactionPass::begin(log, now, trigger) {
        let target_offset = *target_offset.get_or_insert(pass.first_uncleanable_offset);
        if pass.finish(log, Ok(None))? >= target_offset {
            break;
        }
        if trigger == CompactionTrigger::Schedule {
            trigger = CompactionTrigger::Continuation;
        }
    }
    Ok(target_offset.is_some())
}

impl CompactionPass {
    fn begin(log: &Mutex<Log>, now: Timestamp, trigger: CompactionTrigger) -> Option<Self> {
        let plan = lock(log).plan(now, trigger)?;
        let offset_map = OffsetMap::build(&plan);
        let last_records = last_records_of_producers(log, &plan);
        let CompactionPlan {
            first_uncleanable_offset,
            mut groups,
            aborted,
            config,
            keeps_tombstones,
            files,
            decompression_bytes,
            max_batch_bytes,
            ..
        } = plan;
        groups.retain(|group| group.base() < offset_map.end_offset);
        let cleaner = Cleaner {
            offset_map,
            transactions: CleanedTransactionMetadata::new(&aborted),
            last_records,
            delete_retention_ms: keeps_tombstones.then_some(config.delete_retention_ms),
            now: now.as_millis(),
            decompression_bytes,
            max_batch_bytes,
        };
        Some(Self {
            groups: groups.into(),
            cleaner,
            first_uncleanable_offset,
            files,
            failed_offset: None,
        })
    }

    /// Rewrites the next segment group that compaction changes, and replaces its files.
    fn rewrite_next(&mut self) -> io::Result<Option<RewrittenSegment>> {
        while let Some(group) = self.groups.pop_front() {
            // The new batches count against the memory budget only once they are swapped in.
            let mut batches = Batches::new(group.base(), &Arc::default());
            let mut has_changed = group.segments.len() > 1;
            for batch in group.chunks.iter().flat_map(plan::batches) {
                let is_last = batch.header().last_offset() + 1 == group.end;
                let kept = self.cleaner.clean(&batch, is_last).inspect_err(|_| {
                    self.failed_offset = Some(batch.header().base_offset);
                })?;
                has_changed |= !matches!(kept, Some(Cow::Borrowed(_)));
                if let Some(kept) = kept {
                    let header = *RecordBatch::read(&kept).map_err(io::Error::other)?.header();
                    batches.push(Bytes::copy_from_slice(&kept), &header);
                }
            }
            batches.concatenate_tail();
            let aborted = self.cleaner.transactions.take_retained();
            if !has_changed || batches.len() == 0 {
                continue;
            }
            if let Some(files) = &self.files {
                // A snapshot may list a transaction as ongoing, and this pass may remove that
                // transaction's marker.
                files.delete_snapshots_before(group.end)?;
                let contents = batches.read(group.base(), group.end, usize::MAX, true);
                replacement::replace(files, &group.segments, &contents.chunks, &aborted)?;
            }
            return Ok(Some(RewrittenSegment { group, batches, aborted }));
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
        let local = &mut locked_log.local;
        local.compacting_until = None;
        if local.is_closed {
            return Ok(i64::MAX);
        }
        // Deletes the segments that expired during the pass. The next retention check retries.
        let _ = local.delete_old_segments();
        if let (Some(offset), Some(Err(error))) = (self.failed_offset, &next) {
            local.is_uncleanable = true;
            let TopicPartition { topic, partition, .. } = locked_log.state.partition();
            warn!(%topic, partition, offset, %error, "the log is not compacted until a restart");
        }
        next.transpose()?;
        locked_log.local.first_dirty_offset = self.cleaner.offset_map.end_offset;
        Ok(locked_log.local.first_dirty_offset)
    }
}

/// Returns the last record of each producer that has batches in the plan.
fn last_records_of_producers(log: &Mutex<Log>, plan: &CompactionPlan) -> HashMap<i64, LastRecord> {
    let mut producer_ids =
        plan.batches().map(|batch| batch.header().producer_id).filter(|id| *id >= 0);
    let mut last_records = HashMap::new();
    loop {
        let producer_ids: HashSet<_> = producer_ids.by_ref().take(PRODUCERS_PER_LOCK).collect();
        if producer_ids.is_empty() {
            return last_records;
        }
        let log = lock(log);
        last_records.extend(producer_ids.into_iter().filter_map(|id| {
            let entry = log.state.producers().producer(id)?;
            let data_offset = entry.window().newest().map(|batch| batch.last_offset);
            Some((id, LastRecord { data_offset, epoch: entry.epoch() }))
        }));
    }
}

impl Log {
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
    fn replace(&mut self, rewritten: RewrittenSegment) {
        let RewrittenSegment { group, batches, aborted } = rewritten;
        let (local, offsets) = (&mut self.local, group.base()..group.end);
        local.segments.merge(offsets.clone(), batches.size());
        local.batches.splice(offsets.clone(), batches);
        // The files of the earlier snapshots are already deleted.
        local.snapshots.retain(|offset| *offset >= group.end);
        self.state.retain_aborted(|it| {
            !offsets.contains(&it.last_offset)
                || aborted.binary_search_by_key(&it.last_offset, |kept| kept.last_offset).is_ok()
        });
        self.update_usage();
    }
}
