//! The requests that this broker sends to other brokers for share groups.
//!
//! A broker serves the requests of a connection one at a time, and these wait for replication. So
//! each destination has a few connections.

use super::PeerConnection;
use crate::console::RateLimitedWarning;
use crate::sync::lock;
use crate::topics::MetadataCache;
use kafka_coordination::broker::{ShareStateRequest, ShareStateResponse};
use kafka_coordination::{ErrorCode, TopicPartition};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, RequestKind};
use kafka_protocol::protocol::{Request, StrBytes};
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// Kafka's `request.timeout.ms`. It includes the wait for a connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a request in flight checks whether its broker has been fenced.
const FENCE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CONNECTIONS_PER_BROKER: usize = 8;

static UNREACHABLE_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The connections to other brokers.
#[derive(Debug)]
pub(crate) struct BrokerPool {
    by_broker_id: Mutex<HashMap<i32, Arc<Connections>>>,
    cache: Arc<MetadataCache>,
}

#[derive(Debug)]
struct Connections {
    permits: Semaphore,
    idle: Mutex<Vec<PeerConnection>>,
}

impl BrokerPool {
    pub(crate) fn new(cache: Arc<MetadataCache>) -> Self {
        Self { by_broker_id: Mutex::default(), cache }
    }

    /// Sends a request of the persister.
    pub(crate) async fn share_state(
        &self,
        node_id: i32,
        request: &ShareStateRequest,
    ) -> Result<ShareStateResponse, ErrorCode> {
        self.with_connection(node_id, |mut connection, (host, port)| async move {
            let mut open = connection.checkout((&host, port), REQUEST_TIMEOUT).await?;
            let call = open.encoder.share_state(request);
            let response = open.send(call).await?;
            connection.checkin(open);
            Ok((connection, response))
        })
        .await
    }

    /// Asks a leader for the offsets of its partitions at a `timestamp` of `ListOffsets`.
    pub(crate) async fn list_offsets(
        &self,
        node_id: i32,
        timestamp: i64,
        partitions: &BTreeSet<&TopicPartition>,
    ) -> Result<Vec<(TopicPartition, Result<i64, ErrorCode>)>, ErrorCode> {
        let mut request = ListOffsetsRequest::default().with_replica_id((-1).into());
        for TopicPartition { topic, partition } in partitions {
            let partition = ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_timestamp(timestamp);
            match request.topics.last_mut() {
                Some(last) if last.name.as_str() == topic.as_str() => {
                    last.partitions.push(partition);
                }
                _ => request.topics.push(
                    ListOffsetsTopic::default()
                        .with_name(StrBytes::from_string(topic.to_string()).into())
                        .with_partitions(vec![partition]),
                ),
            }
        }
        let response = self.call(node_id, 5..=7, request).await?;
        let results = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let code =
                    ErrorCode::from_code(it.error_code).unwrap_or(ErrorCode::UnknownServerError);
                let result = if code.is_none() { Ok(it.offset) } else { Err(code) };
                (TopicPartition::new(topic.name.as_str(), it.partition_index), result)
            })
        });
        Ok(results.collect())
    }

    /// Sends a request in the highest of `versions` that the broker supports.
    pub(crate) async fn call<R: Request + Into<RequestKind>>(
        &self,
        node_id: i32,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Result<R::Response, ErrorCode> {
        self.with_connection(node_id, |mut connection, (host, port)| async move {
            let call = connection.call((&host, port), versions, REQUEST_TIMEOUT, |_| request);
            let (response, _) = call.await?;
            Ok((connection, response))
        })
        .await
    }

    /// Runs `exchange` with a connection and the broker's address. The connection is closed unless
    /// `exchange` returns it in time, so that nothing is sent after the timeout.
    async fn with_connection<T, F: Future<Output = io::Result<(PeerConnection, T)>>>(
        &self,
        node_id: i32,
        exchange: impl FnOnce(PeerConnection, (String, u16)) -> F,
    ) -> Result<T, ErrorCode> {
        let connections =
            Arc::clone(lock(&self.by_broker_id).entry(node_id).or_insert_with(|| {
                let permits = Semaphore::new(CONNECTIONS_PER_BROKER);
                Arc::new(Connections { permits, idle: Mutex::default() })
            }));
        let send = |address| async {
            let _permit = connections.permits.acquire().await.map_err(io::Error::other)?;
            let idle = lock(&connections.idle).pop();
            let connection =
                idle.unwrap_or_else(|| PeerConnection::to_brokers(&self.cache.node, "share"));
            let (connection, response) = exchange(connection, address).await?;
            lock(&connections.idle).push(connection);
            io::Result::Ok(response)
        };
        let result = tokio::select! {
            result = unless_fenced(&self.cache, node_id, send) => result,
            () = sleep(REQUEST_TIMEOUT) => return Err(ErrorCode::RequestTimedOut),
        };
        result.ok_or(ErrorCode::NetworkException)?.map_err(|error| {
            UNREACHABLE_WARNING
                .warn(format_args!("broker {node_id} gets no requests for share groups: {error}"));
            match error.kind() {
                io::ErrorKind::Unsupported => ErrorCode::UnsupportedVersion,
                _ => ErrorCode::NetworkException,
            }
        })
    }
}

/// Runs `call` with the address of a broker. Returns `None` if the broker is fenced first, since
/// its partitions then have other leaders.
pub(super) async fn unless_fenced<F: Future>(
    cache: &MetadataCache,
    node_id: i32,
    call: impl FnOnce((String, u16)) -> F,
) -> Option<F::Output> {
    let address = || {
        let topics = cache.topics();
        let node = topics.image().on_listener(&cache.node.listener).alive_node(node_id)?;
        Some((node.host.to_owned(), node.port))
    };
    let fenced = async {
        while address().is_some() {
            sleep(FENCE_CHECK_INTERVAL).await;
        }
    };
    let call = call(address()?);
    tokio::select! {
        output = call => Some(output),
        () = fenced => None,
    }
}
