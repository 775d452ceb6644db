//! The leader's state of one follower.

use super::brokers::{Broker, BrokerIndex, NO_BROKER_EPOCH};
use super::read::FollowerFetch;
use crate::time::Monotonic;

/// The sentinel for the time of an event that has not happened. Kafka uses 0, but a monotonic clock
/// may start at 0.
pub(super) const NEVER: Monotonic = Monotonic::from_millis(i64::MIN);

/// The log start offset and log end offset of a follower that has not fetched. It is below every
/// real offset, so it keeps the high watermark and the low watermark from advancing.
const UNKNOWN_OFFSET: i64 = -1;

/// The leader's state of a follower. Kafka: `Replica`, `ReplicaState`.
#[derive(Clone, Copy, Debug)]
pub struct RemoteReplica {
    pub(super) id: i32,
    pub(super) broker: BrokerIndex,
    pub(super) log_start_offset: i64,
    pub(super) log_end_offset: i64,
    pub(super) broker_epoch: i64,
    last_fetch_time: Monotonic,
    last_fetch_leader_end_offset: i64,
    last_caught_up_time: Monotonic,
    pub(super) is_in_isr: bool,
    /// Whether the pending ISR change adds this follower.
    pub(super) is_joining_isr: bool,
    /// Whether the last fetch was at the log end offset, and nothing has been appended since. With
    /// `fetch::ChangeTracking::On`, a fetch session does not read an idle partition.
    is_idle: bool,
}

impl RemoteReplica {
    /// The follower's broker id.
    pub const fn id(&self) -> i32 {
        self.id
    }

    /// The log start offset in the follower's last fetch, or -1.
    pub const fn log_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// The fetch offset of the follower's last fetch, or -1.
    pub const fn log_end_offset(&self) -> i64 {
        self.log_end_offset
    }

    /// The broker epoch in the follower's last fetch, or -1.
    pub const fn broker_epoch(&self) -> i64 {
        self.broker_epoch
    }

    /// Whether the follower is in the ISR that the controller has confirmed.
    pub const fn is_in_isr(&self) -> bool {
        self.is_in_isr
    }

    /// Whether the follower is in the ISR, or is added by a pending ISR change (KIP-497).
    pub const fn is_in_maximal_isr(&self) -> bool {
        self.is_in_isr || self.is_joining_isr
    }

    /// Creates the state of a follower that is outside the ISR and has not fetched.
    pub(super) const fn new(id: i32, broker: BrokerIndex) -> Self {
        Self {
            id,
            broker,
            log_start_offset: UNKNOWN_OFFSET,
            log_end_offset: UNKNOWN_OFFSET,
            broker_epoch: NO_BROKER_EPOCH,
            last_fetch_time: NEVER,
            last_fetch_leader_end_offset: UNKNOWN_OFFSET,
            last_caught_up_time: NEVER,
            is_in_isr: false,
            is_joining_isr: false,
            is_idle: false,
        }
    }

    /// Resets the state for a new leader epoch. A member of the ISR then has the full
    /// `replica.lag.time.max.ms` to fetch.
    pub(super) fn start_epoch(
        &mut self,
        keeps_fetch_offset: bool,
        leader_end_offset: i64,
        now: Monotonic,
    ) {
        let time = if self.is_in_isr { now } else { NEVER };
        if keeps_fetch_offset {
            self.last_fetch_time = time;
            self.last_fetch_leader_end_offset = leader_end_offset;
            self.is_idle = false;
        } else {
            *self = Self { is_in_isr: self.is_in_isr, ..Self::new(self.id, self.broker) };
        }
        self.last_caught_up_time = time;
    }

    #[inline]
    pub(super) fn record_fetch(
        &mut self,
        fetch: &FollowerFetch,
        broker: &Broker,
        leader_end_offset: i64,
        now: Monotonic,
    ) {
        self.end_idle_period(broker);
        if fetch.fetch_offset >= leader_end_offset {
            self.last_caught_up_time = self.last_caught_up_time.max(now);
        } else if fetch.fetch_offset >= self.last_fetch_leader_end_offset {
            // Under constant writes a healthy follower is always one fetch behind (KAFKA-4485).
            self.last_caught_up_time = self.last_caught_up_time.max(self.last_fetch_time);
        }
        self.log_end_offset = fetch.fetch_offset;
        self.log_start_offset = fetch.log_start_offset;
        self.broker_epoch = fetch.broker_epoch;
        self.last_fetch_time = now;
        self.last_fetch_leader_end_offset =
            self.last_fetch_leader_end_offset.max(leader_end_offset);
        self.is_idle = fetch.fetch_offset == leader_end_offset;
    }

    /// Updates the last caught-up time with the fetch requests that skipped this partition while it
    /// was idle. Otherwise the first append after a long idle period would make the follower look
    /// out of sync.
    #[inline]
    pub(super) fn end_idle_period(&mut self, broker: &Broker) {
        self.last_caught_up_time = self.last_caught_up_time(broker);
        self.is_idle = false;
    }

    #[inline]
    pub(super) fn last_caught_up_time(&self, broker: &Broker) -> Monotonic {
        match broker.last_fetch {
            Some((epoch, time)) if self.is_idle && epoch == self.broker_epoch => {
                self.last_caught_up_time.max(time)
            }
            _ => self.last_caught_up_time,
        }
    }

    /// The time since the follower was last caught up; `None` if it never was.
    pub(super) fn ms_since_caught_up(&self, broker: &Broker, now: Monotonic) -> Option<i64> {
        let time = self.last_caught_up_time(broker);
        (time != NEVER).then(|| now.millis_since(time))
    }

    /// Whether the follower is at the leader's log end offset, or was last caught up at most
    /// `max_lag_ms` ago.
    #[inline]
    pub(super) fn is_caught_up(
        &self,
        leader_end_offset: i64,
        max_lag_ms: i64,
        now: Monotonic,
    ) -> bool {
        let time = self.last_caught_up_time;
        self.log_end_offset == leader_end_offset
            || time != NEVER && now.millis_since(time) <= max_lag_ms
    }

    /// Whether the controller would accept the follower into the ISR (KIP-841, KIP-903).
    #[inline]
    pub(super) fn is_isr_eligible(&self, broker: &Broker) -> bool {
        let matches_epoch = |epoch| [NO_BROKER_EPOCH, epoch].contains(&self.broker_epoch);
        self.log_end_offset != UNKNOWN_OFFSET
            && !broker.is_shutting_down
            && broker.alive_epoch.is_some_and(matches_epoch)
    }
}
