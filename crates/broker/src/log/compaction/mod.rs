//! Log compaction. The cleaner of `kafka_coordination` decides which records stay.
//!
//! 1. A [`Round`] is planned under the log's lock, flushes the log, and maps the keys.
//! 2. Each group of segments is rewritten in turn, without the lock, while the log is in use. The
//!    new files are named `.cleaned`, are fsynced, and are renamed to `.swap`, which commits them.
//! 3. [`Log::replace`] swaps the new segment in, under the lock.
//!
//! After a batch has failed a round, the log is not compacted again until the broker restarts.

mod copy;
#[cfg(test)]
mod tests;

pub(crate) use copy::CopiedSegments;

use super::files::{CLEANED, INDEXES, LOG, Operation, SWAP, encode_txn_index, file_path};
use super::reader::SEQUENTIAL_BYTES;
use super::segments::NewSegment;
use super::{LocalLog, Log, LogFolder, flush};
use crate::records::{Streams, invalid};
use crate::storage::Priority;
use crate::storage::disk::{self, with_suffix};
use crate::sync::lock;
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::log::{
    BatchSummary, CleanedGroup, Cleaner, CleaningPlan, LogConfig, OffsetMap,
};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{Timestamp, TopicPartition};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};
use tracing::warn;

/// The pause after a round that has not advanced. The log stays due, and each round reads all of it.
const STALL_PAUSE_MS: i64 = 3_600_000;

/// What a log knows of its cleaner.
#[derive(Debug, Default)]
pub(super) struct CleanerState {
    /// Compaction has cleaned the log below this offset.
    pub(super) first_dirty_offset: Option<i64>,
    /// The end offset of a running round. No segment below it is deleted or truncated.
    pub(super) running_until: Option<i64>,
    /// Whether a batch has failed a round, or the log is being closed.
    is_stopped: bool,
    /// Whether a round has kept a batch that needs more memory. The stored checkpoint then rises no
    /// more: after a restart with that memory, the tombstones of its values must be mapped again.
    has_unread_batch: bool,
    /// When the last round began, if it has kept a deleted value and so has not advanced.
    stalled_at: Option<Timestamp>,
    /// Whether there is a [`copy`], whose files have the names of the cleaner's.
    is_copying: bool,
}

/// Why a log is compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompactionTrigger {
    /// `min.cleanable.dirty.ratio` or `max.compaction.lag.ms` is exceeded.
    Schedule,
    /// Space is needed, so on a single node tombstones and markers are removed at once.
    OutOfSpace,
}

/// What a round takes from the log, so that it needs no lock.
#[derive(Debug)]
struct RoundInput {
    config: LogConfig,
    folder: Option<LogFolder>,
    decompression_bytes: usize,
    /// How much of the disk reserve the new files may use.
    priority: Priority,
}

/// One round over a log.
#[derive(Debug)]
struct Round {
    input: RoundInput,
    cleaner: Cleaner,
    /// Where its offset map begins.
    first_dirty_offset: i64,
}

/// A segment whose `.cleaned` files are complete.
#[derive(Debug)]
struct SwapSegment {
    new: NewSegment,
    /// The extensions of its files.
    extensions: Vec<&'static str>,
}

/// The compacted segment that replaces a group of consecutive segments.
#[derive(Debug)]
struct RewrittenGroup {
    group: CleanedGroup,
    segment: SwapSegment,
    /// What is left of the commit after an error. It is finished, never undone.
    commit: VecDeque<Operation>,
}

/// Runs one round if the log is dirty enough. Returns whether a round has advanced.
pub(crate) fn compact(log: &Mutex<Log>, now: Timestamp) -> io::Result<bool> {
    run(log, now, CompactionTrigger::Schedule)
}

/// Compacts a coordinator's log up to the last stable offset, to free memory and disk space.
pub(crate) fn reclaim(log: &Mutex<Log>, now: Timestamp) -> io::Result<()> {
    let reclaimed = (|| {
        let end = lock(log).begin_reclaim(now)?;
        while run(log, now, CompactionTrigger::OutOfSpace)?
            && lock(log).local.cleaner.first_dirty_offset < Some(end)
        {}
        flush(log)
    })();
    // After an error, count one byte as newly appended, so that the next scheduled check retries.
    reclaimed.inspect_err(|_| lock(log).local.dirty_appends.bytes += 1)
}

fn run(log: &Mutex<Log>, now: Timestamp, trigger: CompactionTrigger) -> io::Result<bool> {
    let round = Round::begin(log, now, trigger);
    match round.and_then(|it| it.map(|round| round.finish(log, Ok(None), now)).transpose()) {
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(false),
        finished => finished.map(|it| it == Some(true)),
    }
}

impl RoundInput {
    /// Passes the batches of the segments in `offsets` to `each`. Fails with `Interrupted` if the
    /// round is cancelled.
    fn read(
        &self,
        log: &Mutex<Log>,
        offsets: Range<i64>,
        mut each: impl FnMut(&RecordBatch<'_>, &Streams<'_>) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let view = lock(log).local.readable()?.view(offsets);
        let mut unchecked_bytes = SEQUENTIAL_BYTES;
        view.for_each_batch(0, |_, bytes| {
            if unchecked_bytes >= SEQUENTIAL_BYTES {
                unchecked_bytes = 0;
                lock(log).may_compact().then_some(()).ok_or(ErrorKind::Interrupted)?;
            }
            unchecked_bytes += bytes.len();
            let codec =
                Streams { limit: self.decompression_bytes, memory: None, batch_bytes: bytes.len() };
            each(&RecordBatch::read(bytes).map_err(invalid)?, &codec)
        })
    }

    /// Finds the latest offset of each key in the dirty segments.
    fn map(&self, log: &Mutex<Log>, mut map: OffsetMap) -> io::Result<Cleaner> {
        if let Some(folder) = &self.folder {
            // A record must survive a power failure before those that it supersedes are removed. So
            // must its commit marker, which may be in any later segment, and the log start offset.
            flush(log)?;
            let unflushed = lock(log).local.unflushed_through(i64::MAX, -1);
            unflushed.iter().try_for_each(|path| disk::sync(path))?;
            folder.checkpoints.store()?;
            disk::check_not_failed()?;
        }
        self.read(log, map.offsets(), |batch, codec| map.add(batch, Some(codec)).map_err(invalid))?;
        map.finish().map_err(invalid)
    }

    /// Moves the batches of a new segment from memory to its file.
    fn write_batches(&self, new: &mut NewSegment) -> io::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let path = suffixed(folder, new.segment.base_offset, LOG, CLEANED);
        let (bytes, len) = (&new.batches, new.segment.size_bytes - new.batches.len() as u64);
        folder.reserve.write(self.priority, bytes.len(), || disk::append(&path, len, bytes))?;
        new.batches.clear();
        Ok(())
    }

    /// Completes and fsyncs the files of a new segment that is closed.
    fn complete(
        &self,
        mut new: NewSegment,
        aborted: &[AbortedTransaction],
    ) -> io::Result<SwapSegment> {
        let mut extensions = vec![LOG];
        let Some(folder) = &self.folder else { return Ok(SwapSegment { new, extensions }) };
        let base = new.segment.base_offset;
        let path = |extension, suffix| suffixed(folder, base, extension, suffix);
        self.write_batches(&mut new)?;
        // Records without timestamps expire by the modification time.
        let modified =
            Duration::from_millis(new.segment.modified.as_millis().try_into().unwrap_or(0));
        disk::set_modified(&path(LOG, CLEANED), UNIX_EPOCH + modified)?;
        let aborted = Some(encode_txn_index(aborted)).filter(|it| !it.is_empty());
        let contents = [std::mem::take(&mut new.offset_index), std::mem::take(&mut new.time_index)];
        for (extension, bytes) in INDEXES.into_iter().zip(contents.into_iter().chain(aborted)) {
            Operation::Write(path(extension, CLEANED), bytes)
                .run(&folder.reserve, self.priority)?;
            extensions.push(extension);
        }
        extensions.iter().try_for_each(|it| disk::sync(&path(it, CLEANED)))?;
        Ok(SwapSegment { new, extensions })
    }

    /// Commits the files of a new segment.
    fn commit(&self, log: &Mutex<Log>, rewritten: &mut RewrittenGroup) -> io::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let RewrittenGroup { group, segment: SwapSegment { extensions, .. }, commit } = rewritten;
        let path = |extension, suffix| suffixed(folder, group.offsets.start, extension, suffix);
        // A snapshot may list a transaction as ongoing, and this round may remove its marker.
        let mut locked = lock(log);
        locked.local.delete_snapshots(|offset| offset < group.offsets.end);
        // A flush during a truncation leaves these, and the gaps would count as lost records.
        if let Some(files) = &mut locked.local.files {
            files.forget_sealed_ends(|end| end <= group.offsets.end);
        }
        locked.local.catch_up(Priority::Cleanup)?;
        drop(locked);
        commit.extend(
            extensions.iter().map(|it| Operation::Rename(path(it, CLEANED), path(it, SWAP))),
        );
        commit.push_back(Operation::Sync(folder.path.clone()));
        while commit.front().is_some_and(|it| it.run(&folder.reserve, Priority::Cleanup).is_ok()) {
            commit.pop_front();
        }
        Ok(())
    }
}

fn suffixed(folder: &LogFolder, base: i64, extension: &str, suffix: &str) -> PathBuf {
    with_suffix(&file_path(&folder.path, base, extension), suffix)
}

impl Round {
    fn begin(
        log: &Mutex<Log>,
        now: Timestamp,
        trigger: CompactionTrigger,
    ) -> io::Result<Option<Self>> {
        let Some((input, map, first_dirty_offset)) = lock(log).begin_round(now, trigger)? else {
            return Ok(None);
        };
        let cleaner =
            input.map(log, map).inspect_err(|error| lock(log).end_round(Some(error), now))?;
        Ok(Some(Self { input, cleaner, first_dirty_offset }))
    }

    /// Rewrites and commits the next group that compaction changes.
    fn rewrite_next(&mut self, log: &Mutex<Log>) -> io::Result<Option<RewrittenGroup>> {
        while let Some(offsets) = self.cleaner.group() {
            let rewritten = self.rewrite(log, offsets.clone());
            if let Ok(Some(rewritten)) = rewritten {
                return Ok(Some(rewritten));
            }
            // A `.cleaned` file that stayed would undo the commit of a later group.
            let discarded = lock(log).discard_cleaned(offsets.start);
            rewritten.and(discarded)?;
        }
        Ok(None)
    }

    fn rewrite(
        &mut self,
        log: &Mutex<Log>,
        offsets: Range<i64>,
    ) -> io::Result<Option<RewrittenGroup>> {
        let Self { input, cleaner, .. } = self;
        let mut new = NewSegment::new(offsets.start, Timestamp::from_millis(0));
        input.read(log, offsets, |batch, codec| {
            if let Some(kept) = cleaner.clean(batch, Some(codec)).map_err(invalid)? {
                new.index(&BatchSummary::read(kept).map_err(invalid)?, &input.config);
                new.batches.extend_from_slice(kept);
            }
            if new.batches.len() >= SEQUENTIAL_BYTES {
                input.write_batches(&mut new)?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let group = cleaner.finish_group().map_err(invalid)?;
        if !group.is_changed {
            return Ok(None);
        }
        new.close(group.modified);
        let segment = input.complete(new, &group.aborted)?;
        let mut rewritten = RewrittenGroup { group, segment, commit: VecDeque::new() };
        input.commit(log, &mut rewritten)?;
        Ok(Some(rewritten))
    }

    /// Swaps in `first_group`, which is already rewritten, and then all remaining groups. Returns
    /// whether the checkpoint has risen.
    fn finish(
        mut self,
        log: &Mutex<Log>,
        first_group: io::Result<Option<RewrittenGroup>>,
        now: Timestamp,
    ) -> io::Result<bool> {
        let replaced = (|| {
            let mut first_group = first_group?.map(Ok);
            while let Some(next) = first_group.take().or_else(|| self.rewrite_next(log).transpose())
            {
                let next = next?;
                lock(log).replace(next)?;
                // The next group may need the space of the old segments.
                flush(log)?;
            }
            Ok(())
        })();
        let mut log = lock(log);
        let has_advanced = self.cleaner.end_offset() > self.first_dirty_offset;
        if replaced.is_ok() {
            log.local.cleaner.stalled_at = (!has_advanced).then_some(now);
            let first_dirty = Some(self.cleaner.end_offset());
            log.local.cleaner.first_dirty_offset = first_dirty;
            log.local.cleaner.has_unread_batch |= self.cleaner.has_unread_batch();
            if let Some(files) = &log.local.files
                && !log.local.cleaner.has_unread_batch
            {
                files.update_checkpoints(|it| it.first_dirty = first_dirty);
            }
        }
        log.end_round(replaced.as_ref().err(), now);
        replaced.map(|()| has_advanced)
    }
}

impl Log {
    const fn may_compact(&self) -> bool {
        self.local.config.topic.compact && !self.local.cleaner.is_stopped && !self.local.is_closed
    }

    /// Cancels a running round within moments, and allows no other.
    pub(crate) const fn stop_compaction(&mut self) {
        self.local.cleaner.is_stopped = true;
    }

    /// The dirty ratio, if the log is due for compaction.
    pub(crate) fn dirty_ratio_if_due(&self, now: Timestamp) -> Option<f64> {
        self.plan(now).filter(CleaningPlan::is_due).map(|plan| plan.dirty_ratio())
    }

    fn plan(&self, now: Timestamp) -> Option<CleaningPlan> {
        let (local, cleaner) = (&self.local, &self.local.cleaner);
        // A clock that has gone back ends the pause.
        let is_paused = cleaner
            .stalled_at
            .is_some_and(|it| (0..STALL_PAUSE_MS).contains(&now.millis_since(it)));
        if !self.may_compact() || cleaner.running_until.is_some() || cleaner.is_copying || is_paused
        {
            return None;
        }
        let (segments, config) = (local.segments.list(), local.topic_config());
        CleaningPlan::new(segments, self.state.offsets(), cleaner.first_dirty_offset, &config, now)
            .filter(|plan| plan.first_dirty_offset() < plan.first_uncleanable_offset())
    }

    /// Plans a round and marks it as running, if the log is dirty enough. Also returns its first dirty
    /// offset.
    fn begin_round(
        &mut self,
        now: Timestamp,
        trigger: CompactionTrigger,
    ) -> io::Result<Option<(RoundInput, OffsetMap, i64)>> {
        if self.may_compact() {
            // The round does not map the values below the log start offset, and may remove their
            // tombstones. So that offset must be in the checkpoint.
            self.delete_below_start(now)?;
        }
        let is_forced = trigger == CompactionTrigger::OutOfSpace;
        let Some(plan) = self.plan(now).filter(|it| it.is_due() || is_forced) else {
            return Ok(None);
        };
        let (local, until) = (&mut self.local, plan.first_uncleanable_offset());
        // Kafka's followers cannot append a batch that is larger than `segment.bytes`.
        let batch_bytes = self.state.segment_bytes().filter(|_| local.resources.is_replicated);
        let mut plan = plan
            .with_map_bytes_max(local.resources.compaction_bytes)
            .with_batch_bytes_max(batch_bytes.map_or(u64::MAX, |bytes| bytes as u64));
        // In a cluster a lagging replica must still find the tombstones and markers.
        if is_forced && !local.resources.is_replicated {
            plan = plan.without_delete_retention();
        }
        let first_dirty_offset = plan.first_dirty_offset();
        let map = self.state.begin_cleaning(plan).map_err(io::Error::other)?;
        // Compaction frees space, so on a full disk it may use the disk reserve.
        let input = local.round_input(Priority::Cleanup);
        local.cleaner.running_until = Some(until);
        Ok(Some((input, map, first_dirty_offset)))
    }

    fn end_round(&mut self, error: Option<&io::Error>, now: Timestamp) {
        self.local.cleaner.running_until = None;
        // Deletes the segments that expired during the round. The next retention check retries.
        let _ = self.delete_below_start(now);
        if let Some(error) = error.filter(|it| it.kind() == ErrorKind::InvalidData) {
            self.stop_compaction();
            let TopicPartition { topic, partition, .. } = self.state.partition();
            warn!(%topic, partition, %error, "the log is not compacted until a restart");
        }
    }

    /// Makes all batches compactable, by rolling the active segment. Returns the log end offset.
    fn begin_reclaim(&mut self, now: Timestamp) -> io::Result<i64> {
        let (may_compact, end) = (self.may_compact(), self.local.end());
        let local = &mut self.local;
        local.clear_dirty_appends();
        if may_compact && local.size() > 0 {
            if end > local.segments.active_base() {
                local.roll(end, &self.state, Priority::Cleanup, now)?;
            }
            // Keep the log dirty even without new records: earlier rounds may have left tombstones.
            let first_dirty = &mut local.cleaner.first_dirty_offset;
            *first_dirty = first_dirty.map(|it| it.min(end - 1));
        }
        Ok(end)
    }

    /// Deletes the uncommitted files of a new segment.
    fn discard_cleaned(&mut self, base: i64) -> io::Result<()> {
        let Some(files) = &mut self.local.files else { return Ok(()) };
        let extensions = INDEXES.into_iter().chain([LOG]);
        let paths: Vec<_> =
            extensions.map(|it| suffixed(&files.folder, base, it, CLEANED)).collect();
        files.queue(paths.into_iter().map(Operation::Remove));
        files.catch_up(Priority::Cleanup)
    }

    /// Replaces the segments of a group with the compacted segment.
    fn replace(&mut self, rewritten: RewrittenGroup) -> io::Result<()> {
        let RewrittenGroup { group, segment, commit } = rewritten;
        self.local.swap_in(group.offsets.clone(), [segment], commit);
        self.state.apply_cleaned(&group);
        self.update_usage();
        self.local.check_invariants(group.offsets.start);
        self.local.catch_up(Priority::Cleanup)
    }
}

impl LocalLog {
    fn round_input(&self, priority: Priority) -> RoundInput {
        RoundInput {
            config: self.topic_config(),
            folder: self.files.as_ref().map(|files| files.folder.clone()),
            decompression_bytes: self.resources.decompression_bytes,
            priority,
        }
    }

    /// Replaces the segments whose base offsets are in `offsets` with ascending new ones, and queues
    /// the same for their files, after what is left of the `commit`.
    fn swap_in(
        &mut self,
        offsets: Range<i64>,
        segments: impl IntoIterator<Item = SwapSegment>,
        commit: VecDeque<Operation>,
    ) {
        let old = self.segments.remove(offsets);
        self.segments.generation += 1;
        if let Some(files) = &mut self.files {
            files.queue(commit);
            for base in old {
                files.delete_segment(base);
            }
        }
        for SwapSegment { new, extensions } in segments {
            if let Some(files) = &mut self.files {
                for extension in extensions {
                    let path = files.path(new.segment.base_offset, extension);
                    files.queue([Operation::Rename(with_suffix(&path, SWAP), path)]);
                }
                files.is_swapping = true;
            }
            self.segments.insert_in_memory(new);
        }
    }
}
