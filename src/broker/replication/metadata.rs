//! Converts a metadata update into the ordered steps that the host executes. Kafka:
//! `BrokerMetadataPublisher`.

use super::effect::PartitionChange;
use super::{OpenReplica, Replication};
use crate::broker::log::PartitionLog;
use crate::leader_epoch::LeaderEpochs;
use crate::log::ConfigType;
use crate::metadata::{
    ClusterImage, ConfigResourceType, CoordinatorType, ImageChanges, ImageUpdate, LocalChanges,
    MetadataImage as _, PartitionRegistration,
};
use crate::partition::{
    BrokerState, Changes, LogState, OpenError, Partition, Registration, RegistrationError,
    RemovalReason, ReplicationConfig, Transition,
};
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use thiserror::Error;

/// The name of both the topic config and the broker config.
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// The broker config that is the default of `segment.bytes`.
const LOG_SEGMENT_BYTES: &str = "log.segment.bytes";

/// One step of a metadata update. See [`Replication::apply`].
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "a host must execute every variant")]
#[must_use = "the broker acts on old metadata unless each step is executed"]
pub enum MetadataStep {
    /// Delete or rename the stored logs that are [stray](Replication::is_stray). This is the
    /// first step of the first update.
    DeleteStrayLogs,
    /// Call [`Replication::remove`] if the log is open, and then delete the log.
    Remove {
        /// The topic id and the partition index.
        id: TopicIdPartition,
        /// The topic name.
        topic: TopicName,
        /// The argument of [`Replication::remove`].
        reason: RemovalReason,
    },
    /// [Recover](PartitionLog::recover) the log, or create it and store its topic id. Then call
    /// [`Replication::open`].
    Open(ReplicaChange),
    /// Call [`Replication::update`].
    Update(ReplicaChange),
    /// This broker does not lead this partition of a coordinator's topic. If there is a shard, poll
    /// it until `None` and drop it.
    Resign {
        /// The kind of the coordinator.
        kind: CoordinatorType,
        /// The partition index.
        partition: u32,
        /// The new leader epoch; `None` if the replica was removed.
        leader_epoch: Option<i32>,
    },
    /// This broker leads this partition of a coordinator's topic in a new epoch. Poll the previous
    /// shard until `None`, replay the whole log into a new shard, and call
    /// [`end_replay`](crate::broker::Shard::end_replay). The replay need not finish before the next
    /// step.
    Elect {
        /// The kind of the coordinator. The feature `share` adds one, so a host must ignore the
        /// kinds that it does not serve, here and in `Resign`.
        kind: CoordinatorType,
        /// The partition index.
        partition: u32,
        /// The epoch of the new shard.
        leader_epoch: i32,
    },
    /// Pass these changes to each group or share coordinator, including those that are loading.
    TopicsChanged(ImageChanges),
}

/// The new `PartitionRegistration` and topic configs of a local replica.
#[derive(Clone, Debug)]
#[must_use = "pass it to `Replication::open` or `Replication::update`"]
pub struct ReplicaChange {
    /// The topic id and the partition index.
    pub id: TopicIdPartition,
    /// The topic name.
    pub topic: TopicName,
    registration: PartitionRegistration,
    config: TopicConfig,
}

/// The configs of a topic that replication depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TopicConfig {
    min_insync_replicas: u32,
    segment_bytes: u32,
    is_compacted: bool,
    delete_retention_ms: i64,
}

/// Why a [`ReplicaChange`] is not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The log belongs to another partition.
    #[error("the log belongs to another partition")]
    WrongLog,
    /// The log [may differ from its storage](PartitionLog::needs_recovery).
    #[error("the log must be recovered before it is opened")]
    NeedsRecovery,
    /// The partition cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The registration is invalid: no controller would write it. The partition keeps its previous
    /// registration, if any.
    #[error(transparent)]
    Registration(#[from] RegistrationError),
}

impl Replication {
    /// Applies the broker changes of an update, and returns the steps for its other changes.
    /// Execute the steps in order, and before the next update. O(changes · log *n*).
    ///
    /// There are no steps until the image has this broker's registration with [its
    /// epoch](Self::set_broker_epoch): older images would make the broker lead and delete replicas
    /// according to stale assignments. The first update with that registration is applied as a full
    /// image. If the epoch becomes known after that update, pass the latest update again.
    #[must_use = "the broker acts on old metadata unless each step is executed"]
    pub fn apply(&mut self, update: &ImageUpdate, now: Monotonic) -> Vec<MetadataStep> {
        let mut steps = Vec::new();
        let registration = update.image().broker(self.manager.broker_id());
        if self.has_metadata {
            self.add_steps(update, &mut steps, now);
        } else if registration.is_some_and(|it| it.epoch() == self.manager.broker_epoch()) {
            self.has_metadata = true;
            steps.push(MetadataStep::DeleteStrayLogs);
            self.add_steps(&update.from_empty(), &mut steps, now);
        }
        steps
    }

    /// Whether a stored log is stray: `image` does not assign its partition to this broker. `image`
    /// must be the last applied image. No log is stray before the first update is applied.
    /// O(log *n*).
    pub fn is_stray(&self, image: &ClusterImage, id: TopicIdPartition) -> bool {
        let partition = image.partition(id.topic_id, id.partition);
        self.has_metadata
            && !partition.is_some_and(|it| it.replicas().contains(&self.manager.broker_id()))
    }

    /// Executes [`MetadataStep::Open`]. From now on only `Replication` changes the log's leader
    /// epoch, high watermark and start offset. O(epochs).
    ///
    /// `epochs` is the content of `leader-epoch-checkpoint`, plus each epoch of the stored batches
    /// that is above the file's latest epoch. It is empty for a new log.
    ///
    /// # Errors
    /// [`ReplicaError`].
    #[allow(clippy::needless_pass_by_value, reason = "the partition stores the leader epochs")]
    pub fn open(
        &mut self,
        change: ReplicaChange,
        log: &mut PartitionLog,
        epochs: LeaderEpochs,
        now: Monotonic,
    ) -> Result<(), ReplicaError> {
        let partition = log.partition();
        if partition.topic != change.topic || partition.partition != change.id.partition {
            return Err(ReplicaError::WrongLog);
        }
        if log.needs_recovery() {
            return Err(ReplicaError::NeedsRecovery);
        }
        let high_watermark = Some(log.high_watermark());
        let state = LogState::recovered(
            log.start_offset(),
            log.end_offset(),
            epochs.clone(),
            high_watermark,
        )?;
        let has_stale_epochs = *state.epochs() != epochs;
        let key = self.manager.open(change.id, change.topic.clone(), state, u32::MAX)?;
        if has_stale_epochs {
            // The checkpoint file has epochs of lost records. These epochs would look valid once
            // the log has grown, so the file must be rewritten.
            let changes = Changes { leader_epochs: true, ..Changes::default() };
            let (id, topic) = (change.id, change.topic.clone());
            self.changes.push_back(PartitionChange { id, topic, changes });
        }
        let partition = self.manager.partition(key);
        log.replica = partition.map(|it| OpenReplica::of(it, change.config.segment_bytes));
        self.update(change, log, now)
    }

    /// Executes [`MetadataStep::Update`]. O(replicas · log replicas + operations that complete).
    ///
    /// # Errors
    /// [`ReplicaError`].
    #[allow(clippy::needless_pass_by_value, reason = "a step is executed once")]
    pub fn update(
        &mut self,
        change: ReplicaChange,
        log: &mut PartitionLog,
        now: Monotonic,
    ) -> Result<(), ReplicaError> {
        let partition = self.partition(log).ok_or(RegistrationError::NotOpen)?;
        if partition.id() != change.id {
            return Err(ReplicaError::WrongLog);
        }
        let key = partition.key();
        let registration = Registration {
            leader_id: change.registration.leader(),
            leader_epoch: change.registration.leader_epoch(),
            partition_epoch: change.registration.partition_epoch(),
            replicas: change.registration.replicas(),
            isr: change.registration.isr(),
        };
        self.sync(log, now);
        // One update may change both the ISR and `min.insync.replicas`. No record may be committed
        // while only one of the two changes is applied, so all replicas are required to be in the
        // ISR until both are applied.
        let _ = self.manager.set_min_insync_replicas(key, u32::MAX, now);
        let applied = self.manager.apply_registration(key, &registration, now);
        let _ = self.manager.set_min_insync_replicas(key, change.config.min_insync_replicas, now);
        if applied == Ok(Transition::Follower)
            && !is_electable(&change.registration, self.manager.broker_id())
        {
            self.manager.validate_start_offset(key);
        }
        if let Some(replica) = &mut log.replica {
            replica.segment_bytes = change.config.segment_bytes;
        }
        log.configure_compacted(
            change.config.is_compacted.then_some(change.config.delete_retention_ms),
            &change.registration,
            self.manager.broker_id(),
            self.manager.config(),
        );
        self.copy_state_to(log);
        applied.map(drop).map_err(ReplicaError::from)
    }

    /// Executes [`MetadataStep::Remove`], or takes a log offline after a storage failure. Delayed
    /// requests for the partition fail, and its coordinator shard closes when it is polled.
    ///
    /// If this broker is still a replica, the partition is reopened in its next leader epoch.
    pub fn remove(&mut self, log: &mut PartitionLog, reason: RemovalReason) {
        if let Some(partition) = self.partition(log) {
            let (key, id, topic) = (partition.key(), partition.id(), partition.topic().clone());
            let changes = Changes { leadership: true, ..Changes::default() };
            self.changes.push_back(PartitionChange { id, topic, changes });
            self.manager.remove(key, reason);
        }
        self.copy_state_to(log);
    }

    fn add_steps(&mut self, update: &ImageUpdate, steps: &mut Vec<MetadataStep>, now: Monotonic) {
        let image = update.image();
        for id in update.brokers() {
            let state = image.broker(id).map(|broker| BrokerState {
                epoch: broker.epoch(),
                is_fenced: broker.is_fenced(),
                is_shutting_down: broker.is_in_controlled_shutdown(),
                rack: broker.rack(),
            });
            self.manager.update_broker(id, state, now);
        }
        let local_changes = update.local(self.manager.broker_id());
        #[cfg(feature = "access")]
        self.throttles.apply(update, &local_changes);
        for replica in &local_changes.deleted {
            let is_deleted = image.topic_by_id(replica.topic_id).is_none();
            steps.push(MetadataStep::Remove {
                id: TopicIdPartition::new(replica.topic_id, replica.partition),
                topic: replica.topic.clone(),
                reason: if is_deleted {
                    RemovalReason::TopicDeleted
                } else {
                    RemovalReason::NotReplica
                },
            });
        }
        self.add_replica_steps(update, &local_changes, steps);
        for kind in [CoordinatorType::Group, CoordinatorType::Transaction] {
            add_coordinator_steps(kind, &local_changes, steps);
        }
        #[cfg(feature = "share")]
        add_coordinator_steps(CoordinatorType::Share, &local_changes, steps);
        let topics = update.topics();
        if !topics.is_empty() {
            steps.push(MetadataStep::TopicsChanged(topics));
        }
    }

    fn add_replica_steps(
        &self,
        update: &ImageUpdate,
        local_changes: &LocalChanges<'_>,
        steps: &mut Vec<MetadataStep>,
    ) {
        let image = update.image();
        let change = |id, topic: &TopicName, registration: &PartitionRegistration| ReplicaChange {
            id,
            topic: topic.clone(),
            registration: registration.clone(),
            config: self.topic_config(image, Some(topic)),
        };
        let mut reconfigured = self.reconfigured_partitions(update);
        for replica in local_changes.leaders.iter().chain(&local_changes.followers) {
            let id = TopicIdPartition::new(replica.topic_id, replica.partition);
            reconfigured.remove(&id);
            let change = change(id, replica.topic, replica.registration);
            if self.manager.find(id).is_some() {
                steps.push(MetadataStep::Update(change));
            } else if replica.has_new_leader_epoch || self.is_stray(update.previous(), id) {
                // After a storage failure the log may have lost records of the current leader
                // epoch, so it is reopened only in a new epoch.
                steps.push(MetadataStep::Open(change));
            }
        }
        for id in reconfigured.into_iter().filter(|id| !self.is_stray(image, *id)) {
            let registration = image.partition(id.topic_id, id.partition);
            if let Some((partition, registration)) = self.manager.find(id).zip(registration) {
                steps.push(MetadataStep::Update(change(id, partition.topic(), registration)));
            }
        }
    }

    /// The partitions whose [`TopicConfig`] may have changed.
    fn reconfigured_partitions(&self, update: &ImageUpdate) -> BTreeSet<TopicIdPartition> {
        let image = update.image();
        let has_changed =
            |topic| self.topic_config(update.previous(), topic) != self.topic_config(image, topic);
        let mut partitions = BTreeSet::new();
        for (kind, name) in update.configs() {
            if kind == ConfigResourceType::BROKER && has_changed(None) {
                return self.manager.partitions().map(Partition::id).collect();
            }
            if kind == ConfigResourceType::TOPIC
                && has_changed(Some(name))
                && let Some(topic) = image.topic_by_name(name)
            {
                let indexes = 0..topic.partition_count();
                partitions.extend(indexes.map(|index| TopicIdPartition::new(topic.id(), index)));
            }
        }
        partitions
    }

    /// The configs of a topic, or the broker's defaults.
    fn topic_config(&self, image: &ClusterImage, topic: Option<&str>) -> TopicConfig {
        let defaults = self.manager.config();
        let policy = self.values(image, topic, "cleanup.policy", "log.cleanup.policy").next();
        let has_compact = |policy| ConfigType::list_items(policy).any(|it| it == "compact");
        let retention_ms = self
            .values(image, topic, "delete.retention.ms", "log.cleaner.delete.retention.ms")
            .find_map(|value| value.trim().parse().ok());
        TopicConfig {
            is_compacted: policy.map_or(defaults.log_cleanup_policy_has_compact, has_compact),
            delete_retention_ms: retention_ms.unwrap_or(defaults.log_cleaner_delete_retention_ms),
            min_insync_replicas: self.min_insync_replicas(image, topic),
            segment_bytes: self.segment_bytes(image, topic),
        }
    }

    /// The values that the metadata has for a topic config and its default, by precedence.
    fn values<'a>(
        &self,
        image: &'a ClusterImage,
        topic: Option<&str>,
        name: &str,
        default_name: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let values = [
            topic.and_then(|topic| image.config(ConfigResourceType::TOPIC, topic, name)),
            image.broker_config(self.manager.broker_id(), default_name),
            image.config(ConfigResourceType::BROKER, "", default_name),
        ];
        values.into_iter().flatten()
    }

    /// The `segment.bytes` of a topic, or the broker's default. The controller does not validate
    /// broker configs, so invalid values are skipped.
    fn segment_bytes(&self, image: &ClusterImage, topic: Option<&str>) -> u32 {
        let valid = ReplicationConfig::MIN_SEGMENT_BYTES..=i32::MAX.cast_unsigned();
        let parse = |value: &str| value.trim().parse().ok().filter(|bytes| valid.contains(bytes));
        let configured =
            self.values(image, topic, "segment.bytes", LOG_SEGMENT_BYTES).find_map(parse);
        configured.unwrap_or_else(|| self.manager.config().log_segment_bytes)
    }

    /// The `min.insync.replicas` of a topic, or the broker's default if the topic does not override
    /// it.
    fn min_insync_replicas(&self, image: &ClusterImage, topic: Option<&str>) -> u32 {
        topic
            .and_then(|topic| image.config(ConfigResourceType::TOPIC, topic, MIN_INSYNC_REPLICAS))
            .or_else(|| image.broker_config(self.manager.broker_id(), MIN_INSYNC_REPLICAS))
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or_else(|| self.manager.config().min_insync_replicas)
    }
}

/// Whether a replica is in the ISR, the ELR or the last known ELR.
fn is_electable(registration: &PartitionRegistration, broker_id: i32) -> bool {
    let lists = [registration.isr(), registration.elr(), registration.last_known_elr()];
    lists.iter().any(|ids| ids.contains(&broker_id))
}

/// Adds the `Elect` and `Resign` steps. A change of the ISR alone affects no coordinator
/// (KAFKA-15468).
fn add_coordinator_steps(
    kind: CoordinatorType,
    local_changes: &LocalChanges<'_>,
    steps: &mut Vec<MetadataStep>,
) {
    let is_coordinator_topic = |topic: &TopicName| topic.as_str() == kind.topic();
    for replica in local_changes.deleted.iter().filter(|it| is_coordinator_topic(it.topic)) {
        let partition = replica.partition.cast_unsigned();
        steps.push(MetadataStep::Resign { kind, partition, leader_epoch: None });
    }
    for replica in local_changes.elected().filter(|it| is_coordinator_topic(it.topic)) {
        let partition = replica.partition.cast_unsigned();
        let leader_epoch = replica.registration.leader_epoch();
        steps.push(MetadataStep::Elect { kind, partition, leader_epoch });
    }
    for replica in local_changes.followers.iter().filter(|it| it.has_new_leader_epoch) {
        if is_coordinator_topic(replica.topic) {
            let partition = replica.partition.cast_unsigned();
            let leader_epoch = Some(replica.registration.leader_epoch());
            steps.push(MetadataStep::Resign { kind, partition, leader_epoch });
        }
    }
}
