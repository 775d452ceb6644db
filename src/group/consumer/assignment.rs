//! What a member owns and shall own, and which offsets it may commit.

use crate::group::modern::{AWAY, AssignmentRecord, MemberState};
use crate::group::shared_list::SharedList;
use crate::topic::{TopicId, TopicIdPartition};

/// A partition that a member owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "all that the record holds")]
pub struct OwnedPartition {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The epoch at which the member got it. Commits of offsets with an older one are refused.
    pub epoch: i32,
}

/// What a member owns: the value of its `ConsumerGroupCurrentMemberAssignment` record.
///
/// The partitions of each list are in order, each once, and none is in both.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "all that the record holds")]
pub struct CurrentAssignment {
    /// How far it has come.
    pub state: MemberState,
    /// The epoch of the target assignment that it has moved to; -2 for a static member that is
    /// away.
    pub epoch: i32,
    /// The epoch before its last move.
    pub former_epoch: i32,
    /// What it may use.
    pub assigned: SharedList<OwnedPartition>,
    /// The partitions that it has to revoke. It still owns them.
    pub pending: SharedList<OwnedPartition>,
}

impl CurrentAssignment {
    /// That of a member that has just joined.
    pub const NEW: Self = Self {
        state: MemberState::Stable,
        epoch: 0,
        former_epoch: -1,
        assigned: SharedList::EMPTY,
        pending: SharedList::EMPTY,
    };

    /// Everything that it owns: what it may use, then what it has to revoke.
    pub fn owned(&self) -> impl Iterator<Item = &OwnedPartition> {
        self.assigned.iter().chain(&self.pending)
    }
}

impl AssignmentRecord for CurrentAssignment {
    fn blank() -> &'static Self {
        static BLANK: CurrentAssignment = CurrentAssignment::NEW;
        &BLANK
    }

    fn state(&self) -> MemberState {
        self.state
    }

    fn epoch(&self) -> i32 {
        self.epoch
    }

    fn former_epoch(&self) -> i32 {
        self.former_epoch
    }

    fn for_replacement(&self) -> Self {
        Self { epoch: 0, former_epoch: 0, ..self.clone() }
    }

    fn for_absence(&self) -> Self {
        let assigned = self.assigned.iter().map(|owned| OwnedPartition { epoch: 0, ..*owned });
        Self { epoch: AWAY, assigned: assigned.collect(), pending: SharedList::EMPTY, ..*self }
    }
}

/// The partitions that a client owns, by its request: the partitions of each topic, in any order.
pub type OwnedReport<'a> = &'a [(TopicId, &'a [i32])];

/// A partition in a list that is in order.
pub(super) fn find(
    owned: &[OwnedPartition],
    topic_id: TopicId,
    partition: i32,
) -> Option<&OwnedPartition> {
    let wanted = TopicIdPartition { topic_id, partition };
    let index = owned.binary_search_by(|owned| owned.partition.cmp(&wanted));
    owned.get(index.ok()?)
}

/// Whether a client may still use one of these partitions: the request has one, or has no list.
pub(super) fn may_hold(report: Option<OwnedReport<'_>>, owned: &[OwnedPartition]) -> bool {
    let holds = |&(topic, partitions): &(TopicId, &[i32])| {
        partitions.iter().any(|&partition| find(owned, topic, partition).is_some())
    };
    report.is_none_or(|report| report.iter().any(holds))
}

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
