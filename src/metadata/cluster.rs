//! An image of the cluster in memory.

use super::delta::{Change, ChangedTopic, ImageChanges, ImageDelta, ImageError};
use super::image::{MetadataImage, Partitions, TopicView};
#[cfg(not(feature = "cluster"))]
use super::minimal_registration::{BrokerRegistration, PartitionRegistration};
use super::names::TopicNames;
use super::partition_list::PartitionList;
#[cfg(feature = "cluster")]
use super::{BrokerRegistration, PartitionRegistration, cluster_state::ClusterState};
use crate::topic::{TopicId, TopicName};
use alloc::collections::BTreeSet;
use core::fmt;
use rpds::RedBlackTreeMapSync;

/// The cluster's metadata in memory, changed by [`ImageDelta`]s.
///
/// A clone is O(1), shares all its data, and does not change with the original. The image consists
/// of persistent trees, and a delta copies only the paths to the entries that it changes. The cost
/// of a delta therefore grows only logarithmically with the image, even at 100,000 topics.
///
/// With the feature `cluster` the image holds the whole content of the metadata log, and a
/// `MetadataLoader` builds it. Partitions and brokers that a delta creates then get default values:
/// a partition is led by its first replica, with all replicas in sync and epochs of 0; a broker is
/// unfenced and has no listener.
#[derive(Clone, Default)]
pub struct ClusterImage {
    pub(super) offset: i64,
    pub(super) topics: RedBlackTreeMapSync<TopicId, Topic>,
    /// Invariant: holds exactly the names of `topics`, each with the id of its topic.
    pub(super) ids_by_name: RedBlackTreeMapSync<TopicName, TopicId>,
    pub(super) brokers: RedBlackTreeMapSync<i32, BrokerRegistration>,
    #[cfg(feature = "cluster")]
    pub(super) state: ClusterState,
}

#[derive(Clone)]
pub(super) struct Topic {
    pub(super) name: TopicName,
    /// By partition index. Invariant: there are at most `i32::MAX` partitions.
    pub(super) partitions: PartitionList<PartitionRegistration>,
}

impl ClusterImage {
    /// An empty image at offset 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a delta to the image. Returns the changes.
    ///
    /// Either all changes take effect, in their order, or none does. A topic may be deleted and
    /// recreated under the same name. O(*c* log *n*) for *c* changes to *n* topics, partitions and
    /// brokers.
    ///
    /// # Errors
    ///
    /// The first [`ImageError`]. The image is unchanged.
    pub fn apply(&mut self, delta: &ImageDelta) -> Result<ImageChanges, ImageError> {
        if delta.offset < self.offset {
            return Err(ImageError::OffsetGoesBack { offset: delta.offset, image: self.offset });
        }
        let mut next = self.clone();
        let mut dirty_ids = DirtyIds::default();
        for change in &delta.changes {
            next.apply_change(change, &mut dirty_ids)?;
        }
        next.offset = delta.offset;
        let changes = dirty_ids.difference(self, &next);
        *self = next;
        Ok(changes)
    }

    /// The number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// All topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = TopicView<'_>> {
        self.ids_by_name.values().filter_map(|&id| self.topic_by_id(id))
    }

    /// The sorted names of the topics, from `first` on.
    #[cfg(feature = "wire")]
    pub(crate) fn shared_names_from(&self, first: TopicName) -> impl Iterator<Item = &TopicName> {
        self.ids_by_name.range(first..).map(|(name, _)| name)
    }

    /// All registered brokers with their racks, sorted by id.
    pub fn brokers(&self) -> impl Iterator<Item = (i32, Option<&str>)> {
        self.brokers.iter().map(|(&id, broker)| (id, broker.rack()))
    }

    fn apply_change(
        &mut self,
        change: &Change,
        dirty_ids: &mut DirtyIds,
    ) -> Result<(), ImageError> {
        match *change {
            Change::CreateTopic { id, ref name } => {
                self.create_topic(id, name)?;
                dirty_ids.topics.insert(id);
            }
            Change::DeleteTopic { id } => {
                self.delete_topic(id)?;
                dirty_ids.topics.insert(id);
            }
            Change::AddPartition { id, partition, ref replicas } => {
                let registration = PartitionRegistration::with_replicas(replicas);
                self.topic_mut(id)?.add_partition(id, partition, registration)?;
                dirty_ids.topics.insert(id);
            }
            Change::SetReplicas { id, partition, ref replicas } => {
                let registration = self.topic_mut(id)?.partition_mut(id, partition)?;
                check_replicas(id, partition, replicas)?;
                if registration.replicas() != &**replicas {
                    *registration = PartitionRegistration::with_replicas(replicas);
                    dirty_ids.topics.insert(id);
                }
            }
            Change::RegisterBroker { broker, ref rack } => {
                if broker < 0 {
                    return Err(ImageError::NegativeBrokerId { broker });
                }
                self.brokers.insert_mut(broker, BrokerRegistration::with_rack(rack.clone()));
                dirty_ids.brokers.insert(broker);
            }
            Change::UnregisterBroker { broker } => {
                if !self.brokers.remove_mut(&broker) {
                    return Err(ImageError::UnknownBroker { broker });
                }
                dirty_ids.brokers.insert(broker);
            }
        }
        Ok(())
    }

    pub(super) fn create_topic(&mut self, id: TopicId, name: &TopicName) -> Result<(), ImageError> {
        if id.is_zero() {
            return Err(ImageError::ZeroTopicId { name: name.clone() });
        }
        if name.is_empty() {
            return Err(ImageError::EmptyTopicName { id });
        }
        if let Some(&existing) = self.ids_by_name.get(name) {
            return Err(ImageError::TopicExists { name: name.clone(), id, existing });
        }
        if let Some(topic) = self.topics.get(&id) {
            return Err(ImageError::TopicIdInUse {
                id,
                name: name.clone(),
                existing: topic.name.clone(),
            });
        }
        self.ids_by_name.insert_mut(name.clone(), id);
        self.topics.insert_mut(id, Topic { name: name.clone(), partitions: PartitionList::new() });
        Ok(())
    }

    /// Deletes a topic, and returns its name.
    pub(super) fn delete_topic(&mut self, id: TopicId) -> Result<TopicName, ImageError> {
        let name = self.topics.get(&id).ok_or(ImageError::UnknownTopic { id })?.name.clone();
        self.ids_by_name.remove_mut(&name);
        self.topics.remove_mut(&id);
        #[cfg(feature = "cluster")]
        self.state.configs.remove(super::ConfigResourceType::TOPIC, &name);
        Ok(name)
    }

    pub(super) fn topic_mut(&mut self, id: TopicId) -> Result<&mut Topic, ImageError> {
        self.topics.get_mut(&id).ok_or(ImageError::UnknownTopic { id })
    }
}

impl Topic {
    #[inline]
    pub(super) fn add_partition(
        &mut self,
        id: TopicId,
        partition: i32,
        registration: PartitionRegistration,
    ) -> Result<(), ImageError> {
        let next = self.count();
        if partition != next || next == i32::MAX {
            return Err(ImageError::NotNextPartition { id, partition, next });
        }
        check_replicas(id, partition, registration.replicas())?;
        self.partitions.push(registration);
        Ok(())
    }

    pub(super) fn partition_mut(
        &mut self,
        id: TopicId,
        partition: i32,
    ) -> Result<&mut PartitionRegistration, ImageError> {
        let count = self.count();
        let found =
            usize::try_from(partition).ok().and_then(|index| self.partitions.get_mut(index));
        found.ok_or(ImageError::UnknownPartition { id, partition, count })
    }
}

/// Rejects negative and duplicate broker ids. A partition may have no replicas, since some hosts
/// store data outside of brokers.
#[inline]
pub(super) fn check_replicas(
    id: TopicId,
    partition: i32,
    replicas: &[i32],
) -> Result<(), ImageError> {
    /// Up to this many replicas are compared pairwise, which allocates nothing.
    const MAX_PAIRWISE_REPLICAS: usize = 16;
    let mut seen = BTreeSet::new();
    for (index, &broker) in replicas.iter().enumerate() {
        let is_duplicate = if replicas.len() <= MAX_PAIRWISE_REPLICAS {
            replicas.iter().take(index).any(|&earlier| earlier == broker)
        } else {
            !seen.insert(broker)
        };
        if broker < 0 || is_duplicate {
            return Err(ImageError::InvalidReplica { id, partition, broker });
        }
    }
    Ok(())
}

/// The topics and brokers that a delta may have changed. Only these are compared afterwards.
#[derive(Default)]
pub(super) struct DirtyIds {
    pub(super) topics: BTreeSet<TopicId>,
    pub(super) brokers: BTreeSet<i32>,
}

impl DirtyIds {
    pub(super) fn difference(self, before: &ClusterImage, after: &ClusterImage) -> ImageChanges {
        let mut changes = ImageChanges::default();
        for id in self.topics {
            let topic_in = |image: &ClusterImage| {
                image.topics.get(&id).map(|topic| ChangedTopic { id, name: topic.name.clone() })
            };
            changes.push_topic(topic_in(before), topic_in(after));
        }
        changes.racks.extend(
            self.brokers.into_iter().filter(|&broker| before.rack(broker) != after.rack(broker)),
        );
        changes
    }
}

impl Partitions for Topic {
    fn count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }

    fn replicas(&self, partition: i32) -> Option<&[i32]> {
        self.partitions.get(usize::try_from(partition).ok()?).map(PartitionRegistration::replicas)
    }
}

/// Each lookup costs O(log *n*).
impl MetadataImage for ClusterImage {
    fn offset(&self) -> i64 {
        self.offset
    }

    fn topic_by_id(&self, id: TopicId) -> Option<TopicView<'_>> {
        self.topics.get(&id).map(|topic| TopicView::sharing_name(id, &topic.name, topic))
    }

    fn topic_by_name(&self, name: &str) -> Option<TopicView<'_>> {
        self.topic_by_id(*self.ids_by_name.get(name)?)
    }

    fn rack(&self, broker: i32) -> Option<&str> {
        self.brokers.get(&broker)?.rack()
    }
}

impl TopicNames for ClusterImage {
    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.topics.get(&id).map(|topic| topic.name.clone())
    }
}

/// Prints only the offset and the counts: an image may hold hundreds of thousands of topics.
impl fmt::Debug for ClusterImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterImage")
            .field("offset", &self.offset)
            .field("topics", &self.topics.size())
            .field("brokers", &self.brokers.size())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec::Vec;

    const ORDERS: TopicId = TopicId::from_u128(7);
    const USERS: TopicId = TopicId::from_u128(8);

    fn delta(offset: i64, build: impl FnOnce(&mut ImageDelta) -> &mut ImageDelta) -> ImageDelta {
        let mut delta = ImageDelta::new(offset);
        build(&mut delta);
        delta
    }

    /// Offset 10: `orders` with the replicas [1, 2] and [2, 3]; broker 1 with a rack, 2 without.
    fn image() -> ClusterImage {
        let mut image = ClusterImage::new();
        let changes = image.apply(&delta(10, |d| {
            d.create_topic(ORDERS, "orders")
                .add_partition(ORDERS, 0, &[1, 2])
                .add_partition(ORDERS, 1, &[2, 3])
                .register_broker(1, Some("north"))
                .register_broker(2, None)
        }));
        assert!(changes.is_ok());
        image
    }

    fn topic(id: TopicId, name: &str) -> ChangedTopic {
        ChangedTopic { id, name: name.into() }
    }

    #[test]
    fn an_empty_image_has_no_topics_or_brokers() {
        let image = ClusterImage::new();
        assert_eq!((image.offset(), image.topic_count()), (0, 0));
        assert!(image.topic_by_id(ORDERS).is_none() && image.topic_by_name("orders").is_none());
        assert_eq!(image.rack(1), None);
    }

    #[test]
    fn topics_are_found_by_id_and_by_name_with_their_partitions() {
        let image = image();
        for topic in [image.topic_by_id(ORDERS), image.topic_by_name("orders")] {
            let topic = topic.unwrap();
            assert_eq!((topic.id(), topic.name(), topic.partition_count()), (ORDERS, "orders", 2));
            assert_eq!(
                (topic.replicas(0), topic.replicas(1)),
                (Some(&[1, 2][..]), Some(&[2, 3][..]))
            );
            assert_eq!((topic.replicas(2), topic.replicas(-1)), (None, None));
        }
        assert_eq!(image.topic_name(ORDERS).as_deref(), Some("orders"));
        assert_eq!((image.rack(1), image.rack(2), image.rack(3)), (Some("north"), None, None));
        assert_eq!(image.brokers().collect::<Vec<_>>(), [(1, Some("north")), (2, None)]);
        assert_eq!(image.offset(), 10);
    }

    #[test]
    fn topics_are_listed_by_name() {
        let mut image = image();
        image.apply(&delta(11, |d| d.create_topic(TopicId::from_u128(99), "accounts"))).unwrap();
        assert_eq!(image.topics().map(TopicView::name).collect::<Vec<_>>(), ["accounts", "orders"]);
        assert_eq!(image.topic_count(), 2);
    }

    #[test]
    fn a_topic_may_be_deleted_and_recreated_under_its_name() {
        let mut image = image();
        let recreate = delta(11, |d| {
            d.delete_topic(ORDERS).create_topic(USERS, "orders").add_partition(USERS, 0, &[3])
        });
        let changes = image.apply(&recreate).unwrap();
        assert_eq!(changes.deleted(), [topic(ORDERS, "orders")]);
        assert_eq!(changes.created(), [topic(USERS, "orders")]);
        assert_eq!(changes.changed(), []);
        assert!(image.topic_by_id(ORDERS).is_none());
        assert_eq!(image.topic_by_name("orders").unwrap().replicas(0), Some(&[3][..]));
    }

    #[test]
    fn a_topic_id_reused_for_another_name_counts_as_deleted_and_created() {
        let mut image = image();
        let changes = image
            .apply(&delta(11, |d| d.delete_topic(ORDERS).create_topic(ORDERS, "users")))
            .unwrap();
        assert_eq!(changes.deleted(), [topic(ORDERS, "orders")]);
        assert_eq!(changes.created(), [topic(ORDERS, "users")]);
        assert!(image.topic_by_name("orders").is_none());
    }

    #[test]
    fn a_new_partition_or_a_reassignment_reports_the_topic_as_changed() {
        let mut image = image();
        let changes = image.apply(&delta(11, |d| d.add_partition(ORDERS, 2, &[1]))).unwrap();
        assert_eq!(changes.changed(), [topic(ORDERS, "orders")]);
        let changes = image.apply(&delta(12, |d| d.set_replicas(ORDERS, 0, &[2, 1]))).unwrap();
        assert_eq!(changes.changed(), [topic(ORDERS, "orders")]);
        assert_eq!(changes.created().len() + changes.deleted().len() + changes.racks().len(), 0);
        assert_eq!(image.topic_by_id(ORDERS).unwrap().replicas(0), Some(&[2, 1][..]));
        assert_eq!(image.topic_by_id(ORDERS).unwrap().partition_count(), 3);
    }

    #[test]
    fn a_delta_without_a_net_effect_reports_no_changes() {
        let mut image = image();
        let no_op = delta(11, |d| {
            d.set_replicas(ORDERS, 0, &[1, 2])
                .register_broker(1, Some("north"))
                .unregister_broker(2)
                .create_topic(USERS, "users")
                .add_partition(USERS, 0, &[1])
                .delete_topic(USERS)
        });
        let changes = image.apply(&no_op).unwrap();
        assert!(changes.is_empty(), "{changes:?}");
        assert_eq!(image.offset(), 11);
    }

    #[test]
    fn a_rack_changes_when_a_broker_reregisters_or_unregisters() {
        let mut image = image();
        let changes = image
            .apply(&delta(11, |d| {
                d.register_broker(1, Some("south")).register_broker(2, Some("north"))
            }))
            .unwrap();
        assert_eq!(changes.racks(), [1, 2]);
        assert_eq!(changes.changed(), []);
        let changes = image.apply(&delta(12, |d| d.unregister_broker(1))).unwrap();
        assert_eq!(changes.racks(), [1]);
        assert_eq!((image.rack(1), image.rack(2)), (None, Some("north")));
    }

    #[test]
    fn a_clone_is_unaffected_by_later_deltas() {
        let mut image = image();
        let before = image.clone();
        image
            .apply(&delta(11, |d| {
                d.set_replicas(ORDERS, 1, &[9]).register_broker(1, Some("south"))
            }))
            .unwrap();
        image.apply(&delta(12, |d| d.delete_topic(ORDERS))).unwrap();
        assert_eq!(before.topic_by_name("orders").unwrap().replicas(1), Some(&[2, 3][..]));
        assert_eq!((before.rack(1), before.offset()), (Some("north"), 10));
    }

    /// The error from applying a delta to [`image`].
    fn apply_error(build: impl FnOnce(&mut ImageDelta) -> &mut ImageDelta) -> ImageError {
        image().apply(&delta(11, build)).unwrap_err()
    }

    #[test]
    fn a_delta_to_an_earlier_offset_is_rejected() {
        let expected = ImageError::OffsetGoesBack { offset: 9, image: 10 };
        assert_eq!(image().apply(&ImageDelta::new(9)), Err(expected));
        assert_eq!(image().apply(&ImageDelta::new(10)), Ok(ImageChanges::default()));
    }

    #[test]
    fn invalid_and_unknown_topics_are_rejected() {
        let name = TopicName::from("zero");
        assert_eq!(
            apply_error(|d| d.create_topic(TopicId::ZERO, "zero")),
            ImageError::ZeroTopicId { name }
        );
        assert_eq!(
            apply_error(|d| d.create_topic(USERS, "")),
            ImageError::EmptyTopicName { id: USERS }
        );
        let exists = ImageError::TopicExists { name: "orders".into(), id: USERS, existing: ORDERS };
        assert_eq!(apply_error(|d| d.create_topic(USERS, "orders")), exists);
        let in_use = ImageError::TopicIdInUse {
            id: ORDERS,
            name: "users".into(),
            existing: "orders".into(),
        };
        assert_eq!(apply_error(|d| d.create_topic(ORDERS, "users")), in_use);
        let unknown = ImageError::UnknownTopic { id: USERS };
        assert_eq!(apply_error(|d| d.delete_topic(USERS)), unknown);
        assert_eq!(apply_error(|d| d.add_partition(USERS, 0, &[])), unknown);
        assert_eq!(apply_error(|d| d.set_replicas(USERS, 0, &[])), unknown);
    }

    #[test]
    fn out_of_order_and_unknown_partitions_are_rejected() {
        let id = ORDERS;
        for partition in [i32::MIN, -1, 0, 1, 3, i32::MAX] {
            let error = apply_error(|d| d.add_partition(id, partition, &[1]));
            assert_eq!(error, ImageError::NotNextPartition { id, partition, next: 2 });
        }
        for partition in [i32::MIN, -1, 2, i32::MAX] {
            let error = apply_error(|d| d.set_replicas(id, partition, &[1]));
            assert_eq!(error, ImageError::UnknownPartition { id, partition, count: 2 });
        }
    }

    #[test]
    fn invalid_and_unknown_brokers_are_rejected() {
        let id = ORDERS;
        let duplicate = ImageError::InvalidReplica { id, partition: 1, broker: 1 };
        assert_eq!(apply_error(|d| d.set_replicas(id, 1, &[1, 4, 1])), duplicate);
        let negative = ImageError::InvalidReplica { id, partition: 2, broker: -4 };
        assert_eq!(apply_error(|d| d.add_partition(id, 2, &[1, -4])), negative);
        assert_eq!(
            apply_error(|d| d.register_broker(-1, None)),
            ImageError::NegativeBrokerId { broker: -1 }
        );
        assert_eq!(
            apply_error(|d| d.unregister_broker(3)),
            ImageError::UnknownBroker { broker: 3 }
        );
    }

    #[test]
    fn a_delta_whose_last_change_fails_leaves_the_image_unchanged() {
        let mut image = image();
        let invalid = delta(11, |d| {
            d.delete_topic(ORDERS)
                .create_topic(USERS, "users")
                .register_broker(1, None)
                .unregister_broker(77)
        });
        assert_eq!(image.apply(&invalid), Err(ImageError::UnknownBroker { broker: 77 }));
        assert_eq!(image.topics().map(TopicView::id).collect::<Vec<_>>(), [ORDERS]);
        assert_eq!((image.rack(1), image.offset()), (Some("north"), 10));
    }

    #[test]
    fn errors_display_topic_ids_and_an_image_debug_prints_its_counts() {
        let error = ImageError::TopicExists { name: "orders".into(), id: USERS, existing: ORDERS };
        assert_eq!(
            error.to_string(),
            "topic orders exists with the id AAAAAAAAAAAAAAAAAAAABw, and was to be created with AAAAAAAAAAAAAAAAAAAACA",
        );
        assert_eq!(
            format!("{:?}", image()),
            "ClusterImage { offset: 10, topics: 1, brokers: 2, .. }"
        );
    }
}
