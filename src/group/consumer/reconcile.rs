//! One member's way from what it owns to what it shall own.

use alloc::vec::Vec;
use core::iter;

use super::assignment::{CurrentAssignment, OwnedPartition, OwnedReport, find, may_hold};
use crate::group::modern::{MemberState, UnknownMemberState};
use crate::group::shared_list::SharedList;
use crate::topic::{TopicId, TopicIdPartition};

/// A member's target, and what its request contains.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "a kernel's inputs")]
pub struct MemberTarget<'a> {
    /// The epoch for which the target assignment was made.
    pub epoch: i32,
    /// The member's part of the target, in order.
    ///
    /// Deviation: it is found by the member's id. Kafka looks for it by instance id, and finds none
    /// if that is new.
    pub partitions: &'a [TopicIdPartition],
    /// Whether this request has changed what the member subscribes to.
    pub has_new_subscription: bool,
    /// Whether the member subscribes to any topic, existing or not.
    pub is_subscribed: bool,
    /// The owned partitions of the request; `None` if that field is null.
    pub owned: Option<OwnedReport<'a>>,
}

/// What a member becomes with its next heartbeat; `None` if it stays what it is. Kafka:
/// `CurrentAssignmentBuilder`.
///
/// A member first revokes what it must, then moves to the epoch of the target, then gets what other
/// members have released. So no partition has two owners, and no member waits for another that it
/// does not need.
///
/// `reads` returns whether the member subscribes to a topic that exists; it is called once for each
/// run of partitions of a topic. `is_free` returns whether no member owns a partition. O(partitions
/// of the member); allocates only what the member becomes.
///
/// ```
/// use kafka_coordination::group::{CurrentAssignment, MemberState, MemberTarget, reconcile};
/// use kafka_coordination::{TopicId, TopicIdPartition};
///
/// let orders = TopicId::from_u128(1);
/// let partitions = [0, 1].map(|number| TopicIdPartition::new(orders, number));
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
    reads: impl Fn(TopicId) -> bool,
    is_free: impl Fn(TopicIdPartition) -> bool,
) -> Result<Option<CurrentAssignment>, UnknownMemberState> {
    let stays = match member.state {
        MemberState::Stable => member.epoch == target.epoch,
        MemberState::Unrevoked => may_hold(target.owned, &member.pending),
        MemberState::Unknown if target.owned.is_none_or(|owned| !owned.is_empty()) => {
            return Err(UnknownMemberState);
        }
        MemberState::Unreleased | MemberState::Unknown => false,
    };
    let next = match (stays, target.has_new_subscription) {
        (true, false) => None,
        (true, true) => trim(member, target, reads),
        (false, _) => Some(advance(member, target, reads, is_free)),
    };
    Ok(next.filter(|next| next != member))
}

/// What becomes of a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    Kept,
    Revoked,
    Gained,
    /// Another member owns it.
    Unreleased,
}

/// The next step towards the target.
fn advance(
    member: &CurrentAssignment,
    target: &MemberTarget<'_>,
    reads: impl Fn(TopicId) -> bool,
    is_free: impl Fn(TopicIdPartition) -> bool,
) -> CurrentAssignment {
    let is_free = |wanted: TopicIdPartition| {
        is_free(wanted) || find(&member.pending, wanted.topic_id, wanted.partition).is_some()
    };
    let those = |kinds: &'static [Transition]| {
        let all = transitions(member, target, &reads, &is_free);
        all.filter_map(|(owned, transition)| kinds.contains(&transition).then_some(owned))
    };
    let revoked: Vec<OwnedPartition> = those(&[Transition::Revoked]).collect();
    if !revoked.is_empty() && may_hold(target.owned, &revoked) {
        return CurrentAssignment {
            state: MemberState::Unrevoked,
            epoch: member.epoch,
            former_epoch: member.epoch,
            assigned: those(&[Transition::Kept]).collect(),
            pending: revoked.into(),
        };
    }
    let waits = those(&[Transition::Unreleased]).next().is_some();
    let assigned = if revoked.is_empty() && those(&[Transition::Gained]).next().is_none() {
        member.assigned.clone()
    } else {
        those(&[Transition::Kept, Transition::Gained]).collect()
    };
    CurrentAssignment {
        state: if waits { MemberState::Unreleased } else { MemberState::Stable },
        epoch: target.epoch,
        former_epoch: member.epoch,
        assigned,
        pending: SharedList::EMPTY,
    }
}

/// What becomes of each partition that the member owns or shall own, in order.
fn transitions<'a>(
    member: &'a CurrentAssignment,
    target: &'a MemberTarget<'_>,
    reads: &'a impl Fn(TopicId) -> bool,
    is_free: &'a impl Fn(TopicIdPartition) -> bool,
) -> impl Iterator<Item = (OwnedPartition, Transition)> + 'a {
    let topics = target.partitions.chunk_by(|one, next| one.topic_id == next.topic_id);
    let read = topics.filter(|topic| topic.first().is_some_and(|first| reads(first.topic_id)));
    let mut wanted = read.flatten().copied().peekable();
    let mut assigned = member.assigned.iter().copied().peekable();
    let epoch = target.epoch;
    iter::from_fn(move || {
        let next = wanted.peek().copied();
        if let Some(owned) =
            assigned.next_if(|owned| next.is_none_or(|next| owned.partition <= next))
        {
            let is_wanted = wanted.next_if_eq(&owned.partition).is_some();
            return Some((owned, if is_wanted { Transition::Kept } else { Transition::Revoked }));
        }
        let partition = wanted.next()?;
        let transition =
            if is_free(partition) { Transition::Gained } else { Transition::Unreleased };
        Some((OwnedPartition { partition, epoch }, transition))
    })
}

/// Takes away the topics that the member does not subscribe to any more, at once and whatever the
/// target is.
fn trim(
    member: &CurrentAssignment,
    target: &MemberTarget<'_>,
    reads: impl Fn(TopicId) -> bool,
) -> Option<CurrentAssignment> {
    let topics =
        || member.assigned.chunk_by(|one, next| one.partition.topic_id == next.partition.topic_id);
    let is_read = |topic: &&[OwnedPartition]| {
        topic.first().is_some_and(|first| reads(first.partition.topic_id))
    };
    let mut pending: Vec<OwnedPartition> =
        topics().filter(|topic| !is_read(topic)).flatten().copied().collect();
    // A member that subscribes to nothing moves even if it has nothing.
    if pending.is_empty() && (target.is_subscribed || !member.pending.is_empty()) {
        return None;
    }
    pending.extend(&member.pending);
    pending.sort_unstable();
    let must_revoke = !pending.is_empty() && may_hold(target.owned, &pending);
    let (state, pending) = if must_revoke {
        (MemberState::Unrevoked, pending.into())
    } else {
        (member.state, member.pending.clone())
    };
    Some(CurrentAssignment {
        state,
        epoch: member.epoch,
        former_epoch: member.epoch,
        assigned: topics().filter(is_read).flatten().copied().collect(),
        pending,
    })
}
