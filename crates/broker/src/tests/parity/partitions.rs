//! Parity with Kafka for `Produce`, `ListOffsets`, `DeleteRecords` and transactional requests.

use super::{start, start_with, str_bytes};
use crate::args::Args;
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::records::batch_fields;
use crate::self_test::client::{
    BatchProducer, Client, TestTopic, batch, batch_from, encode, produce,
};
use crate::self_test::transactional::TransactionalProducer;
use crate::tests::configs::create_with;
use crate::tests::error_codes::{
    FENCED_LEADER_EPOCH, INVALID_RECORD, INVALID_REQUEST, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE,
    OUT_OF_ORDER_SEQUENCE_NUMBER, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_LEADER_EPOCH,
    UNKNOWN_TOPIC_OR_PARTITION, UNSUPPORTED_VERSION,
};
use bytes::Bytes;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::{Timestamp, TopicId};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest, ResponseHeader,
    WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use std::time::Duration;
use tokio::time::sleep;

async fn send(client: &mut Client, request: &ProduceRequest) -> Vec<PartitionProduceResponse> {
    let response = client.call(12, request).await.unwrap();
    response.responses.into_iter().flat_map(|topic| topic.partition_responses).collect()
}

async fn send_one(
    client: &mut Client,
    topic: &TestTopic,
    records: Bytes,
) -> PartitionProduceResponse {
    send(client, &produce(topic, 0, records)).await.remove(0)
}

fn invalid_records(response: &PartitionProduceResponse) -> (i16, Vec<i32>) {
    (response.error_code, response.record_errors.iter().map(|it| it.batch_index).collect())
}

/// Deletes the records of partition 0 before each offset. Returns the low watermarks.
async fn delete_records(client: &mut Client, topic: &TestTopic, offsets: &[i64]) -> Vec<i64> {
    let topics = offsets.iter().map(|offset| {
        let partitions = vec![DeleteRecordsPartition::default().with_offset(*offset)];
        DeleteRecordsTopic::default()
            .with_name(topic.name.clone().into())
            .with_partitions(partitions)
    });
    let request = DeleteRecordsRequest::default().with_topics(topics.collect());
    let response = client.call(2, &request).await.unwrap();
    response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.low_watermark).collect()
}

/// The error and the offset of each partition in the response.
async fn list_offsets(
    client: &mut Client,
    version: i16,
    topic: &TestTopic,
    partitions: Vec<ListOffsetsPartition>,
) -> Vec<(i16, i64)> {
    let topic = ListOffsetsTopic::default().with_name(topic.name.clone().into());
    let request =
        ListOffsetsRequest::default().with_topics(vec![topic.with_partitions(partitions)]);
    // Version 11 has the same fields as version 10, the latest that `kafka-protocol` can encode.
    let schema_version = version.min(10);
    let mut frame = encode(schema_version, 1, &request.with_replica_id((-1).into())).unwrap();
    frame[2..4].copy_from_slice(&version.to_be_bytes());
    client.send(&frame).await.unwrap();
    let mut reply = client.receive().await.unwrap().unwrap();
    ResponseHeader::decode(&mut reply, ListOffsetsResponse::header_version(schema_version))
        .unwrap();
    let response = ListOffsetsResponse::decode(&mut reply, schema_version).unwrap();
    assert!(reply.is_empty());
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.error_code, it.offset)).collect()
}

fn at_timestamp(timestamp: i64) -> ListOffsetsPartition {
    ListOffsetsPartition::default().with_timestamp(timestamp)
}

#[tokio::test]
async fn produce_lists_each_invalid_record() {
    let mut client = start().await;
    let topic = create_with(&mut client, "timed", &[]).await.unwrap();
    let future_timestamp = 1 << 60;
    let response = send_one(&mut client, &topic, batch(&[1, 2], 1).unwrap()).await;
    assert_eq!(invalid_records(&response), (0, vec![]));
    let records = batch(&[future_timestamp, future_timestamp + 1], 1).unwrap();
    assert_eq!(
        invalid_records(&send_one(&mut client, &topic, records).await),
        (INVALID_TIMESTAMP, vec![0, 1])
    );

    let compacted =
        create_with(&mut client, "keyed", &[("cleanup.policy", "compact")]).await.unwrap();
    let records = [(&b"a"[..], None), (b"", None), (b"c", None)].into_iter();
    let mut records = encode_records(BatchHeader::new(Timestamp::from_millis(1)), records).unwrap();
    // Change the key length of the second record from 0 to -1 (null).
    records[batch_fields::HEADER_BYTES + 8 + 4] = 1;
    batch_fields::set_length_and_crc(&mut records);
    let response = send_one(&mut client, &compacted, records.into()).await;
    assert_eq!(invalid_records(&response), (INVALID_RECORD, vec![1]));
    assert!(response.record_errors[0].batch_index_error_message.is_some());
}

#[tokio::test]
async fn a_response_lists_a_bounded_number_of_invalid_records() {
    const MAX_RECORD_ERRORS: usize = 10_000;
    let mut client = start().await;
    let mut request = ProduceRequest::default().with_acks(1);
    for name in ["one", "two"] {
        let topic = create_with(&mut client, name, &[("cleanup.policy", "compact")]).await.unwrap();
        let keyless = batch(&vec![1; MAX_RECORD_ERRORS - 1], 0).unwrap();
        request.topic_data.extend(produce(&topic, 0, keyless).topic_data);
    }
    let responses = send(&mut client, &request).await;
    let listed: Vec<_> =
        responses.iter().map(|it| (it.error_code, it.record_errors.len())).collect();
    assert_eq!(listed, [(INVALID_RECORD, MAX_RECORD_ERRORS - 1), (INVALID_RECORD, 1)]);
}

#[tokio::test]
async fn append_errors_include_the_log_start_offset() {
    let mut client = start().await;
    let topic = create_with(&mut client, "topic", &[("max.message.bytes", "200")]).await.unwrap();
    let producer = |sequence| BatchProducer { id: 7, epoch: 0, sequence, transactional: false };
    send_one(&mut client, &topic, batch_from(producer(0), &[1, 1, 1], 1).unwrap()).await;
    assert_eq!(delete_records(&mut client, &topic, &[2]).await, [2]);
    for (records, expected) in [
        (batch_from(producer(9), &[1], 1).unwrap(), (OUT_OF_ORDER_SEQUENCE_NUMBER, 2)),
        (batch(&[1 << 60], 1).unwrap(), (INVALID_TIMESTAMP, 2)),
        (batch(&[1], 200).unwrap(), (MESSAGE_TOO_LARGE, -1)),
        (Bytes::new(), (INVALID_RECORD, -1)),
    ] {
        let response = send_one(&mut client, &topic, records).await;
        assert_eq!((response.error_code, response.log_start_offset), expected);
    }
}

#[tokio::test]
async fn a_duplicate_gets_the_append_time_of_the_stored_batch() {
    let mut client = start().await;
    let configs = [("message.timestamp.type", "LogAppendTime")];
    let topic = create_with(&mut client, "topic", &configs).await.unwrap();
    let producer = BatchProducer { id: 7, epoch: 0, sequence: 0, transactional: false };
    let records = batch_from(producer, &[1], 1).unwrap();
    let first = send_one(&mut client, &topic, records.clone()).await;
    assert!(first.log_append_time_ms > 1);
    sleep(Duration::from_millis(5)).await;
    assert_eq!(send_one(&mut client, &topic, records).await, first);
}

#[tokio::test]
async fn only_the_last_entry_of_a_duplicate_partition_is_applied() {
    let mut client = start().await;
    let topic = client.create("topic", 1).await.unwrap();
    let mut request = produce(&topic, 0, batch(&[1], 1).unwrap());
    request.topic_data.extend(produce(&topic, 0, batch(&[1; 5], 1).unwrap()).topic_data);
    let responses = send(&mut client, &request).await;
    assert_eq!(responses.iter().map(|it| it.base_offset).collect::<Vec<_>>(), [0]);
    assert_eq!(list_offsets(&mut client, 9, &topic, vec![at_timestamp(-1)]).await, [(0, 5)]);
    assert_eq!(delete_records(&mut client, &topic, &[4, 1]).await, [1]);
}

#[tokio::test]
async fn list_offsets_rejects_what_kafka_rejects() {
    let mut client = start().await;
    let topic = client.create("topic", 2).await.unwrap();
    // No version supports -7.
    for (timestamp, first_version) in [(-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11), (-7, 12)] {
        for version in 1..=11 {
            let found =
                list_offsets(&mut client, version, &topic, vec![at_timestamp(timestamp)]).await;
            let expected = if version < first_version { UNSUPPORTED_VERSION } else { 0 };
            assert_eq!(found[0].0, expected, "timestamp {timestamp}, version {version}");
        }
    }
    let repeated =
        vec![at_timestamp(-1), at_timestamp(-1).with_partition_index(1), at_timestamp(-2)];
    assert_eq!(
        list_offsets(&mut client, 9, &topic, repeated).await,
        [(INVALID_REQUEST, -1), (0, 0)]
    );
    for (epoch, expected) in [(-2, FENCED_LEADER_EPOCH), (-1, 0), (0, 0), (1, UNKNOWN_LEADER_EPOCH)]
    {
        let requested = vec![at_timestamp(-1).with_current_leader_epoch(epoch)];
        assert_eq!(list_offsets(&mut client, 9, &topic, requested).await[0].0, expected);
    }
}

#[tokio::test]
async fn a_marker_for_an_unknown_partition_of_the_offsets_topic_is_rejected() {
    let (test_broker, mut client) = start_with(Args::default()).await;
    test_broker.broker.metadata_source.ensure_topic(OFFSETS_TOPIC).unwrap();
    let topic = WritableTxnMarkerTopic::default().with_name(str_bytes(OFFSETS_TOPIC).into());
    let topics = vec![topic.with_partition_indexes(vec![7])];
    let markers = vec![WritableTxnMarker::default().with_topics(topics)];
    let response = client.call(1, &WriteTxnMarkersRequest::default().with_markers(markers)).await;
    assert_eq!(
        response.unwrap().markers[0].topics[0].partitions[0].error_code,
        UNKNOWN_TOPIC_OR_PARTITION
    );
    let offsets = TestTopic { id: TopicId::ZERO, name: str_bytes(OFFSETS_TOPIC) };
    assert_eq!(list_offsets(&mut client, 9, &offsets, vec![at_timestamp(-1)]).await, [(0, 0)]);
}

#[tokio::test]
async fn a_client_may_not_add_an_internal_topic_to_its_transaction() {
    let (test_broker, _) = start_with(Args::default()).await;
    let mut producer =
        TransactionalProducer::init(test_broker.address, "id", 60_000).await.unwrap();
    for name in [TRANSACTION_STATE_TOPIC, OFFSETS_TOPIC] {
        let topic = TestTopic { id: TopicId::ZERO, name: str_bytes(name) };
        assert_eq!(producer.add(&topic, 0).await.unwrap(), TOPIC_AUTHORIZATION_FAILED, "{name}");
    }
}
