//! The APIs of streams groups.

use super::{RequestOutcome, close, coordinators, detached};
use crate::broker::Broker;
use crate::coordinator;
use crate::net::Frame;
use crate::net::server::{Peer, block_if_large};
use crate::storage::Priority;
use bytes::{Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::Preamble;
use kafka_coordination::wire::dispatch::Exchange;
use kafka_coordination::wire::streams::{
    FEATURE, StreamsApi, StreamsRequest, StreamsResponse, decode_request, encode_response,
};
use kafka_protocol::messages::RequestHeader;

pub(super) async fn handle(
    broker: &Broker,
    peer: &Peer,
    api: StreamsApi,
    preamble: Preamble,
    frame: Bytes,
) -> RequestOutcome {
    let (header, request) = match block_if_large(frame.len(), || decode_request(frame)) {
        Ok(decoded) => decoded,
        Err(error) => return close(peer, format_args!("invalid {} request: {error}", api.name())),
    };
    let mut response = respond(broker, peer, &detached(header), request).await;
    if let Some(heartbeat) = response.heartbeat_mut() {
        broker.internal_topics.request(broker, heartbeat);
    }
    peer.client.called(preamble.api_key, preamble.api_version);
    let mut bytes = BytesMut::new();
    let encoded = encode_response(preamble, &response, &mut bytes).ok();
    encoded
        .and_then(|()| Frame::of(vec![bytes.freeze()]))
        .map_or(RequestOutcome::Close, RequestOutcome::Reply)
}

async fn respond(
    broker: &Broker,
    peer: &Peer,
    header: &RequestHeader,
    request: StreamsRequest,
) -> StreamsResponse {
    if broker.topics().image().feature(FEATURE.0) < 1 {
        return request.error_response(ErrorCode::UnsupportedVersion);
    }
    // Members can leave a full broker.
    let leaves = matches!(&request, StreamsRequest::Heartbeat(it) if it.member_epoch < 0);
    let priority = if leaves { Priority::Release } else { Priority::Normal };
    let topics = coordinators::with_groups(broker, broker.topics());
    let mut exchange = Exchange::streams(request, &coordinators::context(&topics, peer, header));
    drop(topics);
    coordinator::run(broker, &mut exchange, priority).await;
    exchange.into_response(&coordinators::context(&broker.topics(), peer, header))
}
