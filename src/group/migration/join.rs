//! `JoinGroup` to a consumer group: a member of the classic protocol takes part in it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::downgrade::JoinerDowngrade;
use super::embedded::{known_partitions, subscribed};
use super::sync::ClassicMemberResponse;
use crate::codec::SHORT_STRING_MAX;
use crate::error_code::ErrorCode;
use crate::group::classic::{
    ClassicGroupError, ClassicResponse, JoinAnswer, JoinGroup, MEMBER_ID_REQUIRED, Protocol,
};
use crate::group::consumer::{
    ClassicMetadata, ConsumerGroupError, ConsumerGroupMut, MemberMetadata, MigrationPolicy,
};
use crate::group::member_id::draw_member_id;
use crate::group::modern::Sender;
use crate::group::protocol::{CONSUMER, Subscription};
use crate::group::runtime::MemberKey;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::topic::TopicId;

/// What is left to do for a `JoinGroup` that a consumer group has accepted.
pub(in crate::group) enum Joined {
    Respond(Box<ClassicMemberResponse>),
    Downgrade(Box<JoinerDowngrade>),
}

/// Why a `JoinGroup` is refused, and the member id for the response.
type JoinRefusal = (ClassicGroupError, Option<Arc<str>>);

impl ConsumerGroupMut<'_> {
    pub(in crate::group) fn join(
        &mut self,
        request: RequestId,
        join: &JoinGroup<'_>,
        random: &mut dyn Random,
    ) -> Result<Joined, JoinRefusal> {
        let refused = |error| (error, None);
        let group = &*self.group;
        let bytes = join.member_id.len();
        if bytes > SHORT_STRING_MAX {
            return Err(refused(ClassicGroupError::TextTooLong { bytes }));
        }
        if self.context.config.migration == MigrationPolicy::Disabled {
            return Err(refused(ClassicGroupError::Protocols));
        }
        let by_id = group.find(join.member_id);
        let by_instance = join.instance_id.and_then(|id| group.find_instance(id));
        let max = self.context.config.modern.max_size;
        group
            .check_size(by_id, by_instance, max)
            .map_err(|_| refused(ClassicGroupError::Full { max }))?;
        let fits = join.protocol_type == CONSUMER
            && join.protocols.iter().any(|protocol| group.is_shared(protocol.name));
        if !fits {
            return Err(refused(ClassicGroupError::Protocols));
        }
        let drawn = join.member_id.is_empty().then(|| draw_member_id(random));
        if let Some(id) = &drawn
            && join.instance_id.is_none()
            && join.version >= MEMBER_ID_REQUIRED
        {
            return Err((ClassicGroupError::MemberIdRequired, Some((&**id).into())));
        }
        let sender = match (join.instance_id, by_instance) {
            (None, _) => by_id.map_or(Sender::New, Sender::Member),
            (Some(_), None) if drawn.is_some() => Sender::New,
            (Some(_), None) => return Err(refused(ClassicGroupError::UnknownMember)),
            (Some(_), Some(owner)) if drawn.is_some() => Sender::Replaces(owner),
            (Some(_), Some(owner)) if by_id == Some(owner) => Sender::Member(owner),
            (Some(_), Some(_)) => return Err(refused(ClassicGroupError::FencedInstance)),
        };
        let member_id = drawn.as_deref().unwrap_or(join.member_id);
        self.update_classic_member(request, sender, member_id, join).map_err(refused)
    }

    fn update_classic_member(
        &mut self,
        request: RequestId,
        sender: Sender,
        member_id: &str,
        join: &JoinGroup<'_>,
    ) -> Result<Joined, ClassicGroupError> {
        let first = join.protocols.first().ok_or(ClassicGroupError::Protocols)?;
        let subscription =
            Subscription::decode(first.metadata).map_err(|_| ClassicGroupError::Protocols)?;
        let failed = |error| match error {
            ConsumerGroupError::Limit(limit) => ClassicGroupError::Limit(limit),
            _ => ClassicGroupError::Coordinator { code: ErrorCode::UnknownServerError },
        };
        let generation = self.group.epoch();
        let downgrades = matches!(sender, Sender::Replaces(it) if self.downgrades_with(it));
        let updated = |before: Option<&MemberMetadata>| {
            Some(classic_metadata(before, join, &subscription)).filter(|now| before != Some(now))
        };
        let update = self.update_metadata(request, sender, member_id, true, updated);
        let update = update.map_err(failed)?;
        self.bump_epoch_if_due(update.bump).map_err(failed)?;
        if downgrades {
            return Ok(Joined::Downgrade(Box::new(self.downgrade_for(member_id, generation))));
        }
        self.assign(Some(&update)).map_err(failed)?;
        let owned = known_partitions(subscription.owned.iter(), self.image);
        let owned = owned.iter().map(|it| (it.topic_id, core::slice::from_ref(&it.partition)));
        let owned: Vec<(TopicId, &[i32])> = owned.collect();
        self.reconcile_member(update.member, update.has_new_subscription, Some(&owned))
            .map_err(failed)?;

        let member = self.group.member(update.member).ok_or(ClassicGroupError::UnknownMember)?;
        let member_id: Arc<str> = member_id.into();
        let response = JoinAnswer {
            result: Ok(()),
            generation: member.assignment().epoch,
            protocol_type: Some(CONSUMER.into()),
            protocol: Some(first.name.into()),
            leader: None,
            skip_assignment: false,
            member_id: Some(member_id.clone()),
            members: Vec::new(),
        };
        let event = ClassicMemberResponse {
            request,
            group: self.incarnation,
            member_id,
            session_ms: join.session_timeout_ms,
            sync_ms: Some(join.rebalance_timeout()),
            response: ClassicResponse::Join(response),
        };
        Ok(Joined::Respond(event.into()))
    }

    /// Whether the group is downgraded if this member rejoins with the classic protocol.
    fn downgrades_with(&self, key: MemberKey) -> bool {
        self.group.member(key).is_some_and(|member| member.metadata().classic.is_none())
            && self.group.classic_members() + 1 == self.group.len()
            && self.may_downgrade(self.group.len())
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
    let subscribed = subscribed(subscription);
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
