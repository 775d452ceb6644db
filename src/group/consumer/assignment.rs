//! What a member owns, and how far it has come on the way to its target.

use crate::group::shared_list::SharedList;
use crate::topic::{TopicId, TopicIdPartition};

/// How far a member has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(
    clippy::exhaustive_enums,
    reason = "Kafka's states, and one for all that later versions add"
)]
pub enum MemberState {
    /// It has all that it may have of the target of its epoch.
    #[default]
    Stable,
    /// It has to revoke partitions, and stays in its epoch until it has. Kafka:
    /// `UNREVOKED_PARTITIONS`.
    Unrevoked,
    /// It is in the new epoch, and other members still own some of its partitions. Kafka:
    /// `UNRELEASED_PARTITIONS`.
    Unreleased,
    /// A later version of Kafka wrote the record.
    Unknown,
}

impl MemberState {
    /// The state with this number in a record.
    pub const fn from_number(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }

    /// Its number in a record.
    pub const fn number(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }
}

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

/// The partitions that a client owns, by its request: the partitions of each topic, in any order.
pub type OwnedReport<'a> = &'a [(TopicId, &'a [i32])];

/// A partition in a list that is in order.
pub(super) fn find(
    owned: &[OwnedPartition],
    topic_id: TopicId,
    partition: i32,
) -> Option<&OwnedPartition> {
    let wanted = TopicIdPartition { topic_id, partition };
    let place = owned.binary_search_by(|owned| owned.partition.cmp(&wanted));
    owned.get(place.ok()?)
}

/// Whether a client may still use one of these partitions: the request has one, or has no list.
pub(super) fn may_hold(report: Option<OwnedReport<'_>>, owned: &[OwnedPartition]) -> bool {
    let holds = |&(topic, partitions): &(TopicId, &[i32])| {
        partitions.iter().any(|&partition| find(owned, topic, partition).is_some())
    };
    report.is_none_or(|report| report.iter().any(holds))
}
