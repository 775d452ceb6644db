//! The states of a replica within an epoch, each with its data and timers (KIP-595, KIP-996).

mod candidate;
mod follower;

pub use candidate::{
    Candidate, Prospective, RecordVoteError, UnknownVoter, VoteTally, VoterAnswer,
};
pub use follower::{Follower, HighWatermarkRegression, Resigned, Unattached};

use crate::kraft::election_state::ElectionState;
use crate::kraft::leader::Leader;
use crate::kraft::voters::{Endpoints, ReplicaKey};

/// A replica's role in its epoch.
///
#[doc = include_str!("../../../docs/diagrams/epoch_states.svg")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ReplicaRole {
    /// The replica has no leader to fetch from, and requests no votes.
    Unattached,
    /// The replica requests pre-votes from the voters (KIP-996).
    Prospective,
    /// The replica has voted for itself in a new epoch, and requests the other voters' votes.
    Candidate,
    /// The replica fetches from the leader.
    Follower,
    /// The replica is the leader.
    Leader,
    /// The replica has led this epoch, and will neither lead nor vote in it again.
    Resigned,
}

/// The state of a replica in its epoch.
#[derive(Clone, Debug)]
#[non_exhaustive]
// Each call matches on the state many times. A tag of its own is quicker to read than a niche.
#[repr(u8)]
pub enum EpochState {
    /// [`ReplicaRole::Unattached`]
    Unattached(Unattached),
    /// [`ReplicaRole::Prospective`]
    Prospective(Prospective),
    /// [`ReplicaRole::Candidate`]
    Candidate(Candidate),
    /// [`ReplicaRole::Follower`]
    Follower(Follower),
    /// [`ReplicaRole::Leader`]
    Leader(Leader),
    /// [`ReplicaRole::Resigned`]
    Resigned(Resigned),
}

impl EpochState {
    /// The role that the state belongs to.
    pub const fn kind(&self) -> ReplicaRole {
        match self {
            Self::Unattached(_) => ReplicaRole::Unattached,
            Self::Prospective(_) => ReplicaRole::Prospective,
            Self::Candidate(_) => ReplicaRole::Candidate,
            Self::Follower(_) => ReplicaRole::Follower,
            Self::Leader(_) => ReplicaRole::Leader,
            Self::Resigned(_) => ReplicaRole::Resigned,
        }
    }

    /// The epoch.
    pub const fn epoch(&self) -> i32 {
        match self {
            Self::Unattached(state) => state.epoch,
            Self::Prospective(state) => state.epoch,
            Self::Candidate(state) => state.epoch,
            Self::Follower(state) => state.epoch,
            Self::Leader(state) => state.epoch(),
            Self::Resigned(state) => state.epoch,
        }
    }

    /// The epoch's leader, if it is known.
    pub const fn leader_id(&self) -> Option<i32> {
        match self {
            Self::Unattached(state) => state.leader_id,
            Self::Prospective(state) => state.leader_id,
            Self::Candidate(_) => None,
            Self::Follower(state) => Some(state.leader_id),
            Self::Leader(state) => Some(state.id()),
            Self::Resigned(state) => Some(state.local_id),
        }
    }

    /// The leader's endpoints, if they are known.
    pub const fn leader_endpoints(&self) -> Option<&Endpoints> {
        match self {
            Self::Unattached(_) | Self::Candidate(_) => None,
            Self::Prospective(state) => Some(&state.leader_endpoints),
            Self::Follower(state) => Some(&state.leader_endpoints),
            Self::Leader(state) => Some(&state.local().endpoints),
            Self::Resigned(state) => Some(&state.local_endpoints),
        }
    }

    /// The replica's vote in this epoch. A leader's vote for itself is implied, and is not stored.
    pub const fn voted_key(&self) -> Option<ReplicaKey> {
        match self {
            Self::Unattached(state) => state.voted_key,
            Self::Prospective(state) => state.voted_key,
            Self::Candidate(state) => Some(state.local_key),
            Self::Follower(state) => state.voted_key,
            Self::Leader(_) | Self::Resigned(_) => None,
        }
    }

    /// The high watermark, as far as it is known in this state.
    pub const fn high_watermark(&self) -> Option<i64> {
        match self {
            Self::Unattached(state) => state.high_watermark,
            Self::Prospective(state) => state.high_watermark,
            Self::Candidate(state) => state.high_watermark,
            Self::Follower(state) => state.high_watermark,
            Self::Leader(state) => state.high_watermark(),
            Self::Resigned(_) => None,
        }
    }

    /// The election state to persist. It contains the voter ids from the time of the transition to
    /// this state. Only version 0 of the quorum-state file stores the voter ids.
    pub fn election(&self) -> ElectionState {
        let (epoch, leader_id, voted_key) = (self.epoch(), self.leader_id(), self.voted_key());
        let with_voters = |voters: &[i32]| {
            ElectionState::new(epoch, leader_id, voted_key, voters.iter().copied())
        };
        match self {
            Self::Unattached(state) => with_voters(&state.voters),
            Self::Follower(state) => with_voters(&state.voters),
            Self::Resigned(state) => with_voters(&state.voters),
            Self::Prospective(Prospective { tally, .. })
            | Self::Candidate(Candidate { tally, .. }) => {
                let voters = tally.votes().map(|(key, _)| key.id);
                ElectionState::new(epoch, leader_id, voted_key, voters)
            }
            Self::Leader(state) => {
                ElectionState::new(epoch, leader_id, voted_key, state.voters().ids())
            }
        }
    }

    /// Records a voter's response to a `Vote` request. Returns whether it is the voter's first
    /// response.
    ///
    /// # Errors
    ///
    /// The replica is neither prospective nor a candidate, `id` is not a voter, or a standard vote
    /// (not a pre-vote) contradicts the voter's earlier response.
    pub fn record_vote(&mut self, id: i32, granted: bool) -> Result<bool, RecordVoteError> {
        match self {
            Self::Prospective(state) => state.record_vote(id, granted),
            Self::Candidate(state) => state.record_vote(id, granted),
            Self::Unattached(_) | Self::Follower(_) | Self::Leader(_) | Self::Resigned(_) => {
                Err(RecordVoteError::NotNominee)
            }
        }
    }
}
