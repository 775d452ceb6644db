//! The hash of one topic with three replicas per partition.
//!
//! Baseline: the precomputed racks of each partition are sorted, and their UTF-16 code units are
//! copied into a reused buffer, which is hashed once. In one case the baseline is XXH3 alone.

use criterion::Criterion;
use kafka_coordination::group::{Subscriptions, TopicHasher};
use kafka_coordination::metadata::{MetadataImage, TopicView};
use std::hint::black_box;
use twox_hash::XxHash3_64;

use crate::cluster::{RACKS, add_topics, cluster, replicas, topic_id, topic_name};
use crate::ratio::compare_to_baseline;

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
    let mut baseline = Baseline::new(partitions, brokers);
    let bytes = baseline.buffer.clone();
    let mut hasher = TopicHasher::new();
    assert_eq!(hasher.topic_hash(&image, topic).as_i64(), hash(&bytes));

    let case_name = format!("topic/cold rack cache/{brokers} brokers/{partitions}");
    let case = || _ = black_box(hasher.topic_hash(&image, black_box(topic)));
    compare_to_baseline(
        criterion,
        &case_name,
        || _ = black_box(baseline.serialize_and_hash()),
        case,
    );

    let mut hasher = hasher.with_image(&image);
    let case_name = format!("topic/warm rack cache/{brokers} brokers/{partitions}");
    let case = || _ = black_box(hasher.topic_hash(black_box(topic)));
    compare_to_baseline(
        criterion,
        &case_name,
        || _ = black_box(baseline.serialize_and_hash()),
        case,
    );

    let case_name = format!("topic/against XXH3 alone/{brokers} brokers/{partitions}");
    let case = || _ = black_box(hasher.topic_hash(black_box(topic)));
    compare_to_baseline(criterion, &case_name, || _ = black_box(hash(black_box(&bytes))), case);
}

/// The total cost of a topic change: the topic hash and the group's metadata hash, computed from a
/// metadata image.
fn hash_after_change(criterion: &mut Criterion, partitions: i32, brokers: i32) {
    let mut image = cluster(brokers);
    add_topics(&mut image, 1, partitions, brokers);
    let name = topic_name(0);
    let mut subscriptions = Subscriptions::new(1);
    subscriptions.subscribe("group", [&name]);
    let mut baseline = Baseline::new(partitions, brokers);
    let case = || {
        let refreshed = subscriptions.on_metadata_update([name.as_str()], &[], &image).len();
        black_box((refreshed, subscriptions.metadata_hash("group", &image)));
    };
    let case_name = format!("topic/after a change/{brokers} brokers/{partitions}");
    compare_to_baseline(
        criterion,
        &case_name,
        || _ = black_box(baseline.serialize_and_hash()),
        case,
    );
    assert_eq!(image.topic_by_name(&name).map(TopicView::partition_count), Some(partitions));
}

struct Baseline {
    id: [u8; 16],
    name: String,
    racks: Vec<[&'static str; 3]>,
    buffer: Vec<u8>,
}

impl Baseline {
    fn new(partitions: i32, brokers: i32) -> Self {
        let racks =
            |partition| replicas(partition, brokers).map(|broker| RACKS[broker as usize % 3]);
        let (high, low) = uuid::Uuid::from(topic_id(0)).as_u64_pair();
        let mut id = [0; 16];
        id[..8].copy_from_slice(&high.to_le_bytes());
        id[8..].copy_from_slice(&low.to_le_bytes());
        let mut baseline = Self {
            id,
            name: topic_name(0),
            racks: (0..partitions).map(racks).collect(),
            buffer: Vec::new(),
        };
        baseline.serialize_and_hash();
        baseline
    }

    fn serialize_and_hash(&mut self) -> i64 {
        let Self { id, name, racks, buffer } = self;
        buffer.clear();
        buffer.push(0);
        buffer.extend_from_slice(id);
        put_utf16(buffer, name);
        buffer.extend_from_slice(&(racks.len() as i32).to_le_bytes());
        for (partition, racks) in (0_i32..).zip(&*racks) {
            buffer.extend_from_slice(&partition.to_le_bytes());
            let mut racks = *racks;
            racks.sort_unstable();
            for rack in racks {
                buffer.extend_from_slice(&(rack.len() as i32).to_le_bytes());
                put_utf16(buffer, rack);
            }
        }
        hash(buffer)
    }
}

/// Writes the UTF-16 code units of an ASCII string, then their count.
fn put_utf16(buffer: &mut Vec<u8>, string: &str) {
    buffer.extend(string.bytes().flat_map(|byte| [byte, 0]));
    buffer.extend_from_slice(&(string.len() as i32).to_le_bytes());
}

fn hash(bytes: &[u8]) -> i64 {
    XxHash3_64::oneshot(bytes).cast_signed()
}
