//! Memory accounting for a request, from its decoding to its response.
//!
//! Reservations are made in a fixed order, so that connections cannot deadlock: the request frame,
//! working memory, a decompression permit, the codecs' memory, the response.

use crate::broker::Broker;
use crate::console::RateLimitedWarning;
use crate::memory::Limits;
use crate::net::memory_pool::{MemoryPool, Reservation, SMALL_RESERVATION_BYTES};
use crate::net::server::{ConnectionState, Handler, RequestOutcome};
use crate::net::{Credentials, Network, QUERY_PERMIT};
use crate::topics::MetadataCache;
use bytes::{Buf, Bytes};
use kafka_coordination::producer::{Compression, RecordBatch};
use kafka_coordination::wire::streams::StreamsApi;
use kafka_coordination::wire::{Preamble, request_elements};
use kafka_protocol::messages::{ApiKey, RequestKind};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

/// The special `ListOffsets` timestamp that selects the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;

static REQUEST_TOO_LARGE_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static NO_RESPONSE_MEMORY_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// Reads the API key of a request frame.
fn api_key(frame: &[u8]) -> Option<ApiKey> {
    ApiKey::try_from(Preamble::read(frame).ok()?.api_key).ok()
}

fn is_streams_describe(frame: &[u8]) -> bool {
    Preamble::read(frame).is_ok_and(|it| it.api_key == StreamsApi::Describe as i16)
}

/// The estimated memory for one decoded array element of a request, including its part of the
/// response.
const fn element_bytes(key: Option<ApiKey>) -> usize {
    match key {
        // The response lists all configs of a topic.
        Some(ApiKey::CreateTopics) => 6 << 10,
        Some(ApiKey::DescribeConfigs) => 12 << 10,
        _ => 512,
    }
}

/// The permit that a request needs if it is a read-only query: its response grows with the state of
/// the broker, and the request is safe to re-execute.
fn query_permits<'a>(network: &'a Network, frame: &[u8]) -> Option<&'a Arc<MemoryPool>> {
    if is_streams_describe(frame) {
        return Some(&network.coordinator_queries);
    }
    match api_key(frame)? {
        ApiKey::DescribeAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::DescribeConfigs
        | ApiKey::DescribeTopicPartitions
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::ListConfigResources
        | ApiKey::Metadata => Some(&network.queries),
        ApiKey::DescribeLogDirs | ApiKey::DescribeProducers => Some(&network.log_queries),
        ApiKey::ConsumerGroupDescribe
        | ApiKey::DescribeGroups
        | ApiKey::DescribeTransactions
        | ApiKey::ListGroups
        | ApiKey::ListTransactions
        | ApiKey::OffsetFetch => Some(&network.coordinator_queries),
        _ => None,
    }
}

impl Handler for Broker {
    async fn handle(
        &self,
        peer: &mut ConnectionState,
        frame: Bytes,
        request_reservation: Reservation,
    ) -> RequestOutcome {
        let (network, key) = (&self.network, api_key(&frame));
        let decoded_bytes =
            request_elements(&frame).unwrap_or(0).saturating_mul(element_bytes(key));
        let is_produce = key == Some(ApiKey::Produce);
        if !is_within_limit(decoded_bytes, self.limits.decoded_bytes)
            || !(is_produce || is_within_limit(frame.len(), self.limits.pool_bytes))
        {
            return RequestOutcome::Close;
        }
        // Produced records are copied once. The bytes of other requests may also be copied into a
        // coordinator's state, its pending write, and a record batch.
        let copies = if is_produce { 2 } else { 4 };
        let mut working_memory =
            Some(network.working_memory.reserve(decoded_bytes + copies * frame.len()).await);
        drop(request_reservation);
        if let Some(permits) = query_permits(network, &frame) {
            return handle_query(self, peer, &frame, permits).await;
        }
        let outcome = if is_produce {
            peer.working_memory =
                working_memory.take().map(|reservation| (reservation, decoded_bytes));
            let outcome = super::route(self, peer, frame).await;
            working_memory = peer.working_memory.take().map(|(reservation, _)| reservation);
            if let RequestOutcome::Deferred(_) = outcome {
                // It has only error codes and offsets, so this covers it.
                peer.response_memory = working_memory.take();
            }
            outcome
        } else {
            // `JoinGroup` and `SyncGroup` wait for the group's other members, and `ShareFetch` for
            // records. They free their buffers before that, so the reservation is released after
            // the first poll.
            let waits =
                matches!(key, Some(ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::ShareFetch));
            let mut outcome = pin!(super::route(self, peer, frame));
            poll_fn(|context| {
                let polled = outcome.as_mut().poll(context);
                working_memory.take_if(|_| waits);
                polled
            })
            .await
        };
        let Some(bytes) = try_reserve_response(network, peer, &outcome) else { return outcome };
        // A response may wait for response memory only if it is small or the request's working
        // memory covers it. Otherwise the connection is closed, and a group member re-joins.
        if bytes
            > SMALL_RESERVATION_BYTES.max(working_memory.as_ref().map_or(0, Reservation::bytes))
        {
            NO_RESPONSE_MEMORY_WARNING.warn(format_args!(
                "a connection is closed: --memory-bytes leaves no room for its response of {bytes} bytes"
            ));
            return RequestOutcome::Close;
        }
        peer.response_memory = Some(network.responses.reserve(bytes).await);
        outcome
    }

    async fn api_versions(&self, peer: &mut ConnectionState, frame: Bytes) -> RequestOutcome {
        super::route_unauthenticated(self, peer, frame).await
    }

    fn disconnected(&self, connection_id: u64) {
        self.shares.disconnected(connection_id);
    }

    fn credentials(&self) -> Credentials {
        self.topics().credentials.clone()
    }
}

/// Handles a [query](query_permits). Only one of its kind runs at a time. If no memory can be
/// reserved for the response, the response is dropped, and rebuilt once memory is reserved.
///
/// An `OffsetFetch` for stable offsets waits for a commit, and a `StreamsGroupDescribe` for the
/// topic of topology descriptions. A `Metadata` request that creates a topic waits for the disk.
/// They must not block other queries meanwhile.
async fn handle_query(
    broker: &Broker,
    peer: &mut ConnectionState,
    frame: &Bytes,
    permits: &Arc<MemoryPool>,
) -> RequestOutcome {
    let arrived = Instant::now();
    let may_wait = matches!(api_key(frame), Some(ApiKey::Metadata | ApiKey::OffsetFetch))
        || is_streams_describe(frame);
    loop {
        // A request that already holds memory for its response queues as the newest waiter, which
        // has every other turn.
        let mut permit = Some(permits.reserve(QUERY_PERMIT).await);
        let outcome = {
            let mut outcome = pin!(super::route(broker, peer, frame.clone()));
            poll_fn(|context| {
                let polled = outcome.as_mut().poll(context);
                permit.take_if(|_| may_wait && polled.is_pending());
                polled
            })
            .await
        };
        let Some(bytes) = try_reserve_response(&broker.network, peer, &outcome) else {
            return outcome;
        };
        drop((outcome, permit));
        peer.response_memory = Some(broker.network.responses.reserve_since(bytes, arrived).await);
    }
}

/// Reserves memory for a response without waiting. Returns the response's size on failure.
fn try_reserve_response(
    network: &Network,
    peer: &mut ConnectionState,
    outcome: &RequestOutcome,
) -> Option<usize> {
    let RequestOutcome::Reply(frame) = outcome else { return None };
    let bytes = frame.remaining();
    if peer.response_memory.as_ref().is_none_or(|reserved| reserved.bytes() < bytes) {
        peer.response_memory = None;
        peer.response_memory = network.responses.try_reserve(bytes);
    }
    peer.response_memory.is_none().then_some(bytes)
}

/// Whether `bytes` is within a memory limit for one request. Warns if it is not.
fn is_within_limit(bytes: usize, max: usize) -> bool {
    if bytes > max {
        REQUEST_TOO_LARGE_WARNING.warn(format_args!(
            "a connection is closed: its request would take {bytes} bytes, and --memory-bytes \
             leaves {max}"
        ));
    }
    bytes <= max
}

/// Whether the records of an offset commit are within the memory limit for a decoded request. Each
/// record key repeats the group id.
pub(super) fn is_offset_commit_within_limit(limits: &Limits, request: &RequestKind) -> bool {
    let (group_id, partitions): (_, usize) = match request {
        RequestKind::OffsetCommit(it) => {
            (&it.group_id, it.topics.iter().map(|topic| topic.partitions.len()).sum())
        }
        RequestKind::TxnOffsetCommit(it) => {
            (&it.group_id, it.topics.iter().map(|topic| topic.partitions.len()).sum())
        }
        _ => return true,
    };
    is_within_limit(partitions.saturating_mul(3 * group_id.len()), limits.decoded_bytes)
}

/// Whether a request may decompress or compress records.
pub(super) fn needs_compression_codec(cache: &MetadataCache, request: &RequestKind) -> bool {
    match request {
        RequestKind::Produce(request) => request.topic_data.iter().any(|data| {
            let topics = cache.topics();
            let topic = topics.by_name(&data.name).or_else(|| topics.by_id(data.topic_id.into()));
            let records = data.partition_data.iter().filter_map(|it| it.records.as_ref());
            let batches = records.filter_map(|it| RecordBatch::read_first(it).ok());
            let topic_codec = topic.and_then(|topic| topic.config.validator.compression);
            let mut codecs =
                batches.map(|(batch, _)| batch.header().compression).chain(topic_codec);
            codecs.any(|codec| codec != Compression::None)
        }),
        RequestKind::ListOffsets(request) => {
            let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.any(|partition| matches!(partition.timestamp, MAX_TIMESTAMP | 0..))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Args;
    use crate::records::tests::compressed_batch;
    use crate::self_test::client::{TestTopic, batch, produce};
    use kafka_coordination::TopicId;
    use kafka_protocol::protocol::StrBytes;

    /// A request that needs a compression codec runs off the network thread, whatever its size.
    #[tokio::test]
    async fn a_small_produce_needs_a_codec_only_if_it_is_compressed() {
        let broker = Broker::new(Args::default()).unwrap();
        let topic = TestTopic { id: TopicId::ZERO, name: StrBytes::from_static_str("t") };
        let request = |bytes: Bytes| RequestKind::Produce(produce(&topic, 0, bytes));
        let uncompressed = batch(&[1], 1).unwrap();
        assert!(!needs_compression_codec(&broker.cache, &request(uncompressed.clone())));

        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let compressed = compressed_batch(&uncompressed, codec);
            assert!(
                needs_compression_codec(&broker.cache, &request(compressed.into())),
                "{codec:?}"
            );
        }
    }
}
