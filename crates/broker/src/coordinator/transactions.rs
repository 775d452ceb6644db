//! A transaction coordinator: its producer ids, and the outputs that are not responses.

use super::configs::bytes_per_coordinator;
use super::markers::MarkerRouter;
use super::runtime::{Coordinator, CoordinatorContext};
use crate::console::RateLimitedWarning;
use crate::producer_ids::ProducerIds;
use crate::random::SystemRandom;
use kafka_coordination::broker::TransactionShard;
use kafka_coordination::metadata::{ClusterImage, CoordinatorType};
use kafka_coordination::transaction::{
    ProducerIdSlot, TransactionConfig, TransactionEnv, TransactionOutput, TransactionState,
    TransactionStats,
};
use kafka_coordination::{Clock, SystemClock, TransactionVersion};
use std::sync::Arc;

static NEARLY_FULL_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The config and the components that the transaction coordinators of this broker share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: TransactionConfig,
    /// The memory limit of all transaction coordinators together.
    pub(super) bytes_max: usize,
    pub(super) producer_ids: Arc<ProducerIds>,
    pub(super) markers: MarkerRouter,
}

/// The transaction coordinator of one partition of `__transaction_state`.
#[derive(Debug)]
pub(super) struct TransactionShardState {
    shard: TransactionShard,
    /// The memory limit of this coordinator.
    bytes_max: usize,
    /// The cluster's finalized level of `transaction.version`.
    pub(super) version: TransactionVersion,
    /// A prefetched producer id for the next call that needs one.
    producer_id: ProducerIdSlot,
    producer_ids: Arc<ProducerIds>,
    clock: SystemClock,
}

impl TransactionShardState {
    pub(super) fn stats(&self) -> TransactionStats {
        self.shard.stats()
    }

    pub(super) fn is_ongoing(&self, transactional_id: &str) -> bool {
        let entry = self.shard.as_ref().describe(transactional_id);
        entry.is_ok_and(|entry| entry.values.state == TransactionState::Ongoing)
    }

    pub(super) fn is_ending(&self, transactional_id: &str) -> bool {
        use TransactionState::{PrepareAbort, PrepareCommit};
        let entry = self.shard.as_ref().describe(transactional_id);
        entry.is_ok_and(|entry| matches!(entry.values.state, PrepareCommit | PrepareAbort))
    }

    /// The coordinator warns from the same point on, but cannot name the option.
    fn warn_if_nearly_full(&self) {
        let (bytes, room) = (self.stats().bytes, self.bytes_max / 4 * 3);
        if bytes >= room - room / 4 {
            NEARLY_FULL_WARNING.warn(format_args!(
                "the transactional ids of a coordinator take {bytes} bytes, and new ones are refused \
                 at {room} (raise --memory-bytes)"
            ));
        }
    }
}

impl Coordinator for TransactionShardState {
    type Shard = TransactionShard;
    type Shared = Shared;
    const TYPE: CoordinatorType = CoordinatorType::Transaction;

    fn new(
        shared: &Shared,
        clock: SystemClock,
        image: &ClusterImage,
        (_, partitions): (u32, u32),
        epoch: i32,
    ) -> Self {
        let config = shared.config.clone().with_hash_seed(SystemRandom::new().next_u64());
        let bytes_max = bytes_per_coordinator(shared.bytes_max, partitions);
        Self {
            shard: TransactionShard::new(config.with_bytes_max(bytes_max), epoch),
            bytes_max,
            version: image.transaction_version(),
            producer_id: None,
            producer_ids: Arc::clone(&shared.producer_ids),
            clock,
        }
    }

    fn shard(&mut self) -> &mut TransactionShard {
        &mut self.shard
    }

    fn with_env<T>(
        &mut self,
        call: impl FnOnce(&mut TransactionShard, &mut TransactionEnv<'_>) -> T,
    ) -> T {
        let Self { shard, version, producer_id, clock, .. } = self;
        let (now, time, transaction_version) = (clock.monotonic(), clock.timestamp(), *version);
        let result =
            call(shard, &mut TransactionEnv { now, time, transaction_version, producer_id });
        self.warn_if_nearly_full();
        result
    }

    fn before_call(&mut self) {
        if !matches!(self.producer_id, Some(Ok(_))) {
            self.producer_id = Some(self.producer_ids.next());
        }
    }

    fn execute(
        context: &Arc<CoordinatorContext<Self>>,
        outputs: Vec<TransactionOutput>,
    ) -> Vec<TransactionOutput> {
        context.shared.markers.send(context, outputs)
    }
}
