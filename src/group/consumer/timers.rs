//! The timers of a consumer group's members, and the fencing of a member whose timer fires.

use alloc::boxed::Box;

use super::assignment::MemberState;
use super::group::{ConsumerGroup, MemberKey, MemberTimers};
use super::handle::ConsumerGroupMut;
use super::leave::Removal;
use crate::group::coordinator::{DeferredEvent, GroupCoordinator, GroupEnv, TimerKey};
use crate::group::journal::WriteFailure;
use crate::group::migration::ClassicMemberResponse;
use crate::group::timers::{Timer, Timers};

/// The back-off before a removal whose write was refused is tried again, in milliseconds.
const RETRY_MS: i32 = 500;

/// The timeouts of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum TimeoutKind {
    /// It has sent no heartbeat.
    Session,
    /// It has not revoked its partitions.
    Rebalance,
    /// It uses the classic protocol, and has not joined again.
    Join,
    /// It uses the classic protocol, and has joined without sending a `SyncGroup`.
    Sync,
}

/// A timer of a member of a consumer group.
///
/// Deviation: timers of either protocol go with their group. In Kafka they may hit a later group of
/// the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct MemberTimer {
    pub(in crate::group) group: u32,
    pub(in crate::group) member: MemberKey,
    pub(in crate::group) timeout: TimeoutKind,
}

/// A timer that has fired. It has ids, since the keys may be reused before its write fails.
#[derive(Clone, Debug)]
pub(in crate::group) struct FiredTimer {
    group: Box<str>,
    member: Box<str>,
    timeout: TimeoutKind,
    epoch: i32,
}

/// What follows an operation on a consumer group when its write is committed, or has failed.
#[derive(Clone, Debug)]
pub(in crate::group) enum ConsumerEvent {
    /// The timer is set again if the removal of its member is rolled back.
    TimerFired(FiredTimer),
    /// A heartbeat has started the join timer of a classic member.
    JoinRequested { group: Box<str>, member: Box<str> },
    /// A classic member gets its response.
    Classic(Box<ClassicMemberResponse>),
}

impl MemberTimers {
    pub(in crate::group) fn of(&mut self, timeout: TimeoutKind) -> &mut Option<Timer> {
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
        let classic = self.classic.as_ref().map(|_| [TimeoutKind::Join, TimeoutKind::Sync]);
        [TimeoutKind::Session, TimeoutKind::Rebalance]
            .into_iter()
            .chain(classic.into_iter().flatten())
    }

    pub(super) fn cancel(&mut self, timers: &mut Timers<TimerKey>) {
        for timeout in self.kinds() {
            timers.cancel(self.of(timeout));
        }
    }

    /// Queues the timers of a member that a rollback has restored. Overdue ones fire next.
    pub(super) fn resume(&mut self, group: u32, member: MemberKey, timers: &mut Timers<TimerKey>) {
        for timeout in self.kinds() {
            timers.resume(
                self.of(timeout),
                TimerKey::Consumer(MemberTimer { group, member, timeout }),
            );
        }
    }
}

impl ConsumerGroup {
    /// Where a timer is held. `None` if its member is gone.
    pub(in crate::group) fn timer(&mut self, timer: MemberTimer) -> Option<&mut Option<Timer>> {
        self.member_mut(timer.member).map(|member| member.timers.of(timer.timeout))
    }

    /// Queues the timers of a group that a rollback has restored.
    pub(in crate::group) fn resume_timers(&mut self, number: u32, timers: &mut Timers<TimerKey>) {
        for key in self.member_keys() {
            if let Some(member) = self.member_mut(key) {
                member.timers.resume(number, key, timers);
            }
        }
    }
}

impl ConsumerGroupMut<'_> {
    /// Lets a timer fire in `ms` milliseconds.
    pub(in crate::group) fn set_timer(&mut self, member: MemberKey, timeout: TimeoutKind, ms: i32) {
        let timer = MemberTimer { group: self.key.number, member, timeout };
        let held = self.group.timer(timer);
        debug_assert!(held.is_some(), "only members have timers");
        if let Some(held) = held {
            self.timers.set(held, TimerKey::Consumer(timer), self.now.saturating_add(ms.into()));
        }
    }

    pub(in crate::group) fn cancel_timer(&mut self, member: MemberKey, timeout: TimeoutKind) {
        if let Some(member) = self.group.member_mut(member) {
            self.timers.cancel(member.timers.of(timeout));
        }
    }

    /// Gives a member a whole session.
    ///
    /// Deviation: a classic member always has its own session timeout. After a load Kafka gives it
    /// that of the group.
    pub(in crate::group) fn renew_session(&mut self, key: MemberKey) {
        let classic = self.group.member(key).and_then(|it| it.metadata().classic.as_ref());
        let ms = classic.map_or(self.settings.session_timeout_ms, |it| it.session_timeout_ms);
        self.set_timer(key, TimeoutKind::Session, ms);
    }

    /// Derives a member's timers from its state: it has a session, and a rebalance timer exactly
    /// while it revokes partitions. Timers that fit the state keep their deadlines.
    ///
    /// Deviation: this also runs after a rollback. Kafka leaves timers as the refused change has
    /// set them, so that members stay forever or are fenced for nothing.
    pub(in crate::group) fn sync_timers(&mut self, key: MemberKey) {
        if self.group.member(key).is_some_and(|member| member.timers.session.is_none()) {
            self.renew_session(key);
        }
        self.sync_revocation_timer(key, false);
    }

    /// The rebalance timer's part of [`sync_timers`](Self::sync_timers). `restarts` gives a member
    /// the whole timeout for a new revocation.
    ///
    /// Deviation: a static member that has left temporarily gets none. After a load Kafka may fence
    /// it long before its session ends.
    pub(super) fn sync_revocation_timer(&mut self, key: MemberKey, restarts: bool) {
        let Some(member) = self.group.member(key).filter(|it| !it.is_away()) else { return };
        let (timers, assignment) = (&member.timers, member.assignment());
        let is_running = timers.rebalance.is_some() && timers.rebalance_epoch == assignment.epoch;
        if assignment.state != MemberState::Unrevoked {
            self.cancel_timer(key, TimeoutKind::Rebalance);
        } else if (restarts || !is_running) && member.metadata().classic.is_none() {
            // A classic member has a join timer instead.
            self.start_revocation_timer(
                key,
                assignment.epoch,
                member.metadata().rebalance_timeout_ms,
            );
        }
    }

    fn start_revocation_timer(&mut self, key: MemberKey, epoch: i32, ms: i32) {
        self.set_timer(key, TimeoutKind::Rebalance, ms);
        if let Some(member) = self.group.member_mut(key) {
            member.timers.rebalance_epoch = epoch;
        }
    }

    /// Starts the timers of all members. A load has lost the join timers, so a classic member that
    /// revokes partitions gets a rebalance timer too.
    pub(super) fn start_timers_after_load(&mut self) {
        for key in self.group.member_keys() {
            self.sync_timers(key);
            if let Some(member) = self.group.member(key)
                && member.metadata().classic.is_some()
                && member.assignment().state == MemberState::Unrevoked
                && !member.is_away()
            {
                let ms = member.metadata().rebalance_timeout_ms;
                self.start_revocation_timer(key, member.assignment().epoch, ms);
            }
        }
    }
}

impl GroupCoordinator {
    /// Fences the member whose timer is due.
    pub(in crate::group) fn member_timed_out(
        &mut self,
        timer: MemberTimer,
        env: &mut GroupEnv<'_>,
    ) {
        let MemberTimer { group: number, member: key, timeout } = timer;
        let Some(mut handle) = self.consumer(number, env) else { return };
        match timeout {
            TimeoutKind::Session | TimeoutKind::Rebalance => handle.cancel_timer(key, timeout),
            // For a refusal that comes after the removal's write has timed out.
            TimeoutKind::Join | TimeoutKind::Sync => handle.set_timer(key, timeout, RETRY_MS),
        }
        let Some(member) = handle.group.member(key) else { return };
        let current = member.assignment().epoch;
        let epoch =
            if timeout == TimeoutKind::Rebalance { member.timers.rebalance_epoch } else { current };
        let fired =
            FiredTimer { group: handle.id.into(), member: member.id().into(), timeout, epoch };
        if epoch == current
            && self.remove_members(number, &[key], Removal::Timeout(timeout), env).is_err()
        {
            // The group has reached its last epoch.
            self.abandon();
            return self.retry_timer(&fired, env);
        }
        self.finish_operation(Some(DeferredEvent::Consumer(ConsumerEvent::TimerFired(fired))), env);
    }

    /// Sets a timer again that has not removed its member.
    fn retry_timer(&mut self, fired: &FiredTimer, env: &GroupEnv<'_>) {
        let Some(mut handle) = self.find_consumer(&fired.group, env) else { return };
        match (handle.group.find(&fired.member), fired.timeout) {
            (Some(key), TimeoutKind::Rebalance) => {
                handle.start_revocation_timer(key, fired.epoch, RETRY_MS);
            }
            (Some(key), timeout) => handle.set_timer(key, timeout, RETRY_MS),
            (None, _) => {}
        }
    }

    /// Completes an operation on a consumer group.
    pub(in crate::group) fn complete_consumer(
        &mut self,
        event: ConsumerEvent,
        result: Result<(), WriteFailure>,
        env: &GroupEnv<'_>,
    ) {
        // A timeout rolls nothing back: a member with the id of a removed one has joined again.
        let is_refused =
            !matches!(result, Ok(()) | Err(WriteFailure::TimedOut | WriteFailure::Closed));
        match event {
            ConsumerEvent::TimerFired(fired) if is_refused => self.retry_timer(&fired, env),
            ConsumerEvent::JoinRequested { group, member } if is_refused => {
                if let Some(mut group) = self.find_consumer(&group, env) {
                    group.cancel_needless_join_timer(&member);
                }
            }
            ConsumerEvent::TimerFired(_) | ConsumerEvent::JoinRequested { .. } => {}
            ConsumerEvent::Classic(event) => self.complete_classic_member(*event, result, env),
        }
    }
}
