//! The copy of the leader's log that replaces a log which compaction has overtaken.

use super::caught_up::lacks_offsets;
use super::{FetchedRecords, PartitionChange, Replication};
use crate::broker::batch::LogError;
use crate::broker::identity::LogEpoch;
use crate::broker::log::PartitionLog;
use crate::codec::RecordBatch;
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::leader_epoch::LeaderEpochs;
use crate::partition::Changes;
use crate::time::Timestamp;
use crate::topic::TopicIdPartition;

/// A copy of the leader's log, for a follower that [may have
/// missed](Replication#compacted-topics) tombstones or markers (feature `cluster`).
///
/// The follower's log stays in use, and keeps following. The copy is fetched as by a consumer, so
/// the leader takes its offsets for no replica's. With ACLs it needs `READ` on the topic.
///
/// 1. [`Replication::begin_refetch`]. Do not compact the log from now on.
/// 2. While there is a [`fetch_offset`](Self::fetch_offset), fetch from it (with the feature `wire`:
///    `request`), and pass the result to [`append_fetched`](Self::append_fetched). Store the batches
///    apart from the log.
/// 3. Once it [has caught up](Self::has_caught_up), lock the log, and pass the log's batches from
///    [`end_offset`](Self::end_offset) on to [`append_own`](Self::append_own).
/// 4. If it [can replace](Self::can_replace) the log, replace the stored batches and the transaction
///    index, atomically through a crash. First delete all checkpoints and the cleaner's offset, and
///    durably store the [merged leader epochs](Self::merged_epochs). Then call
///    [`Replication::finish_refetch`], and unlock the log. Store no newer
///    [`CaughtUp`](super::CaughtUp) until the replacement is durable.
///
/// After an error, or once it is no longer [current](Self::is_current), drop it and delete its
/// batches. That changes nothing in the log. Begin again later, or
/// [give up](PartitionLog::abandon_refetch).
#[derive(Debug)]
#[must_use]
pub struct Refetch {
    id: TopicIdPartition,
    leader_id: i32,
    leader_epoch: i32,
    max_bytes: i32,
    original: LogEpoch,
    start_offset: i64,
    /// The follower's high watermark at the beginning. A new leader's may be lower for a while.
    min_end_offset: i64,
    has_reached_high_watermark: bool,
    copy: PartitionLog,
    /// The leader epochs of the fetched batches.
    epochs: LeaderEpochs,
}

impl Refetch {
    /// The topic id and the partition index.
    pub const fn id(&self) -> TopicIdPartition {
        self.id
    }

    /// The broker to which the requests go.
    pub const fn leader_id(&self) -> i32 {
        self.leader_id
    }

    /// The `current_leader_epoch` of the requests.
    pub const fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// The byte limit of a request, and of its partition.
    pub const fn max_bytes(&self) -> i32 {
        self.max_bytes
    }

    /// The offset of the next request, with `read_uncommitted`. `None` once the copy has reached the
    /// leader's high watermark.
    pub fn fetch_offset(&self) -> Option<i64> {
        (!self.has_reached_high_watermark).then(|| self.end_offset())
    }

    /// The offset up to which the log is copied.
    pub fn end_offset(&self) -> i64 {
        self.copy.end_offset().max(self.start_offset)
    }

    /// The state of the copy, for its [transaction index](PartitionLog::transaction_index).
    pub const fn log(&self) -> &PartitionLog {
        &self.copy
    }

    /// The log's leader epochs, `own`, with those of the copy. O(epochs log epochs).
    ///
    /// Compaction may have removed the first batches of an epoch from either, so each epoch gets
    /// the lower of its start offsets. Once stored, they can stay if the copy is dropped.
    pub fn merged_epochs(&self, own: &LeaderEpochs) -> LeaderEpochs {
        let mut entries = [own.entries(), self.epochs.entries()].concat();
        entries.sort_unstable_by_key(|it| (it.epoch, it.start_offset));
        entries.dedup_by_key(|it| it.epoch);
        let mut merged = LeaderEpochs::new();
        for entry in entries {
            merged.push(entry);
        }
        merged
    }

    /// Appends the batches of a response. `store` gets each, with the state of the copy before it.
    /// O(batches).
    ///
    /// # Errors
    /// The partition's error, that of `store`, or that of a batch which cannot be replicated.
    pub fn append_fetched(
        &mut self,
        records: &FetchedRecords<'_>,
        now: Timestamp,
        mut store: impl FnMut(&RecordBatch<'_>, &PartitionLog) -> Result<(), ErrorCode>,
    ) -> Result<(), ErrorCode> {
        for batch in records.checked_batches()? {
            let header = batch.header();
            // A former leader may have overwritten its log while it sent the response (KAFKA-18723).
            if header.partition_leader_epoch > self.leader_epoch {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            let appended = self.copy.append_as_follower(&batch, now, |log| store(&batch, log));
            appended.map_err(|error| error.code())?;
            // A batch without an epoch starts none.
            let _ = self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        }
        // A consumer gets only committed records.
        self.copy.advance_high_watermark(self.copy.end_offset());
        self.has_reached_high_watermark =
            self.end_offset() >= records.high_watermark().max(self.min_end_offset);
        Ok(())
    }

    /// Appends one of the follower's own batches, which the leader had not committed at the last
    /// response. `store` gets the state of the copy before it. O(bytes).
    ///
    /// # Errors
    /// [`LogError`], also if compaction has removed a record since the end of the copy. That may be
    /// the tombstone of a copied record.
    pub fn append_own(
        &mut self,
        batch: &RecordBatch<'_>,
        now: Timestamp,
        store: impl FnOnce(&PartitionLog) -> Result<(), ErrorCode>,
    ) -> Result<(), LogError> {
        batch.check_checksum()?;
        if lacks_offsets(self.end_offset(), [*batch]) {
            return Err(LogError::invalid("the log is compacted beyond the end of its copy"));
        }
        self.copy.append_as_follower(batch, now, store)
    }

    /// Whether the copy is still of use: `log` is not truncated or elected, has the same leader
    /// epoch, and is in the ISR. O(1).
    pub fn is_current(&self, log: &PartitionLog) -> bool {
        self.original.is_current(log)
            && log.replica.is_some_and(|it| it.leader_epoch == self.leader_epoch)
            && log.compacted.as_ref().is_some_and(|it| it.can_refetch())
    }

    /// Whether the copy has reached the leader's high watermark, and the log has followed as far.
    /// The log's batches then continue the copy. O(1).
    pub fn has_caught_up(&self, log: &PartitionLog) -> bool {
        self.has_reached_high_watermark
            && log.high_watermark() >= self.copy.high_watermark().max(self.start_offset)
    }

    /// Whether the copy is current, has caught up, and ends where `log` does. O(1).
    pub fn can_replace(&self, log: &PartitionLog) -> bool {
        self.is_current(log) && self.has_caught_up(log) && self.end_offset() == log.end_offset()
    }
}

impl Replication {
    /// Begins a copy, if `log` [needs one](PartitionLog::needs_refetch). O(1).
    ///
    /// There is none until the follower is in the ISR. So the copy does not delay that, and the log
    /// has each record by which the leader has compacted another.
    pub fn begin_refetch(&self, log: &mut PartitionLog, now: Timestamp) -> Option<Refetch> {
        self.copy_state_to(log);
        let partition = self.partition(log)?;
        let leader_id = partition.leader_id()?;
        log.check_restored(now);
        log.compacted.as_ref().filter(|it| it.can_refetch())?;
        let (topic, id) = (partition.topic(), partition.id());
        info!(%topic, partition = id.partition, "fetching the log again");
        let config = self.manager.config();
        Some(Refetch {
            id,
            leader_id,
            leader_epoch: partition.leader_epoch(),
            max_bytes: config.replica_fetch_response_max_bytes.max(config.replica_fetch_max_bytes),
            original: LogEpoch::of(log),
            start_offset: log.start_offset(),
            min_end_offset: log.high_watermark(),
            has_reached_high_watermark: false,
            copy: PartitionLog::new(log.partition().clone(), log.producers.config().clone()),
            epochs: LeaderEpochs::new(),
        })
    }

    /// Gives `log` the producers and the aborted transactions of its copy, and its partition the
    /// [merged leader epochs](Refetch::merged_epochs), once the stored batches are replaced. Reads
    /// that have begun become stale. O(producers + epochs log epochs).
    ///
    /// # Errors
    /// The copy [cannot replace](Refetch::can_replace) the log, which is unchanged.
    pub fn finish_refetch(
        &mut self,
        refetch: Refetch,
        log: &mut PartitionLog,
    ) -> Result<(), LogError> {
        if !refetch.can_replace(log) {
            return Err(LogError::misuse("the copy is incomplete, or its log was not kept locked"));
        }
        // The last stable offset may have risen, which a waiting consumer must learn.
        let mut changes = Changes { high_watermark: true, ..Changes::default() };
        if let Some(partition) = self.partition(log) {
            let epochs = refetch.merged_epochs(partition.log().epochs());
            self.manager.replace_epochs(partition.key(), epochs, &mut changes);
        }
        let Refetch { id, mut copy, .. } = refetch;
        copy.advance_start_offset(log.start_offset());
        copy.advance_high_watermark(log.high_watermark());
        log.replace_with(copy);
        if let Some(replica) = &mut log.compacted {
            replica.refetched();
        }
        let topic = log.partition().topic.clone();
        info!(%topic, partition = id.partition, "the log is replaced with its copy");
        self.changes.push_back(PartitionChange { id, topic, changes });
        self.copy_state_to(log);
        Ok(())
    }
}
