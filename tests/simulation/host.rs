//! The host of a replica: it executes the replica's effects (sends, appends, flushes), and checks
//! its invariants.

use crate::buggy_replica;
use crate::cluster::Cluster;
use crate::coverage::{LeaderCase, Transition};
use crate::event::Event;
use crate::injected_bug::InjectedBug;
use crate::lasting_faults::NodeFault;
use crate::limits::{check_deadline, check_effect, check_idle_leader};
use crate::message::{inject_error, response};
use crate::node::{id, index_of, voter};
use crate::replica_invariants::{
    check_idle, check_invariants, check_leader_change, check_request, check_response,
    check_state_change, observable_state,
};
use crate::safety::SafetyChecker;
use crate::transitions::{self, State};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::message::{Answer, Request, Response};
use kafka_coordination::kraft::voters::Endpoints;
use kafka_coordination::kraft::{Replica, ReplicaEffect, ReplicaRole, Reply};
use kafka_coordination::{ErrorCode, RequestId};

/// The number of calls at one instant after which a replica counts as busy-looping.
const MAX_CALLS_PER_INSTANT: u32 = 200;

impl Cluster {
    /// Records a replica's transitions since the last call. Each transition must be legal, and the
    /// last must lead to the replica's current state.
    pub(crate) fn record_transitions(&mut self, index: usize) -> Result<Vec<State>, String> {
        let entered = transitions::take();
        let node = &mut self.nodes[index];
        let Some(replica) = &node.replica else { return Ok(entered) };
        let state = replica.inspect().state();
        let new_transitions = replica.inspect().generation() - node.transition_count;
        if usize::try_from(new_transitions) != Ok(entered.len()) {
            return Err(format!(
                "node {index} makes {new_transitions} transitions, and reports {entered:?}"
            ));
        }
        let is_observer = !node.is_voter();
        let was_observer = node.observed.as_ref().is_none_or(|observed| observed.is_observer);
        // The number of known leader endpoints, now and at the last check.
        let count = state.leader_endpoints().map_or(0, Endpoints::len);
        let count_before =
            node.observed.as_ref().map_or(0, |observed| observed.leader_endpoint_count);
        for to in &entered {
            let from = node.state;
            let transition = Transition::of(from, *to);
            let transition =
                transition.ok_or_else(|| format!("node {index} goes from {from:?} to {to:?}"))?;
            if transition.is_endpoint_update() && entered.len() == 1 && count <= count_before {
                return Err(format!("node {index} re-enters Follower with {count} endpoints"));
            }
            if !transition.only_records_vote() {
                node.in_flight.clear();
            }
            self.report.coverage.transition(transition, is_observer && was_observer);
            if to.role == ReplicaRole::Leader {
                node.prepared_appends.clear();
            }
            node.state = *to;
        }
        node.transition_count += new_transitions;
        let is_reported = State::of(state) == node.state;
        if !is_reported {
            return Err(format!("node {index} shows {state:?}, and reports {:?}", node.state));
        }
        Ok(entered)
    }

    /// Executes a replica's effects and handles its due timeouts, until the replica is idle or a
    /// slow write blocks it.
    pub(crate) fn execute_effects(&mut self, index: usize) -> Result<(), String> {
        for _ in 0..MAX_CALLS_PER_INSTANT {
            self.record_transitions(index)?;
            self.check_damage(index, None)?;
            while let Some(effect) =
                self.nodes[index].replica.as_mut().and_then(Replica::poll_effect)
            {
                let blocks_for_ms = self.blocking_time_ms(index, &effect);
                self.execute_effect(index, effect)?;
                if let Some(ms) = blocks_for_ms {
                    self.block(index, ms);
                    return Ok(());
                }
            }
            self.nodes[index].blocked_at = None;
            self.check_node(index)?;
            let keeps_leading = self.bug_of(index) == Some(InjectedBug::RemovedLeaderKeepsLeading)
                && buggy_replica::keeps_leading(&self.nodes[index]);
            let (now, node) = (self.now, &mut self.nodes[index]);
            let clock = node.clock(now);
            let Some(replica) = &mut node.replica else { return Ok(()) };
            let deadline = replica.next_deadline();
            if deadline.is_none_or(|deadline| deadline > clock) || keeps_leading {
                return self.on_idle(index);
            }
            replica.handle_timeout(&mut node.random, clock);
        }
        Err(format!("node {index} busy-loops"))
    }

    /// How long this effect blocks the node; `None` if it takes no time.
    fn blocking_time_ms(&mut self, index: usize, effect: &ReplicaEffect) -> Option<i64> {
        match (self.fault_of(index), effect) {
            (NodeFault::SlowPersist { ms, rate }, ReplicaEffect::Persist(_)) => {
                self.rng.chance(rate).then_some(ms)
            }
            (NodeFault::SlowFlush { ms, is_blocking: true }, ReplicaEffect::Flush { .. }) => {
                Some(ms)
            }
            _ => None,
        }
    }

    pub(crate) fn block(&mut self, index: usize, ms: i64) {
        let (now, node) = (self.now, &mut self.nodes[index]);
        let clock = node.clock(now);
        node.blocked_at.get_or_insert(clock);
        node.paused_until = now + ms;
        self.events.push(now + ms, Event::Unblock { node: index });
        self.trace_event(|_| format!("disk    node {index} is blocked for {ms} ms"));
    }

    /// Checks that polling an idle replica changes nothing before its deadline, and schedules a
    /// timer event for that deadline.
    fn on_idle(&mut self, index: usize) -> Result<(), String> {
        // The early poll reports a flush, which looks like a mistake while a slow one is outstanding.
        let has_slow_flush =
            matches!(self.fault_of(index), NodeFault::SlowFlush { .. } | NodeFault::HungFlush);
        let polls_early = self.rng.chance(100) && !has_slow_flush;
        let (now, node) = (self.now, &mut self.nodes[index]);
        let clock = node.clock(now);
        let Some(replica) = &mut node.replica else { return Ok(()) };
        let deadline = replica.next_deadline();
        // A replica sends `UpdateRaftVoter` only when another timer fires, as in Kafka.
        let may_send_update = match replica.inspect().state() {
            EpochState::Follower(follower) => follower.update_voter_due(clock),
            _ => false,
        };
        if polls_early && deadline.is_some() && !may_send_update {
            // A no-op input makes the replica re-evaluate all its timers.
            match replica.role() {
                ReplicaRole::Leader => replica.schedule_append(clock).expect("is the leader"),
                _ => replica.flushed(0, &mut node.random, clock),
            }
            replica.handle_timeout(&mut node.random, clock);
            let effect = replica.poll_effect();
            let after = replica.next_deadline();
            let is_early = after.is_some_and(|after| Some(after) < deadline);
            if effect.is_some() || is_early || !transitions::take().is_empty() {
                return Err(format!(
                    "node {index} is idle until {deadline:?}, but emits {effect:?}, due at {after:?}"
                ));
            }
        }
        let (node, replica) = (&self.nodes[index], self.nodes[index].replica.as_ref());
        check_idle(node, replica.expect("node is up"), clock)?;
        if self.bug.is_none() {
            check_idle_leader(node, clock)?;
        }
        self.check_damage(index, None)?;
        let Some(deadline) = deadline else { return Ok(()) };
        let at = node.simulation_time(deadline, now);
        let node = &mut self.nodes[index];
        if node.timer_at.is_none_or(|timer_at| timer_at > at || timer_at <= now) {
            node.timer_at = Some(at);
            self.events.push(at, Event::Timer { node: index });
        }
        Ok(())
    }

    fn check_node(&mut self, index: usize) -> Result<(), String> {
        let now = self.now;
        let persists_votes = self.bug != Some(InjectedBug::VoteNotPersisted);
        let clock = self.nodes[index].clock(now);
        if self.bug.is_none() {
            check_deadline(&mut self.nodes[index], clock)?;
        }
        let node = &self.nodes[index];
        check_invariants(node, &mut self.safety, persists_votes)?;
        let Some(replica) = &node.replica else { return Ok(()) };
        let observed = observable_state(node, replica, clock);
        check_state_change(node, &observed, self.input_kind)?;
        let state = observed.state;
        let before = self.nodes[index].observed.replace(observed);
        if before.is_some_and(|before| before.state == state) {
            return Ok(());
        }
        if state.role == ReplicaRole::Leader {
            self.safety.check_new_leader(&self.nodes[index])?;
        }
        self.trace_event(|cluster| format!("state   {}", cluster.describe(index)));
        Ok(())
    }

    pub(crate) fn execute_effect(
        &mut self,
        index: usize,
        effect: ReplicaEffect,
    ) -> Result<(), String> {
        let bug = self.bug_of(index);
        let disk_fails = !self.is_healed && self.rng.chance(self.scenario_config.disk_error_rate);
        let is_write = matches!(
            effect,
            ReplicaEffect::Persist(_)
                | ReplicaEffect::Append(_)
                | ReplicaEffect::Flush { .. }
                | ReplicaEffect::Truncate { .. }
        );
        if disk_fails && is_write {
            self.trace_event(|_| format!("disk    error at node {index}"));
            return self.crash(index);
        }
        let effect = match bug {
            Some(bug) => {
                let all_voters: Vec<_> =
                    (0..self.nodes.len()).map(|index| voter(index, 1)).collect();
                buggy_replica::rewrite_effect(bug, &mut self.nodes[index], &all_voters, effect)
            }
            None => effect,
        };
        let now = self.now;
        if let Some(lasting) = &mut self.lasting {
            lasting.requests.record(index, &effect, now)?;
        }
        // Timeouts run from the input that has caused the effect.
        let clock = self.nodes[index].blocked_at.unwrap_or_else(|| self.nodes[index].clock(now));
        if self.bug.is_none() {
            check_effect(&self.nodes[index], &effect, clock)?;
        }
        match effect {
            ReplicaEffect::Persist(persist) => {
                self.safety.on_election_persisted(&self.nodes[index], &persist)?;
                if bug != Some(InjectedBug::VoteNotPersisted)
                    || self.nodes[index].disk.election().is_none()
                {
                    self.nodes[index].disk.persist(&persist);
                }
            }
            ReplicaEffect::Send { correlation, to, request } => {
                let node = &mut self.nodes[index];
                if bug != Some(InjectedBug::VoteNotPersisted) {
                    check_request(node, &request)?;
                }
                node.timers.last_contact.insert(id(index_of(&to)), clock);
                // A resigned replica sends `EndQuorumEpoch` once more, and leaves the epoch in the
                // same call.
                let is_past_epoch = matches!(&request, Request::EndQuorumEpoch(end)
                    if end.epoch < node.state.epoch);
                if !is_past_epoch {
                    node.in_flight
                        .record_request(to.id, correlation, &request, clock, &node.config)
                        .map_err(|conflict| format!("node {index}: {conflict}"))?;
                }
                self.send(index, &to, correlation, request);
            }
            ReplicaEffect::Reply { request, reply } => self.reply(index, request, reply)?,
            ReplicaEffect::Append(batch) => self.append(index, batch)?,
            ReplicaEffect::Flush { end_offset } => {
                let at = match self.fault_of(index) {
                    NodeFault::HungFlush => return Ok(()),
                    NodeFault::SlowFlush { ms, .. } => now + ms,
                    _ => now + self.rng.millis(self.scenario_config.max_flush_ms),
                };
                let incarnation = self.nodes[index].incarnation;
                self.events.push(at, Event::Flushed { node: index, incarnation, end_offset });
            }
            ReplicaEffect::Truncate { end_offset } => self.truncate(index, end_offset)?,
            ReplicaEffect::HighWatermark(offset) => {
                SafetyChecker::check_majority_flushed(&self.nodes, &self.nodes[index], offset)?;
                self.report.commits += self.safety.on_high_watermark(&self.nodes[index], offset)?;
                self.update_progress_offset();
            }
            ReplicaEffect::OpenSnapshot(_) | ReplicaEffect::DropSnapshot => {
                self.nodes[index].snapshot_bytes_received = 0;
            }
            ReplicaEffect::WriteSnapshot(bytes) => {
                self.nodes[index].snapshot_bytes_received += bytes.len();
            }
            ReplicaEffect::InstallSnapshot(id) => self.install_snapshot(index, id)?,
            ReplicaEffect::Deliver { from, to } => self.deliver(index, from, to)?,
            ReplicaEffect::LoadSnapshot(id) => self.load_snapshot(index, id)?,
            ReplicaEffect::LeaderChanged { leader_id, epoch } => {
                check_leader_change(&self.nodes[index], leader_id, epoch)?;
                self.nodes[index].state_machine.leader = Some((leader_id, epoch));
            }
            ReplicaEffect::StartEpoch { .. } => {}
            ReplicaEffect::ShutdownCompleted { .. } => self.crash(index)?,
        }
        Ok(())
    }

    fn reply(&mut self, index: usize, id: RequestId, reply: Reply) -> Result<(), String> {
        let pending = self.nodes[index].pending_requests.remove(&id);
        let pending = pending.ok_or_else(|| {
            format!("node {index} responds to {id:?} twice, or without a request")
        })?;
        let (Some((from, correlation)), Some(request)) = (pending.sender, pending.request) else {
            return Ok(());
        };
        let bug = self.bug_of(index);
        let (node, max_batches) = (&self.nodes[index], self.scenario_config.max_fetched_batches);
        let mut result = response(node, &request, reply, bug, max_batches, &mut self.rng);
        if bug != Some(InjectedBug::VoteNotPersisted) {
            check_response(&self.nodes[index], &self.safety, &request, &result)?;
        }
        match &mut result {
            // Kafka cannot encode a partition's error in this response.
            Response::FetchSnapshot(answer) if node.behaves_like_kafka() => {
                let error = answer.partition.as_ref().map_or(ErrorCode::None, |it| it.error);
                if error == ErrorCode::SnapshotNotFound {
                    self.report.coverage.leader(LeaderCase::KafkaLacksSnapshot);
                }
                if !error.is_none() {
                    *answer = Answer::failed(ErrorCode::UnknownServerError);
                }
            }
            Response::UpdateVoter { error: ErrorCode::None, .. } => {
                self.report.coverage.leader(if pending.received_at == node.clock(self.now) {
                    LeaderCase::UpdateWithoutProbe
                } else {
                    LeaderCase::UpdateAfterProbe
                });
            }
            _ => {}
        }
        if !self.is_healed && self.rng.chance(self.scenario_config.response_error_rate) {
            inject_error(&mut result, &mut self.rng);
        }
        self.respond(index, from, correlation, &result);
        Ok(())
    }
}
