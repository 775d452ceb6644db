//! Warnings of the calls that the host of a replica leaves out.
//!
//! An event has the field `host_must` if only a mistake explains it. It has the field `waits_for` if
//! slow I/O looks the same, and is then logged only until the host has made that call once.

use super::Replica;
use crate::events::{HostCall, warn};
use crate::kraft::effect::ReplicaEffect;
use crate::time::Monotonic;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    PollEffect,
    Flushed,
    Truncated,
    SnapshotInstalled,
    Applied,
    HandleResponse,
    HandleTimeout,
}

impl HostCall for Call {
    fn index(self) -> u8 {
        self as u8
    }
}

impl Replica {
    /// Warns if the host keeps leaving out a call. O(1).
    #[inline]
    pub(super) fn check_host_calls(&mut self, now: Monotonic) {
        if self.host_calls.is_due(now) {
            let missing = self.missing_call(now);
            self.host_calls.record(missing, now).inspect(|it| it.warn());
        }
    }

    #[cold]
    fn missing_call(&self, now: Monotonic) -> Option<Call> {
        let poll = (!self.effects.is_empty()).then_some(Call::PollEffect);
        let completions = self.waits_for().map(|effect| match effect {
            ReplicaEffect::Flush { .. } => Call::Flushed,
            ReplicaEffect::Truncate { .. } => Call::Truncated,
            ReplicaEffect::InstallSnapshot(_) => Call::SnapshotInstalled,
            _ => Call::Applied,
        });
        let response = self.connections.has_sent().then_some(Call::HandleResponse);
        let mut awaited = poll.into_iter().chain(completions).chain(response);
        // A deadline has just passed in many calls of a correct host, so this comes last.
        let is_overdue = self.next_deadline().is_some_and(|deadline| deadline <= now);
        let timeout = is_overdue.then_some(Call::HandleTimeout);
        awaited.find(|call| self.host_calls.was_never_made(*call)).or(timeout)
    }
}

impl Call {
    #[cold]
    fn warn(self) {
        let waits_for = match self {
            Self::PollEffect => {
                return warn!(
                    host_must = "Replica::poll_effect",
                    "the host has never polled the replica, so it sends and stores nothing"
                );
            }
            Self::HandleTimeout => {
                return warn!(
                    host_must = "Replica::handle_timeout",
                    "a deadline of the replica has passed and the host does not handle it, so the \
                     replica does not fetch, append or start an election"
                );
            }
            Self::Flushed => "Replica::flushed",
            Self::Truncated => "Replica::truncated",
            Self::SnapshotInstalled => "Replica::snapshot_installed",
            Self::Applied => "Replica::applied",
            Self::HandleResponse => "Replica::handle_response",
        };
        warn!(
            waits_for,
            "the replica has never got the result of one kind of effect: either that I/O is slow, \
             or the host does not report it"
        );
    }
}
