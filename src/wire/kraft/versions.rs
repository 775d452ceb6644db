//! The quorum's APIs, their versions, and version negotiation between two nodes.

use super::inbound::ReplyTo;
use super::outbound::check_correlation;
use super::partition::error_from_code;
use crate::error_code::ErrorCode;
use crate::kraft::voters::SupportedVersions;
use crate::wire::decode::decode_response_as;
use crate::wire::{Preamble, WireError};
use bytes::Bytes;
use core::ops::RangeInclusive;
use kafka_protocol::messages::api_versions_response::{ApiVersion, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;

/// An API key with its minimum and maximum version.
type ApiRange = (ApiKey, i16, i16);

/// The APIs that a replica serves, sorted by key. `Fetch` below version 13 has no topic id, and
/// gets an unknown topic error.
const SERVED_APIS: [ApiRange; 10] = [
    (ApiKey::Fetch, 4, 18),
    (ApiKey::ApiVersions, 0, 4),
    (ApiKey::Vote, 0, 2),
    (ApiKey::BeginQuorumEpoch, 0, 1),
    (ApiKey::EndQuorumEpoch, 0, 1),
    (ApiKey::DescribeQuorum, 0, 2),
    (ApiKey::FetchSnapshot, 0, 1),
    (ApiKey::AddRaftVoter, 0, 1),
    (ApiKey::RemoveRaftVoter, 0, 0),
    (ApiKey::UpdateRaftVoter, 0, 0),
];

/// The APIs whose requests a replica sends.
pub(super) const SENT_APIS: [ApiRange; 9] = [
    (ApiKey::Fetch, 13, 18),
    (ApiKey::ApiVersions, 0, 4),
    (ApiKey::Vote, 0, 2),
    (ApiKey::BeginQuorumEpoch, 0, 1),
    (ApiKey::EndQuorumEpoch, 0, 1),
    (ApiKey::FetchSnapshot, 0, 1),
    (ApiKey::AddRaftVoter, 0, 1),
    (ApiKey::RemoveRaftVoter, 0, 0),
    (ApiKey::UpdateRaftVoter, 0, 0),
];

/// The API keys and versions that [`Received::decode`](super::Received::decode) accepts, sorted by
/// key. A node advertises them to its peers.
pub fn served_versions() -> impl Iterator<Item = (i16, RangeInclusive<i16>)> {
    SERVED_APIS.into_iter().map(|(key, first, last)| (key as i16, first..=last))
}

/// Checks that a replica serves this API at this version.
///
/// # Errors
/// [`WireError::UnsupportedApi`], [`WireError::UnsupportedVersion`].
pub(super) fn check_served(api_key: i16, version: i16) -> Result<(), WireError> {
    let mut served = SERVED_APIS.into_iter();
    match served.find(|(key, ..)| *key as i16 == api_key) {
        None => Err(WireError::UnsupportedApi { api_key }),
        Some((_, first, last)) if (first..=last).contains(&version) => Ok(()),
        Some((_, first, last)) => {
            Err(WireError::UnsupportedVersion { api_key, version, first, last })
        }
    }
}

/// The minimum and maximum version at which a replica sends requests of this API.
pub(super) fn sent_versions(api: ApiKey) -> (i16, i16) {
    let mut sent = SENT_APIS.into_iter();
    sent.find(|(key, ..)| *key == api).map_or((0, 0), |(_, first, last)| (first, last))
}

/// The feature whose level decides whether the voter set is stored in the log (KIP-853).
const KRAFT_VERSION: &str = "kraft.version";

/// The first version of the response with features.
const FEATURES_VERSION: i16 = 3;

/// The first version of the response that may list features with minimum level 0 (KAFKA-17011).
const LEVEL_ZERO_VERSION: i16 = 4;

/// The response to `ApiVersions`: these APIs with their versions, and `kraft.version` as the only
/// supported feature.
pub fn api_versions_response(
    apis: impl IntoIterator<Item = (i16, RangeInclusive<i16>)>,
    supported: SupportedVersions,
    version: i16,
) -> ApiVersionsResponse {
    let has_feature =
        version >= LEVEL_ZERO_VERSION || version >= FEATURES_VERSION && supported.min() > 0;
    let feature = has_feature.then(|| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(KRAFT_VERSION))
            .with_min_version(supported.min())
            .with_max_version(supported.max())
    });
    ApiVersionsResponse::default()
        .with_api_keys(apis.into_iter().map(api_version_entry).collect())
        .with_supported_features(feature.into_iter().collect())
}

/// Encodes the response to an `ApiVersions` request of an unknown version: a version 0 response
/// with the supported versions of `ApiVersions` (KIP-511).
///
/// # Errors
/// Same as [`ReplyTo::encode`]. These errors do not occur in practice.
pub fn unsupported_api_versions(request: Preamble) -> Result<Bytes, WireError> {
    let key = ApiKey::ApiVersions as i16;
    let supported_apis =
        served_versions().filter(|(served, _)| *served == key).map(api_version_entry);
    let response = ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UnsupportedVersion.code())
        .with_api_keys(supported_apis.collect());
    ReplyTo::new(Preamble { api_version: 0, ..request }).encode(&response)
}

fn api_version_entry((key, versions): (i16, RangeInclusive<i16>)) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(key)
        .with_min_version(*versions.start())
        .with_max_version(*versions.end())
}

pub(super) fn request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str(env!("CARGO_PKG_NAME")))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

/// The levels of `kraft.version` in a response; `None` if the feature is missing or its range is
/// invalid.
pub(super) fn kraft_versions(response: &ApiVersionsResponse) -> Option<SupportedVersions> {
    let mut features = response.supported_features.iter();
    let feature = features.find(|feature| feature.name.as_str() == KRAFT_VERSION)?;
    SupportedVersions::new(feature.min_version, feature.max_version).ok()
}

/// The negotiated version of each API that a replica sends: the latest version that both ends of a
/// connection support, according to the peer's `ApiVersions` response. Until that response arrives,
/// use [`Default`], which supports only `ApiVersions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerVersions {
    /// One entry for each API in [`SENT_APIS`].
    latest: [Option<i16>; SENT_APIS.len()],
}

impl PeerVersions {
    /// Decodes an `ApiVersions` response, starting at its header. Returns its error code and the
    /// negotiated versions.
    ///
    /// With `UNSUPPORTED_VERSION`, the result has the version of `ApiVersions` at which to retry
    /// the request. With any other error the result has no versions.
    ///
    /// # Errors
    /// Same as [`decode_answer`](super::decode_answer).
    pub fn decode(request: Preamble, response: Bytes) -> Result<(ErrorCode, Self), WireError> {
        check_correlation(request, &response)?;
        let (_, response): (_, ApiVersionsResponse) =
            decode_response_as(response, ApiKey::ApiVersions, request.api_version)?;
        Ok((error_from_code(response.error_code), Self::of(&response)))
    }

    /// Negotiates the versions from a peer's `ApiVersions` response. O(APIs in the response).
    pub fn of(response: &ApiVersionsResponse) -> Self {
        let latest = SENT_APIS.map(|(key, first, last)| {
            let mut apis = response.api_keys.iter();
            let api = apis.find(|api| api.api_key == key as i16)?;
            let latest = last.min(api.max_version);
            (latest >= first.max(api.min_version)).then_some(latest)
        });
        Self { latest }
    }

    /// The version at which a request of this API is sent; `None` if there is no common version.
    pub fn version(&self, api_key: i16) -> Option<i16> {
        let position = SENT_APIS.iter().position(|(key, ..)| *key as i16 == api_key)?;
        self.latest.get(position).copied().flatten()
    }
}

impl Default for PeerVersions {
    fn default() -> Self {
        let api_versions_only = |(key, _, last)| matches!(key, ApiKey::ApiVersions).then_some(last);
        Self { latest: SENT_APIS.map(api_versions_only) }
    }
}
