//! Classic protocol requests to a consumer group.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::consumer_protocol::{assignment_bytes, member_metadata, resolve_partitions};
use crate::codec::MAX_STRING_LEN;
use crate::error_code::ErrorCode;
use crate::group::classic::{
    ClassicGroup, ClassicGroupError, ClassicResponse, JoinAnswer, JoinGroup, LeaveAnswer,
    LeaveGroup, MEMBER_ID_REQUIRED_VERSION, Protocol, SKIP_ASSIGNMENT_VERSION, SyncAnswer,
    SyncGroup,
};
use crate::group::consumer::{
    ClassicMetadata, ConsumerGroup, ConsumerGroupError, ConsumerGroupMut, MemberMetadata,
    MigrationPolicy,
};
use crate::group::member_id::generate_member_id;
use crate::group::modern::{ClassicTimeouts, MemberState, MetadataRecord, ModernError, Requester};
use crate::group::protocol::{CONSUMER, Subscription};
use crate::group::runtime::{GroupIdentity, MemberKey, TimeoutKind};
use crate::random::Random;
use crate::request_id::RequestId;
use crate::sort::sort;
use crate::topic::TopicId;

/// The remaining step of a valid `JoinGroup` to a consumer group.
pub(in crate::group) enum JoinOutcome {
    Respond(Box<ClassicMemberResponse>),
    /// The client has to rejoin with this member id (KIP-394).
    MemberIdRequired(Arc<str>),
    /// A static member's rejoin downgrades the group. Holds the classic group that is to replace
    /// the consumer group, and whether it needs a rebalance.
    Downgrade(Box<ClassicGroup>, bool),
}

impl ConsumerGroupMut<'_> {
    pub(in crate::group) fn join(
        &mut self,
        request: RequestId,
        join: &JoinGroup<'_>,
        random: &mut dyn Random,
    ) -> Result<JoinOutcome, ClassicGroupError> {
        let group = &*self.group;
        let bytes = join.member_id.len();
        if bytes > MAX_STRING_LEN {
            return Err(ClassicGroupError::TextTooLong { bytes });
        }
        if self.context.config.migration == MigrationPolicy::Disabled {
            return Err(ClassicGroupError::Protocols);
        }
        let by_id = group.find(join.member_id);
        let by_instance = join.instance_id.and_then(|id| group.find_instance(id));
        let max = self.context.config.modern.max_size;
        if group.is_full_for(by_id.or(by_instance), max) {
            return Err(ClassicGroupError::Full { max });
        }
        let is_compatible = join.protocol_type == CONSUMER
            && join.protocols.iter().any(|protocol| group.supports_classic_protocol(protocol.name));
        if !is_compatible {
            return Err(ClassicGroupError::Protocols);
        }
        let generated_id = join.member_id.is_empty().then(|| generate_member_id(random));
        if let Some(id) = &generated_id
            && join.instance_id.is_none()
            && join.version >= MEMBER_ID_REQUIRED_VERSION
        {
            return Ok(JoinOutcome::MemberIdRequired((&**id).into()));
        }
        let requester = match (join.instance_id, by_instance) {
            (None, _) => by_id.map_or(Requester::New, Requester::Member),
            (Some(_), None) if generated_id.is_some() => Requester::New,
            (Some(_), None) => return Err(ClassicGroupError::UnknownMember),
            (Some(_), Some(owner)) if generated_id.is_some() => Requester::Replaces(owner),
            (Some(_), Some(owner)) if by_id == Some(owner) => Requester::Member(owner),
            (Some(_), Some(_)) => return Err(ClassicGroupError::FencedInstance),
        };
        let member_id = generated_id.as_deref().unwrap_or(join.member_id);
        self.update_classic_member(request, requester, member_id, join)
    }

    fn update_classic_member(
        &mut self,
        request: RequestId,
        requester: Requester,
        member_id: &str,
        join: &JoinGroup<'_>,
    ) -> Result<JoinOutcome, ClassicGroupError> {
        let preferred = join.protocols.first().ok_or(ClassicGroupError::Protocols)?;
        let subscription =
            Subscription::decode(preferred.metadata).map_err(|_| ClassicGroupError::Protocols)?;
        let to_classic_error = |error| match error {
            ConsumerGroupError::Limit(limit) => ClassicGroupError::Limit(limit),
            _ => ClassicGroupError::Coordinator { code: ErrorCode::UnknownServerError },
        };
        let generation = self.group.epoch();
        let is_modern = |key| self.group.member(key).is_some_and(|it| !it.metadata().is_classic());
        let downgrades = matches!(requester, Requester::Replaces(it) if is_modern(it))
            && self.group.classic_members() + 1 == self.group.len()
            && self.may_downgrade(self.group.len());
        let updated = |before: Option<&MemberMetadata>| {
            Some(classic_metadata(before, join, &subscription)).filter(|new| before != Some(new))
        };
        let update = self.update_metadata(request, requester, member_id, updated);
        let update = update.map_err(to_classic_error)?;
        self.bump_epoch_if_due(update.bump_reason).map_err(to_classic_error)?;
        if downgrades {
            let needs_rebalance = !self.group.is_reconciled_without(member_id)
                || join.version < SKIP_ASSIGNMENT_VERSION;
            let classic = self.downgrade(&[], Some(member_id), generation);
            return Ok(JoinOutcome::Downgrade(Box::new(classic), needs_rebalance));
        }
        self.assign(Some(&update)).map_err(to_classic_error)?;
        let owned = resolve_partitions(subscription.owned.iter(), self.image);
        let owned = owned.iter().map(|it| (it.topic_id, core::slice::from_ref(&it.partition)));
        let owned: Vec<(TopicId, &[i32])> = owned.collect();
        self.reconcile_member(update.member, update.has_new_subscription, Some(&owned))
            .map_err(to_classic_error)?;

        let member = self.group.member(update.member).ok_or(ClassicGroupError::UnknownMember)?;
        let member_id: Arc<str> = member_id.into();
        let response = JoinAnswer {
            result: Ok(()),
            generation: member.assignment().epoch,
            protocol_type: Some(CONSUMER.into()),
            protocol: Some(preferred.name.into()),
            leader: None,
            skip_assignment: false,
            member_id: Some(member_id.clone()),
            members: Vec::new(),
        };
        let event = ClassicMemberResponse {
            request,
            group: self.identity,
            member_id,
            timeouts: ClassicTimeouts {
                session_timeout_ms: join.session_timeout_ms,
                sync_timeout_ms: Some(join.rebalance_timeout()),
            },
            response: ClassicResponse::Join(response),
        };
        Ok(JoinOutcome::Respond(event.into()))
    }

    /// `SyncGroup`: returns the member's assigned partitions. Ignores the request's assignments.
    pub(in crate::group) fn sync_classic_member(
        &mut self,
        request: RequestId,
        sync: &SyncGroup<'_>,
    ) -> Result<ClassicMemberResponse, ClassicGroupError> {
        let (group, unknown) = (&*self.group, ClassicGroupError::UnknownMember);
        let key =
            group.validate_classic_member(sync.member_id, sync.instance_id, sync.generation)?;
        let member = group.member(key).ok_or(unknown)?;
        let classic = member.metadata().classic.as_ref().ok_or(unknown)?;
        let preferred = classic.protocols.first().ok_or(unknown)?;
        // Deviation: a member that joined before the upgrade sends its classic group's protocol,
        // or that of a generation which a failover has lost. Kafka returns a fatal error unless
        // that is the member's first protocol.
        let has_rejoined = member.timers.get(TimeoutKind::Sync).is_some();
        let accepted_count = if has_rejoined { 1 } else { classic.protocols.len() };
        let is_accepted =
            |name| classic.protocols.iter().take(accepted_count).any(|it| &*it.name == name);
        if sync.protocol_type.is_some_and(|it| it != CONSUMER) {
            return Err(ClassicGroupError::Protocols);
        }
        if !sync.protocol.is_none_or(is_accepted) {
            // A single protocol may come from a classic group's record, which omits the others.
            let may_support = !has_rejoined && classic.protocols.len() == 1;
            return Err(if may_support {
                ClassicGroupError::Rebalancing
            } else {
                ClassicGroupError::Protocols
            });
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
            assignment: assignment_bytes(&preferred.metadata, assigned, self.image),
        };
        Ok(ClassicMemberResponse {
            request,
            group: self.identity,
            member_id: member.id().into(),
            timeouts: ClassicTimeouts {
                session_timeout_ms: classic.session_timeout_ms,
                sync_timeout_ms: None,
            },
            response: ClassicResponse::Sync(Ok(response)),
        })
    }
}

/// The metadata of a member after its `JoinGroup`.
fn classic_metadata(
    before: Option<&MemberMetadata>,
    join: &JoinGroup<'_>,
    subscription: &Subscription<'_>,
) -> MemberMetadata {
    let protocols = join
        .protocols
        .iter()
        .map(|protocol| Protocol::new(protocol.name.into(), protocol.metadata));
    let instance_id = join.instance_id.map(Box::from);
    let subscribed = member_metadata(subscription);
    MemberMetadata {
        instance_id: instance_id.or_else(|| before.and_then(|it| it.instance_id.clone())),
        rack_id: subscribed.rack_id.or_else(|| before.and_then(|it| it.rack_id.clone())),
        client_id: join.client_id.into(),
        client_host: join.client_host.into(),
        rebalance_timeout_ms: join.rebalance_timeout(),
        assignor: before.and_then(|it| it.assignor.clone()),
        classic: Some(Arc::new(ClassicMetadata {
            session_timeout_ms: join.session_timeout_ms,
            protocols: protocols.collect(),
        })),
        ..subscribed
    }
}

/// A deferred response to a classic member, with the timeouts that start when it is sent.
#[derive(Clone, Debug)]
pub(in crate::group) struct ClassicMemberResponse {
    pub(in crate::group) request: RequestId,
    pub(in crate::group) group: GroupIdentity,
    pub(in crate::group) member_id: Arc<str>,
    pub(in crate::group) timeouts: ClassicTimeouts,
    pub(in crate::group) response: ClassicResponse,
}

/// Converts an error of `validate_member` for the classic protocol.
const fn member_error(error: ModernError) -> ClassicGroupError {
    match error {
        ModernError::FencedInstance => ClassicGroupError::FencedInstance,
        _ => ClassicGroupError::UnknownMember,
    }
}

impl ConsumerGroup {
    /// Validates a classic member's ids and generation, and returns its key.
    pub(in crate::group) fn validate_classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<MemberKey, ClassicGroupError> {
        let key = self.validate_member(member_id, instance_id).map_err(member_error)?;
        let member = self.member(key).filter(|member| member.metadata().classic.is_some());
        let current = member.ok_or(ClassicGroupError::UnknownMember)?.assignment().epoch;
        ClassicGroupError::check_generation(generation, current)?;
        Ok(key)
    }

    /// Returns the members that a `LeaveGroup` names, sorted and distinct, and the response
    /// entries. An administrator may name a static member by its instance id alone.
    pub(in crate::group) fn find_leaving(
        &self,
        leave: &LeaveGroup<'_>,
    ) -> (Vec<MemberKey>, Vec<LeaveAnswer>) {
        let mut leaving_members = Vec::new();
        let responses = leave.members.iter().map(|member| {
            let found = match member.instance_id.and_then(|id| self.find_instance(id)) {
                Some(key) if member.member_id.is_empty() => Ok(key),
                _ => self.validate_member(member.member_id, member.instance_id),
            };
            member.response(found.map(|key| leaving_members.push(key)).map_err(member_error))
        });
        let responses = responses.collect();
        sort(&mut leaving_members);
        leaving_members.dedup();
        (leaving_members, responses)
    }
}
