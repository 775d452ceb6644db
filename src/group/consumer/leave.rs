//! Members that leave, for good or for a while, and those that are removed.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::assignment::{CurrentAssignment, OwnedPartition};
use super::group::{AWAY, Change, ConsumerGroup};
use super::request::{ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, LEAVE};
use crate::group::coordinator::{GroupCoordinator, GroupEnv};
use crate::group::shared_list::SharedList;
use crate::time::Timestamp;

/// Why members are removed from a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Removal {
    /// The member has sent a heartbeat with epoch -1.
    Left,
    /// A timeout or `LeaveGroup` removes them.
    Fenced,
}

impl ConsumerGroup {
    /// Who leaves, or is to be removed.
    ///
    /// # Errors
    /// `NoMember`, `Fenced`.
    pub(in crate::group) fn leaver(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<u32, ConsumerGroupError> {
        let Some(instance_id) = instance_id else {
            return self.find(member_id).ok_or(ConsumerGroupError::NoMember);
        };
        let member = self.find_instance(instance_id).ok_or(ConsumerGroupError::NoMember)?;
        let is_it = self.member(member).is_some_and(|member| member.id() == member_id);
        if is_it { Ok(member) } else { Err(ConsumerGroupError::Fenced) }
    }
}

impl GroupCoordinator {
    /// `LeaveGroup`, by which an administrator removes members: each by its id, or by its instance id with an empty or its own id.
    /// Those that are found go together. Returns a result for each of them, in their order.
    ///
    /// # Errors
    /// `Failed`, if the group has come to its last epoch. Nothing changed.
    pub(in crate::group) fn dismiss(
        &mut self,
        number: u32,
        members: &[(&str, Option<&str>)],
        env: &GroupEnv<'_>,
    ) -> Result<Vec<Result<(), ConsumerGroupError>>, ConsumerGroupError> {
        let group = self.consumer_group(number).ok_or(ConsumerGroupError::NoGroup)?;
        let found = members.iter().map(|&(member_id, instance_id)| {
            let by_instance = instance_id.and_then(|instance_id| group.find_instance(instance_id));
            match by_instance {
                Some(member) if member_id.is_empty() => Ok(member),
                _ => group.leaver(member_id, instance_id),
            }
        });
        let found: Vec<Result<u32, ConsumerGroupError>> = found.collect();
        let mut leavers: Vec<u32> = found.iter().filter_map(|found| found.ok()).collect();
        leavers.sort_unstable();
        leavers.dedup();
        if !leavers.is_empty() {
            self.remove_members(number, &leavers, Removal::Fenced, env)?;
        }
        Ok(found.into_iter().map(|found| found.map(drop)).collect())
    }

    /// A member leaves.
    pub(super) fn hear_farewell(
        &mut self,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<ConsumerHeartbeatAnswer, ConsumerGroupError> {
        let number = self.groups.find(heartbeat.group_id);
        let number = number.ok_or(ConsumerGroupError::NoGroup)?;
        let group = self.consumer_group(number).ok_or(ConsumerGroupError::NoGroup)?;
        let member = group.leaver(heartbeat.member_id, heartbeat.instance_id)?;
        if heartbeat.member_epoch == LEAVE {
            self.remove_members(number, &[member], Removal::Left, env)?;
        } else {
            self.step_aside(number, member);
        }
        Ok(ConsumerHeartbeatAnswer {
            new_member_id: None,
            member_epoch: heartbeat.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }

    /// A static member leaves for a while. It keeps what it may use, and its session goes on; what it had to give up is free.
    fn step_aside(&mut self, number: u32, member: u32) {
        let group = self.consumer_group(number);
        let Some(entry) = group.and_then(|group| group.member(member)) else { return };
        let before = entry.assignment();
        let assigned = before.assigned.iter().map(|owned| OwnedPartition { epoch: 0, ..*owned });
        let assignment = CurrentAssignment {
            state: before.state,
            epoch: AWAY,
            former_epoch: before.former_epoch,
            assigned: assigned.collect(),
            pending: SharedList::EMPTY,
        };
        let id = Box::<str>::from(entry.id());
        self.write(number, Change::Assignment(&id, Some(assignment)));
    }

    /// Removes members, by their numbers in order and each once. What they had is free, and the others get it with the next assignment,
    /// which their next heartbeat brings about. If only members of the classic protocol are left, the group becomes a classic one.
    ///
    /// # Errors
    /// `Failed`, if the group has come to its last epoch. Nothing changed.
    pub(in crate::group) fn remove_members(
        &mut self,
        number: u32,
        members: &[u32],
        removal: Removal,
        env: &GroupEnv<'_>,
    ) -> Result<(), ConsumerGroupError> {
        if self.downgrade_without(number, members, removal, env) {
            return Ok(());
        }
        let Some(group) = self.consumer_group(number) else { return Ok(()) };
        let epoch = group.next_epoch()?;
        let leavers = members.iter().filter_map(|&member| {
            let entry = group.member(member)?;
            let expression = entry.metadata().expression().map(Box::<str>::from);
            Some((Box::<str>::from(entry.id()), member, expression))
        });
        let mut leavers: Vec<_> = leavers.collect();
        leavers.sort_unstable();
        for (id, member, _) in &leavers {
            self.cancel_timers(number, *member);
            self.bury_member(number, id);
        }
        let expressions = leavers.into_iter().filter_map(|(_, _, expression)| expression);
        let mut expressions: Vec<_> = expressions.collect();
        expressions.sort_unstable();
        expressions.dedup();
        self.bury_unused_expressions(number, expressions);
        self.bump_after_farewell(number, env)?;
        if self.consumer_group(number).is_some_and(ConsumerGroup::is_empty) {
            self.write(number, Change::Assigned(Some((epoch, Timestamp::default()))));
        }
        Ok(())
    }

    /// Forgets a consumer group without members, and writes so.
    pub(in crate::group) fn bury_consumer_group(&mut self, number: u32) {
        let Some(group) = self.consumer_group(number) else { return };
        let resolved = group.resolved_expressions();
        self.write(number, Change::Assigned(None));
        for expression in &resolved {
            self.write(number, Change::Expression(expression, None));
        }
        self.write(number, Change::Legacy(false));
        self.write(number, Change::Epoch(None));
        if let Some(undo) = self.remove_group(number) {
            self.journal.changed(undo);
        }
    }
}
