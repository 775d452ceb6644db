//! The effect of each record on the image. Kafka: `MetadataDelta.replay`.

use super::cluster::{ClusterImage, Topic, check_replicas};
use super::configs::ConfigResourceType;
use super::delta::ImageError;
use super::error::ReplayError;
use super::features::{KRAFT_VERSION, METADATA_VERSION, METADATA_VERSIONS};
use super::image::Partitions as _;
use super::node::{BrokerRegistration, ControllerRegistration, to_arc_str};
use super::partition::PartitionRegistration;
use super::record::{
    BrokerRegistrationChangeRecord, FeatureLevelRecord, List, MetadataRecord,
    PartitionChangeRecord, PartitionRecord, Text,
};
use super::update::DirtyKeys;
use crate::topic::{TopicId, TopicName};
use alloc::vec::Vec;

impl ClusterImage {
    /// Applies a record, and adds to `dirty_keys` what it may have changed. An error changes
    /// nothing.
    ///
    /// Deviation: after a partition record of an unknown topic, Kafka loses all records since the
    /// last published image. When a topic is removed, Kafka also keeps any of its configs that were
    /// set since that image.
    pub(super) fn replay(
        &mut self,
        record: &MetadataRecord<'_>,
        dirty_keys: &mut DirtyKeys,
    ) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::Topic(topic) => {
                self.create_topic(topic.topic_id, &to_arc_str(topic.name).into())?;
                dirty_keys.add_topic(topic.topic_id);
            }
            MetadataRecord::RemoveTopic(topic) => {
                let name = self.delete_topic(topic.topic_id)?;
                dirty_keys.add_topic(topic.topic_id);
                dirty_keys.configs.insert((ConfigResourceType::TOPIC, name.as_str().into()));
            }
            MetadataRecord::Partition(partition) => {
                self.topic_mut(partition.topic_id)?.set_partition(partition)?;
                dirty_keys.add_partition(partition.topic_id, partition.partition_id);
            }
            MetadataRecord::PartitionChange(change) => self.change_partition(change, dirty_keys)?,
            MetadataRecord::ClearElr(clear) => self.clear_elr(clear.topic_name, dirty_keys)?,

            MetadataRecord::RegisterBroker(broker) => {
                self.brokers.insert_mut(broker.broker_id, BrokerRegistration::from_record(broker)?);
                dirty_keys.brokers.insert(broker.broker_id);
            }
            MetadataRecord::UnregisterBroker(broker) => {
                self.brokers.remove_mut(&broker.broker_id);
                dirty_keys.brokers.insert(broker.broker_id);
            }
            MetadataRecord::BrokerRegistrationChange(change) => {
                self.change_broker(change, dirty_keys)?;
            }
            MetadataRecord::FenceBroker(broker) => {
                self.change_broker(&fencing_change(broker.id, broker.epoch, 1), dirty_keys)?;
            }
            MetadataRecord::UnfenceBroker(broker) => {
                self.change_broker(&fencing_change(broker.id, broker.epoch, -1), dirty_keys)?;
            }
            MetadataRecord::RegisterController(controller) => {
                let registration = ControllerRegistration::from_record(controller);
                self.state.controllers.insert_mut(controller.controller_id, registration);
            }
            MetadataRecord::UnregisterController(controller) => {
                self.state.controllers.remove_mut(&controller.controller_id);
            }

            MetadataRecord::Config(config) => {
                let kind = ConfigResourceType(config.resource_type);
                let (resource, value) =
                    (to_arc_str(config.resource_name), config.value.0.map(to_arc_str));
                self.state.configs.set(kind, &resource, to_arc_str(config.name), value);
                dirty_keys.configs.insert((kind, resource));
            }
            MetadataRecord::FeatureLevel(feature) => self.set_feature(feature)?,
            MetadataRecord::ProducerIds(ids) => {
                self.state.next_producer_id = Some(ids.next_producer_id);
            }
            MetadataRecord::AccessControlEntry(_)
            | MetadataRecord::RemoveAccessControlEntry(_)
            | MetadataRecord::ClientQuota(_)
            | MetadataRecord::UserScramCredential(_)
            | MetadataRecord::RemoveUserScramCredential(_)
            | MetadataRecord::DelegationToken(_)
            | MetadataRecord::RemoveDelegationToken(_) => {
                dirty_keys.access_entries.insert(self.state.access_records.replay(record)?);
            }

            MetadataRecord::NoOp(_) | MetadataRecord::ZkMigrationState(_) => {}
            // The loader handles transaction records where they are valid.
            MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => return Err(ReplayError::Transaction),
        }
        Ok(())
    }

    fn change_partition(
        &mut self,
        change: &PartitionChangeRecord<'_>,
        dirty_keys: &mut DirtyKeys,
    ) -> Result<(), ReplayError> {
        let (id, index) = (change.topic_id, change.partition_id);
        let partition = self.topic_mut(id)?.partition_mut(id, index)?;
        let changed = partition.merge(change)?;
        check_replicas(id, index, changed.replicas())?;
        *partition = changed;
        dirty_keys.add_partition(id, index);
        Ok(())
    }

    /// Clears the eligible leader replicas of a topic, or of all topics if `name` is empty.
    /// O(partitions of those topics).
    fn clear_elr(&mut self, name: Text<'_>, dirty_keys: &mut DirtyKeys) -> Result<(), ReplayError> {
        let topics: Vec<TopicId> = if name.is_empty() {
            self.topics.keys().copied().collect()
        } else {
            let name = TopicName::from(to_arc_str(name));
            Vec::from([*self
                .ids_by_name
                .get(&name)
                .ok_or(ReplayError::UnknownTopicName { name })?])
        };
        for topic_id in topics {
            let with_elr = self.partitions(topic_id).filter(|(_, partition)| {
                !partition.elr().is_empty() || !partition.last_known_elr().is_empty()
            });
            for partition_id in with_elr.map(|(index, _)| index).collect::<Vec<_>>() {
                let change = PartitionChangeRecord {
                    topic_id,
                    partition_id,
                    eligible_leader_replicas: Some(List::default()),
                    last_known_elr: Some(List::default()),
                    ..PartitionChangeRecord::default()
                };
                self.change_partition(&change, dirty_keys)?;
            }
        }
        Ok(())
    }

    fn change_broker(
        &mut self,
        change: &BrokerRegistrationChangeRecord<'_>,
        dirty_keys: &mut DirtyKeys,
    ) -> Result<(), ReplayError> {
        let broker = change.broker_id;
        let changed =
            self.broker(broker).ok_or(ImageError::UnknownBroker { broker })?.merge(change)?;
        self.brokers.insert_mut(broker, changed);
        dirty_keys.brokers.insert(broker);
        Ok(())
    }

    fn set_feature(&mut self, feature: &FeatureLevelRecord<'_>) -> Result<(), ReplayError> {
        let (name, level) = (to_arc_str(feature.name), feature.feature_level);
        match (&*name, level) {
            (METADATA_VERSION, _) if !METADATA_VERSIONS.contains(&level) => {
                return Err(ReplayError::UnsupportedMetadataVersion { level });
            }
            (KRAFT_VERSION, _) => {}
            (_, 0) => _ = self.state.features.remove_mut(&name),
            _ => self.state.features.insert_mut(name, level),
        }
        Ok(())
    }
}

impl Topic {
    pub(super) fn partition(&self, index: i32) -> Option<&PartitionRegistration> {
        self.partitions.get(usize::try_from(index).ok()?)
    }

    /// Adds the next partition, or replaces an existing one.
    #[inline]
    pub(super) fn set_partition(
        &mut self,
        record: &PartitionRecord<'_>,
    ) -> Result<(), ReplayError> {
        let (id, index) = (record.topic_id, record.partition_id);
        let partition = PartitionRegistration::from_record(record)?;
        if (0..self.count()).contains(&index) {
            check_replicas(id, index, partition.replicas())?;
            *self.partition_mut(id, index)? = partition;
            return Ok(());
        }
        Ok(self.add_partition(id, index, partition)?)
    }
}

/// A change of only the broker's fencing state: `fenced` is 1 to fence it, and -1 to unfence it.
fn fencing_change(
    broker_id: i32,
    broker_epoch: i64,
    fenced: i8,
) -> BrokerRegistrationChangeRecord<'static> {
    BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced, ..Default::default() }
}
