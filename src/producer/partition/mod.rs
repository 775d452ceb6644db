//! The idempotent producers of a partition: a batch's bytes go in, and a decision comes out.

pub(super) mod load;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::arrival::connection::ClientBatch;
use super::arrival::notes::Receipt;
use super::rules::batch::{Origin, ProducerBatch};
use super::rules::entry::ProducerEntry;
use super::rules::judge::{ProducerAppendError, ProducerVerdict};
use super::rules::verification::Guard;
use super::state::append::{Append, MultiBatchBuffer};
use super::state::config::{ProducerConfig, ProducerConfigError};
use super::state::states::ProducerStates;
use super::state::stats::ProducerStats;
use super::state::stored::checkpoint::LastBatch;
use crate::codec::{
    BatchHeader, RecordBatch, RecordBatchError, TimestampType, set_max_timestamp,
    set_offset_and_epoch,
};
use crate::error_code::ErrorCode;
use crate::events::warn;
use crate::heap;
use crate::time::Timestamp;
use crate::write_outcome::WriteOutcome;
use load::{PartitionProducersError, ProducerReplay};

/// Kafka's `producer.id.expiration.check.interval.ms`.
const EXPIRY_INTERVAL_MS: i64 = 600_000;
/// The error for a failed write, and for each batch until the next load. Clients retry after it.
pub(super) const STORAGE_ERROR: ErrorCode = ErrorCode::KafkaStorageError;
/// The error for a write that may be stored. After most others, clients take the batch for not stored,
/// and franz-go gives its sequences to other records, which would count as duplicates.
pub(super) const UNKNOWN_OUTCOME: ErrorCode = ErrorCode::RequestTimedOut;

/// The idempotent producers of one partition. It decides whether a batch is written, and at which
/// offsets. The records stay in the host's own log. [The module](super) begins with an example.
///
/// **It serves no transactions**, and rejects their batches with `INVALID_TXN_STATE`. A host with
/// transactions, replicas or shared syncs takes a [`ProducerQueue`](super::ProducerQueue) instead.
/// Storage that assigns offsets needs [`ProducerStates`].
///
/// # Replicas without the queue
///
/// A follower writes with [`begin_replica_write`](Self::begin_replica_write), and a new leader calls
/// [`set_leader_epoch`](Self::set_leader_epoch). With `acks=all`, a response waits until the high watermark has
/// reached the end of its offsets, also for a duplicate. If the log is truncated, you stop leading, or the
/// request's timeout passes before that, respond with `REQUEST_TIMED_OUT`.
///
/// A written batch counts as a success, so after a truncation the next one could overtake it. **[Take the batch's
/// receipt](ClientBatch::take_receipt) before [`begin_write`](Self::begin_write), and confirm it only when the high
/// watermark has reached the end of its offsets**, whatever `acks` is. In every other case, drop the receipt.
///
/// If a follower's empty log starts inside the leader's first batch, that write fails with
/// [`Offsets`](ProducerAppendError::Offsets). Start the log at the error's `base_offset`, and load it again.
///
/// # Mistakes of a host
///
/// The crate cannot see these:
///
/// | mistake | result |
/// | --- | --- |
/// | A producer id is assigned twice, as after a restart. | The second producer's batches count as duplicates, and are lost. |
/// | Each request gets a new [`ProducerConnection`](super::ProducerConnection), or a batch gets a retriable error before its `check`. | A new producer's next batch overtakes the failed one, and librdkafka reports both as delivered. |
/// | A write that is reported as `Stored` can still be lost, and the host has not [taken its receipt](ClientBatch::take_receipt). | The next batch overtakes it, or its client stores records twice. |
/// | A write is reported as `NotStored`, and takes effect without moving the end offset that the host passes. | Its retry is stored twice. |
/// | A write lands after the next load has begun, as that of a cancelled task can. | It overwrites an acknowledged batch, or its retry is stored twice. |
/// | Compaction removes a producer's last batch, and keeps an earlier one. It must keep that batch, even if it is empty. | A load restores an old sequence, and librdkafka fails fatally. |
/// | A load replays a batch that is not durable, as after a failed sync. | Its retry is acknowledged as a duplicate, and its records are lost. |
/// | The log joins or splits batches. | After a load, a retry matches no batch. The client fails, or stores it twice. |
/// | A response that waits for replication is sent after a truncation or a change of the leader. | Records that are gone are acknowledged. |
///
/// `docs/modules/producer-loads.md` has those with checkpoints.
#[derive(Debug)]
pub struct PartitionProducers {
    /// Unless it is loaded, it has only the config.
    pub(super) states: ProducerStates,
    phase: Phase,
    write: Option<PendingWrite>,
    /// The current write or load has the only other reference, so its drop shows in the count.
    permit: Arc<()>,
    /// The last batch of the log, while the partition is loaded.
    last_batch: Option<LastBatch>,
    pub(super) leader_epoch: i32,
    expired_at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// A load is under way if it holds the permit. Otherwise one is due, and no warning has said so.
    Loading,
    Loaded,
    /// A load is due, and a warning has said so.
    Unloaded,
}

#[derive(Debug)]
pub(super) struct PendingWrite {
    pub(super) append: Append,
    pub(super) last_batch: Option<LastBatch>,
    pub(super) receipt: Receipt,
}

/// Why a leader does not take a batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rejected {
    /// Its offsets would overflow.
    Batch(RecordBatchError),
    Producer(ProducerAppendError),
}

impl Rejected {
    pub(super) const fn code(self) -> ErrorCode {
        match self {
            Self::Batch(error) => error.code(),
            Self::Producer(error) => error.code(),
        }
    }
}

impl From<ProducerAppendError> for Rejected {
    fn from(error: ProducerAppendError) -> Self {
        Self::Producer(error)
    }
}

/// Where and when a batch is stored: the fields of a successful response. A retry gets those of its original.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Produced {
    /// The offsets of the records. The response has the first.
    pub offsets: Range<i64>,
    /// The `log_append_time_ms` of the response, which is -1 for `None`.
    pub append_time: Option<Timestamp>,
}

impl Produced {
    /// `timestamp` is the largest of the stored batch.
    #[inline]
    pub(super) fn new(offsets: Range<i64>, header: &BatchHeader, timestamp: Timestamp) -> Self {
        let has_append_time = header.timestamp_type == TimestampType::LogAppendTime;
        Self { offsets, append_time: has_append_time.then_some(timestamp) }
    }

    /// Writes the values that the log assigns into the bytes of the batch.
    #[inline]
    pub(super) fn stamp(&self, batch: &mut [u8], leader_epoch: i32) {
        set_offset_and_epoch(batch, self.offsets.start, leader_epoch);
        if let Some(time) = self.append_time {
            set_max_timestamp(batch, time);
        }
    }
}

/// What to do with a valid batch: the result of [`PartitionProducers::begin_write`].
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "a host has to act on each")]
#[must_use = "the batch is not stored yet, or its response needs these offsets"]
pub enum BatchDecision {
    /// Store its bytes, and then call [`finish_write`](PartitionProducers::finish_write).
    Write(BatchWrite),
    /// The log has the batch already. Respond as if it had just been written.
    Duplicate(Produced),
    /// Another write is under way. Pass the batch again when that one is finished, and before any
    /// later batch of its connection. A host that holds a lock through each write never gets this.
    Busy(ClientBatch),
}

/// The permit for one write to a partition's log. It borrows nothing.
///
/// Dropping it counts as [`WriteOutcome::Unknown`], so a response to its batch must be
/// `REQUEST_TIMED_OUT`. But the write of a cancelled task can still land after the next load, and
/// overwrite an acknowledged batch. So write in a task that is never cancelled.
#[derive(Debug)]
#[must_use = "pass it to `finish_write`, or the partition has to be loaded again"]
pub struct BatchWrite {
    bytes: Bytes,
    produced: Produced,
    permit: Arc<()>,
}

impl BatchWrite {
    /// The bytes to append to the log, unchanged. They have their base offset and leader epoch.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The offsets that the write adds: from the log end offset before it to the one after it.
    pub const fn offsets(&self) -> Range<i64> {
        self.produced.offsets.start..self.produced.offsets.end
    }
}

impl Default for PartitionProducers {
    /// As [`new`](Self::new), with a seed that is [random](crate#the-hash-seed) with the feature
    /// `std`, and 0 without it.
    fn default() -> Self {
        Self::new(crate::random::default_hash_seed())
    }
}

impl PartitionProducers {
    /// A partition that [needs a load](Self::needs_load), even if its log is empty. Clients choose
    /// the keys of its hash table, so `hash_seed` is a random number. With the feature `std`,
    /// [`default`](Self::default) draws it.
    pub fn new(hash_seed: u64) -> Self {
        Self {
            states: ProducerStates::new(ProducerConfig::default().with_hash_seed(hash_seed)),
            phase: Phase::Loading,
            write: None,
            permit: Arc::new(()),
            last_batch: None,
            leader_epoch: -1,
            expired_at: Timestamp::from_millis(0),
        }
    }

    /// Whether the host has to [begin a load](Self::begin_load): at first, and after an unknown
    /// outcome, a dropped write or load, or an unexpected log end offset. O(1).
    #[must_use]
    pub fn needs_load(&self) -> bool {
        (self.phase != Phase::Loaded || self.write.is_some()) && !self.is_permit_out()
    }

    /// Forgets the producers, and begins to load them from a log that starts at `start_offset`.
    /// Call it also after a truncation. Until the load is finished, each batch gets
    /// `KAFKA_STORAGE_ERROR`, which loses its records with `acks=0`. So let batches wait for a load
    /// that runs without the partition's lock. O(producers).
    ///
    /// **Replay only batches that are durable**, since their retries are acknowledged. A
    /// [damaged](PartitionProducersError::Damaged) batch fails the load, so first cut off a torn tail, which
    /// can have its full length. Cut only beyond the last sync: older damage needs an operator. After
    /// a failed sync, a read can return what is only in the page cache: cut that off, or write it again.
    ///
    /// **No earlier write may still reach the storage**, not even one that has timed out.
    ///
    /// `now` is the current time. A log has no append times. So without a recent
    /// [checkpoint](Self::checkpoint), a producer of old records is kept for only an hour after a load,
    /// and a later retry is stored twice.
    ///
    /// # Errors
    /// [`Busy`](PartitionProducersError::Busy) during a write, which the load could miss.
    pub fn begin_load(
        &mut self,
        start_offset: i64,
        now: Timestamp,
    ) -> Result<ProducerReplay, PartitionProducersError> {
        self.check_no_write()?;
        self.unload();
        self.phase = Phase::Loading;
        // An earlier load may have read batches that are gone.
        self.permit = Arc::new(());
        let states = ProducerStates::new(self.states.config.clone());
        Ok(ProducerReplay::new(states, start_offset, now, Arc::clone(&self.permit)))
    }

    /// Ends a load that has replayed the log up to its end, `end_offset`. O(1).
    ///
    /// # Errors
    /// [`Gap`](PartitionProducersError::Gap) or [`EndOffset`](PartitionProducersError::EndOffset) if
    /// the batches end elsewhere, and [`Checkpoint`](PartitionProducersError::Checkpoint) if they end
    /// before the checkpoint does. The partition then needs a load again.
    /// [`Superseded`](PartitionProducersError::Superseded) changes nothing.
    pub fn finish_load(
        &mut self,
        replay: ProducerReplay,
        end_offset: i64,
    ) -> Result<(), PartitionProducersError> {
        if !Arc::ptr_eq(&replay.permit, &self.permit) {
            return Err(PartitionProducersError::Superseded);
        }
        self.last_batch = replay.last_batch;
        self.replace_states(replay.finish(end_offset)?);
        self.phase = Phase::Loaded;
        Ok(())
    }

    /// Decides on a client's batch. `end_offset` is the end of the host's own log, and `now` the
    /// current time. It copies the batch at most once. With `LogAppendTime` the batch gets the timestamp
    /// `now`, at O(bytes) for its checksum. Otherwise O(1), apart from an
    /// [expiration](Self::expire) every ten minutes.
    ///
    /// # Errors
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`, `INVALID_PRODUCER_EPOCH`, `INVALID_RECORD` or
    /// `INVALID_TXN_STATE` for a wrong batch. `KAFKA_STORAGE_ERROR` unless the partition is loaded up
    /// to `end_offset`. `NOT_ENOUGH_REPLICAS` if the batch would
    /// [overtake](super#the-order-of-batches) an earlier one.
    pub fn begin_write(
        &mut self,
        client: ClientBatch,
        end_offset: i64,
        now: Timestamp,
    ) -> Result<BatchDecision, ErrorCode> {
        let header = client.records().header().at_append(now);
        // Nothing would end the transaction, or hide its records after an abort.
        if header.is_transactional {
            return Err(ErrorCode::InvalidTxnState);
        }
        match self.prepare_write(end_offset, now) {
            Ok(()) => {}
            Err(PartitionProducersError::Busy) => return Ok(BatchDecision::Busy(client)),
            Err(_) => return Err(STORAGE_ERROR),
        }
        let mut append = self.states.begin(Origin::Coordinator);
        let pushed = self.push_client(&mut append, &client, None, end_offset, now);
        if let Some(original) = pushed.map_err(Rejected::code)? {
            client.receipt.confirm();
            return Ok(BatchDecision::Duplicate(original));
        }
        let last_batch = Some(self.last_batch_at(&header, end_offset));
        let offsets = end_offset..append.end_offset().unwrap_or(end_offset);
        let produced = Produced::new(offsets, &header, now);
        let mut bytes = BytesMut::from(client.bytes);
        produced.stamp(&mut bytes, self.leader_epoch);
        let write = PendingWrite { append, last_batch, receipt: client.receipt };
        Ok(BatchDecision::Write(BatchWrite {
            produced,
            ..self.issue_permit(write, bytes.freeze())
        }))
    }

    /// Begins a follower's write of the batches that it has fetched. They keep their offsets, which
    /// may have gaps. A partial batch at the end is left out. It copies nothing. O(bytes).
    ///
    /// # Errors
    /// [`Busy`](PartitionProducersError::Busy), [`NotLoaded`](PartitionProducersError::NotLoaded), or
    /// the error of a batch that is damaged or begins below `end_offset`. No batch is written then.
    pub fn begin_replica_write(
        &mut self,
        batches: impl Into<Bytes>,
        end_offset: i64,
        now: Timestamp,
    ) -> Result<BatchWrite, PartitionProducersError> {
        self.prepare_write(end_offset, now)?;
        let mut bytes = batches.into();
        let mut append = self.states.begin(Origin::Replication);
        let (mut rest, mut last_batch) = (&*bytes, self.last_batch);
        while !rest.is_empty() {
            let (records, after) = match RecordBatch::read_first(rest) {
                // Without one whole batch, the follower would fetch the same bytes for ever.
                Err(RecordBatchError::Incomplete { .. }) if rest.len() < bytes.len() => break,
                read => read?,
            };
            records.check_checksum()?;
            let batch @ ProducerBatch { base_offset, last_offset, .. } =
                records.producer_batch()?;
            if base_offset < end_offset {
                return Err(ProducerAppendError::Offsets { base_offset, last_offset }.into());
            }
            let _never_a_duplicate = self.states.push(&mut append, &batch)?;
            (rest, last_batch) = (after, Some(LastBatch::of(records.header())));
        }
        bytes.truncate(bytes.len() - rest.len());
        Ok(self.issue_permit(PendingWrite { append, last_batch, receipt: Receipt::NONE }, bytes))
    }

    /// Reports the outcome of a write, and returns its offsets. O(1) for each batch.
    ///
    /// After [`Unknown`](WriteOutcome::Unknown), the partition [needs a load](Self::needs_load).
    ///
    /// Deviation: Kafka responds with `KAFKA_STORAGE_ERROR` also if the batch may be stored.
    ///
    /// # Syncing several writes together
    /// [`Stored`](WriteOutcome::Stored) means durable, which here takes a sync for each batch. A
    /// [`ProducerQueue`](super::ProducerQueue) puts many batches into one write. With either, the disk has
    /// these rules:
    ///
    /// 1. After a failed sync, report `Unknown`. Cut the log back to the last successful sync, and make that
    ///    cut durable before the load.
    /// 2. A start syncs the log before it loads. If the process may have ended between a failed sync
    ///    and its cut, a further sync does not suffice: see [`begin_load`](Self::begin_load).
    /// 3. A power failure can tear any batch that was not synced, also before an intact one. So a start
    ///    cuts the log at the first of these batches that is torn.
    ///
    /// # Errors
    /// After `Unknown` the batch gets
    /// `REQUEST_TIMED_OUT`, from which clients learn that it may be stored. After `NotStored` it gets
    /// `KAFKA_STORAGE_ERROR`. Below version 4 of `Produce`, clients do not know that code, so send
    /// `NOT_LEADER_OR_FOLLOWER` in its place.
    pub fn finish_write(
        &mut self,
        write: BatchWrite,
        outcome: WriteOutcome,
        now: Timestamp,
    ) -> Result<Produced, ErrorCode> {
        let produced = write.produced.clone();
        let ended = self.end_write(write, outcome, now);
        if ended != Some(WriteOutcome::Stored) {
            let is_missing = outcome == WriteOutcome::NotStored;
            return Err(if is_missing { STORAGE_ERROR } else { UNKNOWN_OUTCOME });
        }
        // A leader's batches may have markers. Their transactions would take memory for a last stable
        // offset, which this type does not serve.
        if self.states.next_completed().is_some() {
            self.states.confirm_all(drop);
            self.states.on_high_watermark(produced.offsets.end);
        }
        Ok(produced)
    }

    /// Returns the offset up to which a checkpoint covers the log, and its bytes for
    /// [`ProducerReplay::restore`]. With them, a load reads only that part's last batch and what follows
    /// it. Every later release reads the bytes. O(producers).
    ///
    /// Sync the log, and then store the bytes in place of the previous ones. That needs no lock.
    /// **Retention and compaction must follow the rules in `docs/modules/producer-loads.md`.**
    ///
    /// `committed` is the offset below which the log is never cut: the high watermark, or without
    /// replicas the synced end offset. If the log ends above it, the checkpoint is kept back, and the
    /// first call whose `committed` has reached it returns that one or a newer one. A load drops it.
    /// The result is also `None` unless the partition is loaded, and has had a batch.
    #[must_use = "it has no effect until its bytes are stored"]
    pub fn checkpoint(&mut self, committed: i64) -> Option<(i64, Vec<u8>)> {
        let last = self.last_batch.filter(|_| self.phase == Phase::Loaded)?;
        self.states.checkpoint_after(&last, committed)
    }

    /// Removes the producers that have expired, and returns their number. Writes do that every ten
    /// minutes, so this call only frees the memory of an idle partition. During a write it does
    /// nothing. O(producers).
    pub fn expire(&mut self, now: Timestamp) -> usize {
        // An expiration would make the commit of that write fail.
        if self.check_no_write().is_err() {
            return 0;
        }
        self.expired_at = now;
        self.states.expire(now)
    }

    /// Sets the leader epoch that the next batches of clients are stored with. It is -1 at first,
    /// which means none.
    pub const fn set_leader_epoch(&mut self, leader_epoch: i32) {
        self.leader_epoch = leader_epoch;
    }

    /// Sets how long an idle producer is kept: a day by default. A later retry is stored twice.
    ///
    /// # Errors
    /// [`ProducerConfigError::OutOfRange`] below a millisecond.
    pub fn set_expiration(&mut self, expiration: Duration) -> Result<(), ProducerConfigError> {
        let config = self.states.config.clone().with_expiration(expiration);
        config.validate()?;
        self.states.reconfigure(config);
        Ok(())
    }

    /// Sets the [limit on producers](ProducerConfig::with_producers_max): 100,000 by default, which
    /// take about 20 MB. Beyond it, those that have been idle for longest are evicted.
    ///
    /// # Errors
    /// [`ProducerConfigError::OutOfRange`] for 0.
    pub fn set_producers_max(&mut self, producers: u32) -> Result<(), ProducerConfigError> {
        self.states.reconfigure(self.states.config.clone().with_producers_max(producers)?);
        Ok(())
    }

    /// The producers by ascending id, as [`ProducerStates::producers`] lists them: the response to
    /// `DescribeProducers`. A write counts once it is finished. O(n log n).
    ///
    /// # Errors
    /// [`NotLoaded`](PartitionProducersError::NotLoaded), since the list could lack producers.
    #[doc(alias = "activeProducers")]
    pub fn producers(
        &self,
    ) -> Result<impl Iterator<Item = (i64, &ProducerEntry)>, PartitionProducersError> {
        if !self.is_loaded() {
            return Err(PartitionProducersError::NotLoaded);
        }
        Ok(self.states.producers())
    }

    /// Returns the gauges. They count no producer during a load. O(1).
    pub fn stats(&self) -> ProducerStats {
        let stats = self.states.stats();
        let own_bytes = size_of::<Self>() - size_of::<ProducerStates>() + heap::allocation(1);
        let write = self.write.as_ref().and_then(|it| it.append.buffer());
        let bytes = stats.bytes + own_bytes + write.map_or(0, MultiBatchBuffer::heap_bytes);
        ProducerStats { bytes, ..stats }
    }
}

/// The steps that a [`ProducerQueue`](super::ProducerQueue) shares.
impl PartitionProducers {
    /// Decides on a client's batch, and adds it to `append` if it is new. Returns the offsets of the
    /// original, if it is a duplicate.
    #[inline]
    pub(super) fn push_client(
        &self,
        append: &mut Append,
        client: &ClientBatch,
        guard: Option<Guard>,
        base_offset: i64,
        now: Timestamp,
    ) -> Result<Option<Produced>, Rejected> {
        let records =
            RecordBatch::from_parts(client.records().header().at_append(now), &client.bytes);
        let batch = records.producer_batch_at(base_offset).map_err(Rejected::Batch)?;
        append.set_client(client.attempt(), guard);
        Ok(match self.states.push_as_leader(append, &batch)? {
            ProducerVerdict::Duplicate(it) => Some(Produced::new(
                it.first_offset()..it.last_offset + 1,
                records.header(),
                it.timestamp,
            )),
            ProducerVerdict::New | ProducerVerdict::NoProducer => None,
        })
    }

    #[inline]
    pub(super) const fn last_batch_at(&self, header: &BatchHeader, base_offset: i64) -> LastBatch {
        let partition_leader_epoch = self.leader_epoch;
        LastBatch::of(&BatchHeader { base_offset, partition_leader_epoch, ..*header })
    }

    /// Applies a write that is stored. Returns the outcome that counts, or `None` for the write of another
    /// partition.
    #[inline]
    #[allow(clippy::needless_pass_by_value, reason = "the permit ends here")]
    pub(super) fn end_write(
        &mut self,
        write: BatchWrite,
        outcome: WriteOutcome,
        now: Timestamp,
    ) -> Option<WriteOutcome> {
        let Some(PendingWrite { append, last_batch, receipt }) =
            self.write.take_if(|_| Arc::ptr_eq(&write.permit, &self.permit))
        else {
            // Its own partition sees a dropped permit. This one must not start a chain of loads.
            warn!(
                host_must = "keep one PartitionProducers for each partition",
                "A write was finished by a value that has not begun it, and counts as failed."
            );
            return None;
        };
        if outcome == WriteOutcome::Stored && self.states.commit(append, now).is_ok() {
            self.last_batch = last_batch;
            receipt.confirm();
        } else if outcome != WriteOutcome::NotStored {
            warn!(
                waits_for = "PartitionProducers::begin_load",
                offset = write.offsets().start,
                "The outcome of a write is unknown. The partition accepts nothing until it is \
                 loaded again."
            );
            self.unload();
            return Some(WriteOutcome::Unknown);
        }
        Some(outcome)
    }

    /// Makes a load due once the write under way has ended.
    pub(super) const fn unload_after_write(&mut self) {
        self.phase = Phase::Unloaded;
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.phase == Phase::Loaded && !self.needs_load()
    }

    /// The log end offset after the write that is under way.
    pub(super) fn write_end_offset(&self) -> Option<i64> {
        self.write.as_ref()?.append.end_offset()
    }

    pub(super) fn is_permit_out(&self) -> bool {
        Arc::strong_count(&self.permit) > 1
    }

    pub(super) fn issue_permit(&mut self, write: PendingWrite, bytes: Bytes) -> BatchWrite {
        let start = self.states.map_end_offset();
        let offsets = start..write.append.end_offset().unwrap_or(start);
        self.write = Some(write);
        BatchWrite {
            bytes,
            produced: Produced { offsets, append_time: None },
            permit: Arc::clone(&self.permit),
        }
    }

    /// Fails during a write. One whose permit was dropped ends here, with an unknown outcome.
    pub(super) fn check_no_write(&mut self) -> Result<(), PartitionProducersError> {
        if self.write.is_none() {
            return Ok(());
        }
        if self.is_permit_out() {
            return Err(PartitionProducersError::Busy);
        }
        warn!(
            host_must = "PartitionProducers::finish_write",
            "A write was dropped, as by a cancelled task. The partition accepts nothing until it \
             is loaded again. If that write lands later, it can overwrite acknowledged records."
        );
        self.unload();
        Ok(())
    }

    /// Fails unless a write may begin at `end_offset`.
    pub(super) fn prepare_write(
        &mut self,
        end_offset: i64,
        now: Timestamp,
    ) -> Result<(), PartitionProducersError> {
        self.check_no_write()?;
        let expected = self.states.map_end_offset();
        if self.phase == Phase::Loaded && end_offset != expected {
            warn!(
                host_must = "PartitionProducers::begin_load",
                end_offset,
                expected,
                "The log does not end where its reported writes do. The partition accepts nothing \
                 until it is loaded again."
            );
            self.unload();
        } else if self.phase == Phase::Loading && !self.is_permit_out() {
            warn!(
                waits_for = "PartitionProducers::begin_load",
                "The partition accepts nothing until it is loaded."
            );
            self.phase = Phase::Unloaded;
        }
        if self.phase != Phase::Loaded {
            return Err(PartitionProducersError::NotLoaded);
        }
        // A clock that has gone back must not suspend the expiration until it has caught up.
        let elapsed_ms = now.millis_since(self.expired_at).max(self.expired_at.millis_since(now));
        if elapsed_ms >= EXPIRY_INTERVAL_MS {
            self.expire(now);
        }
        Ok(())
    }

    /// Forgets the producers, which may differ from the log.
    fn unload(&mut self) {
        self.replace_states(ProducerStates::new(self.states.config.clone()));
        (self.phase, self.write) = (Phase::Unloaded, None);
    }

    /// Keeps the config, which may have changed during a load. A load only repeats evictions.
    fn replace_states(&mut self, states: ProducerStates) {
        let former = mem::replace(&mut self.states, states);
        self.states.reconfigure(former.config);
        self.states.evictions = former.evictions;
    }
}
