//! A consumer group for the length of one operation, with all that the operation touches.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::config::ConsumerSettings;
use super::group::{Change, ConsumerGroup};
use super::rollback::ConsumerUndo;
use crate::group::coordinator::{
    Backoff, Group, GroupConfig, GroupCoordinator, GroupEffect, GroupEnv, GroupJournal, GroupKey,
    GroupStats, Kind, TimerKey, Undo,
};
use crate::group::heap::HeapSize;
use crate::group::limits::Quota;
use crate::group::regex::NewTopics;
use crate::group::subscriptions::{Subscriptions, Unused};
use crate::group::timers::Timers;
use crate::metadata::MetadataImage;
use crate::time::{Monotonic, Timestamp};

/// A borrowed consumer group. An operation looks its group up once, and is a method of this.
pub(in crate::group) struct ConsumerGroupMut<'c> {
    pub(in crate::group) key: GroupKey,
    pub(in crate::group) id: &'c str,
    pub(in crate::group) group: &'c mut ConsumerGroup,
    pub(in crate::group) backoff: &'c mut Backoff,
    pub(in crate::group) config: &'c GroupConfig,
    /// The broker's configs with the group's overrides.
    pub(super) settings: ConsumerSettings,
    pub(in crate::group) journal: &'c mut GroupJournal,
    pub(super) timers: &'c mut Timers<TimerKey>,
    pub(super) effects: &'c mut VecDeque<GroupEffect>,
    pub(super) subscriptions: &'c mut Subscriptions,
    pub(super) resolving: &'c mut BTreeSet<Box<str>>,
    pub(super) new_topics: NewTopics,
    pub(super) stats: &'c mut GroupStats,
    emptied: &'c mut Vec<u32>,
    /// The coordinator's quota without the members and the memory of this group.
    quota_of_others: Quota,
    pub(in crate::group) image: &'c dyn MetadataImage,
    pub(in crate::group) now: Monotonic,
    pub(in crate::group) time: Timestamp,
}

impl GroupCoordinator {
    /// Borrows the group with this key, if it is a consumer group.
    pub(in crate::group) fn consumer<'c, 'e: 'c>(
        &'c mut self,
        number: u32,
        env: &GroupEnv<'e>,
    ) -> Option<ConsumerGroupMut<'c>> {
        let settings = self.settings(&self.groups.get(number)?.id);
        let mut quota_of_others = self.quota();
        let Group { id, incarnation, kind: Kind::Consumer(group), backoff } =
            self.groups.get_mut(number)?
        else {
            return None;
        };
        debug_assert!(group.is_consistent(), "the indexes of {:?} are out of date", &**id);
        quota_of_others.used.members -= group.len();
        quota_of_others.used.bytes -= group.heap_size();
        Some(ConsumerGroupMut {
            key: GroupKey { number, incarnation: *incarnation },
            id,
            group,
            backoff,
            config: &self.config,
            settings,
            journal: &mut self.journal,
            timers: &mut self.timers,
            effects: &mut self.effects,
            subscriptions: &mut self.subscriptions,
            resolving: &mut self.resolving,
            new_topics: self.new_topics,
            stats: &mut self.stats,
            emptied: &mut self.emptied,
            quota_of_others,
            image: env.image,
            now: env.now,
            time: env.time,
        })
    }

    /// Borrows the group with this id, if it is a consumer group.
    pub(in crate::group) fn find_consumer<'c, 'e: 'c>(
        &'c mut self,
        group_id: &str,
        env: &GroupEnv<'e>,
    ) -> Option<ConsumerGroupMut<'c>> {
        self.consumer(self.groups.find(group_id)?, env)
    }

    pub(in crate::group) fn consumer_group(&self, number: u32) -> Option<&ConsumerGroup> {
        match &self.groups.get(number)?.kind {
            Kind::Consumer(group) => Some(group),
            Kind::Classic(_) | Kind::Foreign(_) => None,
        }
    }

    pub(in crate::group) fn new_consumer_group(&self) -> ConsumerGroup {
        ConsumerGroup::new(self.config.offsets.hash_seed)
    }
}

impl ConsumerGroupMut<'_> {
    /// Writes a record, applies it, and keeps the entry that rolls it back.
    pub(in crate::group) fn write(&mut self, change: Change<'_>) {
        change.put(self.id, self.journal.records());
        let (had_members, state) = (!self.group.is_empty(), self.group.state());
        if let Some(former) = self.group.apply(change) {
            let undo = ConsumerUndo { group: self.key.number, former, state };
            self.journal.changed(Undo::Consumer(undo));
        }
        if had_members && self.group.is_empty() {
            self.emptied.push(self.key.number);
        }
    }

    /// The limits, and how much of them is in use with the group as it is now.
    pub(super) fn quota(&self) -> Quota {
        let mut quota = self.quota_of_others;
        quota.used.members += self.group.len();
        quota.used.bytes += self.group.heap_size();
        quota.pending_bytes = self.journal.pending_bytes();
        quota
    }

    /// Lets metadata changes find the group by the topics that it subscribes to now.
    pub(super) fn sync_subscription(&mut self) {
        self.group.sync_subscription(self.id, self.subscriptions, Unused::Dropped);
    }
}

impl ConsumerGroup {
    /// Passes on the topics that came or went. O(log topics) and a move of memory for each.
    pub(super) fn sync_subscription(
        &mut self,
        id: &str,
        subscriptions: &mut Subscriptions,
        unused: Unused,
    ) {
        let Some(changed) = self.take_changed_topics() else {
            return subscriptions.replace(id, self.topics(), unused);
        };
        for topic in changed {
            subscriptions.set_topic(id, &topic, self.is_subscribed_to(&topic), unused);
        }
    }
}
