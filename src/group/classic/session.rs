//! Sessions: `Heartbeat`, `LeaveGroup`, and every timeout.

use alloc::vec::Vec;

use super::error::ClassicGroupError;
use super::group::{Addressed, ClassicGroupMut, ClassicGroupState, ClassicTimer};
use super::members::Member;
use super::request::{Heartbeat, LeaveAnswer, LeaveGroup, LeavingMember};
use crate::error_code::ErrorCode;
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEnv};
use crate::request_id::RequestId;

impl GroupCoordinator {
    /// What every request of a classic member needs: the id of a group, and a coordinator that
    /// serves it.
    pub(super) fn check_group_id(&self, group_id: &str) -> Result<(), ClassicGroupError> {
        if group_id.is_empty() {
            return Err(ClassicGroupError::NoGroupId);
        }
        self.serve().map_err(|code| ClassicGroupError::Coordinator { code })
    }

    /// `Heartbeat`: a member is alive, and wants to know whether it has to join again. The response
    /// comes when all that was written before is replicated.
    ///
    /// O(1): two lookups, and one deadline written.
    pub fn heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &Heartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        let group_id = heartbeat.group_id;
        let result = self.check_group_id(group_id).and_then(|()| match self.addressed(group_id) {
            Addressed::Classic(number) => {
                let handle = self.classic(number, env);
                handle.ok_or(ClassicGroupError::UnknownMember)?.heartbeat(heartbeat)
            }
            Addressed::Mixed(number) => self.handle_classic_heartbeat(number, heartbeat, env),
            Addressed::Other(_) => Err(ClassicGroupError::UnknownMember),
        });
        let answer = GroupAnswer::Heartbeat(match result {
            // While a partition is loaded its members stay calm.
            Err(ClassicGroupError::Coordinator { code: ErrorCode::CoordinatorLoadInProgress }) => {
                Ok(())
            }
            result => result,
        });
        if matches!(result, Ok(()) | Err(ClassicGroupError::Rebalancing)) {
            self.reply_when_committed(request, answer, env);
        } else {
            self.reply(request, answer);
        }
    }

    /// `LeaveGroup`: members leave, or are removed by an administrator. The response comes when all
    /// that was written before is replicated.
    ///
    /// O(protocols) a member.
    pub fn leave(&mut self, request: RequestId, leave: &LeaveGroup<'_>, env: &mut GroupEnv<'_>) {
        let addressed =
            self.check_group_id(leave.group_id).map(|()| self.addressed(leave.group_id));
        let result = match addressed {
            Err(error) => return self.reply(request, GroupAnswer::Leave(Err(error))),
            Ok(Addressed::Classic(number)) => Ok(self
                .classic(number, env)
                .map(|mut handle| handle.leave(leave))
                .unwrap_or_default()),
            Ok(Addressed::Mixed(number)) => self.leave_consumer_group(number, leave, env),
            Ok(Addressed::Other(_)) => {
                let unknown = |member| left(member, Err(ClassicGroupError::UnknownMember));
                let members = leave.members.iter().map(unknown).collect();
                return self.reply(request, GroupAnswer::Leave(Ok(members)));
            }
        };
        self.reply_when_committed(request, GroupAnswer::Leave(result), env);
    }

    /// A timer of a classic group is due.
    pub(in crate::group) fn classic_timer_is_due(
        &mut self,
        timer: ClassicTimer,
        env: &mut GroupEnv<'_>,
    ) {
        if let Some(mut handle) = self.classic(timer.group(), env) {
            match timer {
                ClassicTimer::Session { seat, .. } => handle.session_ends(seat),
                ClassicTimer::Phase { .. } => handle.phase_ends(),
            }
        }
        self.defer_operation(None, env);
    }
}

fn left(member: &LeavingMember<'_>, result: Result<(), ClassicGroupError>) -> LeaveAnswer {
    let instance_id = member.instance_id.map(Into::into);
    LeaveAnswer { member_id: member.member_id.into(), instance_id, result }
}

impl ClassicGroupMut<'_> {
    fn heartbeat(&mut self, heartbeat: &Heartbeat<'_>) -> Result<(), ClassicGroupError> {
        let seat = self.group.members.check(heartbeat.member_id, heartbeat.instance_id)?;
        self.check_generation(heartbeat.generation)?;
        self.renew_session(seat);
        if self.group.state == ClassicGroupState::PreparingRebalance {
            return Err(ClassicGroupError::Rebalancing);
        }
        Ok(())
    }

    fn leave(&mut self, leave: &LeaveGroup<'_>) -> Vec<LeaveAnswer> {
        let mut has_left = false;
        let answers = leave.members.iter().map(|member| {
            let result = self.find_leaving(member);
            if let Ok(seat) = result {
                has_left = true;
                self.evict(seat, "LeaveGroup");
            }
            left(member, result.map(drop))
        });
        let answers = answers.collect();
        if has_left {
            self.lost_members("a member has left");
        }
        answers
    }

    fn find_leaving(&self, leaving: &LeavingMember<'_>) -> Result<u32, ClassicGroupError> {
        let members = &self.group.members;
        if leaving.member_id.is_empty() {
            let seat = leaving.instance_id.and_then(|id| members.find_instance(id));
            return seat.ok_or(ClassicGroupError::UnknownMember);
        }
        // A pending id may leave whatever instance id comes with it.
        let pending = members.find(leaving.member_id);
        match pending.filter(|&seat| members.member(seat).is_none()) {
            Some(seat) => Ok(seat),
            None => members.check(leaving.member_id, leaving.instance_id),
        }
    }

    /// The group has fewer members, or fewer ids to wait for.
    fn lost_members(&mut self, reason: &'static str) {
        match self.group.state {
            ClassicGroupState::Empty => {}
            ClassicGroupState::PreparingRebalance => self.try_complete(),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.rebalance(reason);
            }
        }
    }

    /// The session of a member, or of a pending member id, has timed out.
    fn session_ends(&mut self, seat: u32) {
        self.cancel_session(seat);
        match self.group.members.member(seat) {
            None => {
                self.evict(seat, "its session has timed out");
                // Deviation: in Kafka this ends the wait for more members in a group that was
                // empty.
                self.try_complete();
            }
            // Its client waits for us. It gets a new session with the response.
            Some(member)
                if !member.is_new && (member.join().is_some() || member.sync().is_some()) => {}
            Some(_) => {
                self.evict(seat, "its session has timed out");
                self.lost_members("the session of a member has timed out");
            }
        }
    }

    /// The time to join is over, or that to sync.
    fn phase_ends(&mut self) {
        self.cancel_phase();
        match self.group.state {
            ClassicGroupState::Empty => {}
            ClassicGroupState::PreparingRebalance => self.join_phase_ends(),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.each_member(|handle, seat| {
                    if handle.group.members.member(seat).is_some_and(Member::owes_sync) {
                        handle
                            .evict(seat, "it has not sent SyncGroup within the rebalance timeout");
                    }
                });
                self.rebalance("a member has not sent SyncGroup");
            }
        }
    }
}
