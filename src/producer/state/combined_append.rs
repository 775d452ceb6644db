//! The checks of an append that has the batches of several requests, each with a result of its own.

use super::append::{Append, PendingChanges};
use super::states::ProducerStates;
use crate::events::info;
use crate::producer::rules::attempt::Attempt;
use crate::producer::rules::batch::{Origin, ProducerBatch};
use crate::producer::rules::entry::ProducerEntry;
use crate::producer::rules::judge::{ProducerAppendError, ProducerVerdict};
use crate::producer::rules::verification::Guard;
use crate::transaction_version::TransactionVersion;

impl Append {
    /// Sets the attempt and the verification guard of a client's next batch.
    pub(crate) const fn set_client(&mut self, attempt: Attempt, guard: Option<Guard>) {
        (self.origin, self.guard) = (Origin::Client(attempt), guard);
    }

    /// Makes the next batch a coordinator's marker of this version.
    pub(in crate::producer) const fn set_marker(&mut self, version: TransactionVersion) {
        (self.origin, self.guard) = (Origin::Coordinator, None);
        self.transaction_version = Some(version);
    }

    pub(in crate::producer) fn has_batch_of(&self, producer_id: i64) -> bool {
        match &self.pending {
            PendingChanges::Empty => false,
            PendingChanges::SingleBatch(packed) => packed.producer_id == producer_id,
            PendingChanges::MultiBatch(buffer) => buffer.find(producer_id).is_some(),
        }
    }

    /// The entry of a producer after its batches in a [combined](ProducerStates::begin_combined)
    /// append, if it has any.
    pub(crate) fn staged_entry(&self, producer_id: i64) -> Option<&ProducerEntry> {
        Some(&self.buffer()?.find(producer_id)?.entry)
    }
}

impl ProducerStates {
    /// Begins an append of clients' batches that has [staged entries](Append::staged_entry) from
    /// its first batch on. Each batch needs [`Append::set_client`].
    #[cfg(feature = "coordinators")]
    pub(crate) fn begin_combined(&self) -> Append {
        let append = self.begin(Origin::Client(Attempt::CLOSED));
        Append { pending: PendingChanges::MultiBatch(self.new_buffer()), ..append }
    }

    /// Pushes a batch or a marker on a leader that verifies transactions.
    #[inline]
    pub(crate) fn push_as_leader(
        &self,
        append: &mut Append,
        batch: &ProducerBatch,
    ) -> Result<ProducerVerdict, ProducerAppendError> {
        if matches!(append.pending, PendingChanges::SingleBatch(_)) {
            self.move_to_buffer(append, self.new_buffer());
        }
        self.check_room(append, batch.producer_id)?;
        let verdict = self.push(append, batch);
        // The coordinator has verified the new transaction, so it sends no marker for the open one
        // any more: this log has lost it, or has a successor. As in Kafka, the next marker ends both.
        if let Err(ProducerAppendError::EpochInTransaction { producer_id, .. }) = verdict {
            let offset = batch.base_offset;
            info!(producer_id, offset, "a transaction joins one without a marker");
            return self.push_as_follower(append, batch);
        }
        verdict
    }

    /// Checks the limit for a known producer that the new ones before it may evict. Its batch would
    /// then add it again, also if all the others have a transaction open.
    #[inline]
    fn check_room(&self, append: &Append, producer_id: i64) -> Result<(), ProducerAppendError> {
        if append.buffer().is_none_or(|it| it.new_producers == 0) {
            return Ok(());
        }
        let committed = self.producer(producer_id);
        let entry = committed.map(|it| append.staged_entry(producer_id).unwrap_or(it));
        if entry.is_some_and(|it| it.current_transaction().is_none()) {
            self.check_producer_limit(append)?;
        }
        Ok(())
    }

    /// Pushes one batch with the checks of a follower, whatever the origin of the append.
    #[cold]
    fn push_as_follower(
        &self,
        append: &mut Append,
        batch: &ProducerBatch,
    ) -> Result<ProducerVerdict, ProducerAppendError> {
        let origin = core::mem::replace(&mut append.origin, Origin::Replication);
        let verdict = self.push(append, batch);
        append.origin = origin;
        verdict
    }
}

#[cfg(feature = "coordinators")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::fixtures::{NOW, batch, replicated};
    use crate::producer::rules::batch::Content;
    use crate::producer::{EpochBump, ProducerConfig};

    const fn transactional(producer_id: i64, base_sequence: i32, offset: i64) -> ProducerBatch {
        let content = Content::Data { base_sequence, max_timestamp: NOW, is_transactional: true };
        ProducerBatch { content, ..batch(producer_id, base_sequence, offset) }
    }

    #[test]
    fn each_batch_has_its_own_guard_and_origin() {
        let mut states = ProducerStates::default();
        let guard = states.start_verification(7, 0, 0, EpochBump::Supported, NOW).unwrap();
        let mut append = states.begin_combined();
        let unverified = states.push_as_follower(&mut append, &transactional(8, 0, 0));
        assert_eq!(unverified, Ok(ProducerVerdict::New));
        append.set_client(Attempt::WITHOUT_CONNECTION, None);
        assert!(states.push(&mut append, &transactional(7, 0, 1)).is_err());
        append.set_client(Attempt::WITHOUT_CONNECTION, guard);
        assert_eq!(states.push(&mut append, &transactional(7, 0, 1)), Ok(ProducerVerdict::New));
    }

    #[test]
    fn only_a_producer_that_may_be_evicted_needs_room() {
        let mut states = replicated(&[batch(1, 0, 0), batch(2, 0, 1)]);
        states.reconfigure(ProducerConfig::default().with_producers_max(1).unwrap());
        let mut append = states.begin_combined();
        let mut room_after = |batch| {
            assert_eq!(states.push_as_follower(&mut append, &batch), Ok(ProducerVerdict::New));
            [1, 2].map(|producer_id| states.check_room(&append, producer_id).is_ok())
        };
        assert_eq!(room_after(transactional(1, 1, 2)), [true, true]);
        assert_eq!(room_after(batch(3, 0, 3)), [true, false]);
    }
}
