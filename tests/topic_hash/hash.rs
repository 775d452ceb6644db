//! Topic and metadata hashes, compared with other plausible interpretations of KIP-1101.

use kafka_coordination::TopicId;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage, TopicView};
use kafka_coordination::topic_hash::{MetadataHash, TopicHash, TopicHasher};

const TOPIC_ID: TopicId = TopicId::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

/// Returns an image in which broker n is in rack n, except for broker 9, which has no rack.
fn cluster() -> ClusterImage {
    let mut delta = ImageDelta::new(1);
    for broker in 0..9 {
        delta.register_broker(broker, Some(&format!("rack{broker}")));
    }
    delta.register_broker(9, None);
    let mut image = ClusterImage::new();
    image.apply(&delta).unwrap();
    image
}

fn hash(id: TopicId, name: &str, replicas: &[&[i32]]) -> i64 {
    let partitions: Vec<Vec<i32>> = replicas.iter().map(|replicas| replicas.to_vec()).collect();
    let topic = TopicView::new(id, name, &partitions);
    TopicHasher::new().topic_hash(&cluster(), topic).as_i64()
}

/// Hashes the concatenation of `bytes` with XXH3.
fn hash_of_bytes(bytes: &[&[u8]]) -> i64 {
    twox_hash::XxHash3_64::oneshot(&bytes.concat()).cast_signed()
}

fn string_bytes(string: &str) -> Vec<u8> {
    let units: Vec<u16> = string.encode_utf16().collect();
    let bytes = units.iter().flat_map(|unit| unit.to_le_bytes());
    bytes.chain(int_bytes(units.len())).collect()
}

fn int_bytes(value: usize) -> [u8; 4] {
    u32::try_from(value).unwrap().to_le_bytes()
}

fn rack_bytes(name: &str) -> Vec<u8> {
    [int_bytes(name.encode_utf16().count()).to_vec(), string_bytes(name)].concat()
}

#[test]
fn a_topic_hash_follows_the_documented_byte_layout() {
    let (high, low) =
        (0x0102_0304_0506_0708_u64.to_le_bytes(), 0x090a_0b0c_0d0e_0f10_u64.to_le_bytes());
    let [r0, r1, r2] = ["rack0", "rack1", "rack2"].map(rack_bytes);
    let (foo, count) = (string_bytes("foo"), int_bytes(2));
    let p0 = [&int_bytes(0)[..], &r0, &r1].concat();
    let p1 = [&int_bytes(1)[..], &r1, &r2].concat();
    let expected = hash_of_bytes(&[&[0], &high, &low, &foo, &count, &p0, &p1]);
    assert_eq!(expected, -7_881_643_745_322_667_710);
    assert_eq!(hash(TOPIC_ID, "foo", &[&[0, 1], &[1, 2]]), expected);
    assert_eq!(
        hash(TOPIC_ID, "foo", &[&[1, 0], &[2, 1]]),
        expected,
        "whatever the order of replicas"
    );

    let unsorted = [&int_bytes(0)[..], &r1, &r0].concat();
    let others = [
        ("another magic byte", hash_of_bytes(&[&[1], &high, &low, &foo, &count, &p0, &p1])),
        (
            "the halves of the id swapped",
            hash_of_bytes(&[&[0], &low, &high, &foo, &count, &p0, &p1]),
        ),
        ("the partitions reversed", hash_of_bytes(&[&[0], &high, &low, &foo, &count, &p1, &p0])),
        (
            "racks in the order of replicas",
            hash_of_bytes(&[&[0], &high, &low, &foo, &count, &unsorted, &p1]),
        ),
    ];
    for (what, other) in others {
        assert_ne!(other, expected, "{what}");
    }
}

#[test]
fn each_field_of_a_topic_affects_its_hash() {
    let foo = hash(TOPIC_ID, "foo", &[&[0, 1], &[1, 2]]);
    let others = [
        hash(TopicId::from_u128(1), "foo", &[&[0, 1], &[1, 2]]),
        hash(TOPIC_ID, "bar", &[&[0, 1], &[1, 2]]),
        hash(TOPIC_ID, "foo", &[&[0, 1]]),
        hash(TOPIC_ID, "foo", &[&[0, 1], &[1, 2], &[]]),
        hash(TOPIC_ID, "foo", &[&[0, 1], &[1]]),
        hash(TOPIC_ID, "foo", &[&[0, 1], &[1, 2, 2]]),
        hash(TOPIC_ID, "foo", &[&[1, 2], &[0, 1]]),
        hash(TOPIC_ID, "foo", &[&[9, 9], &[9, 9]]),
    ];
    for (at, other) in others.iter().enumerate() {
        assert_ne!(*other, foo, "{at}");
    }
}

#[test]
fn brokers_without_rack_or_registration_are_ignored() {
    let one_replica_hash = hash(TOPIC_ID, "foo", &[&[0], &[]]);
    assert_eq!(hash(TOPIC_ID, "foo", &[&[9, 0, 77], &[77, -5, i32::MIN]]), one_replica_hash);
}

#[test]
fn a_topic_that_does_not_exist_has_no_hash() {
    assert_eq!(TopicHash::of(&cluster(), "unknown"), None);
}

/// The hasher processes large topics in chunks, which must not affect the hash.
#[test]
fn chunking_does_not_affect_the_hash_of_large_topics() {
    let image = cluster();
    for count in [400, 862, 863, 5_000] {
        let partitions: Vec<Vec<i32>> = (0..count)
            .map(|partition| {
                let first = partition % 9;
                vec![first, (first + 1) % 9, (first + 4) % 9]
            })
            .collect();
        let mut bytes = vec![0];
        bytes.extend(0x0102_0304_0506_0708_u64.to_le_bytes());
        bytes.extend(0x090a_0b0c_0d0e_0f10_u64.to_le_bytes());
        bytes.extend(string_bytes("foo"));
        bytes.extend(int_bytes(partitions.len()));
        for (partition, replicas) in partitions.iter().enumerate() {
            bytes.extend(int_bytes(partition));
            let mut racks: Vec<_> = replicas.iter().map(|broker| format!("rack{broker}")).collect();
            racks.sort();
            bytes.extend(racks.iter().flat_map(|name| rack_bytes(name)));
        }
        let topic = TopicView::new(TOPIC_ID, "foo", &partitions);
        let hash = TopicHasher::new().topic_hash(&image, topic);
        assert_eq!(hash.as_i64(), hash_of_bytes(&[&bytes]), "{count} partitions");
    }
}

/// Combinations of up to four racks are cached by rack index. With five racks, the last four must
/// not be used as the cache key.
#[test]
fn replica_lists_that_differ_in_the_first_replica_hash_differently() {
    let image = cluster();
    for count in 2..=8 {
        let replicas_with_first =
            |first: i32| -> Vec<i32> { core::iter::once(first).chain(1..count).collect() };
        let mut hasher = TopicHasher::new();
        let mut hasher = hasher.with_image(&image);
        let different_lists = vec![replicas_with_first(0), replicas_with_first(8)];
        let different_lists = hasher.topic_hash(TopicView::new(TOPIC_ID, "foo", &different_lists));
        let equal_lists = vec![replicas_with_first(0), replicas_with_first(0)];
        assert_ne!(
            different_lists,
            hasher.topic_hash(TopicView::new(TOPIC_ID, "foo", &equal_lists)),
            "{count} replicas"
        );
    }
}

/// A few combinations of racks are cached, which must not affect the hash.
#[test]
fn caching_rack_combinations_does_not_affect_the_hash() {
    let name = |broker: usize| format!("{broker:0>width$}", width = 1 + broker * 37 % 90);
    let mut delta = ImageDelta::new(1);
    for broker in 0..60 {
        delta.register_broker(i32::try_from(broker).unwrap(), Some(&name(broker)));
    }
    let mut image = ClusterImage::new();
    image.apply(&delta).unwrap();
    let brokers =
        |partition: usize| (0..partition % 7).map(move |at| (partition * 7 + at * 11) % 60);
    let mut bytes = vec![0];
    bytes.extend(0x0102_0304_0506_0708_u64.to_le_bytes());
    bytes.extend(0x090a_0b0c_0d0e_0f10_u64.to_le_bytes());
    bytes.extend(string_bytes("foo"));
    bytes.extend(int_bytes(3_000));
    for partition in 0..3_000 {
        bytes.extend(int_bytes(partition));
        let mut racks: Vec<_> = brokers(partition).map(name).collect();
        racks.sort();
        bytes.extend(racks.iter().flat_map(|name| rack_bytes(name)));
    }
    let partitions: Vec<Vec<i32>> = (0..3_000)
        .map(|partition| brokers(partition).map(|broker| i32::try_from(broker).unwrap()).collect())
        .collect();
    let topic = TopicView::new(TOPIC_ID, "foo", &partitions);
    let mut hasher = TopicHasher::new();
    let mut hasher = hasher.with_image(&image);
    for _ in 0..2 {
        assert_eq!(hasher.topic_hash(topic).as_i64(), hash_of_bytes(&[&bytes]));
    }
}

/// Broker ids are looked up in a table of 1024 slots. Collisions must not affect the hash.
#[test]
fn brokers_that_share_a_slot_are_distinguished() {
    let brokers = [0, 1024, 2048, -1024, i32::MAX, i32::MIN, 1023];
    let mut delta = ImageDelta::new(1);
    for (at, broker) in brokers.iter().enumerate().filter(|(_, broker)| **broker >= 0) {
        delta.register_broker(*broker, Some(["a", "b", "c", "d", "e", "f", "g"][at]));
    }
    let mut image = ClusterImage::new();
    image.apply(&delta).unwrap();
    let partitions = vec![brokers.to_vec(), brokers.iter().rev().copied().collect()];
    let topic = TopicView::new(TOPIC_ID, "foo", &partitions);
    let hash = TopicHasher::new().topic_hash(&image, topic);
    let racks: Vec<u8> = ["a", "b", "c", "e", "g"].into_iter().flat_map(rack_bytes).collect();
    let (high, low) =
        (0x0102_0304_0506_0708_u64.to_le_bytes(), 0x090a_0b0c_0d0e_0f10_u64.to_le_bytes());
    let expected = hash_of_bytes(&[
        &[0],
        &high,
        &low,
        &string_bytes("foo"),
        &int_bytes(2),
        &int_bytes(0),
        &racks,
        &int_bytes(1),
        &racks,
    ]);
    assert_eq!(hash.as_i64(), expected);
}

/// A reused hasher must not keep the racks of another image.
#[test]
fn a_reused_hasher_does_not_keep_stale_racks() {
    let partitions = vec![vec![0, 1]];
    let topic = TopicView::new(TOPIC_ID, "foo", &partitions);
    let mut other = ClusterImage::new();
    let mut delta = ImageDelta::new(1);
    delta.register_broker(0, Some("elsewhere"));
    other.apply(&delta).unwrap();
    let mut hasher = TopicHasher::new();
    let first_hash = hasher.topic_hash(&cluster(), topic);
    let other_image_hash = hasher.topic_hash(&other, topic);
    assert_ne!(first_hash, other_image_hash);
    assert_eq!(other_image_hash, TopicHasher::new().topic_hash(&other, topic));
    assert_eq!(hasher.topic_hash(&cluster(), topic), first_hash);
}

/// A defect that is kept for compatibility with hashes that Kafka has stored: the rack count is not
/// hashed, so control characters in a rack name can collide with the next partition's bytes.
#[test]
fn racks_with_control_characters_may_collide() {
    let mut delta = ImageDelta::new(1);
    delta.register_broker(0, Some("\u{2}\0"));
    let mut image = ClusterImage::new();
    image.apply(&delta).unwrap();
    let hash = |partitions: Vec<Vec<i32>>| {
        TopicHasher::new().topic_hash(&image, TopicView::new(TOPIC_ID, "foo", &partitions))
    };
    let one = hash(vec![vec![], vec![], vec![0]]);
    assert_eq!(one, hash(vec![vec![], vec![0], vec![]]));
}

#[test]
fn the_metadata_hash_is_zero_for_no_topics_and_rehashes_a_single_topic() {
    assert_eq!(MetadataHash::of([]), MetadataHash::NONE);
    let one = MetadataHash::of([("a", TopicHash::from_i64(0))]);
    assert_eq!(one.as_i64(), -4_072_596_861_322_023_719);
}

#[test]
fn a_topic_that_is_repeated_counts_once_in_the_metadata_hash() {
    let [a, b, changed] =
        [("a", 1), ("b", 1), ("a", 2)].map(|it| (it.0, TopicHash::from_i64(it.1)));
    assert_eq!(MetadataHash::of([a, b, a, b, a]), MetadataHash::of([a, b]));
    assert_ne!(MetadataHash::of([a, b]), MetadataHash::of([a]));
    assert_eq!(MetadataHash::of([a, changed, a]), MetadataHash::of([changed, a]));
}

/// An image can be used as a trait object.
#[test]
fn images_may_be_trait_objects() {
    let image = cluster();
    let object: &dyn MetadataImage = &image;
    assert_eq!(TopicHash::of(object, "unknown"), None);
}

#[cfg(feature = "std")]
mod draft {
    use super::{TOPIC_ID, cluster, hash};
    use kafka_coordination::metadata::TopicView;
    use kafka_coordination::topic_hash::DraftTopicHash;

    fn draft_hash(replicas: &[&[i32]]) -> i64 {
        let partitions: Vec<Vec<i32>> = replicas.iter().map(|replicas| replicas.to_vec()).collect();
        DraftTopicHash::of(&cluster(), TopicView::new(TOPIC_ID, "foo", &partitions)).as_i64()
    }

    /// Computes the expected hash by the formula in the draft of KIP-1101, from the hashes of its
    /// inputs.
    #[test]
    fn the_draft_hash_follows_the_documented_formula() {
        let foo = 1_549_004_116_575_605_779_i64;
        let count = {
            let mut bytes = &0_i32.to_be_bytes()[..];
            i64::from_le_bytes(
                *murmur3::murmur3_x64_128(&mut bytes, 104_729)
                    .unwrap()
                    .to_le_bytes()
                    .first_chunk()
                    .unwrap(),
            )
        };
        let expected = 16_i64
            .wrapping_mul(63)
            .wrapping_add(foo)
            .wrapping_mul(63)
            .wrapping_add(count)
            .wrapping_mul(63);
        assert_eq!(draft_hash(&[]), expected);
    }

    #[test]
    fn the_draft_hash_ignores_racks_swapped_between_partitions() {
        let layouts: [&[&[i32]]; 4] =
            [&[&[0], &[1]], &[&[1], &[0]], &[&[0, 1], &[]], &[&[], &[0, 1]]];
        for layout in layouts {
            assert_eq!(draft_hash(layout), draft_hash(layouts[0]), "{layout:?}");
        }
        let mut released = layouts.map(|layout| hash(TOPIC_ID, "foo", layout)).to_vec();
        released.sort_unstable();
        released.dedup();
        assert_eq!(released.len(), 4, "the released hash differs for each layout");
    }

    #[test]
    fn the_draft_hash_deduplicates_the_racks_of_a_partition() {
        assert_eq!(draft_hash(&[&[0, 0]]), draft_hash(&[&[0]]));
        assert_ne!(hash(TOPIC_ID, "foo", &[&[0, 0]]), hash(TOPIC_ID, "foo", &[&[0]]));
    }

    #[test]
    fn the_draft_hash_differs_from_the_released_hash() {
        assert_ne!(draft_hash(&[&[0, 1], &[1, 2]]), hash(TOPIC_ID, "foo", &[&[0, 1], &[1, 2]]));
    }
}

#[test]
fn a_large_topic_is_hashed_in_bounded_memory() {
    let (image, partitions) = (ClusterImage::new(), vec![vec![1]; 100_000]);
    // The long name alone fills the buffer.
    for name in ["t".to_owned(), "t".repeat(1 << 15)] {
        let topic = TopicView::new(TopicId::from_u128(1), &name, &partitions);
        let heap = allocation_counter::measure(|| _ = TopicHasher::new().topic_hash(&image, topic));
        assert!(heap.bytes_max < 300_000, "{} for 400,000 hashed bytes", heap.bytes_max);
    }
}
