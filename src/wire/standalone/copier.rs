//! The copies in the background, which merge small batches, move live batches out of writes that are mostly
//! dead, and compact partitions.
//!
//! A pass follows each check of retention. It takes the partitions that are due for a [merge](super::merges),
//! the writes that are [worth a copy](super::live_writes), the batches to [gather](super::gathering), and then
//! the partitions that are due for [compaction](super::compaction). Later writes and partitions wait for the
//! next pass, since steady traffic could otherwise keep one kind of job from ever having its turn.
//!
//! One job and one [copy](super::copy) are under way at a time. Only copies replace rows, so a row that a job
//! has chosen is either unchanged or deleted when its copy is committed.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Broker;
use super::backlog::Backlog;
use super::compaction::Round;
use super::copy::Draft;
use super::index::StoredBatch;
use super::journal::Position;
use super::live_writes::{cost, step_bytes};
use super::merges::Merges;
use super::reads::{ReadFailure, Reader, Reads};
use super::rows::Row;
use crate::events::debug;
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;

/// From how many writes a copy reads at a time. The gets of fetches must not queue behind many of these.
const CONCURRENT_WRITES: usize = 16;
/// For how long what cannot be read is left alone, at least.
pub(super) const RETRY_INTERVAL_MS: i64 = 600_000;

#[derive(Debug, Default)]
pub(super) struct Copier {
    /// `Some` during a pass: the first write that was not committed when it began.
    pass: Option<u64>,
    /// `Some` if a further pass is due, which waits for the start offsets before this position.
    next_pass: Option<Position>,
    job: Option<Job>,
    /// The reads of the job.
    pub(super) reads: Option<Reads>,
    pub(super) merges: Merges,
    /// The groups that rounds have finished, and no write has yet. Small partitions thus share one.
    cleaned: Draft,
    /// A pass begins only while `cleaned` is empty, so no round begins before the last one of its partition is
    /// committed.
    pub(super) backlog: Backlog,
    /// The first write that may have batches to gather.
    pub(super) next_ungathered: u64,
    /// When the writes that were set aside are tried again, if any are.
    retry_time: Option<Monotonic>,
}

impl Copier {
    /// Notes the end of a check of retention, whose last start offset is before `position`.
    pub(super) fn begin_pass(&mut self, position: Position) {
        self.next_pass.get_or_insert(position);
    }

    /// Whether batches are read, and wait only for their turn at the codec.
    pub(super) fn has_step(&self) -> bool {
        self.reads.as_ref().is_some_and(Reads::is_finished)
    }

    pub(super) fn is_compacting(&self, partition: TopicIdPartition) -> bool {
        matches!(&self.job, Some(Job::Compact(round)) if round.partition == partition)
    }
}

#[derive(Debug)]
enum Job {
    Move(Move),
    Compact(Box<Round>),
}

/// The batches for one copy, or for several if they are gathered.
#[derive(Debug)]
struct Move {
    /// In the order of their writes.
    unread: VecDeque<Row>,
    read: Vec<(Row, Vec<u8>)>,
}

impl Broker {
    /// Works until it has to wait for the storage, for memory, or for the codec.
    pub(super) fn advance_copies(&mut self) {
        while self.may_copy()
            && let Some(job) = self.copier.job.take().or_else(|| self.next_job())
        {
            self.copier.job = match job {
                Job::Move(job) => self.continue_move(job).map(Job::Move),
                Job::Compact(round) => self.continue_round(*round).map(Box::new).map(Job::Compact),
            };
        }
    }

    fn may_copy(&self) -> bool {
        match &self.copier.reads {
            Some(reads) => reads.is_finished() && !self.codec.is_exhausted(),
            None => !self.journal.has_copy() && self.has_response_memory(),
        }
    }

    fn next_job(&mut self) -> Option<Job> {
        // A move could take rows that these groups replace, and would then bring them back.
        if !self.copier.cleaned.is_empty() {
            let job = self.next_round();
            if job.is_some() || self.write_cleaned() {
                return job;
            }
        }
        if self.copier.pass.is_some()
            && let Some(job) = self.continue_pass()
        {
            return Some(job);
        }
        // A pass that has waited for the last one begins at once, since no deadline announces it.
        self.copier.next_pass.take_if(|position| self.journal.is_committed(*position))?;
        self.copier.pass = Some(self.logs.next_write);
        self.copier.merges.begin_pass(&self.config);
        self.copier.backlog.begin_pass(self.now);
        self.continue_pass()
    }

    /// Ends the pass if it has no further job.
    fn continue_pass(&mut self) -> Option<Job> {
        let job = self.next_move().map(Job::Move).or_else(|| self.next_round());
        if job.is_none() {
            self.copier.pass = None;
            // Only now, so that many damaged writes cannot keep the others waiting for good.
            if self.copier.retry_time.take_if(|time| *time <= self.now).is_some() {
                self.logs.objects.writes.retry_all();
            }
        }
        job
    }

    fn next_round(&mut self) -> Option<Job> {
        loop {
            let (partition, due) = self.copier.backlog.pop_round()?;
            if let Some(round) = self.begin_round(partition, due) {
                return Some(Job::Compact(Box::new(round)));
            }
            // No check visits a partition that is deleted, or no longer compacted.
            self.copier.backlog.remove(partition);
        }
    }

    /// Takes a finished group. Returns `false` if earlier groups were dropped, without which it is not valid.
    pub(super) fn add_cleaned(&mut self, group: Draft) -> bool {
        let cleaned = &self.copier.cleaned;
        let is_full =
            !cleaned.is_empty() && cleaned.cost() + group.cost() > step_bytes(&self.config);
        if is_full && !self.write_cleaned() {
            return false;
        }
        self.copier.cleaned.append(group);
        true
    }

    /// Queues the finished groups. Returns `false`, and drops them all, if a topic is no longer compacted.
    fn write_cleaned(&mut self) -> bool {
        let draft = core::mem::take(&mut self.copier.cleaned);
        let is_wanted =
            draft.header.cleaned.iter().all(|it| self.compaction_config(it.partition).is_some());
        if is_wanted {
            debug!(
                ranges = draft.header.cleaned.len(),
                bytes = draft.body.len(),
                "batches are compacted"
            );
            self.journal.push_copy(draft);
        }
        is_wanted
    }

    fn next_move(&mut self) -> Option<Move> {
        let mut rows = self.copier.merges.next_rows(&mut self.logs.topics, &self.config);
        if rows.is_empty() {
            let sources = self.logs.objects.writes.sources(self.copier.pass?);
            let live = sources.flat_map(|write| self.logs.rows_of(write));
            rows.extend(self.within_step(live, |(_, batch)| batch.size));
        }
        if rows.is_empty() {
            rows = self.next_to_gather(self.copier.pass?);
        }
        rows.sort_unstable_by_key(|(_, batch)| (batch.write, batch.position));
        (!rows.is_empty()).then(|| Move { unread: rows.into(), read: Vec::new() })
    }

    /// The first of these rows, and the following ones as far as they fit into a step.
    fn within_step<T>(
        &self,
        rows: impl Iterator<Item = T>,
        size: impl Fn(&T) -> u32,
    ) -> impl Iterator<Item = T> {
        let max_bytes = step_bytes(&self.config);
        let mut bytes = 0;
        rows.take_while(move |row| {
            let is_first = bytes == 0;
            bytes += cost(1, size(row).into());
            is_first || bytes <= max_bytes
        })
    }

    /// The first of `batches` that a job may read at a time. They must be in the index now, since the writes
    /// of others may be deleted.
    pub(super) fn next_to_read(
        &self,
        batches: impl Iterator<Item = StoredBatch>,
    ) -> Vec<StoredBatch> {
        let mut last_write = None;
        let mut writes = 0;
        let batches = self.within_step(batches, |batch| batch.size).take_while(|batch| {
            writes += usize::from(last_write.replace(batch.write) != Some(batch.write));
            writes <= CONCURRENT_WRITES
        });
        batches.collect()
    }

    /// Returns the job, unless it has ended.
    fn continue_move(&mut self, mut job: Move) -> Option<Move> {
        if let Some(reads) = self.copier.reads.take() {
            self.take_batches(&mut job, &reads);
        } else if !job.unread.is_empty() {
            let live = job.unread.iter().filter(|row| self.logs.is_indexed(row));
            let batches = self.next_to_read(live.map(|(_, batch)| *batch));
            self.copier.reads = Some(self.start_reads(Reader::Copier, &batches));
        }
        if !job.unread.is_empty() {
            return Some(job);
        }
        job.read.sort_unstable_by_key(|((partition, batch), _)| (*partition, batch.base_offset));
        let count = self.within_step(job.read.iter(), |((_, batch), _)| batch.size).count();
        let mut draft = Draft::default();
        for (row, bytes) in job.read.drain(..count) {
            draft.push(row, &bytes);
        }
        if !draft.is_empty() {
            debug!(
                batches = draft.header.rows.len(),
                bytes = draft.body.len(),
                "batches are moved"
            );
            self.journal.push_copy(draft);
        }
        (!job.read.is_empty()).then_some(job)
    }

    fn take_batches(&mut self, job: &mut Move, reads: &Reads) {
        let count = job.read.len();
        let mut has_failed = false;
        while let Some(&row) = job.unread.front() {
            if self.logs.is_indexed(&row) {
                match reads.bytes(&row.1, |it| self.limits.unreadable(it, self.now)) {
                    None => break,
                    Some(Ok(bytes)) => job.read.push((row, bytes.to_vec())),
                    // It stays where it is, and keeps its write, which an operator may yet repair.
                    Some(Err(failure)) => {
                        self.logs.objects.writes.set_aside(row.1.write);
                        let retry_time = self.now.saturating_add(RETRY_INTERVAL_MS);
                        self.copier.retry_time.get_or_insert(retry_time);
                        has_failed |= failure == ReadFailure::Storage;
                    }
                }
            }
            job.unread.pop_front();
        }
        // The storage may be down, so the rest waits for the next pass.
        if has_failed && job.read.len() == count {
            if let Some((_, batch)) = job.unread.front() {
                self.copier.next_ungathered = self.copier.next_ungathered.min(batch.write);
            }
            job.unread.clear();
            self.copier.pass = None;
        }
    }
}
