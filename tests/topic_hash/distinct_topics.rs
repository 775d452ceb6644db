//! Invariant TH-2 of `invariants.rs`: different topics have different hashes.

use crate::choices::Choices;
use crate::host_image::{HostImage, NAMES};
use crate::seed::seed;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::TopicView;
use kafka_coordination::topic_hash::TopicHasher;
use std::collections::HashMap;

const RACKS: [&str; 4] = ["a", "ab", "", "\u{1f600}"];

/// Each multiset of up to three of the four brokers.
fn replica_lists() -> Vec<Vec<i32>> {
    let mut lists = vec![vec![]];
    for first in 0..4 {
        lists.push(vec![first]);
        for second in first..4 {
            lists.push(vec![first, second]);
            lists.extend((second..4).map(|third| vec![first, second, third]));
        }
    }
    lists
}

/// Compares each of the 44,136 layouts of up to three partitions with every other. Then changes
/// each bit of the id, the name, and each partition of random topics with up to six partitions.
#[test]
fn th_2_any_change_changes_the_topic_hash() {
    let image = HostImage { racks: (0..).zip(RACKS).collect(), ..HostImage::default() };
    let mut hasher = TopicHasher::new();
    let mut hasher = hasher.with_image(&image);
    let mut hash = |id, name: &str, partitions: &Vec<&[i32]>| {
        hasher.topic_hash(TopicView::new(TopicId::from_u128(id), name, partitions))
    };
    let lists = replica_lists();
    let lists: Vec<&[i32]> = lists.iter().map(Vec::as_slice).collect();
    let mut choices = Choices::new(seed());

    let mut layouts = vec![vec![]];
    for &first in &lists {
        layouts.push(vec![first]);
        for &second in &lists {
            layouts.push(vec![first, second]);
            layouts.extend(lists.iter().map(|&third| vec![first, second, third]));
        }
    }
    let (id, name) = (choices.bits(), choices.one_of(&NAMES));
    let mut layouts_by_hash = HashMap::with_capacity(layouts.len());
    for layout in &layouts {
        assert_eq!(layouts_by_hash.insert(hash(id, name, layout), layout), None, "{layout:?}");
    }

    for _ in 0..100 {
        let (id, name) = (choices.bits(), choices.one_of(&NAMES));
        let layout = choices.some_of(&lists, 6);
        let original = hash(id, name, &layout);
        for bit in 0..128 {
            assert_ne!(hash(id ^ (1 << bit), name, &layout), original, "bit {bit}, {layout:?}");
        }
        for other in NAMES {
            assert_eq!(hash(id, other, &layout) == original, other == name, "{other}, {layout:?}");
        }
        for partition in 0..=layout.len() {
            for &replicas in &lists {
                // The last index adds a partition.
                let (before, after) = layout.split_at(partition);
                let other = [before, &[replicas], after.get(1..).unwrap_or_default()].concat();
                assert_eq!(hash(id, name, &other) == original, other == layout, "{other:?}");
            }
        }
    }
}
