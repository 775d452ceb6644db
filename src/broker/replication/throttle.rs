//! Replication throttles (KIP-73): which replicas are throttled, and what a leader and a follower do
//! while their quota is exceeded.

use super::Replication;
use crate::events::info;
use crate::metadata::{
    ClusterImage, ConfigResourceType, ImageUpdate, LocalChanges, MetadataImage as _,
};
use crate::partition::{FetchData, FetchRead, PartitionKey, ReplicationConfig};
use crate::quota::{ReplicationQuota, ThrottledPartitions};
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use core::iter;

/// The throttles of one broker.
#[derive(Debug)]
pub(super) struct Throttles {
    broker_id: i32,
    leader: Throttle,
    follower: Throttle,
    /// The throttled partitions that this broker follows from outside the ISR, by their leader. No
    /// set is empty.
    out_of_sync: BTreeMap<i32, BTreeSet<TopicIdPartition>>,
}

/// The throttle of one side: leader or follower.
#[derive(Debug)]
struct Throttle {
    rate_config: &'static str,
    replicas_config: &'static str,
    quota: ReplicationQuota,
    /// The topics that have throttled partitions, by name.
    topics: BTreeMap<Box<str>, ThrottledPartitions>,
}

impl Throttle {
    /// The controller does not validate broker configs, so an invalid rate counts as none.
    fn update_limit(&mut self, image: &ClusterImage, broker_id: i32) {
        let rate = image.broker_config(broker_id, self.rate_config);
        let limit = rate.and_then(|rate| rate.trim().parse().ok()).filter(|limit| *limit >= 0);
        if self.quota.limit != limit {
            info!(config = self.rate_config, ?limit, "replication throttle changed");
            self.quota.limit = limit;
        }
    }

    /// Returns whether the throttled partitions of the topic have changed.
    fn update_topic(&mut self, image: &ClusterImage, topic: &str, broker_id: i32) -> bool {
        let config = image.config(ConfigResourceType::TOPIC, topic, self.replicas_config);
        let partitions = config.and_then(|config| ThrottledPartitions::parse(config, broker_id));
        let has_changed = self.topics.remove(topic) != partitions;
        self.topics.extend(partitions.map(|partitions| (topic.into(), partitions)));
        has_changed
    }

    fn lists(&self, topic: &str, partition: i32) -> bool {
        self.topics.get(topic).is_some_and(|partitions| partitions.contains(partition))
    }

    /// Records the bytes of those partitions that are throttled, in the ISR or not.
    fn record<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = (&'a str, i32, u64)>,
        now: Monotonic,
    ) {
        if self.quota.limit.is_none() {
            return;
        }
        let throttled =
            partitions.into_iter().filter(|&(topic, index, _)| self.lists(topic, index));
        if let Some(bytes) = throttled.map(|(_, _, bytes)| bytes).reduce(u64::saturating_add) {
            self.quota.record(bytes, now);
        }
    }
}

impl Throttles {
    pub(super) fn new(config: &ReplicationConfig, broker_id: i32) -> Self {
        let throttle = |rate_config, replicas_config| Throttle {
            rate_config,
            replicas_config,
            quota: ReplicationQuota::new(
                config.replication_quota_window_num,
                config.replication_quota_window_size_seconds,
            ),
            topics: BTreeMap::new(),
        };
        Self {
            broker_id,
            leader: throttle(
                "leader.replication.throttled.rate",
                "leader.replication.throttled.replicas",
            ),
            follower: throttle(
                "follower.replication.throttled.rate",
                "follower.replication.throttled.replicas",
            ),
            out_of_sync: BTreeMap::new(),
        }
    }

    /// O(changes + partitions of the topics whose list has changed).
    pub(super) fn apply(&mut self, update: &ImageUpdate, changes: &LocalChanges<'_>) {
        let (image, broker_id) = (update.image(), self.broker_id);
        for (kind, name) in update.configs() {
            if kind == ConfigResourceType::BROKER {
                self.leader.update_limit(image, broker_id);
                self.follower.update_limit(image, broker_id);
            } else if kind == ConfigResourceType::TOPIC {
                self.leader.update_topic(image, name, broker_id);
                if self.follower.update_topic(image, name, broker_id)
                    && let Some(topic) = image.topic_by_name(name)
                {
                    for index in 0..topic.partition_count() {
                        self.update_replica(image, name, TopicIdPartition::new(topic.id(), index));
                    }
                }
            }
        }
        if !self.follower.topics.is_empty() || !self.out_of_sync.is_empty() {
            for it in changes.deleted.iter().chain(&changes.leaders).chain(&changes.followers) {
                let id = TopicIdPartition::new(it.topic_id, it.partition);
                self.update_replica(image, it.topic, id);
            }
        }
    }

    /// Adds a partition to `out_of_sync`, or removes it. A leader is always in the ISR.
    fn update_replica(&mut self, image: &ClusterImage, topic: &str, id: TopicIdPartition) {
        self.out_of_sync.retain(|_, partitions| {
            partitions.remove(&id);
            !partitions.is_empty()
        });
        if self.follower.lists(topic, id.partition)
            && let Some(registration) = image.partition(id.topic_id, id.partition)
            && let Some(leader_id) = registration.leader()
            && registration.replicas().contains(&self.broker_id)
            && !registration.isr().contains(&self.broker_id)
        {
            self.out_of_sync.entry(leader_id).or_default().insert(id);
        }
    }
}

impl Replication {
    /// Counts a response to a follower against the leader's [throttle](Self#throttles) (feature
    /// `access`). Call it once, when the response is final; `wire::dispatch` does so by itself.
    /// `partitions` has the topic, the index and the record bytes of each partition.
    ///
    /// O(1) without a throttle rate, otherwise O(partitions · log throttled topics).
    #[cfg_attr(docsrs, doc(cfg(feature = "access")))]
    pub fn record_follower_response<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = (&'a str, i32, u64)>,
        now: Monotonic,
    ) {
        self.throttles.leader.record(partitions, now);
    }

    /// Withholds the records of a throttled partition from a follower outside the ISR, if the quota
    /// is exceeded.
    pub(super) fn throttle_read(
        &mut self,
        key: PartitionKey,
        replica_id: i32,
        mut read: FetchRead,
        now: Monotonic,
    ) -> FetchRead {
        let throttle = &mut self.throttles.leader;
        if throttle.quota.limit.is_some()
            && let FetchData::Records(offsets) = &mut read.data
            && let Some(partition) = self.manager.partition(key)
            && !partition.isr().any(|id| id == replica_id)
            && throttle.lists(partition.topic(), partition.id().partition)
            && throttle.quota.is_exceeded(now)
        {
            offsets.end = offsets.start;
        }
        read
    }

    /// Records the bytes that this broker has fetched, if the partition is throttled.
    pub(super) fn record_fetched(&mut self, key: PartitionKey, bytes: usize, now: Monotonic) {
        let partition = iter::once(key).filter_map(|key| self.manager.partition(key));
        let fetched = partition.map(|it| (it.topic().as_str(), it.id().partition, bytes as u64));
        self.throttles.follower.record(fetched, now);
    }

    /// Keeps the throttled partitions that are outside the ISR out of the next request to a leader,
    /// if the quota is exceeded.
    ///
    /// Deviation: Kafka's follower throttles itself while its lag is unknown or above 0, even in
    /// the ISR, so that a throttle can push it out of the ISR.
    pub(super) fn throttle_fetch(&mut self, leader_id: i32, now: Monotonic) {
        if let Some(partitions) = self.throttles.out_of_sync.get(&leader_id)
            && self.throttles.follower.quota.is_exceeded(now)
        {
            self.manager.postpone_fetch(leader_id, partitions.iter().copied(), now);
        }
    }
}
