//! What a log remembers of the produced batches that it has refused.

use super::batch::LogError;
use super::log::PartitionLog;
use super::validation::ValidBatch;
use crate::codec::BatchHeader;
use crate::error_code::ErrorCode;
use crate::producer::{BatchSequence, ProducerAppendError};
use crate::time::Timestamp;

impl LogError {
    /// Whether the batch only waits for an earlier one. That is no refusal of its own: each further
    /// batch would otherwise extend the wait of a client that has given the earlier one up.
    pub(crate) const fn is_after_refusal(&self) -> bool {
        matches!(self, Self::Producer(ProducerAppendError::AfterRefusal { .. }))
    }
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

    /// Remembers that a produced batch gets this error. Returns the error for the response.
    #[cold]
    pub(crate) fn refused(
        &mut self,
        header: &BatchHeader,
        error: LogError,
        now: Timestamp,
    ) -> LogError {
        let batch = BatchSequence::of_header(header).filter(|_| !error.is_after_refusal());
        let remembered =
            batch.map_or(Ok(()), |it| self.producers.remember_refusal(it, error.code(), now));
        remembered.map_or_else(LogError::Producer, |()| error)
    }
}
