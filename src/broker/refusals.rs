//! What a log remembers of the produced batches that it has refused.

use super::batch::LogError;
use super::log::PartitionLog;
#[cfg(feature = "wire")]
use super::log::{data_content, producer_batch};
use super::validation::ValidBatch;
use crate::codec::BatchHeader;
use crate::error_code::ErrorCode;
#[cfg(feature = "wire")]
use crate::producer::{Append, RefusedBatches};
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
#[derive(Debug)]
pub(crate) struct EarlierBatches {
    /// Whether the client will send none of them again.
    pub(crate) are_finished: bool,
    pub(crate) refused: Option<RefusedBatches>,
    /// Whether one was refused for an unknown topic id, which may have been that of this topic.
    pub(crate) has_unknown_topic_id: bool,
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

    /// Fails if a produced batch would overtake one that was refused on its connection. `staged` has
    /// the batches before it in a combined write.
    #[cfg(feature = "wire")]
    pub(crate) fn check_order(
        &mut self,
        header: &BatchHeader,
        earlier: &EarlierBatches,
        staged: Option<&Append>,
        now: Timestamp,
    ) -> Result<(), LogError> {
        let Some(sequence) = BatchSequence::of_header(header) else { return Ok(()) };
        if earlier.are_finished {
            self.producers.forget_refusals_before(sequence);
            return Ok(());
        }
        // The log may have the same refusal. Its time must not begin only when the connection's ends.
        let batch = producer_batch(header, data_content(header));
        self.producers.check_order_in(staged, &batch, now)?;
        let entry = self.producers.producer_after(staged, sequence.producer_id);
        if let Some(refused) = &earlier.refused {
            refused.check(sequence, entry)?;
        }
        // The refused batch may be of any topic. Only a log without the producer would store this
        // one in its place.
        if earlier.has_unknown_topic_id && entry.is_none() {
            return Err(sequence.held_back(ErrorCode::UnknownTopicId).into());
        }
        Ok(())
    }

    /// Fails if a produced batch would overtake the one that its connection has begun before it.
    #[cfg(feature = "wire")]
    pub(crate) fn check_predecessor(
        &mut self,
        header: &BatchHeader,
        predecessor: BatchSequence,
        staged: Option<&Append>,
        now: Timestamp,
    ) -> Result<(), LogError> {
        if predecessor.is_settled_in(self.producers.producer_after(staged, header.producer_id)) {
            return Ok(());
        }
        // A batch that the log holds back anyway is no refusal of its own.
        let batch = producer_batch(header, data_content(header));
        self.producers.check_order_in(staged, &batch, now)?;
        Err(LogError::Storage { code: ErrorCode::NotEnoughReplicas })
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
