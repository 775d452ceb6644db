//! Undo entries: rolling back a rejected write or request, and reading the committed state of
//! groups.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::GroupCoordinator;
use super::modern::SupportedType;
use super::table::{Group, Kind};
use crate::events::warn;
use crate::group::consumer::{Consumer, ConsumerRecord};
use crate::group::heap::{self, HeapSize};
use crate::group::modern::{DroppedTimers, GroupType, ModernGroup, ModernUndo, UndoEntry};
use crate::group::runtime::{GroupEnv, GroupKey, GroupWriteId, MemberKey, Rollback};
#[cfg(feature = "share")]
use crate::group::share::Share;
use crate::group::streams::Streams;
use crate::group::subscriptions::HashRetention;
use crate::sort::sort_by_key;
use crate::time::Monotonic;

/// A group backs off if an assignment or migration of at least this many records is rolled back.
const BACKOFF_MIN_RECORDS: usize = 100;

#[derive(Clone, Debug)]
pub(super) enum Undo {
    /// Restores the group that had this key before, or removes the group if there was none.
    Group {
        key: GroupKey,
        before: Option<Box<Group>>,
    },
    Consumer(ModernUndo<Consumer>),
    Streams(ModernUndo<Streams>),
    #[cfg(feature = "share")]
    Share(ModernUndo<Share>),
}

impl Undo {
    pub(super) const fn group(&self) -> GroupKey {
        match self {
            Self::Group { key, .. } => *key,
            Self::Consumer(undo) => undo.group,
            Self::Streams(undo) => undo.group,
            #[cfg(feature = "share")]
            Self::Share(undo) => undo.group,
        }
    }

    /// Returns the state of `group` before this entry's change; `None` if it did not exist.
    fn before<'a>(&'a self, group: Option<CommittedGroup<'a>>) -> Option<CommittedGroup<'a>> {
        match self {
            Self::Group { before, .. } => before.as_deref().map(CommittedGroup::new),
            _ => group.map(|mut group| {
                group.undo_log.push(self);
                group
            }),
        }
    }
}

impl HeapSize for Undo {
    fn heap_size(&self) -> usize {
        match self {
            Self::Group { before: None, .. } => 0,
            Self::Group { before: Some(group), .. } => heap::array::<Group>(1) + group.heap_size(),
            Self::Consumer(undo) => undo.heap_size(),
            Self::Streams(undo) => undo.heap_size(),
            #[cfg(feature = "share")]
            Self::Share(undo) => undo.heap_size(),
        }
    }
}

/// A summary of the changes that a rejected write made to one group.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
struct UndoSummary {
    records: usize,
    /// The write created, replaced or removed the whole group.
    is_whole_group: bool,
    has_target_assignment: bool,
    changes_regex: bool,
    resolves_regex: bool,
    members: Vec<MemberKey>,
}

impl UndoSummary {
    fn add<K: GroupType>(&mut self, undo: &ModernUndo<K>) {
        self.has_target_assignment |= matches!(undo.entry, UndoEntry::TargetMetadata(..));
        self.members.extend(undo.member());
    }
}

impl GroupCoordinator {
    /// Aborts the current operation: drops its records, and rolls back its changes.
    pub(super) fn roll_back_operation(&mut self) {
        let undo_log = self.runtime.journal.roll_back_operation();
        self.roll_back_all(undo_log);
        self.rolled_back_groups.clear();
    }

    /// Rolls back a write that the log has rejected, and all later writes. O(n log n) in the
    /// changes, and O(members) for a group that is restored whole or has a classic member.
    pub(super) fn roll_back_write(
        &mut self,
        write: GroupWriteId,
        rollback: Rollback<Undo>,
        env: &GroupEnv<'_>,
    ) {
        self.per_type.streams.queue_topology_epoch_changes(rollback.undo.iter(), &self.groups);
        self.has_rolled_back = true;
        let mut summaries = self.summarize_undo(&rollback.undo);
        for dropped in self.roll_back_all(rollback.undo).into_iter().rev() {
            let Some((key, group)) = self.groups.find_mut(&dropped.group) else { continue };
            let timers = &mut self.runtime.timers;
            match &mut group.kind {
                Kind::Consumer(group) => group.inherit_timers(key, &dropped, timers),
                Kind::Streams(group) => group.inherit_timers(key, &dropped, timers),
                #[cfg(feature = "share")]
                Kind::Share(group) => group.inherit_timers(key, &dropped, timers),
                Kind::Classic(_) | Kind::Unsupported(_) => {}
            }
        }
        for (key, summary) in &summaries {
            self.back_off(*key, summary, rollback.is_oversized, env.now);
        }
        self.complete_deferred(env);
        // A rollback of many groups must not keep their memory.
        self.rolled_back_groups = Vec::new();
        sort_by_key(&mut summaries, |(key, _)| self.groups.get(*key).map(|group| &*group.id));
        let has_new_image = write.sequence <= self.last_write_before_image;
        for (key, summary) in summaries {
            match self.groups.kind(key) {
                Some(Kind::Classic(_)) => {
                    _ = self.classic(key, env).map(|mut it| it.restore_sessions());
                }
                Some(Kind::Consumer(_)) => {
                    self.restore_transient_state::<Consumer>(key, summary, has_new_image, env);
                }
                Some(Kind::Streams(_)) => {
                    self.restore_transient_state::<Streams>(key, summary, has_new_image, env);
                }
                #[cfg(feature = "share")]
                Some(Kind::Share(_)) => {
                    self.restore_transient_state::<Share>(key, summary, has_new_image, env);
                }
                Some(Kind::Unsupported(_)) | None => {}
            }
        }
    }

    /// Summarizes `undo_log` per group. Call it before the rollback.
    fn summarize_undo(&self, undo_log: &[Undo]) -> Vec<(GroupKey, UndoSummary)> {
        let mut groups = BTreeMap::<GroupKey, UndoSummary>::new();
        for undo in undo_log {
            let summary = groups.entry(undo.group()).or_default();
            summary.records += 1;
            match undo {
                Undo::Group { .. } => summary.is_whole_group = true,
                Undo::Streams(undo) => summary.add(undo),
                #[cfg(feature = "share")]
                Undo::Share(undo) => summary.add(undo),
                Undo::Consumer(undo) => {
                    summary.add(undo);
                    if let UndoEntry::Group(ConsumerRecord::Regex(regex, _)) = &undo.entry {
                        let group = self.groups.kind(undo.group).and_then(Consumer::downcast);
                        let regex = group.and_then(|group| group.regex_entry(regex));
                        summary.changes_regex = true;
                        // A regex without a resolution means that the record was a tombstone.
                        summary.resolves_regex |= regex.is_some_and(|it| it.resolution.is_some());
                    }
                }
            }
        }
        groups.into_iter().collect()
    }

    /// Starts a back-off, so that a group does not repeat expensive work at once.
    fn back_off(&mut self, key: GroupKey, undo: &UndoSummary, is_oversized: bool, now: Monotonic) {
        let Some(Group { id, backoff, .. }) = self.groups.get_mut(key) else { return };
        let group = &**id;
        if undo.changes_regex || undo.is_whole_group {
            // While the regex or the group was gone, the result of a resolution may have been lost.
            backoff.resolved_topics = 0;
        }
        if undo.resolves_regex {
            warn!(group, "the log has refused the topics of regular expressions");
            backoff.resolution_failed(now);
        }
        if (undo.is_whole_group || undo.has_target_assignment)
            && (is_oversized || undo.records >= BACKOFF_MIN_RECORDS)
        {
            warn!(group, is_oversized, "the log has refused an assignment or migration");
            backoff.rebalance_failed(now, is_oversized);
        }
    }

    /// Restores the state that is not persisted, such as timers. `has_new_image` is whether the
    /// metadata image has changed since the write began.
    fn restore_transient_state<K: SupportedType>(
        &mut self,
        key: GroupKey,
        summary: UndoSummary,
        has_new_image: bool,
        env: &GroupEnv<'_>,
    ) {
        if let Some(mut handle) = self.existing_modern::<K>(key, env) {
            if has_new_image {
                // The metadata change was matched against the rolled-back subscription.
                handle.group.metadata.request_refresh();
            }
            handle.restore_timers((!summary.is_whole_group).then_some(summary.members));
        }
        let is_empty = |group: &Group| K::downcast(&group.kind).is_some_and(ModernGroup::is_empty);
        if self.groups.get(key).is_some_and(is_empty) {
            // Offset expiration may have stopped tracking the group while it had a member.
            // If that member has left, the time of its leave no longer counts.
            self.emptied_groups.push(key);
        }
    }

    /// Applies the undo entries. Returns the timers of the members that are removed, newest first.
    fn roll_back_all(&mut self, undo_log: Vec<Undo>) -> Vec<DroppedTimers> {
        let groups: Vec<GroupKey> = undo_log.iter().map(Undo::group).collect();
        let mut dropped = Vec::new();
        for undo in undo_log {
            match undo {
                Undo::Group { key, before } => self.roll_back_group(key, before),
                Undo::Consumer(undo) => dropped.extend(self.roll_back_record(undo)),
                Undo::Streams(undo) => dropped.extend(self.roll_back_record(undo)),
                #[cfg(feature = "share")]
                Undo::Share(undo) => dropped.extend(self.roll_back_record(undo)),
            }
        }
        let (subscriptions, kept) = (&mut self.subscriptions, HashRetention::Kept);
        for key in groups {
            let Some(Group { id, kind, .. }) = self.groups.get_mut(key) else { continue };
            match kind {
                Kind::Consumer(group) => group.typed.sync_subscription(id, subscriptions, kept),
                Kind::Streams(group) => group.typed.sync_subscription(id, subscriptions, kept),
                #[cfg(feature = "share")]
                Kind::Share(group) => group.typed.sync_subscription(id, subscriptions, kept),
                Kind::Classic(_) | Kind::Unsupported(_) => {}
            }
            self.groups.recount(key);
        }
        dropped
    }

    fn roll_back_record<K: SupportedType>(&mut self, undo: ModernUndo<K>) -> Option<DroppedTimers> {
        let group = self.groups.get_mut(undo.group);
        let group = group.and_then(|Group { id, kind, .. }| Some((id, K::downcast_mut(kind)?)));
        debug_assert!(group.is_some(), "undo entries are applied newest first");
        group
            .and_then(|(id, group)| group.roll_back_with_timers(id, undo, &mut self.runtime.timers))
    }

    fn roll_back_group(&mut self, key: GroupKey, before: Option<Box<Group>>) {
        if let Some(group) = self.groups.remove(key) {
            self.subscriptions.remove(&group.id);
            self.rolled_back_groups.push(group);
        }
        let Some(mut group) = before else { return };
        // While the group was removed, the timer queue may have dropped the group's entries.
        match &mut group.kind {
            Kind::Classic(classic) => classic.resume_timers(key, &mut self.runtime.timers),
            Kind::Consumer(consumer) => consumer.resume_timers(key, &mut self.runtime.timers),
            Kind::Streams(streams) => streams.resume_timers(key, &mut self.runtime.timers),
            #[cfg(feature = "share")]
            Kind::Share(share) => share.resume_timers(key, &mut self.runtime.timers),
            Kind::Unsupported(_) => {}
        }
        group.subscribe(&mut self.subscriptions);
        self.groups.restore(key, *group);
        self.emptied_groups.push(key);
    }

    /// Returns the committed state of a group. O(1), and O(uncommitted group changes).
    pub(super) fn committed_group(&self, group_id: &str) -> Option<CommittedGroup<'_>> {
        let live = |key| Some((key, CommittedGroup::new(self.groups.get(key)?)));
        let mut found = self.groups.key(group_id).and_then(live);
        for change in self.runtime.journal.undo_entries().rev() {
            let key = change.group();
            if found.as_ref().is_none_or(|(found, _)| *found == key) {
                let before = change.before(found.take().map(|(_, group)| group));
                found = before.filter(|group| group.id == group_id).map(|group| (key, group));
            }
        }
        found.map(|(_, group)| group)
    }

    /// Returns the committed state of all groups. O(groups and uncommitted changes).
    pub(super) fn committed_groups(&self) -> impl Iterator<Item = CommittedGroup<'_>> {
        let mut changed = BTreeMap::new();
        for change in self.runtime.journal.undo_entries().rev() {
            let live = || self.groups.get(change.group()).map(CommittedGroup::new);
            let group = changed.entry(change.group()).or_insert_with(live);
            *group = change.before(group.take());
        }
        let unchanged: Vec<_> = { self.groups.iter() }
            .filter(|(key, _)| !changed.contains_key(key))
            .map(|(_, group)| CommittedGroup::new(group))
            .collect();
        unchanged.into_iter().chain(changed.into_values().flatten())
    }
}

/// The committed state of a group. For a classic group, only its existence reflects the last
/// commit: its other state includes uncommitted changes.
#[derive(Debug)]
pub(super) struct CommittedGroup<'a> {
    pub(super) id: &'a str,
    pub(super) kind: &'a Kind,
    /// The undo entries of the group's uncommitted records, newest first.
    undo_log: Vec<&'a Undo>,
}

impl<'a> CommittedGroup<'a> {
    /// Views a group with all its changes, committed or not.
    pub(super) fn new(group: &'a Group) -> Self {
        Self { id: &group.id, kind: &group.kind, undo_log: Vec::new() }
    }

    /// The undo entries of the group's uncommitted records, newest first.
    pub(super) fn undo_log<K: SupportedType + 'a>(
        &self,
    ) -> impl DoubleEndedIterator<Item = &'a ModernUndo<K>> {
        self.undo_log.iter().copied().filter_map(K::downcast_undo)
    }

    /// The state of `group` before its uncommitted records.
    pub(super) fn state<K: SupportedType + 'a>(&self, group: &ModernGroup<K>) -> K::State {
        self.undo_log::<K>().next_back().map_or_else(|| K::state(group), |undo| undo.state)
    }
}
