//! Groups as far as the log is committed: live state without the changes that may still be rolled
//! back.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Group, GroupCoordinator, Kind, Undo};
use crate::group::consumer::{ConsumerGroupState, UndoEntry};

/// A group as far as the log is committed. A classic group that exists is shown as it is now.
#[derive(Debug)]
pub(in crate::group) struct CommittedGroup<'a> {
    pub(in crate::group) id: &'a str,
    pub(in crate::group) kind: &'a Kind,
    /// The changes of a consumer group that do not count yet, the newest first.
    pub(in crate::group) later: Vec<&'a UndoEntry>,
    /// Its state before those changes, if there are any.
    pub(super) state: Option<ConsumerGroupState>,
}

impl<'a> CommittedGroup<'a> {
    /// A group all of whose changes count.
    pub(super) fn of(group: &'a Group) -> Self {
        Self { id: &group.id, kind: &group.kind, later: Vec::new(), state: None }
    }
}

impl Undo {
    /// The group as it was before the change.
    fn before<'a>(&'a self, group: Option<CommittedGroup<'a>>) -> Option<CommittedGroup<'a>> {
        match self {
            Self::Group { before, .. } => before.as_deref().map(CommittedGroup::of),
            Self::Consumer(undo) => group.map(|mut group| {
                group.later.push(&undo.former);
                group.state = Some(undo.state);
                group
            }),
        }
    }
}

impl GroupCoordinator {
    /// The group with this id, as far as the log is committed. O(1), and O(changes of groups that
    /// are not committed).
    pub(in crate::group) fn committed_group(&self, group_id: &str) -> Option<CommittedGroup<'_>> {
        let number = self.groups.find(group_id);
        let live = number.and_then(|number| Some((number, self.groups.get(number)?)));
        let mut found = live.map(|(number, group)| (number, CommittedGroup::of(group)));
        for change in self.journal.changes().rev() {
            let number = change.group();
            if found.as_ref().is_some_and(|(found, _)| *found == number) {
                let before = change.before(found.take().map(|(_, group)| group));
                found = before.filter(|group| group.id == group_id).map(|group| (number, group));
            } else if found.is_none() {
                let before = change.before(None).filter(|group| group.id == group_id);
                found = before.map(|group| (number, group));
            }
        }
        found.map(|(_, group)| group)
    }

    /// All groups, as far as the log is committed. O(groups and their changes that are not).
    pub(super) fn committed_groups(&self) -> impl Iterator<Item = CommittedGroup<'_>> {
        let mut changed = BTreeMap::new();
        for change in self.journal.changes().rev() {
            let now = || self.groups.get(change.group()).map(CommittedGroup::of);
            let group = changed.entry(change.group()).or_insert_with(now);
            *group = change.before(group.take());
        }
        let unchanged: Vec<_> = { self.groups.numbered() }
            .filter(|(number, _)| !changed.contains_key(number))
            .map(|(_, group)| CommittedGroup::of(group))
            .collect();
        unchanged.into_iter().chain(changed.into_values().flatten())
    }
}
