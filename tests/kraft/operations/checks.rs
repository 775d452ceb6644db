//! Executes a replica's effects, and checks its invariants.

use super::{Completion, Host, SentRequest, observe};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::message::{Answer, BatchContent, LogBatch, Node, Request};
use kafka_coordination::kraft::voters::Endpoints;
use kafka_coordination::kraft::{
    Correlation, ElectionState, Fatal, ReplicaEffect, ReplicaRole, Reply,
};

impl Host<'_> {
    pub(super) fn execute_effects(&mut self) {
        let max_effects = 100 + 4 * self.pending_requests.len() + self.disk.log.len();
        let mut data_batches = 0;
        for count in 0.. {
            let Some(effect) = self.replica.poll_effect() else { return };
            if let ReplicaEffect::Append(LogBatch { content: BatchContent::Records(_), .. }) =
                effect
            {
                // The last one was still open.
                assert!(data_batches <= self.config.max_batches, "too many batches have waited");
                data_batches += 1;
            }
            assert!(count < max_effects, "too many effects at once");
            self.execute_effect(effect);
        }
    }

    pub(super) fn execute_effect(&mut self, effect: ReplicaEffect) {
        self.effects.push(effect.clone());
        match effect {
            ReplicaEffect::Persist(persist) => {
                let before = self.disk.election.as_ref().map_or(0, ElectionState::epoch);
                assert!(persist.election.epoch() >= before, "the epoch went back");
                #[cfg(feature = "std")]
                {
                    let file = persist.election.to_file(persist.version);
                    let stored = ElectionState::from_file(file.as_bytes()).map(|it| it.leader_id());
                    assert_eq!(
                        stored,
                        Ok(persist.election.leader_id()),
                        "a restart misreads {file}"
                    );
                }
                self.disk.election = Some(persist.election);
            }
            ReplicaEffect::Send { correlation, to, request } => {
                self.check_request_sources(&to, &request);
                self.send(correlation, &to, request);
            }
            ReplicaEffect::Reply { request, reply } => {
                let received = self.pending_requests.remove(&request);
                self.check_reply_sources(&received.expect("a request has one response"), &reply);
                self.check_reply(&reply);
                self.check_response(reply);
            }
            ReplicaEffect::Append(batch) => {
                assert_eq!(batch.base_offset, self.disk.end_offset(), "a gap in the log");
                let last_epoch = self.disk.log.last().map_or(0, |batch| batch.epoch);
                assert!(
                    batch.epoch >= last_epoch && batch.epoch <= self.durable_epoch(),
                    "the batch's epoch is below the log's or above the durable epoch"
                );
                self.disk.log.push(batch);
            }
            ReplicaEffect::Flush { end_offset } => {
                self.completions.push_back(Completion::Flushed(end_offset));
            }
            ReplicaEffect::Truncate { end_offset } => {
                assert!(end_offset >= self.observed.high_watermark, "truncates committed data");
                self.completions.push_back(Completion::Truncated(end_offset));
            }
            ReplicaEffect::HighWatermark(offset) => {
                assert!(
                    offset >= self.reported_high_watermark,
                    "the high watermark went back: {offset} after {}",
                    self.reported_high_watermark
                );
                self.reported_high_watermark = offset;
            }
            ReplicaEffect::InstallSnapshot(id) => {
                self.completions.push_back(Completion::Installed(id));
            }
            ReplicaEffect::Deliver { from, to } => {
                assert!(
                    self.next_delivery_offset.is_none_or(|next| from == next) && from < to,
                    "a gap in the delivered offsets"
                );
                assert!(to <= self.replica.log().high_watermark(), "delivers uncommitted data");
                self.next_delivery_offset = Some(to);
                self.completions.push_back(Completion::Applied(to));
            }
            ReplicaEffect::LoadSnapshot(id) => {
                assert!(
                    self.next_delivery_offset.is_none_or(|next| next < id.offset),
                    "loads a snapshot of records that were already delivered"
                );
                self.next_delivery_offset = Some(id.offset);
                self.completions.push_back(Completion::Applied(id.offset));
            }
            ReplicaEffect::LeaderChanged { leader_id, epoch } => {
                assert!(
                    epoch >= self.notified.1,
                    "the state machine is notified of an earlier epoch"
                );
                self.notified = (leader_id, epoch);
            }
            ReplicaEffect::ShutdownCompleted { .. } => self.is_stopped = true,
            _ => {}
        }
    }

    pub(super) fn durable_epoch(&self) -> i32 {
        self.disk.election.as_ref().map_or(0, ElectionState::epoch)
    }

    pub(super) fn send(&mut self, correlation: Correlation, to: &Node, request: Request) {
        let epoch = match &request {
            Request::Vote(vote) => {
                let voted = self.disk.election.as_ref().and_then(ElectionState::voted_key);
                assert!(
                    vote.is_pre_vote || voted == Some(vote.candidate),
                    "the vote is not durable: {vote:?}"
                );
                vote.epoch
            }
            Request::Fetch(fetch) => fetch.leader_epoch,
            Request::FetchSnapshot(fetch) => fetch.leader_epoch,
            Request::BeginQuorumEpoch(begin) => begin.epoch,
            Request::EndQuorumEpoch(end) => end.epoch,
            _ => self.durable_epoch(),
        };
        assert!(epoch <= self.durable_epoch(), "the epoch is not durable: {request:?}");
        let generation = self.replica.inspect().generation();
        let timeout_ms = i64::from(self.config.request_timeout_ms);
        let now = self.now;
        let is_awaited = |(_, _, at, sent_generation): &SentRequest| {
            *sent_generation == generation && now.millis_since(*at) < timeout_ms && now >= *at
        };
        let (awaited, expired) = std::mem::take(&mut self.sent).into_iter().partition(is_awaited);
        let expired: Vec<_> = expired;
        self.sent = awaited;
        self.stale_requests.extend(expired);
        let is_fetch = |it: &Request| matches!(it, Request::Fetch(_) | Request::FetchSnapshot(_));
        let fetches = self.sent.iter().filter(|(_, sent, ..)| is_fetch(sent)).count();
        let has_one_fetch_at_most = fetches == 0 || !is_fetch(&request);
        assert!(has_one_fetch_at_most, "a second fetch, to {to:?}: {:?}", self.sent);
        self.sent.push((correlation, request, now, generation));
    }

    /// Checks that the epoch and the leader in a response are durable.
    pub(super) fn check_reply(&self, reply: &Reply) {
        fn epoch_and_leader<T>(response: &Answer<T>) -> Option<(i32, Option<i32>)> {
            response.partition.as_ref().map(|partition| (partition.epoch, partition.leader_id))
        }
        let epoch_and_leader = match reply {
            Reply::Vote(response) => epoch_and_leader(response),
            Reply::BeginQuorumEpoch(response) | Reply::EndQuorumEpoch(response) => {
                epoch_and_leader(response)
            }
            Reply::Fetch(response) => epoch_and_leader(response),
            Reply::FetchSnapshot(response) => epoch_and_leader(response),
            _ => None,
        };
        let disk = self.disk.election.as_ref();
        let durable = disk.map(|disk| (disk.epoch(), disk.leader_id()));
        // Of consecutive election states only the last is written. A single voter may enter and
        // leave a leaderless epoch in one call, so its response in that epoch follows the write of
        // a later epoch.
        let is_superseded =
            matches!(epoch_and_leader, Some((epoch, None)) if epoch < self.durable_epoch());
        assert!(
            epoch_and_leader.is_none() || epoch_and_leader == durable || is_superseded,
            "{reply:?}, and {disk:?} is durable"
        );
    }

    pub(super) fn check(&mut self) {
        let (replica, before) = (&self.replica, &self.observed);
        let (state, log) = (replica.inspect().state(), replica.log());
        let after = observe(replica);
        assert!(after.epoch >= before.epoch, "the epoch went back");
        assert!(after.epoch < i32::MAX / 8 * 7, "the epochs are almost used up");
        assert!(log.last_fetched_epoch() <= after.epoch, "the log is in a later epoch");
        let leads = matches!(state.kind(), ReplicaRole::Leader | ReplicaRole::Resigned);
        if after.epoch == before.epoch && after.transition_count != before.transition_count {
            assert!(
                before.leader_id.is_none() || after.leader_id == before.leader_id,
                "two leaders of an epoch"
            );
            assert!(
                before.voted.is_none() || after.voted == before.voted || leads,
                "two votes in an epoch"
            );
        }
        let durable = self.disk.election.as_ref().expect("persisted at startup");
        let election = state.election();
        let summary = |it: &ElectionState| (it.epoch(), it.leader_id(), it.voted_key());
        let is_same = summary(durable) == summary(&election);
        // The election state file of a leader that restarts as resigned may contain a vote.
        assert!(
            is_same || matches!(state, EpochState::Resigned(_)),
            "the durable election state differs from {election:?}"
        );
        match state {
            EpochState::Follower(follower) => {
                assert!(!follower.leader_endpoints().is_empty(), "no leader endpoints");
                let is_new = (after.epoch, after.leader_id) != (before.epoch, before.leader_id);
                if is_new && !self.offered_endpoints.is_empty() {
                    assert_eq!(follower.leader_endpoints(), &self.offered_endpoints);
                }
                assert_ne!(
                    Some(follower.leader_id()),
                    self.config.quorum.local_id,
                    "it follows itself"
                );
            }
            EpochState::Leader(leader) => {
                let start = leader.epoch_start_offset();
                assert!(
                    leader.high_watermark().is_none_or(|offset| offset > start),
                    "the high watermark is not above the epoch start offset"
                );
                assert_eq!(
                    log.last_fetched_epoch() == after.epoch,
                    log.end_offset() > start,
                    "the log ends in the leader's epoch from its first batch on: {log:?}"
                );
            }
            EpochState::Unattached(_) | EpochState::Candidate(_) => {
                assert!(
                    state.leader_endpoints().is_none_or(Endpoints::is_empty),
                    "knows the leader's endpoints but is not a follower"
                );
            }
            _ => {}
        }
        assert!(after.high_watermark >= before.high_watermark, "the high watermark went back");
        assert!(log.start_offset() <= log.high_watermark(), "log start offset > high watermark");
        assert!(log.high_watermark() <= log.end_offset(), "high watermark > log end offset");
        let is_log_change_pending = self.is_log_change_pending();
        if !is_log_change_pending && replica.fatal().is_none() {
            let disk_end = self.disk.end_offset();
            assert_eq!(log.end_offset(), disk_end, "{log:?} {:?}", self.disk.snapshots.keys());
        }
        // Before anything is read, the control log's next offset is -1.
        assert_eq!(
            replica.control_log().next_offset().max(0),
            log.end_offset(),
            "control records are not read to the end"
        );
        let on_disk = self.disk.control_log();
        let (voters, known) = (on_disk.voters(), replica.control_log().voters());
        assert!(
            voters == known || is_log_change_pending || replica.fatal().is_some(),
            "{known:?}, not {voters:?} of {:?} {:?} {log:?}",
            self.disk.log,
            self.disk.snapshots
        );
        match replica.fatal() {
            None | Some(Fatal::Diverged { .. } | Fatal::Unauthorised) => {}
            Some(other) => panic!("{other:?}"),
        }
        self.check_waits_for();
        self.check_election_timeout();
        self.is_stopped |= replica.fatal().is_some();
        self.observed = after;
    }

    /// Checks that a voter without a leader starts an election in time, however it became a voter.
    fn check_election_timeout(&self) {
        let state = self.replica.inspect().state();
        let remaining_ms = match state {
            _ if self.replica.is_observer() || self.replica.fatal().is_some() => return,
            EpochState::Unattached(it) => it.remaining_election_ms(self.now),
            EpochState::Prospective(it) => it.remaining_election_ms(self.now),
            EpochState::Candidate(it) => it.remaining_election_ms(self.now),
            EpochState::Resigned(it) => it.remaining_election_ms(self.now),
            _ => return,
        };
        let max_ms = 2 * i64::from(self.config.quorum.election_timeout_ms);
        assert!(remaining_ms <= max_ms, "a voter starts no election in time: {state:?}");
    }

    /// Checks that the replica waits only for effects that the host has polled and not reported.
    fn check_waits_for(&self) {
        for effect in self.replica.waits_for().filter(|_| self.replica.fatal().is_none()) {
            let completion = match effect {
                ReplicaEffect::Flush { end_offset } => Completion::Flushed(end_offset),
                ReplicaEffect::Truncate { end_offset } => Completion::Truncated(end_offset),
                ReplicaEffect::InstallSnapshot(id) => Completion::Installed(id),
                ReplicaEffect::Deliver { to, .. } => Completion::Applied(to),
                ReplicaEffect::LoadSnapshot(id) => Completion::Applied(id.offset),
                _ => panic!("{effect:?} has no completion"),
            };
            assert!(self.completions.contains(&completion), "it waits for {effect:?} in vain");
        }
    }

    /// Checks, after `handle_timeout`, that the replica owes nothing, whatever has failed before.
    pub(super) fn check_nothing_is_overdue(&self) {
        let (replica, log) = (&self.replica, self.replica.log());
        if self.has_clock_jumped || self.is_stopped || replica.fatal().is_some() {
            return;
        }
        for received in self.pending_requests.values() {
            assert!(received.deadline > self.now, "no response to {received:?}");
        }
        if let Some((epoch, offset, Some(deadline))) = self.last_append
            && (replica.role(), replica.epoch()) == (ReplicaRole::Leader, epoch)
        {
            assert!(deadline > self.now || offset < log.end_offset(), "{offset} is not written");
        }
        if self.completions.is_empty() && log.high_watermark() > log.start_offset() {
            // After a restart, a loaded snapshot may be ahead of the high watermark.
            assert!(self.next_delivery_offset >= Some(log.high_watermark()), "it is not delivered");
        }
        if !matches!(replica.role(), ReplicaRole::Leader | ReplicaRole::Resigned) {
            assert_eq!(self.notified, (replica.leader_id(), replica.epoch()), "it is not notified");
        }
    }

    /// Advances time, and checks that every pending request gets its response. A clock that has
    /// gone back is first reset to its maximum, because deadlines do not move back with it.
    pub(super) fn run_until_idle(&mut self) {
        self.now = self.now.max(self.max_time_seen);
        for _ in 0..4 {
            while !self.completions.is_empty() && !self.is_stopped {
                self.complete_operation();
                self.execute_effects();
                self.check();
            }
            if self.is_stopped || self.now.as_millis() > i64::MAX / 2 {
                break;
            }
            self.now = self.now.saturating_add(1 << 32);
            self.tick();
            self.check();
        }
        let is_aborted = self.replica.fatal().is_some() || self.now.as_millis() > i64::MAX / 2;
        assert!(
            is_aborted || self.pending_requests.is_empty(),
            "no response: {:?}",
            self.pending_requests
        );
    }
}
