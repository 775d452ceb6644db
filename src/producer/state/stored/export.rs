//! Export and import of the exact producer state, and its serialized form.

use crate::sort::sort_by_key;
use alloc::vec::Vec;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use thiserror::Error;

use crate::producer::rules::entry::{CompletedTransaction, ProducerEntry};
use crate::producer::rules::verification::{Guard, Verification};
use crate::producer::state::config::{ExpiryTime, ProducerConfig};
use crate::producer::state::states::{ProducerStates, expiry_timestamp};
use crate::producer::state::transactions::{OngoingTransaction, UnreplicatedTransaction};
use crate::slab::existing;
use crate::time::Timestamp;

/// The whole state of a [`ProducerStates`], except for its config. Snapshot files hold less.
///
/// With the feature `serde` it can be stored, and every later release can read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(into = "StoredProducers", from = "StoredProducers"))]
#[allow(clippy::exhaustive_structs, reason = "a host must store every field")]
pub struct ExportedProducers {
    /// The producers, by ascending id.
    pub producers: Vec<ProducerRow>,
    /// The transactions that have no marker, or for which `confirm_completed` has not been called,
    /// by first offset.
    pub ongoing: Vec<OngoingTransaction>,
    /// The completed transactions for which `confirm_completed` has not been called, in log order.
    pub unconfirmed: Vec<CompletedTransaction>,
    /// The transactions whose marker is not replicated, by first offset.
    pub unreplicated: Vec<UnreplicatedTransaction>,
    /// The pending verifications, by producer id.
    pub verifications: Vec<(i64, Verification)>,
    /// The guard of the next verification.
    pub next_guard: Guard,
    /// The end, exclusive, of the log prefix that the state covers.
    pub map_end_offset: i64,
    /// The value of `map_end_offset` once `confirm_completed` was called for all of `unconfirmed`.
    pub end_offset: i64,
    /// The offsets of the snapshot files, in a state that an earlier release has stored. An export
    /// leaves it empty, and an import ignores it.
    pub snapshots: Vec<i64>,
    /// The offset of the last snapshot, in a state that an earlier release has stored. An export has
    /// 0, and an import ignores it.
    pub last_snapshot_offset: i64,
}

/// One producer of [`ExportedProducers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "a host must store every field")]
pub struct ProducerRow {
    /// The producer id, 0 and above.
    pub producer_id: i64,
    /// The producer's state.
    pub entry: ProducerEntry,
    /// The time from which the producer's age is counted. It equals the entry's last timestamp if
    /// the config has [`ExpiryTime::Record`], or if a transaction is open.
    #[doc(alias = "lastTimestamp")]
    pub heard_of: Timestamp,
}

/// Why a state cannot be imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum ProducerStateError {
    /// A producer id is negative, or a producer epoch is below -1.
    #[error("producer {producer_id} has epoch {epoch}")]
    Producer { producer_id: i64, epoch: i16 },
    /// Two producers have the same id.
    #[error("producer {producer_id} occurs twice")]
    DuplicateProducer { producer_id: i64 },
    /// The sequence or the offsets of a batch are invalid.
    #[error("producer {producer_id} has no possible batch that ends at {last_offset}")]
    Batch { producer_id: i64, last_offset: i64 },
    /// A transaction does not match its producer's entry, starts at the same offset as another
    /// transaction, or has an invalid offset.
    #[error("the transaction at offset {first_offset} of producer {producer_id} is not possible")]
    Transaction { producer_id: i64, first_offset: i64 },
    /// A verification has a negative or duplicate producer id, or its guard is a duplicate or was
    /// not issued yet.
    #[error("the verification of producer {producer_id} with guard {guard} is not possible")]
    Verification { producer_id: i64, guard: u64 },
    /// An offset is negative, or the map end offset differs from the end offset although no
    /// transaction awaits `confirm_completed`.
    #[error("offset {offset} is not possible")]
    Offset { offset: i64 },
}

impl ProducerStates {
    /// Restores the state of a log from the producers that the host has stored: each producer's id,
    /// and its entry as last returned by [`staged`](Self::staged). O(n).
    ///
    /// Open transactions are derived from the entries. Completed transactions count as replicated.
    /// The map end offset is 0. A host that uses it, for snapshots or as a provisional offset, then
    /// calls [`set_map_end_offset`](Self::set_map_end_offset).
    ///
    /// An entry has only the timestamp of its record. So a producer of old records has
    /// [an hour](ExpiryTime::Append) from `now` on, and a later retry is stored twice. To avoid that,
    /// store the time of each append too, and [`import`](Self::import) it as
    /// [`ProducerRow::heard_of`].
    ///
    /// The state keeps the id of each producer that it removes, whatever `config` says. Take them with
    /// [`next_forgotten`](Self::next_forgotten), and delete their stored entries.
    ///
    /// # Errors
    /// [`ProducerStateError`], if the entries are invalid or contradict each other.
    pub fn with_producers(
        config: ProducerConfig,
        producers: impl IntoIterator<Item = (i64, ProducerEntry)>,
        now: Timestamp,
    ) -> Result<Self, ProducerStateError> {
        let mut state =
            ExportedProducers { next_guard: config.first_guard, ..ExportedProducers::default() };
        for (producer_id, entry) in producers {
            if let Some(first_offset) = entry.current_transaction() {
                let position = None;
                state.ongoing.push(OngoingTransaction { first_offset, producer_id, position });
            }
            let last_seen = config.estimate_append_time(entry.last_timestamp(), now);
            state.producers.push(ProducerRow { producer_id, entry, heard_of: last_seen });
        }
        state.producers.sort_unstable_by_key(|row| row.producer_id);
        state.ongoing.sort_unstable_by_key(|transaction| transaction.first_offset);
        Self::import(config.with_forgotten_named(true), &state)
    }

    /// Exports the exact state. O(n) if the producers were added in id order, else O(n log n).
    pub fn export(&self) -> ExportedProducers {
        let slots = self.table.sorted_slots().into_iter();
        let producers = slots.filter_map(|slot| {
            let (producer_id, &entry) = existing(self.table.id(slot).zip(self.table.entry(slot)))?;
            Some(ProducerRow { producer_id, entry, heard_of: self.last_seen(slot, &entry) })
        });
        let mut verifications: Vec<_> = { self.verifications.iter() }
            .map(|(producer_id, verification)| (producer_id, *verification))
            .collect();
        sort_by_key(&mut verifications, |(producer_id, _)| *producer_id);
        ExportedProducers {
            producers: producers.collect(),
            ongoing: self.transactions.ongoing().copied().collect(),
            unconfirmed: self.transactions.unconfirmed().copied().collect(),
            unreplicated: self.transactions.unreplicated().copied().collect(),
            verifications,
            next_guard: self.verifications.next_guard(),
            map_end_offset: self.map_end_offset,
            end_offset: self.pending_map_end_offset,
            snapshots: Vec::new(),
            last_snapshot_offset: 0,
        }
    }

    /// The [`heard_of`](ProducerRow::heard_of) of the producer in a slot.
    #[inline]
    pub(super) fn last_seen(&self, slot: u32, entry: &ProducerEntry) -> Timestamp {
        let has_append_time =
            self.config.expiry_time == ExpiryTime::Append && entry.current_transaction().is_none();
        let timestamp = self.table.timestamp(slot).filter(|_| has_append_time);
        timestamp.map_or_else(|| entry.last_timestamp(), Timestamp::from_millis)
    }

    /// Imports an exported state. O(n). Verification guards continue from the exported state, not
    /// from the initial value in the config.
    ///
    /// # Errors
    /// [`ProducerStateError`], if the state contradicts itself.
    pub fn import(
        config: ProducerConfig,
        state: &ExportedProducers,
    ) -> Result<Self, ProducerStateError> {
        state.check()?;
        let mut states = Self::new(config.with_first_guard(state.next_guard));
        for &ProducerRow { producer_id, entry, heard_of: last_seen } in &state.producers {
            let timestamp = expiry_timestamp(&states.config, &entry, last_seen);
            states.table.insert(producer_id, &entry, timestamp);
        }
        for &transaction in &state.ongoing {
            states.transactions.start(transaction);
        }
        for &completed in &state.unconfirmed {
            states.transactions.add_completed(completed);
        }
        // In marker order, as they were originally added.
        let mut unreplicated = state.unreplicated.clone();
        sort_by_key(&mut unreplicated, |transaction| transaction.last_offset);
        for transaction in unreplicated {
            states.transactions.add_unreplicated(transaction);
        }
        for &(producer_id, verification) in &state.verifications {
            states.verifications.insert(producer_id, verification);
        }
        states.pending_map_end_offset = state.end_offset;
        states.map_end_offset = state.map_end_offset;
        states.seen_end_offset = state.end_offset;
        states.mark_restored();
        states.check_invariants(states.producer_ids());
        Ok(states)
    }
}

impl ExportedProducers {
    fn check(&self) -> Result<(), ProducerStateError> {
        self.check_producers()?;
        self.check_transactions()?;
        self.check_verifications()?;
        if let Some(offset) = [self.map_end_offset, self.end_offset].into_iter().find(|&it| it < 0)
        {
            return Err(ProducerStateError::Offset { offset });
        }
        if self.unconfirmed.is_empty() && self.map_end_offset != self.end_offset {
            return Err(ProducerStateError::Offset { offset: self.map_end_offset });
        }
        Ok(())
    }

    fn check_producers(&self) -> Result<(), ProducerStateError> {
        let mut ids = new_set(self.producers.len());
        for &ProducerRow { producer_id, entry, .. } in &self.producers {
            let epoch = entry.epoch();
            if producer_id < 0 || epoch < -1 {
                return Err(ProducerStateError::Producer { producer_id, epoch });
            }
            if !ids.insert(producer_id) {
                return Err(ProducerStateError::DuplicateProducer { producer_id });
            }
            for batch in entry.window().iter() {
                let last_offset = batch.last_offset;
                let is_valid = batch.last_sequence >= -1
                    && (0..=last_offset).contains(&i64::from(batch.offset_delta));
                if !is_valid {
                    return Err(ProducerStateError::Batch { producer_id, last_offset });
                }
            }
        }
        Ok(())
    }

    fn check_transactions(&self) -> Result<(), ProducerStateError> {
        let mut producer_by_first_offset =
            HashMap::with_capacity_and_hasher(self.ongoing.len(), FixedState::default());
        for &OngoingTransaction { first_offset, producer_id, .. } in &self.ongoing {
            if first_offset < 0
                || producer_by_first_offset.insert(first_offset, producer_id).is_some()
            {
                return Err(ProducerStateError::Transaction { producer_id, first_offset });
            }
        }
        let mut matched_offsets = new_set(self.ongoing.len());
        let mut match_ongoing = |producer_id: i64, first_offset: i64| {
            let is_owner = producer_by_first_offset.get(&first_offset) == Some(&producer_id);
            if is_owner && matched_offsets.insert(first_offset) {
                return Ok(());
            }
            Err(ProducerStateError::Transaction { producer_id, first_offset })
        };
        for producer in &self.producers {
            if let Some(first_offset) = producer.entry.current_transaction() {
                match_ongoing(producer.producer_id, first_offset)?;
            }
        }
        for completed in &self.unconfirmed {
            let &CompletedTransaction { producer_id, first_offset, last_offset, .. } = completed;
            match_ongoing(producer_id, first_offset)?;
            check_offset_range(producer_id, first_offset, last_offset)?;
        }
        let orphan = { self.ongoing.iter() }.find(|it| !matched_offsets.contains(&it.first_offset));
        if let Some(&OngoingTransaction { first_offset, producer_id, .. }) = orphan {
            return Err(ProducerStateError::Transaction { producer_id, first_offset });
        }
        let mut first_offsets = new_set(self.unreplicated.len());
        for it in &self.unreplicated {
            let &UnreplicatedTransaction { first_offset, producer_id, last_offset, .. } = it;
            check_offset_range(producer_id, first_offset, last_offset)?;
            if producer_by_first_offset.contains_key(&first_offset)
                || !first_offsets.insert(first_offset)
            {
                return Err(ProducerStateError::Transaction { producer_id, first_offset });
            }
        }
        Ok(())
    }

    fn check_verifications(&self) -> Result<(), ProducerStateError> {
        let (mut ids, mut guards) = (new_set(0), new_set(0));
        for &(producer_id, verification) in &self.verifications {
            let guard = verification.guard();
            let number = guard.number();
            let is_valid = producer_id >= 0
                && number < self.next_guard.number()
                && ids.insert(producer_id)
                && guards.insert(number.cast_signed());
            if !is_valid {
                return Err(ProducerStateError::Verification { producer_id, guard: number });
            }
        }
        Ok(())
    }
}

const fn check_offset_range(
    producer_id: i64,
    first_offset: i64,
    last_offset: i64,
) -> Result<(), ProducerStateError> {
    if first_offset >= 0 && last_offset >= 0 && last_offset < i64::MAX {
        return Ok(());
    }
    Err(ProducerStateError::Transaction { producer_id, first_offset })
}

fn new_set(capacity: usize) -> HashSet<i64, FixedState> {
    HashSet::with_capacity_and_hasher(capacity, FixedState::default())
}

/// The serialized form of [`ExportedProducers`], with a variant for each released format version.
/// The newest version is written, and all versions are read.
#[cfg(feature = "serde")]
#[derive(serde::Serialize, serde::Deserialize)]
enum StoredProducers {
    V1(#[serde(with = "ProducersV1")] ExportedProducers),
}

/// The fields of version 1.
#[cfg(feature = "serde")]
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(remote = "ExportedProducers")]
struct ProducersV1 {
    producers: Vec<ProducerRow>,
    ongoing: Vec<OngoingTransaction>,
    unconfirmed: Vec<CompletedTransaction>,
    unreplicated: Vec<UnreplicatedTransaction>,
    verifications: Vec<(i64, Verification)>,
    next_guard: Guard,
    map_end_offset: i64,
    end_offset: i64,
    snapshots: Vec<i64>,
    last_snapshot_offset: i64,
}

#[cfg(feature = "serde")]
impl From<ExportedProducers> for StoredProducers {
    fn from(state: ExportedProducers) -> Self {
        Self::V1(state)
    }
}

#[cfg(feature = "serde")]
impl From<StoredProducers> for ExportedProducers {
    fn from(StoredProducers::V1(state): StoredProducers) -> Self {
        state
    }
}
