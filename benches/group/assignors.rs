//! The uniform assignor, when a member joins a group whose other members own all partitions.
//!
//! Baseline: each member keeps its owned partitions up to its quota, in a `Vec`, and the new member
//! gets the remaining partitions. For heterogeneous subscriptions the baseline also reads the
//! assignment of each subscriber of a topic.

use criterion::Criterion;
use kafka_coordination::TopicId;
use kafka_coordination::group::assignor::{
    Assignor, GroupSpec, MemberSpec, Subscriptions, TopicSpec, UniformAssignor,
};
use std::hint::black_box;

use crate::ratio::{compare_to_baseline, is_measuring};

pub(crate) fn bench(criterion: &mut Criterion) {
    for members in [100, 10_000] {
        for (case_name, subscriptions) in
            [("same topics", Subscriptions::Same), ("mixed topics", Subscriptions::Mixed)]
        {
            let name = format!("uniform/{case_name}/{members}");
            if is_measuring(&name) || members <= 100 {
                assign(criterion, &name, members, subscriptions);
            }
        }
    }
}

fn assign(criterion: &mut Criterion, name: &str, members: usize, subscriptions: Subscriptions) {
    let (topics, partitions) = if members <= 100 { (10, 5 * members) } else { (100, 10 * members) };
    let spec = |topic| TopicSpec {
        id: TopicId::from_u128(u128::from(topic) + 1),
        partitions: Some(partitions as u32 / topics),
    };
    let specs: Vec<TopicSpec> = (0..topics).map(spec).collect();
    let all_topics: Vec<u32> = (0..topics).collect();
    // Every second member does not subscribe to the first topic.
    let odd_member_topics =
        if subscriptions == Subscriptions::Mixed { &all_topics[1..] } else { &all_topics };
    let ids: Vec<String> = (0..members).map(|member| format!("member-{member:05}")).collect();
    let member_spec = |(index, id): (usize, _)| MemberSpec {
        id,
        instance_id: None,
        topics: if index % 2 == 0 { &all_topics } else { odd_member_topics },
        owned: &[],
    };
    let new_members: Vec<MemberSpec<'_>> =
        ids.iter().map(String::as_str).enumerate().map(member_spec).collect();
    let assign = |members: &[MemberSpec<'_>]| {
        let group = GroupSpec { topics: &specs, members, subscriptions };
        UniformAssignor.assign(&group).expect("all topics exist")
    };

    let previous = assign(&new_members[..members - 1]);
    let partition_indexes: Vec<i32> = (0..members)
        .flat_map(|index| previous.of_member(index).iter().map(|&(_, partition)| partition))
        .collect();
    let mut rest = &*partition_indexes;
    let owned = (0..members).map(|index| {
        let topics = previous.of_member(index).chunk_by(|(one, _), (next, _)| one == next);
        let owned = topics.map(|topic| {
            let (partitions, after) = rest.split_at(topic.len());
            rest = after;
            (topic[0].0, partitions)
        });
        owned.collect()
    });
    let owned: Vec<Vec<(u32, &[i32])>> = owned.collect();
    let members_with_partitions: Vec<_> = new_members
        .iter()
        .zip(&owned)
        .map(|(member, owned)| MemberSpec { owned, ..*member })
        .collect();
    let baseline = || {
        _ = black_box(baseline_assign(&specs, black_box(&members_with_partitions), subscriptions));
    };
    let case = || _ = black_box(assign(black_box(&members_with_partitions)));
    compare_to_baseline(criterion, name, baseline, case);
}

/// Returns the concatenated assignments of all members, and the end index of each assignment.
fn baseline_assign(
    topics: &[TopicSpec],
    members: &[MemberSpec<'_>],
    subscriptions: Subscriptions,
) -> (Vec<(u32, i32)>, Vec<usize>) {
    let mut topic_starts = Vec::with_capacity(topics.len());
    let mut count = 0;
    for topic in topics {
        topic_starts.push(count);
        count += topic.partitions.unwrap_or_default() as usize;
    }
    let mut is_owned = vec![false; count];
    let (min_quota, mut remainder) = (count / members.len(), count % members.len());
    let (mut assigned, mut ends) = (Vec::with_capacity(count), Vec::with_capacity(members.len()));
    let mut unassigned = Vec::new();
    for member in members {
        let start = assigned.len();
        let quota = min_quota + usize::from(remainder > 0);
        for &(topic, partitions) in member.owned {
            for &partition in partitions {
                is_owned[topic_starts[topic as usize] + partition as usize] = true;
                let is_below_quota = assigned.len() - start < quota;
                if is_below_quota { &mut assigned } else { &mut unassigned }
                    .push((topic, partition));
            }
        }
        remainder -= usize::from(assigned.len() - start > min_quota);
        ends.push(assigned.len());
    }
    for (topic, &start) in (0..).zip(&topic_starts) {
        let partitions = topics[topic as usize].partitions.unwrap_or_default() as usize;
        let unowned =
            (0..).zip(&is_owned[start..start + partitions]).filter(|(_, is_owned)| !**is_owned);
        unassigned.extend(unowned.map(|(partition, _)| (topic, partition)));
    }
    assigned.append(&mut unassigned);
    if let Some(end) = ends.last_mut() {
        *end = assigned.len();
    }
    if subscriptions == Subscriptions::Mixed {
        let mut assignment_size_range = vec![(usize::MAX, 0); topics.len()];
        let mut start = 0;
        for (member, &end) in members.iter().zip(&ends) {
            for &topic in member.topics {
                let (min_count, max_count) = &mut assignment_size_range[topic as usize];
                (*min_count, *max_count) =
                    ((*min_count).min(end - start), (*max_count).max(end - start));
            }
            start = end;
        }
        black_box(assignment_size_range);
    }
    (assigned, ends)
}
