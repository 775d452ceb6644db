//! `SyncGroup`, `Heartbeat` and `LeaveGroup` to a consumer group.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::embedded::assignment_bytes;
use crate::group::classic::{
    ClassicGroupError, ClassicResponse, LeaveAnswer, LeaveGroup, SyncAnswer, SyncGroup,
    rebalance_timeout,
};
use crate::group::consumer::{ConsumerGroup, ConsumerGroupMut, ConsumerMember};
use crate::group::modern::{MemberState, ModernError};
use crate::group::protocol::CONSUMER;
use crate::group::runtime::{Incarnation, MemberKey, TimeoutKind};
use crate::request_id::RequestId;
use crate::sort::sort;

/// The response to a member of the classic protocol, and its timeouts from then on.
#[derive(Clone, Debug)]
pub(in crate::group) struct ClassicMemberResponse {
    pub(in crate::group) request: RequestId,
    pub(in crate::group) group: Incarnation,
    pub(in crate::group) member_id: Arc<str>,
    pub(in crate::group) session_ms: i32,
    /// How long it may take until its `SyncGroup`, if it has to send one.
    pub(in crate::group) sync_ms: Option<i32>,
    pub(in crate::group) response: ClassicResponse,
}

/// The classic protocol's form of an error of `validate_member`.
const fn member_error(error: ModernError) -> ClassicGroupError {
    match error {
        ModernError::FencedInstance => ClassicGroupError::FencedInstance,
        _ => ClassicGroupError::UnknownMember,
    }
}

impl ConsumerGroup {
    /// The classic member that a request is from.
    pub(in crate::group) fn classic_member(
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

    /// The members that a `LeaveGroup` names, sorted and distinct, and its response. An
    /// administrator may name a static member by its instance id alone.
    pub(in crate::group) fn leavers(
        &self,
        leave: &LeaveGroup<'_>,
    ) -> (Vec<MemberKey>, Vec<LeaveAnswer>) {
        let mut leavers = Vec::new();
        let responses = leave.members.iter().map(|member| {
            let found = match member.instance_id.and_then(|id| self.find_instance(id)) {
                Some(key) if member.member_id.is_empty() => Ok(key),
                _ => self.validate_member(member.member_id, member.instance_id),
            };
            member.response(found.map(|key| leavers.push(key)).map_err(member_error))
        });
        let responses = responses.collect();
        sort(&mut leavers);
        leavers.dedup();
        (leavers, responses)
    }

    /// Whether a classic member would get another assignment, or has to report a revocation.
    pub(in crate::group) fn must_rejoin(&self, key: MemberKey) -> bool {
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
    pub(in crate::group) fn sync_classic_member(
        &mut self,
        request: RequestId,
        sync: &SyncGroup<'_>,
    ) -> Result<ClassicMemberResponse, ClassicGroupError> {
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
        Ok(ClassicMemberResponse {
            request,
            group: self.incarnation,
            member_id: member.id().into(),
            session_ms: classic.session_timeout_ms,
            sync_ms: None,
            response: ClassicResponse::Sync(Ok(response)),
        })
    }

    /// Gives a member its rebalance timeout to join again, unless that runs. Returns whether it
    /// did.
    pub(in crate::group) fn start_join_timer(&mut self, key: MemberKey) -> bool {
        let member = self.group.member(key).filter(|it| it.timers.get(TimeoutKind::Join).is_none());
        let Some(metadata) = member.map(ConsumerMember::metadata) else {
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
