//! The APIs of streams groups.

use super::coordinators::{context, ensure_offsets_topic};
use super::{InternalTopicCreator, close, detach_header};
use crate::coordinator::Coordinators;
use crate::internal::DESCRIPTIONS_TOPIC;
use crate::metadata::MetadataSource;
use crate::net::Frame;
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
use std::sync::Arc;

pub(super) async fn handle(
    metadata_source: &MetadataSource,
    coordinators: &Coordinators,
    internal_topics: &Arc<InternalTopicCreator>,
    peer: &ConnectionState,
    api: StreamsApi,
    header_prefix: Preamble,
    frame: Bytes,
) -> RequestOutcome {
    let (header, request) = match block_if_large(frame.len(), || decode_request(frame)) {
        Ok(decoded) => decoded,
        Err(error) => return close(peer, format_args!("invalid {} request: {error}", api.name())),
    };
    let mut response =
        respond(metadata_source, coordinators, peer, &detach_header(header), request).await;
    if let Some(heartbeat) = response.heartbeat_mut() {
        internal_topics.create_missing(heartbeat);
    }
    peer.client.record_api_call(header_prefix.api_key, header_prefix.api_version);
    let mut bytes = BytesMut::new();
    let encoded = encode_response(header_prefix, &response, &mut bytes).ok();
    encoded
        .and_then(|()| Frame::of(vec![bytes.freeze()]))
        .map_or(RequestOutcome::Close, RequestOutcome::Reply)
}

async fn respond(
    metadata_source: &MetadataSource,
    coordinators: &Coordinators,
    peer: &ConnectionState,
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
    if matches!(request, StreamsRequest::TopologyDescriptionUpdate(_))
        && metadata_source.local().is_none()
        && topics.by_name(DESCRIPTIONS_TOPIC).is_none()
    {
        // The plugin waits for the topic, and fails the request if it does not appear.
        let _ = metadata_source.ensure_topic(DESCRIPTIONS_TOPIC);
    }
    let mut exchange = Exchange::streams(request, &context(&topics, peer, header));
    drop(topics);
    coordinators.run(&mut exchange, priority).await;
    exchange.into_response(&context(&metadata_source.cache().topics(), peer, header))
}
