//! The hash of one topic with three replicas per partition.

use criterion::Criterion;
use kafka_coordination::metadata::{MetadataImage, TopicView};
use kafka_coordination::topic_hash::{Subscriptions, TopicHasher};
use std::hint::black_box;

use crate::cluster::{add_topics, cluster, replicas, topic_id, topic_name};
use crate::timing::measure;

/// Benchmarks three partition counts, on few and on many brokers.
pub(crate) fn bench(criterion: &mut Criterion) {
    for partitions in [1, 100, 10_000] {
        for brokers in [3, 300] {
            topic_hash_only(criterion, partitions, brokers);
            hash_after_change(criterion, partitions, brokers);
        }
    }
}

/// Benchmarks hashing a topic that is not in a metadata image, with a cold and a warm rack cache.
fn topic_hash_only(criterion: &mut Criterion, partitions: i32, brokers: i32) {
    let image = cluster(brokers);
    let replica_lists: Vec<Vec<i32>> =
        (0..partitions).map(|it| replicas(it, brokers).to_vec()).collect();
    let name = topic_name(0);
    let topic = TopicView::new(topic_id(0), &name, &replica_lists);
    let mut hasher = TopicHasher::new();

    let case_name = format!("topic/cold rack cache/{brokers} brokers/{partitions}");
    let case = || _ = black_box(hasher.topic_hash(&image, black_box(topic)));
    measure(criterion, &case_name, case);

    let mut hasher = hasher.with_image(&image);
    let case_name = format!("topic/warm rack cache/{brokers} brokers/{partitions}");
    let case = || _ = black_box(hasher.topic_hash(black_box(topic)));
    measure(criterion, &case_name, case);
}

/// The total cost of a topic change: the topic hash and the group's metadata hash, computed from a
/// metadata image.
fn hash_after_change(criterion: &mut Criterion, partitions: i32, brokers: i32) {
    let mut image = cluster(brokers);
    add_topics(&mut image, 1, partitions, brokers);
    let name = topic_name(0);
    let mut subscriptions = Subscriptions::new(1);
    subscriptions.subscribe("group", [&name]);
    let case = || {
        let refreshed = subscriptions.on_metadata_update([name.as_str()], &[], &image).len();
        black_box((refreshed, subscriptions.metadata_hash("group", &image)));
    };
    let case_name = format!("topic/after a change/{brokers} brokers/{partitions}");
    measure(criterion, &case_name, case);
    assert_eq!(image.topic_by_name(&name).map(TopicView::partition_count), Some(partitions));
}
