//! The checks of an append that has the batches of several requests, each with a result of its own.

use alloc::boxed::Box;

use super::append::{Append, PendingChanges};
use super::batch::{Origin, ProducerBatch};
use super::entry::ProducerEntry;
use super::states::ProducerStates;
use super::validation::{ProducerAppendError, ProducerVerdict};
use super::verification::Guard;

impl Append {
    /// Sets the verification guard for the next batch.
    pub(crate) const fn set_guard(&mut self, guard: Option<Guard>) {
        self.guard = guard;
    }

    /// The entry of a producer after its batches in a [combined](ProducerStates::begin_combined)
    /// append, if it has any.
    pub(crate) fn staged_entry(&self, producer_id: i64) -> Option<&ProducerEntry> {
        Some(&self.buffer()?.find(producer_id)?.entry)
    }
}

impl ProducerStates {
    /// Begins an append of clients' batches that has [staged entries](Append::staged_entry) from
    /// its first batch on.
    pub(crate) fn begin_combined(&self) -> Append {
        Append { pending: PendingChanges::MultiBatch(Box::default()), ..self.begin(Origin::Client) }
    }

    /// Checks the limit for a known producer that the new ones before it may evict. Its batch would
    /// then add it again, also if all the others have a transaction open.
    pub(crate) fn check_room(
        &self,
        append: &Append,
        producer_id: i64,
    ) -> Result<(), ProducerAppendError> {
        let has_new_producers = append.buffer().is_some_and(|it| it.new_producers > 0);
        let committed = self.producer(producer_id).filter(|_| has_new_producers);
        let entry = committed.map(|it| append.staged_entry(producer_id).unwrap_or(it));
        if entry.is_some_and(|it| it.current_transaction().is_none()) {
            self.check_producer_limit(append)?;
        }
        Ok(())
    }

    /// Pushes one batch with the checks of a follower, whatever the origin of the append.
    #[cold]
    pub(crate) fn push_as_follower(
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
