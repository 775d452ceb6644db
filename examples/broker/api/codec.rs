//! Encoding responses into frames.

use crate::fetch::FetchResponseParts;
use crate::net::Frame;
use crate::net::server::RequestOutcome;
use bytes::{Bytes, BytesMut};
use kafka_coordination::wire::fetch::encode_response_vectored;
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
pub(super) fn encode_fetch(request: Preamble, fetched: FetchResponseParts) -> RequestOutcome {
    let FetchResponseParts { response, records } = fetched;
    reply(encode_response_vectored(request, &response, &records))
}

fn reply(buffers: Result<Vec<Bytes>, WireError>) -> RequestOutcome {
    buffers.ok().and_then(Frame::of).map_or(RequestOutcome::Close, RequestOutcome::Reply)
}
