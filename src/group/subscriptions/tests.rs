//! What only the coordinator calls: changes of single topics, and the accounting of memory.

use super::*;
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
