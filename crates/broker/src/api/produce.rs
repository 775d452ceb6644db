//! `Produce`. The `dispatch` module of `kafka_coordination` has its rules. This module adds the
//! locks, the memory limits and the waiting.

use super::ResponseFaults;
use crate::access::{Requester, mute};
use crate::coordinator::Coordinators;
use crate::memory::codec::CodecMemory;
use crate::net::server::ConnectionState;
use crate::partition::{AppendResult, Replicas, ReplicationWait};
use crate::records::{Codec, ReservingCodec};
use crate::stats::{ClientStats, Stats};
use crate::tasks::poll_blocking_if_large;
use crate::topics::{MetadataCache, Topics};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::dispatch::{AppendCall, Call, ProduceOutcome, Reply};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestHeader};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The parts of the broker that serve a `Produce` request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProduceHandler<'a> {
    pub(super) cache: &'a MetadataCache,
    pub(super) replicas: &'a Replicas,
    pub(super) coordinators: &'a Coordinators,
    pub(super) stats: &'a Stats,
    pub(super) decompression_permits: &'a Semaphore,
    pub(super) codec: Codec,
    pub(super) codec_memory: &'a CodecMemory,
    pub(super) has_files: bool,
}

impl ProduceHandler<'_> {
    /// Serves a request. `cost` estimates the work, in bytes. If the request `needs_codec`, each
    /// batch holds a decompression permit while it is validated.
    pub(super) async fn handle(
        self,
        peer: &mut ConnectionState,
        requester: Requester<'_>,
        header: &RequestHeader,
        request: ProduceRequest,
        cost: usize,
        needs_codec: bool,
    ) -> ProduceOutcome {
        let (topics, mut waits) = (self.cache.topics(), Vec::new());
        for data in &request.topic_data {
            let topic = topics.by_id_or_name(data.topic_id.into(), &data.name);
            self.stats.topics.of(topic).produces.add(data.partition_data.len());
        }
        let has_response = request.acks != 0;
        // All batches of a request share one `block_in_place`, which begins before any log is locked.
        let cost = if self.has_files { usize::MAX } else { cost };
        let appends = async {
            let now = self.replicas.timestamp();
            let mut exchange =
                peer.produce_order.begin(request, &requester.context(&topics, header), now);
            while let Some((id, call)) = exchange.next_call() {
                let reply = match call {
                    Call::Append(call) => {
                        let permits = self.decompression_permits;
                        let permit = if needs_codec { permits.acquire().await.ok() } else { None };
                        let (reply, wait) = self.append(&topics, &peer.client, call, permit);
                        waits.extend(wait.map(|wait| (id, wait)));
                        reply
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
        for (id, wait) in waits {
            exchange.replicated(id, wait.outcome().await.0);
        }
        peer.produce_order.end(&mut exchange, self.replicas.timestamp());
        let throttle_time_ms = requester.meter.record_produce(has_response);
        mute(peer, throttle_time_ms);
        let topics = self.cache.topics();
        let outcome = exchange.into_response(&requester.context(&topics, header), throttle_time_ms);
        if let ProduceOutcome::Respond(response) | ProduceOutcome::Close(response) = &outcome {
            self.count_failures(&topics, response);
        }
        outcome
    }

    fn count_failures(self, topics: &Topics, response: &ProduceResponse) {
        for data in &response.responses {
            let failed = data.partition_responses.iter().filter(|it| it.error_code != 0).count();
            if failed > 0 {
                let topic = topics.by_id_or_name(data.topic_id.into(), &data.name);
                self.stats.topics.of(topic).failed_produces.add(failed);
            }
        }
    }

    fn append(
        self,
        topics: &Topics,
        client: &ClientStats,
        call: AppendCall,
        permit: Option<SemaphorePermit<'_>>,
    ) -> (Reply, Option<ReplicationWait>) {
        let Some((topic, Ok(partition))) =
            topics.by_id(call.topic_id()).map(|it| (it, it.partition(call.partition().partition)))
        else {
            return (ErrorCode::NotLeaderOrFollower.into(), None);
        };
        let mut codec = ReservingCodec::new(self.codec, self.codec_memory);
        let prepared =
            call.validate_with(&topic.config.validator, self.replicas.timestamp(), &mut codec);
        drop(permit);
        let AppendResult { reply, appended, bytes, replication_wait } = partition.append(prepared);
        match appended {
            Some(appended) if appended.is_duplicate => {
                self.stats.duplicates.add(1);
                client.duplicates.add(1);
            }
            Some(appended) => {
                let count = appended.offsets.count();
                self.stats.records_appended.add(count);
                client.records_appended.add(count);
                let counters = self.stats.topics.of(Some(topic));
                counters.records_in.add(count);
                counters.bytes_in.add(bytes);
            }
            None => {}
        }
        (reply, replication_wait)
    }
}

/// Whether to drop the current response for `--drop-responses`. Counts the drop.
pub(super) fn should_drop_response(
    faults: &ResponseFaults,
    stats: &Stats,
    conn: &ConnectionState,
) -> bool {
    let is_dropped = faults.should_drop_response();
    if is_dropped {
        stats.responses_dropped.add(1);
        conn.client.responses_dropped.add(1);
    }
    is_dropped
}
