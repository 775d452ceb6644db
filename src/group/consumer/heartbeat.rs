//! `ConsumerGroupHeartbeat`, from the request to its response.

use alloc::boxed::Box;
use tracing::{debug, info};

use super::assignment::{MemberState, OwnedReport, may_hold};
use super::group::{Change, MemberKey};
use super::handle::ConsumerGroupMut;
use super::members::Sender;
use super::reconcile::{MemberTarget, reconcile};
use super::request::{ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, JOIN};
use crate::group::coordinator::{Group, GroupAnswer, GroupCoordinator, GroupEnv, Kind};
use crate::group::limits::Usage;
use crate::group::member_id::draw_uuid;
use crate::id_text;
use crate::metadata::TopicView;
use crate::random::Random;
use crate::request_id::RequestId;

impl GroupCoordinator {
    /// `ConsumerGroupHeartbeat`: a member of the consumer protocol joins, reports its subscription
    /// and its partitions, receives its assignment, or leaves.
    ///
    /// The host has checked before that the protocol is enabled (else `UNSUPPORTED_VERSION`), and
    /// that the client may read the group and describe the topics that it names.
    ///
    /// A heartbeat that changes nothing looks up the group and the member, compares the fields that
    /// are present, and allocates nothing. A change of the group's subscription costs a new target
    /// assignment: O(members and partitions), and what the assignor takes.
    pub fn consumer_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        match self.handle_heartbeat(request, heartbeat, env) {
            Ok(response) => {
                self.release_awaiting_members();
                let response = GroupAnswer::ConsumerHeartbeat(Ok(response));
                self.reply_when_committed(request, response, env);
            }
            Err(error) => {
                let (group, member) = (heartbeat.group_id, heartbeat.member_id);
                if matches!(error, ConsumerGroupError::Epoch { .. } | ConsumerGroupError::Fenced) {
                    info!(group, member, reason = %error, "member fenced");
                }
                self.abandon();
                self.reply(request, GroupAnswer::ConsumerHeartbeat(Err(error)));
            }
        }
    }

    fn handle_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<ConsumerHeartbeatAnswer, ConsumerGroupError> {
        self.serve().map_err(|code| ConsumerGroupError::Unavailable { code })?;
        heartbeat.check()?;
        if heartbeat.assignor.is_some_and(|name| !self.config.consumer.has_assignor(name)) {
            return Err(ConsumerGroupError::Assignor);
        }
        if heartbeat.member_epoch == JOIN {
            // A join may write each time that it is repeated.
            self.quota().check(Usage::NONE)?;
        }
        if heartbeat.member_epoch < JOIN {
            return self.handle_leave(heartbeat, env);
        }
        let (number, needs_target) = self.group_to_join(heartbeat, env)?;
        let mut group = self.consumer(number, env).ok_or(ConsumerGroupError::NoGroup)?;
        group.heartbeat(request, heartbeat, needs_target, env.random)
    }

    /// Finds the consumer group of a heartbeat. A member that joins creates it, or upgrades a
    /// classic group. Also returns whether an upgrade has left the group in need of a new target.
    fn group_to_join(
        &mut self,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<(u32, bool), ConsumerGroupError> {
        let (id, joins) = (heartbeat.group_id, heartbeat.member_epoch == JOIN);
        match self.groups.find_mut(id).map(|(number, group)| (number, &group.kind)) {
            Some((number, Kind::Consumer(_))) => Ok((number, false)),
            // Deviation: a member whose removal has downgraded its group joins again, like any that
            // was removed. Kafka responds with `GROUP_ID_NOT_FOUND`, which is fatal.
            Some((_, Kind::Classic(group))) if !joins && group.has_fenced(heartbeat.member_id) => {
                Err(ConsumerGroupError::NoMember)
            }
            _ if !joins => Err(ConsumerGroupError::NoGroup),
            Some((_, Kind::Foreign(_))) => Err(ConsumerGroupError::NoGroup),
            Some((_, Kind::Classic(group))) if group.is_empty() => {
                Ok((self.replace_classic_group(id), false))
            }
            Some((number, Kind::Classic(_))) => Ok((number, self.upgrade(number, env)?)),
            // Refused before the group is created, so that the refusal allocates nothing.
            None if heartbeat.invalid_regex().is_some() => Err(ConsumerGroupError::Expression),
            None => {
                self.quota().check(Group::new_usage(id))?;
                let (number, undo) = self.put_group(id, Kind::Consumer(self.new_consumer_group()));
                self.journal.changed(undo);
                Ok((number, false))
            }
        }
    }
}

impl ConsumerHeartbeat<'_> {
    /// The regex of the request, if the host's engine does not compile it.
    fn invalid_regex(&self) -> Option<&str> {
        self.expression.filter(|it| !it.compiles && !it.text.is_empty()).map(|it| it.text)
    }
}

impl ConsumerGroupMut<'_> {
    /// The steps of a heartbeat that does not leave.
    fn heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &ConsumerHeartbeat<'_>,
        is_upgrade_unfinished: bool,
        random: &mut dyn Random,
    ) -> Result<ConsumerHeartbeatAnswer, ConsumerGroupError> {
        let joins = heartbeat.member_epoch == JOIN;
        let (group, max_size) = (&*self.group, self.config.consumer.max_size);
        let sender = group.sender(heartbeat.member_id, heartbeat.instance_id, joins, max_size)?;
        if let Sender::Member(member) = sender {
            group.check_epoch(member, heartbeat.member_epoch, heartbeat.owned)?;
        }
        if heartbeat.invalid_regex().is_some_and(|regex| group.expression(regex).is_none()) {
            return Err(ConsumerGroupError::Expression);
        }
        let new_member_id = heartbeat.member_id.is_empty().then(|| draw_member_id(random));
        let member_id = new_member_id.as_deref().unwrap_or(heartbeat.member_id);

        let update = self.update_member(request, sender, member_id, heartbeat)?;
        self.bump_epoch_if_due(update.bump.or_else(|| is_upgrade_unfinished.then_some("upgrade")))?;
        self.assign(Some(&update))?;
        let has_other_assignment =
            self.reconcile_member(update.member, update.has_new_subscription, heartbeat.owned)?;
        self.renew_session(update.member);

        let member = self.group.member(update.member).ok_or(ConsumerGroupError::NoMember)?;
        let has_assignment = joins || heartbeat.is_full() || has_other_assignment;
        Ok(ConsumerHeartbeatAnswer {
            new_member_id,
            member_epoch: member.assignment().epoch,
            heartbeat_interval_ms: self.settings.heartbeat_interval_ms,
            assignment: has_assignment.then(|| member.assignment().assigned.clone()),
        })
    }

    /// Moves a member one step towards its target. Returns whether its assigned partitions changed.
    pub(in crate::group) fn reconcile_member(
        &mut self,
        key: MemberKey,
        has_new_subscription: bool,
        owned: Option<OwnedReport<'_>>,
    ) -> Result<bool, ConsumerGroupError> {
        let group = &*self.group;
        let member = group.member(key).ok_or(ConsumerGroupError::NoMember)?;
        let target = MemberTarget {
            epoch: group.assignment_epoch(),
            partitions: member.target(),
            has_new_subscription,
            is_subscribed: group.is_subscribed(member.metadata()),
            owned,
        };
        let reads = |topic| {
            let topic = self.image.topic_by_id(topic).map(TopicView::name);
            topic.is_some_and(|name| group.reads(member.metadata(), name))
        };
        let before = member.assignment();
        let next = reconcile(before, &target, reads, |partition| group.is_free(partition));
        let Some(next) = next.map_err(|_| ConsumerGroupError::UnknownState)? else {
            return Ok(false);
        };
        let has_other_assignment = before.assigned != next.assigned;
        // Deviation: a member that unsubscribes from topics while it revokes others gets no more
        // time for that. In Kafka it can keep partitions forever.
        let is_same_revocation = before.state == MemberState::Unrevoked
            && has_new_subscription
            && may_hold(owned, &before.pending);
        let id = Box::<str>::from(member.id());
        debug!(group = self.id, member = &*id, next.epoch, state = ?next.state, "member reconciled");
        self.write(Change::Assignment(&id, Some(next)));
        self.sync_revocation_timer(key, !is_same_revocation);
        Ok(has_other_assignment)
    }
}

/// A member id as clients of version 1 make them: 16 random bytes in URL-safe base64 that do not
/// begin with `-`.
pub(in crate::group) fn draw_member_id(random: &mut dyn Random) -> Box<str> {
    let id = loop {
        let id = id_text::write(draw_uuid(random).as_u128());
        if !id.starts_with(b"-") {
            break id;
        }
    };
    core::str::from_utf8(&id).unwrap_or_default().into()
}
