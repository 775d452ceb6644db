//! A reference implementation of the topic and metadata hashes (KIP-1101). It concatenates the
//! input bytes, and uses no lookup tables or caches.

use kafka_coordination::TopicId;
use kafka_coordination::metadata::{MetadataImage, TopicView};
use uuid::Uuid;

/// The metadata hash that stands for an image which may lack a change of the group's topics.
pub(crate) const RESERVED_HASH: i64 = i64::MIN;

/// Sorts names as Java does.
pub(crate) fn sort_names(names: &mut [&str]) {
    names.sort_by(|one, other| one.encode_utf16().cmp(other.encode_utf16()));
}

/// Encodes a string as its UTF-16 code units, followed by their count.
fn string_bytes(string: &str) -> Vec<u8> {
    let units: Vec<u16> = string.encode_utf16().collect();
    let mut bytes: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
    bytes.extend(i32::try_from(units.len()).unwrap().to_le_bytes());
    bytes
}

/// The hash of a topic with these racks for each partition.
pub(crate) fn hash_of(id: TopicId, name: &str, partitions: &[Vec<&str>]) -> i64 {
    let (high, low) = Uuid::from(id).as_u64_pair();
    // The magic byte: the version of the hash format.
    let mut bytes = vec![0];
    bytes.extend(high.to_le_bytes());
    bytes.extend(low.to_le_bytes());
    bytes.extend(string_bytes(name));
    bytes.extend(i32::try_from(partitions.len()).unwrap().to_le_bytes());
    for (partition, racks) in (0_i32..).zip(partitions) {
        let mut racks = racks.clone();
        sort_names(&mut racks);
        bytes.extend(partition.to_le_bytes());
        for rack in racks {
            bytes.extend(i32::try_from(rack.encode_utf16().count()).unwrap().to_le_bytes());
            bytes.extend(string_bytes(rack));
        }
    }
    twox_hash::XxHash3_64::oneshot(&bytes).cast_signed()
}

/// The hash of a topic of an image, if it exists.
pub(crate) fn topic_hash(image: &impl MetadataImage, name: &str) -> Option<i64> {
    let topic = image.topic_by_name(name)?;
    Some(hash_of(topic.id(), name, &racks_by_partition(image, topic)))
}

fn racks_by_partition<'a>(
    image: &'a impl MetadataImage,
    topic: TopicView<'_>,
) -> Vec<Vec<&'a str>> {
    (0..topic.partition_count())
        .map(|partition| {
            let replicas = topic.replicas(partition).unwrap_or_default();
            replicas.iter().filter_map(|&broker| image.rack(broker)).collect()
        })
        .collect()
}

/// The metadata hash of these topics.
pub(crate) fn metadata_hash<'a>(
    image: &impl MetadataImage,
    topic_names: impl IntoIterator<Item = &'a str>,
) -> i64 {
    let mut topic_names: Vec<&str> = topic_names.into_iter().collect();
    sort_names(&mut topic_names);
    topic_names.dedup();
    combine(topic_names.into_iter().filter_map(|name| topic_hash(image, name)))
}

/// The metadata hash of topic hashes that are in the order of their names.
pub(crate) fn combine(hashes: impl Iterator<Item = i64>) -> i64 {
    let bytes: Vec<u8> = hashes.flat_map(i64::to_le_bytes).collect();
    if bytes.is_empty() { 0 } else { twox_hash::XxHash3_64::oneshot(&bytes).cast_signed() }
}

/// The hash of a topic by the first draft of KIP-1101, with its polynomial multiplied out.
#[cfg(feature = "std")]
pub(crate) fn draft_hash(image: &impl MetadataImage, name: &str) -> Option<i64> {
    let murmur3 = |mut bytes: &[u8]| {
        let hash = murmur3::murmur3_x64_128(&mut bytes, 104_729).unwrap();
        i128::try_from(hash % (1 << 64)).unwrap()
    };
    let topic = image.topic_by_name(name)?;
    let word = |index: u32| u32::try_from((topic.id().as_u128() >> (32 * index)) % (1 << 32));
    let [a, b, c, d] = [0, 1, 2, 3].map(|index| word(index).unwrap());
    let mut sum = 63 * 63 * 63 * i128::from((a ^ b ^ c ^ d).cast_signed())
        + 63 * 63 * murmur3(name.as_bytes())
        + 63 * murmur3(&topic.partition_count().to_be_bytes());
    for (partition, mut racks) in (0_i32..).zip(racks_by_partition(image, topic)) {
        racks.sort_unstable();
        racks.dedup();
        sum += 63 * murmur3(&partition.to_be_bytes());
        sum += racks.iter().map(|rack| murmur3(rack.as_bytes())).sum::<i128>();
    }
    Some(u64::try_from(sum.rem_euclid(1 << 64)).unwrap().cast_signed())
}
