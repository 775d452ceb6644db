//! The producer state of one partition log, and the steps of an append: validate the batches, write
//! them to the log, and commit the state changes.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use thiserror::Error;

use super::append::{Append, HeldAppend, MultiBatchBuffer, PackedBatch, PendingChanges};
use super::config::{ExpiryTime, ProducerConfig};
use super::expiry::{EvictionHeap, NEVER_EVICTED, eviction_key};
use super::mistakes::Mistakes;
use super::pending_verifications::Verifications;
use super::table::{NEVER_EXPIRES, ProducerTable};
use super::transactions::{OngoingTransaction, Transactions};
use crate::events::{debug, info};
use crate::producer::rules::batch::{Origin, ProducerBatch};
use crate::producer::rules::entry::{ProducerEntry, TransactionChange};
use crate::producer::rules::judge::{
    Circumstances, ProducerAppendError, ProducerVerdict, judge, validate_fast_path,
};
use crate::producer::rules::verification::Verification;
use crate::slab::existing;
use crate::time::Timestamp;

/// The capacity that a queue or a set of a state keeps after a burst. A steady load below it
/// allocates nothing. It is small, since a broker has a state for each partition.
pub(super) const MIN_CAPACITY: usize = 256;

/// The `replayed_time` of a state that has replayed no batch.
pub(super) const NOTHING_REPLAYED: Timestamp = Timestamp::from_millis(i64::MIN);

#[doc = include_str!("states.md")]
#[derive(Debug)]
#[doc(alias = "ProducerStateManager")]
pub struct ProducerStates {
    pub(in crate::producer) config: ProducerConfig,
    pub(super) table: ProducerTable,
    /// The eviction heap. Built when the limit on producers is reached, and dropped by `expire`.
    pub(super) eviction_heap: Option<EvictionHeap>,
    pub(in crate::producer) evictions: u64,
    /// The ids of removed producers that the host has not polled with `next_forgotten` yet.
    pub(super) removed_ids: Vec<i64>,
    pub(super) transactions: Transactions,
    pub(super) verifications: Verifications,
    /// A checkpoint and its offset, until that is committed.
    pub(in crate::producer) kept_checkpoint: Option<Box<(i64, Vec<u8>)>>,
    /// The log end offset at the last rebuild; -1 without one.
    pub(super) rebuilt_until: i64,
    /// The value that `map_end_offset` takes when the host has called `confirm_completed` for
    /// every completed transaction.
    pub(super) pending_map_end_offset: i64,
    /// The current map end offset: the exclusive end of the log prefix that this state covers.
    pub(super) map_end_offset: i64,
    /// The end of the batches that the state has applied or loaded. The log start offset can move
    /// the map end offset beyond it, into the middle of a batch.
    pub(super) seen_end_offset: i64,
    /// A time at or before the append of the next batch that is replayed.
    pub(super) replayed_time: Timestamp,
    /// Incremented whenever a producer changes, to detect an outdated append.
    pub(super) revision: u64,
    /// The buffer of the last held append of several batches. Reused to avoid allocations.
    pub(super) spare_buffer: Option<Box<MultiBatchBuffer>>,
    pub(super) mistakes: Mistakes,
}

/// A bug in the host: an append cannot be committed, because the producer state changed after the
/// append began, or because the append belongs to another partition. Nothing changed.
///
/// A host that serializes its appends and its calls of `expire` never gets this error, and
/// [`ProducerStates::append`] rules it out. If the batches are already written, rebuild the state
/// from the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Error)]
#[error("the append was begun before the producers changed")]
#[non_exhaustive]
pub struct CommitError;

impl Default for ProducerStates {
    /// The state of an empty log, with the default config.
    fn default() -> Self {
        Self::new(ProducerConfig::default())
    }
}

impl ProducerStates {
    /// The state of an empty log. Any other log needs a [rebuild](Self::rebuild).
    pub fn new(config: ProducerConfig) -> Self {
        Self {
            table: ProducerTable::new(config.hash_seed),
            eviction_heap: None,
            evictions: 0,
            removed_ids: Vec::new(),
            transactions: Transactions::new(),
            verifications: Verifications::new(config.first_guard, config.hash_seed),
            kept_checkpoint: None,
            rebuilt_until: -1,
            pending_map_end_offset: 0,
            map_end_offset: 0,
            seen_end_offset: 0,
            replayed_time: NOTHING_REPLAYED,
            revision: 0,
            spare_buffer: None,
            mistakes: Mistakes::default(),
            config,
        }
    }

    /// Begins an append that borrows nothing, for hosts that release their lock while the log is
    /// written. O(1).
    #[inline]
    pub const fn begin(&self, origin: Origin) -> Append {
        Append::new(origin, self.revision)
    }

    /// Begins an append that borrows the producer state, for hosts that hold their lock while the
    /// log is written. Its commit cannot fail. O(1).
    ///
    /// The [module docs](crate::producer) begin with an example.
    pub const fn append(&mut self, origin: Origin) -> HeldAppend<'_> {
        let append = self.begin(origin);
        HeldAppend::new(self, append)
    }

    /// Validates the next batch of an append, taking the earlier batches into account. O(1). The
    /// second batch of an append allocates.
    ///
    /// **A `Duplicate` can name a batch of the same append**, which is not stored yet. Fail its response
    /// too if the write fails. [`ProducerQueue`](crate::producer::ProducerQueue) does all that for a host.
    ///
    /// A rejected or duplicate batch leaves the append unchanged. To write all batches or none, as
    /// Kafka does, drop the append in that case.
    ///
    /// Deviation: each batch is validated against the state after the preceding batches. Kafka
    /// validates partly against the state before the append, and would accept a client's sequence
    /// gap or duplicate within one append. However, a Kafka broker accepts only one batch per
    /// append from a client.
    ///
    /// # Errors
    /// [`ProducerAppendError`].
    #[inline]
    pub fn push(
        &self,
        append: &mut Append,
        batch: &ProducerBatch,
    ) -> Result<ProducerVerdict, ProducerAppendError> {
        if self.rebuilt_until >= 0 && append.end_offset < 0 {
            self.check_rebuilt(append.origin, batch)?;
        }
        let is_first = matches!(append.pending, PendingChanges::Empty);
        if !is_first || append.revision != self.revision || batch.base_offset < append.end_offset {
            return self.push_next(append, batch);
        }
        let found = self.table.find_entry(batch.producer_id);
        if let Origin::Client(attempt) = append.origin
            && self.verifications.is_empty()
            && let Some((slot, entry)) = found
            && let Some(verdict) = validate_fast_path(entry, batch, attempt)
        {
            if verdict == ProducerVerdict::New {
                append.pending =
                    PendingChanges::SingleBatch(PackedBatch::new(batch, Some(slot), None));
                append.end_offset = batch.last_offset + 1;
            }
            self.warn_if_original_is_gone(batch, verdict);
            return Ok(verdict);
        }
        let slot = found.map(|(slot, _)| slot);
        self.push_first(append, batch, slot)
    }

    /// Fails unless the first batch of an append continues a state that was rebuilt.
    #[inline]
    fn check_rebuilt(
        &self,
        origin: Origin,
        batch: &ProducerBatch,
    ) -> Result<(), ProducerAppendError> {
        let &ProducerBatch { base_offset, last_offset, .. } = batch;
        let (from, until) = (self.pending_map_end_offset, self.rebuilt_until);
        // The retry of a batch that is not replayed would be stored twice.
        if from < until && (origin != Origin::Replication || base_offset >= until) {
            return Err(ProducerAppendError::NotReplayed { from, until });
        }
        // Only the batch that contains the log start offset may begin below the map end offset.
        if base_offset < from.min(self.seen_end_offset) || last_offset < from {
            return Err(ProducerAppendError::Offsets { base_offset, last_offset });
        }
        Ok(())
    }

    /// Validates the first batch of an append, whose producer is in this slot.
    #[inline(never)]
    fn push_first(
        &self,
        append: &mut Append,
        batch: &ProducerBatch,
        slot: Option<u32>,
    ) -> Result<ProducerVerdict, ProducerAppendError> {
        if append.origin.is_client() && batch.producer_id >= 0 && append.end_offset < 0 {
            self.warn_if_uncovered(batch);
        }
        let verification = self.verifications.get(batch.producer_id);
        let verdict =
            self.validate(append, batch, self.entry(slot), verification, slot.is_none())?;
        match verdict {
            ProducerVerdict::Duplicate(_) => return Ok(verdict),
            ProducerVerdict::NoProducer => {}
            ProducerVerdict::New => {
                let completed_verification = verification.filter(|it| !it.outlives(batch));
                let packed =
                    PackedBatch::new(batch, slot, completed_verification.map(Verification::guard));
                append.pending = PendingChanges::SingleBatch(packed);
            }
        }
        append.end_offset = batch.last_offset + 1;
        Ok(verdict)
    }

    /// Validates a batch that is not the first of its append. Also rejects an outdated append, and
    /// offsets that decrease.
    #[inline(never)]
    fn push_next(
        &self,
        append: &mut Append,
        batch: &ProducerBatch,
    ) -> Result<ProducerVerdict, ProducerAppendError> {
        if append.revision != self.revision {
            return Err(ProducerAppendError::Superseded);
        }
        if batch.base_offset < append.end_offset {
            let &ProducerBatch { base_offset, last_offset, .. } = batch;
            return Err(ProducerAppendError::Offsets { base_offset, last_offset });
        }
        if matches!(append.pending, PendingChanges::SingleBatch(_)) {
            self.move_to_buffer(append, self.new_buffer());
        }
        let slot = self.table.find(batch.producer_id);
        let mut verification = self.verifications.get(batch.producer_id);
        let updated = append.buffer().and_then(|buffer| buffer.find(batch.producer_id)).copied();
        let verdict = if let Some(updated) = &updated {
            verification = verification.filter(|it| updated.verification_guard != Some(it.guard()));
            self.validate(append, batch, &updated.entry, verification, false)?
        } else {
            self.validate(append, batch, self.entry(slot), verification, slot.is_none())?
        };
        match verdict {
            ProducerVerdict::Duplicate(_) => return Ok(verdict),
            ProducerVerdict::NoProducer => {}
            ProducerVerdict::New => {
                let completed_verification = verification.filter(|it| !it.outlives(batch));
                let packed =
                    PackedBatch::new(batch, slot, completed_verification.map(Verification::guard));
                if let PendingChanges::MultiBatch(buffer) = &mut append.pending {
                    buffer.push(&packed, self.entry(slot));
                }
            }
        }
        append.end_offset = batch.last_offset + 1;
        Ok(verdict)
    }

    /// Moves the only batch of an append to an empty `MultiBatchBuffer`, so that more batches can
    /// follow.
    pub(super) fn move_to_buffer(&self, append: &mut Append, mut buffer: Box<MultiBatchBuffer>) {
        if let PendingChanges::SingleBatch(packed) = append.pending {
            buffer.push(&packed, self.entry(packed.slot()));
            append.pending = PendingChanges::MultiBatch(buffer);
        }
    }

    #[inline]
    fn validate(
        &self,
        append: &Append,
        batch: &ProducerBatch,
        entry: &ProducerEntry,
        verification: Option<&Verification>,
        is_new_producer: bool,
    ) -> Result<ProducerVerdict, ProducerAppendError> {
        let context = Circumstances {
            origin: append.origin,
            guard: append.guard,
            transaction_version: append.transaction_version,
            verification,
            verify: self.config.verify,
            first_sequence: self.config.first_sequence,
        };
        let verdict =
            judge(entry, batch, &context).inspect_err(|error| log_rejection(batch, error))?;
        self.warn_if_original_is_gone(batch, verdict);
        if verdict == ProducerVerdict::New {
            let starts_transaction = entry.current_transaction().is_none()
                && batch.is_transactional()
                && !batch.is_marker();
            if starts_transaction && self.transactions.contains(batch.base_offset) {
                let first_offset = batch.base_offset;
                return Err(ProducerAppendError::TransactionOffset { first_offset });
            }
            if is_new_producer && append.origin != Origin::Replication {
                self.check_producer_limit(append)?;
            }
        }
        Ok(verdict)
    }

    /// Checks that another new producer fits within the limit, or that a producer can be evicted
    /// for it.
    pub(super) fn check_producer_limit(&self, append: &Append) -> Result<(), ProducerAppendError> {
        let (new_producers, open_transactions) = append
            .buffer()
            .map_or((0, 0), |buffer| (buffer.new_producers, buffer.open_transactions_delta));
        let (producers, max) = (self.table.len(), self.config.producers_max);
        let open_transactions =
            self.transactions.open_count().saturating_add_signed(open_transactions);
        if open_transactions + new_producers >= max as usize {
            return Err(ProducerAppendError::TooManyProducers { producers, max });
        }
        Ok(())
    }

    /// The producers that an append changes, each with its entry as it will be after the commit.
    /// O(1) each.
    ///
    /// Hosts that store producers write them together with the batches: see [the
    /// module](Self#producers-stored-with-the-log).
    ///
    /// Empty for an append that is out of date, whose commit would fail.
    pub fn staged(&self, append: &Append) -> impl Iterator<Item = (i64, ProducerEntry)> {
        let pending =
            if self.is_current(append) { &append.pending } else { &PendingChanges::Empty };
        let single_batch = match pending {
            PendingChanges::SingleBatch(packed) => {
                let mut entry = *self.entry(packed.slot());
                let _ = entry.apply(&packed.batch());
                Some((packed.producer_id, entry))
            }
            PendingChanges::Empty | PendingChanges::MultiBatch(_) => None,
        };
        let multi_batch = match pending {
            PendingChanges::MultiBatch(buffer) => buffer.producers.as_slice(),
            PendingChanges::Empty | PendingChanges::SingleBatch(_) => &[],
        };
        single_batch
            .into_iter()
            .chain(multi_batch.iter().map(|updated| (updated.id, updated.entry)))
    }

    /// Whether an append can still be committed: no producer changed after the append began.
    #[must_use = "an append that is not current must not be written"]
    pub const fn is_current(&self, append: &Append) -> bool {
        append.revision == self.revision
    }

    /// Applies an append after its log write. O(1) per batch; allocates nothing for one batch of a
    /// known producer. `now` is the current time: see [`ExpiryTime::Append`].
    ///
    /// Then update the transaction index for the completed transactions: see
    /// [`next_completed`](Self::next_completed).
    ///
    /// # Errors
    /// [`CommitError`] if the producer state changed after the append began.
    #[inline]
    pub fn commit(&mut self, mut append: Append, now: Timestamp) -> Result<(), CommitError> {
        if append.revision != self.revision {
            return Err(CommitError);
        }
        let mut producer_id = None;
        match &append.pending {
            PendingChanges::Empty => {}
            PendingChanges::SingleBatch(packed) => {
                producer_id = Some(packed.producer_id);
                self.commit_single_batch(packed, now)?;
                if packed.slot().is_none() && append.origin.is_client() {
                    self.warn_if_expired(packed.producer_id, now);
                }
                self.revision += 1;
            }
            PendingChanges::MultiBatch(_) => {
                if let PendingChanges::MultiBatch(buffer) =
                    mem::replace(&mut append.pending, PendingChanges::Empty)
                {
                    self.commit_multi_batch(buffer, now)?;
                }
                self.revision += 1;
            }
        }
        if append.end_offset >= 0 {
            if append.end_offset <= self.pending_map_end_offset {
                self.warn_of_truncation(append.end_offset - 1);
            }
            self.mistakes.has_real_offsets |= append.origin.is_client();
            self.pending_map_end_offset = append.end_offset;
            self.seen_end_offset = append.end_offset;
        }
        if self.transactions.has_unconfirmed() {
            self.warn_if_unconfirmed(now);
        }
        self.advance_map_end_offset();
        self.check_invariants(producer_id);
        Ok(())
    }

    #[inline]
    fn commit_single_batch(
        &mut self,
        packed: &PackedBatch,
        now: Timestamp,
    ) -> Result<(), CommitError> {
        let batch = &packed.batch();
        let change = if let Some(slot) = packed.slot() {
            let found = self.table.slot_mut(slot, batch.producer_id);
            let (entry, timestamp) = found.ok_or(CommitError)?;
            let previous = self.eviction_heap.as_ref().map(|_| eviction_key(entry));
            let change = entry.apply(batch);
            *timestamp = expiry_timestamp(&self.config, entry, now);
            if let Some(previous) = previous {
                self.update_eviction_heap(batch.producer_id, previous);
            }
            change
        } else {
            if self.excess_producers(1) > 0 {
                if self.table.find(batch.producer_id).is_some() {
                    return Err(CommitError);
                }
                self.evict_for(1, now);
            }
            let mut entry = ProducerEntry::UNKNOWN;
            let change = entry.apply(batch);
            let timestamp = expiry_timestamp(&self.config, &entry, now);
            if !self.table.insert(batch.producer_id, &entry, timestamp) {
                return Err(CommitError);
            }
            self.update_eviction_heap(batch.producer_id, NEVER_EVICTED);
            change
        };
        match change {
            TransactionChange::Unchanged => {}
            TransactionChange::Started => {
                self.transactions.start(OngoingTransaction::from_first_batch(batch));
            }
            TransactionChange::Completed(completed) => self.transactions.add_completed(completed),
        }
        if let Some(guard) = packed.verification_guard {
            self.verifications.remove_if_guard(batch.producer_id, guard);
        }
        Ok(())
    }

    fn commit_multi_batch(
        &mut self,
        mut buffer: Box<MultiBatchBuffer>,
        now: Timestamp,
    ) -> Result<(), CommitError> {
        let slots_match = buffer.producers.iter().all(|updated| match updated.slot {
            Some(slot) => self.table.id(slot) == Some(updated.id),
            None => self.table.find(updated.id).is_none(),
        });
        if !slots_match {
            return Err(CommitError);
        }
        for updated in &buffer.producers {
            if let Some(slot) = updated.slot
                && let Some((entry, timestamp)) = existing(self.table.slot_mut(slot, updated.id))
            {
                let previous = eviction_key(entry);
                *entry = updated.entry;
                *timestamp = expiry_timestamp(&self.config, entry, now);
                self.update_eviction_heap(updated.id, previous);
            }
        }
        // Evict only now: eviction moves producers to other slots, which invalidates the buffered
        // slots that the loop above uses.
        if buffer.new_producers > 0 {
            self.evict_for(buffer.new_producers, now);
        }
        for updated in &buffer.producers {
            if updated.slot.is_none() {
                let timestamp = expiry_timestamp(&self.config, &updated.entry, now);
                self.table.insert(updated.id, &updated.entry, timestamp);
                self.update_eviction_heap(updated.id, NEVER_EVICTED);
            }
            if let Some(guard) = updated.verification_guard {
                self.verifications.remove_if_guard(updated.id, guard);
            }
        }
        for transaction in buffer.started_transactions.drain(..) {
            self.transactions.start(transaction);
        }
        for completed in buffer.completed_transactions.drain(..) {
            self.transactions.add_completed(completed);
        }
        self.check_invariants(buffer.producers.iter().map(|updated| updated.id));
        if buffer.is_reused {
            buffer.clear();
            self.spare_buffer = Some(buffer);
        }
        Ok(())
    }

    /// Advances the map end offset, unless a completed transaction still awaits
    /// `confirm_completed`.
    #[inline]
    pub(super) fn advance_map_end_offset(&mut self) {
        if !self.transactions.has_unconfirmed() {
            self.map_end_offset = self.pending_map_end_offset;
        }
    }

    #[inline]
    pub(super) fn entry(&self, slot: Option<u32>) -> &ProducerEntry {
        slot.and_then(|slot| self.table.entry(slot)).unwrap_or(&ProducerEntry::UNKNOWN)
    }

    /// The entry of a producer; `None` if it is unknown. O(1).
    pub fn producer(&self, producer_id: i64) -> Option<&ProducerEntry> {
        self.table.get(producer_id)
    }

    /// Whether a transaction of that producer and epoch is open. O(1).
    pub fn has_ongoing_transaction(&self, producer_id: i64, epoch: i16) -> bool {
        self.table.get(producer_id).is_some_and(|entry| entry.is_in_transaction(epoch))
    }

    /// All producers by ascending id, including expired producers that are not removed yet: the
    /// response to `DescribeProducers`. O(n) if they were added in id order, else O(n log n).
    #[doc(alias = "activeProducers")]
    pub fn producers(&self) -> impl Iterator<Item = (i64, &ProducerEntry)> {
        let slots = self.table.sorted_slots().into_iter();
        slots.filter_map(|slot| existing(self.table.id(slot).zip(self.table.entry(slot))))
    }

    /// The number of producers.
    pub const fn producer_count(&self) -> usize {
        self.table.len()
    }

    /// Whether there are neither producers nor unreplicated transactions.
    pub fn is_empty(&self) -> bool {
        self.table.len() == 0 && !self.transactions.has_unreplicated()
    }

    /// The end, exclusive, of the log prefix that this state covers.
    pub const fn map_end_offset(&self) -> i64 {
        self.map_end_offset
    }

    /// Extends the covered log prefix to `offset`, exclusive. Use it when no batch in the added
    /// range has a producer id. After a [replay](Self::replay), pass the log end offset.
    pub fn set_map_end_offset(&mut self, offset: i64) {
        self.warn_if_below_batches(offset);
        self.pending_map_end_offset = offset;
        self.advance_map_end_offset();
        self.check_invariants(None);
    }

    /// The config.
    pub const fn config(&self) -> &ProducerConfig {
        &self.config
    }

    /// Changes the config. A lower producer limit or a shorter expiration takes effect when the
    /// next producer is added, [`expire`](Self::expire) is called, or a snapshot is loaded. The
    /// initial value of the verification guard counter and the hash seed have no effect here.
    /// The reports of [`next_forgotten`](Self::next_forgotten) stay on once they are on.
    pub fn reconfigure(&mut self, mut config: ProducerConfig) {
        // `with_producers` turns them on without the host's config. Its stored entries would leak.
        config.reports_removed_ids |= self.config.reports_removed_ids;
        self.config = config;
    }
}

#[cold]
fn log_rejection(batch: &ProducerBatch, error: &ProducerAppendError) {
    let &ProducerBatch { producer_id, producer_epoch, .. } = batch;
    // In a queue, this is how the verification of each transaction begins.
    if matches!(error, ProducerAppendError::Unverified { .. }) {
        debug!(producer_id, producer_epoch, "a batch needs the verification of its transaction");
    } else {
        info!(producer_id, producer_epoch, %error, "batch refused");
    }
}

/// The timestamp from which a producer's age is counted, or `NEVER_EXPIRES` while a transaction is
/// open.
#[inline]
pub(super) fn expiry_timestamp(
    config: &ProducerConfig,
    entry: &ProducerEntry,
    now: Timestamp,
) -> i64 {
    if entry.current_transaction().is_some() {
        return NEVER_EXPIRES;
    }
    let timestamp = match config.expiry_time {
        ExpiryTime::Record => entry.last_timestamp(),
        ExpiryTime::Append => now,
    };
    timestamp.as_millis().min(NEVER_EXPIRES - 1)
}
