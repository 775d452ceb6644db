//! The periodic check that removes lagging followers from the ISR. Kafka: `maybeShrinkIsr`.

use super::manager::ReplicaManager;
use super::replica::RemoteReplica;
use super::state::PartitionKey;
use crate::time::Monotonic;
use alloc::vec::Vec;
use core::mem;

/// The partitions that the next lag check examines (the *watched* partitions), and its deadline.
///
/// Checks run at fixed intervals, not at each follower's exact deadline. While the ISR is smaller
/// than `min.insync.replicas`, the high watermark does not advance. A follower that reaches the
/// high watermark then joins the ISR, even if it is out of sync (KAFKA-19996). With exact
/// deadlines, it would join and leave the ISR as fast as the controller responds.
#[derive(Debug)]
pub(super) struct LagCheck {
    start_time: Monotonic,
    interval_ms: i64,
    /// `None` while no partition is watched.
    deadline: Option<Monotonic>,
    /// A partition stays in the list until the next check, so that fetches never have to remove it.
    watched_partitions: Vec<PartitionKey>,
    /// An empty list, swapped with `watched_partitions` at each check to reuse its allocation.
    spare_buffer: Vec<PartitionKey>,
}

impl LagCheck {
    pub(super) const fn new(max_lag_ms: i64, start_time: Monotonic) -> Self {
        let interval_ms = max_lag_ms / 2;
        Self {
            start_time,
            interval_ms,
            deadline: None,
            watched_partitions: Vec::new(),
            spare_buffer: Vec::new(),
        }
    }

    pub(super) fn watch(&mut self, key: PartitionKey, now: Monotonic) {
        self.watched_partitions.push(key);
        self.deadline.get_or_insert_with(|| {
            let elapsed = now.millis_since(self.start_time);
            let previous = self.start_time.saturating_add(elapsed - elapsed % self.interval_ms);
            previous.saturating_add(self.interval_ms)
        });
    }

    pub(super) const fn deadline(&self) -> Option<Monotonic> {
        self.deadline
    }

    pub(super) fn watched_partitions(&self) -> &[PartitionKey] {
        &self.watched_partitions
    }
}

impl ReplicaManager {
    pub(super) fn run_lag_check(&mut self, now: Monotonic) {
        let check = &mut self.cx.lag_check;
        check.deadline = None;
        let mut watched_partitions =
            mem::replace(&mut check.watched_partitions, mem::take(&mut check.spare_buffer));
        let max_lag_ms = self.cx.config.replica_lag_time_max_ms;
        for key in watched_partitions.drain(..) {
            let Some(partition) = self.partitions.get_mut(key) else { continue };
            partition.is_in_lag_check = false;
            let end_offset = partition.log.end_offset();
            let is_in_sync =
                |it: &RemoteReplica| it.is_in_isr && it.is_caught_up(end_offset, max_lag_ms, now);
            if partition.followers().iter().any(|it| it.is_in_isr && !is_in_sync(it)) {
                partition.propose_isr(is_in_sync, &mut self.cx, now);
            }
            partition.update_watermarks(&mut self.cx, now);
        }
        self.cx.lag_check.spare_buffer = watched_partitions;
    }
}
