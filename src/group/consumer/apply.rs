//! Changes of consumer groups: each is a record, and each can be taken back.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::describe::ConsumerGroupState;
use super::group::{Change, ConsumerGroup, Former};
use super::timers::DroppedTimers;
use crate::group::coordinator::{Group, GroupCoordinator, GroupEnv, Kind, Undo};
use crate::group::subscriptions::Unused;
use crate::group_record::{GroupRecord, GroupRecordError};
use crate::time::Monotonic;

/// Takes back a change of the consumer group with this number.
#[derive(Clone, Debug)]
pub(in crate::group) struct ConsumerUndo {
    pub(in crate::group) group: u32,
    pub(in crate::group) former: Former,
    /// The state of the group before the change.
    pub(in crate::group) state: ConsumerGroupState,
}

/// What a change that is taken back concerns.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct TakenBack {
    group: u32,
    member: Option<u32>,
    /// Another group had the number, or none.
    is_whole: bool,
}

impl From<&Undo> for TakenBack {
    fn from(undo: &Undo) -> Self {
        match undo {
            Undo::Group { number, .. } => Self { group: *number, member: None, is_whole: true },
            Undo::Consumer(ConsumerUndo { group, former, .. }) => {
                let member = match former {
                    Former::Member(member, _) | Former::LastOfMember(member, ..) => Some(*member),
                    _ => None,
                };
                Self { group: *group, member, is_whole: false }
            }
        }
    }
}

impl GroupCoordinator {
    pub(in crate::group) fn consumer_group(&self, number: u32) -> Option<&ConsumerGroup> {
        match &self.groups.get(number)?.kind {
            Kind::Consumer(group) => Some(group),
            Kind::Classic(_) | Kind::Foreign(_) => None,
        }
    }

    pub(in crate::group) fn consumer_group_mut(
        &mut self,
        number: u32,
    ) -> Option<&mut ConsumerGroup> {
        match &mut self.groups.get_mut(number)?.kind {
            Kind::Consumer(group) => Some(group),
            Kind::Classic(_) | Kind::Foreign(_) => None,
        }
    }

    /// Writes a record of a consumer group, and changes the group as the record says.
    pub(in crate::group) fn write(&mut self, group: u32, change: Change<'_>) {
        let Some(Group { id, kind: Kind::Consumer(entry), .. }) = self.groups.get_mut(group) else {
            return;
        };
        change.put(id, self.journal.records());
        let (had_members, state) = (!entry.is_empty(), entry.state());
        if let Some(former) = entry.apply(change) {
            self.journal.changed(Undo::Consumer(ConsumerUndo { group, former, state }));
        }
        if had_members && entry.is_empty() {
            self.vacated.push(group);
        }
    }

    /// Changes a consumer group as a record of the log says. A record that says something makes the group if it is not there.
    /// A record of another kind changes nothing.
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
        if let Some(group) = self.consumer_group_mut(number) {
            group.apply(change);
            if group.is_gone() {
                self.remove_group(number);
                self.subscriptions.remove(id);
            }
        }
        if !self.is_loading() {
            self.follow_topics(number);
        }
        Ok(())
    }

    pub(in crate::group) fn new_consumer_group(&self) -> ConsumerGroup {
        ConsumerGroup::new(self.config.offsets.hash_seed)
    }

    /// The log was read: members have their time-outs from now on, and each group compares its topics with the cluster's at its next
    /// heartbeat.
    pub(in crate::group) fn consumer_groups_are_loaded(&mut self, env: &GroupEnv<'_>) {
        self.new_topics.on_image(env.image.offset(), 0);
        // Nobody subscribes to anything yet: this says which image counts.
        _ = self.subscriptions.refresh_all(env.image);
        let mut groups: Vec<(Box<str>, u32)> = { self.groups.numbered() }
            .filter(|(_, group)| matches!(group.kind, Kind::Consumer(_)))
            .map(|(number, group)| (Box::<str>::from(&*group.id), number))
            .collect();
        groups.sort_unstable();
        for (_, number) in groups {
            self.follow_topics(number);
            self.watch_loaded(number, env.now);
        }
    }

    /// Takes back a change of a consumer group, which goes with its timers if the change had made a member.
    pub(in crate::group) fn take_back_consumer(
        &mut self,
        undo: ConsumerUndo,
        dropped: &mut Vec<DroppedTimers>,
    ) {
        let ConsumerUndo { group: number, former, .. } = undo;
        let Some(Group { id, kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number)
        else {
            return;
        };
        let restored = match former {
            Former::NoMember(member) => {
                dropped.extend(group.member(member).and_then(|it| DroppedTimers::of(id, it)));
                if let Some(timers) = group.timers_mut(member) {
                    timers.cancel(&mut self.timers);
                }
                None
            }
            Former::LastOfMember(member, ..) => Some(member),
            _ => None,
        };
        group.take_back(former);
        if let Some((member, timers)) = restored.and_then(|it| Some((it, group.timers_mut(it)?))) {
            timers.resume(number, member, &mut self.timers);
        }
    }

    /// Sets right what no record says, after the changes of a refused write were taken back. O(changes log changes), and O(members)
    /// for a group that is back as a whole. `has_new_image` says whether the cluster has changed since the write was decided.
    pub(in crate::group) fn mend_groups(
        &mut self,
        mut changes: Vec<TakenBack>,
        has_new_image: bool,
        now: Monotonic,
    ) {
        changes.retain(|change| self.groups.get(change.group).is_some());
        changes.sort_by_key(|change| self.groups.get(change.group).map(|group| &*group.id));
        for changes in changes.chunk_by(|one, next| one.group == next.group) {
            let Some(number) = changes.first().map(|change| change.group) else { continue };
            self.mend_classic_sessions(number, now);
            let Some(Group { id, kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number)
            else {
                continue;
            };
            if has_new_image {
                // The change of the cluster found the group by the topics that the refused write had given it.
                group.metadata.request_refresh();
            }
            if group.is_empty() {
                // A sweep may have found a member in it, and stopped watching it.
                self.journal.store.watch((**id).into(), None);
            }
            let members = if changes.iter().any(|change| change.is_whole) {
                group.members().map(|(member, _)| member).collect()
            } else {
                changes.iter().filter_map(|change| change.member).collect()
            };
            self.mend_timers(number, members, now);
        }
    }

    /// Lets changes of the cluster's topics find the group by what it subscribes to now. O(log
    /// topics) and a move of memory for each topic that came or went.
    pub(super) fn follow_topics(&mut self, number: u32) {
        self.update_subscription(number, Unused::Dropped);
    }

    /// The same after changes were taken back.
    pub(in crate::group) fn roll_back_topics(&mut self, number: u32) {
        self.update_subscription(number, Unused::Kept);
    }

    fn update_subscription(&mut self, number: u32, unused: Unused) {
        let Some(Group { id, kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number)
        else {
            return;
        };
        let Some(changed) = group.take_changed_topics() else {
            return self.subscriptions.replace(id, group.topics(), unused);
        };
        for topic in changed {
            self.subscriptions.set_topic(id, &topic, group.is_subscribed_to(&topic), unused);
        }
    }

    /// The same for a group that has taken the place of another.
    pub(in crate::group) fn follow_subscription(&mut self, number: u32) {
        match self.groups.get(number) {
            Some(Group { id, kind: Kind::Consumer(group), .. }) => {
                self.subscriptions.subscribe(id, group.topics());
            }
            Some(Group { id, .. }) => self.subscriptions.remove(id),
            None => {}
        }
    }
}
