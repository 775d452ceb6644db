//! Reconciliation of a member's current assignment with its target assignment, and the validation
//! of offset commits.

use alloc::vec::Vec;
use core::iter;

use crate::group::modern::{AssignmentRecord, MemberState, STATIC_LEAVE_EPOCH, UnknownMemberState};
use crate::group::shared_list::SharedList;
use crate::topic::{TopicId, TopicIdPartition};

/// The input of [`reconcile`]: a member's target assignment, and the fields of its heartbeat.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "the inputs of a pure function")]
pub struct MemberTarget<'a> {
    /// The assignment epoch.
    pub epoch: i32,
    /// The member's target partitions, sorted.
    ///
    /// Deviation: the target is looked up by member id. Kafka looks it up by instance id, and finds
    /// none if the instance id is new.
    pub partitions: &'a [TopicIdPartition],
    /// Whether this request changed the member's subscription.
    pub has_new_subscription: bool,
    /// Whether the member subscribes to any topic, existing or not.
    pub is_subscribed: bool,
    /// The owned partitions of the request; `None` if that field is null.
    pub owned: Option<OwnedReport<'a>>,
}

/// Computes a member's next assignment for a heartbeat; `None` if it is unchanged. Kafka:
/// `CurrentAssignmentBuilder`.
///
/// A member first revokes the partitions that are not in its target, then moves to the assignment
/// epoch, then gains partitions as other members release them. So no partition has two owners, and
/// a member waits only for the owners of its target partitions.
///
/// `subscribes_to` returns whether a topic exists and the member subscribes to it; it is called
/// once for consecutive partitions of a topic. `is_free` returns whether no member owns a
/// partition. O(partitions of the member); allocates only the new assignment.
///
/// The host stores the result before it responds. It also removes a member whose session or rebalance
/// timeout has passed, or that member keeps its partitions. Calls for one group must not overlap,
/// also on different nodes, or two members get the same free partition.
///
/// ```
/// use kafka_coordination::group::{CurrentAssignment, MemberState, MemberTarget, reconcile};
/// use kafka_coordination::{TopicId, TopicIdPartition};
///
/// let orders = TopicId::from_u128(1);
/// let partitions = [0, 1].map(|index| TopicIdPartition::new(orders, index));
/// let target = MemberTarget {
///     epoch: 7,
///     partitions: &partitions,
///     has_new_subscription: false,
///     is_subscribed: true,
///     owned: Some(&[]),
/// };
/// // Another member still owns partition 1.
/// let is_free = |partition: TopicIdPartition| partition.partition != 1;
/// let member = reconcile(&CurrentAssignment::NEW, &target, |_| true, is_free)?;
/// let member = member.ok_or("it has moved")?;
/// assert_eq!((member.state, member.epoch), (MemberState::Unreleased, 7));
/// assert_eq!(member.assigned.len(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// [`UnknownMemberState`].
pub fn reconcile(
    member: &CurrentAssignment,
    target: &MemberTarget<'_>,
    subscribes_to: impl Fn(TopicId) -> bool,
    is_free: impl Fn(TopicIdPartition) -> bool,
) -> Result<Option<CurrentAssignment>, UnknownMemberState> {
    let cannot_advance = match member.state {
        MemberState::Stable => member.epoch == target.epoch,
        MemberState::Unrevoked => may_still_own(target.owned, &member.pending),
        MemberState::Unknown if target.owned.is_none_or(|owned| !owned.is_empty()) => {
            return Err(UnknownMemberState);
        }
        MemberState::Unreleased | MemberState::Unknown => false,
    };
    let next = match (cannot_advance, target.has_new_subscription) {
        (true, false) => None,
        (true, true) => revoke_unsubscribed(member, target, subscribes_to),
        (false, _) => Some(advance(member, target, subscribes_to, is_free)),
    };
    Ok(next.filter(|next| next != member))
}

/// How reconciliation changes a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    Kept,
    Revoked,
    Gained,
    /// The partition is in the target, but another member still owns it.
    Unreleased,
}

/// Computes the next step towards the target assignment.
fn advance(
    member: &CurrentAssignment,
    target: &MemberTarget<'_>,
    subscribes_to: impl Fn(TopicId) -> bool,
    is_free: impl Fn(TopicIdPartition) -> bool,
) -> CurrentAssignment {
    let is_free =
        |partition| is_free(partition) || find_owned(&member.pending, partition).is_some();
    let partitions_with = |kinds: &'static [Transition]| {
        let all = transitions(member, target, &subscribes_to, &is_free);
        all.filter_map(|(owned, transition)| kinds.contains(&transition).then_some(owned))
    };
    let revoked: Vec<OwnedPartition> = partitions_with(&[Transition::Revoked]).collect();
    if !revoked.is_empty() && may_still_own(target.owned, &revoked) {
        return CurrentAssignment {
            state: MemberState::Unrevoked,
            epoch: member.epoch,
            former_epoch: member.epoch,
            assigned: partitions_with(&[Transition::Kept]).collect(),
            pending: revoked.into(),
        };
    }
    let has_unreleased = partitions_with(&[Transition::Unreleased]).next().is_some();
    let assigned = if revoked.is_empty() && partitions_with(&[Transition::Gained]).next().is_none()
    {
        member.assigned.clone()
    } else {
        partitions_with(&[Transition::Kept, Transition::Gained]).collect()
    };
    CurrentAssignment {
        state: if has_unreleased { MemberState::Unreleased } else { MemberState::Stable },
        epoch: target.epoch,
        former_epoch: member.epoch,
        assigned,
        pending: SharedList::EMPTY,
    }
}

/// Yields the transition of each assigned or target partition, in sorted order.
fn transitions<'a>(
    member: &'a CurrentAssignment,
    target: &'a MemberTarget<'_>,
    subscribes_to: &'a impl Fn(TopicId) -> bool,
    is_free: &'a impl Fn(TopicIdPartition) -> bool,
) -> impl Iterator<Item = (OwnedPartition, Transition)> + 'a {
    let topics = target.partitions.chunk_by(|one, next| one.topic_id == next.topic_id);
    let subscribed =
        topics.filter(|topic| topic.first().is_some_and(|first| subscribes_to(first.topic_id)));
    let mut target_partitions = subscribed.flatten().copied().peekable();
    let mut assigned = member.assigned.iter().copied().peekable();
    let epoch = target.epoch;
    iter::from_fn(move || {
        let next = target_partitions.peek().copied();
        if let Some(owned) =
            assigned.next_if(|owned| next.is_none_or(|next| owned.partition <= next))
        {
            let kept = target_partitions.next_if_eq(&owned.partition);
            return Some((owned, kept.map_or(Transition::Revoked, |_| Transition::Kept)));
        }
        let partition = target_partitions.next()?;
        let transition =
            if is_free(partition) { Transition::Gained } else { Transition::Unreleased };
        Some((OwnedPartition { partition, epoch }, transition))
    })
}

/// Revokes the partitions of topics that the member no longer subscribes to, without waiting for a
/// new target assignment.
fn revoke_unsubscribed(
    member: &CurrentAssignment,
    target: &MemberTarget<'_>,
    subscribes_to: impl Fn(TopicId) -> bool,
) -> Option<CurrentAssignment> {
    let topics =
        || member.assigned.chunk_by(|one, next| one.partition.topic_id == next.partition.topic_id);
    let is_kept = |topic: &&[OwnedPartition]| {
        topic.first().is_some_and(|first| subscribes_to(first.partition.topic_id))
    };
    let mut pending: Vec<OwnedPartition> =
        topics().filter(|topic| !is_kept(topic)).flatten().copied().collect();
    // A member that subscribes to nothing gets a new assignment even if it owns nothing.
    if pending.is_empty() && (target.is_subscribed || !member.pending.is_empty()) {
        return None;
    }
    pending.extend(&member.pending);
    pending.sort_unstable();
    let must_revoke = !pending.is_empty() && may_still_own(target.owned, &pending);
    let (state, pending) = if must_revoke {
        (MemberState::Unrevoked, pending.into())
    } else {
        (member.state, member.pending.clone())
    };
    Some(CurrentAssignment {
        state,
        epoch: member.epoch,
        former_epoch: member.epoch,
        assigned: topics().filter(is_kept).flatten().copied().collect(),
        pending,
    })
}

/// A partition that a member owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct OwnedPartition {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The epoch at which the partition was assigned. Offset commits with an older member epoch are
    /// rejected.
    pub epoch: i32,
}

/// A member's current assignment: the value of its `ConsumerGroupCurrentMemberAssignment` record.
///
/// Both lists are sorted and without duplicates, and they are disjoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct CurrentAssignment {
    /// The reconciliation state.
    pub state: MemberState,
    /// The member epoch; -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// The previous member epoch.
    #[doc(alias = "PreviousMemberEpoch")]
    pub former_epoch: i32,
    /// The assigned partitions.
    pub assigned: SharedList<OwnedPartition>,
    /// The partitions pending revocation, which the member still owns.
    #[doc(alias = "PartitionsPendingRevocation")]
    pub pending: SharedList<OwnedPartition>,
}

impl CurrentAssignment {
    /// The assignment of a member that has just joined.
    pub const NEW: Self = Self {
        state: MemberState::Stable,
        epoch: 0,
        former_epoch: -1,
        assigned: SharedList::EMPTY,
        pending: SharedList::EMPTY,
    };

    /// All owned partitions: the assigned partitions, then the partitions pending revocation.
    pub fn owned(&self) -> impl Iterator<Item = &OwnedPartition> {
        self.assigned.iter().chain(&self.pending)
    }
}

impl AssignmentRecord for CurrentAssignment {
    fn initial() -> &'static Self {
        static INITIAL: CurrentAssignment = CurrentAssignment::NEW;
        &INITIAL
    }

    fn state(&self) -> MemberState {
        self.state
    }

    fn epoch(&self) -> i32 {
        self.epoch
    }

    fn previous_epoch(&self) -> i32 {
        self.former_epoch
    }

    fn for_static_rejoin(&self) -> Self {
        Self { epoch: 0, former_epoch: 0, ..self.clone() }
    }

    fn for_static_leave(&self) -> Self {
        let assigned = self.assigned.iter().map(|owned| OwnedPartition { epoch: 0, ..*owned });
        Self {
            epoch: STATIC_LEAVE_EPOCH,
            assigned: assigned.collect(),
            pending: SharedList::EMPTY,
            ..*self
        }
    }
}

/// The owned partitions that a heartbeat reports (`TopicPartitions`), by topic and in any order.
pub type OwnedReport<'a> = &'a [(TopicId, &'a [i32])];

/// Finds a partition in a sorted list.
pub(super) fn find_owned(
    owned: &[OwnedPartition],
    key: TopicIdPartition,
) -> Option<&OwnedPartition> {
    let index = owned.binary_search_by(|owned| owned.partition.cmp(&key));
    owned.get(index.ok()?)
}

/// Whether the client may still own a partition of `owned`: `report` lists one, or is null.
pub(super) fn may_still_own(report: Option<OwnedReport<'_>>, owned: &[OwnedPartition]) -> bool {
    let reports_owned = |&(topic, partitions): &(TopicId, &[i32])| {
        partitions.iter().any(|&it| find_owned(owned, TopicIdPartition::new(topic, it)).is_some())
    };
    report.is_none_or(|report| report.iter().any(reports_owned))
}

/// Whether a member may commit an offset for `partition` with the member epoch `epoch`.
///
/// With its current epoch a member may commit any partition. A commit that raced an epoch bump has
/// an older epoch, which is valid for partitions that were assigned at or before that epoch
/// (KIP-1251). O(log partitions of the member).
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
#[must_use = "the offset may be stored only if this is `true`"]
pub fn may_commit(member: &CurrentAssignment, epoch: i32, partition: TopicIdPartition) -> bool {
    let is_owned = || assignment_epoch(member, partition).is_some_and(|since| since <= epoch);
    epoch == member.epoch || epoch < member.epoch && is_owned()
}

/// The epoch at which a partition was assigned, if it is assigned or pending revocation.
pub(in crate::group) fn assignment_epoch(
    member: &CurrentAssignment,
    partition: TopicIdPartition,
) -> Option<i32> {
    let assigned = find_owned(&member.assigned, partition);
    assigned.or_else(|| find_owned(&member.pending, partition)).map(|owned| owned.epoch)
}
