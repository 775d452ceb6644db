//! `Produce`. The `dispatch` module of `kafka_coordination` has its rules. This module adds the
//! locks, the memory limits and the waiting.

use super::{ResponseFaults, codec, error_codes};
use crate::access::{Requester, mute};
use crate::coordinator::Coordinators;
use crate::memory::codec::CodecMemory;
use crate::net::server::{ConnectionState, RequestOutcome};
use crate::net::{Deferred, Listener};
use crate::partition::{AppendResult, Replicas, ReplicationWait};
use crate::records::{Codec, ReservingCodec};
use crate::stats::{ClientStats, Stats};
use crate::tasks::poll_blocking_if_large;
use crate::topics::{MetadataCache, Topics};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::Preamble;
use kafka_coordination::wire::dispatch::{
    AppendCall, Call, CallId, Context, ProduceExchange, ProduceOutcome,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestHeader};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The parts of the broker that serve a `Produce` request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProduceHandler<'a> {
    pub(super) cache: &'a Arc<MetadataCache>,
    pub(super) replicas: &'a Replicas,
    pub(super) coordinators: &'a Coordinators,
    pub(super) stats: &'a Arc<Stats>,
    pub(super) decompression_permits: &'a Semaphore,
    pub(super) codec: Codec,
    pub(super) codec_memory: &'a CodecMemory,
    pub(super) faults: &'a Arc<ResponseFaults>,
    pub(super) has_files: bool,
    pub(super) shares_syncs: bool,
}

/// What builds the response to a request. It borrows nothing, so that the connection can go on.
#[derive(Debug)]
struct Responder {
    cache: Arc<MetadataCache>,
    stats: Arc<Stats>,
    faults: Arc<ResponseFaults>,
    client: Arc<ClientStats>,
    listener: Arc<Listener>,
    address: IpAddr,
    request: Preamble,
    throttle_time_ms: i32,
}

impl ProduceHandler<'_> {
    /// Serves a request. `cost` estimates the work, in bytes. If the request `needs_codec`, each
    /// batch holds a decompression permit while it is validated.
    pub(super) async fn handle(
        self,
        peer: &mut ConnectionState,
        requester: Requester<'_>,
        (preamble, header): (Preamble, &RequestHeader),
        request: ProduceRequest,
        cost: usize,
        needs_codec: bool,
    ) -> RequestOutcome {
        let (topics, mut waits, mut not_appended) = (self.cache.topics(), Vec::new(), 0);
        for data in &request.topic_data {
            not_appended += data.partition_data.len();
            let topic = topics.by_id_or_name(data.topic_id.into(), &data.name);
            self.stats.topics.of(topic).produces.add(data.partition_data.len());
        }
        let (has_response, mut sync_start) = (request.acks != 0, None);
        peer.has_used_no_acks |= !has_response;
        // All batches of a request share one `block_in_place`, which begins before any log is locked.
        let cost = if self.has_files { usize::MAX } else { cost };
        let appends = async {
            let mut exchange =
                peer.produce_order.begin(request, &requester.context(&topics, header));
            while let Some((id, call)) = exchange.next_call() {
                let reply = match call {
                    Call::Append(call) => {
                        let permits = self.decompression_permits;
                        let permit = if needs_codec { permits.acquire().await.ok() } else { None };
                        let result =
                            self.append(&topics, &peer.client, call, permit, &mut sync_start);
                        not_appended -= usize::from(result.appended.is_some());
                        waits.extend(result.replication_wait.map(|wait| (id, wait)));
                        result.reply
                    }
                    Call::Admission(call) => self.coordinators.verify(call).await,
                    _ => ErrorCode::UnknownServerError.into(),
                };
                exchange.complete(id, reply);
            }
            exchange
        };
        let mut exchange = poll_blocking_if_large(cost, appends).await;
        drop(topics);
        if !waits.is_empty() {
            // Follower fetches must not wait for memory that this request no longer needs.
            peer.release_records_memory();
        }
        // After a refusal the response may be large, or may have to close the connection before the
        // next request begins.
        let is_deferred = self.shares_syncs && !waits.is_empty() && not_appended == 0;
        if !is_deferred {
            await_commits(&mut exchange, &mut waits).await;
        }
        peer.produce_order.end(&mut exchange);
        let throttle_time_ms = requester.meter.record_produce(has_response);
        mute(peer, throttle_time_ms);
        let responder = Responder {
            cache: Arc::clone(self.cache),
            stats: Arc::clone(self.stats),
            faults: Arc::clone(self.faults),
            client: Arc::clone(&peer.client),
            listener: Arc::clone(&peer.listener),
            address: requester.address,
            request: preamble,
            throttle_time_ms,
        };
        if !is_deferred {
            return responder.respond(exchange);
        }
        let outcome = Box::pin(async move {
            await_commits(&mut exchange, &mut waits).await;
            responder.respond(exchange)
        });
        RequestOutcome::Deferred(Deferred { outcome, sync_start })
    }

    /// `sync_start` is lowered to the start of the fsync that the batch's log is in.
    fn append(
        self,
        topics: &Topics,
        client: &ClientStats,
        call: AppendCall,
        permit: Option<SemaphorePermit<'_>>,
        sync_start: &mut Option<Instant>,
    ) -> AppendResult {
        let Some((topic, Ok(partition))) =
            topics.by_id(call.topic_id()).map(|it| (it, it.partition(call.partition().partition)))
        else {
            let reply = ErrorCode::NotLeaderOrFollower.into();
            return AppendResult { reply, appended: None, bytes: 0, replication_wait: None };
        };
        let mut codec = ReservingCodec::new(self.codec, self.codec_memory);
        let prepared =
            call.validate_with(&topic.config.validator, self.replicas.timestamp(), &mut codec);
        drop(permit);
        let result = partition.append(prepared);
        if self.shares_syncs {
            *sync_start = partition.sync_start().into_iter().chain(*sync_start).min();
        }
        match &result.appended {
            Some(appended) if appended.is_duplicate => {
                self.stats.duplicates.add(1);
                client.duplicates.add(1);
            }
            Some(appended) => {
                let count = appended.offsets.clone().count();
                self.stats.records_appended.add(count);
                client.records_appended.add(count);
                let counters = self.stats.topics.of(Some(topic));
                counters.records_in.add(count);
                counters.bytes_in.add(result.bytes);
            }
            None => {}
        }
        result
    }
}

async fn await_commits(exchange: &mut ProduceExchange, waits: &mut Vec<(CallId, ReplicationWait)>) {
    for (id, wait) in waits.drain(..) {
        exchange.replicated(id, wait.outcome().await.0);
    }
}

impl Responder {
    fn respond(self, exchange: ProduceExchange) -> RequestOutcome {
        let topics = self.cache.topics();
        let header = RequestHeader::default().with_request_api_version(self.request.api_version);
        // The request is authorized already. The context only names the current leaders.
        let context = Context::new(&header, self.address, topics.image(), 0, 0)
            .with_leader_hints(topics.image(), &self.listener.name);
        let (response, must_close) = match exchange.into_response(&context, self.throttle_time_ms) {
            ProduceOutcome::Respond(response) => (response, false),
            ProduceOutcome::NoResponse => return RequestOutcome::NoResponse,
            ProduceOutcome::Close(response) => (response, true),
        };
        self.count_failures(&topics, &response);
        let response = response.into();
        self.stats.requests.add_errors(self.request.api_key, error_codes::of(&response));
        if must_close {
            return RequestOutcome::Close;
        }
        if self.faults.should_drop_response() {
            self.stats.responses_dropped.add(1);
            self.client.responses_dropped.add(1);
            return RequestOutcome::Disconnect;
        }
        codec::encode_throttled(self.request, &response)
    }

    fn count_failures(&self, topics: &Topics, response: &ProduceResponse) {
        for data in &response.responses {
            let failed = data.partition_responses.iter().filter(|it| it.error_code != 0).count();
            if failed > 0 {
                let topic = topics.by_id_or_name(data.topic_id.into(), &data.name);
                self.stats.topics.of(topic).failed_produces.add(failed);
            }
        }
    }
}
