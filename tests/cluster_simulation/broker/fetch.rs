//! Serves `Fetch` with `wire::dispatch`, from sessions that read only changed partitions (change
//! tracking).

use super::requests::Origin;
use super::{Broker, Bug, message_bugs};
use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::Context;
use crate::protocol::EncodedResponse;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::fetch::ContextKind;
use kafka_coordination::metadata::BrokerRegistration;
use kafka_coordination::wire::dispatch::{AvailableBytes, BatchRead, FetchCall, FetchExchange};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicIdPartition};
use kafka_protocol::messages::FetchRequest;

/// A fetch that is being served, or waits for records or for storage.
pub(super) struct DelayedFetch {
    origin: Origin,
    pub(super) exchange: FetchExchange,
    min_bytes: i32,
    /// The follower's id and broker epoch, until the first pass has ended.
    follower: Option<(i32, i64)>,
    /// The reads that have not ended, also those of earlier passes.
    slow_reads: Vec<SlowRead>,
}

struct SlowRead {
    ends_at: Monotonic,
    call: FetchCall,
    read: BatchRead,
    /// The log's leader epoch at the start.
    leader_epoch: Option<i32>,
}

impl DelayedFetch {
    fn next_deadline(&self) -> Monotonic {
        self.slow_reads.iter().map(|it| it.ends_at).fold(self.exchange.deadline(), Monotonic::min)
    }
}

pub(super) const fn partition_id(call: &FetchCall) -> TopicIdPartition {
    TopicIdPartition::new(call.topic_id(), call.partition().partition)
}

impl Broker {
    pub(super) fn serve_fetch(&mut self, origin: Origin, request: &FetchRequest, cx: &mut Context) {
        let context = origin.context(&self.loader);
        let exchange = FetchExchange::new(request, 0, &context, &mut self.fetch_sessions, cx.now);
        let state = &request.replica_state;
        let follower =
            exchange.is_from_follower().then_some((state.replica_id.0, state.replica_epoch));
        if let Some((broker, epoch)) = follower {
            let registered = self.loader.image().broker(broker).map(BrokerRegistration::epoch);
            cx.coverage.reach_if(registered > Some(epoch), RareState::FetchOfEarlierIncarnation);
        }
        let min_bytes = request.min_bytes;
        let mut fetch =
            DelayedFetch { origin, exchange, min_bytes, follower, slow_reads: Vec::new() };
        let (calls, _) = self.run_pass(&mut fetch, cx);
        let is_idle = calls == 0 && !fetch.exchange.is_ready(cx.now);
        cx.coverage.reach_if(is_idle && follower.is_some(), RareState::IdlePartitionSkipped);
        self.finish_or_delay(RequestId(cx.unique_id()), fetch, cx);
    }

    pub(super) fn fetch_deadlines(&self) -> impl Iterator<Item = Monotonic> {
        self.delayed_fetches.values().map(DelayedFetch::next_deadline)
    }

    /// Resumes one fetch that was woken, or whose time has come. Returns whether there was one.
    pub(super) fn resume_fetch(&mut self, cx: &mut Context) -> bool {
        let woken = self.fetch_sessions.poll_woken();
        if woken.is_some() && cx.has_bug(Bug::DelayedFetchIsNotWoken) {
            return true;
        }
        let mut due = self.delayed_fetches.iter().filter(|it| it.1.next_deadline() <= cx.now);
        let Some(id) = woken.or_else(|| due.next().map(|it| *it.0)) else { return false };
        let mut fetch = self.delayed_fetches.remove(&id).expect("only a waiting fetch is woken");
        let ended = fetch.slow_reads.iter().position(|it| it.ends_at <= cx.now);
        if let Some(index) = ended.filter(|_| woken.is_none()) {
            let SlowRead { call, read, leader_epoch, .. } = fetch.slow_reads.remove(index);
            let log = self.logs.get(&partition_id(&call));
            let has_changed = log.is_some_and(|log| log.leader_epoch() != leader_epoch);
            cx.coverage.reach_if(has_changed, RareState::LogChangedDuringRead);
            self.complete_read(&mut fetch.exchange, &call, read, cx);
            self.start_reads(&mut fetch, cx);
        } else {
            // This abandons the slow reads, whose results still reach the exchange.
            let expects_nothing = woken.is_none() && fetch.slow_reads.is_empty();
            fetch
                .exchange
                .read_again(&fetch.origin.context(&self.loader), &mut self.fetch_sessions);
            let (_, has_records) = self.run_pass(&mut fetch, cx);
            if has_records && expects_nothing && fetch.min_bytes == 1 {
                let detail = format!("broker {} has not woken {:?}", self.id, fetch.exchange);
                cx.checker.fail(Invariant::FetchWaitsUntilRecordsArrive, detail);
            }
        }
        self.finish_or_delay(id, fetch, cx);
        true
    }

    /// Reads the partitions of a fetch once. Returns their count, and whether any has records.
    fn run_pass(&mut self, fetch: &mut DelayedFetch, cx: &mut Context) -> (usize, bool) {
        let (mut calls, mut has_records) = (0, false);
        let follower = fetch.follower.take().filter(|_| cx.bug.is_some());
        while let Some(call) = fetch.exchange.next_call() {
            calls += 1;
            has_records |= match follower {
                Some(follower) => self.read_with_bugs(fetch, &call, follower, cx),
                None => self.read(fetch, &call, cx),
            };
        }
        self.start_reads(fetch, cx);
        fetch.exchange.end_pass_replicated(&mut self.replication, cx.now);
        (calls, has_records)
    }

    /// Starts to read one partition. Returns whether it has records for the fetch.
    pub(super) fn read(
        &mut self,
        fetch: &mut DelayedFetch,
        call: &FetchCall,
        cx: &mut Context,
    ) -> bool {
        let exchange = &mut fetch.exchange;
        let Some(log) = self.logs.get_mut(&partition_id(call)) else {
            exchange.fail(call, ErrorCode::NotLeaderOrFollower);
            return false;
        };
        let Some(read) = exchange.start_replicated(call, &mut self.replication, log, cx.now) else {
            return false;
        };
        cx.coverage.reach_if(log.leader_epoch().is_none(), RareState::ConsumerReadFromFollower);
        // A host may know the sizes or not, or read without them.
        if cx.rng.percent(10) {
            self.start_read(fetch, call, read, cx);
        } else if cx.rng.percent(20) {
            exchange.available(call, log, AvailableBytes::UNKNOWN);
        } else {
            exchange.available(call, log, self.disk.logs[&partition_id(call)].available(&read));
        }
        true
    }

    fn start_reads(&self, fetch: &mut DelayedFetch, cx: &mut Context) {
        while let Some((call, read)) = fetch.exchange.next_read(cx.now) {
            self.start_read(fetch, &call, read, cx);
        }
    }

    fn start_read(
        &self,
        fetch: &mut DelayedFetch,
        call: &FetchCall,
        read: BatchRead,
        cx: &mut Context,
    ) {
        let exchange = &mut fetch.exchange;
        let leader_epoch = self.logs.get(&partition_id(call)).and_then(PartitionLog::leader_epoch);
        let may_be_slow = cx.scenario.has_slow_reads && cx.injects_faults();
        if may_be_slow && cx.now < exchange.deadline() && cx.rng.percent(30) {
            let ends_at = cx.random_time(1, 200);
            fetch.slow_reads.push(SlowRead { ends_at, call: call.clone(), read, leader_epoch });
        } else {
            self.complete_read(exchange, call, read, cx);
        }
    }

    fn complete_read(
        &self,
        exchange: &mut FetchExchange,
        call: &FetchCall,
        read: BatchRead,
        cx: &mut Context,
    ) {
        let id = partition_id(call);
        let Some((log, storage)) = self.logs.get(&id).zip(self.disk.logs.get(&id)) else {
            return exchange.fail(call, ErrorCode::NotLeaderOrFollower);
        };
        // A host may apply the limits itself, or leave them all to the crate.
        if cx.rng.percent(50) {
            exchange.complete(call, log, [storage.read(read.offsets, read.max_bytes)]);
        } else {
            let batches = storage.batches_from(read.offsets.start).iter();
            exchange.complete(call, log, batches.map(|it| it.1.clone()));
        }
    }

    fn finish_or_delay(&mut self, id: RequestId, mut fetch: DelayedFetch, cx: &mut Context) {
        if !fetch.exchange.is_ready(cx.now) {
            if fetch.slow_reads.is_empty() {
                fetch.exchange.release_records();
            }
            // Most hosts wait for their reads first. The sessions then report what was missed.
            if fetch.slow_reads.is_empty() || cx.rng.percent(25) {
                self.fetch_sessions.watch(id, &fetch.exchange);
            } else {
                self.fetch_sessions.unwatch(id);
            }
            self.delayed_fetches.insert(id, fetch);
            return;
        }
        self.fetch_sessions.unwatch(id);
        let DelayedFetch { origin, exchange, .. } = fetch;
        let (context, is_from_follower) =
            (origin.context(&self.loader), exchange.is_from_follower());
        // A throttled response is empty, and the session reports its partitions in the next one.
        let throttle_time_ms = (cx.injects_faults() && cx.rng.percent(3)).into();
        let (sessions, random) = (&mut self.fetch_sessions, &mut cx.rng.0);
        let outcome = exchange.finish(&context, sessions, random, throttle_time_ms, cx.now);
        let has_no_session = outcome.without_records().session_id == 0 && throttle_time_ms == 0;
        cx.coverage.reach_if(outcome.kind() == ContextKind::Error, RareState::FetchSessionError);
        cx.coverage.reach_if(
            outcome.kind() == ContextKind::Full && has_no_session,
            RareState::FetchWithoutSession,
        );
        let bytes = outcome.encode().unwrap().concat().into();
        let response = EncodedResponse { request: origin.preamble, bytes };
        let bytes = message_bugs::fetch_response(response, is_from_follower, &self.disk, cx);
        self.respond_encoded(&origin, bytes, cx);
    }
}
