//! `ApiVersions`: a client's first request, which carries the client software name and version.

use super::cluster::ClusterHandler;
use super::served::{self, Api, Rule};
use crate::net::server::ConnectionState;
use crate::stats::Stats;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::MetadataImage as _;
use kafka_coordination::wire::dispatch::check_api_versions;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, ResponseKind};
use std::ops::RangeInclusive;

/// The first version with the client software name and version (KIP-511).
const FIRST_VERSION_WITH_SOFTWARE: i16 = 3;
/// The length to which a client software name or version is truncated in the statistics.
const MAX_SOFTWARE_NAME_LEN: usize = 64;

pub(super) fn handle(
    handler: ClusterHandler<'_>,
    stats: &Stats,
    peer: &mut ConnectionState,
    version: i16,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    let cache = handler.metadata_source.cache();
    if let Err(error) = check_api_versions(request, version, &cache.node.cluster_id, cache.node.id)
    {
        return ApiVersionsResponse::default().with_error_code(error.code());
    }
    if version >= FIRST_VERSION_WITH_SOFTWARE {
        let (name, software_version) =
            (&request.client_software_name, &request.client_software_version);
        peer.client = stats.client(truncate_name(name), truncate_name(software_version));
        peer.client.connections.add(1);
    }
    let controller = handler.metadata_source.controller();
    let apis = served::all(controller.is_some()).filter_map(|api| {
        let versions = match controller.filter(|_| api.rule == Rule::Controller) {
            Some(controller) => controller.forwarded_versions(api.key)?,
            None => api.versions,
        };
        Some(entry(api.key, &versions))
    });
    let response = ApiVersionsResponse::default().with_api_keys(apis.collect());
    let kraft_version = controller.map_or(0, |it| it.quorum.borrow().kraft_version);

    let topics = cache.topics();
    let view = handler.view(&topics);
    // A single node has no `metadata.version`, and clients ignore features without an epoch.
    view.with_features(response, version, &cache.node.features, kraft_version)
        .with_finalized_features_epoch(topics.image().offset())
}

/// The version 0 response to an unsupported version. The client retries with a supported version
/// (KIP-35).
pub(super) fn unsupported_version(api: &Api) -> ResponseKind {
    ApiVersionsResponse::default()
        .with_api_keys(vec![entry(api.key, &api.versions)])
        .with_error_code(ErrorCode::UnsupportedVersion.code())
        .into()
}

fn entry(key: i16, versions: &RangeInclusive<i16>) -> ApiVersion {
    let api = ApiVersion::default().with_api_key(key);
    api.with_min_version(*versions.start()).with_max_version(*versions.end())
}

fn truncate_name(name: &str) -> &str {
    name.get(..MAX_SOFTWARE_NAME_LEN).unwrap_or(name)
}
