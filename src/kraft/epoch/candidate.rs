//! The `Prospective` and `Candidate` states, and the votes that they collect.

use crate::kraft::timer::Timer;
use crate::kraft::voters::{Endpoints, ReplicaKey, VoterSet};
use crate::time::Monotonic;
use alloc::vec::Vec;
use thiserror::Error;

/// A voter's response to a `Vote` request. Kafka: `EpochElection.VoterState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "only the tests of this crate use it")]
#[doc(alias = "VoterState")]
pub enum VoterAnswer {
    /// No response yet.
    Unrecorded,
    /// The voter has granted its vote.
    Granted,
    /// The voter has rejected the request.
    Rejected,
}

/// The votes of one election. The voter set is fixed when the election starts: later voter changes
/// do not affect the tally. Kafka: `EpochElection`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "EpochElection")]
pub struct VoteTally {
    /// In ascending order of id.
    votes: Vec<(ReplicaKey, VoterAnswer)>,
    granted: usize,
    rejected: usize,
}

/// The id is not in the election's voter set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{id} is not a voter of this election")]
#[allow(clippy::exhaustive_structs, reason = "only the tests of this crate use it")]
pub struct UnknownVoter {
    /// The id.
    pub id: i32,
}

impl VoteTally {
    /// Creates a tally that contains only the local replica's own vote.
    pub(in crate::kraft) fn with_own_vote(voters: &VoterSet, local_id: i32) -> Self {
        let vote = |id| {
            if id == local_id { VoterAnswer::Granted } else { VoterAnswer::Unrecorded }
        };
        let tally: Vec<_> = voters.keys().map(|key| (key, vote(key.id))).collect();
        let granted = tally.iter().filter(|(key, _)| key.id == local_id).count();
        Self { votes: tally, granted, rejected: 0 }
    }

    fn index(&self, id: i32) -> Result<usize, UnknownVoter> {
        self.votes.binary_search_by_key(&id, |(key, _)| key.id).map_err(|_| UnknownVoter { id })
    }

    /// The response of a voter.
    ///
    /// # Errors
    ///
    /// The id is not in the election's voter set.
    pub fn verdict(&self, id: i32) -> Result<VoterAnswer, UnknownVoter> {
        let index = self.index(id)?;
        self.votes.get(index).map(|(_, vote)| *vote).ok_or(UnknownVoter { id })
    }

    /// Records a voter's response, replacing any earlier response. Returns whether it is the
    /// voter's first response.
    fn record(&mut self, id: i32, granted: bool) -> Result<bool, UnknownVoter> {
        let index = self.index(id)?;
        let (_, vote) = self.votes.get_mut(index).ok_or(UnknownVoter { id })?;
        let new = if granted { VoterAnswer::Granted } else { VoterAnswer::Rejected };
        let old = core::mem::replace(vote, new);
        self.granted -= usize::from(old == VoterAnswer::Granted);
        self.rejected -= usize::from(old == VoterAnswer::Rejected);
        self.granted += usize::from(granted);
        self.rejected += usize::from(!granted);
        Ok(old == VoterAnswer::Unrecorded)
    }

    /// Whether a majority has granted its vote. O(1).
    pub const fn is_granted(&self) -> bool {
        self.granted > self.votes.len() / 2
    }

    /// Whether so many voters have rejected the request that no majority is possible. O(1).
    pub const fn is_rejected(&self) -> bool {
        self.votes.len() - self.rejected <= self.votes.len() / 2
    }

    /// The voters with their responses, by ascending id.
    pub fn votes(&self) -> impl ExactSizeIterator<Item = (ReplicaKey, VoterAnswer)> {
        self.votes.iter().copied()
    }

    /// The voters with this response, by ascending id.
    pub fn voters(&self, vote: VoterAnswer) -> impl Iterator<Item = ReplicaKey> {
        self.votes.iter().filter(move |(_, recorded)| *recorded == vote).map(|(key, _)| *key)
    }
}

/// A vote that cannot be recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RecordVoteError {
    /// The replica is neither prospective nor a candidate.
    #[error("the replica seeks no votes")]
    NotNominee,
    /// The id is not in the election's voter set.
    #[error(transparent)]
    UnknownVoter(#[from] UnknownVoter),
    /// The response contradicts the voter's earlier response to this candidate.
    #[error("voter {id} has voted differently before")]
    Contradiction {
        /// The voter's id.
        id: i32,
    },
    /// The replica would reject its own vote.
    #[error("a replica does not reject its own vote")]
    OwnVote,
}

/// A voter that requests pre-votes (KIP-996). This state is not persisted, and does not change the
/// epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prospective {
    pub(in crate::kraft) epoch: i32,
    pub(in crate::kraft) local_id: i32,
    pub(in crate::kraft) leader_id: Option<i32>,
    pub(in crate::kraft) leader_endpoints: Endpoints,
    /// Whether the replica has fetched from the leader in its previous state, and the leader has not
    /// resigned.
    pub(in crate::kraft) had_live_leader: bool,
    pub(in crate::kraft) voted_key: Option<ReplicaKey>,
    pub(in crate::kraft) tally: VoteTally,
    pub(in crate::kraft) high_watermark: Option<i64>,
    pub(in crate::kraft) election_timer: Timer,
}

impl Prospective {
    /// The votes so far.
    pub const fn tally(&self) -> &VoteTally {
        &self.tally
    }

    /// Milliseconds until the election times out.
    pub fn remaining_election_ms(&self, now: Monotonic) -> i64 {
        self.election_timer.remaining_ms(now)
    }

    /// Records a pre-vote. Unlike in a standard vote, a voter may change its response.
    pub(super) fn record_vote(&mut self, id: i32, granted: bool) -> Result<bool, RecordVoteError> {
        if id == self.local_id && !granted {
            return Err(RecordVoteError::OwnVote);
        }
        Ok(self.tally.record(id, granted)?)
    }
}

/// A voter that has voted for itself in a new epoch and asks the others for their votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub(in crate::kraft) epoch: i32,
    pub(in crate::kraft) local_key: ReplicaKey,
    pub(in crate::kraft) tally: VoteTally,
    pub(in crate::kraft) high_watermark: Option<i64>,
    pub(in crate::kraft) election_timer: Timer,
}

impl Candidate {
    /// The votes so far.
    pub const fn tally(&self) -> &VoteTally {
        &self.tally
    }

    /// Milliseconds until the election times out.
    pub fn remaining_election_ms(&self, now: Monotonic) -> i64 {
        self.election_timer.remaining_ms(now)
    }

    /// Records a vote. A voter has one vote per epoch, so a second response that differs is an
    /// error.
    pub(super) fn record_vote(&mut self, id: i32, granted: bool) -> Result<bool, RecordVoteError> {
        let opposite = if granted { VoterAnswer::Rejected } else { VoterAnswer::Granted };
        if self.tally.verdict(id)? == opposite {
            return Err(if id == self.local_key.id {
                RecordVoteError::OwnVote
            } else {
                RecordVoteError::Contradiction { id }
            });
        }
        Ok(self.tally.record(id, granted)?)
    }
}
