//! The requests of share groups, and the results that their coordinator waits for.

use super::GroupShard;
use crate::error_code::ErrorCode;
use crate::group::GroupEnv;
use crate::group::share::{ShareGroupDescription, ShareGroupError, ShareHeartbeat};
use crate::metadata::MetadataImage;
use crate::request_id::RequestId;
use crate::share_state::ShareStateResult;

/// [Share groups](crate::group::share). `wire::dispatch` authorizes their requests, and passes them
/// to these methods. Poll after each call.
#[cfg_attr(docsrs, doc(cfg(feature = "share")))]
impl GroupShard {
    /// `ShareGroupHeartbeat`: a member joins, reports its subscription, receives its partitions, or
    /// leaves.
    ///
    /// A heartbeat that changes nothing is O(1) plus the topics that it names, and allocates
    /// nothing. The first one after a change of the group or of its topics is O(n log n) in the
    /// group's subscriptions and partitions.
    ///
    /// Partitions stay unassigned if the record that lists them all would exceed a batch, at about
    /// 250,000 by default, or the coordinator's [limits](crate::group::GroupConfig#limits).
    pub fn share_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &ShareHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        self.coordinator.share_heartbeat(request, heartbeat, env);
    }

    /// `ShareGroupDescribe`: returns the committed state of a group. O(members and partitions), plus
    /// a [committed read](crate::group::GroupCoordinator#reads-of-committed-state).
    ///
    /// # Errors
    /// `InvalidGroupId`, `GroupNotFound`, `Coordinator`.
    pub fn describe_share_group(
        &self,
        group_id: &str,
        image: &dyn MetadataImage,
    ) -> Result<ShareGroupDescription, ShareGroupError> {
        self.coordinator.describe_share_group(group_id, image)
    }

    /// `AlterShareGroupOffsets`: replaces the state of partitions of a group that is empty or
    /// missing. Each topic has partitions with their new start offsets; -1 applies
    /// `share.auto.offset.reset`. O(n log n) in the partitions of the request and of the group.
    ///
    /// If the share coordinator fails one partition, all get an error. Some offsets may have moved
    /// all the same, as after a timeout, so the client has to repeat the request.
    pub fn alter_share_offsets(
        &mut self,
        request: RequestId,
        group_id: &str,
        topics: &[(&str, &[(i32, i64)])],
        env: &mut GroupEnv<'_>,
    ) {
        self.coordinator.alter_share_offsets(request, group_id, topics, env);
    }

    /// `DeleteShareGroupOffsets`: deletes the state of topics of an empty group. O(n log n) in the
    /// request's topics and the group's partitions.
    pub fn delete_share_offsets(
        &mut self,
        request: RequestId,
        group_id: &str,
        topics: &[&str],
        env: &mut GroupEnv<'_>,
    ) {
        self.coordinator.delete_share_offsets(request, group_id, topics, env);
    }

    /// `DescribeShareGroupOffsets` for one group: the start offsets and the lag of these partitions,
    /// or of all that have state. A partition whose state cannot be read gets that error.
    /// O(n log n) in the partitions.
    pub fn describe_share_offsets(
        &mut self,
        request: RequestId,
        group_id: &str,
        topics: Option<&[(&str, &[i32])]>,
        env: &mut GroupEnv<'_>,
    ) {
        self.coordinator.describe_share_offsets(request, group_id, topics, env.image);
    }

    /// Reports the result of a [`ShareState`](crate::group::GroupOutput::ShareState) output. A
    /// repeated result, and that of another shard's call, are ignored. O(n log n) in the partitions
    /// of the call and of its group.
    pub fn share_state_completed(&mut self, result: ShareStateResult, env: &mut GroupEnv<'_>) {
        self.coordinator.share_state_completed(result, env);
    }

    /// Reports the result of a [`FindEndOffsets`](crate::group::GroupOutput::FindEndOffsets) output,
    /// in the order of its partitions. Those without a result get `UNKNOWN_SERVER_ERROR`.
    /// O(partitions).
    ///
    /// The lag counts from the stored start offset. So it includes deleted records until a member
    /// fetches from their partition.
    pub fn end_offsets_found(
        &mut self,
        request: RequestId,
        offsets: impl IntoIterator<Item = Result<i64, ErrorCode>>,
    ) {
        self.coordinator.end_offsets_found(request, &mut offsets.into_iter());
    }
}
