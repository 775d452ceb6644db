//! The follower: how a replica discovers its leader, fetches from it, and handles its responses.

use super::epoch_limit::EpochSource;
use super::mistakes::Call;
use super::{Context, Fatal, Replica};
use crate::error_code::ErrorCode;
use crate::events::debug;
use crate::kraft::effect::{ReplicaEffect, Reply};
use crate::kraft::epoch::{EpochState, Follower, ReplicaRole};
use crate::kraft::leader::end_quorum_backoff_ms;
use crate::kraft::log::OffsetAndEpoch;
use crate::kraft::message::{
    AddVoterRequest, Answer, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRecordsRequest,
    FetchSnapshotRequest, FetchedRecords, KnownHighWatermark, LogBatch, PartitionAnswer, Request,
    RequestHeader, UpdateVoterRequest,
};
use crate::kraft::voter_changes::Connection;
use crate::kraft::voters::{Endpoints, ReplicaKey};
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::vec::Vec;

/// The highest end offset of a snapshot that is fetched. No log grows that long, and half of the
/// offsets are left after it.
const MAX_SNAPSHOT_OFFSET: i64 = i64::MAX / 2;

impl Replica {
    /// Handles a `BeginQuorumEpoch`. The replica follows the sender. A running fetch timeout is not
    /// reset, because the request is not a fetch response.
    pub fn handle_begin_quorum_epoch(
        &mut self,
        id: RequestId,
        header: &RequestHeader<'_>,
        request: &BeginQuorumEpochRequest,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        self.run_handler(now, random, |replica, context| {
            if let Some(error) = replica.check_header(header) {
                replica.reply(id, Reply::BeginQuorumEpoch(Answer::failed(error)));
                return Ok(());
            }
            let BeginQuorumEpochRequest { leader_id, epoch, leader_endpoints, .. } = request;
            let mut error =
                replica.handle_leader_request(*leader_id, *epoch, leader_endpoints, context)?;
            if error.is_none() && !replica.is_addressed_to_local(request.voter) {
                error = Some(ErrorCode::InvalidVoterKey);
            }
            let response = replica.response(header, error.unwrap_or(ErrorCode::None), ());
            replica.reply(id, Reply::BeginQuorumEpoch(response));
            Ok(())
        });
    }

    /// Handles an `EndQuorumEpoch`. A follower starts an election, at once if it is the preferred
    /// successor, else after a backoff. It grants pre-votes from now on (KAFKA-20895).
    pub fn handle_end_quorum_epoch(
        &mut self,
        id: RequestId,
        header: &RequestHeader<'_>,
        request: &EndQuorumEpochRequest,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        self.run_handler(now, random, |replica, context| {
            if let Some(error) = replica.check_header(header) {
                replica.reply(id, Reply::EndQuorumEpoch(Answer::failed(error)));
                return Ok(());
            }
            let EndQuorumEpochRequest { leader_id, epoch, leader_endpoints, .. } = request;
            let error =
                replica.handle_leader_request(*leader_id, *epoch, leader_endpoints, context)?;
            if error.is_none() {
                let candidates = request.preferred_candidates.iter().copied();
                let backoff_ms = replica.config.quorum.local_key().map_or(0, |local| {
                    end_quorum_backoff_ms(local, candidates, replica.config.election_backoff_max_ms)
                });
                // The request is valid, so it comes from the known leader.
                match replica.quorum.state_mut() {
                    EpochState::Follower(follower) => {
                        follower.on_leader_resigned(backoff_ms, now);
                        replica.next_poll = Some(now);
                    }
                    EpochState::Prospective(state) => state.had_live_leader = false,
                    _ => {}
                }
            }
            let response = replica.response(header, error.unwrap_or(ErrorCode::None), ());
            replica.reply(id, Reply::EndQuorumEpoch(response));
            Ok(())
        });
    }

    /// Applies the leader and epoch of a `BeginQuorumEpoch` or `EndQuorumEpoch`. Returns the error
    /// code if the request is rejected, for example because it names this replica as leader or
    /// contradicts the known leader.
    ///
    /// `Deviation:` Kafka terminates on a request that names the receiver as leader, or that
    /// contradicts the known leader.
    fn handle_leader_request(
        &mut self,
        leader_id: i32,
        epoch: i32,
        endpoints: &Endpoints,
        context: &mut Context<'_>,
    ) -> Result<Option<ErrorCode>, Fatal> {
        if let Some(error) = self.check_sender(leader_id, epoch) {
            return Ok(Some(error));
        }
        self.check_leader_id(Some(leader_id), epoch, context.now);
        let names_local_replica = Some(leader_id) == self.config.quorum.local_id;
        if names_local_replica || self.contradicts_known_leader(Some(leader_id), epoch) {
            return Ok(Some(ErrorCode::InvalidRequest));
        }
        if !self.admit_epoch(epoch, EpochSource::Request, context.now) {
            return Ok(Some(ErrorCode::UnknownLeaderEpoch));
        }
        let endpoints = self.resolve_leader_endpoints(leader_id, endpoints);
        self.maybe_transition(Some(leader_id), epoch, endpoints, context)?;
        Ok(None)
    }

    /// Whether a message names a different leader for the current epoch than the known leader.
    pub(super) fn contradicts_known_leader(&self, leader_id: Option<i32>, epoch: i32) -> bool {
        let known_leader = self.leader_id();
        epoch == self.quorum.epoch()
            && leader_id.is_some_and(|leader_id| leader_id >= 0)
            && known_leader.is_some()
            && leader_id != known_leader
    }

    /// Returns the leader's endpoints from the message or, if it has none, from the latest voter
    /// set.
    pub(super) fn resolve_leader_endpoints(
        &self,
        leader_id: i32,
        message_endpoints: &Endpoints,
    ) -> Endpoints {
        if message_endpoints.is_empty() {
            self.control_log.voters().endpoints(leader_id)
        } else {
            message_endpoints.clone()
        }
    }

    /// Applies the leader and epoch of a message, if they are new. The caller has checked that the
    /// leader is not this replica, and does not contradict the known leader.
    pub(super) fn maybe_transition(
        &mut self,
        leader_id: Option<i32>,
        epoch: i32,
        endpoints: Endpoints,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        if epoch > self.quorum.epoch() {
            return match leader_id {
                Some(leader_id) if !endpoints.is_empty() => {
                    self.become_follower(epoch, leader_id, endpoints, context)
                }
                _ => self.become_unattached(epoch, leader_id, context),
            };
        }
        let Some(leader_id) = leader_id else { return Ok(()) };
        let known_leader = self.leader_id();
        if known_leader.is_none() {
            return self.on_leader_discovered(leader_id, endpoints, context);
        }
        let known_endpoints = self.quorum.state().leader_endpoints().map_or(0, Endpoints::len);
        if endpoints.len() > known_endpoints && known_leader != self.config.quorum.local_id {
            return self.become_follower(epoch, leader_id, endpoints, context);
        }
        Ok(())
    }

    /// Records the leader of the current epoch, which was unknown so far.
    pub(super) fn on_leader_discovered(
        &mut self,
        leader_id: i32,
        endpoints: Endpoints,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        if !endpoints.is_empty() {
            return self.become_follower(self.quorum.epoch(), leader_id, endpoints, context);
        }
        let (quorum, latest_voters) = self.prepare_transition();
        let entered = quorum.note_leader(leader_id, latest_voters, context.now)?;
        self.on_transition(entered, context);
        self.notify_leader_change();
        self.connections.reset_all();
        Ok(())
    }

    pub(super) fn become_follower(
        &mut self,
        epoch: i32,
        leader_id: i32,
        endpoints: Endpoints,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let (quorum, latest_voters) = self.prepare_transition();
        let now = context.now;
        let entered = quorum.become_follower(epoch, leader_id, endpoints, latest_voters, now)?;
        self.on_transition(entered, context);
        self.notify_leader_change();
        self.connections.reset_all();
        self.fail_delayed_fetches(ErrorCode::NotLeaderOrFollower);
        Ok(())
    }

    pub(super) fn follower_mut(&mut self) -> Option<&mut Follower> {
        match self.quorum.state_mut() {
            EpochState::Follower(follower) => Some(follower),
            _ => None,
        }
    }

    /// Like `follower_mut`, for a replica that must be a follower. A debug build asserts that it is.
    #[track_caller]
    pub(super) fn existing_follower_mut(&mut self) -> Option<&mut Follower> {
        debug_assert_eq!(self.role(), ReplicaRole::Follower);
        self.follower_mut()
    }

    /// Polls a follower that may start an election. Returns the milliseconds until the next poll.
    pub(super) fn poll_voter(&mut self, context: &mut Context<'_>) -> Result<i64, Fatal> {
        let now = context.now;
        debug_assert_eq!(self.role(), ReplicaRole::Follower);
        let EpochState::Follower(follower) = self.quorum.state() else { return Ok(i64::MAX) };
        let remaining_ms = follower.remaining_fetch_ms(now);
        if remaining_ms == 0 {
            // During a truncation or a snapshot installation, the log end offset and the voter set
            // are unknown.
            if self.pending_log_change.is_some() {
                return Ok(i64::MAX);
            }
            return self.become_prospective(context).map(|()| 0);
        }
        let wait_ms = if self.is_observer() {
            self.poll_observer(context)
        } else if follower.update_voter_due(now) {
            self.update_voter(context)
        } else {
            self.fetch_from_best_node(context)
        };
        Ok(wait_ms.min(remaining_ms))
    }

    /// Sends `UpdateRaftVoter` if the leader does not have this voter's current endpoints and
    /// versions, and fetches otherwise. Returns the milliseconds until the next poll.
    fn update_voter(&mut self, context: &mut Context<'_>) -> i64 {
        debug_assert_eq!(self.role(), ReplicaRole::Follower);
        let EpochState::Follower(follower) = self.quorum.state() else { return i64::MAX };
        let local = self.config.quorum.local_node();
        let needs_update = if self.control_log.kraft_version().is_reconfiguration_supported() {
            local.as_ref().is_some_and(|local| self.control_log.voters().voter_needs_update(local))
        } else {
            !follower.has_updated_leader()
        };
        let Some(local) = local.filter(|_| needs_update) else {
            if let Some(follower) = self.existing_follower_mut() {
                follower.restart_update_voter(context.now);
            }
            return self.fetch_from_best_node(context);
        };
        let request = Request::UpdateVoter(UpdateVoterRequest {
            leader_epoch: self.quorum.epoch(),
            voter: local.key,
            endpoints: local.endpoints,
            supported_versions: local.supported_versions,
        });
        self.send_voter_change(request, context)
    }

    /// Whether the replica adds itself to the voters while it is an observer.
    pub(super) fn may_auto_join(&self) -> bool {
        self.config.auto_join
            && self.config.may_vote()
            && self.control_log.kraft_version().is_reconfiguration_supported()
    }

    /// Polls a follower that is an observer. Returns the milliseconds until the next poll.
    pub(super) fn poll_observer(&mut self, context: &mut Context<'_>) -> i64 {
        debug_assert_eq!(self.role(), ReplicaRole::Follower);
        let EpochState::Follower(follower) = self.quorum.state() else { return i64::MAX };
        let is_join_due = self.may_auto_join() && follower.update_voter_due(context.now);
        let Some(local) = self.config.quorum.local_node().filter(|_| is_join_due) else {
            return self.fetch_from_best_node(context);
        };
        // This node id may still be a voter with another directory id. That voter has to be removed
        // first. Only the leader knows whether it still runs, and refuses then.
        let request = match self.control_log.voters().get(local.key.id) {
            Some(old) => Request::RemoveVoter(old.key),
            None => Request::AddVoter(AddVoterRequest {
                timeout_ms: i32::try_from(self.config.request_timeout_ms).unwrap_or(i32::MAX),
                voter: local.key,
                endpoints: local.endpoints,
            }),
        };
        self.send_voter_change(request, context)
    }

    /// Sends a voter change request to the leader. Sending it restarts the update-voter timer,
    /// which delays the next request.
    fn send_voter_change(&mut self, request: Request, context: &mut Context<'_>) -> i64 {
        // If the leader has no known address for this listener, discover it from a bootstrap
        // server.
        let Some(leader) = self.leader_node() else { return self.fetch_from_bootstrap(context) };
        let sent = self.send(leader, request, context);
        if sent.correlation.is_none() {
            return sent.wait_ms;
        }
        if let Some(follower) = self.existing_follower_mut() {
            follower.restart_update_voter(context.now);
        }
        // A fetch from another node may be in flight, and time out earlier.
        sent.wait_ms.min(self.connections.bootstrap_backoff_ms(context.now))
    }

    /// Fetches from the leader, or from a bootstrap server while the leader does not respond.
    /// Returns the milliseconds until the next fetch may be sent.
    fn fetch_from_best_node(&mut self, context: &mut Context<'_>) -> i64 {
        if !self.may_send_fetch() {
            return i64::MAX;
        }
        let Some(leader) = self.leader_node() else { return self.fetch_from_bootstrap(context) };
        if self.connections.has_timed_out(leader.id, context.now) {
            self.connections.reset(leader.id);
            return self.fetch_from_bootstrap(context);
        }
        if self.connections.is_backing_off(leader.id, context.now)
            || self.connections.has_searched_at_leader(context.now)
        {
            return self.fetch_from_bootstrap(context);
        }
        if self.connections.has_any_in_flight(context.now) {
            return self.connections.bootstrap_backoff_ms(context.now);
        }
        let request = match &self.snapshot_download {
            Some(download) => Request::FetchSnapshot(FetchSnapshotRequest {
                replica: self.local_replica_key(),
                leader_epoch: self.quorum.epoch(),
                snapshot: download.snapshot,
                position: download.position,
                max_bytes: self.config.fetch_snapshot_max_bytes,
            }),
            None => self.fetch_request(),
        };
        self.send(leader, request, context).wait_ms
    }

    /// Fetches from a bootstrap server, if no request is in flight. Returns the milliseconds until
    /// the next fetch may be sent.
    pub(super) fn fetch_from_bootstrap(&mut self, context: &mut Context<'_>) -> i64 {
        if !self.may_send_fetch() {
            return i64::MAX;
        }
        let (leader, now) = (self.leader_node(), context.now);
        match self.connections.find_ready_bootstrap_server(leader.as_ref(), now, context.random) {
            Some(node) => {
                let request = self.fetch_request();
                self.send(node, request, context).wait_ms
            }
            None => self.connections.bootstrap_backoff_ms(now),
        }
    }

    fn fetch_request(&self) -> Request {
        let high_watermark = self.quorum.state().high_watermark();
        Request::Fetch(FetchRecordsRequest {
            replica: self.local_replica_key(),
            leader_epoch: self.quorum.epoch(),
            log_end: self.log.end(),
            max_wait_ms: i32::try_from(self.config.fetch_max_wait_ms).unwrap_or(i32::MAX),
            max_bytes: self.config.fetch_max_bytes,
            high_watermark: high_watermark
                .map_or(KnownHighWatermark::Unknown, KnownHighWatermark::At),
        })
    }

    /// The replica key for this replica's `Fetch` and `FetchSnapshot` requests.
    fn local_replica_key(&self) -> ReplicaKey {
        let quorum = &self.config.quorum;
        ReplicaKey::new(quorum.local_id.unwrap_or(-1), quorum.local_directory_id)
    }

    /// Whether a fetch, which reports the log end offset to the leader, may be sent. No truncation
    /// or snapshot installation may be in progress, and a replica that may vote must have flushed
    /// its log.
    fn may_send_fetch(&self) -> bool {
        self.pending_log_change.is_none()
            && (!self.must_flush_fetched_records() || self.flushed_offset >= self.log.end_offset())
    }

    fn must_flush_fetched_records(&self) -> bool {
        self.config.can_become_voter || !self.is_observer()
    }

    pub(super) fn flush_fetched_records(&mut self) {
        if self.must_flush_fetched_records() {
            self.flush();
        }
    }

    /// Handles the leader's fetch response. Returns whether the connection is ready or backs off.
    pub(super) fn handle_fetch_response(
        &mut self,
        response: PartitionAnswer<FetchedRecords<Vec<LogBatch>>>,
        context: &mut Context<'_>,
    ) -> Result<Connection, Fatal> {
        let PartitionAnswer { error, leader_id, epoch, body: fetched } = response;
        if !error.is_none() || self.role() != ReplicaRole::Follower {
            return Ok(Connection::BackOff);
        }
        // A divergence from committed records is fatal, whichever leader reports it. A replica that
        // only waited would mix the two logs after the next election.
        let truncation = fetched.diverging.map(|end| self.truncation_offset(end)).transpose()?;
        // `Deviation:` Kafka stores the records of a second leader, which continue another log.
        if self.contradicts_known_leader(leader_id, epoch) {
            return Ok(Connection::BackOff);
        }
        let mut made_progress = true;
        if let Some(end_offset) = truncation {
            self.start_log_change(ReplicaEffect::Truncate { end_offset });
        } else if let Some(snapshot) = fetched.snapshot {
            // `Deviation:` Kafka accepts any id. The replica would restart in the snapshot's epoch,
            // and continue its log at the snapshot's offset.
            let is_valid = (0..=self.quorum.epoch()).contains(&snapshot.epoch)
                && (0..=MAX_SNAPSHOT_OFFSET).contains(&snapshot.offset);
            if !is_valid || !self.log.is_behind(snapshot) {
                return Ok(Connection::BackOff);
            }
            self.start_snapshot_download(snapshot);
        } else {
            let old_end_offset = self.log.end_offset();
            made_progress = self.append_fetched(fetched.records);
            // A leader starts its epoch with a record.
            let is_behind = fetched.high_watermark > Some(old_end_offset)
                || self.log.last_fetched_epoch() < self.quorum.epoch();
            if self.log.end_offset() > old_end_offset {
                self.host_calls.made(Call::ReadForReply);
            } else if !made_progress || is_behind {
                self.report_check.has_unusable_response = true;
            }
            if let Some(high_watermark) = fetched.high_watermark.filter(|offset| *offset >= 0) {
                self.commit_as_follower(high_watermark)?;
            }
            // Records fetched from another server may have brought the log up to the snapshot's end
            // offset. The snapshot must not replace the log in that case.
            if self.snapshot_download.is_some_and(|download| !self.log.is_behind(download.snapshot))
            {
                self.discard_snapshot_download();
            }
        }
        self.damage_check.is_caught_up =
            fetched.high_watermark.is_some_and(|offset| offset <= self.log.end_offset());
        if let Some(follower) = self.existing_follower_mut() {
            follower.fetch_succeeded(context.now);
        }
        Ok(if made_progress { Connection::Free } else { Connection::BackOff })
    }

    /// Appends whole batches in order, and stops at the first batch whose epoch is above the
    /// current epoch (KAFKA-18723). Returns `false` if there are batches and none was appended, so
    /// that the fetch is retried only after a backoff.
    fn append_fetched(&mut self, batches: Vec<LogBatch>) -> bool {
        let epoch = self.quorum.epoch();
        let (is_empty, old_end_offset) = (batches.is_empty(), self.log.end_offset());
        for batch in batches {
            let end_offset = self.log.end_offset();
            let is_contiguous = batch.base_offset == end_offset
                && batch.last_offset >= batch.base_offset
                && batch.last_offset < i64::MAX
                && batch.epoch >= self.log.last_fetched_epoch();
            // A batch that is not contiguous with the log is ignored, along with the remaining
            // batches.
            if !is_contiguous || batch.epoch > epoch || !self.record_appended_batch(&batch) {
                debug!(
                    base_offset = batch.base_offset,
                    epoch = batch.epoch,
                    end_offset,
                    "fetched batch ignored"
                );
                break;
            }
            self.push_effect(ReplicaEffect::Append(batch));
        }
        self.flush_fetched_records();
        is_empty || old_end_offset < self.log.end_offset()
    }

    /// The offset at which a log that diverges from the leader's must end. Fails if that would
    /// remove committed records.
    fn truncation_offset(&self, diverging: OffsetAndEpoch) -> Result<i64, Fatal> {
        let known_high_watermark = self.quorum.state().high_watermark();
        if let Some(high_watermark) = known_high_watermark.filter(|it| diverging.offset < *it) {
            return Err(Fatal::Diverged { offset: diverging.offset, high_watermark });
        }
        let end_offset = self.log.truncation_offset(diverging);
        let high_watermark = self.log.committed_offset();
        if end_offset < high_watermark {
            return Err(Fatal::Diverged { offset: end_offset, high_watermark });
        }
        Ok(end_offset)
    }

    /// Applies the leader's high watermark.
    pub(super) fn commit_as_follower(&mut self, high_watermark: i64) -> Result<(), Fatal> {
        let high_watermark = high_watermark.min(self.log.end_offset());
        let Some(follower) = self.follower_mut() else { return Ok(()) };
        // A high watermark below the known one is ignored.
        if follower.update_high_watermark(Some(high_watermark)) == Ok(true) {
            // A newly elected leader may report a lower high watermark than this replica knew in an
            // earlier role.
            if high_watermark >= self.log.high_watermark() {
                self.push_effect(ReplicaEffect::HighWatermark(high_watermark));
            }
            self.log.set_high_watermark(high_watermark);
        }
        self.notify_state_machine()
    }
}
