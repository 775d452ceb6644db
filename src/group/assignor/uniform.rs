//! The uniform assignor.

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::iter;
use uuid::Uuid;

use super::balance::Balancer;
use super::owners::{MemberSet, NO_OWNER, Owners, Subscribers, claim, count_subscribers};
use super::{AssignorError, GroupAssignment, GroupSpec, TopicSpec};
use crate::sort::sort_by;
use crate::topic::TopicId;

/// Assigns partitions when all members subscribe to the same topics.
pub(super) fn assign_homogeneous(group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
    let members = group.members;
    let Some(first) = members.get(..1) else { return Ok(GroupAssignment::default()) };
    let mut owners = Owners::new(group.topics, &count_subscribers(group.topics, first)?);
    let min_quota = owners.len() / members.len();
    // The number of members that get one extra partition.
    let mut extra = owners.len() % members.len();
    let mut sizes = vec![min_quota; members.len()];
    let mut over_quota = Vec::new();
    let mut unfilled = Vec::new();
    for ((index, member), size) in (0..).zip(members).zip(&mut sizes) {
        let quota = min_quota + usize::from(extra > 0);
        let owned = retain_owned(&mut owners, index, member.owned, quota, &mut over_quota);
        // A member that does not already own an extra partition leaves it to a later member that
        // may own one, unless every remaining member has to take an extra partition.
        if extra > 0 && (owned > min_quota || members.len() - index as usize <= extra) {
            *size += 1;
            extra -= 1;
        }
        if owned < *size {
            unfilled.push((index, *size - owned));
        }
    }
    assign_remaining(&mut owners.owners, &unfilled, &over_quota);
    Ok(owners.into_assignment(sizes))
}

/// Retains the first `quota` partitions that a member owns, and returns how many it retains. The
/// indexes of its other partitions are pushed to `over_quota`.
fn retain_owned(
    owners: &mut Owners,
    member: u32,
    owned: &[(u32, &[i32])],
    quota: usize,
    over_quota: &mut Vec<usize>,
) -> usize {
    let mut remaining = quota;
    for &(topic, partitions) in owned {
        let Some((start, owners)) = owners.of_topic(topic) else { continue };
        for &partition in partitions {
            let Some(partition) = claim(owners, partition, member) else { continue };
            match remaining {
                0 => over_quota.push(start + partition),
                _ => remaining -= 1,
            }
        }
    }
    quota - remaining
}

/// Fills each member in `unfilled` up to its quota: first with the unassigned partitions in order,
/// then with the partitions that other members own over their quota.
fn assign_remaining(owners: &mut [u32], unfilled: &[(u32, usize)], over_quota: &[usize]) {
    let needed: usize = unfilled.iter().map(|&(_, count)| count).sum();
    let mut receivers = unfilled.iter().flat_map(|&(member, count)| iter::repeat_n(member, count));
    // `take` ends the search at the last unassigned partition.
    let unassigned =
        owners.iter_mut().filter(|owner| **owner == NO_OWNER).take(needed - over_quota.len());
    for (owner, receiver) in unassigned.zip(&mut receivers) {
        *owner = receiver;
    }
    for (&index, receiver) in over_quota.iter().zip(receivers) {
        if let Some(owner) = owners.get_mut(index) {
            *owner = receiver;
        }
    }
}

/// The maximum number of balancing passes over all topics. With long chains of overlapping
/// subscriptions, partition counts may still differ by two afterwards. The next assignment
/// continues the balancing.
const MAX_BALANCE_ROUNDS: usize = 16;

/// Assigns partitions when the members' subscriptions may differ.
pub(super) fn assign_heterogeneous(
    group: &GroupSpec<'_>,
) -> Result<GroupAssignment, AssignorError> {
    let subscribers = Subscribers::new(group)?;
    let mut owners = Owners::new(group.topics, &subscribers.counts);
    let sizes = retain_subscribed(group, &subscribers, &mut owners);
    let has_unassigned = sizes.iter().sum::<usize>() < owners.len();
    let mut balancer = Balancer::new(sizes);

    let mut topics = Vec::with_capacity(group.topics.len());
    for ((spec, subscribers), owners) in
        group.topics.iter().zip(subscribers.by_topic()).zip(owners.by_topic())
    {
        if subscribers.len() > 0 {
            topics.push(Topic { spec, subscribers, owners });
        }
    }
    sort_by(&mut topics, Topic::compare);
    if has_unassigned {
        for topic in &mut topics {
            balancer.assign_unassigned(topic.subscribers, topic.owners);
        }
    }

    // The last topic in which a partition moved. The loop ends when it reaches that topic again.
    let mut last_changed = None;
    'rounds: for _ in 0..MAX_BALANCE_ROUNDS {
        for (index, topic) in topics.iter_mut().enumerate() {
            if last_changed == Some(index) {
                break 'rounds;
            }
            if balancer.balance(topic.subscribers, topic.owners) || last_changed.is_none() {
                last_changed = Some(index);
            }
        }
    }
    let sizes = balancer.into_sizes();
    Ok(owners.into_assignment(sizes))
}

/// Lets members keep the partitions that they own of topics that they still subscribe to. Returns
/// each member's partition count.
fn retain_subscribed(
    group: &GroupSpec<'_>,
    subscribers: &Subscribers,
    owners: &mut Owners,
) -> Vec<usize> {
    let cursors = subscribers.by_topic().map(MemberSet::cursor);
    let mut topics: Vec<_> = cursors.zip(owners.by_topic()).collect();
    let sizes = group.members.iter().zip(0..).map(|(member, index)| {
        let mut size = 0;
        for &(topic, partitions) in member.owned {
            if let Some((subscribers, owners)) = topics.get_mut(topic as usize)
                && subscribers.seek(index)
            {
                size += partitions
                    .iter()
                    .filter_map(|&partition| claim(owners, partition, index))
                    .count();
            }
        }
        size
    });
    sizes.collect()
}

/// A topic that has subscribers.
struct Topic<'a> {
    spec: &'a TopicSpec,
    subscribers: MemberSet<'a>,
    owners: &'a mut [u32],
}

impl Topic<'_> {
    /// Orders topics by partitions per subscriber, descending, then by subscriber count, then by
    /// topic id.
    fn compare(&self, other: &Self) -> Ordering {
        let counts = |topic: &Self| (topic.owners.len() as u64, topic.subscribers.len() as u64);
        let (partitions, subscribers) = counts(self);
        let (other_partitions, other_subscribers) = counts(other);
        (other_partitions * subscribers)
            .cmp(&(partitions * other_subscribers))
            .then(subscribers.cmp(&other_subscribers))
            .then_with(|| java_sort_key(self.spec.id).cmp(&java_sort_key(other.spec.id)))
    }
}

/// Returns the sort key of Java's `Uuid`: two signed halves.
fn java_sort_key(id: TopicId) -> (i64, i64) {
    let (high, low) = Uuid::from(id).as_u64_pair();
    (high.cast_signed(), low.cast_signed())
}
