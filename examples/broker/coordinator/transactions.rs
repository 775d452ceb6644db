//! A transaction coordinator: its producer ids, and the outputs that are not responses.

use super::configs::share;
use super::host::{Coordinator, Host, Hosted};
use super::markers;
use crate::broker::Broker;
use crate::random::HostRandom;
use kafka_coordination::broker::TransactionShard;
use kafka_coordination::metadata::{ClusterImage, CoordinatorType};
use kafka_coordination::transaction::{
    ProducerIdSlot, TransactionConfig, TransactionEnv, TransactionOutput, TransactionState,
    TransactionStats,
};
use kafka_coordination::wire::dispatch::Reply;
use kafka_coordination::{RequestId, TransactionVersion};

/// The transactional ids of one partition of `__transaction_state`.
#[derive(Debug)]
pub(super) struct Transactions {
    shard: TransactionShard,
    /// The cluster's finalized level of `transaction.version`.
    pub(super) version: TransactionVersion,
    /// For the next call that needs one.
    producer_id: ProducerIdSlot,
}

impl Transactions {
    pub(super) fn stats(&mut self) -> TransactionStats {
        self.shard.coordinator().stats()
    }

    pub(super) fn is_open(&mut self, transactional_id: &str) -> bool {
        let entry = self.shard.coordinator().describe(transactional_id);
        entry.is_ok_and(|entry| entry.values.state == TransactionState::Ongoing)
    }
}

impl Coordinator for Transactions {
    type Shard = TransactionShard;
    type Config = TransactionConfig;
    const TYPE: CoordinatorType = CoordinatorType::Transaction;

    fn new(
        broker: &Broker,
        config: &TransactionConfig,
        image: &ClusterImage,
        partitions: u32,
        epoch: i32,
    ) -> Self {
        let config = config.clone().with_hash_seed(HostRandom::new().draw());
        let config = config.with_bytes_max(share(broker.limits.transactions, partitions));
        let shard = TransactionShard::new(config, epoch);
        Self { shard, version: image.transaction_version(), producer_id: None }
    }

    fn host(broker: &Broker) -> &Host<Self> {
        &broker.coordinators.transactions
    }

    fn shard(&mut self) -> &mut TransactionShard {
        &mut self.shard
    }

    fn with_env<T>(
        &mut self,
        broker: &Broker,
        call: impl FnOnce(&mut TransactionShard, &mut TransactionEnv<'_>) -> T,
    ) -> T {
        let Self { shard, version, producer_id } = self;
        let (now, time, transaction_version) = (broker.now(), broker.timestamp(), *version);
        call(shard, &mut TransactionEnv { now, time, transaction_version, producer_id })
    }

    fn prepare(&mut self, broker: &Broker) {
        if !matches!(self.producer_id, Some(Ok(_))) {
            self.producer_id = Some(broker.new_producer_id());
        }
    }

    fn into_reply(output: TransactionOutput) -> Result<(RequestId, Reply), TransactionOutput> {
        match output {
            TransactionOutput::Respond { request, response } => Ok((request, response.into())),
            other => Err(other),
        }
    }

    fn execute(
        broker: &Broker,
        hosted: &Hosted<Self>,
        outputs: Vec<TransactionOutput>,
    ) -> Vec<TransactionOutput> {
        markers::send(broker, hosted, outputs)
    }
}
