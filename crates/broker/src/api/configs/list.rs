//! `ListConfigResources` (KIP-1142). Version 0 lists only the subscriptions to client metrics.

use super::str_bytes;
use crate::config::resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::topics::MetadataCache;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

/// The resource types, in the order of Kafka's response.
const RESOURCE_TYPES: &[i8] = &[GROUP, CLIENT_METRICS, BROKER_LOGGER, BROKER, TOPIC];

pub(in crate::api) fn handle(
    cache: &MetadataCache,
    listener: &str,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let supported = if version == 0 { &[CLIENT_METRICS] } else { RESOURCE_TYPES };
    let (requested, response) = (&request.resource_types, ListConfigResourcesResponse::default());
    if !requested.iter().all(|kind| supported.contains(kind)) {
        return response.with_error_code(ErrorCode::UnsupportedVersion.code());
    }
    let topics = cache.topics();
    let names = |kind: i8| -> Vec<String> {
        match kind {
            TOPIC => topics.topic_views().map(|topic| topic.name().to_owned()).collect(),
            BROKER | BROKER_LOGGER => {
                let brokers = topics.image().broker_registrations();
                let reachable = brokers.filter(|(_, it)| it.listener(listener).is_some());
                reachable.map(|(id, _)| id.to_string()).collect()
            }
            _ => {
                let resources = topics.image().config_resources().filter(|(it, _)| it.0 == kind);
                resources.map(|(_, name)| name.to_owned()).collect()
            }
        }
    };
    let kinds = supported.iter().filter(|kind| requested.is_empty() || requested.contains(kind));
    let resources = kinds.flat_map(|&kind| {
        names(kind).into_iter().map(move |name| {
            ConfigResource::default().with_resource_type(kind).with_resource_name(str_bytes(name))
        })
    });
    response.with_config_resources(resources.collect())
}
