//! Clients choose the keys of hash tables, so no default has a seed that they can know.

use kafka_coordination::fetch::CacheConfig;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::offsets::OffsetsConfig;
use kafka_coordination::producer::{PartitionProducers, ProducerConfig, ProducerQueue};
use kafka_coordination::topic_hash::Subscriptions;
use kafka_coordination::topology::TopologyConfig;
use kafka_coordination::transaction::TransactionConfig;
use std::fmt::Debug;

fn check<T: Debug + Default>(with_hash_seed: impl Fn(T, u64) -> T) {
    let default = format!("{:?}", T::default());
    assert_eq!(default, format!("{:?}", T::default()), "two defaults are equal");
    let has_seed_0 = default == format!("{:?}", with_hash_seed(T::default(), 0));
    assert_eq!(has_seed_0, !cfg!(feature = "std"), "{default}");
}

#[test]
fn each_default_config_has_a_random_seed_with_std() {
    check(CacheConfig::with_hash_seed);
    check(GroupConfig::with_hash_seed);
    check(OffsetsConfig::with_hash_seed);
    check(ProducerConfig::with_hash_seed);
    check(TopologyConfig::with_hash_seed);
    check(TransactionConfig::with_hash_seed);
    #[cfg(feature = "access")]
    check(|mut config: kafka_coordination::quota::QuotaConfig, seed| {
        config.hash_seed = seed;
        config
    });
}

#[test]
fn each_default_without_a_config_has_a_random_seed_with_std() {
    check(|_, seed| PartitionProducers::new(seed));
    check(|_, seed| ProducerQueue::<()>::new(seed));
    check(|_, seed| Subscriptions::new(seed));
}
