//! An append between its decision and its commit.

use alloc::boxed::Box;
use alloc::vec::Vec;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::batch::{Content, EndMarker, MarkerKind, Origin, Position, ProducerBatch};
use super::entry::{ProducerEntry, TransactionChange};
use super::judge::{ProducerAppendError, ProducerVerdict};
use super::states::ProducerStates;
use super::transactions::{CompletedTransaction, OngoingTransaction};
use super::verification::Guard;
use crate::time::Timestamp;
use crate::transaction_version::TransactionVersion;

/// Batches that are written together, and what they will change.
///
/// [`ProducerStates::begin`] makes it, [`ProducerStates::push`] decides on one batch after the
/// other, and [`ProducerStates::commit`] follows the log's write. It borrows nothing: it may wait,
/// and move to another thread. Dropping it is a clean abort.
#[derive(Debug)]
#[must_use = "an append that is not committed changes nothing"]
pub struct Append {
    pub(super) origin: Origin,
    pub(super) guard: Option<Guard>,
    pub(super) transaction_version: Option<TransactionVersion>,
    /// The revision of the producers when it was begun.
    pub(super) revision: u64,
    /// The offset after the last batch; below 0 without batches.
    pub(super) end_offset: i64,
    pub(super) staged: Staged,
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
            staged: Staged::Nothing,
        }
    }

    /// Presents the guard of the verification that the append waited for.
    pub const fn with_guard(mut self, guard: Option<Guard>) -> Self {
        self.guard = guard;
        self
    }

    /// Sets the level of the feature `transaction.version` at which the markers were written.
    /// Required of a coordinator's markers; unknown for what is replicated or read back.
    pub const fn with_transaction_version(mut self, version: TransactionVersion) -> Self {
        self.transaction_version = Some(version);
        self
    }

    /// The origin of an append.
    pub const fn origin(&self) -> Origin {
        self.origin
    }

    /// The offset after the last accepted batch; `None` without one.
    pub const fn end_offset(&self) -> Option<i64> {
        if self.end_offset < 0 { None } else { Some(self.end_offset) }
    }

    /// Copies of the producers that change, if there is more than one batch.
    pub(super) fn stage(&self) -> Option<&Stage> {
        match &self.staged {
            Staged::Many(stage) => Some(stage),
            Staged::Nothing | Staged::One(_) => None,
        }
    }
}

/// An append that borrows the producers until it is committed, so that its commit cannot fail.
///
/// [`ProducerStates::append`] makes it, for hosts that hold the lock of a log while they write to
/// it. Dropping it is a clean abort.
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
    pub const fn with_guard(mut self, guard: Option<Guard>) -> Self {
        self.append.guard = guard;
        self
    }

    /// The same as [`Append::with_transaction_version`].
    pub const fn with_transaction_version(mut self, version: TransactionVersion) -> Self {
        self.append.transaction_version = Some(version);
        self
    }

    /// Decides on the next batch, as [`ProducerStates::push`] does. Allocates nothing once there
    /// was an append of as many batches.
    ///
    /// # Errors
    /// [`ProducerAppendError`].
    pub fn push(&mut self, batch: &ProducerBatch) -> Result<ProducerVerdict, ProducerAppendError> {
        if matches!(self.append.staged, Staged::One(_)) {
            let stage = self.states.spare.take().unwrap_or_default();
            self.states.stage(&mut self.append, stage);
        }
        self.states.push(&mut self.append, batch)
    }

    /// The producers that change, each with its entry as it will be. See
    /// [`ProducerStates::staged`].
    pub fn staged(&self) -> impl Iterator<Item = (i64, ProducerEntry)> {
        self.states.staged(&self.append)
    }

    /// Follows the log's write, as [`ProducerStates::commit`] does.
    pub fn commit(self, now: Timestamp) {
        let committed = self.states.commit(self.append, now);
        debug_assert_eq!(committed, Ok(()), "nothing else could change the producers");
    }
}

/// What an append will change of producers.
#[derive(Debug)]
pub(super) enum Staged {
    Nothing,
    /// One batch, the usual case, is applied in place.
    One(Step),
    /// Several are applied to copies.
    Many(Box<Stage>),
}

/// An accepted batch, packed, as an append is moved into its commit.
///
/// It is made of single fields. The caller has just written the batch so, and reading it back in
/// larger pieces would wait for those writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) producer_id: i64,
    base_offset: i64,
    last_offset: i64,
    timestamp: i64,
    /// Data: the base sequence. Marker: the coordinator epoch.
    number: i32,
    /// The slot of the producer, or [`NEW`].
    slot: u32,
    epoch: i16,
    kind: Kind,
    position: Option<Position>,
    /// The verification that ends with the batch.
    pub(super) verified: Option<Guard>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Transactional,
    Marker(MarkerKind),
    Emptied,
}

/// The slot of an unknown producer.
const NEW: u32 = u32::MAX;

impl Step {
    #[inline]
    pub(super) fn new(batch: &ProducerBatch, slot: Option<u32>, verified: Option<Guard>) -> Self {
        let (kind, number, timestamp) = match batch.content {
            Content::Data { base_sequence, max_timestamp, is_transactional: false } => {
                (Kind::Plain, base_sequence, max_timestamp)
            }
            Content::Data { base_sequence, max_timestamp, is_transactional: true } => {
                (Kind::Transactional, base_sequence, max_timestamp)
            }
            Content::Marker(EndMarker { kind, coordinator_epoch, timestamp }) => {
                (Kind::Marker(kind), coordinator_epoch, timestamp)
            }
            Content::EmptiedMarker { max_timestamp } => (Kind::Emptied, 0, max_timestamp),
        };
        Self {
            producer_id: batch.producer_id,
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
            timestamp: timestamp.as_millis(),
            number,
            slot: slot.unwrap_or(NEW),
            epoch: batch.producer_epoch,
            kind,
            position: if matches!(kind, Kind::Transactional) { batch.position } else { None },
            verified,
        }
    }

    /// The slot of the producer; `None` if it is new.
    #[inline]
    pub(super) fn slot(&self) -> Option<u32> {
        if self.slot == NEW { None } else { Some(self.slot) }
    }

    #[inline]
    pub(super) fn batch(&self) -> ProducerBatch {
        let (number, timestamp) = (self.number, Timestamp::from_millis(self.timestamp));
        let data = |is_transactional| Content::Data {
            base_sequence: number,
            max_timestamp: timestamp,
            is_transactional,
        };
        ProducerBatch {
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            base_offset: self.base_offset,
            last_offset: self.last_offset,
            content: match self.kind {
                Kind::Plain => data(false),
                Kind::Transactional => data(true),
                Kind::Marker(kind) => {
                    Content::Marker(EndMarker { kind, coordinator_epoch: number, timestamp })
                }
                Kind::Emptied => Content::EmptiedMarker { max_timestamp: timestamp },
            },
            position: self.position,
        }
    }
}

/// Copies of the producers that an append of several batches changes.
#[derive(Debug, Default)]
pub(super) struct Stage {
    pub(super) producers: Vec<StagedProducer>,
    /// Where each one is in `producers`.
    by_id: HashMap<i64, usize, FixedState>,
    /// How many of them are new.
    pub(super) new: usize,
    /// How many more of the others have a transaction open than before.
    pub(super) open: isize,
    pub(super) started: Vec<OngoingTransaction>,
    pub(super) completed: Vec<CompletedTransaction>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StagedProducer {
    pub(super) id: i64,
    pub(super) slot: Option<u32>,
    pub(super) entry: ProducerEntry,
    /// The verification that ends.
    pub(super) verified: Option<Guard>,
}

/// The capacity of a list that a [`Stage`] keeps for the next append.
const KEPT: usize = 1024;

impl Stage {
    /// The staged copy of a producer.
    pub(super) fn find(&self, producer_id: i64) -> Option<&StagedProducer> {
        self.producers.get(*self.by_id.get(&producer_id)?)
    }

    /// Applies a batch to the copy of its producer, whose entry is `committed`.
    pub(super) fn push(&mut self, step: &Step, committed: &ProducerEntry) {
        let (id, batch, slot, verified) =
            (step.producer_id, step.batch(), step.slot(), step.verified);
        let at = *self.by_id.entry(id).or_insert_with(|| {
            self.producers.push(StagedProducer { id, slot, entry: *committed, verified: None });
            self.new += usize::from(slot.is_none());
            self.producers.len() - 1
        });
        let Some(producer) = self.producers.get_mut(at) else {
            return;
        };
        producer.verified = verified.or(producer.verified);
        producer.entry.restage(&batch, committed);
        let is_known = isize::from(producer.slot.is_some());
        match producer.entry.apply(&batch) {
            TransactionChange::Unchanged => {}
            TransactionChange::Started => {
                self.open += is_known;
                self.started.push(OngoingTransaction::started(&batch));
            }
            TransactionChange::Completed(completed) => {
                self.open -= is_known;
                self.completed.push(completed);
            }
        }
    }

    /// Empties it for the next append.
    pub(super) fn clear(&mut self) {
        self.producers.clear();
        self.producers.shrink_to(KEPT);
        self.by_id.clear();
        self.by_id.shrink_to(KEPT);
        (self.new, self.open) = (0, 0);
        self.started.clear();
        self.started.shrink_to(KEPT);
        self.completed.clear();
        self.completed.shrink_to(KEPT);
    }
}
