//! The APIs that the broker serves: which, in which versions, and who answers them.

mod acls;
mod add_offsets;
mod add_partitions;
mod api_versions;
mod cluster;
mod codec;
mod configs;
mod coordinator;
mod delete_records;
mod describe_log_dirs;
mod describe_producers;
mod describe_topic_partitions;
mod describe_transactions;
mod each_once;
mod end_txn;
mod groups;
mod list_offsets;
mod metadata;
mod partitions;
mod produce;
mod producer_id;
mod topics;
mod write_markers;

use crate::admission;
use crate::broker::Broker;
use crate::fetch;
use crate::server::{Peer, aside};
use crate::traffic::Frame;
use bytes::Bytes;
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;
use std::fmt::Display;
use std::ops::RangeInclusive;
use tracing::warn;

/// What becomes of a request.
#[derive(Debug)]
pub(crate) enum Answer {
    /// This frame goes back.
    Reply(Frame),
    /// The client wants no answer.
    Silence,
    /// The answer is lost on purpose, and with it the connection.
    HangUp,
    /// The bytes make no sense, or leave no other way to say that they failed.
    Close,
}

/// An API as the broker serves it.
#[derive(Debug)]
struct Served {
    key: ApiKey,
    name: &'static str,
    versions: RangeInclusive<i16>,
}

/// Everything that is served, which is everything that is advertised.
const SERVED: [Served; 38] = [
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

const fn served(key: ApiKey, name: &'static str, versions: RangeInclusive<i16>) -> Served {
    Served { key, name, versions }
}

/// Answers one request. Whatever its bytes are, decoding them takes no more memory than a few times their number.
pub(crate) async fn answer(broker: &Broker, peer: &mut Peer, frame: Bytes) -> Answer {
    let Ok(preamble) = Preamble::read(&frame) else {
        return close(peer, "the request is shorter than a header");
    };
    let Preamble { api_key, api_version: version, .. } = preamble;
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
    let (header, request) = match aside(bytes, || decode_request(frame)) {
        Ok(decoded) => decoded,
        Err(error) => return close(peer, format_args!("invalid {} request: {error}", served.name)),
    };
    // Nothing of the frame stays behind when a handler that waits has dropped the request.
    let client_id = header.client_id.as_deref().unwrap_or_default().to_owned();
    drop(header);
    if !admission::keys_fit(broker, &request) {
        return Answer::Close;
    }
    // A few compressed bytes can be any amount of work.
    let (_decoder, bytes) = if admission::needs_codec(broker, &request) {
        (broker.traffic.decoders.acquire().await.ok(), usize::MAX)
    } else {
        (None, bytes)
    };
    if let RequestKind::Fetch(request) = request {
        let fetched = fetch::answer(broker, peer, &client_id, version, request).await;
        peer.client.called(served.name, version);
        return aside(fetched.cost(), || codec::encode_fetch(preamble, fetched));
    }
    let silent = matches!(&request, RequestKind::Produce(request) if request.acks == 0);
    let response = match request {
        RequestKind::Produce(request) => {
            Some(aside(bytes, || produce::answer(broker, peer, version, request)).into())
        }
        RequestKind::ListOffsets(request) => {
            Some(aside(bytes, || list_offsets::answer(broker, version, request)).into())
        }
        request => respond(broker, peer, &client_id, version, request).await,
    };
    let Some(response) = response else {
        return Answer::Close;
    };
    peer.client.called(served.name, version);
    match response {
        // The only way to tell a client that waits for no answer.
        ResponseKind::Produce(response) if silent && produce::has_error(&response) => Answer::Close,
        _ if silent => Answer::Silence,
        ResponseKind::Produce(_) if produce::loses_response(broker, peer) => Answer::HangUp,
        response => codec::encode(preamble, &response),
    }
}

/// Closes the connection over a request that cannot get a response.
fn close(peer: &Peer, reason: impl Display) -> Answer {
    warn!(client = %peer.from, "connection closed: {reason}");
    Answer::Close
}

/// The host and the port of this broker, for every response that names it.
fn advertised(broker: &Broker, peer: &Peer) -> (StrBytes, i32) {
    let (host, port) = match &broker.args.advertised {
        Some(endpoint) => (endpoint.host.clone(), endpoint.port),
        None => (peer.reached_at.ip().to_string(), peer.reached_at.port()),
    };
    (StrBytes::from_string(host), port.into())
}

async fn respond(
    broker: &Broker,
    peer: &mut Peer,
    client_id: &str,
    version: i16,
    request: RequestKind,
) -> Option<ResponseKind> {
    Some(match request {
        RequestKind::ApiVersions(request) => {
            api_versions::answer(broker, peer, version, &request).into()
        }
        RequestKind::Metadata(request) => metadata::answer(broker, peer, version, request).into(),
        RequestKind::DescribeCluster(request) => cluster::answer(broker, peer, &request).into(),
        RequestKind::FindCoordinator(request) => {
            coordinator::answer(broker, peer, version, request).into()
        }
        RequestKind::InitProducerId(request) => {
            producer_id::answer(broker, version, &request).into()
        }
        RequestKind::AddPartitionsToTxn(request) => {
            add_partitions::answer(broker, version, &request).into()
        }
        RequestKind::AddOffsetsToTxn(request) => {
            add_offsets::answer(broker, version, &request).into()
        }
        RequestKind::EndTxn(request) => end_txn::answer(broker, version, &request).into(),
        RequestKind::WriteTxnMarkers(request) => write_markers::answer(broker, &request).into(),
        RequestKind::DescribeProducers(request) => {
            describe_producers::answer(broker, request).into()
        }
        RequestKind::DescribeTransactions(request) => {
            describe_transactions::describe(broker, &request).into()
        }
        RequestKind::ListTransactions(request) => {
            describe_transactions::list(broker, &request).into()
        }
        RequestKind::CreateTopics(request) => topics::create(broker, &request).into(),
        RequestKind::DeleteTopics(request) => topics::delete(broker, version, request).into(),
        RequestKind::CreatePartitions(request) => partitions::answer(broker, request).into(),
        RequestKind::DeleteRecords(request) => delete_records::answer(broker, request).into(),
        RequestKind::DescribeTopicPartitions(request) => {
            describe_topic_partitions::answer(broker, &request).into()
        }
        RequestKind::DescribeLogDirs(request) => describe_log_dirs::answer(broker, request).into(),
        RequestKind::DescribeAcls(_) => acls::describe().into(),
        RequestKind::DescribeConfigs(request) => configs::describe::answer(broker, request).into(),
        RequestKind::AlterConfigs(request) => configs::alter::entirely(broker, request).into(),
        RequestKind::IncrementalAlterConfigs(request) => {
            configs::alter::incrementally(broker, request).into()
        }
        request => return groups::answer(broker, peer, client_id, version, request).await,
    })
}
