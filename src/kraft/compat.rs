//! Deprecated aliases and wrappers, for source compatibility with the first release.

use crate::kraft::election_state::ElectionState;
use crate::kraft::quorum::{Entered, TransitionError};
use crate::kraft::{QuorumConfig, Replica};
use crate::random::Random;
use crate::time::Monotonic;
use alloc::vec::Vec;

#[doc(hidden)]
#[deprecated(note = "it is called `ReplicaEffect`")]
pub use crate::kraft::effect::ReplicaEffect as Effect;
#[doc(hidden)]
#[deprecated(note = "they are called `ReplicaRole` and `VoterAnswer`")]
pub use crate::kraft::epoch::{ReplicaRole as EpochStateKind, VoterAnswer as Verdict};
#[doc(hidden)]
#[deprecated(note = "moved to `kraft::format`")]
pub use crate::kraft::format::{
    Address, AddressError, BootstrapServers, DirectoryKind, DynamicVoter, DynamicVoters,
    FormatError, FormatPlan, FormatRequest, Formatted, InitialQuorum, LogDirectory, NewDirectory,
    NodeConfig, NodeConfigError, ParseVoterError, ParseVotersError, ProcessRoles, StaticVoters,
};
#[doc(hidden)]
#[deprecated(note = "it is a part of `Replica`")]
pub use crate::kraft::inside::{
    CAUGHT_UP_WITHIN_MS, Candidate, EpochState, Follower, HighWatermarkRegression,
    OBSERVER_SESSION_MS, OBSERVERS_MAX, Progress, Prospective, QuorumState, Receiver, ReceiverRole,
    RecordVoteError, Resigned, Situation, Started, Unattached, UnknownVoter, UpdatedVoters,
    UpgradeDecision, VoteTally, admit_add, admit_remove, admit_update, check_add, check_update,
    decide_add, decide_remove, decide_update, decide_upgrade, end_quorum_backoff_ms,
};
#[doc(hidden)]
#[deprecated(note = "moved to `kraft::log`")]
pub use crate::kraft::log::{
    BatchError, ControlBatch, MetadataBatch as Batch, MetadataBatches as Batches,
    MetadataSnapshotError as SnapshotError, SnapshotReader, encode_control_batch,
    encode_data_batch, encode_log_batch, encode_snapshot_footer, encode_snapshot_header,
};
#[doc(hidden)]
#[deprecated(note = "moved to `kraft::log`")]
pub use crate::kraft::log::{
    BelowHighWatermark, ControlLog, ControlLogError, ControlMessage, ControlRecord,
    ControlRecordType, EncodeError, EpochStartError, HistoryError, InvalidControlRecord,
    InvalidVoter, KRaftVersionRecord, LeaderChange, LeaderChangeMessage, LogHistory, LogIndex,
    LogPosition, LogVoters, NextRead, NotReadError, OffsetAndEpoch, RecordEndpoint,
    RecordEndpoints, RecordError, RecordVoter, SnapshotFooterRecord, SnapshotHeader,
    SnapshotHeaderRecord, VoterHistory, VotersRecord, encode_voters,
};
#[doc(hidden)]
#[deprecated(note = "moved to `kraft::message`")]
pub use crate::kraft::message::{
    Acknowledge, AddVoter, AddVoterRequest, Answer, BatchContent, BeginQuorumEpochRequest,
    EndQuorumEpochRequest, FetchRecordsRequest, FetchSnapshotRequest, FetchedRecords,
    FetchedSnapshot, KnownHighWatermark, LogBatch, Node, PartitionAnswer, RemoveVoter, Request,
    RequestHeader, Response, UpdateVoter, UpdateVoterRequest, VoteRequest,
};
#[doc(hidden)]
#[deprecated(note = "it is called `ReplicaAppendError`")]
pub use crate::kraft::replica::ReplicaAppendError as AppendError;
#[doc(hidden)]
#[deprecated(note = "moved to `kraft::voter_changes`")]
pub use crate::kraft::voter_changes::{
    AppendId, ChangeConfig, ChangeEffect, Connection, Election, Leader, LeaderError, PendingChange,
    ProbeId, ProbeOutcome, ReplicaState, Upgrade, VoterChanges, majority_end_offset,
};
#[doc(hidden)]
#[deprecated(note = "moved to `kraft::voters`")]
pub use crate::kraft::voters::{
    BlankListenerName, DirectoryId, Endpoint, Endpoints, Host, InvalidVersionRange, KRaftVersion,
    ListenerName, ParseDirectoryIdError, ReplicaKey, SupportedVersions, UnknownKRaftVersion,
    VoterChangeError, VoterNode, VoterSet,
};

#[doc(hidden)]
#[deprecated(note = "a transition is made at once")]
pub use transition::{StaleTransition, Transition};

mod transition {
    use crate::kraft::effect::Persist;
    use crate::kraft::epoch::EpochState;
    use thiserror::Error;

    /// A transition that is prepared but not yet applied. Dropping it changes nothing.
    #[derive(Debug)]
    #[must_use = "the transition is not made until it is committed"]
    pub struct Transition {
        pub(super) persist: Option<Persist>,
        pub(super) next: EpochState,
        pub(super) generation: u64,
    }

    impl Transition {
        /// The election state to persist first; `None` if it is unchanged.
        pub const fn persist(&self) -> Option<&Persist> {
            self.persist.as_ref()
        }

        /// The state that is entered.
        pub const fn next(&self) -> &EpochState {
            &self.next
        }
    }

    /// The state has changed since the transition was prepared.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
    #[error("the transition was decided {behind} transitions ago")]
    #[allow(clippy::exhaustive_structs, reason = "released as exhaustive")]
    pub struct StaleTransition {
        /// The number of transitions applied since then.
        pub behind: u64,
    }
}

/// Two-step transitions: each is prepared first, and applied by [`commit`](Self::commit).
impl QuorumState {
    fn prepare(
        &self,
        enter: impl FnOnce(&mut Self) -> Result<Entered, TransitionError>,
    ) -> Result<Transition, TransitionError> {
        let mut next = self.clone();
        let Entered { persist, .. } = enter(&mut next)?;
        Ok(Transition { persist, next: next.state, generation: self.generation })
    }

    /// Applies a transition whose [`persist`](Transition::persist) is durable. Returns the previous
    /// state.
    ///
    /// # Errors
    /// Another transition was applied since this one was prepared; nothing changes.
    pub fn commit(&mut self, transition: Transition) -> Result<EpochState, StaleTransition> {
        let behind = self.generation.wrapping_sub(transition.generation);
        if behind != 0 {
            return Err(StaleTransition { behind });
        }
        self.generation = self.generation.wrapping_add(1);
        Ok(core::mem::replace(&mut self.state, transition.next))
    }

    /// See [`become_unattached`](Self::become_unattached).
    ///
    /// # Errors
    /// The epoch is too low.
    pub fn to_unattached(
        &self,
        epoch: i32,
        leader_id: Option<i32>,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.become_unattached(epoch, leader_id, log, random, now))
    }

    /// See [`note_leader`](Self::note_leader).
    ///
    /// # Errors
    /// A leader is already known, or `leader_id` is the local node id.
    pub fn learn_leader(
        &self,
        leader_id: i32,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.note_leader(leader_id, log, now))
    }

    /// See [`vote_for`](Self::vote_for).
    ///
    /// # Errors
    /// The replica has voted, is in another epoch or state, has no id, or is itself the candidate.
    pub fn add_vote(
        &self,
        epoch: i32,
        key: ReplicaKey,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.vote_for(epoch, key, log, random, now))
    }

    /// See [`become_prospective`](Self::become_prospective).
    ///
    /// # Errors
    /// The replica is not a voter, is the leader, or is already prospective.
    pub fn to_prospective(
        &self,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.become_prospective(log, random, now))
    }

    /// See [`become_candidate`](Self::become_candidate).
    ///
    /// # Errors
    /// The replica is not a voter or not prospective, or there is no next epoch.
    pub fn to_candidate(
        &self,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.become_candidate(log, random, now))
    }

    /// See [`become_leader`](Self::become_leader).
    ///
    /// # Errors
    /// The replica is not a voter, not a candidate, or not elected.
    pub fn to_leader(
        &self,
        epoch_start_offset: i64,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.become_leader(epoch_start_offset, log, now))
    }

    /// See [`become_follower`](Self::become_follower).
    ///
    /// # Errors
    /// The epoch is too low, `leader_endpoints` is empty or has no more entries than the follower
    /// already knows, or the leader is the replica itself.
    pub fn to_follower(
        &self,
        epoch: i32,
        leader_id: i32,
        leader_endpoints: Endpoints,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.become_follower(epoch, leader_id, leader_endpoints, log, now))
    }

    /// See [`become_resigned`](Self::become_resigned).
    ///
    /// # Errors
    /// The replica is not the leader.
    pub fn to_resigned(
        &self,
        preferred_successors: Vec<ReplicaKey>,
        log: LogVoters<'_>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> Result<Transition, TransitionError> {
        self.prepare(|next| next.become_resigned(preferred_successors, log, random, now))
    }

    /// The config.
    pub const fn config(&self) -> &QuorumConfig {
        &self.config
    }

    /// See [`EpochState::election`].
    pub fn election(&self) -> ElectionState {
        self.state.election()
    }

    /// See [`EpochState::can_grant_vote`].
    pub fn can_grant_vote(
        &self,
        key: ReplicaKey,
        is_log_up_to_date: bool,
        is_pre_vote: bool,
    ) -> bool {
        self.state.can_grant_vote(key, is_log_up_to_date, is_pre_vote)
    }
}

impl Replica {
    /// The state of the epoch.
    #[doc(hidden)]
    #[deprecated(note = "use `role`, `epoch` and `leader_id`")]
    pub const fn quorum(&self) -> &QuorumState {
        self.inspect()
    }
}
