//! A classic group, and what a decision on it touches.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use super::members::Members;
use super::then::ClassicEvent;
use crate::group::coordinator::{
    DeferredEvent, Group, GroupConfig, GroupCoordinator, GroupEffect, GroupEnv, GroupJournal,
    GroupKey, Kind, TimerKey,
};
use crate::group::timers::{Timer, Timers};
use crate::time::{Monotonic, Timestamp};
use crate::topic::TopicName;

/// How far a classic group is with its rebalance. The names are Kafka's, on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the states of Kafka's groups")]
pub enum ClassicGroupState {
    /// It has no members.
    #[default]
    Empty,
    /// It gathers the members of the next generation.
    PreparingRebalance,
    /// The members know their generation; the leader's assignments are missing, or not in the log.
    CompletingRebalance,
    /// Each member can have its assignment.
    Stable,
}

impl ClassicGroupState {
    /// Its name, as `DescribeGroups` and `ListGroups` return it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

impl fmt::Display for ClassicGroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The wait for more members in a group that was empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct InitialDelay {
    /// What the present wait lasts, in milliseconds.
    pub(super) delay_ms: i32,
    /// How much longer it may last, in milliseconds.
    pub(super) remaining_ms: i32,
    /// A member has come during this wait.
    pub(super) is_extended: bool,
}

/// A classic group.
///
/// Its state is the truth, and its record is a copy: a failed write takes nothing back here.
#[derive(Clone, Debug)]
pub(in crate::group) struct ClassicGroup {
    pub(in crate::group) state: ClassicGroupState,
    /// The leader's assignments are on their way to the log.
    pub(in crate::group) is_assigning: bool,
    pub(in crate::group) generation: i32,
    pub(in crate::group) members: Members,
    /// The last change of state; `None` if a record of an early version did not have it.
    pub(in crate::group) changed: Option<Timestamp>,
    pub(in crate::group) protocol_type: Option<Arc<str>>,
    pub(in crate::group) protocol: Option<Arc<str>>,
    /// The seat of the member that assigns. Invariant: there is one as long as there are members.
    pub(in crate::group) leader: Option<u32>,
    /// What the members of the present generation subscribe to, in order; `None` if that is not
    /// known.
    pub(super) topics: Option<Vec<TopicName>>,
    /// In `PreparingRebalance` the end of the join phase, in the other states the time by which
    /// every member has to have synced.
    pub(in crate::group) phase: Option<Timer>,
    /// Only while the first members of an empty group are gathered.
    pub(super) initial: Option<InitialDelay>,
    /// Set from a downgrade until the next generation begins.
    pub(in crate::group) downgrade: Option<Downgrade>,
    /// Members of the consumer protocol whose removal made this a classic group, in order. They
    /// have not left by themselves, so they may still send heartbeats.
    pub(in crate::group) fenced_consumers: Box<[Box<str>]>,
    /// The memory of `topics` and of the assignments, when they last [changed](Self::recount).
    pub(super) generation_bytes: usize,
    /// The mean size of a member's assignment, from when the group has outgrown a batch until it is
    /// empty. No record holds this.
    pub(super) oversized_assignment_bytes: Option<u32>,
}

/// A classic group that still has the generation which it took over from a consumer group.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Downgrade {
    /// It was loaded from the record of the downgrade, which has the target assignment and not what
    /// members own, and only one protocol of each member.
    pub(in crate::group) is_loaded: bool,
    /// A static member has an id that the consumer group did not have.
    pub(in crate::group) has_new_static_id: bool,
}

impl ClassicGroup {
    /// A group without members. The seed is that of hash tables whose keys clients choose.
    pub(in crate::group) fn new(seed: u64, now: Timestamp) -> Self {
        Self {
            state: ClassicGroupState::Empty,
            changed: Some(now),
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: Members::new(seed),
            topics: None,
            phase: None,
            initial: None,
            is_assigning: false,
            downgrade: None,
            fenced_consumers: Box::default(),
            generation_bytes: 0,
            oversized_assignment_bytes: None,
        }
    }

    /// The id of the member that assigns.
    pub(in crate::group) fn leader_id(&self) -> Option<Arc<str>> {
        self.leader.and_then(|leader| self.members.seat(leader)).map(|seat| seat.id.clone())
    }

    /// Whether it is without members, and no rebalance is under way.
    pub(in crate::group) const fn is_empty(&self) -> bool {
        matches!(self.state, ClassicGroupState::Empty)
    }

    /// Whether it is known what each member may read. O(1), but O(members) after the load of a
    /// downgrade.
    pub(in crate::group) fn knows_owners(&self) -> bool {
        !self.downgrade.is_some_and(|it| it.is_loaded)
            || self.members.iter().all(|(_, _, member)| member.synced_assignment.is_none())
    }

    /// Whether the removal of this member of the consumer protocol has downgraded the group.
    pub(in crate::group) fn has_fenced(&self, member_id: &str) -> bool {
        self.fenced_consumers.binary_search_by(|id| (**id).cmp(member_id)).is_ok()
    }

    #[inline]
    pub(in crate::group) fn has_protocol_type(&self, protocol_type: &str) -> bool {
        self.protocol_type.as_deref() == Some(protocol_type)
    }
}

/// The key of a timer of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum ClassicTimer {
    /// The seat whose session ends.
    Session { group: u32, seat: u32 },
    /// The group whose members were to join, or to sync.
    Phase { group: u32 },
}

impl ClassicTimer {
    pub(in crate::group) const fn group(self) -> u32 {
        match self {
            Self::Session { group, .. } | Self::Phase { group } => group,
        }
    }
}

impl ClassicGroup {
    /// Where the group holds a timer.
    pub(in crate::group) fn timer(&mut self, timer: ClassicTimer) -> Option<&mut Option<Timer>> {
        match timer {
            ClassicTimer::Session { seat, .. } => Some(&mut self.members.seat_mut(seat)?.session),
            ClassicTimer::Phase { .. } => Some(&mut self.phase),
        }
    }

    /// Each timer that the group has, for a group that a rollback restores.
    pub(in crate::group) fn each_timer(
        &mut self,
        group: u32,
        mut each: impl FnMut(&mut Option<Timer>, TimerKey),
    ) {
        each(&mut self.phase, TimerKey::Classic(ClassicTimer::Phase { group }));
        self.members.each_seat(|seat, held| {
            each(&mut held.session, TimerKey::Classic(ClassicTimer::Session { group, seat }));
        });
    }
}

/// A classic group for the length of one decision, with all that the decision touches.
#[derive(Debug)]
pub(in crate::group) struct ClassicGroupMut<'c> {
    pub(in crate::group) key: GroupKey,
    pub(super) id: &'c str,
    pub(in crate::group) group: &'c mut ClassicGroup,
    pub(super) config: &'c GroupConfig,
    pub(super) journal: &'c mut GroupJournal,
    pub(super) effects: &'c mut VecDeque<GroupEffect>,
    timers: &'c mut Timers<TimerKey>,
    emptied: &'c mut Vec<u32>,
    now: Monotonic,
    time: Timestamp,
}

impl GroupCoordinator {
    /// The classic group with this number, if it is one.
    pub(in crate::group) fn classic(
        &mut self,
        number: u32,
        env: &GroupEnv<'_>,
    ) -> Option<ClassicGroupMut<'_>> {
        let Self { config, groups, journal, effects, timers, emptied, .. } = self;
        let parts = (journal, effects, timers, emptied);
        ClassicGroupMut::new(number, groups.get_mut(number)?, config, parts, env)
    }

    /// The very classic group that a decision was about, also if a refused write has taken it back.
    pub(super) fn classic_at(
        &mut self,
        key: GroupKey,
        env: &GroupEnv<'_>,
    ) -> Option<ClassicGroupMut<'_>> {
        let Self { config, groups, lost, journal, effects, timers, emptied, .. } = self;
        let is_it = |group: &&mut Group| group.incarnation == key.incarnation;
        let here = groups.get_mut(key.number).filter(is_it);
        // Changes are rolled back newest first, so `lost` is in descending order of birth.
        let group = here.or_else(|| {
            let place =
                lost.binary_search_by(|group| key.incarnation.cmp(&group.incarnation)).ok()?;
            lost.get_mut(place)
        })?;
        ClassicGroupMut::new(key.number, group, config, (journal, effects, timers, emptied), env)
    }

    /// Ends a decision on a classic group after which a request may wait for the group.
    #[inline]
    pub(super) fn finish_classic_operation(
        &mut self,
        then: Option<ClassicEvent>,
        env: &mut GroupEnv<'_>,
    ) {
        // A request that waits for its group alone is concerned only if something fails.
        let matters = !matches!(then, None | Some(ClassicEvent::Awaiting { .. }));
        if matters || !self.journal.is_idle() {
            self.finish_operation(then.map(DeferredEvent::Classic), env);
        }
    }

    /// Which kind of group a classic member's request is for. O(1).
    pub(super) fn addressed(&self, group_id: &str) -> Addressed {
        let found = self.groups.find(group_id);
        let Some((number, group)) = found.and_then(|it| Some((it, self.groups.get(it)?))) else {
            return Addressed::Other(None);
        };
        match &group.kind {
            Kind::Classic(_) => Addressed::Classic(number),
            Kind::Consumer(group) if !group.is_empty() => Addressed::Mixed(number),
            Kind::Consumer(_) | Kind::Foreign(_) => Addressed::Other(Some(number)),
        }
    }
}

/// Which group a classic member's request is for, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Addressed {
    Classic(u32),
    /// A consumer group, which may have members of both protocols.
    Mixed(u32),
    /// One in which no classic member can be, or none.
    Other(Option<u32>),
}

impl<'c> ClassicGroupMut<'c> {
    fn new(
        number: u32,
        group: &'c mut Group,
        config: &'c GroupConfig,
        (journal, effects, timers, emptied): (
            &'c mut GroupJournal,
            &'c mut VecDeque<GroupEffect>,
            &'c mut Timers<TimerKey>,
            &'c mut Vec<u32>,
        ),
        env: &GroupEnv<'_>,
    ) -> Option<Self> {
        let key = GroupKey { number, incarnation: group.incarnation };
        let Kind::Classic(classic) = &mut group.kind else { return None };
        let (id, now, time) = (&*group.id, env.now, env.time);
        Some(Self { key, id, group: classic, config, journal, effects, timers, emptied, now, time })
    }
}

impl ClassicGroupMut<'_> {
    /// Goes to another state.
    pub(super) fn enter(&mut self, state: ClassicGroupState) {
        self.group.state = state;
        self.group.changed = Some(self.time);
        if state == ClassicGroupState::Empty {
            self.group.oversized_assignment_bytes = None;
            self.emptied.push(self.key.number);
        }
    }

    /// Lets a session end after so long, unless it is renewed. O(1), if that is not earlier than it
    /// was, else O(log timers).
    pub(super) fn set_session(&mut self, seat: u32, ms: i32) {
        let key = TimerKey::Classic(ClassicTimer::Session { group: self.key.number, seat });
        let at = self.now.saturating_add(ms.into());
        if let Some(seat) = self.group.members.seat_mut(seat) {
            self.timers.set(&mut seat.session, key, at);
        }
    }

    /// Gives a member the whole of its session timeout again.
    #[inline]
    pub(in crate::group) fn renew_session(&mut self, seat: u32) {
        let key = TimerKey::Classic(ClassicTimer::Session { group: self.key.number, seat });
        if let Some(seat) = self.group.members.seat_mut(seat) {
            let at = self.now.saturating_add(seat.session_timeout_ms.into());
            self.timers.set(&mut seat.session, key, at);
        }
    }

    pub(super) fn cancel_session(&mut self, seat: u32) {
        if let Some(seat) = self.group.members.seat_mut(seat) {
            self.timers.cancel(&mut seat.session);
        }
    }

    /// Lets the present phase of a rebalance end after so long.
    pub(super) fn set_phase(&mut self, ms: i32) {
        let key = TimerKey::Classic(ClassicTimer::Phase { group: self.key.number });
        let at = self.now.saturating_add(ms.into());
        self.timers.set(&mut self.group.phase, key, at);
    }

    pub(super) fn cancel_phase(&mut self) {
        self.timers.cancel(&mut self.group.phase);
    }
}

/// What a group knows of a client that wants to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "all that the rule tells apart")]
pub enum Joiner {
    /// It is no member.
    Stranger,
    /// It is a member.
    Member,
    /// It is a member whose `JoinGroup` waits for its response.
    Waiting,
}

/// Whether a classic group has room for a client that wants to join: Kafka's `group.max.size`.
///
/// `members` is the number of members; `waiting` of them have a `JoinGroup` that waits. While
/// members are gathered only those count: of a group that is too large the first ones to come stay.
pub fn accepts(
    state: ClassicGroupState,
    joiner: Joiner,
    members: usize,
    waiting: usize,
    max: usize,
) -> bool {
    match state {
        ClassicGroupState::Empty => true,
        ClassicGroupState::PreparingRebalance => joiner == Joiner::Waiting || waiting < max,
        ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
            joiner != Joiner::Stranger || members < max
        }
    }
}
