//! Forwarding admin requests to the controller (KIP-590), which authorizes them. Only requests that
//! alter configs are decoded. Responses are passed through as bytes.

use super::{close, codec, configs};
use crate::access::Requester;
use crate::metadata::Publisher;
use crate::net::server::{ANONYMOUS, ConnectionState, RequestOutcome};
use crate::peers::Controller;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_protocol::messages::{
    ApiKey, CreateDelegationTokenResponse, ExpireDelegationTokenResponse,
    RenewDelegationTokenResponse, ResponseKind,
};

pub(super) async fn handle(
    controller: &Controller,
    publisher: &Publisher,
    peer: &mut ConnectionState,
    requester: Requester<'_>,
    header_prefix: Preamble,
    request: &Bytes,
) -> RequestOutcome {
    let api_key = header_prefix.api_key;
    if **requester.principal == *ANONYMOUS
        && let Some(response) = token_refusal(api_key)
    {
        return codec::encode(peer, header_prefix, response, requester.meter.record_request());
    }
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

/// The response to an anonymous client, if the API is one of delegation tokens. The controller
/// leaves this check to the broker. Kafka: `KafkaApis.allowTokenRequests`.
fn token_refusal(api_key: i16) -> Option<ResponseKind> {
    let code = ErrorCode::DelegationTokenRequestNotAllowed.code();
    Some(match ApiKey::try_from(api_key).ok()? {
        ApiKey::CreateDelegationToken => {
            CreateDelegationTokenResponse::default().with_error_code(code).into()
        }
        ApiKey::RenewDelegationToken => {
            RenewDelegationTokenResponse::default().with_error_code(code).into()
        }
        ApiKey::ExpireDelegationToken => {
            ExpireDelegationTokenResponse::default().with_error_code(code).into()
        }
        _ => return None,
    })
}
