//! Forwarding admin requests to the controller (KIP-590), which authorizes them. Only requests that
//! alter configs are decoded. A response is passed through as bytes, unless the broker has answered
//! a part of the request itself.

use super::configs::preprocess::Preprocessed;
use super::{close, codec};
use crate::access::Requester;
use crate::metadata::Publisher;
use crate::net::server::{ANONYMOUS, ConnectionState, RequestOutcome};
use crate::peers::Controller;
use bytes::{Buf, Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::{Preamble, decode_request, encode_request};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{
    ApiKey, CreateDelegationTokenResponse, ExpireDelegationTokenResponse,
    RenewDelegationTokenResponse, RequestHeader, RequestKind, ResponseHeader, ResponseKind,
};
use kafka_protocol::protocol::Decodable;
use std::error::Error;
use std::fmt::Display;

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
        let (header, mut decoded) = match decode_request(request.clone()) {
            Ok(decoded) => decoded,
            Err(error) => return close(peer, format_args!("invalid config request: {error}")),
        };
        if let Some(preprocessed) = Preprocessed::new(publisher, requester, &header, &mut decoded) {
            let count = preprocessed.forwarded_count();
            let forwarded =
                match forward_resources(controller, requester, &header, &decoded, count).await {
                    Ok(results) => results,
                    Err(error) => return not_forwarded(peer, api_key, error),
                };
            let response = preprocessed.into_response(forwarded);
            return codec::encode(peer, header_prefix, response, requester.meter.record_request());
        }
    }
    match controller.forward(request, requester.principal, requester.address).await {
        Ok(response) => {
            codec::reply(peer, header_prefix, response.into(), requester.meter.record_request())
        }
        Err(error) => not_forwarded(peer, api_key, error),
    }
}

/// Forwards a config request that has `count` resources left, and returns their results.
async fn forward_resources(
    controller: &Controller,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: &RequestKind,
    count: usize,
) -> Result<Vec<AlterConfigsResourceResponse>, Box<dyn Error + Send + Sync>> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let mut bytes = BytesMut::new();
    encode_request(header, request, &mut bytes)?;
    let response =
        controller.forward(&bytes.freeze(), requester.principal, requester.address).await;
    let response = &mut response.map_err(ErrorCode::name)?;
    // Both APIs have the same response, which is flexible from version 1 of the incremental one.
    let api = ApiKey::try_from(header.request_api_key).map_err(|()| "the API is unknown")?;
    let version = api.response_header_version(header.request_api_version);
    ResponseHeader::decode(response, version)?;
    let _throttle_time_ms = response.try_get_i32().ok();
    // The length of the array is skipped. `kafka-protocol` would allocate a struct for each remaining
    // byte if it claimed as many, which is tens of gigabytes for a peer's largest response.
    if version == 0 {
        let _length = response.try_get_i32().ok();
    } else {
        while response.try_get_u8().is_ok_and(|byte| byte >= 0x80) {}
    }
    (0..count).map(|_| Ok(AlterConfigsResourceResponse::decode(response, version)?)).collect()
}

/// Clients retry after a lost connection, as they would after `REQUEST_TIMED_OUT`.
fn not_forwarded(peer: &ConnectionState, api_key: i16, error: impl Display) -> RequestOutcome {
    close(peer, format_args!("API key {api_key} was not forwarded: {error}"))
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
