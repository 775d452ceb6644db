//! A metadata delta that changes ten topics, out of up to 100,000 topics with 10,000 subscribed
//! groups; and a change of a broker's rack.

use criterion::Criterion;
use kafka_coordination::metadata::ImageDelta;
use kafka_coordination::topic_hash::Subscriptions;
use std::hint::black_box;

use crate::cluster::{add_topics, cluster, replicas, topic_id, topic_name};
use crate::timing::measure;

const BROKERS: i32 = 300;
const CHANGED: u32 = 10;

/// Benchmarks three topic counts.
pub(crate) fn bench(criterion: &mut Criterion) {
    for topics in [1_000, 10_000, 100_000] {
        changed_topics(criterion, topics);
    }
}

fn changed_topics(criterion: &mut Criterion, topics: u32) {
    let mut image = cluster(BROKERS);
    add_topics(&mut image, topics, 1, BROKERS);
    let groups = topics / 10;
    let mut subscriptions = Subscriptions::new(1);
    for group in 0..groups {
        let group_topics = (0..10).map(|position| topic_name(group + position * groups));
        subscriptions.subscribe(&format!("group-{group:06}"), group_topics);
    }
    let cache_hashes = |subscriptions: &mut Subscriptions| {
        for group in 0..groups {
            black_box(subscriptions.metadata_hash(&format!("group-{group:06}"), &image));
        }
    };
    cache_hashes(&mut subscriptions);
    let mut delta = ImageDelta::new(3);
    for changed in 0..CHANGED {
        delta.add_partition(topic_id(changed), 1, &replicas(1, BROKERS));
    }
    let mut next_image = image.clone();
    let changes = next_image.apply(&delta).expect("a valid delta");
    assert_eq!(changes.changed().len(), 10);

    let case = || {
        let refreshed = subscriptions.on_image_changes(black_box(&changes), &next_image);
        black_box(refreshed.map(str::len).sum::<usize>());
    };
    measure(criterion, &format!("metadata update/10 topics changed/{topics}"), case);

    // The broker whose rack changes has no replica of any topic.
    cache_hashes(&mut subscriptions);
    let case = || {
        let refreshed = subscriptions.on_metadata_update([], black_box(&[1_000]), &image);
        assert_eq!(black_box(refreshed.len()), 0);
    };
    measure(
        criterion,
        &format!("metadata update/rack of a broker without replicas/{topics}"),
        case,
    );
}
