//! How a follower whose log is empty finds out that it has diverged.

use super::follower::FetchedPartition;
use super::manager::ReplicaManager;
use super::state::{Partition, PartitionKey, Role};
use crate::error_code::ErrorCode;
use crate::leader_epoch::OffsetAndEpoch;

impl ReplicaManager {
    /// Has the leader validate the start offset of this follower's log, if that is empty. Call it
    /// before the first fetch of a leader epoch, and only if the follower cannot be elected.
    ///
    /// An empty log has no epoch to send, so the fetch has epoch 0. That diverges if the leader has
    /// records of a later epoch below the fetch offset, and the log then restarts at the first.
    ///
    /// Deviation: Kafka's follower sends no epoch. After an unclean election it joins the ISR without
    /// the records that the new leader has written below the follower's log start offset.
    pub(crate) fn validate_start_offset(&mut self, key: PartitionKey) {
        if let Some(Role::Follower(follower)) = self.partitions.get_mut(key).map(|it| &mut it.role)
        {
            follower.validated_start_offset = Some(0);
        }
    }
}

impl Partition {
    /// The epoch by which the leader validates this follower's fetch offset.
    pub(super) fn last_fetched_epoch(&self) -> Option<i32> {
        let latest = self.log.epochs().latest().map(|entry| entry.epoch);
        latest.or_else(|| self.has_unvalidated_start().then_some(0))
    }

    fn has_unvalidated_start(&self) -> bool {
        let validated = self.follower().and_then(|it| it.validated_start_offset);
        validated.is_some_and(|offset| offset < self.log.start_offset())
            && self.log.start_offset() == self.log.end_offset()
            && self.log.epochs().latest().is_none()
    }

    /// Notes what a response says about the log start offset, and returns its diverging epoch.
    pub(super) fn note_validation(
        &mut self,
        response: &FetchedPartition,
    ) -> Option<OffsetAndEpoch> {
        let mut diverging = response.diverging_epoch.filter(|it| it.epoch != -1);
        let validated = match (response.error, &mut diverging) {
            // After a crash, the first epoch of a Kafka leader can start below its log.
            (ErrorCode::None, Some(end)) if self.has_unvalidated_start() => {
                end.offset = end.offset.max(response.log_start_offset);
                Some(end.offset)
            }
            // A leader without epochs answers each fetch that has one with `OFFSET_OUT_OF_RANGE`.
            (ErrorCode::None, None) | (ErrorCode::OffsetOutOfRange, _) => None,
            _ => return diverging,
        };
        if let Role::Follower(follower) = &mut self.role {
            follower.validated_start_offset = validated;
        }
        diverging
    }
}
