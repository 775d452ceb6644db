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

/// For members with the same topics.
pub(super) fn assign_homogeneous(group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
    let members = group.members;
    let Some(first) = members.get(..1) else { return Ok(GroupAssignment::default()) };
    let mut owners = Owners::new(group.topics, &count_subscribers(group.topics, first)?);
    let share = owners.len() / members.len();
    // So many members get one partition more.
    let mut extra = owners.len() % members.len();
    let mut sizes = vec![share; members.len()];
    let mut surplus = Vec::new();
    let mut waiting = Vec::new();
    for ((index, member), size) in (0..).zip(members).zip(&mut sizes) {
        let most = share + usize::from(extra > 0);
        let owned = keep(&mut owners, index, member.owned, most, &mut surplus);
        // A member that does not need an extra partition leaves it to a later one that may use it
        // already, unless only as many members are left as there are extras.
        if extra > 0 && (owned > share || members.len() - index as usize <= extra) {
            *size += 1;
            extra -= 1;
        }
        if owned < *size {
            waiting.push((index, *size - owned));
        }
    }
    fill(owners.all(), &waiting, &surplus);
    Ok(owners.into_assignment(sizes))
}

/// Returns how many partitions a member keeps: the first that it owns, up to `most`. The indexes of
/// the others go to `surplus`.
fn keep(
    owners: &mut Owners,
    member: u32,
    owned: &[(u32, &[i32])],
    most: usize,
    surplus: &mut Vec<usize>,
) -> usize {
    let mut room = most;
    for &(topic, partitions) in owned {
        let Some((start, owners)) = owners.of_topic(topic) else { continue };
        for &partition in partitions {
            let Some(partition) = claim(owners, partition, member) else { continue };
            match room {
                0 => surplus.push(start + partition),
                _ => room -= 1,
            }
        }
    }
    most - room
}

/// Gives each waiting member as many partitions as it has room for: first the free ones in order,
/// then the surplus of others.
fn fill(owners: &mut [u32], waiting: &[(u32, usize)], surplus: &[usize]) {
    let room: usize = waiting.iter().map(|&(_, room)| room).sum();
    let mut least_loaded = waiting.iter().flat_map(|&(member, room)| iter::repeat_n(member, room));
    // The count ends the search at the last free partition.
    let free = owners.iter_mut().filter(|owner| **owner == NO_OWNER).take(room - surplus.len());
    for (owner, receiver) in free.zip(&mut least_loaded) {
        *owner = receiver;
    }
    for (&index, receiver) in surplus.iter().zip(least_loaded) {
        if let Some(owner) = owners.get_mut(index) {
            *owner = receiver;
        }
    }
}

/// How often all topics are balanced. Long chains of half-shared subscriptions may stay uneven by
/// two then; the next assignment goes on.
const ROUNDS: usize = 16;

/// For members whose topics may differ.
pub(super) fn assign_heterogeneous(
    group: &GroupSpec<'_>,
) -> Result<GroupAssignment, AssignorError> {
    let subscribers = Subscribers::new(group)?;
    let mut owners = Owners::new(group.topics, &subscribers.counts);
    let sizes = keep_subscribed(group, &subscribers, &mut owners);
    let has_free = sizes.iter().sum::<usize>() < owners.len();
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
    if has_free {
        for topic in &mut topics {
            balancer.give_out(topic.subscribers, topic.owners);
        }
    }

    // The topic that was changed last: when it is reached again, nothing has moved since.
    let mut last = None;
    'rounds: for _ in 0..ROUNDS {
        for (index, topic) in topics.iter_mut().enumerate() {
            if last == Some(index) {
                break 'rounds;
            }
            if balancer.balance(topic.subscribers, topic.owners) || last.is_none() {
                last = Some(index);
            }
        }
    }
    let sizes = balancer.into_sizes();
    Ok(owners.into_assignment(sizes))
}

/// Members keep what they own of the topics that they subscribe to. Returns how many partitions
/// each has.
fn keep_subscribed(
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
    /// Topics with more partitions for each subscriber come first, then those with fewer
    /// subscribers, then those with lower ids.
    fn compare(&self, other: &Self) -> Ordering {
        let counts = |topic: &Self| (topic.owners.len() as u64, topic.subscribers.len() as u64);
        let (partitions, subscribers) = counts(self);
        let (other_partitions, other_subscribers) = counts(other);
        (other_partitions * subscribers)
            .cmp(&(partitions * other_subscribers))
            .then(subscribers.cmp(&other_subscribers))
            .then_with(|| as_java(self.spec.id).cmp(&as_java(other.spec.id)))
    }
}

/// An id as Java compares it: two signed halves.
fn as_java(id: TopicId) -> (i64, i64) {
    let (high, low) = Uuid::from(id).as_u64_pair();
    (high.cast_signed(), low.cast_signed())
}
