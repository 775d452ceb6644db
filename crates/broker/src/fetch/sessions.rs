//! The fetch sessions, and the tasks whose fetches wait for a change.

use crate::random::SystemRandom;
use crate::sync::lock;
use kafka_coordination::broker::PartitionChange;
use kafka_coordination::fetch::{
    CacheConfig, CacheStats, Change, ChangeTracking, ConfigError, FetchCache,
};
use kafka_coordination::wire::dispatch::{FetchExchange, FetchSessions};
use kafka_coordination::{RequestId, TopicId, TopicName};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

#[derive(Debug)]
pub(crate) struct Sessions {
    state: Mutex<State>,
    principal_hasher: RandomState,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(super) fetches: FetchSessions,
    /// Generates session ids.
    pub(super) random: SystemRandom,
    delayed: HashMap<RequestId, Arc<Notify>>,
    last_id: u64,
}

/// A fetch that waits. Dropping it ends the watch.
#[derive(Debug)]
pub(super) struct DelayedFetch<'a> {
    sessions: &'a Sessions,
    id: RequestId,
    notify: Arc<Notify>,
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
        let fetches = FetchSessions::new(FetchCache::new(config));
        let state = State { fetches, random, delayed: HashMap::new(), last_id: 0 };
        Ok(Self { state: Mutex::new(state), principal_hasher: RandomState::new() })
    }

    pub(crate) fn stats(&self) -> CacheStats {
        lock(&self.state).fetches.cache().stats()
    }

    /// Marks a partition as changed in its sessions, and wakes the fetches that wait for it.
    pub(crate) fn partition_changed(&self, change: &PartitionChange) {
        self.update(|state| state.fetches.partition_changed(change));
    }

    /// Like `partition_changed`, for a partition that was created, moved or deleted. Call it after
    /// the new topics are published.
    pub(crate) fn metadata_changed(&self, id: TopicId, topic: &TopicName, partition: i32) {
        self.update(|state| state.fetches.mark(id, topic, partition, Change::Metadata));
    }

    /// The principal that owns a client's sessions.
    pub(super) fn principal(&self, address: IpAddr, client_id: Option<&str>) -> u64 {
        self.principal_hasher.hash_one((address, client_id.unwrap_or_default()))
    }

    pub(super) fn watch(&self, fetch: &FetchExchange) -> DelayedFetch<'_> {
        let notify = Arc::new(Notify::new());
        self.update(|state| {
            state.last_id += 1;
            let id = RequestId(state.last_id);
            state.fetches.watch(id, fetch);
            state.delayed.insert(id, Arc::clone(&notify));
            DelayedFetch { sessions: self, id, notify }
        })
    }

    /// Runs `call`, and notifies the fetches that it has woken.
    pub(crate) fn update<T>(&self, call: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let result = call(&mut state);
        while let Some(id) = state.fetches.poll_woken() {
            // `notify_one` stores a permit for a fetch that is busy reading, so no change is missed.
            if let Some(notify) = state.delayed.get(&id) {
                notify.notify_one();
            }
        }
        result
    }
}

impl DelayedFetch<'_> {
    /// Completes once the fetch has been woken since the last call.
    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }
}

impl Drop for DelayedFetch<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.sessions.state);
        state.fetches.unwatch(self.id);
        state.delayed.remove(&self.id);
    }
}
