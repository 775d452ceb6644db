//! Rebalances, from the trigger (`LeaveGroup` or a timeout) to the `JoinGroup` responses that begin
//! a new generation. Also `Heartbeat`, whose response notifies members of a rebalance.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::group::{
    ClassicGroup, ClassicGroupMut, ClassicGroupState, ClassicResponse, InitialDelay,
};
use super::members::{Awaiting, Member};
use super::protocols::elect_protocol;
use super::request::{
    ClassicGroupError, Heartbeat, JoinAnswer, JoinGroup, JoinedMember, LeaveAnswer, LeaveGroup,
    LeavingMember,
};
use crate::events::info;
use crate::group::runtime::MemberKey;
use crate::request_id::RequestId;

/// The member whose request or removal causes a rebalance, for the log.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Cause<'a> {
    pub(in crate::group) member: &'a str,
    pub(in crate::group) client_id: &'a str,
    pub(in crate::group) client_host: &'a str,
    /// The reason in the client's request (KIP-800).
    pub(in crate::group) client_reason: Option<&'a str>,
}

impl<'a> Cause<'a> {
    pub(in crate::group) const fn joining(
        member: &'a str,
        join: &JoinGroup<'a>,
        client_reason: Option<&'a str>,
    ) -> Self {
        Self { member, client_id: join.client_id, client_host: join.client_host, client_reason }
    }

    fn removed((id, member): &'a RemovedMember, client_reason: Option<&'a str>) -> Self {
        let (client_id, client_host) = (&*member.client_id, &*member.client_host);
        Self { member: id, client_id, client_host, client_reason }
    }
}

/// A member that was removed from its group, with its id.
type RemovedMember = (Arc<str>, Box<Member>);

impl ClassicGroup {
    /// The protocol that the members would select now. O(protocols of all members).
    pub(in crate::group) fn select_protocol(&self) -> Option<Arc<str>> {
        let names = self
            .members
            .iter()
            .map(|(_, _, member)| member.protocols.iter().map(|protocol| &*protocol.name));
        let name = elect_protocol(names, |name| self.members.all_support(name))?;
        let (_, _, first) = self.members.iter().next()?;
        first.protocols.iter().find(|protocol| *protocol.name == *name).map(|it| it.name.clone())
    }

    /// The `JoinGroup` response for a member of the current generation. Set `with_members` only for
    /// the leader.
    pub(super) fn join_response(&self, key: MemberKey, with_members: bool) -> JoinAnswer {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut members = Vec::new();
        if with_members {
            members.reserve_exact(self.members.len());
            members.extend(self.members.iter().map(|(_, slot, member)| JoinedMember {
                member_id: slot.id.clone(),
                instance_id: member.instance_id.clone(),
                metadata: member.metadata(protocol).cloned().unwrap_or_default(),
            }));
        }
        JoinAnswer {
            result: Ok(()),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader_id(),
            skip_assignment: false,
            member_id: self.members.slot(key).map(|slot| slot.id.clone()),
            members,
        }
    }

    /// Like `join_response`, and remembers that the member was sent the generation's protocol.
    pub(in crate::group) fn admit(&mut self, key: MemberKey, with_members: bool) -> JoinAnswer {
        if let Some(member) = self.members.existing_member_mut(key) {
            member.joined_generation = Some(self.generation);
        }
        self.join_response(key, with_members)
    }

    /// Removes all awaiting requests, and fails them through `respond`.
    pub(in crate::group) fn fail_awaiting(
        &mut self,
        error: ClassicGroupError,
        mut respond: impl FnMut(RequestId, ClassicResponse),
    ) {
        let is_unanswered = |it: &Awaiting| !it.is_answered;
        let mut next = self.members.first();
        while let Some(key) = next {
            next = self.members.next_key(key);
            if let Some(join) = self.members.set_awaiting_join(key, None).filter(is_unanswered) {
                let id = self.members.slot(key).map(|slot| slot.id.clone());
                respond(join.request, ClassicResponse::Join(JoinAnswer::error(error, id)));
            }
            if let Some(sync) = self.members.set_awaiting_sync(key, None).filter(is_unanswered) {
                respond(sync.request, ClassicResponse::Sync(Err(error)));
            }
        }
    }

    pub(super) fn is_leader(&self, key: MemberKey) -> bool {
        self.leader == Some(key)
    }
}

impl ClassicGroupMut<'_> {
    pub(super) fn respond_to_join(&mut self, awaiting: Awaiting, response: JoinAnswer) {
        if !awaiting.is_answered {
            self.runtime.respond(awaiting.request, ClassicResponse::Join(response));
        }
    }

    pub(super) fn respond_to_sync(&mut self, awaiting: Awaiting, error: ClassicGroupError) {
        if !awaiting.is_answered {
            self.runtime.respond(awaiting.request, ClassicResponse::Sync(Err(error)));
        }
    }

    /// Transitions to `PreparingRebalance`, and logs `reason`. O(1) if all members had synced, else
    /// O(members).
    pub(in crate::group) fn rebalance(&mut self, reason: &'static str, cause: Option<Cause<'_>>) {
        info!(
            group = self.id,
            generation = self.group.generation,
            reason,
            member = cause.map(|it| it.member),
            client_id = cause.map(|it| it.client_id),
            client_host = cause.map(|it| it.client_host),
            client_reason = cause.and_then(|it| it.client_reason),
            "preparing a rebalance"
        );
        if self.group.state == ClassicGroupState::CompletingRebalance {
            self.clear_assignments(ClassicGroupError::Rebalancing);
        }
        if !self.group.members.have_all_synced() {
            self.each_member(|handle, key| handle.group.members.set_sync_pending(key, false));
        }
        let is_initial = self.group.state == ClassicGroupState::Empty;
        self.transition_to(ClassicGroupState::PreparingRebalance);
        let timeout_ms = self.group.members.rebalance_timeout_ms();
        if is_initial {
            let delay_ms = self.config.initial_rebalance_delay_ms;
            let remaining_ms = timeout_ms.saturating_sub(delay_ms).max(0);
            // Deviation: in Kafka a member that joined during an earlier delay may extend this one.
            self.group.initial_delay =
                Some(InitialDelay { delay_ms, remaining_ms, should_extend: false });
            self.set_phase_timer(delay_ms);
        } else if self.group.members.have_all_joined() {
            self.complete_join_phase();
        } else {
            self.set_phase_timer(timeout_ms);
        }
    }

    /// Calls `each` for every member, in join order. `each` may remove that member.
    pub(in crate::group) fn each_member(&mut self, mut each: impl FnMut(&mut Self, MemberKey)) {
        let mut next = self.group.members.first();
        while let Some(key) = next {
            next = self.group.members.next_key(key);
            each(self, key);
        }
    }

    /// Clears the assignments, and fails the `SyncGroup` requests that wait for them.
    pub(super) fn clear_assignments(&mut self, error: ClassicGroupError) {
        self.group.is_writing_assignments = false;
        self.each_member(|handle, key| {
            if let Some(member) = handle.group.members.existing_member_mut(key) {
                // `clear` would keep the buffers alive.
                (member.assignment, member.next_assignment) = Default::default();
            }
            if let Some(awaiting) = handle.group.members.set_awaiting_sync(key, None) {
                handle.respond_to_sync(awaiting, error);
                handle.renew_session(key);
            }
        });
    }

    /// Ends the join phase if all members have joined. The initial rebalance delay is never cut
    /// short.
    pub(super) fn try_complete_join_phase(&mut self) {
        if self.group.state == ClassicGroupState::PreparingRebalance
            && self.group.initial_delay.is_none()
            && self.group.members.have_all_joined()
            && !self.awaits_downgrade()
        {
            self.complete_join_phase();
        }
    }

    /// Handles the deadline of the join phase: extends the initial delay, or ends the phase.
    fn join_timed_out(&mut self) {
        let max_ms = self.config.initial_rebalance_delay_ms;
        let extended =
            self.group.initial_delay.as_mut().filter(|it| it.should_extend && it.remaining_ms != 0);
        let Some(initial) = extended else { return self.complete_join_phase() };
        let delay_ms = max_ms.min(initial.remaining_ms);
        *initial = InitialDelay {
            delay_ms,
            remaining_ms: initial.remaining_ms.saturating_sub(initial.delay_ms).max(0),
            should_extend: false,
        };
        self.set_phase_timer(delay_ms);
    }

    /// Ends the join phase: dynamic members that have not rejoined are removed, and the others
    /// begin the next generation. O(protocols of all members).
    fn complete_join_phase(&mut self) {
        if self.awaits_downgrade() {
            return self.set_phase_timer(self.group.members.rebalance_timeout_ms().max(1));
        }
        let members = &self.group.members;
        if members.awaiting_join_count() < members.len() {
            self.each_member(|handle, key| {
                let has_not_rejoined = |member: &Member| {
                    member.instance_id.is_none() && member.awaiting_join().is_none()
                };
                if handle.group.members.member(key).is_some_and(has_not_rejoined) {
                    handle.remove_member(key, "it has not rejoined within the rebalance timeout");
                }
            });
            self.elect_rejoined_leader();
        }
        self.group.initial_delay = None;
        if !self.group.members.is_empty() && self.group.members.awaiting_join_count() == 0 {
            // Only static members are left, and none has rejoined. Await their session timeouts.
            let timeout_ms = self.group.members.rebalance_timeout_ms();
            return self.set_phase_timer(timeout_ms.max(1));
        }
        self.group.downgrade = None;
        // Deviation: Kafka overflows to negative generations, which mean "no generation".
        self.group.generation = self.group.generation.checked_add(1).unwrap_or(1);
        let (generation, members) = (self.group.generation, self.group.members.len());
        info!(group = self.id, generation, members, "a generation begins");
        self.group.protocol = self.group.select_protocol();
        self.group.update_subscribed_topics();
        if self.group.members.is_empty() {
            self.cancel_phase_timer();
            self.transition_to(ClassicGroupState::Empty);
            self.write_group();
            return;
        }
        self.transition_to(ClassicGroupState::CompletingRebalance);
        self.each_member(|handle, key| {
            let members = &mut handle.group.members;
            if let Some(member) = members.existing_member_mut(key) {
                member.is_new = false;
            }
            members.set_sync_pending(key, true);
            if let Some(awaiting) = members.set_awaiting_join(key, None) {
                let response = handle.group.admit(key, handle.group.is_leader(key));
                handle.respond_to_join(awaiting, response);
            }
            handle.renew_session(key);
        });
        self.set_phase_timer(self.group.members.rebalance_timeout_ms());
    }

    /// Whether the next generation has to wait until the downgrade is committed. O(1), but
    /// O(uncommitted changes) if a static member has rejoined since the downgrade.
    ///
    /// Deviation: Kafka does not wait. If the downgrade is rolled back, the restored consumer group
    /// does not know a static member's new member id, and fences the member.
    fn awaits_downgrade(&self) -> bool {
        self.group.downgrade.is_some_and(|it| it.has_new_static_id)
            && self.runtime.is_uncommitted(self.identity.key)
    }

    /// If the leader has not rejoined, makes the oldest rejoined member the leader.
    fn elect_rejoined_leader(&mut self) {
        let members = &self.group.members;
        let has_joined =
            |key: &MemberKey| members.member(*key).is_some_and(|it| it.awaiting_join().is_some());
        let mut candidates =
            self.group.leader.into_iter().chain(members.iter().map(|(key, ..)| key));
        self.group.leader = candidates.find(has_joined).or(self.group.leader);
    }

    /// Removes a member or a pending member id, logs `reason`, and fails the member's awaiting
    /// requests. Returns `None` for a pending member id. O(protocols).
    pub(super) fn remove_member(
        &mut self,
        key: MemberKey,
        reason: &'static str,
    ) -> Option<RemovedMember> {
        let id = self.group.members.existing_slot_mut(key)?.id.clone();
        self.cancel_session_timer(key);
        let member = self.group.members.remove(key)?;
        info!(group = self.id, member = &*id, reason, "removed a member");
        let error = ClassicGroupError::UnknownMember;
        if let Some(awaiting) = member.awaiting_join() {
            self.respond_to_join(awaiting, JoinAnswer::error(error, None));
        }
        // Deviation: Kafka never responds to the awaiting `SyncGroup`.
        if let Some(awaiting) = member.sync {
            self.respond_to_sync(awaiting, error);
        }
        if self.group.is_leader(key) {
            self.group.leader = self.group.members.first();
        }
        Some((id, member))
    }

    pub(in crate::group) fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat<'_>,
    ) -> Result<(), ClassicGroupError> {
        let key = self.group.members.validate(heartbeat.member_id, heartbeat.instance_id)?;
        ClassicGroupError::check_generation(heartbeat.generation, self.group.generation)?;
        self.renew_session(key);
        if self.group.state == ClassicGroupState::PreparingRebalance {
            return Err(ClassicGroupError::Rebalancing);
        }
        Ok(())
    }

    pub(in crate::group) fn leave(
        &mut self,
        leave: &LeaveGroup<'_>,
        client_reason: Option<&str>,
    ) -> Vec<LeaveAnswer> {
        let mut first = None;
        let responses = leave.members.iter().map(|member| {
            let found = self.find_leaving(member);
            member.response(found.map(|key| {
                let removed = self.remove_member(key, "LeaveGroup");
                first = first.take().or(removed);
            }))
        });
        let responses: Vec<_> = responses.collect();
        if responses.iter().any(|it| it.result.is_ok()) && !self.group.is_empty() {
            let cause = first.as_ref().map(|it| Cause::removed(it, client_reason));
            self.rebalance_or_end_join("a member has left", cause);
        }
        responses
    }

    fn find_leaving(&self, leaving: &LeavingMember<'_>) -> Result<MemberKey, ClassicGroupError> {
        let members = &self.group.members;
        if leaving.member_id.is_empty() {
            let key = leaving.instance_id.and_then(|id| members.find_instance(id));
            return key.ok_or(ClassicGroupError::UnknownMember);
        }
        // For a pending member id, the instance id is ignored.
        let pending = members.find(leaving.member_id).filter(|&key| members.member(key).is_none());
        pending.map_or_else(|| members.validate(leaving.member_id, leaving.instance_id), Ok)
    }

    /// Handles the session timeout of a member or of a pending member id.
    pub(in crate::group) fn session_timed_out(&mut self, key: MemberKey) {
        self.cancel_session_timer(key);
        match self.group.members.member(key) {
            None => {
                self.remove_member(key, "its session has timed out");
                // Deviation: in Kafka this also ends the initial rebalance delay.
                self.try_complete_join_phase();
            }
            // The member awaits a response, which will restart its session.
            Some(member)
                if !member.is_new
                    && (member.awaiting_join().is_some() || member.sync.is_some()) => {}
            Some(_) => {
                let removed = self.remove_member(key, "its session has timed out");
                let cause = removed.as_ref().map(|it| Cause::removed(it, None));
                self.rebalance_or_end_join("the session of a member has timed out", cause);
            }
        }
    }

    /// Handles the deadline of the join phase or of the sync phase.
    pub(in crate::group) fn phase_timed_out(&mut self) {
        self.cancel_phase_timer();
        match self.group.state {
            ClassicGroupState::Empty => {}
            ClassicGroupState::PreparingRebalance => self.join_timed_out(),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                let mut first = None;
                self.each_member(|handle, key| {
                    if handle.group.members.member(key).is_some_and(Member::is_sync_pending) {
                        let reason = "it has not sent SyncGroup within the rebalance timeout";
                        let removed = handle.remove_member(key, reason);
                        first = first.take().or(removed);
                    }
                });
                let cause = first.as_ref().map(|it| Cause::removed(it, None));
                self.rebalance("a member has not sent SyncGroup", cause);
            }
        }
    }
}

impl LeavingMember<'_> {
    /// This member's entry in the `LeaveGroup` response.
    pub(in crate::group) fn response(&self, result: Result<(), ClassicGroupError>) -> LeaveAnswer {
        let instance_id = self.instance_id.map(Into::into);
        LeaveAnswer { member_id: self.member_id.into(), instance_id, result }
    }
}
