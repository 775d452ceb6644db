//! The handle through which one operation changes a group: record writes, the target assignment,
//! timers, and the back-off after a failure.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::config::ModernSettings;
use super::group::{Change, ModernGroup};
use super::members::MemberState;
use super::rollback::ModernUndo;
use super::{AssignmentRecord, GroupType, MetadataRecord, ModernError, TargetRecord};
use crate::group::heap::HeapSize;
use crate::group::regex::MIN_REFRESH_INTERVAL_MS;
use crate::group::runtime::{
    GroupIdentity, GroupJournal, GroupKey, GroupLimit, GroupStats, MemberKey, Quota, RecordsSize,
    TimeoutKind, Timer, TimerKey, Timers, Usage,
};
use crate::group::subscriptions::{Subscriptions, UnusedHash};
use crate::group::topic_hash::MetadataHash;
use crate::metadata::MetadataImage;
use crate::time::{Monotonic, Timestamp};

/// The back-off before retrying a member removal whose write was rejected, in milliseconds.
const REMOVAL_RETRY_MS: i32 = 500;

/// A mutable borrow of a group, and of the coordinator state that one operation needs. Each
/// operation looks up its group once, and is a method of this type.
pub(in crate::group) struct ModernGroupMut<'c, K: GroupType> {
    pub(in crate::group) key: GroupKey,
    pub(in crate::group) identity: GroupIdentity,
    pub(in crate::group) id: &'c str,
    pub(in crate::group) group: &'c mut ModernGroup<K>,
    pub(in crate::group) backoff: &'c mut Backoff,
    pub(in crate::group) context: K::Context<'c>,
    /// The broker's configs with the group's overrides.
    pub(in crate::group) settings: ModernSettings,
    pub(in crate::group) journal: &'c mut dyn GroupJournal<ModernUndo<K>>,
    pub(in crate::group) timers: &'c mut Timers<TimerKey>,
    pub(in crate::group) subscriptions: &'c mut Subscriptions,
    pub(in crate::group) stats: &'c mut GroupStats,
    /// Groups that may have lost their last member.
    pub(in crate::group) emptied: &'c mut Vec<GroupKey>,
    /// The coordinator's quota, excluding this group's members and memory.
    pub(in crate::group) quota_of_others: Quota,
    pub(in crate::group) image: &'c dyn MetadataImage,
    pub(in crate::group) now: Monotonic,
    pub(in crate::group) time: Timestamp,
}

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

impl<K: GroupType> ModernGroupMut<'_, K> {
    /// Writes a record, applies it, and stores its undo entry in the journal.
    pub(in crate::group) fn write(&mut self, change: Change<'_, K>) {
        change.put(self.id, self.journal.records());
        let (had_members, state) = (!self.group.is_empty(), K::state(self.group));
        if let Some(entry) = self.group.apply(change) {
            self.journal.push_undo(ModernUndo { group: self.key, entry, state });
        }
        if had_members && self.group.is_empty() {
            self.emptied.push(self.key);
        }
    }

    /// The coordinator's limits and usage, including this group's current usage.
    pub(in crate::group) fn quota(&self) -> Quota {
        let mut quota = self.quota_of_others;
        quota.used.members += self.group.len();
        quota.used.bytes += self.group.heap_size();
        quota.pending_bytes = self.journal.pending_bytes();
        quota
    }

    /// Checks the limits for `bytes` more memory, after the request's member was added.
    pub(in crate::group) fn check_growth(
        &self,
        bytes: usize,
        is_new_member: bool,
    ) -> Result<(), GroupLimit> {
        let (mut quota, mut growth) = (self.quota(), Usage::bytes(bytes));
        if is_new_member {
            // A new member may not use the memory reserve. `quota` already counts the member.
            (growth.members, quota.used.members) = (1, quota.used.members - 1);
        }
        quota.check(growth)
    }

    /// Registers the group's current topics in `Subscriptions`, which routes metadata changes.
    pub(in crate::group) fn sync_subscription(&mut self) {
        self.group.typed.sync_subscription(self.id, self.subscriptions, UnusedHash::Dropped);
    }

    /// The hash of the topics that the group subscribes to now.
    pub(in crate::group) fn metadata_hash(&mut self) -> MetadataHash {
        self.sync_subscription();
        self.stats.comparisons += 1;
        self.subscriptions.metadata_hash(self.id, self.image)
    }

    /// Whether the assignment interval has not yet elapsed since the last target assignment.
    ///
    /// Deviation: an assignment with a future timestamp counts as old. If the coordinator's clock
    /// is set back, Kafka computes no assignment until the clock has caught up.
    pub(in crate::group) fn is_within_assignment_interval(&self) -> bool {
        let assigned_at = self.group.assignment_time();
        let until = assigned_at.saturating_add(self.settings.assignment_interval_ms.into());
        assigned_at != Timestamp::default() && (assigned_at..until).contains(&self.time)
    }

    /// Writes a new target assignment for the group epoch. `targets` has the changed targets,
    /// sorted by member id.
    ///
    /// Deviation: records that exceed one batch are split; Kafka never assigns such a group again.
    /// A log that ends between the batches is safe to load. The assignment epoch is written last,
    /// so the assignment is recomputed. Partitions are removed from targets before any are added,
    /// so no partition is in two targets.
    pub(in crate::group) fn write_targets(&mut self, mut targets: Vec<(Box<str>, K::Target)>) {
        let record = |bytes| RecordsSize::record(32 + self.id.len() + bytes);
        let sizes = targets.iter().map(|(id, target)| record(id.len() + target.record_bytes()));
        let is_split = !self.journal.fits_batch(sizes.fold(record(0), RecordsSize::plus));
        if is_split {
            let reduced = targets.iter().filter_map(|(id, target)| {
                let before = self.group.member(self.group.find(id)?)?.target_record()?;
                Some((id.clone(), before.without_revoked(target)?))
            });
            let reduced: BTreeMap<Box<str>, K::Target> = reduced.collect();
            targets.retain(|(id, target)| reduced.get(id) != Some(target));
            targets.splice(..0, reduced);
        }
        self.journal.split_point();
        for (id, target) in targets {
            self.write(Change::Target(&id, Some(target)));
            if is_split {
                self.journal.split_point();
            }
        }
        self.write(Change::TargetMetadata(Some((self.group.epoch(), self.time))));
        self.journal.split_point();
    }

    pub(in crate::group) fn set_timer(&mut self, key: MemberKey, timeout: TimeoutKind, ms: i32) {
        let Some(member) = self.group.member_mut(key) else {
            return debug_assert!(false, "only members have timers");
        };
        let at = self.now.saturating_add(ms.into());
        self.timers.set(member.timers.slot(timeout), TimerKey::Member(self.key, key, timeout), at);
    }

    pub(in crate::group) fn cancel_timer(&mut self, member: MemberKey, timeout: TimeoutKind) {
        if let Some(member) = self.group.member_mut(member) {
            self.timers.cancel(member.timers.slot(timeout));
        }
    }

    /// Restarts a member's session timeout.
    ///
    /// Deviation: a classic member always has its own session timeout. After a load Kafka uses the
    /// group's.
    pub(in crate::group) fn renew_session(&mut self, key: MemberKey) {
        let classic =
            self.group.member(key).and_then(|it| it.metadata().classic_session_timeout_ms());
        let ms = classic.unwrap_or(self.settings.session_timeout_ms);
        self.set_timer(key, TimeoutKind::Session, ms);
    }

    /// Derives a member's timers from its state: always a session timer, and a rebalance timer
    /// exactly while it revokes partitions. Timers that match the state keep their deadlines.
    ///
    /// Deviation: this also runs after a rollback. Kafka leaves the timers as the rolled-back
    /// change set them, so members stay forever or are fenced spuriously.
    pub(in crate::group) fn sync_timers(&mut self, key: MemberKey) {
        if self.group.member(key).is_some_and(|member| member.timers.session.is_none()) {
            self.renew_session(key);
        }
        self.sync_revocation_timer(key, false);
    }

    /// Starts or cancels the rebalance timer, as in [`sync_timers`](Self::sync_timers). `restarts`
    /// restarts a running timer, for a new revocation.
    ///
    /// Deviation: a static member that has left temporarily gets no rebalance timer. After a load
    /// Kafka may fence it long before its session expires.
    pub(in crate::group) fn sync_revocation_timer(&mut self, key: MemberKey, restarts: bool) {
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
            self.start_revocation_timer(key, assignment.epoch(), ms);
        }
    }

    fn start_revocation_timer(&mut self, key: MemberKey, epoch: i32, ms: i32) {
        self.set_timer(key, TimeoutKind::Rebalance, ms);
        if let Some(member) = self.group.member_mut(key) {
            member.timers.rebalance_epoch = epoch;
        }
    }

    /// Starts the timers of all members. Join timers are not persisted, so a classic member that
    /// revokes partitions gets a rebalance timer too.
    pub(in crate::group) fn start_timers_after_load(&mut self) {
        for key in self.group.member_keys() {
            self.sync_timers(key);
            if let Some(member) = self.group.member(key)
                && member.metadata().is_classic()
                && member.assignment().state() == MemberState::Unrevoked
                && !member.has_left_temporarily()
            {
                let ms = member.metadata().rebalance_timeout_ms();
                self.start_revocation_timer(key, member.assignment().epoch(), ms);
            }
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
                self.start_revocation_timer(key, fired.epoch, REMOVAL_RETRY_MS);
            }
            // The member's `JoinGroup` or `SyncGroup` was committed, but its removal was not.
            (Some(key), timeout @ (TimeoutKind::Join | TimeoutKind::Sync))
                if self.group.member(key).is_some_and(|it| it.timers.get(timeout).is_none()) => {}
            (Some(key), timeout) => self.set_timer(key, timeout, REMOVAL_RETRY_MS),
            (None, _) => {}
        }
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
        let classic = self.classic.as_ref().map(|_| [TimeoutKind::Join, TimeoutKind::Sync]);
        [TimeoutKind::Session, TimeoutKind::Rebalance]
            .into_iter()
            .chain(classic.into_iter().flatten())
    }

    pub(super) fn cancel(&mut self, timers: &mut Timers<TimerKey>) {
        for timeout in self.kinds() {
            timers.cancel(self.slot(timeout));
        }
    }

    /// Re-queues the timers of a member that a rollback has restored. Overdue timers fire next.
    pub(super) fn resume(
        &mut self,
        group: GroupKey,
        member: MemberKey,
        timers: &mut Timers<TimerKey>,
    ) {
        for timeout in self.kinds() {
            timers.resume(self.slot(timeout), TimerKey::Member(group, member, timeout));
        }
    }

    /// Takes over the session and rebalance timers of another member with the same id.
    pub(super) fn inherit(&mut self, last: &Self, timers: &mut Timers<TimerKey>) {
        let classic = self.classic.clone();
        self.cancel(timers);
        *self = Self { classic, ..*last };
    }
}

/// The back-off after a failed target assignment or migration, in milliseconds.
const REBALANCE_BACKOFF_MS: i64 = 5_000;

/// The deadlines before which a group does not retry failed work. Not persisted.
///
/// Deviation: Kafka retries with each heartbeat.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::group) struct Backoff {
    /// The deadline for assignments and migrations, and whether the failed write exceeded a batch.
    rebalance: Option<(Monotonic, bool)>,
    /// The deadline for regex resolution.
    resolution: Option<Monotonic>,
}

impl Backoff {
    /// Checks that the group may compute a target assignment or migrate.
    ///
    /// # Errors
    /// `BackingOff`.
    pub(in crate::group) fn may_rebalance(&self, now: Monotonic) -> Result<(), ModernError> {
        let running = self.rebalance.filter(|&(until, _)| now < until);
        running.map_or(Ok(()), |(_, is_oversized)| Err(ModernError::BackingOff { is_oversized }))
    }

    pub(in crate::group) fn may_resolve(&self, now: Monotonic) -> bool {
        self.resolution.is_none_or(|until| now >= until)
    }

    pub(in crate::group) fn rebalance_failed(&mut self, now: Monotonic, is_oversized: bool) {
        self.rebalance = Some((now.saturating_add(REBALANCE_BACKOFF_MS), is_oversized));
    }

    /// Ends the back-off of assignments. Returns whether one was running.
    pub(in crate::group) fn end_for_rebalance(&mut self, now: Monotonic) -> bool {
        self.rebalance.take().is_some_and(|(until, _)| now < until)
    }

    /// Ends the back-off of regex resolution. Returns whether one was running.
    pub(in crate::group) fn end_for_resolution(&mut self, now: Monotonic) -> bool {
        self.resolution.take().is_some_and(|until| now < until)
    }

    /// Returns whether the last regex resolution failed, and clears its back-off. Call it when the
    /// next resolution begins.
    pub(in crate::group) const fn take_failed_resolution(&mut self) -> bool {
        self.resolution.take().is_some()
    }

    pub(in crate::group) fn resolution_failed(&mut self, now: Monotonic) {
        self.resolution = Some(now.saturating_add(MIN_REFRESH_INTERVAL_MS));
    }
}
