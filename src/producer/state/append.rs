//! A log append between its validation and its commit, which applies it to the producer state.

use alloc::boxed::Box;
use alloc::vec::Vec;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::states::ProducerStates;
use super::transactions::OngoingTransaction;
use crate::heap;
use crate::producer::rules::batch::{
    Content, EndMarker, MarkerKind, Origin, Position, ProducerBatch,
};
use crate::producer::rules::entry::{CompletedTransaction, ProducerEntry, TransactionChange};
use crate::producer::rules::judge::{ProducerAppendError, ProducerVerdict};
use crate::producer::rules::verification::Guard;
use crate::slab::existing;
use crate::time::Timestamp;
use crate::transaction_version::TransactionVersion;

/// Batches that are written together, and their pending changes to the producer state.
///
/// [`ProducerStates::begin`] creates it, [`ProducerStates::push`] validates each batch, and
/// [`ProducerStates::commit`] applies the changes after the log write. It borrows nothing, so it
/// may be held across a wait or moved to another thread. Dropping it leaves the producer state
/// unchanged. Drop it if the [`ProducerStates`] that began it is replaced.
#[derive(Debug)]
#[must_use = "an append that is not committed changes nothing"]
#[doc(alias = "ProducerAppendInfo")]
pub struct Append {
    pub(in crate::producer) origin: Origin,
    pub(in crate::producer) guard: Option<Guard>,
    pub(super) transaction_version: Option<TransactionVersion>,
    /// The revision of the producer state when the append began.
    pub(super) revision: u64,
    /// The offset after the last batch; below 0 without batches.
    pub(super) end_offset: i64,
    pub(super) pending: PendingChanges,
}

impl Append {
    #[inline]
    pub(super) const fn new(origin: Origin, revision: u64) -> Self {
        Self {
            origin,
            guard: None,
            transaction_version: None,
            revision,
            end_offset: -1,
            pending: PendingChanges::Empty,
        }
    }

    /// Sets the verification guard (KIP-890) of the verification that the append waited for.
    #[doc(hidden)]
    pub const fn with_guard(mut self, guard: Option<Guard>) -> Self {
        self.guard = guard;
        self
    }

    /// Sets the level of the feature `transaction.version` at which the markers were written.
    /// Required for a coordinator's markers; unknown for replicated or replayed batches.
    pub const fn with_transaction_version(mut self, version: TransactionVersion) -> Self {
        self.transaction_version = Some(version);
        self
    }

    /// The origin of an append.
    pub const fn origin(&self) -> Origin {
        self.origin
    }

    /// The offset after the last accepted batch; `None` if no batch was accepted.
    pub const fn end_offset(&self) -> Option<i64> {
        if self.end_offset < 0 { None } else { Some(self.end_offset) }
    }

    /// The updated copies of the changed producers, if there is more than one batch.
    pub(in crate::producer) fn buffer(&self) -> Option<&MultiBatchBuffer> {
        match &self.pending {
            PendingChanges::MultiBatch(buffer) => Some(buffer),
            PendingChanges::Empty | PendingChanges::SingleBatch(_) => None,
        }
    }
}

/// An append that borrows the producer state until it is committed, so that its commit cannot fail.
///
/// Returned by [`ProducerStates::append`], for hosts that hold the log's lock during the write.
/// Dropping it leaves the producer state unchanged.
#[derive(Debug)]
#[must_use = "an append that is not committed changes nothing"]
pub struct HeldAppend<'a> {
    states: &'a mut ProducerStates,
    append: Append,
}

impl<'a> HeldAppend<'a> {
    pub(super) const fn new(states: &'a mut ProducerStates, append: Append) -> Self {
        Self { states, append }
    }

    /// The same as [`Append::with_guard`].
    #[doc(hidden)]
    pub const fn with_guard(mut self, guard: Option<Guard>) -> Self {
        self.append.guard = guard;
        self
    }

    /// The same as [`Append::with_transaction_version`].
    pub const fn with_transaction_version(mut self, version: TransactionVersion) -> Self {
        self.append.transaction_version = Some(version);
        self
    }

    /// Validates the next batch, like [`ProducerStates::push`]. Allocates nothing if an earlier
    /// append had as many batches.
    ///
    /// # Errors
    /// [`ProducerAppendError`].
    #[inline]
    pub fn push(&mut self, batch: &ProducerBatch) -> Result<ProducerVerdict, ProducerAppendError> {
        if matches!(self.append.pending, PendingChanges::SingleBatch(_)) {
            let mut buffer =
                self.states.spare_buffer.take().unwrap_or_else(|| self.states.new_buffer());
            buffer.is_reused = true;
            self.states.move_to_buffer(&mut self.append, buffer);
        }
        self.states.push(&mut self.append, batch)
    }

    /// The changed producers, each with its entry after the commit. See [`ProducerStates::staged`].
    pub fn staged(&self) -> impl Iterator<Item = (i64, ProducerEntry)> {
        self.states.staged(&self.append)
    }

    /// Applies the changes after the log write, like [`ProducerStates::commit`].
    #[inline]
    pub fn commit(self, now: Timestamp) {
        let committed = self.states.commit(self.append, now);
        debug_assert_eq!(committed, Ok(()), "nothing else could change the producers");
    }
}

/// An append's pending changes to the producer state.
#[derive(Debug)]
pub(super) enum PendingChanges {
    Empty,
    /// One batch, the usual case, is applied in place.
    SingleBatch(PackedBatch),
    /// Several batches are applied to copies of the entries.
    MultiBatch(Box<MultiBatchBuffer>),
}

/// An accepted batch. It is packed to keep `Append` small, since `commit` takes the append by
/// value.
///
/// It is copied field by field. The caller has just written the batch's fields, and wider loads
/// would stall on those stores.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackedBatch {
    pub(super) producer_id: i64,
    base_offset: i64,
    last_offset: i64,
    timestamp: i64,
    /// Data: the base sequence. Marker: the coordinator epoch.
    sequence_or_epoch: i32,
    /// The producer's index in the producer table, or [`NO_SLOT`].
    slot: u32,
    epoch: i16,
    kind: BatchKind,
    position: Option<Position>,
    /// The guard of the verification that this batch completes.
    pub(super) verification_guard: Option<Guard>,
}

#[derive(Clone, Copy, Debug)]
enum BatchKind {
    NonTransactional,
    Transactional,
    Marker(MarkerKind),
    /// A control batch whose marker record the log cleaner has removed.
    EmptiedMarker,
}

/// The slot of an unknown producer.
const NO_SLOT: u32 = u32::MAX;

impl PackedBatch {
    #[inline]
    pub(super) fn new(
        batch: &ProducerBatch,
        slot: Option<u32>,
        verification_guard: Option<Guard>,
    ) -> Self {
        let (kind, sequence_or_epoch, timestamp) = match batch.content {
            Content::Data { base_sequence, max_timestamp, is_transactional: false } => {
                (BatchKind::NonTransactional, base_sequence, max_timestamp)
            }
            Content::Data { base_sequence, max_timestamp, is_transactional: true } => {
                (BatchKind::Transactional, base_sequence, max_timestamp)
            }
            Content::Marker(EndMarker { kind, coordinator_epoch, timestamp }) => {
                (BatchKind::Marker(kind), coordinator_epoch, timestamp)
            }
            Content::EmptiedMarker { max_timestamp } => {
                (BatchKind::EmptiedMarker, 0, max_timestamp)
            }
        };
        Self {
            producer_id: batch.producer_id,
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
            timestamp: timestamp.as_millis(),
            sequence_or_epoch,
            slot: slot.unwrap_or(NO_SLOT),
            epoch: batch.producer_epoch,
            kind,
            position: if matches!(kind, BatchKind::Transactional) { batch.position } else { None },
            verification_guard,
        }
    }

    /// The slot of the producer; `None` if it is new.
    #[inline]
    pub(super) fn slot(&self) -> Option<u32> {
        if self.slot == NO_SLOT { None } else { Some(self.slot) }
    }

    #[inline]
    pub(super) fn batch(&self) -> ProducerBatch {
        let (sequence_or_epoch, timestamp) =
            (self.sequence_or_epoch, Timestamp::from_millis(self.timestamp));
        let data = |is_transactional| Content::Data {
            base_sequence: sequence_or_epoch,
            max_timestamp: timestamp,
            is_transactional,
        };
        ProducerBatch {
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            base_offset: self.base_offset,
            last_offset: self.last_offset,
            content: match self.kind {
                BatchKind::NonTransactional => data(false),
                BatchKind::Transactional => data(true),
                BatchKind::Marker(kind) => Content::Marker(EndMarker {
                    kind,
                    coordinator_epoch: sequence_or_epoch,
                    timestamp,
                }),
                BatchKind::EmptiedMarker => Content::EmptiedMarker { max_timestamp: timestamp },
            },
            position: self.position,
        }
    }
}

/// Copies of the producers that an append of several batches changes.
#[derive(Debug, Default)]
pub(in crate::producer) struct MultiBatchBuffer {
    pub(super) producers: Vec<UpdatedProducer>,
    /// Each producer's index in `producers`.
    by_id: HashMap<i64, usize, FixedState>,
    /// The number of new producers in `producers`.
    pub(super) new_producers: usize,
    /// The change in the number of existing producers that have an open transaction.
    pub(super) open_transactions_delta: isize,
    pub(super) started_transactions: Vec<OngoingTransaction>,
    pub(super) completed_transactions: Vec<CompletedTransaction>,
    /// Whether the state keeps it after the commit. Only a [`HeldAppend`] can take it back.
    pub(super) is_reused: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct UpdatedProducer {
    pub(super) id: i64,
    pub(super) slot: Option<u32>,
    pub(super) entry: ProducerEntry,
    /// The guard of the verification that the append completes.
    pub(super) verification_guard: Option<Guard>,
}

/// The capacity that each list of a [`MultiBatchBuffer`] retains for the next append.
const RETAINED_CAPACITY: usize = 1024;

impl ProducerStates {
    /// Clients choose the keys of its table, so that has the config's seed.
    #[allow(clippy::unnecessary_box_returns, reason = "each caller stores the box")]
    pub(super) fn new_buffer(&self) -> Box<MultiBatchBuffer> {
        let by_id = HashMap::with_hasher(FixedState::with_seed(self.config.hash_seed));
        Box::new(MultiBatchBuffer { by_id, ..MultiBatchBuffer::default() })
    }
}

impl MultiBatchBuffer {
    /// Its memory, in its box.
    pub(in crate::producer) fn heap_bytes(&self) -> usize {
        heap::array::<Self>(1)
            + heap::array::<UpdatedProducer>(self.producers.capacity())
            + heap::allocation(self.by_id.allocation_size())
            + heap::array::<OngoingTransaction>(self.started_transactions.capacity())
            + heap::array::<CompletedTransaction>(self.completed_transactions.capacity())
    }

    /// Returns the updated copy of a producer.
    pub(super) fn find(&self, producer_id: i64) -> Option<&UpdatedProducer> {
        existing(self.producers.get(*self.by_id.get(&producer_id)?))
    }

    /// Applies a batch to the updated copy of its producer. `committed` is the producer's entry
    /// before the append.
    pub(super) fn push(&mut self, packed: &PackedBatch, committed: &ProducerEntry) {
        let (id, batch, slot, verification_guard) =
            (packed.producer_id, packed.batch(), packed.slot(), packed.verification_guard);
        let index = *self.by_id.entry(id).or_insert_with(|| {
            self.producers.push(UpdatedProducer {
                id,
                slot,
                entry: *committed,
                verification_guard: None,
            });
            self.new_producers += usize::from(slot.is_none());
            self.producers.len() - 1
        });
        let Some(producer) = existing(self.producers.get_mut(index)) else {
            return;
        };
        producer.verification_guard = verification_guard.or(producer.verification_guard);
        producer.entry.set_pending_epoch(&batch, committed);
        let is_existing_producer = isize::from(producer.slot.is_some());
        match producer.entry.apply(&batch) {
            TransactionChange::Unchanged => {}
            TransactionChange::Started => {
                self.open_transactions_delta += is_existing_producer;
                self.started_transactions.push(OngoingTransaction::from_first_batch(&batch));
            }
            TransactionChange::Completed(completed) => {
                self.open_transactions_delta -= is_existing_producer;
                self.completed_transactions.push(completed);
            }
        }
    }

    /// Clears the buffer for the next append.
    pub(super) fn clear(&mut self) {
        self.producers.clear();
        self.producers.shrink_to(RETAINED_CAPACITY);
        self.by_id.clear();
        self.by_id.shrink_to(RETAINED_CAPACITY);
        (self.new_producers, self.open_transactions_delta) = (0, 0);
        self.started_transactions.clear();
        self.started_transactions.shrink_to(RETAINED_CAPACITY);
        self.completed_transactions.clear();
        self.completed_transactions.shrink_to(RETAINED_CAPACITY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::ProducerConfig;
    use core::hash::BuildHasher as _;

    #[test]
    fn the_table_of_an_append_has_the_seed_of_the_config() {
        let [first, again, other] = [1, 1, 2].map(|seed| {
            let states = ProducerStates::new(ProducerConfig::default().with_hash_seed(seed));
            states.new_buffer().by_id.hasher().hash_one(7_i64)
        });
        assert!(first == again && first != other);
    }
}
