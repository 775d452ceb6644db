//! Checks the assignors on random groups, against a reference model and against invariants. A test
//! named `ga_N_...` states and checks assignor invariant number N.

mod model;

use kafka_coordination::TopicId;
use kafka_coordination::group::assignor::Subscriptions::{self, Mixed, Same};
use kafka_coordination::group::assignor::{
    Assignor, AssignorError, GroupSpec, MemberSpec, RangeAssignor, TopicSpec, UniformAssignor,
};
use proptest::prelude::*;
use rand_pcg::Pcg64;
use std::collections::BTreeSet;

const ASSIGNORS: [&dyn Assignor; 2] = [&UniformAssignor, &RangeAssignor];

/// The assignment of one member, as pairs of topic index and partition.
type MemberPartitions = Vec<(u32, i32)>;

#[derive(Clone, Debug, Default)]
struct Member {
    id: String,
    instance_id: Option<String>,
    topics: Vec<u32>,
    owned: MemberPartitions,
}

#[derive(Clone, Debug)]
struct Group {
    topics: Vec<TopicSpec>,
    members: Vec<Member>,
    subscriptions: Subscriptions,
}

impl Group {
    /// Creates one member for each subscription in `topic_lists`, with no assignment. `partitions`
    /// is the partition count of every topic.
    fn new(subscriptions: Subscriptions, partitions: u32, topic_lists: Vec<Vec<u32>>) -> Self {
        let topics = (0..=*topic_lists.iter().flatten().max().unwrap()).map(|topic| TopicSpec {
            id: TopicId::from_u128(topic.into()),
            partitions: Some(partitions),
        });
        let topics = topics.collect();
        let members = topic_lists.into_iter().map(|topics| Member { topics, ..Member::default() });
        Self { topics, members: members.collect(), subscriptions }
    }

    fn with_spec<T>(&self, call: impl FnOnce(&GroupSpec<'_>) -> T) -> T {
        let by_topic = |member: &Member| {
            let runs = member.owned.chunk_by(|one, next| one.0 == next.0);
            runs.map(|run| (run[0].0, run.iter().map(|pair| pair.1).collect())).collect()
        };
        let owned: Vec<Vec<(u32, Vec<i32>)>> = self.members.iter().map(by_topic).collect();
        let owned: Vec<Vec<_>> = owned
            .iter()
            .map(|runs| runs.iter().map(|(topic, run)| (*topic, run.as_slice())).collect())
            .collect();
        let members = self.members.iter().zip(&owned).map(|(member, owned)| MemberSpec {
            id: &member.id,
            instance_id: member.instance_id.as_deref(),
            topics: &member.topics,
            owned,
        });
        let members: Vec<_> = members.collect();
        call(&GroupSpec {
            topics: &self.topics,
            members: &members,
            subscriptions: self.subscriptions,
        })
    }

    fn assign(&self, assignor: &dyn Assignor) -> Result<Vec<MemberPartitions>, AssignorError> {
        let assignment = self.with_spec(|spec| assignor.assign(spec))?;
        Ok((0..assignment.members()).map(|index| assignment.of_member(index).to_vec()).collect())
    }

    fn uniform(&self) -> Vec<MemberPartitions> {
        self.assign(&UniformAssignor).unwrap()
    }

    fn range(&self) -> Vec<MemberPartitions> {
        self.assign(&RangeAssignor).unwrap()
    }

    /// The topics that have subscribers.
    fn subscribed(&self) -> BTreeSet<u32> {
        self.members.iter().flat_map(|member| member.topics.clone()).collect()
    }

    fn subscribers(&self, topic: u32) -> Vec<usize> {
        (0..self.members.len())
            .filter(|&index| self.members[index].topics.contains(&topic))
            .collect()
    }

    fn partitions(&self, topic: u32) -> MemberPartitions {
        let count = self.topics[topic as usize].partitions.unwrap();
        (0..count as i32).map(|partition| (topic, partition)).collect()
    }

    fn all_partitions(&self) -> MemberPartitions {
        self.subscribed().into_iter().flat_map(|topic| self.partitions(topic)).collect()
    }

    fn set_owned(&mut self, assignments: Vec<MemberPartitions>) {
        for (member, assignment) in self.members.iter_mut().zip(assignments) {
            member.owned = assignment;
        }
    }

    /// Returns the assignment by member id and topic id, to compare groups that differ in order.
    fn assignment_by_id(&self, assignor: &dyn Assignor) -> BTreeSet<(String, TopicId, i32)> {
        let mut all = BTreeSet::new();
        for (member, assignment) in self.members.iter().zip(self.assign(assignor).unwrap()) {
            for (topic, partition) in assignment {
                all.insert((member.id.clone(), self.topics[topic as usize].id, partition));
            }
        }
        all
    }

    /// Shuffles the topics of the group, and the topics and partitions of each member.
    fn shuffle_topics(&mut self, rng: &mut GroupGenerator) {
        let before = self.topics.clone();
        rng.shuffle(&mut self.topics);
        for member in &mut self.members {
            for topic in member.owned.iter_mut().map(|(topic, _)| topic).chain(&mut member.topics) {
                if let Some(spec) = before.get(*topic as usize) {
                    *topic = self.topics.iter().position(|other| other == spec).unwrap() as u32;
                }
            }
            rng.shuffle(&mut member.topics);
            rng.shuffle(&mut member.owned);
        }
    }
}

fn partitions_of(assignment: &MemberPartitions, topic: u32) -> Vec<i32> {
    assignment.iter().filter(|pair| pair.0 == topic).map(|pair| pair.1).collect()
}

#[derive(Debug)]
struct GroupGenerator(Pcg64);

impl GroupGenerator {
    fn next_below(&mut self, bound: usize) -> usize {
        self.0.next_u32() as usize % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.next_below(items.len())].clone()
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in 1..items.len() {
            items.swap(last, self.next_below(last + 1));
        }
    }

    /// Returns a distinct name for each index. UTF-8 and UTF-16 sort its first character
    /// differently.
    fn name(&mut self, index: usize) -> String {
        format!("{}{index}", self.pick(&['a', 'b', '\u{ffff}', '\u{10000}']))
    }

    /// A distinct id for each index. Either 64-bit half may be negative as a Java `long`.
    fn topic_id(&mut self, index: usize) -> TopicId {
        let halves = [0, 1 << 32, 1 << 63];
        TopicId::from_u128(self.pick(&halves) << 64 | self.pick(&halves) | (index as u128 + 1))
    }

    /// Returns a random subset of the topic indexes, in random order.
    fn subscribed_topics(&mut self, topics: usize) -> Vec<u32> {
        let mut subscribed_topics: Vec<u32> = (0..topics as u32).collect();
        self.shuffle(&mut subscribed_topics);
        subscribed_topics.truncate(self.next_below(topics + 2));
        subscribed_topics
    }

    fn group(&mut self, subscriptions: Subscriptions) -> Group {
        let max_members = self.pick(&[3, 8, 20, 200]);
        let (members, topics) = (1 + self.next_below(max_members), 1 + self.next_below(7));
        // Topics often have equal partition counts, which exercises the tie-breakers of the topic
        // order.
        let counts = [self.next_below(4), self.next_below(40), self.next_below(members + 10)];
        let specs = (0..topics).map(|index| TopicSpec {
            id: self.topic_id(index),
            partitions: Some(self.pick(&counts) as u32),
        });
        let mut group = Group { topics: specs.collect(), members: Vec::new(), subscriptions };
        let (mut subscribed_topics, members_per_subscription) =
            (self.subscribed_topics(topics), self.pick(&[1, 1, members.div_ceil(3)]));
        for index in 0..members {
            if subscriptions == Mixed && index % members_per_subscription == 0 {
                subscribed_topics = self.subscribed_topics(topics);
            }
            let instance_id = (self.next_below(3) == 0).then(|| self.name(index));
            group.members.push(Member {
                id: self.name(index),
                instance_id,
                topics: subscribed_topics.clone(),
                owned: Vec::new(),
            });
        }
        // In some groups all topics have the same ratio of partitions to subscribers.
        if subscriptions == Mixed && self.next_below(4) == 0 {
            for topic in group.subscribed() {
                let subscribers = group.subscribers(topic).len() as u32;
                group.topics[topic as usize].partitions = Some(subscribers);
            }
        }
        match self.next_below(5) {
            0 => {}
            1 | 2 => self.assign_and_change(&mut group),
            _ => self.assign_randomly(&mut group),
        }
        group
    }

    /// Gives the group an assignment. Then a member joins, and another may leave.
    fn assign_and_change(&mut self, group: &mut Group) {
        let new = group.members.pop().unwrap();
        group.set_owned(model::uniform(group).assignments);
        if !group.members.is_empty() && self.next_below(2) == 0 {
            group.members.remove(self.next_below(group.members.len()));
        }
        group.members.insert(self.next_below(group.members.len() + 1), new);
    }

    /// Gives members random partitions, including duplicates, partitions of unsubscribed topics,
    /// and partitions that do not exist.
    fn assign_randomly(&mut self, group: &mut Group) {
        let mut all = group.all_partitions();
        for (topic, spec) in (0..).zip(&group.topics) {
            let end = spec.partitions.unwrap() as i32;
            all.extend([i32::MIN, -1, 0, end, i32::MAX].map(|partition| (topic, partition)));
        }
        all.extend([(group.topics.len() as u32, 0), (u32::MAX, 0)]);
        self.shuffle(&mut all);
        let mut owners: Vec<usize> = (0..group.members.len()).collect();
        self.shuffle(&mut owners);
        owners.truncate(1 + self.next_below(owners.len()));
        for partition in all {
            for _ in 0..self.pick(&[0, 1, 1, 1, 2]) {
                group.members[self.pick(&owners)].owned.push(partition);
            }
        }
    }
}

fn generator() -> impl Strategy<Value = GroupGenerator> {
    any::<u128>().no_shrink().prop_map(|seed| GroupGenerator(Pcg64::new(seed, 0)))
}

fn groups(subscriptions: Subscriptions) -> impl Strategy<Value = Group> {
    generator().prop_map(move |mut rng| rng.group(subscriptions))
}

fn all_groups() -> impl Strategy<Value = Group> {
    prop_oneof![groups(Same), groups(Mixed)]
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn uniform_equals_the_model_for_homogeneous_subscriptions(group in groups(Same)) {
        prop_assert_eq!(group.uniform(), model::uniform(&group).assignments);
    }

    #[test]
    fn uniform_equals_the_model_for_heterogeneous_subscriptions(group in groups(Mixed)) {
        prop_assert_eq!(group.uniform(), model::uniform(&group).assignments);
    }

    #[test]
    fn range_equals_the_model(group in all_groups()) {
        prop_assert_eq!(group.range(), model::range(&group));
    }

    #[test]
    fn the_error_names_the_first_missing_subscribed_topic(
        mut group in all_groups(),
        mut rng in generator(),
    ) {
        let before = ASSIGNORS.map(|assignor| group.assign(assignor));
        let deleted = rng.next_below(group.topics.len());
        group.topics[deleted].partitions = None;
        group.topics.truncate(group.topics.len() - rng.next_below(2));
        let mut subscriptions = group.members.iter().flat_map(|member| &member.topics);
        let missing = subscriptions.find_map(|&topic| match group.topics.get(topic as usize) {
            Some(spec) => spec.partitions.is_none().then_some(spec.id),
            None => Some(TopicId::ZERO),
        });
        for (assignor, before) in ASSIGNORS.into_iter().zip(before) {
            let expected = missing.map_or(before, |id| Err(AssignorError::UnknownTopic { id }));
            prop_assert_eq!(group.assign(assignor), expected);
        }
    }

    #[test]
    fn ga_1_each_partition_goes_to_one_subscriber(mut group in all_groups(), has_duplicate_topics: bool) {
        if has_duplicate_topics {
            group.members[0].topics.extend_from_within(..);
        }
        for assignments in [group.uniform(), group.range()] {
            let mut all = assignments.concat();
            all.sort_unstable();
            prop_assert_eq!(all, group.all_partitions());
            for (member, assignment) in group.members.iter().zip(assignments) {
                prop_assert!(assignment.iter().all(|(topic, _)| member.topics.contains(topic)));
            }
        }
    }

    #[test]
    fn ga_2_assignment_sizes_differ_by_at_most_one(group in groups(Same)) {
        let sizes: BTreeSet<usize> = group.uniform().iter().map(Vec::len).collect();
        prop_assert!(sizes.last().unwrap() - sizes.first().unwrap() <= 1);
    }

    #[test]
    fn ga_3_as_few_partitions_move_as_balance_permits(group in groups(Same)) {
        let (partitions, members) = (group.all_partitions().len(), group.members.len());
        let (min_quota, extra) = (partitions / members, partitions % members);
        let (owned, _) = model::owned_and_unassigned(&group);
        let kept_within_quota: usize = owned.iter().map(|assignment| assignment.len().min(min_quota)).sum();
        let members_above_quota = owned.iter().filter(|assignment| assignment.len() > min_quota).count();
        let kept = owned.iter().zip(group.uniform()).map(|(before, now)| {
            before.iter().filter(|partition| now.contains(partition)).count()
        });
        prop_assert_eq!(kept.sum::<usize>(), kept_within_quota + members_above_quota.min(extra));
    }

    #[test]
    fn ga_4_uniform_is_sticky_in_any_input_order(mut group in all_groups(), mut rng in generator()) {
        prop_assume!(model::uniform(&group).has_converged);
        let before = group.assignment_by_id(&UniformAssignor);
        group.set_owned(group.uniform());
        group.shuffle_topics(&mut rng);
        rng.shuffle(&mut group.members);
        prop_assert_eq!(group.assignment_by_id(&UniformAssignor), before);
    }

    #[test]
    fn ga_5_no_owner_has_two_more_partitions_than_another_subscriber(group in groups(Mixed)) {
        prop_assume!(model::uniform(&group).has_converged);
        let assignments = group.uniform();
        for topic in group.subscribed() {
            let least = group.subscribers(topic).iter().map(|&index| assignments[index].len()).min();
            for assignment in assignments.iter().filter(|assignment| !partitions_of(assignment, topic).is_empty()) {
                prop_assert!(assignment.len() <= least.unwrap() + 1);
            }
        }
    }

    #[test]
    fn ga_6_ranges_are_consecutive_and_even_with_the_longer_first(group in all_groups()) {
        let assignments = group.range();
        for topic in group.subscribed() {
            let order = model::range_order(&group, topic);
            let ranges: Vec<_> = order.iter().map(|&index| partitions_of(&assignments[index], topic)).collect();
            prop_assert_eq!(ranges.concat(), partitions_of(&group.partitions(topic), topic));
            prop_assert!(ranges.iter().rev().is_sorted_by_key(Vec::len));
            prop_assert!(ranges[0].len() <= ranges.last().unwrap().len() + 1);
        }
    }

    #[test]
    fn ga_7_range_copartitions_topics_with_equal_partition_counts(mut group in groups(Same), partitions in 0..100_u32) {
        for topic in &mut group.topics {
            topic.partitions = Some(partitions);
        }
        for (member, assignment) in group.members.iter().zip(group.range()) {
            for pair in member.topics.windows(2) {
                prop_assert_eq!(partitions_of(&assignment, pair[0]), partitions_of(&assignment, pair[1]));
            }
        }
    }

    #[test]
    fn ga_8_range_is_independent_of_input_order(mut group in all_groups(), mut rng in generator()) {
        let before = group.assignment_by_id(&RangeAssignor);
        group.shuffle_topics(&mut rng);
        rng.shuffle(&mut group.members);
        prop_assert_eq!(group.assignment_by_id(&RangeAssignor), before);
    }

    #[test]
    fn ga_9_topic_order_does_not_matter_for_heterogeneous_subscriptions(
        mut group in groups(Mixed),
        mut rng in generator(),
    ) {
        let before = group.assignment_by_id(&UniformAssignor);
        group.shuffle_topics(&mut rng);
        prop_assert_eq!(group.assignment_by_id(&UniformAssignor), before);
    }

    #[test]
    fn ga_9_topic_ids_do_not_matter_for_homogeneous_subscriptions(mut group in groups(Same), mut rng in generator()) {
        let before = group.uniform();
        for (index, topic) in group.topics.iter_mut().enumerate() {
            topic.id = rng.topic_id(index);
        }
        prop_assert_eq!(group.uniform(), before);
    }

    #[test]
    fn ga_10_member_ids_do_not_matter_for_uniform(mut group in all_groups(), mut rng in generator()) {
        let before = group.uniform();
        for (index, member) in group.members.iter_mut().rev().enumerate() {
            member.id = rng.name(index);
            member.instance_id = (rng.next_below(2) == 0).then(|| rng.name(index));
        }
        prop_assert_eq!(group.uniform(), before);
    }

    #[test]
    fn ga_11_memory_is_bounded_by_the_size_of_the_group(mut group in all_groups()) {
        // The partitions of a topic without subscribers use no memory.
        group.topics.push(TopicSpec { id: TopicId::ZERO, partitions: Some(1_000_000) });
        assert_memory_is_bounded(&group);
    }
}

fn assert_memory_is_bounded(group: &Group) {
    let subscriptions: usize = group.members.iter().map(|member| member.topics.len()).sum();
    let size =
        group.members.len() + group.topics.len() + group.all_partitions().len() + subscriptions;
    for assignor in ASSIGNORS {
        let used = group
            .with_spec(|spec| allocation_counter::measure(|| drop(assignor.assign(spec).unwrap())));
        assert!(used.bytes_max <= 160 * size as u64, "{used:?} for {size}");
        assert!(used.bytes_total <= 320 * size as u64, "{used:?} for {size}");
    }
}

/// Each member shares a topic with the next. The first member is also the only subscriber of topic
/// 0, and owns all partitions of both its topics.
fn group_with_chained_subscriptions(members: u32, partitions: u32) -> Group {
    let topic_lists = (0..members).map(|index| vec![index, index + 1]);
    let mut group = Group::new(Mixed, partitions, topic_lists.collect());
    group.members[0].owned = [group.partitions(0), group.partitions(1)].concat();
    group
}

/// One bit for each pair of member and topic would already exceed the memory bound here.
#[test]
fn ga_11_memory_does_not_grow_with_members_times_topics() {
    assert_memory_is_bounded(&group_with_chained_subscriptions(20_000, 3));
}

#[test]
fn ga_11_balancing_ends_after_sixteen_rounds() {
    let group = group_with_chained_subscriptions(25, 500);
    let expected = model::uniform(&group);
    assert!(!expected.has_converged);
    assert_eq!(group.uniform(), expected.assignments);
}

#[test]
fn a_partition_that_a_member_lists_twice_counts_once() {
    let mut group = Group::new(Same, 4, vec![vec![0]; 2]);
    group.members[0].owned = vec![(0, 3), (0, 3)];
    assert_eq!(group.uniform(), [[(0, 0), (0, 3)], [(0, 1), (0, 2)]]);
}

#[test]
fn a_group_without_members_gets_an_empty_assignment() {
    for subscriptions in [Same, Mixed] {
        let mut group = Group::new(subscriptions, 4, vec![vec![0]]);
        group.members.clear();
        assert!(group.uniform().is_empty() && group.range().is_empty());
    }
}
