//! Serves `Produce`, `Fetch` and `ListOffsets` with `wire::dispatch`: runs their calls, and keeps
//! the requests that wait.

use super::{Broker, Bug, InFlightRequest, Waiter, message_bugs};
use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::{Context, Reply, ReplyTo};
use crate::protocol::{EncodedRequest, EncodedResponse};
use crate::scenario::{LISTENER, SEGMENT_BYTES, TRANSACTION_PARTITIONS};
use bytes::{Bytes, BytesMut};
use kafka_coordination::broker::{AdmissionOutcome, LogValidator};
use kafka_coordination::fetch::ContextKind;
use kafka_coordination::metadata::{BrokerRegistration, MetadataLoader};
use kafka_coordination::wire::dispatch::{
    self, AdmissionCall, AppendCall, Call, CallId, Exchange, FetchCall, FetchExchange,
    ProduceExchange, ProduceOutcome,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicIdPartition};
use kafka_protocol::messages::{
    FetchRequest, ListOffsetsRequest, RequestHeader, RequestKind, ResponseKind,
};
use std::collections::BTreeMap;

/// The sender and the header of a request.
struct Origin {
    reply_to: ReplyTo,
    preamble: Preamble,
    header: RequestHeader,
}

/// A call of a `Produce` request.
#[derive(Clone, Copy)]
pub(super) struct ProduceCallId(RequestId, CallId);

/// The `Produce` requests that wait for a transaction verification or for replication.
#[derive(Default)]
pub(super) struct Produces {
    exchanges: BTreeMap<RequestId, (Origin, ProduceExchange)>,
    /// The verifications that wait for their backoff.
    retries: Vec<(Monotonic, ProduceCallId, AdmissionCall)>,
}

/// A fetch that is being served or waits in the purgatory.
pub(super) struct DelayedFetch {
    origin: Origin,
    exchange: FetchExchange,
    min_bytes: i32,
    /// The follower's id and broker epoch, until the first pass has ended.
    follower: Option<(i32, i64)>,
}

impl Origin {
    fn context<'a>(&'a self, loader: &'a MetadataLoader) -> dispatch::Context<'a> {
        let (address, image) = ([10, 0, 0, 1].into(), loader.image());
        dispatch::Context::new(&self.header, address, image, 1, TRANSACTION_PARTITIONS)
            .with_leader_hints(image, LISTENER)
    }
}

pub(super) fn encode(request: Preamble, response: impl Into<ResponseKind>) -> Bytes {
    let mut bytes = BytesMut::new();
    encode_response(request, &response.into(), &mut bytes).unwrap();
    bytes.freeze()
}

impl Broker {
    pub(super) fn serve_encoded(
        &mut self,
        reply_to: ReplyTo,
        EncodedRequest(bytes): EncodedRequest,
        cx: &mut Context,
    ) {
        let preamble = Preamble::read(&bytes).unwrap();
        let (header, mut request) = decode_request(bytes).unwrap();
        self.inject_request_bug(&mut request, cx);
        let origin = Origin { reply_to, preamble, header };
        match request {
            RequestKind::Produce(request) => {
                let exchange = ProduceExchange::new(request, &origin.context(&self.loader));
                let id = RequestId(cx.unique_id());
                self.produces.exchanges.insert(id, (origin, exchange));
                self.run_produce(id, cx);
            }
            RequestKind::Fetch(request) => self.serve_fetch(origin, &request, cx),
            RequestKind::ListOffsets(request) => self.serve_list_offsets(&origin, request, cx),
            other => panic!("{other:?}"),
        }
    }

    fn respond_encoded(&self, origin: &Origin, bytes: Bytes, cx: &mut Context) {
        let response = EncodedResponse { request: origin.preamble, bytes };
        self.respond(origin.reply_to, Ok(Reply::Encoded(response)), cx);
    }

    /// When a request next has to be [resumed](Self::resume_request).
    pub(super) fn request_deadlines(&self) -> impl Iterator<Item = Monotonic> {
        let fetches = self.delayed_fetches.values().map(|it| it.exchange.deadline());
        fetches.chain(self.produces.retries.iter().map(|it| it.0))
    }

    /// Resumes one request that was woken, or whose time has come. Returns whether there was one.
    pub(super) fn resume_request(&mut self, cx: &mut Context) -> bool {
        let is_due = |it: &(&RequestId, &DelayedFetch)| it.1.exchange.deadline() <= cx.now;
        if let Some(id) = self.fetch_sessions.poll_woken() {
            if !cx.has_bug(Bug::DelayedFetchIsNotWoken) {
                self.resume_fetch(id, true, cx);
            }
        } else if let Some((&id, _)) = self.delayed_fetches.iter().find(is_due) {
            self.resume_fetch(id, false, cx);
        } else if let Some(index) = self.produces.retries.iter().position(|it| it.0 <= cx.now) {
            let (_, id, call) = self.produces.retries.remove(index);
            self.verify(id, call, cx);
        } else {
            return false;
        }
        true
    }

    /// Starts the next calls of a `Produce` request, and responds if it is complete.
    fn run_produce(&mut self, id: RequestId, cx: &mut Context) {
        while let Some((call_id, call)) = self.produce_exchange(id).next_call() {
            let call_id = ProduceCallId(id, call_id);
            match call {
                Call::Append(call) => {
                    let reply = self.append(call_id, call, cx);
                    self.produce_exchange(id).complete(call_id.1, reply);
                }
                Call::Admission(call) => {
                    cx.coverage.reach_if(call.backoff_ms() > 0, RareState::VerificationRetried);
                    let at = cx.now.saturating_add(call.backoff_ms().into());
                    self.produces.retries.push((at, call_id, call));
                }
                other => panic!("{other:?}"),
            }
        }
        if !self.produce_exchange(id).is_complete() {
            return;
        }
        let (origin, exchange) = self.produces.exchanges.remove(&id).unwrap();
        match exchange.into_response(&origin.context(&self.loader), 0) {
            ProduceOutcome::Respond(response) => {
                self.respond_encoded(&origin, encode(origin.preamble, response), cx);
            }
            ProduceOutcome::NoResponse => {}
            ProduceOutcome::Close(_) => {
                self.respond(origin.reply_to, Err(ErrorCode::NetworkException), cx);
            }
        }
    }

    fn produce_exchange(&mut self, id: RequestId) -> &mut ProduceExchange {
        &mut self.produces.exchanges.get_mut(&id).unwrap().1
    }

    fn append(
        &mut self,
        call_id: ProduceCallId,
        call: AppendCall,
        cx: &mut Context,
    ) -> dispatch::Reply {
        // `max.message.bytes` is above `segment.bytes`, so that only the latter limits a batch.
        let mut validator = LogValidator::default();
        validator.max_message_bytes = 2 * SEGMENT_BYTES;
        let id = TopicIdPartition::new(call.topic_id(), call.partition().partition);
        let mut call = call.validate(&validator, cx.time(), &mut |_, _| None);
        let Some(log) = self.logs.get_mut(&id) else {
            return ErrorCode::NotLeaderOrFollower.into();
        };
        let (storage, request) = (self.disk.logs.get_mut(&id).unwrap(), RequestId(cx.unique_id()));
        call.begin_replicated(&self.replication, log, request);
        let appended = call.append(log, cx.time(), |batch| storage.push(batch.parts().concat()));
        let (reply, waits) = call.finish_replicated(&mut self.replication, log, cx.now);
        if waits {
            self.delay_write(request, Waiter::Produce(call_id), id, &appended.unwrap(), cx);
        }
        reply
    }

    /// Reports that an `acks=all` write is committed, or has failed.
    pub(super) fn complete_append(
        &mut self,
        id: ProduceCallId,
        error: ErrorCode,
        cx: &mut Context,
    ) {
        self.produce_exchange(id.0).replicated(id.1, error);
        self.run_produce(id.0, cx);
    }

    fn verify(&mut self, id: ProduceCallId, call: AdmissionCall, cx: &mut Context) {
        let (to, request) = self.verification_request(call.transactional_id(), call.admissions());
        self.send(to, request, InFlightRequest::ProduceVerification(id, call), cx);
    }

    pub(super) fn complete_verification(
        &mut self,
        id: ProduceCallId,
        call: AdmissionCall,
        outcome: AdmissionOutcome,
        cx: &mut Context,
    ) {
        let outcomes = vec![outcome; call.admissions().count()];
        self.produce_exchange(id.0).complete(id.1, call.finish_remote(outcomes));
        self.run_produce(id.0, cx);
    }

    fn serve_list_offsets(
        &mut self,
        origin: &Origin,
        request: ListOffsetsRequest,
        cx: &mut Context,
    ) {
        let context = origin.context(&self.loader);
        let mut exchange = Exchange::list_offsets(request, &context);
        while let Some((call_id, call)) = exchange.next_call() {
            let Call::ListOffsets(call) = call else { panic!("{call:?}") };
            let id = TopicIdPartition::new(call.topic_id(), call.partition().partition);
            let Some(log) = self.logs.get_mut(&id) else {
                exchange.complete(call_id, ErrorCode::NotLeaderOrFollower.into());
                continue;
            };
            let found = call.search().and_then(|it| self.disk.logs[&id].search(it));
            exchange.complete(call_id, call.finish_replicated(&self.replication, log, found));
        }
        let response = exchange.into_response(&context);
        self.respond_encoded(origin, encode(origin.preamble, response), cx);
    }

    fn serve_fetch(&mut self, origin: Origin, request: &FetchRequest, cx: &mut Context) {
        let context = origin.context(&self.loader);
        let exchange = FetchExchange::new(request, 0, &context, &mut self.fetch_sessions, cx.now);
        let state = &request.replica_state;
        let follower =
            exchange.is_from_follower().then_some((state.replica_id.0, state.replica_epoch));
        if let Some((broker, epoch)) = follower {
            let registered = self.loader.image().broker(broker).map(BrokerRegistration::epoch);
            cx.coverage.reach_if(registered > Some(epoch), RareState::FetchOfEarlierIncarnation);
        }
        let mut fetch = DelayedFetch { origin, exchange, min_bytes: request.min_bytes, follower };
        let (calls, _) = self.run_pass(&mut fetch, cx);
        let is_idle = calls == 0 && !fetch.exchange.is_ready(cx.now);
        cx.coverage.reach_if(is_idle && follower.is_some(), RareState::IdlePartitionSkipped);
        self.finish_or_delay(RequestId(cx.unique_id()), fetch, cx);
    }

    fn resume_fetch(&mut self, id: RequestId, is_woken: bool, cx: &mut Context) {
        let mut fetch = self.delayed_fetches.remove(&id).expect("only a waiting fetch is woken");
        fetch.exchange.read_again(&fetch.origin.context(&self.loader), &mut self.fetch_sessions);
        let (_, has_records) = self.run_pass(&mut fetch, cx);
        if has_records && !is_woken && fetch.min_bytes == 1 {
            let detail = format!("broker {} has not woken {:?}", self.id, fetch.exchange);
            cx.checker.fail(Invariant::FetchWaitsUntilRecordsArrive, detail);
        }
        self.finish_or_delay(id, fetch, cx);
    }

    /// Reads the partitions of a fetch once. Returns their count, and whether any has records.
    fn run_pass(&mut self, fetch: &mut DelayedFetch, cx: &mut Context) -> (usize, bool) {
        let (mut calls, mut has_records) = (0, false);
        let follower = fetch.follower.take().filter(|_| cx.bug.is_some());
        while let Some(call) = fetch.exchange.next_call() {
            calls += 1;
            has_records |= match follower {
                Some(follower) => self.read_with_bugs(&mut fetch.exchange, &call, follower, cx),
                None => self.read(&mut fetch.exchange, &call, cx),
            };
        }
        fetch.exchange.end_pass_replicated(&mut self.replication, cx.now);
        (calls, has_records)
    }

    /// Reads one partition. Returns whether it has records for the fetch.
    pub(super) fn read(
        &mut self,
        exchange: &mut FetchExchange,
        call: &FetchCall,
        cx: &mut Context,
    ) -> bool {
        let id = TopicIdPartition::new(call.topic_id(), call.partition().partition);
        let Some(log) = self.logs.get_mut(&id) else {
            exchange.fail(call, ErrorCode::NotLeaderOrFollower);
            return false;
        };
        let Some(read) = exchange.start_replicated(call, &mut self.replication, log, cx.now) else {
            return false;
        };
        cx.coverage.reach_if(log.leader_epoch().is_none(), RareState::ConsumerReadFromFollower);
        // A host may apply the limits itself, or leave them all to the crate.
        let storage = &self.disk.logs[&id];
        if cx.rng.percent(50) {
            exchange.complete(call, log, [storage.read(read.offsets, read.max_bytes)]);
        } else {
            let batches = storage.batches_from(read.offsets.start).iter();
            exchange.complete(call, log, batches.map(|it| it.1.clone()));
        }
        true
    }

    fn finish_or_delay(&mut self, id: RequestId, fetch: DelayedFetch, cx: &mut Context) {
        if !fetch.exchange.is_ready(cx.now) {
            self.fetch_sessions.watch(id, &fetch.exchange);
            self.delayed_fetches.insert(id, fetch);
            return;
        }
        self.fetch_sessions.unwatch(id);
        let DelayedFetch { origin, exchange, .. } = fetch;
        let (context, is_from_follower) =
            (origin.context(&self.loader), exchange.is_from_follower());
        let outcome = exchange.finish(&context, &mut self.fetch_sessions, &mut cx.rng.0, 0, cx.now);
        cx.coverage.reach_if(outcome.kind() == ContextKind::Error, RareState::FetchSessionError);
        cx.coverage.reach_if(
            outcome.kind() == ContextKind::Full && outcome.without_records().session_id == 0,
            RareState::FetchWithoutSession,
        );
        let bytes = outcome.encode().unwrap().concat().into();
        let response = EncodedResponse { request: origin.preamble, bytes };
        let bytes = message_bugs::fetch_response(response, is_from_follower, &self.disk, cx);
        self.respond_encoded(&origin, bytes, cx);
    }
}
