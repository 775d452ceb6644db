//! The fetch purgatory: delayed fetches, which wait for records, and how they are woken. Kafka:
//! `DelayedOperationPurgatory`.
//!
//! An incremental fetch waits until the cache reports that a partition of its session has changed.
//! A full or sessionless fetch registers for each of its partitions.

use super::read::PartitionToRead;
use crate::sync::lock;
use kafka_coordination::TopicName;
use kafka_coordination::fetch::{ContextKind, FetchContext, Marked};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// A key that a delayed fetch watches. Kafka: `DelayedOperationKey`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum WatchKey {
    /// A session, by its id.
    Session(i32),
    /// A partition, by its topic's name and its index.
    Partition(TopicName, i32),
}

/// All delayed fetches.
#[derive(Debug, Default)]
pub(super) struct FetchPurgatory {
    waiters: Mutex<Waiters>,
    /// The number of fetches that watch partition keys. It is usually 0, which an append can check
    /// without a lock. No append is missed: a fetch re-reads after it has registered, and both that
    /// read and the append lock `Replicas`.
    partition_watchers: AtomicUsize,
}

#[derive(Debug, Default)]
struct Waiters {
    by_key: HashMap<WatchKey, BTreeMap<u64, Arc<WakeSignal>>>,
    last_waiter_id: u64,
}

#[derive(Debug, Default)]
struct WakeSignal {
    notify: Notify,
    is_closed: AtomicBool,
}

impl Waiters {
    fn watching(&self, key: &WatchKey) -> impl Iterator<Item = &Arc<WakeSignal>> {
        self.by_key.get(key).into_iter().flat_map(BTreeMap::values)
    }
}

/// A delayed fetch. Dropping it removes the fetch from the purgatory.
#[derive(Debug)]
pub(super) struct DelayedFetch<'a> {
    purgatory: &'a FetchPurgatory,
    id: u64,
    keys: Vec<WatchKey>,
    signal: Arc<WakeSignal>,
    is_incremental: bool,
}

impl FetchPurgatory {
    /// Starts waiting for changes of the partitions of a fetch.
    pub(super) fn register(
        &self,
        context: &FetchContext,
        to_read: &[PartitionToRead],
    ) -> DelayedFetch<'_> {
        let is_incremental = context.kind() == ContextKind::Incremental;
        self.partition_watchers.fetch_add(usize::from(!is_incremental), Ordering::SeqCst);
        let keys: Vec<_> = if is_incremental {
            vec![WatchKey::Session(context.session_id())]
        } else {
            let partition = |to_read: &PartitionToRead| {
                Some(WatchKey::Partition(to_read.topic.clone()?, to_read.partition))
            };
            to_read.iter().filter_map(partition).collect()
        };
        let signal = Arc::new(WakeSignal::default());
        let mut waiters = lock(&self.waiters);
        waiters.last_waiter_id += 1;
        let id = waiters.last_waiter_id;
        for key in &keys {
            let key_waiters = waiters.by_key.entry(key.clone()).or_default();
            key_waiters.insert(id, Arc::clone(&signal));
        }
        drop(waiters);
        DelayedFetch { purgatory: self, id, keys, signal, is_incremental }
    }

    /// Wakes the fetch that waits in this session.
    pub(super) fn wake_session(&self, marked: Marked) {
        self.wake(&WatchKey::Session(marked.session_id));
    }

    /// Ends the wait of the fetch in a closed session, since no partition change would wake it.
    pub(super) fn end_session(&self, id: i32) {
        let waiters = lock(&self.waiters);
        for signal in waiters.watching(&WatchKey::Session(id)) {
            signal.is_closed.store(true, Ordering::Relaxed);
            signal.notify.notify_one();
        }
    }

    /// Wakes the full and sessionless fetches that wait for this partition.
    pub(super) fn wake_partition(&self, topic: &TopicName, partition: i32) {
        if self.partition_watchers.load(Ordering::SeqCst) > 0 {
            self.wake(&WatchKey::Partition(topic.clone(), partition));
        }
    }

    fn wake(&self, key: &WatchKey) {
        // `notify_one` stores a permit for a waiter that is busy reading, so no change is missed.
        for signal in lock(&self.waiters).watching(key) {
            signal.notify.notify_one();
        }
    }
}

impl DelayedFetch<'_> {
    /// Completes once the fetch has been woken since the last call.
    pub(super) async fn woken(&self) {
        self.signal.notify.notified().await;
    }

    /// Whether the session was closed, so that nothing will wake the fetch.
    pub(super) fn is_closed(&self) -> bool {
        self.signal.is_closed.load(Ordering::Relaxed)
    }
}

impl Drop for DelayedFetch<'_> {
    fn drop(&mut self) {
        self.purgatory
            .partition_watchers
            .fetch_sub(usize::from(!self.is_incremental), Ordering::SeqCst);
        let by_key = &mut lock(&self.purgatory.waiters).by_key;
        for key in &self.keys {
            if let Some(key_waiters) = by_key.get_mut(key) {
                key_waiters.remove(&self.id);
                if key_waiters.is_empty() {
                    by_key.remove(key);
                }
            }
        }
    }
}
