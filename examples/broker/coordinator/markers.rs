//! The markers of transaction coordinators, on their way to the leaders of partitions.

use super::host::{Coordinator as _, Hosted};
use super::transactions::Transactions;
use super::{Pending, start};
use crate::broker::Broker;
use crate::peers;
use crate::storage::Priority;
use kafka_coordination::metadata::PartitionRegistration;
use kafka_coordination::transaction::{MarkId, MarkOutcome, TransactionOutput};
use kafka_coordination::wire::dispatch::Call;
use kafka_coordination::{ErrorCode, TopicPartition};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use tracing::error;

/// The coordinator retries a failed marker at once, when the metadata may still name the same
/// leader. So a failure is reported after this delay.
const BACKOFF: Duration = Duration::from_millis(50);

const WRITTEN: MarkOutcome = MarkOutcome::Answered(ErrorCode::None);

/// The result of a transaction's marker in one partition.
type MarkerResult = (MarkId, TopicPartition, MarkOutcome);

/// The coordinator that has sent a marker: its partition and epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MarkerSource(u32, i32);

/// Appends the markers of the partitions that this broker leads, and queues the others for their
/// leaders. Returns the coordinator's outputs after the results that are known at once.
pub(super) fn send(
    broker: &Broker,
    hosted: &Hosted<Transactions>,
    outputs: Vec<TransactionOutput>,
) -> Vec<TransactionOutput> {
    let (topics, source) = (broker.topics(), MarkerSource(hosted.index, hosted.epoch));
    let (mut results, mut waiting) = (Vec::new(), Vec::new());
    let mut remote: BTreeMap<i32, Vec<_>> = BTreeMap::new();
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
            Some(Some(leader_id)) if leader_id != broker.node.id => {
                remote.entry(leader_id).or_default().push((mark, marker, partition));
            }
            Some(Some(_)) => {
                let call = Call::write_marker(marker, partition.clone());
                match start(broker, call, Priority::Release).try_reply() {
                    Ok(reply) => results.push((mark, partition, reply.into())),
                    Err(pending) => waiting.push((mark, partition, pending)),
                }
            }
        }
    }
    for (leader_id, markers) in remote {
        peers::send_markers(broker, leader_id, source, markers);
    }
    if !waiting.is_empty() {
        broker
            .tasks
            .spawn(move |broker| async move { source.await_markers(&broker, waiting).await });
    }
    source.delay_failures(broker, &mut results);
    report(broker, hosted, &results)
}

impl MarkerSource {
    async fn await_markers(self, broker: &Broker, waiting: Vec<(MarkId, TopicPartition, Pending)>) {
        let mut results = Vec::new();
        for (mark, partition, pending) in waiting {
            results.push((mark, partition, pending.reply(broker).await.into()));
        }
        self.report(broker, results);
    }

    /// Reports results to the coordinator, unless it has resigned.
    pub(crate) fn report(self, broker: &Broker, mut results: Vec<MarkerResult>) {
        self.delay_failures(broker, &mut results);
        self.report_now(broker, &results);
    }

    fn report_now(self, broker: &Broker, results: &[MarkerResult]) {
        if let Some(hosted) = broker.coordinators.transactions.at(self.0, self.1) {
            hosted.execute(broker, report(broker, &hosted, results));
        }
    }

    fn delay_failures(self, broker: &Broker, results: &mut Vec<MarkerResult>) {
        let has_failed = |it: &mut MarkerResult| !matches!(it.2, WRITTEN | MarkOutcome::Deleted);
        let failed: Vec<_> = results.extract_if(.., has_failed).collect();
        if !failed.is_empty() {
            broker.tasks.spawn(move |broker| async move {
                sleep(BACKOFF).await;
                self.report_now(&broker, &failed);
            });
        }
    }
}

fn report(
    broker: &Broker,
    hosted: &Hosted<Transactions>,
    results: &[MarkerResult],
) -> Vec<TransactionOutput> {
    hosted.poll_after(broker, Priority::Release, |transactions| {
        transactions.with_env(broker, |shard, env| {
            for transaction in results.chunk_by(|one, next| one.0 == next.0) {
                let Some(&(mark, ..)) = transaction.first() else { continue };
                let outcomes = transaction
                    .iter()
                    .map(|(_, it, outcome)| (it.topic.as_str(), it.partition, *outcome));
                shard.coordinator().marked(mark, outcomes, env);
            }
        });
    })
}
