//! `SyncGroup`, `Heartbeat` and `LeaveGroup` to a consumer group.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::embedded::{CONSUMER, assignment_bytes};
use crate::group::classic::{
    ClassicGroupError, Heartbeat, LeaveAnswer, LeaveGroup, SyncAnswer, SyncGroup, rebalance_timeout,
};
use crate::group::consumer::{
    ConsumerEvent, ConsumerGroup, ConsumerGroupError, ConsumerGroupMut, MemberKey, MemberState,
    MemberTimer, Removal, TimeoutKind,
};
use crate::group::coordinator::{
    DeferredEvent, GroupAnswer, GroupCoordinator, GroupEnv, GroupKey, Kind, Undo,
};
use crate::group::journal::WriteFailure;
use crate::request_id::RequestId;

/// The response to a member of the classic protocol, and its timeouts from then on.
#[derive(Clone, Debug)]
pub(in crate::group) struct ClassicMemberResponse {
    pub(super) request: RequestId,
    pub(super) group: GroupKey,
    pub(super) member_id: Arc<str>,
    pub(super) session_ms: i32,
    /// How long it may take until its `SyncGroup`, if it has to send one.
    pub(super) sync_ms: Option<i32>,
    pub(super) answer: GroupAnswer,
}

impl From<ClassicMemberResponse> for DeferredEvent {
    fn from(event: ClassicMemberResponse) -> Self {
        Self::Consumer(ConsumerEvent::Classic(Box::new(event)))
    }
}

/// The classic protocol's form of an error of [`ConsumerGroup::validate_member`].
const fn member_error(error: ConsumerGroupError) -> ClassicGroupError {
    match error {
        ConsumerGroupError::Fenced => ClassicGroupError::FencedInstance,
        _ => ClassicGroupError::UnknownMember,
    }
}

impl ConsumerGroup {
    /// The classic member that a request is from.
    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<MemberKey, ClassicGroupError> {
        let key = self.validate_member(member_id, instance_id).map_err(member_error)?;
        let member = self.member(key).filter(|member| member.metadata().classic.is_some());
        let current = member.ok_or(ClassicGroupError::UnknownMember)?.assignment().epoch;
        if generation == current {
            Ok(key)
        } else {
            Err(ClassicGroupError::Generation { received: generation, current })
        }
    }

    /// Whether a classic member would get another assignment, or has to report a revocation.
    fn must_rejoin(&self, key: MemberKey) -> bool {
        let Some(member) = self.member(key) else { return false };
        let assignment = member.assignment();
        let is_assigned = |partition| {
            assignment.assigned.binary_search_by(|owned| owned.partition.cmp(partition)).is_ok()
        };
        match assignment.state {
            _ if assignment.epoch < self.assignment_epoch() => true,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => {
                let mut missing = member.target().iter().filter(|it| !is_assigned(it));
                missing.all(|&partition| self.is_free(partition))
            }
            MemberState::Stable | MemberState::Unknown => false,
        }
    }
}

impl ConsumerGroupMut<'_> {
    fn sync_classic_member(
        &mut self,
        request: RequestId,
        sync: &SyncGroup<'_>,
    ) -> Result<DeferredEvent, ClassicGroupError> {
        let (group, unknown) = (&*self.group, ClassicGroupError::UnknownMember);
        let key = group.classic_member(sync.member_id, sync.instance_id, sync.generation)?;
        let member = group.member(key).ok_or(unknown)?;
        let classic = member.metadata().classic.as_ref().ok_or(unknown)?;
        let first = classic.protocols.first().ok_or(unknown)?;
        // Deviation: a member that joined before the upgrade names the protocol that its classic
        // group had selected. Kafka accepts only its first one, and responds with a fatal error.
        let has_joined_here = member.timers.get(TimeoutKind::Sync).is_some();
        let accepted = if has_joined_here { 1 } else { classic.protocols.len() };
        let is_accepted =
            |name| classic.protocols.iter().take(accepted).any(|it| &*it.name == name);
        if sync.protocol_type.is_some_and(|it| it != CONSUMER)
            || !sync.protocol.is_none_or(is_accepted)
        {
            return Err(ClassicGroupError::Protocols);
        }
        let assignment = member.assignment();
        if group.assignment_epoch() > assignment.epoch && assignment.state != MemberState::Unrevoked
        {
            self.start_join_timer(key);
            return Err(ClassicGroupError::Rebalancing);
        }
        let assigned = assignment.assigned.iter().map(|owned| owned.partition);
        let response = SyncAnswer {
            protocol_type: sync.protocol_type.map(Arc::from),
            protocol: sync.protocol.map(Arc::from),
            assignment: assignment_bytes(&first.metadata, assigned, self.image),
        };
        let event = ClassicMemberResponse {
            request,
            group: self.key,
            member_id: member.id().into(),
            session_ms: classic.session_timeout_ms,
            sync_ms: None,
            answer: GroupAnswer::Sync(Ok(response)),
        };
        Ok(event.into())
    }

    /// Gives a member its rebalance timeout to join again, unless that runs. Returns whether it
    /// did.
    fn start_join_timer(&mut self, key: MemberKey) -> bool {
        let member = self.group.member(key).filter(|it| it.timers.get(TimeoutKind::Join).is_none());
        let Some(metadata) = member.map(crate::group::consumer::Member::metadata) else {
            return false;
        };
        let Some(classic) = &metadata.classic else { return false };
        let ms = rebalance_timeout(metadata.rebalance_timeout_ms, classic.session_timeout_ms);
        self.set_timer(key, TimeoutKind::Join, ms);
        true
    }

    /// Cancels the join timer of a member whose heartbeat failed with a refused write, if that
    /// write was the reason to join. O(target of the member).
    ///
    /// Deviation: Kafka fences the member when the timer fires.
    pub(in crate::group) fn cancel_needless_join_timer(&mut self, member_id: &str) {
        if let Some(key) = self.group.find(member_id).filter(|&key| !self.group.must_rejoin(key)) {
            self.cancel_timer(key, TimeoutKind::Join);
        }
    }
}

impl GroupCoordinator {
    /// `SyncGroup`: the member receives its assigned partitions. The request's own assignments are
    /// ignored.
    pub(in crate::group) fn sync_with_consumer_group(
        &mut self,
        request: RequestId,
        number: u32,
        sync: &SyncGroup<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        let group = self.consumer(number, env).ok_or(ClassicGroupError::UnknownMember);
        match group.and_then(|mut group| group.sync_classic_member(request, sync)) {
            Ok(event) => self.finish_operation(Some(event), env),
            Err(error) => self.reply(request, GroupAnswer::Sync(Err(error))),
        }
    }

    /// `Heartbeat`: renews the member's session, and returns whether it has to join again.
    pub(in crate::group) fn handle_classic_heartbeat(
        &mut self,
        number: u32,
        heartbeat: &Heartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<(), ClassicGroupError> {
        let Heartbeat { group_id, member_id, instance_id, generation } = *heartbeat;
        let mut handle = self.consumer(number, env).ok_or(ClassicGroupError::UnknownMember)?;
        let key = handle.group.classic_member(member_id, instance_id, generation)?;
        handle.renew_session(key);
        // Deviation: in Kafka the heartbeat of a classic member never computes a target. Without
        // another member, a change waits until one joins.
        if !handle.group.has_consumer_member()
            && handle.bump_epoch_if_due(None).and_then(|()| handle.assign(None)).is_err()
        {
            self.abandon();
            handle = self.consumer(number, env).ok_or(ClassicGroupError::UnknownMember)?;
        }
        if !handle.group.must_rejoin(key) {
            return Ok(());
        }
        if handle.start_join_timer(key) && !self.journal.is_idle() {
            let (group, member) = (group_id.into(), member_id.into());
            self.defer_operation(
                Some(DeferredEvent::Consumer(ConsumerEvent::JoinRequested { group, member })),
                env,
            );
        }
        Err(ClassicGroupError::Rebalancing)
    }

    /// Cancels a timer in a group that a downgrade has replaced, in case that is rolled back.
    /// O(uncommitted changes).
    fn cancel_displaced_timer(&mut self, key: GroupKey, member_id: &str, timeout: TimeoutKind) {
        let displaced = self.journal.changes_mut().find_map(|undo| match undo {
            Undo::Group { before: Some(group), .. } if group.incarnation == key.incarnation => {
                Some(&mut group.kind)
            }
            _ => None,
        });
        if let Some(Kind::Consumer(group)) = displaced
            && let Some(member) = group.find(member_id)
            && let Some(timer) = group.timer(MemberTimer { group: key.number, member, timeout })
        {
            self.timers.cancel(timer);
        }
    }

    /// Responds to a classic member once all that the response rests on is committed.
    pub(in crate::group) fn complete_classic_member(
        &mut self,
        event: ClassicMemberResponse,
        result: Result<(), WriteFailure>,
        env: &GroupEnv<'_>,
    ) {
        let ClassicMemberResponse { request, group, member_id, session_ms, sync_ms, answer } =
            event;
        let ended = if sync_ms.is_some() { TimeoutKind::Join } else { TimeoutKind::Sync };
        match self.consumer(group.number, env).filter(|handle| handle.key == group) {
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
                _ => {}
            },
            None if result.is_ok() => self.cancel_displaced_timer(group, &member_id, ended),
            None => {}
        }
        match result {
            Ok(()) => self.reply(request, answer),
            Err(failure) => self.reply(request, answer.refused(failure)),
        }
    }

    /// `LeaveGroup`: members of either protocol are removed together. An administrator may name a
    /// static member by its instance id alone.
    pub(in crate::group) fn leave_consumer_group(
        &mut self,
        number: u32,
        leave: &LeaveGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<Vec<LeaveAnswer>, ClassicGroupError> {
        let group = self.consumer_group(number).ok_or(ClassicGroupError::UnknownMember)?;
        let mut leavers = Vec::new();
        let responses = leave.members.iter().map(|member| {
            let found = match member.instance_id.and_then(|id| group.find_instance(id)) {
                Some(key) if member.member_id.is_empty() => Ok(key),
                _ => group.validate_member(member.member_id, member.instance_id),
            };
            LeaveAnswer {
                member_id: member.member_id.into(),
                instance_id: member.instance_id.map(Into::into),
                result: found.map(|key| leavers.push(key)).map_err(member_error),
            }
        });
        let responses = responses.collect();
        crate::sort::sort(&mut leavers);
        leavers.dedup();
        if !leavers.is_empty() {
            self.remove_members(number, &leavers, Removal::LeaveGroup, env)
                .map_err(|error| ClassicGroupError::Coordinator { code: error.code() })?;
        }
        Ok(responses)
    }
}
