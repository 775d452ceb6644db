//! A consumer group becomes a classic group, because its last member of the consumer protocol goes.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::embedded::{CONSUMER, assignment_bytes};
use crate::group::classic::{
    ClassicGroup, ClassicGroupState, ClassicThen, Downgrade, JoinGroup, Member, Parked,
    SKIP_ASSIGNMENT, Turn, rebalance_timeout,
};
use crate::group::consumer::{Change, ConsumerGroup, MemberState, Removal};
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEnv, Kind, Then};
use crate::request_id::RequestId;

/// Who goes, or comes back with the other protocol.
#[derive(Clone, Copy, Debug)]
enum Cause<'a> {
    /// These members have left. Their numbers are in order.
    Leavers(&'a [u32]),
    /// This static member, the last one of the consumer protocol, has come back with the classic one.
    Joiner(&'a str),
}

impl ConsumerGroup {
    /// Whether each member but this one has what the last target says, and knows it.
    fn is_in_place(&self, but: &str) -> bool {
        let is_in_place = |member: &crate::group::consumer::Member| {
            let assignment = member.assignment();
            let assigned = assignment.assigned.iter().map(|owned| owned.partition);
            let owes_sync = { member.timers.classic.as_ref() }
                .is_some_and(|timers| timers.iter().any(Option::is_some));
            assignment.state == MemberState::Stable
                && assignment.epoch == self.epoch()
                && assigned.eq(member.target().iter().copied())
                && !owes_sync
        };
        self.assignment_epoch() == self.epoch()
            && self.members().all(|(_, member)| member.id() == but || is_in_place(member))
    }
}

impl GroupCoordinator {
    /// Whether a consumer group whose members all speak the classic protocol becomes a classic group.
    /// One whose downgrade the log has just refused stays as it is, so that its member can leave.
    pub(super) fn may_downgrade(&self, number: u32, members: usize, env: &GroupEnv<'_>) -> bool {
        members > 0
            && self.groups.get(number).is_some_and(|it| it.backoff.may_rebalance(env.now).is_ok())
            && members <= self.config.group_max_size
            && self.config.consumer.migration.downgrades()
    }

    /// Makes a classic group of a consumer group if only members of the classic protocol are left without these. They begin a
    /// rebalance. Returns whether it was done.
    pub(in crate::group) fn downgrade_without(
        &mut self,
        number: u32,
        leavers: &[u32],
        removal: Removal,
        env: &GroupEnv<'_>,
    ) -> bool {
        let Some(group) = self.consumer_group(number) else { return false };
        let is_classic = |member: &&u32| {
            group.member(**member).is_some_and(|member| member.metadata().classic.is_some())
        };
        let left = group.len().saturating_sub(leavers.len());
        let left_classic = group.classic_members() - leavers.iter().filter(is_classic).count();
        if left != left_classic || !self.may_downgrade(number, left, env) {
            return false;
        }
        let epoch = group.epoch();
        let fenced = group.members().filter(|(key, member)| {
            removal == Removal::Fenced
                && member.metadata().classic.is_none()
                && leavers.binary_search(key).is_ok()
        });
        let fenced = fenced.map(|(_, member)| member.id().into()).collect();
        self.downgrade(number, Cause::Leavers(leavers), epoch, env);
        if let Some(mut turn) = self.classic(number, env) {
            turn.group.fenced_consumers = fenced;
            turn.prepare();
        }
        true
    }

    /// Makes a classic group of a consumer group whose last member of the consumer protocol has come back with the classic one.
    ///
    /// Deviation: that member leads, so that somebody watches for new partitions, and unless all is in place a rebalance begins, in which
    /// it takes part. In Kafka nobody leads, members go on without knowing what they have, and the answer names a generation that is
    /// refused.
    pub(super) fn downgrade_by_joiner(
        &mut self,
        request: RequestId,
        number: u32,
        member_id: &str,
        generation: i32,
        join: &JoinGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Option<Then> {
        let is_in_place = self.consumer_group(number)?.is_in_place(member_id);
        self.downgrade(number, Cause::Joiner(member_id), generation, env);
        let mut turn = self.classic(number, env)?;
        let seat = turn.group.members.find(member_id)?;
        if is_in_place && join.version >= SKIP_ASSIGNMENT {
            let mut answer = turn.group.joined(seat, true);
            answer.skip_assignment = true;
            return Some(Then::Answer { request, answer: GroupAnswer::Join(answer) });
        }
        turn.group.members.set_join(seat, Some(Parked::new(request)));
        turn.prepare();
        let group = turn.key;
        Some(Then::Classic(ClassicThen::Parked { group, seat, request }))
    }

    /// Puts a stable classic group in the place of a consumer group, each member with its part of the target, and writes so.
    fn downgrade(&mut self, number: u32, cause: Cause<'_>, generation: i32, env: &GroupEnv<'_>) {
        let Some(id) = self.groups.get(number).map(|group| group.id.clone()) else { return };
        let Some(group) = self.consumer_group(number) else { return };
        let classic = self.classic_group_of(group, cause, generation, env);

        let ids: Vec<Box<str>> = group.members().map(|(_, member)| member.id().into()).collect();
        let expressions = group.resolved_expressions();
        // All of this is replaced at once, and taken back at once if the write fails.
        let records = self.journal.records();
        for member in &ids {
            Change::Assignment(member, None).put(&id, records);
        }
        for member in &ids {
            Change::Target(member, None).put(&id, records);
        }
        Change::Assigned(None).put(&id, records);
        for member in &ids {
            Change::Metadata(member, None).put(&id, records);
        }
        for expression in &expressions {
            Change::Expression(expression, None).put(&id, records);
        }
        Change::Legacy(false).put(&id, records);
        Change::Epoch(None).put(&id, records);

        let (number, undo) = self.put_group(&id, Kind::Classic(classic));
        self.journal.changed(undo);
        if let Some(mut turn) = self.classic(number, env) {
            turn.write_group();
            turn.each_member(Turn::renew_session);
        }
    }

    fn classic_group_of(
        &self,
        group: &ConsumerGroup,
        cause: Cause<'_>,
        generation: i32,
        env: &GroupEnv<'_>,
    ) -> ClassicGroup {
        let mut classic = ClassicGroup::new(self.config.offsets.hash_seed, env.time);
        classic.state = ClassicGroupState::Stable;
        classic.protocol_type = Some(CONSUMER.into());
        classic.generation = generation;
        let has_new_static_id = matches!(cause, Cause::Joiner(_));
        classic.downgrade = Some(Downgrade { is_loaded: false, has_new_static_id });
        let is_last = |id: &str| matches!(cause, Cause::Joiner(joiner) if joiner == id);
        let has_left =
            |number| matches!(cause, Cause::Leavers(them) if them.binary_search(&number).is_ok());
        let others = group.members().filter(|(_, member)| !is_last(member.id()));
        let last = group.members().filter(|(_, member)| is_last(member.id()));
        for (_, member) in others.chain(last).filter(|(number, _)| !has_left(*number)) {
            let metadata = member.metadata();
            let Some(about) = &metadata.classic else { continue };
            let subscription = about.protocols.first().map(|protocol| &*protocol.metadata);
            let owned = member.assignment().owned().map(|owned| owned.partition);
            let told = assignment_bytes(subscription.unwrap_or_default(), owned, env.image);
            let mut seat = Member::idle(
                metadata.instance_id.as_deref().map(Arc::from),
                (&metadata.client_id, &metadata.client_host),
                rebalance_timeout(metadata.rebalance_timeout_ms, about.session_timeout_ms),
                about.protocols.clone(),
                Bytes::new(),
            );
            seat.told = Some(told);
            classic.members.insert(&member.id().into(), about.session_timeout_ms, seat);
        }
        classic.protocol = classic.elect_protocol();
        let protocol = classic.protocol.clone().unwrap_or_default();
        for (_, member) in group.members() {
            let Some(seat) = classic.members.find(member.id()) else { continue };
            if let Some(entry) = classic.members.member_mut(seat) {
                let subscription = entry.metadata(&protocol).cloned().unwrap_or_default();
                let target = member.target().iter().copied();
                entry.assignment = assignment_bytes(&subscription, target, env.image);
            }
        }
        classic.leader = match cause {
            Cause::Leavers(_) => classic.members.first(),
            Cause::Joiner(joiner) => classic.members.find(joiner),
        };
        classic.read_topics();
        classic
    }
}
