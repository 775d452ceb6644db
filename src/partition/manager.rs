//! The replica manager: opening and removing partitions, broker updates, and timeouts.

use super::alter_partition::AlterPartitionQueue;
use super::brokers::{BrokerState, Brokers, NO_BROKER_EPOCH};
use super::config::{ConfigError, ReplicationConfig};
use super::effect::EffectQueue;
use super::error::{OpenError, PartitionError};
use super::fetcher::Fetchers;
use super::lag_check::LagCheck;
use super::log::{Changes, LogState};
use super::purgatory::Purgatory;
use super::state::{Partition, PartitionKey, PartitionTable, Role};
use crate::error_code::ErrorCode;
use crate::events::{WarningInterval, info};
use crate::leader_epoch::LeaderEpochs;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};
use alloc::vec::Vec;
use core::mem;

/// The leader and follower logic for the partitions of one broker. Kafka: `ReplicaManager`.
///
/// The [module](super) describes how a host drives it. A host may split its partitions among
/// several managers. They share no state: call [`update_broker`](Self::update_broker) and
/// [`record_fetch_request`](Self::record_fetch_request) on every manager. Each manager sends its
/// own requests. A manager ignores the keys, requests and pending operations of one that was
/// created at another time.
#[derive(Debug)]
pub struct ReplicaManager {
    pub(super) partitions: PartitionTable,
    pub(super) cx: Context,
}

/// The manager's state without the partitions, so that it can be borrowed together with a
/// partition.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: ReplicationConfig,
    pub(super) created: Monotonic,
    pub(super) broker_id: i32,
    pub(super) broker_epoch: i64,
    pub(super) is_shutting_down: bool,
    pub(super) brokers: Brokers,
    pub(super) purgatory: Purgatory,
    pub(super) lag_check: LagCheck,
    pub(super) alter_partition: AlterPartitionQueue,
    pub(super) fetchers: Fetchers,
    /// One for all partitions, since a missing permission affects them all.
    pub(super) rejection_warning: WarningInterval<60_000>,
    pub(super) effects: EffectQueue,
    /// The counters. The gauges are filled in by [`ReplicaManager::stats`].
    pub(super) stats: ReplicationStats,
}

/// Why a partition is removed. It determines the error code for the partition's delayed operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RemovalReason {
    /// This broker is no longer a replica, or reopens the log: `NOT_LEADER_OR_FOLLOWER`.
    NotReplica,
    /// The topic was deleted: `UNKNOWN_TOPIC_OR_PARTITION`.
    TopicDeleted,
    /// The log directory failed: `KAFKA_STORAGE_ERROR`.
    StorageFailure,
}

/// Gauges and counters for monitoring. [`ReplicaManager::partitions`] has the state of each
/// partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicationStats {
    /// The open partitions. Kafka: `PartitionCount`.
    pub partitions: usize,
    /// The partitions that the next lag check (Kafka: `maybeShrinkIsr`) examines.
    pub watched_partitions: usize,
    /// The requests that wait for replication. Kafka: `NumDelayedOperations`.
    pub delayed_operations: usize,
    /// Accepted ISR changes that added a follower. Kafka: `IsrExpandsPerSec`.
    pub isr_expands: u64,
    /// Accepted ISR changes that removed followers. Kafka: `IsrShrinksPerSec`.
    pub isr_shrinks: u64,
    /// Proposed ISR changes that got an error, or a stale or invalid ISR, in the response. Kafka:
    /// `FailedIsrUpdatesPerSec`.
    pub failed_isr_updates: u64,
}

impl ReplicaManager {
    /// Creates the manager of a broker, without partitions.
    ///
    /// # Errors
    ///
    /// The config is [invalid](ReplicationConfig::validate).
    pub fn new(
        config: ReplicationConfig,
        broker_id: i32,
        now: Monotonic,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let cx = Context {
            config,
            created: now,
            broker_id,
            broker_epoch: NO_BROKER_EPOCH,
            is_shutting_down: false,
            brokers: Brokers::default(),
            purgatory: Purgatory::default(),
            lag_check: LagCheck::new(config.replica_lag_time_max_ms, now),
            alter_partition: AlterPartitionQueue::new(RequestId::first_at(now).0),
            fetchers: Fetchers::default(),
            rejection_warning: WarningInterval::default(),
            effects: EffectQueue::default(),
            stats: ReplicationStats::default(),
        };
        Ok(Self { partitions: PartitionTable::new(now), cx })
    }

    /// Sets this broker's epoch, once it has registered. The controller accepts no ISR change
    /// without it.
    pub const fn set_broker_epoch(&mut self, broker_epoch: i64) {
        self.cx.broker_epoch = broker_epoch;
    }

    /// This broker's id.
    pub const fn broker_id(&self) -> i32 {
        self.cx.broker_id
    }

    /// This broker's epoch; -1 until it is [set](Self::set_broker_epoch).
    pub const fn broker_epoch(&self) -> i64 {
        self.cx.broker_epoch
    }

    /// The config.
    pub const fn config(&self) -> &ReplicationConfig {
        &self.cx.config
    }

    /// Updates the state of a broker, which may be this broker. `None` means that the broker is not
    /// registered. O(partitions in the next lag check), because a broker's state does not affect
    /// idle partitions.
    pub fn update_broker(&mut self, id: i32, state: Option<BrokerState<'_>>, now: Monotonic) {
        let index = self.cx.brokers.find_or_insert(id);
        self.cx.brokers.get_mut(index).update(state);
        for position in 0..self.cx.lag_check.watched_partitions().len() {
            let key = self.cx.lag_check.watched_partitions().get(position);
            if let Some(partition) = key.and_then(|key| self.partitions.get_mut(*key))
                && partition.leader().is_some_and(|leader| leader.follower_index(id).is_some())
            {
                partition.update_watermarks(&mut self.cx, now);
            }
        }
    }

    /// Opens a partition, which has no leader until its first
    /// [registration](Self::apply_registration). Store the topic id with the log before the first
    /// record. O(1), amortized.
    ///
    /// # Errors
    ///
    /// [`OpenError::AlreadyOpen`].
    pub fn open(
        &mut self,
        id: TopicIdPartition,
        topic: TopicName,
        log: LogState,
        min_insync_replicas: u32,
    ) -> Result<PartitionKey, OpenError> {
        if self.partitions.find(id).is_some() {
            return Err(OpenError::AlreadyOpen);
        }
        self.cx.effects.is_checkpoint_due = true;
        Ok(self.partitions.insert(id, topic, log, min_insync_replicas))
    }

    /// Applies a change of the topic's `min.insync.replicas`. O(replicas + operations that
    /// complete).
    ///
    /// # Errors
    ///
    /// [`PartitionError::NotOpen`].
    pub fn set_min_insync_replicas(
        &mut self,
        key: PartitionKey,
        min_insync_replicas: u32,
        now: Monotonic,
    ) -> Result<(), PartitionError> {
        let partition = self.partitions.get_mut(key).ok_or(PartitionError::NotOpen)?;
        partition.min_insync_replicas = min_insync_replicas;
        partition.update_watermarks(&mut self.cx, now);
        Ok(())
    }

    /// Removes a partition, if it is open, and fails its delayed operations. No
    /// [`Effect::Changed`](super::Effect::Changed) follows: mark the partition as changed in the
    /// fetch session cache now. O(log partitions + delayed operations of the partition).
    pub fn remove(&mut self, key: PartitionKey, reason: RemovalReason) {
        let Some(partition) = self.close_partition(key, reason) else { return };
        info!(
            topic = %partition.topic,
            partition = partition.id.partition,
            ?reason,
            "partition removed"
        );
    }

    fn close_partition(&mut self, key: PartitionKey, reason: RemovalReason) -> Option<Partition> {
        let mut partition = self.partitions.remove(key)?;
        self.cx.effects.is_checkpoint_due = true;
        partition.leave_fetcher(&mut self.cx);
        if let Role::Leader(leader) = &mut partition.role {
            let error = match reason {
                RemovalReason::NotReplica => ErrorCode::NotLeaderOrFollower,
                RemovalReason::TopicDeleted => ErrorCode::UnknownTopicOrPartition,
                RemovalReason::StorageFailure => ErrorCode::KafkaStorageError,
            };
            leader.fail_delayed_operations(error, &mut self.cx);
        }
        Some(partition)
    }

    /// Begins a controlled shutdown. From now on a follower stops fetching when a registration
    /// shows it outside the ISR.
    pub const fn begin_controlled_shutdown(&mut self) {
        self.cx.is_shutting_down = true;
    }

    /// Removes all partitions and discards their ISR proposals. Poll the effects afterwards: each
    /// delayed operation gets `NOT_LEADER_OR_FOLLOWER`. Write the last checkpoint before this call.
    pub fn close(&mut self) {
        for key in self.partitions.iter().map(Partition::key).collect::<Vec<_>>() {
            self.close_partition(key, RemovalReason::NotReplica);
        }
        self.cx.alter_partition.clear();
        self.cx.effects.is_checkpoint_due = false;
    }

    /// Handles all expired deadlines: timeouts of delayed operations, the lag check that shrinks
    /// ISRs, and backoffs. A late call runs one lag check, however many intervals it has missed. An
    /// early call is harmless.
    ///
    /// O(expired deadlines); the lag check is O(partitions that it examines).
    pub fn handle_timeout(&mut self, now: Monotonic) {
        if let Some(deadline) = self.cx.lag_check.deadline().filter(|deadline| *deadline <= now) {
            self.expire_delayed_operations(deadline);
            self.run_lag_check(now);
        }
        self.expire_delayed_operations(now);
        self.cx.alter_partition.handle_timeout(now);
        self.expire_backoffs(now);
    }

    /// Whether a high watermark has moved, or a partition was opened or removed, since the last
    /// call. If so, write `replication-offset-checkpoint`; Kafka does that every 5 seconds. O(1).
    pub fn take_checkpoint_due(&mut self) -> bool {
        mem::take(&mut self.cx.effects.is_checkpoint_due)
    }

    /// When to call [`handle_timeout`](Self::handle_timeout). `None` while all partitions are idle.
    /// O(1).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let deadlines = [
            self.cx.purgatory.earliest().map(|(deadline, _)| deadline),
            self.cx.lag_check.deadline(),
            self.cx.alter_partition.deadline(),
            self.cx.fetchers.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Sets the leader epochs of a follower whose batches are replaced with a copy. The caller
    /// reports `changes`.
    pub(crate) fn replace_epochs(
        &mut self,
        key: PartitionKey,
        epochs: LeaderEpochs,
        changes: &mut Changes,
    ) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.log.replace_epochs(epochs, changes);
        }
    }

    /// The partition with this key, unless it has been removed. O(1).
    pub fn partition(&self, key: PartitionKey) -> Option<&Partition> {
        self.partitions.get(key)
    }

    /// The open partition with this id. O(1).
    pub fn find(&self, id: TopicIdPartition) -> Option<&Partition> {
        self.partitions.find(id)
    }

    /// All open partitions.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter()
    }

    /// The current gauges and counters. O(1).
    pub fn stats(&self) -> ReplicationStats {
        ReplicationStats {
            partitions: self.partitions.len(),
            watched_partitions: self.cx.lag_check.watched_partitions().len(),
            delayed_operations: self.cx.purgatory.len(),
            ..self.cx.stats
        }
    }
}
