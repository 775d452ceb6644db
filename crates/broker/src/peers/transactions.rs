//! The transaction requests that this broker sends to other brokers: `WriteTxnMarkers` as a
//! coordinator, and `AddPartitionsToTxn` as the leader of a partition.
//!
//! As in Kafka, each API has one connection to each broker, with one request in flight. The next
//! request carries whatever was queued meanwhile, up to a limit on markers.

use super::PeerConnection;
use super::pool::unless_fenced;
use crate::console::RateLimitedWarning;
use crate::sync::lock;
use crate::tasks::Spawner;
use crate::topics::MetadataCache;
use kafka_coordination::broker::AdmissionOutcome;
use kafka_coordination::transaction::{MarkId, MarkOutcome, TransactionMarker};
use kafka_coordination::wire::dispatch::AdmissionCall;
use kafka_coordination::wire::transaction::{AdmissionBatch, MarkerBatch};
use kafka_coordination::{ErrorCode, TopicPartition};
use kafka_protocol::messages::{RequestKind, WriteTxnMarkersResponse};
use kafka_protocol::protocol::Request;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Kafka's `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The most markers in one request. Their leader has `REQUEST_TIMEOUT` to write all of them.
const MAX_MARKERS: usize = 500;

static UNREACHABLE_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The result of a transaction's marker in one partition.
pub(crate) type MarkerResult = (MarkId, TopicPartition, MarkOutcome);

/// A marker for one partition, with the coordinator that waits for its result.
type QueuedMarker<S> = (S, MarkId, TransactionMarker, TopicPartition);

/// The coordinator that has sent a marker.
pub(crate) trait MarkerSource: Clone + Default + PartialEq + Send + Sync + 'static {
    /// Reports results to the coordinator, unless it has resigned.
    fn report(&self, results: Vec<MarkerResult>);
}

/// The channels to other brokers.
#[derive(Debug)]
pub(crate) struct TransactionChannels<S> {
    by_broker_id: Mutex<HashMap<i32, Arc<Channel<S>>>>,
    cache: Arc<MetadataCache>,
    spawner: Spawner,
}

#[derive(Debug)]
struct Channel<S> {
    /// The destination broker.
    node_id: i32,
    cache: Arc<MetadataCache>,
    markers: Queue<Vec<QueuedMarker<S>>>,
    admissions: Queue<AdmissionBatch<oneshot::Sender<AdmissionOutcome>>>,
}

/// What waits for the next requests.
#[derive(Debug, Default)]
struct Queue<B> {
    batch: Mutex<Option<B>>,
    batch_ready: Notify,
}

impl<B: Default> Queue<B> {
    fn push(&self, push: impl FnOnce(&mut B)) {
        push(lock(&self.batch).get_or_insert_default());
        self.batch_ready.notify_one();
    }

    async fn take(&self) -> B {
        loop {
            let batch = lock(&self.batch).take();
            if let Some(batch) = batch {
                return batch;
            }
            self.batch_ready.notified().await;
        }
    }
}

impl<S: MarkerSource> TransactionChannels<S> {
    pub(crate) fn new(cache: Arc<MetadataCache>, spawner: Spawner) -> Self {
        Self { by_broker_id: Mutex::default(), cache, spawner }
    }

    /// The channel to a broker. Its first use starts its task.
    fn channel(&self, node_id: i32) -> Arc<Channel<S>> {
        Arc::clone(lock(&self.by_broker_id).entry(node_id).or_insert_with(|| {
            let (markers, admissions) = Default::default();
            let channel =
                Arc::new(Channel { node_id, cache: Arc::clone(&self.cache), markers, admissions });
            let shared = Arc::clone(&channel);
            self.spawner.spawn(async move {
                tokio::join!(shared.send_markers(), shared.send_verifications());
            });
            channel
        }))
    }

    /// Queues markers for the leader of their partitions. The results are reported to the
    /// coordinator that sent them.
    pub(crate) fn send_markers(
        &self,
        leader_id: i32,
        coordinator: &S,
        markers: Vec<(MarkId, TransactionMarker, TopicPartition)>,
    ) {
        self.channel(leader_id).markers.push(|queued| {
            for (mark, marker, partition) in markers {
                queued.push((coordinator.clone(), mark, marker, partition));
            }
        });
    }

    /// Verifies or adds partitions (KIP-890): sends `AddPartitionsToTxn` to the coordinator on
    /// another broker, and returns the outcome for each partition.
    pub(crate) async fn verify_partitions(
        &self,
        node_id: i32,
        call: &AdmissionCall,
    ) -> Vec<AdmissionOutcome> {
        let (mut receivers, mut outcomes) = (Vec::new(), Vec::new());
        self.channel(node_id).admissions.push(|batch| {
            for admission in call.admissions() {
                let (sender, receiver) = oneshot::channel();
                batch.push(call.transactional_id(), admission, sender);
                receivers.push(receiver);
            }
        });
        let no_response = AdmissionOutcome::failed(ErrorCode::NetworkException);
        for receiver in receivers {
            outcomes.push(receiver.await.unwrap_or(no_response));
        }
        outcomes
    }
}

impl<S: MarkerSource> Channel<S> {
    async fn send_markers(&self) {
        let mut connection = PeerConnection::to_brokers(&self.cache.node, "markers");
        let mut limit = MAX_MARKERS;
        loop {
            let mut waiting = self.markers.take().await.into_iter();
            while waiting.len() > 0 {
                let count = waiting.len().min(limit);
                let batch = to_batch(waiting.by_ref().take(count));
                let response = self.call(&mut connection, 1..=2, batch.request()).await;
                if response.is_some() {
                    limit = MAX_MARKERS.min(limit + 1);
                } else {
                    // A request that has outlasted its time limit would do so again, for ever.
                    limit = count.div_ceil(2);
                    // The others may have a new leader, and must not each wait for a timeout here.
                    report(&to_batch(waiting.by_ref()), None);
                }
                report(&batch, response.as_ref());
            }
        }
    }

    async fn send_verifications(&self) {
        let mut connection = PeerConnection::to_brokers(&self.cache.node, "admissions");
        loop {
            let batch = self.admissions.take().await;
            let response = self.call(&mut connection, 4..=5, batch.request()).await;
            for (sender, outcome) in batch.outcomes(response.as_ref()) {
                // This fails if the client has disconnected.
                let _ = sender.send(outcome);
            }
        }
    }

    /// Sends a request, and returns the response or `None` on failure. The wait ends early if the
    /// broker is fenced, since its partitions then have other leaders.
    async fn call<R: Request + Into<RequestKind>>(
        &self,
        connection: &mut PeerConnection,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Option<R::Response> {
        let Self { node_id, cache, .. } = self;
        let call = |(host, port): (String, u16)| async move {
            connection.call((&host, port), versions, REQUEST_TIMEOUT, |_| request).await
        };
        let result = unless_fenced(cache, *node_id, call).await?;
        let warn_unreachable = |error: &_| {
            UNREACHABLE_WARNING
                .warn(format_args!("broker {node_id} gets no requests for transactions: {error}"));
        };
        result.inspect_err(warn_unreachable).ok().map(|(response, _)| response)
    }
}

fn to_batch<S: MarkerSource>(markers: impl Iterator<Item = QueuedMarker<S>>) -> MarkerBatch<S> {
    let mut batch = MarkerBatch::new();
    for (coordinator, mark, marker, partition) in markers {
        batch.push(coordinator, mark, marker, partition);
    }
    batch
}

/// Without a response, the coordinators repeat these markers.
fn report<S: MarkerSource>(batch: &MarkerBatch<S>, response: Option<&WriteTxnMarkersResponse>) {
    for (coordinator, mark, outcomes) in batch.outcomes(response) {
        let results =
            outcomes.map(|(topic, index, it)| (mark, TopicPartition::new(topic, index), it));
        coordinator.report(results.collect());
    }
}
