//! The two ways in which a consumer group changes without a request: replay and rollback.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::describe::ConsumerGroupState;
use super::group::{Change, Member, MemberKey, MemberTimers, UndoEntry};
use crate::group::coordinator::{Group, GroupCoordinator, GroupEnv, Kind, Undo};
use crate::group::subscriptions::Unused;
use crate::group_record::{GroupRecord, GroupRecordError};
use crate::sort::{sort, sort_by_key};

/// Rolls back one record of a consumer group.
#[derive(Clone, Debug)]
pub(in crate::group) struct ConsumerUndo {
    pub(in crate::group) group: u32,
    pub(in crate::group) former: UndoEntry,
    /// The state of the group before the record.
    pub(in crate::group) state: ConsumerGroupState,
}

/// The group, and the member if any, that an undo entry concerns.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct RolledBack {
    group: u32,
    member: Option<MemberKey>,
    /// The entry restores a whole group, or removes one.
    is_whole: bool,
}

impl From<&Undo> for RolledBack {
    fn from(undo: &Undo) -> Self {
        match undo {
            Undo::Group { number, .. } => Self { group: *number, member: None, is_whole: true },
            Undo::Consumer(ConsumerUndo { group, former, .. }) => {
                let member = match former {
                    UndoEntry::Member(member, _) | UndoEntry::LastOfMember(member, ..) => {
                        Some(*member)
                    }
                    _ => None,
                };
                Self { group: *group, member, is_whole: false }
            }
        }
    }
}

/// The timers of a member whose join was rolled back. They belong to the member id: if the rollback
/// restores an earlier member with that id, its last heartbeat still counts.
#[derive(Clone, Debug)]
pub(in crate::group) struct DroppedTimers {
    group: Box<str>,
    member: Box<str>,
    timers: MemberTimers,
}

impl GroupCoordinator {
    /// Applies a record of the log to its consumer group. A value creates the group if it is
    /// missing. A record of another type changes nothing.
    ///
    /// # Errors
    /// [`GroupRecordError`]. Nothing changed.
    pub(in crate::group) fn replay_consumer(
        &mut self,
        record: &GroupRecord<'_>,
    ) -> Result<(), GroupRecordError> {
        let Some(change) = Change::of(record)? else { return Ok(()) };
        let id = record.group_id().as_str().ok_or(GroupRecordError::Text)?;
        let found = self.groups.find(id).filter(|&number| self.consumer_group(number).is_some());
        let number = match found {
            Some(number) => number,
            None if change.is_tombstone() => return Ok(()),
            None => self.put_group(id, Kind::Consumer(self.new_consumer_group())).0,
        };
        let is_loading = self.is_loading();
        if let Some(Group { kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number) {
            group.apply(change);
            if group.is_gone() {
                self.remove_group(number);
            } else if !is_loading {
                group.sync_subscription(id, &mut self.subscriptions, Unused::Dropped);
            }
        }
        Ok(())
    }

    /// Starts the timers of all members after a load. Each group compares its topics with the
    /// metadata image at its next heartbeat.
    pub(in crate::group) fn consumer_groups_are_loaded(&mut self, env: &GroupEnv<'_>) {
        self.new_topics.on_image(env.image.offset(), 0);
        // No group is subscribed yet, so this only sets the image.
        _ = self.subscriptions.refresh_all(env.image);
        let mut groups: Vec<(Box<str>, u32)> = { self.groups.numbered() }
            .filter(|(_, group)| matches!(group.kind, Kind::Consumer(_)))
            .map(|(number, group)| (Box::<str>::from(&*group.id), number))
            .collect();
        sort(&mut groups);
        for (_, number) in groups {
            if let Some(mut group) = self.consumer(number, env) {
                group.sync_subscription();
                group.start_timers_after_load();
            }
        }
    }

    /// Rolls back one record. A member that the record had created goes with its timers.
    pub(in crate::group) fn roll_back_consumer(
        &mut self,
        undo: ConsumerUndo,
        dropped: &mut Vec<DroppedTimers>,
    ) {
        let ConsumerUndo { group: number, former, .. } = undo;
        let Some(Group { id, kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number)
        else {
            return debug_assert!(false, "undo entries are applied newest first");
        };
        if let UndoEntry::NoMember(member) = former
            && let Some(member) = group.member_mut(member)
        {
            // The timers of a classic member start only when its join is committed.
            if member.metadata().classic.is_none() {
                let (group, timers) = ((**id).into(), member.timers.clone());
                dropped.push(DroppedTimers { group, member: member.id().into(), timers });
            }
            member.timers.cancel(&mut self.timers);
        }
        let restored = if let UndoEntry::LastOfMember(key, ..) = former { Some(key) } else { None };
        group.roll_back(former);
        if let Some((key, member)) = restored.and_then(|key| Some((key, group.member_mut(key)?))) {
            member.timers.resume(number, key, &mut self.timers);
        }
    }

    /// Gives restored members the timers that their ids had last. `dropped` has the newest first.
    pub(in crate::group) fn inherit_timers(&mut self, dropped: Vec<DroppedTimers>) {
        for DroppedTimers { group, member, timers: last } in dropped.into_iter().rev() {
            if let Some((number, Group { kind: Kind::Consumer(group), .. })) =
                self.groups.find_mut(&group)
                && let Some(key) = group.find(&member)
                && let Some(member) = group.member_mut(key)
            {
                let classic = member.timers.classic.clone();
                member.timers.cancel(&mut self.timers);
                member.timers = MemberTimers { classic, ..last };
                member.timers.resume(number, key, &mut self.timers);
            }
        }
    }

    /// Restores what no record holds, after a refused write was rolled back. `has_new_image` tells
    /// whether the metadata has changed since the write was made. O(changes log changes), and
    /// O(members) for a group that is restored as a whole.
    pub(in crate::group) fn restore_groups(
        &mut self,
        mut changes: Vec<RolledBack>,
        has_new_image: bool,
        env: &GroupEnv<'_>,
    ) {
        changes.retain(|change| self.groups.get(change.group).is_some());
        sort_by_key(&mut changes, |change| self.groups.get(change.group).map(|group| &*group.id));
        for changes in changes.chunk_by(|one, next| one.group == next.group) {
            let Some(number) = changes.first().map(|change| change.group) else { continue };
            self.restore_classic_sessions(number, env.now);
            let Some(mut handle) = self.consumer(number, env) else { continue };
            let group = &mut *handle.group;
            if has_new_image {
                // The metadata change looked for the group under the topics of the refused write.
                group.metadata.request_refresh();
            }
            if group.is_empty() {
                // Offset expiration may have found a member in it, and stopped watching it.
                handle.journal.store.watch(handle.id.into(), None);
            }
            let mut members: Vec<MemberKey> = if changes.iter().any(|change| change.is_whole) {
                group.member_keys()
            } else {
                changes.iter().filter_map(|change| change.member).collect()
            };
            members.retain(|&member| group.is_member(member));
            sort_by_key(&mut members, |&member| group.member(member).map(Member::id));
            for member in members {
                handle.sync_timers(member);
            }
        }
    }

    /// Lets metadata changes find a group by the topics that a rollback has restored.
    pub(in crate::group) fn roll_back_topics(&mut self, number: u32) {
        if let Some(Group { id, kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number) {
            group.sync_subscription(id, &mut self.subscriptions, Unused::Kept);
        }
    }

    /// The same for a group that has replaced another.
    pub(in crate::group) fn resubscribe(&mut self, number: u32) {
        match self.groups.get(number) {
            Some(Group { id, kind: Kind::Consumer(group), .. }) => {
                self.subscriptions.subscribe(id, group.topics());
            }
            Some(Group { id, .. }) => self.subscriptions.remove(id),
            None => {}
        }
    }
}
