//! `SyncGroup`: the leader's assignments are written to the log, then sent to the members. Also the
//! deferred events that complete when a write commits or fails.

use alloc::boxed::Box;
use bytes::Bytes;

use super::group::{ClassicGroupMut, ClassicGroupState, ClassicResponse};
use super::join::StaticRejoin;
use super::members::{Awaiting, Member};
use super::request::{ClassicGroupError, JoinAnswer, SyncAnswer, SyncGroup};
use crate::error_code::ErrorCode;
use crate::group::runtime::{MemberKey, WriteFailure};
use crate::request_id::RequestId;

impl ClassicGroupMut<'_> {
    /// Handles a `SyncGroup`: responds at once, or returns the event that the response waits for.
    pub(in crate::group) fn sync(
        &mut self,
        request: RequestId,
        sync: &SyncGroup<'_>,
    ) -> Result<Option<ClassicEvent>, ClassicGroupError> {
        let key = self.group.members.validate(sync.member_id, sync.instance_id)?;
        ClassicGroupError::check_generation(sync.generation, self.group.generation)?;
        self.check_protocol(key, sync)?;
        match self.group.state {
            ClassicGroupState::Empty => Err(ClassicGroupError::UnknownMember),
            ClassicGroupState::PreparingRebalance => Err(ClassicGroupError::Rebalancing),
            ClassicGroupState::Stable => {
                self.mark_synced(key);
                self.send_assignment(key, Awaiting::new(request));
                Ok(None)
            }
            ClassicGroupState::CompletingRebalance => {
                let old = self.group.members.set_awaiting_sync(key, Some(Awaiting::new(request)));
                // Deviation: Kafka never responds to the superseded request.
                if let Some(old) = old {
                    self.respond_to_sync(old, ClassicGroupError::Superseded);
                }
                self.mark_synced(key);
                // Deviation: Kafka writes a leader's second assignment while the first is in
                // flight, but sends the first assignment to the members.
                if self.group.is_leader(key) {
                    if !self.group.is_writing_assignments {
                        return Ok(Some(self.write_assignments(sync)));
                    }
                    if old.is_none() {
                        // An upgrade to a consumer group failed the leader's first `SyncGroup` and
                        // was rolled back. The assignment write's completion may have been missed.
                        self.rebalance("an upgrade was rolled back", None);
                    }
                }
                Ok(Some(ClassicEvent::Awaiting { key, request }))
            }
        }
    }

    /// Rejects a request whose protocol type or name differs from the group's, if both are set.
    ///
    /// Deviation: a member may send the protocol name of a generation that a failover has lost, or
    /// that it received from the consumer group before a downgrade (KAFKA-21858). It gets
    /// `REBALANCE_IN_PROGRESS`, where Kafka responds with a fatal error. The error remains if this
    /// group has sent the member another name for the generation, or knows that the member does not
    /// support the protocol.
    fn check_protocol(
        &self,
        key: MemberKey,
        sync: &SyncGroup<'_>,
    ) -> Result<(), ClassicGroupError> {
        let group = &*self.group;
        let differs = |sent: Option<&str>, stored: Option<&str>| {
            sent.zip(stored).is_some_and(|(sent, stored)| sent != stored)
        };
        if differs(sync.protocol_type, group.protocol_type.as_deref()) {
            return Err(ClassicGroupError::Protocols);
        }
        if !differs(sync.protocol, group.protocol.as_deref()) {
            return Ok(());
        }
        let may_have_received = |(member, name): (&Member, _)| {
            // A group's record has only one protocol of each member.
            let may_support = member.metadata(name).is_some()
                || member.is_inherited && member.protocols.len() == 1;
            may_support && member.joined_generation != Some(group.generation)
        };
        if group.members.member(key).zip(sync.protocol).is_some_and(may_have_received) {
            return Err(ClassicGroupError::Rebalancing);
        }
        Err(ClassicGroupError::Protocols)
    }

    fn mark_synced(&mut self, key: MemberKey) {
        self.group.members.set_sync_pending(key, false);
        if self.group.members.have_all_synced() {
            self.cancel_phase_timer();
        }
    }

    /// Sends a member its assignment, which it uses from now on.
    fn send_assignment(&mut self, key: MemberKey, awaiting: Awaiting) {
        let Some(member) =
            self.group.members.existing_member_mut(key).filter(|_| !awaiting.is_answered)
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

    /// Writes the leader's assignments. Members that the leader omits get an empty assignment.
    fn write_assignments(&mut self, sync: &SyncGroup<'_>) -> ClassicEvent {
        for assigned in sync.assignments {
            let members = &mut self.group.members;
            // The leader may name any id, also a pending one.
            let key = members.find(assigned.member_id).filter(|&key| members.member(key).is_some());
            if let Some(member) = key.and_then(|key| members.existing_member_mut(key)) {
                // Copy: a slice would keep the whole request buffer alive.
                member.next_assignment = if member.assignment == assigned.assignment {
                    member.assignment.clone()
                } else {
                    Bytes::copy_from_slice(assigned.assignment)
                };
            }
        }
        self.group.recompute_bytes();
        self.group.is_writing_assignments = true;
        self.write_group_with(|member| &member.next_assignment);
        ClassicEvent::Assigned { generation: self.group.generation }
    }

    /// Completes the write of a generation's assignments. Does nothing after a later rebalance has
    /// begun and failed the awaiting requests. Returns whether the group became stable.
    pub(super) fn complete_assignment(
        &mut self,
        generation: i32,
        result: Result<(), WriteFailure>,
    ) -> bool {
        let is_current = self.group.state == ClassicGroupState::CompletingRebalance
            && self.group.generation == generation;
        if !is_current {
            return false;
        }
        if let Err(failure) = result {
            let error = if failure.is_too_large() && self.shrink_to_fit_batch() {
                ClassicGroupError::Rebalancing
            } else {
                ClassicGroupError::Coordinator { code: failure.code() }.for_sync()
            };
            self.clear_assignments(error);
            self.rebalance("the assignment was not written", None);
            return false;
        }
        self.group.is_writing_assignments = false;
        self.each_member(|handle, key| {
            let Some(member) = handle.group.members.existing_member_mut(key) else { return };
            member.assignment = core::mem::take(&mut member.next_assignment);
            let Some(awaiting) = member.sync.take() else { return };
            handle.send_assignment(key, awaiting);
            handle.renew_session(key);
        });
        self.group.recompute_bytes();
        self.transition_to(ClassicGroupState::Stable);
        true
    }

    /// Completes a deferred event. Returns whether a generation became stable.
    pub(in crate::group) fn complete_event(
        &mut self,
        event: ClassicEvent,
        result: Result<(), WriteFailure>,
    ) -> bool {
        match (event, result.map_err(WriteFailure::code)) {
            (ClassicEvent::Awaiting { .. }, Ok(())) if self.group.downgrade.is_none() => {}
            (ClassicEvent::Awaiting { .. }, Ok(())) => self.try_complete_join_phase(),
            (ClassicEvent::Awaiting { key, request }, Err(code)) => {
                self.fail_awaiting(key, request, code);
            }
            (ClassicEvent::Rejoined(it), result) => self.complete_rejoin(*it, result),
            (ClassicEvent::Assigned { generation }, _) => {
                return self.complete_assignment(generation, result);
            }
        }
        false
    }

    /// Fails an awaiting request because an earlier write timed out or was rejected. The request
    /// stays registered, so its member still counts as joined or synced.
    fn fail_awaiting(&mut self, key: MemberKey, request: RequestId, code: ErrorCode) {
        let Some(member) = self.group.members.member(key) else { return };
        let error = ClassicGroupError::Coordinator { code };
        let awaiting = Some(Awaiting::new(request));
        let failed = Some(Awaiting { request, is_answered: true });
        let response = if member.awaiting_join() == awaiting {
            self.group.members.set_awaiting_join(key, failed);
            ClassicResponse::Join(JoinAnswer::error(error, None))
        } else if member.sync == awaiting {
            self.group.members.set_awaiting_sync(key, failed);
            ClassicResponse::Sync(Err(error.for_sync()))
        } else {
            return;
        };
        self.runtime.respond(request, response);
    }
}

/// A deferred event, which completes when all writes up to its operation commit, or when one fails.
#[derive(Clone, Debug)]
pub(in crate::group) enum ClassicEvent {
    /// An awaiting request. Only a failed write or the commit of a downgrade affects it.
    Awaiting { key: MemberKey, request: RequestId },
    /// The record with a static member's new member id is being written.
    Rejoined(Box<StaticRejoin>),
    /// The leader's assignments for this generation are being written.
    Assigned { generation: i32 },
}
