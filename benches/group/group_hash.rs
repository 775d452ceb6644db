//! The metadata hash of a group: cached, and after one of its topics has changed. Also the check of
//! the metadata refresh deadline that every heartbeat makes.
//!
//! Baseline: hashes eight bytes per topic in one call. For a repeated subscription, looks up each
//! topic name in a hash table.

use criterion::Criterion;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::Monotonic;
use kafka_coordination::group::{GroupChange, GroupMetadata, MetadataHash, Subscriptions};
use std::hint::black_box;
use twox_hash::XxHash3_64;

use crate::cluster::{add_topics, cluster, topic_name};
use crate::ratio::compare_to_baseline;

/// Benchmarks four topic counts.
pub(crate) fn bench(criterion: &mut Criterion) {
    for topics in [1, 10, 100, 1_000] {
        let mut image = cluster(3);
        add_topics(&mut image, topics, 1, 3);
        let mut subscriptions = Subscriptions::new(1);
        subscriptions.subscribe("group", (0..topics).map(topic_name));
        black_box(subscriptions.metadata_hash("group", &image));
        let bytes: Vec<u8> = (0..u64::from(topics)).flat_map(u64::to_le_bytes).collect();
        let baseline = || _ = black_box(XxHash3_64::oneshot(black_box(&bytes)));
        let case = || _ = black_box(subscriptions.metadata_hash(black_box("group"), &image));
        compare_to_baseline(criterion, &format!("group/hash/{topics}"), baseline, case);

        let changed = topic_name(topics / 2);
        let baseline = || _ = black_box(XxHash3_64::oneshot(black_box(&bytes)));
        let case = || {
            let refreshed = subscriptions.on_metadata_update([changed.as_str()], &[], &image).len();
            assert_eq!(refreshed, 1);
            black_box(subscriptions.metadata_hash(black_box("group"), &image));
        };
        compare_to_baseline(
            criterion,
            &format!("group/one topic changed/{topics}"),
            baseline,
            case,
        );

        let names: Vec<String> = (0..topics).map(topic_name).collect();
        let mut index = HashMap::with_hasher(FixedState::with_seed(1));
        index.extend((0..topics).map(|topic| (topic_name(topic), topic)));
        let baseline = || {
            let indexes = names.iter().filter_map(|name| index.get(black_box(name)));
            black_box(indexes.sum::<u32>());
        };
        let case = || subscriptions.subscribe(black_box("group"), &names);
        compare_to_baseline(criterion, &format!("group/subscribed again/{topics}"), baseline, case);
    }
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);
    let now = Monotonic::from_millis(5);
    let update = group.decide_refresh(MetadataHash::NONE, GroupChange::Changed, now);
    group.commit(update.expect("an epoch")).expect("the same epoch");
    let baseline = || _ = black_box(black_box(5) >= black_box(1_000));
    let case = || _ = black_box(black_box(&group).has_expired(black_box(now)));
    compare_to_baseline(criterion, "group/heartbeat", baseline, case);
}
