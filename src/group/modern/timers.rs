//! The timers of the members of consumer and streams groups. Only this file sets them.
//!
//! | timer | runs | derived from |
//! | --- | --- | --- |
//! | session | always | the member's existence |
//! | rebalance | while the member revokes partitions or tasks | its current assignment |
//! | join | until a classic member rejoins | a `REBALANCE_IN_PROGRESS` response, while it must rejoin |
//! | sync | until a classic member sends `SyncGroup` | a `JoinGroup` response |
//!
//! `derive_timers` sets the first two from the records. No record has the responses that a classic
//! member received, so a rollback keeps the other two, except a join timer that became stale.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::group::{Member, ModernGroup, UndoEntry};
use super::handle::ModernGroupMut;
use super::members::MemberState;
use super::rollback::ModernUndo;
use super::{AssignmentRecord, GroupType, MetadataRecord};
use crate::group::runtime::{GroupKey, MemberKey, TimeoutKind, Timer, TimerKey, Timers};
use crate::sort::sort_by_key;

/// The back-off before retrying a member removal whose write was rejected, in milliseconds.
const REMOVAL_RETRY_MS: i32 = 500;

/// A timer that has fired. It stores the group id and member id, since their keys may be reused
/// before the removal's write fails.
#[derive(Clone, Debug)]
pub(in crate::group) struct FiredTimer {
    pub(in crate::group) group: Box<str>,
    member: Box<str>,
    timeout: TimeoutKind,
    epoch: i32,
    /// The timer was for a revocation in an earlier member epoch, and removes no member.
    pub(in crate::group) is_outdated: bool,
}

/// The timeouts that start when a classic member receives a response, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct ClassicTimeouts {
    pub(in crate::group) session_timeout_ms: i32,
    /// The timeout for the `SyncGroup` that follows a `JoinGroup` response.
    pub(in crate::group) sync_timeout_ms: Option<i32>,
}

impl ClassicTimeouts {
    pub(in crate::group) const fn cancelled_timeout(self) -> TimeoutKind {
        if self.sync_timeout_ms.is_some() { TimeoutKind::Join } else { TimeoutKind::Sync }
    }
}

/// The timers of a member whose join was rolled back. If the rollback restores an earlier member
/// with the same member id, that member inherits them, so the client's last heartbeat still counts.
#[derive(Clone, Debug)]
pub(in crate::group) struct DroppedTimers {
    pub(in crate::group) group: Box<str>,
    member: Box<str>,
    timers: MemberTimers,
}

impl<K: GroupType> ModernGroupMut<'_, K> {
    fn set_timer(&mut self, key: MemberKey, timeout: TimeoutKind, ms: i32) {
        let Some(member) = self.group.existing_member_mut(key) else { return };
        let at = self.now.saturating_add(ms.into());
        self.timers.set(member.timers.slot(timeout), TimerKey::Member(self.key, key, timeout), at);
    }

    fn cancel_timer(&mut self, member: MemberKey, timeout: TimeoutKind) {
        if let Some(member) = self.group.existing_member_mut(member) {
            self.timers.cancel(member.timers.slot(timeout));
        }
    }

    /// Restarts a member's session timeout.
    ///
    /// Deviation: a classic member always has its own session timeout. After a load Kafka uses the
    /// group's.
    pub(in crate::group) fn renew_session(&mut self, key: MemberKey) {
        let classic_ms =
            self.group.member(key).and_then(|it| it.metadata().classic_session_timeout_ms());
        let ms = classic_ms.unwrap_or(self.settings.session_timeout_ms);
        self.set_timer(key, TimeoutKind::Session, ms);
    }

    /// Derives a member's timers from its state: always a session timer, and a rebalance timer
    /// exactly while it revokes partitions. Timers that match the state keep their deadlines.
    ///
    /// Deviation: this also runs after a rollback. Kafka leaves the timers as the rolled-back
    /// change set them, so members stay forever or are fenced spuriously.
    pub(in crate::group) fn derive_timers(&mut self, key: MemberKey) {
        if self.group.member(key).is_some_and(|member| member.timers.session.is_none()) {
            self.renew_session(key);
        }
        self.derive_rebalance_timer(key, false);
    }

    /// Starts or cancels the rebalance timer, as in [`derive_timers`](Self::derive_timers).
    /// `restarts` restarts a running timer, for a new revocation.
    ///
    /// Deviation: a static member that has left temporarily gets no rebalance timer. After a load
    /// Kafka may fence it long before its session expires.
    pub(in crate::group) fn derive_rebalance_timer(&mut self, key: MemberKey, restarts: bool) {
        let Some(member) = self.group.member(key).filter(|it| !it.has_left_temporarily()) else {
            return;
        };
        let (timers, assignment) = (&member.timers, member.assignment());
        let is_running = timers.rebalance.is_some() && timers.rebalance_epoch == assignment.epoch();
        if assignment.state() != MemberState::Unrevoked {
            self.cancel_timer(key, TimeoutKind::Rebalance);
        } else if (restarts || !is_running) && !member.metadata().is_classic() {
            // A classic member has a join timer instead.
            let ms = member.metadata().rebalance_timeout_ms();
            self.start_rebalance_timer(key, assignment.epoch(), ms);
        }
    }

    fn start_rebalance_timer(&mut self, key: MemberKey, epoch: i32, ms: i32) {
        self.set_timer(key, TimeoutKind::Rebalance, ms);
        if let Some(member) = self.group.existing_member_mut(key) {
            member.timers.rebalance_epoch = epoch;
        }
    }

    /// Starts the timers of all members. Join timers are not persisted, so a classic member that
    /// revokes partitions gets a rebalance timer too.
    pub(in crate::group) fn start_timers_after_load(&mut self) {
        for key in self.group.member_keys() {
            self.derive_timers(key);
            if let Some(member) = self.group.member(key)
                && member.metadata().is_classic()
                && member.assignment().state() == MemberState::Unrevoked
                && !member.has_left_temporarily()
            {
                let ms = member.metadata().rebalance_timeout_ms();
                self.start_rebalance_timer(key, member.assignment().epoch(), ms);
            }
        }
    }

    /// Derives the timers of `members`, or of all members if `None`, after a rollback. O(members of
    /// the group) if it has a classic member.
    ///
    /// Deviation: a classic member that no longer has to rejoin loses its join timer. Kafka fences
    /// the member when that timer fires.
    pub(in crate::group) fn restore_timers(&mut self, members: Option<Vec<MemberKey>>) {
        let mut members = members.unwrap_or_else(|| self.group.member_keys());
        members.retain(|&key| self.group.is_member(key));
        sort_by_key(&mut members, |&key| self.group.member(key).map(Member::id));
        for key in members {
            self.derive_timers(key);
        }
        for key in K::stale_join_timers(self.group) {
            self.cancel_timer(key, TimeoutKind::Join);
        }
    }

    /// Cancels the timers that a rollback can derive again, before a member is removed. The join
    /// and sync timers stay set, and are restored with the member.
    pub(super) fn cancel_session_and_rebalance_timers(&mut self, key: MemberKey) {
        self.cancel_timer(key, TimeoutKind::Session);
        self.cancel_timer(key, TimeoutKind::Rebalance);
    }

    /// Starts a classic member's join timer with its rebalance timeout, unless it is running.
    pub(in crate::group) fn start_join_timer(&mut self, key: MemberKey) {
        let member = self.group.member(key).filter(|it| it.timers.get(TimeoutKind::Join).is_none());
        if let Some(ms) = member.and_then(|it| it.metadata().join_timeout_ms()) {
            self.set_timer(key, TimeoutKind::Join, ms);
        }
    }

    /// Updates the timers of a classic member that receives a `JoinGroup` or `SyncGroup` response.
    pub(in crate::group) fn classic_response_sent(
        &mut self,
        key: MemberKey,
        timeouts: ClassicTimeouts,
    ) {
        self.cancel_timer(key, timeouts.cancelled_timeout());
        self.set_timer(key, TimeoutKind::Session, timeouts.session_timeout_ms);
        if let Some(ms) = timeouts.sync_timeout_ms {
            self.set_timer(key, TimeoutKind::Sync, ms);
        }
    }

    /// Handles a timer that is due. Unless the timer is outdated, the caller removes the member.
    pub(in crate::group) fn fire_timer(
        &mut self,
        key: MemberKey,
        timeout: TimeoutKind,
    ) -> Option<FiredTimer> {
        match timeout {
            TimeoutKind::Session | TimeoutKind::Rebalance => self.cancel_timer(key, timeout),
            // Re-armed in case the removal's write times out and is rejected later.
            TimeoutKind::Join | TimeoutKind::Sync => self.set_timer(key, timeout, REMOVAL_RETRY_MS),
        }
        let member = self.group.member(key)?;
        let epoch = member.timers.rebalance_epoch;
        let is_outdated = timeout == TimeoutKind::Rebalance && epoch != member.assignment().epoch();
        Some(FiredTimer {
            group: self.id.into(),
            member: member.id().into(),
            timeout,
            epoch,
            is_outdated,
        })
    }

    /// Re-arms a fired timer whose member was not removed.
    pub(in crate::group) fn retry_timer(&mut self, fired: &FiredTimer) {
        match (self.group.find(&fired.member), fired.timeout) {
            (Some(key), TimeoutKind::Rebalance) => {
                self.start_rebalance_timer(key, fired.epoch, REMOVAL_RETRY_MS);
            }
            // The member's `JoinGroup` or `SyncGroup` was committed, but its removal was not.
            (Some(key), timeout @ (TimeoutKind::Join | TimeoutKind::Sync))
                if self.group.member(key).is_some_and(|it| it.timers.get(timeout).is_none()) => {}
            (Some(key), timeout) => self.set_timer(key, timeout, REMOVAL_RETRY_MS),
            (None, _) => {}
        }
    }
}

impl<K: GroupType> ModernGroup<K> {
    /// Rolls back the latest record. If the record created a member, cancels and returns that
    /// member's timers. If it deleted a member, resumes that member's timers.
    pub(in crate::group) fn roll_back_with_timers(
        &mut self,
        group_id: &str,
        undo: ModernUndo<K>,
        timers: &mut Timers<TimerKey>,
    ) -> Option<DroppedTimers> {
        let mut dropped = None;
        if let UndoEntry::MemberAdded(key) = undo.entry
            && let Some(member) = self.existing_member_mut(key)
        {
            // The timers of a classic member start only when its join is committed.
            dropped = (!member.metadata().is_classic()).then(|| DroppedTimers {
                group: group_id.into(),
                member: member.id().into(),
                timers: member.timers.clone(),
            });
            member.timers.cancel(timers);
        }
        let restored = undo.member().filter(|_| matches!(undo.entry, UndoEntry::MemberRemoved(..)));
        self.roll_back(undo.entry);
        if let Some((key, member)) =
            restored.and_then(|key| Some((key, self.existing_member_mut(key)?)))
        {
            member.timers.resume(undo.group, key, timers);
        }
        dropped
    }

    /// Gives a restored member the most recent session and rebalance timers of its member id.
    pub(in crate::group) fn inherit_timers(
        &mut self,
        group: GroupKey,
        dropped: &DroppedTimers,
        timers: &mut Timers<TimerKey>,
    ) {
        if let Some(key) = self.find(&dropped.member)
            && let Some(member) = self.existing_member_mut(key)
        {
            let classic = member.timers.classic.clone();
            member.timers.cancel(timers);
            member.timers = MemberTimers { classic, ..dropped.timers };
            member.timers.resume(group, key, timers);
        }
    }

    /// Queues the timers of the members of a group that a rollback has restored.
    pub(in crate::group) fn resume_timers(
        &mut self,
        group: GroupKey,
        timers: &mut Timers<TimerKey>,
    ) {
        for key in self.member_keys() {
            if let Some(member) = self.existing_member_mut(key) {
                member.timers.resume(group, key, timers);
            }
        }
    }

    /// Returns the slot of a member's timer. `None` if the member was removed.
    pub(in crate::group) fn timer(
        &mut self,
        key: MemberKey,
        timeout: TimeoutKind,
    ) -> Option<&mut Option<Timer>> {
        let is_member = self.is_member(key);
        let slot = self.members.get_mut(key)?.timers.slot(timeout);
        if !is_member {
            // In a corrupt log, a target assignment can outlive its member. Its timers do not.
            *slot = None;
        }
        Some(slot)
    }
}

#[derive(Clone, Debug, Default)]
pub(in crate::group) struct MemberTimers {
    session: Option<Timer>,
    rebalance: Option<Timer>,
    /// The member epoch that the `rebalance` timer was set for.
    rebalance_epoch: i32,
    /// The `JoinGroup` and `SyncGroup` deadlines of a classic member.
    classic: Option<Box<[Option<Timer>; 2]>>,
}

impl MemberTimers {
    pub(in crate::group) fn slot(&mut self, timeout: TimeoutKind) -> &mut Option<Timer> {
        match timeout {
            TimeoutKind::Session => &mut self.session,
            TimeoutKind::Rebalance => &mut self.rebalance,
            TimeoutKind::Join | TimeoutKind::Sync => {
                let [join, sync] = &mut **self.classic.get_or_insert_default();
                if timeout == TimeoutKind::Join { join } else { sync }
            }
        }
    }

    pub(in crate::group) fn get(&self, timeout: TimeoutKind) -> Option<&Timer> {
        let [join, sync] = self.classic.as_deref().unwrap_or(&[None, None]);
        match timeout {
            TimeoutKind::Session => self.session.as_ref(),
            TimeoutKind::Rebalance => self.rebalance.as_ref(),
            TimeoutKind::Join => join.as_ref(),
            TimeoutKind::Sync => sync.as_ref(),
        }
    }

    /// The kinds of timers that may be set.
    fn kinds(&self) -> impl Iterator<Item = TimeoutKind> + use<> {
        use TimeoutKind::{Join, Rebalance, Session, Sync};
        let classic = self.classic.as_ref().map(|_| [Join, Sync]);
        [Session, Rebalance].into_iter().chain(classic.into_iter().flatten())
    }

    fn cancel(&mut self, timers: &mut Timers<TimerKey>) {
        for timeout in self.kinds() {
            timers.cancel(self.slot(timeout));
        }
    }

    /// Re-queues the timers of a member that a rollback has restored. Overdue timers fire next.
    fn resume(&mut self, group: GroupKey, member: MemberKey, timers: &mut Timers<TimerKey>) {
        for timeout in self.kinds() {
            timers.resume(self.slot(timeout), TimerKey::Member(group, member, timeout));
        }
    }
}
