//! The uniform assignor for members whose topics may differ.

use alloc::vec::Vec;
use core::cmp::Ordering;
use uuid::Uuid;

use super::balance::Balancer;
use super::owners::{Owners, claim};
use super::subscribers::{MemberSet, Subscribers};
use super::{AssignorError, GroupAssignment, GroupSpec, TopicSpec};
use crate::topic::TopicId;

/// How often all topics are balanced. Long chains of half-shared subscriptions may stay uneven by
/// two then; the next assignment goes on.
const ROUNDS: usize = 16;

pub(super) fn assign(group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
    let subscribers = Subscribers::new(group)?;
    let mut owners = Owners::new(group.topics, subscribers.counts());
    let sizes = keep(group, &subscribers, &mut owners);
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
    topics.sort_by(Topic::compare);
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
fn keep(group: &GroupSpec<'_>, subscribers: &Subscribers, owners: &mut Owners) -> Vec<usize> {
    let cursors = subscribers.by_topic().map(MemberSet::cursor);
    let mut topics: Vec<_> = cursors.zip(owners.by_topic()).collect();
    let sizes = group.members.iter().zip(0..).map(|(member, number)| {
        let mut size = 0;
        for &(topic, partitions) in member.owned {
            if let Some((subscribers, owners)) = topics.get_mut(topic as usize)
                && subscribers.seek(number)
            {
                size += partitions
                    .iter()
                    .filter_map(|&partition| claim(owners, partition, number))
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
