//! A heartbeat from its arrival to its answer.

use super::assignment::{CurrentAssignment, MemberState, OwnedReport, may_hold};
use super::group::{AWAY, Change, Member};
use super::members::Sender;
use super::reconcile::{MemberTarget, reconcile};
use super::request::{ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, JOIN};
use super::timers::{Lapse, MemberTimer};
use crate::group::coordinator::{Group, GroupAnswer, GroupCoordinator, GroupEnv, Kind, Then};
use crate::group::limits::Usage;
use crate::group::member_id::draw_uuid;
use crate::id_text;
use crate::metadata::TopicView;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::boxed::Box;

impl GroupCoordinator {
    /// `ConsumerGroupHeartbeat`: a member of the consumer protocol joins, says what it owns and subscribes to, hears what it may use, or
    /// leaves.
    ///
    /// The host has checked before that the protocol is enabled (else `UNSUPPORTED_VERSION`) and that the client may read the group and
    /// describe the topics that it names.
    ///
    /// One that changes nothing costs a look-up of the group and of the member, compares the fields that are present, and allocates
    /// nothing. A change of what the group subscribes to costs a new assignment, O(members and partitions) and what the assignor takes.
    pub fn consumer_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        if let Some(answer) = self.hear_steady(heartbeat, env.now) {
            let answer = GroupAnswer::ConsumerHeartbeat(Ok(answer));
            return self.reply_when_replicated(request, answer, env);
        }
        self.hear_and_answer(request, heartbeat, env);
    }

    /// The whole way of a heartbeat. Apart, so that steady ones do not pay for its stack frame.
    #[inline(never)]
    fn hear_and_answer(
        &mut self,
        request: RequestId,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        let answer = self.serve().map_err(|code| ConsumerGroupError::Unavailable { code });
        match answer.and_then(|()| self.hear(request, heartbeat, env)) {
            Ok(answer) => {
                self.dismiss_waiting_members();
                let answer = GroupAnswer::ConsumerHeartbeat(Ok(answer));
                self.decided(Some(Then::Answer { request, answer }), env);
            }
            Err(error) => {
                self.abandon();
                self.reply(request, GroupAnswer::ConsumerHeartbeat(Err(error)));
            }
        }
    }

    /// The answer to a heartbeat that says nothing new to a group in which nothing is new, as most are. `None` for any other: that goes
    /// the whole way, which ends in the same answer.
    #[inline]
    fn hear_steady(
        &mut self,
        heartbeat: &ConsumerHeartbeat<'_>,
        now: Monotonic,
    ) -> Option<ConsumerHeartbeatAnswer> {
        let ConsumerHeartbeat {
            member_epoch: 1..,
            topics: None,
            expression: None,
            assignor: None,
            owned: None,
            ..
        } = *heartbeat
        else {
            return None;
        };
        self.serve().ok()?;
        heartbeat.check().ok()?;
        let settings = self.settings(heartbeat.group_id);
        let (group, Group { kind: Kind::Consumer(entry), .. }) =
            self.groups.find_mut(heartbeat.group_id)?
        else {
            return None;
        };
        if !entry.is_steady(now) || entry.assignment_epoch() != heartbeat.member_epoch {
            return None;
        }
        let (member, about) = entry.find_mut(heartbeat.member_id)?;
        let assignment = about.assignment();
        let is_steady = assignment.epoch == heartbeat.member_epoch
            && assignment.state == MemberState::Stable
            && about.metadata().has_client_of(heartbeat);
        if !is_steady {
            return None;
        }
        let timer = MemberTimer { group, member, lapse: Lapse::Session };
        let end = now.saturating_add(settings.session_timeout_ms.into());
        self.timers.set(&mut about.timers.session, timer.into(), end);
        Some(ConsumerHeartbeatAnswer {
            new_member_id: None,
            member_epoch: heartbeat.member_epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment: None,
        })
    }

    fn hear(
        &mut self,
        request: RequestId,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<ConsumerHeartbeatAnswer, ConsumerGroupError> {
        heartbeat.check()?;
        if heartbeat.assignor.is_some_and(|name| !self.config.consumer.has_assignor(name)) {
            return Err(ConsumerGroupError::Assignor);
        }
        if matches!(heartbeat.member_epoch, JOIN | AWAY) {
            // These write each time that they are repeated.
            self.quota().check(Usage::NONE)?;
        }
        if heartbeat.member_epoch < JOIN {
            return self.hear_farewell(heartbeat, env);
        }
        let joins = heartbeat.member_epoch == JOIN;
        // An invalid expression that no member has is refused before anything is made for it, so that the refusal allocates nothing.
        let invalid = heartbeat.expression.filter(|it| !it.compiles && !it.text.is_empty());
        if invalid.is_some() && joins && self.groups.find(heartbeat.group_id).is_none() {
            return Err(ConsumerGroupError::Expression);
        }
        let (number, is_unfinished) = self.group_to_join(heartbeat, env)?;
        let group = self.consumer_group(number).ok_or(ConsumerGroupError::NoGroup)?;
        let max_size = self.config.consumer.max_size;
        let sender = group.sender(heartbeat.member_id, heartbeat.instance_id, joins, max_size)?;
        if let Sender::Member(member) = sender {
            group.check_epoch(member, heartbeat.member_epoch, heartbeat.owned)?;
        }
        if invalid.is_some_and(|invalid| group.expression(invalid.text).is_none()) {
            return Err(ConsumerGroupError::Expression);
        }
        let new_member_id = heartbeat.member_id.is_empty().then(|| draw_member_id(env.random));
        let member_id = new_member_id.as_deref().unwrap_or(heartbeat.member_id);

        let update = self.update_member(request, number, sender, member_id, heartbeat, env)?;
        self.raise_epoch(number, update.bumps || is_unfinished, env)?;
        self.assign(number, &update, env)?;
        let member = update.member;
        let has_other_assignment = self.reconcile_member(
            number,
            member,
            update.has_new_subscription,
            heartbeat.owned,
            env,
        )?;
        self.renew_session(number, member, env.now);

        let heartbeat_interval_ms = self.settings(heartbeat.group_id).heartbeat_interval_ms;
        let group = self.consumer_group(number);
        let assignment = group.and_then(|group| group.member(member)).map(Member::assignment);
        let assignment = assignment.unwrap_or(&CurrentAssignment::NEW);
        let tells_all = joins || heartbeat.is_full() || has_other_assignment;
        Ok(ConsumerHeartbeatAnswer {
            new_member_id,
            member_epoch: assignment.epoch,
            heartbeat_interval_ms,
            assignment: tells_all.then(|| assignment.assigned.clone()),
        })
    }

    /// The consumer group with this id. A member that joins makes one if there is none, or if there is a classic group. Returns also
    /// whether that needs a new assignment, whatever the member says.
    fn group_to_join(
        &mut self,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<(u32, bool), ConsumerGroupError> {
        let (id, joins) = (heartbeat.group_id, heartbeat.member_epoch == JOIN);
        let found = self.groups.find(id);
        let kind = found.and_then(|number| self.groups.get(number)).map(|group| &group.kind);
        match (found, kind) {
            (Some(number), Some(Kind::Consumer(_))) => Ok((number, false)),
            // Deviation: a member whose removal has downgraded its group joins again, like any that
            // was removed. Kafka responds with `GROUP_ID_NOT_FOUND`, which is fatal.
            (_, Some(Kind::Classic(group))) if !joins && group.has_fenced(heartbeat.member_id) => {
                Err(ConsumerGroupError::NoMember)
            }
            _ if !joins => Err(ConsumerGroupError::NoGroup),
            (_, Some(Kind::Foreign(_))) => Err(ConsumerGroupError::NoGroup),
            (Some(_), Some(Kind::Classic(group))) if group.is_empty() => {
                Ok((self.replace_classic_group(id), false))
            }
            (Some(number), Some(Kind::Classic(_))) => {
                self.upgrade(number, env).map(|upgraded| (upgraded.number, upgraded.is_unfinished))
            }
            (None, _) | (_, None) => {
                self.quota().check(Group::new_usage(id))?;
                let group = Kind::Consumer(self.new_consumer_group());
                let (number, undo) = self.put_group(id, group);
                self.journal.changed(undo);
                Ok((number, false))
            }
        }
    }

    /// Lets a member take its next step towards the target. Returns whether it may use other partitions than before.
    pub(in crate::group) fn reconcile_member(
        &mut self,
        number: u32,
        member: u32,
        has_new_subscription: bool,
        owned: Option<OwnedReport<'_>>,
        env: &GroupEnv<'_>,
    ) -> Result<bool, ConsumerGroupError> {
        let Some(group) = self.consumer_group(number) else { return Ok(false) };
        let Some(entry) = group.member(member) else { return Ok(false) };
        let target = MemberTarget {
            epoch: group.assignment_epoch(),
            partitions: entry.target(),
            has_new_subscription,
            is_subscribed: group.is_subscribed(entry.metadata()),
            owned,
        };
        let reads = |topic| {
            let topic = env.image.topic_by_id(topic).map(TopicView::name);
            topic.is_some_and(|name| group.reads(entry.metadata(), name))
        };
        let before = entry.assignment();
        let next = reconcile(before, &target, reads, |partition| group.is_free(partition));
        let Some(next) = next.map_err(|_| ConsumerGroupError::UnknownState)? else {
            return Ok(false);
        };
        let has_other_assignment = before.assigned != next.assigned;
        // Deviation: a member that takes topics back while it gives others up does not get more time for that. In Kafka it can keep
        // partitions for ever.
        let is_trimmed = before.state == MemberState::Unrevoked
            && next.state == MemberState::Unrevoked
            && has_new_subscription
            && may_hold(owned, &before.pending);
        let id = Box::from(entry.id());
        self.write(number, Change::Assignment(&id, Some(next)));
        if !is_trimmed {
            self.watch_revocation(number, member, env.now);
        }
        Ok(has_other_assignment)
    }
}

/// An id as clients of version 1 make them: 16 random bytes in URL-safe base64 that do not begin with `-`.
pub(in crate::group) fn draw_member_id(random: &mut dyn Random) -> Box<str> {
    let text = loop {
        let text = id_text::write(draw_uuid(random).as_u128());
        if !text.starts_with(b"-") {
            break text;
        }
    };
    core::str::from_utf8(&text).unwrap_or_default().into()
}
