//! Requests and responses as bytes, and the checks of a response that clients and followers have in
//! common.

use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::{Context, Reply, Request, Response};
use crate::scenario::{SEGMENT_BYTES, endpoint, topic_name};
use bytes::{Bytes, BytesMut};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::{Preamble, decode_request, decode_response, encode_request};
use kafka_coordination::{ErrorCode, TopicId, TopicIdPartition};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    ApiKey, FetchResponse, RequestHeader, RequestKind, ResponseHeader, ResponseKind, TopicName,
};
use kafka_protocol::protocol::{self, Decodable as _, StrBytes};
use std::cmp::Reverse;
use std::{fmt, iter};

/// The first version of `Produce` and of `Fetch` that has topic ids instead of names.
pub(crate) const TOPIC_IDS_VERSION: i16 = 13;

/// The header and the body of a request.
pub(crate) struct EncodedRequest(pub(crate) Bytes);

/// The header and the body of a response.
pub(crate) struct EncodedResponse {
    /// What the client remembers of its request.
    pub(crate) request: Preamble,
    pub(crate) bytes: Bytes,
}

pub(crate) fn encode<R>(body: R, version: i16, cx: &mut Context) -> Request
where
    R: protocol::Request + Into<RequestKind>,
{
    Request::Encoded(encode_kind(R::KEY, &body.into(), version, cx))
}

pub(crate) fn encode_kind(
    key: i16,
    body: &RequestKind,
    version: i16,
    cx: &mut Context,
) -> EncodedRequest {
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_correlation_id(cx.unique_id() as i32);
    let mut bytes = BytesMut::new();
    encode_request(&header, body, &mut bytes).unwrap();
    EncodedRequest(bytes.freeze())
}

/// Decodes a response. A malformed one fails the run.
pub(crate) fn decode(response: Response, cx: &mut Context) -> Result<ResponseKind, ErrorCode> {
    let Reply::Encoded(response) = response? else { panic!("the reply to another request") };
    response.decode().map_err(|detail| {
        cx.checker.fail(Invariant::ResponseIsWellFormed, detail);
        ErrorCode::NetworkException
    })
}

impl EncodedResponse {
    pub(crate) fn decode(&self) -> Result<ResponseKind, String> {
        let Preamble { api_key, api_version: version, correlation_id, .. } = self.request;
        let (key, mut bytes) = (ApiKey::try_from(api_key).unwrap(), self.bytes.clone());
        let describe = |error: &dyn fmt::Display| format!("{key:?} version {version}: {error}");
        // The crate has no decoder for these responses.
        let (header, body) = if matches!(key, ApiKey::Produce | ApiKey::ShareGroupHeartbeat) {
            let header = ResponseHeader::decode(&mut bytes, key.response_header_version(version));
            let decoded =
                header.and_then(|it| Ok((it, ResponseKind::decode(key, &mut bytes, version)?)));
            if !bytes.is_empty() && decoded.is_ok() {
                return Err(describe(&"trailing bytes"));
            }
            decoded.map_err(|error| describe(&error))?
        } else {
            decode_response(bytes, api_key, version).map_err(|error| describe(&error))?
        };
        let is_own = header.correlation_id == correlation_id;
        if is_own { Ok(body) } else { Err(describe(&"the correlation id of another request")) }
    }
}

impl fmt::Debug for EncodedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", decode_request(self.0.clone()))
    }
}

impl fmt::Debug for EncodedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.decode())
    }
}

pub(crate) fn wire_name(topic_id: TopicId) -> TopicName {
    TopicName(StrBytes::from_static_str(topic_name(topic_id)))
}

/// Whether a response's topic id or name, whichever its version has, and index mean `id`.
pub(crate) fn is_partition(id: TopicIdPartition, topic: (TopicId, &str), index: i32) -> bool {
    id.partition == index && (id.topic_id == topic.0 || topic_name(id.topic_id) == topic.1)
}

pub(crate) fn check_error_code(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(ErrorCode::from_code(code).unwrap()) }
}

pub(crate) fn records(data: &PartitionData) -> &[u8] {
    data.records.as_deref().unwrap_or(&[])
}

/// Returns the complete batches of a fetched partition, without a trailing partial batch.
pub(crate) fn batches(data: &PartitionData) -> impl Iterator<Item = RecordBatch<'_>> {
    whole_batches(records(data))
}

pub(crate) fn whole_batches(mut bytes: &[u8]) -> impl Iterator<Item = RecordBatch<'_>> {
    iter::from_fn(move || {
        let (batch, rest) = RecordBatch::read_first(bytes).ok()?;
        bytes = rest;
        Some(batch)
    })
}

/// The `max_bytes` of a fetch request, and the `partition_max_bytes` of each of its partitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    pub(crate) max_bytes: i32,
    pub(crate) partition_max_bytes: i32,
}

/// Checks the endpoints and the byte limits of a response. Only its first batch may exceed the
/// limits, and that batch is complete (KIP-74).
pub(crate) fn check_fetch_response(
    response: &FetchResponse,
    limits: FetchLimits,
    cx: &mut Context,
) {
    let mut partitions: Vec<_> = response.responses.iter().flat_map(|it| &it.partitions).collect();
    if cx.scenario.has_slow_reads {
        // The first batch is that of the read that ends first. If it exceeds a limit, no other
        // partition has as many bytes.
        partitions.sort_by_key(|data| Reverse(records(data).len()));
    }
    let mut total_bytes = 0;
    for data in partitions {
        let size = records(data).len() as i32;
        if size == 0 {
            continue;
        }
        let room = limits.partition_max_bytes.min(limits.max_bytes - total_bytes);
        let first_size = batches(data).next().map(|batch| batch.bytes().len() as i32);
        let is_allowed = if total_bytes == 0 {
            first_size.is_some_and(|first_size| size <= room.max(first_size))
        } else {
            size <= room
        };
        if !is_allowed {
            let detail = format!("{size} bytes after {total_bytes}, with {limits:?}");
            cx.checker.fail(Invariant::FetchKeepsByteLimits, detail);
        }
        cx.coverage.reach_if(size > room, RareState::FirstBatchAboveLimit);
        cx.coverage.reach_if(total_bytes > 0, RareState::RecordsOfSeveralPartitions);
        total_bytes += size;
    }
    let endpoints = &response.node_endpoints;
    cx.coverage.reach_if(total_bytes > 0 && !endpoints.is_empty(), RareState::RecordsWithEndpoint);
    for it in endpoints {
        check_endpoint(it.node_id.0, &it.host, it.port, cx);
    }
}

pub(crate) fn check_endpoint(broker: i32, host: &str, port: i32, cx: &mut Context) {
    if !(0..cx.scenario.brokers).contains(&broker) || {
        let expected = endpoint(broker);
        (expected.0.as_str(), expected.1.into()) != (host, port)
    } {
        cx.checker.fail(Invariant::LeaderHintIsAccurate, format!("{broker} at {host}:{port}"));
    }
}

/// Checks that a follower of Apache Kafka could append these batches. It appends all of them to one
/// segment, and otherwise marks the partition as failed.
pub(crate) fn check_fits_segment(id: TopicIdPartition, data: &PartitionData, cx: &mut Context) {
    let (mut base_offset, mut total_bytes) = (None, 0);
    for batch in batches(data) {
        let (header, size) = (batch.header(), batch.bytes().len());
        let offset_delta = header.last_offset() - *base_offset.get_or_insert(header.base_offset);
        total_bytes += size;
        let invariant = if size > SEGMENT_BYTES {
            Invariant::BatchFitsSegment
        } else if total_bytes > SEGMENT_BYTES {
            Invariant::FetchedBytesFitSegment
        } else if offset_delta > i32::MAX.into() {
            Invariant::FetchedOffsetsFitSegment
        } else {
            cx.coverage.reach_if(size == SEGMENT_BYTES, RareState::BatchOfSegmentSizeFetched);
            cx.coverage.reach_if(offset_delta > 1 << 30, RareState::OffsetGapFetched);
            continue;
        };
        let detail = format!("{id:?}: {total_bytes} bytes, last offset delta {offset_delta}");
        return cx.checker.fail(invariant, detail);
    }
}
