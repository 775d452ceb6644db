//! Encoding responses into frames, with their throttle times.

use crate::access::mute;
use crate::net::Frame;
use crate::net::server::{ConnectionState, RequestOutcome};
use bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::FetchOutcome;
use kafka_coordination::wire::{Preamble, WireError, encode_response, raise_throttle_time};
use kafka_protocol::messages::ResponseKind;

/// Encodes a response as a frame, and throttles its connection. `request` is the fixed-size prefix
/// of the request header: the API key, version and correlation id.
pub(super) fn encode(
    peer: &mut ConnectionState,
    request: Preamble,
    mut response: ResponseKind,
    throttle_time_ms: i32,
) -> RequestOutcome {
    if let ResponseKind::ApiVersions(response) = &mut response {
        response.throttle_time_ms = throttle_time_ms;
    }
    let mut bytes = BytesMut::new();
    if encode_response(request, &response, &mut bytes).is_err() {
        return RequestOutcome::Close;
    }
    reply(peer, request, bytes, throttle_time_ms)
}

/// Frames an encoded response, and throttles its connection: for `throttle_time_ms`, or for the
/// time that the controller has put into the response, if that is longer.
pub(super) fn reply(
    peer: &mut ConnectionState,
    request: Preamble,
    mut response: BytesMut,
    throttle_time_ms: i32,
) -> RequestOutcome {
    let raised = raise_throttle_time(request, &mut response, throttle_time_ms);
    frame(raised.map(|throttle_time_ms| {
        mute(peer, throttle_time_ms);
        vec![response.freeze()]
    }))
}

/// Encodes a response that has its throttle time already.
pub(super) fn encode_throttled(request: Preamble, response: &ResponseKind) -> RequestOutcome {
    let mut bytes = BytesMut::new();
    frame(encode_response(request, response, &mut bytes).map(|()| vec![bytes.freeze()]))
}

/// Encodes a `Fetch` response. Its records are not copied: the frame shares their bytes with the
/// logs.
pub(super) fn encode_fetch(outcome: &FetchOutcome) -> RequestOutcome {
    frame(outcome.encode())
}

pub(super) fn frame(buffers: Result<Vec<Bytes>, WireError>) -> RequestOutcome {
    buffers.ok().and_then(Frame::of).map_or(RequestOutcome::Close, RequestOutcome::Reply)
}
