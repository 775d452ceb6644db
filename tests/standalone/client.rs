//! The requests of clients, and what a test wants to know of their responses.

use crate::host::{Host, START_MS};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest, ProduceRequest,
    ProduceResponse,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    metadata_request::MetadataRequestTopic,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use kafka_coordination::wire::kafka_protocol::protocol::StrBytes;
use kafka_coordination::{ErrorCode, Timestamp};
use std::collections::BTreeSet;

/// The last versions with topic names. This `Produce` adds its partitions to a transaction.
pub(crate) const PRODUCE: i16 = 12;
pub(crate) const FETCH: i16 = 12;
pub(crate) const LIST_OFFSETS: i16 = 9;

/// The special timestamps of `ListOffsets`.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
pub(crate) const MAX_TIMESTAMP: i64 = -3;

/// A string, or a name or an id that wraps one.
pub(crate) fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub(crate) fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

pub(crate) fn batch_with(header: BatchHeader, values: &[&str]) -> Bytes {
    let records = values.iter().map(|it| (&b"key"[..], Some(it.as_bytes())));
    encode_records(header, records).unwrap().into()
}

/// A batch without a producer, from the time at which the host has started.
pub(crate) fn batch(values: &[&str]) -> Bytes {
    batch_with(BatchHeader::new(Timestamp::from_millis(START_MS)), values)
}

/// A request with `acks=all` and a timeout of 30 seconds.
pub(crate) fn produce(topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(text(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

/// The base offset of the first partition.
pub(crate) fn produced(response: &ProduceResponse) -> Result<i64, ErrorCode> {
    let partition = &response.responses[0].partition_responses[0];
    match error(partition.error_code) {
        ErrorCode::None => Ok(partition.base_offset),
        code => Err(code),
    }
}

/// A fetch of partitions from these offsets, without a session or a wait.
pub(crate) fn fetch(topic: &str, offsets: &[(i32, i64)]) -> FetchRequest {
    let partition = |&(index, offset)| {
        let partition = FetchPartition::default().with_partition(index).with_fetch_offset(offset);
        partition.with_partition_max_bytes(i32::MAX)
    };
    let partitions = offsets.iter().map(partition).collect();
    let topic = FetchTopic::default().with_topic(text(topic)).with_partitions(partitions);
    FetchRequest::default().with_min_bytes(1).with_topics(vec![topic])
}

pub(crate) fn batches(mut bytes: &[u8]) -> impl Iterator<Item = RecordBatch<'_>> {
    std::iter::from_fn(move || {
        let (batch, rest) = (!bytes.is_empty()).then(|| RecordBatch::read_first(bytes).unwrap())?;
        batch.check_checksum().unwrap();
        bytes = rest;
        Some(batch)
    })
}

pub(crate) fn values(batch: &RecordBatch<'_>) -> Vec<String> {
    let values = batch.records().unwrap().map(|it| it.unwrap().value.unwrap());
    values.map(|it| String::from_utf8(it.into()).unwrap()).collect()
}

/// The values of the first partition, whether they are committed or not.
pub(crate) fn fetched(response: &FetchResponse) -> Result<Vec<String>, ErrorCode> {
    let partition = &response.responses[0].partitions[0];
    let batches = batches(partition.records.as_deref().unwrap_or_default());
    match error(partition.error_code) {
        ErrorCode::None => {
            Ok(batches.filter(|it| !it.header().is_control).flat_map(|it| values(&it)).collect())
        }
        code => Err(code),
    }
}

/// The batches whose records a consumer with `read_committed` returns.
pub(crate) fn committed_batches(partition: &PartitionData) -> Vec<RecordBatch<'_>> {
    let mut aborted = partition.aborted_transactions.clone().unwrap_or_default();
    let mut aborting = BTreeSet::new();
    let mut committed = Vec::new();
    for batch in batches(partition.records.as_deref().unwrap_or_default()) {
        let header = batch.header();
        let begun = aborted.extract_if(.., |it| it.first_offset <= header.last_offset());
        aborting.extend(begun.map(|it| it.producer_id.0));
        if header.is_control {
            aborting.remove(&header.producer_id);
        } else if !(header.is_transactional && aborting.contains(&header.producer_id)) {
            committed.push(batch);
        }
    }
    committed
}

/// The offsets and values that a consumer with `read_committed` returns.
pub(crate) fn committed_records(partition: &PartitionData) -> Vec<(i64, String)> {
    let batches = committed_batches(partition).into_iter();
    batches.flat_map(|batch| (batch.header().base_offset..).zip(values(&batch))).collect()
}

/// The offset after the batches of a partition, if it has any.
pub(crate) fn next_offset(partition: &PartitionData) -> Option<i64> {
    Some(batches(partition.records.as_deref()?).last()?.header().last_offset() + 1)
}

/// A consumer's request.
pub(crate) fn list_offsets(topic: &str, partition: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_partition_index(partition);
    let partitions = vec![partition.with_timestamp(timestamp)];
    let topic = ListOffsetsTopic::default().with_name(text(topic)).with_partitions(partitions);
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic])
}

pub(crate) fn metadata(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(text(topic)));
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

impl Host {
    /// Creates a topic as a producer does, with the default partition count.
    pub(crate) fn auto_create(&mut self, topic: &str) {
        assert_eq!(self.request(12, metadata(topic)).topics[0].error_code, 0);
    }

    pub(crate) fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        batch: Bytes,
    ) -> Result<i64, ErrorCode> {
        produced(&self.request(PRODUCE, produce(topic, partition, batch)))
    }

    pub(crate) fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<Vec<String>, ErrorCode> {
        fetched(&self.request(FETCH, fetch(topic, &[(partition, offset)])))
    }

    /// All values that a consumer with `read_committed` gets, from offset 0.
    pub(crate) fn read_committed(&mut self, topic: &str, partition: i32) -> Vec<String> {
        let mut values = Vec::new();
        let mut position = Some(0);
        while let Some(offset) = position {
            let request = fetch(topic, &[(partition, offset)]).with_isolation_level(1);
            let data = &self.request(FETCH, request).responses[0].partitions[0];
            assert_eq!(error(data.error_code), ErrorCode::None);
            values.extend(committed_records(data).into_iter().map(|(_, value)| value));
            position = next_offset(data);
        }
        values
    }

    /// The offset and the timestamp that `ListOffsets` finds, or -1 for both.
    pub(crate) fn look_up(&mut self, topic: &str, partition: i32, timestamp: i64) -> (i64, i64) {
        let response = self.request(LIST_OFFSETS, list_offsets(topic, partition, timestamp));
        let found = &response.topics[0].partitions[0];
        assert_eq!(error(found.error_code), ErrorCode::None);
        (found.offset, found.timestamp)
    }

    /// From the log start offset to the high watermark.
    pub(crate) fn log_range(&mut self, topic: &str, partition: i32) -> std::ops::Range<i64> {
        self.look_up(topic, partition, EARLIEST).0..self.look_up(topic, partition, LATEST).0
    }
}
