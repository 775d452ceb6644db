//! Replication requests: a follower's `Fetch` and `ListOffsets` to its leaders, and a leader's
//! `AlterPartition` to the controller. Kafka: `ReplicaFetcherManager`.
//!
//! Each leader gets two tasks, each with its own connection, so that a fetch that waits for records
//! does not block `ListOffsets`. The task that fetches and appends has its own thread. The
//! `Replication` state machine decides which request to send when, and backs off after errors.

use super::{Controller, PeerConnection};
use crate::console::RateLimitedWarning;
use crate::partition::Replicas;
use crate::tasks::{block_if_large, propagate_panic, run_on_own_thread};
use crate::topics::MetadataCache;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{
    FollowerUpdate, ReplicaFetch, ReplicaListOffsets, ReplicationEffect,
};
use kafka_coordination::partition::AlterPartitionRequest;
use kafka_coordination::wire::partition::{
    REPLICA_FETCH_VERSIONS, alter_partition_results, fetched_partitions, list_offsets_request,
    list_offsets_result, replica_fetch_request, replica_fetch_response,
};
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestKind};
use kafka_protocol::protocol::Request;
use std::collections::HashMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

const FETCHER: &str = "fetcher-0";
/// The versions with leader epochs, up to the latest that `kafka-protocol` encodes.
const LIST_OFFSETS_VERSIONS: RangeInclusive<i16> = 4..=10;
/// The estimated cost of a partition's file operations, as an equivalent number of record bytes.
const PARTITION_COST: usize = 8 << 10;

static UNREACHABLE_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// Sends the requests of the broker's replicas.
#[derive(Clone, Debug)]
pub(crate) struct Replicator {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) socket_timeout: Duration,
}

/// The inputs of the two tasks for one leader.
struct LeaderTasks {
    can_fetch: Arc<Notify>,
    /// Bounded by the partition count: each partition has at most one request in flight.
    list_offsets: mpsc::UnboundedSender<ReplicaListOffsets>,
}

/// A connection to a leader.
pub(super) struct LeaderConnection {
    replicas: Arc<Replicas>,
    cache: Arc<MetadataCache>,
    id: i32,
    connection: PeerConnection,
    timeout: Duration,
}

impl Replicator {
    /// Runs forever. Dropping the future aborts its tasks.
    pub(crate) async fn run(self) {
        let (mut tasks, mut leaders) = (JoinSet::new(), HashMap::new());
        tasks.spawn(self.clone().run_refetches());
        loop {
            let request = self.replicas.next_request().await;
            while let Some(ended) = tasks.try_join_next() {
                propagate_panic(ended);
            }
            let mut spawn = |id| LeaderTasks::spawn(&self, id, &mut tasks);
            match request {
                ReplicationEffect::Fetch { leader_id: id } => {
                    leaders.entry(id).or_insert_with(|| spawn(id)).can_fetch.notify_one();
                }
                ReplicationEffect::ListOffsets(request) => {
                    let id = request.leader_id;
                    let _ =
                        leaders.entry(id).or_insert_with(|| spawn(id)).list_offsets.send(request);
                }
                ReplicationEffect::UpdateLog(update) => {
                    let cache = Arc::clone(&self.cache);
                    tasks.spawn(async move { truncate(&cache, update) });
                }
                ReplicationEffect::AlterPartition(request) => {
                    tasks.spawn(alter_partition(
                        Arc::clone(&self.replicas),
                        Arc::clone(&self.controller),
                        request,
                    ));
                }
                // `Replicas` executes these itself, and queues none.
                ReplicationEffect::Changed(_)
                | ReplicationEffect::ProduceResponse { .. }
                | ReplicationEffect::DeleteRecordsResponse { .. } => {}
            }
        }
    }
}

fn truncate(cache: &MetadataCache, update: FollowerUpdate<'_>) {
    if let Some(partition) = cache.topics().partition_by_id(update.id()) {
        block_if_large(usize::MAX, || partition.truncate(update));
    }
}

/// The estimated cost of handling a response, as an equivalent number of record bytes. Appends and
/// truncations wait for the disk, so they count as large, and share one `block_in_place`.
fn cost(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let costs = partitions.map(|data| match data.diverging_epoch.epoch {
        -1 if data.records.as_ref().is_none_or(Bytes::is_empty) => PARTITION_COST,
        _ => usize::MAX,
    });
    costs.fold(0, usize::saturating_add)
}

async fn alter_partition(
    replicas: Arc<Replicas>,
    controller: Arc<Controller>,
    request: AlterPartitionRequest,
) {
    let response = controller.alter_partition(&request).await;
    let results = response.as_ref().map_err(|error| *error).and_then(alter_partition_results);
    replicas.update(|it, now| it.handle_alter_partition_response(request.id, results, now));
}

impl LeaderTasks {
    fn spawn(replicator: &Replicator, id: i32, tasks: &mut JoinSet<()>) -> Self {
        let (can_fetch, (list_offsets, requests)) = (Arc::default(), mpsc::unbounded_channel());
        tasks.spawn(LeaderConnection::new(replicator, id, FETCHER).list_offsets(requests));
        let (replicator, notified) = (replicator.clone(), Arc::clone(&can_fetch));
        let fetch =
            move || LeaderConnection::new(&replicator, id, FETCHER).fetch(Arc::clone(&notified));
        tasks.spawn(run_on_own_thread("replica-fetcher", fetch));
        Self { can_fetch, list_offsets }
    }
}

impl LeaderConnection {
    /// `purpose` ends the client id.
    pub(super) fn new(replicator: &Replicator, id: i32, purpose: &str) -> Self {
        let Replicator { replicas, cache, socket_timeout, .. } = replicator;
        Self {
            replicas: Arc::clone(replicas),
            cache: Arc::clone(cache),
            id,
            connection: PeerConnection::to_brokers(&cache.node, purpose),
            timeout: *socket_timeout,
        }
    }

    /// The leader's address, which may have changed since the last request.
    fn address(&self) -> io::Result<(String, u16)> {
        let (topics, listener) = (self.cache.topics(), &self.cache.node.listener);
        let node = topics.image().on_listener(listener).node(self.id);
        let unknown = || io::Error::other(format!("it has no listener {listener}"));
        node.map(|node| (node.host.to_owned(), node.port)).ok_or_else(unknown)
    }

    async fn fetch(mut self, can_fetch: Arc<Notify>) {
        let mut previous_fetch = None;
        loop {
            if previous_fetch.is_none() {
                can_fetch.notified().await;
            }
            previous_fetch = self.fetch_once(previous_fetch).await;
        }
    }

    /// Finishes the previous fetch, and sends the next if a partition is ready. Returns the new
    /// fetch once its response is handled. Doing both in one call saves a wakeup for each request.
    async fn fetch_once(&mut self, previous: Option<ReplicaFetch>) -> Option<ReplicaFetch> {
        let connected = self.connect().await;
        let version = connected.as_ref().map_or(*REPLICA_FETCH_VERSIONS.end(), |it| it.2);
        let (mut fetch, request) = self.replicas.update(|replication, now| {
            if let Some(previous) = previous {
                replication.finish_fetch(previous, now);
            }
            replica_fetch_request(replication, self.id, version, now)
        })?;
        let response = match connected {
            Ok((host, port, _)) => {
                self.connection
                    .call((&host, port), version..=version, self.timeout, |_| request)
                    .await
            }
            Err(error) => Err(error),
        };
        match response {
            Ok((response, _)) => {
                self.handle_response(&mut fetch, &response, version);
                Some(fetch)
            }
            Err(error) => {
                UNREACHABLE_WARNING
                    .warn(format_args!("cannot fetch from broker {}: {error}", self.id));
                self.replicas.update(|replication, now| replication.fail_fetch(fetch, now));
                None
            }
        }
    }

    /// Connects, and returns the host, the port, and the negotiated `Fetch` version.
    async fn connect(&mut self) -> io::Result<(String, u16, i16)> {
        let (host, port) = self.address()?;
        let version = self.connection.version::<FetchRequest>(
            (&host, port),
            REPLICA_FETCH_VERSIONS,
            self.timeout,
        );
        let version = version.await?;
        Ok((host, port, version))
    }

    fn handle_response(&self, fetch: &mut ReplicaFetch, response: &FetchResponse, version: i16) {
        // A leader denies all partitions of a follower, or none.
        let first = response.responses.first().and_then(|topic| topic.partitions.first());
        if first.is_some_and(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code()) {
            UNREACHABLE_WARNING.warn(format_args!(
                "cannot fetch from broker {}: this broker's principal needs CLUSTER_ACTION on the cluster",
                self.id
            ));
        }
        if !self.replicas.update(|it, _| replica_fetch_response(it, fetch, response, version)) {
            return;
        }
        let topics = self.cache.topics();
        block_if_large(cost(response), || {
            for (id, records) in fetched_partitions(response) {
                if let Some(partition) = topics.partition_by_id(id) {
                    partition.handle_fetched(fetch, &records);
                }
            }
        });
    }

    async fn list_offsets(mut self, mut requests: mpsc::UnboundedReceiver<ReplicaListOffsets>) {
        while let Some(request) = requests.recv().await {
            let result =
                self.list_offset(&request).await.unwrap_or(Err(ErrorCode::NetworkException));
            let replicas = &self.replicas;
            let update =
                replicas.update(|it, now| it.handle_list_offsets_response(request, result, now));
            if let Some(update) = update {
                truncate(&self.cache, update);
            }
        }
    }

    async fn list_offset(
        &mut self,
        request: &ReplicaListOffsets,
    ) -> io::Result<Result<i64, ErrorCode>> {
        let response = self.call(LIST_OFFSETS_VERSIONS, list_offsets_request(request)).await?;
        Ok(list_offsets_result(&response))
    }

    /// Sends a request that is the same in all these versions.
    pub(super) async fn call<R: Request + Into<RequestKind>>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> io::Result<R::Response> {
        let (host, port) = self.address()?;
        let sent = self.connection.call((&host, port), versions, self.timeout, |_| request).await;
        sent.map(|(response, _)| response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::fetch_response::{
        EpochEndOffset, FetchableTopicResponse, PartitionData,
    };

    /// Whether the only worker thread runs another task while a response is handled.
    fn frees_the_worker(partitions: Vec<PartitionData>) -> bool {
        let topic = FetchableTopicResponse::default().with_partitions(partitions);
        let response = FetchResponse::default().with_responses(vec![topic]);
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let handled = runtime.spawn(async move {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            block_if_large(cost(&response), || {
                receiver.recv_timeout(Duration::from_secs(30)).is_ok()
            })
        });
        runtime.block_on(handled).unwrap()
    }

    #[test]
    fn many_partitions_or_a_truncation_do_not_stall_other_tasks() {
        assert!(frees_the_worker(vec![PartitionData::default(); 100]));
        let diverging = EpochEndOffset::default().with_epoch(0);
        assert!(frees_the_worker(vec![PartitionData::default().with_diverging_epoch(diverging)]));
    }
}
