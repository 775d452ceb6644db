//! `Fetch` from consumers and followers. Shows how a broker embeds the fetch session cache.
//!
//! 1. [`FetchCache::begin`] classifies the request: a new session, an incremental fetch, a fetch
//!    without a session, or an error.
//! 2. [`FetchCache::visit`] lists the partitions to read. For an idle session it lists only the
//!    partitions that are marked as changed.
//! 3. The broker [`read`]s the partitions. If it has read less than `min_bytes`, the fetch waits
//!    ([`purgatory`]), and steps 2 and 3 are repeated.
//! 4. [`FetchCache::finish`] selects the partitions of the response ([`respond`]), and updates the
//!    session.
//!
//! The cache is locked for each of these calls, and never while the broker reads or waits. Between
//! the calls the request owns a [`FetchContext`]. If the context is dropped, as when the client
//! disconnects, the request's changes to the session stay, and the next response includes what the
//! unsent response would have reported.

mod fault;
mod purgatory;
mod read;
mod respond;
mod sessions;

pub(crate) use fault::SessionFaults;
pub(crate) use sessions::Sessions;

use crate::net::Network;
use crate::net::memory_pool::Reservation;
use crate::net::server::ConnectionState;
use crate::partition::Replicas;
use crate::stats::Stats;
use crate::sync::lock;
use crate::tasks::block_if_large;
use crate::topics::{MetadataCache, Topics};
use bytes::Bytes;
use kafka_coordination::fetch::{ContextKind, FetchCache, FetchContext};
use kafka_coordination::wire::fetch::{FetchSender, with_request};
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use purgatory::DelayedFetch;
use read::{FetchReader, PartitionToRead, ReadPass};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The estimated cost of processing a partition, as an equivalent number of record bytes.
const PARTITION_COST: usize = 200;

/// The parts of the broker that serve a fetch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchHandler<'a> {
    pub(crate) replicas: &'a Replicas,
    pub(crate) metadata: &'a MetadataCache,
    pub(crate) network: &'a Network,
    pub(crate) stats: &'a Stats,
    pub(crate) faults: SessionFaults,
}

/// The response to a fetch.
#[derive(Debug)]
pub(crate) struct FetchResponseParts {
    /// The response, without records.
    pub(crate) response: FetchResponse,
    /// The records of each partition in `response`, in buffers that are shared with the logs.
    pub(crate) records: Vec<Vec<Bytes>>,
}

impl FetchResponseParts {
    /// The estimated cost of encoding the response, as an equivalent number of record bytes.
    pub(crate) fn cost(&self) -> usize {
        self.records.len() * PARTITION_COST
    }
}

/// The partitions to read, and the snapshot of the topics in which to look them up.
struct ReadPlan {
    topics: Arc<Topics>,
    to_read: Vec<PartitionToRead>,
}

impl ReadPlan {
    /// The caller must get `topics` while the cache is locked. A metadata update publishes the
    /// topics first and marks partitions as changed afterwards, so a plan that includes such a
    /// partition must see the new topics.
    fn new(cache: &mut FetchCache, context: &FetchContext, topics: Arc<Topics>) -> Self {
        Self { topics, to_read: cache.visit(context).map(PartitionToRead::from).collect() }
    }
}

impl FetchHandler<'_> {
    /// Serves one request.
    pub(crate) async fn handle(
        &self,
        peer: &mut ConnectionState,
        client_id: &str,
        version: i16,
        mut request: FetchRequest,
    ) -> FetchResponseParts {
        // A session stores its topic names, so reject names that are too long to be valid.
        if request.topics.iter().any(|topic| topic.topic.len() > TopicName::MAX_LEN) {
            return self.reject(peer, ErrorCode::InvalidRequest);
        }
        self.inject_fault(&peer.client, version, &mut request);
        let max_wait = Duration::from_millis(request.max_wait_ms.max(0).unsigned_abs().into());
        let deadline = Instant::now() + max_wait;
        let mut reader = FetchReader::new(&request, version);
        let principal =
            self.sessions().principal_hasher.hash_one((peer.remote_address.ip(), client_id));
        let sender = FetchSender { profile: reader.origin.profile(), principal };
        let (context, plan) = self.begin(version, sender, &request);
        drop(request);
        let (pass, reservation) = self.wait(&context, plan, &mut reader, deadline).await;
        peer.response_memory = Some(reservation);
        block_if_large(pass.results.len() * PARTITION_COST, || {
            self.finish(peer, version, context, pass)
        })
    }

    const fn sessions(&self) -> &Sessions {
        &self.replicas.sessions
    }

    fn begin(
        &self,
        version: i16,
        sender: FetchSender,
        request: &FetchRequest,
    ) -> (FetchContext, ReadPlan) {
        with_request(request, version, sender, |request| {
            let mut cache = lock(&self.sessions().cache);
            let topics = self.metadata.topics();
            let context = cache.begin(request, &*topics, self.replicas.now());
            if request.metadata.is_full() {
                // A full fetch has closed the session whose id it carries.
                self.sessions().purgatory.end_session(request.metadata.session_id);
            }
            let plan = ReadPlan::new(&mut cache, &context, topics);
            (context, plan)
        })
    }

    fn next_read_plan(&self, context: &FetchContext) -> ReadPlan {
        let mut cache = lock(&self.sessions().cache);
        ReadPlan::new(&mut cache, context, self.metadata.topics())
    }

    /// Reads, and re-reads after each change, until `min_bytes` is reached or `max_wait_ms`
    /// expires.
    async fn wait(
        &self,
        context: &FetchContext,
        mut plan: ReadPlan,
        reader: &mut FetchReader,
        deadline: Instant,
    ) -> (ReadPass, Reservation) {
        let mut waiter: Option<DelayedFetch<'_>> = None;
        let (mut initially_missing, mut reserved, mut must_respond) =
            (None, None::<Reservation>, false);
        loop {
            let pass = block_if_large(plan.to_read.len() * PARTITION_COST, || {
                reader.read(
                    self.replicas,
                    &plan.topics,
                    &plan.to_read,
                    self.network.max_record_bytes(),
                )
            });
            self.stats.partitions_read.add(pass.reads.len());
            // A partition that was already missing at the first read does not end the wait. A
            // partition that was deleted during the wait does.
            let is_interrupted = waiter.as_ref().is_some_and(DelayedFetch::is_closed)
                || *initially_missing.get_or_insert(pass.missing_partitions)
                    < pass.missing_partitions;
            let should_respond = context.kind() == ContextKind::Error
                || pass.should_respond(context.partition_count());
            must_respond |= should_respond || is_interrupted || Instant::now() >= deadline;
            if must_respond {
                let (bytes, pool) = (pass.max_response_bytes(), &self.network.responses);
                let sufficient = reserved.take().filter(|reserved| reserved.bytes() >= bytes);
                if let Some(reservation) = sufficient.or_else(|| pool.try_reserve(bytes)) {
                    return (pass, reservation);
                }
                // The records are re-read once memory is reserved for them.
                drop((pass, plan));
                reserved = Some(pool.reserve(bytes).await);
                plan = self.next_read_plan(context);
                continue;
            }
            match &waiter {
                // Changes after the registration wake the waiter. One more read catches the changes
                // before the registration.
                None => waiter = Some(self.sessions().purgatory.register(context, &plan.to_read)),
                Some(waiter) => {
                    // A wait may be long, and must not keep deleted records or topics in memory.
                    drop((pass, plan));
                    tokio::select! {
                        () = waiter.woken() => {}
                        // Other requests need the memory that this fetch holds.
                        () = self.network.working_memory.reservation_failed() => must_respond = true,
                        () = tokio::time::sleep_until(deadline) => {}
                    }
                }
            }
            plan = self.next_read_plan(context);
        }
    }
}
