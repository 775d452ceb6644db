//! Transaction verification (KIP-890): carries an [`AdmissionCall`] to the transaction coordinator,
//! on this broker or on another. Kafka: `AddPartitionsToTxnManager`.

use super::{Coordinators, PendingReply};
use crate::storage::Priority;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::wire::dispatch::{AdmissionCall, Reply};
use std::time::Duration;
use tokio::time::sleep;

impl Coordinators {
    /// Verifies or adds the partitions of a `Produce` or `TxnOffsetCommit` request.
    pub(crate) async fn verify(&self, call: AdmissionCall) -> Reply {
        if call.backoff_ms() > 0 {
            sleep(Duration::from_millis(call.backoff_ms().into())).await;
        }
        let (topics, kind) = (self.cache.topics(), CoordinatorType::Transaction);
        let view = topics.image().on_listener(&self.cache.node.listener);
        let node = view.coordinator(kind, call.transactional_id(), &topics.coordinator_partitions);
        let started = match node {
            Some(node) if node.id != self.cache.node.id => {
                let outcomes = self.channels.verify_partitions(node.id, &call).await;
                return call.finish_remote(outcomes);
            }
            Some(_) => self.transactions.start(call.local_call(), Priority::Normal),
            None => Err(ErrorCode::CoordinatorNotAvailable),
        };
        call.finish_local(
            started.map_or_else(PendingReply::error, PendingReply::Shard).reply().await,
        )
    }
}
