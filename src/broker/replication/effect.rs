//! The effects of a [`Replication`]: the actions that the host executes for it.

use super::Replication;
use super::fetcher::ReplicaListOffsets;
use super::storage::FollowerUpdate;
use crate::error_code::ErrorCode;
use crate::fetch::{Change, FetchCache, Marked};
use crate::partition::{AlterPartitionRequest, Changes, Effect};
use crate::request_id::RequestId;
use crate::topic::{TopicIdPartition, TopicName};

/// An action that the host must execute. See [`Replication::poll_effect`].
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "a host that forgets a variant must not compile")]
#[must_use = "replication stalls unless each effect is executed"]
pub enum ReplicationEffect {
    /// A partition has changed. [Mark it as dirty](PartitionChange::mark) in the fetch sessions,
    /// and persist its log start offset or leader epochs if they have changed. If the partition has
    /// a coordinator shard, call [`Replication::sync`] on the log and poll the shard.
    Changed(PartitionChange),
    /// An `acks=all` write has completed. After an error its records may still be committed.
    ProduceResponse {
        /// The id from [`Acks::All`](crate::partition::Acks::All).
        request: RequestId,
        /// The partition's error.
        error: ErrorCode,
        /// The offset of the write's first record.
        base_offset: i64,
    },
    /// A `DeleteRecords` request has completed.
    DeleteRecordsResponse {
        /// The id that was passed to [`Replication::delete_records`].
        request: RequestId,
        /// The partition's error.
        error: ErrorCode,
        /// The smallest log start offset of the live replicas, or -1.
        low_watermark: i64,
    },
    /// Send this request to the active controller. Then call
    /// [`Replication::handle_alter_partition_response`].
    AlterPartition(AlterPartitionRequest),
    /// The next fetch request to this leader can be sent: call [`Replication::begin_fetch`].
    Fetch {
        /// The leader's broker id.
        leader_id: i32,
    },
    /// Send this request to a leader. Then call [`Replication::handle_list_offsets_response`].
    ListOffsets(ReplicaListOffsets),
    /// Truncate a follower's log: pass this update to
    /// [`PartitionLog::update`](crate::broker::PartitionLog::update).
    UpdateLog(FollowerUpdate<'static>),
}

/// A partition that has changed, or has been removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionChange {
    /// The topic id and the partition index.
    pub id: TopicIdPartition,
    /// The topic name.
    pub topic: TopicName,
    /// What has changed. A removal is a change of leadership.
    pub changes: Changes,
}

impl PartitionChange {
    /// Marks the partition as dirty in the fetch sessions that the change affects, and calls
    /// `on_marked` for each session, so that the host can complete its delayed fetch. O(sessions
    /// that have the topic).
    pub fn mark(&self, cache: &mut FetchCache, on_marked: impl FnMut(Marked)) {
        if let Some(change) = self.fetch_change() {
            cache.mark(self.id.topic_id, &self.topic, self.id.partition, change, on_marked);
        }
    }

    /// The change as fetches see it. `None` if it affects no fetch.
    pub(crate) const fn fetch_change(&self) -> Option<Change> {
        let Changes {
            leadership, isr, truncated, appended, high_watermark, log_start_offset, ..
        } = self.changes;
        // Every change except an append affects all sessions. An append alone never moves the last
        // stable offset.
        if leadership || isr || truncated || high_watermark || log_start_offset {
            Some(Change::Unspecified)
        } else if appended {
            Some(Change::Appended)
        } else {
            None
        }
    }
}

impl Replication {
    /// Returns the next effect. Poll until `None` after each call that takes `&mut self`. O(1),
    /// amortized.
    pub fn poll_effect(&mut self) -> Option<ReplicationEffect> {
        if let Some(change) = self.changes.pop_front() {
            return Some(ReplicationEffect::Changed(change));
        }
        Some(match self.manager.poll_effect()? {
            Effect::Changed { key, changes } => {
                let partition = self.manager.partition(key)?;
                let (id, topic) = (partition.id(), partition.topic().clone());
                ReplicationEffect::Changed(PartitionChange { id, topic, changes })
            }
            Effect::ProduceResponse { request, error, base_offset, .. } => {
                ReplicationEffect::ProduceResponse { request, error, base_offset }
            }
            Effect::DeleteRecordsResponse { request, error, low_watermark, .. } => {
                ReplicationEffect::DeleteRecordsResponse { request, error, low_watermark }
            }
            Effect::AlterPartition(request) => ReplicationEffect::AlterPartition(request),
            Effect::Fetch { leader_id } => ReplicationEffect::Fetch { leader_id },
            Effect::ListOffsets(request) => {
                ReplicationEffect::ListOffsets(ReplicaListOffsets::new(request, &self.manager)?)
            }
            Effect::UpdateLog(update) => {
                ReplicationEffect::UpdateLog(FollowerUpdate::new(update, &self.manager)?)
            }
        })
    }
}
