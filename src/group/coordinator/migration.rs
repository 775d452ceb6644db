//! Requests of the classic protocol to consumer groups, and groups that change their type.

use alloc::vec::Vec;

use super::modern::Coordinated;
use super::output::GroupResponse;
use super::rollback::Undo;
use super::table::{Group, Kind};
use super::{DeferredEvent, GroupCoordinator};
use crate::error_code::ErrorCode;
use crate::group::classic::{
    Awaiting, ClassicEvent, ClassicGroup, ClassicGroupError, ClassicGroupMut, Heartbeat,
    JoinAnswer, JoinGroup, LeaveAnswer, LeaveGroup, SKIP_ASSIGNMENT,
};
use crate::group::consumer::{Consumer, ConsumerGroupError};
use crate::group::migration::{ClassicMemberResponse, Joined, JoinerDowngrade, Upgrade};
use crate::group::modern::Removal;
use crate::group::runtime::{GroupEnv, GroupKey, Incarnation, TimeoutKind, WriteFailure};
use crate::request_id::RequestId;

impl GroupCoordinator {
    /// `JoinGroup` to a consumer group with members. There is no leader: the coordinator computes
    /// the assignment, and the member receives it in the response to its `SyncGroup`.
    pub(super) fn join_consumer_group(
        &mut self,
        request: RequestId,
        key: GroupKey,
        join: &JoinGroup<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        let unknown = || (ClassicGroupError::UnknownMember, None);
        let group = self.modern::<Consumer>(key, env).ok_or_else(unknown);
        let event = match group.and_then(|mut group| group.join(request, join, env.random)) {
            Ok(Joined::Respond(event)) => Ok(DeferredEvent::ClassicMember(event)),
            Ok(Joined::Downgrade(it)) => {
                self.downgrade_by_joiner(request, key, *it, join, env).ok_or_else(unknown)
            }
            Err(refusal) => Err(refusal),
        };
        match event {
            Ok(event) => self.finish_operation(Some(event), env),
            Err((error, member_id)) => {
                self.abandon();
                let response = JoinAnswer::refused(error, member_id);
                self.respond(request, GroupResponse::JoinGroup(response));
            }
        }
    }

    /// `Heartbeat`: renews the member's session, and returns whether it has to join again.
    pub(super) fn handle_classic_heartbeat(
        &mut self,
        key: GroupKey,
        heartbeat: &Heartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<(), ClassicGroupError> {
        let Heartbeat { group_id, member_id, instance_id, generation } = *heartbeat;
        let mut handle =
            self.modern::<Consumer>(key, env).ok_or(ClassicGroupError::UnknownMember)?;
        let member = handle.group.classic_member(member_id, instance_id, generation)?;
        handle.renew_session(member);
        // Deviation: in Kafka the heartbeat of a classic member never computes a target. Without
        // another member, a change waits until one joins.
        if !handle.group.has_consumer_member()
            && handle.bump_epoch_if_due(None).and_then(|()| handle.assign(None)).is_err()
        {
            self.abandon();
            handle = self.modern::<Consumer>(key, env).ok_or(ClassicGroupError::UnknownMember)?;
        }
        if !handle.group.must_rejoin(member) {
            return Ok(());
        }
        if handle.start_join_timer(member) && !self.runtime.journal.is_idle() {
            let event =
                DeferredEvent::JoinRequested { group: group_id.into(), member: member_id.into() };
            self.defer_operation(Some(event), env);
        }
        Err(ClassicGroupError::Rebalancing)
    }

    /// `LeaveGroup`: members of either protocol are removed together.
    pub(super) fn leave_consumer_group(
        &mut self,
        key: GroupKey,
        leave: &LeaveGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<Vec<LeaveAnswer>, ClassicGroupError> {
        let group = self.groups.get(key).and_then(|group| Consumer::of(&group.kind));
        let (leavers, responses) = group.ok_or(ClassicGroupError::UnknownMember)?.leavers(leave);
        if !leavers.is_empty()
            && self.remove_consumers(key, &leavers, Removal::LeaveGroup, env).is_err()
        {
            return Err(ClassicGroupError::Coordinator { code: ErrorCode::UnknownServerError });
        }
        Ok(responses)
    }

    /// Responds to a classic member once all that the response rests on is committed.
    pub(super) fn complete_classic_member(
        &mut self,
        event: ClassicMemberResponse,
        result: Result<(), WriteFailure>,
        env: &GroupEnv<'_>,
    ) {
        let ClassicMemberResponse { request, group, member_id, session_ms, sync_ms, response } =
            event;
        let ended = if sync_ms.is_some() { TimeoutKind::Join } else { TimeoutKind::Sync };
        match self.modern::<Consumer>(group.key, env).filter(|handle| handle.incarnation == group) {
            Some(mut handle) => match (handle.group.find(&member_id), result) {
                (Some(key), Ok(())) => {
                    handle.cancel_timer(key, ended);
                    handle.set_timer(key, TimeoutKind::Session, session_ms);
                    if let Some(sync_ms) = sync_ms {
                        handle.set_timer(key, TimeoutKind::Sync, sync_ms);
                    }
                }
                // Deviation: the join may still be committed. Kafka gives the member no session.
                (Some(key), Err(WriteFailure::TimedOut)) => handle.sync_timers(key),
                (None, Ok(())) => self.cancel_displaced_timer(group, &member_id, ended),
                _ => {}
            },
            None if result.is_ok() => self.cancel_displaced_timer(group, &member_id, ended),
            None => {}
        }
        self.respond(request, GroupResponse::from(response).after(result));
    }

    /// Cancels a timer of a member that an uncommitted removal or downgrade has displaced, in case
    /// that is rolled back. O(uncommitted changes).
    ///
    /// Deviation: Kafka retries a refused removal, though the member has joined meanwhile.
    fn cancel_displaced_timer(
        &mut self,
        incarnation: Incarnation,
        member_id: &str,
        timeout: TimeoutKind,
    ) {
        let timer = self.runtime.journal.changes_mut().find_map(|undo| match undo {
            Undo::Group { before: Some(group), .. } if group.serial == incarnation.serial => {
                let Kind::Consumer(group) = &mut group.kind else { return None };
                let member = group.find(member_id)?;
                group.timer(member, timeout)
            }
            Undo::Consumer(undo) if undo.group == incarnation.key => {
                undo.removed_timer(member_id, timeout)
            }
            _ => None,
        });
        if let Some(timer) = timer {
            self.runtime.timers.cancel(timer);
        }
    }

    /// Makes a consumer group of a classic group, with all its members, for a member of the
    /// consumer protocol that joins. If that is refused later, the classic group is back as it was.
    /// Returns whether the group needs a new target.
    pub(super) fn upgrade(
        &mut self,
        key: GroupKey,
        id: &str,
        env: &GroupEnv<'_>,
    ) -> Result<bool, ConsumerGroupError> {
        let Some(Group { kind: Kind::Classic(classic), backoff, .. }) = self.groups.get(key) else {
            return Err(ConsumerGroupError::NoGroup);
        };
        let upgrade = Upgrade::new(classic, backoff, &self.config.consumer, env)?;
        self.quota().check(upgrade.growth())?;
        self.replace_classic_group::<Consumer>(key, id);
        let handle = self.modern::<Consumer>(key, env);
        Ok(upgrade.write(&mut handle.ok_or(ConsumerGroupError::NoGroup)?))
    }

    /// Replaces a consumer group with the classic group that was made of it, and writes that.
    pub(super) fn finish_downgrade(
        &mut self,
        key: GroupKey,
        classic: ClassicGroup,
        env: &GroupEnv<'_>,
    ) -> Option<ClassicGroupMut<'_>> {
        let id = self.groups.get(key)?.id.clone();
        self.create_group(Some(key), &id, Kind::Classic(classic));
        let mut handle = self.classic(key, env).ok()?;
        handle.write_group();
        handle.each_member(ClassicGroupMut::renew_session);
        Some(handle)
    }

    /// Finishes the downgrade that a static member has caused. Returns what its request waits for.
    ///
    /// Deviation: that member leads, so that a client watches for new partitions, and a rebalance
    /// begins unless all members are reconciled. In Kafka no member leads, members do not receive
    /// their assignments, and the response has a generation that is refused.
    fn downgrade_by_joiner(
        &mut self,
        request: RequestId,
        key: GroupKey,
        JoinerDowngrade { classic, needs_rebalance }: JoinerDowngrade,
        join: &JoinGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Option<DeferredEvent> {
        let mut handle = self.finish_downgrade(key, classic, env)?;
        let leader = handle.group.leader?;
        if !needs_rebalance && join.version >= SKIP_ASSIGNMENT {
            let mut response = handle.group.joined(leader, true);
            response.skip_assignment = true;
            return Some(DeferredEvent::Respond(request, GroupResponse::JoinGroup(response)));
        }
        handle.group.members.set_join(leader, Some(Awaiting::new(request)));
        handle.rebalance("the group was downgraded");
        let group = handle.incarnation;
        Some(DeferredEvent::Classic(ClassicEvent::Awaiting { group, key: leader, request }))
    }
}
