//! Members that leave, for good or temporarily, and members that are fenced.

use alloc::boxed::Box;
use alloc::vec::Vec;
use tracing::info;

use super::assignment::{CurrentAssignment, OwnedPartition};
use super::group::{AWAY, Change, ConsumerGroup, Member, MemberKey};
use super::handle::ConsumerGroupMut;
use super::request::{ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, LEAVE};
use super::timers::TimeoutKind;
use crate::group::coordinator::{GroupCoordinator, GroupEnv};
use crate::group::limits::Usage;
use crate::group::shared_list::SharedList;
use crate::group::write::{Records, RecordsSize};
use crate::sort::sort;
use crate::time::Timestamp;

/// Why members are removed from a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Removal {
    /// The member has sent a heartbeat with epoch -1.
    Left,
    LeaveGroup,
    Timeout(TimeoutKind),
}

impl Removal {
    pub(in crate::group) const fn reason(self) -> &'static str {
        match self {
            Self::Left => "member left",
            Self::LeaveGroup => "LeaveGroup request",
            Self::Timeout(TimeoutKind::Session) => "session timeout",
            Self::Timeout(TimeoutKind::Rebalance) => "rebalance timeout",
            Self::Timeout(TimeoutKind::Join) => "join timeout",
            Self::Timeout(TimeoutKind::Sync) => "sync timeout",
        }
    }
}

impl ConsumerGroup {
    /// The member with this id, which must own the instance id if one is given.
    ///
    /// # Errors
    /// `NoMember`, `Fenced`.
    pub(in crate::group) fn validate_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<MemberKey, ConsumerGroupError> {
        let Some(instance_id) = instance_id else {
            return self.find(member_id).ok_or(ConsumerGroupError::NoMember);
        };
        let key = self.find_instance(instance_id).ok_or(ConsumerGroupError::NoMember)?;
        let is_owner = self.member(key).is_some_and(|member| member.id() == member_id);
        if is_owner { Ok(key) } else { Err(ConsumerGroupError::Fenced) }
    }

    /// Adds the tombstones of all records of the group, without applying them: the caller removes
    /// or replaces the group as a whole.
    pub(in crate::group) fn put_tombstones(&self, id: &str, records: &mut Records) {
        let members = || self.members().map(|(_, member)| member.id());
        let resolved = self.expressions().filter(|(_, regex)| regex.resolution.is_some());
        { members().map(|member| Change::Assignment(member, None)) }
            .chain(members().map(|member| Change::Target(member, None)))
            .chain([Change::Assigned(None)])
            .chain(members().map(|member| Change::Metadata(member, None)))
            .chain(resolved.map(|(regex, _)| Change::Expression(regex, None)))
            .chain([Change::Legacy(false), Change::Epoch(None)])
            .for_each(|tombstone| tombstone.put(id, records));
    }
}

impl GroupCoordinator {
    /// A heartbeat with epoch -1 or -2.
    pub(super) fn handle_leave(
        &mut self,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<ConsumerHeartbeatAnswer, ConsumerGroupError> {
        let handle = self.find_consumer(heartbeat.group_id, env);
        let mut handle = handle.ok_or(ConsumerGroupError::NoGroup)?;
        let member = handle.group.validate_member(heartbeat.member_id, heartbeat.instance_id)?;
        if heartbeat.member_epoch == LEAVE {
            let number = handle.key.number;
            self.remove_members(number, &[member], Removal::Left, env)?;
        } else {
            if handle.group.member(member).is_some_and(Member::is_away) {
                // Each repetition writes. The first request is never refused: the member's next
                // process would get `UNRELEASED_INSTANCE_ID`, which is fatal.
                handle.quota().check(Usage::NONE)?;
            }
            handle.leave_temporarily(member);
        }
        Ok(ConsumerHeartbeatAnswer {
            new_member_id: None,
            member_epoch: heartbeat.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }

    /// Removes members, whose keys are sorted and distinct. If only classic members remain, the
    /// group is downgraded.
    ///
    /// Deviation: a removal that exceeds a batch is split into removals with a group epoch each, so
    /// the log may end after any of them, and does not downgrade. Kafka writes one batch.
    ///
    /// # Errors
    /// `Failed`, if the group has reached its last epoch. Nothing changed.
    pub(in crate::group) fn remove_members(
        &mut self,
        number: u32,
        members: &[MemberKey],
        removal: Removal,
        env: &GroupEnv<'_>,
    ) -> Result<(), ConsumerGroupError> {
        let mut handle = self.consumer(number, env).ok_or(ConsumerGroupError::NoGroup)?;
        for member in members.iter().filter_map(|&key| handle.group.member(key)) {
            let (group, member, reason) = (handle.id, member.id(), removal.reason());
            match removal {
                Removal::Timeout(_) => info!(group, member, reason, "member fenced"),
                Removal::Left | Removal::LeaveGroup => info!(group, member, reason, "member left"),
            }
        }
        let parts = handle.split_removal(members);
        if parts.len() > 1 {
            let more = i32::try_from(parts.len() - 1).unwrap_or(i32::MAX);
            handle.group.next_epoch()?.checked_add(more).ok_or(ConsumerGroupError::Failed)?;
            for part in parts {
                handle.remove_members(part, removal)?;
                handle.journal.split_point();
            }
            return Ok(());
        }
        let Some(classic) = handle.downgrade_without(members, removal) else {
            return handle.remove_members(members, removal);
        };
        if let Some(mut classic) = self.finish_downgrade(number, classic, env) {
            classic.rebalance("the group was downgraded");
        }
        Ok(())
    }
}

impl ConsumerGroupMut<'_> {
    /// A static member leaves with epoch -2. It keeps its assigned partitions, and its session goes
    /// on. The partitions that it had to revoke are free.
    fn leave_temporarily(&mut self, key: MemberKey) {
        let Some(member) = self.group.member(key) else { return };
        let before = member.assignment();
        let assigned = before.assigned.iter().map(|owned| OwnedPartition { epoch: 0, ..*owned });
        let assignment = CurrentAssignment {
            state: before.state,
            epoch: AWAY,
            former_epoch: before.former_epoch,
            assigned: assigned.collect(),
            pending: SharedList::EMPTY,
        };
        let id = Box::<str>::from(member.id());
        self.write(Change::Assignment(&id, Some(assignment)));
    }

    /// Divides members into parts whose removal fits into a batch.
    fn split_removal<'m>(&self, members: &'m [MemberKey]) -> Vec<&'m [MemberKey]> {
        let record = |bytes| RecordsSize::record(32 + self.id.len() + bytes);
        let epochs = record(0).plus(record(0));
        let (mut parts, mut rest, mut taken, mut size) = (Vec::new(), members, 0, epochs);
        for &key in members {
            let tombstones = self.group.member(key).map_or_else(RecordsSize::default, |member| {
                let own = record(member.id().len());
                let regex = member.metadata().expression().map(|regex| record(regex.len()));
                own.plus(own).plus(own).plus(regex.unwrap_or_default())
            });
            if taken > 0 && !self.journal.fits_batch(size.plus(tombstones)) {
                let (part, later) = rest.split_at(taken);
                parts.push(part);
                (rest, taken, size) = (later, 0, epochs);
            }
            (taken, size) = (taken + 1, size.plus(tombstones));
        }
        parts.push(rest);
        parts
    }

    /// Frees the members' partitions, and bumps the group epoch even if they subscribed to nothing.
    fn remove_members(
        &mut self,
        members: &[MemberKey],
        removal: Removal,
    ) -> Result<(), ConsumerGroupError> {
        let epoch = self.group.next_epoch()?;
        let (mut ids, mut regexes): (Vec<Box<str>>, Vec<Box<str>>) = (Vec::new(), Vec::new());
        for &key in members {
            // A rollback derives these anew. The timers of the classic protocol follow from no
            // record, so they stay set and come back with the member.
            self.cancel_timer(key, TimeoutKind::Session);
            self.cancel_timer(key, TimeoutKind::Rebalance);
            if let Some(member) = self.group.member(key) {
                ids.push(member.id().into());
                regexes.extend(member.metadata().expression().map(Box::from));
            }
        }
        sort(&mut ids);
        for id in &ids {
            self.delete_member(id);
        }
        sort(&mut regexes);
        regexes.dedup();
        self.delete_unused_regexes(regexes);
        self.bump(Some(removal.reason()))?;
        if self.group.is_empty() {
            self.write(Change::Assigned(Some((epoch, Timestamp::default()))));
        }
        Ok(())
    }
}
