//! Appending, and how a broker embeds the producer states.
//!
//! 1. `begin` and `push` of the [`ProducerStates`] decide: the batch is new, it was written before, or it must
//!    not be written.
//! 2. The log writes the batch. If that fails, the append is dropped, and nothing has happened.
//! 3. `commit` follows. Transactions that the batch has ended are entered into the index, if they were
//!    aborted, and then confirmed. The batch is in the log, so nothing here fails the append.
//!
//! All under the log's lock: one log appends one batch after the other.

use super::aborted::Aborted;
use super::space::storage_error;
use super::{LEADER_EPOCH, Log};
use crate::batch::{Batch, Refusal};
use crate::storage::Priority;
use kafka_coordination::producer::{
    EpochBump, Guard, Origin, ProducerEntry, ProducerStates, ProducerVerdict, RecordBatch,
};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp};

/// What an append did.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Appended {
    pub(crate) base_offset: i64,
    /// That of the stored batch, which a duplicate's may differ from.
    pub(crate) max_timestamp: Timestamp,
    /// The log's start.
    pub(crate) start: i64,
    /// Whether old batches went to make room.
    pub(crate) start_moved: bool,
    /// Whether the batch was there already, so that nothing was written.
    pub(crate) is_duplicate: bool,
}

impl Log {
    /// Appends a batch, and drops the oldest ones while the log is over its retention.
    pub(crate) fn append(
        &mut self,
        batch: Batch,
        origin: Origin,
        guard: Option<Guard>,
        now: Timestamp,
    ) -> Result<Appended, Refusal> {
        if self.is_deleted {
            return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, "the topic is deleted"));
        }
        let (transaction_version, priority) = (batch.transaction_version, self.priority(&batch));
        let bytes = batch.place(self.end(), LEADER_EPOCH);
        let record_batch = RecordBatch::read(&bytes)?;
        let (header, batch) = (*record_batch.header(), record_batch.producer_batch()?);

        self.limit_producers();
        let append = self.producers.begin(origin).with_guard(guard);
        let mut append = append.with_transaction_version(transaction_version);
        match self.producers.push(&mut append, &batch) {
            Ok(ProducerVerdict::New | ProducerVerdict::NoProducer) => {}
            Ok(ProducerVerdict::Duplicate(known)) => {
                return Ok(Appended {
                    base_offset: known.first_offset(),
                    max_timestamp: known.timestamp,
                    start: self.start(),
                    start_moved: false,
                    is_duplicate: true,
                });
            }
            Err(error) => return Err(Refusal::of(error.code(), &error)),
        }

        self.check_room(bytes.len(), priority)?;
        self.write(&header, &bytes, priority, now).map_err(|error| storage_error(&error))?;
        self.batches.push(bytes, &header);

        let committed = self.producers.commit(append, now);
        debug_assert!(committed.is_ok(), "the lock is held from the decision on");
        self.complete_transactions();
        // There is one replica, and it has the batch.
        self.producers.on_high_watermark(self.end());

        let start = self.start();
        self.retain_batches();
        let start_moved = self.start() > start;
        if start_moved {
            // The next retention check deletes the files that cannot be deleted now.
            let _ = self.begin_at(self.start(), now);
        }
        self.count_for_snapshot();
        self.account();
        Ok(Appended {
            base_offset: header.base_offset,
            max_timestamp: header.max_timestamp,
            start: self.start(),
            start_moved,
            is_duplicate: false,
        })
    }

    /// What a batch may take of the room that is kept for deleting and ending.
    fn priority(&self, batch: &Batch) -> Priority {
        if !batch.header.is_control {
            return batch.priority;
        }
        let producer = self.producers.producer(batch.header.producer_id);
        match producer.and_then(ProducerEntry::current_transaction) {
            Some(_) => Priority::Release,
            None => Priority::Fence,
        }
    }

    /// Enters into the index what the last batch has ended, so that readers may pass it.
    fn complete_transactions(&mut self) {
        while let Some((completed, last_stable_offset)) = self.producers.next_completed() {
            if let Some(aborted) = Aborted::of(&completed, last_stable_offset) {
                self.aborted.push(aborted);
                let entries = self.segments.count_aborted();
                if let (Some(files), Some(segment)) = (&self.files, self.segments.last()) {
                    // After a failure the file stays behind until recovery rebuilds it.
                    let _ = files.append_aborted(segment, entries, &aborted);
                }
            }
            self.producers.confirm_completed();
        }
    }

    /// Starts the verification that a producer's transaction may start here (KIP-890); `None` if it has started already.
    pub(crate) fn start_verification(
        &mut self,
        producer: ProducerKey,
        sequence: i32,
        bump: EpochBump,
        now: Timestamp,
    ) -> Result<Option<Guard>, Refusal> {
        let ProducerKey { id, epoch } = producer;
        self.limit_producers();
        let started = self.producers.start_verification(id, sequence, epoch, bump, now);
        self.account();
        started.map_err(|error| Refusal::of(error.code(), &error))
    }

    /// Gives a verification up that the coordinator has refused for good.
    pub(crate) fn abandon_verification(&mut self, producer_id: i64, guard: Guard) {
        self.producers.abandon_verification(producer_id, guard);
        self.account();
    }

    /// What is known of the producers.
    pub(crate) fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Forgets the producers that have reached their age.
    pub(crate) fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now);
        self.account();
    }
}
