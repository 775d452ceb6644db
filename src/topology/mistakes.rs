//! Warnings of the calls that the host of a topology manager leaves out, or makes too early.
//!
//! An event has the field `host_must` if only a mistake explains it. It has the field `waits_for` if
//! slow I/O looks the same, and is then logged only until the host has made that call once.

use super::manager::TopologyManager;
use super::operation::OperationKind;
use super::requests::Heartbeat;
use super::stored_epoch::{Groups, StoredEpoch};
use crate::events::{HostCall, warn};
use crate::time::Monotonic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Loaded,
    PollEffect,
    Written,
    SetEnded,
    DeleteEnded,
    HandleTimeout,
}

impl HostCall for Call {
    fn index(self) -> u8 {
        self as u8
    }
}

impl TopologyManager {
    /// Warns if the host keeps leaving out a call. O(log operations).
    #[inline]
    pub(super) fn check_host_calls(&mut self, now: Monotonic) {
        if self.host_calls.is_due(now) {
            let missing = self.missing_call(now);
            self.host_calls.record(missing, now).inspect(|it| it.warn());
        }
    }

    /// Like `check_host_calls`, within `handle_timeout`: the deadline that has passed is no miss.
    pub(super) fn check_host_calls_in_timeout(&mut self, now: Monotonic) {
        self.host_calls.made(Call::HandleTimeout);
        if self.host_calls.is_due(now) {
            let missing = self.missing_call(now).filter(|call| *call != Call::HandleTimeout);
            self.host_calls.record(missing, now).inspect(|it| it.warn());
        }
    }

    /// Handles a heartbeat while the manager is not active.
    pub(super) fn check_loaded(&mut self, heartbeat: &Heartbeat<'_>, now: Monotonic) {
        // A host that still loads the shard refuses heartbeats.
        let is_coordinator = heartbeat.error.is_none();
        let is_missing = self.config.has_plugin() && self.next_token.leader_epoch() < 0;
        if is_coordinator && is_missing && self.host_calls.is_due(now) {
            self.host_calls.record(Some(Call::Loaded), now).inspect(|it| it.warn());
        }
    }

    /// Warns if the host has reported a group's barrier as committed, and its own view differs. The
    /// group is locked, so no later record can have replaced the barrier.
    pub(super) fn check_barrier(&mut self, group_id: &str, groups: &impl Groups, now: Monotonic) {
        let stored = groups.committed(group_id).map(|group| group.belief.stored);
        if stored != Some(StoredEpoch::Uncertain) && self.barrier_warning.is_due(now) {
            warn!(
                host_must = "call TopologyManager::written after the commit",
                group = group_id,
                ?stored,
                "the host has reported a barrier as committed, but the committed state of the group \
                 lacks it, so a crash can lose its topology description or leave it in the plugin"
            );
        }
    }

    #[cold]
    fn missing_call(&self, now: Monotonic) -> Option<Call> {
        let poll = (!self.effects.is_empty()).then_some(Call::PollEffect);
        let result = self.operations.values().next().map(|oldest| match oldest.kind {
            _ if oldest.pending_call_count() == 0 => Call::Written,
            OperationKind::Push(_) => Call::SetEnded,
            _ => Call::DeleteEnded,
        });
        // A deadline has just passed in many calls of a correct host, so this comes last.
        let is_overdue = self.next_deadline().is_some_and(|deadline| deadline <= now);
        let timeout = is_overdue.then_some(Call::HandleTimeout);
        let mut awaited = poll.into_iter().chain(result);
        awaited.find(|call| self.host_calls.was_never_made(*call)).or(timeout)
    }
}

impl Call {
    #[cold]
    fn warn(self) {
        let waits_for = match self {
            Self::Loaded => {
                return warn!(
                    host_must = "TopologyManager::loaded",
                    "the host serves streams groups and has not reported the load of their shard, \
                     so no topology description is stored or deleted"
                );
            }
            Self::PollEffect => {
                return warn!(
                    host_must = "TopologyManager::poll_effect",
                    "the host has never polled the topology manager, so its requests get no response"
                );
            }
            Self::HandleTimeout => {
                return warn!(
                    host_must = "TopologyManager::handle_timeout",
                    "a deadline of the topology manager has passed and the host does not handle it, \
                     so plugin calls do not time out and empty groups do not expire"
                );
            }
            Self::Written => "TopologyManager::written",
            Self::SetEnded => "TopologyManager::set_ended",
            Self::DeleteEnded => "TopologyManager::delete_ended",
        };
        warn!(
            waits_for,
            "the topology manager has never got the result of one kind of effect: either the log \
             or the plugin is slow, or the host does not report it"
        );
    }
}
