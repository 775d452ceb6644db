//! A client that chooses topic ids with equal hashes.

use core::hash::BuildHasher;
use foldhash::fast::FixedState;
use kafka_coordination::fetch::{
    CacheConfig, FetchCache, FetchMetadata, FetchParams, FetchRequest, PartitionRequest,
};
use kafka_coordination::{Monotonic, TopicId};
use std::time::{Duration, Instant};

/// How long `begin` takes for a request whose topic ids all have one hash at the seed 0.
fn time_of_flood(config: CacheConfig) -> Duration {
    let partition = PartitionRequest { partition: 0, params: FetchParams::new(0, 1) };
    let topics = (1..=5_000_u64).map(|high| {
        let low = FixedState::with_seed(0).hash_one(high);
        (TopicId::from_u128(u128::from(high) << 64 | u128::from(low)), "", partition)
    });
    FetchRequest::new(18, FetchMetadata::INITIAL).with_lists(topics, [], |request| {
        let (mut cache, start) = (FetchCache::new(config), Instant::now());
        let context = cache.begin(request, &(), Monotonic::from_millis(0));
        assert_eq!(context.partition_count(), 5_000);
        start.elapsed()
    })
}

/// The times differ far more than this asks for, and a busy machine can only slow the flood down.
#[test]
fn topic_ids_that_collide_at_a_known_seed_do_not_slow_a_default_cache() {
    let flooded = time_of_flood(CacheConfig::default().with_hash_seed(0));
    let fastest = (0..10).map(|_| time_of_flood(CacheConfig::default())).min().unwrap();
    assert!(5 * fastest < flooded, "{fastest:?} by default, and {flooded:?} at the seed 0");
}
