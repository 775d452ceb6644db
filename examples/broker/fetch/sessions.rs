//! The fetch session cache, and the fetches that wait for a change.

use super::purgatory::FetchPurgatory;
use crate::random::SystemRandom;
use crate::sync::lock;
use kafka_coordination::broker::PartitionChange;
use kafka_coordination::fetch::{
    CacheConfig, CacheStats, Change, ChangeTracking, ConfigError, FetchCache,
};
use kafka_coordination::{TopicId, TopicName};
use std::hash::RandomState;
use std::sync::Mutex;

#[derive(Debug)]
pub(crate) struct Sessions {
    /// Locked for one call at a time, never while the broker reads or waits.
    pub(super) cache: Mutex<FetchCache>,
    /// Generates session ids. Locked only while the cache is locked.
    pub(super) random: Mutex<SystemRandom>,
    pub(super) purgatory: FetchPurgatory,
    /// Hashes a client's IP address and `client.id` to the principal that owns the client's
    /// sessions.
    pub(super) principal_hasher: RandomState,
}

impl Sessions {
    pub(crate) fn new(max_sessions: u32, max_bytes: usize) -> Result<Self, ConfigError> {
        let mut random = SystemRandom::new();
        // One lock guards the cache, so one shard is enough. A principal gets at most half of the
        // session slots, in case its client leaks sessions.
        let config = CacheConfig::default()
            .with_shards(1)?
            .with_slots(max_sessions)?
            .with_cached_bytes_max(max_bytes as u64)
            .with_principal_sessions_max((max_sessions / 2).max(2))
            .with_hash_seed(random.next_u64())
            .with_change_tracking(ChangeTracking::On);
        Ok(Self {
            cache: Mutex::new(FetchCache::new(config)),
            random: Mutex::new(random),
            purgatory: FetchPurgatory::default(),
            principal_hasher: RandomState::new(),
        })
    }

    pub(crate) fn stats(&self) -> CacheStats {
        lock(&self.cache).stats()
    }

    /// Marks a partition as changed in its sessions, and wakes the fetches that wait for it.
    pub(crate) fn partition_changed(&self, change: &PartitionChange) {
        self.purgatory.wake_partition(&change.topic, change.id.partition);
        change.mark(&mut lock(&self.cache), |marked| self.purgatory.wake_session(marked));
    }

    /// Like `partition_changed`, for a partition that was created, moved or deleted. Call it after
    /// the new topics are published.
    pub(crate) fn metadata_changed(&self, id: TopicId, topic: &TopicName, partition: i32) {
        self.purgatory.wake_partition(topic, partition);
        let wake = |marked| self.purgatory.wake_session(marked);
        lock(&self.cache).mark(id, topic, partition, Change::Metadata, wake);
    }
}
