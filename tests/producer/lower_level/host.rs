use core::error::Error;
use core::ops::Range;
use kafka_coordination::producer::{
    Append, BatchHeader, ClientBatch, CompletedTransaction, EpochBump, Guard, Origin,
    ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict, RecordBatch,
    TransactionVersion,
};
use kafka_coordination::{ErrorCode, Timestamp, WriteOutcome};
use std::io;

/// Your own log of one partition.
trait Log {
    fn is_leader(&self) -> bool;
    /// From the log start offset to the log end offset.
    fn offsets(&self) -> Range<i64>;
    fn high_watermark(&self) -> i64;
    /// Waits until no earlier write can land, cuts off a torn tail, and finds the log's end.
    fn recover(&mut self) -> io::Result<()>;
    /// The batch that contains `offset`, or after compaction the next one.
    fn read(&self, offset: i64) -> io::Result<Vec<u8>>;
    /// Stores the batch with this base offset, and on a leader with its leader epoch.
    fn append(&mut self, batch: &[u8], base_offset: i64) -> WriteOutcome;
    /// Adds an entry to the transaction index, unless that has it already.
    fn add_aborted(&mut self, aborted: CompletedTransaction, last_stable: i64) -> io::Result<()>;
    fn read_checkpoint(&self) -> io::Result<Option<Vec<u8>>>;
    /// Syncs the log and the transaction index, and then replaces or deletes the file.
    fn write_checkpoint(&mut self, bytes: Option<&[u8]>) -> io::Result<()>;
    fn delete_below(&mut self, offset: i64) -> io::Result<()>;
}

struct Partition<L> {
    log: L,
    states: ProducerStates,
    /// Set it after each truncation.
    needs_rebuild: bool,
}

/// Step 4. The response has the first offset.
fn produce(
    partition: &mut Partition<impl Log>,
    client: &ClientBatch,
    guard: Option<Guard>,
    now: Timestamp,
) -> Result<Range<i64>, ErrorCode> {
    partition.check_leader(now)?;
    let records = client.records();
    let batch = records.producer_batch_at(partition.log.offsets().end)?;
    let append = partition.states.begin(Origin::Client(client.attempt())).with_guard(guard);
    partition.write(append, &batch, &records, now)
}

impl<L: Log> Partition<L> {
    /// Step 1.
    fn new(log: L) -> Self {
        Self { log, states: ProducerStates::new(ProducerConfig::default()), needs_rebuild: true }
    }

    /// Step 3.
    fn start_verification(
        &mut self,
        header: &BatchHeader,
        bump: EpochBump,
        now: Timestamp,
    ) -> Result<Option<Guard>, ErrorCode> {
        self.check_leader(now)?;
        let &BatchHeader { producer_id, base_sequence, producer_epoch, .. } = header;
        Ok(self.states.start_verification(producer_id, base_sequence, producer_epoch, bump, now)?)
    }

    /// Step 5. `encode_marker` makes the batch.
    fn write_marker(
        &mut self,
        marker: &RecordBatch<'_>,
        version: TransactionVersion,
        now: Timestamp,
    ) -> Result<Range<i64>, ErrorCode> {
        self.check_leader(now)?;
        let batch = marker.producer_batch_at(self.log.offsets().end)?;
        let append = self.states.begin(Origin::Coordinator).with_transaction_version(version);
        self.write(append, &batch, marker, now)
    }

    /// Stores a batch that a follower has fetched.
    fn replicate(&mut self, records: &RecordBatch<'_>, now: Timestamp) -> Result<(), ErrorCode> {
        self.ensure_rebuilt(now)?;
        records.check_checksum()?;
        let (append, batch) = (self.states.begin(Origin::Replication), records.producer_batch()?);
        self.write(append, &batch, records, now).map(drop)
    }

    /// Where `read_committed` consumers stop.
    fn last_stable_offset(&mut self, now: Timestamp) -> Result<i64, ErrorCode> {
        self.ensure_rebuilt(now)?;
        let high_watermark = self.log.high_watermark();
        self.states.on_high_watermark(high_watermark);
        Ok(self.states.last_stable_offset(high_watermark, self.log.offsets().start))
    }

    /// Step 6. Stores a checkpoint, and deletes what that covers of the batches below `offset`.
    fn checkpoint_and_delete(&mut self, offset: i64, now: Timestamp) -> Result<(), Box<dyn Error>> {
        self.ensure_rebuilt(now)?;
        let Some(last_offset) = self.log.offsets().next_back() else { return Ok(()) };
        let (last, committed) = (read_header(&self.log, last_offset)?, self.log.high_watermark());
        if let Some((covered, bytes)) = self.states.checkpoint(&last, committed) {
            self.log.write_checkpoint(Some(&bytes))?;
            self.log.delete_below(offset.min(covered))?;
            self.states.on_log_start(self.log.offsets().start);
        }
        Ok(())
    }

    /// Returns the offsets of the batch, or those of its original.
    fn write(
        &mut self,
        mut append: Append,
        batch: &ProducerBatch,
        records: &RecordBatch<'_>,
        now: Timestamp,
    ) -> Result<Range<i64>, ErrorCode> {
        if let ProducerVerdict::Duplicate(original) = self.states.push(&mut append, batch)? {
            return Ok(original.first_offset()..original.last_offset + 1);
        }
        match self.log.append(records.bytes(), batch.base_offset) {
            WriteOutcome::Stored => {
                // The batch is stored, so a failure only costs a rebuild.
                self.needs_rebuild =
                    self.states.commit(append, now).is_err() || self.confirm_completed().is_err();
                Ok(batch.base_offset..batch.last_offset + 1)
            }
            WriteOutcome::NotStored => Err(ErrorCode::KafkaStorageError),
            WriteOutcome::Unknown => {
                self.needs_rebuild = true;
                Err(ErrorCode::RequestTimedOut)
            }
        }
    }

    fn confirm_completed(&mut self) -> io::Result<()> {
        while let Some((transaction, last_stable)) = self.states.next_completed() {
            if transaction.is_aborted {
                self.log.add_aborted(transaction, last_stable)?;
            }
            self.states.confirm_completed();
        }
        self.states.on_high_watermark(self.log.high_watermark());
        Ok(())
    }

    fn check_leader(&mut self, now: Timestamp) -> Result<(), ErrorCode> {
        self.ensure_rebuilt(now)?;
        if self.log.is_leader() { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    fn ensure_rebuilt(&mut self, now: Timestamp) -> Result<(), ErrorCode> {
        if self.needs_rebuild
            && let Err(error) = self.rebuild(now)
        {
            eprintln!("a partition cannot be loaded: {error}");
            return Err(ErrorCode::KafkaStorageError);
        }
        self.needs_rebuild = false;
        Ok(())
    }

    fn rebuild(&mut self, now: Timestamp) -> Result<(), Box<dyn Error>> {
        self.log.recover()?;
        let (checkpoint, log) = (self.log.read_checkpoint()?, self.log.offsets());
        let mut read = Ok(());
        let header_at = |at| read_header(&self.log, at).map_err(|error| read = Err(error)).ok();
        let rebuilt = self.states.rebuild(checkpoint.as_deref(), log.clone(), header_at, now);
        // A failed read says nothing about the file, which may be the only copy of some producers.
        read?;
        let mut offset = match rebuilt {
            Ok(offset) => offset,
            Err(error) => {
                eprintln!("the whole log is read: {error}");
                self.log.write_checkpoint(None)?;
                self.states.rebuild(None, log.clone(), |_| None, now)?
            }
        };
        while offset < log.end {
            let batch = RecordBatch::read(&self.log.read(offset)?)?.producer_batch()?;
            if let Some((transaction, last_stable)) = self.states.replay(&batch, now)?
                && transaction.is_aborted
            {
                self.log.add_aborted(transaction, last_stable)?;
            }
            self.states.on_high_watermark(self.log.high_watermark());
            offset = batch.last_offset + 1;
        }
        self.states.set_map_end_offset(log.end);
        Ok(())
    }
}

fn read_header(log: &impl Log, offset: i64) -> Result<BatchHeader, Box<dyn Error>> {
    Ok(*RecordBatch::read(&log.read(offset)?)?.header())
}
