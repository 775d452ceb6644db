//! Forwarding admin requests to the controller (KIP-590). Only requests that alter configs are
//! decoded. Responses are passed through as bytes.

use super::{close, codec, configs};
use crate::metadata::Publisher;
use crate::net::Frame;
use crate::net::server::{ConnectionState, RequestOutcome};
use crate::peers::Controller;
use bytes::Bytes;
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_protocol::messages::ApiKey;

pub(super) async fn handle(
    controller: &Controller,
    publisher: &Publisher,
    peer: &ConnectionState,
    header_prefix: Preamble,
    request: &Bytes,
) -> RequestOutcome {
    let api_key = header_prefix.api_key;
    if [ApiKey::AlterConfigs as i16, ApiKey::IncrementalAlterConfigs as i16].contains(&api_key) {
        let decoded = match decode_request(request.clone()) {
            Ok((_, decoded)) => decoded,
            Err(error) => return close(peer, format_args!("invalid config request: {error}")),
        };
        if let Some(response) = configs::alter::reject_invalid(publisher, decoded) {
            return codec::encode(header_prefix, &response);
        }
    }
    match controller.forward(request, peer.remote_address.ip()).await {
        Ok(response) => Frame::of([response]).map_or(RequestOutcome::Close, RequestOutcome::Reply),
        // Clients retry after a lost connection, as they would after `REQUEST_TIMED_OUT`.
        Err(error) => close(peer, format_args!("API key {api_key} was not forwarded: {error}")),
    }
}
