//! What follows in classic groups when the log has committed an operation, or has not.

use alloc::boxed::Box;

use super::error::ClassicGroupError;
use super::group::{ClassicGroupMut, ClassicResponse};
use super::join::StaticRejoin;
use super::members::Awaiting;
use super::request::JoinAnswer;
use crate::error_code::ErrorCode;
use crate::group::runtime::{Incarnation, MemberKey, WriteFailure};
use crate::request_id::RequestId;

/// What follows when all that was written up to an operation is replicated, or when that has
/// failed.
#[derive(Clone, Debug)]
pub(in crate::group) enum ClassicEvent {
    /// A request waits for its group. Only a failure concerns it, or the commit of a downgrade.
    Awaiting { group: Incarnation, key: MemberKey, request: RequestId },
    /// A static member has rejoined.
    Rejoined(Incarnation, Box<StaticRejoin>),
    /// The leader of a generation has assigned.
    Assigned { group: Incarnation, generation: i32 },
}

impl ClassicEvent {
    pub(in crate::group) const fn group(&self) -> Incarnation {
        match self {
            Self::Awaiting { group, .. }
            | Self::Rejoined(group, _)
            | Self::Assigned { group, .. } => *group,
        }
    }
}

impl ClassicGroupMut<'_> {
    /// Completes an operation. Returns whether a generation has become stable.
    pub(in crate::group) fn complete_event(
        &mut self,
        event: ClassicEvent,
        result: Result<(), WriteFailure>,
    ) -> bool {
        match (event, result.map_err(WriteFailure::code)) {
            (ClassicEvent::Awaiting { .. }, Ok(())) if self.group.downgrade.is_none() => {}
            (ClassicEvent::Awaiting { .. }, Ok(())) => self.try_complete(),
            (ClassicEvent::Awaiting { key, request, .. }, Err(code)) => {
                self.fail_awaiting(key, request, code);
            }
            (ClassicEvent::Rejoined(_, it), result) => self.complete_rejoin(*it, result),
            (ClassicEvent::Assigned { generation, .. }, _) => {
                return self.assigned(generation, result);
            }
        }
        false
    }

    /// The log has not replicated in time what was written before a request, or has refused it. The
    /// request gets an error, and still counts as waiting: its member has joined, or has synced.
    fn fail_awaiting(&mut self, key: MemberKey, request: RequestId, code: ErrorCode) {
        let Some(member) = self.group.members.member(key) else { return };
        let error = ClassicGroupError::Coordinator { code };
        let is_it = |awaiting: &Awaiting| awaiting.request == request && !awaiting.has_response;
        let response = if let Some(mut awaiting) = member.join().filter(is_it) {
            awaiting.has_response = true;
            self.group.members.set_join(key, Some(awaiting));
            ClassicResponse::Join(JoinAnswer::refused(error, None))
        } else if let Some(mut awaiting) = member.sync.filter(is_it) {
            awaiting.has_response = true;
            self.group.members.set_sync(key, Some(awaiting));
            ClassicResponse::Sync(Err(error))
        } else {
            return;
        };
        self.runtime.respond(request, response);
    }
}
