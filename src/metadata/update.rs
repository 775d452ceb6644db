//! A published image, and its difference from the previous one.

use super::access;
use super::cluster::{ClusterImage, DirtyIds, Topic};
use super::configs::ConfigResourceType;
use super::delta::ImageChanges;
use super::image::Partitions as _;
use super::partition::PartitionRegistration;
use super::record::MetadataRecord;
use crate::topic::{TopicId, TopicName};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

/// The keys of the entries that may differ between two images. Only these entries are compared, so
/// the cost of an update is proportional to its changes.
#[derive(Clone, Default)]
pub(super) struct DirtyKeys {
    /// The changed partition indexes of each topic; `None` for the whole topic.
    topics: BTreeMap<TopicId, Option<BTreeSet<i32>>>,
    pub(super) brokers: BTreeSet<i32>,
    pub(super) configs: BTreeSet<(ConfigResourceType, Arc<str>)>,
    /// The keys of client quotas, ACLs, SCRAM credentials and delegation tokens.
    pub(super) access_entries: BTreeSet<access::AccessEntryKey>,
}

impl DirtyKeys {
    /// Marks everything in either image as dirty.
    pub(super) fn all(images: [&ClusterImage; 2]) -> Self {
        let mut dirty_keys = Self::default();
        for image in images {
            dirty_keys.topics.extend(image.topics.keys().map(|&id| (id, None)));
            dirty_keys.brokers.extend(image.brokers.keys());
            let configs = image.state.configs.iter();
            dirty_keys.configs.extend(configs.map(|(kind, name, _)| (kind, Arc::clone(name))));
            dirty_keys.access_entries.extend(image.state.access_records.keys().cloned());
        }
        dirty_keys
    }

    pub(super) fn add_topic(&mut self, id: TopicId) {
        self.topics.insert(id, None);
    }

    pub(super) fn add_partition(&mut self, id: TopicId, index: i32) {
        if let Some(indexes) = self.topics.entry(id).or_insert(Some(BTreeSet::new())) {
            indexes.insert(index);
        }
    }

    /// Adds the entries of `other`. O(`other`).
    pub(super) fn extend(&mut self, other: Self) {
        for (id, indexes) in other.topics {
            match indexes {
                Some(indexes) => {
                    for index in indexes {
                        self.add_partition(id, index);
                    }
                }
                None => self.add_topic(id),
            }
        }
        self.brokers.extend(other.brokers);
        self.configs.extend(other.configs);
        self.access_entries.extend(other.access_entries);
    }
}

/// A point in the metadata log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogPosition {
    /// The offset of the last record.
    pub(super) offset: i64,
    /// The leader epoch of the last record.
    pub(super) epoch: i32,
    /// Whether that record is the last of its batch.
    pub(super) ends_batch: bool,
}

/// An image that the [`MetadataLoader`](super::MetadataLoader) published, with what has changed
/// since the previous one. Kafka: the arguments of `MetadataPublisher.onMetadataUpdate`.
///
/// States between the two images are not visible: epochs may jump, and a topic that was created and
/// deleted in between does not appear. Each method that lists changes costs O(*c* log *n*) for *c*
/// changes. After a snapshot, and in [`from_empty`](Self::from_empty), the cost is O(*n*).
#[derive(Clone)]
#[must_use = "the next update lists only the changes since this one"]
pub struct ImageUpdate {
    previous: ClusterImage,
    image: ClusterImage,
    position: LogPosition,
    has_faults: bool,
    dirty_keys: DirtyKeys,
}

/// A partition that differs between two images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangedPartition<'a> {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The topic's name.
    pub topic: &'a TopicName,
    /// The partition's index.
    pub partition: i32,
    /// The partition in the previous image; `None` if it is new.
    pub before: Option<&'a PartitionRegistration>,
    /// The partition in the new image; `None` if its topic was deleted.
    pub after: Option<&'a PartitionRegistration>,
}

/// The changes of an update to the replicas of one broker. Kafka: `LocalReplicaChanges`.
///
/// Apply the lists in the order of the fields. A topic that was deleted and recreated is in
/// `deleted` with its old id, and in another list with its new id.
#[doc(alias = "LocalReplicaChanges")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalChanges<'a> {
    /// Replicas that the broker no longer has, each with its previous registration.
    pub deleted: Vec<LocalReplica<'a>>,
    /// Partitions that the broker leads, and that are new or have a new partition epoch.
    pub leaders: Vec<LocalReplica<'a>>,
    /// Partitions that the broker follows, and that are new or have a new partition epoch.
    pub followers: Vec<LocalReplica<'a>>,
}

impl<'a> LocalChanges<'a> {
    /// The [`leaders`](Self::leaders) with a new leader epoch. A coordinator is loaded only for
    /// these partitions.
    pub fn elected(&self) -> impl Iterator<Item = &LocalReplica<'a>> {
        self.leaders.iter().filter(|replica| replica.has_new_leader_epoch)
    }
}

/// A replica of one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalReplica<'a> {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The topic's name.
    pub topic: &'a TopicName,
    /// The partition's index.
    pub partition: i32,
    /// The partition's replicas, leader, ISR and epochs.
    pub registration: &'a PartitionRegistration,
    /// Whether the partition is new or deleted, or its leader epoch has changed.
    pub has_new_leader_epoch: bool,
}

impl ImageUpdate {
    pub(super) const fn new(
        previous: ClusterImage,
        image: ClusterImage,
        position: LogPosition,
        has_faults: bool,
        dirty_keys: DirtyKeys,
    ) -> Self {
        Self { previous, image, position, has_faults, dirty_keys }
    }

    /// Returns an update from an empty image to this update's image.
    ///
    /// A starting broker ignores updates until it has caught up, since they would make it create,
    /// lead and delete replicas according to stale assignments. Once it has caught up, it applies
    /// the update that this method returns.
    #[allow(clippy::wrong_self_convention, reason = "the update is from the empty image")]
    pub fn from_empty(&self) -> Self {
        let previous = ClusterImage::new();
        let dirty_keys = DirtyKeys::all([&previous, &self.image]);
        Self { previous, image: self.image.clone(), dirty_keys, ..*self }
    }

    /// The new image.
    pub const fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// The previous image.
    pub const fn previous(&self) -> &ClusterImage {
        &self.previous
    }

    /// The offset of the last record in the image.
    pub const fn offset(&self) -> i64 {
        self.position.offset
    }

    /// The leader epoch of the last record in the image.
    pub const fn epoch(&self) -> i32 {
        self.position.epoch
    }

    /// The end offset and the epoch of a snapshot of this image, whose content is
    /// [`ClusterImage::snapshot_records`].
    ///
    /// `None` if no snapshot may be written: the image ends within a batch, or the loader has had a
    /// [`Fault`](super::Fault), which a snapshot would make permanent.
    pub fn snapshot_id(&self) -> Option<(i64, i32)> {
        let LogPosition { offset, epoch, ends_batch } = self.position;
        (ends_batch && !self.has_faults).then_some((offset.saturating_add(1), epoch))
    }

    /// The changes that affect group coordinators: topics that were created or deleted, or have new
    /// partitions or changed replicas, and brokers whose rack has changed. Changes of leaders and
    /// ISRs are not included.
    pub fn topics(&self) -> ImageChanges {
        let is_changed = |id: TopicId, indexes| {
            let (before, after) = (self.previous.topics.get(&id), self.image.topics.get(&id));
            let has_replica_change = |changed: ChangedPartition<'_>| {
                changed.before.map(PartitionRegistration::replicas)
                    != changed.after.map(PartitionRegistration::replicas)
            };
            before.map(|topic| &topic.name) != after.map(|topic| &topic.name)
                || diff_partitions(id, before, after, indexes).any(has_replica_change)
        };
        let topics = self.dirty_keys.topics.iter();
        let topics = topics.filter(|&(&id, indexes)| is_changed(id, indexes.as_ref()));
        let dirty_ids = DirtyIds {
            topics: topics.map(|(&id, _)| id).collect(),
            brokers: self.dirty_keys.brokers.clone(),
        };
        dirty_ids.difference(&self.previous, &self.image)
    }

    /// The partitions that differ in any way, sorted by topic id and index.
    pub fn partitions(&self) -> impl Iterator<Item = ChangedPartition<'_>> {
        self.dirty_keys.topics.iter().flat_map(|(&id, indexes)| {
            let (before, after) = (self.previous.topics.get(&id), self.image.topics.get(&id));
            // If the topic id now has another name, the id was reused for a different topic.
            let is_reused = before.zip(after).is_some_and(|(old, new)| old.name != new.name);
            let replaced = diff_partitions(id, before.filter(|_| is_reused), None, None);
            replaced.chain(diff_partitions(
                id,
                before.filter(|_| !is_reused),
                after,
                indexes.as_ref(),
            ))
        })
    }

    /// The replicas that this broker must delete, lead and follow.
    ///
    /// Deviation: after a snapshot, Kafka reports all of a broker's replicas as new, and does not
    /// delete the replicas that were reassigned in the meantime.
    pub fn local(&self, broker: i32) -> LocalChanges<'_> {
        let is_local = |partition: &&PartitionRegistration| partition.replicas().contains(&broker);
        let mut changes = LocalChanges::default();
        for ChangedPartition { topic_id, topic, partition, before, after } in self.partitions() {
            let differs =
                |epoch: fn(&PartitionRegistration) -> i32| before.map(epoch) != after.map(epoch);
            let (list, registration) = match (before.filter(is_local), after.filter(is_local)) {
                (Some(before), None) => (&mut changes.deleted, before),
                (_, Some(after)) if differs(PartitionRegistration::partition_epoch) => {
                    let is_leader = after.leader() == Some(broker);
                    (if is_leader { &mut changes.leaders } else { &mut changes.followers }, after)
                }
                _ => continue,
            };
            let has_new_leader_epoch = differs(PartitionRegistration::leader_epoch);
            list.push(LocalReplica {
                topic_id,
                topic,
                partition,
                registration,
                has_new_leader_epoch,
            });
        }
        changes
    }

    /// The brokers whose registration is new, changed or removed, sorted by id.
    pub fn brokers(&self) -> impl Iterator<Item = i32> {
        let brokers = self.dirty_keys.brokers.iter().copied();
        brokers.filter(|&id| self.previous.broker(id) != self.image.broker(id))
    }

    /// The resources whose configs have changed, sorted by type and name.
    pub fn configs(&self) -> impl Iterator<Item = (ConfigResourceType, &str)> {
        let (before, after) = (&self.previous.state.configs, &self.image.state.configs);
        let resources = self.dirty_keys.configs.iter().map(|(kind, name)| (*kind, &**name));
        resources.filter(|&(kind, name)| before.get(kind, name) != after.get(kind, name))
    }

    /// Whether the level of a feature has changed.
    pub fn has_feature_changes(&self) -> bool {
        let (before, after) = (&self.previous.state.features, &self.image.state.features);
        !before.ptr_eq(after) && before != after
    }

    /// The changes to client quotas, ACLs, SCRAM credentials and delegation tokens
    /// ([`ClusterImage::access_records`]), as records that set or remove an entry.
    pub fn access_records(&self) -> impl Iterator<Item = MetadataRecord<'_>> {
        // An entry's key is the encoded record that removes the entry.
        self.dirty_keys.access_entries.iter().filter_map(|removal| {
            let after = self.image.state.access_records.get(removal);
            let is_changed = self.previous.state.access_records.get(removal) != after;
            is_changed.then(|| access::decode(after.unwrap_or(removal)))?
        })
    }
}

/// The partitions that differ between two versions of a topic. Compares only `indexes`, or all
/// partitions if it is `None`.
fn diff_partitions<'a>(
    topic_id: TopicId,
    before: Option<&'a Topic>,
    after: Option<&'a Topic>,
    indexes: Option<&'a BTreeSet<i32>>,
) -> impl Iterator<Item = ChangedPartition<'a>> {
    let count = |topic: Option<&Topic>| topic.map_or(0, Topic::count);
    let end = if indexes.is_some() { 0 } else { count(before).max(count(after)) };
    indexes.into_iter().flatten().copied().chain(0..end).filter_map(move |partition| {
        let topic = &after.or(before)?.name;
        let [before, after] = [before, after].map(|topic| topic?.partition(partition));
        (before != after).then_some(ChangedPartition { topic_id, topic, partition, before, after })
    })
}

impl fmt::Debug for ImageUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageUpdate")
            .field("previous", &self.previous)
            .field("image", &self.image)
            .field("epoch", &self.position.epoch)
            .finish_non_exhaustive()
    }
}
