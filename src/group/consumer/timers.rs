//! Members that have been silent, or have kept others waiting, for too long.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::assignment::MemberState;
use super::group::{ConsumerGroup, Member, MemberTimers};
use super::leave::Removal;
use crate::group::coordinator::{Group, GroupCoordinator, GroupEnv, Kind, Then, TimerKey};
use crate::group::journal::WriteFailure;
use crate::group::migration::ClassicMemberThen;
use crate::group::timers::{Timer, Timers};
use crate::time::Monotonic;

/// After how many milliseconds a member is removed again whose removal was not written.
const RETRY_MS: i64 = 500;

/// What has taken too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Lapse {
    /// The member has said nothing.
    Session,
    /// The member has kept partitions that it was told to give up.
    Rebalance,
    /// The member speaks the classic protocol, and has not joined again.
    Join,
    /// The member speaks the classic protocol, and has joined without asking what to do.
    Sync,
}

/// A timer of a member of a consumer group.
///
/// Deviation: timers of either protocol go with their group. In Kafka they may hit a later group of the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct MemberTimer {
    pub(in crate::group) group: u32,
    pub(in crate::group) member: u32,
    pub(in crate::group) lapse: Lapse,
}

/// A timer that has ended. It names its member as the log does: others may have got the numbers since then.
#[derive(Clone, Debug)]
pub(in crate::group) struct EndedTimer {
    group: Box<str>,
    member: Box<str>,
    lapse: Lapse,
    epoch: i32,
}

/// The timers of a member whose join was rolled back. They belong to the member id: if the rollback
/// restores an earlier member with that id, its last heartbeat still counts.
#[derive(Clone, Debug)]
pub(in crate::group) struct DroppedTimers {
    group: Box<str>,
    member: Box<str>,
    timers: MemberTimers,
}

impl DroppedTimers {
    /// `None` for a member of the classic protocol, whose timers start when its join is committed.
    pub(super) fn of(group_id: &str, member: &Member) -> Option<Self> {
        member.metadata().classic.is_none().then(|| Self {
            group: group_id.into(),
            member: member.id().into(),
            timers: member.timers.clone(),
        })
    }
}

/// What follows on a decision on a consumer group when all that was written up to it is replicated, or when that has failed.
#[derive(Clone, Debug)]
pub(in crate::group) enum ConsumerThen {
    /// A timer has ended. If its member was not removed, it is set again.
    TimerEnded(EndedTimer),
    /// The answer to a heartbeat is to tell a member of the classic protocol to join again, and its time for that has begun.
    ToldToJoin { group: Box<str>, member: Box<str> },
    /// A member of the classic protocol gets its answer.
    Classic(Box<ClassicMemberThen>),
}

impl MemberTimers {
    fn of(&mut self, lapse: Lapse) -> &mut Option<Timer> {
        match lapse {
            Lapse::Session => &mut self.session,
            Lapse::Rebalance => &mut self.rebalance,
            Lapse::Join | Lapse::Sync => {
                let [join, sync] = &mut **self.classic.get_or_insert_default();
                if lapse == Lapse::Join { join } else { sync }
            }
        }
    }

    /// Those that are set, and maybe others.
    fn lapses(&self) -> impl Iterator<Item = Lapse> + use<> {
        let classic = self.classic.as_ref().map(|_| [Lapse::Join, Lapse::Sync]);
        [Lapse::Session, Lapse::Rebalance].into_iter().chain(classic.into_iter().flatten())
    }

    pub(super) fn cancel(&mut self, timers: &mut Timers<TimerKey>) {
        for lapse in self.lapses() {
            timers.cancel(self.of(lapse));
        }
    }

    /// Takes the timers of a member up that is back. Those that would have ended in the meantime end a little later.
    pub(super) fn resume(&mut self, group: u32, member: u32, timers: &mut Timers<TimerKey>) {
        for lapse in self.lapses() {
            timers.resume(self.of(lapse), MemberTimer { group, member, lapse }.into());
        }
    }
}

impl ConsumerGroup {
    /// Where the timer of a member is held.
    pub(in crate::group) fn timer(&mut self, timer: MemberTimer) -> Option<&mut Option<Timer>> {
        self.timers_mut(timer.member).map(|timers| timers.of(timer.lapse))
    }

    /// Takes the timers of a group up that is back.
    pub(in crate::group) fn resume_timers(&mut self, number: u32, timers: &mut Timers<TimerKey>) {
        let members: Vec<u32> = self.members().map(|(member, _)| member).collect();
        for member in members {
            if let Some(held) = self.timers_mut(member) {
                held.resume(number, member, timers);
            }
        }
    }
}

impl From<MemberTimer> for TimerKey {
    fn from(timer: MemberTimer) -> Self {
        Self::Consumer(timer)
    }
}

impl GroupCoordinator {
    pub(in crate::group) fn set_timer(&mut self, timer: MemberTimer, at: Monotonic) {
        let Self { groups, timers, .. } = self;
        if let Some(group) = groups.get_mut(timer.group)
            && let Kind::Consumer(group) = &mut group.kind
            && let Some(held) = group.timer(timer)
        {
            timers.set(held, timer.into(), at);
        }
    }

    /// A member goes. If the log refuses that, it [gets](Self::mend_timers) these timers anew. Those of the classic protocol follow
    /// from no record: they stay set, go with the member and come back with it.
    pub(super) fn cancel_timers(&mut self, group: u32, member: u32) {
        for lapse in [Lapse::Session, Lapse::Rebalance] {
            self.cancel_timer(MemberTimer { group, member, lapse });
        }
    }

    pub(in crate::group) fn cancel_timer(&mut self, timer: MemberTimer) {
        let Self { groups, timers, .. } = self;
        if let Some(group) = groups.get_mut(timer.group)
            && let Kind::Consumer(group) = &mut group.kind
            && let Some(held) = group.timer(timer)
        {
            timers.cancel(held);
        }
    }

    /// A member lives for another session.
    ///
    /// Deviation: a member of the classic protocol always has its own time-out. After a load Kafka gives it that of the group.
    pub(in crate::group) fn renew_session(&mut self, group: u32, member: u32, now: Monotonic) {
        let Some(Group { id, kind: Kind::Consumer(entry), .. }) = self.groups.get(group) else {
            return;
        };
        let timeout = match entry.member(member).and_then(|it| it.metadata().classic.as_ref()) {
            Some(classic) => classic.session_timeout_ms,
            None => self.settings(id).session_timeout_ms,
        };
        let timer = MemberTimer { group, member, lapse: Lapse::Session };
        self.set_timer(timer, now.saturating_add(timeout.into()));
    }

    /// A member lives for a session, unless it does so already.
    pub(in crate::group) fn begin_session(&mut self, group: u32, member: u32, now: Monotonic) {
        let entry = self.consumer_group(group).and_then(|group| group.member(member));
        if entry.is_some_and(|member| member.timers.session.is_none()) {
            self.renew_session(group, member, now);
        }
    }

    /// Gives the members of a group that was loaded their time-outs, from now on.
    ///
    /// Deviation: a static member that is away has none but that of its session. In Kafka it may be removed long before that ends.
    pub(super) fn watch_loaded(&mut self, group: u32, now: Monotonic) {
        let Some(entry) = self.consumer_group(group) else { return };
        let members: Vec<u32> = entry.members().map(|(number, _)| number).collect();
        for member in members {
            self.renew_session(group, member, now);
            let entry = self.consumer_group(group).and_then(|group| group.member(member));
            if entry
                .is_some_and(|it| it.assignment().state == MemberState::Unrevoked && !it.is_away())
            {
                self.expect_revocation(group, member, now);
            }
        }
    }

    /// A member has its time-out from now on to give up what it was told to, or has nothing to give up.
    pub(in crate::group) fn watch_revocation(&mut self, group: u32, member: u32, now: Monotonic) {
        let timer = MemberTimer { group, member, lapse: Lapse::Rebalance };
        let Some(entry) = self.consumer_group(group).and_then(|group| group.member(member)) else {
            return;
        };
        // A member of the classic protocol has to join again within that time instead. It keeps the time-out that a load gave it.
        if entry.assignment().state != MemberState::Unrevoked {
            self.cancel_timer(timer);
        } else if entry.metadata().classic.is_none() {
            self.expect_revocation(group, member, now);
        }
    }

    fn expect_revocation(&mut self, group: u32, member: u32, now: Monotonic) {
        let timer = MemberTimer { group, member, lapse: Lapse::Rebalance };
        let Some(entry) = self.consumer_group(group).and_then(|group| group.member(member)) else {
            return;
        };
        let (epoch, timeout) = (entry.assignment().epoch, entry.metadata().rebalance_timeout_ms);
        self.set_timer(timer, now.saturating_add(timeout.into()));
        if let Some(timers) =
            { self.consumer_group_mut(group) }.and_then(|group| group.timers_mut(member))
        {
            timers.rebalance_epoch = epoch;
        }
    }

    /// A member has been silent, or has kept others waiting, for too long. It is removed.
    pub(in crate::group) fn member_timed_out(
        &mut self,
        timer: MemberTimer,
        env: &mut GroupEnv<'_>,
    ) {
        let MemberTimer { group: number, member, lapse } = timer;
        match lapse {
            Lapse::Session | Lapse::Rebalance => self.cancel_timer(timer),
            // For a refusal that comes when the removal has timed out.
            Lapse::Join | Lapse::Sync => self.set_timer(timer, env.now.saturating_add(RETRY_MS)),
        }
        let Some(group) = self.consumer_group(number) else { return };
        let Some(entry) = group.member(member) else { return };
        let epoch = match lapse {
            Lapse::Rebalance => entry.timers.rebalance_epoch,
            Lapse::Session | Lapse::Join | Lapse::Sync => entry.assignment().epoch,
        };
        let group_id =
            self.groups.get(number).map(|group| Box::<str>::from(&*group.id)).unwrap_or_default();
        let ended = EndedTimer { group: group_id, member: entry.id().into(), lapse, epoch };
        if entry.assignment().epoch == epoch
            && self.remove_members(number, &[member], Removal::Fenced, env).is_err()
        {
            // The group has come to its last epoch.
            self.abandon();
            return self.set_again(&ended, env.now);
        }
        self.decided(Some(Then::Consumer(ConsumerThen::TimerEnded(ended))), env);
    }

    /// Gives restored members the timers that their ids had last. `dropped` has the newest first.
    pub(in crate::group) fn inherit_timers(&mut self, dropped: Vec<DroppedTimers>) {
        for DroppedTimers { group, member, timers: last } in dropped.into_iter().rev() {
            if let Some((number, Group { kind: Kind::Consumer(group), .. })) =
                self.groups.find_mut(&group)
                && let Some((member, Member { timers, .. })) = group.find_mut(&member)
            {
                let classic = timers.classic.clone();
                timers.cancel(&mut self.timers);
                *timers = MemberTimers { classic, ..last };
                timers.resume(number, member, &mut self.timers);
            }
        }
    }

    /// Sets a timer again that has ended in vain.
    pub(in crate::group) fn set_again(&mut self, ended: &EndedTimer, now: Monotonic) {
        let EndedTimer { group, member, lapse, epoch } = ended;
        let Some(group) = self.groups.find(group) else { return };
        let Some(member) = self.consumer_group(group).and_then(|group| group.find(member)) else {
            return;
        };
        self.set_timer(MemberTimer { group, member, lapse: *lapse }, now.saturating_add(RETRY_MS));
        if *lapse == Lapse::Rebalance
            && let Some(timers) =
                self.consumer_group_mut(group).and_then(|group| group.timers_mut(member))
        {
            timers.rebalance_epoch = *epoch;
        }
    }

    /// Goes on with a decision on a consumer group.
    pub(in crate::group) fn follow_consumer(
        &mut self,
        then: ConsumerThen,
        result: Result<(), WriteFailure>,
        env: &mut GroupEnv<'_>,
    ) {
        // After a time-out nothing is taken back. A member that was removed is still gone: one that has its id has joined again.
        let is_refused =
            matches!(result, Err(WriteFailure::Refused(_) | WriteFailure::RefusedWithOthers));
        match then {
            ConsumerThen::TimerEnded(ended) if is_refused => self.set_again(&ended, env.now),
            ConsumerThen::ToldToJoin { group, member } if is_refused => {
                self.excuse_join(&group, &member);
            }
            ConsumerThen::TimerEnded(_) | ConsumerThen::ToldToJoin { .. } => {}
            ConsumerThen::Classic(then) => self.follow_classic_member(*then, result, env),
        }
    }

    /// Sets the timers of members right that a refused write has put back: each has a session, and those that must give something up
    /// have a time-out for that. Members whose records were not in the write have their timers still.
    ///
    /// Deviation: Kafka leaves timers as the refused change has set them. Members may then stay for ever, or be removed for nothing.
    pub(super) fn mend_timers(&mut self, group: u32, mut members: Vec<u32>, now: Monotonic) {
        let Some(entry) = self.consumer_group(group) else { return };
        members.retain(|&member| entry.member(member).is_some_and(Member::is_member));
        members.sort_by_key(|&member| entry.member(member).map(Member::id));
        members.dedup();
        for member in members {
            self.mend_member(group, member, now);
        }
    }

    /// Gives a member the timers that it lacks, and takes a time-out away that it does not need.
    fn mend_member(&mut self, group: u32, member: u32, now: Monotonic) {
        let Some(entry) = self.consumer_group(group).and_then(|group| group.member(member)) else {
            return;
        };
        let (timers, assignment) = (&entry.timers, entry.assignment());
        let is_watched = timers.rebalance.is_some() && timers.rebalance_epoch == assignment.epoch;
        let (is_away, state) = (entry.is_away(), assignment.state);
        self.begin_session(group, member, now);
        if !is_away && (state != MemberState::Unrevoked || !is_watched) {
            self.watch_revocation(group, member, now);
        }
    }
}
