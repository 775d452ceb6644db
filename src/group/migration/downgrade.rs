//! A consumer group becomes a classic group, because its last member of the consumer protocol goes.

use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use tracing::info;

use super::embedded::assignment_bytes;
use crate::group::classic::{
    ClassicGroup, ClassicGroupState, Downgrade, Member, rebalance_timeout,
};
use crate::group::consumer::{ConsumerGroup, ConsumerGroupMut, ConsumerMember};
use crate::group::modern::{MemberState, Removal};
use crate::group::protocol::CONSUMER;
use crate::group::runtime::{MemberKey, TimeoutKind};

/// The cause of a downgrade.
#[derive(Clone, Copy, Debug)]
enum Cause<'a> {
    /// These members are removed. Their keys are sorted.
    Leavers(&'a [MemberKey]),
    /// The last member of the consumer protocol is static, and has rejoined with the classic one.
    Joiner(&'a str),
}

/// A classic group that the rejoin of a static member has made, and that is not in place yet.
pub(in crate::group) struct JoinerDowngrade {
    pub(in crate::group) classic: ClassicGroup,
    pub(in crate::group) needs_rebalance: bool,
}

impl ConsumerGroup {
    /// Whether each member but this one has received all of its current target.
    fn is_reconciled_without(&self, member_id: &str) -> bool {
        let is_reconciled = |member: &ConsumerMember| {
            let assignment = member.assignment();
            let assigned = assignment.assigned.iter().map(|owned| owned.partition);
            assignment.state == MemberState::Stable
                && assignment.epoch == self.epoch()
                && assigned.eq(member.target().iter().copied())
                && member.timers.get(TimeoutKind::Join).is_none()
                && member.timers.get(TimeoutKind::Sync).is_none()
        };
        self.assignment_epoch() == self.epoch()
            && self.members().all(|(_, member)| member.id() == member_id || is_reconciled(member))
    }
}

impl ConsumerGroupMut<'_> {
    /// Whether the group is downgraded if so many members remain, all of them classic. One whose
    /// downgrade the log has just refused is not, so that its member can leave.
    pub(super) fn may_downgrade(&self, members: usize) -> bool {
        (1..=self.context.classic.group_max_size).contains(&members)
            && self.backoff.may_rebalance(self.now).is_ok()
            && self.context.config.migration.downgrades()
    }

    /// Begins a downgrade if only classic members remain without these.
    pub(in crate::group) fn downgrade_without(
        &mut self,
        leavers: &[MemberKey],
        removal: Removal,
    ) -> Option<ClassicGroup> {
        let group = &*self.group;
        let consumers = leavers.iter().filter_map(|&key| group.member(key));
        let consumers = consumers.filter(|member| member.metadata().classic.is_none());
        if group.classic_members() + consumers.clone().count() != group.len()
            || !self.may_downgrade(group.len() - leavers.len())
        {
            return None;
        }
        let fenced = consumers.filter(|_| removal != Removal::Left);
        let mut fenced: Vec<_> = fenced.map(|member| member.id().into()).collect();
        crate::sort::sort(&mut fenced);
        let mut classic = self.downgrade(Cause::Leavers(leavers), group.epoch());
        classic.fenced_consumers = fenced.into();
        Some(classic)
    }

    /// Begins the downgrade for a static member that has rejoined with the classic protocol.
    pub(super) fn downgrade_for(&mut self, member_id: &str, generation: i32) -> JoinerDowngrade {
        let needs_rebalance = !self.group.is_reconciled_without(member_id);
        let classic = self.downgrade(Cause::Joiner(member_id), generation);
        JoinerDowngrade { classic, needs_rebalance }
    }

    /// Writes the tombstones of the consumer group. Returns the stable classic group that is to
    /// replace it, in which each member has its target.
    fn downgrade(&mut self, cause: Cause<'_>, generation: i32) -> ClassicGroup {
        let group = &*self.group;
        info!(group = self.id, generation, "downgrade to a classic group");
        group.put_tombstones(self.id, self.journal.records());
        let mut classic = ClassicGroup::new(self.context.hash_seed, self.time);
        classic.state = ClassicGroupState::Stable;
        classic.protocol_type = Some(CONSUMER.into());
        classic.generation = generation;
        let has_new_static_id = matches!(cause, Cause::Joiner(_));
        classic.downgrade = Some(Downgrade { is_loaded: false, has_new_static_id });
        let is_last = |id: &str| matches!(cause, Cause::Joiner(joiner) if joiner == id);
        let has_left =
            |key| matches!(cause, Cause::Leavers(them) if them.binary_search(&key).is_ok());
        let others = group.members().filter(|(_, member)| !is_last(member.id()));
        let last = group.members().filter(|(_, member)| is_last(member.id()));
        for (_, member) in others.chain(last).filter(|(key, _)| !has_left(*key)) {
            let metadata = member.metadata();
            let Some(classic_metadata) = &metadata.classic else { continue };
            let subscription =
                classic_metadata.protocols.first().map(|protocol| &*protocol.metadata);
            let owned = member.assignment().owned().map(|owned| owned.partition);
            let synced_assignment =
                assignment_bytes(subscription.unwrap_or_default(), owned, self.image);
            let mut entry = Member::idle(
                metadata.instance_id.as_deref().map(Arc::from),
                (&metadata.client_id, &metadata.client_host),
                rebalance_timeout(
                    metadata.rebalance_timeout_ms,
                    classic_metadata.session_timeout_ms,
                ),
                classic_metadata.protocols.clone(),
                Bytes::new(),
            );
            entry.synced_assignment = Some(synced_assignment);
            classic.members.insert(&member.id().into(), classic_metadata.session_timeout_ms, entry);
        }
        classic.protocol = classic.elect_protocol();
        let protocol = classic.protocol.clone().unwrap_or_default();
        for (_, member) in group.members() {
            let Some(entry) = classic.members.find(member.id()) else { continue };
            if let Some(entry) = classic.members.member_mut(entry) {
                let subscription = entry.metadata(&protocol).cloned().unwrap_or_default();
                let target = member.target().iter().copied();
                entry.assignment = assignment_bytes(&subscription, target, self.image);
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
