//! Forwarding admin requests to the controller (KIP-590), which authorizes them. Only requests that
//! alter configs are decoded. Responses are passed through as bytes.

use super::{close, codec, configs};
use crate::access::Requester;
use crate::metadata::Publisher;
use crate::net::server::{ConnectionState, RequestOutcome};
use crate::peers::Controller;
use bytes::Bytes;
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_protocol::messages::ApiKey;

pub(super) async fn handle(
    controller: &Controller,
    publisher: &Publisher,
    peer: &mut ConnectionState,
    requester: Requester<'_>,
    header_prefix: Preamble,
    request: &Bytes,
) -> RequestOutcome {
    let api_key = header_prefix.api_key;
    if [ApiKey::AlterConfigs as i16, ApiKey::IncrementalAlterConfigs as i16].contains(&api_key) {
        let decoded = match decode_request(request.clone()) {
            Ok((_, decoded)) => decoded,
            Err(error) => return close(peer, format_args!("invalid config request: {error}")),
        };
        if let Some(response) = configs::alter::reject_invalid(publisher, requester, decoded) {
            return codec::encode(peer, header_prefix, response, requester.meter.record_request());
        }
    }
    match controller.forward(request, requester.principal, requester.address).await {
        Ok(response) => {
            codec::reply(peer, header_prefix, response.into(), requester.meter.record_request())
        }
        // Clients retry after a lost connection, as they would after `REQUEST_TIMED_OUT`.
        Err(error) => close(peer, format_args!("API key {api_key} was not forwarded: {error}")),
    }
}
