//! The cluster as the clients of one listener see it. Kafka: `KRaftMetadataCache`.

use super::cluster::ClusterImage;
use super::image::{MetadataImage as _, TopicView};
use super::node::BrokerRegistration;
use super::partition::PartitionRegistration;
use crate::coordinator::partition_of;
use crate::topic::TopicId;

/// An image, with brokers at the addresses of one listener. Each lookup costs O(log *n*).
#[derive(Clone, Copy, Debug)]
pub struct ListenerView<'a> {
    image: &'a ClusterImage,
    listener: &'a str,
}

/// A broker's address on one listener. Kafka: `Node`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerNode<'a> {
    /// The broker's id.
    pub id: i32,
    /// The host.
    pub host: &'a str,
    /// The port.
    pub port: u16,
    /// The broker's rack.
    pub rack: Option<&'a str>,
    /// Whether the broker is fenced.
    pub is_fenced: bool,
}

/// The kind of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CoordinatorType {
    /// The group coordinator, for a group id.
    Group,
    /// The transaction coordinator, for a transactional id.
    Transaction,
    /// The share coordinator, for the key of a share partition.
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    Share,
}

impl CoordinatorType {
    /// The internal topic whose leaders are the coordinators.
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Group => "__consumer_offsets",
            Self::Transaction => "__transaction_state",
            #[cfg(feature = "share")]
            Self::Share => "__share_group_state",
        }
    }
}

/// The partition counts of the internal topics, which map group ids, transactional ids and share
/// partitions to coordinators.
///
/// A broker keeps one instance, and passes each image that it applies to
/// [`observe`](Self::observe). Group ids and transactional ids then keep their coordinators even if
/// an operator adds partitions to an internal topic. An instance that has observed no image uses
/// the current partition counts.
///
/// Deviation: Kafka caches the partition counts when a broker starts, from the broker's config if a
/// topic does not exist yet. Brokers with different configs then disagree about coordinators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoordinatorPartitions {
    groups: Option<(TopicId, u32)>,
    transactions: Option<(TopicId, u32)>,
    #[cfg(feature = "share")]
    share: Option<(TopicId, u32)>,
}

impl CoordinatorPartitions {
    /// Caches the partition count of each internal topic that exists, until that topic is deleted.
    pub fn observe(&mut self, image: &ClusterImage) {
        self.groups = self.get(image, CoordinatorType::Group);
        self.transactions = self.get(image, CoordinatorType::Transaction);
        #[cfg(feature = "share")]
        {
            self.share = self.get(image, CoordinatorType::Share);
        }
    }

    /// The id of the internal topic and the partition count for [`partition_of`], if the topic
    /// exists.
    pub fn get(&self, image: &ClusterImage, kind: CoordinatorType) -> Option<(TopicId, u32)> {
        let topic =
            image.topic_by_name(kind.topic()).filter(|topic| topic.partition_count() > 0)?;
        let cached = match kind {
            CoordinatorType::Group => self.groups,
            CoordinatorType::Transaction => self.transactions,
            #[cfg(feature = "share")]
            CoordinatorType::Share => self.share,
        };
        let current = (topic.id(), topic.partition_count().unsigned_abs());
        Some(cached.filter(|&(id, _)| id == topic.id()).unwrap_or(current))
    }
}

#[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
impl ClusterImage {
    /// The image as the clients of this listener see it.
    pub const fn on_listener<'a>(&'a self, listener: &'a str) -> ListenerView<'a> {
        ListenerView { image: self, listener }
    }
}

impl<'a> ListenerView<'a> {
    /// The image.
    pub const fn image(self) -> &'a ClusterImage {
        self.image
    }

    /// A broker's address, if the broker is registered with this listener. The broker may be
    /// fenced.
    pub fn node(self, id: i32) -> Option<BrokerNode<'a>> {
        self.node_of(id, self.image.broker(id)?)
    }

    /// A broker's address, if it is registered with this listener and not fenced.
    pub fn alive_node(self, id: i32) -> Option<BrokerNode<'a>> {
        self.node(id).filter(|node| !node.is_fenced)
    }

    /// The brokers that have this listener, including fenced brokers, sorted by id.
    pub fn nodes(self) -> impl Iterator<Item = BrokerNode<'a>> {
        self.image.broker_registrations().filter_map(move |(id, broker)| self.node_of(id, broker))
    }

    /// The address of a partition's leader. As in Kafka, the leader may be fenced.
    pub fn leader(self, topic: &str, partition: i32) -> Option<BrokerNode<'a>> {
        let id = self.image.topic_by_name(topic).map(TopicView::id)?;
        self.node(self.image.partition(id, partition)?.leader()?)
    }

    /// The coordinator of a group id or a transactional id, if that broker is alive on this
    /// listener.
    pub fn coordinator(
        self,
        kind: CoordinatorType,
        key: &str,
        partitions: &CoordinatorPartitions,
    ) -> Option<BrokerNode<'a>> {
        let (topic, count) = partitions.get(self.image, kind)?;
        let partition = self.image.partition(topic, partition_of(key, count).cast_signed())?;
        self.alive_node(partition.leader()?)
    }

    /// The replicas whose broker is not alive on this listener, or whose log directory is offline.
    pub fn offline_replicas(self, partition: &PartitionRegistration) -> impl Iterator<Item = i32> {
        let replicas = partition.replicas().iter().zip(partition.directories());
        replicas.filter_map(move |(&id, &directory)| {
            let is_online = self.image.broker(id).is_some_and(|broker| {
                !broker.is_fenced()
                    && broker.listener(self.listener).is_some()
                    && broker.is_online(directory)
            });
            (!is_online).then_some(id)
        })
    }

    fn node_of(self, id: i32, broker: &'a BrokerRegistration) -> Option<BrokerNode<'a>> {
        let listener = broker.listener(self.listener)?;
        let (rack, is_fenced) = (broker.rack(), broker.is_fenced());
        Some(BrokerNode { id, host: &listener.host, port: listener.port, rack, is_fenced })
    }
}
