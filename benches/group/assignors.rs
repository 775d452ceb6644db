//! The uniform assignor, when a member joins a group whose other members own all partitions.

use criterion::Criterion;
use kafka_coordination::TopicId;
use kafka_coordination::group::assignor::{
    Assignor, GroupSpec, MemberSpec, Subscriptions, TopicSpec, UniformAssignor,
};
use std::hint::black_box;

use crate::timing::{is_measuring, measure};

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
    let case = || _ = black_box(assign(black_box(&members_with_partitions)));
    measure(criterion, name, case);
}
