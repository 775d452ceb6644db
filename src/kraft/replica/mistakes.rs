//! Warnings of the calls that the host of a replica leaves out.
//!
//! An event has the field `host_must` if only a mistake explains it. It has the field `waits_for` if
//! slow I/O looks the same, and is then logged only until the host has made that call once.

use super::Replica;
use crate::events::{HostCall, warn};
use crate::kraft::effect::ReplicaEffect;
use crate::kraft::voters::VoterNode;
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
    ScheduleAppend,
    /// A `flushed` with the end offset of its effect.
    FlushedToEnd,
    /// The leader's host reads the bytes that a `Reply` asks for.
    ReadForReply,
    /// The config has a listener at which the voters have an address.
    ConfigureListener,
    /// The config of a voter has `can_become_voter`.
    ConfigureVoter,
}

impl HostCall for Call {
    fn index(self) -> u8 {
        self as u8
    }
}

impl Replica {
    /// Warns if the host keeps leaving out a call, or if the replica fails to become a voter. O(1).
    #[inline]
    pub(super) fn check_host_calls(&mut self, now: Monotonic) {
        if self.host_calls.is_due(now) {
            let missing = self.missing_call(now);
            self.report_check.has_unusable_response = false;
            self.host_calls.record(missing, now).inspect(|it| it.warn());
            self.check_voter_status(now);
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
        let never_made = awaited.find(|call| self.host_calls.was_never_made(*call));
        never_made.or_else(|| self.cause_of_stall()).or(timeout)
    }

    /// What keeps the replica from making progress, though its host reports all kinds of effects.
    fn cause_of_stall(&self) -> Option<Call> {
        let waits_for_flush = self.waits_for().any(|it| matches!(it, ReplicaEffect::Flush { .. }));
        if waits_for_flush && self.report_check.unreported_flushes == 0 {
            return Some(Call::FlushedToEnd);
        }
        if self.leader_state.as_ref().is_some_and(|it| it.accumulator.has_unscheduled_records()) {
            return Some(Call::ScheduleAppend);
        }
        if self.report_check.has_unusable_response {
            return Some(Call::ReadForReply);
        }
        if !self.config.can_become_voter && !self.is_observer() {
            return Some(Call::ConfigureVoter);
        }
        let local_id = self.config.quorum.local_id;
        let mut peers = self.control_log.voters().iter().filter(|it| Some(it.key.id) != local_id);
        let is_unreachable = |peer: &VoterNode| peer.endpoints.get(&self.config.listener).is_none();
        // A replica that only observes gets its leader's address from the responses.
        (self.config.may_vote() && peers.any(is_unreachable)).then_some(Call::ConfigureListener)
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
            Self::ScheduleAppend => {
                return warn!(
                    host_must = "Replica::schedule_append",
                    "the host has prepared records and does not schedule them, so neither they nor \
                     any later record is written"
                );
            }
            Self::FlushedToEnd => {
                return warn!(
                    host_must = "Replica::flushed",
                    "the host has reported a flush below the end offset of its effect, which is \
                     exclusive, so the last records are not committed"
                );
            }
            Self::ReadForReply => {
                return warn!(
                    host_must = "ReplicaEffect::Reply",
                    "the leader's responses keep lacking the requested bytes: its host reads from \
                     a wrong offset, or has deleted records without `Replica::delete_before`"
                );
            }
            Self::ConfigureListener => {
                return warn!(
                    host_must = "ReplicaConfig::listener",
                    "a voter has no endpoint for this replica's listener, and so gets no request \
                     for a vote. The listener names of stored voters are in upper case"
                );
            }
            Self::ConfigureVoter => {
                return warn!(
                    host_must = "ReplicaConfig::can_become_voter",
                    "the replica is a voter although its config rules that out, so committed \
                     records can be lost if it keeps no durable log. Remove it from the voters"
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
