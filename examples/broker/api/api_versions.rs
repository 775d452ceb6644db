//! `ApiVersions`: what a client asks first, and where it says what it is.

use super::SERVED;
use crate::broker::{Broker, NODE_ID};
use crate::server::Peer;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::fields::IntendedNodeFields;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, ResponseKind};
use kafka_protocol::protocol::StrBytes;

/// The first version in which the client names itself (KIP-511).
const FIRST_WITH_SOFTWARE: i16 = 3;
/// The first version whose clients can parse a supported feature with level 0 (KAFKA-17492).
const FIRST_WITH_LEVEL_0: i16 = 4;
/// The first version in which the client says which node it means (KIP-1242).
const FIRST_WITH_INTENDED_NODE: i16 = 5;
/// The features of the cluster and their levels. Clients look here whether there are groups of the next generation, and whether
/// each transaction has an epoch of its own.
const FEATURES: [(&str, i16); 2] = [("group.version", 1), ("transaction.version", 2)];
/// The counters keep so many characters of a software's name or version.
const MAX_NAME: usize = 64;

pub(super) fn answer(
    broker: &Broker,
    peer: &mut Peer,
    version: i16,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    let refused = |error: ErrorCode| ApiVersionsResponse::default().with_error_code(error.code());
    if version >= FIRST_WITH_SOFTWARE {
        let (name, of) = (&request.client_software_name, &request.client_software_version);
        if !is_name(name) || !is_name(of) {
            return refused(ErrorCode::InvalidRequest);
        }
        if version >= FIRST_WITH_INTENDED_NODE {
            match (request.cluster_id().as_deref(), request.node_id()) {
                (None, -1) => {}
                (None, _) | (Some(_), -1) => return refused(ErrorCode::InvalidRequest),
                (Some(id), NODE_ID) if id == broker.cluster_id => {}
                _ => return refused(ErrorCode::RebootstrapRequired),
            }
        }
        peer.client = broker.stats.client(shortened(name), shortened(of));
        peer.client.connections.add(1);
    }
    let supported = FEATURES.map(|(name, max)| {
        let name = StrBytes::from_static_str(name);
        SupportedFeatureKey::default().with_name(name).with_min_version(0).with_max_version(max)
    });
    let supported = if version < FIRST_WITH_LEVEL_0 { Vec::new() } else { supported.into() };
    let finalized = FEATURES.map(|(name, level)| {
        let name = StrBytes::from_static_str(name);
        let key = FinalizedFeatureKey::default().with_name(name);
        key.with_min_version_level(level).with_max_version_level(level)
    });
    ApiVersionsResponse::default()
        .with_api_keys(SERVED.iter().map(api_version).collect())
        .with_supported_features(supported)
        .with_finalized_features_epoch(0)
        .with_finalized_features(finalized.into())
}

/// The answer, in version 0, to a version that is not served: the client asks again in one that is (KIP-35).
pub(super) fn unsupported() -> ResponseKind {
    let own = SERVED.iter().filter(|served| served.key == ApiKey::ApiVersions);
    ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UnsupportedVersion.code())
        .with_api_keys(own.map(api_version).collect())
        .into()
}

fn api_version(served: &super::Served) -> ApiVersion {
    // librdkafka before 2.11.1 uses gzip, snappy and LZ4 only if Produce is advertised from version
    // 0. Kafka does that too, and still refuses versions 0 to 2 (KAFKA-18659).
    let min = if served.key == ApiKey::Produce { 0 } else { *served.versions.start() };
    ApiVersion::default()
        .with_api_key(served.key as i16)
        .with_min_version(min)
        .with_max_version(*served.versions.end())
}

fn shortened(name: &str) -> &str {
    name.get(..MAX_NAME).unwrap_or(name)
}

/// Whether the text is what KIP-511 lets a client call itself: letters, digits, `-` and `.`, the latter two not at an
/// end.
fn is_name(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let bytes = text.as_bytes();
    bytes.iter().copied().all(inner)
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
}
