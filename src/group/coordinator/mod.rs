//! One partition of `__consumer_offsets`: requests in, writes and responses out.

mod admin;
mod backoff;
mod committed;
mod config;
mod effect;
mod env;
mod foreign;
mod inspect;
mod load;
mod offsets;
mod output;
mod stats;
mod table;

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

pub use admin::{DeleteGroupError, GroupFilter, ListedGroup};
pub(super) use committed::CommittedGroup;
pub use config::GroupConfig;
pub use effect::{GroupAnswer, GroupEffect};
pub use env::GroupEnv;
pub(super) use foreign::{ForeignGroup, ForeignKind};
#[doc(hidden)]
pub use inspect::InspectGroups;
pub use output::{GroupOutput, GroupResponse};
pub use stats::GroupStats;

pub(super) use backoff::Backoff;
use load::Loading;
use table::GroupTable;

use super::classic::{ClassicEvent, ClassicGroup, ClassicTimer};
use super::consumer::{
    ConsumerEvent, ConsumerGroup, ConsumerUndo, DroppedTimers, GroupSettings, MemberTimer,
    RolledBack,
};
use super::heap;
use super::inline_text::InlineText;
use super::journal::{Journal, Operation, Refusal};
use super::offsets::{DueCursor, OffsetStore};
use super::regex::NewTopics;
use super::subscriptions::Subscriptions;
use super::timers::{Due, Timer, Timers};
use super::write::{GroupWriteId, GroupWriteKind};
use crate::coordinator::Status;
use crate::error_code::ErrorCode;
use crate::metadata::ChangedTopic;
use crate::request_id::RequestId;
use crate::slab::Named;
use crate::time::Monotonic;

/// A group, whatever its kind.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) id: InlineText<40>,
    /// Distinguishes it from a later group of the same name: results of writes are for the one that
    /// asked for them.
    pub(super) incarnation: u64,
    pub(super) kind: Kind,
    pub(super) backoff: Backoff,
}

/// Names a group for as long as it is here, and no other one afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupKey {
    pub(super) number: u32,
    pub(super) incarnation: u64,
}

impl Named for Group {
    fn name(&self) -> &str {
        &self.id
    }
}

/// What kind of group it is.
#[derive(Clone, Debug)]
pub(super) enum Kind {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Foreign(ForeignGroup),
}

/// The owner of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimerKey {
    Classic(ClassicTimer),
    Consumer(MemberTimer),
}

impl TimerKey {
    /// The key of its group.
    const fn group(self) -> u32 {
        match self {
            Self::Classic(timer) => timer.group(),
            Self::Consumer(timer) => timer.group,
        }
    }
}

/// Rolls back one change.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    /// The group with this key is what it was: another one, or none.
    Group {
        number: u32,
        before: Option<Box<Group>>,
    },
    Consumer(ConsumerUndo),
}

impl Undo {
    /// The key of the group that it changes.
    const fn group(&self) -> u32 {
        match self {
            Self::Group { number, .. } | Self::Consumer(ConsumerUndo { group: number, .. }) => {
                *number
            }
        }
    }
}

/// What follows when all that was written up to an operation is committed, or when that has failed.
#[derive(Clone, Debug)]
pub(super) enum DeferredEvent {
    /// The request gets this response, or the failure's code in a response of its kind.
    Answer {
        request: RequestId,
        answer: GroupAnswer,
    },
    Classic(ClassicEvent),
    Consumer(ConsumerEvent),
}

/// The uncommitted writes of a coordinator, with its offsets.
pub(super) type GroupJournal = Journal<Undo, DeferredEvent, OffsetStore>;

/// The coordinator of the groups of one partition of `__consumer_offsets`, under one coordinator
/// epoch.
///
/// It decides, and keeps all groups in memory. The host has the log, the clock and the connections:
/// it passes requests in, and carries out the [effects](GroupEffect) that come out, in their order.
/// A request is answered when everything that its response rests on is replicated.
///
/// The [module](super) lists what a host calls, and when.
///
/// # A consumer joins
///
/// ```
/// use kafka_coordination::group::{
///     ConsumerHeartbeat, GroupAnswer, GroupConfig, GroupCoordinator, GroupEffect, GroupEnv,
/// };
/// use kafka_coordination::metadata::{ClusterImage, ImageDelta};
/// use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
///
/// // The cluster has a topic with two partitions.
/// let mut image = ClusterImage::new();
/// let orders = TopicId::from_u128(1);
/// let mut delta = ImageDelta::new(1);
/// delta.create_topic(orders, "orders");
/// delta.add_partition(orders, 0, &[1]).add_partition(orders, 1, &[1]);
/// image.apply(&delta)?;
/// // A broker takes its clocks, and a cryptographic generator.
/// let mut env = GroupEnv {
///     now: Monotonic::from_millis(1_000),
///     time: Timestamp::from_millis(1_700_000_000_000),
///     image: &image,
///     random: &mut SeededRandom::new(7),
/// };
///
/// // The log is empty, so there is nothing to replay.
/// let mut log: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::new();
/// let mut groups = GroupCoordinator::new(GroupConfig::default());
/// groups.loaded(&mut env);
///
/// let joins = ConsumerHeartbeat {
///     group_id: "billing",
///     member_id: "hRTLD2W6Q3mYpvr0Hd3dRw",
///     member_epoch: 0,
///     instance_id: None,
///     rack_id: None,
///     rebalance_timeout_ms: 300_000,
///     topics: Some(&["orders"]),
///     expression: None,
///     assignor: None,
///     owned: Some(&[]),
///     client_id: "consumer-1",
///     client_host: "/10.0.0.1",
///     version: 1,
/// };
/// groups.consumer_heartbeat(RequestId(1), &joins, &mut env);
/// let mut answers = Vec::new();
/// while let Some(effect) = groups.poll_effect() {
///     match effect {
///         GroupEffect::Append(write) => {
///             let first = i64::try_from(log.len())?;
///             let records = write.records();
///             log.extend(records.map(|(key, value)| (key.into(), value.map(Into::into))));
///             groups.appended(write.id(), Ok(first), &mut env);
///             // This log has no other replicas.
///             groups.committed(i64::try_from(log.len())?, &mut env);
///         }
///         GroupEffect::Answer { request, answer } => answers.push((request, answer)),
///         GroupEffect::Resolve { .. } => unreachable!("nobody has a regular expression"),
///     }
/// }
/// let Some((_, GroupAnswer::ConsumerHeartbeat(Ok(answer)))) = answers.pop() else {
///     return Err("the member has not joined".into());
/// };
/// // The member reads both partitions from now on, and sends epoch 2 in its next heartbeat.
/// assert_eq!(answer.member_epoch, 2);
/// assert_eq!(answer.assignment.map(|partitions| partitions.len()), Some(2));
///
/// // Another broker finds the same group in the log.
/// let mut groups = GroupCoordinator::new(GroupConfig::default());
/// for (key, value) in &log {
///     groups.replay(key, value.as_deref())?;
/// }
/// groups.loaded(&mut env);
/// let group = groups.describe_consumer_group("billing", &image)?;
/// assert_eq!(group.state.name(), "Stable");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct GroupCoordinator {
    pub(super) config: GroupConfig,
    status: Status,
    pub(super) groups: GroupTable,
    /// How many groups there have been.
    incarnation: u64,
    pub(super) journal: GroupJournal,
    pub(super) timers: Timers<TimerKey>,
    pub(super) effects: VecDeque<GroupEffect>,
    /// Groups that a refused write has rolled back, until their awaiting requests have responses.
    pub(super) lost: Vec<Group>,
    /// What groups set for themselves.
    pub(super) own_settings: HashMap<Box<str>, GroupSettings, FixedState>,
    /// What groups subscribe to.
    pub(super) subscriptions: Subscriptions,
    pub(super) new_topics: NewTopics,
    /// The last write that was begun before the last change of the cluster.
    pub(super) last_write_before_image: GroupWriteId,
    /// The groups whose regular expressions the host looks up.
    pub(super) resolving: BTreeSet<Box<str>>,
    loading: Loading,
    /// The memory in use after the load.
    loaded_bytes: usize,
    /// Deleted topics whose offsets may still be there: their tombstones are not known to be
    /// committed, or the partition is being loaded.
    deleted_topics: Vec<ChangedTopic>,
    /// The last write with such tombstones.
    last_topic_deletion: GroupWriteId,
    /// Groups that may have lost their last member, or that are new.
    pub(super) emptied: Vec<u32>,
    next_sweep: Option<Due>,
    /// Where the sweep goes on that is under way.
    sweep_cursor: Option<DueCursor>,
    /// What has happened; the rest is counted when it is asked for.
    pub(super) stats: GroupStats,
}

impl GroupCoordinator {
    /// The coordinator of a partition that this broker leads.
    pub fn new(config: GroupConfig) -> Self {
        let offsets = OffsetStore::new(&config.offsets);
        Self {
            groups: GroupTable::new(config.offsets.hash_seed),
            incarnation: 0,
            journal: Journal::new(offsets, config.offsets.batch_max_bytes),
            own_settings: HashMap::with_hasher(FixedState::with_seed(config.offsets.hash_seed)),
            subscriptions: Subscriptions::new(config.offsets.hash_seed),
            new_topics: NewTopics::new(),
            last_write_before_image: GroupWriteId(0),
            resolving: BTreeSet::new(),
            config,
            status: Status::Loading,
            timers: Timers::new(),
            effects: VecDeque::new(),
            lost: Vec::new(),
            loading: Loading::default(),
            loaded_bytes: 0,
            deleted_topics: Vec::new(),
            last_topic_deletion: GroupWriteId(0),
            emptied: Vec::new(),
            next_sweep: None,
            sweep_cursor: None,
            stats: GroupStats::default(),
        }
    }

    /// Another broker leads the partition, or this one under another epoch. Requests that wait are
    /// answered `NOT_COORDINATOR`, and so is whatever still comes. Carry the effects out and drop
    /// the coordinator.
    pub fn close(&mut self, env: &mut GroupEnv<'_>) {
        self.status = Status::Closed;
        self.next_sweep = None;
        self.timers.clear();
        self.journal.close();
        self.complete_failed(env);
        self.close_classic_groups(env);
        self.timers.clear();
        self.journal.close();
    }

    /// The code for requests that come too early or too late.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS`, `NOT_COORDINATOR`.
    pub(super) const fn serve(&self) -> Result<(), ErrorCode> {
        self.status.serve()
    }

    /// Whether the log is being read.
    pub(super) const fn is_loading(&self) -> bool {
        matches!(self.status, Status::Loading)
    }

    /// The next thing to do; they must take effect in this order. O(1).
    pub fn poll_effect(&mut self) -> Option<GroupEffect> {
        self.effects.pop_front().or_else(|| self.journal.poll_write().map(GroupEffect::Append))
    }

    /// What became of a write: the offset of its first record, or the code with which the log
    /// refused it, so that nothing of it is or will be in the log.
    ///
    /// If neither is known, [close](Self::close) the coordinator and load the partition into a new
    /// one, once the write can no longer reach the log. Drop a result that comes later: the new
    /// coordinator gives the same ids to other writes.
    #[inline]
    pub fn appended(
        &mut self,
        write: GroupWriteId,
        result: Result<i64, ErrorCode>,
        env: &mut GroupEnv<'_>,
    ) {
        match self.journal.appended(write, result) {
            Some(refusal) => self.refused(write, refusal, env),
            None => self.complete_deferred(env),
        }
    }

    fn refused(&mut self, write: GroupWriteId, refusal: Refusal<Undo>, env: &mut GroupEnv<'_>) {
        let changed = refusal.undo.iter().map(RolledBack::from).collect();
        let wasted = self.wasted_work(&refusal);
        let dropped = self.roll_back_all(refusal.undo);
        self.inherit_timers(dropped);
        self.back_off(wasted, refusal.is_oversized, env.now);
        self.complete_failed(env);
        self.lost.clear();
        self.restore_groups(changed, write <= self.last_write_before_image, env);
    }

    /// The partition is committed up to this offset, exclusive: its high watermark. Responses wait
    /// for it. A host without replication calls this after each [result](Self::appended), with the
    /// end of its log.
    ///
    /// Only a high watermark of the coordinator's own leader epoch counts. A broker that has become
    /// a follower truncates its log, and its high watermark then passes offsets that hold the new
    /// leader's records. Reporting that would acknowledge lost writes: [close](Self::close) first.
    pub fn committed(&mut self, offset: i64, env: &mut GroupEnv<'_>) {
        self.journal.committed(offset);
        if self.loading.is_committed_at(offset) {
            self.loaded(env);
        }
        heap::trim(&mut self.effects);
        self.complete_deferred(env);
    }

    /// Ends an operation: what it wrote goes to the log, and `event` follows when that is
    /// committed.
    pub(super) fn finish_operation(
        &mut self,
        event: Option<DeferredEvent>,
        env: &mut GroupEnv<'_>,
    ) {
        self.defer_operation(event, env);
        self.complete_deferred(env);
    }

    /// The same for an operation that follows from an earlier one, or from time. What follows on it
    /// is done after this call.
    pub(super) fn defer_operation(&mut self, event: Option<DeferredEvent>, env: &GroupEnv<'_>) {
        let (decision, due) = self.end_operation(GroupWriteKind::Plain, env);
        if let Some(event) = event {
            self.journal.defer(decision, due, event);
        }
    }

    /// Ends an operation whose records are in a batch of this kind. Returns also until when a
    /// request may wait for it.
    fn end_operation(&mut self, kind: GroupWriteKind, env: &GroupEnv<'_>) -> (Operation, Due) {
        if !self.emptied.is_empty() {
            self.watch_emptied(env);
        }
        let at = env.now.saturating_add(self.config.offsets.commit_timeout_ms.into());
        (self.journal.finish(kind, env.time), self.timers.due(at))
    }

    /// Completes the operations that are committed.
    fn complete_deferred(&mut self, env: &mut GroupEnv<'_>) {
        while let Some(event) = self.journal.poll_committed() {
            match event {
                DeferredEvent::Answer { request, answer } => self.reply(request, answer),
                DeferredEvent::Classic(event) => self.complete_classic(event, Ok(()), env),
                DeferredEvent::Consumer(event) => self.complete_consumer(event, Ok(()), env),
            }
        }
    }

    /// Completes the operations that have failed, and then with what follows from that.
    fn complete_failed(&mut self, env: &mut GroupEnv<'_>) {
        while let Some((event, failure)) = self.journal.poll_failed() {
            match event {
                DeferredEvent::Answer { request, answer } => {
                    self.reply(request, answer.refused(failure));
                }
                DeferredEvent::Classic(event) => self.complete_classic(event, Err(failure), env),
                DeferredEvent::Consumer(event) => self.complete_consumer(event, Err(failure), env),
            }
        }
        self.complete_deferred(env);
    }

    /// Responds to a request when all that was written so far is committed.
    pub(super) fn reply_when_committed(
        &mut self,
        request: RequestId,
        answer: GroupAnswer,
        env: &mut GroupEnv<'_>,
    ) {
        if self.journal.is_idle() {
            self.reply(request, answer);
        } else {
            self.finish_operation(Some(DeferredEvent::Answer { request, answer }), env);
        }
    }

    /// Responds to a request at once.
    pub(super) fn reply(&mut self, request: RequestId, answer: GroupAnswer) {
        self.effects.push_back(GroupEffect::Answer { request, answer });
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due, or earlier. O(1).
    #[inline]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let waiting = self.journal.next_due().map(Due::at);
        earlier(earlier(self.timers.next(), waiting), self.next_sweep.map(Due::at))
    }

    /// Does what is due: the earliest deadline, and of equal ones the one set first; one alone.
    /// Call it until [`next_deadline`](Self::next_deadline) lies ahead.
    #[inline]
    pub fn handle_timeout(&mut self, env: &mut GroupEnv<'_>) {
        let is_due = |at: Option<Monotonic>| at.is_some_and(|at| at <= env.now);
        if is_due(self.timers.next()) || is_due(self.journal.next_due().map(Due::at)) {
            self.handle_earliest(env);
        } else if is_due(self.next_sweep.map(Due::at)) {
            self.sweep(env);
        }
    }

    fn handle_earliest(&mut self, env: &mut GroupEnv<'_>) {
        let first = self.timers.first_due(env.now, &mut self.groups, timer_of);
        let waiting = self.journal.next_due().filter(|due| due.at() <= env.now);
        let is_first = |sweep: &Due| {
            sweep.at() <= env.now
                && first.is_none_or(|(timer, _)| *sweep < timer)
                && waiting.is_none_or(|waiting| *sweep < waiting)
        };
        if self.next_sweep.as_ref().is_some_and(is_first) {
            return self.sweep(env);
        }
        match (first, waiting) {
            (Some((timer, _)), Some(waiting)) if waiting < timer => self.journal.time_out(),
            (None, Some(_)) => self.journal.time_out(),
            (Some((_, TimerKey::Classic(timer))), _) => self.classic_timer_is_due(timer, env),
            (Some((_, TimerKey::Consumer(timer))), _) => self.member_timed_out(timer, env),
            (None, None) => {}
        }
        self.complete_failed(env);
    }

    /// Makes a group of this kind, in place of the one that has the id. Returns its key, and the
    /// undo entry: a live change hands it to the [journal](Journal::changed), a load drops it.
    pub(super) fn put_group(&mut self, id: &str, kind: Kind) -> (u32, Undo) {
        self.incarnation += 1;
        let group = Group {
            id: id.into(),
            incarnation: self.incarnation,
            kind,
            backoff: Backoff::default(),
        };
        let found =
            self.groups.find(id).and_then(|number| Some((number, self.groups.get_mut(number)?)));
        let (number, before) = match found {
            Some((number, place)) => (number, Some(Box::new(core::mem::replace(place, group)))),
            None => (self.groups.insert(id, group), None),
        };
        if before.is_some() {
            self.resubscribe(number);
        }
        self.emptied.push(number);
        (number, Undo::Group { number, before })
    }

    /// Forgets a group, with its timers. Returns the undo entry.
    pub(super) fn remove_group(&mut self, number: u32) -> Option<Undo> {
        let before = self.groups.remove(number).map(Box::new);
        if let Some(group) = &before {
            self.subscriptions.remove(&group.id);
        }
        before.map(|before| Undo::Group { number, before: Some(before) })
    }

    /// Drops what the current operation has written, and rolls back what it has changed.
    pub(super) fn abandon(&mut self) {
        let undone = self.journal.abandon();
        self.roll_back_all(undone);
        self.lost.clear();
    }

    fn roll_back_all(&mut self, undone: Vec<Undo>) -> Vec<DroppedTimers> {
        let mut dropped = Vec::new();
        let groups: Vec<u32> = undone.iter().map(Undo::group).collect();
        for undo in undone {
            self.roll_back(undo, &mut dropped);
        }
        for group in groups {
            self.roll_back_topics(group);
        }
        dropped
    }

    fn roll_back(&mut self, undo: Undo, dropped: &mut Vec<DroppedTimers>) {
        match undo {
            Undo::Group { number, before } => {
                if let Some(group) = self.groups.remove(number) {
                    self.subscriptions.remove(&group.id);
                    self.lost.push(group);
                }
                if let Some(before) = before {
                    self.groups.put_back(number, *before);
                    self.resume_timers(number);
                    self.resubscribe(number);
                    self.emptied.push(number);
                }
            }
            Undo::Consumer(undo) => self.roll_back_consumer(undo, dropped),
        }
    }

    /// Takes up the timers of a group that is back. What was queued for them has gone in the
    /// meantime, or goes unheeded.
    fn resume_timers(&mut self, number: u32) {
        let Some(group) = self.groups.get_mut(number) else { return };
        match &mut group.kind {
            Kind::Classic(classic) => {
                classic.each_timer(number, |timer, key| self.timers.resume(timer, key));
            }
            Kind::Consumer(group) => group.resume_timers(number, &mut self.timers),
            Kind::Foreign(_) => {}
        }
    }
}

#[inline]
fn earlier(one: Option<Monotonic>, other: Option<Monotonic>) -> Option<Monotonic> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

/// Where a group holds a timer.
fn timer_of(groups: &mut GroupTable, key: TimerKey) -> Option<&mut Option<Timer>> {
    match (key, &mut groups.get_mut(key.group())?.kind) {
        (TimerKey::Classic(timer), Kind::Classic(group)) => group.timer(timer),
        (TimerKey::Consumer(timer), Kind::Consumer(group)) => group.timer(timer),
        _ => None,
    }
}
