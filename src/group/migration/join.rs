//! `JoinGroup` to a consumer group: a member of the classic protocol takes part in it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::embedded::{CONSUMER, known_partitions};
use super::sync::ClassicMemberThen;
use crate::codec::SHORT_TEXT_MAX;
use crate::error_code::ErrorCode;
use crate::group::classic::{ClassicGroupError, JoinAnswer, JoinGroup, Protocol};
use crate::group::consumer::{
    ClassicMetadata, ConsumerGroup, ConsumerGroupError, Member, MemberMetadata, MigrationPolicy,
    Replaced, Sender, Update, draw_member_id, sorted_topics,
};
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEnv, GroupKey, Then};
use crate::group::protocol::Subscription;
use crate::request_id::RequestId;
use crate::topic::{TopicId, TopicName};

/// The first version in which a client is given its id before it joins.
const MEMBER_ID_REQUIRED: i16 = 4;

impl GroupCoordinator {
    /// `JoinGroup` to a consumer group with members. There is no leader: the coordinator assigns, and the member hears what it has to do
    /// when it sends its `SyncGroup`.
    pub(in crate::group) fn join_consumer_group(
        &mut self,
        request: RequestId,
        number: u32,
        join: &JoinGroup<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        match self.admit_classic_member(request, number, join, env) {
            Ok(then) => self.decided(Some(then), env),
            Err((error, member_id)) => {
                self.abandon();
                let answer = JoinAnswer::refused(error, member_id);
                self.reply(request, GroupAnswer::Join(answer));
            }
        }
    }

    fn admit_classic_member(
        &mut self,
        request: RequestId,
        number: u32,
        join: &JoinGroup<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<Then, (ClassicGroupError, Option<Arc<str>>)> {
        let refused = |error| (error, None);
        let group = self.consumer_group(number);
        let group = group.ok_or_else(|| refused(ClassicGroupError::UnknownMember))?;
        let bytes = join.member_id.len();
        if bytes > SHORT_TEXT_MAX {
            return Err(refused(ClassicGroupError::TextTooLong { bytes }));
        }
        if self.config.consumer.migration == MigrationPolicy::Disabled {
            return Err(refused(ClassicGroupError::Protocols));
        }
        let by_id = group.find(join.member_id);
        let by_instance = join.instance_id.and_then(|id| group.find_instance(id));
        let max = self.config.consumer.max_size;
        group
            .check_size(by_id, by_instance, max)
            .map_err(|_| refused(ClassicGroupError::Full { max }))?;
        let fits = join.protocol_type == CONSUMER
            && join.protocols.iter().any(|protocol| group.is_shared(protocol.name));
        if !fits {
            return Err(refused(ClassicGroupError::Protocols));
        }
        let drawn = join.member_id.is_empty().then(|| draw_member_id(env.random));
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
        self.take_classic_member(request, number, sender, member_id, join, env).map_err(refused)
    }

    fn take_classic_member(
        &mut self,
        request: RequestId,
        number: u32,
        sender: Sender,
        member_id: &str,
        join: &JoinGroup<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<Then, ClassicGroupError> {
        let first = join.protocols.first().ok_or(ClassicGroupError::Protocols)?;
        let subscription =
            Subscription::decode(first.metadata).map_err(|_| ClassicGroupError::Protocols)?;
        let failed = |error| match error {
            ConsumerGroupError::Limit(limit) => ClassicGroupError::Limit(limit),
            _ => ClassicGroupError::Coordinator { code: ErrorCode::UnknownServerError },
        };
        let generation = self.consumer_group(number).map_or(0, ConsumerGroup::epoch);
        let (turns_classic, replaced) = match sender {
            Sender::Replaces(former) => (
                self.is_last_consumer_member(number, former, env),
                self.replace_member(number, former, member_id),
            ),
            Sender::Member(_) | Sender::New => (false, Replaced::default()),
        };
        let metadata = self.classic_metadata(number, member_id, join, &subscription);
        let update = self.change_metadata(request, number, member_id, metadata, true, env);
        let update = Update { replaced, ..update.map_err(failed)? };
        self.raise_epoch(number, update.bumps, env).map_err(failed)?;
        if turns_classic {
            let then = self.downgrade_by_joiner(request, number, member_id, generation, join, env);
            return then.ok_or(ClassicGroupError::UnknownMember);
        }
        self.assign(number, &update, env).map_err(failed)?;
        let owned = known_partitions(subscription.owned.iter(), env.image);
        let owned: Vec<(TopicId, [i32; 1])> =
            owned.iter().map(|it| (it.topic_id, [it.partition])).collect();
        let owned: Vec<(TopicId, &[i32])> =
            owned.iter().map(|(topic, partition)| (*topic, &partition[..])).collect();
        let has_new = update.has_new_subscription;
        self.reconcile_member(number, update.member, has_new, Some(&owned), env).map_err(failed)?;
        self.welcome(request, number, update.member, join).ok_or(ClassicGroupError::UnknownMember)
    }

    /// What the member has said with this request; `None` if it had said the same.
    fn classic_metadata(
        &self,
        number: u32,
        member_id: &str,
        join: &JoinGroup<'_>,
        subscription: &Subscription<'_>,
    ) -> Option<MemberMetadata> {
        let group = self.consumer_group(number)?;
        let before = group.find(member_id).and_then(|member| group.member(member));
        let before = before.map(Member::metadata);
        let topics = subscription.topics.iter().map(|it| TopicName::from(&*it.to_str_lossy()));
        let rack_id = subscription.rack_id.filter(|rack| !rack.is_empty());
        let rack_id = rack_id.map(|rack| Box::from(&*rack.to_str_lossy()));
        let protocols = join
            .protocols
            .iter()
            .map(|protocol| Protocol::new(protocol.name.into(), protocol.metadata));
        let instance_id = join.instance_id.map(Box::from);
        let metadata = MemberMetadata {
            instance_id: instance_id.or_else(|| before.and_then(|it| it.instance_id.clone())),
            rack_id: rack_id.or_else(|| before.and_then(|it| it.rack_id.clone())),
            client_id: join.client_id.into(),
            client_host: join.client_host.into(),
            topics: sorted_topics(topics.collect()),
            expression: Some(Box::default()),
            rebalance_timeout_ms: join.rebalance_timeout(),
            assignor: before.and_then(|it| it.assignor.clone()),
            classic: Some(Arc::new(ClassicMetadata {
                session_timeout_ms: join.session_timeout_ms,
                protocols: protocols.collect(),
            })),
        };
        (before != Some(&metadata)).then_some(metadata)
    }

    /// What a member hears once all this is replicated.
    fn welcome(
        &self,
        request: RequestId,
        number: u32,
        member: u32,
        join: &JoinGroup<'_>,
    ) -> Option<Then> {
        let born = self.groups.get(number)?.born;
        let entry = self.consumer_group(number)?.member(member)?;
        let member_id: Arc<str> = entry.id().into();
        let answer = JoinAnswer {
            result: Ok(()),
            generation: entry.assignment().epoch,
            protocol_type: Some(CONSUMER.into()),
            protocol: join.protocols.first().map(|protocol| protocol.name.into()),
            leader: None,
            skip_assignment: false,
            member_id: Some(member_id.clone()),
            members: Vec::new(),
        };
        let group = GroupKey { number, born };
        let (session_ms, rebalance_ms) = (join.session_timeout_ms, join.rebalance_timeout());
        let answer = GroupAnswer::Join(answer);
        let sync_ms = Some(rebalance_ms);
        Some(ClassicMemberThen { request, group, member_id, session_ms, sync_ms, answer }.into())
    }

    /// Whether the group becomes a classic one if this member comes back with the classic protocol.
    fn is_last_consumer_member(&self, number: u32, member: u32, env: &GroupEnv<'_>) -> bool {
        let Some(group) = self.consumer_group(number) else { return false };
        let is_consumer = group.member(member).is_some_and(|it| it.metadata().classic.is_none());
        is_consumer
            && group.classic_members() + 1 == group.len()
            && self.may_downgrade(number, group.len(), env)
    }
}
