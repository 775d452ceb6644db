//! The metadata hash of a group: cached, and after one of its topics has changed. Also the check of
//! the metadata refresh deadline that every heartbeat makes.

use criterion::Criterion;
use kafka_coordination::Monotonic;
use kafka_coordination::topic_hash::{GroupChange, GroupMetadata, MetadataHash, Subscriptions};
use std::hint::black_box;

use crate::cluster::{add_topics, cluster, topic_name};
use crate::timing::measure;

/// Benchmarks four topic counts.
pub(crate) fn bench(criterion: &mut Criterion) {
    for topics in [1, 10, 100, 1_000] {
        let mut image = cluster(3);
        add_topics(&mut image, topics, 1, 3);
        let mut subscriptions = Subscriptions::new(1);
        subscriptions.subscribe("group", (0..topics).map(topic_name));
        black_box(subscriptions.metadata_hash("group", &image));
        let case = || _ = black_box(subscriptions.metadata_hash(black_box("group"), &image));
        measure(criterion, &format!("group/hash/{topics}"), case);

        let changed = topic_name(topics / 2);
        let case = || {
            let refreshed = subscriptions.on_metadata_update([changed.as_str()], &[], &image).len();
            assert_eq!(refreshed, 1);
            black_box(subscriptions.metadata_hash(black_box("group"), &image));
        };
        measure(criterion, &format!("group/one topic changed/{topics}"), case);

        let names: Vec<String> = (0..topics).map(topic_name).collect();
        let case = || subscriptions.subscribe(black_box("group"), &names);
        measure(criterion, &format!("group/subscribed again/{topics}"), case);
    }
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);
    let now = Monotonic::from_millis(5);
    let update = group.decide_refresh(MetadataHash::NONE, GroupChange::Changed, now);
    group.commit(update.expect("an epoch")).expect("the same epoch");
    let case = || _ = black_box(black_box(&group).has_expired(black_box(now)));
    measure(criterion, "group/heartbeat", case);
}
