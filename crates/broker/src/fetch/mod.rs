//! `Fetch` from consumers and followers. A [`FetchExchange`] decides what is read and returned. The
//! broker reads its logs, waits, and limits the memory of responses.
//!
//! The [`Sessions`] are locked for one step at a time, and never while the broker reads or waits.

mod fault;
mod sessions;

pub(crate) use fault::SessionFaults;
pub(crate) use sessions::Sessions;

use crate::access::{Requester, mute};
use crate::log::{DiskPermit, Positions};
use crate::net::Network;
use crate::net::memory_pool::Reservation;
use crate::net::server::ConnectionState;
use crate::partition::Replicas;
use crate::stats::{ClientStats, Stats};
use crate::tasks::block_if_large;
use crate::topics::{MetadataCache, Topics};
use bytes::Bytes;
use kafka_coordination::fetch::ContextKind;
use kafka_coordination::wire::dispatch::{Context, FetchCall, FetchExchange, FetchOutcome};
use kafka_coordination::{ErrorCode, Monotonic, TopicIdPartition};
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestHeader};
use sessions::State;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The estimated cost of processing a partition, as an equivalent number of record bytes.
const PARTITION_COST: usize = 200;
/// The first version with topic ids instead of topic names.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// The parts of the broker that serve a fetch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchHandler<'a> {
    pub(crate) replicas: &'a Replicas,
    pub(crate) metadata: &'a MetadataCache,
    pub(crate) network: &'a Network,
    pub(crate) stats: &'a Stats,
    pub(crate) faults: SessionFaults,
    /// `fetch.max.bytes`.
    pub(crate) max_bytes: usize,
}

/// The header of a request, and its client.
type Origin<'a> = (&'a RequestHeader, Requester<'a>);

impl FetchHandler<'_> {
    /// Serves one request. Passes the response to `encode`, on a thread that may block if it is
    /// large.
    pub(crate) async fn handle<T>(
        &self,
        peer: &mut ConnectionState,
        requester: Requester<'_>,
        header: &RequestHeader,
        mut request: FetchRequest,
        encode: impl FnOnce(&FetchOutcome) -> T,
    ) -> T {
        let origin = (header, requester);
        self.inject_fault(&peer.client, &mut request);
        let principal =
            self.replicas.sessions.principal(requester.address, header.client_id.as_deref());
        let (mut fetch, _) = self.with_sessions(origin, |state, context| {
            FetchExchange::new(
                &request,
                principal,
                context,
                &mut state.fetches,
                self.replicas.now(),
            )
        });
        // Any batch is enough for 1 byte.
        let positions = (request.min_bytes > 1).then(Positions::default);
        drop(request);
        peer.response_memory =
            Some(self.wait(origin, &mut fetch, positions, &peer.half_closed).await);
        block_if_large(fetch.partition_count() * PARTITION_COST, || {
            let is_from_follower = fetch.is_from_follower();
            let (outcome, topics) =
                self.with_sessions(origin, |State { fetches, random, .. }, context| {
                    let throttle_time_ms = if is_from_follower {
                        0
                    } else {
                        requester.meter.record_fetch(|| fetch.response_size(fetches))
                    };
                    mute(peer, throttle_time_ms);
                    fetch.finish(context, fetches, random, throttle_time_ms, self.replicas.now())
                });
            self.count(&peer.client, header.request_api_version, &outcome);
            let encoded = encode(&outcome);
            // Each partition's records are in one buffer, so this copies none.
            self.count_by_topic(&topics, &outcome.into_response(), is_from_follower);
            encoded
        })
    }

    /// Takes the topics while the sessions are locked. A metadata update publishes the topics first
    /// and marks partitions as changed afterwards, so a pass that includes such a partition sees
    /// the new topics. Also returns those topics.
    fn with_sessions<T>(
        &self,
        (header, requester): Origin<'_>,
        call: impl FnOnce(&mut State, &Context<'_>) -> T,
    ) -> (T, Arc<Topics>) {
        self.replicas.sessions.update(|state| {
            let topics = self.metadata.topics();
            (call(state, &requester.fetch_context(&topics, header)), topics)
        })
    }

    /// Makes a pass after each change, until the fetch is ready. Returns the memory for its response.
    async fn wait(
        &self,
        origin: Origin<'_>,
        fetch: &mut FetchExchange,
        mut positions: Option<Positions>,
        half_closed: &Notify,
    ) -> Reservation {
        let max_wait_ms = fetch.deadline().millis_since(self.replicas.now());
        let deadline = Instant::now() + Duration::from_millis(max_wait_ms.try_into().unwrap_or(0));
        let quota_bytes =
            if fetch.is_from_follower() { usize::MAX } else { origin.1.meter.max_fetch_bytes() };
        let max_bytes = quota_bytes.min(self.max_bytes);
        let (mut delayed, mut reserved, mut must_respond) = (None, None::<Reservation>, false);
        let mut permit = DiskPermit::new(&self.network.disk_permits);
        loop {
            let now = if must_respond { fetch.deadline() } else { self.replicas.now() };
            block_if_large(fetch.partition_count() * PARTITION_COST, || {
                self.pass(fetch, max_bytes, positions.as_mut(), &mut permit, now);
            });
            must_respond |= fetch.is_ready(now);
            if !permit.end_pass() {
                fetch.release_records();
                permit.acquire().await;
            } else if must_respond {
                let (bytes, pool) = (fetch.max_response_bytes(), &self.network.responses);
                let sufficient = reserved.take().filter(|reserved| reserved.bytes() >= bytes);
                if let Some(reservation) = sufficient.or_else(|| pool.try_reserve(bytes)) {
                    return reservation;
                }
                // The records are read again once memory is reserved for them.
                fetch.release_records();
                reserved = Some(pool.reserve(bytes).await);
            } else {
                let delayed = delayed.get_or_insert_with(|| self.replicas.sessions.watch(fetch));
                tokio::select! {
                    () = delayed.woken() => {}
                    // Other requests need the memory that this fetch holds.
                    () = self.network.working_memory.reservation_failed() => must_respond = true,
                    () = half_closed.notified() => must_respond = true,
                    () = sleep_until(deadline) => must_respond = true,
                }
            }
            self.with_sessions(origin, |state, context| {
                fetch.read_again(context, &mut state.fetches);
            });
        }
    }

    /// Takes the sizes of the partitions, and reads them if the fetch does not wait on at `now`.
    fn pass(
        &self,
        fetch: &mut FetchExchange,
        max_bytes: usize,
        mut positions: Option<&mut Positions>,
        permit: &mut DiskPermit<'_>,
        now: Monotonic,
    ) {
        let topics = self.metadata.topics();
        let find = |call: &FetchCall| {
            topics
                .partition_by_id(TopicIdPartition::new(call.topic_id(), call.partition().partition))
        };
        fetch.set_max_bytes(self.network.max_record_bytes().min(max_bytes));
        while let Some(call) = fetch.next_call() {
            match find(&call) {
                Some(partition) => partition.start_fetch(fetch, &call, positions.as_deref_mut()),
                None => fetch.fail(&call, ErrorCode::NotLeaderOrFollower),
            }
        }
        while !permit.is_denied()
            && let Some(read) = fetch.next_read(now)
        {
            match find(&read.0) {
                Some(partition) => partition.fetch(fetch, read, permit),
                None => fetch.fail(&read.0, ErrorCode::NotLeaderOrFollower),
            }
        }
        if fetch.is_from_follower() {
            self.replicas.update(|replication, now| fetch.end_pass_replicated(replication, now));
        }
        self.stats.partitions_read.add(fetch.partition_count());
    }

    fn count_by_topic(&self, topics: &Topics, response: &FetchResponse, is_from_follower: bool) {
        for data in &response.responses {
            let topic = topics.by_id_or_name(data.topic_id.into(), &data.topic);
            let (counters, partitions) = (self.stats.topics.of(topic), &data.partitions);
            counters.fetches.add(partitions.len());
            counters.failed_fetches.add(partitions.iter().filter(|it| it.error_code != 0).count());
            let bytes_out = if is_from_follower {
                &self.stats.replication_bytes_out
            } else {
                &counters.bytes_out
            };
            bytes_out.add(partitions.iter().flat_map(|it| &it.records).map(Bytes::len).sum());
        }
    }

    fn count(&self, client: &ClientStats, version: i16, outcome: &FetchOutcome) {
        for fetches in [&self.stats.fetches, &client.fetches] {
            let counter = match outcome.kind() {
                ContextKind::Full => &fetches.full,
                ContextKind::Incremental => &fetches.incremental,
                ContextKind::Sessionless => &fetches.sessionless,
                _ => &fetches.error,
            };
            counter.add(1);
        }
        let response = outcome.without_records();
        let partitions: usize = response.responses.iter().map(|it| it.partitions.len()).sum();
        self.stats.partitions_returned.add(partitions);
        client.partitions_returned.add(partitions);
        if outcome.kind() == ContextKind::Full && response.session_id != 0 {
            let by_id = version >= FIRST_VERSION_WITH_TOPIC_IDS;
            let sessions = if by_id { &client.sessions_by_id } else { &client.sessions_by_name };
            sessions.add(1);
        }
    }
}
