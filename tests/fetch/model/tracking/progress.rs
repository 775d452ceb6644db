//! A follower's progress, as its leader tracks it for the ISR.

/// The progress of one follower on one partition: a part of Kafka's `ReplicaState`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last fetch time.
    pub(crate) fetched_at: i64,
    /// The last caught-up time.
    pub(crate) caught_up_at: i64,
    /// The leader's log end offset at the last fetch.
    pub(crate) end: i64,
}

impl Progress {
    /// Records a fetch.
    pub(crate) fn fetched(&mut self, offset: i64, end: i64, now: i64) {
        if offset >= end {
            self.caught_up_at = self.caught_up_at.max(now);
        } else if offset >= self.end {
            self.caught_up_at = self.caught_up_at.max(self.fetched_at);
        }
        self.fetched_at = now;
        self.end = self.end.max(end);
    }

    /// Records a fetch that did not visit the partition, because there was nothing new.
    pub(crate) fn was_quiet(&mut self, end: i64, at: i64) {
        self.fetched_at = self.fetched_at.max(at);
        self.caught_up_at = self.caught_up_at.max(at);
        self.end = self.end.max(end);
    }

    /// The initial progress under a new leader. A follower in the ISR counts as caught up.
    pub(crate) const fn reset(is_in_sync: bool, now: i64) -> Self {
        Self { fetched_at: 0, caught_up_at: if is_in_sync { now } else { 0 }, end: -1 }
    }
}
