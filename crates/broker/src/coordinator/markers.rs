//! Routing transaction markers from the coordinators to the partition leaders.

use super::PendingReply;
use super::groups::GroupShardState;
use super::runtime::{Coordinator as _, CoordinatorContext, CoordinatorRuntime};
use super::transactions::TransactionShardState;
use crate::peers::{MarkerResult, MarkerSource, TransactionChannels};
use crate::storage::Priority;
use crate::tasks::{Spawner, block};
use crate::topics::MetadataCache;
use kafka_coordination::metadata::PartitionRegistration;
use kafka_coordination::transaction::{MarkId, MarkOutcome, TransactionMarker, TransactionOutput};
use kafka_coordination::wire::dispatch::Call;
use kafka_coordination::{ErrorCode, TopicPartition};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::sleep;
use tracing::error;

/// The delay before a failed marker is reported to the coordinator, which retries immediately.
/// Without the delay the metadata might still have the same leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

const MARKER_WRITTEN: MarkOutcome = MarkOutcome::Answered(ErrorCode::None);

/// A weak reference to the transaction coordinator that has sent a marker.
#[derive(Clone, Debug, Default)]
pub(super) struct CoordinatorRef(Weak<CoordinatorContext<TransactionShardState>>);

/// Routes markers to their partition leaders. Kafka: `TransactionMarkerChannelManager`.
#[derive(Debug)]
pub(super) struct MarkerRouter {
    pub(super) cache: Arc<MetadataCache>,
    pub(super) groups: Arc<CoordinatorRuntime<GroupShardState>>,
    pub(super) channels: Arc<TransactionChannels<CoordinatorRef>>,
    pub(super) is_clustered: bool,
    pub(super) spawner: Spawner,
}

impl MarkerRouter {
    /// Appends the markers of the partitions that this broker leads, and queues the other markers
    /// for their leaders. Reports the results that are known immediately to the coordinator, and
    /// returns its new outputs.
    ///
    /// In a cluster the caller may serve other transactions, which must not wait for these logs. So
    /// each transaction gets a task for its appends.
    pub(super) fn send(
        &self,
        context: &Arc<CoordinatorContext<TransactionShardState>>,
        outputs: Vec<TransactionOutput>,
    ) -> Vec<TransactionOutput> {
        let (topics, coordinator) = (self.cache.topics(), CoordinatorRef(Arc::downgrade(context)));
        let (mut results, mut pending_markers) = (Vec::new(), Vec::new());
        let mut remote_markers: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        let mut local_markers = Vec::new();
        for output in outputs {
            let TransactionOutput::WriteMarker { mark, marker, partition } = output else {
                error!(?output, "the transaction coordinator's output is not executed");
                continue;
            };
            let topic = topics.by_name(&partition.topic);
            let registration =
                topic.and_then(|it| topics.image().partition(it.id, partition.partition));
            match registration.map(PartitionRegistration::leader) {
                None => results.push((mark, partition, MarkOutcome::Deleted)),
                Some(None) => results.push((mark, partition, MarkOutcome::Lost)),
                Some(Some(leader_id)) if leader_id != self.cache.node.id => {
                    remote_markers.entry(leader_id).or_default().push((mark, marker, partition));
                }
                Some(Some(_)) if self.is_clustered => local_markers.push((mark, marker, partition)),
                Some(Some(_)) => {
                    let call = Call::write_marker(marker, partition.clone());
                    match PendingReply::start(&self.groups, &topics, call, Priority::Cleanup)
                        .try_reply()
                    {
                        Ok(reply) => results.push((mark, partition, reply.into())),
                        Err(pending) => pending_markers.push((mark, partition, pending)),
                    }
                }
            }
        }
        for (leader_id, markers) in remote_markers {
            self.channels.send_markers(leader_id, &coordinator, markers);
        }
        for markers in local_markers.chunk_by(|one, next| one.0 == next.0) {
            self.spawn_appends(coordinator.clone(), markers.to_vec());
        }
        if !pending_markers.is_empty() {
            self.spawner.spawn(coordinator.clone().await_markers(pending_markers));
        }
        self.delay_failures(&coordinator, &mut results);
        report(context, &results)
    }

    fn spawn_appends(
        &self,
        coordinator: CoordinatorRef,
        markers: Vec<(MarkId, TransactionMarker, TopicPartition)>,
    ) {
        let (cache, groups) = (Arc::clone(&self.cache), Arc::clone(&self.groups));
        self.spawner.spawn(async move {
            let started = markers.into_iter().map(|(mark, marker, partition)| {
                let call = Call::write_marker(marker, partition.clone());
                let pending =
                    PendingReply::start(&groups, &cache.topics(), call, Priority::Cleanup);
                (mark, partition, pending)
            });
            let pending_markers = block(|| started.collect());
            coordinator.await_markers(pending_markers).await;
        });
    }

    /// Removes the failures from `results`, and reports them after the backoff.
    fn delay_failures(&self, coordinator: &CoordinatorRef, results: &mut Vec<MarkerResult>) {
        let has_failed =
            |it: &mut MarkerResult| !matches!(it.2, MARKER_WRITTEN | MarkOutcome::Deleted);
        let failed: Vec<_> = results.extract_if(.., has_failed).collect();
        if !failed.is_empty() {
            let coordinator = coordinator.clone();
            self.spawner.spawn(async move {
                sleep(RETRY_BACKOFF).await;
                if let Some(context) = coordinator.0.upgrade() {
                    context.execute(report(&context, &failed));
                }
            });
        }
    }
}

impl PartialEq for CoordinatorRef {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl CoordinatorRef {
    async fn await_markers(self, pending_markers: Vec<(MarkId, TopicPartition, PendingReply)>) {
        let mut results = Vec::new();
        for (mark, partition, pending) in pending_markers {
            results.push((mark, partition, pending.reply().await.into()));
        }
        self.report(results);
    }
}

impl MarkerSource for CoordinatorRef {
    fn report(&self, mut results: Vec<MarkerResult>) {
        if let Some(context) = self.0.upgrade() {
            context.shared.markers.delay_failures(self, &mut results);
            context.execute(report(&context, &results));
        }
    }
}

fn report(
    context: &CoordinatorContext<TransactionShardState>,
    results: &[MarkerResult],
) -> Vec<TransactionOutput> {
    context.poll_after(Priority::Cleanup, |transactions| {
        transactions.with_env(|shard, env| {
            for transaction in results.chunk_by(|one, next| one.0 == next.0) {
                let Some(&(mark, ..)) = transaction.first() else { continue };
                let outcomes = transaction
                    .iter()
                    .map(|(_, it, outcome)| (it.topic.as_str(), it.partition, *outcome));
                shard.marked(mark, outcomes, env);
            }
        });
    })
}
