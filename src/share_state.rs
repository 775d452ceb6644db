//! The stored state of share partitions, and the calls with which group coordinators and partition
//! leaders read and write it (KIP-932).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::error_code::ErrorCode;
use crate::topic::TopicIdPartition;

/// Identifies a share partition: one partition, as one share group consumes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct SharePartitionKey {
    pub(crate) group_id: Arc<str>,
    pub(crate) partition: TopicIdPartition,
}

/// The key of `FindCoordinator`, whose hash chooses the partition of `__share_group_state`.
impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TopicIdPartition { topic_id, partition } = self.partition;
        write!(f, "{}:{topic_id}:{partition}", self.group_id)
    }
}

/// Consecutive offsets with the same delivery state and count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields are those of Kafka's records")]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// 0 for available, 2 for acknowledged, 3 for archiving, 4 for archived.
    pub delivery_state: i8,
    /// How often the records were delivered.
    pub delivery_count: i16,
}

/// The state of a share partition, in a request or a result. An
/// [operation](ShareStateOperation) uses only some fields, and the others have their defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ShareState {
    /// The group epoch of the last initialization. The default is 0.
    pub state_epoch: i32,
    /// The partition's leader epoch. The default is 0.
    pub leader_epoch: i32,
    /// All offsets below it are finished. The default, -1, lets the leader choose.
    pub start_offset: i64,
    /// How many offsets from the start offset on are finished. The default, -1, means unknown.
    pub delivery_complete_count: i32,
    /// The offsets from the start offset on that were delivered.
    pub batches: Vec<StateBatch>,
}

impl Default for ShareState {
    fn default() -> Self {
        Self {
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: -1,
            delivery_complete_count: -1,
            batches: Vec::new(),
        }
    }
}

/// What a request does with the [`ShareState`] of each of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ShareStateOperation {
    /// `InitializeShareGroupState`: replaces the state. Takes the state epoch and the start offset.
    Initialize,
    /// `ReadShareGroupState`: takes the leader epoch, and fences earlier leaders. Returns the state
    /// epoch, the start offset and the batches.
    Read,
    /// `WriteShareGroupState`: takes all fields, and combines them with the stored state.
    Write,
    /// `DeleteShareGroupState`: deletes the state.
    Delete,
    /// `ReadShareGroupStateSummary`: returns all fields but the batches.
    ReadSummary,
}

/// A request to a share coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct ShareStateRequest {
    /// The operation.
    pub operation: ShareStateOperation,
    /// The share group.
    pub group_id: Arc<str>,
    /// The partitions, each with the arguments of the operation.
    pub partitions: Vec<(TopicIdPartition, ShareState)>,
}

/// The response to a [`ShareStateRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct ShareStateResponse {
    /// The result for each partition.
    pub partitions: Vec<(TopicIdPartition, Result<ShareState, ErrorCode>)>,
}

/// A request of a group coordinator or a partition leader, for the broker's [`Persister`](crate::broker::Persister).
/// Its caller
/// waits for the [`ShareStateResult`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "the caller waits for the result"]
pub struct ShareStateCall {
    /// The caller's number for the call.
    pub(crate) id: u64,
    pub(crate) request: ShareStateRequest,
}

impl ShareStateCall {
    /// The request, for a host that stores the state itself.
    pub const fn request(&self) -> &ShareStateRequest {
        &self.request
    }

    /// Completes the call without the persister, with one result for each partition of the request,
    /// in order. Partitions without a result get `UNKNOWN_SERVER_ERROR`. O(partitions).
    pub fn complete(
        self,
        results: impl IntoIterator<Item = Result<ShareState, ErrorCode>>,
    ) -> ShareStateResult {
        let ShareStateRequest { operation, group_id, partitions } = self.request;
        let results =
            results.into_iter().chain(core::iter::repeat(Err(ErrorCode::UnknownServerError)));
        // `Err(NONE)` must not look like a success to a caller that passes the code on.
        let results = results.map(|it| {
            it.map_err(|code| if code.is_none() { ErrorCode::UnknownServerError } else { code })
        });
        let partitions = partitions.into_iter().map(|(partition, _)| partition).zip(results);
        ShareStateResult { id: self.id, operation, group_id, partitions: partitions.collect() }
    }
}

/// The result of a [`ShareStateCall`]. Pass it to the shard or the share partitions that made the
/// call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "the caller waits for it"]
pub struct ShareStateResult {
    pub(crate) id: u64,
    pub(crate) operation: ShareStateOperation,
    pub(crate) group_id: Arc<str>,
    /// One result for each partition of the call, in order.
    pub(crate) partitions: Vec<(TopicIdPartition, Result<ShareState, ErrorCode>)>,
}
