//! A transactional producer.

use super::client::{BatchProducer, Client, Failure, TestTopic, batch_from};
use super::error_codes::CONCURRENT_TRANSACTIONS;
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use std::net::SocketAddr;

/// A transactional producer of one partition.
#[derive(Debug)]
pub(crate) struct TransactionalProducer {
    pub(crate) client: Client,
    transactional_id: TransactionalId,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    /// The sequence of the next record.
    pub(crate) sequence: i32,
    /// Whether the client uses `transaction.version` 2 (KIP-890).
    is_transaction_v2: bool,
}

impl TransactionalProducer {
    /// Connects, and sends `InitProducerId`.
    pub(crate) async fn init(
        address: SocketAddr,
        transactional_id: &'static str,
        timeout_ms: i32,
    ) -> Result<Self, Failure> {
        let mut client = Client::connect(address).await?;
        let transactional_id = TransactionalId(StrBytes::from_static_str(transactional_id));
        let find = FindCoordinatorRequest::default()
            .with_key_type(1)
            .with_coordinator_keys(vec![transactional_id.0.clone()]);
        let found = client.call(4, &find).await?;
        let port = found.coordinators.first().map(|found| found.port);
        if port != Some(address.port().into()) {
            return Err("the broker does not coordinate transactions".into());
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id.clone()))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        // If a transaction is ongoing, the first attempt aborts it and gets
        // `CONCURRENT_TRANSACTIONS`.
        for _ in 0..2 {
            let response = client.call(4, &request).await?;
            match response.error_code {
                0 => {
                    let (id, epoch) = (*response.producer_id, response.producer_epoch);
                    return Ok(Self {
                        client,
                        transactional_id,
                        id,
                        epoch,
                        sequence: 0,
                        is_transaction_v2: false,
                    });
                }
                CONCURRENT_TRANSACTIONS => {}
                code => return Err(format!("no producer id: error {code}").into()),
            }
        }
        Err("CONCURRENT_TRANSACTIONS on every retry".into())
    }

    /// Switches the producer to `transaction.version` 2.
    #[cfg(test)]
    pub(crate) fn with_transaction_v2(self) -> Self {
        Self { is_transaction_v2: true, ..self }
    }

    /// Connects to another broker.
    #[cfg(test)]
    pub(crate) async fn reconnect(&mut self, address: SocketAddr) -> Result<(), Failure> {
        self.client = Client::connect(address).await?;
        Ok(())
    }

    /// Switches to another transactional id.
    pub(crate) fn set_transactional_id(&mut self, transactional_id: &'static str) {
        self.transactional_id = TransactionalId(StrBytes::from_static_str(transactional_id));
    }

    /// Sends `AddPartitionsToTxn`, and returns the partition's error code.
    pub(crate) async fn add(&mut self, topic: &TestTopic, partition: i32) -> Result<i16, Failure> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic.name.clone().into())
            .with_partitions(vec![partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id.clone())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let response = self.client.call(3, &request).await?;
        let mut results = response.results_by_topic_v3_and_below.iter();
        let mut results = results.by_ref().flat_map(|topic| &topic.results_by_partition);
        let result = results.next().ok_or("the response has no partition")?;
        Ok(result.partition_error_code)
    }

    /// Produces a batch of two records, and returns the error code and base offset.
    pub(crate) async fn produce(
        &mut self,
        topic: &TestTopic,
        partition: i32,
    ) -> Result<(i16, i64), Failure> {
        let &mut Self { id, epoch, sequence, .. } = self;
        let producer = BatchProducer { id, epoch, sequence, transactional: true };
        let records = batch_from(producer, &[1, 2], 10)?;
        let request = super::client::produce(topic, partition, records)
            .with_transactional_id(Some(self.transactional_id.clone()));
        let version = if self.is_transaction_v2 { 12 } else { 11 };
        let response = self.client.call(version, &request).await?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let reply = partitions.next().ok_or("the response has no partition")?;
        if reply.error_code == 0 {
            self.sequence += 2;
        }
        Ok((reply.error_code, reply.base_offset))
    }

    /// Produces to a partition, after `AddPartitionsToTxn` if the transaction version needs it.
    pub(crate) async fn write(
        &mut self,
        topic: &TestTopic,
        partition: i32,
    ) -> Result<(i16, i64), Failure> {
        let code = if self.is_transaction_v2 { 0 } else { self.add(topic, partition).await? };
        match code {
            0 => self.produce(topic, partition).await,
            code => Err(format!("partition {partition} cannot be added: error {code}").into()),
        }
    }

    /// Sends `TxnOffsetCommit` for partition 0, after `AddOffsetsToTxn` if the transaction version
    /// needs it. Returns the error code.
    #[cfg(test)]
    pub(crate) async fn commit_offset(
        &mut self,
        group: &'static str,
        topic: &TestTopic,
        offset: i64,
    ) -> Result<i16, Failure> {
        use kafka_protocol::messages::txn_offset_commit_request::{
            TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        };
        use kafka_protocol::messages::{AddOffsetsToTxnRequest, TxnOffsetCommitRequest};

        let group = StrBytes::from_static_str(group);
        if !self.is_transaction_v2 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.transactional_id.clone())
                .with_producer_id(self.id.into())
                .with_producer_epoch(self.epoch)
                .with_group_id(group.clone().into());
            let code = self.client.call(3, &request).await?.error_code;
            if code != 0 {
                return Err(format!("the group cannot be added: error {code}").into());
            }
        }
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic.name.clone().into())
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_group_id(group.into())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic]);
        let response =
            self.client.call(if self.is_transaction_v2 { 5 } else { 3 }, &request).await?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.next().ok_or("the response has no partition")?.error_code)
    }

    /// Sends `EndTxn`, and returns the error code. With `transaction.version` 2, the producer
    /// adopts the new id and epoch.
    pub(crate) async fn end(&mut self, committed: bool) -> Result<i16, Failure> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(committed);
        let response =
            self.client.call(if self.is_transaction_v2 { 5 } else { 4 }, &request).await?;
        if self.is_transaction_v2 && response.error_code == 0 {
            (self.id, self.epoch) = (*response.producer_id, response.producer_epoch);
            self.sequence = 0;
        }
        Ok(response.error_code)
    }
}
