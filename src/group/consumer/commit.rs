//! Which member may commit offsets.

use super::assignment::{CurrentAssignment, find};
use super::group::ConsumerGroup;
use crate::topic::TopicIdPartition;

/// Whether a member may commit an offset of this partition, if its request has this epoch.
///
/// In its present epoch it may commit any partition. A commit that was under way while the epoch
/// rose still counts for a partition that the member has had since then, or for longer (KIP-1251).
/// O(log partitions of the member).
///
/// ```
/// use kafka_coordination::group::{CurrentAssignment, OwnedPartition, may_commit};
/// use kafka_coordination::{TopicId, TopicIdPartition};
///
/// let partition = TopicIdPartition::new(TopicId::from_u128(1), 0);
/// let owned = OwnedPartition { partition, epoch: 5 };
/// let assigned = [owned].into_iter().collect();
/// let member = CurrentAssignment { epoch: 7, assigned, ..CurrentAssignment::NEW };
/// let epochs = [4, 5, 6, 7, 8].map(|epoch| may_commit(&member, epoch, partition));
/// assert_eq!(epochs, [false, true, true, true, false]);
/// ```
pub fn may_commit(member: &CurrentAssignment, epoch: i32, partition: TopicIdPartition) -> bool {
    let is_owned = || assignment_epoch(member, partition).is_some_and(|owned| owned <= epoch);
    epoch == member.epoch || epoch < member.epoch && is_owned()
}

/// The epoch at which a member got a partition that it has, or has to revoke.
pub(in crate::group) fn assignment_epoch(
    member: &CurrentAssignment,
    partition: TopicIdPartition,
) -> Option<i32> {
    let TopicIdPartition { topic_id, partition } = partition;
    let assigned = find(&member.assigned, topic_id, partition);
    assigned.or_else(|| find(&member.pending, topic_id, partition)).map(|owned| owned.epoch)
}

impl ConsumerGroup {
    /// Whether all regular expressions of members have their topics.
    pub(in crate::group) fn knows_topics(&self) -> bool {
        self.subscribed_regexes() == 0 || self.resolved() >= self.subscribed_regexes()
    }
}
