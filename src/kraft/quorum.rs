//! The state of one replica's epoch: the initial state, the valid transitions, and when a vote is
//! granted.

use crate::kraft::config::QuorumConfig;
use crate::kraft::effect::Persist;
use crate::kraft::election_state::ElectionState;
use crate::kraft::epoch::{
    Candidate, EpochState, Follower, Prospective, ReplicaRole, Resigned, Unattached, VoteTally,
    VoterAnswer,
};
use crate::kraft::leader::{Election, Leader};
use crate::kraft::log::LogVoters;
use crate::kraft::timer::Timer;
use crate::kraft::voters::{Endpoints, ReplicaKey};
use crate::random::Random;
use crate::time::Monotonic;
use alloc::vec::Vec;
use thiserror::Error;

/// The state machine of one replica's epochs (KIP-595, KIP-853, KIP-996). Kafka: `QuorumState`.
///
/// Each transition takes effect at once. It returns the previous state, and the election state to
/// persist before acting on the new state.
#[derive(Clone, Debug)]
pub struct QuorumState {
    pub(super) config: QuorumConfig,
    pub(super) state: EpochState,
    /// The number of transitions so far.
    pub(super) generation: u64,
    /// Whether the replica may start elections as an observer, since its removal is not known to
    /// be committed. A `Replica` sets this before each transition. It is `false` for any other owner.
    pub(super) has_uncommitted_removal: bool,
}

/// The result of a state transition of the quorum state, such as to `Follower`.
#[derive(Debug)]
#[must_use]
#[allow(clippy::exhaustive_structs, reason = "only the tests of this crate use it")]
pub struct Entered {
    /// The previous state.
    pub left: EpochState,
    /// The election state to persist first; `None` if no persisted field has changed.
    pub persist: Option<Persist>,
}

/// The result of [`QuorumState::start`].
#[derive(Debug)]
#[must_use]
#[allow(clippy::exhaustive_structs, reason = "only the tests of this crate use it")]
pub struct Started {
    /// The initial quorum state.
    pub quorum: QuorumState,
    /// The election state to persist before anything else happens, even if it equals the stored
    /// one.
    pub persist: Persist,
}

/// A replica cannot start from the stored election state, or with this config.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The persisted state holds a vote, but a replica without a node id never votes.
    #[error("epoch {epoch} holds a vote of a replica that has no node id")]
    VoteWithoutId {
        /// The persisted epoch.
        epoch: i32,
    },
    /// The node id is negative.
    #[error("the local node id {id} is negative")]
    NegativeNodeId {
        /// The node id.
        id: i32,
    },
}

/// An illegal state transition. A replica that follows the protocol never requests one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransitionError {
    /// The new epoch is not above the current epoch.
    #[error("epoch {new} is not above {current}")]
    Epoch {
        /// The replica's epoch.
        current: i32,
        /// The requested epoch.
        new: i32,
    },
    /// The epoch is `i32::MAX`, and cannot be incremented. A replica
    /// [limits the epochs](crate::kraft::Replica#epochs-of-peers) that it adopts from its peers, so
    /// it has started in that epoch or close to it.
    #[error("there is no epoch after {}", i32::MAX)]
    LastEpoch,
    /// The state allows no such transition.
    #[error("not allowed in the state {0:?}")]
    State(ReplicaRole),
    /// The replica is not a voter.
    #[error("the replica is not a voter")]
    NotVoter,
    /// The replica has no node id.
    #[error("the replica has no node id")]
    NoNodeId,
    /// The replica cannot follow itself, nor handle its own `Vote` request.
    #[error("{id} is the replica itself")]
    Itself {
        /// The local node id.
        id: i32,
    },
    /// The replica has voted in this epoch.
    #[error("the replica has voted in epoch {epoch}")]
    HasVoted {
        /// The epoch.
        epoch: i32,
    },
    /// A leader cannot be followed if its address is unknown.
    #[error("leader {leader_id} has no endpoints")]
    NoEndpoints {
        /// The leader.
        leader_id: i32,
    },
    /// The follower already knows at least as many endpoints of its leader.
    #[error("{known} endpoints of the leader are known already")]
    NoMoreEndpoints {
        /// The number of known endpoints.
        known: usize,
    },
    /// No majority has granted its vote.
    #[error("no majority has granted its vote")]
    NotElected,
}

impl QuorumState {
    /// Enters the initial state. `stored` is the persisted election state, if there is one;
    /// `last_fetched_epoch` is the epoch at the end of the log.
    ///
    /// A replica that led the persisted epoch starts as [`Resigned`]: it may have lost records that
    /// it had not flushed.
    ///
    /// `Deviation:` a known leader takes precedence over the replica's own vote. Kafka checks the
    /// vote first, so a replica that voted for itself and then followed another loses the epoch's
    /// leader, and does not start at all if it was removed from the voters meanwhile.
    ///
    /// # Errors
    ///
    /// The configuration is invalid, or the persisted vote cannot be this replica's.
    pub fn start(
        config: QuorumConfig,
        stored: Option<ElectionState>,
        last_fetched_epoch: i32,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Started, StartError> {
        if let Some(id) = config.local_id.filter(|id| *id < 0) {
            return Err(StartError::NegativeNodeId { id });
        }
        let stored =
            stored.unwrap_or_else(|| ElectionState::with_unknown_leader(0, log.voters.ids()));
        if stored.voted_key().is_some() && config.local_id.is_none() {
            return Err(StartError::VoteWithoutId { epoch: stored.epoch() });
        }

        let state = initial_state(&config, &stored, last_fetched_epoch, log, random, now);
        let quorum = Self { config, state, generation: 0, has_uncommitted_removal: false };
        let persist = Persist { election: quorum.state.election(), version: log.kraft_version };
        Ok(Started { quorum, persist })
    }

    /// The current state.
    pub const fn state(&self) -> &EpochState {
        &self.state
    }

    /// The mutable state, for recording votes, fetches and offsets. None of these changes the
    /// persisted election state.
    pub const fn state_mut(&mut self) -> &mut EpochState {
        &mut self.state
    }

    /// A counter that every transition increments. It is used to recognise a response to a request
    /// that was sent in an earlier state.
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// The epoch.
    pub const fn epoch(&self) -> i32 {
        self.state.epoch()
    }

    /// Whether the replica is not among the latest voters.
    pub fn is_observer(&self, log: LogVoters<'_>) -> bool {
        !self.config.local_key().is_some_and(|key| log.voters.is_voter(&key))
    }

    /// Whether the replica starts an election when it has no leader.
    fn may_start_election(&self, log: LogVoters<'_>) -> bool {
        self.has_uncommitted_removal || !self.is_observer(log)
    }

    /// Whether the replica is the only voter.
    pub fn is_only_voter(&self, log: LogVoters<'_>) -> bool {
        self.config.local_key().is_some_and(|key| log.voters.is_only_voter(&key))
    }

    /// Whether another replica is known to lead the epoch.
    pub fn has_remote_leader(&self) -> bool {
        self.state.leader_id().is_some_and(|leader| Some(leader) != self.config.local_id)
    }

    /// Transitions to `next`. If `persist_with` is `Some`, it holds the log's latest voters and the
    /// new state is persisted.
    fn transition_to(&mut self, next: EpochState, persist_with: Option<LogVoters<'_>>) -> Entered {
        let persist = persist_with
            .map(|log| Persist { election: next.election(), version: log.kraft_version });
        self.generation = self.generation.wrapping_add(1);
        Entered { left: core::mem::replace(&mut self.state, next), persist }
    }

    const fn wrong_state_error(&self) -> TransitionError {
        TransitionError::State(self.state.kind())
    }

    /// Returns the replica's vote if `epoch` is the current epoch.
    fn voted_key_in_epoch(&self, epoch: i32) -> Option<ReplicaKey> {
        self.state.voted_key().filter(|_| epoch == self.epoch())
    }

    fn local_voter(&self, log: LogVoters<'_>) -> Result<ReplicaKey, TransitionError> {
        let local = self.config.local_key().filter(|_| self.may_start_election(log));
        local.ok_or(TransitionError::NotVoter)
    }

    /// Transitions to [`Unattached`] in a higher epoch. A [`Prospective`] replica that has lost its
    /// election may stay in its current epoch.
    ///
    /// A running election timeout is not reset, so that messages with ever higher epochs cannot
    /// postpone an election forever. A follower, a leader, and a prospective replica whose pre-vote
    /// was rejected get a new random timeout. So does a removed voter that has lost its election.
    ///
    /// # Errors
    ///
    /// The epoch is too low.
    #[doc(alias = "transitionToUnattached")]
    pub fn become_unattached(
        &mut self,
        epoch: i32,
        leader_id: Option<i32>,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        let current = self.epoch();
        let keeps_epoch = epoch == current && matches!(self.state, EpochState::Prospective(_));
        if epoch <= current && !keeps_epoch {
            return Err(TransitionError::Epoch { current, new: epoch });
        }
        let kept_timeout_ms = match &self.state {
            _ if !self.may_start_election(log) => Some(i64::MAX),
            // A removed voter needs time between its rounds to ask the bootstrap servers.
            _ if keeps_epoch && self.is_observer(log) => None,
            EpochState::Candidate(state) => Some(state.remaining_election_ms(now)),
            EpochState::Unattached(state) => Some(state.remaining_election_ms(now)),
            EpochState::Prospective(state) if !state.tally().is_rejected() => {
                Some(state.remaining_election_ms(now))
            }
            EpochState::Resigned(state) => Some(state.remaining_election_ms(now)),
            EpochState::Prospective(_) | EpochState::Follower(_) | EpochState::Leader(_) => None,
        };
        let timeout_ms =
            kept_timeout_ms.unwrap_or_else(|| self.config.random_election_timeout(random));
        let next = Unattached {
            epoch,
            leader_id,
            voted_key: self.voted_key_in_epoch(epoch),
            voters: log.voters.ids().collect(),
            high_watermark: self.state.high_watermark(),
            election_timeout_ms: timeout_ms,
            election_timer: Timer::new(timeout_ms, now),
        };
        Ok(self.transition_to(EpochState::Unattached(next), Some(log)))
    }

    /// Transitions to [`Unattached`] in the same epoch, when the leader's id becomes known but not
    /// its address. The vote and the running election timeout are kept.
    ///
    /// `Deviation:` Kafka terminates on a leader without an address.
    ///
    /// # Errors
    ///
    /// A leader is already known, or `leader_id` is the local node id.
    pub fn note_leader(
        &mut self,
        leader_id: i32,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        if Some(leader_id) == self.config.local_id {
            return Err(TransitionError::Itself { id: leader_id });
        }
        let timeout_ms = match &self.state {
            _ if self.state.leader_id().is_some() => return Err(self.wrong_state_error()),
            _ if !self.may_start_election(log) => i64::MAX,
            EpochState::Unattached(state) => state.remaining_election_ms(now),
            EpochState::Prospective(state) => state.remaining_election_ms(now),
            EpochState::Candidate(state) => state.remaining_election_ms(now),
            EpochState::Follower(_) | EpochState::Leader(_) | EpochState::Resigned(_) => {
                return Err(self.wrong_state_error());
            }
        };
        let next = Unattached {
            epoch: self.epoch(),
            leader_id: Some(leader_id),
            voted_key: self.state.voted_key(),
            voters: log.voters.ids().collect(),
            high_watermark: self.state.high_watermark(),
            election_timeout_ms: timeout_ms,
            election_timer: Timer::new(timeout_ms, now),
        };
        Ok(self.transition_to(EpochState::Unattached(next), Some(log)))
    }

    /// Handles a truncation or a snapshot installation, which may have changed the voters. An
    /// unattached observer that has become a voter gets a random election timeout like any other
    /// voter, which consumes one random number.
    pub(super) fn on_log_change(
        &mut self,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) {
        let is_observer = self.is_observer(log);
        let EpochState::Unattached(state) = &mut self.state else { return };
        if !is_observer && state.election_timeout_ms == i64::MAX {
            let timeout_ms = self.config.random_election_timeout(random);
            state.election_timeout_ms = timeout_ms;
            state.election_timer = Timer::new(timeout_ms, now);
        }
    }

    /// Records a vote for `key` in the current epoch, after [`EpochState::can_grant_vote`] has
    /// allowed it. An [`Unattached`] or [`Prospective`] replica keeps its role, with a new election
    /// timeout.
    ///
    /// # Errors
    ///
    /// The replica has voted, is in another epoch or state, has no id, or is itself the candidate.
    pub fn vote_for(
        &mut self,
        epoch: i32,
        key: ReplicaKey,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        if !matches!(self.state, EpochState::Unattached(_) | EpochState::Prospective(_)) {
            return Err(self.wrong_state_error());
        }
        let local_id = self.config.local_id.ok_or(TransitionError::NoNodeId)?;
        if key.id == local_id {
            return Err(TransitionError::Itself { id: local_id });
        }
        if epoch != self.epoch() {
            return Err(TransitionError::Epoch { current: self.epoch(), new: epoch });
        }
        if self.state.voted_key().is_some() {
            return Err(TransitionError::HasVoted { epoch });
        }
        let timeout_ms = self.config.random_election_timeout(random);
        let election_timer = Timer::new(timeout_ms, now);
        let next = match &self.state {
            EpochState::Prospective(state) => EpochState::Prospective(Prospective {
                tally: VoteTally::with_own_vote(log.voters, self.local_voter(log)?.id),
                voted_key: Some(key),
                election_timer,
                ..state.clone()
            }),
            state => EpochState::Unattached(Unattached {
                epoch,
                leader_id: state.leader_id(),
                voted_key: Some(key),
                voters: log.voters.ids().collect(),
                high_watermark: state.high_watermark(),
                election_timeout_ms: timeout_ms,
                election_timer,
            }),
        };
        Ok(self.transition_to(next, Some(log)))
    }

    /// Transitions to [`Prospective`] in the same epoch, to request pre-votes. The epoch's leader
    /// and the vote are kept, and nothing is persisted.
    ///
    /// # Errors
    ///
    /// The replica is not a voter, is the leader, or is already prospective.
    #[doc(alias = "transitionToProspective")]
    pub fn become_prospective(
        &mut self,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        let local_key = self.local_voter(log)?;
        if matches!(self.state, EpochState::Leader(_) | EpochState::Prospective(_)) {
            return Err(self.wrong_state_error());
        }
        let next = Prospective {
            epoch: self.epoch(),
            local_id: local_key.id,
            leader_id: self.state.leader_id(),
            leader_endpoints: self.state.leader_endpoints().cloned().unwrap_or_default(),
            had_live_leader: matches!(&self.state, EpochState::Follower(it) if it.has_live_leader()),
            voted_key: self.state.voted_key(),
            tally: VoteTally::with_own_vote(log.voters, local_key.id),
            high_watermark: self.state.high_watermark(),
            election_timer: Timer::new(self.config.random_election_timeout(random), now),
        };
        Ok(self.transition_to(EpochState::Prospective(next), None))
    }

    /// Transitions to [`Candidate`] in the next epoch: the replica votes for itself.
    ///
    /// # Errors
    ///
    /// The replica is not a voter or not prospective, or there is no next epoch.
    #[doc(alias = "transitionToCandidate")]
    pub fn become_candidate(
        &mut self,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        let local_key = self.local_voter(log)?;
        if !matches!(self.state, EpochState::Prospective(_)) {
            return Err(self.wrong_state_error());
        }
        let next = Candidate {
            epoch: self.epoch().checked_add(1).ok_or(TransitionError::LastEpoch)?,
            local_key,
            tally: VoteTally::with_own_vote(log.voters, local_key.id),
            high_watermark: self.state.high_watermark(),
            election_timer: Timer::new(self.config.random_election_timeout(random), now),
        };
        Ok(self.transition_to(EpochState::Candidate(next), Some(log)))
    }

    /// Transitions to [`Leader`] of the same epoch. `epoch_start_offset` is the log end offset,
    /// where the epoch's first record goes.
    ///
    /// # Errors
    ///
    /// The replica is not a voter, not a candidate, or not elected.
    #[doc(alias = "transitionToLeader")]
    pub fn become_leader(
        &mut self,
        epoch_start_offset: i64,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        self.local_voter(log)?;
        let EpochState::Candidate(candidate) = &self.state else {
            return Err(self.wrong_state_error());
        };
        let tally = candidate.tally();
        if !tally.is_granted() {
            return Err(TransitionError::NotElected);
        }
        let election = Election {
            local: self.config.local_node().ok_or(TransitionError::NoNodeId)?,
            epoch: candidate.epoch,
            epoch_start_offset,
            voters: log.voters.clone(),
            kraft_version: log.kraft_version,
            granting_voters: tally.voters(VoterAnswer::Granted).map(|key| key.id).collect(),
            fetch_timeout_ms: self.config.fetch_timeout_ms,
        };
        let leader = Leader::elected(election, now);
        Ok(self.transition_to(EpochState::Leader(leader), Some(log)))
    }

    /// Transitions to [`Follower`] of `leader_id`: in a higher epoch, or in the same one if no
    /// leader is known. A follower may also receive more endpoints of its leader (KAFKA-16927).
    ///
    /// This does not check that `leader_id` matches the epoch's known leader: a host that sees two
    /// leaders in one epoch has to stop.
    ///
    /// # Errors
    ///
    /// The epoch is too low, `leader_endpoints` is empty or has no more entries than the follower
    /// already knows, or the leader is the replica itself.
    #[doc(alias = "transitionToFollower")]
    pub fn become_follower(
        &mut self,
        epoch: i32,
        leader_id: i32,
        leader_endpoints: Endpoints,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        let current = self.epoch();
        if leader_endpoints.is_empty() {
            return Err(TransitionError::NoEndpoints { leader_id });
        }
        if Some(leader_id) == self.config.local_id {
            return Err(TransitionError::Itself { id: leader_id });
        }
        if epoch < current {
            return Err(TransitionError::Epoch { current, new: epoch });
        }
        if epoch == current {
            match &self.state {
                EpochState::Leader(_) => return Err(self.wrong_state_error()),
                EpochState::Follower(state)
                    if state.leader_endpoints().len() >= leader_endpoints.len() =>
                {
                    let known = state.leader_endpoints().len();
                    return Err(TransitionError::NoMoreEndpoints { known });
                }
                _ => {}
            }
        }
        let next = Follower {
            voted_key: self.voted_key_in_epoch(epoch),
            high_watermark: self.state.high_watermark(),
            ..new_follower(&self.config, epoch, leader_id, leader_endpoints, log, now)
        };
        Ok(self.transition_to(EpochState::Follower(next), Some(log)))
    }

    /// Transitions to [`Resigned`] in the same epoch. Nothing is persisted: on disk the replica
    /// stays the epoch's leader.
    ///
    /// A leader that is no longer a voter may resign too (KAFKA-17332).
    ///
    /// # Errors
    ///
    /// The replica is not the leader.
    #[doc(alias = "transitionToResigned")]
    pub fn become_resigned(
        &mut self,
        preferred_successors: Vec<ReplicaKey>,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Entered, TransitionError> {
        let EpochState::Leader(leader) = &self.state else { return Err(self.wrong_state_error()) };
        let (epoch, local_id) = (leader.epoch(), leader.id());
        let next =
            new_resigned(&self.config, epoch, local_id, preferred_successors, log, random, now);
        Ok(self.transition_to(EpochState::Resigned(next), None))
    }
}

impl EpochState {
    /// Whether a replica in this state may grant its vote, or its pre-vote, to the candidate `key`.
    /// `is_log_up_to_date` is whether the candidate's log is at least as up to date as the local
    /// log.
    ///
    /// Neither replica needs to be a voter: each may be in a voter set that the other does not
    /// know.
    #[must_use = "a vote may be granted only if this is `true`"]
    pub fn can_grant_vote(
        &self,
        key: ReplicaKey,
        is_log_up_to_date: bool,
        is_pre_vote: bool,
    ) -> bool {
        match self {
            Self::Leader(_) => false,
            // A follower rejects pre-votes if it has fetched from its leader, and the leader has
            // not resigned (KAFKA-20895).
            Self::Follower(state) => is_pre_vote && is_log_up_to_date && !state.has_live_leader(),
            Self::Candidate(_) | Self::Resigned(_) => is_pre_vote && is_log_up_to_date,
            Self::Unattached(_) | Self::Prospective(_) if is_pre_vote => is_log_up_to_date,
            Self::Unattached(_) | Self::Prospective(_) => {
                match (self.voted_key(), self.leader_id()) {
                    (Some(voted), _) => voted.matches(&key),
                    (None, Some(_)) => false,
                    (None, None) => is_log_up_to_date,
                }
            }
        }
    }
}

fn initial_state(
    config: &QuorumConfig,
    stored: &ElectionState,
    last_fetched_epoch: i32,
    log: LogVoters<'_>,
    random: &mut impl Random,
    now: Monotonic,
) -> EpochState {
    let unattached = |epoch, leader_id, voted_key, random| {
        let election_timeout_ms = config.random_election_timeout(random);
        EpochState::Unattached(Unattached {
            epoch,
            leader_id,
            voted_key,
            voters: log.voters.ids().collect(),
            high_watermark: None,
            election_timeout_ms,
            election_timer: Timer::new(election_timeout_ms, now),
        })
    };
    let epoch = stored.epoch();
    if epoch < last_fetched_epoch {
        return unattached(last_fetched_epoch, None, None, random);
    }
    match (stored.leader_id(), stored.voted_key()) {
        (Some(leader), _) if Some(leader) == config.local_id => {
            EpochState::Resigned(new_resigned(config, epoch, leader, Vec::new(), log, random, now))
        }
        (Some(leader), voted_key) => {
            let endpoints = log.voters.endpoints(leader);
            if endpoints.is_empty() {
                return unattached(epoch, Some(leader), voted_key, random);
            }
            let follower = new_follower(config, epoch, leader, endpoints, log, now);
            EpochState::Follower(Follower { voted_key, ..follower })
        }
        (None, Some(voted)) => match config.local_key().filter(|key| voted.matches(key)) {
            Some(local_key) if log.voters.is_voter(&local_key) => {
                EpochState::Candidate(Candidate {
                    epoch,
                    local_key,
                    tally: VoteTally::with_own_vote(log.voters, local_key.id),
                    high_watermark: None,
                    election_timer: Timer::new(config.random_election_timeout(random), now),
                })
            }
            _ => unattached(epoch, None, Some(voted), random),
        },
        (None, None) => unattached(epoch, None, None, random),
    }
}

/// Creates the state of a follower that has not voted and knows no high watermark.
fn new_follower(
    config: &QuorumConfig,
    epoch: i32,
    leader_id: i32,
    leader_endpoints: Endpoints,
    log: LogVoters<'_>,
    now: Monotonic,
) -> Follower {
    let fetch_timeout_ms = i64::from(config.fetch_timeout_ms);
    let period_ms = fetch_timeout_ms.saturating_mul(Follower::UPDATE_VOTER_PERIOD_MULTIPLIER);
    Follower {
        epoch,
        leader_id,
        leader_endpoints,
        voted_key: None,
        voters: log.voters.ids().collect(),
        high_watermark: None,
        has_fetched_from_leader: false,
        has_leader_resigned: false,
        has_updated_leader: false,
        fetch_timeout_ms,
        fetch_timer: Timer::new(fetch_timeout_ms, now),
        update_voter_timer: Timer::new(period_ms, now),
    }
}

fn new_resigned(
    config: &QuorumConfig,
    epoch: i32,
    local_id: i32,
    preferred_successors: Vec<ReplicaKey>,
    log: LogVoters<'_>,
    random: &mut impl Random,
    now: Monotonic,
) -> Resigned {
    Resigned {
        epoch,
        local_id,
        local_endpoints: config.local_endpoints.clone(),
        voters: log.voters.ids().collect(),
        unacknowledged: log.voters.ids().filter(|voter| *voter != local_id).collect(),
        preferred_successors,
        election_timer: Timer::new(config.random_election_timeout(random), now),
    }
}
