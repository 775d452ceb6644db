//! A metadata delta that changes ten topics, out of up to 100,000 topics with 10,000 subscribed
//! groups; and a change of a broker's rack.
//!
//! Baseline: looks up ten topic names in a hash table, and stores the current round number for each
//! topic and its group.

use criterion::Criterion;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::group::Subscriptions;
use kafka_coordination::metadata::ImageDelta;
use std::hint::black_box;

use crate::cluster::{add_topics, cluster, replicas, topic_id, topic_name};
use crate::ratio::compare_to_baseline;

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

    let mut baseline = Baseline::new(topics);
    let names: Vec<String> = (0..CHANGED).map(topic_name).collect();
    let baseline = || _ = black_box(baseline.change(&names));
    let case = || {
        let refreshed = subscriptions.on_image_changes(black_box(&changes), &next_image);
        black_box(refreshed.map(str::len).sum::<usize>());
    };
    compare_to_baseline(
        criterion,
        &format!("metadata update/10 topics changed/{topics}"),
        baseline,
        case,
    );

    // The broker whose rack changes has no replica of any topic.
    cache_hashes(&mut subscriptions);
    let broker_bitmaps = vec![1_u64 << 7; topics as usize];
    let baseline = || {
        _ = black_box(
            broker_bitmaps.iter().filter(|&&bitmap| bitmap & black_box(1 << 8) != 0).count(),
        );
    };
    let case = || {
        let refreshed = subscriptions.on_metadata_update([], black_box(&[1_000]), &image);
        assert_eq!(black_box(refreshed.len()), 0);
    };
    compare_to_baseline(
        criterion,
        &format!("metadata update/rack of a broker without replicas/{topics}"),
        baseline,
        case,
    );
}

struct Baseline {
    index: HashMap<String, u32, FixedState>,
    topic_rounds: Vec<(u64, u32)>,
    group_rounds: Vec<u64>,
    round: u64,
}

impl Baseline {
    fn new(topics: u32) -> Self {
        let mut index = HashMap::with_hasher(FixedState::with_seed(1));
        index.extend((0..topics).map(|topic| (topic_name(topic), topic)));
        let groups = topics / 10;
        let topic_rounds = (0..topics).map(|topic| (0, topic % groups)).collect();
        Self { index, topic_rounds, group_rounds: vec![0; groups as usize], round: 0 }
    }

    fn change(&mut self, names: &[String]) -> u32 {
        self.round += 1;
        let mut changed_count = 0;
        for name in names {
            let Some(&topic) = self.index.get(name) else { continue };
            let (changed_in_round, group) = &mut self.topic_rounds[topic as usize];
            *changed_in_round = self.round;
            self.group_rounds[*group as usize] = self.round;
            changed_count += 1;
        }
        changed_count
    }
}
