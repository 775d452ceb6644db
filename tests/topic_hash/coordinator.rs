//! A minimal group coordinator: a cluster, groups and their heartbeats.

use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, GroupUpdate, MetadataHash, REFRESH_INTERVAL_MS, Subscriptions,
    TopicHash,
};
use kafka_coordination::{Monotonic, TopicId};
use std::collections::BTreeMap;

pub(crate) const ORDERS: TopicId = TopicId::from_u128((1 << 64) + 2);
pub(crate) const PAYMENTS: TopicId = TopicId::from_u128(0x0123_4567_89ab_cdef_fedc_ba98_7654_3210);

/// The racks of brokers 1, 2 and 3.
pub(crate) const RACKS: [&str; 3] = ["eu-1a", "eu-1b", "eu-1c"];

pub(crate) struct Coordinator {
    pub(crate) image: ClusterImage,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) groups: BTreeMap<String, GroupMetadata>,
    pub(crate) now: i64,
}

impl Coordinator {
    /// A cluster of three brokers without topics.
    pub(crate) fn new() -> Self {
        let mut coordinator = Self {
            image: ClusterImage::new(),
            subscriptions: Subscriptions::new(1),
            groups: BTreeMap::new(),
            now: 1_000,
        };
        coordinator.apply_delta(|delta| {
            for (broker, rack) in (1..).zip(RACKS) {
                delta.register_broker(broker, Some(rack));
            }
        });
        coordinator
    }

    /// Like `new`, with the topic "orders", whose three partitions have two replicas each.
    pub(crate) fn with_orders() -> Self {
        let mut coordinator = Self::new();
        coordinator.create_topic(ORDERS, "orders", &[&[1, 2], &[2, 3], &[3, 1]]);
        coordinator
    }

    /// Applies a metadata delta. Returns the sorted ids of the groups that must refresh their
    /// metadata hash.
    pub(crate) fn apply_delta(&mut self, build_delta: impl FnOnce(&mut ImageDelta)) -> Vec<String> {
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        build_delta(&mut delta);
        let changes = self.image.apply(&delta).unwrap();
        let groups = self.subscriptions.on_image_changes(&changes, &self.image);
        let mut groups: Vec<String> = groups.map(String::from).collect();
        groups.sort();
        for group in &groups {
            if let Some(metadata) = self.groups.get_mut(group) {
                metadata.request_refresh();
            }
        }
        groups
    }

    pub(crate) fn create_topic(
        &mut self,
        id: TopicId,
        name: &str,
        replicas: &[&[i32]],
    ) -> Vec<String> {
        self.apply_delta(|delta| {
            delta.create_topic(id, name);
            for (partition, replicas) in (0..).zip(replicas) {
                delta.add_partition(id, partition, replicas);
            }
        })
    }

    /// Reports a metadata update that does not affect topic hashes, such as a leader or ISR change.
    pub(crate) fn report_isr_change(&mut self, topics: &[&str]) -> Vec<String> {
        let topics = topics.iter().copied();
        let groups = self.subscriptions.on_metadata_update(topics, &[], &self.image);
        let mut groups: Vec<String> = groups.map(String::from).collect();
        groups.sort();
        for group in &groups {
            self.groups.get_mut(group).unwrap().request_refresh();
        }
        groups
    }

    pub(crate) fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.now)
    }

    /// Adds a group that is new, or loaded from the log.
    pub(crate) fn load_group(&mut self, group: &str, epoch: i32, hash: i64, topics: &[&str]) {
        let metadata = GroupMetadata::new(epoch, MetadataHash::from_i64(hash));
        self.groups.insert(group.into(), metadata);
        self.subscriptions.subscribe(group, topics);
    }

    /// A member joins or changes its subscription, which bumps the group epoch. Returns that epoch.
    pub(crate) fn subscribe(&mut self, group: &str, topics: &[&str]) -> i32 {
        let new = GroupMetadata::new(1, MetadataHash::NONE);
        self.groups.entry(group.into()).or_insert(new);
        self.subscriptions.subscribe(group, topics);
        self.refresh(group, GroupChange::Changed).epoch()
    }

    /// Handles a heartbeat that changes no subscription. Returns the update if the group refreshed.
    pub(crate) fn heartbeat(&mut self, group: &str) -> Option<GroupUpdate> {
        let has_expired = self.groups[group].has_expired(self.now());
        has_expired.then(|| self.refresh(group, GroupChange::Unchanged))
    }

    /// Sends four heartbeats that change no subscription, and returns whether the first bumped the
    /// group epoch. Asserts that the others do not refresh.
    pub(crate) fn heartbeat_bumps_epoch(&mut self, group: &str) -> bool {
        let is_bump = self.heartbeat(group).is_some_and(|update| update.is_bump());
        for _ in 0..3 {
            assert_eq!(self.heartbeat(group), None, "one heartbeat reconciles it");
        }
        is_bump
    }

    pub(crate) fn decide_refresh(&mut self, group: &str, change: GroupChange) -> GroupUpdate {
        let hash = self.subscriptions.metadata_hash(group, &self.image);
        self.groups[group].decide_refresh(hash, change, self.now()).unwrap()
    }

    fn refresh(&mut self, group: &str, change: GroupChange) -> GroupUpdate {
        let update = self.decide_refresh(group, change);
        let metadata = self.groups.get_mut(group).unwrap();
        metadata.commit(update).unwrap();
        update
    }

    /// Members leave, and the group stays subscribed to `topics`. Returns the new group epoch.
    pub(crate) fn leave(&mut self, group: &str, topics: &[&str]) -> i32 {
        self.subscriptions.subscribe(group, topics);
        let hash = self.subscriptions.metadata_hash(group, &self.image);
        let metadata = self.groups.get_mut(group).unwrap();
        let update = metadata.decide_leave(Some(hash)).unwrap();
        metadata.commit(update).unwrap();
        update.epoch()
    }

    pub(crate) fn metadata(&mut self, group: &str) -> &mut GroupMetadata {
        self.groups.get_mut(group).unwrap()
    }

    pub(crate) fn epoch(&self, group: &str) -> i32 {
        self.groups[group].epoch()
    }

    pub(crate) fn stored_hash(&self, group: &str) -> i64 {
        self.groups[group].metadata_hash().as_i64()
    }

    /// The cached hash of a topic.
    pub(crate) fn cached_hash(&self, topic: &str) -> Option<i64> {
        self.subscriptions.topic_hash(topic).map(TopicHash::as_i64)
    }

    /// The current hash of a topic.
    pub(crate) fn topic_hash(&self, topic: &str) -> i64 {
        TopicHash::of(&self.image, topic).unwrap().as_i64()
    }

    /// Advances the clock by the refresh interval.
    pub(crate) fn advance_by_refresh_interval(&mut self) {
        self.now += REFRESH_INTERVAL_MS;
    }
}
