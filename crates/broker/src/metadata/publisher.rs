//! Applying an update of the metadata to logs, fetches and coordinators. Kafka:
//! `BrokerMetadataPublisher`.
//!
//! The [source](crate::metadata) of the metadata applies one update at a time, in order.
//! `kafka_coordination` turns each update into [steps](MetadataStep). Logs are opened first, then
//! the new topics are published, and then the steps are executed. Until its step is executed, a new
//! leader responds with `NOT_LEADER_OR_FOLLOWER`.

use crate::access::Access;
use crate::config::{BrokerDefaults, TopicConfig, dynamic_broker, overrides_in};
use crate::coordinator::Coordinators;
use crate::internal::is_internal;
use crate::log::{Log, LogManager, Occasion, Replica};
use crate::memory::budget::Allocation;
use crate::partition::{Partition, Replicas};
use crate::stats::Stats;
use crate::storage::in_parallel;
use crate::sync::lock;
use crate::topics::{MetadataCache, Topic, Topics};
use kafka_coordination::broker::{MetadataStep, ReplicaChange};
use kafka_coordination::metadata::{
    ClusterImage, ConfigResourceType, ImageUpdate, MetadataImage as _, TopicView,
};
use kafka_coordination::partition::RemovalReason;
use kafka_coordination::{TopicId, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use tracing::{error, warn};

/// An internal topic of up to this many bytes is created even if memory is full.
const MAX_INTERNAL_TOPIC_BYTES: usize = 8 << 10;

/// The replicas that an update adds (`Some`) or removes, by topic and index.
type ReplicaChanges = BTreeMap<TopicId, Vec<(i32, Option<Arc<Partition>>)>>;

/// The components of the broker that metadata updates are applied to.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) access: Arc<Access>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) logs: Arc<LogManager>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) stats: Arc<Stats>,
    /// The default configs of topics and groups.
    pub(crate) defaults: BrokerDefaults,
    /// The memory limit for topics, excluding their records.
    pub(crate) topic_bytes_max: usize,
    /// The topic memory beyond `topic_bytes_max`, which counts against the memory for records.
    pub(crate) topic_memory: Mutex<Allocation>,
}

impl Publisher {
    /// Recovers the logs of the first image, and applies that image. No file is changed unless all
    /// logs are valid.
    pub(crate) fn open(&self, update: &ImageUpdate) -> io::Result<()> {
        self.open_with(update, || Ok(()))
    }

    /// Like [`Self::open`], but calls `before_changes` once all logs are known to be valid.
    pub(super) fn open_with(
        &self,
        update: &ImageUpdate,
        before_changes: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let steps = self.replicas.update(|replication, now| replication.apply(update, now));
        // Without this step the image is too old, and every log would count as a stray.
        if !matches!(steps.first(), Some(MetadataStep::DeleteStrayLogs)) {
            return Err(io::Error::other("the metadata lacks this broker's registration"));
        }
        let (replicas, now) =
            (self.replicas_to_open(update.image(), &steps), self.replicas.timestamp());
        let cordoned = self.broker_configs(update.image()).cordoned_log_dirs();
        let logs = self.logs.open_all(&replicas, &cordoned, before_changes, now)?;
        let mut replica_changes = ReplicaChanges::new();
        for (replica, (log, recovered)) in replicas.iter().zip(logs) {
            self.add_replica(replica.id, Some(log), &mut replica_changes);
            if self.logs.store.is_some() {
                self.stats.recovery.add(recovered);
            }
        }
        self.execute(update, steps, replica_changes);
        self.logs.checkpoint_caught_up(&self.cache.topics(), Occasion::Start);
        Ok(())
    }

    /// Applies an update that follows the first image.
    pub(crate) fn apply(&self, update: &ImageUpdate) {
        let steps = self.replicas.update(|replication, now| replication.apply(update, now));
        let (before, mut replica_changes) = (self.cache.topics(), ReplicaChanges::new());
        let cordoned = self.broker_configs(update.image()).cordoned_log_dirs();
        for replica in self.replicas_to_open(update.image(), &steps) {
            let Replica { id, topic, .. } = &replica;
            // A replica whose storage has failed is reopened from its files.
            if let Some(failed) = before.partition_by_id(*id) {
                failed.remove(RemovalReason::StorageFailure);
            }
            let log = self.logs.open(&replica, &cordoned, self.replicas.timestamp());
            if let Err(error) = &log {
                error!(%topic, partition = id.partition, "the replica stays offline: {error}");
            }
            self.add_replica(*id, log.ok(), &mut replica_changes);
        }
        self.execute(update, steps, replica_changes);
    }

    /// Fails the delayed requests, flushes all logs, and writes the checkpoints. Only after `Ok`
    /// may the broker record a clean shutdown.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.logs.note_high_watermarks(&self.replicas);
        let topics = self.cache.topics();
        self.logs.checkpoint_caught_up(&topics, Occasion::Shutdown);
        let is_open = |id| self.replicas.inspect(|it| it.manager().find(id).is_some());
        let image = topics.image();
        let mut local_replicas = image.topics().flat_map(|topic| {
            let partitions = image.partitions(topic.id());
            let local_replicas =
                partitions.filter(|(_, it)| it.replicas().contains(&self.cache.node.id));
            local_replicas.map(move |(index, _)| TopicIdPartition::new(topic.id(), index))
        });
        let has_failed_replica = !local_replicas.all(is_open);
        self.replicas.update(|replication, _| replication.close());
        let flushed = in_parallel(topics.replicas().collect(), |partition| partition.close());
        let checkpointed = self.logs.store.as_ref().map_or(Ok(()), |store| store.close());
        if has_failed_replica {
            return Err(io::Error::other("a replica is offline, and may have lost records"));
        }
        flushed.and(checkpointed)
    }

    /// The configs of this broker, with the dynamic ones of an image.
    pub(crate) fn broker_configs(&self, image: &ClusterImage) -> BrokerDefaults {
        self.defaults.with_dynamic_configs(image, self.cache.node.id)
    }

    /// Whether there is memory for a topic to grow by `additional` bytes. Beyond `topic_bytes_max`,
    /// topics may use up to half of the memory for records.
    pub(super) fn has_capacity(&self, topics: &Topics, name: &str, additional: usize) -> bool {
        let record_memory = &self.logs.user_topic_resources.record_memory;
        let excess = (topics.memory + additional).saturating_sub(self.topic_bytes_max);
        let is_within_limit = excess <= record_memory.max() / 2
            && excess.min(additional) <= record_memory.available();
        let is_new_internal_topic = is_internal(name)
            && topics.by_name(name).is_none()
            && additional < MAX_INTERNAL_TOPIC_BYTES;
        is_within_limit || additional == 0 || is_new_internal_topic
    }

    /// The replicas that the steps open.
    fn replicas_to_open(&self, image: &ClusterImage, steps: &[MetadataStep]) -> Vec<Replica> {
        let mut by_topic = BTreeMap::new();
        let replicas = steps.iter().filter_map(|step| {
            let MetadataStep::Open(ReplicaChange { id, topic, .. }) = step else { return None };
            let config = by_topic.entry(id.topic_id);
            let config = config.or_insert_with(|| self.topic_config(image, topic)).log.clone();
            let registration = image.partition(id.topic_id, id.partition);
            let directory = registration.and_then(|it| it.directory(self.cache.node.id));
            Some(Replica { id: *id, topic: topic.clone(), config, directory })
        });
        replicas.collect()
    }

    /// Adds a replica to the changes. Without a log it is offline.
    fn add_replica(&self, id: TopicIdPartition, log: Option<Log>, changes: &mut ReplicaChanges) {
        let partition = log.map(|log| Partition::new(id, log, &self.replicas));
        changes.entry(id.topic_id).or_default().push((id.partition, partition));
    }

    fn execute(
        &self,
        update: &ImageUpdate,
        steps: Vec<MetadataStep>,
        mut replica_changes: ReplicaChanges,
    ) {
        for step in &steps {
            if let MetadataStep::Remove { id, .. } = step {
                replica_changes.entry(id.topic_id).or_default().push((id.partition, None));
            }
        }
        let before = self.cache.topics();
        let ignored =
            dynamic_broker::newly_ignored(before.image(), update.image(), self.cache.node.id);
        if !ignored.is_empty() {
            let names = ignored.join(", ");
            warn!("dynamic broker configs are ignored, for they have no effect here: {names}");
        }
        let topics = Arc::new(self.next_topics(&before, update, replica_changes));
        lock(&self.topic_memory).set(topics.memory.saturating_sub(self.topic_bytes_max));
        self.access.apply(update);
        self.cache.publish(Arc::clone(&topics));
        for step in steps {
            match step {
                // Done before the logs were opened, since a stray may have the name of a new log.
                MetadataStep::DeleteStrayLogs => {}
                MetadataStep::Remove { id, reason, .. } => {
                    before.partition_by_id(id).inspect(|partition| partition.remove(reason));
                    // After an error, the deletion in the background retries, and warns.
                    let _ = self.logs.store.as_ref().map(|it| it.remove_log(id));
                }
                MetadataStep::Open(change) => {
                    if let Some(partition) = topics.partition_by_id(change.id) {
                        partition.open(change);
                    }
                }
                MetadataStep::Update(change) => {
                    if let Some(partition) = topics.partition_by_id(change.id) {
                        partition.update(change);
                    }
                }
                MetadataStep::Resign { kind, partition, leader_epoch } => {
                    self.coordinators.resign(kind, partition, leader_epoch);
                }
                MetadataStep::Elect { kind, partition, leader_epoch } => {
                    self.coordinators.elect(kind, partition, leader_epoch);
                }
                MetadataStep::TopicsChanged(changes) => {
                    self.coordinators.topics_changed(update.image(), &changes);
                }
            }
        }
        self.coordinators.configs_changed(update);
        for changed in update.partitions() {
            self.replicas.sessions.metadata_changed(
                changed.topic_id,
                changed.topic,
                changed.partition,
            );
        }
    }

    /// Builds the topics of the new image, with their configs, and with the added and removed
    /// replicas in `replica_changes`.
    fn next_topics(
        &self,
        before: &Topics,
        update: &ImageUpdate,
        mut replica_changes: ReplicaChanges,
    ) -> Topics {
        let (image, changes, mut topics) = (update.image(), update.topics(), before.clone());
        topics.set_image(image);
        topics.credentials.apply(update.access_records());
        for topic in changes.deleted() {
            topics.remove(topic.id);
        }
        let changed_ids = changes.created().iter().chain(changes.changed()).map(|topic| topic.id);
        let mut ids: BTreeSet<_> = changed_ids.chain(replica_changes.keys().copied()).collect();
        for (kind, name) in update.configs() {
            if kind == ConfigResourceType::TOPIC {
                ids.extend(image.topic_by_name(name).map(TopicView::id));
            } else if kind == ConfigResourceType::BROKER {
                ids.extend(image.topics().map(TopicView::id));
            }
        }
        for view in ids.into_iter().filter_map(|id| image.topic_by_id(id)) {
            let (id, config) = (view.id(), self.topic_config(image, view.name()));
            let mut by_index = topics.by_id(id).map(|it| it.replicas.clone()).unwrap_or_default();
            for partition in by_index.iter().flatten() {
                partition.log().update_config(config.log.clone());
            }
            by_index.resize(usize::try_from(view.partition_count()).unwrap_or(0), None);
            for (index, replica) in replica_changes.remove(&id).into_iter().flatten() {
                if let Some(entry) = usize::try_from(index).ok().and_then(|it| by_index.get_mut(it))
                {
                    *entry = replica;
                }
            }
            let counters = by_index.iter().flatten().next().and_then(|_| {
                let kept = before.by_id(id).and_then(|it| it.counters.clone());
                kept.or_else(|| self.stats.topics.allocate())
            });
            let topic =
                Topic { id, name: view.name().into(), config, replicas: by_index, counters };
            if self.logs.user_topic_resources.is_replicated {
                warn_of_ignored_configs(&topic, before.by_id(id).map(AsRef::as_ref));
            }
            topics.put(topic);
        }
        topics
    }

    fn topic_config(&self, image: &ClusterImage, topic: &str) -> Arc<TopicConfig> {
        let overrides = overrides_in(image, ConfigResourceType::TOPIC, topic);
        Arc::new(TopicConfig::restore(&self.broker_configs(image), overrides))
    }
}

/// Warns about configs that have no effect, when a topic gets its first replica on this broker or
/// its configs change.
fn warn_of_ignored_configs(topic: &Topic, before: Option<&Topic>) {
    let ignored = |topic: &Topic| {
        let has_local_replica = topic.replicas.iter().any(Option::is_some);
        topic.config.ignored().filter(|_| has_local_replica).collect::<Vec<_>>().join(", ")
    };
    let names = ignored(topic);
    if !names.is_empty() && before.is_none_or(|before| ignored(before) != names) {
        warn!(topic = %topic.name, "configs are ignored, for they have no effect here: {names}");
    }
}
