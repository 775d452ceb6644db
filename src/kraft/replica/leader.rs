//! The leader: serving and delaying fetches, from its election to its resignation.

use super::delayed_fetches::DelayedFetch;
use super::epoch_limit::EpochSource;
use super::voter_changes::LeaderOnlyState;
use super::writes::Accumulator;
use super::{Context, Fatal, Replica};
use crate::error_code::ErrorCode;
use crate::kraft::effect::{ReadRecords, ReplicaEffect, Reply};
use crate::kraft::epoch::{EpochState, ReplicaRole};
use crate::kraft::leader::{DescribeVersion, Leader, QuorumDescription, ReplicaState};
use crate::kraft::log::{LogPosition, OffsetAndEpoch};
use crate::kraft::message::{
    Answer, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRecordsRequest, FetchedRecords,
    KnownHighWatermark, Request, RequestHeader,
};
use crate::kraft::quorum::TransitionError;
use crate::kraft::voters::ReplicaKey;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};
use alloc::vec::Vec;

/// The body of a `Fetch` response; the host reads the records.
type FetchResponseBody = FetchedRecords<Option<ReadRecords>>;

/// A series of fetches that the leader has rejected with `UNKNOWN_LEADER_EPOCH`, because the
/// fetchers are in later epochs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RejectedFetches {
    /// The leader's own epoch.
    epoch: i32,
    /// The time of the first rejection in the series.
    first_rejected_at: Monotonic,
    /// The time of the latest rejection.
    last_rejected_at: Monotonic,
}

impl Replica {
    /// The first version of `Fetch` whose response has the leader's address (`NodeEndpoints`).
    const NODE_ENDPOINTS_MIN_VERSION: i16 = 17;

    /// Handles a `Fetch` of the metadata partition. Responds at once, or delays the fetch until
    /// there are records.
    ///
    /// `batch_base` is the base offset of the batch that contains the fetch offset. Pass the fetch
    /// offset itself if it is the log end offset or is not in the log.
    ///
    /// O(voters + log observers), plus O(log n) to delay the fetch if n fetches are already
    /// delayed. A new high watermark completes all delayed fetches.
    pub fn handle_fetch(
        &mut self,
        id: RequestId,
        header: &RequestHeader<'_>,
        request: &FetchRecordsRequest,
        batch_base: i64,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        self.run_handler(now, random, |replica, context| {
            if let Some(error) = replica.check_header(header) {
                replica.reply(id, Reply::Fetch(Answer::failed(error)));
                return Ok(());
            }
            let OffsetAndEpoch { offset, epoch } = request.log_end;
            let is_valid = request.max_wait_ms >= 0
                && offset >= 0
                && epoch >= 0
                && epoch <= request.leader_epoch;
            let (error, body) = if is_valid {
                replica.serve_fetch(request, Some(batch_base), context)
            } else {
                (ErrorCode::InvalidRequest, replica.empty_fetch_body())
            };
            if error.is_none() && may_delay(request, &body) {
                let deadline = now.saturating_add(request.max_wait_ms.into());
                let (version, listener) = (header.version, header.listener.clone());
                let evicted = replica.delayed_fetches.delay(DelayedFetch {
                    id,
                    header: RequestHeader {
                        cluster_id: None,
                        is_metadata_partition: true,
                        version,
                        listener,
                    },
                    request: request.clone(),
                    deadline,
                });
                replica.next_poll =
                    replica.next_poll.map_or(Some(deadline), |at| Some(at.min(deadline)));
                if let Some(evicted) = evicted {
                    replica.complete_fetch(&evicted, context);
                }
                return Ok(());
            }
            let response = replica.response_with_endpoints(
                header,
                Self::NODE_ENDPOINTS_MIN_VERSION,
                error,
                body,
            );
            replica.reply(id, Reply::Fetch(response));
            if error == ErrorCode::UnknownLeaderEpoch {
                return replica.maybe_start_election_in_fetcher_epoch(request, context);
            }
            Ok(())
        });
    }

    /// Builds the response to a fetch from the current state. Records the fetch offset, unless
    /// `batch_base_offset` is `None`.
    fn serve_fetch(
        &mut self,
        request: &FetchRecordsRequest,
        batch_base_offset: Option<i64>,
        context: &mut Context<'_>,
    ) -> (ErrorCode, FetchResponseBody) {
        let mut body = self.empty_fetch_body();
        if let Some(error) = self.check_is_leader(request.leader_epoch) {
            return (error, body);
        }
        // The voter may have fetched further while this fetch was delayed.
        if batch_base_offset.is_some() {
            self.check_fetcher(request, context.now);
        }
        let OffsetAndEpoch { offset, epoch } = request.log_end;
        let latest_snapshot =
            self.log.latest_snapshot().filter(|id| offset == 0 && *id != OffsetAndEpoch::BOOTSTRAP);
        let position =
            latest_snapshot.map_or_else(|| self.log.position(offset, epoch), LogPosition::Snapshot);
        match position {
            LogPosition::Diverging(end) => body.diverging = Some(end),
            LogPosition::Snapshot(id) => body.snapshot = Some(id),
            LogPosition::Valid => {
                let recorded = batch_base_offset.map_or(Ok(()), |base| {
                    let base = base.min(offset).max(self.log.start_offset());
                    self.record_fetch(request.replica, base, context)
                });
                if let Err(error) = recorded {
                    return (error, body);
                }
                if offset < self.log.end_offset() {
                    body.records = Some(ReadRecords { from: offset, max_bytes: request.max_bytes });
                }
            }
        }
        body.high_watermark = self.quorum.state().high_watermark();
        (ErrorCode::None, body)
    }

    /// Records that `replica` has all records below `offset`, and advances the high watermark.
    fn record_fetch(
        &mut self,
        replica: ReplicaKey,
        offset: i64,
        context: &mut Context<'_>,
    ) -> Result<(), ErrorCode> {
        let leader = self.existing_leader_mut().ok_or(ErrorCode::NotLeaderOrFollower)?;
        let new_high_watermark = leader.fetched(replica, offset, context.now);
        if let Some(high_watermark) =
            new_high_watermark.map_err(|_| ErrorCode::UnknownServerError)?
            && let Err(fatal) = self.commit_as_leader(high_watermark, context)
        {
            // The committed records could not be delivered to the state machine, which is fatal.
            self.fatal = Some(fatal);
        }
        Ok(())
    }

    fn empty_fetch_body(&self) -> FetchResponseBody {
        FetchedRecords {
            high_watermark: None,
            log_start_offset: self.log.start_offset(),
            diverging: None,
            snapshot: None,
            records: None,
        }
    }

    /// Starts an election in a fetcher's epoch, once fetches from later epochs have been rejected
    /// for a whole fetch timeout. By then an ordinary election would be over. The fetcher's epoch
    /// never decreases, so this is the only way to serve that fetcher.
    ///
    /// `Deviation:` Kafka's leader only rejects the fetch, and adopts later epochs only from `Vote`
    /// requests. But a voter that is unaware of its removal may send `Vote` only to replicas other
    /// than the leader. Then neither that voter nor those replicas get any more records.
    ///
    /// The leader keeps its epoch
    /// - until a record of its own epoch is committed, so that repeated elections cannot stall the
    ///   log;
    /// - if it has written its own removal, which the other voters may be unable to commit without
    ///   it;
    /// - if the fetcher's log is ahead of the leader's log, since there is another leader then.
    fn maybe_start_election_in_fetcher_epoch(
        &mut self,
        request: &FetchRecordsRequest,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let EpochState::Leader(leader) = self.quorum.state() else { return Ok(()) };
        let may_change_epoch = leader.high_watermark().is_some() && !self.is_observer();
        if !may_change_epoch || self.shutdown.is_some() || request.log_end > self.log.end() {
            return Ok(());
        }
        let timeout_ms = i64::from(self.config.quorum.fetch_timeout_ms);
        let (epoch, now) = (self.quorum.epoch(), context.now);
        let rejected = self.rejected_fetches.filter(|rejected| {
            rejected.epoch == epoch && now.millis_since(rejected.last_rejected_at) <= timeout_ms
        });
        let first_rejected_at = rejected.map_or(now, |rejected| rejected.first_rejected_at);
        if now.millis_since(first_rejected_at) < timeout_ms {
            self.rejected_fetches =
                Some(RejectedFetches { epoch, first_rejected_at, last_rejected_at: now });
            return Ok(());
        }
        if !self.admit_epoch(request.leader_epoch, EpochSource::Request, now) {
            return Ok(());
        }
        self.become_unattached(request.leader_epoch, None, context)?;
        self.become_prospective(context)
    }

    /// Completes all delayed fetches: there are new records, or the high watermark has moved.
    pub(super) fn complete_delayed_fetches(&mut self, context: &mut Context<'_>) {
        while let Some(delayed) = self.delayed_fetches.pop_oldest() {
            self.complete_fetch(&delayed, context);
        }
    }

    /// Completes the delayed fetches that have expired.
    pub(super) fn expire_delayed_fetches(&mut self, context: &mut Context<'_>) {
        while let Some(delayed) = self.delayed_fetches.pop_expired(context.now) {
            self.complete_fetch(&delayed, context);
        }
    }

    /// Responds to a delayed fetch. The fetch offset is not recorded again, because completing the
    /// fetch does not show that the fetcher is still alive.
    fn complete_fetch(&mut self, delayed: &DelayedFetch, context: &mut Context<'_>) {
        let (error, body) = self.serve_fetch(&delayed.request, None, context);
        let response = self.response_with_endpoints(
            &delayed.header,
            Self::NODE_ENDPOINTS_MIN_VERSION,
            error,
            body,
        );
        self.reply(delayed.id, Reply::Fetch(response));
    }

    /// Fails all delayed fetches.
    pub(super) fn fail_delayed_fetches(&mut self, error: ErrorCode) {
        while let Some(delayed) = self.delayed_fetches.pop_oldest() {
            let body = self.empty_fetch_body();
            let response = self.response_with_endpoints(
                &delayed.header,
                Self::NODE_ENDPOINTS_MIN_VERSION,
                error,
                body,
            );
            self.reply(delayed.id, Reply::Fetch(response));
        }
    }

    /// Transitions to leader after a won election, and queues the epoch's first control records.
    pub(super) fn become_leader(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        let end_offset = self.log.end_offset();
        let (quorum, latest_voters) = self.prepare_transition();
        let entered = quorum.become_leader(end_offset, latest_voters, context.now)?;
        debug_assert_eq!(self.role(), ReplicaRole::Leader);
        let EpochState::Leader(leader) = self.quorum.state() else { return Ok(()) };
        let epoch = leader.epoch();
        let granting = leader.granting_voters().iter().copied();
        let records = self.control_log.epoch_start_records(leader.local(), granting)?;
        self.on_transition(entered, context);

        // `Deviation:` Kafka's log ends in the new epoch from here on. If the leadership ended before
        // its first batch, the replica would fetch with an epoch that no log has, and a leader whose
        // log starts at that offset would only offer it a snapshot that it has already.
        self.push_effect(ReplicaEffect::StartEpoch { epoch });
        let mut accumulator = Accumulator::new(epoch, end_offset, &self.config);
        // If the log's offsets are exhausted, the epoch's first batch cannot be written, so resign.
        if accumulator.append_control(records).is_err()
            && let Some(leader) = self.existing_leader_mut()
        {
            leader.request_resignation();
        }
        self.leader_state = Some(LeaderOnlyState::new(accumulator, &self.config));
        self.connections.reset_all();
        Ok(())
    }

    /// Polls a leader. Returns the milliseconds until the next poll.
    pub(super) fn poll_leader(&mut self, context: &mut Context<'_>) -> Result<i64, Fatal> {
        let now = context.now;
        let is_shutting_down = self.shutdown.is_some();
        let Some(leader) = self.existing_leader_mut() else { return Ok(i64::MAX) };
        let must_resign =
            leader.is_resignation_requested() || leader.check_quorum_remaining_ms(now) == 0;
        if is_shutting_down || must_resign {
            return self.resign_leadership(context).map(|()| 0);
        }
        let voter_change_wait_ms = self.poll_voter_changes(now);
        let append_wait_ms = self.append_due_batches(context)?;
        let begin_quorum_wait_ms = self.begin_quorum_epoch(context);
        let Some(leader) = self.existing_leader_mut() else { return Ok(0) };
        // The leader's own removal may just have been committed, which requests a resignation.
        if leader.is_resignation_requested() {
            return Ok(0);
        }
        let check_quorum_wait_ms = leader.check_quorum_remaining_ms(now);
        Ok(voter_change_wait_ms
            .min(append_wait_ms)
            .min(begin_quorum_wait_ms)
            .min(check_quorum_wait_ms))
    }

    /// Sends `BeginQuorumEpoch` to the voters that have not fetched recently. Returns the
    /// milliseconds until the next request is due.
    fn begin_quorum_epoch(&mut self, context: &Context<'_>) -> i64 {
        let now = context.now;
        if self.quorum.is_only_voter(self.latest_voters()) {
            return i64::MAX;
        }
        let Some(leader) = self.existing_leader_mut() else { return i64::MAX };
        let remaining_ms = leader.begin_quorum_remaining_ms(now);
        if remaining_ms > 0 {
            return remaining_ms;
        }
        let targets: Vec<ReplicaKey> =
            leader.begin_quorum_targets(now).map(ReplicaState::key).collect();
        leader.restart_begin_quorum(now);
        let mut wait_ms = leader.begin_quorum_remaining_ms(now);
        let (epoch, local) = (leader.epoch(), leader.local().clone());
        for voter in targets {
            let Some(node) = self.voter_node(voter.id) else { continue };
            let request = Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
                voter: Some(voter),
                leader_id: local.key.id,
                epoch,
                leader_endpoints: local.endpoints.clone(),
            });
            wait_ms = wait_ms.min(self.send(node, request, context).wait_ms);
        }
        wait_ms
    }

    /// Applies the leader's new high watermark, and completes the operations that wait for it.
    pub(super) fn commit_as_leader(
        &mut self,
        high_watermark: i64,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        self.log.set_high_watermark(high_watermark);
        self.push_effect(ReplicaEffect::HighWatermark(high_watermark));
        self.update_voter_changes_on_commit(context.now);
        self.complete_delayed_fetches(context);
        self.notify_state_machine()
    }

    fn resign_leadership(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        debug_assert_eq!(self.role(), ReplicaRole::Leader);
        let EpochState::Leader(leader) = self.quorum.state() else { return Ok(()) };
        let successors = leader.preferred_successors();
        // Fail the fetches before the transition, while this replica is still the leader: the epoch
        // has no other leader.
        self.fail_delayed_fetches(ErrorCode::NotLeaderOrFollower);
        let (quorum, latest_voters) = self.prepare_transition();
        let (random, now) = (&mut context.random, context.now);
        let entered = quorum.become_resigned(successors, latest_voters, random, now)?;
        self.on_transition(entered, context);
        self.connections.reset_all();
        Ok(())
    }

    /// Sends `EndQuorumEpoch` to the voters that have not responded to it. Returns the milliseconds
    /// until the next poll.
    pub(super) fn poll_resigned(&mut self, context: &mut Context<'_>) -> Result<i64, Fatal> {
        debug_assert_eq!(self.role(), ReplicaRole::Resigned);
        let EpochState::Resigned(state) = self.quorum.state() else { return Ok(i64::MAX) };
        let (epoch, leader_id) = (state.epoch, state.local_id);
        let remaining_ms = state.remaining_election_ms(context.now);
        let unacknowledged = state.unacknowledged().to_vec();
        let candidates = state.preferred_successors().to_vec();
        let mut wait_ms = i64::MAX;
        for voter in unacknowledged {
            let Some(node) = self.voter_node(voter) else { continue };
            let request = Request::EndQuorumEpoch(EndQuorumEpochRequest {
                leader_id,
                epoch,
                preferred_candidates: candidates.clone(),
                leader_endpoints: self.config.quorum.local_endpoints.clone(),
            });
            wait_ms = wait_ms.min(self.send(node, request, context).wait_ms);
        }
        if self.shutdown.is_some() {
            return Ok(wait_ms);
        }
        if remaining_ms == 0 {
            let next_epoch = epoch.checked_add(1).ok_or(TransitionError::LastEpoch)?;
            return self.become_unattached(next_epoch, None, context).map(|()| 0);
        }
        Ok(wait_ms.min(remaining_ms))
    }

    /// Records that a voter has responded to `BeginQuorumEpoch` or `EndQuorumEpoch`.
    pub(super) fn on_quorum_epoch_response(&mut self, voter: i32) {
        match self.quorum.state_mut() {
            EpochState::Leader(leader) => leader.acknowledged(voter),
            EpochState::Resigned(resigned) => resigned.acknowledge(voter),
            _ => {}
        }
    }

    pub(super) fn leader_mut(&mut self) -> Option<&mut Leader> {
        match self.quorum.state_mut() {
            EpochState::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// Like `leader_mut`, for a replica that must be the leader. A debug build asserts that it is.
    #[track_caller]
    pub(super) fn existing_leader_mut(&mut self) -> Option<&mut Leader> {
        debug_assert_eq!(self.role(), ReplicaRole::Leader);
        self.leader_mut()
    }

    /// Returns the `DescribeQuorum` response. `None` if this replica is not the leader: respond
    /// with `NOT_LEADER_OR_FOLLOWER` then.
    ///
    /// `timestamp` is the wall-clock time at `now`. O(voters + observers).
    pub fn describe_quorum(
        &self,
        version: DescribeVersion,
        now: Monotonic,
        timestamp: Timestamp,
    ) -> Option<QuorumDescription> {
        match self.quorum.state() {
            EpochState::Leader(leader) => Some(leader.describe_quorum(version, now, timestamp)),
            _ => None,
        }
    }
}

/// Whether the fetch may be delayed, since the response would contain nothing new (KIP-1166).
fn may_delay(request: &FetchRecordsRequest, body: &FetchResponseBody) -> bool {
    let has_new_high_watermark = match (request.high_watermark, body.high_watermark) {
        (KnownHighWatermark::Unsupported, _) | (_, None) => false,
        (KnownHighWatermark::Unknown, Some(_)) => true,
        (KnownHighWatermark::At(known), Some(high_watermark)) => known < high_watermark,
    };
    body.records.is_none()
        && request.max_wait_ms > 0
        && body.diverging.is_none()
        && body.snapshot.is_none()
        && !has_new_high_watermark
}
