//! Reading an image from a snapshot, and encoding an image as the records of a snapshot.

use super::batch::{Batch, RecordValue};
use super::cluster::ClusterImage;
use super::error::{Fault, LoadError, ReplayError};
use super::features::{
    ELR_VERSION, METADATA_VERSION, METADATA_VERSIONS, MV_CORDONING, MV_DIRECTORIES, MV_ELR,
    MV_ZK_MIGRATION,
};
use super::image::Partitions as _;
use super::node::{BrokerRegistration, ControllerRegistration, Listener, SupportedFeature};
use super::partition::PartitionRegistration;
use super::record::{
    ConfigRecord, EndpointEntry, FeatureEntry, FeatureLevelRecord, List, MetadataRecord,
    MetadataRecordError, PartitionRecord, ProducerIdsRecord, RecordType, RegisterBrokerRecord,
    RegisterControllerRecord, Secret, TopicRecord,
};
use super::update::DirtyKeys;
use crate::topic::TopicId;
use alloc::vec::Vec;
use core::iter;

/// The types of the control records at both ends of a snapshot.
const SNAPSHOT_HEADER_TYPE: i16 = 3;
const SNAPSHOT_FOOTER_TYPE: i16 = 4;

/// Builds an image from the bytes of a snapshot file.
pub(super) fn read(mut bytes: &[u8]) -> Result<(ClusterImage, Vec<Fault>), LoadError> {
    let mut batch = Batch::split(&mut bytes, 0)?;
    if batch.control_type() != Some(SNAPSHOT_HEADER_TYPE) {
        return Err(LoadError::IncompleteSnapshot { missing: "header" });
    }
    let mut reader = SnapshotReader::default();
    while !bytes.is_empty() {
        batch = Batch::split(&mut bytes, batch.end_offset())?;
        reader.read_batch(batch)?;
    }
    if batch.control_type() != Some(SNAPSHOT_FOOTER_TYPE) {
        return Err(LoadError::IncompleteSnapshot { missing: "footer" });
    }
    reader.finish()
}

#[derive(Default)]
struct SnapshotReader<'a> {
    image: ClusterImage,
    faults: Vec<Fault>,
    /// Partition records that arrived out of index order: Kafka writes them from a hash table.
    deferred_partitions: Vec<(i32, RecordValue<'a>)>,
    /// Required by `replay`, but discarded: after a snapshot the whole image is compared.
    dirty_keys: DirtyKeys,
}

impl<'a> SnapshotReader<'a> {
    fn read_batch(&mut self, batch: Batch<'a>) -> Result<(), LoadError> {
        // The topic of the previous record, so that it is looked up once for all its partitions.
        let mut current_topic = None;
        for value in batch.values()? {
            let value = value?;
            let record = value.decode()?;
            let result = if let MetadataRecord::Partition(partition) = &record {
                let (id, index) = (partition.topic_id, partition.partition_id);
                if !matches!(current_topic, Some((current_id, _)) if current_id == id) {
                    current_topic = Some((id, self.image.topic_mut(id)));
                }
                match &mut current_topic {
                    Some((_, Ok(topic))) if index <= topic.count() => {
                        topic.set_partition(partition)
                    }
                    _ => {
                        self.deferred_partitions.push((index, value));
                        continue;
                    }
                }
            } else {
                current_topic = None;
                self.image.replay(&record, &mut self.dirty_keys)
            };
            collect_fault(&mut self.faults, value, &record, result);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(ClusterImage, Vec<Fault>), LoadError> {
        crate::sort::sort_by_key(&mut self.deferred_partitions, |&(index, _)| index);
        for (_, value) in self.deferred_partitions {
            let record = value.decode()?;
            let result = self.image.replay(&record, &mut self.dirty_keys);
            collect_fault(&mut self.faults, value, &record, result);
        }
        Ok((self.image, self.faults))
    }
}

/// Adds a fault if the record could not be applied.
#[inline]
pub(super) fn collect_fault(
    faults: &mut Vec<Fault>,
    value: RecordValue<'_>,
    record: &MetadataRecord<'_>,
    result: Result<(), ReplayError>,
) {
    if let Err(error) = result {
        faults.push(Fault { offset: value.offset, record_type: record.record_type(), error });
    }
}

type EncodeResult = Result<Vec<u8>, MetadataRecordError>;

fn encode<'a>(record: impl Into<MetadataRecord<'a>>, version: i16) -> EncodeResult {
    record.into().to_bytes(version)
}

#[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
impl ClusterImage {
    /// Encodes this image as the record values of a snapshot, in Kafka's order. The record versions
    /// follow the image's `metadata.version`. O(*n*) in total. Kafka: `MetadataImage.write`.
    ///
    /// [`ImageUpdate::snapshot_id`](super::ImageUpdate::snapshot_id) decides whether a snapshot may
    /// be written, and [`kraft::log`](crate::kraft::log) encodes the snapshot's header, batches and
    /// footer. As in Kafka, eligible leader replicas are omitted unless
    /// `eligible.leader.replicas.version` is enabled.
    ///
    /// An item is an error only if a string has more than 32,767 bytes.
    pub fn snapshot_records(&self) -> impl Iterator<Item = Result<Vec<u8>, MetadataRecordError>> {
        let level = self.metadata_version().unwrap_or(*METADATA_VERSIONS.end());
        let has_elr = level >= MV_ELR && self.feature(ELR_VERSION) > 0;

        let version_feature = self.metadata_version().map(|level| (METADATA_VERSION, level));
        let other_features = self.features().filter(|&(name, _)| name != METADATA_VERSION);
        let features =
            version_feature.into_iter().chain(other_features).map(|(name, feature_level)| {
                encode(FeatureLevelRecord { name: name.into(), feature_level }, 0)
            });
        let brokers = self.broker_registrations().map(move |(id, it)| encode_broker(id, it, level));
        let controllers = self.controllers().map(|(id, it)| encode_controller(id, it));
        let topics = self.topics.iter().flat_map(move |(&topic_id, topic)| {
            let record = encode(TopicRecord { name: topic.name.as_str().into(), topic_id }, 0);
            let partitions = (0..).zip(topic.partitions.iter());
            iter::once(record).chain(
                partitions
                    .map(move |(index, it)| encode_partition(topic_id, index, it, level, has_elr)),
            )
        });
        let configs = self.state.configs.iter().flat_map(|(kind, resource, entries)| {
            entries.iter().map(move |(key, value)| {
                let record = ConfigRecord {
                    resource_type: kind.0,
                    resource_name: (&**resource).into(),
                    name: (&**key).into(),
                    value: Secret(Some((&**value).into())),
                };
                encode(record, 0)
            })
        });
        let producer_ids = self.next_producer_id().map(|next_producer_id| {
            ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into()
        });
        let is_quota =
            |record: &MetadataRecord<'_>| record.record_type() == RecordType::ClientQuota;
        let access_and_producer_ids =
            self.access_records().take_while(is_quota).chain(producer_ids);
        let access_and_producer_ids =
            access_and_producer_ids.chain(self.access_records().skip_while(is_quota));

        let nodes = brokers.chain(controllers);
        features
            .chain(nodes)
            .chain(topics)
            .chain(configs)
            .chain(access_and_producer_ids.map(|it| encode(it, 0)))
    }
}

fn encode_broker(broker_id: i32, broker: &BrokerRegistration, level: i16) -> EncodeResult {
    let (end_points, features) = (end_points(broker.listeners()), features(broker.features()));
    let record = RegisterBrokerRecord {
        broker_id,
        is_migrating_zk_broker: level >= MV_ZK_MIGRATION && broker.is_migrating_zk_broker(),
        incarnation_id: broker.incarnation_id(),
        broker_epoch: broker.epoch(),
        end_points: List::from(&*end_points),
        features: List::from(&*features),
        rack: broker.rack().map(Into::into),
        fenced: broker.is_fenced(),
        in_controlled_shutdown: broker.is_in_controlled_shutdown(),
        log_dirs: if level >= MV_DIRECTORIES {
            broker.directories().into()
        } else {
            List::default()
        },
        cordoned_log_dirs: broker
            .cordoned_directories()
            .filter(|_| level >= MV_CORDONING)
            .map(Into::into),
    };
    let version = match level {
        MV_CORDONING.. => 4,
        MV_DIRECTORIES.. => 3,
        MV_ZK_MIGRATION.. => 2,
        _ => 1,
    };
    encode(record, version)
}

fn encode_controller(controller_id: i32, controller: &ControllerRegistration) -> EncodeResult {
    let (end_points, features) =
        (end_points(&controller.listeners), features(&controller.features));
    let record = RegisterControllerRecord {
        controller_id,
        incarnation_id: controller.incarnation_id,
        zk_migration_ready: controller.is_zk_migration_ready,
        end_points: List::from(&*end_points),
        features: List::from(&*features),
    };
    encode(record, 0)
}

fn encode_partition<'a>(
    topic_id: TopicId,
    partition_id: i32,
    partition: &'a PartitionRegistration,
    level: i16,
    has_elr: bool,
) -> EncodeResult {
    let elr = |list: &'a [i32]| (has_elr && !list.is_empty()).then(|| list.into());
    let directories = if level >= MV_DIRECTORIES { partition.directories() } else { &[] };
    let record = PartitionRecord {
        partition_id,
        topic_id,
        replicas: partition.replicas().into(),
        isr: partition.isr().into(),
        removing_replicas: partition.removing_replicas().into(),
        adding_replicas: partition.adding_replicas().into(),
        leader: partition.leader().unwrap_or(-1),
        leader_epoch: partition.leader_epoch(),
        partition_epoch: partition.partition_epoch(),
        directories: directories.into(),
        leader_recovery_state: partition.is_recovering().into(),
        eligible_leader_replicas: elr(partition.elr()),
        last_known_elr: elr(partition.last_known_elr()),
    };
    let version = match level {
        MV_ELR.. => 2,
        MV_DIRECTORIES.. => 1,
        _ => 0,
    };
    encode(record, version)
}

fn end_points(listeners: &[Listener]) -> Vec<EndpointEntry<'_>> {
    let entries = listeners.iter().map(|listener| EndpointEntry {
        name: (&*listener.name).into(),
        host: (&*listener.host).into(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    entries.collect()
}

fn features(features: &[SupportedFeature]) -> Vec<FeatureEntry<'_>> {
    let entries = features.iter().map(|feature| FeatureEntry {
        name: (&*feature.name).into(),
        min_supported_version: *feature.levels.start(),
        max_supported_version: *feature.levels.end(),
    });
    entries.collect()
}
