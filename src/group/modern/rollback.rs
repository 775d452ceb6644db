//! Rolling back records, and reading a group as it was before them.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;

use super::group::{AssignmentState, Member, MemberField, ModernGroup, UndoEntry};
use super::handle::{MemberTimers, ModernGroupMut};
use super::{AssignmentRecord, GroupType, MetadataRecord};
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::{GroupKey, MemberKey, TimeoutKind, Timer, TimerKey, Timers};
use crate::sort::sort_by_key;

/// The undo entry of one record of a group.
#[derive(Clone, Debug)]
pub(in crate::group) struct ModernUndo<K: GroupType> {
    pub(in crate::group) group: GroupKey,
    pub(in crate::group) entry: UndoEntry<K>,
    /// The state of the group before the record.
    pub(in crate::group) state: K::State,
}

impl<K: GroupType> ModernUndo<K> {
    /// The member that this entry restores or changes.
    pub(in crate::group) const fn member(&self) -> Option<MemberKey> {
        match self.entry {
            UndoEntry::Member(key, _) | UndoEntry::MemberRemoved(key, ..) => Some(key),
            UndoEntry::Group(_) | UndoEntry::TargetMetadata(..) | UndoEntry::MemberAdded(_) => None,
        }
    }
}

impl<K: GroupType> HeapSize for ModernUndo<K> {
    fn heap_size(&self) -> usize {
        let field_bytes = |field: &MemberField<K>| match field {
            MemberField::Metadata(Some(it)) => heap::array::<K::Metadata>(1) + it.heap_size(),
            MemberField::Target(Some(target)) => target.heap_size(),
            MemberField::Assignment(Some(it)) => it.assignment.heap_size(),
            _ => 0,
        };
        match &self.entry {
            UndoEntry::TargetMetadata(..) | UndoEntry::MemberAdded(_) => 0,
            UndoEntry::Group(record) => record.heap_size(),
            UndoEntry::Member(_, field) => field_bytes(field),
            UndoEntry::MemberRemoved(_, member, field) => {
                heap::array::<Member<K>>(1) + Member::<K>::bytes(member.id()) + field_bytes(field)
            }
        }
    }
}

/// The timers of a member whose join was rolled back. If the rollback restores an earlier member
/// with the same member id, that member inherits them, so the client's last heartbeat still counts.
#[derive(Clone, Debug)]
pub(in crate::group) struct DroppedTimers {
    pub(in crate::group) group: Box<str>,
    member: Box<str>,
    timers: MemberTimers,
}

impl<K: GroupType> ModernGroup<K> {
    /// Returns the group with `changes`, given newest first, rolled back. O(size of the group) if
    /// there are any.
    pub(in crate::group) fn before<'a>(
        &'a self,
        changes: impl Iterator<Item = &'a ModernUndo<K>>,
    ) -> Cow<'a, Self> {
        let mut group = Cow::Borrowed(self);
        changes.for_each(|undo| group.to_mut().roll_back(undo.entry.clone()));
        group
    }

    /// The epoch that a member had [before](Self::before) these changes, and whether it used the
    /// classic protocol. O(changes).
    pub(in crate::group) fn member_before<'a>(
        &'a self,
        id: &str,
        changes: impl Iterator<Item = &'a ModernUndo<K>>,
    ) -> Option<(i32, bool)> {
        let mut key = self.members.find(id).map(MemberKey);
        let now = key.and_then(|key| self.member(key));
        let mut metadata = now.filter(|member| member.has_metadata).map(Member::metadata);
        let mut current = now.and_then(|member| member.current.as_ref());
        for undo in changes {
            let field = match &undo.entry {
                UndoEntry::MemberAdded(new) if key == Some(*new) => {
                    (key, metadata, current) = (None, None, None);
                    continue;
                }
                UndoEntry::Member(member, field) if key == Some(*member) => field,
                UndoEntry::MemberRemoved(removed, member, field) if member.id() == id => {
                    key = Some(*removed);
                    field
                }
                _ => continue,
            };
            match field {
                MemberField::Metadata(former) => metadata = former.as_deref(),
                MemberField::Assignment(former) => current = former.as_ref(),
                MemberField::Target(_) => {}
            }
        }
        let epoch = AssignmentState::or_blank(current).epoch();
        let is_classic = metadata.is_some_and(MetadataRecord::is_classic);
        (metadata.is_some() || current.is_some()).then_some((epoch, is_classic))
    }

    /// Rolls back the latest record. If the record created a member, cancels and returns that
    /// member's timers. If it deleted a member, resumes that member's timers.
    pub(in crate::group) fn roll_back_with_timers(
        &mut self,
        group_id: &str,
        undo: ModernUndo<K>,
        timers: &mut Timers<TimerKey>,
    ) -> Option<DroppedTimers> {
        let mut dropped = None;
        if let UndoEntry::MemberAdded(key) = undo.entry
            && let Some(member) = self.member_mut(key)
        {
            // The timers of a classic member start only when its join is committed.
            dropped = (!member.metadata().is_classic()).then(|| DroppedTimers {
                group: group_id.into(),
                member: member.id().into(),
                timers: member.timers.clone(),
            });
            member.timers.cancel(timers);
        }
        let restored = undo.member().filter(|_| matches!(undo.entry, UndoEntry::MemberRemoved(..)));
        self.roll_back(undo.entry);
        if let Some((key, member)) = restored.and_then(|key| Some((key, self.member_mut(key)?))) {
            member.timers.resume(undo.group, key, timers);
        }
        dropped
    }

    /// Gives a restored member the most recent timers of its member id.
    pub(in crate::group) fn inherit_timers(
        &mut self,
        group: GroupKey,
        dropped: &DroppedTimers,
        timers: &mut Timers<TimerKey>,
    ) {
        if let Some(key) = self.find(&dropped.member)
            && let Some(member) = self.member_mut(key)
        {
            member.timers.inherit(&dropped.timers, timers);
            member.timers.resume(group, key, timers);
        }
    }

    /// Queues the timers of the members of a group that a rollback has restored.
    pub(in crate::group) fn resume_timers(
        &mut self,
        group: GroupKey,
        timers: &mut Timers<TimerKey>,
    ) {
        for key in self.member_keys() {
            if let Some(member) = self.member_mut(key) {
                member.timers.resume(group, key, timers);
            }
        }
    }

    /// Returns the slot of a member's timer. `None` if the member was removed.
    pub(in crate::group) fn timer(
        &mut self,
        key: MemberKey,
        timeout: TimeoutKind,
    ) -> Option<&mut Option<Timer>> {
        self.member_mut(key).map(|member| member.timers.slot(timeout))
    }
}

impl<K: GroupType> ModernGroupMut<'_, K> {
    /// Re-derives the timers of `members`, or of all members if `None`, after a rollback.
    pub(in crate::group) fn restore_timers(&mut self, members: Option<Vec<MemberKey>>) {
        let mut members = members.unwrap_or_else(|| self.group.member_keys());
        members.retain(|&key| self.group.is_member(key));
        sort_by_key(&mut members, |&key| self.group.member(key).map(Member::id));
        for key in members {
            self.sync_timers(key);
        }
    }
}
