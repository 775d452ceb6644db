//! A reference model of Kafka's assignors, on `Vec`s and without optimizations.

use kafka_coordination::group::assignor::Subscriptions;
use std::collections::BTreeSet;
use uuid::Uuid;

use super::{Group, MemberPartitions, partitions_of};

pub(super) struct UniformResult {
    pub(super) assignments: Vec<MemberPartitions>,
    /// False if balancing stopped at the iteration limit.
    pub(super) has_converged: bool,
}

/// Returns each member's owned partitions, and the unassigned partitions. A partition belongs to
/// the first subscriber that lists it.
pub(super) fn owned_and_unassigned(group: &Group) -> (Vec<MemberPartitions>, MemberPartitions) {
    let mut unassigned = BTreeSet::from_iter(group.all_partitions());
    let owned = group.members.iter().map(|member| {
        let listed = member.owned.iter().copied();
        listed.filter(|pair| member.topics.contains(&pair.0) && unassigned.remove(pair)).collect()
    });
    (owned.collect(), unassigned.into_iter().collect())
}

pub(super) fn uniform(group: &Group) -> UniformResult {
    let mut result = match group.subscriptions {
        Subscriptions::Same => {
            UniformResult { assignments: homogeneous(group), has_converged: true }
        }
        Subscriptions::Mixed => heterogeneous(group),
    };
    for assignment in &mut result.assignments {
        assignment.sort_unstable();
    }
    result
}

fn homogeneous(group: &Group) -> Vec<MemberPartitions> {
    let (mut assignments, mut unassigned) = owned_and_unassigned(group);
    let (partitions, members) = (group.all_partitions().len(), assignments.len().max(1));
    let (min_quota, mut extra_partitions) = (partitions / members, partitions % members);
    let mut capacities = Vec::new();
    for (index, assignment) in assignments.iter_mut().enumerate() {
        let mut has_extra = extra_partitions > 0;
        let mut capacity = min_quota + usize::from(has_extra);
        unassigned.extend(assignment.split_off(capacity.min(assignment.len())));
        capacity -= assignment.len();
        if capacity > 0 && has_extra && members - index > extra_partitions {
            capacity -= 1;
            has_extra = false;
        }
        capacities.push(capacity);
        extra_partitions -= usize::from(has_extra);
    }
    for (assignment, capacity) in assignments.iter_mut().zip(capacities) {
        assignment.extend(unassigned.drain(..capacity));
    }
    assignments
}

fn heterogeneous(group: &Group) -> UniformResult {
    let (mut assignments, unassigned) = owned_and_unassigned(group);
    let sort_key = |topic: u32| {
        let (spec, subscribers) = (group.topics[topic as usize], group.subscribers(topic).len());
        let ratio = f64::from(spec.partitions.unwrap()) / f64::from(subscribers as u32);
        let (high_bits, low_bits) = Uuid::from(spec.id).as_u64_pair();
        (-ratio, subscribers, high_bits as i64, low_bits as i64)
    };
    let mut topics = Vec::from_iter(group.subscribed());
    topics.sort_by(|&one, &other| sort_key(one).partial_cmp(&sort_key(other)).unwrap());
    for &topic in &topics {
        let by_load = subscribers_by_load(group, topic, &assignments);
        for partition in partitions_of(&unassigned, topic) {
            let least_loaded =
                *by_load.iter().min_by_key(|&&member| assignments[member].len()).unwrap();
            assignments[least_loaded].push((topic, partition));
        }
    }
    topics.retain(|&topic| group.subscribers(topic).len() > 1);
    let mut last_rebalanced_topic = None;
    for topic in topics.repeat(16) {
        if last_rebalanced_topic == Some(topic) {
            return UniformResult { assignments, has_converged: true };
        }
        let before = assignments.clone();
        balance(topic, subscribers_by_load(group, topic, &assignments), &mut assignments);
        if assignments != before || last_rebalanced_topic.is_none() {
            last_rebalanced_topic = Some(topic);
        }
    }
    UniformResult { assignments, has_converged: topics.is_empty() }
}

fn subscribers_by_load(group: &Group, topic: u32, assignments: &[MemberPartitions]) -> Vec<usize> {
    let mut by_load = group.subscribers(topic);
    by_load.sort_by_key(|&member| (assignments[member].len(), member));
    by_load
}

fn balance(topic: u32, mut by_load: Vec<usize>, assignments: &mut [MemberPartitions]) {
    let size = |assignment: &MemberPartitions| assignment.len() as i64;
    let (least, most) =
        (size(&assignments[by_load[0]]), size(&assignments[by_load[by_load.len() - 1]]));
    if most - least <= 1 {
        return;
    }
    let mut owned_by_member: Vec<_> = assignments
        .iter()
        .map(|assignment| BTreeSet::from_iter(partitions_of(assignment, topic)))
        .collect();
    let (mut min_load, mut least_loaded_end, mut next_least_loaded) = (least - 1, 0, 0);
    let (mut max_load, mut most_loaded_start, mut most_loaded_end) =
        (most + 1, by_load.len(), by_load.len());
    let mut next_most_loaded = by_load.len() as isize - 1;
    while max_load - min_load > 1 {
        let (most_loaded, partition) = loop {
            if next_most_loaded < most_loaded_start as isize {
                if most_loaded_end <= most_loaded_start && most_loaded_start > 0 {
                    max_load = size(&assignments[by_load[most_loaded_start - 1]]);
                } else {
                    max_load -= 1;
                }
                while most_loaded_start > 0
                    && size(&assignments[by_load[most_loaded_start - 1]]) == max_load
                {
                    most_loaded_start -= 1;
                }
                next_most_loaded = most_loaded_end as isize - 1;
            }
            let Ok(index) = usize::try_from(next_most_loaded) else { return };
            next_most_loaded -= 1;
            if let Some(partition) = owned_by_member[by_load[index]].pop_last() {
                break (by_load[index], partition);
            }
            by_load.swap(index, most_loaded_end - 1);
            most_loaded_end -= 1;
        };
        if next_least_loaded >= least_loaded_end {
            min_load += 1;
            while least_loaded_end < by_load.len()
                && size(&assignments[by_load[least_loaded_end]]) == min_load
            {
                least_loaded_end += 1;
            }
            next_least_loaded = 0;
        }
        let least_loaded = by_load[next_least_loaded];
        next_least_loaded += 1;
        if max_load - min_load > 1 {
            assignments[most_loaded].retain(|&pair| pair != (topic, partition));
            assignments[least_loaded].push((topic, partition));
        }
    }
}

/// The subscribers of a topic: static members by instance id, then the others by member id.
pub(super) fn range_order(group: &Group, topic: u32) -> Vec<usize> {
    let mut order = group.subscribers(topic);
    order.sort_by_cached_key(|&index| {
        let member = &group.members[index];
        let name = member.instance_id.as_ref().unwrap_or(&member.id);
        (member.instance_id.is_none(), name.encode_utf16().collect::<Vec<_>>())
    });
    order
}

pub(super) fn range(group: &Group) -> Vec<MemberPartitions> {
    let mut assignments = vec![MemberPartitions::new(); group.members.len()];
    for topic in group.subscribed() {
        let (order, mut rest) = (range_order(group, topic), group.partitions(topic));
        let (min_quota, extra_partitions) = (rest.len() / order.len(), rest.len() % order.len());
        for (rank, member) in order.into_iter().enumerate() {
            assignments[member]
                .extend(rest.drain(..min_quota + usize::from(rank < extra_partitions)));
        }
    }
    assignments
}
