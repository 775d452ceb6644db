//! The `Unattached`, `Follower` and `Resigned` states, in which a replica neither leads nor
//! requests votes.

use crate::kraft::timer::Timer;
use crate::kraft::voters::{Endpoints, ReplicaKey};
use crate::time::Monotonic;
use alloc::vec::Vec;
use thiserror::Error;

/// A replica without a leader to fetch from. It may know the leader's id but not its address, and
/// may have voted.
///
/// When the election timeout expires, a voter becomes
/// [`Prospective`](crate::kraft::inside::Prospective); an observer stays unattached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unattached {
    pub(in crate::kraft) epoch: i32,
    pub(in crate::kraft) leader_id: Option<i32>,
    pub(in crate::kraft) voted_key: Option<ReplicaKey>,
    pub(in crate::kraft) voters: Vec<i32>,
    pub(in crate::kraft) high_watermark: Option<i64>,
    pub(in crate::kraft) election_timeout_ms: i64,
    pub(in crate::kraft) election_timer: Timer,
}

impl Unattached {
    /// The election timeout that was set when this state was entered, in milliseconds; [`i64::MAX`]
    /// never expires.
    pub const fn election_timeout_ms(&self) -> i64 {
        self.election_timeout_ms
    }

    /// Milliseconds until the election timeout expires.
    pub fn remaining_election_ms(&self, now: Monotonic) -> i64 {
        self.election_timer.remaining_ms(now)
    }
}

/// A follower received a high watermark below its current high watermark, which must never
/// decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("high watermark {new:?} does not follow on the known {known}")]
#[allow(clippy::exhaustive_structs, reason = "only the tests of this crate use it")]
pub struct HighWatermarkRegression {
    /// The high watermark that the follower knows.
    pub known: i64,
    /// The received high watermark; `None` counts as lower than any offset.
    pub new: Option<i64>,
}

/// A replica that fetches from its epoch's leader.
///
/// When the fetch timeout expires, a voter becomes
/// [`Prospective`](crate::kraft::inside::Prospective).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    pub(in crate::kraft) epoch: i32,
    pub(in crate::kraft) leader_id: i32,
    pub(in crate::kraft) leader_endpoints: Endpoints,
    pub(in crate::kraft) voted_key: Option<ReplicaKey>,
    pub(in crate::kraft) voters: Vec<i32>,
    pub(in crate::kraft) high_watermark: Option<i64>,
    pub(in crate::kraft) has_fetched_from_leader: bool,
    pub(in crate::kraft) has_leader_resigned: bool,
    pub(in crate::kraft) has_updated_leader: bool,
    pub(in crate::kraft) fetch_timeout_ms: i64,
    pub(in crate::kraft) fetch_timer: Timer,
    pub(in crate::kraft) update_voter_timer: Timer,
}

impl Follower {
    /// The period of the update-voter timer, as a multiple of the fetch timeout. Once per period, a
    /// follower checks whether it must send `UpdateRaftVoter`.
    ///
    /// Deviation: it is 1 in Kafka 4.4, and 2 in its trunk.
    pub(in crate::kraft) const UPDATE_VOTER_PERIOD_MULTIPLIER: i64 = 2;

    /// The leader's id.
    pub const fn leader_id(&self) -> i32 {
        self.leader_id
    }

    /// The leader's endpoints; never empty.
    pub const fn leader_endpoints(&self) -> &Endpoints {
        &self.leader_endpoints
    }

    /// Milliseconds until the fetch timeout expires.
    pub fn remaining_fetch_ms(&self, now: Monotonic) -> i64 {
        self.fetch_timer.remaining_ms(now)
    }

    /// Whether the leader has responded to a fetch since this state was entered.
    pub const fn has_fetched_from_leader(&self) -> bool {
        self.has_fetched_from_leader
    }

    /// Whether the leader has responded to a fetch, and has not resigned.
    pub(in crate::kraft) const fn has_live_leader(&self) -> bool {
        self.has_fetched_from_leader && !self.has_leader_resigned
    }

    /// Records a successful fetch from the leader: the fetch timeout restarts, and the follower
    /// rejects pre-votes from now on.
    pub fn fetch_succeeded(&mut self, now: Monotonic) {
        self.fetch_timer.reset(self.fetch_timeout_ms, now);
        self.has_fetched_from_leader = true;
    }

    /// Overrides the remaining fetch timeout.
    pub fn override_fetch_timeout(&mut self, timeout_ms: u32, now: Monotonic) {
        self.fetch_timer.reset(i64::from(timeout_ms), now);
    }

    /// Records that the leader has resigned, so the fetch timeout expires after this backoff. The
    /// follower grants pre-votes from now on (KAFKA-20895).
    pub(in crate::kraft) fn on_leader_resigned(&mut self, backoff_ms: i64, now: Monotonic) {
        self.fetch_timer.reset(backoff_ms, now);
        self.has_leader_resigned = true;
    }

    /// Whether the update-voter timer has expired, so that this replica should check whether its
    /// voter set entry needs a change.
    pub fn update_voter_due(&self, now: Monotonic) -> bool {
        self.update_voter_timer.remaining_ms(now) == 0
    }

    /// Restarts the timer of [`update_voter_due`](Self::update_voter_due).
    pub fn restart_update_voter(&mut self, now: Monotonic) {
        let period = self.fetch_timeout_ms.saturating_mul(Self::UPDATE_VOTER_PERIOD_MULTIPLIER);
        self.update_voter_timer.reset(period, now);
    }

    /// Whether the leader has accepted an `UpdateRaftVoter` from this voter.
    pub const fn has_updated_leader(&self) -> bool {
        self.has_updated_leader
    }

    /// Records that the leader has accepted an `UpdateRaftVoter` from this voter.
    pub const fn set_updated_leader(&mut self) {
        self.has_updated_leader = true;
    }

    /// The high watermark, if it is known.
    pub const fn high_watermark(&self) -> Option<i64> {
        self.high_watermark
    }

    /// Applies the leader's high watermark; `None` means unknown. Returns whether it differs from
    /// the follower's previous high watermark.
    ///
    /// # Errors
    ///
    /// A high watermark is known, and the new one is lower, negative or `None`; nothing changes.
    pub fn update_high_watermark(
        &mut self,
        new: Option<i64>,
    ) -> Result<bool, HighWatermarkRegression> {
        if let Some(known) = self.high_watermark {
            match new {
                Some(new) if new == known => return Ok(false),
                Some(new) if new > known && new >= 0 => {}
                _ => return Err(HighWatermarkRegression { known, new }),
            }
        }
        self.high_watermark = new;
        Ok(true)
    }
}

/// A replica that was the leader of this epoch, and will neither lead nor vote in this epoch again.
///
/// The persisted state still names this replica as leader. When the election timeout expires, the
/// replica transitions to the next epoch, so that no peer's response names it as the current
/// leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resigned {
    pub(in crate::kraft) epoch: i32,
    pub(in crate::kraft) local_id: i32,
    pub(in crate::kraft) local_endpoints: Endpoints,
    pub(in crate::kraft) voters: Vec<i32>,
    pub(in crate::kraft) unacknowledged: Vec<i32>,
    pub(in crate::kraft) preferred_successors: Vec<ReplicaKey>,
    pub(in crate::kraft) election_timer: Timer,
}

impl Resigned {
    /// The ids of the voters that have not responded to `EndQuorumEpoch` yet, ascending.
    pub fn unacknowledged(&self) -> &[i32] {
        &self.unacknowledged
    }

    /// The preferred successors: the voters, by descending log end offset.
    pub fn preferred_successors(&self) -> &[ReplicaKey] {
        &self.preferred_successors
    }

    /// Milliseconds until the replica transitions to the next epoch.
    pub fn remaining_election_ms(&self, now: Monotonic) -> i64 {
        self.election_timer.remaining_ms(now)
    }

    /// Records that a voter has responded to `EndQuorumEpoch`.
    ///
    /// `Deviation:` the id of a non-voter is ignored. In Kafka the response of a voter that was
    /// removed meanwhile terminates the process.
    pub fn acknowledge(&mut self, id: i32) {
        self.unacknowledged.retain(|voter| *voter != id);
    }
}
