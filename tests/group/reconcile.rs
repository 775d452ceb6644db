//! `reconcile` for each state of a member with three partitions, and each heartbeat.

use kafka_coordination::group::{
    CurrentAssignment, MemberState, MemberTarget, OwnedPartition, reconcile,
};
use kafka_coordination::{TopicId, TopicIdPartition};

/// A set of partitions. Each bit stands for the only partition of a topic.
type Set = u8;
const ALL: Set = 0b111;

fn partitions(set: Set) -> impl Iterator<Item = TopicIdPartition> {
    let topics = [1, 2, 4].into_iter().filter(move |bit| set & bit != 0);
    topics.map(|bit| TopicIdPartition::new(TopicId::from_u128(bit.into()), 0))
}

fn bit(topic: TopicId) -> Set {
    [1, 2, 4].into_iter().find(|&bit| TopicId::from_u128(bit.into()) == topic).unwrap()
}

fn set_of(owned: &[OwnedPartition]) -> Set {
    owned.iter().map(|it| bit(it.partition.topic_id)).sum()
}

fn subsets(set: Set) -> impl Iterator<Item = Set> {
    (0..=ALL).filter(move |subset| subset & !set == 0)
}

/// Each member at epoch 1, with its assigned partitions and those pending revocation.
fn members() -> impl Iterator<Item = CurrentAssignment> {
    let owned = |set| partitions(set).map(|partition| OwnedPartition { partition, epoch: 1 });
    subsets(ALL).flat_map(move |assigned| {
        let revoking = subsets(ALL & !assigned).skip(1).map(|it| (MemberState::Unrevoked, it));
        let states = [(MemberState::Stable, 0), (MemberState::Unreleased, 0)];
        states.into_iter().chain(revoking).map(move |(state, pending)| CurrentAssignment {
            state,
            epoch: 1,
            former_epoch: 0,
            assigned: owned(assigned).collect(),
            pending: owned(pending).collect(),
        })
    })
}

#[test]
fn a_member_owns_what_it_still_reports_and_gains_only_free_partitions_of_its_target() {
    for member in members() {
        let owned = set_of(&member.assigned) | set_of(&member.pending);
        for report in subsets(owned).map(Some).chain([None]) {
            for target in subsets(ALL) {
                for subscribed in subsets(ALL) {
                    for free in [0, ALL & !owned] {
                        for epoch in [1, 2] {
                            check(&member, report, (epoch, target), subscribed, free);
                        }
                    }
                }
            }
        }
    }
}

fn check(
    member: &CurrentAssignment,
    report: Option<Set>,
    (epoch, target): (i32, Set),
    subscribed: Set,
    free: Set,
) {
    let reported = partitions(report.unwrap_or(0)).map(|it| (it.topic_id, &[0][..]));
    let reported: Vec<_> = reported.collect();
    let input = MemberTarget {
        epoch,
        partitions: &partitions(target).collect::<Vec<_>>(),
        has_new_subscription: subscribed != ALL,
        is_subscribed: subscribed != 0,
        owned: report.map(|_| &*reported),
    };
    let subscribes_to = |topic| subscribed & bit(topic) != 0;
    let next = reconcile(member, &input, subscribes_to, |it| free & bit(it.topic_id) != 0).unwrap();
    let next = next.as_ref().unwrap_or(member);
    let (assigned, pending) = (set_of(&next.assigned), set_of(&next.pending));
    let owned = set_of(&member.assigned) | set_of(&member.pending);
    let held = report.unwrap_or(owned);
    let rules = [
        (held & !(assigned | pending) == 0, "it owns what its client holds"),
        (assigned & !(owned | free & target) == 0, "it gains only free partitions of its target"),
        (assigned & !subscribed == 0, "it is assigned only subscribed topics"),
        (pending & (assigned | !owned) == 0, "it revokes only what it owned and is not assigned"),
        ((pending != 0) == (next.state == MemberState::Unrevoked), "its state shows a revocation"),
        (next.epoch == 1 || (assigned | pending) & !target == 0, "it revokes before a new epoch"),
        (next.epoch == epoch || held & pending != 0, "it advances unless it has to revoke"),
    ];
    for (holds, rule) in rules {
        assert!(holds, "{rule}: {member:?}\n{input:?}\nsubscribed {subscribed:03b}\n{next:?}");
    }
}
