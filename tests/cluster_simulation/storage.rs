//! A broker's on-disk state for one partition.

use crate::network::START_TIME;
use crate::scenario::Rng;
use bytes::Bytes;
use kafka_coordination::broker::{CaughtUp, Checkpoint, LogStorage, PartitionLog};
use kafka_coordination::log::{CleaningPlan, LogConfig};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::wire::dispatch::{AvailableBytes, BatchRead, RecordSearch};
use kafka_coordination::{ErrorCode, LeaderEpochs, OffsetAndEpoch, Timestamp};
use std::cmp::Reverse;
use std::mem;
use std::ops::Range;

/// The fields that distinguish a batch from any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchId {
    pub(crate) base_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) leader_epoch: i32,
    /// The timestamp of all its records.
    pub(crate) timestamp: i64,
    pub(crate) checksum: u32,
}

impl BatchId {
    pub(crate) fn of(batch: &RecordBatch<'_>) -> Self {
        let header = batch.header();
        Self {
            base_offset: header.base_offset,
            end_offset: header.last_offset() + 1,
            leader_epoch: header.partition_leader_epoch,
            timestamp: header.max_timestamp.as_millis(),
            checksum: checksum(batch.bytes()),
        }
    }
}

pub(crate) fn checksum(batch: &[u8]) -> u32 {
    u32::from_be_bytes(batch[17..21].try_into().unwrap())
}

/// The value of a batch's first record.
pub(crate) fn first_value<'a>(batch: &RecordBatch<'a>) -> &'a [u8] {
    batch.records().unwrap().next().unwrap().unwrap().value.unwrap()
}

#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Storage {
    pub(crate) batches: Vec<(BatchId, Bytes)>,
    /// The producer state snapshots, with the aborted transactions.
    pub(crate) checkpoints: Vec<Checkpoint>,
    /// This field and the next two are the contents of Kafka's checkpoint files:
    /// `log-start-offset-checkpoint`, `replication-offset-checkpoint` and
    /// `leader-epoch-checkpoint`.
    pub(crate) start_offset: i64,
    pub(crate) high_watermark: i64,
    pub(crate) epochs: LeaderEpochs,
    pub(crate) is_disk_full: bool,
    /// The offset up to which the invariant checker has found this log equal to the committed log.
    pub(crate) verified_offset: i64,
    pub(crate) caught_up: Option<CaughtUp>,
    /// Whether a compacted log was empty, and has not been in sync since.
    pub(crate) is_copy_unfinished: bool,
    /// Whether the log has missed a tombstone or a marker, and has known that it needs a refetch.
    pub(crate) awaits_refetch: bool,
    /// A crash loses no batch below this offset. The cleaner flushes the log.
    flushed_offset: i64,
    is_changed: bool,
}

impl Storage {
    /// A committed log of epoch 0, of which compaction has left three batches of two records. The
    /// second ends at about the last offset that a segment with the first can have.
    pub(crate) fn compacted(rng: &mut Rng) -> Self {
        let mut storage = Self::default();
        for base_offset in [0, i64::from(i32::MAX) - rng.between(0, 2), 5_000_000_000] {
            let header = BatchHeader {
                base_offset,
                partition_leader_epoch: 0,
                ..BatchHeader::new(START_TIME)
            };
            let records = [(&b"a"[..], Some(&b""[..])), (b"b", Some(b""))];
            storage.push(encode_records(header, records).unwrap()).unwrap();
            storage.high_watermark = base_offset + 2;
        }
        storage
    }

    pub(crate) fn push(&mut self, bytes: Vec<u8>) -> Result<(), ErrorCode> {
        self.check_space()?;
        let id = BatchId::of(&RecordBatch::read(&bytes).unwrap());
        assert!(id.base_offset >= self.batches.last().map_or(0, |it| it.0.end_offset));
        self.batches.push((id, bytes.into()));
        self.verified_offset = self.verified_offset.min(id.base_offset);
        self.is_changed = true;
        Ok(())
    }

    /// Swaps in the batches of a copy, which are flushed.
    pub(crate) fn replace_batches(&mut self, copy: Self) {
        self.batches = copy.batches;
        self.checkpoints.clear();
        self.flushed_offset = self.batches.last().map_or(0, |it| it.0.end_offset);
        self.verified_offset = 0;
        self.is_changed = true;
        self.awaits_refetch = false;
    }

    /// Whether a batch was appended or compacted since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        mem::take(&mut self.is_changed)
    }

    /// Runs a round of the cleaner, and returns the offset below which it has cleaned.
    pub(crate) fn compact(
        &mut self,
        log: &mut PartitionLog,
        config: &LogConfig,
        now: Timestamp,
    ) -> i64 {
        self.flushed_offset = log.end_offset();
        let plan = CleaningPlan::without_segments(log.offsets(), None, config, now).unwrap();
        let mut map = log.begin_cleaning(plan).unwrap();
        let offsets = map.offsets();
        for (_, bytes) in self.batches.iter().filter(|it| offsets.contains(&it.0.base_offset)) {
            assert!(map.add(&RecordBatch::read(bytes).unwrap(), None).unwrap().is_continue());
        }
        let mut cleaner = map.finish().unwrap();
        let Some(offsets) = cleaner.group() else { return 0 };
        self.batches.retain_mut(|(id, bytes)| {
            if offsets.contains(&id.base_offset) {
                let batch = RecordBatch::read(bytes).unwrap();
                let Some(kept) = cleaner.clean(&batch, None).unwrap() else { return false };
                *bytes = Bytes::copy_from_slice(kept);
                id.checksum = checksum(bytes);
            }
            true
        });
        let group = cleaner.finish_group().unwrap();
        log.apply_cleaned(&group);
        self.is_changed |= group.is_changed;
        // A checkpoint may have a transaction whose marker is now removed.
        self.checkpoints.retain(|it| it.offset >= offsets.end);
        for checkpoint in &mut self.checkpoints {
            let aborted = log.transaction_index(0..checkpoint.offset);
            checkpoint.aborted_transactions = aborted.copied().collect();
        }
        offsets.end
    }

    /// Returns the batch that contains `offset`, and all later batches.
    pub(crate) fn batches_from(&self, offset: i64) -> &[(BatchId, Bytes)] {
        &self.batches[self.batches.partition_point(|it| it.0.end_offset <= offset)..]
    }

    pub(crate) fn batch_at(&self, offset: i64) -> Option<BatchId> {
        self.batches_from(offset).first().map(|it| it.0).filter(|it| it.base_offset <= offset)
    }

    pub(crate) fn available(&self, read: &BatchRead) -> AvailableBytes {
        let batches = self.batches_from(read.offsets.start).iter();
        let within = batches.take_while(|it| it.0.end_offset <= read.offsets.end);
        let mut sizes = within.map(|it| it.1.len());
        let first_batch = sizes.next().unwrap_or(0);
        AvailableBytes { first_batch, total: first_batch + sizes.sum::<usize>() }
    }

    /// Reads whole batches up to `max_bytes`, followed by a partial batch, as Kafka does. The first
    /// batch is always whole.
    pub(crate) fn read(&self, offsets: Range<i64>, max_bytes: usize) -> Bytes {
        let mut records = Vec::new();
        let batches = self.batches_from(offsets.start).iter();
        for (_, bytes) in batches.take_while(|it| it.0.end_offset <= offsets.end) {
            let remaining_bytes = max_bytes.saturating_sub(records.len());
            if !records.is_empty() && bytes.len() > remaining_bytes {
                records.extend_from_slice(&bytes[..remaining_bytes]);
                break;
            }
            records.extend_from_slice(bytes);
        }
        records.into()
    }

    /// Returns the first matching record at or above the log start offset.
    pub(crate) fn search(&self, search: RecordSearch) -> Option<(Timestamp, OffsetAndEpoch)> {
        let mut batches = self.batches_from(self.start_offset).iter().map(|it| it.0);
        let batch = match search {
            RecordSearch::AtOrAfter(time) => batches.find(|it| it.timestamp >= time.as_millis()),
            RecordSearch::MaxTimestamp => batches.min_by_key(|it| Reverse(it.timestamp)),
        }?;
        let offset = batch.base_offset.max(self.start_offset);
        Some((
            Timestamp::from_millis(batch.timestamp),
            OffsetAndEpoch::new(offset, batch.leader_epoch),
        ))
    }

    /// Stores the log start offset, and deletes the batches and checkpoints that precede the last
    /// checkpoint at or below that offset.
    pub(crate) fn set_start_offset(&mut self, start_offset: i64) {
        self.start_offset = start_offset;
        if let Some(first) = self.checkpoints.iter().rposition(|it| it.offset <= start_offset) {
            self.checkpoints.drain(..first);
            self.batches.retain(|it| it.0.end_offset > self.checkpoints[0].offset);
        }
    }

    /// Drops a random number of batches at the end. The three checkpoint files stay unchanged.
    pub(crate) fn lose_unflushed_batches(&mut self, rng: &mut Rng) {
        let unflushed = self.batches_from(self.flushed_offset).len();
        let max_lost = rng.pick(&[2, 5, usize::MAX]).min(unflushed);
        let kept = self.batches.len() - rng.below(max_lost + 1);
        if let Some((first_lost, _)) = self.batches.get(kept) {
            self.truncate_to(first_lost.base_offset);
        }
        if self.batches.last().is_none_or(|it| it.0.end_offset < self.start_offset) {
            self.truncate_to(0);
            self.checkpoints.clear();
        }
    }

    /// Returns the entries of the leader epoch checkpoint file, plus any later epochs of the
    /// batches.
    pub(crate) fn recovered_epochs(&self) -> LeaderEpochs {
        let mut epochs = self.epochs.clone();
        for (id, _) in &self.batches {
            if epochs.latest().is_none_or(|latest| latest.epoch < id.leader_epoch) {
                epochs.assign(id.leader_epoch, id.base_offset).unwrap();
            }
        }
        epochs
    }

    pub(crate) fn truncate_to(&mut self, offset: i64) {
        self.batches.retain(|it| it.0.end_offset <= offset);
        self.checkpoints.retain(|it| it.offset <= offset);
        let end_offset = self.batches.last().map_or(0, |it| it.0.end_offset);
        self.verified_offset = self.verified_offset.min(end_offset);
        self.flushed_offset = self.flushed_offset.min(end_offset);
    }

    const fn check_space(&self) -> Result<(), ErrorCode> {
        if self.is_disk_full { Err(ErrorCode::KafkaStorageError) } else { Ok(()) }
    }
}

impl LogStorage for Storage {
    fn append(&mut self, batch: &RecordBatch<'_>, log: &PartitionLog) -> Result<(), ErrorCode> {
        self.push(batch.bytes().to_vec())?;
        // Simulates the checkpoint that is written when a segment rolls.
        if checksum(batch.bytes()).is_multiple_of(4) {
            self.checkpoints.push(log.try_checkpoint().unwrap());
        }
        Ok(())
    }

    fn truncate(&mut self, end_offset: i64) -> Result<(), ErrorCode> {
        self.check_space()?;
        self.truncate_to(end_offset);
        Ok(())
    }

    fn truncate_fully(&mut self, start_offset: i64) -> Result<(), ErrorCode> {
        self.check_space()?;
        let Self { high_watermark, caught_up, is_copy_unfinished, .. } = *self;
        *self =
            Self { start_offset, high_watermark, caught_up, is_copy_unfinished, ..Self::default() };
        Ok(())
    }

    fn checkpoint(&mut self, at_most: i64) -> Option<Checkpoint> {
        self.checkpoints.iter().rfind(|it| it.offset <= at_most).cloned()
    }

    /// Begins at the first batch, so that each producer's last five are known, as in the example
    /// broker.
    fn read_from(
        &mut self,
        _: i64,
        each: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> Result<(), ErrorCode> {
        for (_, bytes) in &self.batches {
            each(&RecordBatch::read(bytes).unwrap());
        }
        Ok(())
    }
}
