//! The state of a partition's log: its offsets, producers and aborted transactions.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use thiserror::Error;

use super::admission::Admitted;
use super::batch::{EncodedBatch, EncodedHeader, LogBatch, LogError};
use super::read::ReadLimits;
use super::validation::ValidBatch;
use super::{GroupShard, Shard as _};
use crate::codec::RecordBatch;
use crate::error_code::ErrorCode;
use crate::events::{error, warn};
pub use crate::log::AbortedTransaction;
#[cfg(feature = "cluster")]
use crate::metadata::CoordinatorType;
use crate::producer::{
    Append, Content, EndMarker, MarkerKind, Origin, ProducerBatch, ProducerConfig,
    ProducerLoadError, ProducerStates, ProducerVerdict, SnapshotEntry, Verify, encode_marker,
};
use crate::time::Timestamp;
use crate::topic::TopicPartition;
use crate::transaction::{ProducerKey, TransactionMarker};

/// The topics that only their coordinators write to.
const COORDINATOR_TOPICS: &[&str] = &[
    "__consumer_offsets",
    "__transaction_state",
    #[cfg(feature = "share")]
    "__share_group_state",
];

/// The result of an append: Kafka's `LogAppendInfo`. Respond once the high watermark has reached
/// the end of `offsets`, or immediately for `acks=1`.
#[doc(alias = "LogAppendInfo")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Appended {
    /// The offsets of the batch's records.
    pub offsets: Range<i64>,
    /// The batch's maximum timestamp, which is the append time if the topic uses `LogAppendTime`.
    pub max_timestamp: Timestamp,
    /// Whether the log had the batch already, so that nothing was stored.
    pub is_duplicate: bool,
}

/// A consumer's `isolation.level`: which records it may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "Kafka's two isolation levels")]
pub enum IsolationLevel {
    /// Records below the high watermark.
    ReadUncommitted,
    /// Records below the last stable offset, except the records of aborted transactions.
    ReadCommitted,
}

impl IsolationLevel {
    /// Converts a request's `isolation_level`. Every id but 1 is `ReadUncommitted`.
    pub const fn from_id(id: i8) -> Self {
        if id == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }
}

/// One partition of a `Fetch` response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct Fetched<R> {
    /// The records that the host has read.
    pub records: R,
    /// The transactions among these records that the consumer skips. `None` for
    /// [`ReadUncommitted`](IsolationLevel::ReadUncommitted).
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// The high watermark.
    pub high_watermark: i64,
    /// The last stable offset.
    pub last_stable_offset: i64,
    /// The log start offset.
    pub log_start_offset: i64,
}

/// The producer snapshot and the transaction index of a log at an offset. With it, recovery need
/// not replay the batches below that offset.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "Kafka's producer snapshot and transaction index")]
pub struct Checkpoint {
    /// The log end offset when the checkpoint was taken.
    pub offset: i64,
    /// The producer snapshot.
    pub producers: Vec<SnapshotEntry>,
    /// The transaction index, in the order of the markers.
    pub aborted_transactions: Vec<AbortedTransaction>,
}

/// Why a [`Checkpoint`] cannot be restored. Use an older checkpoint, or replay the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// The checkpoint is above the high watermark, so its markers would be treated as replicated
    /// too early.
    #[error("the checkpoint at {offset} is above the high watermark {high_watermark}")]
    AboveHighWatermark {
        /// The offset of the checkpoint.
        offset: i64,
        /// The high watermark.
        high_watermark: i64,
    },
    /// The producer snapshot is corrupt.
    #[error(transparent)]
    Producers(#[from] ProducerLoadError),
}

/// The state of a partition's log without the stored batches, on a leader or a follower: Kafka's
/// `UnifiedLog`.
///
/// Each append calls the host's `store` at most once. `Ok` means that the batch is *appended*: it
/// is in the leader's log, or in a write queue that preserves the order of batches. `Err` means
/// that the batch will never be in the log. If a queued batch is lost, [recover](Self::replay) the
/// log. The batch is *committed* when the host [advances the high
/// watermark](Self::advance_high_watermark) past it.
///
/// While the log is open in a `Replication`, a leader's append of a batch that is larger than the
/// topic's `segment.bytes` fails with `RECORD_LIST_TOO_LARGE`, also a coordinator's.
#[doc(alias = "UnifiedLog")]
#[derive(Debug)]
pub struct PartitionLog {
    partition: TopicPartition,
    pub(super) producers: ProducerStates,
    /// The transaction index: the aborted transactions, in the order of their markers.
    pub(super) aborted: VecDeque<AbortedTransaction>,
    leader_epoch: Option<i32>,
    start_offset: i64,
    pub(super) end_offset: i64,
    pub(super) high_watermark: i64,
    /// The end of the batches that this log has recovered or replicated.
    pub(super) replayed_end_offset: i64,
    pub(super) logged: LoggedMistakes,
    /// Changes when compaction removes aborted transactions. Batches that were read in an earlier
    /// generation may not match the transaction index.
    pub(crate) generation: u64,
    /// Its address tells this log from one that replaces it.
    #[cfg(feature = "wire")]
    pub(crate) identity: alloc::sync::Arc<()>,
    /// The partition's replica state. `Some` while the log is open in a `Replication`.
    #[cfg(feature = "cluster")]
    pub(super) replica: Option<super::replication::OpenReplica>,
}

/// The mistakes of the host that a log has reported. Each is logged once.
#[derive(Debug, Default)]
pub(super) struct LoggedMistakes {
    pub(super) reused_producer_id: bool,
    misrouted_marker: bool,
}

impl PartitionLog {
    /// Creates an empty follower log at offset 0. Transaction verification is always enabled,
    /// regardless of `config`.
    pub fn new(partition: TopicPartition, config: ProducerConfig) -> Self {
        Self {
            partition,
            producers: ProducerStates::new(config.with_verification(Verify::On)),
            aborted: VecDeque::new(),
            leader_epoch: None,
            start_offset: 0,
            end_offset: 0,
            high_watermark: 0,
            replayed_end_offset: 0,
            logged: LoggedMistakes::default(),
            generation: 0,
            #[cfg(feature = "wire")]
            identity: alloc::sync::Arc::new(()),
            #[cfg(feature = "cluster")]
            replica: None,
        }
    }

    /// Restores a follower log from a checkpoint, which must not be above the partition's high
    /// watermark. O(producers and aborted transactions).
    ///
    /// After a restart or a truncation, replace the log with a restored or a [new](Self::new) log,
    /// and [replay](Self::replay) the stored batches from its [end offset](Self::end_offset). Then
    /// advance the log start offset and the high watermark.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub fn restore(
        partition: TopicPartition,
        config: ProducerConfig,
        checkpoint: Checkpoint,
        high_watermark: i64,
        now: Timestamp,
    ) -> Result<Self, CheckpointError> {
        let Checkpoint { offset, producers, aborted_transactions } = checkpoint;
        if offset > high_watermark {
            return Err(CheckpointError::AboveHighWatermark { offset, high_watermark });
        }
        let mut log = Self::new(partition, config);
        log.producers.load_snapshot(offset, producers, now)?;
        log.aborted.extend(aborted_transactions.into_iter().filter(|it| it.last_offset < offset));
        (log.end_offset, log.high_watermark, log.replayed_end_offset) = (offset, offset, offset);
        Ok(log)
    }

    /// Takes a checkpoint at the log end offset. O(producers and aborted transactions).
    pub fn checkpoint(&self) -> Checkpoint {
        let producers = self.producers.producers().map(|(id, entry)| SnapshotEntry::new(id, entry));
        Checkpoint {
            offset: self.end_offset,
            producers: producers.collect(),
            aborted_transactions: self.aborted.iter().copied().collect(),
        }
    }

    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The producers, for `DescribeProducers` and metrics.
    pub const fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Removes producers that have expired, as [`ProducerStates::expire`] does.
    pub fn expire_producers(&mut self, now: Timestamp) -> usize {
        self.producers.expire(now)
    }

    /// Changes the producer state config, as [`ProducerStates::reconfigure`] does.
    pub fn reconfigure(&mut self, config: ProducerConfig) {
        self.producers.reconfigure(config.with_verification(Verify::On));
    }

    /// The leader epoch, while this broker leads the partition.
    pub const fn leader_epoch(&self) -> Option<i32> {
        self.leader_epoch
    }

    /// Makes this replica the leader in this epoch, or a follower (`None`). Transaction
    /// verifications of another epoch become invalid, and a coordinator shard of another epoch
    /// closes when it is polled.
    pub fn set_leader_epoch(&mut self, leader_epoch: Option<i32>) {
        #[cfg(feature = "cluster")]
        debug_assert!(self.replica.is_none(), "only `Replication` changes an open log");
        if core::mem::replace(&mut self.leader_epoch, leader_epoch) != leader_epoch {
            self.producers.clear_verifications();
        }
    }

    /// The log start offset.
    pub const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// The log end offset.
    pub const fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The high watermark.
    pub const fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The offset up to which a consumer may read, exclusive: the latest offset of `ListOffsets`.
    pub fn latest_offset(&self, isolation: IsolationLevel) -> i64 {
        match isolation {
            IsolationLevel::ReadUncommitted => self.high_watermark,
            IsolationLevel::ReadCommitted => {
                self.producers.last_stable_offset(self.high_watermark, self.start_offset)
            }
        }
    }

    /// Raises the high watermark, at most to the log end offset, and updates the last stable
    /// offset. If the partition has no followers, pass the log end offset after each append.
    pub fn advance_high_watermark(&mut self, offset: i64) {
        #[cfg(feature = "cluster")]
        debug_assert!(self.replica.is_none(), "only `Replication` changes an open log");
        self.high_watermark = self.high_watermark.max(offset.min(self.end_offset));
        self.producers.on_high_watermark(self.high_watermark);
    }

    /// Raises the log start offset: the records below it are committed and deleted. An offset above
    /// the log end offset leaves an empty log at that offset. O(aborted transactions that are
    /// dropped).
    ///
    /// Retention must not call this for the two internal topics: their shards log an error.
    pub fn advance_start_offset(&mut self, offset: i64) {
        self.start_offset = self.start_offset.max(offset);
        self.end_offset = self.end_offset.max(offset);
        self.advance_high_watermark(offset);
        self.producers.on_log_start(self.start_offset);
        self.aborted.drain(..self.aborted.partition_point(|it| it.last_offset < offset));
        self.shrink_transaction_index();
    }

    /// Returns the aborted transactions whose marker offsets are in `markers`, in offset order. For
    /// the offsets of a segment, this is its transaction index. O(log n).
    pub fn transaction_index(
        &self,
        markers: Range<i64>,
    ) -> impl ExactSizeIterator<Item = &AbortedTransaction> {
        let index = |offset| self.aborted.partition_point(|it| it.last_offset < offset);
        self.aborted.range(index(markers.start)..index(markers.end.max(markers.start)))
    }

    /// Removes the aborted transactions for which `keep` returns false. Call it when compaction has
    /// removed their records. O(aborted transactions).
    pub fn retain_aborted(&mut self, keep: impl FnMut(&AbortedTransaction) -> bool) {
        let count = self.aborted.len();
        self.aborted.retain(keep);
        if self.aborted.len() < count {
            self.generation = self.generation.wrapping_add(1);
        }
        self.shrink_transaction_index();
    }

    fn shrink_transaction_index(&mut self) {
        if self.aborted.capacity() / 4 > self.aborted.len() {
            self.aborted.shrink_to_fit();
        }
    }

    /// Serves a consumer's fetch of this partition, for a host that does not use `wire::dispatch`.
    ///
    /// `read` is called with the offsets that the consumer may read, unless there are none. It
    /// returns stored batches within the host's byte limits, starting with the batch that contains
    /// the first offset, or with the next batch after a gap. Batches outside the range and a partial
    /// last batch are cut off, without a copy.
    ///
    /// O(batches), O(log n) in the aborted transactions, plus O(1) for each aborted transaction that
    /// is scanned. The scan starts at `offset`, and stops once every transaction that overlaps the
    /// batches has ended.
    ///
    /// # Errors
    /// `OFFSET_OUT_OF_RANGE`. `CORRUPT_MESSAGE` if the first batch is partial or has a damaged
    /// header, or if the batches are out of order.
    pub fn fetch_batches(
        &self,
        offset: i64,
        isolation: IsolationLevel,
        read: impl FnOnce(Range<i64>) -> Bytes,
    ) -> Result<Fetched<Bytes>, ErrorCode> {
        let offsets = self.readable_offsets(offset, isolation)?;
        let buffer = (!offsets.is_empty()).then(|| read(offsets.clone()));
        let limits = ReadLimits {
            offsets,
            max_bytes: usize::MAX,
            min_one_batch: true,
            max_offsets: i64::MAX,
        };
        let mut records = Bytes::new();
        let selection = limits.select(&self.partition, buffer, |kept| records = kept)?;
        Ok(self.fetched(records, offset..selection.end_offset, isolation))
    }

    /// Like [`fetch_batches`](Self::fetch_batches), but trusts the host. `read` must return the
    /// whole batches that end within the range (or their position in a file), and the offset after
    /// the last batch.
    ///
    /// # Errors
    /// `OFFSET_OUT_OF_RANGE`. `UNKNOWN_SERVER_ERROR` if that offset is beyond the range.
    #[doc(hidden)]
    #[deprecated(
        note = "use `wire::dispatch::FetchExchange` or `fetch_batches`, which check reads"
    )]
    pub fn fetch<R>(
        &self,
        offset: i64,
        isolation: IsolationLevel,
        read: impl FnOnce(Range<i64>) -> (R, i64),
    ) -> Result<Fetched<R>, ErrorCode> {
        let offsets = self.readable_offsets(offset, isolation)?;
        let (records, end) = read(offsets.clone());
        if end > offsets.end {
            error!(partition = %self.partition, ?offsets, end, "a fetch has read beyond its range");
            return Err(ErrorCode::UnknownServerError);
        }
        Ok(self.fetched(records, offset..end, isolation))
    }

    /// The offsets that a consumer may read from `offset` on, or `OFFSET_OUT_OF_RANGE`.
    pub(crate) fn readable_offsets(
        &self,
        offset: i64,
        isolation: IsolationLevel,
    ) -> Result<Range<i64>, ErrorCode> {
        if !(self.start_offset..=self.end_offset).contains(&offset) {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok(offset..self.latest_offset(isolation).max(offset))
    }

    fn fetched<R>(&self, records: R, offsets: Range<i64>, isolation: IsolationLevel) -> Fetched<R> {
        let is_read_committed = isolation == IsolationLevel::ReadCommitted;
        Fetched {
            records,
            aborted_transactions: is_read_committed
                .then(|| self.aborted_between(offsets.start, offsets.end)),
            high_watermark: self.high_watermark,
            last_stable_offset: self.latest_offset(IsolationLevel::ReadCommitted),
            log_start_offset: self.start_offset,
        }
    }

    /// Returns the aborted transactions that may have records in `from..until`, as a
    /// [fetch](Self::fetch_batches) of these offsets lists them.
    pub fn aborted_between(&self, from: i64, until: i64) -> Vec<AbortedTransaction> {
        let first = self.aborted.partition_point(|it| it.last_offset < from);
        let mut overlapping = Vec::new();
        for aborted in self.aborted.range(first..).take_while(|_| from < until) {
            if aborted.first_offset < until {
                overlapping.push(*aborted);
            }
            if aborted.last_stable_offset >= until {
                break;
            }
        }
        overlapping
    }

    /// Appends a produced batch, unless it is a duplicate. `admitted` is required if the batch
    /// needs [transaction verification](Self::admission). O(1), and allocates nothing for a known
    /// producer.
    ///
    /// With `LogAppendTime` the batch gets the timestamp `now`, at O(bytes) for its checksum. Read
    /// the clock while the log is locked, so that the times ascend with the offsets.
    ///
    /// # Errors
    /// [`LogError`].
    pub fn append(
        &mut self,
        batch: &ValidBatch<'_>,
        admitted: Option<Admitted>,
        now: Timestamp,
        store: impl FnOnce(&LogBatch<'_>) -> Result<(), ErrorCode>,
    ) -> Result<Appended, LogError> {
        self.reject_coordinator_topic()?;
        self.append_records(batch.appended_at(now), Origin::Client, admitted, now, store)
    }

    /// Appends a transaction marker. Report the result to the transaction coordinator once the high
    /// watermark has passed the marker.
    ///
    /// # Errors
    /// [`LogError`]. A marker for `__consumer_offsets` is rejected, with one warning: pass it to
    /// [`GroupShard::write_marker`](super::GroupShard::write_marker).
    pub fn append_marker(
        &mut self,
        marker: &TransactionMarker,
        now: Timestamp,
        store: impl FnOnce(&LogBatch<'_>) -> Result<(), ErrorCode>,
    ) -> Result<Appended, LogError> {
        if self.partition.topic.as_str() == GroupShard::TOPIC
            && !core::mem::replace(&mut self.logged.misrouted_marker, true)
        {
            let partition = self.partition.partition;
            warn!(partition, "a marker for __consumer_offsets needs GroupShard::write_marker");
        }
        self.reject_coordinator_topic()?;
        self.append_control_batch(marker, now, store)
    }

    fn reject_coordinator_topic(&self) -> Result<(), LogError> {
        if COORDINATOR_TOPICS.contains(&self.partition.topic.as_str()) {
            let reason = "only its coordinator writes to this topic";
            return Err(LogError::Invalid { code: ErrorCode::InvalidTopicException, reason });
        }
        Ok(())
    }

    pub(super) fn append_records(
        &mut self,
        batch: EncodedBatch<'_>,
        origin: Origin,
        admitted: Option<Admitted>,
        now: Timestamp,
        store: impl FnOnce(&LogBatch<'_>) -> Result<(), ErrorCode>,
    ) -> Result<Appended, LogError> {
        // Of the coordinators, only the transaction coordinator writes with `acks=all` (KIP-98).
        #[cfg(feature = "cluster")]
        if self.replica.is_some_and(|replica| replica.is_under_min_isr)
            && self.partition.topic.as_str() == CoordinatorType::Transaction.topic()
        {
            return Err(LogError::Storage { code: ErrorCode::NotEnoughReplicas });
        }
        let header = &batch.0.fields;
        let producer = ProducerKey::new(header.producer_id, header.producer_epoch);
        let guard = admitted.and_then(|admitted| self.verification_guard(&admitted, producer));
        let content = Content::Data {
            base_sequence: header.base_sequence,
            max_timestamp: header.max_timestamp,
            is_transactional: header.is_transactional,
        };
        let append = self.producers.begin(origin).with_guard(guard);
        self.append_as_leader(append, batch, content, now, store)
    }

    pub(super) fn append_control_batch(
        &mut self,
        marker: &TransactionMarker,
        now: Timestamp,
        store: impl FnOnce(&LogBatch<'_>) -> Result<(), ErrorCode>,
    ) -> Result<Appended, LogError> {
        let &TransactionMarker { producer, commit, coordinator_epoch, transaction_version } =
            marker;
        if producer.id < 0 {
            return Err(LogError::invalid("a marker needs a producer id"));
        }
        let kind = if commit { MarkerKind::Commit } else { MarkerKind::Abort };
        let end_marker = EndMarker { kind, coordinator_epoch, timestamp: now };
        let bytes = encode_marker(0, 0, producer.id, producer.epoch, end_marker);
        let batch = EncodedHeader::split(&RecordBatch::read(&bytes)?);
        let append = self.producers.begin(Origin::Coordinator);
        let append = append.with_transaction_version(transaction_version);
        self.append_as_leader(append, batch, Content::Marker(end_marker), now, store)
    }

    fn append_as_leader(
        &mut self,
        mut append: Append,
        (mut encoded_header, records): EncodedBatch<'_>,
        content: Content,
        now: Timestamp,
        store: impl FnOnce(&LogBatch<'_>) -> Result<(), ErrorCode>,
    ) -> Result<Appended, LogError> {
        encoded_header
            .set_offset_and_epoch(self.end_offset, self.leader_epoch.ok_or(LogError::NotLeader)?);
        #[cfg(feature = "cluster")]
        if let Some(segment_bytes) = self.segment_bytes() {
            super::validation::check_fits_segment(records, segment_bytes)?;
        }
        let header = &encoded_header.fields;
        let producer_batch = ProducerBatch {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            content,
            position: None,
        };
        let verdict = self.producers.push(&mut append, &producer_batch);
        // A producer's next transaction is admitted only once the leader has the last marker. So a
        // replica without it has been replaced, and does not know yet. The client must retry.
        #[cfg(feature = "cluster")]
        if self.replica.is_some()
            && matches!(
                verdict,
                Err(crate::producer::ProducerAppendError::EpochInTransaction { .. })
            )
        {
            return Err(LogError::NotLeader);
        }
        if let ProducerVerdict::Duplicate(original) = verdict? {
            self.check_duplicate(header, &original);
            let offsets = original.first_offset()..original.last_offset.saturating_add(1);
            return Ok(Appended { offsets, max_timestamp: original.timestamp, is_duplicate: true });
        }
        let batch = LogBatch { header: &encoded_header, records, log: self };
        let offsets = batch.offsets();
        store(&batch).map_err(|code| LogError::Storage { code })?;
        self.apply_append(append, now);
        Ok(Appended { offsets, max_timestamp: header.max_timestamp, is_duplicate: false })
    }

    /// Updates the log's state with a batch that the host stores unchanged: a batch that a follower
    /// has fetched, or that is read from storage for recovery. O(bytes).
    ///
    /// # Errors
    /// [`LogError`], if the batch is corrupt or starts below the log end offset.
    pub fn replay(&mut self, batch: &RecordBatch<'_>, now: Timestamp) -> Result<(), LogError> {
        batch.check_checksum()?;
        self.append_as_follower(batch, now, |_| Ok(()))
    }

    /// Appends a batch whose checksum is valid. `store` receives the log's state before the append.
    pub(super) fn append_as_follower(
        &mut self,
        batch: &RecordBatch<'_>,
        now: Timestamp,
        store: impl FnOnce(&Self) -> Result<(), ErrorCode>,
    ) -> Result<(), LogError> {
        batch.header().check_starts_from(self.end_offset)?;
        let mut append = self.producers.begin(Origin::Replication);
        let verdict = self.producers.push(&mut append, &batch.producer_batch()?)?;
        debug_assert!(!matches!(verdict, ProducerVerdict::Duplicate(_)), "only clients retry");
        store(self).map_err(|code| LogError::Storage { code })?;
        self.apply_append(append, now);
        self.replayed_end_offset = self.end_offset;
        Ok(())
    }

    fn apply_append(&mut self, append: Append, now: Timestamp) {
        self.end_offset = append.end_offset().unwrap_or(self.end_offset);
        let committed = self.producers.commit(append, now);
        debug_assert_eq!(committed, Ok(()), "the log was borrowed since the append began");
        while let Some((completed, last_stable_offset)) = self.producers.next_completed() {
            if completed.is_aborted {
                self.aborted.push_back(AbortedTransaction {
                    producer_id: completed.producer_id,
                    first_offset: completed.first_offset,
                    last_offset: completed.last_offset,
                    last_stable_offset,
                });
            }
            self.producers.confirm_completed();
        }
    }
}
