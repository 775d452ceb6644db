//! Encoding responses into frames.

use crate::net::Frame;
use crate::net::server::RequestOutcome;
use bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::FetchOutcome;
use kafka_coordination::wire::{Preamble, WireError, encode_response};
use kafka_protocol::messages::ResponseKind;

/// Encodes a response as a frame. `request` is the fixed-size prefix of the request header: the API
/// key, version and correlation id.
pub(super) fn encode(request: Preamble, response: &ResponseKind) -> RequestOutcome {
    let mut bytes = BytesMut::new();
    reply(encode_response(request, response, &mut bytes).map(|()| vec![bytes.freeze()]))
}

/// Encodes a `Fetch` response. Its records are not copied: the frame shares their bytes with the
/// logs.
pub(super) fn encode_fetch(outcome: &FetchOutcome) -> RequestOutcome {
    reply(outcome.encode())
}

fn reply(buffers: Result<Vec<Bytes>, WireError>) -> RequestOutcome {
    buffers.ok().and_then(Frame::of).map_or(RequestOutcome::Close, RequestOutcome::Reply)
}
