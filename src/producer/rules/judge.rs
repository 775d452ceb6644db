//! Validation of one batch against its producer's state, and the validation errors.

use core::cmp::Ordering;

use thiserror::Error;

use super::attempt::{Attempt, BatchSequence};
use super::batch::{
    Content, EndMarker, NO_SEQUENCE, Origin, ProducerBatch, compare, follows, last_sequence,
    offset_delta,
};
use super::entry::{CachedBatch, NO_EPOCH, ProducerEntry};
use super::verification::{Guard, Verification};
use crate::error_code::ErrorCode;
use crate::events::debug;
use crate::transaction_version::TransactionVersion;

/// What to do with a batch that passed validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a batch is appended, or is a duplicate")]
#[must_use = "a duplicate must not be written again"]
pub enum ProducerVerdict {
    /// Write the batch.
    New,
    /// Write the batch. It has no producer id, and changes no producer state.
    NoProducer,
    /// Do not write the batch: it is a duplicate. Respond with success and the offsets of the
    /// original batch, once its last offset is replicated as the request's `acks` requires.
    ///
    /// For a `CreateTime` topic, the log append time in the response is -1, as in the response to
    /// the original batch. Kafka returns the timestamp of the batch.
    Duplicate(CachedBatch),
}

/// The sequence number at which an unknown producer may start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the rules for a producer's first sequence")]
pub enum FirstSequence {
    /// At any sequence: retention or expiration may have removed the producer's state (KIP-360).
    #[default]
    Any,
    /// At sequence 0. A producer that expired can only continue with a new epoch.
    Zero,
}

/// Whether a transaction must be verified with its coordinator before it starts (KIP-890): Kafka's
/// `transaction.partition.verification.enable`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "on or off")]
pub enum Verify {
    /// No transaction starts without the guard of a verification.
    #[default]
    On,
    /// Transactions start without a guard.
    Off,
}

/// The append context in which a batch is validated against its producer's entry: see [`judge`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[doc(alias = "AppendContext")]
pub struct Circumstances<'a> {
    /// The origin of the append.
    pub origin: Origin,
    /// The append's verification guard.
    pub guard: Option<Guard>,
    /// The transaction version of the markers; `None` if unknown, as for batches read from a log.
    pub transaction_version: Option<TransactionVersion>,
    /// The producer's pending verification.
    pub verification: Option<&'a Verification>,
    /// Whether transactions must be verified.
    pub verify: Verify,
    /// The sequence at which an unknown producer may start.
    pub first_sequence: FirstSequence,
}

impl Circumstances<'_> {
    /// The context of an append without a guard, with Kafka's defaults.
    pub const fn new(origin: Origin) -> Self {
        Self {
            origin,
            guard: None,
            transaction_version: None,
            verification: None,
            verify: Verify::On,
            first_sequence: FirstSequence::Any,
        }
    }
}

/// Validates a batch against its producer's entry ([`ProducerEntry::UNKNOWN`] if it has none):
/// Kafka's `ProducerAppendInfo`, as a function of plain values. O(1).
///
/// | check, in this order | client | coordinator | replication | raft leader |
/// | --- | --- | --- | --- | --- |
/// | valid offsets, sequence and epoch | 87 | 87 | 87 | 87 |
/// | same sequences as one of the last five batches of this epoch | duplicate | | | |
/// | epoch below the producer's current epoch | 47 | 47 | | 47 |
/// | would [overtake](crate::producer#the-order-of-batches) an earlier batch of its connection | 19 | | | |
/// | transaction not open: guard | 48 | 48 | | |
/// | sequence | 45 | | | |
/// | transaction open: the batch is not transactional, or has a later epoch | 48 | 48 | | 48 |
///
/// The cells are error codes: see [`ProducerAppendError::code`]. For a marker, the producer epoch
/// is checked by the rule of its transaction version (47), then the coordinator epoch (52).
/// Replication accepts any epoch.
///
/// Deviation: if a producer has an open transaction, a follower accepts a batch that does not
/// belong to the transaction, as the leader did. Kafka's follower rejects the batch, and can no
/// longer load such a log.
///
/// # Errors
/// [`ProducerAppendError`], except for those that need the state of the whole log:
/// [`TransactionOffset`](ProducerAppendError::TransactionOffset),
/// [`TooManyProducers`](ProducerAppendError::TooManyProducers),
/// [`Superseded`](ProducerAppendError::Superseded) and
/// [`NotReplayed`](ProducerAppendError::NotReplayed).
#[inline]
#[doc(alias = "validate")]
pub fn judge(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    context: &Circumstances<'_>,
) -> Result<ProducerVerdict, ProducerAppendError> {
    let Some(offset_delta) = batch.offset_delta() else {
        let &ProducerBatch { base_offset, last_offset, .. } = batch;
        return Err(ProducerAppendError::Offsets { base_offset, last_offset });
    };
    if batch.producer_id < 0 {
        return Ok(ProducerVerdict::NoProducer);
    }
    match batch.content {
        Content::Data { base_sequence, is_transactional, .. } => {
            let data = DataBatchFields { base_sequence, offset_delta, is_transactional };
            validate_data(entry, batch, data, context)
        }
        Content::Marker(marker) => validate_marker(entry, batch, Some(marker), context),
        Content::EmptiedMarker { .. } => validate_marker(entry, batch, None, context),
    }
}

/// The fast path for client batches: handles duplicates, and the next batch of a producer without a
/// transaction. `None` means that the batch needs the full validation, [`judge`].
///
/// Valid only while no verification of the producer is pending.
#[inline]
pub(in crate::producer) fn validate_fast_path(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    attempt: Attempt,
) -> Option<ProducerVerdict> {
    let Content::Data { base_sequence, is_transactional, .. } = batch.content else { return None };
    let epoch = entry.epoch();
    if epoch < 0 || epoch != batch.producer_epoch || base_sequence < 0 {
        return None;
    }
    let last = last_sequence(base_sequence, batch.offset_delta()?);
    if let Some(original) = entry.window().find(base_sequence, last) {
        return Some(ProducerVerdict::Duplicate(original));
    }
    let is_next = !is_transactional
        && entry.current_transaction().is_none()
        && follows(entry.window().last_sequence(), base_sequence)
        && !attempt.is_held(entry, None);
    is_next.then_some(ProducerVerdict::New)
}

#[derive(Clone, Copy)]
struct DataBatchFields {
    base_sequence: i32,
    offset_delta: i32,
    is_transactional: bool,
}

#[inline]
fn validate_data(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    data: DataBatchFields,
    context: &Circumstances<'_>,
) -> Result<ProducerVerdict, ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    let origin = context.origin;
    check_sequence_and_epoch_range(batch, data.base_sequence, origin)?;
    if origin.is_client() && entry.epoch() == epoch {
        let last = last_sequence(data.base_sequence, data.offset_delta);
        if let Some(original) = entry.window().find(data.base_sequence, last) {
            return Ok(ProducerVerdict::Duplicate(original));
        }
    }
    if origin == Origin::Replication {
        if epoch < entry.epoch() {
            debug!(
                producer_id,
                epoch,
                current = entry.epoch(),
                "a replicated batch has an older epoch"
            );
        }
    } else {
        check_epoch(entry, batch)?;
    }
    let mut sequence_check = Ok(());
    if let Origin::Client(attempt) = origin {
        let base_sequence = data.base_sequence;
        sequence_check = check_sequence(entry, batch, base_sequence, context);
        let place = BatchSequence { epoch, sequence: base_sequence };
        // Before the guard, since the batch that has begun its transaction may be the missing one.
        if attempt.is_held(entry, sequence_check.is_err().then_some(place)) {
            return Err(ProducerAppendError::AfterRefusal { producer_id, base_sequence });
        }
    }
    let needs_verification =
        matches!(origin, Origin::Client(_) | Origin::Coordinator) && context.verify == Verify::On;
    if needs_verification && data.is_transactional && !entry.is_in_transaction(epoch) {
        let is_verified = context.guard.is_some()
            && context.verification.map(Verification::guard) == context.guard;
        if !is_verified {
            return Err(ProducerAppendError::Unverified { producer_id });
        }
    }
    sequence_check?;
    check_transaction(entry, batch, data, origin)?;
    Ok(ProducerVerdict::New)
}

#[inline]
fn check_sequence_and_epoch_range(
    batch: &ProducerBatch,
    base_sequence: i32,
    origin: Origin,
) -> Result<(), ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    let min = if origin.is_client() { (0, 0) } else { (NO_SEQUENCE, NO_EPOCH) };
    if base_sequence < min.0 {
        return Err(ProducerAppendError::Sequence { producer_id, base_sequence });
    }
    if epoch < min.1 {
        return Err(ProducerAppendError::Epoch { producer_id, epoch });
    }
    Ok(())
}

#[inline]
const fn check_epoch(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
) -> Result<(), ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    let current = entry.epoch();
    if epoch < current {
        return Err(ProducerAppendError::StaleEpoch { producer_id, epoch, current });
    }
    Ok(())
}

#[inline]
fn check_sequence(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    base_sequence: i32,
    context: &Circumstances<'_>,
) -> Result<(), ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    if let Some(verification) = context.verification {
        let has_no_batches = entry.window().is_empty();
        if verification.supports_epoch_bump() && base_sequence != 0 && has_no_batches {
            return Err(ProducerAppendError::ProducerStart { producer_id, base_sequence });
        }
        let lowest_sequence = verification.lowest_sequence();
        // Deviation: Kafka also holds back the batch that directly follows the producer's last one.
        // A lower sequence of that epoch is then a late copy of a stored batch, which needs no turn.
        let is_next = entry.epoch() == epoch
            && verification.epoch() == epoch
            && follows(entry.window().last_sequence(), base_sequence);
        if !is_next && compare(base_sequence, lowest_sequence) == Ordering::Greater {
            return Err(ProducerAppendError::AboveTentative {
                producer_id,
                base_sequence,
                lowest_sequence,
            });
        }
    }
    if entry.epoch() == epoch {
        let last_sequence = entry.window().last_sequence();
        if follows(last_sequence, base_sequence) {
            return Ok(());
        }
        return Err(ProducerAppendError::OutOfOrder { producer_id, base_sequence, last_sequence });
    }
    if base_sequence == 0 {
        return Ok(());
    }
    if !entry.is_unknown() {
        return Err(ProducerAppendError::EpochStart { producer_id, epoch, base_sequence });
    }
    match context.first_sequence {
        FirstSequence::Any => Ok(()),
        FirstSequence::Zero => {
            Err(ProducerAppendError::ProducerStart { producer_id, base_sequence })
        }
    }
}

#[inline]
fn check_transaction(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    data: DataBatchFields,
    origin: Origin,
) -> Result<(), ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    let Some(first_offset) = entry.current_transaction() else {
        return Ok(());
    };
    let error = if !data.is_transactional {
        ProducerAppendError::OutsideTransaction { producer_id, first_offset }
    } else if epoch > entry.epoch() {
        ProducerAppendError::EpochInTransaction { producer_id, epoch, current: entry.epoch() }
    } else {
        return Ok(());
    };
    if origin == Origin::Replication {
        debug!(producer_id, %error, "a replicated batch is accepted despite an error");
        return Ok(());
    }
    Err(error)
}

fn validate_marker(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    marker: Option<EndMarker>,
    context: &Circumstances<'_>,
) -> Result<ProducerVerdict, ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    if epoch < NO_EPOCH {
        return Err(ProducerAppendError::Epoch { producer_id, epoch });
    }
    match context.origin {
        Origin::Client(_) => return Err(ProducerAppendError::MarkerFromClient { producer_id }),
        Origin::Coordinator => check_epoch(entry, batch)?,
        Origin::Replication | Origin::RaftLeader => {}
    }
    let Some(marker) = marker else {
        return Ok(ProducerVerdict::New);
    };
    let epoch_check = match context.transaction_version {
        // The record does not store the transaction version. The leader has already validated the
        // marker.
        None if context.origin == Origin::Replication => Ok(()),
        None => return Err(ProducerAppendError::NoTransactionVersion { producer_id }),
        Some(version) => check_marker_epoch(entry, batch, version),
    };
    let epoch_check = epoch_check.and_then(|()| {
        let coordinator_epoch = marker.coordinator_epoch;
        let current = entry.coordinator_epoch();
        if coordinator_epoch < current {
            return Err(ProducerAppendError::CoordinatorFenced { coordinator_epoch, current });
        }
        Ok(())
    });
    match epoch_check {
        Err(error) if context.origin == Origin::Replication => {
            debug!(producer_id, %error, "a replicated batch is accepted despite an error");
            Ok(ProducerVerdict::New)
        }
        epoch_check => epoch_check.map(|()| ProducerVerdict::New),
    }
}

/// With transaction version 2, a marker has a higher epoch than its transaction. There are two
/// exceptions: a retried marker, when no transaction is open any more (KAFKA-19999), and a marker
/// with the maximum epoch, which cannot be bumped (KAFKA-20090).
const fn check_marker_epoch(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    version: TransactionVersion,
) -> Result<(), ProducerAppendError> {
    let &ProducerBatch { producer_id, producer_epoch: epoch, .. } = batch;
    let is_late = version.raises_epoch() && entry.is_in_transaction(epoch) && epoch != i16::MAX;
    if is_late {
        return Err(ProducerAppendError::LateMarker { producer_id, epoch });
    }
    check_epoch(entry, batch)
}

/// Why a batch cannot be appended. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum ProducerAppendError {
    /// The offsets are negative, decrease, or span more than the maximum offset delta of a batch. Or
    /// the batch overlaps earlier ones.
    #[error(
        "a batch from offset {base_offset} to {last_offset} {}",
        if offset_delta(*base_offset, *last_offset).is_some() {
            "overlaps offsets that the log already has"
        } else {
            "is not possible here"
        }
    )]
    Offsets { base_offset: i64, last_offset: i64 },
    /// A client's batch has a producer but no sequence, or the sequence is below -1.
    #[error("producer {producer_id} sent base sequence {base_sequence}")]
    Sequence { producer_id: i64, base_sequence: i32 },
    /// A client's batch has a producer but no epoch.
    ///
    /// Deviation: Kafka accepts the batch, and afterwards accepts any sequence from that producer.
    #[error("producer {producer_id} sent epoch {epoch}")]
    Epoch { producer_id: i64, epoch: i16 },
    /// A client sent a control batch.
    #[error("producer {producer_id} sent a control batch")]
    MarkerFromClient { producer_id: i64 },
    /// The batch's producer epoch is fenced by a higher epoch.
    #[error("epoch {epoch} of producer {producer_id} is fenced by {current}")]
    StaleEpoch { producer_id: i64, epoch: i16, current: i16 },
    /// A late marker of an earlier transaction, which must not end the open transaction (KIP-1228). The
    /// marker of a transaction of version 1 looks the same if the host passes it as version 2.
    #[error(
        "marker of producer {producer_id} has the epoch {epoch} of its open transaction: it is of an \
         earlier one, or it was passed as version 2 though its coordinator has not raised the epoch"
    )]
    LateMarker { producer_id: i64, epoch: i16 },
    /// The batch neither follows the last batch nor duplicates one of the last five. After a last
    /// sequence of -1, the base sequence must be 0.
    #[error("producer {producer_id} sent sequence {base_sequence} after {last_sequence}")]
    OutOfOrder { producer_id: i64, base_sequence: i32, last_sequence: i32 },
    /// A new epoch must start at sequence 0.
    #[error("epoch {epoch} of producer {producer_id} starts at sequence {base_sequence}")]
    EpochStart { producer_id: i64, epoch: i16, base_sequence: i32 },
    /// A producer without cached batches must start at sequence 0: with transaction version 2
    /// (KAFKA-18202), or as required by [`FirstSequence`].
    #[error("producer {producer_id} has no batches here and starts at sequence {base_sequence}")]
    ProducerStart { producer_id: i64, base_sequence: i32 },
    /// The verification of a batch with a lower sequence is pending (KAFKA-14920).
    #[error("producer {producer_id} sent {base_sequence} before {lowest_sequence}")]
    AboveTentative { producer_id: i64, base_sequence: i32, lowest_sequence: i32 },
    /// The batch would start a transaction that was not verified with the coordinator (KIP-890).
    #[error("the transaction of producer {producer_id} is not verified")]
    Unverified { producer_id: i64 },
    /// The batch does not belong to the transaction that its producer has open.
    #[error("producer {producer_id} has had a transaction open since offset {first_offset}")]
    OutsideTransaction { producer_id: i64, first_offset: i64 },
    /// A batch of a later epoch would join the open transaction.
    ///
    /// Deviation: Kafka accepts the batch and rejects the marker later, so that the transaction
    /// hangs.
    ///
    /// If the coordinator has verified the batch, no marker is on its way: this log has lost it, as
    /// in an unclean election. Every other check has passed, so push the batch again with
    /// [`Origin::Replication`]. `broker::PartitionLog` does that.
    #[error("epoch {epoch} of producer {producer_id} would join the transaction of {current}")]
    EpochInTransaction { producer_id: i64, epoch: i16, current: i16 },
    /// The marker's coordinator epoch is fenced by a higher coordinator epoch.
    #[error("coordinator epoch {coordinator_epoch} is fenced by {current}")]
    CoordinatorFenced { coordinator_epoch: i32, current: i32 },
    /// A bug in the host: a marker without a transaction version, which only replication may
    /// append.
    #[error("marker of producer {producer_id} without transaction version")]
    NoTransactionVersion { producer_id: i64 },
    /// Another transaction starts at this offset: the producer state does not match the log.
    #[error("a transaction starts at offset {first_offset} already")]
    TransactionOffset { first_offset: i64 },
    /// The limit on producers is reached, and all of them have a transaction open.
    #[error("{producers} producers have a transaction open, over the limit of {max}")]
    TooManyProducers { producers: usize, max: u32 },
    /// A bug in the host: the producer state changed after the append began.
    #[error("the append was begun before the producers changed")]
    Superseded,
    /// The batch would [overtake](crate::producer#the-order-of-batches) an earlier one of its connection, or that
    /// connection is closed.
    ///
    /// Deviation: Kafka stores the batch if its producer is unknown, and otherwise responds with
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    #[error("producer {producer_id} sent {base_sequence} after a batch that is not stored")]
    AfterRefusal { producer_id: i64, base_sequence: i32 },
    /// A bug in the host: the replay of a [rebuild](crate::producer::ProducerStates::rebuild) has not reached
    /// the log's end. If the log has no batch there, call `set_map_end_offset`.
    #[error("the offsets from {from} to before {until} are not replayed")]
    NotReplayed { from: i64, until: i64 },
}

impl ProducerAppendError {
    /// The Kafka error code: `INVALID_RECORD` (87), `INVALID_PRODUCER_EPOCH` (47),
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER` (45), `INVALID_TXN_STATE` (48) or
    /// `TRANSACTION_COORDINATOR_FENCED` (52). A bug in the host is `UNKNOWN_SERVER_ERROR` (-1). The
    /// limit on producers is `NOT_ENOUGH_REPLICAS` (19), which clients retry, and so is a batch that
    /// would overtake another.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Offsets { .. }
            | Self::Sequence { .. }
            | Self::Epoch { .. }
            | Self::MarkerFromClient { .. } => ErrorCode::InvalidRecord,
            Self::StaleEpoch { .. } | Self::LateMarker { .. } => ErrorCode::InvalidProducerEpoch,
            Self::OutOfOrder { .. }
            | Self::EpochStart { .. }
            | Self::ProducerStart { .. }
            | Self::AboveTentative { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::Unverified { .. }
            | Self::OutsideTransaction { .. }
            | Self::EpochInTransaction { .. } => ErrorCode::InvalidTxnState,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::TooManyProducers { .. } | Self::AfterRefusal { .. } => {
                ErrorCode::NotEnoughReplicas
            }
            Self::NoTransactionVersion { .. }
            | Self::TransactionOffset { .. }
            | Self::NotReplayed { .. }
            | Self::Superseded => ErrorCode::UnknownServerError,
        }
    }
}

impl From<ProducerAppendError> for ErrorCode {
    fn from(error: ProducerAppendError) -> Self {
        error.code()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::fixtures::batch;
    use crate::producer::rules::attempt::Predecessor::{Closed, None, Unconfirmed, UnknownTopic};

    #[test]
    fn the_fast_path_takes_the_next_batch_and_a_retry_and_no_invalid_batch() {
        for epoch in [-1, 0, 1] {
            let batch = |sequence| ProducerBatch { producer_epoch: epoch, ..batch(1, sequence, 0) };
            let mut entry = ProducerEntry::UNKNOWN;
            let _ = entry.apply(&batch(0));
            for sequence in -1..3 {
                let batch = batch(sequence);
                for attempt in [None, Unconfirmed { run: 1 }, UnknownTopic, Closed].map(Attempt) {
                    let context = Circumstances::new(Origin::Client(attempt));
                    let accepted = judge(&entry, &batch, &context).ok();
                    assert_eq!(validate_fast_path(&entry, &batch, attempt), accepted, "{batch:?}");
                }
            }
        }
    }
}
