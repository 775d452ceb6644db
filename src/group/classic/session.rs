//! Sessions: `Heartbeat`, `LeaveGroup`, and every timeout.

use alloc::vec::Vec;

use super::error::ClassicGroupError;
use super::group::{ClassicGroupMut, ClassicGroupState};
use super::members::Member;
use super::request::{Heartbeat, LeaveAnswer, LeaveGroup, LeavingMember};
use crate::group::runtime::{MemberKey, TimerKey};

impl LeavingMember<'_> {
    /// Its part of the response.
    pub(in crate::group) fn response(&self, result: Result<(), ClassicGroupError>) -> LeaveAnswer {
        let instance_id = self.instance_id.map(Into::into);
        LeaveAnswer { member_id: self.member_id.into(), instance_id, result }
    }
}

impl ClassicGroupMut<'_> {
    pub(in crate::group) fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat<'_>,
    ) -> Result<(), ClassicGroupError> {
        let key = self.group.members.check(heartbeat.member_id, heartbeat.instance_id)?;
        self.check_generation(heartbeat.generation)?;
        self.renew_session(key);
        if self.group.state == ClassicGroupState::PreparingRebalance {
            return Err(ClassicGroupError::Rebalancing);
        }
        Ok(())
    }

    pub(in crate::group) fn leave(&mut self, leave: &LeaveGroup<'_>) -> Vec<LeaveAnswer> {
        let mut has_left = false;
        let responses = leave.members.iter().map(|member| {
            let result = self.find_leaving(member);
            if let Ok(key) = result {
                has_left = true;
                self.evict(key, "LeaveGroup");
            }
            member.response(result.map(drop))
        });
        let responses = responses.collect();
        if has_left {
            self.after_removal("a member has left");
        }
        responses
    }

    fn find_leaving(&self, leaving: &LeavingMember<'_>) -> Result<MemberKey, ClassicGroupError> {
        let members = &self.group.members;
        if leaving.member_id.is_empty() {
            let key = leaving.instance_id.and_then(|id| members.find_instance(id));
            return key.ok_or(ClassicGroupError::UnknownMember);
        }
        // A pending id may leave whatever instance id comes with it.
        let pending = members.find(leaving.member_id);
        match pending.filter(|&key| members.member(key).is_none()) {
            Some(key) => Ok(key),
            None => members.check(leaving.member_id, leaving.instance_id),
        }
    }

    /// The group has fewer members, or fewer ids to wait for.
    fn after_removal(&mut self, reason: &'static str) {
        match self.group.state {
            ClassicGroupState::Empty => {}
            ClassicGroupState::PreparingRebalance => self.try_complete(),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.rebalance(reason);
            }
        }
    }

    pub(in crate::group) fn handle_timeout(&mut self, timer: TimerKey) {
        match timer {
            TimerKey::Member(_, key, _) => self.session_timed_out(key),
            TimerKey::Group(_) => self.phase_timed_out(),
        }
    }

    /// The session of a member, or of a pending member id, has timed out.
    fn session_timed_out(&mut self, key: MemberKey) {
        self.cancel_session(key);
        match self.group.members.member(key) {
            None => {
                self.evict(key, "its session has timed out");
                // Deviation: in Kafka this ends the wait for more members in a group that was
                // empty.
                self.try_complete();
            }
            // Its client waits for a response. It gets a new session with the response.
            Some(member)
                if !member.is_new && (member.join().is_some() || member.sync.is_some()) => {}
            Some(_) => {
                self.evict(key, "its session has timed out");
                self.after_removal("the session of a member has timed out");
            }
        }
    }

    /// The time to join is over, or that to sync.
    fn phase_timed_out(&mut self) {
        self.cancel_phase();
        match self.group.state {
            ClassicGroupState::Empty => {}
            ClassicGroupState::PreparingRebalance => self.join_timed_out(),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.each_member(|handle, key| {
                    if handle.group.members.member(key).is_some_and(Member::is_sync_pending) {
                        handle.evict(key, "it has not sent SyncGroup within the rebalance timeout");
                    }
                });
                self.rebalance("a member has not sent SyncGroup");
            }
        }
    }
}
