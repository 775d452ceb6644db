//! What follows in classic groups when the log has replicated a decision, or has not.

use alloc::boxed::Box;

use super::error::ClassicGroupError;
use super::group::Turn;
use super::join::Return;
use super::request::JoinAnswer;
use crate::error_code::ErrorCode;
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEffect, GroupEnv, GroupKey};
use crate::group::journal::WriteFailure;
use crate::request_id::RequestId;

/// What follows when all that was written up to a decision is replicated, or when that has failed.
#[derive(Clone, Debug)]
pub(in crate::group) enum ClassicThen {
    /// A request waits for its group. Only a failure concerns it, or the commit of a downgrade.
    Parked { group: GroupKey, seat: u32, request: RequestId },
    /// A static member has rejoined.
    Returned(GroupKey, Box<Return>),
    /// The leader of a generation has assigned.
    Assigned { group: GroupKey, generation: i32 },
}

impl ClassicThen {
    const fn group(&self) -> GroupKey {
        match self {
            Self::Parked { group, .. }
            | Self::Returned(group, _)
            | Self::Assigned { group, .. } => *group,
        }
    }
}

impl GroupCoordinator {
    /// Goes on with a decision of a classic group. A group that has another type by now, or is
    /// another one of the same name, has responded to its requests.
    pub(in crate::group) fn follow_classic(
        &mut self,
        then: ClassicThen,
        result: Result<(), WriteFailure>,
        env: &mut GroupEnv<'_>,
    ) {
        let result = result.map_err(WriteFailure::code);
        let Some(mut turn) = self.classic_at(then.group(), env) else { return };
        match (then, result) {
            (ClassicThen::Parked { .. }, Ok(())) if turn.group.downgrade.is_none() => {}
            (ClassicThen::Parked { .. }, Ok(())) => turn.try_complete(),
            (ClassicThen::Parked { seat, request, .. }, Err(code)) => {
                turn.fail_parked(seat, request, code);
            }
            (ClassicThen::Returned(_, it), result) => turn.returned(*it, result),
            (ClassicThen::Assigned { generation, .. }, result) => {
                let is_stable = turn.assigned(generation, result);
                self.stats.generations += u64::from(is_stable);
            }
        }
        self.note(None, env);
    }
}

impl Turn<'_> {
    /// The log has not replicated in time what was written before a request, or has refused it. The
    /// request gets an error, and still counts as waiting: its member has joined, or has synced.
    fn fail_parked(&mut self, seat: u32, request: RequestId, code: ErrorCode) {
        let Some(member) = self.group.members.member(seat) else { return };
        let error = ClassicGroupError::Coordinator { code };
        let is_it =
            |parked: &super::members::Parked| parked.request == request && !parked.is_answered;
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
