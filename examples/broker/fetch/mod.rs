//! `Fetch`: how a broker embeds the session cache.
//!
//! 1. [`FetchCache::begin`] classifies the request: a new session, one to go on with, none, or an error.
//! 2. [`FetchCache::visit`] says which partitions to read; of an idle session only those that have been marked.
//! 3. The host reads its logs ([`read`]), and waits if the client wants to ([`waiting`]); then it visits and reads again.
//! 4. [`FetchCache::finish`] decides what the response carries ([`respond`]) and commits it.
//!
//! The cache is behind a mutex that is held for each of these calls and never while the broker reads or waits. Between
//! them the request owns a [`FetchContext`]. If it is dropped, as when the client hangs up, what the request changed of its
//! session stays, and what the response would have reported is left for the next one.

mod fault;
mod read;
mod respond;
mod waiting;

use crate::broker::{Broker, lock};
use crate::pool::Reservation;
use crate::server::{Peer, aside};
use crate::topics::{MAX_NAME, Topics};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{ContextKind, FetchCache, FetchContext};
use kafka_coordination::wire::fetch::{FetchSender, replica_id, with_request};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use read::{Limits, Pass, Reader, Wanted};
use std::hash::BuildHasher;
use std::time::Duration;
use tokio::time::Instant;
use waiting::Waiter;
pub(crate) use waiting::Waiting;

/// What work on a partition costs, in bytes of records.
const PARTITION: usize = 200;

/// What a fetch is answered.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// The response, without records.
    pub(crate) response: FetchResponse,
    /// The records of each of its partitions, in pieces that are shared with the logs.
    pub(crate) records: Vec<Vec<Bytes>>,
}

/// Answers one fetch request.
pub(crate) async fn answer(
    broker: &Broker,
    peer: &mut Peer,
    client_id: &str,
    version: i16,
    mut request: FetchRequest,
) -> Fetched {
    // A session keeps the names of its topics, and a topic with such a name cannot be.
    if request.topics.iter().any(|topic| topic.topic.len() > MAX_NAME) {
        return respond::refuse(broker, peer, ErrorCode::InvalidRequest);
    }
    fault::inject(broker, &peer.client, version, &mut request);
    let deadline =
        Instant::now() + Duration::from_millis(request.max_wait_ms.max(0).unsigned_abs().into());
    let reader = Reader {
        is_follower: replica_id(&request, version) >= 0,
        isolation: request.isolation_level.into(),
        limits: Limits::of(&request),
    };
    let sender = FetchSender {
        // What a read here depends on beside its partition: whether a consumer or which follower asks.
        profile: i64::from(replica_id(&request, version)).cast_unsigned(),
        principal: broker.principals.hash_one((peer.from.ip(), client_id)),
    };
    let (context, visit) = begin(broker, version, sender, &request);
    drop(request);
    let (pass, reservation) = wait(broker, &context, visit, &reader, deadline).await;
    peer.response = Some(reservation);
    aside(pass.found.len() * PARTITION, || respond::finish(broker, peer, version, context, pass))
}

impl Fetched {
    /// What it costs to encode, in bytes of records.
    pub(crate) fn cost(&self) -> usize {
        self.records.len() * PARTITION
    }
}

/// The partitions to read, and the topics in which to find them.
struct Visit {
    topics: Topics,
    wanted: Vec<Wanted>,
}

fn begin(
    broker: &Broker,
    version: i16,
    sender: FetchSender,
    request: &FetchRequest,
) -> (FetchContext, Visit) {
    with_request(request, version, sender, |request| {
        let mut cache = lock(&broker.cache);
        let topics = broker.topics();
        let context = cache.begin(request, &topics, broker.now());
        if request.metadata.is_full() {
            // It has closed the session that it names.
            broker.waiting.end_session(request.metadata.session_id);
        }
        let visit = visit(&mut cache, &context, topics);
        (context, visit)
    })
}

/// Lists what to read, under the lock under which `topics` was taken: topics change first and are marked afterwards, so a
/// visit that has consumed a mark must see the change.
fn visit(cache: &mut FetchCache, context: &FetchContext, topics: Topics) -> Visit {
    let wanted = cache.visit(context).map(Wanted::from).collect();
    Visit { topics, wanted }
}

fn visit_again(broker: &Broker, context: &FetchContext) -> Visit {
    let mut cache = lock(&broker.cache);
    let topics = broker.topics();
    visit(&mut cache, context, topics)
}

/// Reads, and reads again whenever something has changed, until there is enough to answer or the time is up.
async fn wait(
    broker: &Broker,
    context: &FetchContext,
    mut visit: Visit,
    reader: &Reader,
    deadline: Instant,
) -> (Pass, Reservation) {
    let mut waiter: Option<Waiter<'_>> = None;
    let (mut missing, mut reserved, mut must_respond) = (None, None::<Reservation>, false);
    loop {
        let pass = aside(visit.wanted.len() * PARTITION, || {
            reader.read(&visit.topics, &visit.wanted, broker.traffic.share())
        });
        broker.stats.partitions_read.add(pass.reads.len());
        let is_over = waiter.as_ref().is_some_and(Waiter::is_over)
            // A partition that is missing from the start is no news; one that has gone meanwhile is.
            || *missing.get_or_insert(pass.missing) < pass.missing;
        let is_due = context.kind() == ContextKind::Error || pass.is_due(context.partition_count());
        must_respond |= is_due || is_over || Instant::now() >= deadline;
        if must_respond {
            let (bytes, responses) = (pass.memory(), &broker.traffic.responses);
            let fitting = reserved.take().filter(|reserved| reserved.bytes() >= bytes);
            if let Some(reservation) = fitting.or_else(|| responses.try_reserve(bytes)) {
                return (pass, reservation);
            }
            // The records are read again once there is room for them.
            drop((pass, visit));
            reserved = Some(responses.reserve(bytes).await);
            visit = visit_again(broker, context);
            continue;
        }
        match &waiter {
            // What changes from here on wakes the waiter; what changed just before is found by reading once more.
            None => waiter = Some(broker.waiting.register(context, &visit.wanted)),
            Some(waiter) => {
                // A wait may be long, and keeps neither records nor topics alive that are deleted meanwhile.
                drop((pass, visit));
                tokio::select! {
                    () = waiter.woken() => {}
                    // Other requests need the memory that this one holds.
                    () = broker.traffic.work.shortage() => must_respond = true,
                    () = tokio::time::sleep_until(deadline) => {}
                }
            }
        }
        visit = visit_again(broker, context);
    }
}
