//! Elections: granting, requesting and counting votes, and the transitions that follow.

use super::epoch_limit::EpochSource;
use super::{Context, Fatal, Replica};
use crate::error_code::ErrorCode;
use crate::events::debug;
use crate::kraft::effect::Reply;
use crate::kraft::epoch::{EpochState, ReplicaRole, VoterAnswer};
use crate::kraft::log::LogVoters;
use crate::kraft::message::{Answer, Request, RequestHeader, VoteRequest};
use crate::kraft::quorum::{Entered, QuorumState};
use crate::kraft::voters::ReplicaKey;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::vec::Vec;

impl Replica {
    /// Handles a `Vote`.
    ///
    /// The replica transitions to the request's epoch, if that is higher and
    /// [within the limit](Self#epochs-of-peers), even if it does not grant the vote. It does so for
    /// a pre-vote too, and for a request that is addressed to another directory id. A granted vote
    /// is durable before the response is sent.
    pub fn handle_vote(
        &mut self,
        id: RequestId,
        header: &RequestHeader<'_>,
        request: &VoteRequest,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        self.run_handler(now, random, |replica, context| {
            if let Some(error) = replica.check_header(header) {
                replica.reply(id, Reply::Vote(Answer::failed(error)));
                return Ok(());
            }
            let (error, granted) = match replica.decide_vote(request, context)? {
                Ok(granted) => (ErrorCode::None, granted),
                Err(error) => (error, false),
            };
            let response = replica.response(header, error, granted);
            replica.reply(id, Reply::Vote(response));
            Ok(())
        });
    }

    /// Returns whether the vote is granted, or the error of the request.
    fn decide_vote(
        &mut self,
        request: &VoteRequest,
        context: &mut Context<'_>,
    ) -> Result<Result<bool, ErrorCode>, Fatal> {
        let VoteRequest { voter, candidate, epoch, log_end, is_pre_vote } = *request;
        // A candidate's last log epoch is below its candidate epoch. In a pre-vote, the two may be
        // equal.
        let is_valid = log_end.offset >= 0
            && log_end.epoch >= 0
            && if is_pre_vote { log_end.epoch <= epoch } else { log_end.epoch < epoch };
        if !is_valid {
            return Ok(Err(ErrorCode::InvalidRequest));
        }
        if let Some(error) = self.check_sender(candidate.id, epoch) {
            return Ok(Err(error));
        }
        if !is_pre_vote && Some(candidate.id) == self.config.quorum.local_id {
            return Ok(Err(ErrorCode::InvalidRequest));
        }
        if !self.admit_epoch(epoch, EpochSource::Request, context.now) {
            return Ok(Err(ErrorCode::UnknownLeaderEpoch));
        }
        if epoch > self.quorum.epoch() {
            self.become_unattached(epoch, None, context)?;
        }
        if !self.is_addressed_to_local(voter) {
            return Ok(Err(ErrorCode::InvalidVoterKey));
        }
        let is_up_to_date = log_end >= self.log.end();
        let state = self.quorum.state();
        // A replica without a node id cannot vote.
        let granted = self.config.quorum.local_id.is_some()
            && (state.can_grant_vote(candidate, is_up_to_date, is_pre_vote)
                || is_pre_vote && is_up_to_date && self.has_fetch_timed_out(context.now));
        if granted && !is_pre_vote && state.voted_key().is_none() {
            let (quorum, latest_voters) = self.prepare_transition();
            let (random, now) = (&mut context.random, context.now);
            let entered = quorum.vote_for(quorum.epoch(), candidate, latest_voters, random, now)?;
            self.on_transition(entered, context);
        }
        Ok(Ok(granted))
    }

    /// Whether this is a follower whose fetch timeout has expired.
    ///
    /// `Deviation:` an observer grants pre-votes once its fetch timeout has expired. In Kafka an
    /// observer rejects pre-votes forever, since it never stops following its leader. But the
    /// leader may have added the observer to the voters and then failed permanently, before the
    /// observer fetched that change. An election may then be impossible without the observer's
    /// pre-vote.
    pub(super) fn has_fetch_timed_out(&self, now: Monotonic) -> bool {
        matches!(self.quorum.state(), EpochState::Follower(state) if state.remaining_fetch_ms(now) == 0)
    }

    /// Whether this is a removed voter that does not know its removal to be committed. It may still
    /// start elections.
    ///
    /// `Deviation:` in Kafka a voter starts no election once its log has its removal. If that log is
    /// the longest, and the other voters need its vote, no leader is ever elected. This is the rule
    /// of Ongaro's thesis, section 4.2.2. The replica needs a majority of the latest voters, so its
    /// own vote does not count, and as leader it resigns at its first commit.
    pub(super) fn has_uncommitted_removal(&self) -> bool {
        // Any other replica does not flush the records that it fetches.
        let local = self.config.quorum.local_key().filter(|_| self.config.can_become_voter);
        local.is_some_and(|local| {
            self.is_observer()
                && self.control_log.may_start_election(&local, self.log.committed_offset())
        })
    }

    /// Returns the quorum state and the latest voters, for a transition.
    pub(super) fn prepare_transition(&mut self) -> (&mut QuorumState, LogVoters<'_>) {
        self.quorum.has_uncommitted_removal = self.has_uncommitted_removal();
        (&mut self.quorum, LogVoters::from(&self.control_log))
    }

    /// Runs the steps that follow every transition. The election state is persisted first.
    ///
    /// `Deviation:` Kafka also persists an election state that has not changed. If that write outlasts
    /// the fetch timeout, the voter asks for pre-votes, follows again, writes again, and never fetches.
    pub(super) fn on_transition(&mut self, entered: Entered, context: &Context<'_>) {
        if let Some(persist) = entered.persist.filter(|it| it.election != entered.left.election()) {
            self.persist(persist);
        }
        let state = self.quorum.state();
        debug!(state = ?state.kind(), epoch = state.epoch(), leader = ?state.leader_id(), "transition");
        self.record_transition(&entered.left);
        if let EpochState::Leader(leader) = &entered.left {
            self.end_leadership(leader, context.now);
        }
        // An epoch has one leader. The next one may have other bytes under the same snapshot id.
        if self.epoch() != entered.left.epoch() {
            self.discard_snapshot_download();
        }
        self.next_poll = Some(context.now);
    }

    pub(super) fn become_unattached(
        &mut self,
        epoch: i32,
        leader_id: Option<i32>,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let (quorum, latest_voters) = self.prepare_transition();
        let (random, now) = (&mut context.random, context.now);
        let entered = quorum.become_unattached(epoch, leader_id, latest_voters, random, now)?;
        self.on_transition(entered, context);
        self.fail_delayed_fetches(ErrorCode::NotLeaderOrFollower);
        self.notify_leader_change();
        self.connections.reset_all();
        Ok(())
    }

    /// Starts an election with a round of pre-votes.
    pub(super) fn become_prospective(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        let (quorum, latest_voters) = self.prepare_transition();
        let entered = quorum.become_prospective(latest_voters, &mut context.random, context.now)?;
        self.on_transition(entered, context);
        self.connections.reset_all();
        self.count_votes(context)
    }

    /// Transitions to candidate, which requests standard votes. If a peer does not support
    /// pre-votes, this transition happens before the pre-vote round is complete.
    pub(super) fn become_candidate(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        let (quorum, latest_voters) = self.prepare_transition();
        let entered = quorum.become_candidate(latest_voters, &mut context.random, context.now)?;
        self.on_transition(entered, context);
        self.notify_leader_change();
        self.connections.reset_all();
        self.count_votes(context)
    }

    /// Sends `Vote` to each voter that has not responded yet. Returns the milliseconds until the
    /// next request may be sent.
    pub(super) fn request_votes(&mut self, context: &Context<'_>) -> i64 {
        debug_assert!(matches!(self.role(), ReplicaRole::Prospective | ReplicaRole::Candidate));
        debug_assert!(self.config.quorum.local_id.is_some(), "a nominee has a node id");
        let (tally, is_pre_vote) = match self.quorum.state() {
            EpochState::Prospective(state) => (state.tally(), true),
            EpochState::Candidate(state) => (state.tally(), false),
            _ => return i64::MAX,
        };
        if tally.is_rejected() {
            return i64::MAX;
        }
        let Some(candidate) = self.config.quorum.local_key() else { return i64::MAX };
        let voters: Vec<ReplicaKey> = tally.voters(VoterAnswer::Unrecorded).collect();
        let mut wait_ms = i64::MAX;
        for voter in voters {
            // The voter may have been removed from the voter set since the election started.
            let Some(node) = self.voter_node(voter.id) else { continue };
            let request = Request::Vote(VoteRequest {
                voter: Some(voter),
                candidate,
                epoch: self.quorum.epoch(),
                log_end: self.log.end(),
                is_pre_vote,
            });
            wait_ms = wait_ms.min(self.send(node, request, context).wait_ms);
        }
        wait_ms
    }

    /// Records a voter's `Vote` response, and counts the votes.
    pub(super) fn handle_vote_response(
        &mut self,
        voter: i32,
        granted: bool,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        // The response is ignored if the replica no longer requests votes, or if the voter was
        // removed.
        match self.quorum.state_mut().record_vote(voter, granted) {
            Ok(_) if !granted && self.is_recent_leader(voter) => self.on_pre_vote_lost(context),
            Ok(_) => self.count_votes(context),
            Err(_) => Ok(()),
        }
    }

    /// Whether this is a prospective replica that has fetched from `voter` until its fetch timeout,
    /// and knows of no resignation.
    ///
    /// `Deviation:` that leader's rejection ends the pre-vote round. Kafka also waits for the voters
    /// that are down, so with a bare majority one lost fetch outlasts check-quorum. If no fetch
    /// succeeds afterwards either, the next round is a full one, and can replace the leader.
    fn is_recent_leader(&self, voter: i32) -> bool {
        let EpochState::Prospective(state) = self.quorum.state() else { return false };
        state.had_live_leader && state.leader_id == Some(voter)
    }

    /// Advances to candidate or leader if a majority has granted its vote. Ends a pre-vote round in
    /// which no majority is possible.
    pub(super) fn count_votes(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        match self.quorum.state() {
            EpochState::Prospective(state) if state.tally().is_granted() => {
                self.become_candidate(context)
            }
            EpochState::Prospective(state) if state.tally().is_rejected() => {
                self.on_pre_vote_lost(context)
            }
            EpochState::Candidate(state) if state.tally().is_granted() => {
                self.become_leader(context)
            }
            _ => Ok(()),
        }
    }

    /// Handles a lost pre-vote round: a voter follows its last known leader again. Any other replica
    /// becomes unattached.
    pub(super) fn on_pre_vote_lost(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        let state = self.quorum.state();
        let (epoch, leader) = (state.epoch(), state.leader_id());
        let endpoints = state.leader_endpoints().cloned().unwrap_or_default();
        match leader {
            // No leader contacts a removed voter. If its last leader is silent, it would start the
            // next round before it has asked a bootstrap server.
            Some(leader_id) if !endpoints.is_empty() && !self.is_observer() => {
                self.become_follower(epoch, leader_id, endpoints, context)
            }
            _ => self.become_unattached(epoch, leader, context),
        }
    }
}
