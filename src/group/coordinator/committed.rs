//! Groups as far as the log is committed: live state without the changes that may still be rolled
//! back.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::GroupCoordinator;
use super::modern::Coordinated;
use super::rollback::Undo;
use super::table::{Group, Kind};
use crate::group::modern::{ModernGroup, ModernUndo};

/// A group as far as the log is committed. A classic group that exists is shown as it is now.
#[derive(Debug)]
pub(super) struct CommittedGroup<'a> {
    pub(super) id: &'a str,
    pub(super) kind: &'a Kind,
    /// The undo entries of its records that do not count yet, the newest first.
    later: Vec<&'a Undo>,
}

impl<'a> CommittedGroup<'a> {
    /// A group all of whose changes count.
    pub(super) fn of(group: &'a Group) -> Self {
        Self { id: &group.id, kind: &group.kind, later: Vec::new() }
    }

    /// Its records that do not count yet, the newest first.
    pub(super) fn later<K: Coordinated + 'a>(
        &self,
    ) -> impl DoubleEndedIterator<Item = &'a ModernUndo<K>> {
        self.later.iter().copied().filter_map(K::of_undo)
    }

    /// The state of its `group` before those records.
    pub(super) fn state<K: Coordinated + 'a>(&self, group: &ModernGroup<K>) -> K::State {
        self.later::<K>().next_back().map_or_else(|| K::state(group), |undo| undo.state)
    }
}

impl Undo {
    /// The group as it was before the change.
    fn before<'a>(&'a self, group: Option<CommittedGroup<'a>>) -> Option<CommittedGroup<'a>> {
        match self {
            Self::Group { before, .. } => before.as_deref().map(CommittedGroup::of),
            Self::Consumer(_) | Self::Streams(_) => group.map(|mut group| {
                group.later.push(self);
                group
            }),
        }
    }
}

impl GroupCoordinator {
    /// The group with this id, as far as the log is committed. O(1), and O(changes of groups that
    /// are not committed).
    pub(super) fn committed_group(&self, group_id: &str) -> Option<CommittedGroup<'_>> {
        let live = self.groups.find(group_id);
        let mut found = live.map(|(key, group)| (key, CommittedGroup::of(group)));
        for change in self.runtime.journal.changes().rev() {
            let key = change.group();
            if found.as_ref().is_some_and(|(found, _)| *found == key) {
                let before = change.before(found.take().map(|(_, group)| group));
                found = before.filter(|group| group.id == group_id).map(|group| (key, group));
            } else if found.is_none() {
                let before = change.before(None).filter(|group| group.id == group_id);
                found = before.map(|group| (key, group));
            }
        }
        found.map(|(_, group)| group)
    }

    /// All groups, as far as the log is committed. O(groups and their changes that are not).
    pub(super) fn committed_groups(&self) -> impl Iterator<Item = CommittedGroup<'_>> {
        let mut changed = BTreeMap::new();
        for change in self.runtime.journal.changes().rev() {
            let now = || self.groups.get(change.group()).map(CommittedGroup::of);
            let group = changed.entry(change.group()).or_insert_with(now);
            *group = change.before(group.take());
        }
        let unchanged: Vec<_> = { self.groups.iter() }
            .filter(|(key, _)| !changed.contains_key(key))
            .map(|(_, group)| CommittedGroup::of(group))
            .collect();
        unchanged.into_iter().chain(changed.into_values().flatten())
    }
}
