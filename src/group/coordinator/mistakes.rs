//! Warnings of the calls that the host of a group coordinator leaves out.
//!
//! An event has the field `host_must` if only a mistake explains it. It has the field `waits_for` if
//! slow I/O looks the same, and is then logged for the load, the first resolution, and timeouts.

use super::GroupCoordinator;
use crate::events::{CHECK_INTERVAL_MS, CallCheck, HostCall, warn};
use crate::group::runtime::GroupEnv;
use crate::time::{Monotonic, Timestamp};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    AdvanceClock,
    Poll,
    LoadedAt,
    Committed,
    Resolved,
    ImageChanged,
    HandleTimeout,
}

impl HostCall for Call {
    fn index(self) -> u8 {
        self as u8
    }
}

/// What the coordinator has seen of its host.
#[derive(Clone, Debug, Default)]
pub(super) struct HostCalls {
    pub(super) check: CallCheck<Call>,
    /// The latest monotonic time, and the wall-clock time when it was first seen or last checked.
    clocks: Option<(Monotonic, Timestamp)>,
    /// How many records were replayed at the last check.
    replayed: u64,
    /// A `GroupShard` makes the calls for the log, and itself warns of a load that stalls.
    is_in_shard: bool,
}

impl GroupCoordinator {
    /// Marks the coordinator as that of a `GroupShard`.
    pub(crate) const fn in_shard(mut self) -> Self {
        self.host_calls.is_in_shard = true;
        self
    }

    /// Warns if the host keeps leaving out a call. O(1).
    #[inline]
    pub(super) fn check_host_calls(&mut self, env: &GroupEnv<'_>) {
        self.check_calls_except(None, env);
    }

    /// Warns that the oldest waiting request times out. In a `GroupShard` no mistake can explain that.
    pub(super) fn warn_of_timeout(&mut self, now: Monotonic) {
        if !self.host_calls.is_in_shard {
            let (appended, committed) =
                ("GroupCoordinator::appended", "GroupCoordinator::committed");
            self.runtime.warn_of_timeout(now, appended, committed);
        }
    }

    /// Like `check_host_calls`, within `handle_timeout`: the deadline that has passed is no miss.
    pub(super) fn check_host_calls_in_timeout(&mut self, env: &GroupEnv<'_>) {
        self.host_calls.check.made(Call::HandleTimeout);
        self.check_calls_except(Some(Call::HandleTimeout), env);
    }

    #[inline]
    fn check_calls_except(&mut self, current: Option<Call>, env: &GroupEnv<'_>) {
        let HostCalls { check, clocks, .. } = &mut self.host_calls;
        match clocks {
            Some((now, time)) if *now == env.now => {
                if env.time.millis_since(*time) >= CHECK_INTERVAL_MS {
                    *time = env.time;
                    check.record(Some(Call::AdvanceClock), env.now).inspect(|it| it.warn());
                }
            }
            _ => {
                *clocks = Some((env.now, env.time));
                check.made(Call::AdvanceClock);
                if check.is_due(env.now) {
                    self.warn_of_missing_call(current, env);
                }
            }
        }
    }

    #[cold]
    fn warn_of_missing_call(&mut self, current: Option<Call>, env: &GroupEnv<'_>) {
        let missing = self.missing_call(env).filter(|call| Some(*call) != current);
        self.host_calls.replayed = self.replayed_records();
        self.host_calls.check.record(missing, env.now).inspect(|it| it.warn());
    }

    fn missing_call(&self, env: &GroupEnv<'_>) -> Option<Call> {
        use Call::{Committed, HandleTimeout, ImageChanged, LoadedAt, Poll, Resolved};
        let (runtime, journal) = (&self.runtime, &self.runtime.journal);
        let HostCalls { check, replayed, is_in_shard, .. } = &self.host_calls;
        let is_missing = |call: &Call| match call {
            // A deadline has just passed in many calls of a correct host, so this comes last.
            HandleTimeout => self.next_deadline().is_some_and(|deadline| deadline <= env.now),
            LoadedAt | Committed if *is_in_shard => false,
            LoadedAt => runtime.is_replaying() && self.replayed_records() == *replayed,
            Committed => runtime.is_loading() && !runtime.is_replaying(),
            _ if !check.was_never_made(*call) => false,
            // The host of a shard need not poll while it replays the log.
            Poll => !runtime.is_loading() && (!runtime.effects.is_empty() || !journal.is_idle()),
            Resolved => !self.per_type.resolutions.running.is_empty(),
            ImageChanged => self.subscriptions.has_stale_topic(env.image),
            Call::AdvanceClock => false,
        };
        let calls = [Poll, LoadedAt, Committed, Resolved, ImageChanged, HandleTimeout];
        calls.into_iter().find(is_missing)
    }
}

impl Call {
    #[cold]
    fn warn(self) {
        match self {
            Self::AdvanceClock => warn!(
                host_must = "advance GroupEnv::now",
                "the monotonic clock stands still while the wall clock moves, so no rebalance ends"
            ),
            Self::Poll => warn!(
                host_must = "GroupCoordinator::poll",
                "the host has never polled the group coordinator, so no client gets a response"
            ),
            Self::LoadedAt => warn!(
                waits_for = "GroupCoordinator::loaded_at",
                "the group coordinator refuses requests, and its load makes no progress: either the \
                 log is slow to read, or the host does not call loaded_at"
            ),
            Self::Committed => warn!(
                waits_for = "GroupCoordinator::committed",
                "the high watermark has not reached the group coordinator's records: either \
                 replication is slow, or the host does not call committed with the end offset"
            ),
            Self::Resolved => warn!(
                waits_for = "GroupCoordinator::resolved",
                "consumers with a regular expression get no topics: either the lookup is slow, or \
                 the host does not call resolved, or advance and report of its Resolver"
            ),
            Self::ImageChanged => warn!(
                host_must = "GroupCoordinator::image_changed",
                "a subscribed topic has changed and the host has not reported it, so new partitions \
                 get no consumer"
            ),
            Self::HandleTimeout => warn!(
                host_must = "GroupCoordinator::handle_timeout",
                "a deadline of the group coordinator has passed and the host does not handle it, so \
                 rebalances do not end and sessions do not expire"
            ),
        }
    }
}
