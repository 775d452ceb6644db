//! `SyncGroup`, `Heartbeat` and `LeaveGroup` to a consumer group.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::embedded::{CONSUMER, assignment_bytes};
use crate::group::classic::{
    ClassicGroupError, Heartbeat, LeaveAnswer, LeaveGroup, SyncAnswer, SyncGroup, rebalance_timeout,
};
use crate::group::consumer::{
    ConsumerGroupError, ConsumerThen, Lapse, MemberState, MemberTimer, Update,
};
use crate::group::coordinator::{
    GroupAnswer, GroupCoordinator, GroupEnv, GroupKey, Kind, Then, Undo,
};
use crate::group::journal::WriteFailure;
use crate::request_id::RequestId;

/// The answer to a member of the classic protocol, and its time-outs from then on.
#[derive(Clone, Debug)]
pub(in crate::group) struct ClassicMemberThen {
    pub(super) request: RequestId,
    pub(super) group: GroupKey,
    pub(super) member_id: Arc<str>,
    pub(super) session_ms: i32,
    /// How long it may take until its `SyncGroup`, if it has to send one.
    pub(super) sync_ms: Option<i32>,
    pub(super) answer: GroupAnswer,
}

impl From<ClassicMemberThen> for Then {
    fn from(then: ClassicMemberThen) -> Self {
        Self::Consumer(ConsumerThen::Classic(Box::new(then)))
    }
}

impl GroupCoordinator {
    /// The member of the classic protocol that a request is from.
    fn classic_member(
        &self,
        number: u32,
        (member_id, instance_id): (&str, Option<&str>),
        generation: i32,
    ) -> Result<u32, ClassicGroupError> {
        let unknown = ClassicGroupError::UnknownMember;
        let group = self.consumer_group(number).ok_or(unknown)?;
        let member = group.leaver(member_id, instance_id).map_err(|error| match error {
            ConsumerGroupError::Fenced => ClassicGroupError::FencedInstance,
            _ => unknown,
        })?;
        let entry = group.member(member).filter(|member| member.metadata().classic.is_some());
        let current = entry.ok_or(unknown)?.assignment().epoch;
        if generation == current {
            Ok(member)
        } else {
            Err(ClassicGroupError::Generation { received: generation, current })
        }
    }

    /// `SyncGroup`: the member hears what it may read. Nobody assigns but the coordinator.
    pub(in crate::group) fn sync_with_consumer_group(
        &mut self,
        request: RequestId,
        number: u32,
        sync: &SyncGroup<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        match self.sync_classic_member(request, number, sync, env) {
            Ok(then) => self.decided(Some(then), env),
            Err(error) => self.reply(request, GroupAnswer::Sync(Err(error))),
        }
    }

    fn sync_classic_member(
        &mut self,
        request: RequestId,
        number: u32,
        sync: &SyncGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<Then, ClassicGroupError> {
        let unknown = ClassicGroupError::UnknownMember;
        let ids = (sync.member_id, sync.instance_id);
        let member = self.classic_member(number, ids, sync.generation)?;
        let born = self.groups.get(number).map(|group| group.born).ok_or(unknown)?;
        let group = self.consumer_group(number).ok_or(unknown)?;
        let entry = group.member(member).ok_or(unknown)?;
        let about = entry.metadata().classic.as_ref().ok_or(unknown)?;
        let own = about.protocols.first().ok_or(unknown)?;
        // Deviation: a member that joined before the upgrade names the protocol that its classic
        // group had selected. Kafka accepts only its first one, and responds with a fatal error.
        let has_joined_here =
            entry.timers.classic.as_deref().is_some_and(|[_, sync]| sync.is_some());
        let accepted = if has_joined_here { 1 } else { about.protocols.len() };
        let is_accepted = |name| about.protocols.iter().take(accepted).any(|it| &*it.name == name);
        if sync.protocol_type.is_some_and(|it| it != CONSUMER)
            || !sync.protocol.is_none_or(is_accepted)
        {
            return Err(ClassicGroupError::Protocols);
        }
        let assignment = entry.assignment();
        if group.assignment_epoch() > assignment.epoch && assignment.state != MemberState::Unrevoked
        {
            self.expect_join(number, member, env);
            return Err(ClassicGroupError::Rebalancing);
        }
        let assigned = assignment.assigned.iter().map(|owned| owned.partition);
        let answer = SyncAnswer {
            protocol_type: sync.protocol_type.map(Arc::from),
            protocol: sync.protocol.map(Arc::from),
            assignment: assignment_bytes(&own.metadata, assigned, env.image),
        };
        let then = ClassicMemberThen {
            request,
            group: GroupKey { number, born },
            member_id: entry.id().into(),
            session_ms: about.session_timeout_ms,
            sync_ms: None,
            answer: GroupAnswer::Sync(Ok(answer)),
        };
        Ok(then.into())
    }

    /// `Heartbeat`: the member hears whether it has to join again.
    pub(in crate::group) fn hear_classic_member(
        &mut self,
        number: u32,
        heartbeat: &Heartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<(), ClassicGroupError> {
        let ids = (heartbeat.member_id, heartbeat.instance_id);
        let member = self.classic_member(number, ids, heartbeat.generation)?;
        self.renew_session(number, member, env.now);
        // Deviation: in Kafka members of the classic protocol never bring about a new assignment. If no other member is there, what
        // has changed waits until one joins.
        let is_alone = self.consumer_group(number).is_some_and(|it| !it.has_consumer_member());
        if is_alone {
            let made = { self.raise_epoch(number, false, env) }
                .and_then(|()| self.assign(number, &Update::default(), env));
            if made.is_err() {
                self.abandon();
            }
        }
        if self.has_news(number, member) {
            if self.expect_join(number, member, env) && !self.journal.is_idle() {
                let (group, member) = (heartbeat.group_id.into(), heartbeat.member_id.into());
                self.note(Some(Then::Consumer(ConsumerThen::ToldToJoin { group, member })), env);
            }
            return Err(ClassicGroupError::Rebalancing);
        }
        Ok(())
    }

    /// Whether a member would get another assignment, or has to say what it has given up.
    fn has_news(&self, number: u32, member: u32) -> bool {
        let Some(group) = self.consumer_group(number) else { return false };
        let Some(entry) = group.member(member) else { return false };
        let assignment = entry.assignment();
        let is_assigned = |partition| {
            let place =
                assignment.assigned.binary_search_by(|owned| owned.partition.cmp(partition));
            place.is_ok()
        };
        match assignment.state {
            _ if assignment.epoch < group.assignment_epoch() => true,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => {
                let mut missing = entry.target().iter().filter(|it| !is_assigned(it));
                missing.all(|&partition| group.is_free(partition))
            }
            MemberState::Stable | MemberState::Unknown => false,
        }
    }

    /// A member was told to join again, and has its rebalance time-out for that. Returns whether that time begins now.
    fn expect_join(&mut self, group: u32, member: u32, env: &GroupEnv<'_>) -> bool {
        let entry = self.consumer_group(group).and_then(|group| group.member(member));
        let Some(entry) = entry else { return false };
        let is_expected = entry
            .timers
            .classic
            .as_ref()
            .is_some_and(|timers| timers.first().is_some_and(Option::is_some));
        let metadata = entry.metadata();
        let Some(about) = metadata.classic.as_ref().filter(|_| !is_expected) else { return false };
        let timeout = rebalance_timeout(metadata.rebalance_timeout_ms, about.session_timeout_ms);
        let timer = MemberTimer { group, member, lapse: Lapse::Join };
        self.set_timer(timer, env.now.saturating_add(timeout.into()));
        true
    }

    /// A member has not heard that it is to join again, because the log has refused what was written before its heartbeat. If that was
    /// the reason, it need not. O(target of the member).
    ///
    /// Deviation: Kafka removes it when the time to join is over.
    pub(in crate::group) fn excuse_join(&mut self, group_id: &str, member_id: &str) {
        let Some(group) = self.groups.find(group_id) else { return };
        let member = self.consumer_group(group).and_then(|group| group.find(member_id));
        if let Some(member) = member.filter(|&member| !self.has_news(group, member)) {
            self.cancel_timer(MemberTimer { group, member, lapse: Lapse::Join });
        }
    }

    /// Ends a timer in a group that a downgrade has replaced, in case the log refuses that. O(changes that are not replicated).
    fn cancel_displaced_timer(&mut self, key: GroupKey, member_id: &str, lapse: Lapse) {
        let displaced = self.journal.changes_mut().find_map(|undo| match undo {
            Undo::Group { before: Some(group), .. } if group.born == key.born => {
                Some(&mut group.kind)
            }
            _ => None,
        });
        if let Some(Kind::Consumer(group)) = displaced
            && let Some(member) = group.find(member_id)
            && let Some(timer) = group.timer(MemberTimer { group: key.number, member, lapse })
        {
            self.timers.cancel(timer);
        }
    }

    /// Answers a member of the classic protocol, if what it was told is replicated.
    pub(in crate::group) fn follow_classic_member(
        &mut self,
        then: ClassicMemberThen,
        result: Result<(), WriteFailure>,
        env: &GroupEnv<'_>,
    ) {
        let ClassicMemberThen { request, group: key, member_id, session_ms, sync_ms, answer } =
            then;
        let is_same = self.groups.get(key.number).is_some_and(|group| group.born == key.born);
        let group = self.consumer_group(key.number).filter(|_| is_same);
        let member = group.and_then(|group| group.find(&member_id));
        if let Err(failure) = result {
            if let Some(member) = member.filter(|_| failure == WriteFailure::TimedOut) {
                // Deviation: what it was to hear may still count, and then it is a member. Kafka gives it no session.
                self.begin_session(key.number, member, env.now);
            }
            return self.reply(request, answer.refused(failure));
        }
        let ended = if sync_ms.is_some() { Lapse::Join } else { Lapse::Sync };
        if !is_same {
            self.cancel_displaced_timer(key, &member_id, ended);
        } else if let Some(member) = member {
            let timer = |lapse| MemberTimer { group: key.number, member, lapse };
            self.cancel_timer(timer(ended));
            self.set_timer(timer(Lapse::Session), env.now.saturating_add(session_ms.into()));
            if let Some(sync_ms) = sync_ms {
                self.set_timer(timer(Lapse::Sync), env.now.saturating_add(sync_ms.into()));
            }
        }
        self.reply(request, answer);
    }

    /// `LeaveGroup`: members of either protocol leave, or are removed.
    pub(in crate::group) fn leave_consumer_group(
        &mut self,
        number: u32,
        leave: &LeaveGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<Vec<LeaveAnswer>, ClassicGroupError> {
        let members = leave.members.iter().map(|member| (member.member_id, member.instance_id));
        let members: Vec<_> = members.collect();
        let results = self
            .dismiss(number, &members, env)
            .map_err(|error| ClassicGroupError::Coordinator { code: error.code() })?;
        let answers = results.into_iter().zip(leave.members).map(|(result, member)| LeaveAnswer {
            member_id: member.member_id.into(),
            instance_id: member.instance_id.map(Into::into),
            result: result.map_err(|error| match error {
                ConsumerGroupError::Fenced => ClassicGroupError::FencedInstance,
                _ => ClassicGroupError::UnknownMember,
            }),
        });
        Ok(answers.collect())
    }
}
