//! A follower that compaction has overtaken drops its log, and fetches it again.
//!
//! The leader may have removed the tombstone or the marker of a record that the follower has. No
//! response says so, and the follower decides by two signs:
//!
//! - The fetched batches lack offsets. Only committed records are compacted, so the follower lacks
//!   a committed record: it is in no ISR, ELR or proposed ISR, and the leader has all that it drops.
//!   This makes the decision safe, whatever its metadata or its clock say. A hole that a power
//!   failure has left in the leader's log looks the same, and the follower then loses those records
//!   too, as it does when a leader has lost its tail.
//! - It was last caught up too long ago. This only saves refetches that are not needed.

use super::fetcher::complete_batches;
use super::metadata::is_electable;
use crate::broker::log::PartitionLog;
use crate::codec::RecordBatch;
use crate::events::{info, warn};
use crate::metadata::PartitionRegistration;
use crate::partition::{Partition, RemoteReplica, ReplicationConfig};
use crate::time::{Monotonic, Timestamp};
use alloc::boxed::Box;

/// How many times `replica.lag.time.max.ms` an overtaken follower waits for metadata in which it
/// cannot be elected. Without a limit, a wrong ELR would keep the partition under min ISR for good.
const MAX_WAIT_IN_LAG_TIMES: i64 = 10;

/// When a replica of a compacted topic last had all committed records (feature `cluster`).
///
/// Every few seconds and at a shutdown, store [`PartitionLog::caught_up`] if it has changed. After
/// the recovery, pass it to [`PartitionLog::restore_caught_up`]. It needs no order with other
/// writes: an outdated value costs at most one [refetch](super::Replication#compacted-topics).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "stored and constructed by hosts")]
pub struct CaughtUp {
    /// The time holds for a log that reaches this offset.
    pub offset: i64,
    /// No later offset was committed before this time.
    pub time: Timestamp,
}

impl CaughtUp {
    /// What is true of any log.
    const LONG_AGO: Self = Self { offset: 0, time: Timestamp::from_millis(0) };
}

/// What a replica of a compacted topic keeps beside its log.
#[derive(Debug, Default)]
pub(in crate::broker) struct CompactedReplica {
    delete_retention_ms: i64,
    is_in_isr: bool,
    /// Whether the metadata has the replica in the ISR, the ELR or the last known ELR.
    is_electable: bool,
    is_under_replicated: bool,
    /// The first offset that another replica may lack.
    pub(in crate::broker) replicated_offset: i64,
    pub(in crate::broker) tombstone_hold_max_ms: i64,
    caught_up: Option<CaughtUp>,
    /// Replaces `caught_up` once its offset is committed. A deposed leader's appends prove nothing.
    uncommitted: Option<CaughtUp>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Following,
    /// An append was refused. The next response that lacks offsets drops the log.
    Overtaken { waiting_since: Option<Monotonic> },
    /// The log is not dropped until it has caught up, so that a refetch finishes.
    Copying,
}

impl CompactedReplica {
    /// Notes an append after which the log has all committed records.
    pub(in crate::broker) fn appended(&mut self, offset: i64, time: Timestamp) {
        self.note_in_sync();
        self.phase = Phase::Following;
        self.uncommitted.get_or_insert(CaughtUp { offset, time });
    }

    pub(super) fn truncated(&mut self, end_offset: i64) {
        if self.phase != Phase::Copying {
            self.phase = Phase::Following;
        }
        self.uncommitted.take_if(|it| it.offset > end_offset);
        if self.caught_up.is_some_and(|it| it.offset > end_offset) {
            self.caught_up = Some(CaughtUp::LONG_AGO);
        }
    }

    /// Follows the partition's high watermark and its followers' offsets.
    pub(super) fn sync(&mut self, partition: &Partition) {
        let committed =
            self.uncommitted.take_if(|it| it.offset <= partition.log().high_watermark());
        self.caught_up = committed.or(self.caught_up);
        // A follower does not know the other replicas' offsets, and may become their leader.
        self.replicated_offset = if self.is_under_replicated && !partition.is_leader() {
            0
        } else {
            let lagging = partition.followers().iter().filter(|it| !it.is_in_isr());
            lagging.map(RemoteReplica::log_end_offset).fold(i64::MAX, i64::min)
        };
    }

    fn note_in_sync(&mut self) {
        if self.phase == Phase::Copying {
            (self.phase, self.caught_up) = (Phase::Following, None);
        }
        self.caught_up.get_or_insert(CaughtUp::LONG_AGO);
    }

    /// Whether a tombstone that this log lacks may have expired. Half of the retention is left for
    /// the difference between the brokers' clocks, and a time in the future proves nothing.
    fn may_have_missed_tombstone(&self, now: Timestamp) -> bool {
        let max_ms = self.delete_retention_ms / 2;
        self.caught_up.is_some_and(|it| now < it.time || now.millis_since(it.time) >= max_ms)
    }
}

impl PartitionLog {
    /// What the host stores of a replica of a compacted topic. It is `None` for other topics, and
    /// does not change while the partition is idle. O(1).
    pub fn caught_up(&self) -> Option<CaughtUp> {
        self.compacted.as_ref()?.caught_up
    }

    /// Restores the stored [`caught_up`](Self::caught_up), between [`recover`](Self::recover) and
    /// [`Replication::open`](super::Replication::open). Without it the log is kept, whatever the
    /// replica has missed while it was stopped. O(1).
    pub fn restore_caught_up(&mut self, caught_up: CaughtUp) {
        let replica = self.compacted.get_or_insert_with(Box::default);
        replica.caught_up = Some(caught_up);
        replica.truncated(self.end_offset);
    }

    /// Applies the metadata. `delete_retention_ms` is `None` unless the topic is compacted.
    pub(super) fn configure_compacted(
        &mut self,
        delete_retention_ms: Option<i64>,
        registration: &PartitionRegistration,
        broker_id: i32,
        config: &ReplicationConfig,
    ) {
        let Some(delete_retention_ms) = delete_retention_ms else {
            self.compacted = None;
            return;
        };
        let replica = self.compacted.get_or_insert_with(Box::default);
        replica.delete_retention_ms = delete_retention_ms;
        replica.tombstone_hold_max_ms = config.tombstone_hold_max_ms;
        replica.is_under_replicated = registration.isr().len() < registration.replicas().len();
        replica.is_in_isr = registration.isr().contains(&broker_id);
        replica.is_electable = is_electable(registration, broker_id);
        if replica.is_in_isr {
            replica.note_in_sync();
        }
    }

    /// Whether the log has no record and no producer that a tombstone or a marker could apply to.
    pub(super) fn is_blank(&self) -> bool {
        self.start_offset() == self.end_offset && self.producers.producers().next().is_none()
    }

    /// Decides whether the log is overtaken, and so must not append these fetched batches. Only
    /// [`update`](Self::update) has the wall time for this, and the next response drops the log.
    pub(super) fn detect_overtaken<'a>(
        &mut self,
        batches: impl Iterator<Item = RecordBatch<'a>>,
        now: Timestamp,
    ) -> bool {
        let Some(replica) = self.compacted.as_mut().filter(|it| it.phase != Phase::Copying) else {
            return false;
        };
        let is_overtaken =
            replica.may_have_missed_tombstone(now) && lacks_offsets(self.end_offset, batches);
        if !is_overtaken {
            replica.phase = Phase::Following;
        } else if replica.phase == Phase::Following {
            replica.phase = Phase::Overtaken { waiting_since: None };
        }
        is_overtaken
    }

    /// Decides whether to drop the log, given the records of a current response that does not
    /// diverge.
    ///
    /// Deviation: Kafka's follower appends them. It then serves deleted keys, and aborted records as
    /// committed, or has a transaction that never ends.
    pub(super) fn decide_refetch(
        &mut self,
        records: &[u8],
        partition: &Partition,
        config: &ReplicationConfig,
        now: Monotonic,
    ) -> bool {
        let Some(replica) = &mut self.compacted else { return false };
        let Phase::Overtaken { waiting_since } = &mut replica.phase else { return false };
        let batches = complete_batches(records)
            .take_while(|it| it.header().partition_leader_epoch <= partition.leader_epoch());
        if !lacks_offsets(self.end_offset, batches) {
            return false;
        }
        let (topic, partition) = (partition.topic(), partition.id().partition);
        if !replica.is_electable {
            info!(%topic, partition, "fetching the log again: it may have missed tombstones");
            return true;
        }
        let max_wait_ms = config.replica_lag_time_max_ms.saturating_mul(MAX_WAIT_IN_LAG_TIMES);
        if now.millis_since(*waiting_since.get_or_insert(now)) > max_wait_ms {
            warn!(%topic, partition, "keeping an electable log that may have missed tombstones");
            replica.phase = Phase::Copying;
        }
        false
    }

    /// Notes that a follower has appended fetched batches, up to `last`.
    pub(super) fn note_fetched(
        &mut self,
        last: &RecordBatch<'_>,
        was_blank: bool,
        leader_high_watermark: i64,
        now: Timestamp,
    ) {
        let Some(replica) = &mut self.compacted else { return };
        let (header, offset) = (last.header(), self.end_offset);
        if was_blank {
            // The leader still has these records, so the retention of their tombstones is yet to begin.
            (replica.phase, replica.uncommitted) = (Phase::Copying, None);
            replica.caught_up = Some(CaughtUp { offset, time: now });
        }
        // A new leader's high watermark may be far too low, until it has reached the leader's epoch.
        let has_leaders_epoch =
            self.replica.is_some_and(|it| it.leader_epoch == header.partition_leader_epoch);
        if offset >= leader_high_watermark && (has_leaders_epoch || replica.is_in_isr) {
            // The response may be old, as after a suspension. Then its records are, too.
            replica.appended(offset, now.min(header.max_timestamp));
        }
    }
}

/// Whether compaction has removed a record between `offset` and the end of the batches.
fn lacks_offsets<'a>(mut offset: i64, mut batches: impl Iterator<Item = RecordBatch<'a>>) -> bool {
    batches.any(|batch| {
        let header = batch.header();
        let follows_gap = header.base_offset > offset;
        offset = header.last_offset().saturating_add(1);
        follows_gap || header.count <= header.last_offset_delta
    })
}
