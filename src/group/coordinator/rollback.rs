//! Rolling back a refused write or a refused request, and what no record holds after that.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use tracing::warn;

use super::GroupCoordinator;
use super::modern::Coordinated;
use super::table::{Group, Kind};
use crate::group::consumer::{Consumer, ConsumerRecord};
use crate::group::heap::{self, HeapSize};
use crate::group::modern::{DroppedTimers, GroupType, ModernGroup, ModernUndo, UndoEntry};
use crate::group::runtime::{GroupEnv, GroupKey, GroupWriteId, MemberKey, Refusal};
use crate::group::streams::Streams;
use crate::group::subscriptions::Unused;
use crate::sort::sort_by_key;
use crate::time::Monotonic;

/// A rolled-back assignment with so many records is too expensive to repeat at once.
const MANY_RECORDS: usize = 100;

/// Rolls back one change.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    /// The group with this key is what it was: another one, or none.
    Group {
        key: GroupKey,
        before: Option<Box<Group>>,
    },
    Consumer(ModernUndo<Consumer>),
    Streams(ModernUndo<Streams>),
}

impl Undo {
    /// The key of the group that it changes.
    pub(super) const fn group(&self) -> GroupKey {
        match self {
            Self::Group { key, .. } => *key,
            Self::Consumer(undo) => undo.group,
            Self::Streams(undo) => undo.group,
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
        }
    }
}

/// What a refused write had done to one group.
#[derive(Clone, Debug, Default)]
struct RefusedWork {
    records: usize,
    /// It had created, replaced or removed the group as a whole.
    is_whole: bool,
    is_assignment: bool,
    is_resolution: bool,
    members: Vec<MemberKey>,
}

impl RefusedWork {
    fn add<K: GroupType>(&mut self, undo: &ModernUndo<K>) {
        self.is_assignment |= undo.is_assignment();
        self.members.extend(undo.member());
    }
}

impl GroupCoordinator {
    /// Drops what the current operation has written, and rolls back what it has changed.
    pub(super) fn abandon(&mut self) {
        let undone = self.runtime.journal.abandon();
        self.roll_back_all(undone);
        self.rolled_back.clear();
    }

    /// Rolls back a write that the log has refused, and all later ones. O(changes log changes), and
    /// O(members) for a group that is restored as a whole.
    pub(super) fn refused(
        &mut self,
        write: GroupWriteId,
        refusal: Refusal<Undo>,
        env: &GroupEnv<'_>,
    ) {
        self.per_type.streams.note_changes(refusal.undo.iter(), &self.groups);
        let mut works = self.refused_work(&refusal.undo);
        for dropped in self.roll_back_all(refusal.undo).into_iter().rev() {
            let Some((key, group)) = self.groups.find_mut(&dropped.group) else { continue };
            match &mut group.kind {
                Kind::Consumer(group) => {
                    group.inherit_timers(key, &dropped, &mut self.runtime.timers);
                }
                Kind::Streams(group) => {
                    group.inherit_timers(key, &dropped, &mut self.runtime.timers);
                }
                Kind::Classic(_) | Kind::Unsupported(_) => {}
            }
        }
        for (key, work) in &works {
            self.back_off(*key, work, refusal.is_oversized, env.now);
        }
        self.complete_deferred(env);
        self.rolled_back.clear();
        sort_by_key(&mut works, |(key, _)| self.groups.get(*key).map(|group| &*group.id));
        let has_new_image = write <= self.last_write_before_image;
        for (key, work) in works {
            match self.groups.get(key).map(|group| &group.kind) {
                Some(Kind::Classic(_)) => {
                    _ = self.classic(key, env).map(|mut it| it.restore_sessions());
                }
                Some(Kind::Consumer(_)) => self.restore::<Consumer>(key, work, has_new_image, env),
                Some(Kind::Streams(_)) => self.restore::<Streams>(key, work, has_new_image, env),
                Some(Kind::Unsupported(_)) | None => {}
            }
        }
    }

    /// To be called before the rollback.
    fn refused_work(&self, undone: &[Undo]) -> Vec<(GroupKey, RefusedWork)> {
        let mut groups = BTreeMap::<GroupKey, RefusedWork>::new();
        for undo in undone {
            let work = groups.entry(undo.group()).or_default();
            work.records += 1;
            match undo {
                Undo::Group { .. } => work.is_whole = true,
                Undo::Streams(undo) => work.add(undo),
                Undo::Consumer(undo) => {
                    work.add(undo);
                    if let UndoEntry::Group(ConsumerRecord::Regex(regex, _)) = &undo.former {
                        let group =
                            self.groups.get(undo.group).and_then(|it| Consumer::of(&it.kind));
                        let regex = group.and_then(|group| group.regex_entry(regex));
                        // Otherwise the record was a tombstone.
                        work.is_resolution |= regex.is_some_and(|it| it.resolution.is_some());
                    }
                }
            }
        }
        groups.into_iter().collect()
    }

    /// Keeps a group from repeating expensive work at once.
    fn back_off(&mut self, key: GroupKey, work: &RefusedWork, is_oversized: bool, now: Monotonic) {
        let Some(Group { id, backoff, .. }) = self.groups.get_mut(key) else { return };
        let group = &**id;
        if work.is_resolution {
            warn!(group, "the log has refused the topics of regular expressions");
            backoff.resolution_failed(now);
        }
        if (work.is_whole || work.is_assignment) && (is_oversized || work.records >= MANY_RECORDS) {
            warn!(group, is_oversized, "the log has refused an assignment or migration");
            backoff.rebalance_failed(now, is_oversized);
        }
    }

    /// Restores what no record holds. `has_new_image` tells whether the metadata has changed since
    /// the write was made.
    fn restore<K: Coordinated>(
        &mut self,
        key: GroupKey,
        work: RefusedWork,
        has_new_image: bool,
        env: &GroupEnv<'_>,
    ) {
        if let Some(mut handle) = self.modern::<K>(key, env) {
            if has_new_image {
                // The metadata change looked for the group under the topics of the refused write.
                handle.group.metadata.request_refresh();
            }
            handle.restore_timers((!work.is_whole).then_some(work.members));
        }
        let is_empty = |group: &&Group| K::of(&group.kind).is_some_and(ModernGroup::is_empty);
        if let Some(group) = self.groups.get(key).filter(is_empty) {
            // Offset expiration may have found a member in it, and stopped watching it.
            self.runtime.journal.store.watch((*group.id).into(), None);
        }
    }

    /// Returns the timers of the members that are gone, newest first.
    fn roll_back_all(&mut self, undone: Vec<Undo>) -> Vec<DroppedTimers> {
        let groups: Vec<GroupKey> = undone.iter().map(Undo::group).collect();
        let mut dropped = Vec::new();
        for undo in undone {
            match undo {
                Undo::Group { key, before } => self.roll_back_group(key, before),
                Undo::Consumer(undo) => dropped.extend(self.roll_back_record(undo)),
                Undo::Streams(undo) => dropped.extend(self.roll_back_record(undo)),
            }
        }
        for key in groups {
            let Some(Group { id, kind, .. }) = self.groups.get_mut(key) else { continue };
            match kind {
                Kind::Consumer(group) => {
                    group.own.sync_subscription(id, &mut self.subscriptions, Unused::Kept);
                }
                Kind::Streams(group) => {
                    group.own.sync_subscription(id, &mut self.subscriptions, Unused::Kept);
                }
                Kind::Classic(_) | Kind::Unsupported(_) => {}
            }
        }
        dropped
    }

    fn roll_back_record<K: Coordinated>(&mut self, undo: ModernUndo<K>) -> Option<DroppedTimers> {
        let group = self.groups.get_mut(undo.group);
        let group = group.and_then(|Group { id, kind, .. }| Some((id, K::of_mut(kind)?)));
        debug_assert!(group.is_some(), "undo entries are applied newest first");
        group
            .and_then(|(id, group)| group.roll_back_with_timers(id, undo, &mut self.runtime.timers))
    }

    fn roll_back_group(&mut self, key: GroupKey, before: Option<Box<Group>>) {
        if let Some(group) = self.groups.remove(key) {
            self.subscriptions.remove(&group.id);
            self.rolled_back.push(group);
        }
        let Some(mut group) = before else { return };
        // What was queued for its timers has gone in the meantime, or is skipped.
        match &mut group.kind {
            Kind::Classic(classic) => classic.resume_timers(key, &mut self.runtime.timers),
            Kind::Consumer(consumer) => consumer.resume_timers(key, &mut self.runtime.timers),
            Kind::Streams(streams) => streams.resume_timers(key, &mut self.runtime.timers),
            Kind::Unsupported(_) => {}
        }
        group.subscribe(&mut self.subscriptions);
        self.groups.put_back(key, *group);
        self.emptied.push(key);
    }
}
