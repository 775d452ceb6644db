//! What replays of Kafka's own steps need, and hosts do not.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{GroupCoordinator, GroupEnv, Kind, TimerKey, timer_of};
use crate::group::classic::{ClassicGroupState, ClassicTimer};
use crate::group::consumer::{MemberTimer, TimeoutKind};
use crate::group::offsets::InspectOffsets;
use crate::group_record::GroupRecordError;

impl GroupCoordinator {
    /// What replays of Kafka's own steps need, and hosts do not.
    #[doc(hidden)]
    pub const fn inspect(&mut self) -> InspectGroups<'_> {
        InspectGroups(self)
    }
}

/// What is in memory only, and Kafka's sweep.
#[doc(hidden)]
#[derive(Debug)]
pub struct InspectGroups<'c>(pub(in crate::group) &'c mut GroupCoordinator);

impl InspectGroups<'_> {
    /// Sweeps at once.
    pub fn sweep(&mut self, env: &mut GroupEnv<'_>) {
        self.0.sweep(env);
        while self.0.sweep_cursor.is_some() {
            self.0.sweep(env);
        }
    }

    /// Lets a group resolve its regular expressions at once, as Kafka does after a failure. Returns
    /// whether it was backing off.
    pub fn end_resolution_backoff(&mut self, group_id: &str, env: &GroupEnv<'_>) -> bool {
        let group = self.0.groups.find_mut(group_id);
        group.is_some_and(|(_, group)| group.backoff.end_for_resolution(env.now))
    }

    /// All offsets that are kept.
    pub fn offsets(&self) -> InspectOffsets {
        self.0.journal.store.inspect()
    }

    /// Takes a record of another coordinator, also if this one is loaded.
    ///
    /// # Errors
    /// [`GroupRecordError`].
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), GroupRecordError> {
        self.0.take_record(key, value)
    }

    /// Sets each timer again to its deadline, so that those with equal deadlines end in the order of Kafka's names for them.
    pub fn order_timers_by_name(&mut self) {
        let mut keys: Vec<TimerKey> = self.0.timers.keys().collect();
        keys.sort_by_cached_key(|&key| self.name_of(key));
        for key in keys {
            if let Some(timer) = timer_of(&mut self.0.groups, key)
                && let Some(at) = timer.map(|timer| timer.at())
            {
                self.0.timers.set(timer, key, at);
            }
        }
    }

    /// The kind of a timer, its group and its member.
    fn name_of(&self, key: TimerKey) -> Option<(&'static str, Box<str>, Box<str>)> {
        let group = self.0.groups.get(key.group())?;
        let (kind, member) = match (key, &group.kind) {
            (TimerKey::Classic(ClassicTimer::Session { seat, .. }), Kind::Classic(group)) => {
                ("heartbeat", &*group.members.seat(seat)?.id)
            }
            (TimerKey::Classic(ClassicTimer::Phase { .. }), Kind::Classic(group)) => {
                let is_joining = group.state == ClassicGroupState::PreparingRebalance;
                (if is_joining { "join" } else { "sync" }, "")
            }
            (TimerKey::Consumer(MemberTimer { member, timeout, .. }), Kind::Consumer(group))
                if group.is_member(member) =>
            {
                let kind = match timeout {
                    TimeoutKind::Join => "join",
                    TimeoutKind::Rebalance => "rebalance",
                    TimeoutKind::Session => "session",
                    TimeoutKind::Sync => "sync",
                };
                (kind, group.member(member)?.id())
            }
            _ => return None,
        };
        Some((kind, (&*group.id).into(), member.into()))
    }
}
