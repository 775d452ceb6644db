//! Which inputs affect topic and metadata hashes. A test named `th_N_...` checks invariant TH-N of
//! `invariants.rs`.

use crate::operation::{change, delta};
use crate::reference;
use crate::seed::cases;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage, TopicView};
use kafka_coordination::topic_hash::{MetadataHash, TopicHash, TopicHasher};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn th_1_equal_images_have_equal_hashes_whatever_deltas_built_them(
        deltas in vec(vec(change(), 1..10), 1..8),
        reverses_topics in any::<bool>(),
    ) {
        let mut image = ClusterImage::new();
        for changes in &deltas {
            let delta = delta(&image, changes);
            image.apply(&delta).unwrap();
        }
        let copy = rebuilt(&image, reverses_topics);
        let mut hasher = TopicHasher::new();
        for topic in image.topics() {
            let expected = reference::topic_hash(&image, topic.name()).unwrap();
            let other = copy.topic_by_name(topic.name()).unwrap();
            prop_assert_eq!(hasher.topic_hash(&image, topic).as_i64(), expected);
            prop_assert_eq!(hasher.topic_hash(&copy, other).as_i64(), expected);
            prop_assert_eq!(TopicHash::of(&copy, topic.name()).map(TopicHash::as_i64), Some(expected));
        }
    }

    #[test]
    fn th_3_a_metadata_hash_follows_the_order_of_names(
        topics in btree_map(".{0,3}", any::<i64>(), 2..8),
        shift in 0_usize..8,
        swapped in any::<(prop::sample::Index, prop::sample::Index)>(),
    ) {
        let hash = |topics: &[(String, i64)]| {
            MetadataHash::of(topics.iter().map(|(name, hash)| (name.as_str(), TopicHash::from_i64(*hash))))
        };
        let mut topics: Vec<(String, i64)> = topics.into_iter().collect();
        topics.sort_by_key(|(name, _)| name.encode_utf16().collect::<Vec<_>>());
        let expected = hash(&topics);

        let mut rotated = topics.clone();
        let length = rotated.len();
        rotated.rotate_left(shift % length);
        prop_assert_eq!(hash(&rotated), expected, "the order in which they are given");

        let renamed: Vec<_> = (0..).zip(&topics).map(|(at, (_, hash))| (format!("name {at}"), *hash)).collect();
        prop_assert_eq!(hash(&renamed), expected, "names that keep the order");

        let (a, b) = (swapped.0.index(length), swapped.1.index(length));
        let mut exchanged = topics.clone();
        (exchanged[a].1, exchanged[b].1) = (topics[b].1, topics[a].1);
        prop_assert_eq!(hash(&exchanged) == expected, topics[a].1 == topics[b].1);
    }
}

/// Rebuilds the same cluster topic by topic, with each replica list reversed.
fn rebuilt(image: &ClusterImage, reverses_topics: bool) -> ClusterImage {
    let mut copy = ClusterImage::new();
    let mut topics: Vec<TopicView<'_>> = image.topics().collect();
    if reverses_topics {
        topics.reverse();
    }
    for topic in topics {
        let mut delta = ImageDelta::new(1);
        delta.create_topic(topic.id(), topic.name());
        for partition in 0..topic.partition_count() {
            let mut replicas = topic.replicas(partition).unwrap().to_vec();
            replicas.reverse();
            delta.add_partition(topic.id(), partition, &replicas);
        }
        copy.apply(&delta).unwrap();
    }
    for (broker, rack) in image.brokers() {
        let mut delta = ImageDelta::new(1);
        delta.register_broker(broker, Some("at first")).register_broker(broker, rack);
        copy.apply(&delta).unwrap();
    }
    copy
}
