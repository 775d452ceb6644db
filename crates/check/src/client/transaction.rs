//! A transactional producer.

use super::{
    Batch, Client, Committer, Connection, Group, Log, Partition, Producer, Target, address_of,
    coordinator, metadata, other_partitions, text, topic_name,
};
use crate::context::Context;
use crate::error::{Blame, Error, Result, success};
use kafka_protocol::ResponseError::{InvalidTransactionTimeout, OperationNotAttempted};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, BrokerId, EndTxnRequest,
    InitProducerIdRequest, TransactionalId, TxnOffsetCommitRequest,
};
use std::collections::HashMap;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Outcome {
    Commit,
    Abort,
}

pub(crate) struct TransactionalProducer<'a> {
    coordinator: Client<'a>,
    id: TransactionalId,
    /// The transaction version. In 2 the broker adds the partitions, and each end raises the epoch.
    pub(crate) version: i16,
    pub(crate) timeout: Duration,
    producer: Producer,
    /// The next sequence number, by the name of the topic and the index of the partition.
    sequences: HashMap<(String, i32), i32>,
}

impl<'a> TransactionalProducer<'a> {
    /// The `transaction.timeout.ms` of Kafka's clients.
    pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

    /// The transaction version that Java's client would use. librdkafka always uses 1.
    pub(crate) fn newest_version(context: &Context) -> Result<i16> {
        let listed = context.retry(|| Connection::open(context, &context.address))?.versions.0;
        let feature = listed.finalized_features.iter().find(|it| it.name == *"transaction.version");
        let feature = feature.filter(|_| listed.finalized_features_epoch >= 0);
        Ok(feature.map_or(1, |it| it.max_version_level.clamp(1, 2)))
    }

    /// librdkafka finds a transaction coordinator only by its id, among the brokers of `Metadata`.
    pub(crate) fn require_listed_coordinator(context: &Context) -> Result {
        let (mut client, id) = (Client::new(context, Target::Bootstrap), context.new_name());
        let mut find =
            || client.retry(|it| Ok((coordinator(it, 1, &id)?.0, metadata(it, None, false)?)));
        // A failure of these requests is another fault.
        let BrokerId(first) = find()?.0;
        let is_listed = || find().map(|(node, cluster)| address_of(&cluster, node).is_some());
        context.until(&format!("the node id {first}, which Metadata lacks"), is_listed).blamed()
    }

    /// Starts a producer with a new transactional id.
    pub(crate) fn new(context: &'a Context, version: i16, timeout: Duration) -> Result<Self> {
        let name = context.new_name();
        let id = text(&name).into();
        let coordinator = Client::new(context, Target::TransactionCoordinator(name));
        let producer = Producer::with_id('t', -1, -1);
        Self { coordinator, id, version, timeout, producer, sequences: HashMap::new() }.successor()
    }

    /// Starts another producer with the same transactional id.
    pub(crate) fn successor(&self) -> Result<Self> {
        let mut new = Self { producer: Producer::with_id('t', -1, -1), ..self.fork() };
        new.init().map(|()| new)
    }

    /// A copy, whose responses this producer does not get, as if they were lost.
    pub(crate) fn fork(&self) -> Self {
        let coordinator = Client::new(self.coordinator.context, self.coordinator.target.clone());
        Self { coordinator, id: self.id.clone(), sequences: self.sequences.clone(), ..*self }
    }

    /// The newest version of an API, whose versions after `last` ask for transaction version 2.
    fn newest(&self, last: i16) -> i16 {
        if self.version == 1 { last } else { i16::MAX }
    }

    /// Asks for a new epoch. A producer that has one names it (KIP-360).
    pub(crate) fn init(&mut self) -> Result {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_transaction_timeout_ms(self.timeout.as_millis().try_into().unwrap_or(i32::MAX))
            .with_producer_id(self.producer.id.into())
            .with_producer_epoch(self.producer.epoch);
        let versions = if self.producer.id < 0 { 0..=i16::MAX } else { 3..=i16::MAX };
        let assigned = self.coordinator.retry(|it| {
            let pending =
                it.send(it.version::<InitProducerIdRequest>(versions.clone())?, &request)?;
            it.id_and_epoch(&pending)
        });
        // A broker's config may rule out a timeout that a check has chosen, but not the usual one.
        if self.timeout != Self::DEFAULT_TIMEOUT
            && assigned.as_ref().is_err_and(|it| it.is(InvalidTransactionTimeout))
        {
            return Err(Error::Skipped(format!(
                "the broker refuses {:?} as timeout",
                self.timeout
            )));
        }
        assigned.map(|(id, epoch)| self.begin_epoch(id, epoch))
    }

    fn begin_epoch(&mut self, id: i64, epoch: i16) {
        self.producer = Producer::with_id('t', id, epoch);
        self.sequences.clear();
    }

    pub(crate) fn add_partitions(&mut self, partitions: &[Partition]) -> Result {
        let topics = partitions.chunk_by(|it, next| it.topic == next.topic).filter_map(|run| {
            let topic =
                AddPartitionsToTxnTopic::default().with_name(topic_name(&run.first()?.topic.name));
            Some(topic.with_partitions(run.iter().map(|it| it.index).collect()))
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.producer.id.into())
            .with_v3_and_below_producer_epoch(self.producer.epoch)
            .with_v3_and_below_topics(topics.collect());
        self.coordinator.retry(|connection| {
            let api = "AddPartitionsToTxn";
            // Only brokers send later versions.
            let version = connection.version::<AddPartitionsToTxnRequest>(0..=3)?;
            let topics = connection.call(version, &request)?.results_by_topic_v3_and_below;
            let codes = partitions.iter().map(|Partition { topic, index }| {
                let named = topics.iter().filter(|it| it.name.0 == *topic.name);
                let mut results = named.flat_map(|it| &it.results_by_partition);
                Some(results.find(|it| it.partition_index == *index)?.partition_error_code)
            });
            let mut codes =
                codes.collect::<Option<Vec<_>>>().ok_or_else(|| other_partitions(api))?;
            // That error only says that another partition has failed.
            codes.sort_by_key(|&it| it == OperationNotAttempted.code());
            codes.into_iter().try_for_each(|code| success(api, code))
        })
    }

    /// Sends a batch of one record, without adding its partition.
    pub(crate) fn produce(&mut self, log: &mut Log<'_>, value: &str) -> Result {
        let newest_version = self.newest(11);
        let Partition { topic, index } = &log.partition;
        let sequence = self.sequences.entry((topic.name.clone(), *index)).or_default();
        let mut batch = Batch::new(vec![value.to_owned()], Some((self.producer, *sequence)));
        batch.transactional_id = Some(self.id.clone());
        batch.newest_version = newest_version;
        log.store(&batch).map(|_| *sequence += 1)
    }

    pub(crate) fn write(&mut self, log: &mut Log<'_>, value: &str) -> Result {
        if self.version == 1 {
            self.add_partitions(std::slice::from_ref(&log.partition))?;
        }
        self.produce(log, value)
    }

    pub(crate) fn add_offsets(&mut self, group: &Group<'_>) -> Result {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer.id.into())
            .with_producer_epoch(self.producer.epoch)
            .with_group_id(group.id());
        self.coordinator.retry(|it| {
            let response = it.call(it.any_version::<AddOffsetsToTxnRequest>()?, &request)?;
            success("AddOffsetsToTxn", response.error_code)
        })
    }

    /// Sends an offset with the leader epoch 0 and the metadata `state`, without adding the group.
    pub(crate) fn send_offset(
        &self,
        group: &Group<'_>,
        by: &Committer,
        log: &Log<'_>,
        offset: i64,
    ) -> Result {
        let Partition { topic, index } = &log.partition;
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(*index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(0)
            .with_committed_metadata(Some("state".into()));
        let listed = TxnOffsetCommitRequestTopic::default().with_name(topic_name(&topic.name));
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer.id.into())
            .with_producer_epoch(self.producer.epoch)
            .with_group_id(group.id())
            .with_member_id(by.member_id.clone())
            .with_generation_id_or_member_epoch(by.epoch)
            .with_topics(vec![listed.with_topic_id(topic.id).with_partitions(vec![partition])]);
        let newest = self.newest(4).min(*topic.versions(6).end());
        group.client().retry(|it| {
            let topics =
                it.call(it.version::<TxnOffsetCommitRequest>(0..=newest)?, &request)?.topics;
            let named = topics.into_iter().filter(|it| topic.is(&it.name, it.topic_id));
            let found = named.flat_map(|it| it.partitions).find(|it| it.partition_index == *index);
            let api = "TxnOffsetCommit";
            success(api, found.ok_or_else(|| other_partitions(api))?.error_code)
        })
    }

    pub(crate) fn end(&mut self, outcome: Outcome) -> Result {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer.id.into())
            .with_producer_epoch(self.producer.epoch)
            .with_committed(outcome == Outcome::Commit);
        let newest = self.newest(4);
        let response = self.coordinator.retry(|it| {
            let response = it.call(it.version::<EndTxnRequest>(0..=newest)?, &request)?;
            success("EndTxn", response.error_code).map(|()| response)
        })?;
        // Without a producer id in the response, Java's client keeps its epoch.
        if response.producer_id.0 != -1 {
            self.begin_epoch(response.producer_id.0, response.producer_epoch);
        }
        Ok(())
    }
}
