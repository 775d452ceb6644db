//! Appends in two steps, for storage that assigns the offsets.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::admission::Admitted;
use super::batch::{LogBatch, LogError, OwnedBatch};
use super::commit::{Appended, Writes};
use super::identity::LogEpoch;
use super::log::{PartitionLog, producer_batch};
use super::validation::ValidBatch;
use crate::codec::BatchHeader;
use crate::error_code::ErrorCode;
use crate::events::error;
use crate::producer::{Attempt, Content, Origin};
use crate::time::Timestamp;
use crate::transaction::TransactionMarker;

/// The error of a batch whose write is refused.
pub(crate) const NOT_STORED: LogError = LogError::Storage { code: ErrorCode::KafkaStorageError };

/// The result of [`PartitionLog::begin_write`].
#[derive(Debug)]
#[must_use = "a log whose write is dropped needs recovery"]
#[allow(clippy::exhaustive_enums, reason = "a host must handle each")]
pub enum WriteStart {
    /// The log has the batch already.
    Duplicate(Appended),
    /// The host writes the batch.
    New(PendingWrite),
}

/// A batch that has passed its log's checks, on its way to storage that assigns the offsets.
///
/// Write the [batch](Self::batch), and call [`written`](Self::written). Until then the log refuses
/// other appends with `NOT_ENOUGH_REPLICAS`, so let them wait, as behind an asynchronous mutex. So a
/// partition stores one batch for each round trip, for all its producers together: 20 a second at
/// 50 ms. A [`CombinedWrite`](super::CombinedWrite) carries all that wait. The storage must give the
/// records of a batch consecutive offsets.
///
/// If the outcome of the write is unknown, drop this value, as a cancelled future does. Respond to a
/// `Produce` with `REQUEST_TIMED_OUT`, from which clients learn that the batch may be stored. The log then
/// [needs recovery](PartitionLog::needs_recovery), and refuses all appends. Recover it once the
/// write can no longer reach the storage. If the batch is there, its retry is a duplicate.
///
/// The coordinators assign their offsets themselves, so their logs cannot be written in this way.
///
/// ```
/// use kafka_coordination::broker::{LogValidator, PartitionLog, ValidBatch, WriteStart};
/// use kafka_coordination::producer::{BatchHeader, ProducerConnection, encode_records};
/// use kafka_coordination::{Timestamp, TopicId, TopicPartition};
///
/// let mut log = PartitionLog::new(TopicPartition::new("orders", 0), Default::default());
/// log.set_leader_epoch(Some(0));
/// let now = Timestamp::from_millis(1_700_000_000_000);
/// let records = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;
/// let mut connection = ProducerConnection::new();
/// let mut request = connection.begin_request(12)?;
/// let checked = request.check(TopicId::ZERO, Some("orders"), 0, records)?;
/// let mut client = checked.validate(&LogValidator::default(), now, &mut |_, _| None)?;
/// let batch = ValidBatch::from(&client);
///
/// let appended = match log.begin_write(&batch, client.attempt(), None, now)? {
///     WriteStart::Duplicate(appended) => appended,
///     // The host awaits its storage here, which puts the batch at offset 500.
///     WriteStart::New(write) => write.written(&mut log, 500, now)?,
/// };
/// client.take_receipt().confirm();
/// assert_eq!((appended.offsets, log.high_watermark()), (500..501, 501));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "a log whose write is dropped needs recovery"]
pub struct PendingWrite {
    claim: WriteClaim,
    batch: OwnedBatch,
    content: Content,
    marker: Option<Box<TransactionMarker>>,
}

impl PendingWrite {
    /// The batch, whose base offset is provisional. Fetches and replays need the real one in the
    /// first 8 bytes, big-endian. The checksum does not cover them.
    pub const fn batch(&self) -> &OwnedBatch {
        &self.batch
    }

    /// Reports that the batch is durable at `base_offset`, which may be above the log end offset.
    /// The batch is then committed. O(1).
    ///
    /// The log remembers its 128 newest gaps. A fetch that reads a batch in one of them gets
    /// `KAFKA_STORAGE_ERROR`: it has its provisional offset, or was given up and arrived later.
    ///
    /// # Errors
    /// [`LogError::NotLeader`], if the log was replaced or its leader epoch has ended, or if the
    /// offset is below the log end offset. The log that began the write then needs recovery. Clients
    /// take this error for "not stored", and franz-go 1.22.0 can then lose a record. So replace a log
    /// during its write only at a change of the leader.
    pub fn written(
        self,
        log: &mut PartitionLog,
        base_offset: i64,
        now: Timestamp,
    ) -> Result<Appended, LogError> {
        self.claim.check_epoch(log)?;
        let header = *self.batch.header();
        log.apply_write([(header, self.content)], base_offset, now)?;
        if let Some(marker) = &self.marker {
            log.marker_written(marker);
        }
        Ok(log.appended(base_offset..log.end_offset, header.max_timestamp, false))
    }

    /// Reports that the batch is not in the storage, and never will be. After a timeout or a lost
    /// connection that is not known: drop the write instead. Respond with `KAFKA_STORAGE_ERROR`. O(1).
    pub fn refused(self, log: &mut PartitionLog) {
        self.claim.release(log);
    }
}

/// Keeps a log from taking other appends during a write. If it is dropped before the log has the
/// outcome, the log needs recovery.
#[derive(Debug)]
pub(super) struct WriteClaim {
    /// The log watches it, to notice that the write was dropped.
    token: Arc<()>,
    epoch: LogEpoch,
}

impl WriteClaim {
    pub(super) fn new(log: &mut PartitionLog) -> Self {
        let token = Arc::new(());
        log.writes = Writes::Pending(Arc::downgrade(&token));
        Self { token, epoch: LogEpoch::of(log) }
    }

    pub(super) fn check_epoch(&self, log: &PartitionLog) -> Result<(), LogError> {
        if self.epoch.is_current(log) { Ok(()) } else { Err(LogError::NotLeader) }
    }

    pub(super) fn is_held_in(&self, log: &PartitionLog) -> bool {
        matches!(&log.writes, Writes::Pending(it) if it.as_ptr() == Arc::as_ptr(&self.token))
    }

    /// Ends a write that has stored nothing, if it is this log's.
    pub(super) fn release(self, log: &mut PartitionLog) {
        if self.is_held_in(log) {
            log.writes = Writes::Direct;
        }
    }
}

type Store<'a> = &'a mut dyn FnMut(&LogBatch<'_>) -> Result<(), ErrorCode>;

impl PartitionLog {
    /// The first step of an [append](Self::append) to storage that assigns the offsets: checks the
    /// batch. O(1), plus a copy of records that [lack their buffer](ValidBatch::with_buffer).
    ///
    /// It commits what the log has replayed. Fetches need that earlier, so [advance the high
    /// watermark](Self::advance_high_watermark) after a recovery.
    ///
    /// # Errors
    /// [`LogError`], also if the log is open in a [`WriteQueue`](super::WriteQueue) or a
    /// `Replication`.
    pub fn begin_write(
        &mut self,
        batch: &ValidBatch<'_>,
        attempt: Attempt,
        admitted: Option<Admitted>,
        now: Timestamp,
    ) -> Result<WriteStart, LogError> {
        self.begin(|log, store| log.append(batch, attempt, admitted, now, store))
    }

    /// Like [`begin_write`](Self::begin_write), for [a marker](Self::append_marker).
    ///
    /// # Errors
    /// [`LogError`].
    pub fn begin_marker_write(
        &mut self,
        marker: &TransactionMarker,
        now: Timestamp,
    ) -> Result<PendingWrite, LogError> {
        match self.begin(|log, store| log.append_marker(marker, now, store))? {
            WriteStart::New(write) => Ok(PendingWrite { marker: Some(Box::new(*marker)), ..write }),
            WriteStart::Duplicate(_) => Err(LogError::misuse("a marker is never a duplicate")),
        }
    }

    /// Runs the checks of an append, which changes nothing if its `store` fails.
    fn begin(
        &mut self,
        append: impl FnOnce(&mut Self, Store<'_>) -> Result<Appended, LogError>,
    ) -> Result<WriteStart, LogError> {
        self.check_takes_assigned_offsets()?;
        let mut checked = None;
        let result = append(self, &mut |batch| {
            checked = Some((OwnedBatch::new(batch), batch.content));
            Err(ErrorCode::KafkaStorageError)
        });
        if checked.is_some() || result.is_ok() {
            self.commit_replayed();
        }
        let Some((batch, content)) = checked else {
            return result.map(WriteStart::Duplicate);
        };
        let claim = WriteClaim::new(self);
        Ok(WriteStart::New(PendingWrite { claim, batch, content, marker: None }))
    }

    pub(super) const fn check_takes_assigned_offsets(&self) -> Result<(), LogError> {
        if matches!(self.writes, Writes::Queued) || self.is_replicated() {
            return Err(LogError::misuse("this log assigns its offsets itself"));
        }
        Ok(())
    }

    /// The replayed batches are stored, and the retry of one would wait for good.
    pub(super) fn commit_replayed(&mut self) {
        self.raise_high_watermark(self.replayed_end_offset);
    }

    /// Ends the log's write, and commits its batches at consecutive offsets from `base_offset` on.
    /// They are applied as a replay would, so that a recovered log has the same producers.
    pub(super) fn apply_write(
        &mut self,
        batches: impl IntoIterator<Item = (BatchHeader, Content)>,
        mut base_offset: i64,
        now: Timestamp,
    ) -> Result<(), LogError> {
        for (mut header, content) in batches {
            header.base_offset = base_offset;
            let mut append = self.producers.begin(Origin::Replication);
            if base_offset < self.end_offset
                || header.last_offset() == i64::MAX
                || self.producers.push(&mut append, &producer_batch(&header, content)).is_err()
            {
                return Err(self.reject_assigned_offset(base_offset));
            }
            self.stored_batches.add_assigned_gap(self.end_offset..base_offset);
            self.apply_append(append, &header, now);
            base_offset = self.end_offset;
        }
        self.writes = Writes::Direct;
        self.raise_high_watermark(self.end_offset);
        Ok(())
    }

    pub(super) fn reject_assigned_offset(&mut self, base_offset: i64) -> LogError {
        let (partition, log_end_offset) = (self.partition(), self.end_offset);
        error!(%partition, base_offset, log_end_offset, "the storage assigned a wrong offset");
        self.require_recovery();
        LogError::NotLeader
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{BatchHeader, RecordBatch, encode_records};
    use crate::producer::ProducerConfig;
    use crate::topic::TopicPartition;
    use crate::transaction::ProducerKey;
    use crate::transaction_version::TransactionVersion;

    #[test]
    fn the_copy_of_a_written_marker_does_not_end_the_next_transaction() {
        let now = Timestamp::from_millis(1_700_000_000_000);
        let issued_at = |offset| TransactionMarker {
            issued_at: Some(offset),
            ..TransactionMarker::new(ProducerKey::new(7, 0), true, 0, TransactionVersion::V0)
        };
        let partition = TopicPartition::new("orders", 0);
        let mut log = PartitionLog::new(partition, ProducerConfig::default());
        log.set_leader_epoch(Some(0));
        log.begin_marker_write(&issued_at(5), now).unwrap().written(&mut log, 0, now).unwrap();

        let header = BatchHeader {
            base_offset: 1,
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: 0,
            is_transactional: true,
            ..BatchHeader::new(now)
        };
        let bytes = encode_records(header, [(&b"key"[..], None)]).unwrap();
        log.replay(&RecordBatch::read(&bytes).unwrap(), now).unwrap();
        let copy = log.begin_marker_write(&issued_at(5), now);
        assert_eq!(copy.unwrap_err().code(), ErrorCode::TransactionCoordinatorFenced);
        assert!(log.begin_marker_write(&issued_at(6), now).is_ok());
    }
}
