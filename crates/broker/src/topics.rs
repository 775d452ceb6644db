//! The topics of the broker: the cluster's metadata image, and this broker's replicas.
//!
//! A [`Topics`] is a snapshot of both. A request takes the current snapshot, without copying it,
//! and sees no later changes, so that all its decisions are based on one image.

use crate::config::{ConfigOverrides, TopicConfig};
use crate::internal::METADATA_TOPIC;
use crate::net::Credentials;
use crate::net::Listeners;
use crate::partition::Partition;
use crate::stats::TopicCounters;
use crate::sync::lock;
use kafka_coordination::metadata::{
    BrokerNode, ClusterImage, CoordinatorPartitions, CoordinatorType, MetadataImage,
    SupportedFeature, TopicView,
};
use kafka_coordination::{ErrorCode, TopicId, TopicIdPartition, TopicName};
use rpds::HashTrieMapSync;
use std::sync::{Arc, Mutex};

/// The maximum partition count of a single node: clients create topics, and each partition takes
/// memory.
const MAX_PARTITIONS: usize = 100_000;
/// The memory overhead of a topic, of an empty partition, and of a config excluding its value.
const TOPIC_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = size_of::<Partition>() + 768;
const CONFIG_BYTES: usize = 128;

/// A topic and its replicas on this broker.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) id: TopicId,
    pub(crate) name: TopicName,
    pub(crate) config: Arc<TopicConfig>,
    /// One entry for each partition of the topic; `None` if this broker has no replica of it.
    pub(crate) replicas: Vec<Option<Arc<Partition>>>,
    /// `None` without a replica, or beyond the limit on topics with their own counters.
    pub(crate) counters: Option<Arc<TopicCounters>>,
}

impl Topic {
    /// This broker's replica of a partition, or the error for a request that needs it.
    pub(crate) fn partition(&self, index: i32) -> Result<&Arc<Partition>, ErrorCode> {
        let entry = usize::try_from(index).ok().and_then(|index| self.replicas.get(index));
        let entry = entry.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        entry.as_ref().ok_or(ErrorCode::NotLeaderOrFollower)
    }

    pub(crate) const fn partition_count(&self) -> usize {
        self.replicas.len()
    }

    /// The topic's memory use, excluding records.
    pub(crate) fn memory(&self) -> usize {
        topic_memory(self.replicas.iter().flatten().count(), self.config.overrides())
    }
}

/// The memory that a topic takes without records.
pub(crate) fn topic_memory(partitions: usize, configs: &ConfigOverrides) -> usize {
    let configs = configs.values().map(|value| CONFIG_BYTES + value.len());
    // The image and `metadata.journal` keep the configs too.
    TOPIC_BYTES + partitions * PARTITION_BYTES + 3 * configs.sum::<usize>()
}

/// Whether two topic names differ at most in dots and underscores.
pub(crate) fn names_collide(one: &str, other: &str) -> bool {
    let unify = |byte| if byte == b'.' { b'_' } else { byte };
    one.bytes().map(unify).eq(other.bytes().map(unify))
}

/// A snapshot of all topics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topics {
    image: ClusterImage,
    /// Invariant: holds the topics of the image, each with an entry for each partition.
    entries: HashTrieMapSync<TopicId, Arc<Topic>>,
    /// The partition count of all topics.
    partitions: usize,
    /// The memory use of all topics, excluding records.
    pub(crate) memory: usize,
    /// How group ids and transactional ids are mapped to partitions.
    pub(crate) coordinator_partitions: CoordinatorPartitions,
    pub(crate) credentials: Credentials,
}

/// This broker's identity in its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) cluster_id: String,
    /// The name of the inter-broker listener.
    pub(crate) listener: String,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) features: Vec<SupportedFeature>,
}

/// This broker's identity, and the latest topics. Kafka: `MetadataCache`.
#[derive(Debug)]
pub(crate) struct MetadataCache {
    pub(crate) node: Node,
    /// Locked only to copy or replace the pointer, possibly while the fetch sessions are locked.
    topics: Mutex<Arc<Topics>>,
}

impl MetadataCache {
    pub(crate) fn new(node: Node) -> Self {
        Self { node, topics: Mutex::default() }
    }

    /// The current snapshot of the topics.
    pub(crate) fn topics(&self) -> Arc<Topics> {
        Arc::clone(&lock(&self.topics))
    }

    pub(crate) fn publish(&self, topics: Arc<Topics>) {
        // The previous topics are freed after the lock is released.
        let _previous = std::mem::replace(&mut *lock(&self.topics), topics);
    }
}

impl Topics {
    /// The topics of the metadata image, in name order.
    pub(crate) fn topic_views(&self) -> impl Iterator<Item = TopicView<'_>> {
        self.image.topics()
    }

    /// The cluster's metadata, for the state machines of `kafka_coordination`.
    pub(crate) fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// The partition count of the internal topic, which maps group ids or transactional ids to
    /// coordinators; 0 if the topic does not exist.
    pub(crate) fn coordinator_partition_count(&self, kind: CoordinatorType) -> u32 {
        self.coordinator_partitions.get(&self.image, kind).map_or(0, |(_, count)| count)
    }

    pub(crate) fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.entries.get(&id)
    }

    /// All topics, in no particular order.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.entries.values()
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_id(self.image.topic_by_name(name)?.id())
    }

    /// The topic of a message, which has an id or a name, depending on its version.
    pub(crate) fn by_id_or_name(&self, id: TopicId, name: &str) -> Option<&Arc<Topic>> {
        if name.is_empty() { self.by_id(id) } else { self.by_name(name) }
    }

    /// This broker's replica of a partition, or the error for a request that needs it.
    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<&Arc<Partition>, ErrorCode> {
        self.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?.partition(index)
    }

    pub(crate) fn partition_by_id(&self, id: TopicIdPartition) -> Option<&Arc<Partition>> {
        self.by_id(id.topic_id)?.partition(id.partition).ok()
    }

    /// All replicas on this broker.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.all().flat_map(|topic| topic.replicas.iter().flatten())
    }

    /// The endpoint of a live broker. Returns `None` on a single node, which is registered with
    /// port 0.
    pub(crate) fn broker_endpoint<'a>(
        &'a self,
        listener: &'a str,
        id: i32,
    ) -> Option<BrokerNode<'a>> {
        self.image.on_listener(listener).alive_node(id).filter(|node| node.port != 0)
    }

    /// A topic whose name collides with this one: Kafka's metrics treat `.` and `_` as equal.
    pub(crate) fn find_collision(&self, name: &str) -> Option<&str> {
        if !name.contains(['.', '_']) {
            return None;
        }
        self.topic_views().map(TopicView::name).find(|other| names_collide(other, name))
    }

    /// Checks that a topic with this name and partition count may be created.
    pub(crate) fn check_new_topic(&self, name: &str, partitions: i32) -> Result<usize, ErrorCode> {
        TopicName::validate(name).map_err(|error| error.code())?;
        if self.image.topic_by_name(name).is_some() {
            return Err(ErrorCode::TopicAlreadyExists);
        }
        if name == METADATA_TOPIC {
            return Err(ErrorCode::InvalidRequest);
        }
        if self.find_collision(name).is_some() {
            return Err(ErrorCode::InvalidTopicException);
        }
        self.check_partition_count(0, partitions)
    }

    /// Checks that a topic may grow to this partition count.
    pub(crate) fn check_added_partitions(
        &self,
        topic: &Topic,
        partitions: i32,
    ) -> Result<usize, ErrorCode> {
        self.check_partition_count(topic.partition_count(), partitions)
    }

    fn check_partition_count(&self, from: usize, to: i32) -> Result<usize, ErrorCode> {
        let to = usize::try_from(to).map_err(|_| ErrorCode::InvalidPartitions)?;
        if to <= from {
            return Err(ErrorCode::InvalidPartitions);
        }
        if to - from > MAX_PARTITIONS.saturating_sub(self.partitions) {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(to)
    }

    /// Replaces the image. The caller then adds, replaces and removes the topics that have changed.
    pub(crate) fn set_image(&mut self, image: &ClusterImage) {
        self.image = image.clone();
        self.coordinator_partitions.observe(image);
    }

    /// Adds a topic, or replaces the topic with the same id.
    pub(crate) fn put(&mut self, topic: Topic) {
        self.remove(topic.id);
        self.partitions += topic.partition_count();
        self.memory += topic.memory();
        self.entries.insert_mut(topic.id, Arc::new(topic));
    }

    pub(crate) fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.by_id(id).cloned()?;
        self.partitions -= topic.partition_count();
        self.memory -= topic.memory();
        self.entries.remove_mut(&id);
        Some(topic)
    }
}
