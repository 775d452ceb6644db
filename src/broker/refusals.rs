//! What a log remembers of the produced batches that it has refused.

use super::batch::LogError;
use super::log::PartitionLog;
#[cfg(feature = "wire")]
use super::log::{data_content, producer_batch};
use super::validation::ValidBatch;
use crate::codec::BatchHeader;
use crate::error_code::ErrorCode;
#[cfg(feature = "wire")]
use crate::producer::Append;
use crate::producer::{BatchSequence, ProducerAppendError};
use crate::time::Timestamp;

impl LogError {
    /// Whether the batch only waits for an earlier one. That is no refusal of its own: each further
    /// batch would otherwise extend the wait of a client that has given the earlier one up.
    pub(crate) const fn is_after_refusal(&self) -> bool {
        matches!(self, Self::Producer(ProducerAppendError::AfterRefusal { .. }))
    }

    /// Whether the log has no room to remember the refusal.
    pub(crate) const fn is_too_many_refusals(&self) -> bool {
        matches!(self, Self::Producer(ProducerAppendError::TooManyRefusals { .. }))
    }
}

/// What a batch's connection knows of the earlier batches of its producer in its partition.
#[cfg(feature = "wire")]
#[derive(Clone, Copy, Debug)]
pub(crate) enum EarlierBatches {
    /// The client will send none of them again.
    Finished,
    /// This one has failed with an error that clients retry, or its request has not ended. Unless the log has
    /// it, the batch gets this error.
    Awaited(BatchSequence, ErrorCode),
    /// The records of one may come again. A log that knows the producer rejects the gap by itself. In any
    /// other log the batch gets this error.
    Uncertain(ErrorCode),
}

impl PartitionLog {
    /// Reports that the host responds to a batch with `code`, without an [append](Self::append): as
    /// after `Replication::begin_append` has failed. Returns the error for the response. If clients
    /// retry after it, no later batch of the producer is appended before this one, within the
    /// [limits](crate::producer#refusals). O(log refusals).
    ///
    /// The log remembers its own refusals, and `wire::dispatch` reports the others.
    pub fn refuse(&mut self, batch: &ValidBatch<'_>, code: ErrorCode, now: Timestamp) -> LogError {
        self.refused(batch.header(), LogError::Storage { code }, now)
    }

    /// Fails if a produced batch would overtake an earlier one of its connection. `staged` has the batches
    /// before it in a combined write.
    #[cfg(feature = "wire")]
    pub(crate) fn check_order(
        &mut self,
        header: &BatchHeader,
        earlier: EarlierBatches,
        staged: Option<&Append>,
        now: Timestamp,
    ) -> Result<(), LogError> {
        let Some(sequence) = BatchSequence::of_header(header) else { return Ok(()) };
        let entry = self.producers.producer_after(staged, sequence.producer_id);
        let code = match earlier {
            EarlierBatches::Finished => {
                self.producers.forget_refusals_before(sequence);
                return Ok(());
            }
            EarlierBatches::Awaited(previous, code) if !previous.is_settled_in(entry) => code,
            EarlierBatches::Uncertain(code) if entry.is_none() => code,
            _ => return Ok(()),
        };
        // The log may have the same refusal. Its time must not begin only when the connection's ends.
        let batch = producer_batch(header, data_content(header));
        self.producers.check_order_in(staged, &batch, now)?;
        Err(sequence.held_back(code).into())
    }

    /// When the hold ends, if a refusal of this log has just held a batch back with this error.
    #[cfg(feature = "wire")]
    pub(crate) fn held_until(&self, error: &LogError) -> Option<Timestamp> {
        let LogError::Producer(error) = error else { return None };
        self.producers.held_until(error)
    }

    /// Remembers that a produced batch gets this error. Returns the error for the response.
    #[cold]
    pub(crate) fn refused(
        &mut self,
        header: &BatchHeader,
        error: LogError,
        now: Timestamp,
    ) -> LogError {
        let is_own = !error.is_after_refusal() && !error.is_too_many_refusals();
        let batch = BatchSequence::of_header(header).filter(|_| is_own);
        let remembered =
            batch.map_or(Ok(()), |it| self.producers.remember_refusal(it, error.code(), now));
        remembered.map_or_else(LogError::Producer, |()| error)
    }
}
