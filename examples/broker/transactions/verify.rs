//! No transaction starts in a partition that its coordinator does not know of, so that each one gets its end (KIP-890).
//!
//! 1. Under the log's lock, [`start_verification`](crate::log::Log::start_verification) gives a guard, unless the transaction is open there already.
//! 2. The coordinator adds the partition to the transaction or, for an older client, says whether the client has added it.
//! 3. Under the log's lock again, the append presents the guard. If the transaction has ended meanwhile, so has the
//!    verification, and the batch is refused.

use super::Transactions;
use super::coordinator::VERSION;
use crate::batch::Refusal;
use crate::broker::{Broker, lock};
use crate::topics::Topic;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{Guard, TransactionSupport};
use kafka_coordination::transaction::{AddPartitions, ProducerKey, TopicPartitions};

/// The kind and version of the request that starts a transaction in a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    support: TransactionSupport,
    /// Translates the coordinator's error for this kind of request.
    translate: fn(TransactionSupport, ErrorCode) -> ErrorCode,
}

impl Client {
    /// That of a produce request.
    pub(crate) const fn producing(version: i16) -> Self {
        let support = TransactionSupport::of_produce(version);
        Self { support, translate: TransactionSupport::produce_error }
    }

    /// That of a request to commit offsets.
    pub(crate) const fn committing_offsets(version: i16) -> Self {
        let support = TransactionSupport::of_txn_offset_commit(version);
        Self { support, translate: TransactionSupport::offset_commit_error }
    }
}

/// A batch of a transaction, which may be the first one in its partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Start<'a> {
    pub(crate) client: Client,
    pub(crate) transactional_id: &'a str,
    pub(crate) producer: ProducerKey,
    /// That of its first record; -1 for offsets of a group.
    pub(crate) sequence: i32,
}

impl Transactions {
    /// Has the coordinator agree that a transaction starts in a partition. The guard is for the append; `None` if the
    /// transaction is open there already.
    pub(crate) fn verify(
        &self,
        broker: &Broker,
        start: Start<'_>,
        topic: &Topic,
        partition: i32,
    ) -> Result<Option<Guard>, Refusal> {
        let Start { client, transactional_id, producer, sequence } = start;
        let text = "the topic has no such partition";
        let unknown = Refusal::new(ErrorCode::UnknownTopicOrPartition, text);
        let log = topic.log(partition).ok_or(unknown)?;
        let bump = client.support.epoch_bump();
        let started = lock(log).start_verification(producer, sequence, bump, broker.timestamp())?;
        let Some(guard) = started else { return Ok(None) };

        let partitions = &[TopicPartitions { topic: &topic.name, partitions: &[partition] }];
        let add = AddPartitions { transactional_id, producer, partitions, client_version: VERSION };
        let agreed = if client.support.adds_partitions() {
            self.add_partitions(broker, &add)
        } else {
            self.ask(|coordinator| coordinator.verify(&add)?.try_for_each(|(_, _, result)| result))
        };
        agreed.map_err(|error| {
            if !error.is_retriable() {
                lock(log).abandon_verification(producer.id, guard);
            }
            let text = "the coordinator does not know of this transaction here";
            Refusal::new((client.translate)(client.support, error), text)
        })?;
        Ok(Some(guard))
    }
}
