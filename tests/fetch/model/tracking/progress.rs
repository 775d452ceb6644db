//! A follower's progress, as its leader tracks it for the ISR.

/// The progress of one follower on one partition: a part of Kafka's `ReplicaState`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaProgress {
    /// The last fetch time.
    pub(crate) last_fetch_time_ms: i64,
    /// The last caught-up time.
    pub(crate) last_caught_up_time_ms: i64,
    /// The leader's log end offset at the last fetch.
    pub(crate) leader_end_offset: i64,
}

impl ReplicaProgress {
    /// Records a fetch.
    pub(crate) fn record_fetch(&mut self, fetch_offset: i64, leader_end_offset: i64, now: i64) {
        if fetch_offset >= leader_end_offset {
            self.last_caught_up_time_ms = self.last_caught_up_time_ms.max(now);
        } else if fetch_offset >= self.leader_end_offset {
            self.last_caught_up_time_ms = self.last_caught_up_time_ms.max(self.last_fetch_time_ms);
        }
        self.last_fetch_time_ms = now;
        self.leader_end_offset = self.leader_end_offset.max(leader_end_offset);
    }

    /// Records a fetch that skipped the partition because it was unchanged.
    pub(crate) fn record_skipped_fetch(&mut self, leader_end_offset: i64, time_ms: i64) {
        self.last_fetch_time_ms = self.last_fetch_time_ms.max(time_ms);
        self.last_caught_up_time_ms = self.last_caught_up_time_ms.max(time_ms);
        self.leader_end_offset = self.leader_end_offset.max(leader_end_offset);
    }

    /// The initial progress under a new leader. A follower in the ISR counts as caught up.
    pub(crate) const fn reset(is_in_sync: bool, now: i64) -> Self {
        Self {
            last_fetch_time_ms: 0,
            last_caught_up_time_ms: if is_in_sync { now } else { 0 },
            leader_end_offset: -1,
        }
    }
}
