//! The leader's state, its high watermark, and the requests that wait for a watermark.

use super::brokers::Brokers;
use super::manager::{Context, ReplicaManager};
use super::purgatory::{DelayedOperation, DelayedOperationKind, WaitList};
use super::replica::RemoteReplica;
use super::state::{Partition, PartitionKey, Role};
use crate::error_code::ErrorCode;
use crate::time::Monotonic;
use alloc::boxed::Box;

#[derive(Debug)]
pub(super) struct LeaderState {
    /// The log end offset when the leader epoch began.
    pub(super) epoch_start_offset: i64,
    /// The other replicas, by ascending id.
    pub(super) followers: Box<[RemoteReplica]>,
    pub(super) has_pending_isr_change: bool,
    /// The first offset that waits for the host's sync, or `i64::MAX`.
    first_unsynced_offset: i64,
    delayed_produces: WaitList,
    delayed_deletes: WaitList,
}

impl LeaderState {
    pub(super) fn new() -> Self {
        Self {
            epoch_start_offset: 0,
            followers: Box::default(),
            has_pending_isr_change: false,
            first_unsynced_offset: i64::MAX,
            delayed_produces: WaitList::EMPTY,
            delayed_deletes: WaitList::EMPTY,
        }
    }

    /// Clears the pending ISR change, once it is known whether the controller applied it.
    pub(super) fn clear_pending_isr_change(&mut self) {
        self.has_pending_isr_change = false;
        for follower in &mut self.followers {
            follower.is_joining_isr = false;
        }
    }

    /// Fails all delayed operations.
    ///
    /// Deviation: Kafka lets a `DeleteRecords` request time out when the broker loses leadership or
    /// the topic is deleted.
    pub(super) fn fail_delayed_operations(&mut self, error: ErrorCode, cx: &mut Context) {
        for list in [&mut self.delayed_produces, &mut self.delayed_deletes] {
            while let Some(operation) = cx.purgatory.pop_satisfied(list, i64::MAX) {
                cx.effects.push(operation.complete(error, -1));
            }
        }
    }

    /// The index of a follower in `followers`.
    #[inline]
    pub(super) fn follower_index(&self, replica_id: i32) -> Option<usize> {
        self.followers.binary_search_by_key(&replica_id, RemoteReplica::id).ok()
    }

    /// Whether the ISR is smaller than `min.insync.replicas`, capped at the number of replicas.
    #[inline]
    pub(super) fn is_under_min_isr(&self, min_insync_replicas: u32) -> bool {
        let isr_size = 1 + self.followers.iter().filter(|follower| follower.is_in_isr).count();
        isr_size < (min_insync_replicas as usize).min(1 + self.followers.len())
    }

    /// The smallest log start offset of the live replicas, in the ISR or not.
    pub(super) fn low_watermark(&self, log_start_offset: i64, brokers: &Brokers) -> i64 {
        let is_alive = |it: &&RemoteReplica| brokers.get(it.broker).alive_epoch.is_some();
        let followers = self.followers.iter().filter(is_alive);
        followers.map(RemoteReplica::log_start_offset).fold(log_start_offset, i64::min)
    }

    /// The smallest log end offset of the replicas that the high watermark waits for.
    ///
    /// These replicas are the maximal ISR, and the caught-up followers that are eligible to join
    /// the ISR. If the high watermark did not wait for such a follower, the follower might never
    /// reach it.
    #[inline]
    fn replicated_offset(&self, log_end_offset: i64, cx: &Context, now: Monotonic) -> i64 {
        let max_lag_ms = cx.config.replica_lag_time_max_ms;
        let followers = self.followers.iter().filter(|follower| {
            follower.is_in_maximal_isr()
                || follower.is_caught_up(log_end_offset, max_lag_ms, now)
                    && follower.is_isr_eligible(cx.brokers.get(follower.broker))
        });
        followers.map(RemoteReplica::log_end_offset).fold(log_end_offset, i64::min)
    }

    fn wait_list(&mut self, kind: DelayedOperationKind) -> &mut WaitList {
        match kind {
            DelayedOperationKind::Produce { .. } => &mut self.delayed_produces,
            DelayedOperationKind::DeleteRecords { .. } => &mut self.delayed_deletes,
        }
    }
}

impl Partition {
    /// Whether this leader's high watermark is [held](ReplicaManager::hold_high_watermark).
    pub(crate) fn awaits_sync(&self) -> bool {
        self.leader().is_some_and(|it| it.first_unsynced_offset != i64::MAX)
    }

    /// Advances a leader's high watermark, completes the delayed operations that the high or low
    /// watermark now satisfies, and adds the partition to the next lag check (Kafka:
    /// `maybeShrinkIsr`) if necessary.
    ///
    /// Deviation: this runs after every event that can move a watermark. Kafka does not recompute
    /// the high watermark when `min.insync.replicas` is lowered, an ISR change is rejected, or a
    /// follower outside the ISR is fenced or falls behind, so that waiting writes time out.
    pub(super) fn update_watermarks(&mut self, cx: &mut Context, now: Monotonic) {
        let Some(leader) = self.leader() else { return };
        let (start_offset, end_offset) = (self.log.start_offset(), self.log.end_offset());
        let can_commit = !leader.is_under_min_isr(self.min_insync_replicas);
        let replicated_offset =
            leader.replicated_offset(end_offset, cx, now).min(leader.first_unsynced_offset);
        if can_commit && replicated_offset > self.log.high_watermark() {
            self.track_changes(&mut cx.effects, |log, changes| {
                log.set_high_watermark(replicated_offset, changes);
            });
        }

        let Role::Leader(leader) = &mut self.role else { return };
        let high_watermark = self.log.high_watermark();
        cx.complete_satisfied(&mut leader.delayed_produces, high_watermark);
        if !leader.delayed_deletes.is_empty() {
            let low_watermark = leader.low_watermark(start_offset, &cx.brokers);
            cx.complete_satisfied(&mut leader.delayed_deletes, low_watermark);
        }

        // The lag check includes the partition only if elapsed time or a change of a broker's state
        // can affect the partition.
        let is_behind = |it: &RemoteReplica| it.is_in_isr && it.log_end_offset != end_offset;
        if !self.is_in_lag_check
            && (can_commit && high_watermark < end_offset
                || leader.followers.iter().any(is_behind)
                || !leader.delayed_deletes.is_empty())
        {
            self.is_in_lag_check = true;
            cx.lag_check.watch(self.key, now);
        }
    }
}

impl Context {
    #[inline]
    fn complete_satisfied(&mut self, list: &mut WaitList, watermark: i64) {
        while let Some(operation) = self.purgatory.pop_satisfied(list, watermark) {
            self.effects.push(operation.complete(ErrorCode::None, watermark));
        }
    }
}

impl ReplicaManager {
    /// Keeps a leader's high watermark from passing `offset`, or with `None` lets it go.
    pub(crate) fn hold_high_watermark(
        &mut self,
        key: PartitionKey,
        offset: Option<i64>,
        now: Monotonic,
    ) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        let Role::Leader(leader) = &mut partition.role else { return };
        leader.first_unsynced_offset = offset.unwrap_or(i64::MAX);
        partition.update_watermarks(&mut self.cx, now);
    }

    /// Responds with `REQUEST_TIMED_OUT` to all that waits for a leader's watermarks.
    pub(crate) fn time_out_operations(&mut self, key: PartitionKey) {
        if let Some(Role::Leader(leader)) = self.partitions.get_mut(key).map(|it| &mut it.role) {
            leader.fail_delayed_operations(ErrorCode::RequestTimedOut, &mut self.cx);
        }
    }

    /// Puts a leader's operation into the purgatory for at most `timeout_ms`, and updates the
    /// partition's watermarks.
    pub(super) fn delay_operation(
        &mut self,
        operation: DelayedOperation,
        timeout_ms: i32,
        now: Monotonic,
    ) {
        let Some(partition) = self.partitions.get_mut(operation.key) else { return };
        // A timeout cannot take the batch back, so its retry would only add to the disk's load.
        let is_produce = matches!(operation.kind, DelayedOperationKind::Produce { .. });
        let timeout_ms = if is_produce && partition.awaits_sync() { i32::MAX } else { timeout_ms };
        if let Role::Leader(leader) = &mut partition.role {
            let deadline = now.saturating_add(i64::from(timeout_ms));
            self.cx.purgatory.insert(leader.wait_list(operation.kind), operation, deadline);
        }
        partition.update_watermarks(&mut self.cx, now);
        if timeout_ms <= 0 {
            self.expire_delayed_operations(now);
        }
    }

    /// Times out the delayed operations whose deadlines are at or before `until`.
    pub(super) fn expire_delayed_operations(&mut self, until: Monotonic) {
        while let Some((deadline, DelayedOperation { key, kind, .. })) =
            self.cx.purgatory.earliest()
            && deadline <= until
        {
            let role = self.partitions.get_mut(key).map(|partition| &mut partition.role);
            let Some(Role::Leader(leader)) = role else {
                unreachable!("a leader fails its delayed operations when it resigns")
            };
            if let Some(operation) = self.cx.purgatory.pop_earliest(leader.wait_list(kind)) {
                self.cx.effects.push(operation.complete(ErrorCode::RequestTimedOut, -1));
            }
        }
    }
}
