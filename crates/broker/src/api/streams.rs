//! The APIs of streams groups.

use super::coordinators::{context, ensure_offsets_topic};
use super::{close, codec, detach_header};
use crate::access::Requester;
use crate::broker::Broker;
use crate::coordinator::Coordinators;
use crate::internal::DESCRIPTIONS_TOPIC;
use crate::metadata::MetadataSource;
use crate::net::server::{ConnectionState, RequestOutcome};
use crate::storage::Priority;
use crate::tasks::block_if_large;
use bytes::{Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::Preamble;
use kafka_coordination::wire::dispatch::Exchange;
use kafka_coordination::wire::streams::{
    FEATURE, StreamsApi, StreamsRequest, StreamsResponse, decode_request, encode_response,
};
use kafka_protocol::messages::RequestHeader;

pub(super) async fn handle(
    Broker { metadata_source, coordinators, internal_topics, .. }: &Broker,
    peer: &mut ConnectionState,
    requester: Requester<'_>,
    api: StreamsApi,
    header_prefix: Preamble,
    frame: Bytes,
) -> RequestOutcome {
    let (header, request) = match block_if_large(frame.len(), || decode_request(frame)) {
        Ok(decoded) => decoded,
        Err(error) => return close(peer, format_args!("invalid {} request: {error}", api.name())),
    };
    let header = detach_header(header);
    let mut response = respond(metadata_source, coordinators, requester, &header, request).await;
    if let Some(heartbeat) = response.heartbeat_mut() {
        internal_topics.create_missing(heartbeat, requester.forwarded(&header));
    }
    peer.client.record_api_call(header_prefix.api_key, header_prefix.api_version);
    let mut bytes = BytesMut::new();
    if encode_response(header_prefix, &response, &mut bytes).is_err() {
        return RequestOutcome::Close;
    }
    codec::reply(peer, header_prefix, bytes, requester.meter.record_request())
}

async fn respond(
    metadata_source: &MetadataSource,
    coordinators: &Coordinators,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: StreamsRequest,
) -> StreamsResponse {
    if metadata_source.cache().topics().image().feature(FEATURE.0) < 1 {
        return request.error_response(ErrorCode::UnsupportedVersion);
    }
    let _permit = match &request {
        StreamsRequest::Describe(it) if it.include_topology_description => {
            coordinators.description_read_permits.acquire().await.ok()
        }
        _ => None,
    };
    // `Priority::Cleanup` writes are accepted even when storage is full, so members can leave.
    let is_leaving = matches!(&request, StreamsRequest::Heartbeat(it) if it.member_epoch < 0);
    let priority = if is_leaving { Priority::Cleanup } else { Priority::Normal };
    let topics = ensure_offsets_topic(metadata_source, metadata_source.cache().topics());
    let is_description_update = matches!(request, StreamsRequest::TopologyDescriptionUpdate(_));
    let mut exchange = Exchange::streams(request, &context(&topics, requester, header));
    // A denied request is complete at once, and creates nothing.
    if is_description_update
        && !exchange.is_complete()
        && metadata_source.local().is_none()
        && topics.by_name(DESCRIPTIONS_TOPIC).is_none()
    {
        // The plugin waits for the topic, and fails the request if it does not appear.
        let _ = metadata_source.ensure_topic(DESCRIPTIONS_TOPIC);
    }
    drop(topics);
    coordinators.run(&mut exchange, priority, requester).await;
    exchange.into_response(&context(&metadata_source.cache().topics(), requester, header))
}
