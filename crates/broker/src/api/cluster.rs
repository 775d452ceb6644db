//! `Metadata`, `DescribeCluster` and `FindCoordinator`. `kafka_coordination` builds their responses
//! from one metadata image; the broker auto-creates missing topics.

use crate::access::Requester;
use crate::metadata::MetadataSource;
use crate::net::server::ConnectionState;
use crate::topics::Topics;
use kafka_coordination::wire::cluster::ClusterView;
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, MetadataRequest, MetadataResponse, RequestHeader,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::HashMap;
use tokio::task::yield_now;

/// The first version of `FindCoordinator` that looks up a batch of keys (KIP-699).
const FIRST_VERSION_WITH_BATCHED_KEYS: i16 = 4;

/// The parts of the broker that serve the requests that describe the cluster.
#[derive(Clone, Copy)]
pub(super) struct ClusterHandler<'a> {
    pub(super) metadata_source: &'a MetadataSource,
    pub(super) auto_create_topics: bool,
    pub(super) requester: Requester<'a>,
}

impl ClusterHandler<'_> {
    /// The cluster metadata that this broker reports to the client.
    pub(super) fn view<'a>(&'a self, topics: &'a Topics) -> ClusterView<'a> {
        let node = &self.metadata_source.cache().node;
        let mut view = self.requester.view(topics, &node.cluster_id);
        // Clients send admin requests to `controller_id`. This broker reports its own id, since the
        // client can reach it, and forwards those requests.
        let local_node = view.view.alive_node(node.id);
        view.controller_id = local_node.map(|node| node.id).or(view.controller_id);
        view.auto_create_topics = self.auto_create_topics;
        view.coordinator_partitions = topics.coordinator_partitions;
        view
    }

    pub(super) async fn metadata(
        &self,
        peer: &ConnectionState,
        header: &RequestHeader,
        request: &MetadataRequest,
    ) -> MetadataResponse {
        let version = header.request_api_version;
        let respond =
            || self.view(&self.metadata_source.cache().topics()).metadata(request, version);
        let (mut response, missing) = respond();
        if !missing.is_empty() {
            // A single node now waits for its controller. Yielding releases the permit for queries.
            drop(response);
            yield_now().await;
            let client = self.requester.forwarded(header);
            let create = |name| {
                Some((name, self.metadata_source.ensure_topic_for(name, Some(&client)).err()?))
            };
            let errors: HashMap<_, _> =
                missing.iter().map(TopicName::as_str).filter_map(create).collect();
            // Back on a worker, the number of workers bounds the responses that are being built.
            yield_now().await;
            response = respond().0;
            for topic in &mut response.topics {
                if let Some(error) = topic.name.as_ref().and_then(|name| errors.get(name.as_str()))
                {
                    topic.error_code = error.code();
                }
            }
        }
        for node in &mut response.brokers {
            self.set_address(peer, &mut node.host, &mut node.port);
        }
        response
    }

    pub(super) fn describe(
        &self,
        peer: &ConnectionState,
        request: &DescribeClusterRequest,
    ) -> DescribeClusterResponse {
        let mut response =
            self.view(&self.metadata_source.cache().topics()).describe_cluster(request);
        for node in &mut response.brokers {
            self.set_address(peer, &mut node.host, &mut node.port);
        }
        response
    }

    pub(super) fn find_coordinator(
        &self,
        peer: &ConnectionState,
        version: i16,
        request: &FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        let respond =
            || self.view(&self.metadata_source.cache().topics()).find_coordinator(request, version);
        let (mut response, missing) = respond();
        if missing.is_some_and(|kind| self.metadata_source.ensure_topic(kind.topic()).is_ok()) {
            response = respond().0;
        }
        if version < FIRST_VERSION_WITH_BATCHED_KEYS {
            // As in Kafka, these versions have an error message even for `NONE`.
            let error = ErrorCode::from_code(response.error_code);
            response.error_message = error.map(|error| StrBytes::from_static_str(error.name()));
            self.set_address(peer, &mut response.host, &mut response.port);
        }
        for node in &mut response.coordinators {
            self.set_address(peer, &mut node.host, &mut node.port);
        }
        response
    }

    /// Fills in the address of a single-node broker, which is registered with port 0. The address
    /// is the listener's advertised one, or else the local address of the client's connection.
    fn set_address(&self, peer: &ConnectionState, host: &mut StrBytes, port: &mut i32) {
        if *port == 0 {
            let (name, advertised_port) = match &self.requester.listener.advertised {
                Some(endpoint) => (endpoint.host.clone(), endpoint.port),
                None => (peer.local_address.ip().to_string(), peer.local_address.port()),
            };
            (*host, *port) = (StrBytes::from_string(name), advertised_port.into());
        }
    }
}
