//! The APIs that the broker serves: which, in which versions, and their handlers.

mod acls;
mod api_versions;
mod cluster;
mod codec;
mod configs;
mod coordinators;
mod dedup;
mod delete_records;
mod describe_log_dirs;
mod describe_producers;
mod forward;
mod internal_topics;
mod list_offsets;
mod partitions;
pub(crate) mod produce;
mod streams;
mod topics;

use crate::broker::Broker;
use crate::fetch::{FetchHandler, SessionFaults};
use crate::network::Frame;
use crate::request_memory;
use crate::server::{Peer, block_if_large};
use bytes::Bytes;
pub(crate) use internal_topics::InternalTopicCreator;
use kafka_coordination::wire::cluster::forwarded_versions;
use kafka_coordination::wire::streams::StreamsApi;
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;
use std::fmt::Display;
use std::ops::RangeInclusive;
use tracing::warn;

/// The result of handling a request.
#[derive(Debug)]
pub(crate) enum RequestOutcome {
    /// Send this response.
    Reply(Frame),
    /// The client expects no response (`acks=0`).
    NoResponse,
    /// Drop the response and close the connection, for `--drop-responses`.
    Disconnect,
    /// Close the connection: the request is malformed, or no response can carry its error.
    Close,
}

/// An API as the broker serves it.
#[derive(Debug)]
struct ServedApi {
    key: ApiKey,
    name: &'static str,
    versions: RangeInclusive<i16>,
}

/// The APIs that are served and advertised, beside those of streams groups.
const SERVED: [ServedApi; 39] = [
    served(ApiKey::Produce, "Produce", 3..=13),
    served(ApiKey::Fetch, "Fetch", 4..=18),
    served(ApiKey::ListOffsets, "ListOffsets", 1..=11),
    served(ApiKey::Metadata, "Metadata", 0..=13),
    served(ApiKey::OffsetCommit, "OffsetCommit", 2..=10),
    served(ApiKey::OffsetFetch, "OffsetFetch", 1..=10),
    served(ApiKey::FindCoordinator, "FindCoordinator", 0..=6),
    served(ApiKey::JoinGroup, "JoinGroup", 0..=9),
    served(ApiKey::Heartbeat, "Heartbeat", 0..=4),
    served(ApiKey::LeaveGroup, "LeaveGroup", 0..=5),
    served(ApiKey::SyncGroup, "SyncGroup", 0..=5),
    served(ApiKey::DescribeGroups, "DescribeGroups", 0..=6),
    served(ApiKey::ListGroups, "ListGroups", 0..=5),
    served(ApiKey::DeleteGroups, "DeleteGroups", 0..=3),
    served(ApiKey::OffsetDelete, "OffsetDelete", 0..=0),
    served(ApiKey::ApiVersions, "ApiVersions", 0..=5),
    served(ApiKey::CreateTopics, "CreateTopics", 2..=7),
    served(ApiKey::DeleteTopics, "DeleteTopics", 1..=6),
    served(ApiKey::DeleteRecords, "DeleteRecords", 0..=2),
    served(ApiKey::OffsetForLeaderEpoch, "OffsetForLeaderEpoch", 2..=4),
    served(ApiKey::InitProducerId, "InitProducerId", 0..=5),
    served(ApiKey::AddPartitionsToTxn, "AddPartitionsToTxn", 0..=5),
    served(ApiKey::AddOffsetsToTxn, "AddOffsetsToTxn", 0..=4),
    served(ApiKey::EndTxn, "EndTxn", 0..=5),
    served(ApiKey::TxnOffsetCommit, "TxnOffsetCommit", 0..=6),
    served(ApiKey::WriteTxnMarkers, "WriteTxnMarkers", 1..=2),
    served(ApiKey::CreatePartitions, "CreatePartitions", 0..=3),
    served(ApiKey::DescribeAcls, "DescribeAcls", 1..=3),
    served(ApiKey::DescribeConfigs, "DescribeConfigs", 1..=4),
    served(ApiKey::AlterConfigs, "AlterConfigs", 0..=2),
    served(ApiKey::IncrementalAlterConfigs, "IncrementalAlterConfigs", 0..=1),
    served(ApiKey::DescribeLogDirs, "DescribeLogDirs", 1..=5),
    served(ApiKey::DescribeCluster, "DescribeCluster", 0..=2),
    served(ApiKey::DescribeProducers, "DescribeProducers", 0..=0),
    served(ApiKey::DescribeTransactions, "DescribeTransactions", 0..=0),
    served(ApiKey::ListTransactions, "ListTransactions", 0..=2),
    served(ApiKey::ConsumerGroupHeartbeat, "ConsumerGroupHeartbeat", 0..=1),
    served(ApiKey::ConsumerGroupDescribe, "ConsumerGroupDescribe", 0..=1),
    served(ApiKey::DescribeTopicPartitions, "DescribeTopicPartitions", 0..=0),
];

const fn served(key: ApiKey, name: &'static str, versions: RangeInclusive<i16>) -> ServedApi {
    ServedApi { key, name, versions }
}

/// Handles one request. Decoding takes at most a few times its size in memory, whatever it
/// contains.
pub(crate) async fn handle(broker: &Broker, peer: &mut Peer, frame: Bytes) -> RequestOutcome {
    let Ok(preamble) = Preamble::read(&frame) else {
        return close(peer, "the request is shorter than a header");
    };
    let Preamble { api_key, api_version: version, .. } = preamble;
    if let Some(controller) = broker.controller()
        && forwarded_versions(api_key).is_some_and(|versions| versions.contains(&version))
    {
        return forward::handle(controller, peer, preamble, &frame).await;
    }
    if let Some(api) = StreamsApi::from_key(api_key) {
        return streams::handle(broker, peer, api, preamble, frame).await;
    }
    let Some(served) = SERVED.iter().find(|served| served.key as i16 == api_key) else {
        return close(peer, format_args!("API key {api_key} is not served"));
    };
    if !served.versions.contains(&version) {
        return match served.key {
            ApiKey::ApiVersions => codec::encode(preamble, &api_versions::unsupported()),
            _ => close(peer, format_args!("{} version {version} is not served", served.name)),
        };
    }
    let bytes = frame.len();
    let (header, request) = match block_if_large(bytes, || decode_request(frame)) {
        Ok(decoded) => decoded,
        Err(error) => return close(peer, format_args!("invalid {} request: {error}", served.name)),
    };
    // Nothing of the frame stays behind when a handler that waits has dropped the request.
    let header = detached(header);
    if !request_memory::keys_fit(broker, &request) {
        return RequestOutcome::Close;
    }
    // A few compressed bytes can be any amount of work.
    let (decoder, bytes) = if request_memory::needs_codec(broker, &request) {
        (broker.network.decoders.acquire().await.ok(), usize::MAX)
    } else {
        (None, bytes)
    };
    if let RequestKind::Fetch(request) = request {
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let fetched = fetch_handler(broker).handle(peer, client_id, version, request).await;
        peer.client.called(served.name, version);
        return block_if_large(fetched.cost(), || codec::encode_fetch(preamble, fetched));
    }
    let silent = matches!(&request, RequestKind::Produce(request) if request.acks == 0);
    let response = match request {
        RequestKind::Produce(request) => {
            let produced = produce::append(broker, peer, version, request, bytes).await;
            if produced.has_to_wait() {
                // The followers' fetches must not wait for what this request no longer needs.
                drop(decoder);
                peer.release_records();
            }
            Some(produced.into_response(broker, version).await.into())
        }
        RequestKind::ListOffsets(request) => Some(
            block_if_large(bytes, || list_offsets::handle(&broker.topics(), version, request))
                .into(),
        ),
        request => respond(broker, peer, &header, request).await,
    };
    let Some(response) = response else {
        return RequestOutcome::Close;
    };
    peer.client.called(served.name, version);
    match response {
        // The only way to signal the error to a client that waits for no response.
        ResponseKind::Produce(response) if silent && produce::has_error(&response) => {
            RequestOutcome::Close
        }
        _ if silent => RequestOutcome::NoResponse,
        ResponseKind::Produce(_) if produce::loses_response(broker, peer) => {
            RequestOutcome::Disconnect
        }
        response => codec::encode(preamble, &response),
    }
}

/// The header, without references to the bytes of its request.
fn detached(mut header: RequestHeader) -> RequestHeader {
    header.client_id = header.client_id.map(|id| StrBytes::from_string(id.to_string()));
    header.unknown_tagged_fields.clear();
    header
}

fn fetch_handler(broker: &Broker) -> FetchHandler<'_> {
    let Broker { args, replicas, topics, network, stats, node, .. } = broker;
    let faults =
        SessionFaults { invalid_epoch: args.answer_71_once, id_not_found: args.answer_70_once };
    FetchHandler { replicas, topics, network, stats, faults, listener: &node.listener }
}

/// Closes the connection over a request that cannot get a response.
fn close(peer: &Peer, reason: impl Display) -> RequestOutcome {
    warn!(client = %peer.from, "connection closed: {reason}");
    RequestOutcome::Close
}

async fn respond(
    broker: &Broker,
    peer: &mut Peer,
    header: &RequestHeader,
    request: RequestKind,
) -> Option<ResponseKind> {
    let version = header.request_api_version;
    Some(match request {
        RequestKind::ApiVersions(request) => {
            api_versions::handle(broker, peer, version, &request).into()
        }
        RequestKind::Metadata(request) => cluster::metadata(broker, peer, version, &request).into(),
        RequestKind::DescribeCluster(request) => cluster::describe(broker, peer, &request).into(),
        RequestKind::FindCoordinator(request) => {
            cluster::find_coordinator(broker, peer, version, &request).into()
        }
        RequestKind::DescribeProducers(request) => {
            describe_producers::handle(&broker.topics(), request).into()
        }
        RequestKind::CreateTopics(request) => topics::create(broker, &request).into(),
        RequestKind::DeleteTopics(request) => topics::delete(broker, version, request).into(),
        RequestKind::CreatePartitions(request) => partitions::handle(broker, request).into(),
        RequestKind::DeleteRecords(request) => {
            delete_records::handle(broker.topics(), request).await.into()
        }
        RequestKind::OffsetForLeaderEpoch(request) => {
            list_offsets::for_leader_epoch(&broker.topics(), &request).into()
        }
        RequestKind::DescribeTopicPartitions(request) => {
            cluster::view(broker, &broker.topics()).describe_topic_partitions(&request).into()
        }
        RequestKind::DescribeLogDirs(request) => {
            describe_log_dirs::handle(&broker.topics(), broker.args.data_dir.as_deref(), request)
                .into()
        }
        RequestKind::DescribeAcls(_) => acls::describe().into(),
        RequestKind::DescribeConfigs(request) => configs::describe::handle(broker, request).into(),
        RequestKind::AlterConfigs(request) => configs::alter::legacy(broker, request).into(),
        RequestKind::IncrementalAlterConfigs(request) => {
            configs::alter::incremental(broker, request).into()
        }
        request => return coordinators::respond(broker, peer, header, request).await,
    })
}
