//! Appending, and how a broker embeds the producer states.
//!
//! 1. `begin` and `push` of the [`ProducerStates`] decide: the batch is new, it was written before, or it must
//!    not be written.
//! 2. The log writes the batch. If that fails, the append is dropped, and nothing has happened.
//! 3. `commit` follows. Transactions that the batch has ended are entered into the index, if they were
//!    aborted, and then confirmed.
//!
//! All under the log's lock: one log appends one batch after the other.

use super::aborted::Aborted;
use super::{LEADER_EPOCH, Log};
use crate::batch::{Batch, Refusal};
use crate::console::Trouble;
use kafka_coordination::producer::{
    EpochBump, Guard, Origin, ProducerStates, ProducerVerdict, RecordBatch,
};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;

/// Why records are refused.
static FULL: Trouble = Trouble::new();
static FAILED: Trouble = Trouble::new();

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
        let transaction_version = batch.transaction_version;
        let bytes = batch.place(self.end(), LEADER_EPOCH);
        let record_batch = RecordBatch::read(&bytes)?;
        let (header, batch) = (*record_batch.header(), record_batch.producer_batch()?);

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

        self.check_room(bytes.len(), origin)?;
        self.write(&header, &bytes).map_err(|error| storage_error(&error))?;
        let size = bytes.len();
        self.batches.extend(bytes, &[(header, size)]);

        // The lock is held from the decision on, so the producers are as they were.
        self.producers
            .commit(append, now)
            .map_err(|error| Refusal::of(ErrorCode::UnknownServerError, &error))?;
        self.complete_transactions().map_err(|error| storage_error(&error))?;
        // There is one replica, and it has the batch.
        self.producers.on_high_watermark(self.end());

        let start_moved = self.retain();
        if start_moved {
            self.producers.on_log_start(self.start());
        }
        // What cannot be deleted or saved now can be later; until then there is more to read after a restart.
        let _ = self.tidy(start_moved);
        Ok(Appended {
            base_offset: header.base_offset,
            max_timestamp: header.max_timestamp,
            start: self.start(),
            start_moved,
            is_duplicate: false,
        })
    }

    /// Refuses what there is no memory for. A log at its retention lets go of as much as it takes.
    fn check_room(&self, bytes: usize, origin: Origin) -> Result<(), Refusal> {
        let (memory, after) = (self.batches.memory(), self.batches.size() + bytes);
        let most = match origin {
            // Transactions that are open can end when no other record is taken any more.
            Origin::Coordinator => memory.max().saturating_add(memory.max() / 16),
            _ => memory.max(),
        };
        let fits = memory.taken().saturating_add(bytes) <= most;
        if fits || self.rules.retention_bytes.is_some_and(|most| after > most) {
            return Ok(());
        }
        FULL.tell(format_args!(
            "new records are refused, for there is no more room: those in memory take {} bytes (--memory-bytes, --retention-bytes)",
            memory.taken()
        ));
        Err(Refusal::new(ErrorCode::KafkaStorageError, "the broker's memory for records is full"))
    }

    /// Enters into the index what the last batch has ended, so that readers may pass it.
    pub(super) fn complete_transactions(&mut self) -> io::Result<()> {
        while let Some((completed, last_stable_offset)) = self.producers.next_completed() {
            if let Some(aborted) = Aborted::of(&completed, last_stable_offset) {
                let segment = self.segments.of(aborted.last_offset);
                if let (Some(files), Some(segment)) = (&self.files, segment) {
                    files.append_aborted(segment, &aborted)?;
                }
                self.aborted.push(aborted);
            }
            self.producers.confirm_completed();
        }
        Ok(())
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
        let started = self.producers.start_verification(id, sequence, epoch, bump, now);
        started.map_err(|error| Refusal::of(error.code(), &error))
    }

    /// Gives a verification up that the coordinator has refused for good.
    pub(crate) fn abandon_verification(&mut self, producer_id: i64, guard: Guard) {
        self.producers.abandon_verification(producer_id, guard);
    }

    /// What is known of the producers.
    pub(crate) fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Forgets the producers that have reached their age.
    pub(crate) fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now);
    }
}

/// What clients send again. Which file it is about is for the console alone.
fn storage_error(error: &io::Error) -> Refusal {
    FAILED.tell(format_args!("records are refused: {error}"));
    Refusal::new(ErrorCode::KafkaStorageError, "the broker cannot write to its files")
}
