//! The effects of a `ReplicaManager`: the actions that the host executes, in order.

use super::alter_partition::AlterPartitionRequest;
use super::follower::{ListOffsetsTarget, LogUpdate, PendingListOffsets};
use super::log::{Changes, LogState};
use super::manager::ReplicaManager;
use super::state::{Partition, PartitionKey};
use crate::error_code::ErrorCode;
use crate::request_id::RequestId;
use alloc::collections::VecDeque;
use core::mem;

/// An action that the host must execute. See [`ReplicaManager::poll_effect`].
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "a host that forgets a variant must not compile")]
#[must_use = "replication stalls unless each effect is executed"]
pub enum Effect {
    /// A partition has changed; read its new state with [`ReplicaManager::partition`].
    ///
    /// A partition's changes are merged until this effect is polled. The effect precedes the
    /// responses that depend on those changes.
    Changed {
        /// The partition.
        key: PartitionKey,
        /// What has changed.
        changes: Changes,
    },
    /// An `acks=all` write has completed. After an error its records may still be committed.
    ProduceResponse {
        /// The id from [`Acks::All`](super::Acks::All).
        request: RequestId,
        /// The partition, which may have been removed.
        key: PartitionKey,
        /// `NONE`, `REQUEST_TIMED_OUT`, `NOT_LEADER_OR_FOLLOWER`, or the code of a
        /// [`RemovalReason`](super::RemovalReason).
        error: ErrorCode,
        /// The offset of the write's first record.
        base_offset: i64,
    },
    /// A `DeleteRecords` request has completed.
    DeleteRecordsResponse {
        /// The id that was passed to [`ReplicaManager::delete_records`].
        request: RequestId,
        /// The partition, which may have been removed.
        key: PartitionKey,
        /// As in a [`ProduceResponse`](Self::ProduceResponse).
        error: ErrorCode,
        /// The smallest log start offset of the live replicas, or -1. After a timeout it is the low
        /// watermark at the time the request arrived.
        low_watermark: i64,
    },
    /// Send this request to the active controller. Then call
    /// [`ReplicaManager::handle_alter_partition_response`] or
    /// [`ReplicaManager::handle_alter_partition_error`].
    AlterPartition(AlterPartitionRequest),
    /// The next fetch request to this leader can be sent: call [`ReplicaManager::begin_fetch`].
    Fetch {
        /// The leader's broker id.
        leader_id: i32,
    },
    /// Send a `ListOffsets` request to a leader. Then call
    /// [`ReplicaManager::handle_list_offsets_response`].
    ListOffsets(PendingListOffsets),
    /// Truncate the log of a new follower that has no leader epochs. Then call
    /// [`ReplicaManager::log_updated`].
    UpdateLog(LogUpdate),
}

/// An effect that has not been polled. Most effects are built from the current state when they are
/// polled, so that the host never receives a stale effect.
#[derive(Clone, Copy, Debug)]
pub(super) enum QueuedEffect {
    Changed(PartitionKey),
    Produce { request: RequestId, key: PartitionKey, error: ErrorCode, base_offset: i64 },
    DeleteRecords { request: RequestId, key: PartitionKey, error: ErrorCode, low_watermark: i64 },
    Fetch { leader_id: i32 },
    ListOffsets { key: PartitionKey, leader_epoch: i32, target: ListOffsetsTarget },
    TruncateToHighWatermark { key: PartitionKey, leader_epoch: i32 },
}

#[derive(Debug, Default)]
pub(super) struct EffectQueue {
    queue: VecDeque<QueuedEffect>,
    /// Whether the checkpoint of the high watermarks is out of date.
    pub(super) is_checkpoint_due: bool,
}

impl EffectQueue {
    #[inline]
    pub(super) fn push(&mut self, effect: QueuedEffect) {
        self.queue.push_back(effect);
    }
}

impl Partition {
    /// Runs `change`. Queues [`Effect::Changed`] if `change` sets a flag in `Changes`, unless that
    /// effect is already queued for the partition.
    #[inline]
    pub(super) fn track_changes<T>(
        &mut self,
        effects: &mut EffectQueue,
        change: impl FnOnce(&mut LogState, &mut Changes) -> T,
    ) -> T {
        let had_no_changes = self.pending_changes == Changes::default();
        let high_watermark = self.log.high_watermark();
        let result = change(&mut self.log, &mut self.pending_changes);
        effects.is_checkpoint_due |= self.log.high_watermark() != high_watermark;
        if had_no_changes && self.pending_changes != Changes::default() {
            effects.push(QueuedEffect::Changed(self.key));
        }
        result
    }
}

impl ReplicaManager {
    /// Returns the next effect. Poll until `None` after each call that takes `&mut self`, and
    /// execute the effects in order.
    ///
    /// O(1), amortized; O(proposals) for [`Effect::AlterPartition`], which comes last so that all
    /// pending ISR changes share one request.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        while let Some(queued) = self.cx.effects.queue.pop_front() {
            if let Some(effect) = self.build_effect(queued) {
                return Some(effect);
            }
        }
        let request = self.cx.alter_partition.poll_request(self.cx.broker_id, self.cx.broker_epoch);
        request.map(Effect::AlterPartition)
    }

    fn build_effect(&mut self, queued: QueuedEffect) -> Option<Effect> {
        match queued {
            QueuedEffect::Changed(key) => {
                let changes = mem::take(&mut self.partitions.get_mut(key)?.pending_changes);
                Some(Effect::Changed { key, changes })
            }
            QueuedEffect::Produce { request, key, error, base_offset } => {
                Some(Effect::ProduceResponse { request, key, error, base_offset })
            }
            QueuedEffect::DeleteRecords { request, key, error, low_watermark } => {
                Some(Effect::DeleteRecordsResponse { request, key, error, low_watermark })
            }
            QueuedEffect::Fetch { leader_id } => {
                self.cx.fetchers.take_fetch_effect(leader_id).then_some(Effect::Fetch { leader_id })
            }
            QueuedEffect::ListOffsets { key, leader_epoch, target } => {
                let partition =
                    self.partitions.get(key).filter(|it| it.is_awaiting_host(leader_epoch))?;
                PendingListOffsets::new(partition, target).map(Effect::ListOffsets)
            }
            QueuedEffect::TruncateToHighWatermark { key, leader_epoch } => {
                let partition =
                    self.partitions.get(key).filter(|it| it.is_awaiting_host(leader_epoch))?;
                Some(Effect::UpdateLog(LogUpdate::truncation_to_high_watermark(partition)))
            }
        }
    }
}
