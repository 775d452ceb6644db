//! The verification of a transaction with its coordinator (KIP-890), and the guard that ties an
//! append to the verification that it waited for.

use core::cmp::Ordering;
use core::num::NonZeroU64;

use thiserror::Error;

use super::batch::{ProducerBatch, compare};
use crate::error_code::ErrorCode;
use crate::time::Timestamp;

/// A verification guard, which ties an append to one verification. Each verification of a partition
/// has a different guard. Kafka: `VerificationGuard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[doc(alias = "VerificationGuard")]
pub struct Guard(NonZeroU64);

impl Guard {
    /// Creates the guard with this value.
    pub const fn new(number: NonZeroU64) -> Self {
        Self(number)
    }

    /// The guard's value, 1 and above.
    pub const fn number(self) -> u64 {
        self.0.get()
    }

    pub(in crate::producer) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Default for Guard {
    /// The initial value of the verification guard counter.
    fn default() -> Self {
        Self(NonZeroU64::MIN)
    }
}

/// Whether the client that asks for a verification supports transaction version 2, which bumps the
/// producer epoch at the end of each transaction: `Produce` from version 12 on, and
/// `TxnOffsetCommit` from version 5 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_enums, reason = "a client supports epoch bumps or not")]
#[doc(alias = "supportsEpochBump")]
pub enum EpochBump {
    /// The client supports transaction version 2.
    Supported,
    /// The client does not support transaction version 2.
    Unsupported,
}

/// A pending verification of whether a transaction may start in this partition: Kafka's
/// `VerificationStateEntry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[doc(alias = "VerificationStateEntry")]
pub struct Verification {
    pub(in crate::producer) created: Timestamp,
    pub(in crate::producer) guard: Guard,
    lowest_sequence: i32,
    pub(in crate::producer) epoch: i16,
    pub(in crate::producer) epoch_bump: EpochBump,
}

impl Verification {
    /// Creates a verification, for hosts that store verifications themselves.
    pub const fn new(
        guard: Guard,
        sequence: i32,
        epoch: i16,
        epoch_bump: EpochBump,
        created: Timestamp,
    ) -> Self {
        Self { created, guard, lowest_sequence: sequence, epoch, epoch_bump }
    }

    /// The time of the first verification request. Later requests do not update it.
    pub const fn created(&self) -> Timestamp {
        self.created
    }

    /// The guard that must be passed to the append.
    pub const fn guard(&self) -> Guard {
        self.guard
    }

    /// The lowest sequence that was requested in this epoch. Batches with higher sequences have to
    /// wait (KAFKA-14920), apart from the one that follows the producer's last batch.
    pub const fn lowest_sequence(&self) -> i32 {
        self.lowest_sequence
    }

    /// The highest epoch that was requested.
    pub const fn epoch(&self) -> i16 {
        self.epoch
    }

    /// Whether the client supports transaction version 2.
    pub const fn supports_epoch_bump(&self) -> bool {
        matches!(self.epoch_bump, EpochBump::Supported)
    }

    /// Updates the lowest sequence and the epoch with another request of the same producer.
    #[doc(alias = "maybeUpdateLowestSequenceAndEpoch")]
    pub fn observe(&mut self, sequence: i32, epoch: i16) {
        let is_lower = compare(sequence, self.lowest_sequence) == Ordering::Less;
        if epoch > self.epoch || (epoch == self.epoch && is_lower) {
            self.epoch = epoch;
            self.lowest_sequence = sequence;
        }
    }

    /// Whether the verification stays pending after this accepted batch. It stays pending if the
    /// batch is not transactional, or if the batch is the marker of the producer's previous
    /// transaction (KAFKA-18575).
    pub const fn outlives(&self, batch: &ProducerBatch) -> bool {
        !batch.is_transactional()
            || (batch.is_marker()
                && self.supports_epoch_bump()
                && batch.producer_epoch == self.epoch)
    }
}

/// Why a verification cannot be started. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum VerificationError {
    /// The request's producer epoch is fenced by a higher epoch (KAFKA-18042).
    #[error("epoch {epoch} of producer {producer_id} is fenced by {current}")]
    StaleEpoch { producer_id: i64, epoch: i16, current: i16 },
    /// The number of pending verifications has reached the limit on producers.
    #[error("{max} verifications are pending, as many as may be")]
    TooMany { max: u32 },
}

impl VerificationError {
    /// The Kafka error code: `INVALID_PRODUCER_EPOCH` (47), or at the limit `NOT_ENOUGH_REPLICAS`
    /// (19), which clients retry.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::StaleEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            Self::TooMany { .. } => ErrorCode::NotEnoughReplicas,
        }
    }
}

impl From<VerificationError> for ErrorCode {
    fn from(error: VerificationError) -> Self {
        error.code()
    }
}
