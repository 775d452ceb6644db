//! Deltas of an image, the changes that they cause, and their errors.

use alloc::sync::Arc;
use alloc::vec::Vec;

use thiserror::Error;

use crate::sort::sorted_distinct;
use crate::topic::{TopicId, TopicName};

/// Changes that lead from one image to a later one, in the order of the metadata log.
///
/// Each method corresponds to a record type of Kafka's metadata log, so a host calls one method for
/// each record that it reads. [`ClusterImage::apply`](super::ClusterImage::apply) checks all
/// changes together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[doc(alias = "MetadataDelta")]
pub struct ImageDelta {
    pub(super) offset: i64,
    pub(super) changes: Vec<Change>,
}

/// One change to an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    CreateTopic { id: TopicId, name: TopicName },
    DeleteTopic { id: TopicId },
    AddPartition { id: TopicId, partition: i32, replicas: Arc<[i32]> },
    SetReplicas { id: TopicId, partition: i32, replicas: Arc<[i32]> },
    RegisterBroker { broker: i32, rack: Option<Arc<str>> },
    UnregisterBroker { broker: i32 },
}

impl ImageDelta {
    /// Creates an empty delta. `offset` is the offset of its last record in the metadata log.
    pub const fn new(offset: i64) -> Self {
        Self { offset, changes: Vec::new() }
    }

    /// Creates a topic without partitions. Kafka: `TopicRecord`.
    pub fn create_topic(&mut self, id: TopicId, name: impl Into<TopicName>) -> &mut Self {
        self.push(Change::CreateTopic { id, name: name.into() })
    }

    /// Deletes a topic and its partitions. Its name can then be reused. Kafka: `RemoveTopicRecord`.
    pub fn delete_topic(&mut self, id: TopicId) -> &mut Self {
        self.push(Change::DeleteTopic { id })
    }

    /// Adds the next partition of a topic: its index is the number of partitions so far. Kafka:
    /// `PartitionRecord`.
    pub fn add_partition(&mut self, id: TopicId, partition: i32, replicas: &[i32]) -> &mut Self {
        self.push(Change::AddPartition { id, partition, replicas: replicas.into() })
    }

    /// Sets the replicas of a partition, the preferred leader first. Kafka:
    /// `PartitionChangeRecord`.
    pub fn set_replicas(&mut self, id: TopicId, partition: i32, replicas: &[i32]) -> &mut Self {
        self.push(Change::SetReplicas { id, partition, replicas: replicas.into() })
    }

    /// Registers a broker, or changes its rack. Kafka: `RegisterBrokerRecord`.
    pub fn register_broker(&mut self, broker: i32, rack: Option<&str>) -> &mut Self {
        self.push(Change::RegisterBroker { broker, rack: rack.map(Arc::from) })
    }

    /// Removes a broker from the cluster. Partitions may still name it as a replica. Kafka:
    /// `UnregisterBrokerRecord`.
    pub fn unregister_broker(&mut self, broker: i32) -> &mut Self {
        self.push(Change::UnregisterBroker { broker })
    }

    fn push(&mut self, change: Change) -> &mut Self {
        self.changes.push(change);
        self
    }
}

/// A topic that a delta created, changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct ChangedTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
}

/// The difference between the images before and after a delta.
///
/// A topic that was created and deleted within the delta does not appear. Each list is sorted by id
/// and has no duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageChanges {
    pub(super) created: Vec<ChangedTopic>,
    pub(super) changed: Vec<ChangedTopic>,
    pub(super) deleted: Vec<ChangedTopic>,
    pub(super) racks: Vec<i32>,
}

impl ImageChanges {
    /// Lists the changes of a host's own [`MetadataImage`](super::MetadataImage). O(n log n).
    ///
    /// `topics` has each topic that was created, changed or deleted: its name, its id before the
    /// change, and its id after it. `None` means that no topic has that name. `racks` has each
    /// broker whose rack has changed.
    ///
    /// ```
    /// use kafka_coordination::TopicId;
    /// use kafka_coordination::metadata::ImageChanges;
    ///
    /// let [one, two, three, four, five] = [1, 2, 3, 4, 5].map(TopicId::from_u128);
    /// let topics = [
    ///     ("created", None, Some(one)),
    ///     ("has-more-partitions", Some(two), Some(two)),
    ///     ("deleted", Some(three), None),
    ///     ("created-again", Some(four), Some(five)),
    /// ];
    /// let changes = ImageChanges::new(topics, &[]);
    /// assert!(changes.created().iter().map(|topic| topic.id).eq([one, five]));
    /// assert!(changes.changed().iter().map(|topic| topic.id).eq([two]));
    /// assert!(changes.deleted().iter().map(|topic| topic.id).eq([three, four]));
    /// ```
    pub fn new<'a>(
        topics: impl IntoIterator<Item = (&'a str, Option<TopicId>, Option<TopicId>)>,
        racks: &[i32],
    ) -> Self {
        let mut changes = Self::default();
        for (name, before, after) in topics {
            let topic = |id| ChangedTopic { id, name: name.into() };
            changes.push_topic(before.map(topic), after.map(topic));
        }
        Self {
            created: sorted_distinct(changes.created.into_iter()),
            changed: sorted_distinct(changes.changed.into_iter()),
            deleted: sorted_distinct(changes.deleted.into_iter()),
            racks: sorted_distinct(racks.iter().copied()),
        }
    }

    /// Adds a topic as it was before a change, and as it is after it.
    pub(super) fn push_topic(&mut self, before: Option<ChangedTopic>, after: Option<ChangedTopic>) {
        if before == after {
            self.changed.extend(after);
        } else {
            // A topic with another id or another name is another topic.
            self.deleted.extend(before);
            self.created.extend(after);
        }
    }

    /// Topics that exist now and did not before.
    pub fn created(&self) -> &[ChangedTopic] {
        &self.created
    }

    /// Topics with new partitions or changed replicas. A topic is listed even if the same delta
    /// later restores its previous replicas.
    pub fn changed(&self) -> &[ChangedTopic] {
        &self.changed
    }

    /// Topics that existed before and do not now. A topic that was recreated under the same name is
    /// here with its old id, and in [`created`](Self::created) with its new id.
    pub fn deleted(&self) -> &[ChangedTopic] {
        &self.deleted
    }

    /// Brokers whose [rack](super::MetadataImage::rack) has changed. This alone does not put the
    /// topics with replicas on these brokers into [`changed`](Self::changed).
    pub fn racks(&self) -> &[i32] {
        &self.racks
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.created.is_empty()
            && self.changed.is_empty()
            && self.deleted.is_empty()
            && self.racks.is_empty()
    }
}

/// The reason why an [`ImageDelta`] cannot be applied to a [`ClusterImage`](super::ClusterImage).
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ImageError {
    /// The delta's offset is lower than the image's offset.
    #[error("a delta to offset {offset} on an image at offset {image}")]
    OffsetGoesBack {
        /// The delta's offset.
        offset: i64,
        /// The image's offset.
        image: i64,
    },
    /// A new topic has the all-zero id, which stands for "no id".
    #[error("topic {name} has the id zero")]
    ZeroTopicId {
        /// The topic's name.
        name: TopicName,
    },
    /// A new topic has an empty name, which stands for "no name".
    #[error("topic {id} has no name")]
    EmptyTopicName {
        /// The topic's id.
        id: TopicId,
    },
    /// A new topic has the id of an existing topic.
    #[error("topic {name} has the id {id} of topic {existing}")]
    TopicIdInUse {
        /// The id.
        id: TopicId,
        /// The name of the topic to create.
        name: TopicName,
        /// The name of the topic that has the id.
        existing: TopicName,
    },
    /// A new topic has the name of an existing topic.
    #[error("topic {name} exists with the id {existing}, and was to be created with {id}")]
    TopicExists {
        /// The name.
        name: TopicName,
        /// The id of the topic to create.
        id: TopicId,
        /// The id of the topic that has the name.
        existing: TopicId,
    },
    /// No topic has this id.
    #[error("no topic has the id {id}")]
    UnknownTopic {
        /// The id.
        id: TopicId,
    },
    /// A new partition does not have the next index of its topic.
    #[error("partition {partition} of topic {id} cannot be added, the next one is {next}")]
    NotNextPartition {
        /// The topic's id.
        id: TopicId,
        /// The partition that was to be added.
        partition: i32,
        /// The only partition that can be added.
        next: i32,
    },
    /// The topic has no such partition.
    #[error("topic {id} has {count} partitions, not one of number {partition}")]
    UnknownPartition {
        /// The topic's id.
        id: TopicId,
        /// The partition's index.
        partition: i32,
        /// The topic's partition count.
        count: i32,
    },
    /// A partition has a replica with a negative broker id, or two replicas on the same broker.
    #[error(
        "partition {partition} of topic {id} cannot have a replica on broker {broker}: negative, or there twice"
    )]
    InvalidReplica {
        /// The topic's id.
        id: TopicId,
        /// The partition's index.
        partition: i32,
        /// The broker's id.
        broker: i32,
    },
    /// A new broker has a negative id.
    #[error("a broker id of {broker} is negative")]
    NegativeBrokerId {
        /// The id.
        broker: i32,
    },
    /// No broker with this id is registered.
    #[error("broker {broker} is not registered")]
    UnknownBroker {
        /// The id.
        broker: i32,
    },
}
