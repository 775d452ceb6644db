//! The reference model. It keeps every batch ever written, and recomputes the state for each query.
//! A completed transaction is confirmed by `confirm_completed` (Kafka's `completeTxn`).

use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{
    CachedBatch, Content, EndMarker, EpochBump, MarkerKind, Origin, ProducerBatch, Verify, WINDOW,
};
use std::collections::BTreeMap;

const SEQUENCE_MODULUS: i64 = 1 << 31;

/// An event in the history of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Written(ProducerBatch),
    Expired { now: i64 },
}

/// The result of the model's validation of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    New,
    /// First and last offset, and timestamp.
    Duplicate(i64, i64, i64),
    Rejected(ErrorCode),
}

/// The state of a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProducerState {
    pub(crate) epoch: i16,
    pub(crate) coordinator_epoch: i32,
    pub(crate) timestamp: i64,
    pub(crate) current_txn_first_offset: Option<i64>,
    /// All batches of the epoch: first sequence, last sequence and cached metadata.
    pub(crate) batches: Vec<(i64, i64, CachedBatch)>,
}

/// A transaction: its first offset, its producer id and, once it has ended, its marker's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) first_offset: i64,
    pub(crate) producer: i64,
    pub(crate) marker_offset: Option<i64>,
    pub(crate) is_aborted: bool,
}

/// A pending verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingVerification {
    pub(crate) guard: u64,
    pub(crate) lowest_sequence: i32,
    pub(crate) epoch: i16,
    pub(crate) supports_epoch_bump: bool,
    pub(crate) created: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) events: Vec<Event>,
    pub(crate) pending_verifications: BTreeMap<i64, PendingVerification>,
    pub(crate) last_guard: u64,
    pub(crate) high_watermark: i64,
    /// The number of completed transactions that are confirmed.
    pub(crate) confirmed: usize,
    pub(crate) end_offset: i64,
    pub(crate) expiration_ms: i64,
    pub(crate) verify: Verify,
}

/// The context in which an append is validated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendContext {
    pub(crate) origin: Origin,
    pub(crate) guard: Option<u64>,
    pub(crate) txn_version: u8,
}

impl Model {
    pub(crate) const fn new(expiration_ms: i64, verify: Verify) -> Self {
        Self {
            events: Vec::new(),
            pending_verifications: BTreeMap::new(),
            last_guard: 0,
            high_watermark: 0,
            confirmed: 0,
            end_offset: 0,
            expiration_ms,
            verify,
        }
    }

    pub(crate) fn producers(&self) -> Vec<i64> {
        let mut ids: Vec<_> = { self.events.iter() }
            .filter_map(|event| match event {
                Event::Written(batch) => Some(batch.producer_id),
                Event::Expired { .. } => None,
            })
            .filter(|&id| self.producer_state(id).is_some())
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// A producer's state according to the whole history.
    pub(crate) fn producer_state(&self, producer: i64) -> Option<ProducerState> {
        let mut state: Option<ProducerState> = None;
        for event in &self.events {
            match event {
                Event::Expired { now } => {
                    let is_expired = |it: &ProducerState| now - it.timestamp >= self.expiration_ms;
                    state =
                        state.filter(|it| it.current_txn_first_offset.is_some() || !is_expired(it));
                }
                Event::Written(batch) if batch.producer_id == producer => {
                    let it = state.get_or_insert(ProducerState {
                        epoch: -1,
                        coordinator_epoch: -1,
                        timestamp: -1,
                        current_txn_first_offset: None,
                        batches: Vec::new(),
                    });
                    apply_batch(it, batch);
                }
                Event::Written(_) => {}
            }
        }
        state
    }

    /// All transactions ever started, by first offset.
    pub(crate) fn transactions(&self) -> Vec<Transaction> {
        let mut all: Vec<Transaction> = Vec::new();
        for event in &self.events {
            let Event::Written(batch) = event else { continue };
            let open_transaction = all
                .iter_mut()
                .find(|it| it.producer == batch.producer_id && it.marker_offset.is_none());
            match batch.content {
                Content::Data { is_transactional: true, .. } if open_transaction.is_none() => {
                    all.push(Transaction {
                        first_offset: batch.base_offset,
                        producer: batch.producer_id,
                        marker_offset: None,
                        is_aborted: false,
                    });
                }
                Content::Marker(EndMarker { kind, .. }) => {
                    if let Some(open_transaction) = open_transaction {
                        open_transaction.marker_offset = Some(batch.base_offset);
                        open_transaction.is_aborted = kind == MarkerKind::Abort;
                    }
                }
                _ => {}
            }
        }
        all
    }

    /// The completed transactions, by marker offset.
    pub(crate) fn completed_transactions(&self) -> Vec<Transaction> {
        let mut completed: Vec<_> =
            { self.transactions() }.into_iter().filter(|it| it.marker_offset.is_some()).collect();
        completed.sort_by_key(|it| it.marker_offset);
        completed
    }

    /// The transactions that are open, or completed and not confirmed, by first offset.
    pub(crate) fn ongoing(&self) -> Vec<(i64, i64)> {
        let confirmed: Vec<_> = self.completed_transactions()[..self.confirmed].to_vec();
        let all = self.transactions().into_iter();
        all.filter(|it| !confirmed.contains(it)).map(|it| (it.first_offset, it.producer)).collect()
    }

    /// The confirmed transactions whose marker the high watermark has not passed, by first offset.
    pub(crate) fn unreplicated(&self) -> Vec<(i64, i64, i64)> {
        let completed = self.completed_transactions();
        let mut found: Vec<_> = completed[..self.confirmed]
            .iter()
            .map(|it| (it.first_offset, it.producer, it.marker_offset.unwrap()))
            .filter(|&(_, _, marker)| marker >= self.high_watermark)
            .collect();
        found.sort_unstable();
        found
    }

    /// Returns the completed transaction at `position` and its last stable offset in the
    /// transaction index, which ignores everything written after its marker.
    pub(crate) fn index_entry(&self, position: usize) -> (Transaction, i64) {
        let it = self.completed_transactions()[position];
        let marker = it.marker_offset.unwrap();
        let open_first_offsets = { self.transactions() }
            .into_iter()
            .filter(|other| {
                other.first_offset < marker && other.marker_offset.is_none_or(|end| end > marker)
            })
            .map(|other| other.first_offset);
        (it, open_first_offsets.min().unwrap_or(marker + 1))
    }

    pub(crate) fn validate(&self, batch: &ProducerBatch, context: AppendContext) -> Outcome {
        let state = self.producer_state(batch.producer_id);
        match self.error_or_duplicate(batch, context, state.as_ref()) {
            Ok(None) => Outcome::New,
            Ok(Some(batch)) => Outcome::Duplicate(
                batch.first_offset(),
                batch.last_offset,
                batch.timestamp.as_millis(),
            ),
            Err(code) => Outcome::Rejected(code),
        }
    }

    fn error_or_duplicate(
        &self,
        batch: &ProducerBatch,
        context: AppendContext,
        state: Option<&ProducerState>,
    ) -> Result<Option<CachedBatch>, ErrorCode> {
        let epoch = batch.producer_epoch;
        let current_epoch = state.map_or(-1, |it| it.epoch);
        let txn_first_offset = state.and_then(|it| it.current_txn_first_offset);
        match batch.content {
            Content::Data { base_sequence, is_transactional, .. } => {
                let is_client = context.origin == Origin::Client;
                if is_client && (base_sequence < 0 || epoch < 0) {
                    return Err(ErrorCode::InvalidRecord);
                }
                let (first, last) = sequence_range(batch, base_sequence);
                if let Some(state) = state.filter(|it| is_client && it.epoch == epoch) {
                    let recent = state.batches.iter().rev().take(WINDOW).rev();
                    let duplicate = { recent }.find(|it| (it.0, it.1) == (first, last));
                    if let Some((_, _, batch)) = duplicate {
                        return Ok(Some(*batch));
                    }
                }
                let is_open = txn_first_offset.is_some() && epoch == current_epoch;
                let needs_guard = matches!(context.origin, Origin::Client | Origin::Coordinator);
                if epoch < current_epoch {
                    return Err(ErrorCode::InvalidProducerEpoch);
                }
                let pending = self.pending_verifications.get(&batch.producer_id);
                if needs_guard && is_transactional && !is_open && self.verify == Verify::On {
                    let is_verified =
                        context.guard.is_some() && context.guard == pending.map(|it| it.guard);
                    if !is_verified {
                        return Err(ErrorCode::InvalidTxnState);
                    }
                }
                if is_client && !Self::is_in_order(state, pending, epoch, base_sequence) {
                    return Err(ErrorCode::OutOfOrderSequenceNumber);
                }
                if txn_first_offset.is_some() && (!is_transactional || epoch > current_epoch) {
                    return Err(ErrorCode::InvalidTxnState);
                }
            }
            Content::Marker(marker) => {
                if context.origin == Origin::Client {
                    return Err(ErrorCode::InvalidRecord);
                }
                let is_late_marker = context.txn_version >= 2
                    && txn_first_offset.is_some()
                    && epoch == current_epoch
                    && epoch < i16::MAX;
                if epoch < current_epoch || is_late_marker {
                    return Err(ErrorCode::InvalidProducerEpoch);
                }
                if state.is_some_and(|it| it.coordinator_epoch > marker.coordinator_epoch) {
                    return Err(ErrorCode::TransactionCoordinatorFenced);
                }
            }
            Content::EmptiedMarker { .. } => {}
        }
        Ok(None)
    }

    fn is_in_order(
        state: Option<&ProducerState>,
        pending: Option<&PendingVerification>,
        epoch: i16,
        base_sequence: i32,
    ) -> bool {
        let last_batch = state.and_then(|it| it.batches.last());
        if let Some(pending) = pending {
            if pending.supports_epoch_bump && base_sequence != 0 && last_batch.is_none() {
                return false;
            }
            // The sequences in these tests are less than 2^30 apart. An offset commit has sequence
            // -1.
            let is_above_lowest = if pending.lowest_sequence < 0 {
                true
            } else {
                let distance = (i64::from(base_sequence) - i64::from(pending.lowest_sequence))
                    .rem_euclid(SEQUENCE_MODULUS);
                distance > 0 && distance < SEQUENCE_MODULUS / 2
            };
            if is_above_lowest {
                return false;
            }
        }
        match state {
            None => true,
            Some(state) if state.epoch == epoch => {
                let next = last_batch.map_or(0, |it| (it.1 + 1).rem_euclid(SEQUENCE_MODULUS));
                i64::from(base_sequence) == next
            }
            Some(state) => state.epoch == -1 || base_sequence == 0,
        }
    }

    /// Applies a batch that was validated as new.
    pub(crate) fn write(&mut self, batch: &ProducerBatch) {
        if let Some(pending) = self.pending_verifications.get(&batch.producer_id) {
            let is_for_next_transaction =
                matches!(batch.content, Content::Marker(_) | Content::EmptiedMarker { .. })
                    && pending.supports_epoch_bump
                    && pending.epoch == batch.producer_epoch;
            let is_non_transactional =
                matches!(batch.content, Content::Data { is_transactional: false, .. });
            if !is_for_next_transaction && !is_non_transactional {
                self.pending_verifications.remove(&batch.producer_id);
            }
        }
        self.events.push(Event::Written(*batch));
        self.end_offset = batch.last_offset + 1;
    }

    /// Starts a transaction verification (KIP-890). Returns its guard, or `None` if the transaction
    /// is already open.
    pub(crate) fn verify(
        &mut self,
        producer: i64,
        sequence: i32,
        epoch: i16,
        bump: EpochBump,
        now: i64,
    ) -> Result<Option<u64>, ErrorCode> {
        let state = self.producer_state(producer);
        let current_epoch = state.as_ref().map_or(-1, |it| it.epoch);
        if epoch < current_epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if epoch == current_epoch && state.is_some_and(|it| it.current_txn_first_offset.is_some()) {
            return Ok(None);
        }
        let bump = bump == EpochBump::Supported;
        if let Some(pending) = self.pending_verifications.get_mut(&producer) {
            if epoch < pending.epoch {
                return Ok(Some(pending.guard));
            }
            if bump == pending.supports_epoch_bump {
                let distance = i64::from(pending.lowest_sequence) - i64::from(sequence);
                let is_lower = if sequence < 0 || pending.lowest_sequence < 0 {
                    distance > 0
                } else {
                    (1..SEQUENCE_MODULUS / 2).contains(&distance.rem_euclid(SEQUENCE_MODULUS))
                };
                if epoch > pending.epoch || is_lower {
                    pending.lowest_sequence = sequence;
                    pending.epoch = epoch;
                }
                return Ok(Some(pending.guard));
            }
        }
        self.last_guard += 1;
        let guard = self.last_guard;
        let new = PendingVerification {
            guard,
            lowest_sequence: sequence,
            epoch,
            supports_epoch_bump: bump,
            created: now,
        };
        self.pending_verifications.insert(producer, new);
        Ok(Some(guard))
    }

    pub(crate) fn expire(&mut self, now: i64) {
        self.events.push(Event::Expired { now });
        let expiration = self.expiration_ms;
        self.pending_verifications.retain(|_, it| now - it.created < expiration);
    }
}

/// Returns the first and last sequence of a data batch.
fn sequence_range(batch: &ProducerBatch, base_sequence: i32) -> (i64, i64) {
    let first = i64::from(base_sequence);
    if first < 0 {
        return (first, first);
    }
    (first, (first + batch.last_offset - batch.base_offset) % SEQUENCE_MODULUS)
}

fn apply_batch(state: &mut ProducerState, batch: &ProducerBatch) {
    let is_emptied = matches!(batch.content, Content::EmptiedMarker { .. });
    if batch.producer_epoch > state.epoch || (!is_emptied && batch.producer_epoch != state.epoch) {
        state.epoch = batch.producer_epoch;
        state.batches.clear();
    }
    match batch.content {
        Content::Data { base_sequence, max_timestamp, is_transactional } => {
            let (first, last) = sequence_range(batch, base_sequence);
            let cached = CachedBatch {
                last_sequence: i32::try_from(last).unwrap(),
                last_offset: batch.last_offset,
                offset_delta: i32::try_from(batch.last_offset - batch.base_offset).unwrap(),
                timestamp: max_timestamp,
            };
            state.batches.push((first, last, cached));
            state.timestamp = max_timestamp.as_millis();
            if is_transactional {
                state.current_txn_first_offset =
                    state.current_txn_first_offset.or(Some(batch.base_offset));
            }
        }
        Content::Marker(marker) => {
            state.coordinator_epoch = marker.coordinator_epoch;
            state.timestamp = marker.timestamp.as_millis();
            state.current_txn_first_offset = None;
        }
        Content::EmptiedMarker { .. } => {}
    }
}
