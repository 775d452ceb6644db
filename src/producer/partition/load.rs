//! The load of a partition's producers from its log, which checks that no batch is left out.

use alloc::sync::Arc;

use thiserror::Error;

use crate::codec::{BatchHeader, RecordBatch, RecordBatchError};
use crate::producer::rules::judge::ProducerAppendError;
use crate::producer::state::aborted_index::AbortedIndex;
use crate::producer::state::states::ProducerStates;
use crate::producer::state::stored::checkpoint::LastBatch;
use crate::producer::state::stored::checkpoint_rows::LoadedProducers;
use crate::producer::state::stored::rebuild::ProducerLoadError;
use crate::time::Timestamp;

/// Why [`PartitionProducers`](crate::producer::PartitionProducers) cannot load a log, or cannot take the
/// batches of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum PartitionProducersError {
    /// The leader's bytes are not whole, valid batches.
    #[error(transparent)]
    Batch(#[from] RecordBatchError),
    /// The batch that the load has expected at `offset` is torn or damaged, or was not pushed whole. Cut the log there
    /// only if that batch is beyond its last sync. Otherwise the cut would lose acknowledged records.
    #[error("the log cannot be read from offset {offset} on: {error}")]
    Damaged { offset: i64, error: RecordBatchError },
    /// A batch is malformed, or overlaps an earlier one.
    #[error(transparent)]
    Producer(#[from] ProducerAppendError),
    /// The load has left out batches, whose retries would be stored twice. If the log does not have
    /// them, see [`ProducerReplay::allow_gaps_below`].
    #[error("the load has left out the offsets from {from} to before {until}")]
    Gap { from: i64, until: i64 },
    /// The log would assign offsets a second time.
    #[error("the log end offset {end_offset} is below {min}, which the load has reached")]
    EndOffset { end_offset: i64, min: i64 },
    /// A write is under way. Wait until it is finished.
    #[error("a write to the partition is under way")]
    Busy,
    /// The partition [needs a load](crate::producer::PartitionProducers::needs_load), or one is under way.
    #[error("the producers of the partition are not loaded")]
    NotLoaded,
    /// A [`ProducerQueue`](crate::producer::ProducerQueue) that leads takes no fetched batches.
    #[error("this replica leads the partition")]
    NotFollower,
    /// A later load has begun, or the load belongs to another partition.
    #[error("this is not the partition's latest load")]
    Superseded,
    /// The checkpoint is damaged, or is not one of this log. Delete it, and load without it.
    #[error(transparent)]
    Checkpoint(ProducerLoadError),
    /// A later release has written the checkpoint. Keep it, since it may be the only copy of some producers.
    #[error("{}", ProducerLoadError::LaterFormat)]
    LaterFormat,
}

impl From<ProducerLoadError> for PartitionProducersError {
    fn from(error: ProducerLoadError) -> Self {
        match error {
            // Hosts delete the file after `Checkpoint`.
            ProducerLoadError::LaterFormat => Self::LaterFormat,
            error => Self::Checkpoint(error),
        }
    }
}

/// A load that is under way: see [`begin_load`](crate::producer::PartitionProducers::begin_load).
///
/// It borrows nothing, so the host can read its log without the partition's lock. If it is dropped,
/// the partition needs a load again.
#[derive(Debug)]
#[must_use = "the partition accepts nothing until this is passed to `finish_load`"]
pub struct ProducerReplay {
    states: ProducerStates,
    start_offset: i64,
    /// The log start offset, or the end of the checkpoint or the replayed batches if that is higher.
    next_offset: i64,
    /// Where the host reads on. It is below `next_offset` while the checkpoint covers what is read.
    read_offset: i64,
    gaps_below: i64,
    /// The last batch of the checkpoint or of the replay.
    pub(super) last_batch: Option<LastBatch>,
    /// The checkpoint's last batch, until the log has reached it.
    awaited: Option<LastBatch>,
    /// The checkpoint's producers, while the batches that it covers are replayed for their aborted transactions.
    deferred: Option<LoadedProducers>,
    /// A transaction that ends below it takes no memory for the last stable offset.
    high_watermark: i64,
    /// `None` unless the partition reports them.
    pub(in crate::producer) aborted: Option<AbortedIndex>,
    /// Whether the queue keeps its transaction index.
    keeps_index: bool,
    now: Timestamp,
    pub(super) permit: Arc<()>,
}

impl ProducerReplay {
    pub(super) fn new(
        states: ProducerStates,
        start_offset: i64,
        now: Timestamp,
        permit: Arc<()>,
    ) -> Self {
        let start_offset = start_offset.max(0);
        Self {
            states,
            start_offset,
            next_offset: start_offset,
            read_offset: start_offset,
            gaps_below: 0,
            last_batch: None,
            awaited: None,
            deferred: None,
            high_watermark: i64::MAX,
            aborted: None,
            keeps_index: false,
            now,
            permit,
        }
    }

    /// Makes it the load of a partition that serves transactions.
    pub(in crate::producer) fn with_transactions(
        self,
        high_watermark: i64,
        keeps_index: bool,
    ) -> Self {
        let aborted = Some(AbortedIndex::new(self.start_offset));
        Self { high_watermark, aborted, keeps_index, ..self }
    }

    /// Starts the load from a [checkpoint](crate::producer::PartitionProducers::checkpoint), in place of all that
    /// was pushed. Then push the log from the batch that contains the returned offset, or from an
    /// earlier one. O(producers).
    ///
    /// The load must meet the checkpoint's last batch, unless the log starts directly behind it. A stale
    /// checkpoint can return an offset beyond the log's end. Then push nothing, and finish the load.
    ///
    /// The offset is the log's start if a queue's [transaction index](crate::producer::ProducerQueue::with_transaction_index)
    /// has to be rebuilt. The producers are then still those of the checkpoint.
    ///
    /// # Errors
    /// [`Checkpoint`](PartitionProducersError::Checkpoint), if the bytes are damaged, or end below the
    /// log start offset. A later call of this load returns that error if the log lacks the last batch.
    /// [`LaterFormat`](PartitionProducersError::LaterFormat) is no damage.
    pub fn restore(&mut self, checkpoint: &[u8]) -> Result<i64, PartitionProducersError> {
        let (last, loaded, index) =
            self.states.decode_checkpoint(checkpoint, self.aborted.is_some(), self.now)?;
        // It lacks the deleted batches behind it, and would restore their producers' old sequences.
        if last.end_offset() < self.start_offset {
            return Err(last.not_in_log().into());
        }
        (self.last_batch, self.awaited) = (Some(last), Some(last));
        // A checkpoint with an index shows that the host has not kept its own up to there.
        let has_host_index = index.is_none() && !self.keeps_index;
        let index = index.filter(|_| self.keeps_index);
        let mut index = index.unwrap_or_else(|| AbortedIndex::new(last.end_offset()));
        if has_host_index || index.start_offset <= self.start_offset {
            self.states.restore(loaded);
            (self.deferred, self.next_offset) = (None, last.end_offset());
            self.read_offset = last.last_offset.max(self.start_offset);
        } else {
            // The log has aborts that no index knows, whose records consumers would get. Either the host has
            // switched, or a crash has undone a deletion whose entries were trimmed.
            self.states = ProducerStates::new(self.states.config.clone());
            (self.deferred, index) = (Some(loaded), AbortedIndex::default());
            (self.next_offset, self.read_offset) = (self.start_offset, self.start_offset);
        }
        index.trim(self.start_offset);
        self.aborted = self.aborted.is_some().then_some(index);
        Ok(self.read_offset)
    }

    /// How far the replay has come. A host that reads its log in pieces reads the next one from the batch that
    /// contains this offset, until that is the log's end or beyond it. O(1).
    pub const fn read_offset(&self) -> i64 {
        self.read_offset
    }

    /// Replays the next whole batches of the log: one, or a segment. Without a checkpoint, begin with
    /// the batch that contains the log start offset. It verifies the checksum of each batch that the
    /// checkpoint does not cover. O(bytes of those).
    ///
    /// # Errors
    /// [`Damaged`](PartitionProducersError::Damaged), [`Producer`](PartitionProducersError::Producer),
    /// [`Gap`](PartitionProducersError::Gap) or [`Checkpoint`](PartitionProducersError::Checkpoint).
    /// The batches before the bad one are replayed.
    pub fn push(&mut self, mut batches: &[u8]) -> Result<(), PartitionProducersError> {
        let mut unverified: Option<(i64, RecordBatch<'_>)> = None;
        while !batches.is_empty() {
            let offset = self.read_offset;
            let damaged = |error| PartitionProducersError::Damaged { offset, error };
            let (records, rest) = RecordBatch::read_first(batches).map_err(|error| {
                // A wrong length shows only behind its batch, where a host could take it for a torn tail.
                let earlier =
                    unverified.and_then(|(at, it)| Some((at, it.check_checksum().err()?)));
                let (offset, error) = earlier.unwrap_or((offset, error));
                PartitionProducersError::Damaged { offset, error }
            })?;
            let covers = self.checkpoint_covers(records.header());
            let is_skipped = covers == Ok(true) && self.deferred.is_none();
            unverified = is_skipped.then_some((offset, records));
            if unverified.is_none() {
                // The retry of a torn batch would be acknowledged as a duplicate. And if a damaged header
                // counted against the checkpoint, the host would delete that.
                records.check_checksum().map_err(damaged)?;
                let is_last_covered = covers? && self.awaited.is_none();
                let batch = records.producer_batch().map_err(damaged)?;
                self.check_gap(batch.base_offset)?;
                if let Some((completed, last_stable)) = self.states.replay(&batch, self.now)? {
                    if let Some(aborted) = &mut self.aborted {
                        aborted.entries.extend(completed.index_entry(last_stable));
                    }
                    self.states.on_high_watermark(self.high_watermark);
                }
                if let Some(loaded) = self.deferred.take_if(|_| is_last_covered) {
                    self.states.restore(loaded);
                }
                self.next_offset = self.next_offset.max(batch.last_offset + 1);
                self.last_batch = Some(LastBatch::of(records.header()));
            }
            self.read_offset =
                records.header().last_offset().saturating_add(1).max(self.start_offset);
            batches = rest;
        }
        Ok(())
    }

    /// Whether the restored checkpoint has this batch already. Fails if the batch shows that the
    /// checkpoint is not one of this log, whose missing batches it would acknowledge.
    fn checkpoint_covers(&mut self, header: &BatchHeader) -> Result<bool, ProducerLoadError> {
        let Some(last) = self.awaited else { return Ok(false) };
        if header.last_offset() < last.last_offset {
            return Ok(true);
        }
        let is_last = LastBatch::of(header) == last;
        if !is_last && !self.is_deleted_before(&last, header.base_offset) {
            return Err(last.not_in_log());
        }
        self.awaited = None;
        Ok(is_last)
    }

    /// Whether retention has deleted just what a checkpoint covers, if the log goes on at `offset`.
    const fn is_deleted_before(&self, last: &LastBatch, offset: i64) -> bool {
        last.end_offset() == self.start_offset && offset >= self.start_offset
    }

    /// Declares that the log may lack batches below `offset`, as after compaction or damage. The
    /// load then cannot see that you leave one out there, whose retry would be stored twice. O(1).
    pub const fn allow_gaps_below(&mut self, offset: i64) {
        self.gaps_below = offset;
    }

    /// Fails if offsets are missing between the replayed batches and `until`.
    fn check_gap(&self, until: i64) -> Result<(), PartitionProducersError> {
        let from = self.next_offset.max(self.gaps_below);
        if from < until { Err(PartitionProducersError::Gap { from, until }) } else { Ok(()) }
    }

    pub(super) fn finish(
        mut self,
        end_offset: i64,
    ) -> Result<ProducerStates, PartitionProducersError> {
        if let Some(last) = self.awaited.filter(|it| !self.is_deleted_before(it, end_offset)) {
            return Err(last.not_in_log().into());
        }
        if end_offset < self.next_offset {
            return Err(PartitionProducersError::EndOffset { end_offset, min: self.next_offset });
        }
        self.check_gap(end_offset)?;
        self.states.set_map_end_offset(end_offset);
        Ok(self.states)
    }
}
