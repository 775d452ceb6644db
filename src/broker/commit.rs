//! When an appended batch is committed, and what a log does while that is not known.

use alloc::sync::Weak;
use core::ops::Range;

use super::batch::LogError;
use super::identity::LogEpoch;
use super::log::PartitionLog;
use crate::error_code::ErrorCode;
use crate::events::error;
use crate::time::Timestamp;

/// The result of an append: Kafka's `LogAppendInfo`. Respond once [`poll`](Self::poll) has a
/// result. With `acks=1`, a host whose `store` has written the batch may respond at once.
#[doc(alias = "LogAppendInfo")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Appended {
    /// The offsets of the batch's records.
    pub offsets: Range<i64>,
    /// The batch's maximum timestamp, which is the append time if the topic uses `LogAppendTime`.
    pub max_timestamp: Timestamp,
    /// Whether the log had the batch already, so that nothing was stored.
    pub is_duplicate: bool,
    pub(crate) epoch: LogEpoch,
}

impl Appended {
    /// Returns `Ok` once the batch is committed. If the leader epoch has ended, or another log has
    /// replaced the batch's, the result is `NOT_LEADER_OR_FOLLOWER`: another batch may then have
    /// these offsets, so the high watermark alone does not tell. O(1).
    ///
    /// Poll at once, and whenever the log's high watermark or leader epoch has changed, or the log
    /// has been recovered.
    ///
    /// Clients take that error for "not stored". So after a write with an unknown outcome, respond to a
    /// `Produce` with `REQUEST_TIMED_OUT` instead, as `wire::dispatch` does.
    pub fn poll(&self, log: &PartitionLog) -> Option<Result<(), ErrorCode>> {
        self.epoch.poll(log, self.offsets.end)
    }
}

/// Compares the public fields.
impl PartialEq for Appended {
    fn eq(&self, other: &Self) -> bool {
        (&self.offsets, self.max_timestamp, self.is_duplicate)
            == (&other.offsets, other.max_timestamp, other.is_duplicate)
    }
}

impl Eq for Appended {}

/// How the batches of a log reach the storage.
#[derive(Debug)]
pub(super) enum Writes {
    /// The host's `store` writes them.
    Direct,
    /// The log was opened in a `WriteQueue`.
    Queued,
    /// A `PendingWrite` or a `CombinedWrite` has this token, unless it was dropped.
    Pending(Weak<()>),
    /// It is not known which batches the storage has.
    Unknown,
}

impl PartitionLog {
    /// Whether a write has [failed](super::WriteQueue::failed), or a
    /// [queued](super::QueuedWrite) or [pending](super::PendingWrite) one was dropped, or a follower's
    /// truncation has failed halfway, so that the storage may differ from this log. No further batch
    /// of the log is then committed. Replace it with one that is recovered from the storage, and load
    /// a new shard. O(1).
    pub fn needs_recovery(&self) -> bool {
        match &self.writes {
            Writes::Direct => false,
            Writes::Queued => self.id.has_failed(),
            Writes::Pending(token) => token.strong_count() == 0,
            Writes::Unknown => true,
        }
    }

    pub(super) fn require_recovery(&mut self) {
        self.set_leader_epoch(None);
        self.writes = Writes::Unknown;
    }

    /// Whether the batches above the high watermark may be missing from the storage.
    pub(crate) const fn is_queued(&self) -> bool {
        matches!(self.writes, Writes::Queued | Writes::Unknown)
    }

    /// Lowers an offset that the host takes for committed, if it passes a queued batch.
    pub(super) fn limit_to_stored(&mut self, offset: i64) -> i64 {
        if !self.is_queued() {
            return offset;
        }
        if offset.min(self.end_offset) > self.high_watermark
            && !core::mem::replace(&mut self.logged.queued_commit, true)
        {
            error!(partition = %self.partition(), offset, "only the write queue commits its batches");
        }
        offset.min(self.high_watermark)
    }

    #[cold]
    pub(super) fn refuse_during_write(&mut self) -> LogError {
        if !self.needs_recovery() {
            return LogError::Storage { code: ErrorCode::NotEnoughReplicas };
        }
        error!(partition = %self.partition(), "the outcome of a write is unknown: recover the log");
        self.require_recovery();
        LogError::NotLeader
    }

    pub(super) fn appended(
        &self,
        offsets: Range<i64>,
        max_timestamp: Timestamp,
        is_duplicate: bool,
    ) -> Appended {
        Appended { offsets, max_timestamp, is_duplicate, epoch: LogEpoch::of(self) }
    }
}
