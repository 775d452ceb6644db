//! The APIs that the broker serves, their versions, and their handlers.

mod acls;
mod alter_replica_log_dirs;
mod api_versions;
mod cluster;
mod codec;
mod configs;
mod coordinators;
mod dedup;
mod delete_records;
mod describe_log_dirs;
mod describe_producers;
mod error_codes;
mod faults;
mod forward;
mod internal_topics;
mod list_offsets;
mod memory;
mod partitions;
mod produce;
mod streams;
mod topics;

use crate::broker::Broker;
use crate::fetch::{FetchHandler, SessionFaults};
use crate::net::server::{ConnectionState, RequestOutcome};
use crate::records::Codec;
use crate::tasks::block_if_large;
use bytes::Bytes;
use cluster::ClusterHandler;
pub(crate) use faults::{Probability, ResponseFaults};
pub(crate) use internal_topics::InternalTopicCreator;
use kafka_coordination::wire::cluster::forwarded_versions;
use kafka_coordination::wire::dispatch::ProduceOutcome;
use kafka_coordination::wire::streams::StreamsApi;
use kafka_coordination::wire::{Preamble, decode_request, dispatch};
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;
use produce::ProduceHandler;
use std::fmt::Display;
use std::ops::RangeInclusive;
use tracing::warn;

/// The APIs that the broker serves itself, and not through the `dispatch` or `streams` modules of
/// `kafka_coordination`.
const OWN_APIS: [(ApiKey, RangeInclusive<i16>); 20] = [
    (ApiKey::Produce, 3..=13),
    (ApiKey::Fetch, 4..=18),
    (ApiKey::ListOffsets, 1..=11),
    (ApiKey::Metadata, 0..=13),
    (ApiKey::ApiVersions, 0..=5),
    (ApiKey::CreateTopics, 2..=7),
    (ApiKey::DeleteTopics, 1..=6),
    (ApiKey::DeleteRecords, 0..=2),
    (ApiKey::OffsetForLeaderEpoch, 2..=4),
    (ApiKey::CreatePartitions, 0..=3),
    (ApiKey::DescribeAcls, 1..=3),
    (ApiKey::DescribeConfigs, 1..=4),
    (ApiKey::AlterConfigs, 0..=2),
    (ApiKey::IncrementalAlterConfigs, 0..=1),
    (ApiKey::ListConfigResources, 0..=1),
    (ApiKey::AlterReplicaLogDirs, 1..=2),
    (ApiKey::DescribeLogDirs, 1..=5),
    (ApiKey::DescribeCluster, 0..=2),
    (ApiKey::DescribeProducers, 0..=0),
    (ApiKey::DescribeTopicPartitions, 0..=0),
];

/// The APIs that are served and advertised, excluding the streams group APIs.
fn served_apis() -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    OWN_APIS.into_iter().chain(dispatch::APIS)
}

/// Decodes a request, and passes it to its handler with the parts of the broker that the handler
/// needs. For any input, decoding allocates at most a few times the size of the request.
async fn route(broker: &Broker, peer: &mut ConnectionState, frame: Bytes) -> RequestOutcome {
    let Ok(header_prefix) = Preamble::read(&frame) else {
        return close(peer, "the request is shorter than a header");
    };
    let Preamble { api_key, api_version: version, .. } = header_prefix;
    if let Some(controller) = broker.metadata_source.controller()
        && forwarded_versions(api_key).is_some_and(|versions| versions.contains(&version))
    {
        return forward::handle(controller, &broker.publisher, peer, header_prefix, &frame).await;
    }
    if let Some(api) = StreamsApi::from_key(api_key) {
        let Broker { metadata_source, coordinators, internal_topics, .. } = broker;
        return streams::handle(
            metadata_source,
            coordinators,
            internal_topics,
            peer,
            api,
            header_prefix,
            frame,
        )
        .await;
    }
    let Some((key, versions)) = served_apis().find(|(key, _)| *key as i16 == api_key) else {
        return close(peer, format_args!("API key {api_key} is not served"));
    };
    if !versions.contains(&version) {
        return match key {
            ApiKey::ApiVersions => {
                codec::encode(header_prefix, &api_versions::unsupported_version_response())
            }
            _ => close(peer, format_args!("{key:?} version {version} is not served")),
        };
    }
    let bytes = frame.len();
    let (header, request) = match block_if_large(bytes, || decode_request(frame)) {
        Ok(decoded) => decoded,
        Err(error) => return close(peer, format_args!("invalid {key:?} request: {error}")),
    };
    // The header must not keep the frame alive after a waiting handler has dropped the request.
    let header = detach_header(header);
    if !memory::is_offset_commit_within_limit(&broker.limits, &request) {
        return RequestOutcome::Close;
    }
    // A few compressed bytes can expand to any size, so `block_if_large` must treat such a request
    // as large.
    let (permit, bytes) = if memory::needs_compression_codec(&broker.cache, &request) {
        (broker.network.decompression_permits.acquire().await.ok(), usize::MAX)
    } else {
        (None, bytes)
    };
    if let RequestKind::Fetch(request) = request {
        let encode = |outcome: &dispatch::FetchOutcome| {
            let errors = error_codes::of_fetch(outcome.without_records());
            broker.stats.requests.add_errors(api_key, errors);
            codec::encode_fetch(outcome)
        };
        let outcome = fetch_handler(broker).handle(peer, &header, request, encode).await;
        peer.client.record_api_call(api_key, version);
        return outcome;
    }
    let mut must_close = false;
    let response = match request {
        RequestKind::Produce(request) => {
            match produce_handler(broker).handle(peer, &header, request, bytes, permit).await {
                ProduceOutcome::Respond(response) => Some(response.into()),
                ProduceOutcome::NoResponse => {
                    peer.client.record_api_call(api_key, version);
                    return RequestOutcome::NoResponse;
                }
                ProduceOutcome::Close(response) => {
                    must_close = true;
                    Some(response.into())
                }
            }
        }
        RequestKind::ListOffsets(request) => {
            let handle = || list_offsets::handle(&broker.topics(), peer, &header, request);
            Some(block_if_large(bytes, handle).into())
        }
        request => respond(broker, peer, &header, request).await,
    };
    let Some(response) = response else {
        return RequestOutcome::Close;
    };
    peer.client.record_api_call(api_key, version);
    broker.stats.requests.add_errors(api_key, error_codes::of(&response));
    match response {
        _ if must_close => RequestOutcome::Close,
        ResponseKind::Produce(_)
            if produce::should_drop_response(&broker.faults, &broker.stats, peer) =>
        {
            RequestOutcome::Disconnect
        }
        response => codec::encode(header_prefix, &response),
    }
}

/// Copies the header, so that it no longer references the request's buffer.
fn detach_header(mut header: RequestHeader) -> RequestHeader {
    header.client_id = header.client_id.map(|id| StrBytes::from_string(id.to_string()));
    header.unknown_tagged_fields.clear();
    header
}

fn fetch_handler(broker: &Broker) -> FetchHandler<'_> {
    let Broker { args, replicas, cache, network, stats, .. } = broker;
    // Fault injection: each flag names the error code with which one fetch per client fails.
    let faults =
        SessionFaults { invalid_epoch: args.answer_71_once, id_not_found: args.answer_70_once };
    FetchHandler { replicas, metadata: cache, network, stats, faults }
}

fn produce_handler(broker: &Broker) -> ProduceHandler<'_> {
    let Broker { args, limits, cache, replicas, coordinators, network, stats, .. } = broker;
    let (decompression_permits, has_data_dir) =
        (&network.decompression_permits, args.data_dir.is_some());
    ProduceHandler {
        cache,
        replicas,
        coordinators,
        stats,
        decompression_permits,
        codec: Codec(limits.decompression),
        has_data_dir,
    }
}

/// Logs the reason and closes the connection, for a request that cannot get a response.
fn close(peer: &ConnectionState, reason: impl Display) -> RequestOutcome {
    warn!(client = %peer.remote_address, "connection closed: {reason}");
    RequestOutcome::Close
}

async fn respond(
    broker: &Broker,
    peer: &mut ConnectionState,
    header: &RequestHeader,
    request: RequestKind,
) -> Option<ResponseKind> {
    let Broker { args, metadata_source, cache, coordinators, stats, publisher, .. } = broker;
    let (version, advertised) = (header.request_api_version, args.advertised.as_ref());
    let cluster =
        ClusterHandler { metadata_source, auto_create_topics: args.auto_create, advertised };
    Some(match request {
        RequestKind::ApiVersions(request) => {
            api_versions::handle(cluster, stats, peer, version, &request).into()
        }
        RequestKind::Metadata(request) => cluster.metadata(peer, version, &request).into(),
        RequestKind::DescribeCluster(request) => cluster.describe(peer, &request).into(),
        RequestKind::FindCoordinator(request) => {
            cluster.find_coordinator(peer, version, &request).into()
        }
        RequestKind::DescribeTopicPartitions(request) => {
            cluster.view(&cache.topics()).describe_topic_partitions(&request).into()
        }
        RequestKind::DescribeProducers(request) => {
            describe_producers::handle(&cache.topics(), request).into()
        }
        RequestKind::DeleteRecords(request) => {
            delete_records::handle(cache.topics(), request).await.into()
        }
        RequestKind::OffsetForLeaderEpoch(request) => {
            list_offsets::for_leader_epoch(&cache.topics(), &request).into()
        }
        RequestKind::DescribeLogDirs(request) => {
            let topics = cache.topics();
            let configs = publisher.broker_configs(topics.image());
            describe_log_dirs::handle(&topics, &configs, version, request).into()
        }
        RequestKind::AlterReplicaLogDirs(request) => {
            let topics = cache.topics();
            let configs = publisher.broker_configs(topics.image());
            alter_replica_log_dirs::handle(&topics, &configs, cache.node.id, request).into()
        }
        RequestKind::ListConfigResources(request) => {
            configs::list::handle(cache, version, &request).into()
        }
        RequestKind::DescribeAcls(_) => acls::describe().into(),
        RequestKind::DescribeConfigs(request) => {
            configs::describe::handle(cache, &publisher.defaults, args.is_clustered(), request)
                .into()
        }
        // Single node only: a broker in a cluster has already forwarded these requests to the
        // controller.
        RequestKind::CreateTopics(request) => {
            topics::create(metadata_source.local()?, &request).into()
        }
        RequestKind::DeleteTopics(request) => {
            topics::delete(metadata_source.local()?, version, request).into()
        }
        RequestKind::CreatePartitions(request) => {
            partitions::handle(metadata_source.local()?, request).into()
        }
        RequestKind::AlterConfigs(request) => {
            configs::alter::legacy(metadata_source.local()?, request).into()
        }
        RequestKind::IncrementalAlterConfigs(request) => {
            configs::alter::incremental(metadata_source.local()?, request).into()
        }
        request => {
            return coordinators::respond(metadata_source, coordinators, peer, header, request)
                .await;
        }
    })
}
