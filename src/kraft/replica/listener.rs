//! Delivery of committed records and leader changes to the host's state machine.

use super::mistakes::Call;
use super::{Fatal, Replica};
use crate::kraft::effect::ReplicaEffect;
use crate::kraft::epoch::EpochState;
use crate::kraft::log::OffsetAndEpoch;
use crate::random::Random;
use crate::time::Monotonic;

/// What the state machine has to apply. It is much smaller than its effect.
#[derive(Clone, Copy, Debug)]
enum Delivery {
    Records { from: i64, to: i64 },
    Snapshot(OffsetAndEpoch),
}

impl Delivery {
    const fn effect(self) -> ReplicaEffect {
        match self {
            Self::Records { from, to } => ReplicaEffect::Deliver { from, to },
            Self::Snapshot(snapshot) => ReplicaEffect::LoadSnapshot(snapshot),
        }
    }
}

/// Tracks the records and leader changes that were delivered to the state machine. Kafka:
/// `ListenerContext`.
#[derive(Clone, Debug)]
pub(super) struct ListenerContext {
    /// The next offset to deliver; `None` if the state machine has applied nothing, not even the
    /// bootstrap checkpoint.
    next_offset: Option<i64>,
    /// The last delivery, until the state machine has applied it.
    pending_delivery: Option<Delivery>,
    /// The leader id and epoch of the last `LeaderChanged` notification.
    last_notified: (Option<i32>, i32),
    /// Whether notifications are enabled. The first `notify_state_machine` call enables them.
    is_listening: bool,
}

impl ListenerContext {
    pub(super) const fn new() -> Self {
        Self {
            next_offset: None,
            pending_delivery: None,
            last_notified: (None, 0),
            is_listening: false,
        }
    }

    /// The delivery that the state machine has not applied yet.
    pub(super) fn pending_delivery(&self) -> Option<ReplicaEffect> {
        self.pending_delivery.map(Delivery::effect)
    }

    /// The offset below which the state machine has applied all records.
    pub(super) fn applied_offset(&self) -> i64 {
        self.next_offset.unwrap_or(0)
    }

    /// The end offset of the last delivery.
    pub(super) fn delivered_offset(&self) -> i64 {
        match self.pending_delivery {
            Some(Delivery::Records { to, .. }) => to,
            Some(Delivery::Snapshot(snapshot)) => snapshot.offset,
            None => self.applied_offset(),
        }
    }
}

impl Replica {
    /// Reports that the state machine has applied the last `Deliver` or `LoadSnapshot` effect.
    /// `next_offset` is the first offset that it has not applied: the `to` of a `Deliver`, or the
    /// offset of a snapshot.
    ///
    /// After a lower offset, the rest is delivered again. After a higher one, the records in between
    /// are never delivered, and the replica logs a warning. So a state machine that is durable, and
    /// is ahead after a restart, skips what it has and reports the end of the effect.
    pub fn applied(&mut self, next_offset: i64, random: &mut dyn Random, now: Monotonic) {
        self.host_calls.made(Call::Applied);
        self.run_handler(now, random, |replica, _| {
            replica.check_applied(next_offset, now);
            let listener = &mut replica.listener_context;
            listener.next_offset = listener.next_offset.max(Some(next_offset));
            listener.pending_delivery = None;
            replica.notify_state_machine()
        });
    }

    /// Delivers committed records to the state machine, and notifies it of leader changes.
    pub(super) fn notify_state_machine(&mut self) -> Result<(), Fatal> {
        self.listener_context.is_listening = true;
        // A leader that was just elected or has resigned reports no high watermark to others, but
        // committed records stay committed. `Deviation:` Kafka's state machine waits in that case,
        // although the records could be delivered.
        let committed = self.log.high_watermark();
        let committed = (committed > self.log.start_offset()).then_some(committed);
        if let Some(high_watermark) = committed.or_else(|| self.quorum.state().high_watermark()) {
            self.deliver(high_watermark)?;
        }
        self.notify_leader_change();
        Ok(())
    }

    fn deliver(&mut self, high_watermark: i64) -> Result<(), Fatal> {
        // The host may already have deleted the log that a snapshot replaces.
        let is_installing =
            matches!(self.pending_log_change, Some(ReplicaEffect::InstallSnapshot(_)));
        if self.listener_context.pending_delivery.is_some() || is_installing {
            return Ok(());
        }
        let log_start_offset = self.log.start_offset();
        let next_offset = self.listener_context.next_offset;
        if next_offset.is_none_or(|next_offset| next_offset < log_start_offset)
            && let Some(snapshot) = self.log.latest_snapshot()
        {
            self.queue_delivery(Delivery::Snapshot(snapshot));
            return Ok(());
        }
        let from = next_offset.unwrap_or(0);
        self.listener_context.next_offset = Some(from);
        if from < log_start_offset {
            return Err(Fatal::SnapshotMissing { offset: from });
        }
        if from < high_watermark {
            self.queue_delivery(Delivery::Records { from, to: high_watermark });
        }
        Ok(())
    }

    fn queue_delivery(&mut self, delivery: Delivery) {
        self.listener_context.pending_delivery = Some(delivery);
        self.push_effect(delivery.effect());
    }

    /// Notifies the state machine of a new leader. If this replica is the leader, the notification
    /// waits until the state machine has applied all records of earlier epochs. If this replica
    /// resigns before that, its leadership is never announced.
    pub(super) fn notify_leader_change(&mut self) {
        let state = self.quorum.state();
        let (leader_id, epoch) = (state.leader_id(), state.epoch());
        let (last_leader_id, last_epoch) = self.listener_context.last_notified;
        let is_new = epoch > last_epoch || leader_id.is_some() && last_leader_id.is_none();
        if !is_new {
            return;
        }
        let may_notify = match state {
            EpochState::Resigned(_) => false,
            EpochState::Leader(leader) => self
                .listener_context
                .next_offset
                .is_some_and(|next| next > leader.epoch_start_offset()),
            _ => true,
        };
        if may_notify && self.listener_context.is_listening {
            self.listener_context.last_notified = (leader_id, epoch);
            self.push_effect(ReplicaEffect::LeaderChanged { leader_id, epoch });
        }
    }
}
