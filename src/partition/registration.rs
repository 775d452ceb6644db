//! Leadership changes: applying a `PartitionRegistration` to this broker's replica. Kafka:
//! `Partition.makeLeader`, `Partition.makeFollower`.

use super::effect::QueuedEffect;
use super::fetcher::FetchState;
use super::leader::LeaderState;
use super::manager::{Context, RemovalReason, ReplicaManager};
use super::replica::RemoteReplica;
use super::state::{Partition, PartitionKey, Role};
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::leader_epoch::EpochEntry;
use crate::sort::sort;
use crate::time::Monotonic;
use alloc::vec::Vec;
use thiserror::Error;

/// The controller's record of a partition, from the cluster metadata. Kafka:
/// `PartitionRegistration`.
#[doc(alias = "PartitionRegistration")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "metadata, constructed by hosts")]
pub struct Registration<'a> {
    /// The leader's broker id; `None` where the metadata has -1.
    pub leader_id: Option<i32>,
    /// Increases when the leader changes or a replica is removed.
    pub leader_epoch: i32,
    /// Increases with every change.
    pub partition_epoch: i32,
    /// All replicas, including those that a reassignment is adding or removing.
    pub replicas: &'a [i32],
    /// The in-sync replicas.
    pub isr: &'a [i32],
}

/// The role change that a registration causes for this broker, and for a coordinator on the
/// partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a host must handle every variant")]
#[must_use = "coordinators are elected and resign by it, and a removed replica's log is deleted"]
pub enum Transition {
    /// The leader and its epoch are unchanged, or the registration has a stale partition epoch.
    Unchanged,
    /// This broker leads in a new leader epoch. Drop the partition's coordinator, if there is one,
    /// and load a new one up to the log end offset.
    Leader,
    /// Another broker, or none, leads in a new leader epoch. The coordinator resigns.
    Follower,
    /// This broker is no longer a replica, and the partition has been removed. Delete its log.
    Removed,
}

/// Why a registration is rejected. No controller writes an invalid registration. Nothing has
/// changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum RegistrationError {
    /// The [`PartitionKey`] belongs to a partition that has been removed.
    #[error("the partition is not open on this broker")]
    NotOpen,
    /// This broker id is among the replicas twice.
    #[error("replica {0} is listed twice")]
    DuplicateReplica(i32),
    /// This member of the ISR is not a replica.
    #[error("broker {0} is in the ISR, but is not a replica")]
    IsrMemberNotReplica(i32),
    /// This leader is not in the ISR.
    #[error("leader {0} is not in the ISR")]
    LeaderNotInIsr(i32),
    /// This leader epoch is negative, is below the partition's current leader epoch, or already has
    /// a different leader.
    #[error("leader epoch {0} conflicts with the partition's leader and epoch")]
    InvalidLeaderEpoch(i32),
}

/// The replicas and the ISR of a valid registration, both sorted.
struct SortedReplicaLists {
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl Registration<'_> {
    fn validate(&self, partition: &Partition) -> Result<SortedReplicaLists, RegistrationError> {
        let [replicas, isr] = [self.replicas, self.isr].map(|ids| {
            let mut ids = ids.to_vec();
            sort(&mut ids);
            ids
        });
        if let Some((id, _)) = replicas.iter().zip(replicas.iter().skip(1)).find(|(a, b)| a == b) {
            return Err(RegistrationError::DuplicateReplica(*id));
        }
        if let Some(id) = isr.iter().find(|id| replicas.binary_search(id).is_err()) {
            return Err(RegistrationError::IsrMemberNotReplica(*id));
        }
        if let Some(id) = self.leader_id.filter(|id| !isr.contains(id)) {
            return Err(RegistrationError::LeaderNotInIsr(id));
        }
        let has_epoch_conflict = self.leader_epoch < partition.leader_epoch
            || self.leader_epoch == partition.leader_epoch && self.leader_id != partition.leader_id;
        if self.leader_epoch < 0
            || has_epoch_conflict && self.partition_epoch >= partition.partition_epoch
        {
            return Err(RegistrationError::InvalidLeaderEpoch(self.leader_epoch));
        }
        Ok(SortedReplicaLists { replicas, isr })
    }
}

impl ReplicaManager {
    /// Applies a partition's changed registration. Intermediate registrations may be skipped, as
    /// when one metadata delta contains several. O(replicas · log replicas + operations that
    /// complete).
    ///
    /// For each metadata delta, pass the changed brokers first, then the deleted topics, then the
    /// partition registrations. After a restart, pass no changes until the metadata contains this
    /// broker's new broker registration.
    ///
    /// # Errors
    ///
    /// See [`RegistrationError`].
    pub fn apply_registration(
        &mut self,
        key: PartitionKey,
        registration: &Registration<'_>,
        now: Monotonic,
    ) -> Result<Transition, RegistrationError> {
        let cx = &mut self.cx;
        let partition = self.partitions.get_mut(key).ok_or(RegistrationError::NotOpen)?;
        let lists = registration.validate(partition)?;
        if !lists.replicas.contains(&cx.broker_id) {
            self.remove(key, RemovalReason::NotReplica);
            return Ok(Transition::Removed);
        }
        // `AlterPartition` responses can be ahead of the metadata.
        if registration.partition_epoch < partition.partition_epoch {
            return Ok(Transition::Unchanged);
        }

        let is_new_epoch = registration.leader_epoch > partition.leader_epoch;
        if is_new_epoch {
            info!(
                topic = %partition.topic,
                partition = partition.id.partition,
                leader = registration.leader_id,
                leader_epoch = registration.leader_epoch,
                log_end_offset = partition.log.end_offset(),
                "new leader epoch"
            );
            partition.track_changes(&mut cx.effects, |_, changes| changes.leadership = true);
            partition.leave_fetcher(cx);
        }
        let transition = if registration.leader_id == Some(cx.broker_id) {
            partition.make_leader(registration, &lists, cx, now);
            Transition::Leader
        } else {
            partition.make_follower(registration, cx);
            Transition::Follower
        };
        Ok(if is_new_epoch { transition } else { Transition::Unchanged })
    }
}

impl Partition {
    fn make_leader(
        &mut self,
        registration: &Registration<'_>,
        lists: &SortedReplicaLists,
        cx: &mut Context,
        now: Monotonic,
    ) {
        let is_new_epoch = registration.leader_epoch > self.leader_epoch;
        // Deviation: Kafka drops the pending ISR change even if the leader epoch and the partition
        // epoch are unchanged, as when the metadata of the previous change arrives. Kafka then
        // acknowledges writes without waiting for a follower that the controller is about to add to
        // the ISR, and may elect as leader.
        let has_newer_epoch = is_new_epoch || registration.partition_epoch > self.partition_epoch;
        // Deviation: Kafka keeps the followers' fetch offsets whenever this broker was already the
        // leader. If epochs were skipped, another broker may have led, and the followers may have
        // truncated.
        let keeps_fetch_offsets =
            self.is_leader() && registration.leader_epoch - 1 == self.leader_epoch;
        self.set_epochs(registration);
        if !self.is_leader() {
            self.role = Role::Leader(LeaderState::new());
        }
        self.set_replicas(&lists.replicas, cx);
        self.set_isr(&lists.isr, cx);

        let end_offset = self.log.end_offset();
        if let Role::Leader(leader) = &mut self.role {
            if has_newer_epoch {
                leader.clear_pending_isr_change();
            }
            if is_new_epoch {
                leader.epoch_start_offset = end_offset;
                for follower in &mut leader.followers {
                    follower.start_epoch(keeps_fetch_offsets, end_offset, now);
                }
                // Start the epoch before its first record, so that followers can look up where the
                // previous epoch ends.
                let entry = EpochEntry { epoch: self.leader_epoch, start_offset: end_offset };
                self.track_changes(&mut cx.effects, |log, changes| log.start_epoch(entry, changes));
            }
        }
        self.update_watermarks(cx, now);
    }

    fn make_follower(&mut self, registration: &Registration<'_>, cx: &mut Context) {
        let is_new_epoch = registration.leader_epoch > self.leader_epoch;
        self.set_epochs(registration);
        if let Role::Leader(leader) = &mut self.role {
            leader.fail_delayed_operations(ErrorCode::NotLeaderOrFollower, cx);
        }
        if is_new_epoch {
            self.join_fetcher(cx);
        }

        let is_shutting_down_outside_isr =
            cx.is_shutting_down && !registration.isr.contains(&cx.broker_id);
        if is_shutting_down_outside_isr || registration.leader_id.is_none() {
            self.set_fetch_state(FetchState::Stopped, cx);
        } else if is_new_epoch {
            // A follower whose log has leader epochs truncates only when its leader reports a
            // diverging epoch, because the follower's high watermark may be below the committed
            // offset (KIP-101).
            let log = &self.log;
            if log.epochs().latest().is_none() && log.high_watermark() < log.end_offset() {
                let Self { key, leader_epoch, .. } = *self;
                cx.effects.push(QueuedEffect::TruncateToHighWatermark { key, leader_epoch });
                self.set_fetch_state(FetchState::AwaitingHost, cx);
            } else {
                self.set_fetch_state(FetchState::Ready, cx);
            }
        }
    }

    const fn set_epochs(&mut self, registration: &Registration<'_>) {
        self.leader_id = registration.leader_id;
        self.leader_epoch = registration.leader_epoch;
        self.partition_epoch = registration.partition_epoch;
    }

    /// Sets a leader's replicas. `replicas` must be sorted. Existing followers keep their state.
    fn set_replicas(&mut self, replicas: &[i32], cx: &mut Context) {
        let Role::Leader(leader) = &mut self.role else { return };
        let local_id = cx.broker_id;
        let ids = replicas.iter().copied().filter(|id| *id != local_id);
        if ids.clone().eq(leader.followers.iter().map(RemoteReplica::id)) {
            return;
        }
        let followers = ids.map(|id| {
            let existing = leader.follower_index(id).and_then(|index| leader.followers.get(index));
            existing
                .copied()
                .unwrap_or_else(|| RemoteReplica::new(id, cx.brokers.find_or_insert(id)))
        });
        leader.followers = followers.collect();
        self.track_changes(&mut cx.effects, |_, changes| changes.leadership = true);
    }
}
