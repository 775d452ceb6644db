//! What only the coordinator calls: changes of single topics, the accounting of memory, and the
//! check of the indexes.

use super::*;
use crate::metadata::{ClusterImage, ImageDelta};
use crate::topic::TopicId;
use alloc::format;

#[test]
fn changes_of_single_topics_equal_a_new_subscription_and_free_memory_in_a_few_steps() {
    let names: Vec<_> = (0..200).map(|index| format!("t{}", index * 7 % 200)).collect();
    let mut subscriptions = Subscriptions::new(3);
    for name in names.iter().chain(&names) {
        subscriptions.set_topic("g", name, true, HashRetention::Dropped);
    }
    let mut capacities = Vec::new();
    for (index, name) in names.iter().enumerate() {
        subscriptions.subscribe("expected", &names[index..]);
        assert!(subscriptions.topics("g").eq(subscriptions.topics("expected")));
        let topics = &subscriptions.groups.get_by_name("g").unwrap().topics;
        assert!(topics.capacity() < 4 * (topics.len() + 1), "after {index} removals");
        capacities.push(topics.capacity());
        for _ in 0..2 {
            subscriptions.set_topic("g", name, false, HashRetention::Dropped);
            assert!(subscriptions.groups(name).eq(["expected"]));
        }
    }
    assert_eq!(subscriptions.group_count(), 1);
    capacities.dedup();
    assert!(
        matches!(capacities[..], [_, 1..64, 1..16, ..]) && capacities.len() < 6,
        "{capacities:?}"
    );
}

#[test]
fn used_and_spare_bytes_match_the_allocator() {
    let names: Vec<_> = (0..100).map(|index| format!("n{index}")).collect();
    let mut subscriptions = Subscriptions::new(3);
    let heap = allocation_counter::measure(|| {
        for group in &names[..30] {
            subscriptions.subscribe(group, &names);
        }
        let entries = 30 * size_of::<Option<Group>>() + 100 * size_of::<Option<Topic>>();
        assert_eq!(subscriptions.used_bytes(), entries);
        subscriptions.affected.reserve(30);
        subscriptions.hash_input.reserve(800);
        for group in &names[..30] {
            subscriptions.remove(group);
        }
    });
    assert_eq!(subscriptions.used_bytes(), 0);
    assert_eq!(i64::try_from(subscriptions.spare_bytes()), Ok(heap.bytes_current));
}

#[test]
fn a_change_of_a_single_topic_has_the_same_hashes_as_a_new_subscription() {
    const NAMES: [&str; 3] = ["\u{ffff}", "\u{1f600}", "missing"];
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    delta
        .create_topic(TopicId::from_u128(1), NAMES[0])
        .create_topic(TopicId::from_u128(2), NAMES[1]);
    image.apply(&delta).unwrap();
    let names_in = |set: usize| (0..3).filter(move |it| set & (1 << it) != 0).map(|it| NAMES[it]);
    for retention in [HashRetention::Dropped, HashRetention::Kept] {
        for set in 0..8 {
            for (index, name) in NAMES.into_iter().enumerate() {
                for (is_subscribed, new_set) in
                    [(true, set | (1 << index)), (false, set & !(1 << index))]
                {
                    let mut changed = Subscriptions::new(3);
                    changed.subscribe("g", names_in(set));
                    changed.metadata_hash("g", &image);
                    let mut replaced = changed.clone();
                    changed.set_topic("g", name, is_subscribed, retention);
                    replaced.replace("g", names_in(new_set), |&name| name.into(), retention);
                    assert!(changed.is_consistent() && changed.export().eq(replaced.export()));
                    assert!(changed.topic_hashes().eq(replaced.topic_hashes()));
                    assert_eq!(
                        changed.metadata_hash("g", &image),
                        replaced.metadata_hash("g", &image)
                    );
                }
            }
        }
    }
}

#[test]
fn the_check_of_the_indexes_finds_damage_unless_the_tables_are_large() {
    let damages: [fn(&mut Subscriptions, GroupKey, TopicKey); 3] = [
        // A group without topics.
        |it, _, _| _ = it.groups.find_or_insert("empty", || Group::new("empty")),
        // A topic has a group too many.
        |it, _, topic| _ = it.topics.get_mut(topic).unwrap().groups.insert(GroupKey::MAX),
        // A topic has the wrong group.
        |it, group, topic| {
            let groups = &mut it.topics.get_mut(topic).unwrap().groups;
            groups.remove(&group);
            groups.insert(GroupKey::MAX);
        },
    ];
    for damage in damages {
        for slots in [5, DEBUG_CHECK_MAX_LEN, DEBUG_CHECK_MAX_LEN + 1] {
            let mut subscriptions = Subscriptions::new(3);
            // The slots of two groups count, though one is free.
            subscriptions.subscribe("g", (2..slots).map(|index| format!("t{index}")));
            subscriptions.subscribe("removed", ["t2"]);
            subscriptions.remove("removed");
            assert!(subscriptions.is_consistent());
            let group = subscriptions.groups.find("g").unwrap();
            let topic = subscriptions.topics.find("t2").unwrap();
            damage(&mut subscriptions, group, topic);
            assert_eq!(subscriptions.is_consistent(), slots > DEBUG_CHECK_MAX_LEN, "{slots} slots");
        }
    }
}
