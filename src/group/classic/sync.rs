//! `SyncGroup`: the leader's assignments go to the log, and from there to the members.

use bytes::Bytes;

use super::error::ClassicGroupError;
use super::group::{Addressed, ClassicGroupMut, ClassicGroupState};
use super::members::Awaiting;
use super::request::{SyncAnswer, SyncGroup};
use super::then::ClassicEvent;
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEffect, GroupEnv};
use crate::group::journal::WriteFailure;
use crate::request_id::RequestId;

impl GroupCoordinator {
    /// `SyncGroup`: a member asks for its assignment, and the leader sends those of all. The
    /// response comes when the assignments are replicated.
    ///
    /// O(1); for the leader, O(members).
    pub fn sync(&mut self, request: RequestId, sync: &SyncGroup<'_>, env: &mut GroupEnv<'_>) {
        let addressed = self.check_group_id(sync.group_id).map(|()| self.addressed(sync.group_id));
        let outcome = match addressed {
            Err(error) => Err(error),
            Ok(Addressed::Classic(number)) => {
                let checked = self.check_sync_limits(number, sync).map_err(Into::into);
                let handle = self.classic(number, env).ok_or(ClassicGroupError::UnknownMember);
                checked.and(handle).and_then(|mut handle| handle.sync(request, sync))
            }
            Ok(Addressed::Mixed(number)) => {
                return self.sync_with_consumer_group(request, number, sync, env);
            }
            Ok(Addressed::Other(_)) => Err(ClassicGroupError::UnknownMember),
        };
        match outcome {
            Ok(then) => self.finish_classic_operation(then, env),
            Err(error) => self.reply(request, GroupAnswer::Sync(Err(error))),
        }
    }
}

impl ClassicGroupMut<'_> {
    /// Responds to the request, or returns what it waits for.
    fn sync(
        &mut self,
        request: RequestId,
        sync: &SyncGroup<'_>,
    ) -> Result<Option<ClassicEvent>, ClassicGroupError> {
        let seat = self.group.members.check(sync.member_id, sync.instance_id)?;
        self.check_generation(sync.generation)?;
        self.check_protocol(seat, sync)?;
        match self.group.state {
            ClassicGroupState::Empty => Err(ClassicGroupError::UnknownMember),
            ClassicGroupState::PreparingRebalance => Err(ClassicGroupError::Rebalancing),
            ClassicGroupState::Stable => {
                self.has_synced(seat);
                self.tell(seat, Awaiting::new(request));
                Ok(None)
            }
            ClassicGroupState::CompletingRebalance => {
                let former = self.group.members.set_sync(seat, Some(Awaiting::new(request)));
                // Deviation: Kafka never responds to the former request.
                if let Some(former) = former {
                    self.answer_sync(former, ClassicGroupError::Superseded);
                }
                self.has_synced(seat);
                // Deviation: Kafka writes a leader's second assignment while its first is in
                // flight, and hands out the first.
                if self.group.is_leader(seat) {
                    if !self.group.is_assigning {
                        return Ok(Some(self.assign(sync)));
                    }
                    if former.is_none() {
                        // An upgrade has dismissed it, and was refused. The result of its first
                        // record may have come meanwhile.
                        self.rebalance("an upgrade was rolled back");
                    }
                }
                Ok(Some(self.waits(seat, request)))
            }
        }
    }

    /// Refuses a request that names another protocol than the group's, if both have one.
    ///
    /// Deviation: after a downgrade, a member that names the protocol which it received from the
    /// consumer group is asked to join again. Kafka responds with a fatal error (KAFKA-21858).
    fn check_protocol(&self, seat: u32, sync: &SyncGroup<'_>) -> Result<(), ClassicGroupError> {
        let group = &*self.group;
        let other = |given: Option<&str>, own: Option<&str>| {
            given.zip(own).is_some_and(|(given, own)| given != own)
        };
        if other(sync.protocol_type, group.protocol_type.as_deref()) {
            return Err(ClassicGroupError::Protocols);
        }
        if !other(sync.protocol, group.protocol.as_deref()) {
            return Ok(());
        }
        let member = group.members.member(seat).zip(sync.protocol);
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

    fn has_synced(&mut self, seat: u32) {
        self.group.members.set_owes_sync(seat, false);
        if self.group.members.have_all_synced() {
            self.cancel_phase();
        }
    }

    /// Sends a member its assignment, which it uses from now on.
    fn tell(&mut self, seat: u32, parked: Awaiting) {
        let Some(member) = self.group.members.member_mut(seat).filter(|_| !parked.is_answered)
        else {
            return;
        };
        member.synced_assignment = Some(member.assignment.clone());
        let answer = GroupAnswer::Sync(Ok(SyncAnswer {
            protocol_type: self.group.protocol_type.clone(),
            protocol: self.group.protocol.clone(),
            assignment: member.assignment.clone(),
        }));
        self.effects.push_back(GroupEffect::Answer { request: parked.request, answer });
    }

    /// Writes what the leader assigns. Members that it leaves out have nothing to do.
    fn assign(&mut self, sync: &SyncGroup<'_>) -> ClassicEvent {
        for assigned in sync.assignments {
            let members = &mut self.group.members;
            let seat = members.find(assigned.member_id);
            if let Some(member) = seat.and_then(|seat| members.member_mut(seat)) {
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
        self.write_assignments();
        ClassicEvent::Assigned { group: self.key, generation: self.group.generation }
    }

    /// The assignments of a generation are replicated, or are not. A later rebalance has failed all
    /// requests that waited for them. Returns whether the members go to work.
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
        self.each_member(|handle, seat| {
            let Some(parked) = handle.group.members.begin_work(seat) else { return };
            handle.tell(seat, parked);
            handle.renew_session(seat);
        });
        self.group.recount();
        self.enter(ClassicGroupState::Stable);
        true
    }
}
