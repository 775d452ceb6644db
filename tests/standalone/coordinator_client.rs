//! The requests of producers with an id, and of groups.

use crate::client::{PRODUCE, batch_with, error, produce, produced, text};
use crate::host::{Host, START_MS};
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest, EndTxnRequest, InitProducerIdRequest,
    JoinGroupRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
    TxnOffsetCommitRequest,
    add_partitions_to_txn_request::AddPartitionsToTxnTopic,
    join_group_request::JoinGroupRequestProtocol,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch_request::OffsetFetchRequestTopic,
    txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use kafka_coordination::{ErrorCode, Timestamp};

/// The version of `InitProducerId`, `TxnOffsetCommit` and `EndTxn` for transaction version 2.
pub(crate) const TRANSACTIONS: i16 = 5;
pub(crate) const OFFSET_COMMIT: i16 = 8;
pub(crate) const OFFSET_FETCH: i16 = 7;
pub(crate) const TRANSACTION_TIMEOUT_MS: i32 = 10_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Producer {
    pub(crate) transactional_id: Option<&'static str>,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

pub(crate) fn init_producer_id(transactional_id: Option<&str>) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(transactional_id.map(text))
        .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)
}

impl Producer {
    pub(crate) const fn header(self, sequence: i32) -> BatchHeader {
        BatchHeader {
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence: sequence,
            is_transactional: self.transactional_id.is_some(),
            ..BatchHeader::new(Timestamp::from_millis(START_MS))
        }
    }

    pub(crate) fn batch(self, sequence: i32, values: &[&str]) -> Bytes {
        batch_with(self.header(sequence), values)
    }

    pub(crate) fn produce(
        self,
        topic: &str,
        partition: i32,
        sequence: i32,
        value: &str,
    ) -> ProduceRequest {
        let request = produce(topic, partition, self.batch(sequence, &[value]));
        request.with_transactional_id(self.transactional_id.map(text))
    }

    /// A request of version 3, for the partition 0 of each topic.
    pub(crate) fn add_partitions(self, topics: &[&str]) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic::default().with_partitions(vec![0]);
        let topics = topics.iter().map(|name| topic.clone().with_name(text(name)));
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(self.transactional_id.unwrap()))
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.collect())
    }

    pub(crate) fn commit_offset(
        self,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_partition_index(partition);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(text(topic))
            .with_partitions(vec![partition.with_committed_offset(offset)]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(text(self.transactional_id.unwrap()))
            .with_group_id(text(group))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic])
    }

    pub(crate) fn end(self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(text(self.transactional_id.unwrap()))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }
}

/// A commit by a client that is no member.
pub(crate) fn offset_commit(
    group: &str,
    topic: &str,
    partition: i32,
    offset: i64,
) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_partition_index(partition);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text(topic))
        .with_partitions(vec![partition.with_committed_offset(offset)]);
    OffsetCommitRequest::default().with_group_id(text(group)).with_topics(vec![topic])
}

pub(crate) fn offset_fetch(group: &str, topic: &str, partition: i32) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default().with_name(text(topic));
    let topics = vec![topic.with_partition_indexes(vec![partition])];
    OffsetFetchRequest::default().with_group_id(text(group)).with_topics(Some(topics))
}

/// A classic member, whose session and rebalance time out after 30 seconds.
pub(crate) fn join_group(group: &str) -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(text(group))
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))])
}

/// The first heartbeat of the consumer `member`.
pub(crate) fn consumer_join(group: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group))
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_names(Some(topics.iter().map(|it| text(it)).collect()))
        .with_topic_partitions(Some(Vec::new()))
}

impl Host {
    pub(crate) fn start_producer(&mut self, transactional_id: Option<&'static str>) -> Producer {
        let response = self.request(TRANSACTIONS, init_producer_id(transactional_id));
        assert_eq!(error(response.error_code), ErrorCode::None);
        Producer { transactional_id, id: response.producer_id.0, epoch: response.producer_epoch }
    }

    /// Sends one record to the partition 0 of `orders`.
    pub(crate) fn produce_as(
        &mut self,
        producer: Producer,
        sequence: i32,
        value: &str,
    ) -> Result<i64, ErrorCode> {
        produced(&self.request(PRODUCE, producer.produce("orders", 0, sequence, value)))
    }

    /// Ends the transaction, after which the producer has a new epoch.
    pub(crate) fn end_transaction(&mut self, producer: &mut Producer, commits: bool) {
        let response = self.request(TRANSACTIONS, producer.end(commits));
        assert_eq!(error(response.error_code), ErrorCode::None);
        producer.epoch = response.producer_epoch;
    }

    pub(crate) fn store_offset(&mut self, group: &str, topic: &str, offset: i64) {
        let response = self.request(OFFSET_COMMIT, offset_commit(group, topic, 0, offset));
        assert_eq!(error(response.topics[0].partitions[0].error_code), ErrorCode::None);
    }

    pub(crate) fn stored_offset(&mut self, group: &str, topic: &str, partition: i32) -> i64 {
        let response = self.request(OFFSET_FETCH, offset_fetch(group, topic, partition));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((response.error_code, partition.error_code), (0, 0));
        partition.committed_offset
    }
}
