//! `SyncGroup`: the leader's assignments go to the log, and from there to the members. Also what
//! else follows when the log has committed an operation, or has not.

use alloc::boxed::Box;
use bytes::Bytes;

use super::group::{ClassicGroupMut, ClassicGroupState, ClassicResponse};
use super::join::StaticRejoin;
use super::members::Awaiting;
use super::request::{ClassicGroupError, JoinAnswer, SyncAnswer, SyncGroup};
use crate::error_code::ErrorCode;
use crate::group::runtime::{MemberKey, WriteFailure};
use crate::request_id::RequestId;

impl ClassicGroupMut<'_> {
    /// Responds to the request, or returns what it waits for.
    pub(in crate::group) fn sync(
        &mut self,
        request: RequestId,
        sync: &SyncGroup<'_>,
    ) -> Result<Option<ClassicEvent>, ClassicGroupError> {
        let key = self.group.members.check(sync.member_id, sync.instance_id)?;
        self.check_generation(sync.generation)?;
        self.check_protocol(key, sync)?;
        match self.group.state {
            ClassicGroupState::Empty => Err(ClassicGroupError::UnknownMember),
            ClassicGroupState::PreparingRebalance => Err(ClassicGroupError::Rebalancing),
            ClassicGroupState::Stable => {
                self.has_synced(key);
                self.send_assignment(key, Awaiting::new(request));
                Ok(None)
            }
            ClassicGroupState::CompletingRebalance => {
                let former = self.group.members.set_sync(key, Some(Awaiting::new(request)));
                // Deviation: Kafka never responds to the former request.
                if let Some(former) = former {
                    self.respond_to_sync(former, ClassicGroupError::Superseded);
                }
                self.has_synced(key);
                // Deviation: Kafka writes a leader's second assignment while its first is in
                // flight, and hands out the first.
                if self.group.is_leader(key) {
                    if !self.group.is_assigning {
                        return Ok(Some(self.assign(sync)));
                    }
                    if former.is_none() {
                        // An upgrade has dismissed it, and was refused. The result of its first
                        // record may have come meanwhile.
                        self.rebalance("an upgrade was rolled back");
                    }
                }
                Ok(Some(ClassicEvent::Awaiting { key, request }))
            }
        }
    }

    /// Refuses a request that names another protocol than the group's, if both have one.
    ///
    /// Deviation: after a downgrade, a member that names the protocol which it received from the
    /// consumer group gets `REBALANCE_IN_PROGRESS`. Kafka responds with a fatal error
    /// (KAFKA-21858).
    fn check_protocol(
        &self,
        key: MemberKey,
        sync: &SyncGroup<'_>,
    ) -> Result<(), ClassicGroupError> {
        let group = &*self.group;
        let other = |sent: Option<&str>, own: Option<&str>| {
            sent.zip(own).is_some_and(|(sent, own)| sent != own)
        };
        if other(sync.protocol_type, group.protocol_type.as_deref()) {
            return Err(ClassicGroupError::Protocols);
        }
        if !other(sync.protocol, group.protocol.as_deref()) {
            return Ok(());
        }
        let member = group.members.member(key).zip(sync.protocol);
        let is_listed = member.is_some_and(|(member, name)| member.metadata(name).is_some());
        if group.downgrade.is_some_and(|it| is_listed || it.is_loaded) {
            return Err(ClassicGroupError::Rebalancing);
        }
        Err(ClassicGroupError::Protocols)
    }

    /// Refuses a member of another generation.
    pub(super) const fn check_generation(&self, received: i32) -> Result<(), ClassicGroupError> {
        let current = self.group.generation;
        if received == current {
            Ok(())
        } else {
            Err(ClassicGroupError::Generation { received, current })
        }
    }

    fn has_synced(&mut self, key: MemberKey) {
        self.group.members.set_sync_pending(key, false);
        if self.group.members.have_all_synced() {
            self.cancel_phase();
        }
    }

    /// Sends a member its assignment, which it uses from now on.
    fn send_assignment(&mut self, key: MemberKey, awaiting: Awaiting) {
        let Some(member) = self.group.members.member_mut(key).filter(|_| !awaiting.has_response)
        else {
            return;
        };
        member.synced_assignment = Some(member.assignment.clone());
        let response = ClassicResponse::Sync(Ok(SyncAnswer {
            protocol_type: self.group.protocol_type.clone(),
            protocol: self.group.protocol.clone(),
            assignment: member.assignment.clone(),
        }));
        self.runtime.respond(awaiting.request, response);
    }

    /// Writes what the leader assigns. Members that it leaves out have nothing to do.
    fn assign(&mut self, sync: &SyncGroup<'_>) -> ClassicEvent {
        for assigned in sync.assignments {
            let members = &mut self.group.members;
            let key = members.find(assigned.member_id);
            if let Some(member) = key.and_then(|key| members.member_mut(key)) {
                // A slice of the request would keep all of its buffer alive.
                member.next_assignment = if member.assignment == assigned.assignment {
                    member.assignment.clone()
                } else {
                    Bytes::copy_from_slice(assigned.assignment)
                };
            }
        }
        self.group.recount();
        self.group.is_assigning = true;
        self.write(|member| &member.next_assignment);
        ClassicEvent::Assigned { generation: self.group.generation }
    }

    /// The assignments of a generation are replicated, or are not. A later rebalance has failed all
    /// requests that waited for them. Returns whether the group has become stable.
    pub(super) fn assigned(&mut self, generation: i32, result: Result<(), WriteFailure>) -> bool {
        let is_current = self.group.state == ClassicGroupState::CompletingRebalance
            && self.group.generation == generation;
        if !is_current {
            return false;
        }
        if let Err(failure) = result {
            let error = if failure.is_too_large() && self.shrink_to_batch() {
                ClassicGroupError::Rebalancing
            } else {
                ClassicGroupError::Coordinator { code: failure.code() }
            };
            self.drop_assignments(error);
            self.rebalance("the assignment was not written");
            return false;
        }
        self.group.is_assigning = false;
        self.each_member(|handle, key| {
            let Some(member) = handle.group.members.member_mut(key) else { return };
            member.assignment = core::mem::take(&mut member.next_assignment);
            let Some(awaiting) = member.sync.take() else { return };
            handle.send_assignment(key, awaiting);
            handle.renew_session(key);
        });
        self.group.recount();
        self.enter(ClassicGroupState::Stable);
        true
    }

    /// Completes an operation. Returns whether a generation has become stable.
    pub(in crate::group) fn complete_event(
        &mut self,
        event: ClassicEvent,
        result: Result<(), WriteFailure>,
    ) -> bool {
        match (event, result.map_err(WriteFailure::code)) {
            (ClassicEvent::Awaiting { .. }, Ok(())) if self.group.downgrade.is_none() => {}
            (ClassicEvent::Awaiting { .. }, Ok(())) => self.try_complete(),
            (ClassicEvent::Awaiting { key, request }, Err(code)) => {
                self.fail_awaiting(key, request, code);
            }
            (ClassicEvent::Rejoined(it), result) => self.complete_rejoin(*it, result),
            (ClassicEvent::Assigned { generation }, _) => {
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

/// What follows when all that was written up to an operation is replicated, or when that has
/// failed.
#[derive(Clone, Debug)]
pub(in crate::group) enum ClassicEvent {
    /// A request waits for its group. Only a failure concerns it, or the commit of a downgrade.
    Awaiting { key: MemberKey, request: RequestId },
    /// A static member has rejoined.
    Rejoined(Box<StaticRejoin>),
    /// The leader of a generation has assigned.
    Assigned { generation: i32 },
}
