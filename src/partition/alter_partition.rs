//! ISR changes, which the leader proposes and the controller decides (KIP-497).
//!
//! Kafka: `DefaultAlterPartitionManager`, and `Partition.submitAlterPartition`.

use super::brokers::Brokers;
use super::manager::{Context, ReplicaManager};
use super::replica::RemoteReplica;
use super::state::{Partition, Role};
use crate::error_code::ErrorCode;
use crate::events::{debug, info};
use crate::request_id::RequestId;
use crate::sort::{sort, sort_by_key};
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

/// The backoff after a top-level error of an `AlterPartition` request.
const RETRY_BACKOFF_MS: i64 = 50;

/// An `AlterPartition` request. At most one is in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields")]
pub struct AlterPartitionRequest {
    /// Identifies the request when its response or its error is handled.
    pub id: RequestId,
    /// This broker's id.
    pub broker_id: i32,
    /// This broker's current epoch.
    pub broker_epoch: i64,
    /// The proposals, by ascending topic id and partition.
    pub partitions: Vec<IsrProposal>,
}

/// The ISR that a leader proposes for a partition. Its leader recovery state is always `RECOVERED`
/// (KIP-704).
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields")]
pub struct IsrProposal {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The leader epoch in which the proposal was made.
    pub leader_epoch: i32,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: i32,
    /// The new ISR, by ascending broker id.
    pub isr: Vec<IsrMember>,
}

/// A member of a proposed ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields")]
pub struct IsrMember {
    /// The broker id.
    pub broker_id: i32,
    /// The broker epoch of the follower's last fetch, or -1. The controller uses it to reject a
    /// follower that has restarted since that fetch, and so may have lost data (KIP-903).
    pub broker_epoch: i64,
}

/// The ISR and epochs of a partition after the controller has accepted its `AlterPartition`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct AcceptedIsr {
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The partition epoch.
    pub partition_epoch: i32,
    /// The ISR, in any order.
    pub isr: Vec<i32>,
}

/// The proposals that have no response yet, at most one for each partition.
///
/// A proposal stays here even if its partition changes role or is removed, and blocks newer
/// proposals. So if a partition has both a pending ISR change and an entry here, they are the same
/// proposal.
#[derive(Debug)]
pub(super) struct AlterPartitionQueue {
    proposals: BTreeMap<TopicIdPartition, QueuedProposal>,
    in_flight: Option<RequestId>,
    last_request_id: u64,
    retry_at: Option<Monotonic>,
}

#[derive(Debug)]
struct QueuedProposal {
    proposal: IsrProposal,
    /// The last request that contained the proposal.
    request_id: Option<RequestId>,
}

impl AlterPartitionQueue {
    /// Creates an empty queue whose requests have the ids after `last_request_id`.
    pub(super) const fn new(last_request_id: u64) -> Self {
        Self { proposals: BTreeMap::new(), in_flight: None, last_request_id, retry_at: None }
    }

    pub(super) fn poll_request(
        &mut self,
        broker_id: i32,
        broker_epoch: i64,
    ) -> Option<AlterPartitionRequest> {
        if self.proposals.is_empty() || self.in_flight.is_some() || self.retry_at.is_some() {
            return None;
        }
        self.last_request_id = self.last_request_id.wrapping_add(1);
        let id = RequestId(self.last_request_id);
        self.in_flight = Some(id);
        let partitions = self.proposals.values_mut().map(|queued| {
            queued.request_id = Some(id);
            queued.proposal.clone()
        });
        Some(AlterPartitionRequest {
            id,
            broker_id,
            broker_epoch,
            partitions: partitions.collect(),
        })
    }

    pub(super) fn handle_timeout(&mut self, now: Monotonic) {
        self.retry_at.take_if(|deadline| *deadline <= now);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.last_request_id);
    }

    pub(super) const fn deadline(&self) -> Option<Monotonic> {
        self.retry_at
    }
}

impl Partition {
    /// Proposes an ISR of the leader and the followers for which `is_included` returns true. Does
    /// nothing while an earlier proposal is pending: the next fetch or the next check for lagging
    /// followers retries.
    pub(super) fn propose_isr(
        &mut self,
        is_included: impl Fn(&RemoteReplica) -> bool,
        cx: &mut Context,
        now: Monotonic,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.has_pending_isr_change {
            return;
        }
        let Entry::Vacant(entry) = cx.alter_partition.proposals.entry(self.id) else { return };

        let mut isr = Vec::with_capacity(1 + leader.followers.len());
        isr.push(IsrMember { broker_id: cx.broker_id, broker_epoch: cx.broker_epoch });
        for follower in leader.followers.iter_mut().filter(|follower| is_included(follower)) {
            follower.is_joining_isr = !follower.is_in_isr;
            isr.push(IsrMember { broker_id: follower.id, broker_epoch: follower.broker_epoch });
        }
        sort_by_key(&mut isr, |member| member.broker_id);
        leader.has_pending_isr_change = true;

        let Self { id: partition, leader_epoch, partition_epoch, .. } = *self;
        let proposal = IsrProposal { partition, leader_epoch, partition_epoch, isr };
        self.log_proposal(&proposal, &cx.brokers, now);
        entry.insert(QueuedProposal { proposal, request_id: None });
        cx.alter_partition.retry_at = None;
    }

    /// Emits an event for each follower that a proposal adds or removes.
    fn log_proposal(&self, proposal: &IsrProposal, brokers: &Brokers, now: Monotonic) {
        let isr: Vec<_> = proposal.isr.iter().map(|member| member.broker_id).collect();
        let (topic, partition) = (&self.topic, self.id.partition);
        for follower in self.followers() {
            let replica_id = follower.id;
            if follower.is_joining_isr {
                info!(%topic, partition, ?isr, replica_id, "expanding the ISR");
            } else if follower.is_in_isr && !isr.contains(&replica_id) {
                info!(
                    %topic,
                    partition,
                    ?isr,
                    log_end_offset = self.log.end_offset(),
                    replica_id,
                    replica_log_end_offset = follower.log_end_offset,
                    ms_since_caught_up = follower.ms_since_caught_up(brokers.get(follower.broker), now),
                    "shrinking the ISR"
                );
            }
        }
    }

    /// Applies the controller's result for the pending ISR change. Returns whether to retry it.
    ///
    /// If the result does not show whether the controller applied the change, the change stays
    /// pending until a newer `PartitionRegistration` arrives. Meanwhile the high watermark keeps
    /// waiting for the maximal ISR.
    fn resolve_isr_change(
        &mut self,
        result: Result<AcceptedIsr, ErrorCode>,
        cx: &mut Context,
        now: Monotonic,
    ) -> bool {
        let error = match result {
            Ok(accepted) => {
                self.accept_isr(accepted, cx, now);
                return false;
            }
            Err(error) => error,
        };
        let (topic, partition) = (&self.topic, self.id.partition);
        if error == ErrorCode::NewLeaderElected {
            // The change has completed a reassignment that removes this leader.
            debug!(%topic, partition, "the ISR change has elected another leader");
        } else {
            info!(%topic, partition, ?error, "ISR change failed");
        }
        cx.stats.failed_isr_updates += 1;
        match error {
            // Only these two errors prove that the controller applied neither this request nor an
            // earlier attempt.
            ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.clear_pending_isr_change();
                }
                self.update_watermarks(cx, now);
                false
            }
            ErrorCode::FencedLeaderEpoch
            | ErrorCode::InvalidUpdateVersion
            | ErrorCode::InvalidRequest
            | ErrorCode::NewLeaderElected
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId => false,
            _ => true,
        }
    }

    fn accept_isr(&mut self, accepted: AcceptedIsr, cx: &mut Context, now: Monotonic) {
        let AcceptedIsr { leader_epoch, partition_epoch, mut isr } = accepted;
        let Role::Leader(leader) = &mut self.role else { return };
        // The leader epoch differs if the change completed a reassignment.
        let is_current =
            leader_epoch == self.leader_epoch && partition_epoch >= self.partition_epoch;
        let is_replica = |id: &i32| *id == cx.broker_id || leader.follower_index(*id).is_some();
        if !(is_current && isr.contains(&cx.broker_id) && isr.iter().all(is_replica)) {
            let (topic, partition) = (&self.topic, self.id.partition);
            info!(%topic, partition, leader_epoch, partition_epoch, ?isr, "ISR ignored");
            cx.stats.failed_isr_updates += 1;
            return;
        }
        leader.clear_pending_isr_change();
        self.partition_epoch = partition_epoch;
        sort(&mut isr);
        let (has_expanded, has_shrunk) = self.set_isr(&isr, cx);
        cx.stats.isr_expands += u64::from(has_expanded);
        cx.stats.isr_shrinks += u64::from(has_shrunk);
        self.update_watermarks(cx, now);
    }

    /// Sets a leader's ISR. `isr` must be sorted. Returns whether the ISR has expanded, and whether
    /// it has shrunk.
    pub(super) fn set_isr(&mut self, isr: &[i32], cx: &mut Context) -> (bool, bool) {
        let (mut has_expanded, mut has_shrunk) = (false, false);
        if let Role::Leader(leader) = &mut self.role {
            for follower in &mut leader.followers {
                let is_in_isr = isr.binary_search(&follower.id).is_ok();
                has_expanded |= is_in_isr && !follower.is_in_isr;
                has_shrunk |= !is_in_isr && follower.is_in_isr;
                follower.is_in_isr = is_in_isr;
            }
        }
        if has_expanded || has_shrunk {
            info!(topic = %self.topic, partition = self.id.partition, ?isr, "ISR updated");
            self.track_changes(&mut cx.effects, |_, changes| changes.isr = true);
        }
        (has_expanded, has_shrunk)
    }
}

impl ReplicaManager {
    /// Handles an `AlterPartition` response without a top-level error.
    ///
    /// A partition that is missing from the response is retried. Partitions that were not in the
    /// request are ignored, and so is the response to a request that is no longer in flight. After
    /// `NOT_CONTROLLER`, rediscover the controller before the next request.
    ///
    /// O(log proposals + replicas) for each partition.
    pub fn handle_alter_partition_response(
        &mut self,
        request: RequestId,
        partitions: impl IntoIterator<Item = (TopicIdPartition, Result<AcceptedIsr, ErrorCode>)>,
        now: Monotonic,
    ) {
        if self.cx.alter_partition.in_flight.take_if(|id| *id == request).is_none() {
            return;
        }
        for (id, result) in partitions {
            let proposals = &mut self.cx.alter_partition.proposals;
            let Some(queued) = proposals.get_mut(&id) else { continue };
            if queued.request_id.take() != Some(request) {
                continue;
            }
            let key = self.partitions.find(id).map(Partition::key);
            let partition = key.and_then(|key| self.partitions.get_mut(key));
            let is_retried = partition
                .filter(|partition| partition.has_pending_isr_change())
                .is_some_and(|partition| partition.resolve_isr_change(result, &mut self.cx, now));
            if !is_retried {
                self.cx.alter_partition.proposals.remove(&id);
            }
        }
    }

    /// Handles an `AlterPartition` request that got a top-level error or no response. Its proposals
    /// are retried after 50 ms, or with the next new proposal. O(1).
    ///
    /// Close the connection before reporting a timeout: the request must not reach the controller
    /// after its retry.
    pub fn handle_alter_partition_error(&mut self, request: RequestId, now: Monotonic) {
        let queue = &mut self.cx.alter_partition;
        if queue.in_flight.take_if(|id| *id == request).is_some() {
            queue.retry_at = Some(now.saturating_add(RETRY_BACKOFF_MS));
        }
    }
}
