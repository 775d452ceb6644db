//! The topic hash of KIP-1101's first draft, which no release of Kafka computes.

use crate::metadata::{MetadataImage, TopicView};
use alloc::collections::BTreeSet;
use core::fmt;
use core::num::Wrapping;

const MURMUR3_SEED: u32 = 104_729;

const HASH_MULTIPLIER: Wrapping<i64> = Wrapping(63);

/// A topic's hash by the formula in the first draft of KIP-1101: order-independent sums of 64-bit
/// hashes.
///
/// For study and comparison only: **no release of Kafka stores or computes it**, and it is not
/// comparable with a [`TopicHash`](super::TopicHash). It is weak: it does not change when racks
/// move between partitions, as when two replicas are swapped, so a group would not be rebalanced.
///
/// The 64-bit hash is the lower half of `MurmurHash3_x64_128` from the crate `murmur3`, seed
/// 104729. The draft used the 64-bit function of the class `Murmur3` in Kafka's streams module, a
/// single-lane variant that gives different hashes for every string.
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DraftTopicHash(i64);

impl DraftTopicHash {
    /// The hash of a topic whose brokers have the racks in `image`. O(replicas log replicas of a
    /// partition).
    ///
    /// With K the hash, U the XOR of the id's four 32-bit words as a signed integer, and everything
    /// modulo 2^64: 63 (63 (63 U + K(name)) + K(count)) + Σ (63 K(partition) + Σ K(rack)). Each
    /// rack counts once per partition.
    pub fn of(image: &(impl MetadataImage + ?Sized), topic: TopicView<'_>) -> Self {
        let count = topic.partition_count();
        let mut hash = HASH_MULTIPLIER * Wrapping(i64::from(java_hash_code(topic.id().as_u128())));
        hash = HASH_MULTIPLIER * (hash + Wrapping(murmur3(topic.name().as_bytes())));
        hash = HASH_MULTIPLIER * (hash + Wrapping(hash_i32(count)));
        for partition in 0..count {
            hash += HASH_MULTIPLIER * Wrapping(hash_i32(partition));
            let replicas = topic.replicas(partition).unwrap_or_default();
            let racks = replicas.iter().filter_map(|&broker| image.rack(broker));
            for rack in racks.collect::<BTreeSet<_>>() {
                hash += murmur3(rack.as_bytes());
            }
        }
        Self(hash.0)
    }

    /// Returns the hash value.
    pub const fn as_i64(self) -> i64 {
        self.0
    }
}

impl fmt::Debug for DraftTopicHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DraftTopicHash({})", self.0)
    }
}

/// Java's `UUID.hashCode`: the XOR of its 32-bit words.
fn java_hash_code(bits: u128) -> i32 {
    let bytes = bits.to_be_bytes();
    let words = bytes.as_chunks().0.iter().map(|word| i32::from_be_bytes(*word));
    words.fold(0, |hash, word| hash ^ word)
}

fn hash_i32(value: i32) -> i64 {
    murmur3(&value.to_be_bytes())
}

/// The lower half of `MurmurHash3_x64_128`.
fn murmur3(bytes: &[u8]) -> i64 {
    let hash = murmur3::murmur3_x64_128_of_slice(bytes, MURMUR3_SEED);
    hash.to_le_bytes().first_chunk().map_or(0, |lower| i64::from_le_bytes(*lower))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::ClusterImage;
    use crate::topic::TopicId;
    use alloc::vec::Vec;

    #[test]
    fn murmur3_is_the_lower_half_of_murmur3_x64_128() {
        assert_eq!(murmur3(b""), -7_122_613_646_888_064_702);
        assert_eq!(murmur3(b"foo"), 1_549_004_116_575_605_779);
        assert_eq!(murmur3(b"0123456789abcdefg"), -6_253_751_916_947_851_771);
    }

    #[test]
    fn topic_id_hash_matches_java_uuid_hash_code() {
        assert_eq!(java_hash_code(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10), 16);
        assert_eq!(java_hash_code(0x8f3c_5a1e_7b2d_4906_badc_0ffe_e0dd_f00d), -1_374_622_485);
        assert_eq!(java_hash_code(u128::MAX << 64), 0);
        assert_eq!(java_hash_code(1 << 127), i32::MIN);
    }

    #[test]
    fn partitions_add_the_terms_of_the_formula() {
        let hash = |partitions: usize| {
            let partitions = alloc::vec![Vec::<i32>::new(); partitions];
            let topic = TopicView::new(TopicId::from_u128(1), "foo", &partitions);
            Wrapping(DraftTopicHash::of(&ClusterImage::new(), topic).as_i64())
        };
        let k = |value| Wrapping(hash_i32(value));
        let (count, partitions) = (k(2) - k(0), k(0) + k(1));
        assert_eq!(hash(2) - hash(0), Wrapping(63) * (count + partitions));
    }
}
