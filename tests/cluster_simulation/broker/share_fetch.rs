//! Serves `ShareFetch` and `ShareAcknowledge` with `wire::dispatch`, and reports what the broker
//! does to the [`ShareLedger`](crate::share_ledger::ShareLedger).

use super::requests::Origin;
use super::share_state::Caller;
use super::{Broker, Bug, InFlightRequest};
use crate::checker::{Checker, Invariant};
use crate::coverage::RareState;
use crate::network::{Context, ReplyTo, Response};
use crate::protocol::{self, EncodedRequest, EncodedResponse, check_error_code, whole_batches};
use crate::scenario::{DEAD_LETTER_TOPIC, DELIVERY_LIMIT, RECORD_LOCK_MS, topic_name};
use crate::share_ledger::Moment;
use crate::storage::BatchId;
use kafka_coordination::broker::{Replication, ShareState, ShareStateCall, ShareStateOperation};
use kafka_coordination::metadata::{MetadataImage as _, MetadataLoader, TopicView};
use kafka_coordination::wire::dispatch::{
    BatchRead, DeadLetters, ShareEffect, ShareEnv, ShareManagerConfig, ShareOffsetReset,
    ShareOutcome, SharePartitionConfig, SharePartitionManager, ShareRead,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicIdPartition};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use std::collections::BTreeMap;

pub(super) struct SharePartitions {
    manager: SharePartitionManager,
    requests: BTreeMap<RequestId, ShareRequest>,
    /// The member that uses each connection.
    members: BTreeMap<u64, String>,
    /// What waits for storage or for a backoff.
    delayed: Vec<(Monotonic, Delayed)>,
}

struct ShareRequest {
    origin: Origin,
    member: String,
    received: Moment,
    acknowledgements: Vec<(TopicIdPartition, i64, i8)>,
    /// When its last read completed. That is when a fetch acquires its records.
    last_read: Option<Moment>,
    /// The leader epochs that the broker knew then.
    leader_epochs: BTreeMap<TopicIdPartition, i32>,
}

enum Delayed {
    /// A read, whose storage has yet to return these batches.
    Batches(RequestId, ShareRead, BatchRead),
    DeadLetters(DeadLetters),
}

impl SharePartitions {
    pub(super) fn new() -> Self {
        let mut manager = SharePartitionManager::new(ShareManagerConfig::default());
        manager.set_share_version(2);
        let (requests, members, delayed) = Default::default();
        Self { manager, requests, members, delayed }
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Monotonic> {
        self.delayed.iter().map(|it| it.0).chain(self.manager.next_deadline())
    }
}

struct Env<'a> {
    cx: &'a Context,
    replication: &'a Replication,
    loader: &'a MetadataLoader,
}

impl ShareEnv for Env<'_> {
    fn now(&self) -> Monotonic {
        self.cx.now
    }

    fn time(&self) -> Timestamp {
        self.cx.time()
    }

    fn leader_epoch(&self, id: TopicIdPartition) -> Result<i32, ErrorCode> {
        match self.replication.manager().find(id) {
            Some(replica) if replica.is_leader() => Ok(replica.leader_epoch()),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    fn group_config(&self, _: &str) -> SharePartitionConfig {
        let (cx, shares) = (self.cx, self.cx.scenario.shares.unwrap());
        let mut config = SharePartitionConfig::default();
        config.lock_duration_ms =
            RECORD_LOCK_MS / if cx.has_bug(Bug::LockEndsEarly) { 2 } else { 1 };
        config.delivery_count_limit = DELIVERY_LIMIT;
        config.max_record_locks = shares.max_record_locks;
        config.offset_reset = ShareOffsetReset::Earliest;
        config.read_committed = !cx.has_bug(Bug::ShareFetchIgnoresIsolationLevel);
        config.dead_letter_topic =
            shares.has_dead_letter_queue.then(|| topic_name(DEAD_LETTER_TOPIC).into());
        config.dead_letter_copy_record = true;
        config
    }

    fn dead_letter_topic(&self, name: &str) -> Option<(TopicView<'_>, usize)> {
        Some((self.loader.image().topic_by_name(name)?, 1_000))
    }
}

/// Lists the acknowledgements of either request, one for each offset.
macro_rules! acknowledgements {
    ($request:expr) => {{
        let mut found = Vec::new();
        for topic in &$request.topics {
            for partition in &topic.partitions {
                let id = TopicIdPartition::new(topic.topic_id.into(), partition.partition_index);
                for batch in &partition.acknowledgement_batches {
                    let types = batch.acknowledge_types.iter().cycle();
                    let each = (batch.first_offset..=batch.last_offset).zip(types);
                    found.extend(each.map(|(offset, kind)| (id, offset, *kind)));
                }
            }
        }
        (found, $request.member_id.as_deref().unwrap().to_string(), $request.share_session_epoch)
    }};
}

impl Broker {
    pub(super) fn with_manager<T>(
        &mut self,
        cx: &Context,
        call: impl FnOnce(&mut SharePartitionManager, &dyn ShareEnv) -> T,
    ) -> T {
        let env = Env { cx, replication: &self.replication, loader: &self.loader };
        call(&mut self.share_partitions.manager, &env)
    }

    pub(super) const fn moment(&self, cx: &mut Context) -> Moment {
        Moment { broker: self.id, now: cx.now, sequence: cx.unique_id() }
    }

    pub(super) fn serve_share(
        &mut self,
        reply_to: ReplyTo,
        connection: u64,
        request: EncodedRequest,
        cx: &mut Context,
    ) {
        let (origin, request) = Origin::decode(reply_to, request);
        let (id, received) = (RequestId(cx.unique_id()), self.moment(cx));
        let env = &Env { cx, replication: &self.replication, loader: &self.loader };
        let (manager, context) = (&mut self.share_partitions.manager, origin.context(&self.loader));
        let (acknowledgements, member, epoch) = match &request {
            RequestKind::ShareFetch(request) => {
                manager.fetch(id, connection, request, &context, env);
                acknowledgements!(request)
            }
            RequestKind::ShareAcknowledge(request) => {
                manager.acknowledge(id, request, &context, env);
                acknowledgements!(request)
            }
            other => panic!("{other:?}"),
        };
        for acknowledgement in &acknowledgements {
            cx.checker.shares.acknowledging(*acknowledgement, &member, received);
        }
        if epoch == -1 {
            cx.checker.shares.closing(member.clone(), received);
        }
        self.share_partitions.members.insert(connection, member.clone());
        let request = ShareRequest {
            origin,
            member,
            received,
            acknowledgements,
            last_read: None,
            leader_epochs: BTreeMap::new(),
        };
        self.share_partitions.requests.insert(id, request);
    }

    pub(super) fn disconnect(&mut self, connection: u64, cx: &mut Context) {
        if let Some(member) = self.share_partitions.members.remove(&connection) {
            let at = self.moment(cx);
            cx.checker.shares.disconnected(member, at);
        }
        self.with_manager(cx, |it, env| it.disconnected(connection, env));
    }

    /// Executes one effect of the manager, or resumes one. Returns whether there was one.
    pub(super) fn poll_share_partitions(&mut self, cx: &mut Context) -> bool {
        match self.with_manager(cx, |it, env| it.poll(env)) {
            Some(ShareEffect::Respond(id, outcome)) => self.respond_share(id, outcome, cx),
            Some(ShareEffect::Read(id, read)) => self.run_share_read(id, read, cx),
            Some(ShareEffect::State(call)) => self.call_persister(call, cx),
            Some(ShareEffect::ListOffsets(id, call)) => {
                let reply = self.list_offset(call);
                self.with_manager(cx, |it, env| it.offset_listed(id, reply, env));
            }
            Some(ShareEffect::DeadLetter(letters)) => {
                let at = cx.now.saturating_add(letters.backoff_ms().into());
                self.share_partitions.delayed.push((at, Delayed::DeadLetters(letters)));
            }
            None => {
                let delayed = &mut self.share_partitions.delayed;
                let Some(due) = delayed.iter().position(|it| it.0 <= cx.now) else { return false };
                match delayed.remove(due).1 {
                    Delayed::Batches(id, mut read, batches) => {
                        self.complete_share_read(&mut read, batches);
                        self.run_share_read(id, read, cx);
                    }
                    Delayed::DeadLetters(letters) => self.produce_dead_letters(letters, cx),
                }
            }
        }
        true
    }

    fn run_share_read(&mut self, id: RequestId, mut read: ShareRead, cx: &mut Context) {
        while let Some(partition) = read.partition() {
            let Some(log) = self.logs.get_mut(&partition) else {
                read.fail(ErrorCode::NotLeaderOrFollower);
                continue;
            };
            let Some(batches) = read.start_replicated(&self.replication, log) else { continue };
            if !read.needs_batches(|| self.disk.logs[&partition].available(&batches).total) {
                continue;
            }
            if cx.scenario.has_slow_reads && cx.injects_faults() && cx.rng.percent(30) {
                let delayed = (cx.random_time(1, 200), Delayed::Batches(id, read, batches));
                return self.share_partitions.delayed.push(delayed);
            }
            self.complete_share_read(&mut read, batches);
        }
        let at = self.moment(cx);
        if let Some(request) = self.share_partitions.requests.get_mut(&id) {
            request.last_read = Some(at);
            let replicas = self.replication.manager().partitions();
            request.leader_epochs = replicas.map(|it| (it.id(), it.leader_epoch())).collect();
        }
        self.with_manager(cx, |it, env| it.read_completed(read, env));
    }

    fn complete_share_read(&self, read: &mut ShareRead, batches: BatchRead) {
        let id = read.partition().unwrap();
        match self.logs.get(&id).zip(self.disk.logs.get(&id)) {
            Some((log, it)) => read.complete(log, [it.read(batches.offsets, batches.max_bytes)]),
            None => read.fail(ErrorCode::NotLeaderOrFollower),
        }
    }

    fn call_persister(&mut self, call: ShareStateCall, cx: &mut Context) {
        self.check_local_replicas(cx);
        let (at, request) = (self.moment(cx), call.request());
        let is_write = request.operation == ShareStateOperation::Write;
        for (id, state) in &request.partitions {
            if is_write {
                cx.checker.check_shares(*id, |shares, log| shares.writing(*id, state, at, log));
            } else {
                cx.checker.shares.loading(*id, state.leader_epoch, at);
            }
        }
        if is_write && cx.has_bug(Bug::AcceptanceIsConfirmedBeforeWrite) {
            let result = call.clone().complete(std::iter::repeat(Ok(ShareState::default())));
            self.with_manager(cx, |it, env| it.state_completed(result, env));
            return self.share_state.call(call, Caller::Nobody, cx);
        }
        self.share_state.call(call.clone(), Caller::Partitions(call), cx);
    }

    fn produce_dead_letters(&mut self, mut letters: DeadLetters, cx: &mut Context) {
        let source = letters.source().and_then(|id| {
            let read = letters.source_read(self.logs.get(&id)?)?;
            Some(self.disk.logs[&id].read(read.offsets, read.max_bytes))
        });
        let request =
            protocol::encode(letters.request(source, &mut |_, _| None, cx.time()), 13, cx);
        let to = self.leader_of(letters.destination());
        self.send(to, request, InFlightRequest::DeadLetters(letters.into()), cx);
    }

    pub(super) fn receive_dead_letters(
        &mut self,
        letters: DeadLetters,
        response: Response,
        cx: &mut Context,
    ) {
        let result = protocol::decode(response, cx).and_then(|response| {
            let ResponseKind::Produce(response) = response else { panic!("{response:?}") };
            check_error_code(response.responses[0].partition_responses[0].error_code)
        });
        assert!(result.err().is_none_or(ErrorCode::is_retriable), "{result:?} for {letters:?}");
        cx.coverage.reach_if(result.is_ok(), RareState::RecordDeadLettered);
        self.with_manager(cx, |it, env| it.dead_letters_produced(letters, result, env));
    }

    fn respond_share(&mut self, id: RequestId, outcome: ShareOutcome, cx: &mut Context) {
        self.check_local_replicas(cx);
        let request = self.share_partitions.requests.remove(&id).expect("one response");
        let origin = &request.origin;
        let bytes = outcome.encode(&origin.context(&self.loader), 0).unwrap().concat().into();
        let response = EncodedResponse { request: origin.preamble, bytes };
        let mut confirmed = Vec::new();
        // The client reports a response that cannot be decoded.
        match response.decode() {
            Ok(ResponseKind::ShareFetch(response)) => {
                for topic in &response.responses {
                    for data in &topic.partitions {
                        let id = TopicIdPartition::new(topic.topic_id.into(), data.partition_index);
                        confirmed.extend((data.acknowledge_error_code == 0).then_some(id));
                        check_delivery(id, data, &request, &mut cx.checker);
                    }
                }
            }
            Ok(ResponseKind::ShareAcknowledge(response)) => {
                for topic in &response.responses {
                    let indexes = topic.partitions.iter().filter(|it| it.error_code == 0);
                    let id = |index| TopicIdPartition::new(topic.topic_id.into(), index);
                    confirmed.extend(indexes.map(|it| id(it.partition_index)));
                }
            }
            _ => {}
        }
        let at = self.moment(cx);
        for it in request.acknowledgements.iter().filter(|it| confirmed.contains(&it.0)) {
            let is_deleted = it.1 < cx.checker.log(it.0).start_offset;
            cx.checker.shares.confirmed(*it, &request.member, (request.received, at), is_deleted);
        }
        self.respond_encoded(origin, response.bytes, cx);
    }
}

/// Checks that the response has the committed batch of each acquired offset, and that the member
/// may have the offset.
fn check_delivery(
    id: TopicIdPartition,
    data: &PartitionData,
    request: &ShareRequest,
    checker: &mut Checker,
) {
    let records = data.records.as_deref().unwrap_or(&[]);
    let batches: Vec<_> = whole_batches(records).map(|batch| BatchId::of(&batch)).collect();
    for range in &data.acquired_records {
        let at = request.last_read.expect("records are read before they are acquired");
        let acquired = (at, request.leader_epochs[&id]);
        for offset in range.first_offset..=range.last_offset {
            checker.check_log(Invariant::ConsumerReadsCommittedLog, id, false, |log| {
                let is_sent = log.batch_at(offset).is_some_and(|it| batches.contains(&it));
                if is_sent { Ok(()) } else { Err(format!("{offset} is not in {batches:?}")) }
            });
            checker.check_shares(id, |it, log| {
                it.delivered((id, offset), &request.member, acquired, log)
            });
        }
    }
}
