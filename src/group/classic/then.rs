//! What follows in classic groups when the log has replicated a decision, or has not.

use alloc::boxed::Box;

use super::error::ClassicGroupError;
use super::group::ClassicGroupMut;
use super::join::Return;
use super::request::JoinAnswer;
use crate::error_code::ErrorCode;
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEffect, GroupEnv, GroupKey};
use crate::group::journal::WriteFailure;
use crate::request_id::RequestId;

/// What follows when all that was written up to a decision is replicated, or when that has failed.
#[derive(Clone, Debug)]
pub(in crate::group) enum ClassicEvent {
    /// A request waits for its group. Only a failure concerns it, or the commit of a downgrade.
    Awaiting { group: GroupKey, seat: u32, request: RequestId },
    /// A static member has rejoined.
    Returned(GroupKey, Box<Return>),
    /// The leader of a generation has assigned.
    Assigned { group: GroupKey, generation: i32 },
}

impl ClassicEvent {
    const fn group(&self) -> GroupKey {
        match self {
            Self::Awaiting { group, .. }
            | Self::Returned(group, _)
            | Self::Assigned { group, .. } => *group,
        }
    }
}

impl GroupCoordinator {
    /// Goes on with a decision of a classic group. A group that has another type by now, or is
    /// another one of the same name, has responded to its requests.
    pub(in crate::group) fn complete_classic(
        &mut self,
        then: ClassicEvent,
        result: Result<(), WriteFailure>,
        env: &mut GroupEnv<'_>,
    ) {
        let Some(mut handle) = self.classic_at(then.group(), env) else { return };
        match (then, result.map_err(WriteFailure::code)) {
            (ClassicEvent::Awaiting { .. }, Ok(())) if handle.group.downgrade.is_none() => {}
            (ClassicEvent::Awaiting { .. }, Ok(())) => handle.try_complete(),
            (ClassicEvent::Awaiting { seat, request, .. }, Err(code)) => {
                handle.fail_parked(seat, request, code);
            }
            (ClassicEvent::Returned(_, it), result) => handle.returned(*it, result),
            (ClassicEvent::Assigned { generation, .. }, _) => {
                let is_stable = handle.assigned(generation, result);
                self.stats.generations += u64::from(is_stable);
            }
        }
        self.defer_operation(None, env);
    }
}

impl ClassicGroupMut<'_> {
    /// The log has not replicated in time what was written before a request, or has refused it. The
    /// request gets an error, and still counts as waiting: its member has joined, or has synced.
    fn fail_parked(&mut self, seat: u32, request: RequestId, code: ErrorCode) {
        let Some(member) = self.group.members.member(seat) else { return };
        let error = ClassicGroupError::Coordinator { code };
        let is_it =
            |parked: &super::members::Awaiting| parked.request == request && !parked.is_answered;
        let answer = if let Some(mut parked) = member.join().filter(is_it) {
            parked.is_answered = true;
            self.group.members.set_join(seat, Some(parked));
            GroupAnswer::Join(JoinAnswer::refused(error, None))
        } else if let Some(mut parked) = member.sync().filter(is_it) {
            parked.is_answered = true;
            self.group.members.set_sync(seat, Some(parked));
            GroupAnswer::Sync(Err(error))
        } else {
            return;
        };
        self.effects.push_back(GroupEffect::Answer { request, answer });
    }
}
