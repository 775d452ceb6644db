//! Groups with constant subscriptions, in a cluster that changes.

use crate::allocations;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, TopicView};
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, MetadataHash, Subscriptions, TopicHasher,
};
use kafka_coordination::{Monotonic, TopicId};

const TOPIC_COUNT: u32 = 100;
const BROKER_COUNT: i32 = 30;

fn topic_name(topic: u32) -> String {
    format!("topic {topic:03}")
}

/// Topics of 20 partitions on brokers in three racks. The first topic has 5,000 partitions, so that
/// it is hashed in chunks.
fn cluster_image() -> ClusterImage {
    let mut delta = ImageDelta::new(1);
    for (broker, rack) in (0..BROKER_COUNT).zip(["a", "b", "c"].into_iter().cycle()) {
        delta.register_broker(broker, Some(rack));
    }
    for topic in 0..TOPIC_COUNT {
        let id = TopicId::from_u128(u128::from(topic) + 1);
        delta.create_topic(id, topic_name(topic));
        for partition in 0..if topic == 0 { 5_000 } else { 20 } {
            let replicas = [0, 1, 2].map(|index| (partition + index) % BROKER_COUNT);
            delta.add_partition(id, partition, &replicas);
        }
    }
    let mut image = ClusterImage::new();
    assert!(image.apply(&delta).is_ok());
    image
}

#[test]
fn a_metadata_refresh_allocates_nothing() {
    let image = cluster_image();
    let names: Vec<String> = (0..TOPIC_COUNT).map(topic_name).collect();
    let mut subscriptions = Subscriptions::new(1);
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);
    let mut run_rounds = |rounds: core::ops::Range<i64>| {
        for round in rounds {
            let now = Monotonic::from_millis(round);
            // The same subscription, sorted and unsorted.
            subscriptions.subscribe("group", &names);
            subscriptions.subscribe("group", names.iter().rev());
            let refreshed =
                subscriptions.on_metadata_update(["topic 000", "topic 007"], &[], &image);
            refreshed.for_each(|_| group.request_refresh());
            assert!(group.has_expired(now));
            let hash = subscriptions.metadata_hash("group", &image);
            let update = group.decide_refresh(hash, GroupChange::Unchanged, now).unwrap();
            group.commit(update).unwrap();
            assert!(!group.has_expired(now));
        }
    };
    // The first round sizes the buffers.
    run_rounds(0..1);
    assert_eq!(allocations(|| run_rounds(1..20)), 0);
}

#[test]
fn a_hasher_allocates_nothing_once_its_buffers_are_sized() {
    let image = cluster_image();
    let topics: Vec<TopicView<'_>> = image.topics().collect();
    let mut hasher = TopicHasher::new();
    let mut hash_all_topics = || {
        for &topic in &topics {
            hasher.topic_hash(&image, topic);
        }
        let mut hasher = hasher.with_image(&image);
        for &topic in &topics {
            hasher.topic_hash(topic);
        }
    };
    hash_all_topics();
    assert_eq!(allocations(hash_all_topics), 0);
}

/// Measures the memory per subscribed topic. Each group subscribes to ten topics, and each topic
/// has ten groups.
#[test]
fn a_subscription_takes_no_more_than_40_bytes() {
    for groups in [1_000_u32, 10_000] {
        let ids: Vec<String> = (0..groups).map(|group| format!("group-{group:06}")).collect();
        let names: Vec<String> = (0..groups).map(|topic| format!("topic-{topic:06}")).collect();
        let memory = allocation_counter::measure(|| {
            let mut subscriptions = Subscriptions::new(1);
            for (group, id) in ids.iter().enumerate() {
                let subscribed_topics =
                    (0..10).map(|index| &names[(group + index * 97) % names.len()]);
                subscriptions.subscribe(id, subscribed_topics);
            }
            core::mem::forget(subscriptions);
        });
        let bytes = memory.bytes_current / i64::from(groups) / 10;
        assert!(bytes <= 40, "{bytes} bytes per subscription with {groups} groups");
    }
}

#[test]
fn a_metadata_update_refreshes_only_subscribed_groups_and_allocates_nothing() {
    let image = cluster_image();
    assert_eq!(image.topic_count(), 100);
    for groups in [10, 10_000] {
        let mut subscriptions = Subscriptions::new(1);
        for group in 0..groups {
            subscriptions.subscribe(&format!("group {group}"), [topic_name(group % TOPIC_COUNT)]);
        }
        subscriptions.on_metadata_update(["topic 001"], &[], &image).count();
        let mut refreshed = 0;
        let count = allocations(|| {
            refreshed = subscriptions.on_metadata_update(["topic 001"], &[], &image).len();
        });
        assert_eq!((refreshed, count), ((groups as usize).div_ceil(100), 0));
    }
}
