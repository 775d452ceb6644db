//! Rolling back records, and reading a group as it was before them.

use alloc::borrow::Cow;

use super::group::{AssignmentState, Member, MemberField, ModernGroup, UndoEntry};
use super::{AssignmentRecord, GroupType, MetadataRecord};
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::{GroupKey, MemberKey};

/// The undo entry of one record of a group.
#[derive(Clone, Debug)]
pub(in crate::group) struct ModernUndo<K: GroupType> {
    pub(in crate::group) group: GroupKey,
    pub(in crate::group) entry: UndoEntry<K>,
    /// The state of the group before the record.
    pub(in crate::group) state: K::State,
    /// The journal's position after the group's previous undo entry.
    pub(in crate::group) previous_end: u64,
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
        let mut key = self.members.find(id);
        let latest = key.and_then(|key| self.member(key));
        let mut metadata = latest.filter(|member| member.has_metadata).map(Member::metadata);
        let mut current = latest.and_then(|member| member.current.as_ref());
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
                MemberField::Metadata(previous) => metadata = previous.as_deref(),
                MemberField::Assignment(previous) => current = previous.as_ref(),
                MemberField::Target(_) => {}
            }
        }
        let epoch = AssignmentState::or_initial(current).epoch();
        let is_classic = metadata.is_some_and(MetadataRecord::is_classic);
        (metadata.is_some() || current.is_some()).then_some((epoch, is_classic))
    }
}
